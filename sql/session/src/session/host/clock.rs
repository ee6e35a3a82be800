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
use pg::session_snapshot::SessionClock;

use crate::session::{Session, state::TransactionState};

/// Cluster time for `clock_timestamp()`, and the running statement's start time for `statement_timestamp()`.
pub(crate) struct StatementClock {
    wall_clock: Arc<dyn kv::Clock>,
    pd: Arc<dyn kv::Pd>,
    /// The time that the clock was set to, in microseconds since 1970, and when. It then ignores cluster time.
    origin: Option<(i64, kv::Instant)>,
    statement_start: AtomicI64,
}

impl StatementClock {
    pub(crate) fn new(config: &GatewayConfig) -> Self {
        StatementClock {
            wall_clock: Arc::clone(&config.clock),
            pd: Arc::clone(&config.pd),
            origin: None,
            statement_start: AtomicI64::new(i64::MIN),
        }
    }

    /// Returns a clock that counts elapsed time from `now_us`, in microseconds since 1970.
    pub(crate) fn starting_at(config: &GatewayConfig, now_us: i64) -> Self {
        StatementClock { origin: Some((now_us, config.clock.now())), ..StatementClock::new(config) }
    }
}

impl fmt::Debug for StatementClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatementClock")
    }
}

impl SessionClock for StatementClock {
    fn now(&self) -> i64 {
        super::shared_snapshot::invalidate_shared_snapshot();
        to_epoch(match self.origin {
            Some((origin_us, set_at)) => origin_us + self.wall_clock.now().since(set_at).as_micros() as i64,
            None => self.pd.cluster_time_us(self.wall_clock.wall_us()) as i64,
        })
    }

    fn statement_start(&self) -> i64 {
        self.statement_start.load(Ordering::Relaxed)
    }

    fn start_statement(&self) {
        self.statement_start.store(self.now(), Ordering::Relaxed);
    }
}

impl Session {
    /// Sets the session's time, also that of its open transaction, in microseconds since 1970 UTC. From then on it
    /// counts elapsed time, so no jump of the clocks reaches `now()`.
    pub fn set_clock(&mut self, now_us: i64) {
        self.state.settings.format.clock = Some(Arc::new(StatementClock::starting_at(self.gateway.config(), now_us)));
        if let TransactionState::Open(open) = &mut self.state.transaction.state {
            open.now_us = now_us;
        }
    }
}
