//! Statistics of statements, for `flaredb.statements` and `pg_stat_statements` (PostgreSQL manual, F.32).
//!
//! Statements that differ only in their constants are counted together. Statistics are collected only while some
//! database has the extension `pg_stat_statements`. The recent plans of each statement are counted apart, for
//! `flaredb.statement_plans`.

use std::{collections::BTreeMap, hash::Hash, num::NonZeroUsize, time::Duration};

use catalog::error::SqlResult;
use kv::waits::Times;
use lru::LruCache;
use parking_lot::Mutex;
use proto::wire::{StatementStatus, StatementsRequest, gateway_request::Body};
use syntax::normalise;

/// Maximum number of statements that a gateway keeps statistics for; the least recently run is evicted. The limit keeps
/// all statistics, with their statement texts, within one RPC message.
const MAX_STATEMENTS: NonZeroUsize = NonZeroUsize::new(2000).expect("not zero");
/// Maximum bytes of a statement's text that are kept.
const MAX_TEXT_BYTES: usize = 1024;
/// Maximum number of plans that a gateway keeps statistics for, also within one RPC message.
const MAX_PLANS: NonZeroUsize = NonZeroUsize::new(1000).expect("not zero");
/// Maximum number of plans of one statement. One with a plan for each partition must not evict those of all others.
const MAX_PLANS_PER_STATEMENT: usize = 8;
/// Maximum bytes of a plan's outline that are kept.
const MAX_PLAN_BYTES: usize = 2048;

/// The key of a statement's statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StatementKey {
    /// The role that ran the statement.
    pub role_oid: u32,
    /// The database in which it ran.
    pub database_oid: u32,
    /// The result of [`normalise::query_id`].
    pub query_id: i64,
}

impl StatementKey {
    fn empty_status(self) -> StatementStatus {
        let StatementKey { role_oid, database_oid, query_id } = self;
        StatementStatus { role_oid, database_oid, query_id, min_ms: f64::INFINITY, ..StatementStatus::default() }
    }
}

/// The measurements of one run of a statement.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// The number of rows that the statement returned or changed.
    pub rows: u64,
    /// The number of rows that its scans have read.
    pub rows_read: u64,
    /// The time from the statement's start to its end.
    pub time: Duration,
    /// That time by cause.
    pub times: Times,
    /// The round trips on the critical path; see `kv::critical_path`.
    pub sequential_round_trips: u64,
    /// When the run ended, in microseconds since 1970 UTC.
    pub end_us: u64,
}

impl Run {
    fn status(self) -> StatementStatus {
        let ms = self.time.as_secs_f64() * 1000.0;
        StatementStatus {
            calls: 1,
            rows: self.rows,
            rows_read: self.rows_read,
            times: Some(self.times.into()),
            sequential_round_trips: self.sequential_round_trips,
            mean_ms: ms,
            min_ms: ms,
            max_ms: ms,
            last_call_us: self.end_us,
            ..StatementStatus::default()
        }
    }
}

/// The statement statistics of one gateway.
#[derive(Debug)]
pub struct Statements {
    by_key: Mutex<LruCache<StatementKey, StatementStatus>>,
    /// The statistics of the recent plans, by statement and plan id.
    by_plan: Mutex<LruCache<(StatementKey, u64), StatementStatus>>,
    /// How often a statement was run again after a conflict.
    pub(crate) retries: std::sync::atomic::AtomicU64,
}

impl Default for Statements {
    fn default() -> Self {
        Statements {
            by_key: Mutex::new(LruCache::new(MAX_STATEMENTS)),
            by_plan: Mutex::new(LruCache::new(MAX_PLANS)),
            retries: Default::default(),
        }
    }
}

impl Statements {
    /// Records a run of the statement `sql` that has completed without an error.
    pub fn record(&self, key: StatementKey, sql: &str, search_path: &str, run: Run) {
        let new_status = || {
            let text = normalise::with_parameters(sql.trim());
            let query = crate::secrets::without_secrets(&text[..text.floor_char_boundary(MAX_TEXT_BYTES)]).to_string();
            let search_path = search_path[..search_path.floor_char_boundary(MAX_TEXT_BYTES)].to_owned();
            StatementStatus { query, search_path, ..key.empty_status() }
        };
        merge(self.by_key.lock().get_or_insert_mut(key, new_status), &run.status());
    }

    /// Records the same run for its plan, which `plan_id` tells from the statement's other plans. For a new plan,
    /// `describe` returns its outline and the advice that reproduces it. Neither may show a constant of the statement.
    pub fn record_plan(&self, key: StatementKey, plan_id: u64, run: Run, describe: impl FnOnce() -> (String, String)) {
        if let Some(status) = self.by_plan.lock().get_mut(&(key, plan_id)) {
            return merge(status, &run.status());
        }

        let (outline, mut advice) = describe();
        let mut plan = outline[..outline.floor_char_boundary(MAX_PLAN_BYTES)].trim_end().to_owned();
        if outline.len() > MAX_PLAN_BYTES {
            plan.push('…');
        }
        // A part of an advice string would not reproduce the plan.
        if advice.len() > MAX_TEXT_BYTES {
            advice = String::new();
        }

        let mut plans = self.by_plan.lock();
        let statement_plans = plans.iter().map(|(plan_key, _)| *plan_key).filter(|(statement, _)| *statement == key);
        for old_plan in Vec::from_iter(statement_plans.skip(MAX_PLANS_PER_STATEMENT - 1)) {
            plans.pop(&old_plan);
        }

        let new_status = || StatementStatus { plan, advice, ..key.empty_status() };
        merge(plans.get_or_insert_mut((key, plan_id), new_status), &run.status());
    }

    /// Returns the statistics that a request selects. A reset request deletes them instead, and returns none.
    pub fn answer(&self, request: &StatementsRequest) -> Vec<StatementStatus> {
        if request.reset {
            remove_selected(&mut self.by_key.lock(), request);
            remove_selected(&mut self.by_plan.lock(), request);
            return Vec::new();
        }

        if request.by_plan { selected(&self.by_plan.lock(), request) } else { selected(&self.by_key.lock(), request) }
    }
}

fn selects(request: &StatementsRequest, status: &StatementStatus) -> bool {
    [0, status.role_oid].contains(&request.role_oid)
        && [0, status.database_oid].contains(&request.database_oid)
        && [0, status.query_id].contains(&request.query_id)
}

fn selected<K: Hash + Eq>(all: &LruCache<K, StatementStatus>, request: &StatementsRequest) -> Vec<StatementStatus> {
    all.iter().map(|(_, status)| status).filter(|status| selects(request, status)).cloned().collect()
}

fn remove_selected<K: Hash + Eq + Copy>(all: &mut LruCache<K, StatementStatus>, request: &StatementsRequest) {
    let keys = Vec::from_iter(all.iter().filter(|(_, status)| selects(request, status)).map(|(key, _)| *key));
    for key in &keys {
        all.pop(key);
    }
}

/// Fetches the statement statistics of all gateways that answer, and merges those of the same statement.
pub async fn fetch(client: &kv::Client) -> SqlResult<Vec<StatementStatus>> {
    fetch_merged(client, StatementsRequest::default()).await
}

/// Like [`fetch`], with the statistics of each recent plan of the statements.
pub async fn fetch_plans(client: &kv::Client) -> SqlResult<Vec<StatementStatus>> {
    fetch_merged(client, StatementsRequest { by_plan: true, ..StatementsRequest::default() }).await
}

async fn fetch_merged(client: &kv::Client, request: StatementsRequest) -> SqlResult<Vec<StatementStatus>> {
    let answers = client.ask_gateways(Body::Statements(request)).await?;
    let mut all = BTreeMap::<_, StatementStatus>::new();
    for status in answers.into_iter().flat_map(|answer| answer.statements) {
        let key = (status.role_oid, status.database_oid, status.query_id, status.plan.clone());
        all.entry(key).and_modify(|entry| merge(entry, &status)).or_insert(status);
    }
    Ok(all.into_values().collect())
}

/// Adds the statistics `more` to `status`. Mean and variance are combined by the numerically stable formula of Chan,
/// Golub and LeVeque (1979).
fn merge(status: &mut StatementStatus, more: &StatementStatus) {
    let before = status.calls as f64;
    let added = more.calls as f64;
    let distance = more.mean_ms - status.mean_ms;
    status.squares += more.squares + distance * distance * before * added / (before + added);
    status.mean_ms += distance * added / (before + added);

    status.min_ms = status.min_ms.min(more.min_ms);
    status.max_ms = status.max_ms.max(more.max_ms);
    status.last_call_us = status.last_call_us.max(more.last_call_us);
    status.calls += more.calls;
    status.rows += more.rows;
    status.rows_read += more.rows_read;
    let mut times = Times::from(status.times.unwrap_or_default());
    times += more.times.unwrap_or_default().into();
    status.times = Some(times.into());
    status.sequential_round_trips += more.sequential_round_trips;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(ms: u64) -> Run {
        let mut times = Times::default();
        times[kv::waits::Cause::Lock] = ms;
        Run { rows: 3, rows_read: 5, times, time: Duration::from_millis(ms), sequential_round_trips: 2, end_us: 0 }
    }

    #[test]
    fn runs_with_other_constants_add_up_and_are_reset_by_role() {
        let statements = Statements::default();
        for (role_oid, constant, ms) in [(10, "1", 2), (10, "'x'", 4), (10, "2.5", 9), (11, "1", 1)] {
            let sql = format!("SELECT $1, {constant}");
            let key = StatementKey { role_oid, database_oid: 5, query_id: normalise::query_id(&sql) };
            statements.record(key, &sql, "public", run(ms));
        }

        let of_role = |role_oid, reset| statements.answer(&StatementsRequest { role_oid, reset, ..Default::default() });
        let [status] = &of_role(10, false)[..] else { panic!("one statement") };
        assert_eq!((status.query.as_str(), status.calls, status.rows), ("SELECT $1, $2", 3, 9));
        assert_eq!(
            [status.min_ms, status.mean_ms, status.max_ms, status.squares].map(f64::round),
            [2.0, 5.0, 9.0, 26.0]
        );
        assert_eq!((status.sequential_round_trips, status.rows_read, status.times.unwrap().lock), (6, 15, 15));

        of_role(10, true);
        assert_eq!(Vec::from_iter(of_role(0, false).iter().map(|left| left.role_oid)), [11]);
    }

    #[test]
    fn a_statement_keeps_its_most_recent_plans() {
        let statements = Statements::default();
        let key = |query_id| StatementKey { role_oid: 10, database_oid: 5, query_id };
        statements.record_plan(key(1), 0, run(1), || ("other".to_owned(), String::new()));
        for plan_id in (0..20).chain([19]) {
            statements.record_plan(key(2), plan_id, run(1), || (plan_id.to_string(), String::new()));
        }

        let plans = statements.answer(&StatementsRequest { by_plan: true, ..Default::default() });
        let names = Vec::from_iter(plans.iter().map(|status| status.plan.as_str()));
        assert_eq!(names, ["19", "18", "17", "16", "15", "14", "13", "12", "other"]);
        assert_eq!(plans[0].calls, 2);
    }
}
