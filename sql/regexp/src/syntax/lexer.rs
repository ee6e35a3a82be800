//! Cuts a pattern into tokens.

use super::{Constraint, Preference, Quantifier, Side};
use crate::{
    Invalid, Options, Result,
    budget::{BYTES_PER_STEP, Budget},
    locale::Class,
    options::Flavor,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// Stands before the first token.
    Start,
    End,
    /// The code need not be that of a character.
    Literal(u32),
    AnyCharacter,
    Class {
        class: Class,
        is_complemented: bool,
    },
    Constraint(Constraint),
    Reference(usize),
    Quantifier(Quantifier),
    /// [`Lexer::bound`] reads the rest.
    OpenBound,
    /// [`Lexer::bracket`] reads the rest.
    OpenBracket,
    OpenGroup {
        is_capturing: bool,
    },
    OpenLookaround {
        side: Side,
        is_positive: bool,
    },
    Close,
    Bar,
}

pub(super) struct Lexer<'a> {
    pub rest: &'a str,
    pub options: Options,
    pub token: Token,
    /// The capturing groups that have been opened. It decides whether `\12` is a back reference.
    pub group_count: usize,
    pub budget: &'a mut Budget,
}

impl<'a> Lexer<'a> {
    /// Reads the options at the start of a pattern, and its first token.
    pub fn new(pattern: &'a str, options: Options, budget: &'a mut Budget) -> Result<Self> {
        let mut lexer = Lexer { rest: pattern, options, token: Token::Start, group_count: 0, budget };
        if options.flavor != Flavor::Literal {
            lexer.read_director()?;
        } else if options.is_expanded || options.stops_at_newline || options.anchors_at_newline {
            return Err(Invalid::Flags.into());
        }

        if lexer.options.flavor == Flavor::Advanced {
            lexer.read_embedded_options()?;
        }
        lexer.advance()?;
        Ok(lexer)
    }

    fn read_director(&mut self) -> Result<()> {
        if self.rest.len() > 3 && self.eat("***") {
            self.options.flavor = match self.next_char() {
                Some(':') => Flavor::Advanced,
                Some('=') => Flavor::Literal,
                Some('?') => return Err(Invalid::VersionRequest.into()),
                _ => return Err(Invalid::QuantifierOperand.into()),
            };
        }
        Ok(())
    }

    fn read_embedded_options(&mut self) -> Result<()> {
        let is_letter = |letter| self.options.locale.is_in(Class::Alpha, letter);
        let Some(letters) = self.rest.strip_prefix("(?").filter(|rest| rest.starts_with(is_letter)) else {
            return Ok(());
        };

        self.rest = letters;
        while !self.eat(")") {
            self.budget.step(1)?;
            let options = self.next_char().and_then(|letter| self.options.with_embedded(letter));
            self.options = options.ok_or(Invalid::EmbeddedOption)?;
        }
        Ok(())
    }

    pub fn next_char(&mut self) -> Option<char> {
        let mut letters = self.rest.chars();
        let first = letters.next();
        self.rest = letters.as_str();
        first
    }

    pub fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// Moves behind the next `end`, and returns the text before it. Without one, moves to the end of the pattern.
    pub fn take_until(&mut self, end: &str) -> Result<Option<&'a str>> {
        let parts = self.rest.split_once(end);
        let rest = parts.map_or("", |(_, rest)| rest);
        self.budget.step(1 + (self.rest.len() - rest.len()) / BYTES_PER_STEP)?;
        self.rest = rest;
        Ok(parts.map(|(taken, _)| taken))
    }

    /// Skips the white space and the comments of the expanded syntax.
    fn skip_blanks(&mut self) -> Result<()> {
        while self.options.is_expanded {
            self.budget.step(1)?;
            if self.eat("#") {
                self.take_until("\n")?;
            } else if self.rest.starts_with(|letter| self.options.locale.is_in(Class::Space, letter)) {
                self.next_char();
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Makes the next token the current one.
    pub fn advance(&mut self) -> Result<()> {
        let flavor = self.options.flavor;
        self.budget.step(1)?;
        if flavor != Flavor::Literal {
            self.skip_blanks()?;
        }
        while flavor == Flavor::Advanced && self.eat("(?#") {
            self.take_until(")")?;
            self.skip_blanks()?;
        }

        self.token = match self.next_char() {
            None => Token::End,
            Some(letter) if flavor == Flavor::Literal => Token::Literal(letter.into()),
            Some('.') => Token::AnyCharacter,
            Some('[') if self.eat("[:<:]]") => Token::Constraint(Constraint::WordStart),
            Some('[') if self.eat("[:>:]]") => Token::Constraint(Constraint::WordEnd),
            Some('[') => Token::OpenBracket,
            Some(letter) if flavor == Flavor::Basic => self.basic_token(letter)?,
            Some(letter) => self.extended_token(letter)?,
        };
        Ok(())
    }

    fn basic_token(&mut self, first: char) -> Result<Token> {
        let starts_branch = matches!(self.token, Token::Start | Token::OpenGroup { .. });
        if first == '$' {
            self.skip_blanks()?;
        }

        Ok(match first {
            '*' if !starts_branch && self.token != self.anchor(Side::Behind) => self.quantifier(0, None),
            '^' if starts_branch => self.anchor(Side::Behind),
            '$' if self.rest.is_empty() || self.rest.starts_with("\\)") => self.anchor(Side::Ahead),
            '\\' => match self.next_char().ok_or(Invalid::Escape)? {
                '{' => Token::OpenBound,
                '(' => Token::OpenGroup { is_capturing: true },
                ')' => Token::Close,
                '<' => Token::Constraint(Constraint::WordStart),
                '>' => Token::Constraint(Constraint::WordEnd),
                digit @ '1'..='9' => Token::Reference(digit as usize - '0' as usize),
                other => Token::Literal(other.into()),
            },
            other => Token::Literal(other.into()),
        })
    }

    fn extended_token(&mut self, first: char) -> Result<Token> {
        let is_advanced = self.options.flavor == Flavor::Advanced;
        if first == '{' {
            self.skip_blanks()?;
        }

        Ok(match first {
            '|' => Token::Bar,
            '*' => self.quantifier(0, None),
            '+' => self.quantifier(1, None),
            '?' => self.quantifier(0, Some(1)),
            '{' if self.rest.starts_with(|next: char| next.is_ascii_digit()) => Token::OpenBound,
            '(' if is_advanced && self.eat("?") => self.special_parenthesis()?,
            '(' => Token::OpenGroup { is_capturing: true },
            ')' => Token::Close,
            '^' => self.anchor(Side::Behind),
            '$' => self.anchor(Side::Ahead),
            '\\' if is_advanced => self.escape()?,
            '\\' => Token::Literal(self.next_char().ok_or(Invalid::Escape)?.into()),
            other => Token::Literal(other.into()),
        })
    }

    /// Reads what follows `(?`.
    fn special_parenthesis(&mut self) -> Result<Token> {
        let side = if self.eat("<") { Side::Behind } else { Side::Ahead };
        match self.next_char() {
            Some(':') if side == Side::Ahead => Ok(Token::OpenGroup { is_capturing: false }),
            Some(sign @ ('=' | '!')) => Ok(Token::OpenLookaround { side, is_positive: sign == '=' }),
            _ => Err(Invalid::QuantifierOperand.into()),
        }
    }

    fn anchor(&self, side: Side) -> Token {
        let edge = if self.options.anchors_at_newline { Constraint::LineEdge } else { Constraint::TextEdge };
        Token::Constraint(edge(side))
    }

    fn quantifier(&mut self, min: u8, max: Option<u8>) -> Token {
        Token::Quantifier(Quantifier { min, max, preference: Some(self.preference()) })
    }

    fn preference(&mut self) -> Preference {
        if self.options.flavor == Flavor::Advanced && self.eat("?") {
            Preference::Shortest
        } else {
            Preference::Longest
        }
    }

    /// Reads the rest of `{m}`, `{m,}` or `{m,n}`.
    pub fn bound(&mut self) -> Result<Quantifier> {
        let min = self.repetition_count()?.unwrap_or(0);
        let is_range = self.eat(",");
        let max = if is_range { self.repetition_count()? } else { Some(min) };

        let close = if self.options.flavor == Flavor::Basic { "\\}" } else { "}" };
        if !self.eat(close) || max.is_some_and(|max| max < min) {
            return Err(Invalid::RepetitionCount.into());
        }
        let preference = self.preference();
        Ok(Quantifier { min, max, preference: is_range.then_some(preference) })
    }

    /// Reads the digits in a bound, if there are any.
    fn repetition_count(&mut self) -> Result<Option<u8>> {
        let mut count = None;
        loop {
            self.budget.step(1)?;
            self.skip_blanks()?;
            let next = self.rest.chars().next().ok_or(Invalid::Braces)?;
            let is_too_large = count.is_some_and(|count| count > u8::MAX.into());
            match next.to_digit(10) {
                _ if is_too_large => return Err(Invalid::RepetitionCount.into()),
                Some(_) if count == Some(u8::MAX.into()) => return Err(Invalid::RepetitionCount.into()),
                Some(digit) => count = Some(count.unwrap_or(0) * 10 + digit),
                None => return Ok(count.map(|count: u32| count as u8)),
            }
            self.next_char();
        }
    }
}
