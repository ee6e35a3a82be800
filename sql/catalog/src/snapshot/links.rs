//! Navigation between the tables of a snapshot, along partitioning, inheritance and foreign keys. Pure logic, without
//! I/O.

use std::collections::BTreeSet;

use super::directory::DirectoryKey;
use crate::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    table_locks::Mode,
};

impl CatalogSnapshot {
    /// Returns the parent of `table` if `table` is a partition.
    pub fn partitioned(&self, table: u32) -> Option<&Table> {
        let family = &self.by_id(table)?.family;
        family.partition.as_ref().and_then(|_| self.by_id(*family.parents.first()?))
    }
    /// Returns `table`, followed by its direct and indirect partitions and inheritance children.
    pub fn descendants(&self, table: u32) -> Vec<&Table> {
        self.descendants_where(table, |_| true)
    }
    /// Returns `table`, followed by the descendants that this session's scans of it include.
    pub fn visible_descendants(&self, table: u32) -> Vec<&Table> {
        self.descendants_where(table, |child| !self.omits_partition(child.id) && !self.is_other_temporary(child))
    }
    /// Returns the tables in which a foreign key to `table` looks for its parent row: `table` and its partitions,
    /// except those that are being detached.
    pub fn referenced_partitions(&self, table: u32) -> Vec<&Table> {
        self.descendants_where(table, |child| child.family.partition.is_some() && !self.is_detach_pending(child.id))
    }
    /// Returns true if DETACH PARTITION CONCURRENTLY has started on this partition and has not finished.
    pub fn is_detach_pending(&self, partition: u32) -> bool {
        self.partitioned(partition).is_some_and(|parent| parent.family.detach_pending == Some(partition))
    }
    /// Returns true if this session's scans skip the partition because DETACH PARTITION CONCURRENTLY is detaching it. A
    /// transaction whose snapshot predates the detach still scans it.
    pub fn omits_partition(&self, partition: u32) -> bool {
        self.is_detach_pending(partition) && !self.searched().snapshot_partitions.contains(&partition)
    }
    fn descendants_where(&self, table: u32, is_wanted: impl Fn(&Table) -> bool) -> Vec<&Table> {
        let mut descendants: Vec<&Table> = self.by_id(table).into_iter().collect();
        let mut seen_ids = BTreeSet::new();
        let mut at = 0;
        while let Some(table) = descendants.get(at).copied() {
            at += 1;
            for child in table.family.children.iter().filter_map(|id| self.by_id(*id)) {
                // Only a child with several parents can be reached twice.
                if is_wanted(child) && (child.family.parents.len() == 1 || seen_ids.insert(child.id)) {
                    descendants.push(child);
                }
            }
        }
        descendants
    }
    /// Fails with 55000 if `table`, or a descendant that its scans include, has an index that was built with another
    /// version of its collation.
    pub fn check_collator_versions_from(&self, table: u32) -> SqlResult<()> {
        if self.directory.ids_for_key(DirectoryKey::OldCollator).next().is_none() {
            return Ok(());
        }
        self.visible_descendants(table).into_iter().try_for_each(|member| member.check_collator_versions())
    }
    /// Returns true for a temporary table of another session. Statements on its parents skip its rows.
    pub fn is_other_temporary(&self, table: &TableDescriptor) -> bool {
        table.is_temporary() && *table.schema != *self.searched().temporary
    }
    /// Fails with 0A000 for a temporary table of another session. `action` is the verb of the message, as in "alter".
    pub fn check_not_other_temporary(&self, table: &TableDescriptor, action: &str) -> SqlResult<()> {
        if self.is_other_temporary(table) {
            sql_bail!(FEATURE_NOT_SUPPORTED, "cannot {action} temporary tables of other sessions");
        }
        Ok(())
    }
    /// If the partition `table` inherits its foreign key `key`, returns the parent table and the parent's matching key.
    pub fn inherited_key(
        &self,
        table: &TableDescriptor,
        key: &ForeignKeyDescriptor,
    ) -> Option<(&Table, &ForeignKeyDescriptor)> {
        let parent = self.partitioned(table.id)?;
        Some((parent, parent.foreign_keys.iter().find(|other| key.is_like(table, parent, other))?))
    }
    /// Returns the table locks needed to modify rows of `table`. The table itself and all tables that reference it,
    /// directly or indirectly, get ROW EXCLUSIVE. The tables that any of these reference get ROW SHARE.
    pub fn reached_from(&self, table: u32) -> Vec<(u32, Mode)> {
        let mut reached = vec![table];
        let mut reached_ids = BTreeSet::from([table]);
        let mut written = vec![table];
        let mut written_ids = BTreeSet::from([table]);
        let mut at = 0;
        while let Some(table) = written.get(at).and_then(|id| self.by_id(*id)) {
            at += 1;
            for parent in table.foreign_keys.iter().flat_map(|key| self.referenced_partitions(key.parent)) {
                if reached_ids.insert(parent.id) {
                    reached.push(parent.id);
                }
            }

            for child in &table.family.referrers {
                if written_ids.insert(*child) {
                    written.push(*child);
                }
                if reached_ids.insert(*child) {
                    reached.push(*child);
                }
            }
        }

        let mode = |id: u32| if written_ids.contains(&id) { Mode::RowExclusive } else { Mode::RowShare };
        reached.into_iter().map(|id| (id, mode(id))).collect()
    }
    /// Returns the table locks that an INSERT needs: on `table` first, then on the tables that it references.
    pub fn reached_by_insert(&self, table: u32) -> Vec<(u32, Mode)> {
        let keys = self.by_id(table).into_iter().flat_map(|table| &table.foreign_keys);
        let mut reached = vec![(table, Mode::RowExclusive)];
        let mut reached_ids = BTreeSet::from([table]);
        for parent in keys.flat_map(|key| self.referenced_partitions(key.parent)).map(|parent| parent.id) {
            if reached_ids.insert(parent) {
                reached.push((parent, Mode::RowShare));
            }
        }
        reached
    }

    /// Returns `table` and its direct and indirect partitions.
    pub fn with_partitions(&self, table: u32) -> Vec<&Table> {
        match self.by_id(table) {
            Some(found) if found.family.partitioned_by.is_some() => self.descendants(table),
            found => Vec::from_iter(found),
        }
    }

    /// Returns `table` and its partitioned ancestors.
    pub fn upwards(&self, table: u32) -> impl Iterator<Item = &Table> {
        std::iter::successors(self.by_id(table), |table| self.partitioned(table.id))
    }

    /// Counts the parents of `table` that have a column with this name.
    pub fn parents_with_column(&self, table: &TableDescriptor, name: &str) -> usize {
        table.family.parents.iter().filter_map(|id| self.by_id(*id)?.position(name)).count()
    }

    /// Counts the parents of `table` that have an inheritable check with this name.
    pub fn parents_with_check(&self, table: &TableDescriptor, name: &str) -> usize {
        let checks = table.family.parents.iter().filter_map(|id| self.by_id(*id)).flat_map(|parent| &parent.checks);
        checks.filter(|check| check.name == name && !check.no_inherit).count()
    }

    /// Counts the parents of `table` that have an inheritable NOT NULL constraint on the column with this name.
    pub fn parents_with_not_null(&self, table: &TableDescriptor, column: &str) -> usize {
        let constraints = table.family.parents.iter().filter_map(|id| self.by_id(*id)?.not_null_on(column));
        constraints.filter(|constraint| !constraint.no_inherit).count()
    }

    /// Returns the foreign keys that reference `table` or a partitioned ancestor, each with its referencing table.
    pub fn keys_on(&self, table: &TableDescriptor) -> Vec<(&Table, &ForeignKeyDescriptor)> {
        let children = table.family.referrers.iter().filter_map(|id| self.by_id(*id));
        let keys = children.flat_map(|child| child.foreign_keys.iter().map(move |key| (child, key)));
        keys.filter(|(_, key)| self.upwards(table.id).any(|above| above.id == key.parent)).collect()
    }

    /// Follows a partition's inherited foreign key up to the table that declared it, and returns that table and its
    /// key.
    pub fn declared_key<'a>(
        &'a self,
        table: &'a Table,
        key: &'a ForeignKeyDescriptor,
    ) -> (&'a Table, &'a ForeignKeyDescriptor) {
        std::iter::successors(Some((table, key)), |(table, key)| self.inherited_key(table, key))
            .last()
            .unwrap_or((table, key))
    }

    /// Translates a foreign key so that it refers to the columns and the unique index of `holder`, which is the
    /// referenced table or one of its partitions. Fails with 42830 if `holder` has no such index.
    pub fn key_within(&self, key: &ForeignKeyDescriptor, holder: &TableDescriptor) -> SqlResult<ForeignKeyDescriptor> {
        let Some(parent) = self.by_id(key.parent).filter(|parent| parent.id != holder.id) else {
            return Ok(key.clone());
        };

        let referenced =
            Vec::from_iter(key.referenced.iter().filter_map(|at| holder.position(&parent.columns[*at].name)));
        let index = if key.period {
            holder.temporal_key_over(&referenced).map(|index| index.id)
        } else {
            holder.unique_index(&referenced)
        };
        let index = index.ok_or_else(|| no_unique_index(holder))?;
        Ok(ForeignKeyDescriptor { referenced, index, ..key.clone() })
    }

    /// Returns the tables that store a foreign key's parent rows: the referenced table, or its leaf partitions. Each is
    /// paired with a copy of the foreign key that is [mapped](Self::key_within) to that table's columns and index.
    pub fn holders(&self, key: &ForeignKeyDescriptor) -> SqlResult<Vec<(&Table, ForeignKeyDescriptor)>> {
        let holders =
            self.referenced_partitions(key.parent).into_iter().filter(|table| table.family.partitioned_by.is_none());
        holders.map(|holder| Ok((holder, self.key_within(key, holder)?))).collect()
    }
}

/// Builds the error for referenced columns without a unique constraint (42830).
pub fn no_unique_index(parent: &TableDescriptor) -> SqlError {
    let message = format!("there is no unique constraint matching given keys for referenced table \"{}\"", parent.name);
    SqlError::new(SqlState::INVALID_FOREIGN_KEY, message)
}
