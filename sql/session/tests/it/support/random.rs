//! Runs random statements in several sessions, one statement at a time.

use std::sync::Arc;

use catalog::error::SqlResult;
use proptest::{
    prelude::*,
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};
use session::SqlNode;
use session::{LocalSession, Step};

use super::connect;

/// Number of sessions in one run.
pub const SESSIONS: usize = 3;
/// Number of statements in one run.
const STATEMENTS: usize = 120;
/// Maximum number of steps in which proptest shrinks a failing case. More would take minutes.
const SHRINKS_MAX: u32 = 60;

/// The number of a session, and a statement for it to run.
pub type SessionStatement = (usize, String);

/// Runs a statement and returns the integer in its first row and column, if there is one.
pub async fn run(session: &mut LocalSession, sql: &str) -> SqlResult<Option<i64>> {
    session.simple(sql).await?;
    let mut found = None;
    while let Some(step) = session.next().await? {
        if let Step::Rows(batch) = step
            && !batch.is_empty()
        {
            found = batch.datum(0, 0)?.as_i64();
        }
    }
    Ok(found)
}

/// Runs the setup statements `before`, then `statements` in their sessions, and commits. Returns the first internal
/// error (class XX). Other errors are expected: violations, conflicts, statements in failed transactions.
pub async fn play(
    node: &Arc<SqlNode>,
    before: impl IntoIterator<Item = &str>,
    statements: &[SessionStatement],
) -> Option<String> {
    let mut sessions: Vec<LocalSession> = (0..SESSIONS).map(|_| connect(node)).collect();
    for sql in before {
        run(&mut sessions[0], sql).await.expect(sql);
    }
    for session in &mut sessions {
        // Only one session runs at a time, so a lock wait could never end.
        run(session, "SET lock_timeout = '1ms'").await.expect("a setting");
    }

    for (session, sql) in statements {
        if let Err(error) = run(&mut sessions[*session], sql).await
            && error.sqlstate.0.starts_with("XX")
        {
            return Some(format!("{sql}: {error}"));
        }
    }

    for session in &mut sessions {
        let _ = run(session, "COMMIT").await;
    }
    None
}

/// Generates `runs` random statement sequences from a fixed seed, and tests each by calling `wrong`. If that reports a
/// fault, shrinks the sequence and returns the fault's description as the error.
pub fn search(
    runs: u32,
    statement: impl Strategy<Value = SessionStatement>,
    wrong: impl AsyncFn(Vec<SessionStatement>) -> Option<String>,
) -> Result<(), String> {
    search_and_shrink(runs, SHRINKS_MAX, statement, wrong)
}

/// Like [`search`], with at most `max_shrink_iters` attempts to shrink a sequence.
pub fn search_and_shrink(
    runs: u32,
    max_shrink_iters: u32,
    statement: impl Strategy<Value = SessionStatement>,
    wrong: impl AsyncFn(Vec<SessionStatement>) -> Option<String>,
) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let config = ProptestConfig { cases: runs, max_shrink_iters, failure_persistence: None, ..Default::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let found = runner.run(&prop::collection::vec(statement, STATEMENTS), |statements| {
        match runtime.block_on(wrong(statements)) {
            None => Ok(()),
            Some(wrong) => Err(TestCaseError::fail(wrong)),
        }
    });
    found.map_err(|error| error.to_string())
}
