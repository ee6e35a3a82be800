//! Recovers the original query of a PL/pgSQL statement. The rupg library's interpreter parses statements itself, and
//! passes on only a query that it has already simplified ("folded") for its own executor.
//!
//! The folded query is not good enough for FlareDB. It lacks NOWAIT and SKIP LOCKED, it may have NULL in place of
//! subquery columns that are still needed, and it may have been analysed before its tables were locked. So the
//! statement's text is taken from the PL/pgSQL call stack and analysed again.

use std::{cell::Cell, collections::BTreeMap};

use rupg_analyze::{Env, ExprKind, Params, Query, Target, Variable, Variables};
use rupg_common::{Error, Result, SqlState};
use rupg_plpgsql::Spi;
use rupg_sql::nodes::Node;

use super::utility_parameters::reference;
use crate::parse::{
    parsed::parse,
    walk::{each_node, visit},
};
use crate::{compat::source::scope::strings, parse::tokens::Tokens};

/// Detects whether the rupg library's PL/pgSQL interpreter may just have built a new plan. FlareDB caches statements by
/// the memory address of the interpreter's plan, and a new plan could reuse the address of an old one.
///
/// The detector watches for the sequence of callbacks that the interpreter makes while planning: one for the analyser's
/// environment, two for the session, and then one for the catalog generation.
#[derive(Default)]
pub(crate) struct PlanningDetector {
    /// How often the PL/pgSQL interpreter has asked FlareDB for the session since it last asked for the analyser's
    /// environment. A count of two or more suggests that the interpreter is building a plan.
    session_requests: Cell<Option<u32>>,
    has_planned: Cell<bool>,
}

impl PlanningDetector {
    pub(crate) fn note_environment(&self) {
        self.session_requests.set(Some(0));
    }

    pub(crate) fn note_session(&self) {
        self.session_requests.update(|count| count.map(|count| count.saturating_add(1)));
    }

    pub(crate) fn note_generation(&self) {
        self.has_planned.set(self.session_requests.take() >= Some(2) || self.has_planned.get());
    }

    /// Returns whether the PL/pgSQL interpreter may have built a plan since the last call, and resets the detector.
    ///
    /// Planning normally ends with a callback that reaches `note_generation`. For EXECUTE the interpreter omits that
    /// callback, so this method calls `note_generation` itself.
    pub(crate) fn take(&self) -> bool {
        self.note_generation();
        self.has_planned.take()
    }
}

/// Returns true if the query has row locks, grouping, a security barrier or a subquery in FROM. The PL/pgSQL
/// interpreter's constant folding can lose parts of these, so FlareDB needs the query's source text.
pub(crate) fn needs_source(query: &Query) -> bool {
    let mut needs = false;
    visit(query, &mut |query| {
        needs |= !query.row_marks.is_empty() || !query.grouping_sets.is_empty() || !query.barrier.is_empty();
        needs |= !query.group.is_empty() || query.relations.iter().any(|relation| relation.subquery.is_some());
    });
    needs
}

/// Returns the PL/pgSQL call stack. Its second line quotes the statement that the interpreter is running.
pub(crate) fn call_stack(spi: &dyn Spi) -> Result<String> {
    const RAISE_STACK: &str = "DECLARE s pg_catalog.text; BEGIN GET DIAGNOSTICS s = PG_CONTEXT; RAISE '%', s; END";
    let raised = rupg_plpgsql::inline(spi, RAISE_STACK).err().ok_or_else(|| Error::internal("RAISE did not fail"))?;
    if raised.state() == SqlState::RAISE_EXCEPTION { Ok(raised.message().to_owned()) } else { Err(raised) }
}

/// The statement, expression or assignment that the PL/pgSQL interpreter is running, parsed from its source text.
pub(crate) struct Source {
    pub tree: Node,
    /// True if `tree` is the right-hand side of a PL/pgSQL assignment, and so must be cast to the variable's type.
    is_assigned: bool,
    /// The statement's position in the body, if it is a standalone SQL statement and not part of FOR, PERFORM, EXECUTE
    /// or the like. A standalone statement can return rows only through INTO.
    standalone: Option<StatementPlace>,
}

/// A statement's position in its function body, as reported by the call stack.
struct StatementPlace {
    /// The statement's text, without its INTO clause.
    text: String,
    /// The 1-based line of the function body on which the statement begins.
    line: usize,
    /// True if the statement is in a DO block rather than in a function.
    is_inline: bool,
}

impl Source {
    /// Extracts the text of the running statement from `call_stack`, a PL/pgSQL error context, and parses it. `folded`
    /// is the interpreter's analysed and constant-folded form of that statement.
    pub(crate) fn new(call_stack: &str, folded: &Query) -> Option<Self> {
        let (head, quoted) = call_stack.split_once('"')?;
        let kind = head.trim_end().rsplit(' ').next()?;
        let parsed = |text: &str| match kind {
            "statement" => Some(parse(text).ok()?.into_iter().next()?.node),
            "expression" => rupg_sql::parse_plpgsql_expr(text).ok(),
            _ => {
                let tokens = Tokens::new(text);
                match assigns_part(folded) {
                    true => rupg_sql::parse_plpgsql_assign(text, if tokens.is(1, &["."]) { 2 } else { 1 }).ok(),
                    false => rupg_sql::parse_plpgsql_expr(
                        &text[tokens.span(tokens.until(0, &[":=", "="]) + 1..tokens.all.len())],
                    )
                    .ok(),
                }
            }
        };
        let mut ends = quoted.match_indices("\"\nPL/pgSQL function ");
        let (tree, (text, frames)) = ends.find_map(|(end, _)| Some((parsed(&quoted[..end])?, quoted.split_at(end))))?;
        let standalone = frames.lines().nth(1).and_then(|frame| {
            let (function, line) = frame.strip_suffix(" at SQL statement")?.rsplit_once(" line ")?;
            let is_inline = function.ends_with(" inline_code_block");
            Some(StatementPlace { text: text.to_owned(), line: line.parse().ok()?, is_inline })
        });
        Some(Source { tree, is_assigned: kind == "assignment", standalone })
    }

    /// Returns how many rows a PL/pgSQL SELECT INTO must fetch: one, or two if STRICT must detect a second row. In case
    /// of doubt, returns two.
    ///
    /// The statement's text has no INTO clause, so STRICT is looked up in the function's `body`.
    pub(crate) fn row_limit(&self, body: &str) -> Option<u64> {
        let place = self.standalone.as_ref().filter(|_| matches!(self.tree, Node::SelectStmt(_)))?;
        let (tokens, own) = (Tokens::new(body), Tokens::new(&place.text));
        let positions = Vec::from_iter(0..tokens.all.len());
        let is_nested_code = |at: &usize| tokens.is(*at, &["do"]) && !tokens.is(at + 1, &["update", "nothing"]);
        if place.is_inline && positions.iter().any(is_nested_code) {
            return Some(2);
        }
        let breaks = Vec::from_iter(body.match_indices('\n').map(|(at, _)| at));
        let line = |at: usize| 1 + breaks.partition_point(|end| *end < tokens.all[at].start);
        let is_on_line = |statement: &[usize]| statement.iter().any(|at| line(*at) == place.line);
        let has_tokens = |statement: &[usize]| {
            let mut words = statement.iter().map(|at| tokens.word(*at));
            (0..own.all.len()).all(|at| words.any(|word| word == own.word(at)))
        };
        // Find the running statement in the function body by best match on its line number and tokens. There may be no
        // exact match, because FlareDB may have rewritten the body before it was compiled.
        let rank = |statement: &[usize]| {
            (is_on_line(statement), has_tokens(statement), statement.iter().any(|at| tokens.is(*at, &["strict"])))
        };
        let (.., is_strict) = positions.split(|at| tokens.word(*at) == ";").map(rank).max()?;
        Some(1 + u64::from(is_strict))
    }

    /// Returns the names that may refer to variables, by location.
    fn names(&self) -> BTreeMap<i32, Vec<String>> {
        let (mut names, mut parts) = (BTreeMap::new(), vec![self.tree.clone()]);
        if let Node::PLAssignStmt(assignment) = &self.tree {
            let target = assignment.name.as_deref().into_iter().chain(strings(&assignment.indirection));
            names.insert(assignment.location, target.take(assignment.nnames as usize).map(str::to_owned).collect());
            parts = assignment
                .indirection
                .iter()
                .flatten()
                .cloned()
                .chain(assignment.val.clone().map(Node::SelectStmt))
                .collect();
        }
        parts.iter_mut().for_each(|part| each_node(part, &mut |node| names.extend(reference(node))));
        names
    }
}

/// The PL/pgSQL variables that a statement uses. Maps the parts of each name to its parameter number, type and type
/// modifier.
struct BoundVariables(BTreeMap<Vec<String>, (usize, u32, i32)>);

impl Variables for BoundVariables {
    fn column(&self, names: &[&str], _: Option<usize>) -> Result<Option<Variable>> {
        let found = self.0.get(&Vec::from_iter(names.iter().map(|name| (*name).to_owned())));
        Ok(found.map(|&(param, ty, typmod)| Variable { param, ty, typmod }))
    }

    fn param(&self, number: usize) -> Option<Variable> {
        self.column(&[&format!("${number}")], None).ok()?
    }
}

/// Analyses a PL/pgSQL statement again from its `source`, to undo the interpreter's constant folding. The parameter
/// numbers and types of the variables are copied from `folded`, the folded query.
///
/// Returns `None` if the two queries have different result types. Fails with 42703 if a variable no longer occurs in
/// `folded`.
pub(crate) fn analyse_again(source: &Source, folded: &Query, env: &dyn Env) -> Result<Option<Query>> {
    let (names, mut variables) = (source.names(), BTreeMap::new());
    visit(folded, &mut |query| {
        for expr in query.exprs() {
            expr.find(0, &mut |expr, _| {
                let ExprKind::Param(number) = expr.kind else { return None };
                let name = names.get(&i32::try_from(expr.location?).ok()?)?;
                let name = name.iter().filter(|part| *part != "*").cloned().collect();
                variables.insert(name, (number, expr.ty, expr.typmod));
                None::<()>
            });
        }
    });
    let (parameters, variables) = (Params { types: folded.params.clone(), variable: false }, BoundVariables(variables));
    let types = result_types(folded);
    let query = match (&source.tree, &types[..]) {
        (Node::PLAssignStmt(_), _) => rupg_analyze::analyze_assign_part(&source.tree, env, &variables),
        (tree, [variable]) if source.is_assigned => rupg_analyze::analyze_assign(tree, env, &variables, *variable, ""),
        (tree, _) => rupg_analyze::analyze_with(tree, env, &parameters, &variables),
    }?;
    let is_same = result_types(&query).iter().map(|(of, _)| of).eq(types.iter().map(|(of, _)| of));
    Ok(is_same.then_some(query))
}

/// Returns true if the PL/pgSQL interpreter's constant folding has wrongly replaced a column with NULL. Two signs are
/// checked: a window's sort or partition key is NULL, or two references to one WITH query have NULL in different
/// columns.
pub(crate) fn is_damaged(folded: &Query) -> bool {
    let (mut is_damaged, mut with_queries) = (false, BTreeMap::new());
    let is_removed = |target: &Target| target.expr.as_const().is_some_and(|value| value.is_null());
    visit(folded, &mut |query| {
        let mut keys = query.windows.iter().flat_map(|window| window.partition.iter().chain(&window.order));
        is_damaged |= keys.any(|key| is_removed(&query.targets[key.target]));
        for (cte, copy) in
            query.relations.iter().filter_map(|relation| relation.cte.as_ref().zip(relation.subquery.as_ref()))
        {
            let removed = Vec::from_iter(copy.targets.iter().map(is_removed));
            is_damaged |= *with_queries.entry(cte.name.clone()).or_insert_with(|| removed.clone()) != removed;
        }
    });
    is_damaged
}

/// Returns true if the query assigns to an array element or a field.
fn assigns_part(query: &Query) -> bool {
    let kind = query.targets.first().filter(|_| query.write.is_none()).map(|target| &target.expr.strip_implicit().kind);
    matches!(kind, Some(ExprKind::FieldStore(_)))
        || matches!(kind, Some(ExprKind::Subscript(part)) if part.assign.is_some())
}

fn result_types(query: &Query) -> Vec<(u32, i32)> {
    let result = query.write.as_ref().map_or(Some(query), |write| write.returning.as_deref());
    let targets = result.into_iter().flat_map(|query| &query.targets).filter(|target| !target.junk);
    targets.map(|target| (target.expr.ty, target.expr.typmod)).collect()
}
