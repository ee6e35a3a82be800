//! Admission control for memory. While the process is short of memory, large statements allocate one at a time. At the
//! limit they fail with 53200.
//!
//! Query operators and caches have their own memory budgets. Single values, function variables and write buffers have
//! none, so an [`Account`] measures them. It sums what threads allocate and free while they work for one transaction.
//! Small transactions are never checked, and so never delayed.
//!
//! An operator that can spill is never the reason for 53200. Its memory ([`OperatorMemory`]) is not charged to the
//! account, and its pool shrinks while the process is short of memory ([`operator_headroom`]).
//!
//! The accounts of large transactions add up for each resource group ([`GroupMemory`]), which may have a limit of its
//! own. At the process's limit, the group that is furthest above its share must give way.

mod charge;
mod group;
mod queue;

use std::{
    cell::Cell,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::error::{SqlError, SqlResult, SqlState};
use parking_lot::Mutex;

pub use charge::{MemoryCharge, charged_bytes};
pub use group::{GroupMemory, SessionMemory};
pub use queue::MemoryPressure;
use queue::MemoryQueue;

/// A transaction checks the process's memory use each time it has allocated this many more bytes.
const STEP_BYTES: i64 = 4 << 20;
/// Predicts the memory growth until the next check, as a multiple of the growth since the last one. After a buffer has
/// doubled by n bytes, filling it touches those n bytes, and its next doubling copies 2n more.
const UNSEEN_GROWTH: usize = 3;

/// A statement counts as large, and may have to wait for memory, once it has grown by this many bytes.
const LARGE_BYTES: i64 = 2 * STEP_BYTES;

/// How far a transaction may grow while the process is at its limit, in bytes. That suffices for the pages of scans and
/// the rows in flight, so a statement that streams or spills can finish. It is half of what the smallest `--memory`
/// leaves beyond the limit.
const OVERDRAFT_BYTES: i64 = 32 << 20;

thread_local! {
    /// The net bytes that this thread has added to any [`OperatorMemory`].
    static OPERATOR_BYTES: Cell<i64> = const { Cell::new(0) };
    /// The largest allocation that this thread has announced since [`Account::add_thread`] last ran on it, in bytes.
    static ANNOUNCED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// This thread's usage when an [`Account`] was last charged for it.
    static CHARGED_USAGE: Cell<ThreadUsage> = const { Cell::new(ThreadUsage { allocated_bytes: 0, of_operators: 0 }) };
}

/// Measures the memory use of the process.
pub trait Meter: Send + Sync {
    /// Returns the process's limit, in bytes.
    fn limit_bytes(&self) -> usize {
        usize::MAX
    }
    /// Bytes that this thread has allocated, less those that it has freed.
    fn thread_bytes(&self) -> i64;
    /// Whether `more` bytes would take the process beyond its limit, even after the caches have given their memory back.
    fn lacks(&self, more: usize) -> bool;
    /// Returns the memory pressure after allocating `more` bytes, and the bytes that the process uses now, excluding
    /// caches.
    fn pressure(&self, more: usize) -> (MemoryPressure, usize);
    /// Returns the bytes by which the process may grow before operators must spill. Negative if it is past that point.
    fn operator_headroom(&self) -> isize;
    /// Returns freed memory to the OS, so that [`Meter::pressure`] no longer counts it as used.
    fn release_free_pages(&self) {}
}

static METER: OnceLock<&'static dyn Meter> = OnceLock::new();
static QUEUE: Mutex<MemoryQueue> = Mutex::new(MemoryQueue::new());

/// Installs the meter that measures the process's memory use. Only the first call has an effect. Without a meter, no
/// transaction is refused memory.
pub fn measure_with(meter: &'static dyn Meter) {
    METER.get_or_init(|| meter);
    pg::install_room_check(|bytes| check_room(bytes).map_err(catalog::error::outside));
}

/// Returns the net bytes that this thread has allocated ([`Meter::thread_bytes`]), or 0 if no meter is installed.
pub fn thread_bytes() -> i64 {
    METER.get().map_or(0, |meter| meter.thread_bytes())
}

/// Returns [`Meter::operator_headroom`], which is unlimited if no meter is installed.
pub fn operator_headroom() -> isize {
    METER.get().map_or(isize::MAX, |meter| meter.operator_headroom())
}

/// Declares memory of an operator that can spill, so that no [`Account`] is charged for it. The operator must update it
/// on the thread that allocates or frees, before the next check for interrupts.
#[derive(Debug, Default)]
pub struct OperatorMemory(usize);

impl OperatorMemory {
    /// Returns the declared bytes.
    pub fn bytes(&self) -> usize {
        self.0
    }

    /// Declares that the operator now uses `bytes` in total.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.0 {
            let change = bytes.wrapping_sub(std::mem::replace(&mut self.0, bytes));
            OPERATOR_BYTES.set(OPERATOR_BYTES.get().wrapping_add(change as i64));
        }
    }
}

impl Drop for OperatorMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The net bytes that a thread has allocated so far, and how many of them operators have declared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadUsage {
    allocated_bytes: i64,
    of_operators: i64,
}

impl ThreadUsage {
    /// Measures the calling thread.
    pub fn now() -> Self {
        ThreadUsage { allocated_bytes: thread_bytes(), of_operators: OPERATOR_BYTES.get() }
    }

    /// Returns the growth since `before` in bytes, without that of operators. Operators only estimate their memory, so
    /// their share can cancel what was measured, but never adds to it or reverses it.
    pub fn growth_since(self, before: ThreadUsage) -> i64 {
        let all = self.allocated_bytes - before.allocated_bytes;
        all.saturating_sub(self.of_operators.wrapping_sub(before.of_operators)).clamp(all.min(0), all.max(0))
    }
}

/// Runs `compute` on this thread, and checks for memory and cancellation wherever the crate `pg` checks for interrupts.
/// Fails with 53200 if the process would exceed its memory limit, and with 57014 once `is_stopped` holds.
pub fn bounded<T>(is_stopped: impl Fn() -> bool + 'static, compute: impl FnOnce() -> pg::Result<T>) -> pg::Result<T> {
    let account = Account::default();
    let mut usage = ThreadUsage::now();
    let check = move |more: usize| {
        let now = ThreadUsage::now();
        let grown = now.growth_since(std::mem::replace(&mut usage, now));
        account.add(grown);

        let more = more.saturating_add(if grown < STEP_BYTES { 0 } else { grown as usize * UNSEEN_GROWTH });
        let result = if is_stopped() { Err(SqlError::canceled()) } else { account.check(more) };
        result.map_err(catalog::error::outside)
    };
    pg::interrupt::checked(check, compute)
}

/// Fails with 53200 if allocating `bytes` at once would take the process beyond its limit. Never waits for memory.
#[inline]
pub fn check_room(bytes: usize) -> SqlResult<()> {
    if bytes < STEP_BYTES as usize {
        return Ok(());
    }
    Account::default().check(bytes)?;
    announce(bytes);
    Ok(())
}

/// Notes that this thread is about to allocate `bytes` for a value whose size is known. Unlike a buffer that grows, that
/// value predicts no further growth.
#[inline]
pub fn announce(bytes: usize) {
    ANNOUNCED_BYTES.set(ANNOUNCED_BYTES.get().max(bytes));
}

/// Checks that a session, which keeps `count` objects of one kind, may keep one more. Fails with 53200 if it has many
/// and the process is at its memory limit. No [`Account`] sees them add up, because they outlast their transactions.
pub fn check_room_to_keep(count: usize) -> SqlResult<()> {
    /// A session may always keep this many, so that it can work while others have filled the memory.
    const GUARANTEED_COUNT: usize = 1024;
    /// The process is measured once for this many objects. A refusal leaves the count, so it is measured again.
    const CHECK_INTERVAL: usize = 32;

    if count < GUARANTEED_COUNT || !count.is_multiple_of(CHECK_INTERVAL) {
        return Ok(());
    }
    if METER.get().is_some_and(|meter| meter.lacks(STEP_BYTES as usize)) {
        return Err(out_of_memory().with_hint("Close unused prepared statements and cursors, or connect again."));
    }
    Ok(())
}

/// Tracks the memory growth of a session's transaction and of its running statement. One thread uses it at a time.
#[derive(Debug, Default)]
pub struct Account {
    /// Bytes that the transaction has allocated since it last checked the process's memory use.
    unchecked_bytes: AtomicI64,
    /// Bytes that the statement has allocated since it last asked the memory admission queue for permission to grow.
    unrequested_bytes: AtomicI64,
    /// Bytes that the transaction has allocated since it last found the process below its limit.
    overdraft_bytes: AtomicI64,
    /// The statement's number in the memory admission queue; 0 while the statement uses little memory.
    queue_number: AtomicU64,
    /// The session whose resource group's limit applies, if any.
    session: Option<Arc<SessionMemory>>,
    /// Bytes with which that group is charged for the transaction.
    group_bytes: AtomicU64,
    /// The process's memory use without the transaction, in bytes; 0 while the transaction uses little memory.
    baseline_bytes: AtomicU64,
}

impl Account {
    /// Creates the account of a session in a resource group.
    pub fn of_session(session: Arc<SessionMemory>) -> Self {
        let mut account = Account::default();
        account.session = Some(session);
        account
    }

    fn group(&self) -> Option<&GroupMemory> {
        self.session.as_ref().map(|session| &*session.group)
    }

    /// Charges the transaction with `bytes` of allocated memory. A negative number means that memory was freed.
    pub fn add(&self, bytes: i64) {
        // Clamp at 0, so that freeing memory which was never charged here cannot hide later growth. The update need not
        // be atomic: a lost update only delays the next check.
        for growth in [&self.unchecked_bytes, &self.unrequested_bytes, &self.overdraft_bytes] {
            growth.store((growth.load(Relaxed) + bytes).max(0), Relaxed);
        }
        if let Some(session) = &self.session {
            session.set_net_bytes(session.net_bytes() + bytes);
        }
    }

    /// Charges to this account the net bytes that the calling thread has allocated since its previous call. The thread
    /// must serve only one session. Returns an estimate of how much resident memory may grow before the next call.
    pub fn add_thread(&self) -> usize {
        let now = ThreadUsage::now();
        let grown = now.growth_since(CHARGED_USAGE.replace(now));
        self.add(grown);

        let unannounced = grown.saturating_sub_unsigned(ANNOUNCED_BYTES.take() as u64);
        if unannounced < STEP_BYTES { 0 } else { unannounced as usize * UNSEEN_GROWTH }
    }

    /// Charges to this account the net bytes that the calling thread has allocated since `before`, in one poll of a
    /// future. The thread may serve several sessions.
    ///
    /// [`Account::add_thread`] then measures from here. An index build or a COPY hands gigabytes to other threads,
    /// piece by piece, and their sum would look like one buffer that is about to double.
    pub fn add_poll(&self, before: ThreadUsage) {
        let now = ThreadUsage::now();
        if now != before {
            self.add(now.growth_since(before));
            CHARGED_USAGE.set(now);
        }
    }

    /// Fails with 53200 if allocating `more` bytes would exceed the process's memory limit. Never waits for memory. To
    /// stay cheap, it measures the process only once per `STEP_BYTES` of growth.
    pub fn check(&self, more: usize) -> SqlResult<()> {
        if self.unchecked_bytes.load(Relaxed).saturating_add_unsigned(more as u64) < STEP_BYTES {
            return Ok(());
        }
        self.unchecked_bytes.store(0, Relaxed);
        let Some(meter) = METER.get() else { return Ok(()) };

        self.check_group_limit(*meter, more)?;
        if self.has_room_for(*meter, more) { Ok(()) } else { Err(out_of_memory()) }
    }

    /// Charges the group with the transaction's memory. Fails with 53200 if `more` bytes would exceed the group's limit.
    /// A small transaction never fails, so that a group at its limit can still look for the cause.
    fn check_group_limit(&self, meter: &dyn Meter, more: usize) -> SqlResult<()> {
        let Some(session) = &self.session else { return Ok(()) };
        let group = &session.group;
        let bytes = self.resident_bytes(meter, session);
        group.resize_transaction(self.group_bytes.swap(bytes, Relaxed), bytes);

        let is_large = bytes.saturating_add(more as u64) >= LARGE_BYTES as u64;
        if is_large && !group.has_room_for(more) { Err(group.refuse_at_limit()) } else { Ok(()) }
    }

    /// Estimates the memory that the transaction still holds. What it has handed to other threads, such as the rows of
    /// a COPY, is freed there unseen. So it is charged with no more than the process has grown meanwhile.
    fn resident_bytes(&self, meter: &dyn Meter, session: &SessionMemory) -> u64 {
        let net_bytes = session.net_bytes().cast_unsigned();
        if net_bytes < LARGE_BYTES as u64 {
            return net_bytes;
        }

        // Pages that are free but resident could be filled without any growth of the process.
        let baseline = self.baseline_bytes.load(Relaxed);
        if baseline == 0 && session.group.limit().is_some() {
            meter.release_free_pages();
        }

        let used = meter.pressure(0).1 as u64;
        let baseline = if baseline == 0 { used.saturating_sub(net_bytes) } else { baseline.min(used) }.max(1);
        self.baseline_bytes.store(baseline, Relaxed);
        net_bytes.min(used.saturating_sub(baseline))
    }

    /// Returns the transaction's group if it must give up memory for another group, and this transaction holds much.
    fn evicted_group(&self) -> Option<&GroupMemory> {
        self.group().filter(|group| self.group_bytes.load(Relaxed) >= LARGE_BYTES as u64 && group.has_eviction())
    }

    /// Whether `more` bytes fit below the process's limit, or into what is left of `OVERDRAFT_BYTES`.
    fn has_room_for(&self, meter: &dyn Meter, more: usize) -> bool {
        if meter.lacks(more) {
            return self.overdraft_bytes.load(Relaxed).saturating_add_unsigned(more as u64) <= OVERDRAFT_BYTES;
        }
        self.overdraft_bytes.store(0, Relaxed);
        true
    }

    /// Whether the statement must call [`Account::request`] before it allocates `more` bytes.
    pub fn is_due(&self, more: usize) -> bool {
        let exceeds = |growth: &AtomicI64, bytes| growth.load(Relaxed).saturating_add_unsigned(more as u64) >= bytes;
        exceeds(&self.unchecked_bytes, STEP_BYTES)
            || exceeds(&self.unrequested_bytes, LARGE_BYTES)
            || self.evicted_group().is_some()
    }

    /// Returns whether the statement may allocate `more` bytes. After false, the caller waits some milliseconds and
    /// retries. `now` comes from a monotonic clock. Fails with 53200 if waiting would not help.
    pub fn request(&self, more: usize, now: Duration) -> SqlResult<bool> {
        static NUMBERS: AtomicU64 = AtomicU64::new(1);
        let Some(meter) = METER.get() else { return Ok(self.record_grant(true)) };

        self.check_group_limit(*meter, more)?;
        if let Some(error) = self.evicted_group().and_then(|group| group.take_eviction(now)) {
            return Err(error);
        }

        if self.queue_number.load(Relaxed) == 0 {
            if self.unrequested_bytes.load(Relaxed).saturating_add_unsigned(more as u64) < LARGE_BYTES
                && self.has_room_for(*meter, more)
            {
                return Ok(self.record_grant(false));
            }
            self.queue_number.store(NUMBERS.fetch_add(1, Relaxed), Relaxed);
        }

        let number = self.queue_number.load(Relaxed);
        let pressure = meter.pressure(more);
        if !QUEUE.lock().admits(number, pressure, now) {
            return Ok(false);
        }

        if self.has_room_for(*meter, more) {
            return Ok(self.record_grant(true));
        }
        if !QUEUE.lock().waits_at_limit(number, now) {
            return Err(out_of_memory());
        }
        if let Some(group) = self.group() {
            group.evict_largest_group(more, now);
        }
        Ok(false)
    }

    fn record_grant(&self, is_large: bool) -> bool {
        self.unchecked_bytes.store(0, Relaxed);
        if is_large {
            self.unrequested_bytes.store(0, Relaxed);
        }
        true
    }

    /// Resets the statement's growth and removes it from the queue. Called when the statement ends.
    pub fn end_statement(&self) {
        self.unrequested_bytes.store(0, Relaxed);
        if let number @ 1.. = self.queue_number.load(Relaxed) {
            self.queue_number.store(0, Relaxed);
            QUEUE.lock().leave(number);
        }
    }

    /// Resets the recorded memory growth. Called when the transaction ends.
    pub fn end_transaction(&self) {
        self.unchecked_bytes.store(0, Relaxed);
        self.overdraft_bytes.store(0, Relaxed);
        if let Some(session) = &self.session {
            session.set_net_bytes(0);
        }
        self.baseline_bytes.store(0, Relaxed);
        if let Some(group) = self.group().filter(|_| self.group_bytes.load(Relaxed) > 0) {
            group.resize_transaction(self.group_bytes.swap(0, Relaxed), 0);
        }
        self.end_statement();
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.end_transaction();
    }
}

/// Returns the error for a statement that does not fit into the node's memory (53200).
pub fn out_of_memory() -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of memory")
        .with_detail("The statement needs more memory than this node has left.")
        .with_hint("Work on fewer rows at a time, or start the node with a higher --memory.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_estimate_only_cancels_what_was_measured() {
        let growth = |(allocated, of_operators)| {
            ThreadUsage { allocated_bytes: allocated, of_operators }.growth_since(ThreadUsage::default())
        };
        assert_eq!([(100, 0), (100, 70), (100, 130), (100, -30)].map(growth), [100, 30, 0, 100]);
        assert_eq!([(-100, 0), (-100, -70), (-100, -130), (0, -30)].map(growth), [-100, -30, 0, 0]);
    }
}
