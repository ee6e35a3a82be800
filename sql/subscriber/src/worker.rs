//! The worker of a subscription: a session that holds the origin, copies new tables, and applies the stream.
//!
//! A commit costs a round of Raft, so the remote transactions that have arrived share a local one. If that fails, they
//! are halved until the failing one is found, and all before it are committed.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use analyzer::ddl::{SubscriptionAction, SubscriptionStatement};
use catalog::{
    Object, SessionRef,
    error::{SqlError, SqlResult, SqlState, sql_error},
    object::properties::Subscription,
    subscription::origin_name,
};
use futures::FutureExt;
use gateway::{cancel::CancelToken, thread};
use kv::Instant;
use replication::{
    Lsn,
    subscription::{
        origin::Origin,
        publisher::Publisher,
        state::{self, Activity, Failure, Report, TablePhase, TableState},
        stream::{RemoteTransaction, Stream, status_update},
    },
};
use session::{ApplyRole, Session};

use super::{LABEL, apply::Applier, error::ApplyError, watchdog::Watchdog};

/// How often a worker stores a changed position, and asks an idle publisher for a keepalive.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a worker reports while its position stays the same.
const IDLE_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest time for which the other tables are followed before a failed first copy is tried again.
const COPY_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a stream must last after a failure, before its silence means that nothing is left to apply.
const RECOVERY_TIME: Duration = Duration::from_secs(3);

/// An error that ends a worker or a table's first copy, with what the worker was doing.
pub(crate) struct WorkerError {
    pub error: SqlError,
    /// The line of CONTEXT; empty if there is none.
    pub context: String,
    /// The commit LSN of the remote transaction that could not be applied; zero for another error.
    pub lsn: Lsn,
}

impl From<SqlError> for WorkerError {
    fn from(error: SqlError) -> Self {
        WorkerError { error, context: String::new(), lsn: Lsn::default() }
    }
}

/// Returns whether an error comes from a connection, a node or a concurrent transaction rather than from the data, so
/// that a new attempt is likely to succeed.
pub(crate) fn is_transient(error: &SqlError) -> bool {
    let state = error.sqlstate;
    (matches!(state.0.get(..2), Some("08" | "40" | "57")) && state != SqlState::PROTOCOL_VIOLATION)
        || [SqlState::OBJECT_IN_USE, SqlState::TOO_MANY_CONNECTIONS].contains(&state)
}

/// Waits for the publisher, unless the session is cancelled or terminated first.
pub(crate) async fn interruptible<T>(cancel: &CancelToken, work: impl Future<Output = SqlResult<T>>) -> SqlResult<T> {
    tokio::select! {
        biased;
        error = cancel.cancelled() => Err(error),
        done = work => done,
    }
}

/// Returns as whom a subscription runs the code of its tables.
pub(crate) fn apply_role(subscription: &Subscription) -> ApplyRole {
    if subscription.run_as_owner { ApplyRole::SubscriptionOwner } else { ApplyRole::TableOwner }
}

pub(crate) struct Worker {
    pub session: Session,
    pub cancel: CancelToken,
    /// The subscription's descriptor. The worker ends when the catalog has another.
    pub object: Object,
    pub parameters: Subscription,
    pub tables: BTreeMap<u32, TableState>,
    pub activity: Activity,
    applier: Applier,
    /// When the worker has last reported, and the position at that time.
    last_report: (Instant, u64),
}

impl Worker {
    pub fn new(session: Session, object: Object) -> Self {
        let parameters = object.subscription().cloned().unwrap_or_default();
        Worker {
            cancel: session.cancel_token(),
            applier: Applier::new(BTreeMap::new(), apply_role(&parameters)),
            parameters,
            object,
            tables: BTreeMap::new(),
            activity: Activity::default(),
            last_report: (session.gateway().config().clock.now(), 0),
            session,
        }
    }

    /// Takes the origin from its `former` holder, and works until an error or the session's termination. Does nothing
    /// if another node gets the origin first.
    pub async fn run(mut self, origin: Origin, former: Option<SessionRef>) {
        let client = self.session.gateway().client().clone();
        let holder = self.session.view().origin_holder();
        let Ok(progress) = origin.change(&client, former, |progress| progress.holder = Some(holder)).await else {
            return;
        };

        self.session.transaction().set_worker_origin(Some(origin.clone()));
        tracing::info!(subscription = self.object.name, "the worker of a subscription has started");
        let result = self.replicate(&origin, Lsn(progress.remote_lsn)).boxed().await;

        self.session.abort();
        self.activity.pid = 0;
        let reported = match result {
            Err(failed) if self.cancel.check_terminated().is_ok() => self.fail(failed, false).boxed().await,
            _ => self.report(|_| {}).await,
        };
        if let Err(error) = reported.and(origin.release(&client, holder).await) {
            tracing::info!(subscription = self.object.name, %error, "the end of a worker was not recorded");
        }

        self.session.transaction().set_worker_origin(None);
        self.session.close().await;
    }

    fn now(&self) -> Instant {
        self.session.gateway().config().clock.now()
    }

    pub async fn connect(&mut self) -> SqlResult<Publisher> {
        let connector = self.session.node().publishers().cloned();
        let connecting = Publisher::connect(connector.as_deref(), &self.parameters.connection, &self.object.name);
        interruptible(&self.cancel, connecting).await
    }

    /// Copies the tables that need it, and follows the stream from `start`. Returns only to try a failed copy again.
    async fn replicate(&mut self, origin: &Origin, start: Lsn) -> Result<(), WorkerError> {
        let txn = self.session.gateway().client().begin().await.map_err(SqlError::from)?;
        let states = state::tables(&txn, self.object.id).await?;
        let earlier = state::report(&txn, self.object.id).await?;
        drop(txn);

        self.tables = states.into_iter().map(|state| (state.table, state)).collect();
        self.activity = Activity { pid: self.session.backend().pid, copied_table: 0, sent_us: 0, ..earlier.activity };
        self.activity.position = start.0;
        let failed_at = earlier.failure.map(|failure| failure.lsn);

        origin.check_timeline(self.session.gateway().client()).await?;
        let mut publisher = self.connect().await?;
        self.report(|report| _ = report.failure.take_if(|failure| failure.is_transient)).await?;

        let began = self.now();
        let has_all = self.copy_tables(&mut publisher).await?;
        let retry_at = (!has_all).then(|| self.now() + COPY_RETRY_PAUSE.max(self.now().since(began)));
        let copied = self.tables.values().filter(|state| !state.awaits_copy());
        let start_lsns = copied.map(|state| (state.table, Lsn(state.copied_lsn))).collect();
        self.applier = Applier::new(start_lsns, apply_role(&self.parameters));

        let slot = self.parameters.slot_name.clone().unwrap_or_default();
        let reply_limit = interruptible(&self.cancel, publisher.reply_limit()).await?;
        let sender_pid = interruptible(&self.cancel, publisher.replace_sender(&slot, self.activity.sender_pid)).await?;
        interruptible(&self.cancel, publisher.start_stream(&slot, start, &self.parameters)).await?;
        self.activity.sender_pid = sender_pid;
        self.report(|_| {}).await?;
        self.apply_stream(&mut publisher, Stream::new(start), Watchdog::new(reply_limit), failed_at, retry_at).await
    }

    /// Applies the stream until `retry_at`, the time to try a failed copy again. `failed_at` is the position of the
    /// transaction at which the last stream has failed, or 0 if it has failed otherwise.
    async fn apply_stream(
        &mut self,
        publisher: &mut Publisher,
        mut stream: Stream,
        mut watchdog: Watchdog,
        failed_at: Option<u64>,
        retry_at: Option<Instant>,
    ) -> Result<(), WorkerError> {
        let began = self.now();
        let mut last_reply = began;
        self.last_report = (last_reply, 0);

        while stream.is_in_transaction() || retry_at.is_none_or(|time| self.now() < time) {
            let received = self.receive(publisher, &mut stream).await;
            let transactions = stream.take();
            let is_silent = received == Ok(false);
            if !is_silent {
                self.activity.sent_us = stream.sent_us;
                self.activity.received_us = self.session.gateway().now_us();
            }

            // The transactions that have arrived before an error are applied, so that the next stream starts at it.
            self.apply(&transactions).await?;
            received?;
            // Each stream begins with a keepalive, also one that is about to fail again.
            let has_recovered =
                failed_at.is_none_or(|lsn| stream.position.0 > lsn && self.now().since(began) > RECOVERY_TIME);
            self.measure_lag(transactions.last(), !is_silent && !stream.is_in_transaction() && has_recovered);

            let now = self.now();
            if watchdog.is_publisher_lost(now, publisher.connection.received_bytes()) {
                let message = "terminating logical replication worker due to timeout";
                return Err(SqlError::new(SqlState::CONNECTION_FAILURE, message).into());
            }

            let has_moved = std::mem::replace(&mut self.activity.position, stream.position.0) != stream.position.0;
            let wants_reply = std::mem::take(&mut stream.wants_reply);
            if wants_reply || has_moved || is_silent || now.since(last_reply) > REPORT_INTERVAL {
                let update = status_update(stream.position, self.session.gateway().now_us(), is_silent);
                interruptible(&self.cancel, publisher.connection.send(update)).await?;
                last_reply = now;
            }
            if is_silent {
                watchdog.expect_reply(now);
            }

            if !self.session.has_open_transaction() {
                self.mark_ready_tables().await?;
                self.session.take_notices();
                self.session.take_parameter_changes();
                self.session.rest();
            }
            if let Err(error) = self.report_progress(retry_at.is_none()).await {
                tracing::info!(subscription = self.object.name, %error, "the progress of a worker was not recorded");
            }
        }
        Ok(())
    }

    /// Waits for messages, and then takes all that have arrived and fit. Returns `false` if none has come for a while.
    async fn receive(&mut self, publisher: &mut Publisher, stream: &mut Stream) -> SqlResult<bool> {
        let pause = self.session.gateway().config().clock.sleep(REPORT_INTERVAL);
        let mut messages = tokio::select! {
            biased;
            messages = interruptible(&self.cancel, publisher.connection.receive()) => messages?,
            () = pause => return Ok(false),
        };

        loop {
            let ended = || sql_error!(CONNECTION_FAILURE, "data stream from publisher has ended");
            messages.ok_or_else(ended)?.into_iter().try_for_each(|message| stream.push(message))?;
            let more = if stream.is_full() { None } else { publisher.connection.receive().now_or_never() };
            let Some(more) = more else { return Ok(true) };
            messages = more?;
        }
    }

    /// Takes the lag from the last applied transaction. If there is none, `is_idle` means that a keepalive has come.
    fn measure_lag(&mut self, applied: Option<&RemoteTransaction>, is_idle: bool) {
        let activity = &mut self.activity;
        let now_us = self.session.gateway().now_us();
        match applied {
            Some(last) => (activity.lag_us, activity.measured_us) = (now_us.saturating_sub(last.commit_us), now_us),
            None if is_idle => (activity.lag_us, activity.measured_us) = (0, now_us),
            None => {}
        }
    }

    /// Applies remote transactions in order, and commits those that are complete.
    async fn apply(&mut self, transactions: &[RemoteTransaction]) -> Result<(), WorkerError> {
        let mut rest = transactions;
        while !rest.is_empty() {
            thread::enter().await?;

            // After a large schema change, the session's snapshot lacks the new tables and columns until they are read.
            let gateway = Arc::clone(self.session.gateway());
            let database = self.session.backend().database.id;
            gateway.database_catalog(database).await?;

            let count = self.group_size(rest);
            let mut groups: Vec<Range<usize>> = Vec::from_iter(std::iter::once(0..count));
            while let Some(group) = groups.pop() {
                let Err(failed) = self.apply_group(&rest[group.clone()]).await else { continue };
                self.session.abort();
                if group.len() == 1 || is_transient(&failed.error) {
                    return Err(self.add_txn_context(failed, &rest[group.start]));
                }
                let middle = group.start + group.len() / 2;
                groups.extend([middle..group.end, group.start..middle]);
            }

            rest = &rest[count..];
        }
        Ok(())
    }

    /// Returns how many of `transactions`, from the first on, may share a local transaction.
    fn group_size(&mut self, transactions: &[RemoteTransaction]) -> usize {
        let shares = |transaction: &&RemoteTransaction| self.applier.may_share_transaction(&self.session, transaction);
        if self.parameters.skip_lsn == 0 { transactions.iter().take_while(shares).count().max(1) } else { 1 }
    }

    /// Applies remote transactions in one local one, and commits it unless the last of them has further parts.
    async fn apply_group(&mut self, group: &[RemoteTransaction]) -> Result<(), ApplyError> {
        let Some(last) = group.last() else { return Ok(()) };
        self.session.begin_statement(LABEL)?;
        self.session.transaction().begin_block()?;

        let skip_lsn = Lsn(self.parameters.skip_lsn);
        if last.commit_lsn != skip_lsn {
            self.applier.apply(&mut self.session, group)?;
        }

        let Some(end_lsn) = last.end_lsn else { return Ok(()) };
        if skip_lsn != Lsn::default() {
            let subscription = &self.object.name;
            let found = last.commit_lsn;
            tracing::warn!(subscription, %skip_lsn, %found, is_skipped = found == skip_lsn, "the LSN to skip is cleared");
            self.alter(SubscriptionAction::Skip(None), false).await?;
        }

        self.commit(end_lsn).await?;
        self.applier.count_committed();
        Ok(())
    }

    /// Names the remote transaction in which an error has occurred.
    fn add_txn_context(&self, failed: ApplyError, transaction: &RemoteTransaction) -> WorkerError {
        let ApplyError { error, change } = failed;
        let RemoteTransaction { xid, commit_lsn, .. } = transaction;
        if is_transient(&error) {
            return error.into();
        }

        let origin = origin_name(self.object.id);
        let change = change.unwrap_or_default();
        let context = format!(
            "processing remote data for replication origin \"{origin}\"{change} in transaction {xid}, finished at {commit_lsn}"
        );
        WorkerError { error, context, lsn: *commit_lsn }
    }

    /// Fails with 57P01, and terminates the session, if the subscription has changed since the worker began.
    pub fn check_current(&self) -> SqlResult<()> {
        let catalog = self.session.gateway().known_database(self.session.backend().database.id);
        if catalog.object(self.object.id).is_none_or(|now| now.version != self.object.version) {
            self.cancel.terminate(SqlError::terminated());
        }
        self.cancel.check()
    }

    /// Commits the open transaction, and with it the origin's new position `end_lsn`, unless that is zero.
    pub async fn commit(&mut self, end_lsn: Lsn) -> SqlResult<()> {
        self.check_current()?;
        self.session.commit_at_origin(end_lsn).await
    }

    /// Alters the worker's own subscription.
    async fn alter(&mut self, action: SubscriptionAction, single: bool) -> SqlResult<()> {
        self.check_current()?;
        let statement = SubscriptionStatement { name: self.object.name.clone(), action };
        self.session.alter_subscription(&statement, single).await
    }

    /// Stores new states of tables in a transaction of their own.
    pub async fn set_states(&mut self, states: &[TableState]) -> SqlResult<()> {
        self.session.transaction().begin_block()?;
        state::update_tables(&self.session.transaction().txn().await?, self.object.id, states).await?;
        self.commit(Lsn::default()).await?;
        self.tables.extend(states.iter().map(|state| (state.table, *state)));
        Ok(())
    }

    /// Marks the tables as ready whose first copy the stream has reached.
    async fn mark_ready_tables(&mut self) -> SqlResult<()> {
        let position = self.activity.position;
        let reached =
            self.tables.values().filter(|table| table.phase() == TablePhase::Copied && table.copied_lsn <= position);
        let ready =
            Vec::from_iter(reached.map(|state| TableState::new(state.table, TablePhase::Ready, state.copied_lsn)));
        if ready.is_empty() { Ok(()) } else { self.set_states(&ready).await }
    }

    /// Reports the position if that is due. With `has_all_tables`, an earlier error that the worker has got past is
    /// cleared.
    async fn report_progress(&mut self, has_all_tables: bool) -> SqlResult<()> {
        let (time, reported) = self.last_report;
        let position = self.activity.position;
        let interval = if reported == position { IDLE_REPORT_INTERVAL } else { REPORT_INTERVAL };
        if self.now().since(time) < interval {
            return Ok(());
        }
        let is_past = move |failure: &mut Failure| has_all_tables && (failure.lsn == 0 || failure.lsn < position);
        self.report(|report| _ = report.failure.take_if(is_past)).await
    }

    /// Stores the worker's activity, and makes another change to the subscription's report.
    pub async fn report(&mut self, change: impl FnOnce(&mut Report)) -> SqlResult<()> {
        let client = self.session.gateway().client().clone();
        let activity = self.activity;
        let missing_rows = self.applier.take_missing_rows();
        if missing_rows > 0 {
            tracing::warn!(
                subscription = self.object.name,
                missing_rows,
                "rows to be updated or deleted were not found"
            );
        }

        self.last_report = (self.now(), activity.position);
        let update = |report: &mut Report| {
            report.activity = activity;
            report.missing_rows += missing_rows;
            change(report);
        };
        state::update_report(&client, self.object.id, update).await
    }

    /// Logs and stores an error, which is that of a first copy if `is_of_copy`. If the subscription asks for that, the
    /// error disables it, and the worker's session is terminated.
    pub async fn fail(&mut self, WorkerError { error, context, lsn }: WorkerError, is_of_copy: bool) -> SqlResult<()> {
        let lines = |parts: [Option<&str>; 2]| {
            Vec::from_iter(parts.into_iter().flatten().filter(|part| !part.is_empty())).join("\n")
        };
        let failure = Failure {
            sqlstate: error.sqlstate.0.to_owned(),
            message: error.message.clone(),
            detail: lines([error.detail.as_deref(), error.hint.as_deref()]),
            context: lines([error.place.as_deref(), Some(&context)]),
            lsn: lsn.0,
            time_us: self.session.gateway().now_us(),
            is_transient: is_transient(&error),
            version: self.object.version,
        };

        let subscription = &self.object.name;
        let Failure { sqlstate, detail, context, .. } = &failure;
        if failure.is_transient {
            tracing::warn!(subscription, sqlstate, error = failure.message, detail, "a subscription is interrupted")
        } else {
            tracing::error!(
                subscription,
                sqlstate,
                error = failure.message,
                detail,
                context,
                "a subscription has failed"
            )
        }

        let disables = self.parameters.disable_on_error && !failure.is_transient;
        self.report(|report| {
            if is_of_copy {
                report.copy_errors += 1;
            } else {
                report.apply_errors += 1;
            }
            report.failure = Some(failure);
        })
        .await?;

        if disables {
            self.alter(SubscriptionAction::Enable(false), true).await?;
            tracing::warn!(subscription = self.object.name, "a subscription has been disabled because of an error");
            self.cancel.terminate(SqlError::terminated());
        }
        Ok(())
    }
}
