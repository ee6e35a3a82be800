//! Parses advice strings. Names are folded and quoted as in SQL, and comments are skipped, so that the output of
//! EXPLAIN can be pasted.
//!
//! ```text
//!   advice = { TAG "(" { item } ")" }
//!   item   = name [ "#" number ] [ "/" name ]  |  "(" { item } ")"  |  "{" { item } "}"
//!   name   = [ identifier "." ] identifier
//! ```

use std::{collections::BTreeSet, fmt};

use catalog::error::{SqlError, SqlResult, sql_bail, sql_error};

use super::{
    Engine, JoinOrder, JoinStrategy, Piece, QualifiedName, Rule, ScanMethod, ScanRule, Target, join_order::Group,
};

/// The longest advice string. Each join that the planner considers is tested against all of it.
const MAX_BYTES: usize = 64 << 10;
/// The deepest nesting of lists, which are parsed by recursion.
const MAX_DEPTH: usize = 100;
/// PostgreSQL's tags for plan nodes and choices that our planner lacks.
const UNAVAILABLE_TAGS: [&str; 9] = [
    "DO_NOT_SCAN",
    "FOREIGN_JOIN",
    "GATHER",
    "GATHER_MERGE",
    "MERGE_JOIN_MATERIALIZE",
    "MERGE_JOIN_PLAIN",
    "PARTITIONWISE",
    "SEMIJOIN_NON_UNIQUE",
    "SEMIJOIN_UNIQUE",
];

/// An argument of a tag.
enum Item {
    Name { name: QualifiedName, occurrence: u32, partition: Option<QualifiedName> },
    Parentheses(Vec<Item>),
    Braces(Vec<Item>),
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Name { name, occurrence, partition } => {
                write!(f, "{name}")?;
                if *occurrence > 1 {
                    write!(f, "#{occurrence}")?;
                }
                partition.iter().try_for_each(|partition| write!(f, "/{partition}"))
            }
            Item::Parentheses(items) => write!(f, "({})", list_text(items)),
            Item::Braces(items) => write!(f, "{{{}}}", list_text(items)),
        }
    }
}

fn list_text(items: &[Item]) -> String {
    Vec::from_iter(items.iter().map(Item::to_string)).join(" ")
}

fn malformed(problem: impl fmt::Display) -> SqlError {
    sql_error!(INVALID_PARAMETER_VALUE, "malformed plan advice: {problem}")
}

pub(super) fn pieces(text: &str) -> SqlResult<Vec<Piece>> {
    if text.len() > MAX_BYTES {
        sql_bail!(PROGRAM_LIMIT_EXCEEDED, "plan advice has at most {MAX_BYTES} bytes");
    }

    let mut parser = Parser { rest: text };
    let mut pieces = Vec::new();
    while !parser.is_at_end()? {
        let tag = parser.identifier("a tag")?.to_ascii_uppercase();
        if !parser.accept('(')? {
            return Err(parser.expected("\"(\""));
        }

        let items = parser.list(')', 0)?;
        for arguments in items.chunks(items_per_piece(&tag, &items)) {
            pieces.push(Piece { rule: rule(&tag, arguments)?, text: format!("{tag}({})", list_text(arguments)) });
        }
    }
    Ok(pieces)
}

fn scan_method(tag: &str) -> Option<ScanMethod> {
    ScanMethod::ALL.into_iter().find(|method| method.tag() == tag)
}

fn items_per_piece(tag: &str, items: &[Item]) -> usize {
    match tag {
        "JOIN_ORDER" => items.len(),
        _ if scan_method(tag).is_some_and(ScanMethod::names_index) => 2,
        _ => 1,
    }
}

/// Interprets one piece of advice. `arguments` is not empty.
fn rule(tag: &str, arguments: &[Item]) -> SqlResult<Rule> {
    if let Some(method) = scan_method(tag) {
        return scan_rule(method, arguments).map(Rule::Scan);
    }
    if let Some(strategy) = JoinStrategy::ALL.into_iter().find(|strategy| strategy.tag() == tag) {
        return Ok(Rule::JoinMethod(target_set(&arguments[0])?, strategy));
    }
    if let Some(engine) = Engine::ALL.into_iter().find(|engine| engine.tag() == tag) {
        return Ok(Rule::Engine(whole_target(&arguments[0])?, engine));
    }

    match tag {
        "JOIN_ORDER" => join_order(arguments).map(Rule::JoinOrder),
        "NO_GATHER" => Ok(Rule::NoGather(vec![target(&arguments[0])?.0])),
        _ if UNAVAILABLE_TAGS.contains(&tag) => Ok(Rule::Unavailable(target_set(&arguments[0])?)),
        _ => Err(malformed(format_args!("there is no tag {tag}"))),
    }
}

fn scan_rule(method: ScanMethod, arguments: &[Item]) -> SqlResult<ScanRule> {
    let (target, partition) = target(&arguments[0])?;
    let index = match arguments.get(1) {
        Some(Item::Name { name, occurrence: 1, partition: None }) => Some(name.clone()),
        None if !method.names_index() => None,
        _ => return Err(malformed(format_args!("{} needs the name of an index after {target}", method.tag()))),
    };
    Ok(ScanRule { target, partition, method, index })
}

/// Returns the target that `item` names, and its partition.
fn target(item: &Item) -> SqlResult<(Target, Option<QualifiedName>)> {
    let Item::Name { name: QualifiedName { schema: None, name }, occurrence, partition } = item else {
        return Err(malformed(format_args!("{item} is not the alias of one relation")));
    };
    Ok((Target { alias: name.as_str().into(), occurrence: *occurrence }, partition.clone()))
}

fn whole_target(item: &Item) -> SqlResult<Target> {
    match target(item)? {
        (target, None) => Ok(target),
        _ => Err(malformed(format_args!("only advice on scans can name a partition, as {item} does"))),
    }
}

/// Interprets one target, or several in parentheses.
fn target_set(item: &Item) -> SqlResult<Vec<Target>> {
    let items = if let Item::Parentheses(items) = item { items.as_slice() } else { std::slice::from_ref(item) };
    let targets = items.iter().map(whole_target).collect::<SqlResult<Vec<_>>>()?;
    check_distinct(&targets)?;
    Ok(targets)
}

fn check_distinct(targets: &[Target]) -> SqlResult<()> {
    let mut earlier_targets = BTreeSet::new();
    for target in targets {
        if !earlier_targets.insert(target) {
            return Err(malformed(format_args!("{target} occurs twice in one join")));
        }
    }
    Ok(())
}

fn join_order(items: &[Item]) -> SqlResult<JoinOrder> {
    let mut order = JoinOrder::default();
    order.driver_count = add_sequence(&mut order, items)?;
    check_distinct(&order.targets)?;
    Ok(order)
}

/// Adds items that are joined one after another. Returns the number of targets in the first.
fn add_sequence(order: &mut JoinOrder, items: &[Item]) -> SqlResult<usize> {
    let start = order.targets.len();
    let mut first_count = 0;
    for item in items {
        let item_start = order.targets.len();
        match item {
            Item::Name { .. } => order.targets.push(whole_target(item)?),
            Item::Parentheses(nested) => _ = add_sequence(order, nested)?,
            Item::Braces(members) => {
                for member in members {
                    order.targets.push(whole_target(member)?);
                }
                order.groups.push(Group { start: item_start, inner_start: None, end: order.targets.len() });
            }
        }

        let end = order.targets.len();
        if item_start == start {
            first_count = end - start;
        } else {
            order.groups.push(Group { start, inner_start: Some(item_start), end });
        }
    }
    Ok(first_count)
}

struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    fn skip_blanks(&mut self) -> SqlResult<()> {
        loop {
            self.rest = self.rest.trim_start();
            let Some(comment) = self.rest.strip_prefix("/*") else { return Ok(()) };
            self.rest = comment.split_once("*/").ok_or_else(|| malformed("a comment does not end"))?.1;
        }
    }

    fn is_at_end(&mut self) -> SqlResult<bool> {
        self.skip_blanks()?;
        Ok(self.rest.is_empty())
    }

    /// Skips `sign` if it comes next, and returns whether it did.
    fn accept(&mut self, sign: char) -> SqlResult<bool> {
        self.skip_blanks()?;
        let Some(rest) = self.rest.strip_prefix(sign) else { return Ok(false) };
        self.rest = rest;
        Ok(true)
    }

    fn expected(&self, what: &str) -> SqlError {
        const SHOWN_BYTES: usize = 20;
        match &self.rest[..self.rest.floor_char_boundary(SHOWN_BYTES)] {
            "" => malformed(format_args!("expected {what} at the end")),
            text => malformed(format_args!("expected {what} at \"{text}\"")),
        }
    }

    /// Parses one or more items, and the sign `close` after them.
    fn list(&mut self, close: char, depth: usize) -> SqlResult<Vec<Item>> {
        if depth > MAX_DEPTH {
            sql_bail!(PROGRAM_LIMIT_EXCEEDED, "plan advice has at most {MAX_DEPTH} levels of lists");
        }

        let mut items = vec![self.item(depth)?];
        while !self.accept(close)? {
            if self.rest.is_empty() {
                return Err(self.expected(&format!("\"{close}\"")));
            }
            items.push(self.item(depth)?);
        }
        Ok(items)
    }

    fn item(&mut self, depth: usize) -> SqlResult<Item> {
        if self.accept('(')? {
            return self.list(')', depth + 1).map(Item::Parentheses);
        }
        if self.accept('{')? {
            return self.list('}', depth + 1).map(Item::Braces);
        }

        let name = self.qualified_name()?;
        let occurrence = if self.accept('#')? { self.occurrence()? } else { 1 };
        let partition = if self.accept('/')? { Some(self.qualified_name()?) } else { None };
        if self.accept('@')? {
            return Err(SqlError::unsupported("the name of a subplan in plan advice")
                .with_hint("Aliases are numbered through the whole statement. EXPLAIN (PLAN_ADVICE) shows them."));
        }
        Ok(Item::Name { name, occurrence, partition })
    }

    fn occurrence(&mut self) -> SqlResult<u32> {
        let rest = self.rest.trim_start_matches(|sign: char| sign.is_ascii_digit());
        let Ok(number @ 1..) = self.rest[..self.rest.len() - rest.len()].parse::<u32>() else {
            return Err(self.expected("a number from 1 on"));
        };
        self.rest = rest;
        Ok(number)
    }

    fn qualified_name(&mut self) -> SqlResult<QualifiedName> {
        let first = self.identifier("a name")?;
        if !self.accept('.')? {
            return Ok(QualifiedName { schema: None, name: first });
        }
        Ok(QualifiedName { schema: Some(first), name: self.identifier("a name")? })
    }

    fn identifier(&mut self, what: &str) -> SqlResult<String> {
        if self.accept('"')? {
            return self.quoted_identifier();
        }

        let is_letter = |sign: char| sign.is_ascii_alphabetic() || sign == '_' || !sign.is_ascii();
        if !self.rest.starts_with(is_letter) {
            return Err(self.expected(what));
        }

        let rest = self.rest.trim_start_matches(|sign: char| is_letter(sign) || sign.is_ascii_digit() || sign == '$');
        let word = self.rest[..self.rest.len() - rest.len()].to_ascii_lowercase();
        self.rest = rest;
        Ok(word)
    }

    /// Parses an identifier after its opening quote.
    fn quoted_identifier(&mut self) -> SqlResult<String> {
        let mut name = String::new();
        loop {
            let (part, rest) = self.rest.split_once('"').ok_or_else(|| malformed("a quoted name does not end"))?;
            name.push_str(part);
            self.rest = rest;

            // Two quotes stand for one.
            let Some(rest) = rest.strip_prefix('"') else { return Ok(name) };
            name.push('"');
            self.rest = rest;
        }
    }
}
