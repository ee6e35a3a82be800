//! Reads a Parquet file that may be damaged.
//!
//! The footer and the pages are checked before the library gets them. It still panics on some malformed values, and
//! those panics become errors.

use std::{
    fmt::Display,
    io::Read,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, Field, FieldRef, Schema, TimeUnit},
};
use catalog::error::{SqlError, SqlResult, SqlState};
use parquet::{
    arrow::{
        ProjectionMask,
        arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader},
        parquet_to_arrow_field_levels,
    },
    basic::{Compression, ConvertedType, LogicalType, Type},
    file::{
        metadata::FileMetaData,
        reader::{ChunkReader, Length},
    },
};

use super::{
    CHECKSUM_KEY, CREATOR, checksum_text, last_occurrence,
    pages::{BATCH_ROWS, CheckedFile, PageBudget},
    received::{FileCursor, ReceivedFile},
    thrift::check_footer,
};
use crate::decode::UTC_TIME_KEY;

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
    /// For each requested column, its position in the library's batches.
    order: Vec<usize>,
    /// The number of rows that the footer promises, and that have not been returned yet.
    rows_left: i64,
}

fn damage(reason: impl Display) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, "the file is damaged, or is not a Parquet file")
        .with_detail(reason.to_string())
}

fn catch_panic<T>(work: impl FnOnce() -> SqlResult<T>) -> SqlResult<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(damage("Its contents contradict each other.")))
}

impl FileReader {
    /// Opens a file to read the columns `names`, in that order. Other columns are an error unless `may_skip_columns`.
    ///
    /// Fails with 22P04 for a damaged file or columns that do not match, and with 0A000 for a type that cannot be read
    /// exactly.
    pub fn open(file: ReceivedFile, names: &[&str], may_skip_columns: bool) -> SqlResult<Self> {
        catch_panic(|| {
            let file = FileCursor::new(file);
            let metadata = read_metadata(&file)?;
            let roots = match_columns(metadata.schema(), names, may_skip_columns)?;
            let metadata = choose_types(&metadata, &roots)?;

            let groups = metadata.metadata().row_groups();
            let row_bytes = groups.iter().map(|group| group.total_byte_size() / group.num_rows().max(1)).max();
            let batch_rows = (BATCH_BYTES / row_bytes.unwrap_or(1).max(1)).clamp(1, BATCH_ROWS);
            let rows_left = metadata.metadata().file_metadata().num_rows();
            if groups.iter().try_fold(0_i64, |sum, group| sum.checked_add(group.num_rows())) != Some(rows_left) {
                return Err(wrong_row_count());
            }

            let mask = ProjectionMask::roots(metadata.parquet_schema(), roots.iter().copied());
            let levels =
                parquet_to_arrow_field_levels(metadata.parquet_schema(), mask, Some(metadata.schema().fields()));
            let file = CheckedFile { file, metadata: Arc::clone(metadata.metadata()), budget: Arc::default() };
            let levels = levels.map_err(damage)?;
            let batch_rows = batch_rows as usize;
            let batches = ParquetRecordBatchReader::try_new_with_row_groups(&levels, &file, batch_rows, None);
            let order = roots.iter().map(|root| roots.iter().filter(|other| *other < root).count()).collect();
            Ok(FileReader { batches: batches.map_err(damage)?, budget: file.budget, order, rows_left })
        })
    }
}

fn wrong_row_count() -> SqlError {
    damage("It does not have the number of rows that its footer names.")
}

impl Iterator for FileReader {
    type Item = SqlResult<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        self.budget.begin_batch();
        let read = || {
            let batch = self.batches.next().transpose().map_err(damage)?;
            self.rows_left -= batch.as_ref().map_or(0, |batch| batch.num_rows() as i64);
            if self.rows_left < 0 || (batch.is_none() && self.rows_left > 0) {
                return Err(wrong_row_count());
            }
            batch.map(|batch| batch.project(&self.order).map_err(damage)).transpose()
        };
        catch_panic(read).transpose()
    }
}

/// Parses the footer, and verifies the checksum of a file that FlareDB has written.
fn read_metadata(file: &FileCursor) -> SqlResult<ArrowReaderMetadata> {
    let no_footer = || damage("It does not end with a Parquet footer.");
    let end = file.len().checked_sub(8).ok_or_else(no_footer)?;
    let [a, b, c, d, b'P', b'A', b'R', b'1'] = file.get_bytes(end, 8).map_err(damage)?[..] else {
        return Err(no_footer());
    };

    let length = u64::from(u32::from_le_bytes([a, b, c, d]));
    let start = end.checked_sub(length).ok_or_else(no_footer)?;
    if length > MAX_FOOTER_BYTES {
        return Err(SqlError::unsupported(format!("a Parquet footer of more than {MAX_FOOTER_BYTES} bytes")));
    }

    let tail = file.get_bytes(start, length as usize + 8).map_err(damage)?;
    check_schema(&check_footer(&tail[..length as usize]).map_err(damage)?)?;
    let metadata = ArrowReaderMetadata::load(file, ArrowReaderOptions::new()).map_err(damage)?;
    verify_checksum(metadata.metadata().file_metadata(), file, tail.into())?;

    let mut chunks = metadata.metadata().row_groups().iter().flat_map(|group| group.columns());
    if chunks.any(|chunk| matches!(chunk.compression(), Compression::BROTLI(_) | Compression::LZO)) {
        return Err(SqlError::unsupported("a Parquet file that is compressed with Brotli or LZO"));
    }
    Ok(metadata)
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

/// Returns the position in the file of each column in `names`. Case is ignored if no name matches exactly.
fn match_columns(schema: &Schema, names: &[&str], may_skip_columns: bool) -> SqlResult<Vec<usize>> {
    let mismatch = |message: String| {
        let in_file = Vec::from_iter(schema.fields().iter().map(|field| pg::quoted(field.name())));
        SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
            .with_detail(format!("The file's columns are {}.", in_file.join(", ")))
            .with_hint("Columns are matched by name. List those to copy after the table's name.")
    };
    let positions = |is_match: &dyn Fn(&str) -> bool| {
        Vec::from_iter((0..schema.fields().len()).filter(|at| is_match(schema.field(*at).name())))
    };

    let mut roots = Vec::new();
    for name in names {
        let mut candidates = positions(&|field_name| field_name == *name);
        if candidates.is_empty() {
            candidates = positions(&|field_name| field_name.eq_ignore_ascii_case(name) && !names.contains(&field_name));
        }
        match candidates[..] {
            [at] if !roots.contains(&at) => roots.push(at),
            [] => return Err(mismatch(format!("the Parquet file has no column \"{name}\""))),
            _ => return Err(mismatch(format!("column \"{name}\" is ambiguous in the Parquet file"))),
        }
    }

    match (0..schema.fields().len()).find(|at| !may_skip_columns && !roots.contains(at)) {
        Some(extra) => {
            Err(mismatch(format!("the Parquet file has the extra column \"{}\"", schema.field(extra).name())))
        }
        None => Ok(roots),
    }
}

/// Returns a field whose type takes no more memory than its pages are charged for.
fn compact_field(field: &FieldRef) -> FieldRef {
    FieldRef::new(Field::clone(field).with_data_type(compact_type(field.data_type())))
}

fn compact_type(data_type: &DataType) -> DataType {
    match data_type {
        // A view does not copy a long value that a dictionary repeats.
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Binary | DataType::LargeBinary => DataType::BinaryView,
        DataType::Dictionary(_, values) => compact_type(values),
        // A list of a fixed size takes that size even if it is NULL.
        DataType::List(element)
        | DataType::LargeList(element)
        | DataType::ListView(element)
        | DataType::LargeListView(element)
        | DataType::FixedSizeList(element, _) => DataType::List(compact_field(element)),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(compact_field).collect()),
        DataType::Map(entries, is_sorted) => DataType::Map(compact_field(entries), *is_sorted),
        other => other.clone(),
    }
}

/// Chooses the Arrow types for the columns at `roots`, where the library's choice would change values or need much memory.
fn choose_types(metadata: &ArrowReaderMetadata, roots: &[usize]) -> SqlResult<ArrowReaderMetadata> {
    let schema = metadata.parquet_schema();
    let mut fields = metadata.schema().fields().to_vec();
    for (leaf, column) in schema.columns().iter().enumerate() {
        let root = schema.get_column_root_idx(leaf);
        if !roots.contains(&root) {
            continue;
        }

        let is_nested = fields[root].data_type().is_nested();
        let refusal =
            |name: &str| SqlError::unsupported(format!("Parquet's type {name}, in column {},", column.path()));
        let data_type = match fields[root].data_type() {
            // The library drops either the months or the rest.
            _ if column.converted_type() == ConvertedType::INTERVAL => {
                return Err(refusal("INTERVAL").with_hint("Write the column as text."));
            }
            // As nanoseconds, times outside of the years 1677 to 2262 would wrap around.
            _ if column.physical_type() == Type::INT96 && is_nested => return Err(refusal("INT96")),
            _ if column.physical_type() == Type::INT96 => {
                DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
            }
            other => compact_type(other),
        };

        let mut field = Field::clone(&fields[root]).with_data_type(data_type);
        if matches!(column.logical_type_ref(), Some(LogicalType::Time(time)) if time.is_adjusted_to_u_t_c) {
            field.metadata_mut().insert(UTC_TIME_KEY.to_owned(), String::new());
        }
        fields[root] = FieldRef::new(field);
    }

    let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
    ArrowReaderMetadata::try_new(Arc::clone(metadata.metadata()), options).map_err(damage)
}
