//! Gives the errors of the rupg library the SQLSTATE, hint and position that they have in PostgreSQL 18.

use rupg_common::{Error, SqlState};

use crate::parse::parsed::not_yet;

pub(super) const UNMATCHED_FUNCTION: &str =
    "No function matches the given name and argument types. You might need to add explicit type casts.";

/// Rewords an error to match PostgreSQL 18. For example, version 19 puts into DETAIL what version 18 puts into HINT.
pub fn reword(error: Error) -> Error {
    if let Some(refusal) = crate::extensions::base_type::catalog::translate_error(&error) {
        return refusal;
    }
    if let Some(refusal) = crate::compat::rows::anonymous_rows::unsupported_error(&error)
        .or_else(|| crate::compat::any_array::unsupported_error(&error))
    {
        return refusal;
    }
    let message = error.message();
    if ["WITH TIES cannot be specified", "SKIP LOCKED and WITH TIES"].iter().any(|start| message.starts_with(start))
        || message.ends_with(" in partition key expressions")
    {
        return error.with_position(None);
    }
    if message == "WHERE clause not allowed with COPY TO" {
        return Error::new(error.state(), message).with_position(error.position());
    }
    if error.message() == "failed to coerce array element type as expected" {
        return not_yet("such a cast of an array whose elements are domains over arrays");
    }
    if error.message() == "cannot create extended statistics on a single non-virtual column" {
        return Error::new(SqlState::INVALID_OBJECT_DEFINITION, "extended statistics require at least 2 columns");
    }
    let detail = error.detail().unwrap_or_default();
    let hinted =
        |hint: String| Error::new(error.state(), error.message()).with_hint(hint).with_position(error.position());
    if ["To use the hypothetical-set", "There is an ordered-set"].iter().any(|begin| detail.starts_with(begin)) {
        return hinted(detail.to_owned());
    }
    if ["Could not choose a best", "No aggregate function matches"].iter().any(|begin| detail.starts_with(begin)) {
        return hinted(format!("{detail} {}", error.hint().unwrap_or_default()));
    }
    if let Some((kind, rest)) = error.message().split_once(" constraint on partitioned table must include")
        && matches!(kind, "PRIMARY KEY" | "UNIQUE")
    {
        let message = format!("unique constraint on partitioned table must include{rest}");
        return Error::new(error.state(), message).with_detail(error.detail().unwrap_or_default().to_owned());
    }
    with_call_hint(error)
}

/// Adds PostgreSQL 18's hint to the error for a call of an unknown function, procedure or operator.
fn with_call_hint(error: Error) -> Error {
    // PostgreSQL 18 adds a hint to "function does not exist" only for a call, not for a name in CREATE or DROP. Only
    // the error for a call has a source position.
    let is_call = error.state() == SqlState::UNDEFINED_FUNCTION && error.position().is_some();
    if !is_call || error.hint().is_some_and(|hint| hint.starts_with("No ")) {
        return error;
    }
    let hint = match error.message() {
        // The input functions of `regproc` and `regoper` quote the name, or give no operands.
        message if message.starts_with("function \"") => return error,
        message if message.strip_prefix("operator does not exist: ").is_some_and(|rest| !rest.contains(' ')) => {
            return error;
        }
        message if message.starts_with("function") => UNMATCHED_FUNCTION,
        message if message.starts_with("procedure") => {
            "No procedure matches the given name and argument types. You might need to add explicit type casts."
        }
        // The hint says "argument type" for a prefix operator, and "argument types" for a binary one.
        message if message.starts_with("operator does not exist: ") => {
            match message["operator does not exist: ".len()..].starts_with(|first: char| first.is_ascii_punctuation()) {
                true => {
                    "No operator matches the given name and argument type. You might need to add an explicit type cast."
                }
                false => {
                    "No operator matches the given name and argument types. You might need to add explicit type casts."
                }
            }
        }
        _ => return error,
    };
    Error::new(error.state(), error.message()).with_hint(hint).with_position(error.position())
}
