//! Restores and standbys keep rows within their placement constraints, or say that they cannot.

use std::{path::Path, process::Command};

use tests::cluster::{Cluster, Node, connect, output, rows};
use tokio_postgres::Client;

use super::{
    point_in_time::{next_restorable_time, set_schedule},
    standby::{LogApplier, until_true},
};
use crate::cluster::placed_rows::{SECRET, assert_secret_is_kept, start_in_two_zones, wait_for, zones_of, zones_where};

/// Returns the statements that make an analysed table with secret rows.
fn secret_table(name: &str, parameters: &str) -> String {
    format!(
        "CREATE TABLE {name} (id int PRIMARY KEY, v text) {parameters};
        INSERT INTO {name} SELECT n, {SECRET} FROM generate_series(1, 50) n; COMMIT; ANALYZE {name}"
    )
}

/// Starts a node in the zone a, whose table `t` must stay there.
async fn start_source() -> (Cluster, Client) {
    let source = Cluster::launch_in_zones(&["a"]);
    source.wait_ready().await;
    let client = source.nodes()[0].connect().await.unwrap();
    rows(&client, &secret_table("t", "WITH (constraints = 'zone=a')")).await;
    (source, client)
}

fn restore(node: &Node, place: &Path, flags: &[&str]) -> Command {
    let mut command = node.command("restore");
    command.args(flags).arg("--from").arg(place);
    command
}

fn back_up(source: &Cluster, place: &Path) {
    output(source.nodes()[0].command("backup").arg("--to").arg(place)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_places_regions_before_their_rows() {
    let (source, old) = start_source().await;
    let place = source.dir().join("backups");
    // The table's constraints equal those of its cluster, but not those of the cluster that gets its database.
    rows(&old, "ALTER SYSTEM SET constraints = 'zone=a'").await;
    back_up(&source, &place);

    let (target, _) = start_in_two_zones().await;
    let node = &target.nodes()[0];
    output(&mut restore(node, &place, &["--database", "postgres", "--as", "one"])).unwrap();
    let one = connect(&(node.connection() + " dbname=one")).await.unwrap();
    assert_eq!(zones_of(&one, "t").await, "a");
    assert_secret_is_kept(&target, "one database");
    drop(target);

    rows(&old, &secret_table("plain", "")).await;
    back_up(&source, &place);
    let (target, client) = start_in_two_zones().await;
    output(&mut restore(&target.nodes()[0], &place, &[])).unwrap();
    assert_eq!(zones_where(&client, "true").await, "a");
    assert_eq!(rows(&client, "SELECT count(*) FROM t JOIN plain USING (id, v)").await, "50");
    assert_secret_is_kept(&target, "the cluster");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_places_regions_before_their_rows() {
    let (source, old) = start_source().await;
    let place = source.dir().join("backups");
    rows(&old, "CREATE TABLE later (id int PRIMARY KEY, v text)").await;
    set_schedule(&source.nodes()[0], &place, &[]);
    next_restorable_time(&source.nodes()[0]).await;

    let (standby, client) = start_in_two_zones().await;
    let follow = || LogApplier(restore(&standby.nodes()[0], &place, &["--follow"]).spawn().unwrap());
    let applier = follow();
    until_true(&standby.nodes()[0], "SELECT pg_is_in_recovery()").await;
    assert_eq!([zones_of(&client, "t").await, zones_of(&client, "later").await], ["a", "ac"]);
    assert_secret_is_kept(&standby, "the restore");
    drop(applier);

    // One step brings the constraints together with the rows.
    rows(&old, &secret_table("new", "WITH (constraints = 'zone=a')")).await;
    rows(&old, "ALTER TABLE later SET (constraints = 'zone=a')").await;
    rows(&old, &format!("INSERT INTO later VALUES (1, {SECRET}); DROP TABLE t")).await;
    next_restorable_time(&source.nodes()[0]).await;
    let _applier = follow();
    wait_for(&client, "SELECT to_regclass('t') IS NULL", "t").await;
    assert_eq!([zones_of(&client, "new").await, zones_of(&client, "later").await], ["a", "a"]);
    assert_secret_is_kept(&standby, "a step");

    let dropped = proto::keyspace::table_prefix(proto::keyspace::SQL_KEYSPACE, proto::keyspace::FIRST_USER_TABLE);
    let found = standby.nodes()[0].ctl(&["region", "list", "--key", &hex::encode(dropped)]).unwrap();
    rows(&old, "CREATE TABLE last (id int) WITH (constraints = 'zone=a')").await;
    wait_for(&client, "SELECT to_regclass('last') IS NULL", "f").await;
    let constraints = format!("SELECT constraints FROM flaredb.regions WHERE region_id = {}", found[0]["id"]);
    assert_eq!(rows(&client, &constraints).await, "zone=a", "the dropped rows keep their constraints");

    rows(&old, "ALTER SYSTEM SET constraints = 'zone=a'").await;
    rows(&old, &secret_table("plain", "")).await;
    wait_for(&client, "SELECT to_regclass('plain') IS NULL", "f").await;
    assert_eq!(zones_where(&client, "true").await, "a");
    assert_secret_is_kept(&standby, "the cluster's constraints");
}

fn assert_lacks_stores(command: &mut Command) {
    let error = output(command).unwrap_err().to_string();
    assert!(error.contains("within the constraints zone=a") && error.contains("--allow-misplaced"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_without_the_stores_needs_a_flag() {
    let (source, _) = start_source().await;
    let place = source.dir().join("backups");
    back_up(&source, &place);

    let target = Cluster::start_ready(1).await;
    let node = &target.nodes()[0];
    assert_lacks_stores(&mut restore(node, &place, &[]));
    assert_lacks_stores(&mut restore(node, &place, &["--follow"]));
    output(&mut restore(node, &place, &["--allow-misplaced"])).unwrap();

    let client = node.connect().await.unwrap();
    let violations = "SELECT violations LIKE '%outside the constraints%' FROM flaredb.regions WHERE table_name = 't'";
    assert_eq!(rows(&client, violations).await, "t");
    rows(&client, "ALTER TABLE t RESET (constraints)").await;
    rows(&client, "TRUNCATE t").await;

    let flags = ["--database", "postgres", "--as", "one", "--allow-misplaced"];
    assert_lacks_stores(&mut restore(node, &place, &flags[..4]));
    output(&mut restore(node, &place, &flags)).unwrap();
    let one = connect(&(node.connection() + " dbname=one")).await.unwrap();
    assert_eq!(rows(&one, "SELECT count(*) FROM t").await, "50");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_without_the_stores_stops_and_can_be_promoted() {
    let (mut source, old) = start_source().await;
    let place = source.dir().join("backups");
    rows(&old, "DROP TABLE t").await;
    set_schedule(&source.nodes()[0], &place, &[]);
    next_restorable_time(&source.nodes()[0]).await;

    let standby = Cluster::start_ready(1).await;
    let node = &standby.nodes()[0];
    let applier = LogApplier(restore(node, &place, &["--follow"]).spawn().unwrap());
    until_true(node, "SELECT pg_is_in_recovery()").await;
    drop(applier);

    rows(&old, &secret_table("t", "WITH (constraints = 'zone=a')")).await;
    next_restorable_time(&source.nodes()[0]).await;
    assert_lacks_stores(&mut restore(node, &place, &["--follow"]));
    let client = node.connect().await.unwrap();
    assert_eq!(rows(&client, "SELECT error LIKE '%zone=a%', to_regclass('t') FROM flaredb.standby").await, "t|");

    source.kill(0);
    assert_lacks_stores(node.command("promote").arg("--from").arg(&place));
    output(node.command("promote").args(["--allow-misplaced", "--from"]).arg(&place)).unwrap();
    assert_eq!(rows(&client, "SELECT count(*), pg_is_in_recovery() FROM t").await, "50|f");
}
