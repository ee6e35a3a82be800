//! Tests of the `--memory` limit on a real process.

use tests::cluster::{Cluster, Node, connect, refusal, rows};

/// Returns a field of `/proc/PID/status`, in MiB.
pub(crate) fn mib(node: &Node, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid().unwrap())).unwrap();
    status.lines().find_map(|line| line.strip_prefix(field)?.trim_end_matches("kB").trim().parse::<u64>().ok()).unwrap()
        >> 10
}

#[tokio::test]
async fn a_statement_that_wants_too_much_gets_53200() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let greedy = node.connect().await.unwrap();
    let modest = node.connect().await.unwrap();
    rows(&modest, "CREATE TABLE t (id int); BEGIN; INSERT INTO t VALUES (1)").await;

    for sql in [
        "SELECT cardinality(ARRAY(SELECT repeat('x', 100000) || n FROM generate_series(1, 10000) AS n))",
        "SELECT cardinality(array_agg(repeat('x', 100000) || n)) FROM generate_series(1, 10000) AS n",
        "SELECT length(string_agg(repeat(n::text, 5000), '')) FROM generate_series(1, 40000) AS n",
        "SELECT length(repeat('x', 900000000))",
        "SELECT length(replace(repeat('x', 20000), 'x', repeat('y', 30000)))",
        "SELECT length(format('%*s', 600000000, 'x'))",
        "SELECT cardinality(array_fill(1, ARRAY[20000000]))",
        "SELECT cardinality(string_to_array(repeat('x', 20000000), NULL))",
    ] {
        assert_eq!(refusal(&greedy, sql).await, "53200", "{sql}");
        let peak = mib(node, "VmHWM:") - mib(node, "RssFile:");
        assert!(peak <= 512, "{peak} MiB after {sql}");
    }

    rows(&modest, "COMMIT").await;
    assert_eq!(rows(&greedy, "SELECT length(repeat('x', 9000000)) FROM t").await, "9000000");
    assert_eq!(rows(&greedy, "SELECT generate_series(1, 20000000) LIMIT 1").await, "1");
    assert_eq!(rows(&greedy, "SELECT length(replace(repeat('x', 20000), 'z', repeat('y', 30000)))").await, "20000");
}

#[tokio::test]
async fn a_join_that_repeats_a_long_value_leaves_the_columnar_engine() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    rows(&client, "CREATE TABLE wide AS SELECT repeat('x', 200000) AS body").await;
    rows(&client, "CREATE TABLE many AS SELECT generate_series(1, 5000) AS n; SET flaredb.columnar = 'force'").await;

    // One batch of the join would take 1 GB.
    assert_eq!(rows(&client, "SELECT sum(octet_length(body || n)) FROM wide, many").await, "1000018893");
    let peak = mib(node, "VmHWM:") - mib(node, "RssFile:");
    assert!(peak <= 512, "{peak} MiB");
}

/// Returns `pattern` for each number below `count`, with that number in the place of `#`.
fn numbered(pattern: &str, count: usize, separator: &str) -> String {
    Vec::from_iter((0..count).map(|number| pattern.replace('#', &number.to_string()))).join(separator)
}

#[tokio::test]
async fn grouping_sets_defaults_and_variables_that_repeat_a_long_value_stay_within_the_limit() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();

    let columns = numbered("n * # AS c#", 9, ", ");
    rows(
        &client,
        &format!("CREATE TABLE t AS SELECT repeat('x', 999999 + n) AS b, {columns} FROM generate_series(1, 2) n"),
    )
    .await;
    let cube = format!("SELECT max(b) AS b, count(*) AS n FROM t GROUP BY CUBE ({})", numbered("c#", 9, ", "));
    let totals = format!("SELECT count(*), sum(n), sum(octet_length(b)) FROM ({cube}) groups");
    assert_eq!(rows(&client, &totals).await, "1022|1024|1022000512");

    rows(&client, "CREATE TABLE short AS SELECT generate_series(1, 3000) AS n").await;
    rows(&client, "ALTER TABLE short ADD b text DEFAULT repeat('x', 500000); SET flaredb.columnar = 'force'").await;
    assert_eq!(rows(&client, "SELECT sum(octet_length(b)) FROM short").await, "1500000000");

    let copies = numbered("b", 300, ", ");
    for (variables, body) in [
        (numbered("v# text := b;", 300, " "), String::new()),
        (String::new(), format!("RAISE DEBUG '{}', {copies};", "% ".repeat(300))),
        (String::new(), format!("EXECUTE 'SELECT 1' USING {copies};")),
    ] {
        let block = format!("DO $$DECLARE b text := repeat('x', 5000000); {variables} BEGIN {body} END$$");
        assert_eq!(refusal(&client, &block).await, "53200");
    }
    let peak = mib(node, "VmHWM:") - mib(node, "RssFile:");
    assert!(peak <= 512, "{peak} MiB");
}

#[tokio::test]
async fn a_body_or_a_generated_statement_that_is_too_long_to_parse_gets_53200() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    // Each text is a single token to the message that brings it.
    let list = ",1".repeat(1_200_000);
    let generated = "'SELECT 1 IN (1' || repeat(',1', 1200000) || ')'";
    for sql in [
        format!("DO $$ BEGIN EXECUTE {generated}; END $$"),
        format!("SELECT query_to_xml({generated}, false, false, '')"),
        format!("DO 'BEGIN PERFORM 1 IN (1{list}); END'"),
        format!("CREATE FUNCTION f() RETURNS bool LANGUAGE sql AS 'SELECT 1 IN (1{list})'"),
    ] {
        assert_eq!(refusal(&client, &sql).await, "53200", "{}", &sql[..50]);
    }

    rows(&client, "DO $$ BEGIN EXECUTE format('SELECT %L', repeat(',1', 1200000)); END $$").await;
}

#[tokio::test]
async fn the_statement_after_a_large_index_build_is_not_refused() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "CREATE TABLE w (n int PRIMARY KEY, s text)").await;
    rows(&client, "INSERT INTO w SELECT n, md5(n::text) || repeat('x', 200) FROM generate_series(1, 100000) n").await;
    // The entries are far larger than the rows, so the session's thread hands on much more memory than it receives.
    rows(&client, "CREATE INDEX ON w (s, s, s, s, s, s, s, s, s, s)").await;
    rows(&client, "DELETE FROM w WHERE n <= 5000").await;
    assert_eq!(rows(&client, "SELECT min(n) FROM w").await, "5001");
}

#[tokio::test]
async fn a_session_does_not_keep_the_constants_of_its_do_blocks() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    for length in 9_000_000..9_000_030 {
        rows(&client, &format!("DO $$ DECLARE a text; BEGIN a := repeat('x', {length}); END $$")).await;
    }
    assert!(mib(node, "RssAnon:") <= 300, "{} MiB", mib(node, "RssAnon:"));
}

#[tokio::test]
async fn rows_beyond_the_memory_stream_or_spill() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();

    rows(
        &client,
        "CREATE VIEW wide AS SELECT n, n || repeat('x', 4000) AS s FROM generate_series(1, 40000) n OFFSET 0",
    )
    .await;

    let recursion = "WITH RECURSIVE r (n, s) AS (SELECT 1, repeat('x', 100000) UNION ALL SELECT n + 1, s FROM r WHERE n < 6000) SELECT count(s) FROM r";
    for (sql, expected) in [
        (recursion, "6000"),
        ("SELECT generate_series(1, 2000000) ORDER BY 1 LIMIT 1", "1"),
        (
            "SELECT generate_series('2000-01-01'::timestamp, '2000-08-01', '1 second') OFFSET 86400 LIMIT 1",
            "2000-01-02 00:00:00",
        ),
        // The columnar engine's hash table does not fit in memory, so the row executor runs the join and spills.
        ("SET flaredb.columnar = force; SELECT count(*) FROM wide a JOIN wide b ON a.n = b.n AND a.s <= b.s", "40000"),
    ] {
        assert_eq!(rows(&client, sql).await, expected, "{sql}");
        let peak = mib(node, "VmHWM:") - mib(node, "RssFile:");
        assert!(peak <= 512, "{peak} MiB after {sql}");
    }
}

#[tokio::test]
async fn operators_spill_on_a_node_that_is_full() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    let table =
        "CREATE TABLE w AS SELECT n, repeat(md5(n::text), 100) AS s FROM generate_series(1, 12000) n; ANALYZE w";
    rows(&client, table).await;

    // Notifications cannot spill. The limit for statements is 7/8 of 512 MiB, which no single group may fill.
    let databases = ["a", "b", "c", "d"];
    for name in databases {
        rows(&client, &format!("CREATE DATABASE {name}")).await;
    }
    let hold = "BEGIN; SELECT count(pg_notify('c', repeat('x', 7000) || n)) FROM generate_series(1, 200) n";
    let mut holders = Vec::new();
    let counted_mib = || mib(node, "RssAnon:") + mib(node, "RssFile:").saturating_sub(512 / 5);
    let mut fill = async || {
        while counted_mib() < 450 {
            let database = databases[holders.len() % databases.len()];
            let holder = connect(&format!("{} dbname={database}", node.connection())).await.unwrap();
            rows(&holder, hold).await;
            holders.push(holder);
        }
    };

    for engine in ["off", "force"] {
        rows(&client, &format!("SET flaredb.columnar = {engine}")).await;
        for query in [
            "SELECT DISTINCT s FROM w",
            "SELECT s, count(*) FROM w GROUP BY s",
            "SELECT s FROM w ORDER BY s OFFSET 0",
            "SELECT a.s FROM w a JOIN w b USING (s)",
            "SELECT s FROM w INTERSECT SELECT s FROM w",
            "WITH m AS MATERIALIZED (TABLE w) SELECT s FROM m",
            "SELECT last_value(s) OVER () AS s FROM w",
        ] {
            fill().await;
            assert_eq!(rows(&client, &format!("SELECT count(s) FROM ({query}) q")).await, "12000", "{query}");
        }
    }

    fill().await;
    assert_eq!(refusal(&client, "SELECT cardinality(array_agg(s)) FROM w").await, "53200");
}

#[tokio::test]
async fn five_hundred_idle_connections_cost_less_than_50_mb() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let before = mib(node, "RssAnon:");
    let mut sessions = Vec::new();
    for _ in 0..500 {
        let session = node.connect().await.unwrap();
        rows(&session, "SELECT 1").await;
        sessions.push(session);
    }
    let cost = mib(node, "RssAnon:").saturating_sub(before);
    println!("500 idle connections: {cost} MiB");
    assert!(cost << 20 <= 50_000_000, "{cost} MiB");
}
