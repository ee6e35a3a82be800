//! The user-defined types that kernels know on a thread.
//!
//! rupg keeps them in a thread-local list, which it searches linearly, and it never frees a type that it has seen. So a
//! type is registered only when a statement computes with it, and a long list is started anew between statements.
//! Kernels check no constraints of domains, and take an extension's base type for a domain over `text`.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
    sync::Arc,
};

use rupg_pgcatalog::builtin::{
    self, NewDomainRows, SessionDomain, SessionEnum, SessionRange, SessionRowType, SessionType,
};
use rupg_types::{Value, oid};

use super::{
    FIRST_OTHER_TYPE,
    base_type::{BaseType, find_by_oid},
};
use crate::{
    catalog::{self, Relation, Type, TypeKind},
    node::{Query, visit_all},
    oids::FIRST_USER,
};

/// The number of types at which the list is started anew between statements.
const IDLE_LIMIT: usize = 48;
/// The number of types at which the list is started anew within a statement, such as a procedure that makes tables.
const RUNNING_LIMIT: usize = 1024;

/// What the values of a type are, below all domains.
#[derive(Clone, Copy)]
pub(crate) enum Representation {
    /// A built-in type, with the modifier that a domain gives it, or -1.
    Builtin(u32, i32),
    /// An extension's base type without a modifier.
    Extension(&'static BaseType),
    Enum,
    Row,
    /// An array of this user-defined type, without a modifier.
    Array(u32),
    /// Any other type, or an unknown one.
    Other,
}

#[derive(Default)]
struct Registry {
    /// The database of the registered types. In another one, their oids may mean other types.
    database: Option<u32>,
    /// The generations of the thread's catalog and of the visible types under which those in `checked` were found to be
    /// current. A thread may keep the catalog of an earlier statement.
    generation: (u64, u64),
    checked: BTreeSet<u32>,
    /// The results of [`representation`] for types in `checked`.
    representations: BTreeMap<u32, Representation>,
    /// The registered types, each after those that it is made of.
    entries: Vec<(u32, SessionType)>,
    /// The fields of the registered composite types, by the oid of their relation.
    relations: BTreeMap<u32, Arc<Relation>>,
    /// A number that changes whenever `relations` does.
    version: u64,
    is_changed: bool,
}

thread_local! {
    static REGISTRY: RefCell<Registry> = RefCell::default();
    static RUNNING_STATEMENTS: Cell<usize> = const { Cell::new(0) };
}

/// Marks a running statement, whose types stay registered for as long as this value lives.
pub(crate) struct RetainTypesGuard(PhantomData<*const ()>);

impl RetainTypesGuard {
    pub(crate) fn new() -> Self {
        if RUNNING_STATEMENTS.replace(RUNNING_STATEMENTS.get() + 1) == 0 {
            REGISTRY.with_borrow_mut(|registry| {
                registry.forget_unchecked();
                registry.trim(IDLE_LIMIT);
            });
        }
        RetainTypesGuard(PhantomData)
    }
}

impl Drop for RetainTypesGuard {
    fn drop(&mut self) {
        RUNNING_STATEMENTS.set(RUNNING_STATEMENTS.get() - 1);
    }
}

impl Registry {
    fn trim(&mut self, limit: usize) {
        if self.entries.len() > limit {
            self.restart();
        }
    }

    fn restart(&mut self) {
        let database = catalog::task_database();
        *self = Registry { database, version: self.version + 1, is_changed: true, ..Registry::default() };
    }

    /// Removes the types that were not used since the catalog last changed, such as those of dropped temporary tables.
    /// Whenever the list changes, rupg searches all types that it has ever seen for each entry.
    fn forget_unchecked(&mut self) {
        if self.entries.extract_if(.., |(type_oid, _)| !self.checked.contains(type_oid)).count() > 0 {
            let is_of = |entry: &SessionType, oid: u32| matches!(entry, SessionType::Row(row) if row.relation == oid);
            self.relations.retain(|oid, _| self.entries.iter().any(|(_, entry)| is_of(entry, *oid)));
            self.version += 1;
        }
    }

    fn put(&mut self, type_oid: u32, entry: SessionType) {
        match self.entries.iter_mut().find(|(other, _)| *other == type_oid) {
            Some((_, present)) if *present == entry => return,
            Some((_, present)) => *present = entry,
            None => self.entries.push((type_oid, entry)),
        }
        self.is_changed = true;
    }

    fn put_fields(&mut self, relation: Arc<Relation>) {
        let previous = self.relations.insert(relation.oid, Arc::clone(&relation));
        self.version += u64::from(previous.is_none_or(|previous| !Arc::ptr_eq(&previous, &relation)));
    }
}

/// Makes a type of the [current catalog](catalog::current), and all that it is made of, known to this thread's kernels.
/// Does nothing for a built-in or unknown type.
#[inline]
pub fn register_type(type_oid: u32) {
    if type_oid >= FIRST_OTHER_TYPE {
        register_user_type(type_oid);
    }
}

pub(super) fn catalog_generations() -> (u64, u64) {
    (catalog::current_generation(), catalog::type_generation())
}

/// Registers a type and returns its representation. The catalog is searched only once until it changes, so this is
/// cheap enough to do for each value.
pub(crate) fn representation(type_oid: u32) -> Representation {
    if type_oid < FIRST_OTHER_TYPE {
        return Representation::Builtin(type_oid, -1);
    }

    let generation = catalog_generations();
    let cached_representation = REGISTRY.with_borrow(|registry| {
        registry.representations.get(&type_oid).copied().filter(|_| registry.generation == generation)
    });
    if let Some(representation) = cached_representation {
        return representation;
    }

    register_user_type(type_oid);
    let representation = look_up_representation(type_oid);
    REGISTRY.with_borrow_mut(|registry| {
        // A look-up may have analysed a definition under another catalog.
        if registry.generation == generation && registry.checked.contains(&type_oid) {
            registry.representations.insert(type_oid, representation);
        }
    });
    representation
}

fn look_up_representation(type_oid: u32) -> Representation {
    let (base_oid, typmod) = catalog::base_type(type_oid, -1);
    if base_oid < FIRST_OTHER_TYPE {
        return Representation::Builtin(base_oid, typmod);
    }

    let Some(row) = catalog::type_of(base_oid) else { return Representation::Other };
    match &row.kind {
        _ if base_oid < FIRST_USER || typmod >= 0 => Representation::Other,
        TypeKind::Base if row.is_array() => Representation::Array(row.element),
        TypeKind::Base => find_by_oid(base_oid).map_or(Representation::Other, Representation::Extension),
        TypeKind::Enum(_) => Representation::Enum,
        TypeKind::Composite(_) => Representation::Row,
        _ => Representation::Other,
    }
}

fn register_user_type(type_oid: u32) {
    let generation = catalog_generations();
    let is_known = REGISTRY.with_borrow_mut(|registry| {
        if registry.generation != generation && registry.database != catalog::task_database() {
            registry.restart();
        }
        if std::mem::replace(&mut registry.generation, generation) != generation {
            registry.checked.clear();
            registry.representations.clear();
        }
        let is_known = registry.checked.contains(&type_oid);
        if !is_known {
            registry.trim(RUNNING_LIMIT);
        }
        is_known
    });
    if is_known {
        return;
    }

    add_with_parts(type_oid);
    REGISTRY.with_borrow_mut(|registry| {
        if std::mem::take(&mut registry.is_changed) {
            builtin::use_session_types(registry.entries.iter().map(|(_, entry)| entry.clone()).collect());
        }
    });
}

/// Adds a type after its parts. The registry is not borrowed during look-ups, which may analyse a view.
fn add_with_parts(type_oid: u32) {
    let Some(row) = Some(type_oid).filter(|oid| *oid >= FIRST_OTHER_TYPE).and_then(catalog::type_of) else { return };
    if !REGISTRY.with_borrow_mut(|registry| registry.checked.insert(type_oid)) {
        return;
    }

    match &row.kind {
        TypeKind::Base => add_with_parts(row.element),
        TypeKind::Domain(domain) => add_with_parts(domain.base),
        TypeKind::Range(range) => add_with_parts(range.subtype),
        TypeKind::Multirange(range) => add_with_parts(*range),
        TypeKind::Composite(relation) if let Some(relation) = catalog::relation(*relation) => {
            for field in &relation.columns {
                add_with_parts(field.ty);
            }
            REGISTRY.with_borrow_mut(|registry| registry.put_fields(relation));
        }
        _ => {}
    }

    if let Some(entry) = entry_of(&row) {
        REGISTRY.with_borrow_mut(|registry| registry.put(type_oid, entry));
    }
}

/// Describes a type to the kernels. Returns `None` for an array or a multirange, which come with their element or range.
fn entry_of(row: &Type) -> Option<SessionType> {
    let oid = row.oid;
    let name = row.name.clone();
    let namespace = row.namespace;
    let array = row.array;
    let array_name = format!("_{name}");
    let domain = |base, typmod| {
        let name = name.clone();
        let array_name = array_name.clone();
        let collation = row.collation;
        let rows = NewDomainRows { oid, name, array, array_name, namespace, base, typmod, collation };
        SessionType::Domain(SessionDomain { rows, not_null: false, checks: Vec::new() })
    };

    Some(match &row.kind {
        TypeKind::Base if !row.is_array() => domain(oid::TEXT, -1),
        TypeKind::Domain(properties) => domain(properties.base, properties.typmod),
        TypeKind::Composite(relation) => {
            SessionType::Row(SessionRowType { oid, name, array, array_name, namespace, relation: *relation })
        }
        TypeKind::Enum(labels) => {
            let labels = labels.iter().map(|label| (label.oid, label.label.clone())).collect();
            SessionType::Enum(SessionEnum { oid, name, array, array_name, namespace, labels, uncommitted: Vec::new() })
        }
        TypeKind::Range(range) => {
            let multirange = catalog::type_of(range.multirange)?;
            SessionType::Range(SessionRange {
                oid,
                name,
                array,
                array_name,
                namespace,
                subtype: range.subtype,
                collation: range.collation,
                align: row.layout.align,
                multirange: multirange.oid,
                multirange_name: multirange.name.clone(),
                multirange_namespace: multirange.namespace,
                multirange_array: multirange.array,
                multirange_array_name: format!("_{}", multirange.name),
                constructors: [0; 5],
                cast: 0,
            })
        }
        _ => return None,
    })
}

/// Like [`register_type`] for the type of a value, and for the types of the fields of the anonymous rows in it.
pub fn register_value(type_oid: u32, value: &Value) {
    register_type(type_oid);
    match value {
        Value::Record(row) if type_oid < FIRST_OTHER_TYPE => {
            row.types.iter().zip(&row.values).for_each(|(field_type, field)| register_value(*field_type, field));
        }
        Value::Array(array) if type_oid == oid::RECORD_ARRAY => {
            array.values.iter().flatten().for_each(|item| register_value(oid::RECORD, item));
        }
        _ => {}
    }
}

/// Returns the user-defined types of a query's expressions and of the columns of its relations.
pub fn user_types(query: &Query) -> Arc<[u32]> {
    let is_user_type = |type_oid: &u32| *type_oid >= FIRST_OTHER_TYPE;
    let mut types = Vec::new();
    let mut of_exprs = BTreeSet::new();
    let mut add_columns = |query: &Query| {
        let columns = query.relations.iter().flat_map(|relation| &relation.columns);
        types.extend(columns.map(|column| column.ty).filter(is_user_type));
    };
    visit_all(query, &mut add_columns, &mut |expr| of_exprs.extend(Some(expr.ty).filter(is_user_type)));

    types.extend(of_exprs);
    types.sort_unstable();
    types.dedup();
    types.into_iter().collect()
}

/// Returns a number that changes whenever [`registered_relations`] does.
pub(super) fn relations_version() -> u64 {
    REGISTRY.with_borrow(|registry| registry.version)
}

/// Returns the relations that have the fields of the registered composite types.
pub(super) fn registered_relations() -> Vec<Arc<Relation>> {
    REGISTRY.with_borrow(|registry| registry.relations.values().cloned().collect())
}
