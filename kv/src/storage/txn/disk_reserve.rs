//! Decides which writes may use the reserve of nearly full disks, as TiKV's `DiskFullOpt` does. Pure logic.
//!
//! ```text
//!   no reserve       new rows and values, bulk loads, and the rollback of a write that was refused
//!   its upper half   deletions and locks of rows, notifications, advisory locks
//!   all of it        the catalog, the end of a transaction that has locks, and the deletion of garbage
//! ```
//!
//! Applications repeat the writes of the second kind without end, and a deleted row first takes more space. So they
//! must leave room for DROP and TRUNCATE, and for PD, without which nothing can be read.

use proto::{
    Batch, Timestamp,
    keyspace::{self, ADVISORY_LOCKS_TABLE, FIRST_USER_TABLE, NAMESPACES_KEYSPACE, NOTIFICATIONS_TABLE, SQL_KEYSPACE},
    wire::{DiskRoom, MutationKind, PrewriteRequest, op::Kind},
};

use super::sorted_writes::SortedWrite;
use crate::{SortedRun, storage::codec};

/// Returns the fullest disks that still take a prewrite. `sorted_rows` are its parsed sorted writes.
pub fn fullest_disk_for_prewrite(request: &PrewriteRequest, sorted_rows: &SortedRun) -> DiskRoom {
    let mutations = request.mutations.iter().map(|mutation| (&mutation.key[..], mutation.kind()));
    let kind_of = |write: &[u8]| SortedWrite::decode(write).map_or(MutationKind::Put, |write| write.kind);
    let sorted_writes = sorted_rows.rows().map(|(key, write)| (key, kind_of(write)));

    let mut fullest_disk = DiskRoom::LowReserve;
    for (key, kind) in mutations.chain(sorted_writes) {
        fullest_disk = fullest_disk.min(fullest_disk_for_write(key, kind));
        if fullest_disk == DiskRoom::Enough {
            break;
        }
    }
    fullest_disk
}

fn fullest_disk_for_write(key: &[u8], kind: MutationKind) -> DiskRoom {
    let adds_value = matches!(kind, MutationKind::Put | MutationKind::Insert);
    match keyspace::split_prefix(key) {
        Some((SQL_KEYSPACE, ADVISORY_LOCKS_TABLE | NOTIFICATIONS_TABLE, ..)) => DiskRoom::Reserve,
        Some((SQL_KEYSPACE, table, ..)) if table < FIRST_USER_TABLE => DiskRoom::LowReserve,
        Some((NAMESPACES_KEYSPACE, ..)) => DiskRoom::LowReserve,
        _ if adds_value => DiskRoom::Enough,
        _ => DiskRoom::Reserve,
    }
}

/// Returns whether `batch` only adds rollback records of the transaction `start_ts`, and so removes none of its locks.
/// Each refused write is followed by such a batch, so clients that try again would use the reserve up.
pub fn has_only_rollback_records(batch: &Batch, start_ts: Timestamp) -> bool {
    let is_rollback_key = |key: &[u8]| codec::split_versioned(key).is_some_and(|(_, ts)| ts == start_ts);
    batch.ops.iter().all(|op| matches!(&op.kind, Some(Kind::Put(put)) if is_rollback_key(&put.key)))
}

#[cfg(test)]
mod tests {
    use proto::{Cf, keyspace::index_prefix, wire::Mutation};

    use super::*;

    fn fullest_disk(writes: &[(u64, MutationKind)]) -> DiskRoom {
        let mutation = |&(table, kind): &(u64, MutationKind)| Mutation {
            kind: kind as i32,
            key: index_prefix(SQL_KEYSPACE, table, 0),
            ..Default::default()
        };
        let request = PrewriteRequest { mutations: writes.iter().map(mutation).collect(), ..Default::default() };
        fullest_disk_for_prewrite(&request, &SortedRun::default())
    }

    #[test]
    fn the_least_privileged_write_of_a_prewrite_decides() {
        let catalog = (1, MutationKind::Put);
        let deletion = (FIRST_USER_TABLE, MutationKind::Delete);

        assert_eq!(fullest_disk(&[catalog]), DiskRoom::LowReserve);
        assert_eq!(fullest_disk(&[catalog, deletion]), DiskRoom::Reserve);
        assert_eq!(fullest_disk(&[(NOTIFICATIONS_TABLE, MutationKind::Put)]), DiskRoom::Reserve);
        assert_eq!(fullest_disk(&[catalog, deletion, (FIRST_USER_TABLE, MutationKind::Insert)]), DiskRoom::Enough);
    }

    #[test]
    fn a_rollback_that_removes_a_lock_is_told_from_one_that_finds_none() {
        let key = index_prefix(SQL_KEYSPACE, FIRST_USER_TABLE, 0);
        let mut batch = Batch::default();
        crate::storage::txn::outcome::put_rollback_record(&mut batch, &key, Timestamp(7));
        assert!(has_only_rollback_records(&batch, Timestamp(7)));

        batch.delete(Cf::Lock, key);
        assert!(!has_only_rollback_records(&batch, Timestamp(7)));
    }
}
