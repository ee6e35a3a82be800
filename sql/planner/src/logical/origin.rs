//! Links a query block (the planner's form of a SELECT) to the analysed query that it was built from. The columnar
//! engine needs that original query, because it orders joins and decorrelates subqueries itself.

use std::rc::Rc;

use pg::{
    eval,
    tree::{self, Expr, ExprKind, FromItem, Query, Relation, Var},
};

use crate::{
    expression::{conjunction, has_subplan, try_walk},
    plan::ColumnId,
};

/// For one FROM item: the planner's id for each of its columns, if any. For a subquery, also its analysed query.
type RelationOrigin = (Vec<Option<ColumnId>>, Option<Rc<BlockOrigin>>);

/// The analysed query that a query block was built from, with the registers (value slots) that correspond to its
/// columns.
#[derive(Debug)]
pub(crate) struct BlockOrigin {
    /// A copy of the query; `None` for the statement's own query, which the methods take as `statement`.
    pub query: Option<Query>,
    /// The register (value slot) of each output column of the query. Junk targets, such as extra sort keys, are left
    /// out.
    pub output: Vec<ColumnId>,
    /// For each FROM item of `query`: the planner's ids for its columns. For a subquery, also its analysed query.
    pub relations: Vec<RelationOrigin>,
}

impl BlockOrigin {
    /// Returns the analysed query, reduced to the output `columns` and with `conditions` added as a filter. Returns
    /// `None` if a condition contains a subquery or reads a column that is not in `columns`.
    pub fn result_query(&self, statement: &Query, columns: &[ColumnId], conditions: &[Expr]) -> Option<Query> {
        let mut query = Query { write: None, ..self.query.as_ref().unwrap_or(statement).clone() };
        let mut remaining = columns.iter().peekable();
        for (target, column) in query.targets.iter_mut().filter(|target| !target.junk).zip(&self.output) {
            target.junk = remaining.next_if_eq(&column).is_none();
        }
        if remaining.next().is_some() || conditions.iter().any(has_subplan) {
            return None;
        }
        if conditions.is_empty() {
            return Some(query);
        }

        let relation =
            Relation { columns: result_columns(&query), subquery: Some(Box::new(query)), ..tree::given(Vec::new()) };
        let mut filter = conjunction(conditions.to_vec());
        let to_variable = |expr: &mut Expr| {
            let Some(column) = eval::as_column(expr) else { return Ok::<_, ()>(false) };
            *expr = columns
                .iter()
                .position(|candidate| *candidate == column)
                .and_then(|place| variable(&relation, 0, place))
                .ok_or(())?;
            Ok(true)
        };
        try_walk(&mut filter, to_variable).ok()?;

        let targets =
            (0..columns.len()).map(|place| variable(&relation, 0, place).map(tree::target)).collect::<Option<_>>()?;
        Some(Query {
            relations: vec![relation],
            from: vec![FromItem::Relation(0)],
            filter: Some(filter),
            targets,
            ..Query::default()
        })
    }

    /// Returns a query that selects `columns` from this query's FROM and WHERE, without the later clauses. Returns
    /// `None` if one of the columns is a system column or belongs to an outer query.
    pub fn join_query(&self, statement: &Query, columns: &[ColumnId]) -> Option<Query> {
        let query = self.query.as_ref().unwrap_or(statement);
        let Query { mut relations, from, filter, set_op: None, .. } = query.clone() else { return None };
        let targets = columns
            .iter()
            .map(|column| self.to_query_column(&mut relations, *column).map(tree::target))
            .collect::<Option<_>>()?;
        Some(Query { relations, from, filter, targets, ..Query::default() })
    }

    /// Converts a planner column id back to a column reference of the analysed query. A column that is internal to a
    /// subquery in FROM is first added to that subquery's select list.
    fn to_query_column(&self, relations: &mut [Relation], column: ColumnId) -> Option<Expr> {
        self.relations.iter().zip(relations).enumerate().find_map(|(at, ((registers, inner), relation))| {
            if let Some(place) = registers.iter().position(|register| *register == Some(column)) {
                return variable(relation, at, place);
            }
            let subquery = relation.subquery.as_deref_mut()?;
            subquery.targets.push(tree::target(inner.as_ref()?.to_query_column(&mut subquery.relations, column)?));
            relation.columns = result_columns(subquery);
            variable(relation, at, relation.columns.len() - 1)
        })
    }
}

fn result_columns(query: &Query) -> Vec<tree::Column> {
    query
        .targets
        .iter()
        .filter(|target| !target.junk)
        .map(|target| tree::column("", target.expr.ty, target.expr.typmod))
        .collect()
}

/// Returns a reference to column number `place` of relation number `at`, both counted from 0.
fn variable(relation: &Relation, at: usize, place: usize) -> Option<Expr> {
    let column = relation.columns.get(place)?;
    let attnum = i16::try_from(place + 1).ok()?;
    Some(Expr {
        typmod: column.typmod,
        ..Expr::new(ExprKind::Var(Var { relation: at, attnum, levels_up: 0 }), column.ty)
    })
}
