//! The column types, each with a small pool of values so that rows often satisfy random conditions.

use std::{collections::HashMap, fmt, sync::LazyLock};

use tokio_postgres::types::Type;

/// A built-in PostgreSQL type, or one of [`OWN_TYPES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the names are PostgreSQL's")]
pub enum Kind {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Numeric,
    Text,
    Varchar,
    Char,
    Bytea,
    Date,
    Timestamp,
    Timestamptz,
    Uuid,
    Time,
    Timetz,
    Interval,
    Money,
    Inet,
    Cidr,
    Macaddr,
    Macaddr8,
    Bit,
    Varbit,
    Json,
    Jsonb,
    Jsonpath,
    Int4Array,
    TextArray,
    Int4Range,
    NumRange,
    TsRange,
    DateRange,
    Int4Multirange,
    Oid,
    Name,
    Byte,
    Tsvector,
    Tsquery,
    Mood,
    Few,
    Couple,
}

/// All SQL types that generated columns and expressions can have.
pub const KINDS: [Kind; 43] = [
    Kind::Bool,
    Kind::Int2,
    Kind::Int4,
    Kind::Int8,
    Kind::Float4,
    Kind::Float8,
    Kind::Numeric,
    Kind::Text,
    Kind::Varchar,
    Kind::Char,
    Kind::Bytea,
    Kind::Date,
    Kind::Timestamp,
    Kind::Timestamptz,
    Kind::Uuid,
    Kind::Time,
    Kind::Timetz,
    Kind::Interval,
    Kind::Money,
    Kind::Inet,
    Kind::Cidr,
    Kind::Macaddr,
    Kind::Macaddr8,
    Kind::Bit,
    Kind::Varbit,
    Kind::Json,
    Kind::Jsonb,
    Kind::Jsonpath,
    Kind::Int4Array,
    Kind::TextArray,
    Kind::Int4Range,
    Kind::NumRange,
    Kind::TsRange,
    Kind::DateRange,
    Kind::Int4Multirange,
    Kind::Oid,
    Kind::Name,
    Kind::Byte,
    Kind::Tsvector,
    Kind::Tsquery,
    Kind::Mood,
    Kind::Few,
    Kind::Couple,
];

/// The number types, which arithmetic expressions can mix.
pub const NUMBERS: [Kind; 6] = [Kind::Int2, Kind::Int4, Kind::Int8, Kind::Float4, Kind::Float8, Kind::Numeric];

/// The script that creates the user-defined types: an enum, a domain and a composite type.
pub const OWN_TYPES: &str = "CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy');
CREATE DOMAIN few AS int4 CHECK (VALUE < 100);
CREATE TYPE couple AS (x int4, y text);
";

type Texts = &'static [&'static str];

impl Kind {
    /// Returns the type's name and the type that a driver declares for a parameter (`None` if the server infers it).
    fn name_and_type(self) -> (&'static str, Option<Type>) {
        match self {
            Kind::Bool => ("bool", Some(Type::BOOL)),
            Kind::Int2 => ("int2", Some(Type::INT2)),
            Kind::Int4 => ("int4", Some(Type::INT4)),
            Kind::Int8 => ("int8", Some(Type::INT8)),
            Kind::Float4 => ("float4", Some(Type::FLOAT4)),
            Kind::Float8 => ("float8", Some(Type::FLOAT8)),
            Kind::Numeric => ("numeric", Some(Type::NUMERIC)),
            Kind::Text => ("text", Some(Type::TEXT)),
            Kind::Varchar => ("varchar", Some(Type::VARCHAR)),
            Kind::Char => ("char(3)", Some(Type::BPCHAR)),
            Kind::Bytea => ("bytea", Some(Type::BYTEA)),
            Kind::Date => ("date", Some(Type::DATE)),
            Kind::Timestamp => ("timestamp", Some(Type::TIMESTAMP)),
            Kind::Timestamptz => ("timestamptz", Some(Type::TIMESTAMPTZ)),
            Kind::Uuid => ("uuid", Some(Type::UUID)),
            Kind::Time => ("time", Some(Type::TIME)),
            Kind::Timetz => ("timetz", Some(Type::TIMETZ)),
            Kind::Interval => ("interval", Some(Type::INTERVAL)),
            Kind::Money => ("money", Some(Type::MONEY)),
            Kind::Inet => ("inet", Some(Type::INET)),
            Kind::Cidr => ("cidr", Some(Type::CIDR)),
            Kind::Macaddr => ("macaddr", Some(Type::MACADDR)),
            Kind::Macaddr8 => ("macaddr8", Some(Type::MACADDR8)),
            Kind::Bit => ("bit(4)", Some(Type::BIT)),
            Kind::Varbit => ("varbit", Some(Type::VARBIT)),
            Kind::Json => ("json", Some(Type::JSON)),
            Kind::Jsonb => ("jsonb", Some(Type::JSONB)),
            Kind::Jsonpath => ("jsonpath", Some(Type::JSONPATH)),
            Kind::Int4Array => ("int4[]", Some(Type::INT4_ARRAY)),
            Kind::TextArray => ("text[]", Some(Type::TEXT_ARRAY)),
            Kind::Int4Range => ("int4range", Some(Type::INT4_RANGE)),
            Kind::NumRange => ("numrange", Some(Type::NUM_RANGE)),
            Kind::TsRange => ("tsrange", Some(Type::TS_RANGE)),
            Kind::DateRange => ("daterange", Some(Type::DATE_RANGE)),
            Kind::Int4Multirange => ("int4multirange", Some(Type::INT4MULTI_RANGE)),
            Kind::Oid => ("oid", Some(Type::OID)),
            Kind::Name => ("name", Some(Type::NAME)),
            Kind::Byte => ("\"char\"", Some(Type::CHAR)),
            Kind::Tsvector => ("tsvector", Some(Type::TS_VECTOR)),
            Kind::Tsquery => ("tsquery", Some(Type::TSQUERY)),
            Kind::Mood => ("mood", None),
            Kind::Few => ("few", None),
            Kind::Couple => ("couple", None),
        }
    }

    /// Returns the type as written in a column definition.
    pub fn column_type(self) -> &'static str {
        match self {
            Kind::Numeric => "numeric(8,2)",
            Kind::Varchar => "varchar(4)",
            other => other.name(),
        }
    }

    /// Returns the type's name as written in a cast.
    pub fn name(self) -> &'static str {
        self.name_and_type().0
    }

    /// Returns the type that a driver declares for a parameter, or `None` if the server infers it.
    pub fn wire_type(self) -> Option<Type> {
        self.name_and_type().1
    }

    /// Returns the type's pool of values in text form, from `values.txt`.
    pub fn values(self) -> Texts {
        static VALUES: LazyLock<HashMap<&str, Vec<&str>>> = LazyLock::new(|| {
            let lines = include_str!("values.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            let parts = lines.map(|line| line.split_once(": ").expect("a type and its values"));
            parts.map(|(name, values)| (name, values.split(" / ").collect())).collect()
        });
        VALUES.get(self.name()).unwrap_or_else(|| panic!("values.txt has none of {self}"))
    }

    /// Returns the values that can be written without quotes. Empty for types without such literals.
    pub fn plain(self) -> Texts {
        match self {
            Kind::Bool | Kind::Int2 | Kind::Int4 | Kind::Int8 => self.values(),
            Kind::Float4 | Kind::Float8 | Kind::Numeric => &["0", "1.5", "2", "0.1", "-1.5", "10", "2.50", "1"],
            _ => &[],
        }
    }

    /// Returns whether values of this type can be compared with `=` and `<`.
    pub fn has_order(self) -> bool {
        !matches!(self, Kind::Json | Kind::Jsonpath)
    }

    /// Returns whether the aggregates `min` and `max` exist for this type, and have it as their result type.
    pub fn has_extremes(self) -> bool {
        const OTHERS: [Kind; 10] = [
            Kind::Time,
            Kind::Timetz,
            Kind::Interval,
            Kind::Money,
            Kind::Inet,
            Kind::Int4Array,
            Kind::TextArray,
            Kind::Oid,
            Kind::Mood,
            Kind::Few,
        ];
        matches!(self, Kind::Text | Kind::Varchar | Kind::Char | Kind::Date | Kind::Timestamp | Kind::Timestamptz)
            || NUMBERS.contains(&self)
            || OTHERS.contains(&self)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
