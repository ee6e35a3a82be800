//! The delta layer of a column block: the rows that were written after the block was built.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use proto::{KeyRange, Timestamp, wire::LockRecord};

use super::{BlockLimits, BlockRead, MAX_BLOCK_BYTES};
use crate::{
    ScanChunk,
    storage::mvcc::{BypassedLocks, MvccError, Reader},
};

/// The values that one scan has seen for the keys that changed after a block was built. They replace the block's rows.
/// Immutable. The cache keeps each block's latest layer, so that a written row is read from the engine only once.
#[derive(Default)]
pub struct DeltaLayer {
    pub(super) rows: BTreeMap<Bytes, DeltaRow>,
    /// The rows that have a value, in key order, with the block's columns. `None` in the default layer.
    pub(super) columns: Option<ScanChunk>,
    /// The keys that had a lock or a version above the scan's timestamp. Their rows are valid for that scan only.
    pub(super) locked_or_newer_keys: Vec<Bytes>,
    /// The greatest `commit_ts` of `rows`.
    pub(super) max_commit_ts: Timestamp,
    /// The layer's memory use, in bytes.
    pub(super) bytes: usize,
    /// The rows of the block's whole range, in key order. The first scan computes them.
    pub(super) merged_row_order: OnceLock<Vec<RowSlice>>,
}

/// Consecutive rows of a page: their source (0 for the block, 1 for its delta layer), and their positions in it.
pub(super) type RowSlice = (usize, Range<usize>);

/// The state of one key in a [`DeltaLayer`].
#[derive(Clone)]
pub(super) struct DeltaRow {
    /// `None` if the key has no row.
    pub(super) value: Option<Bytes>,
    /// The timestamp of the key's newest version; zero if the key has none or is unsettled.
    commit_ts: Timestamp,
}

/// The result of [`DeltaLayer::refresh`].
pub enum DeltaRead {
    /// The layer that the scan must use.
    Layer(Arc<DeltaLayer>),
    /// The first lock that blocks the scan.
    Locked(LockRecord),
    /// The changed rows are too large for one page of scan results.
    TooLarge,
}

impl DeltaLayer {
    /// Returns the layer that `read` sees in the key range `part` of a block with the columns `spec`. That is this
    /// layer if it is still valid. Otherwise two sets of keys are read from the engine: `outdated_keys`, which must lie
    /// in `part`, and those whose row in this layer is too new for `read`.
    pub fn refresh(
        self: &Arc<Self>,
        read: &BlockRead<'_>,
        (part, spec): (&KeyRange, &Bytes),
        mut outdated_keys: Vec<Bytes>,
        bypassed_locks: &BypassedLocks,
    ) -> Result<DeltaRead, MvccError> {
        if outdated_keys.is_empty() && !self.is_newer_than(read.ts) {
            return Ok(DeltaRead::Layer(Arc::clone(self)));
        }

        let mut layer = DeltaLayer { rows: self.rows.clone(), ..DeltaLayer::default() };
        layer.rows.retain(|key, _| part.contains(key));
        outdated_keys.extend(layer.rows.iter().filter(|(_, row)| row.commit_ts > read.ts).map(|(key, _)| key.clone()));
        outdated_keys.sort();
        outdated_keys.dedup();

        let reader = Reader::for_keys(read.snapshot, &outdated_keys);
        let mut bytes_read = 0;
        for key in outdated_keys {
            // A key is settled if it has no lock and the scan sees its newest version. Only then can later scans use
            // the row.
            let is_locked = reader.lock(&key)?.is_some();
            let newest = if is_locked { None } else { Some(reader.newest_value(&key)?) };
            let row = match newest {
                Some((commit_ts, value)) if commit_ts <= read.ts => DeltaRow { value, commit_ts },
                _ => match reader.read(&key, read.ts, bypassed_locks)? {
                    Ok(value) => {
                        layer.locked_or_newer_keys.push(key.clone());
                        DeltaRow { value, commit_ts: Timestamp::ZERO }
                    }
                    Err(lock) => return Ok(DeltaRead::Locked(lock)),
                },
            };

            // The changed rows must fit into one page of scan results.
            bytes_read += row.value.as_ref().map_or(0, Bytes::len);
            if bytes_read > MAX_BLOCK_BYTES {
                return Ok(DeltaRead::TooLarge);
            }
            layer.rows.insert(key, row);
        }

        layer.rebuild_columns_from_rows(read, spec).map_err(MvccError::Pushdown)?;
        Ok(DeltaRead::Layer(Arc::new(layer)))
    }

    /// Computes `columns`, `max_commit_ts` and `bytes` from `rows`.
    fn rebuild_columns_from_rows(&mut self, read: &BlockRead<'_>, spec: &Bytes) -> Result<(), String> {
        let mut sink = read.scan.start(spec)?;
        for (key, row) in &self.rows {
            if let Some(value) = &row.value {
                sink.push(key, value)?;
            }
            self.max_commit_ts = self.max_commit_ts.max(row.commit_ts);
            self.bytes +=
                size_of::<(Bytes, DeltaRow, [RowSlice; 2])>() + key.len() + row.value.as_ref().map_or(0, Bytes::len);
        }

        let columns = sink.finish()?;
        self.bytes += read.scan.bytes(&columns);
        self.columns = Some(columns);
        Ok(())
    }

    /// Returns whether the layer has a row that was committed above `ts`.
    pub fn is_newer_than(&self, ts: Timestamp) -> bool {
        self.max_commit_ts > ts
    }

    /// Returns whether the layer has grown enough to be merged into its block. Unsettled keys do not count, because a
    /// merge would leave them outdated.
    pub fn needs_merge(&self, limits: BlockLimits) -> bool {
        let valid_rows = self.rows.len() - self.locked_or_newer_keys.len();
        valid_rows > limits.max_delta_rows() || (valid_rows > 0 && self.bytes > MAX_BLOCK_BYTES / 4)
    }
}

#[cfg(test)]
mod tests {
    use proto::{Batch, Cf, wire::Interval};
    use raftstore::engine::{Engine, memory::MemoryEngine};

    use super::*;
    use crate::{
        ScanSink, StoreScan, local,
        storage::{
            codec,
            mvcc::{WriteKind, version},
        },
    };

    /// A pushed-down scan without columns.
    struct EmptyScan;

    impl ScanSink for EmptyScan {
        fn push(&mut self, _: &[u8], _: &[u8]) -> Result<(), String> {
            Ok(())
        }
        fn finish(self: Box<Self>) -> Result<ScanChunk, String> {
            Ok(Arc::new(()))
        }
    }

    impl StoreScan for EmptyScan {
        fn start(&self, _: &Bytes) -> Result<Box<dyn ScanSink>, String> {
            Ok(Box::new(EmptyScan))
        }
        fn bytes(&self, _: &ScanChunk) -> usize {
            0
        }
        fn widen(&self, _: &Bytes, _: &Bytes) -> Result<Option<Bytes>, String> {
            unreachable!()
        }
        fn project(&self, _: &ScanChunk, _: &Bytes, _: &Bytes) -> Result<ScanChunk, String> {
            unreachable!()
        }
        fn splice(&self, _: &[ScanChunk], _: &[(usize, Range<usize>)]) -> Result<ScanChunk, String> {
            unreachable!()
        }
        fn compress(&self, _: &ScanChunk) -> Result<ScanChunk, String> {
            unreachable!()
        }
        fn statistics(&self, _: &ScanChunk, _: &Bytes) -> Result<Vec<Interval>, String> {
            unreachable!()
        }
        fn encode(&self, _: &ScanChunk) -> Result<Bytes, String> {
            unreachable!()
        }
        fn decode(&self, _: Bytes) -> Result<ScanChunk, String> {
            unreachable!()
        }
    }

    /// Refreshes `layer` at `ts` from an engine that has only `versions`. A version's value is its timestamp.
    fn refresh(
        layer: &Arc<DeltaLayer>,
        versions: &[(&str, u8)],
        outdated: &[&'static str],
        ts: u64,
    ) -> Arc<DeltaLayer> {
        let engine = MemoryEngine::new();
        let mut batch = Batch::default();
        for &(key, commit_ts) in versions {
            let record = version::record(WriteKind::Put, Timestamp(1), &[commit_ts]);
            batch.put(Cf::Data, codec::versioned(key.as_bytes(), Timestamp(commit_ts.into())), record);
        }
        local::apply_batch(&engine, batch).unwrap();

        let read = BlockRead { snapshot: &*engine.snapshot(), scan: &EmptyScan, ts: Timestamp(ts) };
        let outdated_keys = outdated.iter().copied().map(Bytes::from).collect();
        match layer.refresh(&read, (&KeyRange::default(), &Bytes::new()), outdated_keys, &BypassedLocks::default()) {
            Ok(DeltaRead::Layer(layer)) => layer,
            _ => panic!("no key is locked"),
        }
    }

    fn values(layer: &DeltaLayer) -> Vec<Option<u8>> {
        layer.rows.values().map(|row| row.value.as_ref().map(|value| value[0])).collect()
    }

    #[test]
    fn a_written_row_is_read_once_except_by_older_scans() {
        let first = refresh(&Arc::default(), &[("a", 10), ("b", 20)], &["a", "b"], 25);
        let second = refresh(&first, &[("c", 30)], &["c"], 35);
        assert_eq!(values(&second), [Some(10), Some(20), Some(30)]);
        assert!(second.locked_or_newer_keys.is_empty() && Arc::ptr_eq(&second, &refresh(&second, &[], &[], 30)));

        let older = refresh(&second, &[("b", 5), ("b", 20), ("c", 30)], &[], 15);
        assert_eq!(values(&older), [Some(10), Some(5), None]);
        assert_eq!(older.locked_or_newer_keys, ["b", "c"]);
        let limits = BlockLimits { rows: 8, ..BlockLimits::default() };
        assert!(second.needs_merge(limits) && !older.needs_merge(limits));
    }
}
