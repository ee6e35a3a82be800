//! Query blocks: SELECT with its clauses, set operations, WITH and VALUES.

use rand::seq::SliceRandom;

use super::{
    Feature, Generator, Operand, OperandRole, OuterContext, Query, Scope, ValueType, WithQuery, conjunction, optional,
};
use crate::diff::tree::{Sort, Tree};

const SET_OPERATIONS: [&str; 7] = ["UNION ALL", "UNION ALL", "UNION ALL", "UNION", "UNION", "INTERSECT", "EXCEPT"];
const RARE_SET_OPERATIONS: [&str; 2] = ["INTERSECT ALL", "EXCEPT ALL"];
const DIRECTIONS: [&str; 8] = ["", "", "", "", " DESC", " DESC", " NULLS FIRST", " DESC NULLS LAST"];
const LIMITS: [&str; 11] = [
    " LIMIT 1",
    " LIMIT 1",
    " LIMIT 2",
    " LIMIT 2",
    " LIMIT 3",
    " LIMIT 3",
    " LIMIT 5",
    " LIMIT 2 OFFSET 1",
    " LIMIT 4 OFFSET 2",
    " OFFSET 1",
    " OFFSET 3",
];

/// The kind of a SELECT.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SelectKind {
    Plain,
    Grouped,
    /// Aggregates without GROUP BY, so at most one row.
    Aggregated,
    /// Plain or grouped, and limited to one row.
    FirstRow,
}

impl Generator<'_> {
    /// Generates any query with columns of `types`.
    pub(super) fn query(&mut self, types: &[ValueType], outer: &OuterContext) -> Query {
        if self.nests(Feature::With, 40) {
            return self.with_query(types, outer);
        }
        self.query_body(types, outer)
    }

    fn query_body(&mut self, types: &[ValueType], outer: &OuterContext) -> Query {
        if self.nests(Feature::SetOperations, 40) {
            return self.set_operation(types, outer);
        }
        if !self.is_outermost && self.uses(Feature::ComputedRows, 25) {
            return self.computed_rows(types, outer);
        }

        let aggregated_percentage = if outer.columns.is_empty() { 12 } else { 35 };
        let kind = if self.uses(Feature::Grouping, aggregated_percentage) {
            SelectKind::Aggregated
        } else if self.uses(Feature::Grouping, 45) {
            SelectKind::Grouped
        } else {
            SelectKind::Plain
        };
        self.select(types, outer, kind)
    }

    fn with_query(&mut self, types: &[ValueType], outer: &OuterContext) -> Query {
        let is_outermost = std::mem::take(&mut self.is_outermost);
        self.block_count += 1;
        let name = self.alias("cte");
        let inner_types = self.column_types();
        let inner_context = self.context_for_nested_block(outer);
        let inner = self.query(&inner_types, &inner_context);

        let columns = column_names(inner_types.len()).join(", ");
        let materialization = self.pick(&["", "", "", "MATERIALIZED ", "NOT MATERIALIZED "]);
        let template = format!("WITH {name}({columns}) AS {materialization}({{}}) {{}}");

        self.with_queries.push(WithQuery { name, types: inner_types, rows: inner.rows });
        self.is_outermost = is_outermost;
        let body = self.query_body(types, outer);
        self.with_queries.pop();
        Query { tree: Tree::form(Sort::Query, &template, [inner.tree, body.tree]), rows: body.rows }
    }

    fn set_operation(&mut self, types: &[ValueType], outer: &OuterContext) -> Query {
        let is_outermost = std::mem::take(&mut self.is_outermost);
        self.block_count += 1;
        let left = self.query(types, outer);
        let right = self.query(types, outer);

        let mut order = None;
        if self.is_sorted(is_outermost) {
            let keys = self.output_order(types.len());
            let limit = self.limit();
            order = Some(Tree::form(Sort::Order, &format!(" ORDER BY {}{{}}", keys.join(", ")), [limit]));
        }

        let operations: &[&str] =
            if self.uses(Feature::RareForms, 80) { &RARE_SET_OPERATIONS } else { &SET_OPERATIONS };
        let template = format!("({{}}) {} ({{}}){{}}", self.pick(operations));
        let tree = Tree::form(Sort::Query, &template, [left.tree, right.tree, optional(order)]);
        Query { tree, rows: left.rows + right.rows }
    }

    /// Generates VALUES, or a SELECT without FROM.
    fn computed_rows(&mut self, types: &[ValueType], outer: &OuterContext) -> Query {
        self.block_count += 1;
        let scope = Scope { operands: outer.columns.clone(), key: None, rows: 1.0, outer: outer.clone() };

        let mut rows = Vec::new();
        for _ in 0..=self.random_below(4) {
            let mut values = Vec::new();
            for &value_type in types {
                values.push(self.leaf(value_type, &scope));
            }
            rows.push(Tree::list(", ", types.len(), values));
        }

        if rows.len() == 1 {
            let filter = self.filter(&scope);
            return Query { tree: Tree::form(Sort::Query, "SELECT {}{}", [rows.remove(0), filter]), rows: 1.0 };
        }

        let count = rows.len() as f64;
        Query { tree: Tree::form(Sort::Query, "VALUES ({})", [Tree::list("), (", 1, rows)]), rows: count }
    }

    /// Generates a SELECT of the given kind.
    pub(super) fn select(&mut self, types: &[ValueType], outer: &OuterContext, kind: SelectKind) -> Query {
        let is_outermost = std::mem::take(&mut self.is_outermost);
        self.block_count += 1;
        let (from, input) = self.join_tree(outer, is_outermost);
        let filter = self.filter(&input);

        let has_keys =
            kind == SelectKind::Grouped || (kind == SelectKind::FirstRow && self.uses(Feature::Grouping, 30));
        let (grouping, scope) = if has_keys || kind == SelectKind::Aggregated {
            self.grouping(&input, has_keys)
        } else {
            (optional(None), input.clone())
        };

        let mut items = self.select_list(types, &scope);
        if kind == SelectKind::Aggregated {
            // Without an aggregate in its select list, the block might have more than one row.
            let aggregate = self.aggregate(types[0], &input);
            items[0] = self.operator_over(aggregate, types[0], &scope);
        }
        let items = items.into_iter().zip(types).map(|(item, value_type)| item.or(value_type.simplest_value()));
        let items = Tree::list(", ", types.len(), items);

        let (distinct, order) = self.distinct_and_order(types.len(), &scope, kind, is_outermost);
        let parts = [distinct, items, from, filter, grouping, order];
        let rows = if kind == SelectKind::FirstRow { 1.0 } else { scope.rows };
        Query { tree: Tree::form(Sort::Query, "SELECT {}{} FROM {}{}{}{}", parts), rows }
    }

    fn select_list(&mut self, types: &[ValueType], scope: &Scope) -> Vec<Tree> {
        let mut items = Vec::new();
        for &value_type in types {
            let item = if self.uses(Feature::Windows, 30) {
                let window = self.window(value_type, scope);
                self.operator_over(window, value_type, scope)
            } else if self.nests(Feature::SelectSubqueries, 40) {
                self.subquery_value(value_type, scope)
            } else if !items.is_empty() && self.uses(Feature::Constants, 45) {
                self.literal(value_type)
            } else {
                let operands = self.prefer(OperandRole::Payload, 25, &scope.operands);
                self.value(value_type, &Scope { operands, ..scope.clone() })
            };
            items.push(item);
        }
        items
    }

    /// Generates the WHERE clause of a block, which is often empty. It correlates the block with an outer one.
    pub(super) fn filter(&mut self, scope: &Scope) -> Tree {
        let mut conditions = Vec::new();
        if !scope.outer.columns.is_empty() && self.chance(85) {
            conditions.push(self.join_condition(&scope.operands, &scope.outer.columns));
            if self.chance(15) {
                conditions.push(self.join_condition(&scope.operands, &scope.outer.columns));
            }
        }
        if self.chance(20) {
            conditions.push(self.condition(scope, 1));
        }
        while self.nests(Feature::WhereSubqueries, if conditions.is_empty() { 65 } else { 35 }) {
            conditions.push(self.subquery_condition(scope));
        }
        conjunction("WHERE", conditions)
    }

    /// Generates GROUP BY, if `has_keys`, and HAVING. Returns them with the scope of the groups.
    fn grouping(&mut self, input: &Scope, has_keys: bool) -> (Tree, Scope) {
        let mut scope = Scope { operands: Vec::new(), key: None, rows: 1.0, outer: input.outer.clone() };
        let mut group_by = None;
        if has_keys {
            for _ in 0..self.pick(&[1, 1, 1, 2, 2, 3]) {
                let key = self.grouping_key(input);
                if scope.operands.iter().all(|other| other.tree.sql(0) != key.tree.sql(0)) {
                    scope.operands.push(key);
                }
            }
            scope.rows = input.rows;

            let mut template = " GROUP BY {}";
            if self.uses(Feature::GroupingSets, 70) {
                template = self.pick(&[" GROUP BY ROLLUP ({})", " GROUP BY CUBE ({})", " GROUP BY GROUPING SETS ({})"]);
            } else {
                scope.key = Some(scope.operands.iter().map(|key| key.tree.sql(0)).collect());
            }
            let keys = Tree::list(", ", 1, scope.operands.iter().map(|key| key.tree.clone()));
            group_by = Some(Tree::form(Sort::Part, template, [keys]));
        }

        if !has_keys || self.chance(75) {
            for value_type in [ValueType::Integer, self.value_type()] {
                let tree = self.aggregate(value_type, input);
                scope.operands.push(Operand { tree, value_type, role: OperandRole::Expression });
            }
        }

        let mut conditions = Vec::new();
        if self.chance(if input.outer.columns.is_empty() { 20 } else { 45 }) {
            conditions.push(self.condition(&scope, 1));
        }
        if self.nests(Feature::HavingSubqueries, 70) {
            conditions.push(self.subquery_condition(&scope));
        }
        (Tree::form(Sort::Part, "{}{}", [optional(group_by), conjunction("HAVING", conditions)]), scope)
    }

    /// Generates a grouping key. Shrinking cannot change it, because its copies in other clauses must stay equal.
    fn grouping_key(&mut self, input: &Scope) -> Operand {
        let column = self.pick(&input.operands);
        if column.value_type != ValueType::Integer || self.chance(85) {
            return column;
        }
        let text = self.pick(&["({} % 3)", "coalesce({}, 0)", "(- {})"]).replace("{}", &column.tree.sql(0));
        Operand { tree: Tree::text(Sort::Value, text), value_type: ValueType::Integer, role: OperandRole::Expression }
    }

    /// Generates the DISTINCT clause, and ORDER BY with its limits, for a select list of `width` columns.
    fn distinct_and_order(
        &mut self,
        width: usize,
        scope: &Scope,
        kind: SelectKind,
        is_outermost: bool,
    ) -> (Tree, Tree) {
        let is_distinct = self.uses(Feature::Distinct, 40);
        let distinct = is_distinct.then(|| Tree::from("DISTINCT "));
        if kind != SelectKind::FirstRow && !self.is_sorted(is_outermost) {
            return (optional(distinct), optional(None));
        }

        let limit = if kind == SelectKind::FirstRow {
            Tree::from(self.pick(&[" LIMIT 1", " LIMIT 1", " LIMIT 1 OFFSET 1"]))
        } else {
            self.limit()
        };
        if !is_distinct {
            let last_keys = match &scope.key {
                Some(key) if self.chance(60) => self.with_directions(key.clone()),
                _ => self.output_order(width),
            };
            let keys = self.sort_keys(scope, &last_keys);
            return (optional(None), optional(Some(Tree::form(Sort::Order, " ORDER BY {}{}", [keys, limit]))));
        }

        let keys = self.output_order(width);
        let order = Tree::form(Sort::Order, &format!(" ORDER BY {}{{}}", keys.join(", ")), [limit]);
        if self.chance(60) {
            return (optional(distinct), optional(Some(order)));
        }

        // The order chooses the rows of DISTINCT ON, so shrinking must not remove it.
        let first_position = keys[0].split(' ').next().unwrap_or_default();
        let distinct_on = Tree::from(format!("DISTINCT ON ({first_position}) "));
        (optional(Some(distinct_on)), order)
    }

    fn is_sorted(&mut self, is_outermost: bool) -> bool {
        if !is_outermost {
            return self.uses(Feature::InnerLimits, 60);
        }

        // The columnar engine declines a statement that shows the client the order of a window or of UNION ALL.
        let implies_order = self.has(Feature::Windows) || self.has(Feature::SetOperations);
        self.chance(if implies_order { 95 } else { 60 })
    }

    fn limit(&mut self) -> Tree {
        if self.chance(40) {
            return optional(None);
        }
        let limit = if self.chance(2) { " LIMIT 0" } else { self.pick(&LIMITS) };
        optional(Some(Tree::from(limit)))
    }

    /// Returns sort keys that name each of `width` output columns by its position.
    fn output_order(&mut self, width: usize) -> Vec<String> {
        self.with_directions((1..=width).map(|position| position.to_string()).collect())
    }

    /// Makes sort keys of `expressions`, in a random order and with random directions.
    pub(super) fn with_directions(&mut self, mut expressions: Vec<String>) -> Vec<String> {
        expressions.shuffle(self.rng);
        for expression in &mut expressions {
            expression.push_str(self.pick(&DIRECTIONS));
        }
        expressions
    }

    /// Generates a list of sort keys: up to two operands of `scope`, then `last_keys`, which shrinking leaves alone.
    pub(super) fn sort_keys(&mut self, scope: &Scope, last_keys: &[String]) -> Tree {
        let mut first_keys = Vec::new();
        for _ in 0..self.pick(&[0, 0, 1, 1, 2]) {
            let operand = self.visible_operand(scope);
            let template = format!("{{}}{}, ", self.pick(&DIRECTIONS));
            first_keys.push(Tree::form(Sort::Part, &template, [operand.tree]));
        }
        Tree::form(Sort::Part, "{}{}", [Tree::list("", 0, first_keys), Tree::from(last_keys.join(", "))])
    }
}

/// Returns the names that a subquery's `count` columns get in FROM and WITH.
pub(super) fn column_names(count: usize) -> Vec<String> {
    (1..=count).map(|position| format!("c{position}")).collect()
}
