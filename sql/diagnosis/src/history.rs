//! Reads the history of waits, and sums its samples up.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use catalog::{CatalogSnapshot, error::SqlResult, role::READ_ALL_STATS, store::wait_history};
use kv::{
    Client,
    waits::{Cause, WaitEvent},
};
use proto::version::Feature;

use crate::record::{Blocker, Record, Sample, Statement};

/// A record ends at most this long after its first sample, in microseconds. Its period is longer on a starved node.
const MAX_SAMPLE_AGE_US: u64 = 60_000_000;

/// Returns whether the cluster's version lets it keep the history.
pub fn is_kept(client: &Client) -> bool {
    client.pd().known_cluster_version().allows(Feature::WaitHistory)
}

/// Returns whether the user of `catalog` may see a statement and what it has waited for, as in `pg_stat_activity`.
pub fn may_see(catalog: &CatalogSnapshot, statement: &Statement) -> bool {
    [statement.role, READ_ALL_STATS].into_iter().any(|role| catalog.acts_as(catalog.user(), role))
}

/// Returns the records that end within `ends_us`, newest first.
pub async fn records(client: &Client, ends_us: Range<u64>) -> SqlResult<Vec<Record>> {
    let mut records = Vec::new();
    wait_history::visit(client, ends_us, |record| {
        records.push(record);
        Ok(true)
    })
    .await?;
    Ok(records)
}

/// Seconds of sessions for each [`Cause`].
pub type CauseSeconds = [f64; Cause::ALL.len()];

/// The samples of one statement.
#[derive(Debug, Default)]
pub struct StatementWaits {
    /// The statement.
    pub statement: Statement,
    /// Its time by cause.
    pub seconds: CauseSeconds,
    /// Its time by event.
    pub events: BTreeMap<WaitEvent, f64>,
}

/// The samples that have waited for one lock.
#[derive(Debug, Default)]
pub struct LockWaits {
    /// Their time.
    pub seconds: f64,
    /// The last of their statements.
    pub waiter: Statement,
    /// The last blocker that is known, with its statement.
    pub blocker: Option<(Blocker, Statement)>,
}

/// The sums of the samples of a time.
#[derive(Debug)]
pub struct Summary {
    /// The time that is summed, in microseconds since 1970.
    pub span_us: Range<u64>,
    /// The time of each cause, for each of the equal steps of the span.
    pub steps: Vec<CauseSeconds>,
    /// The time of each store's sessions.
    pub stores: BTreeMap<u64, CauseSeconds>,
    /// The statements, by role, database and query id.
    pub statements: BTreeMap<(u32, u32, i64), StatementWaits>,
    /// The locks, by the waiters' database, the event and the key.
    pub locks: BTreeMap<(u32, WaitEvent, Bytes), LockWaits>,
}

impl Summary {
    /// The most statements, and the most locks, that are told apart. The newest come first.
    const MAX_ENTRIES: usize = 10_000;

    /// Reads and sums the samples of `span_us`, in `steps` steps.
    pub async fn read(client: &Client, span_us: Range<u64>, steps: usize) -> SqlResult<Summary> {
        let ends_us = span_us.start..span_us.end.saturating_add(MAX_SAMPLE_AGE_US);
        let mut summary = Summary::new(span_us, steps);
        wait_history::visit(client, ends_us, |record| {
            summary.add(&record);
            Ok(true)
        })
        .await?;
        Ok(summary)
    }

    /// Creates the summary of no samples.
    pub fn new(span_us: Range<u64>, steps: usize) -> Summary {
        Summary {
            span_us,
            steps: vec![CauseSeconds::default(); steps.max(1)],
            stores: BTreeMap::new(),
            statements: BTreeMap::new(),
            locks: BTreeMap::new(),
        }
    }

    /// Adds the samples of `record` that lie in the span. Newer records must come first.
    pub fn add(&mut self, record: &Record) {
        let span_us = self.span_us.clone();
        for (at_us, sample, statement) in record.timed_samples().rev().filter(|(at_us, ..)| span_us.contains(at_us)) {
            let cause = Cause::of(sample.event()) as usize;
            let step =
                u128::from(at_us - span_us.start) * self.steps.len() as u128 / u128::from(span_us.end - span_us.start);
            self.steps[step as usize][cause] += sample.seconds();
            self.stores.entry(record.store_id).or_default()[cause] += sample.seconds();

            let key = (statement.role, statement.database, statement.query_id);
            if let Some(waits) = bounded_entry(&mut self.statements, key, || StatementWaits {
                statement: statement.clone(),
                ..StatementWaits::default()
            }) {
                waits.seconds[cause] += sample.seconds();
                *waits.events.entry(sample.event()).or_default() += sample.seconds();
            }
            if cause == Cause::Lock as usize {
                self.add_lock_wait(record, sample, statement);
            }
        }
    }

    fn add_lock_wait(&mut self, record: &Record, sample: &Sample, statement: &Statement) {
        // A wait for a row goes through the row's queue and for its holder's outcome.
        let event = if sample.event() == WaitEvent::Transaction { WaitEvent::Tuple } else { sample.event() };
        let first_wait = || LockWaits { waiter: statement.clone(), ..LockWaits::default() };
        if let Some(waits) = bounded_entry(&mut self.locks, (statement.database, event, sample.key.clone()), first_wait)
        {
            waits.seconds += sample.seconds();
            if let (None, Some(blocker)) = (&waits.blocker, sample.blocker) {
                waits.blocker = record.statement(blocker.statement).map(|statement| (blocker, statement.clone()));
            }
        }
    }
}

fn bounded_entry<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, new: impl FnOnce() -> V) -> Option<&mut V> {
    (map.len() < Summary::MAX_ENTRIES || map.contains_key(&key)).then(|| map.entry(key).or_insert_with(new))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_summed_by_step_statement_and_lock() {
        let sample = |age_ms, statement, event: WaitEvent| Sample {
            age_ms,
            weight_ms: 2_000,
            statement,
            event: event.into(),
            ..Sample::default()
        };
        let record = Record {
            store_id: 3,
            end_us: 20_000_000,
            statements: [1, 2].map(|query_id| Statement { query_id, ..Statement::default() }).to_vec(),
            samples: vec![
                sample(11_000, 0, WaitEvent::None),
                sample(9_000, 0, WaitEvent::Tuple),
                sample(2_000, 1, WaitEvent::Transaction),
                sample(1_000, 1, WaitEvent::SyncRep),
                sample(1_000, 9, WaitEvent::SyncRep),
            ],
            ..Record::default()
        };

        let mut summary = Summary::new(10_000_000..20_000_000, 2);
        summary.add(&record);
        assert_eq!(summary.steps, [[0.0, 0.0, 2.0, 0.0, 0.0, 0.0, 0.0], [0.0, 0.0, 2.0, 0.0, 2.0, 0.0, 0.0]]);
        assert_eq!(summary.stores[&3].iter().sum::<f64>(), 6.0);
        assert_eq!(summary.statements[&(0, 0, 2)].events.len(), 2);
        assert_eq!(Vec::from_iter(summary.locks.values().map(|lock| (lock.seconds, lock.waiter.query_id))), [(4.0, 2)]);
    }
}
