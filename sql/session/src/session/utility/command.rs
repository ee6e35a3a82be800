//! Runs schema changes: their privileges, locks, retries, and what they add to the transaction.

use std::sync::Arc;

use analyzer::ddl::{Ddl, RoleStatement, SubscriptionStatement, access::AccessChange};
use catalog::{
    CatalogSnapshot,
    access::{Class, Securable},
    error::{SqlError, SqlResult},
    planted::Planted,
    snapshot::placement::CONSTRAINTS,
    table_locks::Mode,
    types::FormatSettings,
};
use ddl::{
    PendingDdl,
    access::{authorize, owner, policy, role},
    comment,
    constraint::{DdlTransaction, foreign_key},
    drop::Request,
    locks,
    object::{self, domain, script_extension, sequence, stored_type::AlterStoredType},
    partition,
    replication::publication,
    table::{alter_table, materialized, placement, rewrite::LateLock, truncate},
};
use futures::{FutureExt, future::BoxFuture};
use table::write::Isolation;

use super::{
    access::apply_access_control_change,
    catalog_memory::{CatalogSize, check_shared_records},
    subscription::apply_subscription_change,
};
use crate::session::{
    Session, TransactionAccess,
    functions::{
        large_objects::{check_no_large_object_dependencies, comment_on_large_object},
        xid,
    },
    host::evaluator::SessionEvaluator,
    settings::definitions::needs_superuser,
    state::{FirstSnapshot, Mark, RunningStatement, Undo},
    transaction::tables_in_use::check_no_other_temporary_relations,
};

/// A statement that changes the schema.
#[derive(Clone, Copy)]
pub enum SchemaStatement<'a> {
    /// DDL for tables, indexes or sequences, and the statement text to show for its table locks.
    Ddl(&'a Ddl, &'a str),
    /// DDL for views, types, functions and the like: the statement's text and its command tag.
    Define(&'a str, &'static str),
    Domain(&'a analyzer::ddl::object::AlterDomain),
    Role(&'a RoleStatement),
    Materialized(&'a materialized::Change<'a>),
    Database(&'a analyzer::ddl::DatabaseStatement),
    Access(&'a AccessChange),
    Publication(&'a analyzer::ddl::PublicationStatement),
    EventTrigger(&'a analyzer::ddl::EventTriggerStatement),
    /// A statement about a subscription, with the ids of the local tables that its publications include, if it has
    /// asked the publisher for them.
    Subscription(&'a analyzer::ddl::SubscriptionStatement, Option<&'a [u32]>),
    /// A change for an extension that is not built in.
    Extension(script_extension::Change<'a>),
    /// A DROP of entities that are already resolved and authorized.
    Drop(&'a Request),
}

impl SchemaStatement<'_> {
    /// Fails with 42501 unless the user may change what the statement names.
    fn authorize(self, catalog: &CatalogSnapshot) -> SqlResult<()> {
        use ddl::table::materialized::Change;
        match self {
            _ if catalog.is_superuser() => Ok(()),
            Self::Ddl(statement, _) => authorize::statement(catalog, statement),
            Self::Domain(alter) => {
                let securable = domain::find(catalog, alter).and_then(|domain| Securable::object(domain));
                securable.map_or(Ok(()), |securable| catalog.check_owner(&securable))
            }
            Self::Materialized(Change::Close { name, query: Some(_), .. }) => {
                authorize::owner(catalog, Class::Table, name)
            }
            Self::Materialized(Change::Open { name, .. }) => {
                catalog.relation(name).map_or(Ok(()), |view| catalog.check_maintain(&Securable::table(view)))
            }
            // The first step of REFRESH has checked the privilege.
            Self::Materialized(Change::Close { .. } | Change::Restore(_)) => Ok(()),
            Self::Database(statement) => authorize::database(catalog, statement),
            // These statements check privileges themselves, as they resolve each object.
            Self::Define(..) | Self::Role(_) | Self::Access(_) | Self::Drop(_) => Ok(()),
            Self::Publication(_) | Self::EventTrigger(_) | Self::Subscription(..) | Self::Extension(_) => Ok(()),
        }
    }

    /// Returns the ids of the relations that the statement locks, with their modes.
    pub(super) fn locks(self, catalog: &CatalogSnapshot, session: &pg::SessionSnapshot) -> Vec<(u32, Mode)> {
        match self {
            Self::Ddl(statement, _) => locks::of(statement, catalog),
            Self::Domain(alter) => domain::locks(alter, catalog),
            Self::Materialized(change) => materialized::locks(change, catalog),
            Self::Access(AccessChange::Policy(statement)) => policy::locks(catalog, statement, session),
            Self::Publication(statement) => publication::locks(statement, catalog),
            Self::Drop(request) => locks::of_drop(request, catalog),
            Self::Define(sql, tag) if tag.starts_with("DROP") => {
                Request::read(catalog, sql).map(|request| locks::of_drop(&request, catalog)).unwrap_or_default()
            }
            Self::Define(sql, _) => locks::of_definition(sql, catalog, session),
            Self::Extension(_)
            | Self::Access(_)
            | Self::EventTrigger(_)
            | Self::Subscription(..)
            | Self::Role(_)
            | Self::Database(_) => Vec::new(),
        }
    }
}

/// Maximum retries of a schema change after a conflict with another one.
pub(crate) const MAX_DDL_RETRIES: u32 = 50;

/// Updates what is derived from the objects that a DDL statement has changed since the catalog `before`.
pub(crate) async fn update_dependent_objects(
    gateway: &gateway::Gateway,
    before: &CatalogSnapshot,
    pending: &mut PendingDdl,
) -> SqlResult<()> {
    // Each `settle` adds to `pending` what the statement's changes imply for one kind of dependent object.
    owner::settle(before, pending)?;
    ddl::table::row_type::settle(before, pending)?;
    foreign_key::settle(before, pending)?;
    ddl::partition::partition_constraint::settle(gateway, before, pending).await?;
    ddl::table::create_table::check_temporary_names(before, pending)?;
    comment::settle(before, pending);
    ddl::table::statistics::settle(before, pending)?;
    publication::settle(before, pending)?;
    ddl::temporary::settle(gateway, before, pending).await?;
    object::extension_members::settle(before, pending);
    // Column statistics are stored by storage id, so they must follow a table that has got new storage.
    let moves = ddl::table::statistics::storage_moves(before, pending);
    table::statistics::column::copy(gateway.client(), &moves).await
}

/// Places the storage that `statement` has made since `before`, and notes the existing rows that must move.
async fn place_rows(
    gateway: &Arc<gateway::Gateway>,
    statement: SchemaStatement<'_>,
    single: bool,
    before: &CatalogSnapshot,
    pending: &mut PendingDdl,
) -> SqlResult<()> {
    if let SchemaStatement::Role(RoleStatement::SystemSetting { name, .. }) = statement {
        pending.moves.is_of_cluster |= name == CONSTRAINTS;
    }
    pending.moves.is_single = single;
    let is_named = matches!(statement, SchemaStatement::Ddl(ddl, _) if placement::names_constraints(ddl));
    placement::note_moves(gateway, before, pending, is_named).await?;

    placement::place_new_storage(gateway, before, pending).await
}

impl Session {
    /// Runs a schema change. `single` means that it is its own transaction: it is then committed here, and retried
    /// after a conflict.
    pub(crate) async fn run_schema_change(
        &mut self,
        statement: SchemaStatement<'_>,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let mark = self.mark(Undo::Retry);
        let mut retries = 0;
        loop {
            let result = match self.run_ddl_uncommitted(statement, single).await {
                Ok(tag) if single => self.commit().await.map(|()| tag),
                other => other,
            };
            let result = result.map_err(|cause| self.statement.final_commit.error_for(&self.gateway, cause));
            self.statement.final_commit.clear();

            match result {
                Ok(tag) => return Ok(RunningStatement::new_completed(tag)),
                Err(error) if single && self.statement.may_retry(&error) && retries < MAX_DDL_RETRIES => {
                    retries += 1;
                    self.roll_back_and_back_off(&mark).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Rolls back a schema change that has had a conflict, and pauses so that this node can learn of the other change.
    /// An immediate retry would conflict again.
    pub(crate) async fn roll_back_and_back_off(&mut self, mark: &Mark) -> SqlResult<()> {
        self.gateway.count_retry();
        self.roll_back_for_retry(mark);
        self.guard().sleep(std::time::Duration::from_millis(10)).await
    }

    /// Runs DDL in the open transaction without committing, and returns its command tag. Repeats it if another
    /// transaction has changed the same objects meanwhile. `single` means that it is its own transaction.
    pub(crate) async fn run_ddl_uncommitted(
        &mut self,
        statement: SchemaStatement<'_>,
        single: bool,
    ) -> SqlResult<&'static str> {
        // An attempt with an effect that no rollback undoes must not be repeated. Earlier statements' effects do not
        // count, so the flag is set aside meanwhile.
        let mark = self.mark(Undo::Retry);
        let had_effect = std::mem::take(&mut self.statement.has_lasting_effect);

        let mut attempts = 1;
        let result = loop {
            match self.unless_unavailable(|session| session.try_run_ddl(statement, single).boxed()).await.transpose() {
                Some(result) => break result,
                None if attempts < MAX_DDL_RETRIES && !self.statement.has_lasting_effect => attempts += 1,
                None => break Err(SqlError::serialization("Other sessions changed the same objects.")),
            }
            self.discard_notices_since(&mark);
        };

        self.statement.has_lasting_effect |= had_effect;
        result
    }

    /// Makes one attempt to run a schema change, and returns its command tag. Returns `None` if another transaction has
    /// changed the same objects or privileges meanwhile; the caller must then retry.
    async fn try_run_ddl(&mut self, statement: SchemaStatement<'_>, single: bool) -> SqlResult<Option<&'static str>> {
        gateway::thread::enter().await?;
        // Take the table locks. An online table rewrite gets back `late_lock`, the exclusive lock to take near its end.
        let late_lock = if single {
            self.transaction().begin_online_schema_change(statement).await?
        } else {
            self.transaction().begin_schema_change(statement).await?;
            None
        };

        // Others may have committed DDL during the lock wait, so move this transaction's changes onto the newest
        // catalog.
        let txn = self.ensure_open_transaction()?.txn.clone();
        self.transaction().rebase_schema_changes();
        let base = self.state.name_resolution.committed_catalog(self.catalog.of(self.backend.database.id));
        let keeps_snapshot = matches!(
            self.state.transaction.isolation(&self.state.settings)?,
            Isolation::RepeatableRead | Isolation::Serializable
        ) && self.ensure_open_transaction()?.first_snapshot != FirstSnapshot::AtFirstRead;
        let settings = self.view().timed_settings();
        let locks_late = late_lock.is_some();
        let snapshot = txn.as_ref().filter(|_| keeps_snapshot).and_then(|txn| txn.read_ts_taken());
        let transaction =
            DdlTransaction { snapshot, txn, late_lock, ..self.transaction().new_ddl_context(&settings, single) };

        // The statement works on a copy of the transaction's schema changes, so that a failure leaves them as they
        // were.
        let open = self.ensure_open_transaction()?;
        let mut pending = open.pending.as_deref().cloned().unwrap_or_else(|| PendingDdl::new(&base));
        pending.rebase(&base);
        // The statement may create a temporary object, so the search path must include the temporary schema.
        let may_create = true;
        let searched = self.view().search_path_and_role(&pending.catalog, may_create);
        Arc::make_mut(&mut pending.catalog).search(searched);
        pending.session_snapshot = Arc::new(self.view().session_snapshot());
        let before = Arc::clone(&pending.catalog);
        let size_before = CatalogSize::of(&before);
        statement.authorize(&before)?;
        if let SchemaStatement::Ddl(ddl, _) = statement {
            check_no_other_temporary_relations(ddl, &before, &self.backend.sequences)?;
        }

        // Refuse ALTER TABLE up front if the table has deferred constraint checks pending. Otherwise a table rewrite
        // could fail with the wrong error, on duplicates that a deferred constraint temporarily allows.
        if let SchemaStatement::Ddl(ddl @ Ddl::AlterTable(_), _) = statement {
            self.check_tables_not_in_use(Some(ddl), &before, &pending, "ALTER TABLE").boxed().await?;
        }

        let applied = self.apply_schema_change(&mut pending, statement, transaction).boxed().await;
        let applied = match applied {
            Ok(tag) => pending.draw_part_oids(&self.gateway, &before).boxed().await.map(|()| tag),
            Err(error) => Err(error),
        };
        let checked = applied.and_then(|tag| {
            ddl::table::typed_table::check_types(&before, &pending)?;
            object::check_changed(&before, &pending)?;
            check_shared_records(&before, &pending)?;
            self.check_catalog_memory(size_before, &pending, tag)?;
            Ok(tag)
        });
        // A failed statement may already have registered a changed type, so restore the old type definitions.
        if checked.is_err() && !pending.changes.put_objects.is_empty() {
            catalog::user_types::learn(&before);
        }
        let tag = checked?;

        update_dependent_objects(&self.gateway, &before, &mut pending).boxed().await?;
        self.pause_or_warn_of_pause(statement, &before, &mut pending).boxed().await?;
        pending.draw_part_oids(&self.gateway, &before).boxed().await?;
        placement::check(&self.gateway, &before, &pending).boxed().await?;
        let ddl = if let SchemaStatement::Ddl(ddl, _) = statement { Some(ddl) } else { None };
        self.check_tables_not_in_use(ddl, &before, &pending, tag).boxed().await?;

        let fence = Arc::clone(&self.state.transaction.fence);
        let is_locked = |id: u32| !locks_late && fence.held(id).cover(Mode::AccessExclusive);
        ddl::references::record(&base, &before, &mut pending, is_locked)?;

        // If another transaction has changed the same objects meanwhile, or those that the new definitions name, this
        // attempt worked on stale definitions.
        if !self.transaction().lock_referenced_relations(&pending, tag).boxed().await?
            || !self.transaction().lock_catalog_records(&pending, tag).boxed().await?
        {
            self.transaction().discard_schema_changes(pending, &before)?;
            return Ok(None);
        }

        let guard = self.view().guard();
        guard.run(place_rows(&self.gateway, statement, single, &before, &mut pending).boxed()).await?;

        self.audit_schema_change(&before, &pending);
        self.transaction().set_pending_schema_changes(pending)?;
        if let Some(Ddl::Truncate(truncate)) = ddl {
            self.transaction().record_truncate(&before, truncate).boxed().await?;
        }

        // DDL in a transaction block gives its transaction an id, which other sessions see in their snapshots.
        if self.state.transaction.in_block() && self.ensure_open_transaction()?.txn.is_some() {
            xid::assign_xid(&self.gateway, &self.backend).boxed().await?;
        }

        if locks_late {
            // The ACCESS EXCLUSIVE lock was postponed to the end of an online table rewrite. Take it now, in case no
            // rewrite was needed.
            self.transaction().lock_changed_tables(&statement).await?;
        }
        Ok(Some(tag))
    }

    /// Runs a DDL statement, adding its changes to the uncommitted schema changes `pending`. Returns the command tag.
    pub(crate) async fn apply_schema_change(
        &mut self,
        pending: &mut PendingDdl,
        statement: SchemaStatement<'_>,
        transaction: DdlTransaction<'_>,
    ) -> SqlResult<&'static str> {
        let gateway = Arc::clone(&self.gateway);
        let session_snapshot = Arc::clone(&pending.session_snapshot);
        let (tag, notices) = match statement {
            SchemaStatement::Ddl(statement, _) => {
                let mut early_notices = Vec::new();
                let applied = self.apply_relation_ddl(transaction, pending, statement, &mut early_notices).await;
                self.outbox.notices.extend(early_notices);
                (statement.tag(), applied?)
            }
            SchemaStatement::Drop(request) => {
                ("DROP", ddl::drop::run(&gateway, pending, request.clone(), &transaction).await?)
            }
            SchemaStatement::Define(sql, tag) if tag.starts_with("DROP") => {
                let request = Request::read(&pending.catalog, sql)?;
                (tag, ddl::drop::run(&gateway, pending, request, &transaction).await?)
            }
            SchemaStatement::Define(sql, tag @ "ALTER TYPE") if let Some(alter) = AlterStoredType::of(sql) => {
                // Change the type's definition first, and then (`follow`) the tables that store values of it.
                let before = Arc::clone(&pending.catalog);
                self.apply_object_ddl(pending, sql, tag).await?;
                let evaluator = SessionEvaluator::for_table_change(self);
                let before_scan = |table: u32| evaluator.fire_triggers_before_ddl_scan(table);
                let transaction = &DdlTransaction { evaluator: &evaluator, before_scan: &before_scan, ..transaction };
                let scope = partition::DdlScope { gateway: &gateway, transaction, session_snapshot: &session_snapshot };
                return alter.follow(scope, pending, &before).await.map(|()| tag);
            }
            SchemaStatement::Define(sql, tag @ "COMMENT")
                if let Some((name, text)) = object::large_object_comment(sql) =>
            {
                return comment_on_large_object(&mut self.transaction(), &name, &text).await.map(|()| tag);
            }
            SchemaStatement::Define(sql, tag) => return self.apply_object_ddl(pending, sql, tag).await.map(|()| tag),
            SchemaStatement::Access(change) => {
                return apply_access_control_change(&mut self.transaction(), pending, change).await;
            }
            SchemaStatement::Publication(statement) => {
                (statement.tag(), publication::run(&gateway, pending, statement).await?)
            }
            SchemaStatement::EventTrigger(statement) => {
                return ddl::object::event_trigger::run(&gateway, pending, statement).await;
            }
            SchemaStatement::Extension(change) => {
                return script_extension::run(&gateway, pending, change).await.map(|()| "ALTER EXTENSION");
            }
            SchemaStatement::Subscription(statement, tables) => {
                return apply_subscription_change(&mut self.transaction(), pending, statement, tables).await;
            }
            SchemaStatement::Role(statement) => {
                apply_role_statement(&mut self.transaction(), pending, statement).await?
            }
            SchemaStatement::Database(statement) => {
                ("DATABASE", self.apply_database_statement(pending, statement).await?)
            }
            SchemaStatement::Materialized(change) => {
                ("MATERIALIZED VIEW", materialized::run(&gateway, pending, change, &session_snapshot).await?)
            }
            SchemaStatement::Domain(alter) => {
                let transaction =
                    &DdlTransaction { evaluator: &SessionEvaluator::for_table_change(self), ..transaction };
                let scope = partition::DdlScope { gateway: &gateway, transaction, session_snapshot: &session_snapshot };
                ("ALTER DOMAIN", Vec::from_iter(domain::alter(scope, pending, alter).await?))
            }
        };
        self.outbox.notices.extend(notices);
        Ok(tag)
    }

    /// Runs DDL for views, types, functions and the like, adding its catalog changes to `pending`.
    async fn apply_object_ddl(&mut self, pending: &mut PendingDdl, sql: &str, tag: &str) -> SqlResult<()> {
        let parsed = self.resolve_set_from_current(object::parse_statement(sql)?)?;
        let check_bodies = self.state.settings.show("check_function_bodies").is_ok_and(|value| value == "on");
        if matches!(tag.split_once(' '), Some((_, "FUNCTION" | "PROCEDURE" | "ROUTINE"))) {
            self.settings_editor().check_routine_settings(&parsed, check_bodies && tag.starts_with("CREATE"))?;
        }

        let searched = pending.catalog.searched();
        let schemas = searched.with_builtins(searched.schemas().map(str::to_owned).collect());
        let session_snapshot = pg::SessionSnapshot { schemas, check_bodies, ..self.view().session_snapshot() };
        let schema = self.view().temporary_schema();
        let count_temporary =
            |pending: &PendingDdl| pending.changes.put_objects.iter().filter(|object| object.schema == schema).count();
        let earlier_temporary = count_temporary(pending);
        self.outbox.notices.extend(object::run(&self.gateway, pending, &parsed, &session_snapshot).await?);

        // A temporary view or type would hide its namesakes from the code of other roles, as a table would.
        let temporary = count_temporary(pending);
        if temporary > earlier_temporary {
            self.state.settings.check_not_security_restricted("create temporary table")?;
        }
        // The session drops its temporary objects when it ends.
        self.state.name_resolution.has_temporary |= temporary > 0;
        Ok(())
    }

    /// Runs DDL for tables, indexes or sequences. Returns the notices, except for those that it adds to
    /// `early_notices`, which the client gets even if the statement fails.
    async fn apply_relation_ddl(
        &mut self,
        transaction: DdlTransaction<'_>,
        pending: &mut PendingDdl,
        statement: &Ddl,
        early_notices: &mut Vec<SqlError>,
    ) -> SqlResult<Vec<SqlError>> {
        let schema = match statement {
            Ddl::CreateTable(create) => Some(ddl::table::create_table::target_schema(&pending.catalog, create)?),
            Ddl::CreateSequence(create) => Some(pending.catalog.creation_schema(&create.name, create.temporary)?),
            _ => None,
        };
        if schema.is_some_and(|schema| schema == self.view().temporary_schema()) {
            self.state.settings.check_not_security_restricted("create temporary table")?;
            self.state.name_resolution.has_temporary = true;
        }

        let gateway = &Arc::clone(&self.gateway);
        let session_snapshot = Arc::clone(&pending.session_snapshot);
        let counters = Arc::clone(&self.state.transaction.cumulative.counters);
        // An index's functions run as the table's owner, who must not gain the privileges of the session's user.
        let evaluator = match statement {
            Ddl::CreateIndex(create) if let Ok(table) = pending.catalog.relation(&create.table) => {
                SessionEvaluator::for_new_index(self, table)
            }
            _ => SessionEvaluator::for_table_change(self),
        };
        let before_scan = |table: u32| evaluator.fire_triggers_before_ddl_scan(table);
        let transaction = &DdlTransaction { evaluator: &evaluator, before_scan: &before_scan, ..transaction };
        let scope = partition::DdlScope { gateway, transaction, session_snapshot: &session_snapshot };

        match statement {
            Ddl::CreateTable(create) => Box::pin(partition::create(scope, pending, create, early_notices)).await,
            Ddl::CreateSequence(create) => sequence::create(gateway, pending, create).await.map(Vec::from_iter),
            Ddl::AlterSequence(alter) => sequence::alter(gateway, pending, alter).await.map(Vec::from_iter),
            Ddl::CreateIndex(create) => {
                Box::pin(ddl::partition::partition_index::create(scope, pending, create)).await.map(Vec::from_iter)
            }
            Ddl::AlterTable(alter) => Box::pin(alter_table::run(scope, pending, alter)).await,
            Ddl::Truncate(statement) => {
                let before = Arc::clone(&pending.catalog);
                let notices = truncate::truncate(gateway, pending, statement).await?;
                // A table with new storage has been emptied. Report that to the cumulative statistics.
                for table in &pending.changes.put {
                    if before.by_id(table.id).is_some_and(|old| old.storage_id != table.storage_id) {
                        counters.truncated(table.id);
                    }
                }
                Ok(notices)
            }
            Ddl::RebuildKeys(name) => Box::pin(ddl::table::rewrite::rebuild_keys(gateway, pending, name, transaction))
                .await
                .map(|()| Vec::new()),
        }
    }

    /// Changes a subscription in the catalog, for its own worker. Asks the publisher for nothing. With `single` the
    /// change is committed, and otherwise it joins the open transaction.
    ///
    /// The future is boxed, because the caller's crate would otherwise compile all of DDL once more.
    pub fn alter_subscription<'a>(
        &'a mut self,
        statement: &'a SubscriptionStatement,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<()>> {
        async move { self.run_schema_change(SchemaStatement::Subscription(statement, None), single).await.map(drop) }
            .boxed()
    }
}

impl TransactionAccess<'_> {
    /// Takes the table locks that a schema change needs.
    async fn lock_changed_tables(&mut self, statement: &SchemaStatement<'_>) -> SqlResult<()> {
        let label = match *statement {
            SchemaStatement::Ddl(_, sql) => sql,
            SchemaStatement::Domain(_) => "ALTER DOMAIN",
            SchemaStatement::Materialized(_) => "a materialized view",
            SchemaStatement::Access(AccessChange::Policy(_)) => "a policy",
            SchemaStatement::Publication(statement) => statement.tag(),
            SchemaStatement::Drop(_) => "DROP",
            SchemaStatement::Define(sql, tag) if tag.starts_with("DROP") => sql,
            SchemaStatement::Define(_, tag) if !self.gateway.plant().has(Planted::TriggerWithoutLock) => tag,
            SchemaStatement::Define(..)
            | SchemaStatement::Access(_)
            | SchemaStatement::EventTrigger(_)
            | SchemaStatement::Extension(_)
            | SchemaStatement::Subscription(..)
            | SchemaStatement::Role(_)
            | SchemaStatement::Database(_) => return Ok(()),
        };

        let check_bodies = self.settings.show("check_function_bodies").is_ok_and(|value| value == "on");
        let session_snapshot = pg::SessionSnapshot { check_bodies, ..self.view().session_snapshot() };
        self.lock_tables_until_stable(label, |catalog| statement.locks(catalog, &session_snapshot)).await
    }

    /// Checks that the session may run a schema change, and takes its locks.
    pub(crate) async fn begin_schema_change(&mut self, statement: SchemaStatement<'_>) -> SqlResult<()> {
        self.check_ddl_allowed(statement).await?;
        self.lock_changed_tables(&statement).await
    }

    /// Authorizes a schema change outside of a transaction block, and takes its table locks. For an online table
    /// rewrite, returns the ACCESS EXCLUSIVE lock without taking it; the rewrite takes it near its end.
    async fn begin_online_schema_change(&mut self, statement: SchemaStatement<'_>) -> SqlResult<Option<LateLock>> {
        self.check_ddl_allowed(statement).await?;
        if let SchemaStatement::Ddl(ddl, sql) = statement {
            // `locks::online` names the table if it can be rewritten while writes go on. That needs only a weak lock at
            // first. Ask again once it is held, because the table may have changed during the wait.
            self.lock_tables_until_stable("ALTER TABLE", |catalog| locks::of_online(ddl, catalog)).await?;
            if locks::online(ddl, &self.snapshot()).is_some() {
                let tables = Arc::clone(&self.transaction.tables);
                let fence = Arc::clone(&self.transaction.fence);
                let txn = self.kv_txn_for_locks().await?;
                return Ok(Some(LateLock { tables, fence, txn, ask: self.settings.table_lock_request(sql) }));
            }
        }

        self.lock_changed_tables(&statement).await?;
        Ok(None)
    }

    /// Fails with 25006 in a read-only transaction, and with 42501 if the user lacks the privileges.
    pub(crate) async fn check_ddl_allowed(&mut self, statement: SchemaStatement<'_>) -> SqlResult<()> {
        // Wait for a valid catalog lease, without which this node's catalog may be stale.
        self.catalog.held().await?;

        let command = match statement {
            SchemaStatement::Ddl(ddl, _) => ddl.tag(),
            SchemaStatement::Define(_, tag) => tag,
            SchemaStatement::Publication(statement) => statement.tag(),
            SchemaStatement::EventTrigger(statement) => statement.tag(),
            SchemaStatement::Subscription(statement, _) => statement.tag(),
            _ => "a schema change",
        };

        // As in PostgreSQL, ALTER SYSTEM is no write. So it can undo its own `default_transaction_read_only`.
        let is_alter_system = matches!(
            statement,
            SchemaStatement::Role(
                analyzer::ddl::RoleStatement::SystemSetting { .. } | analyzer::ddl::RoleStatement::ResetSystemSettings
            )
        );
        if is_alter_system {
            self.check_not_past_or_standby(command)?;
        } else if matches!(statement, SchemaStatement::Ddl(ddl, _) if ddl.may_add_data()) {
            // The room that the size limit leaves is granted to the open transaction.
            self.get_or_begin_transaction()?;
            self.admit_growth(command, false)?;
        } else {
            self.admit_write(command, false)?;
        }

        statement.authorize(&self.snapshot())
    }

    /// Returns the context of a schema change that reads only committed rows, and evaluates expressions without the
    /// session. `single` means that the statement is its own transaction.
    pub(crate) fn new_ddl_context<'a>(&self, settings: &'a FormatSettings, single: bool) -> DdlTransaction<'a> {
        DdlTransaction {
            evaluator: settings,
            single,
            snapshot: None,
            txn: None,
            settings: settings.clone(),
            lock_timeout: self.settings.parsed.lock_timeout,
            guard: self.guard(),
            backend: Arc::clone(self.backend),
            late_lock: None,
            final_commit: self.statement.final_commit.clone(),
            before_scan: &|_: u32| Ok(()),
        }
    }

    /// Discards a statement's schema changes, and deletes the rows and index entries that it has bulk-loaded.
    pub(crate) fn discard_schema_changes(
        &mut self,
        mut pending: PendingDdl,
        before: &CatalogSnapshot,
    ) -> SqlResult<()> {
        // What earlier statements of the transaction have loaded must stay.
        if let Some(earlier) = &self.get_or_begin_transaction()?.pending {
            pending.unpublished.retain(|id| !earlier.unpublished.contains(id));
            pending.unpublished_indexes.retain(|id| !earlier.unpublished_indexes.contains(id));
        }

        // The statement may have registered changed types, so restore the old type definitions.
        if !pending.changes.put_objects.is_empty() {
            catalog::user_types::learn(before);
        }

        self.gateway.collect(pending.unpublished);
        self.gateway.collect_indexes(pending.unpublished_indexes);
        Ok(())
    }

    /// Makes a statement's schema changes the transaction's pending changes.
    pub(crate) fn set_pending_schema_changes(&mut self, mut pending: PendingDdl) -> SqlResult<()> {
        // Invalidate the session's resolved names, and let it see the types that the statement has defined.
        self.name_resolution.schema_changes += 1;
        catalog::user_types::learn(&pending.catalog);

        // The statement may have bulk-loaded rows or index entries.
        pending.loaded_ts = Arc::default();

        let open = self.get_or_begin_transaction()?;
        // An empty `pending` must still replace earlier schema changes, because this statement may have undone them.
        if open.pending.is_some() || !pending.changes.is_empty() {
            open.pending = Some(Arc::new(pending));
        }
        Ok(())
    }
}

/// Runs a statement about roles, adding its changes to `pending`. Returns the command tag and the notices.
async fn apply_role_statement(
    access: &mut TransactionAccess<'_>,
    pending: &mut PendingDdl,
    statement: &analyzer::ddl::RoleStatement,
) -> SqlResult<(&'static str, Vec<SqlError>)> {
    let hashes_by_md5 = access.settings.show("password_encryption")? == "md5";
    let warns_of_md5 = access.settings.show("md5_password_warnings").is_ok_and(|value| value == "on");
    let self_grant = access.settings.show("createrole_self_grant")?;
    let settings = role::RoleSettings { format: &access.settings.format, hashes_by_md5, warns_of_md5, self_grant };

    let tag_and_notices = role::run(access.gateway, pending, statement, settings, needs_superuser).await?;
    if let analyzer::ddl::RoleStatement::Drop { roles, .. } = statement {
        check_no_large_object_dependencies(access, roles).await?;
    }
    Ok(tag_and_notices)
}
