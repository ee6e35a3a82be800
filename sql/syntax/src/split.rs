//! Splits a query string into its statements, at the semicolons. Pure logic, without I/O.

/// Returns the non-blank statements of a query string, without their semicolons. Semicolons within parentheses (a
/// rule's actions) or BEGIN ATOMIC … END (a function's body) do not split.
pub fn split(sql: &str) -> Vec<&str> {
    let bytes = sql.as_bytes();
    let mut statements = Vec::new();
    let mut start = 0;
    let mut at = 0;
    let mut parentheses = 0u32;
    let mut blocks = 0u32;
    let mut word_before = "";

    while at < bytes.len() {
        match bytes[at] {
            b';' if parentheses == 0 && blocks == 0 => {
                push_unless_blank(&sql[start..at], &mut statements);
                at += 1;
                start = at;
                continue;
            }
            b'(' => parentheses += 1,
            b')' => parentheses = parentheses.saturating_sub(1),
            byte if is_word_byte(byte) && (at == 0 || !is_word_byte(bytes[at - 1])) => {
                let end =
                    bytes[at..].iter().position(|byte| !is_word_byte(*byte)).map_or(bytes.len(), |length| at + length);
                let word = &sql[at..end];
                let is = |name: &str| word.eq_ignore_ascii_case(name);
                match blocks {
                    0 => blocks = u32::from(is("atomic") && word_before.eq_ignore_ascii_case("begin")),
                    _ if is("case") => blocks += 1,
                    _ if is("end") => blocks -= 1,
                    _ => {}
                }
                word_before = word;
            }
            _ => {}
        }
        at = token_end(bytes, at);
    }

    push_unless_blank(&sql[start..], &mut statements);
    statements
}

fn push_unless_blank<'a>(statement: &'a str, statements: &mut Vec<&'a str>) {
    if !is_blank(statement) {
        statements.push(statement);
    }
}

/// Returns whether the text has only blanks and comments.
fn is_blank(sql: &str) -> bool {
    skip_blank(sql).is_empty()
}

/// Returns the text after any leading blanks and comments.
pub(crate) fn skip_blank(sql: &str) -> &str {
    let bytes = sql.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        if bytes[at].is_ascii_whitespace() {
            at += 1;
        } else if bytes[at..].starts_with(b"--") || bytes[at..].starts_with(b"/*") {
            at = token_end(bytes, at);
        } else {
            break;
        }
    }
    &sql[at..]
}

/// Returns the end of the token at `at`. Only tokens that can hide a semicolon are skipped whole: quotes, comments and
/// dollar quotes.
fn token_end(bytes: &[u8], at: usize) -> usize {
    let find = |from: usize, needle: &[u8]| {
        let offset = bytes.get(from..).and_then(|rest| rest.windows(needle.len()).position(|window| window == needle));
        offset.map_or(bytes.len(), |offset| from + offset + needle.len())
    };

    match bytes[at] {
        b'\'' => {
            let escapes = at > 0 && matches!(bytes[at - 1], b'e' | b'E') && (at < 2 || !is_word_byte(bytes[at - 2]));
            quoted_end(bytes, at, escapes)
        }
        b'"' => find(at + 1, b"\""),
        b'-' if bytes[at..].starts_with(b"--") => find(at, b"\n"),
        b'/' if bytes[at..].starts_with(b"/*") => comment_end(bytes, at),
        b'$' if at == 0 || !is_word_byte(bytes[at - 1]) => {
            let tag = bytes[at + 1..].iter().take_while(|byte| is_word_byte(**byte)).count();
            let close = at + 1 + tag;
            let numbered = bytes.get(at + 1).is_some_and(u8::is_ascii_digit);
            if bytes.get(close) == Some(&b'$') && !numbered {
                find(close + 1, &bytes[at..=close])
            } else {
                close.max(at + 1)
            }
        }
        _ => at + 1,
    }
}

fn quoted_end(bytes: &[u8], at: usize, escapes: bool) -> usize {
    let mut at = at + 1;
    while at < bytes.len() {
        match bytes[at] {
            b'\\' if escapes => at += 2,
            b'\'' => return at + 1,
            _ => at += 1,
        }
    }
    bytes.len()
}

fn comment_end(bytes: &[u8], at: usize) -> usize {
    let mut at = at + 2;
    let mut depth = 1;
    while at < bytes.len() && depth > 0 {
        if bytes[at..].starts_with(b"/*") {
            depth += 1;
            at += 2;
        } else if bytes[at..].starts_with(b"*/") {
            depth -= 1;
            at += 2;
        } else {
            at += 1;
        }
    }
    at.min(bytes.len())
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semicolons_in_quotes_and_comments_do_not_count() {
        assert_eq!(split("a;b ; ;-- c;\n"), ["a", "b "]);
        assert_eq!(
            split("select ';', \";\", $x$;$x$, e'\\';' /* ; /* ; */ ; */; b"),
            ["select ';', \";\", $x$;$x$, e'\\';' /* ; /* ; */ ; */", " b"]
        );
        assert_eq!(split("select 'it''s;' where a=$1;x").len(), 2);
        assert_eq!(split("select 'open; ").len(), 1);
        assert_eq!(skip_blank(" /* x */ -- y\n z"), "z");

        assert_eq!(
            split("create rule r as on insert to t do (a; b); c"),
            ["create rule r as on insert to t do (a; b)", " c"]
        );
        let function = "create function f() returns int begin atomic select case when x then 1 end; select 2; end";
        assert_eq!(split(&format!("{function}; begin; end;")), [function, " begin", " end"]);
    }
}
