//! What a transaction's definitions rely on, so that concurrent DDL cannot break or rebind them. Pure logic, without
//! I/O.
//!
//! A definition is stored as SQL with names. A change of a name or a shape rewrites or drops the dependents that it
//! sees, but it does not see those of an open transaction. Table locks keep the two apart for relations. For all
//! objects, the later of the two commits fails with 40001:
//!
//! ```text
//!   the change commits first       the definition's transaction finds another `Signature` of what it names
//!   the definition commits first   the change's transaction finds a dependent that it has not seen
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use pg::{
    ObjectKind,
    catalog::{Operator, Relation, Type},
};

use super::tables_using;
use crate::{CatalogSnapshot, oids, snapshot::schemas::INITIAL_SCHEMA_ID};

/// The properties of a table, index, sequence or object on which the meaning of its dependents rests.
#[derive(Debug, Default)]
pub struct Signature {
    schema: String,
    name: String,
    /// The number, name, type, type modifier and collation of each column or attribute.
    columns: Vec<(i16, String, u32, i32, u32)>,
    /// The oids and names of a domain's validated constraints, which hold only for the columns that the validation has
    /// seen.
    constraints: Vec<(u32, String)>,
    /// The oids and names of the parts that a definition can name: keys, types, enum labels and operators. Further
    /// ones may be added.
    parts: BTreeSet<(u32, String)>,
}

impl Signature {
    /// Returns the signature of the table, index, sequence or object with this id, if the database's catalog has it.
    pub fn of(catalog: &CatalogSnapshot, id: u32) -> Option<Self> {
        let (schema, name) = qualified_name(catalog, id)?;
        let mut signature = Signature { schema: schema.to_owned(), name: name.to_owned(), ..Signature::default() };
        let Ok(definition) = catalog.definition_of(id) else { return Some(signature) };

        if let Some(relation) = definition.first::<Relation>() {
            for column in &relation.columns {
                let name = column.name.clone();
                signature.columns.push((column.number, name, column.ty, column.typmod, column.collation));
            }
            let keys = relation.indexes.iter().filter(|index| index.constraint != 0);
            signature.parts.extend(keys.map(|index| (index.oid, index.name.clone())));
        }

        for row in definition.all::<Type>() {
            let labels = row.labels().into_iter().flatten();
            signature.parts.extend(labels.map(|label| (label.oid, label.label.clone())));
            signature.parts.insert((row.oid, row.name.clone()));

            let constraints = row.domain().into_iter().flat_map(|domain| &domain.constraints);
            let validated = constraints.filter(|constraint| constraint.is_validated);
            signature.constraints.extend(validated.map(|constraint| (constraint.oid, constraint.name.clone())));
        }

        signature.parts.extend(definition.all::<Operator>().map(|row| (row.oid, row.name.clone())));
        Some(signature)
    }

    /// Returns true if a definition that was made against this signature of `id` means the same in `catalog`.
    pub fn holds_in(&self, catalog: &CatalogSnapshot, id: u32) -> bool {
        let Some(now) = Signature::of(catalog, id) else { return false };
        (&self.schema, &self.name) == (&now.schema, &now.name)
            && self.columns == now.columns
            && self.constraints == now.constraints
            && self.parts.is_subset(&now.parts)
    }

    /// Returns true if the stored values of the type `id` are read the same way in `catalog`, and are still valid.
    pub fn has_same_values_in(&self, catalog: &CatalogSnapshot, id: u32) -> bool {
        let Some(now) = Signature::of(catalog, id) else { return false };
        let layout =
            |it: &Signature| Vec::from_iter(it.columns.iter().map(|column| (column.0, column.2, column.3, column.4)));
        let oids = |it: &Signature| BTreeSet::from_iter(it.parts.iter().map(|(oid, _)| *oid));
        layout(self) == layout(&now)
            && now.constraints.iter().all(|(oid, _)| self.constraints.iter().any(|(old, _)| old == oid))
            && oids(self).is_subset(&oids(&now))
    }

    /// Returns true if `id` has at most gained columns and parts in `catalog`, so that all it had is still there.
    pub fn is_extended_in(&self, catalog: &CatalogSnapshot, id: u32) -> bool {
        let Some(now) = Signature::of(catalog, id) else { return false };
        (&self.schema, &self.name) == (&now.schema, &now.name)
            && now.columns.starts_with(&self.columns)
            && self.constraints == now.constraints
            && self.parts.is_subset(&now.parts)
    }
}

/// Returns the schema and the name of the table, index, sequence or object with this id.
fn qualified_name(catalog: &CatalogSnapshot, id: u32) -> Option<(&str, &str)> {
    if let Some(object) = catalog.object(id) {
        return Some((&object.schema, &object.name));
    }
    if let Some(sequence) = catalog.sequence(id) {
        return Some((&sequence.schema, &sequence.name));
    }

    let table = catalog.table_with(id)?;
    if table.id == id {
        return Some((&table.schema, &table.name));
    }
    let (_, index) = oids::indexes(table).find(|(oid, _)| *oid == id)?;
    Some((&table.schema, index))
}

/// Returns the version of the descriptor that has the table, index, sequence or object with this id.
fn version_of(catalog: &CatalogSnapshot, id: u32) -> Option<u64> {
    if let Some(object) = catalog.object(id) {
        return Some(object.version);
    }
    if let Some(sequence) = catalog.sequence(id) {
        return Some(sequence.version);
    }
    catalog.table_with(id).map(|table| table.version)
}

/// Returns `id` and, for a type or a table, the ids of the types that are built from it.
fn with_containing_types(catalog: &CatalogSnapshot, id: u32) -> BTreeSet<u32> {
    let mut ids = BTreeSet::from([id]);
    if catalog.by_id(id).is_none() && catalog.object(id).is_none_or(|object| object.kind != ObjectKind::Type) {
        return ids;
    }

    let mut unvisited_ids = vec![id];
    while let Some(part) = unvisited_ids.pop() {
        for user in catalog.users_of(part) {
            if user.kind == ObjectKind::Type && ids.insert(user.id) {
                unvisited_ids.push(user.id);
            }
        }
    }
    ids
}

/// Returns the id and the version of each table and object that names `id`, or a type that is built from it.
fn dependents_of(catalog: &CatalogSnapshot, id: u32) -> Vec<(u32, u64)> {
    if id == INITIAL_SCHEMA_ID {
        return catalog.initial_schema_users().filter_map(|user| Some((user, version_of(catalog, user)?))).collect();
    }

    let mut dependents = Vec::new();
    for named_id in with_containing_types(catalog, id) {
        dependents.extend(catalog.users_of(named_id).map(|object| (object.id, object.version)));
        dependents.extend(tables_using(catalog, named_id).map(|table| (table.id, table.version)));
    }
    dependents
}

/// The committed state that a transaction's definitions, renames and drops rely on.
#[derive(Clone, Debug, Default)]
pub struct References {
    /// The version and the signature of each thing that a new definition names, by id.
    signatures: BTreeMap<u32, (u64, Arc<Signature>)>,
    /// The name of the initial schema, which has no id, if the transaction relies on it.
    initial_schema: Option<String>,
    /// For each id whose signature the transaction has changed: the ids and versions of its dependents at that time.
    /// There is no version while the transaction has only added columns to it, under a lock.
    dependents: BTreeMap<u32, Arc<BTreeMap<u32, Option<u64>>>>,
    /// The former names of the schemas that the transaction has renamed or dropped.
    vacated_schemas: BTreeSet<String>,
}

impl References {
    /// Records that a new definition names `id`. The transaction must not have changed that in `catalog`.
    pub fn require(&mut self, catalog: &CatalogSnapshot, id: u32) {
        if id == INITIAL_SCHEMA_ID {
            return self.require_initial_schema(catalog);
        }
        if self.signatures.contains_key(&id) {
            return;
        }

        if let Some((version, signature)) = version_of(catalog, id).zip(Signature::of(catalog, id)) {
            self.signatures.insert(id, (version, Arc::new(signature)));
        }
    }

    /// Records that the transaction relies on the name that the initial schema has in `catalog`.
    fn require_initial_schema(&mut self, catalog: &CatalogSnapshot) {
        if self.initial_schema.is_none() {
            self.initial_schema = catalog.initial_schema().map(str::to_owned);
        }
    }

    /// Records that the transaction has dropped `id` or changed its signature, and has dealt with its dependents in the
    /// catalog `committed`. `is_locked_extension` means that it has only added columns, under an ACCESS EXCLUSIVE lock.
    /// Others may then rewrite those dependents.
    pub fn record_change(&mut self, committed: &CatalogSnapshot, id: u32, is_locked_extension: bool) {
        let is_committed = id == INITIAL_SCHEMA_ID || version_of(committed, id).is_some();
        if !is_committed {
            return;
        }

        if let Some(seen_dependents) = self.dependents.get_mut(&id) {
            for (dependent, version) in Arc::make_mut(seen_dependents).iter_mut() {
                if version.is_none() && !is_locked_extension {
                    *version = version_of(committed, *dependent);
                }
            }
            return;
        }

        let dependents = dependents_of(committed, id).into_iter();
        let dependents = dependents.map(|(id, version)| (id, (!is_locked_extension).then_some(version)));
        self.dependents.insert(id, Arc::new(dependents.collect()));
    }

    /// Records that the transaction renames or drops a schema.
    pub fn vacate_schema(&mut self, name: &str) {
        self.vacated_schemas.insert(name.to_owned());
    }

    /// Forgets the things for whose id `is_local` holds. No other transaction can change those.
    pub(crate) fn forget(&mut self, is_local: impl Fn(u32) -> bool) {
        self.signatures.retain(|id, _| !is_local(*id));
        self.dependents.retain(|id, _| !is_local(*id));
    }

    /// Returns the ids that were [required](Self::require) since `earlier`, a former state of the same transaction.
    pub fn required_since(&self, earlier: Option<&References>) -> Vec<u32> {
        let is_new = |id: &u32| earlier.is_none_or(|earlier| !earlier.signatures.contains_key(id));
        self.signatures.keys().copied().filter(is_new).collect()
    }

    /// Returns true if `id` is what it was when it was required. `catalog` is a committed catalog of the database.
    pub fn holds_in(&self, catalog: &CatalogSnapshot, id: u32) -> bool {
        let Some((version, signature)) = self.signatures.get(&id) else { return true };
        version_of(catalog, id) == Some(*version) || signature.holds_in(catalog, id)
    }

    /// Describes what another transaction has changed under these references, if anything. `newest` is the committed
    /// catalog of the database. `written` has the ids that this transaction stores, and `dropped` those that it drops.
    pub(crate) fn conflict(
        &self,
        newest: &CatalogSnapshot,
        written: &BTreeSet<u32>,
        dropped: &BTreeSet<u32>,
    ) -> Option<String> {
        for (id, (version, signature)) in &self.signatures {
            if version_of(newest, *id) != Some(*version) && !signature.holds_in(newest, *id) {
                return Some(format!("\"{}\", which a new definition uses,", signature.name));
            }
        }

        if let Some(name) = &self.initial_schema
            && newest.initial_schema() != Some(name.as_str())
        {
            return Some(format!("the schema \"{name}\""));
        }

        for (id, seen_dependents) in &self.dependents {
            let is_handled = |(dependent, version): (u32, u64)| {
                dropped.contains(&dependent)
                    || seen_dependents.get(&dependent).is_some_and(|seen| seen.is_none_or(|seen| seen == version))
            };
            if !dependents_of(newest, *id).into_iter().all(is_handled) {
                let name = qualified_name(newest, *id).map(|(_, name)| name);
                let name = name.or(self.initial_schema.as_deref()).unwrap_or_default();
                return Some(format!("what depends on \"{name}\""));
            }
        }

        for name in &self.vacated_schemas {
            let members = newest.members_of(name);
            if !members.iter().all(|id| written.contains(id) || dropped.contains(id)) {
                return Some(format!("the contents of the schema \"{name}\""));
            }
        }
        None
    }
}
