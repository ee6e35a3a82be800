//! Runs a workload's sessions until the time is up, failing over between servers, and then reads the final state.

use std::time::Duration;

use anyhow::{Context, bail};
use futures::future::join_all;
use isolation_checker::{Level, Outcome, Transaction};
use kv::Clock;
use platform::clock::{SystemClock, Tasks};
use raftstore::{Instant, MonotonicClock};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio_postgres::{Config, Error, Row};

use super::{
    loads::Load,
    recorder::HistoryRecorder,
    session::{Session, TransactionAttempt, parse_dsn},
};

/// The delay between connection attempts when no server answers.
pub(super) const CONNECT_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// How long to wait for any server to become available, before and after the run.
const PATIENCE: Duration = Duration::from_secs(60);

/// The concurrency, duration, rate and random seed of a run.
pub(super) struct LoadOptions {
    pub(super) sessions: u64,
    pub(super) duration: Duration,
    /// The target rate of the run, in transactions per second; 0 means no limit.
    pub(super) rate: u64,
    pub(super) seed: u64,
}

/// The workload driver: the servers to connect to, and the clock of the run.
pub(super) struct Driver {
    servers: Vec<Config>,
    /// The timeout of one transaction.
    pub(super) timeout: Duration,
    started_at: Instant,
    tasks: Tasks,
}

impl Driver {
    pub(super) fn new(dsns: &[String], timeout: Duration) -> anyhow::Result<Driver> {
        let servers = dsns.iter().map(|dsn| parse_dsn(dsn)).collect::<anyhow::Result<_>>()?;
        Ok(Driver { servers, timeout, started_at: SystemClock.now(), tasks: Tasks::default() })
    }

    /// Returns server `number`, modulo the number of servers.
    pub(super) fn server(&self, number: usize) -> &Config {
        &self.servers[number % self.servers.len()]
    }

    pub(super) fn server_count(&self) -> usize {
        self.servers.len()
    }

    /// Returns the time since this `Driver` was created.
    pub(super) fn elapsed(&self) -> Duration {
        SystemClock.now().since(self.started_at)
    }

    fn elapsed_ns(&self) -> u64 {
        // The cast cannot overflow, because 2^64 nanoseconds are 584 years.
        self.elapsed().as_nanos() as u64
    }

    /// Drops and recreates the workload's tables, and on FlareDB splits them into regions.
    pub(super) async fn init(&self, load: &dyn Load) -> anyhow::Result<()> {
        let session = self.connect_any().await?;
        for statement in load.tables() {
            session.batch_execute(&statement).await.with_context(|| statement.clone())?;
        }
        if session.is_flaredb().await? {
            for statement in load.borders() {
                session.batch_execute(&statement).await.with_context(|| statement.clone())?;
            }
        }
        Ok(())
    }

    /// Connects to the first server that answers, retrying for up to `PATIENCE`.
    pub(super) async fn connect_any(&self) -> anyhow::Result<Session> {
        let since = self.elapsed();
        loop {
            let mut last_error = None;
            for server in &self.servers {
                match self.connect(server).await {
                    Ok(session) => return Ok(session),
                    Err(error) => last_error = Some(error),
                }
            }

            let Some(last_error) = last_error else { bail!("no --dsn was given") };
            if self.elapsed() - since > PATIENCE {
                bail!("no server of --dsn takes connections: {last_error}");
            }
            SystemClock.sleep(CONNECT_AGAIN_AFTER).await;
        }
    }

    /// Runs a single-row query on any server, retrying for up to `PATIENCE`.
    pub(super) async fn query_any_server(&self, sql: &str) -> anyhow::Result<Row> {
        let since = self.elapsed();
        loop {
            let session = self.connect_any().await?;
            let error = match within(self.timeout, session.query_uncached(sql)).await {
                Ok(row) => return Ok(row),
                Err(error) => error,
            };

            if self.elapsed() - since > PATIENCE {
                bail!("no server answers {sql}: {error}");
            }
            SystemClock.sleep(CONNECT_AGAIN_AFTER).await;
        }
    }

    /// Connects to one server, with a timeout because a paused server accepts TCP connections but never answers.
    async fn connect(&self, server: &Config) -> Result<Session, String> {
        within(self.timeout, Session::connect(server, &self.tasks)).await
    }

    pub(super) async fn connect_at_level(&self, server: &Config, level: Level) -> Result<Session, String> {
        let session = self.connect(server).await?;
        within(self.timeout, session.set_default_isolation(level)).await?;
        Ok(session)
    }

    /// Runs all sessions until the time is up, and then reads the final state.
    pub(super) async fn run(
        &self,
        load: &dyn Load,
        level: Level,
        pace: &LoadOptions,
        recorder: &HistoryRecorder,
    ) -> anyhow::Result<()> {
        let until = self.elapsed() + pace.duration;
        let sessions = (0..pace.sessions)
            .map(|session_number| self.run_session(load, level, pace, session_number, until, recorder));
        let numbers = join_all(sessions).await;

        if recorder.counts().committed == 0 {
            bail!("no transaction was committed: there is nothing to check");
        }
        let number = numbers.into_iter().max().unwrap_or(0) + 1;
        self.read_final_state(load, number, recorder).await
    }

    /// Runs the transactions of one client (number `session_number`) until the time `until`. After a broken connection
    /// or an unknown outcome, the client reconnects, and the history records it under a new session number. Returns the
    /// last such number.
    async fn run_session(
        &self,
        load: &dyn Load,
        level: Level,
        pace: &LoadOptions,
        session_number: u64,
        until: Duration,
        recorder: &HistoryRecorder,
    ) -> u64 {
        let mut rng = ChaCha8Rng::seed_from_u64(pace.seed.wrapping_mul(SEATS_APART).wrapping_add(session_number));
        let mut number = session_number;
        let mut server = session_number as usize % self.servers.len();
        let mut session: Option<Session> = None;

        while self.elapsed() < until {
            let Some(open) = &session else {
                match self.connect_at_level(&self.servers[server], level).await {
                    Ok(open) => session = Some(open),
                    Err(error) => {
                        recorder.count_error(&format!("connecting: {error}"));
                        server = (server + 1) % self.servers.len();
                        SystemClock.sleep(CONNECT_AGAIN_AFTER).await;
                    }
                }
                continue;
            };

            let mut attempt = TransactionAttempt::new(open);
            let invoked_ns = self.elapsed_ns();
            let end = tokio::time::timeout(self.timeout, load.step(&mut attempt, &mut rng)).await;
            let (outcome, is_usable) = self.classify_outcome(open, &attempt, end, recorder).await;

            let operations = attempt.operations;
            let returned_ns = self.elapsed_ns();
            recorder.add(Transaction { session: number, invoked_ns, returned_ns, outcome, operations });

            if !is_usable || outcome == Outcome::Unknown {
                session = None;
                number += pace.sessions;
                server = (server + 1) % self.servers.len();
            }
            self.pause_for_rate(pace, &mut rng).await;
        }
        number
    }

    /// Returns the outcome of a transaction, and whether its connection can be used again.
    async fn classify_outcome(
        &self,
        session: &Session,
        attempt: &TransactionAttempt<'_>,
        end: Result<Result<(), Error>, tokio::time::error::Elapsed>,
        recorder: &HistoryRecorder,
    ) -> (Outcome, bool) {
        let error = match end {
            Ok(Ok(())) => return (attempt.outcome(None), true),
            Err(_) => {
                recorder.count_error("no answer in time");
                return (attempt.outcome(None), false);
            }
            Ok(Err(error)) => error,
        };

        recorder.count_error(&error_summary(&error));
        let outcome = attempt.outcome(Some(&error));

        // A failed transaction stays open until it is rolled back.
        let rollback = within(self.timeout, session.batch_execute("ROLLBACK")).await;
        (outcome, rollback.is_ok() && !session.is_closed())
    }

    pub(super) async fn pause_for_rate(&self, pace: &LoadOptions, chance: &mut ChaCha8Rng) {
        if pace.rate > 0 {
            let mean = Duration::from_secs(pace.sessions) / pace.rate.try_into().unwrap_or(u32::MAX);
            SystemClock.sleep(mean.mul_f64(chance.random_range(0.5..1.5))).await;
        }
    }

    /// Reads the final state of the tables and records it as a transaction, retrying for up to `PATIENCE`.
    async fn read_final_state(&self, load: &dyn Load, number: u64, recorder: &HistoryRecorder) -> anyhow::Result<()> {
        let since = self.elapsed();
        loop {
            let session = self.connect_any().await?;
            let mut attempt = TransactionAttempt::new(&session);
            let invoked_ns = self.elapsed_ns();
            let Err(error) = within(PATIENCE, load.look(&mut attempt)).await else {
                let outcome = attempt.outcome(None);
                let operations = attempt.operations;
                let returned_ns = self.elapsed_ns();
                recorder.add(Transaction { session: number, invoked_ns, returned_ns, outcome, operations });
                return Ok(());
            };

            recorder.count_error(&error);
            if self.elapsed() - since > PATIENCE {
                bail!("nobody tells what is there in the end: {error}");
            }
            SystemClock.sleep(CONNECT_AGAIN_AFTER).await;
        }
    }
}

/// Each client's random seed is the run's seed times this constant, plus the client's index. The factor keeps client 1
/// of seed 5 from repeating client 0 of seed 6.
const SEATS_APART: u64 = 0x9e37_79b9_7f4a_7c15;

/// Waits up to `limit` for a server's answer. An error is returned as its summary.
async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    let answer = tokio::time::timeout(limit, call).await.map_err(|_| "no answer in time".to_owned())?;
    answer.map_err(|error| error_summary(&error))
}

/// Returns a short description of an error, under which errors of the same kind are counted together.
pub(super) fn error_summary(error: &Error) -> String {
    match error.as_db_error() {
        // Digits are removed, because row and transaction numbers differ between errors of the same kind.
        Some(error) => format!("{} {}", error.code().code(), error.message().replace(|c: char| c.is_ascii_digit(), "")),
        None => error.to_string(),
    }
}
