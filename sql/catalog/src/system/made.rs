//! What the crate `pg` knows of objects that users have made: columns of views, and comments.

use pg::comment::Commented;
use std::sync::LazyLock;

use pg::{ObjectKind, Value};

use super::{
    PG_CATALOG, builtin,
    objects::{PG_NAMESPACE_OID, PUBLIC_COMMENT},
    oids, privileges,
    table::SystemTable,
};
use crate::{
    CatalogSnapshot, ColumnDescriptor, Object, TableDescriptor,
    access::Class,
    error::{SqlError, SqlResult, SqlState},
    names::{self, Group},
    types::{ColumnType, PgType},
};

/// `pg_extension.oid` of PL/pgSQL.
pub const PLPGSQL_EXTENSION: u32 = 13_559;
/// The same in `pg_language`.
const PLPGSQL_LANGUAGE: u32 = 13_708;
/// `pg_class.oid` of these tables, for columns that say which catalog an object is of.
pub const PG_EXTENSION: u32 = 3079;
const PG_LANGUAGE: u32 = 2612;
const PG_PROC: u32 = 1255;

/// What a comment is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subject {
    /// The oid of the object's system table.
    pub class: u32,
    /// The object's oid.
    pub oid: u32,
    /// `attnum` of a column, 0 for the object itself.
    pub column: u32,
}

impl Subject {
    /// A whole relation.
    pub fn relation(oid: u32) -> Self {
        Subject { class: oids::PG_CLASS, oid, column: 0 }
    }
}

/// A row of pg_description.
pub struct Description {
    /// What it is about.
    pub subject: Subject,
    /// What is said.
    pub text: String,
}

/// What is said of PostgreSQL's own functions, types and so on: rows of pg_description.
pub static BUILTIN_DESCRIPTIONS: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    let table = SystemTable::of(PG_CATALOG, "pg_description");
    let rows = builtin::own_rows(&table, "pg_description").unwrap_or_default();
    // Those of schemas are among ours, and so is PL/pgSQL's.
    let is_ours = |row: &Vec<Value>| match row[1] {
        Value::Oid(PG_PROC) => matches!(row[0], Value::Oid(oid) if pg::fifteen::later_function(oid)),
        Value::Oid(class) => matches!(class, PG_NAMESPACE_OID | PG_LANGUAGE | PG_EXTENSION),
        _ => true,
    };
    rows.into_iter().filter(|row| !is_ours(row)).collect()
});

/// What is said of one of PostgreSQL's own objects, of any system table or that with the oid `class`.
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

/// A view as the system tables have it.
pub struct View<'a> {
    /// The object.
    pub object: &'a Object,
    /// Its columns.
    pub columns: Vec<ColumnDescriptor>,
    /// `reloptions`, such as `check_option=local`.
    pub options: Vec<String>,
}

/// The groups of some objects. None after an error, which is logged.
fn groups<'a>(snapshot: &CatalogSnapshot, objects: impl Iterator<Item = &'a Object>) -> Vec<Group> {
    let groups = names::groups(objects.map(|object| object.id), snapshot);
    groups.inspect_err(|error| tracing::error!(%error, "the objects could not be made")).unwrap_or_default()
}

/// What `read` finds about each object of these kinds.
fn each<'a, T>(
    snapshot: &'a CatalogSnapshot,
    kinds: &[ObjectKind],
    read: impl Fn(&pg::Names, &'a Object) -> T,
) -> Vec<T> {
    let mut found = Vec::new();
    for group in kinds.iter().flat_map(|kind| groups(snapshot, snapshot.of_kind(*kind))) {
        found.extend(
            group.ids.iter().filter_map(|id| snapshot.object(*id)).map(|object| read(&group.kept.names, object)),
        );
    }
    found
}

/// Every view.
pub fn views(snapshot: &CatalogSnapshot) -> Vec<View<'_>> {
    let column = |(number, (name, oid, type_mod)): (u32, (String, u32, i32))| {
        let pg_type = PgType::from_oid(oid).unwrap_or(PgType::Unknown);
        ColumnDescriptor::new(number, name, ColumnType { pg_type, type_mod })
    };
    each(snapshot, &[ObjectKind::View], |names, object| View {
        object,
        columns: (1..).zip(names.columns_of_view(object.id)).map(column).collect(),
        options: names.options_of_view(object.id),
    })
}

/// Every view's id, with the relations whose columns its query names: their oids, and `attnum`.
pub fn read_by_views(snapshot: &CatalogSnapshot) -> Vec<(u32, Vec<(u32, u32)>)> {
    let numbered = |(relation, place)| (relation, column_number(snapshot, relation, place) as u32);
    each(snapshot, &[ObjectKind::View, ObjectKind::Query], |names, view| {
        (view.id, names.read_by_view(view.id).into_iter().map(numbered).collect())
    })
}

/// What functions, types and operator classes need of each other, and what extensions have made.
pub fn dependencies(snapshot: &CatalogSnapshot) -> Vec<pg::definitions::Dependency> {
    let of_object = |names: &pg::Names, object: &Object| {
        let mut all = names.dependencies();
        all.retain(|row| pg::oids::object_of(row.object.1) == Some(object.id));
        if let Some(extension) = object.extension {
            let row = |object| pg::definitions::Dependency {
                object,
                needed: (PG_EXTENSION, oids::view(extension)),
                kind: 'e',
            };
            all.extend(names.places(object.id).into_iter().map(row));
        }
        all
    };
    let views = snapshot.of_kind(ObjectKind::View).filter_map(|view| Some((view.id, view.extension?)));
    let member = |(view, extension)| pg::definitions::Dependency {
        object: (oids::PG_CLASS, oids::view(view)),
        needed: (PG_EXTENSION, oids::view(extension)),
        kind: 'e',
    };
    each(snapshot, &builtin::ROUTINES_AND_TYPES, of_object).into_iter().flatten().chain(views.map(member)).collect()
}

/// Rules that change statements which write rows.
pub fn rules(snapshot: &CatalogSnapshot) -> impl Iterator<Item = pg::definitions::Rule> {
    let own = |names: &pg::Names, object: &Object| {
        names.rules().into_iter().find(|rule| pg::oids::object_of(rule.oid) == Some(object.id))
    };
    each(snapshot, &[ObjectKind::Rule], own).into_iter().flatten()
}

/// `attnum` of the column with this place among the visible ones: it counts those that have gone.
fn column_number(snapshot: &CatalogSnapshot, relation: u32, place: i32) -> i32 {
    let table = pg::oids::id_of(relation).and_then(|id| snapshot.by_id(id));
    let at = usize::try_from(place - 1).ok();
    at.and_then(|at| Some(table?.visible().nth(at)?.1.id as i32)).unwrap_or(place)
}

/// All comments on users' objects; with `oid`, at least those on that object.
pub fn descriptions(snapshot: &CatalogSnapshot, oid: Option<u32>) -> Vec<Description> {
    let holders: Vec<&Object> = match oid {
        Some(oid) if let Some(id) = pg::oids::object_of(oid) => Vec::from_iter(snapshot.object(id)),
        Some(oid) if let Some(id) = pg::oids::table_of(oid) => {
            let users = snapshot.users_of(snapshot.table_with(oid).map_or(id, |table| table.id));
            users.filter(|user| user.kind == ObjectKind::Note).collect()
        }
        Some(oids::PUBLIC_NAMESPACE) => snapshot.of_kind(ObjectKind::Note).collect(),
        Some(_) => Vec::new(),
        None => snapshot.objects().collect(),
    };
    let mut all = Vec::from_iter(holders.iter().filter_map(|note| read_note(snapshot, note)));
    let says = |object: &&Object| object.statements.iter().any(|text| pg::definitions::is_comment(text));
    for group in groups(snapshot, holders.into_iter().filter(says)) {
        let comments = group.kept.names.comments().into_iter();
        for own in comments.filter(|said| pg::oids::object_of(said.oid).is_some_and(|id| group.ids.contains(&id))) {
            all.push(Description {
                subject: Subject { class: own.class, oid: own.oid, column: own.column as u32 },
                text: own.text,
            });
        }
    }
    let known =
        |oid, class, text: &str| Description { subject: Subject { class, oid, column: 0 }, text: text.to_owned() };
    if all.iter().all(|said| said.subject.oid != oids::PUBLIC_NAMESPACE) {
        all.push(known(oids::PUBLIC_NAMESPACE, PG_NAMESPACE_OID, PUBLIC_COMMENT));
    }
    let language = [(PLPGSQL_EXTENSION, PG_EXTENSION), (PLPGSQL_LANGUAGE, PG_LANGUAGE)];
    all.extend(language.map(|(oid, class)| known(oid, class, "PL/pgSQL procedural language")));
    all.extend(
        snapshot
            .of_kind(pg::ObjectKind::Extension)
            .filter_map(|own| Some(known(oids::view(own.id), PG_EXTENSION, own.others.first()?))),
    );
    if oid.is_none_or(|oid| pg::oids::id_of(oid).is_some() && snapshot.table_with(oid).is_none()) {
        let policies = privileges::policies(snapshot).map(|(_, policy)| policy);
        all.extend(
            policies.filter_map(|own| Some(known(oids::of(own.id), privileges::PG_POLICY, own.comment.as_ref()?))),
        );
    }
    all.retain(|said| !said.text.is_empty());
    all
}

/// The rows about users' types of one of PostgreSQL's own tables, which has the columns of `like`.
pub fn of_types(snapshot: &CatalogSnapshot, like: &SystemTable, table: &str) -> Vec<Vec<Value>> {
    let rows = builtin::rows_of(&groups(snapshot, snapshot.of_kind(ObjectKind::Type)), like, table);
    rows.inspect_err(|error| tracing::error!(table, %error, "the types could not be shown")).unwrap_or_default()
}

/// The table, or the part of it that COMMENT names. 42703, 42704, 42P01.
pub fn subject_in(table: &TableDescriptor, commented: &Commented) -> SqlResult<Subject> {
    let whole = Subject::relation(oids::of(table.id));
    match commented {
        Commented::Column(_, name) => Ok(Subject { column: table.columns[table.place_of(name)?].id, ..whole }),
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
pub fn read_note(catalog: &CatalogSnapshot, note: &Object) -> Option<Description> {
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
                catalog.by_id(id).map_or(Ok(Subject::relation(oids::of(id))), |table| subject_in(table, &commented));
            Some(Description { subject: subject.ok()?, text })
        }
    }
}
