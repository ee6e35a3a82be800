//! Reads from a node that holds only follower replicas: stale ones, also while the leader is down, and those of loops.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tests::{
    cluster::{Cluster, Node},
    wait::{self, Stopwatch},
};
use tokio_postgres::Client;

use crate::metrics::{scrape, sum};

/// The time limit for followers to become readable. They lag by a second or two, and the machine may be busy.
const LIMIT: Duration = Duration::from_secs(60);
/// The time limit for a stale read while the leader is down. It is short because such a read does not wait for an
/// election.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Returns two counts from a node's metrics: the stale reads that its own replicas served, and those that had to go to
/// the Raft leader instead.
async fn past_reads(node: &Node) -> Result<(f64, f64)> {
    let samples = scrape(node).await?;
    let of = |outcome: &str| sum(&samples, &format!("flaredb_past_reads_total{{outcome=\"{outcome}\""));
    Ok((of("served"), of("behind") + of("locked")))
}

async fn count(client: &Client, sql: &str) -> Result<i64> {
    Ok(client.query_one(sql, &[]).await.with_context(|| sql.to_owned())?.get(0))
}

fn pd_leader(cluster: &Cluster) -> Result<usize> {
    let answer = cluster.nodes()[0].ctl(&["pd", "leader"])?;
    let address = answer["address"].as_str().context("pd leader has an address")?;
    cluster.nodes().iter().position(|n| n.address() == address).context("PD's leader is a node")
}

/// Moves the Raft leadership of all regions, except PD's, to one node that is not the PD leader. Returns the index of
/// that node, and the index of the third node, which then leads nothing.
async fn lead_elsewhere(cluster: &Cluster) -> Result<(usize, usize)> {
    let pd = pd_leader(cluster)?;
    let leader = (pd + 1) % 3;
    let reader = (pd + 2) % 3;

    let node = &cluster.nodes()[reader];
    let stores = node.ctl(&["store", "list"])?;
    let stores = stores.as_array().context("stores")?;
    let address = cluster.nodes()[leader].address();
    let store = stores.iter().find(|store| store["address"] == *address).context("its store")?["id"].clone();

    let regions = node.ctl(&["region", "list"])?;
    for region in regions.as_array().context("regions")? {
        let id = region["id"].to_string();
        if id != "1" && region["leader_store"] != store {
            node.ctl(&["region", "transfer-leader", "--hold=0s", &id, &store.to_string()])?;
        }
    }
    Ok((leader, reader))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_past_is_read_while_its_leader_is_gone() {
    let mut cluster = Cluster::start_ready(3).await;
    cluster.nodes()[0].ctl(&["scheduler", "disable", "balance-leader"]).expect("switches");
    let writer = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    writer.batch_execute("CREATE TABLE past (id int PRIMARY KEY); INSERT INTO past VALUES (1)").await.expect("a row");

    let (leader, reader) =
        wait::until("one node leads all but PD", LIMIT, || async { lead_elsewhere(&cluster).await }).await;
    let node = &cluster.nodes()[reader];
    let client = node.connect().await.expect("it serves");

    let moment: String = client.query_one("SELECT clock_timestamp()::text", &[]).await.expect("a time").get(0);
    client.batch_execute("INSERT INTO past VALUES (2)").await.expect("a row");
    let then = format!("SELECT count(*) FROM past AS OF SYSTEM TIME '{moment}'");

    wait::until("its own replicas answer alone", LIMIT, || async {
        let before = past_reads(node).await?;
        ensure!(count(&client, &then).await? == 1, "the row came later");
        let after = past_reads(node).await?;
        ensure!(after.0 > before.0 && after.1 == before.1, "served, left to leaders: {before:?}, {after:?}");
        Ok(())
    })
    .await;

    // While the table is new, `nearest` reads current rows. Its stale snapshots afterwards must have both rows too.
    wait::until("both rows are older than any stale snapshot", LIMIT, || async {
        ensure!(count(&client, "SELECT count(*) FROM past AS OF SYSTEM TIME '-5s'").await? == 2, "not yet");
        Ok(())
    })
    .await;

    client.batch_execute("SET flaredb.read_from = 'nearest'").await.expect("a setting");
    let now = "SELECT count(*) FROM past";
    wait::until("what is some seconds old is seen nearby", LIMIT, || async {
        // Write to the table first, to check that a session's earlier write does not prevent its stale reads.
        client.batch_execute("UPDATE past SET id = id WHERE id = 1").await?;
        let before = past_reads(node).await?;
        ensure!(count(&client, now).await? == 2, "not yet");
        let after = past_reads(node).await?;
        ensure!(after.0 > before.0 && after.1 == before.1, "served, left to leaders: {before:?}, {after:?}");
        Ok(())
    })
    .await;

    cluster.kill(leader);
    let node = &cluster.nodes()[reader];
    let before = past_reads(node).await.expect("numbers");

    let watch = Stopwatch::start();
    assert_eq!(count(&client, now).await.expect("an answer"), 2);
    assert_eq!(count(&client, &then).await.expect("an answer"), 1);
    let took = watch.elapsed();
    let after = past_reads(node).await.expect("numbers");
    println!("two answers {took:?} after the kill; served, left to leaders: {before:?}, {after:?}");
    assert!(took < ANSWER_LIMIT, "{took:?}");
    assert!(after.0 > before.0 && after.1 == before.1, "served, left to leaders: {before:?}, {after:?}");

    // Current data can be read again once a new leader is elected.
    client.batch_execute("SET flaredb.read_from = 'leader'").await.expect("a setting");
    wait::until("the present is read again", LIMIT, || async {
        ensure!(count(&client, now).await? == 2, "rows are missing");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loop_reads_current_rows_from_its_own_replicas() {
    let cluster = Cluster::start_ready(3).await;
    for scheduler in ["balance-leader", "colocate-leader"] {
        cluster.nodes()[0].ctl(&["scheduler", "disable", scheduler]).expect("switches");
    }

    let writer = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    let setup = "CREATE TABLE item (id int PRIMARY KEY, n int); INSERT INTO item SELECT generate_series(1, 100), 0;
        CREATE FUNCTION total() RETURNS bigint LANGUAGE plpgsql STABLE AS $$ DECLARE s bigint := 0; BEGIN
        FOR k IN 1..100 LOOP s := s + (SELECT n FROM item WHERE id = k); END LOOP; RETURN s; END $$";
    writer.batch_execute(setup).await.expect("the objects are new");

    let (_, reader) =
        wait::until("one node leads all but PD", LIMIT, || async { lead_elsewhere(&cluster).await }).await;
    let node = &cluster.nodes()[reader];
    let client = node.connect().await.expect("it serves");

    wait::until("its own replicas answer most reads", LIMIT, || async {
        let (before, _) = past_reads(node).await?;
        for _ in 0..5 {
            writer.batch_execute("UPDATE item SET n = n + 1").await?;
            let total = count(&client, "SELECT total()").await?;
            assert_eq!(total, count(&writer, "SELECT sum(n) FROM item").await?, "the last commit is seen");
        }
        let (after, _) = past_reads(node).await?;
        ensure!(after - before > 250.0, "{} of 500 reads were served nearby", after - before);
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joins_and_index_scans_read_the_last_commit_from_their_own_replicas() {
    let cluster = Cluster::start_ready(3).await;
    for scheduler in ["balance-leader", "colocate-leader"] {
        cluster.nodes()[0].ctl(&["scheduler", "disable", scheduler]).expect("switches");
    }

    let writer = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    let setup = "CREATE TABLE item (id int PRIMARY KEY, parent int, n bigint); CREATE INDEX ON item (parent);
        INSERT INTO item SELECT k, k + 1, 0 FROM generate_series(1, 100) k";
    writer.batch_execute(setup).await.expect("the objects are new");

    let (_, reader) =
        wait::until("one node leads all but PD", LIMIT, || async { lead_elsewhere(&cluster).await }).await;
    let node = &cluster.nodes()[reader];
    let client = node.connect().await.expect("it serves");

    let queries =
        ["SELECT n FROM item WHERE parent = 3", "SELECT b.n FROM item a JOIN item b ON b.id = a.parent WHERE a.id = 1"];
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        for query in queries {
            wait::until("its own replicas answer both reads", LIMIT, || async {
                let (before, _) = past_reads(node).await?;
                let written = count(&writer, "UPDATE item SET n = n + 1 WHERE id = 2 RETURNING n").await?;
                client.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}")).await?;
                let read = count(&client, query).await;
                client.batch_execute("COMMIT").await?;
                assert_eq!(read?, written, "{query} at {level} sees the last commit");
                ensure!(past_reads(node).await?.0 - before >= 2.0, "{query} at {level} has read at the leader");
                Ok(())
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_would_loop_on_a_stale_row_ends() {
    let cluster = Cluster::start_ready(3).await;
    for scheduler in ["balance-leader", "colocate-leader"] {
        cluster.nodes()[0].ctl(&["scheduler", "disable", scheduler]).expect("switches");
    }

    let setup = "CREATE TABLE walk (id int PRIMARY KEY, step int, steps bigint); INSERT INTO walk VALUES (1, 1, 0)";
    cluster.nodes()[0].connect().await.expect("it serves").batch_execute(setup).await.expect("the table is new");

    let (leader, follower) =
        wait::until("one node leads all but PD", LIMIT, || async { lead_elsewhere(&cluster).await }).await;
    let writer = cluster.nodes()[leader].connect().await.expect("it serves");
    let client = cluster.nodes()[follower].connect().await.expect("it serves");
    client.batch_execute("SET statement_timeout = '30s'").await.expect("a setting");

    let update =
        "UPDATE walk SET steps = (WITH RECURSIVE r (i) AS (SELECT 0 UNION ALL SELECT i + step FROM r WHERE i < 5)
        SELECT count(*) FROM r) WHERE id = 1 RETURNING steps";
    let update = client.prepare(update).await.expect("it is valid");
    wait::until("a speculative run has reached its time limit", LIMIT, || async {
        // A follower learns of a commit with the leader's next message, so its newest row has the step 0.
        writer.batch_execute("UPDATE walk SET step = 0 WHERE id = 1").await?;
        writer.batch_execute("UPDATE walk SET step = 1 WHERE id = 1").await?;
        let watch = Stopwatch::start();
        assert_eq!(client.query_one(&update, &[]).await.expect("it ends").get::<_, i64>(0), 6);
        ensure!(watch.elapsed() >= Duration::from_secs(1), "the replica was current");
        Ok(())
    })
    .await;
}
