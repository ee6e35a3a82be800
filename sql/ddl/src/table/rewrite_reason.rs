//! Decides which tables an ALTER TABLE rewrites by PostgreSQL's rules, for the event `table_rewrite`. Pure logic,
//! without I/O.

use analyzer::ddl::{AlterAction, ColumnAction, ColumnDefinition, ColumnValue, ExpressionForm, Hint};
use catalog::{CatalogSnapshot, Table, binding::Clause, types::ColumnType};
use pg::{SessionSnapshot, Zone, oid};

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
    // Six-month steps from 1970 on meet any daylight saving time.
    let is_utc = (0..128).all(|step| zone.offset_at(step * 182 * 86_400) == 0);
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
        AlterAction::AlterColumn(name, change) if converts_values(catalog, table, name.as_str(), change, is_utc) => {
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

fn converts_values(catalog: &CatalogSnapshot, table: &Table, name: &str, change: &ColumnAction, is_utc: bool) -> bool {
    let ColumnAction::SetType { type_name: written, using, .. } = change else { return false };
    let (Some(at), Ok(to)) = (table.position(name), type_name::resolve(written, catalog)) else { return false };
    let is_plain = using.as_ref().is_none_or(
        |using| matches!(&using.form, ExpressionForm::Column(column_name) | ExpressionForm::ColumnCast(column_name) if column_name == name),
    );
    !is_plain || !is_binary_compatible(table.columns[at].column_type, to, is_utc)
}

/// Returns true if every value of the type `from` is a value of the type `to` in PostgreSQL's stored form.
pub(crate) fn is_binary_compatible(from: ColumnType, to: ColumnType, is_utc: bool) -> bool {
    const MAX_PRECISION: i32 = 6;
    let (old, old_mod) = pg::types::below_domains(from.pg_type.oid(), from.type_mod);
    let new = to.pg_type.oid();
    let new_mod = to.type_mod;
    let is_coercible = match (old, new) {
        (oid::VARCHAR | oid::TEXT | oid::XML, oid::VARCHAR | oid::TEXT)
        | (oid::CIDR, oid::INET)
        | (oid::BIT, oid::VARBIT) => true,
        (oid::TIMESTAMP, oid::TIMESTAMPTZ) | (oid::TIMESTAMPTZ, oid::TIMESTAMP) => is_utc,
        _ => old == new,
    };

    let is_wider = old == new && old_mod >= 0 && new_mod >= old_mod;
    let takes_all = match new {
        _ if new_mod < 0 || (old, old_mod) == (new, new_mod) => true,
        // The low half of the modifier is the scale, and the high half the precision.
        oid::NUMERIC => is_wider && (new_mod - old_mod) & 0xffff == 0,
        oid::VARCHAR | oid::VARBIT => is_wider,
        oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ => is_wider || new_mod == MAX_PRECISION,
        _ => false,
    };
    from == to || (is_coercible && takes_all)
}
