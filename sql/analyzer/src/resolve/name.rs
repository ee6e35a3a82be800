//! Qualified names and the search path (manual, 5.10), and the look-ups of relations and collations.

use std::sync::Arc;

use pg::{
    Error, Result, SqlState,
    ast::RangeVar,
    catalog::{CatalogRow, Function, Relation, Rule, Trigger, Type, extension_types},
    oids::PG_CATALOG,
    pg_error,
};

use crate::{
    analyzer::Analyzer,
    lookups::Lookup,
    syntax::{error_at, or_at, position},
};

/// The start of the real name of a temporary schema.
const TEMPORARY: &str = "pg_temp_";

/// The oids below this one are those of built-in rows.
pub(super) const FIRST_USER_OID: u32 = 16_384;

impl Analyzer<'_> {
    /// Records a look-up that has found at most one row, and returns that row.
    pub(crate) fn recorded<R: CatalogRow + Send + Sync>(&self, lookup: Lookup, row: Option<Arc<R>>) -> Option<Arc<R>> {
        self.lookups.borrow_mut().record(lookup, row.as_slice());
        row
    }

    /// Returns the oid of the schema with this name. `pg_temp` is the session's temporary schema.
    pub fn find_schema(&self, name: &str) -> Option<u32> {
        let temporary = || self.session.schemas.iter().find(|schema| schema.starts_with(TEMPORARY));
        let name = if name == "pg_temp" { temporary()? } else { name };
        let oid = self.catalog.schema_named(name).map(|schema| schema.oid);
        if oid != Some(PG_CATALOG) {
            self.lookups.borrow_mut().record_oid(Lookup::Schema(name.to_owned()), oid);
        }
        oid
    }

    /// Returns the oids of the schemas of a search path. `pg_catalog` comes first unless the path has it.
    pub(crate) fn path_of(&self, schemas: &[String]) -> Vec<u32> {
        let mut path = Vec::from_iter(schemas.iter().filter_map(|name| self.find_schema(name)));
        if !path.contains(&PG_CATALOG) {
            path.insert(0, PG_CATALOG);
        }
        path
    }

    /// Splits a dotted name into its schema, if it has one, and its last part.
    pub fn split_name<'n>(&self, names: &[&'n str]) -> Result<(Option<&'n str>, &'n str)> {
        match *names {
            [name] => Ok((None, name)),
            [schema, name] => Ok((Some(schema), name)),
            [database, schema, name] if database == self.session.database => Ok((Some(schema), name)),
            [_, _, _] => {
                let message = format!("cross-database references are not implemented: {}", names.join("."));
                Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
            }
            _ => Err(pg_error!(SYNTAX_ERROR, "improper qualified name (too many dotted names): {}", names.join("."))),
        }
    }

    /// Returns the schemas in which a dotted name is searched, and its last part. Fails with 3F000 for an unknown schema.
    pub fn search_schemas<'n>(&self, names: &[&'n str]) -> Result<(Vec<u32>, &'n str)> {
        match self.split_name(names)? {
            (None, name) => Ok((self.source.path.clone(), name)),
            (Some(schema), name) => match self.find_schema(schema) {
                Some(oid) => Ok((vec![oid], name)),
                None => Err(pg_error!(INVALID_SCHEMA_NAME, "schema \"{schema}\" does not exist")),
            },
        }
    }

    /// Like [`Analyzer::search_schemas`] for functions and operators, which the path never finds in a temporary schema.
    pub(crate) fn routine_schemas<'n>(&self, names: &[&'n str]) -> Result<(Vec<u32>, &'n str)> {
        let (mut schemas, name) = self.search_schemas(names)?;
        if names.len() == 1 {
            schemas.retain(|oid| !self.is_temporary_schema(*oid));
        }
        Ok((schemas, name))
    }

    /// If a stored text applies an unqualified function or operator to a string type of an extension, such as `citext`,
    /// returns that type. Its own overloads apply although no path has their schema: a stored text has a cast wherever
    /// it means those of `text`.
    pub(super) fn stored_string_type(&self, names: &[&str], types: &[u32]) -> Option<Arc<Type>> {
        self.source.stored.as_ref().filter(|sql| names.len() == 1 && sql.path().is_empty())?;
        let mut rows =
            types.iter().filter(|ty| **ty >= FIRST_USER_OID).filter_map(|ty| self.catalog.type_of(self.base_type(*ty)));
        rows.find(|row| row.category == b'S' && extension_types::is_base_type(row))
    }

    pub(super) fn is_temporary_schema(&self, oid: u32) -> bool {
        oid >= FIRST_USER_OID && self.catalog.schema(oid).is_some_and(|schema| schema.name.starts_with(TEMPORARY))
    }

    /// Checks USAGE on the schema of an object that the user has written with a qualified name. If the name has found
    /// nothing, `object` is the schema itself.
    pub(crate) fn check_usage(&self, is_qualified: bool, object: u32) -> Result<()> {
        let is_of_user = self.source.stored.is_none() && !self.is_of_subscription();
        match &self.session.user.authority {
            Some(authority) if is_qualified && is_of_user => authority.check_schema_of(object),
            _ => Ok(()),
        }
    }

    /// Looks up a relation in a schema, or else on the search path.
    pub fn find_relation(&self, schema: Option<&str>, name: &str) -> Option<Arc<Relation>> {
        let find = |schema: &u32| {
            self.recorded(Lookup::RelationNamed(*schema, name.to_owned()), self.catalog.relation_named(*schema, name))
        };
        let relation = match schema {
            Some(schema) => find(&self.find_schema(schema)?)?,
            None => self.source.path.iter().find_map(find)?,
        };

        self.lookups.borrow_mut().named_relations.push(relation.oid);
        Some(relation)
    }

    /// Looks up a relation. Fails with 42P01 if there is none, and with 42501 without USAGE on its schema.
    pub fn relation(&self, name: &RangeVar) -> Result<Arc<Relation>> {
        let schema = name.schemaname.as_deref();
        let at = position(name.location);
        let table = name.relname.as_deref().unwrap_or_default();
        let written = || schema.map_or_else(|| table.to_owned(), |schema| format!("{schema}.{table}"));
        if let Some(database) = name.catalogname.as_deref().filter(|database| *database != self.session.database) {
            let message = format!("cross-database references are not implemented: \"{database}.{}\"", written());
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at));
        }

        let missing = || error_at(SqlState::UNDEFINED_TABLE, format!("relation \"{}\" does not exist", written()), at);
        let relation = self.find_relation(schema, table).ok_or_else(missing)?;
        self.check_usage(schema.is_some(), relation.oid).map_err(or_at(at))?;
        Ok(relation)
    }

    /// Looks up a relation by its oid. Fails with 42P01 if there is none.
    pub fn relation_by_oid(&self, oid: u32) -> Result<Arc<Relation>> {
        self.recorded(Lookup::Relation(oid), self.catalog.relation(oid))
            .ok_or_else(|| pg_error!(UNDEFINED_TABLE, "relation with OID {oid} does not exist"))
    }

    /// Looks up a function by its oid. Fails with 42883 if there is none.
    pub fn function_by_oid(&self, oid: u32) -> Result<Arc<Function>> {
        let function = self.catalog.function(oid);
        let function = if oid < FIRST_USER_OID { function } else { self.recorded(Lookup::Function(oid), function) };
        function.ok_or_else(|| pg_error!(UNDEFINED_FUNCTION, "function with OID {oid} does not exist"))
    }

    /// Returns the rules of a relation, ordered by name.
    pub fn rules_of(&self, relation: u32) -> Vec<Arc<Rule>> {
        if pg::oids::is_system(relation) {
            return pg::catalog::builtin::rules(relation);
        }

        if self.is_of_subscription() {
            return Vec::new();
        }

        let rules = self.catalog.rules(relation);
        self.lookups.borrow_mut().record(Lookup::Rules(relation), &rules);
        rules
    }

    /// Returns the triggers of a relation, ordered by name.
    pub fn triggers_of(&self, relation: u32) -> Vec<Arc<Trigger>> {
        let triggers = self.catalog.triggers(relation);
        self.lookups.borrow_mut().record(Lookup::Triggers(relation), &triggers);
        triggers
    }

    /// Returns the oid of a collation. Fails with 42704 if there is none.
    pub fn collation_name(&self, names: &[&str], at: Option<usize>) -> Result<u32> {
        let (schemas, name) = self.routine_schemas(names).map_err(or_at(at))?;
        let first_match = schemas.into_iter().find_map(|schema| {
            let oid = self.catalog.collation_named(schema, name).map(|collation| collation.oid);
            self.lookups.borrow_mut().record_oid(Lookup::CollationNamed(schema, name.to_owned()), oid);
            oid
        });

        let collation = first_match.ok_or_else(|| {
            let message = format!("collation \"{}\" for encoding \"UTF8\" does not exist", names.join("."));
            error_at(SqlState::UNDEFINED_OBJECT, message, at)
        })?;
        self.check_usage(names.len() > 1 && collation >= FIRST_USER_OID, collation).map_err(or_at(at))?;
        Ok(collation)
    }
}
