//! Hands the library a file's pages, after checking them.
//!
//! The library allocates as much memory as a page claims to need, and a failed allocation ends the process. So a header
//! is checked before its page is decompressed, and the page is charged to a [`PageBudget`] before it is decoded.
//!
//! The library would inflate a gzip page to its end, whatever its header says, and keep two zstd contexts for each column.
//! So those pages are decompressed here.

use std::{
    io::{self, Read},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use parquet::{
    arrow::arrow_reader::RowGroups,
    basic::{Compression, Encoding, Type},
    column::page::{Page, PageIterator, PageMetadata, PageReader},
    errors::ParquetError,
    file::{
        metadata::{ParquetMetaData, RowGroupMetaData},
        properties::ReaderProperties,
        reader::{ChunkReader, Length},
        serialized_reader::SerializedPageReader,
    },
    schema::types::{ColumnDescPtr, ColumnDescriptor},
};

use super::{delta::expansion_bytes, received::FileCursor, thrift::check_page_header};

/// The maximum number of rows in a batch.
pub(super) const BATCH_ROWS: i64 = 1024;
/// The maximum memory for the pages of one batch and their decoded values, in bytes.
const MAX_BATCH_BYTES: u64 = 1 << 30;

/// Counts the memory that the pages of all columns need, in bytes.
#[derive(Default)]
pub(super) struct PageBudget {
    charged: AtomicU64,
    /// The charge for pages that have been read to their end. The current batch still holds their values.
    expired: AtomicU64,
}

impl PageBudget {
    /// Releases the pages that only earlier batches have needed.
    pub fn begin_batch(&self) {
        self.charged.fetch_sub(self.expired.swap(0, Relaxed), Relaxed);
    }

    fn charge(&self, bytes: u64) -> Result<u64, ParquetError> {
        if self.charged.load(Relaxed).saturating_add(bytes) > MAX_BATCH_BYTES {
            let message = format!("the pages of one batch need more than {MAX_BATCH_BYTES} bytes of memory");
            return Err(ParquetError::General(message));
        }
        self.charged.fetch_add(bytes, Relaxed);
        Ok(bytes)
    }
}

/// A file as the library's reader of batches takes it.
#[derive(Clone)]
pub(super) struct CheckedFile {
    pub file: FileCursor,
    pub metadata: Arc<ParquetMetaData>,
    pub budget: Arc<PageBudget>,
}

impl CheckedFile {
    fn open_chunk(&self, group: usize, column: usize) -> Result<Box<dyn PageReader>, ParquetError> {
        let group = self.metadata.row_group(group);
        let chunk = group.column(column);
        let rows = usize::try_from(group.num_rows())?;
        // Some writers give the position 0 for a dictionary that does not exist.
        let dictionary_offset = chunk.dictionary_page_offset().filter(|offset| *offset != 0);
        if dictionary_offset.unwrap_or(chunk.data_page_offset()) < 0 || chunk.compressed_size() < 0 {
            return Err(ParquetError::General("a column has a negative position or size".to_owned()));
        }

        // The fallback to LZ4's frame format ignores the size that a header gives.
        let properties = Arc::new(ReaderProperties::builder().set_backward_compatible_lz4(false).build());
        let uncompressed_size = Arc::<AtomicU64>::default();
        let source =
            Arc::new(PageSource { file: self.file.clone(), uncompressed_size: Arc::clone(&uncompressed_size) });

        let own_codec =
            Some(chunk.compression()).filter(|codec| matches!(codec, Compression::GZIP(_) | Compression::ZSTD(_)));
        let codec = if own_codec.is_some() { Compression::UNCOMPRESSED } else { chunk.compression() };
        let chunk = chunk
            .clone()
            .into_builder()
            .set_compression(codec)
            .set_dictionary_page_offset(dictionary_offset)
            .build()?;

        let pages = SerializedPageReader::new_with_properties(source, &chunk, rows, None, properties)?;
        let column = chunk.column_descr_ptr();
        let budget = Arc::clone(&self.budget);
        Ok(Box::new(ChunkPages {
            pages,
            own_codec,
            uncompressed_size,
            column,
            budget,
            dictionary_bytes: 0,
            page_bytes: 0,
        }))
    }
}

impl RowGroups for CheckedFile {
    fn num_rows(&self) -> usize {
        self.row_groups().map(|group| group.num_rows() as usize).sum()
    }

    fn column_chunks(&self, column: usize) -> Result<Box<dyn PageIterator>, ParquetError> {
        Ok(Box::new(ColumnChunks { file: self.clone(), column, groups: 0..self.metadata.num_row_groups() }))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(self.metadata.row_groups().iter())
    }

    fn metadata(&self) -> &ParquetMetaData {
        &self.metadata
    }
}

/// The chunks of one column, one for each row group.
struct ColumnChunks {
    file: CheckedFile,
    column: usize,
    groups: std::ops::Range<usize>,
}

impl Iterator for ColumnChunks {
    type Item = Result<Box<dyn PageReader>, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        let group = self.groups.next()?;
        Some(self.file.open_chunk(group, self.column))
    }
}

impl PageIterator for ColumnChunks {}

/// The pages of one chunk, and the charges for its dictionary and its current page.
struct ChunkPages {
    pages: SerializedPageReader<PageSource>,
    /// The codec of the pages, if the library leaves them compressed.
    own_codec: Option<Compression>,
    uncompressed_size: Arc<AtomicU64>,
    column: ColumnDescPtr,
    budget: Arc<PageBudget>,
    dictionary_bytes: u64,
    page_bytes: u64,
}

impl PageReader for ChunkPages {
    fn get_next_page(&mut self) -> Result<Option<Page>, ParquetError> {
        let Some(mut page) = self.pages.get_next_page()? else { return Ok(None) };
        if let Some(codec) = self.own_codec {
            decompress(&mut page, codec, self.uncompressed_size.load(Relaxed))?;
        }

        let bytes = memory_bytes(&page, &self.column);
        let bytes = bytes.ok_or_else(|| ParquetError::General("a page is malformed".to_owned()))?;

        let is_dictionary = matches!(page, Page::DictionaryPage { .. });
        let charge = if is_dictionary { &mut self.dictionary_bytes } else { &mut self.page_bytes };
        self.budget.expired.fetch_add(std::mem::replace(charge, self.budget.charge(bytes)?), Relaxed);
        Ok(Some(page))
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>, ParquetError> {
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<(), ParquetError> {
        self.pages.skip_next_page()
    }

    fn at_record_boundary(&mut self) -> Result<bool, ParquetError> {
        self.pages.at_record_boundary()
    }
}

impl Iterator for ChunkPages {
    type Item = Result<Page, ParquetError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl Drop for ChunkPages {
    fn drop(&mut self) {
        self.budget.expired.fetch_add(self.dictionary_bytes + self.page_bytes, Relaxed);
    }
}

/// Decompresses a page of a gzip or zstd chunk. Fails if it is malformed, or does not have `size` bytes, with its
/// levels.
fn decompress(page: &mut Page, codec: Compression, size: u64) -> io::Result<()> {
    let (buf, level_bytes) = match page {
        Page::DataPageV2 { is_compressed: false, .. } => return Ok(()),
        Page::DataPageV2 { buf, rep_levels_byte_len, def_levels_byte_len, .. } => {
            (buf, *rep_levels_byte_len as usize + *def_levels_byte_len as usize)
        }
        Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => (buf, 0),
    };

    let (levels, values) = buf.split_at_checked(level_bytes).ok_or_else(|| io::Error::other("a page is malformed"))?;
    let mut content = levels.to_vec();
    let decoder: Box<dyn Read> = match codec {
        // Some writers store nothing for a page of NULLs.
        _ if values.is_empty() => Box::new(values),
        Compression::GZIP(_) => Box::new(MultiGzDecoder::new(values)),
        _ => Box::new(zstd::Decoder::with_buffer(values)?),
    };
    decoder.take(size + 1).read_to_end(&mut content)?;

    if content.len() as u64 != size {
        return Err(io::Error::other(format!("a page does not have the {size} bytes that its header gives")));
    }
    *buf = content.into();
    Ok(())
}

/// Estimates the memory for a page and for those of its values that one batch can hold. Returns `None` if the page is
/// malformed.
fn memory_bytes(page: &Page, column: &ColumnDescriptor) -> Option<u64> {
    let count = u64::from(page.num_values());
    let values = values_of(page, column)?;

    // Each value also has two levels of two bytes.
    let value_bytes: u64 = match column.physical_type() {
        Type::BOOLEAN | Type::INT32 | Type::FLOAT => 8,
        Type::INT64 | Type::DOUBLE => 12,
        Type::INT96 | Type::BYTE_ARRAY => 20,
        Type::FIXED_LEN_BYTE_ARRAY => 20 + u64::try_from(column.type_length()).ok().filter(|length| *length > 0)?,
    };

    let is_buffered_whole = column.max_rep_level() > 0 || matches!(page, Page::DictionaryPage { .. });
    let buffered_values = if is_buffered_whole { count } else { count.min(BATCH_ROWS.unsigned_abs()) };
    let bytes = page.buffer().len() as u64 + buffered_values * value_bytes;
    if !matches!(page.encoding(), Encoding::DELTA_LENGTH_BYTE_ARRAY | Encoding::DELTA_BYTE_ARRAY) {
        return Some(bytes);
    }

    // All lengths of prefixes and suffixes are decoded at once. A page that is too large already is not measured.
    let bytes = bytes + count * 8;
    if bytes > MAX_BATCH_BYTES { Some(bytes) } else { Some(bytes + expansion_bytes(page.encoding(), values, count)?) }
}

/// Returns the part of a page after its repetition and definition levels; `None` if they do not fit the page.
fn values_of<'a>(page: &'a Page, column: &ColumnDescriptor) -> Option<&'a [u8]> {
    let mut rest: &'a [u8] = page.buffer();
    match page {
        Page::DictionaryPage { .. } => {}
        Page::DataPageV2 { rep_levels_byte_len, def_levels_byte_len, .. } => {
            rest = rest.get(*rep_levels_byte_len as usize + *def_levels_byte_len as usize..)?;
        }
        Page::DataPage { num_values, rep_level_encoding, def_level_encoding, .. } => {
            let levels = [(column.max_rep_level(), *rep_level_encoding), (column.max_def_level(), *def_level_encoding)];
            for (max_level, encoding) in levels.into_iter().filter(|level| level.0 > 0) {
                let length = match encoding {
                    Encoding::RLE => 4 + u32::from_le_bytes(*rest.first_chunk::<4>()?) as usize,
                    _ => (*num_values as usize * (max_level.ilog2() as usize + 1)).div_ceil(8),
                };
                rest = rest.get(length..)?;
            }
        }
    }
    Some(rest)
}

/// A file for the library's reader of pages, which streams only their headers.
struct PageSource {
    file: FileCursor,
    /// The uncompressed size in the header that was read last, in bytes.
    uncompressed_size: Arc<AtomicU64>,
}

/// Reads a page header. It is checked at the first read, because the library also opens readers that it does not use.
struct HeaderReader {
    cursor: FileCursor,
    /// Receives the page's uncompressed size. `None` once the header has been checked.
    uncompressed_size: Option<Arc<AtomicU64>>,
}

impl Read for HeaderReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if let Some(size) = self.uncompressed_size.take() {
            size.store(check_page_header(self.cursor.clone())?, Relaxed);
        }
        self.cursor.read(out)
    }
}

impl Length for PageSource {
    fn len(&self) -> u64 {
        self.file.len()
    }
}

impl ChunkReader for PageSource {
    type T = HeaderReader;

    fn get_read(&self, start: u64) -> Result<HeaderReader, ParquetError> {
        Ok(HeaderReader {
            cursor: self.file.get_read(start)?,
            uncompressed_size: Some(Arc::clone(&self.uncompressed_size)),
        })
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.file.get_bytes(start, length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gzip_page_is_inflated_only_to_the_size_in_its_header() {
        let mut packed = Vec::new();
        flate2::read::GzEncoder::new(&[7_u8; 40][..], flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        let mut page =
            Page::DictionaryPage { buf: packed.into(), num_values: 10, encoding: Encoding::PLAIN, is_sorted: false };
        let gzip = Compression::GZIP(parquet::basic::GzipLevel::default());
        assert_eq!([39, 41, 40].map(|size| decompress(&mut page, gzip, size).is_ok()), [false, false, true]);
        assert_eq!(page.buffer()[..], [7; 40]);
    }

    #[test]
    fn a_page_counts_until_the_batch_after_its_end() {
        let budget = PageBudget::default();
        budget.expired.fetch_add(budget.charge(MAX_BATCH_BYTES).unwrap(), Relaxed);
        assert!(budget.charge(1).is_err());
        budget.begin_batch();
        assert!(budget.charge(1).is_ok());
    }
}
