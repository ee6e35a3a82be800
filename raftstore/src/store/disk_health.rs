//! Handles a disk that is full, hangs or has damaged files: the store moves its leaders away and reports its state.
//!
//! ```text
//!   free          ▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁ reserve ▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁▁ a quarter of it ▁▁▁▁▁▁▁▁▁▁▁▁▁▁ 0
//!                 normal operation     │ transfers its leaders, PD's     │ stops appending, like
//!                                      │ region first; accepts no        │ a silent peer
//!                                      │ leadership and no snapshot      │
//! ```
//!
//! The reserve lets a nearly full store keep appending as a follower. A region accepts writes while most of its voters
//! have free space above their reserve. PD's region is tiny and essential, so it accepts writes even when they do not.
//! So does any region for a batch that asks for the reserve, or for its upper half (`Batch::fullest_disk`).
//!
//! If no other store can lead (all disks are full, or the others are dead), the store keeps its leaders, so that reads
//! continue. In an election it lets the other voters campaign first.
//!
//! A state engine that is behind has levels of the same kind, which [`crate::debt`] defines.

use std::time::Duration;

use proto::{
    PD_REGION, PeerRole, RegionId, StoreId,
    wire::{DiskRoom, RegionError},
};
use tracing::{info, warn};

use super::StoreCore;
use crate::{
    apply::is_expensive_to_apply,
    clock::Instant,
    debt::{APPENDS_STOP_DEBT, LARGE_WRITES_STOP_DEBT, StoreDebts},
    effect::ProposeRequest,
    region::membership,
};

/// The store stops appending to its Raft log when only a quarter of `StoreConfig::disk_reserve` is free. That last part
/// is needed to flush the memtables.
const DISK_RESERVE_DIVISOR_TO_STOP_LOG: u64 = 4;
/// Below half of `StoreConfig::disk_reserve`, the rest is kept for the writes that make room.
const DISK_RESERVE_DIVISOR_TO_LOW_RESERVE: u64 = 2;
/// A store that was short of disk space counts as recovered only once it is an eighth of its disk reserve above the
/// threshold. This hysteresis keeps leaders from moving back and forth.
const DISK_SPACE_HYSTERESIS_DIVISOR: u64 = 8;
/// The backoff suggested to a client while the leadership moves to another store.
const LEADER_TRANSFER_BACKOFF_MS: u64 = 20;
/// The maximum number of leader transfers that a store with a full or hanging disk starts per tick. It may lead
/// thousands of regions, and each transfer causes an election on another store.
const MAX_LEADER_TRANSFERS_PER_TICK: usize = 100;

/// Returns the disk space level for `free` bytes, with hysteresis relative to the level `before`.
fn disk_space_level(before: DiskRoom, free: u64, reserve: u64) -> DiskRoom {
    let threshold =
        |limit: u64, was_below: bool| if was_below { limit + reserve / DISK_SPACE_HYSTERESIS_DIVISOR } else { limit };
    if free < threshold(reserve / DISK_RESERVE_DIVISOR_TO_STOP_LOG, before == DiskRoom::None) {
        DiskRoom::None
    } else if free < threshold(reserve / DISK_RESERVE_DIVISOR_TO_LOW_RESERVE, before >= DiskRoom::LowReserve) {
        DiskRoom::LowReserve
    } else if free < threshold(reserve, before != DiskRoom::Enough) {
        DiskRoom::Reserve
    } else {
        DiskRoom::Enough
    }
}

impl StoreCore {
    /// Updates the disk space level from a new measurement of the free bytes.
    pub(super) fn update_disk_space(&mut self, free: u64) {
        let reserve = self.config.disk_reserve;
        let room = disk_space_level(self.disk_space, free, reserve);
        if room == self.disk_space {
            return;
        }
        self.disk_space = room;

        let store = self.config.store.0;
        let free_mib = free >> 20;
        let reserve_mib = reserve >> 20;
        match room {
            DiskRoom::Enough => info!(store, free_mib, reserve_mib, "the disk has room again: the store may lead"),
            DiskRoom::Reserve | DiskRoom::LowReserve => warn!(
                store,
                free_mib, reserve_mib, "THE DISK IS FULL but for its reserve: other stores lead until there is room"
            ),
            DiskRoom::None => {
                warn!(store, free_mib, reserve_mib, "THE DISK IS FULL: the store appends nothing until there is room")
            }
        }
    }

    /// Returns the error with which a proposal is refused for lack of disk space, if any. It is `DiskFull` if at least
    /// half of the region's voters are short of space. It is `ServerBusy` if only this leader is full, because the
    /// leadership is about to move to another store.
    pub(super) fn disk_full_error(&self, region: RegionId, fullest_disk: DiskRoom) -> Option<RegionError> {
        if self.disk_space == DiskRoom::Enough && self.store_liveness.all_have_disk_space() {
            return None;
        }

        // PD's region may use the reserve. The levels are ordered from `Enough` to `None`.
        let fullest_allowed = if region == PD_REGION { DiskRoom::LowReserve } else { fullest_disk };
        let peers = &self.replicas.get(&region)?.region().peers;
        let voters = membership::incoming_voters(peers).filter_map(|id| peers.iter().find(|peer| peer.id == id));
        let stores: Vec<_> = voters.map(|peer| peer.store).collect();
        let full_stores: Vec<_> = stores
            .iter()
            .filter(|store| self.disk_space_of(**store) > fullest_allowed)
            .map(StoreId::to_string)
            .collect();

        if full_stores.len() * 2 >= stores.len() {
            let message =
                format!("{region}: no room on the disk of {}; free some and writes go on", full_stores.join(", "));
            return Some(RegionError::disk_full(message));
        }
        (self.disk_space == DiskRoom::None)
            .then(|| RegionError::server_busy("the leader's disk", LEADER_TRANSFER_BACKOFF_MS))
    }

    /// Collects the debts of this store and its peers, and returns them if they have changed. Call it every tick.
    pub(super) fn update_debts(&mut self) -> Option<StoreDebts> {
        let own_debt = (self.config.store, self.store_liveness.own_debt);
        let debts = StoreDebts::new(self.store_liveness.debts_of_live_stores().chain([own_debt]));
        if debts == self.debts {
            return None;
        }

        self.debts = debts.clone();
        Some(debts)
    }

    /// Returns whether the stores of a proposal's region are too far behind to take it.
    pub(super) fn is_refused_for_debt(&self, request: &ProposeRequest) -> bool {
        if self.debts.is_empty() {
            return false;
        }

        // A follower's own refusal tells the caller who leads.
        let region = request.target.region;
        let Some(replica) = self.replicas.get(&region).filter(|replica| replica.is_leader()) else { return false };
        let debt = self.debts.of_region(replica.region(), self.config.store);
        debt.refuses(region, request.fullest_disk, || is_expensive_to_apply(&request.ops, request.bytes))
    }

    /// Returns whether this store takes no more entries of a region, for a full disk or for its debt.
    pub(super) fn refuses_appends(&self, region: RegionId) -> bool {
        self.disk_space == DiskRoom::None || (self.store_liveness.own_debt >= APPENDS_STOP_DEBT && region != PD_REGION)
    }

    fn disk_space_of(&self, store: StoreId) -> DiskRoom {
        if store == self.config.store { self.disk_space } else { self.store_liveness.disk_space_of(store) }
    }

    /// Returns whether this store is fit to lead regions: it reaches PD, and its disk has space and no damage, and does
    /// not hang. A hang is a Raft log sync that has been pending for an election timeout.
    pub(super) fn is_fit_to_lead(&self, now: Instant) -> bool {
        let sync_wait =
            self.in_flight_log_writes.oldest_sync_started_at().map_or(Duration::ZERO, |since| now.since(since));
        self.leadership_refusal_reason(self.config.store).is_none() && sync_wait < self.config.election_timeout()
    }

    /// Returns why a store takes no leadership, if that is so.
    pub(super) fn leadership_refusal_reason(&self, store: StoreId) -> Option<String> {
        if let Some(defect) = self.disk_unfit_reason(store) {
            return Some(format!("the disk of {store} {defect}: it takes no leadership"));
        }
        let lacks_pd = if store == self.config.store {
            self.store_liveness.is_pd_unreachable
        } else {
            self.store_liveness.has_store_lost_pd(store)
        };
        lacks_pd.then(|| format!("{store} cannot reach PD: it takes no leadership"))
    }

    /// Returns what keeps a store's disk from serving a leader, if anything.
    pub(super) fn disk_unfit_reason(&self, store: StoreId) -> Option<&'static str> {
        if self.store_liveness.is_damaged(store) {
            return Some("has a damaged file");
        }
        (self.disk_space_of(store) != DiskRoom::Enough).then_some("is below its reserve")
    }

    /// Transfers the leadership of a region whose data this store cannot read. If all other voters are damaged too,
    /// the leadership goes to them in the order of their store ids, until it reaches one whose copy is good.
    pub(super) fn evict_leader_if_data_damaged(&mut self, now: Instant, region: RegionId) {
        let Some(replica) = self.replicas.get(&region).filter(|replica| replica.is_leader()) else { return };

        let own_store = self.config.store;
        let voters = replica.region().peers.iter().filter(|peer| peer.role == PeerRole::Voter).map(|peer| peer.store);
        let mut candidates =
            Vec::from_iter(voters.filter(|store| *store != own_store && self.store_liveness.is_store_alive(*store)));
        // Healthy stores come first. Among equals, the order starts after this store's id and wraps around.
        candidates.sort_by_key(|store| (self.disk_unfit_reason(*store).is_some(), *store < own_store, *store));

        let Some(replica) = self.replica_mut_noting_output(region) else { return };
        for candidate in candidates {
            if replica.resign_leadership(now, |store| store == candidate) {
                break;
            }
        }
    }

    /// Transfers this store's leaders to healthy stores if it is not fit to lead, or if its debt alone stops their
    /// large writes. Call it every tick.
    pub(super) fn evict_leaders_if_unfit(&mut self, now: Instant) {
        let is_fit = self.is_fit_to_lead(now);
        if is_fit && self.store_liveness.own_debt < LARGE_WRITES_STOP_DEBT {
            return;
        }

        let fit_stores = Vec::from_iter(
            self.store_liveness.live_stores().filter(|store| self.leadership_refusal_reason(*store).is_none()),
        );
        let own_store = self.config.store;
        let debts = &self.debts;

        // Replicas are visited in order of region id, so PD's region (id 1) is transferred first.
        let mut transfers = 0;
        for (region, replica) in &mut self.replicas {
            if transfers == MAX_LEADER_TRANSFERS_PER_TICK {
                break;
            }
            if !replica.is_leader() {
                continue;
            }

            let is_better = |store: &StoreId| !is_fit || debts.should_hand_over(replica.region(), own_store, *store);
            let successors = Vec::from_iter(fit_stores.iter().copied().filter(is_better));
            if !successors.is_empty() && replica.resign_leadership(now, |store| successors.contains(&store)) {
                self.regions_with_output.insert(*region);
                transfers += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_takes_part_again_with_some_room_to_spare() {
        let free_bytes = [600, 500, 540, 580, 500, 120, 180, 200, 300, 330, 260, 250, 600];
        let mut room = DiskRoom::Enough;
        let levels = free_bytes.map(|free| {
            room = disk_space_level(room, free, 512);
            room as i32
        });
        assert_eq!(levels, [0, 1, 1, 0, 1, 3, 3, 2, 2, 1, 1, 2, 0]);
    }
}
