//! Type names as they are written, with their modifiers and array bounds.

use std::sync::Arc;

use pg::{
    Error, Level, Result, SqlState,
    ast::{Node, RangeVar, TypeName},
    catalog::Type,
    pg_bail,
};

use super::name::FIRST_USER_OID;
use crate::{
    analyzer::Analyzer,
    lookups::Lookup,
    syntax::{error_at, names, nodes, or_at, position},
};

/// Returns a type name as messages show it.
pub(crate) fn type_name_text(name: &TypeName) -> String {
    let percent = if name.pct_type { "%TYPE" } else { "" };
    format!("{}{percent}{}", names(&name.names).join("."), if name.arrayBounds.is_empty() { "" } else { "[]" })
}

fn modifier_word(node: &Node) -> Option<String> {
    let value = match node {
        Node::A_Const(constant) => constant.val.as_ref(),
        Node::ColumnRef(name) if name.fields.len() == 1 => name.fields[0].as_ref(),
        _ => None,
    };
    match value? {
        Node::Integer(number) => Some(number.to_string()),
        Node::Float(text) | Node::String(text) => Some(text.to_string()),
        _ => None,
    }
}

impl Analyzer<'_> {
    /// Resolves a type name to the oid of the type and its modifier. Fails with 42704 if there is no such type.
    pub fn type_name(&mut self, name: &TypeName) -> Result<(u32, i32)> {
        let at = position(name.location);
        let missing =
            || error_at(SqlState::UNDEFINED_OBJECT, format!("type \"{}\" does not exist", type_name_text(name)), at);
        let row = self.type_of_name(name).map_err(or_at(at))?.ok_or_else(missing)?;
        let typmod = self.modifier(name, &row).map_err(or_at(at))?;
        Ok((row.oid, typmod))
    }

    /// Returns the oid of the type with a name. Its modifier is not read.
    pub fn find_type_name(&mut self, name: &TypeName) -> Result<Option<u32>> {
        Ok(self.type_of_name(name).map_err(or_at(position(name.location)))?.map(|row| row.oid))
    }

    /// Looks up a type by its dotted name. Unless `may_be_temporary`, the path skips the temporary schema.
    pub fn type_named(&self, names: &[&str], may_be_temporary: bool) -> Result<Option<Arc<Type>>> {
        let (schemas, name) = if may_be_temporary { self.search_schemas(names)? } else { self.routine_schemas(names)? };
        let ty = schemas.iter().find_map(|&schema| match self.catalog.type_named(schema, name) {
            Some(row) if row.oid < FIRST_USER_OID => Some(row),
            ty => self.recorded(Lookup::TypeNamed(schema, name.to_owned()), ty),
        });
        let named = ty.as_ref().map(|row| row.oid).or(schemas.first().copied());
        named.map_or(Ok(()), |oid| self.check_usage(names.len() > 1 && oid >= FIRST_USER_OID, oid))?;
        Ok(ty)
    }

    fn type_of_name(&mut self, name: &TypeName) -> Result<Option<Arc<Type>>> {
        if name.names.is_empty() {
            return Ok(self.find_type(name.typeOid));
        }
        if name.pct_type {
            return self.column_type(name).map(|ty| self.find_type(ty));
        }
        let ty = self.type_named(&names(&name.names), true)?;
        Ok(if name.arrayBounds.is_empty() { ty } else { ty.and_then(|row| self.find_type(row.array)) })
    }

    /// Resolves `table.column%TYPE`.
    fn column_type(&mut self, name: &TypeName) -> Result<u32> {
        let parts = names(&name.names);
        let Some((column, table @ ([_] | [_, _] | [_, _, _]))) = parts.split_last() else {
            let amount = if parts.len() < 2 { "few" } else { "many" };
            pg_bail!(SYNTAX_ERROR, "improper %TYPE reference (too {amount} dotted names): {}", parts.join("."));
        };

        let relation = self.relation_named(table).map_err(|error| error.with_position(None))?;
        let Some((_, column)) = relation.column_named(column) else {
            pg_bail!(UNDEFINED_COLUMN, "column \"{column}\" of relation \"{}\" does not exist", relation.name);
        };

        let message = format!("type reference {} converted to {}", type_name_text(name), self.type_text(column.ty));
        self.notices.push(Error::new(SqlState::SUCCESSFUL_COMPLETION, message).as_notice());
        Ok(column.ty)
    }

    /// Like [`Analyzer::relation`] for a dotted name. Fails with 3F000 if its schema does not exist.
    pub fn relation_named(&self, names: &[&str]) -> Result<Arc<pg::catalog::Relation>> {
        self.search_schemas(names)?;
        let (schema, name) = self.split_name(names)?;
        let schemaname = schema.map(Into::into);
        let relname = Some(name.into());
        self.relation(&RangeVar { schemaname, relname, location: -1, ..RangeVar::default() })
    }

    fn modifier(&mut self, name: &TypeName, row: &Type) -> Result<i32> {
        if name.typmods.is_empty() {
            return Ok(name.typemod);
        }

        let syntax = |message: String| Err(Error::new(SqlState::SYNTAX_ERROR, message));
        if row.functions.modifier_input == 0 {
            return syntax(format!("type modifier is not allowed for type \"{}\"", type_name_text(name)));
        }

        let Some(words) = nodes(&name.typmods).map(modifier_word).collect::<Option<Vec<_>>>() else {
            return syntax("type modifiers must be simple constants or identifiers".to_owned());
        };
        self.encode_modifier(row.oid, &words, position(name.location))
    }

    /// Encodes the words of a type's modifier. A precision that is too great is reduced, with a warning.
    pub(crate) fn encode_modifier(&mut self, ty: u32, words: &[String], at: Option<usize>) -> Result<i32> {
        let mut warnings = Vec::new();
        let typmod = pg::catalog::with_current(self.catalog, || pg::kernel::modifier_input(ty, words, &mut warnings))?;
        self.notices.extend(warnings.into_iter().map(|warning| warning.with_level(Level::Warning).with_position(at)));
        Ok(typmod)
    }
}
