//! The index condition of ON CONFLICT, as in `ON CONFLICT (id) WHERE state = $1` (manual, INSERT). A partial index is
//! an arbiter if the condition implies its predicate, but the rupg library takes it only if the condition repeats that.
//!
//! So the condition is extended by the predicates that it implies. One with parameters is extended by the predicates of
//! all partial unique indexes, and the planner rules out those that the original condition does not imply.

use rupg_analyze::{BoolOp, Env, Expr, ExprKind, Params};
use rupg_catalog::Relation;
use rupg_common::{Error, Result};
use rupg_sql::nodes::{BoolExpr, BoolExprType, InferClause, InsertStmt, Node, ResTarget, SelectStmt};
use rupg_types::{Value, oid};

use super::fold;
use crate::{
    compat::source::scope::strings,
    eval::implication::implies,
    parse::{
        parsed::{not_yet, parse},
        walk::each_node,
    },
    query::statement::Statement,
    runtime::Runtime,
};

/// The original index condition of an INSERT, as the only column of a query over the table.
pub(super) struct ParsedCondition(Node);

fn infer_clause(insert: &InsertStmt) -> Option<&InferClause> {
    insert.onConflictClause.as_ref()?.infer.as_deref()
}

/// Returns whether a statement is an INSERT with a parameter in its index condition.
pub(super) fn has_parameter(statement: &Node) -> bool {
    let (Node::InsertStmt(insert), mut found) = (statement, false) else { return false };
    if let Some(mut condition) = infer_clause(insert).and_then(|infer| infer.whereClause.clone()) {
        each_node(&mut condition, &mut |node| found |= matches!(node, Node::ParamRef(_)));
    }
    found
}

/// Parses a predicate of an index on `table`, which is given in the form of the catalog. Returns its conjuncts.
fn parse_predicate(stored: &str, table: &Relation, runtime: &Runtime<'_>) -> Result<Vec<Option<Node>>> {
    let text = format!("SELECT WHERE {}", runtime.deparse(stored, table.oid)?);
    let Some(Node::SelectStmt(select)) = parse(&text)?.pop().map(|parsed| parsed.node) else {
        return Err(Error::internal("the predicate of an index is no expression"));
    };
    // The text spells out implicit casts, which the library tells from explicit ones. So both forms are needed.
    let mut implicit = select.whereClause.clone();
    implicit.iter_mut().for_each(|predicate| each_node(predicate, &mut |node| drop_varchar_cast(node, table)));
    Ok([select.whereClause, implicit].into_iter().flat_map(parsed_conjuncts).collect())
}

/// Replaces a cast of a `varchar` column of `table` to `text` by the column.
fn drop_varchar_cast(node: &mut Node, table: &Relation) {
    if let Node::TypeCast(cast) = node
        && cast.typeName.as_ref().is_some_and(|name| strings(&name.names).eq(["text"]))
        && let Some(Node::ColumnRef(column)) = &cast.arg
        && table
            .columns
            .iter()
            .any(|candidate| candidate.ty == oid::VARCHAR && strings(&column.fields).eq([candidate.name.as_str()]))
    {
        *node = Node::ColumnRef(column.clone());
    }
}

fn parsed_conjuncts(condition: Option<Node>) -> Vec<Option<Node>> {
    match condition {
        Some(Node::BoolExpr(all)) if all.boolop == BoolExprType::AND_EXPR => all.args,
        other => vec![other],
    }
}

fn reads_row(expr: &Expr) -> bool {
    expr.find(0, &mut |part, _| matches!(part.kind, ExprKind::Var(_)).then_some(())).is_some()
}

/// Extends each index condition in `statement` by the predicates that it implies. Returns whether there was any.
pub(super) fn add_implied_predicates(statement: &mut Node, runtime: &Runtime<'_>, parameters: &Params) -> bool {
    let mut is_changed = false;
    each_node(statement, &mut |part| {
        let Node::InsertStmt(insert) = &*part else { return };
        let Some(query) = ParsedCondition::from_insert(insert) else { return };
        // An invalid condition is reported by the analysis of the statement.
        let Ok(fact) = query.analyse(&parameters.types, runtime) else { return };
        let is_implied =
            |stored: &str| rupg_analyze::node::read(stored).is_ok_and(|claim| implies(&[&fact], &claim, &reads_row));
        is_changed |= matches!(add_index_predicates(part, runtime, &is_implied), Ok(Some(_)));
    });
    is_changed
}

/// Adds predicates of the table's partial unique indexes to the index condition of an INSERT: those whose stored form
/// `is_wanted`. Returns `None` if there are none.
pub(super) fn add_index_predicates(
    statement: &mut Node,
    runtime: &Runtime<'_>,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<Option<ParsedCondition>> {
    let Node::InsertStmt(insert) = statement else { return Ok(None) };
    let original = ParsedCondition::from_insert(insert);
    let (Some(relation), Some(catalog)) = (insert.relation.clone(), Env::catalog(runtime)) else { return Ok(None) };
    let name = Vec::from_iter(relation.schemaname.as_deref().into_iter().chain(relation.relname.as_deref()));
    let Ok(Some(table)) = rupg_analyze::relation_by_names(runtime, &name) else { return Ok(None) };
    let Some(infer) = insert.onConflictClause.as_mut().and_then(|clause| clause.infer.as_mut()) else {
        return Ok(None);
    };
    let (Some(definition), mut terms) = (catalog.relation(table), Vec::new()) else { return Ok(None) };
    for index in catalog.relations() {
        let unique = index.index.as_ref().filter(|candidate| candidate.table == table && candidate.unique);
        if let Some(predicate) =
            unique.and_then(|unique| unique.predicate.as_deref()).filter(|stored| is_wanted(stored))
        {
            terms.extend(parse_predicate(predicate, definition, runtime)?);
        }
    }
    if terms.is_empty() {
        return Ok(None);
    }
    terms.extend(parsed_conjuncts(infer.whereClause.take()));
    let conjunction = BoolExpr { boolop: BoolExprType::AND_EXPR, args: terms, location: infer.location };
    infer.whereClause = Some(Node::BoolExpr(Box::new(conjunction)));
    Ok(original)
}

impl ParsedCondition {
    /// Returns `None` if the statement has no index condition.
    fn from_insert(insert: &InsertStmt) -> Option<Self> {
        let target = ResTarget { val: Some(infer_clause(insert)?.whereClause.clone()?), ..ResTarget::default() };
        let query = SelectStmt {
            targetList: vec![Some(Node::ResTarget(Box::new(target)))],
            fromClause: vec![Some(Node::RangeVar(insert.relation.clone()?))],
            ..SelectStmt::default()
        };
        Some(ParsedCondition(Node::SelectStmt(Box::new(query))))
    }

    /// Analyses the condition for a statement whose parameters have these types.
    pub(super) fn analyse(&self, types: &[u32], runtime: &Runtime<'_>) -> Result<Expr> {
        let query = rupg_analyze::analyze(&self.0, runtime, &Params { types: types.to_vec(), variable: false })?;
        let condition = query.targets.into_iter().next().map(|target| target.expr);
        condition.ok_or_else(|| Error::internal("ON CONFLICT has lost its condition"))
    }
}

fn conjuncts(expr: &Expr) -> Vec<&Expr> {
    match &expr.kind {
        ExprKind::Bool(BoolOp::And, terms) => terms.iter().flat_map(conjuncts).collect(),
        _ => vec![expr],
    }
}

impl Statement {
    /// Returns the oids of the partial indexes that analysis has taken for arbiters of the statement's ON CONFLICT, but
    /// that are none for these parameters. Fails with 0A000 if that depends on the parameters, and they are `None`.
    pub fn false_arbiters(&self, parameters: Option<&[Value]>, runtime: &Runtime<'_>) -> Result<Vec<u32>> {
        let (Some(condition), Some(write)) = (self.arbiter_condition.as_deref(), &self.query.write) else {
            return Ok(Vec::new());
        };
        if parameters.is_none() {
            return Err(not_yet("a generic plan for a parameter in the index condition of ON CONFLICT"));
        }
        let condition = fold::condition(condition.clone(), parameters, runtime)?;
        let (premises, mut indexes) = (conjuncts(&condition), Vec::new());
        for index in &write.unique {
            for predicate in index.derived.iter().flat_map(|derived| &derived.predicate) {
                let predicate = fold::condition(predicate.clone(), None, runtime)?;
                let holds = |needed: &Expr| {
                    premises.iter().any(|term| term.same(needed)) || implies(&premises, needed, &reads_row)
                };
                if !conjuncts(&predicate).into_iter().all(holds) {
                    indexes.push(index.oid);
                    break;
                }
            }
        }
        Ok(indexes)
    }
}
