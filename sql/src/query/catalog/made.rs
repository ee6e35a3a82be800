//! What the crate `pg` knows of objects that users have made: columns of views, and comments.

use std::sync::{Arc, LazyLock};

use pg::{ObjectKind, Value};

use super::{
    PG_CATALOG, builtin,
    objects::{PG_NAMESPACE_OID, PUBLIC_COMMENT},
    oids, privileges,
    table::SystemTable,
};
use crate::{
    catalog::{CatalogSnapshot, ColumnDescriptor, Object},
    ddl::extension,
    row_engine::names,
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

/// A row of pg_description.
pub struct Description {
    /// The object's oid.
    pub object: u32,
    /// The oid of its system table.
    pub class: u32,
    /// `attnum` of a column, 0 for the object itself.
    pub column: i32,
    /// What is said.
    pub text: String,
}

/// What is said of PostgreSQL's own functions, types and so on: rows of pg_description.
pub static BUILTIN_DESCRIPTIONS: LazyLock<Vec<Vec<Value>>> = LazyLock::new(|| {
    let table = SystemTable::of(PG_CATALOG, "pg_description");
    let rows = builtin::rows(&Arc::new(pg::Names::new()), &table, "pg_description").unwrap_or_default();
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

/// Every view.
pub fn views(snapshot: &CatalogSnapshot) -> Vec<View<'_>> {
    let views: Vec<&Object> = snapshot.of_kind(ObjectKind::View).collect();
    if views.is_empty() {
        return Vec::new();
    }
    let Some(names) = all(snapshot) else { return Vec::new() };
    let column = |(number, (name, oid, type_mod)): (u32, (String, u32, i32))| {
        let pg_type = PgType::from_oid(oid).unwrap_or(PgType::Unknown);
        ColumnDescriptor::new(number, name, ColumnType { pg_type, type_mod })
    };
    let view = |object: &'_ Object| {
        let columns = (1..).zip(names.columns_of_view(object.id)).map(column).collect();
        (columns, names.options_of_view(object.id))
    };
    let made = views.into_iter().map(|object| (object, view(object)));
    made.map(|(object, (columns, options))| View { object, columns, options }).collect()
}

/// Every view's id, with the relations whose columns its query names: their oids, and `attnum`.
pub fn read_by_views(snapshot: &CatalogSnapshot) -> Vec<(u32, Vec<(u32, u32)>)> {
    let has_query = |object: &&Object| matches!(object.kind, ObjectKind::View | ObjectKind::Query);
    let views: Vec<&Object> = snapshot.objects().filter(has_query).collect();
    let Some(names) = Some(()).filter(|()| !views.is_empty()).and_then(|()| all(snapshot)) else { return Vec::new() };
    let read = |view: &&Object| {
        let columns = names.read_by_view(view.id).into_iter();
        (
            view.id,
            columns.map(|(relation, place)| (relation, column_number(snapshot, relation, place) as u32)).collect(),
        )
    };
    views.iter().map(read).collect()
}

/// What functions, types and operator classes need of each other, and what extensions have made.
pub fn dependencies(snapshot: &CatalogSnapshot) -> Vec<pg::definitions::Dependency> {
    let plain = |kind| matches!(kind, ObjectKind::Function | ObjectKind::Type | ObjectKind::OperatorClass);
    let any = snapshot.objects().any(|object| plain(object.kind) || object.extension.is_some());
    let Some(names) = Some(()).filter(|()| any).and_then(|()| all(snapshot)) else { return Vec::new() };
    let mut all = names.dependencies();
    for member in snapshot.objects() {
        let Some(extension) = member.extension else { continue };
        let needed = (PG_EXTENSION, oids::view(extension));
        let row = |object| pg::definitions::Dependency { object, needed, kind: 'e' };
        all.extend(names.places(member.id).into_iter().map(row));
    }
    all
}

/// Rules that change statements which write rows.
pub fn rules(snapshot: &CatalogSnapshot) -> Vec<pg::definitions::Rule> {
    let has_rules = snapshot.objects().any(|object| object.kind == ObjectKind::Rule);
    let names = Some(()).filter(|()| has_rules).and_then(|()| all(snapshot));
    names.map(|names| names.rules()).unwrap_or_default()
}

/// `attnum` of the column with this place among the visible ones: it counts those that have gone.
fn column_number(snapshot: &CatalogSnapshot, relation: u32, place: i32) -> i32 {
    let table = pg::oids::id_of(relation).and_then(|id| snapshot.by_id(id));
    let at = usize::try_from(place - 1).ok();
    at.and_then(|at| Some(table?.visible().nth(at)?.1.id as i32)).unwrap_or(place)
}

/// All comments.
pub fn descriptions(snapshot: &CatalogSnapshot) -> Vec<Description> {
    let known = |object, class, text: &str| Description { object, class, column: 0, text: text.to_owned() };
    let public = known(oids::PUBLIC_NAMESPACE, PG_NAMESPACE_OID, PUBLIC_COMMENT);
    let others = [(PLPGSQL_EXTENSION, PG_EXTENSION), (PLPGSQL_LANGUAGE, PG_LANGUAGE)];
    let others = others.map(|(object, class)| known(object, class, "PL/pgSQL procedural language"));
    let of_extension =
        |object: &Object| known(oids::view(object.id), PG_EXTENSION, object.others.first().map_or("", String::as_str));
    let installed: Vec<Description> =
        extension::installed(snapshot).map(of_extension).filter(|said| !said.text.is_empty()).collect();
    let of_policies = privileges::policies(snapshot)
        .filter_map(|(_, policy)| Some(known(oids::of(policy.id), privileges::PG_POLICY, policy.comment.as_ref()?)));
    let others = others.into_iter().chain(installed).chain(of_policies);
    let says = |object: &Object| object.statements.iter().any(|text| pg::definitions::is_comment(text));
    if !snapshot.objects().any(says) {
        return std::iter::once(public).chain(others).collect();
    }
    let comments = all(snapshot).map(|names| names.comments()).unwrap_or_default();
    let description = |comment: pg::definitions::Comment| {
        let object = comment.oid;
        let column = column_number(snapshot, object, comment.column);
        Description { object, class: comment.class, column, text: comment.text }
    };
    let mut all: Vec<Description> = comments.into_iter().map(description).collect();
    if !all.iter().any(|one| one.object == public.object && one.class == public.class) {
        all.push(public);
    }
    all.extend(others);
    all
}

/// Rows of one of PostgreSQL's own tables, which has the columns of `like`, about types that users have made: those with such a type's oid in
/// the column `of`.
pub fn of_types(snapshot: &CatalogSnapshot, like: &SystemTable, table: &str, of: &str) -> Vec<Vec<Value>> {
    let is_type = |object: &&Object| object.kind == ObjectKind::Type;
    let at = like.columns().iter().position(|(name, _)| *name == of);
    let (Some(_), Some(at)) = (snapshot.objects().find(is_type), at) else { return Vec::new() };
    let Some(names) = all(snapshot).map(Arc::new) else { return Vec::new() };
    let mut rows = match builtin::rows(&names, like, table) {
        Ok(rows) => rows,
        Err(error) => {
            tracing::error!(table, %error, "the types could not be shown");
            return Vec::new();
        }
    };
    rows.retain(|row| {
        let Value::Oid(oid) = row[at] else { return false };
        pg::oids::object_of(oid).and_then(|id| snapshot.object(id)).filter(is_type).is_some()
    });
    rows
}

fn all(snapshot: &CatalogSnapshot) -> Option<pg::Names> {
    names::all("", snapshot).inspect_err(|error| tracing::error!(%error, "the objects could not be made")).ok()
}
