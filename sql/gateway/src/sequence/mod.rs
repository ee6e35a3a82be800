//! `nextval`, `currval`, `lastval` and `setval` at run time.
//!
//! ```text
//!   nextval ──► Sequences (a session: currval, lastval) ──► with CACHE: Pools (a node) ──► the sequence's leader
//! ```
//!
//! Without CACHE a node keeps no values. Each call asks the leader ([`kv::sequence`]), so values are issued in request
//! order across all nodes, and `setval` takes effect at once. Cached values are lost when the node stops.
//!
//! A statement that knows how many values it needs draws them in one request. Any other statement guesses once it has
//! called `nextval` many times. Both give unused values back at their end.
//!
//! `nextval` and `setval` lock the sequence in ROW EXCLUSIVE mode until their transaction ends. The gateway grants that
//! mode locally, without a message to another node.

mod speculation;

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, FenceOutcome, SchemaFence,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    sequence::Sequence,
    shared_map::SharedMap,
    store::sequence::{self as store, Draw},
    table_locks::Mode,
    types::Datum,
};
use futures::future::join_all;
use lru::LruCache;
use parking_lot::Mutex;

pub use self::speculation::SpeculativeDraws;

use crate::table_locks::{TableLockRequest, TableLocks, WeakLockRequest};

/// Maximum number of sequences for which one node keeps reserved values. The least recently used one loses its values.
const MAX_POOLS: NonZeroUsize = NonZeroUsize::new(10_000).expect("not zero");
/// Maximum number of values in one reservation. They are held in memory.
const MAX_RESERVED: u64 = 100_000;

/// Controls the prefetching of sequence values, which begins after `AHEAD.start` calls of `nextval` in a statement.
/// Each batch is as large as the number of calls so far, up to `AHEAD.end`.
const AHEAD: std::ops::Range<u64> = 32..1024;
/// In a large statement, a batch is at least the number of calls so far divided by this. That bounds the gap which
/// stays if another session draws before the unused values are given back.
const AHEAD_DIVISOR: u64 = 16;

/// Values of one sequence that this node has reserved.
#[derive(Default)]
struct Pool {
    values: Mutex<VecDeque<i64>>,
    demand: AtomicU64,
    /// Held during a draw, which serves all sessions that wait.
    draw_lock: tokio::sync::Mutex<()>,
}

/// Subtracts a request from the pool's `demand` count when the request completes or is cancelled.
struct DemandGuard<'a>(&'a Pool, u64);

impl Drop for DemandGuard<'_> {
    fn drop(&mut self) {
        self.0.demand.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl Pool {
    fn take(&self, into: &mut Vec<i64>, count: usize) -> bool {
        let mut values = self.values.lock();
        let taken_count = values.len().min(count - into.len());
        into.extend(values.drain(..taken_count));
        into.len() == count
    }
}

/// The sequence values that a node has reserved.
pub struct Pools {
    client: kv::Client,
    /// The pool of reserved values of each sequence. The key includes the sequence's version, so that values reserved
    /// before an ALTER SEQUENCE are not used after it.
    pools: Mutex<LruCache<(u64, u64), Arc<Pool>>>,
}

impl Pools {
    /// Creates an empty set of pools.
    pub fn new(client: kv::Client) -> Self {
        Pools { client, pools: Mutex::new(LruCache::new(MAX_POOLS)) }
    }

    /// Removes the pools that have no values and that no session is using.
    pub fn evict_empty(&self) {
        let is_obsolete =
            |(_, pool): &(&(u64, u64), &Arc<Pool>)| Arc::strong_count(pool) == 1 && pool.values.lock().is_empty();
        let mut pools = self.pools.lock();
        for key in Vec::from_iter(pools.iter().filter(is_obsolete).map(|(key, _)| *key)) {
            pools.pop(&key);
        }
        catalog::aging_cache::shrink_to_fit(&mut pools);
    }

    fn pool(&self, sequence: &Sequence) -> Arc<Pool> {
        let mut pools = self.pools.lock();
        Arc::clone(pools.get_or_insert((sequence.value_id, sequence.version), Arc::default))
    }

    /// Returns `count` values, for a statement that needs at least `expected_count` from now on.
    async fn take(&self, database: u32, sequence: &Sequence, count: usize, expected_count: u64) -> SqlResult<Vec<i64>> {
        let mut values = Vec::with_capacity(count);

        // Waiting for another session's request would cost a second round trip.
        if sequence.options.cache == 1 {
            while values.len() < count {
                values.extend(
                    store::draw(&self.client, database, sequence, (count - values.len()) as u64).await?.block.values(),
                );
            }
            return Ok(values);
        }

        let pool = self.pool(sequence);
        pool.demand.fetch_add(count as u64, Ordering::Relaxed);
        let _demand_guard = DemandGuard(&pool, count as u64);
        while !pool.take(&mut values, count) {
            let _draw_guard = pool.draw_lock.lock().await;
            if pool.take(&mut values, count) {
                break;
            }

            let reserve_count = pool.demand.load(Ordering::Relaxed).max(count as u64) - values.len() as u64;
            let reserve_count = reserve_count.max(expected_count).next_multiple_of(sequence.options.cache as u64);
            let block = store::draw(&self.client, database, sequence, reserve_count.min(MAX_RESERVED)).await?.block;
            pool.values.lock().extend(block.values());
        }
        Ok(values)
    }

    async fn set(&self, database: u32, sequence: &Sequence, value: i64, called: bool) -> SqlResult<()> {
        let pool = self.pool(sequence);
        let _draw_guard = pool.draw_lock.lock().await;
        store::set_value(&self.client, database, sequence, value, called).await?;
        pool.values.lock().clear();
        Ok(())
    }
}

/// A session's sequence state.
pub struct Sequences {
    pools: Arc<Pools>,
    /// The oid of the session's database.
    database: u32,
    /// The name of the session's temporary schema, which need not exist.
    temporary_schema: String,
    session_values: Mutex<SessionValues>,
    /// Whether the running statement is in a read-only transaction.
    read_only: AtomicBool,
    /// See [`Sequences::expect_calls`].
    expected_calls: AtomicU64,
    lock_owner: Mutex<Option<LockOwner>>,
    lock_timeout: Mutex<Option<Duration>>,
}

/// The open transaction of a session, which owns the locks on the sequences that the session uses.
#[derive(Clone)]
pub struct LockOwner {
    /// The transaction at whose end the locks are released.
    pub txn: kv::Txn,
    /// Records the locks that the session holds, so that DDL waits for them.
    pub fence: Arc<SchemaFence>,
    /// The gateway's table locks, where the session waits if DDL has locked a sequence.
    pub tables: Arc<TableLocks>,
}

/// What `currval` and `lastval` return in a session. A copy costs O(1).
#[derive(Clone, Default)]
pub struct CurrentValues {
    /// The `currval` of each sequence, by its id.
    pub values: SharedMap<u32, i64>,
    /// The id of the sequence of the last `nextval`.
    pub last_sequence_id: Option<u32>,
}

#[derive(Default)]
struct SessionValues {
    current: CurrentValues,
    /// The sequence values that the running statement has reserved in advance, by sequence id.
    prefetched: BTreeMap<u32, (Sequence, Draw, VecDeque<i64>)>,
    /// While a statement speculates: the values that it has used without drawing them.
    predictions: Option<Vec<speculation::SpeculativeDraw>>,
    /// The history of each sequence, by its id.
    draw_histories: BTreeMap<u32, speculation::DrawHistory>,
}

impl SessionValues {
    /// Takes up to `count` of the values that the statement has reserved.
    fn take_prefetched(&mut self, sequence: &Sequence, count: usize) -> Vec<i64> {
        self.prefetched_values(sequence)
            .map(|ahead| ahead.drain(..count.min(ahead.len())).collect())
            .unwrap_or_default()
    }

    fn prefetched_values(&mut self, sequence: &Sequence) -> Option<&mut VecDeque<i64>> {
        let (cached_sequence, _, values) = self.prefetched.get_mut(&sequence.id)?;
        let is_current = cached_sequence.value_id == sequence.value_id && cached_sequence.options == sequence.options;
        is_current.then_some(values)
    }
}

impl Sequences {
    /// Creates the sequence state of a new session.
    pub fn new(pools: Arc<Pools>, database: u32, temporary_schema: String) -> Self {
        Sequences {
            pools,
            database,
            temporary_schema,
            session_values: Mutex::default(),
            read_only: AtomicBool::default(),
            expected_calls: AtomicU64::default(),
            lock_owner: Mutex::default(),
            lock_timeout: Mutex::default(),
        }
    }

    /// Sets the transaction that owns the sequence locks; `None` when it ends.
    pub fn set_lock_owner(&self, owner: Option<LockOwner>) {
        *self.lock_owner.lock() = owner;
    }

    /// Sets `lock_timeout` for the statements from now on.
    pub fn set_lock_timeout(&self, timeout: Option<Duration>) {
        *self.lock_timeout.lock() = timeout;
    }

    /// Returns whether `sequence` is a temporary one of another session.
    pub fn is_other_temporary(&self, sequence: &Sequence) -> bool {
        sequence.schema.starts_with(TEMPORARY) && sequence.schema != self.temporary_schema
    }

    /// Fails with 0A000 for a temporary sequence of another session. `action` is the message's verb, as in "alter".
    pub fn check_not_other_temporary(&self, sequence: &Sequence, action: &str) -> SqlResult<()> {
        if self.is_other_temporary(sequence) {
            sql_bail!(FEATURE_NOT_SUPPORTED, "cannot {action} temporary tables of other sessions");
        }
        Ok(())
    }

    /// Locks a sequence in `mode`, one of the modes of queries and DML, and returns its current definition. Fails with
    /// 40P01 on a deadlock, 55P03 at the lock timeout, 42P01 if the sequence was dropped, and 0A000 if it is a
    /// temporary one of another session.
    async fn lock(&self, sequence: &Sequence, mode: Mode) -> SqlResult<Sequence> {
        self.check_not_other_temporary(sequence, "access")?;

        loop {
            let LockOwner { txn, fence, tables } = {
                let owner = self.lock_owner.lock();
                let Some(owner) = owner.as_ref() else { return Ok(Arc::clone(sequence)) };
                if owner.fence.enter(&[(sequence.id, mode)], 0, || 0) == FenceOutcome::Yes
                    && let Some(catalog) = owner.tables.catalog()
                {
                    return match catalog.sequence(sequence.id) {
                        Some(newest) if newest.version > sequence.version => Ok(Arc::clone(newest)),
                        None if sequence.published => Err(SqlError::undefined_table(&sequence.name)),
                        _ => Ok(Arc::clone(sequence)),
                    };
                }
                owner.clone()
            };

            if tables.catalog().is_none() {
                Box::pin(tables.load_catalog()).await?;
                continue;
            }

            let timeout = *self.lock_timeout.lock();
            let lock_request =
                TableLockRequest { wait: true, timeout, label: Bytes::from(format!("sequence {}", sequence.name)) };
            let request = WeakLockRequest { table: sequence.id, mode, held: fence.held(sequence.id) };

            fence.wants(Some((sequence.id, mode)));
            let waited = Box::pin(tables.wait(&txn, request, &lock_request)).await;
            fence.wants(None);
            waited?;
        }
    }

    /// Records whether the transaction is read-only, in which case `nextval` and `setval` fail for permanent sequences.
    pub fn set_read_only(&self, read_only: bool) {
        self.read_only.store(read_only, Ordering::Relaxed);
    }

    /// Fails with 25006 for a change of a permanent sequence in a read-only transaction.
    fn check_writable(&self, sequence: &Sequence, function: &str) -> SqlResult<()> {
        let is_refused = self.read_only.load(Ordering::Relaxed) && !sequence.schema.starts_with(TEMPORARY);
        if is_refused { Err(SqlError::read_only(function)) } else { Ok(()) }
    }

    /// Calls `nextval` `count` times. Fails with 2200H at the sequence's limit, and 42P01 if it was dropped.
    pub async fn next(&self, sequence: &Sequence, count: usize) -> SqlResult<Vec<i64>> {
        self.check_writable(sequence, "nextval()")?;
        let sequence = &self.lock(sequence, Mode::RowExclusive).await?;
        self.next_values(sequence, count).await
    }

    /// Draws `count` values for the running statement, unless it has some left or may not draw again.
    async fn prefetch(&self, sequence: &Sequence, count: u64) -> SqlResult<()> {
        let may_draw = {
            let mut values = self.session_values.lock();
            let is_speculating = values.predictions.is_some();
            values.prefetched_values(sequence).is_none_or(|ahead| ahead.is_empty() && !is_speculating)
        };

        if may_draw && sequence.options.cache == 1 {
            let draw = Box::pin(store::draw(&self.pools.client, self.database, sequence, count)).await?;
            let batch = (Arc::clone(sequence), draw, draw.block.values().collect());
            self.session_values.lock().prefetched.insert(sequence.id, batch);
        }
        Ok(())
    }

    /// Calls `nextval` for each entry of `rows`, in their order, and asks all sequences in one round trip. Fails as
    /// [`Sequences::next`] does; the other sequences may have advanced then.
    pub async fn next_for_rows(&self, rows: &[Vec<Sequence>]) -> SqlResult<Vec<Vec<Datum>>> {
        let mut counts: BTreeMap<u32, (Sequence, usize)> = BTreeMap::new();
        for row in rows {
            for sequence in row {
                match counts.entry(sequence.id) {
                    Entry::Occupied(entry) => entry.into_mut().1 += 1,
                    Entry::Vacant(entry) => {
                        self.check_writable(sequence, "nextval()")?;
                        entry.insert((self.lock(sequence, Mode::RowExclusive).await?, 1));
                    }
                }
            }
        }

        let draws = Vec::from_iter(counts.values().map(|(sequence, count)| self.next_values(sequence, *count)));
        let results = join_all(draws).await;
        let mut values = BTreeMap::new();
        for (id, result) in counts.keys().zip(results) {
            values.insert(*id, result?.into_iter());
        }

        // The draws end in any order.
        if let Some(last) = rows.iter().flatten().next_back() {
            self.session_values.lock().current.last_sequence_id = Some(last.id);
        }

        let mut next = |sequence: &Sequence| {
            let value = values.get_mut(&sequence.id).and_then(|values| values.next());
            value.map(Datum::Int8).ok_or_else(|| SqlError::internal("nothing was drawn"))
        };
        rows.iter().map(|row| row.iter().map(&mut next).collect::<SqlResult<Vec<Datum>>>()).collect()
    }

    async fn next_values(&self, sequence: &Sequence, count: usize) -> SqlResult<Vec<i64>> {
        let (mut values, is_speculating) = {
            let mut session = self.session_values.lock();
            (session.take_prefetched(sequence, count), session.predictions.is_some())
        };

        if values.len() < count && is_speculating {
            values = Box::pin(self.draw_speculatively(sequence, count)).await?;
        } else if values.len() < count {
            let expected_count = self.expected_calls.load(Ordering::Relaxed);
            values.extend(
                Box::pin(self.pools.take(self.database, sequence, count - values.len(), expected_count)).await?,
            );
        }

        if let Some(last) = values.last() {
            let mut session = self.session_values.lock();
            session.current.values.insert(sequence.id, *last);
            session.current.last_sequence_id = Some(sequence.id);
        }
        Ok(values)
    }

    /// Announces that each `nextval` from now on is the first of `count` calls for its sequence; 0 if that is unknown.
    /// Returns the previous count.
    pub fn expect_calls(&self, count: u64) -> u64 {
        self.expected_calls.swap(count, Ordering::Relaxed)
    }

    /// Runs `nextval` for a statement that has already called it `calls` times. Values may be drawn in batches, so call
    /// [`Sequences::give_back`] at the statement's end to return the unused ones.
    pub async fn next_of_many(&self, sequence: &Sequence, calls: u64) -> SqlResult<i64> {
        self.check_writable(sequence, "nextval()")?;
        let sequence = &self.lock(sequence, Mode::RowExclusive).await?;

        let count = match self.expected_calls.load(Ordering::Relaxed) {
            0 if calls >= AHEAD.start && !sequence.options.cycle => {
                calls.min((calls / AHEAD_DIVISOR).clamp(AHEAD.end, MAX_RESERVED))
            }
            count => count.min(MAX_RESERVED),
        };

        if count > 1 {
            self.prefetch(sequence, count).await?;
        }
        self.next_values(sequence, 1).await?.pop().ok_or_else(|| SqlError::internal("nothing was drawn"))
    }

    /// Runs `nextval` without a wait, if the statement has reserved a value. The lock that it took then must still be
    /// held.
    pub fn next_reserved(&self, sequence: &Sequence) -> Option<i64> {
        self.check_writable(sequence, "nextval()").ok()?;
        let mut session = self.session_values.lock();
        let value = session.prefetched_values(sequence)?.pop_front()?;
        session.current.values.insert(sequence.id, value);
        session.current.last_sequence_id = Some(sequence.id);
        Some(value)
    }

    /// Gives back the sequence values that the statement has reserved but not used. If that fails or is cancelled, the
    /// sequence just has a gap.
    pub fn give_back(&self) -> impl Future<Output = ()> {
        let ahead = std::mem::take(&mut self.session_values.lock().prefetched);
        async move {
            for (sequence, draw, values) in ahead.into_values() {
                if !values.is_empty()
                    && let Err(error) = Box::pin(store::give_back(
                        &self.pools.client,
                        self.database,
                        &sequence,
                        draw,
                        values.len() as u64,
                    ))
                    .await
                {
                    tracing::debug!(sequence = sequence.name, %error, "values were not given back");
                }
            }
        }
    }

    /// Returns a sequence's latest state, ignoring the snapshot of `txn` because sequences are not transactional. Only
    /// an AS OF SYSTEM TIME transaction reads the state at its snapshot.
    pub async fn value(&self, txn: &kv::Txn, sequence: &Sequence) -> SqlResult<kv::sequence::Value> {
        if txn.is_historical() {
            self.check_not_other_temporary(sequence, "access")?;
            return store::stored_value(txn, sequence).await;
        }
        let sequence = &self.lock(sequence, Mode::AccessShare).await?;
        self.give_back().await;
        store::current_value(&self.pools.client, sequence).await
    }

    /// Discards the sequence values that an interrupted statement reserved in advance. Called when a statement begins.
    pub fn forget_ahead(&self) {
        self.session_values.lock().prefetched.clear();
        self.expect_calls(0);
    }

    /// Implements `currval`. Fails with 55000 if the session has not called `nextval` on this sequence yet.
    pub fn current(&self, sequence: &Sequence) -> SqlResult<i64> {
        self.session_values.lock().current.values.get(&sequence.id).copied().ok_or_else(|| {
            let name = &sequence.name;
            sql_error!(
                OBJECT_NOT_IN_PREREQUISITE_STATE,
                "currval of sequence \"{name}\" is not yet defined in this session"
            )
        })
    }

    /// Returns the sequence whose current value `lastval` gives. Fails with 55000 if the session has not called
    /// `nextval` yet, or if the sequence of its last call has been dropped.
    pub fn last(&self, catalog: &CatalogSnapshot) -> SqlResult<Sequence> {
        let last = self.session_values.lock().current.last_sequence_id.and_then(|id| catalog.sequence(id)).cloned();
        last.ok_or_else(|| sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "lastval is not yet defined in this session"))
    }

    /// Implements `setval`. Fails with 22003 for a value outside of the sequence's limits.
    pub async fn set(&self, sequence: &Sequence, value: i64, called: bool) -> SqlResult<i64> {
        self.check_writable(sequence, "setval()")?;
        let sequence = &self.lock(sequence, Mode::RowExclusive).await?;
        sequence.check(value)?;
        self.session_values.lock().prefetched.remove(&sequence.id);
        self.pools.set(self.database, sequence, value, called).await?;
        if called {
            self.session_values.lock().current.values.insert(sequence.id, value);
        }
        Ok(value)
    }

    /// Returns what `currval` and `lastval` give now.
    pub fn current_values(&self) -> CurrentValues {
        self.session_values.lock().current.clone()
    }

    /// Makes `currval` and `lastval` give `values` again. The sequences themselves do not go back.
    pub fn restore(&self, values: &CurrentValues) {
        self.session_values.lock().current = values.clone();
    }

    /// Clears the session's sequence state, for DISCARD SEQUENCES.
    pub fn forget(&self) {
        *self.session_values.lock() = SessionValues::default();
    }
}
