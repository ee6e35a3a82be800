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
//! Release 0.2 has version 8. The new formats of a release share one version, [`LATEST`]. Each has a [`Feature`] that is
//! checked before the first write.

use crate::wire::{Build, ClusterVersion, Store};

/// The oldest cluster version that this build supports.
pub const OLDEST: u32 = 8;
/// The newest cluster version that this build supports.
pub const LATEST: u32 = 9;

/// A data format or behaviour that older builds do not know, and that is therefore enabled by the cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The records of the settings that the whole cluster agrees on.
    ClusterSettings,
    /// Storage that is placed by its table's constraints before a commit publishes it.
    PlacedStorage,
    /// Nodes without certificates demand a secret of each other. Those of version 8 send none.
    PortSecret,
    /// A password that does not make a trusting node ask the other roles for theirs.
    PasswordUnderTrust,
    /// The privilege to read the past, and what is recorded to decide who may read it.
    PastPrivilege,
    /// A branch's service safe point that names its tables.
    TableClaims,
    /// Each gateway tells when its transactions with an id have ended. Those of version 8 tell only which ones run.
    XidLogs,
    /// The extension `unaccent` with the rules of PostgreSQL 18.
    UnaccentRules,
    /// A database that takes the cases of letters from its locale provider everywhere.
    ProviderCases,
    /// A stored definition that names the fields of a whole row.
    NamedRows,
    /// A backup's manifest that says whether its cluster is encrypted.
    EncryptedSource,
    /// A branch whose rows are in backups before it is filled.
    BackedUpBranches,
    /// Prepared transactions in backups and in the change log, and the copy of their locks that this needs.
    LoggedPrepares,
    /// A database whose cron jobs and row-level TTL are paused.
    PausedJobs,
    /// The operations and holds of administrators among PD's durable records.
    StoredOperations,
    /// The stop leases among PD's durable records.
    StopLeases,
    /// The option `proxy` of a login rule.
    ProxyRules,
    /// The records of durable jobs.
    DurableJobs,
    /// Storage that returns to the catalog after its drop, and the mark of a dropped note that rules this out.
    Flashback,
    /// The stored history of waits.
    WaitHistory,
}

impl Feature {
    /// The first cluster version that has the feature.
    pub fn since(self) -> u32 {
        match self {
            Feature::ClusterSettings
            | Feature::PlacedStorage
            | Feature::PortSecret
            | Feature::PasswordUnderTrust
            | Feature::PastPrivilege
            | Feature::TableClaims
            | Feature::XidLogs
            | Feature::NamedRows
            | Feature::ProxyRules
            | Feature::DurableJobs
            | Feature::Flashback
            | Feature::WaitHistory
            | Feature::PausedJobs
            | Feature::StoredOperations
            | Feature::StopLeases
            | Feature::EncryptedSource
            | Feature::BackedUpBranches
            | Feature::LoggedPrepares
            | Feature::ProviderCases
            | Feature::UnaccentRules => 9,
        }
    }

    /// The feature's name in error messages.
    pub fn name(self) -> &'static str {
        match self {
            Feature::ClusterSettings => "a setting of the cluster",
            Feature::PlacedStorage => "placing new storage",
            Feature::ProxyRules => "the option proxy of a login rule",
            Feature::DurableJobs => "pausing, resuming or cancelling a job",
            Feature::Flashback => "FLASHBACK",
            Feature::WaitHistory => "the history of waits",
            Feature::PortSecret => "a secret between nodes",
            Feature::PasswordUnderTrust => "a password before that of a superuser",
            Feature::PastPrivilege => "the privilege to read the past",
            Feature::TableClaims => "keeping the past of single tables",
            Feature::XidLogs => "logs of transaction ids",
            Feature::UnaccentRules => "creating or updating the extension unaccent",
            Feature::NamedRows => "keeping the fields of a whole row in a stored query",
            Feature::ProviderCases => "the cases of a locale provider",
            Feature::EncryptedSource => "marking the backups of an encrypted cluster",
            Feature::BackedUpBranches => "backups of unfilled branches",
            Feature::LoggedPrepares => "prepared transactions in backups",
            Feature::PausedJobs => "pausing the jobs of a database",
            Feature::StoredOperations => "operations that outlast a change of PD",
            Feature::StopLeases => "reservations of stops that outlast a change of PD",
        }
    }
}

impl ClusterVersion {
    /// Returns the state of a cluster that is at `version`, with no upgrade in progress.
    pub fn at(version: u32) -> ClusterVersion {
        ClusterVersion { active: version, target: version }
    }

    /// Combines two observations of one cluster's version into the more recent one.
    pub fn merge(self, other: ClusterVersion) -> ClusterVersion {
        let active = self.active.max(other.active);
        ClusterVersion { active, target: self.target.max(other.target).max(active) }
    }

    /// Checks that another node is new enough for this cluster. `max_version` is the highest cluster version that its
    /// build supports.
    ///
    /// An old node that was away while the upgrade was finalized does not know the new version yet. So other nodes must
    /// refuse it votes, log entries and catalog leases.
    pub fn check_peer(self, max_version: u32) -> Result<(), String> {
        if max_version >= self.target {
            Ok(())
        } else {
            Err(format!("the sender's build is too old for cluster version {}", self.target))
        }
    }

    /// Returns whether the active cluster version allows nodes to use `feature`.
    pub fn allows(self, feature: Feature) -> bool {
        self.active >= feature.since()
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
        if version.active < OLDEST {
            return Err(format!(
                "this build is too new: {supports}, and the cluster is at version {}, from which there is no upgrade. \
                 Start the old binary, dump each database with pg_dump, and load the dumps into a new cluster",
                version.active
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
    /// Returns the software version that the store last reported. Before its first report, that is one without a
    /// release, which supports no cluster version.
    pub fn reported_build(&self) -> Build {
        self.build.clone().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FINALIZING: ClusterVersion = ClusterVersion { active: OLDEST, target: LATEST };

    #[test]
    fn a_build_needs_both_the_active_version_and_the_target() {
        let build = |min_version, max_version| Build { release: "x".to_owned(), min_version, max_version };
        assert_eq!(build(OLDEST, LATEST).check(FINALIZING), Ok(()));
        assert!(build(OLDEST, OLDEST).check(FINALIZING).unwrap_err().contains("too old"));

        let newest = build(LATEST, LATEST);
        assert!(newest.check(FINALIZING).unwrap_err().contains("one release at a time"));
        assert_eq!(newest.check(ClusterVersion::at(LATEST)), Ok(()));
    }

    #[test]
    fn a_feature_waits_for_the_active_version() {
        assert!(!FINALIZING.allows(Feature::UnaccentRules));
        assert!(ClusterVersion::at(LATEST).allows(Feature::UnaccentRules));
    }

    #[test]
    fn a_cluster_below_the_oldest_version_is_told_to_dump() {
        let refusal = Build::current().check(ClusterVersion::at(OLDEST - 1)).unwrap_err();
        assert!(refusal.contains("pg_dump"), "{refusal}");
    }

    #[test]
    fn a_stale_message_does_not_lower_the_version() {
        let finalized = ClusterVersion::at(LATEST);
        assert_eq!(finalized.merge(FINALIZING), finalized);
    }
}
