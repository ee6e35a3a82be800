//! The user-defined functions and operators that a table's DEFAULT, CHECK, GENERATED and index expressions may call.
//! Pure logic, without I/O.
//!
//! This list is not stored with the table. It is computed from the function and operator definitions in a catalog
//! snapshot.

use std::collections::BTreeSet;

use pg::aliases;

use super::text_memo::TextMemo;
use crate::{Sequence, name::PUBLIC_SCHEMA, object::Object};

static CALLS_SESSION_BUILTIN: TextMemo<bool> = TextMemo::new(pg::binding::needs_session);

/// The functions, operators and relations referenced by some stored SQL expressions, such as a table's defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReferencedRoutines {
    pub(crate) database: u32,
    /// The collation of the database.
    pub(crate) default_collation: pg::collation::Collation,
    /// The ids of the functions, operators and relations that the expressions reference directly. Stored SQL embeds
    /// these ids in its text (see `pg::aliases`).
    pub(crate) direct_ids: BTreeSet<u32>,
    /// The user-defined functions and operators that the expressions may call, directly or indirectly, in dependency
    /// order.
    pub(crate) objects: Vec<Object>,
    pub(crate) sequences: Vec<Sequence>,
    /// The oid, schema and name of each table or view in a `regclass` constant.
    pub(crate) relations: Vec<(u32, String, String)>,
    /// Whether some expression of the table [can be evaluated only in a session](Self::needs_session).
    pub(crate) has_session_expression: bool,
}

impl ReferencedRoutines {
    /// The ids of the functions, operators and relations that the expressions reference directly.
    pub fn named(&self) -> &BTreeSet<u32> {
        &self.direct_ids
    }

    /// Returns the user-defined functions and operators that the expressions may call, in dependency order.
    pub fn objects(&self) -> &[Object] {
        &self.objects
    }

    /// Returns the collation of the database.
    pub fn default_collation(&self) -> pg::collation::Collation {
        self.default_collation
    }

    /// Returns true if the expression `text` can be evaluated only within a client session. That is so if it calls a
    /// user-written function, or a built-in function that depends on the session.
    pub fn needs_session(&self, text: &str) -> bool {
        let referenced_ids = aliases::ids(text);
        self.objects.iter().any(|object| {
            object.extension.is_none() && !object.kind.is_text_search() && referenced_ids.contains(&object.id)
        }) || CALLS_SESSION_BUILTIN.get(text)
    }

    /// Returns true if a default, check or index key of the table needs a client session to be evaluated, for example
    /// because it calls a user-written function.
    pub fn has_session_expression(&self) -> bool {
        self.has_session_expression
    }

    /// Returns true if the expressions reference no user-defined function, operator or relation.
    pub fn is_empty(&self) -> bool {
        self.direct_ids.is_empty()
    }

    /// Returns the search path for the names inside the bodies of these functions. It is based on the path at CREATE
    /// FUNCTION time, so that an expression index gets the same values from every session.
    pub fn body_path(&self) -> Vec<String> {
        let named_objects = self.objects.iter().filter(|object| self.direct_ids.contains(&object.id));
        let schemas = named_objects.flat_map(|object| object.path.iter().chain([&object.schema])).cloned();
        schemas.chain([PUBLIC_SCHEMA.to_owned()]).collect()
    }
}
