//! The cache beside the engine that it mirrors, under random writes, fills and evictions.

use proptest::prelude::*;
use raftstore::engine::{Engine, WriteBatch, memory::MemoryEngine};

use super::*;
use crate::mvcc::{Lock, Reader, WriteKind, version};

const KEYS: u8 = 24;

#[derive(Clone, Debug)]
enum Step {
    Version(u8, WriteKind),
    Lock(u8),
    Unlock(u8),
    /// Removes all versions of a key, as garbage collection does with a deleted row.
    Collect(u8),
    DeleteFrom(u8),
    /// A fill takes its snapshot.
    Begin(u8),
    /// The oldest fill ends.
    Offer,
}

/// Neighbours differ before, within or after their abbreviated keys.
fn key(number: u8) -> Bytes {
    vec![b'k', number / 8, number / 2, 0, 0, 0, number].into()
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop_oneof![3 => Just(WriteKind::Put), 1 => Just(WriteKind::Delete), 1 => Just(WriteKind::Lock)];
    prop_oneof![
        12 => (0..KEYS, kind).prop_map(|(key, kind)| Step::Version(key, kind)),
        3 => (0..KEYS).prop_map(Step::Lock),
        6 => (0..KEYS).prop_map(Step::Unlock),
        2 => (0..KEYS).prop_map(Step::Collect),
        1 => (0..KEYS).prop_map(Step::DeleteFrom),
        8 => (0..KEYS).prop_map(Step::Begin),
        10 => Just(Step::Offer),
    ]
}

fn ops(step: &Step, now: u64) -> Vec<WriteOp> {
    let versioned = |number, ts| codec::versioned(&key(number), Timestamp(ts));
    match *step {
        Step::Version(number, kind) => {
            let value = if kind == WriteKind::Put { now.to_be_bytes().repeat(now as usize % 3) } else { Vec::new() };
            vec![WriteOp::Put(Cf::Data, versioned(number, now), version::record(kind, Timestamp(now - 1), &value))]
        }
        Step::Lock(number) => {
            let (kind, start_ts, primary, value) = (WriteKind::Put, Timestamp(now), key(number), Bytes::new());
            let lock = Lock {
                kind,
                start_ts,
                ttl_ms: 1,
                min_commit_ts: start_ts,
                primary,
                value,
                secondaries: None,
                row_end: None,
                spilled: None,
            };
            vec![WriteOp::Put(Cf::Lock, key(number), lock.encode())]
        }
        Step::Unlock(number) => vec![WriteOp::Delete(Cf::Lock, key(number))],
        Step::Collect(number) => (1..now).map(|ts| WriteOp::Delete(Cf::Data, versioned(number, ts))).collect(),
        Step::DeleteFrom(number) => vec![WriteOp::DeleteRange(Cf::Data, key(number), key(number + 3))],
        Step::Begin(_) | Step::Offer => Vec::new(),
    }
}

fn assert_mirrors(cache: &RowCache, reader: &Reader<'_>, ts: Timestamp) {
    for key in (0..KEYS).map(key).filter(|key| cache.holding(key).is_some()) {
        let stored = Latest { newest: reader.newest(&key).unwrap(), value: reader.get(&key, Timestamp::MAX).unwrap() };
        assert_eq!(cache.latest(&key), reader.lock(&key).unwrap().is_none().then_some(stored), "{key:?}");
        let range = KeyRange::new(key.clone(), self::key(key[6] + 5));
        for reverse in [false, true] {
            let (mut rest, mut rows) = (range.clone(), BTreeMap::new());
            let stop = cache.scan(&mut rest, ts, reverse, |key, value| {
                rows.len() < 2 && rows.insert(key.to_vec(), Bytes::copy_from_slice(value)).is_none()
            });
            for key in (0..KEYS).map(self::key) {
                let is_covered = range.contains(&key) && (stop == ScanStop::End || !rest.contains(&key));
                assert_eq!(rows.remove(&key[..]), reader.get(&key, ts).unwrap().filter(|_| is_covered), "{key:?}");
                assert!(!is_covered || reader.lock(&key).unwrap().is_none());
            }
        }
    }
    assert_eq!(cache.bytes(), cache.segments.values().map(Segment::bytes).sum::<usize>());
    assert!(cache.bytes() <= cache.limits.memory_bytes);
}

proptest! {
    #[test]
    fn segments_mirror_the_engine(steps in proptest::collection::vec(step(), 1..120)) {
        let (engine, mut fills) = (MemoryEngine::new(), std::collections::VecDeque::new());
        let mut cache = RowCache::new(RowCacheLimits { memory_bytes: 2500, rows: 3 });
        for (now, step) in (10..).zip(&steps) {
            let ops = ops(step, now);
            engine.write(WriteBatch { ops: ops.clone() }).unwrap();
            cache.written(&ops);
            match step {
                Step::Begin(number) => {
                    let (watch, gap) = cache.watch(key(*number));
                    fills.push_back((watch, Segment::read(&*engine.snapshot(), &gap, 3).unwrap()));
                }
                Step::Offer => fills.pop_front().into_iter().for_each(|(watch, segment)| cache.offer(watch, segment)),
                _ => {}
            }
            assert_mirrors(&cache, &Reader::new(&*engine.snapshot()), Timestamp(now - 5));
        }
    }
}

#[test]
fn a_segment_follows_writes_and_a_full_cache_fills_seldom() {
    let engine = MemoryEngine::new();
    let mut cache = RowCache::new(RowCacheLimits { memory_bytes: 1 << 20, rows: 4 });
    let (watch, gap) = cache.watch(key(1));
    cache.offer(watch, Segment::read(&*engine.snapshot(), &gap, 4).unwrap());
    cache.written(&ops(&Step::Version(2, WriteKind::Put), 7));
    assert_eq!(cache.latest(&key(2)).unwrap().value.unwrap(), 7_u64.to_be_bytes()[..]);
    assert_eq!((cache.wanted_from(&key(0), &key(9)), cache.wanted_from(&key(1), &key(9))), (Some(key(0)), None));
    cache.limits.memory_bytes = cache.bytes();
    assert_eq!((0..2 * MISSES_FOR_A_FILL).filter_map(|_| cache.wanted_from(&key(0), &key(0))).count(), 2);
}
