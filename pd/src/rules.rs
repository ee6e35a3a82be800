//! PD's configuration: replica count, size and load thresholds, timeouts, and concurrency limits.

use std::collections::BTreeSet;

use proto::settings::ClusterSettings;

use crate::scheduler;

/// The number of label levels of a store: region, zone, rack, host.
pub const LABEL_LEVELS: usize = 4;

/// The cluster's scheduling configuration. Nodes start with the defaults, and PD applies the cluster's settings.
#[derive(Clone, Debug, PartialEq)]
pub struct Rules {
    /// The number of voters of a region whose placement policy names none, provided there are enough stores.
    pub replicas: usize,
    /// The names of the store labels that define failure domains, widest first (such as zone, then rack). A region's
    /// replicas are spread over different values of these labels.
    pub spread_over: [String; LABEL_LEVELS],
    /// A store that is silent for longer than this is down, and its replicas are recreated elsewhere.
    pub down_after_ms: u64,
    /// A region larger than this many bytes is split.
    pub split_bytes: u64,
    /// A region with a higher load (see [`crate::cluster::Load::score`]) is split.
    pub split_load: u64,
    /// Two idle neighbours whose total size is below this are merged; 0 disables automatic merges. It is well below
    /// `split_bytes`, so that a merged region is far from the next split.
    pub merge_bytes: u64,
    /// The minimum time between a region's last split or merge and its next merge, in ms. A region that is still empty
    /// may have just been split off for a bulk load.
    pub merge_after_ms: u64,
    /// Schedulers that are switched off.
    pub disabled: BTreeSet<String>,
    /// The limits on how many region changes (operators) PD runs at once.
    pub limits: Limits,
    /// The garbage collection settings.
    pub gc: GcRules,
}

/// Settings for the garbage collection of old MVCC versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GcRules {
    /// How long a version is kept after it is overwritten, in ms. Reads can go this far into the past.
    pub retention_ms: u64,
    /// The interval between advances of the GC safe point, in ms. Each advance checks every region for old locks.
    pub every_ms: u64,
    /// How long a node that has stopped reporting to PD still holds back the GC safe point, in ms. It must exceed
    /// [`COMMIT_MEMORY_MS`], because the node may still need to look up whether one of its commits succeeded.
    pub silent_ms: u64,
    /// How long a GC safe point from PD stays valid on a store, in ms. This lease is long enough to survive a PD
    /// fail-over. It must be the same on every node, because a new PD waits this long for its predecessor's leases to
    /// expire.
    pub lease_ms: u64,
    /// How long an open transaction may delay garbage collection, in ms. After that its reads are refused.
    pub hold_max_ms: u64,
}

/// How long garbage collection must keep the evidence that a transaction committed, in ms. A client that lost the
/// response to its commit keeps asking for the outcome for nearly this long.
pub const COMMIT_MEMORY_MS: u64 = 24_000;
/// The default time for which old row versions are kept. An hour lets a user notice and undo a
/// mistake, while frequently updated rows do not pile up too many versions.
pub const GC_RETENTION_MS: u64 = 60 * 60 * 1_000;
/// The GC safe point advances this many times per retention period. That is deliberately rare, because each advance
/// checks every region for old locks, which can wake hibernating regions.
pub const GC_EVERY_PART: u64 = 2;

impl GcRules {
    /// Returns settings with this retention, a matching safe point interval, and defaults for the rest.
    pub fn with_retention(retention_ms: u64) -> GcRules {
        let rules = GcRules {
            retention_ms: 0,
            every_ms: 0,
            silent_ms: COMMIT_MEMORY_MS + 6_000,
            lease_ms: 8_000,
            hold_max_ms: 24 * 60 * 60 * 1_000,
        };
        rules.retaining(retention_ms)
    }

    /// Returns these settings with another retention, and a matching safe point interval.
    pub fn retaining(self, retention_ms: u64) -> GcRules {
        GcRules { retention_ms, every_ms: (retention_ms / GC_EVERY_PART).clamp(1_000, 600_000), ..self }
    }
}

impl Default for GcRules {
    fn default() -> Self {
        GcRules::with_retention(GC_RETENTION_MS)
    }
}

/// Limits on concurrent operators (PD's region changes), which compete with client requests for the stores' resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of replicas being added to one store at once. Each needs a snapshot to be received and
    /// ingested.
    pub arriving_per_store: usize,
    /// The maximum number of replicas being moved off one store at once. Each move may require that store to build a
    /// snapshot. The limit does not apply to a store that is down, which takes no part in the moves.
    pub leaving_per_store: usize,
    /// The maximum number of concurrent leader transfers to or from one store. Each leaves a region briefly without a
    /// leader lease.
    pub leaders_per_store: usize,
    /// The maximum number of concurrent splits and merges in the cluster. Each invalidates routes that clients have
    /// cached.
    pub borders: usize,
    /// The maximum number of running operators in the cluster, which bounds PD's memory and the damage of bad planning.
    /// An administrator's requests are exempt.
    pub operators: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { arriving_per_store: 4, leaving_per_store: 4, leaders_per_store: 16, borders: 8, operators: 512 }
    }
}

/// The default of `Rules::down_after_ms`: longer than any reboot of a machine.
pub const DOWN_AFTER_MS: u64 = 30 * 60 * 1_000;
/// The default region size limit. A snapshot of it takes about a second, and a terabyte is about 10,000 regions.
pub const SPLIT_BYTES: u64 = 96 << 20;
/// The default request load at which a region is split: roughly what one region's Raft log can sustain on small
/// machines.
pub const SPLIT_LOAD: u64 = 20_000;
/// `merge_bytes` defaults to `split_bytes` divided by this, so that a merged region is far from the next split.
pub const MERGE_PART: u64 = 5;
/// The default of `Rules::merge_after_ms`. It is long enough for a bulk load to fill the regions that were split for
/// it, or for a load peak to recur.
pub const MERGE_AFTER_MS: u64 = 60 * 60 * 1_000;

impl Default for Rules {
    fn default() -> Self {
        Rules {
            replicas: 3,
            spread_over: ["region", "zone", "rack", "host"].map(String::from),
            down_after_ms: DOWN_AFTER_MS,
            split_bytes: SPLIT_BYTES,
            split_load: SPLIT_LOAD,
            merge_bytes: SPLIT_BYTES / MERGE_PART,
            merge_after_ms: MERGE_AFTER_MS,
            disabled: BTreeSet::new(),
            limits: Limits::default(),
            gc: GcRules::default(),
        }
    }
}

impl Rules {
    /// Returns those of the rules that are settings of the cluster.
    pub fn settings(&self) -> ClusterSettings {
        ClusterSettings {
            gc_retention_ms: Some(self.gc.retention_ms),
            down_after_ms: Some(self.down_after_ms),
            split_bytes: Some(self.split_bytes),
            ..ClusterSettings::default()
        }
    }

    /// Returns whether the scheduler is enabled.
    pub fn has(&self, scheduler: &scheduler::Scheduler) -> bool {
        !self.disabled.contains(scheduler.name)
    }
}
