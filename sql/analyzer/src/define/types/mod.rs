//! User-defined types: enums, composite types, domains, ranges, and the base types of extensions.
//!
//! The id of a composite type's object is the oid of its relation. That of any other is the oid of the declared type.
//! The first type in a definition is the declared one.

pub(super) mod composite;
pub(super) mod domain;
pub(super) mod enumeration;
pub(super) mod range;

use pg::{
    Address, DependencyKind, ObjectKind, Result,
    ast::{DefineStmt, Node, ObjectType},
    catalog::*,
    pg_bail,
};

use super::{
    definer::Definer,
    options::{duplicate, not_yet},
    writer::{Writer, require_row},
};
use crate::syntax::names;

/// Returns whether a type has this name. An array type gives way to another type.
fn is_taken(definer: &Definer<'_>, namespace: u32, name: &str) -> bool {
    !definer.is_loading() && definer.catalog().type_named(namespace, name).is_some_and(|row| !row.is_array())
}

/// Fails with 42710 if a type has this name.
fn check_unused(definer: &Definer<'_>, namespace: u32, name: &str) -> Result<()> {
    if is_taken(definer, namespace, name) { Err(duplicate(format!("type \"{name}\" already exists"))) } else { Ok(()) }
}

/// Returns the schema and the name of a new type.
fn creation_name<'n>(definer: &Definer<'_>, parts: &[&'n str]) -> Result<(u32, &'n str)> {
    let (namespace, name) = definer.creation_name(parts)?;
    check_unused(definer, namespace, name).map(|()| (namespace, name))
}

/// Loads the `CREATE TYPE name` by which the script of an extension declares a base type.
pub(super) fn create_base(definer: &mut Definer<'_>, create: &DefineStmt) -> Result<Definition> {
    let (namespace, name) = definer.creation_name(&names(&create.defnames))?;
    if let Some(stored) = definer.stored
        && let Some(definition) =
            pg::extensions::base_type::definition(&**definer.catalog(), definer.id, stored.parts, namespace, name)
    {
        return Ok(definition);
    }
    Err(not_yet("CREATE TYPE of a base type or a shell type"))
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    match node {
        Node::AlterEnumStmt(alter) => enumeration::alter(definer, definition, alter),
        Node::AlterDomainStmt(alter) => domain::alter(definer, definition, alter),
        Node::AlterTableStmt(alter) => composite::alter(definer, definition, alter),
        Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_DOMCONSTRAINT => {
            domain::rename_constraint(definer, definition, rename)
        }
        Node::RenameStmt(rename)
            if [ObjectType::OBJECT_ATTRIBUTE, ObjectType::OBJECT_COLUMN].contains(&rename.renameType) =>
        {
            composite::rename_attribute(definition, rename)
        }
        _ => relocate(definer, definition, node),
    }
}

/// Runs RENAME or SET SCHEMA. The array type, a composite type's relation and a range's constructors follow.
fn relocate(definer: &Definer<'_>, definition: &mut Definition, node: &Node) -> Result<()> {
    let target = if definer.is_loading() { range::stored_target(definition, node)? } else { definer.target };
    let old = definition
        .get::<Type>(target)
        .cloned()
        .ok_or_else(|| not_yet("ALTER of a function that is a part of a type"))?;
    let (mut namespace, name) = definer.moved(node, old.namespace, &old.name)?;
    let place = match node {
        Node::AlterObjectSchemaStmt(alter) if definer.is_loading() && old.multirange_of().is_some() => {
            namespace = definer.namespace(alter.newschema.as_deref().unwrap_or_default()).unwrap_or(namespace);
            String::new()
        }
        Node::AlterObjectSchemaStmt(_) if namespace == old.namespace => return Ok(()),
        Node::AlterObjectSchemaStmt(_) => format!(" in schema \"{}\"", definer.schema_name(namespace)),
        _ => String::new(),
    };

    let has_relation = !definer.is_loading()
        && old.relation().is_some()
        && definer.catalog().relation_named(namespace, &name).is_some();
    if is_taken(definer, namespace, &name) && !(has_relation && place.is_empty()) {
        return Err(duplicate(format!("type \"{name}\" already exists{place}")));
    } else if has_relation {
        pg_bail!(DUPLICATE_TABLE, "relation \"{name}\" already exists{place}");
    }
    set_name(definition, target, namespace, &name)
}

fn set_name(definition: &mut Definition, oid: u32, namespace: u32, name: &str) -> Result<()> {
    let row = require_row(definition.get_mut::<Type>(oid))?;
    row.namespace = namespace;
    row.name = name.to_owned();
    let array = row.array_type();
    let is_range = row.range().is_some();

    for constructor in definition.all_mut::<Function>() {
        if constructor.result == oid {
            constructor.name = name.to_owned();
        }
        if is_range {
            constructor.namespace = namespace;
        }
    }

    if let Some(row) = definition.get_mut::<Type>(array.oid) {
        row.clone_from(&array);
    }
    for row in definition.all_mut::<Relation>() {
        row.namespace = namespace;
        row.name = name.to_owned();
    }
    Ok(())
}

/// Returns the COLLATE clause for a value of the type `ty`, which is empty if the collation is that of the type.
fn collate_clause(writer: &mut Writer<'_>, dependent: Address, ty: u32, collation: u32) -> Result<String> {
    if collation == 0 || collation == require_row(writer.new.type_of(ty))?.collation {
        return Ok(String::new());
    }
    writer.uses(dependent, PG_COLLATION, [collation]);
    Ok(format!(" COLLATE {}", writer.deparser().collation_name(collation)?))
}

pub(super) fn write(writer: &mut Writer<'_>, definition: &Definition) -> Result<()> {
    let row = require_row(definition.all::<Type>().find(|row| !row.is_array()))?;
    let name = writer.identify(ObjectKind::Type, row.namespace, &row.name)?;
    for row in definition.all::<Type>() {
        let address = Address::new(PG_TYPE, row.oid);
        if row.is_array() {
            writer.depend(address, DependencyKind::Internal, [Address::new(PG_TYPE, row.element)])
        } else {
            writer.uses(address, PG_NAMESPACE, [row.namespace])
        }
    }

    match &row.kind {
        TypeKind::Enum(labels) => enumeration::write(writer, &name, labels),
        TypeKind::Domain(domain) => domain::write(writer, &name, row, domain)?,
        TypeKind::Range(range) => range::write(writer, definition, row, range)?,
        TypeKind::Composite(relation) => {
            composite::write(writer, &name, require_row(definition.get::<Relation>(*relation))?)?
        }
        _ => writer.push(format!("CREATE TYPE {name}")),
    }
    Ok(())
}
