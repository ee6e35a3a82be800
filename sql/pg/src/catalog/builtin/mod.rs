//! The objects that every database has: PostgreSQL 18's types, functions, operators and system relations.
//!
//! Most come from the static tables of `rupg-pgcatalog`, which are those of PostgreSQL 19, less what that version has
//! added. A typed row is made when it is first looked up, and then kept.

mod data_types;
mod functions;
mod operators;
mod own_functions;
mod relations;
mod tables;
mod views;

use std::sync::{Arc, LazyLock, OnceLock};

pub(crate) use self::own_functions::own_rows;
pub use self::{data_types::*, functions::*, operators::*, relations::*, tables::table_rows};
use super::{
    definition::Definition,
    languages,
    row::{Collation, Schema},
};
use crate::{
    collation::{self, predefined},
    hash::FastMap,
    oids,
};

/// Returns true if the type was added after PostgreSQL 18.
pub fn later_type(oid: u32) -> bool {
    matches!(oid, 6437 | 6442 | 6490 | 6491)
}

/// Returns true if the function was added after PostgreSQL 18.
pub fn later_function(oid: u32) -> bool {
    matches!(oid, 6312 | 6431..=6516)
}

/// Rows that are made on first use, by their position in a static list.
struct LazyRows<T>(Vec<OnceLock<Arc<T>>>);

impl<T> LazyRows<T> {
    fn new(count: usize) -> Self {
        LazyRows((0..count).map(|_| OnceLock::new()).collect())
    }

    fn get(&self, at: usize, make: impl FnOnce() -> T) -> Arc<T> {
        Arc::clone(self.0[at].get_or_init(|| Arc::new(make())))
    }
}

/// PostgreSQL assigns the oids below this one by hand. All built-in functions and base types have such oids.
const FIRST_GENERATED_OID: u32 = 10_000;

/// Facts about built-in objects, each computed on first use and then found by indexing with the oid.
pub(crate) struct OidCache<T>(LazyLock<Vec<OnceLock<T>>>);

impl<T> OidCache<T> {
    /// Creates an empty cache.
    pub(crate) const fn new() -> Self {
        OidCache(LazyLock::new(|| (0..FIRST_GENERATED_OID).map(|_| OnceLock::new()).collect()))
    }

    /// Returns the result of `make` for this oid, or `None` if the oid is not assigned by hand.
    #[inline]
    pub(crate) fn get(&self, oid: u32, make: impl FnOnce() -> T) -> Option<&T> {
        Some(self.0.get(oid as usize)?.get_or_init(make))
    }
}

/// Maps each key to its position.
fn positions<K: std::hash::Hash + Eq>(keys: impl Iterator<Item = K>) -> FastMap<K, usize> {
    keys.zip(0..).collect()
}

static SCHEMAS: LazyLock<[Arc<Schema>; 5]> = LazyLock::new(|| {
    let schemas = [
        (oids::PG_CATALOG, "pg_catalog"),
        (oids::PUBLIC, "public"),
        (oids::INFORMATION_SCHEMA, oids::INFORMATION_SCHEMA_NAME),
        (oids::PG_TOAST, "pg_toast"),
        (oids::FLAREDB, "flaredb"),
    ];
    schemas.map(|(oid, name)| Arc::new(Schema { oid, name: name.to_owned() }))
});

/// Looks up a schema of a new database.
pub fn schema(oid: u32) -> Option<Arc<Schema>> {
    SCHEMAS.iter().find(|schema| schema.oid == oid).cloned()
}

/// Looks up a schema of a new database by name.
pub fn schema_named(name: &str) -> Option<Arc<Schema>> {
    SCHEMAS.iter().find(|schema| schema.name == name).cloned()
}

const LANGUAGES: [(&str, u32); 4] =
    [("internal", oids::INTERNAL), ("c", oids::C), ("sql", oids::SQL), ("plpgsql", oids::PLPGSQL)];

/// Returns the name of the language with this oid.
pub fn language(oid: u32) -> Option<&'static str> {
    LANGUAGES.iter().find(|language| language.1 == oid).map(|language| language.0)
}

/// The index access methods of the extension `vector`. Their oids are among those of built-in objects, so that pg_dump
/// leaves them out.
pub(crate) const VECTOR_METHODS: [(&str, u32); 2] = [("hnsw", 16_380), ("ivfflat", 16_381)];

/// Returns the access methods, with those of all available extensions.
fn access_methods() -> impl Iterator<Item = (&'static str, u32)> {
    let core_methods =
        [("heap", 2), ("btree", 403), ("hash", 405), ("gist", 783), ("gin", 2742), ("brin", 3580), ("spgist", 4000)];
    core_methods.into_iter().chain(VECTOR_METHODS)
}

/// Returns the name of the access method with this oid. It may belong to an extension that is not installed.
pub fn access_method(oid: u32) -> Option<&'static str> {
    access_methods().find(|method| method.1 == oid).map(|method| method.0)
}

/// Returns the collation "default" of a database with these rules.
pub fn default_collation(rules: collation::Collation) -> Arc<Collation> {
    static KNOWN: std::sync::RwLock<Vec<Arc<Collation>>> = std::sync::RwLock::new(Vec::new());
    let find = |known: &[Arc<Collation>]| known.iter().find(|row| row.rules == rules).cloned();
    KNOWN.read().ok().and_then(|known| find(&known)).unwrap_or_else(|| {
        let name = "default".to_owned();
        let row = Collation { oid: collation::DEFAULT, name, namespace: oids::PG_CATALOG, definition: None, rules };
        let row = Arc::new(row);
        KNOWN.write().iter_mut().for_each(|known| known.push(Arc::clone(&row)));
        row
    })
}

/// Looks up a predefined collation other than "default".
pub fn collation(oid: u32) -> Option<Arc<Collation>> {
    static BY_OID: LazyLock<FastMap<u32, usize>> = LazyLock::new(|| positions(predefined().iter().map(|row| row.oid)));
    static ROWS: LazyLock<LazyRows<Collation>> = LazyLock::new(|| LazyRows::new(predefined().len()));
    let at = *BY_OID.get(&oid)?;
    let row = &predefined()[at];
    Some(ROWS.get(at, || Collation {
        oid,
        name: row.name.clone(),
        namespace: oids::PG_CATALOG,
        definition: Some(row.definition.clone()),
        rules: collation::Collation::new(oid, &row.definition).unwrap_or_default(),
    }))
}

/// Looks up a predefined collation other than "default" by name.
pub fn collation_named(namespace: u32, name: &str) -> Option<Arc<Collation>> {
    static BY_NAME: LazyLock<FastMap<&str, u32>> =
        LazyLock::new(|| predefined().iter().map(|row| (row.name.as_str(), row.oid)).collect());
    collation(*BY_NAME.get(name).filter(|_| namespace == oids::PG_CATALOG)?)
}

/// Returns the text search templates, dictionaries and configurations, with the comments on those of the languages.
pub fn text_search() -> &'static Definition {
    static ROWS: LazyLock<Definition> = LazyLock::new(|| {
        let mut definition = tables::text_search();
        languages::add_to(&mut definition);
        definition
    });
    &ROWS
}
