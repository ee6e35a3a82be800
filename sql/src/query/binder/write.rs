//! The rows that INSERT, UPDATE and DELETE write.
//!
//! | statement | columns |
//! | --- | --- |
//! | INSERT | the new row: all visible columns, in the table's order |
//! | UPDATE | the old row: all columns, the row id too; then new values |
//! | DELETE | the old row: all columns, the row id too; then what RETURNING reads besides |

use catalog::{ColumnDescriptor, Table, error::SqlResult};
use pg::tree::{ExprKind, Query, Var};

use super::{Binder, Bound, Level, Plan, Surroundings, held::Held, planned, refused};

/// Which values stand behind the old row.
#[derive(Clone, Copy, Debug)]
pub enum New<'a> {
    /// Those of these columns of the table.
    Assigned(&'a [usize]),
    /// All that the statement computes, as [`pg::Statement::written`] takes them.
    All,
}

/// Binds a write to `table`.
pub fn write(context: &Surroundings<'_>, tree: &Query, table: &Table, new: New<'_>) -> SqlResult<Plan> {
    let write = tree.write.as_ref().ok_or_else(|| refused("a query as a write"))?;
    if write.merge.is_some()
        || write.instead
        || (write.inherit && context.member.is_none())
        || write.view_check.is_some()
        || tree.grouped
        || tree.set_op.is_some()
    {
        return Err(refused("such a write"));
    }
    let mut binder = Binder::new(context, tree);
    let bound = binder.within(Level::default(), |binder| {
        let mut plan = binder.from(tree)?;
        if let Some(filter) = &tree.filter {
            let filter = binder.condition(filter)?;
            plan = super::from::filtered(plan, filter)?;
        }
        let mut targets: Vec<_> = tree.targets.iter().map(|target| &target.expr).collect();
        let mut held = Vec::new();
        // The last value says which row it is.
        if let Some(ExprKind::Var(Var { relation, attnum: -1, levels_up: 0 })) = targets.last().map(|expr| &expr.kind) {
            held = binder.level().rows[*relation].clone();
            targets.pop();
            if context.member.is_some() {
                // Which of the tables it is in.
                targets.pop();
            }
        }
        let own = context.member.unwrap_or(table);
        let place = |column: &ColumnDescriptor| Some((own.position(&column.name)?, column.column_type));
        let columns: Vec<(usize, _)> = table.visible().filter_map(|(_, column)| place(column)).collect();
        for (place, expr) in targets.into_iter().enumerate() {
            let column = columns.get(place).filter(|_| place < write.width);
            if let (New::Assigned(assigned), Some((at, _))) = (new, column)
                && !assigned.contains(at)
            {
                continue;
            }
            let value = binder.scalar(expr)?;
            held.push(column.map_or_else(|| value.clone(), |(_, form)| value.in_form(*form)));
        }
        let (plan, columns) = binder.projected(plan, held)?;
        Ok(Bound { plan: plan.build().map_err(planned)?, columns })
    })?;
    Plan::new(bound, context)
}

/// Columns of all rows of a relation.
pub(super) type Rows = Vec<Held>;
