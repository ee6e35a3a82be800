//! Unsafe recovery on real processes: two of three nodes are lost for good, and an administrator revives the third.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use tests::{
    cluster::{self, Cluster, Node, connect, output, refusal},
    wait,
};

use crate::{
    backups::point_in_time::{next_restorable_time, set_schedule, status_when, verify},
    cluster::placement::{fill, rows, store_of, whole},
};

/// The time limit for the surviving node to elect itself in every region.
const ALONE_LIMIT: Duration = Duration::from_secs(60);

fn refused(node: &Node, args: &[&str], reason: &str) {
    let message = format!("{:#}", node.ctl(args).expect_err("refused"));
    assert!(message.contains(reason), "{args:?}: {message}");
}

fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

/// Runs the steps of `ctl unsafe-recover` (survey, plan, apply) on node 0, whose peers are lost. Also checks that
/// invalid commands are refused.
fn recover(cluster: &mut Cluster, lost: &str, one_of_them: &str) {
    let dir = cluster.dir().to_owned();
    let survey = dir.join("survey");
    let plan = dir.join("plan");
    let survey = text(&survey);
    let plan = text(&plan);
    let data = cluster.nodes()[0].data_dir().to_owned();
    let data = text(&data);

    let take = ["unsafe-recover", "survey", "--data-dir", data, "--out", survey];
    refused(&cluster.nodes()[0], &take, "in use by another flaredb process");
    cluster.kill(0);
    let node = &cluster.nodes()[0];
    node.ctl(&take).expect("a stopped store is surveyed");

    let make = |lost| node.ctl(&["unsafe-recover", "plan", "--lost", lost, "--out", plan, survey]);
    let refusal_message = |lost| format!("{:#}", make(lost).expect_err("refused"));
    assert!(refusal_message(one_of_them).contains("neither surveyed nor named lost"));
    assert!(refusal_message("77").contains("no surveyed store has heard of store 77"));
    refused(node, &["unsafe-recover", "plan", "--lost", lost, "--out", plan, plan], "can't be read");
    let regions = make(lost).expect("a plan");
    assert!(regions.as_array().is_some_and(|l| l.len() >= 4), "{regions}");

    let apply = ["unsafe-recover", "apply", "--data-dir", data, "--plan", plan];
    node.ctl(&apply).expect("shows what it would do");
    assert!(!node.data_dir().join("UNSAFE-RECOVERY.txt").exists(), "nothing was changed");

    let yes = [&apply[..], &["--yes"]].concat();
    let done = node.ctl(&yes).expect("is carried out");
    // The plan may list only four regions, if the surviving node had not yet applied the test's region split. The
    // recovery must end with all five anyway.
    assert!(done.as_array().is_some_and(|l| l.len() == 5), "{done}");
    node.ctl(&yes).expect("and again");
    let note = fs::read_to_string(node.data_dir().join("UNSAFE-RECOVERY.txt")).expect("a note");
    assert!(note.contains("region 1 goes on alone"), "{note}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_lost_its_quorum_goes_on_with_one_store() {
    let mut cluster = Cluster::start_ready(3).await;
    fill(&cluster.nodes()[0], 2_000).await;
    let node = &cluster.nodes()[0];
    node.ctl(&["region", "split", "2", "--at-half"]).expect("splits");
    let ids = [1, 2].map(|n| store_of(node, &cluster.nodes()[n]).expect("it is there"));

    // Unsafe recovery may lose writes that the surviving node never received. Reading these rows through that node
    // shows that it has them, so they must remain.
    assert_eq!(rows(node).await.expect("reads"), 2_000);

    cluster.kill_all(&[1, 2]);
    for n in [1, 2] {
        fs::remove_dir_all(cluster.nodes()[n].data_dir()).expect("it burns");
    }

    recover(&mut cluster, &format!("{},{}", ids[0], ids[1]), &ids[0].to_string());
    cluster.start(0);
    let node = &cluster.nodes()[0];
    let count = wait::until("the survivor serves", ALONE_LIMIT, || rows(node)).await;
    assert_eq!(count, 2_000);

    let client = node.connect().await.expect("it serves");
    client.batch_execute("INSERT INTO filled VALUES (5000, 'after')").await.expect("writes");
    client.batch_execute("CREATE TABLE later (id int PRIMARY KEY)").await.expect("schema changes");
    assert!(node.log().contains("unsafe recovery was carried out here"));

    for id in ids {
        let output = node.ctl(&["store", "list", "--all"]).expect("a list");
        let row = output.as_array().and_then(|l| l.iter().find(|r| r["id"] == id).cloned());
        assert_eq!(row.expect("it stays on the list")["state"], "removed");
    }

    let joined = [cluster.join(), cluster.join()];
    let node = &cluster.nodes()[0];
    whole(node, None).await;
    wait::until("new nodes serve", ALONE_LIMIT, || async {
        for n in joined {
            ensure!(rows(&cluster.nodes()[n]).await? == 2_001, "rows are missing");
        }
        let client = cluster.nodes()[joined[1]].connect().await?;
        client.batch_execute("INSERT INTO later VALUES (1)").await.context("a write through a new node")
    })
    .await;
}

/// Returns a restorable time after all commits so far, also while the timestamps of a new PD are ahead of the clock.
async fn time_after_commits(node: &Node) -> String {
    let mut time = next_restorable_time(node).await;
    // The next segment may have been read before the last commit, and the one after it may end in that millisecond.
    for _ in 0..3 {
        let is_later =
            |status: &serde_json::Value| status["restorable_to"].as_str().is_some_and(|to| to > time.as_str());
        let status = status_when(node, "the log advances", is_later).await;
        time = status["restorable_to"].as_str().expect("a time").to_owned();
    }
    time
}

/// Restores the database `postgres` at `time` under a new name, and returns the ids in its table `t`.
async fn restored_ids(node: &Node, place: &Path, time: &str, name: &str) -> String {
    let arguments = ["--from", text(place), "--to-time", time, "--database", "postgres", "--as", name];
    output(node.command("restore").args(arguments)).expect("the time is restorable");
    let client = connect(&format!("{} dbname={name}", node.connection())).await.expect("the database exists");
    cluster::rows(&client, "SELECT array_agg(id ORDER BY id) FROM t").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_begins_a_new_timeline_and_the_old_one_stays_restorable() {
    let mut cluster = Cluster::start_ready(3).await;
    let place = cluster.dir().join("backups");
    let node = &cluster.nodes()[0];
    let lost = [1, 2].map(|n| store_of(node, &cluster.nodes()[n]).expect("it is there").to_string()).join(",");

    let client = node.connect().await.expect("it serves");
    cluster::rows(&client, "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')").await;
    cluster::rows(&client, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    cluster::rows(&client, "SELECT pg_replication_origin_create('upstream')").await;

    set_schedule(node, &place, &[]);
    // This also gives the first node's replicas the time to get everything so far.
    time_after_commits(node).await;

    cluster.terminate(0);
    let node = &cluster.nodes()[1];
    wait::until("the majority writes", ALONE_LIMIT, || async {
        Ok(node.connect().await?.batch_execute("INSERT INTO t VALUES (2) ON CONFLICT DO NOTHING").await?)
    })
    .await;
    let before = time_after_commits(node).await;

    cluster.kill_all(&[1, 2]);
    let survey = cluster.dir().join("survey");
    let plan = cluster.dir().join("plan");
    let node = &cluster.nodes()[0];
    let survey = text(&survey);
    let plan = text(&plan);
    let data = text(node.data_dir());
    node.ctl(&["unsafe-recover", "survey", "--data-dir", data, "--out", survey]).expect("a survey");
    node.ctl(&["unsafe-recover", "plan", "--lost", &lost, "--out", plan, survey]).expect("a plan");
    node.ctl(&["unsafe-recover", "apply", "--data-dir", data, "--plan", plan, "--yes"]).expect("a recovery");

    cluster.start(0);
    let node = &cluster.nodes()[0];
    let is_new = |status: &serde_json::Value| status["restorable_to"].as_str().is_some_and(|to| to > before.as_str());
    let status = status_when(node, "the new timeline is restorable", is_new).await;

    let client = node.connect().await.expect("it serves");
    cluster::rows(&client, "INSERT INTO t VALUES (3)").await;
    let after = time_after_commits(node).await;
    assert_eq!(restored_ids(node, &place, &before, "old").await, "{1,2}");
    assert_eq!(restored_ids(node, &place, &after, "new").await, "{1,3}");

    let gap = status["last_gap_at"].as_str().expect("the gap is shown");
    assert!(gap >= before.as_str(), "{status}");
    let in_gap = cluster::rows(&client, &format!("SELECT '{gap}'::timestamptz + '10ms'")).await;
    assert!(verify(&place, &in_gap).expect_err("no past").to_string().contains("has a gap"));

    assert_eq!(refusal(&client, "SELECT pg_replication_slot_advance('feed', 'FFFFFFFF/0')").await, "55000");
    cluster::rows(&client, "SELECT pg_create_logical_replication_slot('later', 'pgoutput')").await;
    let slots = "SELECT slot_name, wal_status FROM pg_replication_slots ORDER BY 1";
    assert_eq!(cluster::rows(&client, slots).await, "feed|lost\nlater|reserved");

    let set_up = "SELECT pg_replication_origin_session_setup('upstream')";
    assert_eq!(refusal(&client, set_up).await, "55000");
    cluster::rows(&client, "SELECT pg_replication_origin_advance('upstream', '0/1')").await;
    cluster::rows(&client, set_up).await;
}
