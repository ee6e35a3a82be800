//! Chooses one leading store for the regions of small tables that are in use, so that a transaction talks to one store.
//!
//! A region that has no main gateway belongs on PD's store, where timestamps need no message. So do the other regions
//! of its tables, which include their indexes. The choice does not depend on the gateways' shares or on where the
//! regions are led now, so neither noise nor a transfer can change it: each leader moves at most once.
//!
//! A region with a main gateway attracts no other region, because its table may be partitioned by gateway. It only
//! keeps the idle regions of its tables that the gateway's store leads already.
//!
//! A region is in use if it has an affinity, or has just been split by size. A bulk load shows only in the second way.

use std::collections::BTreeMap;

use proto::{PD_REGION, RegionId, StoreId, keyspace};

use crate::{ClockReading, Cluster, cluster::RegionView, operator::Operators};

/// A table with more regions than this, about a gigabyte with its indexes, is left to the balancing schedulers.
const SMALL_TABLE_REGIONS: usize = 16;
/// Leaders move to their group only while all groups together have at most this many regions.
const GATHER_REGIONS_MAX: usize = 48;
/// With more regions than this there are no groups. The gap to `GATHER_REGIONS_MAX` is the hysteresis.
const KEEP_REGIONS_MAX: usize = 64;
/// How long the parts of a split by size count as in use, in ms.
const IN_USE_AFTER_SPLIT_MS: u64 = 300_000;

/// The regions without a main gateway that should be led together, each with the store of its group.
#[derive(Debug, Default)]
pub(super) struct LeaderGroups {
    stores: BTreeMap<RegionId, StoreId>,
}

impl LeaderGroups {
    pub(super) fn new(cluster: &Cluster, operators: &Operators, now: ClockReading) -> Self {
        let Some(pd) = cluster.region(PD_REGION).and_then(|view| view.leader) else { return Self::default() };

        let mut stores = BTreeMap::new();
        let mut tables = BTreeMap::new();
        for (view, gateway) in regions_in_use(cluster, operators, now) {
            let first = table_cut_at(&view.region.range.start);
            let last = table_cut_at(&view.region.range.end);
            // A region in the middle of a table is a member only if that table is small.
            let mut members = if first.is_some() && first == last { Vec::new() } else { vec![view] };
            for table in [first, last].into_iter().flatten() {
                let regions: &Vec<&RegionView> = tables.entry(table).or_insert_with(|| {
                    cluster.regions(&keyspace::table_range(table.0, table.1), SMALL_TABLE_REGIONS + 1)
                });
                if regions.len() <= SMALL_TABLE_REGIONS {
                    members.extend_from_slice(regions);
                }
            }

            for member in members.into_iter().filter(|member| member.gateway().is_none()) {
                match gateway {
                    None => _ = stores.entry(member.id()).or_insert(pd.store),
                    Some(store) if member.affinity.is_none() && member.is_led_by(store) => {
                        stores.insert(member.id(), store);
                    }
                    Some(_) => {}
                }
            }

            if stores.len() > KEEP_REGIONS_MAX {
                return Self::default();
            }
        }
        LeaderGroups { stores }
    }

    /// Returns the store of the region's group, if it is in one.
    pub(super) fn store_of(&self, region: RegionId) -> Option<StoreId> {
        self.stores.get(&region).copied()
    }

    /// Returns whether the groups are small enough for more leaders to move to them.
    pub(super) fn may_gather(&self) -> bool {
        self.stores.len() <= GATHER_REGIONS_MAX
    }
}

/// Returns the regions in use with their main gateways. A part of a split has its parent's until it reports its own.
fn regions_in_use<'a>(
    cluster: &'a Cluster,
    operators: &Operators,
    now: ClockReading,
) -> Vec<(&'a RegionView, Option<StoreId>)> {
    let with_affinity = cluster.views().filter(|view| view.affinity.is_some() && view.id() != PD_REGION);
    let mut regions = Vec::from_iter(with_affinity.map(|view| (view, view.gateway())));

    let recent = operators.finished().filter(|end| now.monotonic_ms.saturating_sub(end.at_ms) < IN_USE_AFTER_SPLIT_MS);
    for plan in operators.running().chain(recent.map(|end| &end.operator)).map(|operator| &operator.plan) {
        if let Some(ids) = plan.size_split_children() {
            let gateway = cluster.region(plan.region).and_then(RegionView::gateway);
            let parts = ids.iter().map(|part| part.region).chain([plan.region]).filter_map(|id| cluster.region(id));
            regions.extend(parts.filter(|view| view.affinity.is_none()).map(|view| (view, gateway)));
        }
    }
    regions
}

/// Returns the keyspace and the id of the table that a region's border cuts; `None` for a border between tables.
fn table_cut_at(border: &[u8]) -> Option<(u16, u64)> {
    keyspace::split_prefix(border).map(|(space, table, ..)| (space, table))
}
