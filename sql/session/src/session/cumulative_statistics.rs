//! The functions behind `pg_stat_user_tables`, `pg_stat_user_indexes` and `pg_stat_database`, and those that reset statistics.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{access::denied, error::SqlResult, system::oids, types::Datum};
use proto::wire::{CountersRequest, StatementsRequest, gateway_request::Body};
use table::{
    counters::{Counter, Totals},
    statistics::{self, Summary},
};

use super::Session;

/// A snapshot of the cumulative statistics (the `pg_stat_*` counters), taken once for a statement.
pub(super) struct CumulativeStatistics {
    totals: Totals,
    /// The table statistics that ANALYZE has collected, by the table's storage id (its key prefix).
    summaries: BTreeMap<u32, Summary>,
    sessions: BTreeMap<u32, i32>,
}

/// Maps the name of each `pg_stat_get_<name>` function to the counter that it returns.
const COUNTERS: [(&str, Counter); 6] = [
    ("numscans", Counter::Scans),
    ("tuples_inserted", Counter::Inserted),
    ("tuples_updated", Counter::Updated),
    ("tuples_deleted", Counter::Deleted),
    ("db_xact_commit", Counter::Commits),
    ("db_xact_rollback", Counter::Rollbacks),
];

impl Session {
    async fn cumulative(&mut self) -> SqlResult<Arc<CumulativeStatistics>> {
        if let Some(known) = &self.transaction.cumulative {
            return Ok(Arc::clone(known));
        }
        let (client, mut sessions) = (self.gateway.client().clone(), BTreeMap::new());
        for session in client.gateways().await?.iter().flat_map(|(_, gateway)| &gateway.sessions) {
            *sessions.entry(oids::database(session.database_id)).or_default() += 1;
        }
        let (totals, summaries) = (Totals::fetch(&client).await?, statistics::summaries(&client).await?);
        Ok(Arc::clone(self.transaction.cumulative.insert(Arc::new(CumulativeStatistics {
            totals,
            summaries,
            sessions,
        }))))
    }

    /// Evaluates the function `pg_stat_get_<what>` for the object with this oid. Returns NULL for a statistic that is
    /// not tracked.
    pub(super) async fn statistic(&mut self, what: &str, oid: u32) -> SqlResult<Datum> {
        let (known, catalog) = (self.cumulative().await?, self.snapshot());
        let number = |count: u64| Datum::Int8(count.try_into().unwrap_or(i64::MAX));
        if let Some((_, counter)) = COUNTERS.iter().find(|(name, _)| *name == what) {
            return Ok(number(known.totals.get(*counter, oid)));
        }
        let summary = pg::oids::id_of(oid).and_then(|id| known.summaries.get(&catalog.by_id(id)?.storage_id));
        let analysed = |automatic: bool| {
            let summary = summary.filter(|summary| summary.automatic == automatic && summary.analysed_us > 0);
            summary.map_or(Datum::Null, |summary| Datum::TimestampTz(summary.analysed_us.cast_signed()))
        };
        let [inserted, deleted] = [Counter::Inserted, Counter::Deleted].map(|counter| known.totals.get(counter, oid));
        Ok(match what {
            "live_tuples" => number(summary.map_or(inserted.saturating_sub(deleted), |summary| summary.rows)),
            "last_analyze_time" => analysed(false),
            "last_autoanalyze_time" => analysed(true),
            "db_numbackends" => Datum::Int4(known.sessions.get(&oid).copied().unwrap_or(0)),
            _ => Datum::Null,
        })
    }

    /// Runs `pg_stat_reset()` or `pg_stat_statements_reset(role, database, query id)` on all nodes. Fails with 42501
    /// unless the user is a superuser.
    pub(super) async fn reset_statistics(&mut self, name: &str, arguments: &[Datum]) -> SqlResult<()> {
        if !self.snapshot().is_superuser() {
            return Err(denied(format!("permission denied for function {name}")));
        }
        let request = match Vec::from_iter(arguments.iter().filter_map(Datum::as_i64))[..] {
            [role, database, query_id] => {
                let (role_oid, database_oid) = (role as u32, database as u32);
                Body::Statements(StatementsRequest { role_oid, database_oid, query_id, reset: true })
            }
            _ => Body::Counters(CountersRequest { database_id: self.backend.database.id, reset: true }),
        };
        let client = self.gateway.client().clone();
        Ok(client.ask_gateways(request).await.map(drop)?)
    }

    /// Adds a completed statement to `pg_stat_statements`. Its row count is taken from the command tag.
    pub(super) fn count_statement(&self, sql: &str, tag: &str, started: kv::Instant) {
        let rows = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
        let by = (self.snapshot().user(), oids::database(self.backend.database.id));
        let search_path = self.settings.show(super::settings::SEARCH_PATH).unwrap_or_default();
        self.gateway.statements().record(
            by,
            (sql, search_path),
            rows,
            self.gateway.config().clock.now().since(started),
        );
    }
}
