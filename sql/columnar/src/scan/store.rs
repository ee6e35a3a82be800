//! The part of a columnar scan that runs on a store. It implements the [`StoreScan`] trait of `kv`.
//!
//! The store decodes each page of scanned rows into columns, those that the request's [`ScanSpec`] names. If the scan
//! runs on the same node, it gets the [`Page`] directly. Otherwise the store sends an Arrow IPC stream.
//!
//! The store caches the pages as compressed column blocks (`kv::caches::blocks`). A block has every column that any
//! scan has requested.

use std::{any::Any, num::NonZeroUsize, ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions},
    datatypes::{Field, Schema},
    error::ArrowError,
    ipc::{reader::StreamDecoder, writer::StreamWriter},
};
use bytes::Bytes;
use kv::{EntryKeys, RowTest, ScanChunk, ScanSink, StoreScan};
use lru::LruCache;
use parking_lot::Mutex;
use prost::Message;
use proto::wire::Interval;

use table::{
    codec::row::StoredValue,
    read::{
        full_scan::ColumnPage,
        row_filter::decode_filter,
        rows::{RowBuilder, RowShape},
        scan_spec::ScanSpec,
    },
    write::entry_locks::decode_index_change,
};

use super::{
    page::{Columns, Page, Patch},
    predicate::interval,
};

/// The number of decoded scan specs that a store caches: one per table and column set in concurrent use.
const CACHED_SPECS: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

type DecodedSpec = (Arc<ScanSpec>, Arc<RowShape>);

/// Decodes rows of tables into columns.
pub struct RowScan {
    specs: Mutex<LruCache<Bytes, DecodedSpec>>,
}

impl Default for RowScan {
    fn default() -> Self {
        RowScan { specs: Mutex::new(LruCache::new(CACHED_SPECS)) }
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
}

/// Returns the page that a chunk of [`RowScan`] is.
pub(super) fn page_of(chunk: &ScanChunk) -> Result<&Page, &'static str> {
    let page = chunk.downcast_ref::<Box<dyn ColumnPage>>().map(|page| &**page as &dyn Any);
    page.and_then(|page| page.downcast_ref()).ok_or("a scan's chunk is no page of columns")
}

/// Returns `page` as a chunk, from which [`page_of`] gets it back.
pub(super) fn chunk_of(page: Page) -> ScanChunk {
    Arc::new(Box::new(page) as Box<dyn ColumnPage>)
}

impl ColumnPage for Page {
    fn to_arrays(&self) -> Result<(usize, Vec<ArrayRef>), String> {
        self.decode().map_err(|error| error.to_string())
    }
}

impl StoreScan for RowScan {
    fn start(&self, spec: &Bytes) -> Result<Box<dyn ScanSink>, String> {
        Ok(Box::new(BatchSink { builder: self.decode_spec(spec)?.1.builder() }))
    }

    fn row_test(&self, conditions: &Bytes) -> Option<RowTest> {
        decode_filter(conditions)
    }

    fn entry_keys(&self, index_change: &Bytes) -> Option<EntryKeys> {
        decode_index_change(index_change)
    }

    fn widen(&self, held_spec: &Bytes, wanted_spec: &Bytes) -> Result<Option<Bytes>, String> {
        let old = self.decode_spec(held_spec)?.0;
        let new = self.decode_spec(wanted_spec)?.0;
        if !old.has_same_table(&new) {
            return Ok(Some(wanted_spec.clone()));
        }

        let missing = Vec::from_iter(new.wanted.iter().copied().filter(|at| !old.wanted.contains(at)));
        if missing.is_empty() {
            return Ok(None);
        }

        let mut wider = ScanSpec::clone(&old);
        wider.wanted.extend(missing);
        Ok(Some(wider.encode_to_vec().into()))
    }

    fn project(&self, chunk: &ScanChunk, held_spec: &Bytes, wanted_spec: &Bytes) -> Result<ScanChunk, String> {
        let held_spec = self.decode_spec(held_spec)?.0;
        let wanted_spec = self.decode_spec(wanted_spec)?.0;
        let place = |at: &u32| {
            held_spec.wanted.iter().position(|candidate| candidate == at).ok_or("a column block lacks a column")
        };
        let block = &page_of(chunk)?.block;
        let columns = wanted_spec.wanted.iter().map(|at| Ok(Arc::clone(&block.columns[place(at)?])));
        let columns = columns.collect::<Result<_, &str>>()?;
        Ok(chunk_of(Page { block: Columns { rows: block.rows, columns }, patch: None }))
    }

    fn splice(&self, chunks: &[ScanChunk], slices: &[(usize, Range<usize>)]) -> Result<ScanChunk, String> {
        let [block, newer_rows] = chunks else {
            return Err("a page is spliced from a block and its newer rows".into());
        };
        let patch = Patch { newer_rows: page_of(newer_rows)?.block.clone(), slices: slices.to_vec() };
        Ok(chunk_of(Page { block: page_of(block)?.block.clone(), patch: Some(patch) }))
    }

    fn compress(&self, chunk: &ScanChunk) -> Result<ScanChunk, String> {
        Ok(chunk_of(page_of(chunk)?.compress().map_err(|error| error.to_string())?))
    }

    fn statistics(&self, chunk: &ScanChunk, spec: &Bytes) -> Result<Vec<Interval>, String> {
        let spec = self.decode_spec(spec)?.0;
        let columns = spec.wanted_ids().zip(&page_of(chunk)?.block.columns);
        Ok(columns.filter_map(|(id, column)| Some(interval(id, column.min_max()?))).collect())
    }

    fn bytes(&self, chunk: &ScanChunk) -> usize {
        page_of(chunk).map_or(0, |page| page.block.columns.iter().map(|column| column.bytes()).sum())
    }

    fn encode(&self, chunk: &ScanChunk) -> Result<Bytes, String> {
        let (rows, arrays) = page_of(chunk)?.to_arrays()?;
        let fields = Vec::from_iter(arrays.iter().map(|array| Field::new("", array.data_type().clone(), true)));
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options);
        batch.and_then(|batch| to_ipc(&batch)).map_err(|error| error.to_string())
    }

    fn decode(&self, bytes: Bytes) -> Result<ScanChunk, String> {
        Ok(chunk_of(Page::from(from_ipc(&bytes).map_err(|error| error.to_string())?)))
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
///
/// `StreamReader` would first allocate as much as a damaged length says, up to 2 GiB.
pub(crate) fn from_ipc(bytes: &[u8]) -> Result<RecordBatch, ArrowError> {
    StreamDecoder::new()
        .decode(&mut bytes.into())?
        .ok_or_else(|| ArrowError::IpcError("the stream has no batch".into()))
}

struct BatchSink {
    builder: RowBuilder,
}

impl ScanSink for BatchSink {
    fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        self.builder.push(key, StoredValue::Lent(value)).map_err(|error| error.to_string())
    }
    fn finish(self: Box<Self>) -> Result<ScanChunk, String> {
        Ok(chunk_of(Page::from(self.builder.finish().map_err(|error| error.to_string())?)))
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
        let table = table();
        let scan = RowScan::default();
        let codec = TableCodec::new(&table);

        let mut sink = scan.start(&ScanSpec::encode(&table, &[1])).unwrap();
        for (key, text) in [(1, Datum::text("one")), (2, Datum::Null)] {
            let row = [Datum::Int4(key), text];
            sink.push(&codec.key(&row).unwrap(), &codec.value(&row).unwrap()).unwrap();
        }
        let chunk = sink.finish().unwrap();
        let sent = scan.decode(scan.encode(&scan.compress(&chunk).unwrap()).unwrap()).unwrap();

        let (rows, columns) = page_of(&chunk).unwrap().decode().unwrap();
        assert_eq!(page_of(&sent).unwrap().decode().unwrap().1, columns);
        assert_eq!((rows, columns.len()), (2, 1));
        assert!(columns[0].is_null(1));
    }

    #[test]
    fn bad_specs_are_refused() {
        let scan = RowScan::default();
        assert!(scan.start(&Bytes::from_static(b"\xff\xff")).is_err());
        assert!(scan.start(&ScanSpec::encode(&table(), &[7])).is_err());
        assert!(scan.decode(Bytes::from_static(b"nonsense")).is_err());
    }
}
