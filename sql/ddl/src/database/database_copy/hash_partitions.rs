//! Copies the hash partitions whose rows may belong to another partition afterwards. An enum is hashed by the oid of
//! its label, and a copy has new oids.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    Table, TableDescriptor,
    error::{SqlError, SqlResult},
};
use table::{codec::Xmin, expression::Expression, write::Target};

use super::{DatabaseCopy, RecordSource, records::RecordCursor};
use crate::table::rewrite::{Rewrite, RowCopier, Source};

impl DatabaseCopy<'_> {
    /// Returns whether the partition constraint of `old` has a hash that may depend on oids.
    fn needs_rehash(&self, old: &TableDescriptor) -> SqlResult<bool> {
        let new = self.decoding_descriptor(old)?;
        let partition = new.family.partition.as_ref();
        let Some(partition) = partition.filter(|partition| partition.constraint.contains(pg::SATISFIES_HASH_PARTITION))
        else {
            return Ok(false);
        };

        let constraint = Expression::check(&partition.constraint, &new)?;
        let types = Vec::from_iter(constraint.columns().map(|at| new.columns[at].column_type.pg_type.below_domains()));
        Ok(constraint.calls_users()
            || types.iter().any(|pg_type| pg_type.is_named() || pg::oids::definer_of_type(pg_type.oid()).is_some()))
    }

    /// Returns the leaves of each partition tree that has such a constraint, in the order of their keys.
    pub(super) fn rehashed_partitions(&self) -> SqlResult<Vec<Vec<Table>>> {
        let mut roots = BTreeSet::new();
        for table in self.tables() {
            if self.needs_rehash(&table)? {
                roots.extend(self.source_catalog.upwards(table.id).last().map(|root| root.id));
            }
        }

        let leaves = |root: u32| {
            let mut members = Vec::from_iter(self.source_catalog.with_partitions(root).into_iter().cloned());
            members.retain(|member| member.family.partitioned_by.is_none());
            members.sort_by_key(|member| member.storage_id);
            members
        };
        Ok(roots.into_iter().map(leaves).collect())
    }

    /// Returns how the rows of the partition `old` become rows of `new`, whose columns may be in another order.
    fn row_conversion(&self, old: &TableDescriptor, new: &TableDescriptor) -> Rewrite {
        let sources = new.columns.iter().map(|column| match old.place_of(&column.name) {
            Ok(at) if !column.hidden => {
                self.ids.source(at, old.columns[at].column_type, column.column_type, &self.roles)
            }
            _ => Source::RowId,
        });
        Rewrite { new: new.clone(), sources: sources.collect(), checks: Vec::new() }
    }

    /// Copies the leaves of one partition tree, and returns the copies. It reads all leaves for each of them, so that
    /// only one bulk load takes memory at a time. Fails with 0A000 if a row is left without a partition.
    pub(super) async fn redistribute(
        &mut self,
        partitions: &[Table],
        source: &mut dyn RecordSource,
    ) -> SqlResult<Vec<Table>> {
        let ranges = Vec::from_iter(partitions.iter().map(|partition| partition.rows()));
        let mut copies = Vec::new();
        let mut rows_read = 0;
        let mut rows_written = 0;
        for partition in partitions {
            let new = Arc::new(self.add_table(partition)?.new);
            let settings = self.owner_settings(partition);
            let target = Target::new(Arc::clone(&new));

            let mut writer = None;
            let mut cursor = RecordCursor::new(source.read(ranges.clone()));
            for old in partitions {
                let stored = self.decoding_descriptor(old)?;
                let rewrite = self.row_conversion(old, &new);
                let mut copier =
                    RowCopier::new(self.gateway, self.backend, &stored, rewrite, settings.clone(), &settings);
                let writer = writer.get_or_insert_with(|| copier.writer(Xmin::FROZEN));
                while let Some(rows) = cursor.next_in(&old.rows()).await? {
                    if old.id == partition.id {
                        rows_read += rows.len();
                    }
                    rows_written += copier.copy_rows_within(&target, writer, &rows).await?;
                }
            }

            if let Some(writer) = &mut writer {
                writer.finish().await?;
            }
            copies.push(new);
        }

        if rows_read != rows_written {
            let name = &partitions[0].name;
            let feature = format!("a copy of a database with an incomplete set of hash partitions beside \"{name}\"");
            return Err(SqlError::unsupported(feature));
        }
        Ok(copies)
    }
}
