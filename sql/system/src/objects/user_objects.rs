//! What the system tables show of user-defined objects: their comments, and the numbers of their columns.

use std::{collections::BTreeMap, sync::LazyLock};

use analyzer::ddl::comment::CommentTarget;
use catalog::{
    CatalogSnapshot, Object, TableDescriptor,
    access::Class,
    error::{SqlError, SqlResult, SqlState},
    oids,
};
use pg::{
    Address, ObjectKind, Value,
    catalog::{Catalog, Comment, PG_CONSTRAINT, PG_EXTENSION, PG_LANGUAGE, PG_NAMESPACE, PG_POLICY, PG_PROC},
    oids::PLPGSQL,
};

use crate::{
    builtin,
    row::row,
    scan::{GENERAL, Selection, rows_in},
};

/// `pg_extension.oid` of PL/pgSQL.
pub const PLPGSQL_EXTENSION: u32 = 13_559;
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
    static POSITIONS_BY_OBJECT: LazyLock<BTreeMap<Option<u32>, Vec<usize>>> = LazyLock::new(|| {
        let mut positions = BTreeMap::<_, Vec<usize>>::new();
        for (at, row) in BUILTIN_DESCRIPTIONS.iter().enumerate() {
            positions.entry(row[0].as_oid()).or_default().push(at);
        }
        positions
    });

    let mut rows = POSITIONS_BY_OBJECT.get(&Some(object))?.iter().map(|at| &BUILTIN_DESCRIPTIONS[*at]);
    let is_it =
        |row: &&Vec<Value>| class.is_none_or(|class| row[1] == Value::Oid(class)) && row[2].as_i64() == Some(column);
    rows.find(is_it)?.get(3)?.as_str().map(str::to_owned)
}

/// Returns the `attnum` of each of these columns of a relation.
pub(crate) fn column_numbers(snapshot: &CatalogSnapshot, relation: u32, names: &[String]) -> Vec<i16> {
    let relation = Catalog::relation(snapshot, relation);
    names.iter().filter_map(|name| Some(relation.as_ref()?.column_named(name)?.1.number)).collect()
}

/// Returns the COMMENT ON texts of the user-defined object with this oid, and perhaps of related objects.
pub fn descriptions(snapshot: &CatalogSnapshot, oid: u32) -> SqlResult<Vec<Description>> {
    let owner = snapshot.owner_of(oid).unwrap_or(GENERAL);
    let notes = snapshot.attached_to(owner).filter(|object| object.kind == ObjectKind::Note);
    let mut ids = Vec::from_iter(notes.map(|note| note.id));
    if owner != GENERAL || [oids::PUBLIC_NAMESPACE, PLPGSQL_EXTENSION, PLPGSQL].contains(&oid) {
        ids.push(owner);
    }
    descriptions_in(Selection { snapshot, ids: &ids })
}

/// Returns the COMMENT ON texts that the selected descriptors hold.
pub(crate) fn descriptions_in(selection: Selection<'_>) -> SqlResult<Vec<Description>> {
    let snapshot = selection.snapshot;
    let notes = selection.objects().filter_map(read_note);
    let mut descriptions = Vec::from_iter(notes.filter(|note| note.subject.oid != oids::PUBLIC_NAMESPACE));
    descriptions.extend(selection.objects().filter_map(|holder| {
        Some(Description { subject: holder.own_address()?, text: holder.properties.as_ref()?.comment().to_owned() })
    }));

    // Only a definition of several statements can have a comment.
    let commented = selection.objects().filter(|holder| holder.statements.len() > 1);
    let comments = rows_in::<Comment>(snapshot, commented.filter(|holder| snapshot.definition_of(holder.id).is_ok()))?;
    descriptions
        .extend(comments.iter().map(|comment| Description { subject: comment.subject, text: comment.text.clone() }));

    for extension in selection.of_kind(ObjectKind::Extension) {
        descriptions.extend(extension.others.first().map(|text| description(extension.id, PG_EXTENSION, text)));
    }
    for (_, policy) in selection.policies() {
        descriptions.extend(policy.comment.as_ref().map(|text| description(policy.id, PG_POLICY, text)));
    }
    if selection.has_general_rows() {
        let language = [(PLPGSQL_EXTENSION, PG_EXTENSION), (PLPGSQL, PG_LANGUAGE)];
        descriptions.extend(initial_schema_description(snapshot));
        descriptions.extend(language.map(|(oid, class)| description(oid, class, "PL/pgSQL procedural language")));
    }

    descriptions.retain(|description| !description.text.is_empty());
    Ok(descriptions)
}

fn description(oid: u32, class: u32, text: &str) -> Description {
    Description { subject: Address { class, oid, column: 0 }, text: text.to_owned() }
}

/// Returns the comment on the schema that a new database has as `public`, unless that was dropped.
fn initial_schema_description(snapshot: &CatalogSnapshot) -> Option<Description> {
    snapshot.initial_schema()?;

    // A note is named after the address of its subject.
    let name = format!("{PG_NAMESPACE}_{}_0", oids::PUBLIC_NAMESPACE);
    let mut notes = snapshot.candidates(&name).filter_map(|id| read_note(snapshot.object(id)?));
    let note = notes.find(|note| note.subject.oid == oids::PUBLIC_NAMESPACE);
    Some(note.unwrap_or_else(|| description(oids::PUBLIC_NAMESPACE, PG_NAMESPACE, PUBLIC_COMMENT)))
}

/// Returns the address of the table, column, index or constraint that a COMMENT statement names. Fails with 42703 for a
/// missing column, 42704 for a missing constraint, and 42P01 for a missing index.
pub fn subject_in(table: &TableDescriptor, commented: &CommentTarget) -> SqlResult<Address> {
    let whole = Address::relation(table.id);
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
