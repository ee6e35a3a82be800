//! A cache of each table's compiled expression, partial and inverted indexes, so that a table descriptor's expressions
//! are compiled only once.

use std::sync::{Arc, LazyLock};

use catalog::{Table, descriptor::IndexEntryKind, user_types};

use crate::{codec::IndexCodec, descriptor_cache::DescriptorCache};

/// Returns the codecs of a table's expression, partial and inverted indexes, except those that store no entries.
pub fn of(table: &Table) -> Vec<Arc<IndexCodec>> {
    static COMPILED: LazyLock<DescriptorCache<Vec<Arc<IndexCodec>>>> = LazyLock::new(DescriptorCache::default);
    if table.expression_indexes.is_empty() {
        return Vec::new();
    }
    let stored = table.expression_indexes.iter().filter(|index| index.entries != IndexEntryKind::None);
    let compile = || stored.map(|index| Arc::new(IndexCodec::of_expressions(table, index))).collect();
    COMPILED.get(table, || user_types::with_table(table, compile)).to_vec()
}
