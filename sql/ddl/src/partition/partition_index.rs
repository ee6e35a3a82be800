//! Indexes of partitioned tables (PostgreSQL manual, 5.11.2.2).
//!
//! Each partition records which of its indexes are attached to those of its parent ([`index_links`]). An index of a
//! partitioned table is valid once every partition has a valid index attached to it.

use std::sync::Arc;

use analyzer::ddl::{Constraint, CreateIndex};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::Class,
    annotation::AnnotationKind,
    dependency::index_links,
    descriptor::{PRIMARY_INDEX, index_links::IndexLink},
    error::{SqlError, SqlResult, SqlState, sql_bail},
    indexes::{self, Index},
    name::RelationName,
    oids,
};
use futures::future::BoxFuture;

use super::DdlScope;
use crate::{PendingDdl, constraint, index, partition, table::definition};

/// Why a partition needs an index for one of its parent's.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IndexCloneReason {
    /// The parent's index is new. An invalid index of the partition will do, and makes the parent's invalid.
    NewIndex,
    /// The partition was just created, with copies of the parent's indexes.
    NewPartition,
    /// An existing table is being attached.
    Attach,
}

pub(crate) fn current_table(pending: &PendingDdl, id: u32) -> SqlResult<Table> {
    pending.catalog.by_id(id).cloned().ok_or_else(|| SqlError::internal(format!("table {id} has gone")))
}

pub(crate) fn find_index(table: &TableDescriptor, id: u32) -> Option<Index<'_>> {
    indexes::of(table).find(|index| index.oid == oids::index(table, id))
}

/// Returns whether two indexes have the same definition. As in PostgreSQL, their sort orders may differ.
fn has_same_definition(index: &Index<'_>, above: &Index<'_>) -> bool {
    let shape = |index: &Index<'_>| {
        let columns = index.columns.iter().map(|column| {
            let class = column.key.as_ref().map(|key| key.class.as_ref().map(|class| class.name.clone()));
            ((column.number != 0).then(|| column.name.clone()), class)
        });
        (index.method, index.unique, index.nulls_distinct, index.immediate, Vec::from_iter(columns))
    };
    let expressions = |index: &Index<'_>| {
        let keys =
            index.on_expressions.into_iter().flat_map(|expression_index| &expression_index.keys).zip(&index.columns);
        let computed = keys.filter(|(_, column)| column.number == 0).map(|(key, _)| key.expr.clone());
        Vec::from_iter(
            computed.chain(index.on_expressions.and_then(|expression_index| expression_index.predicate.clone())),
        )
    };

    let ours = expressions(index);
    let theirs = expressions(above);
    shape(index) == shape(above)
        && index.on_expressions.and_then(|expression_index| expression_index.exclusion.as_ref())
            == above.on_expressions.and_then(|expression_index| expression_index.exclusion.as_ref())
        && ours.len() == theirs.len()
        && ours.iter().zip(&theirs).all(|(one, other)| pg::binding::same_expression(one, other))
}

/// Returns whether the index `link.own` of `table` has the definition of the index `link.above` of `parent`.
fn matches_parent_index(table: &TableDescriptor, parent: &TableDescriptor, link: IndexLink) -> bool {
    let pair = find_index(table, link.own).zip(find_index(parent, link.above));
    pair.is_some_and(|(index, above)| has_same_definition(&index, &above))
}

/// Returns the name of a key column of the primary key `above` that allows NULL in the partition `table`.
fn nullable_key_column(table: &TableDescriptor, parent: &TableDescriptor, above: u32) -> Option<String> {
    let key = find_index(parent, above).filter(|index| index.primary)?;
    let is_nullable = |name: &&String| table.position(name).is_some_and(|at| table.columns[at].nullable);
    key.key_names().find(is_nullable).cloned()
}

pub(crate) fn set_incomplete(pending: &mut PendingDdl, table: &Table, index: u32, is_incomplete: bool) {
    pending.update(table, |new| new.annotate(AnnotationKind::IncompleteIndex, index, is_incomplete.then(String::new)));
}

/// Records one more link of a partition. `is_copy` says that its index was made for the parent's.
pub(crate) fn add_link(pending: &mut PendingDdl, table: &Table, link: IndexLink, is_copy: bool) {
    let mut links = index_links(&pending.catalog, table);
    links.push(link);
    pending.update(table, |new| {
        new.store_index_links(&links);
        if is_copy {
            new.annotate(AnnotationKind::InheritedIndex, link.own, Some(String::new()));
        }
    });
}

/// Runs CREATE INDEX. Returns a notice for the client, if there is one.
pub async fn create(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    create: &CreateIndex,
) -> SqlResult<Option<SqlError>> {
    let table =
        pending.catalog.relation(&create.table).ok().cloned().filter(|table| table.family.partitioned_by.is_some());
    let Some(table) = table else { return index::create(scope.gateway, pending, create, scope.transaction).await };
    if create.concurrently && !table.is_temporary() {
        sql_bail!(FEATURE_NOT_SUPPORTED, "cannot create index on partitioned table \"{}\" concurrently", table.name);
    }

    let create = CreateIndex { concurrently: false, ..create.clone() };
    let notice = index::create(scope.gateway, pending, &create, scope.transaction).await?;
    propagate_new_indexes(scope, pending, &table, create.only).await?;
    Ok(notice)
}

/// Gives the partitions of a table an index for each one that the table did not have as `before`. With `only` they get
/// none, and the new indexes are invalid.
pub(crate) fn propagate_new_indexes<'a>(
    scope: DdlScope<'a>,
    pending: &'a mut PendingDdl,
    before: &'a TableDescriptor,
    only: bool,
) -> BoxFuture<'a, SqlResult<()>> {
    Box::pin(async move {
        let old = before.index_ids();
        let mut added = current_table(pending, before.id)?.index_ids();
        added.retain(|id| !old.contains(id));
        if added.is_empty() || before.family.partitioned_by.is_none() {
            return Ok(());
        }

        partition::check_keys(pending, before.id)?;
        // A new primary key has the id of a dropped one, but must not take over its `relhassubclass`.
        if added.contains(&PRIMARY_INDEX) {
            let table = current_table(pending, before.id)?;
            pending.update(&table, |new| new.annotate(AnnotationKind::FormerIndexChild, PRIMARY_INDEX, None));
        }

        let mut incomplete = Vec::new();
        for id in before.family.children.clone() {
            for above in added.clone() {
                let is_valid = !only
                    && attach_or_create_index(scope, pending, id, before.id, above, IndexCloneReason::NewIndex).await?;
                if !is_valid && !incomplete.contains(&above) {
                    incomplete.push(above);
                }
            }
        }

        for index in incomplete {
            let table = current_table(pending, before.id)?;
            set_incomplete(pending, &table, index, true);
        }
        Ok(())
    })
}

/// Gives a table that has just become a partition of `parent` an index for each of the parent's.
pub(crate) async fn inherit_indexes(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    table: u32,
    parent: u32,
    reason: IndexCloneReason,
) -> SqlResult<()> {
    let partition = current_table(pending, table)?;
    pending.update(&partition, |new| new.store_index_links(&[]));

    let indexes = current_table(pending, parent)?.index_ids();
    for above in indexes {
        attach_or_create_index(scope, pending, table, parent, above, reason).await?;
    }
    Ok(())
}

/// Attaches a fitting index of a partition to the index `above` of its parent, and creates one if there is none.
/// Returns whether the attached index is valid.
async fn attach_or_create_index(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    table: u32,
    parent: u32,
    above: u32,
    reason: IndexCloneReason,
) -> SqlResult<bool> {
    let table = current_table(pending, table)?;
    let parent = current_table(pending, parent)?;
    let links = index_links(&pending.catalog, &table);
    let existing_id = table.index_ids().into_iter().find(|&index_id| {
        links.iter().all(|link| link.own != index_id || link.above == above)
            && matches_parent_index(&table, &parent, IndexLink { own: index_id, above })
            && (table.is_key_index(index_id) || !parent.is_key_index(above))
            && (table.is_valid_index(index_id) || reason != IndexCloneReason::Attach)
            && nullable_key_column(&table, &parent, above).is_none()
    });
    let index_id = match existing_id {
        Some(index_id) => index_id,
        None => Box::pin(clone_parent_index(scope, pending, &table, &parent, above)).await?,
    };

    let is_copy = existing_id.is_none() || reason == IndexCloneReason::NewPartition;
    if let Some(names) = parent.annotation(AnnotationKind::IndexColumnNames, above).filter(|_| is_copy) {
        let now = current_table(pending, table.id)?;
        let names = Some(names.to_owned());
        pending.update(&now, |new| new.annotate(AnnotationKind::IndexColumnNames, index_id, names));
    }
    if existing_id.is_none() {
        propagate_new_indexes(scope, pending, &table, false).await?;
    }

    let table = current_table(pending, table.id)?;
    add_link(pending, &table, IndexLink { own: index_id, above }, is_copy);
    Ok(table.is_valid_index(index_id))
}

/// Returns the name that PostgreSQL generates for a copy on `table` of the index `above` of `parent`. It derives from
/// the names that the columns had when that index was created.
pub(crate) fn name_of_copy(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    parent: &TableDescriptor,
    above: u32,
) -> Option<String> {
    let original = find_index(parent, above)?;
    let mut parts = Vec::new();
    for (at, name) in original.attribute_names(parent).into_iter().enumerate() {
        let is_computed = original.columns.get(at).is_some_and(|column| column.number == 0);
        let key =
            original.on_expressions.and_then(|expression_index| expression_index.keys.get(at)).filter(|_| is_computed);
        let derived = key.and_then(|key| analyzer::table::column_name(&key.expr));
        index::push_name_part(&mut parts, derived.as_deref().unwrap_or(name));
    }

    let label = match original.on_expressions {
        Some(index) => index::expression_index::name_label(index.exclusion_clause().as_ref()),
        None if parent.is_key_index(above) => "key",
        None => "idx",
    };
    let (columns, label) = if original.primary { (String::new(), "pkey") } else { (parts.join("_"), label) };
    let taken_names = if parent.is_key_index(above) { constraint::constraint_names(table) } else { Vec::new() };
    Some(catalog.free_name(&table.schema, [&table.name, &columns], label, &taken_names))
}

/// Creates on `table` a copy of the index `above` of `parent`, with its constraint. Returns the copy's id.
pub(crate) async fn clone_parent_index(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    parent: &Table,
    above: u32,
) -> SqlResult<u32> {
    let mut original = TableDescriptor::clone(parent);
    original.primary_key.take_if(|_| above != PRIMARY_INDEX);
    original.indexes.retain(|index| index.id == above);
    original.expression_indexes.retain(|index| index.id == above);

    let name = name_of_copy(&pending.catalog, table, parent, above);
    let key = definition::key_constraint_clauses(&original).next();
    if let Some(mut key) = key {
        key.name.clone_from(&name);
        constraint::add(scope.gateway, pending, table, &Constraint::Key(key), false, scope.transaction).await?;
    }
    let statements = definition::indexes(&original, &RelationName::qualified(&table.schema, &table.name))?;
    for mut statement in statements {
        statement.name.clone_from(&name);
        index::create(scope.gateway, pending, &statement, scope.transaction).await?;
    }

    let table = current_table(pending, table.id)?;
    name.and_then(|name| table.index_id(&name)).ok_or_else(|| SqlError::internal("a partition has not got its index"))
}

/// Returns the table and the id of the named index. Fails with 42P01 for an unknown name, and with 42P17 for another
/// relation.
fn resolve_index(catalog: &CatalogSnapshot, name: &RelationName) -> SqlResult<(Table, u32)> {
    let is_index = catalog.securable_relation(&name.pair())?.class == Class::Index;
    let table = catalog.table_of_index(name.schema.as_deref(), &name.name).filter(|_| is_index);
    let found = table.and_then(|table| Some((Arc::clone(table), table.index_id(&name.name)?)));
    found.ok_or_else(|| SqlError::new(SqlState("42P17"), format!("\"{}\" is not an index", name.name)))
}

/// Runs ALTER INDEX `above` ATTACH PARTITION `name`. Fails with 55000 if either has no room for the other, and with
/// 42P17 if their definitions differ.
pub fn attach(pending: &mut PendingDdl, above: &RelationName, name: &RelationName) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let (parent, above_id) = resolve_index(&catalog, above)?;
    let (table, own_id) = resolve_index(&catalog, name)?;
    let link = IndexLink { own: own_id, above: above_id };
    let links = index_links(&catalog, &table);
    let is_partition = catalog.partitioned(table.id).is_some_and(|current_parent| current_parent.id == parent.id);

    let own_name = &name.name;
    let above = &above.name;
    let in_use = SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE;
    let different = SqlState("42P17");
    let (state, detail) = if !is_partition {
        (in_use, format!("Index \"{own_name}\" is not an index on any partition of table \"{}\".", parent.name))
    } else if links.contains(&link) {
        return validate_partitioned_index(pending, parent.id, above_id);
    } else if links.iter().any(|other| other.above == above_id) {
        (in_use, format!("Another index is already attached for partition \"{}\".", table.name))
    } else if links.iter().any(|other| other.own == own_id) {
        (in_use, format!("Index \"{own_name}\" is already attached to another index."))
    } else if !matches_parent_index(&table, &parent, link) {
        (different, "The index definitions do not match.".to_owned())
    } else if parent.is_key_index(above_id) && !table.is_key_index(own_id) {
        let constraint = format!("The index \"{above}\" belongs to a constraint in table \"{}\"", parent.name);
        (different, format!("{constraint} but no constraint exists for index \"{own_name}\"."))
    } else if let Some(column) = nullable_key_column(&table, &parent, above_id) {
        (different, format!("Column \"{column}\" of relation \"{}\" is not marked NOT NULL.", table.name))
    } else {
        add_link(pending, &table, link, false);
        return validate_partitioned_index(pending, parent.id, above_id);
    };
    let message = format!("cannot attach index \"{own_name}\" as a partition of index \"{above}\"");
    Err(SqlError::new(state, message).with_detail(detail))
}

/// Makes an index of a partitioned table valid if each partition has a valid index attached to it. Then does the same
/// for the index above.
fn validate_partitioned_index(pending: &mut PendingDdl, table: u32, index: u32) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let table = current_table(pending, table)?;
    let is_covered = |partition: &Table| {
        index_links(&catalog, partition).iter().any(|link| link.above == index && partition.is_valid_index(link.own))
    };
    if !table.family.children.iter().filter_map(|id| catalog.by_id(*id)).all(is_covered) {
        return Ok(());
    }

    if !table.is_valid_index(index) {
        set_incomplete(pending, &table, index, false);
    }
    match (catalog.partitioned(table.id), index_links(&catalog, &table).into_iter().find(|link| link.own == index)) {
        (Some(parent), Some(link)) => validate_partitioned_index(pending, parent.id, link.above),
        _ => Ok(()),
    }
}
