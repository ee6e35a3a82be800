//! Writes Arrow batches as a Parquet file, in pieces. Pure logic, without I/O.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use bytes::Bytes;
use catalog::error::{SqlError, SqlResult, sql_error};
use parquet::{
    arrow::{ArrowSchemaConverter, ArrowWriter},
    basic::{Compression, Type, ZstdLevel},
    errors::ParquetError,
    file::{
        metadata::KeyValue,
        properties::{EnabledStatistics, WriterProperties},
    },
};

use super::{CHECKSUM_KEY, CREATOR, checksum_text, last_occurrence};

/// A row group ends once it takes this many bytes of memory.
const ROW_GROUP_BYTES: usize = 16 << 20;

/// The writer of one file. It holds one row group in memory.
pub struct FileWriter {
    writer: ArrowWriter<Vec<u8>>,
    checksum: crc32fast::Hasher,
}

fn write_error(error: ParquetError) -> SqlError {
    SqlError::internal(format!("could not write a Parquet file: {error}"))
}

impl FileWriter {
    /// Starts a file. Fails with 42701 if two columns have the same name, and with 0A000 if there is no column.
    pub fn new(schema: &SchemaRef) -> SqlResult<Self> {
        let mut names = BTreeSet::new();
        if let Some(field) = schema.fields().iter().find(|field| !names.insert(field.name())) {
            return Err(sql_error!(DUPLICATE_COLUMN, "column \"{}\" specified more than once", field.name())
                .with_hint("The columns of a Parquet file need different names."));
        }
        if names.is_empty() {
            return Err(SqlError::unsupported("a Parquet file without columns"));
        }

        let mut properties = WriterProperties::builder()
            .set_created_by(format!("{CREATOR} version {}", env!("CARGO_PKG_VERSION")))
            .set_compression(Compression::ZSTD(ZstdLevel::default()));
        // A minimum and a maximum leave NaN out. Readers that trust them then lose NaN, or replace it with another value.
        for column in ArrowSchemaConverter::new().convert(schema).map_err(write_error)?.columns() {
            if matches!(column.physical_type(), Type::FLOAT | Type::DOUBLE) {
                properties = properties.set_column_statistics_enabled(column.path().clone(), EnabledStatistics::None);
            }
        }

        let writer = ArrowWriter::try_new(Vec::new(), Arc::clone(schema), Some(properties.build()));
        Ok(FileWriter { writer: writer.map_err(write_error)?, checksum: crc32fast::Hasher::new() })
    }

    /// Adds rows, and returns the file's next bytes. They are empty until a row group ends.
    pub fn write(&mut self, batch: &RecordBatch) -> SqlResult<Bytes> {
        self.writer.write(batch).map_err(write_error)?;
        if self.writer.memory_size() >= ROW_GROUP_BYTES {
            self.writer.flush().map_err(write_error)?;
        }
        Ok(self.take_output().into())
    }

    /// Returns the memory of the current row group, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.writer.memory_size()
    }

    /// Returns the rest of the file.
    pub fn finish(mut self) -> SqlResult<Bytes> {
        self.writer.append_key_value_metadata(KeyValue::new(CHECKSUM_KEY.to_owned(), checksum_text(0)));
        self.writer.finish().map_err(write_error)?;
        let mut tail = self.take_output();
        last_occurrence(&mut tail, &checksum_text(0))
            .ok_or_else(|| SqlError::internal("a Parquet footer lacks its checksum"))?
            .copy_from_slice(checksum_text(self.checksum.finalize()).as_bytes());
        Ok(tail.into())
    }

    fn take_output(&mut self) -> Vec<u8> {
        let output = std::mem::take(self.writer.inner_mut());
        self.checksum.update(&output);
        output
    }
}
