//! Functions and operators of users that a table's expressions may call: DEFAULT, CHECK, GENERATED, the keys of indexes. PURE.
//!
//! They are no part of the table's record. The snapshot that has the table says them, as the catalog has them then.

use std::collections::BTreeSet;

use pg::{Names, aliases};

use crate::{Sequence, error::SqlResult, name::PUBLIC_SCHEMA, object::Object};

/// What some bound expressions name, beside types.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Callable {
    pub(crate) database: u32,
    /// The ids in the expressions' alias schemas.
    pub(crate) named: BTreeSet<u32>,
    /// Functions and operators, each behind what it needs. Those that their bodies may call are among them.
    pub(crate) objects: Vec<Object>,
    pub(crate) sequences: Vec<Sequence>,
    /// Oid, schema and name of the tables and views of `regclass` constants.
    pub(crate) relations: Vec<(u32, String, String)>,
    /// Some expression of the table [needs a session](Self::needs_session).
    pub(crate) has_session_expression: bool,
}

impl Callable {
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

    /// Only a session can compute some default, check or index key of the table.
    pub fn has_session_expression(&self) -> bool {
        self.has_session_expression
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
