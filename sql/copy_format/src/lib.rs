//! Parsing and writing of COPY's text, CSV and binary formats. Pure logic, without I/O.
//!
//! ```text
//!   CopyData chunks ─┬─ lines.rs ──▶ lines ── fields.rs ──▶ fields ─┬─ input.rs ──▶ rows of datums
//!                    └─ tuples.rs (binary) ────────────────▶ fields ─┘
//!   rows of datums ──out.rs──▶ lines or tuples
//! ```
//!
//! A chunk may end anywhere, even inside an escape or a character. At most one line, of bounded length, is buffered
//! between chunks. Errors match PostgreSQL's, including the line and column that they name.
//!
//! [`recode`] converts between UTF-8 and a client's encoding, also for the parameters and rows of other statements.
//!
//! [`options`] validates the statement's options. Not here: where rows come from and go (the crate `session`).

mod fields;
mod input;
mod lines;
mod name_parser;
pub mod options;
mod out;
pub mod recode;
mod tuples;

pub use fields::split as split_fields;
pub use input::{Input, InputLine};
pub use name_parser::NameParser;
pub use options::CopyStatement;
pub use out::{CopyMessages, RowWriter, check_output_length, check_room_to_send};

use catalog::{
    TableDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
};

use self::options::Columns;

/// Maximum bytes of a COPY line or binary tuple. It is the same in PostgreSQL.
pub const MAX_LINE_BYTES: usize = table::codec::toast::MAX_VALUE_BYTES;

/// Returns the positions in `table` of the columns that COPY names, or of all visible, non-generated columns if it
/// names none. Fails with 42703 for an unknown column, 42701 for a duplicate and 42P10 for a generated one.
pub fn columns_of(table: &TableDescriptor, names: &[String]) -> SqlResult<Vec<usize>> {
    if names.is_empty() {
        return Ok(table.visible().filter(|(_, column)| column.generated.is_none()).map(|(at, _)| at).collect());
    }

    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let column = table.visible().find(|(_, column)| column.name == *name);
        let (at, column) = column.ok_or_else(|| SqlError::undefined_column(name, &table.name))?;
        if column.generated.is_some() {
            return Err(sql_error!(INVALID_COLUMN_REFERENCE, "column \"{name}\" is a generated column")
                .with_detail("Generated columns cannot be used in COPY."));
        }
        if positions.contains(&at) {
            sql_bail!(DUPLICATE_COLUMN, "column \"{name}\" specified more than once");
        }

        positions.push(at);
    }
    Ok(positions)
}

/// Returns, for each copied column, whether `option` (such as `FORCE_QUOTE`) names it. Fails with 42703 or 42P10 if the
/// option names a column that is not copied.
fn forced_columns(
    columns: &Columns,
    copied: &[&str],
    table: Option<&TableDescriptor>,
    option: &str,
) -> SqlResult<Vec<bool>> {
    let Columns::Named(names) = columns else { return Ok(vec![true; copied.len()]) };
    if let Some(name) = names.iter().find(|name| !copied.contains(&name.as_str())) {
        return Err(match table {
            Some(table) if table.visible().any(|(_, column)| column.name == *name) => {
                sql_error!(INVALID_COLUMN_REFERENCE, "{option} column \"{name}\" not referenced by COPY")
            }
            Some(table) => SqlError::undefined_column(name, &table.name),
            None => sql_error!(UNDEFINED_COLUMN, "column \"{name}\" does not exist"),
        });
    }

    Ok(copied.iter().map(|copied| names.iter().any(|name| name == copied)).collect())
}

/// Returns error 22P04 (`bad_copy_file_format`).
fn bad_format(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
}

/// Fails with 54000 if an input line of `len` bytes exceeds [`MAX_LINE_BYTES`], and with 53200 if the node lacks the
/// memory to parse it.
fn check_length(len: usize) -> SqlResult<()> {
    if len > MAX_LINE_BYTES {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "a line of COPY data has more than {MAX_LINE_BYTES} bytes");
    }
    // The line's buffer is copied when it grows, and its fields are copied when they are parsed.
    memory::check_room(len + len / 2)
}
