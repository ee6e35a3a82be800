//! The clock behind `statement_timestamp()` and `clock_timestamp()`. Unlike `now()`, they advance within a transaction
//! (PostgreSQL manual, 9.9.5).

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};

use catalog::types::values::to_epoch;
use gateway::config::GatewayConfig;

/// Cluster time for `clock_timestamp()`, and the running statement's start time for `statement_timestamp()`.
pub(crate) struct StatementClock {
    wall_clock: Arc<dyn kv::Clock>,
    pd: Arc<dyn kv::Pd>,
    statement_start: AtomicI64,
}

impl StatementClock {
    pub(crate) fn new(config: &GatewayConfig) -> Self {
        StatementClock {
            wall_clock: Arc::clone(&config.clock),
            pd: Arc::clone(&config.pd),
            statement_start: AtomicI64::new(i64::MIN),
        }
    }
}

impl fmt::Debug for StatementClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatementClock")
    }
}

impl pg::session_snapshot::SessionClock for StatementClock {
    fn now(&self) -> i64 {
        super::nested_reads::invalidate_shared_snapshot();
        to_epoch(self.pd.cluster_time_us(self.wall_clock.wall_us()) as i64)
    }

    fn statement_start(&self) -> i64 {
        self.statement_start.load(Ordering::Relaxed)
    }

    fn start_statement(&self) {
        self.statement_start.store(self.now(), Ordering::Relaxed);
    }
}
