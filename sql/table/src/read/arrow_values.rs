//! Converts whole Arrow columns to values and back. `catalog::types::arrow` maps column types to Arrow types. Pure
//! logic, without I/O.

use arrow::{
    array::{Array, ArrayRef, AsArray},
    datatypes::{DataType, Decimal128Type, Float64Type, Int32Type, Int64Type},
};
use catalog::{
    error::{SqlResult, sql_bail},
    types::{
        ColumnType, PgType,
        arrow::{ColumnBuilder, datum_at},
        values,
    },
};
use pg::{Numeric, Value};

/// Maximum number of enum labels that are cached while a column is converted. The cache is searched linearly.
const MAX_LABELS: usize = 32;
/// The most bytes of the values in one column. Arrow panics when their offsets pass 2 GB.
const MAX_COLUMN_BYTES: usize = 1 << 30;

/// Converts an Arrow column of the SQL type `column_type` to values.
pub fn values_of(column: &ArrayRef, column_type: ColumnType) -> SqlResult<Vec<Value>> {
    fn each<T>(cells: impl IntoIterator<Item = Option<T>>, value: impl Fn(T) -> Value) -> SqlResult<Vec<Value>> {
        Ok(cells.into_iter().map(|cell| cell.map_or(Value::Null, &value)).collect())
    }

    match *column.data_type() {
        DataType::Int32 => each(column.as_primitive::<Int32Type>(), Value::Int4),
        DataType::Int64 => each(column.as_primitive::<Int64Type>(), Value::Int8),
        DataType::Float64 => each(column.as_primitive::<Float64Type>(), Value::Float8),
        DataType::Decimal128(_, scale @ 0..) => each(column.as_primitive::<Decimal128Type>(), |mantissa| {
            Value::Numeric(Numeric::from_decimal(mantissa, scale.unsigned_abs().into()))
        }),
        DataType::Utf8 if column_type.pg_type != PgType::Bpchar => {
            each(column.as_string::<i32>(), |text| Value::Text(text.to_owned()))
        }
        DataType::Binary if column_type.is_opaque() => opaque_values(column, column_type.pg_type),
        _ => (0..column.len()).map(|row| values::value(&datum_at(column, row)?, column_type)).collect(),
    }
}

fn opaque_values(column: &ArrayRef, pg_type: PgType) -> SqlResult<Vec<Value>> {
    let mut labels = Vec::<(&[u8], Value)>::new();
    let is_enum = pg_type.row().category == 'E';
    let decoded_values = column.as_binary::<i32>().iter().map(|cell| {
        let Some(bytes) = cell else { return Ok(Value::Null) };
        if let Some(text) = values::stored_text(bytes, pg_type) {
            return Ok(Value::Text(text.to_owned()));
        }
        if let Some((_, value)) = labels.iter().find(|(label, _)| *label == bytes) {
            return Ok(value.clone());
        }

        let value = values::opaque_value(bytes, pg_type)?;
        if is_enum && labels.len() < MAX_LABELS {
            labels.push((bytes, value.clone()));
        }
        Ok(value)
    });
    decoded_values.collect()
}

/// Builds one Arrow column from chunks of values. Fails with 0A000 for a numeric that the Arrow decimal type cannot
/// hold, with 53200 without the memory, and with 54000 beyond 1 GB.
pub fn column_of(
    chunks: impl IntoIterator<Item = SqlResult<Vec<Value>>>,
    column_type: ColumnType,
) -> SqlResult<ArrayRef> {
    let mut builder = ColumnBuilder::stored(column_type, 0);
    let mut bytes = 0;
    for chunk in chunks {
        let chunk = chunk?;
        bytes += chunk.iter().map(pg::eval::value_bytes).sum::<usize>();
        if bytes > MAX_COLUMN_BYTES {
            sql_bail!(PROGRAM_LIMIT_EXCEEDED, "the values of a batch of rows exceed 1 GB");
        }
        // The builder's buffer doubles as it grows.
        memory::check_room(2 * bytes)?;
        chunk.into_iter().try_for_each(|value| builder.push(&values::datum(value, column_type)?))?;
    }
    Ok(builder.finish())
}
