//! `Definer`: the state of one CREATE or ALTER, and the resolution of the names that all kinds of objects have.

use std::sync::Arc;

use pg::{
    Error, ObjectKind, ParsedStatement, Result, SqlState, Value,
    ast::{Node, TypeName},
    catalog::{Catalog, Definition, Function, Part, PartOids, StoredSql, aliases},
    oids, pg_error,
    tree::{Expr, ExprKind},
};

use super::options::not_yet;
use crate::Analyzer;

/// The start of the name of each temporary schema.
const TEMPORARY: &str = "pg_temp_";
/// The start of the name of the schema that has a temporary schema's TOAST tables.
const TEMPORARY_TOAST: &str = "pg_toast_temp_";

/// An object's descriptor, as far as [`load`] reads it.
#[derive(Clone, Copy, Debug)]
pub struct StoredObject<'a> {
    /// The object's id, which is the oid of its main row.
    pub id: u32,
    /// The kind of object.
    pub kind: ObjectKind,
    /// The object's present schema, whatever its statements say.
    pub schema: &'a str,
    /// The CREATE statement, and those that follow it.
    pub statements: &'a [String],
    /// The search path of the statements. It is empty if their names are bound.
    pub path: &'a [String],
    /// The search path at the object's creation, which a function's body uses outside a session.
    pub creation_path: &'a [String],
    /// The oids of the object's parts.
    pub parts: &'a PartOids,
}

/// The state of one CREATE or ALTER, or of the loading of one object.
pub(crate) struct Definer<'a> {
    /// Resolves names, and collects the notices.
    pub analyzer: Analyzer<'a>,
    /// The id of the new object, or of the one that is being loaded.
    pub id: u32,
    /// The descriptor while an object is being loaded. Checks are then left out.
    pub stored: Option<&'a StoredObject<'a>>,
    /// The statement.
    pub parsed: &'a ParsedStatement,
    /// The objects that the statement creates or changes besides the one that it names.
    pub others: Vec<Definition>,
    /// The oid of the row that an ALTER names, as an object may have several types or operators.
    pub target: u32,
    /// The oid and the name of the object that CREATE … IF NOT EXISTS has found.
    pub existing: Option<(u32, String)>,
}

impl<'a> Definer<'a> {
    pub(super) fn new(
        analyzer: Analyzer<'a>,
        parsed: &'a ParsedStatement,
        id: u32,
        stored: Option<&'a StoredObject<'a>>,
    ) -> Self {
        Definer { analyzer, id, stored, parsed, others: Vec::new(), target: 0, existing: None }
    }

    pub(crate) fn catalog(&self) -> &'a Arc<dyn Catalog> {
        self.analyzer.catalog
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns the oid of a part of the object that is being loaded, or a provisional one for a new part.
    pub(crate) fn part_oid(&self, part: &Part) -> u32 {
        self.stored.map_or_else(oids::provisional, |stored| stored.parts.get_or_provisional(part))
    }

    /// Sends a notice, or a warning unless it is marked as a notice.
    pub(crate) fn notice(&mut self, notice: Error) {
        self.analyzer.notices.push(notice);
    }

    /// Fails with `error`, or with IF [NOT] EXISTS sends the notice that the statement is skipped.
    pub(crate) fn skip_if(&mut self, is_skipped: bool, error: Error) -> Result<()> {
        if !is_skipped {
            return Err(error);
        }
        let is_duplicate = [SqlState::DUPLICATE_OBJECT, SqlState::DUPLICATE_SCHEMA].contains(&error.state());
        let state = if is_duplicate { error.state() } else { SqlState::SUCCESSFUL_COMPLETION };
        self.notice(Error::new(state, format!("{}, skipping", error.message())).as_notice());
        Ok(())
    }

    /// Returns a copy of the user-defined object that has this oid. Fails with 0A000 for the `action` on another one,
    /// and for a temporary schema, whose record has no definition.
    pub(crate) fn definition(&self, oid: u32, action: &str) -> Result<Definition> {
        let schema = self.schema_name(oid);
        if schema.starts_with(TEMPORARY) || schema.starts_with(TEMPORARY_TOAST) {
            return Err(not_yet("a change of a temporary schema"));
        }

        let catalog = self.catalog();
        let id = catalog.owner_of(oid).filter(|id| catalog.is_object(*id));
        id.and_then(|id| catalog.definition(id)).map(Arc::unwrap_or_clone).ok_or_else(|| not_yet(action))
    }

    /// Returns the oid of the session's schema for temporary objects.
    pub(crate) fn temporary_namespace(&self) -> Result<u32> {
        let name = self.analyzer.session.schemas.iter().find(|schema| schema.starts_with(TEMPORARY));
        name.and_then(|name| self.catalog().schema_named(name)).map(|row| row.oid).ok_or_else(|| no_schema("pg_temp"))
    }

    /// Resolves the name of a schema. Fails with 3F000 if there is none.
    pub(crate) fn namespace(&self, name: &str) -> Result<u32> {
        if name == "pg_temp" {
            return self.temporary_namespace();
        }
        let schema = self.catalog().schema_named(name).filter(|_| !aliases::is_alias_schema(name));
        schema.map(|row| row.oid).ok_or_else(|| no_schema(name))
    }

    pub(crate) fn schema_name(&self, namespace: u32) -> String {
        self.catalog().schema(namespace).map(|row| row.name.clone()).unwrap_or_default()
    }

    /// Returns the schema of a new object whose name has this qualifier. A loaded object is in that of its descriptor.
    pub(crate) fn creation_namespace(&self, schema: Option<&str>) -> Result<u32> {
        if let Some(schema) = self.stored.map(|stored| stored.schema).or(schema) {
            return self.namespace(schema);
        }
        let session = self.analyzer.session;
        let is_temporary = session.user.authority.as_ref().is_some_and(|authority| authority.begins_with_temporary());
        match session.schemas.iter().find(|schema| is_temporary || !schema.starts_with(TEMPORARY)) {
            Some(schema) => self.namespace(schema),
            None => Err(pg_error!(UNDEFINED_SCHEMA, "no schema has been selected to create in")),
        }
    }

    /// Returns the schema and the name of a new object with this dotted name.
    pub(crate) fn creation_name<'n>(&self, parts: &[&'n str]) -> Result<(u32, &'n str)> {
        let (schema, name) = self.analyzer.split_name(parts)?;
        Ok((self.creation_namespace(schema)?, name))
    }

    /// Searches an object with this dotted name. `find` gets each schema in turn.
    pub(crate) fn search<T>(&self, parts: &[&str], find: impl Fn(u32, &str) -> Option<T>) -> Result<Option<T>> {
        let (path, name) = self.analyzer.routine_schemas(parts)?;
        Ok(path.into_iter().find_map(|namespace| find(namespace, name)))
    }

    /// Returns the schema and the name that an object has after RENAME or SET SCHEMA.
    pub(crate) fn moved(&self, node: &Node, namespace: u32, name: &str) -> Result<(u32, String)> {
        match node {
            Node::RenameStmt(rename) => Ok((namespace, rename.newname.as_deref().unwrap_or(name).to_owned())),
            Node::AlterObjectSchemaStmt(alter) if !self.is_loading() => {
                let target = self.namespace(alter.newschema.as_deref().unwrap_or_default())?;
                let schemas = [namespace, target].map(|oid| self.schema_name(oid));
                let place = match () {
                    _ if schemas.iter().any(|schema| schema.starts_with(TEMPORARY)) => "temporary schemas",
                    _ if schemas.iter().any(|schema| schema == "pg_toast") => "TOAST schema",
                    _ => return Ok((target, name.to_owned())),
                };
                Err(pg_error!(FEATURE_NOT_SUPPORTED, "cannot move objects into or out of {place}"))
            }
            Node::AlterObjectSchemaStmt(_) => Ok((namespace, name.to_owned())),
            _ => Err(not_yet("this form of ALTER")),
        }
    }

    /// Applies RENAME or SET SCHEMA to the schema and name of a row. `occupant` describes the object that has a place,
    /// if there is one; that is an error with the code `state`.
    pub(crate) fn relocate(
        &self,
        node: &Node,
        (namespace, name): (&mut u32, &mut String),
        state: SqlState,
        occupant: impl Fn(u32, &str) -> Option<String>,
    ) -> Result<()> {
        let (new_namespace, new_name) = self.moved(node, *namespace, name)?;
        let is_checked = !self.is_loading() && (matches!(node, Node::RenameStmt(_)) || new_namespace != *namespace);
        if is_checked && let Some(other) = occupant(new_namespace, &new_name) {
            let message = format!("{other} already exists in schema \"{}\"", self.schema_name(new_namespace));
            return Err(Error::new(state, message));
        }

        *namespace = new_namespace;
        *name = new_name;
        Ok(())
    }

    /// Resolves a type name without its modifier. An error has no position.
    pub(crate) fn type_oid(&mut self, name: &TypeName) -> Result<u32> {
        Ok(self.analyzer.type_name(name).map_err(|error| error.with_position(None))?.0)
    }

    /// Writes a function's name and argument types as messages do.
    pub(crate) fn signature(&self, parts: &[&str], types: &[u32]) -> String {
        let types = Vec::from_iter(types.iter().map(|oid| self.analyzer.type_text(*oid)));
        format!("{}({})", parts.join("."), types.join(", "))
    }

    /// Returns the function with exactly these argument types. Fails with 42883 if there is none.
    pub(crate) fn exact_function(&self, parts: &[&str], types: &[u32]) -> Result<Arc<Function>> {
        let message = || format!("function {} does not exist", self.signature(parts, types));
        self.analyzer.exact_function(parts, types)?.ok_or_else(|| Error::new(SqlState::UNDEFINED_FUNCTION, message()))
    }

    /// Wraps a part of the statement as it is. It is valid for a stored statement, whose names need no session.
    pub(crate) fn unbound(&self, node: &Node) -> StoredSql {
        StoredSql::parsed(node.clone(), self.parsed.text(), &self.analyzer.session.schemas)
    }
}

/// Returns true for the constant NULL.
pub(super) fn is_null(expr: &Expr) -> bool {
    matches!(expr.kind, ExprKind::Const(Value::Null))
}

fn no_schema(name: &str) -> Error {
    pg_error!(UNDEFINED_SCHEMA, "schema \"{name}\" does not exist")
}
