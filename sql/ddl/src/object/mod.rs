//! DDL for views, types, functions, triggers, schemas and comments. The SQL analyser (crate `pg`) executes each
//! statement. The catalog stores each such object as the SQL statements that define it. [`super::drop`] implements
//! DROP.

pub mod domain;
pub mod event_trigger;
pub(crate) mod extension;
mod schema;
pub mod sequence;
pub mod stored_type;
mod trial;

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Table, analyzer_catalog,
    descriptor::{PUBLIC_SCHEMA, TEMPORARY},
    error::{Severity, SqlError, SqlResult, SqlState},
};
use gateway::Gateway;
use pg::{DefinitionOutcome, ObjectKind, binding::BoundObject};
use table::write::expression_indexes;

use super::{PendingDdl, comment, expressions::Dependents};
use crate::{access::authorize, index::operator_class};

/// Returns the catalog in which the analyser resolves the names of a statement that creates or changes objects. It
/// includes the temporary schemas.
pub(crate) fn analyzer_catalog_for(
    parsed: &pg::ParsedStatement,
    session_snapshot: &pg::SessionSnapshot,
    catalog: &CatalogSnapshot,
) -> SqlResult<pg::AnalyzerCatalog> {
    let names = match parsed.stands_alone() {
        _ if parsed.creates_unnamed_statistics() => analyzer_catalog::for_unnamed_statistics(parsed.text(), catalog)?,
        _ if parsed.alters_operator() => analyzer_catalog::for_operator_change(parsed.text(), catalog)?,
        true => analyzer_catalog::for_definition(parsed.text(), catalog)?,
        false => analyzer_catalog::for_change(parsed, catalog)?,
    };
    with_temp_schema(names, session_snapshot)
}

fn with_temp_schema(
    names: Arc<pg::AnalyzerCatalog>,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<pg::AnalyzerCatalog> {
    let mut names = Arc::unwrap_or_clone(names);
    for temporary in session_snapshot.schemas.iter().filter(|schema| schema.starts_with(TEMPORARY)) {
        names.add_schema(temporary)?;
    }
    Ok(names)
}

/// Parses a text with one statement. Fails with 42601 for a syntax error.
pub(crate) fn parse_statement(sql: &str) -> SqlResult<pg::ParsedStatement> {
    let parsed = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?.pop();
    parsed.ok_or_else(|| SqlError::syntax("syntax error at end of input"))
}

/// Returns the object and the text of COMMENT ON LARGE OBJECT; `None` for any other statement.
pub fn large_object_comment(sql: &str) -> Option<(pg::access::ObjectName, String)> {
    parse_statement(sql).ok()?.large_object_comment()
}

/// Runs DDL for a view, type, function, trigger, schema or comment, adding its catalog changes to `pending`. Returns
/// notices for the client.
pub async fn define(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    sql: &str,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    let is_schema = |name: &str| {
        pending.catalog.has_schema(name) && !pending.catalog.has_relation(&session_snapshot.database, name)
    };
    let local = pg::qualifiers::without_database(sql, &session_snapshot.database, is_schema);
    let parsed = parse_statement(local.as_deref().unwrap_or(sql))?;
    if let Some(statement) = pg::extensions::Statement::of(&parsed)? {
        return extension::run(gateway, pending, statement, session_snapshot).await;
    }
    if let Some(statement) = pg::OperatorClassStatement::of(&parsed) {
        return operator_class::run(gateway, pending, &parsed, statement, session_snapshot).await.map(|_| Vec::new());
    }
    let id = gateway.new_ids(1).await?;
    if let Some((commented, text)) = parsed.comment()
        && let Some(found) = comment::find(&pending.catalog, &commented)?
    {
        return comment::put(pending, id, found, text).map(|()| Vec::new());
    }
    let mut names = analyzer_catalog_for(&parsed, session_snapshot, &pending.catalog)?;
    let before = names.clone();
    let defined = names.define(&parsed, id, session_snapshot).map_err(|error| SqlError::located(error, sql))?;
    if !defined.dropped.is_empty() {
        return Err(SqlError::unsupported("CASCADE in ALTER"));
    }
    // CREATE TYPE … AS RANGE also creates a multirange type, whose name is not in the statement's text. Check that name
    // for collisions too.
    let new_type = defined.made.iter().filter(|created| created.kind == ObjectKind::Type);
    for other in new_type.flat_map(|created| &created.others) {
        let statement_text = format!("{} {}", parsed.text(), pg::quoted(other));
        with_temp_schema(analyzer_catalog::for_definition(&statement_text, &pending.catalog)?, session_snapshot)?
            .define(&parsed, id, session_snapshot)?;
    }
    check_persistence(&pending.catalog, &defined)?;
    check_transition_table(&pending.catalog, &parsed)?;
    if let Some(created) = defined.made.as_ref().filter(|created| created.kind == ObjectKind::Statistics) {
        crate::table::statistics::check_keys(&pending.catalog, &names, id, created.tables.iter().copied())?;
    }
    authorize::definition(&pending.catalog, &defined, id, &names)?;
    for view in defined.changed.iter().chain([&id]) {
        names.check_view_collations(*view, &before, session_snapshot)?;
    }
    if let Some((schema, name)) = renamed_schema(&pending.catalog, &defined, &names) {
        return schema::rename(pending, &schema, &name).map(|()| Vec::new());
    }
    match defined.made.clone() {
        Some(created) if created.kind == ObjectKind::Schema && created.name == PUBLIC_SCHEMA => {
            restore_public_schema(pending)
        }
        // The analyser's catalog always has the schema `public`.
        Some(created) if created.schema == PUBLIC_SCHEMA && !pending.catalog.has_schema(PUBLIC_SCHEMA) => {
            return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, "schema \"public\" does not exist"));
        }
        // Store only the new object's CREATE statement. Loading the object replays that statement, which also repeats
        // its side effects on other objects, such as renaming an array type.
        Some(created) => {
            let empty = ObjectDescriptor::new(id, created, Vec::new(), session_snapshot.schemas.clone());
            let (new, bound) = append_statement(empty, parsed.text(), session_snapshot, [&before, &names])?;
            pending.put_object(new);
            bound.iter().try_for_each(|bound| pending.catalog.check_bound(id, bound))?;
        }
        None => change_objects(pending, &defined.changed, &parsed, session_snapshot, [&before, &names])?,
    }
    check_rebuildable(&pending.catalog, defined.changed.iter().copied().chain([id]))?;
    let mut written = defined.changed.iter().filter(|_| parsed.replaces()).chain([&id]);
    written.try_for_each(|id| trial::check_supported(&pending.catalog, *id, &names, session_snapshot))?;
    let located = |message: pg::Error| match message.position().and_then(|at| sql.get(..at)) {
        Some(before) => notice(message).with_position(before.chars().count() as u32 + 1),
        None => notice(message),
    };
    Ok(defined.notices.into_iter().map(located).filter(|notice| !notice.message.is_empty()).collect())
}

/// Fails with 0A000 for a row-level trigger with a transition table on an inheritance child.
fn check_transition_table(catalog: &CatalogSnapshot, parsed: &pg::ParsedStatement) -> SqlResult<()> {
    let name = parsed.triggered_table().filter(|_| parsed.has_row_transition_table());
    let table = name.and_then(|(schema, name)| catalog.resolve(schema.as_deref(), &name).ok());
    let message = "ROW triggers with transition tables are not supported on inheritance children";
    match table.is_some_and(|table| !table.family.parents.is_empty()) {
        true => Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)),
        false => Ok(()),
    }
}

/// Fails if an object cannot be rebuilt from its stored SQL, which would break every statement that names it.
fn check_rebuildable(catalog: &CatalogSnapshot, ids: impl Iterator<Item = u32>) -> SqlResult<()> {
    ids.filter_map(|id| catalog.object(id)).try_for_each(|object| analyzer_catalog::about(object.id, catalog).map(drop))
}

/// Recreates the built-in schema `public` by removing the marker that it was dropped.
fn restore_public_schema(pending: &mut PendingDdl) {
    let dropped_ids: Vec<u32> =
        pending.catalog.objects().filter(|object| object.is_gone()).map(|object| object.id).collect();
    dropped_ids.into_iter().for_each(|dropped_id| pending.drop_object(dropped_id));
}

/// Appends a statement to the SQL statements that define an object. `names` are the analyser's catalogs before and
/// after the statement.
fn append_statement(
    object: ObjectDescriptor,
    text: &str,
    session_snapshot: &pg::SessionSnapshot,
    names: [&pg::AnalyzerCatalog; 2],
) -> SqlResult<(Object, Option<BoundObject>)> {
    if object.is_bindable() {
        let bound = object.bind(Some((text, session_snapshot)), names)?;
        return Ok((Arc::new(object.with_bound(&bound)), Some(bound)));
    }
    let now = names[1].object(object.id).ok_or_else(|| SqlError::internal("a changed object has gone"))?;
    let statements = match object.kind {
        ObjectKind::Collation => names[1].collation_statements(object.id),
        ObjectKind::Operator => names[1].operators_of(object.id)?,
        ObjectKind::OperatorClass => return Err(SqlError::unsupported("a change of an extension's operator class")),
        _ => [&object.statements[..], &[text.to_owned()]].concat(),
    };
    let remade = Arc::unwrap_or_clone(object.remade(now, statements));
    Ok((Arc::new(ObjectDescriptor { version: object.version, ..remade }), None))
}

/// Stores the objects that a statement has changed, and rewrites the definitions that refer to them.
fn change_objects(
    pending: &mut PendingDdl,
    changed: &[u32],
    parsed: &pg::ParsedStatement,
    session_snapshot: &pg::SessionSnapshot,
    names: [&pg::AnalyzerCatalog; 2],
) -> SqlResult<()> {
    let (catalog, mut objects, mut bindings) = (Arc::clone(&pending.catalog), Vec::new(), Vec::new());
    for old in changed.iter().filter(|id| names[1].object(**id).is_some()).filter_map(|id| catalog.object(*id)) {
        let mut next = ObjectDescriptor { version: old.version + 1, ..ObjectDescriptor::clone(old) };
        if parsed.replaces() {
            (next.statements, next.path) = (Vec::new(), session_snapshot.schemas.clone());
        } else if parsed.renames() && old.is_bindable() && names[0].domain_base(old.id).is_some() {
            // A constraint without a name in the stored statement would be named for the domain's new name.
            next.statements = names[0].restated(old.id, &old.statements, names[0])?;
        }
        let (new, bound) = append_statement(next, parsed.text(), session_snapshot, names)?;
        objects.push(new);
        bindings.extend(bound.map(|bound| (old.id, bound)));
    }
    let mut trial = CatalogSnapshot::clone(&catalog);
    objects.iter().for_each(|new| trial.put_object(Arc::clone(new)));
    check_apart(&trial, changed)?;
    let has_new_names = |id: &u32| {
        parsed.renames()
            || names[0].attributes(*id) != names[1].attributes(*id)
            || names[0].columns_of_view(*id) != names[1].columns_of_view(*id)
    };
    let mut dependents =
        Dependents::of(&catalog, analyzer_catalog::with_users(changed.iter().copied().filter(has_new_names), &catalog));
    dependents.objects.retain(|id| !changed.contains(id));
    dependents.follow(pending, objects, names)?;
    if let Some(added) = parsed.added_label() {
        // The labels of a type that this transaction has created are usable at once, as a rollback drops the type too.
        let older = changed.iter().filter(|id| !pending.created_objects.contains(*id));
        let labels = older.filter_map(|id| pg::types::labels(*id)).flat_map(|(_, labels)| labels);
        labels
            .filter(|label| label.label == added)
            .for_each(|label| catalog::user_types::add_uncommitted_label(label.oid));
    }
    bindings.iter().try_for_each(|(id, bound)| pending.catalog.check_bound(*id, bound))
}

/// If the statement has renamed a schema, returns that schema and its new name.
fn renamed_schema(
    catalog: &CatalogSnapshot,
    defined: &DefinitionOutcome,
    names: &pg::AnalyzerCatalog,
) -> Option<(Object, String)> {
    let schemas =
        defined.changed.iter().filter_map(|id| catalog.object(*id)).filter(|old| old.kind == ObjectKind::Schema);
    schemas.filter_map(|old| Some((Arc::clone(old), names.object(old.id)?.name))).find(|(old, now)| old.name != *now)
}

/// Fails if an object depends on itself, because it could not be rebuilt from its stored SQL: 42P16 for a type, 0A000
/// otherwise.
pub fn check_apart(catalog: &CatalogSnapshot, changed: &[u32]) -> SqlResult<()> {
    for object in changed.iter().filter_map(|id| catalog.object(*id)) {
        let (mut next, mut seen) = (object.objects.clone(), BTreeSet::new());
        while let Some(id) = next.pop() {
            if id == object.id {
                let name = &object.name;
                return Err(match object.kind {
                    ObjectKind::Type => {
                        let message = format!("composite type {name} cannot be made a member of itself");
                        SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message)
                    }
                    _ => SqlError::unsupported(format!("{name}, which is made of itself,")),
                });
            }
            if seen.insert(id) {
                next.extend(catalog.object(id).into_iter().flat_map(|used| &used.objects));
            }
        }
    }
    Ok(())
}

pub(crate) fn notice(error: pg::Error) -> SqlError {
    let severity = if error.is_notice() { Severity::Notice } else { Severity::Warning };
    let (detail, hint) = (error.detail().map(ToOwned::to_owned), error.hint().map(ToOwned::to_owned));
    let sql_error = SqlError::from(error);
    let mut notice = SqlError::notice(severity, sql_error.sqlstate, sql_error.message.clone());
    if let Some(detail) = detail {
        notice = notice.with_detail(detail);
    }
    match hint {
        Some(hint) => notice.with_hint(hint),
        None => notice,
    }
}

/// Checks that the tables and objects affected by a DDL statement can still be loaded from their stored SQL
/// definitions. Otherwise later statements that use them would fail.
pub fn check_changed(before: &CatalogSnapshot, pending: &PendingDdl) -> SqlResult<()> {
    let (catalog, changes) = (&pending.catalog, &pending.changes);
    let renamed = changes
        .put_sequences
        .iter()
        .filter(|new| before.sequence(new.id).is_some_and(|old| (&old.schema, &old.name) != (&new.schema, &new.name)));
    let mut changed = BTreeSet::from_iter(renamed.map(|sequence| sequence.id));
    changed.extend(
        changes
            .put_objects
            .iter()
            .filter(|new| before.object(new.id).is_some_and(|old| old != *new))
            .map(|object| object.id),
    );
    pending.tables_since(before).try_for_each(|table| crate::table::collation::check(catalog, table))?;
    pending.tables_since(before).try_for_each(|table| crate::table::ttl::check(catalog, table))?;
    let is_other =
        |new: &&Table| before.by_id(new.id).is_none_or(|old| (&old.name, &old.columns) != (&new.name, &new.columns));
    for table in pending.tables_since(before).filter(is_other) {
        changed.insert(table.id);
        expression_indexes::of(table).iter().try_for_each(|index| index.check())?;
        // A default that the analyser rejects, such as a set-returning call, would break every use of the table.
        let has_call = |text: &String| text.contains('(');
        if table.columns.iter().any(|column| column.generated.is_some())
            || table.columns.iter().any(|column| column.sequence.is_none() && column.default.iter().any(has_call))
            || table.family.callable.has_session_expression()
            || !table.family.callable.is_empty()
        {
            analyzer_catalog::of_table(table, catalog)?;
        }
    }
    let says_more =
        |new: &&Table| before.by_id(new.id).is_some_and(|old| new.expressions().count() > old.expressions().count());
    for table in pending.tables_since(before).filter(says_more) {
        if !table.family.callable.is_empty() {
            analyzer_catalog::around(table, catalog)?;
        }
    }
    // Include dependents up to two levels deep. For example, a view may call a function that returns the row type of a
    // changed table.
    for _ in 0..2 {
        let users = changed.iter().flat_map(|id| catalog.users_of(*id));
        changed.extend(Vec::from_iter(users.map(|object| object.id)));
    }
    let objects: Vec<&Object> =
        changed.iter().filter_map(|id| catalog.object(*id)).filter(|object| object.kind != ObjectKind::Note).collect();
    if objects.is_empty() || analyzer_catalog::groups(objects.iter().map(|object| object.id), catalog).is_ok() {
        return Ok(());
    }
    objects.into_iter().try_for_each(|object| {
        analyzer_catalog::about(object.id, catalog).map(drop).map_err(|error| {
            SqlError::unsupported(format!("such a change of what {} is made of", object.name))
                .with_detail(error.message.clone())
                .with_hint("Drop the object, and create it again afterwards.")
        })
    })
}

/// After a table was renamed or its columns changed, updates the definitions that refer to it: its own expressions and
/// its dependent objects. `SELECT *` in a view still means only the columns that existed before.
pub fn follow(pending: &mut PendingDdl, before: &Table) -> SqlResult<()> {
    let Some(now) = pending.catalog.by_id(before.id).cloned() else { return Ok(()) };
    let columns = |table: &Table| table.visible().map(|(_, column)| column.name.clone()).collect::<Vec<_>>();
    let altered = altered_names(before, &now);
    if (&now.schema, &now.name) == (&before.schema, &before.name)
        && columns(&now) == columns(before)
        && altered.constraints.is_empty()
    {
        return Ok(());
    }
    let mut earlier = CatalogSnapshot::clone(&pending.catalog);
    earlier.put(Arc::clone(before));
    let mut dependents = Dependents::of(&earlier, [before.id]);
    dependents.tables.extend(before.expressions().next().map(|_| before.id));
    if now.columns.len() > before.columns.len() {
        dependents.tables.clear();
    }
    if dependents.objects.is_empty() && dependents.tables.is_empty() {
        return Ok(());
    }
    let was = analyzer_catalog::with_dependents(before.id, &earlier)?;
    dependents.follow(pending, Vec::new(), [&was, &was.altered(&altered)?])
}

/// Compares two versions of a table. Returns the new names of the table, its columns and its key constraints.
fn altered_names(before: &Table, now: &Table) -> pg::AlteredNames {
    let name_now = |id: u32| now.visible().find(|(_, column)| column.id == id).map(|(_, column)| column.name.clone());
    let added = now.visible().filter(|(_, new)| new.id >= before.next_column_id);
    let indexes = before
        .indexes
        .iter()
        .filter(|old| old.constraint)
        .filter_map(|old| Some((old.name.clone(), now.indexes.iter().find(|new| new.id == old.id)?.name.clone())));
    let indexes = indexes.chain(before.exclusions().filter_map(|(old, _)| {
        Some((old.name.clone(), now.exclusions().find(|(new, _)| new.id == old.id)?.0.name.clone()))
    }));
    let constraints = indexes.chain(before.primary_key.clone().zip(now.primary_key.clone()));
    pg::AlteredNames {
        table: before.id,
        name: (now.schema.clone(), now.name.clone()),
        columns: before.visible().map(|(_, column)| name_now(column.id)).collect(),
        added: added.map(|(_, new)| new.name.clone()).collect(),
        constraints: constraints.filter(|(old, new)| old != new).collect(),
    }
}

/// After DROP COLUMN on `tables`, updates the objects that depend on them. An alias list such as `FROM t AS x(a, b, c)`
/// is positional, so it must lose the alias of a dropped column.
pub fn follow_dropped_columns(
    before: &CatalogSnapshot,
    pending: &mut PendingDdl,
    tables: BTreeSet<u32>,
) -> SqlResult<()> {
    let now = Arc::clone(&pending.catalog);
    for old in Dependents::of(&now, tables.iter().copied()).objects.into_iter().filter_map(|id| now.object(id)) {
        let was = analyzer_catalog::about(old.id, before)?;
        let mut is = pg::AnalyzerCatalog::clone(&was);
        for id in old.tables.iter().filter(|id| tables.contains(*id)) {
            if let Some((wide, narrow)) = before.by_id(*id).zip(now.by_id(*id)) {
                is = is.altered(&altered_names(wide, narrow))?;
            }
        }
        let new = old.with_bound(&old.bind(None, [&*was, &is])?);
        if new.statements != old.statements {
            pending.put_object(Arc::new(ObjectDescriptor { version: old.version + 1, ..new }));
        }
    }
    check_same_columns(before, &pending.catalog, tables)
}

/// Fails with 0A000 if a view would read different columns after DROP COLUMN. That can happen with an alias list such
/// as `FROM t AS x(a, b)`, which refers to columns by position.
fn check_same_columns(before: &CatalogSnapshot, now: &CatalogSnapshot, tables: BTreeSet<u32>) -> SqlResult<()> {
    let views = tables.iter().flat_map(|id| now.users_of(*id));
    let views = views.filter(|user| matches!(user.kind, ObjectKind::View | ObjectKind::Query));
    let ids = Vec::from_iter(views.map(|view| view.id));
    let [old, new] = [before, now].map(|catalog| catalog::dependency::of(catalog, ids.iter().copied()));
    let Some(lost) = old.iter().find(|row| !new.contains(row)) else { return Ok(()) };
    let name = match before.entity(lost.dependent) {
        Some(catalog::Entity::Object(view)) => view.name.clone(),
        _ => before.described(lost.dependent),
    };
    Err(SqlError::unsupported(format!("a change of the columns that a list of aliases in {name} counts"))
        .with_hint("Drop the view, and create it again afterwards."))
}

/// Fails with 0A000 if a permanent object with a generated definition belongs to a temporary table.
fn check_persistence(catalog: &CatalogSnapshot, defined: &DefinitionOutcome) -> SqlResult<()> {
    let is_temporary = |id: &u32| catalog.by_id(*id).is_some_and(|table| table.schema.starts_with(TEMPORARY));
    let generated = defined.made.as_ref().filter(|created| created.kind.has_generated_definition());
    if generated
        .is_some_and(|created| created.tables.iter().any(is_temporary) && !created.schema.starts_with(TEMPORARY))
    {
        return Err(SqlError::unsupported("a permanent object that belongs to a temporary table"));
    }
    Ok(())
}
