//! Parses a text into statements with PostgreSQL's grammar.

use std::{cell::Cell, ops::Range, sync::Arc};

use rupg_common::{Error, Result, SqlState};
use rupg_sql::{
    Lexer,
    nodes::{Equal, Node},
    token,
};

use crate::{
    dialect::keywords,
    parse::{in_lists, tokens::Edits},
};

pub use rupg_analyze::WriteKind;

/// A relation's schema, if the statement names one, and its name.
pub type TableName = (Option<String>, String);

/// One parsed statement of a SQL text that may contain several.
#[derive(Clone, Debug)]
pub struct ParsedStatement {
    pub(crate) node: Node,
    pub(crate) text: Arc<str>,
    pub(crate) range: Range<usize>,
    /// True if the text has already been rewritten by `compat::source`, which works around the rupg library's
    /// deviations from PostgreSQL 18.
    pub(crate) is_corrected: bool,
    /// True if the user-defined casts have been written into the text.
    pub(crate) has_written_casts: bool,
    /// The text may have a COLLATE clause.
    pub(crate) has_collate: bool,
    /// The quotes that the dialect of PostgreSQL 15 has inserted around newer [`keywords`] before parsing. They are
    /// needed to map error positions back to the original text.
    pub(crate) quoting_edits: Option<Arc<Edits>>,
}

/// The category of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A query, a CALL, or a statement that writes rows (INSERT, UPDATE, DELETE, MERGE).
    Rows,
    /// DO: a block of code.
    Code,
    /// DDL: a statement that creates, alters or drops an object.
    Definition,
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

/// Parses a text into its statements. Fails with 42601 on a syntax error, whose position is in bytes.
pub fn parse(text: &str) -> Result<Vec<ParsedStatement>> {
    PARSES.set(PARSES.get() + 1);
    let quotes = keywords::quoting_edits(text);
    let Some(quoted) = quotes.apply(text) else { return parse_verbatim(text) };
    let quotes = Arc::new(quotes);
    let statements = parse_verbatim(&quoted).map_err(|error| quotes.map_error_position(error))?;
    Ok(statements
        .into_iter()
        .map(|parsed| ParsedStatement { quoting_edits: Some(Arc::clone(&quotes)), ..parsed })
        .collect())
}

/// Returns whether PostgreSQL's grammar accepts both texts, and reads them as the same single statement.
pub fn have_same_tree(text: &str, other: &str) -> bool {
    let tree = |text: &str| match &mut rupg_sql::parse(text).ok()?.0[..] {
        [Some(Node::RawStmt(raw))] => raw.stmt.take(),
        _ => None,
    };
    tree(text).zip(tree(other)).is_some_and(|(one, other)| one.equal(&other))
}

fn parse_verbatim(text: &str) -> Result<Vec<ParsedStatement>> {
    let (list, _notices) = rupg_sql::parse(text).map_err(|error| {
        let at = error.location;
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
        if let Some(mut node) = raw.stmt {
            super::spatial_modifiers::resolve(&mut node, false)?;
            in_lists::expand_in_lists(&mut node);
            let has_collate = super::collate::may_have_clause(&text[start..end]);
            let (text, range) = (Arc::clone(&text), start..end);
            statements.push(ParsedStatement {
                node,
                text,
                range,
                is_corrected: false,
                has_written_casts: false,
                has_collate,
                quoting_edits: None,
            });
        }
    }
    Ok(statements)
}

impl ParsedStatement {
    /// The statement's own text.
    pub fn text(&self) -> &str {
        self.text[self.range.clone()].trim()
    }

    /// Returns whether the locations in the parse tree refer to exactly this text.
    pub fn is_parsed_from(&self, text: &str) -> bool {
        self.quoting_edits.is_none() && *self.text == *text
    }

    /// Returns the whole SQL text that the parse tree's locations refer to, and the byte range of this statement within
    /// it.
    pub(crate) fn source(&self) -> (&str, Range<usize>) {
        (&self.text, self.range.clone())
    }

    /// Returns the INTO clause of SELECT INTO. In a set operation it is on the first SELECT.
    pub(crate) fn select_into(&self) -> Option<&rupg_sql::nodes::IntoClause> {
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

    /// Returns true if this DDL statement affects only the object that it names. It returns false for a rename, for
    /// example, which can also change the definitions of dependent objects.
    pub fn stands_alone(&self) -> bool {
        match &self.node {
            // CREATE OR REPLACE VIEW may add columns, and so affects other views that select `*` from this one.
            Node::ViewStmt(view) => !view.replace,
            Node::AlterEnumStmt(alter) => alter.oldVal.is_none(),
            Node::RenameStmt(_) | Node::AlterObjectSchemaStmt(_) | Node::AlterTableStmt(_) => false,
            _ => true,
        }
    }

    /// Returns whether the statement is a RENAME (of an object or a part of one) or SET SCHEMA.
    pub fn renames(&self) -> bool {
        match &self.node {
            Node::AlterEnumStmt(alter) => alter.oldVal.is_some(),
            other => matches!(other, Node::RenameStmt(_) | Node::AlterObjectSchemaStmt(_)),
        }
    }

    /// Returns the new label of ALTER TYPE … ADD VALUE.
    pub fn added_label(&self) -> Option<&str> {
        let Node::AlterEnumStmt(alter) = &self.node else { return None };
        alter.newVal.as_deref().filter(|_| alter.oldVal.is_none())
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

    /// Returns true for ALTER OPERATOR … SET with options.
    pub fn alters_operator(&self) -> bool {
        matches!(&self.node, Node::AlterOperatorStmt(_))
    }

    /// Returns true for a CREATE STATISTICS without a name.
    pub fn creates_unnamed_statistics(&self) -> bool {
        matches!(&self.node, Node::CreateStatsStmt(create) if create.defnames.is_empty())
    }

    /// Returns true for the CREATE of a row-level trigger with a transition table.
    pub fn has_row_transition_table(&self) -> bool {
        matches!(&self.node, Node::CreateTrigStmt(create) if create.row && !create.transitionRels.is_empty())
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

    /// For an ALTER TYPE that changes attributes or renames an enum label, returns the type's name. For RENAME VALUE,
    /// also returns the old and the new label.
    pub fn altered_type(&self) -> Option<(String, Option<[String; 2]>)> {
        match &self.node {
            Node::AlterEnumStmt(alter) => {
                let Some(Some(Node::String(name))) = alter.typeName.last() else { return None };
                Some((name.to_string(), Some([alter.oldVal.as_deref()?, alter.newVal.as_deref()?].map(str::to_owned))))
            }
            Node::AlterTableStmt(alter) if alter.objtype == rupg_sql::nodes::ObjectType::OBJECT_TYPE => {
                Some((table_name(alter.relation.as_deref()?).1, None))
            }
            Node::RenameStmt(rename) if rename.renameType == rupg_sql::nodes::ObjectType::OBJECT_ATTRIBUTE => {
                Some((table_name(rename.relation.as_deref()?).1, None))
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
            _ if self.select_into().is_some() => Kind::Definition,
            Node::DoStmt(_) => Kind::Code,
            Node::SelectStmt(_)
            | Node::CallStmt(_)
            | Node::InsertStmt(_)
            | Node::UpdateStmt(_)
            | Node::DeleteStmt(_)
            | Node::MergeStmt(_) => Kind::Rows,
            node if rupg_analyze::is_definition(node) => Kind::Definition,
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

/// The name that PostgreSQL gives to a column with this expression. `None` for `?column?`.
pub fn column_name(expression: &str) -> Option<String> {
    let Node::SelectStmt(select) = parse(&format!("SELECT {expression}")).ok()?.pop()?.node else { return None };
    let Node::ResTarget(target) = select.targetList.first()?.as_ref()? else { return None };
    Some(rupg_analyze::figure_colname(target.val.as_ref())).filter(|name| name != "?column?")
}

/// Returns a relation's schema, if given, and its name.
pub(crate) fn table_name(name: &rupg_sql::nodes::RangeVar) -> (Option<String>, String) {
    (name.schemaname.as_deref().map(str::to_owned), name.relname.as_deref().unwrap_or_default().to_owned())
}

/// Like `table_name`, for a name that the grammar gives as a list of strings.
pub(crate) fn name_of(parts: &[Option<Node>]) -> (Option<String>, String) {
    let mut parts = parts
        .iter()
        .rev()
        .filter_map(|part| if let Some(Node::String(part)) = part { Some(part.to_string()) } else { None });
    let name = parts.next().unwrap_or_default();
    (parts.next(), name)
}

/// Returns the error 0A000, "… is not supported yet".
pub(crate) fn not_yet(description: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("{description} is not supported yet"))
}

/// Quotes a name where `quote_ident` would, for example if it is a reserved word.
pub fn quoted(name: &str) -> String {
    rupg_func::quote_identifier(name).to_string()
}

/// Returns `schema.name`, with each part quoted if necessary.
pub(crate) fn qualified_name(schema: &str, name: &str) -> String {
    format!("{}.{}", quoted(schema), quoted(name))
}
