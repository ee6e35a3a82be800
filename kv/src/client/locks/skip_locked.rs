//! SKIP LOCKED with a LIMIT: one request carries many candidates, and the leader locks the first ones that are free.
//!
//! A request ends before the first candidate in another region, which keeps the order of preference. It is never
//! repeated, because a second attempt may choose other rows. After any trouble the candidates are released, and an
//! ordinary request for the first ones follows.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::future::BoxFuture;
use proto::wire::{LockRowsRequest, kv_request::Body, kv_response};

use super::row_locks::{LockedRow, MAX_KEYS_PER_REQUEST, RowLock};
use crate::{
    Error, Txn,
    client::routing::{AttemptOutcome, Backoff, Route},
    concurrency::row_locks::{LockScope, mode_needs_lock_lease},
};

impl Txn {
    /// Returns whether a statement may read more rows than it needs, as candidates for [`Txn::lock_first_free`].
    pub fn may_read_lock_candidates(&self) -> bool {
        !self.is_serializable() && !self.has_spilled() && !self.is_speculating() && self.substitute_snapshot.is_none()
    }

    /// Locks at most `limit` rows: the first of `candidates` that are free and exist. `lock` must skip locked rows.
    ///
    /// Returns the results for a prefix of `candidates`, at least for the first `limit`. If too few of them are
    /// locked, the caller goes on with the rest. Fails as [`Txn::lock_rows`] does.
    pub fn lock_first_free<'a>(
        &'a self,
        candidates: &'a [Bytes],
        limit: usize,
        lock: &'a RowLock,
    ) -> BoxFuture<'a, Result<Vec<LockedRow>, Error>> {
        Box::pin(async move {
            if (1..candidates.len()).contains(&limit) && self.may_read_lock_candidates() {
                let route = self.client().locate(&candidates[0], self.client().new_operation_deadline()).await?;
                let count = self.count_leading_unlocked_keys(&route, candidates)?;
                let place = self.lock_place();
                // With spare candidates, one request lets the leader choose. If its outcome is unknown, whatever it may
                // have locked is released, and the ordinary request below follows.
                if count > limit {
                    match self.send_skip_locked_request(&route, &candidates[..count], limit, lock).await? {
                        Some(rows) => return self.shrink_row_lock_memory().await.map(|()| rows),
                        None => self.restore_locks(place).await,
                    }
                }
            }

            self.lock_rows(&candidates[..limit.min(candidates.len())], lock).await
        })
    }

    /// Counts the leading candidates that are distinct, lie in the region, and are neither locked nor written by this
    /// transaction. The leader can tell by itself which of those count for the limit.
    fn count_leading_unlocked_keys(&self, route: &Route, candidates: &[Bytes]) -> Result<usize, Error> {
        let state = self.state()?;
        let mut earlier_keys = BTreeSet::new();
        let plain = candidates.iter().take(MAX_KEYS_PER_REQUEST).take_while(|&key| {
            route.region.range.contains(key)
                && state.locks.mode(key).is_none()
                && state.newest_write_of_key(key).is_none()
                && earlier_keys.insert(key)
        });
        Ok(plain.count())
    }

    /// Sends the request once. Returns `None` if it is unknown which of `keys` are locked.
    async fn send_skip_locked_request(
        &self,
        route: &Route,
        keys: &[Bytes],
        limit: usize,
        lock: &RowLock,
    ) -> Result<Option<Vec<LockedRow>>, Error> {
        let client = self.round_trip_counting_client();
        let timeout = Backoff::ROUTING.attempt_timeout();

        self.start_lock_heartbeat();
        // The request is recorded before it is sent, so that the locks are released even if its answer is lost.
        self.state()?.locks.record_request(keys, lock.mode, route.store);
        let request = self.build_lock_request(keys, lock, self.read_ts_taken().unwrap_or_default().0)?;
        let body = Body::LockRows(LockRowsRequest { limit: limit as u32, ..request });
        // Some lock modes come with a lease, a time for which the leader keeps the lock. It counts from before the
        // request.
        let lease_start = mode_needs_lock_lease(lock.mode).then(|| client.inner.clock.now());

        let AttemptOutcome::Answer(reply) =
            client.send_once(route, body, timeout, client.new_operation_deadline()).await
        else {
            return Ok(None);
        };
        let Some(kv_response::Body::LockRows(response)) = reply.response.body else { return Ok(None) };
        if !(limit..=keys.len()).contains(&response.rows.len()) {
            return Ok(None);
        }

        // The leader has stopped at the limit, and has not locked the later keys.
        for key in &keys[response.rows.len()..] {
            self.state()?.locks.cancel_request(key);
        }
        let scope = LockScope::from(&response);
        let rows = self.on_locks_granted(keys, scope, lock, lease_start, response.rows)?;
        self.keep_locked_values(keys, &rows, lock);
        Ok(Some(rows))
    }
}
