//! ALTER DOMAIN. A new constraint is validated against all table columns of the domain.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Table, analyzer_catalog,
    descriptor::CheckDescriptor,
    error::{Severity, SqlError, SqlResult, SqlState},
    name::quoted,
    table_locks::Mode,
};
use pg::{
    ObjectKind, aliases,
    binding::{self, TextKind},
    domains::{AlterDomain, DomainChange},
    oids::object_of,
};
use table::expression::Check;

use crate::{PendingDdl, constraint::validate, object, partition::DdlScope};

/// Returns the type that the statement names, or fails with 42704.
pub fn find<'a>(catalog: &'a CatalogSnapshot, alter: &AlterDomain) -> SqlResult<&'a Object> {
    let (schema, name) = &alter.name;
    let within = |schema: &str| catalog.named(ObjectKind::Type, schema, name);
    let found = schema.as_deref().map_or_else(|| catalog.searched().schemas().find_map(within), within);
    found.ok_or_else(|| SqlError::new(SqlState::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist")))
}

/// Returns the table and position of each column whose type is, or is built from, the type with this object id,
/// or the row type of the table with this id.
pub fn columns(catalog: &CatalogSnapshot, id: u32) -> impl Iterator<Item = (&Table, usize)> {
    // A row type that nothing is made of is not registered, which saves searching all columns.
    let is_unused =
        catalog.by_id(id).is_some() && !pg::types::is_stored_row_type(pg::oids::row_type(pg::oids::oid_of(id)));
    catalog.tables().take(if is_unused { 0 } else { usize::MAX }).flat_map(move |table| {
        let columns = table
            .visible()
            .filter(move |(_, column)| catalog.parts_of_type(column.column_type.pg_type.oid()).contains(&id));
        columns.map(move |(at, _)| (table, at))
    })
}

/// Returns whether the column at position `at` has the domain `id` as its type, or a domain over it.
fn column_has_domain(table: &Table, at: usize, id: u32) -> bool {
    let type_row = pg::types::row(table.columns[at].column_type.pg_type.oid());
    let bases = std::iter::successors(type_row, |row| pg::types::row(row.base));
    bases.take_while(|row| row.kind == b'd').any(|row| object_of(row.oid) == Some(id))
}

/// Returns the table locks of ALTER DOMAIN. Only the validation of a constraint blocks writers.
pub fn locks(alter: &AlterDomain, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    let validates = !alter.is_not_valid
        && matches!(
            alter.change,
            DomainChange::NotNull(true)
                | DomainChange::NamedNotNull(_)
                | DomainChange::Add(..)
                | DomainChange::Validate(_)
        );
    let Some(domain) = find(catalog, alter).ok().filter(|_| validates) else { return Vec::new() };
    let checked = columns(catalog, domain.id).filter(|(table, at)| column_has_domain(table, *at, domain.id));
    checked.map(|(table, _)| (table.id, Mode::Share)).collect()
}

/// Returns `change` with the names in its new expression resolved for the domain `id`.
fn bind_change(
    catalog: &CatalogSnapshot,
    id: u32,
    change: &DomainChange,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<DomainChange> {
    let mut change = change.clone();
    let (kind, text) = match (&mut change, analyzer_catalog::about(id, catalog)?.domain_base(id)) {
        (DomainChange::Default(Some(text)), Some((base, type_mod))) => (TextKind::Assignment(base, type_mod), text),
        (DomainChange::Add(_, text), Some((base, _))) => (TextKind::DomainCheck(base), text),
        _ => return Ok(change),
    };
    let names = analyzer_catalog::for_expression(text, id, catalog)?;
    *text = names.bind_text(None, (kind, text), session_snapshot, &names)?;
    Ok(change)
}

/// Runs ALTER DOMAIN, adding its changes to `pending`. Returns the notice for the client, if any.
pub async fn alter(place: DdlScope<'_>, pending: &mut PendingDdl, alter: &AlterDomain) -> SqlResult<Option<SqlError>> {
    let old = Arc::clone(find(&pending.catalog, alter)?);
    let change = bind_change(&pending.catalog, old.id, &alter.change, place.session_snapshot)?;
    let clauses = match analyzer_catalog::about(old.id, &pending.catalog)?
        .deparsing_aliases(None)?
        .altered_domain(old.id, &change)
        .map_err(SqlError::from)
    {
        Err(error)
            if error.sqlstate == SqlState::UNDEFINED_OBJECT && matches!(alter.change, DomainChange::Drop(_, true)) =>
        {
            return Ok(Some(SqlError::notice(
                Severity::Notice,
                SqlState::SUCCESS,
                format!("{}, skipping", error.message),
            )));
        }
        clauses => aliases::with_markers_of(clauses?, &old.statements.join("\n")),
    };
    let create = |name: &str| format!("CREATE DOMAIN {}.{} {clauses}", quoted(&old.schema), quoted(name));
    // Do a trial CREATE DOMAIN with the new definition under a temporary name, to validate it and find its
    // dependencies.
    let id = place.gateway.new_ids(1).await?;
    let (name, unmade) = (format!("trial {id}"), || SqlError::internal("a domain was not made"));
    let parsed = pg::parse(&create(&name))?.pop().ok_or_else(unmade)?;
    let mut names = Arc::unwrap_or_clone(analyzer_catalog::of(parsed.text(), &pending.catalog)?);
    names.add_aliases(&clauses)?;
    let session_snapshot = pg::SessionSnapshot::without_path().with_markers(&clauses);
    let defined = names.define(&parsed, id, &session_snapshot);
    let defined = defined
        .map_err(|error| SqlError::from(error.clone()).with_message(error.message().replace(&name, &old.name)))?;
    crate::access::authorize::definition(&pending.catalog, &defined, id, &names)?;
    let objects =
        names.bind_object(id, &[(parsed.text(), &session_snapshot)], &names, binding::RenameMode::References)?.object;
    let before = analyzer_catalog::about(old.id, &pending.catalog)?;
    let further = before.after_domain_definition(old.id, alter)?;
    // Stored values are validated as they are for a new constraint.
    let checked = match &change {
        DomainChange::Validate(name) => before
            .deparsing_aliases(None)?
            .unvalidated_condition(old.id, name)?
            .map(|condition| DomainChange::Add(None, aliases::with_markers_of(condition, &old.statements.join("\n")))),
        other => (!alter.is_not_valid).then(|| other.clone()),
    };
    if let Some(change) = &checked {
        for (table, at) in columns(&pending.catalog, old.id).collect::<Vec<_>>() {
            check_rows(place, &pending.catalog, table, at, &old, change).await?;
        }
    }
    pending.put_object(Arc::new(ObjectDescriptor {
        statements: std::iter::once(create(&old.name)).chain(further).collect(),
        is_bound: true,
        version: old.version + 1,
        tables: objects.tables,
        objects: objects.objects,
        ..ObjectDescriptor::clone(&old)
    }));
    object::check_apart(&pending.catalog, &[old.id])?;
    analyzer_catalog::about(old.id, &pending.catalog).map(|_| None)
}

async fn check_rows(
    place: DdlScope<'_>,
    catalog: &CatalogSnapshot,
    table: &Table,
    at: usize,
    domain: &Object,
    change: &DomainChange,
) -> SqlResult<()> {
    let (condition, state, found) = match change {
        DomainChange::NotNull(true) | DomainChange::NamedNotNull(_) => {
            ("num_nulls(value) = 0", SqlState::NOT_NULL_VIOLATION, "null values")
        }
        DomainChange::Add(_, condition) => {
            (condition.as_str(), SqlState::CHECK_VIOLATION, "values that violate the new constraint")
        }
        _ => return Ok(()),
    };
    let column = &table.columns[at];
    if !column_has_domain(table, at, domain.id) {
        let message =
            format!("cannot alter type \"{}\" because column \"{}.{}\" uses it", domain.name, table.name, column.name);
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let described = CheckDescriptor::unnamed(binding::rename_column(condition, "value", &column.name)?);
    let check = Check::new(&catalog.saying(table, &described.expr), &described);
    validate::check(place.gateway, place.transaction, table, &check).await.map_err(|error| match error.sqlstate {
        SqlState::CHECK_VIOLATION => {
            SqlError::new(state, format!("column \"{}\" of table \"{}\" contains {found}", column.name, table.name))
        }
        _ => error,
    })
}
