//! Tests that the web console of `flaredb demo` keeps working when any of the demo's nodes is stopped.

use std::process::{Child, Command, Stdio};

use anyhow::{anyhow, ensure};
use serde_json::json;
use tests::{
    cluster::{READY_LIMIT, binary},
    ports::Port,
    wait,
};

use super::client::{Client, request};

/// The demo's process, which is killed when the test ends.
struct Demo(Child);

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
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
    // The demo uses several ports at fixed offsets from the first. To keep them free, give it its own loopback IP
    // address.
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let port = Port::reserve();
    let dir = tempfile::tempdir().unwrap();
    let at = |offset: u16| format!("127.{}.{b}.{c}:{}", a | 128, port.number() + offset);
    let mut command = Command::new(binary());
    command.args(["demo", "--sql-listen", &at(0), "--data-dir"]).arg(dir.path()).stdout(Stdio::null());
    let demo = Demo(command.spawn().unwrap());
    let console = at(200);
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

    drop(demo);
    wait::until("the nodes end with the demo", READY_LIMIT, || async {
        ensure!((201..=203).all(|offset| request(&at(offset), "/healthz", &[], None).status == 0), "a node answers");
        Ok(())
    })
    .await;
}
