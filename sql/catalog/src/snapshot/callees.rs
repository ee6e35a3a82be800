//! Finds the functions, operators and relations that stored expressions may use. Pure logic, without I/O.
//!
//! An expression names them by id, and so does each of their descriptors. A body that is a string is not followed: it
//! is analysed when it runs, in the catalog of the session.

use std::collections::BTreeSet;

use pg::{ObjectKind, aliases};

use crate::{CatalogSnapshot, ReferencedRoutines, TableDescriptor, object::Object};

impl ReferencedRoutines {
    /// Collects the functions, operators and relations that the stored SQL expressions `texts` reference.
    pub fn of<'a>(texts: impl Iterator<Item = &'a str>, catalog: &CatalogSnapshot) -> Self {
        let referenced_ids = BTreeSet::from_iter(texts.flat_map(aliases::ids));
        let relation = |id: &u32| match catalog.object(*id).filter(|view| view.kind == ObjectKind::View) {
            Some(view) => Some((*id, view.schema.clone(), view.name.clone())),
            None => catalog.by_id(*id).map(|table| (*id, table.schema.clone(), table.name.clone())),
        };
        ReferencedRoutines {
            database: catalog.searched().database,
            default_collation: catalog.default_collation_rules(),
            objects: with_callees(referenced_ids.iter().filter_map(|id| catalog.object(*id)), catalog),
            sequences: referenced_ids.iter().filter_map(|id| catalog.sequence(*id)).cloned().collect(),
            relations: referenced_ids.iter().filter_map(relation).collect(),
            direct_ids: referenced_ids,
            has_session_expression: false,
        }
    }

    /// Collects the functions, operators and relations that a table's expressions reference.
    pub fn of_table(table: &TableDescriptor, catalog: &CatalogSnapshot) -> Self {
        let mut callable = ReferencedRoutines::of(table.expressions(), catalog);
        let serial_columns = table.columns.iter().filter(|column| column.sequence.is_some());
        let serial_defaults = BTreeSet::from_iter(serial_columns.filter_map(|column| column.default.as_deref()));
        let is_serial = |text: &str| serial_defaults.contains(text);
        let bound = table.family.partition.as_ref().map(|partition| partition.constraint.as_str());
        // Skip the partition constraint if the table references no user-defined objects. It can then be evaluated
        // without a session, and checking that for each of many partitions would be slow.
        let is_plain_bound = |text: &str| Some(text) == bound && callable.is_empty();
        callable.has_session_expression =
            table.expressions().any(|text| !is_serial(text) && !is_plain_bound(text) && callable.needs_session(text));

        callable.relations.retain(|(oid, ..)| *oid != table.id);
        if callable.direct_ids.contains(&table.id) {
            callable.relations.push((table.id, table.schema.clone(), table.name.clone()));
        }
        callable
    }
}

/// Returns the functions and operators among `objects`, plus those that their definitions name, in dependency order.
fn with_callees<'a>(objects: impl Iterator<Item = &'a Object>, catalog: &CatalogSnapshot) -> Vec<Object> {
    let mut collector = CalleeCollector { catalog, visited: BTreeSet::new(), ordered: Vec::new() };
    for object in objects.filter(|object| is_callable(object)) {
        collector.visit_object(object);
    }
    collector.ordered
}

struct CalleeCollector<'a> {
    catalog: &'a CatalogSnapshot,
    visited: BTreeSet<u32>,
    ordered: Vec<Object>,
}

impl CalleeCollector<'_> {
    fn visit_object(&mut self, object: &Object) {
        if !self.visited.insert(object.id) {
            return;
        }

        let catalog = self.catalog;
        let needed = object.objects.iter().filter_map(|id| catalog.object(*id));
        needed.filter(|needed| is_callable(needed)).for_each(|needed| self.visit_object(needed));
        self.ordered.push(object.clone());
    }
}

/// Returns true for a function, an operator, a user-defined operator class or family, or a text search configuration or
/// dictionary.
pub(crate) fn is_callable(object: &Object) -> bool {
    if object.kind.is_text_search() || (object.kind.is_class_or_family() && object.extension.is_none()) {
        return true;
    }
    matches!(object.kind, ObjectKind::Function | ObjectKind::Operator)
}

#[cfg(test)]
mod tests {
    use std::{iter, sync::Arc};

    use super::*;
    use crate::ObjectDescriptor;

    #[test]
    fn expressions_and_functions_name_functions_by_id() {
        let mut catalog = CatalogSnapshot::default();
        for (id, name, objects) in [(1, "f", vec![2]), (2, "g", Vec::new()), (3, "h", Vec::new())] {
            let function = ObjectDescriptor::with_properties(id, ObjectKind::Function, name.into(), None);
            let statements = vec![format!("CREATE FUNCTION {name}() … 'SELECT h()'")];
            catalog.put_object(Arc::new(ObjectDescriptor { statements, objects, ..function }));
        }

        let called = |text: &str| {
            ReferencedRoutines::of(iter::once(text), &catalog).objects.iter().map(|one| one.id).collect::<Vec<_>>()
        };
        assert_eq!(called("a > pg_object_1.f(b)"), [2, 1]);
        assert_eq!(called("pg_object_3.h(1)"), [3]);
        assert!(called("f(g, 'x')").is_empty());
    }

    #[test]
    fn a_new_or_changed_function_reaches_only_the_tables_that_call_it() {
        let function = |id: u32, objects: Vec<u32>| {
            let descriptor = ObjectDescriptor::with_properties(id, ObjectKind::Function, format!("f{id}"), None);
            Arc::new(ObjectDescriptor { objects, ..descriptor })
        };
        let mut catalog = CatalogSnapshot::default();
        for (id, check) in [(20_001, "pg_object_1.f1()"), (20_002, "pg_object_3.f3()")] {
            let mut table = TableDescriptor::new(id, format!("t{id}"), Vec::new(), Vec::new());
            table.family.partitioned_by = Some(check.to_owned());
            catalog.put(Arc::new(table));
        }
        catalog.put_object(function(1, vec![2]));
        catalog.put_object(function(3, Vec::new()));
        let bystander = Arc::clone(catalog.by_id(20_002).unwrap());

        // As when a database is loaded, the indirect callees come after the table.
        catalog.put_object(function(2, Vec::new()));
        catalog.put_object(function(4, Vec::new()));
        catalog.put_object(function(2, vec![4]));

        let callees = &catalog.by_id(20_001).unwrap().family.callable.objects;
        assert_eq!(Vec::from_iter(callees.iter().map(|callee| callee.id)), [4, 2, 1]);
        assert!(Arc::ptr_eq(&bystander, catalog.by_id(20_002).unwrap()));
    }
}
