//! Statements that differ only in their literals share a plan.
//!
//! ```text
//!   UPDATE t SET v = v + 7 WHERE k = 42          shape: UPDATE t SET v = v + ? WHERE k = ?
//!                                                literals: 7, 42
//! ```
//!
//! [`shape`] is a lexer, not a parser, so on the hot path (pgbench in simple mode, drivers that inline values) a
//! statement costs one pass over its bytes before its plan is found.
//!
//! This module does not infer types from context. As in PostgreSQL, a number's type follows from its form
//! ([`Literal::literal_type`]), and a string's type is left to the analysis.

use std::borrow::Cow;

use catalog::types::PgType;

/// Maximum number of literals in a statement whose plan is cached. A statement with more is usually a bulk INSERT,
/// which would only fill the cache.
pub const MAX_LITERALS: usize = 256;

/// Maximum length in bytes of a statement whose plan is cached. Longer ones would only fill the cache.
pub const MAX_SHAPE_BYTES: usize = 16 * 1024;

/// Integer literals that are never replaced by a placeholder, because their type depends on their sign: -2147483648 is
/// an integer, but 2147483648 is a bigint.
const TYPED_BY_SIGN: [&str; 2] = ["2147483648", "9223372036854775808"];

/// The lexical form of a literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LiteralKind {
    /// A number that consists only of digits.
    Integer,
    /// A number with a decimal point or an exponent.
    Decimal,
    /// A string in single quotes, with no escapes other than a doubled quote.
    String,
}

/// A literal of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Literal {
    /// The byte offset of the literal's start.
    pub start: usize,
    /// The byte offset after the literal's end.
    pub end: usize,
    /// The literal's lexical form.
    pub kind: LiteralKind,
}

impl Literal {
    /// Returns the literal's value as text: a number as written, a string without its quotes.
    pub fn value<'a>(&self, sql: &'a str) -> Cow<'a, str> {
        let text = &sql[self.start..self.end];
        match self.kind {
            LiteralKind::Integer | LiteralKind::Decimal => Cow::Borrowed(text),
            LiteralKind::String => {
                let inner = &text[1..text.len() - 1];
                if inner.contains('\'') { Cow::Owned(inner.replace("''", "'")) } else { Cow::Borrowed(inner) }
            }
        }
    }

    /// Returns the type that PostgreSQL gives the literal by its form alone.
    pub fn literal_type(&self, sql: &str) -> PgType {
        match self.kind {
            LiteralKind::String => PgType::Unknown,
            LiteralKind::Decimal => PgType::Numeric,
            LiteralKind::Integer => integer_type(&sql[self.start..self.end]),
        }
    }
}

/// The smallest of integer, bigint and numeric that holds `digits`, as PostgreSQL types an integer literal.
pub fn integer_type(digits: &str) -> PgType {
    if digits.parse::<i32>().is_ok() {
        PgType::Int4
    } else if digits.parse::<i64>().is_ok() {
        PgType::Int8
    } else {
        PgType::Numeric
    }
}

/// A statement with `?` for every literal, and the literals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The statement's text with `?` for each literal.
    pub text: String,
    /// The literals, in text order.
    pub literals: Vec<Literal>,
}

/// Replaces the literals of `sql` with `?`. Returns `None` for a text that is too long or has too many literals, an
/// unterminated string or comment, or a `?` of its own.
pub fn shape(sql: &str) -> Option<Shape> {
    if sql.len() > MAX_SHAPE_BYTES {
        return None;
    }

    let mut scanner = Scanner { bytes: sql.as_bytes(), position: 0 };
    let mut shape = Shape { text: String::with_capacity(sql.len()), literals: Vec::new() };
    let mut copied = 0;
    while let Some(token) = scanner.next()? {
        let Some(kind) = token.literal.filter(|_| !TYPED_BY_SIGN.contains(&&sql[token.start..token.end])) else {
            continue;
        };
        if shape.literals.len() == MAX_LITERALS {
            return None;
        }

        shape.text.push_str(&sql[copied..token.start]);
        shape.text.push('?');
        copied = token.end;
        shape.literals.push(Literal { start: token.start, end: token.end, kind });
    }
    shape.text.push_str(&sql[copied..]);
    Some(shape)
}

/// Returns `sql` with each literal replaced by a new parameter `$n`, as `pg_stat_statements` shows statements.
pub fn with_parameters(sql: &str) -> String {
    let (scanned, rest) = split_with_parameters(sql);
    scanned + rest
}

/// Like [`with_parameters`], for a text that is stored. It also replaces the literals of dollar-quoted code. The text may
/// have been cut within a literal, and then ends before that.
pub fn beginning_with_parameters(sql: &str) -> String {
    without_literals(sql, 2)
}

/// Code that is nested more than `depth` times is left out.
fn without_literals(sql: &str, depth: usize) -> String {
    let (scanned, rest) = split_with_parameters(sql);
    let mut scanner = Scanner { bytes: scanned.as_bytes(), position: 0 };
    let mut text = String::with_capacity(scanned.len());
    let mut copied = 0;
    loop {
        let start = scanner.position;
        let token = match scanner.next() {
            Some(Some(token)) => token,
            None if scanned.as_bytes()[start] == b'?' => {
                scanner.position = start + 1;
                continue;
            }
            _ => break,
        };
        let word = scanned.get(token.start..token.end).unwrap_or_default();
        // Numbers such as `0x1F` are left. One of digits alone is a position.
        if word.starts_with(|first: char| first.is_ascii_digit()) && !word.bytes().all(|byte| byte.is_ascii_digit()) {
            text.extend([&scanned[copied..token.start], "…"]);
            copied = token.end;
        }
        let quoted = word.strip_prefix('$').and_then(|rest| rest.split_once('$'));
        if let Some((tag, code)) = quoted.and_then(|(tag, rest)| Some((tag, rest.strip_suffix(&format!("${tag}$"))?))) {
            let code = if depth > 0 { without_literals(code, depth - 1) } else { "…".to_owned() };
            text.extend([&scanned[copied..token.start], &format!("${tag}${code}${tag}$")]);
            copied = token.end;
        }
    }
    text + &scanned[copied..] + if rest.is_empty() { "" } else { "…" }
}

/// Returns the text with parameters up to the first token that cannot be scanned, and the rest as it is.
fn split_with_parameters(sql: &str) -> (String, &str) {
    let mut scanner = Scanner { bytes: sql.as_bytes(), position: 0 };
    let mut constants = ConstantFinder::default();
    let mut literals = Vec::new();
    let mut number = 0_u64;
    let end = loop {
        let start = scanner.position;
        match scanner.next() {
            Some(Some(token)) if constants.classify(&token, sql) == TokenKind::Constant => literals.push(token),
            Some(Some(token)) => {
                let parameter =
                    sql.get(token.start..token.end).and_then(|text| text.strip_prefix('$')?.parse::<u32>().ok());
                number = number.max(parameter.unwrap_or(0).into());
            }
            None if sql.as_bytes()[start] == b'?' => scanner.position = start + 1,
            _ => break sql.floor_char_boundary(start),
        }
    };

    let mut text = String::with_capacity(sql.len());
    let mut copied = 0;
    for (number, literal) in (number + 1..).zip(literals) {
        text.extend([&sql[copied..literal.start], "$", &number.to_string()]);
        copied = literal.end;
    }
    (text + &sql[copied..end], &sql[end..])
}

/// Turns each `interval $1` of a result of [`with_parameters`] into `$1::interval`, which can be parsed, and does the same
/// for the other types whose names often precede a string.
pub fn with_casts(sql: &str) -> String {
    const TYPES: [&str; 12] = [
        "date",
        "time",
        "timetz",
        "timestamp",
        "timestamptz",
        "interval",
        "json",
        "jsonb",
        "uuid",
        "text",
        "numeric",
        "inet",
    ];

    let mut scanner = Scanner { bytes: sql.as_bytes(), position: 0 };
    let mut text = String::with_capacity(sql.len());
    let mut copied = 0;
    let mut previous: Option<Token> = None;
    while let Some(Some(token)) = scanner.next() {
        let word = sql.get(token.start..token.end).unwrap_or_default();
        if is_blank_or_comment(word.as_bytes()) {
            continue;
        }

        let is_parameter = word.strip_prefix('$').is_some_and(|number| number.parse::<u32>().is_ok());
        if let Some(before) = previous.filter(|_| is_parameter)
            && let Some(name) = sql.get(before.start..before.end)
            && TYPES.iter().any(|known| known.eq_ignore_ascii_case(name))
        {
            text.extend([&sql[copied..before.start], word, "::", name]);
            copied = token.end;
        }
        previous = Some(token);
    }
    text + &sql[copied..]
}

/// The ids under which advice for a statement may be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryIds {
    /// See [`query_id`].
    pub current: i64,
    /// The id that release 0.2 gave, in which positions counted as constants. It differs only if there are any.
    pub without_positions: i64,
}

/// Returns the query id of a statement: a hash of its tokens, in which all constants and parameters count as the same.
/// Blanks, comments, semicolons, the case of unquoted words, and the sign of a number after a comparison, a comma or an
/// opening parenthesis make no difference. The dollar-quoted code of DO or of a function counts by its text, and so does
/// a position, as in `ORDER BY 2`.
///
/// Stashed advice is stored under this id, so it must stay the same in every release. The hash is 64-bit FNV-1a.
pub fn query_id(sql: &str) -> i64 {
    query_ids(sql).current
}

/// Returns the ids under which advice for a statement may be stored.
pub fn query_ids(sql: &str) -> QueryIds {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;

    let bytes = sql.as_bytes();
    let mut scanner = Scanner { bytes, position: 0 };
    let mut constants = ConstantFinder::default();
    let mut hashes = [OFFSET_BASIS; 2];
    let mut expects_operand = false;
    while scanner.position < bytes.len() {
        let start = scanner.position;
        let kind = scanner.next().flatten().map_or(TokenKind::Other, |token| constants.classify(&token, sql));
        // The scanner stops at a `?`, and in a quotation that does not end.
        scanner.position = scanner.position.clamp(start + 1, bytes.len());

        let token: &[u8] = match &bytes[start..scanner.position] {
            _ if kind == TokenKind::Constant => b"$",
            [b'$', digit, ..] if digit.is_ascii_digit() => b"$",
            [b'-', b'-', ..] | [b'/', b'*', ..] | [b';'] => continue,
            [b'-'] if expects_operand && scanner.peek(0).is_ascii_digit() => continue,
            [blank] if blank.is_ascii_whitespace() => continue,
            token => token,
        };
        expects_operand = matches!(token, [b'=' | b'<' | b'>' | b',' | b'(']);

        let is_word = token.iter().all(|byte| is_word_byte(*byte));
        for (hash, token) in hashes.iter_mut().zip([token, if kind == TokenKind::Position { b"$" } else { token }]) {
            for byte in token.iter().chain(&[0]) {
                let byte = if is_word { byte.to_ascii_lowercase() } else { *byte };
                *hash = (*hash ^ u64::from(byte)).wrapping_mul(PRIME);
            }
        }
    }
    let [current, without_positions] = hashes.map(u64::cast_signed);
    QueryIds { current, without_positions }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TokenKind {
    Constant,
    /// An integer that stands for a column of the result.
    Position,
    Other,
}

struct Token {
    start: usize,
    end: usize,
    literal: Option<LiteralKind>,
}

/// Tells the constants of a statement from its other tokens, which it must see in order.
#[derive(Default)]
struct ConstantFinder {
    /// Whether the statement is a DO block; `None` before its first token.
    is_do_block: Option<bool>,
    /// Whether the previous token was AS, after which a string is the body of a function.
    follows_as: bool,
    positions: PositionFinder,
}

/// Finds the items of ORDER BY and GROUP BY that are only an integer. It must see all tokens but blanks and comments.
#[derive(Default)]
struct PositionFinder {
    /// The number of open parentheses and brackets.
    depth: usize,
    /// The depth of each list of items that has not ended.
    lists: Vec<usize>,
    follows_order_or_group: bool,
    starts_item: bool,
}

impl PositionFinder {
    /// The words that end a list of items.
    const ENDS: [&str; 11] =
        ["limit", "offset", "fetch", "for", "having", "window", "union", "intersect", "except", "on", "returning"];

    /// Returns whether the token `text`, which `rest` follows, is a position.
    fn is_position(&mut self, text: &[u8], rest: &[u8]) -> bool {
        let is = |word: &str| text.eq_ignore_ascii_case(word.as_bytes());
        let ends_item =
            || rest.trim_ascii_start().first().is_none_or(|next| b",);".contains(next) || is_word_start(*next));
        let is_position = self.starts_item && text.iter().all(u8::is_ascii_digit) && ends_item();

        let is_in_list = self.lists.last() == Some(&self.depth);
        let begins_list = self.follows_order_or_group && is("by");
        if is_in_list && (begins_list || matches!(text, b")" | b"]" | b";") || Self::ENDS.into_iter().any(is)) {
            self.lists.pop();
        }
        match text {
            b"(" | b"[" => self.depth += 1,
            b")" | b"]" => self.depth = self.depth.saturating_sub(1),
            _ if begins_list => self.lists.push(self.depth),
            _ => {}
        }

        self.starts_item = begins_list || (is_in_list && text == b",");
        self.follows_order_or_group = is("order") || is("group");
        is_position
    }
}

impl ConstantFinder {
    /// Classifies a token of `sql`. A constant is a literal, a prefixed string, or a dollar-quoted string that is not
    /// code. Drivers write `E'…'` only for the values that have a backslash.
    fn classify(&mut self, token: &Token, sql: &str) -> TokenKind {
        let bytes = sql.as_bytes();
        let text = bytes.get(token.start..token.end).unwrap_or_default();
        if is_blank_or_comment(text) {
            return TokenKind::Other;
        }

        let is_do_block = *self.is_do_block.get_or_insert_with(|| text.eq_ignore_ascii_case(b"do"));
        let is_code = is_do_block || self.follows_as;
        self.follows_as = text.eq_ignore_ascii_case(b"as");

        if self.positions.is_position(text, &bytes[token.end..]) {
            return TokenKind::Position;
        }

        let is_constant = match text {
            // A dollar sign directly after a word continues that identifier.
            [b'$', .., b'$'] => !is_code && !bytes[..token.start].last().copied().is_some_and(is_word_byte),
            [first, .., b'\''] if is_word_start(*first) => true,
            _ => token.literal.is_some(),
        };
        if is_constant { TokenKind::Constant } else { TokenKind::Other }
    }
}

fn is_blank_or_comment(token: &[u8]) -> bool {
    token.starts_with(b"--") || token.starts_with(b"/*") || token.iter().all(u8::is_ascii_whitespace)
}

/// Splits a statement into literals and the rest. Every method is O(bytes consumed).
struct Scanner<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl Scanner<'_> {
    fn peek(&self, ahead: usize) -> u8 {
        self.bytes.get(self.position + ahead).copied().unwrap_or(0)
    }

    /// Returns the next token, or `Some(None)` at the end. `None` means that the text cannot be normalised.
    fn next(&mut self) -> Option<Option<Token>> {
        let start = self.position;
        if start == self.bytes.len() {
            return Some(None);
        }

        let byte = self.bytes[start];
        let literal = match byte {
            b'\'' => {
                self.skip_quoted(b'\'')?;
                Some(LiteralKind::String)
            }
            b'"' => {
                self.skip_quoted(b'"')?;
                None
            }
            b'0'..=b'9' => self.skip_number(),
            b'.' if self.peek(1).is_ascii_digit() => self.skip_number(),
            b'-' if self.peek(1) == b'-' => {
                self.skip_while(|byte| !matches!(byte, b'\n' | b'\r'));
                None
            }
            b'/' if self.peek(1) == b'*' => {
                self.skip_block_comment()?;
                None
            }
            b'$' => {
                self.skip_dollar_token()?;
                None
            }
            b'?' => return None,
            _ if is_word_start(byte) => {
                self.skip_word()?;
                None
            }
            _ => {
                self.position += 1;
                None
            }
        };
        Some(Some(Token { start, end: self.position, literal }))
    }

    fn skip_while(&mut self, test: impl Fn(u8) -> bool) {
        while self.position < self.bytes.len() && test(self.bytes[self.position]) {
            self.position += 1;
        }
    }

    /// Skips a quoted text, in which a doubled quote is an escape.
    fn skip_quoted(&mut self, quote: u8) -> Option<()> {
        self.position += 1;
        loop {
            self.skip_while(|byte| byte != quote);
            if self.position == self.bytes.len() {
                return None;
            }
            self.position += 1;
            if self.peek(0) != quote {
                return Some(());
            }
            self.position += 1;
        }
    }

    /// Skips a number. Returns `None` for one that is not plain decimal (`0x1F`, `1e`, `1_000`), which is not replaced
    /// by `?`.
    fn skip_number(&mut self) -> Option<LiteralKind> {
        let mut kind = LiteralKind::Integer;
        self.skip_while(|byte| byte.is_ascii_digit());
        if self.peek(0) == b'.' && self.peek(1) != b'.' {
            kind = LiteralKind::Decimal;
            self.position += 1;
            self.skip_while(|byte| byte.is_ascii_digit());
        }

        if matches!(self.peek(0), b'e' | b'E') {
            let sign = usize::from(matches!(self.peek(1), b'+' | b'-'));
            if self.peek(1 + sign).is_ascii_digit() {
                kind = LiteralKind::Decimal;
                self.position += 1 + sign;
                self.skip_while(|byte| byte.is_ascii_digit());
            }
        }

        if is_word_byte(self.peek(0)) {
            self.skip_while(is_word_byte);
            return None;
        }
        Some(kind)
    }

    fn skip_block_comment(&mut self) -> Option<()> {
        let mut depth = 0_usize;
        loop {
            match (self.peek(0), self.peek(1)) {
                (b'/', b'*') => {
                    depth += 1;
                    self.position += 2;
                }
                (b'*', b'/') => {
                    depth -= 1;
                    self.position += 2;
                    if depth == 0 {
                        return Some(());
                    }
                }
                _ if self.position >= self.bytes.len() => return None,
                _ => self.position += 1,
            }
        }
    }

    /// Skips a parameter such as `$1`, or a dollar-quoted string. Neither is replaced by `?`.
    fn skip_dollar_token(&mut self) -> Option<()> {
        let start = self.position;
        self.position += 1;
        self.skip_while(is_word_byte);
        let tag = &self.bytes[start..self.position];
        if tag.get(1).is_some_and(u8::is_ascii_digit) || self.peek(0) != b'$' {
            return Some(());
        }

        self.position += 1;
        let quote = &self.bytes[start..self.position];
        let length = self.bytes[self.position..].windows(quote.len()).position(|window| window == quote)?;
        self.position += length + quote.len();
        Some(())
    }

    /// Skips an identifier, a keyword or a prefixed string (`E'…'`, `B'…'`, `X'…'`, `U&'…'`, `N'…'`). These are never
    /// replaced by `?`.
    fn skip_word(&mut self) -> Option<()> {
        let start = self.position;
        self.skip_while(is_word_byte);

        let prefix = &self.bytes[start..self.position];
        let escapes = prefix.eq_ignore_ascii_case(b"e");
        if self.peek(0) == b'\'' && (escapes || [b"b", b"x", b"n"].iter().any(|p| prefix.eq_ignore_ascii_case(*p))) {
            return if escapes { self.skip_escape_string() } else { self.skip_quoted(b'\'') };
        }
        if prefix.eq_ignore_ascii_case(b"u") && self.peek(0) == b'&' && self.peek(1) == b'\'' {
            self.position += 1;
            return self.skip_quoted(b'\'');
        }
        Some(())
    }

    /// Skips a string with backslash escapes.
    fn skip_escape_string(&mut self) -> Option<()> {
        self.position += 1;
        loop {
            match (self.peek(0), self.peek(1)) {
                _ if self.position >= self.bytes.len() => return None,
                (b'\\', _) | (b'\'', b'\'') => self.position += 2,
                (b'\'', _) => {
                    self.position += 1;
                    return Some(());
                }
                _ => self.position += 1,
            }
        }
    }
}

fn is_word_start(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || byte >= 0x80
}

fn is_word_byte(byte: u8) -> bool {
    is_word_start(byte) || byte.is_ascii_digit()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(sql: &str) -> (String, Vec<String>) {
        let shape = shape(sql).expect("a shape");
        let values = shape.literals.iter().map(|literal| literal.value(sql).into_owned()).collect();
        (shape.text, values)
    }

    #[test]
    fn literals_leave_and_names_stay() {
        let (text, values) = texts("SELECT a1, \"b 2\" FROM t3 WHERE k=42 AND s = 'it''s' -- 5\n OR f > 1.5e3");
        assert_eq!(text, "SELECT a1, \"b 2\" FROM t3 WHERE k=? AND s = ? -- 5\n OR f > ?");
        assert_eq!(values, ["42", "it's", "1.5e3"]);
    }

    #[test]
    fn parameters_and_prefixed_strings_stay() {
        let (text, values) = texts("select $1, e'a\\'1', $x$ 7 $x$, b'101', /* 1 /* 2 */ */ .5");
        assert_eq!(text, "select $1, e'a\\'1', $x$ 7 $x$, b'101', /* 1 /* 2 */ */ ?");
        assert_eq!(values, [".5"]);
    }

    #[test]
    fn values_do_not_change_the_query_id() {
        let id = |value: &str| query_id(&format!("SELECT a FROM t WHERE b = {value}"));
        for value in ["-2", " 2.5 -- c", "'x';", "E'a\\\\b'", "x'1f'", "$1", "$$it's$$", "$a$ $$ $a$", "$$$$"] {
            assert_eq!(id(value), id("1"), "{value}");
        }
        assert_ne!(id("c -2"), id("c 2"));
        assert_ne!(id("-c"), id("c"));
        assert_eq!(with_parameters("SELECT $1, E'secret', 2"), "SELECT $1, $2, $3");
        assert_eq!(beginning_with_parameters("DO $a$ BEGIN p := 'secret'; END $a$"), "DO $a$ BEGIN p := $1; END $a$");
        for cut in ["'secr", "E'secr", "$x$secr", "$x$?secr"] {
            assert_eq!(beginning_with_parameters(&format!("SELECT 1, {cut}")), "SELECT $1, …");
        }
    }

    #[test]
    fn a_typed_constant_becomes_a_cast() {
        let recorded =
            with_parameters("SELECT date, 'date $1' WHERE at > DATE '2020-01-01' - interval /* c */ '1' day");
        assert_eq!(with_casts(&recorded), "SELECT date, $1 WHERE at > $2::DATE - $3::interval day");
    }

    #[test]
    fn a_position_is_no_constant() {
        for (sql, shown) in [
            (
                "SELECT a, 7 FROM t GROUP BY 1, f(2, 3) ORDER BY 2 DESC, 1 LIMIT 5",
                "SELECT a, $1 FROM t GROUP BY 1, f($2, $3) ORDER BY 2 DESC, 1 LIMIT $4",
            ),
            (
                "SELECT (SELECT a FROM t ORDER BY 1), 2 ORDER BY 1 + a, ARRAY[3, 4]",
                "SELECT (SELECT a FROM t ORDER BY 1), $1 ORDER BY $2 + a, ARRAY[$3, $4]",
            ),
            ("SELECT a FROM t GROUP BY 1 UNION SELECT 2, 3", "SELECT a FROM t GROUP BY 1 UNION SELECT $1, $2"),
        ] {
            assert_eq!(with_parameters(sql), shown);
            assert_eq!(query_id(sql), query_id(shown));
        }

        let [first, second, unknown] =
            ["1", "2", "$1"].map(|item| query_ids(&format!("SELECT a, b FROM t ORDER BY {item}")));
        assert_ne!(first.current, second.current);
        assert_eq!([first.without_positions, second.without_positions], [unknown.current; 2]);
    }

    #[test]
    fn dollar_quoted_code_counts_by_its_text() {
        for start in ["/* c */ DO", "do LANGUAGE plpgsql", "CREATE FUNCTION f() RETURNS int AS -- c\n"] {
            let sql = format!("{start} $$one$$");
            assert_ne!(query_id(&sql), query_id(&format!("{start} $$two$$")), "{start}");
            assert_eq!(with_parameters(&sql), sql);
        }
        assert_ne!(query_id("SELECT a$x$, b$x$"), query_id("SELECT a$x$, c$x$"));
        assert_eq!(with_parameters("SELECT 1 AS a, $x$secret$x$"), "SELECT $1 AS a, $2");
    }

    #[test]
    fn what_is_not_sure_has_no_shape() {
        for sql in ["select 'open", "select \"open", "select /* open", "select $a$ open", "select a ? b", "select e'\\"]
        {
            assert_eq!(shape(sql), None, "{sql}");
        }
        assert!(shape(&format!("select {}", "1,".repeat(MAX_LITERALS + 1))).is_none());
    }

    #[test]
    fn integers_are_typed_by_size() {
        assert_eq!(integer_type("2147483647"), PgType::Int4);
        assert_eq!(integer_type("2147483648"), PgType::Int8);
        assert_eq!(integer_type("9223372036854775808"), PgType::Numeric);
    }
}
