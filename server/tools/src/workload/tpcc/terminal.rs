//! A TPC-C terminal: runs one transaction after another, retries failed ones, and fails over when a server dies.

use std::time::Duration;

use anyhow::bail;
use isolation_checker::Outcome;
use kv::Clock;
use parking_lot::Mutex;
use platform::clock::SystemClock;
use rand::RngExt;
use tokio::time::timeout;

use super::{
    super::{
        driver::{CONNECT_AGAIN_AFTER, Driver, LoadOptions, error_summary},
        session::{Session, TransactionAttempt},
    },
    RunOptions, Scale,
    input::{Input, InputGenerator},
    report::Report,
    transactions::{Completion, Failure, Transaction},
};

/// SQLSTATE classes that a node or network fault cannot cause, so that a retry would only hide a bug: unsupported
/// feature, bad data, constraint violation, invalid statement.
const PERMANENT: [&str; 4] = ["0A", "22", "23", "42"];
/// The SQLSTATE class of serialization failures and deadlocks. A transaction that fails with it is retried at once.
const CONFLICT: &str = "40";
/// The maximum think time, as a multiple of its mean (clause 5.2.5.4).
const THINK_TIME_MAX: f64 = 10.0;

/// How one attempt at a transaction ended.
enum AttemptOutcome {
    Complete(Completion),
    /// The attempt certainly committed nothing, so the transaction can be retried.
    Retry,
    /// The answer to COMMIT was lost. The transaction is not retried, because it might then commit twice.
    Unknown,
}

pub(super) struct Terminal<'a> {
    driver: &'a Driver,
    report: &'a Mutex<Report>,
    options: &'a RunOptions,
    /// The end of the run, as a value of `Driver::elapsed`.
    deadline: Duration,
    number: u64,
    /// The index of the current server, modulo the number of servers. Each failover increments it.
    server_index: usize,
    /// For each server, the terminal's open session while no transaction uses it.
    sessions: Vec<Option<Session>>,
}

impl<'a> Terminal<'a> {
    pub(super) fn new(
        driver: &'a Driver,
        report: &'a Mutex<Report>,
        options: &'a RunOptions,
        deadline: Duration,
        terminal_number: u64,
    ) -> Terminal<'a> {
        Terminal {
            driver,
            report,
            options,
            deadline,
            number: terminal_number,
            server_index: terminal_number as usize,
            sessions: (0..driver.server_count()).map(|_| None).collect(),
        }
    }

    /// Runs TPC-C transactions until the end of the run. Fails on a wrong answer, or on an error that a retry cannot
    /// fix.
    pub(super) async fn run(mut self, size: Scale, pace: &LoadOptions) -> anyhow::Result<()> {
        let mut inputs = InputGenerator::new(size, pace.seed, self.number);
        while self.driver.elapsed() < self.deadline {
            let input = inputs.next_input();
            let (keying, mean_thinking) = input.kind().keying_and_think_seconds();
            if self.options.think_times {
                self.wait(keying).await;
            }

            if self.options.random_server {
                self.server_index = inputs.random.0.random_range(0..self.sessions.len());
            }
            self.run_with_retries(inputs.warehouse, &input).await?;

            if self.options.think_times {
                let exponential = -inputs.random.0.random::<f64>().ln();
                self.wait(mean_thinking * exponential.clamp(0.0, THINK_TIME_MAX)).await;
            }
            self.driver.pause_for_rate(pace, &mut inputs.random.0).await;
        }
        Ok(())
    }

    /// Sleeps for `seconds`, or until the end of the run if that is sooner.
    async fn wait(&self, seconds: f64) {
        SystemClock
            .sleep(Duration::from_secs_f64(seconds).min(self.deadline.saturating_sub(self.driver.elapsed())))
            .await;
    }

    /// Runs a transaction, retrying until it completes or its outcome is unknown. Its latency includes all attempts.
    async fn run_with_retries(&mut self, warehouse: i32, input: &Input) -> anyhow::Result<()> {
        let began = self.driver.elapsed();
        while self.driver.elapsed() < self.deadline {
            let Some(session) = self.take_session().await else { continue };
            match self.attempt(session, warehouse, input).await? {
                AttemptOutcome::Complete(completion) => {
                    self.report.lock().record_transaction(input.kind(), completion, began, self.driver.elapsed());
                    break;
                }
                AttemptOutcome::Retry => self.report.lock().retries += 1,
                AttemptOutcome::Unknown => {
                    self.report.lock().unknown_commits += 1;
                    break;
                }
            }
        }
        Ok(())
    }

    fn current_session(&mut self) -> &mut Option<Session> {
        &mut self.sessions[self.server_index % self.driver.server_count()]
    }

    /// Takes the terminal's open session, or connects a new one. If connecting fails, returns `None` and switches to
    /// the next server.
    async fn take_session(&mut self) -> Option<Session> {
        if let Some(session) = self.current_session().take() {
            return Some(session);
        }
        let opened =
            self.driver.connect_at_level(self.driver.server(self.server_index), self.options.isolation.level()).await;
        if let Err(error) = &opened {
            self.report.lock().record_error(format!("connecting: {error}"));
            self.server_index += 1;
            SystemClock.sleep(CONNECT_AGAIN_AFTER).await;
        }
        opened.ok()
    }

    /// Makes one attempt at a transaction. Keeps the session if it is still usable, otherwise moves to the next server.
    async fn attempt(&mut self, session: Session, warehouse: i32, input: &Input) -> anyhow::Result<AttemptOutcome> {
        let driver = self.driver;
        let report = self.report;
        let mut transaction = Transaction { attempt: TransactionAttempt::new(&session), driver, report, warehouse };
        let error = match timeout(driver.timeout, transaction.run(input)).await {
            Ok(Ok(completion)) => {
                *self.current_session() = Some(session);
                return Ok(AttemptOutcome::Complete(completion));
            }
            Ok(Err(Failure::WrongAnswer(description))) => bail!("{}: {description}", input.kind().name()),
            Ok(Err(Failure::Server(error))) => Some(error),
            Err(_) => None,
        };

        let outcome = transaction.attempt.outcome(error.as_ref());
        let refusal = error.as_ref().and_then(|error| error.as_db_error());
        let is_of = |class: &str| refusal.is_some_and(|refusal| refusal.code().code().starts_with(class));
        if let Some(refusal) = refusal.filter(|_| PERMANENT.into_iter().any(is_of)) {
            bail!("{}: {} {refusal}", input.kind().name(), refusal.code().code());
        }
        report.lock().record_error(error.as_ref().map_or_else(|| "no answer in time".to_owned(), error_summary));

        let is_retried = outcome == Outcome::Fail;
        if is_retried
            && is_of(CONFLICT)
            && matches!(timeout(driver.timeout, session.batch_execute("ROLLBACK")).await, Ok(Ok(())))
        {
            *self.current_session() = Some(session);
        } else {
            drop(session);
            self.server_index += 1;
            SystemClock.sleep(CONNECT_AGAIN_AFTER).await;
        }
        Ok(if is_retried { AttemptOutcome::Retry } else { AttemptOutcome::Unknown })
    }
}
