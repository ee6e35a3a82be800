//! The setting `flaredb.session_relay`, by which a new session runs on the node that leads its database's data.
//!
//! Only its value at login counts. The SQL port does the relaying.

use catalog::configuration::tenant::SESSION_RELAY;
use table::counters::Counter;

use crate::session::Session;

impl Session {
    /// Returns whether this new session should run on the node that leads its database's data. A replication connection
    /// chooses its node itself, and a session that reads from the nearest replica gains nothing from the leader.
    pub fn asks_for_relay(&self) -> bool {
        self.state.settings.is_on(SESSION_RELAY)
            && !self.state.settings.parsed.reads_nearest
            && !self.backend.is_walsender()
    }

    /// Ends a session that has run nothing, because another node takes its place. `pg_stat_database` does not count it.
    pub fn discard(self) {
        self.gateway.counters().decrement(Counter::Sessions, self.backend.database.id);
    }
}
