//! Allocates ids that are never reused.
//!
//! Each allocation persists the advanced counter before its ids are handed out. Ids are not reserved in batches,
//! because requests (for a new table or store) are rare, and batches would leave gaps. If the outcome of the write is
//! unknown, those ids are skipped.

use proto::keyspace::FIRST_USER_TABLE;

/// The maximum number of ids in one request.
pub const MAX_COUNT: u32 = 1 << 20;

/// The independent id sequences. The discriminants are part of persisted keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sequence {
    /// Ids that PD's clients request, for tables and the like.
    Callers = 0,
    /// Ids of stores, regions and peers.
    Cluster = 1,
}

/// The next id of each sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NextIds {
    next_client_id: u64,
    next_cluster_object_id: u64,
}

impl NextIds {
    /// Restores the counters from their persisted values. `founded` is the largest id assigned at cluster creation.
    pub fn restore(callers: Option<u64>, cluster: Option<u64>, founded: u64) -> Self {
        NextIds {
            next_client_id: callers.unwrap_or(u64::from(FIRST_USER_TABLE)),
            next_cluster_object_id: cluster.unwrap_or(0).max(founded + 1),
        }
    }
    /// Takes `count` ids. Returns the first one and the sequence's new next id, which must be persisted before the ids
    /// are handed out. Returns `None` if the sequence would overflow.
    pub fn take(&mut self, sequence: Sequence, count: u32) -> Option<(u64, u64)> {
        let next = match sequence {
            Sequence::Callers => &mut self.next_client_id,
            Sequence::Cluster => &mut self.next_cluster_object_id,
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
}
