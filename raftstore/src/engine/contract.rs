//! The contract test suite that every [`Engine`] implementation must pass.

use std::sync::Arc;

use bytes::Bytes;
use proto::KeyRange;

use super::{Cf, Cursor, Engine, PART_FAMILIES, Part, Snapshot, WriteBatch, WriteOp, check_parts, part_name};

/// Runs the contract tests that every `Engine` must pass. `make` creates a new, empty engine on each call.
pub(super) fn run_contract_tests(make: &dyn Fn() -> Arc<dyn Engine>) {
    an_ingested_file_overwrites_keys(&*make(), &*make());
    batches_are_atomic_and_ordered(&*make());
    snapshots_ignore_later_writes(&*make());
    column_families_are_independent(&*make());
    ranges_are_deleted(&*make());
    cursors_stay_inside_their_bounds(&*make());
    prefix_seeks_find_memtable_and_sst_keys(&*make());
    size_estimates_grow_with_writes(&*make());
    an_exported_range_can_be_ingested(&*make(), &*make());
    a_big_range_exports_several_files(&*make(), &*make());
}

fn put_op(key: &str, value: &str) -> WriteOp {
    WriteOp::Put(Cf::Data, Bytes::copy_from_slice(key.as_bytes()), Bytes::copy_from_slice(value.as_bytes()))
}

fn delete_op(key: &'static str) -> WriteOp {
    WriteOp::Delete(Cf::Data, key.into())
}

fn write_ops(engine: &dyn Engine, ops: Vec<WriteOp>) {
    engine.write(WriteBatch { ops }).unwrap();
}

fn read_value(snapshot: &dyn Snapshot, key: &str) -> Option<String> {
    snapshot.get(Cf::Data, key.as_bytes()).unwrap().map(|v| String::from_utf8(v.to_vec()).unwrap())
}

/// All keys of a cursor, front to back.
fn collect_keys(cursor: &mut dyn Cursor) -> Vec<String> {
    let mut found = Vec::new();
    let mut on = cursor.seek_to_first().unwrap();
    while on {
        found.push(String::from_utf8(cursor.key().to_vec()).unwrap());
        on = cursor.next().unwrap();
    }
    found
}

fn batches_are_atomic_and_ordered(engine: &dyn Engine) {
    write_ops(
        engine,
        vec![put_op("a", "1"), delete_op("a"), put_op("a", "2"), put_op("b", "1"), delete_op("b"), delete_op("none")],
    );
    let snapshot = engine.snapshot();
    assert_eq!(read_value(&*snapshot, "a").as_deref(), Some("2"));
    assert_eq!(read_value(&*snapshot, "b"), None);
    engine.sync().unwrap();
    assert_eq!(read_value(&*engine.snapshot(), "a").as_deref(), Some("2"));
}

fn snapshots_ignore_later_writes(engine: &dyn Engine) {
    write_ops(engine, vec![put_op("a", "1"), put_op("c", "1")]);
    let before = engine.snapshot();
    write_ops(engine, vec![put_op("a", "2"), put_op("b", "2"), delete_op("c")]);
    assert_eq!(read_value(&*before, "a").as_deref(), Some("1"));
    assert_eq!(collect_keys(&mut *before.cursor(Cf::Data, b"", b"")), ["a", "c"]);
    assert_eq!(collect_keys(&mut *engine.snapshot().cursor(Cf::Data, b"", b"")), ["a", "b"]);
}

fn column_families_are_independent(engine: &dyn Engine) {
    let op = |cf, value: &'static str| WriteOp::Put(cf, "k".into(), value.into());
    write_ops(engine, vec![op(Cf::Data, "d"), op(Cf::Lock, "l"), op(Cf::Meta, "m")]);
    write_ops(engine, vec![WriteOp::Delete(Cf::Lock, "k".into())]);
    let snapshot = engine.snapshot();
    assert_eq!(snapshot.get(Cf::Data, b"k").unwrap(), Some("d".into()));
    assert_eq!(snapshot.get(Cf::Lock, b"k").unwrap(), None);
    assert_eq!(snapshot.get(Cf::Meta, b"k").unwrap(), Some("m".into()));
}

fn ranges_are_deleted(engine: &dyn Engine) {
    let range = |from: &'static str, to: &'static str| WriteOp::DeleteRange(Cf::Data, from.into(), to.into());
    write_ops(engine, vec![put_op("a", "1"), put_op("b", "1"), put_op("c", "1"), put_op("d", "1")]);
    write_ops(engine, vec![range("b", "d"), put_op("c", "2")]);
    assert_eq!(collect_keys(&mut *engine.snapshot().cursor(Cf::Data, b"", b"")), ["a", "c", "d"]);
    write_ops(engine, vec![put_op("e", "1"), range("c", "")]);
    assert_eq!(collect_keys(&mut *engine.snapshot().cursor(Cf::Data, b"", b"")), ["a"]);
    write_ops(engine, vec![range("", "")]);
    assert!(collect_keys(&mut *engine.snapshot().cursor(Cf::Data, b"", b"")).is_empty());
}

fn cursors_stay_inside_their_bounds(engine: &dyn Engine) {
    write_ops(engine, ["a", "b", "c", "d", "e"].map(|k| put_op(k, "v")).to_vec());
    let snapshot = engine.snapshot();
    let mut cursor = snapshot.cursor(Cf::Data, b"b", b"e");
    assert_eq!(collect_keys(&mut *cursor), ["b", "c", "d"]);
    assert!(!cursor.next().unwrap(), "it stays off the end");

    assert!(cursor.seek_to_last().unwrap());
    assert_eq!(cursor.key(), b"d");
    assert!(cursor.prev().unwrap() && cursor.prev().unwrap());
    assert_eq!((cursor.key(), cursor.value()), (&b"b"[..], &b"v"[..]));
    assert!(!cursor.prev().unwrap(), "the lower border holds");

    assert!(cursor.seek(b"a").unwrap(), "a seek below the border lands on it");
    assert_eq!(cursor.key(), b"b");
    assert!(cursor.seek(b"bb").unwrap());
    assert_eq!(cursor.key(), b"c");
    assert!(!cursor.seek(b"e").unwrap());

    assert!(cursor.seek_for_prev(b"zz").unwrap());
    assert_eq!(cursor.key(), b"d");
    assert!(cursor.seek_for_prev(b"cc").unwrap());
    assert_eq!(cursor.key(), b"c");
    assert!(!cursor.seek_for_prev(b"a").unwrap());

    let mut empty = snapshot.cursor(Cf::Data, b"x", b"");
    assert!(!empty.seek_to_first().unwrap() && !empty.seek_to_last().unwrap());
}

fn prefix_seeks_find_memtable_and_sst_keys(engine: &dyn Engine) {
    let filed = ["a-00000002", "b-00000002", "b-00000004", "d-00000002", "e"];
    let file = engine.sorted_file(&|put| filed.iter().try_for_each(|key| put(key.as_bytes(), b"filed"))).unwrap();
    engine.ingest_file(Cf::Data, file).unwrap();
    write_ops(engine, vec![put_op("b-00000003", ""), put_op("c-00000001", ""), delete_op("d-00000002")]);

    let snapshot = engine.snapshot();
    let group = |lower: &str, upper: &str| {
        let mut cursor = snapshot.group_cursor(lower.as_bytes(), upper.as_bytes());
        let mut versions = String::new();
        let mut is_valid = cursor.seek(lower.as_bytes()).unwrap();
        while is_valid {
            versions.push(char::from(*cursor.key().last().unwrap()));
            is_valid = cursor.next().unwrap();
        }
        versions
    };

    let whole = ["a", "b", "c", "d", "f"].map(|name| group(&format!("{name}-00000000"), &format!("{name}-99999999.")));
    assert_eq!(whole, ["2", "234", "1", "", ""]);
    assert_eq!(group("b-00000003", "b-00000004"), "3");

    // Unlike `group_cursor`, an ordinary cursor crosses key prefixes, even if it starts at a prefix without keys.
    assert_eq!(
        collect_keys(&mut *snapshot.cursor(Cf::Data, b"aa00000000", b"")),
        ["b-00000002", "b-00000003", "b-00000004", "c-00000001", "e"]
    );
    assert_eq!(
        [read_value(&*snapshot, "e"), read_value(&*snapshot, "b-00000004")],
        [Some("filed".into()), Some("filed".into())]
    );
}

fn size_estimates_grow_with_writes(engine: &dyn Engine) {
    let value = Bytes::from((0..65536u32).flat_map(|i| i.wrapping_mul(2654435761).to_le_bytes()).collect::<Vec<u8>>());
    for i in 0..40u8 {
        let key = Bytes::from(vec![b'k', i]);
        write_ops(engine, vec![WriteOp::Put(Cf::Data, key, value.clone())]);
    }

    // Estimates are of files, and no write waits for a flush.
    while engine.backlog().unwrap().immutable_memtables > 0 {
        std::hint::spin_loop();
    }
    assert!(engine.approximate_size(b"k", b"l").unwrap() > engine.approximate_size(b"x", b"").unwrap());
}

/// Copies the exported snapshot files in `folder` from one engine to another.
pub(crate) fn copy_snapshot_files(from: &dyn Engine, to: &dyn Engine, folder: &str, parts: &[Part]) {
    to.files().create(folder).unwrap();
    for at in 0..parts.len() {
        let bytes = from.files().read(folder, &part_name(at), 0, usize::MAX >> 1).unwrap();
        to.files().append(folder, &part_name(at), &bytes).unwrap();
    }
    to.files().sync(folder).unwrap();
}

fn an_exported_range_can_be_ingested(source: &dyn Engine, target: &dyn Engine) {
    let lock = |key: &'static str| WriteOp::Put(Cf::Lock, key.into(), "locked".into());
    write_ops(
        source,
        vec![put_op("a", "source"), put_op("b", "source"), put_op("c", "source"), lock("c"), put_op("m", "source")],
    );
    let snapshot = source.snapshot();
    write_ops(source, vec![put_op("d", "later"), delete_op("b")]);
    let range = KeyRange::new("b", "m");
    let parts = source.export(&*snapshot, &range, "made").unwrap();
    assert_eq!(parts.iter().map(|p| p.cf).collect::<Vec<_>>(), PART_FAMILIES);
    check_parts(source.files(), "made", &parts).unwrap();
    copy_snapshot_files(source, target, "made", &parts);

    write_ops(
        target,
        vec![put_op("a", "target"), put_op("b", "old"), put_op("x", "target"), put_op("k", "old"), lock("l")],
    );
    let before = target.snapshot();
    for _attempt in 0..2 {
        for cf in PART_FAMILIES {
            let clear = WriteOp::DeleteRange(cf, range.start.clone(), range.end.clone());
            write_ops(target, vec![clear]);
            target.ingest("made", &parts, cf).unwrap();
        }
    }

    let after = target.snapshot();
    assert_eq!(collect_keys(&mut *after.cursor(Cf::Data, b"", b"")), ["a", "b", "c", "x"]);
    assert_eq!(collect_keys(&mut *after.cursor(Cf::Lock, b"", b"")), ["c"]);
    assert_eq!(
        (read_value(&*after, "a").as_deref(), read_value(&*after, "b").as_deref()),
        (Some("target"), Some("source"))
    );
    assert_eq!(read_value(&*before, "b").as_deref(), Some("old"), "a snapshot stands still");

    write_ops(target, vec![put_op("b", "newer"), delete_op("c")]);
    let newest = target.snapshot();
    assert_eq!(
        (read_value(&*newest, "b").as_deref(), read_value(&*newest, "c")),
        (Some("newer"), None),
        "writes go on top"
    );

    target.files().append("made", &part_name(0), b"!").unwrap();
    assert!(check_parts(target.files(), "made", &parts).is_err(), "one byte too many");
    let none = source.export(&*snapshot, &KeyRange::new("x", "z"), "empty").unwrap();
    assert!(none.is_empty() && source.files().folders().unwrap().contains(&"empty".to_string()));
}

fn a_big_range_exports_several_files(source: &dyn Engine, target: &dyn Engine) {
    let value = Bytes::from((0..65536u32).flat_map(|i| i.wrapping_mul(2654435761).to_le_bytes()).collect::<Vec<u8>>());
    let all: Vec<_> = (0..40).map(|i| format!("k{i:02}")).collect();
    for key in &all {
        write_ops(source, vec![WriteOp::Put(Cf::Data, key.clone().into(), value.clone())]);
    }
    let parts = source.export(&*source.snapshot(), &KeyRange::default(), "made").unwrap();
    assert_eq!(parts.len(), 2, "ten MiB");
    copy_snapshot_files(source, target, "made", &parts);
    target.ingest("made", &parts, Cf::Data).unwrap();
    assert_eq!(collect_keys(&mut *target.snapshot().cursor(Cf::Data, b"", b"")), all);
}

fn an_ingested_file_overwrites_keys(source: &dyn Engine, target: &dyn Engine) {
    let file = source.sorted_file(&|put| put(b"a", b"new").and_then(|()| put(b"c", b"new"))).unwrap();
    assert_eq!(read_value(&*source.snapshot(), "a"), None, "building changes nothing");
    write_ops(target, vec![put_op("a", "old"), put_op("b", "old")]);
    let before = target.snapshot();
    for _ in 0..2 {
        target.ingest_file(Cf::Data, file.clone()).unwrap();
    }
    let values = |view: &dyn Snapshot| ["a", "b", "c"].map(|key| read_value(view, key).unwrap_or_default());
    assert_eq!(values(&*target.snapshot()), ["new", "old", "new"]);
    assert_eq!(values(&*before), ["old", "old", ""]);
}
