//! Wrong wall clocks, on one node and on all.

use std::{path::Path, time::Duration};

use anyhow::{Result, ensure};
use tests::{
    clock::{DAY_MS, HOUR_MS},
    cluster::{Cluster, Node, READY_LIMIT, connect, output, refusal, rows},
    wait,
};
use tokio_postgres::Client;

use crate::{
    backups::point_in_time::{next_restorable_time, set_schedule, status_when},
    metrics::scrape,
};

/// The time within which writes and DDL must go on after a node's death, with room for a busy machine.
const RECOVERY_LIMIT: Duration = Duration::from_secs(25);
const TTL_TABLES: [&str; 4] = ["e1", "e2", "e3", "e4"];
const PAIRS: &str = "
    CREATE TABLE pairs (id int PRIMARY KEY, n int); INSERT INTO pairs VALUES (1, 0), (2000000, 0);
    CREATE TABLE t AS SELECT generate_series(1, 100) AS id; CREATE TABLE ticks (at timestamptz)";

async fn start() -> Cluster {
    let cluster = Cluster::launch_with_clocks(3, &[]);
    cluster.wait_ready().await;
    cluster
}

/// Waits until the SQL condition holds.
async fn wait_for(client: &Client, condition: &str) {
    wait::until(condition, READY_LIMIT, || async {
        let holds: Option<bool> = client.query_one(&format!("SELECT ({condition})"), &[]).await?.get(0);
        ensure!(holds == Some(true), "it is {holds:?}");
        Ok(())
    })
    .await;
}

/// Waits until the node's `/readyz` answers 200 with `text` in its body.
async fn wait_for_note(node: &Node, text: &str) {
    wait::until(text, READY_LIMIT, || async {
        let body = node.get("http", "/readyz", &[])?;
        ensure!(body.contains(text), "{body}");
        Ok(())
    })
    .await;
}

/// Returns the index of the node that is PD.
fn pd_index(cluster: &Cluster) -> Result<usize> {
    let leader = cluster.nodes()[0].ctl(&["pd", "leader"])?;
    let index = cluster.nodes().iter().position(|node| leader["address"] == node.address().as_str());
    index.ok_or_else(|| anyhow::anyhow!("{leader}"))
}

fn shift_all_clocks(cluster: &Cluster, ms: i64) {
    for node in cluster.nodes() {
        node.shift_clock(ms);
    }
}

async fn now(client: &Client) -> String {
    rows(client, "SELECT clock_timestamp()").await
}

async fn ttl_rows(client: &Client) -> String {
    rows(client, "SELECT count(*) FROM (TABLE e1 UNION ALL TABLE e2 UNION ALL TABLE e3 UNION ALL TABLE e4) e").await
}

/// Waits until a whole TTL job has run on each table. It shows by the deletion of a row that has long expired.
async fn wait_for_ttl_jobs(client: &Client) {
    for table in TTL_TABLES {
        rows(client, &format!("INSERT INTO {table} VALUES (1000, '2000-01-01')")).await;
    }
    for table in TTL_TABLES {
        wait_for(client, &format!("NOT EXISTS (SELECT FROM {table} WHERE id = 1000)")).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_expire_only_by_a_time_that_has_passed_or_is_confirmed() {
    let cluster = start().await;
    let pd = wait::until("PD is known", READY_LIMIT, || async { pd_index(&cluster) }).await;
    let wrong_node = &cluster.nodes()[(pd + 1) % 3];
    let client = wrong_node.connect().await.unwrap();

    for table in TTL_TABLES {
        let create = format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, created timestamptz DEFAULT now())
                WITH (ttl_expiration_expression = $$created + interval '30 days'$$, ttl_job_interval = '1s');
            INSERT INTO {table} SELECT generate_series(1, 99)"
        );
        rows(&client, &create).await;
    }
    let job = "DELETE FROM e1 WHERE id < 1000 AND created + '30 days' < now(); INSERT INTO ticks VALUES (now())";
    rows(&client, "CREATE TABLE ticks (at timestamptz); CREATE EXTENSION pg_cron").await;
    rows(&client, &format!("SELECT cron.schedule('1 second', $${job}$$)")).await;
    let start_time = now(&client).await;

    // Rows that a node writes just after its clock went back must not be born expired.
    wrong_node.shift_clock(-40 * DAY_MS);
    for table in TTL_TABLES {
        rows(&client, &format!("INSERT INTO {table} VALUES (100)")).await;
    }

    wrong_node.shift_clock(40 * DAY_MS);
    wait_for_note(wrong_node, "ahead of the cluster's time").await;
    wait_for_ttl_jobs(&client).await;
    assert_eq!(ttl_rows(&client).await, "400");
    assert_eq!(rows(&client, &format!("SELECT now() - '{start_time}' BETWEEN '0' AND '1 hour'")).await, "t");
    assert!(wrong_node.log().lines().any(|line| line.contains("WARN") && line.contains("clock is far off")));
    assert!(scrape(wrong_node).await.unwrap()["flaredb_clock_skew_seconds"] > 86_400.0);

    shift_all_clocks(&cluster, 40 * DAY_MS);
    wait_for_note(wrong_node, "confirm-time").await;
    wait_for(&client, &format!("now() - '{start_time}' > '39 days'")).await;
    let ticks = rows(&client, "SELECT count(*) FROM ticks").await;
    wait_for(&client, &format!("SELECT count(*) > {ticks} + 1 FROM ticks")).await;
    wait_for_ttl_jobs(&client).await;
    assert_eq!(ttl_rows(&client).await, "400");

    let confirmation = wrong_node.ctl(&["cluster", "confirm-time"]).unwrap();
    assert!(confirmation["confirmed_jump_ms"].as_i64().unwrap() > 39 * DAY_MS, "{confirmation}");
    for table in TTL_TABLES {
        wait_for(&client, &format!("NOT EXISTS (TABLE {table})")).await;
    }
}

/// Restores the database `postgres` under the name `name`, and returns the number of rows in its table `t`.
async fn restored_rows(node: &Node, place: &Path, time: &str, name: &str) -> Result<String> {
    let options = ["--database", "postgres", "--as", name, "--to-time", time, "--from"];
    output(node.command("restore").args(options).arg(place))?;

    let client = connect(&format!("{} dbname={name}", node.connection())).await?;
    Ok(rows(&client, "SELECT count(*) FROM t").await)
}

/// Kills nodes while the first of them writes to two regions. `observer` is a session on another node.
async fn kill_during_writes(cluster: &mut Cluster, victims: &[usize], observer: &Client) {
    let writer = cluster.nodes()[victims[0]].connect().await.unwrap();
    let last_n = rows(observer, "SELECT max(n) FROM pairs").await;
    let write = async { while writer.batch_execute("UPDATE pairs SET n = n + 1").await.is_ok() {} };
    let kill = async {
        wait_for(observer, &format!("SELECT max(n) > {last_n} + 5 FROM pairs")).await;
        cluster.kill_all(victims);
    };
    tokio::join!(write, kill);
}

/// Checks that `survivor` creates `new_table`, writes the rows of the killed writer, and runs jobs.
async fn check_progress(survivor: &Client, new_table: &str) {
    // The statement ends at its timeout at the latest, although the dead node does not confirm the new catalog.
    let sql = &format!("SET statement_timeout = '1s'; CREATE TABLE IF NOT EXISTS {new_table} (id int)");
    wait::until("DDL goes on", RECOVERY_LIMIT, || async { Ok(survivor.batch_execute(sql).await?) }).await;
    rows(survivor, "RESET statement_timeout").await;

    let sql = "UPDATE pairs SET n = n + 1";
    wait::until("writes go on", RECOVERY_LIMIT, || async { Ok(survivor.batch_execute(sql).await?) }).await;
    assert_eq!(rows(survivor, "SELECT count(DISTINCT n) FROM pairs").await, "1");

    let ticks = rows(survivor, "SELECT count(*) FROM ticks").await;
    wait_for(survivor, &format!("SELECT count(*) > {ticks} FROM ticks")).await;
}

async fn create_tables_and_job(client: &Client) {
    rows(client, PAIRS).await;
    rows(client, "ALTER TABLE pairs SPLIT AT VALUES (1000000)").await;
    rows(client, "CREATE EXTENSION pg_cron; SELECT cron.schedule('2 seconds', 'INSERT INTO ticks VALUES (now())')")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn time_goes_on_when_the_clock_of_pd_goes_back() {
    let mut cluster = start().await;
    let pd = wait::until("PD is known", READY_LIMIT, || async { pd_index(&cluster) }).await;
    let node = &cluster.nodes()[(pd + 1) % 3];
    let client = node.connect().await.unwrap();
    let place = cluster.dir().join("backups");

    create_tables_and_job(&client).await;
    set_schedule(node, &place, &[]);
    next_restorable_time(node).await;

    cluster.nodes()[pd].shift_clock(-HOUR_MS);
    wait_for_note(&cluster.nodes()[pd], "behind the cluster's time").await;
    wait::until("PD leaves the node with the wrong clock", READY_LIMIT, || async {
        ensure!(pd_index(&cluster)? != pd, "it is still there");
        Ok(())
    })
    .await;

    let time = now(&client).await;
    rows(&client, "SELECT pg_sleep(1)").await;
    rows(&client, "DELETE FROM t").await;
    assert_eq!(rows(&client, &format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{time}'")).await, "100");

    next_restorable_time(node).await;
    assert_eq!(restored_rows(node, &place, &time, "before").await.unwrap(), "100");

    // The two nodes that are left disagree about the time.
    kill_during_writes(&mut cluster, &[(pd + 2) % 3], &client).await;
    check_progress(&client, "after_kill").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_jumps_of_all_clocks_time_goes_on_and_an_ambiguous_time_is_refused() {
    let mut cluster = start().await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    let place = cluster.dir().join("backups");

    create_tables_and_job(&client).await;
    set_schedule(node, &place, &[]);
    next_restorable_time(node).await;
    let time = now(&client).await;

    shift_all_clocks(&cluster, 30 * DAY_MS);
    wait_for_note(node, "confirm-time").await;
    rows(&client, "DELETE FROM t").await;

    // The clocks come back too far, so that they will show `time` again.
    shift_all_clocks(&cluster, -HOUR_MS);
    wait_for(&client, &format!("now() < '{time}'")).await;
    assert_eq!(refusal(&client, &format!("SELECT count(*) FROM t AS OF SYSTEM TIME '{time}'")).await, "22023");

    let is_after_jump = |text: &str| text.get(..19).is_some_and(|start| start.replace('T', " ").as_str() < &time[..19]);
    status_when(node, "the log has the jump", |status| status["restorable_to"].as_str().is_some_and(is_after_jump))
        .await;

    let error = restored_rows(node, &place, &time, "ambiguous").await.unwrap_err().to_string();
    let (_, candidates) = error.split_once("timestamps: ").unwrap_or_else(|| panic!("{error}"));
    let first_candidate = candidates.split(',').next().unwrap();
    assert_eq!(restored_rows(node, &place, first_candidate, "before").await.unwrap(), "100");

    kill_during_writes(&mut cluster, &[1], &client).await;
    check_progress(&client, "after_kill").await;

    // With the clocks right again, a restart of all nodes must not bring back the time that was 30 days ahead.
    shift_all_clocks(&cluster, 0);
    let is_time_right = format!("now() - '{time}' BETWEEN '0' AND '30 minutes'");
    wait_for(&client, &is_time_right).await;
    kill_during_writes(&mut cluster, &[2, 0], &client).await;
    for index in 0..3 {
        cluster.start(index);
    }
    cluster.wait_ready().await;

    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(rows(&client, &format!("SELECT {is_time_right}")).await, "t");
    check_progress(&client, "after_restart").await;
}
