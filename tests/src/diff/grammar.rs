//! Parses the grammar files. Each line is a rule: a result type, a weight, and an SQL template with holes.

use std::sync::LazyLock;

use super::kind::{KINDS, Kind};

/// A placeholder in a rule's template, by the kind of text that fills it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hole {
    /// An expression of this type.
    Kind(Kind),
    /// An expression of a random type, called `any`, which is chosen once per use of the rule.
    Any,
    /// An expression of a second chosen type, `other`.
    Other,
    /// An expression of a number type.
    Number,
    /// A column of type `any`, the same throughout the rule.
    Column,
    /// A literal of type `any`.
    Literal,
    /// Some expressions of type `any`.
    List,
    /// A comparison's operator.
    Operator,
    /// A literal pattern of LIKE.
    Pattern,
    /// A literal regular expression.
    Regex,
    /// 1, 2 or 3.
    Small,
    /// A query with one column of type `any`.
    Query,
    /// A query with columns of types `any` and `other`.
    Pair,
    /// A query with one column of type `any`, and one row at most.
    Scalar,
    /// A query with arbitrary columns.
    Rows,
}

/// One line of a grammar file.
#[derive(Debug)]
pub struct Rule {
    /// The result type. `None` means that the rule can produce any type.
    pub gives: Option<Kind>,
    /// The relative frequency with which the rule is chosen.
    pub weight: u32,
    /// The SQL text, with `{}` for each placeholder.
    pub template: String,
    /// The kind of each placeholder in `template`, in order.
    pub holes: Vec<Hole>,
}

/// Returns the rules of `expressions.txt`: the building blocks of conditions.
pub fn expressions() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| rules(include_str!("expressions.txt")));
    &RULES
}

/// Returns the rules of `functions.txt`: functions, operators and casts.
pub fn functions() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| rules(include_str!("functions.txt")));
    &RULES
}

/// Returns the rules of `aggregates.txt`.
pub fn aggregates() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| rules(include_str!("aggregates.txt")));
    &RULES
}

/// Returns the rules of `windows.txt`: functions that need OVER.
pub fn windows() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| rules(include_str!("windows.txt")));
    &RULES
}

/// Returns the rules of `sets.txt`: set-returning functions.
pub fn sets() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| rules(include_str!("sets.txt")));
    &RULES
}

fn rules(text: &str) -> Vec<Rule> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(rule).collect()
}

fn kind(name: &str) -> Option<Kind> {
    KINDS.into_iter().find(|kind| kind.name() == name)
}

fn rule(line: &str) -> Rule {
    let (gives, rest) = line.split_once(' ').expect("a result");
    let (weight, text) = rest.split_once(' ').expect("a weight");
    let mut template = String::new();
    let mut holes = Vec::new();
    let mut pieces = text.trim_start().split('{');
    template.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        let (name, behind) = piece.split_once('}').expect("a hole ends");
        holes.push(hole(name));
        template.push_str("{}");
        template.push_str(behind);
    }
    assert!(gives == "any" || kind(gives).is_some(), "{line}");
    Rule { gives: kind(gives), weight: weight.parse().expect("a weight is a number"), template, holes }
}

fn hole(name: &str) -> Hole {
    match name {
        "any" => Hole::Any,
        "other" => Hole::Other,
        "number" => Hole::Number,
        "column" => Hole::Column,
        "literal" => Hole::Literal,
        "list" => Hole::List,
        "op" => Hole::Operator,
        "pattern" => Hole::Pattern,
        "regex" => Hole::Regex,
        "small" => Hole::Small,
        "query" => Hole::Query,
        "pair" => Hole::Pair,
        "scalar" => Hole::Scalar,
        "rows" => Hole::Rows,
        name => Hole::Kind(kind(name).unwrap_or_else(|| panic!("no hole is called {name}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_is_read() {
        let others = [functions(), aggregates(), windows(), sets()];
        assert!(others.into_iter().all(|rules| !rules.is_empty()));
        let rules = expressions();
        assert!(rules.iter().any(|rule| rule.gives.is_none()));
        let in_list = rules.iter().find(|rule| rule.template == "{} IN ({})").expect("IN");
        assert_eq!((in_list.gives, &in_list.holes[..]), (Some(Kind::Bool), &[Hole::Any, Hole::List][..]));
    }
}
