//! Finds the node of an INSERT that may draw the sequence values of many rows in one request.
//!
//! That node reads its input ahead to count the rows, so it draws exactly the values that it needs. Nothing may be able
//! to tell this from a draw for each row: no trigger or function of a user runs between the rows, and no function
//! waits. Only the statement's other INSERTs may use sequences too, and not the same ones.

use std::collections::BTreeSet;

use pg::{
    Value, WriteKind,
    overrides::original_oid,
    tree::{self, Expr, ExprKind, Volatility},
};

use super::{Node, NodeKind, Plan, Scalar};

/// The oid of `nextval`.
const NEXTVAL: u32 = 1574;
/// The oid of `random`. After `setseed`, the order of its calls shows.
const RANDOM: u32 = 1598;
/// The oids of volatile functions whose calls may change their order: `clock_timestamp` and `gen_random_uuid`.
const UNORDERED_FUNCTIONS: [u32; 2] = [2649, 3432];

impl Plan {
    /// Computes [`Plan::nextval_batch_node`].
    pub(crate) fn find_nextval_batch_node(&self) -> Option<usize> {
        let roots = self.ctes.iter().map(|cte| &cte.root).chain([&self.root]);
        let writes =
            roots.filter_map(|root| if let NodeKind::ModifyTable(write) = &*root.kind { Some(write) } else { None });
        let inserts = writes.clone().filter(|write| write.kind == WriteKind::Insert);
        let draws = Vec::from_iter(inserts.filter_map(|insert| drawing_node(&insert.input)));
        let (batch_node, _) = draws.iter().find(|(node, _)| !has_one_row(node))?;

        // The order of two writes to one table can decide whether a key is a duplicate.
        let mut tables = BTreeSet::new();
        for write in writes {
            let shares_table = write.relation.tables().any(|table| !tables.insert(table.id));
            if shares_table || write.effects.is_observed || write.effects.calls_users {
                return None;
            }
        }

        // A sequence that is named by a text could be any.
        let mut oids = BTreeSet::new();
        let is_new_oid = |sequence: &&Value| matches!(sequence, Value::Oid(oid) if oids.insert(*oid));
        if draws.len() > 1 && !draws.iter().flat_map(|(_, sequences)| sequences).all(is_new_oid) {
            return None;
        }

        let nodes = self.nodes();
        let callers = |test: fn(u32) -> bool| nodes.iter().filter(|node| calls(&node.exprs(), test)).count();
        let can_batch = callers(|oid| oid == NEXTVAL) == draws.len()
            && callers(|oid| oid == RANDOM) <= 1
            && callers(has_other_effect) == 0;
        can_batch.then_some(batch_node.id)
    }
}

fn has_other_effect(oid: u32) -> bool {
    ![NEXTVAL, RANDOM].contains(&oid)
        && !UNORDERED_FUNCTIONS.contains(&oid)
        && tree::function(oid).is_none_or(|function| function.volatility == Volatility::Volatile)
}

/// Returns whether one of `exprs` calls a function whose oid passes `test`.
fn calls(exprs: &[&Expr], test: fn(u32) -> bool) -> bool {
    let mut is_call =
        |part: &Expr, _| matches!(&part.kind, ExprKind::Func(call) if test(original_oid(call.oid))).then_some(());
    exprs.iter().any(|expr| expr.find(0, &mut is_call).is_some())
}

/// Returns the node that draws from the same sequences for each row of an INSERT's `input`, and those sequences.
fn drawing_node(input: &Node) -> Option<(&Node, Vec<&Value>)> {
    match &*input.kind {
        NodeKind::Project(project) => {
            let sequences = sequences_of(project.columns.iter().map(|(_, scalar)| scalar))?;
            if sequences.is_empty() { drawing_node(&project.input) } else { Some((input, sequences)) }
        }
        NodeKind::Values(values) => {
            let mut rows = values.rows.iter().map(|row| sequences_of(row.iter()));
            let first = rows.next()?.filter(|sequences| !sequences.is_empty())?;
            rows.all(|row| row.as_ref() == Some(&first)).then_some((input, first))
        }
        _ => None,
    }
}

fn has_one_row(node: &Node) -> bool {
    match &*node.kind {
        NodeKind::Project(project) => has_one_row(&project.input),
        NodeKind::Values(values) => values.rows.len() < 2,
        _ => false,
    }
}

/// Returns the argument of each `nextval` in `row`; `None` if a call has a condition, or its argument is no constant.
fn sequences_of<'a>(row: impl Iterator<Item = &'a Scalar>) -> Option<Vec<&'a Value>> {
    let mut pending = Vec::from_iter(row.map(Scalar::expr));
    let mut sequences = Vec::new();
    while let Some(expr) = pending.pop() {
        match &expr.kind {
            ExprKind::Func(call) if original_oid(call.oid) == NEXTVAL => {
                sequences.push(constant_under_casts(call.args.first()?)?)
            }
            ExprKind::Func(_) | ExprKind::Relabel(..) | ExprKind::CoerceViaIo(..) | ExprKind::CoerceToDomain(..) => {
                pending.extend(expr.children());
            }
            _ if calls(&[expr], |oid| oid == NEXTVAL) => return None,
            _ => {}
        }
    }
    Some(sequences)
}

fn constant_under_casts(expr: &Expr) -> Option<&Value> {
    match (&expr.kind, &Vec::from_iter(expr.children())[..]) {
        (ExprKind::Const(value), _) => Some(value),
        (ExprKind::Func(_) | ExprKind::Relabel(..) | ExprKind::CoerceViaIo(..), [only]) => constant_under_casts(only),
        _ => None,
    }
}
