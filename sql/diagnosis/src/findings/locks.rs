//! The findings about locks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use catalog::{CatalogSnapshot, store::prepared::PREPARED_PID};
use kv::waits::WaitEvent;
use pg::quoted;
use table::codec::key_text::HIDDEN;

use super::{Evidence, Finding, Kind, qualified};
use crate::{
    events::{locked_object, locked_table},
    lock_waits::PREPARE,
    record::{Record, Sample, Statement},
};

/// The time whose samples count.
const RECENT: Duration = Duration::from_secs(60);
/// A row is hot if this many sessions wait for it on average, for at least [`MIN_WAIT`], behind at least this many
/// transactions, and if that is this share of the time of the database's sessions.
const HOT_SESSIONS: f64 = 1.5;
const HOT_HOLDERS: usize = 5;
const HOT_SHARE: f64 = 0.4;
/// The least time from the first to the last wait of a finding.
const MIN_WAIT: Duration = Duration::from_secs(5);

/// Some samples, newest first.
#[derive(Default)]
struct Waits<'a>(Vec<(u64, &'a Record, &'a Sample, &'a Statement)>);

impl<'a> Waits<'a> {
    fn newest(&self) -> (u64, &'a Record, &'a Sample, &'a Statement) {
        self.0[0]
    }

    fn seconds(&self) -> f64 {
        self.0.iter().map(|(_, _, sample, _)| sample.seconds()).sum()
    }

    fn times_us(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(at_us, ..)| *at_us)
    }

    /// Returns the time from the first sample to the end of the last one's second.
    fn duration(&self) -> Duration {
        Duration::from_micros(self.times_us().max().unwrap_or(0) - self.times_us().min().unwrap_or(0))
            + Duration::from_secs(1)
    }
}

pub(super) fn findings(evidence: &Evidence, catalog: &CatalogSnapshot) -> Vec<Finding> {
    let mut all = Waits::default();
    let mut by_row = BTreeMap::<&[u8], Waits>::new();
    let mut by_blocker = BTreeMap::<(u32, u64), Waits>::new();
    for record in evidence.of_last(RECENT) {
        for (at_us, sample, statement) in record.timed_samples().rev() {
            if statement.database != catalog.database_id() {
                continue;
            }
            let entry = (at_us, record, sample, statement);
            all.0.push(entry);
            if matches!(sample.event(), WaitEvent::Tuple | WaitEvent::Transaction) {
                by_row.entry(&sample.key).or_default().0.push(entry);
            }
            // Applications wait for advisory locks on purpose.
            if let Some(blocker) = sample.blocker.filter(|_| sample.event() != WaitEvent::Advisory) {
                by_blocker.entry((blocker.pid, blocker.transaction_started_us)).or_default().0.push(entry);
            }
        }
    }

    let hot_rows = by_row.values().filter_map(|waits| hot_row(catalog, waits, &all));
    hot_rows.chain(by_blocker.values().filter_map(|waits| blocking_transaction(catalog, waits))).collect()
}

fn hot_row(catalog: &CatalogSnapshot, waits: &Waits<'_>, all: &Waits<'_>) -> Option<Finding> {
    let (seen_us, _, sample, statement) = waits.newest();
    let first_us = waits.times_us().min()?;
    let holders = BTreeSet::from_iter(waits.0.iter().map(|(_, _, sample, _)| sample.holder));
    let sessions = waits.seconds() / waits.duration().as_secs_f64();
    let meanwhile = all.0.iter().filter(|(at_us, ..)| (first_us..=seen_us).contains(at_us));
    let share = waits.seconds() / meanwhile.map(|(_, _, sample, _)| sample.seconds()).sum::<f64>();
    if waits.duration() < MIN_WAIT || holders.len() < HOT_HOLDERS || sessions < HOT_SESSIONS || share < HOT_SHARE {
        return None;
    }

    let table = locked_table(catalog, &sample.key)?;
    let row = locked_object(catalog, &sample.key)
        .filter(|row| row != HIDDEN)
        .map_or("One row".to_owned(), |row| format!("The row {row}"));
    let changes = qualified(table, &format!("{}_changes", table.name));
    Some(Finding {
        statement: Some(statement.clone()),
        summary: format!("{row} of {} is hot: transactions queue for it", table.shown_name()),
        evidence: format!(
            "{sessions:.1} sessions waited for its lock on average, over {} s. That was {:.0} % of the time of the database's statements.",
            waits.duration().as_secs(),
            100.0 * share.min(1.0)
        ),
        advice: "A row takes one commit at a time, however many nodes there are. Write it last in its transaction. \
                 For a counter or a sum, have the application insert each change into a table like this one, and add them up."
            .to_owned(),
        remedy: format!("CREATE TABLE {changes} (LIKE {}.{});", quoted(&table.schema), quoted(&table.name)),
        ..Finding::new(Kind::HotRow, Some(table), seen_us)
    })
}

fn blocking_transaction(catalog: &CatalogSnapshot, waits: &Waits<'_>) -> Option<Finding> {
    let (seen_us, record, sample, statement) = waits.newest();
    let blocker = sample.blocker.filter(|_| waits.duration() >= MIN_WAIT)?;
    let table = locked_table(catalog, &sample.key);
    let name = table.map_or("a table".to_owned(), |table| table.shown_name());
    let lock =
        if sample.event() == WaitEvent::Relation { format!("the lock on {name}") } else { format!("a row of {name}") };
    let waited =
        format!("Sessions waited {:.0} s in all for it, over {} s.", waits.seconds(), waits.duration().as_secs());
    let finding =
        Finding { statement: Some(statement.clone()), ..Finding::new(Kind::BlockingTransaction, table, seen_us) };
    let text = &record.statement(blocker.statement)?.text;
    if blocker.pid == PREPARED_PID {
        let gid = text.strip_prefix(PREPARE)?;
        return Some(Finding {
            summary: format!("The prepared transaction {gid} blocks others at {lock}"),
            evidence: waited,
            advice: "Ask its coordinator first. If that has committed it elsewhere, use COMMIT PREPARED.".to_owned(),
            remedy: format!("ROLLBACK PREPARED {gid};"),
            ..finding
        });
    }

    let (state, tense) =
        if blocker.is_idle { ("is idle in its transaction", "was") } else { ("runs a long transaction", "is") };
    Some(Finding {
        summary: format!("Session {} {state}, and blocks others at {lock}", blocker.pid),
        evidence: format!("{waited} Its latest statement {tense}: {text}"),
        advice: "Have its application commit sooner, or set idle_in_transaction_session_timeout. \
                 This rolls the transaction back, if it is still open."
            .to_owned(),
        remedy: format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = {} AND xact_start < to_timestamp({});",
            blocker.pid,
            blocker.transaction_started_us / 1_000_000 + 1
        ),
        ..finding
    })
}
