//! Checks and binds DEFAULT and GENERATED expressions when they are defined.

use analyzer::{
    Place,
    ddl::Position,
    deparse::{Deparser, Rows},
};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, ReferencedRoutines, TableDescriptor, binding::Clause, error::SqlResult,
};
use pg::binding::TextKind;

use crate::PendingDdl;

/// Describes the DEFAULT or GENERATED clause of a column, whose expression is at `at`.
pub(crate) fn clause(column: &ColumnDescriptor, at: Position) -> Clause<'_> {
    let place = if column.generated.is_some() { Place::GeneratedColumn } else { Place::ColumnDefault };
    Clause { kind: column.assignment(), place, column: &column.name, at }
}

/// Resolves the names in the new DEFAULT or GENERATED expression of the column at position `at`, and rejects what
/// PostgreSQL rejects there. `position` is where the statement has the expression.
pub fn bind(pending: &PendingDdl, table: &mut TableDescriptor, at: usize, position: Position) -> SqlResult<()> {
    bind_all(pending, table, [(at, position)])
}

/// Like [`bind`], for several columns.
pub(crate) fn bind_all(
    pending: &PendingDdl,
    table: &mut TableDescriptor,
    columns: impl IntoIterator<Item = (usize, Position)>,
) -> SqlResult<()> {
    let mut binder = None;
    for (at, position) in columns {
        let column = &table.columns[at];
        let text = column.generated.as_ref().or(column.default.as_ref());
        let Some(text) = text.filter(|_| column.sequence.is_none()) else { continue };

        let binder = binder.get_or_insert_with(|| pending.binder(table));
        let bound = Some(binder.bind(clause(column, position), text)?);
        let column = &mut table.columns[at];
        *(if column.generated.is_some() { &mut column.generated } else { &mut column.default }) = bound;
    }

    if binder.is_some() {
        table.family.callable = ReferencedRoutines::of_table(table, &pending.catalog);
    }
    Ok(())
}

/// Returns a stored default of `table` without the user's cast that has implicitly converted it to its column's type.
pub(super) fn without_implicit_cast(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    text: &str,
) -> SqlResult<String> {
    Ok(match &catalog.analyze_stored(table, (TextKind::Expression, text)).unwrap_or_default()[..] {
        [cast] if cast.strip_implicit().ty != cast.ty => {
            Deparser::stored(&catalog.shared()).expression(cast.strip_implicit(), Rows::None)?
        }
        _ => text.to_owned(),
    })
}
