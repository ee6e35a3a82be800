//! Dependencies among [entities](crate::entity), for `pg_depend` and for DROP (PostgreSQL manual, 5.14 and 53.18).
//!
//! ```text
//!   descriptor ── of_table, of_object ──▶ dependencies ──▶ pg_depend
//!                                              └── Graph ──▶ DropClosure: what to drop, the order, RESTRICT errors
//! ```
//!
//! A descriptor records the ids of what its definition names, and the snapshot indexes them in reverse. The rows of
//! `pg_depend`, which also tell parts and columns apart, are derived from the definitions that this index finds.

mod closure;
mod of_index;
mod of_object;
mod of_table;
pub mod references;

use std::collections::{BTreeMap, BTreeSet};

pub use closure::DropClosure;
pub use of_index::{index_links, index_tree};
pub use of_table::{PartitionMember, partition_members};
use pg::{
    Dependency, DependencyKind,
    catalog::{PG_CAST, PG_EXTENSION, PG_NAMESPACE, PG_PROC, PG_TYPE},
    extensions::pg_cron,
};

pub use crate::snapshot::usage::tables_using;
use crate::{Address, CatalogSnapshot, Entity, Sequence, oids, snapshot::directory::DirectoryKey};

/// Returns what the tables, sequences and objects with these ids depend on. Includes the dependencies of their parts,
/// such as columns, indexes and constraints.
pub fn of(catalog: &CatalogSnapshot, ids: impl IntoIterator<Item = u32>) -> Vec<Dependency> {
    let ids = BTreeSet::from_iter(ids);
    let mut rows = DependencySet::default();
    for table in ids.iter().filter_map(|id| catalog.by_id(*id)) {
        of_table::add_dependencies(&mut rows, catalog, table);
    }
    for sequence in ids.iter().filter_map(|id| catalog.sequence(*id)) {
        add_sequence(&mut rows, catalog, sequence);
    }
    of_object::add_dependencies(&mut rows, catalog, ids.iter().filter_map(|id| catalog.object(*id)));

    if let Some(extension) = catalog.extension(pg_cron::NAME) {
        let members = catalog.cron_members().into_iter().filter(|(id, _)| ids.contains(id));
        for address in members.flat_map(|(id, _)| catalog.addresses(id).unwrap_or_default()) {
            rows.add(address, DependencyKind::Extension, [Address::new(PG_EXTENSION, extension.id)]);
        }
    }
    for extension in catalog.of_kind(pg::ObjectKind::Extension) {
        let members = extension.script_members().filter(|id| ids.contains(id) && catalog.has(*id));
        let addresses = members.flat_map(|id| catalog.addresses(id).unwrap_or_default());
        add_memberships(&mut rows, extension.id, addresses.collect());
    }
    rows.0.into_iter().collect()
}

/// Adds the dependencies of `members` on their extension. As in PostgreSQL, the types, functions and casts that come
/// with a member are members too, such as a table's row type or a range's constructors. `rows` must have theirs.
fn add_memberships(rows: &mut DependencySet, extension: u32, mut members: BTreeSet<Address>) {
    while !members.is_empty() {
        for member in &members {
            rows.add(*member, DependencyKind::Extension, [Address::new(PG_EXTENSION, extension)]);
        }

        let parts =
            rows.0.iter().filter(|row| row.kind == DependencyKind::Internal && members.contains(&row.referenced));
        members =
            parts.map(|row| row.dependent).filter(|part| [PG_TYPE, PG_PROC, PG_CAST].contains(&part.class)).collect();
    }
}

/// Returns the dependencies of other objects on `address`. For a relation, includes those on its columns.
pub fn on(catalog: &CatalogSnapshot, address: Address) -> Vec<Dependency> {
    Graph::new(catalog).dependents(address)
}

/// Returns `ids` and the ids of all objects that depend on them, directly or indirectly.
pub fn with_users(ids: impl IntoIterator<Item = u32>, catalog: &CatalogSnapshot) -> BTreeSet<u32> {
    let mut next = Vec::from_iter(ids);
    let mut reached = BTreeSet::new();
    while let Some(id) = next.pop() {
        if reached.insert(id) {
            next.extend(catalog.users_of(id).map(|user| user.id));
        }
    }
    reached
}

/// Returns `id`, and the ids of the types and tables whose values or rows may contain a value of a type that it defines.
pub fn containing_types(catalog: &CatalogSnapshot, id: u32) -> BTreeSet<u32> {
    let mut next = vec![id];
    let mut reached = BTreeSet::new();
    while let Some(id) = next.pop() {
        if reached.insert(id) {
            next.extend(catalog.attached_to(id).filter(|user| user.kind == pg::ObjectKind::Type).map(|user| user.id));
            next.extend(catalog.tables_with_column_of(id).map(|table| table.id));
        }
    }
    reached
}

#[derive(Default)]
struct DependencySet(BTreeSet<Dependency>);

impl DependencySet {
    fn add(&mut self, dependent: Address, kind: DependencyKind, referenced: impl IntoIterator<Item = Address>) {
        self.0.extend(referenced.into_iter().map(|referenced| Dependency { dependent, referenced, kind }));
    }
}

fn schema_address(catalog: &CatalogSnapshot, name: &str) -> Address {
    Address::new(PG_NAMESPACE, oids::schema_of(catalog, name))
}

fn collation_address(id: u32) -> Address {
    Address::new(pg::catalog::PG_COLLATION, id)
}

/// Returns false for a built-in object: it cannot be dropped, so dependencies on it are not recorded.
fn is_droppable(catalog: &CatalogSnapshot, address: Address) -> bool {
    catalog.entity(address).is_some()
}

fn add_sequence(rows: &mut DependencySet, catalog: &CatalogSnapshot, sequence: &Sequence) {
    let address = Address::relation(sequence.id);
    rows.add(address, DependencyKind::Normal, [schema_address(catalog, &sequence.schema)]);
    let Some((owner, table)) = sequence.owner.and_then(|owner| Some((owner, catalog.by_id(owner.table)?))) else {
        return;
    };
    let is_identity =
        table.columns.iter().any(|column| column.sequence == Some(sequence.id) && column.identity.is_some());
    let kind = if is_identity { DependencyKind::Internal } else { DependencyKind::Auto };
    rows.add(address, kind, [Address { column: owner.column, ..table.address() }]);
}

/// A partial dependency graph, which loads the dependencies of a descriptor on demand.
struct Graph<'a> {
    catalog: &'a CatalogSnapshot,
    /// The ids of the catalog descriptors whose dependencies have already been loaded into this graph.
    loaded_ids: BTreeSet<u32>,
    /// The ids of the descriptors whose possible dependents have all been loaded into the graph.
    dependents_loaded: BTreeSet<u32>,
    /// The dependencies, keyed by the referenced object (without the column).
    incoming: BTreeMap<Address, Vec<Dependency>>,
    /// The loaded dependencies, keyed by the dependent object.
    outgoing: BTreeMap<Address, Vec<Dependency>>,
}

impl<'a> Graph<'a> {
    fn new(catalog: &'a CatalogSnapshot) -> Self {
        Graph {
            catalog,
            loaded_ids: BTreeSet::new(),
            dependents_loaded: BTreeSet::new(),
            incoming: BTreeMap::new(),
            outgoing: BTreeMap::new(),
        }
    }

    fn dependents(&mut self, address: Address) -> Vec<Dependency> {
        self.load_dependents(address);
        let rows = self.incoming.get(&address.whole()).into_iter().flatten();
        rows.filter(|row| address.covers(row.referenced)).copied().collect()
    }

    fn dependencies(&mut self, address: Address) -> Vec<Dependency> {
        self.load_dependents(address);
        self.outgoing.get(&address).cloned().unwrap_or_default()
    }

    /// Loads into the graph the dependencies of the object at `address`, and of all objects that may depend on it.
    fn load_dependents(&mut self, address: Address) {
        let catalog = self.catalog;
        let mut ids = match catalog.entity(address) {
            None => return,
            Some(Entity::Schema(name)) => {
                let users = match catalog.schema(name) {
                    Some(schema) => self.possible_dependents(schema.id),
                    None => catalog.initial_schema_users().collect(),
                };
                [catalog.members_of(name), users].concat()
            }
            Some(Entity::Sequence(sequence)) => self.possible_dependents(sequence.id),
            Some(Entity::Object(object)) => self.possible_dependents(object.id),
            Some(part) => part.table().map(|table| self.possible_dependents(table.id)).unwrap_or_default(),
        };
        if address.class == PG_EXTENSION {
            let members = catalog.directory.ids_for_key(DirectoryKey::OfExtension(address.oid));
            ids.extend(members.chain(catalog.of_kind(pg::ObjectKind::Extension).map(|extension| extension.id)));
            ids.extend(catalog.cron_members().into_iter().map(|(id, _)| id));
            ids.extend(catalog.object(address.oid).into_iter().flat_map(|extension| extension.script_members()));
        }

        ids.retain(|id| self.loaded_ids.insert(*id));
        for row in of(catalog, ids) {
            self.incoming.entry(row.referenced.whole()).or_default().push(row);
            self.outgoing.entry(row.dependent).or_default().push(row);
        }
    }

    /// Returns `id` and the ids of the descriptors that may depend on it. Empty if already called for this id.
    fn possible_dependents(&mut self, id: u32) -> Vec<u32> {
        if !self.dependents_loaded.insert(id) {
            return Vec::new();
        }

        let catalog = self.catalog;
        let mut ids = Vec::from_iter(catalog.users_of(id).map(|user| user.id).chain([id]));
        if let Some(table) = catalog.by_id(id) {
            ids.extend(table.family.referrers.iter().chain(&table.family.children).copied());
            ids.extend(catalog.owned_sequences(id).map(|sequence| sequence.id));
        }
        ids.extend(tables_using(catalog, id).map(|table| table.id));
        ids
    }
}
