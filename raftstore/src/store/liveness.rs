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
    last_heartbeat: Instant,
    silent: bool,
    room: DiskRoom,
    lacks_pd: bool,
}

/// The liveness and disk space of other stores, and the time of the last local log sync.
pub(super) struct StoreLiveness {
    neighbours: BTreeMap<StoreId, RemoteStore>,
    /// The other stores whose free disk space is below their reserve.
    full: Arc<BTreeSet<StoreId>>,
    /// The stores that have damaged files, this one included.
    damaged: BTreeSet<StoreId>,
    ticks: u32,
    /// When the last log sync completed.
    synced: Instant,
    /// The stores that share a region with this one; recomputed once per election timeout.
    targets: BTreeSet<StoreId>,
    /// Whether this store cannot reach PD although its peers can.
    pub(super) lacks_pd: bool,
}

impl StoreLiveness {
    pub(super) fn new(now: Instant) -> Self {
        StoreLiveness {
            neighbours: BTreeMap::new(),
            full: Arc::default(),
            damaged: BTreeSet::new(),
            ticks: 0,
            synced: now,
            targets: BTreeSet::new(),
            lacks_pd: false,
        }
    }

    /// Records a completed log sync.
    pub(super) fn synced(&mut self, now: Instant) {
        self.synced = now;
    }

    /// Returns whether an idle log should be synced just to check that the disk still responds.
    pub(super) fn probe_is_due(&self, now: Instant, election: Duration) -> bool {
        now.since(self.synced) >= election / 2
    }

    /// Returns whether store-level heartbeats are arriving from the store.
    pub(super) fn is_store_alive(&self, store: StoreId) -> bool {
        self.neighbours.get(&store).is_some_and(|neighbour| !neighbour.silent)
    }

    /// Returns how much free disk space another store last reported; `Enough` if it has not reported yet.
    pub(super) fn disk_space_of(&self, store: StoreId) -> DiskRoom {
        self.neighbours.get(&store).map_or(DiskRoom::Enough, |neighbour| neighbour.room)
    }

    /// Returns the stores from which store-level heartbeats are arriving.
    pub(super) fn live_stores(&self) -> impl Iterator<Item = StoreId> {
        self.neighbours.iter().filter(|(_, neighbour)| !neighbour.silent).map(|(store, _)| *store)
    }

    /// Returns whether another store has last reported that it cannot reach PD.
    pub(super) fn reports_lacking_pd(&self, store: StoreId) -> bool {
        self.neighbours.get(&store).is_some_and(|neighbour| neighbour.lacks_pd)
    }

    /// Returns whether all other stores have enough disk space. Every proposal calls this, so it must stay cheap.
    pub(super) fn all_have_room(&self) -> bool {
        self.full.is_empty()
    }

    /// Returns the other stores whose free disk space is below their reserve.
    pub(super) fn full(&self) -> Arc<BTreeSet<StoreId>> {
        Arc::clone(&self.full)
    }

    /// Returns whether a store is known to have damaged files.
    pub(super) fn is_damaged(&self, store: StoreId) -> bool {
        self.damaged.contains(&store)
    }

    /// Records whether a store has damaged files.
    pub(super) fn set_damaged(&mut self, store: StoreId, is_damaged: bool) {
        if is_damaged {
            self.damaged.insert(store);
        } else {
            self.damaged.remove(&store);
        }
    }

    /// Records another store's heartbeat. Returns whether that store is new or has restarted.
    fn on_heartbeat(&mut self, now: Instant, beat: wire::StoreBeat) -> bool {
        let (store, room) = (StoreId(beat.store_id), beat.room());
        let neighbour =
            RemoteStore { boot_id: beat.boot_id, last_heartbeat: now, silent: false, room, lacks_pd: beat.lacks_pd };
        let before = self.neighbours.insert(store, neighbour);
        self.set_damaged(store, beat.damaged);
        if (room != DiskRoom::Enough) != self.full.contains(&store) {
            let full = Arc::make_mut(&mut self.full);
            if room == DiskRoom::Enough {
                full.remove(&store)
            } else {
                full.insert(store)
            };
        }
        before.is_none_or(|before| before.boot_id != beat.boot_id)
    }

    /// Stores that have fallen silent since the last call.
    fn fallen_silent(&mut self, now: Instant, election: Duration) -> Vec<StoreId> {
        let mut fallen = Vec::new();
        for (store, neighbour) in &mut self.neighbours {
            if !neighbour.silent && now.since(neighbour.last_heartbeat) >= election {
                neighbour.silent = true;
                fallen.push(*store);
            }
        }
        fallen
    }
}

impl StoreCore {
    /// Detects silent stores and sends this store's own heartbeats. Call it every tick.
    pub(super) fn tick_heartbeats(&mut self, now: Instant, out: &mut Outbox) {
        let election = self.config.election_timeout();
        for store in self.beats.fallen_silent(now, election) {
            self.lost_store(now, store);
        }
        self.beats.ticks += 1;
        if !self.beats.ticks.is_multiple_of(self.config.heartbeat_ticks) || now.since(self.beats.synced) >= election {
            return;
        }
        if self.beats.ticks.is_multiple_of(self.config.election_ticks) || self.beats.targets.is_empty() {
            let own_store = self.config.store;
            let peers = self.replicas.values().flat_map(|replica| replica.region().peers.iter());
            self.beats.targets = peers.map(|peer| peer.store).filter(|store| *store != own_store).collect();
        }
        let beat = wire::StoreBeat {
            store_id: self.config.store.0,
            boot_id: self.config.boot_id,
            room: self.room as i32,
            lacks_pd: self.beats.lacks_pd,
            damaged: self.beats.is_damaged(self.config.store),
        };
        let message = wire::RaftMessage { beat: Some(beat), ..wire::RaftMessage::default() };
        out.messages.extend(self.beats.targets.iter().map(|store| (*store, message.clone())));
    }

    /// Records whether this store cannot reach PD although its peers can.
    pub(super) fn set_lacks_pd(&mut self, lacks_pd: bool) {
        let store = self.config.store.0;
        match lacks_pd {
            true => tracing::warn!(store, "PD answers other stores but not this one: they lead in its place"),
            false => tracing::info!(store, "the store may lead again"),
        }
        self.beats.lacks_pd = lacks_pd && !self.config.has(Planted::LeadWithoutPd);
    }

    /// Handles another store's heartbeat, and wakes the affected hibernating regions if that store has restarted.
    pub(super) fn heard_beat(&mut self, now: Instant, beat: wire::StoreBeat) {
        if self.beats.on_heartbeat(now, beat) {
            self.lost_store(now, StoreId(beat.store_id));
        }
    }

    fn lost_store(&mut self, now: Instant, store: StoreId) {
        if self.config.has(Planted::SleepThroughRestart) {
            return;
        }
        for (region, replica) in &mut self.replicas {
            if replica.lost_store(now, store, |store| self.beats.is_store_alive(store)) {
                self.dirty.insert(*region);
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
        let (mut beats, election) = (StoreLiveness::new(at(0)), Duration::from_millis(1000));
        let beat = |boot_id| wire::StoreBeat { store_id: 2, boot_id, ..Default::default() };
        assert!(beats.on_heartbeat(at(0), beat(7)), "it was not known");
        assert!(!beats.on_heartbeat(at(900), beat(7)) && beats.is_store_alive(StoreId(2)));
        assert!(beats.fallen_silent(at(1800), election).is_empty());
        assert_eq!(beats.fallen_silent(at(1900), election), [StoreId(2)]);
        assert!(beats.fallen_silent(at(2000), election).is_empty() && !beats.is_store_alive(StoreId(2)));
        assert!(!beats.on_heartbeat(at(2100), beat(7)) && beats.is_store_alive(StoreId(2)));
        assert!(beats.on_heartbeat(at(2200), beat(8)), "another process");
    }
}
