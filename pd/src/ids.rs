//! Allocates ids that are never reused.
//!
//! Each allocation persists the advanced counter before its ids are handed out. Ids are not reserved in batches,
//! because requests (for a new table or store) are rare, and batches would leave gaps. If the outcome of the write is
//! unknown, those ids are skipped.

use proto::{StoreId, keyspace::FIRST_USER_TABLE};

/// The maximum number of ids in one request.
pub const MAX_COUNT: u32 = 1 << 20;

/// The independent id sequences. The discriminants are part of persisted keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sequence {
    /// Ids that PD's clients request, for tables and the like.
    Callers = 0,
    /// Ids of regions and peers.
    Cluster = 1,
    /// Ids of stores.
    Stores = 2,
}

/// The next id of each sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextIds {
    next_client_id: u64,
    next_cluster_object_id: u64,
    next_store_id: u64,
}

impl NextIds {
    /// Restores the counters from their persisted values. `founded` is the largest id assigned at cluster creation.
    pub fn restore(callers: Option<u64>, cluster: Option<u64>, founded: u64) -> Self {
        NextIds {
            next_client_id: callers.unwrap_or(FIRST_USER_TABLE),
            next_cluster_object_id: cluster.unwrap_or(0).max(founded + 1),
            next_store_id: 1,
        }
    }

    /// Restores the counter of stores from its persisted value. `largest` is the largest id of a registered store.
    pub fn with_stores(self, stores: Option<u64>, largest: u64) -> Self {
        NextIds { next_store_id: stores.unwrap_or(0).max(largest + 1), ..self }
    }

    /// Like [`Self::take`], for one store. It skips the ids that would give its sessions the process ids of one of the
    /// `live_stores`, of which there must be fewer than [`StoreId::PID_PREFIXES`].
    pub fn take_store(&mut self, live_stores: &[StoreId]) -> Option<(u64, u64)> {
        loop {
            let (id, next) = self.take(Sequence::Stores, 1)?;
            if live_stores.iter().all(|store| store.pid_prefix() != StoreId(id).pid_prefix()) {
                return Some((id, next));
            }
        }
    }

    /// Takes `count` ids. Returns the first one and the sequence's new next id, which must be persisted before the ids
    /// are handed out. Returns `None` if the sequence would overflow.
    pub fn take(&mut self, sequence: Sequence, count: u32) -> Option<(u64, u64)> {
        let next = match sequence {
            Sequence::Callers => &mut self.next_client_id,
            Sequence::Cluster => &mut self.next_cluster_object_id,
            Sequence::Stores => &mut self.next_store_id,
        };
        let first = *next;
        *next = first.checked_add(u64::from(count))?;
        Some((first, *next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_are_dense_separate_and_start_above_what_exists() {
        let mut ids = NextIds::restore(None, None, 17);
        assert_eq!(ids.take(Sequence::Callers, 2), Some((100, 102)));
        assert_eq!(ids.take(Sequence::Cluster, 1), Some((18, 19)));
        assert_eq!(ids.take(Sequence::Callers, 1), Some((102, 103)));
        let mut again = NextIds::restore(Some(103), Some(19), 17);
        assert_eq!(again.take(Sequence::Callers, 1), Some((103, 104)));
        assert_eq!(NextIds::restore(Some(u64::MAX), None, 0).take(Sequence::Callers, 1), None);
    }

    #[test]
    fn stores_have_their_own_ids_and_process_ids() {
        let live_stores = [1, 2, 4].map(StoreId);
        let mut ids = NextIds::restore(None, Some(1_025), 17).with_stores(None, 4);
        assert_eq!(ids.take_store(&live_stores), Some((5, 6)));

        let mut old_ids = ids.with_stores(Some(1_025), 1_024);
        assert_eq!(old_ids.take_store(&live_stores), Some((1_027, 1_028)));
        assert_eq!(old_ids.take_store(&live_stores), Some((1_029, 1_030)));
    }
}
