//! Restores tables of a backup, as a flashback whose past is the backup's catalog. Pure logic, but for the loading.
//!
//! ```text
//!   backup's catalog ─► past, with today's database and roles ─► trial plan ─► load its tables ─► flashback
//! ```
//!
//! The tables keep their oids, so no definition is analysed anew. But the backup may be of another database or cluster.
//! So an oid means the same thing at both times only if that has the same kind and name. Any other user of one of the
//! backup's oids is a *stranger*, and the restore is refused if it would need that oid.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, Database, TableDescriptor,
    access::past::branch::{Drops, Original, Purpose},
    error::{SqlError, SqlResult, sql_bail, sql_error},
    name::RelationName,
    planted::PlantedSlot,
};
use gateway::{Gateway, backend::Backend, placement::OnMisplaced};
use kv::Txn;

use super::{
    Plan,
    plan::copy_descriptor,
    scope::{name_of, needed_by, parts_of, permanent_ids},
};
use crate::{
    PendingDdl,
    database::database_copy::{self, RecordSource, RoleMapping, SourceDatabase, SourceKind},
    report,
};

/// The tables that a user wants from one database of a backup.
pub struct Restoration {
    /// The ids of the named tables.
    pub tables: Vec<u32>,
    /// What the user is told.
    pub notices: Vec<SqlError>,
    backup: CatalogSnapshot,
    database: Database,
}

/// What a restore has written before its flashback.
pub struct LoadedTables {
    /// The transaction that has the sequences' values, and must commit the flashback.
    pub(super) txn: Txn,
    /// The storage that is published by that commit, and deleted without it.
    pub storage_ids: Vec<u64>,
    /// The ids under which `txn` has the sequences' values.
    pub(super) value_ids: Vec<u64>,
}

/// Returns the table `name`, which needs no schema if it is the only one of that name. Fails with 42P01.
fn find_table<'a>(backup: &'a CatalogSnapshot, name: &RelationName) -> SqlResult<&'a TableDescriptor> {
    let is_named = |table: &&catalog::Table| {
        !table.is_temporary() && table.name == name.name && name.schema.as_ref().is_none_or(|it| *it == table.schema)
    };
    match Vec::from_iter(backup.tables().filter(is_named))[..] {
        [table] => Ok(table),
        [] => sql_bail!(UNDEFINED_TABLE, "the backup has no table \"{}\" in that database", name.name),
        _ => sql_bail!(UNDEFINED_TABLE, "the backup has several tables \"{}\": name the schema too", name.name),
    }
}

impl Restoration {
    /// Finds the tables `names` in `backup`, the catalog of `database`. Their foreign keys to tables that neither come
    /// along nor exist `today` are left out.
    pub fn new(
        backup: CatalogSnapshot,
        database: Database,
        names: &[RelationName],
        today: &CatalogSnapshot,
    ) -> SqlResult<Self> {
        let tables = names.iter().map(|name| Ok(find_table(&backup, name)?.id)).collect::<SqlResult<Vec<_>>>()?;
        let family = BTreeSet::from_iter(tables.iter().flat_map(|id| backup.descendants(*id)).map(|table| table.id));
        let mut restoration = Restoration { tables, notices: Vec::new(), backup, database };

        for table in Vec::from_iter(family.iter().filter_map(|id| restoration.backup.by_id(*id)).cloned()) {
            let has_parent = |id: u32| family.contains(&id) || (today.has(id) && !restoration.is_stranger(id, today));
            let (kept, lost): (Vec<_>, Vec<_>) =
                table.foreign_keys.iter().cloned().partition(|key| has_parent(key.parent));
            for key in &lost {
                let message = format!("foreign key \"{}\" of table \"{}\" is left out", key.name, table.name);
                let detail =
                    format!("It references {}, which this database lacks.", name_of(&restoration.backup, key.parent));
                restoration.notices.push(report::warning(message).with_detail(detail));
            }
            if !lost.is_empty() {
                restoration
                    .backup
                    .put(Arc::new(TableDescriptor { foreign_keys: kept, ..TableDescriptor::clone(&table) }));
            }
        }
        restoration.check_no_strangers(family, today).map(|()| restoration)
    }

    fn is_stranger(&self, id: u32, today: &CatalogSnapshot) -> bool {
        let identity = |catalog: &CatalogSnapshot| {
            let object = catalog.object(id).map(|object| (object.kind, object.name.clone(), object.rule_of));
            (catalog.securable(id).map(|it| (it.class, it.schema, it.name)), object)
        };
        let has_other_owner = |oid: u32| today.is_oid_in_use(oid) && today.owner_of(oid) != Some(id);

        let table_oids = self.backup.by_id(id).into_iter().flat_map(|table| table.oids());
        let object_oids = self.backup.object(id).into_iter().flat_map(|object| object.oids());
        (today.has(id) && identity(today) != identity(&self.backup))
            || table_oids.chain(object_oids).chain([id]).any(has_other_owner)
    }

    /// Fails with 55000 if one of `ids`, of their parts, or of what they need has a stranger.
    fn check_no_strangers(&self, ids: BTreeSet<u32>, today: &CatalogSnapshot) -> SqlResult<()> {
        let related = ids.iter().flat_map(|id| parts_of(&self.backup, *id).chain(needed_by(&self.backup, *id)));
        let Some(id) =
            ids.iter().copied().chain(related).find(|id| self.backup.has(*id) && self.is_stranger(*id, today))
        else {
            return Ok(());
        };

        let stranger = today.owner_of(id).map_or_else(|| "something else".to_owned(), |other| name_of(today, other));
        let message = format!("the oid of the backup's {} belongs to {stranger} here", name_of(&self.backup, id));
        Err(report::wrong_state_error(message).with_hint(
            "If that was only renamed, give it its old name first. Otherwise restore into an empty database.",
        ))
    }

    /// Returns the backup's catalog as a past of the database of `today`. The roles that this cluster lacks count as
    /// dropped.
    pub fn past(&self, today: &CatalogSnapshot) -> CatalogSnapshot {
        let mut ids = Vec::from_iter(permanent_ids(&self.backup).filter(|id| !self.is_stranger(*id, today)));
        // Tables resolve the functions that they call.
        ids.sort_by_key(|id| self.backup.by_id(*id).is_some());
        let mut past = today.empty_database(today.database_id());
        past.private = true;
        ids.into_iter().for_each(|id| copy_descriptor(&self.backup, id, &mut past));

        let roles =
            RoleMapping::new(self.backup.roles(), Arc::clone(today.roles()), SourceKind::Backup).without_missing();
        for (key, protection) in self.backup.protections().iter().take_while(|(key, _)| key.0 == self.database.id) {
            if self.backup.owner_of(key.1).is_none_or(|owner| past.has(owner)) {
                let protection = roles.protection(protection.as_ref().clone());
                past.put_protection((today.database_id(), key.1), Some(Arc::new(protection)));
            }
        }
        past.search(today.searched().clone());
        past
    }

    /// Fails with 42P07 if the `trial` plan would replace the rows of a table, unless the user `replaces` them.
    pub fn check(&self, trial: &Plan, replaces: bool) -> SqlResult<()> {
        self.check_no_strangers(trial.scope.clone(), &trial.today)?;
        match trial.scope.iter().find_map(|id| trial.today.by_id(*id)) {
            Some(table) if !replaces => Err(sql_error!(DUPLICATE_TABLE, "table \"{}\" exists", table.name).with_hint(
                "Add --replace, to give it the backup's rows and definition. For a copy, restore --into another database.",
            )),
            _ => Ok(()),
        }
    }

    /// Loads the tables and sequences of the `trial` plan from `records`. From then on [`Self::past`] has the copies.
    pub async fn load(
        &mut self,
        (gateway, backend, txn): (&Arc<Gateway>, &Backend, &Txn),
        trial: &Plan,
        records: &mut dyn RecordSource,
        on_misplaced: OnMisplaced,
    ) -> SqlResult<LoadedTables> {
        let mut scratch = PendingDdl::new(&trial.today);
        let source = SourceDatabase { catalog: &self.backup, database: &self.database, kind: SourceKind::Backup };
        let selection = (&trial.scope, &**trial.target());
        let copies = database_copy::copy_relations(
            (gateway, backend, txn),
            &mut scratch,
            (source, records),
            selection,
            on_misplaced,
        )
        .await;

        gateway.collect(scratch.discarded);
        let (tables, sequences) = copies.inspect_err(|_| gateway.collect(scratch.unpublished.clone()))?;
        let value_ids = sequences.iter().map(|sequence| sequence.value_id).collect();
        sequences.into_iter().for_each(|sequence| self.backup.put_sequence(sequence));
        tables.into_iter().for_each(|table| self.backup.put(table));
        Ok(LoadedTables { txn: txn.clone(), storage_ids: scratch.unpublished, value_ids })
    }
}

/// Returns the two times of a restore. What `today` lacks counts as dropped right after the backup.
pub fn original(past: &CatalogSnapshot, today: CatalogSnapshot, plant: PlantedSlot) -> Original {
    let mut drops = Drops::default();
    let lacking = permanent_ids(past).filter(|id| !today.has(*id)).collect();
    drops.add_objects(past, &lacking);

    let objects = lacking.iter().filter_map(|id| past.securable(*id));
    let last_owners = objects.map(|object| (object.oid, past.protection(&object).owner)).collect();
    Original { then: past.clone(), today, last_owners, drops, purpose: Purpose::Rewind, plant }
}
