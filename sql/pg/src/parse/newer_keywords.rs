//! Words that became keywords after PostgreSQL 15. The rupg library's grammar accepts them as names only if quoted, so
//! this module quotes them.

use super::tokens::{Edits, Tokens};

/// A word that is reserved in the rupg library's grammar, but is an ordinary name in PostgreSQL 15.
const SYSTEM_USER: &str = "system_user";
/// Words that became keywords after PostgreSQL 15. The rupg library's grammar accepts them as ordinary names, except as
/// the name of a function.
const FUNCTIONS: [&str; 11] = [
    "json_array",
    "json_arrayagg",
    "json_exists",
    "json_object",
    "json_objectagg",
    "json_query",
    "json_scalar",
    "json_serialize",
    "json_table",
    "json_value",
    "merge_action",
];

/// Returns the edits that quote the names in `text` that became keywords after PostgreSQL 15.
pub(crate) fn quoting_edits(text: &str) -> Edits {
    let mut edits = Edits::default();
    // A quick test that avoids lexing most texts.
    let lower = text.to_ascii_lowercase();
    if !["json_", "merge_action", SYSTEM_USER].iter().any(|part| lower.contains(part)) {
        return edits;
    }
    let tokens = Tokens::new(text);
    for (at, token) in tokens.all.iter().enumerate() {
        let word = &lower[token.start..token.end];
        if word == SYSTEM_USER || (FUNCTIONS.contains(&word) && tokens.word(at + 1) == "(") {
            // Separate adjacent quotes with a space: two in a row would be an escaped quote within one name.
            let [before, behind] = [text[..token.start].ends_with('"'), text[token.end..].starts_with('"')]
                .map(|touches| if touches { " " } else { "" });
            edits.replace(token.start..token.end, format!("{before}\"{word}\"{behind}"));
        }
    }
    edits
}
