//! The features that FlareDB may refuse with 0A000. Any other refusal is a difference.

use super::{
    server::Trace,
    step::{Action, Step},
};
use crate::diff::answer::Answer;

/// Parts of the messages. `docs/sql.md` or `tests/known_failures.txt` names each feature.
const MISSING_FEATURES: &[&str] = &["ALTER COLUMN TYPE behind changes of rows"];

/// The missing feature that an answer names.
pub fn missing_feature(answer: Option<&Answer>) -> Option<&'static str> {
    let Answer::Refused(state, message) = answer? else { return None };
    MISSING_FEATURES.iter().copied().find(|feature| state == "0A000" && message.contains(*feature))
}

/// Puts a failing statement in the place of each one that needs a missing feature.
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
