//! Decodes stored rows into Arrow batches.

use std::sync::Arc;

use arrow::{
    array::{Array, RecordBatch, RecordBatchOptions},
    datatypes::{Schema, SchemaRef},
};
use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult},
    types::{
        ColumnType, Datum, PgType,
        arrow::{ColumnBuilder, stored_field},
        binary,
    },
};

use crate::codec::{
    TableCodec,
    row::{self, Payload, StoredValue},
    table::Cell,
};

/// The Arrow schema of the columns at these positions of a table.
pub fn schema_of(table: &TableDescriptor, columns: &[usize]) -> Schema {
    let fields = columns.iter().map(|at| stored_field(&table.columns[*at].name, table.columns[*at].column_type));
    Schema::new(Vec::from_iter(fields))
}

/// The columns that a scan decodes, and their Arrow schema. Built once per scan.
#[derive(Debug)]
pub struct RowShape {
    codec: TableCodec,
    /// For each output column, the index of the Arrow column builder that produces it.
    output_builders: Vec<usize>,
    /// The column type of each builder.
    types: Vec<ColumnType>,
    /// For each table column, the index of its Arrow column builder, or `None` if the scan does not return the column.
    builder_by_column: Vec<Option<usize>>,
    schema: SchemaRef,
}

impl RowShape {
    /// Prepares the decoding of the table's columns at the positions `columns` into Arrow batches.
    pub fn new(table: &TableDescriptor, columns: Vec<usize>) -> Self {
        let mut places = vec![None; table.columns.len()];
        let mut types = Vec::new();
        let place = |at: &usize| {
            *places[*at].get_or_insert_with(|| {
                types.push(table.columns[*at].column_type);
                types.len() - 1
            })
        };
        let output = columns.iter().map(place).collect();

        RowShape {
            codec: TableCodec::new(table),
            schema: Arc::new(schema_of(table, &columns)),
            output_builders: output,
            types,
            builder_by_column: places,
        }
    }

    /// Returns the Arrow schema of the batches.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Creates an empty builder for one Arrow batch of these columns.
    pub fn builder(self: &Arc<Self>) -> RowBuilder {
        RowBuilder {
            builders: self.types.iter().map(|column_type| (ColumnBuilder::stored(*column_type, 0), 0)).collect(),
            rows: 0,
            shape: Arc::clone(self),
        }
    }
}

/// Collects rows into a batch.
pub struct RowBuilder {
    shape: Arc<RowShape>,
    /// The column builders, each with the number of values that it holds.
    builders: Vec<(ColumnBuilder, usize)>,
    rows: usize,
}

impl RowBuilder {
    /// Decodes a row and appends it. Fails with XX001 if the row is corrupt.
    pub fn push(&mut self, key: &[u8], value: StoredValue<'_>) -> SqlResult<()> {
        self.rows += 1;
        if self.builders.is_empty() {
            return Ok(());
        }

        let RowBuilder { shape, builders, rows } = self;
        shape.codec.cells(
            key,
            value,
            |at| shape.builder_by_column[at].is_some(),
            |at, cell| {
                let Some(place) = shape.builder_by_column[at] else { return Ok(()) };
                let (builder, len) = &mut builders[place];
                *len += 1;
                match cell {
                    Cell::Field(payload) if append_directly(builder, payload).is_some() => Ok(()),
                    Cell::Field(payload) => builder.push(&value.datum(payload, shape.types[place])?),
                    Cell::Datum(datum) => builder.push(&datum),
                }
            },
        )?;

        // NULLs are not stored, so the decoder has not visited their columns.
        for (builder, len) in builders.iter_mut().filter(|(_, len)| len < rows) {
            builder.push(&Datum::Null)?;
            *len += 1;
        }
        Ok(())
    }

    /// Returns the number of rows appended so far.
    pub fn len(&self) -> usize {
        self.rows
    }

    /// Whether no row has been appended.
    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Returns the appended rows as one batch.
    pub fn finish(mut self) -> SqlResult<RecordBatch> {
        let mut columns = Vec::from_iter(self.builders.iter_mut().map(|(builder, _)| builder.finish()));
        columns.iter_mut().for_each(Array::shrink_to_fit);
        let columns = self.shape.output_builders.iter().map(|place| Arc::clone(&columns[*place])).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows));
        RecordBatch::try_new_with_options(Arc::clone(&self.shape.schema), columns, &options)
            .map_err(|error| SqlError::internal(error.to_string()))
    }
}

/// Appends a field of a common type without creating a datum. Returns `None` if this fast path does not apply.
#[inline]
fn append_directly(builder: &mut ColumnBuilder, payload: Payload<'_>) -> Option<()> {
    match (builder, payload) {
        (ColumnBuilder::Int4(values), Payload::Varint(value)) => values.append_value(value.try_into().ok()?),
        (ColumnBuilder::Int8(values), Payload::Varint(value)) => values.append_value(value),
        (ColumnBuilder::Date(values), Payload::Varint(value)) => values.append_value(value.try_into().ok()?),
        (ColumnBuilder::Timestamp(values), Payload::Varint(value)) => values.append_value(value),
        (ColumnBuilder::Text(values), Payload::Bytes(bytes)) => values.append_value(std::str::from_utf8(bytes).ok()?),
        (ColumnBuilder::Opaque(values, column_type), Payload::Bytes(bytes))
            if column_type.pg_type == PgType::Numeric =>
        {
            values.append_value(binary::stored(&Datum::Numeric(row::unpack(bytes)?), *column_type));
        }
        (ColumnBuilder::Opaque(values, _), Payload::Bytes(bytes)) => values.append_value(bytes),
        (ColumnBuilder::Numeric(values, scale), Payload::Bytes(bytes)) => {
            values.append_value(row::unpack(bytes).filter(|value| value.scale() == *scale)?.mantissa());
        }
        _ => return None,
    }
    Some(())
}
