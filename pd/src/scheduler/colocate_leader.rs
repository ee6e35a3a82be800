//! Moves a region's leader to the node whose SQL gateway uses the region most, which saves a network round trip per
//! request.
//!
//! If no gateway dominates, the leader moves to the store that leads the other regions of the same transactions, so
//! that their commits share log syncs. PD's own leader moves to the node that requests the most timestamps.
//!
//! [`SchedulingView::home`] chooses the store, unless a placement policy's leader preference overrides it.

use proto::PD_REGION;

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan, Step},
    placement::plan as make,
    scheduling_view::SchedulingView,
};

/// The scheduler's name.
pub const RULE: &str = "colocate-leader";

/// Plans leader transfers that move each region's leader to the node whose SQL gateway uses the region most. If there
/// is no such gateway, the leader moves next to the regions that it commits with.
pub fn plan(survey: &SchedulingView<'_>) -> Vec<Plan> {
    let (mut survey, mut plans) = (survey.clone(), Vec::new());
    let (users, pd): (Vec<_>, Vec<_>) =
        survey.cluster.views().filter(|view| view.affinity.is_some()).partition(|view| view.id() != PD_REGION);
    for view in users {
        if let Some(plan) = survey.is_movable(view).then(|| transfer_to_gateway(&survey, view)).flatten() {
            survey.count(&plan);
            plans.push(plan);
        }
    }
    // Move PD's own leader only while no region is being changed and all stores are live. A new PD would forget the
    // running operators, and how long a store has been silent.
    let is_quiet = survey.borders == 0
        && survey.sites().all(|site| site.arriving + site.leaving + site.leaders_moving == 0)
        && survey.cluster.member_ids().into_iter().all(|store| survey.is_live(store));
    let pd = pd.into_iter().filter(|view| is_quiet && view.is_settled());
    plans.extend(pd.filter_map(|view| transfer_to_gateway(&survey, view)));
    plans
}

fn transfer_to_gateway(survey: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let to = survey.home(view).filter(|home| !view.is_led_by(*home) && survey.is_bound(view))?;
    let reason = match view.affinity.as_ref()?.gateway_store {
        0 => format!("{to} leads the regions that it commits with"),
        _ => format!("the gateway of {to} sends most of its requests"),
    };
    Some(make(view, Kind::Improve, RULE, vec![Step::TransferLeader { to }], reason))
        .filter(|plan| survey.has_room(plan))
}
