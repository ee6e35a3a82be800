//! Arrow types seen as PostgreSQL sees them.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use catalog::types::arrow as mapping;

/// PostgreSQL's integer types in place of Arrow's other widths.
pub fn integer_of(data_type: &DataType) -> DataType {
    match data_type {
        DataType::Int8 | DataType::UInt8 => DataType::Int16,
        DataType::UInt16 => DataType::Int32,
        DataType::UInt64 => DataType::Int64,
        other => other.clone(),
    }
}

/// The type's name in PostgreSQL's messages.
pub fn sql_name(data_type: &DataType) -> String {
    match data_type {
        DataType::Null => "unknown".to_owned(),
        DataType::Interval(_) | DataType::Duration(_) => "interval".to_owned(),
        other => match mapping::column_type_of(other) {
            Ok(column_type) => column_type.pg_type.sql_name().to_owned(),
            Err(_) => other.to_string(),
        },
    }
}

/// `field` for a placeholder: no name, nullable.
pub fn unnamed(field: &FieldRef) -> FieldRef {
    if field.name().is_empty() && field.is_nullable() {
        return Arc::clone(field);
    }
    Arc::new(field.as_ref().clone().with_name("").with_nullable(true))
}
