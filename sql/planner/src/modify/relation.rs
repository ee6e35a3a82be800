//! Resolves the target tables and triggers of a write statement. Also determines whether a function or trigger can see
//! the statement's rows while they are being written.

use std::sync::{Arc, OnceLock};

use crate::triggers::{Event, Operation};
use catalog::{
    Table,
    error::{SqlError, SqlResult},
};
use pg::{
    WriteKind,
    oids::is_user_defined,
    tree::{self, MergeCommand, OnConflict, Volatility, Write},
};
use table::{expression::Check, write::locking::unique_columns};

use crate::{
    plan::{Effects, ResultRelation, StatementTriggers},
    state::PlannerState,
};

const ROW_OPERATIONS: [Operation; 3] = [Operation::Insert, Operation::Update, Operation::Delete];

/// Returns the tables that store the rows of `table`, with their OIDs. Partitions and inheritance children are included
/// only if `descends` is true.
pub(super) fn member_tables(state: &PlannerState<'_>, table: &Table, descends: bool) -> Vec<(u32, Table)> {
    let hierarchy = if descends { state.request.catalog.hierarchy(table) } else { None };
    let all = hierarchy.as_ref().map_or(std::slice::from_ref(table), |hierarchy| &hierarchy.tables[..]);
    all.iter()
        .filter(|table| table.family.partitioned_by.is_none())
        .map(|table| (table.id, Arc::clone(table)))
        .collect()
}

/// Resolves the target of a write. Fails with 42809 for a materialized view and 0A000 for a system table.
pub(super) fn resolve_target(state: &PlannerState<'_>, write: &Write) -> SqlResult<ResultRelation> {
    let names = state.request.statement.catalog();
    let stored = || state.find_table(write.table).ok_or_else(|| SqlError::unsupported("a change of a system table"));
    let table = if write.instead { None } else { Some(stored()?) };
    if let Some(table) = &table {
        table.check_changeable()?;
    }

    let members = table
        .iter()
        .flat_map(|table| member_tables(state, table, write.inherit || table.family.partitioned_by.is_some()));
    let updated = Vec::from_iter(write.updated.iter().filter_map(|attnum| usize::try_from(attnum - 1).ok()));
    let events = operations(write).into_iter().map(|operation| Event {
        relation: write.table,
        operation,
        updated: updated.clone(),
    });

    let conflict = write.on_conflict.as_ref();
    let arbiters = conflict.map(|conflict| arbiter_names(state, conflict)).transpose()?.flatten();
    if let (Some(names), Some(table)) = (&arbiters, &table)
        && conflict.is_some_and(|conflict| conflict.update.is_some())
        && table.exclusions().any(|(index, _)| names.contains(&index.name))
    {
        let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
        return Err(SqlError::new(catalog::error::SqlState::WRONG_OBJECT_TYPE, message));
    }

    Ok(ResultRelation {
        oid: write.table,
        schema: names
            .relation(write.table)
            .and_then(|row| Some(names.schema(row.namespace)?.name.clone()))
            .unwrap_or_default(),
        name: write.name.clone(),
        alias: write.alias.clone(),
        operations: events.map(|event| StatementTriggers::new(names, &event)).collect::<SqlResult<_>>()?,
        arbiters,
        names: Arc::clone(names),
        member_tables: members.map(|(oid, table)| (oid, (table, OnceLock::new()))).collect(),
        updated_columns: updated,
        table,
    })
}

/// Returns the names of the arbiter indexes, or `None` if every index is one. A partial index is an arbiter if the
/// clause's condition implies its predicate. Fails with 42P10 if no index is left.
fn arbiter_names(state: &PlannerState<'_>, conflict: &OnConflict) -> SqlResult<Option<Vec<String>>> {
    let Some(candidates) = &conflict.arbiters else { return Ok(None) };

    let request = &state.request;
    let mut names = Vec::new();
    for index in candidates {
        let is_arbiter = match &index.predicate {
            Some(predicate) => conflict.implies(predicate, request.parameters, request.runtime)?,
            None => true,
        };
        if is_arbiter {
            names.push(index.name.clone());
        }
    }

    if names.is_empty() {
        let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
        return Err(SqlError::new(catalog::error::SqlState("42P10"), message));
    }
    Ok(Some(names))
}

fn operations(write: &Write) -> Vec<Operation> {
    if write.kind != WriteKind::Merge {
        let updates = write.on_conflict.iter().filter(|conflict| conflict.update.is_some());
        return [write.kind.into()].into_iter().chain(updates.map(|_| Operation::Update)).collect();
    }
    let all = [MergeCommand::Insert, MergeCommand::Update, MergeCommand::Delete].into_iter().zip(ROW_OPERATIONS);
    all.filter(|(command, _)| write.merge.iter().any(|when| when.command == *command))
        .map(|(_, operation)| operation)
        .collect()
}

/// Returns the possible side effects of all functions that the statement calls.
pub(super) fn function_effects(state: &PlannerState<'_>) -> Effects {
    state.request.runtime.activate();
    let mut effects = Effects::default();
    for oid in state.request.statement.function_oids() {
        let (volatility, asks) =
            tree::function(*oid).map_or((Volatility::Volatile, true), |function| (function.volatility, function.asks));
        let is_volatile = volatility == Volatility::Volatile;
        let is_users = asks && is_user_defined(*oid);
        effects.is_volatile |= is_volatile;
        effects.calls_users |= is_users;
        effects.is_observed |= is_volatile && is_users;
    }
    effects
}

/// Like `function_effects`, plus the effects of the relation's triggers and constraints.
pub(super) fn effects(state: &PlannerState<'_>, relation: &ResultRelation) -> SqlResult<Effects> {
    let mut effects = function_effects(state);
    effects.has_triggers = relation
        .operations
        .iter()
        .any(|operation_plan| !operation_plan.before.is_empty() || !operation_plan.after.is_empty());
    let Some(named_table) = &relation.table else {
        return Ok(Effects { has_triggers: true, is_observed: true, ..effects });
    };

    let does = |operation| relation.operations.iter().any(|candidate| candidate.operation == operation);
    let updates = does(Operation::Update);
    let deletes = does(Operation::Delete);
    // A row that moves to another partition is deleted and inserted.
    let may_move = updates && named_table.family.partitioned_by.is_some();
    let assigned =
        Vec::from_iter(relation.updated_columns.iter().filter_map(|at| Some(&named_table.visible().nth(*at)?.1.name)));

    let hierarchy = state.request.catalog.hierarchy(named_table);
    let has_triggers = |table: u32| match &hierarchy {
        Some(hierarchy) => hierarchy.ids_with_triggers.contains(&table),
        None => state.request.catalog.has_triggers(table),
    };

    for table in relation.tables() {
        let may_change = |at: usize| {
            may_move || assigned.contains(&&table.columns[at].name) || table.columns[at].generated.is_some()
        };
        let foreign = table.foreign_keys.iter().flat_map(|key| &key.columns);
        let changes_keys = || table.key.iter().chain(foreign).copied().chain(unique_columns(table)).any(may_change);
        effects.queues_events |= deletes && !table.family.referrers.is_empty();
        effects.queues_events |= updates && (table.is_linked() || table.checks_new_rows()) && changes_keys();
        effects.queues_events |= updates && table.has_exclusion();
        if !has_triggers(table.id) && !table.family.callable.has_session_expression() {
            continue;
        }

        let member = relation.member(table.id)?;
        effects.is_observed |= member.target.checks.iter().any(Check::sees_writes);
        for operation in ROW_OPERATIONS.into_iter().filter(|operation| may_move || does(*operation)) {
            let triggers = member.triggers(operation);
            effects.has_triggers |= !triggers.before.is_empty() || !triggers.after.is_empty();
            effects.is_observed |= !triggers.before.is_empty();
        }
    }
    Ok(effects)
}
