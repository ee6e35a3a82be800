//! Prepared transactions of a cluster that is restored, or whose standby is promoted.

use proto::version::OLDEST;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, output, refusal, rows},
    wait,
};

use super::{
    branches::{catch_up, follow},
    point_in_time::{next_restorable_time, set_schedule},
    standby::until_true,
};

const WAITING: &str = "SELECT string_agg(gid, ' ' ORDER BY gid) FROM pg_prepared_xacts";

fn prepare(gid: &str) -> String {
    format!("BEGIN; INSERT INTO payment VALUES ('{gid}'); PREPARE TRANSACTION '{gid}'")
}

/// Checks that the transactions `early` and `late` are known to be lost, until they are rolled back.
async fn assert_loss_is_told(node: &Node) {
    let client = node.connect().await.unwrap();
    assert_eq!(rows(&client, WAITING).await, "early late");
    assert_eq!(rows(&client, "TABLE payment").await, "committed");
    assert_eq!(refusal(&client, "COMMIT PREPARED 'committed'").await, "42704");
    assert_eq!(refusal(&client, &prepare("late")).await, "42710");

    rows(&client, "CREATE ROLE ann; SET ROLE ann").await;
    assert_eq!(refusal(&client, "ROLLBACK PREPARED 'late'").await, "42501");
    rows(&client, "RESET ROLE").await;

    for gid in ["early", "late", "late"] {
        assert_eq!(refusal(&client, &format!("COMMIT PREPARED '{gid}'")).await, "40000");
    }
    rows(&client, "ROLLBACK PREPARED 'late'").await;
    assert_eq!(rows(&client, WAITING).await, "early");

    rows(&client, &prepare("late")).await;
    rows(&client, "COMMIT PREPARED 'late'").await;
    assert_eq!(rows(&client, "SELECT count(*) FROM payment").await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_prepared_transaction_is_lost_in_silence() {
    let mut source = Cluster::launch(1);
    let standby = Cluster::launch(1);
    let restored = Cluster::start_ready(1).await;
    source.wait_ready().await;
    standby.wait_ready().await;
    let standby = &standby.nodes()[0];
    let restored = &restored.nodes()[0];

    // The backup has the first two, and the log the others.
    let node = &source.nodes()[0];
    let client = node.connect().await.unwrap();
    let place = source.dir().join("backups");
    rows(&client, "CREATE TABLE payment (gid text PRIMARY KEY)").await;
    rows(&client, &prepare("early")).await;
    rows(&client, &prepare("committed")).await;
    set_schedule(node, &place, &[]);
    next_restorable_time(node).await;

    let applier = follow(standby, &place);
    rows(&client, &prepare("late")).await;
    rows(&client, &prepare("undone")).await;
    catch_up(node, standby).await;
    let reader = standby.connect().await.unwrap();
    assert_eq!(rows(&reader, WAITING).await, "committed early late undone");
    assert_eq!(refusal(&reader, "COMMIT PREPARED 'late'").await, "25006");

    // The promotion itself has to apply these outcomes.
    drop(applier);
    rows(&client, "COMMIT PREPARED 'committed'").await;
    rows(&client, "ROLLBACK PREPARED 'undone'").await;
    next_restorable_time(node).await;
    source.kill(0);

    let error = output(&mut standby.command("promote")).unwrap_err().to_string();
    let named = ["'early'", "'late'", "'committed'", "'undone'", "--allow-loss"].map(|text| error.contains(text));
    assert_eq!(named, [true, true, false, false, true], "{error}");
    assert_eq!(rows(&reader, "SELECT pg_is_in_recovery()").await, "t");

    let promotion = standby.command("promote").arg("--allow-loss").output().unwrap();
    let warnings = String::from_utf8_lossy(&promotion.stderr);
    assert!(promotion.status.success() && warnings.contains("'late' in database postgres is lost"), "{warnings}");
    assert_loss_is_told(standby).await;

    output(restored.command("restore").arg("--from").arg(&place)).unwrap();
    assert_loss_is_told(restored).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_gets_the_names_when_the_upgrade_is_finalized() {
    let mut source = Cluster::launch_with(1, &[&format!("--cluster-versions={OLDEST}-{OLDEST}")], false);
    let standby = Cluster::start_ready(1).await;
    let standby = &standby.nodes()[0];
    source.wait_ready().await;

    let client = source.nodes()[0].connect().await.unwrap();
    let place = source.dir().join("backups");
    rows(&client, "CREATE TABLE payment (gid text PRIMARY KEY)").await;
    rows(&client, &prepare("early")).await;
    set_schedule(&source.nodes()[0], &place, &[]);
    next_restorable_time(&source.nodes()[0]).await;

    // A standby of the previous release would refuse the names.
    let _applier = follow(standby, &place);
    catch_up(&source.nodes()[0], standby).await;
    assert_eq!(rows(&standby.connect().await.unwrap(), WAITING).await, "");

    source.kill(0);
    source.set_extra_args(&[]);
    source.start(0);
    source.wait_ready().await;
    let finalize = || async { source.nodes()[0].ctl(&["cluster", "finalize-upgrade"]) };
    wait::until("the upgrade is finalized", READY_LIMIT, finalize).await;
    until_true(standby, &format!("SELECT ({WAITING}) = 'early'")).await;
}
