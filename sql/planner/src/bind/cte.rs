//! Binds WITH queries (PostgreSQL manual, 7.8.3). A WITH query with a single reference and no side effects is inlined
//! as a subquery. Any other is materialized, and so computed once.
//!
//! The analysed statement has a copy of the WITH query at each reference, which counts its levels from there. So a
//! materialized query is planned from its first copy. Only a large one has no copies, and is planned from the WITH list.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use catalog::error::{SqlError, SqlResult};
use pg::tree::{self, CteRef, Expr, ExprKind, PastTable, Query, Relation};

use super::{Binder, relation::NonTableSource};
use crate::{
    access, cost, finalize,
    join::{DerivedRelation, DerivedSource, JoinTree},
    logical::planned_relation,
    plan::{Branch, CtePlan, CteScan, Estimate, Node, NodeKind, PastScan, TransitionScan, WorkTableScan},
};

/// The assumed row count of a recursive query's work table or a trigger's transition table. It is small because most
/// hold few rows, and a join with them should then use index lookups instead of full scans.
const UNKNOWN_ROWS: f64 = 10.0;

/// A WITH query in scope.
pub(super) struct CteScope {
    name: String,
    /// Whether the query is inlined at each reference, unless it turns out to be volatile.
    may_inline: bool,
    /// The number of entries of [`Binder::ctes`] that are visible inside this WITH query's definition.
    visible_ctes: usize,
    /// The query's index in [`crate::plan::Plan::ctes`], once it is planned.
    plan_index: Option<usize>,
    /// The body, if the references have no copies of it.
    body: Option<Rc<Query>>,
}

impl Binder<'_, '_> {
    /// Runs `work` with the WITH clause of `query` in scope. Data-modifying parts are planned first, because they run
    /// even if nothing references them.
    pub(super) fn with_ctes<T>(&mut self, query: &Query, work: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        let first = self.ctes.len();
        let reference_counts = if query.ctes.is_empty() { Vec::new() } else { References::of(query).own };
        for ((at, cte), reference_count) in query.ctes.iter().enumerate().zip(reference_counts) {
            let is_shared = reference_count > 1;
            let may_inline = !cte.recursive && !cte.materialized.unwrap_or(is_shared);
            let visible = first + if query.recursive { query.ctes.len() } else { at };
            let name = cte.name.clone();
            let body = cte.is_large.then(|| Rc::new(Query::clone(&cte.query)));
            self.ctes.push(CteScope { name, may_inline, visible_ctes: visible, plan_index: None, body });
        }

        for (at, cte) in query.ctes.iter().enumerate().filter(|(_, cte)| cte.write.is_some()) {
            let rows = self.with_definition_scope(first + at, |binder| binder.bind_and_plan(&cte.query, None))?;
            self.add_cte(first + at, rows, true);
        }

        let result = work(self);
        self.ctes.truncate(first);
        result
    }

    /// Runs `work` with only those WITH queries in scope that are visible in the definition of the WITH query `at`.
    fn with_definition_scope<T>(&mut self, at: usize, work: impl FnOnce(&mut Self) -> T) -> T {
        let hidden = self.ctes.split_off(self.ctes[at].visible_ctes);
        let result = work(self);
        self.ctes.extend(hidden);
        result
    }

    fn add_cte(&mut self, at: usize, mut rows: Branch, writes: bool) -> usize {
        finalize::resolve_columns(self.state, &mut rows.node, &rows.columns);
        let name = self.ctes[at].name.clone();
        let outer_columns = rows.node.outer_columns.clone();
        self.state.ctes.push(CtePlan { name, root: rows.node, output: rows.columns, outer_columns, writes });
        *self.ctes[at].plan_index.insert(self.state.ctes.len() - 1)
    }

    pub(super) fn bind_cte_reference(&mut self, relation: &Relation, reference: &CteRef) -> SqlResult<NonTableSource> {
        if let Some(table) = &reference.past {
            return Ok(self.bind_past_table(relation, table));
        }
        if reference.transition || reference.work.is_some() {
            return self.bind_tuplestore_scan(relation, reference);
        }
        let copy =
            || relation.subquery.as_deref().ok_or_else(|| SqlError::unsupported("a writing WITH query in this place"));
        let Some(at) = self.ctes.iter().rposition(|cte| cte.name == reference.name) else {
            return self.bind_query(copy()?).map(NonTableSource::Block);
        };

        let cte = match self.ctes[at].plan_index {
            Some(cte) => cte,
            None => {
                let body = self.ctes[at].body.clone();
                let block =
                    self.with_definition_scope(at, |binder| binder.bind_query(body.as_deref().map_or_else(copy, Ok)?))?;
                if self.ctes[at].may_inline && !self.usage().block(&block).is_volatile {
                    return Ok(NonTableSource::Block(block));
                }
                let rows = self.plan_all_columns(block, None)?;
                self.add_cte(at, rows, false)
            }
        };

        let columns = self.new_columns(relation);
        let plan = &self.state.ctes[cte];
        for (column, source) in columns.iter().zip(&plan.output) {
            self.state.estimator.add_alias(*column, &self.state.column_expr(*source));
        }

        let estimate = cost::per_row(plan.root.estimate, cost::ROW, plan.root.estimate.rows);
        let scan = NodeKind::CteScan(CteScan { alias: relation.name.clone(), cte, columns: columns.clone() });
        let relation = DerivedRelation {
            source: DerivedSource::Node(Node::new(scan, estimate)),
            target: None,
            columns: columns.clone(),
            outer_columns: plan.outer_columns.clone(),
            is_volatile: finalize::varies_by_outer_row(&plan.root),
            unique_keys: Vec::new(),
        };
        Ok(NonTableSource::Leaf(JoinTree::Derived(relation), columns))
    }

    fn bind_past_table(&mut self, relation: &Relation, table: &Arc<PastTable>) -> NonTableSource {
        let columns = self.new_columns(relation);
        let scan = PastScan {
            table: Arc::clone(table),
            alias: relation.name.clone(),
            columns: columns.iter().copied().zip(0..).collect(),
            keys: Vec::new(),
        };
        access::past::register_estimates(&scan, &self.state.estimator);

        let relation = DerivedRelation {
            source: DerivedSource::Past(scan),
            target: None,
            columns: columns.clone(),
            outer_columns: Vec::new(),
            is_volatile: false,
            unique_keys: Vec::new(),
        };
        NonTableSource::Leaf(JoinTree::Derived(relation), columns)
    }

    /// Binds a reference to a recursive query's work table or to a trigger's transition table.
    fn bind_tuplestore_scan(&mut self, relation: &Relation, reference: &CteRef) -> SqlResult<NonTableSource> {
        let columns = self.new_columns(relation);
        let work_table =
            self.work_tables.iter().rfind(|(number, _)| Some(*number) == reference.work).map(|entry| entry.1);
        let scan = match work_table {
            Some(work_table) => NodeKind::WorkTableScan(WorkTableScan {
                alias: relation.name.clone(),
                work_table,
                columns: columns.clone(),
            }),
            None if reference.transition => {
                NodeKind::TransitionScan(TransitionScan { name: reference.name.clone(), columns: columns.clone() })
            }
            None => return Err(SqlError::internal("a recursive reference outside of its query")),
        };

        let width = self.state.estimator.width(columns.iter().copied());
        let estimate = Estimate { rows: UNKNOWN_ROWS, width, startup: 0.0, total: UNKNOWN_ROWS * cost::ROW };
        let tree = planned_relation(Node::new(scan, estimate), columns.clone(), Vec::from_iter(work_table));
        Ok(NonTableSource::Leaf(tree, columns))
    }
}

/// The numbers of references to WITH queries in a query and in its parts.
#[derive(Default)]
struct References<'q> {
    /// For each item of the query's own WITH clause.
    own: Vec<usize>,
    /// For those of enclosing queries, by name.
    outer: BTreeMap<&'q str, usize>,
}

impl<'q> References<'q> {
    fn of(query: &'q Query) -> Self {
        let mut references = References::default();
        for relation in &query.relations {
            match (&relation.cte, &relation.subquery) {
                (Some(reference), _) => *references.outer.entry(&reference.name).or_default() += 1,
                (None, Some(inner)) => references.add_query(inner),
                (None, None) => {}
            }
        }
        tree::write_clauses(query).for_each(|clause| references.add_query(clause));
        query.exprs().into_iter().for_each(|expr| references.add_expr(expr));

        // With RECURSIVE an item sees all items, and otherwise only those before it.
        if query.recursive {
            query.ctes.iter().for_each(|cte| references.add_query(&cte.query));
        }
        for cte in query.ctes.iter().rev() {
            references.own.push(references.outer.remove(cte.name.as_str()).unwrap_or(0));
            if !query.recursive {
                references.add_query(&cte.query);
            }
        }
        references.own.reverse();
        references
    }

    fn add_query(&mut self, inner: &'q Query) {
        for (name, count) in References::of(inner).outer {
            *self.outer.entry(name).or_default() += count;
        }
    }

    fn add_expr(&mut self, expr: &'q Expr) {
        if let ExprKind::SubLink(link) = &expr.kind {
            self.add_query(&link.query);
        }
        expr.children().into_iter().for_each(|operand| self.add_expr(operand));
    }
}
