//! Comments on tables, their parts, sequences and the schema `public`. Other objects keep a comment among their statements.
//!
//! Each comment is an object of the kind `Note`. The note names its subject by oids, so a new name changes nothing.

use std::sync::Arc;

use pg::{ObjectKind, comment::Commented};

use super::{Pending, alter::place_of};
use crate::{
    access::{Class, Securable},
    catalog::{CatalogSnapshot, Object, ObjectDescriptor, TableDescriptor, descriptor::PUBLIC_SCHEMA},
    error::{SqlError, SqlResult, SqlState},
    query::catalog::{
        made::{Description, Subject},
        objects::PG_NAMESPACE_OID,
        oids,
    },
};

/// The subject of a comment, and the object whose owner may comment. `None` for a subject that has no notes.
pub fn find(catalog: &CatalogSnapshot, commented: &Commented) -> SqlResult<Option<(Subject, Securable)>> {
    let (holder, class) = match commented {
        Commented::Schema(name) if name == PUBLIC_SCHEMA => {
            let subject = Subject { class: PG_NAMESPACE_OID, oid: oids::PUBLIC_NAMESPACE, column: 0 };
            return Ok(Some((subject, catalog.securable_schema(name)?)));
        }
        Commented::Schema(_) => return Ok(None),
        Commented::Relation(class, name) => (catalog.securable_relation(name)?, Some(*class)),
        Commented::Column(name, _) | Commented::Constraint(name, _) => match catalog.securable_relation(name) {
            Ok(found) if matches!(found.class, Class::Table | Class::MaterializedView) => (found, None),
            _ => return Ok(None),
        },
    };
    if let Some(class) = class.filter(|class| *class != holder.class) {
        let article = if class == Class::Index { "an" } else { "a" };
        let message = format!("\"{}\" is not {article} {}", holder.name, class.noun());
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    let id = pg::oids::id_of(holder.oid).ok_or_else(|| SqlError::unsupported("a comment on a system table"))?;
    let subject = catalog.by_id(id).map_or(Ok(Subject::relation(holder.oid)), |table| within(table, commented))?;
    Ok(Some((subject, holder)))
}

fn within(table: &TableDescriptor, commented: &Commented) -> SqlResult<Subject> {
    let whole = Subject::relation(oids::of(table.id));
    match commented {
        Commented::Column(_, name) => Ok(Subject { column: table.columns[place_of(table, name)?].id, ..whole }),
        Commented::Relation(Class::Index, (_, name)) => {
            let found = oids::indexes(table).find(|(_, known)| *known == name);
            found.map(|(oid, _)| Subject::relation(oid)).ok_or_else(|| SqlError::undefined_table(name))
        }
        Commented::Constraint(_, name) => match oids::constraints(table).find(|(_, known)| *known == name) {
            Some((oid, _)) => Ok(Subject { class: oids::PG_CONSTRAINT, oid, column: 0 }),
            None => {
                let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
                Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
            }
        },
        _ => Ok(whole),
    }
}

/// What a note says. `None` for another object.
pub fn read(catalog: &CatalogSnapshot, note: &Object) -> Option<Description> {
    match &note.others[..] {
        _ if note.kind != ObjectKind::Note => None,
        [class, oid, column, text] => {
            let subject = Subject { class: class.parse().ok()?, oid: oid.parse().ok()?, column: column.parse().ok()? };
            Some(Description { subject, text: text.clone() })
        }
        // Older builds kept the statement.
        _ => {
            let (commented, text) = pg::parse(note.statements.last()?).ok()?.pop()?.comment()?;
            let id = *note.tables.first()?;
            let subject =
                catalog.by_id(id).map_or(Ok(Subject::relation(oids::of(id))), |table| within(table, &commented));
            Some(Description { subject: subject.ok()?, text })
        }
    }
}

/// Keeps a comment under the new id `id`, in the place of the comment before. 42501 unless the user owns the holder.
pub fn put(pending: &mut Pending, id: u32, (subject, holder): (Subject, Securable), text: String) -> SqlResult<()> {
    let (catalog, relation) = (Arc::clone(&pending.catalog), pg::oids::id_of(holder.oid));
    catalog.check_owner(&holder)?;
    let is_older = |note: &&Object| read(&catalog, note).is_some_and(|said| said.subject == subject);
    let older = match relation {
        Some(relation) => catalog.users_of(relation).find(is_older),
        None => catalog.of_kind(ObjectKind::Note).find(is_older),
    };
    let numbers = [subject.class, subject.oid, subject.column].map(|number| number.to_string());
    pending.put_object(Arc::new(ObjectDescriptor {
        id: older.map_or(id, |older| older.id),
        kind: ObjectKind::Note,
        schema: String::new(),
        name: numbers.join("_"),
        version: older.map_or(0, |older| older.version) + 1,
        statements: Vec::new(),
        path: Vec::new(),
        tables: Vec::from_iter(relation),
        objects: Vec::new(),
        others: numbers.into_iter().chain([text]).collect(),
        rule_of: None,
        extension: None,
    }));
    Ok(())
}

/// Drops the comments on the columns, indexes and constraints that a statement has dropped.
pub fn settle(before: &CatalogSnapshot, pending: &mut Pending) {
    let mut gone = Vec::new();
    for table in pending.tables_since(before) {
        let is_gone = |Description { subject, .. }| match subject.column {
            0 if subject.oid == oids::of(table.id) => false,
            0 => oids::indexes(table).chain(oids::constraints(table)).all(|(oid, _)| oid != subject.oid),
            id => table.columns.iter().all(|column| column.id != id),
        };
        let notes = pending.catalog.users_of(table.id).filter(|note| read(before, note).is_some_and(is_gone));
        gone.extend(notes.map(|note| note.id));
    }
    gone.into_iter().for_each(|id| pending.drop_object(id));
}
