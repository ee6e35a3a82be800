//! Frees what a gateway's caches hold of dropped databases, tables and functions.
//!
//! No cache tracks what its entries depend on. Instead, for a while after each catalog change, all of them evict the
//! entries that nobody uses. An entry that was still valid is built again at its next use.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use crate::session::node::SqlNode;

/// The time between two evictions. An entry that is used at least this often is never evicted.
const PERIOD: Duration = Duration::from_secs(10);
/// The number of evictions after the last catalog change. The first ends the period of the change, and the second
/// evicts plans. The others evict the analyser catalogs that those plans, or closing sessions, have held.
const EVICTIONS_PER_CHANGE: u32 = 4;

impl SqlNode {
    /// Returns the estimated size of the plan cache, in bytes.
    pub fn plan_cache_bytes(&self) -> usize {
        self.planner.cache_bytes()
    }

    /// Returns the task that evicts unused cache entries after catalog changes. It ends when the node is dropped.
    pub fn evict_after_changes(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let (node, clock): (Weak<Self>, _) = (Arc::downgrade(self), Arc::clone(&self.gateway.config().clock));
        let (mut version, mut evictions) = (self.gateway.known_catalog().version, EVICTIONS_PER_CHANGE);
        async move {
            loop {
                clock.sleep(PERIOD).await;
                let Some(node) = node.upgrade() else { return };
                let newest = node.gateway.known_catalog().version;
                if std::mem::replace(&mut version, newest) != newest {
                    evictions = 0;
                }
                if evictions < EVICTIONS_PER_CHANGE {
                    evictions += 1;
                    node.evict_unused();
                }
            }
        }
    }

    /// Evicts the cache entries that were not used since the previous call. Entries that hold others go first.
    pub fn evict_unused(&self) {
        self.planner.evict_unused();
        self.gateway.seen_catalogs().evict_unused();
        self.gateway.statistics().evict_dropped(&self.gateway.known_catalog());
        table::descriptor_cache::evict_unused();
        system::cache::evict_unused();
        catalog::analyzer_catalog::analyzer_cache::evict_unused();
        catalog::user_types::evict_dropped();
    }
}
