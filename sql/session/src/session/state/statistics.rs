//! A session's counts for the `pg_stat_*` views, and what it has read of those views.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use catalog::types::Datum;
use gateway::Gateway;
use table::{
    counters::{Counter, SessionCounters, Totals},
    statistics::Summary,
};

use crate::session::settings::{Settings, store::TrackFunctions};

/// The statistics of some or all objects in the session's database.
pub(crate) struct ObjectStatistics {
    pub counters: Totals,
    /// The table statistics that ANALYZE has collected, by the table's storage id (its key prefix).
    pub analyze_summaries: BTreeMap<u64, Summary>,
}

/// The statistics of the databases themselves.
pub(crate) struct DatabaseStatistics {
    pub counters: Totals,
    pub session_count_by_database: BTreeMap<u32, i32>,
}

/// The cumulative statistics of the cluster, as far as a session has fetched them.
#[derive(Default)]
pub(crate) struct StatisticsSnapshot {
    pub databases: Option<Arc<DatabaseStatistics>>,
    pub all_objects: Option<Arc<ObjectStatistics>>,
    /// The statistics of single objects by their oids. Those of a table include its indexes.
    pub single_objects: BTreeMap<u32, Arc<ObjectStatistics>>,
    /// Under `stats_fetch_consistency = snapshot`: when all were fetched, in microseconds since 1970.
    pub taken_at_us: Option<u64>,
}

/// A session's own counts, and what it has read of the cluster's.
pub(crate) struct CumulativeStatistics {
    pub counters: Arc<SessionCounters>,
    /// For each running call of a tracked function: its start, and the time spent in the tracked calls within it.
    function_call_timers: Vec<(kv::Instant, Duration)>,
    /// The snapshot of the running statement. Under `stats_fetch_consistency = snapshot` it lasts for the transaction.
    pub snapshot: StatisticsSnapshot,
    /// The values that the transaction has read under `stats_fetch_consistency = cache`, by oid and function.
    pub cached_values: BTreeMap<(u32, String), Datum>,
    /// The value of `stats_fetch_consistency` under which `snapshot` and `cached_values` were read.
    pub fetch_consistency: String,
}

impl CumulativeStatistics {
    pub fn new(counters: SessionCounters) -> Self {
        CumulativeStatistics {
            counters: Arc::new(counters),
            function_call_timers: Vec::new(),
            snapshot: StatisticsSnapshot::default(),
            cached_values: BTreeMap::new(),
            fetch_consistency: String::new(),
        }
    }

    pub fn begin_statement(&mut self) {
        self.function_call_timers.clear();
        if self.fetch_consistency != "snapshot" {
            self.snapshot = StatisticsSnapshot::default();
        }
    }

    pub fn end_transaction(&mut self, committed: bool) {
        self.counters.end_transaction(committed);
        self.clear_snapshot();
    }

    /// Discards what has been read, like `pg_stat_clear_snapshot`.
    pub fn clear_snapshot(&mut self) {
        self.snapshot = StatisticsSnapshot::default();
        self.cached_values.clear();
    }

    /// Starts to time the call of a user's function if `track_functions` says so, and returns whether it does.
    pub(crate) fn begin_tracked_call(&mut self, is_sql: bool, settings: &Settings, gateway: &Gateway) -> bool {
        let is_tracked = match settings.parsed.track_functions {
            TrackFunctions::None => false,
            TrackFunctions::Procedural => !is_sql,
            TrackFunctions::All => true,
        };
        if is_tracked {
            self.function_call_timers.push((gateway.config().clock.now(), Duration::ZERO));
        }
        is_tracked
    }

    /// Ends the innermost tracked call. It is counted for the oid `function`, which is `None` if the call has failed.
    pub(crate) fn end_tracked_call(&mut self, function: Option<u32>, gateway: &Gateway) {
        let (Some((started, nested_time)), Some(oid)) = (self.function_call_timers.pop(), function) else { return };
        let time = gateway.config().clock.now().since(started);
        // The caller's own time excludes the time of this call.
        if let Some((_, callers_nested_time)) = self.function_call_timers.last_mut() {
            *callers_nested_time += time;
        }

        self.counters.add(Counter::Calls, oid, 1);
        self.counters.add(Counter::CallMicros, oid, time.as_micros() as u64);
        self.counters.add(Counter::OwnCallMicros, oid, time.saturating_sub(nested_time).as_micros() as u64);
    }
}
