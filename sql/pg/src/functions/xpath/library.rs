//! XPath's four types of objects, their conversions, and the core function library (XPath 1.0, section 4).

use rupg_common::Result;

use super::{
    document::{NodeKind, XmlDocument, XmlNode},
    syntax::invalid_path_error,
};
use crate::parse::parsed::not_yet;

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

    pub fn number(&self, tree: &XmlDocument) -> f64 {
        match self {
            XPathValue::Boolean(truth) => u8::from(*truth).into(),
            XPathValue::Number(number) => *number,
            XPathValue::String(text) => parse_number(text),
            XPathValue::Nodes(_) => parse_number(&self.string(tree)),
        }
    }

    pub fn string(&self, tree: &XmlDocument) -> String {
        match self {
            XPathValue::Nodes(nodes) => nodes.first().map(|node| tree.string(*node)).unwrap_or_default(),
            XPathValue::Boolean(truth) => truth.to_string(),
            XPathValue::Number(number) if number.is_infinite() => number.to_string().replace("inf", "Infinity"),
            // libxml2, which PostgreSQL uses, prints 15 significant digits. The sum drops the sign of -0.
            XPathValue::Number(number) => (format!("{number:.14e}").parse().unwrap_or(*number) + 0.0).to_string(),
            XPathValue::String(text) => text.clone(),
        }
    }
}

/// Reads a decimal number, with an exponent as in libxml2. Any other text is NaN.
fn parse_number(text: &str) -> f64 {
    let text = text.trim_matches(WHITE_SPACE);
    let is_decimal =
        text.strip_prefix('-').unwrap_or(text).starts_with(|first: char| first.is_ascii_digit() || first == '.');
    text.parse().ok().filter(|_| is_decimal).unwrap_or(f64::NAN)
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
            subject
                .nodes()
                .map(|nodes| XPathValue::String(nodes.first().map_or("", |at| part(&tree.nodes[*at])).to_owned()))
        };

        Ok(match (name, arguments.len()) {
            ("last", 0) => XPathValue::Number(self.size as f64),
            ("position", 0) => XPathValue::Number(self.position as f64),
            ("count", 1) => XPathValue::Number(subject.nodes()?.len() as f64),
            ("id", 1) => return Err(not_yet("the XPath function id")),
            ("local-name", 0 | 1) => name_part(|item| item.name_parts().1)?,
            ("namespace-uri", 0 | 1) => name_part(|item| &item.namespace)?,
            ("name", 0 | 1) => name_part(|item| &item.name)?,
            ("string", 0 | 1) => XPathValue::String(subject.string(tree)),
            ("concat", 2..) => XPathValue::String((0..arguments.len()).map(text).collect()),
            ("starts-with", 2) => XPathValue::Boolean(text(0).starts_with(&text(1))),
            ("contains", 2) => XPathValue::Boolean(text(0).contains(&text(1))),
            ("substring-before", 2) => {
                XPathValue::String(text(0).split_once(&text(1)).map_or("", |parts| parts.0).into())
            }
            ("substring-after", 2) => {
                XPathValue::String(text(0).split_once(&text(1)).map_or("", |parts| parts.1).into())
            }
            ("substring", 2 | 3) => {
                let whole = text(0);
                let start = round(number(1));
                let end = if arguments.len() == 3 { start + round(number(2)) } else { f64::INFINITY };
                let characters = (1u32..).zip(whole.chars()).filter(|(at, _)| (start..end).contains(&f64::from(*at)));
                XPathValue::String(characters.map(|(_, letter)| letter).collect())
            }
            ("string-length", 0 | 1) => XPathValue::Number(subject.string(tree).chars().count() as f64),
            ("normalize-space", 0 | 1) => {
                let whole = subject.string(tree);
                XPathValue::String(Vec::from_iter(whole.split(WHITE_SPACE).filter(|word| !word.is_empty())).join(" "))
            }
            ("translate", 3) => {
                let from = text(1);
                let to = text(2);
                let map = |letter| {
                    from.chars().position(|character| character == letter).map_or(Some(letter), |at| to.chars().nth(at))
                };
                XPathValue::String(text(0).chars().filter_map(map).collect())
            }
            ("boolean", 1) => XPathValue::Boolean(subject.boolean()),
            ("not", 1) => XPathValue::Boolean(!subject.boolean()),
            ("true" | "false", 0) => XPathValue::Boolean(name == "true"),
            ("lang", 1) => XPathValue::Boolean(self.has_language(&text(0))),
            ("number", 0 | 1) => XPathValue::Number(subject.number(tree)),
            ("sum", 1) => {
                XPathValue::Number(subject.nodes()?.iter().fold(0.0, |sum, at| sum + parse_number(&tree.string(*at))))
            }
            ("floor", 1) => XPathValue::Number(number(0).floor()),
            ("ceiling", 1) => XPathValue::Number(number(0).ceil()),
            ("round", 1) => XPathValue::Number(round(number(0))),
            (_, count) => {
                return Err(invalid_path_error(format!("There is no function {name} with {count} arguments.")));
            }
        })
    }

    /// Returns whether the nearest `xml:lang` is this language or a variant of it.
    fn has_language(self, language: &str) -> bool {
        let members = self.tree.upwards(self.node).flat_map(|up| self.tree.members(up));
        let mut items = members.map(|at| &self.tree.nodes[at]);
        let nearest = items.find(|item| item.kind == NodeKind::Attribute && item.name == "xml:lang");
        nearest
            .is_some_and(|item| format!("{}-", item.value.to_lowercase()).starts_with(&(language.to_lowercase() + "-")))
    }
}
