//! A database is rewound on a disk without room for a second copy.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, connect, rows},
    wait,
};
use tokio_postgres::Client;

use super::disks::{SmallDisk, fill_disks, wait_for_refusal};

/// The time limit for a job to notice a change of the disk, and to do its work.
const JOB_LIMIT: Duration = Duration::from_secs(60);

const SHOP: &str = "CREATE TABLE t (id int PRIMARY KEY, v text);
    INSERT INTO t SELECT n, repeat(md5(n::text), 1 + 500 * (n % 100 = 0)::int) FROM generate_series(1, 5000) n";
const TOTALS: &str = "SELECT count(v), sum(length(v)) FROM t";

async fn open(node: &Node, database: &str) -> Client {
    connect(&format!("{} dbname={database}", node.connection())).await.unwrap()
}

async fn wait_until_true(client: &Client, query: &str) {
    wait::until(query, JOB_LIMIT, || async {
        ensure!(rows(client, query).await == "t", "not yet");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewind_needs_no_room_for_a_second_copy() {
    let mut cluster = Cluster::start_ready(1).await;
    cluster.terminate(0);
    let Some(disk) = SmallDisk::under(cluster.nodes()[0].data_dir()) else {
        return eprintln!("not tested: only root may mount a small disk");
    };
    let disks = [disk];
    cluster.start(0);
    cluster.wait_ready().await;

    let node = &cluster.nodes()[0];
    let admin = open(node, "postgres").await;
    rows(&admin, "CREATE TABLE other (n int)").await;
    rows(&admin, "CREATE DATABASE shop").await;
    let shop = open(node, "shop").await;
    rows(&shop, SHOP).await;
    let before = rows(&shop, "SELECT now()").await;
    rows(&shop, "UPDATE t SET v = 'mistake' WHERE id % 2 = 0").await;
    drop(shop);

    fill_disks(&cluster, &disks, 591, "0").await;
    wait_until_true(&admin, "SELECT available_bytes < 600 << 20 FROM flaredb.stores").await;
    rows(&admin, "ALTER SYSTEM SET flaredb.branch_fill_delay = 0").await;
    rows(&admin, &format!("CREATE DATABASE rewound TEMPLATE shop AS OF SYSTEM TIME '{before}'")).await;
    rows(&admin, "ALTER DATABASE shop RENAME TO shop_damaged").await;
    rows(&admin, "ALTER DATABASE rewound RENAME TO shop").await;
    wait_until_true(&admin, "SELECT last_error LIKE '%waits for room%' FROM flaredb.jobs WHERE branch = 'shop'").await;

    let shop = open(node, "shop").await;
    assert_eq!(rows(&shop, TOTALS).await, "5000|960000");
    rows(&shop, "DELETE FROM t WHERE id = 1; UPDATE t SET v = '' WHERE id = 2").await;
    rows(&admin, "INSERT INTO other VALUES (1)").await;

    // The safe point passes the branch's time, and the sweeps leave its rows and delete markers alone.
    rows(&admin, "DROP DATABASE shop_damaged").await;
    node.ctl(&["cluster", "purge", "--timeout", "60s"]).expect("the branch holds no purge back");
    assert_eq!(rows(&shop, TOTALS).await, "4999|959936");

    // In the lower half of the reserve nothing is filled, and the branch is still read.
    fill_disks(&cluster, &disks, 200, "2").await;
    wait_for_refusal(&admin, "INSERT INTO other VALUES (2)").await;
    assert_eq!(rows(&shop, "SELECT length(v) FROM t WHERE id = 300").await, "16032");
    assert_eq!(rows(&shop, TOTALS).await, "4999|959936");

    // The rows of a dropped template are moved even on a full disk.
    fill_disks(&cluster, &disks, 450, "1").await;
    wait_until_true(&admin, "SELECT state = 'succeeded' FROM flaredb.jobs WHERE branch = 'shop'").await;
    assert_eq!(rows(&shop, TOTALS).await, "4999|959936");
    assert_eq!(rows(&shop, "SELECT count(*) FROM flaredb.check_table('t')").await, "0");
}
