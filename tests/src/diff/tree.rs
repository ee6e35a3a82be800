//! Statements as trees of text fragments. This is all the SQL structure that generation and shrinking need.
//!
//! A tree is a template with holes for other trees, a list with removable items, or a literal. Shrinking may produce
//! invalid SQL; PostgreSQL rejects such statements, so no validation is needed here.

use super::{kind::Kind, program::Effect};

/// The syntactic category of a tree. Shrinking replaces a tree only with one of the same sort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sort {
    /// An expression of any type.
    Value,
    /// A query: SELECT, VALUES or a set operation.
    Query,
    /// A FROM item.
    Source,
    /// An ORDER BY clause without ties, together with its LIMIT.
    Order,
    /// Any part of a statement that fits none of the other categories.
    Part,
}

/// How a literal is written in a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteralStyle {
    /// An unquoted literal, such as `1`, `2.5` or `true`.
    Plain,
    /// A quoted literal such as `'abc'`, whose type depends on the context. As a parameter it is bound without a type.
    Quoted,
    /// A quoted literal with an explicit cast, such as `'2020-01-01'::date`.
    Cast,
}

/// A SQL literal with two alternative values. The statement is run with each, which tests that a plan cached for the
/// first is also right for the second.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Literal {
    /// The literal's SQL type, as PostgreSQL sees it.
    pub kind: Kind,
    /// Whether the literal is written unquoted, quoted or with a cast.
    pub look: LiteralStyle,
    /// The literal's two values, in text form; `None` is NULL. The statement is run with each of them.
    pub values: [Option<String>; 2],
}

#[derive(Clone, Debug)]
enum Body {
    /// A template: the text fragments around the holes (one more than there are holes), and the trees in the holes.
    Form(Vec<String>, Vec<Tree>),
    /// A list: the separator, the minimum number of items that shrinking must keep, and the items.
    List(&'static str, usize, Vec<Tree>),
    Literal(Literal),
}

/// A generated SQL statement or a part of one, as a tree of text fragments that can be shrunk.
#[derive(Clone, Debug)]
pub struct Tree {
    /// The tree's syntactic category, such as an expression or a query.
    pub sort: Sort,
    body: Body,
    /// The effects of this part of the statement, such as writing a table. If shrinking removes the part, they go with
    /// it.
    effects: Vec<Effect>,
    /// A simpler SQL text by which shrinking may replace this tree.
    fallback: Option<&'static str>,
}

/// The value that is bound to one parameter of a prepared statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// The declared type; without one the server infers it.
    pub kind: Option<Kind>,
    /// The value's text; `None` is NULL.
    pub value: Option<String>,
}

impl<T: std::fmt::Display> From<T> for Tree {
    fn from(text: T) -> Tree {
        Tree::text(Sort::Part, text.to_string())
    }
}

impl Tree {
    fn new(sort: Sort, body: Body) -> Tree {
        Tree { sort, body, effects: Vec::new(), fallback: None }
    }

    /// Attaches `effect`, a note on what this part of the statement does, such as writing a table.
    pub fn with(mut self, effect: Effect) -> Tree {
        self.effects.push(effect);
        self
    }

    /// Marks this part of the statement as replaceable by the simpler text `fallback` when a failing statement is
    /// shrunk.
    pub fn or(self, fallback: &'static str) -> Tree {
        Tree { fallback: Some(fallback), ..Tree::form(Sort::Part, "{}", [self]) }
    }

    /// Returns the `Effect`s (notes on what the statement does) attached to this tree and to all its subtrees.
    pub fn effects(&self) -> Vec<&Effect> {
        self.effects.iter().chain(self.children().iter().flat_map(Tree::effects)).collect()
    }

    /// Builds a tree that is a fixed piece of SQL text, without subtrees.
    pub fn text(sort: Sort, text: impl Into<String>) -> Tree {
        Tree::new(sort, Body::Form(vec![text.into()], vec![]))
    }

    /// Builds a tree from `template`, filling each `{}` with one of `holes`.
    pub fn form(sort: Sort, template: &str, holes: impl IntoIterator<Item = Tree>) -> Tree {
        let texts: Vec<String> = template.split("{}").map(String::from).collect();
        let holes: Vec<Tree> = holes.into_iter().collect();
        assert_eq!(texts.len(), holes.len() + 1, "{template}");
        Tree::new(sort, Body::Form(texts, holes))
    }

    /// Builds a list separated by `between`. Shrinking keeps at least `least` items.
    pub fn list(between: &'static str, least: usize, items: impl IntoIterator<Item = Tree>) -> Tree {
        Tree::new(Sort::Part, Body::List(between, least, items.into_iter().collect()))
    }

    /// Builds a tree that consists of one literal.
    pub fn literal(literal: Literal) -> Tree {
        Tree::new(Sort::Value, Body::Literal(literal))
    }

    fn children(&self) -> &[Tree] {
        match &self.body {
            Body::Form(_, children) | Body::List(_, _, children) => children,
            Body::Literal(_) => &[],
        }
    }

    fn children_mut(&mut self) -> &mut [Tree] {
        match &mut self.body {
            Body::Form(_, children) | Body::List(_, _, children) => children,
            Body::Literal(_) => &mut [],
        }
    }

    /// Returns the number of nodes in the tree, including the root.
    pub fn size(&self) -> usize {
        1 + self.children().iter().map(Tree::size).sum::<usize>()
    }

    fn collect_literals<'a>(&'a self, found: &mut Vec<&'a Literal>) {
        if let Body::Literal(literal) = &self.body {
            found.push(literal);
        }
        for child in self.children() {
            child.collect_literals(found);
        }
    }

    /// Returns the SQL text. Each literal has two alternative values, and `values` (0 or 1) selects which one is used.
    pub fn sql(&self, values: usize) -> String {
        let mut sql = String::new();
        self.write(&mut sql, &mut |literal| literal.sql(values));
        sql
    }

    /// Returns the SQL text with its literals replaced by `$1`, `$2`, …, and the values of those parameters. Untyped
    /// parameters are numbered last, because a driver can declare types only for the leading ones.
    pub fn with_parameters(&self, values: usize) -> (String, Vec<Parameter>) {
        let mut literals = Vec::new();
        self.collect_literals(&mut literals);
        let mut order: Vec<usize> = (0..literals.len()).collect();
        order.sort_by_key(|&at| literals[at].declared_type().is_none());
        let parameters = order.iter().map(|&at| literals[at].parameter(values)).collect();

        let mut numbers = vec![0; literals.len()];
        for (number, &at) in order.iter().enumerate() {
            numbers[at] = number + 1;
        }

        let mut numbers = numbers.into_iter();
        let mut sql = String::new();
        self.write(&mut sql, &mut |literal| {
            let number = numbers.next().expect("a number for each literal");
            match (literal.look, literal.kind.wire_type()) {
                (LiteralStyle::Cast, None) => format!("${number}::{}", literal.kind),
                _ => format!("${number}"),
            }
        });
        (sql, parameters)
    }

    /// Returns the SQL text with each literal replaced by its type.
    pub fn outline(&self) -> String {
        let mut sql = String::new();
        self.write(&mut sql, &mut |literal| match literal.look {
            LiteralStyle::Quoted => "'?'".to_owned(),
            _ => literal.kind.name().to_owned(),
        });
        sql
    }

    fn write(&self, sql: &mut String, literal: &mut dyn FnMut(&Literal) -> String) {
        match &self.body {
            Body::Literal(value) => sql.push_str(&literal(value)),
            Body::Form(texts, children) => {
                for (at, text) in texts.iter().enumerate() {
                    sql.push_str(text);
                    if let Some(child) = children.get(at) {
                        child.write(sql, literal);
                    }
                }
            }
            Body::List(between, _, items) => {
                for (at, item) in items.iter().enumerate() {
                    if at > 0 {
                        sql.push_str(between);
                    }
                    item.write(sql, literal);
                }
            }
        }
    }
}

impl Literal {
    fn sql(&self, values: usize) -> String {
        let Some(value) = &self.values[values] else { return "NULL".to_owned() };
        let quoted = || format!("'{}'", value.replace('\'', "''"));
        match self.look {
            LiteralStyle::Plain => value.clone(),
            LiteralStyle::Quoted => quoted(),
            LiteralStyle::Cast => format!("{}::{}", quoted(), self.kind),
        }
    }

    /// Returns the type to declare if this literal is sent as a parameter, or `None` if the server should infer it.
    fn declared_type(&self) -> Option<Kind> {
        (self.look != LiteralStyle::Quoted && self.kind.wire_type().is_some()).then_some(self.kind)
    }

    fn parameter(&self, values: usize) -> Parameter {
        Parameter { kind: self.declared_type(), value: self.values[values].clone() }
    }
}

/// One way to make a tree smaller.
#[derive(Clone, Debug)]
pub enum ShrinkStep {
    /// Replaces a subtree with one of its own descendants. Holds two paths of child indexes: from the root to the
    /// subtree, and from the subtree to the descendant.
    Hoist(Vec<usize>, Vec<usize>),
    /// Removes items from a list. Holds the path of child indexes from the root to the list, and the range of items.
    Drop(Vec<usize>, usize, usize),
    /// Replaces a subtree with a fixed text. Holds the path of child indexes from the root to the subtree, and the
    /// text.
    Leaf(Vec<usize>, &'static str),
}

/// Constants that shrinking tries in place of an expression, when none of its subexpressions reproduces the failure.
const LEAVES: [&str; 3] = ["true", "1", "NULL"];

impl Tree {
    /// Returns every possible step for shrinking this tree. The steps that remove the most come first.
    pub fn cuts(&self) -> Vec<ShrinkStep> {
        let mut found = Vec::new();
        self.collect_shrink_steps(&mut Vec::new(), &mut found);
        found.sort_by_key(|(saved, _)| std::cmp::Reverse(*saved));
        found.into_iter().map(|(_, cut)| cut).collect()
    }

    fn collect_shrink_steps(&self, path: &mut Vec<usize>, steps: &mut Vec<(usize, ShrinkStep)>) {
        let size = self.size();
        if matches!(self.sort, Sort::Value | Sort::Query | Sort::Source) && size > 1 {
            self.visit_descendants(self.sort, &mut Vec::new(), &mut |way, inner| {
                steps.push((size - inner.size(), ShrinkStep::Hoist(path.clone(), way.to_vec())));
            });
        }
        if self.sort == Sort::Value && size > 1 {
            steps.extend(LEAVES.map(|leaf| (size - 1, ShrinkStep::Leaf(path.clone(), leaf))));
        }
        steps.extend(self.fallback.map(|leaf| (size - 1, ShrinkStep::Leaf(path.clone(), leaf))));

        if let Body::List(_, least, items) = &self.body {
            let mut width = items.len();
            while width > 0 {
                for from in (0..items.len()).step_by(width) {
                    let to = (from + width).min(items.len());
                    if items.len() - (to - from) >= *least {
                        let saved = items[from..to].iter().map(Tree::size).sum();
                        steps.push((saved, ShrinkStep::Drop(path.clone(), from, to)));
                    }
                }
                width /= 2;
            }
        }

        for (at, child) in self.children().iter().enumerate() {
            path.push(at);
            child.collect_shrink_steps(path, steps);
            path.pop();
        }
    }

    /// Calls `found` for each outermost descendant of the syntactic category `sort`. It receives the descendant's path
    /// of child indexes, and the descendant itself.
    fn visit_descendants(&self, sort: Sort, way: &mut Vec<usize>, found: &mut dyn FnMut(&[usize], &Tree)) {
        for (at, child) in self.children().iter().enumerate() {
            way.push(at);
            if child.sort == sort {
                found(way, child);
            } else {
                child.visit_descendants(sort, way, found);
            }
            way.pop();
        }
    }

    fn subtree_mut(&mut self, path: &[usize]) -> &mut Tree {
        path.iter().fold(self, |tree, &child| &mut tree.children_mut()[child])
    }

    /// Returns the tree after applying one of the shrinking steps that [`Tree::cuts`] lists.
    pub fn cut(&self, cut: &ShrinkStep) -> Tree {
        let mut smaller = self.clone();
        match cut {
            ShrinkStep::Hoist(path, way) => {
                let place = smaller.subtree_mut(path);
                *place = place.subtree_mut(way).clone();
            }
            ShrinkStep::Leaf(path, leaf) => *smaller.subtree_mut(path) = Tree::text(Sort::Value, *leaf),
            ShrinkStep::Drop(path, from, to) => {
                if let Body::List(_, _, items) = &mut smaller.subtree_mut(path).body {
                    items.drain(from..to);
                }
            }
        }
        smaller
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(value: &str, style: LiteralStyle) -> Tree {
        Tree::literal(Literal { kind: Kind::Int4, look: style, values: [Some(value.into()), None] })
    }

    fn sample() -> Tree {
        let condition = Tree::form(
            Sort::Value,
            "{} AND a = {}",
            [
                Tree::form(Sort::Value, "{} > {}", [Tree::text(Sort::Value, "b"), number("5", LiteralStyle::Quoted)]),
                number("1", LiteralStyle::Plain),
            ],
        );
        let clauses = Tree::list("", 0, [Tree::form(Sort::Part, " WHERE {}", [condition])]);
        Tree::form(Sort::Query, "SELECT a FROM t{}", [clauses])
    }

    #[test]
    fn literals_are_texts_or_parameters() {
        assert_eq!(sample().sql(0), "SELECT a FROM t WHERE b > '5' AND a = 1");
        assert_eq!(sample().sql(1), "SELECT a FROM t WHERE b > NULL AND a = NULL");
        let (sql, parameters) = sample().with_parameters(0);
        assert_eq!(sql, "SELECT a FROM t WHERE b > $2 AND a = $1");
        assert_eq!(parameters[0], Parameter { kind: Some(Kind::Int4), value: Some("1".into()) });
        assert_eq!(parameters[1], Parameter { kind: None, value: Some("5".into()) });
    }

    #[test]
    fn every_cut_is_smaller_or_a_leaf() {
        let tree = sample();
        let cuts = tree.cuts();
        assert_eq!(tree.cut(&cuts[0]).sql(0), "SELECT a FROM t");
        let texts: Vec<String> = cuts.iter().map(|cut| tree.cut(cut).sql(0)).collect();
        assert!(texts.contains(&"SELECT a FROM t WHERE b > '5'".to_owned()), "{texts:?}");
        assert!(cuts.iter().all(|cut| tree.cut(cut).size() < tree.size()));
    }
}
