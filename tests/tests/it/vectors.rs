//! Vector indexes on real processes: random writes and searches through splits, leader transfers, merges, a restart,
//! a move and a restore. The tests' PostgreSQL has no pgvector, so a model in memory gives the answers.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tests::{
    cluster::{Cluster, Node, output, rows},
    wait,
};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_secs(120);
const ROWS: i64 = 1500;
/// The rows lie on a line of this length, where a graph finds every neighbour.
const LENGTH: i64 = 1_000_000;
/// Less than the graphs of all rows take, and more than that of half of them, in bytes.
const GRAPH_BYTES: f64 = 5e5;

/// The position of each row on the line, by its id.
type Model = BTreeMap<i64, i64>;

/// Returns a query with a filter that the planner cannot evaluate, and takes to pass many rows.
fn search(from: i64, divisor: i64) -> String {
    format!("SELECT v <-> '[{from},0]' AS d FROM t WHERE id % {divisor} + 0 * random() < 1 ORDER BY d LIMIT 4")
}

/// Asserts that a search from `from` finds the nearest rows of the model, among those whose id `divisor` divides.
async fn check(client: &Client, model: &Model, from: i64, divisor: i64) {
    let search = search(from, divisor);
    let found = rows(client, &format!("SELECT string_agg(round(d)::text, ' ') FROM ({search}) AS found")).await;
    let mut distances =
        Vec::from_iter(model.iter().filter(|(id, _)| *id % divisor == 0).map(|(_, at)| (at - from).abs()));
    distances.sort_unstable();
    assert_eq!(found, Vec::from_iter(distances.iter().take(4).map(i64::to_string)).join(" "), "{search}");
}

struct Workload {
    random: ChaCha8Rng,
    model: Model,
    /// A session that keeps an old snapshot, with the rows that it sees.
    old: Option<(Client, Model)>,
}

impl Workload {
    /// Runs transactions that write one row. Searches at its old and its new position, before and after they end.
    async fn run(&mut self, cluster: &Cluster) {
        let writer = cluster.nodes()[0].connect().await.unwrap();
        let reader = cluster.nodes()[1].connect().await.unwrap();
        for step in 0..8 {
            let id = self.random.random_range(1..ROWS + ROWS / 3);
            let to = self.random.random_range(0..LENGTH);

            let mut model = self.model.clone();
            let upsert =
                format!("INSERT INTO t VALUES ({id}, '[{to},0]') ON CONFLICT (id) DO UPDATE SET v = excluded.v");
            let (write, from) = match step % 3 {
                0 => (format!("DELETE FROM t WHERE id = {id}"), model.remove(&id)),
                _ => (upsert, model.insert(id, to)),
            };
            let places = [from.unwrap_or(to), to];

            rows(&writer, &format!("BEGIN; {write}")).await;
            check(&writer, &model, places[step % 2], 1).await;
            rows(&writer, if step % 4 == 3 { "ROLLBACK" } else { "COMMIT" }).await;
            if step % 4 != 3 {
                self.model = model;
            }

            for place in places {
                check(&reader, &self.model, place, if step == 7 { 100 } else { 1 }).await;
                if let Some((old, model)) = &self.old {
                    check(old, model, place, 1).await;
                }
            }
        }
    }
}

async fn graph_bytes(node: &Node) -> Result<f64> {
    Ok(crate::metrics::scrape(node).await?["flaredb_vector_graph_bytes"])
}

fn regions(node: &Node) -> Result<Vec<String>> {
    let listed = node.ctl(&["region", "list", "--table", "t"])?;
    Ok(listed.as_array().into_iter().flatten().map(|region| region["id"].to_string()).collect())
}

/// Splits the region that holds the index in the middle of its entries.
async fn split(node: &Node) {
    // An index follows its table's rows, which are no larger. So the second split falls into it.
    for count in [2, 3] {
        wait::until("the last region is split", LIMIT, || async move {
            let known_regions = regions(node)?;
            if let Some(last) = known_regions.last().filter(|_| known_regions.len() < count) {
                node.ctl(&["region", "split", last, "--at-half"])?;
            }
            ensure!(known_regions.len() >= count, "{known_regions:?}");
            Ok(())
        })
        .await;
    }
}

/// Returns the id of a node's store. Fails if PD does not list it yet.
fn store_id(node: &Node) -> Result<String> {
    let stores = node.ctl(&["store", "list"])?;
    let store = stores.as_array().into_iter().flatten().find(|store| store["address"] == *node.address());
    store.map(|store| store["id"].to_string()).ok_or_else(|| anyhow::anyhow!("no store has {}", node.address()))
}

/// Moves the leaders to the store of `target`, and waits until it has their graphs without a search.
async fn transfer_leaders(target: &Node) {
    wait::until("the new leader has the graphs", LIMIT, || async {
        let store = store_id(target)?;
        for region in regions(target)? {
            target.ctl(&["region", "transfer-leader", "--hold=0s", &region, &store]).ok();
        }
        ensure!(graph_bytes(target).await? > GRAPH_BYTES, "store {store} has too few");
        Ok(())
    })
    .await;
}

/// Moves a replica of each of the table's regions from the store of `source` to that of `target`.
async fn move_replicas(source: &Node, target: &Node) {
    wait::until("the new store has a replica of each region", LIMIT, || async {
        let from = store_id(source)?;
        let to = store_id(target)?;
        let listed = source.ctl(&["region", "list", "--table", "t"])?;
        let is_moved = |region: &&serde_json::Value| region["peers"].to_string().contains(&format!("@s{to}\""));
        let mut unmoved = listed.as_array().into_iter().flatten().filter(|region| !is_moved(region));
        let Some(region) = unmoved.next().map(|region| region["id"].to_string()) else { return Ok(()) };
        source.ctl(&["region", "move", "--hold=0s", &region, "--from", &from, "--to", &to])?;
        anyhow::bail!("region {region} is moving")
    })
    .await;
}

/// Searches until the stores have built the graphs.
async fn await_graphs(cluster: &Cluster, model: &Model) {
    let client = cluster.nodes()[0].connect().await.unwrap();
    wait::until("searches have built the graphs", LIMIT, || async {
        check(&client, model, LENGTH / 2, 1).await;
        let mut bytes = 0.0;
        for node in cluster.nodes() {
            bytes += graph_bytes(node).await?;
        }
        ensure!(bytes > GRAPH_BYTES, "the graphs have {bytes} bytes");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn searches_follow_their_snapshots_wherever_the_index_goes() {
    let mut cluster = Cluster::start_ready(3).await;
    let node = &cluster.nodes()[0];
    let client = node.connect().await.unwrap();
    let old = cluster.nodes()[2].connect().await.unwrap();

    rows(&client, "CREATE EXTENSION vector; CREATE TABLE t (id int PRIMARY KEY, v vector(2))").await;
    let insert = format!("INSERT INTO t SELECT n, ARRAY[n * 7919 % {LENGTH}, 0] FROM generate_series(1, {ROWS}) n");
    rows(&client, &insert).await;
    rows(&client, "CREATE INDEX near ON t USING hnsw (v vector_l2_ops)").await;

    let plan = client.query(&format!("EXPLAIN {}", search(0, 100)), &[]).await.unwrap();
    assert!(plan.iter().any(|line| line.get::<_, &str>(0).contains("Index Scan using near")));

    let model = Model::from_iter((1..=ROWS).map(|id| (id, id * 7919 % LENGTH)));
    rows(&old, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    check(&old, &model, 0, 1).await;
    let mut workload = Workload { random: ChaCha8Rng::seed_from_u64(1), model: model.clone(), old: Some((old, model)) };
    workload.run(&cluster).await;

    split(node).await;
    workload.run(&cluster).await;

    for target in cluster.nodes() {
        transfer_leaders(target).await;
    }
    workload.run(&cluster).await;

    wait::until("the last two regions are merged", LIMIT, || async {
        if let [_, left, right] = &regions(node)?[..] {
            node.ctl(&["region", "merge", right, left])?;
        }
        Ok(())
    })
    .await;
    workload.run(&cluster).await;

    workload.old = None;
    cluster.kill_all(&[0, 1, 2]);
    for index in 0..3 {
        cluster.start(index);
    }
    cluster.wait_ready().await;
    workload.run(&cluster).await;
    await_graphs(&cluster, &workload.model).await;

    let joined = cluster.join();
    move_replicas(&cluster.nodes()[2], &cluster.nodes()[joined]).await;
    transfer_leaders(&cluster.nodes()[joined]).await;
    workload.run(&cluster).await;

    let copy = Cluster::start_ready(1).await;
    let place = cluster.dir().join("backups");
    output(cluster.nodes()[0].command("backup").arg("--to").arg(&place)).unwrap();
    output(copy.nodes()[0].command("restore").arg("--from").arg(&place)).unwrap();
    await_graphs(&copy, &workload.model).await;
}
