//! `/metrics`: the metrics of the process, its store and, if this node is PD, of PD, in Prometheus' text format.
//!
//! Counters live in the components that update them. Each scrape copies the plain counters and gauges into a temporary
//! Prometheus registry. Other metrics come from existing registries; raft-engine uses the process-wide one.

use std::sync::atomic::{AtomicU64, Ordering};

use console_api::replication_status;
use platform::tls::expiry::{Expiry, Urgency};
use prometheus::{Counter, GaugeVec, IntCounterVec, IntGaugeVec, Opts, Registry, TextEncoder, core::Collector};
use proto::wire::StoreState;
use web_console::replication::{ReplicationStatus, SLOT_STATES, SUBSCRIPTION_STATES};

use crate::{process::Server, storage::Storage};

/// Renders the metrics of a node. PD's node adds those of the cluster's replication and backups, if it can read them.
pub async fn scrape(server: &Server) -> String {
    let scrape = ScrapeRegistry::default();
    if let Some(gateway) = server.sql_listener.gateway().filter(|_| server.node.pd_counts().is_some()) {
        match replication_status::fetch(gateway).await {
            Ok(status) => add_replication_metrics(&scrape, &status),
            Err(error) => tracing::debug!(%error, "the metrics of replication are left out"),
        }
    }
    render(scrape, server)
}

/// Renders the metrics that a node has without asking others.
pub fn exposition(server: &Server) -> String {
    render(ScrapeRegistry::default(), server)
}

/// Renders the metrics of `flaredb proxy`.
pub(crate) fn proxy_exposition(proxy: &sql_port::proxy::Proxy, expiries: &[Expiry]) -> String {
    let scrape = ScrapeRegistry::default();
    add_certificate_metrics(&scrape, expiries);

    let counters = &proxy.counters;
    scrape.gauge("proxy_sessions", "Clients of the proxy.", proxy.hosts.open_sessions() as u64);
    scrape.counter("proxy_connections_total", "Connections that were accepted.", load(&counters.connections));
    let help = "Connections that the proxy itself has refused.";
    scrape.counter("proxy_connections_refused_total", help, load(&counters.refused_connections));
    scrape.counter("proxy_session_moves_total", "Moves of sessions between nodes.", load(&counters.moves));
    let help = "Sessions that ended because their node died or fell silent.";
    scrape.counter("proxy_sessions_lost_total", help, load(&counters.lost_sessions));

    let hosts = proxy.hosts.members();
    let labelled = || hosts.iter().map(|host| (vec![host.address.as_str()], host));
    let ready = Vec::from_iter(labelled().map(|(node, host)| (node, u64::from(host.obstacle().is_none()))));
    scrape.gauges("proxy_node_ready", "1 while a node answers and takes sessions.", &["node"], &ready);
    let sessions = Vec::from_iter(labelled().map(|(node, host)| (node, host.sessions() as u64)));
    scrape.gauges("proxy_node_sessions", "Clients whose sessions run on a node.", &["node"], &sessions);

    TextEncoder::new().encode_to_string(&scrape.0.gather()).unwrap_or_default()
}

fn render(scrape: ScrapeRegistry, server: &Server) -> String {
    add_process_metrics(&scrape, server);
    add_certificate_metrics(&scrape, &server.certificates().expiries());
    add_task_metrics(&scrape, &server.tasks.standing().statuses());
    add_job_metrics(&scrape, server);
    add_statement_metrics(&scrape, server);
    add_shortcut_metrics(&scrape, server);
    add_storage_metrics(&scrape, server);
    add_link_metrics(&scrape, &server.node.links());
    add_damage_metrics(&scrape, server);
    if let Some(counts) = server.node.pd_counts() {
        add_pd_metrics(&scrape, &counts);
    }
    if let Some(pd) = server.node.try_pd_client() {
        add_clock_metrics(&scrape, &pd);
    }
    if let Some(counts) = server.node.verify_counts() {
        add_verify_metrics(&scrape, &counts);
    }
    if let Some(counts) = server.node.gc_counts() {
        add_gc_metrics(&scrape, &counts);
    }
    if let Some(counts) = server.node.past_reads() {
        add_follower_read_metrics(&scrape, counts);
    }

    let mut families = scrape.0.gather();
    families.extend(server.sql_listener.counters().statement_seconds.collect());
    if server.node.store().is_some() {
        families.extend(server.node.store_handle().metrics().gather());
    }
    families.extend(prometheus::gather().into_iter().map(|mut family| {
        // Rename raft-engine's gauges that end in `_count`, because Prometheus reserves that suffix for histograms.
        if let Some(counted) = family.get_name().strip_suffix("_count") {
            family.set_name(format!("{counted}s").replace("entrys", "entries"));
        }
        family
    }));

    TextEncoder::new().encode_to_string(&families).unwrap_or_else(|error| {
        tracing::error!(%error, "the metrics cannot be written");
        String::new()
    })
}

fn add_process_metrics(scrape: &ScrapeRegistry, server: &Server) {
    let counters = server.sql_listener.counters();
    scrape.gauge("up", "1 when /readyz says that the node serves.", server.readiness().is_ok().into());
    scrape.gauge("memory_limit_bytes", "The value of --memory.", server.settings.memory.bytes() as u64);
    let resident_bytes = platform::memory::ResidentMemory::now().anonymous_bytes as u64;
    scrape.gauge("memory_resident_bytes", "Resident memory of the process, without files.", resident_bytes);

    let service = server.node.kv_service();
    let cached = |bytes: fn(&kv::Service) -> usize| service.map_or(0, bytes) as u64;
    scrape.gauge("column_block_bytes", "Memory of the column blocks.", cached(kv::Service::block_bytes));
    scrape.gauge("vector_graph_bytes", "Memory of the graphs of vector indexes.", cached(kv::Service::graph_bytes));
    scrape.gauge("row_cache_bytes", "Memory of the row cache.", cached(kv::Service::row_cache_bytes));

    let help = "Time by which writes were delayed because compaction or a follower was behind.";
    scrape.counter("write_delay_milliseconds_total", help, service.map_or(0, kv::Service::write_delay_ms));

    scrape.gauge("sql_sessions", "Open sessions.", server.sql_listener.open_sessions() as u64);
    scrape.counter("sql_connections_total", "Connections accepted.", load(&counters.connections));
    scrape.counter("sql_statements_total", "Query and Execute messages.", load(&counters.statements));
    scrape.counter("sql_errors_total", "Statements that failed.", load(&counters.errors));
    scrape.counter("raft_messages_dropped_total", "Raft messages that found no room.", server.streams.dropped());
    scrape.gauge("background_tasks", "Background tasks that run.", server.tasks.len() as u64);
}

fn add_certificate_metrics(scrape: &ScrapeRegistry, expiries: &[Expiry]) {
    let ends = Vec::from_iter(expiries.iter().map(|expiry| (vec![expiry.kind.name()], expiry.not_after)));
    scrape.gauges("certificate_expiry_timestamp_seconds", "When a certificate expires.", &["certificate"], &ends);

    let is_due = |expiry: &Expiry| u64::from(expiry.urgency != Urgency::Valid);
    let warnings = Vec::from_iter(expiries.iter().map(|expiry| (vec![expiry.kind.name()], is_due(expiry))));
    let help = "1 if a certificate expires soon or has expired.";
    scrape.gauges("certificate_expiry_warning", help, &["certificate"], &warnings);
}

fn add_task_metrics(scrape: &ScrapeRegistry, tasks: &[kv::supervisor::TaskStatus]) {
    let failures = Vec::from_iter(tasks.iter().map(|task| (vec![task.name], task.failures)));
    scrape.counters("task_failures_total", "Panics of a standing task, or of its jobs.", &["task"], &failures);

    let failing = Vec::from_iter(tasks.iter().map(|task| (vec![task.name], u64::from(task.is_failing()))));
    scrape.gauges("task_failing", "1 if a standing task has failed within the last minute.", &["task"], &failing);
}

fn add_job_metrics(scrape: &ScrapeRegistry, server: &Server) {
    scrape.counter("cron_failed_runs_total", "Runs of cron jobs that failed.", load(&server.cron_failures.runs));
    scrape.counter("ttl_failed_jobs_total", "TTL jobs that ended with an error.", load(&server.ttl_failures.jobs));
    scrape.counter("ttl_failed_rows_total", "Rows that a TTL job could not delete.", load(&server.ttl_failures.rows));
}

fn add_statement_metrics(scrape: &ScrapeRegistry, server: &Server) {
    let counters = server.sql_listener.counters();
    let gateway = server.sql_listener.gateway();

    scrape.gauge("sql_sessions_limit", "The value of --max-connections.", server.settings.max_connections as u64);
    scrape.counter("sql_connections_refused_total", "Logins that were refused.", load(&counters.refused_connections));

    let relay = &server.sql_listener.relay;
    scrape.gauge("sql_relayed_sessions", "Clients whose sessions run on other nodes.", relay.open_sessions() as u64);
    scrape.counter("sql_relays_total", "Sessions that were relayed to other nodes.", load(&relay.relayed_total));
    let help = "Sessions that stayed because no node accepted them in time.";
    scrape.counter("sql_relay_fallbacks_total", help, load(&relay.fallbacks_total));
    let moves = [("moved", &relay.moves_total), ("failed", &relay.failed_moves_total)];
    scrape.outcomes("sql_session_moves_total", "Attempts to move a session to another node.", &moves);

    let help = "Statements that the server ran again after a conflict.";
    scrape.counter("sql_retries_total", help, gateway.map_or(0, |gateway| gateway.retries()));

    let plan_bytes = server.sql_listener.sql_node.get().map_or(0, |node| node.plan_cache_bytes());
    scrape.gauge("plan_cache_bytes", "Estimated memory of the plan cache.", plan_bytes as u64);
    scrape.counter("sql_conflicts_total", "Statements that failed with 40001 or 40P01.", load(&counters.conflicts));

    if let Some(waits) = server.node.kv_service().map(kv::Service::lock_wait_counts) {
        let ended = [("granted", &waits.granted), ("deadlock", &waits.deadlocks)];
        scrape.outcomes("lock_waits_total", "Waits in this store's lock queues that have ended.", &ended);
        let seconds = Counter::with_opts(opts("lock_wait_seconds_total", "Time spent in this store's lock queues."));
        scrape.register(seconds, |seconds| seconds.inc_by(load(&waits.waited_us) as f64 / 1e6));
    }
}

fn add_shortcut_metrics(scrape: &ScrapeRegistry, server: &Server) {
    let Some(gateway) = server.sql_listener.gateway() else { return };
    let shortcuts = gateway.client().shortcuts().statuses(proto::StoreId::default());
    let by_name = |value: fn(&proto::wire::ShortcutStatus) -> u64| {
        Vec::from_iter(shortcuts.iter().map(|shortcut| (vec![shortcut.name.as_str()], value(shortcut))))
    };

    let enabled = by_name(|shortcut| shortcut.is_enabled.into());
    scrape.gauges("shortcut_enabled", "0 while a shortcut is switched off.", &["shortcut"], &enabled);
    let tries = by_name(|shortcut| shortcut.tries);
    scrape.counters("shortcut_tries_total", "Times that a shortcut was entered.", &["shortcut"], &tries);
    let fallbacks = by_name(|shortcut| shortcut.fallbacks);
    scrape.counters("shortcut_fallbacks_total", "Tries that ended in the ordinary way.", &["shortcut"], &fallbacks);
}

fn add_storage_metrics(scrape: &ScrapeRegistry, server: &Server) {
    let disk = server.node.disk_space();
    let version = server.node.version();
    scrape.gauge("disk_capacity_bytes", "Size of the data directory's file system.", disk.capacity_bytes);
    scrape.gauge("disk_available_bytes", "Free space of the data directory's file system.", disk.available_bytes);

    let build = version.build();
    scrape.gauges("build_info", "Always 1; the label is the release.", &["release"], &[(vec![&build.release], 1)]);
    scrape.gauge("cluster_version", "The active cluster version.", version.current().active.into());
    scrape.gauge("build_cluster_version", "The highest cluster version of this build.", build.max_version.into());

    for statistic in server.node.engine_statistics() {
        let values = Vec::from_iter(statistic.values.iter().map(|(family, value)| (vec![*family], *value)));
        scrape.gauges(statistic.name, statistic.help, &["cf"], &values);
    }
}

fn add_link_metrics(scrape: &ScrapeRegistry, links: &[node::links::LinkStatus]) {
    let stores = Vec::from_iter(links.iter().map(|link| link.peer.0.to_string()));
    let labelled = || stores.iter().map(|store| vec![store.as_str()]).zip(links);

    let relayed = Vec::from_iter(labelled().map(|(store, link)| (store, u64::from(link.relay.is_some()))));
    let help = "1 while the link to a store is down or slow, and a peer relays.";
    scrape.gauges("link_relayed", help, &["store"], &relayed);

    let latencies = labelled().map(|(store, link)| (store, link.latency.map(|latency| latency.as_secs_f64())));
    let help = "Mean round trip of the direct link, unless it is down.";
    scrape.seconds_gauges("link_latency_seconds", help, &["store"], latencies);
}

fn add_clock_metrics(scrape: &ScrapeRegistry, pd: &impl kv::Pd) {
    let help = "This node's wall clock minus cluster time; 0 unless it is far off.";
    let skew = Some(pd.clock_skew_ms() as f64 / 1000.0);
    scrape.seconds_gauges("clock_skew_seconds", help, &[], std::iter::once((Vec::new(), skew)));

    let help = "How far cluster time is ahead of the time by which rows expire, apart from downtime.";
    scrape.gauge("clock_unconfirmed_jump_seconds", help, pd.clock_history().suspect_jump_ms().div_ceil(1000));
}

fn add_damage_metrics(scrape: &ScrapeRegistry, server: &Server) {
    let Storage { damage, data_dir, scrubber, .. } = &server.storage;
    let help = "1 from the discovery of a damaged file until it is repaired, or the store is rebuilt.";
    scrape.gauge("store_damaged", help, (damage.is_set() || server.node.is_rebuilding()).into());
    let last = data_dir.last_quarantine().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let help = "When this node last replaced a damaged store; 0 if it never has.";
    scrape.gauge("store_replaced_timestamp_seconds", help, last.map_or(0, |time| time.as_secs()));
    let help = "Reads of the store's files that the disk has failed.";
    scrape.counter("disk_read_errors_total", help, damage.read_errors().total());
    scrape.counter("scrub_bytes_total", "Bytes that the scrubber has verified.", load(&scrubber.counts.bytes));
    scrape.counter("scrub_passes_total", "The scrubber's passes over all files.", load(&scrubber.counts.passes));
}

fn add_pd_metrics(scrape: &ScrapeRegistry, counts: &pd::Counts) {
    scrape.gauge("pd_regions", "Regions of the cluster.", counts.regions);
    scrape.gauge("pd_regions_without_leader", "Regions that have no leader.", counts.regions_without_leader);
    let help = "Regions with fewer voters on connected stores than their policy asks for.";
    scrape.gauge("pd_regions_under_replicated", help, counts.regions_under_replicated);

    let states = [
        ("up", StoreState::Up),
        ("disconnected", StoreState::Disconnected),
        ("down", StoreState::Down),
        ("draining", StoreState::Draining),
        ("full", StoreState::Full),
        ("damaged", StoreState::Damaged),
    ];
    let stores = states.map(|(name, state)| (vec![name], counts.stores.get(&state).copied().unwrap_or(0)));
    scrape.gauges("pd_stores", "Stores of the cluster by state.", &["state"], &stores);
    let help = "Stores whose place another data directory has taken, until their replicas are rebuilt.";
    scrape.gauge("pd_stores_replaced", help, counts.stores_replaced);
    let encryption = [(vec!["on"], counts.encryption.on), (vec!["off"], counts.encryption.off)];
    scrape.gauges("pd_stores_by_encryption", "Stores with and without a key.", &["encryption"], &encryption);

    let running: Vec<_> = counts.operators_running.iter().map(|(rule, n)| (vec![*rule], *n)).collect();
    scrape.gauges("pd_operators_running", "Operators under way.", &["rule"], &running);
    let ended: Vec<_> = counts.operators_ended.iter().map(|((rule, how), n)| (vec![*rule, *how], *n)).collect();
    scrape.counters("pd_operators_total", "Operators that ended.", &["rule", "outcome"], &ended);

    scrape.counter("pd_timestamp_requests_total", "Requests for timestamps.", counts.timestamp_requests);
    scrape.counter("pd_timestamps_total", "Timestamps handed out.", counts.timestamps);
}

fn add_replication_metrics(scrape: &ScrapeRegistry, status: &ReplicationStatus) {
    let ReplicationStatus { slots, subscriptions, backup, standby } = status;
    let counts = SLOT_STATES.map(|state| (vec![state], slots.iter().filter(|slot| slot.state == state).count() as u64));
    scrape.gauges("replication_slots", "Replication slots by state.", &["state"], &counts);
    let lags = slots.iter().map(|slot| (vec![&*slot.database, &*slot.name], slot.lag_seconds));
    let help = "Age of the oldest change that a slot's consumer may not have confirmed.";
    scrape.seconds_gauges("replication_slot_lag_seconds", help, &["database", "slot"], lags);

    let count = |state: &str| subscriptions.iter().filter(|subscription| subscription.state == state).count() as u64;
    let counts = SUBSCRIPTION_STATES.map(|state| (vec![state], count(state)));
    scrape.gauges("subscriptions", "Subscriptions by state.", &["state"], &counts);
    let lags = subscriptions
        .iter()
        .map(|subscription| (vec![&*subscription.database, &*subscription.name], subscription.lag_seconds));
    let help = "How far a subscription is behind its publisher.";
    scrape.seconds_gauges("subscription_lag_seconds", help, &["database", "subscription"], lags);

    let is_failing = backup.as_ref().is_some_and(|backup| backup.error.is_some());
    let help = "1 while scheduled backups or their change log fail, and for an hour after a file was found damaged.";
    scrape.gauge("backup_failing", help, is_failing.into());
    let lags = backup.iter().map(|backup| (vec![], backup.lag_seconds));
    scrape.seconds_gauges("backup_lag_seconds", "Age of the last time that can be restored.", &[], lags);
    let ages = backup.iter().map(|backup| (vec![], backup.verified_seconds_ago));
    scrape.seconds_gauges("backup_verified_age_seconds", "Age of the last read of all restorable times.", &[], ages);
    if let Some(time_ms) = backup.as_ref().and_then(|backup| backup.last_backup_ms) {
        scrape.gauge("backup_last_timestamp_seconds", "The time of the newest scheduled backup.", time_ms / 1000);
    }

    let is_stopped = standby.as_ref().is_some_and(|standby| standby.error.is_some());
    scrape.gauge("standby_stopped", "1 after a standby's log applier has stopped with an error.", is_stopped.into());
    let lags = standby.iter().map(|standby| (vec![], Some(standby.lag_seconds)));
    scrape.seconds_gauges("standby_lag_seconds", "Age of the source's state that a standby has.", &[], lags);
}

fn add_verify_metrics(scrape: &ScrapeRegistry, counts: &node::verify::periodic::VerifyCounts) {
    let outcomes = [("equal", &counts.equal), ("differs", &counts.differs), ("incomplete", &counts.incomplete)];
    scrape.outcomes("verify_regions_total", "Regions compared by the slow pass.", &outcomes);
}

fn add_gc_metrics(scrape: &ScrapeRegistry, counts: &node::gc::GcCounts) {
    let description = "Old versions and rollback records that this node has had deleted.";
    scrape.counter("gc_records_total", description, load(&counts.records));
    scrape.counter("gc_sweeps_total", "Walks over a region for old versions.", load(&counts.sweeps));
}

fn add_follower_read_metrics(scrape: &ScrapeRegistry, counts: &kv::FollowerReads) {
    let outcomes = [("served", &counts.served), ("behind", &counts.behind), ("locked", &counts.locked)];
    let help = "Requests to read the past from this store, which need not lead; served here, or left to the leader.";
    scrape.outcomes("past_reads_total", help, &outcomes);

    let description = "Current reads by key that this node's follower replicas served under a read lease.";
    scrape.counter("follower_lease_reads_total", description, load(&counts.under_lease));
}

/// The registry of one scrape. Registration cannot fail, because each metric name is a unique constant of this file.
#[derive(Default)]
struct ScrapeRegistry(Registry);

type LabeledValues<'a> = [(Vec<&'a str>, u64)];

impl ScrapeRegistry {
    fn register<C: Collector + 'static>(&self, result: prometheus::Result<C>, fill: impl FnOnce(&C)) {
        let metric = result.expect("a name that is valid");
        fill(&metric);
        self.0.register(Box::new(metric)).expect("a name that is there once");
    }

    fn gauge(&self, name: &str, help: &str, value: u64) {
        self.gauges(name, help, &[], &[(vec![], value)]);
    }

    fn counter(&self, name: &str, help: &str, value: u64) {
        self.counters(name, help, &[], &[(vec![], value)]);
    }

    fn gauges(&self, name: &str, help: &str, labels: &[&str], values: &LabeledValues<'_>) {
        self.register(IntGaugeVec::new(opts(name, help), labels), |gauges| {
            for (label_values, n) in values {
                gauges.with_label_values(label_values).set(*n as i64);
            }
        });
    }

    /// Adds gauges of seconds. Those without a value are left out.
    fn seconds_gauges<'a>(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        values: impl Iterator<Item = (Vec<&'a str>, Option<f64>)>,
    ) {
        self.register(GaugeVec::new(opts(name, help), labels), |gauges| {
            for (label_values, seconds) in values {
                if let Some(seconds) = seconds {
                    gauges.with_label_values(&label_values).set(seconds);
                }
            }
        });
    }

    /// Adds counters with the label `outcome`.
    fn outcomes(&self, name: &str, help: &str, counters: &[(&str, &AtomicU64)]) {
        let values = Vec::from_iter(counters.iter().map(|(outcome, counter)| (vec![*outcome], load(counter))));
        self.counters(name, help, &["outcome"], &values);
    }

    fn counters(&self, name: &str, help: &str, labels: &[&str], values: &LabeledValues<'_>) {
        self.register(IntCounterVec::new(opts(name, help), labels), |counters| {
            for (label_values, n) in values {
                counters.with_label_values(label_values).inc_by(*n);
            }
        });
    }
}

fn load(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn opts(name: &str, help: &str) -> Opts {
    Opts::new(format!("flaredb_{name}"), help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pds_counts_are_written_by_rule_and_outcome() {
        let counts = pd::Counts {
            operators_running: [("balance-region", 2)].into(),
            operators_ended: [(("admin", "done"), 3)].into(),
            timestamp_requests: 4,
            timestamps: 90,
            ..Default::default()
        };

        let scrape = ScrapeRegistry::default();
        add_pd_metrics(&scrape, &counts);
        let text = TextEncoder::new().encode_to_string(&scrape.0.gather()).expect("text");

        for line in [
            "flaredb_pd_operators_running{rule=\"balance-region\"} 2",
            "flaredb_pd_operators_total{outcome=\"done\",rule=\"admin\"} 3",
            "flaredb_pd_timestamps_total 90",
            "# TYPE flaredb_pd_timestamp_requests_total counter",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }
}
