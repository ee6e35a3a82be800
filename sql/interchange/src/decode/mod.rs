//! Converts Arrow values to text for the input functions of PostgreSQL's types. Pure logic, without I/O.
//!
//! The text is the one that gives the result of PostgreSQL's cast from the value's own type. So a timestamp with a zone
//! is written in the session's zone for a `date`, and a string column gets what the output function writes. Unlike a
//! cast, text does not round a fraction to an integer, or a float to 15 digits.
//!
//! A list becomes an array literal for an array column. Other nested values become JSON. Nanoseconds are rounded to
//! microseconds. `target` lists which values a type takes, and `annotation` the extension types that are understood.

pub(crate) mod annotation;
mod target;

use std::fmt::{Display, LowerExp, Write};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, downcast_dictionary_array, downcast_integer_array},
    datatypes::{
        DataType, Date32Type, Date64Type, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type,
        DurationMicrosecondType, DurationMillisecondType, DurationNanosecondType, DurationSecondType, Field,
        Float16Type, Float32Type, Float64Type, Int8Type, IntervalDayTimeType, IntervalMonthDayNanoType, IntervalUnit,
        IntervalYearMonthType, Time32MillisecondType, Time32SecondType, Time64MicrosecondType, Time64NanosecondType,
        TimeUnit, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType,
    },
};
use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, sql_bail, sql_error},
    types::{Datum, FormatSettings, PgType, datetime::DAY_US, text},
};

pub use self::target::Target;
use self::{
    annotation::{Annotation, srid_of},
    target::TypeClass,
};
use crate::room::OutputSize;

/// The approximate size of the chunks that [`copy_lines`] returns, in bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// The maximum size of the text of one nested value, in bytes. A few bytes of Arrow can stand for billions of NULLs.
const MAX_TEXT_BYTES: usize = 64 << 20;
/// PostgreSQL's range of dates, in days since 1970.
const DAYS: std::ops::RangeInclusive<i32> = -2_440_588..=2_145_042_905;
/// The number of digits of a date that is written as the integer YYYYMMDD.
const DATE_KEY_DIGITS: usize = 8;

/// Selects among the texts of an Arrow value that has several.
#[derive(Clone, Copy)]
struct TextFormat {
    /// The types that will read the text.
    class: TypeClass,
    annotation: Annotation,
    /// The reference system of geometries, if their field names one.
    srid: Option<i32>,
}

impl TextFormat {
    /// Returns the format for the values of `field`, or for the elements of its lists. Fails with 0A000 if their meaning
    /// is unknown.
    fn of(field: &Field, class: TypeClass) -> SqlResult<Self> {
        let annotation = Annotation::of(field)?;
        let is_shape = class == TypeClass::Shape && matches!(annotation, Annotation::Wkb | Annotation::Wkt);
        let srid = if is_shape { srid_of(field)? } else { None };
        Ok(TextFormat { class, annotation, srid })
    }
}

/// Returns the field of a list's elements; `None` if `data_type` is no list type.
fn element_field(data_type: &DataType) -> Option<&Field> {
    match data_type {
        DataType::List(element) | DataType::LargeList(element) | DataType::FixedSizeList(element, _) => Some(element),
        _ => None,
    }
}

/// Returns the rows of a batch in COPY's text format, in chunks of whole lines. `targets` has one entry for each column,
/// and `settings` are those of the session.
///
/// Fails, or a chunk does: with 0A000 for an unknown Arrow type, with 42804 for one that its target does not take,
/// with class 22 for a value that no SQL type has, and like [`pg::interrupt::step`].
pub fn copy_lines<'a>(
    batch: &'a RecordBatch,
    targets: &'a [Target],
    settings: &FormatSettings,
) -> SqlResult<impl Iterator<Item = SqlResult<Bytes>> + use<'a>> {
    let mut rows = 0..batch.num_rows();
    let mut formatter = Formatter::new(batch, targets, settings)?;
    Ok(std::iter::from_fn(move || {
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
    }))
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
pub fn parameters(
    batch: &RecordBatch,
    row: usize,
    targets: &[Target],
    settings: &FormatSettings,
) -> SqlResult<Vec<Option<Bytes>>> {
    let mut formatter = Formatter::new(batch, targets, settings)?;
    let parameter = |at| Ok(formatter.cell(batch, row, at)?.map(|text| Bytes::copy_from_slice(text.as_bytes())));
    (0..targets.len()).map(parameter).collect()
}

/// Returns the SQL type for a new column that holds all values of `field`. Fails with 0A000 if there is none.
pub fn column_definition(field: &Field) -> SqlResult<String> {
    use DataType as Arrow;
    let annotation = Annotation::of(field)?;
    let name = match field.data_type() {
        Arrow::Utf8 | Arrow::LargeUtf8 | Arrow::Utf8View if annotation == Annotation::Json => "json",
        Arrow::Int8 if annotation == Annotation::Bool8 => "boolean",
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
        Arrow::FixedSizeBinary(16) if annotation == Annotation::Uuid => "uuid",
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
    /// The session's settings, for the text that a string column gets.
    session_settings: FormatSettings,
    /// The default settings, whose texts all sessions read alike.
    default_settings: FormatSettings,
    /// The default settings with the session's zone, for the types that keep only the local part of a timestamp.
    local_settings: FormatSettings,
    columns: Vec<(Target, TextFormat)>,
    /// The size of the current row's text.
    row_size: OutputSize,
}

/// Returns the value of a partition for a column of the type `target`. An instant, such as `2026-03-03 23:00:00Z`, is
/// written in the session's zone for a type that keeps only its local part, because that type would drop the offset.
///
/// Fails with 42804 for a number and an `interval`: pyarrow writes a duration so, without its unit.
pub fn partition_text(value: &str, target: Target, settings: &FormatSettings) -> SqlResult<String> {
    if target.class == TypeClass::Interval && value.parse::<i64>().is_ok() {
        return Err(target.mismatch(&DataType::Int64));
    }

    let keeps_local_part = matches!(target.class, TypeClass::Date | TypeClass::Timestamp | TypeClass::Time);
    let has_offset = value.split_once(':').is_some_and(|(_, rest)| rest.contains(['Z', '+', '-']));
    if keeps_local_part
        && has_offset
        && let Ok(instant) = text::parse_plain(&value.into(), PgType::TimestampTz, settings)
    {
        let local_settings = FormatSettings { time_zone: settings.time_zone.clone(), ..FormatSettings::default() };
        let mut local = String::new();
        text::format(&instant, PgType::TimestampTz.plain(), &local_settings, &mut local);
        return Ok(local);
    }
    Ok(value.to_owned())
}

fn in_column(error: SqlError, field: &Field) -> SqlError {
    error.with_place(format!("column \"{}\"", field.name()))
}

impl Formatter {
    fn new(batch: &RecordBatch, targets: &[Target], settings: &FormatSettings) -> SqlResult<Self> {
        let mut columns = Vec::new();
        for (target, field) in targets.iter().zip(batch.schema_ref().fields()) {
            columns.push((*target, TextFormat::of(field, target.class).map_err(|error| in_column(error, field))?));
        }

        Ok(Formatter {
            out: String::new(),
            session_settings: settings.clone(),
            default_settings: FormatSettings::default(),
            local_settings: FormatSettings { time_zone: settings.time_zone.clone(), ..FormatSettings::default() },
            columns,
            row_size: OutputSize::default(),
        })
    }

    fn cell(&mut self, batch: &RecordBatch, row: usize, column: usize) -> SqlResult<Option<&str>> {
        if column == 0 {
            self.row_size = OutputSize::default();
        }
        let Some((array, row)) = resolve(batch.column(column), row) else { return Ok(None) };
        self.out.clear();
        let (target, text_format) = self.columns[column];
        let written = match list_at(array, row).filter(|_| target.is_array) {
            Some(elements) => self.array(&elements, target, text_format),
            // Only the literal of a whole array can stand in for a list.
            None if target.is_array => {
                self.cast(array, row, target, TextFormat { class: TypeClass::Other, ..text_format })
            }
            None => self.cast(array, row, target, text_format),
        };
        written.map_err(|error| in_column(error, batch.schema_ref().field(column)))?;

        self.row_size.add(self.out.len())?;
        Ok(Some(&self.out))
    }

    /// Writes a value for `target`, or for one of its elements. Fails with 42804 if its text would mean something else.
    fn cast(&mut self, array: &dyn Array, row: usize, target: Target, text_format: TextFormat) -> SqlResult<()> {
        let data_type = array.data_type();
        if !text_format.class.accepts(data_type, text_format.annotation) {
            return Err(target.mismatch(data_type));
        }

        let start = self.out.len();
        if let Some(srid) = text_format.srid {
            self.put(format_args!("SRID={srid};"));
        }
        self.value(array, row, text_format)?;

        // A number of another length may count days or seconds, and would be read as YYMMDD.
        let is_date_key = self.out.len() - start == DATE_KEY_DIGITS;
        if text_format.class == TypeClass::Date && data_type.is_numeric() && !is_date_key {
            return Err(target.mismatch(data_type));
        }
        Ok(())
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
            pg::interrupt::step(1)?;
            if self.out.len() > MAX_TEXT_BYTES {
                sql_bail!(PROGRAM_LIMIT_EXCEEDED, "a nested value has more than {MAX_TEXT_BYTES} bytes");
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

    fn array(&mut self, elements: &dyn Array, target: Target, text_format: TextFormat) -> SqlResult<()> {
        self.sequence(['{', '}'], elements.len(), |this, at| {
            match resolve(elements, at) {
                None => this.put("NULL"),
                Some((array, row)) if let Some(inner) = list_at(array, row) => {
                    this.array(&inner, target, text_format)?
                }
                Some((array, row)) => {
                    let start = this.out.len();
                    this.cast(array, row, target, text_format)?;
                    let text = this.out.split_off(start);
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
        let key_format = TextFormat::of(&entries.fields()[0], TypeClass::JsonMember)?;
        self.sequence(['{', '}'], entries.len(), |this, at| {
            let key = resolve(entries.column(0), at);
            let key = key.map(|(keys, at)| this.text_of(keys, at, key_format));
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
        let text_format = TextFormat::of(field, TypeClass::JsonMember)?;
        let text = self.text_of(array, row, text_format)?;
        let is_number = data_type.is_numeric() && text.ends_with(|last: char| last.is_ascii_digit());
        let is_document = || text_format.annotation == Annotation::Json && text.parse::<serde_json::Value>().is_ok();
        let is_boolean = data_type == &DataType::Boolean || text_format.annotation == Annotation::Bool8;
        if is_number || is_boolean || data_type.is_nested() || is_document() {
            self.put(text)
        } else if data_type.is_numeric() {
            self.put(serde_json::Value::from(text.replace("inf", "Infinity")))
        } else {
            self.put(serde_json::Value::from(text))
        }
        Ok(())
    }

    /// Writes a value that is neither NULL nor in a dictionary.
    fn value(&mut self, array: &dyn Array, row: usize, text_format: TextFormat) -> SqlResult<()> {
        if text_format.annotation == Annotation::Bool8
            && let Some(bytes) = array.as_primitive_opt::<Int8Type>()
        {
            self.boolean(bytes.value(row) != 0, text_format);
            return Ok(());
        }

        let class = text_format.class;
        downcast_integer_array!(
            array => self.put(array.value(row)),
            DataType::Boolean => self.boolean(array.as_boolean().value(row), text_format),
            DataType::Float16 => self.float(array.as_primitive::<Float16Type>().value(row).to_f32(), text_format),
            DataType::Float32 => self.float(array.as_primitive::<Float32Type>().value(row), text_format),
            DataType::Float64 => self.float(array.as_primitive::<Float64Type>().value(row), text_format),
            DataType::Decimal32(_, scale) => self.decimal(array.as_primitive::<Decimal32Type>().value(row), *scale, class),
            DataType::Decimal64(_, scale) => self.decimal(array.as_primitive::<Decimal64Type>().value(row), *scale, class),
            DataType::Decimal128(_, scale) => self.decimal(array.as_primitive::<Decimal128Type>().value(row), *scale, class),
            DataType::Decimal256(_, scale) => self.decimal(array.as_primitive::<Decimal256Type>().value(row), *scale, class),
            DataType::Utf8 => self.out.push_str(array.as_string::<i32>().value(row)),
            DataType::LargeUtf8 => self.out.push_str(array.as_string::<i64>().value(row)),
            DataType::Utf8View => self.out.push_str(array.as_string_view().value(row)),
            DataType::Binary => self.binary(array.as_binary::<i32>().value(row), text_format)?,
            DataType::LargeBinary => self.binary(array.as_binary::<i64>().value(row), text_format)?,
            DataType::BinaryView => self.binary(array.as_binary_view().value(row), text_format)?,
            DataType::FixedSizeBinary(_) => self.binary(array.as_fixed_size_binary().value(row), text_format)?,
            DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..) => self.json(array, row)?,
            DataType::Struct(_) | DataType::Map(..) => self.json(array, row)?,
            DataType::Time32(_) | DataType::Time64(_) => {
                self.temporal(array, row, class)?;
                if text_format.annotation == Annotation::UtcTime && matches!(class, TypeClass::TimeTz | TypeClass::String) {
                    self.put("+00");
                }
            }
            _ => self.temporal(array, row, class)?,
        );
        Ok(())
    }

    fn boolean(&mut self, value: bool, text_format: TextFormat) {
        if text_format.class == TypeClass::Integer { self.put(u8::from(value)) } else { self.put(value) }
    }

    /// Writes the shortest text that reads back as `number`. A whole number in the range of `bigint` gets its exact digits.
    fn float<T: Copy + Display + LowerExp + Into<f64>>(&mut self, number: T, text_format: TextFormat) {
        let wide: f64 = number.into();
        match wide.abs() {
            _ if text_format.class == TypeClass::String => {
                let is_narrow = size_of::<T>() < size_of::<f64>();
                self.datum(
                    &if is_narrow { Datum::Float4(wide as f32) } else { Datum::Float8(wide) },
                    TypeClass::String,
                );
            }
            size if size.fract() == 0.0 && size <= i64::MAX as f64 => self.put(format_args!("{wide:.0}")),
            _ if text_format.class == TypeClass::Float8 => self.put(format_args!("{wide:e}")),
            size if (1e-5..1e15).contains(&size) => self.put(number),
            _ => self.put(format_args!("{number:e}")),
        }
    }

    fn decimal(&mut self, mantissa: impl Display, scale: i8, class: TypeClass) {
        let mantissa = mantissa.to_string();
        let places = usize::from(scale.unsigned_abs());
        if scale <= 0 {
            let zeros = if mantissa == "0" { 0 } else { places };
            return self.put(format_args!("{mantissa}{:0<zeros$}", ""));
        }

        let (sign, digits) = mantissa.split_at(usize::from(mantissa.starts_with('-')));
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places));
        self.put(format_args!("{sign}{whole:0>1}"));
        if class != TypeClass::Integer || fraction.bytes().any(|digit| digit != b'0') {
            self.put(format_args!(".{fraction:0>places$}"));
        }
    }

    fn binary(&mut self, bytes: &[u8], text_format: TextFormat) -> SqlResult<()> {
        // The text of a UUID is longer than 16 bytes, and no text of a geometry begins with a byte order.
        let is_uuid = text_format.class == TypeClass::Uuid || text_format.annotation == Annotation::Uuid;
        let is_wkb = text_format.annotation == Annotation::Wkb || matches!(bytes, [0 | 1, ..]);
        match (text_format.class, uuid::Uuid::from_slice(bytes)) {
            (class, Ok(uuid)) if is_uuid && class != TypeClass::Bytea => self.put(uuid),
            (TypeClass::Bytea | TypeClass::JsonMember, _) => self.put(format_args!("\\x{}", hex::encode(bytes))),
            (TypeClass::Shape, _) if is_wkb => self.put(hex::encode(bytes)),
            _ => {
                let hint = "Binary values are taken for text. Load other bytes into a column of the type bytea.";
                let text = text::checked_text(&Bytes::copy_from_slice(bytes)).map_err(|error| error.with_hint(hint))?;
                self.put(text.as_str());
            }
        }
        Ok(())
    }

    fn temporal(&mut self, array: &dyn Array, row: usize, class: TypeClass) -> SqlResult<()> {
        use TimeUnit::{Microsecond, Millisecond, Nanosecond, Second};
        macro_rules! value {
            ($arrow_type:ty) => {
                array.as_primitive::<$arrow_type>().value(row)
            };
        }

        match array.data_type() {
            DataType::Date32 => self.date(value!(Date32Type).into(), class)?,
            DataType::Date64 => self.date(value!(Date64Type).div_euclid(DAY_US / 1000), class)?,
            DataType::Timestamp(unit, zone) => {
                let count = match unit {
                    Second => value!(TimestampSecondType),
                    Millisecond => value!(TimestampMillisecondType),
                    Microsecond => value!(TimestampMicrosecondType),
                    Nanosecond => value!(TimestampNanosecondType),
                };
                self.timestamp(count, *unit, zone.is_some(), class)?;
            }
            DataType::Time32(Second) => self.time(micros(value!(Time32SecondType), Second)),
            DataType::Time32(Millisecond) => self.time(micros(value!(Time32MillisecondType), Millisecond)),
            DataType::Time64(Microsecond) => self.time(micros(value!(Time64MicrosecondType), Microsecond)),
            DataType::Time64(Nanosecond) => self.time(micros(value!(Time64NanosecondType), Nanosecond)),
            DataType::Duration(Second) => self.interval(0, 0, micros(value!(DurationSecondType), Second), class)?,
            DataType::Duration(Millisecond) => {
                self.interval(0, 0, micros(value!(DurationMillisecondType), Millisecond), class)?
            }
            DataType::Duration(Microsecond) => {
                self.interval(0, 0, micros(value!(DurationMicrosecondType), Microsecond), class)?
            }
            DataType::Duration(Nanosecond) => {
                self.interval(0, 0, micros(value!(DurationNanosecondType), Nanosecond), class)?
            }
            DataType::Interval(IntervalUnit::YearMonth) => self.interval(value!(IntervalYearMonthType), 0, 0, class)?,
            DataType::Interval(IntervalUnit::DayTime) => {
                let interval = value!(IntervalDayTimeType);
                self.interval(0, interval.days, micros(interval.milliseconds, Millisecond), class)?;
            }
            DataType::Interval(IntervalUnit::MonthDayNano) => {
                let interval = value!(IntervalMonthDayNanoType);
                self.interval(interval.months, interval.days, micros(interval.nanoseconds, Nanosecond), class)?;
            }
            other => return Err(unknown_type(other)),
        }
        Ok(())
    }

    /// Writes a value with its output function.
    fn datum(&mut self, datum: &Datum, class: TypeClass) {
        let settings = match class {
            TypeClass::String => &self.session_settings,
            TypeClass::TimestampTz | TypeClass::JsonMember => &self.default_settings,
            _ => &self.local_settings,
        };
        text::format(datum, datum.pg_type().plain(), settings, &mut self.out);
    }

    fn date(&mut self, days: i64, class: TypeClass) -> SqlResult<()> {
        match i32::try_from(days) {
            Ok(days) if days <= -i32::MAX => self.put("-infinity"),
            Ok(days) if days == i32::MAX || DAYS.contains(&days) => self.datum(&Datum::Date(days), class),
            _ => return Err(out_of_range("date")),
        }
        Ok(())
    }

    fn timestamp(&mut self, count: i64, unit: TimeUnit, has_zone: bool, class: TypeClass) -> SqlResult<()> {
        if count.unsigned_abs() >= i64::MAX.unsigned_abs() {
            self.put(if count < 0 { "-infinity" } else { "infinity" });
            return Ok(());
        }

        let first = i64::from(*DAYS.start()) * DAY_US;
        let micros = i64::try_from(micros(count, unit)).ok().filter(|micros| *micros >= first);
        let micros = micros.ok_or_else(|| out_of_range("timestamp"))?;

        // West of Greenwich, the first hours have no local date.
        let is_local = has_zone && !matches!(class, TypeClass::TimestampTz | TypeClass::JsonMember);
        if is_local && micros < first + DAY_US {
            let offset_seconds = self.local_settings.time_zone.offset_at(micros / 1_000_000);
            if micros + i64::from(offset_seconds) * 1_000_000 < first {
                return Err(out_of_range("timestamp"));
            }
        }

        self.datum(&if has_zone { Datum::TimestampTz(micros) } else { Datum::Timestamp(micros) }, class);
        Ok(())
    }

    fn time(&mut self, micros: i128) {
        let sign = if micros < 0 { "-" } else { "" };
        let seconds = micros.abs() / 1_000_000;
        self.put(format_args!("{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60));

        if let fraction @ 1.. = micros.abs() % 1_000_000 {
            self.put(format!(".{fraction:06}").trim_end_matches('0'));
        }
    }

    fn interval(&mut self, months: i32, days: i32, micros: i128, class: TypeClass) -> SqlResult<()> {
        // Each part has a sign, so the setting `IntervalStyle` does not change its meaning.
        let literal = format!("{months:+} months {days:+} days {micros:+} microseconds");
        match class {
            TypeClass::Time if months == 0 && days == 0 && (0..=i128::from(DAY_US)).contains(&micros) => {
                self.time(micros)
            }
            TypeClass::Time => return Err(out_of_range("time")),
            TypeClass::String | TypeClass::JsonMember => {
                let settings = if class == TypeClass::String { &self.session_settings } else { &self.default_settings };
                let interval_type = PgType::Other(pg::oid::INTERVAL).plain();
                let interval = text::parse(&literal.into(), interval_type, &self.default_settings)?;
                text::format(&interval, interval_type, settings, &mut self.out);
            }
            _ => self.put(literal),
        }
        Ok(())
    }
}

fn out_of_range(type_name: &str) -> SqlError {
    sql_error!(DATETIME_FIELD_OVERFLOW, "{type_name} out of range")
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
