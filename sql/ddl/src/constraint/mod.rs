//! ALTER TABLE … ADD and VALIDATE CONSTRAINT.

pub(crate) mod check;
pub(crate) mod exclusion;
pub mod foreign_key;
pub(crate) mod not_null;
pub(crate) mod primary_key;
pub(crate) mod validate;

use std::{sync::Arc, time::Duration};

use analyzer::ddl::{CheckClause, Constraint, KeyClause};
use catalog::{
    Table, TableDescriptor,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    foreign_key::Deferral,
    store::{self, rows_of},
    types::FormatSettings,
};
use gateway::{Gateway, cancel::StatementGuard};
use kv::Txn;
use proto::Timestamp;
use table::expression::{Check, SharedEvaluator};

use super::{PendingDdl, index};
use crate::table::{
    create_table,
    rewrite::{Rewrite, Source, rewrite},
};

/// The transaction that a change of the schema is part of.
pub struct DdlTransaction<'a> {
    /// Computes defaults, constraints and index keys for the stored rows.
    pub evaluator: SharedEvaluator<'a>,
    /// Whether this statement is the transaction's only one.
    pub single: bool,
    /// The session's KV transaction; `None` if it has not begun yet.
    pub txn: Option<Txn>,
    /// The transaction's read timestamp under REPEATABLE READ or SERIALIZABLE, once it is fixed.
    pub snapshot: Option<Timestamp>,
    /// The session's time zone and styles, and the transaction's start time. Computed column values depend on them.
    pub settings: FormatSettings,
    /// `lock_timeout`, which applies to each lock wait; `None` means no limit.
    pub lock_timeout: Option<Duration>,
    /// Interrupts the statement during long scans and writes.
    pub guard: StatementGuard,
    /// The session's shared state: its sequences, and the progress that index builds and table rewrites report.
    pub backend: Arc<gateway::backend::Backend>,
    /// The postponed ACCESS EXCLUSIVE lock of an online table rewrite. Other sessions can write to the table until the
    /// rewrite takes this lock, near its end.
    pub late_lock: Option<crate::table::rewrite::LateLock>,
    /// Where CREATE INDEX CONCURRENTLY records the commit that makes its index valid.
    pub final_commit: crate::final_commit::FinalCommit,
    /// Called with a table's id before its rows are read, to fire the event `table_rewrite`.
    pub before_scan: &'a (dyn Fn(u32) -> SqlResult<()> + Sync),
}

impl DdlTransaction<'_> {
    /// Returns a transaction that sees all committed rows of these tables and this transaction's own changes. The
    /// caller must have blocked other writers.
    pub async fn reader(&self, gateway: &Gateway, tables: &[&TableDescriptor]) -> SqlResult<Txn> {
        tables.iter().try_for_each(|table| (self.before_scan)(table.id))?;
        let written = |table: &&&TableDescriptor| {
            let range = rows_of(table.storage_id);
            self.txn.as_ref().is_some_and(|txn| txn.may_have_written(&range))
        };
        match (&self.txn, tables.iter().find(written)) {
            (Some(txn), Some(_)) => Ok(txn.at_fresh_snapshot()),
            _ => Ok(gateway.client().begin().await?),
        }
    }
}

/// Runs ALTER TABLE … ADD CONSTRAINT for a primary key, a unique or exclusion constraint, a foreign key or a CHECK.
pub async fn add(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    constraint: &Constraint,
    not_valid: bool,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    match constraint {
        Constraint::Key(key @ KeyClause { using_index: Some(index), .. }) => {
            add_using_index(gateway, pending, table, key, index, transaction).await
        }
        Constraint::Key(key) if key.primary => {
            for name in &key.columns {
                table.place_of(name)?;
            }
            let key = index::read_unique(key, &table.columns)?;
            primary_key::add_key(gateway, pending, table, key, transaction).await
        }
        Constraint::Key(key) => {
            index::add(gateway, pending, table, index::read_unique(key, &table.columns)?, transaction).await
        }
        Constraint::Exclusion(create) => exclusion::add(gateway, pending, table, create, transaction).await,
        Constraint::ForeignKey(key) => foreign_key::add(gateway, pending, table, key, not_valid, transaction).await,
        Constraint::Check(check) => add_check(gateway, pending, table, check.clone(), not_valid, transaction).await,
        Constraint::NotNull(..) => Err(SqlError::internal("NOT NULL is added to a table apart from its children")),
    }
}

/// Runs ADD CONSTRAINT … USING INDEX, which keeps the oid. A primary key or a deferrable constraint rewrites the table.
async fn add_using_index(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    key: &KeyClause,
    old: &str,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let name = key.name.as_deref().unwrap_or(old).to_owned();
    let primary = key.primary;
    let deferral = key.deferral;

    let unfit = |message: String| {
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .with_detail("Cannot create a primary key or unique constraint using such an index."))
    };
    let old_index = match table.public_indexes().find(|index| index.name == old) {
        _ if table.family.partitioned_by.is_some() => {
            let message = "ALTER TABLE / ADD CONSTRAINT USING INDEX is not supported on partitioned tables";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        _ if !table.has_index(old) => {
            sql_bail!(UNDEFINED_OBJECT, "index \"{old}\" does not exist");
        }
        _ if table.has_constraint(old) => {
            sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "index \"{old}\" is already associated with a constraint");
        }
        _ if table.index_id(old).is_some_and(|id| !table.is_valid_index(id)) => {
            sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "index \"{old}\" is not valid");
        }
        Some(index) if !index.unique => return unfit(format!("\"{old}\" is not a unique index")),
        Some(index) if index.columns.iter().all(|column| !column.descending && !column.nulls_first) => index,
        _ => return unfit(format!("index \"{old}\" is not a valid index of all rows by plain columns")),
    };

    if name != old && (pending.catalog.has_relation(&table.schema, &name) || table.has_constraint(&name)) {
        return Err(store::duplicate_relation(&name));
    }
    if primary && !old_index.nulls_distinct {
        sql_bail!(INVALID_TABLE_DEFINITION, "primary keys cannot use NULLS NOT DISTINCT indexes");
    }

    if !primary && deferral == Deferral::Never {
        pending.put(Arc::new(with_constraint_on_index(table, old_index.id, key)));
        return Ok(());
    }

    let is_attached =
        catalog::dependency::index_links(&pending.catalog, table).iter().any(|link| link.own == old_index.id);
    if is_attached {
        return Err(SqlError::unsupported(
            "PRIMARY KEY or a deferrable constraint USING an index that a partitioned index uses",
        ));
    }
    if deferral != Deferral::Never && !foreign_key::on_table(&pending.catalog, table, old_index.id).is_empty() {
        return Err(SqlError::unsupported("a deferrable constraint USING an index that a foreign key uses"));
    }

    if primary && table.has_primary_key() {
        return Err(create_table::multiple_keys(&table.name));
    }
    if deferral == Deferral::Never {
        return primary_key::add_key_using_index(gateway, pending, table, old_index, name, transaction).await;
    }

    // A deferrable index has other entries. Their keys contain its oid, so they need new storage.
    let new = with_constraint_on_index(table, old_index.id, key);
    let sources = (0..new.columns.len()).map(Source::Column).collect();
    rewrite(gateway, pending, table, Rewrite { new, sources, checks: Vec::new() }, transaction).await
}

/// Returns the next version of `table`, in which the secondary index with this id belongs to the constraint `key`.
fn with_constraint_on_index(table: &Table, id: u32, key: &KeyClause) -> TableDescriptor {
    let mut new = foreign_key::next(table);
    for index in new.indexes.iter_mut().filter(|index| index.id == id) {
        index.constraint = true;
        index.primary = key.primary;
        index.deferral = key.deferral;
        if let Some(name) = &key.name {
            index.name.clone_from(name);
        }
        if key.primary {
            for column in &index.columns {
                new.columns[column.at].nullable = false;
            }
        }
    }
    new
}

/// Fails with 23514 for a row that breaks a CHECK.
async fn check_rows(
    gateway: &Gateway,
    pending: &PendingDdl,
    table: &Table,
    check: &CheckDescriptor,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    validate::check(gateway, transaction, table, &Check::new(&pending.catalog.saying(table, &check.expr), check)).await
}

async fn add_check(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    clause: CheckClause,
    not_valid: bool,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let id = gateway.new_oids(&pending.catalog, 1).await?;
    let taken_names: Vec<String> = constraint_names(table);
    let not_valid = not_valid || !clause.enforced;
    let described = check::described(pending, &pending.binder(table), table, clause, id, &taken_names)?;
    let descriptor = CheckDescriptor { not_valid, ..described };
    if !not_valid {
        check_rows(gateway, pending, table, &descriptor, transaction).await?;
    }

    let mut new = foreign_key::next(table);
    new.checks.push(descriptor);
    new.checks.sort_by(|a, b| a.name.cmp(&b.name));
    pending.put(Arc::new(new));
    Ok(())
}

/// Enforces the CHECK constraint `name`, if it is NOT ENFORCED. Fails with 23514 for a row that breaks it.
pub(crate) async fn enforce_check(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    table: &Table,
    name: &str,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let Some(at) = table.checks.iter().position(|check| check.name == name && !check.enforced) else { return Ok(()) };
    let enforced = CheckDescriptor { enforced: true, not_valid: false, ..table.checks[at].clone() };
    check_rows(gateway, pending, table, &enforced, transaction).await?;

    pending.update(table, |new| new.checks[at] = enforced);
    Ok(())
}

pub(crate) fn constraint_names(table: &TableDescriptor) -> Vec<String> {
    let checks = table.checks.iter().map(|check| &check.name);
    let keys = table.foreign_keys.iter().map(|key| &key.name);
    let indexes = table.indexes.iter().filter(|index| index.constraint).map(|index| &index.name);
    let indexes = indexes.chain(table.exclusions().map(|(index, _)| &index.name));
    let not_nulls = table.not_nulls().map(|constraint| constraint.name);
    checks.chain(keys).chain(indexes).chain(not_nulls).chain(&table.primary_key).cloned().collect()
}

/// Returns error 42710 for the name of an existing constraint.
pub(crate) fn duplicate_constraint_error(table: &TableDescriptor, name: &str) -> SqlError {
    sql_error!(DUPLICATE_OBJECT, "constraint \"{name}\" for relation \"{}\" already exists", table.name)
}

/// Returns error 42704 for an unknown constraint.
pub(crate) fn unknown_constraint_error(table: &TableDescriptor, name: &str) -> SqlError {
    sql_error!(UNDEFINED_OBJECT, "constraint \"{name}\" of relation \"{}\" does not exist", table.name)
}

/// Runs VALIDATE CONSTRAINT. Writers already enforce the constraint, so they are not blocked.
pub async fn validate(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    table: &Table,
    name: &str,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let declared = crate::partition::partition_constraint::foreign_key_of(&pending.catalog, table, name)
        .map(|key| key.name.clone());
    let name = declared.as_deref().unwrap_or(name);

    if table.checks.iter().any(|check| check.name == name && !check.enforced)
        || table.foreign_keys.iter().any(|key| key.name == name && !key.enforced)
    {
        sql_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "cannot validate NOT ENFORCED constraint");
    }

    let Some(key) = table.foreign_keys.iter().find(|key| key.name == name) else {
        if let Some(at) = table.checks.iter().position(|check| check.name == name) {
            if table.checks[at].not_valid {
                check_rows(gateway, pending, table, &table.checks[at], transaction).await?;
                pending.update(table, |new| new.checks[at].not_valid = false);
            }
            return Ok(());
        }

        if table.has_constraint(name) {
            let message = format!("cannot validate constraint \"{name}\" of relation \"{}\"", table.name);
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .with_detail("This operation is not supported for this type of constraint."));
        }
        return Err(unknown_constraint_error(table, name));
    };

    if key.validated {
        return Ok(());
    }
    validate::foreign_key(gateway, transaction, &pending.catalog, table, key).await?;

    let mut new = foreign_key::next(table);
    for foreign_key in new.foreign_keys.iter_mut().filter(|foreign_key| foreign_key.name == name) {
        foreign_key.validated = true;
    }
    pending.put(Arc::new(new));
    Ok(())
}
