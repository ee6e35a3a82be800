//! A node's part of `flaredb debug bundle`: its settings, metrics, replicas, jobs and recent log.
//!
//! The bundle must not contain secrets, keys, rows or statements. So each file has only selected fields, and a log line
//! keeps only its constant message and its numeric and boolean fields.

use std::{
    collections::{HashMap, VecDeque},
    fmt::{self, Write},
};

use kv::Clock;
use parking_lot::Mutex;
use platform::clock::SystemClock;
use proto::settings::Setting;
use serde_json::{Value, json};
use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context};

use crate::process::Server;

/// The number of recent log lines kept in memory for the debug bundle. They take a few hundred kB.
const LOG_LINES: usize = 2000;

/// The crates whose log lines go into the debug bundle. Their messages are constant strings, whereas those of
/// third-party libraries may contain user data.
const OWN_TARGETS: [&str; 10] =
    ["catalog", "columnar", "executor", "kv", "node", "pd", "raftstore", "server", "session", "table"];

static RECENT_LOG: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// A `tracing` layer that keeps the most recent log lines in memory for the debug bundle, with text fields redacted.
pub struct RecentLog;

impl<S: Subscriber> Layer<S> for RecentLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = event.metadata().level();
        let target = event.metadata().target();
        if !OWN_TARGETS.contains(&target.split("::").next().unwrap_or_default()) {
            return;
        }

        let now = time::OffsetDateTime::from_unix_timestamp_nanos(i128::from(SystemClock.wall_ms()) * 1_000_000);
        let mut line = RedactedLine(format!("{} {level} {target}:", now.unwrap_or(time::OffsetDateTime::UNIX_EPOCH)));
        event.record(&mut line);

        let mut lines = RECENT_LOG.lock();
        if lines.len() == LOG_LINES {
            lines.pop_front();
        }
        lines.push_back(line.0 + "\n");
    }
}

/// A log line for the debug bundle. The message and all numeric and boolean fields are kept; other fields become `?`.
struct RedactedLine(String);

impl Visit for RedactedLine {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = if field.name() == "message" { write!(self.0, " {value:?}") } else { write!(self.0, " {field}=?") };
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        let _ = write!(self.0, " {field}={value}");
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        let _ = write!(self.0, " {field}={value}");
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        let _ = write!(self.0, " {field}={value}");
    }
}

/// Returns this node's files for the debug bundle, as a map from file name to content.
pub fn files(server: &Server) -> HashMap<String, String> {
    let pretty = |value: Value| format!("{value:#}\n");
    let files = [
        ("node.json", pretty(node_json(server))),
        ("replicas.json", pretty(replicas_json(server))),
        ("jobs.json", pretty(jobs_json(server))),
        ("metrics.txt", crate::metrics::exposition(server)),
        ("log.txt", RECENT_LOG.lock().iter().map(String::as_str).collect()),
    ];
    files.into_iter().map(|(name, text)| (name.to_owned(), text)).collect()
}

fn node_json(server: &Server) -> Value {
    let settings = &server.settings;
    let version = server.node.version().current();
    let cluster = server.node.try_pd_client().map_or(settings.cluster_flags, |pd| pd.settings().in_force());
    json!({
        "release": settings.build.release,
        "cluster_version": {"active": version.active, "target": version.target},
        "kernel": rustix::system::uname().release().to_string_lossy(),
        "cores": std::thread::available_parallelism().map_or(0, usize::from),
        "readiness": server.readiness().err().unwrap_or("ready"),
        "is_pd": server.node.is_pd(),
        "advertise": settings.advertise,
        "join": settings.join,
        "labels": settings.placement.labels,
        "memory_bytes": settings.memory.bytes(),
        "max_connections": settings.max_connections,
        "down_after_s": cluster.value(Setting::DownAfter) as f64 / 1000.0,
        "split_size_bytes": cluster.value(Setting::SplitSize),
        "gc_retention_s": cluster.value(Setting::GcRetention) as f64 / 1000.0,
        "tls": settings.security.node_tls.is_some(),
        "insecure": settings.security.insecure,
    })
}

fn replicas_json(server: &Server) -> Value {
    let regions = server.node.replicas().into_iter().map(admin::region_message);
    regions.map(|region| tools::debug::region_json(&region)).collect()
}

fn jobs_json(server: &Server) -> Value {
    let jobs = server.node.store().map(|_| server.node.client().jobs().list()).unwrap_or_default();
    let job = |job: proto::wire::JobStatus| json!({"id": job.id, "kind": job.kind, "done": job.done, "total": job.total, "failures": job.failures});
    jobs.into_iter().map(job).collect()
}
