//! COPY's formats, in and out. PURE.
//!
//! ```text
//!   CopyData chunks ─┬─ lines.rs ──▶ lines ── fields.rs ──▶ fields ─┬─ input.rs ──▶ rows of datums
//!                    └─ tuples.rs (binary) ────────────────▶ fields ─┘
//!   rows of datums ──out.rs──▶ lines or tuples
//! ```
//!
//! Chunks may end anywhere, in the middle of an escape or of a character. What is kept between them is at most one line, and that
//! is bounded. All refusals are PostgreSQL's, with the line and the column they are about.
//!
//! Not here: the statement's syntax and options (`statement::copy`), where rows come from and go (`session::copy`).

pub mod fields;
pub mod input;
pub mod lines;
pub mod out;
pub mod tuples;

pub use input::Input;
pub use out::RowWriter;

use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
};

use crate::statement::copy::Columns;
use table::codec::row::MAX_ROW_BYTES;

/// Longest line or tuple, in bytes: the longest row with each of its bytes written as an escape of four.
pub const MAX_LINE_BYTES: usize = 4 * MAX_ROW_BYTES;

/// Positions in `table` of the columns COPY names, in that order; all that a client may fill when it names none. 42703, 42701, and
/// 42P10 for generated ones.
pub fn columns_of(table: &TableDescriptor, names: &[String]) -> SqlResult<Vec<usize>> {
    if names.is_empty() {
        return Ok(table.visible().filter(|(_, column)| column.generated.is_none()).map(|(at, _)| at).collect());
    }
    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let found = table.visible().find(|(_, column)| column.name == *name);
        let (at, column) = found.ok_or_else(|| SqlError::undefined_column(name, &table.name))?;
        if column.generated.is_some() {
            let message = format!("column \"{name}\" is a generated column");
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
                .with_detail("Generated columns cannot be used in COPY."));
        }
        if positions.contains(&at) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        positions.push(at);
    }
    Ok(positions)
}

/// Which of the columns that are copied the option `option` (`FORCE_QUOTE` …) names. 42703 and 42P10 for others.
pub fn forced(
    columns: &Columns,
    (copied, table): (&[&str], Option<&TableDescriptor>),
    option: &str,
) -> SqlResult<Vec<bool>> {
    let Columns::Named(names) = columns else { return Ok(vec![true; copied.len()]) };
    if let Some(name) = names.iter().find(|name| !copied.contains(&name.as_str())) {
        return Err(match table {
            Some(table) if table.visible().any(|(_, column)| column.name == *name) => {
                let message = format!("{option} column \"{name}\" not referenced by COPY");
                SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)
            }
            Some(table) => SqlError::undefined_column(name, &table.name),
            None => SqlError::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist")),
        });
    }
    Ok(copied.iter().map(|copied| names.iter().any(|name| name == copied)).collect())
}

/// 22P04.
fn bad_format(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

/// 54000 for what has more than [`MAX_LINE_BYTES`].
fn check_length(len: usize) -> SqlResult<()> {
    if len > MAX_LINE_BYTES {
        let message = format!("a line of COPY data has more than {MAX_LINE_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}
