//! The rows that FLASHBACK returns.

use std::sync::Arc;

use catalog::types::{Datum, PgType, Text};
use ddl::flashback::ReportLine;

use crate::field::Field;

pub(super) const COLUMNS: [(&str, PgType); 5] = [
    ("object", PgType::Text),
    ("definition", PgType::Text),
    ("inserted", PgType::Int8),
    ("updated", PgType::Int8),
    ("deleted", PgType::Int8),
];

/// Returns the columns of the statement's result.
pub fn fields() -> Arc<[Field]> {
    COLUMNS.map(|(name, column_type)| Field::computed(name, column_type)).into()
}

pub(super) fn row_of(line: ReportLine) -> [Datum; 5] {
    let text = |text: Option<String>| text.map_or(Datum::Null, |text| Datum::Text(Text::from(text)));
    let count = |count: Option<u64>| count.map_or(Datum::Null, |count| Datum::Int8(count.cast_signed()));
    [text(Some(line.object)), text(line.definition), count(line.inserted), count(line.updated), count(line.deleted)]
}
