//! Region splits through SQL on a real process, checked with `flaredb.regions` and EXPLAIN.

use std::{cell::Cell, process::Command, time::Duration};

use anyhow::ensure;
use tests::{
    cluster::{Cluster, binary, output, rows},
    wait,
};
use tokio_postgres::{Client, SimpleQueryMessage};

#[tokio::test]
async fn secondary_indexes_are_split() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");

    for sql in [
        "CREATE TABLE t (city text, age int, tags int[], code int UNIQUE)",
        "INSERT INTO t SELECT chr(97 + n % 26), n % 90, ARRAY[n], n FROM generate_series(1, 300) n",
        "CREATE INDEX t_city ON t (city, age DESC); CREATE INDEX t_upper ON t (upper(city)); CREATE INDEX t_tags ON t USING gin (tags)",
        "ALTER INDEX t_city SPLIT AT VALUES ('k'), ('p', 40)",
        "ALTER INDEX t_code_key SPLIT INTO 3 BETWEEN 0 AND 299",
        "ALTER INDEX t_upper SPLIT AT VALUES ('M')",
    ] {
        rows(&client, sql).await;
    }

    let starts =
        |index| format!("SELECT start_pretty FROM flaredb.regions WHERE index_name = '{index}' ORDER BY start_key");
    assert!(rows(&client, &starts("t_city")).await.ends_with("('k')\n('p', 40)"));
    assert_eq!(rows(&client, &starts("t_code_key")).await, "start of t_code_key\n(100)\n(200)");
    assert_eq!(rows(&client, &starts("t_upper")).await.lines().count(), 1);

    rows(&client, "SET enable_seqscan = off").await;
    let counts = "SELECT (SELECT count(*) FROM t WHERE city >= 'b'), (SELECT count(*) FROM t WHERE upper(city) >= 'B')";
    assert_eq!(rows(&client, counts).await, "289|289");

    refused(&client, "INSERT INTO t (code) VALUES (200)", "23505").await;
    refused(&client, "ALTER INDEX t_city SPLIT AT VALUES ('a', 1, 2)", "42601").await;
    refused(&client, "ALTER INDEX t_city SPLIT INTO 2", "0A000").await;
    refused(&client, "ALTER INDEX t_tags SPLIT AT VALUES ('{1}')", "0A000").await;
}

#[tokio::test]
async fn regions_keep_their_size_under_a_large_transaction() {
    const SPLIT_BYTES: i64 = 4 << 20;
    const LIMIT: Duration = Duration::from_secs(90);
    let cluster = Cluster::launch_with(1, &["--split-size", "4MiB"], false);
    cluster.wait_ready().await;
    let connect = async || cluster.nodes()[0].connect().await.expect("the cluster is ready");
    let writer = connect().await;
    let watcher = connect().await;
    let is_written = Cell::new(false);

    rows(&writer, "CREATE TABLE t (k int PRIMARY KEY, v text)").await;
    rows(&writer, "INSERT INTO t VALUES (0, '')").await;

    let sizes = async || {
        let sql = "SELECT approximate_bytes FROM flaredb.regions WHERE 't' = ANY (string_to_array(table_names, ','))";
        let sizes = Vec::<i64>::from_iter(watcher.query(sql, &[]).await?.iter().map(|row| row.get(0)));
        assert!(sizes.iter().all(|bytes| *bytes <= 3 * SPLIT_BYTES), "{sizes:?}");
        anyhow::Ok(sizes)
    };

    let write = async {
        // A row fills a block of RocksDB, so the 48 MB are hardly compressed.
        let noise = rows(&writer, "SELECT string_agg(md5(n::text), '') FROM generate_series(1, 600) n").await;
        rows(&writer, &format!("BEGIN; INSERT INTO t SELECT n, '{noise}' FROM generate_series(1, 2500) n")).await;
        is_written.set(true);
    };
    let watch = wait::until("the locks are cut into regions", LIMIT, || async {
        let sizes = sizes().await?;
        ensure!(is_written.get() && sizes.len() >= 5, "{sizes:?}");
        Ok(())
    });
    tokio::join!(write, watch);

    rows(&writer, "COMMIT").await;
    assert_eq!(rows(&writer, "SELECT count(*) FROM t").await, "2501");
    wait::until("the regions are neither too large nor slivers", LIMIT, || async {
        let sizes = sizes().await?;
        let mean = sizes.iter().sum::<i64>() / sizes.len().max(1) as i64;
        ensure!(mean >= SPLIT_BYTES / 3 && sizes.iter().all(|bytes| *bytes <= SPLIT_BYTES), "{sizes:?}");
        Ok(())
    })
    .await;
}

async fn refused(client: &Client, sql: &str, sqlstate: &str) {
    let error = client.batch_execute(sql).await.expect_err(sql);
    let error = error.as_db_error().expect("the server says so");
    assert_eq!(error.code().code(), sqlstate, "{sql}: {}", error.message());
}

/// Returns the readable start keys of a table's regions, in order.
async fn borders(client: &Client, table: &str) -> Vec<String> {
    let sql = "SELECT start_pretty FROM flaredb.regions WHERE table_name = $1 ORDER BY start_key";
    let rows = client.query(sql, &[&table]).await.expect("regions");
    rows.iter().map(|row| row.get(0)).collect()
}

async fn explained(client: &Client, sql: &str) -> String {
    let messages = client.simple_query(&format!("EXPLAIN {sql}")).await.expect("a plan");
    let line = |m: &SimpleQueryMessage| match m {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    messages.iter().filter_map(line).collect::<Vec<_>>().join("\n")
}

#[tokio::test]
async fn explain_the_view_and_ctl_agree_after_a_split() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.expect("the cluster is ready");

    rows(&client, "CREATE TABLE account (id bigint PRIMARY KEY); INSERT INTO account VALUES (2500)").await;
    rows(&client, "ALTER TABLE account SPLIT AT VALUES (1000), (2000)").await;

    let plan = explained(&client, "SELECT * FROM account WHERE id = 2500").await;
    let region = rows(&client, "SELECT region_id FROM flaredb.regions WHERE start_pretty = '(2000)'").await;
    assert!(plan.contains(&format!("Region {region} on")), "{region} is not in\n{plan}");
    let count = "SELECT count(*) FROM flaredb.regions WHERE 'account' = ANY (string_to_array(table_names, ','))";
    assert_eq!(rows(&client, count).await, "3");

    let ctl = |arguments: &[&str]| {
        output(Command::new(binary()).args(["ctl", "--endpoint", &node.address()]).args(arguments)).expect("ctl")
    };
    let regions = ctl(&["region", "list", "--table", "account"]);
    assert!(regions.lines().count() == 4 && regions.matches("account (1000)").count() == 2, "{regions}");
    let stores = ctl(&["store", "list"]);
    assert!(stores.contains("iB") && stores.lines().all(|line| line.len() <= 120), "{stores}");
}

#[tokio::test]
async fn tables_are_cut_by_sql() {
    let cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    let run = async |sql: &str| client.batch_execute(sql).await.unwrap_or_else(|e| panic!("{sql}: {e:?}"));

    run("CREATE TABLE spread (id int PRIMARY KEY, body text) SPLIT INTO 4 REGIONS BETWEEN 0 AND 999").await;
    let four = borders(&client, "spread").await;
    assert_eq!(four.len(), 4, "{four:?}");
    assert!(four[0].starts_with("start of") && four[1].contains("250") && four[3].contains("750"), "{four:?}");

    run("INSERT INTO spread SELECT g, 'x' FROM generate_series(0, 999) AS s(g)").await;
    let plan = explained(&client, "SELECT * FROM spread WHERE id IN (1, 999)").await;
    let regions =
        client.query("SELECT region_id FROM flaredb.regions WHERE table_name = 'spread' ORDER BY start_key", &[]);
    let regions: Vec<i64> = regions.await.expect("regions").iter().map(|row| row.get(0)).collect();
    for region in [regions[0], regions[3]] {
        assert!(plan.contains(&region.to_string()), "{region} is not in\n{plan}");
    }

    run("ALTER TABLE spread SPLIT AT VALUES (600), (10 + 2), (250)").await;
    run("ALTER INDEX spread_pkey SPLIT AT VALUES (900)").await;
    run("ALTER TABLE spread SPLIT AT VALUES (900)").await;
    assert_eq!(borders(&client, "spread").await.len(), 7);
    let count: i64 = client.query_one("SELECT count(*) FROM spread", &[]).await.expect("rows").get(0);
    assert_eq!(count, 1000);

    run("CREATE TABLE pair (a text, b bigint, PRIMARY KEY (a, b)) SPLIT AT VALUES ('k'), ('m', -5)").await;
    let pair = borders(&client, "pair").await;
    // Do not check the first region's start key, because it is just the end of the previous table, `spread`.
    assert!(pair.len() == 3 && pair[1].contains('k') && pair[2].contains("-5"), "{pair:?}");

    run("CREATE TABLE IF NOT EXISTS pair (a int PRIMARY KEY) SPLIT AT VALUES (1)").await;
    run("ALTER TABLE IF EXISTS missing SPLIT AT VALUES (1)").await;
    run("ALTER INDEX IF EXISTS missing_pkey SPLIT AT VALUES (1)").await;
    assert_eq!(borders(&client, "pair").await.len(), 3);

    let listed = cluster.nodes()[0].ctl(&["region", "list", "--table", "public.pair"]).expect("it is found by name");
    assert_eq!(listed.as_array().map(Vec::len), Some(3), "{listed}");
    let missing = cluster.nodes()[0].ctl(&["region", "list", "--table", "missing"]).expect_err("no such table");
    assert!(format!("{missing:#}").contains("relation \"missing\" does not exist"), "{missing:#}");

    run("CREATE TABLE beside (id int PRIMARY KEY); CREATE TABLE beyond (id int PRIMARY KEY)").await;
    let both = "SELECT count(*) FROM flaredb.regions WHERE table_names LIKE '%beside,%beyond%'";
    assert_eq!(client.query_one(both, &[]).await.expect("regions").get::<_, i64>(0), 1);

    refused(&client, "ALTER TABLE missing SPLIT AT VALUES (1)", "42P01").await;
    refused(&client, "ALTER INDEX missing SPLIT AT VALUES (1)", "42704").await;
    refused(&client, "ALTER TABLE spread SPLIT AT VALUES ('x')", "22P02").await;
    refused(&client, "ALTER TABLE spread SPLIT AT VALUES (1, 2)", "42601").await;
    refused(&client, "ALTER TABLE spread SPLIT AT (1)", "42601").await;
    refused(&client, "ALTER TABLE pair SPLIT INTO 4", "0A000").await;
    refused(&client, "CREATE TABLE other (id int PRIMARY KEY) SPLIT INTO 0", "22023").await;
    refused(&client, "BEGIN; ALTER TABLE spread SPLIT AT VALUES (1)", "25001").await;
    run("ROLLBACK").await;
    refused(&client, "SELECT 1 FROM other", "42P01").await;
}
