//! The budget for memory that stays for as long as a client likes: requests and answers, what sessions keep, catalogs.
//!
//! Waiting does not free such memory, so it must never fill the node. All [`MemoryCharge`]s together get half of the
//! process's limit. A resource group gets three quarters of what the other groups leave of that half. So however many
//! groups are greedy, each leaves room for the next one, and a group that is alone can use most of it.
//!
//! Each bound has a reserve that only small charges get. So the holder that grows is refused before its neighbours are,
//! and many small holders together are still bounded.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::error::{SqlError, SqlResult};
use kv::Clock;

use super::{GroupMemory, METER, Meter, STEP_BYTES, out_of_memory};

/// A charge of at most this many bytes may use the reserves.
const SMALL_BYTES: usize = 1 << 20;
/// How long [`MemoryCharge::resize`] waits for room, and how often it looks.
const MAX_WAIT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(20);

/// The sum of all charges of the process, in bytes.
static CHARGED_BYTES: AtomicUsize = AtomicUsize::new(0);
/// By how many bytes charges have grown since the process was last found to have room.
static UNMEASURED_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The group of all charges that belong to no tenant.
static NO_TENANT: LazyLock<Arc<GroupMemory>> = LazyLock::new(GroupMemory::new);

/// Returns the sum of all [`MemoryCharge`]s of the process, in bytes.
pub fn charged_bytes() -> usize {
    CHARGED_BYTES.load(Relaxed)
}

/// Counts bytes for the node and for a resource group, until it is dropped. The default belongs to no tenant.
#[derive(Debug)]
pub struct MemoryCharge {
    group: Arc<GroupMemory>,
    bytes: usize,
}

impl Default for MemoryCharge {
    fn default() -> Self {
        MemoryCharge::of_group(Arc::clone(&NO_TENANT))
    }
}

impl MemoryCharge {
    /// Creates an empty charge of `group`.
    pub fn of_group(group: Arc<GroupMemory>) -> Self {
        MemoryCharge { group, bytes: 0 }
    }

    /// Creates another, empty charge of the same group.
    #[must_use]
    pub fn sibling(&self) -> Self {
        MemoryCharge::of_group(Arc::clone(&self.group))
    }

    /// Returns the bytes that it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts `bytes` in total, whatever the limits. For memory that exists already.
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.group.resize_charge(self.bytes, bytes);
            CHARGED_BYTES.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    /// Counts `bytes` in total. Fails with 53200, and stays as it is, if the node or the group has no room for the
    /// growth. Shrinking always succeeds.
    pub fn try_resize(&mut self, bytes: usize) -> SqlResult<()> {
        self.grow_to(bytes).map_err(|shortage| shortage.refuse(&self.group))
    }

    /// Like [`Self::try_resize`], but waits up to 10 s for others to give memory back, if that can help.
    pub async fn resize(&mut self, bytes: usize, clock: &dyn Clock) -> SqlResult<()> {
        let mut waited = Duration::ZERO;
        while let Err(shortage) = self.grow_to(bytes) {
            if waited >= MAX_WAIT || !self.could_hold(bytes) {
                return Err(shortage.refuse(&self.group));
            }
            clock.sleep(POLL_PAUSE).await;
            waited += POLL_PAUSE;
        }
        Ok(())
    }

    /// Returns whether `bytes` would fit if no other charge existed.
    pub fn could_hold(&self, bytes: usize) -> bool {
        let fits_group = self.group.limit().is_none_or(|limit| bytes as u64 <= limit);
        fits_group && METER.get().is_none_or(|meter| bytes <= share_of_group(meter.limit_bytes(), 0, false))
    }

    fn grow_to(&mut self, bytes: usize) -> Result<(), Shortage> {
        let before = self.bytes;
        if bytes > before && !self.could_hold(bytes) {
            let exceeds_limit = self.group.limit().is_some_and(|limit| bytes as u64 > limit);
            return Err(if exceeds_limit { Shortage::GroupLimit } else { Shortage::Share });
        }

        // Counted first, so that charges which grow at the same time see each other.
        self.set(bytes);
        if bytes <= before {
            return Ok(());
        }
        check_growth(&self.group, bytes - before, bytes <= SMALL_BYTES).inspect_err(|_| self.set(before))
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The bound that a charge would pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortage {
    GroupLimit,
    Share,
    Process,
}

impl Shortage {
    fn refuse(self, group: &GroupMemory) -> SqlError {
        match self {
            Shortage::GroupLimit => group.refuse_at_limit(),
            Shortage::Share => group.refuse_at_share(),
            Shortage::Process => out_of_memory(),
        }
    }
}

/// Checks the bounds after a charge of `group` has grown by `more` bytes, which are not allocated yet.
fn check_growth(group: &GroupMemory, more: usize, is_small: bool) -> Result<(), Shortage> {
    if !group.holds_charges(is_small) {
        return Err(Shortage::GroupLimit);
    }
    let Some(meter) = METER.get() else { return Ok(()) };

    let own_bytes = group.charged_bytes();
    if own_bytes > share_of_group(meter.limit_bytes(), charged_bytes().saturating_sub(own_bytes), is_small) {
        return Err(Shortage::Share);
    }
    if process_has_room(*meter, more, is_small) { Ok(()) } else { Err(Shortage::Process) }
}

/// Returns the bytes that a group's charges may have, in a process with this `limit` whose other groups have `others`.
fn share_of_group(limit: usize, others: usize, is_small: bool) -> usize {
    let eighths = if is_small { 7 } else { 6 };
    (limit / 2).saturating_sub(others) / 8 * eighths
}

/// To stay cheap, this measures the process only once per `STEP_BYTES` of growth, until it finds no room.
fn process_has_room(meter: &dyn Meter, more: usize, is_small: bool) -> bool {
    if UNMEASURED_BYTES.fetch_add(more, Relaxed) + more < STEP_BYTES as usize {
        return true;
    }

    let has_room = !meter.lacks(more) || (is_small && meter.pressure(0).1 + more <= meter.limit_bytes());
    if has_room {
        UNMEASURED_BYTES.store(0, Relaxed);
    }
    has_room
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn each_greedy_group_leaves_room_for_the_next() {
        let mut charged = 0;
        let shares = [(); 3].map(|()| {
            let share = share_of_group(512 * MIB, charged, false);
            charged += share;
            share / MIB
        });
        assert_eq!(shares, [192, 48, 12]);
    }

    #[test]
    fn at_the_limit_of_a_group_only_small_charges_grow_until_the_reserve_is_used() {
        let group = GroupMemory::new();
        group.configure(Some(16 * MIB as u64), 100);
        let mut large = MemoryCharge::of_group(Arc::clone(&group));
        large.try_resize(14 * MIB).unwrap();
        assert!(large.try_resize(14 * MIB + 1).is_err());
        assert_eq!(large.bytes(), 14 * MIB);

        let mut small = [(); 3].map(|()| large.sibling());
        assert_eq!(small.each_mut().map(|charge| charge.try_resize(MIB).is_ok()), [true, true, false]);

        drop((large, small));
        assert_eq!(group.used_bytes(), 0);
    }
}
