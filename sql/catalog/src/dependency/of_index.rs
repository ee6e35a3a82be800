//! The hierarchy of the indexes of partitioned tables. Pure logic, without I/O.

use crate::{
    CatalogSnapshot, TableDescriptor,
    descriptor::{PRIMARY_INDEX, index_links::IndexLink},
};

/// Returns the indexes of a partition that are attached to indexes of its parent. Empty for any other table.
pub fn index_links(catalog: &CatalogSnapshot, table: &TableDescriptor) -> Vec<IndexLink> {
    let Some(parent) = catalog.partitioned(table.id) else { return Vec::new() };
    let mut links = table.stored_index_links().unwrap_or_else(|| match_by_definition(table, parent));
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

/// Pairs each index of `parent` with the first free index of the same definition, for a partition without recorded
/// links.
fn match_by_definition(table: &TableDescriptor, parent: &TableDescriptor) -> Vec<IndexLink> {
    let mut links = vec![IndexLink { own: PRIMARY_INDEX, above: PRIMARY_INDEX }];
    let is_free = |links: &[IndexLink], id: u32| links.iter().all(|link| link.own != id);
    for above in &parent.indexes {
        let index = table.indexes.iter().find(|index| index.is_like(table, parent, above) && is_free(&links, index.id));
        links.extend(index.map(|partition_index| IndexLink { own: partition_index.id, above: above.id }));
    }
    for above in &parent.expression_indexes {
        let index = table.expression_indexes.iter().find(|index| index.is_like(above) && is_free(&links, index.id));
        links.extend(index.map(|partition_index| IndexLink { own: partition_index.id, above: above.id }));
    }
    links
}
