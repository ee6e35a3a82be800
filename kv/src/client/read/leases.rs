//! The gateway's half of read leases: this node's follower answers latest-version reads of a quiet table.
//!
//! ```text
//!   read ── time to ask for a lease? ── no ──► own replica ── the lease still holds? ──► answer
//!                 │ yes                            │ no lease, a lock, or the replica lags
//!                 └───────────► leader ◄───────────┘
//! ```
//!
//! The leader's half, and why it is correct, is in `service/caches/read_leases.rs`.
//!
//! A lease covers one table in one region and epoch, and counts from the sending of the read that has asked for it. It
//! delays the table's next write, so the gateway asks only where it gains: for tables that it reads more than twice in
//! a lease's length. Slow reads do not count, because over a slow link a lease is mostly over when it arrives.

use bytes::Bytes;
use proto::{
    LogIndex, Timestamp, keyspace,
    wire::{GetRequest, kv_request::Body, kv_response},
};
use raftstore::{Instant, Target};

use super::{lease_table::LeasedRegionAndTable, point::parse_get_reply, statement_cache::IndexLookup};
use crate::{Client, Error, Shortcut, client::routing::Route, error::KeyErrorClass, protocol::READ_LEASE_DURATION};

impl Client {
    /// Reads the newest version of `key` under a lease, or else at the leader, which may answer with a key error.
    pub(super) async fn try_read_latest(
        &self,
        key: &Bytes,
        index_lookup: Option<&IndexLookup>,
    ) -> Result<Result<Option<Bytes>, KeyErrorClass>, Error> {
        let clock = &self.inner.clock;
        let leases = &self.inner.read_leases;
        let start = clock.now();

        // A lease is the leader's promise not to write a table for a time, in which this node's follower may answer.
        // When a new one is due, the read goes to the leader and asks for it.
        let mut wants_lease = false;
        let scope =
            self.inner.region_map.read().locate(key).and_then(|route| self.leasable_region_and_table(&route, key));
        if let Some(scope) = scope.filter(|_| self.shortcuts().is_enabled(Shortcut::ReadLease)) {
            let (is_due, lease) =
                leases.update_lease_state(scope, |entry| (entry.claim_lease_request(start), entry.lease));
            wants_lease = is_due;

            let target = Target { region: scope.0, epoch: scope.1, term: None };
            if let Some((end, read_index)) = lease.filter(|(end, _)| !wants_lease && start < *end)
                && let Some(value) = self.read_under_lease(&target, read_index, end, key)
            {
                // The read counts towards the demand that keeps the lease renewed, as one that took no time.
                leases.update_lease_state(scope, |entry| entry.count_read(start, start));
                return Ok(Ok(value));
            }
        }

        let request = || {
            let mut request = Body::Get(GetRequest { keys: vec![key.clone()], wants_lease, ..Default::default() });
            if let Some(lookup) = index_lookup {
                let route = self.inner.region_map.read().locate(key);
                if let Some(route) = route {
                    lookup.ask_for_rows(&mut request, self, route.store);
                }
            }
            request
        };
        let (route, mut reply) = self.call(key, self.new_operation_deadline(), request).await?;
        if let Some(lookup) = index_lookup {
            lookup.keep_rows(Timestamp::ZERO, &mut reply);
        }

        if let (Some(scope), Some(kv_response::Body::Get(get))) =
            (self.leasable_region_and_table(&route, key), &reply.response.body)
        {
            leases.update_lease_state(scope, |entry| {
                entry.count_read(start, clock.now());
                // The lease counts from before the request, so it ends here no later than at the leader.
                entry.lease =
                    entry.lease.max(get.lease_index.map(|index| (start + READ_LEASE_DURATION, LogIndex(index))));
            });
        }

        Ok(parse_get_reply(reply)?.map(|response| response.pairs.into_iter().next().map(|pair| pair.value)))
    }

    /// Reads the newest version of `key` in this node's follower, under the lease that lasts until `end`. Returns `None`
    /// if the leader must answer.
    fn read_under_lease(&self, target: &Target, index: LogIndex, end: Instant, key: &[u8]) -> Option<Option<Bytes>> {
        // The lease must still hold after the read, because the leader may accept a write as soon as it has ended.
        let value = self.inner.rpc.get_under_lease(target, index, key);
        let value = value.filter(|_| self.inner.clock.lease_time().is_within(end.earlier_by(READ_LEASE_DURATION), end));
        self.shortcuts().record_outcome(Shortcut::ReadLease, value)
    }

    /// Returns `None` unless `key` belongs to a user table without a fill source, and this node follows its region.
    fn leasable_region_and_table(&self, route: &Route, key: &[u8]) -> Option<LeasedRegionAndTable> {
        self.local_follower_store(route).filter(|_| !self.has_fill_source(key))?;
        Some((route.region.id, route.region.epoch, keyspace::user_table(key)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::read::lease_table::ReadLeaseState;
    use std::time::Duration;

    #[test]
    fn only_frequent_and_fast_reads_ask_for_leases() {
        let requests_in_a_second = |interval_ms: usize, latency_ms: u64| {
            let mut entry = ReadLeaseState::default();
            let mut requests = 0;
            for start in (0..1000).step_by(interval_ms).map(|ms| Instant(Duration::from_millis(ms))) {
                requests += u32::from(entry.claim_lease_request(start));
                entry.count_read(start, start + Duration::from_millis(latency_ms));
            }
            requests
        };

        assert_eq!([requests_in_a_second(1, 1), requests_in_a_second(30, 1), requests_in_a_second(1, 30)], [25, 0, 0]);
    }
}
