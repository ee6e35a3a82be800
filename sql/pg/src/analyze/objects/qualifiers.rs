//! Finds and rewrites the schema qualifiers in stored statements and expressions. Pure logic, without I/O.
//!
//! The rewriting works on tokens. A function body is a single string token, so it stays unchanged, as in PostgreSQL.

use std::collections::BTreeSet;

use rupg_common::Result;
use rupg_sql::{Lexer, token};

use crate::parse::parsed::quoted;

/// A token with its place in the text.
struct Token {
    start: usize,
    end: usize,
    /// The token's text. Identifiers are normalized, and strings have no quotes.
    text: String,
    is_string: bool,
}

fn tokenize(text: &str) -> Result<Vec<Token>> {
    let (mut lexer, mut found) = (Lexer::new(text), Vec::new());
    while let Some(token) = Some(lexer.next_token()?).filter(|token| token.kind != 0) {
        let spelling = &text[token.start..token.end];
        let inner = |mark: char| spelling.strip_prefix(mark).and_then(|rest| rest.strip_suffix(mark));
        let text = match (inner('"'), inner('\'')) {
            (Some(name), _) => name.replace("\"\"", "\""),
            (_, Some(content)) => content.replace("''", "'"),
            _ => spelling.to_ascii_lowercase(),
        };
        found.push(Token { start: token.start, end: token.end, text, is_string: token.kind == token::SCONST });
    }
    Ok(found)
}

/// Returns the normalized text of the token at index `place`. Returns an empty string for a string literal, or if
/// `place` is out of range.
fn token_text(words: &[Token], place: usize) -> &str {
    words.get(place).filter(|word| !word.is_string).map_or("", |word| &word.text)
}

/// Returns `text` with some of its tokens replaced. `new` is called with each token's index, and returns the
/// replacement or `None` to keep the token.
fn replace_tokens(text: &str, words: &[Token], new: impl Fn(usize) -> Option<String>) -> String {
    let (mut out, mut copied) = (String::new(), 0);
    for (word, new) in words.iter().enumerate().filter_map(|(place, word)| Some((word, new(place)?))) {
        out.extend([&text[copied..word.start], &new]);
        copied = word.end;
    }
    out + &text[copied..]
}

/// Blanks out the database in each `database.schema.name`, so that a stored statement survives a rename of its
/// database.
///
/// A three-part name is changed only if `is_schema` accepts its second part, since it could also be
/// `schema.table.column`.
pub fn without_database(text: &str, database: &str, is_schema: impl Fn(&str) -> bool) -> Result<String> {
    let words = tokenize(text)?;
    let begins = |place: usize| {
        let signs = [place.wrapping_sub(1), place.wrapping_add(1), place.wrapping_add(3)]
            .map(|place| token_text(&words, place) == ".");
        signs == [false, true, true]
            && token_text(&words, place) == database
            && is_schema(token_text(&words, place + 2))
    };
    let blanks = |place: usize| " ".repeat(words[place].end - words[place].start);
    Ok(replace_tokens(text, &words, |place| (begins(place) || begins(place.wrapping_sub(1))).then(|| blanks(place))))
}

/// Returns `text` with `change` applied to each string literal that names an object. Such a literal is recognised by
/// what follows it: a cast such as `::regtype`, or a [`/*pg_object_<id>*/` comment](crate::catalog::aliases).
fn map_name_literals(text: &str, change: impl Fn(&str) -> Option<String>) -> Result<String> {
    let words = tokenize(text)?;
    let names_object = |place: usize| {
        let gap = &text[words[place].end..words.get(place + 1).map_or(text.len(), |next| next.start)];
        let is_cast = token_text(&words, place + 1) == "::" && token_text(&words, place + 2).starts_with("reg");
        words[place].is_string && (is_cast || !crate::catalog::aliases::ids(gap).is_empty())
    };
    let new = |place: usize| names_object(place).then(|| change(&words[place].text)).flatten();
    Ok(replace_tokens(text, &words, |place| new(place).map(|name| format!("'{}'", name.replace('\'', "''")))))
}

/// Returns `text` with the schema `old` renamed to `new`. `members` holds the names of the objects in that schema.
///
/// If `text` also has a table or an alias called `old`, then `old.x` is changed only where `x` is in `members`.
pub fn with_renamed(text: &str, old: &str, new: &str, members: &BTreeSet<&str>) -> Result<String> {
    let words = tokenize(text)?;
    let is_schema = |place: usize| token_text(&words, place.wrapping_sub(1)) == "schema";
    let qualifies = |place: usize| token_text(&words, place + 1) == ".";
    let is_shared =
        (0..words.len()).any(|place| token_text(&words, place) == old && !qualifies(place) && !is_schema(place));
    let means_schema = |place: usize| {
        let is_first = token_text(&words, place.wrapping_sub(1)) != ".";
        is_schema(place)
            || (qualifies(place) && is_first && (!is_shared || members.contains(token_text(&words, place + 2))))
    };
    let text = replace_tokens(text, &words, |place| {
        (token_text(&words, place) == old && means_schema(place)).then(|| quoted(new))
    });
    map_name_literals(&text, |name| with_renamed(name, old, new, members).ok())
}

/// Returns the names of the schemas that an object may have been in before ALTER … SET SCHEMA, as found in its stored
/// `statements`. Returns `None` if the object has never moved.
pub(crate) fn former_schemas(statements: &[String]) -> Result<Option<BTreeSet<String>>> {
    let is_candidate = |text: &String| text.get(..5).is_some_and(|word| word.eq_ignore_ascii_case("alter"));
    if !statements.iter().any(is_candidate) {
        return Ok(None);
    }
    let words = tokenize(&statements.join("\n;"))?;
    let is_target =
        |place: usize| place > 1 && (token_text(&words, place - 2), token_text(&words, place - 1)) == ("set", "schema");
    let named = (0..words.len()).filter(|place| is_target(*place) || token_text(&words, place + 1) == ".");
    Ok((0..words.len()).any(is_target).then(|| named.map(|place| words[place].text.clone()).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_means_the_schema_is_renamed() {
        let renamed = |text| with_renamed(text, "app", "New", &BTreeSet::from(["app", "f", "s"])).expect("tokens");
        for (original, now) in [
            (
                "APP.f('app.s') || nextval('app.s' /*pg_object_7*/)",
                "\"New\".f('app.s') || nextval('\"New\".s' /*pg_object_7*/)",
            ),
            ("SELECT app.id FROM app.app", "SELECT app.id FROM \"New\".app"),
            ("ALTER TYPE app.gone SET SCHEMA \"app\"", "ALTER TYPE \"New\".gone SET SCHEMA \"New\""),
            ("CREATE FUNCTION app.f() AS $$ app.f() $$", "CREATE FUNCTION \"New\".f() AS $$ app.f() $$"),
        ] {
            assert_eq!(renamed(original), now);
        }
    }
}
