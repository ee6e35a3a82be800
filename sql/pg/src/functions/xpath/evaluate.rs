//! The evaluation of XPath's location paths and operators (XPath 1.0, sections 2 and 3).

use rupg_common::Result;

use super::{
    document::{NodeKind, XmlDocument},
    library::{XPathContext, XPathValue},
    syntax::{Axis, Expr, Step},
};
use crate::functions::interrupt;

impl XPathContext<'_> {
    /// Evaluates an expression. Fails with 22000 for an operand of the wrong type or an unknown function.
    pub(super) fn evaluate(self, expr: &Expr) -> Result<XPathValue> {
        Ok(match expr {
            Expr::Literal(text) => XPathValue::String(text.clone()),
            Expr::Number(number) => XPathValue::Number(*number),
            Expr::Root => XPathValue::Nodes(vec![XmlDocument::ROOT]),
            Expr::ContextNode => XPathValue::Nodes(vec![self.node]),
            Expr::Call(name, arguments) => {
                self.call(name, &arguments.iter().map(|argument| self.evaluate(argument)).collect::<Result<Vec<_>>>()?)?
            }
            Expr::Chain(first, others) => {
                let apply = |left, (operator, right): &(&str, Expr)| self.apply_operator(left, operator, right);
                others.iter().try_fold(self.evaluate(first)?, apply)?
            }
            Expr::Filter(inner, predicates) if predicates.is_empty() => self.evaluate(inner)?,
            Expr::Filter(inner, predicates) => {
                XPathValue::Nodes(self.filter(self.evaluate(inner)?.nodes()?.to_vec(), predicates)?)
            }
            Expr::Path(start, steps) => {
                let start = self.evaluate(start)?.nodes()?.to_vec();
                XPathValue::Nodes(steps.iter().try_fold(start, |nodes, step| self.evaluate_step(&nodes, step))?)
            }
        })
    }

    fn apply_operator(self, left: XPathValue, operator: &str, right: &Expr) -> Result<XPathValue> {
        if matches!(operator, "or" | "and") {
            let decides = left.boolean() == (operator == "or");
            return Ok(XPathValue::Boolean(if decides { left.boolean() } else { self.evaluate(right)?.boolean() }));
        }

        let right = self.evaluate(right)?;
        let arithmetic =
            |compute: fn(f64, f64) -> f64| XPathValue::Number(compute(left.number(self.tree), right.number(self.tree)));
        Ok(match operator {
            "|" => XPathValue::Nodes(in_document_order([left.nodes()?, right.nodes()?].concat())),
            "+" => arithmetic(|a, b| a + b),
            "-" => arithmetic(|a, b| a - b),
            "*" => arithmetic(|a, b| a * b),
            "div" => arithmetic(|a, b| a / b),
            "mod" => arithmetic(|a, b| a % b),
            _ => XPathValue::Boolean(self.compare(&left, operator, &right)?),
        })
    }

    /// Compares two objects. A node-set passes if one of its nodes does, unless the other object is a boolean.
    fn compare(self, left: &XPathValue, operator: &str, right: &XPathValue) -> Result<bool> {
        let has_boolean = [left, right].iter().any(|operand| matches!(operand, XPathValue::Boolean(_)));
        let scalars = |object: &XPathValue| match object {
            XPathValue::Nodes(_) if has_boolean => vec![XPathValue::Boolean(object.boolean())],
            XPathValue::Nodes(nodes) => nodes.iter().map(|node| XPathValue::String(self.tree.string(*node))).collect(),
            other => vec![other.clone()],
        };

        let passes = |left: &XPathValue, right: &XPathValue| {
            let a = left.number(self.tree);
            let b = right.number(self.tree);
            let is_equal = || match (left, right) {
                _ if has_boolean => left.boolean() == right.boolean(),
                (XPathValue::String(left), XPathValue::String(right)) => left == right,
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
            interrupt::check_allocation(0)?;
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
                let passes = match (XPathContext { node, position, size, ..self }).evaluate(predicate)? {
                    XPathValue::Number(number) => number == position as f64,
                    other => other.boolean(),
                };
                if passes {
                    nodes.push(node);
                }
            }
        }
        Ok(nodes)
    }

    fn evaluate_step(self, from: &[usize], Step { axis, test, predicates }: &Step) -> Result<Vec<usize>> {
        let passes = |at: &usize| {
            let item = &self.tree.nodes[*at];
            test.kind.is_none_or(|kind| kind == item.kind)
                && test.namespace.as_ref().is_none_or(|uri| *uri == item.namespace)
                && test.local_name.as_ref().is_none_or(|name| name == item.name_parts().1)
        };

        let mut selected = Vec::new();
        for node in from {
            interrupt::check_allocation(0)?;
            selected.extend(
                self.filter(axis_nodes(self.tree, *axis, *node).into_iter().filter(passes).collect(), predicates)?,
            );
            // Axes overlap, so remove the duplicates before they outgrow the document.
            if selected.len() > 2 * self.tree.nodes.len() {
                selected = in_document_order(selected);
            }
        }
        Ok(in_document_order(selected))
    }
}

fn in_document_order(mut nodes: Vec<usize>) -> Vec<usize> {
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// Returns the nodes on an axis, nearest to `node` first.
fn axis_nodes(tree: &XmlDocument, axis: Axis, node: usize) -> Vec<usize> {
    let is_content = |at: &usize| tree.nodes[*at].kind != NodeKind::Attribute;
    let parent = tree.nodes[node].parent;
    let end = tree.nodes[node].end;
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
