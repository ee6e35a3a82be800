//! What ALTER COLUMN TYPE does to the definitions of the indexes that read the column.
//!
//! PostgreSQL drops those indexes and creates them again. So their columns get the present names. The index of a
//! partitioned table becomes valid, and each partition gets a plain copy of it, with a generated name. Here the entries
//! are converted with the rows, so a partition's index is only built again if it differs from such a copy.

use std::sync::Arc;

use analyzer::ddl::{AlterAction, ColumnAction};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    dependency::{index_links, index_tree},
    descriptor::{PRIMARY_INDEX, index_links::IndexLink},
    error::SqlResult,
    oids,
};
use futures::future::BoxFuture;
use system::{functions::index_parameters, objects::user_objects::read_note};

use super::expression_index;
use crate::{
    PendingDdl, index, object,
    partition::{
        DdlScope, check_keys,
        partition_index::{add_link, clone_parent_index, current_table, find_index, name_of_copy, set_incomplete},
    },
    table::alter,
};

/// Renews the indexes of the table `id` and of its descendants that read a column whose type `actions` have changed.
pub(crate) async fn run(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    id: u32,
    actions: &[AlterAction],
) -> SqlResult<()> {
    let columns = Vec::from_iter(actions.iter().filter_map(|action| match action {
        AlterAction::AlterColumn(name, ColumnAction::SetType { .. }) => Some(name.as_str()),
        _ => None,
    }));

    let before = Arc::clone(&pending.catalog);
    let mut roots = Vec::new();
    let members = before.descendants(id);
    for table in members.iter().copied() {
        let links = index_links(&before, table);
        for index_id in table.index_ids().into_iter().filter(|index_id| reads_any_column(table, *index_id, &columns)) {
            if table.annotation(AnnotationKind::IndexColumnNames, index_id).is_some() {
                let now = current_table(pending, table.id)?;
                pending.update(&now, |new| new.annotate(AnnotationKind::IndexColumnNames, index_id, None));
            }
            if table.family.partitioned_by.is_some() && links.iter().all(|link| link.own != index_id) {
                roots.push((table, index_id));
            }
        }
    }

    for (root, above) in roots.iter().copied() {
        let mut dropped = Vec::new();
        for (partition, index_id) in index_tree(&before, root, above).into_iter().skip(1) {
            let is_orphan = before.partitioned(partition).is_some_and(|parent| dropped.contains(&parent.id));
            if reset_partition_index(pending, partition, index_id, root, above, is_orphan)? {
                dropped.push(partition);
            }
        }
    }

    for (root, above) in roots.iter().copied() {
        recreate_on_partitions(scope, pending, root.id, above).await?;
    }

    if !roots.is_empty() {
        for table in members {
            object::follow(pending, table)?;
        }
    }
    Ok(())
}

/// Returns whether the index `id` reads one of these columns.
fn reads_any_column(table: &TableDescriptor, id: u32, columns: &[&str]) -> bool {
    let Some(index) = find_index(table, id) else { return false };
    let is_named = |name: &String| columns.contains(&name.as_str());
    let mut texts = index.on_expressions.into_iter().flat_map(|expression_index| {
        expression_index.keys.iter().map(|key| &key.expr).chain(&expression_index.predicate)
    });
    index.columns.iter().any(|column| column.number != 0 && is_named(&column.name))
        || texts.any(|text| table.read_by(text).into_iter().any(|at| is_named(&table.columns[at].name)))
}

/// Returns the object id of each comment on the index or constraint of `table` that has this oid.
fn comments(catalog: &CatalogSnapshot, table: &TableDescriptor, oid: u32) -> Vec<u32> {
    let all = catalog.users_of(table.id).filter_map(|note| Some((note.id, read_note(note)?)));
    all.filter(|(_, comment)| comment.subject.oid == oid).map(|(id, _)| id).collect()
}

/// Returns what may differ between an index and those attached to it: the order of each key, and the parameters.
fn partition_options(table: &TableDescriptor, id: u32) -> Option<(Vec<[bool; 2]>, Vec<String>)> {
    let index = find_index(table, id)?;
    let keys = index.columns.iter().filter_map(|column| column.key.as_ref());
    let parameters = index
        .on_expressions
        .map_or_else(|| index_parameters(table, index.oid), |expression_index| expression_index.clauses().parameters);
    Some((keys.map(|key| [key.descending, key.nulls_first]).collect(), parameters))
}

/// Takes from the index `index_id` of a partition its name and all that a copy of the index `above` of `root` would
/// lack. Drops it if it is invalid, has other options or has lost its parent (`is_orphan`), unless a constraint needs
/// it or one below it. Returns whether it was dropped.
fn reset_partition_index(
    pending: &mut PendingDdl,
    partition: u32,
    index_id: u32,
    root: &TableDescriptor,
    above: u32,
    is_orphan: bool,
) -> SqlResult<bool> {
    let catalog = Arc::clone(&pending.catalog);
    let table = current_table(pending, partition)?;
    let Some(name) = find_index(&table, index_id).map(|index| index.name.to_owned()) else { return Ok(false) };

    let oid = oids::index(&table, index_id);
    for subject in [oid, oids::key_constraint(&table, index_id)] {
        for id in comments(&catalog, &table, subject) {
            pending.drop_object(id);
        }
    }

    let is_needed = |(id, index_id): (u32, u32)| {
        let is_referenced =
            |table: &Table| catalog.keys_on(table).iter().any(|(_, key)| (key.parent, key.index) == (id, index_id));
        catalog.by_id(id).is_some_and(|table| table.is_key_index(index_id) || is_referenced(table))
    };
    let differs = is_orphan
        || !table.is_valid_index(index_id)
        || partition_options(&table, index_id) != partition_options(root, above);
    if differs && !index_tree(&catalog, &table, index_id).into_iter().any(is_needed) {
        if table.indexes.iter().any(|index| index.id == index_id) {
            index::remove(pending, &table, index_id)
        } else {
            expression_index::remove(pending, &table, &name)
        }
        return Ok(true);
    }

    let parameters =
        |id: u32| if id == PRIMARY_INDEX { AnnotationKind::KeyParameters } else { AnnotationKind::Parameters };
    pending.update(&table, |new| {
        new.annotate(parameters(index_id), index_id, root.annotation(parameters(above), above).map(str::to_owned));
        new.annotate(AnnotationKind::IndexStatistics, oid, None);
        new.annotate(AnnotationKind::InheritedIndex, index_id, Some(String::new()));
        // As after DROP INDEX, the replica identity stays USING INDEX, without an index.
        for (kind, none) in [(AnnotationKind::Cluster, None), (AnnotationKind::ReplicaIdentity, Some("i".to_owned()))] {
            if table.annotation(kind, WHOLE) == Some(oid.to_string().as_str()) {
                new.annotate(kind, WHOLE, none);
            }
        }
    });

    // No name in SQL has a NUL, so the placeholder is free.
    let table = current_table(pending, partition)?;
    alter::rename_relation(pending, &table, &name, &format!("\0{oid}"))?;
    Ok(false)
}

/// Gives each partition below `parent` a copy of the index `above`, or a generated name for the one that it has kept.
fn recreate_on_partitions<'a>(
    scope: DdlScope<'a>,
    pending: &'a mut PendingDdl,
    parent: u32,
    above: u32,
) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        let parent = current_table(pending, parent)?;
        for id in parent.family.children.iter().copied() {
            let table = current_table(pending, id)?;
            let index_id = match rename_copy(pending, &table, &parent, above)? {
                Some(index_id) => index_id,
                None => {
                    let index_id = Box::pin(clone_parent_index(scope, pending, &table, &parent, above)).await?;
                    check_keys(pending, id)?;
                    let table = current_table(pending, id)?;
                    add_link(pending, &table, IndexLink { own: index_id, above }, true);
                    index_id
                }
            };
            recreate_on_partitions(scope, pending, id, index_id).await?;
        }

        if parent.annotation(AnnotationKind::IncompleteIndex, above).is_some() {
            let parent = current_table(pending, parent.id)?;
            set_incomplete(pending, &parent, above, false);
        }
        Ok(())
    })
}

/// If `table` still has an index for the index `above` of `parent`, gives it a generated name and returns its id.
fn rename_copy(pending: &mut PendingDdl, table: &Table, parent: &Table, above: u32) -> SqlResult<Option<u32>> {
    let link = index_links(&pending.catalog, table).into_iter().find(|link| link.above == above);
    let old = link.and_then(|link| find_index(table, link.own));
    if let Some((old, name)) = old.zip(name_of_copy(&pending.catalog, table, parent, above)) {
        alter::rename_relation(pending, table, old.name, &name)?;
    }
    Ok(link.map(|link| link.own))
}
