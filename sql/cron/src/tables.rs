//! The scheduler's statements on the tables of `pg_cron`. Each is a transaction in a short session of `postgres`, so
//! the scheduler holds neither a session nor a thread between them.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{error::SqlResult, types::Datum};
use futures::{FutureExt, future::BoxFuture};
use gateway::thread;
use session::{Session, SqlNode, Step};

use crate::plan::{Action, Job, JobState};

/// The session's settings, whatever the defaults of its role and database are. As a replica it fires no triggers,
/// through which a role with that privilege on the tables could act as `postgres`. A job's owner can lock its
/// rows of `cron.job_run_details`, so waits for locks are too short to pile up.
const SETTINGS: [(&str, &str); 8] = [
    ("application_name", "pg_cron scheduler"),
    ("session_replication_role", "replica"),
    ("search_path", "pg_catalog, pg_temp"),
    ("client_encoding", "UTF8"),
    ("default_transaction_isolation", "read committed"),
    ("statement_timeout", "5s"),
    ("lock_timeout", "1s"),
    ("log_statement", "none"),
];

const READ: &str = "
    SELECT jobid, j.schedule, s.schedule, s.fired_at, s.runid, s.alive_at, j.database
    FROM (SELECT jobid, schedule, database FROM cron.job WHERE active) j FULL JOIN cron.job_state s USING (jobid)";
const SUBSCRIPTIONS: &str = "SELECT 1 FROM pg_subscription_rel WHERE srrelid = 'cron.job'::regclass";
const TRACK: &str = "
    INSERT INTO cron.job_state AS s (jobid, schedule, fired_at, alive_at) VALUES ($1, $2, $3, $3)
    ON CONFLICT (jobid) DO UPDATE SET schedule = $2, fired_at = greatest(s.fired_at, $3), alive_at = greatest(s.alive_at, $3)
    WHERE s.schedule <> $2 AND s.runid IS NULL";
const FORGET: &str = "DELETE FROM cron.job_state WHERE jobid = $1 AND runid IS NULL";
const EXPIRE: &str = "
    WITH expired AS (UPDATE cron.job_state SET runid = NULL WHERE jobid = $1 AND runid = $2 AND alive_at = $3 RETURNING jobid)
    UPDATE cron.job_run_details SET status = 'failed', return_message = 'server restarted', end_time = now()
    WHERE runid = (
        SELECT runid FROM cron.job_run_details WHERE runid = $2 AND EXISTS (SELECT FROM expired) FOR UPDATE SKIP LOCKED)";
const CLAIM: &str = "
    WITH claim AS (
        UPDATE cron.job_state s SET fired_at = $3, alive_at = $3, runid = nextval('cron.runid_seq') FROM cron.job j
        WHERE s.jobid = $1 AND s.fired_at = $2 AND s.runid IS NULL AND j.jobid = $1 AND j.active AND j.schedule = s.schedule
        RETURNING s.runid, j.database, j.username, j.command, j.nodename
    ), details AS (
        INSERT INTO cron.job_run_details (jobid, runid, database, username, command, status, start_time)
        SELECT $1, runid, database, username, command, 'running', now() FROM claim WHERE $4
    )
    SELECT runid, database, username, command, nodename FROM claim";
const RENEW: &str = "
    WITH details AS (UPDATE cron.job_run_details SET job_pid = $4 WHERE runid = $2 AND job_pid IS NULL)
    UPDATE cron.job_state SET alive_at = $3
    WHERE jobid = $1 AND runid = $2 AND EXISTS (SELECT FROM cron.job WHERE jobid = $1 AND active) RETURNING jobid";
const FINISH: &str = "
    WITH state AS (UPDATE cron.job_state SET runid = NULL, alive_at = $3 WHERE jobid = $1 AND runid = $2)
    UPDATE cron.job_run_details SET job_pid = nullif($4, 0), status = $5, return_message = $6, end_time = now()
    WHERE runid = $2";

/// A firing that this node has won.
pub(crate) struct Claim {
    pub job: i64,
    pub run: i64,
    pub database: String,
    pub user: String,
    pub command: String,
    /// The job's `nodename`.
    pub host: String,
}

/// A parameter's type oid and text.
type Parameter = (u32, String);

fn integer(number: i64) -> Parameter {
    (pg::oid::INT8, number.to_string())
}

fn text(value: &str) -> Parameter {
    (pg::oid::TEXT, value.to_owned())
}

fn text_at(row: &[Datum], column: usize) -> Option<String> {
    if let Datum::Text(value) = row.get(column)? { Some(value.as_str().to_owned()) } else { None }
}

fn integer_at(row: &[Datum], column: usize) -> Option<i64> {
    row.get(column)?.as_i64()
}

/// The extension's tables in one database.
#[derive(Clone)]
pub(crate) struct CronTables {
    pub node: Arc<SqlNode>,
    pub database: String,
}

impl CronTables {
    /// Returns the milliseconds of a new timestamp. Unlike the wall clocks, they are the same on all nodes.
    pub async fn now_ms(&self) -> SqlResult<u64> {
        Ok(self.node.gateway().client().timestamp().await?.physical_ms())
    }

    /// Returns the seconds of a new timestamp.
    pub async fn now(&self) -> SqlResult<i64> {
        Ok((self.now_ms().await? / 1000).cast_signed())
    }

    /// Returns the jobs that are active or have a state. One that would run in a paused database counts as inactive.
    pub async fn jobs(&self) -> SqlResult<Vec<Job>> {
        let state = |row: &[Datum]| {
            let fired_at = integer_at(row, 3)?;
            let alive_at = integer_at(row, 5)?;
            Some(JobState { schedule: text_at(row, 2)?, fired_at, run: integer_at(row, 4), alive_at })
        };
        let rows = self.query(READ, Vec::new()).await?;

        let catalog = self.node.gateway().known_catalog();
        let job = |row: Vec<Datum>| {
            let database = text_at(&row, 6).and_then(|name| catalog.database(&name).ok());
            let is_paused = database.is_some_and(|database| database.are_jobs_paused());
            let schedule = text_at(&row, 1).filter(|_| !is_paused);
            Some(Job { id: integer_at(&row, 0)?, schedule, state: state(&row) })
        };
        Ok(rows.into_iter().filter_map(job).collect())
    }

    /// Returns whether `cron.job` belongs to a subscription, even a disabled one.
    pub async fn is_subscribed(&self) -> SqlResult<bool> {
        let gateway = self.node.gateway();
        let database = gateway.known_catalog().database(&self.database)?.id;
        if !gateway.known_catalog().database_has(database, catalog::summary::Feature::Subscriptions) {
            return Ok(false);
        }
        Ok(!self.query(SUBSCRIPTIONS, Vec::new()).await?.is_empty())
    }

    /// Applies an action to a job. Returns the claim if this node has won a firing. `logs_run` is `cron.log_run`.
    pub async fn apply(&self, job: i64, action: Action, now: i64, logs_run: bool) -> SqlResult<Option<Claim>> {
        let (sql, parameters) = match action {
            Action::Track { schedule } => (TRACK, vec![integer(job), text(&schedule), integer(now)]),
            Action::Forget => (FORGET, vec![integer(job)]),
            Action::Expire { run, alive_at } => (EXPIRE, vec![integer(job), integer(run), integer(alive_at)]),
            Action::Fire { fired_at } => {
                (CLAIM, vec![integer(job), integer(fired_at), integer(now), (pg::oid::BOOL, logs_run.to_string())])
            }
        };

        let Some(row) = self.query(sql, parameters).await?.pop() else { return Ok(None) };
        let [database, user, command, host] = [1, 2, 3, 4].map(|column| text_at(&row, column));
        let claim = |run| Some(Claim { job, run, database: database?, user: user?, command: command?, host: host? });
        Ok(integer_at(&row, 0).and_then(claim))
    }

    /// Renews the lease of a run. Returns false if it has expired, or if the job is inactive or gone.
    pub async fn renew(&self, claim: &Claim, pid: u32) -> SqlResult<bool> {
        let parameters = [claim.job, claim.run, self.now().await?, pid.into()].map(integer);
        Ok(!self.query(RENEW, parameters.to_vec()).await?.is_empty())
    }

    /// Records the end of a run, and releases its lease. `pid` is 0 if the run had no session.
    pub async fn finish(&self, claim: &Claim, pid: u32, outcome: &SqlResult<String>) -> SqlResult<()> {
        let mut parameters = [claim.job, claim.run, self.now().await?, pid.into()].map(integer).to_vec();
        parameters.extend(match outcome {
            Ok(message) => [text("succeeded"), text(message)],
            Err(error) => [text("failed"), text(&format!("ERROR:  {}", error.message))],
        });
        self.query(FINISH, parameters).await.map(drop)
    }

    fn query(&self, sql: &'static str, parameters: Vec<Parameter>) -> BoxFuture<'static, SqlResult<Vec<Vec<Datum>>>> {
        thread::drive(query_in_new_session(self.clone(), sql, parameters).boxed()).boxed()
    }
}

async fn query_in_new_session(
    tables: CronTables,
    sql: &'static str,
    parameters: Vec<Parameter>,
) -> SqlResult<Vec<Vec<Datum>>> {
    thread::enter().await?;
    let mut session = tables.node.superuser_session(&tables.database)?;
    let database = session.backend().database.id;
    let rows = catalog::user_types::in_session(database, execute(&mut session, sql, parameters).boxed()).await;
    session.close().await;
    rows
}

async fn execute(session: &mut Session, sql: &str, parameters: Vec<Parameter>) -> SqlResult<Vec<Vec<Datum>>> {
    for (name, value) in SETTINGS {
        session.settings_editor().apply_setting(name, Some(value), false)?;
    }

    let (types, values): (Vec<u32>, Vec<Option<Bytes>>) =
        parameters.into_iter().map(|(type_oid, value)| (type_oid, Some(Bytes::from(value)))).unzip();
    session.parse("", sql, &types).await?;
    session.bind("", "", &[], values, &[]).await?;
    session.execute("", 0, true).await?;

    let mut rows = Vec::new();
    while let Some(step) = session.next().await? {
        if let Step::Rows(batch) = step {
            for row in 0..batch.len() {
                rows.push((0..batch.width()).map(|column| batch.datum(row, column)).collect::<SqlResult<Vec<_>>>()?);
            }
        }
    }

    session.sync().boxed().await?;
    Ok(rows)
}
