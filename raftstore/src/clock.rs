//! The monotonic clock that leases are measured on, and the pauses that it hides.
//!
//! A hypervisor may stop a guest's monotonic clock with the guest. A lease would then outlast its end by the length of
//! the pause. If the wall clock has gone on, its lead over the monotonic clock shows that:
//!
//! ```text
//!   true time    ├── lease ──┤    another node takes over
//!   monotonic    ├── lea                                    se ──┤
//!   wall's lead  ───────┘ paused                            └─ larger: no lease from before this moment counts
//! ```
//!
//! A pause cannot be told from a wall clock that was set forward. So the two sides of a lease use different readings:
//!
//! - The *holder* checks it with [`MonotonicClock::lease_time`]. After a step it only has to ask the grantor again.
//! - Whoever *waits it out* uses [`MonotonicClock::now`], so no wall clock hurries an election or a write.
//!
//! Each check reads both clocks, because a background task would notice a pause only after the first stale read.
//!
//! Linux derives all clocks of `clock_gettime` from one counter, so the wall clock shows a pause only once somebody has
//! set it. The real-time clock (RTC) is a device of the hypervisor, and usually goes on. It counts whole seconds, and
//! each reading leaves the guest, so a check reads it only if the last reading is some milliseconds old.

use std::{
    ops::Add,
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::Mutex;

/// A change of the wall clock's lead up to this many ns is no step. The shortest lease, a read lease, has a margin of
/// 2.6 ms. A time service's slewing changes no lead, because Linux applies it to both clocks.
const MAX_LEAD_CHANGE_NS: i64 = 1_000_000;
/// The shortest time between two readings of the RTC.
const RTC_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// The time between two readings of a slow RTC, in durations of a reading.
const RTC_INTERVAL_IN_READINGS: u32 = 100;
/// The time until the next reading of an RTC that is missing or has failed.
const RTC_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A reading of a clock that never steps back and does not stop while the machine is suspended
/// (CLOCK_BOOTTIME). Only comparable within one store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(pub Duration);

impl Instant {
    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Instant) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the instant `duration` earlier, or the clock's zero.
    pub fn earlier_by(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_sub(duration))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, d: Duration) -> Instant {
        Instant(self.0 + d)
    }
}

/// A source of `Instant`s. The simulator provides a virtual one.
pub trait MonotonicClock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Instant;

    /// Returns the current time for the holder of a lease. The default is for a clock that hides no pause.
    fn lease_time(&self) -> LeaseTime {
        LeaseTime { now: self.now(), resumed_at: Instant::default() }
    }
}

/// The time by which the holder of a lease judges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTime {
    /// The reading of the monotonic clock.
    pub now: Instant,
    /// When the last possible pause was noticed. The monotonic clock has kept its pace since then.
    pub resumed_at: Instant,
}

impl LeaseTime {
    /// Returns whether the monotonic clock has counted all the time since `start`.
    #[inline]
    pub fn is_unpaused_since(self, start: Instant) -> bool {
        self.resumed_at <= start
    }

    /// Returns whether a lease that counts from `start` until `end` still holds.
    pub fn is_within(self, start: Instant, end: Instant) -> bool {
        self.now < end && self.is_unpaused_since(start)
    }
}

/// One reading of the RTC, and the monotonic times around it.
#[derive(Clone, Copy, Debug)]
struct RtcReading {
    seconds: u64,
    began_at: Instant,
    ended_at: Instant,
}

impl RtcReading {
    fn duration(self) -> Duration {
        self.ended_at.since(self.began_at)
    }

    /// Returns whether the RTC has gained more since `earlier` than its rounding explains.
    fn shows_pause_since(self, earlier: RtcReading) -> bool {
        let least_elapsed = Duration::from_secs(self.seconds.saturating_sub(earlier.seconds).saturating_sub(1));
        least_elapsed > self.ended_at.since(earlier.began_at)
    }
}

/// Notices when the wall clock or the RTC steps ahead of the monotonic clock. Its first reading counts as such a step.
#[derive(Debug)]
pub struct PauseDetector {
    /// The wall clock minus the monotonic clock, as of the last step in either direction.
    wall_lead_ns: AtomicI64,
    resumed_at_ns: AtomicU64,
    rtc_due_at_ns: AtomicU64,
    last_rtc_reading: Mutex<Option<RtcReading>>,
}

impl Default for PauseDetector {
    fn default() -> Self {
        PauseDetector::new()
    }
}

impl PauseDetector {
    /// Creates a detector that has read no clock yet.
    pub const fn new() -> Self {
        PauseDetector {
            wall_lead_ns: AtomicI64::new(i64::MIN),
            resumed_at_ns: AtomicU64::new(0),
            rtc_due_at_ns: AtomicU64::new(0),
            last_rtc_reading: Mutex::new(None),
        }
    }

    /// Like [`PauseDetector::read`], but also reads the RTC if that is due. `rtc` returns seconds since any fixed date.
    pub fn read_with_rtc(
        &self,
        rtc: &dyn Fn() -> Option<u64>,
        wall: &dyn Fn() -> Duration,
        monotonic: &dyn Fn() -> Instant,
    ) -> LeaseTime {
        let time = self.read(wall, monotonic);
        if (time.now.0.as_nanos() as u64) < self.rtc_due_at_ns.load(Ordering::Acquire) {
            return time;
        }

        self.check_rtc(rtc, monotonic);
        self.read(wall, monotonic)
    }

    #[cold]
    fn check_rtc(&self, rtc: &dyn Fn() -> Option<u64>, monotonic: &dyn Fn() -> Instant) {
        // A device that hangs must hold up only one thread.
        let Some(mut last_reading) = self.last_rtc_reading.try_lock() else { return };
        let began_at = monotonic();
        let seconds = rtc();
        let ended_at = monotonic();
        let schedule = |interval: Duration| {
            self.rtc_due_at_ns.store((ended_at + interval).0.as_nanos() as u64, Ordering::Release);
        };
        let Some(seconds) = seconds else { return schedule(RTC_RETRY_INTERVAL) };

        let reading = RtcReading { seconds, began_at, ended_at };
        let earlier = last_reading.replace(reading).unwrap_or(reading);
        if reading.shows_pause_since(earlier) {
            self.resumed_at_ns.fetch_max(ended_at.0.as_nanos() as u64, Ordering::AcqRel);
        }

        // A single slow reading may be that of a preempted thread.
        let cost = reading.duration().min(earlier.duration());
        schedule((cost * RTC_INTERVAL_IN_READINGS).max(RTC_INTERVAL_MIN));
    }

    /// Reads the two clocks, which must have the same pace. `wall` is the time since any fixed date.
    pub fn read(&self, wall: &dyn Fn() -> Duration, monotonic: &dyn Fn() -> Instant) -> LeaseTime {
        // In this order, a delay between the readings makes the lead seem smaller, and never looks like a pause.
        let wall_time = wall();
        let now = monotonic();
        let lead_at = |wall_time: Duration| (wall_time.as_nanos() as i64).wrapping_sub(now.0.as_nanos() as i64);
        let lead_ns = lead_at(wall_time);

        let known_lead_ns = self.wall_lead_ns.load(Ordering::Acquire);
        let has_shrunk = |lead_ns: i64| lead_ns.saturating_sub(known_lead_ns) < -MAX_LEAD_CHANGE_NS;
        if lead_ns.saturating_sub(known_lead_ns) > MAX_LEAD_CHANGE_NS {
            // The pause is recorded first, so that a thread that sees the new lead sees it too.
            self.resumed_at_ns.fetch_max(now.0.as_nanos() as u64, Ordering::AcqRel);
            self.wall_lead_ns.store(lead_ns, Ordering::Release);
        } else if has_shrunk(lead_ns) && has_shrunk(lead_at(wall())) {
            // The second reading rules a delay out. A step back ends no lease, but must not hide a later pause.
            self.wall_lead_ns.store(lead_ns, Ordering::Release);
        }

        LeaseTime { now, resumed_at: Instant(Duration::from_nanos(self.resumed_at_ns.load(Ordering::Acquire))) }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    /// Returns when the last pause was noticed, after each pair of a monotonic and a wall time in ms.
    fn resumptions<const N: usize>(readings: [(u64, u64); N]) -> [u128; N] {
        let detector = PauseDetector::new();
        readings.map(|(now, wall)| detector.read(&|| at(wall).0, &|| at(now)).resumed_at.0.as_millis())
    }

    #[test]
    fn only_a_step_ahead_is_a_pause() {
        assert_eq!(resumptions([(10, 5010), (20, 5020), (30, 9030), (40, 9040)]), [10, 10, 30, 30]);
        assert_eq!(resumptions([(10, 5010), (20, 1020), (30, 1030)]), [10, 10, 10]);
    }

    #[test]
    fn neither_a_step_back_nor_small_steps_hide_a_pause() {
        assert_eq!(resumptions([(10, 5010), (20, 1020), (30, 3030)]), [10, 10, 30]);
        assert_eq!(resumptions([(10, 5010), (20, 5021), (30, 5032)]), [10, 10, 30]);
    }

    #[test]
    fn a_delay_between_the_readings_is_no_pause() {
        let detector = PauseDetector::new();
        let now_ms = Cell::new(10);
        let read = |delay_ms| {
            let delayed_reading = || {
                now_ms.set(now_ms.get() + delay_ms);
                at(now_ms.get())
            };
            detector.read(&|| at(now_ms.get() + 5000).0, &delayed_reading).resumed_at
        };
        assert_eq!([read(0), read(500), read(0)], [at(10); 3]);
    }

    /// Like [`resumptions`], for pairs of a monotonic time in ms and the RTC's seconds. The wall clock shows no pause.
    fn rtc_resumptions<const N: usize>(readings: [(u64, Option<u64>); N]) -> [u128; N] {
        let detector = PauseDetector::new();
        readings.map(|(now, rtc)| detector.read_with_rtc(&|| rtc, &|| at(now).0, &|| at(now)).resumed_at.0.as_millis())
    }

    #[test]
    fn the_rtc_shows_a_pause_that_has_stopped_the_wall_clock_too() {
        assert_eq!(rtc_resumptions([(10, Some(7)), (20, Some(9)), (30, Some(9))]), [10, 20, 20]);
        assert_eq!(rtc_resumptions([(10, Some(7)), (20, Some(8)), (1120, Some(10))]), [10; 3], "its rounding");
        assert_eq!(rtc_resumptions([(10, Some(7)), (20, Some(2)), (30, Some(5))]), [10, 10, 30], "it was set back");
        assert_eq!(rtc_resumptions([(10, Some(7)), (20, None), (60_020, Some(99))]), [10, 10, 60_020]);
    }

    #[test]
    fn a_slow_or_missing_rtc_is_read_rarely() {
        let readings_in_a_second = |reading_ms: u64, seconds: Option<u64>| {
            let detector = PauseDetector::new();
            let now_ms = Cell::new(0);
            let count = Cell::new(0);
            let rtc = || {
                count.set(count.get() + 1);
                now_ms.set(now_ms.get() + reading_ms);
                seconds
            };
            while now_ms.get() < 1000 {
                detector.read_with_rtc(&rtc, &|| at(now_ms.get()).0, &|| at(now_ms.get()));
                now_ms.set(now_ms.get() + 1);
            }
            count.get()
        };

        assert_eq!(readings_in_a_second(0, Some(7)), 100);
        assert_eq!(readings_in_a_second(2, Some(7)), 5);
        assert_eq!(readings_in_a_second(0, None), 1);
    }

    #[test]
    fn a_lease_ends_at_its_end_or_with_a_pause() {
        let time = LeaseTime { now: at(50), resumed_at: at(20) };
        assert!(time.is_within(at(20), at(51)));
        assert!(!time.is_within(at(20), at(50)));
        assert!(!time.is_within(at(19), at(1000)));
    }
}
