//! Decides which tables an ALTER TABLE rewrites by PostgreSQL's rules, for the event `table_rewrite`. Pure logic,
//! without I/O.

use analyzer::ddl::{AlterAction, ColumnAction, ColumnDefinition, ColumnValue, Hint};
use catalog::{CatalogSnapshot, Table, binding::Clause, name::quoted, types::ColumnType};
use pg::{SessionSnapshot, Zone};

use super::type_change::{Effect, TypeChange};
use crate::type_name;

/// The bits of `pg_event_trigger_table_rewrite_reason()`.
const PERSISTENCE: i32 = 1;
const DEFAULT_VALUE: i32 = 2;
const COLUMN_TYPE: i32 = 4;

/// Returns the oid of each table that these subcommands rewrite, with the reasons. They apply to `table`, and unless
/// `only` to its descendants. `zone` is the session's time zone.
pub fn of(
    catalog: &CatalogSnapshot,
    (table, only): (&Table, bool),
    actions: &[AlterAction],
    session_snapshot: &SessionSnapshot,
    zone: &Zone,
) -> Vec<(u32, i32)> {
    let reason = |action: &AlterAction| match action {
        AlterAction::Hint(Hint::Unlogged(unlogged)) if *unlogged == table.is_publishable() => PERSISTENCE,
        AlterAction::AddColumn { column, .. }
            if table.position(&column.name).is_none()
                && needs_per_row_value(catalog, table, column, session_snapshot) =>
        {
            DEFAULT_VALUE
        }
        AlterAction::AlterColumn(name, _) if table.position(name).is_some_and(|at| table.columns[at].is_virtual) => 0,
        AlterAction::AlterColumn(_, ColumnAction::SetExpression(_)) => DEFAULT_VALUE,
        AlterAction::AlterColumn(name, change)
            if converts_values(catalog, table, name, change, session_snapshot, zone) =>
        {
            COLUMN_TYPE
        }
        _ => 0,
    };
    let reasons = actions.iter().fold(0, |all, action| all | reason(action));

    let members = if only { vec![table] } else { catalog.descendants(table.id) };
    let stored = members.into_iter().filter(|member| member.family.partitioned_by.is_none());
    let rewritten = stored
        .map(|member| (member.address().oid, if member.id == table.id { reasons } else { reasons & !PERSISTENCE }));
    rewritten.filter(|(_, reasons)| *reasons != 0).collect()
}

/// Returns true if the value of a new column must be computed or checked for each row.
fn needs_per_row_value(
    catalog: &CatalogSnapshot,
    table: &Table,
    column: &ColumnDefinition,
    session_snapshot: &SessionSnapshot,
) -> bool {
    let column_type = column.type_name.as_ref().and_then(|name| type_name::resolve(name, catalog).ok());
    let is_volatile = |expression: &str| {
        let clause = Clause::new(analyzer::Place::ColumnDefault);
        let (catalog, exprs) = catalog.analyze_clause(table, clause, expression, session_snapshot).ok()?;
        Some(analyzer::table::volatility(&*catalog, exprs.first()?).ok()? == pg::catalog::Volatility::Volatile)
    };

    match &column.value {
        _ if column_type.is_some_and(|column_type| pg::types::has_constraints(column_type.pg_type.oid())) => true,
        None => column_type.is_some_and(|column_type| has_volatile_default(column_type, catalog)),
        Some(ColumnValue::Default(expression)) => is_volatile(&expression.text) == Some(true),
        Some(ColumnValue::Generated { is_virtual, .. }) => !is_virtual,
        Some(_) => true,
    }
}

/// Returns true for a domain whose default is volatile.
fn has_volatile_default(column_type: ColumnType, catalog: &CatalogSnapshot) -> bool {
    let column = catalog::ColumnDescriptor::new(1, "value", column_type);
    let callable = catalog.callable(["DEFAULT"].into_iter());
    pg::types::is_domain(column_type.pg_type.oid())
        && table::expression::Expression::default("DEFAULT", &column, &callable)
            .is_ok_and(|default| default.is_volatile())
}

fn converts_values(
    catalog: &CatalogSnapshot,
    table: &Table,
    name: &str,
    action: &ColumnAction,
    session_snapshot: &SessionSnapshot,
    zone: &Zone,
) -> bool {
    let ColumnAction::SetType { type_name: written, using, .. } = action else { return false };
    let (Some(at), Ok(to)) = (table.position(name), type_name::resolve(written, catalog)) else { return false };

    let text = using.as_ref().map_or_else(|| quoted(name), |using| using.text.clone());
    let change = TypeChange { table, at, to, text: &text, zone };
    !matches!(change.effect(catalog, session_snapshot), Ok(Effect::Relabels))
}
