//! Follower reads: a historical read goes to this node's own replica if that has caught up, otherwise to the leader.
//!
//! ```text
//!   own store ── has all versions visible at the timestamp? ──► answer
//!       │ not yet, a lock, a merge, no replica …
//!       ▼
//!   leader ──► answer        if the leader is silent, the next replica tried answers if it can
//! ```
//!
//! A read at a current snapshot goes the same way after a read barrier (`barrier.rs`).
//!
//! A refusal by the local store does not update the region map, because it says nothing about the leader.

use std::time::Duration;

use proto::{StoreId, Timestamp, wire::kv_request::Body};

use super::point::PointReadOptions;
use crate::{
    Client, Error, Reply, Shortcut, Txn,
    client::routing::{Deadline, ReadSource, Route},
};

impl Client {
    /// Begins a read-only transaction at a timestamp that PD has issued earlier. It reads from the nearest replicas
    /// that have caught up to it.
    pub fn begin_near(&self, ts: Timestamp) -> Txn {
        Txn::new(self.clone(), ts, None, ReadSource::Nearest)
    }

    /// Returns a timestamp from PD that is at most `age` old by this node's clock. Usually needs no request.
    pub async fn recent_timestamp(&self, age: Duration) -> Result<Timestamp, Error> {
        let (ts, requested_at) = *self.inner.newest_pd_timestamp.lock();
        if ts != Timestamp::ZERO && self.inner.clock.now().since(requested_at) < age {
            return Ok(ts);
        }
        self.timestamp().await
    }

    /// Returns this node's store if it has a replica of the region, and the leader is elsewhere.
    pub(in crate::client) fn local_follower_store(&self, route: &Route) -> Option<StoreId> {
        let local_store = self.inner.rpc.local_store()?;
        let is_follower = local_store != route.store && route.region.peer_on(local_store).is_some();
        is_follower.then_some(local_store)
    }

    /// Like [`Client::read_local_follower`], but first passes the read's barrier if it has one.
    pub(super) async fn read_follower_after_barrier(
        &self,
        route: &Route,
        body: Body,
        options: PointReadOptions<'_>,
        deadline: Deadline,
    ) -> Option<Reply> {
        match options.barrier {
            Some(barrier) => barrier.try_follower_read(self, options.ts, route, body, deadline).await,
            None => self.read_local_follower(route, body, deadline).await,
        }
    }

    /// Sends a read to this node's own replica of a region whose leader is elsewhere. Returns `None` if there is no
    /// such replica, or it refuses.
    pub(in crate::client) async fn read_local_follower(
        &self,
        route: &Route,
        body: Body,
        deadline: Deadline,
    ) -> Option<Reply> {
        let follower =
            self.local_follower_store(route).filter(|_| self.shortcuts().is_enabled(Shortcut::FollowerRead))?;
        let request = self.build_request(route, body, self.time_until(deadline), ReadSource::Nearest);
        self.count_round_trip(route);

        let reply = self.inner.rpc.call(follower, request).await.ok();
        let answer = reply.filter(|reply| reply.response.region_error.is_none());
        self.shortcuts().record_outcome(Shortcut::FollowerRead, answer)
    }
}
