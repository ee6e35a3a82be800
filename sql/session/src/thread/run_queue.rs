//! Which of the sessions' threads run, and which one is next: a multilevel feedback queue. PURE.
//!
//! A thread that has waited goes first, then a new statement, then the statement that has used the fewest time slices.
//! Statements beyond their first slice leave half of the slots free, so a short statement finds one at once.
//! At regular intervals the longest waiter goes first instead, so nobody starves.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use kv::Instant;

/// How long a statement runs before it goes back into the queue.
pub(super) const SLICE: Duration = Duration::from_millis(10);
/// A slot that is held for so long no longer counts. So holders that cannot be interrupted stop nobody.
pub(super) const MAX_HOLD: Duration = Duration::from_millis(500);
/// Some holders wait for the disk or for a mutex, so the slots are more than the cores.
const SLOTS_PER_CORE: usize = 4;
/// Statements that have used so many slices or more take equal turns.
const MAX_COUNTED_SLICES: u8 = 8;

/// Why a thread asks for a slot; the most urgent reason is the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// It has waited, and goes on with the rest of its slice.
    Resume,
    /// It begins a statement.
    Start,
    /// Its statement has used up so many slices.
    Expired(u8),
}

/// The slots, and those who wait for one.
pub(super) struct RunQueue<W> {
    cores: usize,
    /// The number of each slot in use, and since when; in the order of both.
    holders: VecDeque<(u64, Instant)>,
    grants: u64,
    /// Each waiter with the time of its arrival. No level is empty.
    levels: BTreeMap<Priority, VecDeque<(Instant, W)>>,
    /// When a waiter last got an extra turn, for which any slot will do.
    extra_turn_at: Instant,
    /// Only every second extra turn goes to the longest waiter, because on a slow machine all turns are extra ones.
    takes_oldest: bool,
    /// Young statements are taken from both ends of a level in turn, so one that follows a burst does not wait for all of it.
    takes_newest: bool,
}

impl<W> RunQueue<W> {
    /// `cores` is 1 or more.
    pub fn new(cores: usize) -> Self {
        let (holders, levels, extra_turn_at) = Default::default();
        RunQueue { cores, holders, grants: 0, levels, extra_turn_at, takes_oldest: false, takes_newest: false }
    }

    /// The number of a slot, if one is free and nobody as urgent waits.
    pub fn try_acquire(&mut self, priority: Priority, now: Instant) -> Option<u64> {
        let is_first = self.levels.keys().next().is_none_or(|first| priority < *first);
        (is_first && self.has_room(priority)).then(|| self.grant(now))
    }

    /// Adds a waiter.
    pub fn push(&mut self, priority: Priority, waiter: W, now: Instant) {
        self.levels.entry(priority.min(Priority::Expired(MAX_COUNTED_SLICES))).or_default().push_back((now, waiter));
    }

    /// Frees a slot, unless [`MAX_HOLD`] has done so.
    pub fn release(&mut self, slot: u64) {
        if let Ok(at) = self.holders.binary_search_by_key(&slot, |(number, _)| *number) {
            self.holders.remove(at);
        }
    }

    /// The next waiter that may run, with the number of its slot.
    pub fn pop(&mut self, now: Instant) -> Option<(W, u64)> {
        let mut priority = *self.levels.keys().next()?;
        while self.holders.front().is_some_and(|(_, since)| now.since(*since) >= MAX_HOLD) {
            self.holders.pop_front();
        }
        // Long statements get some turns however many short ones run.
        let is_due = now.since(self.extra_turn_at) >= SLICE / self.cores as u32;
        if !self.has_room(if is_due { Priority::Start } else { priority }) {
            return None;
        }
        let is_by_age = is_due && self.takes_oldest;
        if is_due {
            (self.extra_turn_at, self.takes_oldest) = (now, !is_by_age);
        }
        if is_by_age {
            priority = *self.levels.iter().min_by_key(|(_, level)| level.front().map(|(arrival, _)| *arrival))?.0;
        }
        let alternates = !is_by_age && (Priority::Start..Priority::Expired(MAX_COUNTED_SLICES)).contains(&priority);
        let level = self.levels.get_mut(&priority)?;
        let (_, waiter) = if alternates && self.takes_newest { level.pop_back() } else { level.pop_front() }?;
        self.takes_newest ^= alternates;
        if level.is_empty() {
            self.levels.remove(&priority);
        }
        Some((waiter, self.grant(now)))
    }

    fn has_room(&self, priority: Priority) -> bool {
        let slots = SLOTS_PER_CORE * self.cores;
        self.holders.len() < if priority > Priority::Start { slots / 2 } else { slots }
    }

    fn grant(&mut self, now: Instant) -> u64 {
        self.grants += 1;
        self.holders.push_back((self.grants, now));
        self.grants
    }
}

#[cfg(test)]
mod tests {
    use super::{Priority::*, *};

    const ZERO: Instant = Instant(Duration::ZERO);

    fn fill(queue: &mut RunQueue<usize>, priority: Priority) -> usize {
        std::iter::from_fn(|| queue.try_acquire(priority, ZERO)).count()
    }

    /// The order in which waiters run, when they arrive in turn and each grant comes `step` after the one before.
    fn order(waiters: &[Priority], step: Duration) -> Vec<usize> {
        let (mut queue, mut now) = (RunQueue::new(1), ZERO);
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
    fn the_most_urgent_goes_first_and_a_burst_is_taken_from_both_ends() {
        let waiters = [Expired(200), Expired(100), Expired(1), Start, Start, Start, Resume];
        assert_eq!(order(&waiters, Duration::ZERO), [6, 3, 5, 4, 2, 0, 1]);
    }

    #[test]
    fn age_and_urgency_take_turns_on_a_slow_machine() {
        assert_eq!(order(&[Expired(5), Expired(5), Resume, Resume, Resume], SLICE), [2, 0, 3, 1, 4]);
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
