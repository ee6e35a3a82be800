//! Finds the dependencies of views, types, functions, operators, triggers and extensions. The analyser derives most of
//! them from an object's definition. Pure logic, without I/O.

use pg::{
    Dependency,
    DependencyKind::{Auto, Extension, Internal, Normal},
    ObjectKind,
    catalog::{PG_EXTENSION, PG_NAMESPACE, PG_POLICY, PG_PROC, PG_PUBLICATION, PG_REWRITE, Part},
};

use super::{DependencySet, is_droppable, schema_address};
use crate::{Address, CatalogSnapshot, Object, oids};

pub(super) fn add_dependencies<'a>(
    rows: &mut DependencySet,
    catalog: &CatalogSnapshot,
    objects: impl Iterator<Item = &'a Object>,
) {
    for object in objects {
        match object.kind {
            ObjectKind::Schema | ObjectKind::TemporarySchema | ObjectKind::Note => {}
            ObjectKind::Collation => {
                rows.add(super::collation_address(object.id), Normal, [schema_address(catalog, &object.schema)]);
            }
            ObjectKind::Extension => {
                let address = |extension: &Object| Address::new(PG_EXTENSION, extension.id);
                let required =
                    pg::extensions::named(&object.name).and_then(|extension| catalog.extension(extension.requires?));
                rows.add(address(object), Normal, required.map(address));
                let names = object.script_extension().into_iter().flat_map(|extension| &extension.requires);
                rows.add(address(object), Normal, names.filter_map(|name| catalog.extension(name)).map(address));
                rows.add(address(object), Normal, [schema_address(catalog, &object.schema)]);
            }
            _ if let Some(address) = object.own_address() => add_referenced(rows, catalog, object, address),
            _ => match catalog.dependencies_of(object.id) {
                Ok(analyzed) => add_analyzed_dependencies(rows, catalog, object, &analyzed),
                Err(_) => add_fallback_dependencies(rows, catalog, object),
            },
        }
    }
}

/// Adds the dependencies of an event trigger or of a member of a publication, whose address is `address`.
fn add_referenced(rows: &mut DependencySet, catalog: &CatalogSnapshot, object: &Object, address: Address) {
    let (class, kind) =
        if object.kind == ObjectKind::EventTrigger { (PG_PROC, Normal) } else { (PG_PUBLICATION, Auto) };
    rows.add(address, kind, object.objects.iter().map(|id| Address::new(class, *id)));
    if object.kind == ObjectKind::PublishedSchema {
        rows.add(address, Auto, [schema_address(catalog, &object.schema)]);
    }

    if let Some((table, listed)) = object.tables.first().zip(object.published_table()) {
        let table = Address::relation(*table);
        rows.add(address, Auto, [table]);
        rows.add(
            address,
            Normal,
            listed.columns.iter().chain(&listed.filter_columns).map(|id| Address { column: *id, ..table }),
        );
    }
}

/// Adds the dependencies of an object whose definition cannot be analysed: those on its schema and on the whole tables
/// that its descriptor records. So it goes with its own table, and DROP … CASCADE can still remove it.
fn add_fallback_dependencies(rows: &mut DependencySet, catalog: &CatalogSnapshot, object: &Object) {
    let address = catalog.addresses(object.id).ok().and_then(|mut addresses| addresses.pop());
    let address = address.unwrap_or(Address::relation(object.id));
    for table in &object.tables {
        let kind = if object.goes_with(*table) { Auto } else { Normal };
        rows.add(address, kind, [Address::relation(*table)]);
    }

    let views = object.objects.iter().filter(|id| catalog.object(**id).is_some_and(|it| it.kind == ObjectKind::View));
    rows.add(address, Normal, views.map(|id| Address::relation(*id)));
    rows.add(address, Normal, [schema_address(catalog, &object.schema)]);
}

fn add_analyzed_dependencies(rows: &mut DependencySet, catalog: &CatalogSnapshot, object: &Object, all: &[Dependency]) {
    let rule = Address::new(PG_REWRITE, object.part_oid(&Part::Rule));
    for &Dependency { dependent, referenced, kind } in all {
        let is_query = dependent.class == PG_REWRITE;
        let is_inner = catalog.owner_of(referenced.oid) == Some(object.id);
        // A materialized view's query and a policy's condition are each stored as a hidden view. Report the
        // dependencies of such a view's query as those of the materialized view or policy, and omit the hidden view
        // itself.
        let dependent = match object.kind {
            ObjectKind::View if is_query => rule,
            ObjectKind::View if dependent.column != 0 => continue,
            ObjectKind::Query | ObjectKind::Condition if !is_query || is_inner => continue,
            ObjectKind::Query => rule,
            // A policy's table is not among the objects that its condition reads.
            ObjectKind::Condition if object.rule_of.is_some_and(|id| referenced == Address::relation(id)) => {
                continue;
            }
            ObjectKind::Condition => {
                let mut policies = object.rule_of.into_iter().flat_map(|table| catalog.policies_of(table));
                let Some(policy) = policies.find(|candidate| candidate.conditions().any(|id| id == object.id)) else {
                    continue;
                };
                Address::new(PG_POLICY, policy.id)
            }
            _ => dependent,
        };

        let is_schema = referenced.class == PG_NAMESPACE && referenced.oid != oids::PG_CATALOG_NAMESPACE;
        rows.add(dependent, kind, (is_schema || is_droppable(catalog, referenced)).then_some(referenced));
    }

    let view = match object.kind {
        ObjectKind::View => Some(object.id),
        ObjectKind::Query => object.rule_of,
        _ => None,
    };
    // A view's rule is part of the view.
    rows.add(rule, Internal, view.map(Address::relation));

    if let Some(extension) = object.extension {
        let extension = Address::new(PG_EXTENSION, extension);
        for address in catalog.addresses(object.id).into_iter().flatten() {
            rows.add(address, Extension, [extension]);
        }
    }
}
