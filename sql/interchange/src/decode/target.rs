//! Which Arrow values a column or parameter takes. Pure logic, without I/O.
//!
//! An input function reads any text that it can, whatever it stood for: the number 5 as five seconds, or the list
//! `[1,5]` as a range. So a value goes only where its text keeps its meaning, and [`TypeClass::accepts`] lists that.

use arrow::datatypes::DataType;
use catalog::{
    error::{SqlError, sql_error},
    types::PgType,
};
use pg::{oid, types};

use super::annotation::Annotation;

/// What the type of a column or parameter means for the text of its values.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    type_oid: u32,
    /// The class of the type, or of its element type, without domains.
    pub(super) class: TypeClass,
    pub(super) is_array: bool,
}

/// A set of SQL types that take the same Arrow values, with the same texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TypeClass {
    /// `text`, `varchar` and the like.
    String,
    Boolean,
    /// `smallint`, `integer` and `bigint`.
    Integer,
    Float8,
    /// The other types whose literals may be numbers.
    Number,
    Date,
    Timestamp,
    TimestampTz,
    Time,
    TimeTz,
    Interval,
    Bytea,
    Uuid,
    /// `json` and `jsonb`.
    Json,
    /// No type, but a value inside of a JSON document.
    JsonMember,
    /// `geometry` and `geography`.
    Shape,
    /// `vector` and `halfvec`.
    Vector,
    /// The types that take only their own literals.
    Other,
}

impl Target {
    /// Describes the type with this oid.
    pub fn of(type_oid: u32) -> Self {
        let element = types::element_type(type_oid);
        let scalar = if element == 0 { type_oid } else { element };
        Target { type_oid, class: TypeClass::of(types::base_type(scalar)), is_array: element != 0 }
    }

    /// Returns error 42804 for a value of `data_type`, which this type does not take.
    pub(super) fn mismatch(self, data_type: &DataType) -> SqlError {
        sql_error!(DATATYPE_MISMATCH, "cannot cast the Arrow type {data_type} to {}", types::shown(self.type_oid))
            .with_hint("Convert the values where they are written, or load them into a column of their own type.")
    }
}

impl TypeClass {
    /// Classifies a type that is neither a domain nor an array.
    fn of(type_oid: u32) -> Self {
        match type_oid {
            oid::BOOL => TypeClass::Boolean,
            oid::INT2 | oid::INT4 | oid::INT8 => TypeClass::Integer,
            oid::FLOAT8 => TypeClass::Float8,
            oid::XID | oid::XID8 | oid::CID => TypeClass::Number,
            oid::DATE => TypeClass::Date,
            oid::TIMESTAMP => TypeClass::Timestamp,
            oid::TIMESTAMPTZ => TypeClass::TimestampTz,
            oid::TIME => TypeClass::Time,
            oid::TIMETZ => TypeClass::TimeTz,
            oid::INTERVAL => TypeClass::Interval,
            oid::BYTEA => TypeClass::Bytea,
            oid::UUID => TypeClass::Uuid,
            oid::JSON | oid::JSONB => TypeClass::Json,
            oid::UNKNOWN => TypeClass::String,
            _ => match PgType::from_oid(type_oid).map(PgType::row).map(|row| (row.category, row.name)) {
                Some(('S', _)) => TypeClass::String,
                Some(('N' | 'E', _)) => TypeClass::Number,
                Some(('U', "geometry" | "geography")) => TypeClass::Shape,
                Some(('U', "vector" | "halfvec")) => TypeClass::Vector,
                _ => TypeClass::Other,
            },
        }
    }

    /// Returns whether these types take a value of `data_type`, which is no dictionary.
    pub(super) fn accepts(self, data_type: &DataType, annotation: Annotation) -> bool {
        use DataType as Arrow;
        use TypeClass::*;
        match (data_type, annotation) {
            _ if self == JsonMember => true,
            (Arrow::List(_) | Arrow::LargeList(_) | Arrow::FixedSizeList(..), _) => {
                matches!(self, String | Json | Vector)
            }
            (Arrow::Struct(_) | Arrow::Map(..), _) => matches!(self, String | Json),

            (_, Annotation::Wkb) => matches!(self, Shape | Bytea),
            (_, Annotation::Bson) => self == Bytea,
            (_, Annotation::Uuid) => matches!(self, String | Uuid | Bytea),
            (Arrow::Boolean, _) | (_, Annotation::Bool8) => matches!(self, String | Boolean | Integer | Json),

            // Old writers store their strings as plain bytes.
            (Arrow::Utf8 | Arrow::LargeUtf8 | Arrow::Utf8View, _) => true,
            (Arrow::Binary | Arrow::LargeBinary | Arrow::BinaryView | Arrow::FixedSizeBinary(_), _) => true,

            (Arrow::Date32 | Arrow::Date64, _) => matches!(self, String | Date | Timestamp | TimestampTz),
            (Arrow::Timestamp(..), _) => matches!(self, String | Date | Timestamp | TimestampTz | Time | TimeTz),
            (Arrow::Time32(_) | Arrow::Time64(_), _) => matches!(self, String | Time | TimeTz | Interval),
            (Arrow::Duration(_) | Arrow::Interval(_), _) => matches!(self, String | Interval | Time),
            _ => data_type.is_numeric() && matches!(self, String | Boolean | Integer | Float8 | Number | Json | Date),
        }
    }
}
