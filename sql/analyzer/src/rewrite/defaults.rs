//! Completes the assignments of a write: combines those to parts of one column, fills in defaults, and enforces the
//! limits of identity and generated columns.
//!
//! A column without a default stays unassigned in an INSERT, so that the table beneath a view can supply its own.

use pg::{
    Error, Result, SqlState, Value,
    catalog::{Attribute, Relation as Table, StoredSql, TypeKind},
    oid, pg_bail,
    tree::{Assignment, Expr, ExprKind, MergeCommand, Overriding, Query, WriteKind},
};

use super::modify_of;
use crate::{Analyzer, Coercion, ExpressionScope, Place, write::column_var};

fn is_default(value: &Expr) -> bool {
    matches!(value.kind, ExprKind::Default)
}

fn typed_null(column: &Attribute) -> Expr {
    Expr::null(column.ty).with_typmod(column.typmod).with_collation(column.collation)
}

/// If `value` assigns a part of a column, returns the column's value before that.
pub(super) fn former_value(value: &mut Expr) -> Option<&mut Expr> {
    match &mut value.kind {
        ExprKind::Subscript(part) if part.assign.is_some() => Some(&mut part.container),
        ExprKind::FieldStore(store) => Some(&mut store.arg),
        ExprKind::CoerceToDomain(operand, _) | ExprKind::Relabel(operand, _) => former_value(operand),
        _ => None,
    }
}

/// Combines two assignments to parts of a column, so that the constraints of a domain see only the result of both.
fn combine(mut earlier: Expr, mut later: Expr, column: &Attribute) -> Result<Expr> {
    let (Some(_), Some(former)) = (former_value(&mut earlier), former_value(&mut later)) else {
        pg_bail!(SYNTAX_ERROR, "multiple assignments to same column \"{}\"", column.name);
    };
    while let ExprKind::CoerceToDomain(operand, _) | ExprKind::Relabel(operand, _) = &mut earlier.kind {
        earlier = operand.take();
    }
    *former = earlier;
    Ok(later)
}

/// Returns the assigned value of each column.
fn values_by_column(assignments: Vec<Assignment>, table: &Table) -> Result<Vec<Option<Expr>>> {
    let mut values = vec![None; table.columns.len()];
    for Assignment { column, value } in assignments {
        let at = usize::from(column.unsigned_abs()).wrapping_sub(1);
        let slot: &mut Option<Expr> =
            values.get_mut(at).ok_or_else(|| Error::internal("an assignment has no column"))?;
        *slot = Some(match slot.take() {
            Some(earlier) => combine(earlier, value, &table.columns[at])?,
            None => value,
        });
    }
    Ok(values)
}

/// Returns the error for a value in a column that is GENERATED ALWAYS.
fn generated_error(column: &Attribute, kind: WriteKind) -> Error {
    let name = &column.name;
    let message = match kind {
        WriteKind::Insert => format!("cannot insert a non-DEFAULT value into column \"{name}\""),
        _ => format!("column \"{name}\" can only be updated to DEFAULT"),
    };
    let error = Error::new(SqlState::GENERATED_ALWAYS, message);

    if column.generated.is_some() {
        return error.with_detail(format!("Column \"{name}\" is a generated column."));
    }
    let error = error.with_detail(format!("Column \"{name}\" is an identity column defined as GENERATED ALWAYS."));
    if kind == WriteKind::Insert { error.with_hint("Use OVERRIDING SYSTEM VALUE to override.") } else { error }
}

/// Returns the position of the column of VALUES that an INSERT assigns as it is.
fn listed_column(value: &Expr) -> Option<usize> {
    let var = value.strip_implicit().as_var().filter(|var| (var.relation, var.levels_up) == (1, 0))?;
    usize::try_from(var.attnum - 1).ok()
}

/// Replaces each DEFAULT that is left in the VALUES of an INSERT with NULL.
pub(super) fn clear_defaults(query: &mut Query) {
    let rows = query.relations.get_mut(1).and_then(|source| source.values.as_mut());
    for value in rows.into_iter().flatten().flatten().filter(|value| is_default(value)) {
        value.kind = ExprKind::Const(Value::Null);
    }
}

impl Analyzer<'_> {
    /// Returns the default of the column with this number from 1, cast to its type: that of an identity, the column's
    /// own, or that of its domain. A generated column has none.
    pub fn column_default(&mut self, table: &Table, column: i16) -> Result<Option<Expr>> {
        let Some(column) = table.column(column).filter(|column| column.generated.is_none()) else { return Ok(None) };
        let Some(sql) = column.default.clone().map_or_else(|| self.type_default(column.ty), |sql| Ok(Some(sql)))?
        else {
            return Ok(None);
        };

        self.apart(&sql, |analyzer, node| {
            let mut value = analyzer.standalone(node, Place::ColumnDefault, ExpressionScope::Empty, None)?;
            if column.identity.is_some() {
                exempt_from_privileges(&mut value);
            }
            analyzer.cast_to_column(value, column).map(Some)
        })
    }

    fn type_default(&self, ty: u32) -> Result<Option<StoredSql>> {
        Ok(if let TypeKind::Domain(domain) = &self.type_row(ty)?.kind { domain.default.clone() } else { None })
    }

    fn cast_to_column(&mut self, value: Expr, column: &Attribute) -> Result<Expr> {
        let from = value.ty;
        let Some(mut value) = self.coerce(value, column.ty, column.typmod, Coercion::Assignment, None)? else {
            let name = &column.name;
            let to = self.type_text(column.ty);
            let from = self.type_text(from);
            let message = format!("column \"{name}\" is of type {to} but default expression is of type {from}");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression."));
        };
        self.assign_collations(&mut value)?;
        Ok(value)
    }

    /// Returns the NULL of a column, which the constraints of its domain check.
    pub(crate) fn column_null(&mut self, column: &Attribute) -> Result<Expr> {
        if column.generated.is_some() || self.base_type(column.ty) == column.ty {
            return Ok(typed_null(column));
        }
        self.cast_to_column(Expr::null(oid::UNKNOWN), column)
    }

    /// Returns the expression of a generated column, over relation 0.
    pub(super) fn generation(&mut self, table: &std::sync::Arc<Table>, column: &Attribute) -> Result<Option<Expr>> {
        let Some(sql) = &column.generated else { return Ok(None) };
        self.apart(sql, |analyzer, node| {
            let value = analyzer.standalone(node, Place::GeneratedColumn, ExpressionScope::Table(table), None)?;
            analyzer.cast_to_column(value, column).map(Some)
        })
    }

    /// Completes all assignments of a write. With `is_redirected`, the target is a view that passes the write on.
    pub(super) fn complete_assignments(&mut self, query: &mut Query, table: &Table, is_redirected: bool) -> Result<()> {
        let mut rows = query.relations.get_mut(1).and_then(|source| source.values.take());
        let modify = modify_of(query)?;
        match modify.kind {
            WriteKind::Insert => {
                let rows = rows.as_deref_mut().unwrap_or_default();
                self.complete_insert(&mut modify.assignments, table, modify.overriding, rows)?;
                self.fill_listed_defaults(&modify.assignments, table, rows, is_redirected)?;
            }
            WriteKind::Update => self.complete_update(&mut modify.assignments, table)?,
            WriteKind::Delete | WriteKind::Merge => {}
        }

        if let Some(conflict) = &mut modify.on_conflict {
            self.complete_update(&mut conflict.assignments, table)?;
        }
        for action in &mut modify.actions {
            match action.command {
                MergeCommand::Insert => {
                    self.complete_insert(&mut action.assignments, table, action.overriding, &mut [])?
                }
                _ => self.complete_update(&mut action.assignments, table)?,
            }
        }

        if let Some(source) = query.relations.get_mut(1) {
            source.values = rows;
        }
        Ok(())
    }

    /// Completes the values of an INSERT, whose VALUES may have several `rows`.
    pub(crate) fn complete_insert(
        &mut self,
        assignments: &mut Vec<Assignment>,
        table: &Table,
        overriding: Overriding,
        rows: &mut [Vec<Expr>],
    ) -> Result<()> {
        let values = values_by_column(std::mem::take(assignments), table)?;
        for ((number, column), value) in (1..).zip(&table.columns).zip(values) {
            let mut value = value.filter(|value| !is_default(value));
            let is_ignored = column.identity.is_some() && overriding == Overriding::UserValue;
            let is_refused =
                column.generated.is_some() || (column.identity == Some(true) && overriding == Overriding::Nothing);
            if let Some(explicit) = value.take_if(|_| is_ignored || is_refused) {
                let listed = listed_column(&explicit).filter(|_| !rows.is_empty());
                if is_refused && !listed.is_some_and(|at| rows.iter().all(|row| is_default(&row[at]))) {
                    return Err(generated_error(column, WriteKind::Insert));
                }
            }

            let value = if value.is_some() { value } else { self.column_default(table, number)? };
            assignments.extend(value.map(|value| Assignment { column: number, value }));
        }
        Ok(())
    }

    /// Replaces DEFAULT in the rows of VALUES. If a redirected view has no default, that is left to its table.
    fn fill_listed_defaults(
        &mut self,
        assignments: &[Assignment],
        table: &Table,
        rows: &mut [Vec<Expr>],
        is_redirected: bool,
    ) -> Result<()> {
        for at in 0..rows.first().map_or(0, Vec::len) {
            let mut defaults = rows.iter_mut().map(|row| &mut row[at]).filter(|value| is_default(value)).peekable();
            let Some(first) = defaults.peek() else { continue };

            let number = assignments.iter().find(|item| listed_column(&item.value) == Some(at)).map(|item| item.column);
            let value = match number.and_then(|number| Some((number, table.column(number)?))) {
                None => Expr::null(first.ty),
                Some((number, column)) => match self.column_default(table, number)? {
                    Some(default) => default,
                    None if is_redirected => continue,
                    None => self.column_null(column)?,
                },
            };
            for default in defaults {
                default.clone_from(&value);
            }
        }
        Ok(())
    }

    /// Completes a SET list. A generated column keeps its value until the executor computes it.
    fn complete_update(&mut self, assignments: &mut Vec<Assignment>, table: &Table) -> Result<()> {
        let values = values_by_column(std::mem::take(assignments), table)?;
        for ((number, column), value) in (1..).zip(&table.columns).zip(values) {
            let Some(mut value) = value else { continue };
            if is_default(&value) {
                value = match self.column_default(table, number)? {
                    Some(default) => default,
                    None if column.generated.is_some() => column_var(0, number, column),
                    None => self.column_null(column)?,
                };
            } else if column.generated.is_some() || (column.identity == Some(true) && !self.is_of_subscription()) {
                return Err(generated_error(column, WriteKind::Update));
            }
            assignments.push(Assignment { column: number, value });
        }
        Ok(())
    }
}

/// Gives the `nextval` of an identity column the further argument by which it needs no privilege on the sequence.
fn exempt_from_privileges(default: &mut Expr) {
    /// `pg_proc.oid` of `nextval`.
    const NEXTVAL: u32 = 1574;
    default.each_mut(0, &mut |part, _| {
        if let ExprKind::Func(call) = &mut part.kind
            && call.oid == NEXTVAL
        {
            call.args.push(Expr::boolean(true));
        }
        false
    });
}
