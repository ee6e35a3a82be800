//! The backslash escapes of advanced regular expressions (manual, 9.7.3.3).

use std::ops::RangeInclusive;

use super::{
    Constraint, Side,
    lexer::{Lexer, Token},
};
use crate::{Invalid, Result, locale::Class};

/// The highest code that an escape may name.
const MAX_CODE: u32 = 0x7fff_fffe;
/// A number in an escape ends after so many digits.
const MAX_DIGITS: usize = 255;

impl Lexer<'_> {
    /// Reads what follows a backslash.
    pub(super) fn escape(&mut self) -> Result<Token> {
        if self.rest.starts_with(|first: char| first.is_ascii_digit()) {
            return self.numeric_escape();
        }

        let letter = self.next_char().ok_or(Invalid::Escape)?;
        let class = |class| Token::Class { class, is_complemented: letter.is_ascii_uppercase() };
        Ok(match letter {
            'd' | 'D' => class(Class::Digit),
            's' | 'S' => class(Class::Space),
            'w' | 'W' => class(Class::Word),
            'A' => Token::Constraint(Constraint::TextEdge(Side::Behind)),
            'Z' => Token::Constraint(Constraint::TextEdge(Side::Ahead)),
            'm' => Token::Constraint(Constraint::WordStart),
            'M' => Token::Constraint(Constraint::WordEnd),
            'y' => Token::Constraint(Constraint::WordBoundary),
            'Y' => Token::Constraint(Constraint::NoWordBoundary),
            _ => Token::Literal(self.character_entry(letter).filter(|code| *code <= MAX_CODE).ok_or(Invalid::Escape)?),
        })
    }

    fn character_entry(&mut self, letter: char) -> Option<u32> {
        Some(match letter {
            'a' => 0x07,
            'b' => 0x08,
            't' => 0x09,
            'n' => 0x0a,
            'v' => 0x0b,
            'f' => 0x0c,
            'r' => 0x0d,
            'e' => 0x1b,
            'B' => '\\'.into(),
            'c' => u32::from(self.next_char()?) % 32,
            'u' => self.number(16, 4..=4)?,
            'U' => self.number(16, 8..=8)?,
            'x' => self.number(16, 1..=MAX_DIGITS)?,
            _ if letter.is_ascii_alphabetic() => return None,
            _ => letter.into(),
        })
    }

    /// Reads a back reference: one digit, or the number of a group that has been opened. Other digits are an octal
    /// code.
    fn numeric_escape(&mut self) -> Result<Token> {
        let digits = self.rest;
        let number = self.number(10, 1..=MAX_DIGITS).unwrap_or(0) as usize;
        let is_one_digit = digits.len() - self.rest.len() == 1;
        if !digits.starts_with('0') && (is_one_digit || (1..=self.group_count).contains(&number)) {
            return Ok(Token::Reference(number));
        }

        // The code is at most 0o377.
        let most_digits = if digits.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
        self.rest = digits;
        Ok(Token::Literal(self.number(8, 1..=most_digits).ok_or(Invalid::Escape)?))
    }

    /// Reads a number, which wraps around as in PostgreSQL. Returns `None` if it has too few digits.
    fn number(&mut self, radix: u32, lengths: RangeInclusive<usize>) -> Option<u32> {
        let digits = self.rest.chars().take(*lengths.end()).map_while(|digit| digit.to_digit(radix));
        let length = digits.clone().count();
        let number = digits.fold(0_u32, |number, digit| number.wrapping_mul(radix).wrapping_add(digit));
        self.rest = &self.rest[length..];
        lengths.contains(&length).then_some(number)
    }
}
