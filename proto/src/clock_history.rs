//! The relation between timestamps and Unix time.
//!
//! The physical part of timestamps counts elapsed time, and follows no jump of the wall clocks. *Cluster time* is that
//! part plus an offset, which PD changes when a majority of the wall clocks has jumped. Each offset has its *period*.
//! In a cluster whose clocks never jumped there is no period, and the offset is 0.
//!
//! *Confirmed time* leaves out the jumps forward that are not confirmed yet. Only it may expire data: a jump may be
//! wrong, and rows that were written after a jump back carry early times. Only an operator confirms a jump, unless it is
//! *downtime*: the gap after a reboot of all machines. That alarms nobody, and each gap confirms itself in time, so the
//! lag of a machine that is switched off every night stays bounded.

use crate::{Timestamp, wire};

/// The most periods that a history keeps, and the most unconfirmed jumps.
const MAX_PERIODS: usize = 64;
/// Downtime confirms itself once the cluster has run for as long again, and at least for this many ms.
pub const MIN_CONFIRMATION_MS: u64 = 24 * 3_600_000;
/// The longest jump that passes for downtime, in ms: a long weekend.
const MAX_DOWNTIME_MS: u64 = 4 * 24 * 3_600_000;
/// How long before and after a change of the offset a clock may have shown the time of the other period, in ms.
const JUMP_MARGIN_MS: u64 = 5_000;

/// The offsets of cluster time from the physical part of timestamps. The default has the offset 0 at all times.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClockHistory(wire::ClockHistory);

/// A time that the cluster's clocks showed more than once, or skipped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the cluster's clocks have jumped, so this time may mean any of these timestamps: {}", list(.candidates))]
pub struct AmbiguousTime {
    /// The timestamps that the time may stand for, in ascending order. Never empty. The last may lie in the future.
    pub candidates: Vec<Timestamp>,
}

fn list(timestamps: &[Timestamp]) -> String {
    Vec::from_iter(timestamps.iter().map(Timestamp::to_string)).join(", ")
}

impl From<wire::ClockHistory> for ClockHistory {
    fn from(message: wire::ClockHistory) -> Self {
        ClockHistory(message)
    }
}

impl From<ClockHistory> for wire::ClockHistory {
    fn from(history: ClockHistory) -> Self {
        history.0
    }
}

impl ClockHistory {
    /// Returns the history as it is sent and stored.
    pub fn to_wire(&self) -> wire::ClockHistory {
        self.0.clone()
    }

    /// Counts the changes. Of two histories of one cluster, that with the higher revision is the newer.
    pub fn revision(&self) -> u64 {
        self.0.revision
    }

    /// The present offset: cluster time minus the physical part of timestamps, in ms.
    pub fn offset_ms(&self) -> i64 {
        self.0.periods.last().map_or(0, |period| period.offset_ms)
    }

    /// The present offset without the unconfirmed jumps, in ms.
    pub fn confirmed_offset_ms(&self) -> i64 {
        self.0.confirmed_offset_ms
    }

    /// The physical time at which the present offset began, in ms; 0 if the clocks never jumped.
    pub fn last_jump_ms(&self) -> u64 {
        self.0.periods.last().map_or(0, |period| period.start_ms)
    }

    /// How far cluster time is ahead of confirmed time, in ms.
    pub fn unconfirmed_jump_ms(&self) -> u64 {
        self.offset_ms().abs_diff(self.0.confirmed_offset_ms)
    }

    /// The part of [`ClockHistory::unconfirmed_jump_ms`] that downtime does not explain. It needs an operator's look.
    pub fn suspect_jump_ms(&self) -> u64 {
        self.0.unconfirmed_jumps.iter().filter(|jump| !jump.is_downtime).map(|jump| jump.size_ms).sum()
    }

    /// Returns the cluster time at which `ts` was issued, in ms since 1970.
    pub fn unix_ms(&self, ts: Timestamp) -> u64 {
        let periods = &self.0.periods;
        let period = periods.iter().rfind(|period| period.start_ms <= ts.physical_ms()).or(periods.first());
        ts.physical_ms().saturating_add_signed(period.map_or(0, |period| period.offset_ms))
    }

    /// Returns the confirmed time of `ts`, in ms since 1970. It may expire only rows that were written before this
    /// history was fetched from PD, because a later jump back gives new rows early times.
    pub fn confirmed_unix_ms(&self, ts: Timestamp) -> u64 {
        ts.physical_ms().saturating_add_signed(self.0.confirmed_offset_ms)
    }

    /// Like [`ClockHistory::timestamp_at`], for a time in microseconds.
    pub fn timestamp_at_micros(&self, unix_us: u64) -> Result<Timestamp, AmbiguousTime> {
        let millisecond = self.timestamp_at(unix_us / 1_000)?;
        Ok(Timestamp::at_micros(millisecond.physical_ms() * 1_000 + unix_us % 1_000))
    }

    /// Returns the first timestamp of the millisecond in which cluster time was, or will be, `unix_ms`.
    ///
    /// # Errors
    /// If no period covers the time, if another period covers it or comes within seconds of it, or if a period that
    /// the history has dropped may have covered it.
    pub fn timestamp_at(&self, unix_ms: u64) -> Result<Timestamp, AmbiguousTime> {
        let periods = &self.0.periods;
        if periods.is_empty() {
            return Ok(first_timestamp(unix_ms));
        }

        let mut candidates = Vec::new();
        let mut is_covered = false;
        for (index, period) in periods.iter().enumerate() {
            let end_ms = periods.get(index + 1).map_or(u64::MAX, |next| next.start_ms);
            let physical_ms = period.physical_ms(unix_ms);
            let with_margin = period.start_ms.saturating_sub(JUMP_MARGIN_MS)..end_ms.saturating_add(JUMP_MARGIN_MS);
            if with_margin.contains(&physical_ms) {
                candidates.push(first_timestamp(physical_ms));
            }
            is_covered |= (period.start_ms..end_ms).contains(&physical_ms);
        }

        if candidates.is_empty() {
            candidates = self.candidates_of_skipped_time(unix_ms);
        }
        candidates.sort_unstable();
        candidates.dedup();

        if is_covered && candidates.len() == 1 && unix_ms >= self.0.dropped_until_ms {
            return Ok(candidates[0]);
        }
        Err(AmbiguousTime { candidates })
    }

    /// Returns what a time that no period covers may mean: a jump that skipped it, or that time by the offset before
    /// the jump.
    fn candidates_of_skipped_time(&self, unix_ms: u64) -> Vec<Timestamp> {
        let mut candidates = Vec::new();
        for (before, after) in self.0.periods.iter().zip(self.0.periods.iter().skip(1)) {
            if before.physical_ms(unix_ms) >= after.start_ms && after.physical_ms(unix_ms) < after.start_ms {
                candidates.push(first_timestamp(after.start_ms));
                candidates.push(first_timestamp(before.physical_ms(unix_ms)));
            }
        }

        if candidates.is_empty() {
            candidates.extend(self.0.periods.first().map(|oldest| first_timestamp(oldest.physical_ms(unix_ms))));
        }
        candidates
    }

    /// Returns the history in which the offset is `offset_ms` from the physical time `start_ms` on.
    pub fn with_jump(&self, start_ms: u64, offset_ms: i64) -> ClockHistory {
        self.with_period(start_ms, offset_ms, false)
    }

    /// Like [`ClockHistory::with_jump`], if all machines were switched off until `start_ms`.
    pub fn with_downtime(&self, start_ms: u64, offset_ms: i64) -> ClockHistory {
        self.with_period(start_ms, offset_ms, offset_ms.abs_diff(self.offset_ms()) <= MAX_DOWNTIME_MS)
    }

    fn with_period(&self, start_ms: u64, offset_ms: i64, is_downtime: bool) -> ClockHistory {
        let mut next = self.0.clone();
        let size_ms = offset_ms.abs_diff(self.offset_ms());
        if offset_ms > self.offset_ms() {
            next.add_unconfirmed(wire::UnconfirmedJump { start_ms, size_ms, is_downtime });
        } else {
            next.undo_unconfirmed(size_ms);
        }

        if next.periods.is_empty() {
            next.periods.push(wire::ClockPeriod::default());
        }
        next.periods.push(wire::ClockPeriod { start_ms: start_ms.max(self.last_jump_ms()), offset_ms });
        next.confirmed_offset_ms = next.confirmed_offset_ms.min(offset_ms);
        next.revision += 1;

        if next.periods.len() > MAX_PERIODS {
            let oldest = next.periods.remove(0);
            let end_ms = next.periods[0].start_ms.saturating_add_signed(oldest.offset_ms);
            next.dropped_until_ms = next.dropped_until_ms.max(end_ms.saturating_add(JUMP_MARGIN_MS));
        }
        ClockHistory(next)
    }

    /// Returns the history in which the present offset is confirmed.
    pub fn with_confirmation(&self) -> ClockHistory {
        let mut next = self.0.clone();
        next.confirmed_offset_ms = self.offset_ms();
        next.unconfirmed_jumps.clear();
        next.revision += 1;
        ClockHistory(next)
    }

    /// Returns the history in which the oldest downtime is confirmed that lies far enough before the physical time
    /// `physical_ms`; `None` if there is no such downtime.
    pub fn with_old_downtime_confirmed(&self, physical_ms: u64) -> Option<ClockHistory> {
        let is_old_downtime = |jump: &wire::UnconfirmedJump| {
            jump.is_downtime && physical_ms.saturating_sub(jump.start_ms) >= jump.size_ms.max(MIN_CONFIRMATION_MS)
        };
        let index = self.0.unconfirmed_jumps.iter().position(is_old_downtime)?;

        let mut next = self.0.clone();
        let jump = next.unconfirmed_jumps.remove(index);
        next.confirmed_offset_ms = next.confirmed_offset_ms.saturating_add_unsigned(jump.size_ms);
        next.revision += 1;
        Some(ClockHistory(next))
    }
}

impl wire::ClockHistory {
    /// If the list is full, the newest jump joins `jump`, and so waits longer.
    fn add_unconfirmed(&mut self, mut jump: wire::UnconfirmedJump) {
        if self.unconfirmed_jumps.len() >= MAX_PERIODS
            && let Some(newest) = self.unconfirmed_jumps.pop()
        {
            jump.size_ms = jump.size_ms.saturating_add(newest.size_ms);
            jump.is_downtime &= newest.is_downtime;
        }
        self.unconfirmed_jumps.push(jump);
    }

    /// Takes a jump back off the unconfirmed jumps, the newest first.
    fn undo_unconfirmed(&mut self, mut back_ms: u64) {
        for jump in self.unconfirmed_jumps.iter_mut().rev() {
            let undone_ms = jump.size_ms.min(back_ms);
            jump.size_ms -= undone_ms;
            back_ms -= undone_ms;
        }
        self.unconfirmed_jumps.retain(|jump| jump.size_ms > 0);
    }
}

impl wire::ClockPeriod {
    fn physical_ms(&self, unix_ms: u64) -> u64 {
        unix_ms.saturating_add_signed(self.offset_ms.saturating_neg())
    }
}

/// Returns the first timestamp of a millisecond. A time beyond the range of timestamps is after all of them.
fn first_timestamp(physical_ms: u64) -> Timestamp {
    if physical_ms > Timestamp::MAX.physical_ms() {
        return Timestamp::MAX;
    }
    Timestamp::new(physical_ms, 0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: u64 = 3_600_000;

    fn at(physical_ms: u64) -> Timestamp {
        Timestamp::new(physical_ms, 0)
    }

    #[test]
    fn a_time_that_was_shown_twice_or_never_is_refused() {
        let back = ClockHistory::default().with_jump(10 * HOUR, -(HOUR as i64));
        assert_eq!(back.timestamp_at(8 * HOUR), Ok(at(8 * HOUR)));
        assert_eq!(back.timestamp_at(11 * HOUR), Ok(at(12 * HOUR)));
        let twice = back.timestamp_at(10 * HOUR - 1).unwrap_err();
        assert_eq!(twice.candidates, [at(10 * HOUR - 1), at(11 * HOUR - 1)]);

        let forward = ClockHistory::default().with_jump(10 * HOUR, 2 * HOUR as i64);
        assert_eq!(forward.timestamp_at(13 * HOUR), Ok(at(11 * HOUR)));
        assert_eq!(forward.timestamp_at(11 * HOUR).unwrap_err().candidates, [at(10 * HOUR), at(11 * HOUR)]);
    }

    #[test]
    fn confirmed_time_keeps_the_least_offset() {
        let forward = ClockHistory::default().with_jump(10 * HOUR, HOUR as i64);
        assert_eq!(forward.confirmed_unix_ms(at(11 * HOUR)), 11 * HOUR);
        assert_eq!(forward.with_confirmation().confirmed_unix_ms(at(11 * HOUR)), 12 * HOUR);
        assert_eq!(forward.with_jump(11 * HOUR, 0).unconfirmed_jump_ms(), 0);

        let back_and_right = ClockHistory::default().with_jump(10 * HOUR, -(HOUR as i64)).with_jump(11 * HOUR, 0);
        assert_eq!(back_and_right.unconfirmed_jump_ms(), HOUR);
    }

    #[test]
    fn a_machine_that_is_off_at_night_and_on_weekends_has_a_bounded_lag_and_no_alarm() {
        let mut history = ClockHistory::default();
        for workday in 1..500 {
            let physical_ms = workday * 8 * HOUR;
            while let Some(next) = history.with_old_downtime_confirmed(physical_ms) {
                history = next;
            }

            let downtime_ms = if workday % 5 == 0 { 64 * HOUR } else { 16 * HOUR };
            history = history.with_downtime(physical_ms, history.offset_ms() + downtime_ms as i64);
            assert!((downtime_ms..8 * 24 * HOUR).contains(&history.unconfirmed_jump_ms()));
            assert_eq!(history.suspect_jump_ms(), 0);
        }
    }

    #[test]
    fn a_large_jump_is_no_downtime_and_waits_for_an_operator() {
        let size_ms = 40 * 24 * HOUR;
        let ahead = ClockHistory::default().with_downtime(HOUR, size_ms as i64);
        assert_eq!(ahead.suspect_jump_ms(), size_ms);
        assert_eq!(ahead.with_old_downtime_confirmed(u64::MAX), None);

        let right_again = ahead.with_jump(2 * HOUR, 0);
        assert_eq!(right_again.suspect_jump_ms(), 0);
        assert_eq!(right_again.with_old_downtime_confirmed(u64::MAX), None);
    }

    proptest! {
        #[test]
        fn a_microsecond_parts_the_timestamps_before_it_from_those_after_it(ts in 1u64 << 40..1 << 60) {
            let history = ClockHistory::default();
            let unix_us = Timestamp(ts).physical_us();
            prop_assert!(history.timestamp_at_micros(unix_us).unwrap() >= Timestamp(ts));
            prop_assert!(history.timestamp_at_micros(unix_us - 1).unwrap() < Timestamp(ts));
        }

        /// The time of a timestamp leads back to it or is refused, also after its period has been dropped.
        #[test]
        fn a_time_is_exact_or_refused(
            jumps in prop::collection::vec((1..HOUR, -9_000_000..9_000_000i64), 0..2 * MAX_PERIODS),
        ) {
            let mut history = ClockHistory::default();
            let mut start_ms = 100 * HOUR;
            let mut times = vec![(at(start_ms - 1), start_ms - 1)];
            for (length_ms, offset_ms) in jumps {
                history = history.with_jump(start_ms, offset_ms);
                prop_assert_eq!(history.suspect_jump_ms(), history.unconfirmed_jump_ms());
                let ts = at(start_ms + length_ms / 2);
                times.push((ts, history.unix_ms(ts)));
                start_ms += length_ms;
            }

            for (ts, unix_ms) in times {
                match history.timestamp_at(unix_ms) {
                    Ok(answer) => prop_assert_eq!(answer, ts),
                    Err(refusal) => prop_assert!(!refusal.candidates.is_empty()),
                }
            }
        }
    }
}
