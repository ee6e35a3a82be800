//! The values that EXPLAIN shows. An engine describes its own operators with them.

use std::time::Duration;

/// The value of one property of an EXPLAIN node.
#[derive(Clone, Debug)]
pub enum Property {
    /// A string.
    Text(String),
    /// A number, with its count of decimal places.
    Number(f64, usize),
    /// A whole number that a float could not hold exactly.
    Integer(i64),
    /// A truth value.
    Bool(bool),
    /// A duration, shown in milliseconds.
    Time(Duration),
    /// A list of strings, which FORMAT TEXT shows on one line, separated by commas.
    List(Vec<String>),
    /// Strings that FORMAT TEXT shows as lines, without the key.
    Lines(Vec<String>),
    /// Strings that FORMAT TEXT shows as indented lines below the key. The other formats show them as one text.
    Paragraph(Vec<String>),
    /// Names with their values, which FORMAT TEXT shows on one line, and only if there are any.
    Pairs(Vec<(&'static str, String)>),
}

/// Keys with their values, in the order in which they are shown.
pub type Properties = Vec<(&'static str, Property)>;

impl From<&str> for Property {
    fn from(text: &str) -> Self {
        Property::Text(text.to_owned())
    }
}

impl From<usize> for Property {
    fn from(count: usize) -> Self {
        Property::Number(count as f64, 0)
    }
}

impl Property {
    /// Returns conditions as one AND.
    pub fn all_of(parts: Vec<String>) -> Property {
        Property::Text(if parts.len() > 1 { format!("({})", parts.join(" AND ")) } else { parts.concat() })
    }

    /// Formats the value without quotes or unit.
    pub(crate) fn to_plain_text(&self) -> String {
        match self {
            Property::Text(text) => text.clone(),
            // Formatting an integer is much faster than formatting a float.
            Property::Number(number, places) if (1.0..1e15).contains(number) && number.fract() == 0.0 => match places {
                0 => (*number as u64).to_string(),
                _ => format!("{}.{:0places$}", *number as u64, 0),
            },
            Property::Number(number, places) => format!("{number:.places$}"),
            Property::Integer(number) => number.to_string(),
            Property::Bool(truth) => truth.to_string(),
            Property::Time(time) => format!("{:.3}", time.as_secs_f64() * 1000.0),
            Property::List(items) | Property::Lines(items) => items.join(", "),
            Property::Paragraph(lines) => lines.join("\n"),
            Property::Pairs(pairs) => {
                Vec::from_iter(pairs.iter().map(|(name, value)| format!("{name} = '{value}'"))).join(", ")
            }
        }
    }
}
