//! CREATE and ALTER SCHEMA. The statements inside CREATE SCHEMA are run separately, as is AUTHORIZATION.

use pg::{
    Error, ObjectKind, Result,
    ast::{CreateSchemaStmt, Node},
    catalog::{Catalog, Definition, Schema},
    pg_error,
};

use super::{
    definer::Definer,
    writer::{Writer, require_row},
};
use crate::deparse::identifier;

fn check_not_reserved(name: &str) -> Result<()> {
    if name.starts_with("pg_") {
        return Err(pg_error!(RESERVED_NAME, "unacceptable schema name \"{name}\"")
            .with_detail("The prefix \"pg_\" is reserved for system schemas."));
    }
    Ok(())
}

fn duplicate_schema(name: &str) -> Error {
    pg_error!(DUPLICATE_SCHEMA, "schema \"{name}\" already exists")
}

/// Fails with 42P06 or 42939 if a schema cannot be renamed to `name`.
pub fn check_new_schema_name(catalog: &dyn Catalog, name: &str) -> Result<()> {
    if catalog.schema_named(name).is_some() && !pg::aliases::is_alias_schema(name) {
        return Err(duplicate_schema(name));
    }
    check_not_reserved(name)
}

pub(super) fn create(definer: &mut Definer<'_>, create: &CreateSchemaStmt) -> Result<Definition> {
    let name = definer.stored.map(|stored| stored.schema).or(create.schemaname.as_deref()).unwrap_or_default();
    if !definer.is_loading() {
        check_not_reserved(name)?;
        if let Some(existing) = definer.catalog().schema_named(name) {
            definer.existing = Some((existing.oid, name.to_owned()));
            return definer.skip_if(create.if_not_exists, duplicate_schema(name)).map(|()| Definition::default());
        }
    }

    let mut definition = Definition::new(definer.id);
    definition.push(Schema { oid: definer.id, name: name.to_owned() });
    Ok(definition)
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    if definer.is_loading() {
        return Ok(());
    }

    let schema = require_row(definition.all_mut::<Schema>().next())?;
    let (_, name) = definer.moved(node, 0, &schema.name)?;
    check_new_schema_name(&**definer.catalog(), &name)?;
    schema.name = name;
    Ok(())
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    let name = &require_row(definition.first::<Schema>())?.name;
    let object = &mut writer.stored.object;
    object.kind = ObjectKind::Schema;
    object.schema = name.clone();
    object.name = name.clone();
    writer.push(format!("CREATE SCHEMA {}", identifier(name)));
    Ok(())
}
