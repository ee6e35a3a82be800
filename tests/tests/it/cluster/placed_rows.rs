//! No row reaches a store that its `constraints` exclude. The tests look at the regions, and into that store's files.

use std::{process::Command, time::Duration};

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, connect, refusal, rows},
    wait,
};
use tokio_postgres::Client;

/// The time limit for moving regions on a busy machine.
pub(crate) const MOVE_LIMIT: Duration = Duration::from_secs(180);
/// An expression for the text that the constrained rows have. No statement spells it out.
pub(crate) const SECRET: &str = "upper(md5('secret'))";
const SECRET_TEXT: &str = "5EBE2294ECD0E0F08EAB7690D2A6EE69";
/// The index of the node in the zone c, which the constraints `zone=a` exclude.
const EXCLUDED: usize = 3;
const REGIONS: &str =
    "flaredb.regions JOIN flaredb.region_peers USING (region_id) JOIN flaredb.stores s USING (store_id)";

/// Starts three nodes in the zone a and one in the zone c, and waits until that one has a replica of every region.
pub(crate) async fn start_in_two_zones() -> (Cluster, Client) {
    let cluster = Cluster::launch_in_zones(&["a", "a", "a", "c"]);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");

    let spread =
        format!("SELECT count(*) = (SELECT count(*) FROM flaredb.regions) FROM {REGIONS} WHERE s.labels = 'zone=c'");
    wait_for(&client, &spread, "t").await;
    (cluster, client)
}

pub(crate) async fn wait_for(client: &Client, sql: &str, expected: &str) {
    wait::until(sql, MOVE_LIMIT, || async {
        let found = rows(client, sql).await;
        ensure!(found == expected, "{found}");
        Ok(())
    })
    .await;
}

/// Returns the zones of the replicas of the regions that meet `condition`.
pub(crate) async fn zones_where(client: &Client, condition: &str) -> String {
    rows(client, &format!("SELECT string_agg(DISTINCT substr(s.labels, 6), '') FROM {REGIONS} WHERE {condition}")).await
}

/// Returns the zones of a table's replicas.
pub(crate) async fn zones_of(client: &Client, table: &str) -> String {
    zones_where(client, &format!("'{table}' = ANY (string_to_array(table_names, ','))")).await
}

/// Returns the files of a node that have the secret text. LZ4 keeps its first occurrence as it is.
fn files_with_secret(node: &Node) -> String {
    let found = Command::new("grep").args(["-rlaF", SECRET_TEXT]).arg(node.data_dir()).output().expect("grep runs");
    String::from_utf8_lossy(&found.stdout).into_owned()
}

/// Checks that the secret text is on the disks, but not on that of the excluded store.
pub(crate) fn assert_secret_is_kept(cluster: &Cluster, occasion: &str) {
    let (allowed, excluded) = cluster.nodes().split_at(EXCLUDED);
    assert!(allowed.iter().any(|node| !files_with_secret(node).is_empty()), "{occasion}: no store has the rows");
    assert_eq!(files_with_secret(&excluded[0]), "", "{occasion}");
}

async fn connect_to(cluster: &Cluster, database: &str) -> Client {
    connect(&format!("{} dbname={database}", cluster.nodes()[0].connection())).await.expect("the database exists")
}

#[tokio::test]
async fn new_constraints_hold_when_their_statement_ends() {
    let (cluster, client) = start_in_two_zones().await;
    let setup = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE u (LIKE t); CREATE TABLE part (LIKE t);
        CREATE TABLE p (LIKE t) PARTITION BY RANGE (id) WITH (constraints = 'zone=a');
        CREATE STATISTICS pairs ON id, v FROM t; INSERT INTO t SELECT i % 9, 'x' FROM generate_series(0, 8) i";
    rows(&client, setup).await;
    rows(&client, "ALTER TABLE t ALTER v TYPE text USING v || ''; ANALYZE t").await;
    let earlier = rows(&client, "SELECT clock_timestamp()").await;
    let lists = "SELECT count(most_common_vals) + count(n_distinct) > 0 FROM pg_stats_ext";
    assert_eq!(rows(&client, lists).await, "t");

    for (statement, table) in [
        ("ALTER TABLE t SET (constraints = 'zone=a')", "t"),
        ("BEGIN; ALTER TABLE u SET (constraints = 'zone=a'); COMMIT", "u"),
        ("ALTER TABLE p ATTACH PARTITION part DEFAULT", "part"),
    ] {
        assert_eq!(zones_of(&client, table).await, "ac", "before {statement}");
        rows(&client, statement).await;
        assert_eq!(zones_where(&client, "constraints = 'zone=a'").await, "a", "{statement}");
        assert_eq!(zones_of(&client, table).await, "a", "{statement}");

        rows(&client, &format!("INSERT INTO {table} VALUES (100, {SECRET})")).await;
        assert_secret_is_kept(&cluster, statement);
    }
    assert_eq!(rows(&client, lists).await, "f", "the statistics object lies with the system tables");

    // The rewrite has left the table's first storage behind.
    let first_storage = proto::keyspace::table_prefix(proto::keyspace::SQL_KEYSPACE, proto::keyspace::FIRST_USER_TABLE);
    let found = cluster.nodes()[0].ctl(&["region", "list", "--key", &hex::encode(first_storage)]).expect("a region");
    assert_eq!(zones_where(&client, &format!("region_id = {}", found[0]["id"])).await, "a");

    rows(&client, &format!("CREATE DATABASE past TEMPLATE postgres AS OF SYSTEM TIME '{earlier}'")).await;
    assert_eq!(zones_of(&connect_to(&cluster, "past").await, "t").await, "a", "a branch of an earlier time");

    // A database has no policy of its own.
    assert_eq!(refusal(&client, "ALTER DATABASE postgres SET constraints = 'zone=a'").await, "42704");
    rows(&client, "ALTER SYSTEM SET constraints = 'zone=a'").await;
    assert_eq!(zones_where(&client, "true").await, "a");
}

#[tokio::test]
async fn a_statement_fails_if_its_rows_do_not_move() {
    let (mut cluster, _) = start_in_two_zones().await;
    let client = cluster.nodes()[EXCLUDED].connect().await.expect("the cluster is ready");
    let setup = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE part (LIKE t);
        CREATE TABLE p (LIKE t) PARTITION BY RANGE (id) WITH (constraints = 'zone=a');
        CREATE TABLE kept (LIKE t) WITH (constraints = 'zone=a')";
    rows(&client, setup).await;
    rows(&client, &format!("INSERT INTO kept VALUES (1, {SECRET})")).await;

    // The one store that the table could move to falls silent. It still counts, but takes no replica.
    let holders = format!("SELECT s.address FROM {REGIONS} WHERE 't' = ANY (string_to_array(table_names, ','))");
    let holders = rows(&client, &holders).await;
    let lacks_table = |node: &Node| !holders.lines().any(|address| address == node.address());
    let spare = cluster.nodes().iter().position(lacks_table).expect("three of four stores have the table");
    cluster.kill(spare);
    let set = "ALTER TABLE t SET (constraints = 'zone=a')";
    wait_for(&client, "SELECT count(*) FROM flaredb.stores WHERE state = 'up'", "3").await;
    rows(&client, "SET statement_timeout = '15s'").await;
    let error = client.batch_execute(set).await.expect_err("one replica cannot move");
    let error = error.as_db_error().expect("the server says so");
    assert_eq!(error.code().code(), "57014");
    assert!(error.message().starts_with("the change is committed"), "{error}");
    rows(&client, "RESET statement_timeout; ALTER SYSTEM SET flaredb.down_after = '10s'").await;

    wait_for(&client, "SELECT count(*) FROM flaredb.stores WHERE state = 'down'", "1").await;
    assert_eq!(refusal(&client, set).await, "55000", "the statement waits again");
    let trigger = "CREATE FUNCTION noted() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER noted ON ddl_command_end EXECUTE FUNCTION noted()";
    rows(&client, trigger).await;
    assert_eq!(refusal(&client, set).await, "55000", "also with an event trigger");
    rows(&client, &format!("BEGIN; {set}; COMMIT")).await;
    assert_eq!(refusal(&client, "ALTER TABLE p ATTACH PARTITION part DEFAULT").await, "22023");
    assert_eq!(refusal(&client, "TRUNCATE kept").await, "55000");

    // PD repairs all regions but those for which no store is left.
    let lacking = "SELECT DISTINCT constraints FROM flaredb.regions WHERE violations LIKE '%2 of 3 replicas%'";
    wait_for(&client, lacking, "zone=a").await;
    assert_secret_is_kept(&cluster, "a repair");

    cluster.start(spare);
    wait_for(&client, "SELECT count(*) FROM flaredb.stores WHERE state = 'up'", "4").await;
    rows(&client, set).await;
    assert_eq!(zones_of(&client, "t").await, "a");
}

#[tokio::test]
async fn what_is_made_of_constrained_rows_stays_with_them() {
    let (cluster, admin) = start_in_two_zones().await;
    rows(&admin, "CREATE DATABASE app").await;
    let client = connect_to(&cluster, "app").await;

    let long_value = format!("{SECRET} || string_agg(md5(n::text), '') FROM generate_series(1, 2000) n");
    let steps = [
        "CREATE TABLE p (id int PRIMARY KEY, v text) PARTITION BY RANGE (id) WITH (constraints = 'zone=a')".to_owned(),
        "CREATE TABLE t PARTITION OF p DEFAULT".to_owned(),
        format!("INSERT INTO p SELECT n, {SECRET} FROM generate_series(1, 2000) n"),
        format!("INSERT INTO p SELECT 0, {long_value}"),
        "CREATE INDEX ON p (left(v, 32)); ANALYZE p".to_owned(),
        "CREATE TABLE few WITH (constraints = 'zone=a') AS SELECT * FROM p WHERE id < 9; DROP TABLE few".to_owned(),
        "CREATE MATERIALIZED VIEW m WITH (constraints = 'zone=a') AS SELECT * FROM p WHERE id < 9".to_owned(),
        "REFRESH MATERIALIZED VIEW m; CREATE UNIQUE INDEX ON m (id); UPDATE p SET v = v || 'x' WHERE id = 1".to_owned(),
        "REFRESH MATERIALIZED VIEW CONCURRENTLY m".to_owned(),
    ];
    for (at, statement) in steps.iter().enumerate() {
        rows(&client, statement).await;
        if at >= 2 {
            assert_secret_is_kept(&cluster, statement);
        }
    }
    assert_eq!([zones_of(&client, "t").await, zones_of(&client, "m").await], ["a", "a"]);
    assert_eq!(refusal(&client, "CREATE TEMP TABLE scratch (v text) WITH (constraints = 'zone=a')").await, "0A000");
    rows(&client, "DROP MATERIALIZED VIEW m").await;
    drop(client);

    for (name, time) in [("copied", ""), ("branched", "AS OF SYSTEM TIME '-0s'")] {
        rows(&admin, &format!("CREATE DATABASE {name} TEMPLATE app {time}")).await;
        let copy = connect_to(&cluster, name).await;
        assert_eq!(zones_of(&copy, "t").await, "a", "{name}");
        rows(&copy, "UPDATE t SET v = v || 'y'").await;
        assert_secret_is_kept(&cluster, name);
    }
}

#[tokio::test]
async fn a_branch_gets_the_last_constraints_of_its_tables() {
    let cluster = Cluster::launch_in_zones(&["a"]);
    cluster.wait_ready().await;
    let client = connect_to(&cluster, "postgres").await;
    let setup =
        "CREATE TABLE p (id int) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF p FOR VALUES FROM (0) TO (9);
        CREATE TABLE attached (id int); CREATE TABLE dropped (id int);
        CREATE TABLE released (id int) WITH (constraints = 'zone=a')";
    rows(&client, setup).await;
    let earlier = rows(&client, "SELECT clock_timestamp()").await;

    for statement in [
        "ALTER TABLE p SET (constraints = 'zone=a'); ALTER TABLE p ATTACH PARTITION attached DEFAULT",
        "TRUNCATE dropped",
        "ALTER TABLE dropped SET (constraints = 'zone=a'); ALTER TABLE released RESET (constraints)",
        "DROP TABLE dropped",
        &format!("CREATE DATABASE past TEMPLATE postgres AS OF SYSTEM TIME '{earlier}'"),
    ] {
        rows(&client, statement).await;
    }

    let branch = connect_to(&cluster, "past").await;
    let own = "SELECT relname FROM pg_class WHERE reloptions = '{constraints=zone=a}' ORDER BY 1";
    assert_eq!(rows(&branch, own).await, "attached\ndropped\np");
    let placed = "SELECT table_name FROM flaredb.placement WHERE constraints = 'zone=a' ORDER BY 1";
    assert_eq!(rows(&branch, placed).await, "attached\ndropped\np\npart");
}

#[tokio::test]
async fn a_subscription_copies_into_the_constraints() {
    let publisher = Cluster::start_ready(1).await;
    let source = publisher.nodes()[0].connect().await.expect("the cluster is ready");
    rows(&source, &format!("CREATE TABLE t AS SELECT n AS id, {SECRET} AS v FROM generate_series(1, 20000) n")).await;
    rows(&source, "CREATE PUBLICATION p FOR TABLE t").await;

    let (cluster, client) = start_in_two_zones().await;
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, v text) WITH (constraints = 'zone=a')").await;
    let address = publisher.nodes()[0].connection();
    rows(&client, &format!("CREATE SUBSCRIPTION s CONNECTION '{address}' PUBLICATION p")).await;

    wait_for(&client, "SELECT count(*) FROM t", "20000").await;
    assert_eq!(zones_of(&client, "t").await, "a");
    assert_secret_is_kept(&cluster, "the first copy");
}
