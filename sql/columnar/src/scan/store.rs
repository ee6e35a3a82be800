//! The part of a columnar scan that runs on a store. It implements the [`StoreScan`] trait of `kv`.
//!
//! The store decodes each page of scanned rows into one Arrow batch, with the columns that the request's [`ScanSpec`]
//! names. If the query runs on the same node, it gets the batch directly. Otherwise the store applies the pushed-down
//! operators ([`Fragment`]) and sends an Arrow IPC stream.
//!
//! The store caches the batches as column blocks (`kv::blocks`). A block has every column that any scan has requested.

use std::{
    num::NonZeroUsize,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use arrow::{
    array::RecordBatch,
    compute::concat_batches,
    error::ArrowError,
    ipc::{reader::StreamReader, writer::StreamWriter},
};
use bytes::Bytes;
use kv::{ScanChunk, ScanSink, StoreScan};
use lru::LruCache;
use parking_lot::Mutex;
use prost::Message;
use proto::wire::Interval;

use table::{
    codec::row::StoredValue,
    read::{
        rows::{RowBuilder, RowShape},
        scan_spec::ScanSpec,
    },
};

use super::{fragment::Fragment, intervals};

/// The number of decoded scan specs that a store caches: one per table and column set in concurrent use.
const CACHED_SPECS: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

type DecodedSpec = (Arc<ScanSpec>, Arc<RowShape>);

/// Decodes rows of tables into Arrow batches.
pub struct RowScan {
    specs: Mutex<LruCache<Bytes, DecodedSpec>>,
    fragments: Mutex<LruCache<Bytes, Arc<Fragment>>>,
}

impl Default for RowScan {
    fn default() -> Self {
        RowScan { specs: Mutex::new(LruCache::new(CACHED_SPECS)), fragments: Mutex::new(LruCache::new(CACHED_SPECS)) }
    }
}

impl RowScan {
    fn decode_spec(&self, spec: &Bytes) -> Result<DecodedSpec, String> {
        if let Some(shape) = self.specs.lock().get(spec) {
            return Ok(shape.clone());
        }
        let message = ScanSpec::decode(spec.clone()).map_err(|error| format!("a bad scan spec: {error}"))?;
        let decoded = (Arc::new(message.clone()), Arc::new(message.shape()?));
        self.specs.lock().put(spec.clone(), decoded.clone());
        Ok(decoded)
    }

    fn compile_fragment(&self, fragment: &Bytes, page: &RecordBatch) -> Option<Arc<Fragment>> {
        if let Some(cached) =
            self.fragments.lock().get(fragment).filter(|candidate| candidate.schema == *page.schema_ref())
        {
            return Some(Arc::clone(cached));
        }
        // Copy the bytes, or the cache would pin the larger request buffer that they are a slice of.
        let compiled = Arc::new(Fragment::decode(Bytes::copy_from_slice(fragment), page.schema())?);
        self.fragments.lock().put(compiled.encoded.clone(), Arc::clone(&compiled));
        Some(compiled)
    }

    /// Runs the pushed-down operators `fragment` on a batch of scanned rows. Returns `None` if the batch should be sent
    /// unchanged: there are no valid operators, they failed, or they did not reduce the row count.
    fn run_fragment(&self, page: &RecordBatch, fragment: &Bytes) -> Option<RecordBatch> {
        if fragment.is_empty() {
            return None;
        }
        // Catch panics: DataFusion's kernels assume well-typed expressions, but the fragment comes from the network.
        let result = catch_unwind(AssertUnwindSafe(|| self.compile_fragment(fragment, page)?.run(page).ok()));
        result.ok()?.filter(|result| result.num_rows() < page.num_rows())
    }
}

fn batch_of(chunk: &ScanChunk) -> Result<&RecordBatch, &'static str> {
    chunk.downcast_ref().ok_or("a scan's chunk is no Arrow batch")
}

impl StoreScan for RowScan {
    fn start(&self, spec: &Bytes) -> Result<Box<dyn ScanSink>, String> {
        Ok(Box::new(BatchSink { builder: self.decode_spec(spec)?.1.builder() }))
    }

    fn widen(&self, held_spec: &Bytes, wanted_spec: &Bytes) -> Result<Option<Bytes>, String> {
        let (old, new) = (self.decode_spec(held_spec)?.0, self.decode_spec(wanted_spec)?.0);
        if !old.has_same_table(&new) {
            return Ok(Some(wanted_spec.clone()));
        }
        let missing = Vec::from_iter(new.wanted.iter().copied().filter(|at| !old.wanted.contains(at)));
        Ok((!missing.is_empty()).then(|| {
            let mut wider = ScanSpec::clone(&old);
            wider.wanted.extend(missing);
            wider.encode_to_vec().into()
        }))
    }

    fn project(&self, chunk: &ScanChunk, held_spec: &Bytes, wanted_spec: &Bytes) -> Result<ScanChunk, String> {
        let (held_spec, wanted_spec) = (self.decode_spec(held_spec)?.0, self.decode_spec(wanted_spec)?.0);
        let place = |at: &u32| {
            held_spec.wanted.iter().position(|candidate| candidate == at).ok_or("a column block lacks a column")
        };
        let places = wanted_spec.wanted.iter().map(place).collect::<Result<Vec<_>, _>>()?;
        Ok(Arc::new(batch_of(chunk)?.project(&places).map_err(|error| error.to_string())?))
    }

    fn splice(&self, chunks: &[ScanChunk], slices: &[(usize, Range<usize>)]) -> Result<ScanChunk, String> {
        let batches = chunks.iter().map(batch_of).collect::<Result<Vec<_>, _>>()?;
        let mut parts = Vec::from_iter(slices.iter().map(|(at, rows)| batches[*at].slice(rows.start, rows.len())));
        // Add an empty slice to force a copy. Arrow would return a single slice as is, sharing the original buffers,
        // and memory accounting would then charge for the whole original batch.
        parts.push(batches[0].slice(0, 0));
        Ok(Arc::new(concat_batches(batches[0].schema_ref(), &parts).map_err(|error| error.to_string())?))
    }

    fn statistics(&self, chunk: &ScanChunk, spec: &Bytes) -> Result<Vec<Interval>, String> {
        let (spec, batch) = (self.decode_spec(spec)?.0, batch_of(chunk)?);
        let columns = spec.wanted_ids().zip(batch.columns());
        Ok(columns.filter_map(|(id, values)| intervals::of_column(id, values)).collect())
    }

    fn bytes(&self, chunk: &ScanChunk) -> usize {
        batch_of(chunk).map_or(0, RecordBatch::get_array_memory_size)
    }

    fn encode(&self, chunk: &ScanChunk, fragment: &Bytes) -> Result<Bytes, String> {
        let page = batch_of(chunk)?;
        to_ipc(self.run_fragment(page, fragment).as_ref().unwrap_or(page)).map_err(|error| error.to_string())
    }

    fn decode(&self, bytes: Bytes) -> Result<ScanChunk, String> {
        Ok(Arc::new(from_ipc(&bytes).map_err(|error| error.to_string())?))
    }
}

/// A batch as an Arrow IPC stream.
pub(crate) fn to_ipc(batch: &RecordBatch) -> Result<Bytes, ArrowError> {
    let mut writer =
        StreamWriter::try_new(Vec::with_capacity(batch.get_array_memory_size().min(1 << 20)), batch.schema_ref())?;
    writer.write(batch)?;
    Ok(writer.into_inner()?.into())
}

/// The first batch of an Arrow IPC stream.
pub(crate) fn from_ipc(bytes: &[u8]) -> Result<RecordBatch, ArrowError> {
    StreamReader::try_new(bytes, None)?.next().ok_or_else(|| ArrowError::IpcError("the stream has no batch".into()))?
}

struct BatchSink {
    builder: RowBuilder,
}

impl ScanSink for BatchSink {
    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        self.builder.push(key, StoredValue::Lent(value)).map_err(|error| error.to_string())
    }
    fn finish(self: Box<Self>) -> Result<ScanChunk, String> {
        Ok(Arc::new(self.builder.finish().map_err(|error| error.to_string())?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::{
        ColumnDescriptor, TableDescriptor,
        types::{Datum, PgType},
    };
    use table::codec::TableCodec;

    fn table() -> TableDescriptor {
        let column = |id: u32, name: &str, pg_type: PgType| ColumnDescriptor {
            nullable: id > 1,
            ..ColumnDescriptor::new(id, name, pg_type.plain())
        };
        TableDescriptor::new(100, "t", vec![column(1, "k", PgType::Int4), column(2, "v", PgType::Text)], vec![0])
    }

    #[test]
    fn rows_become_batches_here_and_over_the_wire() {
        let (table, scan) = (table(), RowScan::default());
        let codec = TableCodec::new(&table);
        let mut sink = scan.start(&ScanSpec::encode(&table, &[1])).unwrap();
        for (key, text) in [(1, Datum::text("one")), (2, Datum::Null)] {
            let row = [Datum::Int4(key), text];
            sink.push(&codec.key(&row).unwrap(), &codec.value(&row).unwrap()).unwrap();
        }
        let chunk = sink.finish().unwrap();
        let sent = scan.decode(scan.encode(&chunk, &Bytes::new()).unwrap()).unwrap();
        let batch = chunk.downcast_ref::<RecordBatch>().unwrap();
        assert_eq!(sent.downcast_ref::<RecordBatch>().unwrap(), batch);
        assert_eq!((batch.num_rows(), batch.num_columns()), (2, 1));
        assert!(batch.column(0).is_null(1));
    }

    #[test]
    fn bad_specs_are_refused() {
        let scan = RowScan::default();
        assert!(scan.start(&Bytes::from_static(b"\xff\xff")).is_err());
        assert!(scan.start(&ScanSpec::encode(&table(), &[7])).is_err());
        assert!(scan.decode(Bytes::from_static(b"nonsense")).is_err());
    }
}
