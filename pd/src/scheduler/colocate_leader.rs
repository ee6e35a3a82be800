//! Moves a region's leader to the home of its placement group ([`crate::groups`]), or else to the node whose SQL gateway
//! uses the region most. Either saves a transaction network round trips. A policy's leader preference overrides both.
//!
//! PD's own leader moves to the node that requests the most timestamps, unless the groups on PD's store are busier than
//! that node's regions.

use proto::PD_REGION;

use crate::{
    cluster::RegionView,
    groups::PlacementAction,
    operator::{Kind, Plan, Step},
    placement::plan as make,
    scheduling_view::SchedulingView,
};

/// The scheduler's name.
pub const RULE: &str = "colocate-leader";

/// Plans leader transfers to the homes of groups, and to the nodes whose SQL gateways use regions most.
pub fn plan(scheduling_view: &SchedulingView<'_>) -> Vec<Plan> {
    let mut scheduling_view = scheduling_view.clone();
    let (users, pd): (Vec<_>, Vec<_>) = scheduling_view
        .cluster
        .views()
        .filter(|view| view.gateway().is_some() || scheduling_view.homes.of(view.id()).is_some())
        .partition(|view| view.id() != PD_REGION);

    let mut plans = Vec::new();
    for view in users {
        if scheduling_view.is_movable(view)
            && let Some(plan) = transfer_home(&scheduling_view, view)
        {
            scheduling_view.count(&plan);
            plans.push(plan);
        }
    }

    // Move PD's own leader only while no region is being changed and all stores are live. A new PD would forget the
    // running operators, and how long a store has been silent.
    let is_quiet = scheduling_view.borders == 0
        && !scheduling_view.homes.is_pending()
        && scheduling_view.sites().all(|site| site.arriving + site.leaving + site.leaders_moving == 0)
        && scheduling_view.cluster.member_ids().into_iter().all(|store| scheduling_view.is_live(store));
    let pd = pd.into_iter().filter(|view| is_quiet && view.is_settled() && outweighs_group(&scheduling_view, view));
    plans.extend(pd.filter_map(|view| transfer_home(&scheduling_view, view)));
    plans
}

/// Returns whether the regions of the gateway that attracts PD have more load than the groups on PD's store, if any.
fn outweighs_group(scheduling_view: &SchedulingView<'_>, pd: &RegionView) -> bool {
    let load = |view: &RegionView| view.load_at(scheduling_view.now).score();
    let views = || scheduling_view.cluster.views().filter(|view| view.id() != PD_REGION);
    let group = views().filter(|view| scheduling_view.homes.of(view.id()).is_some_and(|home| pd.is_led_by(home.store)));
    let gateway_load = views().filter(|view| view.gateway() == pd.gateway()).map(load).fold(0, u64::saturating_add);
    group.map(load).reduce(u64::saturating_add).is_none_or(|group_load| gateway_load > group_load)
}

fn transfer_home(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let home = scheduling_view.homes.of(view.id());
    let to = match home {
        // A group has the policy of its tables' first keys, and this region may have another.
        Some(home) if home.action == PlacementAction::Gather && scheduling_view.may_lead(view, home.store) => {
            home.store
        }
        Some(_) => return None,
        None => view.gateway().filter(|_| scheduling_view.is_bound(view))?,
    };
    if view.is_led_by(to) || !view.has_voter_on(to) || scheduling_view.cluster.clock_bars_leader(view.id(), to) {
        return None;
    }

    let reason = match home {
        Some(home) => format!("{} (by oid) is busy, so {to} leads all its regions to save messages", home.group),
        None => format!("the gateway of {to} sends most of its requests"),
    };
    Some(make(view, Kind::Improve, RULE, vec![Step::TransferLeader { to }], reason))
        .filter(|plan| scheduling_view.has_room(plan))
}
