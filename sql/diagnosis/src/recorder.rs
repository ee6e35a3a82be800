//! Samples a node's sessions once a second, and stores a [`Record`] of each period.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use catalog::{
    RelationId,
    error::SqlResult,
    store::{prepared::PREPARED_PID, wait_history},
};
use futures::future::{Either, join, select};
use gateway::{
    Gateway,
    backend::{Backend, RunningStatement},
    observations::Observed,
};
use kv::{
    Instant,
    waits::{Wait, WaitEvent},
};
use proto::{version::Feature, wire::SessionState};
use table::counters::Counter;

use crate::{
    events,
    lock_waits::{self, LockWaits},
    record::{Blocker, MAX_KEY_BYTES, Machine, PERIOD, Record, Sample, Scans, Writes},
    sampling,
};

/// The time between two samples.
const INTERVAL: Duration = Duration::from_secs(1);
/// A statement is long from this time on. If it waits for a lock, the other nodes are asked who blocks it.
const LONG_STATEMENT: Duration = Duration::from_secs(1);
/// How long a sample waits for their answer.
const BLOCKER_PATIENCE: Duration = Duration::from_millis(1500);
/// If they know of no lock, waits for other nodes do not count as a reason to ask for this many samples.
const UNASKED_ROUNDS: usize = 4;
/// The most tables whose writes a record has.
const MAX_WRITTEN_TABLES: usize = 32;
/// The most records that wait to be stored: those of half an hour. The oldest is dropped first.
const MAX_UNSTORED: usize = 180;
/// The most records that one transaction stores.
const RECORDS_PER_COMMIT: usize = 16;

/// The counters of a node's process since its start.
#[derive(Clone, Debug, Default)]
pub struct MachineReading {
    /// The cores that the node counts as its own.
    pub cores: f64,
    /// The time for which its threads have run.
    pub cpu: Duration,
    /// The time for which they have waited for a core.
    pub core_wait: Duration,
    /// The number of writes to the Raft log, and their time.
    pub log_writes: (u64, Duration),
    /// The present time of a ping to each store that answers.
    pub pings: Vec<(u64, Duration)>,
}

/// A sample whose session may still learn what another node was waiting for.
struct OpenSample {
    backend: Arc<Backend>,
    at_us: u64,
    weight: Duration,
    statement: RunningStatement,
    wait: Wait,
    blocker: Option<(Blocker, RunningStatement)>,
}

/// The state of a node's recording.
struct Recorder<'a> {
    gateway: &'a Gateway,
    round: usize,
    /// The round from which a wait for another node is a reason to ask for blockers.
    asks_from: usize,
    open_samples: Vec<OpenSample>,
    /// The record of this period, with the time of each of its samples.
    record: (Record, Vec<u64>),
    /// When the period began, and the reading from then.
    period_start: (Instant, MachineReading),
    timer_delays: Vec<Duration>,
    /// The inserted, updated and deleted rows of the tables that were written in the last period.
    written_rows: BTreeMap<RelationId, [u64; 3]>,
}

/// Records the node of `gateway` while `is_serving` holds, and then stores the rest.
pub async fn run(
    gateway: &Gateway,
    read_machine: &mut (dyn FnMut() -> MachineReading + Send),
    is_serving: &(dyn Fn() -> bool + Sync),
) {
    // Storing may take long, and must not delay the samples.
    let (sender, receiver) = futures::channel::mpsc::channel(MAX_UNSTORED);
    join(sample_forever(gateway, read_machine, is_serving, sender), store_forever(gateway, receiver)).await;
}

async fn sample_forever(
    gateway: &Gateway,
    read_machine: &mut (dyn FnMut() -> MachineReading + Send),
    is_serving: &(dyn Fn() -> bool + Sync),
    mut records: futures::channel::mpsc::Sender<Record>,
) {
    let clock = &gateway.config().clock;
    let mut recorder = Recorder::new(gateway, read_machine());
    let mut sampled_at = clock.now();
    loop {
        let due_at = (sampled_at + INTERVAL).max(clock.now());
        clock.sleep(due_at.since(clock.now())).await;
        let now = clock.now();
        recorder.timer_delays.push(now.since(due_at));
        recorder.close_samples();

        let is_last = !is_serving();
        if is_last || now.since(recorder.period_start.0) >= PERIOD {
            let record = recorder.end_period(read_machine());
            if record.is_worth_storing() && records.try_send(record).is_err() {
                tracing::debug!("a record of waits was dropped");
            }
        }
        if is_last {
            return;
        }

        // After a pause of the process, nothing is known of most of that time.
        recorder.open_samples(now.since(std::mem::replace(&mut sampled_at, now)).min(3 * INTERVAL)).await;
    }
}

impl<'a> Recorder<'a> {
    fn new(gateway: &'a Gateway, reading: MachineReading) -> Self {
        Recorder {
            gateway,
            round: 0,
            asks_from: 0,
            open_samples: Vec::new(),
            record: Default::default(),
            period_start: (gateway.config().clock.now(), reading),
            timer_delays: Vec::new(),
            written_rows: BTreeMap::new(),
        }
    }

    /// Samples the active sessions, for the time `interval`.
    async fn open_samples(&mut self, interval: Duration) {
        let at_us = self.gateway.now_us();
        let mut short = Vec::new();
        let mut long = Vec::new();
        for backend in self.gateway.backends().all() {
            match backend.active_since_us().filter(|_| backend.is_client_backend() && !backend.is_internal()) {
                Some(since_us) if since_us + LONG_STATEMENT.as_micros() as u64 <= at_us => long.push(backend),
                Some(_) => short.push(backend),
                None => {}
            }
        }

        self.round += 1;
        let sample = |(backend, sessions): (&Arc<Backend>, f64)| OpenSample {
            backend: Arc::clone(backend),
            at_us,
            weight: interval.mul_f64(sessions),
            wait: backend.timeline.sample(),
            statement: backend.running_statement(),
            blocker: None,
        };
        let mut long = Vec::from_iter(sampling::choose(&long, self.round).map(sample));
        self.open_samples.extend(sampling::choose(&short, self.round).map(sample));

        let may_be_blocked = |sample: &OpenSample| {
            use WaitEvent::*;
            matches!(sample.wait.event, Relation | Advisory | Transaction | Tuple | Store)
        };
        let is_reason = |sample: &OpenSample| sample.wait.event != WaitEvent::Store || self.round >= self.asks_from;
        if long.iter().any(|sample| may_be_blocked(sample) && is_reason(sample)) {
            let waits = self.lock_waits().await.unwrap_or_default();
            long.iter_mut().filter(|sample| may_be_blocked(sample)).for_each(|sample| sample.add_blocker(&waits));
            if !long.iter().any(|sample| waits.by_pid.contains_key(&sample.backend.pid)) {
                self.asks_from = self.round + UNASKED_ROUNDS;
            }
        }
        self.open_samples.extend(long);
    }

    async fn lock_waits(&self) -> Option<LockWaits> {
        let patience = self.gateway.config().clock.sleep(BLOCKER_PATIENCE);
        match select(pin!(lock_waits::fetch(self.gateway.client())), patience).await {
            Either::Left((waits, _)) => waits.ok(),
            Either::Right(_) => None,
        }
    }

    /// Moves the samples of the last round into the record.
    fn close_samples(&mut self) {
        let (record, times) = &mut self.record;
        for open in self.open_samples.drain(..) {
            let resolved = open.backend.timeline.take_resolved_sample().filter(|_| open.wait.event == WaitEvent::Store);
            let Wait { event, key, holder } = resolved.unwrap_or(open.wait);
            let event = if event == WaitEvent::Tuple { events::of_lock_queue(&key) } else { event };

            let sample = Sample {
                age_ms: 0,
                weight_ms: open.weight.as_millis() as u32,
                pid: open.backend.pid,
                statement: record.position_of(&open.statement),
                event: event.into(),
                key: bytes::Bytes::copy_from_slice(&key[..key.len().min(MAX_KEY_BYTES)]),
                holder: holder.0,
                blocker: open
                    .blocker
                    .map(|(blocker, text)| Blocker { statement: record.position_of(&text), ..blocker }),
            };
            record.samples.push(sample);
            times.push(open.at_us);
        }
    }

    fn end_period(&mut self, reading: MachineReading) -> Record {
        let (mut record, times) = std::mem::take(&mut self.record);
        record.store_id = self.gateway.client().local_store().unwrap_or_default().0;
        record.end_us = self.gateway.now_us();
        record.machine = self.machine_since_start(reading);

        for (sample, at_us) in record.samples.iter_mut().zip(times) {
            sample.age_ms = u32::try_from(record.end_us.saturating_sub(at_us) / 1000).unwrap_or(u32::MAX);
            // A thread cannot tell that it has lost its core, but on such a node it mostly has.
            if record.machine.is_starved() && kv::waits::Cause::of(sample.event()) == kv::waits::Cause::Cpu {
                sample.set_event(WaitEvent::CpuCore);
            }
        }

        let Observed { scans, written_tables } = self.gateway.observations().take();
        for ((_, index), runs) in scans {
            let statement = record.position_of(&runs.statement);
            record.scans.push(Scans {
                statement,
                table: index.table,
                table_version: index.table_version,
                keys: index.keys,
                is_inverted: index.is_inverted,
                calls: runs.calls,
                rows_read: runs.rows_read,
                rows_kept: runs.rows_kept,
            });
        }
        record.writes = self.writes_since_start(written_tables.into_iter());
        record
    }

    fn machine_since_start(&mut self, reading: MachineReading) -> Machine {
        let now = self.gateway.config().clock.now();
        let (began, before) = std::mem::replace(&mut self.period_start, (now, reading.clone()));
        let delays = std::mem::take(&mut self.timer_delays);
        let micros = |time: Duration| time.as_micros() as u64;
        Machine {
            period_us: micros(now.since(began)),
            cores: reading.cores,
            cpu_us: micros(reading.cpu.saturating_sub(before.cpu)),
            core_wait_us: micros(reading.core_wait.saturating_sub(before.core_wait)),
            timer_delay_us: micros(delays.iter().sum::<Duration>() / delays.len().max(1) as u32),
            longest_pause_us: micros(delays.iter().max().copied().unwrap_or_default()),
            log_writes: reading.log_writes.0.saturating_sub(before.log_writes.0),
            log_write_us: micros(reading.log_writes.1.saturating_sub(before.log_writes.1)),
            ping_us: reading.pings.into_iter().map(|(store, time)| (store, micros(time))).collect(),
        }
    }

    /// Returns the writes to `tables` in this period. Those to a table that was idle in the last one are not known.
    fn writes_since_start(&mut self, tables: impl Iterator<Item = RelationId>) -> Vec<Writes> {
        let before = std::mem::take(&mut self.written_rows);
        let mut writes = Vec::new();
        for id in tables {
            let Some(table_version) = self.gateway.known_database(id.database).by_id(id.oid).map(|table| table.version)
            else {
                continue;
            };
            let counters = self.gateway.node_counters().of(id.database);
            let rows = [Counter::Inserted, Counter::Updated, Counter::Deleted].map(|kind| counters.get(kind, id.oid));
            self.written_rows.insert(id, rows);

            if let Some(earlier) = before.get(&id).filter(|earlier| **earlier != rows) {
                let [inserted, updated, deleted] = std::array::from_fn(|at| rows[at].saturating_sub(earlier[at]));
                writes.push(Writes { database: id.database, table: id.oid, table_version, inserted, updated, deleted });
            }
        }

        writes.sort_by_key(|writes| std::cmp::Reverse(writes.inserted + writes.updated + writes.deleted));
        writes.truncate(MAX_WRITTEN_TABLES);
        writes
    }
}

impl OpenSample {
    /// Completes the sample from the lock tables, if they show its session as waiting.
    fn add_blocker(&mut self, waits: &LockWaits) {
        let Some(wait) = waits.by_pid.get(&self.backend.pid) else { return };
        let head = waits.head_of_chain(self.backend.pid);
        let holder = head.map_or(self.wait.holder, |session| proto::Timestamp(session.transaction));
        self.wait = Wait { event: wait.event, key: wait.key.clone(), holder };
        self.blocker = head.map(|session| {
            let blocker = Blocker {
                pid: session.pid,
                statement: 0,
                is_idle: session.state() != SessionState::Active,
                transaction_started_us: session.transaction_started_us,
            };
            let text = String::from_utf8_lossy(&session.query);
            let statement = RunningStatement::new(session.role, session.database_id, &text);
            // Every role sees the name of a prepared transaction.
            let prepared = || RunningStatement {
                query_id: session.transaction as i64,
                text: text.to_string(),
                ..statement.clone()
            };
            (blocker, if session.pid == PREPARED_PID { prepared() } else { statement.clone() })
        });
    }
}

/// Stores the `records`, and deletes those that have expired.
async fn store_forever(gateway: &Gateway, mut records: futures::channel::mpsc::Receiver<Record>) {
    use futures::StreamExt;

    let clock = &gateway.config().clock;
    let mut unstored = VecDeque::new();
    // When expired records are next looked for, in microseconds since 1970. An earlier process may have left some.
    let mut expiry_us = Some(gateway.now_us() + wait_history::EXPIRY_INTERVAL.as_micros() as u64);
    loop {
        match select(records.next(), clock.sleep(PERIOD)).await {
            Either::Left((None, _)) => return,
            Either::Left((Some(record), _)) => unstored.push_back(record),
            Either::Right(_) => {}
        }
        unstored.drain(..unstored.len().saturating_sub(MAX_UNSTORED));
        if !gateway.config().pd.known_cluster_version().allows(Feature::WaitHistory) {
            continue;
        }

        if !unstored.is_empty() {
            expiry_us.get_or_insert(gateway.now_us() + wait_history::RETENTION.as_micros() as u64);
        }
        if let Err(error) = store(gateway, &mut unstored).await {
            tracing::debug!(%error, "the history of waits was not written");
        }
        if expiry_us.is_some_and(|due_us| due_us <= gateway.now_us()) {
            match wait_history::delete_expired(gateway.client(), gateway.now_us()).await {
                Ok(next_us) => expiry_us = next_us,
                Err(error) => tracing::debug!(%error, "expired records of waits were not deleted"),
            }
        }
    }
}

async fn store(gateway: &Gateway, unstored: &mut VecDeque<Record>) -> SqlResult<()> {
    while !unstored.is_empty() {
        let count = unstored.len().min(RECORDS_PER_COMMIT);
        let txn = gateway.client().begin().await?;
        for record in unstored.iter().take(count) {
            wait_history::write(&txn, record.end_us, record.store_id, record)?;
        }
        catalog::store::commit(&txn).await?;
        unstored.drain(..count);
    }
    Ok(())
}
