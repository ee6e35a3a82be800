//! COMMENT ON for tables (with their columns, indexes and other parts), sequences and the initial schema.
//!
//! Each such comment is a catalog object of the kind `Note`. It identifies its subject by oids, so renaming does not
//! affect it. Comments on other objects are stored with the SQL statements that define those objects.

use std::sync::Arc;

use analyzer::ddl::comment::CommentTarget;
use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, TableDescriptor,
    access::{Class, Securable},
    descriptor::parts::TablePart,
    error::{SqlError, SqlResult, sql_bail},
    oids,
};
use pg::{
    Address, ObjectKind, ParsedStatement, SessionSnapshot,
    ast::{Node, ObjectType},
    catalog::{Catalog, PG_CONSTRAINT, PG_NAMESPACE, PG_TRIGGER, PG_TYPE, Trigger},
};
use system::objects::user_objects::{Description, read_note, subject_in};

use super::PendingDdl;

/// Resolves the target of a COMMENT ON. Returns its address, and the relation or schema that the user must own.
///
/// Returns `None` for targets that keep the comment in their own stored definition, such as a user-created schema.
pub fn find(catalog: &CatalogSnapshot, commented: &CommentTarget) -> SqlResult<Option<(Address, Securable)>> {
    if let Some(target) = find_trigger_copy(catalog, commented) {
        return Ok(Some(target));
    }

    let (holder, class) = match commented {
        CommentTarget::Schema(name) if catalog.initial_schema() == Some(name.as_str()) => {
            let subject = Address { class: PG_NAMESPACE, oid: oids::PUBLIC_NAMESPACE, column: 0 };
            return Ok(Some((subject, catalog.securable_schema(name)?)));
        }
        CommentTarget::Schema(_) | CommentTarget::Trigger(..) => return Ok(None),
        CommentTarget::Relation(class, name) => (catalog.securable_relation(name)?, Some(*class)),
        CommentTarget::Column(name, _) | CommentTarget::Constraint(name, _) => match catalog.securable_relation(name) {
            Ok(relation) if matches!(relation.class, Class::Table | Class::MaterializedView) => (relation, None),
            _ => return Ok(None),
        },
    };

    if let Some(class) = class.filter(|class| *class != holder.class) {
        let article = if class == Class::Index { "an" } else { "a" };
        sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not {article} {}", holder.name, class.noun());
    }

    if holder.is_builtin() {
        return Err(SqlError::unsupported("a comment on a system table"));
    }
    if let CommentTarget::Constraint(_, name) = commented
        && catalog.triggers(holder.oid).iter().any(|trigger| trigger.name == *name && trigger.constraint.is_some())
    {
        return Ok(None);
    }

    let subject =
        catalog.by_id(holder.oid).map_or(Ok(Address::relation(holder.oid)), |table| subject_in(table, commented))?;
    Ok(Some((subject, holder)))
}

/// Like [`find`], if the target is a partition's copy of a trigger, or the constraint of such a copy.
fn find_trigger_copy(catalog: &CatalogSnapshot, commented: &CommentTarget) -> Option<(Address, Securable)> {
    let (CommentTarget::Trigger(relation, name) | CommentTarget::Constraint(relation, name)) = commented else {
        return None;
    };
    let holder = catalog.securable_relation(relation).ok().filter(|holder| holder.class == Class::Table)?;
    let copy = trigger_copies(catalog, catalog.by_id(holder.oid)?).into_iter().find(|copy| copy.name == *name)?;

    let subject = match commented {
        CommentTarget::Trigger(..) => Address::new(PG_TRIGGER, copy.oid),
        _ => Address::new(PG_CONSTRAINT, copy.constraint?.oid),
    };
    Some((subject, holder))
}

/// Returns a partition's copies of the triggers of its ancestors.
fn trigger_copies(catalog: &CatalogSnapshot, table: &TableDescriptor) -> Vec<Trigger> {
    let parts = table.family.parts.iter().filter(|(part, _)| matches!(part, TablePart::TriggerCopy(_)));
    parts.filter_map(|(_, oid)| catalog.trigger_with_oid(*oid)).collect()
}

/// For COMMENT ON TYPE of a table's row type or of its array type, returns the target as [`find`] does, and the text.
/// Returns `None` for any other statement, and for a name that does not resolve.
pub fn find_row_type(
    catalog: &CatalogSnapshot,
    parsed: &ParsedStatement,
    session_snapshot: &SessionSnapshot,
) -> Option<((Address, Securable), String)> {
    let Node::CommentStmt(comment) = parsed.node() else { return None };
    let name = comment.object.as_ref().filter(|_| comment.objtype == ObjectType::OBJECT_TYPE)?;
    let subject = analyzer::define::find(&catalog.shared(), session_snapshot, comment.objtype, name).ok()?;

    let holder = Securable { class: Class::Type, ..Securable::table(catalog.table_of_type(subject.oid)?) };
    Some(((subject, holder), comment.comment.as_deref().unwrap_or_default().to_owned()))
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
        version: older.map_or(0, |older| older.version) + 1,
        tables: Vec::from_iter(relation),
        others: numbers.into_iter().chain([text]).collect(),
        ..ObjectDescriptor::with_properties(older.map_or(id, |older| older.id), ObjectKind::Note, name, None)
    }));
    Ok(())
}

/// Drops the comments on the columns, indexes and other parts of tables that a statement has dropped.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) {
    let mut table_ids = Vec::new();
    for table in pending.tables_since(before) {
        table_ids.push(table.id);

        // The partitions of a detached partition lose their copies of triggers too.
        if before.by_id(table.id).is_some_and(|old| old.family.parents != table.family.parents) {
            table_ids.extend(pending.catalog.with_partitions(table.id).into_iter().map(|partition| partition.id));
        }
    }
    drop_orphans(pending, &table_ids);
}

/// Drops the comments on the copies of a dropped trigger of the table with this id.
pub(crate) fn follow_dropped_trigger(pending: &mut PendingDdl, table: u32) {
    let partitions = pending.catalog.with_partitions(table).into_iter().skip(1);
    let partition_ids = Vec::from_iter(partitions.map(|partition| partition.id));
    drop_orphans(pending, &partition_ids);
}

/// Drops the comments on parts of these tables that no longer exist.
fn drop_orphans(pending: &mut PendingDdl, table_ids: &[u32]) {
    let catalog = &pending.catalog;
    let mut dropped = Vec::new();
    for table in table_ids.iter().filter_map(|id| catalog.by_id(*id)) {
        let is_gone = |Description { subject, .. }| !exists(catalog, table, subject);
        let notes = catalog.attached_to(table.id).filter(|note| read_note(note).is_some_and(is_gone));
        dropped.extend(notes.map(|note| note.id));
    }

    for id in dropped {
        pending.drop_object(id);
    }
}

/// Returns whether `subject` is `table` or one of its present parts.
fn exists(catalog: &CatalogSnapshot, table: &TableDescriptor, subject: Address) -> bool {
    let oid = subject.oid;
    match subject.class {
        PG_TYPE => table.has_row_type(oid),
        PG_TRIGGER => catalog.trigger_with_oid(oid).is_some(),
        PG_CONSTRAINT => {
            oids::constraints(table).any(|(other, _)| other == oid) || catalog.trigger_of_constraint(oid).is_some()
        }
        _ if subject.column != 0 => table.columns.iter().any(|column| column.id == subject.column),
        _ => oid == table.id || oids::indexes(table).any(|(other, _)| other == oid),
    }
}
