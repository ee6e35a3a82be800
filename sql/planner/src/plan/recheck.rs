//! The recheck of a joined row after locking has found a newer version of one table's row (PostgreSQL's EvalPlanQual).

use super::{ColumnId, Scalar};

/// One step of rechecking a joined row after a concurrent update (EvalPlanQual). The rows of the other joined relations
/// are not read again.
#[derive(Clone, Debug)]
pub enum RecheckStep {
    /// Tests a condition on the new row version, and skips the row unless the condition is true.
    Condition(Scalar),
    /// Recomputes a column whose expression may depend on the new row version.
    Assign(ColumnId, Scalar),
    /// Tests an outer join's ON condition again. Unless it is true, the listed columns (the join's nullable side)
    /// become NULL.
    OuterJoin(Scalar, Vec<ColumnId>),
}

impl RecheckStep {
    /// Returns the expression that this step of a row recheck (EvalPlanQual) evaluates.
    pub fn scalar(&self) -> &Scalar {
        let (RecheckStep::Condition(scalar) | RecheckStep::Assign(_, scalar) | RecheckStep::OuterJoin(scalar, _)) =
            self;
        scalar
    }
}
