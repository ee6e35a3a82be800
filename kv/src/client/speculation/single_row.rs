//! Speculative reads, which let a single-row write reach a remote leader in one round trip instead of two.
//!
//! ```text
//!   with a lock     lock and read ──► leader      compute      commit ──► leader
//!   speculative     read ──► own follower         compute      commit, if that version is still the newest ──► leader
//! ```
//!
//! A follower may lag, so a result computed from its version is only valid once the commit has succeeded. After any
//! failure the caller starts again with a lock. A row whose speculation failed is probably hot, so it is not read
//! speculatively for a while.

use bytes::Bytes;
use proto::{
    Timestamp,
    wire::{GetRequest, GetResponse, kv_request::Body, kv_response},
};

use super::log::SpeculativeRead;
use crate::{
    Client, Shortcut, Txn,
    client::routing::{ReadSource, Route},
};

impl Client {
    /// Returns the newest value of `key` in this node's replica. It may be stale, and `None` does not prove that the key
    /// is absent.
    pub async fn get_hint(&self, key: &Bytes) -> Option<Bytes> {
        let route = self.inner.region_map.read().locate(key)?;
        self.read_newest_from_local_replica(&route, key).await.map(|(value, _)| value)
    }

    /// Returns the newest value of `key` in this node's replica, and its commit timestamp.
    async fn read_newest_from_local_replica(&self, route: &Route, key: &Bytes) -> Option<(Bytes, Timestamp)> {
        let mut response = self.read_local_replica(route, key).await?;
        Some((response.pairs.pop()?.value, Timestamp(response.commit_ts)))
    }

    /// Returns what this node's replica knows of `key`, which may be stale.
    pub(in crate::client) async fn read_local_replica(&self, route: &Route, key: &Bytes) -> Option<GetResponse> {
        let store = self.inner.rpc.local_store().filter(|store| route.region.peer_on(*store).is_some())?;
        if self.has_fill_source(key) {
            return None;
        }

        let body = Body::Get(GetRequest { keys: vec![key.clone()], ..GetRequest::default() });
        let request = self.build_request(route, body, self.inner.config.operation_timeout, ReadSource::Nearest);
        match self.inner.rpc.call(store, request).await.ok()?.response.body? {
            kv_response::Body::Get(response) => Some(response),
            _ => None,
        }
    }
}

impl Txn {
    /// Reads a row from this node's follower replica, instead of locking and reading it at a remote leader. This saves
    /// a round trip, but the value may be stale. The caller must then write the row and commit. The commit fails with
    /// `Error::Conflict` if the value was stale or another transaction has locked the row.
    ///
    /// Returns `None` if the caller has to lock the row at the leader instead.
    pub async fn get_speculative(&self, key: &Bytes) -> Option<Bytes> {
        let client = self.round_trip_counting_client();
        let route = client.inner.region_map.read().locate(key).filter(|route| route.known_leader)?;
        if client.local_follower_store(&route).is_none()
            || !client.shortcuts().is_enabled(Shortcut::SpeculativeRow)
            || client.inner.contended_rows.contains(key, client.inner.clock.now())
        {
            return None;
        }

        let (value, commit_ts) = client.read_newest_from_local_replica(&route, key).await?;

        // The commit can check only one such read, and only in a transaction without locks or a read set.
        let mut state = self.state().ok()?;
        if state.speculative_read.is_some()
            || state.tracked_reads.is_some()
            || !state.locks.is_empty()
            || state.spill_state.is_some()
        {
            return None;
        }
        client.shortcuts().record_try(Shortcut::SpeculativeRow);
        state.speculative_read = Some(SpeculativeRead { key: key.clone(), commit_ts });
        Some(value)
    }

    /// Returns the probable value of `key` without a request to another node: the transaction's own write, or the
    /// newest version in this node's replica. It may be stale, and `None` does not prove that the key is absent.
    pub async fn get_hint(&self, key: &Bytes) -> Option<Bytes> {
        if let Some(own_write) = self.own(key) {
            return own_write;
        }
        self.client().get_hint(key).await
    }

    /// Returns whether the transaction has read a row from a follower, with [`Txn::get_speculative`]. If so, its errors
    /// may be due to a stale value.
    pub fn is_speculative(&self) -> bool {
        self.inner.state.lock().speculative_read.is_some()
    }
}
