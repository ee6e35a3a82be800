//! Moves a region that a bulk load has begun to fill to the stores with the least data, while a move is still cheap.
//!
//! The parts of a split stay on their parent's stores. So an ascending load would write everything to the same few
//! stores, and `balance-region` would then copy it to the others.

use std::cmp::Reverse;

use proto::StoreId;

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, crowding},
    scheduling_view::{SchedulingView, StoreStats, weight},
};

/// The scheduler's name.
pub const RULE: &str = "scatter-region";

/// Plans a move for each region to which a bulk load appends, and which has at most half of the split size.
pub fn plan(survey: &SchedulingView<'_>) -> Vec<Plan> {
    let (mut survey, mut plans) = (survey.clone(), Vec::new());
    let max_bytes = survey.rules.split_bytes / 2;
    for view in survey.cluster.views().filter(|view| view.append_key.is_some() && view.approximate_bytes <= max_bytes) {
        if survey.is_movable(view)
            && let Some(plan) = scatter(&survey, view).filter(|plan| survey.has_room(plan))
        {
            survey.count(&plan);
            plans.push(plan);
        }
    }
    plans
}

/// Replaces each replica for which a store with clearly less data exists, within the region's placement policy.
fn scatter(survey: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let (mut stores, eligibility) = (SchedulingView::stores_of(&view.region), survey.eligibility(view));
    // After a move across this difference, the target still has less data than the source. So no replica moves back.
    let min_difference = survey.rules.split_bytes / 2 + 2 * weight(view);
    let is_pinned = |store: StoreId| survey.is_bound(view) && survey.home(view) == Some(store);
    let mut sources =
        Vec::from_iter(stores.iter().filter(|store| !is_pinned(**store)).filter_map(|id| survey.site(*id)));
    sources.sort_by_key(|source| (Reverse(source.weight), source.store));
    let (mut arriving, mut leaving) = (Vec::new(), Vec::new());
    for source in sources {
        let replaced_by =
            |to: StoreId| Vec::from_iter(stores.iter().map(|store| if *store == source.store { to } else { *store }));
        let fits = |target: &&StoreStats| {
            survey.may_arrive(target)
                && !view.is_on(target.store)
                && !arriving.contains(&target.store)
                && target.weight + min_difference <= source.weight
                && eligibility.permits_move(&stores, source.store, target.store)
                && crowding(survey, replaced_by(target.store)) <= crowding(survey, stores.iter().copied())
        };
        if let Some(target) = survey.sites().filter(fits).min_by_key(|target| (target.weight, target.store)) {
            stores = replaced_by(target.store);
            arriving.push(target.store);
            leaving.push(source.store);
        }
    }
    if arriving.is_empty() {
        return None;
    }
    let reason = format!("a bulk load appends to it, and it has only {} bytes yet", view.approximate_bytes);
    Some(placement::plan(view, Kind::Improve, RULE, placement::replace(survey, view, &arriving, &leaving)?, reason))
}
