//! Subqueries in expressions: EXISTS, IN, ANY, ALL and scalar subqueries.

use super::{Feature, Generator, OuterContext, Scope, ValueType, block::SelectKind, expression::COMPARISONS};
use crate::diff::tree::{Sort, Tree};

/// EXISTS with a limit and no order. The limit is a part of the form, so that shrinking cannot expose its rows.
const LIMITED_EXISTS: [&str; 2] = ["EXISTS (SELECT FROM ({}) e LIMIT 1)", "EXISTS (SELECT FROM ({}) e OFFSET 1)"];

impl Generator<'_> {
    /// Generates a condition with a subquery.
    pub(super) fn subquery_condition(&mut self, scope: &Scope) -> Tree {
        let predicate = self.subquery_predicate(scope);
        if !self.uses(Feature::SubqueryOperands, 70) {
            return predicate;
        }

        if self.chance(50) {
            return Tree::form(Sort::Value, "({} OR {})", [predicate, self.condition(scope, 0)]);
        }
        let template = self.pick(&["(NOT {})", "({} IS NULL)", "({} IS NOT TRUE)", "({} IS NOT FALSE)"]);
        Tree::form(Sort::Value, template, [predicate])
    }

    /// Generates a value that a subquery computes.
    pub(super) fn subquery_value(&mut self, value_type: ValueType, scope: &Scope) -> Tree {
        if value_type == ValueType::Boolean {
            return self.subquery_predicate(scope);
        }
        if value_type == ValueType::Integer && self.chance(30) {
            let template = "CASE {} WHEN true THEN 1 WHEN false THEN 0 END";
            return Tree::form(Sort::Value, template, [self.subquery_predicate(scope)]);
        }

        let outer = self.random_subquery_context(scope);
        let subquery = self.scalar_subquery(value_type, &outer);
        self.operator_over(subquery, value_type, scope)
    }

    fn random_subquery_context(&mut self, scope: &Scope) -> OuterContext {
        if self.chance(65) { self.context_for_subquery(scope) } else { OuterContext::NONE }
    }

    fn subquery_predicate(&mut self, scope: &Scope) -> Tree {
        let outer = self.random_subquery_context(scope);
        let mut types = vec![self.value_type()];
        let operator = self.pick(&COMPARISONS);

        let test = match self.random_below(20) {
            0..7 => {
                let forms = if self.uses(Feature::InnerLimits, 40) {
                    LIMITED_EXISTS
                } else {
                    ["EXISTS ({})", "NOT EXISTS ({})"]
                };
                let form = self.pick(&forms);
                return Tree::form(Sort::Value, form, [self.query(&types, &outer).tree]);
            }
            7..11 => {
                let sides = [self.value(types[0], scope), self.scalar_subquery(types[0], &outer)];
                return Tree::form(Sort::Value, &format!("({{}} {operator} {{}})"), sides);
            }
            11..15 => "IN".to_owned(),
            15..18 => "NOT IN".to_owned(),
            _ => format!("{operator} {}", self.pick(&["ANY", "ALL"])),
        };

        if self.chance(12) {
            types.push(self.value_type());
        }
        let mut values = Vec::new();
        for &value_type in &types {
            values.push(if self.chance(15) { self.literal(value_type) } else { self.value(value_type, scope) });
        }
        let sides = [Tree::list(", ", types.len(), values), self.query(&types, &outer).tree];
        Tree::form(Sort::Value, &format!("(({{}}) {test} ({{}}))"), sides)
    }

    /// Generates a subquery with one column and at most one row.
    fn scalar_subquery(&mut self, value_type: ValueType, outer: &OuterContext) -> Tree {
        let query = match self.random_below(10) {
            0..6 => self.select(&[value_type], outer, SelectKind::Aggregated).tree,
            6..8 => self.select(&[value_type], outer, SelectKind::FirstRow).tree,
            8 => self.one_group(value_type, outer),
            _ => self.one_row_by_id(value_type, outer),
        };
        Tree::form(Sort::Value, "({})", [query])
    }

    /// Generates a grouped query whose WHERE leaves one value of the grouping key.
    fn one_group(&mut self, value_type: ValueType, outer: &OuterContext) -> Tree {
        self.block_count += 1;
        let (from, scope) = self.join_tree(outer, false);
        let key = self.pick(&scope.operands);
        let key_text = key.tree.sql(0);

        let aggregate = self.aggregate(value_type, &scope);
        let key_value = self.operand_or_literal(key.value_type, &outer.columns);
        let template = format!("SELECT {{}} FROM {{}} WHERE {key_text} = {{}} GROUP BY {key_text}");
        Tree::form(Sort::Query, &template, [aggregate, from, key_value])
    }

    fn one_row_by_id(&mut self, value_type: ValueType, outer: &OuterContext) -> Tree {
        self.block_count += 1;
        let (table, scope) = self.small_table(outer);

        let item = self.value(value_type, &scope);
        let id = self.operand_or_literal(ValueType::Integer, &outer.columns);
        Tree::form(Sort::Query, "SELECT {} FROM {} WHERE {} = {}", [item, table, scope.operands[0].tree.clone(), id])
    }
}
