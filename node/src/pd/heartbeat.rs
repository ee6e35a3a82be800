//! The store's heartbeats to PD: their content and their timing.
//!
//! The store sends a heartbeat every second, which lists its regions that have made progress. If it gains or loses a
//! leader, it reports that within 200 ms, or within milliseconds if PD ordered the change. After a PD fail-over, it at
//! once reports all regions that it leads.
//!
//! PD's responses carry scheduling steps, such as splits, which [`StepRunner`] executes. Between heartbeats the store
//! long-polls for more steps.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::{Either, select};
use kv::Pd;
use proto::{
    ClusterId, Epoch, LogIndex, PD_REGION, PeerId, RegionId, Term,
    settings::Setting,
    wire::{
        self, DiskRoom, HeartbeatRequest, HeartbeatResponse, PeerProgress, RegionStatus, StaleReplica, StoreStatus,
    },
};
use raftstore::{Instant, ReplicaStatus, Role, StoreHandle};
use tokio::sync::watch;

use super::PdClient;
use crate::{
    AddressBook, Drivers, Membership, cpu::CpuMeter, gc::OldVersions, load::LoadMeter, operator_steps::StepRunner,
    region_size::RegionSizes,
};

/// The interval between checks for changes to report.
const POLL: Duration = Duration::from_millis(200);
/// The interval between checks for changes to report to PD, right after the store has executed a scheduling step such
/// as a split. It is shorter than `POLL`, because the step's result appears within milliseconds.
const SOON: Duration = Duration::from_millis(5);
/// The number of checks for changes that use the short interval `SOON`, before the normal interval applies again.
const SOON_ROUNDS: u32 = 4;
/// The longest interval between heartbeats. PD considers a store disconnected after five of them.
const BEAT: Duration = Duration::from_secs(1);
/// The longest interval between heartbeats that list all regions that the store leads. They repair any gaps in PD's
/// view.
const FULL: Duration = Duration::from_secs(30);
/// The pause after the first failed heartbeat of a process, which doubles up to [`RETRY`]. It is short, because the PD
/// of a single node or of a new cluster is elected within milliseconds.
const FIRST_RETRY: Duration = Duration::from_millis(5);
/// The pause before retrying a heartbeat to PD that failed.
const RETRY: Duration = Duration::from_millis(100);
/// How long PD may hold a store's long poll for scheduling steps (splits, leader transfers and so on) before it
/// answers.
const LISTEN: Duration = Duration::from_secs(2);

/// The size and free space of the store's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// The disk's total size, in bytes.
    pub capacity_bytes: u64,
    /// The disk's free space, in bytes.
    pub available_bytes: u64,
}

/// The state of a region that this store leads, as it was last reported to PD.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReportedRegion {
    epoch: Epoch,
    term: Term,
    applied: LogIndex,
    /// The peers that have caught up with the log. PD waits for a learner to appear here before it promotes it.
    caught_up_peers: Vec<PeerId>,
    /// Whether a peer that answers lacks committed entries. The region is then reported with each periodic heartbeat,
    /// from which PD tells whether that peer keeps up.
    has_trailing_peer: bool,
    /// Whether the region has since got another affinity (the gateway that uses it most), or an urgent size.
    is_outdated: bool,
}

impl ReportedRegion {
    /// Returns the fields whose change triggers an immediate heartbeat to PD.
    fn urgent_fields(&self) -> (Epoch, Term, &[PeerId], bool) {
        (self.epoch, self.term, &self.caught_up_peers, self.is_outdated)
    }
}

/// A cached copy of all replicas' statuses. It is refreshed only when a replica has changed, because a refresh takes
/// milliseconds with 10,000 replicas.
#[derive(Default)]
struct ReplicaSummary {
    /// The store's change counter ([`StoreHandle::changes`]) just before `replicas` was read. If the counter has
    /// advanced since, `replicas` is out of date.
    change_count: u64,
    /// The status of each replica, sorted by region id. The change counter does not cover PD's own region, so that
    /// region's status (the first) is always read afresh.
    replicas: Vec<ReplicaStatus>,
}

impl ReplicaSummary {
    fn refresh(store: &StoreHandle, last: ReplicaSummary) -> ReplicaSummary {
        let changes = store.changes();
        if last.change_count != changes {
            return ReplicaSummary { change_count: changes, replicas: store.statuses() };
        }

        let mut summary = last;
        let first = summary.replicas.first_mut().filter(|r| r.view.region.id == PD_REGION);
        if let Some((reported, now)) = first.zip(store.status(PD_REGION)) {
            *reported = now;
        }
        summary
    }

    /// Returns PD's region, if this store leads it.
    fn pd_region(&self) -> Option<&ReplicaStatus> {
        self.replicas.first().filter(|r| r.view.region.id == PD_REGION && r.view.serves)
    }
}

/// Decides when a heartbeat to PD is due, and which regions it includes. It does no I/O.
#[derive(Default)]
struct HeartbeatReporter {
    /// The value of `StoreHandle::changes` at the last periodic heartbeat. While that counter is unchanged, the
    /// replicas need not be checked for changes to report.
    reported_change_count: Option<u64>,
    leaders: usize,
    /// The regions that this store leads, in the state last reported to the PD whose term is `pd_term`.
    reported: BTreeMap<RegionId, ReportedRegion>,
    /// The regions whose size has changed since their last report. A compaction does that without any write.
    resized_regions: BTreeSet<RegionId>,
    pd_term: u64,
    last_report_at: Option<Instant>,
    last_full: Option<Instant>,
}

/// The contents of a heartbeat to PD that is due now.
struct DueReport<'a> {
    full: bool,
    /// Whether this is the regular once-a-second heartbeat. Only such a heartbeat includes the regions in which nothing
    /// but the applied index has changed.
    periodic: bool,
    change_count: u64,
    regions: Vec<&'a ReplicaStatus>,
    /// The number of regions that this store leads.
    leaders: usize,
}

fn reported_region(replica: &ReplicaStatus) -> ReportedRegion {
    let is_caught_up = |p: &&raftstore::PeerProgress| {
        p.active
            && !p.needs_snapshot
            && p.matched.0.saturating_add(pd::cluster::CAUGHT_UP_ENTRIES) >= replica.committed.0
    };
    ReportedRegion {
        epoch: replica.view.region.epoch,
        term: replica.view.term,
        applied: replica.applied,
        caught_up_peers: replica.progress.iter().filter(is_caught_up).map(|p| p.peer).collect(),
        has_trailing_peer: replica.progress.iter().any(|p| p.active && p.matched < replica.committed),
        is_outdated: false,
    }
}

impl HeartbeatReporter {
    /// Includes a region in the next heartbeat to PD, even if its replica's status is unchanged.
    fn mark_outdated(&mut self, region: RegionId) {
        if let Some(reported) = self.reported.get_mut(&region) {
            reported.is_outdated = true;
            self.reported_change_count = None;
        }
    }

    fn due<'a>(&self, now: Instant, summary: &'a ReplicaSummary) -> Option<DueReport<'a>> {
        let has_elapsed = |last: Option<Instant>, after| last.is_none_or(|last| now.since(last) >= after);
        let beat = has_elapsed(self.last_report_at, BEAT);
        let changes = summary.change_count;
        let changed = |r: &ReplicaStatus| {
            let now = reported_region(r);
            let before = self.reported.get(&r.view.region.id);
            // If only the region's applied index has changed, report it with the next periodic heartbeat and not at
            // once.
            before.is_none_or(|b| {
                b.urgent_fields() != now.urgent_fields() || (beat && (*b != now || now.has_trailing_peer))
            }) || (beat && self.resized_regions.contains(&r.view.region.id))
        };

        let partial_report = |regions: Vec<&'a ReplicaStatus>, leaders: usize| {
            let is_due = beat || !regions.is_empty();
            is_due.then_some(DueReport { full: false, periodic: beat, change_count: changes, regions, leaders })
        };

        let leads_pd = summary.pd_region().is_some();
        let only_pd_region_may_differ = self.reported_change_count == Some(changes)
            && self.resized_regions.is_empty()
            && !has_elapsed(self.last_full, FULL)
            && self.reported.contains_key(&PD_REGION) == leads_pd;
        if only_pd_region_may_differ {
            return partial_report(summary.pd_region().into_iter().filter(|r| changed(r)).collect(), self.leaders);
        }

        let serving: Vec<_> = summary.replicas.iter().filter(|r| r.view.serves).collect();
        let leaders = serving.len();
        // Only a full report can tell PD that this store no longer leads a region.
        let led_regions: BTreeSet<_> = serving.iter().map(|r| r.view.region.id).collect();
        let has_lost_leadership = self.reported.keys().any(|id| !led_regions.contains(id));
        if has_lost_leadership || has_elapsed(self.last_full, FULL) {
            return Some(DueReport { full: true, periodic: true, change_count: changes, regions: serving, leaders });
        }

        partial_report(serving.iter().filter(|r| changed(r)).copied().collect(), leaders)
    }

    /// Records that PD has accepted a heartbeat. Returns `true` if PD has failed over, and the new PD still needs the
    /// full list of this store's regions.
    fn on_accepted(&mut self, now: Instant, pd_term: u64, due: &DueReport<'_>) -> bool {
        self.last_report_at = Some(now);
        if due.periodic {
            let has_trailing_peer = due.regions.iter().any(|r| reported_region(r).has_trailing_peer);
            self.reported_change_count = (!has_trailing_peer).then_some(due.change_count);
            self.leaders = due.leaders;
        }

        let new_pd = std::mem::replace(&mut self.pd_term, pd_term) != pd_term;
        if due.full {
            self.reported.clear();
            self.resized_regions.clear();
            self.last_full = Some(now);
        } else if new_pd {
            self.last_full = None;
        }

        self.reported.extend(due.regions.iter().map(|r| (r.view.region.id, reported_region(r))));
        for replica in &due.regions {
            self.resized_regions.remove(&replica.view.region.id);
        }
        new_pd && !due.full
    }
}

/// Sends the store's heartbeats, and acts on PD's responses.
pub struct Heartbeat {
    /// The data directory's membership state, which persists the peers of region 1 and the stores' addresses.
    pub membership: Arc<Membership>,
    /// The cluster's id, which is sent in every heartbeat.
    pub cluster: ClusterId,
    /// This store's description (id, addresses, labels), which is sent in every heartbeat and persisted by PD.
    pub record: wire::Store,
    /// The handle of the store whose replicas are reported.
    pub store: StoreHandle,
    /// The client through which heartbeats are sent to the current PD.
    pub pd: PdClient,
    /// The address book, which is updated from PD's list of stores.
    pub book: Arc<AddressBook>,
    /// The node's interfaces to its environment. Heartbeats read the time, disk space, CPU time, region sizes and
    /// cluster version through them.
    pub drivers: Drivers,
    /// Measures the request load of the regions that this store leads.
    pub load: Arc<LoadMeter>,
    /// Measures the approximate sizes of the regions that this store leads.
    pub sizes: Arc<RegionSizes>,
    /// The garbage collector, which exchanges the safe point with PD.
    pub old_versions: Arc<OldVersions>,
    /// Executes the operator steps (such as splits and leader transfers) that PD sends in its heartbeat responses.
    pub steps: Arc<StepRunner>,
    /// Set when the process is about to end.
    pub stopping: Arc<AtomicBool>,
    /// Set to an error message when PD's response means that this node must stop, for example because its store was
    /// removed.
    pub end: watch::Sender<Option<String>>,
    /// Set when PD has said that it removes this store as soon as the node's clients have left.
    pub awaits_removal: watch::Sender<bool>,
    /// Set when PD has answered a heartbeat of this process, and knew the time.
    pub has_reported: watch::Sender<bool>,
}

impl Heartbeat {
    /// Sends this store's heartbeats to PD and acts on the responses, until the node stops.
    pub async fn run(self: Arc<Self>) {
        let mut region_one = self.store.watch(PD_REGION);
        let mut ended = self.steps.ended();
        let mut reporter = HeartbeatReporter::default();
        let mut last_error = String::new();
        let mut cpu = CpuMeter::default();
        let mut summary = ReplicaSummary::default();
        let mut health = self.health_state();
        let mut measured_at = None;
        let mut quick_rounds = 0;
        let mut backoff = kv::Backoff::new(FIRST_RETRY, RETRY);

        loop {
            summary = ReplicaSummary::refresh(&self.store, summary);
            self.pd.time().check_wall_clock();
            let now = self.drivers.clock.now();
            if std::mem::replace(&mut health, self.health_state()) != health {
                reporter.last_report_at = None;
            }
            for region in self.load.take_news() {
                reporter.mark_outdated(region);
            }
            if reporter.last_report_at.is_some_and(|last| now.since(last) >= BEAT) {
                self.load.ended_windows(now).into_iter().for_each(|region| reporter.mark_outdated(region));
            }
            for region in self.sizes.take_urgent() {
                reporter.mark_outdated(region);
            }

            if let Some(due) = reporter.due(now, &summary) {
                let versions = Some((summary.change_count, self.drivers.engine.files_version()));
                if measured_at != versions {
                    let serving: Vec<_> = summary.replicas.iter().filter(|r| r.view.serves).collect();
                    let more = self.sizes.round(&*self.drivers.engine, &serving, &mut reporter.resized_regions);
                    measured_at = versions.filter(|_| !more);
                }

                let request = self.request(now, &due, &summary.replicas, cpu.percent(now, (self.drivers.cpu)()));
                // The safe point's lease counts from before the request, so that it ends here no later than at PD.
                let requested_at = self.drivers.clock.now();
                let answer = self.pd.heartbeat(request).await;
                let refusal_text = match &answer {
                    Ok(answer) => answer.refusal.clone(),
                    Err(reason) => reason.clone(),
                };
                self.log_error_change(&mut last_error, refusal_text);
                let Ok(mut answer) = answer else {
                    self.drivers.clock.sleep(backoff.next_pause()).await;
                    continue;
                };

                let has_time = self.learn_time(requested_at, &mut answer);
                if let Some(grant) = &answer.safe_point {
                    self.old_versions.granted(requested_at, grant);
                }
                if answer.refusal.is_empty() {
                    self.membership.confirm(answer.awaits_rebuild);
                    self.learn_settings(&answer);
                }
                if answer.may_replace {
                    self.store.damage().allow_replacement();
                }
                if answer.awaits_removal {
                    self.awaits_removal.send_replace(true);
                }
                if answer.removed {
                    self.request_stop(self.removal_reason());
                } else if let Err(reason) = self.drivers.version.learn(answer.version) {
                    self.request_stop(reason);
                }

                let needs_full_report = reporter.on_accepted(now, answer.pd_term, &due);
                if !has_time {
                    reporter.last_report_at = None;
                }
                self.handle_response(answer, due.full).await;
                // SQL waits for this. Without the cluster's time, `now()` would trust a wrong wall clock.
                if has_time {
                    self.has_reported.send_replace(true);
                }
                if needs_full_report {
                    continue;
                }
            }

            // Wake early if PD has moved to another node, or if this store has finished a scheduling step such as a
            // split.
            let news = select(Box::pin(region_one.changed()), Box::pin(ended.changed()));
            let pause = if quick_rounds > 0 { SOON } else { POLL };
            quick_rounds = match select(news, self.drivers.clock.sleep(pause)).await {
                Either::Left((Either::Right(_), _)) => SOON_ROUNDS,
                _ => quick_rounds.saturating_sub(1),
            };
        }
    }

    /// Long-polls PD for the scheduling steps (such as adding a peer) that this store should execute, and starts them.
    /// Runs until the node stops.
    pub async fn listen(self: Arc<Self>) {
        loop {
            let request = HeartbeatRequest {
                cluster_id: self.cluster.0,
                store: Some(StoreStatus { store: Some(self.record.clone()), ..StoreStatus::default() }),
                listen_ms: LISTEN.as_millis() as u64,
                stamp: Some(self.membership.stamp().get()),
                ..HeartbeatRequest::default()
            };
            match self.pd.heartbeat(request).await {
                Ok(answer) if answer.refusal.is_empty() => self.steps.begin(answer.steps),
                // Retry silently: the heartbeat loop in `run` already logs why PD is unreachable or refuses this store.
                Ok(_) => self.drivers.clock.sleep(BEAT).await,
                Err(_) => self.drivers.clock.sleep(RETRY).await,
            }
        }
    }

    /// Takes the cluster's settings from PD's response.
    fn learn_settings(&self, answer: &HeartbeatResponse) {
        self.pd.settings().learn(answer, self.record.flags.unwrap_or_default());

        let split_bytes = self.pd.settings().in_force().value(Setting::SplitSize);
        self.sizes.set_split_bytes(split_bytes);
        // Buffered writes do not count for a region's size, so a larger buffer would hide that a split is due.
        if let Err(error) = self.drivers.engine.limit_write_buffer(split_bytes / 3 * 2) {
            tracing::warn!(%error, "the write buffer was not adapted to flaredb.split_size");
        }
    }

    /// Takes the time from PD's response. Returns `false` if PD does not know it yet.
    fn learn_time(&self, requested_at: Instant, answer: &mut HeartbeatResponse) -> bool {
        let Some(sample) = answer.time.take() else { return true };
        if !answer.refusal.is_empty() {
            return true;
        }
        if sample.physical_ms == 0 {
            return false;
        }

        self.pd.time().learn_time(requested_at, sample);
        if let Err(error) = self.pd.time().save_anchor() {
            tracing::warn!(%error, "the cluster's time could not be remembered");
        }
        true
    }

    /// Returns whether the process is stopping, and how full its disk is. A change of either triggers an immediate
    /// heartbeat to PD.
    fn health_state(&self) -> (bool, DiskRoom) {
        (self.stopping.load(Ordering::Relaxed), self.store.disk_room())
    }

    fn request(
        &self,
        now: Instant,
        due: &DueReport<'_>,
        replicas: &[ReplicaStatus],
        cpu_percent: u32,
    ) -> HeartbeatRequest {
        let disk = (self.drivers.disk)();
        let links = self.drivers.links.iter().flat_map(|links| links.statuses());
        let stopping = self.stopping.load(Ordering::Relaxed);
        let status = StoreStatus {
            store: Some(wire::Store { synced_version: self.drivers.version.current().target, ..self.record.clone() }),
            regions: replicas.len() as u64,
            leaders: due.leaders as u64,
            capacity_bytes: disk.capacity_bytes,
            available_bytes: disk.available_bytes,
            boot_id: self.membership.boot_id(),
            stopping,
            serves_clients: !stopping && !self.record.sql_address.is_empty(),
            snapshots: Some(self.store.snapshots()),
            slow_score: self.store.slow_score(),
            room: self.store.disk_room() as i32,
            cpu_percent,
            clock_skew_ms: self.pd.time().skew_ms(),
            relayed_stores: links.filter(|link| link.relay.is_some()).map(|link| link.peer.0).collect(),
            damaged: self.store.damage().needs_replacement(),
            repairing: self.store.damage().is_under_repair(),
            ..StoreStatus::default()
        };
        HeartbeatRequest {
            cluster_id: self.cluster.0,
            store: Some(status),
            regions: due.regions.iter().map(|r| region_status(r, &self.sizes, &self.load, now)).collect(),
            full: due.full,
            wall_ms: self.drivers.clock.wall_ms(),
            time_estimate: self.pd.time().estimate(),
            failures: self.steps.failures(),
            listen_ms: 0,
            stamp: Some(self.membership.stamp().get()),
            // After a failed read, the next full heartbeat tries again.
            recovery_plans: if due.full { self.membership.recovery_plans().unwrap_or_default() } else { vec![] },
            safe_point: Some(self.old_versions.report()),
            stale: if due.full { replicas.iter().filter_map(orphan_candidate).collect() } else { vec![] },
        }
    }

    /// Returns the error message with which this node stops after its store was removed from the cluster.
    fn removal_reason(&self) -> String {
        format!(
            "store {} was removed from the cluster: this node ends. With an empty data directory it joins as a new store",
            self.record.id
        )
    }

    /// Tells the process to stop this node.
    fn request_stop(&self, reason: String) {
        if self.end.send_replace(Some(reason.clone())).is_none() {
            tracing::error!(reason, "this node must stop");
        }
    }

    fn log_error_change(&self, before: &mut String, now: String) {
        if *before == now {
            return;
        }

        let store = self.record.id;
        if now.is_empty() {
            tracing::info!(store, "PD takes this store's reports")
        } else {
            tracing::info!(store, reason = now, "PD did not take this store's report")
        }
        *before = now;
    }

    /// Destroys a local replica that PD knows to be no longer a member of its region. It feeds the store the same "you
    /// were removed" message that another replica would send.
    fn destroy_removed_replica(&self, removed_region: wire::Region) {
        let replica = self.store.status(RegionId(removed_region.id));
        let (Some(replica), Some(from)) = (replica, removed_region.peers.first().copied()) else { return };

        let to = Some(replica.view.peer.into());
        let region_id = removed_region.id;
        let epoch = removed_region.epoch;
        let message = wire::RaftMessage {
            region_id,
            from: Some(from),
            to,
            epoch,
            gone: Some(removed_region),
            ..Default::default()
        };
        // Ignore a full inbox: PD will point out the stale replica again after the next full heartbeat.
        let _ = self.store.deliver(wire::RaftFrame { messages: vec![message], ..Default::default() });
    }

    /// Acts on PD's heartbeat response. Starts the scheduling steps in it, and removes replicas that have left their
    /// regions. Also updates the known peers of PD's region and the stores' addresses.
    async fn handle_response(&self, answer: HeartbeatResponse, full: bool) {
        self.steps.begin(answer.steps);
        for region in answer.gone {
            self.destroy_removed_replica(region);
        }

        let region = answer.pd_region.and_then(|r| Some((proto::Region::try_from(r.clone()).ok()?, r)));
        if let Some((region, message)) = region
            && self.pd.set_pd_region(&region)
            && let Err(error) = self.membership.remember_pd_region(&message)
        {
            tracing::error!(%error, "region 1's peers could not be remembered");
        }

        // Fetch the stores' addresses after a full heartbeat, and whenever the number of stores changes. This store may
        // soon have to send Raft messages to a new store.
        if !full && answer.store_count as usize == self.book.stores().len() {
            return;
        }

        let Ok(stores) = self.pd.stores().await else { return };
        let records: Vec<_> = stores.into_iter().filter_map(|s| s.store).collect();
        if self.book.update(&records)
            && let Err(error) = self.membership.remember_addresses(&self.book.records())
        {
            tracing::error!(%error, "the stores' addresses could not be remembered");
        }
    }
}

/// Returns the identity of a replica that does not hear from a leader, so that PD can check whether it is still a
/// member of its region. That applies to replicas that know no leader, and to hibernating followers.
fn orphan_candidate(replica: &ReplicaStatus) -> Option<StaleReplica> {
    let view = &replica.view;
    let hears_leader = view.leader.is_some() && !(view.asleep && view.role == Role::Follower);
    (!hears_leader).then(|| StaleReplica {
        region_id: view.region.id.0,
        peer_id: view.peer.id.0,
        epoch: Some(view.region.epoch.into()),
    })
}

/// Builds a replica's status for PD and for users.
pub fn region_status(replica: &ReplicaStatus, sizes: &RegionSizes, load: &LoadMeter, now: Instant) -> RegionStatus {
    let view = &replica.view;
    let leads = view.role == Role::Leader;
    let size = if leads { sizes.of(&view.region) } else { Default::default() };
    let progress = replica.progress.iter().filter(|p| p.peer != view.peer.id).map(|p| PeerProgress {
        peer_id: p.peer.0,
        matched: p.matched.0,
        active: p.active,
        needs_snapshot: p.needs_snapshot,
    });

    RegionStatus {
        region: Some((&*view.region).into()),
        leader: view.leader.map(Into::into),
        term: view.term.0,
        applied_index: replica.applied.0,
        committed_index: replica.committed.0,
        approximate_bytes: size.bytes,
        progress: if leads { progress.collect() } else { vec![] },
        load: if leads { load.load(now, view.region.id) } else { None },
        latest_load: if leads { load.latest_load(view.region.id) } else { None },
        approximate_keys: size.keys,
        affinity: if leads { load.affinity(now, view.region.id, view.peer.store, view.term) } else { None },
        placement: None,
        hold: None,
        append_key: sizes.append_key(&view.region, now).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use proto::{KeyRange, Peer, PeerId, PeerRole, Region, StoreId};
    use raftstore::ReplicaView;

    use super::*;

    fn replica(region: u64, term: u64, applied: u64) -> ReplicaStatus {
        let peer = Peer { id: PeerId(region), store: StoreId(1), role: PeerRole::Voter };
        let epoch = Epoch { conf_ver: 1, version: 1 };
        let region = Arc::new(Region { id: RegionId(region), range: KeyRange::default(), epoch, peers: vec![peer] });
        let role = Role::Leader;
        let term = Term(term);
        let applied = LogIndex(applied);
        let view = ReplicaView {
            lost_quorum: false,
            region,
            peer,
            role,
            term,
            leader: Some(peer),
            serves: true,
            merging: false,
            merged_away: false,
            lease_until: None,
            split_off: Arc::default(),
            asleep: false,
            restorations: 0,
        };
        ReplicaStatus { view: Arc::new(view), applied, committed: applied, progress: Vec::new() }
    }

    /// Simulates the heartbeat that is due at time `ms`, if any, to a PD with the term `pd_term`. Returns whether it
    /// was a full report, the ids of its regions, and whether a full report must follow.
    fn report(
        r: &mut HeartbeatReporter,
        ms: u64,
        pd_term: u64,
        replicas: &[ReplicaStatus],
    ) -> Option<(bool, Vec<u64>, bool)> {
        let now = Instant(Duration::from_millis(ms));
        // Fake the store's change counter with a hash of the replicas, so that equal input counts as unchanged.
        let changes = replicas.iter().map(|r| r.view.region.id.0 * 1_000 + r.applied.0).sum();
        let summary = ReplicaSummary { change_count: changes, replicas: replicas.to_vec() };

        let due = r.due(now, &summary)?;
        let ids = due.regions.iter().map(|r| r.view.region.id.0).collect();
        let again = r.on_accepted(now, pd_term, &due);
        Some((due.full, ids, again))
    }

    #[test]
    fn who_hears_of_nobody_asks_pd() {
        let seen_as = |role, asleep| {
            let mut replica = replica(1, 7, 5);
            replica.view = Arc::new(ReplicaView { role, asleep, ..ReplicaView::clone(&replica.view) });
            orphan_candidate(&replica).is_some()
        };
        assert!(seen_as(Role::Follower, true), "its removal may have passed it by");
        assert!(!seen_as(Role::Follower, false) && !seen_as(Role::Leader, true));
    }

    #[test]
    fn changes_are_reported_at_once_progress_with_the_beat_and_all_to_a_new_pd() {
        let mut r = HeartbeatReporter::default();
        assert_eq!(report(&mut r, 0, 7, &[replica(1, 7, 5)]), Some((true, vec![1], false)));
        assert_eq!(report(&mut r, 200, 7, &[replica(1, 7, 9)]), None);
        assert_eq!(report(&mut r, 400, 7, &[replica(1, 7, 9), replica(2, 6, 5)]), Some((false, vec![2], false)));
        assert_eq!(report(&mut r, 1400, 7, &[replica(1, 7, 9), replica(2, 6, 5)]), Some((false, vec![1], false)));

        assert_eq!(report(&mut r, 2400, 8, &[replica(1, 7, 9), replica(2, 6, 5)]), Some((false, vec![], true)));
        assert_eq!(report(&mut r, 2400, 8, &[replica(1, 7, 9), replica(2, 6, 5)]), Some((true, vec![1, 2], false)));
        assert_eq!(report(&mut r, 2600, 8, &[replica(2, 6, 5)]), Some((true, vec![2], false)), "1 is led no more");
        assert_eq!(report(&mut r, 3600, 8, &[replica(2, 6, 5)]), Some((false, vec![], false)), "a beat without news");
        assert_eq!(report(&mut r, 3800, 8, &[replica(2, 6, 5)]), None);

        r.mark_outdated(RegionId(2));
        assert_eq!(report(&mut r, 4000, 8, &[replica(2, 6, 5)]), Some((false, vec![2], false)), "a new affinity");
        assert_eq!(report(&mut r, 4200, 8, &[replica(2, 6, 5)]), None);
        assert_eq!(report(&mut r, 32_600, 8, &[replica(2, 6, 5)]), Some((true, vec![2], false)));

        r.resized_regions.insert(RegionId(2));
        assert_eq!(report(&mut r, 33_600, 8, &[replica(2, 6, 5)]), Some((false, vec![2], false)), "a new size");
        assert_eq!(report(&mut r, 34_600, 8, &[replica(2, 6, 5)]), Some((false, vec![], false)));
    }
}
