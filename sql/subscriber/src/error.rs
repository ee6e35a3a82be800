//! The errors of remote changes, which name the change that has failed.

use catalog::error::SqlError;
use pg::Operation;
use pg_walstream::ColumnData;
use replication::subscription::stream::RowChange;

/// The maximum number of characters of a value in an error message.
const SHOWN_CHARACTERS: usize = 64;

/// An error while remote changes are applied.
pub(crate) struct ApplyError {
    pub error: SqlError,
    /// The part of the error's CONTEXT that names the message and its table.
    pub change: Option<String>,
}

impl From<SqlError> for ApplyError {
    fn from(error: SqlError) -> Self {
        ApplyError { error, change: None }
    }
}

fn shown(data: &ColumnData) -> String {
    match data.as_str() {
        Some(value) => value.chars().take(SHOWN_CHARACTERS).collect(),
        None if data.is_null() => "null".to_owned(),
        None => "unchanged".to_owned(),
    }
}

impl ApplyError {
    /// Names the operation and the table of `change`.
    pub fn of_table(error: SqlError, change: &RowChange) -> Self {
        let message_type = match change.operation {
            Operation::Insert => "INSERT",
            Operation::Update => "UPDATE",
            Operation::Delete | Operation::Truncate => "DELETE",
        };
        let schema = &change.relation.schema;
        let name = &change.relation.name;
        let change =
            format!(" during message type \"{message_type}\" for replication target relation \"{schema}.{name}\"");
        ApplyError { error, change: Some(change) }
    }

    /// Like [`Self::of_table`], and adds the row's replica identity to the error's detail, or all its values if the
    /// table has none.
    pub fn of_row(error: SqlError, change: &RowChange) -> Self {
        let columns = &change.relation.columns;
        let has_key = columns.iter().any(|column| column.is_key());
        let all = columns.iter().zip(change.old.as_ref().or(change.new.as_ref()).into_iter().flatten());
        let identifying = all.filter(|(column, _)| column.is_key() || !has_key);
        let (names, values): (Vec<&str>, Vec<String>) =
            identifying.map(|(column, data)| (&*column.name, shown(data))).unzip();

        let row = format!("The remote row has ({})=({}).", names.join(", "), values.join(", "));
        let detail = error.detail.as_ref().map_or(row.clone(), |detail| format!("{detail}\n{row}"));
        Self::of_table(error.with_detail(detail), change)
    }
}
