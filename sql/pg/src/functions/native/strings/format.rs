//! `format` (manual, 9.4.1). A specifier is `%[position$][-][width]type`, where the width is a number, `*` or `*position$`.

use rupg_common::{Error, Result, SqlState};
use rupg_func::{Call, Session};
use rupg_types::Value;

use super::building::{VariadicValues, append_literal, append_repeated};
use crate::{
    interrupt, kernel,
    text_buffer::{append, finish},
};

const PERCENT_HINT: &str = "For a single \"%\" use \"%%\".";

enum Width {
    Given(i32),
    /// That of the argument at this position, or of the next one.
    Argument(Option<usize>),
}

struct Specifier {
    /// The position of the value, from 0. Without one, it is the next.
    position: Option<usize>,
    is_left_justified: bool,
    width: Width,
    /// `s`, `I` or `L`.
    kind: char,
}

fn invalid_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message.into())
}

fn out_of_range_error() -> Error {
    pg_error!(NUMERIC_VALUE_OUT_OF_RANGE, "number is out of range")
}

/// The rest of a template, from inside of a specifier.
struct Cursor<'a>(&'a str);

impl Cursor<'_> {
    /// Fails with 22023 at the end of the template.
    fn peek(&self) -> Result<char> {
        interrupt::step(1)?;
        self.0
            .chars()
            .next()
            .ok_or_else(|| invalid_error("unterminated format() type specifier").with_hint(PERCENT_HINT))
    }

    fn skip(&mut self, sign: char) -> Result<bool> {
        let is_next = self.peek()? == sign;
        if is_next {
            self.0 = &self.0[sign.len_utf8()..];
        }
        Ok(is_next)
    }

    fn number(&mut self) -> Result<Option<i32>> {
        let mut number = None;
        while let Some(digit) = self.peek()?.to_digit(10) {
            let longer = i64::from(number.unwrap_or(0)) * 10 + i64::from(digit);
            number = Some(i32::try_from(longer).map_err(|_| out_of_range_error())?);
            self.0 = &self.0[1..];
        }
        Ok(number)
    }

    fn specifier(&mut self) -> Result<Specifier> {
        let mut position = None;
        if let Some(number) = self.number()? {
            if !self.skip('$')? {
                let width = Width::Given(number);
                return Ok(Specifier { position, is_left_justified: false, width, kind: self.kind()? });
            }
            position = Some(position_of(number)?);
        }

        let mut is_left_justified = false;
        while self.skip('-')? {
            is_left_justified = true;
        }
        let width = self.width()?;
        Ok(Specifier { position, is_left_justified, width, kind: self.kind()? })
    }

    fn width(&mut self) -> Result<Width> {
        if !self.skip('*')? {
            return Ok(Width::Given(self.number()?.unwrap_or(0)));
        }
        let Some(number) = self.number()? else { return Ok(Width::Argument(None)) };
        if !self.skip('$')? {
            return Err(invalid_error("width argument position must be ended by \"$\""));
        }
        Ok(Width::Argument(Some(position_of(number)?)))
    }

    fn kind(&mut self) -> Result<char> {
        let kind = self.peek()?;
        if !matches!(kind, 's' | 'I' | 'L') {
            return Err(
                invalid_error(format!("unrecognized format() type specifier \"{kind}\"")).with_hint(PERCENT_HINT)
            );
        }
        self.0 = &self.0[1..];
        Ok(kind)
    }
}

fn position_of(number: i32) -> Result<usize> {
    usize::try_from(number - 1)
        .map_err(|_| invalid_error("format specifies argument 0, but arguments are numbered from 1"))
}

/// Implements `format`.
pub(super) fn format(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let Some(mut template) = arguments.first().and_then(Value::as_str) else { return Ok(Value::Null) };
    let values = VariadicValues::of(call, arguments, 1);
    let mut next_position = 0;
    let mut take = |position: Option<usize>| {
        let position = position.unwrap_or(next_position);
        next_position = position + 1;
        let value = values.as_ref().and_then(|values| values.get(position));
        value.ok_or_else(|| invalid_error("too few arguments for format()"))
    };

    let mut out = Vec::new();
    while let Some((literal, rest)) = template.split_once('%') {
        append(&mut out, literal.as_bytes())?;
        let mut cursor = Cursor(rest);
        if cursor.skip('%')? {
            append(&mut out, b"%")?;
        } else {
            let specifier = cursor.specifier()?;
            let width = match specifier.width {
                Width::Given(width) => width,
                Width::Argument(position) => width_of(take(position)?, call.session)?,
            };
            let text = convert(take(specifier.position)?, specifier.kind, call.session)?;
            append_padded(&mut out, &text, width, specifier.is_left_justified)?;
        }
        template = cursor.0;
    }

    append(&mut out, template.as_bytes())?;
    finish(out).map(Value::Text)
}

fn text_of(type_oid: u32, value: &Value, session: &dyn Session) -> Result<String> {
    let mut text = Vec::new();
    kernel::output(type_oid, value, session, &mut text)?;
    finish(text)
}

fn width_of((type_oid, value): (u32, &Value), session: &dyn Session) -> Result<i32> {
    if value.is_null() {
        return Ok(0);
    }
    rupg_types::int4_in(&text_of(type_oid, value, session)?).map_err(rupg_func::type_error)
}

/// Returns the text for a value under a specifier of this kind. Fails with 22004 for NULL as an identifier.
fn convert((type_oid, value): (u32, &Value), kind: char, session: &dyn Session) -> Result<String> {
    if value.is_null() {
        let message = "null values cannot be formatted as an SQL identifier";
        return match kind {
            'I' => Err(Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message)),
            'L' => Ok("NULL".to_owned()),
            _ => Ok(String::new()),
        };
    }

    let text = text_of(type_oid, value, session)?;
    match kind {
        'I' => {
            interrupt::allocate(text.len() * usize::from(super::QUOTE_IDENT_FACTOR))?;
            Ok(rupg_func::quote_identifier(&text))
        }
        'L' => {
            let mut literal = Vec::new();
            append_literal(&mut literal, text.as_bytes())?;
            finish(literal)
        }
        _ => Ok(text),
    }
}

/// Appends a text with blanks up to `width` characters. A negative width justifies it to the left.
fn append_padded(out: &mut Vec<u8>, text: &str, width: i32, is_left_justified: bool) -> Result<()> {
    let characters = width.checked_abs().ok_or_else(out_of_range_error)? as usize;
    let blanks = characters.saturating_sub(text.chars().count());
    let blanks_before = if is_left_justified || width < 0 { 0 } else { blanks };
    append_repeated(out, " ", blanks_before)?;
    append(out, text.as_bytes())?;
    append_repeated(out, " ", blanks - blanks_before)
}
