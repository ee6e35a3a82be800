//! Formats expressions for EXPLAIN. A reference to a computed column is shown as the expression that computes it.

use std::{cell::Cell, collections::BTreeMap};

use analyzer::deparse::Deparser;
use catalog::indexes::order_words;
use pg::{
    eval::as_column,
    quoted,
    tree::{Expr, ExprKind},
};

use super::Property;
use crate::plan::{Access, ColumnId, JoinKey, NodeKind, Plan, Scalar, SortKey, SubplanKind};

/// The maximum number of references to computed columns that EXPLAIN expands in one expression. Each expansion may
/// contain two more references, so the text could otherwise grow exponentially.
const MAX_EXPANSIONS: usize = 64;

enum ColumnDefinition<'a> {
    Expr(&'a Expr),
    /// An output column of a set operation. It is shown as the given column of the operation's first input.
    Copy(ColumnId),
}

/// Formats the expressions of one plan for EXPLAIN.
pub(super) struct ExprWriter<'a> {
    plan: &'a Plan,
    deparser: Deparser<'a>,
    definitions: BTreeMap<ColumnId, ColumnDefinition<'a>>,
    /// Whether column names are qualified with their relation's name.
    is_qualified: bool,
    is_verbose: bool,
}

impl<'a> ExprWriter<'a> {
    pub fn new(plan: &'a Plan, deparser: Deparser<'a>, is_verbose: bool) -> Self {
        let mut exprs = Vec::new();
        let mut copies = Vec::new();
        let mut leaves = 0;
        for node in plan.nodes() {
            leaves += usize::from(node.inputs().is_empty());
            match &*node.kind {
                NodeKind::Scan(scan_node) if let Access::Nearest(scan) = &scan_node.access => {
                    exprs.push((scan.distance.column, &scan.distance.expr));
                }
                NodeKind::Project(project) => {
                    exprs.extend(project.columns.iter().map(|(id, value)| (*id, value.expr())))
                }
                NodeKind::ProjectSet(project_set) => {
                    exprs.extend(project_set.calls.iter().map(|(id, call)| (*id, call.expr())));
                    exprs.extend(project_set.columns.iter().map(|(id, value)| (*id, value.expr())));
                }
                NodeKind::Aggregate(aggregate) => {
                    exprs.extend(aggregate.calls.iter().map(|(id, call)| (*id, call.expr())))
                }
                NodeKind::Window(window) => exprs.extend(window.calls.iter().map(|(id, call)| (*id, call.expr()))),
                NodeKind::ModifyTable(modify_table) => {
                    let columns = modify_table.returning.iter().flat_map(|returning| &returning.columns);
                    exprs.extend(columns.map(|(id, value)| (*id, value.expr())));
                }
                NodeKind::Append(_) | NodeKind::SetOp(_) | NodeKind::RecursiveUnion(_) => {
                    copies.extend(
                        node.assigned_columns().into_iter().zip(node.key_columns()).filter(|(to, from)| to != from),
                    );
                }
                _ => {}
            }
        }

        let copies = copies.into_iter().map(|(to, from)| (to, ColumnDefinition::Copy(from)));
        let definitions =
            copies.chain(exprs.into_iter().map(|(id, expr)| (id, ColumnDefinition::Expr(expr)))).collect();
        ExprWriter { plan, deparser, definitions, is_qualified: leaves > 1, is_verbose }
    }

    /// The name of a subplan.
    pub fn subplan_name(&self, id: usize) -> String {
        format!("{} {}", self.subplan_kind(id), id + 1)
    }

    /// Returns "InitPlan" for a subplan that gives one value for the whole statement, otherwise "SubPlan".
    pub fn subplan_kind(&self, id: usize) -> &'static str {
        let is_init = self
            .plan
            .subplans
            .get(id)
            .is_some_and(|subplan| subplan.outer_columns.is_empty() && subplan.kind.scalars().is_empty());
        if is_init { "InitPlan" } else { "SubPlan" }
    }

    /// Formats an expression. `scanned` is the relation whose columns need no qualifier.
    fn format_expr(&self, expr: &Expr, scanned: Option<&str>, expansions: &Cell<usize>) -> String {
        let reference = |expr: &Expr| match expr.kind {
            ExprKind::SubColumn(id) => {
                let is_hashed =
                    self.plan.subplans.get(id).is_some_and(|subplan| matches!(subplan.kind, SubplanKind::Hashed(_)));
                Some(format!("({}{})", if is_hashed { "hashed " } else { "" }, self.subplan_name(id)))
            }
            _ => as_column(expr).map(|id| self.format_column(id, scanned, expansions)),
        };
        let text =
            self.deparser.plan_expression(&pg::written_form(expr), &reference).unwrap_or_else(|_| "?".to_owned());
        // The text is copied into a line, and the lines into the result.
        pg::interrupt::allocate_or_abort(2 * text.len());
        text
    }

    fn format_column(&self, id: ColumnId, scanned: Option<&str>, expansions: &Cell<usize>) -> String {
        let definition =
            self.definitions.get(&id).filter(|_| expansions.replace(expansions.get() + 1) < MAX_EXPANSIONS);
        let column = match (definition, self.plan.columns.get(id.index())) {
            (Some(ColumnDefinition::Expr(expr)), _) => return self.format_expr(expr, scanned, expansions),
            (Some(ColumnDefinition::Copy(from)), _) => return self.format_column(*from, scanned, expansions),
            (None, Some(column)) if !column.name.is_empty() => column,
            _ => return "?column?".to_owned(),
        };

        let is_qualified = match scanned {
            Some(scanned_relation) => self.is_verbose || scanned_relation != &*column.relation,
            None => self.is_qualified,
        };
        if is_qualified && !column.relation.is_empty() {
            format!("{}.{}", quoted(&column.relation), quoted(&column.name))
        } else {
            quoted(&column.name)
        }
    }

    pub fn expr(&self, expr: &Expr) -> String {
        self.format_expr(expr, None, &Cell::new(0))
    }

    pub fn columns(&self, columns: impl IntoIterator<Item = ColumnId>) -> Vec<String> {
        columns.into_iter().map(|id| self.format_column(id, None, &Cell::new(0))).collect()
    }

    /// Formats conditions as one AND.
    pub fn conjunction<'e>(&self, conditions: impl IntoIterator<Item = &'e Expr>, scanned: Option<&str>) -> Property {
        Property::all_of(
            conditions.into_iter().map(|condition| self.format_expr(condition, scanned, &Cell::new(0))).collect(),
        )
    }

    pub fn conditions(&self, conditions: &[Scalar], scanned: Option<&str>) -> Property {
        self.conjunction(conditions.iter().map(Scalar::expr), scanned)
    }

    pub fn join_keys(&self, keys: &[JoinKey]) -> Property {
        Property::all_of(
            keys.iter()
                .map(|key| format!("({} = {})", self.expr(key.outer.expr()), self.expr(key.inner.expr())))
                .collect(),
        )
    }

    /// Formats grouping keys, without sort directions.
    pub fn group_keys(&self, keys: &[SortKey]) -> Property {
        Property::List(self.columns(keys.iter().map(|key| key.column)))
    }

    pub fn sort_keys(&self, keys: &[SortKey]) -> Property {
        let with_order =
            |(text, key): (String, &SortKey)| text + order_words(key.order.descending, key.order.nulls_first);
        Property::List(self.columns(keys.iter().map(|key| key.column)).into_iter().zip(keys).map(with_order).collect())
    }
}

/// Returns the name of a function. FlareDB's own version of a built-in function has the name of the built-in.
pub(crate) fn function_name(oid: u32) -> String {
    let row = pg::catalog::function(pg::overrides::original_oid(oid)).or_else(|| pg::catalog::function(oid));
    row.map_or_else(|| "?".to_owned(), |row| row.name.clone())
}
