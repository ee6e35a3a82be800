//! Checks the GROUP BY items that refer to an output column by alias or position.

use rupg_analyze::Query;
use rupg_common::{Error, Result, SqlState};

/// Fails with 42P20 if a GROUP BY item contains a window function. The rupg library checks only for aggregates there.
pub(crate) fn check_no_window_function(query: &Query) -> Result<()> {
    let window = query.group.iter().find_map(|key| query.targets[key.target].expr.first_window());
    window.map_or(Ok(()), |window| {
        let message = "window functions are not allowed in GROUP BY";
        Err(Error::new(SqlState::WINDOWING_ERROR, message).with_position(window.location))
    })
}
