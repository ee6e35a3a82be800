//! Copies of data directories on real processes: none displaces a live store, and an older one does not vote.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tests::{
    cluster::{Cluster, Node, binary, output, rows},
    ports::Port,
    wait,
};

/// The time limit for a restart, an election or the rebuild of a small store, on a busy machine.
const LIMIT: Duration = Duration::from_secs(90);

/// A process on a copied directory, which is killed on drop.
struct Twin {
    process: Child,
    log_path: PathBuf,
    _ports: [Port; 2],
}

impl Twin {
    fn start(directory: &Path, listen: &Port, join: &[String]) -> Twin {
        Twin::start_as(&listen.address(), directory, listen, join)
    }

    fn start_as(advertised_address: &str, directory: &Path, listen: &Port, join: &[String]) -> Twin {
        let log_path = directory.with_extension("log");
        let log = File::create(&log_path).expect("a log file");
        let ports = [Port::reserve(), Port::reserve()];
        let process = Command::new(binary())
            .args(["start", "--insecure", "--data-dir"])
            .arg(directory)
            .args(["--listen", &listen.address(), "--join", &join.join(",")])
            .args(["--advertise", advertised_address])
            .args(["--sql-listen", &ports[0].address(), "--http-listen", &ports[1].address()])
            .stdout(log.try_clone().expect("a log file"))
            .stderr(log)
            .spawn()
            .expect("flaredb starts");
        Twin { process, log_path, _ports: ports }
    }

    async fn expect_refusal(mut self, reason: &str) {
        let status = wait::until("the copy ends", LIMIT, || {
            let status = self.process.try_wait().expect("our own child is asked");
            std::future::ready(status.context("it runs"))
        })
        .await;

        let log = fs::read_to_string(&self.log_path).expect("its log");
        assert!(!status.success() && log.contains(reason) && log.contains("flaredb fork"), "{log}");
        assert!(!log.contains("the node runs"), "{log}");
    }
}

impl Drop for Twin {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Copies a node's directory while its process is paused, as a volume snapshot does.
fn snapshot(cluster: &Cluster, index: usize) -> PathBuf {
    let copy = cluster.dir().join(format!("copy{index}"));
    cluster.pause(index);
    output(Command::new("cp").arg("-a").arg(cluster.nodes()[index].data_dir()).arg(&copy)).expect("a copy");
    cluster.resume(index);
    copy
}

async fn start_with_20_rows() -> Cluster {
    let cluster = Cluster::start_ready(3).await;
    let session = cluster.nodes()[0].connect().await.expect("a session");
    rows(&session, "CREATE TABLE t (id int PRIMARY KEY)").await;
    rows(&session, "INSERT INTO t SELECT generate_series(1, 20)").await;
    cluster
}

async fn wait_for_rejoin(node: &Node) {
    wait::until("the node serves SQL again", LIMIT, || node.connect()).await;
}

async fn wait_until_a_store_is_missed(node: &Node) {
    wait::until("PD misses a store", LIMIT, || async {
        let query = "SELECT count(*) FROM flaredb.stores WHERE state <> 'up'";
        let count: i64 = node.connect().await?.query_one(query, &[]).await?.get(0);
        ensure!(count > 0);
        Ok(())
    })
    .await;
}

async fn insert_100_rows(node: &Node) {
    wait::until("the rows are inserted", LIMIT, || async {
        let insert = "INSERT INTO t SELECT generate_series(21, 120) ON CONFLICT DO NOTHING";
        Ok(node.connect().await?.batch_execute(insert).await?)
    })
    .await;
}

async fn expect_120_rows_everywhere(cluster: &Cluster) {
    for node in cluster.nodes() {
        let count: i64 = wait::until("the node answers", LIMIT, || async {
            Ok(node.connect().await?.query_one("SELECT count(*) FROM t", &[]).await?.get(0))
        })
        .await;
        assert_eq!(count, 120);
    }
}

#[tokio::test]
async fn copies_are_refused_while_the_originals_run() {
    let mut cluster = start_with_20_rows().await;
    let copies = [0, 1, 2].map(|index| snapshot(&cluster, index));
    insert_100_rows(&cluster.nodes()[0]).await;
    let ports = [Port::reserve(), Port::reserve(), Port::reserve()];
    let originals = Vec::from_iter(cluster.nodes().iter().map(Node::address));

    // A cloned machine.
    Twin::start(&copies[2], &ports[2], &originals).expect_refusal("is already running").await;

    // A staging system that names only itself.
    let staging = Vec::from_iter(ports.iter().map(Port::address));
    for twin in [0, 1, 2].map(|index| Twin::start(&copies[index], &ports[index], &staging)) {
        twin.expect_refusal("is already running").await;
    }

    // A clone that starts while its original is down, and has run since the copy.
    cluster.kill(2);
    cluster.start(2);
    wait_for_rejoin(&cluster.nodes()[2]).await;
    cluster.kill(2);
    Twin::start(&copies[2], &ports[2], &originals).expect_refusal("has a newer data directory").await;
    cluster.start(2);
    wait_for_rejoin(&cluster.nodes()[2]).await;

    // A clone that finds its files damaged, and wants to replace its store.
    fs::remove_file(copies[2].join("SYNCED")).expect("our own file");
    Twin::start(&copies[2], &ports[2], &originals).expect_refusal("is already running").await;

    // That clone under the name of its original, which is restarting.
    cluster.kill(2);
    let namesake = Twin::start_as(&originals[2], &copies[2], &ports[2], &originals);
    wait_until_a_store_is_missed(&cluster.nodes()[0]).await;
    cluster.start(2);
    namesake.expect_refusal("is already running").await;

    assert!((0..3).all(|index| cluster.ended(index).is_none()));
    expect_120_rows_everywhere(&cluster).await;
    let session = cluster.nodes()[2].connect().await.expect("a session");
    assert_eq!(rows(&session, "SELECT count(*) FROM flaredb.stores").await, "3");
    assert!(cluster.nodes().iter().all(|node| !node.log().contains("a store has moved")));
}

#[tokio::test]
async fn a_fresh_copy_takes_its_store_to_another_address_only_after_a_confirmation() {
    let mut cluster = start_with_20_rows().await;
    let join = Vec::from_iter(cluster.nodes().iter().map(Node::address));
    let port = Port::reserve();
    cluster.kill(2);
    let copy = cluster.dir().join("copy");
    output(Command::new("cp").arg("-a").arg(cluster.nodes()[2].data_dir()).arg(&copy)).expect("a copy");

    Twin::start(&copy, &port, &join).expect_refusal("flaredb confirm-move").await;
    assert!(cluster.nodes().iter().all(|node| !node.log().contains("a store has moved")));

    output(Command::new(binary()).args(["confirm-move", "--data-dir"]).arg(&copy)).expect("a confirmation");
    let _moved = Twin::start(&copy, &port, &join);
    wait::until("PD lists the new address", LIMIT, || async {
        let stores = cluster.nodes()[0].ctl(&["store", "list"])?.to_string();
        ensure!(stores.contains(&port.address()), "{stores}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn an_older_directory_forms_no_quorum_with_a_peer_that_knows_better() {
    let mut cluster = start_with_20_rows().await;
    let copy = snapshot(&cluster, 2);
    for _ in 0..2 {
        cluster.kill(2);
        cluster.start(2);
        wait_for_rejoin(&cluster.nodes()[2]).await;
    }

    assert!(cluster.terminate(1).success());
    insert_100_rows(&cluster.nodes()[0]).await;
    cluster.kill_all(&[0, 2]);
    let data_dir = cluster.nodes()[2].data_dir().to_owned();
    fs::remove_dir_all(&data_dir).and_then(|()| fs::rename(&copy, &data_dir)).expect("our own folders");

    cluster.start(1);
    cluster.start(2);
    wait::until("the node says why it does not vote", LIMIT, || async {
        ensure!(cluster.nodes()[2].log().contains("the data directory is an older copy"));
        Ok(())
    })
    .await;

    cluster.start(0);
    expect_120_rows_everywhere(&cluster).await;
}
