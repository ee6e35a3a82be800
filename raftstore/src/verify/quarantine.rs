//! The key ranges in which this store is known to differ from other replicas. It answers no read of them.
//!
//! The store's users get engine snapshots that fail at those keys, as at a damaged block. So the leadership moves to
//! another replica, and the reader gets an error only if all fail. No Raft snapshot is built of such a range.
//! The store still votes and applies, and keeps its data: the others may be the wrong ones.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::{Cf, KeyRange, wire};

use crate::{
    engine::{Cursor, Engine, EngineError, Snapshot, WriteBatch, WriteOp, run::RunIndex},
    keys::QUARANTINE_KEY,
    repair::subtract_range,
};

/// The quarantined ranges of one store.
#[derive(Default)]
pub(crate) struct Quarantine {
    /// Whether there are any ranges. It spares each read the lock.
    is_active: AtomicBool,
    ranges: Mutex<Arc<[KeyRange]>>,
}

impl Quarantine {
    /// Reads the ranges that an earlier process has stored.
    pub(crate) fn load(&self, engine: &dyn Engine) -> Result<(), EngineError> {
        let bytes = engine.snapshot().get(Cf::Meta, QUARANTINE_KEY)?.unwrap_or_default();
        let record = wire::Quarantine::decode(bytes).map_err(|e| EngineError::Corrupt(format!("quarantine: {e}")))?;

        let mut ranges = self.ranges.lock();
        *ranges = record.ranges.into_iter().map(KeyRange::from).collect();
        self.is_active.store(!ranges.is_empty(), Ordering::SeqCst);
        Ok(())
    }

    /// Durably makes `ranges` the only quarantined ones within `scope`. Returns whether that is a change.
    pub(crate) fn replace(
        &self,
        engine: &dyn Engine,
        scope: &KeyRange,
        ranges: &[KeyRange],
    ) -> Result<bool, EngineError> {
        let mut current = self.ranges.lock();
        let mut next = current.to_vec();
        subtract_range(&mut next, scope);
        next.extend(ranges.iter().filter_map(|range| range.intersect(scope)));
        next.sort_by(|a, b| a.start.cmp(&b.start));
        if *next == **current {
            return Ok(false);
        }

        let record = wire::Quarantine { scope: None, ranges: next.iter().map(Into::into).collect() };
        self.is_active.store(!next.is_empty(), Ordering::SeqCst);
        *current = next.into();
        // Rows and blocks that were cached from the differing records must not outlive them.
        engine.observer().after_snapshot_ingest(scope);

        let put = WriteOp::Put(Cf::Meta, Bytes::from_static(QUARANTINE_KEY), record.encode_to_vec().into());
        engine.write(WriteBatch { ops: vec![put] })?;
        drop(current);
        engine.sync()?;
        Ok(true)
    }

    pub(crate) fn ranges(&self) -> Arc<[KeyRange]> {
        self.ranges.lock().clone()
    }

    /// Returns whether some keys of `range` are quarantined.
    pub(crate) fn overlaps(&self, range: &KeyRange) -> bool {
        self.is_active.load(Ordering::SeqCst) && self.ranges.lock().iter().any(|own| own.intersect(range).is_some())
    }

    /// Returns `snapshot`, changed so that it fails each read of a quarantined key.
    pub(crate) fn guard(&self, snapshot: Arc<dyn Snapshot>) -> Arc<dyn Snapshot> {
        if !self.is_active.load(Ordering::SeqCst) {
            return snapshot;
        }
        Arc::new(GuardedSnapshot { snapshot, ranges: self.ranges() })
    }
}

/// Fails if a quarantined range has a key from `first` up to and including `last`. `None` is no limit.
fn check_span(ranges: &[KeyRange], first: &[u8], last: Option<&[u8]>) -> Result<(), EngineError> {
    let overlaps = |range: &KeyRange| {
        (range.end.is_empty() || first < &range.end[..]) && last.is_none_or(|last| &range.start[..] <= last)
    };
    if ranges.iter().any(overlaps) {
        let reason = "the replicas differ at these keys; `flaredb ctl region verify --all` names them";
        return Err(EngineError::Corrupt(reason.into()));
    }
    Ok(())
}

struct GuardedSnapshot {
    snapshot: Arc<dyn Snapshot>,
    ranges: Arc<[KeyRange]>,
}

impl GuardedSnapshot {
    fn guard<'a>(&'a self, cursor: Box<dyn Cursor + 'a>, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        let bounds = KeyRange::new(Bytes::copy_from_slice(lower), Bytes::copy_from_slice(upper));
        let ranges = Vec::from_iter(self.ranges.iter().filter_map(|range| range.intersect(&bounds)));
        if ranges.is_empty() { cursor } else { Box::new(GuardedCursor { cursor, ranges }) }
    }
}

impl Snapshot for GuardedSnapshot {
    fn runs(&self) -> &RunIndex {
        self.snapshot.runs()
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if cf != Cf::Meta {
            check_span(&self.ranges, key, Some(key))?;
        }
        self.snapshot.get(cf, key)
    }

    fn cursor<'a>(&'a self, cf: Cf, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        let cursor = self.snapshot.cursor(cf, lower, upper);
        if cf == Cf::Meta { cursor } else { self.guard(cursor, lower, upper) }
    }

    fn group_cursor<'a>(&'a self, lower: &[u8], upper: &[u8]) -> Box<dyn Cursor + 'a> {
        self.guard(self.snapshot.group_cursor(lower, upper), lower, upper)
    }
}

/// Fails each move that ends in a quarantined range or passes over one, because the replica may lack a record there.
struct GuardedCursor<'a> {
    cursor: Box<dyn Cursor + 'a>,
    /// The quarantined ranges within the cursor's bounds.
    ranges: Vec<KeyRange>,
}

impl GuardedCursor<'_> {
    fn check_forward(&self, from: &[u8], is_valid: bool) -> Result<bool, EngineError> {
        check_span(&self.ranges, from, is_valid.then(|| self.cursor.key()))?;
        Ok(is_valid)
    }

    fn check_backward(&self, from: Option<&[u8]>, is_valid: bool) -> Result<bool, EngineError> {
        check_span(&self.ranges, if is_valid { self.cursor.key() } else { &[] }, from)?;
        Ok(is_valid)
    }
}

impl Cursor for GuardedCursor<'_> {
    fn seek(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let is_valid = self.cursor.seek(key)?;
        self.check_forward(key, is_valid)
    }

    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool, EngineError> {
        let is_valid = self.cursor.seek_for_prev(key)?;
        self.check_backward(Some(key), is_valid)
    }

    fn seek_to_first(&mut self) -> Result<bool, EngineError> {
        let is_valid = self.cursor.seek_to_first()?;
        self.check_forward(&[], is_valid)
    }

    fn seek_to_last(&mut self) -> Result<bool, EngineError> {
        let is_valid = self.cursor.seek_to_last()?;
        self.check_backward(None, is_valid)
    }

    fn next(&mut self) -> Result<bool, EngineError> {
        let from = self.cursor.key().to_vec();
        let is_valid = self.cursor.next()?;
        self.check_forward(&from, is_valid)
    }

    fn prev(&mut self) -> Result<bool, EngineError> {
        let from = self.cursor.key().to_vec();
        let is_valid = self.cursor.prev()?;
        self.check_backward(Some(&from), is_valid)
    }

    fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn value(&self) -> &[u8] {
        self.cursor.value()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::memory::MemoryEngine;

    #[test]
    fn no_read_touches_or_skips_a_quarantined_range_until_it_is_released() {
        let engine = MemoryEngine::new();
        let put = |key: &'static str| WriteOp::Put(Cf::Data, key.into(), "value".into());
        engine.write(WriteBatch { ops: ["a", "b", "x", "y"].map(put).into() }).unwrap();
        Quarantine::default().replace(&engine, &KeyRange::default(), &[KeyRange::new("m", "n")]).unwrap();

        let restarted = Quarantine::default();
        restarted.load(&engine).unwrap();
        let snapshot = restarted.guard(engine.snapshot());
        assert!(snapshot.get(Cf::Data, b"m").is_err());
        assert_eq!(snapshot.get(Cf::Data, b"n"), Ok(None));

        let mut cursor = snapshot.cursor(Cf::Data, b"", b"");
        assert_eq!([cursor.seek_to_first(), cursor.next()], [Ok(true), Ok(true)]);
        assert!(cursor.next().is_err());
        assert_eq!([cursor.seek_to_last(), cursor.prev()], [Ok(true), Ok(true)]);
        assert!(cursor.prev().is_err());
        assert_eq!(snapshot.cursor(Cf::Data, b"c", b"m").seek_to_first(), Ok(false));
        assert!(snapshot.cursor(Cf::Data, b"c", b"w").seek_to_first().is_err());

        restarted.replace(&engine, &KeyRange::new("k", ""), &[]).unwrap();
        assert_eq!(restarted.guard(engine.snapshot()).get(Cf::Data, b"m"), Ok(None));
    }
}
