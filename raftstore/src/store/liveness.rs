//! Store-level heartbeats ("beats"), which replace the Raft heartbeats of hibernating regions.
//!
//! Every store that shares a region with this one gets a beat at the heartbeat interval, with the sender's boot id. If
//! a store is silent for an election timeout or its boot id changes, the regions that it led wake up. A store sends
//! beats only while its log syncs succeed, because a store that cannot sync cannot lead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use proto::{
    StoreId,
    wire::{self, DiskRoom},
};

use super::StoreCore;
use crate::{clock::Instant, config::Planted, region::outbox::Outbox};

/// What another store has reported in its store-level heartbeats.
struct RemoteStore {
    boot_id: u64,
    last_heartbeat_at: Instant,
    is_unresponsive: bool,
    disk_space: DiskRoom,
    cannot_reach_pd: bool,
    debt: u32,
}

/// The liveness and disk space of other stores, and the time of the last local log sync.
#[derive(Default)]
pub(super) struct StoreLiveness {
    remote_stores: BTreeMap<StoreId, RemoteStore>,
    /// The other stores whose free disk space is below their reserve.
    disk_full_stores: Arc<BTreeSet<StoreId>>,
    /// The stores that have damaged files, this one included.
    damaged_stores: BTreeSet<StoreId>,
    tick_count: u32,
    /// When the last log sync completed.
    last_log_sync_at: Instant,
    /// The stores that share a region with this one; recomputed once per election timeout.
    heartbeat_targets: BTreeSet<StoreId>,
    /// Whether this store cannot reach PD although its peers can.
    pub(super) is_pd_unreachable: bool,
    /// This store's [debt](crate::debt).
    pub(super) own_debt: u32,
}

impl StoreLiveness {
    pub(super) fn new(now: Instant) -> Self {
        StoreLiveness { last_log_sync_at: now, ..Default::default() }
    }

    /// Records a completed log sync.
    pub(super) fn on_log_synced(&mut self, now: Instant) {
        self.last_log_sync_at = now;
    }

    /// Returns whether an idle log should be synced just to check that the disk still responds.
    pub(super) fn is_disk_probe_due(&self, now: Instant, election_timeout: Duration) -> bool {
        now.since(self.last_log_sync_at) >= election_timeout / 2
    }

    /// Returns whether store-level heartbeats are arriving from the store.
    pub(super) fn is_store_alive(&self, store: StoreId) -> bool {
        self.remote_stores.get(&store).is_some_and(|remote| !remote.is_unresponsive)
    }

    /// Returns how much free disk space another store last reported; `Enough` if it has not reported yet.
    pub(super) fn disk_space_of(&self, store: StoreId) -> DiskRoom {
        self.remote_stores.get(&store).map_or(DiskRoom::Enough, |remote| remote.disk_space)
    }

    /// Returns the stores from which store-level heartbeats are arriving.
    pub(super) fn live_stores(&self) -> impl Iterator<Item = StoreId> {
        self.remote_stores.iter().filter(|(_, remote)| !remote.is_unresponsive).map(|(store, _)| *store)
    }

    /// Returns the stores from which store-level heartbeats are arriving, each with the debt that it last reported.
    pub(super) fn debts_of_live_stores(&self) -> impl Iterator<Item = (StoreId, u32)> + Clone {
        let live_stores = self.remote_stores.iter().filter(|(_, remote)| !remote.is_unresponsive);
        live_stores.map(|(store, remote)| (*store, remote.debt))
    }

    /// Returns whether another store has last reported that it cannot reach PD.
    pub(super) fn has_store_lost_pd(&self, store: StoreId) -> bool {
        self.remote_stores.get(&store).is_some_and(|remote| remote.cannot_reach_pd)
    }

    /// Returns whether all other stores have enough disk space. Every proposal calls this, so it must stay cheap.
    pub(super) fn all_have_disk_space(&self) -> bool {
        self.disk_full_stores.is_empty()
    }

    /// Returns the other stores whose free disk space is below their reserve.
    pub(super) fn disk_full_stores(&self) -> Arc<BTreeSet<StoreId>> {
        Arc::clone(&self.disk_full_stores)
    }

    /// Returns whether a store is known to have damaged files.
    pub(super) fn is_damaged(&self, store: StoreId) -> bool {
        self.damaged_stores.contains(&store)
    }

    /// Records whether a store has damaged files.
    pub(super) fn set_damaged(&mut self, store: StoreId, is_damaged: bool) {
        if is_damaged {
            self.damaged_stores.insert(store);
        } else {
            self.damaged_stores.remove(&store);
        }
    }

    /// Records another store's heartbeat. Returns whether that store is new or has restarted.
    fn on_heartbeat(&mut self, now: Instant, beat: wire::StoreBeat) -> bool {
        let store = StoreId(beat.store_id);
        let room = beat.room();
        let remote = RemoteStore {
            boot_id: beat.boot_id,
            last_heartbeat_at: now,
            is_unresponsive: false,
            disk_space: room,
            cannot_reach_pd: beat.lacks_pd,
            debt: beat.debt,
        };
        let before = self.remote_stores.insert(store, remote);
        self.set_damaged(store, beat.damaged);

        // The set is shared, so copy it only for a change.
        let is_full = room != DiskRoom::Enough;
        if is_full != self.disk_full_stores.contains(&store) {
            let full_stores = Arc::make_mut(&mut self.disk_full_stores);
            if is_full {
                full_stores.insert(store);
            } else {
                full_stores.remove(&store);
            }
        }

        before.is_none_or(|before| before.boot_id != beat.boot_id)
    }

    /// Stores that have fallen silent since the last call.
    fn detect_unresponsive(&mut self, now: Instant, election_timeout: Duration) -> Vec<StoreId> {
        let mut silent_stores = Vec::new();
        for (store, remote) in &mut self.remote_stores {
            if !remote.is_unresponsive && now.since(remote.last_heartbeat_at) >= election_timeout {
                remote.is_unresponsive = true;
                silent_stores.push(*store);
            }
        }
        silent_stores
    }
}

impl StoreCore {
    /// Detects silent stores and sends this store's own heartbeats. Call it every tick.
    pub(super) fn tick_store_heartbeats(&mut self, now: Instant, out: &mut Outbox) {
        let election_timeout = self.config.election_timeout();
        for store in self.store_liveness.detect_unresponsive(now, election_timeout) {
            self.wake_replicas_depending_on(now, store);
        }

        // A store whose log does not sync falls silent, so that the followers of its hibernating leaders wake up.
        self.store_liveness.tick_count += 1;
        let is_due = self.store_liveness.tick_count.is_multiple_of(self.config.heartbeat_ticks);
        let is_log_stalled = now.since(self.store_liveness.last_log_sync_at) >= election_timeout;
        if !is_due || is_log_stalled {
            return;
        }

        // Finding the stores that share a region with this one visits all replicas, so the set is cached.
        if self.store_liveness.tick_count.is_multiple_of(self.config.election_ticks)
            || self.store_liveness.heartbeat_targets.is_empty()
        {
            let own_store = self.config.store;
            let peers = self.replicas.values().flat_map(|replica| replica.region().peers.iter());
            self.store_liveness.heartbeat_targets =
                peers.map(|peer| peer.store).filter(|store| *store != own_store).collect();
        }

        let beat = wire::StoreBeat {
            store_id: self.config.store.0,
            boot_id: self.config.boot_id,
            room: self.disk_space as i32,
            lacks_pd: self.store_liveness.is_pd_unreachable,
            debt: self.store_liveness.own_debt,
            damaged: self.store_liveness.is_damaged(self.config.store),
        };
        let message = wire::RaftMessage { beat: Some(beat), ..wire::RaftMessage::default() };
        out.messages.extend(self.store_liveness.heartbeat_targets.iter().map(|store| (*store, message.clone())));
    }

    /// Records whether this store cannot reach PD although its peers can.
    pub(super) fn set_pd_unreachable(&mut self, lacks_pd: bool) {
        let store = self.config.store.0;
        if lacks_pd {
            tracing::warn!(store, "PD answers other stores but not this one: they lead in its place")
        } else {
            tracing::info!(store, "the store may lead again")
        }
        self.store_liveness.is_pd_unreachable = lacks_pd && !self.config.has_planted_bug(Planted::LeadWithoutPd);
    }

    /// Handles another store's heartbeat, and wakes the affected hibernating regions if that store has restarted.
    pub(super) fn on_store_heartbeat(&mut self, now: Instant, beat: wire::StoreBeat) {
        if self.store_liveness.on_heartbeat(now, beat) {
            self.wake_replicas_depending_on(now, StoreId(beat.store_id));
        }
    }

    /// Wakes the hibernating replicas that depend on `store`, which has fallen silent, restarted or newly appeared.
    fn wake_replicas_depending_on(&mut self, now: Instant, store: StoreId) {
        // Only tests plant this bug: the replicas go on hibernating.
        if self.config.has_planted_bug(Planted::SleepThroughRestart) {
            return;
        }
        for (region, replica) in &mut self.replicas {
            if replica.wake_for_lost_store(now, store, |store| self.store_liveness.is_store_alive(store)) {
                self.regions_with_output.insert(*region);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    #[test]
    fn silence_and_restarts_are_noticed_once() {
        let mut liveness = StoreLiveness::new(at(0));
        let election = Duration::from_millis(1000);
        let beat = |boot_id| wire::StoreBeat { store_id: 2, boot_id, ..Default::default() };
        assert!(liveness.on_heartbeat(at(0), beat(7)), "it was not known");
        assert!(!liveness.on_heartbeat(at(900), beat(7)) && liveness.is_store_alive(StoreId(2)));
        assert!(liveness.detect_unresponsive(at(1800), election).is_empty());
        assert_eq!(liveness.detect_unresponsive(at(1900), election), [StoreId(2)]);
        assert!(liveness.detect_unresponsive(at(2000), election).is_empty() && !liveness.is_store_alive(StoreId(2)));
        assert!(!liveness.on_heartbeat(at(2100), beat(7)) && liveness.is_store_alive(StoreId(2)));
        assert!(liveness.on_heartbeat(at(2200), beat(8)), "another process");
    }
}
