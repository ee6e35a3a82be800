//! Finds the SQL inside a PL/pgSQL body, and applies workarounds to it before the rupg library compiles the body. The
//! stored function is not changed.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    ops::Range,
};

use rupg_analyze::Env;
use rupg_catalog::Function;
use rupg_sql::nodes::Node;

use crate::{
    analyze::compat::{early_folding, empty_loops, explain_rows, row_assignment, utility_parameters},
    compat::{
        row_lists,
        source::scope::{Columns, RowVariable, Scope},
        text_casts,
    },
    parse::{
        newer_keywords,
        tokens::{Edits, Tokens},
    },
};

/// A column alias that FlareDB appends to the command string of a PL/pgSQL EXECUTE, to recognise that expression at run
/// time: `EXECUTE sql AS "text of EXECUTE"`.
///
/// The alias ends with one number per USING argument: the argument's type oid if it is a composite variable, or else 0.
const DYNAMIC_STATEMENT: &str = "text of EXECUTE";
/// A column alias that FlareDB appends to the command string of `FOR … IN EXECUTE` or `OPEN … FOR EXECUTE`, to
/// recognise at run time that the command opens a cursor.
const DYNAMIC_CURSOR: &str = "cursor of EXECUTE";
/// A column alias that FlareDB appends to each USING argument of a PL/pgSQL EXECUTE, to recognise it at run time.
pub(crate) const DYNAMIC_PARAMETER: &str = "parameter of EXECUTE";
/// The size of [`PLAIN_BODIES`] at which it is emptied.
const MAX_PLAIN_BODIES: usize = 4096;
/// The tokens after which a statement of PL/pgSQL begins.
pub(crate) const BEFORE_STATEMENT: [&str; 5] = [";", "begin", "then", "else", "loop"];

thread_local! {
    /// The hashes of the PL/pgSQL bodies that are known to need no workaround. A body is recompiled for each catalog
    /// version, and this set saves examining it again.
    static PLAIN_BODIES: RefCell<BTreeSet<u64>> = const { RefCell::new(BTreeSet::new()) };
}

/// An SQL statement or expression within a PL/pgSQL body.
struct Fragment {
    tokens: Range<usize>,
    /// The fragment's SQL text. A PL/pgSQL INTO clause is blanked out.
    text: String,
    /// The byte range of the INTO clause in the body; empty if there is none.
    into: Range<usize>,
    tree: Node,
}

/// Returns the PL/pgSQL body with the workarounds for the rupg library applied, or `None` if it needs none.
/// `trigger_row` is the type of NEW and OLD.
pub(crate) fn body(function: &Function, trigger_row: Option<u32>, env: &dyn Env) -> Option<String> {
    let mut edits = newer_keywords::quotes(&function.src);
    text_casts::mark(&function.src, env, &mut edits);
    let mut hasher = DefaultHasher::new();
    (&function.src, function.oid).hash(&mut hasher);
    if PLAIN_BODIES.with_borrow(|known| known.contains(&hasher.finish())) {
        return edits.apply(&function.src);
    }
    let tokens = Tokens::new(&function.src);
    let (mut fragments, records) = (fragments(&tokens), expanded_records(&tokens));
    let types = if function.allargtypes.is_empty() { &function.argtypes } else { &function.allargtypes };
    let mut scope = Scope::new(env, types);
    function.argnames.iter().zip(types).for_each(|(name, of)| scope.declare(name, *of, true));
    trigger_row.into_iter().for_each(|of| ["new", "old"].into_iter().for_each(|name| scope.declare(name, of, true)));
    declare_variables(&tokens, &mut scope);
    for name in &records {
        let columns = record_columns(name, &tokens, &scope).unwrap_or_else(|| vec![None]);
        scope.variables.push(RowVariable { name: name.clone(), columns, is_expandable: false });
    }
    fragments.retain_mut(|fragment| !records.is_empty() || crate::compat::source::has_candidates(&mut fragment.tree));
    let has_candidates = !fragments.is_empty();
    for Fragment { tokens: range, text, tree, .. } in fragments {
        edits.include(tokens.span(range).start, crate::compat::source::edits(&text, tree, scope.clone()));
    }
    early_folding::protect_patterns(&tokens, &mut edits);
    empty_loops::fill(&tokens, &mut edits);
    row_lists::spell_out(&tokens, &mut edits);
    row_assignment::mark(&tokens, &scope, &mut edits);
    mark_dynamic_statements(&tokens, &scope, &mut edits);
    let edited = edits.apply(&function.src);
    let edited = utility_parameters::with_probes(edited.as_ref().unwrap_or(&function.src)).or(edited);
    let edited = with_explain_markers(edited.as_ref().unwrap_or(&function.src)).or(edited);
    if !has_candidates && edited.is_none() {
        PLAIN_BODIES.with_borrow_mut(|known| {
            if known.len() >= MAX_PLAIN_BODIES {
                known.clear();
            }
            known.insert(hasher.finish());
        });
    }
    edited
}

/// Replaces each EXPLAIN in a PL/pgSQL body with a placeholder SELECT that carries its text, because the rupg library
/// accepts rows only from queries. Returns `None` if there is no EXPLAIN.
fn with_explain_markers(body: &str) -> Option<String> {
    let (tokens, mut edits) = (Tokens::new(body), Edits::default());
    let starts = (1..tokens.all.len()).filter(|at| tokens.is(*at, &["explain"]) && precedes_query(&tokens, at - 1));
    for explain in starts.filter_map(|at| fragment(&tokens, at, true)) {
        if let Some(marker) = explain_rows::marker(&explain.text, true) {
            edits.replace(tokens.span(explain.tokens), format!("{marker} {}", &body[explain.into]));
        }
    }
    edits.apply(body)
}

/// Returns true if a statement, or the query of RETURN QUERY, FOR or OPEN, may start after token `at`.
fn precedes_query(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.is(at, &BEFORE_STATEMENT) || tokens.is(at, &["query", "in", "for"])
}

/// Decodes the column alias that FlareDB appends to the command string of a PL/pgSQL EXECUTE. Returns whether the
/// EXECUTE opens a cursor, and the type oid of each USING argument (0 if unknown). Returns `None` for any other name.
pub(crate) fn dynamic_column(name: &str) -> Option<(bool, Vec<u32>)> {
    let types = name.strip_prefix(DYNAMIC_STATEMENT).or_else(|| name.strip_prefix(DYNAMIC_CURSOR))?;
    Some((name.starts_with(DYNAMIC_CURSOR), types.split(' ').filter_map(|oid| oid.parse().ok()).collect()))
}

/// Returns the SQL of a PL/pgSQL EXECUTE with the workarounds for the rupg library applied, or `None` if it needs none.
pub(crate) fn dynamic_statement(text: &str, parameters: &[u32], env: &dyn Env) -> Option<String> {
    let mut edits = crate::compat::source::script_edits(text, &Scope::new(env, parameters));
    early_folding::protect_patterns(&Tokens::new(text), &mut edits);
    edits.apply(text)
}

/// Returns the outermost SQL statements and expressions in a PL/pgSQL body. Candidates are found by keywords such as
/// SELECT and RETURN, and kept if they parse.
fn fragments(tokens: &Tokens<'_>) -> Vec<Fragment> {
    let (mut found, mut at) = (Vec::new(), 0);
    while at < tokens.all.len() {
        let is_statement = tokens.is(at, &["select", "with", "values", "insert", "update", "delete", "merge"]);
        let is_expression = tokens.is(at.wrapping_sub(1), &["perform", "return", "next", ":="])
            && !tokens.is(at, &["query", "next"])
            || tokens.word(at.wrapping_sub(1)) == "=" && tokens.is(at.wrapping_sub(3), &BEFORE_STATEMENT);
        let next = (is_statement || is_expression).then(|| fragment(tokens, at, is_statement)).flatten();
        at = next.as_ref().map_or(0, |next| next.tokens.end).max(at + 1);
        found.extend(next);
    }
    found
}

fn fragment(tokens: &Tokens<'_>, start: usize, is_statement: bool) -> Option<Fragment> {
    let end = tokens.until(start, &["loop"]);
    let span = tokens.span(start..end);
    let (mut text, mut clause) = (tokens.text[span.clone()].to_owned(), 0..0);
    let is_into = |at: &usize| tokens.is(*at, &["into"]) && !tokens.is(at - 1, &["insert", "merge"]);
    if let Some(into) = (start + 1..end).find(is_into) {
        let mut behind = into + 2 + usize::from(tokens.is(into + 1, &["strict"]));
        while tokens.is(behind, &[",", "."]) {
            behind += 2;
        }
        clause = tokens.span(into..behind.min(end));
        text.replace_range(clause.start - span.start..clause.end - span.start, &" ".repeat(clause.len()));
    }
    let tree = if is_statement {
        let Node::RawStmt(raw) = rupg_sql::parse(&text).ok()?.0.pop()?? else { return None };
        raw.stmt?
    } else {
        rupg_sql::parse_plpgsql_expr(&text).ok()?
    };
    Some(Fragment { tokens: start..end, text, into: clause, tree })
}

/// Adds the variables from all DECLARE sections of a PL/pgSQL body to `scope`.
fn declare_variables(tokens: &Tokens<'_>, scope: &mut Scope<'_>) {
    for section in (0..tokens.all.len()).filter(|at| tokens.is(*at, &["declare"])) {
        let mut at = section + 1;
        while at < tokens.all.len() && !tokens.is(at, &["begin", "declare"]) {
            let start = at + 1 + usize::from(tokens.is(at + 1, &["constant"]));
            let end = tokens.until(start, &[":=", "=", "default", "not", "collate", "%"]);
            if !tokens.is(end + 1, &["type"]) {
                scope.declare_as(&tokens.name(at), &tokens.text[tokens.span(start..end)], true);
            }
            at = tokens.until(end, &[]) + 1;
        }
    }
}

/// Returns the names of the `record` variables that the body expands with `name.*`.
fn expanded_records(tokens: &Tokens<'_>) -> Vec<String> {
    let all = || 1..tokens.all.len();
    let is_expanded = |name: &String| {
        all().any(|at| tokens.word(at) == "." && tokens.word(at + 1) == "*" && tokens.name(at - 1) == *name)
    };
    let declarations = all().filter(|at| tokens.is(at + 1, &["record"]) && tokens.is(at - 1, &["declare", ";"]));
    declarations.map(|at| tokens.name(at)).filter(is_expanded).collect()
}

/// Infers the fields of the PL/pgSQL `record` variable `name` from assignments such as `name := NEW`. Returns `None` if
/// the variable is also set in another way, such as by SELECT INTO, or from rows with different fields.
fn record_columns(name: &str, tokens: &Tokens<'_>, scope: &Scope<'_>) -> Option<Columns> {
    let mut sources = Vec::new();
    for at in (1..tokens.all.len()).filter(|at| tokens.word(at + 1) != "." && tokens.name(*at) == name) {
        let sign = at + 1 + usize::from(tokens.is(at + 1, &["record"]));
        if tokens.is(at - 1, &["into", "strict", "for", "foreach"]) {
            return None;
        } else if tokens.is(sign, &[":=", "=", "default"]) {
            let row = scope.variable(&tokens.name(sign + 1)).filter(|_| tokens.word(sign + 2) == ";")?;
            sources.push(row.columns.clone());
        }
    }
    sources.pop().filter(|last| sources.iter().all(|other| other == last))
}

/// Appends `AS "name"` to a PL/pgSQL expression. The interpreter runs the expression as a SELECT, so FlareDB can
/// recognise it at run time by the name of its output column.
pub(crate) fn name_expression(tokens: &Tokens<'_>, expression: Range<usize>, name: &str, edits: &mut Edits) {
    let alias = format!(" AS \"{name}\" ");
    if rupg_sql::parse_plpgsql_expr(&format!("{}{alias}", &tokens.text[tokens.span(expression.clone())])).is_ok() {
        edits.append(tokens, expression.end - 1, alias);
    }
}

/// Appends special column aliases (`AS "…"`) to the command string and the USING arguments of each PL/pgSQL EXECUTE.
/// They let FlareDB recognise these values at run time, and rewrite the command before the rupg library parses it.
fn mark_dynamic_statements(tokens: &Tokens<'_>, scope: &Scope<'_>, edits: &mut Edits) {
    for at in (1..tokens.all.len()).filter(|at| tokens.is(*at, &["execute"]) && precedes_query(tokens, at - 1)) {
        let mut name = if tokens.is(at - 1, &["in", "for"]) { DYNAMIC_CURSOR } else { DYNAMIC_STATEMENT }.to_owned();
        let mut before = tokens.until(at, &["using", "loop"]);
        while tokens.is(before, &["using", ","]) {
            let end = tokens.until(before + 1, &[",", "into", "loop"]);
            name_expression(tokens, before + 1..tokens.target_end(before + 1).min(end), DYNAMIC_PARAMETER, edits);
            let of = scope.type_of(&tokens.name(before + 1)).filter(|_| end == before + 2);
            name += &format!(" {}", of.filter(|of| rupg_analyze::types::is_complex(*of)).unwrap_or(0));
            before = end;
        }
        name_expression(tokens, at + 1..tokens.target_end(at), &name, edits);
    }
}
