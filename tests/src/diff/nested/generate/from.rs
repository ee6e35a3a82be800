//! FROM clauses: tables, subqueries, and trees of joins.

use super::{Feature, Generator, Operand, OperandRole, OuterContext, Scope, ValueType, block::column_names};
use crate::diff::{
    nested::tables::{LARGE_ROWS, LARGE_TABLE},
    tree::{Sort, Tree},
};

const JOINS: [&str; 8] =
    ["JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN", "RIGHT JOIN", "FULL JOIN"];
/// The work of starting a scan, in rows.
const SCAN_WORK: f64 = 500.0;
/// The assumed number of distinct values of a join key.
const JOIN_KEY_VALUES: f64 = 4.0;

impl Generator<'_> {
    /// Generates the FROM clause of a block. Returns it with the scope of its rows.
    pub(super) fn join_tree(&mut self, outer: &OuterContext, is_outermost: bool) -> (Tree, Scope) {
        let counts: &[usize] =
            if is_outermost { &[1, 1, 1, 2, 2, 2, 2, 2, 3, 3] } else { &[1, 1, 1, 1, 1, 1, 2, 2, 2, 3] };
        let count = self.pick(counts);
        self.join_of(count, outer)
    }

    fn join_of(&mut self, relations: usize, outer: &OuterContext) -> (Tree, Scope) {
        if relations == 1 {
            return self.relation(outer);
        }

        let right_relations = if relations > 2 && self.chance(30) { 2 } else { 1 };
        let (left_tree, left) = self.join_of(relations - right_relations, outer);
        let is_lateral = right_relations == 1 && self.nests(Feature::Lateral, 70);
        let (right_tree, right) = if is_lateral {
            let inner_context = self.context_for_subquery(&left);
            self.derived_table("LATERAL ", &inner_context)
        } else {
            self.join_of(right_relations, outer)
        };

        let operands = [left.operands.as_slice(), right.operands.as_slice()].concat();
        let key = left.key.clone().zip(right.key.clone()).map(|(left, right)| [left, right].concat());
        let pairs = left.rows.max(1.0) * right.rows.max(1.0);
        let mut scope = Scope { operands, key, rows: pairs, outer: outer.clone() };

        let join = if is_lateral { self.pick(&["JOIN", "LEFT JOIN"]) } else { self.pick(&JOINS) };
        let mut conditions = Vec::new();
        if join == "FULL JOIN" || self.chance(if is_lateral { 25 } else { 85 }) {
            // PostgreSQL needs an equality for a FULL JOIN.
            conditions.push(self.equality(&left.operands, &right.operands));
            scope.rows = (pairs / JOIN_KEY_VALUES).max(left.rows).max(right.rows);
        } else if is_lateral || self.chance(40) {
            conditions.push(Tree::text(Sort::Value, "true"));
        } else {
            conditions.push(self.join_condition(&left.operands, &right.operands));
        }

        if self.chance(6) {
            conditions.push(self.join_condition(&left.operands, &right.operands));
        }
        if self.chance(12) {
            conditions.push(self.condition(&scope, 1));
        }
        if self.nests(Feature::OnSubqueries, 70) {
            conditions.push(self.subquery_condition(&scope));
        }
        self.work += outer.loops * scope.rows;

        // A join on the right needs no parentheses, because its ON ends it.
        let parts = [left_tree, right_tree, Tree::list(" AND ", 1, conditions)];
        (Tree::form(Sort::Source, &format!("{{}} {join} {{}} ON {{}}"), parts), scope)
    }

    fn relation(&mut self, outer: &OuterContext) -> (Tree, Scope) {
        if !self.with_queries.is_empty() && self.chance(65) {
            let at = self.random_below(self.with_queries.len());
            let with_query = self.with_queries[at].clone();
            let alias = self.alias("r");
            let scope = subquery_scope(&alias, &with_query.types, with_query.rows, outer);
            self.work += outer.loops * (SCAN_WORK + scope.rows);
            return (Tree::text(Sort::Source, format!("{} {alias}", with_query.name)), scope);
        }

        if self.nests(Feature::DerivedTables, 50) {
            let inner_context = self.context_for_nested_block(outer);
            let (tree, scope) = self.derived_table("", &inner_context);
            return (tree, Scope { outer: outer.clone(), ..scope });
        }

        if self.uses(Feature::ComputedRows, 15) {
            let alias = self.alias("g");
            let last = self.pick(&[0, 1, 4, 9]);
            let scope = subquery_scope(&alias, &[ValueType::Integer], f64::from(last), outer);
            return (Tree::text(Sort::Source, format!("generate_series(1, {last}) {alias}(c1)")), scope);
        }

        if self.uses(Feature::LargeTable, 40) {
            return self.table(LARGE_TABLE.name, f64::from(LARGE_ROWS), outer);
        }
        self.small_table(outer)
    }

    /// Generates a subquery in FROM, after `prefix`.
    pub(super) fn derived_table(&mut self, prefix: &str, outer: &OuterContext) -> (Tree, Scope) {
        let types = self.column_types();
        let query = self.query(&types, outer);

        let alias = self.alias("q");
        let template = format!("{prefix}({{}}) {alias}({})", column_names(types.len()).join(", "));
        (Tree::form(Sort::Source, &template, [query.tree]), subquery_scope(&alias, &types, query.rows, outer))
    }

    /// Generates a reference to one of the small tables. The first operand of its scope is `id`.
    pub(super) fn small_table(&mut self, outer: &OuterContext) -> (Tree, Scope) {
        let tables = self.tables;
        let table = &tables[self.random_below(tables.len())];
        self.table(table.definition.name, table.rows.len() as f64, outer)
    }

    /// Generates a reference to a table. The statement gets only some of the columns, so that its clauses often use the
    /// same one.
    fn table(&mut self, name: &str, rows: f64, outer: &OuterContext) -> (Tree, Scope) {
        let alias = self.alias(name);
        let mut operands = vec![Operand::column(&alias, "id", ValueType::Integer, OperandRole::Column)];
        for column in self.pick(&["a", "a", "b", "b", "a b", "a c", "b c"]).split(' ') {
            operands.push(Operand::column(&alias, column, ValueType::Integer, OperandRole::Column));
        }
        for (column, value_type) in [("s", ValueType::Text), ("n", ValueType::Numeric), ("f", ValueType::Boolean)] {
            if self.other_types.contains(&value_type) {
                operands.push(Operand::column(&alias, column, value_type, OperandRole::Column));
            }
        }

        self.work += outer.loops * (SCAN_WORK + rows);
        let scope = Scope { operands, key: Some(vec![format!("{alias}.id")]), rows, outer: outer.clone() };
        (Tree::text(Sort::Source, format!("{name} {alias}")), scope)
    }

    /// Returns what a block in FROM or WITH knows of the blocks that are `outer` to its parent.
    pub(super) fn context_for_nested_block(&mut self, outer: &OuterContext) -> OuterContext {
        if self.uses(Feature::DeepCorrelation, 70) {
            return outer.clone();
        }
        OuterContext { columns: Vec::new(), loops: outer.loops }
    }

    /// Returns what a correlated subquery knows of `scope`, over whose rows it runs.
    pub(super) fn context_for_subquery(&mut self, scope: &Scope) -> OuterContext {
        let mut columns =
            Vec::from_iter(scope.operands.iter().filter(|operand| operand.role != OperandRole::Expression).cloned());
        columns.extend(self.context_for_nested_block(&scope.outer).columns);
        OuterContext { columns, loops: scope.outer.loops * scope.rows.max(1.0) }
    }
}

fn subquery_scope(alias: &str, types: &[ValueType], rows: f64, outer: &OuterContext) -> Scope {
    let mut operands = Vec::new();
    for (name, &value_type) in column_names(types.len()).iter().zip(types) {
        let role = if operands.is_empty() { OperandRole::Column } else { OperandRole::Payload };
        operands.push(Operand::column(alias, name, value_type, role));
    }
    Scope { operands, key: None, rows, outer: outer.clone() }
}
