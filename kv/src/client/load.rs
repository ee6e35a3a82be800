//! Bulk loads: sorted rows are written without a transaction, into ranges that no other client reads or writes yet.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, channel::oneshot, future::BoxFuture, stream};
use proto::{
    KeyRange, Region, StoreId, Timestamp,
    wire::{LoadRequest, NearestSearch, ScanRequest, ScanResponse, kv_request::Body, kv_response, region_error},
};

use super::{
    commit::driver::MAX_REQUEST_BYTES,
    locks::resolver::LockResolveState,
    routing::{Backoff, ReadSource, Route, response_of, unexpected_key_error, unexpected_response_error},
};
use crate::{
    Client, Error, ScanOptions, SortedRun, SortedRunBuilder, Txn,
    error::KeyErrorClass,
    waits::{self, WaitEvent},
};

/// Maximum number of concurrent load requests. With two, the leader builds one SST file while the replicas ingest
/// another.
const MAX_PARALLEL_REQUESTS: usize = 2;
/// Maximum bytes of rows in one load request. The SST file built from them then fits into a Raft proposal uncompressed.
const MAX_LOAD_REQUEST_BYTES: usize = 6 << 20;
/// The pause between two requests that ask whether a graph of a vector index is built.
const VECTOR_GRAPH_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Txn {
    /// Bulk-loads `run` at this transaction's snapshot `ts`, so that the transaction can read the rows at once; see
    /// [`Client::load`]. From then on it reads only from leaders: a follower may already serve `ts` without the rows.
    pub async fn load_at(&self, ts: Timestamp, run: SortedRun) -> Result<(), Error> {
        self.inner.state.lock().charge_write_quota(|| run.bytes().len())?;
        self.inner.state.lock().has_bulk_loaded = true;
        let distinct = false;
        self.inner.client.load(ts, run, distinct).await
    }
}

impl Client {
    /// Bulk-loads the sorted rows `run` as versions at `ts`, which must be the start timestamp of an open transaction
    /// of this client. Once this has completed, leaders show all rows at `ts` or later, and followers at timestamps
    /// that PD issues afterwards. If the load fails or is dropped, the rows already written stay.
    ///
    /// With `distinct`, fails with [`Error::AlreadyExists`] if a key already has a value that was not written at `ts`.
    /// Two loads with `distinct` must not write the same range concurrently.
    pub async fn load(&self, ts: Timestamp, run: SortedRun, distinct: bool) -> Result<(), Error> {
        self.load_with(run, &LoadRequest { ts: ts.0, distinct, ..LoadRequest::default() }).await
    }

    /// Like [`Client::load`], with the timestamp and the options of `template`.
    pub(super) async fn load_with(&self, mut run: SortedRun, template: &LoadRequest) -> Result<(), Error> {
        let bytes = run.bytes().len();
        // Split into equal parts, so that no small remainder is left.
        let part_bytes = bytes.div_ceil(bytes.div_ceil(MAX_LOAD_REQUEST_BYTES).max(1));

        let mut requests = Vec::new();
        while run.first_key().is_some() {
            let limit = if run.bytes().len() <= MAX_LOAD_REQUEST_BYTES { MAX_LOAD_REQUEST_BYTES } else { part_bytes };
            let (part, rest) = run.split(|_, bytes| bytes <= limit);
            requests.push(self.load_sorted_run(part, template).boxed());
            run = rest;
        }
        stream::iter(requests).buffer_unordered(MAX_PARALLEL_REQUESTS).try_collect::<()>().await
    }

    /// Runs [`SortedRunBuilder::sort`] in a background task.
    pub fn sort_in_background(&self, rows: SortedRunBuilder) -> BoxFuture<'static, Result<SortedRun, Error>> {
        self.spawn_background_task(async move { rows.sort() })
    }

    /// Sorts and loads `rows` in a background task, at a fresh timestamp. Dropping the result does not stop the task.
    pub fn load_in_background(&self, rows: SortedRunBuilder, distinct: bool) -> BoxFuture<'static, Result<(), Error>> {
        let client = self.clone();
        self.spawn_background_task(async move {
            let run = rows.sort()?;
            // Fetch and discard one timestamp, so that the load is newer than all earlier commits. A 1PC chooses its
            // own commit timestamp, which can be one above the last that PD has issued.
            client.timestamp().await?;
            let txn = client.begin().await?;
            client.load(txn.start_ts(), run, distinct).await
        })
    }

    /// Warms the leaders' columnar caches for `range` in a background task. `pushdown` describes the scan whose results
    /// they should cache. Stores without spare memory cache nothing.
    pub fn build_blocks_in_background(
        &self,
        range: KeyRange,
        pushdown: Bytes,
    ) -> BoxFuture<'static, Result<(), Error>> {
        let client = self.clone();
        self.spawn_background_task(async move {
            let reader = client.begin().await?;
            let pushdown = Some(pushdown);
            let mut scan = reader.scan(ScanOptions { range, pushdown, keys_only: true, ..ScanOptions::default() });
            while scan.next_page().await?.is_some() {}
            Ok(())
        })
    }

    /// Makes the replica of `region` on `store` build the column blocks of `range`. The replica need not be the leader.
    /// Stops early at a lock.
    pub async fn build_blocks_on(
        &self,
        store: StoreId,
        region: &Arc<Region>,
        mut range: KeyRange,
        pushdown: Bytes,
    ) -> Result<(), Error> {
        let read_ts = self.timestamp().await?.0;
        loop {
            let part = Some((&range).into());
            let pushdown = pushdown.clone();
            let scan = ScanRequest { range: part, read_ts, keys_only: true, pushdown, ..ScanRequest::default() };
            let page = self.scan_on_store(store, region, scan).await?;
            if !page.more {
                return Ok(());
            }
            range.start = page.resume_key;
        }
    }

    /// Makes the leaders build the graphs for the vector index in `range`, and waits until they are ready. `index` is
    /// `NearestSearch.index`. Small regions get no graph, and neither do stores without memory for it.
    pub async fn build_graphs(&self, range: KeyRange, index: Bytes) -> Result<(), Error> {
        let reader = self.begin().await?;
        loop {
            let search = NearestSearch { index: index.clone(), ..NearestSearch::default() };
            let scan = reader.scan(ScanOptions { range: range.clone(), ..ScanOptions::default() });
            if !scan.nearest(search).start_vector_index_builds().await? {
                return Ok(());
            }
            self.inner.clock.sleep(VECTOR_GRAPH_POLL_INTERVAL).await;
        }
    }

    /// Like [`Client::build_graphs`], for the replica of `region` on `store`. That replica need not be the leader.
    pub async fn build_graph_on(
        &self,
        store: StoreId,
        region: &Arc<Region>,
        range: KeyRange,
        index: Bytes,
    ) -> Result<(), Error> {
        let nearest = Some(Box::new(NearestSearch { index, ..NearestSearch::default() }));
        let scan = ScanRequest { range: Some((&range).into()), nearest, ..ScanRequest::default() };
        // A search for no entries starts the build. Its row count is above zero while the graph is not ready.
        while self.scan_on_store(store, region, scan.clone()).await?.rows > 0 {
            self.inner.clock.sleep(VECTOR_GRAPH_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends a scan request to the replica of `region` on `store`.
    async fn scan_on_store(
        &self,
        store: StoreId,
        region: &Arc<Region>,
        scan: ScanRequest,
    ) -> Result<ScanResponse, Error> {
        let mut backoff = Backoff::ROUTING;
        let deadline = self.new_operation_deadline();
        let route = Route { region: Arc::clone(region), store, known_leader: false };
        loop {
            let request =
                self.build_request(&route, Body::Scan(scan.clone()), self.time_until(deadline), ReadSource::Nearest);
            let reply = self.inner.rpc.call(store, request).await;
            let response = reply.map_err(|error| Error::Unavailable(error.to_string()))?.response;

            match (response.region_error, response.body) {
                // Retry: the followers of a new region refuse reads until their leader has published a timestamp for
                // follower reads.
                (Some(error), _) if matches!(error.kind, Some(region_error::Kind::NotLeader(_))) => {
                    self.back_off(&mut backoff, Duration::ZERO, deadline, &error.message).await?;
                }
                (Some(error), _) => return Err(Error::Unavailable(error.to_string())),
                (None, Some(kv_response::Body::Scan(page))) => return Ok(page),
                (None, _) => return Err(unexpected_response_error("scan")),
            }
        }
    }

    fn spawn_background_task<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Error>> {
        let (sender, receiver) = oneshot::channel();
        self.inner.spawner.spawn_bulk(work.map(|result| drop(sender.send(result))).boxed());
        waits::during(WaitEvent::SyncRep, receiver)
            .map(|result| result.unwrap_or_else(|_| Err(Error::Unavailable("this node is stopping".into()))))
            .boxed()
    }

    /// Loads `run` with one request to each region that it has keys in.
    async fn load_sorted_run(&self, mut run: SortedRun, template: &LoadRequest) -> Result<(), Error> {
        let mut backoff = Backoff::ROUTING;
        let mut deadline = self.new_operation_deadline();
        let mut lock_wait = LockResolveState::one_lock_at_a_time();
        while let Some(first) = run.first_key() {
            let route = self.locate(first, deadline).await?;
            let (region_rows, rest) = run.split(|key, _| route.region.range.contains(key));
            let ingest = region_rows.bytes().len() >= self.inner.config.ingest_bytes;
            let request = LoadRequest { run: region_rows.bytes().clone(), ingest, ..template.clone() };

            // Scale the timeout with the size: a retry would build and replicate the file again.
            let timeout = backoff.attempt_timeout() * (1 + (region_rows.bytes().len() >> 21) as u32);
            let attempt = self.send_once(&route, Body::Load(request), timeout, deadline).await;
            // A large request may be slow under load, so its first few timeouts do not use up the deadline.
            if region_rows.bytes().len() >= MAX_REQUEST_BYTES || attempt.is_throttled() {
                deadline = self.renew_deadline(deadline, &attempt, &backoff);
            }

            let Some(reply) = self.reply_or_back_off(attempt, &mut backoff, deadline).await? else { continue };
            let response = response_of!(reply, Load)?;

            match response.error.map(KeyErrorClass::from) {
                None => {
                    run = rest;
                    backoff = Backoff::ROUTING;
                    deadline = self.new_operation_deadline();
                }
                Some(KeyErrorClass::Locked(lock)) => self.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await?,
                Some(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }
        Ok(())
    }
}
