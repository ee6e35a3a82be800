//! Checks that decision logic lives in pure state machines: no clock, randomness, disk, socket, `async` or lock.

use tests::source;

use super::none;

/// The folders and files that must be pure state machines, without I/O. Separate driver code does their I/O.
const PURE: &[&str] = &[
    "proto/src/",
    "isolation_checker/src/",
    "raftstore/src/apply/cost.rs",
    "raftstore/src/apply/router.rs",
    "raftstore/src/engine/write_behind/buffer.rs",
    "raftstore/src/log/zero_fill.rs",
    "raftstore/src/region/",
    "raftstore/src/store/",
    "raftstore/src/debt.rs",
    "raftstore/src/keys.rs",
    "raftstore/src/repair.rs",
    "raftstore/src/verify/tree.rs",
    "kv/src/caches/",
    "kv/src/feed/",
    "sql/hnsw/src/",
    "sql/cron/src/plan.rs",
    "sql/diagnosis/src/findings/locks.rs",
    "sql/diagnosis/src/findings/nodes.rs",
    "sql/diagnosis/src/record.rs",
    "sql/diagnosis/src/sampling.rs",
    "sql/gateway/src/xids/log.rs",
    "sql/subscriber/src/watchdog.rs",
    "kv/src/sequence/",
    "kv/src/storage/",
    "kv/src/concurrency/latch",
    "kv/src/concurrency/row_locks",
    "kv/src/concurrency/deadlock",
    "kv/src/service/write/flow_control.rs",
    "sql/memory/src/queue.rs",
    "kv/src/client/locks/held_locks",
    "kv/src/concurrency/read_set.rs",
    "kv/src/space/keys.rs",
    "kv/src/space/lww.rs",
    "kv/src/client/routing/region_map",
    "kv/src/client/commit/committer",
    "kv/src/client/commit/plan.rs",
    "pd/src/cluster",
    "pd/src/tso",
    "pd/src/ids.rs",
    "pd/src/catalog_lease.rs",
    "pd/src/encryption.rs",
    "pd/src/gateways.rs",
    "pd/src/groups/",
    "pd/src/safe_point.rs",
    "pd/src/service_safe_points.rs",
    "pd/src/unsafe_recovery.rs",
    "pd/src/checker/",
    "pd/src/operator/",
    "pd/src/placement.rs",
    "pd/src/placement_rules.rs",
    "pd/src/planner.rs",
    "pd/src/replacement.rs",
    "pd/src/rules.rs",
    "pd/src/scheduler/",
    "pd/src/scheduling_view",
    "pd/src/stops/",
    "pd/src/succession.rs",
    "pd/src/upgrade.rs",
    "pd/src/violations.rs",
    "node/src/admission/lineage.rs",
    "node/src/admission/registry.rs",
    "node/src/affinity.rs",
    "node/src/cpu.rs",
    "node/src/founding/mod.rs",
    "node/src/links/table.rs",
    "node/src/eventual/queue.rs",
    "node/src/recovery/plan.rs",
    "sql/catalog/src/types/arrow.rs",
    "sql/catalog/src/types/binary.rs",
    "sql/catalog/src/types/datetime.rs",
    "sql/catalog/src/types/datum.rs",
    "sql/catalog/src/types/mod.rs",
    "sql/catalog/src/types/numeric.rs",
    "sql/catalog/src/types/opaque.rs",
    "sql/catalog/src/types/text.rs",
    "sql/catalog/src/types/values.rs",
    "sql/planner/src/",
    "sql/plpgsql/src/",
    "sql/spatial/src/",
    "sql/replication/src/lsn.rs",
    "sql/replication/src/options.rs",
    "sql/replication/src/pgoutput.rs",
    "sql/replication/src/relation.rs",
    "sql/replication/src/values.rs",
    "sql/gateway/src/login/",
    "sql/gateway/src/secrets.rs",
    "sql/session/src/session/walsender/command/grammar.rs",
    "sql/session/src/session/walsender/sender/protocol.rs",
    "sql/gateway/src/thread/run_queue.rs",
    "sql/gateway/src/resources/rate_limiter.rs",
    "sql/gateway/src/resources/fair_shares.rs",
    "sql/gateway/src/resources/limits.rs",
    "server/console/src/",
    "kubernetes/src/manifests/",
    "kubernetes/src/plan/mod.rs",
    "kubernetes/src/status.rs",
    "kubernetes/src/validation.rs",
    "server/backup/src/format.rs",
    "server/backup/src/timeline.rs",
    "server/backup/src/cluster/live_keys.rs",
    "sql/table/src/statistics/sample.rs",
    "sql/table/src/statistics/distribution.rs",
    "sql/table/src/statistics/multivariate.rs",
    "sql/catalog/src/access/",
    "sql/catalog/src/configuration/",
    "sql/catalog/src/role/acl.rs",
    "sql/catalog/src/snapshot/placement.rs",
    "sql/catalog/src/sequence.rs",
    "sql/table/src/codec",
    "sql/table/src/read/key_filter.rs",
    "sql/table/src/write/order.rs",
    "sql/syntax/src/",
    "sql/scalar/src/",
    "sql/copy_format/src/",
    "sql/ddl/src/table/split_keys.rs",
    "sql/ddl/src/constraint/check.rs",
    "sql/ddl/src/locks.rs",
    "sql/ddl/src/replication/subscription.rs",
    "sql/replication/src/subscription/stream.rs",
    "sql/catalog/src/table_locks/mode.rs",
    "sql/catalog/src/table_locks/record.rs",
    "server/sql_port/src/guard",
    "server/sql_port/src/backend.rs",
];

/// Source text that must not appear in the files listed in `PURE`.
const IMPURE: &[&str] = &[
    "async fn",
    "async move",
    "async {",
    ".await",
    "Instant::now",
    "SystemTime",
    "std::fs",
    "std::net",
    "std::thread",
    "tokio::",
    "rand::",
    "Mutex",
    "RwLock",
    "std::env",
];

/// Calls that only I/O code may make. Each entry has the call, the paths where it is allowed, and what to use instead
/// elsewhere.
const DRIVER_CALLS: &[(&str, &[&str], &str)] = &[
    (
        "Instant::now",
        // The columnar engine never runs in the simulator, and its slices and turns change no result.
        &[
            "server/",
            "kv/src/local/",
            "tests/src/",
            "tests/tests/",
            "bench/",
            "sql/columnar/src/probe_slicer.rs",
            "sql/columnar/src/poll_queue.rs",
        ],
        "take the time from kv::Clock or the event",
    ),
    ("SystemTime::now", &["server/", "tests/tests/", "bench/"], "take the time from kv::Clock"),
    ("thread::sleep", &[], "wait for a condition with a deadline"),
    ("rand::rng", &[], "take a seed"),
    ("from_os_rng", &["server/"], "take a seed"),
    ("thread_rng", &[], "take a seed"),
    (
        "tokio::time::sleep",
        &["server/", "kv/src/local/", "tests/sim/src/runtime/", "bench/", "kubernetes/src/topology.rs"],
        "sleep through kv::Clock",
    ),
    (
        "tokio::spawn",
        &["server/", "tests/sim/src/runtime/", "tests/src/", "tests/tests/", "bench/"],
        "spawn through kv::Spawn",
    ),
    ("spawn_blocking", &["server/"], "give the work to a driver thread: it stops time in the simulator"),
    (
        "std::thread",
        &["server/", "sql/gateway/src/thread/", "raftstore/src/driver", "tests/", "bench/"],
        "threads belong to drivers",
    ),
    ("std::net", &["server/", "tests/", "bench/"], "sockets belong to server"),
    (
        "std::fs",
        &[
            "server/",
            "raftstore/src/driver/planted_panics.rs",
            "raftstore/src/encryption/file.rs",
            "raftstore/src/engine/",
            "raftstore/src/log/",
            "sql/table/src/spill/driver.rs",
            "tests/",
            "bench/",
            "proto/build.rs",
            // The operator is a program of its own, and never runs in the simulator.
            "kubernetes/src/main.rs",
            "kubernetes/src/topology.rs",
        ],
        "files belong to engines and server",
    ),
];

#[test]
fn cores_are_pure() {
    let mut findings = Vec::new();
    let files = source::rust_files();
    for pure in PURE {
        let mut any = false;
        for file in files.iter().filter(|f| f.path.starts_with(pure)) {
            any = true;
            let code = file.code();
            findings.extend(
                IMPURE
                    .iter()
                    .flat_map(|word| lines_with(&code, word).map(move |n| (n, word)))
                    .map(|(n, word)| format!("{}:{n}: `{word}` in a core", file.path)),
            );
        }
        if !any {
            findings.push(format!("{pure} is listed as a core and does not exist"));
        }
    }
    none("pure cores", findings);
}

#[test]
fn only_drivers_touch_the_world() {
    let mut findings = Vec::new();
    for file in source::rust_files() {
        let code = file.code();
        // A crate's own tests may use temporary folders.
        if file.path.contains("/tests/") && !file.path.starts_with("tests/") {
            continue;
        }
        for (call, allowed, instead) in DRIVER_CALLS {
            if allowed.iter().any(|place| file.path.starts_with(place)) {
                continue;
            }
            findings.extend(lines_with(&code, call).map(|n| format!("{}:{n}: `{call}`: {instead}", file.path)));
        }
    }
    none("calls outside drivers", findings);
}

/// The files that may have thread-local variables, among those that run only on the threads of sessions. Each keeps
/// nothing of a session between statements, or sees to it that its thread serves no other (`gateway::thread::pool`).
const WITH_THREAD_LOCALS: [&str; 5] = [
    "sql/executor/src/routine/cache.rs",
    "sql/executor/src/routine/plpgsql/compiled.rs",
    "sql/plpgsql/src/interpret/stack.rs",
    "sql/session/src/session/host/shared_snapshot.rs",
    "sql/session/src/session/host/write_host.rs",
];

#[test]
fn no_thread_carries_one_session_into_another() {
    let crates = ["analyzer", "planner", "executor", "plpgsql", "session", "table", "ddl", "system"];
    let mut files = source::rust_files();
    files.retain(|file| crates.iter().any(|name| file.path.starts_with(&format!("sql/{name}/src/"))));
    files.retain(|file| file.code().contains("thread_local!") && !WITH_THREAD_LOCALS.contains(&file.path.as_str()));
    none("thread-local variables", files.into_iter().map(|file| file.path).collect());
}

/// Returns the 1-based numbers of the lines that contain `word`, other than as the tail of a longer identifier.
fn lines_with<'a>(code: &'a str, word: &'a str) -> impl Iterator<Item = usize> + 'a {
    code.lines()
        .enumerate()
        .filter(move |(_, line)| {
            line.match_indices(word).any(|(at, _)| {
                !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_')
                    || !word.starts_with(char::is_alphabetic)
            })
        })
        .map(|(n, _)| n + 1)
}
