//! The part of a copy that keeps its rows within their placement constraints.
//!
//! A branch has the definitions of an earlier time, but its rows are written today. So its tables get the constraints
//! that their originals have today, or had when they were dropped.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{
    Table, TableDescriptor,
    error::SqlResult,
    snapshot::placement::{CONSTRAINTS, StorageConstraints},
    store::placement_notes,
};
use gateway::placement::{OnMisplaced, with_restore_hint};

use super::{DatabaseCopy, SourceKind};
use crate::table::placement::has_shared_rows;

fn own_constraints(table: &TableDescriptor) -> Option<&str> {
    table.placement_parameters().find(|(name, _)| *name == CONSTRAINTS).map(|(_, constraints)| constraints)
}

/// Returns the constraints that `table` sets, or inherits from a partitioned table among `tables`.
fn declared_constraints<'a>(tables: &BTreeMap<u32, &'a Table>, mut table: &'a Table) -> Option<&'a str> {
    loop {
        if let Some(constraints) = own_constraints(table) {
            return Some(constraints);
        }
        let parent = table.family.parents.first().filter(|_| table.family.partition.is_some())?;
        table = *tables.get(parent)?;
    }
}

impl DatabaseCopy<'_> {
    /// Returns the constraints of the copies that store rows, in the order of `self.tables`.
    pub(super) fn constraints_of_copies(&self) -> Vec<Option<String>> {
        let by_id = BTreeMap::from_iter(self.tables.iter().map(|table| (table.new.id, &table.new)));
        let mut all = Vec::new();
        for table in &self.tables {
            let constraints = declared_constraints(&by_id, &table.new).filter(|_| has_shared_rows(&table.new));
            all.push(constraints.map(str::to_owned));
        }
        all
    }

    /// Gives the tables of a branch the last constraints of their originals.
    pub(super) async fn take_last_constraints(&mut self) -> SqlResult<()> {
        // After a rewind, another database continues the template.
        let database = self.new_database.predecessors.last().map_or(self.source.database.id, |last| last.id);
        let cluster = self.gateway.known_catalog();
        let exists = cluster.database_by_id(database).is_some();
        let today = if exists { self.gateway.database_catalog(database).await? } else { Arc::default() };
        let txn = self.gateway.client().begin().await?;
        let notes = placement_notes::read(&txn, &cluster).await?;

        for table in &mut self.tables {
            let Some(now) = today.by_id(table.old.id) else { continue };
            if own_constraints(now) != own_constraints(&table.new) {
                Arc::make_mut(&mut table.new).set_placement(CONSTRAINTS, own_constraints(now))?;
            }
        }

        // A table that was dropped, or has another parent today, cannot inherit its constraints.
        let inherited = self.constraints_of_copies();
        for (table, inherited) in self.tables.iter_mut().zip(inherited) {
            let last_storage_id = notes.successors.get(&table.old.storage_id).unwrap_or(&table.old.storage_id);
            let last = match today.by_id(table.old.id) {
                Some(now) => today.declared_constraints(now),
                None => notes.storage.get(last_storage_id).map(String::as_str),
            };
            if has_shared_rows(&table.new) && last.is_some() && last != inherited.as_deref() {
                Arc::make_mut(&mut table.new).set_placement(CONSTRAINTS, last)?;
            }
        }
        Ok(())
    }

    /// Places the storage of the copies by `all` their constraints, and lists it as unpublished. Fails with 55000 if the stores are lacking.
    pub(super) async fn place_tables(&mut self, all: Vec<Option<String>>, on_misplaced: OnMisplaced) -> SqlResult<()> {
        let of_cluster = self.pending.catalog.cluster_constraints();

        let mut storage = StorageConstraints::new();
        for (table, constraints) in self.tables.iter().zip(all) {
            let Some(constraints) = constraints.filter(|constraints| *constraints != of_cluster) else { continue };
            storage.insert(table.loaded_storage_id, constraints.clone());
            storage.insert(table.new.storage_id, constraints);
            self.pending.unpublished.push(table.loaded_storage_id);
        }

        let is_backup = self.source.kind == SourceKind::Backup;
        let placed = self.gateway.place_storage_or(storage, on_misplaced).await;
        placed.map_err(|error| if is_backup { with_restore_hint(error) } else { error })
    }
}
