//! Tracks the cluster version that this node has learned, and persists it in the node's data directory.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use proto::wire::{Build, ClusterVersion};

/// Syncs a cluster version to the data directory. The error says why that failed.
pub type SyncVersion = Arc<dyn Fn(ClusterVersion) -> Result<(), String> + Send + Sync>;

/// The cluster version as one node knows it. It has been synced to the data directory, and it never goes back.
pub struct NodeVersion {
    build: Build,
    /// The cluster version stored in the data directory; `None` until a new directory has joined a cluster.
    persisted: Mutex<Option<ClusterVersion>>,
    persist: SyncVersion,
    /// A copy of `persisted` that needs no lock, because each written row reads it: `target`, then `active`, in 32 bits
    /// each.
    current: AtomicU64,
}

fn pack(version: ClusterVersion) -> u64 {
    u64::from(version.target) << 32 | u64::from(version.active)
}

impl NodeVersion {
    /// Creates a node's view of the cluster version. `synced` is the version stored in its data directory.
    pub fn new(build: Build, synced: Option<ClusterVersion>, sync: SyncVersion) -> Arc<NodeVersion> {
        let current = AtomicU64::new(pack(ClusterVersion::or_first(synced)));
        Arc::new(NodeVersion { build, persisted: Mutex::new(synced), persist: sync, current })
    }

    /// Creates a `NodeVersion` that does not persist the cluster version, for a node with in-memory engines.
    pub fn in_memory() -> Arc<NodeVersion> {
        NodeVersion::new(Build::current(), None, Arc::new(|_| Ok(())))
    }

    /// The build that this node runs.
    pub fn build(&self) -> &Build {
        &self.build
    }

    /// Returns the latest cluster version that this node has learned. The cluster version gates features during
    /// upgrades.
    pub fn current(&self) -> ClusterVersion {
        let packed = self.current.load(Ordering::Acquire);
        ClusterVersion { active: packed as u32, target: (packed >> 32) as u32 }
    }

    /// Adopts a cluster version learned at bootstrap or from PD, and syncs it to disk if it is new.
    ///
    /// After an error the node must stop: its build does not support the version, or the disk has failed.
    pub fn learn(&self, version: Option<ClusterVersion>) -> Result<(), String> {
        let mut synced = self.persisted.lock();
        let latest = ClusterVersion::or_first(version).merge(synced.unwrap_or_default());
        if *synced != Some(latest) {
            self.build.check(latest)?;
            (self.persist)(latest)?;
            *synced = Some(latest);
            self.current.store(pack(latest), Ordering::Release);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_and_supported_versions_are_synced() {
        let writes = Arc::new(Mutex::new(Vec::new()));
        let recorded = writes.clone();
        let sync = move |version: ClusterVersion| {
            recorded.lock().push(version.target);
            Ok(())
        };
        let build = Build { min_version: 1, max_version: 2, ..Build::current() };
        let node = NodeVersion::new(build, None, Arc::new(sync));
        for version in [None, Some(ClusterVersion::at(1)), Some(ClusterVersion::at(2)), None] {
            node.learn(version).unwrap();
        }
        assert!(node.learn(Some(ClusterVersion { active: 2, target: 3 })).unwrap_err().contains("too old"));
        assert_eq!((writes.lock().clone(), node.current()), (vec![1, 2], ClusterVersion::at(2)));
    }
}
