//! Parses a text into statements with PostgreSQL's grammar.

use std::{cell::Cell, ops::Range, sync::Arc};

use rupg_common::{Error, Result, SqlState};
use rupg_sql::{
    Lexer,
    nodes::{Equal, Node},
    token,
};

use super::{
    memory::check_room_to_parse,
    nesting::check_depth,
    past_clause::{Clauses, PastClause},
};

pub use crate::node::WriteKind;

/// A relation's schema, if the statement names one, and its name.
pub type TableName = (Option<String>, String);

/// One parsed statement of a SQL text that may contain several.
#[derive(Clone, Debug)]
pub struct ParsedStatement {
    pub(crate) node: Node,
    pub(crate) text: Arc<str>,
    pub(crate) range: Range<usize>,
    pub(crate) past_clauses: Vec<PastClause>,
}

/// The category of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A query, a CALL, or a statement that writes rows (INSERT, UPDATE, DELETE, MERGE).
    Rows,
    /// DO: a block of code.
    Code,
    /// Any other statement, such as transaction control or SET.
    Other,
}

thread_local! {
    static PARSES: Cell<u64> = const { Cell::new(0) };
}

/// Returns how often this thread has called [`parse`]. Tests use it to find statements that are parsed twice.
pub fn parse_count() -> u64 {
    PARSES.get()
}

/// Parses the name of a type, such as `varchar(3)[]`. Fails with 42601 if the text is something else, and with 53200 if
/// it is too long for the memory.
pub fn type_name(text: &str) -> Result<rupg_sql::nodes::TypeName> {
    let invalid = || pg_error!(SYNTAX_ERROR, "invalid type name \"{text}\"");
    if text.trim().is_empty() {
        return Err(invalid());
    }

    check_room_to_parse(text)?;
    check_depth(text)?;
    let name = rupg_sql::parse_type_name(text).map_err(|error| {
        let at = error.location;
        Error::from(error).with_position(at)
    })?;
    if name.setof { Err(invalid()) } else { Ok(name) }
}

/// The hint that only the grammar of PostgreSQL 19 gives.
const LATER_HINT: &str = "Try the COPY (SELECT ... WHERE ...) TO variant.";

/// Parses a text into its statements. Fails with 42601 on a syntax error, whose position is in bytes, and
/// with 54001 if the text is nested too deeply.
pub fn parse(text: &str) -> Result<Vec<ParsedStatement>> {
    read_with_grammar(text).or_else(|error| read_with_past_clauses(text, error))
}

/// Parses a text that the grammar has refused with `error`, if its tables have AS OF SYSTEM TIME.
#[cold]
fn read_with_past_clauses(text: &str, error: Error) -> Result<Vec<ParsedStatement>> {
    if error.state() != SqlState::SYNTAX_ERROR {
        return Err(error);
    }
    let Some(clauses) = Clauses::find(text) else { return Err(error) };

    let mut statements = read_with_grammar(&clauses.blank_out(text))?;
    if !clauses.attach(&mut statements) {
        return Err(error);
    }

    let text: Arc<str> = text.into();
    for statement in &mut statements {
        statement.text = Arc::clone(&text);
    }
    Ok(statements)
}

fn read_with_grammar(text: &str) -> Result<Vec<ParsedStatement>> {
    PARSES.set(PARSES.get() + 1);
    check_depth(text)?;

    let (list, _notices) = rupg_sql::parse(text).map_err(|mut error| {
        let at = error.location;
        error.hint = error.hint.filter(|hint| *hint != LATER_HINT);
        Error::from(error).with_position(at)
    })?;

    let text: Arc<str> = text.into();
    let mut statements = Vec::new();
    for node in list.into_iter().flatten() {
        let Node::RawStmt(raw) = node else { continue };
        let start = usize::try_from(raw.stmt_location).unwrap_or(0).min(text.len());
        let end = match usize::try_from(raw.stmt_len) {
            Ok(0) | Err(_) => text.len(),
            Ok(length) => (start + length).min(text.len()),
        };
        if let Some(node) = raw.stmt {
            let text = Arc::clone(&text);
            statements.push(ParsedStatement { node, text, range: start..end, past_clauses: Vec::new() });
        }
    }
    Ok(statements)
}

/// Returns whether PostgreSQL's grammar reads `text` as a single statement with the same tree as `parsed`.
pub fn has_same_tree(parsed: &ParsedStatement, text: &str) -> bool {
    if check_depth(text).is_err() {
        return false;
    }

    let Ok((statements, _)) = rupg_sql::parse(text) else { return false };
    let [Some(Node::RawStmt(raw))] = &statements[..] else { return false };
    raw.stmt.as_ref().is_some_and(|node| node.equal(&parsed.node))
}

impl ParsedStatement {
    /// The statement's parse tree. Its locations are byte offsets in the whole [`ParsedStatement::source`].
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns a statement whose tree is `node`, which is built from parts of this one. Its locations refer to the same
    /// [`ParsedStatement::source`].
    pub fn with_node(self, node: Node) -> Self {
        ParsedStatement { node, ..self }
    }

    /// The statement's own text.
    pub fn text(&self) -> &str {
        self.text[self.range.clone()].trim()
    }

    /// Returns whether the locations in the parse tree refer to exactly this text.
    pub fn is_parsed_from(&self, text: &str) -> bool {
        *self.text == *text
    }

    /// Returns the whole SQL text that the parse tree's locations refer to, and the byte range of this statement within
    /// it.
    pub fn source(&self) -> (&str, Range<usize>) {
        (&self.text, self.range.clone())
    }

    /// Returns the INTO clause of SELECT INTO. In a set operation it is on the first SELECT.
    pub fn select_into(&self) -> Option<&rupg_sql::nodes::IntoClause> {
        let Node::SelectStmt(select) = &self.node else { return None };
        std::iter::successors(Some(&**select), |select| select.larg.as_deref()).last()?.intoClause.as_deref()
    }

    /// Returns the kind of write if the statement is INSERT, UPDATE, DELETE or MERGE.
    pub fn write_kind(&self) -> Option<WriteKind> {
        match &self.node {
            Node::InsertStmt(_) => Some(WriteKind::Insert),
            Node::UpdateStmt(_) => Some(WriteKind::Update),
            Node::DeleteStmt(_) => Some(WriteKind::Delete),
            Node::MergeStmt(_) => Some(WriteKind::Merge),
            _ => None,
        }
    }

    /// Returns whether the statement is CALL.
    pub fn is_call(&self) -> bool {
        matches!(self.node, Node::CallStmt(_))
    }

    /// Returns whether the statement is a RENAME (of an object or a part of one) or SET SCHEMA.
    pub fn renames(&self) -> bool {
        match &self.node {
            Node::AlterEnumStmt(alter) => alter.oldVal.is_some(),
            other => matches!(other, Node::RenameStmt(_) | Node::AlterObjectSchemaStmt(_)),
        }
    }

    /// Returns whether the statement is CREATE OR REPLACE.
    pub fn replaces(&self) -> bool {
        match &self.node {
            Node::ViewStmt(create) => create.replace,
            Node::RuleStmt(create) => create.replace,
            Node::CreateTrigStmt(create) => create.replace,
            Node::CreateFunctionStmt(create) => create.replace,
            Node::DefineStmt(create) => create.replace,
            _ => false,
        }
    }

    /// Returns the relation on which CREATE TRIGGER or CREATE RULE is defined.
    pub fn triggered_table(&self) -> Option<(Option<String>, String)> {
        match &self.node {
            Node::CreateTrigStmt(create) => create.relation.as_deref().map(table_name),
            Node::RuleStmt(create) => create.relation.as_deref().map(table_name),
            _ => None,
        }
    }

    /// The relation that CREATE OR REPLACE VIEW or an ALTER names.
    pub fn altered_relation(&self) -> Option<(Option<String>, String)> {
        let relation = match &self.node {
            Node::ViewStmt(create) if create.replace => &create.view,
            Node::AlterTableStmt(alter) => &alter.relation,
            Node::RenameStmt(rename) => &rename.relation,
            Node::AlterObjectSchemaStmt(alter) => &alter.relation,
            _ => return None,
        };
        relation.as_deref().map(table_name)
    }

    /// For an ALTER TYPE that changes attributes or renames an enum label, returns the type's name.
    pub fn altered_type(&self) -> Option<TableName> {
        match &self.node {
            Node::AlterEnumStmt(alter) if alter.oldVal.is_some() => Some(name_of(&alter.typeName)),
            Node::AlterTableStmt(alter) if alter.objtype == rupg_sql::nodes::ObjectType::OBJECT_TYPE => {
                Some(table_name(alter.relation.as_deref()?))
            }
            Node::RenameStmt(rename) if rename.renameType == rupg_sql::nodes::ObjectType::OBJECT_ATTRIBUTE => {
                Some(table_name(rename.relation.as_deref()?))
            }
            _ => None,
        }
    }

    /// Returns true for an ALTER TYPE whose changes of attributes all have CASCADE.
    pub fn alters_typed_tables(&self) -> bool {
        let cascade = rupg_sql::nodes::DropBehavior::DROP_CASCADE;
        match &self.node {
            Node::AlterTableStmt(alter) => alter
                .cmds
                .iter()
                .all(|command| matches!(command, Some(Node::AlterTableCmd(command)) if command.behavior == cascade)),
            Node::RenameStmt(rename) => rename.behavior == cascade,
            _ => false,
        }
    }

    /// Returns the category of the statement.
    pub fn kind(&self) -> Kind {
        match &self.node {
            _ if self.select_into().is_some() => Kind::Other,
            Node::DoStmt(_) => Kind::Code,
            Node::SelectStmt(_)
            | Node::CallStmt(_)
            | Node::InsertStmt(_)
            | Node::UpdateStmt(_)
            | Node::DeleteStmt(_)
            | Node::MergeStmt(_) => Kind::Rows,
            _ => Kind::Other,
        }
    }
}

/// Returns the number and byte offset of the first `$n` parameter in a text.
pub fn first_parameter(text: &str) -> Option<(i32, usize)> {
    if !text.contains('$') {
        return None;
    }

    let mut lexer = Lexer::new(text);
    loop {
        let token = lexer.next_token().ok().filter(|token| token.kind != 0)?;
        if let (token::PARAM, rupg_sql::Value::Integer(number)) = (token.kind, &token.value) {
            return Some((*number, token.start));
        }
    }
}

/// Returns a relation's schema, if given, and its name.
pub(crate) fn table_name(name: &rupg_sql::nodes::RangeVar) -> (Option<String>, String) {
    (name.schemaname.as_deref().map(str::to_owned), name.relname.as_deref().unwrap_or_default().to_owned())
}

/// Reads a literal of the type `bigint`. Fails with 22P02 or 22003.
pub fn bigint(digits: &str) -> Result<i64> {
    rupg_types::int8_in(digits).map_err(rupg_func::type_error)
}

/// Like `table_name`, for a name that the grammar gives as a list of strings.
pub fn name_of(parts: &[Option<Node>]) -> (Option<String>, String) {
    let mut parts = parts
        .iter()
        .rev()
        .filter_map(|part| if let Some(Node::String(part)) = part { Some(part.to_string()) } else { None });
    let name = parts.next().unwrap_or_default();
    (parts.next(), name)
}

/// Returns the error 0A000, "… is not supported yet".
pub fn not_yet(description: &str) -> Error {
    pg_error!(FEATURE_NOT_SUPPORTED, "{description} is not supported yet")
}

/// Quotes a name where `quote_ident` would, for example if it is a reserved word.
pub fn quoted(name: &str) -> String {
    rupg_func::quote_identifier(name).to_string()
}

/// Returns `schema.name`, with each part quoted if necessary.
pub fn qualified_name(schema: &str, name: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(name))
}
