//! Functions and operators of users that a table's expressions may call: DEFAULT, CHECK, GENERATED, the keys of indexes. PURE.
//!
//! They are no part of the table's record. The snapshot that has the table says them, as the catalog has them then.

use std::iter;

use pg::{Names, ObjectKind};

use crate::{
    CatalogSnapshot,
    directory::{is_word_letter, words},
    error::SqlResult,
    object::Object,
};

/// Functions and operators of a database, each behind what it needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Callable {
    database: u32,
    /// The schema of the table, if its expressions call something.
    schema: String,
    objects: Vec<Object>,
}

impl Callable {
    /// Those of the catalog that the texts name, and that those name in turn. A name that means something else does no harm.
    pub fn of<'a>(texts: impl Iterator<Item = &'a str>, catalog: &CatalogSnapshot) -> Self {
        let mut found = Finding { catalog, seen: Vec::new(), ordered: Vec::new() };
        texts.for_each(|text| found.text(text));
        Callable { database: catalog.searched().database, schema: String::new(), objects: found.ordered }
    }

    /// The same for a table in this schema.
    pub fn within(self, schema: &str) -> Self {
        if self.is_empty() { self } else { Callable { schema: schema.to_owned(), ..self } }
    }

    /// The schema that is searched right after `public`.
    pub fn schema(&self) -> &str {
        &self.schema
    }

    /// The functions and operators.
    pub fn objects(&self) -> &[Object] {
        &self.objects
    }

    /// The expression may call a function that a user has written.
    pub fn has_users(&self, text: &str) -> bool {
        let mut written =
            self.objects.iter().filter(|object| object.kind == ObjectKind::Function && object.extension.is_none());
        written.any(|function| may_call(text, function))
    }

    /// There are none.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// What names mean to an expression: types, and these.
    pub fn names(&self) -> SqlResult<Names> {
        let mut names = Names::with_types(self.database);
        for object in &self.objects {
            // The constraint of a domain may call it too.
            if names.object(object.id).is_some() {
                continue;
            }
            names.add_schema(&object.schema)?;
            names.add_object(object.id, &object.statements, &object.path)?;
        }
        Ok(names)
    }
}

struct Finding<'a> {
    catalog: &'a CatalogSnapshot,
    seen: Vec<u32>,
    ordered: Vec<Object>,
}

impl Finding<'_> {
    fn text(&mut self, text: &str) {
        let catalog = self.catalog;
        let candidates = catalog.candidates_in(&words(text)).into_iter().filter_map(|id| catalog.object(id));
        candidates.filter(|object| may_call(text, object)).for_each(|object| self.object(object));
    }

    fn object(&mut self, object: &Object) {
        if self.seen.contains(&object.id) {
            return;
        }
        self.seen.push(object.id);
        let catalog = self.catalog;
        let needed = object.objects.iter().filter_map(|id| catalog.object(*id));
        needed.filter(|needed| is_called(needed)).for_each(|needed| self.object(needed));
        object.statements.iter().for_each(|text| self.text(text));
        self.ordered.push(object.clone());
    }
}

/// The object is a function or an operator.
pub(super) fn is_called(object: &Object) -> bool {
    matches!(object.kind, ObjectKind::Function | ObjectKind::Operator)
}

/// The text has the name of this function or operator.
pub(super) fn may_call(text: &str, object: &Object) -> bool {
    match object.kind {
        ObjectKind::Operator => iter::once(&object.name).chain(&object.others).any(|name| text.contains(name)),
        ObjectKind::Function => has_word(text, &object.name) || has_word(&text.to_lowercase(), &object.name),
        _ => false,
    }
}

/// The text has the name, and not as a part of a longer one.
fn has_word(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(at, _)| {
        !text[..at].ends_with(is_word_letter)
            && !text[at + name.len()..].starts_with(is_word_letter)
            && !name.is_empty()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ObjectDescriptor;

    #[test]
    fn what_is_called_comes_behind_what_it_calls() {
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
            };
            Arc::new(object)
        };
        let mut catalog = CatalogSnapshot::default();
        for object in [function(1, "f", "select g()"), function(2, "g", "select f()"), function(3, "fg", "")] {
            catalog.put_object(object);
        }
        let called =
            |text: &str| Callable::of(iter::once(text), &catalog).objects.iter().map(|one| one.id).collect::<Vec<_>>();
        assert_eq!(called("a > F(b)"), [2, 1]);
        assert_eq!(called("fg(1)"), [3]);
        assert!(called("ff(g1, 'x')").is_empty());
    }
}
