//! Rewrites XMLTABLE, which the rupg library lacks, as a subquery over a set-returning function (manual, 9.15.3.3).
//!
//! ```text
//!   XMLTABLE('/a/b' PASSING doc COLUMNS n int PATH '@n' DEFAULT 0)
//!   LATERAL (SELECT COALESCE(cells[1]::int, 0) AS n FROM xmltable_rows('/a/b', doc, …) … (cells)) AS xmltable
//! ```
//!
//! The rewritten text is no definition that PostgreSQL could restore, so views and other objects do not get it.

use std::ops::Range;

use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{Node, RangeTableFunc, RangeTableFuncCol};

use super::source::scope::strings;
use crate::parse::{
    parsed::{not_yet, quoted},
    tokens::{Edits, Tokens},
    walk::each_node,
};

/// The name of the set-returning function.
pub(crate) const NAME: &str = "xmltable_rows";
/// The keywords that begin an option of a column, and the comma that ends the column.
const OPTION_STARTS: [&str; 5] = ["path", "default", "not", "null", ","];
/// The bytes that the type modifier of a character type adds to the length.
const LENGTH_HEADER: i32 = 4;

/// Returns the edits that rewrite the first XMLTABLE of a query or a write, or `None` if there is none.
pub(crate) fn edits(text: &str, statement: &mut Node) -> Result<Option<Edits>> {
    let mut first = None;
    if !matches!(statement, Node::ViewStmt(_) | Node::RuleStmt(_) | Node::CreateFunctionStmt(_)) {
        each_node(statement, &mut |node| {
            if let (Node::RangeTableFunc(table), true) = (&*node, first.is_none()) {
                first = Some(table.clone());
            }
        });
    }
    first.map(|table| rewrite(&table, &Tokens::new(text))).transpose()
}

fn source_text<'a>(tokens: &Tokens<'a>, range: Range<usize>) -> &'a str {
    &tokens.text[tokens.span(range)]
}

fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn token_at(tokens: &Tokens<'_>, location: i32) -> Result<usize> {
    tokens.token_index(location).ok_or_else(|| not_yet("XMLTABLE in this place"))
}

fn rewrite(table: &RangeTableFunc, tokens: &Tokens<'_>) -> Result<Edits> {
    let start = token_at(tokens, table.location)?;
    let (end, mut at, mut namespaces) = (tokens.scan_until(start + 2, &[]), start + 2, Vec::new());
    if !table.namespaces.is_empty() {
        at += 2;
        for _ in &table.namespaces {
            let stop = tokens.scan_until(at, &[","]);
            if tokens.is_any_of(at, &["default"]) {
                return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "DEFAULT namespace is not supported"));
            }
            namespaces.push(format!(
                "[{}, ({})::text]",
                quote_literal(&tokens.identifier(stop - 1)),
                source_text(tokens, at..stop - 2)
            ));
            at = stop + 1;
        }
        at += 1;
    }
    let passing = tokens.scan_until(at, &["passing"]);
    let document = passing + if tokens.is_any_of(passing + 1, &["by"]) { 3 } else { 1 };
    let (rows, document) = (
        source_text(tokens, at..passing),
        source_text(tokens, document..tokens.scan_until(document, &["by", "columns"])),
    );
    let mut columns = ColumnClauses::default();
    for column in table.columns.iter().flatten() {
        if let Node::RangeTableFuncCol(column) = column {
            columns.add(column, tokens)?;
        }
    }
    let arrays = [
        (namespaces, "text"),
        (columns.paths, "text"),
        (columns.keep_markup, "bool"),
        (columns.not_null_flags, "text"),
    ];
    let arrays = arrays.map(|(items, type_name)| format!("ARRAY[{}]::{type_name}[]", items.join(", "))).join(", ");
    let subquery = format!(
        "{}(SELECT {} FROM pg_catalog.{NAME}(({rows})::text, {document}, {arrays}) \
         WITH ORDINALITY AS \"*row*\" (\"*cells*\", \"*number*\")){}",
        if table.lateral { "" } else { "LATERAL " },
        columns.targets.join(", "),
        if table.alias.is_some() { "" } else { " AS \"xmltable\"" },
    );
    let mut edits = Edits::default();
    edits.replace(tokens.span(start..end + 1), subquery);
    Ok(edits)
}

/// The select list of the subquery, and the items of the function's array arguments, as SQL.
#[derive(Default)]
struct ColumnClauses {
    targets: Vec<String>,
    paths: Vec<String>,
    keep_markup: Vec<String>,
    not_null_flags: Vec<String>,
}

impl ColumnClauses {
    fn add(&mut self, column: &RangeTableFuncCol, tokens: &Tokens<'_>) -> Result<()> {
        let name = column.colname.as_deref().unwrap_or_default();
        let Some(type_name) = column.typeName.as_ref().filter(|_| !column.for_ordinality) else {
            self.targets.push(format!("\"*number*\"::int4 AS {}", quoted(name)));
            return Ok(());
        };
        // The first token of a type or an expression may be spelled like an option.
        let end_of =
            |at: usize| tokens.scan_until(at + usize::from(tokens.is_any_of(at, &OPTION_STARTS)), &OPTION_STARTS);
        let first = token_at(tokens, column.location)? + 1;
        let (type_text, mut at) = (source_text(tokens, first..end_of(first)), end_of(first));
        let (mut path, mut default) = (quote_literal(name), "NULL");
        while tokens.is_any_of(at, &OPTION_STARTS[..4]) {
            let end = if tokens.is_any_of(at, &["not", "null"]) { at + 1 } else { end_of(at + 1) };
            if tokens.is_any_of(at, &["path"]) {
                path = format!("({})::text", source_text(tokens, at + 1..end));
            } else if tokens.is_any_of(at, &["default"]) {
                default = source_text(tokens, at + 1..end);
            }
            at = end;
        }
        let has_default = match &column.coldefexpr {
            Some(Node::A_Const(constant)) => !constant.isnull,
            Some(_) if column.is_not_null => return Err(not_yet("NOT NULL beside a computed DEFAULT in XMLTABLE")),
            other => other.is_some(),
        };
        let base = strings(&type_name.names).last().filter(|_| type_name.arrayBounds.is_empty());
        self.paths.push(path);
        self.keep_markup.push((base == Some("xml")).to_string());
        self.not_null_flags.push(if column.is_not_null && !has_default {
            quote_literal(name)
        } else {
            "NULL".to_owned()
        });
        let mut cell = format!("\"*cells*\"[{}]", self.paths.len());
        // An explicit cast would cut a text that is too long. The type's own function fails instead.
        if let (Some(base @ ("varchar" | "bpchar")), [Some(Node::A_Const(length))]) = (base, &type_name.typmods[..])
            && let Some(Node::Integer(length)) = &length.val
        {
            cell = format!("pg_catalog.\"{base}\"({cell}, {}, false)", length.saturating_add(LENGTH_HEADER));
        }
        self.targets.push(format!("COALESCE({cell}::{type_text}, ({default})::{type_text}) AS {}", quoted(name)));
        Ok(())
    }
}
