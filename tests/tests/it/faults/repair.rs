//! Bad blocks in the table files of real processes: they cost the replicas that cannot be read, and never a store.
//! `./dev faults repair` measures that on a large store.

use std::{fs, time::Duration};

use anyhow::{bail, ensure};
use tests::{
    cluster::{Cluster, Node, rows},
    wait,
};

use super::disks::SmallDisk;
use crate::metrics::scrape;

/// The time limit for a restart or the repair of a small store, on a busy machine.
const LIMIT: Duration = Duration::from_secs(90);
const ROWS: usize = 2000;
/// A comparison of all replicas that does not wait long for a node which restarts in its middle.
const BRIEF_COMPARISON: [&str; 5] = ["region", "verify", "--all", "--timeout", "15s"];

/// Returns the text of a row, which no compression shortens or changes.
fn row_text(table: &str, id: usize) -> String {
    let seed = table.bytes().fold(id as u64, |seed, byte| seed * 256 + u64::from(byte));
    let states = std::iter::successors(Some(seed), |n| Some(n.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1)));
    states.skip(2).take(64).map(|n| char::from(b'a' + ((n >> 33) % 26) as u8)).collect()
}

/// Flips a bit in the table file that has a row near the middle of `table`.
fn flip_row(node: &Node, table: &str) {
    for entry in fs::read_dir(node.data_dir().join("state")).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.extension().is_none_or(|extension| extension != "sst") {
            continue;
        }

        let mut bytes = fs::read(&path).expect("the file");
        for id in ROWS / 2..ROWS / 2 + 20 {
            let text = row_text(table, id);
            let needle = &text.as_bytes()[24..40];
            if let Some(offset) = bytes.windows(needle.len()).position(|window| window == needle) {
                bytes[offset] ^= 4;
                return fs::write(&path, bytes).expect("our own file");
            }
        }
    }
    panic!("no table file has the rows of {table}");
}

/// Waits until all nodes have met their bad blocks, and checks that the first, which lacks room, keeps its store.
async fn check_full_node_keeps_its_store(cluster: &Cluster) {
    let full_node = &cluster.nodes()[0];
    wait::until("all nodes have found their damage", LIMIT, || async {
        // The comparison only serves to read the replicas. It fails as long as one is damaged.
        drop(full_node.ctl(&BRIEF_COMPARISON));
        ensure!(full_node.log().contains("THE DISK IS FULL"));
        ensure!(scrape(full_node).await?["flaredb_store_damaged"] > 0.0);
        for node in &cluster.nodes()[1..] {
            ensure!(node.log().contains("a replica cannot be read whole"));
        }
        Ok(())
    })
    .await;

    assert!(!full_node.data_dir().join("damaged").exists());
    assert!(!full_node.log().contains("a damaged file is dropped"));
}

#[tokio::test]
async fn bad_blocks_on_all_nodes_are_repaired_from_the_only_good_copy() {
    let mut cluster = Cluster::launch_with(3, &["--scrub-rate", "0", "--verify-every", "0"], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.expect("a session");
    for table in ["a", "b"] {
        let values = Vec::from_iter((0..ROWS).map(|id| format!("({id}, '{}')", row_text(table, id))));
        rows(&client, &format!("CREATE TABLE {table} (id int PRIMARY KEY, pad text)")).await;
        rows(&client, &format!("INSERT INTO {table} VALUES {}", values.join(", "))).await;
    }

    wait::until("the tables begin in different regions", LIMIT, || async {
        let node = &cluster.nodes()[0];
        let region_of_a = node.ctl(&["region", "list", "--table", "a"])?[0]["id"].to_string();
        let region_of_b = node.ctl(&["region", "list", "--table", "b"])?[0]["id"].to_string();
        if region_of_a == region_of_b {
            node.ctl(&["region", "split", &region_of_a, "--at-half"])?;
            bail!("their region has just been split");
        }
        Ok(())
    })
    .await;

    let digest = "SELECT md5(string_agg(pad, '' ORDER BY pad)) FROM (TABLE a UNION ALL TABLE b) t";
    let expected = rows(&client, digest).await;
    let verify = || async { cluster.nodes()[0].ctl(&["region", "verify", "--all"]) };
    wait::until("all replicas have the rows", LIMIT, verify).await;

    // A restart turns the write-ahead log into table files.
    for node in 0..3 {
        assert!(cluster.terminate(node).success());
        cluster.start(node);
        wait::until("the node runs again", LIMIT, || scrape(&cluster.nodes()[node])).await;
        cluster.wait_ready().await;
    }

    // The only good copy of `b` will be on a disk with little room.
    cluster.kill_all(&[0, 1, 2]);
    let small_disk = SmallDisk::under(cluster.nodes()[0].data_dir());
    match &small_disk {
        Some(disk) => disk.leave_free(450),
        None => eprintln!("not tested with little room: only root may mount a small disk"),
    }

    for (node, table) in ["a", "b", "b"].into_iter().enumerate() {
        flip_row(&cluster.nodes()[node], table);
        cluster.start(node);
    }

    if let Some(disk) = &small_disk {
        check_full_node_keeps_its_store(&cluster).await;
        disk.resize(8192);
    }

    wait::until("all nodes are repaired", LIMIT, || async {
        // A comparison of the replicas reads them all, and so finds the bad blocks.
        let comparison = cluster.nodes()[0].ctl(&BRIEF_COMPARISON);
        for node in cluster.nodes() {
            ensure!(node.log().contains("a damaged file is dropped"));
            ensure!(scrape(node).await?["flaredb_store_damaged"] == 0.0);
        }
        comparison
    })
    .await;

    cluster.wait_ready().await;
    for node in cluster.nodes() {
        assert_eq!(rows(&node.connect().await.expect("a session"), digest).await, expected);
        assert!(!node.data_dir().join("damaged").exists());
        assert!(node.log().contains("a replica cannot be read whole"));
    }
}
