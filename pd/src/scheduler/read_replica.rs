//! Gives a small table that is mostly read a learner on each store whose gateway reads it, and has no replica.
//! [`crate::groups::read_replicas`] finds those tables and stores.
//!
//! If the other tables in its regions are too large or too often written, the table first gets regions of its own.

use bytes::Bytes;
use proto::{
    PeerId, StoreId,
    keyspace::{SQL_KEYSPACE, table_range},
};

use crate::{
    cluster::RegionView,
    groups::read_replicas::{ReadMostlyTable, SMALL_TABLE_BYTES, regions_of_small_table},
    operator::{Kind, Plan, SplitBy, Step},
    placement,
    scheduling_view::SchedulingView,
};

/// The scheduler's name.
pub const RULE: &str = "read-replica";
/// The most read replicas of a region. It bounds the leader's messages, and leaves room for the learners of a move.
const READ_REPLICAS_MAX: usize = 16;
/// The timeout for adding one learner, in ms. It is short because the region cannot be split or moved meanwhile.
const STEP_LIMIT_MS: u64 = 20_000;
/// How long after an election or a split a size of 0 may only mean that the leader has not measured it, in ms.
const SIZE_IS_KNOWN_AFTER_MS: u64 = 3_000;
/// How many reads must become local to pay for a commit that a split turns from one phase into two.
const READS_PER_DIVIDED_COMMIT: f64 = 4.0;

/// Plans the learners for the tables in demand, and the splits that must come first.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut planned_view = scheduling_view.clone();
    let mut plans = Vec::<Plan>::new();
    for (id, table) in &scheduling_view.read_replicas.tables {
        let regions = regions_of_small_table(scheduling_view.cluster, *id);
        let range = table_range(SQL_KEYSPACE, *id);
        let own_regions = regions.iter().filter(|view| range.covers(&view.region.range));
        if !are_small(own_regions) || !regions.iter().all(|view| is_size_known(scheduling_view, view)) {
            continue;
        }

        let receivers = if are_small(regions.iter()) { &table.ready_readers[..] } else { &[] };
        for view in regions.iter().filter(|view| scheduling_view.is_movable(view)) {
            let is_left_out = |store: &StoreId| !receivers.contains(store) && !view.has_voter_on(*store);
            let split = table.readers.iter().any(is_left_out).then(|| plan_split(&planned_view, view, *id, table));
            let plan = split.flatten().or_else(|| plan_learners(&planned_view, view, *id, receivers));

            if let Some(plan) = plan.filter(|plan| plans.iter().all(|other| other.region != plan.region)) {
                planned_view.count(&plan);
                plans.push(plan);
            }
        }
    }
    plans
}

fn are_small<'a>(regions: impl Iterator<Item = &'a &'a RegionView>) -> bool {
    regions.map(|view| view.approximate_bytes).fold(0, u64::saturating_add) <= SMALL_TABLE_BYTES
}

fn is_size_known(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> bool {
    let (_, elected_ms) = view.load_before;
    let led_for_ms = scheduling_view.now.monotonic_ms.saturating_sub(elected_ms);
    let shaped_for_ms = scheduling_view.cluster.shaped_for_ms(scheduling_view.now, view.id());
    view.approximate_bytes > 0 || led_for_ms.min(shaped_for_ms) >= SIZE_IS_KNOWN_AFTER_MS
}

/// Plans to cut the other tables off a region of the table with the storage id `id`.
fn plan_split(
    scheduling_view: &SchedulingView<'_>,
    view: &RegionView,
    id: u64,
    table: &ReadMostlyTable,
) -> Option<Plan> {
    // A transaction that writes on both sides of the table would commit in two regions, and no longer in one phase.
    let range = &view.region.range;
    let writes = view.load_at(scheduling_view.now).writes as f64;
    if scheduling_view.read_replicas.has_writes_around(id, range) && table.reads < READS_PER_DIVIDED_COMMIT * writes {
        return None;
    }

    let borders = table_range(SQL_KEYSPACE, id);
    let is_inside = |key: &Bytes| range.contains(key) && *key != range.start;
    let keys = Vec::from_iter([borders.start, borders.end].into_iter().filter(is_inside));
    if keys.is_empty() {
        return None;
    }

    let steps = vec![Step::Split { by: SplitBy::Keys(keys), ids: vec![] }];
    let reason = format!("table {id} is mostly read, and its neighbours are too large or busy for read replicas");
    Some(placement::plan(view, Kind::Improve, RULE, steps, reason)).filter(|plan| scheduling_view.has_room(plan))
}

/// Plans a learner on each of `receivers` that lacks the region, and can take it now.
fn plan_learners(
    scheduling_view: &SchedulingView<'_>,
    view: &RegionView,
    id: u64,
    receivers: &[StoreId],
) -> Option<Plan> {
    let takes_learner = |store: &StoreId| {
        !view.is_on(*store)
            && scheduling_view.may_hold(view, *store)
            && scheduling_view.site(*store).is_some_and(|site| scheduling_view.may_arrive(site) && !site.stopping)
    };
    let room = READ_REPLICAS_MAX.saturating_sub(view.learners().count());
    let stores = receivers.iter().copied().filter(takes_learner).take(room);
    let steps = Vec::from_iter(stores.map(|store| Step::AddLearner { store, peer: PeerId(0) }));
    if steps.is_empty() {
        return None;
    }

    let reason = format!("table {id} is small, and the gateways of these stores mostly read it");
    Some(Plan { step_limit_ms: Some(STEP_LIMIT_MS), ..placement::plan(view, Kind::Improve, RULE, steps, reason) })
}
