//! ALTER TABLE … DETACH PARTITION (PostgreSQL manual, ALTER TABLE).
//!
//! ```text
//!   CONCURRENTLY   1  mark the detach as pending and commit; later snapshots no longer see the partition
//!                  2  wait for the transactions that use the parent, without holding a table lock
//!                  3  detach under the partition's ACCESS EXCLUSIVE lock; after an interruption, FINALIZE does this
//! ```

use std::sync::Arc;

use analyzer::ddl::{AlterAction, CheckClause, DetachMode};
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlResult, sql_error},
};

use super::{DdlScope, inherited_constraints};
use crate::{
    PendingDdl,
    constraint::{self, check, foreign_key, validate},
    expressions::copied,
    partition,
    report::wrong_state_error,
};

const FINALIZE_HINT: &str =
    "Use ALTER TABLE ... DETACH PARTITION ... FINALIZE to complete the pending detach operation.";

/// Runs DETACH PARTITION, adding its catalog changes to `pending`. With CONCURRENTLY, only marks the detach as pending.
/// Fails with 55000 unless the mode (plain, CONCURRENTLY or FINALIZE) fits the partition's state.
pub async fn run(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    partition: &Table,
    mode: DetachMode,
) -> SqlResult<()> {
    check_state(&pending.catalog, table, partition, mode)?;
    match mode {
        DetachMode::Immediate => partition::leave(pending, partition.id, Some(table.id))?,
        DetachMode::Concurrently => {
            pending.update_by_id(table.id, |new| new.family.detach_pending = Some(partition.id))
        }
        DetachMode::Finalize => {
            add_bound_as_check(scope, pending, partition).await?;
            return partition::leave(pending, partition.id, Some(table.id));
        }
    }
    check_unreferenced(scope, pending, table, partition).await
}

fn check_state(catalog: &CatalogSnapshot, table: &Table, partition: &Table, mode: DetachMode) -> SqlResult<()> {
    let name = &partition.name;
    let is_pending = catalog.is_detach_pending(partition.id);
    let has_default =
        table.family.children.iter().filter_map(|id| catalog.by_id(*id)).any(|child| partition::is_default(child));

    Err(match (mode, table.family.detach_pending.and_then(|id| catalog.by_id(id))) {
        (DetachMode::Concurrently, _) if has_default => {
            wrong_state_error("cannot detach partitions concurrently when a default partition exists")
        }
        (DetachMode::Concurrently, Some(other)) => {
            let other = &other.name;
            let schema = &table.schema;
            let table = &table.name;
            wrong_state_error(format!(
                "partition \"{other}\" already pending detach in partitioned table \"{schema}.{table}\""
            ))
            .with_hint(FINALIZE_HINT)
        }
        _ if !table.family.children.contains(&partition.id) => {
            sql_error!(UNDEFINED_TABLE, "relation \"{name}\" is not a partition of relation \"{}\"", table.name)
        }
        (DetachMode::Immediate, _) if is_pending => wrong_state_error(format!("cannot detach partition \"{name}\""))
            .with_detail("The partition is being detached concurrently or has an unfinished detach.")
            .with_hint(FINALIZE_HINT),
        (DetachMode::Finalize, _) if !is_pending => {
            wrong_state_error(format!("cannot complete detaching partition \"{name}\""))
                .with_detail("There's no pending concurrent detach.")
        }
        _ => return Ok(()),
    })
}

/// Fails with 55000 for ALTER TABLE on a partition whose DETACH CONCURRENTLY is unfinished. Only renames, SET SCHEMA
/// and FINALIZE are allowed then.
pub fn check_alterable(catalog: &CatalogSnapshot, table: &Table, action: &AlterAction) -> SqlResult<()> {
    use analyzer::ddl::AlterAction::{Detach, Rename, RenameColumn, RenameConstraint, SetSchema};
    match action {
        Rename(_)
        | RenameColumn { .. }
        | RenameConstraint { .. }
        | SetSchema(_)
        | Detach { mode: DetachMode::Finalize, .. } => Ok(()),
        _ if catalog.is_detach_pending(table.id) => {
            let message = format!("cannot alter partition \"{}\" with an incomplete detach", table.name);
            Err(wrong_state_error(message).with_hint(FINALIZE_HINT))
        }
        _ => Ok(()),
    }
}

/// Adds a detached partition's former bound as a CHECK constraint to it and its subpartitions. Does nothing if an equal
/// CHECK exists, or for a hash bound, whose expression refers to the parent.
async fn add_bound_as_check(scope: DdlScope<'_>, pending: &mut PendingDdl, partition: &Table) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let Some(bound) = &partition.family.partition else { return Ok(()) };
    for above in catalog.upwards(partition.id).skip(1) {
        if catalog.partition_key(above)?.is_some_and(|key| key.strategy == 'h') {
            return Ok(());
        }
    }

    let members = catalog.descendants(partition.id);
    let taken_names = Vec::from_iter(members.iter().flat_map(|member| constraint::constraint_names(member)));
    let first_id = scope.gateway.new_oids(&catalog, members.len() as u32).await?;
    let mut name = None;
    for (id, member) in (first_id..).zip(members) {
        let clause = CheckClause {
            name,
            expr: copied(&bound.constraint),
            no_inherit: false,
            enforced: true,
            at: Default::default(),
        };
        let added = check::described(pending, &pending.binder(member), member, clause, id, &taken_names)?;

        for check in member.checks.iter().filter(|check| member.id == partition.id && !check.not_valid) {
            if !inherited_constraints::differ(&catalog, (member, &check.expr), (member, &added.expr))? {
                return Ok(());
            }
        }

        name = Some(added.name.clone());
        let mut new = foreign_key::next(member);
        new.checks.push(added);
        new.checks.sort_by(|a, b| a.name.cmp(&b.name));
        pending.put(Arc::new(new));
    }
    Ok(())
}

/// Fails with 23503 if a foreign key to `table` still references a row in `partition`. The detach must already be
/// applied in `pending`.
async fn check_unreferenced(
    scope: DdlScope<'_>,
    pending: &PendingDdl,
    table: &Table,
    partition: &Table,
) -> SqlResult<()> {
    let catalog = &pending.catalog;
    for (child, key) in catalog.keys_on(table) {
        let Some(parent) = catalog.by_id(key.parent).filter(|_| key.enforced) else { continue };
        if let Some(values) =
            validate::first_orphan(scope.gateway, scope.transaction, catalog, child, parent, key).await?
        {
            let (child, key) = catalog.declared_key(child, key);
            let key =
                &catalog::ForeignKeyDescriptor { name: catalog.constraint_within(key, partition)?.name, ..key.clone() };
            let message =
                format!("removing partition \"{}\" violates foreign key constraint \"{}\"", partition.name, key.name);
            return Err(table::constraint::foreign::referenced(child, parent, key, &values).with_message(message));
        }
    }
    Ok(())
}

/// Returns the name of the subcommand in error messages.
pub(crate) fn action_name(mode: DetachMode) -> &'static str {
    match mode {
        DetachMode::Immediate | DetachMode::Concurrently => "DETACH PARTITION",
        DetachMode::Finalize => "DETACH PARTITION ... FINALIZE",
    }
}
