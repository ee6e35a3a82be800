//! The missing features for which FlareDB may fail a statement with SQLSTATE 0A000. Any other 0A000 error counts as a
//! difference from PostgreSQL.

use super::{
    server::Trace,
    step::{Action, Step},
};
use crate::diff::answer::Answer;

/// Substrings of FlareDB's error messages for the tolerated missing features. Each feature is listed in
/// `docs/reference` or `tests/known_failures.txt`.
const MISSING_FEATURES: &[&str] = &["ALTER COLUMN TYPE behind changes of rows"];

/// Returns the missing feature that an error answer names, if any.
pub fn missing_feature(answer: Option<&Answer>) -> Option<&'static str> {
    let Answer::Refused(state, message) = answer? else { return None };
    MISSING_FEATURES.iter().copied().find(|feature| state == "0A000" && message.contains(*feature))
}

/// Returns a copy of `program` in which `SELECT 1 / 0` replaces each statement that FlareDB refused as a missing
/// feature. PostgreSQL then fails at the same steps, so the rest of the two runs can still be compared.
pub fn with_refusals(program: &[Step], flaredb: &Trace) -> Vec<Step> {
    const FAILURE: &str = "SELECT 1 / 0";
    let replace = |(at, step): (usize, &Step)| match missing_feature(flaredb.answer(at)) {
        Some(_) if step.ends_block() => {
            Step { action: Action::Rollback, ..Step::simple(step.session, format!("ROLLBACK; {FAILURE}")) }
        }
        Some(_) => Step::simple(step.session, FAILURE),
        None => step.clone(),
    };
    program.iter().enumerate().map(replace).collect()
}
