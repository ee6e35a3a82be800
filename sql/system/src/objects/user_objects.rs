//! What the system tables show of user-defined objects: their typed rows, their expressions and their comments.

use std::sync::{Arc, LazyLock};

use analyzer::ddl::comment::CommentTarget;
use catalog::{
    CatalogSnapshot, Object, TableDescriptor,
    access::Class,
    error::{SqlError, SqlResult, SqlState},
    oids,
};
use pg::{
    Address, ObjectKind, Value,
    catalog::{
        Catalog, CatalogRow, Comment, PG_CONSTRAINT, PG_EXTENSION, PG_LANGUAGE, PG_NAMESPACE, PG_POLICY, PG_PROC,
        Relation, Type, extension_types,
    },
};

use crate::{builtin, row::row};

/// `pg_extension.oid` of PL/pgSQL.
pub const PLPGSQL_EXTENSION: u32 = 13_559;
/// `pg_language.oid` of PL/pgSQL.
const PLPGSQL_LANGUAGE: u32 = 13_708;
/// The comment on the schema `public` in a new database.
const PUBLIC_COMMENT: &str = "standard public schema";

/// A row of pg_description.
pub struct Description {
    /// The commented object.
    pub subject: Address,
    /// The text set by COMMENT ON.
    pub text: String,
}

/// The `pg_description` rows of PostgreSQL's built-in functions, types and other objects.
pub static BUILTIN_DESCRIPTIONS: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    let mut rows = builtin::table("pg_description").into_rows();
    let of_languages = pg::catalog::builtin::text_search().all::<Comment>();
    rows.extend(of_languages.map(|comment| row![comment.subject.oid, comment.subject.class, 0i32, &comment.text]));
    // Skip the comments on functions newer than PostgreSQL 18. Also skip those on schemas and on PL/pgSQL, because
    // `descriptions` supplies them.
    let is_ours = |row: &Vec<Value>| match row[1] {
        Value::Oid(PG_PROC) => matches!(row[0], Value::Oid(oid) if pg::catalog::builtin::function(oid).is_none()),
        Value::Oid(class) => matches!(class, PG_NAMESPACE | PG_LANGUAGE | PG_EXTENSION),
        _ => true,
    };
    rows.into_iter().filter(|row| !is_ours(row)).collect()
});

/// Returns the comment on a built-in object. `class` optionally restricts the search to one system table.
pub fn builtin_description(object: u32, class: Option<u32>, column: i64) -> Option<String> {
    let is_it = |row: &&Vec<Value>| {
        row[0] == Value::Oid(object)
            && class.is_none_or(|class| row[1] == Value::Oid(class))
            && row[2].as_i64() == Some(column)
    };
    match BUILTIN_DESCRIPTIONS.iter().find(is_it)?.get(3)? {
        Value::Text(text) => Some(text.clone()),
        _ => None,
    }
}

/// Returns the rows of one kind in the objects with these ids. Fails for an unreadable definition without an outline,
/// because leaving that object out would let pg_dump succeed with an incomplete dump.
fn rows_in<R: CatalogRow>(snapshot: &CatalogSnapshot, ids: impl Iterator<Item = u32>) -> SqlResult<Vec<Arc<R>>> {
    let mut rows = Vec::new();
    for id in ids {
        rows.extend(snapshot.definition_or_outline(id)?.all::<R>().cloned());
    }

    rows.sort_by_key(|row| row.oid());
    Ok(rows)
}

/// Returns the rows of one kind of all objects other than tables and sequences, ordered by oid.
pub(crate) fn rows<R: CatalogRow>(snapshot: &CatalogSnapshot) -> SqlResult<Vec<Arc<R>>> {
    rows_in(snapshot, snapshot.objects_with(R::CLASS))
}

/// Returns the types of CREATE TYPE and CREATE DOMAIN, with their arrays and multiranges.
pub(crate) fn types(snapshot: &CatalogSnapshot) -> SqlResult<Vec<Arc<Type>>> {
    rows_in(snapshot, snapshot.of_kind(ObjectKind::Type).map(|object| object.id))
}

/// Returns the base types of extensions.
pub(crate) fn base_types(snapshot: &CatalogSnapshot) -> SqlResult<Vec<Arc<Type>>> {
    Ok(types(snapshot)?.into_iter().filter(|row| extension_types::is_base_type(row)).collect())
}

/// Returns the views and the relations of composite types.
pub(crate) fn relations(snapshot: &CatalogSnapshot) -> SqlResult<Vec<Arc<Relation>>> {
    rows(snapshot)
}

/// Returns the `attnum` of each of these columns of a relation.
pub(crate) fn column_numbers(snapshot: &CatalogSnapshot, relation: u32, names: &[String]) -> Vec<i16> {
    let relation = Catalog::relation(snapshot, relation);
    names.iter().filter_map(|name| Some(relation.as_ref()?.column_named(name)?.1.number)).collect()
}

/// Returns the COMMENT ON texts of user-defined objects. `oid` is a hint that only this object's comments are needed;
/// the result may still include others.
pub fn descriptions(snapshot: &CatalogSnapshot, oid: Option<u32>) -> SqlResult<Vec<Description>> {
    let holders: Vec<&Object> = match oid {
        Some(oid) if let Some(id) = pg::oids::object_of(oid) => Vec::from_iter(snapshot.object(id)),
        Some(oid) if let Some(id) = pg::oids::table_of(oid) => {
            let users = snapshot.users_of(snapshot.table_with(oid).map_or(id, |table| table.id));
            users.filter(|user| user.kind == ObjectKind::Note).collect()
        }
        Some(oid) if let Some(table) = snapshot.table_with(oid) => {
            snapshot.users_of(table.id).filter(|user| user.kind == ObjectKind::Note).collect()
        }
        Some(oids::PUBLIC_NAMESPACE) => snapshot.of_kind(ObjectKind::Note).collect(),
        Some(_) => Vec::new(),
        None => snapshot.objects().collect(),
    };
    let mut descriptions = Vec::from_iter(holders.iter().filter_map(|note| read_note(note)));
    descriptions.extend(holders.iter().filter_map(|holder| {
        Some(Description { subject: holder.own_address()?, text: holder.properties.as_ref()?.comment().to_owned() })
    }));

    // Only a definition of several statements can have a comment.
    let commented = holders.iter().filter(|holder| holder.statements.len() > 1).map(|holder| holder.id);
    let comments = rows_in::<Comment>(snapshot, commented.filter(|id| snapshot.definition_of(*id).is_ok()))?;
    descriptions
        .extend(comments.iter().map(|comment| Description { subject: comment.subject, text: comment.text.clone() }));

    let description =
        |oid, class, text: &str| Description { subject: Address { class, oid, column: 0 }, text: text.to_owned() };
    if descriptions.iter().all(|description| description.subject.oid != oids::PUBLIC_NAMESPACE) {
        descriptions.push(description(oids::PUBLIC_NAMESPACE, PG_NAMESPACE, PUBLIC_COMMENT));
    }
    let language = [(PLPGSQL_EXTENSION, PG_EXTENSION), (PLPGSQL_LANGUAGE, PG_LANGUAGE)];
    descriptions.extend(language.map(|(oid, class)| description(oid, class, "PL/pgSQL procedural language")));
    descriptions.extend(
        snapshot.of_kind(pg::ObjectKind::Extension).filter_map(|extension| {
            Some(description(oids::view(extension.id), PG_EXTENSION, extension.others.first()?))
        }),
    );

    if oid.is_none_or(|oid| pg::oids::id_of(oid).is_some() && snapshot.table_with(oid).is_none()) {
        let policies = snapshot.policies().map(|(_, policy)| policy);
        descriptions.extend(
            policies.filter_map(|policy| Some(description(oids::of(policy.id), PG_POLICY, policy.comment.as_ref()?))),
        );
    }

    if snapshot.initial_schema().is_none() {
        descriptions.retain(|description| description.subject.oid != oids::PUBLIC_NAMESPACE);
    }
    descriptions.retain(|description| !description.text.is_empty());
    Ok(descriptions)
}

/// Returns the address of the table, column, index or constraint that a COMMENT statement names. Fails with 42703 for a
/// missing column, 42704 for a missing constraint, and 42P01 for a missing index.
pub fn subject_in(table: &TableDescriptor, commented: &CommentTarget) -> SqlResult<Address> {
    let whole = Address::relation(oids::of(table.id));
    match commented {
        CommentTarget::Column(_, name) => Ok(Address { column: table.columns[table.place_of(name)?].id, ..whole }),
        CommentTarget::Relation(Class::Index, (_, name)) => {
            let index = oids::indexes(table).find(|(_, candidate)| *candidate == name);
            index.map(|(oid, _)| Address::relation(oid)).ok_or_else(|| SqlError::undefined_table(name))
        }
        CommentTarget::Constraint(_, name) => {
            match oids::constraints(table).find(|(_, candidate)| *candidate == name) {
                Some((oid, _)) => Ok(Address { class: PG_CONSTRAINT, oid, column: 0 }),
                None => {
                    let message = format!("constraint \"{name}\" for table \"{}\" does not exist", table.name);
                    Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
                }
            }
        }
        _ => Ok(whole),
    }
}

/// Returns the COMMENT ON text and target stored in an object of kind `Note`, or `None` for any other object.
pub fn read_note(note: &Object) -> Option<Description> {
    if note.kind != ObjectKind::Note {
        return None;
    }

    let [class, oid, column, text] = &note.others[..] else { return None };
    let subject = Address { class: class.parse().ok()?, oid: oid.parse().ok()?, column: column.parse().ok()? };
    Some(Description { subject, text: text.clone() })
}
