//! The memory of a transaction, and the checks that make its statements wait or fail.
//!
//! An account is checked each time that it has grown by half, so that a thousand small transactions count for their
//! group like one large one, while a short statement never touches anything that is shared.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::error::SqlResult;
use parking_lot::Mutex;

use super::{
    ANNOUNCED_BYTES, CHARGED_USAGE, GroupMemory, METER, Meter, STEP_BYTES, SessionMemory, ThreadUsage, UNSEEN_GROWTH,
    charge::{Priority, bound_on_node},
    out_of_memory, process,
    promises::Promises,
    queue::MemoryQueue,
};

/// A transaction is never refused before it has grown by this many bytes. The limit on connections bounds the sum.
const FIRST_STEP_BYTES: i64 = 128 << 10;
/// A statement counts as large, and may have to wait for memory, once it has grown by this many bytes.
const LARGE_BYTES: i64 = 2 * STEP_BYTES;
/// How far a session may grow while the process is short of memory, in bytes. That suffices for the pages of scans and
/// the rows in flight, so a statement that streams or spills can finish. `process` bounds all sessions together.
const OVERDRAFT_BYTES: i64 = 32 << 20;
/// A grant of at least this many bytes is recorded as a promise.
const PROMISED_FROM_BYTES: usize = 1 << 20;
/// A waiting statement asks again after this long for each place that it has in the queue, because asking measures the
/// process. The longest pause is well below the time after which the queue forgets a waiter.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(1);

static QUEUE: Mutex<MemoryQueue> = Mutex::new(MemoryQueue::new());
static PROMISES: Mutex<Promises> = Mutex::new(Promises::new());

/// Returns the number in `slot`. If that is 0, it first stores one that no other statement has.
fn draw_number(slot: &AtomicU64) -> u64 {
    static NUMBERS: AtomicU64 = AtomicU64::new(1);
    if slot.load(Relaxed) == 0 {
        slot.store(NUMBERS.fetch_add(1, Relaxed), Relaxed);
    }
    slot.load(Relaxed)
}

thread_local! {
    /// On a session's own thread: the top of its stack when its account was last charged.
    static CHARGED_STACK_ADDRESS: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Returns by how many bytes the calling thread's stack has grown since the last call. It grows downwards.
fn stack_growth() -> i64 {
    let local = 0_u8;
    let address = std::ptr::from_ref(std::hint::black_box(&local)).addr();
    CHARGED_STACK_ADDRESS.replace(Some(address)).map_or(0, |before| before.wrapping_sub(address) as i64)
}

/// What a client's statement does with memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryUse {
    /// What its task allocates and does not free is the transaction's.
    Ordinary,
    /// It may hand gigabytes to other threads, as a COPY or an index build does. They free them unseen.
    HandsOff,
    /// It frees memory, so its group's limit does not stop it.
    Frees,
}

/// Tracks the memory growth of a session's transaction and of its running statement. One thread uses it at a time.
#[derive(Debug, Default)]
pub struct Account {
    /// Bytes that the session has allocated since its last check. Like `overdraft_bytes`, they outlast a transaction,
    /// so that no series of small ones passes the process's limit.
    unchecked_bytes: AtomicI64,
    /// Bytes that the statement has allocated since it last asked the memory admission queue for permission to grow.
    unrequested_bytes: AtomicI64,
    /// Bytes that the session has allocated since it last found the process with enough memory.
    overdraft_bytes: AtomicI64,
    /// The statement's number in the memory admission queue; 0 while the statement uses little memory.
    queue_number: AtomicU64,
    /// The statement's number among the promises; 0 until it gets one.
    promise_number: AtomicU64,
    /// The session whose resource group's limit applies, if any.
    session: Option<Arc<SessionMemory>>,
    /// Bytes with which that group is charged for the transaction.
    group_bytes: AtomicU64,
    /// The part of `group_bytes` that the queue does not govern; see [`GroupMemory::unqueued_bytes`].
    unqueued_bytes: AtomicU64,
    /// `group_bytes` when the transaction last waited for its client.
    resting_bytes: AtomicU64,
    /// Whether the running statement is [`MemoryUse::HandsOff`], and whether it is [`MemoryUse::Frees`].
    hands_off: AtomicBool,
    frees: AtomicBool,
    /// The process's memory use without the transaction, in bytes; 0 while the transaction uses little memory.
    baseline_bytes: AtomicU64,
    /// The same without all of the group's transactions and charges, when the transaction became large.
    group_baseline_bytes: AtomicU64,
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
        self.grow(bytes);
        if let Some(session) = &self.session {
            session.add_unsettled(-bytes);
        }
    }

    fn grow(&self, bytes: i64) {
        // Clamp at 0, so that freeing memory which was never charged here cannot hide later growth. The update need not
        // be atomic: a lost update only delays the next check.
        for growth in [&self.unchecked_bytes, &self.unrequested_bytes, &self.overdraft_bytes] {
            growth.store((growth.load(Relaxed) + bytes).max(0), Relaxed);
        }
        if let Some(session) = &self.session {
            session.set_net_bytes(session.net_bytes() + bytes);
        }
    }

    /// Charges to this account the net bytes that the calling thread has allocated since its previous call, and the
    /// growth of its stack. The thread must serve only one session. Returns an estimate of how much resident memory may
    /// grow before the next call.
    pub fn add_thread(&self) -> usize {
        let now = ThreadUsage::now();
        let grown = now.growth_since(CHARGED_USAGE.replace(now));
        self.add(grown);
        self.grow(stack_growth());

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

    /// Charges what the session's task has allocated and no check has seen, such as savepoints.
    fn add_task(&self) {
        let Some(session) = &self.session else { return };
        let now = ThreadUsage::now();
        let bytes = session.take_unsettled(now);
        self.grow(if self.hands_off.load(Relaxed) { bytes.min(0) } else { bytes });
        CHARGED_USAGE.set(now);
    }

    /// Brings the account and the group's share of it up to date between two statements.
    fn settle(&self, is_in_transaction: bool) {
        let Some(session) = &self.session else { return };
        self.add_task();
        if CHARGED_STACK_ADDRESS.get().is_some() {
            self.grow(stack_growth());
        }

        if !is_in_transaction {
            session.set_net_bytes(0);
        }
        let net_bytes = session.net_bytes().cast_unsigned();
        if net_bytes < self.group_bytes.load(Relaxed) {
            self.charge_group(if net_bytes < FIRST_STEP_BYTES as u64 { 0 } else { net_bytes });
        }
    }

    /// Called before each statement of the client. The caller then asks [`Account::is_due`].
    pub fn begin_statement(&self, memory_use: MemoryUse, is_in_transaction: bool) {
        self.settle(is_in_transaction);
        self.hands_off.store(memory_use == MemoryUse::HandsOff, Relaxed);
        self.frees.store(memory_use == MemoryUse::Frees, Relaxed);

        if memory_use == MemoryUse::Frees {
            for growth in [&self.unchecked_bytes, &self.unrequested_bytes, &self.overdraft_bytes] {
                growth.store(0, Relaxed);
            }
        }
    }

    /// Called when the session begins to wait for its client.
    pub fn rest(&self, is_in_transaction: bool) {
        self.settle(is_in_transaction);
        self.hands_off.store(false, Relaxed);
        self.frees.store(false, Relaxed);
        self.end_statement();

        let bytes = self.group_bytes.load(Relaxed);
        self.resting_bytes.store(bytes, Relaxed);
        if bytes > 0 {
            self.charge_group(bytes);
        }
    }

    /// Returns whether the session must be checked before it allocates `more` bytes.
    fn has_grown_by_a_step(&self, more: usize) -> bool {
        let unchecked_bytes = self.unchecked_bytes.load(Relaxed).saturating_add_unsigned(more as u64);
        let step = |session: &Arc<SessionMemory>| (session.net_bytes() / 2).min(STEP_BYTES);
        unchecked_bytes >= FIRST_STEP_BYTES && unchecked_bytes >= self.session.as_ref().map_or(STEP_BYTES, step)
    }

    /// Fails with 53200 if allocating `more` bytes would exceed a limit of the process or of the group. Never waits for
    /// memory, and is cheap unless the transaction has grown.
    pub fn check(&self, more: usize) -> SqlResult<()> {
        if !self.hands_off.load(Relaxed) {
            self.add_task();
        }
        if !self.has_grown_by_a_step(more) {
            return Ok(());
        }

        if let Some(meter) = METER.get() {
            self.check_group_limit(*meter, more)?;
            if !self.has_room_for(more) {
                return Err(out_of_memory());
            }
        }
        self.unchecked_bytes.store(0, Relaxed);
        Ok(())
    }

    /// Charges the group with the transaction's memory. Fails with 53200 if `more` bytes would exceed the group's limit,
    /// or if the group's small and idle transactions crowd out the other groups.
    fn check_group_limit(&self, meter: &dyn Meter, more: usize) -> SqlResult<()> {
        let Some(session) = &self.session else { return Ok(()) };
        let group = &session.group;
        let bytes = self.resident_bytes(meter, session);
        self.charge_group(if bytes < FIRST_STEP_BYTES as u64 { 0 } else { bytes });

        let wanted = bytes.saturating_add(more as u64);
        if wanted < 2 * FIRST_STEP_BYTES as u64 || self.frees.load(Relaxed) {
            return Ok(());
        }

        // Small transactions may pass the limit a little, so that a group at its limit can still look for the cause.
        let slack = if wanted < LARGE_BYTES as u64 { LARGE_BYTES as usize } else { 0 };
        if group.excess_after(more) > slack {
            return Err(group.refuse_at_limit());
        }

        // The estimates of transactions drift upwards, so they count for a share only while memory is really short.
        let unqueued_bytes = group.unqueued_bytes();
        let is_above_share = unqueued_bytes > meter.limit_bytes() / 16
            && unqueued_bytes + group.charged_bytes() > Priority::Large.part_of(bound_on_node(group));
        if is_above_share && process::is_crowded(Priority::Large) { Err(group.refuse_at_share()) } else { Ok(()) }
    }

    fn charge_group(&self, bytes: u64) {
        let Some(group) = self.group() else { return };
        let unqueued = self.resting_bytes.load(Relaxed).max(LARGE_BYTES as u64).min(bytes);
        group.resize_transaction(self.group_bytes.swap(bytes, Relaxed), bytes);
        group.resize_unqueued(self.unqueued_bytes.swap(unqueued, Relaxed), unqueued);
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
        let is_first = baseline == 0;
        if is_first && session.group.limit().is_some() {
            meter.release_free_pages();
        }

        let used = meter.pressure(0).1 as u64;
        let baseline = if is_first { used.saturating_sub(net_bytes) } else { baseline.min(used) }.max(1);
        self.baseline_bytes.store(baseline, Relaxed);
        let grown = used.saturating_sub(baseline);

        // What the group's other sessions free meanwhile must not hide this one's growth.
        let of_others = session.group.unspillable_bytes().saturating_sub(self.group_bytes.load(Relaxed));
        let rest = used.saturating_sub(of_others);
        if is_first {
            self.group_baseline_bytes.store(rest.saturating_sub(net_bytes), Relaxed);
        }
        let grown_beside_others = |rest: u64| rest.saturating_sub(self.group_baseline_bytes.load(Relaxed));
        if grown_beside_others(rest).min(net_bytes) <= grown + LARGE_BYTES as u64 {
            return net_bytes.min(grown);
        }

        meter.release_free_pages();
        let rest = (meter.pressure(0).1 as u64).saturating_sub(of_others);
        net_bytes.min(grown.max(grown_beside_others(rest)))
    }

    /// Returns the transaction's group if it must give up memory for another group, and this transaction holds much.
    fn evicted_group(&self) -> Option<&GroupMemory> {
        self.group().filter(|group| self.group_bytes.load(Relaxed) >= LARGE_BYTES as u64 && group.has_eviction())
    }

    /// Whether `more` bytes fit into the process, or into what is left of `OVERDRAFT_BYTES`.
    fn has_room_for(&self, more: usize) -> bool {
        let overdraft = self.overdraft_bytes.load(Relaxed).saturating_add_unsigned(more as u64);
        let has_room =
            process::has_room(self.unchecked_bytes.load(Relaxed) as usize, more, overdraft <= OVERDRAFT_BYTES);
        if !process::is_short() {
            self.overdraft_bytes.store(0, Relaxed);
        }
        has_room
    }

    /// Whether the statement must call [`Account::request`] before it allocates `more` bytes.
    pub fn is_due(&self, more: usize) -> bool {
        self.has_grown_by_a_step(more) || self.is_large(more) || self.evicted_group().is_some()
    }

    fn is_large(&self, more: usize) -> bool {
        self.unrequested_bytes.load(Relaxed).saturating_add_unsigned(more as u64) >= LARGE_BYTES
    }

    /// Returns whether the statement may allocate `more` bytes. After false, the caller waits for
    /// [`Account::retry_pause`] and retries.
    /// `now` comes from a monotonic clock. Fails with 53200 if waiting would not help.
    pub fn request(&self, more: usize, now: Duration) -> SqlResult<bool> {
        let Some(meter) = METER.get() else { return Ok(self.record_grant(true)) };

        self.check_group_limit(*meter, more)?;
        if let Some(error) = self.evicted_group().and_then(|group| group.take_eviction(now)) {
            return Err(error);
        }

        let is_large = self.is_large(more);
        let is_small = !is_large && self.queue_number.load(Relaxed) == 0;
        if (is_small || self.is_in_modest_group(*meter, more, now)) && self.has_room_for(more) {
            if let number @ 1.. = self.queue_number.load(Relaxed) {
                QUEUE.lock().stop_waiting(number);
            }
            return Ok(self.promise(*meter, more, now) && self.record_grant(is_large));
        }

        let number = draw_number(&self.queue_number);
        let promised_bytes = PROMISES.lock().bytes_of_others(self.promise_number.load(Relaxed), now);
        let pressure = meter.pressure(more.saturating_add(promised_bytes));
        if !QUEUE.lock().admits(number, pressure, now) {
            return Ok(false);
        }

        if self.leaves_room_for_others(*meter, more) && self.has_room_for(more) {
            return Ok(self.promise(*meter, more, now) && self.record_grant(true));
        }
        if !QUEUE.lock().waits_at_limit(number, now) {
            return Err(out_of_memory());
        }
        if let Some(group) = self.group() {
            group.evict_largest_group(more, now);
        }
        Ok(false)
    }

    /// Returns how long to wait after [`Account::request`] has returned false.
    pub fn retry_pause(&self) -> Duration {
        let waiters_ahead = QUEUE.lock().waiters_ahead(self.queue_number.load(Relaxed));
        (RETRY_PAUSE * (waiters_ahead as u32 + 1)).min(MAX_RETRY_PAUSE)
    }

    /// Returns whether the group's transactions need so little, with `more` bytes, that they pass the queue. Otherwise
    /// one long value would wait behind all statements of a greedy group.
    fn is_in_modest_group(&self, meter: &dyn Meter, more: usize, now: Duration) -> bool {
        let Some(group) = self.group() else { return false };
        let promised_bytes = PROMISES.lock().bytes_of_group(self.group_address(), now);
        let own_bytes = self.group_bytes.load(Relaxed) as usize;
        let bytes_of_others = group.transaction_bytes().saturating_sub(own_bytes).saturating_add(promised_bytes);

        // What a statement asks for includes a generous prediction, so its own need counts half.
        bytes_of_others.saturating_add(own_bytes.saturating_add(more) / 2) <= meter.limit_bytes() / 8
    }

    fn group_address(&self) -> usize {
        self.group().map_or(0, |group| std::ptr::from_ref(group).addr())
    }

    /// One statement may fill the process. But if other transactions of its group already hold much, it must leave room
    /// for the messages of other groups, which cannot wait.
    fn leaves_room_for_others(&self, meter: &dyn Meter, more: usize) -> bool {
        let group_bytes = self.group().map_or(0, GroupMemory::transaction_bytes);
        let bytes_of_others = group_bytes.saturating_sub(self.group_bytes.load(Relaxed) as usize);
        let fits = || meter.pressure(0).1.saturating_add(more) <= meter.limit_bytes() / 4 * 3;
        if bytes_of_others <= meter.limit_bytes() / 4 || more < PROMISED_FROM_BYTES || fits() {
            return true;
        }

        meter.release_free_pages();
        fits()
    }

    /// Records a grant of `more` bytes. Returns false if they do not fit beside what others were granted just now.
    fn promise(&self, meter: &dyn Meter, more: usize, now: Duration) -> bool {
        if more < PROMISED_FROM_BYTES {
            return true;
        }

        // Recorded first, so that of two statements that ask at the same time, the second sees the first.
        let number = draw_number(&self.promise_number);
        let bytes_of_others = PROMISES.lock().add(number, self.group_address(), more, now);
        let fits = bytes_of_others == 0 || !meter.lacks(more.saturating_add(bytes_of_others));
        if !fits {
            PROMISES.lock().withdraw(number);
        }
        fits
    }

    fn record_grant(&self, is_large: bool) -> bool {
        self.unchecked_bytes.store(0, Relaxed);
        if is_large {
            self.unrequested_bytes.store(0, Relaxed);
        }
        true
    }

    /// Resets the statement's growth and removes it from the queue. Called when the statement ends.
    fn end_statement(&self) {
        self.unrequested_bytes.store(0, Relaxed);
        if let number @ 1.. = self.queue_number.load(Relaxed) {
            self.queue_number.store(0, Relaxed);
            QUEUE.lock().leave(number);
        }
        if let number @ 1.. = self.promise_number.load(Relaxed) {
            self.promise_number.store(0, Relaxed);
            PROMISES.lock().withdraw(number);
        }
    }

    /// Resets the recorded memory growth. Called when the transaction ends.
    pub fn end_transaction(&self) {
        if let Some(session) = &self.session {
            session.set_net_bytes(0);
        }
        self.baseline_bytes.store(0, Relaxed);
        self.resting_bytes.store(0, Relaxed);
        if self.group_bytes.load(Relaxed) > 0 {
            self.charge_group(0);
        }
        self.end_statement();
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.end_transaction();
    }
}
