//! Resolves unqualified names by a session's search path and role. Pure logic, without I/O.

use std::sync::Arc;

use super::CatalogSnapshot;
use crate::{
    database::FIRST,
    descriptor::Table,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    name::{PUBLIC_SCHEMA, RelationName},
    role::POSTGRES_OID,
    sequence::Sequence,
};

/// The roles that a session acts as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SessionRoles {
    /// The oid of `current_user`, whose privileges are checked.
    pub user: u32,
    /// The oid of `session_user`.
    pub session_user: u32,
    /// The setting `row_security`. When it is off, a policy that would apply is an error.
    pub row_security: bool,
    /// True if `session_replication_role` is `replica`, which turns off rules, ordinary triggers and foreign keys.
    pub replica: bool,
    /// True if `restrict_nonsystem_relation_kind` lists views.
    pub restricts_views: bool,
    /// While the past is read: the oid of the session's role, outside of any SECURITY DEFINER function.
    pub past_reader: Option<u32>,
}

impl Default for SessionRoles {
    fn default() -> Self {
        SessionRoles {
            user: POSTGRES_OID,
            session_user: POSTGRES_OID,
            row_security: true,
            replica: false,
            restricts_views: false,
            past_reader: None,
        }
    }
}

/// A session's context for name resolution: its database, search path and user.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SearchPathAndRole {
    /// The id of the session's database.
    pub database: u32,
    /// The schemas of the search path, in order.
    pub path: Arc<[String]>,
    /// The name of the schema for the session's temporary tables. Empty in a context that cannot have temporary tables.
    pub temporary: Arc<str>,
    /// How many schemas of the path come before the temporary schema: 0 unless the path names `pg_temp`.
    pub temporary_at: usize,
    /// How many schemas of the path come before `pg_catalog`: 0 unless the path names it explicitly.
    pub builtins_at: usize,
    /// Whether the search path starts with `pg_catalog`, which is then the current schema.
    pub begins_with_builtins: bool,
    /// Whether the search path starts with `pg_temp`, so that new objects are temporary.
    pub begins_with_temporary: bool,
    /// The session's current user and session user, and the settings that affect their access.
    pub actor: SessionRoles,
    /// The ids of the partitions that this transaction still scans although DETACH PARTITION CONCURRENTLY has begun on
    /// them. Its snapshot predates their detach.
    pub snapshot_partitions: Vec<u32>,
}

impl Default for SearchPathAndRole {
    fn default() -> Self {
        SearchPathAndRole {
            database: FIRST,
            path: Arc::new([PUBLIC_SCHEMA.to_owned()]),
            temporary: "".into(),
            temporary_at: 0,
            builtins_at: 0,
            begins_with_builtins: false,
            begins_with_temporary: false,
            actor: SessionRoles::default(),
            snapshot_partitions: Vec::new(),
        }
    }
}

impl SearchPathAndRole {
    /// Resolves the alias `pg_temp` to the session's temporary schema. Returns any other name unchanged.
    pub fn meant<'a>(&'a self, schema: &'a str) -> &'a str {
        if schema == "pg_temp" { &self.temporary } else { schema }
    }
    /// Returns the schemas to search, in order, including the temporary schema.
    pub fn schemas(&self) -> impl Iterator<Item = &str> {
        let temporary = Some(&*self.temporary).filter(|schema| !schema.is_empty());
        let (before, behind) = self.path.split_at(self.temporary_at);
        before.iter().map(String::as_str).chain(temporary).chain(behind.iter().map(String::as_str))
    }
    /// Returns the schemas in the order of name lookup, with `pg_catalog` unless it comes first.
    pub fn lookup_order(&self) -> Vec<String> {
        self.with_builtins(self.schemas().map(str::to_owned).collect())
    }
    /// Inserts `pg_catalog` into the list `schemas`, at the position that it has in the search path. Inserts nothing if
    /// that position is the front, because `pg_catalog` is implicitly searched first.
    pub fn with_builtins(&self, mut schemas: Vec<String>) -> Vec<String> {
        let before = &self.path[..self.builtins_at];
        if let Some(last) = schemas.iter().rposition(|schema| before.contains(schema)) {
            schemas.insert(last + 1, crate::name::PG_CATALOG.to_owned());
        }
        schemas
    }
}

impl CatalogSnapshot {
    /// Returns the context in which unqualified names are resolved.
    pub fn searched(&self) -> &SearchPathAndRole {
        &self.name_context
    }

    /// Returns a copy of this catalog that resolves names with the search path and user in `searched`.
    pub fn seen_from(&self, searched: SearchPathAndRole) -> Self {
        CatalogSnapshot { name_context: searched, ..self.clone() }
    }

    /// Sets the context in which unqualified names are resolved.
    pub fn search(&mut self, searched: SearchPathAndRole) {
        self.name_context = searched;
    }

    /// Returns the schema in which to create a new relation. Fails with 3F000 if the schema does not exist, and with
    /// 42501 for a system schema.
    pub fn creation_schema(&self, name: &RelationName, temporary: bool) -> SqlResult<String> {
        let missing = |schema: &str| sql_error!(INVALID_SCHEMA_NAME, "schema \"{schema}\" does not exist");
        let denied = |schema: &str| sql_error!(INSUFFICIENT_PRIVILEGE, "permission denied for schema {schema}");

        match name.schema.as_deref() {
            None | Some("pg_temp") if temporary => Ok(self.name_context.temporary.to_string()),
            None if self.name_context.begins_with_temporary => Ok(self.name_context.temporary.to_string()),
            Some(explicit_schema) if explicit_schema == &*self.name_context.temporary => Ok(explicit_schema.to_owned()),
            Some(_) if temporary => {
                Err(sql_error!(INVALID_TABLE_DEFINITION, "cannot create temporary relation in non-temporary schema"))
            }
            None => match self.name_context.path.first() {
                Some(first) if first == crate::name::INFORMATION_SCHEMA => Err(denied(first)),
                Some(first) => Ok(first.clone()),
                None => Err(sql_error!(INVALID_SCHEMA_NAME, "no schema has been selected to create in")),
            },
            Some("pg_temp") => Ok(self.name_context.temporary.to_string()),
            Some(system @ ("pg_catalog" | "pg_toast")) => {
                Err(sql_error!(INSUFFICIENT_PRIVILEGE, "permission denied to create \"{system}.{}\"", name.name)
                    .with_detail("System catalog modifications are currently disallowed."))
            }
            Some(system @ ("information_schema" | "flaredb")) => Err(denied(system)),
            Some(schema) if self.has_schema(schema) => Ok(schema.to_owned()),
            Some(other) => Err(missing(other)),
        }
    }

    /// Looks up the table that a statement names, as [`Self::resolve`] does.
    pub fn relation(&self, name: &RelationName) -> SqlResult<&Table> {
        self.resolve(name.schema.as_deref(), &name.name)
    }

    /// Returns the schema of a relation name: the given one, or the first on the search path with a relation of that
    /// name. Returns `None` if the name means a system table.
    pub fn schema_of_relation<'a>(&'a self, schema: Option<&'a str>, name: &str) -> Option<&'a str> {
        match schema {
            Some(schema) => Some(self.name_context.meant(schema)),
            None if name.starts_with("pg_") && pg::relations::named(crate::name::PG_CATALOG, name).is_some() => {
                let before = self.name_context.path[..self.name_context.builtins_at].iter();
                before.map(String::as_str).find(|schema| self.has_relation(schema, name))
            }
            None => self.name_context.schemas().find(|schema| {
                self.has_relation(schema, name)
                    || (*schema == crate::name::INFORMATION_SCHEMA && pg::relations::named(schema, name).is_some())
            }),
        }
    }

    /// Looks up a table by name, on the search path if `schema` is `None`. Fails with 42P01 if it does not exist.
    pub fn resolve(&self, schema: Option<&str>, name: &str) -> SqlResult<&Table> {
        let found = self.schema_of_relation(schema, name).and_then(|schema| self.table(schema, name));
        found.ok_or_else(|| match schema {
            Some(schema) => SqlError::undefined_table(&format!("{schema}.{name}")),
            None => SqlError::undefined_table(name),
        })
    }

    /// Looks up a sequence by name, on the search path if `schema` is `None`. Fails with 42P01 if it does not exist,
    /// and with 42809 if the relation is not a sequence.
    pub fn resolve_sequence(&self, schema: Option<&str>, name: &str) -> SqlResult<&Sequence> {
        let inside = |inside: &str| {
            self.ids_named(inside, name)
                .filter_map(|id| self.sequence(id))
                .find(|candidate| candidate.schema == inside && candidate.name == name)
        };
        if let Some(sequence) = self.schema_of_relation(schema, name).and_then(inside) {
            return Ok(sequence);
        }

        let is_taken = |schema: &str| self.has_relation(schema, name);
        if schema.map_or_else(|| self.name_context.schemas().any(is_taken), is_taken) {
            sql_bail!(WRONG_OBJECT_TYPE, "\"{name}\" is not a sequence");
        }
        Err(SqlError::undefined_table(&schema.map_or_else(|| name.to_owned(), |schema| format!("{schema}.{name}"))))
    }
}
