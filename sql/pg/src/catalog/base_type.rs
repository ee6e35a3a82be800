//! The description of a base type that an extension adds.

use std::fmt;

use rupg_common::Result;
use rupg_types::{Recv, Value};

/// A cast between an extension-defined type and the type with this oid. The function is never called with NULL.
pub(crate) type Cast = (u32, fn(&Value) -> Result<Value>);

/// The definition of a data type that an extension adds. Values are held in their text form, so the callbacks below
/// take and return strings.
pub(crate) struct BaseType {
    /// The type's name (`pg_type.typname`).
    pub name: &'static str,
    /// True for a text-like type: a case-insensitive text, which has the functions and casts of `text`.
    pub is_text: bool,
    /// The input function: parses a value's text, and returns it in its output form.
    pub input: fn(&str) -> Result<String>,
    /// The receive function: decodes a value's binary format.
    pub receive: fn(&mut Recv<'_>) -> Result<String>,
    /// The send function: encodes a value in its binary format.
    pub send: fn(&str) -> Result<Vec<u8>>,
    /// Returns a text whose bytewise order matches the order of the values.
    pub sort_key: fn(&str) -> Result<String>,
    /// Returns a canonical form that is the same for all equal values. It is stored in the keys of tables and indexes.
    pub canonical: fn(&str) -> Result<String>,
    /// The rules for the type modifier, if the type takes one.
    pub modifier: Option<TypmodChecks>,
    /// The casts to this type from other types, except from string types.
    pub casts_from: &'static [Cast],
    /// The casts to non-string types. Functions that build JSON use the cast to `json`.
    pub casts_to: &'static [Cast],
}

/// The rules for an extension type's modifier, such as the 3 in `vector(3)`.
pub(crate) struct TypmodChecks {
    /// Encodes the words of a modifier, given the type's name.
    pub parse: fn(&str, &[String]) -> Result<i32>,
    /// Returns a modifier's words, in parentheses.
    pub show: fn(i32) -> String,
    /// Returns an error if the value does not fit the type modifier, such as a `vector` with other dimensions.
    /// Returns the new value if the modifier completes it, as it does the SRID of a `geometry`.
    pub fit: fn(&str, i32) -> Result<Option<String>>,
}

impl fmt::Debug for BaseType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}
