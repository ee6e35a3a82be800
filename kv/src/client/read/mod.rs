//! Point reads: one key or several, at a timestamp or the newest.

pub(super) mod barrier;
mod cached_read;
pub(super) mod follower_read;
pub(super) mod leases;
pub(super) mod scan;
pub(super) mod snapshot;
pub(super) mod spans;
pub(super) mod substitute;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use proto::{
    Timestamp,
    wire::{GetRequest, KeyValue, OwnWrites, kv_request::Body, kv_response},
};

use self::{barrier::ReadBarrier, follower_read::ReadSource};
use super::{Client, backoff::Backoff, locks::resolver::LockResolveState, route::Deadline};
use crate::{Error, Reply, error::KeyErrorClass};

/// Maximum number of keys in one request. Bounds the memory that a store uses for one caller.
const MAX_KEYS: usize = 1024;

/// The parameters of a read.
#[derive(Clone, Copy)]
pub(crate) struct PointReadOptions<'a> {
    /// The timestamp to read at.
    pub(crate) ts: Timestamp,
    /// Which replicas may answer.
    pub(crate) source: ReadSource,
    /// Which of the transaction's spilled writes (uncommitted, but already in the stores) the read sees, if it has any.
    pub(crate) own: Option<OwnWrites>,
    /// The barrier after which this node's follower may answer instead of the leader.
    pub(crate) barrier: Option<&'a ReadBarrier>,
    /// The handle that makes and records the read, if it speculates.
    pub(crate) speculation: Option<&'a super::Txn>,
}

impl PointReadOptions<'_> {
    fn allows_follower(&self) -> bool {
        self.source == ReadSource::Nearest || self.barrier.is_some()
    }
}

impl Client {
    /// Returns the newest committed value of `key`. If a lock blocks the read, reads at a fresh timestamp instead.
    pub(crate) async fn read_latest(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        let key = Bytes::copy_from_slice(key);
        let result = self.try_read_latest(&key).await?;
        match result {
            Ok(value) => Ok(value),
            Err(KeyErrorClass::Locked(_)) => {
                let ts = self.timestamp().await?;
                self.read_at(
                    key,
                    PointReadOptions { ts, source: ReadSource::Leader, own: None, barrier: None, speculation: None },
                )
                .await
            }
            Err(refusal) => Err(unexpected_key_error(refusal)),
        }
    }

    /// Returns the value of `key` that is visible at `at`.
    pub(crate) fn read_at<'a>(
        &'a self,
        key: Bytes,
        at: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            let pairs = self.read_region(vec![key], at, self.deadline()).await?;
            Ok(pairs.into_iter().next().map(|p| p.value))
        })
    }

    /// Reads sorted, distinct keys, and returns those that exist, in order.
    pub(crate) fn read_many<'a>(
        &'a self,
        keys: Vec<Bytes>,
        at: PointReadOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<KeyValue>, Error>> {
        Box::pin(async move {
            let deadline = self.deadline();
            let is_in_one_region = |first: &Bytes, last: &Bytes| {
                self.inner.regions.read().locate(first).is_some_and(|route| route.region.range.contains(last))
            };
            if !matches!(&keys[..], [first, .., last] if keys.len() > MAX_KEYS || !is_in_one_region(first, last)) {
                return self.read_region(keys, at, deadline).await;
            }
            let groups = self.group(keys, |k| k, deadline).await?;
            let parts = groups.iter().flat_map(|(_, keys)| keys.chunks(MAX_KEYS));
            let parts = try_join_all(parts.map(|keys| self.read_region(keys.to_vec(), at, deadline))).await?;
            Ok(parts.into_iter().flatten().collect())
        })
    }

    /// Reads keys that are expected to lie in one region. Uses several requests if the region has been split meanwhile.
    async fn read_region(
        &self,
        keys: Vec<Bytes>,
        at @ PointReadOptions { ts, source: from, own, .. }: PointReadOptions<'_>,
        deadline: Deadline,
    ) -> Result<Vec<KeyValue>, Error> {
        let mut found: Vec<KeyValue> = Vec::new();
        let mut rest = keys;
        let mut backoff = Backoff::ROUTING;
        let mut wait = LockResolveState::for_point_read(ts);
        let mut ask_near = at.allows_follower();
        while !rest.is_empty() {
            let route = self.locate(&rest[0], deadline).await?;
            let inside = rest.partition_point(|k| route.region.range.contains(k)).max(1);
            let request = GetRequest {
                keys: rest[..inside].to_vec(),
                read_ts: ts.0,
                own,
                passed: wait.bypassed_txns(),
                wants_lease: false,
            };
            let reply = match std::mem::take(&mut ask_near) && self.local_follower(&route).is_some() {
                _ if let Some(txn) = at.speculation => {
                    Some(Box::pin(txn.read_speculatively(&route, Body::Get(request), deadline)).await?)
                }
                true => Box::pin(self.read_nearby(&route, Body::Get(request), at, deadline)).await,
                false => {
                    let request = Body::Get(request);
                    let patience = backoff.attempt_timeout();
                    let attempt = self.send_once_to(&route, from, request, patience, deadline).await;
                    self.finish_attempt(attempt, &mut backoff, deadline).await?
                }
            };
            let Some(reply) = reply else { continue };
            match parse_get_reply(reply)? {
                Ok(mut pairs) => {
                    if inside == rest.len() && found.is_empty() {
                        return Ok(pairs);
                    }
                    found.append(&mut pairs);
                    rest.drain(..inside);
                    ask_near = at.allows_follower();
                }
                Err(KeyErrorClass::Locked(lock)) => self.resolve_or_wait(&lock, &mut wait, deadline).await?,
                Err(refusal) => return Err(unexpected_key_error(refusal)),
            }
        }
        Ok(found)
    }
}

fn parse_get_reply(reply: Reply) -> Result<Result<Vec<KeyValue>, KeyErrorClass>, Error> {
    match reply.response.body {
        Some(kv_response::Body::Get(get)) => Ok(match get.error {
            Some(error) => Err(KeyErrorClass::from(error)),
            None => Ok(get.pairs),
        }),
        _ => Err(wrong_answer("get")),
    }
}

/// Returns the error for a response whose type does not match the request.
pub(crate) fn wrong_answer(description: &str) -> Error {
    Error::Corrupt(format!("the answer to a {description} request is of another kind"))
}

/// Converts a store's key error into the final error for the caller. Kinds that the request should never get become
/// `Error::Corrupt`.
pub(crate) fn unexpected_key_error(refusal: KeyErrorClass) -> Error {
    match refusal {
        KeyErrorClass::Error(error) => error,
        KeyErrorClass::Locked(lock) => {
            Error::Corrupt(format!("unexpected lock on key {}", crate::error::abbreviate_key(&lock.key)))
        }
        KeyErrorClass::CommitTsTooLow(ts) => {
            Error::Corrupt(format!("unexpected demand for a commit timestamp of {ts}"))
        }
        KeyErrorClass::TxnNotFound => Error::Corrupt("unexpected answer: transaction not found".into()),
    }
}
