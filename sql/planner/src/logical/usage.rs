//! Collects the registers (column slots) that a part of a statement reads and assigns, to find its outer references.

use pg::tree::Expr;

use super::{DerivedTable, QueryBlock, SetOperator, for_each_subtree, tree_columns};
use crate::{
    cost::Estimator,
    expression::{Assignments, Columns},
    join::JoinTree,
    plan::{ColumnId, SortKey},
};

/// Collects the columns that parts of a query read and produce. Each method adds one part, such as an expression or a
/// join tree.
pub(crate) struct ColumnUsage<'e> {
    estimator: &'e Estimator,
    pub read: Columns,
    pub assigned: Columns,
    /// Whether anything added so far calls a volatile function or locks rows.
    pub is_volatile: bool,
}

impl<'e> ColumnUsage<'e> {
    pub fn new(estimator: &'e Estimator) -> Self {
        ColumnUsage { estimator, read: Columns::new(), assigned: Columns::new(), is_volatile: false }
    }

    /// Returns the outer references: the columns that the added query parts read but do not produce.
    pub fn outer_columns(&self) -> Vec<ColumnId> {
        self.read.difference(&self.assigned).copied().collect()
    }

    pub fn reads_any(&self, columns: &Columns) -> bool {
        !self.read.is_disjoint(columns)
    }

    pub fn exprs<'x>(&mut self, exprs: impl IntoIterator<Item = &'x Expr>) -> &mut Self {
        for expr in exprs {
            self.estimator.reads(expr, |column| {
                self.read.insert(column);
                false
            });
            self.is_volatile |= self.estimator.is_volatile(expr);
        }
        self
    }

    pub fn assignments(&mut self, assignments: &Assignments) -> &mut Self {
        self.assigned.extend(assignments.iter().map(|(column, _)| *column));
        self.exprs(assignments.iter().map(|(_, expr)| expr))
    }

    fn add_sort_keys(&mut self, keys: &[SortKey]) -> &mut Self {
        self.read.extend(keys.iter().map(|key| key.column));
        self
    }

    pub fn trees<'t>(&mut self, trees: impl IntoIterator<Item = &'t JoinTree>) -> &mut Self {
        for tree in trees {
            self.assigned.extend(tree_columns(tree));
            for_each_subtree(tree, &mut |part| _ = self.add_tree_node(part));
        }
        self
    }

    fn add_tree_node(&mut self, part: &JoinTree) -> &mut Self {
        match part {
            JoinTree::Table(table) => {
                let sample = table.sample.iter().flat_map(|sample| sample.seed.iter().chain([&sample.percentage]));
                self.exprs(&table.security).exprs(sample.map(|argument| argument.expr()))
            }
            JoinTree::System(_) => self,
            JoinTree::Derived(relation) => {
                self.read.extend(&relation.outer_columns);
                self.is_volatile |= relation.is_volatile;
                self
            }
            JoinTree::Inner { conditions, .. } | JoinTree::Outer { conditions, .. } => self.exprs(conditions),
            JoinTree::Project { columns, .. } => self.assignments(columns),
        }
    }

    /// Records the columns that a query block reads and produces in all clauses except FROM and WHERE. Merely being an
    /// output column of the block does not count as a read.
    pub fn clauses(&mut self, block: &QueryBlock) -> &mut Self {
        if let Some(grouping) = &block.grouping {
            self.assignments(&grouping.inputs)
                .add_sort_keys(&grouping.keys)
                .assignments(&grouping.calls)
                .exprs(&grouping.having);
            self.assigned.extend(grouping.sets.iter().flat_map(|sets| &sets.groupings).map(|(column, _)| *column));
        }
        for window in &block.windows {
            self.add_sort_keys(&window.partition).add_sort_keys(&window.order).assignments(&window.calls);
            self.exprs(&window.frame.start).exprs(&window.frame.end);
        }

        self.is_volatile |= !block.row_marks.is_empty();
        self.assignments(&block.window_keys).assignments(&block.projection);
        self.add_sort_keys(&block.distinct)
            .add_sort_keys(&block.sort)
            .exprs(&block.limit.offset)
            .exprs(&block.limit.count)
    }

    pub fn block(&mut self, block: &QueryBlock) -> &mut Self {
        self.trees([&block.tree]).clauses(block)
    }

    pub fn derived(&mut self, derived: &DerivedTable) -> &mut Self {
        match derived {
            DerivedTable::Block(block) => self.block(block),
            DerivedTable::Set(set) => {
                if let SetOperator::Recursive(work_table) = set.kind {
                    self.assigned.insert(work_table);
                }
                for input in &set.inputs {
                    self.block(input);
                }
                self
            }
            DerivedTable::Values(_, rows) => self.exprs(rows.iter().flatten()),
            DerivedTable::Functions(functions) => self.exprs(functions.calls.iter().map(|(call, _)| call)),
        }
    }
}
