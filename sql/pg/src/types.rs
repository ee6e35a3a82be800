//! PostgreSQL's types: their rows in `pg_type`, and their text and binary forms.
//!
//! A value outside of this crate is either a [`Value`] or its binary form, PostgreSQL's own (`typsend`), which is also how tables keep
//! the types that FlareDB has no representation of its own for.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use rupg_func::Session;
use rupg_pgcatalog::builtin::{self, SessionType};
use rupg_types::Value;

use crate::{
    Facts, Names,
    extensions::base_type,
    fifteen,
    oids::{self, object_of},
    regression,
};

pub use rupg_pgcatalog::builtin::TypeRow;

/// Types that users have made, of all statements so far, with their databases: values are read and shown also where no statement is.
static LEARNED: RwLock<Vec<(u32, SessionType)>> = RwLock::new(Vec::new());

/// The catalogs that have them, by database: the fields of composite types are there.
static CATALOGS: RwLock<BTreeMap<u32, Arc<Names>>> = RwLock::new(BTreeMap::new());

/// Counts what was learned, from 1.
static GENERATION: AtomicU64 = AtomicU64::new(1);

thread_local! {
    /// Which generation the thread looks types up in; 0 for those of a statement.
    static USED: Cell<u64> = const { Cell::new(0) };
    /// How often the thread has been given another set of types and functions.
    static SWITCHES: Cell<u64> = const { Cell::new(0) };
}

/// Has this thread know the types and functions of a statement.
pub(crate) fn use_names(names: &Names) {
    use_types(names.types().to_vec());
}

/// Runs `work`. If that has given the thread other types and functions, as deparsing does, those of `names` come back.
pub(crate) fn restoring<'a, T>(names: impl FnOnce() -> Option<&'a Names>, work: impl FnOnce() -> T) -> T {
    let before = SWITCHES.get();
    let result = work();
    if SWITCHES.get() != before {
        names().into_iter().for_each(use_names);
    }
    result
}

pub(crate) fn use_types(mut types: Vec<SessionType>) {
    types.extend(regression::aggregates(oids::OWN_FUNCTIONS));
    USED.set(0);
    SWITCHES.set(SWITCHES.get() + 1);
    builtin::use_session_types(types);
}

impl Names {
    /// No relation, and the types that users have made in a database.
    pub fn with_types(database: u32) -> Self {
        names(database).map_or_else(Names::new, Arc::unwrap_or_clone)
    }
}

/// Remembers the types of these names, which are those of a database. A type is as it was last learned.
pub fn learn(database: u32, names: &Names) {
    let oid = |known: &SessionType| match known {
        SessionType::Domain(domain) => Some(domain.rows.oid),
        SessionType::Row(row) => Some(row.oid),
        SessionType::Enum(made) => Some(made.oid),
        SessionType::Range(range) => Some(range.oid),
        _ => None,
    };
    let mut learned = LEARNED.write().unwrap_or_else(PoisonError::into_inner);
    let name = |known: &SessionType| match known {
        SessionType::Domain(domain) => Some(domain.rows.name.clone()),
        SessionType::Row(row) => Some(row.name.clone()),
        SessionType::Enum(made) => Some(made.name.clone()),
        SessionType::Range(range) => Some(range.name.clone()),
        _ => None,
    };
    let is_there = |known: &SessionType| names.types().iter().any(|there| oid(there) == oid(known));
    for new in names.types().iter().filter(|new| oid(new).is_some_and(|oid| object_of(oid).is_some())) {
        // One that is gone leaves its name to the new one.
        learned.retain(|(of, known)| {
            oid(known) != oid(new) && (*of != database || name(known) != name(new) || is_there(known))
        });
        learned.push((database, new.clone()));
    }
    let mut catalogs = CATALOGS.write().unwrap_or_else(PoisonError::into_inner);
    catalogs.insert(database, Arc::new(names.clone()));
    drop(catalogs);
    GENERATION.fetch_add(1, Ordering::Release);
}

/// What names mean in a database where no statement is: types only.
pub(crate) fn names(database: u32) -> Option<Arc<Names>> {
    CATALOGS.read().unwrap_or_else(PoisonError::into_inner).get(&database).cloned()
}

/// The same in the database that has this type; in any other for one of PostgreSQL's.
pub(crate) fn names_of(oid: u32) -> Option<Arc<Names>> {
    let catalogs = CATALOGS.read().unwrap_or_else(PoisonError::into_inner);
    let own = catalogs.values().find(|names| catalogs.len() == 1 || names.catalog().type_by_oid(oid).is_some());
    own.or_else(|| catalogs.values().next()).cloned()
}

/// Changes whenever a type is learned.
pub fn generation() -> u64 {
    GENERATION.load(Ordering::Acquire)
}

/// What was learned.
pub(crate) fn learned() -> Vec<SessionType> {
    LEARNED.read().unwrap_or_else(PoisonError::into_inner).iter().map(|(_, known)| known.clone()).collect()
}

/// Has this thread know them.
pub(crate) fn use_learned() {
    let newest = GENERATION.load(Ordering::Acquire);
    if USED.replace(newest) == newest {
        return;
    }
    SWITCHES.set(SWITCHES.get() + 1);
    builtin::use_session_types(learned());
}

/// The labels of the enum that an object is, in their order, with their oids.
pub fn labels(id: u32) -> Option<(u32, Vec<(u32, String)>)> {
    let learned = LEARNED.read().unwrap_or_else(PoisonError::into_inner);
    learned.iter().find_map(|(_, known)| match known {
        SessionType::Enum(made) if object_of(made.oid) == Some(id) => Some((made.oid, made.labels.clone())),
        _ => None,
    })
}

/// The rows of the types that an object is: itself and its array.
pub fn of_object(id: u32) -> Vec<&'static TypeRow> {
    use_learned();
    oids::of_object(id).filter_map(builtin::type_by_oid).collect()
}

/// All base types, ranges, multiranges, pseudo-types and their arrays that PostgreSQL 15 has.
pub fn all() -> impl Iterator<Item = &'static TypeRow> {
    builtin::types().iter().filter(|row| row.kind != b'c' && !fifteen::later_type(row.oid))
}

/// The oid of the row type that the crates behind the door have for a system relation with this oid and name.
pub fn row_type_of(relation: u32, name: &str) -> Option<u32> {
    let oid = rupg_pgcatalog::catalog(name)?.rowtype_oid;
    builtin::type_by_oid(oid).filter(|row| row.relid == relation).map(|row| row.oid)
}

/// Has this thread know a type. The change from a statement's types to all learned types costs time for each of them.
fn use_learned_for(oid: u32) {
    if oid >= rupg_catalog::FIRST_NORMAL_OID {
        use_learned();
    }
}

/// A type's row.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    use_learned_for(oid);
    builtin::type_by_oid(oid).filter(|row| !fifteen::later_type(row.oid))
}

/// The type below a domain, and below domains over domains, with its modifier; any other type itself.
pub fn below_domains(oid: u32, type_mod: i32) -> (u32, i32) {
    use_learned_for(oid);
    let mut below = (oid, type_mod);
    while let Some(domain) =
        builtin::type_by_oid(below.0).filter(|row| row.kind == b'd' && base_type::exactly(row.oid).is_none())
    {
        below = (domain.base, domain.typmod);
    }
    below
}

/// True for a domain of a user.
pub fn is_domain(oid: u32) -> bool {
    object_of(oid).is_some() && below_domains(oid, -1).0 != oid
}

/// True for a base type of an extension, and for a domain over such a type.
pub fn is_of_extension(oid: u32) -> bool {
    use_learned_for(oid);
    base_type::below(oid).is_some()
}

/// An array type, of a table's rows too.
pub fn is_array(oid: u32) -> bool {
    use_learned_for(oid);
    builtin::type_by_oid(oid).is_some_and(|row| row.category == b'A')
}

/// The multirange that a range comes with, or an array of it.
pub fn is_multirange(oid: u32) -> bool {
    use_learned_for(oid);
    let element = builtin::type_by_oid(oid).map_or(0, |row| if row.category == b'A' { row.elem } else { oid });
    builtin::type_by_oid(element).is_some_and(|row| row.kind == b'm')
}

/// The name that messages show: `character varying`, `integer[]`.
pub fn shown(oid: u32) -> String {
    use_learned_for(oid);
    rupg_analyze::types::name(oid)
}

/// `pg_proc.oid` of `format_type`.
const FORMAT_TYPE: u32 = 1081;

/// The same with a modifier: `numeric(50,2)`, `interval(3)`.
pub(crate) fn shown_with(oid: u32, type_mod: i32, session: &dyn Session) -> String {
    let (args, ret) = (&[rupg_types::oid::OID, rupg_types::oid::INT4], rupg_types::oid::TEXT);
    let call = rupg_func::Call { session, args, ret, variadic: false, want: None };
    let arguments = [Value::Oid(oid), Value::Int4(type_mod)];
    match rupg_func::kernel(FORMAT_TYPE).map(|format_type| format_type(&call, &arguments)) {
        Some(Ok(Value::Text(name))) => name,
        _ => shown(oid),
    }
}

/// Facts by which a type of a database is found in whatever schema it is.
pub fn everywhere(database: u32) -> Facts {
    let known = names(database);
    let schemas = known.map_or_else(|| Facts::default().schemas, |names| names.schemas());
    Facts { schemas, database_id: database, ..Facts::default() }
}
