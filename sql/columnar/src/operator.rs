//! What DataFusion requires of each operator, and is the same for those of this crate.

/// Implements `name`, `children` and `apply_expressions` of `ExecutionPlan`, for an operator that shows DataFusion no
/// expressions. `input` is the field with its only input, if it has one.
macro_rules! operator_methods {
    ($name:literal $(, input = $input:tt)?) => {
        fn name(&self) -> &str {
            $name
        }

        fn children(&self) -> Vec<&std::sync::Arc<dyn datafusion::physical_plan::ExecutionPlan>> {
            vec![$(&self.$input)?]
        }

        fn apply_expressions(
            &self,
            _: &mut dyn FnMut(&std::sync::Arc<dyn datafusion::physical_expr::PhysicalExpr>) -> $crate::operator::Visit,
        ) -> $crate::operator::Visit {
            Ok(datafusion::common::tree_node::TreeNodeRecursion::Continue)
        }
    };
}

/// Makes EXPLAIN show only the name of an operator.
macro_rules! display_as_name {
    ($operator:ty) => {
        impl datafusion::physical_plan::DisplayAs for $operator {
            fn fmt_as(
                &self,
                _: datafusion::physical_plan::DisplayFormatType,
                f: &mut std::fmt::Formatter,
            ) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

pub(crate) use {display_as_name, operator_methods};

/// The result of visiting an expression.
pub(crate) type Visit = datafusion::common::Result<datafusion::common::tree_node::TreeNodeRecursion>;
