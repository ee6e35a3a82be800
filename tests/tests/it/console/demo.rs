//! Tests that the web console and the workload of `flaredb demo` keep working when any of the demo's nodes is stopped.

use std::process::{Child, Command, Stdio};

use anyhow::{anyhow, ensure};
use serde_json::json;
use tests::{
    cluster::{READY_LIMIT, binary, connect, rows},
    ports::Port,
    wait,
};

use super::client::{Client, request};

/// The demo's process, which is killed when the test ends.
struct Demo {
    process: Child,
    first_port: Port,
    _data_dir: tempfile::TempDir,
}

/// Returns the address of the demo's port that is `offset` above its first. To keep those ports free, the demo has a
/// loopback IP address of its own.
fn address(first_port: &Port, offset: u16) -> String {
    let [_, a, b, c] = std::process::id().to_be_bytes();
    format!("127.{}.{b}.{c}:{}", a | 128, first_port.number() + offset)
}

impl Demo {
    fn start(flags: &[&str]) -> Demo {
        let first_port = Port::reserve();
        let data_dir = tempfile::tempdir().unwrap();
        let mut command = Command::new(binary());
        command.args(["demo", "--sql-listen", &address(&first_port, 0), "--data-dir"]).arg(data_dir.path());
        let process = command.args(flags).stdout(Stdio::null()).spawn().unwrap();
        Demo { process, first_port, _data_dir: data_dir }
    }

    fn at(&self, offset: u16) -> String {
        address(&self.first_port, offset)
    }

    /// Returns the number of the workload's sessions, and of the nodes that run them.
    async fn terminals(&self) -> anyhow::Result<(i64, i64)> {
        const TERMINALS: &str = "SELECT count(*), count(DISTINCT store_id) \
                                 FROM pg_stat_activity JOIN flaredb.sessions USING (pid) \
                                 WHERE application_name = 'flaredb workload'";
        let client = connect(&format!("postgresql://postgres@{}", self.at(0))).await?;
        let row = client.query_one(TERMINALS, &[]).await?;
        Ok((row.get(0), row.get(1)))
    }

    async fn has_terminals_everywhere(&self) -> anyhow::Result<()> {
        let (terminals, nodes) = self.terminals().await?;
        ensure!(nodes == 3, "{terminals} terminals are on {nodes} nodes");
        Ok(())
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Logs in to the console, and waits until it shows `stores_up` stores as up.
async fn console_with(address: &str, stores_up: usize) -> Client {
    wait::until(&format!("{stores_up} stores are up"), READY_LIMIT, || async {
        let client = Client::log_in(address, "postgres", "").map_err(|refusal| anyhow!("{refusal:?}"))?;
        let cluster = client.get("/api/cluster").body;
        let stores = cluster["snapshot"]["stores"].as_array().into_iter().flatten();
        ensure!(stores.filter(|store| store["state"] == "up").count() == stores_up, "{cluster}");
        Ok(client)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_stops_and_starts_nodes() {
    let demo = Demo::start(&[]);
    let console = demo.at(200);
    let first = json!({ "node": 1 });

    let client = console_with(&console, 3).await;
    let anonymous = request(&console, "/api/demo/stop", &["X-FlareDB-Token: none"], Some(&first.to_string()));
    assert_eq!(anonymous.status, 401);
    assert_eq!(request(&console, "/api/demo/start", &[], Some(&first.to_string())).status, 403);
    assert_eq!(client.post("/api/demo/stop", &json!({ "node": 0 })).status, 400);
    assert_eq!(client.post("/api/demo/stop", &first).status, 200);
    assert_eq!(client.get("/api/demo").body[0]["running"], false);

    let client = console_with(&console, 2).await;
    assert_eq!(client.post("/api/demo/start", &first).status, 200);
    console_with(&console, 3).await;
    wait::until("the charts have all nodes", READY_LIMIT, || async {
        let charts = client.get("/api/charts?names=memory&window_ms=60000").body;
        ensure!(charts["charts"][0]["series"].as_array().is_some_and(|series| series.len() == 3), "{charts}");
        Ok(())
    })
    .await;

    let node_addresses = [201, 202, 203].map(|offset| demo.at(offset));
    drop(demo);
    wait::until("the nodes end with the demo", READY_LIMIT, || async {
        ensure!(node_addresses.iter().all(|node| request(node, "/healthz", &[], None).status == 0), "a node answers");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_has_a_warehouse_and_gets_its_terminals_back() {
    let demo = Demo::start(&["--workload=tpcc", "--rate=9"]);
    wait::until("the data is loaded and in use", 4 * READY_LIMIT, || demo.has_terminals_everywhere()).await;
    let client = connect(&format!("postgresql://postgres@{}", demo.at(0))).await.unwrap();
    assert_eq!(rows(&client, "SELECT count(*) FROM tpcc_warehouse").await, "3");

    let last = json!({ "node": 3 });
    assert_eq!(console_with(&demo.at(200), 3).await.post("/api/demo/stop", &last).status, 200);
    let console = console_with(&demo.at(200), 2).await;
    wait::until("the terminals have left the stopped node", READY_LIMIT, || async {
        let (terminals, _) = demo.terminals().await?;
        ensure!(terminals >= 9, "{terminals} terminals are connected");
        Ok(())
    })
    .await;

    assert_eq!(console.post("/api/demo/start", &last).status, 200);
    wait::until("the node has terminals again", READY_LIMIT, || demo.has_terminals_everywhere()).await;
}
