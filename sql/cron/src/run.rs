//! One run of a job: a session of the job's owner, and the lease that is renewed beside it.

use std::{
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use catalog::{
    configuration::cron::CronSettings,
    error::{SqlError, SqlResult, SqlState, sql_bail},
};
use futures::FutureExt;
use gateway::{backend::SQL_LOG, config::Startup};
use session::{LocalSession, Step, TransactionStatus};

use crate::{
    plan::LEASE_SECONDS,
    tables::{Claim, CronTables},
};

/// The pause between renewals of a lease, and between attempts to record the end of a run.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a run goes on without a renewal. The rest of the lease is for the cancellation to take effect.
const MAX_UNRENEWED: Duration = Duration::from_secs(LEASE_SECONDS.unsigned_abs() - 5);
/// How often the end of a run is written before it is left to the expiry of its lease.
const MAX_FINISH_ATTEMPTS: u32 = 10;

/// What has failed on one node since its start.
#[derive(Debug, Default)]
pub struct FailureCounts {
    /// The runs that have ended with an error, or were canceled.
    pub runs: AtomicU64,
}

/// Runs a claimed firing, and records how it has ended. The claim was requested at `claimed_at`.
pub(crate) async fn run(
    tables: &CronTables,
    settings: &CronSettings,
    claim: &Claim,
    claimed_at: kv::Instant,
    failures: &FailureCounts,
) {
    if settings.logs_statement {
        tracing::info!(target: SQL_LOG, job = claim.job, command = claim.command, "a cron job starts");
    }

    let (pid, outcome) = match connect(tables, settings, claim) {
        Ok(mut session) => {
            let pid = session.backend().pid;
            let token = session.cancel_token();
            let outcome = {
                let mut execution = pin!(execute(&mut session, &claim.command));
                tokio::select! {
                    biased;
                    outcome = &mut execution => outcome,
                    reason = keep_lease(tables, claim, pid, claimed_at) => {
                        token.terminate(SqlError::new(SqlState::ADMIN_SHUTDOWN, reason).fatal());
                        execution.await
                    }
                }
            };
            session.close().await;
            (pid, outcome)
        }
        Err(error) => (0, Err(error)),
    };
    if outcome.is_err() {
        failures.runs.fetch_add(1, Ordering::Relaxed);
    }

    for _ in 0..MAX_FINISH_ATTEMPTS {
        let Err(error) = tables.finish(claim, pid, &outcome).await else { return };
        tracing::warn!(job = claim.job, %error, "the end of a cron job was not recorded");
        tables.node.gateway().config().clock.sleep(RENEWAL_INTERVAL).await;
    }
}

/// Opens a session with all checks of a login, except for authentication.
fn connect(tables: &CronTables, settings: &CronSettings, claim: &Claim) -> SqlResult<LocalSession> {
    if !["localhost", "127.0.0.1", "::1", ""].contains(&claim.host.as_str()) && !claim.host.starts_with('/') {
        return Err(SqlError::unsupported("a job on another server"));
    }
    if !settings.allows_superusers && tables.node.gateway().is_superuser(&claim.user) {
        return Err(catalog::access::denied("cron.enable_superuser_jobs is off"));
    }

    tables.node.connect_local(Startup {
        user: claim.user.clone(),
        database: claim.database.clone(),
        parameters: vec![("application_name".to_owned(), "pg_cron".to_owned())],
        ..Startup::default()
    })
}

/// Runs a command as a Query message. Returns the number of rows of its last statement, or else that statement's tag.
/// Fails with 25001 if it leaves a transaction block open, which the end of the session rolls back.
async fn execute(session: &mut LocalSession, command: &str) -> SqlResult<String> {
    // A copy may have taken the database's name since the firing was planned.
    if session.backend().database.are_jobs_paused() {
        sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "the jobs of the database are paused");
    }

    // A job may delete rows by their age, so a jump of the clocks must not reach it before it is confirmed.
    let (now, history) = session.gateway().config().pd.cluster_time().await?;
    session.set_clock((history.unix_ms(now) - history.suspect_jump_ms()).cast_signed() * 1000);

    session.simple(command).boxed().await?;

    let mut message = String::new();
    let mut rows = None;
    while let Some(step) = session.next().await? {
        session.take_notices();
        match step {
            Step::Fields(_) => rows = Some(0),
            Step::Rows(batch) => rows = Some(rows.unwrap_or(0) + batch.len()),
            Step::Done(tag) => {
                message = rows.take().map_or(tag, |count| format!("{count} row{}", if count == 1 { "" } else { "s" }));
            }
            Step::CopyIn(_) | Step::CopyOut(_) => return Err(SqlError::unsupported("COPY with a client in a job")),
            _ => {}
        }
    }

    if session.status() != TransactionStatus::Idle {
        sql_bail!(ACTIVE_SQL_TRANSACTION, "the job did not commit its transaction");
    }
    Ok(message)
}

/// Renews a run's lease for as long as the run may go on. Returns why it may not.
async fn keep_lease(tables: &CronTables, claim: &Claim, pid: u32, mut renewed_at: kv::Instant) -> &'static str {
    let clock = &tables.node.gateway().config().clock;
    loop {
        let renewal = async {
            clock.sleep(RENEWAL_INTERVAL).await;
            let requested_at = clock.now();
            (requested_at, tables.renew(claim, pid).await)
        };
        let time_left = MAX_UNRENEWED.saturating_sub(clock.now().since(renewed_at));
        tokio::select! {
            biased;
            () = clock.sleep(time_left) => return "job canceled, because its lease could not be renewed",
            (requested_at, result) = renewal => match result {
                Ok(true) => renewed_at = requested_at,
                Ok(false) => return "job canceled",
                Err(error) => tracing::debug!(job = claim.job, %error, "the lease of a cron job was not renewed"),
            },
        }
    }
}
