//! Converts the values of a backup that belong to its cluster rather than to its database: hidden row ids, which this
//! cluster may yet hand out, and the oids in values of type `regrole`.
//!
//! A table that may have such values is loaded under a spare storage id, and then rewritten from there.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, TableDescriptor,
    access::Securable,
    error::SqlResult,
    types::{ColumnType, FormatSettings},
    user_types,
};
use futures::FutureExt;
use kv::JobKind;

use super::{DatabaseCopy, TableCopy};
use crate::{
    scan_job::ScanJob,
    table::rewrite::{Rewrite, RowCopier, Source, convert_missing_value},
};

impl TableCopy {
    pub(super) fn is_converted(&self) -> bool {
        self.loaded_storage_id != self.new.storage_id
    }
}

impl DatabaseCopy<'_> {
    fn may_name_moved_role(&self, column_type: ColumnType) -> bool {
        pg::embedded_roles::may_contain(column_type.pg_type.oid()) && self.roles.has_moved_roles()
    }

    /// Gives a spare storage id to each table whose rows must be converted.
    pub(super) async fn set_foreign_values_aside(&mut self) -> SqlResult<()> {
        for at in 0..self.tables.len() {
            let table = &self.tables[at].old;
            let names_roles = table.columns.iter().any(|column| self.may_name_moved_role(column.column_type));
            if table.row_id().is_some() || names_roles {
                self.tables[at].loaded_storage_id = self.gateway.new_storage_ids(1).await?;
            }
        }
        Ok(())
    }

    /// Rewrites the tables that were set aside into their final storage.
    pub(super) async fn convert_foreign_values(&mut self) -> SqlResult<()> {
        if !self.tables.iter().any(TableCopy::is_converted) {
            return Ok(());
        }

        let database = self.new_database.id;
        let conversion = async {
            let catalog = self.new_catalog();
            user_types::learn(&catalog);
            for at in 0..self.tables.len() {
                if self.tables[at].is_converted() {
                    self.convert_table(at, &catalog).await?;
                }
            }
            Ok(())
        };
        user_types::in_session(database, conversion.boxed()).await
    }

    /// Returns the catalog of the new database, in which the functions that tables call are resolved.
    fn new_catalog(&self) -> CatalogSnapshot {
        let mut catalog = self.pending.catalog.empty_database(self.new_database.id);
        catalog.private = true;
        for object in &self.objects {
            catalog.put_object(Arc::clone(object));
        }
        for (_, sequence) in &self.sequences {
            catalog.put_sequence(Arc::clone(sequence));
        }
        for table in self.source.catalog.tables().filter(|table| !self.is_selected(table.id)) {
            catalog.put(Arc::clone(table));
        }
        for table in &self.tables {
            catalog.put(Arc::clone(&table.new));
        }
        catalog
    }

    /// Returns the settings with which the functions of the table `old` run: as its owner, like in REINDEX.
    fn owner_settings(&self, old: &TableDescriptor) -> FormatSettings {
        let catalog = self.source.catalog;
        let owner = catalog.roles().name_of(catalog.protection(&Securable::table(old)).owner);
        let user = pg::User { current: owner.into(), session: self.backend.user.as_str().into(), ..Default::default() };
        FormatSettings { user, ..FormatSettings::default() }
    }

    async fn convert_table(&mut self, position: usize, catalog: &CatalogSnapshot) -> SqlResult<()> {
        let copy = &self.tables[position];
        let mut new = TableDescriptor::clone(catalog.by_id(copy.new.id).unwrap_or(&copy.new));
        let loaded = Arc::new(TableDescriptor { storage_id: copy.loaded_storage_id, ..new.clone() });
        let settings = self.owner_settings(&copy.old);

        let mut sources = Vec::new();
        for (at, column) in loaded.columns.iter().enumerate() {
            let source = if loaded.row_id() == Some(at) {
                Source::RowId
            } else if self.may_name_moved_role(column.column_type) {
                Source::Mapped(at, self.roles.value_mapping(column.column_type))
            } else {
                Source::Column(at)
            };
            new.columns[at].missing = convert_missing_value(column, column, &source)?;
            sources.push(source);
        }
        self.tables[position].new = Arc::new(new.clone());

        // Only a table that has received keys, or was placed, is listed as unpublished.
        let Some(at) = self.pending.unpublished.iter().position(|id| *id == loaded.storage_id) else { return Ok(()) };
        self.pending.unpublished[at] = new.storage_id;
        self.pending.discarded.push(loaded.storage_id);

        let rewrite = Rewrite { new, sources, checks: Vec::new() };
        let mut copier = RowCopier::new(self.gateway, self.backend, &loaded, rewrite, settings.clone(), &settings);
        let mut job = ScanJob::new(self.gateway, self.backend, &loaded, JobKind::TableRewrite);
        copier.copy_snapshot(&self.gateway.client().begin().await?, &mut job).await?;
        job.succeed();
        Ok(())
    }
}
