//! Splits the output of pg_dump into statements, by the rules that psql applies to a script. Pure logic, without I/O.

use std::collections::BTreeSet;

/// The most characters of a statement that a report shows.
const SUMMARY_CHARACTERS: usize = 160;

/// An SQL statement for the target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Statement {
    pub sql: String,
    /// What a report shows of it. It has no password.
    pub summary: String,
}

impl Statement {
    /// Summarises a statement by its first two lines. pg_dump begins a new line within the parentheses of a list, such
    /// as the options of a user mapping with its password; that line is left out.
    pub fn new(sql: String) -> Statement {
        let mut lines = sql.lines().map(str::trim);
        let first = lines.next().unwrap_or_default();
        let head = format!("{first} {}", lines.next().filter(|_| !first.ends_with('(')).unwrap_or_default());
        let summary = head.trim_end().chars().take(SUMMARY_CHARACTERS).collect();
        Statement { sql, summary }
    }
}

fn is_word_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii()
}

/// Returns the length of the string or name at the start of `text`. A doubled quote counts as two adjacent tokens,
/// except in a string with backslash escapes.
fn quoted_length(text: &[u8], has_escapes: bool) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at) {
        if *byte != text[0] {
            at += if has_escapes && *byte == b'\\' { 2 } else { 1 };
        } else if has_escapes && text.get(at + 1) == Some(byte) {
            at += 2;
        } else {
            return at + 1;
        }
    }
    text.len()
}

/// Returns the length of the possibly nested block comment at the start of `text`.
fn comment_length(text: &[u8]) -> usize {
    let mut at = 2;
    let mut depth = 1;
    while depth > 0 && at < text.len() {
        match &text[at..] {
            [b'/', b'*', ..] => (at, depth) = (at + 2, depth + 1),
            [b'*', b'/', ..] => (at, depth) = (at + 2, depth - 1),
            _ => at += 1,
        }
    }
    at
}

/// Returns the length of the token at the start of `text`, which is not empty.
fn token_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    match bytes {
        [b'-', b'-', ..] | [b'\\', ..] => text.find('\n').unwrap_or(text.len()),
        [b'/', b'*', ..] => comment_length(bytes),
        [b'\'' | b'"', ..] => quoted_length(bytes, false),
        [b'E' | b'e', b'\'', ..] => 1 + quoted_length(&bytes[1..], true),
        [b'$', rest @ ..] => {
            let tag = rest.iter().take_while(|byte| is_word_byte(byte)).count();
            if rest.get(tag) != Some(&b'$') || rest[0].is_ascii_digit() {
                return 1;
            }
            let (delimiter, body) = text.split_at(tag + 2);
            body.find(delimiter).map_or(text.len(), |end| end + 2 * delimiter.len())
        }
        [first, ..] if is_word_byte(first) => {
            bytes.iter().take_while(|byte| is_word_byte(byte) || **byte == b'$').count()
        }
        _ => 1,
    }
}

/// Returns whether a token is white space or a comment.
fn is_blank(token: &str) -> bool {
    token.trim_ascii().is_empty() || token.starts_with("--") || token.starts_with("/*")
}

/// Returns the statements of a script, without the comments between them and without psql's own commands.
pub(super) fn split_statements(script: &str) -> Vec<Statement> {
    let mut statements = Vec::new();
    let mut start = None;
    let mut at = 0;
    // A semicolon ends no statement within parentheses or within a body BEGIN ATOMIC … END. pg_dump writes keywords
    // in upper case, and quotes the names that have such letters.
    let mut parentheses = 0_usize;
    let mut blocks = 0_usize;
    let mut previous = "";

    while at < script.len() {
        let token = &script[at..at + token_length(&script[at..])];
        if !is_blank(token) && !token.starts_with('\\') {
            start = start.or(Some(at));
            match token {
                "(" => parentheses += 1,
                ")" => parentheses = parentheses.saturating_sub(1),
                "ATOMIC" if previous == "BEGIN" => blocks += 1,
                "CASE" if blocks > 0 => blocks += 1,
                "END" => blocks = blocks.saturating_sub(1),
                ";" if parentheses == 0 && blocks == 0 => {
                    statements.extend(start.take().map(|start| Statement::new(script[start..at].to_owned())));
                }
                _ => {}
            }
            previous = token;
        }
        at += token.len();
    }

    statements.extend(start.map(|start| Statement::new(script[start..].to_owned())));
    statements
}

/// A name in a statement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mention {
    pub name: String,
    /// The name before its dot.
    pub qualifier: Option<String>,
    /// Whether a parenthesis follows it.
    pub is_call: bool,
}

/// Returns the names in a statement of pg_dump. Those of a routine include the names in its body, and in the strings
/// of that body, which it may execute.
pub(super) fn mentions(sql: &str) -> BTreeSet<Mention> {
    let is_routine = sql.starts_with("CREATE FUNCTION ") || sql.starts_with("CREATE PROCEDURE ");
    let mut found = BTreeSet::new();
    collect_mentions(sql, if is_routine { 2 } else { 0 }, &mut found);
    found
}

/// Returns the name that a token is, if it is one.
fn name_in(token: &str) -> Option<String> {
    match token.as_bytes() {
        [b'E' | b'e', b'\'', ..] => None,
        [b'"', ..] => Some(token.trim_matches('"').to_owned()),
        [first, ..] if is_word_byte(first) => Some(token.to_ascii_lowercase()),
        _ => None,
    }
}

/// Looks into strings that are nested at most `depth` deep.
fn collect_mentions(mut text: &str, depth: u32, found: &mut BTreeSet<Mention>) {
    let mut tokens = Vec::new();
    while !text.is_empty() {
        let token;
        (token, text) = text.split_at(token_length(text));
        if !is_blank(token) {
            tokens.push(token);
        }
    }

    for (at, token) in tokens.iter().enumerate() {
        if let Some(name) = name_in(token) {
            let qualifier = if let [.., before, "."] = tokens[..at] { name_in(before) } else { None };
            found.insert(Mention { name, qualifier, is_call: tokens.get(at + 1) == Some(&"(") });
            continue;
        }

        let string = match token.as_bytes() {
            [b'\'', ..] => &token[1..],
            [b'E' | b'e', b'\'', ..] => &token[2..],
            [b'$', _, ..] => token[1..].split_once('$').map_or("", |(_, body)| body),
            _ => continue,
        };
        if depth > 0 {
            collect_mentions(string, depth - 1, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_outer_semicolon_ends_a_statement() {
        let statements = [
            "SELECT 'a;''b\\', \"c;\"\"\", E'd''\\';', $1, a$b$ /* ; /* ; */ ; */",
            "CREATE FUNCTION f() AS $_$ x; $$ \n\\y; $_$",
            "CREATE FUNCTION g()\nBEGIN ATOMIC\n SELECT CASE WHEN a THEN 1 END AS \"END\";\n SELECT größe;\nEND",
            "CREATE RULE r AS ON INSERT TO t DO ( NOTIFY a; NOTIFY b; )",
        ];
        let script =
            format!("--\n-- it's; a dump\n\\restrict key\n\n{};\n\\unrestrict key\n", statements.join(";\n-- x\n"));
        assert_eq!(Vec::from_iter(split_statements(&script).into_iter().map(|statement| statement.sql)), statements);
    }

    #[test]
    fn the_calls_in_a_body_and_in_its_strings_are_found() {
        let calls = |sql| Vec::from_iter(mentions(sql).into_iter().filter(|at| at.is_call).map(|at| at.name));
        let body =
            "CREATE FUNCTION f() AS $_$ x := A ($1) + s.\"B\"(y); -- no()\n /* no() */ EXECUTE 'SELECT c(é)' $_$";
        assert_eq!(calls(body), ["B", "a", "c", "f"]);
        assert_eq!(calls("CREATE VIEW v AS SELECT a('no()'), no"), ["a"]);
        assert_eq!(calls("CREATE VIEW v AS SELECT a /* x */ (1), b -- y\n (2), no /* ( */"), ["a", "b"]);
    }

    #[test]
    fn a_name_has_its_qualifier() {
        let calls = mentions("SELECT \"S\" . /* x */ a(), Pg_catalog.b(), c()").into_iter().filter(|at| at.is_call);
        let qualifiers = Vec::from_iter(calls.map(|at| at.qualifier.unwrap_or_default()));
        assert_eq!(qualifiers, ["S", "pg_catalog", ""]);
    }

    #[test]
    fn a_summary_leaves_out_a_list_of_options() {
        let summary = |sql: &str| Statement::new(sql.to_owned()).summary;
        assert_eq!(summary("ALTER TABLE t\n    ADD CHECK (a)\nmore"), "ALTER TABLE t ADD CHECK (a)");
        assert_eq!(summary("CREATE USER MAPPING OPTIONS (\n    password 'x'\n)"), "CREATE USER MAPPING OPTIONS (");
    }
}
