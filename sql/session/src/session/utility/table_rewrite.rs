//! Fires the event `table_rewrite` (PostgreSQL manual, 40.1).
//!
//! PostgreSQL first changes the catalog for a whole ALTER TABLE, and then fires the event and rewrites the rows, table
//! by table. FlareDB changes definitions and rows together. So a [dry run](super::dry_run) supplies the new
//! definitions, which the system tables show while a trigger runs:
//!
//! ```text
//!   dry run ──► event of the first table ──► the command, with the event of each further table before it reads that
//! ```
//!
//! The events of tables whose rows the command has not read follow its end.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use analyzer::ddl::{Ddl, DdlEvent, Utility};
use catalog::{
    CatalogSnapshot, TableDescriptor,
    changes::CatalogChanges,
    error::{SqlError, SqlResult},
    table_locks::Mode,
};
use ddl::{
    PendingDdl,
    object::stored_type::AlterStoredType,
    table::{alter_table, rewrite_reason},
};
use executor::plan_cache::CachedQuery;
use planner::plan::{NodeKind, Plan, Scan, ScanColumn};

use super::{command::SchemaStatement, event_triggers::EventTriggerRunner};
use crate::session::{
    Session,
    state::{DdlDryRun, StatementState, TableRewrite, TableRewriteEventState},
};

/// Returns true if a scan's result may depend on whether its table has the present definition or the definition `new`.
fn scan_reads_altered_columns(scan: &Scan, new: &TableDescriptor) -> bool {
    let old = &scan.table;
    let is_read = |at: usize| scan.columns.iter().any(|(_, column)| *column == ScanColumn::Column(at));
    let is_kept = |at: usize| {
        let column = &old.columns[at];
        new.columns.iter().any(|other| other.id == column.id && other.column_type == column.column_type)
    };
    let has_new_column = new.visible().any(|(_, column)| old.columns.iter().all(|other| other.id != column.id));

    // The scan reads a column that is dropped or changes its type, or reads the whole row while that gains a column.
    old.visible().any(|(at, _)| is_read(at) && !is_kept(at))
        || (has_new_column && old.visible().all(|(at, _)| is_read(at)))
}

/// Returns the ids of the tables that a query may write, also by the actions of foreign keys.
fn table_ids_written_by_query(query: &CachedQuery) -> BTreeSet<u32> {
    let targets = query.tables().iter().filter(|(_, mode)| *mode == Mode::RowExclusive);
    let mut to_visit = Vec::from_iter(targets.map(|(id, _)| *id));

    let mut written = BTreeSet::new();
    while let Some(id) = to_visit.pop() {
        if let Some(table) = query.catalog().by_id(id)
            && written.insert(id)
        {
            to_visit.extend(table.family.referrers.iter().chain(&table.family.children).copied());
        }
    }
    written
}

/// Returns true if `new` has no schema change beyond those of `old`, an earlier state of the same transaction.
fn has_no_new_schema_changes(old: &CatalogChanges, new: &CatalogChanges) -> bool {
    fn are_same<T>(old: &[Arc<T>], new: &[Arc<T>]) -> bool {
        old.iter().map(Arc::as_ptr).eq(new.iter().map(Arc::as_ptr))
    }

    let [old_protections, new_protections] =
        [old, new].map(|changes| changes.protections.values().map(|change| &change.after));
    are_same(&old.put, &new.put)
        && are_same(&old.dropped, &new.dropped)
        && are_same(&old.put_sequences, &new.put_sequences)
        && are_same(&old.put_objects, &new.put_objects)
        && are_same(old.roles.as_slice(), new.roles.as_slice())
        && (&old.dropped_sequences, &old.dropped_objects) == (&new.dropped_sequences, &new.dropped_objects)
        && old_protections.eq(new_protections)
}

impl StatementState {
    /// Returns the notices that the dry run of the innermost command has already sent.
    pub(crate) fn notices_sent_by_dry_run(&self) -> &[SqlError] {
        self.ddl_commands.last().map_or(&[], |frame| &frame.rewrites.ddl_dry_run_result.notices)
    }

    /// Returns the events of each command whose `table_rewrite` triggers are running, outermost first.
    fn running_rewrite_trigger_events(&self) -> impl Iterator<Item = &TableRewriteEventState> {
        let frames = self.ddl_commands.iter();
        frames.filter(|frame| frame.event == Some(DdlEvent::TableRewrite)).map(|frame| &frame.rewrites)
    }

    /// Returns whether a `table_rewrite` trigger is running.
    pub(crate) fn is_in_rewrite_trigger(&self) -> bool {
        self.running_rewrite_trigger_events().next().is_some()
    }

    /// Returns the catalog that system tables and built-in functions describe. That is the session's `catalog`, except
    /// that a `table_rewrite` trigger sees the new definitions of its command.
    pub(crate) fn catalog_for_system_tables(&self, catalog: Arc<CatalogSnapshot>) -> Arc<CatalogSnapshot> {
        self.running_rewrite_trigger_events().fold(catalog, |catalog, rewrites| {
            // Deriving a catalog is costly, so the last result is reused while the base catalog is the same.
            let mut cached = rewrites.cached_base_and_dry_run_catalogs.lock();
            cached.take_if(|[base, _]| !Arc::ptr_eq(base, &catalog));
            let derive = || [Arc::clone(&catalog), Arc::new(rewrites.ddl_dry_run_result.applied_to(&catalog))];
            Arc::clone(&cached.get_or_insert_with(derive)[1])
        })
    }

    /// Fails with 0A000 if a query of a `table_rewrite` trigger reads columns that the command changes, or writes a
    /// table that the command may already have copied.
    pub(crate) fn check_rewrite_trigger_query(&self, query: &CachedQuery, plan: &Plan) -> SqlResult<()> {
        for rewrites in self.running_rewrite_trigger_events() {
            let altered = |id: u32| rewrites.ddl_dry_run_result.changes.put.iter().find(|table| table.id == id);
            let refusal = |what: &str, table: &TableDescriptor| {
                Err(SqlError::unsupported(format!("{what} \"{}\" in its table_rewrite trigger", table.name)))
            };

            for node in plan.nodes() {
                if let NodeKind::Scan(scan) = &*node.kind
                    && let Some(new) = altered(scan.table.id)
                    && scan_reads_altered_columns(scan, new)
                {
                    return refusal("reading the changed columns of", new);
                }
            }

            if rewrites.has_started_rewrite
                && let Some(table) = table_ids_written_by_query(query).into_iter().find_map(altered)
            {
                return refusal("writing", table);
            }
        }
        Ok(())
    }
}

impl Session {
    /// Fires the next `count` events of the innermost command, as far as it has any.
    fn fire_rewrite_events(&mut self, count: usize) -> SqlResult<()> {
        for _ in 0..count {
            let rewrites = &mut self.statement.innermost_event_trigger_state()?.rewrites;
            let Some(next) = rewrites.pending_events.pop_front() else { break };
            rewrites.current = next;
            self.call_event_triggers(DdlEvent::TableRewrite)?;
        }
        Ok(())
    }

    /// Fires the running command's events up to that of the table with this id. Fails with 0A000 if a trigger changes
    /// the schema, because the command works on its own copy of the catalog and would overwrite that change.
    pub(crate) fn fire_rewrite_events_before_scan(&mut self, table: u32) -> SqlResult<()> {
        let frame = self.statement.ddl_commands.last().filter(|frame| frame.event.is_none());
        let position = frame.and_then(|frame| frame.rewrites.pending_events.iter().position(|(oid, _)| *oid == table));
        let Some(position) = position else { return Ok(()) };

        // Compare the transaction's uncommitted schema changes before and after the triggers.
        let before = self.ensure_open_transaction()?.pending.clone();
        self.fire_rewrite_events(position + 1)?;
        let after = self.ensure_open_transaction()?.pending.clone();

        let none = CatalogChanges::default();
        let [old, new] = [&before, &after].map(|pending| pending.as_ref().map_or(&none, |pending| &pending.changes));
        if !has_no_new_schema_changes(old, new) {
            return Err(SqlError::unsupported("a schema change by a table_rewrite trigger between two tables"));
        }
        Ok(())
    }

    /// Fires the events that are left after the command has run.
    pub(crate) fn fire_remaining_rewrite_events(&mut self) -> SqlResult<()> {
        let rewrites = &mut self.statement.innermost_event_trigger_state()?.rewrites;
        *rewrites = TableRewriteEventState {
            pending_events: std::mem::take(&mut rewrites.pending_events),
            ..TableRewriteEventState::default()
        };
        self.fire_rewrite_events(usize::MAX)
    }
}

impl EventTriggerRunner<'_> {
    /// Finds the tables that a command rewrites, and fires the event of the first one. Before that, fails with any
    /// error of the command that does not depend on rows.
    pub(crate) async fn begin_rewrite_events(&mut self) -> SqlResult<()> {
        let rewrites = match AlterStoredType::of(self.parsed.text()) {
            Some(alter) => self.alter_type_table_rewrites(&alter).await?,
            None => self.rewrites_for_alter_table().await?,
        };
        let Some((queue, dry_run)) = rewrites else { return Ok(()) };

        for notice in &dry_run.notices {
            self.session.backend.notice(notice.clone());
        }
        self.session.statement.innermost_event_trigger_state()?.rewrites = TableRewriteEventState {
            pending_events: queue,
            ddl_dry_run_result: dry_run,
            ..TableRewriteEventState::default()
        };

        // The first event fires before the command copies any row, so its triggers may still write the altered tables.
        // A later trigger's write could miss the copy, and is refused once `has_started_rewrite` is set.
        self.session.fire_rewrite_events(1)?;
        self.session.statement.innermost_event_trigger_state()?.rewrites.has_started_rewrite = true;
        Ok(())
    }

    /// Returns the events and the dry run of an ALTER TABLE; `None` if the statement rewrites no table.
    async fn rewrites_for_alter_table(&mut self) -> SqlResult<Option<(VecDeque<TableRewrite>, DdlDryRun)>> {
        let Ok(Some(Utility::Ddl(ddl))) = Utility::of(self.parsed, &self.session.backend.database.name) else {
            return Ok(None);
        };
        let Ddl::AlterTable(alter) = &*ddl else { return Ok(None) };
        let statement = SchemaStatement::Ddl(&ddl, self.parsed.text());
        self.session.transaction().begin_schema_change(statement).await?;

        let catalog = self.session.snapshot();
        let Some(table) = alter_table::table(&catalog, alter) else { return Ok(None) };
        let zone = &self.session.state.settings.format.time_zone;
        let session_snapshot = self.session.view().session_snapshot();
        let rewrites = rewrite_reason::of(&catalog, (table, alter.only), &alter.actions, &session_snapshot, zone);
        if rewrites.is_empty() {
            return Ok(None);
        }

        self.session.check_tables_not_in_use(Some(&*ddl), &catalog, &PendingDdl::new(&catalog), "ALTER TABLE").await?;
        Ok(Some((rewrites.into(), self.session.dry_run_ddl(statement).await?)))
    }

    /// Like [`Self::rewrites_for_alter_table`], for the typed tables that follow an ALTER TYPE.
    async fn alter_type_table_rewrites(
        &mut self,
        alter: &AlterStoredType,
    ) -> SqlResult<Option<(VecDeque<TableRewrite>, DdlDryRun)>> {
        let statement = SchemaStatement::Define(self.parsed.text(), "ALTER TYPE");
        self.session.transaction().begin_schema_change(statement).await?;
        if !alter.alters_typed_tables(&self.session.snapshot()) {
            return Ok(None);
        }

        let dry_run = self.session.dry_run_ddl(statement).await?;
        let catalog = self.session.snapshot();
        let session_snapshot = self.session.view().session_snapshot();
        let zone = &self.session.state.settings.format.time_zone;
        let (mut tables, actions) = alter.typed_table_changes([&*catalog, &dry_run.applied_to(&catalog)])?;
        tables.sort_by_key(|table| table.id);
        let rewrites = tables
            .iter()
            .flat_map(|table| rewrite_reason::of(&catalog, (table, false), &actions, &session_snapshot, zone));
        let rewrites = VecDeque::from_iter(rewrites);
        Ok((!rewrites.is_empty()).then_some((rewrites, dry_run)))
    }
}
