//! Sets and validates a table's expiration expression for row-level TTL. Pure logic, without I/O.
//!
//! The expression is bound like a CHECK, so it follows renames. It has no address in `pg_depend` that CASCADE could
//! drop or pg_dump could order by. So it may use only built-in objects, the table's columns and their types.

use analyzer::ddl::Parameter;
use catalog::{
    CatalogSnapshot, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    descriptor::ttl::{EXPIRATION_EXPRESSION, PARAMETERS, expiry_condition},
    error::{SqlError, SqlResult, SqlState, sql_error},
    types::PgType,
};
use pg::binding::{TextKind, columns_of, has_subquery, needs_session};
use table::expression::Expression;

use crate::PendingDdl;

fn invalid_expression_error(detail: impl Into<String>) -> SqlError {
    sql_error!(INVALID_PARAMETER_VALUE, "invalid value for option \"{EXPIRATION_EXPRESSION}\"")
        .with_detail(detail.into())
}

/// Returns the parameters that an item of SET or RESET stands for: `RESET (ttl)` means all those of row-level TTL.
pub(super) fn expand(parameter: &Parameter) -> Vec<Parameter> {
    match parameter {
        (name, None) if name == "ttl" => PARAMETERS.map(|name| (name.to_owned(), None)).to_vec(),
        other => vec![other.clone()],
    }
}

/// Sets or resets the expiration expression, if `parameters` name it. Fails with 22023 for an unsuitable expression.
pub(super) fn set_expression(
    pending: &PendingDdl,
    table: &mut TableDescriptor,
    parameters: &[Parameter],
) -> SqlResult<()> {
    for (_, text) in parameters.iter().flat_map(expand).filter(|(name, _)| name == EXPIRATION_EXPRESSION) {
        let bound = text.map(|text| bind(pending, table, text.trim())).transpose()?;
        table.annotate(AnnotationKind::TtlExpression, WHOLE, bound);
    }
    Ok(())
}

fn bind(pending: &PendingDdl, table: &TableDescriptor, text: &str) -> SqlResult<String> {
    // A text that parses in both places has balanced parentheses, and no list, clause, semicolon or open comment. So
    // it cannot reach out of the parentheses in which a job puts it.
    let is_statement = |sql: String| pg::parse(&sql).is_ok_and(|statements| statements.len() == 1);
    if !is_statement(format!("SELECT {text}")) || !is_statement(format!("SELECT CASE WHEN {text} THEN 1 END")) {
        return Err(invalid_expression_error("The value must be a single expression."));
    }
    if has_subquery(text) {
        return Err(invalid_expression_error("The expression cannot have a subquery."));
    }

    let bound = pending.catalog.bind(table, (TextKind::Expression, text), &pending.session_snapshot)?;
    if columns_of(&bound).iter().any(|name| table.position(name).is_none()) {
        return Err(invalid_expression_error("The expression cannot read a system column or the whole row."));
    }

    let table = pending.catalog.saying(table, &bound);
    let result_type = Expression::computed(&bound, &table)?.gives().pg_type;
    if result_type.below_domains() != PgType::TimestampTz {
        let name = result_type.sql_name();
        return Err(invalid_expression_error(format!("Its type must be timestamp with time zone, not {name}.")));
    }

    let condition = Expression::check(&expiry_condition(&bound), &table)?;
    if condition.is_volatile() || condition.calls_users() || needs_session(&bound) {
        return Err(invalid_expression_error("Its functions must be built in, not volatile, and need no session."));
    }
    Ok(bound)
}

/// Fails with 0A000 if a new or changed table cannot have row-level TTL, or if its expiration expression uses an
/// object that could be dropped without one of the expression's columns.
pub(crate) fn check(catalog: &CatalogSnapshot, table: &TableDescriptor) -> SqlResult<()> {
    let Some(text) = table.ttl_expression() else { return Ok(()) };
    if table.is_temporary() || table.family.materialized.is_some() {
        return Err(SqlError::unsupported("row-level TTL for a temporary table or a materialized view"));
    }

    let types = table.read_by(text).into_iter().map(|at| table.columns[at].column_type.pg_type.oid());
    let types = Vec::from_iter(types.flat_map(|oid| catalog.parts_of_type(oid)));
    let is_foreign = |address: &pg::Address| {
        catalog.entity(*address).is_some() && catalog.owner_of(address.oid).is_none_or(|id| !types.contains(&id))
    };
    let references = catalog.references(table, (TextKind::Expression, text))?;
    if references.iter().any(is_foreign) || !catalog.collations_in(text).is_empty() {
        return Err(SqlError::unsupported(format!("a user-defined object in {EXPIRATION_EXPRESSION}")));
    }
    Ok(())
}

/// Fails with `state` if the expiration expression reads the column at position `at`. `action` completes "cannot …".
pub(crate) fn check_column_unused(table: &TableDescriptor, at: usize, state: SqlState, action: &str) -> SqlResult<()> {
    if table.ttl_expression().is_none_or(|text| !table.read_by(text).contains(&at)) {
        return Ok(());
    }
    let column = &table.columns[at].name;
    let name = &table.name;
    Err(SqlError::new(state, format!("cannot {action} a column used by {EXPIRATION_EXPRESSION}"))
        .with_detail(format!("The row-level TTL of table \"{name}\" depends on column \"{column}\"."))
        .with_hint("Change the expression first, or remove it with ALTER TABLE ... RESET (ttl)."))
}
