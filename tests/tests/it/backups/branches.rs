//! A branch from its creation to the restore of its backup.

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, connect, output, refusal, rows},
    wait,
};
use tokio_postgres::Client;

/// Both tables are too large to be copied at once.
const SCHEMA: &str = "
    CREATE TABLE item (id serial PRIMARY KEY, code text UNIQUE, price int);
    INSERT INTO item (code, price) SELECT 'c' || n, 1 FROM generate_series(1, 8000) n;
    CREATE TABLE untouched (id int PRIMARY KEY);
    INSERT INTO untouched SELECT generate_series(1, 8000)";

const IS_FILLED: &str = "
    SELECT count(*) > 0 FROM flaredb.jobs WHERE kind = 'branch filling' AND branch = 'trial' AND state = 'succeeded'";

async fn open(node: &Node, database: &str) -> Client {
    connect(&format!("{} dbname={database}", node.connection())).await.unwrap()
}

/// Waits until `query` answers true. It may fail meanwhile, because a node has died.
async fn until_true(client: &Client, query: &str) {
    wait::until(query, READY_LIMIT, || async {
        ensure!(client.query_one(query, &[]).await?.get::<_, bool>(0), "not yet");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_outlives_its_node_is_filled_and_is_restored() {
    let target = Cluster::launch(1);
    let mut cluster = Cluster::start_ready(3).await;
    let admin = open(&cluster.nodes()[1], "postgres").await;
    rows(&admin, "ALTER SYSTEM SET flaredb.branch_fill_delay = -1").await;
    rows(&admin, "CREATE DATABASE shop").await;
    let shop = open(&cluster.nodes()[1], "shop").await;
    rows(&shop, SCHEMA).await;

    let creator = open(&cluster.nodes()[0], "postgres").await;
    rows(&creator, "CREATE DATABASE trial TEMPLATE shop AS OF SYSTEM TIME '-0s'").await;
    rows(&shop, "UPDATE item SET price = 2 WHERE id % 100 = 0; TRUNCATE untouched").await;

    // Neither side sees the other's changes.
    let trial = open(&cluster.nodes()[2], "trial").await;
    assert_eq!(rows(&trial, "UPDATE item SET price = price + 10 WHERE id = 100 RETURNING price").await, "11");
    assert_eq!(refusal(&trial, "INSERT INTO item (code) VALUES ('c7000')").await, "23505");
    rows(&trial, "DELETE FROM item WHERE id = 4000").await;
    assert_eq!(rows(&shop, "SELECT count(*), sum(price) FROM item").await, "8000|8080");
    assert_eq!(refusal(&admin, "CREATE DATABASE early TEMPLATE trial AS OF SYSTEM TIME '-0s'").await, "55000");

    // Another node takes the job over.
    cluster.kill(0);
    until_true(&trial, "SELECT price = 1 FROM item WHERE id = 6000").await;
    wait::until("the filling is allowed", READY_LIMIT, || async {
        Ok(admin.batch_execute("ALTER SYSTEM SET flaredb.branch_fill_delay = 0").await?)
    })
    .await;
    until_true(&admin, IS_FILLED).await;

    let place = cluster.dir().join("backups");
    output(cluster.nodes()[1].command("backup").arg("--to").arg(&place)).unwrap();
    target.wait_ready().await;
    output(target.nodes()[0].command("restore").arg("--from").arg(&place)).unwrap();

    for branch in [trial, open(&target.nodes()[0], "trial").await] {
        assert_eq!(rows(&branch, "SELECT count(*), sum(price) FROM item").await, "7999|8009");
        assert_eq!(rows(&branch, "SELECT count(*) FROM untouched").await, "8000");
        assert_eq!(rows(&branch, "SELECT count(*) FROM flaredb.check_table('item')").await, "0");
        assert_eq!(rows(&branch, "INSERT INTO item (code) VALUES ('new') RETURNING id > 8000").await, "t");
    }
}
