//! Turns the difference between today's catalog and a flashback's target into catalog changes. Pure logic, without I/O.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, ObjectDescriptor, SequenceDescriptor, TableDescriptor,
    changes::CatalogChanges,
    oids::PUBLIC_NAMESPACE,
    role::{POSTGRES_OID, protection::ProtectionChange},
    snapshot::schemas::INITIAL_SCHEMA_ID,
};
use pg::ObjectKind;
use proto::Timestamp;

use super::{remains::Remains, scope::needed_by};
use crate::PendingDdl;

/// Returns whether two catalogs have the same definition of `id`, or both none.
pub(super) fn is_same(one: &CatalogSnapshot, other: &CatalogSnapshot, id: u32) -> bool {
    let table = |catalog: &CatalogSnapshot| {
        let mut table = TableDescriptor { version: 0, ..TableDescriptor::clone(catalog.by_id(id)?) };
        table.family.callable = Default::default();
        table.family.referrers.sort_unstable();
        Some(table)
    };
    let sequence = |catalog: &CatalogSnapshot| {
        Some(SequenceDescriptor { version: 0, published: true, ..SequenceDescriptor::clone(catalog.sequence(id)?) })
    };
    let object = |catalog: &CatalogSnapshot| {
        Some(ObjectDescriptor { version: 0, ..ObjectDescriptor::clone(catalog.object(id)?) })
    };
    table(one) == table(other) && sequence(one) == sequence(other) && object(one) == object(other)
}

/// Returns the ids of all indexes of a table beside its primary key.
pub(super) fn index_ids(table: &TableDescriptor) -> impl Iterator<Item = u32> {
    table.indexes.iter().map(|index| index.id).chain(table.expression_indexes.iter().map(|index| index.id))
}

/// The catalog changes of one flashback, while they are collected.
pub(super) struct Staging<'a> {
    today: &'a CatalogSnapshot,
    target: &'a CatalogSnapshot,
    remains: &'a Remains,
    /// The version of each descriptor that returns. None of its earlier versions can have had it.
    return_version: u64,
    changes: CatalogChanges,
}

impl<'a> Staging<'a> {
    /// Returns the changes that give `ids` their definitions and rights of `target`. `now` is a current timestamp.
    pub fn stage(
        (today, target): (&'a CatalogSnapshot, &'a CatalogSnapshot),
        remains: &'a Remains,
        ids: &BTreeSet<u32>,
        now: Timestamp,
    ) -> PendingDdl {
        let mut pending = PendingDdl::new(today);
        let changes = CatalogChanges { is_flashback: true, ..std::mem::take(&mut pending.changes) };
        let mut staging = Staging { today, target, remains, return_version: now.0, changes };

        for &id in ids {
            staging.stage_table(id);
            staging.stage_sequence(id);
            staging.stage_object(id);
            staging.stage_protection(id);
            staging.note_references(id, ids);
        }
        if today.initial_schema() != target.initial_schema() {
            staging.changes.base.references.record_change(today, INITIAL_SCHEMA_ID, false);
            today.initial_schema().inspect(|name| staging.changes.base.references.vacate_schema(name));
            staging.stage_protection(PUBLIC_NAMESPACE);
        }

        let mut catalog = staging.changes.applied_to(today);
        catalog.private = true;
        PendingDdl { catalog: Arc::new(catalog), changes: staging.changes, ..pending }
    }

    fn next_version(&self, current: Option<u64>, past: u64) -> u64 {
        current.map_or(self.return_version, |current| current.max(past) + 1)
    }

    fn stage_table(&mut self, id: u32) {
        let old = self.today.by_id(id);
        let new = self.target.by_id(id);
        if let Some(old) = old {
            self.changes.base.expected.insert(id, old.version);
            if new.is_none_or(|new| new.storage_id != old.storage_id) {
                self.changes.garbage.push(old.storage_id);
            }
        }
        let Some(new) = new else { return self.changes.dropped.extend(old.cloned()) };

        // The entries of later indexes lie in the storage that stays or returns.
        let later = old.filter(|old| old.storage_id == new.storage_id).or(self.remains.last_users.get(&new.storage_id));
        let unused =
            later.into_iter().flat_map(|later| index_ids(later)).filter(|it| index_ids(new).all(|kept| kept != *it));
        self.changes.dropped_indexes.extend(unused.map(|index| (new.storage_id, index)));

        let version = self.next_version(old.map(|old| old.version), new.version);
        self.changes.put.push(Arc::new(TableDescriptor { version, ..TableDescriptor::clone(new) }));
    }

    fn stage_sequence(&mut self, id: u32) {
        let old = self.today.sequence(id);
        let new = self.target.sequence(id);
        if old.or(new).is_none() || is_same(self.today, self.target, id) {
            return;
        }

        let ended = old.filter(|old| new.is_none_or(|new| new.value_id != old.value_id));
        self.changes.ended_values.extend(ended.map(|old| old.value_id));
        let Some(new) = new else { return self.changes.dropped_sequences.push(id) };

        let version = self.next_version(old.map(|old| old.version), new.version);
        let new = SequenceDescriptor { version, published: old.is_some(), ..SequenceDescriptor::clone(new) };
        self.changes.put_sequences.push(Arc::new(new));
    }

    fn stage_object(&mut self, id: u32) {
        let old = self.today.object(id);
        let new = self.target.object(id);
        if old.or(new).is_none() || is_same(self.today, self.target, id) {
            return;
        }

        if let Some(old) = old {
            self.changes.base.expected.insert(id, old.version);
            let is_schema = old.kind == ObjectKind::Schema && !old.is_initial_schema();
            if is_schema && new.is_none_or(|new| new.name != old.name) {
                self.changes.base.references.vacate_schema(&old.name);
            }
        }
        let Some(new) = new else { return self.changes.dropped_objects.push(id) };

        self.changes.base.namesakes.extend(self.target.namesakes(new));
        let version = self.next_version(old.map(|old| old.version), new.version);
        self.changes.put_objects.push(Arc::new(ObjectDescriptor { version, ..ObjectDescriptor::clone(new) }));
    }

    fn stage_protection(&mut self, id: u32) {
        let key = (self.today.database_id(), id);
        let before = self.today.protections().get(&key).cloned();
        let after = self.target.protections().get(&key).filter(|_| self.target.securable(id).is_some()).cloned();
        if self.today.has(id) && !self.target.has(id) {
            self.changes.last_owners.insert(id, before.as_ref().map_or(POSTGRES_OID, |before| before.owner));
        }

        // An unchanged record is listed too, so that the commit notices a grant that was not judged with the definition.
        if before != after || (before.is_some() && !is_same(self.today, self.target, id)) {
            after.iter().for_each(|after| self.changes.base.require_roles(self.today, after));
            self.changes.protections.insert(key, ProtectionChange { before, after });
        }
    }

    /// Has the commit fail if what `id` needs has changed meanwhile, or something new depends on its old definition.
    fn note_references(&mut self, id: u32, ids: &BTreeSet<u32>) {
        if is_same(self.today, self.target, id) {
            return;
        }
        let references = &mut self.changes.base.references;
        references.record_change(self.today, id, false);

        let schema = self.target.securable(id).and_then(|object| object.schema);
        let is_in_initial_schema = schema.is_some() && schema.as_deref() == self.today.initial_schema();
        let schema_id = schema.and_then(|name| self.today.schema(&name)).map(|schema| schema.id);
        let needed = needed_by(self.target, id).into_iter().chain(schema_id);
        for needed in needed.chain(is_in_initial_schema.then_some(INITIAL_SCHEMA_ID)) {
            if !ids.contains(&needed) || is_same(self.today, self.target, needed) {
                references.require(self.today, needed);
            }
        }
    }
}
