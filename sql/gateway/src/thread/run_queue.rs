//! The scheduling policy for the CPU slots of session threads: a multilevel feedback queue. Pure logic, without I/O.
//!
//! A thread that resumes after a wait goes first, then a new statement, then the statement that has used the fewest
//! time slices. Long statements never hold all slots and usually leave half of them free, so a short statement finds
//! one at once. At regular intervals the longest waiter goes first instead, to prevent starvation.
//!
//! When other processes leave this one too little CPU, long statements run one at a time and pause between slices. That
//! keeps short statements fast, like CockroachDB's elastic CPU control.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use kv::Instant;

/// How long a statement runs before it goes back into the queue.
pub(super) const SLICE: Duration = Duration::from_millis(10);
/// A CPU slot held this long is reclaimed, so that threads that cannot be interrupted do not block the queue.
pub(super) const MAX_HOLD: Duration = Duration::from_millis(500);
/// CPU slots (threads allowed to run) per core. More than one, because some wait for the disk or for a mutex.
const SLOTS_PER_CORE: usize = 4;
/// Statements that have used at least this many time slices share the lowest priority.
const MAX_COUNTED_SLICES: u8 = 8;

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

/// A CPU slot in use.
struct SlotHolder {
    slot: u64,
    granted_at: Instant,
    is_long: bool,
}

/// The CPU slots (permissions to compute), and the threads that wait for one.
pub(super) struct RunQueue<W> {
    cores: usize,
    /// The slots in use, in the order in which they were granted.
    holders: VecDeque<SlotHolder>,
    grant_count: u64,
    /// The waiting threads by priority, each with its arrival time. No list is empty.
    waiters_by_priority: BTreeMap<Priority, VecDeque<(Instant, W)>>,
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
            waiters_by_priority: Default::default(),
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
    /// the same or a higher priority could take it.
    pub fn try_acquire(&mut self, priority: Priority, now: Instant) -> Option<u64> {
        let is_first =
            self.waiters_by_priority.range(..=priority).all(|(urgent, _)| !self.has_free_slot(*urgent, false));
        if !is_first || !self.has_free_slot(priority, false) {
            return None;
        }
        Some(self.grant(priority, now))
    }

    /// Adds a waiter.
    pub fn push(&mut self, priority: Priority, waiter: W, now: Instant) {
        self.waiters_by_priority
            .entry(priority.min(Priority::Expired(MAX_COUNTED_SLICES)))
            .or_default()
            .push_back((now, waiter));
    }

    /// Frees a slot, unless it was already reclaimed after [`MAX_HOLD`].
    pub fn release(&mut self, slot: u64) {
        if let Ok(at) = self.holders.binary_search_by_key(&slot, |holder| holder.slot) {
            self.holders.remove(at);
        }
    }

    /// Grants a CPU slot to the next waiting thread that may run. Returns that waiter and the slot's number.
    pub fn pop(&mut self, now: Instant) -> Option<(W, u64)> {
        while self.holders.pop_front_if(|holder| now.since(holder.granted_at) >= MAX_HOLD).is_some() {}

        // At fixed intervals, grant one slot with relaxed priority rules, so that short statements cannot starve long
        // ones.
        let is_due = now.since(self.extra_turn_at) >= SLICE / self.cores as u32;
        let is_by_age = is_due && self.takes_oldest;
        let mut eligible =
            self.waiters_by_priority.iter().filter(|(priority, _)| self.has_free_slot(**priority, is_due));
        let priority = if is_by_age {
            *eligible.min_by_key(|(_, level)| level.front().map(|(arrival, _)| *arrival))?.0
        } else {
            *eligible.next()?.0
        };

        if is_due {
            self.extra_turn_at = now;
            self.takes_oldest = !is_by_age;
        }

        let alternates = !is_by_age && (Priority::Start..Priority::Expired(MAX_COUNTED_SLICES)).contains(&priority);
        let level = self.waiters_by_priority.get_mut(&priority)?;
        let (_, waiter) = if alternates && self.takes_newest { level.pop_back() } else { level.pop_front() }?;
        self.takes_newest ^= alternates;
        if level.is_empty() {
            self.waiters_by_priority.remove(&priority);
        }
        Some((waiter, self.grant(priority, now)))
    }

    fn has_free_slot(&self, priority: Priority, is_extra_turn: bool) -> bool {
        let slots = SLOTS_PER_CORE * self.cores;
        let used = self.holders.len();
        let long = || self.holders.iter().filter(|holder| holder.is_long).count();
        match priority {
            Priority::Resume | Priority::Start => used < slots,
            _ if self.is_yielding => used < slots && long() == 0,
            Priority::ResumeLong => used < slots && long() < slots * 3 / 4,
            Priority::Expired(_) => used < slots / 2 || (is_extra_turn && used < slots && long() < slots / 2),
        }
    }

    fn grant(&mut self, priority: Priority, now: Instant) -> u64 {
        self.grant_count += 1;
        self.holders.push_back(SlotHolder { slot: self.grant_count, granted_at: now, is_long: priority.is_long() });
        self.grant_count
    }
}

#[cfg(test)]
mod tests {
    use super::{Priority::*, *};

    const ZERO: Instant = Instant(Duration::ZERO);

    fn fill(queue: &mut RunQueue<usize>, priority: Priority) -> usize {
        std::iter::from_fn(|| queue.try_acquire(priority, ZERO)).count()
    }

    /// Queues threads with these priorities, in list order, and returns the order in which they get a CPU slot. `step`
    /// is the time between two grants.
    fn order(waiters: &[Priority], step: Duration) -> Vec<usize> {
        let mut queue = RunQueue::new(1);
        let mut now = ZERO;
        for (number, priority) in waiters.iter().enumerate() {
            now = now + Duration::from_micros(1);
            queue.push(*priority, number, now);
        }

        Vec::from_iter(std::iter::from_fn(|| {
            now = now + step;
            let (waiter, slot) = queue.pop(now)?;
            queue.release(slot);
            Some(waiter)
        }))
    }

    #[test]
    fn long_statements_leave_slots_to_short_ones() {
        let mut queue = RunQueue::new(1);
        assert_eq!(fill(&mut queue, Expired(1)), SLOTS_PER_CORE / 2);
        queue.push(Expired(1), 0, ZERO);
        assert_eq!(queue.pop(ZERO), None);
        assert_eq!(fill(&mut queue, Start), SLOTS_PER_CORE / 2);
    }

    #[test]
    fn neither_waits_nor_extra_turns_give_long_statements_the_last_slots() {
        let mut queue = RunQueue::new(1);
        assert_eq!(fill(&mut queue, ResumeLong), SLOTS_PER_CORE - 1);
        queue.push(ResumeLong, 0, ZERO);
        queue.push(Expired(1), 1, ZERO);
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
        queue.push(Start, 0, ZERO);
        assert_eq!(queue.pop(ZERO + SLICE), None);
        assert!(queue.pop(ZERO + MAX_HOLD).is_some());
        queue.release(1);
        assert_eq!(fill(&mut queue, Start), SLOTS_PER_CORE - 1, "a lost slot is not freed twice");
    }
}
