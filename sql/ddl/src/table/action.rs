//! The subcommands of ALTER TABLE about identity, generation and triggers. None of them rewrites rows.

use std::sync::Arc;

use analyzer::ddl::{SequenceOptions, TriggerSelection};
use catalog::{
    Identity, Object, Sequence, Table,
    access::denied,
    error::{SqlError, SqlResult, SqlState, sql_bail},
};
use gateway::Gateway;
use pg::ObjectKind;

use crate::{PendingDdl, constraint::foreign_key, object::sequence, report};

/// Returns error 55000: the column is not of the kind `description`.
pub(super) fn wrong_column_kind_error(table: &Table, column: &str, description: &str) -> SqlError {
    let message = format!("column \"{column}\" of relation \"{}\" is not {description}", table.name);
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// Returns error 0A000 for a subcommand that a virtual generated column does not allow.
pub(super) fn virtual_column_error(table: &Table, column: &str, message: &str) -> SqlError {
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
        .with_detail(format!("Column \"{column}\" of relation \"{}\" is a virtual generated column.", table.name))
}

fn identity_sequence(pending: &PendingDdl, table: &Table, at: usize) -> SqlResult<Sequence> {
    let column = &table.columns[at];
    let sequence = column.identity.and(column.sequence).and_then(|id| pending.catalog.sequence(id));
    sequence.cloned().ok_or_else(|| wrong_column_kind_error(table, &column.name, "an identity column"))
}

/// Runs SET GENERATED, RESTART or SET of a sequence option on an identity column.
pub(crate) async fn set_identity(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    table: &Table,
    at: usize,
    options: &SequenceOptions,
) -> SqlResult<()> {
    let descriptor = identity_sequence(pending, table, at)?;
    sequence::set_options(gateway, pending, &descriptor, options).await?;

    let mut new = foreign_key::next(table);
    if let Some(always) = options.always {
        new.columns[at].identity = Some(if always { Identity::Always } else { Identity::ByDefault });
    }
    pending.put(Arc::new(new));
    Ok(())
}

/// Runs ALTER COLUMN … DROP IDENTITY on the column at position `at`. Returns a notice if IF EXISTS skips it.
pub(crate) fn drop_identity(
    pending: &mut PendingDdl,
    table: &Table,
    at: usize,
    if_exists: bool,
) -> SqlResult<Option<SqlError>> {
    match identity_sequence(pending, table, at) {
        Ok(descriptor) => pending.drop_sequence(&descriptor),
        Err(error) if if_exists => return Ok(Some(report::skipped(&error))),
        Err(error) => return Err(error),
    }

    let mut new = foreign_key::next(table);
    new.columns[at].identity = None;
    new.columns[at].sequence = None;
    pending.put(Arc::new(new));
    Ok(None)
}

/// Runs DROP EXPRESSION on the table and its descendants. Returns a notice if IF EXISTS skips the subcommand.
pub(crate) fn drop_expression(
    pending: &mut PendingDdl,
    table: &Table,
    name: &str,
    if_exists: bool,
    only: bool,
) -> SqlResult<Option<SqlError>> {
    let catalog = Arc::clone(&pending.catalog);
    if table.columns[table.place_of(name)?].generated.is_none() {
        let error = wrong_column_kind_error(table, name, "a generated column");
        return if if_exists { Ok(Some(report::skipped(&error))) } else { Err(error) };
    }
    if only && !table.family.children.is_empty() {
        sql_bail!(FEATURE_NOT_SUPPORTED, "ALTER TABLE / DROP EXPRESSION must be applied to child tables too");
    }
    if table.family.parents.iter().filter_map(|id| catalog.by_id(*id)).any(|parent| parent.position(name).is_some()) {
        sql_bail!(INVALID_TABLE_DEFINITION, "cannot drop generation expression from inherited column");
    }
    if table.columns[table.place_of(name)?].is_virtual {
        let message = "ALTER TABLE / DROP EXPRESSION is not supported for virtual generated columns";
        return Err(virtual_column_error(table, name, message));
    }

    for member in catalog.descendants(table.id) {
        let at = member.place_of(name)?;
        pending.update(member, |new| new.columns[at].generated = None);
    }
    Ok(None)
}

/// Returns the table and, unless `only`, all its partitions.
fn with_partitions(pending: &PendingDdl, table: &Table, only: bool) -> Vec<Table> {
    let count = if only || table.family.partitioned_by.is_none() { 1 } else { usize::MAX };
    pending.catalog.descendants(table.id).into_iter().take(count).cloned().collect()
}

/// Runs ALTER TABLE … ENABLE TRIGGER or DISABLE TRIGGER.
pub(crate) fn set_triggers_enabled(
    pending: &mut PendingDdl,
    table: &Table,
    which: &TriggerSelection,
    verb: &str,
    only: bool,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let is_named = |trigger: &&Object| !matches!(which, TriggerSelection::Named(name) if *name != trigger.name);
    let triggers = |table: u32| {
        catalog
            .users_of(table)
            .filter(move |object| {
                object.kind == ObjectKind::Trigger && object.rule_of.or(object.tables.first().copied()) == Some(table)
            })
            .filter(is_named)
    };

    let mut above = std::iter::successors(catalog.partitioned(table.id), |table| catalog.partitioned(table.id));
    if above.any(|above| triggers(above.id).next().is_some()) {
        return Err(SqlError::unsupported("ENABLE or DISABLE of a partitioned table's trigger for one partition"));
    }
    if let (TriggerSelection::Named(name), None) = (which, triggers(table.id).next()) {
        sql_bail!(UNDEFINED_OBJECT, "trigger \"{name}\" for table \"{}\" does not exist", table.name);
    }

    for trigger in triggers(table.id) {
        let mut definition = Arc::unwrap_or_clone(catalog.definition_of(trigger.id)?);
        let states = [("DISABLE", b'D'), ("ENABLE REPLICA", b'R'), ("ENABLE ALWAYS", b'A')];
        for row in definition.all_mut::<pg::catalog::Trigger>() {
            row.enabled = states.into_iter().find(|(words, _)| *words == verb).map_or(b'O', |(_, state)| state);
            if !only {
                row.enabled_in_partitions = row.enabled;
            }
        }
        crate::object::store(pending, &definition)?;
    }

    let has_keys =
        |member: &&Table| *which == TriggerSelection::All && (member.is_linked() || member.family.keys_disabled);
    for member in with_partitions(pending, table, only).iter().filter(has_keys) {
        if !catalog.is_superuser() {
            return Err(denied(format!(
                "permission denied: the foreign keys of \"{}\" are system triggers",
                member.name
            )));
        }
        pending.update(member, |new| new.family.keys_disabled = verb == "DISABLE");
    }
    Ok(())
}

/// Runs ENABLE or DISABLE RULE. `state` is the rule's new `ev_enabled`. Fails with 42704 for an unknown rule.
pub(crate) fn set_rule_enabled(pending: &mut PendingDdl, table: &Table, name: &str, state: char) -> SqlResult<()> {
    let is_named_rule =
        |object: &&Object| object.kind == ObjectKind::Rule && object.rule_of == Some(table.id) && object.name == name;
    let Some(rule) = pending.catalog.users_of(table.id).find(is_named_rule).map(|rule| rule.id) else {
        sql_bail!(UNDEFINED_OBJECT, "rule \"{name}\" for relation \"{}\" does not exist", table.name);
    };

    let stored = (state != 'O').then(|| state.to_string());
    pending.update(table, |new| new.annotate(catalog::annotation::AnnotationKind::RuleState, rule, stored));
    Ok(())
}
