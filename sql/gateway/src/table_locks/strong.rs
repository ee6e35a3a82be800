//! Acquires and releases strong table locks, that is, all modes stronger than ROW EXCLUSIVE. DDL and LOCK TABLE take
//! them.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::Arc,
};

use bytes::Bytes;
use catalog::{
    error::{Severity, SqlError, SqlResult, SqlState},
    store::prepared::{PREPARED_PID, PreparedRecord},
    table_locks::{
        Mode, Modes,
        record::{self, Holder, SessionId},
    },
};
use futures::{
    FutureExt,
    future::{BoxFuture, Either, join, join_all, join3, select},
};
use kv::{
    DetachedRows, Instant, RowLockMode, Txn,
    deadlock::Deadlock,
    waits::{self, WaitEvent},
};
use proto::{
    Timestamp,
    wire::{CallBackRequest, GatewayResponse, HandBackRequest, TableUse},
};

use super::{FIRST_LOOK, FIRST_PAUSE, LOOK, MAX_PAUSE, SchemaFence, TableLockRequest, TableLocks, commit_holders};

/// Guard for an acquisition in progress. Dropping it before the lock is granted undoes the acquisition.
struct AcquireGuard<'a> {
    locks: &'a Arc<TableLocks>,
    table: u32,
    acquired: bool,
}

impl Drop for AcquireGuard<'_> {
    fn drop(&mut self) {
        if !self.acquired {
            self.locks.release_in_background([self.table], None);
        }
    }
}

/// The result of asking all gateways once to acknowledge a table lock.
struct AckRoundResult {
    /// Whether every gateway that may be alive has acknowledged.
    all_acknowledged: bool,
    /// Whether one that has not acknowledged has not answered either.
    has_silent_gateway: bool,
    /// The start timestamps of the transactions that still hold conflicting locks on the table.
    in_the_way: Vec<Timestamp>,
}

/// How an attempt to take a lock has ended.
enum AttemptOutcome {
    Granted,
    /// The lock cannot be granted without waiting, and the request is NOWAIT.
    Unavailable,
    Deadlock(Box<Deadlock>),
}

/// How many times a lock request moves to the end of the queue to break a deadlock with one transaction, before it
/// fails with 40P01. The older of the two transactions gets one more try, so that the younger one fails first.
const MAX_YIELDS: usize = 2;
/// How long a lock request waits before queueing again, after it has left the queue to break a deadlock.
const YIELD_PAUSE: std::time::Duration = std::time::Duration::from_millis(20);
/// How long a node must have been silent before the client is told that its lock waits for it.
const SILENCE_NOTICE_AFTER: std::time::Duration = std::time::Duration::from_secs(2);

impl TableLocks {
    /// Takes a strong (DDL) table lock for the transaction `txn`. Returns `false` if a NOWAIT request would have to
    /// wait. Fails with 40P01 on a deadlock and 55P03 at the lock timeout.
    ///
    /// `fence` tracks the tables that the session uses. `entering` is a new transaction for updating the table's stored
    /// list of lock holders.
    pub fn take<'a>(
        self: &'a Arc<Self>,
        (txn, mut entering): (&'a Txn, Txn),
        fence: &'a SchemaFence,
        (table, mode): (u32, Mode),
        request: &'a TableLockRequest,
    ) -> BoxFuture<'a, SqlResult<bool>> {
        Box::pin(async move {
            self.left().await;
            {
                let state = self.state.lock();
                if state.modes(table).cover(mode) {
                    return Ok(true);
                }
                state.check_room_for_lock()?;
            }

            let until = request.deadline(&*self.config.clock);
            let place = txn.lock_place();
            let mut yields: BTreeMap<Timestamp, usize> = BTreeMap::new();
            loop {
                let deadlock = match self.try_acquire(txn, entering, fence, table, mode, (request, until)).await? {
                    AttemptOutcome::Granted => return Ok(true),
                    AttemptOutcome::Unavailable => return Ok(false),
                    AttemptOutcome::Deadlock(deadlock) => deadlock,
                };

                let count = yields.entry(deadlock.victim).or_default();
                *count += 1;
                let max_yields = MAX_YIELDS + usize::from(txn.start_ts() < deadlock.victim);
                if deadlock.soft_wait().is_none() || *count > max_yields {
                    return Err(kv::Error::Deadlock(deadlock).into());
                }

                self.left().await;
                txn.restore_locks(place).await;
                self.config.clock.sleep(YIELD_PAUSE).await;
                entering = self.config.client.begin().await?;
            }
        })
    }

    /// Makes one attempt to take a table lock: waits in the table's queue, adds the session to the stored list of
    /// holders, and waits until all gateways acknowledge the lock. If the lock is not granted, the last two steps are
    /// undone.
    async fn try_acquire(
        self: &Arc<Self>,
        txn: &Txn,
        entering: Txn,
        fence: &SchemaFence,
        table: u32,
        mode: Mode,
        (request, until): (&TableLockRequest, Option<Instant>),
    ) -> SqlResult<AttemptOutcome> {
        let lapses = self.catalog.lapses();
        let row_mode = if mode == Mode::Share { RowLockMode::Share } else { RowLockMode::Update };

        let mut acquire_guard = AcquireGuard { locks: self, table, acquired: false };
        let (queued, early) = join(
            txn.lock_rows(&[record::queue_key(self.relation(table))], &request.row_lock(row_mode)),
            self.read_holders_in(entering, table),
        )
        .await;
        // The list of lock holders was read while queueing. If it was empty, save a second read. That is safe, because
        // writing the list fails with a conflict if it has changed since.
        let early = early.ok().filter(|(_, holders)| holders.is_empty());
        match queued {
            Ok(_) => {}
            Err(kv::Error::RowLocked { .. }) if !request.wait => return Ok(AttemptOutcome::Unavailable),
            Err(error) => return Err(error.into()),
        }

        let modes = self.modes(table).with(mode);
        let me = Holder { session: self.session_id, change_seq: self.state.lock().next_change_seq(), modes };
        if !self.add_holder(table, early, me, mode, request, until).await? {
            return Ok(AttemptOutcome::Unavailable);
        }
        match self.announce_lock(txn, table, me, mode, request, until).await? {
            AttemptOutcome::Granted => {}
            other => return Ok(other),
        }

        let relation = u64::from(self.relation(table));
        let conflicts = |used: &TableUse| used.table == relation && Modes::from_bits(used.modes as u8).exclude(mode);
        let prepared = self.prepared();
        let until = if request.wait { until } else { Some(self.config.clock.now()) };
        match prepared.wait_for_holders(&conflicts, until).await {
            Err(error) if !request.wait && error.sqlstate == SqlState::LOCK_NOT_AVAILABLE => {
                return Ok(AttemptOutcome::Unavailable);
            }
            waited => waited?,
        }

        fence.hold(table, mode);
        self.state.lock().held_locks.push((table, mode));
        acquire_guard.acquired = true;

        self.catalog.resolve_doubt().await;
        // The lock is valid only if this gateway's catalog lease has not expired during the attempt. If the lease
        // expires later, `SchemaFence` aborts the transaction.
        if self.catalog.lapses() == lapses && !self.catalog.has_expired() {
            Ok(AttemptOutcome::Granted)
        } else {
            Err(SqlError::serialization("The gateway's catalog lease ran out."))
        }
    }

    /// Adds the session to a table's stored list of lock holders once no live holder conflicts with `mode`. `early` is
    /// an earlier read of that list, for the first attempt.
    async fn add_holder(
        &self,
        table: u32,
        mut early: Option<(Txn, Vec<Holder>)>,
        me: Holder,
        mode: Mode,
        request: &TableLockRequest,
        until: Option<Instant>,
    ) -> SqlResult<bool> {
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        loop {
            let (txn, mut holders) = match early.take() {
                Some(read) => read,
                None => self.read_holders(table).await?,
            };

            let conflicting =
                holders.iter().filter(|other| other.session != self.session_id && other.modes.exclude(mode));
            let conflicting: Vec<Holder> = conflicting.copied().collect();
            let dead = self.dead_holders(&conflicting).await?;
            if dead.len() < conflicting.len() {
                if !request.wait {
                    return Ok(false);
                }
                self.back_off(&mut backoff, until).await?;
                continue;
            }

            holders.retain(|other| other.session != self.session_id && !dead.contains(other));
            holders.push(me);
            if commit_holders(txn, self.relation(table), &holders).await? {
                self.clean_up_dead_holders(table, dead).await?;
                return Ok(true);
            }
        }
    }

    async fn back_off(&self, backoff: &mut kv::Backoff, until: Option<Instant>) -> SqlResult<()> {
        if until.is_some_and(|until| self.config.clock.now() >= until) {
            return Err(kv::Error::LockTimeout.into());
        }
        let _wait = waits::begin_lock(WaitEvent::Relation, &Default::default(), Timestamp::ZERO);
        self.config.clock.sleep(backoff.next_pause()).await;
        Ok(())
    }

    /// Returns the lock holders whose sessions have ended, and so can no longer commit.
    pub(super) async fn dead_holders(&self, holders: &[Holder]) -> SqlResult<Vec<Holder>> {
        let mut dead = Vec::new();
        if holders.is_empty() {
            return Ok(dead);
        }

        let gateways = self.config.client.gateways().await?;
        let mut alive: Option<Vec<u64>> = None;
        for holder in holders {
            let SessionId { gateway, pid } = holder.session;
            let is_alive = match gateways.iter().find(|(_, candidate)| candidate.gateway_id == gateway) {
                _ if pid == PREPARED_PID => {
                    let prepared = self.prepared();
                    !prepared.live(&|record: &PreparedRecord| record.start_ts == gateway).await?.is_empty()
                }
                Some((_, response)) => response.sessions.iter().any(|session| session.pid == pid),
                None => {
                    if alive.is_none() {
                        alive = Some(self.config.pd.live_gateways().await?);
                    }
                    alive.iter().flatten().any(|live| *live == gateway || *live == 0)
                }
            };
            if !is_alive {
                dead.push(*holder);
            }
        }

        Ok(dead)
    }

    /// Cleans up after lock holders whose sessions died. Publishes any schema change that they committed, and then
    /// tells all gateways that their locks are released.
    async fn clean_up_dead_holders(&self, table: u32, dead: Vec<Holder>) -> SqlResult<()> {
        if dead.is_empty() {
            return Ok(());
        }
        self.read_holders(table).await?;
        for holder in dead {
            self.broadcast_modes(table, Holder { modes: Modes::default(), ..holder });
        }
        Ok(())
    }

    /// Announces the table lock to all gateways, repeatedly, until every live one has acknowledged it.
    async fn announce_lock(
        &self,
        txn: &Txn,
        table: u32,
        me: Holder,
        mode: Mode,
        request: &TableLockRequest,
        until: Option<Instant>,
    ) -> SqlResult<AttemptOutcome> {
        let clock = &self.config.clock;
        let mut acknowledged = BTreeSet::new();
        let mut poll_interval = FIRST_LOOK;
        let mut in_the_way = Vec::new();
        let mut all_answered_at = clock.now();
        let mut has_explained = false;

        loop {
            let began = clock.now();
            let call_back = self.request_acks(table, me, Modes::of([mode]), poll_interval, &mut acknowledged);
            let round = match self.await_ack_round(call_back, txn, table, &in_the_way, request, until).await {
                Ok(round) => round?,
                Err(kv::Error::Deadlock(deadlock)) => return Ok(AttemptOutcome::Deadlock(deadlock)),
                Err(error) => return Err(error.into()),
            };

            if !round.has_silent_gateway {
                all_answered_at = clock.now();
            } else if !has_explained && clock.now().since(all_answered_at) >= SILENCE_NOTICE_AFTER {
                self.explain_silence(table);
                has_explained = true;
            }

            if round.all_acknowledged {
                return Ok(AttemptOutcome::Granted);
            }
            if !request.wait {
                return Ok(AttemptOutcome::Unavailable);
            }

            if round.in_the_way.is_empty() && clock.now().since(began) < MAX_PAUSE {
                // Some gateway has not answered, so pause and ask again. It cannot be ignored until its lease expires.
                waits::during(WaitEvent::Lease, clock.sleep(MAX_PAUSE)).await;
            }
            poll_interval = LOOK;
            in_the_way = round.in_the_way;
        }
    }

    /// Tells the log and the client that the lock on `table` waits for a node that does not answer.
    fn explain_silence(&self, table: u32) {
        tracing::info!(table, pid = self.session_id.pid, "a table lock waits for the lease of a silent node");
        if let Some(backend) = self.backend.as_ref().and_then(std::sync::Weak::upgrade) {
            let message = "the table lock had to wait for a node that does not answer";
            let detail = "Such a node may use the table until its lease ends, which takes up to 10 s.";
            backend.notice(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message).with_detail(detail));
        }
    }

    /// Waits for `round`, one round of asking all nodes to acknowledge the table lock. Fails early at the lock timeout,
    /// or if `txn` deadlocks with `in_the_way`, the transactions that hold conflicting locks.
    async fn await_ack_round(
        &self,
        round: impl Future<Output = SqlResult<AckRoundResult>>,
        txn: &Txn,
        table: u32,
        in_the_way: &[Timestamp],
        request: &TableLockRequest,
        until: Option<Instant>,
    ) -> Result<SqlResult<AckRoundResult>, kv::Error> {
        let clock = &self.config.clock;
        let key = record::queue_key(self.relation(table));
        let _wait = waits::begin_lock(WaitEvent::Relation, &key, in_the_way.first().copied().unwrap_or_default());
        let deadlock = async {
            if in_the_way.is_empty() {
                std::future::pending().await
            } else {
                txn.wait_behind(&key, in_the_way, &request.label).await
            }
        };
        let timeout = async {
            match until {
                Some(until) => clock.sleep(until.since(clock.now())).await,
                None => std::future::pending().await,
            }
        };

        let deadlock = pin!(deadlock);
        let timeout = pin!(timeout);
        match select(pin!(round), select(deadlock, timeout)).await {
            Either::Left((round, _)) => Ok(round),
            Either::Right((Either::Left((error, _)), _)) => Err(error),
            Either::Right((Either::Right(_), _)) => Err(kv::Error::LockTimeout),
        }
    }

    /// Raises the barrier of `me` on all gateways. Those acknowledge that have no lock in conflict with `awaited`.
    async fn request_acks(
        &self,
        table: u32,
        me: Holder,
        awaited: Modes,
        poll_interval: std::time::Duration,
        acknowledged: &mut BTreeSet<u64>,
    ) -> SqlResult<AckRoundResult> {
        let request = CallBackRequest {
            table: self.relation(table).into(),
            gateway_id: self.session_id.gateway,
            pid: self.session_id.pid,
            modes: me.modes.bits().into(),
            change_seq: me.change_seq,
            wait_ms: poll_interval.as_millis() as u64,
        };

        let local_answer = async {
            let uses = self.catalog.called_back(self.relation(table), me, poll_interval).await;
            GatewayResponse { gateway_id: self.session_id.gateway, uses, ..GatewayResponse::default() }
        };
        let live = self.config.pd.live_gateways();
        let (answers, live, local_answer) = join3(self.config.client.call_back(request), live, local_answer).await;

        let mut in_the_way = Vec::new();
        let mut answered = BTreeSet::new();
        let remote_answers = answers?.into_iter().filter(|answer| answer.gateway_id != self.session_id.gateway);
        for answer in remote_answers.chain([local_answer]) {
            let conflicts = |used: &&TableUse| Modes::from_bits(used.modes as u8).exclude_any(awaited);
            let conflicting: Vec<&TableUse> = answer.uses.iter().filter(conflicts).collect();
            answered.insert(answer.gateway_id);
            if conflicting.is_empty() {
                acknowledged.insert(answer.gateway_id);
            }
            in_the_way.extend(
                conflicting.iter().filter(|used| used.transaction != 0).map(|used| Timestamp(used.transaction)),
            );
        }

        let missing = Vec::from_iter(live?.into_iter().filter(|gateway| !acknowledged.contains(gateway)));
        let has_silent_gateway = missing.iter().any(|gateway| !answered.contains(gateway));
        Ok(AckRoundResult { all_acknowledged: missing.is_empty(), has_silent_gateway, in_the_way })
    }

    /// Makes a prepared transaction a holder of `table` beside its session, which has the same `modes` until this returns.
    pub(crate) async fn take_over(&self, table: u32, modes: Modes) -> SqlResult<()> {
        let me = Holder { session: self.session_id, change_seq: self.state.lock().next_change_seq(), modes };
        loop {
            let (txn, mut holders) = self.read_holders(table).await?;
            holders.retain(|other| other.session != me.session);
            holders.push(me);
            if commit_holders(txn, self.relation(table), &holders).await? {
                break;
            }
        }

        let mut acknowledged = BTreeSet::new();
        let no_wait = std::time::Duration::ZERO;
        while !self.request_acks(table, me, Modes::default(), no_wait, &mut acknowledged).await?.all_acknowledged {
            self.config.clock.sleep(MAX_PAUSE).await;
        }
        Ok(())
    }

    /// Releases the locks of an ended prepared transaction on `tables`, which any node may have taken over.
    pub(crate) async fn release_for_good(self: &Arc<Self>, tables: Vec<u32>) {
        // The releases must count as later than all changes by the other node.
        self.state.lock().change_seq = u64::from(u32::MAX);
        self.release_in_background(tables, None);
        self.left().await;
    }

    /// Detaches from `txn` the row locks that serve as its table locks' wait queues. They then outlast the commit, and
    /// keep waiters blocked until [`TableLocks::end`]. Returns `None` if there are no table locks.
    pub fn detach(&self, txn: &Txn) -> Option<DetachedRows> {
        let held_locks = &self.state.lock().held_locks;
        let queues: Vec<Bytes> = held_locks.iter().map(|(table, _)| record::queue_key(self.relation(*table))).collect();
        if queues.is_empty() {
            return None;
        }
        Some(txn.detach_rows(&queues))
    }

    /// Releases all table locks of an ended transaction in the background. Then releases `queues`, the row locks on
    /// which other sessions wait for those tables.
    pub fn end(self: &Arc<Self>, queues: Option<DetachedRows>) {
        self.release_in_background(self.split_off_locks(0), queues);
    }

    /// Releases the table locks after a schema change was committed and published. The commit has already removed the
    /// stored lock records, so this only notifies the nodes and wakes the waiting sessions.
    pub fn end_published(&self, queues: Option<DetachedRows>) {
        for table in self.split_off_locks(0) {
            let change_seq = self.state.lock().next_change_seq();
            self.downgrade_barrier(table, Holder { session: self.session_id, change_seq, modes: Modes::default() });
        }
        drop(queues);
    }

    /// Releases the table locks taken since a savepoint, in the background. `place` is the number of locks to keep.
    pub fn end_since(self: &Arc<Self>, place: usize) {
        self.release_in_background(self.split_off_locks(place), None);
    }

    /// Truncates the session's list of table locks to its first `place` entries. Returns the tables of the removed
    /// ones.
    fn split_off_locks(&self, place: usize) -> BTreeSet<u32> {
        let mut state = self.state.lock();
        let place = place.min(state.held_locks.len());
        state.held_locks.split_off(place).into_iter().map(|(table, _)| table).collect()
    }

    /// Makes all later releases and requests wait for `event`.
    pub fn defer_releases(&self, event: BoxFuture<'static, ()>) {
        let mut state = self.state.lock();
        let previous_task = futures::future::OptionFuture::from(state.release_task.take());
        state.release_task = Some(previous_task.then(|_| event).boxed().shared());
    }

    /// Waits until the background task that releases this session's table locks has finished.
    pub async fn left(&self) {
        let leaving = self.state.lock().release_task.clone();
        if let Some(leaving) = leaving {
            leaving.await;
        }
    }

    /// Releases or downgrades the locks on `tables` in the background, so that the stored lists of holders show only
    /// the modes that the session still holds.
    fn release_in_background(self: &Arc<Self>, tables: impl IntoIterator<Item = u32>, queues: Option<DetachedRows>) {
        let tables: Vec<u32> = tables.into_iter().collect();
        if tables.is_empty() {
            return;
        }

        let mut state = self.state.lock();
        let previous_task = state.release_task.take();
        let this = Arc::clone(self);
        let mut downgrades = Vec::with_capacity(tables.len());
        for table in tables {
            let change_seq = state.next_change_seq();
            downgrades.push((table, Holder { session: self.session_id, change_seq, modes: state.modes(table) }));
        }

        let release = async move {
            if let Some(previous_task) = previous_task {
                previous_task.await;
            }
            join_all(downgrades.into_iter().map(|(table, holder)| this.release_to_modes(table, holder))).await;
            drop(queues);
        };

        let release = release.boxed().shared();
        state.release_task = Some(release.clone());
        self.config.spawn.spawn(release.boxed());
    }

    /// Releases or downgrades the session's lock on a table to the modes in `holder`. Updates the stored list of lock
    /// holders, retrying until that succeeds, and then notifies all nodes.
    async fn release_to_modes(self: &Arc<Self>, table: u32, holder: Holder) {
        let mut backoff = kv::Backoff::new(FIRST_PAUSE, MAX_PAUSE);
        loop {
            match self.try_update_holder(table, holder).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => tracing::debug!(table, %error, "a table lock is not given back yet"),
            }
            self.config.clock.sleep(backoff.next_pause()).await;
        }

        self.downgrade_barrier(table, holder);
    }

    fn downgrade_barrier(&self, table: u32, holder: Holder) {
        self.catalog.barriers().set(self.relation(table), holder);
        self.broadcast_modes(table, holder);
    }

    async fn try_update_holder(&self, table: u32, holder: Holder) -> SqlResult<bool> {
        let (txn, mut holders) = self.read_holders(table).await?;

        let old_count = holders.len();
        holders.retain(|candidate| candidate.session != self.session_id);
        if holders.len() == old_count {
            return Ok(true);
        }

        if !holder.modes.is_empty() {
            holders.push(holder);
        }
        commit_holders(txn, self.relation(table), &holders).await
    }

    /// Sends a holder's new lock modes to the other gateways, in the background. A gateway that misses this finds out
    /// by polling the stored holder list.
    fn broadcast_modes(&self, table: u32, holder: Holder) {
        let client = self.config.client.clone();
        let SessionId { gateway, pid } = holder.session;
        let modes = holder.modes.bits().into();
        let table = u64::from(self.relation(table));
        let broadcast = async move {
            let message = HandBackRequest { table, gateway_id: gateway, pid, modes, change_seq: holder.change_seq };
            if let Err(error) = client.hand_back(message).await {
                tracing::debug!(table, %error, "gateways were not told of a table lock's end");
            }
        };
        self.config.spawn.spawn(broadcast.boxed());
    }
}
