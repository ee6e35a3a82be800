//! Typed forms of CREATE EVENT TRIGGER, ALTER EVENT TRIGGER and COMMENT ON EVENT TRIGGER.

use pg::{
    Error, ParsedStatement, Result, SqlState,
    ast::{CreateEventTrigStmt, Node, ObjectType},
    parsed::not_yet,
    pg_bail,
};

use super::{
    policy::{name_parts, text_or_empty},
    publication::plain_name,
    tag,
};

/// The command tags that fire event triggers, apart from CREATE, ALTER and DROP of a kind of object.
const OTHER_DDL: &str = "ALTER DEFAULT PRIVILEGES, COMMENT, CREATE TABLE AS, DROP OWNED, GRANT, IMPORT FOREIGN SCHEMA, \
    REFRESH MATERIALIZED VIEW, REINDEX, REVOKE, SECURITY LABEL, SELECT INTO";
/// The command tags that fire no event triggers.
const WITHOUT_EVENTS: &str = "\
    ALTER DATABASE, ALTER EVENT TRIGGER, ALTER ROLE, ALTER SYSTEM, ALTER TABLESPACE, ANALYZE, BEGIN, CALL, \
    CHECKPOINT, CLOSE, CLUSTER, COMMIT, COMMIT PREPARED, COPY, CREATE DATABASE, CREATE EVENT TRIGGER, \
    CREATE ROLE, CREATE TABLESPACE, DEALLOCATE, DECLARE CURSOR, DELETE, DISCARD, DO, DROP DATABASE, \
    DROP EVENT TRIGGER, DROP ROLE, DROP TABLESPACE, EXECUTE, EXPLAIN, FETCH, GRANT ROLE, INSERT, LISTEN, LOAD, \
    LOCK TABLE, MERGE, MOVE, NOTIFY, PREPARE, PREPARE TRANSACTION, REASSIGN OWNED, RELEASE, RESET, \
    REVOKE ROLE, ROLLBACK, ROLLBACK PREPARED, SAVEPOINT, SELECT, SET, SET CONSTRAINTS, SHOW, START TRANSACTION, \
    TRUNCATE TABLE, UNLISTEN, UPDATE, VACUUM";
/// The command tags that fire `table_rewrite`.
const REWRITING_DDL: &str = "ALTER MATERIALIZED VIEW, ALTER TABLE, ALTER TYPE";

/// A point in a DDL command at which event triggers fire (PostgreSQL manual, 40.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DdlEvent {
    /// Before the command.
    CommandStart,
    /// Before the command rewrites a table.
    TableRewrite,
    /// After a command that has dropped objects.
    SqlDrop,
    /// After the command, and after `SqlDrop`.
    CommandEnd,
}

impl DdlEvent {
    /// Returns the event's name, as in `TG_EVENT`.
    pub fn name(self) -> &'static str {
        match self {
            DdlEvent::CommandStart => "ddl_command_start",
            DdlEvent::TableRewrite => "table_rewrite",
            DdlEvent::SqlDrop => "sql_drop",
            DdlEvent::CommandEnd => "ddl_command_end",
        }
    }
}

/// A statement about one event trigger, other than DROP and OWNER TO.
#[derive(Clone, Debug)]
pub struct EventTriggerStatement {
    /// The event trigger's name.
    pub name: String,
    /// What the statement does.
    pub action: EventTriggerAction,
}

/// The operation of a statement about an event trigger.
#[derive(Clone, Debug)]
pub enum EventTriggerAction {
    /// CREATE EVENT TRIGGER.
    Create {
        /// The event after ON.
        event: DdlEvent,
        /// The command tags after WHEN TAG IN, in upper case; empty for all commands.
        tags: Vec<String>,
        /// The parts of the function's name.
        function: Vec<String>,
    },
    /// ENABLE or DISABLE, with the new value of `pg_event_trigger.evtenabled`.
    Enable(u8),
    /// RENAME TO, with the new name.
    Rename(String),
    /// COMMENT ON EVENT TRIGGER. An empty text removes the comment.
    Comment(String),
}

impl EventTriggerStatement {
    /// Converts a parsed statement, or returns `None` if it is of another kind. Fails with 42601 for an unknown event,
    /// filter or tag, and with 0A000 for the tag of a command that does not fire the event.
    pub fn of(parsed: &ParsedStatement) -> Result<Option<Self>> {
        let (name, action) = match parsed.node() {
            Node::CreateEventTrigStmt(create) => (text_or_empty(&create.trigname), read_create_action(create)?),
            Node::AlterEventTrigStmt(alter) => {
                (text_or_empty(&alter.trigname), EventTriggerAction::Enable(alter.tgenabled))
            }
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_EVENT_TRIGGER => {
                (plain_name(&rename.object), EventTriggerAction::Rename(text_or_empty(&rename.newname)))
            }
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_EVENT_TRIGGER => {
                (plain_name(&comment.object), EventTriggerAction::Comment(text_or_empty(&comment.comment)))
            }
            _ => return Ok(None),
        };
        Ok(Some(EventTriggerStatement { name, action }))
    }

    /// Returns the command tag.
    pub fn tag(&self) -> &'static str {
        match self.action {
            EventTriggerAction::Create { .. } => "CREATE EVENT TRIGGER",
            EventTriggerAction::Comment(_) => "COMMENT",
            _ => "ALTER EVENT TRIGGER",
        }
    }
}

fn read_create_action(create: &CreateEventTrigStmt) -> Result<EventTriggerAction> {
    use DdlEvent::{CommandEnd, CommandStart, SqlDrop, TableRewrite};
    let syntax = |message: String| Error::new(SqlState::SYNTAX_ERROR, message);
    let name = text_or_empty(&create.eventname);
    if name == "login" {
        return Err(not_yet("an event trigger on login"));
    }
    let event = [CommandStart, TableRewrite, SqlDrop, CommandEnd].into_iter().find(|event| event.name() == name);
    let event = event.ok_or_else(|| syntax(format!("unrecognized event name \"{name}\"")))?;

    let mut tags = Vec::new();
    for node in create.whenclause.iter().flatten() {
        let Node::DefElem(filter) = node else { continue };
        tags = match (text_or_empty(&filter.defname).as_str(), &filter.arg) {
            ("tag", Some(Node::List(values))) if tags.is_empty() => name_parts(values),
            ("tag", _) => return Err(syntax("filter variable \"tag\" specified more than once".to_owned())),
            (other, _) => return Err(syntax(format!("unrecognized filter variable \"{other}\""))),
        };
    }

    for written in &tags {
        let tag = written.to_ascii_uppercase();
        let is_in = |list: &str| list.split(", ").any(|candidate| candidate == tag);
        if is_in(WITHOUT_EVENTS) || (event == TableRewrite && !is_in(REWRITING_DDL)) {
            pg_bail!(FEATURE_NOT_SUPPORTED, "event triggers are not supported for {written}");
        }
        if !is_in(OTHER_DDL) && !tag::is_known(&tag) {
            return Err(syntax(format!("filter value \"{written}\" not recognized for filter variable \"tag\"")));
        }
    }

    for tag in &mut tags {
        tag.make_ascii_uppercase();
    }
    Ok(EventTriggerAction::Create { event, tags, function: name_parts(&create.funcname) })
}
