//! Checks that standing tasks start under supervision (`kv::supervisor`), and that pauses double in one place.

use std::collections::BTreeMap;

use regex::Regex;
use tests::source::{self, SourceFile};

use super::none;

/// The files that start a task or a thread without supervision: how often, and what bounds its life.
const UNSUPERVISED: &[(&str, usize, &str)] = &[
    ("kv/src/client/commit/driver.rs", 2, "a commit"),
    ("kv/src/client/commit/spill/batches.rs", 2, "a large transaction"),
    ("kv/src/client/commit/spill/requests.rs", 2, "a large transaction"),
    ("kv/src/client/feed.rs", 2, "a step of a feed"),
    ("kv/src/client/load.rs", 1, "a bulk load"),
    ("kv/src/client/locks/lock_heartbeat.rs", 1, "a round of requests"),
    ("kv/src/client/locks/release.rs", 1, "a request"),
    ("kv/src/client/read/barrier.rs", 1, "a request"),
    ("kv/src/client/read/scan.rs", 1, "a page"),
    ("kv/src/client/read/spans.rs", 1, "a page"),
    ("kv/src/client/serializable/track.rs", 1, "a transaction"),
    ("kv/src/client/txn/read_ts.rs", 1, "a request"),
    ("kv/src/runtime/driver.rs", 2, "the caller's task"),
    ("kv/src/runtime/supervisor.rs", 4, "the supervision itself"),
    ("kv/src/service/caches/cache_fill.rs", 2, "the queued misses, or the pause after a panic"),
    ("kv/src/service/caches/graph_tasks.rs", 2, "the build of a graph"),
    ("kv/src/service/sequence/serve.rs", 2, "a write of a sequence"),
    ("kv/src/service/write/proposal.rs", 1, "a proposal"),
    ("node/src/admission/mod.rs", 2, "a probe or a write"),
    ("node/src/links/mod.rs", 1, "a ping"),
    ("node/src/node/assembly.rs", 1, "a handover"),
    ("node/src/operator_steps.rs", 1, "a step"),
    ("node/src/pd/client.rs", 2, "a request, or the queued requests for timestamps"),
    ("node/src/pd/role.rs", 1, "a request"),
    ("node/src/warm_up.rs", 1, "a transfer of a leader"),
    ("raftstore/src/driver/maintenance.rs", 1, "a compaction"),
    ("raftstore/src/driver/planted_panics.rs", 1, "a test's process"),
    ("raftstore/src/driver/tasks.rs", 2, "the supervision itself"),
    ("raftstore/src/driver/time_slice.rs", 1, "a call"),
    ("server/admin/src/backups.rs", 1, "a backup"),
    ("server/backup/src/scheduler.rs", 1, "the supervised task that it runs"),
    ("server/cli/src/start.rs", 1, "the process, whose main thread joins it"),
    ("server/console_api/src/sql.rs", 1, "a request"),
    ("server/console_api/src/table_names.rs", 1, "a read of the catalog"),
    ("server/flight/src/endpoints.rs", 1, "a statement"),
    ("server/flight/src/lib.rs", 1, "a connection"),
    ("server/flight/src/login.rs", 1, "a login"),
    ("server/flight/src/session.rs", 1, "a cancel request"),
    ("server/flight/src/unread.rs", 1, "a result"),
    ("server/platform/src/clock.rs", 3, "the caller's task"),
    ("server/platform/src/key_source.rs", 2, "a key command"),
    ("server/platform/src/resolver.rs", 1, "a name lookup"),
    ("server/sql_port/src/keepalive.rs", 1, "a connection"),
    ("server/sql_port/src/listener.rs", 2, "a connection"),
    ("server/sql_port/src/proxy.rs", 1, "a connection"),
    ("server/sql_port/src/relay/hosts.rs", 1, "the use of a host"),
    ("server/src/http.rs", 1, "a connection"),
    ("server/src/rpc/frames/calls.rs", 1, "a connection"),
    ("server/src/rpc/incoming.rs", 3, "a connection"),
    ("server/src/rpc/query_tasks.rs", 1, "a call"),
    ("server/src/rpc/restore_database.rs", 1, "a restore"),
    ("server/src/rpc/services.rs", 1, "a call"),
    ("server/src/rpc/snapshots.rs", 1, "a snapshot"),
    ("server/src/rpc/streams.rs", 1, "a snapshot"),
    ("sql/columnar/src/step.rs", 1, "a query"),
    ("sql/ddl/src/final_commit.rs", 1, "the publication of an index"),
    ("sql/gateway/src/advisory/mod.rs", 1, "a release of locks"),
    ("sql/gateway/src/cancel.rs", 1, "a statement's timer"),
    ("sql/gateway/src/garbage.rs", 1, "a deletion"),
    ("sql/gateway/src/notify.rs", 2, "a request"),
    ("sql/gateway/src/resources/size.rs", 1, "a measurement"),
    ("sql/gateway/src/table_locks/strong.rs", 2, "a release of locks"),
    ("sql/gateway/src/thread/mod.rs", 1, "it only says that it has run"),
    ("sql/gateway/src/thread/worker.rs", 1, "the pool's demand; each job hands its panic to its session"),
    ("sql/gateway/src/xids/running.rs", 1, "the end of a transaction"),
    ("sql/session/src/session/transaction/commit_wait.rs", 3, "a commit"),
    ("sql/session/src/session/transaction/publication.rs", 1, "a schema change"),
    ("sql/session/src/session/transaction/savepoint.rs", 1, "the end of a subtransaction"),
    ("sql/session/src/session/utility/flashback/execution.rs", 1, "the end of a failed flashback's job"),
    ("sql/session/src/session/walsender/slots/guard.rs", 2, "a session's use of a slot"),
    ("sql/subscriber/src/launcher.rs", 1, "a worker, whose panic counts for its service"),
    ("sql/table/src/statistics/automatic.rs", 1, "an analysis"),
];

/// The folders of tests and benchmarks.
const EXEMPT: &[&str] = &["tests/", "bench/", "kv/src/local/"];
/// The folders of programs that are no node.
const CLIENT_PROGRAMS: &[&str] = &["server/cli/src/demo/", "server/tools/"];

fn product_files() -> impl Iterator<Item = SourceFile> {
    source::rust_files().into_iter().filter(|file| {
        let is_test = file.path.contains("/tests/") || file.path.ends_with("/tests.rs");
        !is_test && !EXEMPT.iter().any(|folder| file.path.starts_with(folder))
    })
}

#[test]
fn standing_tasks_are_supervised() {
    let calls = r"(\.|::)(spawn(_bulk|_on|_scoped|_blocking|_local)?|offload)\(|(tasks|Tasks::default\(\))\s*\.run\(";
    let calls = Regex::new(calls).unwrap();
    let mut allowed_counts = BTreeMap::from_iter(UNSUPERVISED.iter().map(|(path, count, _)| (*path, *count)));

    let mut findings = Vec::new();
    for file in product_files().filter(|file| !CLIENT_PROGRAMS.iter().any(|folder| file.path.starts_with(folder))) {
        let count = calls.find_iter(&file.code()).count();
        let allowed = allowed_counts.remove(file.path.as_str()).unwrap_or(0);
        if count != allowed {
            findings.push(format!("{}: {count} unsupervised spawns, and {allowed} are listed", file.path));
        }
    }

    findings.extend(allowed_counts.keys().map(|path| format!("{path} is listed and does not exist")));
    none("start a task that serves the whole node with `kv::Supervise`, and list any other in UNSUPERVISED", findings);
}

#[test]
fn pauses_double_through_backoff() {
    let doubling = Regex::new(r"(pause|backoff|delay)\w* \*=? 2\b|\b2 \* (self\.)?\w*(pause|backoff|delay)\b").unwrap();
    let shifting = Regex::new(r"(?i)(pause|backoff|delay)\w* \* \(1 <<").unwrap();
    let files = product_files().filter(|file| doubling.is_match(&file.code()) || shifting.is_match(&file.code()));
    none("use `kv::Backoff`", files.map(|file| file.path).collect());
}
