//! Composite types (manual, 8.16). The caller makes the tables follow a change of the attributes.

use pg::{
    Address, DependencyKind, Error, Result, SqlState,
    ast::{AlterTableCmd, AlterTableStmt, AlterTableType, ColumnDef, CompositeTypeStmt, Node, RenameStmt},
    catalog::*,
    collation, oids, pg_bail, pg_error,
};

use crate::{
    define::{
        definer::Definer,
        options::{not_yet, wrong_type},
        writer::{Writer, require_row},
    },
    deparse::identifier,
    syntax::{names, nodes, required},
};

/// The most attributes of a composite type.
const MAX_ATTRIBUTES: i16 = 1600;

/// Resolves the type and the collation of the attribute with this name and number.
fn attribute(definer: &mut Definer<'_>, column: &ColumnDef, name: &str, number: i16) -> Result<Attribute> {
    let type_name = required(column.typeName.as_deref())?;
    let (ty, typmod) = definer.analyzer.type_name(type_name).map_err(|error| error.with_position(None))?;
    let row = require_row(definer.catalog().type_of(ty))?;
    let invalid = |message: String| Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));

    let mut collation = row.collation;
    if let Some(clause) = &column.collClause {
        collation = definer.analyzer.collation_name(&names(&clause.collname), None)?;
        if row.collation == 0 {
            pg_bail!(DATATYPE_MISMATCH, "collations are not supported by type {}", definer.analyzer.type_text(ty));
        }
        if collation != collation::DEFAULT
            && require_row(definer.catalog().collation(collation))?.rules.collator.is_some()
        {
            return Err(not_yet("a collation with a locale on an attribute of a type"));
        }
    }

    if number > MAX_ATTRIBUTES {
        pg_bail!(TOO_MANY_COLUMNS, "tables can have at most {MAX_ATTRIBUTES} columns");
    } else if type_name.setof {
        return invalid(format!("column \"{name}\" cannot be declared SETOF"));
    } else if row.kind_code() == b'p' {
        return invalid(format!("column \"{name}\" has pseudo-type {}", definer.analyzer.type_text(ty)));
    }
    Ok(Attribute::new(name, number, ty, typmod, collation))
}

pub(crate) fn create(definer: &mut Definer<'_>, create: &CompositeTypeStmt) -> Result<Definition> {
    let written = required(create.typevar.as_deref())?;
    let parts = Vec::from_iter(
        [&written.catalogname, &written.schemaname, &written.relname].into_iter().flatten().map(|part| &**part),
    );
    let (namespace, name) = super::creation_name(definer, &parts)?;

    let mut columns = Vec::<Attribute>::new();
    for (number, node) in (1..).zip(nodes(&create.coldeflist)) {
        let Node::ColumnDef(column) = node else { continue };
        let name = column.colname.as_deref().unwrap_or_default();
        if columns.iter().any(|other| other.name == name) {
            pg_bail!(DUPLICATE_COLUMN, "column \"{name}\" specified more than once");
        }
        columns.push(attribute(definer, column, name, number)?);
    }

    if !definer.is_loading() && definer.catalog().relation_named(namespace, name).is_some() {
        pg_bail!(DUPLICATE_TABLE, "relation \"{name}\" already exists");
    }
    if !definer.is_loading() && [oids::PG_CATALOG, oids::PG_TOAST].contains(&namespace) {
        let message = format!("permission denied to create \"{}.{name}\"", definer.schema_name(namespace));
        return Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message)
            .with_detail("System catalog modifications are currently disallowed."));
    }

    let oid = definer.id;
    let mut definition = Definition::new(definer.id);
    let array = definer.part_oid(&Part::Array);
    let row_type = definer.part_oid(&Part::RowType);
    definition.push_with_array(Type { array, ..Type::new(row_type, namespace, name, TypeKind::Composite(oid)) });
    definition.push(Relation {
        oid,
        name: name.to_owned(),
        namespace,
        kind: RelationKind::Composite,
        row_type,
        last_attribute: columns.len() as i16,
        columns,
        ..Relation::default()
    });
    Ok(definition)
}

/// Returns whether a value of the type `ty` is or contains one of the type `target`.
fn contains(catalog: &dyn Catalog, ty: u32, target: u32) -> bool {
    let Some(row) = catalog.type_of(ty).filter(|_| oids::is_user_defined(ty)) else { return false };
    let fields = row.relation().and_then(|oid| catalog.relation(oid));
    let inner = [
        Some(row.element),
        row.domain().map(|domain| domain.base),
        row.range().map(|range| range.subtype),
        row.multirange_of(),
    ];
    let mut parts =
        inner.into_iter().flatten().chain(fields.iter().flat_map(|fields| &fields.columns).map(|column| column.ty));
    ty == target || parts.any(|part| contains(catalog, part, target))
}

fn duplicate_column(relation: &Relation, name: &str) -> Error {
    pg_error!(DUPLICATE_COLUMN, "column \"{name}\" of relation \"{}\" already exists", relation.name)
}

fn apply(definer: &mut Definer<'_>, relation: &mut Relation, command: &AlterTableCmd) -> Result<()> {
    let column = if let Some(Node::ColumnDef(column)) = &command.def { Some(&**column) } else { None };
    let name = command.name.as_deref().or(column.and_then(|column| column.colname.as_deref())).unwrap_or_default();
    let at = relation.columns.iter().position(|other| other.name == name);
    let number = match (command.subtype, at) {
        (AlterTableType::AT_AddColumn, Some(_)) => return Err(duplicate_column(relation, name)),
        (AlterTableType::AT_AddColumn, None) => relation.last_attribute + 1,
        (AlterTableType::AT_DropColumn | AlterTableType::AT_AlterColumnType, None) => {
            let message = format!("column \"{name}\" of relation \"{}\" does not exist", relation.name);
            return definer.skip_if(command.missing_ok, Error::new(SqlState::UNDEFINED_COLUMN, message));
        }
        (AlterTableType::AT_DropColumn, Some(at)) => {
            relation.columns.remove(at);
            return Ok(());
        }
        (AlterTableType::AT_AlterColumnType, Some(at)) => relation.columns[at].number,
        _ => return Err(wrong_type(format!("\"{}\" is a composite type", relation.name))),
    };

    let new = attribute(definer, required(column)?, name, number)?;
    if !definer.is_loading() && contains(&**definer.catalog(), new.ty, relation.row_type) {
        pg_bail!(
            INVALID_TABLE_DEFINITION,
            "composite type {} cannot be made a member of itself",
            definer.analyzer.type_text(relation.row_type)
        );
    }

    relation.last_attribute = relation.last_attribute.max(number);
    match at {
        Some(at) => relation.columns[at] = new,
        None => relation.columns.push(new),
    }
    Ok(())
}

pub(super) fn alter(definer: &mut Definer<'_>, definition: &mut Definition, alter: &AlterTableStmt) -> Result<()> {
    let relation = require_row(definition.all_mut::<Relation>().next())?;
    let mut commands = Vec::from_iter(
        nodes(&alter.cmds)
            .filter_map(|node| if let Node::AlterTableCmd(command) = node { Some(command) } else { None }),
    );
    // As in ALTER TABLE, attributes are dropped first and added last.
    commands.sort_by_key(|command| {
        (command.subtype != AlterTableType::AT_DropColumn, command.subtype == AlterTableType::AT_AddColumn)
    });
    for command in commands {
        apply(definer, relation, command)?;
    }

    let numbers = Vec::from_iter(relation.columns.iter().map(|column| column.number as u32));
    definition.retain::<Comment>(|comment| comment.subject.column == 0 || numbers.contains(&comment.subject.column));
    Ok(())
}

pub(super) fn rename_attribute(definition: &mut Definition, rename: &RenameStmt) -> Result<()> {
    let relation = require_row(definition.all_mut::<Relation>().next())?;
    let old = rename.subname.as_deref().unwrap_or_default();
    let new = rename.newname.as_deref().unwrap_or_default();
    let at = relation.columns.iter().position(|column| column.name == old);
    let at = at.ok_or_else(|| pg_error!(UNDEFINED_COLUMN, "column \"{old}\" does not exist"))?;
    if relation.column_named(new).is_some() {
        return Err(duplicate_column(relation, new));
    }
    relation.columns[at].name = new.to_owned();
    Ok(())
}

/// Writes a composite type. An attribute that was dropped is created and dropped again, so that the later ones keep
/// their numbers.
pub(super) fn write(writer: &mut Writer<'_>, name: &str, relation: &Relation) -> Result<()> {
    let address = Address::relation(relation.oid);
    let mut attributes = Vec::new();
    let mut drops = Vec::new();
    writer.depend(address, DependencyKind::Internal, [Address::new(PG_TYPE, relation.row_type)]);
    for number in 1..=relation.last_attribute {
        let Some(column) = relation.columns.iter().find(|column| column.number == number) else {
            attributes.push(format!("\"...dropped {number}...\" integer"));
            drops.push(format!("DROP ATTRIBUTE \"...dropped {number}...\""));
            continue;
        };
        let address = Address { column: column.number as u32, ..address };
        writer.uses(address, PG_TYPE, [column.ty]);
        let collate = super::collate_clause(writer, address, column.ty, column.collation)?;
        attributes.push(format!(
            "{} {}{collate}",
            identifier(&column.name),
            writer.deparser().type_name(column.ty, column.typmod)?
        ));
    }

    writer.push(format!("CREATE TYPE {name} AS ({})", attributes.join(", ")));
    if !drops.is_empty() {
        writer.stored.statements.push(format!("ALTER TYPE {name} {}", drops.join(", ")));
    }
    Ok(())
}
