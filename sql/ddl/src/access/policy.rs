//! CREATE, ALTER and DROP POLICY (manual, 5.8).
//!
//! A policy's condition is stored as a hidden view, `SELECT FROM ONLY table WHERE condition`. That way its dependencies
//! are tracked and renames are applied to it, as for any view.

use std::sync::Arc;

use analyzer::ddl::policy::{PolicyAction, PolicyClauses, PolicyStatement};
use catalog::{
    CatalogSnapshot, ObjectDescriptor, Table,
    access::{Class, Securable, denied, roles},
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::{INFORMATION_SCHEMA, quoted},
    role::{
        acl::PUBLIC,
        protection::{Policy, Protection},
    },
    table_locks::Mode,
};
use gateway::Gateway;
use pg::ObjectKind;

use crate::{PendingDdl, object, report};

/// Name prefix of the hidden views that store the conditions of row security policies. The views are created in
/// `information_schema`, because that schema is never dropped.
const CONDITION: &str = "flaredb_condition_";

/// Returns the table of a policy statement. Fails with 42P01 or 42809, or with 42501 unless the user owns it.
pub fn table(catalog: &CatalogSnapshot, statement: &PolicyStatement) -> SqlResult<Table> {
    let relation = catalog.securable_relation(&statement.table)?;
    catalog.check_owner(&relation).map_err(|error| match statement.action {
        PolicyAction::Drop { .. } | PolicyAction::Comment(_) => {
            denied(format!("must be owner of relation {}", relation.name))
        }
        _ => error,
    })?;

    let table = catalog.by_id(relation.oid).filter(|_| relation.class == Class::Table);
    table.cloned().ok_or_else(|| sql_error!(WRONG_OBJECT_TYPE, "\"{}\" is not a table", relation.name))
}

/// Returns the table locks of a statement: one on its table, and one on each relation that a new condition reads.
pub fn locks(
    catalog: &CatalogSnapshot,
    statement: &PolicyStatement,
    session_snapshot: &pg::SessionSnapshot,
) -> Vec<(u32, Mode)> {
    let Ok(table) = table(catalog, statement) else { return Vec::new() };
    let mut locks = vec![(table.id, Mode::AccessExclusive)];
    if let PolicyAction::Create { clauses, .. } | PolicyAction::Alter(clauses) = &statement.action {
        for text in clauses.using.iter().chain(&clauses.check) {
            locks.extend(crate::locks::of_definition(
                &condition_view(CONDITION, &table, text),
                catalog,
                session_snapshot,
            ));
        }
    }
    locks
}

/// Returns the statement that creates the hidden view `name` for a condition of a policy on `table`.
fn condition_view(name: &str, table: &Table, condition: &str) -> String {
    let schema = quoted(&table.schema);
    let table_name = quoted(&table.name);
    format!("CREATE VIEW {INFORMATION_SCHEMA}.{name} AS SELECT FROM ONLY {schema}.{table_name} WHERE {condition}")
}

/// Runs CREATE, ALTER or DROP POLICY, adding its changes to `pending`. Returns notices for the client.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &PolicyStatement,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    let PolicyStatement { name, action, .. } = statement;
    let skips = matches!(action, PolicyAction::Drop { if_exists: true });
    let table = match table(&pending.catalog, statement) {
        Err(error) if skips && error.sqlstate == SqlState::UNDEFINED_TABLE => return Ok(vec![report::skipped(&error)]),
        other => other?,
    };

    let object = Securable::table(&table);
    let mut protection = Protection::clone(&pending.catalog.protection(&object));

    let describe_policy = |name: &str| format!("policy \"{name}\" for table \"{}\"", table.name);
    let place = |name: &str| protection.policies.iter().position(|candidate| candidate.name == name);
    let duplicate_error = |name: &str| Err(sql_error!(DUPLICATE_OBJECT, "{} already exists", describe_policy(name)));
    let mut policy = match (action, place(name)) {
        (PolicyAction::Create { .. }, Some(_)) => return duplicate_error(name),
        (PolicyAction::Rename(to), _) if place(to).is_some() => return duplicate_error(to),
        (PolicyAction::Create { command, permissive, .. }, None) => {
            let id = gateway.new_oids(&pending.catalog, 1).await?;
            Policy {
                id,
                name: name.clone(),
                command: u32::from(*command),
                permissive: *permissive,
                ..Policy::default()
            }
        }
        (_, Some(at)) => protection.policies.remove(at),
        (_, None) if skips => {
            let message = format!("policy \"{name}\" for relation \"{}\" does not exist, skipping", table.name);
            return Ok(vec![report::notice(message)]);
        }
        (_, None) => {
            sql_bail!(UNDEFINED_OBJECT, "{} does not exist", describe_policy(name));
        }
    };

    let mut notices = Vec::new();
    match action {
        PolicyAction::Create { clauses, .. } | PolicyAction::Alter(clauses) => {
            check_clauses(&policy, clauses, matches!(action, PolicyAction::Alter(_)))?;
            notices.extend(set_roles(&pending.catalog, &mut policy, clauses)?);
            for (condition, text) in [(&mut policy.using, &clauses.using), (&mut policy.check, &clauses.check)] {
                let Some(text) = text else { continue };
                let old = condition.replace(store_condition(gateway, pending, &table, text, session_snapshot).await?);
                if let Some(old) = old {
                    pending.drop_object(old);
                }
            }
        }
        PolicyAction::Rename(to) => policy.name.clone_from(to),
        PolicyAction::Comment(text) => policy.comment = text.clone().filter(|text| !text.is_empty()),
        PolicyAction::Drop { .. } => policy.conditions().for_each(|id| pending.drop_object(id)),
    }

    if !matches!(action, PolicyAction::Drop { .. }) {
        protection.policies.push(policy);
        protection.policies.sort_by(|a, b| a.name.cmp(&b.name));
    }
    pending.protect(&object, protection);
    Ok(notices)
}

/// Fails with 42601 for WITH CHECK in a SELECT or DELETE policy, and for USING in an INSERT policy.
fn check_clauses(policy: &Policy, clauses: &PolicyClauses, alters: bool) -> SqlResult<()> {
    Err(SqlError::syntax(match policy.command as u8 {
        b'r' | b'd' if clauses.check.is_some() && alters => "only USING expression allowed for SELECT, DELETE",
        b'r' | b'd' if clauses.check.is_some() => "WITH CHECK cannot be applied to SELECT or DELETE",
        b'a' if clauses.using.is_some() => "only WITH CHECK expression allowed for INSERT",
        _ => return Ok(()),
    }))
}

fn set_roles(catalog: &CatalogSnapshot, policy: &mut Policy, clauses: &PolicyClauses) -> SqlResult<Option<SqlError>> {
    if !clauses.roles.is_empty() {
        policy.roles =
            clauses.roles.iter().map(|name| roles::resolve_grantee(catalog, name)).collect::<SqlResult<_>>()?;
    }

    if policy.roles.len() == 1 || !policy.roles.contains(&PUBLIC) {
        return Ok(None);
    }

    policy.roles = vec![PUBLIC];
    let message = "ignoring specified roles other than PUBLIC";
    let warning = SqlError::notice(Severity::Warning, SqlState::INVALID_PARAMETER_VALUE, message);
    Ok(Some(warning.with_hint("All roles are members of the PUBLIC role.")))
}

/// Stores a policy's condition as a hidden view, which tracks its dependencies. Returns the view's object id.
async fn store_condition(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    table: &Table,
    text: &str,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<u32> {
    let name = format!("{CONDITION}{}_", gateway.new_oids(&pending.catalog, 1).await?);
    let view = condition_view(&name, table, text);

    pending.catalog.analyze_clause(
        table,
        catalog::binding::Clause::new(analyzer::Place::Policy),
        text,
        session_snapshot,
    )?;
    object::define(gateway, pending, &view, session_snapshot).await.map_err(SqlError::without_position)?;

    let view = pending.catalog.named(ObjectKind::View, INFORMATION_SCHEMA, &name).cloned();
    let view = view.ok_or_else(|| SqlError::internal("the condition of a policy was not kept"))?;
    pending.put_object(Arc::new(ObjectDescriptor {
        kind: ObjectKind::Condition,
        rule_of: Some(table.id),
        ..(*view).clone()
    }));
    Ok(view.id)
}
