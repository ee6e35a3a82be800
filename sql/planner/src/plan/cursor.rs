//! The properties of a plan that decide what a cursor over it may do (PostgreSQL manual, DECLARE).

use super::{Node, NodeKind, Plan};

impl Plan {
    /// For a plan that locks rows, returns whether it may lock some before a cursor fetches them. Below a LIMIT, in a
    /// subquery or in a WITH query, rows are locked in batches.
    pub fn may_lock_ahead(&self) -> bool {
        !self.ctes.is_empty() || self.root.inputs().into_iter().any(Node::has_row_locking)
    }
}

impl Node {
    /// Returns whether PostgreSQL could run such a plan backward. It reads the rows of a table, a sort or a function in
    /// both directions, but not those of a join, an aggregate or a query without FROM.
    pub fn supports_backward_scan(&self) -> bool {
        match &*self.kind {
            NodeKind::Scan(scan) => scan.sample.is_none(),
            NodeKind::Values(values) => values.rows.len() > 1,
            NodeKind::SystemScan(_) => true,
            _ if self.passes_rows_on() => self.inputs().into_iter().all(Node::supports_backward_scan),
            _ => self.stores_rows(),
        }
    }

    /// For a plan that [supports a backward scan](Node::supports_backward_scan), returns whether PostgreSQL would call a
    /// volatile function each time that it passes a row. The statement's functions must be registered on this thread.
    pub fn repeats_volatile_calls(&self) -> bool {
        if self.is_repeatable || self.stores_rows() {
            return false;
        }
        let inputs = self.inputs();
        inputs.iter().all(|input| input.is_repeatable)
            || self.exprs().into_iter().any(pg::tree::is_volatile)
            || inputs.into_iter().any(Node::repeats_volatile_calls)
    }

    /// Returns whether a sort lies between this node and the scan that its rows come from.
    pub fn has_sort(&self) -> bool {
        matches!(*self.kind, NodeKind::Sort(_))
            || (self.passes_rows_on() && self.inputs().into_iter().any(Node::has_sort))
    }

    /// Returns whether each row of the node is the current row of one of its inputs.
    fn passes_rows_on(&self) -> bool {
        matches!(
            *self.kind,
            NodeKind::Columnar(_)
                | NodeKind::Filter(_)
                | NodeKind::Project(_)
                | NodeKind::Limit(_)
                | NodeKind::Append(_)
        )
    }

    fn has_row_locking(&self) -> bool {
        matches!(*self.kind, NodeKind::LockRows(_)) || self.inputs().into_iter().any(Node::has_row_locking)
    }

    fn stores_rows(&self) -> bool {
        matches!(
            *self.kind,
            NodeKind::Sort(_) | NodeKind::Materialize(_) | NodeKind::FunctionScan(_) | NodeKind::CteScan(_)
        )
    }
}
