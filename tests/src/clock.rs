//! Wrong wall clocks for real processes, by a preloaded library (`tests/shim/clock.c`). Monotonic clocks stay right.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::shim;

/// One minute, as an argument of [`ShiftedClock::set`].
pub const MINUTE_MS: i64 = 60_000;
/// One hour, as an argument of [`ShiftedClock::set`].
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
/// One day, as an argument of [`ShiftedClock::set`].
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// The wall clock of one machine. It is right until [`ShiftedClock::set`] is called.
pub struct ShiftedClock {
    library: PathBuf,
    shift_file: PathBuf,
}

impl ShiftedClock {
    /// Compiles the library into `dir`. `name` identifies the machine.
    pub fn new(dir: &Path, name: &str) -> ShiftedClock {
        ShiftedClock { library: shim::compile(dir, "clock"), shift_file: dir.join(format!("{name}.clock")) }
    }

    /// Makes `command` run by this clock.
    pub fn preload(&self, command: &mut Command) {
        shim::preload(command, &self.library);
        command.env("FLAREDB_CLOCK_SHIFT", &self.shift_file);
    }

    /// Puts the clock `ms` milliseconds ahead of the true time, or behind it if negative. Running processes follow
    /// within a millisecond.
    pub fn set(&self, ms: i64) {
        shim::write_control_file(&self.shift_file, &ms.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::output;

    #[test]
    fn a_process_sees_the_shifted_time() {
        let dir = tempfile::tempdir().unwrap();
        let clock = ShiftedClock::new(dir.path(), "n1");
        let unix_ms = || {
            let mut date = Command::new("date");
            clock.preload(date.arg("+%s%3N"));
            output(&mut date).unwrap().parse::<i64>().unwrap()
        };
        let true_ms = unix_ms();

        for shift_ms in [40 * DAY_MS, -HOUR_MS - 999, 0] {
            clock.set(shift_ms);
            assert!((0..MINUTE_MS).contains(&(unix_ms() - shift_ms - true_ms)), "{shift_ms}");
        }
    }
}
