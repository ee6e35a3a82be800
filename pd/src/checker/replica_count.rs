//! Keeps the number of voters at the placement policy's count, limited by the available stores. The count is always
//! odd, because two voters are less available than one.

use proto::wire::StoreState;

use super::store_down::is_lost;
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, crowding, plan},
    scheduling_view::SchedulingView,
};

/// How many voters the region should have.
pub fn wanted(survey: &SchedulingView<'_>, view: &RegionView) -> usize {
    // Count the stores that could hold a voter. A store that already has a replica counts even if its disk is full or
    // its labels do not match, unless it is lost or draining.
    let eligibility = survey.eligibility(view);
    let may = |s: &crate::scheduling_view::StoreStats| {
        (s.takes_replicas() && eligibility.allows(s.store))
            || (view.is_on(s.store) && !is_lost(survey, s.store) && s.state != StoreState::Draining)
    };
    let own = view.region.peers.iter().filter_map(|peer| survey.site(peer.store));
    let others = survey.sites().filter(|s| !view.is_on(s.store));
    let most = own.chain(others).filter(|s| may(s)).take(eligibility.replicas).count().max(1);
    most - usize::from(most % 2 == 0)
}

/// Plans adding or removing voters if the region has too few or too many.
pub fn check(survey: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let (voters, wanted) = (view.voters().count(), wanted(survey, view));
    match voters.cmp(&wanted) {
        std::cmp::Ordering::Less => too_few(survey, view, wanted - voters),
        std::cmp::Ordering::Greater => too_many(survey, view),
        std::cmp::Ordering::Equal => None,
    }
}

fn too_few(survey: &SchedulingView<'_>, view: &RegionView, missing: usize) -> Option<Plan> {
    let here = SchedulingView::stores_of(&view.region);
    let learners: Vec<_> = view.learners().map(|p| p.store).collect();
    let (mut kept, mut arriving) = (here.clone(), Vec::new());
    for _ in learners.len()..missing {
        let to = placement::best_store(survey, view, &kept, &kept)?;
        kept.push(to);
        arriving.push(to);
    }
    if arriving.is_empty() {
        return None;
    }
    let mut steps = placement::replace(survey, view, &arriving, &[])?;
    if let Some(crate::operator::Step::Joint { promote, .. }) = steps.last_mut() {
        promote.extend(learners);
    }
    let reason = format!("{} of {} voters", view.voters().count(), view.voters().count() + missing);
    Some(plan(view, Kind::Repair, "replica-count", steps, reason))
}

/// Plans the removal of one surplus voter. Voters on draining stores are left to the `store_leaving` checker.
///
/// The criteria, most important first: the store is dead; the placement policy disallows it; it is not the last
/// preferred store; it shares its failure domain most; the voter is a follower; the store has the most data.
fn too_many(survey: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    let (wanted, eligibility) = (wanted(survey, view), survey.eligibility(view));
    // Do not remove a voter just because few stores are usable at present: the region would lose a copy for nothing.
    if wanted < eligibility.replicas {
        return None;
    }
    let stores: Vec<_> = view.voters().map(|p| p.store).collect();
    let without = |store: proto::StoreId| stores.iter().copied().filter(|s| *s != store).collect::<Vec<_>>();
    let leads = |store| view.is_led_by(store);
    let surplus = stores.iter().copied().min_by_key(|&s| {
        let weight = survey.site(s).map_or(u64::MAX, |site| site.weight);
        let is_last_preferred = eligibility.prefers(s) && !eligibility.prefers_any(&without(s));
        (
            survey.is_live(s),
            eligibility.allows(s),
            is_last_preferred,
            crowding(survey, without(s)),
            leads(s),
            std::cmp::Reverse(weight),
            s,
        )
    })?;
    let steps = placement::replace(survey, view, &[], &[surplus])?;
    let reason = format!("{} voters, {wanted} are enough", stores.len());
    Some(plan(view, Kind::Repair, "replica-count", steps, reason))
}
