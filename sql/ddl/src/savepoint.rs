//! ROLLBACK TO for schema changes, and for the rows of tables that other transactions cannot see yet.
//!
//! A savepoint keeps the transaction's pending schema changes, and ROLLBACK TO restores them. Rows are written through
//! the transaction's buffer, which has its own savepoints, also if the transaction has created their table.
//!
//! Only a bulk load goes past the buffer, and nothing undoes it. So it may only fill storage that is newer than all
//! savepoints. ROLLBACK TO deletes such storage as a whole (`gateway::garbage`), with any write of a failed statement
//! that arrives late. Storage that a savepoint may still need is kept until the transaction ends.

use std::collections::BTreeSet;

use super::PendingDdl;

impl PendingDdl {
    /// Returns the data to delete on a rollback to the earlier state `kept_pending`: the storage ids (key prefixes) of
    /// the tables created since, and the indexes built since on existing tables.
    pub fn made_since(&self, kept_pending: Option<&PendingDdl>) -> (Vec<u64>, Vec<(u64, u32)>) {
        let all = |pending: &PendingDdl| -> BTreeSet<u64> {
            pending.unpublished.iter().chain(&pending.discarded).copied().collect()
        };
        let all_indexes =
            |pending: &PendingDdl| [&pending.unpublished_indexes[..], &pending.discarded_indexes].concat();
        let (storage, indexes) = kept_pending.map(|saved| (all(saved), all_indexes(saved))).unwrap_or_default();
        let index = |index: &(u64, u32)| !indexes.contains(index);
        (all(self).difference(&storage).copied().collect(), all_indexes(self).into_iter().filter(index).collect())
    }
}
