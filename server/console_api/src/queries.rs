//! The console API's handlers that read SQL system views: tables, sessions, locks, statements, plans, usage and jobs.

use std::sync::Arc;

use axum::{body::Body, extract::State, http::Uri};
use serde::Deserialize;
use web_console::attention::{Activity, LOCK_WAIT_SECONDS, TRANSACTION_MINUTES};

use super::{
    login::{LoggedInUser, role_oid},
    reply::{ApiError, Reply, json, json_text, parameter, read_json},
    sql::{self, ConsoleTask, SessionIdentity},
};
use crate::Console;

/// The maximum number of rows that the console fetches for one list, such as that of sessions.
const ROWS_MAX: usize = 500;
/// A statement text of at least this many bytes may have been truncated. `flaredb.statements` cuts texts at 1,024
/// bytes, or up to three bytes earlier so as not to split a character.
const CUT_TEXT_BYTES: usize = 1_021;
/// The first words of the statements that have a plan.
const PLANNED_COMMANDS: [&str; 8] = ["select", "insert", "update", "delete", "merge", "with", "values", "table"];
/// The number of statements that are listed.
const STATEMENTS_MAX: usize = 50;

/// The starts of a session and of its statement in `pg_stat_activity`, in µs since 1970.
const SESSION_US: &str = "(extract(epoch FROM backend_start) * 1000000)::int8";
const STATEMENT_US: &str = "(extract(epoch FROM query_start) * 1000000)::int8";

/// Returns the query for the list of sessions. Those that wait for a lock come first, then those in a transaction, so that the
/// row limit only cuts off idle sessions.
fn sessions() -> String {
    format!(
        "\
    SELECT pid, store_id, usename, datname, application_name, client_addr, state, wait_event_type, wait_event, \
      left(query, 1024) AS query, {SESSION_US} AS session_us, {STATEMENT_US} AS statement_us, \
      extract(epoch FROM now() - xact_start) AS transaction_seconds, extract(epoch FROM now() - query_start) AS statement_seconds \
    FROM pg_stat_activity LEFT JOIN flaredb.sessions USING (pid) WHERE pid <> pg_backend_pid() \
    ORDER BY wait_event_type IS DISTINCT FROM 'Lock', xact_start NULLS LAST, pid"
    )
}

/// The query that lists lock waits, with the process ids of the blockers. It looks up each blocking transaction's pid
/// in both `flaredb.locks` and `flaredb.transactions`, because the first view omits some table locks. A transaction
/// without a session, such as a prepared one, gets 0.
const LOCK_WAITS: &str = "\
    WITH locks AS MATERIALIZED (SELECT * FROM flaredb.locks), \
      owners AS MATERIALIZED (SELECT transaction, max(pid) AS pid \
        FROM (SELECT transaction, pid FROM locks UNION SELECT transaction, pid FROM flaredb.transactions) u GROUP BY transaction) \
    SELECT pid, table_name, left(\"row\", 200) AS key, \
      ARRAY(SELECT coalesce(o.pid, 0) FROM unnest(string_to_array(w.waits_for, ', ')) t (transaction) \
        LEFT JOIN owners o USING (transaction) WHERE o.pid IS DISTINCT FROM w.pid) AS blocked_by \
    FROM locks w WHERE NOT granted";

/// The query for statement statistics. It returns `query_id` as text, because JavaScript's numbers have only 53 bits.
const STATEMENTS: &str = "\
    SELECT query_id::text, role_oid::int8, database_oid::int8, pg_get_userbyid(role_oid) AS role, datname, query, calls, rows, \
      rows_read, total_ms, mean_ms, max_ms, \
      ARRAY[cpu_ms, cpu_wait_ms, lock_ms, other_nodes_ms, raft_and_disk_ms, admission_ms, other_ms] AS cause_ms \
    FROM flaredb.statements LEFT JOIN pg_database d ON d.oid = database_oid";

/// The query for the databases that accept connections, with their counters.
const DATABASES: &str = "\
    SELECT d.oid::int8 AS oid, d.datname AS name, d.datname = current_database() AS is_current, numbackends AS sessions, \
      xact_commit + xact_rollback AS transactions, tup_inserted + tup_updated + tup_deleted AS writes \
    FROM pg_database d JOIN pg_stat_database s ON s.datid = d.oid WHERE datallowconn ORDER BY d.datname";

/// Returns the condition that `text` contains the URL's parameter `search`, in any case.
fn matches_search(text: &str, uri: &Uri) -> String {
    // In hexadecimal, the parameter cannot end its literal, whatever the role's settings are.
    let search = hex::encode(parameter::<String>(uri, "search").unwrap_or_default());
    if search.is_empty() {
        return "true".to_owned();
    }
    let folded = |text: &str| format!("lower({text} COLLATE pg_c_utf8)");
    format!("strpos({}, {}) > 0", folded(text), folded(&format!("convert_from(decode('{search}', 'hex'), 'UTF8')")))
}

/// Returns the queries for the tables that the URL's `search` and `order` choose, and for their indexes. Unlike the load
/// of a region, their counters belong to one table each. The size by which they are chosen is that of the statistics.
fn tables_and_indexes(uri: &Uri) -> [String; 2] {
    let order = match parameter::<String>(uri, "order").as_deref() {
        Some("scans") => "scans DESC",
        Some("writes") => "writes DESC",
        Some("name") => "schema, name",
        _ => "c.relpages DESC, n_live_tup DESC",
    };
    let table_matches = matches_search("concat_ws('.', nullif(schemaname::text, 'public'), t.relname)", uri);
    let index_matches = matches_search("indexrelname::text", uri);
    let tables = format!(
        "SELECT relid::int8 AS oid, schemaname AS schema, t.relname AS name, n_live_tup AS rows, \
           seq_scan + coalesce(idx_scan, 0) AS scans, seq_scan AS full_scans, n_tup_ins + n_tup_upd + n_tup_del AS writes \
         FROM pg_stat_user_tables t JOIN pg_class c ON c.oid = relid \
         WHERE {table_matches} OR relid IN (SELECT relid FROM pg_stat_user_indexes WHERE {index_matches}) \
         ORDER BY {order}, relid"
    );
    let indexes = format!(
        "SELECT s.indexrelid::int8 AS oid, relid::int8 AS table_oid, indexrelname AS name, indisprimary AS is_primary, \
           idx_scan AS scans \
         FROM pg_stat_user_indexes s JOIN pg_index i ON i.indexrelid = s.indexrelid \
           JOIN (SELECT oid, row_number() OVER () AS rank FROM ({tables} LIMIT {ROWS_MAX}) t) l ON l.oid = relid::int8 \
         ORDER BY rank, s.indexrelid"
    );
    [tables, indexes]
}

/// The query for the resource groups. The row limit cuts off those that use the least CPU time.
const USAGE: &str = "SELECT * FROM flaredb.usage ORDER BY round(cpu_cores * 10) DESC, cpu_ms DESC";

const JOBS: &str = "\
    SELECT job_id::text, is_durable, store_id, kind, coalesce(table_name, branch, database) AS table_name, index_name, \
      state, done, total, unit, failures, \
      left(last_error, 1024) AS last_error, \
      extract(epoch FROM started) * 1000 AS started_ms, extract(epoch FROM coalesce(finished, now()) - started) AS seconds \
    FROM flaredb.jobs ORDER BY finished DESC NULLS FIRST";

/// The query for the progress of long commands (index builds, table rewrites, COPY). The expected total is the table's
/// estimated row count; COPY FROM has no total.
const COMMANDS: &str = "\
    SELECT pid, p.datname, command, relname, done, CASE WHEN command <> 'COPY FROM' AND reltuples > 0 THEN reltuples END AS total \
    FROM (SELECT pid, datname, command, relid, tuples_done AS done FROM pg_stat_progress_create_index \
      UNION ALL SELECT pid, datname, command, relid, heap_tuples_written FROM pg_stat_progress_cluster \
      UNION ALL SELECT pid, datname, command, relid, tuples_processed FROM pg_stat_progress_copy) p \
    LEFT JOIN pg_class c ON c.oid = relid ORDER BY pid";

/// Runs a query that returns one value.
pub(super) async fn query_value(console: &Console, viewer: &LoggedInUser, query: String) -> Result<String, ApiError> {
    Ok(sql::run(console, &viewer.sql_node, &viewer.identity, ConsoleTask::Query(query)).await?.concat())
}

/// Answers with a JSON object that has the rows of each query under the query's name.
async fn query_lists(console: &Console, viewer: &LoggedInUser, queries: &[(&str, &str)]) -> Reply {
    let member = |(name, query): &(&str, &str)| {
        format!("'{name}', (SELECT coalesce(json_agg(r), '[]') FROM ({query} LIMIT {ROWS_MAX}) r)")
    };
    let members = Vec::from_iter(queries.iter().map(member)).join(", ");
    query_value(console, viewer, format!("SELECT json_build_object({members})")).await.map(json_text)
}

/// Moves the viewer to the database in the URL's parameter `database`, if there is one. Only a superuser may leave the
/// database of the login, because the login rules were checked for that one alone.
fn in_requested_database(mut viewer: LoggedInUser, uri: &Uri) -> Result<LoggedInUser, ApiError> {
    if let Some(database) = parameter::<String>(uri, "database") {
        if database != viewer.identity.database && !viewer.is_admin() {
            return Err(ApiError::forbidden("log in to that database to see its tables"));
        }
        viewer.identity.database = database;
    }
    Ok(viewer)
}

/// `GET /api/tables?database=NAME&search=TEXT&order=ORDER`: returns the counters of all databases, and of the tables
/// and indexes of one.
pub(super) async fn get_tables(State(console): State<Arc<Console>>, viewer: LoggedInUser, uri: Uri) -> Reply {
    let viewer = in_requested_database(viewer, &uri)?;
    let [tables, indexes] = tables_and_indexes(&uri);
    query_lists(&console, &viewer, &[("databases", DATABASES), ("tables", &tables), ("indexes", &indexes)]).await
}

/// `GET /api/sizes?…`: returns the sizes of what [`get_tables`] lists. It is a request of its own, because the
/// stores read small tables to measure them.
pub(super) async fn get_sizes(State(console): State<Arc<Console>>, viewer: LoggedInUser, uri: Uri) -> Reply {
    let viewer = in_requested_database(viewer, &uri)?;
    let measure = |function: &str, query: &str| {
        format!("SELECT oid, {function}(oid::oid) AS bytes FROM ({query} LIMIT {ROWS_MAX}) l")
    };
    let databases = measure("pg_database_size", DATABASES);
    let [tables, indexes] = tables_and_indexes(&uri).map(|query| measure("pg_table_size", &query));
    let queries = [("databases", databases.as_str()), ("tables", tables.as_str()), ("indexes", indexes.as_str())];
    query_lists(&console, &viewer, &queries).await
}

/// `GET /api/sessions`: returns the SQL sessions and their lock waits.
pub(super) async fn get_sessions(State(console): State<Arc<Console>>, viewer: LoggedInUser) -> Reply {
    query_lists(&console, &viewer, &[("sessions", &sessions()), ("waits", LOCK_WAITS)]).await
}

/// `GET /api/statements?search=TEXT&order=COLUMN`: returns the statistics of the top statements whose text, role or
/// database contains `TEXT`.
pub(super) async fn get_statements(State(console): State<Arc<Console>>, viewer: LoggedInUser, uri: Uri) -> Reply {
    let wanted = parameter::<String>(&uri, "order").unwrap_or_default();
    let order =
        ["mean_ms", "calls", "rows", "rows_read"].into_iter().find(|column| *column == wanted).unwrap_or("total_ms");
    let matches = matches_search("concat_ws(' ', query, role, datname)", &uri);
    let top = format!("SELECT * FROM ({STATEMENTS}) s WHERE {matches} ORDER BY {order} DESC LIMIT {STATEMENTS_MAX}");
    let query = format!("SELECT * FROM ({top}) t ORDER BY {order} DESC");
    query_lists(&console, &viewer, &[("statements", query.as_str())]).await
}

/// `GET /api/usage`: returns what each resource group uses on each node.
pub(super) async fn get_usage(State(console): State<Arc<Console>>, viewer: LoggedInUser) -> Reply {
    query_lists(&console, &viewer, &[("groups", USAGE)]).await
}

/// `GET /api/jobs`: returns the background jobs, and the progress of long SQL commands.
pub(super) async fn get_jobs(State(console): State<Arc<Console>>, viewer: LoggedInUser) -> Reply {
    query_lists(&console, &viewer, &[("jobs", JOBS), ("commands", COMMANDS)]).await
}

/// Counts the sessions and jobs that need attention.
pub(super) async fn attention_counts(console: &Console, viewer: &LoggedInUser) -> Result<Activity, ApiError> {
    let query = format!(
        "SELECT json_build_object(\
           'blocked', count(*) FILTER (WHERE wait_event_type = 'Lock' \
             AND extract(epoch FROM now() - query_start) > {LOCK_WAIT_SECONDS}), \
           'old_transactions', count(*) FILTER (WHERE extract(epoch FROM now() - xact_start) > 60 * {TRANSACTION_MINUTES}), \
           'failing_jobs', (SELECT count(*) FROM flaredb.jobs WHERE state = 'retrying')) \
         FROM pg_stat_activity"
    );
    serde_json::from_str(&query_value(console, viewer, query).await?).map_err(ApiError::unavailable)
}

/// Identifies a row of `flaredb.statements`. The browser asks for a plan with this key, and never sends SQL text.
#[derive(Deserialize)]
struct StatementKey {
    role_oid: u32,
    database_oid: u32,
    query_id: String,
}

#[derive(Deserialize)]
struct Statement {
    role: String,
    database: String,
    query: String,
    search_path: String,
}

/// `POST /api/plan`: returns the generic plan of a statement from `flaredb.statements`. The history of waits would not
/// do: it has the role of the login, and not that which has run the statement.
///
/// Planning evaluates immutable functions, which the statement's author may have written. So the plan is made under the
/// author's role, never under the viewer's. A plan can contain the results of those functions, so only the author's
/// role and superusers may see it.
pub(super) async fn explain_statement(State(console): State<Arc<Console>>, viewer: LoggedInUser, body: Body) -> Reply {
    let condition = StatementKey::read(&viewer, body).await?.condition();
    let lookup = format!(
        "SELECT json_build_object('role', rolname, 'database', datname, 'query', query, 'search_path', search_path) \
         FROM flaredb.statements JOIN pg_roles r ON r.oid = role_oid JOIN pg_database d ON d.oid = database_oid \
         WHERE {condition}"
    );
    let Statement { role, database, query, search_path } =
        serde_json::from_str(&query_value(&console, &viewer, lookup).await?).map_err(|_| {
            ApiError::bad_request(
                "this statement has not been counted. Counting starts with CREATE EXTENSION pg_stat_statements",
            )
        })?;

    check_plannable(&query).map_err(ApiError::bad_request)?;

    let author = SessionIdentity { user: role, database, ..viewer.identity.clone() };
    // Report all errors as status 400. EXPLAIN runs as the role that issued the statement. If that role cannot log in,
    // the browser would mistake the resulting status 401 for the end of its own login.
    let lines =
        sql::run(&console, &viewer.sql_node, &author, ConsoleTask::Plan { statement: query, search_path }).await;
    json(&serde_json::json!({ "plan": lines.map_err(|error| ApiError::bad_request(error.message))? }))
}

/// `POST /api/recent-plans`: returns the plans by which a statement has run, the latest first.
pub(super) async fn get_recent_plans(State(console): State<Arc<Console>>, viewer: LoggedInUser, body: Body) -> Reply {
    let condition = StatementKey::read(&viewer, body).await?.condition();
    let query = format!(
        "SELECT plan, advice, calls, mean_ms, max_ms, extract(epoch FROM now() - last_call) AS idle_seconds \
         FROM flaredb.statement_plans WHERE {condition} ORDER BY last_call DESC"
    );
    query_lists(&console, &viewer, &[("plans", query.as_str())]).await
}

impl StatementKey {
    /// Reads a key. Fails unless the viewer may see that statement's plans.
    async fn read(viewer: &LoggedInUser, body: Body) -> Result<Self, ApiError> {
        let key: StatementKey = read_json(body).await?;
        let query_id: i64 = key.query_id.parse().map_err(ApiError::bad_request)?;
        if role_oid(viewer.sql_node.gateway(), &viewer.identity.user) != Some(key.role_oid) && !viewer.is_admin() {
            return Err(ApiError::forbidden("only superusers and the statement's own role see its plans"));
        }
        Ok(StatementKey { query_id: query_id.to_string(), ..key })
    }

    /// Returns the key as a condition of SQL.
    fn condition(&self) -> String {
        let StatementKey { role_oid, database_oid, query_id } = self;
        format!("role_oid::int8 = {role_oid} AND database_oid::int8 = {database_oid} AND query_id::text = '{query_id}'")
    }
}

fn check_plannable(statement: &str) -> Result<(), &'static str> {
    if statement.len() >= CUT_TEXT_BYTES {
        return Err("only the beginning of this statement's text was kept");
    }

    let mut rest = statement;
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == '(');
        let comment_end =
            [("/*", "*/"), ("--", "\n")].iter().find_map(|(open, close)| rest.strip_prefix(open)?.split_once(close));
        let Some((_, after)) = comment_end else { break };
        rest = after;
    }

    let command = rest.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    let is_planned = PLANNED_COMMANDS.iter().any(|planned| planned.eq_ignore_ascii_case(command));
    if !is_planned {
        return Err("this kind of statement has no plan");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_queries_and_writes_are_planned() {
        for statement in ["SELECT $1", "/* app */ -- note\n (select 1)", "UPDATE t SET a = $1"] {
            assert_eq!(check_plannable(statement), Ok(()), "{statement}");
        }
        for statement in ["", "/* select", "ANALYZE t", "EXPLAIN ANALYZE SELECT 1", &"SELECT 1".repeat(200)] {
            assert!(check_plannable(statement).is_err(), "{statement}");
        }
    }
}
