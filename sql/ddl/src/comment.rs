//! COMMENT ON for tables (with their columns, indexes and constraints), sequences and the initial schema.
//!
//! Each such comment is a catalog object of the kind `Note`. It identifies its subject by oids, so renaming does not
//! affect it. Comments on other objects are stored with the SQL statements that define those objects.

use std::sync::Arc;

use analyzer::ddl::comment::CommentTarget;
use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor,
    access::{Class, Securable},
    error::{SqlError, SqlResult, SqlState},
    oids,
};
use pg::{Address, ObjectKind, catalog::PG_NAMESPACE};
use system::objects::user_objects::{Description, read_note, subject_in};

use super::PendingDdl;

/// Resolves the target of a COMMENT ON. Returns its address, and the relation or schema that the user must own.
///
/// Returns `None` for targets that keep the comment in their own stored definition, such as a user-created schema.
pub fn find(catalog: &CatalogSnapshot, commented: &CommentTarget) -> SqlResult<Option<(Address, Securable)>> {
    let (holder, class) = match commented {
        CommentTarget::Schema(name) if catalog.initial_schema() == Some(name.as_str()) => {
            let subject = Address { class: PG_NAMESPACE, oid: oids::PUBLIC_NAMESPACE, column: 0 };
            return Ok(Some((subject, catalog.securable_schema(name)?)));
        }
        CommentTarget::Schema(_) => return Ok(None),
        CommentTarget::Relation(class, name) => (catalog.securable_relation(name)?, Some(*class)),
        CommentTarget::Column(name, _) | CommentTarget::Constraint(name, _) => match catalog.securable_relation(name) {
            Ok(relation) if matches!(relation.class, Class::Table | Class::MaterializedView) => (relation, None),
            _ => return Ok(None),
        },
    };

    if let Some(class) = class.filter(|class| *class != holder.class) {
        let article = if class == Class::Index { "an" } else { "a" };
        let message = format!("\"{}\" is not {article} {}", holder.name, class.noun());
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    }

    if holder.is_builtin() {
        return Err(SqlError::unsupported("a comment on a system table"));
    }
    let subject =
        catalog.by_id(holder.oid).map_or(Ok(Address::relation(holder.oid)), |table| subject_in(table, commented))?;
    Ok(Some((subject, holder)))
}

/// Stores the comment on `subject`, replacing any previous one. A first comment gets the object id `id`. Fails with
/// 42501 unless the user owns `holder`, the relation or schema that `subject` belongs to.
pub fn put(pending: &mut PendingDdl, id: u32, (subject, holder): (Address, Securable), text: String) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let relation = Some(holder.oid).filter(|id| catalog.by_id(*id).is_some() || catalog.sequence(*id).is_some());
    catalog.check_owner(&holder)?;

    let numbers = [subject.class, subject.oid, subject.column].map(|number| number.to_string());
    let name = numbers.join("_");
    let is_older = |note: &&Object| read_note(note).is_some_and(|stored_comment| stored_comment.subject == subject);
    let older = match relation {
        Some(relation) => catalog.users_of(relation).find(is_older),
        None => catalog.named(ObjectKind::Note, "", &name),
    };

    pending.put_object(Arc::new(ObjectDescriptor {
        id: older.map_or(id, |older| older.id),
        kind: ObjectKind::Note,
        schema: String::new(),
        name,
        version: older.map_or(0, |older| older.version) + 1,
        statements: Vec::new(),
        path: Vec::new(),
        tables: Vec::from_iter(relation),
        objects: Vec::new(),
        others: numbers.into_iter().chain([text]).collect(),
        rule_of: None,
        properties: None,
        parts: Default::default(),
        extension: None,
    }));
    Ok(())
}

/// Drops the comments on the columns, indexes and constraints that a statement has dropped.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) {
    let mut dropped = Vec::new();
    for table in pending.tables_since(before) {
        let is_gone = |Description { subject, .. }| match subject.column {
            0 if subject.oid == table.id => false,
            0 => oids::indexes(table).chain(oids::constraints(table)).all(|(oid, _)| oid != subject.oid),
            id => table.columns.iter().all(|column| column.id != id),
        };
        let notes = pending.catalog.attached_to(table.id).filter(|note| read_note(note).is_some_and(is_gone));
        dropped.extend(notes.map(|note| note.id));
    }

    for id in dropped {
        pending.drop_object(id);
    }
}
