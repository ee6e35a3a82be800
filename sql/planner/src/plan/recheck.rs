//! The test of a joined row after a locked table has given a newer version of its part (PostgreSQL's EvalPlanQual).

use super::{ColumnId, Scalar};

/// One step of that test. The registers of the other relations keep the rows that were joined before.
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
    /// What the step computes.
    pub fn scalar(&self) -> &Scalar {
        let (RecheckStep::Condition(scalar) | RecheckStep::Assign(_, scalar) | RecheckStep::OuterJoin(scalar, _)) =
            self;
        scalar
    }
}
