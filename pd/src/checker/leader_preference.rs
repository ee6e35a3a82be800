//! Moves a leader to a store that matches its policy's leader preference. If the region has no replica on a preferred
//! store, a replica is moved there first.

use proto::StoreId;

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::{self, crowding, plan},
    scheduling_view::{SchedulingView, StoreStats},
};

const RULE: &str = "leader-preference";

/// Plans a leader transfer or a replica move if the region's leader is not on a preferred store.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let eligibility = scheduling_view.eligibility(view);
    let leader = view.leader?.store;
    if eligibility.prefers(leader) {
        return None;
    }

    let stores = Vec::from_iter(view.voter_stores());
    let preference = &scheduling_view.policy(view).leader_preference;
    if eligibility.prefers_any(&stores) {
        let to = placement::best_leader(scheduling_view, view, &[]).filter(|to| eligibility.prefers(*to))?;
        let reason = format!("{leader} is outside {preference}");
        // Use the low priority `Kind::Improve`. A store delays such a transfer until the region's row locks are
        // released, so that no transaction is aborted.
        return Some(plan(view, Kind::Improve, RULE, vec![Step::TransferLeader { to }], reason));
    }

    if !view.is_settled() {
        return None;
    }
    let fits = |site: &&StoreStats| {
        eligibility.prefers(site.store) && site.takes_leaders() && scheduling_view.may_arrive(site)
    };
    let to = scheduling_view.sites().filter(fits).min_by_key(|site| (site.weight, site.store))?.store;

    let replaced = |from: StoreId| stores.iter().map(move |store| if *store == from { to } else { *store });
    let cost = |from: &StoreId| (crowding(scheduling_view, replaced(*from)), view.is_led_by(*from), *from);
    let from = stores.iter().copied().min_by_key(cost)?;

    let steps = placement::replace(scheduling_view, view, &[to], &[from])?;
    Some(plan(view, Kind::Improve, RULE, steps, format!("no replica is in {preference}")))
}
