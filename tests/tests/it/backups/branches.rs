//! A branch from its creation to the restore of its backup.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use anyhow::ensure;
use platform::stubs::backup_client::BackupClient;
use proto::{
    version::OLDEST,
    wire::{BackupFile, BeginBackupRequest, BeginBackupResponse, ExportRequest},
};
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, connect, output, refusal, rows},
    wait,
};
use tokio_postgres::Client;
use tonic::transport::Channel;

use super::{
    point_in_time::{next_restorable_time, set_schedule},
    standby::{self, LogApplier},
};

/// Both tables are too large to be copied at once.
const SCHEMA: &str = "
    CREATE TABLE item (id serial PRIMARY KEY, code text UNIQUE, price int);
    INSERT INTO item (code, price) SELECT 'c' || n, 1 FROM generate_series(1, 8000) n;
    CREATE TABLE untouched (id int PRIMARY KEY);
    INSERT INTO untouched SELECT generate_series(1, 8000)";

const IS_FILLED: &str = "
    SELECT count(*) > 0 FROM flaredb.jobs WHERE kind = 'branch filling' AND branch = 'trial' AND state = 'succeeded'";

async fn open(node: &Node, database: &str) -> Client {
    connect(&format!("{} dbname={database}", node.connection())).await.unwrap()
}

/// Waits until `query` answers true. It may fail meanwhile, because a node has died.
async fn until_true(client: &Client, query: &str) {
    wait::until(query, READY_LIMIT, || async {
        ensure!(client.query_one(query, &[]).await?.get::<_, bool>(0), "not yet");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_outlives_its_node_is_filled_and_is_restored() {
    let target = Cluster::launch(1);
    let mut cluster = Cluster::start_ready(3).await;
    let admin = open(&cluster.nodes()[1], "postgres").await;
    rows(&admin, "ALTER SYSTEM SET flaredb.branch_fill_delay = -1").await;
    rows(&admin, "CREATE DATABASE shop").await;
    let shop = open(&cluster.nodes()[1], "shop").await;
    rows(&shop, SCHEMA).await;

    let creator = open(&cluster.nodes()[0], "postgres").await;
    rows(&creator, "CREATE DATABASE trial TEMPLATE shop AS OF SYSTEM TIME '-0s'").await;
    rows(&shop, "UPDATE item SET price = 2 WHERE id % 100 = 0; TRUNCATE untouched").await;

    // Neither side sees the other's changes.
    let trial = open(&cluster.nodes()[2], "trial").await;
    assert_eq!(rows(&trial, "UPDATE item SET price = price + 10 WHERE id = 100 RETURNING price").await, "11");
    assert_eq!(refusal(&trial, "INSERT INTO item (code) VALUES ('c7000')").await, "23505");
    rows(&trial, "DELETE FROM item WHERE id = 4000").await;
    assert_eq!(rows(&shop, "SELECT count(*), sum(price) FROM item").await, "8000|8080");
    assert_eq!(refusal(&admin, "CREATE DATABASE early TEMPLATE trial AS OF SYSTEM TIME '-0s'").await, "55000");

    // Another node takes the job over.
    cluster.kill(0);
    until_true(&trial, "SELECT price = 1 FROM item WHERE id = 6000").await;
    wait::until("the filling is allowed", READY_LIMIT, || async {
        Ok(admin.batch_execute("ALTER SYSTEM SET flaredb.branch_fill_delay = 0").await?)
    })
    .await;
    until_true(&admin, IS_FILLED).await;

    let place = cluster.dir().join("backups");
    output(cluster.nodes()[1].command("backup").arg("--to").arg(&place)).unwrap();
    target.wait_ready().await;
    output(target.nodes()[0].command("restore").arg("--from").arg(&place)).unwrap();

    for branch in [trial, open(&target.nodes()[0], "trial").await] {
        assert_eq!(rows(&branch, "SELECT count(*), sum(price) FROM item").await, "7999|8009");
        assert_eq!(rows(&branch, "SELECT count(*) FROM untouched").await, "8000");
        assert_eq!(rows(&branch, "SELECT count(*) FROM flaredb.check_table('item')").await, "0");
        assert_eq!(rows(&branch, "INSERT INTO item (code) VALUES ('new') RETURNING id > 8000").await, "t");
    }
}

/// Writes of a branch, to rows that it has inherited and to new ones.
const WRITES: &str = "
    UPDATE item SET price = price + 10 WHERE id = 100;
    DELETE FROM item WHERE id = 4000;
    INSERT INTO item (code, price) VALUES ('own', 5)";

/// Creates the database `shop`. Returns a session in `postgres`.
async fn create_shop(cluster: &Cluster) -> Client {
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let admin = open(node, "postgres").await;
    rows(&admin, "CREATE DATABASE shop").await;
    rows(&open(node, "shop").await, SCHEMA).await;
    admin
}

async fn create_branch(admin: &Client, name: &str) {
    rows(admin, &format!("CREATE DATABASE {name} TEMPLATE shop AS OF SYSTEM TIME '-0s'")).await;
}

/// Checks that a database has the rows of a branch of `shop` after [`WRITES`].
async fn assert_has_rows(node: &Node, database: &str) {
    let branch = open(node, database).await;
    assert_eq!(rows(&branch, "SELECT count(*), sum(price) FROM item").await, "8000|8014", "{database}");
    assert_eq!(rows(&branch, "SELECT count(*) FROM untouched").await, "8000", "{database}");
    assert_eq!(rows(&branch, "SELECT count(*) FROM flaredb.check_table('item')").await, "0", "{database}");
}

pub(super) fn follow(standby: &Node, place: &Path) -> LogApplier {
    let mut command = standby.command("restore");
    LogApplier(command.args(["--follow", "--from"]).arg(place).stdout(Stdio::null()).spawn().unwrap())
}

/// Waits until `standby` has all commits of `source` so far.
pub(super) async fn catch_up(source: &Node, standby: &Node) {
    let now = rows(&source.connect().await.unwrap(), "SELECT clock_timestamp()").await;
    standby::until_true(standby, &format!("SELECT pg_last_xact_replay_timestamp() > '{now}'")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_and_standbys_have_a_branch_from_its_creation() {
    let mut source = Cluster::launch(1);
    let standby = Cluster::launch(1);
    let target = Cluster::launch(1);
    let admin = create_shop(&source).await;
    rows(&admin, "ALTER SYSTEM SET flaredb.branch_fill_delay = -1").await;
    let node = &source.nodes()[0];
    let place = source.dir().join("backups");

    // The backup has the first branch, and only the log has the others.
    create_branch(&admin, "early").await;
    rows(&open(node, "early").await, WRITES).await;
    set_schedule(node, &place, &[]);
    next_restorable_time(node).await;
    standby.wait_ready().await;
    let standby = &standby.nodes()[0];
    let _applier = follow(standby, &place);
    catch_up(node, standby).await;

    for name in ["late", "brief"] {
        create_branch(&admin, name).await;
    }
    rows(&open(node, "shop").await, "UPDATE item SET price = 2 WHERE id % 100 = 0; TRUNCATE untouched").await;
    rows(&open(node, "late").await, &format!("{WRITES}; CREATE INDEX ON item (price)")).await;
    rows(&open(node, "brief").await, WRITES).await;
    let before_drop = next_restorable_time(node).await;
    rows(&admin, "DROP DATABASE brief WITH (FORCE)").await;
    catch_up(node, standby).await;
    super::standby::until_true(standby, "SELECT count(*) = 1 FROM pg_database WHERE datname = 'late'").await;
    assert_has_rows(standby, "late").await;

    assert_eq!(refusal(&admin, "CREATE DATABASE unfilled TEMPLATE late AS OF SYSTEM TIME '-0s'").await, "55000");
    source.kill(0);
    output(&mut standby.command("promote")).unwrap();

    target.wait_ready().await;
    let target = &target.nodes()[0];
    output(target.command("restore").arg("--from").arg(&place)).unwrap();
    let one_database = ["--database", "brief", "--as", "revived", "--to-time", &before_drop, "--from"];
    output(target.command("restore").args(one_database).arg(&place)).unwrap();
    assert_has_rows(target, "revived").await;

    // In the copies a branch is an ordinary database, so it can be branched.
    for copy in [standby, target] {
        assert_has_rows(copy, "early").await;
        assert_has_rows(copy, "late").await;
        rows(&copy.connect().await.unwrap(), "CREATE DATABASE next TEMPLATE late AS OF SYSTEM TIME '-0s'").await;
    }
}

/// Returns the files of a backup that has begun.
async fn export(client: &mut BackupClient<Channel>, backup: &BeginBackupResponse) -> Vec<BackupFile> {
    let mut files = Vec::new();
    for range in &backup.ranges {
        let request = ExportRequest { ts: backup.snapshot.unwrap().ts, range: Some(range.clone()) };
        let response = client.export(request).await.unwrap().into_inner();
        assert!(response.resume_key.is_empty(), "a range fits into one file");
        files.extend(response.file);
    }
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_backup_outlives_the_drop_and_the_filling_of_its_branches() {
    let cluster = Cluster::launch(1);
    let admin = create_shop(&cluster).await;
    rows(&admin, "ALTER SYSTEM SET flaredb.branch_fill_delay = -1").await;
    let node = &cluster.nodes()[0];
    for name in ["trial", "brief"] {
        create_branch(&admin, name).await;
        rows(&open(node, name).await, "DELETE FROM untouched WHERE id = 7").await;
    }

    // Afterwards nothing but the branches keeps the template's rows.
    rows(&admin, "DROP DATABASE shop WITH (FORCE)").await;
    node.ctl(&["cluster", "purge", "--timeout", "60s"]).unwrap();

    let channel = Channel::from_shared(format!("http://{}", node.address())).unwrap().connect().await.unwrap();
    let mut client = BackupClient::new(channel);
    let backup = client.begin_backup(BeginBackupRequest {}).await.unwrap().into_inner();
    let files = export(&mut client, &backup).await;
    let key_count: u64 = files.iter().map(|file| file.rows).sum();
    assert!(key_count >= 2 * (3 * 8000 - 1), "{key_count}");

    rows(&admin, "DROP DATABASE brief WITH (FORCE)").await;
    assert!(export(&mut client, &backup).await == files, "after the drop");

    rows(&admin, "ALTER SYSTEM SET flaredb.branch_fill_delay = 0").await;
    until_true(&admin, IS_FILLED).await;
    assert!(export(&mut client, &backup).await == files, "after the filling");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_branch_from_before_the_upgrade_is_left_out_only_on_request() {
    let mut source = Cluster::launch_with(1, &[&format!("--cluster-versions={OLDEST}-{OLDEST}")], false);
    let standby = Cluster::launch(1);
    let target = Cluster::launch(1);
    let admin = create_shop(&source).await;
    let node = &source.nodes()[0];
    let place = source.dir().join("backups");
    set_schedule(node, &place, &[]);
    next_restorable_time(node).await;

    create_branch(&admin, "trial").await;
    let assert_refused = |command: &mut Command| {
        let error = output(command).unwrap_err().to_string();
        assert!(error.contains("trial") && error.contains("filled"), "{error}");
    };
    assert_refused(node.command("backup").arg("--to").arg(source.dir().join("other")));

    standby.wait_ready().await;
    let standby = &standby.nodes()[0];
    let _applier = follow(standby, &place);
    catch_up(node, standby).await;
    source.kill(0);
    assert_refused(&mut standby.command("promote"));
    output(standby.command("promote").arg("--allow-loss")).unwrap();

    target.wait_ready().await;
    let target = &target.nodes()[0];
    assert_refused(target.command("restore").arg("--from").arg(&place));
    output(target.command("restore").args(["--allow-loss", "--from"]).arg(&place)).unwrap();
    assert_refused(target.command("restore").args(["--database", "trial", "--as", "again", "--from"]).arg(&place));

    for copy in [standby, target] {
        let databases = "SELECT datname FROM pg_database WHERE datname IN ('shop', 'trial', 'again')";
        assert_eq!(rows(&copy.connect().await.unwrap(), databases).await, "shop");
    }
}
