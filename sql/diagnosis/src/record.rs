//! The stored form of what one node has seen within about ten seconds (`catalog::store::wait_history`).

use std::time::Duration;

use bytes::Bytes;
use gateway::backend::RunningStatement;
use kv::waits::WaitEvent;
use prost::Message;

/// The time that a record covers.
pub const PERIOD: Duration = Duration::from_secs(10);
/// The most bytes of a key. A longer one is cut.
pub const MAX_KEY_BYTES: usize = 128;
/// The most bytes of a statement's text. Once a record has [`TEXT_BUDGET_BYTES`], further texts are cut shorter.
const MAX_TEXT_BYTES: [usize; 2] = [512, 48];
const TEXT_BUDGET_BYTES: usize = 8 << 10;

/// A node is starved if its threads wait for a core this many times as long as they run, and half of the time.
const STARVED_WAIT_PER_RUN: u64 = 3;
/// So it is if its timers are this late on average, as when its whole process is stopped now and then.
const STARVED_TIMER_DELAY: Duration = Duration::from_millis(100);
/// A node is saturated from this share of its cores on.
const SATURATED_SHARE: f64 = 0.9;
/// A disk is slow if a write to the log takes this long on average, with its sync.
const SLOW_LOG_WRITE: Duration = Duration::from_millis(20);

/// What one node has seen in one period.
#[derive(Clone, PartialEq, Message)]
pub struct Record {
    /// The node's store.
    #[prost(uint64, tag = "1")]
    pub store_id: u64,
    /// The end of the period, in microseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub end_us: u64,
    /// The statements that the other fields name by their position here.
    #[prost(message, repeated, tag = "3")]
    pub statements: Vec<Statement>,
    /// The samples of the active sessions, oldest first.
    #[prost(message, repeated, tag = "4")]
    pub samples: Vec<Sample>,
    /// The indexes that statements have lacked.
    #[prost(message, repeated, tag = "5")]
    pub scans: Vec<Scans>,
    /// The tables with the most writes.
    #[prost(message, repeated, tag = "6")]
    pub writes: Vec<Writes>,
    /// The state of the node's machine.
    #[prost(message, required, tag = "7")]
    pub machine: Machine,
}

/// A statement without its constants.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Statement {
    /// The oid of the role that has logged in.
    #[prost(uint32, tag = "1")]
    pub role: u32,
    /// The oid of its database.
    #[prost(uint32, tag = "2")]
    pub database: u32,
    /// As in `flaredb.statements`.
    #[prost(sfixed64, tag = "3")]
    pub query_id: i64,
    /// The beginning of its text.
    #[prost(string, tag = "4")]
    pub text: String,
}

/// One active session at one moment.
#[derive(Clone, PartialEq, Message)]
pub struct Sample {
    /// How long before the record's end it was taken, in milliseconds.
    #[prost(uint32, tag = "1")]
    pub age_ms: u32,
    /// The time of sessions that it stands for, in milliseconds: about a second, or more if sessions were left out.
    #[prost(uint32, tag = "2")]
    pub weight_ms: u32,
    /// The session's process id.
    #[prost(uint32, tag = "3")]
    pub pid: u32,
    /// The position of its statement in [`Record::statements`].
    #[prost(uint32, tag = "4")]
    pub statement: u32,
    /// What it waited for.
    #[prost(enumeration = "WaitEvent", tag = "5")]
    pub event: i32,
    /// For a lock: its key.
    #[prost(bytes = "bytes", tag = "6")]
    pub key: Bytes,
    /// For a lock: the start timestamp of the transaction that held it; 0 if that is unknown.
    #[prost(uint64, tag = "7")]
    pub holder: u64,
    /// For a lock that has kept its statement for long: the session at the head of the chain of waits.
    #[prost(message, optional, tag = "8")]
    pub blocker: Option<Blocker>,
}

/// A session that another waits for.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Blocker {
    /// Its process id.
    #[prost(uint32, tag = "1")]
    pub pid: u32,
    /// The position of its running or last statement in [`Record::statements`].
    #[prost(uint32, tag = "2")]
    pub statement: u32,
    /// Whether it was waiting for its client.
    #[prost(bool, tag = "3")]
    pub is_idle: bool,
    /// When its transaction began, in microseconds since 1970; 0 if it had none.
    #[prost(uint64, tag = "4")]
    pub transaction_started_us: u64,
}

/// The runs of statements that one index would have helped.
#[derive(Clone, PartialEq, Message)]
pub struct Scans {
    /// The position of one of the statements in [`Record::statements`].
    #[prost(uint32, tag = "1")]
    pub statement: u32,
    /// The oid of the table, in the statement's database.
    #[prost(uint32, tag = "2")]
    pub table: u32,
    /// The version of the table's descriptor.
    #[prost(uint64, tag = "3")]
    pub table_version: u64,
    /// The keys of the index, as CREATE INDEX takes them.
    #[prost(string, repeated, tag = "4")]
    pub keys: Vec<String>,
    /// The number of runs.
    #[prost(uint64, tag = "5")]
    pub calls: u64,
    /// The rows that all runs have read.
    #[prost(uint64, tag = "6")]
    pub rows_read: u64,
    /// The rows that they have needed.
    #[prost(uint64, tag = "7")]
    pub rows_kept: u64,
    /// Whether the index is a GIN index.
    #[prost(bool, tag = "8")]
    pub is_inverted: bool,
}

/// The rows of one table that a node's sessions have written.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Writes {
    /// The oid of the table's database.
    #[prost(uint32, tag = "1")]
    pub database: u32,
    /// The table's oid.
    #[prost(uint32, tag = "2")]
    pub table: u32,
    /// The version of its descriptor at the period's end.
    #[prost(uint64, tag = "3")]
    pub table_version: u64,
    /// The inserted rows.
    #[prost(uint64, tag = "4")]
    pub inserted: u64,
    /// The updated rows.
    #[prost(uint64, tag = "5")]
    pub updated: u64,
    /// The deleted rows.
    #[prost(uint64, tag = "6")]
    pub deleted: u64,
}

/// How a node's machine has served it in one period. Times are microseconds.
#[derive(Clone, PartialEq, Message)]
pub struct Machine {
    /// The length of the period.
    #[prost(uint64, tag = "1")]
    pub period_us: u64,
    /// The cores that the node counts as its own.
    #[prost(double, tag = "2")]
    pub cores: f64,
    /// The time for which its threads have run.
    #[prost(uint64, tag = "3")]
    pub cpu_us: u64,
    /// The time for which they were ready, but had no core.
    #[prost(uint64, tag = "4")]
    pub core_wait_us: u64,
    /// How late the recorder's timer was on average.
    #[prost(uint64, tag = "5")]
    pub timer_delay_us: u64,
    /// The number of writes to the Raft log.
    #[prost(uint64, tag = "6")]
    pub log_writes: u64,
    /// The time of all those writes, with their syncs.
    #[prost(uint64, tag = "7")]
    pub log_write_us: u64,
    /// The time of a ping to each store that answers, by its id.
    #[prost(btree_map = "uint64, uint64", tag = "8")]
    pub ping_us: std::collections::BTreeMap<u64, u64>,
    /// How late the recorder's timer was at most.
    #[prost(uint64, tag = "9")]
    pub longest_pause_us: u64,
}

impl Machine {
    /// Returns whether the node has used nearly all of its cores.
    pub fn is_saturated(&self) -> bool {
        self.period_us > 0 && self.cpu_us as f64 >= SATURATED_SHARE * self.cores * self.period_us as f64
    }

    /// Returns whether the node has wanted its cores, and something else has had them.
    pub fn is_starved(&self) -> bool {
        let waits_much = self.core_wait_us > (STARVED_WAIT_PER_RUN * self.cpu_us).max(self.period_us / 2);
        (waits_much || self.has_late_timers()) && !self.is_saturated()
    }

    /// Returns whether the node has noticed its timers much too late.
    pub fn has_late_timers(&self) -> bool {
        Duration::from_micros(self.timer_delay_us) >= STARVED_TIMER_DELAY
    }

    /// Returns the mean time of a write to the log.
    pub fn log_write_time(&self) -> Duration {
        Duration::from_micros(self.log_write_us / self.log_writes.max(1))
    }

    /// Returns whether the disk was slow. On a starved node everything is.
    pub fn has_slow_disk(&self) -> bool {
        self.log_writes > 2 && self.log_write_time() >= SLOW_LOG_WRITE && !self.is_starved()
    }
}

impl Record {
    /// Returns whether the record says anything that somebody may ask for.
    pub fn is_worth_storing(&self) -> bool {
        let is_idle = self.samples.is_empty() && self.scans.is_empty() && self.writes.is_empty();
        // The few writes of the records themselves must not keep a cluster with slow disks awake.
        let has_busy_disk = self.machine.has_slow_disk() && self.machine.log_write_us >= self.machine.period_us / 10;
        !is_idle || self.machine.is_starved() || self.machine.is_saturated() || has_busy_disk
    }

    /// Returns the position of a statement in [`Record::statements`], and adds it if it is new.
    pub fn position_of(&mut self, statement: &RunningStatement) -> u32 {
        let RunningStatement { role, database, query_id, ref text } = *statement;
        let is_same = |other: &Statement| (other.role, other.database, other.query_id) == (role, database, query_id);
        let position = self.statements.iter().position(is_same).unwrap_or_else(|| {
            let is_full = self.statements.iter().map(|other| other.text.len()).sum::<usize>() >= TEXT_BUDGET_BYTES;
            // The name of a prepared transaction is short, and its remedy needs all of it.
            let is_full = is_full && !text.starts_with(crate::lock_waits::PREPARE);
            let kept = &text[..text.floor_char_boundary(MAX_TEXT_BYTES[usize::from(is_full)])];
            let text = if kept.len() < text.len() { format!("{kept}…") } else { kept.to_owned() };
            self.statements.push(Statement { role, database, query_id, text });
            self.statements.len() - 1
        });
        position as u32
    }

    /// Returns the statement at `position`.
    pub fn statement(&self, position: u32) -> Option<&Statement> {
        self.statements.get(position as usize)
    }

    /// Returns each sample with its time in microseconds since 1970, and its statement.
    pub fn timed_samples(&self) -> impl DoubleEndedIterator<Item = (u64, &Sample, &Statement)> {
        self.samples.iter().filter_map(|sample| {
            let at_us = self.end_us.saturating_sub(u64::from(sample.age_ms) * 1000);
            Some((at_us, sample, self.statement(sample.statement)?))
        })
    }
}

impl Sample {
    /// Returns the time of sessions that the sample stands for.
    pub fn seconds(&self) -> f64 {
        f64::from(self.weight_ms) / 1000.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_a_record_are_bounded() {
        let mut record = Record::default();
        let statement = |query_id| RunningStatement { query_id, text: "ü".repeat(500), ..RunningStatement::default() };
        assert_eq!(Vec::from_iter([0, 1, 0].map(|id| record.position_of(&statement(id)))), [0, 1, 0]);

        (0..320).for_each(|id| _ = record.position_of(&statement(id)));
        assert!(record.statements.iter().all(|statement| statement.text.ends_with("ü…")));
        assert!(record.encoded_len() < 32 << 10, "{}", record.encoded_len());
    }

    #[test]
    fn a_node_that_has_used_its_cores_is_not_starved() {
        let machine = |cpu_ms: u64, wait_ms: u64| Machine {
            period_us: 1_000_000,
            cores: 2.0,
            cpu_us: cpu_ms * 1000,
            core_wait_us: wait_ms * 1000,
            ..Machine::default()
        };
        let states =
            [(10, 200), (600, 900), (200, 3_000), (1_900, 9_000)].map(|(cpu_ms, wait_ms)| machine(cpu_ms, wait_ms));
        assert_eq!(states.each_ref().map(Machine::is_starved), [false, false, true, false]);
        assert_eq!(states.each_ref().map(Machine::is_saturated), [false, false, false, true]);
    }
}
