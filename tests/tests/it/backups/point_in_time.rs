//! Scheduled backups with their change log, and restores to a point in time.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use proto::wire::NamespaceMode;
use serde_json::Value;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, binary, connect, output, rows},
    wait,
};

use crate::public_kv;

const BEFORE_BACKUP: &str = "
    CREATE TABLE people (id serial PRIMARY KEY, name text, age int);
    INSERT INTO people (name, age) SELECT 'a secret ' || n, n FROM generate_series(1, 50) n;
    CREATE TABLE visits (at int); INSERT INTO visits VALUES (1), (2);
    CREATE TABLE gone AS SELECT 1 AS one;
    CREATE TABLE loaded (id int PRIMARY KEY, v int)";

/// Statements that write past the change feed, mixed with ordinary ones.
const AFTER_BACKUP: &[&str] = &[
    "INSERT INTO loaded SELECT n, n % 7 FROM generate_series(1, 12000) n",
    "CREATE INDEX ON loaded (v)",
    "DELETE FROM loaded WHERE id % 100 = 0",
    "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE gone; CREATE UNIQUE INDEX ON people (name); COMMIT",
    "UPDATE people SET age = age + 1; DELETE FROM people WHERE id < 5; INSERT INTO people (name) VALUES ('Cy')",
    "ALTER TABLE people ALTER age TYPE text",
    "TRUNCATE visits; INSERT INTO visits VALUES (3); DROP TABLE gone",
    "SELECT lo_from_bytea(4711, 'a photo'); CREATE ROLE ann; CREATE TEMPORARY TABLE scratch AS SELECT 1 AS one",
    "ANALYZE people",
];

const CONTENTS: &str = "
    SELECT md5(string_agg(people::text, ',' ORDER BY id)), nextval('people_id_seq') > max(id) FROM people;
    SELECT count(*), sum(id) FROM loaded WHERE v = 3;
    SELECT at, encode(lo_get(4711), 'escape') FROM visits;
    SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relnamespace = 'public'::regnamespace;
    SELECT attname, n_distinct, histogram_bounds FROM pg_stats WHERE tablename = 'people' ORDER BY 1";

fn json(command: &mut Command) -> Result<Value> {
    Ok(serde_json::from_str(&output(command)?)?)
}

/// Waits until the status of the schedule meets a condition, and returns that status.
pub(crate) async fn status_when(node: &Node, description: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait::until(description, READY_LIMIT, || async {
        let status = json(node.command("backup").args(["schedule", "show"]))?;
        ensure!(holds(&status), "{status}");
        Ok(status)
    })
    .await
}

/// Returns a restorable time after all commits so far.
pub(crate) async fn next_restorable_time(node: &Node) -> String {
    let now = r#"SELECT to_char(clock_timestamp() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')"#;
    let now = rows(&node.connect().await.unwrap(), now).await;
    let is_past = |status: &Value| status["restorable_to"].as_str().is_some_and(|to| to > now.as_str());
    status_when(node, "the log catches up", is_past).await["restorable_to"].as_str().unwrap().to_owned()
}

/// Returns the paths of the files in a folder of `place`, oldest first.
pub(super) fn files(place: &Path, folder: &str) -> Vec<String> {
    let names = fs::read_dir(place.join(folder)).unwrap().map(|entry| entry.unwrap().file_name());
    let mut paths = Vec::from_iter(names.map(|name| format!("{folder}/{}", name.display())));
    // A file has `#` in its name while it is being written.
    paths.retain(|path| !path.contains('#'));
    paths.sort();
    paths
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_delete_is_undone_from_an_encrypted_log() {
    let source = Cluster::start_ready(1).await;
    let target = Cluster::start_ready(1).await;
    let from = &source.nodes()[0];
    let to = &target.nodes()[0];
    let place = source.dir().join("backups");
    let key = source.dir().join("key");
    fs::write(&key, "0123456789abcdef".repeat(4) + "\n").unwrap();

    let old = from.connect().await.unwrap();
    rows(&old, BEFORE_BACKUP).await;

    let set = ["schedule", "set", "--log-every", "200ms", "--to"];
    output(from.command("backup").args(set).arg(&place).arg("--key-file").arg(&key)).unwrap();
    let foreign = output(to.command("backup").args(set).arg(&place).arg("--key-file").arg(&key));
    assert!(foreign.unwrap_err().to_string().contains("another cluster"));
    next_restorable_time(from).await;

    for sql in AFTER_BACKUP {
        rows(&old, sql).await;
    }
    rows(&old, "CREATE SUBSCRIPTION feed CONNECTION 'port=1' PUBLICATION p WITH (connect = false)").await;

    let mut store = public_kv::connect(from).await.unwrap();
    public_kv::create(&mut store, "cache", NamespaceMode::Strong).await;
    public_kv::write(&mut store, "cache", &[("k", Some("v"))]).await.unwrap();

    next_restorable_time(from).await;
    let changes = files(&place, "changes").pop().unwrap();
    let expected = rows(&old, CONTENTS).await;
    let time = next_restorable_time(from).await;

    rows(&old, "DELETE FROM people; DROP TABLE loaded").await;
    next_restorable_time(from).await;

    let restore = |node: &Node, time: &str, more: &[&str]| {
        let mut command = node.command("restore");
        output(command.args(["--to-time", time]).args(more).arg("--key-file").arg(&key).arg("--from").arg(&place))
    };
    let refusal = |time: &str| restore(to, time, &[]).unwrap_err().to_string();
    assert!(
        refusal("2020-01-01 00:00 UTC").contains("restorable: ")
            && refusal("2200-01-01 00:00 UTC").contains("no change log follows")
    );
    let without_key = output(to.command("restore").arg("--from").arg(&place));
    assert!(without_key.unwrap_err().to_string().contains("--key-file"));

    let since = &changes["changes/".len()..][..20];
    let segment = files(&place, "log").into_iter().find(|path| path.starts_with(&format!("log/{since}"))).unwrap();
    for (path, is_missing) in [(changes, false), (segment, true)] {
        let content = fs::read(place.join(&path)).unwrap();
        if is_missing {
            fs::remove_file(place.join(&path)).unwrap()
        } else {
            fs::write(place.join(&path), &content[..content.len() - 1]).unwrap()
        }
        assert!(refusal(&time).contains(&path), "{path}");
        fs::write(place.join(&path), content).unwrap();
    }

    restore(to, &time, &[]).unwrap();
    let new = to.connect().await.unwrap();
    assert_eq!(rows(&new, CONTENTS).await, expected);
    to.ctl(&["check"]).unwrap();

    let leftovers = "SELECT subenabled, subslotname, to_regrole('ann') FROM pg_subscription;
        SELECT relname FROM pg_class WHERE relname = 'scratch'";
    assert_eq!(rows(&new, leftovers).await, "f||ann");
    let value = public_kv::read(&mut public_kv::connect(to).await.unwrap(), "cache", "k").await;
    assert_eq!(value.unwrap().as_deref(), Some("v"));

    restore(from, &time, &["--database", "postgres", "--as", "before"]).unwrap();
    assert_eq!(rows(&connect(&(from.connection() + " dbname=before")).await.unwrap(), CONTENTS).await, expected);
}

pub(crate) fn set_schedule(node: &Node, place: &Path, options: &[&str]) {
    let mut command = node.command("backup");
    output(command.args(["schedule", "set", "--log-every", "100ms"]).args(options).arg("--to").arg(place)).unwrap();
}

pub(crate) fn verify(place: &Path, time: &str) -> Result<String> {
    output(Command::new(binary()).args(["backup", "verify", "--to-time", time, "--from"]).arg(place))
}

/// Hides the location until that is reported, and with `is_long` until the GC safe point has passed the log. Returns a
/// time during the outage.
async fn outage(node: &Node, place: &Path, is_long: bool) -> String {
    let logged = next_restorable_time(node).await;
    let away = place.with_extension("away");
    fs::rename(place, &away).unwrap();
    status_when(node, "the outage is reported", |status| status["error"].is_string()).await;
    let client = node.connect().await.unwrap();
    let time = rows(&client, "INSERT INTO t VALUES (1) RETURNING clock_timestamp()").await;
    if is_long {
        let read = format!("SELECT * FROM t AS OF SYSTEM TIME '{time}'");
        let is_collected = || async { client.batch_execute(&read).await.err().context("still readable") };
        wait::until("old versions are collected", READY_LIMIT, is_collected).await;
    }
    fs::rename(&away, place).unwrap();
    next_restorable_time(node).await;
    verify(place, &logged).unwrap();
    time
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outage_is_caught_up_or_shown_as_a_gap_and_old_backups_expire() {
    let mut cluster = Cluster::launch_with(1, &["--gc-retention", "1s"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let place = cluster.dir().join("backups");
    rows(&node.connect().await.unwrap(), "CREATE TABLE t (v int)").await;
    set_schedule(node, &place, &[]);
    next_restorable_time(node).await;

    // The restart ends the backup's snapshot, so that only the schedule holds garbage collection back.
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    verify(&place, &outage(node, &place, false).await).unwrap();

    set_schedule(node, &place, &["--catch-up", "300ms"]);
    assert!(verify(&place, &outage(node, &place, true).await).unwrap_err().to_string().contains("gap"));
    let status = status_when(node, "the error ends", |status| status["error"].is_null()).await;
    assert!(status["last_gap_at"].as_str().unwrap() < status["restorable_from"].as_str().unwrap());

    let first = [files(&place, "manifests").remove(0), files(&place, "log").remove(0)];
    set_schedule(node, &place, &["--every", "1s", "--keep", "1s"]);
    let are_gone = || async { first.iter().all(|path| !place.join(path).exists()).then_some(()).context("not yet") };
    wait::until("the first backup expires", READY_LIMIT, are_gone).await;

    set_schedule(node, &place, &[]);
    verify(&place, &next_restorable_time(node).await).unwrap();
    output(node.command("backup").args(["schedule", "remove"])).unwrap();
    assert!(output(node.command("backup").args(["schedule", "show"])).is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_proved_times_are_offered_and_the_schedule_mends_itself() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let place = cluster.dir().join("backups");
    let client = node.connect().await.unwrap();
    rows(&client, "CREATE TABLE t AS SELECT 1 AS v").await;
    set_schedule(node, &place, &["--verify-every", "1s"]);
    next_restorable_time(node).await;

    // A full volume has left zeros in the reservation.
    fs::write(place.join("schedule.json"), [0; 100]).unwrap();
    set_schedule(node, &place, &["--verify-every", "1s"]);
    rows(&client, "INSERT INTO t VALUES (2)").await;
    let backup = json(node.command("backup").arg("--to").arg(&place)).unwrap();
    let time = next_restorable_time(node).await;

    // The log reaches back to an intact backup, so no time is lost.
    let manifest = format!("manifests/{:0>20}.json", backup["id"].as_str().unwrap());
    fs::write(place.join(&manifest), "{").unwrap();
    let names_manifest = |status: &Value| status["last_damage"].as_str().is_some_and(|text| text.contains(&manifest));
    let status = status_when(node, "the damage is found", names_manifest).await;
    assert!(status["restorable_from"].as_str().unwrap() < time.as_str());
    let restore = ["--database", "postgres", "--as", "copy", "--to-time", &time, "--from"];
    output(node.command("restore").args(restore).arg(&place)).unwrap();
    assert_eq!(rows(&connect(&(node.connection() + " dbname=copy")).await.unwrap(), "SELECT sum(v) FROM t").await, "3");

    for path in files(&place, "files") {
        fs::remove_file(place.join(path)).unwrap();
    }
    let is_new = |status: &Value| status["restorable_from"].as_str().is_some_and(|from| from > time.as_str());
    status_when(node, "the times are withdrawn, and a new backup follows", is_new).await;
    verify(&place, &next_restorable_time(node).await).unwrap();

    let view = format!("SELECT restorable_from > '{time}', verified_at > '{time}', last_damage LIKE '%is missing%'");
    assert_eq!(rows(&client, &format!("{view} FROM flaredb.backups")).await, "t|t|t");
}
