//! Parses a `jsonpath` (manual, 9.16.2).
//!
//! The parser also reads stored values, so it asks no statement for time or memory. Fixed limits bound both instead.
//! Printing, cloning and dropping a path recurse, so the height of its tree is bounded while that is built.

use rupg_common::{Error, Result, SqlState};
use rupg_func::type_error;
use rupg_types::{
    Chain, JSONPATH_LAST, JSONPATH_REGEX_DOTALL, JSONPATH_REGEX_ICASE, JSONPATH_REGEX_MLINE, JSONPATH_REGEX_QUOTE,
    JSONPATH_REGEX_WSPACE, JsonPath, Numeric, PathItem, PathOp,
};

use super::{
    LATER_METHODS, METHODS,
    lexer::{Lexer, Token, TokenKind, input_error, syntax_error},
};
use crate::stack::{MAX_PARSE_DEPTH, too_deep};

/// The most tokens of a path, without parentheses, which its stored text has more of. They take about 30 MB.
pub(in crate::functions::native::json) const MAX_TOKENS: usize = 200_000;
/// The most parentheses of a path. Its stored text has at most four for a token.
const MAX_PARENTHESES: usize = 4 * MAX_TOKENS;
/// The most zeros that the exponents of a path's numbers may stand for. Its stored text spells them out.
const MAX_ADDED_DIGITS: usize = 1 << 20;
/// The longest integer in another base than ten. Converting it takes quadratic time.
const MAX_RADIX_DIGITS: usize = 1024;
/// The greatest [`Term::height`]: that of [`MAX_PARSE_DEPTH`] operators in a row.
const MAX_HEIGHT: usize = MAX_PARSE_DEPTH + 1;
/// The most nested calls of [`Parser::expression`]. The stored text of a path needs a few more than its height.
const MAX_NESTING: usize = MAX_HEIGHT + 4;

// The precedences of the infix operators.
const OR: u8 = 1;
const AND: u8 = 2;
const COMPARISON: u8 = 3;
const SUM: u8 = 4;
const PRODUCT: u8 = 5;

/// Parses a path. Fails with 42601 or 22P02 for invalid text, with 54001 if it nests too deeply, and with 54000 if it
/// is too long. A client's path also needs [`check`](super::check).
pub(crate) fn parse(text: &str) -> Result<JsonPath> {
    let mut lexer = Lexer { rest: text };
    let token = lexer.next_token()?;
    if token.kind == TokenKind::End {
        pg_bail!(INVALID_TEXT_REPRESENTATION, "invalid input syntax for type jsonpath: \"{text}\"");
    }

    let mut parser = Parser {
        lexer,
        token,
        token_count: 0,
        parenthesis_count: 0,
        added_digits: 0,
        nesting: 0,
        filters: 0,
        subscripts: 0,
        misplaced: None,
    };
    let is_strict = parser.accept("strict")?;
    if !is_strict {
        parser.accept("lax")?;
    }
    let term = parser.expression(OR)?;

    if parser.token.kind != TokenKind::End {
        return Err(parser.error());
    }
    match parser.misplaced {
        Some(message) => Err(Error::new(SqlState::SYNTAX_ERROR, message)),
        None => Ok(JsonPath { lax: !is_strict, expr: term.chain }),
    }
}

/// A part of a path.
struct Term {
    chain: Chain,
    is_predicate: bool,
    /// The levels of operands below it. A right operand counts twice, because its text may need parentheses too. So
    /// does a unary operation that an accessor follows.
    height: usize,
}

impl Term {
    fn new(item: PathItem, is_predicate: bool, height: usize) -> Result<Term> {
        if height > MAX_HEIGHT { Err(too_deep()) } else { Ok(Term { chain: vec![item], is_predicate, height }) }
    }

    fn unary(self, operator: PathOp, is_predicate: bool) -> Result<Term> {
        Term::new(PathItem::Unary(operator, self.chain), is_predicate, self.height + 1)
    }

    fn binary(self, operator: PathOp, right: Term, is_predicate: bool) -> Result<Term> {
        let height = (self.height + 1).max(right.height + 2);
        Term::new(PathItem::Binary(operator, self.chain, right.chain), is_predicate, height)
    }

    /// Applies a sign. It becomes a part of a plain number.
    fn signed(mut self, sign: PathOp) -> Result<Term> {
        let [PathItem::Numeric(number)] = &mut self.chain[..] else { return self.unary(sign, false) };
        if sign == PathOp::Minus {
            *number = number.negate();
        }
        Ok(self)
    }
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    /// The next token.
    token: Token<'a>,
    token_count: usize,
    parenthesis_count: usize,
    added_digits: usize,
    nesting: usize,
    /// The numbers of filters and of subscripts around the next token.
    filters: usize,
    subscripts: usize,
    /// The message for the first `@` or `last` without those. Any syntax error goes before it.
    misplaced: Option<&'static str>,
}

fn too_long_error() -> Error {
    pg_error!(PROGRAM_LIMIT_EXCEEDED, "jsonpath is too long").with_detail(format!(
        "A path may have {MAX_TOKENS} tokens and {MAX_PARENTHESES} parentheses, and its numbers may stand for \
         {MAX_ADDED_DIGITS} zeros."
    ))
}

impl Parser<'_> {
    fn error(&self) -> Error {
        syntax_error("syntax error", self.token.near)
    }

    /// Consumes the next token, and returns its value.
    fn advance(&mut self) -> Result<String> {
        match self.token.near {
            "(" | ")" => self.parenthesis_count += 1,
            _ => self.token_count += 1,
        }
        if self.token_count > MAX_TOKENS || self.parenthesis_count > MAX_PARENTHESES {
            return Err(too_long_error());
        }
        let next = self.lexer.next_token()?;
        Ok(std::mem::replace(&mut self.token, next).value)
    }

    /// Returns whether the next token is this symbol or key word.
    fn is_at(&self, text: &str) -> bool {
        matches!(self.token.kind, TokenKind::Symbol | TokenKind::Word)
            && (self.token.kind == TokenKind::Word) == text.as_bytes()[0].is_ascii_alphabetic()
            && self.token.value.eq_ignore_ascii_case(text)
    }

    fn accept(&mut self, text: &str) -> Result<bool> {
        let is_next = self.is_at(text);
        if is_next {
            self.advance()?;
        }
        Ok(is_next)
    }

    fn expect(&mut self, text: &str) -> Result<()> {
        if self.accept(text)? { Ok(()) } else { Err(self.error()) }
    }

    fn expect_kind(&mut self, kind: TokenKind) -> Result<String> {
        if self.token.kind == kind { self.advance() } else { Err(self.error()) }
    }

    /// Parses operands and the operators that have at least the precedence `weakest`.
    fn expression(&mut self, weakest: u8) -> Result<Term> {
        self.nesting += 1;
        if self.nesting > MAX_NESTING {
            return Err(too_deep());
        }

        let mut term = self.operand(weakest <= COMPARISON)?;
        while let Some(precedence) = self.precedence().filter(|precedence| *precedence >= weakest) {
            term = self.operation(term, precedence)?;
        }
        self.nesting -= 1;
        Ok(term)
    }

    fn predicate(&mut self, weakest: u8) -> Result<Term> {
        let term = self.expression(weakest)?;
        if term.is_predicate { Ok(term) } else { Err(self.error()) }
    }

    /// Returns the precedence of the next token, if it is an infix operator.
    fn precedence(&self) -> Option<u8> {
        let is_word_operator = self.is_at("starts") || self.is_at("like_regex");
        if is_word_operator { Some(COMPARISON) } else { self.infix().map(|(_, precedence)| precedence) }
    }

    fn infix(&self) -> Option<(PathOp, u8)> {
        if self.token.kind != TokenKind::Symbol {
            return None;
        }
        Some(match self.token.near {
            "||" => (PathOp::Or, OR),
            "&&" => (PathOp::And, AND),
            "==" => (PathOp::Equal, COMPARISON),
            "!=" | "<>" => (PathOp::NotEqual, COMPARISON),
            "<" => (PathOp::Less, COMPARISON),
            "<=" => (PathOp::LessOrEqual, COMPARISON),
            ">" => (PathOp::Greater, COMPARISON),
            ">=" => (PathOp::GreaterOrEqual, COMPARISON),
            "+" => (PathOp::Add, SUM),
            "-" => (PathOp::Sub, SUM),
            "*" => (PathOp::Mul, PRODUCT),
            "/" => (PathOp::Div, PRODUCT),
            "%" => (PathOp::Mod, PRODUCT),
            _ => return None,
        })
    }

    /// Parses an infix operator and its right operand.
    fn operation(&mut self, left: Term, precedence: u8) -> Result<Term> {
        let is_logical = precedence < COMPARISON;
        if left.is_predicate != is_logical {
            return Err(self.error());
        }
        let Some((operator, _)) = self.infix() else { return self.string_test(left) };

        self.advance()?;
        let right = if is_logical { self.predicate(precedence + 1) } else { self.expression(precedence + 1) };
        left.binary(operator, right?, precedence <= COMPARISON)
    }

    /// Parses `starts with` or `like_regex`.
    fn string_test(&mut self, subject: Term) -> Result<Term> {
        if self.accept("starts")? {
            self.expect("with")?;
            let prefix = match self.token.kind {
                TokenKind::Variable => PathItem::Variable(self.advance()?),
                _ => PathItem::String(self.expect_kind(TokenKind::String)?),
            };
            return subject.binary(PathOp::StartsWith, Term::new(prefix, false, 0)?, true);
        }

        self.expect("like_regex")?;
        let pattern = self.expect_kind(TokenKind::String)?;
        let flags = if self.accept("flag")? { regex_flags(&self.expect_kind(TokenKind::String)?)? } else { 0 };
        Term::new(PathItem::LikeRegex { expr: subject.chain, pattern, flags }, true, subject.height + 1)
    }

    /// Parses an operand with its prefix operators and its accessors.
    fn operand(&mut self, allows_predicate: bool) -> Result<Term> {
        if allows_predicate && (self.is_at("!") || self.is_at("exists")) {
            return self.prefixed_predicate();
        }

        let signs = self.signs()?;
        let mut term =
            if self.accept("(")? { self.expression(OR).and_then(|inner| self.close(inner)) } else { self.atom() }?;
        self.accessors(&mut term)?;
        self.finish_operand(term, signs, allows_predicate)
    }

    fn signs(&mut self) -> Result<Vec<PathOp>> {
        let mut signs = Vec::new();
        while let Some((operator, SUM)) = self.infix() {
            signs.push(if operator == PathOp::Add { PathOp::Plus } else { PathOp::Minus });
            self.advance()?;
        }
        Ok(signs)
    }

    fn close(&mut self, inner: Term) -> Result<Term> {
        self.expect(")").map(|()| inner)
    }

    fn finish_operand(&mut self, term: Term, signs: Vec<PathOp>, allows_predicate: bool) -> Result<Term> {
        if !term.is_predicate {
            return signs.into_iter().try_rfold(term, Term::signed);
        }
        if !allows_predicate || !signs.is_empty() {
            return Err(self.error());
        }

        if !self.accept("is")? {
            return Ok(term);
        }
        self.expect("unknown")?;
        term.unary(PathOp::IsUnknown, true)
    }

    /// Parses `!(…)`, `exists (…)` or `!exists (…)`.
    fn prefixed_predicate(&mut self) -> Result<Term> {
        let is_negated = self.accept("!")?;
        let is_exists = self.accept("exists")?;
        self.expect("(")?;
        let mut term = if is_exists { self.expression(SUM)?.unary(PathOp::Exists, true) } else { self.predicate(OR) }?;
        self.expect(")")?;

        if is_negated {
            term = term.unary(PathOp::Not, true)?;
        }
        Ok(term)
    }

    fn atom(&mut self) -> Result<Term> {
        let item = match (self.token.kind, self.token.value.as_str()) {
            (TokenKind::Integer | TokenKind::Decimal, _) => {
                return Term::new(PathItem::Numeric(self.number()?), false, 0);
            }
            (TokenKind::String, _) => return Term::new(PathItem::String(self.advance()?), false, 0),
            (TokenKind::Variable, _) => return Term::new(PathItem::Variable(self.advance()?), false, 0),
            (TokenKind::Word, "null") => PathItem::Null,
            (TokenKind::Word, "true") => PathItem::Bool(true),
            (TokenKind::Word, "false") => PathItem::Bool(false),
            (TokenKind::Symbol, "$") => PathItem::Root,
            (TokenKind::Symbol, "@") => PathItem::Current,
            _ if self.is_at("last") => PathItem::Last,
            _ => return Err(self.error()),
        };

        self.misplaced = self.misplaced.or(match item {
            PathItem::Current if self.filters == 0 => Some("@ is not allowed in root expressions"),
            PathItem::Last if self.subscripts == 0 => Some("LAST is allowed only in array subscripts"),
            _ => None,
        });
        self.advance()?;
        Term::new(item, false, 0)
    }

    fn number(&mut self) -> Result<Numeric> {
        let text = self.advance()?;
        let has_radix = matches!(text.as_bytes(), [b'0', b'x' | b'X' | b'o' | b'O' | b'b' | b'B', ..]);
        if has_radix && text.len() > MAX_RADIX_DIGITS {
            return Err(too_long_error());
        }

        let number = rupg_types::numeric_in(&text, -1).map_err(type_error)?;
        let printed_digits = 4 * usize::try_from(number.weight()).unwrap_or(0) + usize::from(number.dscale());
        self.added_digits += printed_digits.saturating_sub(text.len());
        if self.added_digits > MAX_ADDED_DIGITS { Err(too_long_error()) } else { Ok(number) }
    }

    /// Appends the accessors that follow to `term`.
    fn accessors(&mut self, term: &mut Term) -> Result<()> {
        loop {
            let accessor = match self.token.near {
                _ if self.token.kind != TokenKind::Symbol => return Ok(()),
                "." => self.member(),
                "[" => self.subscripts(),
                "?" => self.filter(),
                _ => return Ok(()),
            }?;
            let is_wrapped = matches!(term.chain[..], [PathItem::Unary(..)]);
            term.height = accessor.height.max(term.height + usize::from(is_wrapped));
            if term.height > MAX_HEIGHT {
                return Err(too_deep());
            }

            term.chain.extend(accessor.chain);
            term.is_predicate = false;
        }
    }

    fn filter(&mut self) -> Result<Term> {
        self.advance()?;
        self.expect("(")?;
        self.filters += 1;
        let condition = self.predicate(OR)?;
        self.filters -= 1;
        self.close(condition)?.unary(PathOp::Filter, false)
    }

    fn subscripts(&mut self) -> Result<Term> {
        self.advance()?;
        if self.accept("*")? {
            return self.expect("]").and_then(|()| Term::new(PathItem::AnyArray, false, 0));
        }

        self.subscripts += 1;
        let mut ranges = Vec::new();
        let mut height = 0;
        while ranges.is_empty() || self.accept(",")? {
            let from = self.expression(SUM)?;
            let to = if self.accept("to")? { Some(self.expression(SUM)?) } else { None };
            height = height.max(from.height).max(to.as_ref().map_or(0, |to| to.height));
            ranges.push((from.chain, to.map(|to| to.chain)));
        }
        self.subscripts -= 1;

        self.expect("]")?;
        Term::new(PathItem::IndexArray(ranges), false, height + 1)
    }

    /// Parses a dot, and the key, wildcard or method after it.
    fn member(&mut self) -> Result<Term> {
        self.advance()?;
        let item = if self.accept("*")? {
            PathItem::AnyKey
        } else if self.accept("**")? {
            self.levels()?
        } else if self.token.kind == TokenKind::String {
            PathItem::Key(self.advance()?)
        } else {
            let name = self.expect_kind(TokenKind::Word)?;
            let mut methods = METHODS.iter().chain(&LATER_METHODS);
            match self.is_at("(").then(|| methods.find(|method| method.name().eq_ignore_ascii_case(&name))) {
                Some(Some(method)) => PathItem::Method(*method, self.arguments(*method)?),
                _ => PathItem::Key(name),
            }
        };
        Term::new(item, false, 0)
    }

    /// Parses the optional bounds of `.**`.
    fn levels(&mut self) -> Result<PathItem> {
        if !self.accept("{")? {
            return Ok(PathItem::Any { first: 0, last: JSONPATH_LAST });
        }
        let first = self.level()?;
        let last = if self.accept("to")? { self.level()? } else { first };
        self.expect("}")?;
        Ok(PathItem::Any { first, last })
    }

    fn level(&mut self) -> Result<u32> {
        if self.accept("last")? {
            return Ok(JSONPATH_LAST);
        }
        rupg_types::int4_in(&self.expect_kind(TokenKind::Integer)?).map(i32::unsigned_abs).map_err(type_error)
    }

    /// Parses the arguments of a method, with their parentheses.
    fn arguments(&mut self, method: PathOp) -> Result<Vec<PathItem>> {
        use PathOp::{Datetime, Decimal, Time, TimeTz, Timestamp, TimestampTz};

        self.expect("(")?;
        let is_later = LATER_METHODS.contains(&method);
        let mut arguments = Vec::new();
        match (method, self.token.kind) {
            (Datetime, TokenKind::String) => arguments.push(PathItem::String(self.advance()?)),
            (Time | TimeTz | Timestamp | TimestampTz, TokenKind::Integer) => arguments.push(self.integer()?),
            _ if (method == Decimal || is_later) && !self.is_at(")") => {
                while arguments.is_empty() || self.accept(",")? {
                    let is_string = is_later && self.token.kind == TokenKind::String;
                    arguments.push(if is_string { PathItem::String(self.advance()?) } else { self.integer()? });
                }
            }
            _ => {}
        }
        self.expect(")")?;

        if arguments.len() > 2 {
            return Err(input_error(SqlState::SYNTAX_ERROR, ".decimal() can only have an optional precision[,scale]."));
        }
        Ok(arguments)
    }

    /// Parses an integer with an optional sign.
    fn integer(&mut self) -> Result<PathItem> {
        let is_negative = !self.accept("+")? && self.accept("-")?;
        if self.token.kind != TokenKind::Integer {
            return Err(self.error());
        }
        let number = self.number()?;
        Ok(PathItem::Numeric(if is_negative { number.negate() } else { number }))
    }
}

/// Converts the flags of `like_regex` to their bits. Fails with 0A000 for `x`, which PostgreSQL lacks too.
fn regex_flags(letters: &str) -> Result<u8> {
    let mut flags = 0;
    for letter in letters.chars() {
        flags |= match letter {
            'i' => JSONPATH_REGEX_ICASE,
            'm' => JSONPATH_REGEX_MLINE,
            'q' => JSONPATH_REGEX_QUOTE,
            's' => JSONPATH_REGEX_DOTALL,
            'x' => JSONPATH_REGEX_WSPACE,
            _ => {
                let detail = format!("Unrecognized flag character \"{letter}\" in LIKE_REGEX predicate.");
                return Err(input_error(SqlState::SYNTAX_ERROR, detail));
            }
        };
    }
    rupg_types::jsonpath_regex_flags(flags).map(|_| flags).map_err(type_error)
}
