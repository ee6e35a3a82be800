//! The errors whose words or position have changed since PostgreSQL 15, and that need only a table to change back.

use rupg_common::Error;

/// Parts of messages, each with its form in PostgreSQL 15.
const MESSAGES: [(&str, &str); 2] = [
    ("invalid Unicode escape sequence at or near", "invalid unicode sequence at or near"),
    ("NaN or Infinity is not allowed for jsonpath item method .double()", NO_DOUBLE),
];
const NO_DOUBLE: &str =
    "string argument of jsonpath item method .double() is not a valid representation of a double precision number";
const DOUBLE_OUT_OF_RANGE: &str =
    "numeric argument of jsonpath item method .double() is out of range for type double precision";

/// Parts of hints, each with its form in PostgreSQL 15.
const HINTS: [(&str, &str); 2] = [("\"DateStyle\"", "\"datestyle\""), ("\"bytes\", \"B\", ", "\"bytes\", ")];

/// The ends of the messages for which PostgreSQL 15 reports no position.
const WITHOUT_POSITION: [&str; 7] = [
    "VARIADIC parameter must be the last input parameter",
    "VARIADIC parameter must be the last parameter",
    "cannot appear after one with a default value",
    "must also have defaults",
    "only input parameters can have default values",
    "\" used more than once",
    " in partition key expressions",
];

/// Returns `error` as PostgreSQL 15 reports it, or `None` if no table has it.
pub(in crate::compat) fn to_pg15_wording(error: &Error) -> Option<Error> {
    let replaced = |text: &str, table: &[(&str, &str)]| {
        table.iter().find(|(newer, _)| text.contains(newer)).map(|(newer, older)| text.replace(newer, older))
    };
    if let Some(message) = replaced(error.message(), &MESSAGES) {
        return Some(Error::new(error.state(), message).with_position(error.position()));
    }
    let not_double = "\" of jsonpath item method .double() is invalid for type double precision";
    if let Some(argument) = error.message().strip_suffix(not_double) {
        let is_number = argument.trim_start_matches("argument \"").bytes().all(|byte| b"-.0123456789".contains(&byte));
        return Some(Error::new(error.state(), if is_number { DOUBLE_OUT_OF_RANGE } else { NO_DOUBLE }));
    }
    if error.message() == "WHERE clause not allowed with COPY TO" {
        return Some(Error::new(error.state(), error.message()).with_position(error.position()));
    }
    if let Some(hint) = error.hint().and_then(|hint| replaced(hint, &HINTS)) {
        return Some(error.clone().with_hint(hint));
    }
    if ["WITH TIES cannot be specified", "SKIP LOCKED and WITH TIES"]
        .iter()
        .any(|wording| error.message().starts_with(wording))
    {
        return Some(error.clone().with_position(None));
    }
    let is_of_definition = matches!(error.state().as_str(), "42P13" | "42803" | "42P20" | "0A000");
    let has_no_position = is_of_definition && WITHOUT_POSITION.iter().any(|end| error.message().ends_with(end));
    has_no_position.then(|| error.clone().with_position(None))
}
