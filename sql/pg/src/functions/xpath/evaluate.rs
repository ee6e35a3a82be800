//! The evaluation of XPath's location paths and operators (XPath 1.0, sections 2 and 3).

use std::collections::BTreeSet;

use rupg_common::Result;

use super::{
    document::{NodeKind, XmlDocument},
    library::{XPathContext, XPathValue, copy},
    syntax::{Axis, Expr, Step},
};
use crate::interrupt;

impl XPathContext<'_> {
    /// Evaluates an expression. Fails with 22000 for an operand of the wrong type or an unknown function.
    pub(super) fn evaluate(self, expr: &Expr) -> Result<XPathValue> {
        interrupt::step(4)?;
        Ok(match expr {
            Expr::Literal(text) => XPathValue::String(copy(text)?),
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
        let arithmetic = |compute: fn(f64, f64) -> f64| -> Result<XPathValue> {
            Ok(XPathValue::Number(compute(left.number(self.tree)?, right.number(self.tree)?)))
        };
        Ok(match operator {
            "|" => XPathValue::Nodes(in_document_order([left.nodes()?, right.nodes()?].concat())?),
            "+" => arithmetic(|a, b| a + b)?,
            "-" => arithmetic(|a, b| a - b)?,
            "*" => arithmetic(|a, b| a * b)?,
            "div" => arithmetic(|a, b| a / b)?,
            "mod" => arithmetic(|a, b| a % b)?,
            _ => XPathValue::Boolean(self.compare(&left, operator, &right)?),
        })
    }

    /// Compares two objects. A node-set passes if one of its nodes does, unless the other object is a boolean.
    fn compare(self, left: &XPathValue, operator: &str, right: &XPathValue) -> Result<bool> {
        let has_boolean = [left, right].iter().any(|operand| matches!(operand, XPathValue::Boolean(_)));
        let has_number = [left, right].iter().any(|operand| matches!(operand, XPathValue::Number(_)));
        if matches!(operator, "=" | "!=") && has_boolean {
            return Ok((left.boolean() == right.boolean()) == (operator == "="));
        }
        if matches!(operator, "=" | "!=") && !has_number {
            let [lefts, rights] = [self.strings(left)?, self.strings(right)?];
            let has_unequal = !lefts.is_empty() && !rights.is_empty() && (lefts.len() > 1 || lefts != rights);
            return Ok(if operator == "=" { !lefts.is_disjoint(&rights) } else { has_unequal });
        }

        let numbers = |object: &XPathValue| match object {
            XPathValue::Nodes(_) if has_boolean => Ok(vec![f64::from(object.boolean())]),
            XPathValue::Nodes(nodes) => {
                nodes.iter().map(|node| XPathValue::Nodes(vec![*node]).number(self.tree)).collect()
            }
            other => other.number(self.tree).map(|number| vec![number]),
        };
        let [lefts, rights] = [numbers(left)?, numbers(right)?];

        // In a test for equality, one side is a single number here. Otherwise the extremes decide, and NaN never does.
        let any_pair = |holds: fn(&f64, &f64) -> bool| lefts.iter().any(|a| rights.iter().any(|b| holds(a, b)));
        let least = |numbers: &[f64]| numbers.iter().copied().fold(f64::NAN, f64::min);
        let greatest = |numbers: &[f64]| numbers.iter().copied().fold(f64::NAN, f64::max);
        Ok(match operator {
            "=" => any_pair(f64::eq),
            "!=" => any_pair(f64::ne),
            "<" => least(&lefts) < greatest(&rights),
            "<=" => least(&lefts) <= greatest(&rights),
            ">" => greatest(&lefts) > least(&rights),
            _ => greatest(&lefts) >= least(&rights),
        })
    }

    /// Returns the distinct string-values of a node-set, or else the object as a string.
    fn strings(self, object: &XPathValue) -> Result<BTreeSet<String>> {
        let XPathValue::Nodes(nodes) = object else { return Ok(BTreeSet::from([object.string(self.tree)?])) };
        let mut strings = BTreeSet::new();
        for node in nodes {
            interrupt::step(16)?;
            strings.insert(self.tree.string(*node)?);
        }
        Ok(strings)
    }

    /// Keeps the nodes that pass each predicate in turn. Positions count in the order of `nodes`.
    fn filter(self, mut nodes: Vec<usize>, predicates: &[Expr]) -> Result<Vec<usize>> {
        for predicate in predicates {
            interrupt::step(1)?;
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

        // With a predicate such as `[1]`, the rest of an axis is not needed.
        let needed = match predicates.first() {
            Some(Expr::Filter(inner, others)) if let (Expr::Number(position), []) = (&**inner, &others[..]) => {
                *position as usize
            }
            _ => usize::MAX,
        };

        let mut selected = Vec::new();
        interrupt::step(1)?;
        for node in from {
            let mut candidates = Vec::new();
            interrupt::step(4)?;
            for at in axis_nodes(self.tree, *axis, *node) {
                interrupt::step(2)?;
                if candidates.len() == needed {
                    break;
                }
                let is_on_axis =
                    at == *node || (self.tree.nodes[at].kind == NodeKind::Attribute) == (*axis == Axis::Attribute);
                if is_on_axis && passes(&at) {
                    candidates.push(at);
                }
            }

            selected.extend(self.filter(candidates, predicates)?);
            // Axes overlap, so remove the duplicates before they outgrow the document.
            if selected.len() > 2 * self.tree.nodes.len() {
                selected = in_document_order(selected)?;
            }
        }
        in_document_order(selected)
    }
}

fn in_document_order(mut nodes: Vec<usize>) -> Result<Vec<usize>> {
    interrupt::step(nodes.len())?;
    // The stable sort merges runs that are in order, and a list of nodes has few.
    nodes.sort();
    nodes.dedup();
    Ok(nodes)
}

/// Returns the nodes on an axis, nearest to `node` first. The attributes of the elements among them may be included.
fn axis_nodes(tree: &XmlDocument, axis: Axis, node: usize) -> Box<dyn Iterator<Item = usize> + '_> {
    let parent = tree.nodes[node].parent;
    let end = tree.nodes[node].end;
    let siblings_end = parent.map_or(0, |up| tree.nodes[up].end);
    let next_sibling = move |at: &usize| Some(tree.nodes[*at].end).filter(|next| *next < siblings_end);
    // The node before a child is its parent, or else the previous sibling or one of its descendants.
    let previous_sibling = move |at: &usize| {
        let mut below_parent = tree.upwards(at.checked_sub(1)?).take_while(|up| Some(*up) != parent);
        below_parent
            .find(|up| tree.nodes[*up].parent == parent)
            .filter(|up| tree.nodes[*up].kind != NodeKind::Attribute)
    };

    match axis {
        Axis::Itself => Box::new(node..=node),
        Axis::Parent => Box::new(parent.into_iter()),
        Axis::Ancestor => Box::new(tree.upwards(node).skip(1)),
        Axis::AncestorOrSelf => Box::new(tree.upwards(node)),
        Axis::Attribute => Box::new(tree.attributes(node)),
        Axis::Child => Box::new(tree.members(node)),
        Axis::Descendant => Box::new(node + 1..end),
        Axis::DescendantOrSelf => Box::new(node..end),
        Axis::Following => Box::new(end..tree.nodes.len()),
        Axis::Preceding => Box::new((0..node).rev().filter(move |at| tree.nodes[*at].end <= node)),
        _ if tree.nodes[node].kind == NodeKind::Attribute => Box::new(std::iter::empty()),
        Axis::FollowingSibling => Box::new(std::iter::successors(next_sibling(&node), next_sibling)),
        Axis::PrecedingSibling => Box::new(std::iter::successors(previous_sibling(&node), previous_sibling)),
    }
}
