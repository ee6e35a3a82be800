//! The timestamp that a transaction reads at: either one for the whole transaction, or one for each statement, fetched
//! on first use.

use std::sync::Arc;

use proto::Timestamp;
use tokio::sync::OnceCell;

use crate::{
    Client, Error,
    runtime::critical_path::PathMark,
    waits::{self, WaitEvent},
};

/// A read timestamp. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct LazyReadTs {
    ts: Arc<OnceCell<Timestamp>>,
    /// Where a background task began to fetch the timestamp. That round trip counts for whoever uses it.
    prefetch_critical_path_start: Option<PathMark>,
}

impl LazyReadTs {
    /// Creates a snapshot at a known timestamp.
    pub(crate) fn at(ts: Timestamp) -> Self {
        LazyReadTs { ts: Arc::new(OnceCell::new_with(Some(ts))), prefetch_critical_path_start: None }
    }

    /// Creates a snapshot whose timestamp is fetched from PD on first use.
    pub(crate) fn deferred() -> Self {
        LazyReadTs { ts: Arc::default(), prefetch_critical_path_start: None }
    }

    /// Creates a snapshot whose timestamp a background task fetches from a remote PD.
    pub(crate) fn prefetch(client: &Client) -> Self {
        let snapshot = LazyReadTs::deferred();
        let ts = Arc::clone(&snapshot.ts);
        let task_client = client.clone();
        // After a failure, the first use of the snapshot asks PD again.
        client.inner.spawner.spawn(Box::pin(async move { _ = snapshot.get_or_fetch(&task_client).await }));
        LazyReadTs { ts, prefetch_critical_path_start: Some(PathMark::now()) }
    }

    /// Returns the timestamp, if it is already known.
    pub(crate) fn known_ts(&self) -> Option<Timestamp> {
        self.ts.get().copied()
    }

    /// Returns the timestamp, and fetches it from PD on first use.
    pub(crate) async fn get_or_fetch(&self, client: &Client) -> Result<Timestamp, Error> {
        let is_prefetching = self.prefetch_critical_path_start.is_some() && !self.ts.initialized();
        let _wait = is_prefetching.then(|| waits::begin(WaitEvent::Timestamp));
        let ts = self.ts.get_or_try_init(|| client.timestamp()).await?;
        if let Some(mark) = &self.prefetch_critical_path_start {
            mark.record(1);
        }
        Ok(*ts)
    }
}
