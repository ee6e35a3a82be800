//! XPath's four types of objects, their conversions, and the core function library (XPath 1.0, section 4).

use std::collections::BTreeMap;

use rupg_common::Result;

use super::{
    document::{XmlDocument, XmlNode},
    syntax::invalid_path_error,
};
use crate::{interrupt, parse::parsed::not_yet};

const WHITE_SPACE: [char; 4] = [' ', '\t', '\r', '\n'];

/// The value of an expression.
#[derive(Clone)]
pub(super) enum XPathValue {
    /// Positions in [`XmlDocument::nodes`], ascending.
    Nodes(Vec<usize>),
    Boolean(bool),
    Number(f64),
    String(String),
}

/// The node at which an expression is evaluated, and its place in the list that a predicate filters.
#[derive(Clone, Copy)]
pub(super) struct XPathContext<'a> {
    pub tree: &'a XmlDocument,
    pub node: usize,
    /// Counted from 1.
    pub position: usize,
    pub size: usize,
}

impl XPathValue {
    /// Fails with 22000 for another type, because nothing converts to a node-set.
    pub fn nodes(&self) -> Result<&[usize]> {
        if let XPathValue::Nodes(nodes) = self {
            Ok(nodes)
        } else {
            Err(invalid_path_error("An operand must be a node-set."))
        }
    }

    pub fn boolean(&self) -> bool {
        match self {
            XPathValue::Nodes(nodes) => !nodes.is_empty(),
            XPathValue::Boolean(truth) => *truth,
            XPathValue::Number(number) => *number != 0.0 && !number.is_nan(),
            XPathValue::String(text) => !text.is_empty(),
        }
    }

    pub fn number(&self, tree: &XmlDocument) -> Result<f64> {
        match self {
            XPathValue::Boolean(truth) => Ok(u8::from(*truth).into()),
            XPathValue::Number(number) => Ok(*number),
            XPathValue::String(text) => parse_number(text),
            XPathValue::Nodes(_) => parse_number(&self.string(tree)?),
        }
    }

    pub fn string(&self, tree: &XmlDocument) -> Result<String> {
        Ok(match self {
            XPathValue::Nodes(nodes) => nodes.first().map(|node| tree.string(*node)).transpose()?.unwrap_or_default(),
            XPathValue::Boolean(truth) => truth.to_string(),
            XPathValue::Number(number) if number.is_infinite() => number.to_string().replace("inf", "Infinity"),
            // libxml2, which PostgreSQL uses, prints 15 significant digits. The sum drops the sign of -0.
            XPathValue::Number(number) => (format!("{number:.14e}").parse().unwrap_or(*number) + 0.0).to_string(),
            XPathValue::String(text) => copy(text)?,
        })
    }
}

/// Copies a text, if the statement has room for it.
pub(super) fn copy(text: &str) -> Result<String> {
    interrupt::allocate(text.len()).map(|()| text.to_owned())
}

/// Replaces each character of `from` with the one at its place in `to`, or drops it if there is none.
fn translate(text: &str, from: &str, to: &str) -> Result<String> {
    let mut replacements = BTreeMap::new();
    for (old, new) in from.chars().zip(to.chars().map(Some).chain(std::iter::repeat(None))) {
        interrupt::step(4)?;
        replacements.entry(old).or_insert(new);
    }

    interrupt::allocate(text.len() * if to.is_ascii() { 1 } else { size_of::<char>() })?;
    let mut translated = String::with_capacity(text.len());
    for letter in text.chars() {
        interrupt::step(4)?;
        translated.extend(replacements.get(&letter).copied().unwrap_or(Some(letter)));
    }
    Ok(translated)
}

fn normalize_space(text: &str) -> Result<String> {
    interrupt::allocate(text.len())?;
    let mut normalized = String::with_capacity(text.len());
    for word in text.split(WHITE_SPACE) {
        interrupt::step(1 + word.len())?;
        normalized.extend([if normalized.is_empty() || word.is_empty() { "" } else { " " }, word]);
    }
    Ok(normalized)
}

/// Returns the characters from the position `start` up to, but excluding, `end`. The first has the position 1.
fn substring(text: &str, start: f64, end: f64) -> Result<String> {
    let mut part = String::new();
    for (at, letter) in (1_u32..).zip(text.chars()).take_while(|(at, _)| f64::from(*at) < end) {
        interrupt::step(1)?;
        part.extend((f64::from(at) >= start).then_some(letter));
    }
    Ok(part)
}

/// Reads a decimal number, with an exponent as in libxml2. Any other text is NaN.
fn parse_number(text: &str) -> Result<f64> {
    interrupt::step(text.len())?;
    let text = text.trim_matches(WHITE_SPACE);
    let is_decimal =
        text.strip_prefix('-').unwrap_or(text).starts_with(|first: char| first.is_ascii_digit() || first == '.');
    Ok(text.parse().ok().filter(|_| is_decimal).unwrap_or(f64::NAN))
}

/// Rounds halves upwards.
fn round(number: f64) -> f64 {
    if number - number.floor() >= 0.5 { number.ceil() } else { number.floor() }
}

impl XPathContext<'_> {
    /// Calls a function. Fails with 22000 if none has this name and number of arguments.
    pub(super) fn call(self, name: &str, arguments: &[XPathValue]) -> Result<XPathValue> {
        let tree = self.tree;
        let here = XPathValue::Nodes(vec![self.node]);
        // The argument of the functions that default to the context node.
        let subject = arguments.first().unwrap_or(&here);
        let text = |at: usize| arguments[at].string(tree);
        let number = |at: usize| arguments[at].number(tree);
        let name_part = |part: fn(&XmlNode) -> &str| {
            copy(subject.nodes()?.first().map_or("", |at| part(&tree.nodes[*at]))).map(XPathValue::String)
        };

        Ok(match (name, arguments.len()) {
            ("last", 0) => XPathValue::Number(self.size as f64),
            ("position", 0) => XPathValue::Number(self.position as f64),
            ("count", 1) => XPathValue::Number(subject.nodes()?.len() as f64),
            ("id", 1) => return Err(not_yet("the XPath function id")),
            ("local-name", 0 | 1) => name_part(|item| item.name_parts().1)?,
            ("namespace-uri", 0 | 1) => name_part(|item| &item.namespace)?,
            ("name", 0 | 1) => name_part(|item| &item.name)?,
            ("string", 0 | 1) => XPathValue::String(subject.string(tree)?),
            ("concat", 2..) => {
                let parts = (0..arguments.len()).map(text).collect::<Result<Vec<_>>>()?;
                interrupt::allocate(parts.iter().map(String::len).sum())?;
                XPathValue::String(parts.concat())
            }
            ("starts-with", 2) => XPathValue::Boolean(text(0)?.starts_with(&text(1)?)),
            ("contains", 2) => XPathValue::Boolean(text(0)?.contains(&text(1)?)),
            ("substring-before", 2) => {
                XPathValue::String(text(0)?.split_once(&text(1)?).map_or("", |parts| parts.0).into())
            }
            ("substring-after", 2) => {
                XPathValue::String(text(0)?.split_once(&text(1)?).map_or("", |parts| parts.1).into())
            }
            ("substring", 2 | 3) => {
                let start = round(number(1)?);
                let end = if arguments.len() == 3 { start + round(number(2)?) } else { f64::INFINITY };
                XPathValue::String(substring(&text(0)?, start, end)?)
            }
            ("string-length", 0 | 1) => XPathValue::Number(subject.string(tree)?.chars().count() as f64),
            ("normalize-space", 0 | 1) => XPathValue::String(normalize_space(&subject.string(tree)?)?),
            ("translate", 3) => XPathValue::String(translate(&text(0)?, &text(1)?, &text(2)?)?),
            ("boolean", 1) => XPathValue::Boolean(subject.boolean()),
            ("not", 1) => XPathValue::Boolean(!subject.boolean()),
            ("true" | "false", 0) => XPathValue::Boolean(name == "true"),
            ("lang", 1) => XPathValue::Boolean(self.has_language(&text(0)?)?),
            ("number", 0 | 1) => XPathValue::Number(subject.number(tree)?),
            ("sum", 1) => {
                let add = |sum: f64, at: &usize| parse_number(&tree.string(*at)?).map(|term| sum + term);
                XPathValue::Number(subject.nodes()?.iter().try_fold(0.0, add)?)
            }
            ("floor", 1) => XPathValue::Number(number(0)?.floor()),
            ("ceiling", 1) => XPathValue::Number(number(0)?.ceil()),
            ("round", 1) => XPathValue::Number(round(number(0)?)),
            (_, count) => {
                return Err(invalid_path_error(format!("There is no function {name} with {count} arguments.")));
            }
        })
    }

    /// Returns whether the nearest `xml:lang` is this language or a variant of it.
    fn has_language(self, language: &str) -> Result<bool> {
        for at in self.tree.upwards(self.node).flat_map(|up| self.tree.attributes(up)) {
            let attribute = &self.tree.nodes[at];
            interrupt::step(1)?;
            if attribute.name == "xml:lang" {
                interrupt::step(attribute.value.len())?;
                return Ok(format!("{}-", attribute.value.to_lowercase()).starts_with(&(language.to_lowercase() + "-")));
            }
        }
        interrupt::step(self.tree.upwards(self.node).count()).map(|()| false)
    }
}
