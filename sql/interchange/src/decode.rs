//! Converts Arrow values to text for the input functions of PostgreSQL's types. Pure logic, without I/O.
//!
//! Going through text makes any Arrow type suit any column that accepts its literal: the int64 1 is the float 1, and
//! the float 1.5 is an error for an integer. A list becomes an array literal for an array column. Other nested values
//! become JSON. Nanoseconds are rounded to microseconds.

use std::fmt::{Display, LowerExp, Write};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, downcast_dictionary_array, downcast_integer_array},
    datatypes::{
        DataType, Date32Type, Date64Type, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type,
        DurationMicrosecondType, DurationMillisecondType, DurationNanosecondType, DurationSecondType, Field,
        Float16Type, Float32Type, Float64Type, IntervalDayTimeType, IntervalMonthDayNanoType, IntervalUnit,
        IntervalYearMonthType, Time32MillisecondType, Time32SecondType, Time64MicrosecondType, Time64NanosecondType,
        TimeUnit, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType,
    },
};
use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, FormatSettings, datetime::DAY_US, text},
};
use pg::{oid, types};

use crate::encode::EXTENSION_KEY;

/// The metadata key that marks a field whose times are in UTC. Arrow's own times have no zone.
pub(crate) const UTC_TIME_KEY: &str = "adjusted_to_utc";
/// The approximate size of the chunks that [`copy_lines`] returns, in bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// The maximum size of the text of one nested value, in bytes. A few bytes of Arrow can stand for billions of NULLs.
const MAX_TEXT_BYTES: usize = 64 << 20;
/// PostgreSQL's range of dates, in days since 1970.
const DAYS: std::ops::RangeInclusive<i32> = -2_440_588..=2_145_042_905;

/// What the type of a column or parameter means for the text of its values.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The oid of the type, or of its element type, without domains.
    scalar_oid: u32,
    is_array: bool,
}

impl Target {
    /// Describes the type with this oid.
    pub fn of(type_oid: u32) -> Self {
        let element = types::element_type(type_oid);
        let scalar = if element == 0 { type_oid } else { element };
        Target { scalar_oid: types::base_type(scalar), is_array: element != 0 }
    }

    /// Returns the text format for the values of `field`, or for the elements of its lists.
    fn text_format(self, field: &Field) -> TextFormat {
        match self.scalar_oid {
            oid::BYTEA => TextFormat::Bytea,
            oid::UUID => TextFormat::Uuid,
            oid::FLOAT8 => TextFormat::Float8,
            oid::TIMETZ if field.metadata().contains_key(UTC_TIME_KEY) => TextFormat::UtcTime,
            _ if has_extension(field, "arrow.uuid") => TextFormat::Uuid,
            _ => TextFormat::Plain,
        }
    }
}

/// Selects among the texts of an Arrow value that has several.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TextFormat {
    /// Binary values are taken as text.
    Plain,
    /// Binary values are written in hex.
    Bytea,
    /// Binary values with the fixed size 16 are UUIDs.
    Uuid,
    /// Narrower floats get all the digits of their value.
    Float8,
    /// Times get the offset +00.
    UtcTime,
}

/// Returns the field of a list's elements; `None` if `data_type` is no list type.
fn element_field(data_type: &DataType) -> Option<&Field> {
    match data_type {
        DataType::List(element) | DataType::LargeList(element) | DataType::FixedSizeList(element, _) => Some(element),
        _ => None,
    }
}

/// Returns whether a field, or the element of its lists, has the extension type `name`.
fn has_extension(field: &Field, name: &str) -> bool {
    let innermost = std::iter::successors(Some(field), |field| element_field(field.data_type())).last();
    innermost.and_then(|field| field.metadata().get(EXTENSION_KEY)).is_some_and(|extension| extension == name)
}

/// Returns the rows of a batch in COPY's text format, in chunks of whole lines. `targets` has one entry for each column.
/// A chunk fails with 0A000 for an unknown Arrow type, and with class 22 for a value that no SQL type has.
pub fn copy_lines<'a>(batch: &'a RecordBatch, targets: &'a [Target]) -> impl Iterator<Item = SqlResult<Bytes>> + 'a {
    let mut rows = 0..batch.num_rows();
    let mut formatter = Formatter::new(batch, targets);
    std::iter::from_fn(move || {
        let mut lines = Vec::new();
        while lines.len() < CHUNK_BYTES
            && let Some(row) = rows.next()
        {
            for at in 0..targets.len() {
                if at > 0 {
                    lines.push(b'\t');
                }
                match formatter.cell(batch, row, at) {
                    Ok(Some(text)) => escape_field(text, &mut lines),
                    Ok(None) => lines.extend_from_slice(b"\\N"),
                    Err(error) => return Some(Err(error)),
                }
            }
            lines.push(b'\n');
        }
        (!lines.is_empty()).then(|| Ok(lines.into()))
    })
}

fn escape_field(text: &str, out: &mut Vec<u8>) {
    for byte in text.bytes() {
        match byte {
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            _ => out.push(byte),
        }
    }
}

/// Returns a row's values as parameters in text format. `targets` has one entry for each column. Fails like
/// [`copy_lines`].
pub fn parameters(batch: &RecordBatch, row: usize, targets: &[Target]) -> SqlResult<Vec<Option<Bytes>>> {
    let mut formatter = Formatter::new(batch, targets);
    let parameter = |at| Ok(formatter.cell(batch, row, at)?.map(|text| Bytes::copy_from_slice(text.as_bytes())));
    (0..targets.len()).map(parameter).collect()
}

/// Returns the SQL type for a new column that holds all values of `field`. Fails with 0A000 if there is none.
pub fn column_definition(field: &Field) -> SqlResult<String> {
    use DataType as Arrow;
    let name = match field.data_type() {
        _ if field.metadata().get(EXTENSION_KEY).is_some_and(|name| name == "arrow.json") => "json",
        Arrow::Boolean => "boolean",
        Arrow::Int8 | Arrow::UInt8 | Arrow::Int16 => "smallint",
        Arrow::UInt16 | Arrow::Int32 => "integer",
        Arrow::UInt32 | Arrow::Int64 => "bigint",
        Arrow::UInt64 => "numeric(20, 0)",
        Arrow::Float16 | Arrow::Float32 => "real",
        Arrow::Float64 => "double precision",
        Arrow::Decimal32(precision, scale)
        | Arrow::Decimal64(precision, scale)
        | Arrow::Decimal128(precision, scale)
        | Arrow::Decimal256(precision, scale) => return Ok(format!("numeric({precision}, {scale})")),
        Arrow::Null | Arrow::Utf8 | Arrow::LargeUtf8 | Arrow::Utf8View => "text",
        Arrow::FixedSizeBinary(16) if has_extension(field, "arrow.uuid") => "uuid",
        Arrow::Binary | Arrow::LargeBinary | Arrow::BinaryView | Arrow::FixedSizeBinary(_) => "bytea",
        Arrow::Date32 | Arrow::Date64 => "date",
        Arrow::Time32(_) | Arrow::Time64(_) => "time",
        Arrow::Timestamp(_, None) => "timestamp",
        Arrow::Timestamp(_, Some(_)) => "timestamptz",
        Arrow::Duration(_) | Arrow::Interval(_) => "interval",
        Arrow::List(element) | Arrow::LargeList(element) | Arrow::FixedSizeList(element, _) => {
            return Ok(format!("{}[]", column_definition(element)?));
        }
        Arrow::Struct(_) | Arrow::Map(..) => "jsonb",
        Arrow::Dictionary(_, values) => return column_definition(&field.clone().with_data_type((**values).clone())),
        other => return Err(unknown_type(other)),
    };
    Ok(name.to_owned())
}

fn unknown_type(data_type: &DataType) -> SqlError {
    SqlError::unsupported(format!("the Arrow type {data_type}"))
}

/// Returns the elements of a list; `None` if `array` has no list type.
fn list_at(array: &dyn Array, row: usize) -> Option<ArrayRef> {
    match array.data_type() {
        DataType::List(_) => Some(array.as_list::<i32>().value(row)),
        DataType::LargeList(_) => Some(array.as_list::<i64>().value(row)),
        DataType::FixedSizeList(..) => Some(array.as_fixed_size_list().value(row)),
        _ => None,
    }
}

/// Returns the array and position that hold a value, which may be in a dictionary; `None` for NULL.
fn resolve(array: &dyn Array, row: usize) -> Option<(&dyn Array, usize)> {
    downcast_dictionary_array!(
        array => resolve(array.values(), array.key(row)?),
        DataType::Null => None,
        _ => array.is_valid(row).then_some((array, row)),
    )
}

/// Builds the text of one value at a time.
struct Formatter {
    out: String,
    settings: FormatSettings,
    /// For each column, the text format of its values, and whether its target is an array.
    columns: Vec<(TextFormat, bool)>,
}

impl Formatter {
    fn new(batch: &RecordBatch, targets: &[Target]) -> Self {
        let columns = targets.iter().zip(batch.schema_ref().fields());
        let columns = columns.map(|(target, field)| (target.text_format(field), target.is_array)).collect();
        Formatter { out: String::new(), settings: FormatSettings::default(), columns }
    }

    fn cell(&mut self, batch: &RecordBatch, row: usize, column: usize) -> SqlResult<Option<&str>> {
        let Some((array, row)) = resolve(batch.column(column), row) else { return Ok(None) };
        self.out.clear();
        let (text_format, is_array) = self.columns[column];
        let written = match list_at(array, row).filter(|_| is_array) {
            Some(elements) => self.array(&elements, text_format),
            None => self.value(array, row, if is_array { TextFormat::Plain } else { text_format }),
        };
        let name = batch.schema_ref().field(column).name();
        written.map(|()| Some(&*self.out)).map_err(|error| error.with_place(format!("column \"{name}\"")))
    }

    fn put(&mut self, value: impl Display) {
        write!(self.out, "{value}").expect("a String takes everything");
    }

    /// Writes `count` items between the two `brackets`, separated by commas.
    fn sequence(
        &mut self,
        brackets: [char; 2],
        count: usize,
        mut item: impl FnMut(&mut Self, usize) -> SqlResult<()>,
    ) -> SqlResult<()> {
        self.out.push(brackets[0]);
        for at in 0..count {
            if at > 0 {
                self.out.push(',');
            }
            item(self, at)?;
            if self.out.len() > MAX_TEXT_BYTES {
                let message = format!("a nested value has more than {MAX_TEXT_BYTES} bytes");
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
            }
        }
        self.out.push(brackets[1]);
        Ok(())
    }

    /// Returns the text of a value instead of writing it.
    fn text_of(&mut self, array: &dyn Array, row: usize, text_format: TextFormat) -> SqlResult<String> {
        let start = self.out.len();
        self.value(array, row, text_format).map(|()| self.out.split_off(start))
    }

    fn array(&mut self, elements: &dyn Array, text_format: TextFormat) -> SqlResult<()> {
        self.sequence(['{', '}'], elements.len(), |this, at| {
            match resolve(elements, at) {
                None => this.put("NULL"),
                Some((array, row)) if let Some(inner) = list_at(array, row) => this.array(&inner, text_format)?,
                Some((array, row)) => {
                    let text = this.text_of(array, row, text_format)?;
                    this.put(format_args!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")));
                }
            }
            Ok(())
        })
    }

    /// Writes a list, a struct or a map as JSON.
    fn json(&mut self, array: &dyn Array, row: usize) -> SqlResult<()> {
        if let Some((elements, field)) = list_at(array, row).zip(element_field(array.data_type())) {
            return self.sequence(['[', ']'], elements.len(), |this, at| this.json_member(field, &elements, at));
        }

        if let DataType::Struct(fields) = array.data_type() {
            return self.sequence(['{', '}'], fields.len(), |this, at| {
                this.put(format_args!("{}:", serde_json::Value::from(fields[at].name().as_str())));
                this.json_member(&fields[at], array.as_struct().column(at), row)
            });
        }

        let entries = array.as_map().value(row);
        self.sequence(['{', '}'], entries.len(), |this, at| {
            let key = resolve(entries.column(0), at);
            let key = key.map(|(keys, at)| this.text_of(keys, at, json_text_format(&entries.fields()[0])));
            this.put(format_args!("{}:", serde_json::Value::from(key.transpose()?.unwrap_or_default())));
            this.json_member(&entries.fields()[1], entries.column(1), at)
        })
    }

    fn json_member(&mut self, field: &Field, array: &dyn Array, row: usize) -> SqlResult<()> {
        let Some((array, row)) = resolve(array, row) else {
            self.put("null");
            return Ok(());
        };

        let data_type = array.data_type();
        let text = self.text_of(array, row, json_text_format(field))?;
        let is_number = data_type.is_numeric() && text.ends_with(|last: char| last.is_ascii_digit());
        let is_document = || has_extension(field, "arrow.json") && text.parse::<serde_json::Value>().is_ok();
        if is_number || data_type == &DataType::Boolean || data_type.is_nested() || is_document() {
            self.put(text)
        } else {
            self.put(serde_json::Value::from(text))
        }
        Ok(())
    }

    /// Writes a value that is neither NULL nor in a dictionary.
    fn value(&mut self, array: &dyn Array, row: usize, text_format: TextFormat) -> SqlResult<()> {
        let is_bytea = text_format == TextFormat::Bytea;
        downcast_integer_array!(
            array => self.put(array.value(row)),
            DataType::Boolean => self.put(array.as_boolean().value(row)),
            DataType::Float16 => self.float(array.as_primitive::<Float16Type>().value(row).to_f32(), text_format),
            DataType::Float32 => self.float(array.as_primitive::<Float32Type>().value(row), text_format),
            DataType::Float64 => self.float(array.as_primitive::<Float64Type>().value(row), text_format),
            DataType::Decimal32(_, scale) => self.decimal(array.as_primitive::<Decimal32Type>().value(row), *scale),
            DataType::Decimal64(_, scale) => self.decimal(array.as_primitive::<Decimal64Type>().value(row), *scale),
            DataType::Decimal128(_, scale) => self.decimal(array.as_primitive::<Decimal128Type>().value(row), *scale),
            DataType::Decimal256(_, scale) => self.decimal(array.as_primitive::<Decimal256Type>().value(row), *scale),
            DataType::Utf8 => self.out.push_str(array.as_string::<i32>().value(row)),
            DataType::LargeUtf8 => self.out.push_str(array.as_string::<i64>().value(row)),
            DataType::Utf8View => self.out.push_str(array.as_string_view().value(row)),
            DataType::Binary => self.binary(array.as_binary::<i32>().value(row), is_bytea)?,
            DataType::LargeBinary => self.binary(array.as_binary::<i64>().value(row), is_bytea)?,
            DataType::BinaryView => self.binary(array.as_binary_view().value(row), is_bytea)?,
            DataType::FixedSizeBinary(_) => {
                let bytes = array.as_fixed_size_binary().value(row);
                match uuid::Uuid::from_slice(bytes) {
                    Ok(uuid) if text_format == TextFormat::Uuid => self.put(uuid),
                    _ => self.binary(bytes, is_bytea)?,
                }
            }
            DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..) => self.json(array, row)?,
            DataType::Struct(_) | DataType::Map(..) => self.json(array, row)?,
            DataType::Time32(_) | DataType::Time64(_) if text_format == TextFormat::UtcTime => {
                self.temporal(array, row)?;
                self.put("+00");
            }
            _ => self.temporal(array, row)?,
        );
        Ok(())
    }

    /// Writes the shortest text that reads back as `number`. A whole number in the range of `bigint` gets its exact digits.
    fn float<T: Copy + Display + LowerExp + Into<f64>>(&mut self, number: T, text_format: TextFormat) {
        let wide: f64 = number.into();
        match wide.abs() {
            size if size.fract() == 0.0 && size <= i64::MAX as f64 => self.put(format_args!("{wide:.0}")),
            _ if text_format == TextFormat::Float8 => self.put(format_args!("{wide:e}")),
            size if (1e-5..1e15).contains(&size) => self.put(number),
            _ => self.put(format_args!("{number:e}")),
        }
    }

    fn decimal(&mut self, mantissa: impl Display, scale: i8) {
        let mantissa = mantissa.to_string();
        let places = usize::from(scale.unsigned_abs());
        if scale <= 0 {
            return self.put(format_args!("{mantissa}{:0<places$}", ""));
        }
        let (sign, digits) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
        self.put(format_args!("{sign}{whole:0>1}.{fraction:0>places$}"));
    }

    fn binary(&mut self, bytes: &[u8], is_bytea: bool) -> SqlResult<()> {
        if is_bytea {
            self.put(format_args!("\\x{}", hex::encode(bytes)))
        } else {
            self.put(text::checked_text(&Bytes::copy_from_slice(bytes))?.as_str())
        }
        Ok(())
    }

    fn temporal(&mut self, array: &dyn Array, row: usize) -> SqlResult<()> {
        use TimeUnit::{Microsecond, Millisecond, Nanosecond, Second};
        macro_rules! value {
            ($arrow_type:ty) => {
                array.as_primitive::<$arrow_type>().value(row)
            };
        }

        match array.data_type() {
            DataType::Date32 => self.date(value!(Date32Type).into())?,
            DataType::Date64 => self.date(value!(Date64Type).div_euclid(DAY_US / 1000))?,
            DataType::Timestamp(unit, zone) => {
                let count = match unit {
                    Second => value!(TimestampSecondType),
                    Millisecond => value!(TimestampMillisecondType),
                    Microsecond => value!(TimestampMicrosecondType),
                    Nanosecond => value!(TimestampNanosecondType),
                };
                self.timestamp(count, *unit, zone.is_some())?;
            }
            DataType::Time32(Second) => self.time(micros(value!(Time32SecondType), Second)),
            DataType::Time32(Millisecond) => self.time(micros(value!(Time32MillisecondType), Millisecond)),
            DataType::Time64(Microsecond) => self.time(micros(value!(Time64MicrosecondType), Microsecond)),
            DataType::Time64(Nanosecond) => self.time(micros(value!(Time64NanosecondType), Nanosecond)),
            DataType::Duration(Second) => self.interval(0, 0, micros(value!(DurationSecondType), Second)),
            DataType::Duration(Millisecond) => {
                self.interval(0, 0, micros(value!(DurationMillisecondType), Millisecond))
            }
            DataType::Duration(Microsecond) => {
                self.interval(0, 0, micros(value!(DurationMicrosecondType), Microsecond))
            }
            DataType::Duration(Nanosecond) => self.interval(0, 0, micros(value!(DurationNanosecondType), Nanosecond)),
            DataType::Interval(IntervalUnit::YearMonth) => self.interval(value!(IntervalYearMonthType), 0, 0),
            DataType::Interval(IntervalUnit::DayTime) => {
                let interval = value!(IntervalDayTimeType);
                self.interval(0, interval.days, micros(interval.milliseconds, Millisecond));
            }
            DataType::Interval(IntervalUnit::MonthDayNano) => {
                let interval = value!(IntervalMonthDayNanoType);
                self.interval(interval.months, interval.days, micros(interval.nanoseconds, Nanosecond));
            }
            other => return Err(unknown_type(other)),
        }
        Ok(())
    }

    fn datum(&mut self, datum: &Datum) {
        text::format(datum, datum.pg_type().plain(), &self.settings, &mut self.out);
    }

    fn date(&mut self, days: i64) -> SqlResult<()> {
        match i32::try_from(days) {
            Ok(days) if days <= -i32::MAX => self.put("-infinity"),
            Ok(days) if days == i32::MAX || DAYS.contains(&days) => self.datum(&Datum::Date(days)),
            _ => return Err(out_of_range("date")),
        }
        Ok(())
    }

    fn timestamp(&mut self, count: i64, unit: TimeUnit, has_zone: bool) -> SqlResult<()> {
        if count.unsigned_abs() >= i64::MAX.unsigned_abs() {
            self.put(if count < 0 { "-infinity" } else { "infinity" });
            return Ok(());
        }
        let micros = i64::try_from(micros(count, unit)).ok().filter(|us| *us >= i64::from(*DAYS.start()) * DAY_US);
        let micros = micros.ok_or_else(|| out_of_range("timestamp"))?;
        self.datum(&if has_zone { Datum::TimestampTz(micros) } else { Datum::Timestamp(micros) });
        Ok(())
    }

    fn time(&mut self, micros: i128) {
        let sign = if micros < 0 { "-" } else { "" };
        let seconds = micros.abs() / 1_000_000;
        let fraction = micros.abs() % 1_000_000;
        self.put(format_args!(
            "{sign}{:02}:{:02}:{:02}.{fraction:06}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60
        ));
    }

    /// Writes an interval. Each part has a sign, so the setting `IntervalStyle` does not change its meaning.
    fn interval(&mut self, months: i32, days: i32, micros: i128) {
        self.put(format_args!("{months:+} months {days:+} days {micros:+} microseconds"));
    }
}

/// Returns the text format for a member of a JSON document.
fn json_text_format(field: &Field) -> TextFormat {
    if has_extension(field, "arrow.uuid") { TextFormat::Uuid } else { TextFormat::Bytea }
}

fn out_of_range(type_name: &str) -> SqlError {
    SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, format!("{type_name} out of range"))
}

/// Converts a `count` of `unit` to microseconds, rounding to the nearest.
fn micros(count: impl Into<i128>, unit: TimeUnit) -> i128 {
    let count = count.into();
    match unit {
        TimeUnit::Second => count * 1_000_000,
        TimeUnit::Millisecond => count * 1000,
        TimeUnit::Microsecond => count,
        TimeUnit::Nanosecond => (count + 500).div_euclid(1000),
    }
}
