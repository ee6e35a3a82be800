//! Bulk loading (file ingestion) and the stores' columnar cache, on real processes.

use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;
use tests::{
    cluster::{Cluster, refusal, rows},
    wait,
};
use tokio_postgres::Client;

/// Copies rows `(id, id % 7, 200 digits)` into a table.
pub async fn copy(client: &Client, table: &str, ids: impl Iterator<Item = u32>) -> Result<u64, tokio_postgres::Error> {
    let mut sink = std::pin::pin!(client.copy_in(&format!("COPY {table} FROM STDIN")).await?);
    for ids in Vec::from_iter(ids).chunks(500) {
        sink.send(Bytes::from(String::from_iter(ids.iter().map(|id| format!("{id}\t{}\t{id:0200}\n", id % 7)))))
            .await?;
    }
    sink.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_keeps_committed_loads_and_shows_nothing_of_open_ones() {
    let mut cluster = Cluster::launch_with(3, &[], true);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    rows(&client, "BEGIN; CREATE TABLE t (id int PRIMARY KEY, n int, s text)").await;
    copy(&client, "t", (1..=14_000).rev()).await.unwrap();
    rows(&client, "COMMIT").await;
    rows(&client, "CREATE UNIQUE INDEX ON t (s)").await;
    rows(&client, "CREATE TABLE u (LIKE t INCLUDING INDEXES)").await;
    rows(&client, "INSERT INTO u SELECT * FROM t").await;

    rows(&client, "BEGIN; CREATE TABLE open AS SELECT * FROM u; TRUNCATE t").await;
    copy(&client, "t", 1..=5_000).await.unwrap();

    cluster.cut_power(&[0, 1, 2]);
    for index in 0..3 {
        cluster.start(index);
    }
    cluster.wait_ready().await;

    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(rows(&client, "SELECT count(*), sum(n) FROM t").await, "14000|42000");
    assert_eq!(rows(&client, "SELECT count(*), sum(n), to_regclass('open') IS NULL FROM u").await, "14000|42000|t");
    assert_eq!(refusal(&client, "INSERT INTO t VALUES (0, 0, lpad('9999', 200, '0'))").await, "23505");

    // The cluster counts as ready once two of its three nodes are up, so retry until the third has caught up.
    let verify = || async { cluster.nodes()[0].ctl(&["region", "verify", "--all"]) };
    wait::until("all replicas are equal", Duration::from_secs(60), verify).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unordered_loads_of_several_chunks_are_merged() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    // With 14,000 keys of 1,000 bytes, the bulk load is sorted in two chunks. In the first INSERT, the first and the
    // last row have the same key but fall into different chunks.
    let rows_query = "SELECT id * 7919 % 14000, lpad((id % 14000)::text, 1000, 'x') FROM generate_series";
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, s text UNIQUE)").await;
    let twice = client.batch_execute(&format!("INSERT INTO t {rows_query}(0, 14000) AS id")).await.unwrap_err();
    assert_eq!(twice.as_db_error().and_then(|error| error.constraint()), Some("t_pkey"), "{twice:?}");
    rows(&client, &format!("INSERT INTO t {rows_query}(1, 14000) AS id")).await;
    assert_eq!(rows(&client, "SELECT count(*), sum(id) FROM t").await, "14000|97993000");
    rows(&client, "CREATE UNIQUE INDEX ON t (s DESC); ALTER TABLE t DROP CONSTRAINT t_s_key").await;
    let by_index = "SELECT count(*) FROM generate_series(0, 13999, 97) AS n WHERE EXISTS (SELECT FROM t WHERE s = lpad(n::text, 1000, 'x'))";
    assert_eq!(rows(&client, by_index).await, "145");
    rows(&client, "DROP INDEX t_s_idx; UPDATE t SET s = lpad('0', 1000, 'x') WHERE id = 13999").await;
    assert_eq!(refusal(&client, "CREATE UNIQUE INDEX ON t (s)").await, "23505");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_changes_see_each_row_of_a_large_table() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    rows(&client, "CREATE TABLE p (a int8, b int, UNIQUE (b, a))").await;
    rows(&client, "INSERT INTO p SELECT g, -g FROM generate_series(0, 2999) g UNION ALL SELECT 1, NULL").await;
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, a int, b int)").await;
    rows(&client, "INSERT INTO t SELECT g, g % 3000, -g % 3000 FROM generate_series(1, 9000) g").await;

    let key = "ADD FOREIGN KEY (a, b) REFERENCES p (a, b) MATCH FULL";
    let changes = [(key, "23503"), ("ADD CHECK (a <> 1 OR b IS NOT NULL)", "23514"), ("ALTER b SET NOT NULL", "23502")];
    // The scan turns from rows to column blocks after row 2048.
    for (id, end) in [(2048, "COMMIT"), (2049, "COMMIT"), (9000, "COMMIT"), (8000, "SELECT")] {
        for (change, state) in changes {
            rows(&client, &format!("BEGIN; UPDATE t SET a = 1, b = NULL WHERE id = {id}; {end}")).await;
            assert_eq!(refusal(&client, &format!("ALTER TABLE t {change}")).await, state, "{change}, row {id}");
            rows(&client, "ROLLBACK").await;
        }
        rows(&client, &format!("UPDATE t SET a = 1, b = -1 WHERE id = {id}")).await;
    }

    rows(&client, "BEGIN; DELETE FROM p WHERE a = 2999").await;
    assert_eq!(refusal(&client, &format!("ALTER TABLE t {key}")).await, "23503");
    rows(&client, "ROLLBACK").await;

    rows(&client, &format!("ALTER TABLE t {key}; CREATE INDEX ON t (b); SET enable_seqscan = off")).await;
    assert_eq!(rows(&client, "SELECT count(*), sum(id) FROM t WHERE b = -1").await, "7|30100");

    rows(&client, "ALTER TABLE t ALTER id TYPE int8").await;
    let jobs = "SELECT string_agg(kind, ', ' ORDER BY job_id) FROM flaredb.jobs \
        WHERE state = 'succeeded' AND done = 9000 AND kind <> 'statistics'";
    assert_eq!(rows(&client, jobs).await, "validation, index build, table rewrite");

    // Wider columns and a renamed label add no second rewrite, although the table is large enough for a job.
    let rewrite_nothing = [
        "CREATE TYPE mood AS ENUM ('sad')",
        "CREATE TABLE w (id numeric(6,2) PRIMARY KEY, s varchar(4) UNIQUE, m mood)",
        "INSERT INTO w SELECT g, g, 'sad' FROM generate_series(1, 5000) g",
        "ALTER TABLE w ALTER id TYPE numeric, ALTER s TYPE text USING s::text",
        "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'",
    ];
    for statement in rewrite_nothing {
        rows(&client, statement).await;
    }
    assert_eq!(rows(&client, "SELECT count(*) FROM flaredb.jobs WHERE kind = 'table rewrite'").await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scans_of_column_blocks_see_every_change() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    let earlier = node.connect().await.unwrap();

    rows(&client, "BEGIN; CREATE TABLE t (id int PRIMARY KEY, n int, s text)").await;
    copy(&client, "t", 1..=21_000).await.unwrap();
    rows(&client, "SAVEPOINT twice").await;
    let twice = copy(&client, "t", 21_000..23_000).await.unwrap_err();
    assert_eq!(twice.code().map(|code| code.code()), Some("23505"));
    rows(&client, "ROLLBACK TO twice; COMMIT").await;

    let totals = "SELECT count(*), sum(n), count(s) FROM t";
    assert_eq!(rows(&client, "SELECT count(*) FROM t").await, "21000");
    assert_eq!(rows(&earlier, &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {totals}")).await, "21000|63000|21000");
    assert!(crate::metrics::scrape(node).await.unwrap()["flaredb_column_block_bytes"] > 4e6);

    for (change, expected) in [
        ("UPDATE t SET n = n + 5, s = NULL WHERE id = 77", "21000|63005|20999"),
        ("DELETE FROM t WHERE id BETWEEN 701 AND 1400", "20300|60905|20299"),
        ("INSERT INTO t VALUES (0, 1, ''), (800, 1, ''), (99999, 1, '')", "20303|60908|20302"),
        ("UPDATE t SET n = n + 1 WHERE id BETWEEN 2001 AND 5000", "20303|63908|20302"),
    ] {
        rows(&client, change).await;
        for _ in 0..2 {
            assert_eq!(rows(&client, totals).await, expected, "after {change}");
        }
        assert_eq!(rows(&earlier, totals).await, "21000|63000|21000", "the old snapshot after {change}");
        let part = "SELECT count(*), sum(n) FROM t WHERE id BETWEEN 7001 AND 14000";
        assert_eq!(rows(&client, part).await, "7000|21000", "a part of a block without {change}");
    }

    rows(&earlier, "COMMIT").await;
    rows(&client, "ALTER TABLE t DROP n, ADD n int DEFAULT 2").await;
    assert_eq!(rows(&client, totals).await, "20303|40606|20302");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sorted_load_builds_blocks_that_outlive_a_split() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    let block_bytes = || async { crate::metrics::scrape(node).await.unwrap()["flaredb_column_block_bytes"] };

    rows(&client, "BEGIN; CREATE TABLE t (id int PRIMARY KEY, n int, s text)").await;
    copy(&client, "t", 1..=63_000).await.unwrap();
    rows(&client, "COMMIT").await;

    let built = wait::until("all blocks are built", Duration::from_secs(60), || async {
        let built = block_bytes().await;
        // Three of the four blocks take less than 300 kB.
        anyhow::ensure!(built > 3.2e5, "{built}");
        Ok(built)
    })
    .await;
    assert!(built < 4e5, "{built}");

    rows(&client, "ALTER TABLE t SPLIT AT VALUES (20000)").await;
    assert_eq!(rows(&client, "SELECT count(*), sum(n) FROM t").await, "63000|189000");
    assert_eq!(block_bytes().await, built, "a new block would have only the column n");

    rows(&client, "UPDATE t SET n = n + 1 WHERE id IN (19999, 20000)").await;
    assert_eq!(rows(&client, "SELECT sum(n) FROM t").await, "189002");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_follow_a_leadership_transfer() {
    let cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();

    rows(&client, "BEGIN; CREATE TABLE t (id int PRIMARY KEY, n int, s text)").await;
    copy(&client, "t", 1..=3_000).await.unwrap();
    rows(&client, "COMMIT; SET flaredb.columnar = force").await;
    assert_eq!(rows(&client, "SELECT count(s) FROM t").await, "3000");

    wait::until("every store has led the table, and has its block", Duration::from_secs(120), || async {
        let stores = node.ctl(&["store", "list"])?;
        let regions = node.ctl(&["region", "list", "--table", "t"])?;
        for other in cluster.nodes() {
            if crate::metrics::scrape(other).await?["flaredb_column_block_bytes"] < 6e5 {
                let store = stores.as_array().into_iter().flatten().find(|store| store["address"] == *other.address());
                let store = store.map(|store| store["id"].to_string()).unwrap_or_default();
                node.ctl(&["region", "transfer-leader", "--hold=0s", &regions[0]["id"].to_string(), &store])?;
                anyhow::bail!("store {store} has no block");
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn analyze_builds_blocks_of_the_narrow_columns() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    let block_bytes = || async { crate::metrics::scrape(node).await.unwrap()["flaredb_column_block_bytes"] };

    rows(&client, "BEGIN; CREATE TABLE t (id int PRIMARY KEY, n numeric(9, 1), s text)").await;
    copy(&client, "t", (1..=50_000).rev()).await.unwrap();
    rows(&client, "COMMIT").await;
    assert_eq!(block_bytes().await, 0.0, "the rows did not come in the key's order");

    rows(&client, "ANALYZE t").await;
    let built = block_bytes().await;
    assert!((1e5..1e6).contains(&built), "{built}");
    assert_eq!(rows(&client, "SELECT count(*), sum(n) FROM t").await, "50000|150003.0");
    assert_eq!(block_bytes().await, built);

    // Arrow's decimals cannot hold NaN. A query on the other columns must still work, although the columnar cache
    // stores all columns of a row together.
    rows(&client, "UPDATE t SET n = 'NaN' WHERE id <= 100").await;
    assert_eq!(rows(&client, "SELECT max(id), count(s) FROM t").await, "50000|50000");
}

#[tokio::test]
async fn statistics_come_by_themselves_and_change_plans() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    rows(&client, "BEGIN; CREATE TABLE big (id int PRIMARY KEY, n int, s text); CREATE TABLE small AS SELECT 3 AS n")
        .await;
    copy(&client, "big", 1..=10_000).await.unwrap();
    rows(&client, "CREATE INDEX common ON big (n); CREATE INDEX rare ON big (s); COMMIT").await;
    rows(&client, "SET flaredb.columnar = off; SELECT count(*) FROM small").await;

    // Test all three index choices with a single EXPLAIN. The first planning triggers an automatic ANALYZE, so a second
    // statement might already be planned with statistics.
    let explain = "EXPLAIN SELECT * FROM big a WHERE n IN (1, 2, 3) UNION ALL SELECT * FROM big b WHERE s > '1' \
                   UNION ALL SELECT c.* FROM big c, small x, small y WHERE c.id = x.n + y.n";
    let choices = async || {
        let plan = rows(&client, explain).await;
        (
            [plan.contains("using common on big a"), plan.contains("using rare on big b")],
            plan.contains("using big_pkey on big c"),
        )
    };

    assert_eq!(choices().await, ([true, false], false), "without statistics");
    tests::wait::until("the plans follow the statistics", tests::cluster::READY_LIMIT, || async {
        let now = choices().await;
        anyhow::ensure!(now == ([false, true], true), "{now:?}");
        Ok(())
    })
    .await;
}

/// Creates the table `t`, runs the SQL `before`, and copies 12,000 rows into the table. During the COPY, the session
/// `other` runs the SQL `meanwhile`. Returns whether the COPY was committed as a bulk load.
async fn staged(client: &Client, other: &Client, before: &str, meanwhile: &str) -> Result<bool, String> {
    rows(client, "DROP TABLE IF EXISTS t; CREATE TABLE t (id int PRIMARY KEY, n serial UNIQUE CHECK (n > 0))").await;
    rows(client, before).await;

    let storage = "SELECT relfilenode FROM pg_class WHERE relname = 't'";
    let blank = rows(client, storage).await;

    let mut sink = std::pin::pin!(client.copy_in("COPY t (id) FROM STDIN").await.unwrap());
    sink.send(Bytes::from(String::from_iter((1..=12_000).map(|id| format!("{id}\n"))))).await.unwrap();
    let progress = "SELECT relid::regclass, command, tuples_processed, bytes_processed FROM pg_stat_progress_copy";
    shows(other, progress, "t|COPY FROM|12000|60894").await;

    rows(other, "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM witness").await;
    rows(other, meanwhile).await;

    let copied = sink.finish().await.map_err(|error| error.code().expect("an SQL error").code().to_owned());
    let is_swapped = rows(client, storage).await != blank;
    if is_swapped {
        assert_eq!(rows(other, "SELECT count(*) FROM t").await, "0", "the older snapshot sees none of the load");
    }
    rows(other, "ROLLBACK").await;
    copied.map(|_| is_swapped)
}

async fn shows(client: &Client, query: &str, expected: &str) {
    tests::wait::until(query, tests::cluster::READY_LIMIT, || async {
        let shown_rows = rows(client, query).await;
        anyhow::ensure!(shown_rows == expected, "{shown_rows}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_into_a_blank_table_is_a_bulk_load_unless_others_use_the_table() {
    let mut cluster = Cluster::launch_with(3, &[], true);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    let other = cluster.nodes()[1].connect().await.unwrap();
    rows(&client, "CREATE TABLE witness (id int)").await;

    for (before, meanwhile, outcome, count) in [
        ("", "INSERT INTO t VALUES (0); COMMIT", Ok(false), "12001"),
        ("", "INSERT INTO t VALUES (7); COMMIT", Err("23505".to_owned()), "1"),
        ("", "SELECT * FROM t", Ok(false), "12000"),
        ("INSERT INTO t VALUES (0); COMMIT; DELETE FROM t", "", Ok(false), "12000"),
        ("ALTER TABLE t SPLIT AT VALUES (5000)", "", Ok(false), "12000"),
        ("", "", Ok(true), "12000"),
    ] {
        assert_eq!(staged(&client, &other, before, meanwhile).await, outcome, "{before} / {meanwhile}");
        assert_eq!(rows(&other, "SELECT count(*) FROM t").await, count, "{before} / {meanwhile}");
    }

    // Cut the power while the next bulk load is in progress and not committed.
    let mut open = std::pin::pin!(client.copy_in("COPY witness FROM STDIN").await.unwrap());
    open.send(Bytes::from("1\n".repeat(12_000))).await.unwrap();
    shows(&other, "SELECT tuples_processed FROM pg_stat_progress_copy", "12000").await;

    cluster.cut_power(&[0, 1, 2]);
    for index in 0..3 {
        cluster.start(index);
    }
    cluster.wait_ready().await;

    let client = cluster.nodes()[2].connect().await.unwrap();
    assert_eq!(rows(&client, "SELECT count(*), (SELECT count(*) FROM witness) FROM t").await, "12000|0");
    assert_eq!(refusal(&client, "INSERT INTO t VALUES (0, 11999)").await, "23505");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_insert_into_a_new_or_blank_table_is_a_bulk_load() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    let other = cluster.nodes()[0].connect().await.unwrap();

    let insert = |value: &str| format!("INSERT INTO t SELECT g, {value} FROM generate_series(1, 20000) g");
    rows(&client, "SET flaredb.columnar = force; CREATE TABLE witness ()").await;
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL UNIQUE CHECK (n > 0))").await;
    for (value, code) in [("g % 19999 + 1", "23505"), ("20000 - g", "23514"), ("nullif(g, 19000)", "23502")] {
        assert_eq!(refusal(&client, &insert(value)).await, code);
    }

    rows(&other, "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT FROM witness").await;
    let storage = async || rows(&client, "SELECT relfilenode FROM pg_class WHERE relname = 't'").await;
    let blank = storage().await;
    rows(&client, &insert("g + 1")).await;
    assert_ne!(storage().await, blank, "the table has a new storage id");
    assert_eq!(rows(&other, "SELECT count(*) FROM t").await, "0");
    rows(&other, "COMMIT").await;
    assert_eq!(rows(&client, "SELECT count(*), (SELECT id FROM t WHERE n = 78) FROM t").await, "20000|77");

    rows(&client, "BEGIN; CREATE TABLE u AS SELECT id FROM t; INSERT INTO u SELECT -id FROM u; SAVEPOINT s").await;
    assert_eq!(refusal(&client, "INSERT INTO u SELECT 1 / (id - 20000) FROM t").await, "22012");
    rows(&client, "ROLLBACK TO s; INSERT INTO u SELECT 1 FROM t; ROLLBACK TO s; COMMIT").await;
    assert_eq!(rows(&client, "SELECT count(*), sum(id) FROM u").await, "40000|0");
}

/// The columnar engine cannot represent a numeric NaN. The row executor must take over before any row is written.
#[tokio::test]
async fn an_insert_that_columns_give_up_late_writes_no_row_twice() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "SET flaredb.columnar = force; CREATE TABLE t (n numeric(7, 1)); INSERT INTO t VALUES (0)").await;
    let values = "(CASE WHEN g = 20000 THEN 'NaN' ELSE g::text END)::numeric(7, 1)";
    let inserted =
        client.execute(&format!("INSERT INTO t SELECT {values} FROM generate_series(1, 20000) g"), &[]).await;
    assert_eq!((inserted.unwrap(), &*rows(&client, "SELECT count(*) - 1 FROM t").await), (20_000, "20000"));
}

#[tokio::test]
async fn sizes_and_the_progress_of_an_index_are_real() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    let other = cluster.nodes()[0].connect().await.unwrap();

    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, n int, s text); CREATE VIEW v AS SELECT 1").await;
    let empty =
        "SELECT pg_total_relation_size('t'), pg_relation_size('v'), pg_table_size('t_pkey'), pg_table_size(7) IS NULL";
    assert_eq!(rows(&client, empty).await, "0|0|0|t");

    rows(&client, "ALTER TABLE t SPLIT AT VALUES (500)").await;
    copy(&client, "t", 1..=1000).await.unwrap();

    rows(&other, "BEGIN; UPDATE t SET n = 1 WHERE id = 1").await;
    tokio::join!(rows(&client, "CREATE INDEX CONCURRENTLY i ON t (n)"), async {
        shows(
            &other,
            "SELECT relid::regclass, command FROM pg_stat_progress_create_index",
            "t|CREATE INDEX CONCURRENTLY",
        )
        .await;
        rows(&other, "ROLLBACK").await;
    });

    let sizes = "SELECT pg_table_size('t') / 100000, pg_relation_size('i') = pg_indexes_size('t'), pg_indexes_size('t') > 20000, \
        pg_total_relation_size('t') = pg_database_size('postgres'), (SELECT count(*) FROM pg_stat_progress_create_index)";
    shows(&client, sizes, "2|t|t|t|0").await;
    assert_eq!(refusal(&client, "SELECT pg_database_size('none')").await, "3D000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statistics_skip_blocks_but_not_their_newer_rows() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.unwrap();

    rows(&client, "SET flaredb.columnar = 'force'").await;
    let select_list =
        "g AS id, g::int8 * 2 AS n, date '2000-01-01' + g / 100 AS day, (g / 4.0)::numeric(12, 2) AS price";
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, n int8, day date, price numeric(12, 2))").await;
    rows(&client, &format!("INSERT INTO t SELECT {select_list} FROM generate_series(1, 70000) g")).await;
    rows(&client, "ANALYZE t").await;
    rows(&client, "UPDATE t SET n = 7, day = '2000-01-01', price = 0.5 WHERE id = 60000").await;

    for (condition, expected) in [
        ("n <= 8", "5|60010"),
        ("n IN (7, 2)", "2|60001"),
        ("day < '2000-01-02'", "100|64950"),
        ("price <= 0.50", "3|60003"),
        ("n > 139998", "1|70000"),
    ] {
        let query = format!("SELECT count(*), sum(id) FROM t WHERE {condition}");
        assert_eq!(rows(&client, &query).await, expected, "{condition}");
        let plan = rows(&client, &format!("EXPLAIN ANALYZE {query}")).await;
        let scan = plan.lines().find(|line| line.contains("Rows Read: ")).unwrap_or_default();
        let read = scan.rsplit_once(' ').and_then(|(_, count)| count.parse::<u32>().ok());
        assert!(read.is_some_and(|read| read < 20_000), "{plan}");
    }

    assert_eq!(rows(&client, "SELECT count(*), sum(id) FROM t").await, "70000|2450035000");
}
