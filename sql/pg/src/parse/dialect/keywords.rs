//! Words that became keywords after PostgreSQL 15. The grammar accepts them as names only if quoted, so this module
//! quotes them: in every statement under that dialect, and in stored definitions when the upgrade is finalized.

use rupg_sql::token;

use crate::parse::tokens::{Edits, Tokens};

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

/// Returns the edits that `text` needs before it is parsed. Only the dialect of PostgreSQL 15 has any.
pub(crate) fn quoting_edits(text: &str) -> Edits {
    if super::is_postgres15() { edits(text) } else { Edits::default() }
}

/// Returns the edits that quote the names in `text` that became keywords after PostgreSQL 15.
pub(crate) fn edits(text: &str) -> Edits {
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

/// Returns the index and the content of the token that is the body of a CREATE FUNCTION, if that is a string.
pub(crate) fn string_body<'a>(tokens: &'a Tokens<'_>) -> Option<(usize, &'a str)> {
    let is_body = |at: &usize| tokens.all[*at].kind == token::SCONST && tokens.is_any_of(at - 1, &["as"]);
    let at = (1..tokens.all.len()).find(is_body)?;
    Some((at, tokens.all[at].text()?))
}

/// Returns the SQL of a definition from PostgreSQL 15 with its newer keywords in quotes, also in a function's body.
/// Both dialects read the result alike. Returns `None` if there are no such words.
pub fn with_quoted_keywords(text: &str) -> Option<String> {
    let tokens = Tokens::new(text);
    let mut all = edits(text);
    if let Some((at, body)) = string_body(&tokens)
        && let Some(quoted) = edits(body).apply(body)
    {
        let written = tokens.word(at);
        let literal = if written.starts_with('$') {
            [&written[..(written.len() - body.len()) / 2]; 2].join(quoted.as_str())
        } else {
            format!("'{}'", quoted.replace('\'', "''"))
        };
        all.replace(tokens.span(at..at + 1), literal);
    }
    all.apply(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_keeps_its_kind_of_quotes() {
        let quoted = |text: &str| with_quoted_keywords(text).unwrap_or_default();
        assert_eq!(quoted("f(system_user int) AS $b$System_User$b$"), r#"f("system_user" int) AS $b$"system_user"$b$"#);
        assert_eq!(quoted("AS 'json_value(''system_user'')'"), r#"AS '"json_value"(''system_user'')'"#);
        assert_eq!(with_quoted_keywords(r#"AS $$ SELECT "system_user", json_value $$"#), None);
    }
}
