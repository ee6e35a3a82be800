//! DDL for views, types, functions, triggers, schemas and comments. [`super::drop`] implements DROP.
//!
//! ```text
//!   statement ── define::run ──▶ Definitions ── privileges ── define::store ──▶ descriptors ──▶ dependents follow
//! ```
//!
//! The analyser computes the new and the changed definitions. The catalog stores each as the statements that create it.

mod dependents;
pub mod domain;
pub mod event_trigger;
pub mod extension;
pub mod extension_members;
mod reference_systems;
pub(crate) mod relation;
pub(crate) mod schema;
pub mod script_extension;
pub mod sequence;
pub mod stored_type;
pub(crate) mod support;
mod text_cast;
mod unaccent;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use analyzer::define::{self, Stored};
use catalog::{
    Address, CatalogSnapshot, Object, ObjectDescriptor,
    descriptor::TEMPORARY,
    error::{Severity, SqlError, SqlResult},
    snapshot::schemas::INITIAL_SCHEMA_ID,
};
use gateway::Gateway;
use pg::{
    ObjectKind, ParsedStatement, SessionSnapshot,
    ast::{Node, ObjectType},
    catalog::{Catalog, Definition, Function, MemoryCatalog, PG_OPERATOR, PartOids, Relation, Schema, with_current},
    oids,
};

pub use self::dependents::{check_changed, follow};
use crate::{PendingDdl, access::authorize, comment, expressions::Dependents, index::operator_class};

/// Parses a text with one statement. Fails with 42601 for a syntax error.
pub fn parse_statement(sql: &str) -> SqlResult<pg::ParsedStatement> {
    let parsed = pg::parse(sql).map_err(|error| SqlError::located(error, sql))?.pop();
    parsed.ok_or_else(|| SqlError::syntax("syntax error at end of input"))
}

/// Returns the object and the text of COMMENT ON LARGE OBJECT; `None` for any other statement.
pub fn large_object_comment(sql: &str) -> Option<(analyzer::ddl::access::ObjectName, String)> {
    analyzer::ddl::access::ObjectName::of_large_object_comment(&parse_statement(sql).ok()?)
}

/// Parses a generated statement and [runs](run) it.
pub(crate) async fn define(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    sql: &str,
    session_snapshot: &SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    run(gateway, pending, &parse_statement(sql)?, session_snapshot).await
}

/// Runs DDL for a view, type, function, trigger, schema or comment, adding its catalog changes to `pending`. Returns
/// notices for the client.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    parsed: &ParsedStatement,
    session_snapshot: &SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    if let Some(statement) = pg::extensions::Statement::of(parsed)? {
        return extension::run(gateway, pending, statement, session_snapshot).await;
    }
    if let Node::AlterExtensionContentsStmt(alter) = parsed.node() {
        return extension_members::alter(pending, alter, session_snapshot).map(|()| Vec::new());
    }

    operator_class::authorize(&pending.catalog, parsed.node())?;
    // An operator class may come with a new family.
    let id =
        gateway.new_oids(&pending.catalog, 1 + u32::from(matches!(parsed.node(), Node::CreateOpClassStmt(_)))).await?;
    if let Some((commented, text)) = analyzer::ddl::comment::CommentTarget::of(parsed)
        && let Some(target) = comment::find(&pending.catalog, &commented)?
    {
        return comment::put(pending, id, target, text).map(|()| Vec::new());
    }
    if let Some((target, text)) = comment::find_row_type(&pending.catalog, parsed, session_snapshot) {
        return comment::put(pending, id, target, text).map(|()| Vec::new());
    }
    if let Node::RenameStmt(rename) = parsed.node()
        && rename.renameType == ObjectType::OBJECT_SCHEMA
        && rename.subname.as_deref() == pending.catalog.initial_schema()
    {
        return schema::rename_initial(pending, id, rename.newname.as_deref().unwrap_or_default()).map(|()| Vec::new());
    }
    apply(gateway, pending, parsed, id, session_snapshot).await
}

/// Returns a catalog in which `definitions` take the place of those in `base`.
pub(crate) fn overlay<'a>(
    base: &Arc<dyn Catalog>,
    definitions: impl IntoIterator<Item = &'a Definition>,
) -> Arc<dyn Catalog> {
    let add = |catalog: MemoryCatalog, definition: &Definition| catalog.with(definition.clone());
    Arc::new(definitions.into_iter().fold(MemoryCatalog::over(Arc::clone(base)), add))
}

/// Runs a CREATE, ALTER or COMMENT of the analyser. A new object gets the id `id`. Returns the notices.
pub(crate) async fn apply(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    parsed: &ParsedStatement,
    id: u32,
    session: &SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    let before = Arc::clone(&pending.catalog);
    let old = pending.catalog.shared();
    let sql = parsed.source().0;
    let outcome = with_current(&old, || define::run(&old, session, parsed, id));
    let define::Outcome { definitions, mut notices, existing } =
        outcome.map_err(|error| SqlError::located(error, sql))?;
    if let Some((oid, name)) = existing {
        extension_members::check_member(pending, oid, &name)?;
    }

    let new = overlay(&old, &definitions);
    let mut objects = Vec::new();
    for definition in &definitions {
        if let Some(function) = definition.first::<Function>().filter(|function| function.language == oids::PLPGSQL)
            && matches!(parsed.node(), Node::CreateFunctionStmt(_))
        {
            let warnings = executor::routine::validate(function, sql, &new, session);
            notices.extend(warnings.map_err(|error| SqlError::located(error, sql))?);
        }

        let mut stored = stored_form(definition, if parsed.renames() { &old } else { &new }, &new)?;
        authorize::definition(&before, definition, &stored.object)?;
        // A CREATE changes an existing function, aggregate or view only with OR REPLACE.
        if matches!(parsed.node(), Node::CreateFunctionStmt(_) | Node::DefineStmt(_) | Node::ViewStmt(_))
            && let Some(replaced) = before.object(definition.id)
            && matches!(replaced.kind, ObjectKind::Function | ObjectKind::View)
        {
            extension_members::check_member(pending, replaced.id, &replaced.name)?;
        }
        draw_oids(gateway, &before, &mut stored.object.parts).await?;
        objects.push(match before.object(definition.id) {
            Some(object) => altered(&before, object, stored, parsed, session)?,
            None => {
                text_cast::check_unused(&before, definition)?;
                created(&before, definition.id, stored, session)?
            }
        });
    }

    match (&objects[..], definitions.first().and_then(Definition::first::<Schema>)) {
        ([object], Some(_)) if let Some(old) = before.object(object.id).filter(|_| parsed.renames()) => {
            schema::rename(pending, &old.name, object, &new)?;
        }
        _ => {
            pending.put_objects(objects);
            settle(pending, &before, &definitions, parsed, session)?;
        }
    }

    let located = |message: pg::Error| match message.position().and_then(|at| sql.get(..at)) {
        Some(before) => notice(message).with_position(before.chars().count() as u32 + 1),
        None => notice(message),
    };
    Ok(notices.into_iter().map(located).collect())
}

/// Replaces the provisional oids of an object's parts with real ones.
async fn draw_oids(gateway: &Gateway, catalog: &CatalogSnapshot, parts: &mut PartOids) -> SqlResult<()> {
    let count = parts.oids_needed();
    if count > 0 {
        parts.assign(gateway.new_oids(catalog, count).await?);
    }
    Ok(())
}

/// Generates the statements of a definition. Its expressions are analysed in `old`, and written with the names of `new`.
fn stored_form(definition: &Definition, old: &Arc<dyn Catalog>, new: &Arc<dyn Catalog>) -> SqlResult<Stored> {
    Ok(with_current(old, || define::store(definition, old, new)).map_err(|error| error.with_position(None))?)
}

/// Returns the descriptor of a new object. Fails with 0A000 if a permanent one belongs to a temporary table.
fn created(catalog: &CatalogSnapshot, id: u32, stored: Stored, session: &SessionSnapshot) -> SqlResult<Object> {
    let object = ObjectDescriptor::new(id, stored.object, stored.statements, session.schemas.clone());
    let is_temporary = |id: &u32| catalog.by_id(*id).is_some_and(|table| table.is_temporary());
    if object.kind.has_generated_definition()
        && object.tables.iter().any(is_temporary)
        && !object.schema.starts_with(TEMPORARY)
    {
        return Err(SqlError::unsupported("a permanent object that belongs to a temporary table"));
    }
    Ok(Arc::new(object))
}

/// Returns the next version of a descriptor, with generated statements.
fn restated(object: &ObjectDescriptor, stored: Stored) -> ObjectDescriptor {
    Arc::unwrap_or_clone(object.remade(stored.object, stored.statements))
}

/// Stores a changed definition of an object whose expressions keep their meaning.
pub(crate) fn store(pending: &mut PendingDdl, definition: &Definition) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let old = pending.catalog.shared();
    let Some(object) = before.object(definition.id) else { return Ok(()) };
    let mut stored = stored_form(definition, &old, &overlay(&old, [definition]))?;
    stored.object.kind = object.kind;
    pending.put_object(Arc::new(restated(object, stored)));
    Ok(())
}

/// Returns the descriptor of an object that a statement has changed.
fn altered(
    catalog: &CatalogSnapshot,
    object: &ObjectDescriptor,
    stored: Stored,
    parsed: &ParsedStatement,
    session: &SessionSnapshot,
) -> SqlResult<Object> {
    let mut new = restated(object, stored);
    if parsed.replaces() {
        extension::check_replaceable(catalog, object)?;
        new.path.clone_from(&session.schemas);
    } else if object.extension.is_some() {
        extension::alter_member(catalog, object, &mut new, parsed)?;
    }
    Ok(Arc::new(new))
}

/// Returns the name, number and type of each column of a view or a composite type.
fn columns(definition: &Definition) -> Vec<(&str, i16, u32, i32)> {
    let columns = definition.all::<Relation>().flat_map(|relation| &relation.columns);
    columns.map(|column| (column.name.as_str(), column.number, column.ty, column.typmod)).collect()
}

/// Checks the definitions that a statement has just stored, and makes the definitions that refer to them follow.
fn settle(
    pending: &mut PendingDdl,
    before: &Arc<CatalogSnapshot>,
    definitions: &[Definition],
    parsed: &ParsedStatement,
    session: &SessionSnapshot,
) -> SqlResult<()> {
    let mut reshaped = Vec::new();
    for definition in definitions.iter().filter(|definition| before.object(definition.id).is_some()) {
        let id = definition.id;
        check_apart(&pending.catalog, id)?;
        // Nothing can follow from an unreadable definition that the statement replaces.
        let Ok(old) = before.definition_of(id) else { continue };
        stored_type::check_attributes(before, &old, definition, parsed)?;

        if parsed.renames() || columns(&old) != columns(definition) {
            reshaped.push(id);
        }
        // The labels of a type that this transaction has created are usable at once, as a rollback drops the type too.
        if !pending.has_created(id) {
            let labels = |catalog: &CatalogSnapshot| {
                let labels = catalog.object(id).into_iter().flat_map(|object| object.parts.labels());
                BTreeSet::from_iter(labels.map(|(_, oid)| oid))
            };
            for oid in labels(&pending.catalog).difference(&labels(before)) {
                catalog::user_types::add_uncommitted_label(*oid);
            }
        }
    }

    // A constant of another type, such as a row, may hold a label or the attributes of a changed type.
    Dependents::of(before, catalog::dependency::with_users(reshaped, before)).follow(pending, before)?;
    for definition in definitions {
        // An object that cannot be loaded from its statements would break every statement that names it.
        pending.catalog.definition_of(definition.id)?;
        relation::settle(pending, definition, parsed.replaces())?;
        let is_written = before.object(definition.id).is_none()
            || parsed.replaces()
            || matches!(parsed.node(), Node::AlterDomainStmt(_));
        if is_written {
            support::check(&pending.catalog, definition, session)?;
            let object = pending.catalog.object(definition.id).cloned();
            pending.require(object.iter().flat_map(|object| object.referenced_ids()));
            // An object does not record whether it names the initial schema.
            pending.require(object.filter(|object| object.is_bindable()).map(|_| INITIAL_SCHEMA_ID));
        }
    }

    let is_class = |id: &u32| pending.catalog.object(*id).is_some_and(|object| object.kind.is_class_or_family());
    operator_class::check_partition_keys(
        &pending.catalog,
        definitions.iter().map(|definition| definition.id).filter(is_class),
    )
}

/// Removes attributes of composite types, constraints of domains, members of operator families, and operators. A
/// removed operator is also cleared from the COMMUTATOR and NEGATOR of others. Returns the ids of the changed objects.
pub(crate) fn remove_parts(
    pending: &mut PendingDdl,
    parts: &[Address],
    is_dropped: impl Fn(u32) -> bool,
) -> SqlResult<Vec<u32>> {
    let before = Arc::clone(&pending.catalog);
    let old = pending.catalog.shared();
    let mut changed = BTreeMap::new();
    for part in parts {
        let now = overlay(&old, changed.values());
        let definitions = match part.class {
            PG_OPERATOR => define::without_operator(&now, part.oid),
            _ => Vec::from_iter(now.definition(part.oid).map(|definition| define::without_part(&definition, *part))),
        };
        changed.extend(definitions.into_iter().map(|definition| (definition.id, definition)));
    }

    for definition in changed.values() {
        match before.object(definition.id).filter(|object| object.extension.is_none()) {
            Some(object) if definition.rows.is_empty() => pending.drop_object(object.id),
            Some(object) if object.kind == ObjectKind::Operator || !is_dropped(object.id) => {
                pending.put_object(Arc::new(restated(object, stored_form(definition, &old, &old)?)));
            }
            _ => {}
        }
    }
    Ok(changed.into_keys().collect())
}

/// Fails with 0A000 if an object depends on itself, because it could not be created again from its statements.
fn check_apart(catalog: &CatalogSnapshot, id: u32) -> SqlResult<()> {
    let Some(object) = catalog.object(id) else { return Ok(()) };
    if catalog.depends_on(id, id) {
        return Err(SqlError::unsupported(format!("{}, which is made of itself,", object.name)));
    }
    Ok(())
}

pub(crate) fn notice(error: pg::Error) -> SqlError {
    let severity = if error.is_notice() { Severity::Notice } else { Severity::Warning };
    let detail = error.detail().map(ToOwned::to_owned);
    let hint = error.hint().map(ToOwned::to_owned);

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
