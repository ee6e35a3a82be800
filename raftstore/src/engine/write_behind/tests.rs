//! An engine behind a buffer reads like one without, and a crash leaves a prefix of its batches.

use proptest::prelude::*;

use super::*;
use crate::engine::{
    Cursor, contract,
    memory::MemoryEngine,
    run::{self, ID_LEN},
};

const FAMILIES: [Cf; 2] = [Cf::Data, Cf::Lock];

fn key(number: u8) -> Bytes {
    vec![number].into()
}

fn any_op() -> impl Strategy<Value = WriteOp> {
    let cf = || prop::sample::select(&FAMILIES[..]);
    prop_oneof![
        10 => (cf(), 1..12u8, 0..9u8).prop_map(|(cf, number, value)| WriteOp::Put(cf, key(number), key(value))),
        10 => (cf(), 1..12u8).prop_map(|(cf, number)| WriteOp::Delete(cf, key(number))),
        1 => (cf(), 1..12u8).prop_map(|(cf, number)| WriteOp::DeleteRange(cf, key(number), key(number + 2))),
    ]
}

fn any_batches() -> impl Strategy<Value = Vec<Vec<WriteOp>>> {
    prop::collection::vec(prop::collection::vec(any_op(), 1..6), 1..30)
}

fn contents(snapshot: &dyn Snapshot) -> Vec<Option<Bytes>> {
    FAMILIES.into_iter().flat_map(|cf| (0..14).map(move |number| snapshot.get(cf, &key(number)).unwrap())).collect()
}

fn walk(mut cursor: Box<dyn Cursor + '_>, moves: &[(u8, u8)]) -> Vec<Option<Vec<u8>>> {
    let record_after = |(kind, number): &(u8, u8)| {
        let is_valid = match kind {
            0 => cursor.seek(&key(*number)),
            1 => cursor.seek_for_prev(&key(*number)),
            2 => cursor.seek_to_first(),
            3 => cursor.seek_to_last(),
            4..7 => cursor.next(),
            _ => cursor.prev(),
        };
        is_valid.unwrap().then(|| [cursor.key(), cursor.value()].concat())
    };
    moves.iter().map(record_after).collect()
}

fn buffered(engine: &MemoryEngine, max_changes: usize) -> WriteBehindEngine {
    WriteBehindEngine::with_capacity(Arc::new(engine.clone()), max_changes, Planted::Nothing)
}

fn write(engine: &dyn Engine, ops: &[WriteOp]) {
    engine.write(WriteBatch { ops: ops.to_vec() }).unwrap();
}

#[test]
fn passes_the_contract() {
    contract::run_contract_tests(&|| Arc::new(WriteBehindEngine::new(Arc::new(MemoryEngine::new()))));
}

#[test]
fn a_lock_and_its_commit_leave_only_the_version() {
    let lock = |number| WriteOp::Put(Cf::Lock, key(number), key(0));
    let unlock = |number| WriteOp::Delete(Cf::Lock, key(number));
    let version = WriteOp::Put(Cf::Data, key(1), key(0));

    let mut buffer = WriteBuffer::default();
    buffer.append(&[lock(1), lock(2), lock(3)]);
    buffer.append(&[unlock(1), version.clone(), unlock(3)]);
    let has_planted_bug = false;
    assert_eq!(buffer.net_effect(|stored| *stored == key(3), has_planted_bug), [version, lock(2), unlock(3)]);
}

#[test]
fn the_index_of_runs_follows_each_write() {
    let engine = buffered(&MemoryEngine::new(), MAX_CHANGES);
    let run = run::pack([1; ID_LEN], b"h", &[[b"a", b"1"], [b"b", b"2"]]).unwrap();

    write(&engine, &[WriteOp::Put(Cf::Lock, run.key.clone(), run.record)]);
    assert_eq!(engine.snapshot().runs().len(), 1);
    write(&engine, &[WriteOp::Delete(Cf::Lock, run.key)]);
    assert!(engine.snapshot().runs().is_empty());
}

proptest! {
    #[test]
    fn snapshots_read_as_without_a_buffer(
        batches in any_batches(),
        max_changes in 4..40usize,
        (lower, upper) in (0..8u8, prop::option::of(4..14u8)),
        moves in prop::collection::vec((0..10u8, 0..14u8), 30),
    ) {
        let plain = MemoryEngine::new();
        let engine = buffered(&MemoryEngine::new(), max_changes);
        let mut snapshots = Vec::new();
        for ops in &batches {
            write(&plain, ops);
            write(&engine, ops);
            snapshots.push([plain.snapshot(), engine.snapshot()]);
        }

        let upper = upper.map(key).unwrap_or_default();
        for [expected, snapshot] in &snapshots {
            prop_assert_eq!(contents(&**snapshot), contents(&**expected));
            for cf in FAMILIES {
                let walk_in = |snapshot: &dyn Snapshot| walk(snapshot.cursor(cf, &key(lower), &upper), &moves);
                prop_assert_eq!(walk_in(&**snapshot), walk_in(&**expected));
            }
        }
    }

    #[test]
    fn a_crash_keeps_a_prefix_with_all_synced_batches(
        batches in any_batches(),
        max_changes in 4..40usize,
        sync_after: prop::sample::Index,
    ) {
        let plain = MemoryEngine::new();
        let stored = MemoryEngine::crashable();
        let engine = buffered(&stored, max_changes);
        let synced = sync_after.index(batches.len());
        let mut states = Vec::new();
        for (number, ops) in batches.iter().enumerate() {
            write(&plain, ops);
            write(&engine, ops);
            states.push(contents(&*plain.snapshot()));
            if number == synced {
                engine.sync().unwrap();
            }
        }

        for surviving in 0..=stored.unsynced() {
            prop_assert!(states[synced..].contains(&contents(&*stored.after_crash(surviving).snapshot())));
        }
    }
}
