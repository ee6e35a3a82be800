//! The stage after analysis that gives queries the form that the planner needs.
//!
//! The operands of a set operation get the types of its result, and each reference to a WITH query gets a copy of its
//! body. SEARCH and CYCLE become columns of the recursive UNION, as the manual spells out (7.8.2.1 and 7.8.2.2):
//!
//! ```text
//!                   first term                 recursive term
//!   BREADTH FIRST   ROW(0, columns)            ROW(depth + 1, columns)
//!   DEPTH FIRST     ARRAY[ROW(columns)]        sequence || ROW(columns)
//!   CYCLE mark      default                    CASE WHEN ROW(columns) = ANY (path) THEN value ELSE default END
//!   CYCLE path      ARRAY[ROW(columns)]        path || ROW(columns)              only WHERE mark <> value
//! ```
//!
//! The fields of these rows have the names of their columns, and the depth is `*DEPTH*`.

use std::mem;

use pg::{
    Error, Result, SqlState, Value, oid,
    tree::{self, Case, Cte, CteRef, Expr, ExprKind, FromFunction, FromItem, Query, Relation, SetOp, SetTree, Target},
};

use super::set_operation::result_references;
use crate::{
    Analyzer,
    scope::{relation_columns, result_columns, subquery_relation, table_relation},
    syntax::required,
};

/// The most subqueries in the body of a WITH query that is copied. Bodies have copies of each other, so without a limit
/// a statement could grow exponentially.
const MAX_COPIED_QUERIES: usize = 64;

const ARRAY_CAT: u32 = 383;
const INT8_INCREMENT: u32 = 1219;
const RECORD_EQUAL_OPERATOR: u32 = 2988;
const RECORD_EQUAL_FUNCTION: u32 = 2981;

/// The functions in FROM whose rows are those of a system view, and the name of that view.
const FUNCTION_VIEWS: [(&str, &str); 1] = [("pg_show_all_settings", "pg_settings")];

/// Gives each reference to a WITH query a copy of its body. `outer` has the items of WITH of the queries around this
/// one, outermost first, each under the name that its references have.
///
/// The planner finds an item by its name alone, and a rule can put a reference beneath a namesake of its item. So an
/// item that hides another one is renamed.
fn copy_with_queries(query: &mut Query, outer: &mut Vec<Vec<(String, Cte)>>) -> Result<()> {
    outer.push(Vec::new());
    for mut cte in mem::take(&mut query.ctes) {
        copy_with_queries(&mut cte.query, outer)?;
        let mut size = 0;
        tree::visit_queries(&cte.query, &mut |_| size += 1);
        cte.is_large = size > MAX_COPIED_QUERIES && !tree::reads_outer(&cte.query);

        let written = cte.name.clone();
        while outer.iter().flatten().any(|(_, other)| other.name == cte.name) {
            cte.name.push_str("_1");
        }
        if let Some(items) = outer.last_mut() {
            items.push((written, cte));
        }
    }

    for relation in &mut query.relations {
        match (&mut relation.subquery, &mut relation.cte) {
            (Some(inner), _) => copy_with_queries(inner, outer)?,
            (None, Some(CteRef { name, levels_up, work: None, write, transition: false, .. })) => {
                let items = outer.iter().rev().nth(*levels_up);
                let item = items.and_then(|items| items.iter().find(|(written, _)| written == name));
                let (_, item) = item.ok_or_else(|| Error::internal("a WITH query is out of scope"))?;
                name.clone_from(&item.name);
                relation.subquery = (write.is_none() && !item.is_large).then(|| item.query.clone());
                if let Some(body) = &mut relation.subquery {
                    body.shift_levels(levels_up.cast_signed(), 1);
                }
            }
            (None, _) => {}
        }
    }

    for inner in query.exprs_mut().into_iter().flat_map(Expr::subqueries_mut) {
        copy_with_queries(inner, outer)?;
    }

    query.ctes = outer.pop().into_iter().flatten().map(|(_, item)| item).collect();
    Ok(())
}

fn column_targets(relation: &Relation, index: usize) -> impl Iterator<Item = Target> {
    relation_columns(relation, index, 0).map(|(name, expr)| Target { name: name.to_owned(), ..tree::target(expr) })
}

/// Replaces a query with `SELECT * FROM (query) name`.
fn wrap(query: &mut Query, name: &str) {
    query.shift_levels(1, 1);
    let relation = subquery_relation(name, mem::take(query));
    query.targets = column_targets(&relation, 0).collect();
    query.relations = vec![relation];
    query.from = vec![FromItem::Relation(0)];
}

/// Returns true if the query sorts or groups by the output column at this position.
fn is_key(query: &Query, target: usize) -> bool {
    let of_windows = query.windows.iter().flat_map(|window| window.partition.iter().chain(&window.order));
    query
        .sort
        .iter()
        .chain(&query.grouping.keys)
        .chain(&query.distinct_clause.keys)
        .chain(of_windows)
        .any(|key| key.target == target)
}

/// Moves the subqueries of an operand from one range table to another.
fn move_leaves(operand: &mut SetTree, from: &mut [Relation], to: &mut Vec<Relation>) {
    match operand {
        SetTree::Leaf(at) => to.push(mem::take(&mut from[mem::replace(at, to.len())])),
        SetTree::Op(operation) => {
            move_leaves(&mut operation.left, from, to);
            move_leaves(&mut operation.right, from, to);
        }
    }
}

/// Returns a subquery that computes a nested operation, whose leaves are taken from `relations`.
fn isolate(mut operation: SetOp, relations: &mut [Relation]) -> Relation {
    let mut query = Query::default();
    move_leaves(&mut operation.left, relations, &mut query.relations);
    move_leaves(&mut operation.right, relations, &mut query.relations);
    query.sources_mut().for_each(|leaf| leaf.shift_levels(1, 1));
    query.targets = result_references(&operation).map(tree::target).collect();
    query.set_op = Some(operation);
    subquery_relation("*SELECT*", query)
}

/// Returns the row of these names and values.
fn row(fields: impl IntoIterator<Item = (String, Expr)>) -> Expr {
    let (names, fields) = fields.into_iter().unzip();
    pg::eval::named_row(names, fields, oid::RECORD)
}

/// Returns the path that ends with `step`, after an `earlier` one.
fn path(earlier: Option<Expr>, step: Expr) -> Expr {
    let last =
        Expr::new(ExprKind::Array { element: oid::RECORD, multidims: false, elements: vec![step] }, oid::RECORD_ARRAY);
    match earlier {
        Some(earlier) => Expr::call(ARRAY_CAT, vec![earlier, last], oid::RECORD_ARRAY),
        None => last,
    }
}

impl Analyzer<'_> {
    /// Expands a statement and all its subqueries. A write must still have the form in which it was written.
    pub(crate) fn expand_query(&mut self, query: &mut Query) -> Result<()> {
        let mut has_with = false;
        tree::try_visit_queries_mut(query, &mut |query| {
            has_with |= !query.ctes.is_empty();
            query.relations.iter_mut().try_for_each(|relation| self.expand_function(relation))?;
            self.cast_operands(query)?;
            let mut items = query.ctes.iter_mut().filter(|cte| cte.search.is_some() || cte.cycle.is_some());
            items.try_for_each(|cte| self.expand_search_and_cycle(cte))
        })?;
        if has_with { copy_with_queries(query, &mut Vec::new()) } else { Ok(()) }
    }

    /// Replaces a call of one of [`FUNCTION_VIEWS`] with a query that reads its columns from the view.
    fn expand_function(&mut self, relation: &mut Relation) -> Result<()> {
        if let Some(FromFunction { calls, ordinality: false, .. }) = &relation.function
            && let [(Expr { kind: ExprKind::Func(call), .. }, _)] = &calls[..]
            && let Some(function) = pg::catalog::builtin::function(call.oid)
            && let Some((_, view)) = FUNCTION_VIEWS.iter().find(|(name, _)| *name == function.name)
            && let Some(view) = self.find_relation(Some("pg_catalog"), view)
        {
            let view = table_relation(&view);
            let is_wanted = |target: &Target| relation.columns.iter().any(|column| column.name == target.name);
            let targets = column_targets(&view, 0).filter(is_wanted).collect();
            let mut query =
                Query { relations: vec![view], from: vec![FromItem::Relation(0)], targets, ..Query::default() };
            self.nested(|this| this.expand_relations(&mut query, &mut Vec::new()))?;
            relation.function = None;
            relation.subquery = Some(Box::new(query));
        }
        Ok(())
    }

    fn cast_operands(&mut self, query: &mut Query) -> Result<()> {
        let Some(operation) = &mut query.set_op else { return Ok(()) };
        let mut written = mem::take(&mut query.relations);
        let mut pending = vec![&mut operation.right, &mut operation.left];

        let types = Vec::from_iter(operation.columns.iter().map(|(ty, _)| *ty));
        while let Some(operand) = pending.pop() {
            let has_types = |inner: &SetOp| inner.columns.iter().map(|(ty, _)| ty).eq(&types);
            if matches!(operand, SetTree::Op(inner) if has_types(inner)) {
                let SetTree::Op(inner) = operand else { continue };
                pending.extend([&mut inner.right, &mut inner.left]);
                continue;
            }

            let mut relation = match mem::replace(operand, SetTree::Leaf(query.relations.len())) {
                SetTree::Leaf(at) => mem::take(&mut written[at]),
                SetTree::Op(inner) => isolate(*inner, &mut written),
            };
            self.cast_columns(&mut relation, &types)?;
            query.relations.push(relation);
        }
        Ok(())
    }

    /// Casts the columns of an operand. One that the operand itself compares is cast in a query around it.
    fn cast_columns(&mut self, relation: &mut Relation, types: &[u32]) -> Result<()> {
        let differing = Vec::from_iter((0..types.len()).filter(|at| relation.columns[*at].ty != types[*at]));
        let Some(query) = relation.subquery.as_deref_mut().filter(|_| !differing.is_empty()) else { return Ok(()) };
        if query.set_op.is_some() || differing.iter().any(|at| is_key(query, *at)) {
            wrap(query, &relation.name);
        }

        for at in differing {
            let column = &mut query.targets[at].expr;
            *column = self.coerce_to_common_type(column.take(), types[at], "UNION")?;
            self.assign_collations(column)?;
        }
        relation.columns = result_columns(query);
        Ok(())
    }

    fn expand_search_and_cycle(&mut self, cte: &mut Cte) -> Result<()> {
        self.cast_operands(&mut cte.query)?;
        let width = cte.query.targets.len();
        let mut terms = mem::take(&mut cte.query.relations);
        for (relation, is_recursive) in terms.iter_mut().zip([false, true]) {
            let Some(term) = relation.subquery.as_deref_mut() else { continue };

            if is_recursive {
                let reads_itself = |relation: &Relation| {
                    relation
                        .cte
                        .as_ref()
                        .is_some_and(|reference| reference.name == cte.name && reference.levels_up == 2)
                };
                let index = term.relations.iter().position(reads_itself).ok_or_else(|| {
                    let message = format!(
                        "with a SEARCH or CYCLE clause, the recursive reference to WITH query \"{}\" must be at the top \
                         level of its right-hand SELECT",
                        cte.name
                    );
                    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                })?;
                term.targets.extend(column_targets(&term.relations[index], index).skip(width));
            }

            wrap(term, if is_recursive { "*TROCRN*" } else { "*TLOCRN*" });
            self.add_search_and_cycle(term, cte, width)?;
            relation.columns = result_columns(term);
        }

        cte.query.relations = terms;
        cte.search = None;
        cte.cycle = None;

        let Query { set_op: Some(union), targets, .. } = &mut *cte.query else { return Ok(()) };
        for (at, column) in cte.columns.iter().enumerate().skip(width) {
            union.columns.push((column.ty, column.typmod));
            union.collations.push(column.collation);
            if !union.all {
                union.groups.push(self.set_key(column.ty, at, true, None)?);
            }
        }

        let added = cte.columns.iter().zip(result_references(union)).skip(width);
        targets.extend(added.map(|(column, expr)| Target { name: column.name.clone(), ..tree::target(expr) }));
        Ok(())
    }

    /// Computes the added columns in one term. Its targets after the first `width` are their values in the row before.
    fn add_search_and_cycle(&mut self, term: &mut Query, cte: &Cte, width: usize) -> Result<()> {
        let mut earlier = term.targets.split_off(width).into_iter().map(|target| target.expr);
        let values = |names: &[String]| {
            let positions = names.iter().filter_map(|name| cte.columns.iter().position(|column| column.name == *name));
            Vec::from_iter(positions.map(|at| (cte.columns[at].name.clone(), term.targets[at].expr.clone())))
        };

        let mut added = Vec::new();
        if let Some(search) = &cte.search {
            added.push(if search.breadth {
                let depth = earlier.next().map_or(Expr::constant(Value::Int8(0), oid::INT8, -1, None), |sequence| {
                    let depth = Expr::new(ExprKind::FieldSelect(Box::new(sequence), 0), oid::INT8);
                    Expr::call(INT8_INCREMENT, vec![depth], oid::INT8)
                });
                row([("*DEPTH*".to_owned(), depth)].into_iter().chain(values(&search.columns)))
            } else {
                path(earlier.next(), row(values(&search.columns)))
            });
        }

        if let Some(cycle) = &cte.cycle {
            let step = row(values(&cycle.columns));
            if let (Some(mark), Some(visited)) = (earlier.next(), earlier.next()) {
                let operator = RECORD_EQUAL_OPERATOR;
                let func = RECORD_EQUAL_FUNCTION;
                let repeats =
                    ExprKind::ScalarArrayOp { operator, func, any: true, args: vec![step.clone(), visited.clone()] };
                let whens = vec![(Expr::new(repeats, oid::BOOL), cycle.value.clone())];
                let case = Case { arg: None, whens, default: Box::new(cycle.default.clone()) };
                added.extend([Expr::new(ExprKind::Case(case), mark.ty), path(Some(visited), step)]);

                let equal = self.catalog.operator(self.sort_operators(mark.ty).equal);
                let unequal = required(equal.and_then(|equal| self.catalog.operator(equal.negator)).as_ref())?.function;
                term.filter = Some(Expr::call(unequal, vec![mark, cycle.value.clone()], oid::BOOL));
            } else {
                added.extend([cycle.default.clone(), path(None, step)]);
            }
        }

        let named = cte.columns[width..].iter().zip(added);
        term.targets.extend(named.map(|(column, expr)| Target { name: column.name.clone(), ..tree::target(expr) }));
        self.assign_query_collations(term)
    }
}
