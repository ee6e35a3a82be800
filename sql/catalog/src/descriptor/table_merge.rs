//! A three-way merge of concurrent changes to one table. A table's descriptor includes its indexes, and the table locks
//! let several transactions create indexes at once. Pure logic, without I/O.

use std::collections::BTreeSet;

use crate::{
    TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    descriptor::relationships::TableRelationships,
    role::merge::{merge_lists, merge_maps},
};

/// Merges two concurrent changes of a table, `ours` and `theirs`, which both started from `base`. Returns a descriptor
/// whose version is above both.
///
/// Returns `None` unless both sides have changed only indexes, annotations or the list of referencing tables, and
/// different ones. An index that one side has built would not fit any other change of the other side.
pub(crate) fn merge(
    base: &TableDescriptor,
    ours: &TableDescriptor,
    theirs: &TableDescriptor,
) -> Option<TableDescriptor> {
    let sides = [base, ours, theirs];
    let rest = without_merged_parts(base);
    if [ours, theirs].into_iter().any(|side| without_merged_parts(side) != rest) {
        return None;
    }

    let annotations = sides.map(|side| {
        let mut side = side.clone();
        side.annotate(AnnotationKind::IndexLinks, WHOLE, None);
        side.family.annotations
    });
    let mut merged = TableDescriptor {
        version: ours.version.max(theirs.version) + 1,
        indexes: merge_lists(sides.map(|side| &side.indexes[..]), |index| index.id)?,
        expression_indexes: merge_lists(sides.map(|side| &side.expression_indexes[..]), |index| index.id)?,
        family: TableRelationships {
            referrers: merge_lists(sides.map(|side| &side.family.referrers[..]), |id| *id)?,
            annotations: merge_maps(annotations.each_ref())?,
            parts: merge_maps(sides.map(|side| &side.family.parts))?,
            ..ours.family.clone()
        },
        ..rest
    };

    let links = sides.map(TableDescriptor::stored_index_links);
    if links.iter().any(Option::is_some) {
        let lists = links.each_ref().map(|link_list| link_list.as_deref().unwrap_or(&[]));
        merged.store_index_links(&merge_lists(lists, |link| link.own)?);
    }

    let mut names = BTreeSet::new();
    let has_distinct_names = merged.relation_names().all(|name| names.insert(name.clone()));
    has_distinct_names.then_some(merged)
}

/// Returns the parts of a descriptor that neither side of a merge may have changed.
fn without_merged_parts(table: &TableDescriptor) -> TableDescriptor {
    let (referrers, annotations, parts, callable) = Default::default();
    let family = TableRelationships { referrers, annotations, parts, callable, ..table.family.clone() };
    TableDescriptor { version: 0, indexes: Vec::new(), expression_indexes: Vec::new(), family, ..table.clone() }
}
