//! Sends point reads to the stores: one key or several, at a timestamp or the newest.

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use proto::{
    Timestamp,
    wire::{GetRequest, GetResponse, KeyValue, OwnWrites, kv_request::Body},
};

use super::statement_cache::{IndexLookup, ReadBarrier};
use crate::{
    Client, Error, Reply, Shortcut, Txn,
    client::{
        locks::resolver::LockResolveState,
        routing::{
            AttemptOutcome, Backoff, Deadline, ReadSource, Route, response_of, unexpected_key_error,
            unexpected_response_error,
        },
    },
    error::KeyErrorClass,
};

/// Maximum number of keys in one request. Bounds the memory that a store uses for one caller.
const MAX_KEYS_PER_REQUEST: usize = 1024;

/// The parameters of a read.
#[derive(Clone, Copy)]
pub(crate) struct PointReadOptions<'a> {
    /// The timestamp to read at.
    pub(crate) ts: Timestamp,
    /// Which replicas may answer.
    pub(crate) source: ReadSource,
    /// Which of the transaction's spilled writes (uncommitted, but already in the stores) the read sees, if it has any.
    pub(crate) own_spilled_writes: Option<OwnWrites>,
    /// The barrier after which this node's follower may answer instead of the leader.
    pub(crate) barrier: Option<&'a ReadBarrier>,
    /// The handle that makes and records the read, if it speculates.
    pub(crate) speculating_txn: Option<&'a Txn>,
    /// Keeps the rows that a read of index entries brings, and answers the reads of those rows.
    pub(crate) index_lookup: Option<&'a IndexLookup>,
    /// Whether a table claim may keep `ts`, although the GC safe point has passed it. Only for scans of spans.
    pub(crate) is_claimed: bool,
}

impl PointReadOptions<'_> {
    /// Returns the options for a read at the leaders, outside of a transaction.
    pub(in crate::client) fn at(ts: Timestamp) -> Self {
        PointReadOptions {
            ts,
            source: ReadSource::Leader,
            own_spilled_writes: None,
            barrier: None,
            speculating_txn: None,
            index_lookup: None,
            is_claimed: false,
        }
    }

    pub(super) fn allows_follower(&self) -> bool {
        self.source == ReadSource::Nearest || self.barrier.is_some()
    }

    pub(super) fn forbid_followers(&mut self) {
        self.source = ReadSource::Leader;
        self.barrier = None;
    }
}

impl Client {
    /// Returns the newest committed value of `key`. If a lock blocks the read, reads at a fresh timestamp instead.
    pub(crate) async fn read_latest(
        &self,
        key: &[u8],
        index_lookup: Option<&IndexLookup>,
    ) -> Result<Option<Bytes>, Error> {
        let key = Bytes::copy_from_slice(key);
        if let Some(row) =
            index_lookup.and_then(|lookup| lookup.take_rows(Timestamp::ZERO, &mut vec![key.clone()]).pop())
        {
            return Ok(Some(row.value));
        }

        let is_filled = !self.has_fill_sources() || self.fill_for_reads(std::slice::from_ref(&key)).await?;
        if is_filled && self.shortcuts().is_enabled(Shortcut::NewestVersion) {
            self.shortcuts().record_try(Shortcut::NewestVersion);
            match self.try_read_latest(&key, index_lookup).await? {
                Ok(value) => return Ok(value),
                // Only a read at a timestamp can wait for the lock's transaction, or resolve the lock.
                Err(KeyErrorClass::Locked(_)) => self.shortcuts().record_fallback(Shortcut::NewestVersion),
                Err(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }
        self.read_at(key, PointReadOptions::at(self.timestamp().await?)).await
    }

    /// Returns the value of `key` that is visible at `options.ts`.
    pub(crate) fn read_at<'a>(
        &'a self,
        key: Bytes,
        options: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            let pairs = self.read_keys_in_region(vec![key], options, self.new_operation_deadline()).await?;
            Ok(pairs.into_iter().next().map(|pair| pair.value))
        })
    }

    /// Reads sorted, distinct keys, and returns those that exist, in order.
    pub(crate) fn read_many<'a>(
        &'a self,
        keys: Vec<Bytes>,
        options: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<KeyValue>, Error>> {
        Box::pin(async move {
            let deadline = self.new_operation_deadline();
            let is_in_one_region = |first: &Bytes, last: &Bytes| {
                self.inner.region_map.read().locate(first).is_some_and(|route| route.region.range.contains(last))
            };
            let fits_one_request = match &keys[..] {
                [first, .., last] => keys.len() <= MAX_KEYS_PER_REQUEST && is_in_one_region(first, last),
                _ => true,
            };
            if fits_one_request {
                return self.read_keys_in_region(keys, options, deadline).await;
            }

            let groups = self.group_by_region(keys, |key| key, deadline).await?;
            let batches = groups.iter().flat_map(|(_, keys)| keys.chunks(MAX_KEYS_PER_REQUEST));
            let answers =
                try_join_all(batches.map(|keys| self.read_keys_in_region(keys.to_vec(), options, deadline))).await?;
            Ok(answers.into_iter().flatten().collect())
        })
    }

    /// Reads sorted keys that are expected to lie in one region, and returns those that exist. Uses several requests if
    /// the rows do not fit into one response, or the region has been split meanwhile.
    async fn read_keys_in_region(
        &self,
        mut unread_keys: Vec<Bytes>,
        mut options: PointReadOptions<'_>,
        mut deadline: Deadline,
    ) -> Result<Vec<KeyValue>, Error> {
        debug_assert!(unread_keys.is_sorted(), "the keys of a read are sorted");
        if options.allows_follower() && self.may_lack_fills_of_keys(&unread_keys, options.ts) {
            options.forbid_followers();
        }
        if self.has_fill_sources() && !self.fill_for_reads(&unread_keys).await? {
            return self.read_keys_through(unread_keys, options).await;
        }

        let mut pairs =
            options.index_lookup.map_or_else(Vec::new, |lookup| lookup.take_rows(options.ts, &mut unread_keys));
        let needs_sort = !pairs.is_empty() && !unread_keys.is_empty();

        let mut backoff = Backoff::ROUTING;
        let mut lock_wait = LockResolveState::for_point_read(options.ts);
        let mut tries_follower = options.allows_follower();
        while !unread_keys.is_empty() {
            // The keys are sorted, so those in the first key's region are a prefix.
            let route = self.locate(&unread_keys[0], deadline).await?;
            let keys_in_region = unread_keys.partition_point(|key| route.region.range.contains(key)).max(1);
            let request = Body::Get(GetRequest {
                keys: unread_keys[..keys_in_region].to_vec(),
                read_ts: options.ts.0,
                own: options.own_spilled_writes,
                passed: lock_wait.bypassed_txns(),
                wants_lease: false,
                lookup: None,
                leader_read: None,
            });

            let reply = self.attempt_read(&route, request, options, tries_follower, &mut backoff, deadline).await?;
            // This node's follower gets one attempt for each region. Retries go to the leader.
            tries_follower = false;
            let Some(reply) = reply else { continue };

            match parse_get_reply(reply)? {
                Ok(mut response) => {
                    let read_key_count = keys_in_region.saturating_sub(response.unread_key_count as usize);
                    if read_key_count == 0 {
                        return Err(unexpected_response_error("get"));
                    }
                    // Usually one answer covers all keys, and its pairs need not be copied.
                    if read_key_count == unread_keys.len() && pairs.is_empty() {
                        return Ok(response.pairs);
                    }

                    pairs.append(&mut response.pairs);
                    unread_keys.drain(..read_key_count);
                    tries_follower = options.allows_follower();
                    deadline = self.new_operation_deadline();
                }
                // The lock's transaction may commit below the snapshot. The keys stay unread, and are asked for again.
                Err(KeyErrorClass::Locked(lock)) => self.resolve_lock_or_wait(&lock, &mut lock_wait, deadline).await?,
                Err(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }

        if needs_sort {
            pairs.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        }
        Ok(pairs)
    }

    /// Sends a read of one region once: as part of a speculation, to this node's follower, or to the leader. Returns
    /// `None`, after any backoff pause, if the caller should route it again.
    pub(super) async fn attempt_read(
        &self,
        route: &Route,
        mut request: Body,
        options: PointReadOptions<'_>,
        tries_follower: bool,
        backoff: &mut Backoff,
        deadline: Deadline,
    ) -> Result<Option<Reply>, Error> {
        // These two futures are boxed, so that they do not enlarge that of a read from the leader.
        if let Some(txn) = options.speculating_txn {
            return Box::pin(txn.read_speculatively(route, request, deadline)).await.map(Some);
        }
        if tries_follower && self.local_follower_store(route).is_some() {
            return Ok(Box::pin(self.read_follower_after_barrier(route, request, options, deadline)).await);
        }

        if let Some(lookup) = options.index_lookup {
            lookup.ask_for_rows(&mut request, self, route.store);
        }
        let mut attempt = self.send_once_to(route, options.source, request, backoff.attempt_timeout(), deadline).await;
        if let (Some(lookup), AttemptOutcome::Answer(reply)) = (options.index_lookup, &mut attempt) {
            lookup.keep_rows(options.ts, reply);
        }
        self.reply_or_back_off(attempt, backoff, deadline).await
    }

    /// Returns the newest committed value of a key without asking PD for a timestamp, for an autocommit read of one
    /// key. The read is ordered after all transactions that had ended before it. Several calls do not form a snapshot.
    pub async fn get_latest(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.read_latest(key, None).await
    }
}

/// Returns the response of a reply, or the store's refusal. Fails if the reply is of another kind.
pub(super) fn parse_get_reply(reply: Reply) -> Result<Result<GetResponse, KeyErrorClass>, Error> {
    let mut response = response_of!(reply, Get)?;
    match response.error.take() {
        Some(error) => Ok(Err(KeyErrorClass::from(error))),
        None => Ok(Ok(response)),
    }
}
