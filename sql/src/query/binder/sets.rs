//! UNION, INTERSECT and EXCEPT; DISTINCT.

use catalog::error::SqlResult;
use datafusion::{
    functions_aggregate::{
        expr_fn::{max, min},
        first_last::first_value,
    },
    logical_expr::{Expr as Df, LogicalPlanBuilder, lit},
};
use pg::tree::{Query, SetKind, SetOp, SetTree};

use super::{
    Binder, Bound, column,
    group::group_key,
    held::{Held, form_of, unified},
    planned, refused,
};

impl Binder<'_> {
    /// The rows of a set operation, which the targets read as the columns of the leftmost query.
    pub(super) fn set_operation(&mut self, query: &Query, op: &SetOp) -> SqlResult<LogicalPlanBuilder> {
        let Bound { plan, columns } = self.set(query, op)?;
        let mut relations = vec![Vec::new(); query.relations.len()];
        relations[op.left.leftmost()] = columns;
        self.level().relations = relations;
        Ok(LogicalPlanBuilder::from(plan))
    }

    fn part(&mut self, query: &Query, part: &SetTree) -> SqlResult<Bound> {
        match part {
            SetTree::Op(op) => self.set(query, op),
            SetTree::Leaf(at) => {
                let subquery = query.relations[*at].subquery.as_ref().ok_or_else(|| refused("this set operation"))?;
                self.query_in_from(subquery)
            }
        }
    }

    fn set(&mut self, query: &Query, op: &SetOp) -> SqlResult<Bound> {
        if op.work.is_some() {
            return Err(refused("a recursive query"));
        }
        let (left, right) = (self.part(query, &op.left)?, self.part(query, &op.right)?);
        let (mut lefts, mut rights) = (Vec::new(), Vec::new());
        for ((a, b), (oid, _)) in
            left.columns.into_iter().zip(right.columns).zip(&query.set_op.as_ref().unwrap_or(op).columns)
        {
            // Both sides have the types of the outermost operation by now.
            let (pair, _) = unified(vec![a.in_form(own(&a, *oid)?), b.in_form(own(&b, *oid)?)], *oid)?;
            let mut pair = pair.into_iter();
            lefts.extend(pair.next());
            rights.extend(pair.next());
        }
        // One more column says which side a row is from.
        let from = |side: bool| Held { expr: lit(side), form: catalog::types::PgType::Bool.plain() };
        let names: Vec<String> = lefts.iter().map(|held| self.name_for(&held.expr)).collect();
        let names = [names, vec![self.name("side")]].concat();
        let forms: Vec<_> = lefts.iter().map(|held| held.form).collect();
        let side = |plan, columns: Vec<Held>, right: bool| {
            let named = columns.into_iter().chain([from(right)]).zip(&names);
            LogicalPlanBuilder::from(plan).project(named.map(|(held, name)| held.expr.alias(name))).map_err(planned)
        };
        let (left, right) = (side(left.plan, lefts, false)?, side(right.plan, rights, true)?);
        let rows = left.union(right.build().map_err(planned)?).map_err(planned)?;
        let columns: Vec<Held> =
            names.iter().zip(forms).map(|(name, form)| Held { expr: column(name), form }).collect();
        let side = column(&names[columns.len()]);
        let (plan, columns) = match (op.kind, op.all) {
            (SetKind::Union, true) => self.projected(rows, columns)?,
            (SetKind::Union, false) => self.distinct(rows, columns)?,
            (_, true) => return Err(refused("INTERSECT ALL and EXCEPT ALL")),
            (kind, false) => {
                let (first, last) = (self.name("side"), self.name("side"));
                // false is less than true.
                let calls = vec![min(side.clone()).alias(&first), max(side).alias(&last)];
                let (rows, columns) = self.distinct_with(rows, columns, |_| true, calls)?;
                let condition = match kind {
                    SetKind::Except => datafusion::logical_expr::not(column(&last)),
                    _ => column(&last).and(datafusion::logical_expr::not(column(&first))),
                };
                self.projected(rows.filter(condition).map_err(planned)?, columns)?
            }
        };
        Ok(Bound { plan: plan.build().map_err(planned)?, columns })
    }

    /// One row of those that are equal in these columns.
    pub(super) fn distinct(
        &mut self,
        plan: LogicalPlanBuilder,
        columns: Vec<Held>,
    ) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        self.distinct_with(plan, columns, |_| true, Vec::new())
    }

    /// The same by the columns at the positions that `is_key` accepts, with aggregates over the rows that are one.
    pub(super) fn distinct_with(
        &mut self,
        plan: LogicalPlanBuilder,
        columns: Vec<Held>,
        is_key: impl Fn(usize) -> bool,
        mut calls: Vec<Df>,
    ) -> SqlResult<(LogicalPlanBuilder, Vec<Held>)> {
        let (mut keys, mut out) = (Vec::new(), Vec::new());
        for (at, held) in columns.into_iter().enumerate() {
            let name = self.name_for(&held.expr);
            if !is_key(at) {
                calls.push(first_value(held.expr, Vec::new()).alias(&name));
            } else if held.is_its_key() {
                keys.push(group_key(&held, &plan).alias(&name));
            } else {
                // Equal values may look different: the first of them stands for all.
                let key = self.name("key");
                keys.push(held.key()?.alias(key));
                calls.push(first_value(held.expr, Vec::new()).alias(&name));
            }
            out.push(Held { expr: column(&name), form: held.form });
        }
        Ok((plan.aggregate(keys, calls).map_err(planned)?, out))
    }
}

/// The form of a column of a type that may be held as a fixed numeric.
fn own(held: &Held, oid: u32) -> SqlResult<catalog::types::ColumnType> {
    let plain = form_of(oid)?;
    Ok(if held.form.pg_type == plain.pg_type { held.form } else { plain })
}
