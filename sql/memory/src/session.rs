//! The memory of one session: what its task allocates, and what it keeps between transactions.
//!
//! [`scope`] sums the allocator's counters over all polls of a session's future, on whatever thread. That sum covers a
//! transaction without a list of its parts. It cannot serve for longer, because it drifts: stores free the rows that
//! the session has written, and shared caches keep those that it has read.
//!
//! So an object that outlasts its transaction owns a [`KeptMemory`]. Its size comes from the same counters, read around
//! the code that builds it, and ends with it. All of them add up to one [`MemoryCharge`] of the session.

use std::{
    cell::RefCell,
    future::poll_fn,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed},
    },
    task::ready,
};

use catalog::error::{SqlError, SqlResult};
use futures::FutureExt;
use kv::resource_group::DEFAULT_WEIGHT;
use parking_lot::Mutex;

use super::{
    GroupMemory, METER, MemoryCharge, ThreadUsage,
    charge::{Priority, SMALL_BYTES, Shortage, check_bounds, check_crowding},
    process, thread_bytes,
};

/// A session's charge is rounded down to a multiple of this, so that a short statement touches nothing that is shared.
const CHARGE_STEP_BYTES: usize = 64 << 10;
/// A session may keep this much however full its group is. The limit on connections bounds the sum.
pub const GUARANTEED_SESSION_BYTES: usize = 128 << 10;
/// What all sessions share has a group of its own, whose limit is that of the process divided by this number.
const SHARED_DIVISOR: usize = 6;

static SHARED: LazyLock<Arc<SessionMemory>> = LazyLock::new(|| {
    let group = GroupMemory::new();
    group.configure(METER.get().map(|meter| (meter.limit_bytes() / SHARED_DIVISOR) as u64), DEFAULT_WEIGHT);
    SessionMemory::new(group)
});

thread_local! {
    /// Set while a [`scope`] is polled.
    static POLL: RefCell<Option<PollState>> = const { RefCell::new(None) };
}

struct PollState {
    session: Option<Arc<SessionMemory>>,
    /// The thread's usage when it was last added to the session's.
    measured: ThreadUsage,
}

impl PollState {
    fn add_growth(&mut self, now: ThreadUsage) {
        let grown = now.growth_since(std::mem::replace(&mut self.measured, now));
        if let Some(session) = &self.session {
            session.add_unsettled(grown);
        }
    }
}

/// Makes a task's session the thread's current one for one poll, and takes it back when dropped, also after a panic.
struct PollScope<'a> {
    session: &'a mut Option<Arc<SessionMemory>>,
    outer: Option<PollState>,
}

impl<'a> PollScope<'a> {
    fn enter(session: &'a mut Option<Arc<SessionMemory>>) -> Self {
        let outer = POLL.replace(Some(PollState { session: session.take(), measured: ThreadUsage::now() }));
        PollScope { session, outer }
    }
}

impl Drop for PollScope<'_> {
    fn drop(&mut self) {
        if let Some(mut poll) = POLL.replace(self.outer.take()) {
            poll.add_growth(ThreadUsage::now());
            *self.session = poll.session;
        }
    }
}

/// Runs `future` for `session`, or for the one that it later names with [`SessionMemory::enter`]. Returns its output
/// and its last session.
pub fn scope<F: Future + Unpin>(
    mut session: Option<Arc<SessionMemory>>,
    mut future: F,
) -> impl Future<Output = (F::Output, Option<Arc<SessionMemory>>)> {
    poll_fn(move |context| {
        let poll_scope = PollScope::enter(&mut session);
        let output = ready!(future.poll_unpin(context));
        drop(poll_scope);
        (output, session.take()).into()
    })
}

fn current_session() -> Option<Arc<SessionMemory>> {
    POLL.with_borrow(|poll| poll.as_ref()?.session.clone())
}

/// Returns an empty charge for memory that the group of the calling task's session keeps.
pub fn kept_charge() -> MemoryCharge {
    current_session().map_or_else(MemoryCharge::default, |session| MemoryCharge::kept_by(Arc::clone(&session.group)))
}

/// The memory of one session of a resource group. One thread runs a session at a time, so the counters of its task
/// need no atomic updates.
#[derive(Debug)]
pub struct SessionMemory {
    pub(crate) group: Arc<GroupMemory>,
    /// The bytes that the open transaction has allocated and not freed; at least 0.
    net_bytes: AtomicI64,
    /// The net bytes that the session's task has allocated, and that its [`super::Account`] lacks.
    unsettled_bytes: AtomicI64,
    /// The sum of its [`KeptMemory`].
    kept_bytes: AtomicUsize,
    charge: Mutex<MemoryCharge>,
}

impl SessionMemory {
    /// Creates the record of a new session of `group`.
    pub fn new(group: Arc<GroupMemory>) -> Arc<Self> {
        Arc::new(SessionMemory {
            charge: Mutex::new(MemoryCharge::kept_by(Arc::clone(&group))),
            group,
            net_bytes: AtomicI64::new(0),
            unsettled_bytes: AtomicI64::new(0),
            kept_bytes: AtomicUsize::new(0),
        })
    }

    /// Makes this the session of the calling task. Does nothing outside of a [`scope`].
    pub fn enter(self: &Arc<Self>) {
        POLL.with_borrow_mut(|poll| {
            if let Some(poll) = poll
                && !poll.session.as_ref().is_some_and(|current| Arc::ptr_eq(current, self))
            {
                poll.session = Some(Arc::clone(self));
            }
        });
    }

    /// Returns an empty charge of the session's group, for a request or an answer.
    pub fn charge(&self) -> MemoryCharge {
        MemoryCharge::of_group(Arc::clone(&self.group))
    }

    /// Returns whether the session keeps more than it would be granted now, and so should empty its caches.
    #[inline]
    pub fn keeps_too_much(&self) -> bool {
        self.kept_bytes.load(Relaxed) > GUARANTEED_SESSION_BYTES && self.check_kept(0, None).is_err()
    }

    /// Returns the memory of the session's resource group.
    pub fn group(&self) -> &GroupMemory {
        &self.group
    }

    /// Returns the bytes that the open transaction has allocated and not freed; at least 0.
    pub fn net_bytes(&self) -> i64 {
        self.net_bytes.load(Relaxed)
    }

    /// Corrects [`Self::net_bytes`], for a caller that knows what other threads have freed.
    pub fn set_net_bytes(&self, bytes: i64) {
        self.net_bytes.store(bytes.max(0), Relaxed);
    }

    pub(super) fn add_unsettled(&self, bytes: i64) {
        self.unsettled_bytes.store(self.unsettled_bytes.load(Relaxed) + bytes, Relaxed);
    }

    /// Returns the growth that the account lacks, up to the thread's usage `now`. It then lacks none.
    pub(super) fn take_unsettled(&self, now: ThreadUsage) -> i64 {
        POLL.with_borrow_mut(|poll| {
            if let Some(poll) = poll {
                poll.add_growth(now);
            }
        });
        let bytes = self.unsettled_bytes.load(Relaxed);
        self.unsettled_bytes.store(0, Relaxed);
        bytes
    }

    fn resize_kept(&self, before: usize, after: usize) {
        let change = after.wrapping_sub(before);
        let old_total = self.kept_bytes.fetch_add(change, Relaxed);
        if old_total / CHARGE_STEP_BYTES != old_total.wrapping_add(change) / CHARGE_STEP_BYTES {
            // Read under the lock, because notifications arrive on another thread.
            let mut charge = self.charge.lock();
            charge.set(self.kept_bytes.load(Relaxed) / CHARGE_STEP_BYTES * CHARGE_STEP_BYTES);
        }
    }

    /// Checks the bounds after the session has grown by `grown` bytes. Without a `priority`, its size decides.
    fn check_kept(&self, grown: usize, priority: Option<Priority>) -> Result<(), Shortage> {
        let total = self.kept_bytes.load(Relaxed);
        if total <= GUARANTEED_SESSION_BYTES {
            return Ok(());
        }

        let by_size = if total <= SMALL_BYTES { Priority::SmallSession } else { Priority::Large };
        let priority = priority.unwrap_or(by_size);
        check_bounds(&self.group, priority)?;
        if total / CHARGE_STEP_BYTES != total.saturating_sub(grown) / CHARGE_STEP_BYTES {
            check_crowding(&self.group, priority)?;
        }
        if grown == 0 || process::has_room(grown, 0, grown <= SMALL_BYTES) { Ok(()) } else { Err(Shortage::Process) }
    }
}

/// Measures what the calling thread allocates and does not free. It must not be held across an `await`.
#[derive(Clone, Copy, Debug)]
pub struct Allocated(i64);

impl Allocated {
    /// Starts at 0 bytes.
    pub fn from_now() -> Self {
        Allocated(thread_bytes())
    }

    /// Returns the net bytes since the start; 0 if more were freed, or without a meter.
    pub fn bytes(self) -> usize {
        usize::try_from(thread_bytes() - self.0).unwrap_or(0)
    }
}

/// The size of an object that a session keeps. It counts for the session, its group and the node until it is dropped.
///
/// The default belongs to the session whose task first makes it grow. Without such a session it counts for nobody.
#[derive(Debug, Default)]
pub struct KeptMemory {
    session: Option<Arc<SessionMemory>>,
    bytes: usize,
}

impl KeptMemory {
    /// Creates an empty one of `session`, which any task may resize.
    pub fn of_session(session: &Arc<SessionMemory>) -> Self {
        KeptMemory { session: Some(Arc::clone(session)), bytes: 0 }
    }

    /// Creates an empty one for an object that all sessions share.
    pub fn shared() -> Self {
        KeptMemory::of_session(&SHARED)
    }

    /// Counts `bytes` for the calling task's session, whatever the limits.
    pub fn new(bytes: usize) -> Self {
        let mut memory = KeptMemory::default();
        memory.set(bytes);
        memory
    }

    /// Counts `bytes` for the calling task's session. Fails like [`Self::try_resize`].
    pub fn try_new(bytes: usize) -> SqlResult<Self> {
        let mut memory = KeptMemory::default();
        memory.try_resize(bytes)?;
        Ok(memory)
    }

    /// Like [`Self::try_new`], with the reserve of small sessions. For a few bytes that a refused session must get.
    pub fn try_from_reserve(bytes: usize) -> SqlResult<Self> {
        let mut memory = KeptMemory::default();
        memory.grow_to(bytes, Some(Priority::SmallSession)).map_err(|shortage| memory.refuse(shortage))?;
        Ok(memory)
    }

    /// Like [`Self::try_new`], for the parameters of a request. Like its message, they are granted to a group that keeps
    /// little whatever other groups keep, while the process has memory.
    pub fn try_for_request(bytes: usize) -> SqlResult<Self> {
        let mut memory = KeptMemory::default();
        let Err(shortage) = memory.grow_to(bytes, None) else { return Ok(memory) };

        let group_bytes = memory.session.as_ref().map_or(0, |session| session.group.kept_bytes());
        let keeps_little = group_bytes + bytes <= process::limit_bytes() / 16;
        if shortage != Shortage::Share || !keeps_little || !process::has_room(bytes, 0, false) {
            return Err(memory.refuse(shortage));
        }
        memory.set(bytes);
        Ok(memory)
    }

    /// Returns the bytes that it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts `bytes` in total, whatever the limits.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.change_to(bytes);
        }
    }

    /// Counts `bytes` in total. Fails with 53200, and stays as it is, if the session may not grow by that much.
    pub fn try_resize(&mut self, bytes: usize) -> SqlResult<()> {
        self.grow_to(bytes, None).map_err(|shortage| self.refuse(shortage))
    }

    /// Like [`Self::try_resize`], for a cache, whose refusal is no error.
    pub fn resize_if_room(&mut self, bytes: usize) -> bool {
        self.grow_to(bytes, None).is_ok()
    }

    fn change_to(&mut self, bytes: usize) {
        if self.bytes == 0 && self.session.is_none() {
            self.session = current_session();
        }
        if let Some(session) = &self.session {
            session.resize_kept(self.bytes, bytes);
        }
        self.bytes = bytes;
    }

    fn grow_to(&mut self, bytes: usize, priority: Option<Priority>) -> Result<(), Shortage> {
        let before = self.bytes;
        self.set(bytes);
        let checked = match &self.session {
            Some(session) if bytes > before => session.check_kept(bytes - before, priority),
            _ => Ok(()),
        };
        checked.inspect_err(|_| self.set(before))
    }

    fn refuse(&self, shortage: Shortage) -> SqlError {
        let error = self.session.as_ref().map_or_else(super::out_of_memory, |session| shortage.refuse(&session.group));
        error.with_hint("Free what sessions keep, such as prepared statements, cursors and settings: DISCARD ALL.")
    }
}

impl Drop for KeptMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn the_session_that_grows_is_refused_before_small_ones() {
        let group = GroupMemory::new();
        group.configure(Some(16 * MIB as u64), DEFAULT_WEIGHT);
        let new_session = || KeptMemory::of_session(&SessionMemory::new(Arc::clone(&group)));

        let mut greedy = new_session();
        assert!(greedy.resize_if_room(12 * MIB) && !greedy.resize_if_room(13 * MIB));

        let mut small = [(); 3].map(|()| new_session());
        assert_eq!(small.each_mut().map(|kept| kept.resize_if_room(MIB)), [true, true, false]);
        assert!(small[2].resize_if_room(GUARANTEED_SESSION_BYTES));

        drop((greedy, small));
        assert_eq!((group.used_bytes(), group.refusals()), (0, 0));
    }

    #[test]
    fn kept_memory_belongs_to_the_session_of_its_task() {
        let session = SessionMemory::new(GroupMemory::new());
        let task = async {
            session.enter();
            KeptMemory::new(MIB)
        };
        let (kept, last_session) = futures::executor::block_on(scope(None, Box::pin(task)));
        assert!(last_session.is_some());

        let _outside = KeptMemory::new(MIB);
        assert_eq!(session.group.used_bytes(), MIB as u64);
        drop(kept);
        assert_eq!(session.group.used_bytes(), 0);
    }
}
