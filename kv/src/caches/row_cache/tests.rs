//! A property test: after random writes, loads and evictions, the row cache must agree with the engine.

use proptest::prelude::*;
use raftstore::engine::{Engine, WriteBatch, memory::MemoryEngine};

use super::*;
use crate::storage::mvcc::{Lock, Reader, WriteKind, version};

const KEYS: u8 = 24;

#[derive(Clone, Debug)]
enum Step {
    Version(u8, WriteKind),
    Lock(u8),
    Unlock(u8),
    /// Removes all versions of a key, as garbage collection does with a deleted row.
    Collect(u8),
    DeleteFrom(u8),
    /// Starts to load a segment into the cache, and reads it from a snapshot.
    Begin(u8),
    /// Adds the oldest pending segment, which an earlier `Begin` step has loaded, to the cache.
    Offer,
    /// Prunes the old tombstones in the cached range around a key, as a scan does.
    Prune(u8),
}

/// Returns the timestamp of the test's step number `step`. A tombstone can be pruned three steps later.
fn at(step: u64) -> Timestamp {
    Timestamp::new(step * TOMBSTONE_LIFETIME_MS / 2, 0)
}

/// Builds test keys that differ at several offsets: before, within and after the four bytes that a segment's search
/// compares first.
fn key(number: u8) -> Bytes {
    vec![b'k', number / 8, number / 2, 0, 0, 0, number].into()
}

fn step() -> impl Strategy<Value = Step> {
    let kind = prop_oneof![3 => Just(WriteKind::Put), 2 => Just(WriteKind::Delete), 1 => Just(WriteKind::Lock)];
    prop_oneof![
        12 => (0..KEYS, kind).prop_map(|(key, kind)| Step::Version(key, kind)),
        3 => (0..KEYS).prop_map(Step::Lock),
        6 => (0..KEYS).prop_map(Step::Unlock),
        2 => (0..KEYS).prop_map(Step::Collect),
        1 => (0..KEYS).prop_map(Step::DeleteFrom),
        8 => (0..KEYS).prop_map(Step::Begin),
        10 => Just(Step::Offer),
        4 => (0..KEYS).prop_map(Step::Prune),
    ]
}

fn ops(step: &Step, now: u64) -> Vec<WriteOp> {
    let versioned = |number, ts| codec::versioned(&key(number), at(ts));
    match *step {
        Step::Version(number, kind) => {
            let value = if kind == WriteKind::Put { now.to_be_bytes().repeat(now as usize % 3) } else { Vec::new() };
            vec![WriteOp::Put(Cf::Data, versioned(number, now), version::record(kind, at(now - 1), &value))]
        }
        Step::Lock(number) => {
            let start_ts = at(now);
            let lock = Lock {
                kind: WriteKind::Put,
                start_ts,
                ttl_ms: 1,
                min_commit_ts: start_ts,
                primary: key(number),
                value: Bytes::new(),
                secondaries: None,
                is_run_entry: false,
                row_end: None,
                history: Bytes::new(),
                spilled: None,
            };
            vec![WriteOp::Put(Cf::Lock, key(number), lock.encode())]
        }
        Step::Unlock(number) => vec![WriteOp::Delete(Cf::Lock, key(number))],
        Step::Collect(number) => (1..now).map(|ts| WriteOp::Delete(Cf::Data, versioned(number, ts))).collect(),
        Step::DeleteFrom(number) => vec![WriteOp::DeleteRange(Cf::Data, key(number), key(number + 3))],
        Step::Begin(_) | Step::Offer | Step::Prune(_) => Vec::new(),
    }
}

fn assert_mirrors(cache: &RowCache, reader: &Reader<'_>, ts: Timestamp) {
    for key in (0..KEYS).map(key).filter(|key| cache.segment_containing(key).is_some()) {
        let same_row_since = cache.latest(&key).and_then(|latest| latest.same_row_since);
        assert!(same_row_since.is_none_or(|since| reader.row_end(&key, since).unwrap().is_none()), "{key:?}");
        let newest = reader.newest(&key).unwrap();
        let value = reader.get(&key, Timestamp::MAX).unwrap();
        let stored = LatestState { newest, value, same_row_since };
        let is_free = reader.lock(&key).unwrap().is_none();
        match cache.latest(&key) {
            Some(latest) => assert!(is_free && latest == stored, "{key:?}"),
            None => assert!(!is_free || stored.value.is_none(), "{key:?}"),
        }

        let value_at = |ts| cache.values_at(std::slice::from_ref(&key), ts).next().unwrap();
        assert_eq!(value_at(Timestamp::MAX), is_free.then_some(stored.value), "{key:?}");
        assert!(value_at(ts).is_none_or(|value| value == reader.get(&key, ts).unwrap()), "{key:?}");

        let range = KeyRange::new(key.clone(), self::key(key[6] + 5));
        for reverse in [false, true] {
            let mut rest = range.clone();
            let mut rows = BTreeMap::new();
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
                Step::Offer => _ = fills.pop_front().map(|(watch, segment)| cache.offer(watch, segment, at(now))),
                Step::Prune(number) => cache.prune(&key(*number), at(now)),
                _ => {}
            }
            assert_mirrors(&cache, &Reader::new(&*engine.snapshot()), at(now - 5));
        }
    }
}

#[test]
fn a_segment_follows_writes_and_a_full_cache_fills_seldom() {
    let engine = MemoryEngine::new();
    let mut cache = RowCache::new(RowCacheLimits { memory_bytes: 1 << 20, rows: 4 });
    let (watch, gap) = cache.watch(key(1));
    cache.offer(watch, Segment::read(&*engine.snapshot(), &gap, 4).unwrap(), Timestamp::ZERO);
    cache.written(&ops(&Step::Version(2, WriteKind::Put), 7));
    assert_eq!(cache.latest(&key(2)).unwrap().value.unwrap(), 7_u64.to_be_bytes()[..]);
    assert_eq!((cache.first_missing(&key(0), &key(9)), cache.first_missing(&key(1), &key(9))), (Some(key(0)), None));
    cache.limits.memory_bytes = cache.bytes();
    assert_eq!((0..2 * MISSES_PER_FILL_WHEN_FULL).filter(|_| cache.admits_miss()).count(), 2);
}

#[test]
fn a_segment_that_nobody_reads_is_evicted_only_inside_the_range() {
    let mut cache = RowCache::new(RowCacheLimits { memory_bytes: 1 << 20, rows: 4 });
    let (watch, gap) = cache.watch(key(1));
    cache.offer(watch, Segment::read(&*MemoryEngine::new().snapshot(), &gap, 4).unwrap(), Timestamp::ZERO);
    let inside = KeyRange::new(key(0), key(2));
    let outside = KeyRange::new(key(0), key(1));
    for _ in 0..3 {
        cache.evict_unread(&inside);
        assert_eq!(cache.value_at(&key(2), at(1)), Some(None), "a new or read segment stays");
    }
    for range in [&outside, &outside, &inside] {
        cache.evict_unread(range);
    }
    assert_eq!(cache.segments.len(), 1);
    cache.evict_unread(&inside);
    assert_eq!((cache.segments.len(), cache.bytes()), (0, 0));
}

#[test]
fn finished_jobs_shrink_to_one_segment_that_older_reads_do_not_use() {
    let engine = MemoryEngine::new();
    let last = KEYS - 1;
    let mut cache = RowCache::new(RowCacheLimits { memory_bytes: 1 << 20, rows: 4 });
    let jobs = (0..KEYS).flat_map(|number| ops(&Step::Version(number, WriteKind::Put), 2));
    let finished = (0..last).flat_map(|number| ops(&Step::Version(number, WriteKind::Delete), 5));
    engine.write(WriteBatch { ops: jobs.chain(finished).collect() }).unwrap();

    while let Some(start) = cache.first_missing(&key(0), &key(last)) {
        let (watch, gap) = cache.watch(start);
        cache.offer(watch, Segment::read(&*engine.snapshot(), &gap, 4).unwrap(), at(5));
    }
    assert_eq!(cache.segments.len(), usize::from(KEYS) / 4, "young tombstones stay");

    let queue = KeyRange::new(key(0), Bytes::new());
    let mut keys = Vec::new();
    let mut rest = queue.clone();
    loop {
        let accept = |key: &[u8], _: &[u8]| {
            keys.push(key.to_vec());
            true
        };
        match cache.scan(&mut rest, at(9), false, accept) {
            ScanStop::Tombstones(key) => cache.prune(&key, at(9)),
            ScanStop::Border => {}
            stop => break assert_eq!(stop, ScanStop::End),
        }
    }
    assert_eq!((keys, cache.segments.len()), (vec![key(last).to_vec()], 1));

    assert_eq!(cache.scan(&mut queue.clone(), at(4), false, |_, _| true), ScanStop::Gap);
    let all = KeyRange::default();
    assert_eq!(cache.scan(&mut all.clone(), at(9), false, |_, _| true), ScanStop::Gap);
    assert_eq!(
        cache.end_of_gap(&all, at(9), false),
        Some(key(0)),
        "a scan leaves the row store before the finished jobs"
    );
    assert_eq!(cache.end_of_gap(&all, at(9), true), Some(key(last - 1)));
    assert_eq!((cache.end_of_gap(&all, at(4), false), cache.end_of_gap(&queue, at(9), false)), (None, None));
}
