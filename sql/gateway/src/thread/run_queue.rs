//! The scheduling policy for the CPU slots of session threads: a multilevel feedback queue. Pure logic, without I/O.
//!
//! The resource group that has held slots for the least time per weight goes first. That is start-time fair queueing
//! (Goyal, Vin and Cheng, 1996), so an idle group saves up no credit.
//!
//! Within a group, a thread that resumes after a wait goes first, then a new statement, then the one with the fewest
//! time slices. Long statements never hold all slots and usually leave half of them free, so a short statement finds
//! one at once. At regular intervals the longest waiter goes first instead, to prevent starvation.
//!
//! When other processes leave this one too little CPU, long statements run one at a time and pause between slices. That
//! keeps short statements fast, like CockroachDB's elastic CPU control.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use kv::{Instant, resource_group::Share};

/// How long a statement runs before it goes back into the queue.
pub(super) const SLICE: Duration = Duration::from_millis(10);
/// A CPU slot held this long is reclaimed, so that threads that cannot be interrupted do not block the queue.
pub(super) const MAX_HOLD: Duration = Duration::from_millis(500);
/// CPU slots (threads allowed to run) per core. More than one, because some wait for the disk or for a mutex.
const SLOTS_PER_CORE: usize = 4;
/// Statements that have used at least this many time slices share the lowest priority.
const MAX_COUNTED_SLICES: u8 = 8;

/// Beyond this many resource groups, those that neither wait nor hold a slot are forgotten when another one arrives.
const MAX_IDLE_GROUPS: usize = 32;

/// The process counts as starved of CPU if long statements wait for a core more than this many times as long as they
/// run. Contention among the process's own threads stays below this ratio.
const STARVED_WAIT_PER_RUN: u32 = 5;
/// When CPU is scarce, long-running statements are throttled until no short statement has run for this long.
const YIELD_FOR: Duration = Duration::from_secs(2);
/// The longest pause imposed on a long-running statement while CPU is scarce. The statement keeps its CPU slot during
/// the pause, so this must be well below [`MAX_HOLD`].
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// How long a thread has run on a core and waited for one during some period, as the kernel reports it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SchedTimes {
    pub ran: Duration,
    /// The time spent waiting for a core.
    pub waited: Duration,
}

/// The priority of a thread's request for a CPU slot. Smaller values are more urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// A short-running statement resumes after a wait, and has not used up its time slice.
    Resume,
    /// A long-running statement resumes after a wait, and has not used up its time slice.
    ResumeLong,
    /// The priority of a new statement, and of one that needs another time slice but is not long-running yet.
    Start,
    /// A long-running statement needs another time slice, and has already used this many.
    Expired(u8),
}

impl Priority {
    fn is_long(self) -> bool {
        matches!(self, Priority::ResumeLong | Priority::Expired(_))
    }
}

/// A resource group's weight and limit, which a thread gives when it asks for a CPU slot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GroupQuota {
    pub share: Share,
    /// The most slots that the group's long statements may hold, while it uses more than its share of the CPU.
    pub max_long: Option<u32>,
}

/// The waiting threads of one resource group.
struct GroupQueue<W> {
    /// What the group's latest request has said.
    quota: GroupQuota,
    /// The nanoseconds for which the group has held slots, divided by its weight.
    virtual_time: u128,
    /// The waiting threads by priority, each with its arrival time. No list is empty.
    waiters_by_priority: BTreeMap<Priority, VecDeque<(Instant, W)>>,
}

/// A CPU slot in use.
struct SlotHolder {
    slot: u64,
    group: u64,
    granted_at: Instant,
    is_long: bool,
}

/// The CPU slots (permissions to compute), and the threads that wait for one.
pub(super) struct RunQueue<W> {
    cores: usize,
    /// The slots in use, in the order in which they were granted.
    holders: VecDeque<SlotHolder>,
    grant_count: u64,
    /// The groups that wait or hold slots, and some that have lately.
    groups: BTreeMap<u64, GroupQueue<W>>,
    waiter_count: usize,
    /// The highest virtual time at which a group has been granted a slot. A group that begins to wait starts there.
    virtual_time: u128,
    /// When the last anti-starvation grant was made. At fixed intervals, one CPU slot may go to a low-priority thread.
    extra_turn_at: Instant,
    /// Whether the next anti-starvation grant goes to the longest waiter. Only every second one does. On a slow machine
    /// all grants are anti-starvation grants, and priorities would otherwise never apply.
    takes_oldest: bool,
    /// Whether the next CPU slot goes to the newest waiter of its priority instead of the oldest. The flag alternates,
    /// so that a statement that arrives after a burst need not wait for the whole burst.
    takes_newest: bool,
    /// How long the long-running statements have recently run and waited for a core, as exponentially decaying sums.
    recent_times: SchedTimes,
    /// Long statements may be throttled until this time, because a short statement has run recently.
    has_short_until: Instant,
    /// Whether the process gets too little CPU from the OS. Long-running statements then run one at a time.
    is_yielding: bool,
}

impl<W> RunQueue<W> {
    /// Creates a queue for `cores` cores, which must be at least 1.
    pub fn new(cores: usize) -> Self {
        RunQueue {
            cores,
            holders: Default::default(),
            grant_count: 0,
            groups: Default::default(),
            waiter_count: 0,
            virtual_time: 0,
            extra_turn_at: Default::default(),
            takes_oldest: false,
            takes_newest: false,
            recent_times: Default::default(),
            has_short_until: Default::default(),
            is_yielding: false,
        }
    }

    /// Records that a long-running statement has finished a time slice. Returns how long it must pause before the next
    /// one. `saw_short` is true if a short statement has ended since the last call.
    pub fn end_long_slice(&mut self, times: SchedTimes, saw_short: bool, now: Instant) -> Duration {
        self.recent_times = SchedTimes {
            ran: self.recent_times.ran * 7 / 8 + times.ran,
            waited: self.recent_times.waited * 7 / 8 + times.waited,
        };
        if saw_short {
            self.has_short_until = now + YIELD_FOR;
        }

        // Hysteresis: throttling itself shortens the waits for a core, so it ends only at a lower threshold.
        let threshold = if self.is_yielding { STARVED_WAIT_PER_RUN / 2 } else { STARVED_WAIT_PER_RUN };
        self.is_yielding = now < self.has_short_until && self.recent_times.waited > self.recent_times.ran * threshold;
        if self.is_yielding { times.waited.min(MAX_PAUSE) } else { Duration::ZERO }
    }

    /// Grants a CPU slot without waiting, and returns its number. Returns `None` if no slot is free, or if a waiter of
    /// another group, or one of the same or a higher priority, could take it.
    pub fn try_acquire(&mut self, quota: GroupQuota, priority: Priority, now: Instant) -> Option<u64> {
        let has_rival = |(id, group): (&u64, &GroupQueue<W>)| {
            self.eligible_priorities(group, false).any(|other| other <= priority || *id != quota.share.group)
        };
        if !self.has_free_slot(quota, priority, false) || (self.waiter_count > 0 && self.groups.iter().any(has_rival)) {
            return None;
        }

        let virtual_time = self.arrive(quota).virtual_time;
        Some(self.grant(quota.share.group, virtual_time, priority, now))
    }

    /// Adds a waiter.
    pub fn push(&mut self, quota: GroupQuota, priority: Priority, waiter: W, now: Instant) {
        let priority = priority.min(Priority::Expired(MAX_COUNTED_SLICES));
        self.arrive(quota).waiters_by_priority.entry(priority).or_default().push_back((now, waiter));
        self.waiter_count += 1;
    }

    /// Returns the queue of a group that asks for a slot.
    fn arrive(&mut self, quota: GroupQuota) -> &mut GroupQueue<W> {
        if self.groups.len() > MAX_IDLE_GROUPS && !self.groups.contains_key(&quota.share.group) {
            let holds_slot = |id: u64| self.holders.iter().any(|holder| holder.group == id);
            self.groups.retain(|id, group| !group.waiters_by_priority.is_empty() || holds_slot(*id));
        }

        let new_group = || GroupQueue { quota, virtual_time: 0, waiters_by_priority: BTreeMap::new() };
        let group = self.groups.entry(quota.share.group).or_insert_with(new_group);
        // Neither a time without requests nor one under a limit earns credit.
        if group.waiters_by_priority.is_empty() || group.quota.max_long.is_some() {
            group.virtual_time = group.virtual_time.max(self.virtual_time);
        }
        group.quota = quota;
        group
    }

    /// Frees a slot, unless it was already reclaimed after [`MAX_HOLD`].
    pub fn release(&mut self, slot: u64, now: Instant) {
        let at = self.holders.binary_search_by_key(&slot, |holder| holder.slot);
        if let Some(holder) = at.ok().and_then(|at| self.holders.remove(at)) {
            self.charge(&holder, now);
        }
    }

    fn charge(&mut self, holder: &SlotHolder, now: Instant) {
        if let Some(group) = self.groups.get_mut(&holder.group) {
            let held_ns = now.since(holder.granted_at).as_nanos() as u64;
            group.virtual_time += u128::from(held_ns / u64::from(group.quota.share.weight));
        }
    }

    /// Grants a CPU slot to the next waiting thread that may run. Returns that waiter and the slot's number.
    pub fn pop(&mut self, now: Instant) -> Option<(W, u64)> {
        if self.waiter_count == 0 {
            return None;
        }
        while let Some(holder) = self.holders.pop_front_if(|holder| now.since(holder.granted_at) >= MAX_HOLD) {
            self.charge(&holder, now);
        }

        // At fixed intervals, grant one slot with relaxed priority rules, so that short statements cannot starve long
        // ones.
        let is_due = now.since(self.extra_turn_at) >= SLICE / self.cores as u32;
        let is_by_age = is_due && self.takes_oldest;
        let (id, priority) = self.next_in_line(is_due, is_by_age)?;
        if is_due {
            self.extra_turn_at = now;
            self.takes_oldest = !is_by_age;
        }

        let alternates = !is_by_age && (Priority::Start..Priority::Expired(MAX_COUNTED_SLICES)).contains(&priority);
        let group = self.groups.get_mut(&id)?;
        let level = group.waiters_by_priority.get_mut(&priority)?;
        let (_, waiter) = if alternates && self.takes_newest { level.pop_back() } else { level.pop_front() }?;
        self.takes_newest ^= alternates;
        self.waiter_count -= 1;
        if level.is_empty() {
            group.waiters_by_priority.remove(&priority);
        }

        let virtual_time = group.virtual_time;
        Some((waiter, self.grant(id, virtual_time, priority, now)))
    }

    /// Returns the group that gets the next slot, and the priority of its thread.
    fn next_in_line(&self, is_extra_turn: bool, is_by_age: bool) -> Option<(u64, Priority)> {
        let may_run = |group: &&GroupQueue<W>| self.eligible_priorities(group, is_extra_turn).next().is_some();
        let group = self.groups.values().filter(may_run).min_by_key(|group| group.virtual_time)?;

        let mut eligible = self.eligible_priorities(group, is_extra_turn);
        let first_arrival =
            |priority: &Priority| group.waiters_by_priority[priority].front().map(|(arrival, _)| *arrival);
        let priority = if is_by_age { eligible.min_by_key(first_arrival) } else { eligible.next() };
        Some((group.quota.share.group, priority?))
    }

    /// Returns the priorities at which `group` has a waiter that could take a slot now, the most urgent first.
    fn eligible_priorities(&self, group: &GroupQueue<W>, is_extra_turn: bool) -> impl Iterator<Item = Priority> {
        let priorities = group.waiters_by_priority.keys().copied();
        priorities.filter(move |priority| self.has_free_slot(group.quota, *priority, is_extra_turn))
    }

    fn has_free_slot(&self, quota: GroupQuota, priority: Priority, is_extra_turn: bool) -> bool {
        let slots = SLOTS_PER_CORE * self.cores;
        let used = self.holders.len();
        let long_holders = || self.holders.iter().filter(|holder| holder.is_long);
        let long = || long_holders().count();
        let own_long = || long_holders().filter(|holder| holder.group == quota.share.group).count();
        match priority {
            Priority::Resume | Priority::Start => used < slots,
            _ if quota.max_long.is_some_and(|max_long| own_long() >= max_long as usize) => false,
            _ if self.is_yielding => used < slots && long() == 0,
            Priority::ResumeLong => used < slots && long() < slots * 3 / 4,
            Priority::Expired(_) => used < slots / 2 || (is_extra_turn && used < slots && long() < slots / 2),
        }
    }

    fn grant(&mut self, group: u64, virtual_time: u128, priority: Priority, now: Instant) -> u64 {
        self.virtual_time = self.virtual_time.max(virtual_time);
        self.grant_count += 1;
        self.holders.push_back(SlotHolder {
            slot: self.grant_count,
            group,
            granted_at: now,
            is_long: priority.is_long(),
        });
        self.grant_count
    }
}

#[cfg(test)]
mod tests {
    use super::{Priority::*, *};

    const ZERO: Instant = Instant(Duration::ZERO);
    const TENANT: GroupQuota = quota(1, 100);

    const fn quota(group: u64, weight: u32) -> GroupQuota {
        GroupQuota { share: Share { group, weight }, max_long: None }
    }

    fn fill(queue: &mut RunQueue<usize>, priority: Priority) -> usize {
        std::iter::from_fn(|| queue.try_acquire(TENANT, priority, ZERO)).count()
    }

    /// Queues threads with these priorities, in list order, and returns the order in which they get a CPU slot. `step`
    /// is the time between two grants.
    fn order(waiters: &[Priority], step: Duration) -> Vec<usize> {
        let mut queue = RunQueue::new(1);
        let mut now = ZERO;
        for (number, priority) in waiters.iter().enumerate() {
            now = now + Duration::from_micros(1);
            queue.push(TENANT, *priority, number, now);
        }

        Vec::from_iter(std::iter::from_fn(|| {
            now = now + step;
            let (waiter, slot) = queue.pop(now)?;
            queue.release(slot, now);
            Some(waiter)
        }))
    }

    #[test]
    fn long_statements_leave_slots_to_short_ones() {
        let mut queue = RunQueue::new(1);
        assert_eq!(fill(&mut queue, Expired(1)), SLOTS_PER_CORE / 2);
        queue.push(TENANT, Expired(1), 0, ZERO);
        assert_eq!(queue.pop(ZERO), None);
        assert_eq!(fill(&mut queue, Start), SLOTS_PER_CORE / 2);
    }

    #[test]
    fn neither_waits_nor_extra_turns_give_long_statements_the_last_slots() {
        let mut queue = RunQueue::new(1);
        assert_eq!(fill(&mut queue, ResumeLong), SLOTS_PER_CORE - 1);
        queue.push(TENANT, ResumeLong, 0, ZERO);
        queue.push(TENANT, Expired(1), 1, ZERO);
        assert_eq!(queue.pop(ZERO + SLICE), None);
        assert_eq!(fill(&mut queue, Start), 1);
    }

    #[test]
    fn the_most_urgent_goes_first_and_a_burst_is_taken_from_both_ends() {
        let waiters = [Expired(200), Expired(100), Expired(1), Start, Start, Start, Resume];
        assert_eq!(order(&waiters, Duration::ZERO), [6, 3, 5, 4, 2, 0, 1]);
    }

    #[test]
    fn age_and_urgency_take_turns_on_a_slow_machine() {
        assert_eq!(order(&[Expired(5), Expired(5), Resume, Resume, Resume], SLICE), [2, 0, 3, 1, 4]);
    }

    #[test]
    fn on_a_starved_machine_long_statements_yield_while_there_are_short_ones() {
        let ms = Duration::from_millis;
        let mut queue = RunQueue::new(1);
        let times = |waited| SchedTimes { ran: ms(3), waited: ms(waited) };

        assert_eq!(queue.end_long_slice(times(9), true, ZERO), ms(0), "the process's own threads");
        assert_eq!(queue.end_long_slice(times(60), false, ZERO), ms(60));
        assert_eq!(
            [fill(&mut queue, Expired(1)), fill(&mut queue, ResumeLong), fill(&mut queue, Start)],
            [1, 0, SLOTS_PER_CORE - 1]
        );
        assert_eq!(queue.end_long_slice(times(60), false, ZERO + YIELD_FOR), ms(0), "nobody would gain");
    }

    #[test]
    fn holders_that_never_return_lose_their_slots() {
        let mut queue = RunQueue::new(1);
        fill(&mut queue, Start);
        queue.push(TENANT, Start, 0, ZERO);
        assert_eq!(queue.pop(ZERO + SLICE), None);
        assert!(queue.pop(ZERO + MAX_HOLD).is_some());
        queue.release(1, ZERO + MAX_HOLD);
        assert_eq!(fill(&mut queue, Start), SLOTS_PER_CORE - 1, "a lost slot is not freed twice");
    }

    /// Lets the waiting long statements run for `slices` time slices, and returns how many each of `groups` got. A
    /// waiter is the index of its group.
    fn run_slices(queue: &mut RunQueue<usize>, groups: &[GroupQuota], now: &mut Instant, slices: usize) -> Vec<usize> {
        let mut counts = vec![0; groups.len()];
        for _ in 0..slices {
            let (at, slot) = queue.pop(*now).unwrap();
            *now = *now + SLICE;
            queue.release(slot, *now);
            queue.push(groups[at], Expired(1), at, *now);
            counts[at] += 1;
        }
        counts
    }

    #[test]
    fn groups_get_slices_by_weight_and_save_up_no_credit() {
        let groups = [TENANT, quota(2, 100), quota(3, 200)];
        let mut queue = RunQueue::new(1);
        let mut now = ZERO;
        (0..64).for_each(|_| queue.push(groups[0], Expired(1), 0, now));
        assert_eq!(run_slices(&mut queue, &groups, &mut now, 1000), [1000, 0, 0]);

        for at in [1, 1, 2, 2] {
            queue.push(groups[at], Expired(1), at, now);
        }
        let counts = run_slices(&mut queue, &groups, &mut now, 400);
        assert!(counts.iter().zip([100, 100, 200]).all(|(count, share)| count.abs_diff(share) <= 2), "{counts:?}");
    }

    #[test]
    fn a_limit_holds_back_only_the_long_statements_of_its_group() {
        let limited = GroupQuota { max_long: Some(1), ..quota(2, 100) };
        let mut queue = RunQueue::<usize>::new(2);
        let requests = [(limited, Expired(1)), (limited, ResumeLong), (limited, Resume), (TENANT, Expired(1))];
        let grants = requests.map(|(quota, priority)| queue.try_acquire(quota, priority, ZERO).is_some());
        assert_eq!(grants, [true, false, true, true]);
    }
}
