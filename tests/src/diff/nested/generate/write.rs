//! DELETE, UPDATE and INSERT around nested blocks. Each returns the rows that it has changed.

use super::{Feature, Generator, OuterContext, ValueType};
use crate::diff::tree::{Sort, Tree};

impl Generator<'_> {
    /// Generates a statement that changes one of the small tables.
    pub(super) fn write(&mut self) -> Tree {
        self.block_count += 1;
        if self.chance(10) {
            let query = self.query(&[ValueType::Integer; 2], &OuterContext::NONE);
            let template = "INSERT INTO v (id, c, a, b) SELECT 0, 0, * FROM ({}) q RETURNING a, b";
            return Tree::form(Sort::Part, template, [query.tree]);
        }

        let (mut target, scope) = self.small_table(&OuterContext::NONE);
        // As a source, shrinking could move the target into a subquery's place.
        target.sort = Sort::Part;
        let id = scope.operands[0].tree.sql(0);

        let is_delete = self.chance(50);
        let mut statement = if is_delete {
            Tree::form(Sort::Part, "DELETE FROM {}", [target])
        } else {
            // The new value reads only the target, so it does not matter which of several joined rows is used.
            let value = if self.nests(Feature::SelectSubqueries, 80) || self.chance(20) {
                self.subquery_value(ValueType::Integer, &scope)
            } else {
                self.value(ValueType::Integer, &scope)
            };
            Tree::form(Sort::Part, "UPDATE {} SET b = {}", [target, value])
        };

        let condition = if self.chance(30) {
            let (source, source_scope) = self.derived_table("", &OuterContext::NONE);
            let template = if is_delete { "{} USING {}" } else { "{} FROM {}" };
            statement = Tree::form(Sort::Part, template, [statement, source]);
            self.equality(&scope.operands, &source_scope.operands)
        } else {
            self.subquery_condition(&scope)
        };
        Tree::form(Sort::Part, &format!("{{}} WHERE {{}} RETURNING {id}, b"), [statement, condition])
    }
}
