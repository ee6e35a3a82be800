//! Alias schemas: synthetic schemas named `pg_object_<id>`. Stored SQL uses them to refer to exactly one function or
//! operator, whatever overloads are created later. Pure logic, without I/O.
//!
//! ```text
//!   pg_object_17.valid(v)            the function of object 17
//!   a /*pg_object_18*/ IN (b, c)     a marker: the operators of object 18 are on this text's search path
//!   'app.s' /*pg_object_19*/         a marker: the constant names relation 19
//! ```
//!
//! Naming the real schema and casting the arguments would not be enough. A later `f(int)` would be preferred to
//! `f(anyelement)`, and IN, NULLIF and USING have no syntax for qualifying their operator.
//!
//! An alias schema exists only for look-ups by name. It contains the functions and operators of one object, with
//! their real oids. Its own oid is the object's, which no real schema has.

use std::collections::BTreeSet;

use crate::SessionSnapshot;

/// The name prefix of the synthetic schemas `pg_object_<id>`. They cannot clash with a user's schema, because the
/// prefix `pg_` is reserved.
const PREFIX: &str = "pg_object_";

/// Returns the name of the synthetic schema, `pg_object_<id>`, through which stored SQL refers to an object by id.
pub fn schema_name(id: u32) -> String {
    format!("{PREFIX}{id}")
}

/// Returns true for the name of a synthetic schema `pg_object_<id>`.
pub fn is_alias_schema(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// If `name` is that of a synthetic schema `pg_object_<id>`, returns the `id`.
pub fn id_of_schema(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// Returns the marker for an object: an SQL comment that puts its alias schema (`pg_object_<id>`) on the search path of
/// the stored text that contains the comment.
pub fn marker(id: u32) -> String {
    format!("/*{PREFIX}{id}*/")
}

/// An occurrence of `pg_object_<id>` in an SQL text, as a schema qualifier or inside a marker comment.
struct AliasOccurrence {
    id: u32,
    is_marker: bool,
}

/// Returns all occurrences of `pg_object_<id>` outside string literals, in text order.
fn occurrences(text: &str) -> Vec<AliasOccurrence> {
    let mut lexer = rupg_sql::Lexer::new(text);
    let mut token = 0..0;
    let mut occurrences = Vec::new();
    for (start, _) in text.match_indices(PREFIX) {
        while token.end <= start {
            let next = lexer.next_token().ok().filter(|next| next.kind != 0);
            token = next.map_or(usize::MAX..usize::MAX, |next| next.start..next.end);
        }

        let digits = start + PREFIX.len();
        let end = digits + text[digits..].bytes().take_while(u8::is_ascii_digit).count();
        let Ok(id) = text[digits..end].parse() else { continue };
        let is_marker = start < token.start && text[..start].ends_with("/*") && text[end..].starts_with("*/");
        if is_marker || (token == (start..end) && text[end..].starts_with('.')) {
            occurrences.push(AliasOccurrence { id, is_marker });
        }
    }

    occurrences
}

/// Returns the ids of the functions, operators and relations that a stored text refers to as `pg_object_<id>`.
pub fn ids(text: &str) -> BTreeSet<u32> {
    occurrences(text).iter().map(|found| found.id).collect()
}

/// Returns the object ids in the `pg_object_<id>` marker comments of a stored SQL text.
pub fn marked_ids(text: &str) -> BTreeSet<u32> {
    occurrences(text).iter().filter(|found| found.is_marker).map(|found| found.id).collect()
}

impl SessionSnapshot {
    /// Returns the fixed settings under which stored definitions are analysed: UTC, ISO dates and an empty search path.
    pub fn without_path() -> SessionSnapshot {
        SessionSnapshot { schemas: Vec::new(), ..SessionSnapshot::default() }
    }

    /// For each `/*pg_object_<id>*/` comment in the stored SQL `text`, puts the synthetic schema `pg_object_<id>` at
    /// the front of the search path. The operators of that object then take precedence over built-in ones.
    pub fn with_markers(mut self, text: &str) -> SessionSnapshot {
        let marked = marked_ids(text);
        if !marked.is_empty() && !self.schemas.iter().any(|schema| schema == "pg_catalog") {
            self.schemas.insert(0, "pg_catalog".to_owned());
        }
        self.schemas.splice(0..0, marked.into_iter().map(schema_name));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_and_longer_names_are_no_aliases() {
        let text = "pg_object_1.f('pg_object_2.g /*pg_object_3*/') /*pg_object_4*/ = xpg_object_5.a /*pg_object_6*/";
        assert_eq!((ids(text), marked_ids(text)), ([1, 4, 6].into(), [4, 6].into()));
    }
}
