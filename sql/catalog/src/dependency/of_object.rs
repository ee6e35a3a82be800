//! Finds the dependencies of views, types, functions, operators, triggers and extensions. The SQL analyser reports them
//! when it rebuilds an object from its stored statements. Pure logic, without I/O.

use pg::{
    AnalyzerCatalog, Dependency,
    DependencyKind::{Auto, Extension, Internal, Normal},
    ObjectKind,
    dependencies::{PG_CLASS, PG_EXTENSION, PG_NAMESPACE, PG_POLICY, PG_PROC, PG_PUBLICATION, PG_REWRITE},
    oids::{id_of, object_of, table_of},
};

use super::{DependencySet, is_droppable, schema_address};
use crate::{Address, CatalogSnapshot, Object, analyzer_catalog, oids};

pub(super) fn add_dependencies<'a>(
    rows: &mut DependencySet,
    catalog: &CatalogSnapshot,
    objects: impl Iterator<Item = &'a Object>,
) {
    let mut addresses = Vec::new();
    for object in objects {
        match object.kind {
            ObjectKind::Schema | ObjectKind::Database | ObjectKind::Note => {}
            ObjectKind::Collation => {
                rows.add(super::collation_address(object.id), Normal, [schema_address(catalog, &object.schema)]);
            }
            ObjectKind::Extension => {
                let address = |extension: &Object| Address::new(PG_EXTENSION, oids::view(extension.id));
                let required = pg::extensions::named(&object.name).and_then(|known| catalog.extension(known.requires?));
                rows.add(address(object), Normal, required.map(address));
                rows.add(address(object), Normal, [schema_address(catalog, &object.schema)]);
            }
            _ if let Some(address) = object.own_address() => add_referenced(rows, catalog, object, address),
            _ => addresses.push(object),
        }
    }
    match analyzer_catalog::groups(addresses.iter().map(|object| object.id), catalog) {
        Ok(groups) => {
            let members = groups.iter().flat_map(|group| group.ids.iter().map(|id| (*id, &group.kept.names)));
            members
                .zip(addresses)
                .for_each(|((_, names), object)| add_analyzed_dependencies(rows, catalog, object, names));
        }
        Err(_) => addresses.into_iter().for_each(|object| match analyzer_catalog::about(object.id, catalog) {
            Ok(names) => add_analyzed_dependencies(rows, catalog, object, &names),
            Err(_) => add_fallback_dependencies(rows, catalog, object),
        }),
    }
}

/// Adds the dependencies of an event trigger or of a member of a publication, whose address is `address`.
fn add_referenced(rows: &mut DependencySet, catalog: &CatalogSnapshot, object: &Object, address: Address) {
    let (class, kind) =
        if object.kind == ObjectKind::EventTrigger { (PG_PROC, Normal) } else { (PG_PUBLICATION, Auto) };
    rows.add(address, kind, object.objects.iter().map(|id| Address::new(class, oids::view(*id))));
    if object.kind == ObjectKind::PublishedSchema {
        rows.add(address, Auto, [schema_address(catalog, &object.schema)]);
    }
    if let Some((table, listed)) = object.tables.first().zip(object.published_table()) {
        let table = Address::relation(oids::of(*table));
        rows.add(address, Auto, [table]);
        rows.add(
            address,
            Normal,
            listed.columns.iter().chain(&listed.filter_columns).map(|id| Address { column: *id, ..table }),
        );
    }
}

/// Fallback for an object whose definition fails analysis: records dependencies on its schema and tables, so that DROP
/// … CASCADE can still remove it.
fn add_fallback_dependencies(rows: &mut DependencySet, catalog: &CatalogSnapshot, object: &Object) {
    let tables = object.tables.iter().map(|id| Address::relation(oids::of(*id)));
    rows.add(Address::relation(oids::view(object.id)), Normal, tables.chain([schema_address(catalog, &object.schema)]));
}

/// Returns what `object` depends on. Takes the dependencies that the SQL analyser records, and adds those that it
/// misses: the operators and row types that the object uses, and the tables and columns that it writes.
fn analyzed_dependencies(object: &Object, names: &AnalyzerCatalog) -> Vec<Dependency> {
    let mut rows = names.dependencies(object.id);
    // The dependency of a view's column on its type is not reported, so it must not hide that of the query.
    rows.retain(|row| object.kind != ObjectKind::View || row.dependent.column == 0);
    let is_recorded =
        |id: &u32| rows.iter().any(|row| object_of(row.referenced.oid).or(table_of(row.referenced.oid)) == Some(*id));
    let may_write = matches!(object.kind, ObjectKind::Rule | ObjectKind::Function) && !object.tables.is_empty();
    let is_complete = !may_write && object.tables.iter().chain(&object.objects).all(is_recorded);
    if is_complete || !object.is_bound || object.kind == ObjectKind::Type {
        return rows;
    }
    let rule = rows.iter().map(|row| row.dependent).find(|dependent| dependent.class == PG_REWRITE);
    let (Some(dependent), Ok(bound)) = (rule.or(names.addresses(object.id).pop()), object.bind(None, [names, names]))
    else {
        return rows;
    };
    // Iterate in reverse, so that a table's columns come before the table itself. The dependency on the whole table is
    // then skipped if there is one on a column.
    for referenced in bound.references.into_iter().rev() {
        if !rows.iter().any(|row| referenced.covers(row.referenced)) {
            rows.push(Dependency { dependent, referenced, kind: Normal });
        }
    }
    rows
}

fn add_analyzed_dependencies(
    rows: &mut DependencySet,
    catalog: &CatalogSnapshot,
    object: &Object,
    names: &AnalyzerCatalog,
) {
    let rule = Address::new(PG_REWRITE, oids::rule(object.id));
    let mut all = analyzed_dependencies(object, names);
    let query = all.iter().map(|row| row.dependent).find(|dependent| dependent.class == PG_REWRITE);
    for id in object.statements.iter().flat_map(|text| catalog.collations_in(text)) {
        let (dependent, referenced) = (query.or(names.addresses(object.id).pop()), super::collation_address(id));
        all.extend(dependent.map(|dependent| Dependency { dependent, referenced, kind: Normal }));
    }
    for Dependency { dependent, referenced, kind } in all {
        let (is_query, is_inner) = (dependent.class == PG_REWRITE, object_of(referenced.oid) == Some(object.id));
        // A materialized view's query and a policy's condition are each stored as a hidden view. Report the
        // dependencies of such a view's query as those of the materialized view or policy, and omit the hidden view
        // itself.
        let dependent = match object.kind {
            ObjectKind::View if is_query => rule,
            ObjectKind::View if dependent.column != 0 => continue,
            ObjectKind::Query | ObjectKind::Condition if !is_query || is_inner => continue,
            ObjectKind::Query => rule,
            // A policy's table is not among the objects that its condition reads.
            ObjectKind::Condition if object.rule_of.is_some_and(|id| referenced == Address::relation(oids::of(id))) => {
                continue;
            }
            ObjectKind::Condition => {
                let mut policies = object.rule_of.into_iter().flat_map(|table| catalog.policies_of(table));
                let Some(policy) = policies.find(|candidate| candidate.conditions().any(|id| id == object.id)) else {
                    continue;
                };
                Address::new(PG_POLICY, oids::of(policy.id))
            }
            _ => dependent,
        };
        rows.add(dependent, kind, referenced_addresses(catalog, object, names, referenced));
    }
    let view = match object.kind {
        ObjectKind::View => Some(oids::view(object.id)),
        ObjectKind::Query => object.rule_of.map(oids::of),
        _ => None,
    };
    // A view's rule is part of the view.
    rows.add(rule, Internal, view.map(Address::relation));
    if let Some(extension) = object.extension {
        let extension = Address::new(PG_EXTENSION, oids::view(extension));
        names.addresses(object.id).into_iter().for_each(|address| rows.add(address, Extension, [extension]));
    }
}

/// Converts the SQL analyser's address (class, oid, column) of a referenced object to addresses in FlareDB's catalog.
/// The analyser identifies schemas, columns and operators differently.
fn referenced_addresses(
    catalog: &CatalogSnapshot,
    user: &Object,
    names: &AnalyzerCatalog,
    referenced: Address,
) -> Vec<Address> {
    let table = id_of(referenced.oid).and_then(|id| catalog.by_id(id)).filter(|_| referenced.class == PG_CLASS);
    let column =
        table.and_then(|table| Some((table, table.visible().nth((referenced.column as usize).checked_sub(1)?)?.0)));
    match (referenced.class, column, object_of(referenced.oid).and_then(|id| catalog.object(id))) {
        (PG_NAMESPACE, ..) => vec![schema_address(catalog, &user.schema)],
        (_, Some((table, at)), _) => vec![table.column_address(at)],
        // The SQL analyser reports the use of an operator as a dependency on the operator's function. Map it back to
        // the operator.
        (PG_PROC, _, Some(function)) if user.kind != ObjectKind::Operator => {
            let referenced_ids = pg::aliases::ids(&user.statements.join("\n"));
            let operators = referenced_ids.iter().flat_map(|id| names.addresses(*id));
            let operators = Vec::from_iter(
                operators.filter(|operator| names.operator_function(operator.oid) == Some(referenced.oid)),
            );
            let is_called = operators.is_empty() || referenced_ids.contains(&function.id);
            is_called.then_some(referenced).into_iter().chain(operators).collect()
        }
        _ => Vec::from_iter(is_droppable(catalog, referenced).then_some(referenced)),
    }
}
