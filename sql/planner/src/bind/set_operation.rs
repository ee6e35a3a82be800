//! Binds UNION, INTERSECT and EXCEPT. Such a query becomes a block whose only FROM item is the set operation.

use catalog::error::{SqlError, SqlResult};
use pg::{
    eval::SortOrder,
    tree::{Query, SetKind, SetOp, SetTree},
};

use super::{
    Binder,
    block::{cannot_implement_error, check_comparable},
    scope::RelationScope,
};
use crate::{
    join::JoinTree,
    logical::{DerivedTable, QueryBlock, SetOperation, SetOperator},
    plan::SortKey,
};

impl Binder<'_, '_> {
    /// Binds a query's UNION, INTERSECT or EXCEPT. As in PostgreSQL, the analysed target list refers to the columns of
    /// the leftmost input. So the operation's result is put in scope in place of that input.
    pub(super) fn bind_set_query(&mut self, query: &Query, operation: &SetOp) -> SqlResult<JoinTree> {
        let QueryBlock { tree, output, .. } = self.bind_set_operation(query, operation)?;
        let leftmost = operation.leaves()[0];
        let columns = (1..=i16::MAX).zip(self.column_exprs(&output));
        self.level.relations[leftmost] = RelationScope::new(&query.relations[leftmost], columns);
        Ok(tree)
    }

    fn bind_set_operation(&mut self, query: &Query, operation: &SetOp) -> SqlResult<QueryBlock> {
        let work_tables = self.work_tables.len();
        let kind = self.set_operator(operation)?;

        let mut inputs = Vec::new();
        let mut pending = vec![&operation.right, &operation.left];
        while let Some(input) = pending.pop() {
            match input {
                SetTree::Op(inner)
                    if kind == SetOperator::Union && inner.kind == SetKind::Union && (inner.all || !operation.all) =>
                {
                    pending.extend([&inner.right, &inner.left]);
                }
                SetTree::Op(inner) => inputs.push(self.bind_set_operation(query, inner)?),
                SetTree::Leaf(at) => {
                    let leaf = query.relations[*at].subquery.as_ref();
                    inputs.push(
                        self.bind_query(leaf.ok_or_else(|| SqlError::internal("a set operation over no query"))?)?,
                    );
                }
            }
        }
        self.work_tables.truncate(work_tables);

        let mut columns = Vec::new();
        for (at, first) in inputs[0].output.iter().enumerate() {
            // Take the type from the first input. SQL analysis has already cast all inputs to the types of the topmost
            // set operation.
            let type_oid = self.state.columns[first.index()].type_oid;
            let name = query.targets.get(at).map_or("", |target| &target.name);
            columns.push(self.state.named_column(type_oid, "", name.to_owned()));
        }

        let keys = operation.groups.iter().map(|group| {
            let column = columns[group.target];
            let mut order = SortOrder::ascending(self.state.columns[column.index()].type_oid);
            order.collator = pg::collation::Collator::of_item(group);
            SortKey { column, order }
        });
        let keys = keys.collect();

        let set = SetOperation { kind, all: operation.all, inputs, columns: columns.clone(), keys };
        Ok(QueryBlock::new(self.add_derived_relation(DerivedTable::Set(set)), columns))
    }

    /// Returns the operator of a set operation. For a recursive UNION, also brings its work table into scope.
    fn set_operator(&mut self, operation: &SetOp) -> SqlResult<SetOperator> {
        if let Some(number) = operation.work {
            if !operation.groups.iter().all(|group| group.hashable) {
                return Err(cannot_implement_error("recursive UNION", "All column datatypes must be hashable."));
            }
            let work_table = self.state.new_column(pg::oid::INT8);
            self.work_tables.push((number, work_table));
            return Ok(SetOperator::Recursive(work_table));
        }

        let (operator, name) = match operation.kind {
            SetKind::Union => (SetOperator::Union, "UNION"),
            SetKind::Intersect => (SetOperator::Intersect, "INTERSECT"),
            SetKind::Except => (SetOperator::Except, "EXCEPT"),
        };
        check_comparable(&operation.groups, name)?;
        Ok(operator)
    }
}
