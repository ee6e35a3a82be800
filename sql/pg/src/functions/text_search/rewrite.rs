//! `ts_rewrite` (manual, 12.4.2.1).
//!
//! Queries are compared in a canonical form, in which `&` and `|` have any number of operands in a fixed order. The
//! result shows that order, so it is PostgreSQL's. Each rule may multiply the size of the query, and add to its depth.

use std::cmp::{Ordering, Reverse};

use rupg_common::Result;
use rupg_func::Call;
use rupg_types::{QueryItem, TSQUERY_AND, TSQUERY_NOT, TSQUERY_OR, TSQUERY_PHRASE, Value, oid};

use super::{push, query_at, text_at};
use crate::{interrupt, stack};

/// The deepest nesting of a `tsquery`.
const MAX_DEPTH: usize = 1000;

struct Tree {
    item: QueryItem,
    /// The checksum of an operand's word, by which operands sort.
    checksum: i32,
    /// One bit for each operand that the tree was built with. As in PostgreSQL, a substitution does not update it, so
    /// a later rule may miss an operator above a substitute.
    signature: u32,
    /// The tree was put in by the current rule, which does not apply to it again.
    is_substitute: bool,
    /// From right to left.
    operands: Vec<Tree>,
}

impl Tree {
    fn of(items: &[QueryItem], at: usize) -> Result<Tree> {
        let item = items[at].clone();
        let mut tree = Tree { item, checksum: 0, signature: 0, is_substitute: false, operands: Vec::new() };
        match &tree.item {
            QueryItem::Operand { word, .. } => {
                interrupt::step(8 * word.len())?;
                tree.checksum = rupg_types::legacy_crc32(word.as_bytes());
                tree.signature = 1 << (tree.checksum.cast_unsigned() % u32::BITS);
            }
            QueryItem::Operator { op, left, .. } => {
                interrupt::step(8)?;
                let right = Tree::of(items, at + 1)?;
                tree.operands =
                    if *op == TSQUERY_NOT { vec![right] } else { vec![right, Tree::of(items, at + *left as usize)?] };
                tree.signature = tree.operands.iter().fold(0, |bits, operand| bits | operand.signature);
            }
        }
        Ok(tree)
    }

    fn canonical(items: &[QueryItem]) -> Result<Tree> {
        let mut tree = Tree::of(items, 0)?;
        tree.normalize(0)?;
        Ok(tree)
    }

    fn operator(&self) -> Option<u8> {
        if let QueryItem::Operator { op, .. } = self.item { Some(op) } else { None }
    }

    /// Brings a tree at `depth` into the canonical form. Fails with 54001 if it is too deep.
    fn normalize(&mut self, depth: usize) -> Result<()> {
        if depth > MAX_DEPTH {
            return Err(stack::too_deep());
        }
        self.is_substitute = false;
        if matches!(self.operator(), Some(TSQUERY_AND | TSQUERY_OR)) {
            let mut unvisited = Vec::from_iter(std::mem::take(&mut self.operands).into_iter().rev());
            while let Some(operand) = unvisited.pop() {
                if operand.operator() == self.operator() {
                    operand.operands.into_iter().rev().try_for_each(|inner| push(&mut unvisited, inner))?;
                } else {
                    push(&mut self.operands, operand)?;
                }
            }
        }

        self.operands.iter_mut().try_for_each(|operand| operand.normalize(depth + 1))?;
        self.sort_operands()
    }

    fn sort_operands(&mut self) -> Result<()> {
        interrupt::step(1)?;
        if self.operator() == Some(TSQUERY_PHRASE) {
            return Ok(());
        }
        // Equal operands may differ in their weights, so the result depends on the algorithm.
        rupg_common::qsort(&mut self.operands, &mut Tree::compare)
    }

    fn sort(&mut self) -> Result<()> {
        self.operands.iter_mut().try_for_each(Tree::sort)?;
        self.sort_operands()
    }

    /// Compares two trees, without their weights and prefixes.
    fn compare(&self, other: &Tree) -> Result<Ordering> {
        interrupt::step(1)?;
        let head = |tree: &Tree| Reverse((tree.operator(), tree.operands.len(), tree.checksum));
        let mut order = head(self).cmp(&head(other));
        for (one, other) in self.operands.iter().zip(&other.operands) {
            if order.is_ne() {
                break;
            }
            order = one.compare(other)?;
        }

        Ok(order.then_with(|| match (&self.item, &other.item) {
            (QueryItem::Operand { word, .. }, QueryItem::Operand { word: other, .. }) => word.cmp(other),
            (QueryItem::Operator { distance, .. }, QueryItem::Operator { distance: other, .. }) => other.cmp(distance),
            _ => Ordering::Equal,
        }))
    }

    /// Appends the items of the tree, whose operators have two operands each, but are not yet linked to them.
    fn write(self, items: &mut Vec<QueryItem>) -> Result<()> {
        for _ in 2..self.operands.len() {
            push(items, self.item.clone())?;
        }
        push(items, self.item)?;

        // The first two operands form the innermost pair, and the others join it from the last one backwards.
        let mut operands = self.operands;
        if let Some(others) = operands.get_mut(2..) {
            others.reverse();
        }
        operands.into_iter().try_for_each(|operand| operand.write(items))
    }
}

/// A target and its substitute, which may be empty.
struct Rule<'a> {
    target: Tree,
    substitute: &'a [QueryItem],
}

impl Rule<'_> {
    fn new_substitute(&self) -> Result<Option<Tree>> {
        if self.substitute.is_empty() {
            return Ok(None);
        }
        Ok(Some(Tree { is_substitute: true, ..Tree::of(self.substitute, 0)? }))
    }

    /// Returns a tree with the target replaced everywhere, or `None` if nothing is left of it.
    fn apply(&self, mut tree: Tree) -> Result<Option<Tree>> {
        interrupt::step(1)?;
        if tree.is_substitute {
            return Ok(Some(tree));
        }

        let target = &self.target;
        if tree.operator() == target.operator() && tree.signature & target.signature == target.signature {
            if tree.operands.len() > target.operands.len() {
                self.replace_some_operands(&mut tree)?;
            } else if tree.signature == target.signature && tree.compare(target)?.is_eq() {
                return self.new_substitute();
            }
        }
        if tree.operator().is_none() {
            return Ok(Some(tree));
        }

        for operand in std::mem::take(&mut tree.operands) {
            if let Some(changed) = self.apply(operand)? {
                push(&mut tree.operands, changed)?;
            }
        }
        let needed = if tree.operator() == Some(TSQUERY_NOT) { 1 } else { 2 };
        Ok(if tree.operands.len() < needed { tree.operands.pop() } else { Some(tree) })
    }

    /// Puts the substitute in the place of the target's operands, if the tree has all of them among its own.
    fn replace_some_operands(&self, tree: &mut Tree) -> Result<()> {
        let mut wanted = self.target.operands.iter().peekable();
        let mut is_matched = vec![false; tree.operands.len()];
        for (operand, is_matched) in tree.operands.iter().zip(&mut is_matched) {
            let Some(next) = wanted.peek() else { break };
            match operand.compare(next)? {
                Ordering::Less => {}
                Ordering::Equal => *is_matched = wanted.next().is_some(),
                Ordering::Greater => return Ok(()),
            }
        }
        if wanted.next().is_some() {
            return Ok(());
        }

        let mut is_matched = is_matched.into_iter();
        tree.operands.retain(|_| is_matched.next() == Some(false));
        tree.operands.extend(self.new_substitute()?);
        tree.sort()
    }
}

/// Fails with 54000 if the tree has too many words for a `tsquery`, and with 54001 if it is too deep.
fn to_value(tree: Option<Tree>) -> Result<Value> {
    let Some(tree) = tree else { return Ok(Value::TsQuery(Vec::new())) };
    let mut items = Vec::new();
    tree.write(&mut items)?;

    // rupg links and checks a query when it negates it.
    let word_bytes = |item: &QueryItem| if let QueryItem::Operand { word, .. } = item { word.len() } else { 0 };
    interrupt::allocate(2 * size_of_val(&items[..]) + items.iter().map(word_bytes).sum::<usize>())?;
    let mut negation = rupg_types::tsquery_join(TSQUERY_NOT, 0, &[], &items)?;
    negation.remove(0);
    Ok(Value::TsQuery(negation))
}

/// Implements `ts_rewrite(query, target, substitute)`.
pub(crate) fn by_rule(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let query = query_at(arguments, 0)?;
    let target = query_at(arguments, 1)?;
    if query.is_empty() || target.is_empty() {
        return Ok(Value::TsQuery(query.to_vec()));
    }
    let rule = Rule { target: Tree::canonical(target)?, substitute: query_at(arguments, 2)? };
    to_value(rule.apply(Tree::canonical(query)?)?)
}

/// Implements `ts_rewrite(query, select)`, which applies the rule of each row in turn.
pub(crate) fn by_rows(call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let query = query_at(arguments, 0)?;
    if query.is_empty() {
        return to_value(None);
    }
    let (types, rows) = call.session.run_query(text_at(arguments, 1)?)?;
    if types != [oid::TSQUERY; 2] {
        pg_bail!(INVALID_PARAMETER_VALUE, "ts_rewrite query must return two tsquery columns");
    }

    let mut tree = Tree::canonical(query)?;
    for row in &rows {
        if let [Value::TsQuery(target), Value::TsQuery(substitute)] = &row[..]
            && !target.is_empty()
        {
            let rule = Rule { target: Tree::canonical(target)?, substitute };
            let Some(changed) = rule.apply(tree)? else { return to_value(None) };
            tree = changed;
            tree.normalize(0)?;
        }
    }
    to_value(Some(tree))
}
