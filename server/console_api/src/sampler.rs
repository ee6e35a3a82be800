//! Samples this node's metrics for the console's charts, and collects the samples of the other nodes.
//!
//! Every node collects even while no browser shows the console, so that the charts still have the history of a node
//! that has died.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{StreamExt, stream};
use kv::{Clock, Instant, MonotonicClock};
use platform::{
    clock::{SystemClock, cpu_probe, on_thread},
    memory,
    tls::expiry::Urgency,
};
use prometheus::core::Metric;
use sql_port::Phase;
use tokio::time::timeout;
use web_console::{
    history::SAMPLE_MS,
    wire::{CertificateWarning, ListSamplesRequest, Sample, samples_client::SamplesClient},
};

use crate::Console;

/// How long to wait after a sampling time before fetching the other nodes' metric samples, in milliseconds. The delay
/// gives them time to take the sample.
const SAMPLE_DELAY_MS: u64 = 500;
/// The interval for fetching the other nodes' metric samples while no browser shows the console.
const COLLECT_PAUSE: Duration = Duration::from_secs(15);
/// A node that does not answer in this time is asked for the same samples again later.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of nodes that are asked at once.
const CONCURRENT_CALLS: usize = 32;

/// A reading of this node's cumulative counters. A chart sample is the difference between two readings.
struct CounterReading {
    taken_at: Instant,
    statements: u64,
    errors: u64,
    /// The number of statements in each latency bucket. The last entry counts those above the highest bound.
    latency_counts: Vec<u64>,
    cpu: Duration,
    written_bytes: u64,
}

impl CounterReading {
    fn read(console: &Console, cpu: &node::CpuProbe) -> CounterReading {
        let counters = console.host.sql_listener.counters();
        let metric = counters.statement_seconds.metric();
        let histogram = metric.get_histogram();
        let cumulative = histogram.get_bucket().iter().map(|bucket| bucket.get_cumulative_count());
        let cumulative = cumulative.chain([histogram.get_sample_count()]);

        CounterReading {
            taken_at: SystemClock.now(),
            statements: counters.statements.load(Ordering::Relaxed),
            errors: counters.errors.load(Ordering::Relaxed),
            latency_counts: cumulative
                .scan(0, |below, n| Some(n.saturating_sub(std::mem::replace(below, n))))
                .collect(),
            cpu: cpu(),
            written_bytes: written_bytes().unwrap_or(0),
        }
    }

    /// Returns a chart sample that holds the increase of each counter since the reading `before`.
    fn sample_since(&self, before: &CounterReading) -> Sample {
        let growth = |(now, before): (&u64, &u64)| u32::try_from(now.saturating_sub(*before)).unwrap_or(u32::MAX);
        Sample {
            interval_ms: self.taken_at.since(before.taken_at).as_millis() as u64,
            statements: self.statements.saturating_sub(before.statements),
            errors: self.errors.saturating_sub(before.errors),
            latency_counts: self.latency_counts.iter().zip(&before.latency_counts).map(growth).collect(),
            cpu_us: self.cpu.saturating_sub(before.cpu).as_micros() as u64,
            written_bytes: self.written_bytes.saturating_sub(before.written_bytes),
            ..Sample::default()
        }
    }
}

/// The bytes that this process has sent to disks, if the kernel counts them.
fn written_bytes() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok())
}

fn certificate_warnings(console: &Console) -> Vec<CertificateWarning> {
    let due = console.host.certificates.expiries().into_iter().filter(|expiry| expiry.urgency != Urgency::Valid);
    due.map(|expiry| CertificateWarning { name: expiry.kind.to_string(), not_after_ms: expiry.not_after * 1000 })
        .collect()
}

/// Takes a sample of this node at each multiple of [`SAMPLE_MS`], until the node drains.
pub(super) async fn run_local_sampler(console: Arc<Console>) {
    let cpu = cpu_probe(console.host.cpus);
    let mut before = CounterReading::read(&console, &cpu);
    console.history.lock().complete_from_ms = console.now_ms();
    while console.host.sql_listener.phase() == Phase::Serving {
        SystemClock.sleep(Duration::from_millis(SAMPLE_MS - console.now_ms() % SAMPLE_MS)).await;
        let at_ms = (console.now_ms() + SAMPLE_MS / 2) / SAMPLE_MS * SAMPLE_MS;

        let totals = CounterReading::read(&console, &cpu);
        let data_dir = console.host.data_dir.clone();
        let disk = on_thread(move || rustix::fs::statvfs(&data_dir)).await;
        let sample = Sample {
            at_ms,
            sessions: console.host.sql_listener.open_sessions() as u64,
            resident_bytes: memory::ResidentMemory::now().anonymous_bytes as u64,
            memory_limit_bytes: console.host.memory_limit_bytes as u64,
            disk_available_bytes: disk.map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
            certificates: certificate_warnings(&console),
            ..totals.sample_since(&before)
        };
        before = totals;

        if let Some(store) = console.host.node.store() {
            let mut history = console.history.lock();
            history.push(store.0, sample);
            history.expire(at_ms);
        }
    }
}

/// Collects the samples of the other nodes until this node drains.
pub(super) async fn run_remote_collector(console: Arc<Console>) {
    while console.host.sql_listener.phase() == Phase::Serving {
        SystemClock.sleep(COLLECT_PAUSE).await;
        collect_remote_samples(&console).await;
    }
}

/// Fetches the other nodes' new metric samples, at most once per sampling interval. Returns the sampling time up to
/// which samples were fetched, in milliseconds since 1970.
pub(super) async fn collect_remote_samples(console: &Console) -> u64 {
    let mut collected_ms = console.collected_ms.lock().await;
    let due_ms = console.now_ms().saturating_sub(SAMPLE_DELAY_MS) / SAMPLE_MS * SAMPLE_MS;
    if *collected_ms != due_ms {
        let snapshot = console.snapshots.lock().await.latest.clone();
        let store_id = console.host.node.store().map(|store| store.0);
        let others = snapshot.stores.iter().filter(|store| Some(store.id) != store_id && !store.is_unreachable());
        let calls: Vec<_> =
            others.map(|store| collect_from(console, store.id, store.address.as_str().into())).collect();
        stream::iter(calls).buffer_unordered(CONCURRENT_CALLS).count().await;
        *collected_ms = due_ms;
    }
    due_ms
}

/// Fetches one node's new metric samples. Errors are ignored, because the console reports unreachable nodes elsewhere.
async fn collect_from(console: &Console, store: u64, address: Arc<str>) -> Option<()> {
    let after_ms = console.history.lock().latest(store).map_or(0, |sample| sample.at_ms);
    let mut client = SamplesClient::new(console.channels.to(&address).ok()?);
    let answer = timeout(NODE_TIMEOUT, client.list(ListSamplesRequest { after_ms })).await.ok()?.ok()?;

    let mut history = console.history.lock();
    for sample in answer.into_inner().samples {
        history.push(store, sample);
    }
    Some(())
}
