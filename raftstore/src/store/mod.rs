//! The state machine of a store, which holds all replicas of one process. It has no thread, clock or disk of its own.
//! One call of `turn` takes the pending events of all regions. It returns one log write, one batch of messages per
//! store, and the committed entries to apply.
//!
//! ```text
//!  handles, transport, completions ──► Inbox ──► turn(now, events) ──► Effects
//!                                                  │ step the replicas           replies
//!                                                  │ tick them when it is time   sends (one batch a store)
//!                                                  │ collect the dirty ones      log write (one sync for all)
//!                                                  │ publish their state         apply tasks · upkeep
//! ```
//!
//! Idle replicas hibernate and get no ticks; `liveness` replaces their heartbeats. `merges` coordinates the two local
//! replicas of a merge. `disk_health` moves leaders away when the store cannot write. `deferred_append` batches the
//! appends that no quorum waits for. `lifecycle` creates and destroys replicas.
//!
//! Acknowledgements and votes are held here until [`Event::LogWritten`] reports their log write as durable.

pub(crate) mod boot;
mod deferred_append;
mod disk_health;
#[cfg(test)]
mod golden;
mod lifecycle;
mod liveness;
mod maintenance;
mod merges;
pub mod recovery;
mod resolved_ts;
mod slow_score;
mod snapshots;
mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proto::{
    RegionId, StoreId,
    wire::{DiskRoom, RegionError},
};

pub use boot::{BootError, bootstrap};

use crate::{
    api::AdminError,
    clock::{Instant, MonotonicClock},
    config::StoreConfig,
    debt::{StoreDebts, flow_control_error},
    effect::{AdminChange, AdminRequest, ApplyResult, Effects, Event, LogWrite, RequestId, RequestOutcome},
    engine::Engine,
    handle::{FailRequestsOnDrop, StoreHandle},
    log::LogEngine,
    region::{Replica, message, outbox::Outbox, propose},
    snapshot::install,
};
use deferred_append::DeferredAppends;
use lifecycle::AbsentReplicaRecords;
use liveness::StoreLiveness;
use maintenance::EngineSyncSchedule;
use slow_score::SlowScore;
use snapshots::StoreSnapshots;
use writes::InFlightLogWrites;

/// The Raft state machine of a store: it holds all of the store's replicas, and does no I/O itself.
pub struct StoreCore {
    config: Arc<StoreConfig>,
    _fail_requests_on_drop: FailRequestsOnDrop,
    log_engine: Arc<dyn LogEngine>,
    replicas: BTreeMap<RegionId, Replica>,
    /// The replicas that may have output to collect after the current batch of events.
    regions_with_output: BTreeSet<RegionId>,
    /// The replicas that were not hibernating when last checked. A tick skips the hibernating ones, which may be
    /// thousands.
    awake_regions: BTreeSet<RegionId>,
    absent_replica_records: AbsentReplicaRecords,
    in_flight_log_writes: InFlightLogWrites,
    last_tick_at: Instant,
    engine_sync_schedule: EngineSyncSchedule,
    snapshots: StoreSnapshots,
    store_liveness: StoreLiveness,
    deferred_appends: DeferredAppends,
    /// The level of free space on this store's disk.
    disk_space: DiskRoom,
    /// The debts of this store and its peers, as of the last tick.
    debts: StoreDebts,
    /// The replicas that defer a CommitMerge entry until the merge's source has caught up.
    regions_awaiting_merge_source: BTreeSet<RegionId>,
}

impl StoreCore {
    /// Opens the store from what [`bootstrap`] and earlier runs have left in the engines.
    pub fn open(
        config: StoreConfig,
        engine: Arc<dyn Engine>,
        log: Arc<dyn LogEngine>,
        clock: Arc<dyn MonotonicClock>,
    ) -> Result<(StoreCore, StoreHandle), BootError> {
        let config = Arc::new(config);
        let now = clock.now();

        // An interrupted snapshot installation has left its replica's state incomplete, so finish it before loading.
        install::recover_interrupted_installs(&engine, &log)?;
        let (replicas, tombstones) = boot::load_replicas(&config, &*engine, &log)?;
        let absent = AbsentReplicaRecords::new(tombstones, log.hard_states_without_log()?);

        // The handle, through which other threads use the store, starts with each replica's current state.
        let observations = replicas.iter().map(|replica| replica.state_to_publish(now)).collect();
        let (handle, closer) = StoreHandle::new(config.clone(), engine, clock, observations);
        let replicas: BTreeMap<_, _> = replicas.into_iter().map(|replica| (replica.region_id(), replica)).collect();
        let core = StoreCore {
            engine_sync_schedule: EngineSyncSchedule::new(config.sync_every, now),
            regions_with_output: replicas.keys().copied().collect(),
            awake_regions: BTreeSet::new(),
            _fail_requests_on_drop: closer,
            log_engine: log,
            replicas,
            absent_replica_records: absent,
            in_flight_log_writes: InFlightLogWrites::new(SlowScore::new(now, config.election_timeout())),
            last_tick_at: now,
            snapshots: StoreSnapshots::default(),
            store_liveness: StoreLiveness::new(now),
            deferred_appends: DeferredAppends::default(),
            disk_space: DiskRoom::Enough,
            debts: StoreDebts::default(),
            regions_awaiting_merge_source: BTreeSet::new(),
            config,
        };
        Ok((core, handle))
    }

    /// The configuration that the store was opened with.
    pub fn config(&self) -> &StoreConfig {
        &self.config
    }

    /// Returns when `turn` must be called next, even if no event arrives.
    pub fn next_turn(&self) -> Instant {
        let tick = self.last_tick_at + self.config.tick;
        self.holds_appends_until().map_or(tick, |due| due.min(tick))
    }

    /// Returns when the appends that are being delayed for followers outside the quorum are due to be sent; `None` if
    /// there are none.
    pub fn holds_appends_until(&self) -> Option<Instant> {
        self.deferred_appends.next_send_deadline()
    }

    /// Processes a batch of events and returns the I/O to perform. `now` must be read from the clock before the call,
    /// and must not decrease between calls.
    pub fn turn(&mut self, now: Instant, events: Vec<Event>) -> Effects {
        let mut out = Outbox::new(self.snapshots.new_snapshot_task_batch(self.store_liveness.disk_full_stores()));
        for event in events {
            self.handle_event(now, event, &mut out);
            self.stop_removed_replicas(&mut out);
        }

        let mut slow_score = None;
        let mut debts = None;
        if now.since(self.last_tick_at) >= self.config.tick {
            // Run only one tick, even if a stall made the store miss several. A burst of ticks would fire timeouts.
            self.last_tick_at = now;
            if self.config.hibernates {
                self.tick_store_heartbeats(now, &mut out);
            }
            self.tick(now, &mut out);
            self.evict_leaders_if_unfit(now);
            slow_score = Some(self.in_flight_log_writes.slow_score.update_score(now));
            debts = self.update_debts();
        }

        // One replica's output can give another one work, such as a merge's message or entry. So repeat until none is
        // dirty.
        self.release_deferred_merges(&mut out);
        while !self.regions_with_output.is_empty() {
            for region in std::mem::take(&mut self.regions_with_output) {
                self.collect_output(now, region, &mut out);
            }
            self.regions_awaiting_merge_source.extend(out.regions_awaiting_merge_source.drain(..));
            self.release_deferred_merges(&mut out);
            self.deliver_local_messages(now, &mut out);
            self.stop_removed_replicas(&mut out);
        }

        Effects { slow_score, debts, ..self.outbox_into_io_effects(now, out) }
    }

    /// Advances the Raft timers of all replicas that are not hibernating, and expires buffered vote requests.
    fn tick(&mut self, now: Instant, out: &mut Outbox) {
        let may_lead = self.is_fit_to_lead(now);
        // Only the replicas in `awake_regions` tick. Add those that have just left hibernation, which are always in
        // `regions_with_output`.
        self.awake_regions.extend(&self.regions_with_output);
        for region in std::mem::take(&mut self.awake_regions) {
            let Some(replica) = self.replicas.get_mut(&region).filter(|replica| !replica.is_hibernating()) else {
                continue;
            };
            self.awake_regions.insert(region);
            if replica.tick(now, may_lead, out) {
                self.regions_with_output.insert(region);
            }
        }

        self.absent_replica_records.tick_buffered_vote_expiry();
    }

    /// Moves a replica's pending messages, log writes and committed entries to `out`, with its state for readers.
    fn collect_output(&mut self, now: Instant, region: RegionId, out: &mut Outbox) {
        // If the region is being merged into a neighbour, its leader first takes the merge's next step.
        let target = self.merge_target(region);
        let Some(replica) = self.replicas.get_mut(&region) else { return };
        replica.advance_merge(now, target.as_deref(), out);
        replica.flush_to_outbox(now, out);

        if !replica.is_hibernating() {
            self.awake_regions.insert(region);
        }
        // An uninitialised replica has only a placeholder for its region, which readers and PD must not see.
        if replica.is_initialised() {
            out.replica_states_to_publish.push(replica.state_to_publish(now));
        }
    }

    /// Passes one event to the replica or the part of the store that it concerns.
    fn handle_event(&mut self, now: Instant, event: Event, out: &mut Outbox) {
        match event {
            Event::Received(envelopes) => {
                for envelope in envelopes {
                    self.on_raft_message(now, envelope, out);
                    self.stop_removed_replicas(out);
                }
            }
            Event::Propose(request) => {
                let ticket = request.ticket;
                let region = request.target.region;
                let refuse = |error: RegionError, out: &mut Outbox| {
                    propose::reply_to_proposal(&mut out.replies, ticket, Err(error.into()));
                };

                if let Some(error) = self.disk_full_error(region, request.fullest_disk) {
                    return refuse(error, out);
                }
                if self.is_refused_for_debt(&request) {
                    return refuse(flow_control_error(region), out);
                }
                match self.replica_mut_noting_output(region) {
                    Some(replica) => replica.propose(request, out),
                    None => refuse(RegionError::region_not_found(region), out),
                }
            }
            Event::Read(ticket, target) => match self.replica_mut_noting_output(target.region) {
                Some(replica) => replica.request_read_index(now, ticket, &target, out),
                None => out.replies.push(no_replica_read_reply(ticket, target.region)),
            },
            // `Look` asks for the replicas' current state to be published. That always happens before replies are
            // delivered, so replying is enough.
            Event::Look(ticket) => out.replies.push((ticket, RequestOutcome::Seen)),
            Event::Admin(request) => self.handle_admin_request(now, request, out),
            Event::Campaign(region) => {
                if let Some(replica) = self.replica_mut_noting_output(region) {
                    replica.campaign(now, out);
                }
            }
            Event::LogWritten(sequence) => self.on_log_written(now, sequence, out),
            Event::Applied(results) => {
                for result in results {
                    self.on_applied(now, result, out);
                    self.stop_removed_replicas(out);
                }
            }
            Event::MaintenanceDone => {
                // The state engine is synced, so a restart no longer needs the entries that it had applied.
                self.purge_merge_source_logs(out);
                for (region, applied) in self.engine_sync_schedule.finish_sync() {
                    if let Some(replica) = self.replica_mut_noting_output(region) {
                        replica.on_engine_synced(applied);
                    }
                }
            }
            Event::SnapshotMade(id, result) => {
                if let Some(replica) = self.replica_mut_noting_output(id.region) {
                    replica.on_snapshot_built(id, result, out);
                }
            }
            Event::SnapshotSent { id, peer, outcome } => {
                if let Some(replica) = self.replica_mut_noting_output(id.region) {
                    replica.on_snapshot_sent(id, peer, outcome);
                }
            }
            Event::SnapshotArrived(arrived) => self.on_snapshot_received(now, *arrived, out),
            Event::SnapshotTaken(region) => self.on_snapshot_installed(region, out),
            Event::DiskFree(bytes) => self.update_disk_space(bytes),
            Event::Debt(debt) => self.store_liveness.own_debt = debt,
            Event::EngineSlow(duration) => self.in_flight_log_writes.slow_score.record_slow_engine(duration),
            Event::LacksPd(lacks_pd) => self.set_pd_unreachable(lacks_pd),
            Event::Damaged => self.store_liveness.set_damaged(self.config.store, true),
            Event::UnreadableRanges(ranges) => self.request_repairs(now, &ranges, out),
            Event::Unreadable(region) => self.evict_leader_if_data_damaged(now, region),
            Event::Resolve(ts, regions) => self.broadcast_resolved_ts(now, ts, &regions, out),
            Event::SendCommitIndex(store, regions) => self.send_commit_index(store, &regions),
        }
    }

    /// Handles the result of an apply task: entries were applied, or a replica's data was deleted.
    fn on_applied(&mut self, now: Instant, applied: ApplyResult, out: &mut Outbox) {
        match applied {
            ApplyResult::Entries { region, position, outcomes } => {
                self.engine_sync_schedule.count_applied_entries(outcomes.len());
                self.handle_region_changes(now, region, &outcomes, out);
                if let Some(replica) = self.replica_mut_noting_output(region) {
                    replica.on_applied(position, outcomes, out);
                }
            }
            ApplyResult::Destroyed(region) => self.on_replica_destroyed(region, out),
        }
    }

    /// Passes a split, merge, membership change or leader transfer to its replica, or replies with a refusal.
    fn handle_admin_request(&mut self, now: Instant, request: AdminRequest, out: &mut Outbox) {
        let ticket = request.ticket;
        let region = request.target.region;
        if let Some(reason) = self.admin_refusal_reason(region, &request.change) {
            return out.replies.push((ticket, RequestOutcome::Admin(Err(AdminError::Refused(reason)))));
        }

        // A replica cannot see other regions, so for a merge it is given the target's metadata on this store.
        let neighbour = match &request.change {
            AdminChange::Merge(into) => self.replicas.get(&into.id).map(|target| target.region().clone()),
            _ => None,
        };
        match self.replica_mut_noting_output(region) {
            Some(replica) => replica.handle_admin_request(now, request, neighbour.as_deref(), out),
            None => {
                let error = RegionError::region_not_found(region);
                out.replies.push((ticket, RequestOutcome::Admin(Err(error.into()))));
            }
        }
    }

    /// Returns why the store refuses a change, for the reasons that a single replica cannot see.
    fn admin_refusal_reason(&self, region: RegionId, change: &AdminChange) -> Option<String> {
        match change {
            AdminChange::Split(new_regions) => {
                let duplicate = new_regions.iter().find(|new| self.replicas.contains_key(&new.id))?;
                Some(format!("{} is the id of a region that exists", duplicate.id))
            }
            AdminChange::Transfer(to) => {
                if self.replicas.get(&region).is_some_and(|replica| replica.stores_needing_repair().contains(to)) {
                    return Some(format!("the replica on {to} waits for its repair: it takes no leadership"));
                }
                self.leadership_refusal_reason(*to)
            }
            AdminChange::Peers(_) | AdminChange::Merge(_) => None,
        }
    }

    /// Returns the region's replica, and marks it dirty so that its pending messages and writes are collected.
    fn replica_mut_noting_output(&mut self, region: RegionId) -> Option<&mut Replica> {
        let replica = self.replicas.get_mut(&region)?;
        self.regions_with_output.insert(region);
        Some(replica)
    }

    /// Has the leaders of `regions` send their commit index to the followers on `store`, without batching delay.
    fn send_commit_index(&mut self, store: StoreId, regions: &[RegionId]) {
        self.deferred_appends.cancel_send_delay(store);
        for region in regions {
            if let Some(replica) = self.replica_mut_noting_output(*region) {
                replica.send_commit_index(store);
            }
        }
    }

    /// Completes the log writes up to `sequence`, and releases the acknowledgements and votes that waited for them.
    fn on_log_written(&mut self, now: Instant, sequence: u64, out: &mut Outbox) {
        while let Some(write) = self.in_flight_log_writes.complete_oldest(now, sequence) {
            if write.is_sync {
                self.store_liveness.on_log_synced(now);
            }
            for messages in write.messages_after_persist {
                if let Some(replica) = self.replica_mut_noting_output(messages.region) {
                    replica.on_persisted(messages.ready_number);
                }
                out.messages.extend(messages.messages);
            }
        }
    }

    /// Turns what the replicas have put into `out` into the I/O that the driver must perform.
    fn outbox_into_io_effects(&mut self, now: Instant, mut out: Outbox) -> Effects {
        let batch = out.take_log_batch();
        let Outbox {
            replica_states_to_publish: observations,
            regions_already_removed: removed_regions,
            resolved_ts_updates: resolved,
            replies,
            apply_tasks,
            ..
        } = out;
        let leader_applies =
            apply_tasks.iter().any(|task| self.replicas.get(&task.region.id).is_some_and(Replica::is_leader));
        let mut effects = Effects {
            seen: observations,
            gone: removed_regions.iter().map(|(region, _)| *region).collect(),
            merged: removed_regions.iter().filter_map(|(source, target)| Some((*source, (*target)?))).collect(),
            resolved,
            replies,
            apply: apply_tasks,
            leader_applies,
            room: self.disk_space,
            log_conflict: out.log_conflict,
            ..Effects::default()
        };

        // Followers that recently completed a quorum get their appends at once. Appends to the other, spare followers
        // are delayed and sent in batches.
        for store in out.stores_needed_for_quorum {
            self.deferred_appends.mark_needed_for_quorum(store);
        }
        for (store, envelope) in out.messages {
            let is_spare = |replica: &Replica| {
                replica.can_defer_appends(store, |store| self.deferred_appends.rank_by_latest_quorum_ack(store))
            };
            let may_wait =
                message::is_append(&envelope) && self.replicas.get(&RegionId(envelope.region_id)).is_some_and(is_spare);
            self.deferred_appends.push(store, envelope, may_wait);
        }
        effects.sends = self.deferred_appends.take_due_messages(now, self.config.spare_pause);

        // The store sends heartbeats only while its log syncs, so an idle log gets an empty sync from time to time.
        let probes_disk = self.config.hibernates
            && self.in_flight_log_writes.is_idle()
            && self.store_liveness.is_disk_probe_due(now, self.config.election_timeout());
        if !batch.is_empty() || probes_disk {
            let sync = out.needs_log_sync || probes_disk;
            let sequence = self.in_flight_log_writes.register_write(now, out.messages_after_persist, sync);
            effects.log = Some(LogWrite { sequence, batch, sync });
        } else if !out.messages_after_persist.is_empty() {
            // These messages may be sent only once the log is durable. There is no new log write, so attach them to the
            // last one in flight.
            self.in_flight_log_writes.defer_messages_until_last_write(out.messages_after_persist);
        }

        // Installing a snapshot writes the region's log too, so it waits for the log writes issued so far.
        let last_write = self.in_flight_log_writes.last_sequence();
        let oldest_write = self.in_flight_log_writes.oldest_sequence();
        effects.snapshots = self.snapshots.take_runnable_tasks(out.snapshot_tasks, last_write, oldest_write);
        effects.maintenance = self.try_start_engine_sync(now);
        effects
    }

    /// Returns whether a sync of the state engine must start now. If so, records what that sync will make durable.
    fn try_start_engine_sync(&mut self, now: Instant) -> bool {
        // Tell the engine sync only about replicas with unsynced changes. Each of them is processed again when the sync
        // completes, and idle replicas can be spared that work.
        let unsynced = self.replicas.iter().filter(|(_, replica)| replica.wants_engine_sync());
        let applied_indexes = || unsynced.map(|(id, replica)| (*id, replica.applied_index())).collect();
        if !self.engine_sync_schedule.try_start_sync(now, applied_indexes) {
            return false;
        }

        // A merge that is applied later may miss this sync, so only these sources' logs may be deleted after it.
        self.absent_replica_records
            .merge_sources_awaiting_sync
            .append(&mut self.absent_replica_records.unsynced_merge_sources);
        true
    }
}

fn no_replica_read_reply(ticket: RequestId, region: RegionId) -> (RequestId, RequestOutcome) {
    (ticket, RequestOutcome::Readable(Err(RegionError::region_not_found(region))))
}
