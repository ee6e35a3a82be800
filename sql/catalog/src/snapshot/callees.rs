//! Finds the functions, operators and relations that stored expressions may use. Pure logic, without I/O.
//!
//! An expression names them by id. The body of a function may be a string that is analysed only when it runs, so what
//! it may call is guessed from its words.

use std::{collections::BTreeSet, iter};

use pg::{ObjectKind, aliases, oids};

use super::directory::words;
use crate::{CatalogSnapshot, ReferencedRoutines, TableDescriptor, object::Object};

/// The operators that keywords such as IN, BETWEEN and LIKE call.
const IMPLIED_OPERATORS: [&str; 12] = ["=", "<>", "<", "<=", ">", ">=", "~~", "!~~", "~~*", "!~~*", "~", "!~"];
/// The lexer truncates names to this many bytes.
const MAX_NAME_BYTES: usize = 63;

impl ReferencedRoutines {
    /// Collects the functions, operators and relations that the stored SQL expressions `texts` reference.
    pub fn of<'a>(texts: impl Iterator<Item = &'a str>, catalog: &CatalogSnapshot) -> Self {
        let referenced_ids = BTreeSet::from_iter(texts.flat_map(aliases::ids));
        let relation = |id: &u32| match catalog.object(*id).filter(|view| view.kind == ObjectKind::View) {
            Some(view) => Some((oids::oid_of_relation(*id), view.schema.clone(), view.name.clone())),
            None => catalog.by_id(*id).map(|table| (oids::oid_of(*id), table.schema.clone(), table.name.clone())),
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
        let is_serial = |text: &str| {
            table.columns.iter().any(|column| column.sequence.is_some() && column.default.as_deref() == Some(text))
        };
        let bound = table.family.partition.as_ref().map(|partition| partition.constraint.as_str());
        // Skip the partition constraint if the table references no user-defined objects. It can then be evaluated
        // without a session, and checking that for each of many partitions would be slow.
        let is_plain_bound = |text: &str| Some(text) == bound && callable.is_empty();
        callable.has_session_expression =
            table.expressions().any(|text| !is_serial(text) && !is_plain_bound(text) && callable.needs_session(text));

        callable.relations.retain(|(oid, ..)| *oid != oids::oid_of(table.id));
        if callable.direct_ids.contains(&table.id) {
            callable.relations.push((oids::oid_of(table.id), table.schema.clone(), table.name.clone()));
        }
        callable
    }
}

/// Returns the functions and operators among `objects`, plus those that their bodies may call, in dependency order.
fn with_callees<'a>(objects: impl Iterator<Item = &'a Object>, catalog: &CatalogSnapshot) -> Vec<Object> {
    let mut collector = CalleeCollector { catalog, visited: Vec::new(), ordered: Vec::new() };
    for object in objects.filter(|object| is_callable(object)) {
        collector.visit_object(object);
    }

    // Also collect the functions that these functions' bodies may call. Such a callee need not precede its caller in
    // the list, because a string body is parsed only when it runs.
    let mut next = 0;
    while let Some(caller) = collector.ordered.get(next).cloned() {
        for text in &caller.statements {
            collector.visit_text(text);
        }
        next += 1;
    }
    collector.ordered
}

struct CalleeCollector<'a> {
    catalog: &'a CatalogSnapshot,
    visited: Vec<u32>,
    ordered: Vec<Object>,
}

impl CalleeCollector<'_> {
    fn visit_text(&mut self, text: &str) {
        let catalog = self.catalog;
        let folded = text.to_ascii_lowercase();
        // The empty word finds the operators.
        let names = BTreeSet::from_iter(names(text).chain(names(&folded)).chain([""]));
        let ids = BTreeSet::from_iter(names.into_iter().flat_map(|name| catalog.candidates(name)));
        let candidates = ids.into_iter().filter_map(|id| catalog.object(id));
        candidates.filter(|object| may_call(text, object)).for_each(|object| self.visit_object(object));
    }

    fn visit_object(&mut self, object: &Object) {
        if self.visited.contains(&object.id) {
            return;
        }
        self.visited.push(object.id);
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

fn names(text: &str) -> impl Iterator<Item = &str> {
    words(text).map(|word| &word[..word.floor_char_boundary(MAX_NAME_BYTES)])
}

/// Returns true if the SQL `text` may contain the name of the function or operator `object`.
pub(crate) fn may_call(text: &str, object: &Object) -> bool {
    let is_named = |name: &String| match words(name).next().unwrap_or_default() {
        "" => text.contains(name) || IMPLIED_OPERATORS.contains(&name.as_str()),
        first => names(text).any(|word| word.eq_ignore_ascii_case(first)),
    };
    is_callable(object) && iter::once(&object.name).chain(&object.others).any(is_named)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ObjectDescriptor;

    #[test]
    fn expressions_name_functions_by_id_and_bodies_by_name() {
        let function = |id: u32, name: &str, body: &str| {
            let object = ObjectDescriptor {
                id,
                kind: ObjectKind::Function,
                schema: "public".into(),
                name: name.into(),
                version: 1,
                statements: vec![format!("CREATE FUNCTION {name}() … {body}")],
                path: vec!["public".into()],
                tables: Vec::new(),
                objects: Vec::new(),
                others: Vec::new(),
                rule_of: None,
                extension: None,
                properties: None,
            };
            Arc::new(object)
        };

        let mut catalog = CatalogSnapshot::default();
        for object in [function(1, "f", "select g()"), function(2, "g", "select f()"), function(3, "fg", "")] {
            catalog.put_object(object);
        }

        let called = |text: &str| {
            ReferencedRoutines::of(iter::once(text), &catalog).objects.iter().map(|one| one.id).collect::<Vec<_>>()
        };
        assert_eq!(called("a > pg_object_1.f(b)"), [1, 2]);
        assert_eq!(called("pg_object_3.fg(1)"), [3]);
        assert!(called("f(g, 'x')").is_empty());
    }
}
