//! MVCC against a naive map: random transactions, then every kind of read at every timestamp.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use proto::{
    KeyRange, Timestamp,
    wire::{CommitRequest, Mutation, MutationKind, PrewriteRequest, RollbackRequest},
};
use raftstore::engine::{Engine, memory::MemoryEngine};

use super::{
    BypassedLocks, Reader,
    scan::{PageEnd, ScanSpec, scan_page},
};
use crate::{
    local,
    storage::txn::{self, PrewriteMode},
};

const KEY_COUNT: u8 = 5;

/// How a transaction ends.
#[derive(Clone, Copy, Debug)]
enum TxnEnding {
    OnePc,
    Commit,
    RollBack,
    /// The transaction neither commits nor rolls back, and leaves its locks behind.
    Leave,
}

#[derive(Clone, Debug)]
struct TestTxn {
    /// Maps each key to the kind and value of its mutation.
    changes: BTreeMap<u8, (MutationKind, u8)>,
    planned_outcome: TxnEnding,
}

fn arbitrary_txn() -> impl Strategy<Value = TestTxn> {
    let kind = prop_oneof![
        4 => Just(MutationKind::Put),
        2 => Just(MutationKind::Delete),
        1 => Just(MutationKind::Lock),
        1 => Just(MutationKind::Insert),
    ];
    let end = prop_oneof![8 => Just(TxnEnding::OnePc), 4 => Just(TxnEnding::Commit), 2 => Just(TxnEnding::RollBack), 1 => Just(TxnEnding::Leave)];
    let changes = proptest::collection::btree_map(0..KEY_COUNT, (kind, any::<u8>()), 1..4);
    (changes, end).prop_map(|(changes, end)| TestTxn { changes, planned_outcome: end })
}

fn key(k: u8) -> Bytes {
    Bytes::from(vec![b'k', k])
}

/// The reference model: a full copy of the data for every commit timestamp, and the locks of abandoned transactions.
#[derive(Default)]
struct Model {
    rows_by_commit_ts: BTreeMap<u64, BTreeMap<u8, u8>>,
    locks: BTreeMap<u8, (u64, MutationKind)>,
}

impl Model {
    fn state_at(&self, ts: u64) -> BTreeMap<u8, u8> {
        self.rows_by_commit_ts.range(..=ts).next_back().map(|(_, state)| state.clone()).unwrap_or_default()
    }

    fn is_read_blocked(&self, k: u8, ts: u64) -> bool {
        // A lock's `min_commit_ts` is `start_ts + 1`, so it blocks only reads above `start_ts`.
        self.locks.get(&k).is_some_and(|&(start, kind)| kind != MutationKind::Lock && start < ts)
    }

    /// Whether a write that starts now, after all commits, is accepted.
    fn expects_write_to_succeed(&self, write: &TestTxn) -> bool {
        let now = self.state_at(u64::MAX);
        let exists = |k, kind| kind == MutationKind::Insert && now.contains_key(k);
        write.changes.iter().all(|(k, &(kind, _))| !self.locks.contains_key(k) && !exists(k, kind))
    }

    fn commit(&mut self, write: &TestTxn, commit_ts: u64) {
        let mut state = self.state_at(u64::MAX);
        for (&k, &(kind, value)) in &write.changes {
            match kind {
                MutationKind::Put | MutationKind::Insert => drop(state.insert(k, value)),
                MutationKind::Delete => drop(state.remove(&k)),
                MutationKind::Lock => {}
            }
        }
        self.rows_by_commit_ts.insert(commit_ts, state);
    }
}

/// Runs a transaction on the engine and on the model, which must agree on whether it is accepted.
fn run_txn(engine: &MemoryEngine, model: &mut Model, write: &TestTxn, start_ts: u64) {
    let mutation = |(&k, &(kind, value)): (&u8, &(MutationKind, u8))| {
        let value = if matches!(kind, MutationKind::Put | MutationKind::Insert) { vec![value] } else { vec![] };
        Mutation { kind: kind as i32, key: key(k), value: value.into(), ..Mutation::default() }
    };
    let mutations: Vec<Mutation> = write.changes.iter().map(mutation).collect();
    let keys: Vec<Bytes> = mutations.iter().map(|mutation| mutation.key.clone()).collect();
    let request = PrewriteRequest { primary: keys[0].clone(), mutations, start_ts, ..Default::default() };

    let commit_ts = start_ts + 5;
    let mode = if matches!(write.planned_outcome, TxnEnding::OnePc) {
        PrewriteMode::OnePc(Timestamp(commit_ts))
    } else {
        PrewriteMode::Locks
    };

    let snapshot = engine.snapshot();
    let (batch, response) =
        txn::prewrite(&Reader::for_keys(snapshot.as_ref(), &keys), &request, mode, &|_| None).unwrap();
    assert_eq!(
        response.errors.is_empty(),
        model.expects_write_to_succeed(write),
        "{write:?} at {start_ts}: {response:?}"
    );
    if !response.errors.is_empty() {
        return;
    }

    local::apply_batch(engine, batch).unwrap();
    let snapshot = engine.snapshot();
    let reader = Reader::new(snapshot.as_ref());
    let batch = match write.planned_outcome {
        TxnEnding::OnePc => {
            model.commit(write, commit_ts);
            return;
        }
        TxnEnding::Commit => {
            model.commit(write, commit_ts);
            txn::commit(&reader, &CommitRequest { keys, start_ts, commit_ts, ..Default::default() }).unwrap().0
        }
        TxnEnding::RollBack => txn::rollback(&reader, &RollbackRequest { keys, start_ts }).unwrap().0,
        TxnEnding::Leave => {
            model.locks.extend(write.changes.iter().map(|(&k, &(kind, _))| (k, (start_ts, kind))));
            return;
        }
    };
    local::apply_batch(engine, batch).unwrap();
}

/// Returns all rows of a scan up to the first lock that blocks it, and that lock's key.
fn scan(engine: &MemoryEngine, mut range: KeyRange, spec: ScanSpec) -> (Vec<(u8, u8)>, Option<u8>) {
    let snapshot = engine.snapshot();
    let mut rows = Vec::new();
    loop {
        let page = scan_page(snapshot.as_ref(), &range, spec, &BypassedLocks::default(), |key, value| {
            rows.push((key[1], value[0]));
            Ok(())
        });
        match page.unwrap().0 {
            PageEnd::Done => return (rows, None),
            PageEnd::Locked(lock) => return (rows, Some(lock.key[1])),
            PageEnd::More(resume) if spec.reverse => range.end = resume,
            PageEnd::More(resume) => range.start = resume,
        }
    }
}

fn expected_scan(model: &Model, from: u8, to: u8, ts: u64, reverse: bool) -> (Vec<(u8, u8)>, Option<u8>) {
    let state = model.state_at(ts);
    let mut rows = Vec::new();
    let mut keys: Vec<u8> = (from..to).collect();
    if reverse {
        keys.reverse();
    }
    for k in keys {
        if model.is_read_blocked(k, ts) {
            return (rows, Some(k));
        }
        rows.extend(state.get(&k).map(|&v| (k, v)));
    }
    (rows, None)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn reads_agree_with_a_naive_map(writes in proptest::collection::vec(arbitrary_txn(), 1..60)) {
        let engine = MemoryEngine::new();
        let mut model = Model::default();
        for (at, write) in writes.iter().enumerate() {
            run_txn(&engine, &mut model, write, 10 * (at as u64 + 1));
        }
        let view = engine.snapshot();
        // This reader uses one cursor for the keys 1 to 3, so the test also covers moving that cursor backwards.
        let reader = Reader::for_keys(view.as_ref(), &[key(1), key(3)]);
        for ts in (0..10 * (writes.len() as u64 + 2)).step_by(7) {
            let state = model.state_at(ts);
            for k in 0..KEY_COUNT {
                let value = reader.get(&key(k), Timestamp(ts)).unwrap();
                prop_assert_eq!(value.map(|v| v[0]), state.get(&k).copied(), "get {} at {}", k, ts);
                let blocks = reader.lock(&key(k)).unwrap().is_some_and(|lock| lock.blocks_read_at(Timestamp(ts)));
                prop_assert_eq!(blocks, model.is_read_blocked(k, ts), "lock of {} at {}", k, ts);
            }
            for (from, to) in [(0, KEY_COUNT), (1, 4), (2, 3)] {
                for (reverse, limit) in [(false, 1), (false, 9), (true, 2), (true, 9)] {
                    let spec = ScanSpec { read_ts: Timestamp(ts), limit, max_bytes: u64::MAX, reverse, changed_after: None };
                    let found = scan(&engine, KeyRange::new(key(from), key(to)), spec);
                    let expected = expected_scan(&model, from, to, ts, reverse);
                    prop_assert_eq!(found, expected, "scan {}..{} at {}", from, to, ts);
                }
            }
        }
    }
}
