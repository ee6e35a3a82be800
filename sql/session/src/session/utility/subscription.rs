//! CREATE, ALTER and DROP SUBSCRIPTION: first what they ask of the publisher, then their local transaction.

use std::{collections::BTreeSet, sync::Arc};

use analyzer::ddl::{SubscriptionAction, SubscriptionStatement};
use catalog::{
    CatalogSnapshot, ObjectDescriptor, SessionRef,
    access::denied,
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail},
    object::properties::Subscription,
    subscription::origin_name,
    types::Datum,
};
use ddl::{PendingDdl, replication::subscription::changed};
use gateway::{
    Gateway,
    liveness::{LivenessRule, is_alive},
};
use proto::wire::SignalRequest;
use replication::{
    Lsn,
    subscription::{
        origin::{self, Origin},
        publisher::Publisher,
        state::{self, Report, TablePhase},
    },
};

use super::command::SchemaStatement;
use crate::session::{Session, SessionView, TransactionAccess, functions::origins, state::RunningStatement};

/// How often DROP SUBSCRIPTION tries to take the origin, which a starting worker may get first.
const MAX_ORIGIN_TAKEOVER_ATTEMPTS: u32 = 20;
/// The `pg_proc.oid` of `pg_stat_reset_subscription_stats`.
const RESET_STATS_FUNCTION_OID: u32 = 6232;

/// Runs CREATE, ALTER or DROP SUBSCRIPTION.
pub(super) async fn run(
    session: &mut Session,
    statement: &SubscriptionStatement,
    single: bool,
) -> SqlResult<RunningStatement> {
    SubscriptionCommand { session, statement, is_autocommit: single }.run().await
}

/// Returns the ids of the local tables that have the names of published ones. Fails with 42P01 or 42809.
fn resolve_local_table_ids(catalog: &CatalogSnapshot, names: &[(String, String)]) -> SqlResult<Vec<u32>> {
    let id = |(schema, name): &(String, String)| {
        catalog.securable_schema(schema)?;
        catalog.securable_relation(&(Some(schema.clone()), name.clone()))?;
        replication::subscription::local_table(catalog, schema, name).map(|table| table.id)
    };
    names.iter().map(id).collect()
}

/// A running statement about a subscription.
struct SubscriptionCommand<'a> {
    session: &'a mut Session,
    statement: &'a SubscriptionStatement,
    /// Whether the statement is alone in its message and outside of a transaction.
    is_autocommit: bool,
}

impl SubscriptionCommand<'_> {
    /// Checks the statement, does its work on the publisher if it has any, and then changes the local catalog.
    async fn run(mut self) -> SqlResult<RunningStatement> {
        let SubscriptionCommand { statement, is_autocommit: single, .. } = self;
        self.session.transaction().check_ddl_allowed(SchemaStatement::Subscription(statement, None)).await?;
        let creates_slot = matches!(
        &statement.action,
        SubscriptionAction::Create { options, .. } if options.create_slot != Some(false)
        );
        if creates_slot {
            let command = "CREATE SUBSCRIPTION ... WITH (create_slot = true)";
            self.session.view().prevent_in_transaction_block(command)?;
        }

        // Compute the subscription as the statement would leave it, from the newest catalog.
        self.session.transaction().rebase_schema_changes();
        let object = match (changed(&self.session.snapshot(), statement), &statement.action) {
            (Err(error), SubscriptionAction::Drop { if_exists: true })
                if error.sqlstate == SqlState::UNDEFINED_OBJECT =>
            {
                self.session.outbox.inform(format!("{}, skipping", error.message));
                return Ok(RunningStatement::new_completed(statement.tag()));
            }
            (object, _) => object?,
        };
        let subscription = object.subscription().cloned().unwrap_or_default();
        self.check_subscription_runtime_state(object.id, &subscription).await?;

        if let (SubscriptionAction::Drop { .. }, Some(slot)) = (&statement.action, &subscription.slot_name) {
            return self.drop_with_slot(object.id, &subscription, slot).await;
        }
        if statement.fetches_tables().is_some() {
            return self.fetch_publisher_tables_and_run(&subscription, creates_slot).await;
        }

        let completed = self.session.run_schema_change(SchemaStatement::Subscription(statement, None), single).await?;
        if matches!(statement.action, SubscriptionAction::Create { .. }) {
            let hint = "To initiate replication, you must manually create the replication slot, enable the subscription, \
                        and refresh the subscription.";
            let message = "subscription was created, but is not connected";
            let warning = SqlError::notice(Severity::Warning, SqlState::WARNING, message);
            self.session.outbox.notices.push(warning.with_hint(hint));
        }
        Ok(completed)
    }

    /// Makes the checks of a statement that the catalog alone cannot make. `subscription` is its result.
    async fn check_subscription_runtime_state(&mut self, id: u32, subscription: &Subscription) -> SqlResult<()> {
        match &self.statement.action {
            SubscriptionAction::Create { .. } | SubscriptionAction::SetConnection(_) => {
                if let Some(connector) = self.session.node.publishers() {
                    connector.check(&subscription.connection)?;
                }
                Ok(())
            }
            SubscriptionAction::Refresh(_) => {
                self.session.view().prevent_in_transaction_block("ALTER SUBSCRIPTION ... REFRESH")
            }
            SubscriptionAction::ChangePublications(..) if self.statement.fetches_tables().is_some() => {
                self.session.view().prevent_in_transaction_block("ALTER SUBSCRIPTION with refresh")
            }
            SubscriptionAction::Drop { .. } if subscription.slot_name.is_some() => {
                self.session.view().prevent_in_transaction_block("DROP SUBSCRIPTION")
            }
            SubscriptionAction::Skip(_) if !self.session.snapshot().is_superuser() => {
                Err(denied("must be superuser to skip transaction"))
            }
            SubscriptionAction::Skip(Some(_)) => {
                // The subscription's replication origin records how far it has applied. Nothing before that can be
                // skipped.
                let client = self.session.gateway.client().clone();
                let Some(origin) = origin::find(&client.begin().await?, &origin_name(id)).await? else { return Ok(()) };
                let skipped = Lsn(subscription.skip_lsn);
                let applied = Lsn(origin.newest_progress(&client).await?.remote_lsn);
                if skipped < applied {
                    let message =
                        format!("skip WAL location (LSN {skipped}) must be greater than origin LSN {applied}");
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    async fn connect_publisher(&mut self, subscription: &Subscription) -> SqlResult<Publisher> {
        let connector = self.session.node.publishers().cloned();
        let guard = self.session.guard();
        let connecting = Publisher::connect(connector.as_deref(), &subscription.connection, &self.statement.name);
        let publisher = guard.run(connecting).await?;

        if let Some(warning) = publisher.connection.plain_text_warning() {
            self.session.outbox.warn(SqlState::WARNING, warning);
        }
        Ok(publisher)
    }

    /// Runs a statement that asks the publisher for its tables, and that may create the subscription's slot.
    async fn fetch_publisher_tables_and_run(
        &mut self,
        subscription: &Subscription,
        creates_slot: bool,
    ) -> SqlResult<RunningStatement> {
        let mut publisher = self.connect_publisher(subscription).await?;
        let guard = self.session.guard();
        let missing = guard.run(publisher.missing_publications(&subscription.publications)).await?;
        if !missing.is_empty() && !matches!(self.statement.action, SubscriptionAction::Refresh(_)) {
            let (noun, verb) = if missing.len() == 1 { ("publication", "does") } else { ("publications", "do") };
            let message = format!("{noun} \"{}\" {verb} not exist on the publisher", missing.join("\", \""));
            self.session.outbox.warn(SqlState::UNDEFINED_OBJECT, message);
        }

        let names = guard.run(publisher.tables(&subscription.publications)).await?;
        let tables = resolve_local_table_ids(&self.session.snapshot(), &names)?;

        let slot = subscription.slot_name.as_deref().filter(|_| creates_slot);
        if let Some(slot) = slot {
            guard.run(publisher.create_slot(slot)).await?;
            self.session.outbox.inform(format!("created replication slot \"{slot}\" on publisher"));
        }

        let result = self
            .session
            .run_schema_change(SchemaStatement::Subscription(self.statement, Some(&tables)), self.is_autocommit)
            .await;

        // Undo the slot after a failure, unless the subscription may have been committed and then needs it.
        if let (Err(error), Some(slot)) = (&result, slot)
            && error.sqlstate != SqlState::TRANSACTION_RESOLUTION_UNKNOWN
            && let Err(error) = guard.run(publisher.drop_slot(slot)).await
        {
            let message = format!("replication slot \"{slot}\" is left on the publisher: {}", error.message);
            self.session.outbox.warn(SqlState::WARNING, message);
        }
        result
    }

    /// Runs DROP SUBSCRIPTION with its slot. The session holds the origin meanwhile, so that no worker uses the slot.
    async fn drop_with_slot(
        &mut self,
        id: u32,
        subscription: &Subscription,
        slot: &str,
    ) -> SqlResult<RunningStatement> {
        let mut publisher = self.connect_publisher(subscription).await.map_err(|error| {
            let cause = error.message.trim_start_matches("could not connect to the publisher: ");
            let message =
                format!("could not connect to publisher when attempting to drop replication slot \"{slot}\": {cause}");
            error.with_message(message).with_hint(
                "Use ALTER SUBSCRIPTION ... DISABLE to disable the subscription, and then use ALTER SUBSCRIPTION ... \
                 SET (slot_name = NONE) to disassociate it from the slot.",
            )
        })?;

        let client = self.session.gateway.client().clone();
        let holder = self.session.view().origin_holder();
        let guard = self.session.guard();
        let origin = origin::find(&client.begin().await?, &origin_name(id)).await?;

        let dropped = async {
            if let Some(origin) = &origin {
                take_over_origin(origin, &client, holder).await?;
            }
            publisher.drop_slot(slot).await
        };
        let result = match guard.run(Box::pin(dropped)).await {
            Ok(()) => {
                self.session.outbox.inform(format!("dropped replication slot \"{slot}\" on publisher"));
                self.session
                    .run_schema_change(SchemaStatement::Subscription(self.statement, None), self.is_autocommit)
                    .await
            }
            Err(error) => Err(error),
        };

        if let Some(origin) = &origin
            && let Err(error) = origin.release(&client, holder).await
        {
            tracing::debug!(%error, "the origin of a subscription was not released");
        }
        result
    }
}

/// Adds a statement's change of the catalog to `pending`, and writes the subscription's other state in the open
/// transaction. `tables` has the ids of the tables that the subscription is to have. Returns the command tag.
pub(crate) async fn apply_subscription_change(
    access: &mut TransactionAccess<'_>,
    pending: &mut PendingDdl,
    statement: &SubscriptionStatement,
    tables: Option<&[u32]>,
) -> SqlResult<&'static str> {
    let mut object: ObjectDescriptor = changed(&pending.catalog, statement)?;
    let txn = access.txn().await?;
    // Beside its catalog entry, a subscription has a replication origin (its progress) and the state of its tables.
    if matches!(statement.action, SubscriptionAction::Drop { .. }) {
        origin::remove(&txn, &origin_name(object.id)).await?;
        state::remove(&txn, object.id).await?;
        pending.drop_object(object.id);
        return Ok(statement.tag());
    }

    if matches!(statement.action, SubscriptionAction::Create { .. }) {
        let catalog = access.snapshot();
        object.id = new_subscription_oid(access.gateway, &catalog).await?;
        origin::create(&txn, &origin_name(object.id)).await?;
        state::create(&txn, object.id).await?;
    }

    if let Some((tables, copies)) = tables.zip(statement.fetches_tables()) {
        let phase = if copies { TablePhase::Waiting } else { TablePhase::Ready };
        state::set_tables(&txn, object.id, tables, phase).await?;
    }
    pending.put_object(Arc::new(object));
    Ok(statement.tag())
}

/// Draws an oid that no subscription of any database has, because origins, states and workers go by the oid alone.
async fn new_subscription_oid(gateway: &Gateway, catalog: &CatalogSnapshot) -> SqlResult<u32> {
    // A restored subscription has no origin, so the origins do not tell which oids are taken.
    let mut taken_oids = BTreeSet::new();
    for database in replication::subscription::databases(&gateway.known_catalog()) {
        let contents = gateway.database_catalog(database.id).await?;
        taken_oids.extend(contents.subscriptions().map(|(object, _)| object.id));
    }

    loop {
        let oid = gateway.new_oids(catalog, 1).await?;
        if !taken_oids.contains(&oid) {
            return Ok(oid);
        }
    }
}

/// Implements `pg_stat_reset_subscription_stats`, for which NULL means all subscriptions.
pub(crate) async fn reset_subscription_statistics(view: &SessionView<'_>, oid: Option<&Datum>) -> SqlResult<()> {
    origins::check_execute_privilege(&view.snapshot(), RESET_STATS_FUNCTION_OID)?;
    let oid = oid.and_then(Datum::as_i64);
    if oid == Some(0) {
        sql_bail!(INVALID_PARAMETER_VALUE, "invalid subscription OID 0");
    }

    let mut ids = Vec::new();
    for database in replication::subscription::databases(&view.catalog.current()) {
        ids.extend(view.catalog.load(database.id).await?.subscriptions().map(|(object, _)| object.id));
    }
    ids.retain(|id| oid.is_none_or(|oid| oid == i64::from(*id)));
    let client = view.gateway.client().clone();
    let reset_us = view.gateway.now_us();

    for id in ids {
        let reset = |report: &mut Report| {
            report.apply_errors = 0;
            report.copy_errors = 0;
            report.missing_rows = 0;
            report.reset_us = reset_us;
        };
        state::update_report(&client, id, reset).await?;
    }
    Ok(())
}

/// Ends the session that holds an origin, and makes `holder` hold it.
async fn take_over_origin(origin: &Origin, client: &kv::Client, holder: SessionRef) -> SqlResult<()> {
    let mut attempts_left = MAX_ORIGIN_TAKEOVER_ATTEMPTS;
    loop {
        let former = origin.newest_progress(client).await?.holder;
        if let Some(former) = former.filter(|former| *former != holder)
            && is_alive(client, former, LivenessRule::LeaseExpiry).await?
        {
            client.signal(SignalRequest { pid: former.pid, terminate: true, ..SignalRequest::default() }).await?;
        }

        // The change fails if a restarted worker has taken the origin meanwhile. That worker is then ended too.
        match origin.change(client, former, |progress| progress.holder = Some(holder)).await {
            Err(error) if error.sqlstate == SqlState::OBJECT_IN_USE && attempts_left > 0 => attempts_left -= 1,
            result => return result.map(drop),
        }
    }
}
