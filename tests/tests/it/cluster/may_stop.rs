//! The question whether a store may stop, by `ctl` and SQL, and the stop of a whole cluster.

use anyhow::Context as _;
use tests::{
    cluster::{Cluster, READY_LIMIT, refusal, rows},
    wait,
};

use super::placement::store_of;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_store_of_three_may_stop_and_then_all_do() {
    let mut cluster = Cluster::start_ready(3).await;
    let first = &cluster.nodes()[0];
    let [second_id, third_id] = [1, 2].map(|n| store_of(first, &cluster.nodes()[n]).unwrap().to_string());
    let client = first.connect().await.unwrap();

    let answer = first.ctl(&["store", "may-stop", &third_id, "--reserve", "--wait"]).unwrap();
    assert_eq!(answer["reserved"], true, "{answer}");
    let error = first.ctl(&["store", "may-stop", &second_id]).unwrap_err().to_string();
    assert!(error.contains(&format!("store {third_id} is reserved for a stop")), "{error}");
    let question = format!("SELECT may_stop, {third_id} = ANY (stores) FROM flaredb.may_stop({second_id})");
    assert_eq!(rows(&client, &question).await, "f|t");

    assert_eq!(refusal(&client, "SELECT * FROM flaredb.may_stop(99)").await, "22023");
    rows(&client, "CREATE ROLE app; SET ROLE app").await;
    assert_eq!(refusal(&client, &question).await, "42501");
    drop(client);

    // The reservation ends with the restart, long before it would expire.
    cluster.kill(2);
    cluster.start(2);
    let first = &cluster.nodes()[0];
    first.ctl(&["store", "may-stop", &second_id, "--wait", "--timeout", "30s"]).unwrap();

    first.ctl(&["cluster", "stop"]).unwrap();
    for node in 0..3 {
        let ended = || std::future::ready(cluster.ended(node).context("it runs"));
        assert!(wait::until("the node ends", READY_LIMIT, ended).await.success());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_about_a_replaced_store_is_refused() {
    let mut cluster = Cluster::start_ready(3).await;
    let former_id = store_of(&cluster.nodes()[0], &cluster.nodes()[2]).unwrap().to_string();
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.nodes()[2].data_dir()).unwrap();
    cluster.start(2);

    wait::until("the former id is refused", READY_LIMIT, || async {
        let answer = cluster.nodes()[0].ctl(&["store", "may-stop", &former_id]);
        let is_refused = answer.as_ref().is_err_and(|error| error.to_string().contains("is removed or replaced"));
        anyhow::ensure!(is_refused, "{answer:?}");
        Ok(())
    })
    .await;
}
