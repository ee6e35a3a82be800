//! Golden records of each release's formats: this build must read the data directory and the backup that the release wrote.
//!
//! `tests/formats/RELEASE` has the SQL that made the records, the records as hexadecimal text, and the queries that check
//! them. A release's records never change. For a new release, make a folder with its three SQL files and run this test once
//! with `FLAREDB_RECORD_FORMATS=RELEASE`.
//!
//! `tests/formats/unsupported` has the records of cluster version 2, which this build must refuse without changing them.

use std::{
    collections::BTreeMap,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

use anyhow::Context;
use bytes::Bytes;
use proto::{Cf, LogIndex, RegionId, Term};
use protobuf::Message;
use raftstore::{
    engine::{Engine, WriteBatch, WriteOp, rocks::RocksEngine},
    log::{FileLog, LogBatch, LogEngine, Position, RegionLog},
};
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, modification_times, output, rows},
    wait,
};

const FAMILIES: [(&str, Cf); 3] = [("data", Cf::Data), ("lock", Cf::Lock), ("meta", Cf::Meta)];

/// The folder of `tests/formats` whose records are too old for this build.
const UNSUPPORTED: &str = "unsupported";

/// An upper bound for the region ids of the cluster whose files were saved for this test.
const MAX_REGION_ID: u64 = 1_000;

/// Sends each paragraph of a SQL file as one query string. Returns the results as text, one paragraph per query string.
async fn run(node: &Node, file: &Path) -> String {
    node.ctl(&["cluster", "wait-ready"]).expect("the node serves");
    let client = node.connect().await.expect("a session");
    let mut results = Vec::new();
    for paragraph in fs::read_to_string(file).expect("a file of SQL").split("\n\n") {
        results.push(rows(&client, paragraph).await + "\n");
    }
    results.join("\n")
}

/// Dumps a stopped node's state engine as lines of `FAMILY KEY VALUE`.
fn dump_state(data_dir: &Path) -> String {
    let snapshot = RocksEngine::open(&data_dir.join("state"), Default::default()).unwrap().snapshot();
    let mut text = String::new();
    for (name, cf) in FAMILIES {
        let mut cursor = snapshot.cursor(cf, &[], &[]);
        let mut is_valid = cursor.seek_to_first().unwrap();
        while is_valid {
            writeln!(text, "{name} {} {}", hex::encode(cursor.key()), hex::encode(cursor.value())).unwrap();
            is_valid = cursor.next().unwrap();
        }
    }
    text
}

/// The last entry of each region's log.
fn log_ends(data_dir: &Path) -> BTreeMap<RegionId, Position> {
    let log = FileLog::open(&data_dir.join("log")).unwrap();
    (1..=MAX_REGION_ID).map(RegionId).filter_map(|id| Some((id, log.load(id).unwrap()?.last))).collect()
}

/// Dumps a stopped node's Raft log as one line per region: `log REGION INDEX TERM HARD_STATE ENTRY…`. Only the entries
/// after the region's position in `starts` are included.
fn dump_log(data_dir: &Path, starts: &BTreeMap<RegionId, Position>) -> String {
    let log = FileLog::open(&data_dir.join("log")).unwrap();
    let mut text = String::new();
    for id in (1..=MAX_REGION_ID).map(RegionId) {
        let Some(state) = log.load(id).unwrap() else { continue };
        let start = starts.get(&id).unwrap_or(&state.truncated);
        let mut entries = Vec::new();
        log.entries(id, LogIndex(start.index.0 + 1), LogIndex(state.last.index.0 + 1), u64::MAX, &mut entries).unwrap();
        let messages =
            [state.hard_state.write_to_bytes()].into_iter().chain(entries.iter().map(Message::write_to_bytes));
        let messages = Vec::from_iter(messages.map(|bytes| hex::encode(bytes.unwrap()))).join(" ");
        writeln!(text, "log {} {} {} {messages}", id.0, start.index.0, start.term.0).unwrap();
    }
    text
}

/// Dumps the files in `directory` and its subdirectories as lines of `file PATH CONTENT`.
fn dump_files(root: &Path, directory: &Path) -> String {
    let of_path = |path: PathBuf| {
        if path.is_dir() {
            dump_files(root, &path)
        } else {
            format!("file {} {}\n", path.strip_prefix(root).unwrap().display(), hex::encode(fs::read(&path).unwrap()))
        }
    };
    fs::read_dir(directory).unwrap().map(|entry| of_path(entry.unwrap().path())).collect()
}

/// Recreates a directory from the output of the `dump_` functions.
fn load(text: &str, directory: &Path) {
    let bytes = |word: &str| Bytes::from(hex::decode(word).expect("hexadecimal digits"));
    let mut state = WriteBatch::default();
    let mut log = LogBatch::default();
    for line in text.lines() {
        match &Vec::from_iter(line.split(' '))[..] {
            ["file", path, content] => {
                fs::create_dir_all(directory.join(path).parent().unwrap()).unwrap();
                fs::write(directory.join(path), bytes(content)).unwrap();
            }
            ["log", id, index, term, hard_state, entries @ ..] => {
                let truncated =
                    Some(Position { index: LogIndex(index.parse().unwrap()), term: Term(term.parse().unwrap()) });
                let hard_state = Some(Message::parse_from_bytes(&bytes(hard_state)).unwrap());
                let entries = entries.iter().map(|entry| Message::parse_from_bytes(&bytes(entry)).unwrap()).collect();
                log.regions
                    .push((RegionId(id.parse().unwrap()), RegionLog { entries, hard_state, truncated, removed: true }));
            }
            [family, key, value] => {
                let (_, cf) = FAMILIES.iter().find(|(name, _)| name == family).expect("a column family");
                state.ops.push(WriteOp::Put(*cf, bytes(key), bytes(value)));
            }
            _ => panic!("not a record: {line}"),
        }
    }
    if !state.ops.is_empty() {
        let engine = RocksEngine::open(&directory.join("state"), Default::default()).unwrap();
        engine.write(state).and_then(|()| engine.sync()).unwrap();
        FileLog::open(&directory.join("log")).unwrap().write(log, true).unwrap();
    }
}

/// Removes a stopped node's sync ledger. A dump opens the engines without it, and the next start would take the files
/// that they replace for lost writes.
fn forget_synced_files(data_dir: &Path) {
    fs::remove_file(data_dir.join("SYNCED")).unwrap();
}

/// Saves samples of a release's on-disk formats for compatibility tests: a data directory and a backup. The directory
/// looks as if the node had crashed: the writes of `state.sql` are in the state engine, those of `log.sql` only in the
/// Raft log.
async fn record(release: &Path) {
    let mut cluster = Cluster::launch(1);
    let data_dir = cluster.nodes()[0].data_dir().to_owned();
    let place = cluster.dir().join("backup");
    run(&cluster.nodes()[0], &release.join("state.sql")).await;
    assert!(cluster.terminate(0).success());
    let state = dump_state(&data_dir);
    let log_ends = log_ends(&data_dir);
    forget_synced_files(&data_dir);
    cluster.start(0);
    run(&cluster.nodes()[0], &release.join("log.sql")).await;
    assert!(cluster.terminate(0).success());
    let version = format!("file VERSION {}\n", hex::encode(fs::read(data_dir.join("VERSION")).unwrap()));
    fs::write(release.join("data_directory.hex"), version + &state + &dump_log(&data_dir, &log_ends)).unwrap();
    forget_synced_files(&data_dir);
    cluster.start(0);
    cluster.nodes()[0].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    output(cluster.nodes()[0].command("backup").arg("--to").arg(&place)).unwrap();
    fs::write(release.join("backup.hex"), dump_files(&place, &place)).unwrap();
    fs::write(release.join("check.out"), run(&cluster.nodes()[0], &release.join("check.sql")).await).unwrap();
}

#[tokio::test]
async fn the_data_directories_and_backups_of_all_releases_are_read() {
    let releases = tests::source::root().join("tests/formats");
    if let Some(release) = std::env::var_os("FLAREDB_RECORD_FORMATS") {
        record(&releases.join(release)).await;
    }
    for release in fs::read_dir(releases).unwrap().map(|entry| entry.unwrap().path()) {
        if release.ends_with(UNSUPPORTED) {
            continue;
        }

        let read = |name: &str| fs::read_to_string(release.join(name)).expect(name);
        let mut cluster = Cluster::launch(1);
        let data_dir = cluster.nodes()[0].data_dir().to_owned();
        let place = cluster.dir().join("backup");
        load(&read("backup.hex"), &place);
        cluster.nodes()[0].ctl(&["cluster", "wait-ready"]).expect("the node serves");
        output(cluster.nodes()[0].command("restore").arg("--from").arg(&place)).unwrap();
        assert_eq!(run(&cluster.nodes()[0], &release.join("check.sql")).await, read("check.out"), "the backup");

        cluster.kill(0);
        fs::remove_dir_all(&data_dir).unwrap();
        load(&read("data_directory.hex"), &data_dir);
        cluster.start(0);
        assert_eq!(run(&cluster.nodes()[0], &release.join("check.sql")).await, read("check.out"), "the data directory");
        let missing = "SELECT attmissingval FROM pg_attribute WHERE attname = 'stars' AND atthasmissing";
        assert_eq!(rows(&cluster.nodes()[0].connect().await.expect("a session"), missing).await, "{3}");
    }
}

/// Recreates a directory from a file of the records that are too old for this build.
fn load_unsupported(name: &str, directory: &Path) {
    let file = tests::source::root().join("tests/formats").join(UNSUPPORTED).join(name);
    load(&fs::read_to_string(file).expect(name), directory);
}

#[tokio::test]
async fn an_older_data_directory_is_refused_untouched() {
    let mut cluster = Cluster::launch(1);
    let data_dir = cluster.nodes()[0].data_dir().to_owned();
    cluster.nodes()[0].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    cluster.kill(0);

    // The directories of cluster version 1 have no file VERSION.
    for (has_version, reason) in [(true, "the cluster is at version 2"), (false, "no file VERSION")] {
        fs::remove_dir_all(&data_dir).unwrap();
        load_unsupported("data_directory.hex", &data_dir);
        if !has_version {
            fs::remove_file(data_dir.join("VERSION")).unwrap();
        }
        let before = modification_times(&data_dir);

        cluster.start(0);
        let ended = || std::future::ready(cluster.ended(0).context("it runs"));
        let status = wait::until("the node has ended", READY_LIMIT, ended).await;

        let log = cluster.nodes()[0].log();
        assert!(!status.success(), "{log}");
        assert!(log.lines().any(|line| line.contains(reason) && line.contains("pg_dump")), "{log}");
        assert_eq!(modification_times(&data_dir), before);
    }
}

#[test]
fn an_older_backup_is_refused_untouched() {
    let cluster = Cluster::launch(1);
    let node = &cluster.nodes()[0];
    node.ctl(&["cluster", "wait-ready"]).expect("the node serves");
    let place = cluster.dir().join("backup");
    load_unsupported("backup.hex", &place);
    let before = modification_times(&place);

    for (verb, flag) in [("restore", "--from"), ("backup", "--to")] {
        let error = output(node.command(verb).arg(flag).arg(&place)).unwrap_err();
        let message = format!("{error:#}");
        assert!(message.contains("cluster version 2") && message.contains("pg_dump"), "{message}");
        assert_eq!(modification_times(&place), before);
    }
}
