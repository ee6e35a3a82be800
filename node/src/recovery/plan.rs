//! Plans an unsafe recovery: chooses the replica that each region continues with. The input is a report (survey) from
//! each surviving store, and the list of lost stores.
//!
//! For a region without a quorum, the surviving replica with the newest log is chosen, as in a Raft election. That
//! replica has every committed entry that any survivor has.
//!
//! Planning fails if a store is neither surveyed nor declared lost. It also fails if a chosen replica is so stale that
//! newer regions cover its whole key range, or cut that range into several pieces.

use std::collections::{BTreeMap, BTreeSet};

use proto::{
    KeyRange, Peer, PeerRole, Region, StoreId,
    wire::{RecoveryPlan, RecoverySite, RecoverySurvey, ReplicaRemains, Rescue},
};

/// The format version of the store reports (surveys) and plans of an unsafe recovery.
pub const FORMAT: u32 = 1;
/// A recovery adds this to `conf_ver`, to skip any membership changes that only the lost stores saw. It is far more
/// changes than a region goes through in days.
const CONF_VERS_SKIPPED: u64 = 100_000;
/// A recovery adds this to the Raft term, to skip any elections that the lost stores held among themselves.
const TERMS_SKIPPED: u64 = 100_000;

/// The replicas of one region that were found on the surviving stores.
struct KnownReplicas<'a> {
    /// The region's metadata, taken from the surviving replica with the newest epoch.
    region: Region,
    replicas: Vec<(StoreId, &'a ReplicaRemains, Region)>,
}

impl KnownReplicas<'_> {
    /// Returns the region with each membership that it may have once the survivors have applied their logs.
    fn memberships(&self) -> impl Iterator<Item = Region> {
        let unapplied = self.replicas.iter().flat_map(|(_, replica_state, _)| &replica_state.unapplied_memberships);
        let unapplied = unapplied.filter_map(|region| Region::try_from(region.clone()).ok());
        unapplied.filter(|region| region.epoch.conf_ver >= self.region.epoch.conf_ver).chain([self.region.clone()])
    }
}

/// The administrator's input to a recovery plan.
pub struct RecoveryOptions<'a> {
    /// The stores that are permanently lost, and must never be started again.
    pub lost: &'a [StoreId],
    /// The regions to leave unchanged, whatever their state.
    pub leave: &'a [u64],
    /// A random id for the plan.
    pub plan_id: u64,
}

/// Makes a recovery plan from the surviving stores' reports (`surveys`). Fails with the reason if there is no safe
/// plan.
pub fn make(surveys: &[RecoverySurvey], recovery_options: &RecoveryOptions<'_>) -> Result<RecoveryPlan, String> {
    let lost: BTreeSet<StoreId> = recovery_options.lost.iter().copied().collect();
    check_stores(surveys, &lost)?;
    let regions = by_region(surveys)?;

    let mut rescues = Vec::new();
    let mut left_alone = 0;
    for known_replicas in regions.values().filter(|k| !recovery_options.leave.contains(&k.region.id.0)) {
        if known_replicas.memberships().all(|region| has_quorum(&region, &lost)) {
            left_alone += 1
        } else {
            rescues.push(plan_region_recovery(known_replicas, &lost)?)
        }
    }
    if rescues.is_empty() {
        return Err(format!(
            "nothing to recover: each of the {left_alone} regions still has a quorum without the stores named lost; \
             start the nodes, PD repairs the rest"
        ));
    }

    let kept_regions: Vec<_> = regions.values().filter(|k| !recovery_options.leave.contains(&k.region.id.0)).collect();
    for rescue in &mut rescues {
        shrink_range(&kept_regions, rescue)?;
    }

    let all = || surveys.iter().flat_map(|s| &s.replicas);
    let conf_vers = all().filter_map(|r| r.region.as_ref()?.epoch).map(|e| e.conf_ver);
    Ok(RecoveryPlan {
        format: FORMAT,
        cluster_id: surveys[0].cluster_id,
        plan_id: recovery_options.plan_id,
        lost_stores: lost.iter().map(|s| s.0).collect(),
        sites: surveys.iter().map(site).collect(),
        holes: uncovered_ranges(kept_regions.iter().map(|k| &k.region.range)).iter().map(Into::into).collect(),
        left_alone,
        conf_ver_floor: conf_vers.max().unwrap_or(0) + CONF_VERS_SKIPPED,
        term_floor: all().map(|r| r.term.max(r.last_term)).max().unwrap_or(0) + TERMS_SKIPPED,
        largest_id: largest_id(surveys),
        known_regions: regions.keys().copied().collect(),
        rescues,
    })
}

fn site(survey: &RecoverySurvey) -> RecoverySite {
    RecoverySite { store_id: survey.store_id, uuid: survey.uuid.clone(), boot_id: survey.boot_id }
}

fn format_store_ids<'a>(stores: impl IntoIterator<Item = &'a StoreId>) -> String {
    stores.into_iter().map(|s| s.0.to_string()).collect::<Vec<_>>().join(", ")
}

/// Checks that each known store has either supplied a report of its replicas (a survey) or is declared lost. Also
/// checks that all surveys come from the same cluster.
fn check_stores(surveys: &[RecoverySurvey], lost: &BTreeSet<StoreId>) -> Result<(), String> {
    let Some(first) = surveys.first() else { return Err("no survey: at least one store must be left".into()) };
    let mut surveyed = BTreeSet::new();
    for survey in surveys {
        if survey.format != FORMAT {
            return Err(format!("a survey of format {}, this program knows {FORMAT}", survey.format));
        }
        if survey.cluster_id != first.cluster_id {
            return Err(format!("surveys of two clusters: {:x} and {:x}", first.cluster_id, survey.cluster_id));
        }
        if !surveyed.insert(StoreId(survey.store_id)) {
            return Err(format!("store {} is surveyed twice", survey.store_id));
        }
    }

    let known_stores: BTreeSet<_> = surveys.iter().flat_map(|s| &s.known_stores).map(|id| StoreId(*id)).collect();
    let unknown: Vec<_> = lost.iter().filter(|s| !known_stores.contains(s)).collect();
    if !unknown.is_empty() {
        return Err(format!(
            "no surveyed store has heard of store {}: known are {}",
            format_store_ids(unknown),
            format_store_ids(&known_stores)
        ));
    }
    if lost.is_empty() {
        return Err(format!("which stores are lost? Known are {}", format_store_ids(&known_stores)));
    }

    let both: Vec<_> = lost.intersection(&surveyed).collect();
    if !both.is_empty() {
        return Err(format!("store {} is named lost and surveyed: it is here", format_store_ids(both)));
    }
    let missing: Vec<_> = known_stores.iter().filter(|s| !lost.contains(s) && !surveyed.contains(s)).collect();
    if !missing.is_empty() {
        return Err(format!(
            "store {} is neither surveyed nor named lost: its replicas may be the better ones, or a quorum",
            format_store_ids(missing)
        ));
    }
    Ok(())
}

fn by_region(surveys: &[RecoverySurvey]) -> Result<BTreeMap<u64, KnownReplicas<'_>>, String> {
    let mut regions = BTreeMap::<u64, KnownReplicas<'_>>::new();
    for survey in surveys {
        let store = StoreId(survey.store_id);
        for replica_state in &survey.replicas {
            let region = replica_state.region.clone().ok_or("a survey with a replica of no region")?;
            let region = Region::try_from(region).map_err(|e| format!("survey of store {}: {e}", store.0))?;

            let known_replicas = regions
                .entry(region.id.0)
                .or_insert_with(|| KnownReplicas { region: region.clone(), replicas: Vec::new() });
            let newest = known_replicas.region.epoch;
            if (region.epoch.version, region.epoch.conf_ver) > (newest.version, newest.conf_ver) {
                known_replicas.region = region.clone();
            }
            known_replicas.replicas.push((store, replica_state, region));
        }
    }
    Ok(regions)
}

/// Returns whether a majority of the voters is left, in both configurations of a joint state.
pub(super) fn has_quorum(region: &Region, lost: &BTreeSet<StoreId>) -> bool {
    let enough = |votes: &dyn Fn(&&Peer) -> bool| {
        let all = region.peers.iter().filter(votes).count();
        let left = region.peers.iter().filter(votes).filter(|p| !lost.contains(&p.store)).count();
        left > all / 2
    };
    let incoming = |p: &&Peer| matches!(p.role, PeerRole::Voter | PeerRole::IncomingVoter);
    let outgoing = |p: &&Peer| matches!(p.role, PeerRole::Voter | PeerRole::DemotingVoter);
    let joint = region.peers.iter().any(|p| matches!(p.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter));
    enough(&incoming) && (!joint || enough(&outgoing))
}

fn plan_region_recovery(known_replicas: &KnownReplicas<'_>, lost: &BTreeSet<StoreId>) -> Result<Rescue, String> {
    let id = known_replicas.region.id.0;
    let usable = |(store, replica_state, region): &&(StoreId, &ReplicaRemains, Region)| {
        !replica_state.taking_snapshot && !lost.contains(store) && region.peer_on(*store).is_some()
    };
    let newest = |(store, replica_state, region): &&(StoreId, &ReplicaRemains, Region)| {
        let votes = region.peer_on(*store).is_some_and(|p| p.role != PeerRole::Learner);
        (
            replica_state.last_term,
            replica_state.last_index,
            replica_state.applied_index,
            votes,
            std::cmp::Reverse(*store),
        )
    };

    let Some((store, replica_state, region)) = known_replicas.replicas.iter().filter(usable).max_by_key(newest) else {
        return Err(format!(
            "region {id} lost its quorum, and none of its replicas that are left can go on (a snapshot is half taken, or \
             the store is no member any more): start those stores once, or leave the region out (--leave {id})"
        ));
    };

    let peer = region.peer_on(*store).ok_or("a replica without a peer")?;
    let others = known_replicas.replicas.iter().map(|(other, ..)| other.0).filter(|other| *other != store.0);
    Ok(Rescue {
        region: Some(region.into()),
        store_id: store.0,
        peer_id: peer.id.0,
        applied_index: replica_state.applied_index,
        last_index: replica_state.last_index,
        given_up: others.collect(),
        ..Rescue::default()
    })
}

/// Shrinks the key range of a region that an unsafe recovery restores, so that it overlaps no other region. An overlap
/// means that the surviving replica missed a split or merge. The region keeps only the keys that no newer region has.
fn shrink_range(regions: &[&KnownReplicas<'_>], rescue: &mut Rescue) -> Result<(), String> {
    let Some(region) = rescue.region.clone().and_then(|r| Region::try_from(r).ok()) else { return Ok(()) };
    let mut keeps = vec![region.range.clone()];
    for other in regions.iter().map(|k| &k.region).filter(|other| other.id != region.id) {
        let Some(common) = other.range.intersect(&region.range) else { continue };
        if other.epoch.version <= region.epoch.version {
            // `other` is not newer, so it takes no keys away from this region. If `other` is being recovered too, its
            // own call of `shrink_range` resolves the overlap.
            continue;
        }
        rescue.version_floor = rescue.version_floor.max(other.epoch.version);
        keeps = keeps.iter().flat_map(|range| subtract_range(range, &common)).collect();
    }

    match &keeps[..] {
        [all] if *all == region.range => Ok(()),
        [one] => {
            rescue.keeps = Some(one.into());
            Ok(())
        }
        parts => Err(format!(
            "region {} on store {} has not heard of a split or merge, and newer regions leave {} parts of it: leave it \
             out (--leave {})",
            region.id.0,
            rescue.store_id,
            parts.len(),
            region.id.0
        )),
    }
}

/// Returns the parts of `range` outside of `cut`.
fn subtract_range(range: &KeyRange, cut: &KeyRange) -> Vec<KeyRange> {
    let Some(cut) = range.intersect(cut) else { return vec![range.clone()] };
    let before = (range.start < cut.start).then(|| KeyRange::new(range.start.clone(), cut.start.clone()));
    let extends_past_cut = !cut.end.is_empty() && (range.end.is_empty() || cut.end < range.end);
    let after = extends_past_cut.then(|| KeyRange::new(cut.end.clone(), range.end.clone()));
    before.into_iter().chain(after).collect()
}

fn uncovered_ranges<'a>(ranges: impl Iterator<Item = &'a KeyRange>) -> Vec<KeyRange> {
    let mut sorted: Vec<_> = ranges.collect();
    sorted.sort_by(|a, b| a.start.cmp(&b.start));

    let mut holes = Vec::new();
    let mut next = Some(bytes::Bytes::new());
    for range in sorted {
        let Some(from) = &next else { break };
        if range.start > *from {
            holes.push(KeyRange::new(from.clone(), range.start.clone()));
        }
        next = if range.end.is_empty() { None } else { Some(range.end.clone().max(from.clone())) };
    }

    holes.extend(next.map(|from| KeyRange::new(from, bytes::Bytes::new())));
    holes
}

fn largest_id(surveys: &[RecoverySurvey]) -> u64 {
    let replicas = surveys.iter().flat_map(|s| &s.replicas);
    let regions = replicas.flat_map(|r| r.region.iter().chain(&r.unapplied_memberships));
    let ids = regions.flat_map(|r| r.peers.iter().map(|p| p.id.max(p.store_id)).chain([r.id]));
    ids.chain(surveys.iter().flat_map(|s| s.known_stores.iter().copied())).max().unwrap_or(0)
}
