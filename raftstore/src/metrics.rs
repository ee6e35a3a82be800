//! A store's Prometheus metrics. The handle and the I/O threads update them; the pure state machines do not.
//!
//! Counters and histograms are atomics, so updating them never blocks. Gauges of current state (leaders, queues) are
//! computed from the replicas' views on each scrape ([`crate::StoreHandle::metrics`]). Regions are labelled by class
//! and not by id, because a store may hold 10,000.

use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    core::Collector, proto::MetricFamily,
};
use proto::{PD_REGION, RegionId, StoreId, wire::SnapshotCounts};

/// Histogram buckets for durations, in seconds, from 0.1 ms to 10 s.
const DURATION_BUCKETS: &[f64] =
    &[1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 1e-2, 2.5e-2, 5e-2, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];
/// Histogram buckets for numbers of regions.
const REGION_COUNT_BUCKETS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 1024.0];
/// Histogram buckets for sizes in bytes, from an empty log entry to a full batch of Raft messages.
const SIZE_BUCKETS: &[f64] = &[256.0, 1024.0, 4096.0, 16_384.0, 65_536.0, 262_144.0, 1_048_576.0, 4_194_304.0];

/// The region classes: `meta` for region 1 (PD's), `user` for all others.
const META_OR_USER_LABELS: [&str; 2] = ["meta", "user"];

fn meta_or_user_label_index(region: RegionId) -> usize {
    usize::from(region != PD_REGION)
}

/// The Raft proposal metrics of one class of regions: either PD's region, or all user regions.
pub(crate) struct ProposalMetrics {
    pub(crate) applied_total: IntCounter,
    pub(crate) refused_total: IntCounter,
    pub(crate) unknown_outcome_total: IntCounter,
    /// The time from a proposal until it is applied on the leader.
    pub(crate) latency_seconds: Histogram,
}

/// The metrics of snapshot transfers in one direction.
pub(crate) struct SnapshotTransferMetrics {
    pub(crate) in_progress: IntGauge,
    pub(crate) succeeded_total: IntCounter,
    pub(crate) failed_total: IntCounter,
    pub(crate) bytes_total: IntCounter,
}

/// The gauges that are computed from the replicas on each scrape.
struct ReplicaGauges {
    replica_count: IntGaugeVec,
    leader_count: IntGaugeVec,
    hibernating_count: IntGaugeVec,
    unapplied_entries: IntGaugeVec,
    store_queue_lengths: IntGaugeVec,
}

/// The counters of one store.
pub struct Metrics {
    registry: Registry,
    proposals: [ProposalMetrics; 2],
    pub(crate) log_write_seconds: Histogram,
    pub(crate) regions_per_log_write: Histogram,
    pub(crate) log_write_bytes: Histogram,
    pub(crate) disk_slow_score: IntGauge,
    pub(crate) flush_debt: IntGauge,
    pub(crate) compaction_debt: IntGauge,
    pub(crate) apply_debt: IntGauge,
    pub(crate) disk_space_level: IntGauge,
    pub(crate) apply_seconds: Histogram,
    pub(crate) applied_entries: [IntCounter; 2],
    pub(crate) snapshots_sent: SnapshotTransferMetrics,
    pub(crate) snapshots_received: SnapshotTransferMetrics,
    replica_gauges: ReplicaGauges,
    pub(crate) proposal_traces: crate::trace::TracedProposals,
}

/// The facts about one replica that go into the gauges.
pub(crate) struct ReplicaGaugeSample {
    pub(crate) region: RegionId,
    pub(crate) is_leader: bool,
    pub(crate) is_hibernating: bool,
    /// Entries that are known to be committed and not applied.
    pub(crate) unapplied_entries: u64,
}

impl Metrics {
    pub(crate) fn new(store: StoreId) -> Metrics {
        let labels = [("store".to_string(), store.0.to_string())].into();
        let registry = Registry::new_custom(None, Some(labels)).expect("a label that is valid");
        let factory = MetricFactory(&registry);

        let proposals = factory.counter_vec("proposals_total", "Proposals by outcome.", &["class", "outcome"]);
        let seconds = factory.histogram_vec(
            "propose_seconds",
            "From a proposal to its effect on the leader: log, quorum, apply.",
            DURATION_BUCKETS,
        );
        let proposal_metrics = |class| ProposalMetrics {
            applied_total: proposals.with_label_values(&[class, "applied"]),
            refused_total: proposals.with_label_values(&[class, "refused"]),
            unknown_outcome_total: proposals.with_label_values(&[class, "unknown"]),
            latency_seconds: seconds.with_label_values(&[class]),
        };

        let entries = factory.counter_vec("applied_entries_total", "Entries applied by this store.", &["class"]);
        let running = factory.gauge_vec("snapshots_running", "Transfers under way.", &["direction"]);
        let ended = factory.counter_vec("snapshots_total", "Transfers that have ended.", &["direction", "outcome"]);
        let bytes = factory.counter_vec("snapshot_bytes_total", "Bytes of whole transfers.", &["direction"]);
        let transfers = |direction| SnapshotTransferMetrics {
            in_progress: running.with_label_values(&[direction]),
            succeeded_total: ended.with_label_values(&[direction, "done"]),
            failed_total: ended.with_label_values(&[direction, "failed"]),
            bytes_total: bytes.with_label_values(&[direction]),
        };

        Metrics {
            proposals: META_OR_USER_LABELS.map(proposal_metrics),
            log_write_seconds: factory.histogram(
                "log_write_seconds",
                "One write of the Raft log, with its sync.",
                DURATION_BUCKETS,
            ),
            regions_per_log_write: factory.histogram(
                "log_write_regions",
                "Regions in one write of the Raft log.",
                REGION_COUNT_BUCKETS,
            ),
            log_write_bytes: factory.histogram(
                "log_write_bytes",
                "Bytes of entries in one write of the Raft log.",
                SIZE_BUCKETS,
            ),
            disk_slow_score: factory
                .gauge("slow_score", "How slow the log or the state engine is, 0 to 100; from 50 on others lead."),
            compaction_debt: factory
                .gauge("compaction_debt", "How far compaction is behind, 0 to 175; above 0 writes are delayed."),
            flush_debt: factory.gauge("flush_debt", "How far flushes are behind, on the scale of compaction_debt."),
            apply_debt: factory.gauge("apply_debt", "How far applying is behind, on the scale of compaction_debt."),
            disk_space_level: factory.gauge(
                "disk_room",
                "0: enough. 1: below the reserve, others lead. 2: below half of it. 3: nothing is appended.",
            ),
            apply_seconds: factory.histogram(
                "apply_seconds",
                "One round of applying, of all regions with work.",
                DURATION_BUCKETS,
            ),
            applied_entries: META_OR_USER_LABELS.map(|class| entries.with_label_values(&[class])),
            snapshots_sent: transfers("sent"),
            snapshots_received: transfers("received"),
            replica_gauges: ReplicaGauges {
                replica_count: factory.gauge_vec("regions", "Replicas on this store.", &["class"]),
                leader_count: factory.gauge_vec("region_leaders", "Regions this store leads.", &["class"]),
                hibernating_count: factory.gauge_vec("regions_hibernating", "Replicas that sleep.", &["class"]),
                unapplied_entries: factory.gauge_vec("unapplied_entries", "Committed and not yet applied.", &["class"]),
                store_queue_lengths: factory.gauge_vec("queue_length", "What waits in the store.", &["queue"]),
            },
            registry,
            proposal_traces: Default::default(),
        }
    }

    /// Returns the proposal metrics for the region's class: PD's region, or any other.
    pub(crate) fn proposal_metrics(&self, region: RegionId) -> &ProposalMetrics {
        &self.proposals[meta_or_user_label_index(region)]
    }

    pub(crate) fn count_applied_entries(&self, region: RegionId, entries: usize) {
        self.applied_entries[meta_or_user_label_index(region)].inc_by(entries as u64);
    }

    /// Sets the gauges from the current replicas and the named queue lengths.
    pub(crate) fn update_gauges(&self, replicas: &[ReplicaGaugeSample], queues: &[(&str, usize)]) {
        let ReplicaGauges {
            replica_count: all,
            leader_count: leaders,
            hibernating_count: hibernating,
            unapplied_entries: unapplied,
            store_queue_lengths: lengths,
        } = &self.replica_gauges;
        for (class_index, name) in META_OR_USER_LABELS.iter().enumerate() {
            let samples = || replicas.iter().filter(|replica| meta_or_user_label_index(replica.region) == class_index);
            let set = |gauge: &IntGaugeVec, value: u64| gauge.with_label_values(&[name]).set(value as i64);
            set(all, samples().count() as u64);
            set(leaders, samples().filter(|replica| replica.is_leader).count() as u64);
            set(hibernating, samples().filter(|replica| replica.is_hibernating).count() as u64);
            set(unapplied, samples().map(|replica| replica.unapplied_entries).sum());
        }

        for (name, length) in queues {
            lengths.with_label_values(&[name]).set(*length as i64);
        }
    }

    /// Returns all metric families, sorted by name.
    pub fn gather(&self) -> Vec<MetricFamily> {
        self.registry.gather()
    }

    /// Returns the counts of snapshots sent and received.
    pub fn snapshots(&self) -> SnapshotCounts {
        let Metrics { snapshots_sent: sent, snapshots_received: received, .. } = self;
        let running = |transfers: &SnapshotTransferMetrics| transfers.in_progress.get().max(0) as u64;
        SnapshotCounts {
            sending: running(sent),
            receiving: running(received),
            sent: sent.succeeded_total.get(),
            received: received.succeeded_total.get(),
            bytes: sent.bytes_total.get() + received.bytes_total.get(),
        }
    }
}

impl SnapshotTransferMetrics {
    /// Counts the start of a snapshot transfer.
    pub(crate) fn record_start(&self) {
        self.in_progress.inc();
    }

    /// Counts the end of a snapshot transfer. `bytes` is its size if it succeeded, and `None` if it failed.
    pub(crate) fn record_end(&self, bytes: Option<u64>) {
        self.in_progress.dec();
        match bytes {
            Some(bytes) => {
                self.succeeded_total.inc();
                self.bytes_total.inc_by(bytes);
            }
            None => self.failed_total.inc(),
        }
    }
}

/// Creates and registers metrics. Registration cannot fail, because each name is a unique constant of this file.
struct MetricFactory<'a>(&'a Registry);

impl MetricFactory<'_> {
    fn register<C: Collector + Clone + 'static>(&self, result: prometheus::Result<C>) -> C {
        let metric = result.expect("a name that is valid");
        self.0.register(Box::new(metric.clone())).expect("a name that is there once");
        metric
    }

    fn counter_vec(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.register(IntCounterVec::new(metric_options(name, help), labels))
    }

    fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.register(IntGauge::with_opts(metric_options(name, help)))
    }

    fn gauge_vec(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.register(IntGaugeVec::new(metric_options(name, help), labels))
    }

    fn histogram_vec(&self, name: &str, help: &str, buckets: &[f64]) -> HistogramVec {
        let opts = HistogramOpts::from(metric_options(name, help)).buckets(buckets.to_vec());
        self.register(HistogramVec::new(opts, &["class"]))
    }

    fn histogram(&self, name: &str, help: &str, buckets: &[f64]) -> Histogram {
        let opts = HistogramOpts::from(metric_options(name, help)).buckets(buckets.to_vec());
        self.register(Histogram::with_opts(opts))
    }
}

fn metric_options(name: &str, help: &str) -> Opts {
    Opts::new(format!("flaredb_store_{name}"), help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_counted_by_class_and_transfers_by_outcome() {
        let metrics = Metrics::new(StoreId(3));
        let counted = |region, leads| ReplicaGaugeSample {
            region: RegionId(region),
            is_leader: leads,
            is_hibernating: !leads,
            unapplied_entries: 2,
        };
        metrics.update_gauges(&[counted(1, true), counted(5, true), counted(6, false)], &[("requests", 7)]);
        metrics.proposal_metrics(RegionId(9)).applied_total.inc();
        metrics.snapshots_sent.record_start();
        metrics.snapshots_sent.record_end(Some(100));
        metrics.snapshots_sent.record_start();
        metrics.snapshots_sent.record_end(None);
        metrics.snapshots_received.record_start();

        let counts = SnapshotCounts { receiving: 1, sent: 1, bytes: 100, ..SnapshotCounts::default() };
        assert_eq!(metrics.snapshots(), counts);
        let text = prometheus::TextEncoder::new().encode_to_string(&metrics.gather()).expect("text");
        for line in [
            "flaredb_store_regions{class=\"user\",store=\"3\"} 2",
            "flaredb_store_region_leaders{class=\"meta\",store=\"3\"} 1",
            "flaredb_store_regions_hibernating{class=\"user\",store=\"3\"} 1",
            "flaredb_store_unapplied_entries{class=\"user\",store=\"3\"} 4",
            "flaredb_store_queue_length{queue=\"requests\",store=\"3\"} 7",
            "flaredb_store_proposals_total{class=\"user\",outcome=\"applied\",store=\"3\"} 1",
            "flaredb_store_snapshots_total{direction=\"sent\",outcome=\"failed\",store=\"3\"} 1",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }
}
