//! Waits for conditions with a deadline, instead of sleeping for a fixed time.

use std::{future::Future, time::Duration};

use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout_at};

/// The interval at which a condition is polled. It is much shorter than a Raft election, but longer than a typical
/// check takes.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A long wait polls less often, because a probe may start a process: it pauses for its age divided by this.
const AGE_PER_PAUSE: u32 = 10;
/// The longest such pause.
const MAX_PAUSE: Duration = Duration::from_millis(400);

/// Measures real time.
pub struct Stopwatch(Instant);

impl Stopwatch {
    /// Creates a stopwatch that measures the time from now on.
    pub fn start() -> Stopwatch {
        Stopwatch(now())
    }
    /// Returns the time since the start.
    pub fn elapsed(&self) -> Duration {
        now().duration_since(self.0)
    }
}

#[allow(clippy::disallowed_methods, reason = "real processes run on real time")]
fn now() -> Instant {
    Instant::now()
}

/// Limits a retry loop to one attempt per `POLL_INTERVAL`.
pub struct Pacer(tokio::time::Interval);

impl Pacer {
    /// Creates a pacer that allows the first attempt at once.
    pub fn start() -> Pacer {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Pacer(ticks)
    }
    /// Waits until the next attempt is due.
    pub async fn next(&mut self) {
        self.0.tick().await;
    }
}

/// Polls `probe` until it returns `Ok`. After `limit`, panics with `description` and the last error.
pub async fn until<T, F>(description: &str, limit: Duration, mut probe: impl FnMut() -> F) -> T
where
    F: Future<Output = anyhow::Result<T>>,
{
    let began = now();
    let deadline = began + limit;
    let mut next_probe_at = began;
    let mut last_error = "the first probe did not answer".to_string();

    loop {
        let attempt = async {
            sleep_until(next_probe_at).await;
            probe().await
        };
        match timeout_at(deadline, attempt).await {
            Ok(Ok(value)) => return value,
            Ok(Err(error)) => last_error = format!("{error:#}"),
            Err(_) => panic!("{description}: not within {limit:?}; last: {last_error}"),
        }
        next_probe_at = now() + (now().duration_since(began) / AGE_PER_PAUSE).clamp(POLL_INTERVAL, MAX_PAUSE);
    }
}
