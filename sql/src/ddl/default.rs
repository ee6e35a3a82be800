//! DEFAULT and GENERATED expressions: bound when they are made, and compiled once for each descriptor.

use std::sync::{Arc, LazyLock};

use catalog::{
    Callable, ColumnDescriptor, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState},
};
use pg::binding::{columns_of, has_subquery};

use super::Pending;
use crate::{
    descriptor_cache::DescriptorCache,
    row_engine::Expression,
    scalar::{self, Compiler, Scalar, StatementInputs},
};

/// Binds the new default or generation expression of the column at this position. Errors are PostgreSQL's.
pub fn bind(pending: &Pending, table: &mut TableDescriptor, at: usize) -> SqlResult<()> {
    let mut column = table.columns[at].clone();
    let refuse = |what: &str| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, format!("cannot use {what}")));
    let kind = column.assignment();
    let text = match (&mut column.default, &mut column.generated) {
        (_, Some(text)) if has_subquery(text) => return refuse("subquery in column generation expression"),
        (Some(text), _) if has_subquery(text) => return refuse("subquery in DEFAULT expression"),
        (Some(text), _) if !columns_of(text).is_empty() => return refuse("column reference in DEFAULT expression"),
        (_, Some(text)) | (Some(text), _) if column.sequence.is_none() => text,
        _ => return Ok(()),
    };
    *text = pending.bind(table, kind, text)?;
    table.columns[at] = column;
    table.family.callable = Callable::of_table(table, &pending.catalog);
    let (column, callable) = (&table.columns[at], &table.family.callable);
    match (&column.default, &column.generated) {
        (_, Some(text)) => super::create_table::generation(text, table, column).map(drop),
        // The end of the statement checks the defaults that only the row engine computes.
        (Some(text), _) if !callable.needs_session(text) => Expression::default(text, column, callable).map(drop),
        _ => Ok(()),
    }
}

/// Compiles a column's bound DEFAULT; `callable` is its table's.
pub fn compile(text: &str, column: &ColumnDescriptor, callable: &Callable) -> SqlResult<Scalar> {
    let simple =
        |expr| Compiler::new(StatementInputs::default()).assigned(&expr, column.column_type, &column.name).ok();
    let general = || Ok(Scalar::General(Arc::new(Expression::default(text, column, callable)?)));
    scalar::stored(text).and_then(simple).map_or_else(general, Ok)
}

/// The compiled default of the column at this position; `None` if it has none, or draws it from its sequence.
pub fn of(table: &Table, at: usize) -> SqlResult<Option<Scalar>> {
    type Defaults = Vec<Option<SqlResult<Scalar>>>;
    static COMPILED: LazyLock<DescriptorCache<Defaults>> = LazyLock::new(DescriptorCache::default);
    let compiled = |column: &ColumnDescriptor| {
        Some(compile(column.default.as_ref().filter(|_| column.sequence.is_none())?, column, &table.family.callable))
    };
    COMPILED.get(table, || table.columns.iter().map(compiled).collect())[at].clone().transpose()
}
