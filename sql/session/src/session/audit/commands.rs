//! The audit entries of utility statements, from their parse trees and the catalog before they run. Pure logic, without
//! I/O.

use std::sync::Arc;

use analyzer::ddl::{CommandSubject, DdlCommand, ObjectReference, RelationName, object::DropStatement};
use catalog::{Address, CatalogSnapshot};
use ddl::drop::Request;
use pg::{
    ParsedStatement,
    ast::{Node, ObjectType, RangeVar, TransactionStmtKind, VariableSetKind},
    parsed::qualified_name,
    quoted,
};
use syntax::{Command, namespace_grant, parse_one, split_points};
use system::object_address::{identify, resolve};

use super::entry::Entry;
use crate::{
    plan::PlanKind,
    session::settings::audit_settings::AuditClass::{self, Ddl, Misc, MiscSet, Read, Role, Write},
};

/// `RangeVar::relpersistence` of a temporary relation.
const TEMPORARY_PERSISTENCE: u8 = b't';

/// Returns a statement's text without passwords. Login rules are left out as a whole, because their options may have
/// some.
pub(super) fn without_secrets(sql: &str) -> &str {
    if let Some(parsed) = parse_statement(sql)
        && let Node::AlterSystemStmt(alter) = parsed.node()
        && let Some(set) = &alter.setstmt
        && !set.args.is_empty()
        && set.name.as_deref().is_some_and(|name| name.eq_ignore_ascii_case("hba"))
    {
        return "ALTER SYSTEM SET hba";
    }
    pg::without_passwords(sql)
}

/// Parses a statement without the clauses that PostgreSQL's grammar lacks.
fn parse_statement(sql: &str) -> Option<ParsedStatement> {
    if let Ok(mut statements) = pg::parse(sql) {
        return statements.pop();
    }
    match parse_one(sql) {
        Ok(Command::AsOf(_, _, text)) => pg::parse(&text).ok()?.pop(),
        _ => pg::parse(&split_points::without_clause(sql)?).ok()?.pop(),
    }
}

/// Returns the entries of the utility statement `sql`. The queries that it runs have their own.
pub(super) fn command_entries(sql: &str, kind: &PlanKind, catalog: &Arc<CatalogSnapshot>) -> Vec<Entry> {
    match kind {
        PlanKind::Empty | PlanKind::InsertAsOf(_) => return Vec::new(),
        PlanKind::Copy(copy) if copy.what.table.is_some() && copy.url.is_none() => return Vec::new(),
        PlanKind::Copy(copy) => return vec![Entry::new(if copy.what.from { Write } else { Read }, "COPY")],
        _ => {}
    }

    let Some(parsed) = parse_statement(sql) else {
        // Only grants on namespaces and SPLIT have no tree.
        let is_grant = namespace_grant::parse(sql).is_some();
        return vec![if is_grant { Entry::new(Role, "GRANT") } else { Entry::new(Ddl, "ALTER TABLE") }];
    };

    let is_analyzed = matches!(kind, PlanKind::Explain(explain) if explain.options.analyze);
    let known = session_command(parsed.node(), is_analyzed).or_else(|| cluster_command(parsed.node()));
    if let Some((class, command)) = known {
        return vec![Entry::new(class, command)];
    }

    match DdlCommand::of(&parsed) {
        Some(command) => ddl_entries(&parsed, &command, catalog),
        None => vec![Entry::new(Ddl, if matches!(parsed.node(), Node::DropStmt(_)) { "DROP" } else { "ALTER" })],
    }
}

fn is_write(query: Option<&Node>) -> bool {
    matches!(query, Some(Node::InsertStmt(_) | Node::UpdateStmt(_) | Node::DeleteStmt(_) | Node::MergeStmt(_)))
}

/// Returns the class and the tag of a statement that defines nothing. `is_analyzed` is true for EXPLAIN ANALYZE.
fn session_command(node: &Node, is_analyzed: bool) -> Option<(AuditClass, &'static str)> {
    Some(match node {
        Node::TransactionStmt(statement) => (Misc, transaction_tag(statement.kind)),
        Node::VariableSetStmt(set) => match set.kind {
            VariableSetKind::VAR_RESET | VariableSetKind::VAR_RESET_ALL => (MiscSet, "RESET"),
            _ => (MiscSet, "SET"),
        },
        Node::PrepareStmt(prepare) => (if is_write(prepare.query.as_ref()) { Write } else { Read }, "PREPARE"),
        Node::ExplainStmt(explain) if is_analyzed && is_write(explain.query.as_ref()) => (Write, "EXPLAIN"),
        Node::ExplainStmt(_) => (Misc, "EXPLAIN"),
        Node::DeclareCursorStmt(_) => (Read, "DECLARE CURSOR"),
        Node::FetchStmt(fetch) => (Misc, if fetch.ismove { "MOVE" } else { "FETCH" }),
        Node::ClosePortalStmt(_) => (Misc, "CLOSE CURSOR"),
        Node::ExecuteStmt(_) => (Misc, "EXECUTE"),
        Node::DeallocateStmt(_) => (Misc, "DEALLOCATE"),
        Node::VariableShowStmt(_) => (Misc, "SHOW"),
        Node::DiscardStmt(_) => (Misc, "DISCARD"),
        Node::NotifyStmt(_) => (Misc, "NOTIFY"),
        Node::ListenStmt(_) => (Misc, "LISTEN"),
        Node::UnlistenStmt(_) => (Misc, "UNLISTEN"),
        Node::LoadStmt(_) => (Misc, "LOAD"),
        Node::LockStmt(_) => (Misc, "LOCK TABLE"),
        Node::ConstraintsSetStmt(_) => (Misc, "SET CONSTRAINTS"),
        Node::VacuumStmt(vacuum) => (Misc, if vacuum.is_vacuumcmd { "VACUUM" } else { "ANALYZE" }),
        Node::CheckPointStmt(_) => (Misc, "CHECKPOINT"),
        Node::ReindexStmt(_) => (Misc, "REINDEX"),
        Node::RepackStmt(_) => (Ddl, "CLUSTER"),
        Node::TruncateStmt(_) => (Write, "TRUNCATE TABLE"),
        _ => return None,
    })
}

fn transaction_tag(kind: TransactionStmtKind) -> &'static str {
    match kind {
        TransactionStmtKind::TRANS_STMT_BEGIN => "BEGIN",
        TransactionStmtKind::TRANS_STMT_START => "START TRANSACTION",
        TransactionStmtKind::TRANS_STMT_COMMIT => "COMMIT",
        TransactionStmtKind::TRANS_STMT_SAVEPOINT => "SAVEPOINT",
        TransactionStmtKind::TRANS_STMT_RELEASE => "RELEASE",
        TransactionStmtKind::TRANS_STMT_PREPARE => "PREPARE TRANSACTION",
        TransactionStmtKind::TRANS_STMT_COMMIT_PREPARED => "COMMIT PREPARED",
        TransactionStmtKind::TRANS_STMT_ROLLBACK_PREPARED => "ROLLBACK PREPARED",
        _ => "ROLLBACK",
    }
}

/// Returns the class and the tag of a statement about roles, databases or the like, which [`DdlCommand`] leaves out.
fn cluster_command(node: &Node) -> Option<(AuditClass, &'static str)> {
    Some(match node {
        Node::CreateRoleStmt(_) => (Role, "CREATE ROLE"),
        Node::AlterRoleStmt(_) | Node::AlterRoleSetStmt(_) => (Role, "ALTER ROLE"),
        Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_ROLE => (Role, "ALTER ROLE"),
        Node::DropRoleStmt(_) => (Role, "DROP ROLE"),
        Node::GrantRoleStmt(grant) => (Role, if grant.is_grant { "GRANT ROLE" } else { "REVOKE ROLE" }),
        Node::GrantStmt(grant) if grant.objtype != ObjectType::OBJECT_TABLE => {
            (Role, if grant.is_grant { "GRANT" } else { "REVOKE" })
        }
        Node::CreatedbStmt(_) => (Ddl, "CREATE DATABASE"),
        Node::AlterDatabaseStmt(_) | Node::AlterDatabaseSetStmt(_) => (Ddl, "ALTER DATABASE"),
        Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_DATABASE => (Ddl, "ALTER DATABASE"),
        Node::DropdbStmt(_) => (Ddl, "DROP DATABASE"),
        Node::AlterSystemStmt(_) => (Ddl, "ALTER SYSTEM"),
        Node::ReassignOwnedStmt(_) => (Ddl, "REASSIGN OWNED"),
        Node::CreateEventTrigStmt(_) => (Ddl, "CREATE EVENT TRIGGER"),
        Node::AlterEventTrigStmt(_) => (Ddl, "ALTER EVENT TRIGGER"),
        _ => return None,
    })
}

/// Returns an entry for each object that a DDL command names, or one without an object.
fn ddl_entries(parsed: &ParsedStatement, command: &DdlCommand, catalog: &Arc<CatalogSnapshot>) -> Vec<Entry> {
    let entry = Entry::new(Ddl, command.tag);
    let addresses: Vec<Address> = match &command.subject {
        CommandSubject::Privileges(kind) => return vec![Entry::new(Role, command.tag).about(kind, String::new())],
        CommandSubject::Created(reference) => {
            let kind = command.tag.strip_prefix("CREATE ").map_or("TABLE", |kind| kind.trim_end_matches(" AS"));
            let name = created_name(parsed, reference.as_ref(), catalog);
            return vec![entry.about(kind, name.unwrap_or_default())];
        }
        CommandSubject::Altered(reference) => Vec::from_iter(resolve(catalog, reference).ok()),
        CommandSubject::Dropped if command.dropped_parts.is_empty() && DropStatement::of(parsed).is_some() => {
            Request::read(catalog, parsed.text()).map(|request| request.named).unwrap_or_default()
        }
        CommandSubject::Dropped | CommandSubject::Indexes(_) => {
            command.dropped_parts.iter().filter_map(|part| resolve(catalog, part).ok()).collect()
        }
    };

    let mut entries = Vec::new();
    for address in addresses {
        if let Ok((kind, Some(identity))) = identify(catalog, address) {
            entries.push(entry.clone().about(&kind, identity.text));
        }
    }
    if entries.is_empty() { vec![entry] } else { entries }
}

/// Returns the qualified name that the object of a CREATE will have.
fn created_name(
    parsed: &ParsedStatement,
    reference: Option<&ObjectReference>,
    catalog: &CatalogSnapshot,
) -> Option<String> {
    let schema_for = |schema: Option<&str>, name: &str, is_temporary: bool| {
        let name = RelationName { schema: schema.map(str::to_owned), name: name.to_owned() };
        catalog.creation_schema(&name, is_temporary).ok()
    };
    let new_relation = |relation: &RangeVar| {
        let name = relation.relname.as_deref()?;
        let is_temporary = relation.relpersistence == TEMPORARY_PERSISTENCE;
        Some(qualified_name(&schema_for(relation.schemaname.as_deref(), name, is_temporary)?, name))
    };

    match parsed.node() {
        Node::CreateStmt(create) => new_relation(create.relation.as_deref()?),
        Node::ViewStmt(create) => new_relation(create.view.as_deref()?),
        Node::CreateSeqStmt(create) => new_relation(create.sequence.as_deref()?),
        Node::CreateTableAsStmt(create) => new_relation(create.into.as_deref()?.rel.as_deref()?),
        Node::SelectStmt(_) => new_relation(parsed.select_into()?.rel.as_deref()?),
        Node::CreateSchemaStmt(create) => create.schemaname.as_deref().map(quoted),
        Node::CreateExtensionStmt(create) => create.extname.as_deref().map(quoted),
        Node::IndexStmt(create) => {
            let table = create.relation.as_deref()?;
            let schema = catalog.schema_of_relation(table.schemaname.as_deref(), table.relname.as_deref()?)?;
            Some(qualified_name(schema, create.idxname.as_deref()?))
        }
        Node::CreateFunctionStmt(_) => {
            let ObjectReference { names, arguments, .. } = reference?;
            let (name, qualifiers) = names.split_last()?;
            let schema = schema_for(qualifiers.last().map(String::as_str), name, false)?;
            Some(format!("{}({})", qualified_name(&schema, name), arguments.as_ref()?.join(",")))
        }
        Node::CreateTrigStmt(_) | Node::RuleStmt(_) | Node::CreatePolicyStmt(_) => {
            let [qualifiers @ .., table, name] = &reference?.names[..] else { return None };
            let schema = catalog.schema_of_relation(qualifiers.last().map(String::as_str), table)?;
            Some(format!("{} on {}", quoted(name), qualified_name(schema, table)))
        }
        _ => None,
    }
}
