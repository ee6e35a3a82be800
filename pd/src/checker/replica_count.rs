//! As many voters as the placement policy says, as far as there are stores, and an odd number: two voters survive less than one.

use proto::wire::StoreState;

use super::store_down::is_lost;
use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, crowding, plan},
    survey::Survey,
};

/// How many voters the region should have.
pub fn wanted(survey: &Survey<'_>, view: &RegionView) -> usize {
    // Stores that have one already count while they live, whatever their disk and their labels say.
    let eligibility = survey.eligibility(view);
    let may = |s: &crate::survey::Site| {
        (s.takes_replicas() && eligibility.allows(s.store))
            || (view.is_on(s.store) && !is_lost(survey, s.store) && s.state != StoreState::Draining)
    };
    let own = view.region.peers.iter().filter_map(|peer| survey.site(peer.store));
    let others = survey.sites().filter(|s| !view.is_on(s.store));
    let most = own.chain(others).filter(|s| may(s)).take(eligibility.replicas).count().max(1);
    most - usize::from(most % 2 == 0)
}

/// See the module.
pub fn check(survey: &Survey<'_>, view: &RegionView) -> Option<Plan> {
    let (voters, wanted) = (view.voters().count(), wanted(survey, view));
    match voters.cmp(&wanted) {
        std::cmp::Ordering::Less => too_few(survey, view, wanted - voters),
        std::cmp::Ordering::Greater => too_many(survey, view),
        std::cmp::Ordering::Equal => None,
    }
}

fn too_few(survey: &Survey<'_>, view: &RegionView, missing: usize) -> Option<Plan> {
    let here = Survey::stores_of(&view.region);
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

/// One too many goes: one that is not allowed, never the last preferred one, from the most crowded place, then the heaviest store.
/// Stores that leave anyway are the affair of
/// their own checker, which never lowers the count.
fn too_many(survey: &Survey<'_>, view: &RegionView) -> Option<Plan> {
    let (wanted, eligibility) = (wanted(survey, view), survey.eligibility(view));
    // A region on two of three stores of which one is full would lose its second copy for nothing.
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
