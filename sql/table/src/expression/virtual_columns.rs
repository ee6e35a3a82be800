//! Virtual generated columns. Pure logic, without I/O.
//!
//! Such a column is NULL in every stored and decoded row. Each reader puts the column's expression in its place: the
//! planner for statements, and [`crate::expression`] for checks, row filters and the like. The expression uses only
//! built-in types and functions, so it can join any other expression, whatever catalog that was analysed with.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use catalog::{ColumnDescriptor, Table, TableDescriptor, error::SqlResult};
use pg::{
    eval,
    tree::{Expr, ExprKind, Var},
};

use crate::{
    descriptor_cache::DescriptorCache,
    expression::{Check, assignment},
};

/// The expressions of a table's virtual columns. Columns are numbered from 1 among the visible ones, in the keys and in
/// the expressions' column references.
pub type VirtualColumns = BTreeMap<i16, Expr>;

/// Analyses the expression of a virtual column, with the cast to the column's type.
fn analyze(table: &TableDescriptor, column: &ColumnDescriptor) -> SqlResult<Expr> {
    let text = column.generated.as_deref().unwrap_or("NULL");
    let session = pg::SessionSnapshot::without_path();
    let (catalog, written) = super::analyze(&table.family.callable.catalog(), table, assignment(column), text)?;
    let mut value = analyzer::Analyzer::new(&catalog, &session).finish_expression(written)?;
    value.each_mut(0, &mut |part, _| {
        part.location = None;
        false
    });
    Ok(value)
}

fn analyze_all(table: &TableDescriptor) -> SqlResult<VirtualColumns> {
    let columns = (1_i16..).zip(table.visible()).filter(|(_, (_, column))| column.is_virtual);
    columns.map(|(attnum, (_, column))| Ok((attnum, analyze(table, column)?))).collect()
}

/// Returns the virtual columns of a table, which are analysed once for each descriptor.
pub fn of(table: &Table) -> SqlResult<Arc<VirtualColumns>> {
    static ANALYSED: LazyLock<DescriptorCache<SqlResult<Arc<VirtualColumns>>>> =
        LazyLock::new(DescriptorCache::default);
    Arc::unwrap_or_clone(ANALYSED.get(table, || analyze_all(table).map(Arc::new)))
}

/// Replaces the virtual columns in an analysed expression over a row of `table` with their expressions.
pub(crate) fn expand(expr: &mut Expr, table: &TableDescriptor) -> SqlResult<()> {
    let value = |attnum: i16, column: &ColumnDescriptor| {
        let var = Var { relation: 0, attnum, levels_up: 0 };
        let stored = || Expr::new(ExprKind::Var(var), column.column_type.pg_type.oid());
        if column.is_virtual { analyze(table, column) } else { Ok(stored()) }
    };
    let columns = Vec::from_iter((1_i16..).zip(table.visible().map(|(_, column)| column)));

    let mut result = Ok(());
    expr.each_mut(0, &mut |part, _| {
        let ExprKind::Var(Var { attnum, .. }) = part.kind else { return false };
        let expanded = match columns.iter().find(|(number, column)| *number == attnum && column.is_virtual) {
            Some((_, column)) => value(attnum, column),
            None if attnum == 0 => {
                let names = columns.iter().map(|(_, column)| column.name.clone()).collect();
                let fields: SqlResult<Vec<Expr>> =
                    columns.iter().map(|(number, column)| value(*number, column)).collect();
                fields.map(|fields| eval::named_row(names, fields, part.ty))
            }
            None => return true,
        };

        match expanded {
            Ok(expanded) => *part = expanded,
            Err(error) => result = Err(error),
        }
        true
    });
    result
}

/// Returns the NOT NULL constraints of a table's virtual columns, with the positions of those.
pub(crate) fn not_null_checks(table: &Table) -> Arc<Vec<(usize, Check)>> {
    static COMPILED: LazyLock<DescriptorCache<Vec<(usize, Check)>>> = LazyLock::new(DescriptorCache::default);
    if !table.has_virtual_columns() {
        return Arc::default();
    }

    COMPILED.get(table, || {
        let not_valid = table.not_valid_not_nulls();
        let columns =
            table.visible().filter(|(at, column)| column.is_virtual && (!column.nullable || not_valid.contains(at)));
        columns.map(|(at, _)| (at, Check::not_null(table, at))).collect()
    })
}
