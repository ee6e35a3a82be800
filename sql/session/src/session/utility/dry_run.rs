//! The dry run of a schema change: it runs on a copy of the catalog in which the tables that it can reach are empty,
//! and is then discarded. That yields the new definitions, and every error that does not depend on rows.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    error::SqlResult,
};
use ddl::{PendingDdl, object, table::typed_table};
use futures::FutureExt;

use super::command::{SchemaStatement, update_dependent_objects};
use crate::session::{Session, state::DdlDryRun};

impl DdlDryRun {
    /// Returns `catalog` with the statement's changes.
    pub fn applied_to(&self, catalog: &CatalogSnapshot) -> CatalogSnapshot {
        let mut changed = self.changes.applied_to(catalog);
        changed.private = true;
        changed
    }
}

/// Returns the definition `new` with the storage of `stored`. As in PostgreSQL, UNLOGGED is a property of the storage.
fn descriptor_with_storage_of(new: &TableDescriptor, stored: &TableDescriptor) -> Arc<TableDescriptor> {
    let mut table = TableDescriptor { storage_id: stored.storage_id, ..new.clone() };
    let unlogged = stored.annotation(AnnotationKind::Unlogged, WHOLE).map(str::to_owned);
    table.annotate(AnnotationKind::Unlogged, WHOLE, unlogged);
    Arc::new(table)
}

/// Returns the ids of the tables that a dry run empties: those that the statement locks, with their descendants.
fn reachable_tables(
    statement: SchemaStatement<'_>,
    catalog: &CatalogSnapshot,
    session: &pg::SessionSnapshot,
) -> BTreeSet<u32> {
    let mut ids = BTreeSet::new();
    for table in statement.locks(catalog, session).into_iter().flat_map(|(id, _)| catalog.descendants(id)) {
        ids.insert(table.id);
        // ALTER TYPE validates the foreign keys to a typed table again, and an empty table would fail that.
        if matches!(statement, SchemaStatement::Define(..)) {
            ids.extend(&table.family.referrers);
        }
    }
    ids
}

impl Session {
    /// Makes the dry run of a statement, without taking locks. Fails as the statement would on empty tables.
    pub(crate) async fn dry_run_ddl(&mut self, statement: SchemaStatement<'_>) -> SqlResult<DdlDryRun> {
        gateway::thread::enter().await?;
        self.transaction().check_ddl_allowed(statement).await?;
        self.transaction().rebase_schema_changes();

        let actual = self.snapshot();
        let session_snapshot = Arc::new(self.view().session_snapshot());

        // The tables are pointed at a new storage id, under which no row exists.
        let empty_storage_id = self.gateway.new_storage_ids(1).await?;
        let mut emptied = actual.seen_from(self.view().search_path_and_role(&actual, true));
        for table in
            reachable_tables(statement, &actual, &session_snapshot).into_iter().filter_map(|id| actual.by_id(id))
        {
            emptied.put(Arc::new(TableDescriptor { storage_id: empty_storage_id, ..TableDescriptor::clone(table) }));
        }

        let mut pending = PendingDdl::new(&emptied);
        pending.session_snapshot = session_snapshot;
        let earlier_notices = self.outbox.notices.len();
        let applied = self.apply_ddl_and_update_dependents(&mut pending, statement).await;

        // Keep only a copy of the changes, and undo the statement whether or not it has succeeded.
        let mut changes = pending.changes.clone();
        self.transaction().discard_schema_changes(pending, &actual)?;
        catalog::user_types::learn(&actual);
        if let Err(error) = applied {
            self.outbox.order_notices(earlier_notices, &self.backend);
            return Err(error);
        }

        // The changed tables still point at the empty storage, so give them their real one back.
        for table in &mut changes.put {
            if let Some(stored) = actual.by_id(table.id) {
                *table = descriptor_with_storage_of(table, stored);
            }
        }
        Ok(DdlDryRun { changes, notices: self.outbox.take_notices_after(earlier_notices) })
    }

    /// Applies a statement to `pending`, checks the result, and updates the objects that are derived from it.
    async fn apply_ddl_and_update_dependents(
        &mut self,
        pending: &mut PendingDdl,
        statement: SchemaStatement<'_>,
    ) -> SqlResult<()> {
        let before = Arc::clone(&pending.catalog);
        let settings = self.view().timed_settings();
        let transaction = self.transaction().new_ddl_context(&settings, true);
        self.apply_schema_change(pending, statement, transaction).boxed().await?;

        typed_table::check_types(&before, pending)?;
        object::check_changed(&before, pending)?;
        update_dependent_objects(&self.gateway, &before, pending).boxed().await
    }
}
