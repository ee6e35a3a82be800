//! The description of a result's column.

use catalog::types::{ColumnType, Format, PgType};

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The column's name.
    pub name: String,
    /// The oid of the source table if this is a plain table column; 0 otherwise.
    pub table_oid: u32,
    /// The column's number in its source table, from 1; 0 if it is not a plain table column.
    pub column_id: i16,
    /// The column's data type and type modifier.
    pub column_type: ColumnType,
    /// The format that the portal requests; text if no portal is bound yet.
    pub format: Format,
}

impl Field {
    /// Describes a computed result column, which comes from no table.
    pub fn computed(name: impl Into<String>, column_type: impl Into<ColumnType>) -> Self {
        Field { name: name.into(), table_oid: 0, column_id: 0, column_type: column_type.into(), format: Format::Text }
    }

    /// Returns the encoder that converts rows with these columns to Arrow.
    pub fn encoder(fields: &[Field]) -> interchange::Encoder {
        interchange::Encoder::new(fields.iter().map(|field| (field.name.as_str(), field.column_type)))
    }

    /// Returns the type oid and modifier that clients see. For a domain these are the base type's.
    pub fn wire_type(&self) -> (u32, i32) {
        let oid = self.column_type.pg_type.oid();
        let type_mod = self.column_type.type_mod;
        match self.column_type.pg_type {
            PgType::Other(_) => pg::types::below_domains(oid, type_mod),
            _ => (oid, type_mod),
        }
    }

    /// Returns `pg_type.typlen` of the type that clients see.
    pub fn type_len(&self) -> i16 {
        PgType::from_oid(self.wire_type().0).unwrap_or(PgType::Unknown).row().len
    }
}
