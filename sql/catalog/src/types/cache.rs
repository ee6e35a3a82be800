//! The cache of user-defined types: enums, domains, composite types, ranges, and the row types that columns have.
//!
//! A session sees its database's committed types, or those of its own transaction. Work outside a session's task, such
//! as a columnar scan, looks up a type by oid and gets the most recently loaded definition.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
};

use arc_swap::ArcSwapOption;
use parking_lot::RwLock;
use pg::types::TypeSet;

use crate::{
    object::Object,
    types::{ColumnType, TypeRow},
};

/// The user-defined types of one database, as of one catalog version.
pub(crate) struct TypeSnapshot {
    /// The descriptors of the types, and of the functions that domains call, by id.
    pub objects: BTreeMap<u32, Object>,
    /// The tables whose row types are loaded, by id.
    pub tables: BTreeMap<u32, RowType>,
    pub entries: BTreeMap<u32, Arc<TypeRows>>,
    pub set: Arc<TypeSet>,
}

/// The parts of a table that define its row type.
#[derive(PartialEq)]
pub(crate) struct RowType {
    pub schema: String,
    pub name: String,
    pub columns: Vec<(String, ColumnType)>,
}

/// The type rows of one descriptor: a type and its array type, plus the multirange types of a range.
pub(crate) struct TypeRows {
    pub rows: Vec<&'static TypeRow>,
    pub is_domain: bool,
    /// The id of the type's database.
    pub database: u32,
}

#[derive(Default)]
pub(crate) struct DatabaseTypes {
    pub committed: ArcSwapOption<TypeSnapshot>,
    /// The most recently loaded version.
    pub latest: ArcSwapOption<TypeSnapshot>,
    /// Whether the database was dropped, so that its types can be freed once no session uses them.
    pub is_dropped: AtomicBool,
}

pub(crate) struct SessionTypes {
    pub database: Arc<DatabaseTypes>,
    pub uncommitted: ArcSwapOption<TypeSnapshot>,
    /// The oids of the labels that the open transaction has added to enum types.
    new_labels: RwLock<Vec<u32>>,
}

impl SessionTypes {
    pub fn new(database: Arc<DatabaseTypes>, uncommitted: Option<Arc<TypeSnapshot>>) -> Self {
        SessionTypes { database, uncommitted: ArcSwapOption::new(uncommitted), new_labels: RwLock::default() }
    }
}

pub(crate) static DATABASES: RwLock<BTreeMap<u32, Arc<DatabaseTypes>>> = RwLock::new(BTreeMap::new());
/// The most recently loaded entry for each object id.
pub(crate) static ENTRIES: RwLock<BTreeMap<u32, Arc<TypeRows>>> = RwLock::new(BTreeMap::new());

tokio::task_local! {
    pub(crate) static SESSION: Arc<SessionTypes>;
}

pub(crate) fn database_types(id: u32) -> Arc<DatabaseTypes> {
    Arc::clone(DATABASES.write().entry(id).or_default())
}

/// Runs the future `session` so that it sees the user-defined types of `database`, through a task-local variable.
pub fn in_session<F: Future>(database: u32, session: F) -> impl Future<Output = F::Output> {
    SESSION.scope(Arc::new(SessionTypes::new(database_types(database), None)), session)
}

/// Records that the current session has added the enum label with this oid. It cannot be used until the commit.
pub fn add_uncommitted_label(label: u32) {
    pg::types::set_uncommitted_label_test(|label| {
        SESSION.try_with(|session| session.new_labels.read().contains(&label)).unwrap_or(false)
    });
    _ = SESSION.try_with(|session| session.new_labels.write().push(label));
}

/// Wraps `work` so that it sees the current session's types on any thread.
pub fn in_same_session(work: impl FnOnce()) -> impl FnOnce() {
    let session = SESSION.try_with(Arc::clone).ok();
    move || match session {
        Some(session) => SESSION.sync_scope(session, work),
        None => work(),
    }
}

/// Discards the current session's uncommitted types, so that it sees the committed ones again.
pub fn end_transaction() {
    _ = SESSION.try_with(|session| {
        session.new_labels.write().clear();
        if session.uncommitted.load().is_some() {
            session.uncommitted.store(None);
        }
    });
}

/// Calls `read` with the set of user-defined types that the current session sees.
pub(crate) fn with_visible_types<T>(read: impl FnOnce(&TypeSnapshot) -> T) -> Option<T> {
    let found = SESSION.try_with(|session| {
        let (uncommitted, committed) = (session.uncommitted.load(), session.database.committed.load());
        uncommitted.as_deref().or(committed.as_deref()).map(read)
    });
    found.ok().flatten()
}

fn find_type_rows(id: u32) -> Option<Arc<TypeRows>> {
    with_visible_types(|version| version.entries.get(&id).cloned())
        .flatten()
        .or_else(|| ENTRIES.read().get(&id).cloned())
}

/// Returns true if the object with this id is a domain.
pub fn is_domain(id: u32) -> bool {
    find_type_rows(id).is_some_and(|entry| entry.is_domain)
}

/// Returns the `TypeRow` of a user-defined type.
pub fn row(oid: u32) -> Option<&'static TypeRow> {
    find_type_rows(pg::oids::definer_of_type(oid)?)?.rows.iter().copied().find(|row| row.oid == oid)
}
