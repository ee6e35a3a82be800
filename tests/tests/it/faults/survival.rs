//! Kills, pauses and power failures in a three-node cluster under load. No acknowledged write may be lost, and writes
//! must resume.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tests::{
    cluster::Cluster,
    wait::{self, Pacer, Stopwatch},
};
use tokio_postgres::Client;

/// The time limit for an election, lock expiry and reconnection on a busy two-core machine. The target on an idle one
/// is 3 s, which `bench/` and the acceptance runs measure.
const FAIL_OVER_LIMIT: Duration = Duration::from_secs(20);
/// The time within which a cluster must answer again after its killed processes are restarted. The target on an idle
/// machine is 10 s.
const RESTART_LIMIT: Duration = Duration::from_secs(60);
/// The number of writing sessions on each node that takes part in the load.
const WRITERS: usize = 2;

/// The writers' shared state, including the ids of acknowledged writes.
#[derive(Default)]
struct Load {
    next: AtomicU64,
    stop: AtomicBool,
    acknowledged: Mutex<BTreeSet<i64>>,
}

impl Load {
    fn acknowledged(&self) -> usize {
        self.acknowledged.lock().expect("no writer panicked").len()
    }

    /// Inserts numbers until `stop` is set. Reconnects when the session breaks.
    async fn write(self: Arc<Self>, connection: String) {
        let mut pace = Pacer::start();
        while !self.stop.load(Ordering::Relaxed) {
            // Ignore errors, such as a refused connection, and retry. The test times out elsewhere if writes never
            // resume.
            let _ = self.session(&connection).await;
            pace.next().await;
        }
    }

    async fn session(&self, connection: &str) -> Result<()> {
        let client = tests::cluster::connect(connection).await?;
        let insert = client.prepare("INSERT INTO survival VALUES ($1)").await?;
        while !self.stop.load(Ordering::Relaxed) {
            let id = self.next.fetch_add(1, Ordering::Relaxed) as i64;
            client.execute(&insert, &[&id]).await?;
            self.acknowledged.lock().expect("no writer panicked").insert(id);
        }
        Ok(())
    }
}

struct RunningLoad {
    load: Arc<Load>,
    writers: Vec<tokio::task::JoinHandle<()>>,
}

impl RunningLoad {
    fn start(cluster: &Cluster, nodes: &[usize]) -> RunningLoad {
        let load = Arc::new(Load::default());
        let seats = nodes.iter().flat_map(|&node| std::iter::repeat_n(node, WRITERS));
        let writers = seats.map(|node| tokio::spawn(load.clone().write(cluster.nodes()[node].connection()))).collect();
        RunningLoad { load, writers }
    }

    /// Waits for `more` further acknowledged writes. Returns how long that took.
    async fn progress(&self, description: &str, more: usize, limit: Duration) -> Duration {
        let watch = Stopwatch::start();
        let before = self.load.acknowledged();
        wait::until(description, limit, || async {
            let now = self.load.acknowledged();
            ensure!(now >= before + more, "{} of {more} writes acknowledged", now - before);
            Ok(())
        })
        .await;
        watch.elapsed()
    }

    async fn stop(self) -> BTreeSet<i64> {
        self.load.stop.store(true, Ordering::Relaxed);
        for writer in self.writers {
            writer.await.expect("no writer panicked");
        }
        self.load.acknowledged.lock().expect("no writer panicked").clone()
    }
}

async fn create_table(cluster: &Cluster) {
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    client.batch_execute("CREATE TABLE survival (id bigint PRIMARY KEY)").await.expect("a table");
}

async fn rows(client: &Client) -> Result<BTreeSet<i64>> {
    Ok(client.query("SELECT id FROM survival", &[]).await?.iter().map(|row| row.get(0)).collect())
}

/// Asserts that every acknowledged write is visible through every node.
async fn nothing_is_lost(cluster: &Cluster, acknowledged: &BTreeSet<i64>) {
    for node in cluster.nodes() {
        let found =
            wait::until("the rows are read", RESTART_LIMIT, || async { rows(&node.connect().await?).await }).await;
        let lost: Vec<_> = acknowledged.difference(&found).collect();
        assert!(lost.is_empty(), "{} of {} acknowledged writes are lost: {lost:?}", lost.len(), acknowledged.len());
    }
}

fn pd_leader(cluster: &Cluster) -> usize {
    let running = cluster.nodes().iter().find(|n| n.pid().is_some()).expect("a node runs");
    let answer = running.ctl(&["pd", "leader"]).expect("PD has a leader");
    let address = answer["address"].as_str().expect("pd leader has an address");
    cluster.nodes().iter().position(|n| n.address() == address).expect("PD's leader is a node")
}

async fn survives_kill_of(choose: impl Fn(&Cluster) -> usize) {
    let mut cluster = Cluster::start_ready(3).await;
    create_table(&cluster).await;
    let victim = choose(&cluster);
    let survivors: Vec<_> = (0..3).filter(|node| *node != victim).collect();
    let running = RunningLoad::start(&cluster, &survivors);
    running.progress("writes before the kill", 50, FAIL_OVER_LIMIT).await;
    cluster.kill(victim);
    let fail_over = running.progress("writes after the kill", 1, FAIL_OVER_LIMIT).await;
    println!("first write {fail_over:?} after the kill");
    running.progress("writes go on", 50, FAIL_OVER_LIMIT).await;
    cluster.start(victim);
    running.progress("writes go on beside the restart", 50, FAIL_OVER_LIMIT).await;
    let acknowledged = running.stop().await;
    cluster.wait_ready().await;
    nothing_is_lost(&cluster, &acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_kill_of_pds_leader_stops_writes_for_an_election_only() {
    survives_kill_of(pd_leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_kill_of_another_node_stops_writes_for_an_election_only() {
    survives_kill_of(|cluster| (pd_leader(cluster) + 1) % 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_all_loses_nothing_acknowledged() {
    let mut cluster = Cluster::start_ready(3).await;
    create_table(&cluster).await;
    let running = RunningLoad::start(&cluster, &[0, 1, 2]);
    running.progress("writes before the kill", 100, FAIL_OVER_LIMIT).await;
    cluster.kill_all(&[0, 1, 2]);
    let watch = Stopwatch::start();
    for node in 0..3 {
        cluster.start(node);
    }
    running.progress("writes after the restart", 1, RESTART_LIMIT).await;
    println!("first write {:?} after the restart", watch.elapsed());
    let acknowledged = running.stop().await;
    nothing_is_lost(&cluster, &acknowledged).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_failure_of_all_loses_nothing_acknowledged() {
    let mut cluster = Cluster::launch_with(3, &[], true);
    cluster.wait_ready().await;
    create_table(&cluster).await;
    let running = RunningLoad::start(&cluster, &[0, 1, 2]);
    for round in 1..=2 {
        running.progress("writes before the failure", 100, FAIL_OVER_LIMIT).await;
        let lost = cluster.cut_power(&[0, 1, 2]);
        println!("power failure {round}: {lost} unsynced bytes lost");
        for node in 0..3 {
            cluster.start(node);
        }
        running.progress("writes after the restart", 1, RESTART_LIMIT).await;
    }
    let acknowledged = running.stop().await;
    nothing_is_lost(&cluster, &acknowledged).await;
}

/// After a SIGSTOP longer than its lease, a node's first read must see what the others wrote meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_leader_reads_fresh_when_it_goes_on() {
    let cluster = Cluster::start_ready(3).await;
    create_table(&cluster).await;

    let victim = pd_leader(&cluster);
    let other = (pd_leader(&cluster) + 1) % 3;
    let paused = cluster.nodes()[victim].connect().await.expect("a session on the leader");
    let read = paused.prepare("SELECT count(*) FROM survival").await.expect("a statement");
    paused.query_one(&read, &[]).await.expect("a read before the pause");

    cluster.pause(victim);
    // This write needs a new Raft leader. Electing one takes so long that the paused leader's lease expires meanwhile.
    wait::until("a write through the others", FAIL_OVER_LIMIT, || async {
        let client = cluster.nodes()[other].connect().await?;
        client.execute("INSERT INTO survival VALUES (1)", &[]).await.map(|_| ()).or_else(|e| {
            // The first try may have succeeded without an answer.
            match e.code() {
                Some(code) if *code == tokio_postgres::error::SqlState::UNIQUE_VIOLATION => Ok(()),
                _ => Err(e).context("insert"),
            }
        })
    })
    .await;

    cluster.resume(victim);
    let count: i64 = wait::until("a read of the node that went on", FAIL_OVER_LIMIT, || async {
        Ok(paused.query_one(&read, &[]).await?.get(0))
    })
    .await;
    assert_eq!(count, 1, "the read after the pause is stale");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn temporary_tables_end_with_their_process() {
    const COUNT: &str = "SELECT count(*) FROM pg_class WHERE relname = 'scratch'";
    let mut cluster = Cluster::start_ready(1).await;
    let client = cluster.nodes()[0].connect().await.expect("the node serves");
    // The column's type makes the table known to the cluster.
    client
        .batch_execute("CREATE DOMAIN d AS int; CREATE TEMP TABLE scratch (id serial, value d)")
        .await
        .expect("the table is made");
    assert_eq!(tests::cluster::rows(&client, COUNT).await, "1");
    cluster.kill(0);
    cluster.start(0);
    wait::until("the table to go", RESTART_LIMIT * 2, || async {
        let left: i64 = cluster.nodes()[0].connect().await?.query_one(COUNT, &[]).await?.get(0);
        ensure!(left == 0, "the table is still there");
        Ok(())
    })
    .await;
}
