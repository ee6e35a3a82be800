//! The public KV service of a node. Each operation names a namespace, and is served with that namespace's consistency:
//! strong or eventual.

use std::sync::Arc;

use bytes::Bytes;
use kv::{
    Namespaces, SpaceError,
    space::{Change, Mode, Namespace, ScanQuery, SpacePage},
};

use crate::eventual::EventualWriter;

/// The operations of the public KV service. Cheap to clone.
#[derive(Clone)]
pub struct PublicKv {
    /// Looks up namespaces by name, and serves the reads and writes of strongly consistent ones.
    pub spaces: Namespaces,
    /// Serves the reads and writes of eventually consistent namespaces.
    pub eventual: Arc<EventualWriter>,
}

impl PublicKv {
    /// Creates a namespace. Also succeeds if it already exists in the same mode.
    pub async fn create(&self, name: &str, mode: Mode) -> Result<Namespace, SpaceError> {
        self.spaces.create(name, mode).await
    }

    /// All namespaces, by name.
    pub async fn list(&self) -> Result<Vec<Namespace>, SpaceError> {
        self.spaces.list().await
    }

    /// Returns the values of the keys, in the requested order. In a strongly consistent namespace, all keys are read
    /// from one snapshot.
    pub async fn get(&self, name: &str, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, SpaceError> {
        let namespace = self.spaces.find(name).await?;
        match namespace.mode {
            Mode::Strong => self.spaces.get(&namespace, keys).await,
            Mode::Eventual => self.eventual.get(&namespace, keys).await,
        }
    }

    /// Writes `changes` to the namespace `name`. If it is strongly consistent, they are committed atomically on a
    /// quorum. If it is eventually consistent, they are queued on this node and replicated later.
    pub async fn write(&self, name: &str, changes: &[Change]) -> Result<(), SpaceError> {
        let namespace = self.spaces.find(name).await?;
        match namespace.mode {
            Mode::Strong => self.spaces.write(&namespace, changes).await,
            Mode::Eventual => self.eventual.write(&namespace, changes),
        }
    }

    /// Sets a key if it has the expected value; otherwise returns its actual value. Fails in an eventually consistent
    /// namespace.
    pub async fn compare_and_swap(
        &self,
        name: &str,
        key: &Bytes,
        expected: Option<&Bytes>,
        value: Option<&Bytes>,
    ) -> Result<Result<(), Option<Bytes>>, SpaceError> {
        let namespace = self.spaces.find(name).await?;
        match namespace.mode {
            Mode::Strong => self.spaces.compare_and_swap(&namespace, key, expected, value).await,
            Mode::Eventual => Err(SpaceError::NotStrong(name.into(), "nobody can compare there before it writes")),
        }
    }

    /// Returns one page of a scan's results.
    pub async fn scan(&self, name: &str, query: &ScanQuery) -> Result<SpacePage, SpaceError> {
        let namespace = self.spaces.find(name).await?;
        match namespace.mode {
            Mode::Strong => self.spaces.scan(&namespace, query).await,
            Mode::Eventual => self.eventual.scan(&namespace, query).await,
        }
    }
}
