//! The snapshots of the statements that functions run.
//!
//! At READ COMMITTED each statement of a VOLATILE function sees the commits before its start, which costs a request to
//! PD. Consecutive reads share one snapshot instead, as long as the session has learnt nothing about other sessions in
//! between. That cannot be told from a function that has run faster. They also share a read barrier, so this node's
//! replicas answer, and a loop of reads needs no round trips.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
    time::Duration,
};

use catalog::{CatalogSnapshot, error::SqlResult};
use executor::plan_cache::CachedQuery;
use kv::{Instant, ReadBarrier};
use pg::{CallScope, call_scope::SnapshotChoice};
use table::reader::Reader;

use super::SessionHost;
use crate::session::Session;

/// How long reads may share a snapshot. A loop that polls a table without sleeping sees a commit at most this much
/// later. A new snapshot costs about three round trips, until the own replicas can serve it.
const SHARED_SNAPSHOT_LIFETIME: Duration = Duration::from_millis(50);

thread_local! {
    /// The number of calls of [`invalidate_shared_snapshot`] on this session's thread.
    static OBSERVATIONS: Cell<u64> = const { Cell::new(0) };
}

/// Records that the session may learn something about other sessions or the time: it takes a lock, draws from a
/// sequence, or reads a clock or a system table. Later statements of its functions then get a new snapshot.
pub(crate) fn invalidate_shared_snapshot() {
    OBSERVATIONS.set(OBSERVATIONS.get() + 1);
}

/// Returns whether a query neither changes nor locks rows.
pub(crate) fn is_read_only_query(query: &CachedQuery) -> bool {
    !query.writes && !query.locks_rows
}

/// The snapshot of a function's last read, with the state of the session when it was taken.
struct SharedSnapshot {
    reader: Reader,
    expires_at: Instant,
    catalog: Arc<CatalogSnapshot>,
    invalidation_count: u64,
    table_lock_count_at_snapshot: usize,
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

    /// Returns a reader at the shared snapshot if that is still good, and otherwise at a new one.
    fn shared_snapshot_reader(&self, session: &mut Session) -> SqlResult<Reader> {
        let now = self.statement_guard.clock.now();
        let catalog = session.snapshot();
        let table_locks = session.state.transaction.fence.place();

        // The snapshot is still good if the session has since observed nothing of others, locked no table and kept its
        // catalog.
        if let Some(shared) = &*self.nested_reads.shared_snapshot.borrow()
            && now < shared.expires_at
            && (shared.invalidation_count, shared.table_lock_count_at_snapshot) == (OBSERVATIONS.get(), table_locks)
            && Arc::ptr_eq(&shared.catalog, &catalog)
        {
            return Ok(shared.reader.clone());
        }

        let reader = self.statement_guard.block_on(session.transaction().reader())??;
        let expires = now + SHARED_SNAPSHOT_LIFETIME;
        let observations = OBSERVATIONS.get();
        let shared = SharedSnapshot {
            reader: reader.clone(),
            expires_at: expires,
            catalog,
            invalidation_count: observations,
            table_lock_count_at_snapshot: table_locks,
        };
        self.nested_reads.shared_snapshot.replace(Some(Box::new(shared)));
        Ok(reader)
    }
}
