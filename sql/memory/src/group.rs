//! The memory and the temporary files of one resource group, which is a tenant, on one node.
//!
//! A group's memory is that of its transactions ([`super::Account`]), its charges and its operators. Operators spill
//! before they take half of the group's limit, so that the other half is left to what cannot spill.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use catalog::error::{SqlError, sql_error};
use kv::resource_group::DEFAULT_WEIGHT;
use parking_lot::Mutex;

use super::charge::Priority;

/// How long a demand that a group give up memory is valid. A statement that waits for the memory repeats it.
const EVICTION_VALID_FOR: Duration = Duration::from_millis(200);

/// The groups of all nodes of the process, which share its memory.
static GROUPS: Mutex<Vec<Weak<GroupMemory>>> = Mutex::new(Vec::new());

/// The memory and the temporary files that a resource group uses, and its limit. All sizes are in bytes.
#[derive(Debug)]
pub struct GroupMemory {
    /// `u64::MAX` for no limit.
    limit: AtomicU64,
    weight: AtomicU32,
    transaction_bytes: AtomicU64,
    unqueued_bytes: AtomicU64,
    message_bytes: AtomicUsize,
    kept_bytes: AtomicUsize,
    operator_bytes: AtomicU64,
    file_bytes: AtomicU64,
    refusals: AtomicU64,
    /// Whether `evict_until` is set, for checks that must not take a lock.
    has_eviction: AtomicBool,
    /// Until when the group's next large statement that asks for memory must fail, to make room for another group.
    evict_until: Mutex<Option<Duration>>,
}

impl GroupMemory {
    /// Creates a group without a limit.
    pub fn new() -> Arc<Self> {
        let group = Arc::new(GroupMemory {
            limit: AtomicU64::new(u64::MAX),
            weight: AtomicU32::new(DEFAULT_WEIGHT),
            transaction_bytes: AtomicU64::new(0),
            unqueued_bytes: AtomicU64::new(0),
            message_bytes: AtomicUsize::new(0),
            kept_bytes: AtomicUsize::new(0),
            operator_bytes: AtomicU64::new(0),
            file_bytes: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
            has_eviction: AtomicBool::new(false),
            evict_until: Mutex::new(None),
        });

        let mut groups = GROUPS.lock();
        if groups.len() == groups.capacity() {
            groups.retain(|group| group.strong_count() > 0);
        }
        groups.push(Arc::downgrade(&group));
        group
    }

    /// Sets the group's limit, and the weight (at least 1) that decides its share when the node runs out of memory.
    pub fn configure(&self, limit: Option<u64>, weight: u32) {
        self.limit.store(limit.unwrap_or(u64::MAX), Relaxed);
        self.weight.store(weight, Relaxed);
    }

    /// Returns `flaredb.memory_limit`.
    pub fn limit(&self) -> Option<u64> {
        Some(self.limit.load(Relaxed)).filter(|limit| *limit != u64::MAX)
    }

    /// Returns the memory of the group's transactions, operators and charges.
    pub fn used_bytes(&self) -> u64 {
        self.unspillable_bytes() + self.operator_bytes.load(Relaxed)
    }

    /// Returns the memory of the group's transactions and charges.
    pub(super) fn unspillable_bytes(&self) -> u64 {
        self.transaction_bytes.load(Relaxed) + self.charged_bytes() as u64
    }

    /// Returns the memory of the group's transactions.
    pub(super) fn transaction_bytes(&self) -> usize {
        self.transaction_bytes.load(Relaxed) as usize
    }

    /// Returns the sum of the group's [`super::MemoryCharge`]s.
    pub fn charged_bytes(&self) -> usize {
        self.message_bytes.load(Relaxed) + self.kept_bytes.load(Relaxed)
    }

    /// Returns the part of [`Self::charged_bytes`] that outlasts statements.
    pub(super) fn kept_bytes(&self) -> usize {
        self.kept_bytes.load(Relaxed)
    }

    /// Returns `flaredb.memory_limit`, or `usize::MAX`.
    pub(super) fn limit_bytes(&self) -> usize {
        self.limit.load(Relaxed).try_into().unwrap_or(usize::MAX)
    }

    /// Records that one charge now has `after` bytes instead of `before`.
    pub(super) fn resize_charge(&self, is_kept: bool, before: usize, after: usize) {
        let sum = if is_kept { &self.kept_bytes } else { &self.message_bytes };
        sum.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    /// Returns whether the group's charges lie within the part of `bound` that `priority` may fill.
    pub(super) fn charges_fit(&self, bound: usize, priority: Priority) -> bool {
        let bytes = match priority {
            Priority::ShortMessage => self.message_bytes.load(Relaxed) + self.kept_bytes_within(bound),
            Priority::Large | Priority::SmallSession => self.charged_bytes(),
        };
        bytes <= priority.part_of(bound)
    }

    /// A catalog may be larger than `bound`, for example after the limit was lowered. Its group must still be able to
    /// send and run statements.
    fn kept_bytes_within(&self, bound: usize) -> usize {
        self.kept_bytes.load(Relaxed).min(Priority::SmallSession.part_of(bound))
    }

    /// Returns what the group's transactions took before they had to queue, or held when they last waited for their
    /// clients. Neither waiting in the queue nor an eviction frees it.
    pub(super) fn unqueued_bytes(&self) -> usize {
        self.unqueued_bytes.load(Relaxed) as usize
    }

    /// Records that one transaction now has `after` of the [`Self::unqueued_bytes`] instead of `before`.
    pub(super) fn resize_unqueued(&self, before: u64, after: u64) {
        self.unqueued_bytes.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    /// Returns the size of the group's open temporary files.
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Relaxed)
    }

    /// Returns how many statements have failed at the group's limit, or to make room for another group.
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }

    /// Records that one transaction now uses `after` bytes instead of `before`.
    pub(super) fn resize_transaction(&self, before: u64, after: u64) {
        self.transaction_bytes.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    /// Records that one operator now holds `after` bytes of the pool instead of `before`.
    pub fn resize_operator(&self, before: usize, after: usize) {
        self.operator_bytes.fetch_add((after as u64).wrapping_sub(before as u64), Relaxed);
    }

    /// Records that one temporary file now has `after` bytes instead of `before`.
    pub fn resize_file(&self, before: u64, after: u64) {
        self.file_bytes.fetch_add(after.wrapping_sub(before), Relaxed);
    }

    /// Returns whether the group's operators may take `more` bytes, rather than spill.
    pub fn has_room_for_operator(&self, more: usize) -> bool {
        let operator_bytes = self.operator_bytes.load(Relaxed).saturating_add(more as u64);
        operator_bytes <= self.limit.load(Relaxed) / 2 && self.has_room_for(more)
    }

    pub(super) fn has_room_for(&self, more: usize) -> bool {
        self.excess_after(more) == 0
    }

    /// Returns by how many bytes the group would exceed its limit if it took `more`.
    pub(super) fn excess_after(&self, more: usize) -> usize {
        let limit = self.limit_bytes();
        let of_statements = (self.transaction_bytes.load(Relaxed) + self.operator_bytes.load(Relaxed)) as usize;
        let used = of_statements + self.message_bytes.load(Relaxed) + self.kept_bytes_within(limit);
        used.saturating_add(more).saturating_sub(limit)
    }

    /// Counts a refusal at the group's limit, and returns its error (53200).
    pub(super) fn refuse_at_limit(&self) -> SqlError {
        let limit_kb = self.limit.load(Relaxed) >> 10;
        self.refuse(format!("This database or role would exceed flaredb.memory_limit ({limit_kb}kB)."))
    }

    /// Counts a refusal at the group's share of the node's charges, and returns its error (53200).
    pub(super) fn refuse_at_share(&self) -> SqlError {
        self.refuse("This database or role would exceed its share of the node's memory.".to_owned())
    }

    fn refuse(&self, detail: String) -> SqlError {
        self.refusals.fetch_add(1, Relaxed);
        sql_error!(OUT_OF_MEMORY, "out of memory")
            .with_detail(detail)
            .with_hint("Work on fewer rows at a time, or in fewer sessions.")
    }

    /// Called when the process lacks `more` bytes for this group. If another group is further above its share even
    /// then, demands that one of its statements fail. `now` comes from a monotonic clock.
    pub(super) fn evict_largest_group(&self, more: usize, now: Duration) {
        let groups = Vec::from_iter(GROUPS.lock().iter().filter_map(Weak::upgrade));
        self.evict_largest_of(&groups, more, now);
    }

    fn evict_largest_of(&self, groups: &[Arc<GroupMemory>], more: usize, now: Duration) {
        let largest = groups.iter().max_by_key(|group| group.bytes_per_weight(0));
        if let Some(largest) = largest.filter(|largest| largest.bytes_per_weight(0) > self.bytes_per_weight(more)) {
            *largest.evict_until.lock() = Some(now + EVICTION_VALID_FOR);
            largest.has_eviction.store(true, Relaxed);
        }
    }

    /// Operators do not count, because they can spill.
    fn bytes_per_weight(&self, more: usize) -> u64 {
        self.transaction_bytes.load(Relaxed).saturating_add(more as u64) / u64::from(self.weight.load(Relaxed))
    }

    pub(super) fn has_eviction(&self) -> bool {
        self.has_eviction.load(Relaxed)
    }

    /// Takes another group's demand for memory. Returns the error (53200) of the one statement that must fail for it.
    pub(super) fn take_eviction(&self, now: Duration) -> Option<SqlError> {
        self.has_eviction.store(false, Relaxed);
        let valid_until = self.evict_until.lock().take()?;
        let detail = "This node has no memory left, and this database or role is furthest above its share.";
        (now < valid_until).then(|| self.refuse(detail.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn group(used_mib: u64, weight: u32) -> Arc<GroupMemory> {
        let group = GroupMemory::new();
        group.configure(None, weight);
        group.resize_transaction(0, used_mib * MIB);
        group
    }

    #[test]
    fn one_statement_of_the_group_furthest_above_its_share_is_evicted() {
        let now = Duration::ZERO;
        let groups = [group(10, 100), group(300, 1000), group(200, 100)];
        let evicted = |at| groups.each_ref().map(|group| group.take_eviction(at).is_some());

        groups[0].evict_largest_of(&groups, 8 << 20, now);
        assert_eq!(evicted(now), [false, false, true]);
        assert_eq!(evicted(now), [false; 3]);

        groups[0].evict_largest_of(&groups, 500 << 20, now);
        groups[2].evict_largest_of(&groups, 8 << 20, now);
        assert_eq!(evicted(now), [false; 3], "the largest group evicts nobody");

        groups[0].evict_largest_of(&groups, 8 << 20, now);
        assert_eq!(evicted(now + EVICTION_VALID_FOR), [false; 3], "the demand has lapsed");
    }

    #[test]
    fn operators_get_half_of_the_limit_unless_transactions_need_it() {
        let group = group(0, 100);
        group.configure(Some(100), 100);
        group.resize_operator(0, 30);
        assert!(group.has_room_for_operator(20) && !group.has_room_for_operator(21));

        group.resize_transaction(0, 65);
        assert!(group.has_room_for_operator(5) && !group.has_room_for_operator(6));
    }
}
