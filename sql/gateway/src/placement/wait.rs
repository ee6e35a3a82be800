//! Waits until regions lie within the constraints that PD has for them.
//!
//! PD takes no region out of its constraints, so the keys are visited once, in order. The wait may be as long as the
//! data is large. It ends early if the stores are lacking, or if PD has stopped moving replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    snapshot::placement::{DEFAULT_REPLICAS, constrained_ranges},
    store,
};
use proto::{
    KeyRange,
    placement::{CONSTRAINTS_RULE, LabelSelector, MIXED_POLICIES, OUTDATED_OPERATOR, UNREPORTED},
    wire::{RegionStatus, Store, StoreState},
};

use crate::config::GatewayConfig;

/// How long the wait goes on while PD moves no replica into its constraints.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long the moves of one region count as progress. PD repeats for ever a move that times out.
const REGION_MOVE_LIMIT: Duration = Duration::from_secs(600);
/// The pause before PD is asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of regions in one of PD's answers.
const REGIONS_PER_PAGE: u32 = 64;

/// The rows that are to lie within their constraints.
#[derive(Clone, Debug, Default)]
pub struct Goal {
    /// The cluster's constraints, to wait for all regions that have them.
    pub cluster: Option<String>,
    /// The storage to wait for, with its statistics.
    pub storage_ids: BTreeSet<u64>,
    /// Whether the caller holds locks. It then does not queue behind the moves of other regions.
    pub holds_locks: bool,
}

/// What happens if rows cannot be brought within their constraints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnMisplaced {
    /// The wait fails with 55000.
    #[default]
    Fail,
    /// The wait passes over the regions whose stores are lacking, and ends after a minute at the latest.
    Proceed,
}

impl OnMisplaced {
    /// Returns the choice of a user who has, or has not, allowed misplaced rows.
    pub fn allowed_if(is_allowed: bool) -> Self {
        if is_allowed { OnMisplaced::Proceed } else { OnMisplaced::Fail }
    }
}

/// Keys that are not known to be placed yet.
#[derive(Clone, Debug, PartialEq)]
struct Awaited<'a> {
    range: KeyRange,
    /// If set, regions with other constraints are of no interest.
    constraints: Option<&'a str>,
}

/// Returns the stores that belong to the cluster.
pub(super) async fn stores(pd: &dyn kv::Pd) -> SqlResult<Vec<Store>> {
    // No replica goes to a store that is being drained, whether it reports or not.
    let record = |status: proto::wire::StoreStatus| {
        let store = status.store?;
        Some(if status.draining { Store { state: StoreState::Draining.into(), ..store } } else { store })
    };
    let stores = pd.stores().await?.into_iter().filter_map(record);
    Ok(stores.filter(|store| store.state() != StoreState::Removed).collect())
}

/// Waits until the regions of `goal` are placed. PD must have their rules.
pub(super) async fn until_placed(config: &GatewayConfig, goal: &Goal, on_misplaced: OnMisplaced) -> SqlResult<()> {
    let GatewayConfig { pd, clock, .. } = config;
    let mut remaining = awaited_keys(goal);
    let mut members = stores(&**pd).await?;
    let mut deadline = clock.now() + PATIENCE;
    let mut moving_since = BTreeMap::new();

    while let Some(awaited) = remaining.pop() {
        let regions = pd.regions(&awaited.range, REGIONS_PER_PAGE).await?;
        let rest = awaited.rest_after(&regions, &members, on_misplaced)?;
        let mut has_progress = rest.as_ref() != Some(&awaited);
        remaining.extend(rest);

        if !has_progress {
            clock.sleep(POLL_INTERVAL).await;
            members = stores(&**pd).await?;
            let operators = if goal.holds_locks { Vec::new() } else { pd.operators(false).await? };
            for operator in operators.iter().filter(|operator| operator.rule == CONSTRAINTS_RULE) {
                let since = *moving_since.entry(operator.region_id).or_insert(clock.now());
                has_progress |= clock.now().since(since) < REGION_MOVE_LIMIT;
            }
        }

        match on_misplaced {
            OnMisplaced::Fail if has_progress => deadline = clock.now() + PATIENCE,
            _ if clock.now() < deadline => {}
            OnMisplaced::Fail => return Err(stalled_error()),
            OnMisplaced::Proceed => break,
        }
    }
    Ok(())
}

/// Returns the keys of `goal`, the last ones first.
fn awaited_keys(goal: &Goal) -> Vec<Awaited<'_>> {
    let ranges = goal.storage_ids.iter().flat_map(|storage_id| constrained_ranges(*storage_id));
    let mut all = Vec::from_iter(ranges.map(|range| Awaited { range, constraints: None }));
    if let Some(constraints) = goal.cluster.as_deref().filter(|constraints| !constraints.is_empty()) {
        all.push(Awaited { range: KeyRange::default(), constraints: Some(constraints) });
    }

    all.sort_by(|a, b| b.range.start.cmp(&a.range.start));
    all
}

impl Awaited<'_> {
    /// Returns the keys from the first of `regions` on that is not placed yet, or `None` if all are.
    fn rest_after(
        &self,
        regions: &[RegionStatus],
        stores: &[Store],
        on_misplaced: OnMisplaced,
    ) -> SqlResult<Option<Self>> {
        let mut rest = self.clone();
        for status in regions {
            let keys = status.region.as_ref().and_then(|region| region.range.clone());
            let keys = KeyRange::from(keys.unwrap_or_default());
            // After a split, PD may know only some of the parts.
            if !keys.contains(&rest.range.start) || !self.is_settled(status, stores, on_misplaced)? {
                break;
            }
            if keys.covers(&rest.range) {
                return Ok(None);
            }
            rest.range.start = keys.end;
        }
        Ok(Some(rest))
    }

    /// Returns whether there is nothing to wait for in a region. Fails with 55000 if its stores are lacking.
    fn is_settled(&self, status: &RegionStatus, stores: &[Store], on_misplaced: OnMisplaced) -> SqlResult<bool> {
        let Some(placement) = &status.placement else { return Ok(false) };
        let Some(policy) = &placement.policy else { return Ok(false) };
        let has_violation = |wanted: &str| placement.violations.iter().any(|violation| violation == wanted);
        if has_violation(MIXED_POLICIES) {
            return Ok(false);
        }
        if self.constraints.is_some_and(|constraints| constraints != policy.constraints) {
            return Ok(true);
        }

        let allowed = allowed_stores(&policy.constraints, stores)?;
        let mut peers = status.region.iter().flat_map(|region| &region.peers);
        if policy.constraints.is_empty() || peers.all(|peer| allowed.iter().any(|store| store.id == peer.store_id)) {
            return Ok(!has_violation(UNREPORTED) && !has_violation(OUTDATED_OPERATOR));
        }

        let is_usable = |store: &&Store| !matches!(store.state(), StoreState::Down | StoreState::Draining);
        let usable = allowed.into_iter().filter(is_usable).count();
        match on_misplaced {
            _ if usable >= policy.replicas as usize => Ok(false),
            OnMisplaced::Fail => Err(lacking_error(&policy.constraints, policy.replicas as usize, usable)),
            OnMisplaced::Proceed => Ok(true),
        }
    }
}

fn allowed_stores<'a>(constraints: &str, stores: &'a [Store]) -> SqlResult<Vec<&'a Store>> {
    let selector: LabelSelector = constraints.parse().map_err(|_| store::corrupt("a table's constraints"))?;
    Ok(stores.iter().filter(|store| selector.matches(&store.labels)).collect())
}

/// Fails with 55000 unless enough of `stores` match `constraints` for the default number of replicas.
pub(super) fn check_labels(constraints: &str, stores: &[Store]) -> SqlResult<()> {
    let needed = if stores.len() < DEFAULT_REPLICAS as usize { 1 } else { DEFAULT_REPLICAS as usize };
    let matching = allowed_stores(constraints, stores)?.len();
    if matching < needed {
        return Err(lacking_error(constraints, needed, matching));
    }
    Ok(())
}

fn lacking_error(constraints: &str, needed: usize, usable: usize) -> SqlError {
    let stores = if needed == 1 { "1 store".to_owned() } else { format!("{needed} stores") };
    let message = format!(
        "cannot place rows within the constraints {constraints}: they need {stores}, and the cluster has {usable}"
    );
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("Bring back the stores that flaredb.stores shows as missing, or change the constraints.")
}

fn stalled_error() -> SqlError {
    let seconds = PATIENCE.as_secs();
    let message = format!("cannot place rows within their constraints: PD has moved no replica for {seconds} s");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_hint("flaredb.regions shows the violations, and flaredb.stores the stores that are silent or full.")
}

#[cfg(test)]
mod tests {
    use proto::wire::{Peer, PlacementPolicy, Region, RegionPlacement};

    use super::*;

    /// Store 1 is in the zone a, and store 2 in the zone b.
    fn two_stores() -> Vec<Store> {
        let store = |(id, zone): (u64, &str)| Store {
            id,
            labels: [("zone".to_owned(), zone.to_owned())].into(),
            ..Store::default()
        };
        [(1, "a"), (2, "b")].map(store).to_vec()
    }

    fn region(range: KeyRange, constraints: &str, store_id: u64, violations: &[&str]) -> RegionStatus {
        let peers = vec![Peer { store_id, ..Peer::default() }];
        let policy = PlacementPolicy { replicas: 1, constraints: constraints.to_owned(), ..Default::default() };
        let violations = violations.iter().map(|violation| (*violation).to_owned()).collect();
        RegionStatus {
            region: Some(Region { range: Some((&range).into()), peers, ..Region::default() }),
            placement: Some(Box::new(RegionPlacement { policy: Some(policy), violations })),
            ..RegionStatus::default()
        }
    }

    #[test]
    fn the_wait_goes_on_at_the_first_region_that_may_have_rows_elsewhere() {
        let awaited = Awaited { range: KeyRange::new("b", "y"), constraints: None };
        let rest_with = |second: RegionStatus| {
            let regions = [region(KeyRange::new("a", "m"), "zone=a", 1, &[]), second];
            awaited.rest_after(&regions, &two_stores(), OnMisplaced::Fail).unwrap().map(|rest| rest.range)
        };
        let rest = Some(KeyRange::new("m", "y"));

        assert_eq!(rest_with(region(KeyRange::new("m", ""), "zone=a", 1, &["1 of 3 replicas"])), None);
        assert_eq!(rest_with(region(KeyRange::new("m", ""), "zone=a", 2, &[])), rest);
        assert_eq!(rest_with(region(KeyRange::new("n", ""), "zone=a", 1, &[])), rest, "a gap");
        for violation in [MIXED_POLICIES, UNREPORTED, OUTDATED_OPERATOR] {
            assert_eq!(rest_with(region(KeyRange::new("m", ""), "zone=a", 1, &[violation])), rest, "{violation}");
        }
    }

    #[test]
    fn lacking_stores_matter_only_for_the_awaited_constraints() {
        let regions = [region(KeyRange::default(), "zone=x", 1, &[])];
        let rest = |constraints: Option<&'static str>, on_misplaced| {
            let awaited = Awaited { range: KeyRange::default(), constraints };
            awaited.rest_after(&regions, &two_stores(), on_misplaced).map_err(|error| error.sqlstate)
        };

        assert_eq!(rest(None, OnMisplaced::Fail), Err(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE));
        assert_eq!(rest(None, OnMisplaced::Proceed), Ok(None));
        assert_eq!(rest(Some("zone=a"), OnMisplaced::Fail), Ok(None));
    }
}
