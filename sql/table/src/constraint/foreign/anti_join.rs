//! Finds the rows of a whole table that have no parent, by a hash anti join in bounded memory.
//!
//! ```text
//!   child's values ─► among the parents' values? ─ no ─► looked up recently? ─ no ─► look-up in the parent's index
//! ```
//!
//! The hash tables compare stored bytes, and can only prove that a parent exists. The look-up decides all else, such as
//! collations, casts and MATCH FULL. So the parents need not fit into memory, and they are read only in proportion to
//! the children: a small table does not pay for a scan of a large parent.

use std::hash::BuildHasher;

use catalog::{CatalogSnapshot, ForeignKeyDescriptor, Table, error::SqlResult, types::Datum};
use hashbrown::{DefaultHashBuilder, HashTable};
use kv::Txn;

use super::{needs_parent, orphans};
use crate::{codec::row, read::full_scan::FullScan};

/// How many parent rows are scanned for each child row. That many cost about as much as one look-up.
const PARENTS_PER_CHILD: usize = 8;
/// The number of child rows up to which no parents are scanned.
const FEW_CHILDREN: usize = 256;
/// The memory from which a set of values is full, in bytes.
const SET_BYTES: usize = 32 << 20;

/// A set of byte strings that lie in one buffer.
#[derive(Default)]
pub(super) struct ValueSet {
    hasher: DefaultHashBuilder,
    /// The start and the end of each value in `bytes`.
    extents: HashTable<(u32, u32)>,
    bytes: Vec<u8>,
}

impl ValueSet {
    pub fn contains(&self, value: &[u8]) -> bool {
        let is_equal = |(start, end): &(u32, u32)| self.bytes[*start as usize..*end as usize] == *value;
        self.extents.find(self.hasher.hash_one(value), is_equal).is_some()
    }

    /// Adds a value that is not in the set.
    pub fn insert(&mut self, value: &[u8]) {
        let extent = (self.bytes.len() as u32, (self.bytes.len() + value.len()) as u32);
        self.bytes.extend_from_slice(value);
        let hash = |(start, end): &(u32, u32)| self.hasher.hash_one(&self.bytes[*start as usize..*end as usize]);
        self.extents.insert_unique(hash(&extent), extent, hash);
    }

    pub fn is_full(&self) -> bool {
        self.bytes.len() + self.extents.allocation_size() >= SET_BYTES
    }
}

/// Encodes a row's values in `columns` as they are stored. That form is the same for integers of all widths.
fn encode<'a>(values: &[Datum], columns: &[usize], out: &'a mut Vec<u8>) -> &'a [u8] {
    out.clear();
    columns.iter().zip(0..).for_each(|(at, id)| row::push(id, &values[*at], out));
    out
}

/// The validation of one foreign key. It takes no locks.
pub struct AntiJoin<'a> {
    txn: &'a Txn,
    catalog: &'a CatalogSnapshot,
    child: &'a Table,
    parent: &'a Table,
    key: &'a ForeignKeyDescriptor,
    zone: &'a pg::Zone,
    /// The unfinished scans of the parent or its partitions, each with the positions of the referenced columns.
    parent_scans: Vec<(FullScan, Vec<usize>)>,
    parent_rows: usize,
    child_rows: usize,
    parent_values: ValueSet,
    recent_lookups: ValueSet,
}

impl<'a> AntiJoin<'a> {
    /// Prepares to check rows of `child` against the parent rows that `txn` sees, in the session's time `zone`.
    pub fn new(
        txn: &'a Txn,
        catalog: &'a CatalogSnapshot,
        child: &'a Table,
        parent: &'a Table,
        key: &'a ForeignKeyDescriptor,
        zone: &'a pg::Zone,
    ) -> SqlResult<Self> {
        let mut parent_scans = Vec::new();
        for (holder, within) in catalog.holders(key)?.into_iter().rev() {
            let has_same_form = key.columns.iter().zip(&within.referenced).all(|(from, to)| {
                let from = child.columns[*from].column_type;
                let to = holder.columns[*to].column_type;
                from == to || (from.pg_type.is_integer() && to.pg_type.is_integer())
            });
            if has_same_form {
                parent_scans.push((FullScan::new(txn, holder, &within.referenced, false), within.referenced.clone()));
            }
        }

        Ok(Self {
            txn,
            catalog,
            child,
            parent,
            key,
            zone,
            parent_scans,
            parent_rows: 0,
            child_rows: 0,
            parent_values: ValueSet::default(),
            recent_lookups: ValueSet::default(),
        })
    }

    /// Returns the foreign key values of the first row without a parent in the current batch of `children`, which has
    /// `rows` rows. Once it has returned such values, the join must not be used again.
    pub async fn first_orphan(&mut self, children: &mut FullScan, rows: usize) -> SqlResult<Option<Vec<Datum>>> {
        self.child_rows += rows;
        self.scan_parents().await?;
        if self.recent_lookups.is_full() {
            self.recent_lookups = ValueSet::default();
        }

        let key = self.key;
        let mut buffer = Vec::new();
        let mut lookups = Vec::new();
        let width = key.columns.iter().max().map_or(0, |last| last + 1);
        children.for_each_row(&mut |_, row| {
            let values = encode(row, &key.columns, &mut buffer);
            if !self.parent_values.contains(values)
                && needs_parent(key, key.columns.iter().map(|at| &row[*at]))
                && !self.recent_lookups.contains(values)
            {
                self.recent_lookups.insert(values);
                lookups.push(row[..width].to_vec());
            }
            Ok(())
        })?;

        let txn = self.txn;
        Ok(orphans(|_| txn, self.catalog, self.child, self.parent, key, &lookups, self.zone).await?.into_iter().next())
    }

    async fn scan_parents(&mut self) -> SqlResult<()> {
        let mut buffer = Vec::new();
        while self.parent_rows < self.child_rows.saturating_sub(FEW_CHILDREN) * PARENTS_PER_CHILD
            && !self.parent_values.is_full()
            && let Some((scan, columns)) = self.parent_scans.last_mut()
        {
            let Some(rows) = scan.next_batch().await? else {
                self.parent_scans.pop();
                continue;
            };
            self.parent_rows += rows;
            scan.for_each_row(&mut |_, row| {
                if columns.iter().all(|at| !row[*at].is_null()) {
                    self.parent_values.insert(encode(row, columns, &mut buffer));
                }
                Ok(())
            })?;
        }
        Ok(())
    }
}
