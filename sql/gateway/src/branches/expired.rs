//! What a branch's job may delete or skip, because it was dropped and its past has expired. Pure logic.
//!
//! The sweep of dropped data leaves a branch's tables and their sources alone, so the job frees them itself:
//!
//! - A dropped source that no other branch has claimed is *moved*: its keys go as soon as they are filled. So a database
//!   that has replaced its template needs no room for a second copy.
//! - A dropped table or index of the branch is deleted, and not filled.

use std::collections::BTreeSet;

use bytes::Bytes;
use catalog::{
    database::{BranchOrigin, TableOrigin},
    garbage::Garbage,
};
use kv::{FillKind, TableClaims};
use proto::{
    KeyRange,
    keyspace::{SQL_KEYSPACE, TABLE_PREFIX_LEN, index_range, table_range},
};

/// The storage whose drop lies below the GC safe point, and the claims on it.
#[derive(Default)]
pub(super) struct ExpiredStorage {
    pub garbage: BTreeSet<Garbage>,
    pub claims: TableClaims,
}

/// Returns the keys of a table's source behind and between the indexes that it had at the branch's time.
fn unread_keys_of_source(table: &TableOrigin) -> impl Iterator<Item = KeyRange> {
    let source = table.source_storage_id;
    let indexes = table.indexes.iter().map(move |index| index_range(SQL_KEYSPACE, source, *index));
    let next_starts = indexes.clone().skip(1).map(|keys| keys.start).chain([table_range(SQL_KEYSPACE, source).end]);
    indexes.zip(next_starts).map(|(keys, next)| KeyRange::new(keys.end, next)).filter(|keys| !keys.is_empty())
}

impl ExpiredStorage {
    fn is_moved(&self, table: &TableOrigin) -> bool {
        let source = table.source_storage_id;
        self.garbage.contains(&Garbage::Storage(source)) && self.claims.count(source) == 1
    }

    fn is_dropped(&self, table: &TableOrigin, index: u32) -> bool {
        self.garbage.contains(&Garbage::Storage(table.storage_id))
            || self.garbage.contains(&Garbage::Index(table.storage_id, index))
    }

    /// Returns the keys that remain to be filled from `position` on, index by index.
    pub(super) fn remaining_fills(&self, origin: &BranchOrigin, position: &[u8]) -> Vec<(KeyRange, FillKind)> {
        let ahead = KeyRange::new(Bytes::copy_from_slice(position), Bytes::new());
        let mut fills = Vec::new();
        for table in &origin.tables {
            let kind = if self.is_moved(table) { FillKind::Move } else { FillKind::Copy };
            for index in table.indexes.iter().filter(|index| !self.is_dropped(table, **index)) {
                let keys = index_range(SQL_KEYSPACE, table.storage_id, *index).intersect(&ahead);
                fills.extend(keys.map(|keys| (keys, kind)));
            }
        }
        fills
    }

    /// Returns the keys that nobody needs once the branch is filled up to `position`.
    pub(super) fn unneeded_keys(&self, origin: &BranchOrigin, position: &[u8]) -> Vec<KeyRange> {
        let mut unneeded = Vec::new();
        for table in &origin.tables {
            let whole = Garbage::Storage(table.storage_id);
            let indexes = Garbage::Index(table.storage_id, 0)..=Garbage::Index(table.storage_id, u32::MAX);
            let dropped = self.garbage.get(&whole).into_iter().chain(self.garbage.range(indexes));
            unneeded.extend(dropped.map(|garbage| garbage.keys()));
            if !self.is_moved(table) {
                continue;
            }

            let own = whole.keys();
            let source = table_range(SQL_KEYSPACE, table.source_storage_id);
            if self.garbage.contains(&whole) || *position >= *own.end {
                unneeded.push(source);
                continue;
            }

            unneeded.extend(unread_keys_of_source(table));
            if *position > *own.start {
                let end = [&source.start[..], &position[TABLE_PREFIX_LEN..]].concat();
                unneeded.push(KeyRange::new(source.start, end));
            }
        }
        unneeded
    }
}

#[cfg(test)]
mod tests {
    use proto::wire::ServiceSafePoint;

    use super::*;

    fn index(table: u64, index: u32) -> KeyRange {
        index_range(SQL_KEYSPACE, table, index)
    }

    #[test]
    fn only_a_dropped_source_that_no_other_branch_needs_is_moved() {
        let table = |id| TableOrigin { storage_id: id, source_storage_id: id - 100, indexes: vec![0, 5] };
        let origin = BranchOrigin { tables: [201, 202, 203, 204].map(table).into(), ..BranchOrigin::default() };
        let claim = |tables: &[u64]| ServiceSafePoint { tables: tables.to_vec(), ..ServiceSafePoint::default() };
        let expired = ExpiredStorage {
            garbage: [101, 102, 104, 204].map(Garbage::Storage).into_iter().chain([Garbage::Index(203, 5)]).collect(),
            claims: TableClaims::new(&[claim(&[101, 102, 103, 104]), claim(&[102])]),
        };

        let position = index(201, 5).start;
        let copies = [index(202, 0), index(202, 5), index(203, 0)].map(|keys| (keys, FillKind::Copy));
        let fills = expired.remaining_fills(&origin, &position);
        assert_eq!(fills[0], (index(201, 5), FillKind::Move));
        assert_eq!(fills[1..], copies);

        let whole = |table| table_range(SQL_KEYSPACE, table);
        let moved = KeyRange::new(whole(101).start, index(101, 5).start);
        let unread = [
            KeyRange::new(index(101, 1).start, index(101, 5).start),
            KeyRange::new(index(101, 6).start, whole(101).end),
        ];
        let dropped = [index(203, 5), whole(204), whole(104)];
        assert_eq!(expired.unneeded_keys(&origin, &[]), [&unread[..], &dropped[..]].concat());
        assert_eq!(expired.unneeded_keys(&origin, &position), [&unread[..], &[moved][..], &dropped[..]].concat());
        assert_eq!(expired.unneeded_keys(&origin, &index(203, 0).start), [&[whole(101)][..], &dropped[..]].concat());
    }
}
