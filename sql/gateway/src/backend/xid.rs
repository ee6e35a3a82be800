//! The id of a session's open transaction, and its last snapshot of ids.

use std::sync::Arc;

use catalog::error::SqlResult;
use futures::future::BoxFuture;

use super::Backend;
use crate::xids::{RunningXid, SnapshotRequest, XidSnapshot};

/// Shows in a session's status that it is fetching an id, until it is dropped.
struct FetchingXid<'a>(&'a Backend);

impl Drop for FetchingXid<'_> {
    fn drop(&mut self) {
        self.0.activity.lock().is_fetching_xid = false;
    }
}

impl Backend {
    /// Returns the id of the open transaction; 0 if it has none.
    pub fn xid(&self) -> u64 {
        self.activity.lock().xid.as_ref().map_or(0, |xid| xid.get())
    }

    /// Returns the id of the open transaction, through which it must commit if it has one.
    pub fn running_xid(&self) -> Option<Arc<RunningXid>> {
        self.activity.lock().xid.clone()
    }

    /// Returns the id of the open transaction. If it has none, it gets the result of `assignment`.
    pub async fn xid_or_assign(&self, assignment: BoxFuture<'_, SqlResult<RunningXid>>) -> SqlResult<Arc<RunningXid>> {
        if let Some(xid) = self.running_xid() {
            return Ok(xid);
        }

        self.activity.lock().is_fetching_xid = true;
        let _fetching = FetchingXid(self);
        let xid = Arc::new(assignment.await?);
        self.activity.lock().xid = Some(Arc::clone(&xid));
        Ok(xid)
    }

    /// Returns the last result of `pg_current_snapshot()`, if that was for the same snapshot.
    pub fn known_xid_snapshot(&self, request: SnapshotRequest) -> Option<Arc<XidSnapshot>> {
        let activity = self.activity.lock();
        let (known_request, snapshot) = activity.xid_snapshot.as_ref()?;
        (*known_request == request).then(|| Arc::clone(snapshot))
    }

    /// Keeps a result of `pg_current_snapshot()` for later calls.
    pub fn keep_xid_snapshot(&self, request: SnapshotRequest, snapshot: Arc<XidSnapshot>) {
        self.activity.lock().xid_snapshot = Some((request, snapshot));
    }
}
