//! LOCK TABLE, and waiting for tables that others have locked.

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::Lock;
use catalog::{
    CatalogSnapshot, FenceOutcome, LeasedCatalog,
    access::{Class, denied},
    error::{SqlError, SqlResult, sql_bail},
    name::RelationName,
    role::acl,
    store,
    table_locks::Mode,
};
use ddl::PendingDdl;
use executor::plan_cache::CachedQuery;
use futures::future::BoxFuture;
use gateway::{
    table_locks::{TableLockRequest, WeakLockRequest, not_available},
    thread,
};

use super::as_of::check_not_temporary;
use crate::session::{
    TransactionAccess,
    state::{PreparedStatement, RunningStatement, Transaction, TransactionState},
};

/// Returns the oids of the relations that a view reads, also through other views. Each comes with the view whose owner
/// needs the privileges on it, or `None` if the current user does.
fn relations_of_view(view: &catalog::Object, catalog: &CatalogSnapshot) -> SqlResult<Vec<(u32, Option<u32>)>> {
    // Analysing `TABLE view` expands the view and all views below it.
    let text = format!("TABLE {}", pg::parsed::qualified_name(&view.schema, &view.name));
    let parsed = pg::parse(&text)?.pop().ok_or_else(|| SqlError::internal("a view has no name"))?;
    let analysis = analyzer::analyze(&parsed, &catalog.shared(), &[], false, &pg::SessionSnapshot::default())?;

    let mut relations = Vec::new();
    pg::tree::visit_queries(analysis.into_single()?.query(), &mut |query| {
        relations.extend(query.relations.iter().map(|relation| (relation.oid, relation.permissions.check_as)));
    });
    Ok(relations)
}

/// Returns the ids and names of the relations that LOCK TABLE locks for `name`: a table and its descendants, or a view
/// and all that it reads. Fails with 42501 if the user lacks the privilege for `mode`.
fn relations_to_lock(
    catalog: &CatalogSnapshot,
    name: &RelationName,
    only: bool,
    mode: Mode,
) -> SqlResult<Vec<(u32, String)>> {
    // Any one of these privileges allows the lock.
    let sufficient_privileges = acl::UPDATE
        | acl::DELETE
        | acl::TRUNCATE
        | acl::MAINTAIN
        | match mode {
            Mode::AccessShare => acl::SELECT | acl::INSERT,
            Mode::RowShare | Mode::RowExclusive => acl::INSERT,
            _ => 0,
        };

    let with_descendants =
        |id: u32| catalog.visible_descendants(id).into_iter().map(|table| (table.id, table.name.clone()));
    let securable = match catalog.relation(name) {
        Ok(table) => {
            catalog.check_columns(table, &[], sufficient_privileges)?;
            return Ok(with_descendants(table.id).filter(|(id, _)| !only || *id == table.id).collect());
        }
        Err(error) => catalog.securable_relation(&name.pair()).map_err(|_| error)?,
    };

    // The relation is not a table. Of the other kinds, only a view can be locked, with all that it reads.
    let view_of = |oid: u32| catalog.object(oid).filter(|object| object.kind == pg::ObjectKind::View);
    let Some(view) = view_of(securable.oid) else {
        return Err(SqlError::unsupported(format!("LOCK of the {} \"{}\"", securable.class.noun(), securable.name)));
    };
    catalog.check(&securable, sufficient_privileges)?;

    let mut targets = vec![(view.id, view.name.clone())];
    for (oid, checked_as) in relations_of_view(view, catalog)? {
        let Some(relation) = catalog.securable(oid) else { continue };
        match (view_of(oid), catalog.by_id(oid)) {
            (Some(inner), _) => targets.push((inner.id, inner.name.clone())),
            (_, Some(table)) if relation.class == Class::Table => targets.extend(with_descendants(table.id)),
            _ => continue,
        }
        if catalog.held(catalog.reader(checked_as), &relation).privileges & sufficient_privileges == 0 {
            return Err(relation.refusal());
        }
    }
    Ok(targets)
}

/// Fails with 42501 if a user other than a superuser would lock a table of `pg_cron` against its scheduler. Everybody
/// may delete from the table of runs, which would otherwise allow any mode.
fn check_can_lock_cron_tables(catalog: &CatalogSnapshot, targets: &[(u32, String)], mode: Mode) -> SqlResult<()> {
    if mode < Mode::Share || catalog.is_superuser() {
        return Ok(());
    }

    if catalog.cron_members().iter().any(|(member, _)| targets.iter().any(|(id, _)| id == member)) {
        return Err(denied("must be superuser to lock a table of pg_cron in this mode"));
    }
    Ok(())
}

impl Transaction {
    /// Tries to take the table locks of a query or DML statement without waiting. `snapshot` is the catalog that the
    /// statement was planned against.
    pub(crate) fn try_fast_path_lock(
        &self,
        tables: &[(u32, Mode)],
        snapshot: &CatalogSnapshot,
        catalog: &LeasedCatalog,
    ) -> SqlResult<FenceOutcome> {
        // With uncommitted DDL, compare the committed catalog version on which that DDL builds.
        let planned_version = match &self.state {
            TransactionState::Open(open) => {
                open.pending.as_ref().map_or(snapshot.version, |pending| pending.base_version)
            }
            _ => snapshot.version,
        };

        // No schema change can affect the past, so reading it takes no locks.
        let tables = if self.is_as_of() { check_not_temporary(tables, snapshot).map(|()| &[][..])? } else { tables };

        // The fence records which tables the transaction uses. It reports a conflicting lock or an outdated plan.
        let outcome = self.fence.enter(tables, planned_version, || catalog.version_of(self.fence.database()));
        self.fence.check()?;
        Ok(outcome)
    }

    /// Checks that the rows read so far are safe to send to the client: their tables' definitions have not changed, and
    /// this gateway's lease on the catalog has not expired.
    ///
    /// On the session's thread it waits while the lease is in doubt. Elsewhere it then fails, and the caller goes on
    /// with `Session::recheck_schema`.
    pub(crate) fn check_schema_current(&self, catalog: &LeasedCatalog) -> SqlResult<()> {
        // The lease is read first. Otherwise a renewal between the two checks could revive an expired lease, after the
        // fence had passed without knowing of the schema changes that the renewal brings.
        let mut lease = catalog.check();
        if lease.is_err() && thread::is_dedicated() {
            thread::block_on(catalog.resolve_doubt())?;
            lease = catalog.check();
        }
        self.fence.check()?;
        lease
    }
}

impl TransactionAccess<'_> {
    /// Waits until this node has the newest catalog of the session's database, which it may have to read from storage.
    pub(crate) async fn load_database_if_behind(&mut self) -> SqlResult<()> {
        let database = self.backend.database.id;
        if self.catalog.is_ready(database) {
            return Ok(());
        }

        let loading = self.catalog.load(database);
        self.guard().run(loading).await.map(drop)
    }

    /// Runs LOCK TABLE. Fails with 25P01 outside of a transaction block, and with 55P03 if NOWAIT would have to wait.
    pub(crate) async fn run_lock_table(&mut self, lock: &Lock, sql: &str, single: bool) -> SqlResult<RunningStatement> {
        if single && !self.transaction.in_block() {
            sql_bail!(NO_ACTIVE_SQL_TRANSACTION, "LOCK TABLE can only be used in transaction blocks");
        }
        if self.transaction.is_as_of() {
            return Err(SqlError::unsupported("LOCK TABLE in a transaction AS OF SYSTEM TIME"));
        }

        let mode = Mode::ALL[lock.mode];
        if mode > Mode::RowExclusive {
            self.gateway.check_not_standby("LOCK TABLE")?;
        }
        let lock_request = TableLockRequest { wait: !lock.nowait, ..self.settings.table_lock_request(sql) };
        for target in &lock.tables {
            // Wait for a valid lease on the catalog, without which names could resolve against an outdated schema.
            let lease = self.catalog.held();
            self.guard().run(lease).await?;

            let mut locked_targets = Vec::new();
            // Resolve the name again after locking, until the result is stable. Another session may have dropped or
            // replaced a relation during the lock wait.
            loop {
                let targets = relations_to_lock(&self.snapshot(), &target.name, target.only, mode)?;
                check_can_lock_cron_tables(&self.snapshot(), &targets, mode)?;
                if targets == locked_targets {
                    break;
                }

                for (id, name) in &targets {
                    if !is_created_by_transaction(self.catalog, self.backend.database.id, *id) {
                        self.lock_table_by_id(*id, name, mode, &lock_request).await?;
                    }
                }
                locked_targets = targets;
            }
        }
        Ok(RunningStatement::new_completed("LOCK TABLE"))
    }

    /// Locks the tables that `needed_locks` returns. It is called again after each round of locking, because names may
    /// resolve differently by then.
    pub(crate) async fn lock_tables_until_stable(
        &mut self,
        sql: &str,
        needed_locks: impl Fn(&CatalogSnapshot) -> Vec<(u32, Mode)>,
    ) -> SqlResult<()> {
        let lock_request = self.settings.table_lock_request(sql);
        loop {
            // Take in the DDL that others have committed meanwhile. Tables that this transaction has created need no
            // lock.
            self.load_database_if_behind().await?;
            self.rebase_schema_changes();
            let snapshot = self.snapshot();
            let fence = Arc::clone(&self.transaction.fence);
            let is_missing = |(id, mode): &(u32, Mode)| {
                !is_created_by_transaction(self.catalog, self.backend.database.id, *id) && !fence.held(*id).cover(*mode)
            };
            let missing: Vec<(u32, Mode)> = needed_locks(&snapshot).into_iter().filter(is_missing).collect();
            if missing.is_empty() {
                return Ok(());
            }

            for (id, mode) in missing {
                let name = snapshot.by_id(id).map(|table| table.name.clone()).unwrap_or_default();
                self.lock_table_by_id(id, &name, mode, &lock_request).await?;
            }
            if self.catalog.version_of(self.backend.database.id) == snapshot.version {
                return Ok(());
            }
        }
    }

    /// Locks the relations that a statement's definitions name, until the transaction ends.
    ///
    /// Returns `false` if another transaction has changed anything that they name since the statement began. By then
    /// this node's catalog includes that change, so the caller can retry the statement at once.
    pub(crate) async fn lock_referenced_relations(&mut self, pending: &PendingDdl, tag: &str) -> SqlResult<bool> {
        let earlier = self.get_or_begin_transaction()?.pending.clone();
        let references = &pending.changes.base.references;
        let ids = references.required_since(earlier.as_ref().map(|earlier| &earlier.changes.base.references));

        let lock_request = self.settings.table_lock_request(tag);
        for (id, mode) in ddl::locks::of_references(&pending.catalog, ids.iter().copied()) {
            let name = pending.catalog.by_id(id).map_or("", |table| table.name.as_str());
            self.lock_table_by_id(id, name, mode, &lock_request).await?;
        }

        let newest = self.name_resolution.committed_catalog(self.catalog.of(self.backend.database.id));
        Ok(ids.iter().all(|id| references.holds_in(&newest, *id)))
    }

    /// Locks what a statement has changed and no table lock covers, until the transaction ends: ownership and privilege
    /// records, objects such as types and functions, and the names of new functions and operators.
    ///
    /// Returns `false` if another transaction has changed one of them first. By then this node's catalog includes that
    /// change, so the caller can retry the statement at once.
    pub(crate) async fn lock_catalog_records(&mut self, pending: &PendingDdl, tag: &str) -> SqlResult<bool> {
        // `pending` also has the changes of the transaction's earlier statements, which have locked theirs already.
        let earlier = self.get_or_begin_transaction()?.pending.clone();
        let database = self.backend.database.id;
        let committed = self.catalog.of(database);
        let mut changes = Vec::from_iter(&pending.changes.protections);
        changes.retain(|(key, _)| {
            let is_new = |oid: u32| pg::oids::is_user_defined(oid) && committed.owner_of(oid).is_none();
            (key.0 != database || !is_new(key.1))
                && earlier.as_ref().is_none_or(|earlier| !earlier.changes.protections.contains_key(*key))
        });

        // No other session can change a local temporary object, or create one in this session's schema.
        let layer = &self.name_resolution.temporary_layer;
        let mut objects = Vec::from_iter(&pending.changes.put_objects);
        objects.retain(|new| {
            let old = earlier.as_ref().and_then(|earlier| earlier.catalog.object(new.id));
            old.is_none_or(|old| !Arc::ptr_eq(old, new)) && !layer.has(new.id)
        });

        // `expected` has the old version of each altered or dropped object. The other objects are new, and of those
        // only functions and operators need a lock, on their name.
        let expected = &pending.changes.base.expected;
        let (altered, mut overloads): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(|new| expected.contains_key(&new.id));
        overloads.retain(|new| matches!(new.kind, pg::ObjectKind::Function | pg::ObjectKind::Operator));
        overloads.retain(|new| !new.schema.starts_with(catalog::descriptor::TEMPORARY));

        let mut keys = BTreeSet::from_iter(changes.iter().map(|(key, _)| store::protection_key(**key)));
        let dropped_earlier = earlier.as_ref().map_or(0, |earlier| earlier.changes.dropped_objects.len());
        let dropped = pending.changes.dropped_objects.get(dropped_earlier..).unwrap_or_default();
        let dropped = Vec::from_iter(dropped.iter().copied().filter(|id| !layer.has(*id)));
        keys.extend(
            altered
                .iter()
                .map(|new| &new.id)
                .chain(&dropped)
                .map(|id| store::record_key(store::OBJECTS, database, *id)),
        );
        keys.extend(overloads.iter().map(|new| store::name_key(database, &new.schema, &new.name)));

        let mut databases = Vec::from_iter(&pending.changes.databases);
        databases.retain(|(id, change)| {
            change.before.is_some()
                && earlier.as_ref().is_none_or(|earlier| !earlier.changes.databases.contains_key(*id))
        });
        keys.extend(databases.iter().map(|(id, _)| store::id_key(store::DATABASES, **id)));
        if keys.is_empty() {
            return Ok(true);
        }

        // After the wait for the locks, bring this node's catalog up to date with what their holders have committed.
        let keys = Vec::from_iter(keys);
        let client = self.gateway.client().clone();
        let tables = Arc::clone(&self.transaction.tables);
        let txn = self.kv_txn_for_locks().await?;
        let lock = self.settings.table_lock_request(tag).row_lock(kv::RowLockMode::Update);
        let locking = async {
            txn.lock_rows(&keys, &lock).await?;
            tables.reach_version(store::version(&client.begin().await?).await?).await
        };
        self.guard().run(locking).await?;

        // The statement is still valid if everything that it has changed is as the statement found it.
        let newest = self.catalog.of(database);
        let is_expected_namesake =
            |id: u32| pending.changes.base.namesakes.contains(&id) || pending.changes.dropped_objects.contains(&id);
        let has_expected_version = |id: u32| newest.object(id).map(|old| &old.version) == expected.get(&id);
        Ok(changes.iter().all(|(key, change)| newest.protections().get(key) == change.before.as_ref())
            && databases.iter().all(|(id, change)| newest.database_by_id(**id) == change.before.as_ref())
            && altered.iter().all(|new| has_expected_version(new.id))
            && dropped.iter().all(|id| has_expected_version(*id))
            && overloads.iter().all(|new| newest.namesakes(new).all(is_expected_namesake)))
    }

    /// Locks a table by its id.
    pub(crate) async fn lock_table_by_id(
        &mut self,
        table: u32,
        name: &str,
        mode: Mode,
        lock_request: &TableLockRequest,
    ) -> SqlResult<()> {
        let fence = Arc::clone(&self.transaction.fence);
        let tables = Arc::clone(&self.transaction.tables);
        // The fence is the transaction's record of its table locks. Weak modes, those of queries and DML, are taken
        // through it.
        fence.check()?;
        if !mode.is_strong() {
            return self.take_weak_table_lock(table, name, mode, lock_request).await;
        }
        if fence.held(table).cover(mode) || self.name_resolution.temporary_layer.has(table) {
            return Ok(());
        }

        // A second KV transaction is needed to store this session as a lock holder. Begin both concurrently, so that
        // their start timestamps come from one request to PD.
        let client = self.gateway.client().clone();
        let beginning = self.guard().wait_for(client.begin());
        let (txn, holder_txn) = futures::future::join(self.kv_txn_for_locks(), beginning).await;
        let txn = txn?;
        let holder_txn = holder_txn?;

        // Record the wait in the fence for its duration, so that others can see what this session waits for.
        fence.wants(Some((table, mode)));
        let is_granted = self.guard().run(tables.take((&txn, holder_txn), &fence, (table, mode), lock_request)).await;
        fence.wants(None);
        fence.check()?;

        if !is_granted? {
            return Err(not_available(name));
        }

        // A transaction that has committed a definition under a weak lock is in no holder record, and may release that
        // lock before this node has its catalog version.
        let catching_up = async { tables.reach_version(store::version(&client.begin().await?).await?).await };
        self.guard().run(catching_up).await?;
        fence.check()
    }

    /// Locks a table in a mode of queries or DML. Fails with 55P03 if NOWAIT would have to wait.
    async fn take_weak_table_lock(
        &mut self,
        table: u32,
        name: &str,
        mode: Mode,
        lock_request: &TableLockRequest,
    ) -> SqlResult<()> {
        // The last two arguments are catalog versions for detecting a stale plan. There is no plan here, so pass 0.
        while let FenceOutcome::Blocked(table, mode) = self.transaction.fence.enter(&[(table, mode)], 0, || 0) {
            if !self.wait_for_table_lock(table, mode, lock_request).await? {
                return Err(not_available(name));
            }
        }
        self.kv_txn_for_locks().await.map(drop)
    }

    /// Waits until no other session's lock on the table conflicts with `mode`, which is a mode of queries or DML. With
    /// NOWAIT, returns `false` on a conflict instead.
    pub(crate) fn wait_for_table_lock<'a>(
        &'a mut self,
        table: u32,
        mode: Mode,
        lock_request: &'a TableLockRequest,
    ) -> BoxFuture<'a, SqlResult<bool>> {
        Box::pin(async move {
            let fence = Arc::clone(&self.transaction.fence);
            let tables = Arc::clone(&self.transaction.tables);
            let txn = self.kv_txn_for_locks().await?;
            let request = WeakLockRequest { table, mode, held: fence.held(table) };

            // Record the wait in the fence for its duration, so that others can see what this session waits for.
            fence.wants(Some((table, mode)));
            let outcome = self.guard().run(tables.wait(&txn, request, lock_request)).await;
            fence.wants(None);
            outcome
        })
    }

    /// Tries to take the table locks of a query or DML statement. Returns `false` if it had to wait or if `catalog` is
    /// out of date. The caller must then resolve the tables again and retry.
    pub async fn try_lock_tables(
        &mut self,
        tables: &[(u32, Mode)],
        catalog: &CatalogSnapshot,
        sql: &str,
    ) -> SqlResult<bool> {
        match self.transaction.try_fast_path_lock(tables, catalog, self.catalog)? {
            FenceOutcome::Yes => return Ok(true),
            FenceOutcome::Blocked(table, mode) => {
                let lock_request = self.settings.table_lock_request(sql);
                self.wait_for_table_lock(table, mode, &lock_request).await?;
            }
            FenceOutcome::Stale => self.load_database_if_behind().await?,
        }
        // Reapply the transaction's own DDL to the newest catalog, for the caller's next attempt.
        self.rebase_schema_changes();
        Ok(false)
    }

    /// Locks additional tables that a statement needs while it is already running. Retries until the locks are granted,
    /// without replanning the statement if the catalog changes meanwhile.
    pub(crate) async fn lock_tables_mid_statement(&mut self, tables: &[(u32, Mode)], sql: &str) -> SqlResult<()> {
        while !self.try_lock_tables(tables, &self.snapshot(), sql).await? {}
        Ok(())
    }

    /// Locks the tables that a query names, and checks the user's privileges. Returns `false` if the catalog has
    /// changed so that the query must be analysed again.
    pub(crate) fn lock_query_tables(&mut self, query: &CachedQuery) -> SqlResult<bool> {
        self.get_or_begin_transaction()?;
        if !self.lock_tables_and_recheck_query(query, &query.locks)? {
            return Ok(false);
        }
        query.statement().check_privileges()?;
        Ok(true)
    }

    /// Takes `locks` for a query, and blocks the thread while it waits. Returns `false` if the catalog has changed so
    /// that the query must be analysed again.
    pub(crate) fn lock_tables_and_recheck_query(
        &mut self,
        query: &CachedQuery,
        locks: &[(u32, Mode)],
    ) -> SqlResult<bool> {
        loop {
            let catalog = self.snapshot();
            if !query.is_valid(&catalog) {
                return Ok(false);
            }

            // Try without waiting first, which spares blocking the thread.
            if self.transaction.try_fast_path_lock(locks, &catalog, self.catalog)? == FenceOutcome::Yes {
                return Ok(true);
            }
            if thread::block_on(self.try_lock_tables(locks, &catalog, query.text()))?? {
                return Ok(true);
            }
        }
    }

    /// Locks the tables that a statement names. Under REPEATABLE READ or SERIALIZABLE, first takes the transaction's
    /// snapshot.
    pub(crate) async fn lock_named_tables(&mut self, prepared: &PreparedStatement) -> SqlResult<()> {
        // A plan also lists tables that the statement reaches only indirectly. Leave those out.
        let named_oids = prepared.plan.dependencies();
        let mut tables = prepared.plan.tables.to_vec();
        tables.retain(|(id, _)| named_oids.contains(id));

        let mut catalog = self.snapshot();
        self.take_snapshot_with_catalog(&catalog).await?;
        while !self.try_lock_tables(&tables, &catalog, &prepared.sql).await? {
            catalog = self.snapshot();
        }
        Ok(())
    }

    /// Under REPEATABLE READ or SERIALIZABLE, takes the transaction's snapshot unless it has one, and records `catalog`
    /// as the catalog of that moment.
    pub(crate) async fn take_snapshot_with_catalog(&mut self, catalog: &Arc<CatalogSnapshot>) -> SqlResult<()> {
        if self.take_snapshot_before_lock_wait().await?.is_some() {
            self.transaction.snapshot_catalog = Some(Arc::clone(catalog));
        }
        Ok(())
    }
}

/// Returns whether no other session sees the catalog object with this id: this transaction has created it, or it is a
/// local temporary one.
pub(crate) fn is_created_by_transaction(catalog: &LeasedCatalog, database: u32, id: u32) -> bool {
    !catalog.of(database).has(id)
}
