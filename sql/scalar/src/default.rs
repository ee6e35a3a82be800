//! Compiles column defaults for COPY and for simple INSERTs that bypass the planner, once per table descriptor.

use std::sync::{Arc, LazyLock};

use catalog::{ColumnDescriptor, ReferencedRoutines, Table, error::SqlResult};
use table::{descriptor_cache::DescriptorCache, expression::Expression};

use super::{Compiler, Scalar, StatementInputs, stored::stored};

/// Compiles a column's stored DEFAULT expression. `callable` has the functions that the table's expressions may call.
pub fn compile(text: &str, column: &ColumnDescriptor, callable: &ReferencedRoutines) -> SqlResult<Scalar> {
    let simple =
        |expr| Compiler::new(StatementInputs::default()).assigned(&expr, column.column_type, &column.name).ok();
    let general = || Ok(Scalar::General(Arc::new(Expression::default(text, column, callable)?)));
    stored(text).and_then(simple).map_or_else(general, Ok)
}

/// Returns the compiled DEFAULT of the column at position `at`; `None` if it has none, or takes it from a sequence.
pub fn of(table: &Table, at: usize) -> SqlResult<Option<Scalar>> {
    type Defaults = Vec<Option<SqlResult<Scalar>>>;
    static COMPILED: LazyLock<DescriptorCache<Defaults>> = LazyLock::new(DescriptorCache::default);
    let compiled = |column: &ColumnDescriptor| {
        Some(compile(column.default.as_ref().filter(|_| column.sequence.is_none())?, column, &table.family.callable))
    };
    COMPILED.get(table, || table.columns.iter().map(compiled).collect())[at].clone().transpose()
}
