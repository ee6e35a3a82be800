//! Serves point reads and scans on the leader.

use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use proto::{
    KeyRange, Timestamp,
    wire::{
        BadTimestamp, FindLocksRequest, FindLocksResponse, GetRequest, GetResponse, KeyError, KeyValue, OwnWrites,
        RegionError, ScanRequest, ScanResponse, key_error::Kind, kv_response::Body,
    },
};
use raftstore::RegionSnapshot;

use crate::{
    Reply, ScanChunk,
    concurrency::memory_locks::{ConcurrencyManager, InFlight},
    planted::Planted,
    service::{
        caches::{cache_fill::MAX_FILLS_PER_REQUEST, cached_read::CachedRowValues},
        request::{BUSY_BACKOFF_MS, RequestContext, check_keys_in_region, reply_with_body},
    },
    storage::mvcc::{
        BypassedLocks, MvccError, Reader,
        scan::{PageEnd, ScanSpec, scan_page},
    },
    waits::WaitEvent,
};

/// The default size of one scan response, in bytes.
const DEFAULT_PAGE_BYTES: u64 = 1 << 20;
/// A response with rows ends once they have this many bytes. With its last row and its encoding overhead, it is still
/// below the message size limit.
pub(crate) const MAX_PAGE_BYTES: u64 = 4 << 20;
/// Maximum number of keys in a get.
const MAX_GET_KEYS: usize = 4096;
/// Maximum number of records of the lock column family that one request examines.
const MAX_LOCKS_VISITED: usize = 4096;
/// The size of the buffers that a scan response's rows are sliced from, so that many rows share one allocation.
const ROW_ARENA_BYTES: usize = 64 << 10;

impl RequestContext<'_> {
    /// Reads keys at the request's timestamp, or with timestamp zero the newest version of one key. The response may
    /// cover only the first keys.
    pub(crate) async fn get(&self, request: GetRequest) -> Result<Reply, RegionError> {
        let read_ts = Timestamp(request.read_ts);
        let reads_newest = read_ts == Timestamp::ZERO;
        if request.keys.len() > MAX_GET_KEYS || (reads_newest && request.keys.len() != 1) {
            return Ok(get_reply_from_error(bad_timestamp_error(
                read_ts,
                "the newest version is read of one key, a snapshot of 4096 at most",
            )));
        }

        // If the client allows it, this replica answers even as a follower.
        if self.allows_follower_read && reads_newest {
            return self.get_speculative(&request.keys[0]);
        }
        if self.allows_follower_read
            && let Some(reply) = Box::pin(self.follower_get(&request)).await?
        {
            return Ok(reply);
        }

        // Order the read with the writes in flight before looking at any data.
        if reads_newest {
            self.prepare_newest_read(&request.keys[0]).await?;
        } else if let Err(refusal) =
            self.prepare_read(read_ts, |concurrency, ts| concurrency.in_flight_on(&request.keys, ts)).await?
        {
            return Ok(get_reply_from_error(refusal));
        }

        // Under the leader lease, a read that the row cache answers in full needs no snapshot.
        let version_ts = if reads_newest { Timestamp::MAX } else { read_ts };
        let leased_region = self.inner.store.leased(&self.addressed_region);
        let cached = if leased_region.is_some() { self.cached_values(&request.keys, version_ts) } else { Vec::new() };
        let (region, snapshot) = match leased_region {
            Some(region) if cached.iter().all(Option::is_some) => (region, None),
            _ => {
                let snapshot = self.snapshot().await?;
                (snapshot.region.clone(), Some(snapshot))
            }
        };

        check_keys_in_region(&region, request.keys.iter().map(|key| key.as_ref()))?;
        if !reads_newest && let Err(refusal) = self.check_safe_point(read_ts).await? {
            return Ok(get_reply_from_error(refusal));
        }
        // A read lease lets the gateway read this table from its own replica for a short time.
        let lease_index =
            if reads_newest && request.wants_lease { self.grant_read_lease(&request.keys[0]) } else { None };

        let Some(snapshot) = snapshot else {
            let mut cached = cached.into_iter();
            let Ok(response) = read_get_page(request.keys, |_| Ok::<_, Infallible>(cached.next().flatten().flatten()));
            return Ok(reply_with_body(Body::Get(GetResponse { lease_index, ..response })));
        };

        // A lock whose transaction is durably committed does not block the read, which takes the value from it.
        let commits = self.known_commits();
        let bypass = BypassedLocks { commits, ..bypassed_locks(request.own, request.passed) };
        let misses = request.keys.iter().zip(&cached).filter(|(_, value)| value.is_none());
        let uncached_keys = Vec::from_iter(misses.map(|(key, _)| key.clone()).take(MAX_FILLS_PER_REQUEST));
        let response = match self.read_keys(&snapshot, request.keys, cached, version_ts, &bypass) {
            Ok(response) => response,
            Err(error) => return Ok(get_reply_from_error(error)),
        };

        let pairs = &response.pairs;
        let value_len = |key: &Bytes| pairs.iter().find(|pair| pair.key == *key).map_or(0, |pair| pair.value.len());
        self.queue_rows_for_caching(uncached_keys.iter().map(|key| (key, value_len(key))));
        Ok(reply_with_body(Body::Get(GetResponse { lease_index, ..response })))
    }

    /// Returns the start and commit timestamps of the committed transactions that are known to have locks here.
    pub(super) fn known_commits(&self) -> Vec<(Timestamp, Timestamp)> {
        let mut commits = self.inner.decided_commits.start_and_commit_timestamps();
        self.inner.postponed_commits.append_to(&mut commits);
        commits
    }

    /// Returns the locks that do not block a scan outside the row cache.
    pub(crate) fn locks_bypassed_by(&self, request: &ScanRequest) -> BypassedLocks {
        let mut locks = bypassed_locks(request.own, request.passed.clone());
        // A scan for changes would return the value of a lock even if it was committed before them.
        if request.changed_after == 0 {
            self.inner.postponed_commits.append_to(&mut locks.commits);
        }
        locks
    }

    /// Reads as many of the first `keys` at `read_ts` as fit into a response. Fails at the first blocking lock or
    /// corrupt record. `cached` has the row cache's values, or is empty.
    pub(super) fn read_keys(
        &self,
        snapshot: &RegionSnapshot,
        keys: Vec<Bytes>,
        cached: CachedRowValues,
        read_ts: Timestamp,
        bypass: &BypassedLocks,
    ) -> Result<GetResponse, KeyError> {
        let reader = Reader::for_keys(snapshot.engine.as_ref(), &keys);
        let mut cached = cached.into_iter();
        read_get_page(keys, |key| match cached.next().flatten() {
            Some(value) => Ok(value),
            None if self.inner.planted_bug.has(Planted::IgnoreLocks) => Ok(reader.get(key, read_ts)?),
            None => reader.read(key, read_ts, bypass)?.map_err(|lock| KeyError { kind: Some(Kind::Locked(lock)) }),
        })
    }

    /// Returns the first page of rows of a range at the request's timestamp.
    pub(crate) async fn scan(&self, request: ScanRequest) -> Result<Reply, RegionError> {
        let read_ts = Timestamp(request.read_ts);
        let range: KeyRange = request.range.clone().unwrap_or_default().into();
        if range.is_empty() {
            return Ok(page_reply(PageEnd::Done, 0, Vec::new()));
        }

        // These two requests read no rows: they ask the store to build a column block or a vector index's graph.
        if request.keys_only && !request.pushdown.is_empty() {
            return self.warm_column_block(&range, &request).await;
        }
        if let Some(search) = request.nearest.as_ref().filter(|search| search.count == 0) {
            return self.warm_vector_graph(&range, &search.index).await;
        }

        if self.allows_follower_read
            && let Some(reply) = self.follower_scan(&range, &request).await?
        {
            return Ok(reply);
        }
        if request.pushdown.is_empty() && request.changed_after == 0 && request.nearest.is_none() {
            return self.scan_with_row_cache(range, request).await;
        }

        // Make later commits choose a timestamp above the read, and wait for those that may still commit below it.
        if let Err(refusal) = self.prepare_read(read_ts, |concurrency, ts| concurrency.in_flight_in(&range, ts)).await?
        {
            return Ok(scan_error_reply(refusal));
        }

        // The watch begins before the snapshot, so that no write falls between the two.
        let watch = self.watch_writes(&range, &request);
        let snapshot = self.snapshot().await?;
        if !snapshot.region.range.covers(&range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }
        if let Err(refusal) = self.check_safe_point(read_ts).await? {
            return Ok(scan_error_reply(refusal));
        }

        Ok(self.scan_page_via_blocks(watch, &snapshot, &range, &request))
    }

    /// Scans one page of `range` from the engine, without the caches.
    pub(crate) fn scan_engine_page(&self, snapshot: &RegionSnapshot, range: &KeyRange, request: &ScanRequest) -> Reply {
        let bypass = self.locks_bypassed_by(request);
        let page = if request.pushdown.is_empty() {
            scan_key_value_page(snapshot, range, request, &bypass)
        } else {
            self.scan_pushdown_page(snapshot, range, request, &bypass)
        };
        page.unwrap_or_else(|fault| scan_error_reply(fault.into()))
    }

    /// Lists the current locks in a range. If the request has a GC safe point, first waits for the in-flight prewrites
    /// of transactions that started before it.
    pub(crate) async fn find_locks(&self, request: FindLocksRequest) -> Result<Reply, RegionError> {
        let range: KeyRange = request.range.unwrap_or_default().into();
        let primaries: KeyRange = request.primaries.unwrap_or_default().into();
        let answer = |response| reply_with_body(Body::FindLocks(response));
        let safe_point = Timestamp(request.started_before);
        let by_age = safe_point != Timestamp::ZERO;
        if range.is_empty() || (!by_age && primaries.is_empty()) {
            return Ok(answer(FindLocksResponse::default()));
        }

        if by_age {
            if let Err(refusal) = self.reject_future_ts(safe_point).await? {
                return Ok(answer(FindLocksResponse { error: Some(refusal), ..Default::default() }));
            }
            // Raising the safe point first refuses new prewrites below it. After the wait, the snapshot has all old
            // locks.
            self.inner.safe_point_lease.raise_min_accepted_ts(safe_point);
            self.await_with_deadline(
                WaitEvent::WriteInFlight,
                "waiting for older writes",
                self.inner.safe_point_lease.wait_for_prewrites(safe_point),
            )
            .await?;
        }

        let mut snapshot = self.snapshot().await?;
        self.inner.planted_bug.hide_locks_if_bug_injected(Planted::GcSkipsRuns, &mut snapshot.engine);
        if !snapshot.region.range.covers(&range) {
            return Err(RegionError::key_not_in_region(&range.start, &snapshot.region));
        }

        let reader = Reader::new(snapshot.engine.as_ref());
        let search = reader.locks_where(&range, MAX_LOCKS_VISITED, |lock| {
            if by_age { lock.start_ts < safe_point } else { primaries.contains(&lock.primary) }
        });
        let (mut locks, resume_key) = match search {
            Ok(page) => page,
            Err(fault) => return Ok(answer(FindLocksResponse { error: Some(fault.into()), ..Default::default() })),
        };

        // One lock of a large transaction leads to its neighbours in the same index.
        let index_of = |key: &[u8]| key.first_chunk::<{ proto::keyspace::PREFIX_LEN }>().copied();
        locks.dedup_by(|lock, previous| {
            lock.spilled
                && lock.start_ts == previous.start_ts
                && index_of(&lock.key).is_some_and(|index| Some(index) == index_of(&previous.key))
        });
        Ok(answer(FindLocksResponse { locks, resume_key: resume_key.unwrap_or_default(), error: None }))
    }

    /// Scans one page of `range`, and passes its rows through the work that the gateway has pushed down to the store.
    /// The result is the reply's chunk. If that work declines a row, the reply has the page's rows as they are.
    fn scan_pushdown_page(
        &self,
        snapshot: &RegionSnapshot,
        range: &KeyRange,
        request: &ScanRequest,
        bypass: &BypassedLocks,
    ) -> Result<Reply, MvccError> {
        let Some(scan) = &self.inner.pushdown_scan else {
            return Err(MvccError::Pushdown("this store has no such half".into()));
        };

        let mut sink = scan.start(&request.pushdown).map_err(MvccError::Pushdown)?;
        let push = |key: &[u8], value: &[u8]| sink.push(key, value).map_err(MvccError::Pushdown);
        let (end, rows) = match scan_page(snapshot.engine.as_ref(), range, scan_spec_of(request), bypass, push) {
            Err(MvccError::Pushdown(_)) => return scan_key_value_page(snapshot, range, request, bypass),
            outcome => outcome?,
        };

        let chunk: ScanChunk = sink.finish().map_err(MvccError::Pushdown)?;
        let mut page = page_reply(end, rows, Vec::new());
        page.chunk = Some(chunk);
        Ok(page)
    }

    /// Prepares a read at `read_ts`: makes later 1PC and async commits choose a higher timestamp, and waits for
    /// in-flight ones that may commit at or below it.
    pub(crate) async fn prepare_read(
        &self,
        read_ts: Timestamp,
        in_flight: impl Fn(&ConcurrencyManager, Timestamp) -> Option<InFlight>,
    ) -> Result<Result<(), KeyError>, RegionError> {
        if read_ts == Timestamp::ZERO {
            return Ok(Err(bad_timestamp_error(read_ts, "a scan needs a snapshot")));
        }
        if let Err(refusal) = self.reject_future_ts(read_ts).await? {
            return Ok(Err(refusal));
        }
        if self.inner.planted_bug.has(Planted::SkipMaxTs) {
            return Ok(Ok(()));
        }

        // Raise `max_ts` first: a write that the loop does not find yet will then commit above the read.
        let concurrency = &self.inner.concurrency;
        concurrency.raise(read_ts);
        while let Some(write) = in_flight(concurrency, read_ts) {
            self.await_with_deadline(WaitEvent::WriteInFlight, "waiting for a write in flight", write.done()).await?;
        }
        Ok(Ok(()))
    }

    /// Prepares a read of the newest version of `key`, which has no timestamp. Records the read, so that later writes
    /// are ordered after it, and waits for any in-flight write on the key.
    async fn prepare_newest_read(&self, key: &Bytes) -> Result<(), RegionError> {
        match self.inner.concurrency.read_newest(key) {
            Some(write) if !self.inner.planted_bug.has(Planted::PassWritesInFlight) => {
                self.await_with_deadline(WaitEvent::WriteInFlight, "waiting for a write in flight", write.done()).await
            }
            _ => Ok(()),
        }
    }

    /// Refuses a timestamp below the safe point. Call it after taking the snapshot that serves the request.
    pub(crate) async fn check_safe_point(&self, ts: Timestamp) -> Result<Result<(), KeyError>, RegionError> {
        if self.inner.planted_bug.has(Planted::GcUnderReader) {
            return Ok(Ok(()));
        }
        match self
            .await_with_deadline(
                WaitEvent::Timestamp,
                "asking PD for the safe point",
                self.inner.safe_point_lease.check_ts_readable(ts),
            )
            .await?
        {
            Ok(Ok(())) => Ok(Ok(())),
            Ok(Err(too_old)) => Ok(Err(KeyError { kind: Some(Kind::SnapshotTooOld(too_old)) })),
            Err(pd_error) => Err(RegionError::server_busy(&format!("{pd_error}; the queue for it"), BUSY_BACKOFF_MS)),
        }
    }

    /// Returns whether table claims keep the snapshot `ts` of the tables with these storage ids, of which there must be
    /// some. Call it after taking the snapshot that serves the request.
    pub(crate) async fn are_claimed(&self, tables: &[u64], ts: Timestamp) -> Result<bool, RegionError> {
        if tables.is_empty() {
            return Ok(false);
        }

        let answer = self.inner.safe_point_lease.are_claimed(tables, ts);
        self.await_with_deadline(WaitEvent::Timestamp, "asking PD for the table claims", answer)
            .await?
            .map_err(|pd_error| RegionError::server_busy(&format!("{pd_error}; the queue for it"), BUSY_BACKOFF_MS))
    }

    /// Refuses a timestamp that PD cannot have issued.
    pub(crate) async fn reject_future_ts(&self, ts: Timestamp) -> Result<Result<(), KeyError>, RegionError> {
        let verdict = self
            .await_with_deadline(
                WaitEvent::Timestamp,
                "asking PD whether it issued a timestamp",
                self.inner.pd_time_estimator.reject_future_ts(ts),
            )
            .await?;
        match verdict {
            Ok(Ok(())) => Ok(Ok(())),
            Ok(Err(bad)) => Ok(Err(KeyError { kind: Some(Kind::BadTimestamp(bad)) })),
            Err(pd_error) => Err(RegionError::server_busy(&format!("{pd_error}; the queue for it"), BUSY_BACKOFF_MS)),
        }
    }
}

/// Calls `read` for each of `keys` in order, until the response has [`MAX_PAGE_BYTES`].
fn read_get_page<E>(
    keys: Vec<Bytes>,
    mut read: impl FnMut(&Bytes) -> Result<Option<Bytes>, E>,
) -> Result<GetResponse, E> {
    let mut pairs = Vec::with_capacity(keys.len());
    let mut page_bytes = 0;
    let mut unread_keys = keys.into_iter();
    while page_bytes < MAX_PAGE_BYTES
        && let Some(key) = unread_keys.next()
    {
        if let Some(value) = read(&key)? {
            page_bytes += (key.len() + value.len()) as u64;
            pairs.push(KeyValue { key, value });
        }
    }
    Ok(GetResponse { pairs, unread_key_count: unread_keys.len() as u32, ..Default::default() })
}

pub(super) fn bypassed_locks(own_writes: Option<OwnWrites>, passed: Vec<u64>) -> BypassedLocks {
    BypassedLocks {
        own: own_writes.map(|writes| (Timestamp(writes.start_ts), writes.generation)),
        passed,
        commits: Vec::new(),
    }
}

/// Returns the limits and direction of a scan. A zero in the request stands for the default, or for no limit.
pub(crate) fn scan_spec_of(request: &ScanRequest) -> ScanSpec {
    let max_bytes = match request.max_bytes {
        0 => DEFAULT_PAGE_BYTES,
        bytes => bytes.min(MAX_PAGE_BYTES),
    };
    let limit = if request.limit == 0 { u64::MAX } else { request.limit };
    let changed_after = (request.changed_after > 0).then_some(Timestamp(request.changed_after));
    ScanSpec { read_ts: Timestamp(request.read_ts), limit, max_bytes, reverse: request.reverse, changed_after }
}

/// Scans one page of `range` from the engine, and returns its keys and values as they are.
fn scan_key_value_page(
    snapshot: &RegionSnapshot,
    range: &KeyRange,
    request: &ScanRequest,
    bypass: &BypassedLocks,
) -> Result<Reply, MvccError> {
    // The rows are slices of a few large buffers, which saves an allocation for each.
    let mut arena = BytesMut::new();
    let mut copy_to_arena = |bytes: &[u8]| {
        if arena.capacity() < bytes.len() {
            arena = BytesMut::with_capacity(ROW_ARENA_BYTES.max(bytes.len()));
        }
        arena.extend_from_slice(bytes);
        arena.split().freeze()
    };

    let mut pairs = Vec::new();
    let push = |key: &[u8], value: &[u8]| {
        let value = if request.keys_only { Bytes::new() } else { copy_to_arena(value) };
        pairs.push(KeyValue { key: copy_to_arena(key), value });
        Ok(())
    };
    let (end, rows) = scan_page(snapshot.engine.as_ref(), range, scan_spec_of(request), bypass, push)?;
    Ok(page_reply(end, rows, pairs))
}

pub(crate) fn page_reply(end: PageEnd, rows: u64, pairs: Vec<KeyValue>) -> Reply {
    let (more, resume_key) = match end {
        PageEnd::Done => (false, Bytes::new()),
        PageEnd::More(key) => (true, key),
        PageEnd::Locked(lock) => return scan_error_reply(KeyError { kind: Some(Kind::Locked(lock)) }),
    };
    reply_with_body(Body::Scan(ScanResponse { pairs, rows, more, resume_key, ..Default::default() }))
}

fn bad_timestamp_error(ts: Timestamp, reason: &str) -> KeyError {
    KeyError { kind: Some(Kind::BadTimestamp(BadTimestamp { ts: ts.0, reason: reason.into() })) }
}

pub(super) fn get_reply_from_error(error: KeyError) -> Reply {
    reply_with_body(Body::Get(GetResponse { error: Some(error), ..Default::default() }))
}

pub(crate) fn scan_error_reply(error: KeyError) -> Reply {
    reply_with_body(Body::Scan(ScanResponse { error: Some(error), ..Default::default() }))
}
