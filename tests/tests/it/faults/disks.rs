//! Disk faults: a disk that can no longer be written takes down its store, but not the cluster.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tests::{
    cluster::{Cluster, output, refusal, rows},
    wait::{self, Pacer, Stopwatch},
};

/// The longest allowed gap between two successful writes. It allows for a leader transfer or an election on a busy
/// two-core machine. `./dev faults` measures the gap on an idle machine.
const PAUSE_LIMIT: Duration = Duration::from_secs(15);
/// The time limit for PD to notice the fault and for all leaderships to move.
const SETTLED_LIMIT: Duration = Duration::from_secs(60);
/// The exit code of a process whose disk has failed.
const DISK_FAILED: i32 = 74;

/// A cluster for a disk fault test. The fault hits `victim`, the node that leads PD, while a client writes continuously
/// through another node.
struct Fixture {
    cluster: Cluster,
    victim: usize,
    stop: Arc<AtomicBool>,
    writer: tokio::task::JoinHandle<Result<Duration>>,
}

/// Writes repeatedly until `stop` is set. Returns the longest pause between two successful writes.
async fn write(connection: String, stop: Arc<AtomicBool>) -> Result<Duration> {
    let client = tests::cluster::connect(&connection).await?;
    let mut pace = Pacer::start();
    let mut longest = Duration::ZERO;
    let mut last = Stopwatch::start();
    while !stop.load(Ordering::Relaxed) {
        if client.execute("UPDATE disks SET n = n + 1 WHERE id = 1", &[]).await.is_ok() {
            longest = longest.max(last.elapsed());
            last = Stopwatch::start();
        }
        pace.next().await;
    }
    Ok(longest.max(last.elapsed()))
}

impl Fixture {
    async fn begin(cluster: Cluster, victim: usize) -> Fixture {
        let client = cluster.nodes()[victim].connect().await.expect("the cluster is ready");
        let table = "CREATE TABLE disks (id int PRIMARY KEY, n int); INSERT INTO disks VALUES (1, 0)";
        client.batch_execute(table).await.expect("a table");
        let stop = Arc::new(AtomicBool::new(false));
        let writer = tokio::spawn(write(cluster.nodes()[(victim + 1) % 3].connection(), stop.clone()));
        Fixture { cluster, victim, stop, writer }
    }

    /// Runs `ctl` against a node other than the victim.
    fn ask(&self, args: &[&str]) -> Result<Value> {
        self.cluster.nodes()[(self.victim + 1) % 3].ctl(args)
    }

    /// Returns the row that `ctl store list` shows for the node with the faulty disk.
    fn store(&self) -> Result<Value> {
        store(&self.ask(&["store", "list"])?, &self.cluster.nodes()[self.victim].address())
    }

    fn leads_nothing(&self) -> Result<()> {
        let store = self.store()?;
        let pd = self.ask(&["pd", "leader"])?;
        ensure!(pd["address"] != store["address"], "it is PD");
        ensure!(store["leaders"] == 0, "it leads {}", store["leaders"]);
        Ok(())
    }

    /// Waits until `settled` succeeds, stops the writing client, and checks its longest pause between writes.
    async fn end(self, settled: impl Fn(&Fixture) -> Result<()>) -> Cluster {
        wait::until("the others lead", SETTLED_LIMIT, || async { settled(&self) }).await;
        self.stop.store(true, Ordering::Relaxed);
        let longest = self.writer.await.expect("no panic").expect("a session");
        println!("longest pause {longest:?}");
        assert!(longest < PAUSE_LIMIT, "nothing was written for {longest:?}");
        self.cluster
    }
}

fn store(stores: &Value, address: &str) -> Result<Value> {
    let of_node = |store: &&Value| store["address"] == address;
    stores.as_array().and_then(|all| all.iter().find(of_node)).cloned().context("the node's store")
}

fn pd_leader(cluster: &Cluster) -> usize {
    let pd = cluster.nodes()[0].ctl(&["pd", "leader"]).expect("PD has a leader");
    cluster.nodes().iter().position(|node| pd["address"] == node.address().as_str()).expect("a node")
}

async fn with_a_fragile_disk() -> Fixture {
    let cluster = Cluster::launch_with(3, &[], true);
    cluster.wait_ready().await;
    let victim = pd_leader(&cluster);
    Fixture::begin(cluster, victim).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_fails_ends_its_process_and_others_lead() {
    let scene = with_a_fragile_disk().await;
    let victim = scene.victim;
    scene.cluster.nodes()[victim].suffer(Some("fail"));
    let mut cluster = scene.end(Fixture::leads_nothing).await;
    let status = wait::until("the process ends", SETTLED_LIMIT, || {
        let ended = cluster.ended(victim);
        async move { ended.context("it runs") }
    });
    assert_eq!(status.await.code(), Some(DISK_FAILED));
    let log = cluster.nodes()[victim].log();
    let reasons = ["a write to the Raft log failed", "syncing the state failed"];
    assert!(
        reasons.iter().any(|reason| log.contains(&format!("the store can't go on: {reason}"))),
        "the reason is said"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_a_disk_hangs_others_lead() {
    let scene = with_a_fragile_disk().await;
    let victim = scene.victim;
    scene.cluster.nodes()[victim].suffer(Some("stall"));
    let cluster = scene.end(Fixture::leads_nothing).await;
    cluster.nodes()[victim].suffer(None);
    wait::until("the node serves again", SETTLED_LIMIT, || async {
        let client = cluster.nodes()[victim].connect().await?;
        client.execute("UPDATE disks SET n = 0 WHERE id = 1", &[]).await?;
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_a_disk_is_slow_others_lead() {
    let scene = with_a_fragile_disk().await;
    scene.cluster.nodes()[scene.victim].suffer(Some("slow 200"));
    scene.end(Fixture::leads_nothing).await;
}

/// A resizable tmpfs for one node's data.
pub(super) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a tmpfs over `folder`, keeping its contents. Returns `None` if this user may not mount.
    pub(super) fn under(folder: &Path) -> Option<SmallDisk> {
        let aside = folder.with_extension("aside");
        fs::rename(folder, &aside).and_then(|()| fs::create_dir(folder)).expect("our own folder");
        let disk = SmallDisk(folder.into());
        let mounted = disk.mount(&["-t", "tmpfs", "-o", "size=8g", "flaredb-test"]);
        let copied = Command::new("cp").arg("-a").arg(aside.join(".")).arg(folder).status();
        assert!(copied.is_ok_and(|status| status.success()), "our own files are copied");
        mounted.then_some(disk)
    }

    pub(super) fn resize(&self, mib: u32) {
        assert!(self.mount(&["-o", &format!("remount,size={mib}m")]), "our own disk is resized");
    }

    /// Resizes the disk, so that `mib` are free.
    pub(super) fn leave_free(&self, mib: u32) {
        let usage = output(Command::new("df").args(["--output=used", "-m"]).arg(&self.0)).expect("df runs");
        let used_mib: u32 = usage.lines().last().and_then(|line| line.trim().parse().ok()).expect("a number");
        self.resize(used_mib + mib);
    }

    fn mount(&self, arguments: &[&str]) -> bool {
        Command::new("mount").args(arguments).arg(&self.0).output().is_ok_and(|done| done.status.success())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because the process that uses the disk may still be exiting.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_whose_disk_is_full_hands_over_and_says_so() {
    let mut cluster = Cluster::start_ready(3).await;
    cluster.terminate(0);
    let Some(disk) = SmallDisk::under(cluster.nodes()[0].data_dir()) else {
        return eprintln!("not tested: only root may mount a small disk");
    };
    cluster.start(0);
    cluster.wait_ready().await;

    wait::until("PD is on the small disk", SETTLED_LIMIT, || async {
        let node = &cluster.nodes()[0];
        let id = store(&node.ctl(&["store", "list"])?, &node.address())?["id"].to_string();
        node.ctl(&["region", "transfer-leader", "--hold=0s", "1", &id]).map(drop)
    })
    .await;

    let scene = Fixture::begin(cluster, 0).await;
    disk.resize(400);
    let is_full = |scene: &Fixture| {
        ensure!(scene.store()?["state"] == "full", "it is {}", scene.store()?["state"]);
        scene.leads_nothing()
    };
    let cluster = scene.end(is_full).await;
    assert!(cluster.nodes()[0].log().contains("THE DISK IS FULL"));

    disk.resize(8192);
    wait::until("it takes part again", SETTLED_LIMIT, || async {
        let node = &cluster.nodes()[0];
        let store = store(&node.ctl(&["store", "list"])?, &node.address())?;
        ensure!(store["state"] == "up", "it is {}", store["state"]);
        node.ctl(&["region", "transfer-leader", "--hold=0s", "1", &store["id"].to_string()]).map(drop)
    })
    .await;
}

/// Leaves `free_mib` on all disks, and waits until the metric `store_disk_room` of each node is `level`.
pub(super) async fn fill_disks(cluster: &Cluster, disks: &[SmallDisk], free_mib: u32, level: &str) {
    for (node, disk) in cluster.nodes().iter().zip(disks) {
        disk.leave_free(free_mib);
        wait::until("the store has measured its disk", SETTLED_LIMIT, || async {
            let metrics = node.get("http", "/metrics", &[])?;
            let line =
                metrics.lines().find(|line| line.starts_with("flaredb_store_disk_room")).context("the metric")?;
            ensure!(line.ends_with(level), "{line}");
            Ok(())
        })
        .await;
    }
}

/// Waits until `sql`, which must change nothing that matters, is refused for lack of space.
pub(super) async fn wait_for_refusal(client: &tokio_postgres::Client, sql: &str) {
    wait::until("the leader knows of the full disks", SETTLED_LIMIT, || async {
        let error = client.batch_execute(sql).await.err().context("it succeeds")?;
        ensure!(error.code().is_some_and(|code| code.code() == "53100"), "{error:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sql_makes_room_when_all_disks_are_full() {
    let mut cluster = Cluster::start_ready(3).await;
    cluster.kill_all(&[0, 1, 2]);
    let disks: Option<Vec<_>> = cluster.nodes().iter().map(|node| SmallDisk::under(node.data_dir())).collect();
    let Some(disks) = disks else {
        return eprintln!("not tested: only root may mount a small disk");
    };
    for index in 0..3 {
        cluster.start(index);
    }
    cluster.wait_ready().await;

    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    let schema = "CREATE TABLE small (id int PRIMARY KEY, n int); CREATE INDEX by_n ON small (n);
        INSERT INTO small SELECT n, n FROM generate_series(1, 100) n;
        CREATE TABLE large (id int PRIMARY KEY, noise bytea);
        CREATE SCHEMA old; CREATE TABLE old.t (id serial)";
    rows(&client, schema).await;
    rows(&client, "CREATE DATABASE old").await;

    // 24 MiB that no compression shrinks.
    let mut noise = std::iter::successors(Some(1u32), |n| Some(n.wrapping_mul(1_664_525).wrapping_add(1)));
    let value: Vec<u8> = noise.by_ref().take(256 << 10).map(|n| n.to_be_bytes()[0]).collect();
    for id in 0..96_i32 {
        client.execute("INSERT INTO large VALUES ($1, $2)", &[&id, &value]).await.expect("there is room");
    }

    // The upper half of the reserve takes deletions.
    fill_disks(&cluster, &disks, 400, "1").await;
    wait_for_refusal(&client, "UPDATE small SET n = n + 1 WHERE id = 1").await;
    let client = cluster.nodes()[1].connect().await.expect("logins work");
    rows(&client, "DELETE FROM small WHERE id > 50").await;
    assert_eq!(rows(&client, "SELECT count(*) FROM small").await, "50");

    // The lower half is only for the catalog.
    fill_disks(&cluster, &disks, 200, "2").await;
    wait_for_refusal(&client, "DELETE FROM small WHERE id = (SELECT max(id) FROM small)").await;
    for sql in ["TRUNCATE large", "DROP INDEX by_n", "DROP SCHEMA old CASCADE", "DROP DATABASE old", "DROP TABLE small"]
    {
        rows(&client, sql).await;
    }
    assert_eq!(refusal(&client, "INSERT INTO large VALUES (1, '')").await, "53100");

    // The stores recover at 576 MiB, which only the space of the truncated rows can bring about.
    fill_disks(&cluster, &disks, 565, "1").await;
    cluster.nodes()[0].ctl(&["cluster", "purge", "--timeout", "60s"]).expect("a purge needs no room");
    wait::until("writes go on", SETTLED_LIMIT, || async {
        client.batch_execute("INSERT INTO large VALUES (1, '') ON CONFLICT DO NOTHING").await?;
        Ok(())
    })
    .await;
}
