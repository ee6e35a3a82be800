//! The constraints that a foreign key has for the partitions of the table that it references. Pure logic, without I/O.
//!
//! As in PostgreSQL, each is a constraint of the referencing table with a name of its own, which errors report. The
//! foreign key alone is enforced. A name depends on what was free when it was chosen, so the partition stores it.

use super::directory::DirectoryKey;
use crate::{CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor, error::SqlResult};

/// The constraint of a foreign key for one referenced partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionConstraint<'a> {
    /// The constraint's oid in `pg_constraint`.
    pub id: u32,
    /// The constraint's name.
    pub name: &'a str,
    /// The id of the constraint for the partition's parent, which may be the foreign key itself.
    pub parent_id: u32,
    /// The referencing table.
    pub child: &'a Table,
    /// The foreign key.
    pub key: &'a ForeignKeyDescriptor,
    /// The referenced partition.
    pub partition: &'a Table,
}

impl CatalogSnapshot {
    /// Returns the constraints that reference `partition` on behalf of the foreign keys to its ancestors.
    pub fn partition_constraints<'a>(&'a self, partition: &'a Table) -> Vec<PartitionConstraint<'a>> {
        let Some(parent) = self.partitioned(partition.id) else { return Vec::new() };
        let constraint = |(child, key): (&'a Table, &'a ForeignKeyDescriptor)| {
            let (id, name) = partition.partition_constraint(key.id)?;
            let parent_id = parent.partition_constraint(key.id).map_or(key.id, |(id, _)| id);
            Some(PartitionConstraint { id, name, parent_id, child, key, partition })
        };
        self.keys_on(partition).into_iter().filter_map(constraint).collect()
    }

    /// Returns the partition constraint with this oid.
    pub fn partition_constraint_with(&self, oid: u32) -> Option<PartitionConstraint<'_>> {
        let partition =
            self.table_with(oid).filter(|table| table.partition_constraints().any(|constraint| constraint.1 == oid))?;
        self.partition_constraints(partition).into_iter().find(|constraint| constraint.id == oid)
    }

    /// Returns the partition constraints with this name, of any table.
    pub fn partition_constraints_named(&self, name: &str) -> Vec<PartitionConstraint<'_>> {
        let tables =
            self.directory.ids_for_key(DirectoryKey::partition_constraint(name)).filter_map(|id| self.by_id(id));
        let partitions = tables.filter(|table| table.partition_constraints().any(|constraint| constraint.2 == name));
        partitions
            .flat_map(|table| self.partition_constraints(table))
            .filter(|constraint| constraint.name == name)
            .collect()
    }

    /// Like [`Self::key_within`], and gives the foreign key the name of its constraint for `holder`.
    pub fn constraint_within(
        &self,
        key: &ForeignKeyDescriptor,
        holder: &TableDescriptor,
    ) -> SqlResult<ForeignKeyDescriptor> {
        let name = holder.partition_constraint(key.id).map_or(key.name.as_str(), |(_, name)| name).to_owned();
        Ok(ForeignKeyDescriptor { name, ..self.key_within(key, holder)? })
    }
}
