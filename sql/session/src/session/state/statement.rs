//! What a session keeps for its client's running statement, with the functions and triggers that it calls.

use std::sync::Arc;

use catalog::error::SqlError;
use ddl::final_commit::FinalCommit;
use executor::plan_cache::CachedQuery;

use super::ddl_commands::EventTriggerState;

/// The state of the client's running statement.
#[derive(Default)]
pub(crate) struct StatementState {
    /// The time at which the statement is interrupted.
    pub deadline: Option<kv::Instant>,
    /// The running queries, the innermost last. Queries nest when one calls a function or trigger that runs another.
    pub active_queries: Vec<Arc<CachedQuery>>,
    /// Whether the client's current message has done something that a rollback does not undo, such as a procedure's
    /// COMMIT. It then must not be retried.
    pub has_lasting_effect: bool,
    /// Whether the session has last read the cluster's settings without a catalog lease, or with a schema change in
    /// doubt, and so may lack a change.
    pub has_outdated_settings: bool,
    /// Whether the running statement has computed its write from a row read from a follower, which may be outdated
    /// ([`kv::Txn::get_speculative`]).
    pub is_speculative: bool,
    /// The number of `nextval` calls in the client's current statement, including those in functions and triggers.
    pub nextval_calls: u64,
    /// Counts the KV round trips of the running statement, for EXPLAIN ANALYZE.
    pub round_trips: Option<kv::RoundTrips>,
    /// The commit by which the running CREATE INDEX CONCURRENTLY makes its index valid.
    pub final_commit: FinalCommit,
    /// Whether VACUUM or ANALYZE is running, whose functions may not start another one.
    pub is_in_vacuum: bool,
    /// The running DDL commands, outermost first, if the database has event triggers.
    pub ddl_commands: Vec<EventTriggerState>,
}

impl StatementState {
    /// Returns whether a function, a procedure or DO has issued the current statement.
    pub(crate) fn is_in_function(&self) -> bool {
        !self.active_queries.is_empty()
    }

    /// Returns whether the transaction that has failed with `error` may run again without the client's knowledge.
    pub(crate) fn may_retry(&self, error: &SqlError) -> bool {
        error.is_retryable() && !self.has_lasting_effect
    }

    /// Records that the client's message has had an effect that a retry cannot undo.
    pub(crate) fn note_irreversible_effect(&mut self) {
        self.has_lasting_effect = true;
    }
}
