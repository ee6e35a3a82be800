//! Statistics of statements, for `flaredb.statements` and `pg_stat_statements` (PostgreSQL manual, F.32).
//!
//! Statements that differ only in their constants are counted together. Statistics are collected only while some
//! database has the extension `pg_stat_statements`.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    num::NonZeroUsize,
    time::Duration,
};

use catalog::{CatalogSnapshot, error::SqlResult};
use lru::LruCache;
use parking_lot::Mutex;
use pg::ObjectKind;
use proto::wire::{StatementStatus, StatementsRequest, gateway_request::Body};
use syntax::normalise;

/// Statement statistics are collected only while some database has this extension.
const EXTENSION: &str = "pg_stat_statements";
/// Maximum number of statements that a gateway keeps statistics for; the least recently run is evicted. The limit keeps
/// all statistics, with their statement texts, within one RPC message.
const MAX_STATEMENTS: NonZeroUsize = NonZeroUsize::new(2000).expect("not zero");
/// Maximum bytes of a statement's text that are kept.
const MAX_TEXT_BYTES: usize = 1024;

/// The key of a statement's statistics: (role oid, database oid, query id).
type Key = (u32, u32, i64);

/// The statement statistics of one gateway.
#[derive(Debug)]
pub struct Statements {
    by_key: Mutex<LruCache<Key, StatementStatus>>,
    /// How often a statement was run again after a conflict.
    pub(crate) retries: std::sync::atomic::AtomicU64,
}

impl Default for Statements {
    fn default() -> Self {
        Statements { by_key: Mutex::new(LruCache::new(MAX_STATEMENTS)), retries: Default::default() }
    }
}

/// Returns whether any database has the extension `pg_stat_statements`.
pub fn are_counted(all: &CatalogSnapshot) -> bool {
    // Every statement asks, and hashing the name costs more than this test.
    if all.of_kind(ObjectKind::Extension).next().is_none() {
        return false;
    }
    let mut extensions = all.candidates(EXTENSION).filter_map(|id| all.object(id));
    extensions.any(|object| object.kind == ObjectKind::Extension && object.name == EXTENSION)
}

impl Statements {
    /// Records a statement that has completed without an error.
    pub fn record(
        &self,
        (role_oid, database_oid): (u32, u32),
        (sql, search_path): (&str, &str),
        rows: u64,
        time: Duration,
        sequential_round_trips: u64,
    ) {
        let text = normalise::with_parameters(sql.trim());
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        let query_id = hasher.finish().cast_signed();

        let ms = time.as_secs_f64() * 1000.0;
        let run = StatementStatus {
            calls: 1,
            rows,
            sequential_round_trips,
            mean_ms: ms,
            min_ms: ms,
            max_ms: ms,
            ..StatementStatus::default()
        };

        let new = || {
            let query = pg::without_passwords(&text[..text.floor_char_boundary(MAX_TEXT_BYTES)]).to_string();
            let search_path = search_path[..search_path.floor_char_boundary(MAX_TEXT_BYTES)].to_owned();
            StatementStatus {
                role_oid,
                database_oid,
                query_id,
                query,
                search_path,
                min_ms: ms,
                ..StatementStatus::default()
            }
        };
        merge(self.by_key.lock().get_or_insert_mut((role_oid, database_oid, query_id), new), &run);
    }

    /// Returns the statistics that a request selects. A reset request deletes them instead, and returns none.
    pub fn answer(&self, request: &StatementsRequest) -> Vec<StatementStatus> {
        let is_named = |(role, database, query): &Key| {
            [0, *role].contains(&request.role_oid)
                && [0, *database].contains(&request.database_oid)
                && [0, *query].contains(&request.query_id)
        };

        let mut all = self.by_key.lock();
        let named = all.iter().filter(|(key, _)| is_named(key));
        if !request.reset {
            return named.map(|(_, status)| status.clone()).collect();
        }

        let keys = Vec::from_iter(named.map(|(key, _)| *key));
        for key in &keys {
            all.pop(key);
        }
        Vec::new()
    }
}

/// Fetches the statement statistics of all gateways that answer, and merges those of the same statement.
pub async fn fetch(client: &kv::Client) -> SqlResult<Vec<StatementStatus>> {
    let answers = client.ask_gateways(Body::Statements(StatementsRequest::default())).await?;
    let mut all = BTreeMap::<Key, StatementStatus>::new();
    for status in answers.into_iter().flat_map(|answer| answer.statements) {
        let key = (status.role_oid, status.database_oid, status.query_id);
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
    status.calls += more.calls;
    status.rows += more.rows;
    status.sequential_round_trips += more.sequential_round_trips;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_with_other_constants_add_up_and_are_reset_by_role() {
        let statements = Statements::default();
        for (role, constant, ms) in [(10, "1", 2), (10, "'x'", 4), (10, "2.5", 9), (11, "1", 1)] {
            statements.record(
                (role, 5),
                (&format!("SELECT $1, {constant}"), "public"),
                3,
                Duration::from_millis(ms),
                2,
            );
        }

        let of_role = |role_oid, reset| statements.answer(&StatementsRequest { role_oid, reset, ..Default::default() });
        let [status] = &of_role(10, false)[..] else { panic!("one statement") };
        assert_eq!((status.query.as_str(), status.calls, status.rows), ("SELECT $1, $2", 3, 9));
        assert_eq!(
            [status.min_ms, status.mean_ms, status.max_ms, status.squares].map(f64::round),
            [2.0, 5.0, 9.0, 26.0]
        );
        assert_eq!(status.sequential_round_trips, 6);

        of_role(10, true);
        assert_eq!(Vec::from_iter(of_role(0, false).iter().map(|left| left.role_oid)), [11]);
    }
}
