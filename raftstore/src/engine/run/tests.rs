//! An engine with runs reads like one that has the same records singly.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::engine::{Engine, WriteBatch, memory::MemoryEngine};

fn key(number: u16) -> Bytes {
    [&b"k"[..], &number.to_be_bytes()].concat().into()
}

fn write(engine: &MemoryEngine, ops: impl IntoIterator<Item = WriteOp>) {
    engine.write(WriteBatch { ops: ops.into_iter().collect() }).unwrap();
}

fn put(run: Run) -> WriteOp {
    WriteOp::Put(Cf::Lock, run.key, run.record)
}

/// Writes group 0 singly, and each other group as runs of `run_len` entries that are then cut at `boundary`.
fn fill(engine: &MemoryEngine, records: &BTreeMap<u16, (u8, Vec<u8>)>, run_len: usize, boundary: Bytes) {
    for group in 0..4 {
        let members =
            Vec::from_iter(records.iter().filter(|(_, (of, _))| *of == group).map(|(n, (_, v))| (key(*n), v)));
        for chunk in members.chunks(run_len) {
            if group == 0 {
                write(
                    engine,
                    chunk.iter().map(|(k, v)| WriteOp::Put(Cf::Lock, k.clone(), [&b"h"[..], v].concat().into())),
                );
                continue;
            }
            let run = pack([group; ID_LEN], b"h", &Vec::from_iter(chunk.iter().map(|(k, v)| [&k[..], v]))).unwrap();
            write(engine, [put(run.clone())]);
            let pieces = run.cut(std::slice::from_ref(&boundary)).into_iter().map(put);
            write(engine, [WriteOp::Delete(Cf::Lock, run.key)].into_iter().chain(pieces));
        }
    }
}

proptest! {
    #[test]
    fn runs_read_like_single_records(
        records in prop::collection::btree_map(0..600u16, (0..4u8, prop::collection::vec(0..2u8, 0..4)), 0..400),
        run_len in 1..9usize,
        (boundary, lower, upper) in (0..600u16, 0..300u16, prop::option::of(300..600u16)),
        removals in prop::collection::vec(0..600u16, 0..30),
        moves in prop::collection::vec((0..12u8, 0..600u16), 0..100),
        restarts: bool,
    ) {
        let engine = MemoryEngine::crashable();
        let model = MemoryEngine::new();
        fill(&engine, &records, run_len, key(boundary));
        fill(&model, &records.into_iter().map(|(n, (_, value))| (n, (0, value))).collect(), 1, key(boundary));
        for key in removals.into_iter().map(key) {
            let run = RunLookup::new(&*engine.snapshot()).find(&key).unwrap().map(|(run, _)| run.clone()); write(&engine, [WriteOp::Delete(Cf::Lock, key.clone())]); write(&engine, run.iter().flat_map(|run| run.dissolve(std::slice::from_ref(&key))));
            write(&model, [WriteOp::Delete(Cf::Lock, key)]);
        }
        let engine = if restarts { engine.after_crash(usize::MAX) } else { engine };
        let snapshots = [engine.snapshot(), model.snapshot()];
        write(&engine, [WriteOp::DeleteRange(Cf::Lock, Bytes::new(), Bytes::new())]);
        prop_assert!(engine.snapshot().runs().is_empty());
        let mut cursors = snapshots.each_ref().map(|snapshot| lock_cursor(&**snapshot, &key(lower), &upper.map(key).unwrap_or_default()));
        let mut lookup = RunLookup::new(&*snapshots[0]);
        for (kind, number) in moves {
            let [actual, expected] = cursors.each_mut().map(|cursor| {
                let is_valid = match kind {
                    0 => cursor.seek(&key(number)),
                    1 => cursor.seek_for_prev(&key(number)),
                    2 => cursor.seek_to_first(),
                    3 => cursor.seek_to_last(),
                    4..8 => cursor.next(),
                    _ => cursor.prev(),
                };
                is_valid.unwrap().then(|| (cursor.key().to_vec(), cursor.value().to_vec()))
            });
            prop_assert_eq!(actual, expected);
            let [is_single, exists] = snapshots.each_ref().map(|snapshot| snapshot.get(Cf::Lock, &key(number)).unwrap().is_some());
            prop_assert_eq!(lookup.find(&key(number)).unwrap().is_some(), exists && !is_single);
        }
    }

    #[test]
    fn a_damaged_run_does_not_panic(at in 0..24usize, byte: u8) {
        let run = pack([0; ID_LEN], b"h", &[[b"ka", b"v1"], [b"kb", b"v2"], [b"kc", b"v3"]]).unwrap();
        let mut record = run.record.to_vec();
        record[at] = byte;
        if let Some(run) = Run::parse(&run.key, &record.into()) {
            run.cut(&[run.first_key(), run.last_key()]);
            prop_assert_eq!(run.unpack(&wire::Unpack::default()).count(), run.keys().count() + 1);
        }
    }
}

#[test]
fn a_full_run_unpacks_to_its_entries() {
    let records = Vec::from_iter((0..3000).map(|n| (key(n), [n as u8; 90])));
    let run = pack([0; ID_LEN], b"header", &Vec::from_iter(records.iter().map(|(k, v)| [&k[..], v]))).unwrap();
    assert!((MAX_LOCK_RUN_BYTES - 100..=MAX_LOCK_RUN_BYTES).contains(&run.record.len()));
    let unpack = wire::Unpack { key: run.key.clone(), offset: 8, key_suffix: Bytes::from_static(b"@") };
    let version =
        |(k, v): &(Bytes, [u8; 90])| WriteOp::Put(Cf::Data, [k, &b"@"[..]].concat().into(), v[2..].to_vec().into());
    let expected = records[..run.entry_count()].iter().map(version).chain([WriteOp::Delete(Cf::Lock, run.key.clone())]);
    assert!(run.unpack(&unpack).eq(expected));
}
