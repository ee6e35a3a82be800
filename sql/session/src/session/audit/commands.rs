//! The class and the tag of a utility statement, from its parse tree. Pure logic, without I/O.

use analyzer::ddl::{CommandSubject, DdlCommand};
use pg::{
    ParsedStatement,
    ast::{DiscardMode, Node, ObjectType, TransactionStmtKind, VariableSetKind},
};
use syntax::{Command, flashback, namespace_grant, parse_one, split_points};

use super::entry::{Entry, UNKNOWN_COMMAND};
use crate::{
    plan::PlanKind,
    session::settings::audit_settings::AuditClass::{self, Ddl, Misc, MiscSet, Read, Role, Write},
};

/// A utility statement as the audit log sees it.
pub(super) struct AuditedCommand {
    /// The statement's entry without an object.
    pub entry: Entry,
    /// The parse tree, unless PostgreSQL's grammar lacks the statement.
    pub parsed: Option<ParsedStatement>,
    /// What the statement defines, if its objects are logged.
    pub definition: Option<DdlCommand>,
}

impl AuditedCommand {
    /// Describes the statement `sql`. Returns `None` if only the queries that it runs are logged.
    pub fn of(sql: &str, kind: &PlanKind) -> Option<Self> {
        let without_tree = |class, command| Self { entry: Entry::new(class, command), parsed: None, definition: None };
        match kind {
            PlanKind::Empty | PlanKind::InsertAsOf(_) => return None,
            PlanKind::Copy(copy) => return Some(without_tree(if copy.what.from { Write } else { Read }, "COPY")),
            _ => {}
        }

        let Some(parsed) = parse_statement(sql) else {
            // Only FLASHBACK, grants on namespaces and SPLIT have no tree.
            return Some(match namespace_grant::parse(sql) {
                Some(_) => without_tree(Role, "GRANT"),
                None if flashback::is_flashback(sql) => without_tree(Ddl, flashback::TAG),
                None => without_tree(Ddl, "ALTER TABLE"),
            });
        };

        let is_analyzed = matches!(kind, PlanKind::Explain(explain) if explain.options.analyze);
        let of_session = session_command(parsed.node(), is_analyzed);
        let definition = if of_session.is_some() { None } else { DdlCommand::of(&parsed) };
        let (class, command) = match &definition {
            Some(DdlCommand { tag, subject: CommandSubject::Privileges(_), .. }) => (Role, *tag),
            Some(definition) => (Ddl, definition.tag),
            None => of_session.unwrap_or_else(|| cluster_command(parsed.node())),
        };
        Some(Self { entry: Entry::new(class, command), parsed: Some(parsed), definition })
    }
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

fn is_write(query: Option<&Node>) -> bool {
    matches!(query, Some(Node::InsertStmt(_) | Node::UpdateStmt(_) | Node::DeleteStmt(_) | Node::MergeStmt(_)))
}

fn creates_table(query: Option<&Node>) -> bool {
    match query {
        Some(Node::SelectStmt(select)) => select.intoClause.is_some(),
        other => matches!(other, Some(Node::CreateTableAsStmt(_))),
    }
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
        Node::ExplainStmt(explain) if is_analyzed && creates_table(explain.query.as_ref()) => (Ddl, "EXPLAIN"),
        Node::ExplainStmt(_) => (Misc, "EXPLAIN"),
        Node::DeclareCursorStmt(_) => (Read, "DECLARE CURSOR"),
        Node::FetchStmt(fetch) => (Misc, if fetch.ismove { "MOVE" } else { "FETCH" }),
        Node::ClosePortalStmt(close) => {
            (Misc, if close.portalname.is_some() { "CLOSE CURSOR" } else { "CLOSE CURSOR ALL" })
        }
        Node::ExecuteStmt(_) => (Misc, "EXECUTE"),
        Node::DeallocateStmt(deallocate) => {
            (Misc, if deallocate.name.is_some() { "DEALLOCATE" } else { "DEALLOCATE ALL" })
        }
        Node::VariableShowStmt(_) => (Misc, "SHOW"),
        Node::DiscardStmt(discard) => (Misc, discard_tag(discard.target)),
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

fn discard_tag(target: DiscardMode) -> &'static str {
    match target {
        DiscardMode::DISCARD_PLANS => "DISCARD PLANS",
        DiscardMode::DISCARD_SEQUENCES => "DISCARD SEQUENCES",
        DiscardMode::DISCARD_TEMP => "DISCARD TEMP",
        _ => "DISCARD ALL",
    }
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
fn cluster_command(node: &Node) -> (AuditClass, &'static str) {
    let alteration = |kind: ObjectType| match kind {
        ObjectType::OBJECT_ROLE => (Role, "ALTER ROLE"),
        ObjectType::OBJECT_DATABASE => (Ddl, "ALTER DATABASE"),
        ObjectType::OBJECT_EVENT_TRIGGER => (Ddl, "ALTER EVENT TRIGGER"),
        _ => (Ddl, UNKNOWN_COMMAND),
    };

    match node {
        Node::CreateRoleStmt(_) => (Role, "CREATE ROLE"),
        Node::AlterRoleStmt(_) | Node::AlterRoleSetStmt(_) => (Role, "ALTER ROLE"),
        Node::DropRoleStmt(_) => (Role, "DROP ROLE"),
        Node::GrantRoleStmt(grant) => (Role, if grant.is_grant { "GRANT ROLE" } else { "REVOKE ROLE" }),
        Node::GrantStmt(grant) => (Role, if grant.is_grant { "GRANT" } else { "REVOKE" }),
        Node::RenameStmt(rename) => alteration(rename.renameType),
        Node::AlterOwnerStmt(alter) => alteration(alter.objectType),
        Node::CommentStmt(_) => (Ddl, "COMMENT"),
        Node::CreatedbStmt(_) => (Ddl, "CREATE DATABASE"),
        Node::AlterDatabaseStmt(_) | Node::AlterDatabaseSetStmt(_) | Node::AlterDatabaseRefreshCollStmt(_) => {
            (Ddl, "ALTER DATABASE")
        }
        Node::DropdbStmt(_) => (Ddl, "DROP DATABASE"),
        Node::AlterSystemStmt(_) => (Ddl, "ALTER SYSTEM"),
        Node::ReassignOwnedStmt(_) => (Ddl, "REASSIGN OWNED"),
        Node::CreateEventTrigStmt(_) => (Ddl, "CREATE EVENT TRIGGER"),
        Node::AlterEventTrigStmt(_) => (Ddl, "ALTER EVENT TRIGGER"),
        Node::DropStmt(drop) if drop.removeType == ObjectType::OBJECT_EVENT_TRIGGER => (Ddl, "DROP EVENT TRIGGER"),
        _ => (Ddl, UNKNOWN_COMMAND),
    }
}
