//! Reads a Parquet file that may be damaged.
//!
//! The footer and the pages are checked before the library gets them. It still panics on some malformed values, and
//! those panics become errors.

use std::{
    io::{ErrorKind, Read},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray},
    datatypes::{DataType, Field, Schema},
};
use catalog::error::{SqlError, SqlResult, SqlState};
use parquet::{
    arrow::{
        ProjectionMask,
        arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader},
        parquet_to_arrow_field_levels,
    },
    basic::Compression,
    file::{
        metadata::{FileMetaData, ParquetMetaData, ParquetMetaDataReader},
        reader::{ChunkReader, Length},
    },
};

use super::{
    CHECKSUM_KEY, CREATOR, checksum_text,
    column_types::choose_types,
    damage, last_occurrence,
    pages::{BATCH_ROWS, CheckedFile, PageBudget},
    received::{FileCursor, ReceivedFile},
    thrift::check_footer,
};
use crate::folder::Partition;

/// The maximum size of a footer, in bytes.
const MAX_FOOTER_BYTES: u64 = 64 << 20;
/// The maximum number of columns and groups in a schema: enough for the widest table, if all its columns are arrays.
const MAX_SCHEMA_ELEMENTS: usize = 5000;
/// The maximum nesting of a column. A list or a map takes two levels.
const MAX_DEPTH: usize = 32;
/// The approximate size of a batch, in bytes.
const BATCH_BYTES: i64 = 4 << 20;

/// The batches of one file. Each item fails with 22P04 if the file is damaged.
pub struct FileReader {
    batches: ParquetRecordBatchReader,
    budget: Arc<PageBudget>,
    /// Where each requested column comes from. A position is one in the library's batches.
    sources: Vec<ColumnSource>,
    /// The number of rows that the footer promises, and that have not been returned yet.
    rows_left: i64,
    /// Whether a column has the deprecated codec LZ4, whose writers disagree about its framing.
    has_old_lz4: bool,
}

/// Where the values of a column are.
enum ColumnSource {
    /// In the file's column at this position.
    File(usize),
    /// In the file's path.
    Path(Partition),
}

fn catch_panic<T>(work: impl FnOnce() -> SqlResult<T>) -> SqlResult<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(damage("Its contents contradict each other.")))
}

impl FileReader {
    /// Opens a file to read the columns `names`, in that order. `partitions` supply columns that the file lacks. Other
    /// columns are an error unless `may_skip_columns`.
    ///
    /// Fails with 22P04 for a damaged file or columns that do not match, and with 0A000 for a type that cannot be read
    /// exactly.
    pub fn open(
        file: ReceivedFile,
        partitions: &[Partition],
        names: &[&str],
        may_skip_columns: bool,
    ) -> SqlResult<Self> {
        catch_panic(|| {
            let file = FileCursor::new(file);
            let metadata = with_arrow_types(read_metadata(&file)?)?;
            check_range_index(&metadata, names)?;
            let mut sources = match_columns(metadata.schema(), partitions, names, may_skip_columns)?;
            check_null_partitions(metadata.metadata().file_metadata(), &sources)?;
            let roots = Vec::from_iter(sources.iter().filter_map(|source| match source {
                ColumnSource::File(root) => Some(*root),
                ColumnSource::Path(_) => None,
            }));
            let options = ArrowReaderOptions::new().with_schema(Arc::new(choose_types(&metadata, &roots)?));
            let metadata = ArrowReaderMetadata::try_new(Arc::clone(metadata.metadata()), options).map_err(damage)?;

            let groups = metadata.metadata().row_groups();
            let row_bytes = groups.iter().map(|group| group.total_byte_size() / group.num_rows().max(1)).max();
            let batch_rows = (BATCH_BYTES / row_bytes.unwrap_or(1).max(1)).clamp(1, BATCH_ROWS) as usize;
            let rows_left = row_count(metadata.metadata())?;
            let mut chunks = groups.iter().flat_map(|group| group.columns());
            let has_old_lz4 = chunks.any(|chunk| chunk.compression() == Compression::LZ4);

            let mask = ProjectionMask::roots(metadata.parquet_schema(), roots.iter().copied());
            let levels =
                parquet_to_arrow_field_levels(metadata.parquet_schema(), mask, Some(metadata.schema().fields()));
            let levels = levels.map_err(damage)?;
            let file = CheckedFile { file, metadata: Arc::clone(metadata.metadata()), budget: Arc::default() };
            let batches = ParquetRecordBatchReader::try_new_with_row_groups(&levels, &file, batch_rows, None);

            // The library's batches have only the requested columns, in the file's order.
            for source in &mut sources {
                if let ColumnSource::File(at) = source {
                    *at = roots.iter().filter(|root| **root < *at).count();
                }
            }
            Ok(FileReader { batches: batches.map_err(damage)?, budget: file.budget, sources, rows_left, has_old_lz4 })
        })
    }

    /// Returns the requested columns for a batch of the library.
    fn requested_columns(&self, batch: &RecordBatch) -> SqlResult<RecordBatch> {
        let column = |source: &ColumnSource| match source {
            ColumnSource::File(at) => (Arc::clone(&batch.schema_ref().fields()[*at]), Arc::clone(batch.column(*at))),
            ColumnSource::Path(Partition { column, value, .. }) => {
                let values = StringArray::from_iter(std::iter::repeat_n(value.as_deref(), batch.num_rows()));
                (Arc::new(Field::new(column, DataType::Utf8, true)), Arc::new(values) as ArrayRef)
            }
        };
        let (fields, columns): (Vec<_>, _) = self.sources.iter().map(column).unzip();

        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options).map_err(damage)
    }

    fn page_error(&self, reason: &str) -> SqlError {
        if !self.has_old_lz4 {
            return damage(reason);
        }
        SqlError::unsupported("Parquet's old codec LZ4 without Hadoop's framing")
            .with_detail(format!("The file has that codec, and a page cannot be read: {reason}"))
            .with_hint("Write the file with LZ4_RAW or zstd.")
    }
}

/// Fails with 22P04 for a partition `column=NULL` of DuckDB, whose older versions write that for NULL too.
fn check_null_partitions(file: &FileMetaData, sources: &[ColumnSource]) -> SqlResult<()> {
    let is_of_duckdb = file.created_by().is_some_and(|creator| creator.starts_with("DuckDB"));
    for source in sources {
        if let ColumnSource::Path(Partition { column, value: Some(value), .. }) = source
            && is_of_duckdb
            && value == "NULL"
        {
            let message = format!("DuckDB's partition \"{column}=NULL\" may stand for NULL or for a text");
            return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
                .with_hint("Write the files with WRITE_PARTITION_COLUMNS true."));
        }
    }
    Ok(())
}

/// Fails with 22P04 if one of `names` is an index of consecutive numbers, which pandas only describes in the footer.
/// The parts of a partitioned frame all have the same description, so the numbers cannot be told from it.
fn check_range_index(metadata: &ArrowReaderMetadata, names: &[&str]) -> SqlResult<()> {
    let mut entries = metadata.metadata().file_metadata().key_value_metadata().into_iter().flatten();
    let text = entries.find(|entry| entry.key == "pandas").and_then(|entry| entry.value.as_deref());
    let Some(frame) = text.and_then(|text| text.parse::<serde_json::Value>().ok()) else { return Ok(()) };

    for index in frame["index_columns"].as_array().into_iter().flatten() {
        if let Some(name) = index["name"].as_str()
            && names.iter().any(|wanted| wanted.eq_ignore_ascii_case(name))
            && !metadata.schema().fields().iter().any(|field| field.name().eq_ignore_ascii_case(name))
        {
            let message = format!("\"{name}\" is the index of a pandas frame, and the Parquet file lacks its values");
            return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
                .with_hint("Write the file with to_parquet(index=True), or after reset_index()."));
        }
    }
    Ok(())
}

/// Returns the number of rows in the row groups. Fails with 22P04 if the footer names another total.
fn row_count(metadata: &ParquetMetaData) -> SqlResult<i64> {
    let mut counts = metadata.row_groups().iter().map(|group| group.num_rows());
    let sum = counts.try_fold(0_i64, |sum, count| sum.checked_add(count).filter(|_| count >= 0));
    // Some writers leave the total at 0.
    let total = metadata.file_metadata().num_rows();
    sum.filter(|sum| total == 0 || total == *sum).ok_or_else(wrong_row_count)
}

fn wrong_row_count() -> SqlError {
    damage("It does not have the number of rows that its footer names.")
}

impl Iterator for FileReader {
    type Item = SqlResult<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.budget.begin_batch();
        let read = || {
            let batch = self.batches.next().transpose().map_err(|error| self.page_error(&error.to_string()))?;
            self.rows_left -= batch.as_ref().map_or(0, |batch| batch.num_rows() as i64);
            if self.rows_left < 0 || (batch.is_none() && self.rows_left > 0) {
                return Err(wrong_row_count());
            }
            batch.map(|batch| self.requested_columns(&batch)).transpose()
        };
        catch_panic(read).transpose()
    }
}

/// Parses the footer, and verifies the checksum of a file that FlareDB has written.
fn read_metadata(file: &FileCursor) -> SqlResult<ParquetMetaData> {
    let no_footer = || damage(why_no_footer(file));
    let end = file.len().checked_sub(8).ok_or_else(no_footer)?;
    let length = match file.get_bytes(end, 8).map_err(damage)?[..] {
        [a, b, c, d, b'P', b'A', b'R', b'1'] => u64::from(u32::from_le_bytes([a, b, c, d])),
        [.., b'P', b'A', b'R', b'E'] => return Err(SqlError::unsupported("an encrypted Parquet file")),
        _ => return Err(no_footer()),
    };

    let start = end.checked_sub(length).ok_or_else(no_footer)?;
    if length > MAX_FOOTER_BYTES {
        return Err(SqlError::unsupported(format!("a Parquet footer of more than {MAX_FOOTER_BYTES} bytes")));
    }

    let tail = file.get_bytes(start, length as usize + 8).map_err(damage)?;
    let child_counts = check_footer(&tail[..length as usize]).map_err(|error| match error.kind() {
        ErrorKind::Unsupported => SqlError::unsupported("a Parquet footer with Dremio's private fields")
            .with_hint("Read the file with another program, and write it again."),
        _ => damage(error),
    })?;
    check_schema(&child_counts)?;

    let metadata = ParquetMetaDataReader::new().parse_and_finish(file).map_err(damage)?;
    verify_checksum(metadata.file_metadata(), file, tail.into())?;

    let mut chunks = metadata.row_groups().iter().flat_map(|group| group.columns());
    if chunks.any(|chunk| matches!(chunk.compression(), Compression::BROTLI(_) | Compression::LZO)) {
        return Err(SqlError::unsupported("a Parquet file that is compressed with Brotli or LZO"));
    }
    Ok(metadata)
}

/// Says what a file without a footer is, as far as its first bytes tell.
fn why_no_footer(file: &FileCursor) -> &'static str {
    let start = file.get_bytes(0, file.len().min(6) as usize).unwrap_or_default();
    match start[..] {
        [] => "It is empty.",
        [b'P', b'A', b'R', b'1', ..] => "It does not end with a Parquet footer, so it may be cut short.",
        [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [b'P', b'K', 3, 4, ..] => {
            "It is compressed as a whole, with gzip, zstd or zip. Unpack it first."
        }
        [b'A', b'R', b'R', b'O', b'W', b'1'] => "It is a file of Arrow or Feather.",
        _ => "It neither begins nor ends as Parquet does. Text and CSV need their own FORMAT.",
    }
}

/// Adds the library's Arrow types to a footer. Fails with 0A000 if it has none for a column, such as for the 128-bit
/// integers of polars. On some of those it panics.
fn with_arrow_types(metadata: ParquetMetaData) -> SqlResult<ArrowReaderMetadata> {
    let unknown = SqlError::unsupported("the type of a column of this Parquet file");
    let convert = || ArrowReaderMetadata::try_new(Arc::new(metadata), ArrowReaderOptions::new());
    match catch_unwind(AssertUnwindSafe(convert)) {
        Ok(converted) => converted.map_err(|error| unknown.with_detail(error.to_string())),
        Err(panic) => Err(unknown.with_detail(panic.downcast_ref::<String>().map_or("It is unknown.", String::as_str))),
    }
}

/// Checks the size and depth of a schema, whose elements have these numbers of children in depth-first order. The
/// library recurses as deep as a schema is nested.
fn check_schema(child_counts: &[u64]) -> SqlResult<()> {
    if child_counts.len() > MAX_SCHEMA_ELEMENTS {
        return Err(SqlError::unsupported(format!("a Parquet schema of more than {MAX_SCHEMA_ELEMENTS} elements")));
    }

    // For each group around the next element, the number of its children that have not begun.
    let mut groups: Vec<u64> = Vec::new();
    for count in child_counts {
        if groups.len() > MAX_DEPTH {
            return Err(SqlError::unsupported(format!("a Parquet column of more than {MAX_DEPTH} levels")));
        }

        if let Some(left) = groups.last_mut() {
            *left -= 1;
        }
        groups.push(*count);
        while groups.last() == Some(&0) {
            groups.pop();
        }
    }

    if !groups.is_empty() {
        return Err(damage("Its schema lacks columns."));
    }
    Ok(())
}

/// Compares the checksum in the metadata, if any, with that of the file, whose footer and last bytes are `tail`.
fn verify_checksum(metadata: &FileMetaData, file: &FileCursor, mut tail: Vec<u8>) -> SqlResult<()> {
    let entry = metadata.key_value_metadata().into_iter().flatten().find(|entry| entry.key == CHECKSUM_KEY);
    let is_own = metadata.created_by().is_some_and(|creator| creator.starts_with(CREATOR));
    let Some(stored) = entry.and_then(|entry| entry.value.as_deref()).filter(|_| is_own) else { return Ok(()) };

    let blank = checksum_text(0);
    let mismatch = || damage("Its checksum is wrong.");
    let place = last_occurrence(&mut tail, stored).filter(|place| place.len() == blank.len());
    place.ok_or_else(mismatch)?.copy_from_slice(blank.as_bytes());

    let mut body = file.clone().take(file.len() - tail.len() as u64);
    let mut checksum = crc32fast::Hasher::new();
    let mut buffer = vec![0; 64 << 10];
    while let count @ 1.. = body.read(&mut buffer).map_err(damage)? {
        checksum.update(&buffer[..count]);
    }
    checksum.update(&tail);

    if checksum_text(checksum.finalize()) != stored {
        return Err(mismatch());
    }
    Ok(())
}

/// Returns where each column in `names` is. Case is ignored if no name matches exactly.
fn match_columns(
    schema: &Schema,
    partitions: &[Partition],
    names: &[&str],
    may_skip_columns: bool,
) -> SqlResult<Vec<ColumnSource>> {
    // Some writers keep the column of a partition in the file too, where it has its exact type.
    let mut available = Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str()));
    let file_width = available.len();
    let is_in_file = |partition: &Partition| available.iter().any(|name| name.eq_ignore_ascii_case(&partition.column));
    let partitions = Vec::from_iter(partitions.iter().filter(|partition| !is_in_file(partition)));
    available.extend(partitions.iter().map(|partition| partition.column.as_str()));
    let partition_at = |at: usize| at.checked_sub(file_width).map(|at| partitions[at]);

    let mismatch = |message: String| {
        let in_file = Vec::from_iter(available.iter().map(|name| pg::quoted(name)));
        SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
            .with_detail(format!("The file's columns are {}.", in_file.join(", ")))
            .with_hint("Columns are matched by name. List those to copy after the table's name.")
    };
    let positions =
        |is_match: &dyn Fn(&str) -> bool| Vec::from_iter((0..available.len()).filter(|at| is_match(available[*at])));

    let mut chosen = Vec::new();
    for name in names {
        let mut candidates = positions(&|field_name| field_name == *name);
        if candidates.is_empty() {
            candidates = positions(&|field_name| field_name.eq_ignore_ascii_case(name) && !names.contains(&field_name));
        }
        match candidates[..] {
            [at] if !chosen.contains(&at) => chosen.push(at),
            [] => return Err(mismatch(format!("the Parquet file has no column \"{name}\""))),
            _ => return Err(mismatch(format!("column \"{name}\" is ambiguous in the Parquet file"))),
        }
    }

    let is_optional = |at: usize| may_skip_columns || partition_at(at).is_some_and(|partition| partition.is_in_url);
    if let Some(extra) = (0..available.len()).find(|at| !is_optional(*at) && !chosen.contains(at)) {
        let place = if extra < file_width { "the Parquet file" } else { "the path of the Parquet file" };
        return Err(mismatch(format!("{place} has the extra column \"{}\"", available[extra])));
    }

    let source = |at| partition_at(at).cloned().map_or(ColumnSource::File(at), ColumnSource::Path);
    Ok(chosen.into_iter().map(source).collect())
}
