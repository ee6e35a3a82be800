//! The evaluation of XPath's location paths and operators (XPath 1.0, sections 2 and 3).

use rupg_common::Result;

use super::{
    document::{Kind, Tree},
    library::{Focus, Object},
    syntax::{Axis, Expr, Step},
};
use crate::functions::interrupt;

impl Focus<'_> {
    /// Evaluates an expression. Fails with 22000 for an operand of the wrong type or an unknown function.
    pub(super) fn evaluate(self, expr: &Expr) -> Result<Object> {
        Ok(match expr {
            Expr::Literal(text) => Object::String(text.clone()),
            Expr::Number(number) => Object::Number(*number),
            Expr::Root => Object::Nodes(vec![Tree::ROOT]),
            Expr::ContextNode => Object::Nodes(vec![self.node]),
            Expr::Call(name, arguments) => {
                self.call(name, &arguments.iter().map(|argument| self.evaluate(argument)).collect::<Result<Vec<_>>>()?)?
            }
            Expr::Chain(first, others) => {
                let apply = |left, (operator, right): &(&str, Expr)| self.apply(left, operator, right);
                others.iter().try_fold(self.evaluate(first)?, apply)?
            }
            Expr::Filter(inner, predicates) if predicates.is_empty() => self.evaluate(inner)?,
            Expr::Filter(inner, predicates) => {
                Object::Nodes(self.filter(self.evaluate(inner)?.nodes()?.to_vec(), predicates)?)
            }
            Expr::Path(start, steps) => {
                let start = self.evaluate(start)?.nodes()?.to_vec();
                Object::Nodes(steps.iter().try_fold(start, |nodes, step| self.step(&nodes, step))?)
            }
        })
    }

    fn apply(self, left: Object, operator: &str, right: &Expr) -> Result<Object> {
        if matches!(operator, "or" | "and") {
            let decides = left.boolean() == (operator == "or");
            return Ok(Object::Boolean(if decides { left.boolean() } else { self.evaluate(right)?.boolean() }));
        }
        let right = self.evaluate(right)?;
        let arithmetic =
            |compute: fn(f64, f64) -> f64| Object::Number(compute(left.number(self.tree), right.number(self.tree)));
        Ok(match operator {
            "|" => Object::Nodes(in_document_order([left.nodes()?, right.nodes()?].concat())),
            "+" => arithmetic(|a, b| a + b),
            "-" => arithmetic(|a, b| a - b),
            "*" => arithmetic(|a, b| a * b),
            "div" => arithmetic(|a, b| a / b),
            "mod" => arithmetic(|a, b| a % b),
            _ => Object::Boolean(self.compare(&left, operator, &right)?),
        })
    }

    /// Compares two objects. A node-set passes if one of its nodes does, unless the other object is a boolean.
    fn compare(self, left: &Object, operator: &str, right: &Object) -> Result<bool> {
        let has_boolean = [left, right].iter().any(|operand| matches!(operand, Object::Boolean(_)));
        let scalars = |object: &Object| match object {
            Object::Nodes(_) if has_boolean => vec![Object::Boolean(object.boolean())],
            Object::Nodes(nodes) => nodes.iter().map(|node| Object::String(self.tree.string(*node))).collect(),
            other => vec![other.clone()],
        };
        let passes = |left: &Object, right: &Object| {
            let (a, b) = (left.number(self.tree), right.number(self.tree));
            let is_equal = || match (left, right) {
                _ if has_boolean => left.boolean() == right.boolean(),
                (Object::String(left), Object::String(right)) => left == right,
                _ => a == b,
            };
            match operator {
                "=" => is_equal(),
                "!=" => !is_equal(),
                "<" => a < b,
                "<=" => a <= b,
                ">" => a > b,
                _ => a >= b,
            }
        };
        let rights = scalars(right);
        for left in scalars(left) {
            interrupt::reserve(0)?;
            if rights.iter().any(|right| passes(&left, right)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Keeps the nodes that pass each predicate in turn. Positions count in the order of `nodes`.
    fn filter(self, mut nodes: Vec<usize>, predicates: &[Expr]) -> Result<Vec<usize>> {
        for predicate in predicates {
            let size = nodes.len();
            for (position, node) in (1..).zip(std::mem::take(&mut nodes)) {
                let passes = match (Focus { node, position, size, ..self }).evaluate(predicate)? {
                    Object::Number(number) => number == position as f64,
                    other => other.boolean(),
                };
                nodes.extend(passes.then_some(node));
            }
        }
        Ok(nodes)
    }

    fn step(self, from: &[usize], Step { axis, test, predicates }: &Step) -> Result<Vec<usize>> {
        let passes = |at: &usize| {
            let item = &self.tree.nodes[*at];
            test.kind.is_none_or(|kind| kind == item.kind)
                && test.namespace.as_ref().is_none_or(|uri| *uri == item.namespace)
                && test.local_name.as_ref().is_none_or(|name| name == item.name_parts().1)
        };
        let mut found = Vec::new();
        for node in from {
            interrupt::reserve(0)?;
            found.extend(
                self.filter(axis_nodes(self.tree, *axis, *node).into_iter().filter(passes).collect(), predicates)?,
            );
            // Axes overlap, so remove the duplicates before they outgrow the document.
            if found.len() > 2 * self.tree.nodes.len() {
                found = in_document_order(found);
            }
        }
        Ok(in_document_order(found))
    }
}

fn in_document_order(mut nodes: Vec<usize>) -> Vec<usize> {
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// Returns the nodes on an axis, nearest to `node` first.
fn axis_nodes(tree: &Tree, axis: Axis, node: usize) -> Vec<usize> {
    let is_content = |at: &usize| tree.nodes[*at].kind != Kind::Attribute;
    let (parent, end) = (tree.nodes[node].parent, tree.nodes[node].end);
    let siblings =
        || parent.filter(|_| is_content(&node)).into_iter().flat_map(|up| tree.members(up)).filter(is_content);
    match axis {
        Axis::Itself => vec![node],
        Axis::Parent => parent.into_iter().collect(),
        Axis::Ancestor => tree.upwards(node).skip(1).collect(),
        Axis::AncestorOrSelf => tree.upwards(node).collect(),
        Axis::Attribute => tree.members(node).take_while(|at| !is_content(at)).collect(),
        Axis::Child => tree.members(node).filter(is_content).collect(),
        Axis::Descendant => (node + 1..end).filter(is_content).collect(),
        Axis::DescendantOrSelf => (node..end).filter(|at| *at == node || is_content(at)).collect(),
        Axis::Following => (end..tree.nodes.len()).filter(is_content).collect(),
        Axis::Preceding => (0..node).rev().filter(|at| is_content(at) && tree.nodes[*at].end <= node).collect(),
        Axis::FollowingSibling => siblings().filter(|at| *at > node).collect(),
        Axis::PrecedingSibling => {
            let mut earlier = Vec::from_iter(siblings().take_while(|at| *at < node));
            earlier.reverse();
            earlier
        }
    }
}
