//! The executor's operators, one module per kind of plan node. Each implements [`crate::execution::Operator`].

mod aggregate;
mod append;
pub(crate) mod columnar;
mod cte_scan;
mod distinct;
mod filter;
mod function_scan;
mod hash_join;
mod limit;
mod lock_rows;
mod materialize;
mod memoize;
pub(crate) mod modify_table;
mod nested_loop;
mod past_scan;
mod project;
mod project_set;
mod recursive_union;
pub(crate) mod reversible;
mod row_buffer;
mod scan;
mod set_op;
mod sort;
mod system_scan;
mod transition_scan;
mod values;
mod window;
mod work_table_scan;

use catalog::error::{SqlError, SqlResult};
use planner::plan::{Node, NodeKind};

use crate::execution::{AnyOperator, Demand, Execution, Operator, TypedPlanNode};

/// Generates `create` and the `AnyOperator` impls from a list that maps each kind of plan node to its operator type.
macro_rules! operators {
    ($($kind:ident => $state:ty,)*) => {
        /// Creates the operator for a node, in its initial state.
        pub(crate) fn create(node: &Node) -> Box<dyn AnyOperator> {
            match &*node.kind {
                $(NodeKind::$kind(_) => Box::<$state>::default(),)*
            }
        }

        $(impl AnyOperator for $state {
            fn rescan_node(&mut self, header: &Node, execution: &mut Execution, demand: Demand) -> SqlResult<()> {
                let NodeKind::$kind(fields) = &*header.kind else { return Err(wrong_node_error()) };
                Operator::rescan(self, TypedPlanNode { header, fields }, execution, demand)
            }

            fn next_of_node(&mut self, header: &Node, execution: &mut Execution) -> SqlResult<bool> {
                let NodeKind::$kind(fields) = &*header.kind else { return Err(wrong_node_error()) };
                Operator::next(self, TypedPlanNode { header, fields }, execution)
            }

            fn prefetch_node(&mut self, header: &Node, execution: &mut Execution, demand: Demand) {
                if let NodeKind::$kind(fields) = &*header.kind {
                    Operator::prefetch(self, TypedPlanNode { header, fields }, execution, demand);
                }
            }
        })*
    };
}

operators! {
    Aggregate => aggregate::AggregateState,
    Append => append::AppendState,
    Columnar => columnar::ColumnarState,
    CteScan => cte_scan::CteScanState,
    Distinct => distinct::DistinctState,
    Filter => filter::FilterState,
    FunctionScan => function_scan::FunctionScanState,
    HashJoin => hash_join::HashJoinState,
    Limit => limit::LimitState,
    LockRows => lock_rows::LockRowsState,
    Materialize => materialize::MaterializeState,
    Memoize => memoize::MemoizeState,
    ModifyTable => modify_table::ModifyTableState,
    NestedLoop => nested_loop::NestedLoopState,
    PastScan => past_scan::PastScanState,
    Project => project::ProjectState,
    ProjectSet => project_set::ProjectSetState,
    RecursiveUnion => recursive_union::RecursiveUnionState,
    Scan => scan::ScanState,
    SetOp => set_op::SetOpState,
    Sort => sort::SortState,
    SystemScan => system_scan::SystemScanState,
    TransitionScan => transition_scan::TransitionScanState,
    Values => values::ValuesState,
    Window => window::WindowState,
    WorkTableScan => work_table_scan::WorkTableScanState,
}

#[cold]
fn wrong_node_error() -> SqlError {
    SqlError::internal("an operator was called with a node of another kind")
}
