//! Keeps a resource group to its CPU limit, by delaying the start of its transactions. Pure logic, without I/O.
//!
//! What a transaction costs is known only afterwards, so two conditions must hold for a start:
//!
//! - The CPU time that the group has used is paid for, at the rate of its limit.
//! - The last start lies back by most of what an average transaction takes to pay for. Otherwise all waiting sessions
//!   would start together as soon as the debt is paid.
//!
//! That fails if the debt comes from long statements or from open transactions. They would go on, and no other
//! transaction of the group would ever start. A rate limiter whose debt lasts is *stalled*. Each session then waits
//! before each statement, and only for the CPU time that it has used itself.

use std::time::Duration;

use kv::Instant;

/// The credit that a group can save up, as time at the rate of its limit. It evens out the noise of the measurement.
const MAX_CREDIT: Duration = Duration::from_millis(20);
/// The most that starts may fall behind their schedule and still catch up. Timers are about this coarse.
const MAX_BURST: Duration = Duration::from_millis(2);
/// The longest time for which a group must wait after one start. Further debt is forgiven.
const MAX_DEBT: Duration = Duration::from_secs(2);
/// The part of an average transaction's cost by which starts are spaced.
const SPACING: f64 = 0.75;
/// The weight that earlier transactions keep in the average cost after a period. A period may see only one.
const DECAY: f64 = 0.8;
/// A limiter is stalled once it has been in debt for this long without a break.
pub(super) const STALLED_AFTER: Duration = Duration::from_millis(100);
/// The sessions that wait in a stalled limiter share this part of its limit, so that they do not add to the debt.
const STALLED_SHARE: f64 = 0.5;
/// The most CPU time for which one statement waits in a stalled limiter. The queue for CPU slots slows longer ones.
const MAX_OWN_COST: Duration = Duration::from_millis(250);

/// The CPU rate limiter of one group, while it has a limit.
#[derive(Debug)]
pub(super) struct RateLimiter {
    /// The limit, in CPU time per second; above 0.
    cores: f64,
    /// The group's CPU time that `paid_at` includes.
    settled: Duration,
    /// When the CPU time that was used will be paid for.
    paid_at: Instant,
    /// When the group was last seen without debt.
    solvent_at: Instant,
    next_start_at: Instant,
    /// The CPU time and the number of recent transactions, as exponentially decaying sums.
    recent_time: Duration,
    recent_starts: f64,
    /// The CPU time of an average transaction; zero until it is known.
    mean_cost: Duration,
    /// Whether the group has used CPU time in this period.
    has_run: bool,
    has_delayed: bool,
}

impl RateLimiter {
    /// Creates a limiter of `cores` for a group whose CPU time so far is `used`.
    pub fn new(cores: f64, used: Duration, now: Instant) -> Self {
        RateLimiter {
            cores,
            settled: used,
            paid_at: now,
            solvent_at: now,
            next_start_at: now,
            recent_time: Duration::ZERO,
            recent_starts: 0.0,
            mean_cost: Duration::ZERO,
            has_run: false,
            has_delayed: false,
        }
    }

    pub fn cores(&self) -> f64 {
        self.cores
    }

    /// Changes the limit. The rest of the debt is paid at the new rate.
    pub fn set_cores(&mut self, cores: f64, now: Instant) {
        for time in [&mut self.paid_at, &mut self.next_start_at].into_iter().filter(|time| **time > now) {
            *time = now + time.since(now).mul_f64(self.cores / cores).min(MAX_DEBT);
        }
        self.cores = cores;
    }

    /// Starts a transaction, or returns how long it must wait before it asks again. `used` is the group's CPU time.
    pub fn try_start(&mut self, used: Duration, now: Instant) -> Result<(), Duration> {
        self.settle(used, now);
        let ready_at = self.paid_at.max(self.next_start_at);
        if ready_at > now {
            self.has_delayed = true;
            return Err(ready_at.since(now));
        }

        let spacing = self.mean_cost.mul_f64(SPACING / self.cores).min(MAX_DEBT);
        self.next_start_at = self.next_start_at.max(Instant(now.0.saturating_sub(MAX_BURST))) + spacing;
        self.count_start();
        Ok(())
    }

    /// Counts a transaction for the average cost. [`RateLimiter::try_start`] counts those that it starts.
    pub fn count_start(&mut self) {
        self.recent_starts += 1.0;
    }

    /// Returns how long a session must wait for its own `cost`, as one of `waiters`; `None` unless the limiter is
    /// stalled. `used` is the group's CPU time.
    pub fn own_delay(&mut self, cost: Duration, waiters: u32, used: Duration, now: Instant) -> Option<Duration> {
        self.settle(used, now);
        let cores_per_waiter = self.cores * STALLED_SHARE / f64::from(waiters.max(1));
        (now.since(self.solvent_at) >= STALLED_AFTER).then(|| cost.min(MAX_OWN_COST).div_f64(cores_per_waiter))
    }

    /// Ends a period of the controller. Returns whether the limit has held the group back in it.
    pub fn end_period(&mut self, used: Duration, now: Instant) -> bool {
        self.settle(used, now);
        // The cost must outlast a debt, during which nothing runs.
        if std::mem::take(&mut self.has_run) {
            self.mean_cost = self.recent_time.div_f64(self.recent_starts.max(1.0));
            self.recent_time = self.recent_time.mul_f64(DECAY);
            self.recent_starts *= DECAY;
        }
        std::mem::take(&mut self.has_delayed) || self.is_in_debt(now)
    }

    /// Returns whether the group has used more than its limit allows.
    pub fn is_in_debt(&self, now: Instant) -> bool {
        self.paid_at > now
    }

    fn settle(&mut self, used: Duration, now: Instant) {
        let time = used.saturating_sub(self.settled);
        self.settled += time;
        self.recent_time += time;
        self.has_run |= !time.is_zero();

        // A transaction may be charged only at its end, so the time since its start is credit too.
        let credit = MAX_CREDIT + self.mean_cost.div_f64(self.cores).min(MAX_DEBT);
        let earliest = Instant(now.0.saturating_sub(credit));
        self.paid_at = (self.paid_at.max(earliest) + time.div_f64(self.cores)).min(now + MAX_DEBT);
        if !self.is_in_debt(now) {
            self.solvent_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Lets 64 sessions run transactions of `cost` for 20 s, each charged `latency` after its start. Returns the cores
    /// that they used, and the most that ran at once, both in the last 10 s.
    fn simulate(cores: f64, cost: Duration, latency: Duration) -> (f64, usize) {
        let mut limiter = RateLimiter::new(cores, Duration::ZERO, Instant::default());
        let mut running = VecDeque::new();
        let mut used = Duration::ZERO;
        let mut used_at_half = Duration::ZERO;
        let mut most_running = 0;
        for ms in 1..=20_000 {
            let now = Instant(Duration::from_millis(ms));
            while running.pop_front_if(|ends_at| *ends_at <= now).is_some() {
                used += cost;
            }
            while running.len() < 64 && limiter.try_start(used, now).is_ok() {
                running.push_back(now + latency);
            }

            if ms.is_multiple_of(100) {
                limiter.end_period(used, now);
            }
            if ms == 10_000 {
                used_at_half = used;
                most_running = 0;
            }
            most_running = most_running.max(running.len());
        }
        ((used - used_at_half).as_secs_f64() / 10.0, most_running)
    }

    #[test]
    fn a_group_gets_its_limit_without_bursts() {
        for (cost_us, latency_ms) in [(30, 1), (300, 3), (5_000, 10), (50_000, 100)] {
            let (cores, most_running) =
                simulate(0.5, Duration::from_micros(cost_us), Duration::from_millis(latency_ms));
            assert!((0.45..0.55).contains(&cores), "{cost_us} µs: {cores} cores");
            assert!(most_running < 64, "{cost_us} µs: {most_running} at once");
        }
    }

    #[test]
    fn in_a_lasting_debt_each_session_waits_for_its_own_cost() {
        let ms = Duration::from_millis;
        let at = |time| Instant(ms(time));
        let mut limiter = RateLimiter::new(0.5, Duration::ZERO, at(1000));

        // A long statement uses a whole core.
        assert_eq!(limiter.own_delay(ms(1), 1, ms(50), at(1050)), None, "the debt may still be paid");
        assert!(limiter.try_start(ms(200), at(1200)).is_err());
        assert_eq!(limiter.own_delay(Duration::ZERO, 8, ms(200), at(1200)), Some(Duration::ZERO));
        assert_eq!(limiter.own_delay(ms(125), 8, ms(200), at(1200)), Some(ms(4000)));
        assert_eq!(limiter.own_delay(ms(60_000), 1, ms(200), at(1200)), Some(ms(1000)));

        assert_eq!(limiter.own_delay(ms(125), 8, ms(200), at(2000)), None, "the debt is paid");
    }

    #[test]
    fn neither_credit_nor_debt_grows_without_bound() {
        let at = |seconds| Instant(Duration::from_secs(seconds));
        let mut limiter = RateLimiter::new(1.0, Duration::ZERO, at(0));
        assert_eq!(limiter.try_start(MAX_CREDIT, at(100)), Ok(()));
        assert_eq!(limiter.try_start(MAX_CREDIT * 2, at(100)), Err(MAX_CREDIT));
        assert_eq!(limiter.try_start(Duration::from_secs(3600), at(100)), Err(MAX_DEBT));

        limiter.set_cores(2.0, at(100));
        assert_eq!(limiter.try_start(Duration::from_secs(3600), at(100)), Err(MAX_DEBT / 2));
    }
}
