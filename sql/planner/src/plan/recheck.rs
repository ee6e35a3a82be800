//! The recheck of a joined row after locking has found a newer version of one table's row (PostgreSQL's EvalPlanQual).

use super::{ColumnId, Scalar};

/// One step of a recheck. The registers of the other relations keep the rows that were originally joined.
#[derive(Clone, Debug)]
pub enum RecheckStep {
    /// The row is skipped unless this is true.
    Condition(Scalar),
    /// Computes a register again.
    Assign(ColumnId, Scalar),
    /// ON of an outer join, and the registers that become NULL unless it is true.
    OuterJoin(Scalar, Vec<ColumnId>),
}

impl RecheckStep {
    /// The expression that the step evaluates.
    pub fn scalar(&self) -> &Scalar {
        let (RecheckStep::Condition(scalar) | RecheckStep::Assign(_, scalar) | RecheckStep::OuterJoin(scalar, _)) =
            self;
        scalar
    }
}
