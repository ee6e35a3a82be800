//! Computes the CPU usage of this process from readings that the caller passes in. This module does no I/O.

use std::time::Duration;

use raftstore::Instant;

/// The usage is averaged over at least this time, so that one large statement does not make PD move leaders.
const WINDOW: Duration = Duration::from_secs(10);

/// Measures the share of the available CPU cores that the process has used lately.
#[derive(Default)]
pub struct CpuMeter {
    window_start: Option<(Instant, Duration)>,
    percent: u32,
}

impl CpuMeter {
    /// Returns the usage in the last complete window, in percent. It exceeds 100 if the process takes more cores than
    /// it counts as its own. `used` is the current reading of a [`crate::CpuProbe`].
    pub fn percent(&mut self, now: Instant, used: Duration) -> u32 {
        let (since, before) = *self.window_start.get_or_insert((now, used));
        if now.since(since) >= WINDOW {
            let share = used.saturating_sub(before).div_duration_f64(now.since(since));
            self.window_start = Some((now, used));
            self.percent = (share * 100.0).round() as u32;
        }
        self.percent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_is_that_of_the_last_whole_window() {
        let mut meter = CpuMeter::default();
        let mut percent = |now, used| meter.percent(Instant(Duration::from_secs(now)), Duration::from_secs(used));
        assert_eq!(
            [percent(5, 3), percent(10, 8), percent(15, 12), percent(20, 12), percent(25, 13), percent(35, 28)],
            [0, 0, 90, 90, 10, 150]
        );
    }
}
