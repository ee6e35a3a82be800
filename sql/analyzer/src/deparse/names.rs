//! The names of objects. A name has its schema unless the search path finds the same object without it.

use pg::{
    Error, Result, aliases,
    catalog::{Function, Operator},
    oids,
};

use super::Deparser;

/// Quotes an identifier if it needs quotes.
pub fn identifier(name: &str) -> String {
    pg::quoted(name)
}

/// Writes a string literal.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Returns the row that a look-up by oid has found.
pub(super) fn require_row<T>(row: Option<T>, kind: &str, oid: u32) -> Result<T> {
    row.ok_or_else(|| Error::internal(format!("cache lookup failed for {kind} {oid}")))
}

impl Deparser<'_> {
    /// Returns the name of a schema, with a dot. The session's own temporary schema is shown as `pg_temp`.
    fn qualifier(&self, namespace: u32) -> Result<String> {
        let schema = require_row(self.catalog.schema(namespace), "namespace", namespace)?;
        let is_own = self.path.contains(&namespace) && schema.name.starts_with("pg_temp_");
        Ok(if is_own { "pg_temp.".to_owned() } else { identifier(&schema.name) + "." })
    }

    /// Returns a name with its schema.
    pub fn qualified_name(&self, namespace: u32, name: &str) -> Result<String> {
        Ok(self.qualifier(namespace)? + &identifier(name))
    }

    /// Returns whether the search path reaches `namespace` before any schema that `has_rival`.
    fn is_visible(&self, namespace: u32, has_rival: impl Fn(u32) -> bool) -> bool {
        self.path.iter().find(|schema| **schema == namespace || has_rival(**schema)) == Some(&namespace)
    }

    pub(super) fn visible_name(&self, namespace: u32, name: &str, has_rival: impl Fn(u32) -> bool) -> Result<String> {
        if self.is_visible(namespace, has_rival) { Ok(identifier(name)) } else { self.qualified_name(namespace, name) }
    }

    /// In a stored text, returns the id by which this oid is referred to.
    fn stored_owner(&self, oid: u32) -> Option<u32> {
        if self.is_stored() && oids::is_user_defined(oid) { self.catalog.id_for_reference(oid) } else { None }
    }

    /// In a stored text, returns the alias schema of a user's object, with a dot.
    fn pin(&self, oid: u32) -> Option<String> {
        self.stored_owner(oid).map(|id| aliases::schema_name(id) + ".")
    }

    /// In a stored text, returns the marker of a user's object or table, after a space.
    pub(super) fn marker(&self, oid: u32) -> String {
        self.stored_owner(oid).map_or_else(String::new, |id| format!(" {}", aliases::marker(id)))
    }

    /// The name of a type with its modifier (-1 for none).
    pub fn type_name(&self, oid: u32, typmod: i32) -> Result<String> {
        self.formatted_type(oid, Some(typmod))
    }

    /// The name of a type where modifiers do not count, as in a function's signature.
    pub fn plain_type_name(&self, oid: u32) -> Result<String> {
        self.formatted_type(oid, None)
    }

    fn formatted_type(&self, oid: u32, typmod: Option<i32>) -> Result<String> {
        require_row(self.catalog.type_of(oid), "type", oid)?;
        Ok(pg::kernel::format_type(&**self.catalog, &self.session.schemas, oid, typmod))
    }

    /// The name of a table, view, sequence or index.
    pub fn relation_name(&self, oid: u32) -> Result<String> {
        let row = require_row(self.catalog.relation(oid), "relation", oid)?;
        if self.is_stored() {
            return self.qualified_name(row.namespace, &row.name);
        }
        self.visible_name(row.namespace, &row.name, |schema| self.catalog.relation_named(schema, &row.name).is_some())
    }

    /// The name of a relation with its schema.
    pub fn qualified_relation_name(&self, oid: u32) -> Result<String> {
        let row = require_row(self.catalog.relation(oid), "relation", oid)?;
        self.qualified_name(row.namespace, &row.name)
    }

    /// The name of the table in the head of a definition, which has its schema unless the style is pretty.
    pub fn subject_name(&self, oid: u32) -> Result<String> {
        if self.is_pretty() { self.relation_name(oid) } else { self.qualified_relation_name(oid) }
    }

    /// The name of a function. A stored text pins it: `pg_object_17.f`.
    pub fn function_name(&self, oid: u32) -> Result<String> {
        self.called_name(oid, &[])
    }

    /// The name of a function in a call with arguments of these types, for which another overload may be exact.
    pub(super) fn called_name(&self, oid: u32, types: &[u32]) -> Result<String> {
        let row = require_row(self.catalog.function(oid), "function", oid)?;
        if let Some(schema) = self.pin(oid) {
            return Ok(schema + &identifier(&row.name));
        }

        let has = |schema: u32, inputs: &[u32]| {
            let is_rival = |other: &Function| other.namespace != row.namespace && other.input_types == inputs;
            self.catalog.functions_named(schema, &row.name).iter().any(|other| is_rival(other))
        };
        if !types.is_empty() && types != row.input_types && self.path.iter().any(|schema| has(*schema, types)) {
            return self.qualified_name(row.namespace, &row.name);
        }
        self.visible_name(row.namespace, &row.name, |schema| has(schema, &row.input_types))
    }

    /// The name of a function with its real schema, never pinned, for places that look it up by exact argument types.
    pub fn qualified_function_name(&self, oid: u32) -> Result<String> {
        let row = require_row(self.catalog.function(oid), "function", oid)?;
        self.qualified_name(row.namespace, &row.name)
    }

    /// An operator as it stands in an expression: `+` or `OPERATOR(schema.+)`.
    pub fn operator_name(&self, oid: u32) -> Result<String> {
        let row = require_row(self.catalog.operator(oid), "operator", oid)?;
        let Operator { name, namespace, left, right, .. } = &*row;
        let schema = match self.pin(oid) {
            Some(schema) => schema,
            None if self
                .is_visible(*namespace, |schema| self.catalog.operator_for(schema, name, *left, *right).is_some()) =>
            {
                return Ok(name.clone());
            }
            None => self.qualifier(*namespace)?,
        };
        Ok(format!("OPERATOR({schema}{name})"))
    }

    /// The name of a collation. A stored text pins it.
    pub fn collation_name(&self, oid: u32) -> Result<String> {
        let row = require_row(self.catalog.collation(oid), "collation", oid)?;
        let has_rival = |schema| self.catalog.collation_named(schema, &row.name).is_some();
        self.pinned_name(oid, row.namespace, &row.name, has_rival)
    }

    /// The name of an operator class. A stored text pins it.
    pub fn operator_class_name(&self, oid: u32) -> Result<String> {
        let row = require_row(self.catalog.operator_class(oid), "opclass", oid)?;
        let has_rival = |schema| self.catalog.operator_class_named(row.method, schema, &row.name).is_some();
        self.pinned_name(oid, row.namespace, &row.name, has_rival)
    }

    fn pinned_name(&self, oid: u32, namespace: u32, name: &str, has_rival: impl Fn(u32) -> bool) -> Result<String> {
        self.pin(oid)
            .map_or_else(|| self.visible_name(namespace, name, has_rival), |schema| Ok(schema + &identifier(name)))
    }
}
