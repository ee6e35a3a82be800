//! ANALYZE, VACUUM, CLUSTER and CHECKPOINT. ANALYZE collects statistics. The others take PostgreSQL's table locks, and
//! the store does their work by itself. VACUUM counts a table's rows again.
//! VACUUM FULL and CLUSTER also rebuild the indexes that call a user's function.

use std::sync::Arc;

use analyzer::ddl::{AlterAction, AlterTable, Ddl, Hint};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    access::{Class, Securable},
    annotation::{AnnotationKind, WHOLE},
    error::{SqlError, SqlResult, SqlState, sql_bail},
    table_locks::Mode,
    types::FormatSettings,
};
use ddl::{PendingDdl, constraint::foreign_key};
use gateway::{backend::Backend, table_locks::TableLockRequest};
use pg::maintenance::{Maintenance, MaintenanceTarget, RelationName};
use table::{
    counters::{Counter, Totals},
    expression::SharedEvaluator,
    statistics::{AnalyzeOptions, distribution::DEFAULT_TARGET, partitioned::store_row_counts},
};

use super::{command::SchemaStatement, statement::CLUSTER_TAG};
use crate::session::{
    Session, SessionView, TransactionAccess,
    host::evaluator::SessionEvaluator,
    settings::definitions::STATISTICS_TARGET_SETTING,
    state::{Outbox, RunningStatement},
    transaction::table_locks,
};

const PG_CATALOG: &str = "pg_catalog";

/// Runs VACUUM, ANALYZE, CLUSTER or the like.
pub(super) async fn run(session: &mut Session, statement: &Maintenance, single: bool) -> SqlResult<RunningStatement> {
    if let Some(command) = statement.alone {
        session.view().prevent_in_transaction_block(command)?;
    }
    // Index expressions can call functions, which must not start another VACUUM or ANALYZE.
    let is_vacuum = matches!(statement.tag, "VACUUM" | "ANALYZE");
    let was_in_vacuum = session.statement.is_in_vacuum;
    if is_vacuum && was_in_vacuum {
        sql_bail!(FEATURE_NOT_SUPPORTED, "{} cannot be executed from VACUUM or ANALYZE", statement.tag);
    }

    // `kept` lists the tables that the statement names.
    let catalog = session.snapshot();
    for target in &statement.kept {
        check_target_exists(&catalog, target)?;
    }
    if let (CLUSTER_TAG, [target]) = (statement.tag, &statement.kept[..]) {
        session.check_and_record_cluster_index(target, statement.index.as_deref()).await?;
    }

    for target in statement.kept.iter().filter(|_| statement.tag != CLUSTER_TAG) {
        warn_if_system_table_denied(&session.backend, &mut session.outbox, statement, &target.table, &catalog);
    }
    for target in statement.kept.iter().filter(|target| target.only && statement.tag == "VACUUM") {
        let (schema, name) = &target.table;
        if catalog.resolve(schema.as_deref(), name).is_ok_and(|table| table.family.partitioned_by.is_some()) {
            let message = format!("VACUUM ONLY of partitioned table \"{name}\" has no effect");
            session.outbox.warn(SqlState::WARNING, message);
        }
    }

    session.statement.is_in_vacuum |= is_vacuum;
    let result = session.vacuum_analyze_or_cluster(statement, &catalog, single).await;
    session.statement.is_in_vacuum = was_in_vacuum;
    result.map(|()| RunningStatement::new_completed(statement.tag))
}

/// Returns the tables that a VACUUM, ANALYZE or CLUSTER works on: the named ones with their descendants, or all if none
/// is named. The flag is true for a table that the statement names itself. The list has the named columns.
fn target_tables<'a>(statement: &'a Maintenance, catalog: &CatalogSnapshot) -> Vec<(Table, bool, &'a [String])> {
    if statement.kept.is_empty() {
        let is_included = |table: &&Table| match statement.tag {
            "CHECKPOINT" => false,
            CLUSTER_TAG if table.annotation(AnnotationKind::Cluster, WHOLE).is_none() => false,
            _ => !catalog.is_other_temporary(table),
        };
        return catalog.tables().filter(is_included).map(|table| (Arc::clone(table), false, &[][..])).collect();
    }

    let mut targets = Vec::new();
    for MaintenanceTarget { table: (schema, name), columns, only } in &statement.kept {
        let Ok(table) = catalog.resolve(schema.as_deref(), name) else { continue };
        let members = match statement.tag {
            _ if catalog.is_other_temporary(table) => continue,
            CLUSTER_TAG => catalog.with_partitions(table.id),
            _ if *only => vec![table],
            _ => catalog.visible_descendants(table.id),
        };
        let members = members.into_iter().enumerate();
        targets.extend(members.map(|(at, member)| (Arc::clone(member), at == 0, &columns[..])));
    }
    targets
}

impl Session {
    /// Checks the index of CLUSTER, and records it for later ones. Fails with 42704 if the statement names none and the
    /// table has none recorded.
    async fn check_and_record_cluster_index(
        &mut self,
        target: &MaintenanceTarget,
        index: Option<&str>,
    ) -> SqlResult<()> {
        let catalog = self.snapshot();
        let Ok(table) = catalog.resolve(target.table.0.as_deref(), &target.table.1) else { return Ok(()) };
        catalog.check_maintain(&Securable::table(table))?;
        catalog.check_not_other_temporary(table, "cluster")?;

        let Some(index) = index else {
            if table.annotation(AnnotationKind::Cluster, WHOLE).is_some() {
                return Ok(());
            }
            sql_bail!(UNDEFINED_OBJECT, "there is no previously clustered index for table \"{}\"", table.name);
        };
        if table.family.partitioned_by.is_some() {
            return ddl::table::hint::check_clusterable(table, index);
        }

        let name = analyzer::ddl::RelationName::qualified(&table.schema, &table.name);
        let actions = vec![AlterAction::Hint(Hint::Cluster(Some(index.to_owned())))];
        let alter = Ddl::AlterTable(AlterTable { class: Class::Table, name, if_exists: false, only: false, actions });
        self.ensure_open_transaction()?;

        // MAINTAIN suffices to choose the index, though ALTER TABLE … CLUSTER ON is for the owner.
        let owner = catalog.protection(&Securable::table(table)).owner;
        let role = (!catalog.acts_as(catalog.user(), owner)).then_some(owner);
        let depth = self.settings_editor().enter_function_frame(&[], role)?;
        let result = self.run_schema_change(SchemaStatement::Ddl(&alter, CLUSTER_TAG), false).await;
        self.state.settings.leave_function_frames(depth);
        result.map(drop)
    }

    /// Runs VACUUM, ANALYZE or CLUSTER on each of its tables. With `single`, each has a transaction of its own.
    async fn vacuum_analyze_or_cluster(
        &mut self,
        statement: &Maintenance,
        catalog: &CatalogSnapshot,
        single: bool,
    ) -> SqlResult<()> {
        let client = self.gateway.client().clone();
        let targets = target_tables(statement, catalog);
        // VACUUM resets each table's count of dead rows, for which it needs the cluster's present totals.
        let totals = if statement.tag == "VACUUM" {
            let named_tables = targets.iter().filter(|_| !statement.kept.is_empty());
            let ids = Vec::from_iter(named_tables.map(|(table, ..)| u64::from(table.id)));
            Some(self.guard().run(Totals::fetch(&client, self.backend.database.id, ids)).await?)
        } else {
            None
        };

        let mut parents = Vec::new();
        let mut partitioned = Vec::new();
        for (table, is_named, columns) in targets {
            let is_analysed = self.maintain_table(statement, &table, is_named, columns, totals.as_ref()).await?;
            if is_analysed && table.family.partitioned_by.is_some() {
                partitioned.push(table.id);
            }
            if is_analysed && !table.family.children.is_empty() {
                parents.push((table.id, columns));
            }
            if single {
                self.commit().await?;
            }
        }

        // The statistics of a hierarchy come from the samples of its members, so they are computed last.
        for (id, columns) in parents {
            let options = analyze_options(&self.view(), columns)?;
            let statistics = Arc::clone(self.gateway.statistics());
            let Some(table) = options.catalog.by_id(id) else { continue };
            self.guard().run(statistics.analyze_hierarchy(table, &options)).await?;
        }

        let gateway = Arc::clone(&self.gateway);
        let catalog = self.snapshot();
        self.guard().run(store_row_counts(gateway.client(), &catalog, &partitioned)).await
    }

    /// Runs VACUUM, ANALYZE or CLUSTER on one table. Skips the table if the user may not maintain it, if it was
    /// dropped, or if it is locked and the statement says SKIP_LOCKED. Returns whether it was analysed.
    /// `totals` are the counters at the start of a VACUUM, and `None` for the other statements.
    async fn maintain_table(
        &mut self,
        statement: &Maintenance,
        table: &Table,
        is_named: bool,
        columns: &[String],
        totals: Option<&Totals>,
    ) -> SqlResult<bool> {
        let catalog = self.snapshot();
        let verb = statement.tag.to_lowercase();
        let name = &table.name;
        // The database's owner may vacuum and analyse any table, but may not cluster it.
        if let Err(error) = catalog.check_maintain(&Securable::table(table)) {
            if statement.tag == CLUSTER_TAG {
                return if is_named { Err(error) } else { Ok(false) };
            }
            if catalog.check_owner(&Securable::database(&self.backend.database)).is_err() {
                self.outbox.warn(SqlState::WARNING, format!("permission denied to {verb} \"{name}\", skipping it"));
                return Ok(false);
            }
        }

        let rewrites = statement.full || statement.tag == CLUSTER_TAG;
        let mode = if rewrites { Mode::AccessExclusive } else { Mode::ShareUpdateExclusive };
        let lock_request =
            TableLockRequest { wait: !statement.skip_locked, ..self.state.settings.table_lock_request(statement.tag) };
        self.transaction().check_not_past_or_standby(statement.tag)?;
        // Wait for a valid catalog lease. A table that this transaction has created is invisible to others, and needs
        // no lock.
        self.catalog.held().await?;
        let locked = if table_locks::is_created_by_transaction(&self.catalog, self.backend.database.id, table.id) {
            Ok(())
        } else {
            self.transaction().lock_table_by_id(table.id, name, mode, &lock_request).await
        };

        // The table may have been changed or dropped during the wait for its lock.
        self.transaction().rebase_schema_changes();
        // After a rewrite in PostgreSQL no column has `atthasmissing`, so show the same here.
        if rewrites
            && locked.is_ok()
            && self.snapshot().by_id(table.id).is_some_and(|current| current.shows_missing_values())
        {
            update_table_descriptor(&mut self.transaction(), table.id, TableDescriptor::hide_missing_values)?;
        }

        let exists = self.snapshot().by_id(table.id).is_some();
        let skip_reason = match locked {
            Ok(()) if exists => None,
            Ok(()) => Some((SqlState::UNDEFINED_TABLE, "relation no longer exists")),
            Err(error) if !lock_request.wait && error.sqlstate == SqlState::LOCK_NOT_AVAILABLE => {
                Some((SqlState::LOCK_NOT_AVAILABLE, "lock not available"))
            }
            Err(error) => return Err(error),
        };
        if let Some((state, reason)) = skip_reason {
            if is_named {
                self.outbox.warn(state, format!("skipping {verb} of \"{name}\" --- {reason}"));
            }
            return Ok(false);
        }

        if rewrites {
            self.rebuild_user_function_indexes(table.id).await?;
        }

        if let Some(totals) = totals {
            let counters = self.gateway.node_counters().of(self.backend.database.id);
            let oid = table.id;
            // Adding the negated total resets the counter.
            let dead_rows = totals.get(Counter::DeadRows, oid).unwrap_or(0);
            counters.add(Counter::DeadRows, oid, dead_rows.wrapping_neg());
            counters.add(Counter::Vacuums, oid, u64::from(!statement.full));
        }

        if statement.analyzes {
            self.analyze_table(table.id, columns).await?;
        } else if totals.is_some() {
            let current = self.snapshot();
            let statistics = Arc::clone(self.gateway.statistics());
            self.guard().run(statistics.refresh_size(current.by_id(table.id).unwrap_or(table))).await?;
        }
        Ok(statement.analyzes)
    }

    /// Samples a table and its inheritance children. The caller handles partitions separately.
    async fn analyze_table(&mut self, id: u32, columns: &[String]) -> SqlResult<()> {
        let locks = |catalog: &CatalogSnapshot| {
            Vec::from_iter(catalog.visible_descendants(id).iter().map(|member| (member.id, Mode::AccessShare)))
        };
        self.transaction().lock_tables_until_stable("ANALYZE", locks).await?;

        let catalog = self.snapshot();
        let statistics = Arc::clone(self.gateway.statistics());
        let txn = self.ensure_open_transaction()?.txn.clone();
        let options = AnalyzeOptions { txn, ..analyze_options(&self.view(), columns)? };
        for table in catalog.visible_descendants(id) {
            if table.id == id || table.family.partition.is_none() {
                let warnings = {
                    let guard = self.guard();
                    let evaluator = SessionEvaluator::for_maintenance(self, table);
                    // As in PostgreSQL, the indexes of inheritance children are left alone.
                    let of_indexes: Option<SharedEvaluator<'_>> = if table.id == id { Some(&evaluator) } else { None };
                    let result = guard.run(statistics.analyze(table, &options, of_indexes)).await;
                    result?
                };
                self.outbox.notices.extend(warnings);
            }
        }
        update_metadata_after_analyze(&mut self.transaction(), id, columns).await
    }
}

fn analyze_options(view: &SessionView<'_>, columns: &[String]) -> SqlResult<AnalyzeOptions> {
    Ok(AnalyzeOptions {
        catalog: view.snapshot(),
        automatic: false,
        columns: columns.to_vec(),
        target: view.settings.show(STATISTICS_TARGET_SETTING)?.parse().unwrap_or(DEFAULT_TARGET),
        // Without a search path, an expression finds the names in its functions as an index does.
        format: FormatSettings { user: pg::User::default(), search_path: None, ..view.timed_settings() },
        txn: None,
    })
}

/// Updates what ANALYZE changes beside a table's statistics: `n_mod_since_analyze`, unless the statement names
/// `columns`, and `relhassubclass`.
async fn update_metadata_after_analyze(
    access: &mut TransactionAccess<'_>,
    id: u32,
    columns: &[String],
) -> SqlResult<()> {
    let gateway = access.gateway;
    let catalog = access.snapshot();
    let Some(table) = catalog.by_id(id) else { return Ok(()) };

    if columns.is_empty() {
        access
            .guard()
            .run(table::counters::clear_modified_rows(gateway.client(), catalog.relation_id(table.id)))
            .await?;
    }

    // A table that has lost its last child keeps `relhassubclass` until the next ANALYZE, as in PostgreSQL.
    if !table.family.children.is_empty() || table.annotation(AnnotationKind::FormerChild, WHOLE).is_none() {
        return Ok(());
    }
    update_table_descriptor(access, id, |new| new.annotate(AnnotationKind::FormerChild, WHOLE, None))
}

/// Changes the descriptor of a table that the transaction has locked.
fn update_table_descriptor(
    access: &mut TransactionAccess<'_>,
    id: u32,
    change: impl FnOnce(&mut TableDescriptor),
) -> SqlResult<()> {
    let base = access.name_resolution.committed_catalog(access.catalog.of(access.backend.database.id));
    let mut pending =
        access.get_or_begin_transaction()?.pending.as_deref().cloned().unwrap_or_else(|| PendingDdl::new(&base));
    // `next` copies the descriptor with its version incremented.
    let Some(mut new) = pending.catalog.by_id(id).map(|table| foreign_key::next(table)) else { return Ok(()) };
    change(&mut new);
    pending.put(Arc::new(new));
    access.set_pending_schema_changes(pending)
}

/// Fails with 42P01 or 42703 if a named table or column does not exist.
fn check_target_exists(
    catalog: &CatalogSnapshot,
    MaintenanceTarget { table: name, columns, .. }: &MaintenanceTarget,
) -> SqlResult<()> {
    let table = match catalog.resolve(name.0.as_deref(), &name.1) {
        Ok(table) => table,
        // The name is that of another kind of relation, such as a view or a system table.
        Err(_) if schema_of_relation(catalog, name).is_some() => return Ok(()),
        Err(error) => return Err(error),
    };

    if let Some(column) = columns.iter().find(|column| table.position(column).is_none()) {
        return Err(SqlError::undefined_column(column, &table.name));
    }
    if let Some(duplicate) = (1..columns.len()).find(|at| columns[..*at].contains(&columns[*at])) {
        let message =
            format!("column \"{}\" of relation \"{}\" appears more than once", columns[duplicate], table.name);
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
    }
    Ok(())
}

/// Returns the schema that has a relation of this name, including the system schemas.
fn schema_of_relation(catalog: &CatalogSnapshot, (schema, name): &RelationName) -> Option<String> {
    let searched = catalog.searched().schemas().map(str::to_owned).chain([PG_CATALOG.to_owned()]);
    let schemas: Vec<String> = schema.clone().map_or_else(|| searched.collect(), |schema| vec![schema]);
    let has_relation =
        |schema: &String| catalog.has_relation(schema, name) || pg::relations::named(schema, name).is_some();
    schemas.into_iter().find(has_relation)
}

/// Warns if `name` is a system table that the user may not maintain.
fn warn_if_system_table_denied(
    backend: &Backend,
    outbox: &mut Outbox,
    statement: &Maintenance,
    name: &RelationName,
    catalog: &CatalogSnapshot,
) {
    let is_shared = pg::relations::SHARED_TABLES.contains(&name.1.as_str());
    let is_allowed = catalog.acts_as(catalog.user(), catalog::role::MAINTAIN_ALL)
        || (!is_shared && catalog.check_owner(&Securable::database(&backend.database)).is_ok());
    if !is_allowed && schema_of_relation(catalog, name).as_deref() == Some(PG_CATALOG) {
        let message = format!("permission denied to {} \"{}\", skipping it", statement.tag.to_lowercase(), name.1);
        outbox.warn(SqlState::WARNING, message);
    }
}
