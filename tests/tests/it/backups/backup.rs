//! Backup and restore between clusters of real processes.

use std::{
    cell::Cell,
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::Context;
use platform::stubs::backup_client::BackupClient;
use proto::wire::BeginRestoreRequest;
use serde_json::Value;
use tests::{
    cluster::{Cluster, READY_LIMIT, binary, connect, output, refusal, rows},
    wait,
};
use tonic::transport::Channel;

const SCHEMA: &str = "
    CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE people (id serial PRIMARY KEY, name text UNIQUE, mood mood);
    CREATE TABLE notes (note text);
    CREATE TABLE stays (days int4range, EXCLUDE USING gist (days WITH &&));
    INSERT INTO stays VALUES ('[1,5)');
    CREATE FUNCTION noted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO notes VALUES (NEW.name); RETURN NEW; END';
    CREATE TRIGGER noted AFTER INSERT ON people FOR EACH ROW EXECUTE FUNCTION noted();
    CREATE VIEW glad AS SELECT name FROM people WHERE mood = 'glad';
    CREATE CAST (varchar AS mood) WITH INOUT AS IMPLICIT;
    CREATE STATISTICS pairs ON name, mood FROM people;
    CREATE TEXT SEARCH CONFIGURATION words (COPY = english);
    SELECT lo_from_bytea(4711, 'a photo');
    CREATE EXTENSION vector;
    CREATE TABLE places (id int PRIMARY KEY, v vector(2), h halfvec(2));
    INSERT INTO places SELECT n, ARRAY[n, 0], ARRAY[0, n] FROM generate_series(1, 20) n;
    CREATE INDEX ON places USING hnsw (v vector_l2_ops);
    CREATE INDEX ON places USING hnsw (h halfvec_l2_ops);
    CREATE FUNCTION items(d xml) RETURNS SETOF int LANGUAGE plpgsql
        AS $$BEGIN RETURN QUERY SELECT n FROM XMLTABLE('//i' PASSING d COLUMNS n int PATH '.'); END$$;
    CREATE USER ann;
    GRANT SELECT ON glad TO ann;
    CREATE TEMPORARY TABLE scratch AS SELECT 1 AS one";

fn json(command: &mut Command) -> Value {
    serde_json::from_str(&output(command).unwrap()).unwrap()
}

fn files(place: &Path) -> Vec<std::path::PathBuf> {
    fs::read_dir(place.join("files")).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_whole_cluster_comes_back_or_nothing_does() {
    let source = Cluster::start_ready(1).await;
    let target = Cluster::start_ready(1).await;
    let from = &source.nodes()[0];
    let to = &target.nodes()[0];
    let place = source.dir().join("backups");

    let old = from.connect().await.unwrap();
    let new = to.connect().await.unwrap();
    for sql in [
        SCHEMA,
        "INSERT INTO people (name, mood) VALUES ('Ada', 'glad'), ('Bob', 'sad')",
        "CREATE DATABASE shop LOCALE 'en_US.UTF-8'",
    ] {
        rows(&old, sql).await;
    }
    rows(&old, "CREATE TABLE history AS SELECT people AS was, xmin AS version FROM people").await;
    let goods = "CREATE TABLE goods (name text PRIMARY KEY); INSERT INTO goods VALUES ('Zinc'), ('apple'), ('Bread')";
    rows(&connect(&(from.connection() + " dbname=shop")).await.unwrap(), goods).await;

    let back_up = || json(from.command("backup").arg("--to").arg(&place));
    let first = back_up();
    assert_eq!(back_up()["new_bytes"], 0, "an unchanged cluster adds no file");

    let verify = || output(Command::new(binary()).args(["backup", "verify", "--from"]).arg(&place));
    let restore = |node: &tests::cluster::Node| {
        output(node.command("restore").args(["--id", first["id"].as_str().unwrap(), "--from"]).arg(&place))
    };
    assert!(restore(from).unwrap_err().to_string().contains("restore into a new cluster"));

    // Corrupt a file with table rows. Pick the smallest file, because the catalog's file is the largest in this backup.
    let of_rows = files(&place).into_iter().min_by_key(|file| fs::metadata(file).unwrap().len()).unwrap();
    let intact = fs::read(&of_rows).unwrap();
    assert_eq!(fs::metadata(&of_rows).unwrap().permissions().mode() & 0o777, 0o600);
    fs::write(&of_rows, vec![0; intact.len()]).unwrap();
    assert!(verify().unwrap_err().to_string().contains("checksum is wrong"));
    assert!(restore(to).unwrap_err().to_string().contains("checksum is wrong"));
    assert!(!to.log().contains("a restore begins"), "files are checked before anything changes");

    // Leave the cluster as an interrupted restore does.
    let begin = BeginRestoreRequest { ts: first["id"].as_str().unwrap().parse().unwrap(), ..Default::default() };
    let channel = Channel::from_shared(format!("http://{}", to.address())).unwrap().connect().await.unwrap();
    BackupClient::new(channel).begin_restore(begin).await.unwrap();
    assert_eq!(
        (refusal(&new, "TABLE people").await, refusal(&new, "CREATE TABLE t ()").await),
        ("42P01".into(), "55000".into())
    );
    assert_eq!(refusal(&new, "CREATE ROLE early").await, "55000");

    assert_ne!(back_up()["new_bytes"], 0, "the next backup shares no damaged file");
    assert!(restore(to).is_err(), "and replaces none");
    fs::write(&of_rows, intact).unwrap();
    rows(&old, "DELETE FROM people").await;
    back_up();
    verify().unwrap();

    restore(to).unwrap();
    rows(&new, "INSERT INTO people (name, mood) VALUES ('Cy', 'glad'::varchar); CREATE TABLE t ()").await;
    assert!(restore(to).unwrap().contains("restored before"));
    assert_eq!(rows(&new, "SELECT string_agg(note, ' ' ORDER BY note) FROM notes").await, "Ada Bob Cy");
    let unchanged = "SELECT count(*) FROM history JOIN people ON was = people AND version = people.xmin";
    assert_eq!(rows(&new, unchanged).await, "2");

    let objects =
        "SELECT concat(encode(lo_get(4711), 'escape'), to_tsvector('words', 'cats'), stxname) FROM pg_statistic_ext";
    assert_eq!(rows(&new, objects).await, "a photo'cat':1pairs");
    assert_eq!(refusal(&new, "INSERT INTO people (name) VALUES ('Ada')").await, "23505");
    assert_eq!(rows(&new, "SELECT id FROM places ORDER BY v <-> '[7.2,0]' LIMIT 1").await, "7");
    assert_eq!(rows(&new, "SELECT id FROM places ORDER BY h <-> '[0,11.9]' LIMIT 1").await, "12");
    assert_eq!(rows(&new, "SELECT sum(n) FROM items('<r><i>1</i><i>2</i></r>') n").await, "3");
    assert_eq!(refusal(&new, "INSERT INTO stays VALUES ('[4,6)')").await, "23P01");
    assert_eq!(rows(&new, "SELECT count(*) FROM pg_class WHERE relname = 'scratch'").await, "0");

    let shop = connect(&(to.connection() + " dbname=shop")).await.unwrap();
    assert_eq!(rows(&shop, "SELECT name FROM goods WHERE name > 'b' ORDER BY name LIMIT 1").await, "Bread");
    assert_eq!(rows(&new, "SET ROLE ann; SELECT count(*) FROM glad").await, "2");
    assert_eq!(refusal(&new, "TABLE people").await, "42501");
}

/// Kills the node that `command` is connected to as soon as `begun` is true. The command must still succeed.
async fn survives(cluster: &mut Cluster, mut command: Child, begun: impl AsyncFn() -> bool) {
    wait::until("the command has begun", READY_LIMIT, || async { begun().await.then_some(()).context("not yet") })
        .await;

    cluster.kill(0);
    assert!(command.try_wait().unwrap().is_none(), "the node dies in the middle");
    let ended = || std::future::ready(command.try_wait().unwrap().context("it runs"));
    assert!(wait::until("the command ends", 2 * READY_LIMIT, ended).await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bank_under_load_is_restored_whole_though_nodes_die() {
    let mut source = Cluster::start_ready(3).await;
    let folder = tempfile::tempdir().unwrap();
    source.nodes()[1].ctl(&["cluster", "wait-ready"]).unwrap();
    let client = source.nodes()[1].connect().await.unwrap();
    rows(&client, "BEGIN; CREATE TABLE accounts (id int PRIMARY KEY, balance int, s text)").await;
    crate::bulk::copy(&client, "accounts", 0..70_000).await.unwrap();
    rows(&client, "COMMIT").await;
    let borders = Vec::from_iter((1..35).map(|part| format!("({})", part * 2000))).join(", ");
    rows(&client, &format!("ALTER TABLE accounts SPLIT AT VALUES {borders}")).await;

    let ended = Cell::new(false);
    let transfers = Cell::new(0u32);
    let load = async {
        while !ended.get() {
            let payer = transfers.get() * 97 % 35_000;
            let sql = format!(
                "UPDATE accounts SET balance = balance - 1 WHERE id = {payer}; UPDATE accounts SET balance = balance + 1 WHERE id = {}",
                69_999 - payer
            );
            let done = client.batch_execute(&sql).await.is_ok();
            transfers.update(|count| count + u32::from(done));
        }
    };

    let back_up = async {
        wait::until("money moves", READY_LIMIT, || async { (transfers.get() > 5).then_some(()).context("not yet") })
            .await;
        let command =
            source.nodes()[0].command("backup").arg("--to").arg(folder.path()).stdout(Stdio::null()).spawn().unwrap();
        survives(&mut source, command, async || files(folder.path()).len() > 2).await;
        ended.set(true);
    };

    tokio::join!(load, back_up);
    drop(source);

    let mut target = Cluster::start_ready(3).await;
    target.nodes()[1].ctl(&["cluster", "wait-ready"]).unwrap();
    let log = target.dir().join("node1.log");

    let command =
        target.nodes()[0].command("restore").arg("--from").arg(folder.path()).stdout(Stdio::null()).spawn().unwrap();
    survives(&mut target, command, async || fs::read_to_string(&log).unwrap().contains("a restore begins")).await;

    let books = "SELECT count(*), sum(balance), bool_or(balance <> id % 7), bool_and(s::int = id) FROM accounts";
    assert_eq!(rows(&target.nodes()[1].connect().await.unwrap(), books).await, "70000|210000|t|t");
}
