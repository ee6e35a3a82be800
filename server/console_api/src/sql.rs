//! Runs the console's SQL in a short session of a role, so that the role's privileges decide what the console shows.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::{Buf, BytesMut};
use catalog::{
    error::{SqlError, SqlResult},
    user_types,
};
use futures::FutureExt;
use gateway::{config::Startup, thread::SessionThread};
use proto::wire::SignalRequest;
use session::{Session, SqlNode, Step};
use syntax::normalise;
use tokio::{sync::oneshot, time::timeout};

use super::reply::ApiError;
use crate::Console;

/// The time limit for a console request to get a SQL session and the result of its query.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum size of a result, in bytes. The console's queries limit their rows and texts to stay below it.
const RESULT_BYTES_MAX: usize = 8 << 20;

/// The name of the prepared statement that the console uses for EXPLAIN.
const PREPARED_NAME: &str = "explained";
/// The maximum number of parameters whose type `prepare` guesses (as integer) when the server cannot infer it.
const GUESSED_PARAMETERS_MAX: usize = 16;

/// The settings of every session of the console. They override the defaults of the role and of the database.
const SETTINGS: [(&str, &str); 6] = [
    ("application_name", "FlareDB console"),
    ("client_encoding", "UTF8"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "on"),
    ("role", "none"),
    ("statement_timeout", "10s"),
];

/// The role, database and client address with which the console opens a SQL session.
#[derive(Clone, Debug)]
pub(super) struct SessionIdentity {
    pub user: String,
    /// The identity of the person at the browser, as SYSTEM_USER shows it.
    pub system_user: Option<String>,
    pub database: String,
    pub address: SocketAddr,
}

/// The work that the console does in a short SQL session.
pub(super) enum ConsoleTask {
    /// Only opens the session, to check that the role may connect.
    Connect,
    /// Runs one of the console's own single-column queries. The search path is `pg_catalog`, so that a user's function
    /// cannot shadow a built-in one.
    Query(String),
    /// Cancels a statement or ends a session. The result has one value if the signal's target exists.
    Signal(SignalRequest),
    /// Gets the generic plan of a recorded statement with EXPLAIN. The statement's text is untrusted.
    Plan {
        statement: String,
        /// The search path that the statement originally ran with. With a different one, its names could resolve to
        /// another user's functions.
        search_path: String,
    },
}

/// Does `work` in a new SQL session for `identity`, and returns the values of the result's only column.
pub(super) async fn run(
    console: &Console,
    sql_node: &Arc<SqlNode>,
    identity: &SessionIdentity,
    work: ConsoleTask,
) -> Result<Vec<String>, ApiError> {
    let settings = match &work {
        ConsoleTask::Plan { search_path, .. } => vec![("search_path", search_path.as_str())],
        ConsoleTask::Connect | ConsoleTask::Query(_) | ConsoleTask::Signal(_) => vec![("search_path", "pg_catalog")],
    };
    let startup = Startup {
        user: identity.user.clone(),
        database: identity.database.clone(),
        parameters: SETTINGS.into_iter().chain(settings).map(|(name, value)| (name.into(), value.into())).collect(),
        client_address: identity.address.to_string(),
        system_user: identity.system_user.clone(),
        is_internal: true,
        // The viewer is that role, or a superuser.
        admits_any_role: matches!(work, ConsoleTask::Plan { .. }),
        ..Startup::default()
    };

    let answer = async {
        let permit = console.sql_sessions.clone().acquire_owned().await.map_err(ApiError::unavailable)?;
        let sql_node = sql_node.clone();
        let (sender, result) = oneshot::channel();
        // Run the session in its own task, so that it is closed properly even if the browser disconnects.
        console.host.tasks.run("console SQL", async move {
            let result = SessionThread::default().run(run_in_session(sql_node, startup, work).boxed()).await;
            drop((permit, sender.send(result)));
        });
        Ok(result.await.map_err(|_| ApiError::unavailable("the SQL session ended without an answer"))??)
    };
    timeout(REQUEST_TIMEOUT, answer).await.map_err(|_| ApiError::unavailable("SQL did not answer in time"))?
}

async fn run_in_session(sql_node: Arc<SqlNode>, startup: Startup, work: ConsoleTask) -> SqlResult<Vec<String>> {
    sql_node.open_database(&startup.database).await?;
    let mut session = sql_node.connect(startup)?;
    let database = session.backend().database.id;
    let work = async move {
        let result = match work {
            ConsoleTask::Connect => Ok(Vec::new()),
            ConsoleTask::Query(query) => query_values(&mut session, &query).await,
            ConsoleTask::Signal(signal) => {
                session.signal(signal).await.map(|exists| Vec::from_iter(exists.then(String::new)))
            }
            ConsoleTask::Plan { statement, .. } => explain(&mut session, &statement).await,
        };
        session.close().await;
        result
    };
    user_types::in_session(database, work.boxed()).await
}

async fn query_values(session: &mut Session, query: &str) -> SqlResult<Vec<String>> {
    session.simple(query).boxed().await?;
    read_values(session).await
}

async fn read_values(session: &mut Session) -> SqlResult<Vec<String>> {
    let mut values = Vec::new();
    let mut bytes = 0;
    while let Some(step) = session.next().await? {
        let Step::Rows(batch) = step else { continue };
        for row in 0..batch.len() {
            let mut encoded = BytesMut::new();
            batch.encode_row(row, &[], &mut encoded)?;
            // A DataRow's body begins with the number of columns and the length of the first value.
            encoded.advance(encoded.len().min(size_of::<i16>() + size_of::<i32>()));

            bytes += encoded.len();
            if bytes > RESULT_BYTES_MAX {
                return Err(SqlError::unavailable("the result is too large for the console"));
            }
            values.push(String::from_utf8_lossy(&encoded).into_owned());
        }
    }
    Ok(values)
}

/// Returns the EXPLAIN output of an untrusted statement, without executing it.
///
/// The text cannot smuggle in a second statement, because Parse refuses that. It cannot add ANALYZE, because it comes
/// after EXPLAIN's option list. The transaction is also read-only, and is rolled back when the session closes.
async fn explain(session: &mut Session, statement: &str) -> SqlResult<Vec<String>> {
    let statement = with_guessed_types(session, normalise::with_casts(statement)).await?;
    session.parse(PREPARED_NAME, &format!("EXPLAIN (GENERIC_PLAN) {statement}"), &[]).boxed().await?;
    query_values(session, "BEGIN READ ONLY").await?;

    let parameters = session.describe_statement(PREPARED_NAME).await?.param_oids.len();
    session.bind("", PREPARED_NAME, &[], vec![None; parameters], &[]).boxed().await?;
    session.execute("", 0, false).await?;
    read_values(session).await
}

/// Makes a statement of `flaredb.statements`, whose constants were replaced by untyped parameters, pass the analysis.
///
/// Their types cannot always be inferred, as in `a + CASE … THEN $1 ELSE $2 END`. So after each failure, more of the
/// trailing parameters are cast to integers. If all attempts fail, returns the first error.
async fn with_guessed_types(session: &mut Session, text: String) -> SqlResult<String> {
    let Err(error) = session.parse("", &text, &[]).boxed().await else { return Ok(text) };

    let (start, rest) = text.split_once('$').unwrap_or_default();
    let parts =
        rest.split('$').map(|part| part.split_at(part.find(|c: char| !c.is_ascii_digit()).unwrap_or(part.len())));
    let parts = Vec::from_iter(parts.map(|(digits, after)| (digits, digits.parse::<usize>().unwrap_or(0), after)));
    let last = parts.iter().map(|(_, number, _)| *number).max().unwrap_or(0);
    for first_cast in (1..=last).rev().take(GUESSED_PARAMETERS_MAX) {
        let mut guess = start.to_owned();
        for (digits, number, after) in &parts {
            guess.extend(["$", digits, if *number >= first_cast { "::integer" } else { "" }, after]);
        }
        session.sync().boxed().await?;
        if session.parse("", &guess, &[]).boxed().await.is_ok() {
            return Ok(guess);
        }
    }
    Err(error)
}
