//! Converts a result to the Arrow that clients and Parquet files get. Pure logic, without I/O.
//!
//! | PostgreSQL | Arrow | refused values |
//! | --- | --- | --- |
//! | boolean, integers, floats, oid, bytea | Boolean, Int16 to Int64, Float32, Float64, UInt32, Binary | |
//! | numeric(p, s) with 0 ≤ s ≤ p ≤ 38 | Decimal128(p, s) | NaN |
//! | date, timestamp, timestamptz | Date32, Timestamp(µs), Timestamp(µs, UTC) | |
//! | time | Time64(µs) | 24:00 |
//! | uuid; json, jsonb | the extension types `arrow.uuid` and `arrow.json` | |
//! | arrays of built-in scalar types and enums | List | more dimensions; a lower bound other than 1 |
//! | all others | Utf8, with the type's text form under default settings | |
//!
//! Wider decimals and intervals are text, because common readers return wrong values for Parquet's types. Infinite
//! dates and timestamps are ±(2³¹−1) and ±(2⁶³−1), as in DuckDB. A domain counts as its base type.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{
        ArrayRef, AsArray, BinaryArray, BooleanArray, FixedSizeBinaryArray, ListArray, PrimitiveArray, RecordBatch,
        RecordBatchOptions, StringArray, StringBuilder,
    },
    buffer::OffsetBuffer,
    datatypes::{
        ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Field, FieldRef, Float32Type, Float64Type, Int16Type,
        Int32Type, Int64Type, Schema, SchemaRef, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType, UInt32Type,
    },
    error::ArrowError,
};
use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, sql_error},
    types::{
        ColumnType, Datum, FormatSettings, PgType,
        arrow::{data_type, datum_at},
        datetime::{DAY_US, POSTGRES_EPOCH_DAYS},
        text, values,
    },
};
use pg::{SessionSnapshot, Value, oid, types};

use crate::room::OutputSize;

/// The key of the field metadata that names an Arrow extension type.
pub(crate) const EXTENSION_KEY: &str = "ARROW:extension:name";
/// The key of the field metadata that has the parameters of its extension type.
pub(crate) const EXTENSION_METADATA_KEY: &str = "ARROW:extension:metadata";
/// `pg_type.oid` of `box` and `aclitem`. The elements of a `box[]` are not separated by commas, and an `aclitem[]` has
/// no binary form.
const TYPES_WITHOUT_LIST: [u32; 2] = [603, 1033];

/// Converts the rows of one result to Arrow batches.
#[derive(Debug)]
pub struct Encoder {
    schema: SchemaRef,
    types: Vec<ColumnType>,
    /// Default settings, so that a text form reads back exactly, whatever the session has set.
    settings: (FormatSettings, SessionSnapshot),
}

/// Returns the nullable Arrow field for a column with this type and modifier.
fn field(name: &str, type_oid: u32, type_mod: i32) -> Field {
    let (type_oid, type_mod) = types::below_domains(type_oid, type_mod);
    let column_type = ColumnType { pg_type: PgType::from_oid(type_oid).unwrap_or(PgType::Text), type_mod };
    let arrow_type = match column_type.pg_type {
        pg_type if pg_type.is_shown() => DataType::Utf8,
        _ if let Some(element) = list_element(type_oid) => DataType::List(field("element", element, type_mod).into()),
        _ if type_oid == oid::TIME => DataType::Time64(TimeUnit::Microsecond),
        _ if column_type.is_opaque() => DataType::Utf8,
        _ => data_type(column_type),
    };

    let extension = match type_oid {
        oid::UUID => Some("arrow.uuid"),
        oid::JSON | oid::JSONB => Some("arrow.json"),
        _ => None,
    };
    let metadata = extension.map(|name| [(EXTENSION_KEY, name), (EXTENSION_METADATA_KEY, "")]).into_iter().flatten();
    let metadata: HashMap<_, _> = metadata.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Field::new(name, arrow_type, true).with_metadata(metadata)
}

/// Returns the type of the elements of an array type that becomes a List.
fn list_element(array: u32) -> Option<u32> {
    let element = types::base_type(types::element_type(array));
    let pg_type = PgType::from_oid(element).filter(|_| element != 0)?;
    let is_scalar = match pg_type.row().category {
        'E' => true,
        'A' | 'C' | 'P' => false,
        _ => element < pg::oids::FIRST_USER && !TYPES_WITHOUT_LIST.contains(&element),
    };
    (is_scalar && !matches!(array, oid::INT2VECTOR | oid::OIDVECTOR)).then(|| types::element_type(array))
}

fn refusal(value: &str) -> SqlError {
    sql_error!(FEATURE_NOT_SUPPORTED, "Arrow and Parquet cannot hold {value}")
        .with_hint("Cast the column to text, as in SELECT x::text. That text loads into the original type again.")
}

fn internal_error(error: ArrowError) -> SqlError {
    SqlError::internal(error.to_string())
}

impl Encoder {
    /// Creates the encoder for columns with these names and types.
    pub fn new<'a>(columns: impl IntoIterator<Item = (&'a str, ColumnType)>) -> Self {
        let typed_field = |(name, of): (&str, ColumnType)| (field(name, of.pg_type.oid(), of.type_mod), of);
        let (fields, types): (Vec<Field>, _) = columns.into_iter().map(typed_field).unzip();
        Encoder { schema: Arc::new(Schema::new(fields)), types, settings: Default::default() }
    }

    /// Returns the schema of all batches. Its fields are nullable.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Converts `rows` rows, as a portal returns them in binary format. `datum` gets a row's and a column's index.
    /// Fails with 0A000 for a value that Arrow cannot hold, and with 53200 if the node has no room for the batch.
    pub fn encode_rows(&self, rows: usize, datum: impl Fn(usize, usize) -> SqlResult<Datum>) -> SqlResult<RecordBatch> {
        self.batch(rows, |at, field| self.of_datums((0..rows).map(|row| datum(row, at)), self.types[at], field))
    }

    /// Converts a batch of the columnar engine, whose columns are represented as `forms`. Most columns are passed on
    /// without a copy. Fails like [`Encoder::encode_rows`].
    pub fn encode_columns(&self, batch: &RecordBatch, forms: &[ColumnType]) -> SqlResult<RecordBatch> {
        if batch.num_columns() != self.types.len() || forms.len() != self.types.len() {
            return Err(SqlError::internal("a batch does not have the columns of its result"));
        }

        self.batch(batch.num_rows(), |at, field| {
            let column = batch.column(at);
            let form = forms[at];
            if column.data_type() == field.data_type() && !form.is_opaque() {
                return Ok(match form.pg_type {
                    PgType::Date => Arc::new(column.as_primitive::<Date32Type>().unary::<_, Date32Type>(external_date)),
                    PgType::Timestamp | PgType::TimestampTz => {
                        let micros = column.as_primitive::<TimestampMicrosecondType>();
                        let micros = micros.unary::<_, TimestampMicrosecondType>(|micros| micros.max(-i64::MAX));
                        Arc::new(micros.with_data_type(field.data_type().clone()))
                    }
                    PgType::Bpchar if let Some(width) = form.max_characters() => padded(column.as_string(), width)?,
                    _ => Arc::clone(column),
                });
            }

            let datums = (0..column.len()).map(|row| match datum_at(column, row)? {
                Datum::Bytea(bytes) if form.is_opaque() => Ok(Datum::Other(bytes)),
                datum => Ok(datum),
            });
            self.of_datums(datums, form, field)
        })
    }

    fn batch(&self, rows: usize, column: impl Fn(usize, &Field) -> SqlResult<ArrayRef>) -> SqlResult<RecordBatch> {
        let mut size = OutputSize::default();
        let mut columns = Vec::with_capacity(self.types.len());
        for (at, field) in self.schema.fields().iter().enumerate() {
            let array = column(at, field).map_err(|error| error.with_place(format!("column \"{}\"", field.name())))?;
            size.add(array.to_data().get_slice_memory_size().map_err(internal_error)?)?;
            columns.push(array);
        }

        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options).map_err(internal_error)
    }

    fn of_datums(
        &self,
        datums: impl Iterator<Item = SqlResult<Datum>>,
        of: ColumnType,
        field: &Field,
    ) -> SqlResult<ArrayRef> {
        let mut size = OutputSize::default();
        if field.data_type() != &DataType::Utf8 {
            let mut values = Vec::with_capacity(datums.size_hint().0);
            for datum in datums {
                let datum = datum?;
                size.add(datum.heap_bytes())?;
                values.push(values::value(&datum, of)?);
            }
            return self.of_values(values, of.pg_type.oid(), field.data_type());
        }

        let mut builder = StringBuilder::new();
        let mut scratch = String::new();
        for datum in datums {
            match datum? {
                Datum::Null => {
                    builder.append_null();
                    continue;
                }
                Datum::Other(bytes) if !of.pg_type.is_shown() => scratch = self.opaque_text(&bytes, of)?,
                datum => {
                    scratch.clear();
                    text::format(&datum, of, &self.settings.0, &mut scratch);
                }
            }
            size.add(scratch.len())?;
            builder.append_value(&scratch);
        }
        Ok(Arc::new(builder.finish()))
    }

    fn opaque_text(&self, bytes: &Bytes, of: ColumnType) -> SqlResult<String> {
        match values::stored_text(bytes, of.pg_type) {
            Some(text) => Ok(text.to_owned()),
            None => {
                let value = values::opaque_value(bytes, of.pg_type)?;
                Ok(pg::io::output(of.pg_type.oid(), &value, &self.settings.1)?.unwrap_or_default())
            }
        }
    }

    fn of_values(&self, values: Vec<Value>, type_oid: u32, to: &DataType) -> SqlResult<ArrayRef> {
        /// Returns for each value the result of `$cell`, or `None` for NULL.
        macro_rules! cells {
            ($variant:pat => $cell:expr) => {
                values.iter().map(|value| match value {
                    Value::Null => Ok(None),
                    $variant => Ok(Some($cell)),
                    _ => Err(SqlError::internal(format!("a value does not suit the Arrow type {to}"))),
                })
            };
        }

        match to {
            DataType::Boolean => Ok(Arc::new(cells!(Value::Bool(v) => *v).collect::<SqlResult<BooleanArray>>()?)),
            DataType::Int16 => primitive::<Int16Type>(cells!(Value::Int2(v) => *v), to),
            DataType::Int32 => primitive::<Int32Type>(cells!(Value::Int4(v) => *v), to),
            DataType::Int64 => primitive::<Int64Type>(cells!(Value::Int8(v) => *v), to),
            DataType::UInt32 => primitive::<UInt32Type>(cells!(Value::Oid(v) => *v), to),
            DataType::Float32 => primitive::<Float32Type>(cells!(Value::Float4(v) => *v), to),
            DataType::Float64 => primitive::<Float64Type>(cells!(Value::Float8(v) => *v), to),
            DataType::Decimal128(precision, scale) => {
                primitive::<Decimal128Type>(cells!(Value::Numeric(v) => mantissa(v, *precision, *scale)?), to)
            }
            DataType::Date32 => primitive::<Date32Type>(cells!(Value::Date(v) => days_since_1970(*v)), to),
            DataType::Time64(_) => primitive::<Time64MicrosecondType>(
                cells!(Value::Time(v) => Some(*v).filter(|v| *v < DAY_US).ok_or_else(|| refusal("the time 24:00:00"))?),
                to,
            ),
            DataType::Timestamp(..) => primitive::<TimestampMicrosecondType>(
                cells!(Value::Timestamp(v) | Value::TimestampTz(v) => micros_since_1970(*v)?),
                to,
            ),
            DataType::Binary => Ok(Arc::new(cells!(Value::Bytea(v) => v).collect::<SqlResult<BinaryArray>>()?)),
            DataType::FixedSizeBinary(size) => {
                let cells = cells!(Value::Uuid(v) => v).collect::<SqlResult<Vec<_>>>()?.into_iter();
                Ok(Arc::new(
                    FixedSizeBinaryArray::try_from_sparse_iter_with_size(cells, *size).map_err(internal_error)?,
                ))
            }
            DataType::List(element) => self.of_arrays(values, types::element_type(type_oid), element),
            _ => {
                let mut size = OutputSize::default();
                let mut builder = StringBuilder::new();
                for value in &values {
                    let text = pg::io::output(type_oid, value, &self.settings.1)?;
                    size.add(text.as_ref().map_or(0, String::len))?;
                    builder.append_option(text);
                }
                Ok(Arc::new(builder.finish()))
            }
        }
    }

    fn of_arrays(&self, arrays: Vec<Value>, element_oid: u32, element: &FieldRef) -> SqlResult<ArrayRef> {
        let validity = arrays.iter().map(|array| !array.is_null()).collect();
        let mut lengths = Vec::with_capacity(arrays.len());
        let mut elements = Vec::new();
        for array in arrays {
            let cells = match array {
                Value::Null => Vec::new(),
                Value::Array(array) => match &array.dims[..] {
                    [] | [pg::ArrayDim { lower: 1, .. }] => array.values,
                    [_] => return Err(refusal("an array whose first subscript is not 1")),
                    _ => return Err(refusal("an array of several dimensions")),
                },
                _ => return Err(SqlError::internal("a value of an array type is no array")),
            };
            lengths.push(cells.len());
            elements.extend(cells.into_iter().map(|cell| cell.unwrap_or(Value::Null)));
        }

        let elements = self.of_values(elements, element_oid, element.data_type())?;
        let list =
            ListArray::try_new(Arc::clone(element), OffsetBuffer::from_lengths(lengths), elements, Some(validity));
        Ok(Arc::new(list.map_err(internal_error)?))
    }
}

fn primitive<T: ArrowPrimitiveType>(
    cells: impl Iterator<Item = SqlResult<Option<T::Native>>>,
    data_type: &DataType,
) -> SqlResult<ArrayRef> {
    Ok(Arc::new(cells.collect::<SqlResult<PrimitiveArray<T>>>()?.with_data_type(data_type.clone())))
}

/// Restores the trailing blanks of `character(width)`, which the columnar engine leaves out.
fn padded(texts: &StringArray, width: u32) -> SqlResult<ArrayRef> {
    let mut size = OutputSize::default();
    let mut builder = StringBuilder::new();
    let mut scratch = String::new();
    for text in texts {
        let Some(text) = text else {
            builder.append_null();
            continue;
        };

        text.clone_into(&mut scratch);
        scratch.extend(std::iter::repeat_n(' ', (width as usize).saturating_sub(text.chars().count())));
        size.add(scratch.len())?;
        builder.append_value(&scratch);
    }
    Ok(Arc::new(builder.finish()))
}

fn mantissa(number: &pg::Numeric, precision: u8, scale: i8) -> SqlResult<i128> {
    let mantissa = number.to_decimal(scale.unsigned_abs().into()).ok_or_else(|| refusal("NaN in a decimal column"))?;
    let fits = mantissa.unsigned_abs() < 10_u128.pow(precision.into()) && i64::from(number.dscale()) <= scale.into();
    if fits { Ok(mantissa) } else { Err(refusal("a number with more digits than its column declares")) }
}

/// Replaces PostgreSQL's −infinity by DuckDB's.
fn external_date(days: i32) -> i32 {
    days.max(-i32::MAX)
}

fn days_since_1970(days: i32) -> i32 {
    if days == i32::MIN { external_date(days) } else { days.saturating_add(POSTGRES_EPOCH_DAYS) }
}

fn micros_since_1970(micros: i64) -> SqlResult<i64> {
    if micros == i64::MIN || micros == i64::MAX {
        return Ok(micros.max(-i64::MAX));
    }
    let finite = micros.checked_add(values::EPOCH_US).filter(|micros| *micros != i64::MAX);
    finite.ok_or_else(|| refusal("a time after 294247-01-10 04:00:54 UTC"))
}
