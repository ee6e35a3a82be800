//! Cluster versions, which let two neighbouring releases run in one cluster.
//!
//! A build supports a range of cluster versions. It writes a format only when the cluster's active version includes
//! that format, so each node can return to the earlier build until an administrator finalizes the upgrade. Finalizing
//! has two phases:
//!
//! ```text
//!   PD raises `target` ──► every store syncs it to its data directory ──► PD raises `active` ──► new formats are written
//! ```
//!
//! So by the time a data directory holds a new format, builds that cannot read it refuse to start there.
//!
//! To add a format: raise [`LATEST`] unless it is still unreleased, add a [`Feature`], and check it before the first write.

use crate::wire::{Build, ClusterVersion, Store};

/// The oldest cluster version that this build supports.
pub const OLDEST: u32 = 1;
/// The newest cluster version that this build supports.
pub const LATEST: u32 = 4;

/// A data format or behaviour that older builds do not know, and that is therefore enabled by the cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Hash-sharded indexes, whose keys begin with a shard number.
    HashShardedIndexes,
    /// ALTER SYSTEM settings, stored in the catalog's record of SQL roles.
    SystemSettings,
    /// Privileges on namespaces of the public KV service. They are stored with the SQL roles in the catalog.
    NamespaceGrants,
    /// Collations of databases, columns and indexes, and index keys that hold collation sort keys.
    Collations,
    /// Exclusion constraints, and the index entries that find overlapping ranges.
    ExclusionConstraints,
    /// Approximate nearest-neighbour indexes that the stores search.
    VectorIndexes,
    /// Columns whose type is the row type of a table.
    RowTypeColumns,
    /// Casts, statistics objects, text search configurations and large objects.
    ExtendedObjects,
    /// The types `halfvec` and `ltree` of extensions.
    ExtensionTypes,
    /// The system column `xmin`, which each row stores as its first field.
    RowVersions,
    /// Foreign keys between columns of different types, other than among integers and among character strings.
    MixedForeignKeys,
    /// Change feeds, replication slots, subscriptions and scheduled backups with their change log.
    LogicalReplication,
    /// ALTER SYSTEM for settings other than those of logging and tracing.
    SystemDefaults,
    /// The data directory's record of synced files. A start relies on it only when no older build can have run.
    SyncLedger,
    /// Votes of replicas that wait for their first snapshot. An older build would forget such a vote.
    VoteWithoutData,
    /// Requests that save round trips between nodes: read barriers, read leases, lock leases and draws from sequences.
    FewRoundTrips,
    /// The kinds of jobs that show the progress of schema changes.
    SchemaJobs,
    /// Records that lock many keys at once, and the Raft operations on them.
    RunLocks,
    /// A table's expiration expression, and the jobs that delete its expired rows.
    RowLevelTtl,
    /// The dialect of PostgreSQL 18 in place of that of 15: its definitions, and its results of functions.
    Postgres18,
    /// The types of the extensions `postgis` and `cube`, the type `sparsevec`, and their indexes.
    SpatialAndSparseTypes,
    /// The scheduled jobs of the extension `pg_cron`.
    CronJobs,
    /// Transactions that PREPARE TRANSACTION has detached from their session.
    PreparedTransactions,
}

impl Feature {
    /// The first cluster version that has the feature.
    pub fn since(self) -> u32 {
        match self {
            Feature::HashShardedIndexes | Feature::SystemSettings | Feature::NamespaceGrants => 2,
            Feature::Collations
            | Feature::ExclusionConstraints
            | Feature::VectorIndexes
            | Feature::RowTypeColumns
            | Feature::ExtendedObjects
            | Feature::ExtensionTypes
            | Feature::RowVersions
            | Feature::MixedForeignKeys
            | Feature::SystemDefaults
            | Feature::SyncLedger
            | Feature::VoteWithoutData
            | Feature::FewRoundTrips
            | Feature::SchemaJobs
            | Feature::RunLocks
            | Feature::RowLevelTtl
            | Feature::LogicalReplication => 3,
            Feature::Postgres18
            | Feature::SpatialAndSparseTypes
            | Feature::CronJobs
            | Feature::PreparedTransactions => 4,
        }
    }

    /// The feature's name in error messages.
    pub fn name(self) -> &'static str {
        match self {
            Feature::HashShardedIndexes => "a hash-sharded index",
            Feature::SystemSettings | Feature::SystemDefaults => "ALTER SYSTEM for this setting",
            Feature::NamespaceGrants => "a grant on a KV namespace",
            Feature::Collations => "a collation",
            Feature::ExclusionConstraints => "an exclusion constraint",
            Feature::VectorIndexes => "a vector index",
            Feature::RowTypeColumns => "a column of a row type",
            Feature::ExtendedObjects => "this kind of object",
            Feature::ExtensionTypes | Feature::SpatialAndSparseTypes => "a type of this extension",
            Feature::SyncLedger => "the sync ledger",
            Feature::VoteWithoutData => "a vote of a replica without data",
            Feature::RunLocks => "a run lock",
            Feature::FewRoundTrips => "a request that saves round trips",
            Feature::SchemaJobs => "the job of a schema change",
            Feature::RowVersions => "the system column xmin",
            Feature::RowLevelTtl => "row-level TTL",
            Feature::Postgres18 => "a feature of PostgreSQL 16 to 18",
            Feature::CronJobs => "pg_cron",
            Feature::PreparedTransactions => "PREPARE TRANSACTION",
            Feature::MixedForeignKeys => "a foreign key between these types",
            Feature::LogicalReplication => "logical replication or a backup schedule",
        }
    }
}

impl ClusterVersion {
    /// Returns the state of a cluster that is at `version`, with no upgrade in progress. Version 0 is read as 1.
    pub fn at(version: u32) -> ClusterVersion {
        ClusterVersion { active: version.max(1), target: version.max(1) }
    }

    /// Returns the cluster version from a message, or version 1 if it has none, as with builds before release 0.1.
    pub fn or_first(version: Option<ClusterVersion>) -> ClusterVersion {
        version.unwrap_or_default().merge(ClusterVersion::at(1))
    }

    /// Combines two observations of one cluster's version into the more recent one.
    pub fn merge(self, other: ClusterVersion) -> ClusterVersion {
        let active = self.active.max(other.active);
        ClusterVersion { active, target: self.target.max(other.target).max(active) }
    }

    /// Checks that another node is new enough for this cluster. `max_version` is the highest cluster version that its
    /// build supports; 0 is read as 1.
    ///
    /// Builds before release 0.1 do not check this themselves, so other nodes must refuse them votes, log entries and
    /// catalog leases.
    pub fn check_peer(self, max_version: u32) -> Result<(), String> {
        if max_version.max(1) >= self.target {
            Ok(())
        } else {
            Err(format!("the sender's build is too old for cluster version {}", self.target))
        }
    }

    /// Returns whether the active cluster version allows nodes to use `feature`.
    pub fn allows(self, feature: Feature) -> bool {
        self.active >= feature.since()
    }

    /// Returns whether `feature` is allowed, or an upgrade that allows it can no longer be undone. Every node has seen
    /// this before any node sees [`ClusterVersion::allows`].
    pub fn targets(self, feature: Feature) -> bool {
        self.target >= feature.since()
    }
}

impl Build {
    /// The build of this program.
    pub fn current() -> Build {
        Build { release: env!("CARGO_PKG_VERSION").to_owned(), min_version: OLDEST, max_version: LATEST }
    }

    /// Checks that this build can run in a cluster at `version`. The error tells the administrator what to do.
    pub fn check(&self, version: ClusterVersion) -> Result<(), String> {
        let Build { release, min_version, max_version } = self;
        let supports = format!("release {release} supports cluster versions {min_version} to {max_version}");
        if *max_version < version.target {
            return Err(format!(
                "this build is too old: {supports}, and the cluster is at version {}. Start a newer release; a finalized \
                 upgrade cannot be undone",
                version.target
            ));
        }
        if *min_version > version.active {
            return Err(format!(
                "this build is too new: {supports}, and the cluster is at version {}. Upgrade one release at a time, and \
                 run `flaredb ctl cluster finalize-upgrade` after each",
                version.active
            ));
        }
        Ok(())
    }
}

impl Store {
    /// Returns the software version that the store last reported. If it reported none, returns one that supports only
    /// cluster version 1.
    pub fn reported_build(&self) -> Build {
        self.build.clone().unwrap_or(Build { release: "0.0.0".to_owned(), min_version: 1, max_version: 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_needs_both_the_active_version_and_the_target() {
        let build = |min_version, max_version| Build { release: "x".to_owned(), min_version, max_version };
        let finalizing = ClusterVersion { active: 1, target: 2 };
        assert_eq!(build(1, 2).check(finalizing), Ok(()));
        assert!(build(1, 1).check(finalizing).unwrap_err().contains("too old"));
        assert!(build(2, 3).check(finalizing).unwrap_err().contains("too new"));
        assert_eq!(build(2, 3).check(ClusterVersion::at(2)), Ok(()));
        assert!(!finalizing.allows(Feature::NamespaceGrants) && ClusterVersion::at(2).allows(Feature::NamespaceGrants));
    }

    #[test]
    fn a_stale_message_does_not_lower_the_version() {
        assert_eq!(ClusterVersion::or_first(None), ClusterVersion::at(1));
        assert_eq!(ClusterVersion::at(2).merge(ClusterVersion { active: 1, target: 2 }), ClusterVersion::at(2));
    }
}
