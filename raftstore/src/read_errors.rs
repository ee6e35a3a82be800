//! Reads that the disk has failed, as opposed to bytes that were read and are wrong.
//!
//! A failed read says nothing about the file: shared storage may be away for a while, on all nodes at once. So it is
//! repeated with back-off, and counts as damage only when it has lasted for minutes.

use std::{io, time::Duration};

use parking_lot::Mutex;

use crate::Backoff;

/// The pauses between the attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
/// The sum of the pauses from which on an error is lasting.
const PATIENCE: Duration = Duration::from_secs(300);
/// For how many calls of [`ReadErrors::tick`] an error is recent.
const RECENT_TICKS: u32 = 10;

/// Returns whether `error` comes from the device or its file system, and not from the process or the file's name.
pub fn is_device_error(error: &io::Error) -> bool {
    const CODES: [i32; 12] = [
        libc::EIO,
        libc::ENXIO,
        libc::ENODEV,
        libc::ENODATA,
        libc::ENOLINK,
        libc::ENOTCONN,
        libc::EHOSTDOWN,
        libc::EREMOTEIO,
        libc::ESTALE,
        libc::ETIMEDOUT,
        libc::EBADMSG,
        libc::EUCLEAN,
    ];
    error.raw_os_error().is_some_and(|code| CODES.contains(&code))
}

/// The back-off of a read that fails. It counts attempts and reads no clock, so it can be carried across a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadRetry {
    /// How many attempts have failed.
    pub failures: u32,
}

impl ReadRetry {
    /// Counts a failed attempt, and returns the pause before the next one.
    pub fn fail(&mut self) -> Duration {
        let pause = BACKOFF.pause_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Returns whether the attempts have failed for so long that the file counts as damaged.
    pub fn is_lasting(self) -> bool {
        (0..self.failures).map(|failures| BACKOFF.pause_after(failures)).sum::<Duration>() >= PATIENCE
    }
}

#[derive(Debug, Default)]
struct ErrorHistory {
    total: u64,
    recent_reason: Option<String>,
    quiet_ticks: u32,
}

/// The reads of a store's files that have failed in this process.
#[derive(Debug, Default)]
pub struct ReadErrors(Mutex<ErrorHistory>);

impl ReadErrors {
    /// Records a failed read. The first of a series is logged.
    pub fn record(&self, reason: &str) {
        let mut history = self.0.lock();
        if history.recent_reason.is_none() {
            tracing::warn!(reason, "the disk fails reads, which are tried again");
        }

        history.total += 1;
        history.recent_reason = Some(reason.into());
        history.quiet_ticks = 0;
    }

    /// Lets the last error age. Call it every second.
    pub fn tick(&self) {
        let mut history = self.0.lock();
        history.quiet_ticks = history.quiet_ticks.saturating_add(1);
        if history.quiet_ticks >= RECENT_TICKS {
            history.recent_reason = None;
        }
    }

    /// Returns the reason of the last error, if that was in the last ten ticks.
    pub fn recent(&self) -> Option<String> {
        self.0.lock().recent_reason.clone()
    }

    /// Returns the number of failed reads.
    pub fn total(&self) -> u64 {
        self.0.lock().total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_lasting_only_after_minutes_of_short_pauses() {
        let mut retry = ReadRetry::default();
        let mut pauses = Vec::new();
        while !retry.is_lasting() {
            pauses.push(retry.fail());
        }

        assert_eq!(Vec::from_iter(pauses[..6].iter().map(Duration::as_millis)), [250, 500, 1000, 2000, 4000, 4000]);
        assert_eq!(pauses.iter().sum::<Duration>().as_secs(), 303);
    }

    #[test]
    fn an_error_is_recent_until_the_reads_have_worked_for_a_while() {
        let errors = ReadErrors::default();
        for _ in 0..2 {
            errors.record("EIO");
            (1..RECENT_TICKS).for_each(|_| errors.tick());
            assert_eq!(errors.recent().as_deref(), Some("EIO"));
        }

        errors.tick();
        assert_eq!(errors.recent(), None);
        assert_eq!(errors.total(), 2);
    }
}
