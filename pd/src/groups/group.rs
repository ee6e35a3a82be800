//! Forms the groups of one planning round: which are busy, and which store attracts each.

use std::{collections::BTreeMap, fmt};

use proto::{PD_REGION, RegionId, StoreId};

use super::{
    cpu::CpuUsage,
    tables::{Table, load_weight},
};
use crate::{
    SchedulingView,
    cluster::{CpuLevel, RegionView},
    scheduling_view::StoreStats,
};

/// The accesses a second from which a database or a schema becomes a group. It stays busy down to a quarter of that.
pub(super) const BUSY_LOAD: f64 = 20.0;
/// The same for a region of a divided table.
const BUSY_REGION_LOAD: f64 = 1.0;
/// How long a new group is only observed, in ms. By then each gateway has reported it.
const OBSERVE_MS: u64 = 4_000;
/// The age in ms from which a group's average load is reliable, and shows in the stores' CPU usage.
const LOAD_IS_KNOWN_AFTER_MS: u64 = 10_000;
/// After this many ms without load, a group moves no more regions.
const PAUSE_AFTER_MS: u64 = 30_000;
/// Without load, a group is remembered for this multiple of the time that it was busy, and at most for this many ms.
const KEPT_FACTOR: u64 = 10;
pub(super) const KEPT_MS: u64 = 600_000;
/// How long a division outlasts the load, in ms: a week.
const DIVISION_KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// The time over which a group's load is averaged, in ms.
const AVERAGE_MS: u64 = 30_000;
/// How long a store must attract a group before the group moves there, in ms. The reports of one interval arrive at
/// different times, so a change of the load first looks like a main gateway.
const ATTRACT_MS: u64 = 3_000;
/// The share of a group's load with which a gateway attracts the group, and that with which it keeps it.
const GATEWAY_ATTRACTS: f64 = 0.66;
const GATEWAY_KEEPS: f64 = 0.55;
/// A gateway's majority is not by chance if (share − ½)² × accesses a second reaches this: four standard deviations.
const SIGNIFICANT: f64 = 4.0;
/// The share of all groups' load with which a group goes to PD's store, and that with which it stays there.
const PD_ATTRACTS: f64 = 0.75;
const PD_KEEPS: f64 = 0.5;

/// What a group consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// A whole database.
    Database,
    /// The schema with this id.
    Schema(u64),
    /// A connected component: the tables that foreign keys or inheritance connect, by the ids of the schema and of it.
    Component(u64, u32),
    /// The table with this storage id, with its indexes.
    Table(u64),
    /// A table's keys in one region. The table's first region has no id, because a split before the table changes it.
    Region(u64, Option<RegionId>),
}

impl Level {
    /// Returns whether the parts of such a group share few transactions.
    pub(super) fn has_independent_parts(self) -> bool {
        matches!(self, Level::Database | Level::Schema(_))
    }
}

/// A group's name, as administrators see it in the reasons of operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupName {
    /// The id of the group's database.
    pub database: u32,
    /// The part of that database.
    pub level: Level,
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.level {
            Level::Database => {}
            Level::Schema(_) => write!(f, "a schema of ")?,
            Level::Component(_, component) => write!(f, "component {component} of ")?,
            Level::Table(table) => write!(f, "table {table} of ")?,
            Level::Region(table, _) => write!(f, "a part of table {table} of ")?,
        }
        write!(f, "database {}", self.database)
    }
}

/// Identifies a group from one round to the next. Tables with different placement policies are in different groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GroupKey {
    pub name: GroupName,
    pub policy: usize,
}

/// What PD remembers of a group. Times are in ms on its monotonic clock, and loads in accesses a second.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    /// The average load.
    pub load: f64,
    /// When the group became busy, at first or after a pause.
    since_ms: u64,
    /// When the group was last busy.
    busy_ms: u64,
    /// How long the group has been busy in total.
    busy_for_ms: u64,
    /// The store that should lead the group. `None` if the group is divided, or if no store may lead it.
    pub home: Option<StoreId>,
    pub home_since_ms: u64,
    /// Whether the home is the store of the group's main gateway, or PD's store for a group with most of the load.
    pub is_anchored: bool,
    /// Whether balancing has considered the group, under this PD or an earlier one.
    pub is_placed: bool,
    /// The other store that attracts the group, and since when.
    attraction: Option<(StoreId, u64)>,
    pub division: Option<GroupDivision>,
}

/// Why a group is divided.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupDivision {
    /// The load at which the group has outgrown its store; `None` if only its size has.
    pub load: Option<f64>,
    /// The store in whose copyset the parts of a component stay. `None` if each part has the copyset of its own home.
    pub copyset_of: Option<StoreId>,
    /// When the group was divided.
    pub since_ms: u64,
    /// When the group last did not fit a store.
    pub needed_ms: u64,
}

impl Group {
    fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.since_ms)
    }

    pub(super) fn is_new(&self, now_ms: u64) -> bool {
        self.age_ms(now_ms) < OBSERVE_MS
    }

    pub(super) fn has_known_load(&self, now_ms: u64) -> bool {
        self.age_ms(now_ms) >= LOAD_IS_KNOWN_AFTER_MS
    }

    fn is_remembered(&self, now_ms: u64) -> bool {
        !self.is_new(now_ms) && now_ms < self.busy_ms + (self.busy_for_ms * KEPT_FACTOR).min(KEPT_MS)
    }

    /// Returns the group with the times at which `parent` was busy.
    fn with_history_of(self, parent: &Group) -> Group {
        Group { since_ms: parent.since_ms, busy_ms: parent.busy_ms, busy_for_ms: parent.busy_for_ms, ..self }
    }

    pub(super) fn is_paused(&self, now_ms: u64) -> bool {
        now_ms >= self.busy_ms + PAUSE_AFTER_MS
    }

    /// Returns whether the group's regions should move to its home.
    pub(super) fn is_active(&self, now_ms: u64) -> bool {
        !self.is_new(now_ms) && !self.is_paused(now_ms)
    }

    fn is_newly_divided(&self, now_ms: u64) -> bool {
        self.division.is_some_and(|division| division.since_ms == now_ms)
    }

    pub(super) fn is_divided(&self) -> bool {
        self.division.is_some()
    }

    pub(super) fn keeps_division(&self, now_ms: u64) -> bool {
        now_ms < self.busy_ms + DIVISION_KEPT_MS
    }

    /// Returns the group as a new one that keeps its division, after a time in which PD has not observed it.
    fn resume(&self, now_ms: u64) -> Group {
        let division = self.division.map(|division| GroupDivision { needed_ms: now_ms, ..division });
        Group { since_ms: now_ms, division, ..Group::default() }
    }

    pub(super) fn move_to(&mut self, store: Option<StoreId>, now_ms: u64) {
        if self.home != store {
            self.home = store;
            self.home_since_ms = now_ms;
        }
    }
}

/// The tables or the region of a group, as of this round.
pub(super) struct GroupMembers<'a> {
    pub key: GroupKey,
    /// The divided group of which this is a part.
    pub parent: Option<GroupName>,
    /// The stores that the group shares with the other parts of its component, if it may not leave them. They are the
    /// copyset of the first.
    pub copyset: Option<Vec<StoreId>>,
    /// At least one table.
    tables: &'a [Table<'a>],
    /// The one region of a group of [`Level::Region`].
    region: Option<&'a RegionView>,
    /// The reported accesses a second.
    load: f64,
}

impl<'a> GroupMembers<'a> {
    fn new(tables: &'a [Table<'a>], level: Level) -> Self {
        let key = GroupKey { name: GroupName { database: tables[0].database, level }, policy: tables[0].policy };
        let load = tables.iter().map(|table| table.load).sum();
        GroupMembers { key, parent: None, copyset: None, tables, region: None, load }
    }

    /// Returns the groups of the highest level. `tables` are sorted by database, policy, schema and component.
    pub(super) fn databases(tables: &'a [Table<'a>]) -> impl Iterator<Item = GroupMembers<'a>> {
        let databases = tables.chunk_by(|a, b| a.database == b.database && a.policy == b.policy);
        databases.map(|tables| GroupMembers::new(tables, Level::Database))
    }

    /// Returns the groups of the next level.
    pub(super) fn parts(&self) -> impl Iterator<Item = GroupMembers<'a>> {
        let tables = self.tables;
        let parts: Vec<_> = match self.key.name.level {
            Level::Database => {
                let schemas = tables.chunk_by(|a, b| a.schema == b.schema);
                schemas.map(|tables| GroupMembers::new(tables, Level::Schema(tables[0].schema))).collect()
            }
            Level::Schema(schema) => {
                let components = tables.chunk_by(|a, b| a.component == b.component);
                components
                    .map(|tables| GroupMembers::new(tables, Level::Component(schema, tables[0].component)))
                    .collect()
            }
            Level::Component(..) => {
                tables.chunks(1).map(|table| GroupMembers::new(table, Level::Table(table[0].id))).collect()
            }
            Level::Table(table) => {
                let part = |(position, (view, load)): (usize, (&'a RegionView, f64))| {
                    let level = Level::Region(table, (position > 0).then_some(view.id()));
                    GroupMembers { region: Some(view), load, ..GroupMembers::new(tables, level) }
                };
                tables[0].region_loads().enumerate().map(part).collect()
            }
            Level::Region(..) => Vec::new(),
        };
        parts.into_iter().map(|part| GroupMembers { parent: Some(self.key.name), ..part })
    }

    /// Returns whether the group's sessions follow it.
    pub(super) fn relays_sessions(&self) -> bool {
        self.tables[0].relays_sessions
    }

    /// Returns the group's regions, each once.
    pub(super) fn regions(&self) -> impl Iterator<Item = &RegionView> {
        BTreeMap::from_iter(self.pieces().map(|(_, view)| (view.id(), view))).into_values()
    }

    /// Returns each table with each of its regions in the group. A region with several tables occurs several times.
    pub(super) fn pieces(&self) -> impl Iterator<Item = (&Table<'a>, &RegionView)> {
        self.tables.iter().flat_map(move |table| {
            let regions = if self.region.is_some() { self.region.as_slice() } else { table.regions.as_slice() };
            regions.iter().map(move |view| (table, *view))
        })
    }

    /// Returns the share of the group that each store leads, by load.
    pub(super) fn leader_shares(&self) -> BTreeMap<StoreId, f64> {
        let total_weight = self.pieces().map(|(_, view)| load_weight(view)).sum::<f64>();
        let mut shares = BTreeMap::<StoreId, f64>::new();
        for (_, view) in self.pieces() {
            if let Some(leader) = view.leader {
                *shares.entry(leader.store).or_default() += load_weight(view) / total_weight;
            }
        }
        shares
    }

    /// Returns the share of the group's load that each gateway sends. It is empty if the sessions follow the data.
    fn gateway_shares(&self) -> BTreeMap<StoreId, f64> {
        let total_load = self.tables.iter().map(|table| table.load).sum::<f64>();
        let mut shares = BTreeMap::<StoreId, f64>::new();
        for (store, load) in self.tables.iter().flat_map(|table| &table.gateway_loads).filter(|(_, load)| *load > 0.0) {
            *shares.entry(*store).or_default() += load / total_load;
        }
        shares
    }
}

/// The inputs and the results of one update of the groups. Loads are in accesses a second.
pub(super) struct PlanningRound<'a> {
    pub view: &'a SchedulingView<'a>,
    /// The time since the previous update.
    pub elapsed_ms: u64,
    /// Whether this PD is new, and may meet groups that its predecessor has divided.
    pub is_recovering: bool,
    pub cpu: CpuUsage,
    /// The most that one replica of each of a group's regions may weigh together, in bytes.
    pub group_weight_max: u64,
    /// The load of the tables that do not follow gateways.
    pub grouped_load: f64,
    pub total_load: f64,
    pub previous_store_loads: BTreeMap<StoreId, f64>,
    pub previous_groups: BTreeMap<GroupKey, Group>,
    pub suspended_groups: BTreeMap<GroupKey, Group>,
    pub divided_groups: BTreeMap<GroupKey, Group>,
    pub whole_groups: Vec<(GroupMembers<'a>, Group)>,
    /// Whether a group has got another home in this round.
    pub has_moved: bool,
}

impl<'a> PlanningRound<'a> {
    pub(super) fn now_ms(&self) -> u64 {
        self.view.now.monotonic_ms
    }

    /// Returns whether the store's latest measurement shows it short of CPU.
    pub(super) fn is_overloaded(&self, store: StoreId) -> bool {
        self.view.site(store).is_some_and(|site| site.cpu == CpuLevel::Overloaded)
    }

    /// Returns the store on which PD runs.
    pub(super) fn pd_store(&self) -> Option<StoreId> {
        Some(self.view.region(PD_REGION)?.leader?.store)
    }

    /// Returns the stores that can take a group now, by id.
    pub(super) fn open_stores(&self) -> impl Iterator<Item = &StoreStats> {
        self.view.sites().filter(|site| site.takes_groups())
    }

    /// Returns whether `store` may lead the group, by its placement policy and by the copyset of its component.
    pub(super) fn permits(&self, members: &GroupMembers<'_>, store: StoreId) -> bool {
        let eligibility = self.view.eligibility_of(members.key.policy);
        let is_in_copyset = members.copyset.as_ref().is_none_or(|stores| stores.contains(&store));
        eligibility.allows(store) && eligibility.prefers(store) && is_in_copyset
    }

    /// Returns the group's state with its new load, or `None` if it is not busy and lately was not either.
    pub(super) fn observe(&mut self, members: &GroupMembers<'_>, parent: Option<&Group>) -> Option<Group> {
        let now_ms = self.now_ms();
        let suspended = self.suspended_groups.get(&members.key).map(|group| group.resume(now_ms));
        let previous = self.previous_groups.get(&members.key).cloned().or(suspended);
        // The parts of a group that returns divided have had their places before.
        let has_returned = |parent: &Group| parent.is_new(now_ms) && !parent.is_newly_divided(now_ms);
        let is_placed = self.is_recovering || parent.is_some_and(has_returned);
        let first = Group { load: members.load, since_ms: now_ms, is_placed, ..Group::default() };
        let mut group = match (members.key.name.level, parent) {
            // A rarely used table has a home as long as its schema does, and does not come and go with its load.
            (Level::Component(..) | Level::Table(_), Some(parent)) => previous.unwrap_or(first).with_history_of(parent),
            (_, Some(parent)) if parent.is_newly_divided(now_ms) => {
                self.observe_activity(members, previous, first.with_history_of(parent))?
            }
            _ => self.observe_activity(members, previous, first)?,
        };

        self.previous_groups.remove(&members.key);
        self.suspended_groups.remove(&members.key);

        // The average begins after the first reports, which may lack some gateways.
        let history_ms = group.age_ms(now_ms).saturating_sub(OBSERVE_MS).min(AVERAGE_MS);
        let history_weight = history_ms as f64 / (history_ms + self.elapsed_ms).max(1) as f64;
        group.load = group.load * history_weight + members.load * (1.0 - history_weight);
        Some(group)
    }

    /// Notes whether a group is busy by its own load. One that becomes busy without a `previous` state begins as `first`.
    fn observe_activity(&self, members: &GroupMembers<'_>, previous: Option<Group>, first: Group) -> Option<Group> {
        let now_ms = self.now_ms();
        let busy_load = if members.region.is_some() { BUSY_REGION_LOAD } else { BUSY_LOAD };
        let is_busy = members.load >= busy_load;

        let mut group = match previous {
            Some(group) if is_busy && group.is_paused(now_ms) => Group { since_ms: now_ms, ..group },
            Some(group) if is_busy || group.is_remembered(now_ms) => group,
            None if is_busy => first,
            _ => return None,
        };
        if is_busy || (members.load * 4.0 >= busy_load && !group.is_paused(now_ms)) {
            group.busy_ms = now_ms;
            group.busy_for_ms += self.elapsed_ms.min(group.age_ms(now_ms));
        }
        Some(group)
    }

    /// Gives the group a home if it lacks one, and moves it to a store that has attracted it for long enough.
    pub(super) fn choose_home(&mut self, members: &GroupMembers<'_>, group: &mut Group) {
        let now_ms = self.now_ms();
        // A group waits for a store that restarts, so that its copyset stays.
        let home = group.home.and_then(|home| self.view.site(home));
        let keeps_home = home.is_some_and(|site| site.may_recover() && self.permits(members, site.store));
        if group.is_new(now_ms) || !keeps_home {
            group.move_to(self.main_leader(members), now_ms);
        }

        let (attractor, is_anchored) = self.attractor(members, group.home);
        group.is_anchored = is_anchored;
        let may_attract = |store: &StoreId| {
            self.view.site(*store).is_some_and(|site| site.takes_groups() && site.cpu == CpuLevel::Spare)
                && self.permits(members, *store)
                && !self.view.cluster.was_overloaded(*store)
        };
        let Some(store) = attractor.filter(|store| group.home != Some(*store)).filter(may_attract) else {
            group.attraction = None;
            return;
        };

        let since_ms = group.attraction.filter(|(earlier, _)| *earlier == store).map_or(now_ms, |(_, since)| since);
        group.attraction = Some((store, since_ms));
        if group.is_active(now_ms) && now_ms >= since_ms + ATTRACT_MS {
            group.move_to(Some(store), now_ms);
            group.is_anchored = true;
            self.has_moved = true;
        }
    }

    /// Returns the store that leads most of the group, among those that may. Ties go to the lowest id.
    pub(super) fn main_leader(&self, members: &GroupMembers<'_>) -> Option<StoreId> {
        let shares = members.leader_shares();
        let share = |store: &StoreId| shares.get(store).copied().unwrap_or_default();
        let stores = self.open_stores().map(|site| site.store).filter(|store| self.permits(members, *store));
        stores.min_by(|a, b| share(b).total_cmp(&share(a)))
    }

    /// Returns the store on which the group would save messages, if any, and whether it saves them on `home`.
    fn attractor(&self, members: &GroupMembers<'_>, home: Option<StoreId>) -> (Option<StoreId>, bool) {
        let shares = members.gateway_shares();
        let is_main =
            |share: f64| share >= GATEWAY_ATTRACTS && (share - 0.5) * (share - 0.5) * members.load >= SIGNIFICANT;
        let gateway = shares.iter().find(|(_, share)| is_main(**share)).map(|(store, _)| *store);
        let is_at_gateway = home.and_then(|home| shares.get(&home)).is_some_and(|share| *share >= GATEWAY_KEEPS);
        if gateway.is_some() || is_at_gateway {
            return (gateway, is_at_gateway);
        }

        // Sessions that follow the data would be left behind by a move. PD follows their gateway instead.
        if shares.is_empty() {
            return (None, false);
        }

        // A part of a database that has outgrown a store needs CPU more than it needs PD.
        if members.parent.is_some() {
            return (None, false);
        }

        // On PD's store, commits need no message for their timestamps.
        let pd = self.pd_store();
        let is_dominant = members.load >= BUSY_LOAD && members.load >= self.grouped_load * PD_ATTRACTS;
        (pd.filter(|_| is_dominant), home == pd && members.load > self.grouped_load * PD_KEEPS)
    }
}
