#!/usr/bin/env bash
# raft-engine: compacted entries come back after a purge and a restart.
#
# Behaviour: a purge moves live entries to the rewrite queue, but never a Compact command. So once the file with the
#            command is purged, the next open finds the rewritten entries alive again.
# Matters:   first_index() is no record of the truncation. An application must store that point itself and compact again
#            at each open. Otherwise it reads entries that it took for gone, such as those under a deleted key.
source "$(dirname "$0")/common.bash"
seen=$(run_rust protobuf raft-engine/internals <<'RS'
use protobuf::well_known_types::UInt64Value;
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

/// An entry is only its index.
struct Indexes;

impl MessageExt for Indexes {
    type Entry = UInt64Value;
    fn index(entry: &UInt64Value) -> u64 {
        entry.value
    }
}

/// Opens a log in which each write begins a file, and whose rewrite queue is too small to be purged.
fn open() -> Engine {
    let config = Config {
        dir: "log".into(),
        target_file_size: ReadableSize(1),
        purge_threshold: ReadableSize(1),
        purge_rewrite_threshold: Some(ReadableSize::mb(64)),
        ..Config::default()
    };
    Engine::open(config).expect("it opens")
}

/// Lets another region write, and purges the files of the earlier writes.
fn purge(engine: &Engine) {
    for _ in 0..10 {
        let mut batch = LogBatch::default();
        batch.put(2, b"key".to_vec(), Vec::new()).expect("it fits");
        engine.write(&mut batch, false).expect("it is written");
    }
    engine.purge_expired_files().expect("it purges");
}

fn main() {
    let engine = open();
    let mut batch = LogBatch::default();
    let entries = [6, 7].map(|value| UInt64Value { value, ..UInt64Value::default() });
    batch.add_entries::<Indexes>(1, &entries).expect("they fit");
    engine.write(&mut batch, true).expect("they are written");
    purge(&engine);

    engine.compact_to(1, 8);
    let compacted = engine.first_index(1);
    purge(&engine);
    drop(engine);
    println!("first index after the compaction: {compacted:?}, after a purge and an open: {:?}", open().first_index(1));
}
RS
)
expect "$seen" "first index after the compaction: None, after a purge and an open: Some(6)"
