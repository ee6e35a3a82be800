//! Spreads a region's replicas over failure domains (zones, racks, …). It moves a replica if that makes fewer replicas
//! share a domain.

use crate::{
    cluster::RegionView,
    operator::{Kind, Plan},
    placement::{self, IsolationScore, crowding, plan},
    scheduling_view::{SchedulingView, StoreStats},
};

/// Plans the replica move that most reduces the number of replicas sharing a failure domain, if there is one.
pub fn check(scheduling_view: &SchedulingView<'_>, view: &RegionView) -> Option<Plan> {
    if !view.is_settled() {
        return None;
    }

    let stores = Vec::from_iter(view.voter_stores());
    let current = crowding(scheduling_view, stores.iter().copied());
    let eligibility = scheduling_view.eligibility(view);
    // Skip the search for a move if the replicas are already spread as well as possible. With fewer zones than
    // replicas, even the best placement has replicas that share a zone.
    let is_usual = || {
        stores.len() == eligibility.replicas
            && stores.iter().all(|s| scheduling_view.site(*s).is_some_and(StoreStats::takes_replicas))
    };
    if current == IsolationScore::default() || (current <= eligibility.least_crowding && is_usual()) {
        return None;
    }

    let moves = stores.iter().filter_map(|&from| {
        let kept_stores: Vec<_> = stores.iter().copied().filter(|s| *s != from).collect();
        let to = placement::best_store(scheduling_view, view, &kept_stores, &stores)
            .filter(|to| eligibility.permits_move(&stores, from, *to))?;
        let after = crowding(scheduling_view, kept_stores.into_iter().chain([to]));
        // Among equally good moves, prefer moving a follower.
        (after < current).then_some((after, view.is_led_by(from), from, to))
    });
    let (after, _, from, to) = moves.min()?;
    let steps = placement::replace(scheduling_view, view, &[to], &[from])?;

    let describe_pairs = |pairs: &[usize]| {
        let label_counts = scheduling_view.rules.spread_over.iter().zip(pairs).filter(|(_, n)| **n > 0);
        let list: Vec<_> = label_counts.map(|(label, n)| format!("{n} in one {label}")).collect();
        if list.is_empty() { "none together".to_string() } else { list.join(", ") }
    };
    let reason =
        format!("pairs of replicas: {}; from {from} to {to}: {}", describe_pairs(&current), describe_pairs(&after));
    Some(plan(view, Kind::Repair, "zone-spread", steps, reason))
}
