//! Parses the grammar files from which random SQL is generated. Each line is a rule: a result type, a weight, and a SQL
//! template with placeholders.

use std::sync::LazyLock;

use super::kind::{KINDS, Kind};

/// A placeholder in a rule's template, by the kind of text that fills it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hole {
    /// A placeholder for an expression of this SQL type.
    Kind(Kind),
    /// The placeholder `{any}`: an expression of a randomly chosen SQL type. All `{any}` in one template get the same
    /// type.
    Any,
    /// The placeholder `{other}`: an expression of a second randomly chosen SQL type, which may differ from that of
    /// `{any}`.
    Other,
    /// A placeholder for an expression of a number type.
    Number,
    /// The placeholder `{column}`: a column reference. All `{column}` in one template refer to the same column.
    Column,
    /// The placeholder `{literal}`: a literal of the same randomly chosen type as the template's `{any}` expressions.
    Literal,
    /// The placeholder `{list}`: comma-separated values, as in `{any} IN ({list})`. They have the same type as `{any}`.
    List,
    /// A comparison operator, such as `=` or `<`.
    Operator,
    /// A string literal that is a LIKE pattern.
    Pattern,
    /// A literal regular expression.
    Regex,
    /// A placeholder that is replaced by one of the integer literals 1, 2 and 3.
    Small,
    /// The placeholder `{query}`: a subquery with one column, as in `{any} IN ({query})`. The column has the same type
    /// as `{any}`.
    Query,
    /// The placeholder `{pair}`: a subquery with two columns. They have the same randomly chosen types as the
    /// template's `{any}` and `{other}` expressions.
    Pair,
    /// The placeholder `{scalar}`: a subquery with one column and at most one row. It has the same randomly chosen type
    /// as the template's `{any}` expressions.
    Scalar,
    /// A placeholder for a subquery with arbitrary columns.
    Rows,
}

/// One line of a grammar file: a SQL template from which random expressions are generated.
#[derive(Debug)]
pub struct Rule {
    /// The type of the expressions that this grammar rule generates. `None` means that it can generate any type.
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
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| parse_rules(include_str!("expressions.txt")));
    &RULES
}

/// Returns the rules of `functions.txt`: functions, operators and casts.
pub fn functions() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| parse_rules(include_str!("functions.txt")));
    &RULES
}

/// Returns the rules of `aggregates.txt`.
pub fn aggregates() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| parse_rules(include_str!("aggregates.txt")));
    &RULES
}

/// Returns the rules of `windows.txt`: functions that need OVER.
pub fn windows() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| parse_rules(include_str!("windows.txt")));
    &RULES
}

/// Returns the rules of `sets.txt`: set-returning functions.
pub fn sets() -> &'static [Rule] {
    static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| parse_rules(include_str!("sets.txt")));
    &RULES
}

fn parse_rules(text: &str) -> Vec<Rule> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse_rule).collect()
}

fn parse_kind(name: &str) -> Option<Kind> {
    KINDS.into_iter().find(|kind| kind.name() == name)
}

fn parse_rule(line: &str) -> Rule {
    let (gives, rest) = line.split_once(' ').expect("a result");
    let (weight, text) = rest.split_once(' ').expect("a weight");
    let mut template = String::new();
    let mut holes = Vec::new();
    let mut pieces = text.trim_start().split('{');
    template.push_str(pieces.next().unwrap_or_default());
    for piece in pieces {
        let (name, behind) = piece.split_once('}').expect("a hole ends");
        holes.push(parse_hole(name));
        template.push_str("{}");
        template.push_str(behind);
    }
    assert!(gives == "any" || parse_kind(gives).is_some(), "{line}");
    Rule { gives: parse_kind(gives), weight: weight.parse().expect("a weight is a number"), template, holes }
}

fn parse_hole(name: &str) -> Hole {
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
        name => Hole::Kind(parse_kind(name).unwrap_or_else(|| panic!("no hole is called {name}"))),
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
