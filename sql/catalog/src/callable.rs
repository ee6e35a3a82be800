//! Functions and operators of users that a table's expressions may call: DEFAULT, CHECK, GENERATED, the keys of indexes. PURE.
//!
//! They are no part of the table's record. The snapshot that has the table says them, as the catalog has them then.

use std::{collections::BTreeSet, iter};

use pg::{Names, ObjectKind, aliases};

use crate::{
    CatalogSnapshot, Sequence, TableDescriptor, descriptor::PUBLIC_SCHEMA, directory::words, error::SqlResult,
    object::Object, system::oids,
};

/// What some bound expressions name, beside types.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Callable {
    database: u32,
    /// The ids in the expressions' alias schemas.
    named: BTreeSet<u32>,
    /// Functions and operators, each behind what it needs. Those that their bodies may call are among them.
    objects: Vec<Object>,
    sequences: Vec<Sequence>,
    /// Oid, schema and name of the tables and views of `regclass` constants.
    relations: Vec<(u32, String, String)>,
    /// Some default of the table [needs a session](Self::needs_session).
    has_session_default: bool,
}

impl Callable {
    /// What bound texts name.
    pub fn of<'a>(texts: impl Iterator<Item = &'a str>, catalog: &CatalogSnapshot) -> Self {
        let named = BTreeSet::from_iter(texts.flat_map(aliases::ids));
        let relation = |id: &u32| match catalog.object(*id).filter(|view| view.kind == ObjectKind::View) {
            Some(view) => Some((oids::view(*id), view.schema.clone(), view.name.clone())),
            None => catalog.by_id(*id).map(|table| (oids::of(*id), table.schema.clone(), table.name.clone())),
        };
        Callable {
            database: catalog.searched().database,
            objects: with_callees(named.iter().filter_map(|id| catalog.object(*id)), catalog),
            sequences: named.iter().filter_map(|id| catalog.sequence(*id)).cloned().collect(),
            relations: named.iter().filter_map(relation).collect(),
            named,
            has_session_default: false,
        }
    }

    /// What the expressions of a table name.
    pub fn of_table(table: &TableDescriptor, catalog: &CatalogSnapshot) -> Self {
        let mut callable = Callable::of(table.expressions(), catalog);
        let computed = table.columns.iter().filter(|column| column.sequence.is_none());
        callable.has_session_default =
            computed.filter_map(|column| column.default.as_deref()).any(|text| callable.needs_session(text));
        callable.relations.retain(|(oid, ..)| *oid != oids::of(table.id));
        if callable.named.contains(&table.id) {
            callable.relations.push((oids::of(table.id), table.schema.clone(), table.name.clone()));
        }
        callable
    }

    /// The same with the sequences that an expression may look up now, as `nextval('s'::text)` does.
    pub fn with_late_sequences(mut self, text: &str, catalog: &CatalogSnapshot) -> Self {
        let words = words(text);
        let late = catalog.candidates_in(&words).into_iter().filter(|id| !self.named.contains(id));
        let late = late.filter_map(|id| catalog.sequence(id)).filter(|own| words.contains(&own.name));
        let is_reachable = |own: &&Sequence| {
            words.contains(&own.schema)
                || catalog.resolve_sequence(None, &own.name).is_ok_and(|found| found.id == own.id)
        };
        let late = Vec::from_iter(late.filter(is_reachable).cloned());
        self.sequences.extend(late);
        self
    }

    /// The ids of the functions, operators and relations that the expressions name themselves.
    pub fn named(&self) -> &BTreeSet<u32> {
        &self.named
    }

    /// The functions and operators.
    pub fn objects(&self) -> &[Object] {
        &self.objects
    }

    /// The sequences.
    pub fn sequences(&self) -> &[Sequence] {
        &self.sequences
    }

    /// One of the expressions calls a function that a user has written, or one that only a session can answer.
    pub fn needs_session(&self, text: &str) -> bool {
        let named = aliases::ids(text);
        self.objects.iter().any(|own| own.extension.is_none() && named.contains(&own.id))
            || pg::binding::needs_session(text)
    }

    /// Only the row engine can compute some default of the table.
    pub fn has_session_default(&self) -> bool {
        self.has_session_default
    }

    /// The expressions name nothing.
    pub fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    /// The search path of the functions' string bodies: that of their creation. An index must not depend on the session that writes it.
    pub fn body_path(&self) -> Vec<String> {
        let named = self.objects.iter().filter(|object| self.named.contains(&object.id));
        let schemas = named.flat_map(|object| object.path.iter().chain([&object.schema])).cloned();
        schemas.chain([PUBLIC_SCHEMA.to_owned()]).collect()
    }

    /// The types of the database, and these functions and operators.
    pub fn names(&self) -> SqlResult<Names> {
        let mut names = Names::with_types(self.database);
        for object in &self.objects {
            // The constraint of a domain may call it too.
            if names.object(object.id).is_some() {
                continue;
            }
            names.add_schema(&object.schema)?;
            match names.add_object(object.id, &object.statements, object.statement_path()) {
                Ok(()) => {}
                Err(error) if self.named.contains(&object.id) => return Err(error.into()),
                // Anybody may have made a function whose name a body happens to hold.
                Err(_) => {}
            }
        }
        let fallback = self.body_path();
        for object in &self.objects {
            names.set_body_path(object.id, &[&object.path[..], &fallback].concat())?;
        }
        Ok(names)
    }

    /// Adds the relations that `names` lacks.
    pub fn add_relations(&self, names: &mut Names) -> SqlResult<()> {
        self.sequences.iter().try_for_each(|own| names.add_sequence(own.id, &own.schema, &own.name))?;
        Ok(self.relations.iter().try_for_each(|(oid, schema, name)| names.add_name(*oid, schema, name))?)
    }
}

/// The functions and operators among `objects`, and those that their bodies may call. Each is behind those that it is made of.
pub(super) fn with_callees<'a>(objects: impl Iterator<Item = &'a Object>, catalog: &CatalogSnapshot) -> Vec<Object> {
    let mut found = Finding { catalog, seen: Vec::new(), ordered: Vec::new() };
    objects.filter(|object| is_called(object)).for_each(|object| found.object(object));
    // A string body is read when it runs, so its callees may come later.
    let mut next = 0;
    while let Some(caller) = found.ordered.get(next).cloned() {
        caller.statements.iter().for_each(|text| found.text(text));
        next += 1;
    }
    found.ordered
}

struct Finding<'a> {
    catalog: &'a CatalogSnapshot,
    seen: Vec<u32>,
    ordered: Vec<Object>,
}

impl Finding<'_> {
    fn text(&mut self, text: &str) {
        let (catalog, words) = (self.catalog, words(text));
        let candidates = catalog.candidates_in(&words).into_iter().filter_map(|id| catalog.object(id));
        candidates.filter(|object| may_call(text, &words, object)).for_each(|object| self.object(object));
    }

    fn object(&mut self, object: &Object) {
        if self.seen.contains(&object.id) {
            return;
        }
        self.seen.push(object.id);
        let catalog = self.catalog;
        let needed = object.objects.iter().filter_map(|id| catalog.object(*id));
        needed.filter(|needed| is_called(needed)).for_each(|needed| self.object(needed));
        self.ordered.push(object.clone());
    }
}

/// The object is a function or an operator.
pub(super) fn is_called(object: &Object) -> bool {
    matches!(object.kind, ObjectKind::Function | ObjectKind::Operator)
}

/// A text with these [`words`] has the name of this function or operator.
pub(super) fn may_call(text: &str, words: &BTreeSet<String>, object: &Object) -> bool {
    let is_named = |name: &String| words.contains(name) || (object.kind == ObjectKind::Operator && text.contains(name));
    is_called(object) && iter::once(&object.name).chain(&object.others).any(is_named)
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
                is_bound: true,
            };
            Arc::new(object)
        };
        let mut catalog = CatalogSnapshot::default();
        for object in [function(1, "f", "select g()"), function(2, "g", "select f()"), function(3, "fg", "")] {
            catalog.put_object(object);
        }
        let called =
            |text: &str| Callable::of(iter::once(text), &catalog).objects.iter().map(|one| one.id).collect::<Vec<_>>();
        assert_eq!(called("a > pg_object_1.f(b)"), [1, 2]);
        assert_eq!(called("pg_object_3.fg(1)"), [3]);
        assert!(called("f(g, 'x')").is_empty());
    }
}
