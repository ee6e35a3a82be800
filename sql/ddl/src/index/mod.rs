//! CREATE INDEX and UNIQUE constraints.
//!
//! Building an index locks out the table's writers; dropping one locks out readers too. The entries are invisible until
//! the descriptor commits, and garbage if it never does (`fill`). CREATE INDEX CONCURRENTLY neither blocks writers nor
//! makes them fail:
//!
//! ```text
//!   1. Publish the index as delete-only (`only_pruned`): writers delete the entries of old rows but add none,
//!      because writers unaware of the index would leave those behind. Wait for the unaware writers to end.
//!   2. Publish it as write-only: every writer maintains it. Wait for the delete-only writers to end.
//!   3. Backfill the entries of the existing rows in batches.
//!   4. Make it public, so that queries read it.
//! ```
//!
//! If the build fails, or the gateway dies in between, an invalid index remains. DROP INDEX removes it, and REINDEX
//! completes it. A failure during or after step 4 may leave a valid one, and is 08007 ([`crate::final_commit`]).

mod backfill;
pub(crate) mod expression_index;
pub(crate) mod index_classes;
pub(crate) mod index_renewal;
pub(crate) mod operator_class;
pub mod reindex;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use analyzer::ddl::{CreateIndex, IndexKey, KeyClause};
use bytes::Bytes;
use catalog::{
    CatalogSnapshot, ColumnDescriptor, RelationId, Table, TableDescriptor,
    annotation::AnnotationKind,
    changes::{CatalogChanges, ChangeBase},
    dependency::references::References,
    descriptor::{IndexColumn, IndexDescriptor, MAX_KEY_COLUMNS},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    foreign_key::Deferral,
    journal::Version,
    store,
};
use gateway::{Gateway, table_locks::TableLockRequest};
use kv::{CommitOptions, CommitTsFloor};
use table::codec::IndexCodec;

use super::{PendingDdl, constraint::DdlTransaction};
use crate::{
    constraint::{foreign_key, validate},
    final_commit::FinalCommit,
    report,
};

/// Pause between two attempts to change the catalog.
const PAUSE: Duration = Duration::from_millis(10);
/// Maximum attempts to change a table's descriptor when it conflicts with other schema changes.
const CHANGE_ATTEMPTS: u32 = 200;

/// A UNIQUE or PRIMARY KEY constraint with its columns resolved.
pub struct UniqueClause {
    /// The constraint's name, if one was given.
    pub name: Option<String>,
    /// Positions of the key columns.
    pub columns: Vec<usize>,
    /// Positions of the columns of INCLUDE.
    pub included: Vec<usize>,
    /// Whether NULLs count as distinct from each other; false for NULLS NOT DISTINCT.
    pub nulls_distinct: bool,
    /// Whether and how the constraint is deferrable.
    pub deferral: Deferral,
    /// Whether this is a PRIMARY KEY. A deferrable one is implemented as a unique index.
    pub primary: bool,
    /// The number of hash shards of the index; 0 if it is not sharded.
    pub hash_shards: u8,
    /// The other storage parameters of the index, as `name=value`.
    pub hints: Vec<String>,
}

/// Resolves the columns of a UNIQUE or PRIMARY KEY constraint. Fails with 42703 for an unknown column, 42701 for a
/// repeated one, and 54011 for too many.
pub fn read_unique(key: &KeyClause, columns: &[ColumnDescriptor]) -> SqlResult<UniqueClause> {
    let objects = if key.primary { "primary keys" } else { "unique constraints" };
    for column in columns.iter().filter(|column| !column.hidden && key.columns.contains(&column.name)) {
        crate::table::column::check_not_virtual(column, objects)?;
    }

    let located = |error: SqlError| if error.sqlstate == SqlState::UNDEFINED_COLUMN { error.at(key.at) } else { error };
    let positions = key_positions(&key.columns, columns, "named in key").map_err(located)?;
    if let Some(twice) = (1..positions.len()).find(|at| positions[..*at].contains(&positions[*at])) {
        let kind = if key.primary { "primary key" } else { "unique" };
        let message = format!("column \"{}\" appears twice in {kind} constraint", key.columns[twice]);
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message).at(key.at));
    }

    let (hash_shards, hints) = crate::table::hint::of_constraint(&key.parameters)?;
    Ok(UniqueClause {
        hash_shards,
        hints,
        name: key.name.clone(),
        columns: positions,
        included: include_positions(&key.included, columns)?,
        nulls_distinct: !key.nulls_not_distinct,
        deferral: key.deferral,
        primary: key.primary,
    })
}

/// Returns the column name of an index key that is a plain column.
fn plain_column_name(key: &IndexKey) -> SqlResult<String> {
    key.column().map(str::to_owned).ok_or_else(|| SqlError::internal("a plain index has an expression"))
}

/// Returns the positions of the named key columns. `reason` is inserted into the message of error 42703.
fn key_positions(names: &[String], columns: &[ColumnDescriptor], reason: &str) -> SqlResult<Vec<usize>> {
    if names.len() > MAX_KEY_COLUMNS {
        sql_bail!(TOO_MANY_COLUMNS, "cannot use more than {MAX_KEY_COLUMNS} columns in an index");
    }

    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let at = columns.iter().position(|column| column.name == *name && !column.hidden);
        let at = at.ok_or_else(|| {
            let message = format!("column \"{name}\" {reason} does not exist").replace("  ", " ");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })?;
        crate::table::column::check_not_virtual(&columns[at], "indexes")?;
        crate::table::column::indexable(&columns[at])?;
        positions.push(at);
    }
    Ok(positions)
}

/// Returns the positions of the INCLUDE columns. Fails with 42703 for an unknown column.
fn include_positions(names: &[String], columns: &[ColumnDescriptor]) -> SqlResult<Vec<usize>> {
    let position = |name: &String| {
        let at = columns.iter().position(|column| column.name == *name && !column.hidden);
        let at = at.ok_or_else(|| sql_error!(UNDEFINED_COLUMN, "column \"{name}\" does not exist"))?;
        crate::table::column::check_not_virtual(&columns[at], "indexes").map(|()| at)
    };
    names.iter().map(position).collect()
}

/// Joins the columns' names with underscores, for a generated index name.
pub fn joined(table: &TableDescriptor, columns: &[usize]) -> String {
    let mut parts = Vec::new();
    columns.iter().for_each(|at| push_name_part(&mut parts, &table.columns[*at].name));
    parts.join("_")
}

/// Appends a column's name to the parts of a generated index name. A repeated name gets a number: `a`, `a1`.
pub(crate) fn push_name_part(parts: &mut Vec<String>, column: &str) {
    let mut numbered = std::iter::once(column.to_owned()).chain((1..).map(|number| format!("{column}{number}")));
    let free = numbered.find(|name| !parts.contains(name));
    parts.extend(free);
}

/// Builds the descriptor of the index behind a UNIQUE constraint. `taken_names` are the relation names that the same
/// statement has already used.
pub fn unique_index(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    unique: UniqueClause,
    id: u32,
    taken_names: &[String],
) -> SqlResult<IndexDescriptor> {
    let chosen_name = unique
        .name
        .or_else(|| unique.primary.then(|| catalog.free_name(&table.schema, [&table.name, ""], "pkey", taken_names)));
    let name = match chosen_name {
        Some(name) if catalog.has_relation(&table.schema, &name) || taken_names.contains(&name) => {
            return Err(store::duplicate_relation(&name));
        }
        Some(name) if table.has_constraint(&name) => {
            return Err(crate::constraint::duplicate_constraint_error(table, &name));
        }
        Some(name) => name,
        None => {
            let all = [&unique.columns[..], &unique.included].concat();
            catalog.free_name(&table.schema, [&table.name, &joined(table, &all)], "key", taken_names)
        }
    };

    let column = |at| IndexColumn { at, descending: false, nulls_first: false };
    Ok(IndexDescriptor {
        id,
        name,
        columns: unique.columns.into_iter().map(column).collect(),
        stores_included: !unique.included.is_empty(),
        included: unique.included,
        unique: true,
        nulls_distinct: unique.nulls_distinct,
        constraint: true,
        primary: unique.primary,
        deferral: unique.deferral,
        hash_shards: unique.hash_shards,
        public: true,
        only_pruned: false,
    })
}

/// Runs ALTER TABLE … ADD of a constraint that is backed by a unique index.
pub async fn add(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    unique: UniqueClause,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let id = gateway.new_index_oid(&pending.catalog, table.storage_id).await?;
    let mut new = (**table).clone();
    new.annotate_list(AnnotationKind::Parameters, id, &unique.hints);

    let index = unique_index(&pending.catalog, table, unique, id, &[])?;
    if index.primary {
        for column in &index.columns {
            new.columns[column.at].nullable = false;
        }
    }
    new.indexes.push(index.clone());
    new.version += 1;

    let codec = IndexCodec::new(&new, &index);
    fill_in(gateway, pending, table, new, codec, transaction).await
}

/// Runs CREATE INDEX. Returns a notice for the client, for example if IF NOT EXISTS skips the statement.
pub async fn create(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    create: &CreateIndex,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<Option<SqlError>> {
    if create.concurrently && !transaction.single {
        sql_bail!(ACTIVE_SQL_TRANSACTION, "CREATE INDEX CONCURRENTLY cannot run inside a transaction block");
    }

    let table = pending.catalog.relation(&create.table)?.clone();
    // No other session writes to a temporary table.
    let create = &CreateIndex { concurrently: create.concurrently && !table.is_temporary(), ..create.clone() };
    if create.exclusion.is_some() {
        Box::pin(crate::constraint::exclusion::add(gateway, pending, &table, create, transaction)).await?;
        return Ok(None);
    }

    check_no_system_column(&table, create)?;
    let create = &index_classes::resolve_operator_classes(pending, &table, create)?;
    for key in &create.keys {
        crate::table::hint::check_class_parameters(key, &create.method)?;
    }

    if expression_index::is_expression_index(create, &table) {
        if crate::table::hint::hash_shards(&create.parameters)?.0 > 0 {
            return Err(SqlError::unsupported(
                "a hash-sharded index with an expression, a collation, a predicate or another method than btree",
            ));
        }

        if let Some(name) = create.name.as_ref().filter(|name| pending.catalog.has_relation(&table.schema, name)) {
            return report::duplicate(store::duplicate_relation(name), create.if_not_exists).map(Some);
        }
        let id = gateway.new_index_oid(&pending.catalog, table.storage_id).await?;
        return expression_index::create(gateway, pending, &table, create, id, transaction).await;
    }

    let mut index = build_descriptor(&pending.catalog, &table, create)?;
    crate::table::hint::of_constraint(&create.parameters)?;
    if pending.catalog.has_relation(&table.schema, &index.name) {
        return report::duplicate(store::duplicate_relation(&index.name), create.if_not_exists).map(Some);
    }

    index.id = gateway.new_index_oid(&pending.catalog, table.storage_id).await?;
    let mut new = foreign_key::next(&table);
    new.indexes.push(index.clone());
    crate::table::hint::of_new_index(&mut new, create)?;

    if create.concurrently {
        let push = |table: &mut TableDescriptor| {
            table.indexes.push(index.clone());
            table.family.annotations.clone_from(&new.family.annotations);
        };
        build_concurrently(gateway, &table, index.id, &push, References::default(), create, transaction).await?;
    } else {
        let codec = IndexCodec::new(&new, &index);
        fill_in(gateway, pending, &table, new, codec, transaction).await?;
    }
    Ok(None)
}

/// Fails with 0A000 if a key or the predicate of an index reads a system column.
fn check_no_system_column(table: &TableDescriptor, create: &CreateIndex) -> SqlResult<()> {
    for text in create.keys.iter().map(|key| &key.expr.text).chain(&create.predicate) {
        let columns = pg::binding::columns_of(text);
        if columns.iter().any(|name| crate::table::column::is_system(name) && table.position(name).is_none()) {
            sql_bail!(FEATURE_NOT_SUPPORTED, "index creation on system columns is not supported");
        }
    }
    Ok(())
}

/// Builds the descriptor of the index that a CREATE INDEX defines. The caller assigns its id.
fn build_descriptor(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    create: &CreateIndex,
) -> SqlResult<IndexDescriptor> {
    let names = create.keys.iter().map(plain_column_name).collect::<SqlResult<Vec<_>>>()?;
    let positions = key_positions(&names, &table.columns, "")?;
    let column = |(at, key): (&usize, &IndexKey)| IndexColumn {
        at: *at,
        descending: key.descending,
        nulls_first: key.nulls_first,
    };

    let included = include_positions(&create.included, &table.columns)?;
    let name = match &create.name {
        Some(name) => name.clone(),
        None => {
            let all = [positions.as_slice(), &included].concat();
            catalog.free_name(&table.schema, [&table.name, &joined(table, &all)], "idx", &[])
        }
    };

    Ok(IndexDescriptor {
        id: 0,
        name,
        columns: positions.iter().zip(&create.keys).map(column).collect(),
        stores_included: !included.is_empty(),
        included,
        unique: create.unique,
        nulls_distinct: !create.nulls_not_distinct,
        constraint: false,
        primary: false,
        deferral: Deferral::Never,
        hash_shards: crate::table::hint::hash_shards(&create.parameters)?.0,
        public: true,
        only_pruned: false,
    })
}

/// Backfills the new index `codec` from the table's rows. Then replaces the descriptor `table` in `pending` with `new`,
/// which includes that index.
pub async fn fill_in(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    new: TableDescriptor,
    codec: IndexCodec,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let new = Arc::new(new);
    let index = codec.descriptor.clone();
    let unpublished = pending.unpublished.contains(&table.storage_id);

    let reader = transaction.reader(gateway, &[table]).await?;
    let entries = (table.storage_id, index.id);
    let snapshot = transaction.snapshot.filter(|ts| !unpublished && pending.catalog.usable_from(table.id) <= *ts);
    let backfill = transaction.guard.run(async {
        transaction.backend.begins_progress("CREATE INDEX", table.id, index.id);
        if let Some((older, snapshot_ts)) = transaction.txn.as_ref().zip(snapshot)
            && backfill::load_at(gateway, &reader, older, snapshot_ts, &new, &codec, transaction).await?
        {
            return validate::unique(gateway, &new, &index).await.map(|()| snapshot_ts);
        }

        let has_entries = backfill::load(gateway, &reader, &new, codec, transaction).await?;
        // Snapshots may use the index from this timestamp on. An empty index in a single-statement transaction needs no
        // request to PD: `reader` began after the table was locked, so its timestamp will do.
        let usable_from =
            if has_entries || !transaction.single { gateway.client().timestamp().await? } else { reader.start_ts() };
        validate::unique(gateway, &new, &index).await.map(|()| usable_from)
    });

    let usable_from = match backfill.await {
        Ok(usable_from) => usable_from,
        Err(error) => {
            gateway.collect_indexes(vec![entries]);
            return Err(error);
        }
    };

    pending.unpublished_indexes.push(entries);
    if unpublished {
        pending.put(new)
    } else {
        pending.put_indexed(new, index.id, usable_from)
    }
    Ok(())
}

/// Sets the build state (delete-only, write-only or public) of the index with this id.
pub fn set_state(table: &mut TableDescriptor, id: u32, public: bool, only_pruned: bool) {
    for index in table.indexes.iter_mut().filter(|index| index.id == id) {
        index.public = public;
        index.only_pruned = only_pruned;
    }
    for index in table.expression_indexes.iter_mut().filter(|index| index.id == id) {
        index.public = public;
        index.only_pruned = only_pruned;
    }
}

/// Builds the index with this id without blocking writers. `push` adds the index to a table's descriptor, and
/// `references` has what the index names.
pub async fn build_concurrently(
    gateway: &Arc<Gateway>,
    table: &Table,
    index: u32,
    push: &(dyn Fn(&mut TableDescriptor) + Sync),
    references: References,
    create: &CreateIndex,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let add = |table: &mut TableDescriptor| {
        push(table);
        set_state(table, index, false, true);
    };

    let relation = RelationId { database: transaction.backend.database.id, oid: table.id };
    transaction.backend.begins_progress("CREATE INDEX CONCURRENTLY", table.id, index);
    let label = Bytes::from(format!("CREATE INDEX CONCURRENTLY ON {}", create.table));
    let (_, version) = update_definition(gateway, relation, Some(table.version), references, None, add).await?;

    let lock_request = TableLockRequest { wait: true, timeout: transaction.lock_timeout, label };
    let build = transaction.guard.run(async {
        // Delete-only comes first: every writer must remove a row's entries before any writer adds them, or entries
        // would outlive their rows.
        gateway.publish(version).await?;
        gateway.writers_ended(relation, transaction.txn.as_ref(), &lock_request).await?;

        // Write-only: once all writers maintain the index, the backfill cannot miss a concurrent write.
        let write = |table: &mut TableDescriptor| set_state(table, index, false, false);
        let (written, version) = update_descriptor(gateway, relation, None, write).await?;
        gateway.publish(version).await?;
        gateway.writers_ended(relation, transaction.txn.as_ref(), &lock_request).await?;
        // The functions of `written` may not be resolved, so its family comes from the in-memory descriptor `table`.
        let written = TableDescriptor { family: table.family.clone(), ..(*written).clone() };
        backfill::beside_writers(gateway, &Arc::new(written), index, transaction).await
    });

    if let Err(error) = build.await {
        abandon_build(gateway, relation, index).await;
        return Err(error);
    }

    // Only a complete index may be read.
    let table = make_valid(gateway, relation, None, index, &transaction.final_commit).await?;
    if !table.stored_indexes().any(|(id, _)| id == index) {
        transaction.final_commit.clear();
        return Err(SqlError::serialization("Another session dropped the index while it was built."));
    }
    Ok(())
}

/// Makes a complete index public in a separate transaction, and publishes that. Returns the table's new descriptor.
/// Fails with 40001 if the table's version is no longer `expected`.
async fn make_valid(
    gateway: &Gateway,
    id: RelationId,
    expected: Option<u64>,
    index: u32,
    final_commit: &FinalCommit,
) -> SqlResult<Table> {
    let open = |table: &mut TableDescriptor| set_state(table, index, true, false);
    let (table, version) =
        update_definition(gateway, id, expected, References::default(), Some(final_commit), open).await?;
    gateway.publish(version).await?;
    Ok(table)
}

/// Changes a table's descriptor in a separate transaction. Returns the new descriptor and the catalog version to
/// publish. Fails with 40001 if the table's version is no longer `expected`.
pub(crate) async fn update_descriptor(
    gateway: &Gateway,
    id: RelationId,
    expected: Option<u64>,
    change: impl Fn(&mut TableDescriptor),
) -> SqlResult<(Table, Version)> {
    update_definition(gateway, id, expected, References::default(), None, change).await
}

/// Like [`update_descriptor`], for a change that names other objects. Also fails with 40001 if those have changed.
/// Records its commit in `final_commit`, if there is one.
async fn update_definition(
    gateway: &Gateway,
    id: RelationId,
    expected: Option<u64>,
    references: References,
    final_commit: Option<&FinalCommit>,
    change: impl Fn(&mut TableDescriptor),
) -> SqlResult<(Table, Version)> {
    for _ in 0..CHANGE_ATTEMPTS {
        let known_catalog = gateway.leased_catalog()?.load_at_cluster_version(id.database).await?;
        let txn = gateway.client().begin().await?;
        let catalog = store::catch_up(&txn, &known_catalog).await?;
        let table = catalog.by_id(id.oid).filter(|table| expected.is_none_or(|version| version == table.version));
        let table =
            table.ok_or_else(|| SqlError::serialization("Another session changed the table at the same time."))?;

        let mut new = (**table).clone();
        change(&mut new);
        new.version += 1;
        let new = Arc::new(new);

        let expected = BTreeMap::from([(id.oid, table.version)]);
        let base = ChangeBase { expected, references: references.clone(), ..ChangeBase::default() };
        let put = vec![Arc::clone(&new)];
        let changes = CatalogChanges { database: id.database, put, base, ..Default::default() };
        let outcome = match gateway.write_catalog(&txn, &changes, None).await {
            Ok(version) => {
                if let Some(final_commit) = final_commit {
                    final_commit.begin(&txn);
                }
                let options = CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: None };
                txn.commit(options).await.map(|_| version).map_err(SqlError::from)
            }
            Err(error) => Err(error),
        };

        match outcome {
            Ok(version) => return Ok((new, version)),
            Err(error) if error.is_retryable() => {
                if let Some(final_commit) = final_commit {
                    final_commit.clear();
                }
                txn.rollback();
                gateway.config().clock.sleep(PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    Err(SqlError::serialization("The schema is being changed by too many statements at once."))
}

/// Returns an index whose concurrent build has failed to the delete-only state, in which it constrains no write.
pub async fn abandon_build(gateway: &Gateway, table: RelationId, index: u32) {
    let delete_only = |table: &mut TableDescriptor| set_state(table, index, false, true);
    let outcome = match update_descriptor(gateway, table, None, delete_only).await {
        Ok((_, version)) => gateway.publish(version).await,
        Err(error) => Err(error),
    };
    if let Err(error) = outcome {
        tracing::warn!(?table, index, %error, "writers go on maintaining an index that could not be built");
    }
}

/// Rewords a unique violation as PostgreSQL reports it during an index build.
pub fn not_created(error: SqlError) -> SqlError {
    if error.sqlstate != SqlState::UNIQUE_VIOLATION {
        return error;
    }
    let name = error.object.constraint.clone().unwrap_or_default();
    let detail =
        error.detail.as_deref().unwrap_or("Duplicate keys exist.").replace(" already exists.", " is duplicated.");
    let schema = error.object.schema.clone();
    let table = error.object.table.clone();

    let reworded = sql_error!(UNIQUE_VIOLATION, "could not create unique index \"{name}\"")
        .with_table(&schema.unwrap_or_default(), &table.unwrap_or_default())
        .with_constraint(&name);
    match &error.redaction {
        Some(redaction) => reworded.with_row_detail(detail, redaction.clone()),
        None => reworded.with_detail(detail),
    }
}

/// Removes an index from a table, and schedules its entries for deletion.
pub fn remove(pending: &mut PendingDdl, table: &Table, index: u32) {
    pending.discard_index((table.storage_id, index));
    pending.update(table, |new| new.indexes.retain(|candidate| candidate.id != index));
}
