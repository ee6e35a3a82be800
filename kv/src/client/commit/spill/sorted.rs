//! Sends sorted writes ([`crate::storage::txn::sorted_writes`]) as a part of a large transaction, without buffering
//! them.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use parking_lot::Mutex;
use proto::{
    Timestamp,
    keyspace::PREFIX_LEN,
    wire::{MutationKind, PrewriteRequest, SortedWrites},
};

use super::{
    requests::PrewriteAttemptOutcome,
    state::{LockOrder, SortedPart, SpillBatch, SpilledLocksGuard},
};
use crate::{
    Client, Error, SortedRun, SortedRunBuilder, SortedWrite, Txn,
    client::{
        commit::driver::{MAX_PARALLEL_LARGE_REQUESTS, MAX_REQUEST_BYTES},
        locks::resolver::{LOCKS_PER_RESOLVE_BATCH, TxnOutcome},
        routing::{Backoff, unexpected_key_error},
    },
    error::KeyErrorClass,
};

/// The bytes of one request to a store that also serves short transactions, whose log writes wait for it.
const BUSY_STORE_REQUEST_BYTES: usize = 64 << 10;

impl Client {
    /// Returns the number of written keys at which a transaction spills.
    pub fn large_txn_keys(&self) -> usize {
        self.inner.config.flush_keys
    }

    /// Returns the number of keys from which a write uses run locks.
    pub fn min_run_keys(&self) -> usize {
        self.inner.config.run_keys
    }
}

impl Txn {
    /// Spills the buffered writes, and starts to write `rows` in the background, without row locks. Their values are
    /// encoded [`SortedWrite`]s. An error other than [`Error::QuotaExceeded`] ends the transaction.
    ///
    /// A key is skipped if any transaction has locked or written it, this one included, or if it has a version above
    /// `seen_ts`. All are skipped if the transaction has written nothing before, because it needs a primary lock. The
    /// transaction must neither read nor write the keys before [`Txn::finish_sorted`].
    pub async fn send_sorted(
        &self,
        rows: SortedRun,
        seen_ts: Timestamp,
        order: LockOrder,
    ) -> Result<Arc<SortedPart>, Error> {
        self.spill().await?;
        let _spill_permit = self.inner.spill_mutex.lock().await;

        // The empty write fails if the transaction cannot write, and yields the sequence number for these rows.
        let mut generation = 0;
        self.write_to_buffer(|buffer| {
            generation = buffer.next_generation();
            first_inserts(&rows).for_each(|key| buffer.record_spilled_insert(key, generation));
            Ok(())
        })?;

        // Without a primary lock nothing is sent, and the rows are charged when they leave the buffer.
        if self.has_spilled() {
            self.state()?.charge_write_quota(|| put_bytes(&rows))?;
        }

        let skipped_rows = Mutex::new(rows.clone());
        let part = Arc::new(SortedPart {
            sorted_writes: rows,
            conflict_check_ts: seen_ts,
            generation,
            lock_order: order,
            unwritten_rows: skipped_rows,
        });

        let batch = match &mut self.state()?.spill_state {
            Some(spilled) => {
                spilled.locks_guard.record_spilled_keys(part.sorted_writes.rows().map(|(key, _)| key));
                spilled.max_locked_row_commit_ts = spilled.max_locked_row_commit_ts.max(seen_ts);
                spilled
                    .begin_batch(generation, SpillBatch { sorted_writes: Some(part.clone()), ..SpillBatch::default() })
            }
            // Without a primary lock, all rows stay skipped.
            None => return Ok(part),
        };
        self.prewrite_in_background(batch)?;
        Ok(part)
    }

    /// Waits until `part` is written, and returns its skipped writes. An error ends the transaction.
    pub fn finish_sorted<'a>(&'a self, part: &'a SortedPart) -> BoxFuture<'a, Result<SortedRun, Error>> {
        Box::pin(async move {
            let _spill_permit = self.inner.spill_mutex.lock().await;
            self.finish_spill_batch().await?;
            Ok(part.unwritten_rows.lock().clone())
        })
    }
}

/// Returns the first key of each index that the sorted writes `rows` insert.
fn first_inserts(rows: &SortedRun) -> impl Iterator<Item = &[u8]> {
    let mut last_prefix = None;
    rows.rows().filter_map(move |(key, write)| {
        let prefix = key.first_chunk::<PREFIX_LEN>();
        if prefix == last_prefix || SortedWrite::decode(write)?.kind != MutationKind::Insert {
            return None;
        }
        last_prefix = prefix;
        Some(key)
    })
}

/// Returns the bytes of the keys that the sorted writes `rows` set, with their values.
fn put_bytes(rows: &SortedRun) -> usize {
    let writes = rows.rows().filter_map(|(key, write)| Some((key, SortedWrite::decode(write)?)));
    let puts = writes.filter(|(_, write)| matches!(write.kind, MutationKind::Put | MutationKind::Insert));
    puts.map(|(key, write)| key.len() + write.value.len()).sum()
}

impl SpilledLocksGuard {
    /// Prewrites the rows of `part`, and leaves those that the stores have skipped in its `unwritten_rows`.
    pub(super) async fn prewrite_sorted_rows(&self, batch: &SpillBatch, part: &SortedPart) -> Result<(), Error> {
        let skipped = Mutex::default();
        let mut requests = Vec::new();
        let mut rest = part.sorted_writes.clone();
        while rest.first_key().is_some() {
            // Rows that must be locked in key order stay in one piece, whose requests are sent one after the other.
            let (rows, later_rows) = match part.lock_order {
                LockOrder::Any => rest.split(|_, bytes| bytes <= MAX_REQUEST_BYTES),
                LockOrder::Ascending => (rest, SortedRun::default()),
            };
            rest = later_rows;
            requests.push(self.prewrite_rows(batch, part, rows, &skipped).boxed());
        }

        stream::iter(requests).buffer_unordered(MAX_PARALLEL_LARGE_REQUESTS).try_collect::<()>().await?;
        *part.unwritten_rows.lock() = skipped.into_inner().sort()?;
        Ok(())
    }

    /// Prewrites `rows` with one request after the other, and adds the skipped ones to `skipped`.
    async fn prewrite_rows(
        &self,
        batch: &SpillBatch,
        part: &SortedPart,
        mut rows: SortedRun,
        skipped: &Mutex<SortedRunBuilder>,
    ) -> Result<(), Error> {
        let client = &self.client;
        let mut backoff = Backoff::ROUTING;
        let mut deadline = client.new_operation_deadline();
        // The highest key of the requests whose replies were lost.
        let mut max_lost_key = Vec::new();
        let mut writes = SortedWrites {
            seen_ts: part.conflict_check_ts.0,
            generation: part.generation,
            stops_at_lock: part.lock_order == LockOrder::Ascending,
            ..Default::default()
        };

        while let Some(first) = rows.first_key() {
            let route = client.locate(first, deadline).await?;
            let end = &route.region.range.end;
            let max_bytes = if self.store_wants_small_requests.load(Ordering::Relaxed) {
                BUSY_STORE_REQUEST_BYTES
            } else {
                MAX_REQUEST_BYTES
            };
            let (request_rows, rest) = rows.split(|key, bytes| bytes <= max_bytes && (end.is_empty() || *key < **end));
            let count = request_rows.rows().count();
            writes.rows = request_rows.bytes().clone();

            let request = PrewriteRequest { sorted: Some(Box::new(writes.clone())), ..self.prewrite_request(batch) };
            let response = match self.try_prewrite(&route, request, count, &mut backoff, &mut deadline).await? {
                PrewriteAttemptOutcome::Answered(response) => response,
                PrewriteAttemptOutcome::Retry { is_lost } => {
                    if is_lost {
                        max_lost_key = max_lost_key.max(request_rows.last_key().unwrap_or_default().to_vec());
                    }
                    continue;
                }
            };

            match response.errors.into_iter().next().map(KeyErrorClass::from) {
                // A skipped key has no lock that would stop a late request from writing it behind the caller's back.
                None if *first <= *max_lost_key && (response.unwritten > 0 || !response.skipped.is_empty()) => {
                    return Err(Error::Conflict { key: Bytes::copy_from_slice(first) });
                }
                None => {
                    let skipped_rows = (0..)
                        .zip(request_rows.rows())
                        .filter(|(index, _)| response.skipped.binary_search(index).is_ok());
                    for (_, (key, write)) in skipped_rows.take(response.skipped.len()) {
                        skipped.lock().push(key, write);
                    }

                    // The store has stopped early, so all later rows are skipped too.
                    if response.unwritten > 0 {
                        for (key, write) in rows.rows().skip(count.saturating_sub(response.unwritten as usize)) {
                            skipped.lock().push(key, write);
                        }
                        break;
                    }
                    rows = rest;
                }
                Some(KeyErrorClass::Locked(lock)) => match client.lock_owner_status(&lock, None, deadline).await? {
                    TxnOutcome::Committed(commit_ts) => {
                        client.resolve_lock(&lock, commit_ts, LOCKS_PER_RESOLVE_BATCH, deadline).await?
                    }
                    TxnOutcome::RolledBack => {
                        client.resolve_lock(&lock, Timestamp::ZERO, LOCKS_PER_RESOLVE_BATCH, deadline).await?
                    }
                    // Sorted writes never wait. The next request lets the store skip this transaction's keys.
                    _ => writes.running_txns.push(lock.start_ts),
                },
                Some(refusal) => return Err(unexpected_key_error(refusal)),
            }

            backoff = Backoff::ROUTING;
            deadline = client.new_operation_deadline();
        }
        Ok(())
    }
}
