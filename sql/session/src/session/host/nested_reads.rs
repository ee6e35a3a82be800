//! The snapshots of the statements that functions run.
//!
//! At READ COMMITTED each statement of a VOLATILE function sees the commits before its start, which costs a request to
//! PD. Consecutive reads share one snapshot instead, at first that of the client's query, as long as the session has
//! learnt nothing about other sessions in between. That cannot be told from a function that has run faster. The reads
//! also share a read barrier, so this node's replicas answer, and a loop of reads needs no round trips.

use std::cell::RefCell;

use catalog::error::SqlResult;
use executor::plan_cache::CachedQuery;
use kv::ReadBarrier;
use pg::{CallScope, call_scope::SnapshotChoice};
use table::reader::Reader;

use super::{
    SessionHost,
    shared_snapshot::{SessionKnowledge, SharedSnapshot, invalidate_shared_snapshot},
};
use crate::session::Session;

/// Returns whether a query neither changes nor locks rows.
pub(crate) fn is_read_only_query(query: &CachedQuery) -> bool {
    !query.writes && !query.locks_rows
}

impl Session {
    /// Returns what the session knows of the others now.
    pub(crate) fn knowledge(&self) -> SessionKnowledge {
        SessionKnowledge::new(self.gateway.config().clock.now(), self.snapshot(), &self.state.transaction.fence)
    }
}

/// The snapshots that the functions of one statement have read at.
#[derive(Default)]
pub struct NestedReads {
    shared_snapshot: RefCell<Option<Box<SharedSnapshot>>>,
    /// Lets this node's replicas answer the functions' reads; see [`kv::Txn::share_barrier`].
    shared_follower_read_barrier: RefCell<Option<ReadBarrier>>,
}

impl SessionHost<'_> {
    /// Returns the reader for a query of a function. `None` if the query is to take a snapshot of its own.
    pub(crate) fn reader_for_nested_query(
        &self,
        session: &mut Session,
        query: &CachedQuery,
        scope: &CallScope,
    ) -> SqlResult<Option<Reader>> {
        let reader = match scope.snapshot() {
            SnapshotChoice::Fresh if is_read_only_query(query) => {
                Some(self.shared_snapshot_reader(session)?.as_statement())
            }
            SnapshotChoice::Fresh => None,
            SnapshotChoice::Statement => self.scope.reader.cloned(),
            SnapshotChoice::Shared(shared) => {
                if shared.get().is_none() {
                    let reader = self.shared_snapshot_reader(session)?;
                    shared.get_or_init(|| Box::new(reader.as_statement()));
                }
                shared.get().and_then(|reader| reader.downcast_ref::<Reader>()).cloned()
            }
        };

        // With a shared read barrier, this node's replicas can answer consecutive reads without a round trip each.
        Ok(reader.map(|reader| {
            reader.sharing_barrier(
                &mut self.nested_reads.shared_follower_read_barrier.borrow_mut(),
                session.snapshot().version,
            )
        }))
    }

    /// Offers the snapshot of the running query to the first read of its functions.
    pub(crate) fn share_snapshot(&self, snapshot: Box<SharedSnapshot>) {
        self.nested_reads.shared_snapshot.replace(Some(snapshot));
    }

    /// Returns the shared snapshot, for the functions that a function's query calls in turn.
    pub(super) fn shared_snapshot(&self) -> Option<Box<SharedSnapshot>> {
        self.nested_reads.shared_snapshot.borrow().clone()
    }

    /// Returns a reader at the shared snapshot if that is still good, and otherwise at a new one.
    fn shared_snapshot_reader(&self, session: &mut Session) -> SqlResult<Reader> {
        if let Some(shared) = &*self.nested_reads.shared_snapshot.borrow()
            && shared.is_valid(&session.knowledge())
        {
            return Ok(shared.reader.clone());
        }

        // The calling functions must not go back to an older snapshot afterwards.
        invalidate_shared_snapshot();
        let knowledge = session.knowledge();
        let reader = self.statement_guard.block_on(session.transaction().reader())??;
        self.share_snapshot(Box::new(SharedSnapshot { reader: reader.clone(), knowledge }));
        Ok(reader)
    }
}
