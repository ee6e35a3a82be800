//! Placement policies set through SQL, on real processes.

use std::time::Duration;

use anyhow::ensure;
use proto::keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix};
use tests::{
    cluster::{Cluster, Node, refusal, rows},
    wait,
};
use tokio_postgres::Client;

/// The time limit for moving regions. Each needs snapshots and several membership changes, and the machine may be busy.
const MOVE_LIMIT: Duration = Duration::from_secs(120);
/// The first part of a query that lists the zones of each region's replicas and leader; the caller appends a condition.
/// It returns no rows while any region still violates its placement policy.
const PLACES: &str = "SELECT DISTINCT string_agg(substr(s.labels, 6), '' ORDER BY s.labels),
        max(substr(s.labels, 6)) FILTER (WHERE p.is_leader AND r.leader_preference IS NOT NULL)
    FROM flaredb.regions r JOIN flaredb.region_peers p USING (region_id) JOIN flaredb.stores s USING (store_id)
    WHERE NOT EXISTS (SELECT FROM flaredb.regions WHERE violations IS NOT NULL) AND";

async fn start(zones: &[&str]) -> (Cluster, Client) {
    let cluster = Cluster::launch_in_zones(zones);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    (cluster, client)
}

/// Waits until no region violates a rule and the regions that match `condition` are in the `expected` zones.
async fn placed(client: &Client, condition: &str, expected: &str) {
    let sql = format!("{PLACES} {condition} GROUP BY r.region_id");
    wait::until(&format!("{condition} is in {expected}"), MOVE_LIMIT, || async {
        let found = rows(client, &sql).await;
        let broken = rows(client, "SELECT region_id, violations FROM flaredb.regions WHERE violations <> ''").await;
        ensure!(found == expected, "{found:?}; {broken}");
        Ok(())
    })
    .await;
}

async fn message(client: &Client, sql: &str) -> String {
    let error = client.batch_execute(sql).await.expect_err(sql);
    let error = error.as_db_error().expect("the server says so");
    format!("{}: {}", error.code().code(), error.message())
}

#[tokio::test]
async fn five_replicas_outlive_two_nodes() {
    let (mut cluster, client) = start(&["a", "a", "b", "b", "c"]).await;
    rows(&client, "CREATE TABLE t (id serial PRIMARY KEY, v int UNIQUE) WITH (replicas = 5)").await;
    placed(&client, "(r.table_names = 't' OR r.region_id = 1)", "aabbc|").await;
    rows(&client, "INSERT INTO t (v) SELECT generate_series(1, 500)").await;

    // Kill the nodes that lead PD and the table. If one node leads both, kill any second node with it.
    let leaders = "SELECT s.address FROM flaredb.regions JOIN flaredb.stores s ON store_id = leader_store
        WHERE region_id = 1 OR table_names = 't'";
    let leaders = rows(&client, leaders).await;
    let mut nodes = Vec::from_iter(0..5);
    nodes.sort_by_key(|at| !leaders.lines().any(|address| address == cluster.nodes()[*at].address()));
    cluster.kill_all(&nodes[..2]);

    let survivor = &cluster.nodes()[nodes[2]];
    let client = wait::until("the rest serves", MOVE_LIMIT, || async {
        let client = survivor.connect().await?;
        client.batch_execute("INSERT INTO t (v) VALUES (501) ON CONFLICT DO NOTHING").await?;
        Ok(client)
    })
    .await;
    assert_eq!(rows(&client, "SELECT count(*), sum(v) FROM t").await, "501|125751");

    wait::until("the new PD knows the table", MOVE_LIMIT, || async {
        let replicas = rows(&client, "SELECT DISTINCT replicas FROM flaredb.regions WHERE table_names = 't'").await;
        ensure!(replicas == "5", "{replicas:?}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn rules_follow_their_tables() {
    let (cluster, client) = start(&["a", "a", "b", "c"]).await;

    let policies =
        "SELECT scope, table_name, replicas, constraints, leader_preference FROM flaredb.placement ORDER BY 1, 2";
    let in_force = "SELECT count(*) FROM flaredb.regions WHERE constraints IS NOT NULL OR violations LIKE '%policies%'";
    rows(&client, "CREATE TABLE t (id int PRIMARY KEY, v int) WITH (fillfactor = 90); INSERT INTO t VALUES (1, 1)")
        .await;
    rows(&client, "BEGIN; ALTER TABLE t SET (constraints = 'zone=a,zone=b'); ROLLBACK").await;
    assert_eq!(rows(&client, policies).await, "cluster||3||\nsystem||3||");
    assert_eq!(rows(&client, in_force).await, "0");

    rows(&client, "ALTER TABLE t SET (constraints = 'zone=b, zone=a', leader_preference = 'zone=b')").await;
    assert_ne!(rows(&client, in_force).await, "0", "PD has the rules when the statement ends");
    let options = rows(&client, "SELECT unnest(reloptions) FROM pg_class WHERE relname = 't'").await;
    assert_eq!(options, "fillfactor=90\nconstraints=zone=a,zone=b\nleader_preference=zone=b");
    placed(&client, "r.table_name = 't'", "aab|b").await;

    let region = rows(&client, "SELECT region_id FROM flaredb.regions WHERE table_name = 't'").await;
    let stores = rows(&client, "SELECT min(store_id) FROM flaredb.stores GROUP BY labels ORDER BY labels").await;
    let stores = Vec::from_iter(stores.lines());
    for verb in
        [&["region", "move", &region, "--from", stores[0], "--to", stores[2]][..], &["store", "drain", stores[0]]]
    {
        let error = cluster.nodes()[0].ctl(verb).expect_err("it would break the rule");
        assert!(format!("{error:#}").contains("zone=a,zone=b"), "{error:#}");
    }

    for change in [
        "TRUNCATE t",
        "ALTER TABLE t ALTER v TYPE text",
        "CREATE INDEX t_v ON t (v)",
        "ALTER INDEX t_v SPLIT AT VALUES ('k')",
    ] {
        rows(&client, change).await;
        placed(&client, "r.table_name = 't'", "aab|b").await;
    }

    rows(&client, "ALTER TABLE t RESET (constraints); DROP TABLE t").await;

    let partitions = "CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id) WITH (constraints = 'zone=a,zone=c');
        CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (10);
        CREATE TABLE high PARTITION OF p FOR VALUES FROM (10) TO (20) WITH (leader_preference = 'zone=c');
        ALTER SYSTEM SET leader_preference = 'zone=a'";
    rows(&client, partitions).await;
    let expected = "cluster||3||zone=a\nsystem||3||zone=a\n\
        table|high|3|zone=a,zone=c|zone=c\ntable|low|3|zone=a,zone=c|zone=a\ntable|p|3|zone=a,zone=c|zone=a";
    assert_eq!(rows(&client, policies).await, expected);
    placed(&client, "r.table_name = 'high'", "aac|c").await;
    placed(&client, "r.table_name = 'low'", "aac|a").await;
    placed(&client, "r.region_id = 1", "abc|a").await;

    rows(&client, "ALTER TABLE p DETACH PARTITION high; ALTER SYSTEM RESET leader_preference").await;
    placed(&client, "r.table_name = 'high'", "abc|c").await;
    impossible_rules_are_refused(&client).await;
}

/// Returns the zones of the replicas that hold the rows of a storage, its sample and its columns' statistics, and the
/// constraints of their regions.
async fn places_of(node: &Node, client: &Client, storage_id: u64) -> String {
    const STATISTICS: u64 = 15;
    let statistics = |index| [&index_prefix(SQL_KEYSPACE, STATISTICS, index)[..], &storage_id.to_be_bytes()].concat();
    let mut regions = Vec::new();
    for key in [index_prefix(SQL_KEYSPACE, storage_id, 0).to_vec(), statistics(1), statistics(3)] {
        let found = node.ctl(&["region", "list", "--key", &hex::encode(key)]).expect("each key has a region");
        regions.push(found[0]["id"].to_string());
    }

    let places =
        "SELECT string_agg(DISTINCT substr(s.labels, 6), ''), string_agg(DISTINCT coalesce(constraints, '-'), ' ')
        FROM flaredb.regions JOIN flaredb.region_peers USING (region_id) JOIN flaredb.stores s USING (store_id)";
    rows(client, &format!("{places} WHERE region_id IN ({})", regions.join(", "))).await
}

#[tokio::test]
async fn constraints_hold_from_the_first_row_until_the_deletion() {
    const PLACED: &str = "ab|zone=a,zone=b";
    let (cluster, client) = start(&["a", "a", "b", "c"]).await;
    let node = &cluster.nodes()[0];
    let observer = node.connect().await.expect("the cluster is ready");
    placed(&observer, "true", "abc|").await;

    // Its counter lies beside the notes of placement.
    rows(&observer, "CREATE TEMP TABLE scratch AS SELECT 1").await;

    // Each step takes the next storage id.
    let steps = [
        "CREATE TABLE t (id int PRIMARY KEY, v int) WITH (constraints = 'zone=a,zone=b')",
        "INSERT INTO t SELECT i, i FROM generate_series(1, 100000) i",
        "BEGIN; ALTER TABLE t ALTER v TYPE text",
        "TRUNCATE t",
    ];
    for (storage_id, statement) in (FIRST_USER_TABLE..).zip(steps) {
        rows(&client, statement).await;
        assert_eq!(places_of(node, &observer, storage_id).await, PLACED, "{statement}");
    }

    rows(&client, "COMMIT; CREATE STATISTICS pairs ON id, v FROM t; INSERT INTO t VALUES (1, 'x'); ANALYZE t").await;
    assert_eq!(rows(&client, "SELECT count(most_common_vals) FROM pg_stats_ext").await, "0");
    rows(&client, "DROP TABLE t").await;
    for storage_id in (FIRST_USER_TABLE..).take(steps.len()) {
        assert_eq!(places_of(node, &observer, storage_id).await, PLACED, "storage {storage_id} is not deleted yet");
    }

    node.ctl(&["cluster", "purge"]).expect("nothing holds the past");
    wait::until("the constraints have gone with the rows", MOVE_LIMIT, || async {
        let places = places_of(node, &observer, FIRST_USER_TABLE + 1).await;
        ensure!(places.ends_with("|-"), "{places}");
        Ok(())
    })
    .await;
}

/// Checks that placement rules which the cluster cannot satisfy are refused. Expects four stores in the zones a, a, b
/// and c, and a table `p` that is constrained to zones a and c and has a partition `low`.
async fn impossible_rules_are_refused(client: &Client) {
    rows(client, "ALTER TABLE low SET (leader_preference = 'zone=c')").await;
    for (sql, expected) in [
        ("CREATE TABLE n () WITH (replicas = 5)", "table \"n\": 5 replicas need 5 stores, and the cluster has 4"),
        ("ALTER SYSTEM SET replicas = 5", "the cluster: 5 replicas need 5 stores, and the cluster has 4"),
        ("ALTER TABLE p SET (constraints = 'zone=x')", "table \"p\": no store has the label zone=x"),
        ("ALTER TABLE p SET (leader_preference = 'disk=ssd')", "table \"p\": no store has the label disk=ssd"),
        (
            "ALTER TABLE p SET (constraints = 'zone=a')",
            "table \"p\": 3 replicas need 3 stores matching zone=a, and the cluster has 2",
        ),
        (
            "ALTER TABLE p SET (constraints = 'zone=a,zone=b')",
            "table \"low\": no store within the constraints zone=a,zone=b matches the leader preference zone=c",
        ),
        (
            "ALTER SYSTEM SET leader_preference = 'zone=b'",
            "table \"p\": no store within the constraints zone=a,zone=c matches the leader preference zone=b",
        ),
    ] {
        assert_eq!(message(client, sql).await, format!("22023: cannot place {expected}"));
    }

    for sql in [
        "ALTER TABLE p SET (replicas = 4)",
        "ALTER TABLE p SET (replicas)",
        "ALTER TABLE p SET (constraints = 'a')",
        "ALTER SYSTEM SET replicas = -3",
        "CREATE INDEX ON low (id) WITH (replicas = 3)",
        "CREATE TABLE n WITH (replicas = 5) AS SELECT 1",
        "CREATE MATERIALIZED VIEW n WITH (replicas = 5) AS SELECT 1",
    ] {
        assert_eq!(refusal(client, sql).await, "22023", "{sql}");
    }
    assert_eq!(refusal(client, "ALTER SYSTEM SET work_mem = '1MB'").await, "0A000");

    rows(client, "CREATE ROLE ann").await;
    rows(client, "SET ROLE ann").await;
    for sql in ["ALTER TABLE p SET (replicas = 3)", "ALTER SYSTEM SET replicas = 3", "TABLE flaredb.placement"] {
        assert_eq!(refusal(client, sql).await, "42501", "{sql}");
    }
}

#[tokio::test]
async fn policies_whose_zone_is_gone_can_be_mended_step_by_step() {
    let (mut cluster, client) = start(&["a"]).await;
    rows(&client, "ALTER SYSTEM SET constraints = 'zone=a'; ALTER SYSTEM SET leader_preference = 'zone=a'").await;
    rows(&client, "CREATE TABLE t (id int) WITH (leader_preference = 'zone=a')").await;

    cluster.kill(0);
    cluster.set_zone(0, "b");
    cluster.start(0);
    cluster.wait_ready().await;

    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    wait::until("PD knows the new zone", MOVE_LIMIT, || async {
        ensure!(rows(&client, "SELECT labels FROM flaredb.stores").await == "zone=b");
        Ok(())
    })
    .await;

    assert_eq!(refusal(&client, "ALTER SYSTEM SET constraints = 'zone=x'").await, "22023");
    rows(&client, "ALTER TABLE t SET (leader_preference = 'zone=b')").await;
    rows(&client, "ALTER SYSTEM RESET leader_preference").await;
    rows(&client, "ALTER SYSTEM SET constraints = 'zone=b'").await;
    placed(&client, "r.table_name = 't'", "b|b").await;
}
