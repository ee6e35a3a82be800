//! The budget for memory that stays for as long as a client likes: requests and answers, what sessions keep, catalogs.
//!
//! Waiting does not free such memory, so it must never fill the node. All [`MemoryCharge`]s together get half of the
//! process's limit. A resource group gets three quarters of what the other groups leave of that half. So however many
//! groups are greedy, each leaves room for the next one, and a group that is alone can use most of it.
//!
//! ```text
//!   a group's limit, or what the others leave   ├──── anybody ────┼─ small sessions ─┼─ short messages ─┤
//!                                               0               12/16              14/16              15/16
//! ```
//!
//! So the holder that grows is refused before its neighbours are, many small holders together are still bounded, and a
//! refused session can still send the statement that frees its memory.

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use catalog::error::{SqlError, SqlResult};

use super::{GroupMemory, METER, out_of_memory, process};

/// A message or a session of at most this many bytes is small.
pub(super) const SMALL_BYTES: usize = 1 << 20;

/// The sum of all charges of the process, in bytes.
static CHARGED_BYTES: AtomicUsize = AtomicUsize::new(0);
/// The group of all charges that belong to no tenant.
static NO_TENANT: LazyLock<Arc<GroupMemory>> = LazyLock::new(GroupMemory::new);

/// Returns the sum of all [`MemoryCharge`]s of the process, in bytes.
pub fn charged_bytes() -> usize {
    CHARGED_BYTES.load(Relaxed)
}

/// How far a holder may fill a bound, in sixteenths of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Large = 12,
    SmallSession = 14,
    ShortMessage = 15,
}

impl Priority {
    pub(super) fn part_of(self, bound: usize) -> usize {
        bound / 16 * self as usize
    }
}

/// Counts bytes for the node and for a resource group, until it is dropped. The default belongs to no tenant.
#[derive(Debug)]
pub struct MemoryCharge {
    group: Arc<GroupMemory>,
    bytes: usize,
    /// Whether the memory outlasts statements. Otherwise it is a request or an answer.
    is_kept: bool,
}

impl Default for MemoryCharge {
    fn default() -> Self {
        MemoryCharge::of_group(Arc::clone(&NO_TENANT))
    }
}

impl MemoryCharge {
    /// Creates an empty charge of `group`, for a request or an answer.
    pub fn of_group(group: Arc<GroupMemory>) -> Self {
        MemoryCharge { group, bytes: 0, is_kept: false }
    }

    /// Creates an empty charge of `group`, for memory that outlasts statements.
    pub fn kept_by(group: Arc<GroupMemory>) -> Self {
        MemoryCharge { group, bytes: 0, is_kept: true }
    }

    /// Creates another, empty charge of the same group.
    #[must_use]
    pub fn sibling(&self) -> Self {
        MemoryCharge { group: Arc::clone(&self.group), bytes: 0, is_kept: self.is_kept }
    }

    /// Returns the bytes that it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Counts `bytes` in total, whatever the limits. For memory that exists already.
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            self.group.resize_charge(self.is_kept, self.bytes, bytes);
            CHARGED_BYTES.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    /// Counts `bytes` in total. Fails with 53200, and stays as it is, if the node or the group has no room for the
    /// growth. Shrinking always succeeds.
    pub fn try_resize(&mut self, bytes: usize) -> SqlResult<()> {
        self.grow_to(bytes).map_err(|shortage| shortage.refuse(&self.group))
    }

    /// Like [`Self::try_resize`], for a caller that may try again: it counts as no refusal. Returns whether it had room.
    pub fn resize_if_room(&mut self, bytes: usize) -> bool {
        self.grow_to(bytes).is_ok()
    }

    /// Returns whether the group could take `more` bytes, and leave an eighth of its bound to other large holders. For
    /// holders that can wait, beside those that cannot.
    pub fn leaves_room(&self, more: usize) -> bool {
        let bound = bound_on_node(&self.group).min(self.group.limit_bytes());
        self.group.charged_bytes().saturating_add(more) <= Priority::Large.part_of(bound) - bound / 16 * 2
    }

    /// Returns whether `bytes` would fit if no other charge existed.
    pub fn could_hold(&self, bytes: usize) -> bool {
        self.check_alone(bytes).is_ok()
    }

    /// Returns whether the group's charges, as they are, lie within its bounds. `is_small` grants the reserve of small
    /// sessions.
    pub fn is_within_bounds(&self, is_small: bool) -> bool {
        self.check_group(is_small).is_ok()
    }

    /// Fails with 53200 unless [`Self::is_within_bounds`].
    pub fn check_bounds(&self, is_small: bool) -> SqlResult<()> {
        self.check_group(is_small).map_err(|shortage| shortage.refuse(&self.group))
    }

    fn check_group(&self, is_small: bool) -> Result<(), Shortage> {
        check_bounds(&self.group, self.priority(is_small))?;
        check_crowding(&self.group, self.priority(is_small))
    }

    fn priority(&self, is_small: bool) -> Priority {
        match (is_small, self.is_kept) {
            (false, _) => Priority::Large,
            (true, true) => Priority::SmallSession,
            (true, false) => Priority::ShortMessage,
        }
    }

    fn check_alone(&self, bytes: usize) -> Result<(), Shortage> {
        let priority = self.priority(bytes <= SMALL_BYTES);
        if bytes > priority.part_of(self.group.limit_bytes()) {
            return Err(Shortage::GroupLimit);
        }
        if bytes > priority.part_of(left_by_others(process::limit_bytes(), 0)) {
            return Err(Shortage::Share);
        }
        Ok(())
    }

    /// Returns whether this is a request or an answer of a group that has few of them. It ends soon, so what other
    /// groups keep does not stop it while the process has memory.
    fn is_guaranteed_message(&self) -> bool {
        let message_bytes = self.group.charged_bytes().saturating_sub(self.group.kept_bytes());
        !self.is_kept && message_bytes <= process::limit_bytes() / 16
    }

    fn grow_to(&mut self, bytes: usize) -> Result<(), Shortage> {
        let before = self.bytes;
        if bytes <= before {
            self.set(bytes);
            return Ok(());
        }
        self.check_alone(bytes)?;

        // Counted first, so that charges which grow at the same time see each other.
        self.set(bytes);
        let is_small = bytes <= SMALL_BYTES;
        let mut checked = check_bounds(&self.group, self.priority(is_small));
        if checked == Err(Shortage::Share) && self.is_guaranteed_message() {
            checked = Ok(());
        }
        if checked.is_ok() && !process::has_room(0, bytes - before, is_small) {
            checked = Err(Shortage::Process);
        }
        checked.inspect_err(|_| self.set(before))
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The bound that a charge would pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shortage {
    GroupLimit,
    Share,
    Process,
}

impl Shortage {
    pub(super) fn refuse(self, group: &GroupMemory) -> SqlError {
        match self {
            Shortage::GroupLimit => group.refuse_at_limit(),
            Shortage::Share => group.refuse_at_share(),
            Shortage::Process => out_of_memory(),
        }
    }
}

/// Checks the charges of `group` against its limit and its share of the node.
pub(super) fn check_bounds(group: &GroupMemory, priority: Priority) -> Result<(), Shortage> {
    // Running statements do not count against small holders, because they end.
    let fits_beside_statements = priority != Priority::Large || group.has_room_for(0);
    if !group.charges_fit(group.limit_bytes(), priority) || !fits_beside_statements {
        return Err(Shortage::GroupLimit);
    }
    if group.charges_fit(bound_on_node(group), priority) { Ok(()) } else { Err(Shortage::Share) }
}

/// Checks, by a measurement, that a group which keeps much leaves room for the statements of others. The stores take a
/// varying part of the process, and no count is exact.
pub(super) fn check_crowding(group: &GroupMemory, priority: Priority) -> Result<(), Shortage> {
    let keeps_much = group.kept_bytes() > process::limit_bytes() / 4;
    if keeps_much && process::is_crowded(priority) { Err(Shortage::Share) } else { Ok(()) }
}

/// Returns the bytes that the other groups leave to `group`.
pub(super) fn bound_on_node(group: &GroupMemory) -> usize {
    left_by_others(process::limit_bytes(), charged_bytes().saturating_sub(group.charged_bytes()))
}

/// Something is always left, because a catalog that exists already is counted however large it is.
fn left_by_others(process_limit: usize, others: usize) -> usize {
    let capacity = process_limit / 2;
    capacity.saturating_sub(others).max(capacity / 16)
}

/// Returns whether the charges of the process take more than a quarter of its limit.
pub fn are_charges_high() -> bool {
    charged_bytes() > process::limit_bytes() / 4
}

/// Fails with 53200 if a database's catalog, of which `bytes` are loaded, may not be loaded further. A stored catalog
/// has to open, so neither its group's limit nor its share counts while the process has memory.
pub(super) fn check_room_for_catalog(bytes: usize) -> SqlResult<()> {
    let Some(meter) = METER.get() else { return Ok(()) };
    let is_beyond_share = bytes.max(charged_bytes()) > Priority::Large.part_of(left_by_others(meter.limit_bytes(), 0));
    if (is_beyond_share && meter.operator_headroom() < 0) || meter.lacks(0) {
        return Err(out_of_memory()
            .with_detail("The definitions of the database need more memory than this node has left.")
            .with_hint("Try again later or on another node, or start the node with a higher --memory."));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn each_greedy_group_leaves_room_for_the_next() {
        let mut charged = 0;
        let shares = [(); 3].map(|()| {
            let share = Priority::Large.part_of(left_by_others(512 * MIB, charged));
            charged += share;
            share / MIB
        });
        assert_eq!(shares, [192, 48, 12]);
    }

    #[test]
    fn at_the_limit_of_a_group_only_small_charges_grow_until_the_reserve_is_used() {
        let group = GroupMemory::new();
        group.configure(Some(16 * MIB as u64), 100);
        let mut large = MemoryCharge::kept_by(Arc::clone(&group));
        large.try_resize(12 * MIB).unwrap();
        assert!(large.try_resize(12 * MIB + 1).is_err());
        assert_eq!(large.bytes(), 12 * MIB);

        let mut small = [(); 3].map(|()| large.sibling());
        assert_eq!(small.each_mut().map(|charge| charge.try_resize(MIB).is_ok()), [true, true, false]);

        // Nothing that is kept takes the room of short messages.
        large.set(100 * MIB);
        let mut messages = [(); 2].map(|()| MemoryCharge::of_group(Arc::clone(&group)));
        assert_eq!(messages.each_mut().map(|charge| charge.try_resize(MIB).is_ok()), [true, false]);

        drop((large, small, messages));
        assert_eq!(group.used_bytes(), 0);
    }
}
