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

/// Checks that the transaction `late` is known to be lost, until it is rolled back.
async fn assert_loss_is_told(node: &Node) {
    let client = node.connect().await.unwrap();
    assert_eq!(rows(&client, WAITING).await, "early late");
    assert_eq!(rows(&client, "TABLE payment").await, "committed");
    assert_eq!(refusal(&client, "COMMIT PREPARED 'committed'").await, "42704");
    assert_eq!(refusal(&client, &prepare("late")).await, "42710");

    rows(&client, "CREATE ROLE ann; SET ROLE ann").await;
    assert_eq!(refusal(&client, "ROLLBACK PREPARED 'late'").await, "42501");
    rows(&client, "RESET ROLE").await;

    for _ in 0..2 {
        assert_eq!(refusal(&client, "COMMIT PREPARED 'late'").await, "40000");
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
    rows(&client, "CREATE TABLE bulk (body text)").await;
    let five_mib = "INSERT INTO bulk SELECT n || repeat('x', 500) FROM generate_series(1, 10000) n";
    rows(&client, &prepare("late").replace("BEGIN;", &format!("BEGIN; {five_mib};"))).await;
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
    assert_eq!(named, [false, true, false, false, true], "{error}");
    assert_eq!(rows(&reader, "SELECT pg_is_in_recovery()").await, "t");

    let promotion = standby.command("promote").arg("--allow-loss").output().unwrap();
    let warnings = String::from_utf8_lossy(&promotion.stderr);
    assert!(promotion.status.success() && warnings.contains("'late' in database postgres is lost"), "{warnings}");
    assert_loss_is_told(standby).await;
    rows(&reader, "COMMIT PREPARED 'early'").await;
    assert_eq!(rows(&reader, "SELECT string_agg(gid, ' ' ORDER BY gid) FROM payment").await, "committed early late");

    output(restored.command("restore").arg("--from").arg(&place)).unwrap();
    assert_loss_is_told(restored).await;
    assert_eq!(refusal(&restored.connect().await.unwrap(), "COMMIT PREPARED 'early'").await, "40000");
}

const BANK: &str = "
    CREATE TABLE owner (id int PRIMARY KEY, name text);
    CREATE TABLE account (id int PRIMARY KEY, owner int REFERENCES owner, iban text UNIQUE, balance int, note text);
    CREATE TABLE rate (percent int);
    CREATE TABLE report (total int);
    INSERT INTO owner VALUES (1, 'ann'), (2, 'bob'), (3, 'eve');
    INSERT INTO account VALUES (1, 1, 'a', 10), (2, 1, 'b', 20), (3, 1, 'c', 30), (4, 1, 'd', 40);
    INSERT INTO rate VALUES (5)";

/// Each identifier with its statements. The second updates the row that the first holds FOR KEY SHARE.
const TRANSACTIONS: [(&str, &str); 5] = [
    (
        "writes",
        "INSERT INTO account VALUES (5, 2, 'e', 50, (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 3000) n));
         UPDATE account SET balance = 11 WHERE id = 1; DELETE FROM account WHERE id = 2;
         SAVEPOINT s; UPDATE account SET balance = 0 WHERE id = 4; ROLLBACK TO s;
         UPDATE account SET id = 6, iban = 'f' WHERE id = 3",
    ),
    ("shares", "UPDATE owner SET name = 'rob' WHERE id = 2"),
    ("locks", "SELECT FROM owner WHERE id = 3 FOR SHARE; LOCK report IN SHARE MODE"),
    ("reads", "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; INSERT INTO owner SELECT 4, percent FROM rate"),
    ("nothing", "SELECT 1"),
];

/// Checks that the node has the locks of all `TRANSACTIONS`.
async fn assert_locks_are_held(node: &Node) {
    let client = node.connect().await.unwrap();
    assert_eq!(rows(&client, WAITING).await, "locks nothing reads shares writes");
    assert_eq!(rows(&client, "SET lock_timeout = '50ms'; SELECT sum(balance) FROM account").await, "100");
    for blocked in [
        "UPDATE account SET balance = 0 WHERE id = 1",
        "INSERT INTO account VALUES (7, 1, 'e', 0)",
        "UPDATE owner SET name = '' WHERE id = 3",
        "INSERT INTO report VALUES (1)",
        "ALTER TABLE account ADD closed bool",
    ] {
        assert_eq!(refusal(&client, blocked).await, "55P03", "{blocked}");
    }

    let overwrite = "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE rate SET percent = 6; COMMIT";
    assert_eq!(refusal(&client, overwrite).await, "40001");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotions_keep_prepared_transactions_with_their_locks() {
    let mut source = Cluster::launch(1);
    let mut first = Cluster::launch(1);
    let second = Cluster::start_ready(1).await;
    source.wait_ready().await;
    first.wait_ready().await;

    let client = source.nodes()[0].connect().await.unwrap();
    let place = source.dir().join("backups");
    rows(&client, BANK).await;
    set_schedule(&source.nodes()[0], &place, &[]);
    next_restorable_time(&source.nodes()[0]).await;
    let _applier = follow(&first.nodes()[0], &place);
    for (gid, statements) in TRANSACTIONS {
        rows(&client, &format!("BEGIN; {statements}; PREPARE TRANSACTION '{gid}'")).await;
    }
    assert_locks_are_held(&source.nodes()[0]).await;
    catch_up(&source.nodes()[0], &first.nodes()[0]).await;
    source.kill(0);

    output(&mut first.nodes()[0].command("promote")).unwrap();
    first.kill(0);
    first.start(0);
    first.wait_ready().await;
    assert_locks_are_held(&first.nodes()[0]).await;

    // The next standby gets them from a backup.
    let place = first.dir().join("backups");
    set_schedule(&first.nodes()[0], &place, &[]);
    next_restorable_time(&first.nodes()[0]).await;
    let node = &second.nodes()[0];
    let _applier = follow(node, &place);
    catch_up(&first.nodes()[0], node).await;
    first.kill(0);
    output(node.command("promote").arg("--allow-loss")).unwrap();
    assert_locks_are_held(node).await;

    let client = node.connect().await.unwrap();
    rows(&client, "ROLLBACK PREPARED 'reads'").await;
    for gid in ["writes", "shares", "locks", "nothing"] {
        rows(&client, &format!("COMMIT PREPARED '{gid}'")).await;
        assert_eq!(refusal(&client, &format!("COMMIT PREPARED '{gid}'")).await, "42704");
    }
    let accounts = "SELECT string_agg(concat_ws(':', id, iban, balance, length(note)), ' ' ORDER BY id) FROM account";
    assert_eq!(rows(&client, accounts).await, "1:a:11 4:d:40 5:e:50:96000 6:f:30");
    assert_eq!(rows(&client, "SELECT string_agg(name, ' ' ORDER BY id) FROM owner").await, "ann rob eve");
    assert_eq!(refusal(&client, "INSERT INTO account VALUES (7, 1, 'f', 0)").await, "23505");
    rows(&client, "INSERT INTO account VALUES (7, 1, 'c', 0); DELETE FROM owner WHERE id = 3; DROP TABLE report").await;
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
