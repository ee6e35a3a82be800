//! The hierarchy of the indexes of partitioned tables. Pure logic, without I/O.

use crate::{CatalogSnapshot, TableDescriptor, descriptor::index_links::IndexLink};

/// Returns the indexes of a partition that are attached to indexes of its parent. Empty for any other table.
pub fn index_links(catalog: &CatalogSnapshot, table: &TableDescriptor) -> Vec<IndexLink> {
    let Some(parent) = catalog.partitioned(table.id) else { return Vec::new() };
    let mut links = table.stored_index_links().unwrap_or_default();
    let index_ids = table.index_ids();
    let above = parent.index_ids();
    links.retain(|link| index_ids.contains(&link.own) && above.contains(&link.above));
    links
}

/// Returns an index and all indexes that are attached to it at any depth, each as the ids of its table and itself.
pub fn index_tree(catalog: &CatalogSnapshot, table: &TableDescriptor, index: u32) -> Vec<(u32, u32)> {
    let mut tree = vec![(table.id, index)];
    for partition in table.family.children.iter().filter_map(|id| catalog.by_id(*id)) {
        if let Some(link) = index_links(catalog, partition).into_iter().find(|link| link.above == index) {
            tree.extend(index_tree(catalog, partition, link.own));
        }
    }
    tree
}
