//! A snapshot of the cluster's stores and regions, as the console shows them.

use std::{collections::HashMap, sync::Arc};

use proto::{
    KeyRange,
    clock_history::ClockHistory,
    keyspace,
    wire::{ClusterStatusResponse, PeerRole, RegionStatus, StoreState, StoreStatus},
};
use serde::{Serialize, Serializer};

/// The minimum time between two refreshes of the cluster snapshot while a browser shows the console, in milliseconds.
const REFRESH_MS_MIN: u64 = 1_000;
/// The number of regions per second that one node may fetch from PD while a browser shows the console. It limits PD's
/// load.
const REFRESH_REGIONS_PER_S: u64 = 1_000;
/// The number of regions per second that all nodes together may fetch from PD while no browser shows the console. It
/// limits PD's load.
const BACKGROUND_REGIONS_PER_S: u64 = 500;
/// A newly elected PD knows the regions only once the stores have reported them. Until then the console shows the
/// previous cluster snapshot, for at most this many milliseconds.
const NEW_PD_GRACE_MS: u64 = 20_000;
/// The maximum number of table names in a region's label. The region's details list more.
const LABEL_TABLES_MAX: usize = 4;

/// The status of one store, as the web console shows it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct StoreView {
    /// The store's id.
    pub id: u64,
    /// The address of the store's gRPC port.
    pub address: String,
    /// The address of the SQL port of the store's node.
    pub sql_address: String,
    /// The store's state: `up`, `disconnected`, `down`, `draining`, `full` or `damaged`.
    pub state: String,
    /// The store's location labels as `key=value`, sorted.
    pub labels: Vec<String>,
    /// The number of region replicas on the store.
    pub replicas: u64,
    /// The number of regions that the store leads.
    pub leaders: u64,
    /// The size of the store's disk, in bytes.
    pub capacity_bytes: u64,
    /// The free space on the store's disk, in bytes.
    pub available_bytes: u64,
    /// The time since the store's last heartbeat to PD, in milliseconds.
    pub silent_ms: u64,
    /// The CPU use of the store's process, in percent of all cores.
    pub cpu_percent: u32,
    /// How slow the store's disk is, from 0 (healthy) to 100.
    pub slow_score: u32,
    /// The ids of the stores that this one reaches through a relay, because the direct link is down or slow.
    pub relayed_stores: Vec<u64>,
    /// The node's wall clock minus cluster time, in milliseconds; 0 unless the clock is far off.
    pub clock_skew_ms: i64,
    /// Whether another data directory has taken the store's place, so that its replicas are being rebuilt.
    pub is_replaced: bool,
    /// Whether the store is being drained. Its state says so only while it reports.
    pub is_draining: bool,
    /// Whether the store's files are encrypted, if it has told.
    pub is_encrypted: Option<bool>,
}

impl StoreView {
    fn new(status: &StoreStatus) -> Option<StoreView> {
        let store = status.store.as_ref().filter(|store| store.state() != StoreState::Removed)?;
        let mut labels: Vec<_> = store.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        labels.sort_unstable();
        Some(StoreView {
            id: store.id,
            address: store.address.clone(),
            sql_address: store.sql_address.clone(),
            state: store.state().as_str_name().trim_start_matches("STORE_STATE_").to_lowercase(),
            labels,
            replicas: 0,
            leaders: 0,
            capacity_bytes: status.capacity_bytes,
            available_bytes: status.available_bytes,
            silent_ms: status.silent_ms,
            cpu_percent: status.cpu_percent,
            slow_score: status.slow_score,
            relayed_stores: status.relayed_stores.clone(),
            clock_skew_ms: status.clock_skew_ms,
            is_replaced: store.is_replaced(),
            is_draining: status.draining,
            is_encrypted: store.is_encrypted(),
        })
    }

    /// Whether PD has stopped hearing from the store.
    pub fn is_unreachable(&self) -> bool {
        matches!(self.state.as_str(), "disconnected" | "down")
    }
}

/// The status of one region, as the web console shows it. To keep responses small, its JSON form is an array:
/// `[id, label, leader, voters, learners, bytes, reads, writes]`.
#[derive(Clone, Debug, Default)]
pub struct RegionView {
    /// The region's id.
    pub id: u64,
    /// The region's key range.
    pub range: KeyRange,
    /// The name under which the region is shown, as an index into [`Snapshot::labels`].
    pub label: usize,
    /// The id of the store that leads the region, or 0 if no leader is known.
    pub leader: u64,
    /// For how many ms the snapshots have shown it without a leader.
    pub leaderless_ms: u64,
    /// The ids of the stores that hold the region's voters.
    pub voters: Vec<u64>,
    /// The ids of the stores that hold the region's learners.
    pub learners: Vec<u64>,
    /// The region's approximate size, in bytes.
    pub bytes: u64,
    /// The region's read requests per second.
    pub reads: u64,
    /// The region's write requests per second.
    pub writes: u64,
    /// How the region differs from its placement policy.
    pub violations: Vec<String>,
    /// The numbers of its membership and of its borders.
    pub epoch: (u64, u64),
    /// For how many more ms an administrator holds it. The largest number means that it is pinned.
    pub held_ms: Option<u64>,
}

impl Serialize for RegionView {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let RegionView { id, label, leader, voters, learners, bytes, reads, writes, .. } = self;
        (id, label, leader, voters, learners, bytes, reads, writes).serialize(serializer)
    }
}

/// The key range and name of each table, sorted by key. It is used to find the tables that a region holds.
#[derive(Debug, Default)]
pub struct TableNames(Vec<(KeyRange, String)>);

impl TableNames {
    /// Builds the lookup table from (storage id, table name) pairs. The storage id is the table id used in keys.
    pub fn new(tables: impl Iterator<Item = (u64, String)>) -> TableNames {
        let mut tables: Vec<_> = tables.collect();
        tables.sort_unstable();
        TableNames(Vec::from_iter(
            tables.into_iter().map(|(id, name)| (keyspace::table_range(keyspace::SQL_KEYSPACE, id), name)),
        ))
    }

    /// The tables that have keys in `range`.
    pub fn within<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = &'a str> {
        let first = self.0.partition_point(|(table, _)| table.end <= range.start);
        let inside = self.0[first..].iter().take_while(|(table, _)| table.intersect(range).is_some());
        inside.map(|(_, name)| name.as_str())
    }

    /// Returns the name to show for a region with this key range: that of its tables, or else what it is for.
    ///
    /// A region's load and size cannot be divided among its tables. So the label of a region with several begins with
    /// their number, and cannot be mistaken for the first one's name even where it is cut short.
    fn label(&self, range: &KeyRange) -> String {
        let names = Vec::from_iter(self.within(range));
        let has_system = range.start < keyspace::table_prefix(keyspace::SQL_KEYSPACE, keyspace::FIRST_USER_TABLE);

        let tables = match names.len() {
            0 if range.start.is_empty() => return "PD".to_owned(),
            0 if has_system => return "system".to_owned(),
            0 if range.start >= keyspace::keyspace_range(keyspace::SQL_KEYSPACE).end => return "KV service".to_owned(),
            0 => return "no table".to_owned(),
            1 => names[0].to_owned(),
            count if count <= LABEL_TABLES_MAX => format!("{count} tables: {}", names.join(", ")),
            count => format!("{count} tables: {}, …", names[..LABEL_TABLES_MAX].join(", ")),
        };
        if has_system { format!("system and {tables}") } else { tables }
    }
}

/// The stores and regions at one time.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Snapshot {
    /// When the snapshot was taken, in milliseconds since 1970.
    pub at_ms: u64,
    /// The id of the store on the node that is currently the PD leader.
    pub pd_store: u64,
    /// The Raft term of PD's region.
    pub pd_term: u64,
    /// How far cluster time is ahead of the time by which data expires, apart from downtime, in milliseconds.
    pub unconfirmed_jump_ms: u64,
    /// All stores that have not been removed.
    pub stores: Vec<StoreView>,
    /// The display names of the regions, mostly table names. Each region refers to one by its index.
    pub labels: Vec<Arc<str>>,
    /// All regions, in the order of their keys.
    pub regions: Vec<RegionView>,
}

impl Snapshot {
    /// Builds a snapshot from PD's answers.
    pub fn new(at_ms: u64, status: &ClusterStatusResponse, regions: Vec<RegionStatus>, tables: &TableNames) -> Self {
        let mut labels = Vec::new();
        let mut numbers = HashMap::new();
        let view = |status: RegionStatus| {
            let region = status.region?;
            let load = status.latest_load.or(status.load).unwrap_or_default();
            let range = KeyRange::from(region.range?);
            let label = *numbers.entry(tables.label(&range)).or_insert_with_key(|label: &String| {
                labels.push(Arc::from(label.as_str()));
                labels.len() - 1
            });

            let stores = |learners: bool| {
                let peers = region.peers.iter().filter(|peer| (peer.role() == PeerRole::Learner) == learners);
                peers.map(|peer| peer.store_id).collect()
            };
            Some(RegionView {
                id: region.id,
                range,
                label,
                leader: status.leader.map_or(0, |leader| leader.store_id),
                leaderless_ms: 0,
                voters: stores(false),
                learners: stores(true),
                bytes: status.approximate_bytes,
                reads: load.reads_per_s,
                writes: load.writes_per_s,
                violations: status.placement.map(|placement| placement.violations).unwrap_or_default(),
                epoch: region.epoch.map_or((0, 0), |epoch| (epoch.conf_ver, epoch.version)),
                held_ms: status.hold.map(|hold| hold.remaining_ms),
            })
        };
        let regions: Vec<_> = regions.into_iter().filter_map(view).collect();

        let mut stores: Vec<_> = status.stores.iter().filter_map(StoreView::new).collect();
        stores.sort_by_key(|store| store.id);
        count_replicas(&mut stores, &regions);

        let pd_store = status.pd_leader.map_or(0, |leader| leader.store_id);
        let history = ClockHistory::from(status.clock_history.clone().unwrap_or_default());
        let unconfirmed_jump_ms = history.suspect_jump_ms();
        Snapshot { at_ms, pd_store, pd_term: status.pd_term, unconfirmed_jump_ms, stores, labels, regions }
    }

    /// Returns whether this cluster snapshot comes from a newly elected PD leader that does not know all regions yet.
    /// The console then shows `previous` instead.
    pub fn is_incomplete(&self, previous: &Snapshot) -> bool {
        let is_new_pd = self.pd_term != previous.pd_term && self.at_ms.saturating_sub(previous.at_ms) < NEW_PD_GRACE_MS;
        is_new_pd
            && (self.regions.len() < previous.regions.len() || self.regions.iter().any(|region| region.leader == 0))
    }

    /// Notes how long the regions have had no leader that had none in the `previous` snapshot either.
    pub fn follow(&mut self, previous: &Snapshot) {
        let leaderless = previous.regions.iter().filter(|region| region.leader == 0);
        let earlier: HashMap<_, _> = leaderless.map(|region| (region.id, region.leaderless_ms)).collect();
        let elapsed_ms = self.at_ms.saturating_sub(previous.at_ms);
        for region in self.regions.iter_mut().filter(|region| region.leader == 0) {
            region.leaderless_ms = earlier.get(&region.id).map_or(0, |ms| ms + elapsed_ms);
        }
    }

    /// Returns the region with the id `search`, or else the first region of the table that has this name, or whose name
    /// contains it. Case makes no difference.
    pub fn find_region(&self, search: &str, tables: &TableNames) -> Option<&RegionView> {
        let wanted = search.to_lowercase();
        let of_table = |matches: &dyn Fn(&str) -> bool| {
            let (range, _) = tables.0.iter().find(|(_, name)| matches(&name.to_lowercase()))?;
            self.regions.iter().find(|region| region.range.intersect(range).is_some())
        };
        let by_id = self.regions.iter().find(|region| search.parse() == Ok(region.id));
        by_id
            .or_else(|| of_table(&|name| name == wanted))
            .or_else(|| of_table(&|name| name.rsplit('.').next() == Some(&wanted)))
            .or_else(|| of_table(&|name| name.contains(&wanted)))
    }

    /// Returns how long this snapshot is served to browsers before it is fetched again, in milliseconds. The time grows
    /// with the number of regions.
    pub fn refresh_ms(&self) -> u64 {
        REFRESH_MS_MIN.max(self.regions.len() as u64 * 1_000 / REFRESH_REGIONS_PER_S)
    }

    /// The time until the next snapshot when no console is open, in milliseconds.
    pub fn background_refresh_ms(&self) -> u64 {
        let listed = (self.regions.len() * self.stores.len()) as u64;
        crate::COLUMN_MS.max(listed * 1_000 / BACKGROUND_REGIONS_PER_S)
    }
}

/// Counts each store's replicas and leaders from the region list. PD's own counts do not suffice, because a newly
/// elected PD has no report from a store that is down. `stores` must be sorted by id.
fn count_replicas(stores: &mut [StoreView], regions: &[RegionView]) {
    for region in regions {
        for id in region.voters.iter().chain(&region.learners) {
            if let Ok(at) = stores.binary_search_by_key(id, |store| store.id) {
                stores[at].replicas += 1;
                stores[at].leaders += u64::from(region.leader == *id);
            }
        }
    }
}

/// Builds a snapshot for tests. It has three live stores, and one region for each store id in `leaders`.
#[cfg(test)]
pub(crate) fn test_snapshot(at_ms: u64, leaders: &[u64]) -> Snapshot {
    let store = |id| StoreView { id, state: "up".into(), ..StoreView::default() };
    let region = |(n, leader): (usize, &u64)| {
        let key = |n: usize| (n as u32).to_be_bytes().to_vec().into();
        let range = KeyRange { start: key(n), end: key(n + 1) };
        RegionView { id: n as u64 + 1, range, leader: *leader, voters: vec![1, 2, 3], ..RegionView::default() }
    };
    let regions = leaders.iter().enumerate().map(region).collect();
    let stores = [1, 2, 3].map(store).into();
    Snapshot { at_ms, pd_store: 1, pd_term: 1, unconfirmed_jump_ms: 0, stores, labels: vec!["t".into()], regions }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_labelled_by_all_its_tables() {
        let tables = TableNames::new([(105, "b".to_owned()), (101, "a".to_owned())].into_iter());
        let prefix = |id| keyspace::table_prefix(keyspace::SQL_KEYSPACE, id);
        let range = |from, to| KeyRange { start: prefix(from), end: prefix(to) };
        assert_eq!(Vec::from_iter(tables.within(&range(100, 200))), ["a", "b"]);
        let labels = [range(0, 101), range(101, 102), range(102, 105), range(102, 106)].map(|r| tables.label(&r));
        assert_eq!(labels, ["system", "a", "no table", "b"]);
        assert_eq!(tables.label(&keyspace::keyspace_range(keyspace::NAMESPACES_KEYSPACE)), "KV service");
        assert_eq!([range(101, 106), range(0, 102)].map(|r| tables.label(&r)), ["2 tables: a, b", "system and a"]);
        let many = TableNames::new((101..110_u64).map(|id| (id, format!("t{id}"))));
        assert_eq!(many.label(&range(100, 200)), "9 tables: t101, t102, t103, t104, …");
    }

    #[test]
    fn a_search_finds_each_table_of_a_region_and_prefers_a_whole_name() {
        let names = ["a", "b", "c", "d", "Äpfel", "order_items", "shop.order"];
        let tables = TableNames::new((101..).zip(names.map(str::to_owned)));
        let prefix = |id| keyspace::table_prefix(keyspace::SQL_KEYSPACE, id);
        let mut snapshot = test_snapshot(0, &[1, 1, 1]);
        for (region, (from, to)) in snapshot.regions.iter_mut().zip([(101, 106), (106, 107), (107, 108)]) {
            region.range = KeyRange { start: prefix(from), end: prefix(to) };
        }

        let found = ["äpfel", "order", "items", "3", "nothing"].map(|it| Some(snapshot.find_region(it, &tables)?.id));
        assert_eq!(found, [Some(1), Some(3), Some(2), Some(3), None]);
    }

    #[test]
    fn a_new_pd_gets_some_time_to_learn_the_regions() {
        let previous = test_snapshot(0, &[1, 1]);
        let from_new_pd =
            |at_ms, leaders| Snapshot { pd_term: 2, ..test_snapshot(at_ms, leaders) }.is_incomplete(&previous);
        assert!(from_new_pd(1, &[2]) && from_new_pd(1, &[2, 0]));
        assert!(!from_new_pd(1, &[2, 3]) && !from_new_pd(NEW_PD_GRACE_MS, &[2]));
        assert!(!test_snapshot(1, &[0]).is_incomplete(&previous));
    }

    #[test]
    fn large_clusters_are_listed_less_often() {
        let small = test_snapshot(0, &[1; 10]);
        let large = test_snapshot(0, &[1; 10_000]);
        assert_eq!((small.refresh_ms(), small.background_refresh_ms()), (1_000, 10_000));
        assert_eq!((large.refresh_ms(), large.background_refresh_ms()), (10_000, 60_000));
    }
}
