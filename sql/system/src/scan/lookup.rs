//! Follows the keys of a lookup through the directory to the descriptors that may have matching rows. Pure logic,
//! without I/O.
//!
//! A result may have too many ids, never too few. `None` means that a key does not narrow the search.

use catalog::{
    CatalogSnapshot,
    dependency::{tables_using, with_users},
    name::PG_CATALOG,
    oids,
    system_table::{
        Lookup,
        keys::{self, KeyKind},
    },
    toast,
};
use pg::{
    ObjectKind, Value,
    catalog::Catalog,
    oids::{NEW_TEMPORARY_TOAST_SCHEMA, PLPGSQL},
};

use super::selection::{GENERAL, sort_by_age};
use crate::objects::pg_type::has_plain_array_name;

/// The number of descriptors with one name above which a lookup rather reads the members of the schema.
const MAX_NAMESAKES: usize = 64;

/// Returns the ids of the descriptors that may have the rows of `table` that `lookup` asks for: first the tables by
/// schema and name, then the others by age.
pub(super) fn descriptors(snapshot: &CatalogSnapshot, table: &str, lookup: &Lookup<'_>) -> Option<Vec<u32>> {
    let keys = lookup.keys.iter().filter_map(|(column, values)| {
        let matches_most_rows = keys::may_be_zero(column) && values.contains(&Value::Oid(0));
        Some((keys::kind(table, column).filter(|_| !matches_most_rows)?, values.as_slice()))
    });
    let mut keys = Vec::from_iter(keys);
    keys.sort_by_key(|(kind, _)| rank(*kind));

    let mut finder = Finder { snapshot, schemas: None };
    if keys.first().is_none_or(|(kind, _)| rank(*kind) > 0) {
        finder.schemas = wanted_schemas(snapshot, &keys, lookup.is_visible_only);
    }

    let by_key = keys.iter().find_map(|(kind, values)| finder.by_values(*kind, values));
    let mut ids = by_key.or_else(|| finder.in_schemas(table == "pg_constraint"))?;
    ids.sort_unstable();
    ids.dedup();

    sort_by_age(&mut ids, |id| *id);
    ids.sort_by_cached_key(|id| {
        let name = snapshot.by_id(*id).map(|table| (&table.schema, &table.name));
        (name.is_none(), name)
    });
    Some(ids)
}

/// Orders the kinds of keys by the number of descriptors to which they usually lead.
fn rank(kind: KeyKind) -> u8 {
    use KeyKind::*;
    match kind {
        Owner | Attached | Constraint | OwnSchemaName | Role | Database => 0,
        Name | TypeName | ConstraintName => 1,
        Referenced | Dependency => 2,
        Schema | SchemaName | TypeKind => 3,
    }
}

/// Returns the names of the schemas to which the keys or the search path confine the rows.
fn wanted_schemas<'a>(
    snapshot: &'a CatalogSnapshot,
    keys: &[(KeyKind, &'a [Value])],
    is_visible_only: bool,
) -> Option<Vec<&'a str>> {
    let by_key = keys.iter().find_map(|&(kind, values)| match kind {
        KeyKind::Schema => schemas_of_members(snapshot, values),
        KeyKind::SchemaName => values.iter().map(Value::as_str).collect(),
        _ => None,
    });
    by_key.or_else(|| is_visible_only.then(|| snapshot.searched().schemas().chain([PG_CATALOG]).collect()))
}

/// Returns the names of the schemas with these oids, without the oids of no schema. Returns `None` if one has TOAST
/// tables, because those belong to descriptors in other schemas.
fn schemas_of_members<'a>(snapshot: &'a CatalogSnapshot, oids: &[Value]) -> Option<Vec<&'a str>> {
    let mut names = Vec::new();
    for oid in oids {
        names.extend(schema_name(snapshot, oid.as_oid()?));
    }

    let has_toast_tables = names.iter().any(|name| name.starts_with(toast::SCHEMA));
    (!has_toast_tables).then_some(names)
}

fn schema_name(snapshot: &CatalogSnapshot, oid: u32) -> Option<&str> {
    match snapshot.object(oid) {
        Some(schema) if schema.kind == ObjectKind::Schema => Some(schema.name.as_str()),
        _ if oid == oids::PUBLIC_NAMESPACE => snapshot.initial_schema(),
        _ if oid == NEW_TEMPORARY_TOAST_SCHEMA => Some(toast::SCHEMA),
        _ => oids::namespace_name(oid).or_else(|| snapshot.temporary_schema_name(oid)),
    }
}

struct Finder<'a> {
    snapshot: &'a CatalogSnapshot,
    /// The schemas that have all wanted rows, if they are known.
    schemas: Option<Vec<&'a str>>,
}

impl Finder<'_> {
    fn by_values(&self, kind: KeyKind, values: &[Value]) -> Option<Vec<u32>> {
        let mut ids = Vec::new();
        for value in values {
            ids.extend(self.by_value(kind, value)?);
        }
        Some(ids)
    }

    fn by_value(&self, kind: KeyKind, value: &Value) -> Option<Vec<u32>> {
        let snapshot = self.snapshot;
        match (kind, value) {
            (KeyKind::Schema | KeyKind::SchemaName, _) => None,
            (KeyKind::Role | KeyKind::Database, Value::Oid(oid)) => Some(vec![*oid]),
            (KeyKind::Role, name) => Some(Vec::from_iter(snapshot.roles().named(name.as_str()?).map(|role| role.oid))),
            (KeyKind::Database, name) => Some(Vec::from_iter(snapshot.database(name.as_str()?).map(|it| it.id))),
            (KeyKind::Name, name) => self.by_name(name.as_str()?),
            (KeyKind::TypeName, name) => self.by_type_name(name.as_str()?),
            (KeyKind::ConstraintName, name) => self.by_constraint_name(name.as_str()?),
            (KeyKind::OwnSchemaName, name) => {
                let name = name.as_str()?;
                let id = snapshot.schema(name).map(|schema| schema.id).or_else(|| snapshot.temporary_schema_oid(name));
                Some(vec![id.unwrap_or(GENERAL)])
            }
            // Composite types and arrays also come with tables and views.
            (KeyKind::TypeKind, Value::Char(letter)) if !b"bc".contains(letter) && self.schemas.is_none() => {
                Some(snapshot.of_kind(ObjectKind::Type).map(|object| object.id).collect())
            }
            (KeyKind::TypeKind, _) => None,
            (KeyKind::Dependency, oid) => self.dependents(oid.as_oid()?),
            (_, oid) => Some(self.by_oid(kind, oid.as_oid()?)),
        }
    }

    fn by_oid(&self, kind: KeyKind, oid: u32) -> Vec<u32> {
        let Some(owner) = self.snapshot.owner_of(oid) else { return vec![GENERAL] };

        let mut ids = vec![owner];
        match kind {
            KeyKind::Attached => ids.extend(self.attached(owner)),
            KeyKind::Constraint => {
                ids.extend(self.attached(owner));
                ids.extend(self.referenced_tables(owner).filter(|_| oid != owner));
            }
            KeyKind::Referenced => ids.extend(self.referrers(owner)),
            _ => {}
        }

        // A partition holds the constraints that foreign keys have for it, but they belong to the referencing tables.
        if kind != KeyKind::Owner && oid != owner && self.snapshot.partitioned(owner).is_some() {
            for referrer in self.referrers(owner) {
                ids.push(referrer);
                ids.extend(self.attached(referrer));
            }
        }
        ids
    }

    /// Returns the other descriptors that have rows about a relation: its triggers, rules and comments, the triggers of
    /// its ancestors, and the partitions that hold constraints of its foreign keys.
    fn attached(&self, id: u32) -> Vec<u32> {
        let snapshot = self.snapshot;
        let mut ids = Vec::from_iter(snapshot.attached_to(id).map(|object| object.id));
        for ancestor in snapshot.upwards(id).skip(1) {
            ids.extend(snapshot.attached_to(ancestor.id).map(|object| object.id));
        }
        ids.extend(self.referenced_tables(id).filter(|table| snapshot.partitioned(*table).is_some()));
        ids
    }

    /// Returns the tables that the foreign keys of a table reference, with their partitions.
    fn referenced_tables(&self, id: u32) -> impl Iterator<Item = u32> {
        let keys = self.snapshot.by_id(id).into_iter().flat_map(|table| &table.foreign_keys);
        keys.flat_map(|key| self.snapshot.with_partitions(key.parent)).map(|table| table.id)
    }

    /// Returns the tables that reference a table or inherit from it.
    fn referrers(&self, id: u32) -> impl Iterator<Item = u32> {
        let table = self.snapshot.by_id(id);
        table.into_iter().flat_map(|table| table.family.referrers.iter().chain(&table.family.children)).copied()
    }

    /// Returns the descriptors that may depend on the object with this oid.
    fn dependents(&self, oid: u32) -> Option<Vec<u32>> {
        let snapshot = self.snapshot;
        // The uses of built-in schemas and of PL/pgSQL are in no index. Other built-in objects have no dependents.
        let Some(owner) = snapshot.owner_of(oid) else {
            let may_be_used = schema_name(snapshot, oid).is_some() || oid == PLPGSQL;
            return (!may_be_used).then(Vec::new);
        };

        let kind = snapshot.object(owner).map(|object| object.kind);
        let mut ids = self.attached(owner);
        ids.push(owner);
        if let Some(schema) = schema_name(snapshot, oid) {
            ids.extend(snapshot.ids_in_schema(schema));
        }
        if kind == Some(ObjectKind::Extension) {
            ids.extend(snapshot.ids_in_extension(owner));
            ids.extend(snapshot.object(owner).into_iter().flat_map(|extension| extension.script_members()));
            ids.extend(snapshot.of_kind(ObjectKind::Extension).map(|extension| extension.id));
            ids.extend(snapshot.cron_members().into_iter().map(|(id, _)| id));
        }

        // A definition that names a secondary index or a constraint records the id of that, and not of its table.
        for id in [owner, oid] {
            ids.extend(snapshot.users_of(id).map(|user| user.id));
            ids.extend(tables_using(snapshot, id).map(|table| table.id));
        }
        ids.extend(snapshot.tables_with_column_of(owner).map(|table| table.id));
        ids.extend(snapshot.owned_sequences(owner).map(|sequence| sequence.id));
        ids.extend(self.referrers(owner));
        ids.extend(self.referenced_tables(owner).filter(|_| oid != owner));

        // A view's column depends on its type and its collation, which the view need not name.
        if kind == Some(ObjectKind::Collation) || snapshot.type_of(oid).is_some() {
            return Some(Vec::from_iter(with_users(ids, snapshot)));
        }
        Some(ids)
    }

    fn by_name(&self, name: &str) -> Option<Vec<u32>> {
        let mut ids = match &self.schemas {
            Some(schemas) => Vec::from_iter(schemas.iter().flat_map(|schema| self.snapshot.ids_named(schema, name))),
            None => Vec::from_iter(self.snapshot.candidates(name)),
        };

        // The names of TOAST tables and of internal triggers contain an oid.
        if let Some(rest) = name.strip_prefix("pg_toast_") {
            ids.extend(rest.trim_end_matches("_index").parse::<u32>().ok());
        }
        if let Some((_, oid)) = name.rsplit_once('_').filter(|(prefix, _)| prefix.contains("_ConstraintTrigger"))
            && let Ok(oid) = oid.parse()
        {
            ids.extend(self.by_oid(KeyKind::Constraint, oid));
        }
        Some(ids)
    }

    fn by_type_name(&self, name: &str) -> Option<Vec<u32>> {
        let mut ids = self.by_name(name)?;
        if let Some(element) = name.strip_prefix('_') {
            if !has_plain_array_name(element) {
                return None;
            }
            ids.extend(self.by_name(element)?);
        }
        Some(ids)
    }

    fn by_constraint_name(&self, name: &str) -> Option<Vec<u32>> {
        let snapshot = self.snapshot;
        if self.schemas.is_some() && snapshot.candidates(name).nth(MAX_NAMESAKES).is_some() {
            return None;
        }

        // The directory lacks the names of the constraints of domains, so any type may have one of this name.
        let is_type = |id: &u32| snapshot.object(*id).is_some_and(|object| object.kind == ObjectKind::Type);
        let mut ids = Vec::from_iter(snapshot.candidates(name));
        match &self.schemas {
            Some(schemas) => {
                ids.extend(schemas.iter().flat_map(|schema| snapshot.ids_in_schema(schema)).filter(is_type))
            }
            None => ids.extend(snapshot.of_kind(ObjectKind::Type).map(|object| object.id)),
        }
        Some(ids)
    }

    /// Returns the members of the wanted schemas, if `with_attached` also with the descriptors attached to them.
    fn in_schemas(&self, with_attached: bool) -> Option<Vec<u32>> {
        let mut ids = Vec::new();
        for id in self.schemas.as_ref()?.iter().flat_map(|schema| self.snapshot.ids_in_schema(schema)) {
            ids.push(id);
            if with_attached {
                ids.extend(self.attached(id));
            }
        }
        Some(ids)
    }
}
