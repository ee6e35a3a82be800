//! The waits at the end of a transaction, which a cancel request or a timeout ends if the cluster does not answer.
//!
//! In PostgreSQL nothing interrupts a commit, because it is short. Here it needs a quorum, and may wait for long. So a
//! step of a commit is interrupted only once it has taken longer than it would in a cluster that works. A timeout that
//! happens to expire during an ordinary commit changes nothing.
//!
//! ```text
//!   interrupted ─► close the commit's gate ─┬─ no deciding request is out ─► the cause: 57014, 25P04 or 57P01
//!                                           └─ one is ─┬─ it turns out to have committed ─► success
//!                                                      ├─ it turns out not to have ───────► the cause
//!                                                      └─ no answer ──────────────────────► 08007
//! ```
//!
//! The commit itself goes on in the background, where it settles the outcome and removes its locks. After 08007 it may
//! still take effect, so the transaction's table locks and advisory locks last until it has ended. A lock counts only
//! while its holder's node lists the session, so a session that ends meanwhile stays listed for that long.
//!
//! A schema change is invisible until its catalog version is published. So after 08007 the background task also
//! publishes the stored version, before it releases the locks. The session's next statement that may read waits for it.

use std::{future::pending, sync::Arc, time::Duration};

use catalog::{
    error::{Severity, SqlError, SqlResult, SqlState},
    store::prepared::PREPARED_PID,
    user_types,
};
use futures::{
    FutureExt,
    future::{BoxFuture, Either, join_all, ready, select},
};
use gateway::cancel::{StatementGuard, statement_timeout_error, transaction_timeout_error};
use kv::{Instant, Txn};

use crate::session::{Session, TransactionAccess};

/// How long a step of a small commit is not interrupted. A cluster that works needs some milliseconds.
const MIN_PATIENCE: Duration = Duration::from_millis(500);
/// What each written key adds to [`MIN_PATIENCE`].
const PATIENCE_PER_KEY: Duration = Duration::from_micros(500);
/// The patience with the largest commits. They have stored most of their keys before.
const MAX_PATIENCE: Duration = Duration::from_secs(5);
/// How long an interrupted commit whose outcome is in doubt gets to find it out.
const OUTCOME_WAIT: Duration = Duration::from_millis(250);

/// The age from which the catalog lease shows that PD does not answer. It is renewed at least once a second.
const SILENT_PD_AFTER: Duration = Duration::from_millis(1500);
/// How often an interrupted schema change checks the age of the lease.
const LEASE_POLL: Duration = Duration::from_millis(100);

/// What interrupts the steps that end a transaction.
pub(super) struct CommitWait {
    guard: StatementGuard,
    /// When `transaction_timeout` expires. Its timer is stopped, because it must not end a session that has committed.
    transaction_deadline: Option<Instant>,
    patience: Duration,
}

impl CommitWait {
    /// Creates the wait for a step that writes little.
    pub(super) fn new(guard: StatementGuard) -> CommitWait {
        CommitWait { guard, transaction_deadline: None, patience: MIN_PATIENCE }
    }

    /// Creates the wait for the commit of `txn`, and takes `transaction_timeout` over from its timer.
    pub(super) fn for_commit(guard: StatementGuard, txn: &Txn) -> CommitWait {
        let transaction_deadline = guard.cancel.stop_transaction_timer();
        let key_count = u32::try_from(txn.write_count()).unwrap_or(u32::MAX);
        let patience = (MIN_PATIENCE + PATIENCE_PER_KEY * key_count).min(MAX_PATIENCE);
        CommitWait { guard, transaction_deadline, patience }
    }

    /// Returns a wait whose steps are not interrupted for the time `patience`.
    pub(super) fn with_patience(self, patience: Duration) -> CommitWait {
        CommitWait { patience, ..self }
    }

    /// Runs one step. If it is interrupted, drops it and fails with the cause.
    pub(super) async fn run<T>(&self, step: impl Future<Output = T>) -> SqlResult<T> {
        tokio::select! {
            biased;
            done = step => Ok(done),
            cause = self.interrupted() => Err(cause),
        }
    }

    async fn interrupted(&self) -> SqlError {
        let patient_until = self.guard.clock.now() + self.patience;
        let cause = tokio::select! {
            biased;
            cause = self.guard.cancel.cancelled() => cause,
            () = self.sleep_until(self.transaction_deadline) => transaction_timeout_error(),
            () = self.sleep_until(self.guard.deadline) => statement_timeout_error(),
        };

        // A client that has sent COMMIT and left waits for no answer, and counts on the commit.
        let has_client = cause.sqlstate != SqlState::CONNECTION_FAILURE;
        self.sleep_until(has_client.then_some(patient_until)).await;
        cause
    }

    async fn sleep_until(&self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return pending().await };
        self.guard.clock.sleep(deadline.since(self.guard.clock.now())).await;
    }
}

/// Returns whether a commit that has failed with `error` may have been interrupted, so that its client waits no longer.
pub(super) fn is_interruption(error: &SqlError) -> bool {
    error.severity == Severity::Fatal
        || [SqlState::QUERY_CANCELED, SqlState::TRANSACTION_RESOLUTION_UNKNOWN].contains(&error.sqlstate)
}

impl Session {
    /// Runs `attempt` at a schema change, which must not commit the session's transaction.
    ///
    /// A schema change heeds an interrupt by itself in its long steps, and then cleans up. Between them it has many
    /// short requests, which wait only if the cluster is unavailable. Then it could not clean up either, and is dropped.
    pub(crate) async fn unless_unavailable<'a, T>(
        &'a mut self,
        attempt: impl FnOnce(&'a mut Session) -> BoxFuture<'a, SqlResult<T>>,
    ) -> SqlResult<T> {
        let wait = CommitWait::new(self.guard());
        let gateway = Arc::clone(&self.gateway);
        let before = self.snapshot();
        let given_up = async {
            let cause = wait.interrupted().await;
            while gateway.lease_age().is_some_and(|age| age < SILENT_PD_AFTER) {
                wait.guard.clock.sleep(LEASE_POLL).await;
            }
            cause
        };

        let cause = tokio::select! {
            biased;
            outcome = attempt(self) => return outcome,
            cause = given_up => cause,
        };
        // The attempt may have registered a changed type.
        user_types::learn(&before);
        Err(cause)
    }

    /// Removes the ended session from its gateway's list, as soon as no commit in the background needs its locks.
    pub(in crate::session) fn leave_gateway(&mut self) {
        let mut commits = std::mem::take(&mut self.state.transaction.commits_in_doubt);
        commits.retain(|commit| commit.peek().is_none());
        // If the session moved here again during this release, the release would take its advisory locks.
        let awaits_release = self.backend.is_migrating() && self.backend.advisory.is_releasing();
        if commits.is_empty() && !awaits_release {
            self.gateway.leave(&self.backend);
            return;
        }

        let gateway = Arc::clone(&self.gateway);
        let backend = Arc::clone(&self.backend);
        let leaving = async move {
            join_all(commits).await;
            if awaits_release {
                backend.advisory.freed().await;
            }
            gateway.leave(&backend);
        };
        self.gateway.config().spawn.spawn(leaving.boxed());
    }
}

impl TransactionAccess<'_> {
    /// Awaits `decision`, which commits or prepares `txn`. `to_sql_error` converts its error.
    ///
    /// If `wait` is interrupted, fails with the cause only if the decision can no longer be made, and else with 08007.
    /// `changes_catalog` means that `txn` writes a catalog version, which is then published in the background.
    pub(super) async fn await_decision<T: Send + 'static, E: Send + 'static>(
        &mut self,
        wait: &CommitWait,
        txn: &Txn,
        mut decision: BoxFuture<'static, Result<T, E>>,
        changes_catalog: bool,
        to_sql_error: fn(&Self, E) -> SqlError,
    ) -> SqlResult<()> {
        let cause = match wait.run(&mut decision).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => {
                let error = to_sql_error(self, error);
                if changes_catalog && error.sqlstate == SqlState::TRANSACTION_RESOLUTION_UNKNOWN {
                    self.settle_in_background(ready(()).boxed(), changes_catalog);
                }
                return Err(error);
            }
            Err(cause) => cause,
        };

        let may_be_decided = txn.commit_gate().close();
        if !may_be_decided {
            self.gateway.config().spawn.spawn(decision.map(drop).boxed());
            return Err(cause);
        }

        match select(decision, wait.guard.clock.sleep(OUTCOME_WAIT)).await {
            Either::Left((Ok(_), _)) => return Ok(()),
            Either::Left((Err(error), _)) => {
                if to_sql_error(self, error).sqlstate != SqlState::TRANSACTION_RESOLUTION_UNKNOWN {
                    return Err(cause);
                }
                if changes_catalog {
                    self.settle_in_background(ready(()).boxed(), changes_catalog);
                }
            }
            Either::Right(((), decision)) => self.settle_in_background(decision.map(drop).boxed(), changes_catalog),
        }

        let unknown = SqlError::from(kv::Error::CommitUnknown(format!("The wait has ended: {}.", cause.message)));
        Err(if cause.severity == Severity::Fatal { unknown.fatal() } else { unknown })
    }

    /// Runs `decision` in the background, and then publishes the catalog if the transaction changes it. The locks of
    /// the session's transaction last until both have ended.
    fn settle_in_background(&mut self, decision: BoxFuture<'static, ()>, changes_catalog: bool) {
        // The session's fence serves its next transaction. Like a prepared transaction, this one has no session now.
        let fence = self.catalog.fence(PREPARED_PID, self.backend.database.id);
        fence.take_over_commit(&self.transaction.fence);
        let publication = changes_catalog.then(|| Arc::clone(self.gateway).publish_stored_version());
        let settling = async move {
            decision.await;
            // The fence ends first, because this node's acknowledgement of the new version may wait for it.
            fence.end();
            if let Some(publication) = publication {
                publication.await;
            }
        };
        let ended = settling.boxed().shared();
        if changes_catalog {
            self.transaction.schema_change_in_doubt = Some(ended.clone());
        }

        let has_table_locks = self.transaction.tables.place() > 0;
        if has_table_locks {
            self.transaction.tables.defer_releases(ended.clone().boxed());
        }
        // A lock of the session guards the transaction too, and its client releases it after the error.
        let has_advisory_locks = self.backend.advisory.holds_any();
        if has_advisory_locks {
            self.backend.advisory.defer_releases(ended.clone().boxed());
        }
        if has_table_locks || has_advisory_locks {
            self.transaction.commits_in_doubt.retain(|commit| commit.peek().is_none());
            self.transaction.commits_in_doubt.push(ended.clone());
        }
        self.gateway.config().spawn.spawn(ended.boxed());
    }
}
