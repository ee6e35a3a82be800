//! Items of GROUP BY that name an output column by its alias or position.

use rupg_analyze::{Expr, ExprKind, Query};
use rupg_common::{Error, Result, SqlState};

/// 42P20 for an output column with a window function. rupg looks only for aggregates there.
pub(crate) fn check(query: &Query) -> Result<()> {
    let window = query.group.iter().find_map(|key| query.targets[key.target].expr.first_window());
    window.map_or(Ok(()), |window| {
        let message = "window functions are not allowed in GROUP BY";
        Err(Error::new(SqlState::WINDOWING_ERROR, message).with_position(window.location))
    })
}

/// Makes equal keys of grouping sets differ in form: `SELECT n AS a, n AS b … GROUP BY a, ROLLUP (b)`.
///
/// rupg recognises a key by its expression, so it would set both columns to NULL or neither.
pub(crate) fn separate(query: &mut Query) {
    if query.grouping_sets.is_empty() {
        return;
    }
    // An expression over such a key follows the first output column.
    let mut keys = Vec::from_iter(query.group.iter().map(|key| key.target));
    keys.sort_unstable();
    for (at, key) in keys.iter().enumerate() {
        let mut expr = query.targets[*key].expr.clone();
        while keys[..at].iter().any(|earlier| query.targets[*earlier].expr.same(&expr)) {
            expr = Expr { kind: ExprKind::Coalesce(vec![expr.clone()]), ..expr };
        }
        query.targets[*key].expr = expr;
    }
}
