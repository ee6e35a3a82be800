//! What an operator sees of real processes: the SQL log, traces, and the debug bundle.

use std::{io::Read, sync::Arc};

use anyhow::{Context, ensure};
use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    trace::v1::Span,
};
use parking_lot::Mutex;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, binary, connect, output, refusal, rows},
    wait,
};
use tonic::{Request, Response, Status, transport::server::TcpIncoming};

use super::metrics::{scrape, sum};

/// Waits for a line of the node's log that has all of `parts`.
async fn logged(node: &Node, parts: &[&str]) {
    wait::until(&format!("a log line with {parts:?}"), READY_LIMIT, || async {
        let log = node.log();
        ensure!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{log}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn settings_turn_on_the_log_of_statements_and_logins() {
    let cluster = Cluster::launch_with(1, &["--log=warn"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let admin = node.connect().await.unwrap();
    let pooled = node.connect().await.unwrap();
    rows(&admin, "CREATE TABLE t (k int PRIMARY KEY, v text); CREATE USER ann; GRANT ALL ON t TO ann").await;

    // ALTER SYSTEM also takes effect in a session that is already open.
    for setting in ["log_statement = 'mod'", "log_connections = on", "log_min_duration_statement = '2s'"] {
        rows(&admin, &format!("ALTER SYSTEM SET {setting}")).await;
    }
    assert_eq!(rows(&pooled, "SHOW log_min_duration_statement").await, "2s");
    pooled.execute("INSERT INTO t VALUES ($1, $2)", &[&1, &"it's\nbound"]).await.unwrap();
    logged(node, &["INSERT INTO t VALUES ($1, $2)", r"$1 = '1', $2 = 'it''s\nbound'"]).await;

    rows(&pooled, "SELECT 'unlogged read'").await;
    rows(&pooled, "SET log_min_duration_statement = 10").await;
    rows(&pooled, "SELECT pg_sleep(0.02)").await;
    logged(node, &["duration_ms=", "SELECT pg_sleep(0.02)"]).await;

    assert_eq!(refusal(&pooled, "SELECT 1 / 0").await, "22012");
    logged(node, &["statement failed", "22012"]).await;
    assert_eq!(rows(&pooled, "RESET log_min_duration_statement; SHOW log_min_duration_statement").await, "2s");

    // A role cannot escape the logging that a superuser has chosen for it.
    rows(&admin, "ALTER ROLE ann SET log_statement = 'all'").await;
    let ann = connect(&node.connection().replace("user=postgres", "user=ann")).await.unwrap();
    logged(node, &["connection authorized", "user=\"ann\""]).await;

    for escape in [
        "SET log_statement = 'none'",
        "SET session_replication_role = replica",
        "ALTER ROLE ann RESET log_statement",
        "ALTER SYSTEM RESET log_statement",
    ] {
        assert_eq!(refusal(&ann, escape).await, "42501", "{escape}");
    }

    rows(&ann, "ALTER ROLE ann RESET ALL; SELECT 'audited read'").await;
    logged(node, &["SELECT 'audited read'"]).await;
    assert_eq!(rows(&admin, "SELECT rolconfig FROM pg_roles WHERE rolname = 'ann'").await, "{log_statement=all}");

    rows(&admin, "ALTER ROLE postgres PASSWORD 'pencil'").await;
    logged(node, &["ALTER ROLE postgres PASSWORD"]).await;
    assert!(!node.log().contains("pencil") && !node.log().contains("unlogged read"), "{}", node.log());
}

#[tokio::test]
async fn a_long_lock_wait_is_logged_with_its_holder_and_counted() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let holder = node.connect().await.unwrap();
    let waiter = node.connect().await.unwrap();

    rows(&holder, "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0)").await;
    rows(&waiter, "SET log_lock_waits = on; SET deadlock_timeout = '100ms'").await;
    let holder_pid = rows(&holder, "SELECT pg_backend_pid()").await;
    let waiter_pid = rows(&waiter, "SELECT pg_backend_pid()").await;

    for (lock, lock_type) in
        [("UPDATE t SET v = 1", "tuple"), ("LOCK t", "relation"), ("SELECT pg_advisory_xact_lock(1)", "advisory")]
    {
        rows(&holder, &format!("BEGIN; {lock}")).await;
        let release = async {
            logged(node, &["still waiting for a lock", lock_type, &format!("{{{holder_pid}}}")]).await;
            let blockers = rows(&holder, &format!("SELECT pg_blocking_pids({waiter_pid})")).await;
            assert_eq!(blockers, format!("{{{holder_pid}}}"));
            rows(&holder, "COMMIT").await;
        };
        let wait = format!("BEGIN; {lock}; COMMIT");
        tokio::join!(rows(&waiter, &wait), release);
    }

    logged(node, &["lock wait ended", &format!("pid={waiter_pid}")]).await;
    let samples = scrape(node).await.unwrap();
    for name in ["flaredb_lock_wait_seconds_total", "flaredb_disk_available_bytes", "flaredb_rocksdb_memtable_bytes"] {
        assert!(sum(&samples, name) > 0.1, "{name}");
    }
}

/// An OpenTelemetry collector that keeps the spans.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<Span>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let scopes = request.into_inner().resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
        self.0.lock().extend(scopes.flat_map(|scope| scope.spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// Returns the names on the path from the root of a span's trace to the span.
fn path(spans: &[Span], span: &Span) -> Vec<String> {
    let parent = spans.iter().find(|parent| parent.span_id == span.parent_span_id && parent.trace_id == span.trace_id);
    [parent.map_or(Vec::new(), |parent| path(spans, parent)), vec![span.name.clone()]].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_leads_from_a_statement_to_the_log_write_on_another_node() {
    let collector = Collector::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("--otlp-endpoint=http://{}", listener.local_addr().unwrap());
    let service = TraceServiceServer::new(collector.clone());
    let mut tasks = tokio::task::JoinSet::new();
    tasks.spawn(tonic::transport::Server::builder().serve_with_incoming(service, TcpIncoming::from(listener)));

    let cluster = Cluster::launch_with(2, &[&endpoint], false);
    for node in cluster.nodes() {
        node.ctl(&["cluster", "wait-ready"]).expect("the node serves");
        let client = node.connect().await.unwrap();
        rows(&client, "CREATE TABLE IF NOT EXISTS t (k serial PRIMARY KEY)").await;
        rows(&client, "SET flaredb.trace_sample_rate = 1").await;
        rows(&client, "INSERT INTO t DEFAULT VALUES").await;
    }

    let expected = ["sql.statement", "kv.Prewrite", "kv.serve", "raft.propose", "raft.log_write"];
    wait::until("the whole trace has arrived", READY_LIMIT, || async {
        let spans = collector.0.lock();
        let paths = Vec::from_iter(spans.iter().map(|span| path(&spans, span)));
        ensure!(paths.iter().any(|path| *path == expected), "{paths:?}");
        Ok(())
    })
    .await;

    let statements = collector.0.lock().iter().filter(|span| span.name == "sql.statement").count();
    assert!(statements <= 2, "only the statements after SET are traced");
}

#[tokio::test]
async fn a_debug_bundle_names_a_dead_node_and_holds_no_rows_or_secrets() {
    let mut cluster = Cluster::start_ready(3).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "SET log_statement = 'all'").await;
    rows(&client, "CREATE TABLE t (k text PRIMARY KEY); INSERT INTO t VALUES ('private'), ('private too')").await;
    rows(&client, "ALTER TABLE t SPLIT AT VALUES ('private')").await;
    rows(&client, "ALTER ROLE postgres PASSWORD 'pencil'").await;

    cluster.kill(2);
    wait::until("PD counts the regions that lack a replica", READY_LIMIT, || async {
        let scrapes = [scrape(&cluster.nodes()[0]).await?, scrape(&cluster.nodes()[1]).await?];
        let pd = scrapes.iter().find(|samples| samples.contains_key("flaredb_pd_regions")).context("no PD")?;
        ensure!(pd["flaredb_pd_regions_under_replicated"] == pd["flaredb_pd_regions"], "{pd:?}");
        Ok(())
    })
    .await;

    let archive = cluster.dir().join("bundle.tar.zst");
    let endpoint = cluster.nodes()[0].address();
    let mut command = std::process::Command::new(binary());
    let printed = output(command.args(["debug", "bundle", "--endpoint", &endpoint, "--out"]).arg(&archive)).unwrap();
    assert!(printed.contains(&cluster.nodes()[2].address()), "{printed}");

    let mut archive = tar::Archive::new(zstd::Decoder::new(std::fs::File::open(archive).unwrap()).unwrap());
    let mut logs = 0;
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let mut text = String::new();
        entry.read_to_string(&mut text).unwrap();
        let path = entry.path().unwrap().display().to_string();
        logs += usize::from(path.ends_with("log.txt") && text.contains("SQL is served"));
        for secret in ["private", &hex::encode("private"), "pencil", "SCRAM"] {
            assert!(!text.contains(secret), "{path} holds {secret}");
        }
    }
    assert_eq!(logs, 2);
}

#[tokio::test]
async fn the_audit_log_has_each_action_once_and_no_password() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let admin = node.connect().await.unwrap();
    rows(&admin, "CREATE TABLE t (k int); CREATE SEQUENCE attempts; CREATE USER ann").await;
    rows(&admin, "ALTER SYSTEM SET pgaudit.log = 'all'").await;
    logged(node, &[r#""event":"setting""#, "pgaudit.log"]).await;

    let conflict = "IF nextval('attempts') = 1 THEN RAISE serialization_failure; END IF";
    rows(&admin, &format!("CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS $$BEGIN {conflict}; RETURN 1; END$$"))
        .await;
    rows(&admin, "INSERT INTO t SELECT f()").await;

    let ann = connect(&node.connection().replace("user=postgres", "user=ann")).await.unwrap();
    assert_eq!(refusal(&ann, "SET pgaudit.log = 'none'").await, "42501");
    logged(node, &[r#""event":"refusal""#, r#""user":"ann""#]).await;

    node.set_password("postgres", "pencil").unwrap();
    logged(node, &[r#""event":"call""#, "SetPassword"]).await;
    let log = node.log();
    assert_eq!(log.matches(r#""class":"WRITE""#).count(), 1, "{log}");
    assert!(!log.contains("pencil") && !log.contains("SCRAM-SHA-256$"), "{log}");
}
