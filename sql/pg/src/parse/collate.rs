//! Rewrites COLLATE clauses in SQL text. The rupg library's analyser drops the clause, and rejects most collations. So
//! each clause of an expression becomes a call, the "marker", before analysis, and a clause again after deparsing.
//!
//! ```text
//!   a || b COLLATE "de-x-icu"      ⇄      a || pg_catalog.flaredb_collate(b, '"de-x-icu"')
//! ```
//!
//! The text is edited rather than the parse tree, because the library parses views, rules and functions itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use rupg_analyze::figure_colname;
use rupg_common::Result;
use rupg_sql::nodes::{A_Expr_Kind, FuncCall, IndexElem, Node, PartitionElem, ResTarget};

use crate::parse::{
    in_lists::push_children,
    sql_json,
    tokens::{Edits, Tokens},
};

/// The name of the marker function.
pub(crate) const MARKER: &str = "flaredb_collate";

/// The built-in functions that treat an argument of the type `unknown` differently from a `text`.
const TYPE_READERS: [&str; 6] = ["pg_typeof", "pg_column_size", "to_json", "to_jsonb", "json_agg", "jsonb_agg"];

/// Returns false if the text certainly has no COLLATE clause and no marker. This only saves work.
pub(crate) fn may_have_clause(text: &str) -> bool {
    text.as_bytes().windows(7).any(|word| word.eq_ignore_ascii_case(b"collate"))
}

/// Returns the tokens of the dotted name that begins at `first`.
fn name_at(tokens: &Tokens<'_>, first: usize) -> Range<usize> {
    first..(first..).step_by(2).find(|at| tokens.word(at + 1) != ".").unwrap_or(first) + 1
}

fn parts_of(tokens: &Tokens<'_>, name: Range<usize>) -> Vec<String> {
    name.step_by(2).map(|at| tokens.identifier(at)).collect()
}

/// Splits a dotted name in SQL into its parts.
pub(crate) fn name_parts(name: &str) -> Vec<String> {
    let tokens = Tokens::new(name);
    parts_of(&tokens, name_at(&tokens, 0))
}

/// Returns the byte range and the parts of the name in each COLLATE clause of a text, be it of an expression, a column
/// or a domain.
pub(crate) fn clause_names(text: &str) -> Vec<(Range<usize>, Vec<String>)> {
    let tokens = Tokens::new(if may_have_clause(text) { text } else { "" });
    let is_name = |at: usize| tokens.word(at).starts_with(|first: char| first.is_alphabetic() || "\"_".contains(first));
    let clauses = (0..tokens.all.len()).filter(|at| tokens.is_any_of(*at, &["collate"]) && is_name(at + 1));
    let names = clauses.map(|at| name_at(&tokens, at + 1));
    names.map(|name| (tokens.span(name.clone()), parts_of(&tokens, name))).collect()
}

/// Returns true for the name of a collation that the rupg library accepts.
pub(crate) fn is_rupg_collation(name: &[String]) -> bool {
    let is_predefined = name.len() == 1 || name.iter().any(|part| part == "pg_catalog");
    is_predefined && name.last().is_some_and(|name| matches!(name.as_str(), "default" | "C" | "POSIX" | "ucs_basic"))
}

/// Returns true if a COLLATE clause of the text names a collation other than "default", "C", "POSIX" and "ucs_basic".
pub fn names_locale(text: &str) -> bool {
    clause_names(text).iter().any(|(_, name)| !is_rupg_collation(name))
}

/// Replaces the name in each COLLATE clause with what `new_name` returns for its parts, or fails with its error.
pub(crate) fn map_collation_names(text: &str, new_name: impl Fn(&[String]) -> Result<String>) -> Result<String> {
    let mut edits = Edits::default();
    for (range, parts) in clause_names(text) {
        let space = if text[range.end..].starts_with(char::is_alphanumeric) { " " } else { "" };
        let before = if text[..range.start].ends_with(char::is_alphanumeric) { " " } else { "" };
        edits.replace(range, format!("{before}{}{space}", new_name(&parts)?));
    }
    Ok(edits.apply(text).unwrap_or_else(|| text.to_owned()))
}

/// Returns the location of the first token of an expression, not counting opening parentheses.
fn start_of(node: &Node) -> Option<i32> {
    let (location, inner) = match node {
        Node::A_Const(constant) => (constant.location, None),
        Node::ColumnRef(column_ref) => (column_ref.location, None),
        Node::ParamRef(parameter) => (parameter.location, None),
        Node::A_ArrayExpr(array) => (array.location, None),
        Node::CaseExpr(case_expr) => (case_expr.location, None),
        Node::CoalesceExpr(coalesce_expr) => (coalesce_expr.location, None),
        Node::MinMaxExpr(min_max_expr) => (min_max_expr.location, None),
        Node::SQLValueFunction(function) => (function.location, None),
        Node::RowExpr(row_expr) => (row_expr.location, None),
        Node::XmlSerialize(xml_serialize) => (xml_serialize.location, None),
        Node::SubLink(sublink) => (sublink.location, sublink.testexpr.as_ref()),
        Node::A_Expr(expr) => (expr.location, expr.lexpr.as_ref()),
        Node::FuncCall(call) => (call.location, call.args.last().and_then(Option::as_ref)),
        Node::XmlExpr(xml_expr) => (xml_expr.location, xml_expr.args.first().and_then(Option::as_ref)),
        Node::GroupingFunc(grouping_func) => (grouping_func.location, None),
        Node::BoolExpr(bool_expr) => (bool_expr.location, bool_expr.args.first().and_then(Option::as_ref)),
        Node::NullTest(null_test) => (-1, null_test.arg.as_ref()),
        Node::BooleanTest(boolean_test) => (-1, boolean_test.arg.as_ref()),
        Node::A_Indirection(indirection) => (-1, indirection.arg.as_ref()),
        Node::CollateClause(collate_clause) => (-1, collate_clause.arg.as_ref()),
        // The cast of `text 'a'` has no location of its own.
        Node::TypeCast(cast) if cast.location < 0 => (cast.typeName.as_ref()?.location, cast.arg.as_ref()),
        Node::TypeCast(cast) => (cast.location, cast.arg.as_ref()),
        Node::JsonIsPredicate(test) => (-1, test.expr.as_ref()),
        other => (sql_json::call_location(other)?, None),
    };
    Some(location).filter(|location| *location >= 0).into_iter().chain(inner.and_then(start_of)).min()
}

/// Returns the first token of `operand`, which ends before the token `end`, with the parentheses around its first part.
pub(crate) fn operand_start(tokens: &Tokens<'_>, operand: &Node, end: usize) -> Option<usize> {
    let (first, mut depth, mut lowest) = (tokens.token_index(start_of(operand)?)?, 0_isize, 0);
    for at in first..end {
        depth += isize::from(tokens.word(at) == "(") - isize::from(tokens.word(at) == ")");
        lowest = lowest.min(depth);
    }
    first.checked_add_signed(lowest)
}

/// Returns true if an output column takes its name from the operand of a COLLATE clause.
fn is_named_by_operand(value: Option<&Node>) -> bool {
    match value {
        Some(Node::CollateClause(_)) => true,
        Some(Node::TypeCast(cast)) => is_named_by_operand(cast.arg.as_ref()),
        Some(Node::A_Indirection(element)) => is_named_by_operand(element.arg.as_ref()),
        Some(Node::CaseExpr(case)) => is_named_by_operand(case.defresult.as_ref()),
        _ => false,
    }
}

/// If a call of one of the [`TYPE_READERS`] has an untyped literal as its argument, returns the locations of the
/// literal's COLLATE clauses.
fn untyped_clauses(call: &FuncCall) -> Vec<i32> {
    let name = Vec::from_iter(call.funcname.iter().flatten().filter_map(|part| match part {
        Node::String(part) => Some(&**part),
        _ => None,
    }));
    let ([name] | ["pg_catalog", name], [Some(argument)]) = (&name[..], &call.args[..]) else { return Vec::new() };
    let (mut operand, mut clauses) = (argument, Vec::new());
    while let Node::CollateClause(clause) = operand
        && let Some(inner) = &clause.arg
    {
        clauses.push(clause.location);
        operand = inner;
    }
    let is_untyped = matches!(operand, Node::A_Const(literal) if matches!(literal.val, None | Some(Node::String(_))));
    if is_untyped && TYPE_READERS.contains(name) { clauses } else { Vec::new() }
}

/// Appends the children of a parse node that may contain expressions, also for DDL.
pub(crate) fn push_expr_children<'a>(node: &'a mut Node, out: &mut Vec<&'a mut Node>) {
    match node {
        Node::RawStmt(statement) => out.extend(&mut statement.stmt),
        Node::ViewStmt(view) => out.extend(&mut view.query),
        Node::CreateTableAsStmt(create) => out.extend(&mut create.query),
        Node::RuleStmt(rule) => out.extend(rule.actions.iter_mut().flatten().chain(&mut rule.whereClause)),
        Node::CreateFunctionStmt(create) => {
            out.extend(create.parameters.iter_mut().flatten().chain(&mut create.sql_body))
        }
        Node::FunctionParameter(parameter) => out.extend(&mut parameter.defexpr),
        Node::CreateTrigStmt(create) => out.extend(&mut create.whenClause),
        Node::CreateDomainStmt(create) => out.extend(create.constraints.iter_mut().flatten()),
        Node::AlterDomainStmt(alter) => out.extend(&mut alter.def),
        Node::CreateStmt(create) => {
            out.extend(create.tableElts.iter_mut().flatten());
            out.extend(create.partspec.iter_mut().flat_map(|key| key.partParams.iter_mut().flatten()));
        }
        Node::PartitionElem(partition_element) => out.extend(&mut partition_element.expr),
        Node::AlterTableStmt(alter) => out.extend(alter.cmds.iter_mut().flatten()),
        Node::AlterTableCmd(command) => out.extend(&mut command.def),
        Node::ColumnDef(column_def) => out.extend(column_def.constraints.iter_mut().flatten()),
        Node::Constraint(constraint) => out.extend(&mut constraint.raw_expr),
        Node::IndexStmt(index) => out.extend(index.indexParams.iter_mut().flatten().chain(&mut index.whereClause)),
        Node::IndexElem(index_element) => out.extend(&mut index_element.expr),
        Node::CreateStatsStmt(create) => out.extend(create.exprs.iter_mut().flatten()),
        Node::StatsElem(stats_element) => out.extend(&mut stats_element.expr),
        Node::CallStmt(call_statement) => {
            out.extend(call_statement.funccall.iter_mut().flat_map(|call| call.args.iter_mut().flatten()))
        }
        other => push_children(other, out),
    }
}

/// Collects the edits that turn the COLLATE clauses of a statement into markers.
struct MarkerWriter<'a> {
    tokens: Tokens<'a>,
    /// The number of markers that begin at each byte offset.
    marker_starts: BTreeMap<usize, usize>,
    edits: Edits,
    /// The locations of the clauses that were handled.
    handled_clauses: BTreeSet<i32>,
    /// The clauses that were removed from the keys of an index or of ON CONFLICT.
    key_collations: Vec<KeyCollation>,
    literal_types: LiteralTypes,
}

/// The type that an untyped operand of a COLLATE clause gets from its context, if that is not `text`.
pub(crate) enum LiteralType {
    /// A type that has collations, by its name in SQL.
    Collatable(String),
    /// Any other type. As in PostgreSQL, the clause then has no effect.
    NotCollatable,
    /// No type: the literal stays `unknown`. Its marker gets a third argument.
    Unknown,
}

/// The types of the untyped operands of a statement's COLLATE clauses, by the locations of the clauses.
pub(crate) type LiteralTypes = BTreeMap<i32, LiteralType>;

/// The COLLATE clause of a key of a unique index or of ON CONFLICT. It is not part of the key's expression.
pub(crate) struct KeyCollation {
    /// The name of the table. Empty for an index.
    pub table: String,
    /// The position of the key, from 0.
    pub position: usize,
    /// The name of the column, unless the key is an expression.
    pub column: Option<String>,
    /// The dotted name of the collation.
    pub name: Vec<String>,
}

impl MarkerWriter<'_> {
    fn visit_node(&mut self, node: &mut Node) {
        match node {
            Node::CollateClause(clause) => _ = self.rewrite_clause(clause.location, clause.arg.as_ref()),
            Node::ResTarget(target) => _ = self.keep_output_name(target),
            Node::FuncCall(call) => {
                self.literal_types.extend(untyped_clauses(call).into_iter().map(|at| (at, LiteralType::Unknown)));
            }
            Node::InsertStmt(insert) => {
                let table = insert
                    .relation
                    .as_ref()
                    .and_then(|relation| relation.relname.as_deref())
                    .unwrap_or_default()
                    .to_owned();
                if let Some(arbiter) = insert.onConflictClause.as_mut().and_then(|clause| clause.infer.as_mut()) {
                    self.rewrite_key_list(&table, &mut arbiter.indexElems);
                    arbiter.whereClause.iter_mut().for_each(|condition| self.visit_node(condition));
                }
            }
            _ => {}
        }
        let mut inner = Vec::new();
        push_expr_children(node, &mut inner);
        inner.into_iter().for_each(|inner| self.visit_node(inner));
    }

    fn rewrite_clause(&mut self, location: i32, operand: Option<&Node>) -> Option<()> {
        // The tree repeats the left operand of an IN list that was spelled out.
        let keyword = self.tokens.token_index(location).filter(|_| self.handled_clauses.insert(location))?;
        let first = operand_start(&self.tokens, operand?, keyword)?;
        let (cast, flag) = match self.literal_types.remove(&location) {
            Some(LiteralType::NotCollatable) => {
                let clause = self.tokens.span(keyword..name_at(&self.tokens, keyword + 1).end);
                self.edits.replace(clause, " ".to_owned());
                return Some(());
            }
            Some(LiteralType::Collatable(name)) => (format!("::{name}"), ""),
            Some(LiteralType::Unknown) => (String::new(), ",true"),
            None => (String::new(), ""),
        };
        self.mark(first, keyword, &cast, flag);
        Some(())
    }

    /// Puts a marker around the tokens from `first` up to the keyword COLLATE, followed by the text `cast`. The text
    /// `flag` ends the marker's arguments.
    fn mark(&mut self, first: usize, keyword: usize, cast: &str, flag: &str) {
        let (name, literal) = (name_at(&self.tokens, keyword + 1), self.name_literal(keyword));
        *self.marker_starts.entry(self.tokens.span(first..first + 1).start).or_default() += 1;
        self.edits.replace(self.tokens.span(keyword..name.end), format!("{cast},{literal}{flag})"));
    }

    /// Returns the name in the clause that begins at token `keyword`, as a string literal.
    fn name_literal(&self, keyword: usize) -> String {
        let parts = parts_of(&self.tokens, name_at(&self.tokens, keyword + 1));
        let name = Vec::from_iter(parts.iter().map(|part| super::parsed::quoted(part))).join(".");
        format!("'{}'", name.replace('\'', "''"))
    }

    /// Adds an alias to an output column that would otherwise be named after the marker.
    fn keep_output_name(&mut self, target: &ResTarget) -> Option<()> {
        let start = self.tokens.token_index(target.location)?;
        if target.name.is_none() && is_named_by_operand(target.val.as_ref()) {
            let alias = format!(" AS {} ", super::parsed::quoted(&figure_colname(target.val.as_ref())));
            self.edits.insert_after(&self.tokens, self.tokens.target_end(start) - 1, alias);
        }
        Some(())
    }

    /// Handles the keys of a unique index, or those of ON CONFLICT on `table`. Their own collations are removed, except
    /// where ON CONFLICT names one that the rupg library can match with that of an index.
    fn rewrite_key_list(&mut self, table: &str, keys: &mut [Option<Node>]) {
        for (position, key) in keys.iter_mut().flatten().enumerate() {
            let Node::IndexElem(key) = key else { continue };
            let (is_outside, column) = (!key.collation.is_empty(), key_column(key));
            let keyword = match &mut key.expr {
                Some(Node::CollateClause(clause)) if !is_outside => {
                    clause.arg.iter_mut().for_each(|operand| self.visit_node(operand));
                    self.tokens.token_index(clause.location)
                }
                expr => {
                    expr.iter_mut().for_each(|expr| self.visit_node(expr));
                    let first = self.tokens.token_index(key.location).filter(|_| is_outside);
                    first.map(|first| self.tokens.scan_until(first, &["collate"]))
                }
            };
            let Some(keyword) = keyword else { continue };
            let tokens = name_at(&self.tokens, keyword + 1);
            let name = parts_of(&self.tokens, tokens.clone());
            if table.is_empty() || !is_outside || !is_rupg_collation(&name) {
                self.edits.replace(self.tokens.span(keyword..tokens.end), " ".to_owned());
                self.key_collations.push(KeyCollation { table: table.to_owned(), position, column, name });
            }
        }
    }

    /// Turns the COLLATE clause of a partition key into a marker around the key.
    fn rewrite_partition_key(&mut self, key: &PartitionElem) -> Option<()> {
        let first = self.tokens.token_index(key.location).filter(|_| !key.collation.is_empty())?;
        self.mark(first, self.tokens.scan_until(first, &["collate"]), "", "");
        Some(())
    }

    fn finish(mut self) -> Edits {
        for (at, count) in self.marker_starts {
            let is_apart = self.tokens.text[..at].ends_with([' ', '\n', '(', ',']);
            let opening = format!("pg_catalog.{MARKER}(").repeat(count);
            self.edits.replace(at..at, if is_apart { opening } else { format!(" {opening}") });
        }
        self.edits
    }
}

fn new_marker_writer(text: &str) -> MarkerWriter<'_> {
    let (openings, edits, clauses, keys) = Default::default();
    MarkerWriter {
        tokens: Tokens::new(text),
        marker_starts: openings,
        edits,
        handled_clauses: clauses,
        key_collations: keys,
        literal_types: LiteralTypes::new(),
    }
}

/// Returns the name of the column that an index key consists of, apart from a COLLATE clause.
fn key_column(key: &IndexElem) -> Option<String> {
    let operand = if let Some(Node::CollateClause(clause)) = &key.expr { &clause.arg } else { &key.expr };
    match operand {
        Some(column @ Node::ColumnRef(_)) => Some(figure_colname(Some(column))),
        _ => key.name.as_deref().map(str::to_owned),
    }
}

/// Returns the collations of ON CONFLICT that [`marker_edits`] removes from a statement that was parsed from `text`.
pub(crate) fn conflict_collations(text: &str, statement: &Node) -> Vec<KeyCollation> {
    let mut writer = new_marker_writer(text);
    writer.visit_node(&mut statement.clone());
    writer.key_collations
}

/// Returns the edits that turn the COLLATE clauses into markers, for a statement that was parsed from `text`.
pub(crate) fn marker_edits(text: &str, statement: &mut Node, literal_types: LiteralTypes) -> Edits {
    let mut writer = MarkerWriter { literal_types, ..new_marker_writer(text) };
    writer.visit_node(statement);
    writer.finish()
}

fn parse_statements(text: &str) -> Vec<Node> {
    let parsed = Some(text).filter(|text| may_have_clause(text)).and_then(|text| rupg_sql::parse(text).ok());
    parsed.into_iter().flat_map(|(list, _)| list).flatten().collect()
}

/// Returns the statements of `text` with markers for their COLLATE clauses. `None` if there is no such clause, or if
/// the text does not parse.
pub(crate) fn with_markers(text: &str) -> Option<String> {
    with_typed_markers(text, &|_| LiteralTypes::new())
}

/// Like [`with_markers`]. `literal_types` finds the types of the untyped operands in one statement.
pub(crate) fn with_typed_markers(text: &str, literal_types: &dyn Fn(&mut Node) -> LiteralTypes) -> Option<String> {
    let mut statements = parse_statements(text);
    let mut writer = new_marker_writer(if statements.is_empty() { "" } else { text });
    for statement in &mut statements {
        if let Node::RawStmt(raw) = statement {
            writer.literal_types = raw.stmt.as_mut().map(literal_types).unwrap_or_default();
        }
        writer.visit_node(statement);
    }
    writer.finish().apply(text)
}

/// Like [`with_markers`], for a statement that only wraps a stored expression or key. Its output column gets no alias.
pub(crate) fn expression_with_markers(text: &str) -> Option<String> {
    let Node::RawStmt(raw) = parse_statements(text).pop()? else { return None };
    let mut node = match raw.stmt? {
        Node::SelectStmt(mut select) => match select.targetList.pop()?? {
            Node::ResTarget(target) => target.val?,
            other => other,
        },
        other => other,
    };
    let mut writer = new_marker_writer(text);
    writer.visit_node(&mut node);
    writer.finish().apply(text)
}

/// Returns true if a function in FROM has a column definition list with a COLLATE clause.
pub(crate) fn has_collated_column_list(statement: &Node) -> bool {
    let is_collated = |column: &Node| matches!(column, Node::ColumnDef(column) if column.collClause.is_some());
    let mut found = false;
    super::walk::each_node(&mut statement.clone(), &mut |node| {
        found |= matches!(node, Node::RangeFunction(call) if call.coldeflist.iter().flatten().any(is_collated));
    });
    found
}

/// Returns a CREATE INDEX statement without the collations of its keys, so that ON CONFLICT can infer the index from
/// their expressions. Also returns those collations.
pub(crate) fn without_key_collations(definition: &str) -> Option<(String, Vec<KeyCollation>)> {
    let Node::RawStmt(raw) = parse_statements(definition).pop()? else { return None };
    let Some(Node::IndexStmt(mut index)) = raw.stmt else { return None };
    let mut writer = new_marker_writer(definition);
    writer.rewrite_key_list("", &mut index.indexParams);
    let keys = std::mem::take(&mut writer.key_collations);
    Some((writer.finish().apply(definition)?, keys))
}

/// Returns a CREATE TABLE statement in which each COLLATE clause of the partition key is a marker.
pub(crate) fn with_marked_partition_key(definition: &str) -> Option<String> {
    let Node::RawStmt(raw) = parse_statements(definition).pop()? else { return None };
    let Some(Node::CreateStmt(table)) = raw.stmt else { return None };
    let mut writer = new_marker_writer(definition);
    for key in table.partspec?.partParams.iter().flatten() {
        if let Node::PartitionElem(key) = key {
            writer.rewrite_partition_key(key);
        }
    }
    writer.finish().apply(definition)
}

/// Which of the clauses that [`markers_to_clauses`] writes get parentheses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParenthesesMode {
    /// All, as PostgreSQL shows an expression.
    All,
    /// All but the keys of a CREATE INDEX statement.
    ExceptKeys,
    /// Those next to an operator, as PostgreSQL shows an expression in its pretty format.
    Operands,
    /// None, for a text that had the clauses in the same places.
    None,
}

impl ParenthesesMode {
    /// Returns what PostgreSQL does for an expression in its pretty or its plain format.
    pub(crate) fn for_format(is_pretty: bool) -> Self {
        if is_pretty { ParenthesesMode::Operands } else { ParenthesesMode::All }
    }
}

/// Turns the markers of a text into COLLATE clauses. `display` maps the name in a marker to the name to write.
pub(crate) fn markers_to_clauses(text: &str, parentheses: ParenthesesMode, display: &dyn Fn(&str) -> String) -> String {
    let mut text = text.to_owned();
    while let Some((range, clause)) = text.contains(MARKER).then(|| last_clause(&text, parentheses, display)).flatten()
    {
        text.replace_range(range, &clause);
    }
    text
}

/// Returns the byte range of the last marker, which has no other within it, and the COLLATE clause that it stands for.
fn last_clause(
    text: &str,
    parentheses: ParenthesesMode,
    display: &dyn Fn(&str) -> String,
) -> Option<(Range<usize>, String)> {
    let tokens = Tokens::new(text);
    let name = (0..tokens.all.len()).rfind(|at| tokens.word(*at) == MARKER && tokens.word(at + 1) == "(")?;
    let first = if tokens.word(name.wrapping_sub(1)) == "." { name.checked_sub(2)? } else { name };
    let (comma, close) = (tokens.scan_until(name + 2, &[","]), tokens.scan_until(name + 2, &[]));
    let collation = display(tokens.all.get(comma + 1)?.text()?);
    let operand = &text[tokens.span(name + 2..comma)];
    let is_key = || {
        let keys = (0..first).find(|at| tokens.word(*at) == "(").map_or(first, |open| open + 1);
        let mut starts = std::iter::successors(Some(keys), |start| {
            Some(tokens.scan_until(*start, &[","])).filter(|end| tokens.word(*end) == ",").map(|end| end + 1)
        });
        starts.any(|start| start == first)
    };
    let is_key = parentheses == ParenthesesMode::ExceptKeys && is_key();
    let clause = match if is_key { is_bare_key(operand) } else { binds_tighter(operand) } {
        true => format!("{operand} COLLATE {collation}"),
        false => format!("({operand}) COLLATE {collation}"),
    };
    // The deparser puts parentheses around a call in ORDER BY and GROUP BY.
    let (before, after) = (first.wrapping_sub(1), close + 1);
    let is_enclosed = tokens.is_any_of(before, &["("])
        && tokens.is_any_of(before.wrapping_sub(1), &["by"])
        && tokens.is_any_of(after, &[")"])
        && !tokens.is_any_of(after + 1, &["::", ".", "["]);
    let is_operator = |at: usize| tokens.word(at).starts_with(|sign: char| "+-*/<>=~!@#%^&|`?:".contains(sign));
    let is_operand = is_operator(before) || is_operator(after) || tokens.is_any_of(after, &["is"]);
    let is_bare = is_key
        || is_enclosed
        || parentheses == ParenthesesMode::None
        || (parentheses == ParenthesesMode::Operands && !is_operand);
    let range = tokens.span(first..close + 1);
    let space = if text[range.end..].starts_with(char::is_alphanumeric) { " " } else { "" };
    Some((range, if is_bare { clause + space } else { format!("({clause})") }))
}

/// Returns true if a COLLATE clause after this expression applies to all of it.
fn binds_tighter(expression: &str) -> bool {
    collated_operand(expression).is_some()
}

/// Returns true if an expression needs no parentheses of its own as a key of an index or of a partitioned table.
fn is_bare_key(expression: &str) -> bool {
    let is_simple = |operand: Node| match operand {
        Node::A_Expr(operation) => operation.kind == A_Expr_Kind::AEXPR_NULLIF,
        other => matches!(other, Node::ColumnRef(_) | Node::FuncCall(_) | Node::CoalesceExpr(_) | Node::MinMaxExpr(_)),
    };
    !expression.starts_with('(') && collated_operand(expression).is_some_and(is_simple)
}

/// Parses an expression with a COLLATE clause after it. Returns its tree if the clause applies to all of it.
fn collated_operand(expression: &str) -> Option<Node> {
    let Node::RawStmt(raw) = parse_statements(&format!("SELECT {expression} COLLATE c")).pop()? else { return None };
    let Node::SelectStmt(mut select) = raw.stmt? else { return None };
    let Node::ResTarget(target) = select.targetList.pop()?? else { return None };
    if let Node::CollateClause(clause) = target.val? { clause.arg } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compact(text: &str) -> String {
        text.replace("pg_catalog.flaredb_collate", "m").replace(' ', "")
    }

    #[test]
    fn a_marker_encloses_the_whole_operand() {
        for (condition, expected) in [
            ("a || b COLLATE \"C\" < c", "a||m(b,'\"C\"')<c"),
            ("((a) || b) COLLATE s.x < c", "m(((a)||b),'s.x')<c"),
            ("text 'a' COLLATE x COLLATE y < c", "m(m(text'a','x'),'y')<c"),
            ("pg_typeof('a' COLLATE x) = c", "pg_typeof(m('a','x',true))=c"),
            ("f((a)[1] COLLATE x)", "f(m((a)[1],'x'))"),
        ] {
            let text = format!("SELECT WHERE {condition}");
            let marked = with_markers(&text).unwrap();
            assert_eq!(compact(&marked), format!("SELECTWHERE{expected}"));
            assert_eq!(compact(&markers_to_clauses(&marked, ParenthesesMode::None, &str::to_owned)), compact(&text));
        }
    }

    #[test]
    fn an_output_column_keeps_its_name() {
        assert_eq!(compact(&with_markers("SELECT a COLLATE x FROM t").unwrap()), "SELECTm(a,'x')ASaFROMt");
    }
}
