//! Generic accessors for walking a plan: the inputs, expressions and registers (value slots) of a node of any kind.

use pg::tree::Expr;

use super::{Access, ColumnId, DistanceKey, JoinKey, Node, NodeKind, Plan, Scalar, SortKey, SubplanKind};

/// The inputs of a node, by shared or by mutable reference.
macro_rules! inputs {
    ($node:expr, $iter:ident $(, $mutable:tt)?) => {
        match &$($mutable)? *$node.kind {
            NodeKind::Scan(_)
            | NodeKind::SystemScan(_)
            | NodeKind::PastScan(_)
            | NodeKind::Values(_)
            | NodeKind::FunctionScan(_)
            | NodeKind::CteScan(_)
            | NodeKind::WorkTableScan(_)
            | NodeKind::TransitionScan(_) => Vec::new(),
            NodeKind::Columnar(super::ColumnarScan { row_plan: input, .. })
            | NodeKind::Filter(super::Filter { input, .. })
            | NodeKind::Project(super::Project { input, .. })
            | NodeKind::ProjectSet(super::ProjectSet { input, .. })
            | NodeKind::Limit(super::Limit { input, .. })
            | NodeKind::Sort(super::Sort { input, .. })
            | NodeKind::Distinct(super::Distinct { input, .. })
            | NodeKind::Aggregate(super::Aggregate { input, .. })
            | NodeKind::Window(super::Window { input, .. })
            | NodeKind::Materialize(super::Materialize { input, .. })
            | NodeKind::Memoize(super::Memoize { input, .. })
            | NodeKind::LockRows(super::LockRows { input, .. })
            | NodeKind::ModifyTable(super::ModifyTable { input, .. }) => vec![input],
            NodeKind::NestedLoop(super::NestedLoop { outer, inner, .. })
            | NodeKind::HashJoin(super::HashJoin { outer, inner, .. }) => vec![outer, inner],
            NodeKind::Append(append) => append.branches.$iter().map(|branch| &$($mutable)? branch.node).collect(),
            NodeKind::SetOp(super::SetOp { left, right, .. })
            | NodeKind::RecursiveUnion(super::RecursiveUnion { initial: left, recursive: right, .. }) => {
                vec![&$($mutable)? left.node, &$($mutable)? right.node]
            }
        }
    };
}

impl Plan {
    /// All nodes, those of subplans and WITH queries included.
    pub fn nodes(&self) -> Vec<&Node> {
        let mut nodes = vec![&self.root];
        nodes.extend(self.subplans.iter().map(|subplan| &subplan.root).chain(self.ctes.iter().map(|cte| &cte.root)));
        let mut visited = 0;
        while let Some(&node) = nodes.get(visited) {
            nodes.extend(node.inputs());
            visited += 1;
        }
        nodes
    }
}

impl SubplanKind {
    /// Returns the expressions that compare outer values with the subquery's rows, as in ANY or ALL. The result is
    /// empty for subqueries without a comparison, such as EXISTS.
    pub fn scalars(&self) -> Vec<&Scalar> {
        match self {
            SubplanKind::Exists | SubplanKind::Scalar | SubplanKind::Row | SubplanKind::Array => Vec::new(),
            SubplanKind::Any(test) | SubplanKind::All(test) | SubplanKind::RowCompare(test) => vec![test],
            SubplanKind::Hashed(keys) => join_key_exprs(keys).collect(),
        }
    }
}

impl Node {
    /// The node's inputs, the outer one first. The input of a columnar node is its row plan.
    pub fn inputs(&self) -> Vec<&Node> {
        inputs!(self, iter)
    }

    pub(crate) fn inputs_mut(&mut self) -> Vec<&mut Node> {
        inputs!(self, iter_mut, mut)
    }

    /// Returns the sort key of the vector index scan that this node's rows come from, if there is one. A scan below a
    /// LIMIT belongs to another query block, and one below a columnar node may not run.
    pub(crate) fn distance_key(&self) -> Option<&DistanceKey> {
        match &*self.kind {
            NodeKind::Scan(super::Scan { access: Access::Nearest(scan), .. }) => Some(&scan.distance),
            NodeKind::Limit(_) | NodeKind::Columnar(_) => None,
            _ => self.inputs().into_iter().find_map(Node::distance_key),
        }
    }

    /// The expressions that the node itself computes.
    pub fn exprs(&self) -> Vec<&Expr> {
        let scalars: Vec<&Scalar> = match &*self.kind {
            NodeKind::FunctionScan(scan) => return scan.calls.iter().map(|(call, _)| call.expr()).collect(),
            NodeKind::ProjectSet(project) => {
                let calls = project.calls.iter().map(|(_, call)| call.expr());
                return calls.chain(project.columns.iter().map(|(_, value)| value.expr())).collect();
            }
            NodeKind::Aggregate(aggregate) => return aggregate.calls.iter().map(|(_, call)| call.expr()).collect(),
            NodeKind::Window(window) => {
                return window.calls.iter().map(|(_, call)| call.expr()).chain(window.frame.exprs()).collect();
            }
            NodeKind::Scan(scan) => scan.scalars(),
            NodeKind::SystemScan(scan) => scan.scalars(),
            NodeKind::PastScan(scan) => scan.keys.iter().flat_map(|key| &key.values).collect(),
            NodeKind::Columnar(scan) => scan.arguments.iter().collect(),
            NodeKind::Values(values) => values.rows.iter().flatten().collect(),
            NodeKind::Filter(filter) => filter.conditions.iter().collect(),
            NodeKind::Project(project) => project.columns.iter().map(|(_, value)| value).collect(),
            NodeKind::Limit(limit) => limit.offset.iter().chain(&limit.count).collect(),
            NodeKind::NestedLoop(join) => join.conditions.iter().collect(),
            NodeKind::HashJoin(join) => join_key_exprs(&join.keys).chain(&join.conditions).collect(),
            NodeKind::Append(append) => append.pruning.iter().flat_map(|pruning| pruning.scalars()).collect(),
            NodeKind::LockRows(lock) => lock.scalars(),
            NodeKind::ModifyTable(modify) => modify.scalars(),
            _ => Vec::new(),
        };
        scalars.into_iter().map(Scalar::expr).collect()
    }

    /// Returns the columns that the node reads directly, such as its sort keys, as opposed to through an expression.
    pub(crate) fn key_columns(&self) -> Vec<ColumnId> {
        match &*self.kind {
            NodeKind::WorkTableScan(scan) => vec![scan.work_table],
            NodeKind::Limit(limit) => registers(&limit.ties),
            NodeKind::Sort(sort) => registers(&sort.keys),
            NodeKind::Distinct(distinct) => registers(&distinct.keys),
            NodeKind::Aggregate(aggregate) => registers(&aggregate.keys),
            NodeKind::Window(window) => [registers(&window.partition), registers(&window.order)].concat(),
            NodeKind::Append(append) => append.branches.iter().flat_map(|branch| &branch.columns).copied().collect(),
            NodeKind::SetOp(set) => [&set.left.columns[..], &set.right.columns].concat(),
            NodeKind::RecursiveUnion(union) => [&union.initial.columns[..], &union.recursive.columns].concat(),
            NodeKind::LockRows(lock) => lock.reads(),
            NodeKind::ModifyTable(modify) => modify.reads(),
            _ => Vec::new(),
        }
    }

    /// Returns the columns that the node itself produces, excluding those that it passes on from its inputs.
    pub(crate) fn assigned_columns(&self) -> Vec<ColumnId> {
        match &*self.kind {
            NodeKind::Scan(super::Scan { columns, access: Access::Nearest(scan), .. }) => {
                [targets(columns), vec![scan.distance.column]].concat()
            }
            NodeKind::Scan(scan) => targets(&scan.columns),
            NodeKind::SystemScan(scan) => targets(&scan.columns),
            NodeKind::PastScan(scan) => targets(&scan.columns),
            NodeKind::Columnar(super::ColumnarScan { columns, .. })
            | NodeKind::Values(super::Values { columns, .. })
            | NodeKind::CteScan(super::CteScan { columns, .. })
            | NodeKind::WorkTableScan(super::WorkTableScan { columns, .. })
            | NodeKind::TransitionScan(super::TransitionScan { columns, .. })
            | NodeKind::Append(super::Append { columns, .. }) => columns.clone(),
            NodeKind::FunctionScan(scan) => {
                scan.calls.iter().flat_map(|(_, columns)| columns).chain(&scan.ordinality).copied().collect()
            }
            NodeKind::Project(project) => targets(&project.columns),
            NodeKind::ProjectSet(project) => [targets(&project.calls), targets(&project.columns)].concat(),
            NodeKind::Aggregate(aggregate) => {
                let groupings = aggregate.grouping_sets.iter().flat_map(|sets| targets(&sets.groupings));
                groupings.chain(targets(&aggregate.calls)).collect()
            }
            NodeKind::Window(window) => targets(&window.calls),
            NodeKind::SetOp(set) => set.columns.clone(),
            NodeKind::RecursiveUnion(union) => [&union.columns[..], &[union.work_table]].concat(),
            NodeKind::ModifyTable(modify) => modify.assigns(),
            _ => Vec::new(),
        }
    }
}

fn join_key_exprs(keys: &[JoinKey]) -> impl Iterator<Item = &Scalar> {
    keys.iter().flat_map(|key| [&key.outer, &key.inner])
}

fn registers(keys: &[SortKey]) -> Vec<ColumnId> {
    keys.iter().map(|key| key.column).collect()
}

fn targets<T>(assignments: &[(ColumnId, T)]) -> Vec<ColumnId> {
    assignments.iter().map(|(column, _)| *column).collect()
}
