//! The mark of an error whose DETAIL shows the values of a row, which not every user may read.
//!
//! The mark must stay on an error while it passes through functions. A SECURITY DEFINER function may see values that
//! are then hidden from its caller. But [`Error`] is rupg's type, and has no field for the mark. So the mark takes the
//! place of the name of a data type, which such errors never have. It begins with a NUL, which no name contains.

use rupg_common::{Error, Object};

const SEPARATOR: char = '\0';

/// Who may read the row values in an error's DETAIL, and what other users get instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redaction {
    /// The id of the table that the values come from. With `None`, only superusers may read them.
    pub table: Option<u32>,
    /// The DETAIL without the values. With `None`, the whole DETAIL is left out.
    pub redacted_detail: Option<String>,
}

impl Redaction {
    /// Leaves the DETAIL out for all but superusers. It suits the rows of views and system tables.
    pub const SUPERUSERS_ONLY: Redaction = Redaction { table: None, redacted_detail: None };

    /// Leaves the DETAIL out for users who may not read the whole table with this id.
    pub fn for_table(table: u32) -> Self {
        Redaction { table: Some(table), redacted_detail: None }
    }

    /// Shows `detail` instead of leaving the DETAIL out.
    pub fn with_redacted_detail(self, detail: impl Into<String>) -> Self {
        Redaction { redacted_detail: Some(detail.into()), ..self }
    }

    /// Returns `error` with this mark.
    pub fn attach_to(&self, error: Error) -> Error {
        let table = self.table.map(|id| id.to_string()).unwrap_or_default();
        let detail = self.redacted_detail.as_deref().unwrap_or_default();
        error.with_object(Object::Datatype, format!("{SEPARATOR}{table}{SEPARATOR}{detail}"))
    }

    /// Returns the mark of `error`, if it has one.
    pub fn of(error: &Error) -> Option<Self> {
        let mark = error.object(Object::Datatype)?.strip_prefix(SEPARATOR)?;
        let (table, detail) = mark.split_once(SEPARATOR)?;
        let redacted_detail = if detail.is_empty() { None } else { Some(detail.to_owned()) };
        Some(Redaction { table: table.parse().ok(), redacted_detail })
    }
}

/// Returns the name of an object that `error` concerns. Unlike [`Error::object`], it never returns a [`Redaction`].
pub fn error_object_name(error: &Error, kind: Object) -> Option<&str> {
    error.object(kind).filter(|name| !name.starts_with(SEPARATOR))
}
