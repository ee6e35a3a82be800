//! PostgreSQL's data types: their oids, their values, and the conversion to and from text, binary and Arrow.
//!
//! ```text
//!   text / binary of the wire ──parse/receive──▶ Datum ──format/send──▶ text / binary of the wire
//!                                               ▲  │
//!                            arrow::datum_at ───┘  └──▶ arrow::ColumnBuilder
//! ```
//!
//! [`ColumnType`] is a type with its modifier, such as `varchar(10)` or `numeric(8,2)`. [`Datum`] is one value. The
//! text and binary formats, and the SQLSTATEs for invalid input, are those of PostgreSQL 18.
//!
//! Types without a native `Datum` variant are [`opaque`]: only the crate `pg` interprets their values.
//!
//! Not here: the casts of SQL expressions (see `pg::Builtin`), and collations (see `pg::collation`).

pub mod arrow;
pub mod binary;
pub mod cache;
pub mod datetime;
pub mod datum;
mod iso_time;
pub mod numeric;
pub mod opaque;
pub mod text;
pub mod values;

pub use datum::{Datum, Text};
pub use numeric::Decimal;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use crate::error::{SqlResult, sql_bail, sql_error};

/// The wire format of a value, which the Bind message selects per column.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// The text format.
    #[default]
    Text,
    /// The binary format of PostgreSQL's send and receive functions, in network byte order.
    Binary,
}

impl Format {
    /// Parses a format code of the wire protocol. Fails with 22023 for an unknown code.
    pub fn from_code(code: i16) -> SqlResult<Self> {
        match code {
            0 => Ok(Format::Text),
            1 => Ok(Format::Binary),
            other => Err(sql_error!(INVALID_PARAMETER_VALUE, "unsupported format code: {other}")),
        }
    }
    /// Returns the format code of the wire protocol: 0 for text, 1 for binary.
    pub fn code(self) -> i16 {
        match self {
            Format::Text => 0,
            Format::Binary => 1,
        }
    }
}

/// A type, without its modifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PgType {
    /// The SQL type `boolean`.
    Bool,
    /// The SQL type `smallint`.
    Int2,
    /// The SQL type `integer`.
    Int4,
    /// The SQL type `bigint`.
    Int8,
    /// The SQL type `real`.
    Float4,
    /// The SQL type `double precision`.
    Float8,
    /// The SQL type `numeric`, with at most 38 digits.
    Numeric,
    /// The SQL type `text`.
    Text,
    /// The SQL type `character varying`.
    Varchar,
    /// The SQL type `character`, which is padded with blanks.
    Bpchar,
    /// The SQL type `name`: an identifier of at most 63 bytes.
    Name,
    /// PostgreSQL's internal type `"char"`, which holds one byte.
    Char,
    /// The SQL type `bytea`.
    Bytea,
    /// The SQL type `date`.
    Date,
    /// The SQL type `timestamp without time zone`.
    Timestamp,
    /// The SQL type `timestamp with time zone`.
    TimestampTz,
    /// The SQL type `uuid`.
    Uuid,
    /// The SQL type `oid`.
    Oid,
    /// The SQL type `regclass`: an oid that is shown as a relation's name.
    Regclass,
    /// The SQL type `regtype`: an oid that is shown as a type's name.
    Regtype,
    /// The pseudo-type `unknown`, of a literal or parameter whose type is not resolved yet.
    Unknown,
    /// The SQL type `void`: the result of a function that returns nothing.
    Void,
    /// The SQL type `json`.
    Json,
    /// The SQL array type `boolean[]`.
    BoolArray,
    /// The SQL array type `smallint[]`.
    Int2Array,
    /// The SQL array type `integer[]`.
    Int4Array,
    /// The SQL array type `bigint[]`.
    Int8Array,
    /// The SQL array type `real[]`.
    Float4Array,
    /// The SQL array type `double precision[]`.
    Float8Array,
    /// The SQL array type `numeric[]`.
    NumericArray,
    /// The SQL array type `text[]`.
    TextArray,
    /// The SQL array type `character varying[]`.
    VarcharArray,
    /// The SQL array type `character[]`.
    BpcharArray,
    /// The SQL array type `name[]`.
    NameArray,
    /// The SQL array type `"char"[]`.
    CharArray,
    /// The SQL array type `bytea[]`.
    ByteaArray,
    /// The SQL array type `date[]`.
    DateArray,
    /// The SQL array type `timestamp without time zone[]`.
    TimestampArray,
    /// The SQL array type `timestamp with time zone[]`.
    TimestampTzArray,
    /// The SQL array type `uuid[]`.
    UuidArray,
    /// The SQL array type `oid[]`.
    OidArray,
    /// The SQL array type `regclass[]`.
    RegclassArray,
    /// The SQL array type `regtype[]`.
    RegtypeArray,
    /// The SQL array type `json[]`.
    JsonArray,
    /// Any other PostgreSQL type, by oid; see [`opaque`].
    Other(u32),
}

/// The properties of a type, from PostgreSQL's `pg_type`.
#[derive(Clone, Copy, Debug)]
pub struct TypeRow {
    /// The type that these `pg_type` properties describe.
    pub pg_type: PgType,
    /// `pg_type.oid`.
    pub oid: u32,
    /// Oid of the type's array type.
    pub array_oid: u32,
    /// `pg_type.typname`.
    pub name: &'static str,
    /// The name `format_type` shows.
    pub sql_name: &'static str,
    /// `pg_type.typlen`: bytes, −1 for variable, −2 for a C string.
    pub len: i16,
    /// `pg_type.typcategory`.
    pub category: char,
}

const fn base_type_row(
    pg_type: PgType,
    oid: u32,
    array_oid: u32,
    name: &'static str,
    sql_name: &'static str,
    len: i16,
    category: char,
) -> TypeRow {
    TypeRow { pg_type, oid, array_oid, name, sql_name, len, category }
}

const fn array_row(pg_type: PgType, oid: u32, name: &'static str, sql_name: &'static str) -> TypeRow {
    base_type_row(pg_type, oid, 0, name, sql_name, -1, 'A')
}

/// The properties of the built-in types that have no `PgType` variant of their own, by oid. They come from the
/// crate `pg`.
static OTHERS: LazyLock<BTreeMap<u32, TypeRow>> = LazyLock::new(|| {
    let others = pg::catalog::builtin::fixed_types().filter(|row| row.relation().is_none());
    others
        .filter(|row| TYPES.iter().all(|known| known.oid != row.oid))
        .map(|row| (row.oid, TypeRow::of(&row)))
        .collect()
});
/// The placeholder `pg_type` properties of an oid that matches no type.
const UNDEFINED: TypeRow = base_type_row(PgType::Unknown, 0, 0, "-", "-", -1, 'X');

/// The types that have their own [`PgType`] variant, with PostgreSQL's oids, in the order of the variants.
pub const TYPES: [TypeRow; 44] = [
    base_type_row(PgType::Bool, 16, 1000, "bool", "boolean", 1, 'B'),
    base_type_row(PgType::Int2, 21, 1005, "int2", "smallint", 2, 'N'),
    base_type_row(PgType::Int4, 23, 1007, "int4", "integer", 4, 'N'),
    base_type_row(PgType::Int8, 20, 1016, "int8", "bigint", 8, 'N'),
    base_type_row(PgType::Float4, 700, 1021, "float4", "real", 4, 'N'),
    base_type_row(PgType::Float8, 701, 1022, "float8", "double precision", 8, 'N'),
    base_type_row(PgType::Numeric, 1700, 1231, "numeric", "numeric", -1, 'N'),
    base_type_row(PgType::Text, 25, 1009, "text", "text", -1, 'S'),
    base_type_row(PgType::Varchar, 1043, 1015, "varchar", "character varying", -1, 'S'),
    base_type_row(PgType::Bpchar, 1042, 1014, "bpchar", "character", -1, 'S'),
    base_type_row(PgType::Name, 19, 1003, "name", "name", 64, 'S'),
    base_type_row(PgType::Char, 18, 1002, "char", "\"char\"", 1, 'Z'),
    base_type_row(PgType::Bytea, 17, 1001, "bytea", "bytea", -1, 'U'),
    base_type_row(PgType::Date, 1082, 1182, "date", "date", 4, 'D'),
    base_type_row(PgType::Timestamp, 1114, 1115, "timestamp", "timestamp without time zone", 8, 'D'),
    base_type_row(PgType::TimestampTz, 1184, 1185, "timestamptz", "timestamp with time zone", 8, 'D'),
    base_type_row(PgType::Uuid, 2950, 2951, "uuid", "uuid", 16, 'U'),
    base_type_row(PgType::Oid, 26, 1028, "oid", "oid", 4, 'N'),
    base_type_row(PgType::Regclass, 2205, 2210, "regclass", "regclass", 4, 'N'),
    base_type_row(PgType::Regtype, 2206, 2211, "regtype", "regtype", 4, 'N'),
    base_type_row(PgType::Unknown, 705, 0, "unknown", "unknown", -2, 'X'),
    base_type_row(PgType::Void, 2278, 0, "void", "void", 4, 'P'),
    base_type_row(PgType::Json, 114, 199, "json", "json", -1, 'U'),
    array_row(PgType::BoolArray, 1000, "_bool", "boolean[]"),
    array_row(PgType::Int2Array, 1005, "_int2", "smallint[]"),
    array_row(PgType::Int4Array, 1007, "_int4", "integer[]"),
    array_row(PgType::Int8Array, 1016, "_int8", "bigint[]"),
    array_row(PgType::Float4Array, 1021, "_float4", "real[]"),
    array_row(PgType::Float8Array, 1022, "_float8", "double precision[]"),
    array_row(PgType::NumericArray, 1231, "_numeric", "numeric[]"),
    array_row(PgType::TextArray, 1009, "_text", "text[]"),
    array_row(PgType::VarcharArray, 1015, "_varchar", "character varying[]"),
    array_row(PgType::BpcharArray, 1014, "_bpchar", "character[]"),
    array_row(PgType::NameArray, 1003, "_name", "name[]"),
    array_row(PgType::CharArray, 1002, "_char", "\"char\"[]"),
    array_row(PgType::ByteaArray, 1001, "_bytea", "bytea[]"),
    array_row(PgType::DateArray, 1182, "_date", "date[]"),
    array_row(PgType::TimestampArray, 1115, "_timestamp", "timestamp without time zone[]"),
    array_row(PgType::TimestampTzArray, 1185, "_timestamptz", "timestamp with time zone[]"),
    array_row(PgType::UuidArray, 2951, "_uuid", "uuid[]"),
    array_row(PgType::OidArray, 1028, "_oid", "oid[]"),
    array_row(PgType::RegclassArray, 2210, "_regclass", "regclass[]"),
    array_row(PgType::RegtypeArray, 2211, "_regtype", "regtype[]"),
    array_row(PgType::JsonArray, 199, "_json", "json[]"),
];

impl PgType {
    /// Returns the base type of a domain, or any other type unchanged.
    pub fn below_domains(self) -> PgType {
        PgType::from_oid(pg::types::below_domains(self.oid(), NO_TYPE_MOD).0).unwrap_or(self)
    }

    /// Returns the type's properties from `pg_type`.
    pub fn row(self) -> &'static TypeRow {
        match self {
            PgType::Other(oid) => OTHERS.get(&oid).or_else(|| cache::row(oid)).unwrap_or(&UNDEFINED),
            builtin => TYPES.iter().find(|row| row.pg_type == builtin).unwrap_or(&UNDEFINED),
        }
    }
    /// Returns the type's oid in `pg_type`.
    pub fn oid(self) -> u32 {
        match self {
            PgType::Other(oid) => oid,
            builtin => builtin.row().oid,
        }
    }
    /// The name `format_type` shows, e.g. `character varying`.
    pub fn sql_name(self) -> &'static str {
        self.row().sql_name
    }
    /// Returns the type with this oid. The oid 0, which means "unspecified", yields `Unknown`. A user-defined oid is
    /// not looked up, so that a descriptor can be decoded before the types of its columns.
    pub fn from_oid(oid: u32) -> Option<PgType> {
        if oid == 0 {
            return Some(PgType::Unknown);
        }
        let type_row = TYPES.iter().find(|row| row.oid == oid).or_else(|| OTHERS.get(&oid));
        let user_type = || pg::oids::is_user_defined(oid).then_some(PgType::Other(oid));
        // The base types of the domains of `information_schema` take their place.
        let standard_domain = || PgType::from_oid(pg::catalog::builtin::type_of(oid)?.domain()?.base);
        type_row.map(|row| row.pg_type).or_else(user_type).or_else(standard_domain)
    }
    /// Returns all built-in types, with the `Other` ones last.
    pub fn all() -> impl Iterator<Item = &'static TypeRow> {
        TYPES.iter().chain(OTHERS.values())
    }
    /// Returns true if the type has its own `Datum` representation. DataFusion and the fast path for simple key lookups
    /// can compute only with such types.
    pub fn is_known(self) -> bool {
        !matches!(self, PgType::Other(_) | PgType::Json | PgType::Char) && !self.is_array()
    }
    /// The type of this type's arrays; `None` for arrays and pseudo-types.
    pub fn array(self) -> Option<PgType> {
        Some(self.row().array_oid).filter(|oid| *oid != 0).and_then(PgType::from_oid)
    }
    /// Returns the element type of an array type, or `None` for any other type.
    pub fn element(self) -> Option<PgType> {
        if !self.is_array() {
            return None;
        }
        let oid = self.oid();
        PgType::all().find(|row| row.array_oid == oid).map(|row| row.pg_type)
    }
    /// Returns true for an array type.
    pub fn is_array(self) -> bool {
        match self {
            PgType::Other(_) => self.row().category == 'A',
            builtin => builtin >= PgType::BoolArray,
        }
    }
    /// Returns true if the type's values are UTF-8 text.
    pub fn is_text(self) -> bool {
        matches!(self, PgType::Text | PgType::Varchar | PgType::Bpchar | PgType::Name | PgType::Unknown)
    }
    /// Returns true for the integer, floating-point and numeric types.
    pub fn is_number(self) -> bool {
        matches!(self, PgType::Int2 | PgType::Int4 | PgType::Int8 | PgType::Float4 | PgType::Float8 | PgType::Numeric)
    }
    /// Returns true for smallint, integer and bigint.
    pub fn is_integer(self) -> bool {
        matches!(self, PgType::Int2 | PgType::Int4 | PgType::Int8)
    }
    /// Returns true for the types that are stored and compared as an unsigned 32-bit oid.
    pub fn is_oid(self) -> bool {
        matches!(self, PgType::Oid | PgType::Regclass | PgType::Regtype)
    }
    /// Returns true for the oid alias types, such as regclass, which are shown as object names, and for their arrays.
    pub fn is_named(self) -> bool {
        match self {
            PgType::Regclass | PgType::Regtype | PgType::RegclassArray | PgType::RegtypeArray => true,
            PgType::Other(1008 | 2207..=2209 | 3735 | 3770 | 4090 | 4097 | 4192) => true,
            PgType::Other(oid) => matches!(oid, 24 | 2202..=2204 | 3734 | 3769 | 4089 | 4096 | 4191),
            _ => false,
        }
    }
    /// Returns true if the text form of a value depends on the catalog: for oid alias types and records.
    pub fn is_shown(self) -> bool {
        self.is_named() || matches!(self, PgType::Other(pg::oid::RECORD | pg::oid::RECORD_ARRAY))
    }
    /// Returns this type as a `ColumnType` without a modifier.
    pub fn plain(self) -> ColumnType {
        ColumnType { pg_type: self, type_mod: NO_TYPE_MOD }
    }
}

/// The `atttypmod` value for "no modifier".
pub const NO_TYPE_MOD: i32 = -1;
/// PostgreSQL adds its varlena header's size to the lengths in a type modifier.
const TYPE_MOD_HEADER: i32 = 4;
/// Longest varchar(n) and char(n), as in PostgreSQL (10 MiB of characters).
pub const MAX_CHARACTERS: u32 = 10_485_760;

/// A type with its modifier, as PostgreSQL encodes it in `atttypmod`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ColumnType {
    /// The data type, without its modifier.
    pub pg_type: PgType,
    /// PostgreSQL's `atttypmod`; −1 when there is none.
    pub type_mod: i32,
}

impl From<PgType> for ColumnType {
    fn from(pg_type: PgType) -> Self {
        pg_type.plain()
    }
}

impl ColumnType {
    /// Creates the type `varchar(n)` or `char(n)`. Fails with 22023 unless `n` is from 1 to [`MAX_CHARACTERS`].
    pub fn characters(pg_type: PgType, n: u64) -> SqlResult<Self> {
        let name = if pg_type == PgType::Varchar { "varchar" } else { "char" };
        if n == 0 {
            sql_bail!(INVALID_PARAMETER_VALUE, "length for type {name} must be at least 1");
        }

        match u32::try_from(n).ok().filter(|n| *n <= MAX_CHARACTERS) {
            Some(n) => Ok(ColumnType { pg_type, type_mod: n as i32 + TYPE_MOD_HEADER }),
            None => Err(sql_error!(INVALID_PARAMETER_VALUE, "length for type {name} cannot exceed {MAX_CHARACTERS}")),
        }
    }
    /// Creates the type `numeric(precision, scale)`. Fails with 22023 unless the precision is from 1 to 1000, and the
    /// scale from −1000 to 1000.
    pub fn numeric(precision: u64, scale: i64) -> SqlResult<Self> {
        if precision == 0 || precision > 1000 {
            sql_bail!(INVALID_PARAMETER_VALUE, "NUMERIC precision {precision} must be between 1 and 1000");
        }
        if !(-1000..=1000).contains(&scale) {
            sql_bail!(INVALID_PARAMETER_VALUE, "NUMERIC scale {scale} must be between -1000 and 1000");
        }

        Ok(ColumnType {
            pg_type: PgType::Numeric,
            type_mod: ((precision as i32) << 16 | (scale as i32 & 0x7ff)) + TYPE_MOD_HEADER,
        })
    }
    /// Returns true if DataFusion and the fast path for simple key lookups support this type, including its modifier.
    pub fn is_known(&self) -> bool {
        let has_modifier = self.type_mod != NO_TYPE_MOD;
        match self.pg_type {
            PgType::Numeric if has_modifier => self.precision_scale().is_some(),
            PgType::Timestamp | PgType::TimestampTz => !has_modifier,
            other => other.is_known(),
        }
    }
    /// Returns true if a column of this type holds [`opaque`] values: bytes in PostgreSQL's binary format.
    pub fn is_opaque(&self) -> bool {
        match self.pg_type {
            PgType::Other(_) | PgType::Json | PgType::Char => true,
            // `Decimal` can hold all values of a numeric column only if the column declares a supported precision.
            PgType::Numeric => self.precision_scale().is_none(),
            other => other.is_array(),
        }
    }
    /// Returns the n of `varchar(n)` or `char(n)`.
    pub fn max_characters(&self) -> Option<u32> {
        (matches!(self.pg_type, PgType::Varchar | PgType::Bpchar) && self.type_mod >= TYPE_MOD_HEADER)
            .then(|| (self.type_mod - TYPE_MOD_HEADER) as u32)
    }
    /// Returns the precision and scale of a `numeric(precision, scale)` that `Decimal` can hold. `None` for any other
    /// type.
    pub fn precision_scale(&self) -> Option<(u8, u8)> {
        if self.pg_type != PgType::Numeric || self.type_mod < TYPE_MOD_HEADER {
            return None;
        }

        let packed = self.type_mod - TYPE_MOD_HEADER;
        let precision = packed >> 16;
        let scale = packed & 0x7ff;
        // FlareDB's `Decimal` supports neither a precision above `MAX_PRECISION` nor a negative scale.
        (precision <= i32::from(numeric::MAX_PRECISION) && scale <= precision).then_some((precision as u8, scale as u8))
    }
    /// Returns the type's name with its modifier, as `format_type` shows it, such as `numeric(8,2)`.
    pub fn sql_name(&self) -> String {
        let name = self.pg_type.sql_name();
        if let Some(n) = self.max_characters() {
            format!("{name}({n})")
        } else if let Some((precision, scale)) = self.precision_scale() {
            format!("{name}({precision},{scale})")
        } else if self.type_mod != NO_TYPE_MOD && self.is_opaque() {
            pg::io::shown_with(self.pg_type.oid(), self.type_mod)
        } else {
            name.to_owned()
        }
    }
    /// Coerces `datum` to the type's modifier, as an assignment cast does. Excess trailing blanks are truncated. Fails
    /// with 22001 for other text that is too long, and with 22003 for a numeric that does not fit.
    pub fn fit(&self, datum: Datum) -> SqlResult<Datum> {
        if self.type_mod != NO_TYPE_MOD && self.is_opaque() && !datum.is_null() {
            return opaque::fit(datum, *self);
        }

        match datum {
            // This numeric has too many digits for `Decimal`. Round it in binary form first, then convert it.
            Datum::Other(_) if self.precision_scale().is_some() => match opaque::fit(datum, *self)? {
                Datum::Other(rounded) => binary::receive(&rounded, *self),
                other => Ok(other),
            },
            Datum::Text(text) => match (self.pg_type, self.max_characters()) {
                (PgType::Varchar | PgType::Bpchar, Some(n)) => {
                    text::fit_characters(text, n as usize, self).map(Datum::Text)
                }
                _ => Ok(Datum::Text(text)),
            },
            Datum::Timestamp(value) => Ok(Datum::Timestamp(self.round_to_precision(value))),
            Datum::TimestampTz(value) => Ok(Datum::TimestampTz(self.round_to_precision(value))),
            Datum::Numeric(value) => match self.precision_scale() {
                Some((precision, scale)) => value.fit(precision, scale).map(Datum::Numeric),
                None => Ok(Datum::Numeric(value)),
            },
            other => Ok(other),
        }
    }
}

impl ColumnType {
    /// Rounds a timestamp to the type's number of fractional digits. As in PostgreSQL, ties round away from 2000-01-01.
    fn round_to_precision(&self, micros: i64) -> i64 {
        let digits = u32::try_from(self.type_mod).ok().filter(|digits| *digits < 6);
        let Some(digits) = digits.filter(|_| micros != i64::MAX && micros != i64::MIN) else { return micros };
        let unit = 10i64.pow(6 - digits);
        let epoch = i64::from(datetime::POSTGRES_EPOCH_DAYS) * datetime::DAY_US;
        let since = micros.saturating_sub(epoch);
        let half = if since < 0 { -unit / 2 } else { unit / 2 };
        ((since.saturating_add(half)) / unit * unit).saturating_add(epoch)
    }
}

/// The session settings that affect the input and output of values.
#[derive(Clone, Debug)]
pub struct FormatSettings {
    /// `TimeZone`, for `timestamptz` values.
    pub time_zone: pg::Zone,
    /// `extra_float_digits`, from -15 to 3. Above 0, floats are shown as the shortest text that round-trips.
    pub extra_float_digits: i32,
    /// The clock that `clock_timestamp()` and `statement_timestamp()` read. `None` outside of a session.
    pub clock: Option<Arc<dyn pg::session_snapshot::SessionClock>>,
    /// True if `bytea_output` is `escape`, false if it is `hex`.
    pub bytea_escape: bool,
    /// The `DateStyle` setting, which selects the text format of dates and timestamps.
    pub date_format: pg::DateFormat,
    /// The `IntervalStyle` setting, which selects the text format of intervals.
    pub interval_style: pg::IntervalStyle,
    /// `default_text_search_config`, such as `pg_catalog.english`.
    pub text_search: Arc<str>,
    /// The extension settings that the session has set, by name.
    pub extensions: Arc<BTreeMap<String, String>>,
    /// The session's role names, for evaluating `current_user` and the like in column defaults and CHECK constraints.
    /// They are not for privilege checks.
    pub user: pg::User,
    /// The schemas that the session searches, for checks and defaults. `None` outside of a session.
    pub search_path: Option<Arc<[String]>>,
    /// The transaction's start time in microseconds since 1970, for `'now'`; 0 if unknown.
    pub now_us: i64,
}

impl Default for FormatSettings {
    fn default() -> Self {
        FormatSettings {
            time_zone: pg::Zone::utc(),
            extra_float_digits: 1,
            clock: None,
            bytea_escape: false,
            date_format: pg::DateFormat::ISO_MDY,
            interval_style: pg::IntervalStyle::Postgres,
            text_search: pg::languages::default(),
            extensions: Arc::default(),
            user: pg::User::default(),
            search_path: None,
            now_us: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::SqlState;

    #[test]
    fn the_table_is_in_the_order_of_the_enum() {
        assert!(TYPES.is_sorted_by_key(|row| row.pg_type));
        for row in PgType::all() {
            assert_eq!(PgType::from_oid(row.oid), Some(row.pg_type), "{}", row.name);
            assert_eq!(row.pg_type.row().oid, row.oid);
        }
    }

    #[test]
    fn types_are_postgresqls() {
        let jsonb = PgType::from_oid(pg::oid::JSONB).unwrap();
        assert_eq!((jsonb.sql_name(), jsonb.array().map(PgType::sql_name)), ("jsonb", Some("jsonb[]")));
        for type_row in &TYPES {
            let row = pg::catalog::type_of(type_row.oid).unwrap();
            assert_eq!(
                (type_row.name, type_row.array_oid, type_row.len),
                (row.name.as_str(), row.array, row.layout.length),
                "{}",
                type_row.name
            );
            assert_eq!(
                (type_row.category, type_row.sql_name),
                (char::from(row.category), &*pg::types::shown(type_row.oid))
            );
        }
    }

    #[test]
    fn modifiers_are_postgresqls() {
        assert_eq!(ColumnType::characters(PgType::Bpchar, 22).unwrap().type_mod, 26);
        let numeric = ColumnType::numeric(8, 2).unwrap();
        assert_eq!(numeric.type_mod, 524_294);
        assert_eq!(numeric.sql_name(), "numeric(8,2)");
        assert_eq!(numeric.precision_scale(), Some((8, 2)));
        assert_eq!(ColumnType::numeric(0, 0).unwrap_err().sqlstate, SqlState::INVALID_PARAMETER_VALUE);
    }
}
