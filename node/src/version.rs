//! Tracks the cluster version that this node has learned, and persists it in the node's data directory.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use proto::{
    version::OLDEST,
    wire::{Build, ClusterVersion},
};

/// Syncs a cluster version to the data directory. The error says why that failed.
pub type SyncVersion = Arc<dyn Fn(ClusterVersion) -> Result<(), String> + Send + Sync>;

/// The cluster version as one node knows it. It has been synced to the data directory, and it never goes back.
pub struct NodeVersion {
    build: Build,
    /// The cluster version stored in the data directory. A new directory has the oldest one that the build supports.
    persisted: Mutex<ClusterVersion>,
    persist: SyncVersion,
    /// A copy of `persisted` that needs no lock, because each Raft frame reads it: `target`, then `active`, in 32 bits
    /// each.
    current: AtomicU64,
}

fn pack(version: ClusterVersion) -> u64 {
    u64::from(version.target) << 32 | u64::from(version.active)
}

impl NodeVersion {
    /// Creates a node's view of the cluster version. `synced` is the version stored in its data directory.
    pub fn new(build: Build, synced: ClusterVersion, sync: SyncVersion) -> Arc<NodeVersion> {
        let current = AtomicU64::new(pack(synced));
        Arc::new(NodeVersion { build, persisted: Mutex::new(synced), persist: sync, current })
    }

    /// Creates a `NodeVersion` that does not persist the cluster version, for a node with in-memory engines.
    pub fn in_memory() -> Arc<NodeVersion> {
        NodeVersion::new(Build::current(), ClusterVersion::at(OLDEST), Arc::new(|_| Ok(())))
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
        let latest = synced.merge(version.unwrap_or_default());
        if *synced != latest {
            self.build.check(latest)?;
            (self.persist)(latest)?;
            *synced = latest;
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
        let founded = ClusterVersion::at(OLDEST);
        let upgraded = ClusterVersion::at(OLDEST + 1);
        let build = Build { max_version: upgraded.target, ..Build::current() };
        let node = NodeVersion::new(build, founded, Arc::new(sync));

        for version in [None, Some(founded), Some(upgraded), Some(founded), None] {
            node.learn(version).unwrap();
        }
        let unsupported = ClusterVersion { target: upgraded.target + 1, ..upgraded };
        assert!(node.learn(Some(unsupported)).unwrap_err().contains("too old"));

        assert_eq!(*writes.lock(), [upgraded.target]);
        assert_eq!(node.current(), upgraded);
    }
}
