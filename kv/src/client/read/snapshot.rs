//! The timestamp that a transaction reads at: either one for the whole transaction, or one for each statement, fetched
//! on first use.

use std::sync::Arc;

use proto::Timestamp;
use tokio::sync::OnceCell;

use crate::{Error, client::Client};

/// A read timestamp. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct LazyReadTs(Arc<OnceCell<Timestamp>>);

impl LazyReadTs {
    /// Creates a snapshot at a known timestamp.
    pub(crate) fn at(ts: Timestamp) -> Self {
        LazyReadTs(Arc::new(OnceCell::new_with(Some(ts))))
    }

    /// Creates a snapshot whose timestamp is fetched from PD on first use.
    pub(crate) fn deferred() -> Self {
        LazyReadTs(Arc::new(OnceCell::new()))
    }

    /// Returns the timestamp, if it is already known.
    pub(crate) fn known_ts(&self) -> Option<Timestamp> {
        self.0.get().copied()
    }

    /// Returns the timestamp, and fetches it from PD on first use.
    pub(crate) async fn get_or_fetch(&self, client: &Client) -> Result<Timestamp, Error> {
        self.0.get_or_try_init(|| client.timestamp()).await.copied()
    }
}
