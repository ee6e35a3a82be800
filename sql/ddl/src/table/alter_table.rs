//! ALTER TABLE as a whole: resolves the relation, orders the subcommands and recurses to child tables.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use analyzer::ddl::{AlterAction, AlterTable, ColumnAction, Constraint, Hint};
use catalog::{
    CatalogSnapshot, Table,
    access::{Class, Securable, denied},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
};

use super::{
    alter::{self, AlterScope},
    conversion::Conversions,
    hint,
};
use crate::{
    PendingDdl,
    constraint::{enforce_check, foreign_key, not_null},
    object::sequence,
    partition::{self, DdlScope, identity, inheritance, partition_index::current_table},
    report,
};

/// The phases of an ALTER TABLE, in execution order, as in PostgreSQL 15. Each subcommand belongs to one phase.
/// Subcommands of the same phase run in the order in which they were written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AlterTablePass {
    Drop,
    AlterType,
    /// DROP COLUMN, postponed until after ALTER COLUMN TYPE because a USING clause still needs to read the column.
    LateDrop,
    AddColumn,
    SetExpression,
    /// ADD CONSTRAINT. This phase only requeues each constraint into a later phase, where it runs after the constraints
    /// of new columns.
    AddConstraint,
    NotNull,
    UsingIndex,
    AddIndex,
    OtherConstraint,
    Misc,
}

impl AlterTablePass {
    /// Returns the pass in which a subcommand runs. `converted` are the positions of the columns that USING reads.
    fn for_action(action: &AlterAction, table: &Table, converted: &[usize]) -> Self {
        match action {
            AlterAction::DropColumn { name, .. } if table.position(name).is_some_and(|at| converted.contains(&at)) => {
                AlterTablePass::LateDrop
            }
            AlterAction::DropColumn { .. } | AlterAction::DropConstraint { .. } => AlterTablePass::Drop,
            AlterAction::AddColumn { .. } => AlterTablePass::AddColumn,
            AlterAction::AddConstraint { .. } => AlterTablePass::AddConstraint,
            AlterAction::AlterColumn(_, action) => match action {
                ColumnAction::DropDefault
                | ColumnAction::DropNotNull
                | ColumnAction::DropIdentity { .. }
                | ColumnAction::DropExpression { .. } => AlterTablePass::Drop,
                ColumnAction::SetType { .. } => AlterTablePass::AlterType,
                ColumnAction::SetExpression(_) => AlterTablePass::SetExpression,
                ColumnAction::SetNotNull => AlterTablePass::NotNull,
                ColumnAction::SetDefault(_) | ColumnAction::AddIdentity(_) => AlterTablePass::OtherConstraint,
                ColumnAction::SetIdentity(_) => AlterTablePass::Misc,
            },
            _ => AlterTablePass::Misc,
        }
    }

    fn for_constraint(constraint: &Constraint) -> Self {
        match constraint {
            Constraint::Key(key) if key.using_index.is_some() => AlterTablePass::UsingIndex,
            Constraint::Key(_) | Constraint::Exclusion(_) => AlterTablePass::AddIndex,
            Constraint::NotNull(..) => AlterTablePass::NotNull,
            Constraint::Check(_) | Constraint::ForeignKey(_) => AlterTablePass::OtherConstraint,
        }
    }
}

/// Returns the table that an ALTER statement changes: the named table, or the table of the named index.
pub fn table<'a>(catalog: &'a CatalogSnapshot, alter: &AlterTable) -> Option<&'a Table> {
    let Securable { class, schema, name, .. } = catalog.securable_relation(&alter.name.pair()).ok()?;
    match class {
        Class::Index => catalog.table_of_index(schema.as_deref(), &name),
        _ => catalog.resolve(schema.as_deref(), &name).ok(),
    }
}

/// Returns whether this ALTER TABLE names a view and acts as ALTER VIEW. [`crate::object::define`] runs such a
/// statement.
pub fn is_of_view(catalog: &CatalogSnapshot, alter: &AlterTable) -> bool {
    let is_view = |found: Securable| found.class == Class::View && !found.is_builtin();
    alter.class == Class::Table
        && alter
            .actions
            .iter()
            .all(|action| applies_to(action, Class::View) && !matches!(action, AlterAction::Owner(_)))
        && catalog.securable_relation(&alter.name.pair()).is_ok_and(is_view)
}

/// Returns whether PostgreSQL accepts the subcommand for a relation of this class.
fn applies_to(action: &AlterAction, class: Class) -> bool {
    match action {
        AlterAction::Hint(
            Hint::ColumnParameters(..) | Hint::Storage(..) | Hint::Cluster(_) | Hint::ReplicaIdentity(..),
        ) => class != Class::Index,
        AlterAction::Rename(_) | AlterAction::Owner(_) | AlterAction::Hint(_) => true,
        AlterAction::SetSchema(_) => class != Class::Index,
        AlterAction::RenameColumn { .. } => class != Class::Sequence,
        AlterAction::AttachIndex(_) => class == Class::Index,
        AlterAction::AlterColumn(_, ColumnAction::SetDefault(_) | ColumnAction::DropDefault) => {
            matches!(class, Class::Table | Class::View)
        }
        _ => class == Class::Table,
    }
}

/// Fails with 42809 if the statement or a subcommand does not apply to this kind of relation, and with 42501 for a
/// system catalog.
fn check_relation_kind(alter: &AlterTable, relation: &Securable) -> SqlResult<()> {
    let name = &relation.name;
    if relation.is_builtin() {
        return Err(denied(format!("permission denied: \"{name}\" is a system catalog")));
    }

    let takes_any =
        matches!((alter.class, &alter.actions[..]), (Class::Table, _) | (Class::Index, [AlterAction::Rename(_)]));
    if alter.class != relation.class && !takes_any {
        let article = if alter.class == Class::Index { "an" } else { "a" };
        sql_bail!(WRONG_OBJECT_TYPE, "\"{name}\" is not {article} {}", alter.class.noun());
    }

    let Some(action) = alter.actions.iter().find(|action| !applies_to(action, relation.class)) else { return Ok(()) };
    let message = format!("ALTER action {} cannot be performed on relation \"{name}\"", action.words());
    let plural = if relation.class == Class::Index { "es" } else { "s" };
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        .with_detail(format!("This operation is not supported for {}{plural}.", relation.class.noun())))
}

/// Runs ALTER TABLE, adding its changes to the uncommitted catalog `pending`. Returns notices for the client.
pub async fn run(scope: DdlScope<'_>, pending: &mut PendingDdl, alter: &AlterTable) -> SqlResult<Vec<SqlError>> {
    let relation = match pending.catalog.securable_relation(&alter.name.pair()) {
        Err(error) if alter.if_exists && error.sqlstate == SqlState::UNDEFINED_TABLE => {
            return Ok(vec![report::notice(format!("relation \"{}\" does not exist, skipping", alter.name.name))]);
        }
        relation => relation?,
    };
    check_relation_kind(alter, &relation)?;

    match table(&pending.catalog, alter).filter(|_| relation.class != Class::Index).cloned() {
        Some(table) => run_subcommands(scope, pending, &table, alter.only, &alter.actions).await,
        None => {
            for action in &alter.actions {
                alter_index_or_sequence(pending, alter, &relation, action)?;
            }
            Ok(Vec::new())
        }
    }
}

/// Runs an ALTER TABLE subcommand on an index or a sequence.
fn alter_index_or_sequence(
    pending: &mut PendingDdl,
    alter: &AlterTable,
    relation: &Securable,
    action: &AlterAction,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    match (action, table(&catalog, alter), catalog.resolve_sequence(relation.schema.as_deref(), &relation.name)) {
        (AlterAction::Rename(name), Some(table), _) => {
            alter::rename_relation(pending, table, &relation.name, name)?;
            crate::object::follow(pending, table)
        }
        (AlterAction::AttachIndex(other), ..) => crate::partition::partition_index::attach(pending, &alter.name, other),
        (AlterAction::Hint(hint), Some(table), _) => {
            let mut new = foreign_key::next(table);
            hint::alter(&mut new, &relation.name, hint)?;
            pending.put(Arc::new(new));
            Ok(())
        }
        (AlterAction::Rename(name), _, Ok(old)) => sequence::rename(pending, old, name),
        (AlterAction::SetSchema(schema), _, Ok(old)) => sequence::move_to(pending, old, schema),
        (AlterAction::Hint(Hint::Unlogged(unlogged)), _, Ok(old)) => {
            sequence::set_unlogged(pending, old, Some(*unlogged))
        }
        _ => Err(SqlError::unsupported(format!(
            "{} … {} of {} \"{}\"",
            alter.class.alter_tag(),
            action.words(),
            relation.class.noun(),
            relation.name
        ))),
    }
}

/// Runs subcommands on a table, and unless `only` on its descendants. Returns notices for the client.
pub(crate) async fn run_subcommands(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    only: bool,
    actions: &[AlterAction],
) -> SqlResult<Vec<SqlError>> {
    let DdlScope { gateway, transaction, session_snapshot } = scope;
    let altering = &AlterScope { gateway, transaction, session_snapshot, only, conversions: Conversions::default() };
    let actions = &without_superseded(&pending.catalog, table, actions)?;
    let before = Arc::clone(&pending.catalog);

    let converted = using_clause_columns(table, actions);
    let mut passes = BTreeMap::<AlterTablePass, VecDeque<AlterAction>>::new();
    for action in actions {
        passes.entry(AlterTablePass::for_action(action, table, &converted)).or_default().push_back(action.clone());
    }

    let mut notices = Vec::new();
    while let Some((pass, action)) = passes.iter_mut().find_map(|(pass, queue)| Some((*pass, queue.pop_front()?))) {
        let table = Arc::clone(pending.catalog.by_id(table.id).unwrap_or(table));
        crate::partition::detach::check_alterable(&pending.catalog, &table, &action)?;
        reject_system_target(&pending.catalog, &table, &action)?;
        crate::partition::partition_constraint::check_alterable(&pending.catalog, &table, &action)?;
        if altering.only && matches!(action, AlterAction::RenameColumn { .. }) {
            inheritance::check_only(&table, &action)?;
        }
        inheritance::check(&pending.catalog, &table, &action)?;
        super::typed_table::check_alterable(&pending.catalog, &table, &action)?;

        if let Some(notice) = existing_column_notice(&table, &action)? {
            notices.push(notice);
        } else {
            let not_valid = matches!(action, AlterAction::AddConstraint { not_valid: true, .. });
            for constraint in action.constraints().iter().filter(|_| pass <= AlterTablePass::AddConstraint) {
                let later = AlterAction::AddConstraint { constraint: constraint.clone(), not_valid };
                passes.entry(AlterTablePass::for_constraint(constraint)).or_default().push_back(later);
            }
            if pass != AlterTablePass::AddConstraint {
                notices.extend(change_with_children(altering, pending, &table, &action).await?);
            }
        }

        if !passes[&pass].is_empty() {
            continue;
        }
        Box::pin(altering.conversions.run(gateway, pending, transaction)).await?;
        if pass == AlterTablePass::AlterType {
            Box::pin(crate::index::index_renewal::run(scope, pending, table.id, actions)).await?;
        }
    }

    for action in actions {
        if let AlterAction::AlterColumn(name, ColumnAction::SetType { .. } | ColumnAction::SetExpression(_)) = action {
            foreign_key::check_retyped(altering.gateway, altering.transaction, &pending.catalog, table.id, name)
                .await?;
        }
    }
    clear_has_missing(scope, pending, &before, table, only, actions);
    Ok(notices)
}

/// Ends `atthasmissing` in the tables that PostgreSQL rewrites for these subcommands, which found the catalog `before`.
fn clear_has_missing(
    scope: DdlScope<'_>,
    pending: &mut PendingDdl,
    before: &CatalogSnapshot,
    table: &Table,
    only: bool,
    actions: &[AlterAction],
) {
    let catalog = Arc::clone(&pending.catalog);
    let mut members = catalog.descendants(table.id);
    members.retain(|member| member.shows_missing_values());
    if members.is_empty() {
        return;
    }

    let zone = &scope.transaction.settings.time_zone;
    let rewritten = super::rewrite_reason::of(before, (table, only), actions, scope.session_snapshot, zone);
    for member in
        members.into_iter().filter(|candidate| rewritten.iter().any(|(oid, _)| *oid == candidate.address().oid))
    {
        pending.update(member, |new| new.hide_missing_values());
    }
}

/// Fails with 0A000 for a subcommand that names a system column or an internal trigger.
fn reject_system_target(catalog: &CatalogSnapshot, table: &Table, action: &AlterAction) -> SqlResult<()> {
    let (verb, name) = match action {
        AlterAction::DropColumn { name, .. } => ("drop", name),
        AlterAction::AlterColumn(name, _) => ("alter", name),
        AlterAction::RenameColumn { old, .. } => ("rename", old),
        AlterAction::SwitchTriggers(analyzer::ddl::TriggerSelection::Named(name), _)
            if system::relations::internal_triggers::of(catalog, table)
                .iter()
                .any(|trigger| trigger.name() == *name) =>
        {
            return Err(SqlError::unsupported("ENABLE or DISABLE of one internal trigger")
                .with_hint("DISABLE TRIGGER ALL turns off all foreign keys of the table."));
        }
        _ => return Ok(()),
    };

    if super::column::is_system(name) {
        sql_bail!(FEATURE_NOT_SUPPORTED, "cannot {verb} system column \"{name}\"");
    }
    Ok(())
}

/// If ADD COLUMN names an existing column, returns the notice for IF NOT EXISTS, or fails with 42701 without it.
fn existing_column_notice(table: &Table, action: &AlterAction) -> SqlResult<Option<SqlError>> {
    let AlterAction::AddColumn { column, if_not_exists, .. } = action else { return Ok(None) };
    if table.visible().all(|(_, candidate)| candidate.name != column.name) {
        return Ok(None);
    }
    let exists =
        sql_error!(DUPLICATE_COLUMN, "column \"{}\" of relation \"{}\" already exists", column.name, table.name);
    report::duplicate(exists, *if_not_exists).map(Some)
}

/// Returns the notice for ADD CONSTRAINT … USING INDEX, if the constraint has another name than the index.
fn index_rename_notice(action: &AlterAction) -> Option<SqlError> {
    let AlterAction::AddConstraint { constraint: Constraint::Key(key), .. } = action else { return None };
    let old = key.using_index.as_ref()?;
    let new = key.name.as_ref()?;
    let message = format!("ALTER TABLE / ADD CONSTRAINT USING INDEX will rename index \"{old}\" to \"{new}\"");
    (old != new).then(|| report::notice(message))
}

async fn change_with_children(
    altering: &AlterScope<'_>,
    pending: &mut PendingDdl,
    table: &Table,
    action: &AlterAction,
) -> SqlResult<Vec<SqlError>> {
    if let Some(notice) = inheritance::merge_local(pending, table, action)? {
        if let AlterAction::AddConstraint { constraint: Constraint::Check(check), .. } = action
            && check.enforced
            && let Some(name) = check.name.as_deref()
        {
            let merged = current_table(pending, table.id)?;
            Box::pin(enforce_check(altering.gateway, pending, &merged, name, altering.transaction)).await?;
        }
        return Ok(vec![notice]);
    }

    if Box::pin(not_null::alter(altering, pending, table, action)).await? {
        return Ok(Vec::new());
    }
    if let AlterAction::AddConstraint { constraint, .. } = action {
        Box::pin(not_null::add_for_primary_key(altering, pending, table, constraint)).await?;
    }

    let table = &current_table(pending, table.id)?;
    identity::check_alterable(table, action, altering.only)?;
    if altering.only {
        inheritance::check_only(table, action)?;
        inheritance::leave_to_children(pending, table, action);
    } else {
        inheritance::check_descendants(&pending.catalog, table, action)?;
    }

    let before = Arc::clone(&pending.catalog);
    let mut notices = Box::pin(altering.change(pending, table, action)).await?;
    notices.extend(index_rename_notice(action));
    if !table.family.has_others_rows() || !action.recurses() {
        return Ok(notices);
    }

    if matches!(action, AlterAction::AddConstraint { constraint: Constraint::Key(_) | Constraint::Exclusion(_), .. }) {
        let &AlterScope { gateway, transaction, session_snapshot, .. } = altering;
        let scope = DdlScope { gateway, transaction, session_snapshot };
        crate::partition::partition_index::propagate_new_indexes(scope, pending, table, altering.only).await?;
    }

    let members: Vec<u32> = pending.catalog.descendants(table.id).iter().map(|member| member.id).collect();
    let below = if altering.only { Vec::new() } else { Vec::from_iter(members.iter().skip(1).copied()) };
    for heir in below {
        let now = pending.catalog.by_id(table.id).cloned();
        let heir = pending.catalog.by_id(heir).cloned();
        let (Some(now), Some(heir)) = (now, heir) else { continue };

        crate::partition::inherited_constraints::check_added(&pending.catalog, &heir, table, &now)?;
        notices.extend(inheritance::merge(pending, &before, &members, action, &heir));
        if let AlterAction::AddConstraint { constraint: Constraint::ForeignKey(_), .. } = action
            && let Some(key) = now.foreign_keys.last().filter(|_| now.family.partitioned_by.is_some())
            && Box::pin(foreign_key::adopt(altering.gateway, pending, &heir, &now, key, altering.transaction)).await?
        {
            continue;
        }
        if let Some(action) = inheritance::followed(&pending.catalog, action, table, &now, &heir)? {
            notices.extend(Box::pin(altering.change(pending, &heir, &action)).await?);
        }
    }

    if let AlterAction::AddColumn { column, .. } = action {
        Box::pin(not_null::pass_down(altering, pending, &before, table.id, &column.name)).await?;
    }
    if let Some(name) = identity::changed_column(action).filter(|_| table.family.partitioned_by.is_some())
        && members.len() > 1
    {
        identity::follow(pending, table.id, name)?;
    }
    partition::check_keys(pending, table.id)?;
    Ok(notices)
}

/// Returns `actions` with only the last ALTER COLUMN TYPE of each column. Earlier ones have no effect, because every
/// conversion starts from the old row. Fails with 0A000 if an earlier one names a type other than the current.
fn without_superseded(
    catalog: &CatalogSnapshot,
    table: &Table,
    actions: &[AlterAction],
) -> SqlResult<Vec<AlterAction>> {
    let mut kept_actions = Vec::with_capacity(actions.len());
    for (at, action) in actions.iter().enumerate() {
        if let AlterAction::AlterColumn(name, ColumnAction::SetType { type_name, .. }) = action
            && let Some(column) = table.position(name)
            && actions[at + 1..].iter().any(
                |later| matches!(later, AlterAction::AlterColumn(other, ColumnAction::SetType { .. }) if other == name),
            )
        {
            if crate::type_name::resolve(type_name, catalog)? != table.columns[column].column_type {
                sql_bail!(FEATURE_NOT_SUPPORTED, "cannot alter type of column \"{name}\" twice");
            }
        } else {
            kept_actions.push(action.clone());
        }
    }
    Ok(kept_actions)
}

/// Returns the positions of the columns that the USING clauses of ALTER COLUMN TYPE read.
fn using_clause_columns(table: &Table, actions: &[AlterAction]) -> Vec<usize> {
    let read = |action: &AlterAction| match action {
        AlterAction::AlterColumn(_, ColumnAction::SetType { using: Some(using), .. }) => table.read_by(&using.text),
        _ => Vec::new(),
    };
    actions.iter().flat_map(read).collect()
}
