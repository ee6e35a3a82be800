//! Finds the node of an INSERT that may draw the sequence values of many rows in one request.
//!
//! That node reads its input ahead to count the rows, so it draws exactly the values that it needs. Nothing may be able
//! to tell this from a draw for each row: no other node uses a sequence, no trigger or function of a user runs between
//! the rows, and no function waits.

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
        let mut inserts = writes.clone().filter(|write| write.kind == WriteKind::Insert);
        let batch_node = inserts.find_map(|insert| drawing_node(&insert.input))?;
        // The order of two writes to one table can decide whether a key is a duplicate.
        let mut tables = BTreeSet::new();
        for write in writes {
            let shares_table = write.relation.tables().any(|table| !tables.insert(table.id));
            if shares_table || write.effects.is_observed || write.effects.calls_users {
                return None;
            }
        }
        let nodes = self.nodes();
        let callers = |test: fn(u32) -> bool| nodes.iter().filter(|node| calls(&node.exprs(), test)).count();
        (callers(|oid| oid == NEXTVAL) == 1 && callers(|oid| oid == RANDOM) <= 1 && callers(has_other_effect) == 0)
            .then_some(batch_node.id)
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

/// Returns the node that draws from the same sequences for each of the several rows of an INSERT's `input`.
fn drawing_node(input: &Node) -> Option<&Node> {
    match &*input.kind {
        NodeKind::Project(project) => match &*project.input.kind {
            NodeKind::Values(values) if values.rows.len() < 2 => None,
            _ if sequences_of(project.columns.iter().map(|(_, scalar)| scalar))?.is_empty() => {
                drawing_node(&project.input)
            }
            _ => Some(input),
        },
        NodeKind::Values(values) if values.rows.len() > 1 => {
            let mut rows = values.rows.iter().map(|row| sequences_of(row.iter()));
            let first = rows.next()?.filter(|sequences| !sequences.is_empty())?;
            rows.all(|row| row.as_ref() == Some(&first)).then_some(input)
        }
        _ => None,
    }
}

/// Returns the argument of each `nextval` in `row`; `None` if a call has a condition, or its argument is no constant.
fn sequences_of<'a>(row: impl Iterator<Item = &'a Scalar>) -> Option<Vec<&'a Value>> {
    let (mut pending, mut sequences) = (Vec::from_iter(row.map(Scalar::expr)), Vec::new());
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
    match (&expr.kind, &expr.children()[..]) {
        (ExprKind::Const(value), _) => Some(value),
        (ExprKind::Func(_) | ExprKind::Relabel(..) | ExprKind::CoerceViaIo(..), [only]) => constant_under_casts(only),
        _ => None,
    }
}
