//! Frees what a gateway's caches hold of dropped databases, tables and functions.
//!
//! Entries that name a dropped database or table go within a fraction of a second. Otherwise a busy schema would pile
//! up hundreds of MiB of small allocations, whose pages the allocator cannot give back while one survivor lies in each.
//!
//! Not every cache knows what its entries depend on. So for a while after each catalog change, all of them also evict
//! the entries that nobody uses. An entry that was still valid is built again at its next use.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::BoxFuture;

use crate::session::node::SqlNode;

/// How often the task looks for a catalog change, evicts what it has dropped, and charges the catalogs.
const CATALOG_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of polls between two evictions of unused entries. An entry that is used every 10 s is never evicted.
const POLLS_BETWEEN_EVICTION_PASSES: u32 = 40;
/// The number of evictions after the last catalog change. The first ends the period of the change, and the second
/// evicts plans. The others evict the descriptors that those plans, or closing sessions, have held.
const EVICTION_PASSES_AFTER_DDL: u32 = 4;

impl SqlNode {
    /// Returns the estimated size of the plan cache, in bytes.
    pub fn plan_cache_bytes(&self) -> usize {
        self.planner.cache_bytes()
    }

    /// Evicts idle databases, and unused cache entries after catalog changes, until the node is dropped.
    pub fn evict_after_changes(node: Weak<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(gateway) = node.upgrade().map(|node| Arc::clone(&node.gateway)) else { return };
            let clock = Arc::clone(&gateway.config().clock);
            let mut version = gateway.known_catalog().version;
            drop(gateway);

            // The number of polls for which evictions go on.
            let mut polls_left = 0;
            for poll in (0..POLLS_BETWEEN_EVICTION_PASSES).cycle() {
                clock.sleep(CATALOG_POLL_INTERVAL).await;
                let Some(node) = node.upgrade() else { return };

                let newest = node.gateway.known_catalog().version;
                let has_unloaded = node.gateway.leased_catalog().is_ok_and(|catalog| {
                    if memory::are_charges_high() { catalog.evict_idle_or_large() } else { catalog.evict_idle() }
                });
                node.gateway.charge_catalogs();
                if newest != version || has_unloaded {
                    version = newest;
                    polls_left = EVICTION_PASSES_AFTER_DDL * POLLS_BETWEEN_EVICTION_PASSES;
                    node.evict_dropped_objects();
                }

                if polls_left > 0 {
                    polls_left -= 1;
                    if poll == 0 {
                        node.evict_unused();
                    }
                }
            }
        })
    }

    /// Evicts the cache entries of dropped tables, and of dropped or unloaded databases. Entries that hold others go first.
    fn evict_dropped_objects(&self) {
        let catalog = self.gateway.known_catalog();
        let Ok(leased) = self.gateway.leased_catalog() else { return };
        self.gateway.node_counters().evict_databases(&|database| catalog.database_by_id(database).is_none());

        let is_unloaded = |database| !leased.is_loaded(database);
        self.planner.evict_databases(&is_unloaded);
        self.gateway.seen_catalogs().evict_databases(&is_unloaded);
        table::descriptor_cache::evict_dropped(leased);
        catalog::user_types::evict_dropped();
    }

    /// Evicts the cache entries that may hold older versions of a database's catalog.
    pub(crate) fn evict_database(&self, database: u32) {
        self.planner.evict_databases(&|id| id == database);
        self.gateway.seen_catalogs().evict_databases(&|id| id == database);
    }

    /// Evicts the cache entries that were not used since the previous call. Entries that hold others go first.
    pub fn evict_unused(&self) {
        self.planner.evict_unused();
        self.gateway.seen_catalogs().evict_unused();
        if let Ok(leased) = self.gateway.leased_catalog() {
            self.gateway.statistics().evict_dropped(leased);
        }
        self.gateway.evict_dropped_sequences();
        table::descriptor_cache::evict_unused();
        catalog::system_table::recent_batches::evict_unused();
        catalog::user_types::evict_dropped();
    }
}
