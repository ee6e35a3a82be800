//! Applies advice and the `enable_…` settings to the choice of the engine.

use crate::{
    access::AccessCatalog,
    plan::{ColumnarMode, Node},
    state::PlannerState,
};

/// Returns the mode in which to choose the engine for the block of `row_plan`, where the session has `mode`. `None` if
/// the block must stay on the row executor.
pub(super) fn steered_mode(state: &PlannerState, mode: ColumnarMode, row_plan: &Node) -> Option<ColumnarMode> {
    if !state.request.steering.is_active() {
        return Some(mode);
    }

    let scans = super::summarize(state, row_plan).scans;
    match state.constraints().engine_mode(mode, row_plan, &scans) {
        ColumnarMode::Off => None,
        mode => Some(mode),
    }
}
