//! The grammar of XPath 1.0 (sections 2 and 3). Pure logic, without I/O.

use rupg_common::{Error, Result};

use super::document::NodeKind;
use crate::{interrupt, parse::parsed::not_yet};

/// The greatest nesting of parentheses, predicates and calls. It bounds the recursion of parsing and of evaluation.
/// libxml2 has the same limit.
const MAX_DEPTH: usize = 500;
/// The memory that a byte of an expression may take: two bytes make a step, in a list that starts with room for four.
const MEMORY_FACTOR: usize = 3 * size_of::<Step>();
const XML_NAMESPACE: &str = "http://www.w3.org/XML/1998/namespace";

/// The binary operators by ascending precedence. An operator stands before any other that is its prefix.
const OPERATORS: [&[&str]; 6] =
    [&["or"], &["and"], &["=", "!="], &["<=", "<", ">=", ">"], &["+", "-"], &["*", "div", "mod"]];

/// An expression.
pub(super) enum Expr {
    Literal(String),
    Number(f64),
    Call(String, Vec<Expr>),
    /// An operand, and the operators of one precedence that follow it, each with its right operand.
    Chain(Box<Expr>, Vec<(&'static str, Expr)>),
    /// An expression with predicates.
    Filter(Box<Expr>, Vec<Expr>),
    /// The steps from the nodes of an expression.
    Path(Box<Expr>, Vec<Step>),
    Root,
    ContextNode,
}

/// One step of a location path.
pub(super) struct Step {
    pub axis: Axis,
    pub test: NodeTest,
    pub predicates: Vec<Expr>,
}

/// The direction of a step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Axis {
    Ancestor,
    AncestorOrSelf,
    Attribute,
    Child,
    Descendant,
    DescendantOrSelf,
    Following,
    FollowingSibling,
    Parent,
    Preceding,
    PrecedingSibling,
    Itself,
}

/// A node test. A part that is `None` matches every node.
#[derive(Default)]
pub(super) struct NodeTest {
    pub kind: Option<NodeKind>,
    pub namespace: Option<String>,
    pub local_name: Option<String>,
}

/// Returns the error for a path that is malformed or has an operand of the wrong type.
pub(super) fn invalid_path_error(detail: impl Into<String>) -> Error {
    pg_error!(DATA_EXCEPTION, "invalid XPath expression").with_detail(detail.into())
}

/// Parses an expression. `namespaces` has the URI of each prefix. Fails with 22000 for a malformed expression, and with
/// 54001 for one that nests too deeply.
pub(super) fn parse(text: &str, namespaces: &[(&str, &str)]) -> Result<Expr> {
    interrupt::allocate(text.len() * MEMORY_FACTOR)?;
    let mut parser = Parser { rest: text.trim_start(), namespaces, depth: 0 };
    let expr = parser.expression()?;
    if parser.rest.is_empty() { Ok(expr) } else { Err(parser.syntax_error()) }
}

struct Parser<'a> {
    /// The text that is still to be read, without leading white space.
    rest: &'a str,
    namespaces: &'a [(&'a str, &'a str)],
    depth: usize,
}

fn any_node_step(axis: Axis) -> Step {
    Step { axis, test: NodeTest::default(), predicates: Vec::new() }
}

/// Returns the length of the name without a colon with which `text` begins, or 0.
fn name_length(text: &str) -> usize {
    let begins = |letter: char| letter.is_ascii_alphabetic() || letter == '_' || !letter.is_ascii();
    let ends = |letter: char| !(begins(letter) || letter.is_ascii_digit() || matches!(letter, '-' | '.'));
    if text.starts_with(begins) { text.find(ends).unwrap_or(text.len()) } else { 0 }
}

impl<'a> Parser<'a> {
    fn syntax_error(&self) -> Error {
        invalid_path_error(format!("Unexpected text at \"{}\".", self.rest))
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (prefix, rest) = self.rest.split_at(length);
        self.rest = rest.trim_start();
        prefix
    }

    fn eat(&mut self, token: &str) -> bool {
        self.rest.starts_with(token) && !self.take(token.len()).is_empty()
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) { Ok(()) } else { Err(self.syntax_error()) }
    }

    /// Returns the next name if `token` follows it.
    fn name_before(&self, token: &str) -> Option<&'a str> {
        let (name, rest) = self.rest.split_at(name_length(self.rest));
        (!name.is_empty() && rest.trim_start().starts_with(token)).then_some(name)
    }

    fn expression(&mut self) -> Result<Expr> {
        if self.depth == MAX_DEPTH {
            pg_bail!(STATEMENT_TOO_COMPLEX, "XPath expression is nested too deeply");
        }
        self.depth += 1;
        let expr = self.binary(0);
        self.depth -= 1;
        expr
    }

    fn operator_chain(
        &mut self,
        operators: &[&'static str],
        operand: impl Fn(&mut Self) -> Result<Expr>,
    ) -> Result<Expr> {
        let first = operand(self)?;
        let mut others = Vec::new();
        while let Some(operator) = operators.iter().find(|operator| self.eat(operator)) {
            others.push((*operator, operand(self)?));
        }
        Ok(if others.is_empty() { first } else { Expr::Chain(Box::new(first), others) })
    }

    fn binary(&mut self, level: usize) -> Result<Expr> {
        if let Some(operators) = OPERATORS.get(level) {
            return self.operator_chain(operators, |parser| parser.binary(level + 1));
        }

        let mut sign: Option<f64> = None;
        while self.eat("-") {
            sign = Some(-sign.unwrap_or(1.0));
        }

        let union = self.operator_chain(&["|"], Self::path)?;
        Ok(match sign {
            Some(sign) => Expr::Chain(Box::new(union), vec![("*", Expr::Number(sign))]),
            None => union,
        })
    }

    fn path(&mut self) -> Result<Expr> {
        interrupt::step(16)?;
        let (start, mut steps) = match self.primary()? {
            Some(primary) => (Expr::Filter(Box::new(primary), self.predicates()?), Vec::new()),
            None if self.rest.starts_with('/') => {
                let after = self.rest[1..].trim_start();
                if name_length(after) == 0 && !after.starts_with(['/', '.', '@', '*']) {
                    return self.expect("/").map(|()| Expr::Root);
                }
                (Expr::Root, Vec::new())
            }
            None => (Expr::ContextNode, vec![self.step()?]),
        };

        loop {
            if self.eat("//") {
                steps.push(any_node_step(Axis::DescendantOrSelf));
            } else if !self.eat("/") {
                return Ok(if steps.is_empty() { start } else { Expr::Path(Box::new(start), steps) });
            }
            steps.push(self.step()?);
        }
    }

    fn literal(&mut self) -> Result<Option<String>> {
        let Some(quote) = self.rest.chars().next().filter(|first| matches!(first, '"' | '\'')) else { return Ok(None) };
        let length = self.rest[1..].find(quote).ok_or_else(|| invalid_path_error("A literal is not closed."))?;
        Ok(Some(self.take(length + 2)[1..=length].to_owned()))
    }

    fn primary(&mut self) -> Result<Option<Expr>> {
        if self.rest.trim_start_matches('.').starts_with(|first: char| first.is_ascii_digit()) {
            let length = self.rest.find(|next: char| !next.is_ascii_digit() && next != '.').unwrap_or(self.rest.len());
            let number = self.rest[..length].parse().map_err(|_| self.syntax_error())?;
            self.take(length);
            return Ok(Some(Expr::Number(number)));
        }

        if self.eat("(") {
            let inner = self.expression()?;
            return self.expect(")").map(|()| Some(inner));
        }

        let is_function = |name: &&str| !matches!(*name, "node" | "text" | "comment" | "processing-instruction");
        let Some(name) = self.name_before("(").filter(is_function) else {
            return Ok(self.literal()?.map(Expr::Literal));
        };
        self.take(name.len());
        self.expect("(")?;

        let mut arguments = Vec::new();
        while !self.eat(")") {
            if !arguments.is_empty() {
                self.expect(",")?;
            }
            arguments.push(self.expression()?);
        }
        Ok(Some(Expr::Call(name.to_owned(), arguments)))
    }

    fn predicates(&mut self) -> Result<Vec<Expr>> {
        let mut all = Vec::new();
        while self.eat("[") {
            all.push(self.expression()?);
            self.expect("]")?;
        }
        Ok(all)
    }

    fn step(&mut self) -> Result<Step> {
        interrupt::step(16)?;
        if self.eat("..") {
            return Ok(any_node_step(Axis::Parent));
        }
        if self.eat(".") {
            return Ok(any_node_step(Axis::Itself));
        }
        let axis = self.axis()?;
        Ok(Step { axis, test: self.node_test(axis)?, predicates: self.predicates()? })
    }

    fn axis(&mut self) -> Result<Axis> {
        let Some(name) = self.name_before("::") else {
            return Ok(if self.eat("@") { Axis::Attribute } else { Axis::Child });
        };
        let axis = match name {
            "ancestor" => Axis::Ancestor,
            "ancestor-or-self" => Axis::AncestorOrSelf,
            "attribute" => Axis::Attribute,
            "child" => Axis::Child,
            "descendant" => Axis::Descendant,
            "descendant-or-self" => Axis::DescendantOrSelf,
            "following" => Axis::Following,
            "following-sibling" => Axis::FollowingSibling,
            "parent" => Axis::Parent,
            "preceding" => Axis::Preceding,
            "preceding-sibling" => Axis::PrecedingSibling,
            "self" => Axis::Itself,
            "namespace" => return Err(not_yet("the XPath axis namespace")),
            _ => return Err(self.syntax_error()),
        };

        self.take(name.len());
        self.expect("::")?;
        Ok(axis)
    }

    fn node_test(&mut self, axis: Axis) -> Result<NodeTest> {
        if let Some(name) = self.name_before("(") {
            let kind = match name {
                "node" => None,
                "text" => Some(NodeKind::Text),
                "comment" => Some(NodeKind::Comment),
                "processing-instruction" => Some(NodeKind::Instruction),
                _ => return Err(self.syntax_error()),
            };

            self.take(name.len());
            self.expect("(")?;
            let local_name = if kind == Some(NodeKind::Instruction) { self.literal()? } else { None };
            return self.expect(")").map(|()| NodeTest { kind, namespace: None, local_name });
        }

        let mut namespace = None;
        if let Some(prefix) = self.name_before(":") {
            let binding = self
                .namespaces
                .iter()
                .rev()
                .chain(&[("xml", XML_NAMESPACE)])
                .find(|(candidate, _)| *candidate == prefix);
            let (_, uri) = binding
                .ok_or_else(|| invalid_path_error(format!("The namespace prefix \"{prefix}\" is undefined.")))?;
            interrupt::step(self.namespaces.len())?;
            interrupt::allocate(uri.len())?;
            namespace = Some((*uri).to_owned());
            self.take(prefix.len());
            self.expect(":")?;
        }

        let kind = Some(if axis == Axis::Attribute { NodeKind::Attribute } else { NodeKind::Element });
        if self.eat("*") {
            return Ok(NodeTest { kind, namespace, local_name: None });
        }
        match name_length(self.rest) {
            0 => Err(self.syntax_error()),
            length => {
                let namespace = namespace.unwrap_or_default();
                let local_name = self.take(length).to_owned();
                Ok(NodeTest { kind, namespace: Some(namespace), local_name: Some(local_name) })
            }
        }
    }
}
