//! Writes a document anew: as the text of a `jsonb` value, indented, or without its nulls.

use std::borrow::Cow;

use rupg_common::Result;
use rupg_func::{Call, type_error};
use rupg_types::{Numeric, Value};

use super::{
    document::{Document, Event, Kind, Node},
    memory::Output,
    text_argument,
};
use crate::interrupt;

/// How a document is written.
#[derive(Clone, Copy, Default)]
struct Style {
    /// No blank follows a comma or a colon, and a number stays as it is written. That is for `json`.
    is_compact: bool,
    is_indented: bool,
    skips_null_fields: bool,
    skips_null_elements: bool,
}

/// Returns the text of the `jsonb` value of a JSON text. Fails with 22P02 or 22P05 if that is invalid, and with 22003
/// for a number that `numeric` cannot hold.
pub(crate) fn normalize(text: &str) -> Result<String> {
    let mut document = Document::decoded(text)?;
    document.sort_keys()?;
    print(document.root(), Style::default())
}

pub(super) fn pretty(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let document = Document::parse(text_argument(arguments, 0)?)?;
    print(document.root(), Style { is_indented: true, ..Style::default() }).map(Value::Text)
}

/// `json_strip_nulls` and `jsonb_strip_nulls`.
pub(super) fn strip_nulls<const IS_JSON: bool>(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let document = Document::decoded(text_argument(arguments, 0)?)?;
    let skips_null_elements = arguments.get(1) == Some(&Value::Bool(true));
    let style = Style { is_compact: IS_JSON, is_indented: false, skips_null_fields: true, skips_null_elements };
    print(document.root(), style).map(Value::Text)
}

fn print(root: Node<'_>, style: Style) -> Result<String> {
    let mut printer = Printer { out: Output::default(), style, depth: 0, is_first: true };
    printer.out.reserve(root.text().len())?;

    let mut events = root.events();
    let mut is_element = false;
    while let Some(event) = events.next() {
        match event? {
            Event::Key(_, value) if style.skips_null_fields && value.kind() == Kind::Null => {
                events.next().transpose()?;
            }
            Event::Key(key, _) => {
                printer.begin_member()?;
                printer.string(key)?;
                printer.out.push(if style.is_compact { ":" } else { ": " })?;
                is_element = false;
            }
            Event::Value(value) if is_element && style.skips_null_elements && value.kind() == Kind::Null => {}
            Event::Value(value) => {
                if is_element {
                    printer.begin_member()?;
                }
                printer.value(value)?;
                is_element = true;
            }
            Event::End(container) => printer.end(container)?,
        }
    }
    Ok(printer.out.finish())
}

struct Printer {
    out: Output,
    style: Style,
    /// The number of open containers.
    depth: usize,
    /// The innermost container has no member yet.
    is_first: bool,
}

impl Printer {
    fn begin_member(&mut self) -> Result<()> {
        if !self.is_first {
            self.out.push(if self.style.is_compact || self.style.is_indented { "," } else { ", " })?;
        }
        self.is_first = false;
        self.break_line()
    }

    fn break_line(&mut self) -> Result<()> {
        if !self.style.is_indented {
            return Ok(());
        }
        interrupt::step(self.depth / 16)?;
        self.out.push("\n")?;
        self.out.push_repeated("    ", self.depth)
    }

    fn value(&mut self, value: Node<'_>) -> Result<()> {
        match value.kind() {
            Kind::Array | Kind::Object => {
                self.depth += 1;
                self.is_first = true;
                self.out.push(&value.text()[..1])
            }
            Kind::String => self.string(value),
            Kind::Number if !self.style.is_compact && !is_normal_number(value.text()) => {
                self.out.push(&number_text(&parse_number(value.text())?)?)
            }
            _ => self.out.push(value.text()),
        }
    }

    fn string(&mut self, string: Node<'_>) -> Result<()> {
        match string.string() {
            Cow::Borrowed(_) => self.out.push(string.text()),
            Cow::Owned(decoded) => self.out.push_string(&decoded),
        }
    }

    fn end(&mut self, container: Node<'_>) -> Result<()> {
        self.depth -= 1;
        self.is_first = false;
        self.break_line()?;
        self.out.push(if container.kind() == Kind::Array { "]" } else { "}" })
    }
}

/// Returns whether `numeric` surely prints a number of JSON as it is written.
fn is_normal_number(text: &str) -> bool {
    /// No shorter number has too many digits for `numeric`.
    const MAX_BYTES: usize = 16_000;

    let bytes = text.as_bytes();
    bytes.len() < MAX_BYTES && !matches!(bytes, [b'-', b'0', ..]) && !bytes.contains(&b'e') && !bytes.contains(&b'E')
}

/// Converts a number of JSON. Fails with 22003 if `numeric` cannot hold it.
pub(crate) fn parse_number(text: &str) -> Result<Numeric> {
    interrupt::step(text.len())?;
    rupg_types::numeric_in(text, -1).map_err(type_error)
}

pub(super) fn number_text(number: &Numeric) -> Result<String> {
    let mut digits = Vec::new();
    rupg_types::numeric_out(number, &mut digits);
    interrupt::step(digits.len())?;
    Ok(String::from_utf8(digits).unwrap_or_default())
}
