//! One column block: built from a snapshot, and read with newer versions laid over it.

use std::ops::Range;

use bytes::Bytes;
use proto::{KeyRange, Timestamp, wire::LockRecord};
use raftstore::engine::Snapshot;

use super::BlockLimits;
use crate::{
    ScanChunk, StoreScan,
    mvcc::{Fault, Reader, Seen},
    run::shared_len,
};

/// Bytes of stored rows after which a block ends. Its columns have to fit into a message.
const ROW_BYTES: usize = 4 << 20;

/// The rows of a key range at one timestamp. Never changes.
pub struct Block {
    /// All keys of the range were looked at.
    pub range: KeyRange,
    /// Reads at this timestamp or later may use the block.
    pub ts: Timestamp,
    /// The push-down that the columns answer.
    pub spec: Bytes,
    /// Memory, in bytes.
    pub bytes: usize,
    keys: Keys,
    columns: ScanChunk,
}

/// What a read of blocks works with.
pub struct Read<'a> {
    /// The row store.
    pub snapshot: &'a dyn Snapshot,
    /// The store-side half of scans.
    pub scan: &'a dyn StoreScan,
    /// The read's timestamp.
    pub ts: Timestamp,
}

/// Changed keys in key order, with their values; `None` for a key without a row.
pub struct Layer(Vec<(Bytes, Option<Bytes>)>);

/// Sorted keys, without the prefix that all keys of their range share.
struct Keys {
    shared: usize,
    suffixes: Vec<u8>,
    ends: Vec<u32>,
}

/// Consecutive rows of a block with a layer over it.
enum Piece<'a> {
    Kept(Range<usize>),
    Newer(&'a [u8], &'a [u8]),
}

impl Keys {
    fn new(shared: usize) -> Keys {
        Keys { shared, suffixes: Vec::new(), ends: Vec::new() }
    }
    fn push_suffix(&mut self, suffix: &[u8]) {
        self.suffixes.extend_from_slice(suffix);
        self.ends.push(self.suffixes.len() as u32);
    }
    fn push(&mut self, key: &[u8]) {
        self.push_suffix(&key[self.shared..]);
    }
    fn suffix(&self, at: usize) -> &[u8] {
        &self.suffixes[at.checked_sub(1).map_or(0, |before| self.ends[before] as usize)..self.ends[at] as usize]
    }
    /// The row of a key of the range; an empty range at the key's place when there is none.
    fn find(&self, key: &[u8]) -> Range<usize> {
        let (mut low, mut high) = (0, self.ends.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.suffix(middle).cmp(&key[self.shared..]) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return middle..middle + 1,
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        low..low
    }
}

impl Layer {
    /// Reads `keys` from the row store, or returns the first lock in the way. `None`: the values are too large for one page.
    pub fn read(read: &Read<'_>, keys: &[Bytes], seen: &Seen) -> Result<Result<Option<Layer>, LockRecord>, Fault> {
        let reader = Reader::for_keys(read.snapshot, keys);
        let (mut rows, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        for key in keys {
            let value = match reader.read(key, read.ts, seen)? {
                Ok(value) => value,
                Err(lock) => return Ok(Err(lock)),
            };
            bytes += value.as_ref().map_or(0, Bytes::len);
            if bytes > ROW_BYTES {
                return Ok(Ok(None));
            }
            rows.push((key.clone(), value));
        }
        Ok(Ok(Some(Layer(rows))))
    }
}

impl Block {
    /// Builds the block at the start of `range`, and finds its changed keys. `None`: too many keys are changed.
    pub fn build(
        read: &Read<'_>,
        range: &KeyRange,
        spec: Bytes,
        limits: BlockLimits,
    ) -> Result<Option<(Block, Vec<Bytes>)>, Fault> {
        let mut sink = read.scan.start(&spec).map_err(Fault::Pushdown)?;
        let (mut keys, mut bytes) = (Keys::new(shared_len(&range.start, &range.end)), 0);
        let walked = Reader::new(read.snapshot).committed(range, read.ts, limits.most_changed(), |key, value| {
            sink.push(key, value).map_err(Fault::Pushdown)?;
            keys.push(key);
            bytes += key.len() + value.len();
            Ok(keys.ends.len() < limits.rows && bytes < ROW_BYTES)
        })?;
        let Some(walked) = walked else { return Ok(None) };
        let columns = sink.finish().map_err(Fault::Pushdown)?;
        Ok(Some((Block::new(read, walked.range, walked.newest_ts, spec, keys, columns), walked.changed)))
    }

    fn new(read: &Read<'_>, range: KeyRange, ts: Timestamp, spec: Bytes, mut keys: Keys, columns: ScanChunk) -> Block {
        keys.suffixes.shrink_to_fit();
        keys.ends.shrink_to_fit();
        // The request's bytes may be views of a large buffer.
        let (range, spec) = (KeyRange::new(range.start.to_vec(), range.end.to_vec()), Bytes::from(spec.to_vec()));
        let bytes = read.scan.bytes(&columns) + keys.suffixes.len() + size_of_val(&keys.ends[..]) + spec.len();
        Block { range, ts, spec, bytes, keys, columns }
    }

    /// The block is neither too small to pay, nor has it grown too large by folding.
    pub(super) fn is_worth_keeping(&self, limits: BlockLimits) -> bool {
        let rows = self.keys.ends.len();
        (limits.least_rows()..=2 * limits.rows).contains(&rows) && self.bytes <= 4 * ROW_BYTES
    }

    /// The rows of `part` as `spec` wants them, and their number. `layer` has all changed keys of `part`.
    pub fn page(
        &self,
        read: &Read<'_>,
        part: &KeyRange,
        spec: &Bytes,
        layer: &Layer,
    ) -> Result<(ScanChunk, u64), Fault> {
        self.assemble(read.scan, spec, &self.pieces(part, layer)).map_err(Fault::Pushdown)
    }

    /// The block at the read's timestamp, and the keys that stay changed. `layer` has all changed keys.
    pub fn fold(&self, read: &Read<'_>, layer: &Layer) -> Result<(Block, Vec<Bytes>), Fault> {
        let reader = Reader::new(read.snapshot);
        let mut changed = Vec::new();
        for (key, _) in &layer.0 {
            // The layer may hold the reader's own writes. Those have locks, so no other reader takes them from the block.
            if reader.lock(key)?.is_some() || reader.newest(key)?.is_some_and(|newest| newest.commit_ts > read.ts) {
                changed.push(key.clone());
            }
        }
        let (pieces, mut keys) = (self.pieces(&self.range, layer), Keys::new(self.keys.shared));
        for piece in &pieces {
            match piece {
                Piece::Kept(rows) => rows.clone().for_each(|at| keys.push_suffix(self.keys.suffix(at))),
                Piece::Newer(key, _) => keys.push(key),
            }
        }
        let (columns, _) = self.assemble(read.scan, &self.spec, &pieces).map_err(Fault::Pushdown)?;
        Ok((Block::new(read, self.range.clone(), read.ts, self.spec.clone(), keys, columns), changed))
    }

    fn pieces<'a>(&self, part: &KeyRange, layer: &'a Layer) -> Vec<Piece<'a>> {
        let end = if part.end == self.range.end { self.keys.ends.len() } else { self.keys.find(&part.end).start };
        let (mut pieces, mut next) = (Vec::new(), self.keys.find(&part.start).start);
        for (key, value) in &layer.0 {
            let replaced = self.keys.find(key);
            pieces.push(Piece::Kept(next..replaced.start));
            pieces.extend(value.as_ref().map(|value| Piece::Newer(key, value)));
            next = replaced.end;
        }
        pieces.push(Piece::Kept(next..end));
        pieces
    }

    fn assemble(&self, scan: &dyn StoreScan, spec: &Bytes, pieces: &[Piece<'_>]) -> Result<(ScanChunk, u64), String> {
        let kept = scan.project(&self.columns, &self.spec, spec)?;
        if matches!(pieces, [Piece::Kept(rows)] if rows.len() == self.keys.ends.len()) {
            return Ok((kept, self.keys.ends.len() as u64));
        }
        let (mut sink, mut newer, mut slices) = (scan.start(spec)?, 0, Vec::with_capacity(pieces.len()));
        for piece in pieces {
            slices.push(match piece {
                Piece::Kept(rows) => (0, rows.clone()),
                Piece::Newer(key, value) => {
                    sink.push(key, value)?;
                    newer += 1;
                    (1, newer - 1..newer)
                }
            });
        }
        let rows = slices.iter().map(|(_, rows)| rows.len() as u64).sum();
        Ok((scan.splice(&[kept, sink.finish()?], &slices)?, rows))
    }
}
