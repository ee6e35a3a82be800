//! Bounds the memory that waits for clients: results that they have not read, and uploads that they have not finished.
//!
//! Nobody knows beforehand whether a client will stall, and a statement that waited for room would hold as much as one
//! that runs. So each statement starts, and estimates what it holds. While the estimates add up to much of the node's
//! memory, those whose clients make no progress give way. The shorter memory is, the sooner they do.
//!
//! | the process's memory | the others' backlogs exceed | a result gives way after | an upload |
//! |---|---|---|---|
//! | plentiful | 1/4 of the limit | 2 s | never |
//! | short | 1/8 | 2 s | never |
//! | nearly exhausted | 1/8 | 1/4 s | 5 s |
//! | nearly exhausted | 1/2 | at once, if it grows | 5 s |
//! | at its limit | 1/4 | at once, if it grows | at once, if it grows |
//!
//! So a client that reads steadily, or is the only one that stalls, is left alone. Each holder judges itself while it
//! waits, so nothing needs to reach into another task.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use catalog::error::{SqlError, SqlResult};
use memory::{MemoryCharge, MemoryPressure, Meter};

/// The interval at which a holder calls [`Backlog::check_stall`] while its client makes no progress.
pub const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A client that has made no progress with a result for this long counts as stalled.
pub const STALLED_AFTER: Duration = Duration::from_secs(2);
/// The same for an upload, whose source may have to compute its next rows.
const UPLOAD_STALLED_AFTER: Duration = Duration::from_secs(5);
/// A client makes progress by moving this many bytes. One that trickles counts as stalled.
pub const PROGRESS_BYTES: usize = 256 << 10;
/// A backlog of at most this many bytes gives way only when memory is nearly exhausted and others take a quarter of
/// it, because it frees little.
const SMALL_BYTES: usize = 512 << 10;

/// What a statement is taken to hold beside its rows, in bytes: a page of its scan, and its operators.
const SCAN_BYTES: usize = 1 << 20;

/// A result whose batches have at most this many bytes is not refused for a burst of others.
const ORDINARY_BATCH_BYTES: usize = 256 << 10;

static RESULT_BYTES: AtomicUsize = AtomicUsize::new(0);
static UPLOAD_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Estimates the memory of a statement that has handed out a batch of `batch_bytes`, with their encoded copy.
pub fn statement_bytes(batch_bytes: usize) -> usize {
    SCAN_BYTES + 2 * batch_bytes
}

/// Returns whether a backlog of `bytes` is more than that of a statement with ordinary batches.
pub fn is_large(bytes: usize) -> bool {
    bytes > statement_bytes(ORDINARY_BATCH_BYTES)
}

/// Returns whether results take so much of the node's memory that stalled ones must give way.
pub fn is_crowded() -> bool {
    memory::meter().is_some_and(|meter| pressure_of_crowd(meter, RESULT_BYTES.load(Relaxed)).is_some())
}

/// Returns the process's memory pressure, if backlogs of `bytes` are too many for it. They rarely are, and then the
/// process is not measured.
fn pressure_of_crowd(meter: &dyn Meter, bytes: usize) -> Option<MemoryPressure> {
    if bytes <= meter.limit_bytes() / 8 {
        return None;
    }
    let (pressure, _) = meter.pressure(0);
    (pressure != MemoryPressure::Low || bytes > meter.limit_bytes() / 4).then_some(pressure)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    ToClient,
    FromClient,
}

impl Direction {
    fn total_bytes(self) -> &'static AtomicUsize {
        match self {
            Direction::ToClient => &RESULT_BYTES,
            Direction::FromClient => &UPLOAD_BYTES,
        }
    }

    /// Returns how long a backlog of `bytes` may stall in a crowd; `None` if for ever.
    fn patience(self, bytes: usize, pressure: MemoryPressure) -> Option<Duration> {
        let is_small = bytes <= SMALL_BYTES;
        match (self, pressure) {
            (Direction::ToClient, MemoryPressure::Critical) if is_small => Some(STALLED_AFTER),
            _ if is_small => None,
            (Direction::ToClient, MemoryPressure::Critical) => Some(STALL_CHECK_INTERVAL),
            (Direction::ToClient, _) => Some(STALLED_AFTER),
            (Direction::FromClient, MemoryPressure::Critical) => Some(UPLOAD_STALLED_AFTER),
            (Direction::FromClient, _) => None,
        }
    }
}

/// The memory that waits for one client. It counts until it is dropped.
#[derive(Debug)]
pub struct Backlog {
    direction: Direction,
    bytes: usize,
    /// Counts a result for its group once it has stalled.
    charge: MemoryCharge,
}

impl Backlog {
    /// Creates an empty backlog of results, for the group of `charge`.
    pub fn of_results(charge: MemoryCharge) -> Self {
        Backlog { direction: Direction::ToClient, bytes: 0, charge }
    }

    /// Creates the empty backlog of an upload. Its group is charged through the account of its transaction.
    pub fn of_upload() -> Self {
        Backlog { direction: Direction::FromClient, bytes: 0, charge: MemoryCharge::default() }
    }

    /// Returns the bytes that it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts `bytes` in total, whatever the limits.
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.direction.total_bytes().fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
            self.charge.set(self.charge.bytes().min(bytes));
        }
    }

    /// Counts at least `bytes`, which exist already. Fails with 53200 if that is more than before, and other backlogs
    /// have filled the node.
    pub fn grow_to(&mut self, bytes: usize) -> SqlResult<()> {
        if bytes <= self.bytes {
            return Ok(());
        }
        self.set(bytes);

        if memory::meter().is_some_and(|meter| self.is_node_full(meter)) {
            return Err(memory::out_of_memory().with_detail("Too many clients move large amounts of rows at once."));
        }
        Ok(())
    }

    fn is_node_full(&self, meter: &dyn Meter) -> bool {
        let others_bytes = self.others_bytes();
        // The statements of a burst go on reading ahead after they have been counted, so they are stopped early.
        let is_burst = self.direction == Direction::ToClient && others_bytes > meter.limit_bytes() / 2;
        if is_burst && is_large(self.bytes) && meter.pressure(0).0 == MemoryPressure::Critical {
            return true;
        }
        others_bytes > meter.limit_bytes() / 4 && meter.lacks(0)
    }

    /// Fails with 53200 if the holder must give its memory up, after its client has made no progress for `waited`.
    pub fn check_stall(&mut self, waited: Duration) -> SqlResult<()> {
        let Some(meter) = memory::meter() else { return Ok(()) };
        let is_spared = self.bytes <= SMALL_BYTES && self.others_bytes() <= meter.limit_bytes() / 4;
        let pressure = if is_spared { None } else { pressure_of_crowd(meter, self.others_bytes()) };
        let patience = pressure.and_then(|pressure| self.direction.patience(self.bytes, pressure));
        if patience.is_some_and(|patience| waited >= patience) {
            return Err(self.stall_error());
        }

        if self.direction == Direction::ToClient && waited >= STALLED_AFTER {
            self.charge_group(meter.limit_bytes() / 4)?;
        }
        Ok(())
    }

    /// Charges the group with at most `bound` bytes. That fails only at a limit of the group that is lower than this.
    fn charge_group(&mut self, bound: usize) -> SqlResult<()> {
        let has_lower_limit = !self.charge.could_hold(bound);
        if has_lower_limit && self.bytes > SMALL_BYTES {
            return self.charge.try_resize(self.bytes);
        }
        self.charge.set(self.bytes.min(bound));
        Ok(())
    }

    fn others_bytes(&self) -> usize {
        self.direction.total_bytes().load(Relaxed) - self.bytes
    }

    fn stall_error(&self) -> SqlError {
        let (detail, hint) = match self.direction {
            Direction::ToClient => ("reading the result", "Read results without long pauses, or in fewer sessions."),
            Direction::FromClient => ("sending its rows", "Send rows without long pauses, or in fewer sessions."),
        };
        let detail = format!("The client has stopped {detail}, and this node needs the memory.");
        memory::out_of_memory().with_detail(detail).with_hint(hint)
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.set(0);
    }
}
