//! Reads a system table by key.
//!
//! ```text
//!   keys ── lookup ──▶ ids of descriptors ── in batches ──▶ Selection ──▶ rows
//!        └─ index ───▶ built-in rows, which the process builds once
//! ```
//!
//! Rows are built when a scan asks for them, with its session's search path. A large scan streams, and leaves its
//! batches for the next one ([`recent_batches`]). A scan that starts again keeps its batches, as far as the memory pool
//! allows.

mod lookup;
mod selection;

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, OnceLock},
};

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    system_table::{Lookup, RowBatch, ScanHost, SystemSource, SystemTable, recent_batches},
};
use pg::{ObjectKind, Value};

pub(crate) use self::selection::{GENERAL, Selection, rows_in, sort_by_age};
use crate::{access::privileges, reader::StoredData};

/// The number of descriptors whose rows are built together.
const BATCH_DESCRIPTORS: usize = 128;
/// The rows of a lookup of at least this many descriptors are kept for later scans. Smaller ones would only displace them.
const LARGE_SCAN_DESCRIPTORS: usize = 8;

/// The descriptors that may have rows in a system table.
#[derive(Clone, Copy)]
pub(crate) enum Population {
    /// All tables, sequences and objects.
    Everything,
    Tables,
    /// The objects that may have rows of the class with this oid.
    Objects(u32),
    OfKind(ObjectKind),
    Schemas,
    Roles,
    Databases,
}

impl Population {
    /// Returns the ids of the whole population, in the order of a scan.
    fn ids(self, snapshot: &CatalogSnapshot) -> Vec<u32> {
        let of_kind = |kind| snapshot.of_kind(kind).map(|object| object.id);
        let mut other_ids: Vec<u32> = match self {
            Population::Everything => {
                let sequences = snapshot.sequences().map(|sequence| sequence.id);
                let objects = snapshot.objects().map(|object| object.id);
                sequences.chain(objects).collect()
            }
            Population::Tables => Vec::new(),
            Population::Objects(class) => snapshot.objects_with(class).collect(),
            Population::OfKind(kind) => of_kind(kind).collect(),
            Population::Schemas => of_kind(ObjectKind::Schema).chain(of_kind(ObjectKind::TemporarySchema)).collect(),
            Population::Roles => snapshot.roles().iter().map(|role| role.oid).collect(),
            Population::Databases => snapshot.databases().map(|database| database.id).collect(),
        };
        sort_by_age(&mut other_ids, |id| *id);

        let mut ids = vec![GENERAL];
        if matches!(self, Population::Everything | Population::Tables) {
            ids.extend(snapshot.tables().map(|table| table.id));
        }
        ids.extend(other_ids);
        ids
    }
}

/// Rows that are the same in every database, apart from their privileges.
pub(crate) struct BuiltinRows {
    build: fn() -> SystemTable,
    table: OnceLock<Arc<SystemTable>>,
}

impl BuiltinRows {
    pub const fn new(build: fn() -> SystemTable) -> Self {
        BuiltinRows { build, table: OnceLock::new() }
    }

    fn table(&self) -> Arc<SystemTable> {
        Arc::clone(self.table.get_or_init(|| Arc::new((self.build)())))
    }
}

pub(crate) type BuildRows = fn(&mut SystemTable, Selection<'_>) -> SqlResult<()>;

/// A system table with [keys](catalog::system_table::keys).
pub(crate) struct KeyedTable {
    pub name: &'static str,
    pub population: Population,
    pub build: BuildRows,
    pub builtin: Option<BuiltinRows>,
}

/// The source of the rows of a [`KeyedTable`] for one scan.
pub(crate) struct KeyedSource {
    table: &'static KeyedTable,
    snapshot: Arc<CatalogSnapshot>,
    /// The rows that belong to no descriptor, which a lookup returns first.
    fixed_tables: Vec<Arc<SystemTable>>,
    stored_data: Option<StoredData>,
    /// The ids of the table's whole population, once a lookup has needed them.
    all_ids: Option<Arc<[u32]>>,
    lookup_count: usize,
    cache: BatchCache,
    cursor: Cursor,
}

/// What remains of the current lookup.
#[derive(Default)]
struct Cursor {
    /// The most selective key.
    key: Option<(String, Vec<Value>)>,
    /// Indexes into the source's `fixed_tables`.
    fixed_tables: Range<usize>,
    ids: Arc<[u32]>,
    next_id: usize,
}

/// The rows that a scan has built, by the ids of their descriptors.
#[derive(Default)]
struct BatchCache {
    batches: BTreeMap<Vec<u32>, Arc<SystemTable>>,
    bytes: usize,
    /// The last batch that is not in `batches`. Successive lookups often have the same key.
    last: Option<(Vec<u32>, Arc<SystemTable>)>,
}

impl BatchCache {
    fn get(&self, ids: &[u32]) -> Option<Arc<SystemTable>> {
        let last = self.last.as_ref().filter(|(last_ids, _)| last_ids == ids).map(|(_, rows)| rows);
        last.or_else(|| self.batches.get(ids)).cloned()
    }
}

impl KeyedSource {
    pub fn new(table: &'static KeyedTable, snapshot: &Arc<CatalogSnapshot>) -> Self {
        KeyedSource {
            table,
            snapshot: Arc::clone(snapshot),
            fixed_tables: Vec::from_iter(table.builtin.as_ref().map(BuiltinRows::table)),
            stored_data: None,
            all_ids: None,
            lookup_count: 0,
            cache: BatchCache::default(),
            cursor: Cursor::default(),
        }
    }

    /// Adds rows that belong to no descriptor.
    pub fn add_fixed_rows(&mut self, rows: Arc<SystemTable>) {
        self.fixed_tables.push(rows);
    }

    pub fn add_builtin_rows(&mut self, rows: &BuiltinRows) {
        self.add_fixed_rows(rows.table());
    }

    /// Makes the source complete each batch with data that is not in the catalog.
    pub fn set_stored_data(&mut self, data: StoredData) {
        self.stored_data = Some(data);
    }

    /// Returns the key by which the rows of a batch are picked.
    fn key(&self) -> Option<(&str, &[Value])> {
        self.cursor.key.as_ref().map(|(column, values)| (column.as_str(), values.as_slice()))
    }

    fn fixed_batch(&self, rows: Arc<SystemTable>) -> RowBatch {
        // The shared rows do not have this database's owners.
        let batch = RowBatch::matching(rows, self.key().filter(|(column, _)| !column.ends_with("owner")));
        if !privileges::are_changed(&self.snapshot, self.table.name, &batch) {
            return batch;
        }

        let mut copy = SystemTable::of(catalog::name::PG_CATALOG, self.table.name);
        copy.extend(batch.rows().cloned().collect());
        privileges::fill(&self.snapshot, self.table.name, &mut copy);
        RowBatch::matching(Arc::new(copy), None)
    }

    /// Returns the rows of `ids`, a batch of the current lookup.
    fn build(&self, ids: &[u32], host: &dyn ScanHost) -> SqlResult<Arc<SystemTable>> {
        let selection = Selection { snapshot: &self.snapshot, ids };
        let build = || {
            let mut rows = SystemTable::of(catalog::name::PG_CATALOG, self.table.name);
            crate::with_catalog(&self.snapshot, || (self.table.build)(&mut rows, selection))?;
            privileges::fill(&self.snapshot, self.table.name, &mut rows);
            SqlResult::Ok(rows)
        };

        let mut rows = if self.cursor.ids.len() >= LARGE_SCAN_DESCRIPTORS {
            // Some builders show a default in place of what fails. An interrupt must not leave that for later scans.
            recent_batches::get_or_build(&self.snapshot, self.table.name, ids, || pg::interrupt::shielded(build))?
        } else {
            Arc::new(build()?)
        };

        if let Some(data) = &self.stored_data {
            data.fill(Arc::make_mut(&mut rows), selection, host)?;
        }
        Ok(rows)
    }
}

impl SystemSource for KeyedSource {
    fn start(&mut self, lookup: Lookup<'_>) {
        let ids = match lookup::descriptors(&self.snapshot, self.table.name, &lookup) {
            Some(ids) => ids.into(),
            None => Arc::clone(self.all_ids.get_or_insert_with(|| self.table.population.ids(&self.snapshot).into())),
        };

        let key = lookup.keys.into_iter().next().map(|(column, values)| (column.to_owned(), values));
        self.cursor = Cursor { key, fixed_tables: 0..self.fixed_tables.len(), ids, next_id: 0 };
        self.lookup_count += 1;
    }

    fn next_batch(&mut self, host: &mut dyn ScanHost) -> SqlResult<Option<RowBatch>> {
        if let Some(index) = self.cursor.fixed_tables.next() {
            return Ok(Some(self.fixed_batch(Arc::clone(&self.fixed_tables[index]))));
        }

        let all_ids = Arc::clone(&self.cursor.ids);
        let Some(ids) = all_ids[self.cursor.next_id..].chunks(BATCH_DESCRIPTORS).next() else { return Ok(None) };
        self.cursor.next_id += ids.len();
        if let Some(rows) = self.cache.get(ids) {
            return Ok(Some(RowBatch::matching(rows, self.key())));
        }

        let rows = self.build(ids, host)?;
        if self.lookup_count > 1
            && let total_bytes = self.cache.bytes + rows.bytes()
            && host.try_reserve(total_bytes)
        {
            self.cache.batches.insert(ids.to_vec(), Arc::clone(&rows));
            self.cache.bytes = total_bytes;
        } else {
            self.cache.last = Some((ids.to_vec(), Arc::clone(&rows)));
        }

        let batch = RowBatch::matching(rows, self.key());
        let discarded_rows = batch.positions.as_ref().map_or(0, |kept| batch.table.rows().len() - kept.len());
        Ok(Some(RowBatch { discarded_rows, ..batch }))
    }
}
