//! Type lookups: the `pg_type` rows of built-in types, and the registry of user-defined types.
//!
//! Outside this crate, a value is either a [`Value`] or PostgreSQL's binary format (`typsend`). Tables also store the
//! binary format for types without a native representation in FlareDB.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    sync::{
        Arc, OnceLock, PoisonError, RwLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use rupg_func::Session;
use rupg_pgcatalog::builtin::{self, SessionType};
use rupg_types::Value;

use crate::{
    AnalyzerCatalog,
    catalog::thread_types::{self, TypeList},
    compat::version::pg19,
    extensions::base_type,
    oids::{self, object_of},
};

pub use rupg_catalog::EnumLabel;
pub use rupg_pgcatalog::builtin::TypeRow;

pub use crate::parse::input_values::set_uncommitted_label_test;

/// The user-defined types in one version of one database's catalog.
pub struct TypeSet {
    /// The set's unique id, which callers use as a cache key. It is always even, so that it cannot collide with the odd
    /// values of `GENERATION`, the key used when there is no session.
    id: u64,
    database: u32,
    names: Arc<AnalyzerCatalog>,
    /// The set's user-defined types, without functions and operators. Keep their order: an extension's type has two
    /// entries with the same oid, and lookups must find the first.
    types: TypeList,
    oids: BTreeSet<u32>,
}

/// The process-wide registry of user-defined types. It is needed because values may also be decoded outside a session,
/// or after their type was dropped.
struct TypeRegistry {
    /// Each registered type: the id of its database, and the type's most recently registered definition.
    types: Vec<(u32, SessionType)>,
    /// The type sets that are still in use, in order of registration.
    sets: Vec<Weak<TypeSet>>,
}

static REGISTRY: RwLock<TypeRegistry> = RwLock::new(TypeRegistry { types: Vec::new(), sets: Vec::new() });

/// A callback that returns the user-defined types that the running session sees; `None` outside of sessions.
pub type SessionLookup = fn() -> Option<Arc<TypeSet>>;

static SESSION_LOOKUP: OnceLock<SessionLookup> = OnceLock::new();

/// The version of the process-wide type registry, used as a cache key. It grows in steps of 2 and is always odd, so
/// that it cannot collide with a `TypeSet` id, which is always even.
static GENERATION: AtomicU64 = AtomicU64::new(1);

thread_local! {
    /// The cached result of [`all_known_types`], keyed by the registry's version (`GENERATION`) and the id of the session's
    /// `TypeSet`.
    static ALL_LEARNED: RefCell<Option<((u64, u64), TypeList)>> = const { RefCell::new(None) };
}

/// Makes the types and functions of the catalog `names` the only user-defined ones that the rupg library knows on this
/// thread.
pub(crate) fn install_catalog_types(names: &AnalyzerCatalog) {
    thread_types::replace(names.types());
}

pub(crate) fn install_types(types: Vec<SessionType>) {
    thread_types::replace(&crate::catalog::analyzer_catalog::type_list(types));
}

impl AnalyzerCatalog {
    /// Creates a catalog with the user-defined types of a database, and no relations.
    pub fn with_types(database: u32) -> Self {
        find_set(|set| set.database == database)
            .map_or_else(AnalyzerCatalog::new, |set| AnalyzerCatalog::clone(&set.names))
    }
}

/// The oid and the name of a type; `None` for a function or an operator.
fn oid_and_name(session_type: &SessionType) -> Option<(u32, &str)> {
    match session_type {
        SessionType::Domain(domain) => Some((domain.rows.oid, domain.rows.name.as_str())),
        SessionType::Row(row) => Some((row.oid, row.name.as_str())),
        SessionType::Enum(enum_type) => Some((enum_type.oid, enum_type.name.as_str())),
        SessionType::Range(range) => Some((range.oid, range.name.as_str())),
        _ => None,
    }
}

impl TypeSet {
    /// Collects the user-defined types of the catalog `names` into a new set. `database` is the id of their database.
    pub fn new(database: u32, names: AnalyzerCatalog) -> Self {
        let is_type = |session_type: &&SessionType| {
            oid_and_name(session_type).is_some_and(|(oid, _)| oids::definer_of_type(oid).is_some())
        };
        let types = TypeList::from_iter(names.types().iter().filter(is_type).cloned());
        let oids = types.iter().filter_map(oid_and_name).map(|(oid, _)| oid).collect();
        TypeSet { id: GENERATION.fetch_add(2, Ordering::AcqRel) + 1, database, names: Arc::new(names), types, oids }
    }

    /// Returns the id of the set's database.
    pub fn database(&self) -> u32 {
        self.database
    }

    /// Returns true if this set contains any version of the type `session_type`. Only the oids are compared.
    fn contains(&self, session_type: &SessionType) -> bool {
        oid_and_name(session_type).is_some_and(|(oid, _)| self.oids.contains(&oid))
    }

    /// Returns the `pg_type` rows that belong to object or table `id`, such as a type and its array type. Each comes
    /// with the name that error messages show.
    pub fn rows(&self, id: u32) -> Vec<(&'static TypeRow, String)> {
        thread_types::replace(&self.types);
        let of_table = [oids::row_type(oids::oid_of(id)), oids::row_type_array(oids::oid_of(id))];
        let rows = match self.oids.contains(&of_table[0]) {
            true => of_table.to_vec(),
            false => oids::object_oid_range(id).collect(),
        };
        let rows = rows.into_iter().filter_map(builtin::type_by_oid);
        rows.map(|row| (row, rupg_analyze::types::name(row.oid))).collect()
    }
}

/// Adds a set of user-defined types to the process-wide registry. `lookup` is the callback that returns the current
/// session's own set, which is searched before the registry.
pub fn learn(set: &Arc<TypeSet>, lookup: SessionLookup) {
    SESSION_LOOKUP.get_or_init(|| lookup);
    let mut registry = REGISTRY.write().unwrap_or_else(PoisonError::into_inner);
    let mut live = Vec::from_iter(registry.sets.iter().filter_map(Weak::upgrade).filter(|other| other.id != set.id));
    live.push(Arc::clone(set));
    // A dropped type stays in the registry until a new type in the same database takes its name, and no `TypeSet` that
    // is still in use contains the dropped type.
    let taken_names = BTreeSet::from_iter(set.types.iter().filter_map(oid_and_name).map(|(_, name)| name));
    registry.types.retain(|(database, session_type)| {
        let is_replaced =
            *database == set.database && oid_and_name(session_type).is_some_and(|(_, name)| taken_names.contains(name));
        !set.contains(session_type) && (!is_replaced || live.iter().any(|other| other.contains(session_type)))
    });
    registry.types.extend(set.types.iter().map(|entry| (set.database, entry.clone())));
    registry.sets = live.iter().map(Arc::downgrade).collect();
    GENERATION.fetch_add(2, Ordering::Release);
}

/// Removes from the process-wide registry the types of the databases for whose ids `is_dropped` is true.
pub fn forget(is_dropped: impl Fn(u32) -> bool) {
    let mut registry = REGISTRY.write().unwrap_or_else(PoisonError::into_inner);
    registry.types.retain(|(database, _)| !is_dropped(*database));
    registry.types.shrink_to_fit();
    GENERATION.fetch_add(2, Ordering::Release);
}

fn session_type_set() -> Option<Arc<TypeSet>> {
    SESSION_LOOKUP.get().and_then(|lookup| lookup())
}

/// Returns a set of user-defined types for which `fits` is true. Tries the current session's set first, and then the
/// registered sets from newest to oldest.
fn find_set(fits: impl Fn(&TypeSet) -> bool) -> Option<Arc<TypeSet>> {
    session_type_set().filter(|set| fits(set)).or_else(|| {
        let registry = REGISTRY.read().unwrap_or_else(PoisonError::into_inner);
        registry.sets.iter().rev().filter_map(Weak::upgrade).find(|set| fits(set))
    })
}

/// Returns an analyser catalog that contains the type with this oid, from the session or from the process-wide type
/// registry. For a built-in type, any catalog qualifies.
pub(crate) fn catalog_for_type(oid: u32) -> Option<Arc<AnalyzerCatalog>> {
    let is_user_defined = object_of(oid).is_some() || is_stored_row_type(oid);
    let set = find_set(|set| !is_user_defined || set.names.catalog().type_by_oid(oid).is_some());
    set.map(|set| Arc::clone(&set.names))
}

/// Returns whether this is the row type of a table, or its array, and some column or type is made of it. Only such row
/// types are registered.
pub fn is_stored_row_type(oid: u32) -> bool {
    let Some(row_type) = oids::table_of_type(oid).map(|id| oids::row_type(oids::oid_of(id))) else { return false };
    match session_type_set() {
        Some(set) => set.oids.contains(&row_type),
        None => find_set(|set| set.oids.contains(&row_type)).is_some(),
    }
}

/// Returns a number that changes whenever the types visible to the caller change.
pub fn generation() -> u64 {
    session_type_set().map_or_else(|| GENERATION.load(Ordering::Acquire), |set| set.id)
}

/// Returns all known user-defined types: first those of `set`, which belongs to the current session, and then the other
/// types in the process-wide registry.
fn all_known_types(set: Option<&TypeSet>) -> TypeList {
    let cache_version = (GENERATION.load(Ordering::Acquire), set.map_or(0, |set| set.id));
    let collect = || {
        let registry = REGISTRY.read().unwrap_or_else(PoisonError::into_inner);
        let others = registry
            .types
            .iter()
            .map(|(_, session_type)| session_type)
            .filter(|session_type| set.is_none_or(|set| !set.contains(session_type)));
        (cache_version, set.iter().flat_map(|set| set.types.iter()).chain(others).cloned().collect())
    };
    ALL_LEARNED.with_borrow_mut(|last| {
        last.take_if(|(version, _)| *version != cache_version);
        Arc::clone(&last.get_or_insert_with(collect).1)
    })
}

/// Returns the oid of the enum type with this object id, and its labels in order.
pub fn labels(id: u32) -> Option<(u32, Vec<EnumLabel>)> {
    let set = find_set(|set| set.oids.range(oids::object_oid_range(id)).next().is_some())?;
    let of_enum = |oid: &u32| Some((*oid, set.names.catalog().type_by_oid(*oid)?.labels.clone()?));
    set.oids.range(oids::object_oid_range(id)).find_map(of_enum)
}

/// All base types, ranges, multiranges, pseudo-types and their arrays that PostgreSQL 18 has.
pub fn all() -> impl Iterator<Item = &'static TypeRow> {
    builtin::types().iter().filter(|row| row.kind != b'c' && !pg19::later_type(row.oid))
}

/// Returns the oid of the rupg library's row type for the system relation with this oid and name.
pub fn row_type_of(relation: u32, name: &str) -> Option<u32> {
    let oid = rupg_pgcatalog::catalog(name)?.rowtype_oid;
    builtin::type_by_oid(oid).filter(|row| row.relid == relation).map(|row| row.oid)
}

/// Registers with the rupg library, on this thread, the user-defined types that a value of type `type_oid` may contain.
/// If a statement is running, its types and functions stay registered.
pub(crate) fn install_types_for(type_oid: u32) {
    use rupg_types::oid::{RECORD, RECORD_ARRAY, REGTYPE, REGTYPE_ARRAY};
    if type_oid < rupg_catalog::FIRST_NORMAL_OID && !matches!(type_oid, RECORD | RECORD_ARRAY | REGTYPE | REGTYPE_ARRAY)
    {
        return;
    }
    let set = session_type_set();
    if let Some(set) = set.as_ref().filter(|set| thread_types::is_retained() || thread_types::is_installed(&set.types))
    {
        thread_types::include(&set.types);
        if object_of(type_oid).is_none() || builtin::type_by_oid(type_oid).is_some() {
            return;
        }
    }
    thread_types::include(&all_known_types(set.as_deref()));
}

/// Returns the `pg_type` row of a built-in or user-defined type.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    install_types_for(oid);
    // Exclude the other row types of tables. They are registered on this thread only while some statement uses them, so
    // the result would be unpredictable.
    let is_stored = |id: u32| find_set(|set| set.oids.contains(&oids::row_type(oids::oid_of(id)))).is_some();
    let is_learned = oid < rupg_catalog::FIRST_NORMAL_OID
        || object_of(oid).is_some()
        || oids::table_of_type(oid).is_some_and(is_stored);
    builtin::type_by_oid(oid).filter(|row| is_learned && !pg19::later_type(row.oid))
}

/// Returns the base type and modifier of a possibly nested domain, or any other type unchanged.
pub fn below_domains(oid: u32, type_mod: i32) -> (u32, i32) {
    install_types_for(oid);
    let mut below = (oid, type_mod);
    while let Some(domain) =
        builtin::type_by_oid(below.0).filter(|row| row.kind == b'd' && base_type::find_by_oid(row.oid).is_none())
    {
        below = (domain.base, domain.typmod);
    }
    below
}

/// Returns true for a user-defined domain.
pub fn is_domain(oid: u32) -> bool {
    object_of(oid).is_some() && below_domains(oid, -1).0 != oid
}

/// Returns true for a domain that has a CHECK or NOT NULL constraint, or is based on one that has.
pub fn has_constraints(oid: u32) -> bool {
    install_types_for(oid);
    let domain = |oid: u32| builtin::type_by_oid(oid).filter(|row| row.kind == b'd');
    let mut levels = std::iter::successors(domain(oid), |row| domain(row.base));
    levels.any(|row| builtin::domain_by_oid(row.oid).is_some_and(|domain| domain.not_null || !domain.checks.is_empty()))
}

/// True for an extension-defined type, and for a domain over such a type.
pub fn is_of_extension(oid: u32) -> bool {
    install_types_for(oid);
    base_type::find_through_domains(oid).is_some()
}

/// Returns true for an array type, including an array of a table's row type.
pub fn is_array(oid: u32) -> bool {
    install_types_for(oid);
    builtin::type_by_oid(oid).is_some_and(|row| row.category == b'A')
}

/// Returns true for a multirange type, or an array of one.
pub fn is_multirange(oid: u32) -> bool {
    install_types_for(oid);
    let element = builtin::type_by_oid(oid).map_or(0, |row| if row.category == b'A' { row.elem } else { oid });
    builtin::type_by_oid(element).is_some_and(|row| row.kind == b'm')
}

/// Returns a type's name as error messages show it, such as `character varying` or `integer[]`.
pub fn shown(oid: u32) -> String {
    install_types_for(oid);
    rupg_analyze::types::name(oid)
}

/// Returns what `format_type` writes after the name of a user-defined type with this modifier, such as `(3)`.
pub fn modifier_text(oid: u32, type_mod: i32) -> String {
    install_types_for(oid);
    crate::extensions::postgis::modifier_text(oid, type_mod).unwrap_or_else(|| format!("({type_mod})"))
}

/// `pg_proc.oid` of `format_type`.
const FORMAT_TYPE: u32 = 1081;

/// Returns a type's name with its modifier, such as `numeric(50,2)` or `interval(3)`.
pub(crate) fn format_with_typmod(oid: u32, type_mod: i32, session: &dyn Session) -> String {
    let (args, ret) = (&[rupg_types::oid::OID, rupg_types::oid::INT4], rupg_types::oid::TEXT);
    let call = rupg_func::Call { session, args, ret, variadic: false, want: None };
    let arguments = [Value::Oid(oid), Value::Int4(type_mod)];
    match rupg_func::kernel(FORMAT_TYPE).map(|format_type| format_type(&call, &arguments)) {
        Some(Ok(Value::Text(name))) => name,
        _ => shown(oid),
    }
}
