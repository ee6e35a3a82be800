//! Queries that run on all nodes (`columnar::distributed`).

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, connect, refusal, rows},
    wait,
};
use tokio_postgres::Client;

const SETUP: [&str; 8] = [
    "CREATE TABLE t (id int PRIMARY KEY, kind int2, n int8, price numeric(12, 2), day date, word text, ok bool) \
     SPLIT AT VALUES (700), (1500), (2200), (3000), (3700)",
    "INSERT INTO t SELECT g, nullif(g % 5, 4), nullif(g * 7919 % 1009, 3), g % 301 / 4.0, date '2000-01-01' + g / 100, \
     'w' || g % 13, nullif(g % 3, 2) = 1 FROM generate_series(1, 4000) g",
    "CREATE TABLE p (k int PRIMARY KEY, x float8, at timestamptz) PARTITION BY RANGE (k)",
    "CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (500); CREATE TABLE p2 PARTITION OF p DEFAULT",
    "INSERT INTO p SELECT g, g % 7, timestamptz '2020-01-01 UTC' + g * interval '1 hour' FROM generate_series(1, 900) g",
    "CREATE ROLE reader; GRANT SELECT ON t TO reader; ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY few ON t USING (kind = 1)",
    "ANALYZE",
    "UPDATE t SET n = 9223372036854775807 WHERE id = 3500",
];

/// Each query, with a word that EXPLAIN must show.
const QUERIES: [(&str, &str); 29] = [
    ("SELECT count(*), count(n), sum(n), min(word), max(day), bool_or(ok) FROM t", "Stage"),
    ("SELECT kind, sum(price * (1 - price)), avg(price), avg(kind) FROM t GROUP BY 1 ORDER BY 1", "Exchange: by hash"),
    ("SELECT word, ok, count(*) FROM t WHERE day > '2000-01-20' GROUP BY 1, 2 ORDER BY 1, 2", "Exchange: by hash"),
    ("SELECT kind, sum(100 * kind) FILTER (WHERE n > 500) FROM t GROUP BY 1 ORDER BY 1", "Stage"),
    ("SELECT count(*), sum(kind::float8) FROM t WHERE kind = 0 OR 100 / kind > 40", "Stage"),
    ("SELECT id FROM t WHERE kind <> 0 AND 100 / kind > 40 ORDER BY n, id LIMIT 3", "Stage"),
    ("SELECT count(*), sum(n), max(word) FROM t WHERE word = 'none'", "Stage"),
    ("SELECT id, n FROM t ORDER BY n DESC NULLS LAST, id LIMIT 5 OFFSET 2", "Stage"),
    ("SELECT id, word FROM t WHERE word LIKE '%12' AND kind IN (0, 1, 2, 7) AND n < 99", "Stage"),
    ("SELECT id FROM t WHERE n < 20 AND md5(word) < '8' ORDER BY md5(word), id LIMIT 30", "Stage"),
    ("SELECT DISTINCT ON (kind) kind, id FROM t ORDER BY kind, price DESC, id", "Stage"),
    ("SELECT kind, percentile_disc(0.5) WITHIN GROUP (ORDER BY id) FROM t GROUP BY 1 ORDER BY 1", "Stage"),
    ("SELECT id, rank() OVER (PARTITION BY word ORDER BY n) FROM t ORDER BY 1 LIMIT 40", "Exchange: by hash"),
    ("SELECT to_char(date_trunc('day', at), 'DD TZ'), count(*) FROM p GROUP BY 1 ORDER BY 1", "Stage"),
    ("SELECT count(*), sum(b.id) FROM t a JOIN t b ON a.n = b.n", "Partitioned: true"),
    ("SELECT count(*) FROM p JOIN t ON x = price::float8", "Stage"),
    ("SELECT t.id, x FROM p JOIN t ON t.n = k WHERE x = 3 AND k < 40 ORDER BY 1", "Join Key Filter"),
    ("SELECT k, count(id) FROM p LEFT JOIN t ON n = k AND ok WHERE k < 30 GROUP BY 1 ORDER BY 1", "Join Key Filter"),
    ("SELECT k FROM p WHERE k NOT IN (SELECT n FROM t WHERE n > 9) ORDER BY 1", "Stage"),
    ("SELECT count(*) FROM t WHERE 3000 NOT IN (SELECT n FROM t)", "Stage"),
    ("SELECT count(*) FROM p WHERE k NOT IN (SELECT n FROM t WHERE id < k / 100)", "Stage"),
    ("SELECT count(*) FROM t WHERE NOT (kind IN (1, 2) AND kind IN (0, 3))", "Stage"),
    ("SELECT count(*) FROM t WHERE NOT ((kind = 1 OR kind = 2) AND (kind = 0 OR kind = 3))", "Stage"),
    ("SELECT count(*) FROM t WHERE n IN (1, 2, 4, 5) AND n NOT IN (1, NULL)", "Stage"),
    ("SELECT count(*) FROM t WHERE id = ANY (ARRAY[1, 2, 4, kind + 9]) AND id = ANY (ARRAY[7, 8, 9, id])", "Stage"),
    ("SELECT count(*) FROM t WHERE price > (SELECT max(x) FROM p)", "InitPlan"),
    ("SELECT count(*) FROM t WHERE (SELECT 1 FROM p WHERE x > 9 LIMIT 1) IS NULL", "InitPlan"),
    ("SELECT count(*) FROM t WHERE (SELECT count(*) FROM p HAVING count(*) < 5) IS NULL", "InitPlan"),
    (
        "WITH s AS (SELECT word, sum(price) AS total FROM t GROUP BY 1) \
         SELECT word FROM s WHERE total = (SELECT max(total) FROM s) ORDER BY 1",
        "Materialize",
    ),
];

const SUM: &str = "SELECT count(*), sum(id) FROM t";

/// Starts three nodes with the tables, and returns a session on each that distributes all it can.
async fn start() -> (Cluster, Vec<Client>) {
    let cluster = Cluster::start_ready(3).await;
    let mut gateways = Vec::new();
    for node in cluster.nodes() {
        let gateway = node.connect().await.unwrap();
        for statement in SETUP.iter().filter(|_| gateways.is_empty()) {
            rows(&gateway, statement).await;
        }
        rows(&gateway, "SET flaredb.columnar = force; SET flaredb.distribute = force; SET TimeZone = 'Asia/Tokyo'")
            .await;
        gateways.push(gateway);
    }
    (cluster, gateways)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distributed_plans_give_the_executors_answers() {
    let (cluster, gateways) = start().await;
    let by_rows = cluster.nodes()[0].connect().await.unwrap();
    rows(&by_rows, "SET flaredb.columnar = off; SET TimeZone = 'Asia/Tokyo'").await;

    for ((query, word), gateway) in QUERIES.into_iter().zip(gateways.iter().cycle()) {
        assert_eq!(rows(gateway, query).await, rows(&by_rows, query).await, "{query}");
        // After a failure the plan would be the gateway's own, which has no stages.
        let plan = rows(gateway, &format!("EXPLAIN ANALYZE {query}")).await;
        assert!(plan.contains(word) && plan.contains("Bytes Sent") && !plan.contains("Row Plan"), "{query}\n{plan}");
    }

    for gateway in &gateways {
        assert_eq!(refusal(gateway, "SELECT sum(n + 1) FROM t").await, "22003");
        assert_eq!(refusal(gateway, "SELECT id FROM t WHERE 1 / kind > 7").await, "22012");

        rows(gateway, "BEGIN; DELETE FROM t WHERE id = 2; INSERT INTO t (id) VALUES (0), (-1), (9000)").await;
        assert_eq!(rows(gateway, SUM).await, "4002|8010997");
        // The row executor would hide a failure to read own writes or single keys.
        for query in [SUM, "SELECT sum(n) FROM t WHERE id IN (1, 9000)"] {
            let plan = rows(gateway, &format!("EXPLAIN ANALYZE {query}")).await;
            assert!(plan.contains("Rows Read") && !plan.contains("Row Plan"), "{query}\n{plan}");
        }

        rows(gateway, "ROLLBACK; SET ROLE reader").await;
        assert_eq!(rows(gateway, SUM).await, "800|1598800");
        rows(gateway, "RESET ROLE").await;
        assert_eq!(rows(gateway, "SELECT count(*) FROM (SELECT DISTINCT n FROM t LIMIT 4294967296) n").await, "1010");
    }

    // More queries in a row than a worker admits at once.
    for _ in 0..40 {
        assert!(rows(&gateways[0], &format!("EXPLAIN ANALYZE {SUM}")).await.contains("Stage"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_nodes_charge_the_resource_group_of_a_query() {
    let (cluster, gateways) = start().await;
    let admin = &gateways[0];

    // Without distribution, the other nodes only serve scans.
    for distribute in ["force", "off"] {
        let role = format!("tenant_{distribute}");
        rows(admin, &format!("CREATE ROLE {role} LOGIN SUPERUSER; ALTER ROLE {role} SET flaredb.cpu_weight = 7")).await;
        let tenant = connect(&format!("{} user={role}", cluster.nodes()[0].connection())).await.unwrap();
        rows(&tenant, &format!("SET flaredb.columnar = force; SET flaredb.distribute = {distribute}")).await;

        let usage = format!("SELECT max(cpu_ms) > 20 FROM flaredb.usage WHERE role_name = '{role}' AND sessions = 0");
        wait::until("a node without the session has worked for it", Duration::from_secs(60), || async {
            rows(&tenant, "SELECT word, sum(price) FROM t GROUP BY 1").await;
            ensure!(rows(admin, &usage).await == "t", "not yet");
            Ok(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn workers_read_the_transactions_snapshot_and_serializable_notices() {
    let (_cluster, gateways) = start().await;
    let [one, other] = [&gateways[0], &gateways[1]];
    for gateway in [one, other] {
        rows(gateway, "BEGIN ISOLATION LEVEL SERIALIZABLE").await;
        assert_eq!(rows(gateway, SUM).await, "4000|8002000");
    }
    rows(one, "INSERT INTO t (id) VALUES (9000); COMMIT").await;
    assert_eq!(rows(other, SUM).await, "4000|8002000");
    assert_eq!(refusal(other, "INSERT INTO t (id) VALUES (-5); COMMIT").await, "40001");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_dies_in_mid_stream_leaves_no_partial_answer() {
    const ROWS: usize = 6000;
    let (mut cluster, gateways) = start().await;

    // The rows of each region exceed what the exchanges buffer.
    let table =
        "CREATE TABLE wide (id int PRIMARY KEY, body text) SPLIT AT VALUES (1000), (2000), (3000), (4000), (5000)";
    rows(&gateways[0], table).await;
    rows(
        &gateways[0],
        &format!("INSERT INTO wide SELECT g, repeat(md5(g::text), 300) FROM generate_series(1, {ROWS}) g"),
    )
    .await;

    rows(&gateways[0], "BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR FOR TABLE wide; FETCH 1 c").await;
    rows(&gateways[1], "DELETE FROM wide WHERE id % 1000 = 999").await;

    cluster.kill(2);
    match gateways[0].execute("MOVE ALL c", &[]).await {
        Ok(count) => assert_eq!(count as usize, ROWS - 1),
        Err(error) => assert_eq!(error.code().map(|code| code.code()), Some("58000"), "{error:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_outlasts_a_dead_worker_and_a_timeout_ends_it() {
    let (mut cluster, gateways) = start().await;
    rows(&gateways[0], "SET statement_timeout = 500").await;
    let endless = "SELECT count(*) FROM t a JOIN t b USING (ok) JOIN t c USING (ok) WHERE a.id + b.id < c.id";
    assert_eq!(refusal(&gateways[0], endless).await, "57014");

    // These joins reject all pairs, and would keep all threads of the columnar engine for many minutes.
    for kind in ["INNER", "LEFT", "RIGHT"] {
        let many = "SELECT a.id * p.k AS x FROM t a, p WHERE k < 50";
        let rejecting = format!("SELECT count(x), count(id) FROM ({many}) l {kind} JOIN t ON md5((x + id)::text) = ''");
        assert_eq!(refusal(&gateways[0], &rejecting).await, "57014");
    }

    rows(&gateways[0], "SET statement_timeout = '30s'").await;
    assert_eq!(rows(&gateways[0], SUM).await, "4000|8002000");

    rows(&gateways[0], "RESET statement_timeout").await;
    cluster.kill(2);
    let answer = tokio::time::timeout(Duration::from_secs(60), rows(&gateways[0], SUM)).await;
    assert_eq!(answer.as_deref(), Ok("4000|8002000"));
}
