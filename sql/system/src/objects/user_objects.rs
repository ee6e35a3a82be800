//! System table data that the crate `pg` derives from user-defined objects: view columns, rules and comments.

use std::sync::LazyLock;

use catalog::{
    CatalogSnapshot, ColumnDescriptor, Object, TableDescriptor,
    access::Class,
    analyzer_catalog::{self, Group},
    error::{SqlError, SqlResult, SqlState},
    name::PG_CATALOG,
    oids,
    system_table::SystemTable,
    types::{ColumnType, PgType},
};
use pg::{
    Address, ObjectKind, Value,
    comment::CommentTarget,
    dependencies::{PG_CONSTRAINT, PG_EXTENSION, PG_LANGUAGE, PG_NAMESPACE, PG_POLICY, PG_PROC},
};

use crate::builtin;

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
    let table = SystemTable::of(PG_CATALOG, "pg_description");
    let rows = builtin::own_rows(&table, "pg_description").unwrap_or_default();
    // Skip the comments on functions newer than PostgreSQL 18. Also skip those on schemas and on PL/pgSQL, because
    // `descriptions` supplies them.
    let is_ours = |row: &Vec<Value>| match row[1] {
        Value::Oid(PG_PROC) => matches!(row[0], Value::Oid(oid) if pg::pg19::later_function(oid)),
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

/// A view, with the details that the system tables show.
pub struct View<'a> {
    /// The view's stored definition.
    pub object: &'a Object,
    /// The view's output columns.
    pub columns: Vec<ColumnDescriptor>,
    /// For each column, the oid of its collation, if it may differ from its type's. May be shorter than `columns`.
    pub collations: Vec<Option<u32>>,
    /// `reloptions`, such as `check_option=local`.
    pub options: Vec<String>,
    /// The defaults of the view's columns, by `attnum`.
    pub defaults: Vec<(i16, pg::ShownExpression)>,
}

/// Calls `read` for each object of a kind, with an analyser catalog that contains the object.
fn for_each_object<'a, T>(
    snapshot: &'a CatalogSnapshot,
    kind: ObjectKind,
    read: impl Fn(&pg::AnalyzerCatalog, &'a Object) -> T,
) -> SqlResult<Vec<T>> {
    let mut found = Vec::new();
    for group in analyzer_groups(snapshot, snapshot.of_kind(kind))? {
        found.extend(
            group.ids.iter().filter_map(|id| snapshot.object(*id)).map(|object| read(&group.kept.names, object)),
        );
    }
    Ok(found)
}

fn analyzer_groups<'a>(snapshot: &CatalogSnapshot, objects: impl Iterator<Item = &'a Object>) -> SqlResult<Vec<Group>> {
    analyzer_catalog::groups(objects.map(|object| object.id), snapshot)
}

/// Returns all user-defined views, with their columns, options and column defaults.
pub fn views(snapshot: &CatalogSnapshot) -> SqlResult<Vec<View<'_>>> {
    let column = |(number, (name, oid, type_mod)): (u32, (String, u32, i32))| {
        let pg_type = PgType::from_oid(oid).unwrap_or(PgType::Unknown);
        ColumnDescriptor::new(number, name, ColumnType { pg_type, type_mod })
    };
    let schemas = snapshot.searched().lookup_order();
    let views = for_each_object(snapshot, ObjectKind::View, |names, object| {
        let collated = names.view_collations(object.id, &pg::SessionSnapshot::without_path()).unwrap_or_default();
        let mut columns = names.shown_columns_of_view(object.id);
        columns
            .iter_mut()
            .zip(&collated)
            .for_each(|((.., type_mod), collated_column)| *type_mod = collated_column.type_mod.max(*type_mod));
        Ok(View {
            object,
            columns: (1..).zip(columns).map(column).collect(),
            collations: collated.iter().map(|collated_column| collated_column.collation).collect(),
            options: names.options_of_view(object.id),
            defaults: names.shown_defaults(oids::view(object.id), &schemas)?,
        })
    });
    views?.into_iter().collect()
}

/// Returns all rewrite rules on INSERT, UPDATE and DELETE.
pub fn rules(snapshot: &CatalogSnapshot) -> SqlResult<impl Iterator<Item = pg::definitions::Rule>> {
    let rule_of = |names: &pg::AnalyzerCatalog, object: &Object| {
        names.rules().into_iter().find(|rule| pg::oids::object_of(rule.oid) == Some(object.id))
    };
    Ok(for_each_object(snapshot, ObjectKind::Rule, rule_of)?.into_iter().flatten())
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
    let mut all = Vec::from_iter(holders.iter().filter_map(|note| read_note(snapshot, note)));
    all.extend(holders.iter().filter_map(|holder| {
        Some(Description { subject: holder.own_address()?, text: holder.properties.as_ref()?.comment().to_owned() })
    }));
    let says = |object: &&Object| object.statements.iter().any(|text| pg::definitions::is_comment(text));
    for group in analyzer_groups(snapshot, holders.into_iter().filter(says))? {
        let is_own =
            |(subject, _): &(Address, &str)| pg::oids::object_of(subject.oid).is_some_and(|id| group.ids.contains(&id));
        all.extend(
            group
                .kept
                .names
                .comments()
                .filter(is_own)
                .map(|(subject, text)| Description { subject, text: text.to_owned() }),
        );
    }
    let description =
        |oid, class, text: &str| Description { subject: Address { class, oid, column: 0 }, text: text.to_owned() };
    if all.iter().all(|description| description.subject.oid != oids::PUBLIC_NAMESPACE) {
        all.push(description(oids::PUBLIC_NAMESPACE, PG_NAMESPACE, PUBLIC_COMMENT));
    }
    let language = [(PLPGSQL_EXTENSION, PG_EXTENSION), (PLPGSQL_LANGUAGE, PG_LANGUAGE)];
    all.extend(language.map(|(oid, class)| description(oid, class, "PL/pgSQL procedural language")));
    all.extend(
        snapshot.of_kind(pg::ObjectKind::Extension).filter_map(|extension| {
            Some(description(oids::view(extension.id), PG_EXTENSION, extension.others.first()?))
        }),
    );
    if oid.is_none_or(|oid| pg::oids::id_of(oid).is_some() && snapshot.table_with(oid).is_none()) {
        let policies = snapshot.policies().map(|(_, policy)| policy);
        all.extend(
            policies.filter_map(|policy| Some(description(oids::of(policy.id), PG_POLICY, policy.comment.as_ref()?))),
        );
    }
    all.retain(|description| !description.text.is_empty());
    Ok(all)
}

/// Returns the rows that the system table named `table` has for user-defined types. The rows have the columns of
/// `like`.
pub fn of_types(snapshot: &CatalogSnapshot, like: &SystemTable, table: &str) -> SqlResult<pg::Rows> {
    builtin::rows_of(&analyzer_groups(snapshot, snapshot.of_kind(ObjectKind::Type))?, like, table)
}

/// Returns the address of the table, column, index or constraint that a COMMENT statement names. Fails with 42703 for a
/// missing column, 42704 for a missing constraint, and 42P01 for a missing index.
pub fn subject_in(table: &TableDescriptor, commented: &CommentTarget) -> SqlResult<Address> {
    let whole = Address::relation(oids::of(table.id));
    match commented {
        CommentTarget::Column(_, name) => Ok(Address { column: table.columns[table.place_of(name)?].id, ..whole }),
        CommentTarget::Relation(Class::Index, (_, name)) => {
            let found = oids::indexes(table).find(|(_, candidate)| *candidate == name);
            found.map(|(oid, _)| Address::relation(oid)).ok_or_else(|| SqlError::undefined_table(name))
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
pub fn read_note(catalog: &CatalogSnapshot, note: &Object) -> Option<Description> {
    match &note.others[..] {
        _ if note.kind != ObjectKind::Note => None,
        [class, oid, column, text] => {
            let subject = Address { class: class.parse().ok()?, oid: oid.parse().ok()?, column: column.parse().ok()? };
            Some(Description { subject, text: text.clone() })
        }
        // Older FlareDB versions stored the whole COMMENT statement instead of its text, so parse that statement.
        _ => {
            let (commented, text) = pg::parse(note.statements.last()?).ok()?.pop()?.comment()?;
            let id = *note.tables.first()?;
            let subject =
                catalog.by_id(id).map_or(Ok(Address::relation(oids::of(id))), |table| subject_in(table, &commented));
            Some(Description { subject: subject.ok()?, text })
        }
    }
}
