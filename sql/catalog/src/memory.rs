//! What the catalog of a database takes in memory. Pure logic, without I/O.
//!
//! The size of a descriptor is an estimate that follows from its record alone. It includes what is derived on first
//! use, such as parse trees. So every node comes to the same sum, also after a restart, and no later use can outgrow
//! what DDL was allowed to create.
//!
//! Each version of a descriptor is counted for as long as any snapshot has it: the newest, that of a transaction, of a
//! session's temporary objects, of the past, or an old one that a plan holds.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use pg::ObjectKind;

use crate::{ObjectDescriptor, TableDescriptor, error::SqlResult};

/// A descriptor without its texts: its entries in the snapshot's maps, its owner, and the rows derived from it.
const OBJECT_BYTES: usize = 1_500;
const TABLE_BYTES: usize = 4_000;
pub(crate) const SEQUENCE_BYTES: usize = 1_500;
/// A column in its descriptor and in the rows derived from that.
const COLUMN_BYTES: usize = 400;
/// An index or a constraint.
const PART_BYTES: usize = 600;
/// An element of one of a table's lists, such as a column of an index or a partition.
const ENTRY_BYTES: usize = 64;
/// A text of up to this length is taken to have a tree of this many bytes for each of its own.
const SHORT_TEXT_BYTES: usize = 256;
const TREE_BYTES_PER_BYTE: usize = 32;
/// A catalog of up to this size is loaded however full the node is, so that a small database can always be opened.
const GUARANTEED_BYTES: usize = 4 << 20;
/// Beyond that, a load asks for room each time that it has grown by this many bytes.
const CHECK_STEP_BYTES: usize = 1 << 20;

/// A function that fails if a catalog of this many bytes may not grow further.
type RoomCheck = fn(usize) -> SqlResult<()>;

static ROOM_CHECK: OnceLock<RoomCheck> = OnceLock::new();

/// Installs the check of the process's memory. Only the first call has an effect. Without one, no load is refused.
pub fn install_room_check(check: RoomCheck) {
    ROOM_CHECK.get_or_init(|| check);
}

/// Fails with 53200 if a catalog that has grown from `before` to `after` bytes may not be loaded further.
pub(crate) fn check_load(before: usize, after: usize) -> SqlResult<()> {
    let is_due = after > GUARANTEED_BYTES && after / CHECK_STEP_BYTES > before / CHECK_STEP_BYTES;
    ROOM_CHECK.get().filter(|_| is_due).map_or(Ok(()), |check| check(after))
}

/// Goes by lengths and counts, because every change of a table asks for it several times.
pub(crate) fn table_bytes(table: &TableDescriptor) -> usize {
    let family = &table.family;
    let index_columns: usize = table.indexes.iter().map(|index| index.columns.len()).sum();
    let parts = table.indexes.len() + table.expression_indexes.len() + table.foreign_keys.len() + table.checks.len();
    let entries = index_columns + family.annotations.len() + family.children.len() + family.referrers.len();

    let missing_values = table.columns.iter().filter_map(|column| column.missing.as_ref()).map(Bytes::len);
    let index_texts = table.expression_indexes.iter().map(|index| &index.definition);
    let bounds = family.partition.iter().map(|partition| &partition.bound);
    let texts = family.annotations.values().chain(index_texts).chain(bounds).map(String::len);
    let text_bytes: usize = missing_values.chain(texts).sum();

    let trees: usize = table.expressions().map(tree_bytes).sum();
    TABLE_BYTES
        + table.columns.len() * COLUMN_BYTES
        + parts * PART_BYTES
        + entries * ENTRY_BYTES
        + 2 * text_bytes
        + trees
}

/// Estimates the memory of stored SQL once it is parsed. Only a long text is worth counting its tokens.
fn tree_bytes(text: &str) -> usize {
    if text.len() <= SHORT_TEXT_BYTES { text.len() * TREE_BYTES_PER_BYTE } else { pg::parse_tree_bytes(text) }
}

pub(crate) fn object_bytes(object: &ObjectDescriptor) -> usize {
    let has_trees =
        object.kind.has_sql_definition() && !matches!(object.kind, ObjectKind::Note | ObjectKind::Extension);
    // Of a comment, the definition keeps only a copy of the text.
    let derived_bytes = |text: &String| if text.starts_with("COMMENT") { text.len() } else { tree_bytes(text) };
    let trees: usize = object.statements.iter().filter(|_| has_trees).map(derived_bytes).sum();

    let texts = [&object.statements, &object.path, &object.others].into_iter().flatten();
    let text_bytes: usize = texts.map(|text| size_of::<String>() + text.len()).sum();
    let property_bytes = object.properties.as_ref().map_or(0, |properties| 2 * properties.encoded_len());
    OBJECT_BYTES + text_bytes + property_bytes + trees
}

/// The bytes of all versions of a database's descriptors that are in memory. Clones share the sum.
#[derive(Clone, Debug, Default)]
pub(crate) struct VersionsInMemory(Arc<AtomicUsize>);

impl VersionsInMemory {
    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub(crate) fn add(&self, bytes: usize) -> CountedVersion {
        self.0.fetch_add(bytes, Relaxed);
        CountedVersion { versions: self.clone(), bytes }
    }
}

/// Counts one version of a descriptor until it is dropped.
#[derive(Debug)]
pub(crate) struct CountedVersion {
    versions: VersionsInMemory,
    pub(crate) bytes: usize,
}

impl Drop for CountedVersion {
    fn drop(&mut self) {
        self.versions.0.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CatalogSnapshot;

    fn comment(id: u32, bytes: usize) -> Arc<ObjectDescriptor> {
        let note = ObjectDescriptor::with_properties(id, ObjectKind::Note, String::new(), None);
        Arc::new(ObjectDescriptor { statements: vec!["x".repeat(bytes)], ..note })
    }

    #[test]
    fn a_version_counts_while_any_snapshot_has_it() {
        let megabytes = |catalog: &CatalogSnapshot| {
            [catalog.memory_bytes(), catalog.memory_bytes_of_all_versions()].map(|bytes| bytes / 1_000_000)
        };
        let mut catalog = CatalogSnapshot::default();
        catalog.put_object(comment(20_000, 1_000_000));
        let old = catalog.clone();
        assert_eq!(megabytes(&catalog), [1, 1]);

        catalog.put_object(comment(20_000, 2_000_000));
        assert_eq!(megabytes(&catalog), [2, 3]);
        drop(old);
        assert_eq!(megabytes(&catalog), [2, 2]);

        catalog.remove_object(20_000);
        assert_eq!(catalog.memory_bytes(), 0);
    }
}
