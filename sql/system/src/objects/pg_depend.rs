//! The rows of `pg_depend`: the [dependencies](catalog::dependency) between catalog objects.

use std::collections::BTreeSet;

use catalog::{Address, dependency, error::SqlResult, system_table::SystemTable};
use pg::{
    Dependency,
    DependencyKind::{self, Auto, Internal, Normal, PartitionPri, PartitionSec},
    ObjectKind, Value,
    catalog::{
        Function, Operator, PG_CAST, PG_COLLATION, PG_CONSTRAINT, PG_EXTENSION, PG_LANGUAGE, PG_NAMESPACE, PG_OPERATOR,
        PG_PROC, PG_TRIGGER, PG_TYPE, RelationKind, Trigger, extension_types,
    },
    oids::PLPGSQL,
};

use crate::{object_address::address_values, relations::internal_objects, scan::Selection};

pub fn add_rows(rows: &mut SystemTable, selection: Selection<'_>) -> SqlResult<()> {
    let snapshot = selection.snapshot;
    let dependencies = dependency::of(snapshot, selection.ids.iter().copied())
        .into_iter()
        .chain(internal_objects::dependencies(selection));
    let dependencies = dependencies.chain(of_type_members(selection)?).chain(implied_dependencies(selection)?);
    for Dependency { dependent, referenced, kind } in dependencies {
        let row = [dependent, referenced].into_iter().flat_map(address_values).chain([Value::Char(kind.code() as u8)]);
        rows.extend(vec![row.collect()]);
    }
    Ok(())
}

/// Returns the rows that DROP does not need, because others imply them: those of views' columns, of languages, of the
/// constructors of ranges, and of the copies of triggers on partitions.
fn implied_dependencies(selection: Selection<'_>) -> SqlResult<BTreeSet<Dependency>> {
    let snapshot = selection.snapshot;
    let mut rows = BTreeSet::new();
    let mut add = |dependent, kind, referenced| _ = rows.insert(Dependency { dependent, referenced, kind });
    let user_defined = |class: u32, oid: u32| snapshot.owner_of(oid).map(|_| Address::new(class, oid));

    for view in selection.relations()?.iter().filter(|relation| relation.kind == RelationKind::View) {
        for (column, attribute) in (1..).zip(&view.columns) {
            for referenced in
                user_defined(PG_TYPE, attribute.ty).into_iter().chain(user_defined(PG_COLLATION, attribute.collation))
            {
                add(Address { column, ..Address::relation(view.oid) }, Normal, referenced);
            }
        }
    }

    for function in selection.rows::<Function>()? {
        let address = Address::new(PG_PROC, function.oid);
        let object = snapshot.object_with(function.oid);
        if function.language == PLPGSQL {
            add(address, Normal, Address::new(PG_LANGUAGE, PLPGSQL));
        } else if object.is_some_and(|object| object.kind == ObjectKind::Type && object.extension.is_none()) {
            let types = function.input_types.iter().chain([&function.result]);
            for referenced in types.filter_map(|ty| user_defined(PG_TYPE, *ty)) {
                add(address, Normal, referenced);
            }
            add(address, Normal, Address::new(PG_NAMESPACE, function.namespace));
        }
    }

    for (trigger, parent) in
        selection.rows::<Trigger>()?.iter().flat_map(|trigger| snapshot.with_trigger_copies(trigger))
    {
        let address = Address::new(PG_TRIGGER, trigger.oid);
        let table = Address::relation(trigger.relation);
        let constraint = trigger.constraint.map(|constraint| Address::new(PG_CONSTRAINT, constraint.oid));
        if let Some(constraint) = constraint {
            add(constraint, Auto, table);
        }

        if parent != 0 {
            if let Some(constraint) = constraint {
                add(constraint, Internal, address);
            }
            add(address, Auto, table);
            add(address, PartitionSec, table);
            add(address, PartitionPri, Address::new(PG_TRIGGER, parent));
            if let Some(function) = user_defined(PG_PROC, trigger.function) {
                add(address, Normal, function);
            }
        }
    }
    Ok(rows)
}

/// Makes the operators and casts of an extension's base types members of the extension, so that pg_dump omits them.
fn of_type_members(selection: Selection<'_>) -> SqlResult<Vec<Dependency>> {
    let snapshot = selection.snapshot;
    let mut rows = Vec::new();
    for base in selection.base_types()? {
        let Some(extension) = snapshot.object_with(base.oid).and_then(|object| object.extension) else {
            continue;
        };
        let referenced = Address::new(PG_EXTENSION, extension);
        let definition = snapshot.definition_or_outline(base.oid)?;
        let operators = definition.all::<Operator>().map(|row| Address::new(PG_OPERATOR, row.oid));
        let casts =
            extension_types::listed_casts(snapshot, &base).into_iter().map(|row| Address::new(PG_CAST, row.oid));
        rows.extend(operators.chain(casts).map(|dependent| Dependency {
            dependent,
            referenced,
            kind: DependencyKind::Extension,
        }));
    }
    Ok(rows)
}
