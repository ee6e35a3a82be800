//! Time by cause, the history of waits and the findings, on real processes. `./dev faults console` has the slower causes.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, refusal, rows},
    wait,
};
use tokio_postgres::Client;

/// Several periods of the recorder, since the machine may be busy.
const RECORD_LIMIT: Duration = Duration::from_secs(60);

async fn wait_for(client: &Client, query: &str, expected: &str) {
    wait::until(query, RECORD_LIMIT, || async {
        let found = rows(client, query).await;
        ensure!(found == expected, "it is {found:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_wait_at_any_node_has_its_cause_key_and_blocker_also_after_a_restart() {
    let mut cluster = Cluster::start_ready(3).await;
    let holder = cluster.nodes()[0].connect().await.unwrap();
    let setup = "CREATE EXTENSION pg_stat_statements; CREATE TABLE t (id int PRIMARY KEY, n int); \
                 INSERT INTO t VALUES (7, 0); CREATE ROLE ann";
    rows(&holder, setup).await;
    let pid = rows(&holder, "SELECT pg_backend_pid()").await;
    let mut waiters = Vec::new();
    for node in cluster.nodes() {
        waiters.push(node.connect().await.unwrap());
    }

    rows(&holder, "BEGIN").await;
    rows(&holder, "UPDATE t SET n = 1 WHERE id = 7").await;
    let observer = cluster.nodes()[1].connect().await.unwrap();
    let waits = "SELECT count(DISTINCT store_id), cause, wait_event, table_name, row, blocking_query \
                 FROM flaredb.wait_history WHERE blocking_pid IS NOT NULL GROUP BY 2, 3, 4, 5, 6";
    let history = "3|lock|tuple|t|(7)|UPDATE t SET n = $1 WHERE id = $2";
    let release = async {
        wait_for(&observer, waits, history).await;
        let remedy = "SELECT remedy FROM flaredb.findings WHERE kind = 'blocking transaction'";
        wait_for(&observer, &format!("SELECT strpos(({remedy}), 'pid = {pid} ') > 0"), "t").await;
        assert_eq!(rows(&observer, &rows(&observer, remedy).await).await, "t");
    };
    let updates = waiters.iter().map(|waiter| rows(waiter, "UPDATE t SET n = n + 1 WHERE id = 7"));
    futures::join!(futures::future::join_all(updates), release);

    let times = "SELECT calls, lock_ms > 0.8 * total_ms, \
                 abs(cpu_ms + cpu_wait_ms + lock_ms + other_nodes_ms + raft_and_disk_ms + admission_ms + other_ms - total_ms) < 5 \
                 FROM flaredb.statements WHERE query LIKE 'UPDATE t SET n = n +%'";
    wait_for(&observer, times, "3|t|t").await;

    cluster.kill_all(&[0, 1, 2]);
    (0..3).for_each(|node| cluster.start(node));
    cluster.wait_ready().await;
    let observer = cluster.nodes()[2].connect().await.unwrap();
    assert_eq!(rows(&observer, waits).await, history);

    let views = "CREATE VIEW waits AS TABLE flaredb.wait_history; CREATE VIEW findings AS TABLE flaredb.findings; \
                 GRANT SELECT ON waits, findings TO ann";
    rows(&observer, views).await;
    rows(&observer, "SET ROLE ann").await;
    assert_eq!(refusal(&observer, "TABLE flaredb.wait_history").await, "42501");
    let seen = "SELECT DISTINCT query, num_nonnulls(query_id, wait_event, table_name, row, blocking_query) FROM waits";
    assert_eq!(rows(&observer, seen).await, "<insufficient privilege>|0");
    assert_eq!(refusal(&observer, "TABLE findings").await, "42501");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_index_is_named_with_each_engine_until_its_remedy_has_run() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "CREATE EXTENSION pg_stat_statements").await;
    let tables = "CREATE TABLE ticket (id int PRIMARY KEY, \"Owner\" int, email text, made int, doc jsonb, parent int); \
                  INSERT INTO ticket SELECT n, n, 'U' || n, n, jsonb_build_object('k', n), 0 FROM generate_series(1, 6000) n; \
                  CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent SELECT generate_series(0, 5); \
                  ALTER TABLE ticket ADD FOREIGN KEY (parent) REFERENCES parent; ANALYZE ticket; \
                  CREATE FUNCTION everything() RETURNS bigint LANGUAGE plpgsql \
                  AS 'BEGIN RETURN (SELECT count(made) FROM ticket); END'";
    rows(&client, tables).await;

    for _ in 0..5 {
        for (engine, query) in [
            ("off", "SELECT id FROM ticket WHERE \"Owner\" = 5"),
            ("force", "SELECT id FROM ticket WHERE lower(email) = 'u5'"),
            ("auto", "SELECT id FROM ticket ORDER BY made DESC LIMIT 3"),
            ("auto", "SELECT made FROM ticket WHERE email LIKE 'U599%'"),
            ("auto", "SELECT made FROM ticket WHERE doc ->> 'k' = '5'"),
            ("auto", "SELECT made FROM ticket WHERE doc @> '{\"k\": 5}'"),
            ("auto", "DELETE FROM parent WHERE id = (SELECT max(id) FROM parent)"),
            // These need all rows that they read.
            ("auto", "SELECT sum(made) FROM ticket WHERE made > 0"),
            ("off", "SELECT everything() FROM ticket WHERE id < 9 AND email = 'U5'"),
        ] {
            rows(&client, &format!("SET flaredb.columnar = {engine}")).await;
            rows(&client, query).await;
        }
    }
    rows(&client, "RESET flaredb.columnar").await;
    let counts = "SELECT rows, rows_read FROM flaredb.statements WHERE query LIKE 'SELECT id FROM ticket WHERE%'";
    assert_eq!(rows(&client, counts).await, "5|30000\n5|30000");

    let remedies = "SELECT remedy FROM flaredb.findings WHERE kind = 'missing index' ORDER BY remedy COLLATE \"C\"";
    let expected = [
        "(\"Owner\")",
        "((doc ->> 'k'))",
        "(email text_pattern_ops)",
        "(lower(email))",
        "(made)",
        "(parent)",
        "USING gin (doc)",
    ]
    .map(|keys| format!("CREATE INDEX CONCURRENTLY ON public.ticket {keys};"));
    wait_for(&client, remedies, &expected.join("\n")).await;
    for remedy in expected {
        rows(&client, &remedy).await;
    }
    assert_eq!(rows(&client, remedies).await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prepared_transaction_that_blocks_is_named_among_others() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE u (id int); INSERT INTO t VALUES (1), (2)").await;
    for (gid, statement) in [("a", "DELETE FROM t WHERE id = 1"), ("b", "DELETE FROM t WHERE id = 2"), ("c", "LOCK u")]
    {
        rows(&client, &format!("BEGIN; {statement}; PREPARE TRANSACTION '{gid}'")).await;
    }

    let (writer, reader) = (cluster.nodes()[0].connect().await.unwrap(), cluster.nodes()[0].connect().await.unwrap());
    let release = async {
        let remedies = ["ROLLBACK PREPARED 'b';", "ROLLBACK PREPARED 'c';"];
        let query = "SELECT remedy FROM flaredb.findings WHERE kind = 'blocking transaction' ORDER BY 1";
        wait_for(&client, query, &remedies.join("\n")).await;
        for remedy in remedies {
            rows(&client, remedy).await;
        }
    };
    futures::join!(rows(&writer, "DELETE FROM t WHERE id = 2"), rows(&reader, "TABLE u"), release);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn columnar_plans_show_expressions_as_postgresql_does() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    let setup = "CREATE TABLE o (id int PRIMARY KEY, amount numeric(9, 2), note text, doc jsonb); \
                 INSERT INTO o VALUES (7, 1, 'a', '{}'); SET flaredb.columnar = force";
    rows(&client, setup).await;
    for (query, line) in [
        (
            "SELECT id FROM o ORDER BY substr(note, 2, 3), doc ->> 'k'",
            "Sort Key: substr(note, 2, 3), (doc ->> 'k'::text)",
        ),
        ("SELECT note FROM o GROUP BY 1 ORDER BY avg(amount)", "Sort Key: avg(amount)"),
        ("SELECT 1 FROM o a JOIN o b ON a.note = upper(b.note) || 'x'", "(upper(b.note) || 'x'::text)"),
        ("SELECT id FROM o ORDER BY id = 0 OR 7 / id > 1", "Sort Key: ((id = 0) OR ((7 / id) > 1))"),
        ("SELECT count(*) FROM o WHERE id > 5", "Index Cond: (id > 5)"),
    ] {
        let plan = rows(&client, &format!("EXPLAIN (COSTS off) {query}")).await;
        assert!(plan.starts_with("Custom Scan (Columnar)") && plan.contains(line), "{plan}");
    }
    let generic = rows(&client, "EXPLAIN (GENERIC_PLAN) SELECT count(*) FROM o WHERE note = $1").await;
    assert!(generic.contains("Seq Scan on o") && generic.contains("Filter: (note = $1)"), "{generic}");
    let join = "EXPLAIN (ANALYZE, FORMAT json) SELECT 1 FROM o a JOIN o b USING (note)";
    assert!(rows(&client, join).await.contains("\"Hash Batches\": 1"));
}
