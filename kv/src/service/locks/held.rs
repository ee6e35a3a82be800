//! Handles the requests about row locks that take no new ones: keeping, checking, packing, releasing and listing them.

use std::{pin::pin, time::Duration};

use futures::future::{Either, select};
use proto::{
    RegionId, Timestamp,
    wire::{
        KeyError, RegionError, RowLocksAction, RowLocksRequest, RowLocksResponse, key_error::Kind, kv_response::Body,
    },
};

use super::locking::MAX_LOCK_WAIT;
use crate::{
    Reply,
    concurrency::row_locks::{HandoverState, LockScope, MAX_LOCK_TTL, Waiter},
    planted::Planted,
    service::request::{RequestContext, check_keys_in_region, reply_with_body},
    waits::WaitEvent,
};

/// Maximum number of locks that a store returns when asked to list them. It exceeds a session's advisory locks, which
/// sort before the rows of tables. `pg_stat_activity` asks for the list too, so it must stay cheap.
const MAX_LISTED_LOCKS: usize = 25_000;
/// When a transaction waits for many others to end, only this many are reported to deadlock detection. A deadlock with
/// one of the rest is found later, once some of the reported transactions have ended.
const MAX_AWAITED_TXNS: usize = 1_000;

fn response(is_held: bool) -> RowLocksResponse {
    RowLocksResponse { held: is_held, ..Default::default() }
}

impl RequestContext<'_> {
    /// The response's `held` is false only if a check, a packing, an announcement or a handover has failed.
    pub(crate) async fn manage_held_row_locks(&self, request: RowLocksRequest) -> Result<Reply, RegionError> {
        let answer = match request.action() {
            RowLocksAction::Release | RowLocksAction::Downgrade => self.release_or_downgrade(&request).await?,
            RowLocksAction::Check => response(self.check_row_locks(&request).await?),
            RowLocksAction::Pack => response(self.pack_row_locks(&request).await?),
            RowLocksAction::Keep => response(self.keep_row_locks(request).await?),
            RowLocksAction::Await => self.wait_for_txns(request).await?,
            RowLocksAction::List => {
                RowLocksResponse { locks: self.inner.row_locks.list_locks(MAX_LISTED_LOCKS), ..Default::default() }
            }
        };
        Ok(reply_with_body(Body::RowLocks(answer)))
    }

    async fn keep_row_locks(&self, request: RowLocksRequest) -> Result<bool, RegionError> {
        if let Some(successor) = request.announcement {
            if successor.is_merge {
                // The merge would change the epoch for which the region's own handover is on its way.
                let own_handover =
                    self.inner.outwait_grace(RegionId(successor.region_id), &[], HandoverState::Announced);
                self.await_with_deadline(
                    WaitEvent::Lease,
                    "waiting for the row locks of the previous leader",
                    own_handover,
                )
                .await?;
            }
            return Ok(self.inner.accept_announcement(successor));
        }
        if let Some(successor) = request.withdrawal {
            self.inner.give_up_arrival(successor.into());
        }
        if let Some(handover) = request.handover {
            return Ok(self.inner.receive_handover(&self.snapshot().await?, *handover));
        }

        let ttl = Duration::from_millis(request.ttl_ms).min(MAX_LOCK_TTL);
        self.inner.row_locks.extend_ttl(&request.transactions, self.inner.clock.now() + ttl);
        Ok(true)
    }

    /// Returns whether the request is for a region's leader, and not for this store as such.
    fn is_for_leader(&self) -> bool {
        self.addressed_region.region.0 != 0
    }

    /// Checks that this store leads the region, and waits for an announced handover of the request's keys.
    async fn wait_until_leader_has_locks(&self, request: &RowLocksRequest) -> Result<(), RegionError> {
        self.snapshot().await?;
        self.wait_for_handover(&request.keys, HandoverState::Announced).await
    }

    async fn release_or_downgrade(&self, request: &RowLocksRequest) -> Result<RowLocksResponse, RegionError> {
        if self.is_for_leader() {
            self.wait_until_leader_has_locks(request).await?;
        }

        let row_locks = &self.inner.row_locks;
        let reads = self.inner.concurrency.newest_read_tracker();
        let owner = Timestamp(request.start_ts);
        let has_all = if request.action() == RowLocksAction::Downgrade {
            row_locks.downgrade(owner, &request.keys, request.mode(), request.downgrades)
        } else {
            // The releasing transaction may have read these rows, so their next writer must commit after it. To
            // ensure that, treat the release as a latest-version read of each row (`newest.rs`).
            for key in &request.keys {
                reads.record_read(key);
            }
            if row_locks.has_packed_shared_locks(owner) {
                reads.record_read_of_all_keys();
            }
            row_locks.release(owner, &request.keys)
        };

        if has_all {
            return Ok(response(true));
        }
        if self.is_for_leader() {
            return self.refuse_if_moved().map(|()| response(true));
        }

        // An earlier process of this store may have handed the locks over. A process's id is a timestamp from its life.
        let predates_process = reads.process_id_and_read_count().is_none_or(|process| owner.0 <= process.life);
        Ok(RowLocksResponse { may_have_moved: predates_process || row_locks.may_have_moved(owner), ..response(true) })
    }

    /// Returns whether the locks were held without interruption, and renews their lease.
    async fn check_row_locks(&self, request: &RowLocksRequest) -> Result<bool, RegionError> {
        let snapshot = self.snapshot().await?;
        check_keys_in_region(&snapshot.region, request.keys.iter().map(|key| key.as_ref()))?;
        let tenure = self.tenure_of(&snapshot);
        self.wait_for_handover(&request.keys, HandoverState::Possible).await?;

        let owner = Timestamp(request.start_ts);
        let grant = LockScope::from(request.granted.unwrap_or_default());
        let is_held = self.inner.row_locks.renew_lease_and_check(owner, |locks, now| match &request.pack {
            Some(part) => locks.holds_pack(part, owner, grant, &tenure, now),
            // A client of cluster version 8 does not name the pack that it checks.
            None if request.keys.is_empty() => grant.has_leader_of(tenure.scope) && tenure.merges.is_empty(),
            None => request.keys.iter().all(|key| locks.holds(key, owner, grant, &tenure, now)),
        });
        if is_held || self.inner.planted_bug.has(Planted::TrustLostRowLocks) || self.inner.trusts_lost_handover(grant) {
            return Ok(true);
        }
        self.refuse_if_moved().map(|()| false)
    }

    async fn pack_row_locks(&self, request: &RowLocksRequest) -> Result<bool, RegionError> {
        let snapshot = self.snapshot().await?;
        if !request.keys.iter().skip(1).all(|row| snapshot.region.range.contains(row)) {
            return Ok(false);
        }
        let tenure = self.tenure_of(&snapshot);
        self.wait_for_handover(&request.keys, HandoverState::Possible).await?;

        let owner = Timestamp(request.start_ts);
        let grant = request.granted.unwrap_or_default().into();
        if self.inner.row_locks.pack_shared_locks(owner, &request.keys, request.mode(), grant, &tenure) {
            return Ok(true);
        }
        self.refuse_if_moved().map(|()| false)
    }

    /// Registers a wait for other transactions with deadlock detection, and answers after a while or at a deadlock.
    async fn wait_for_txns(&self, request: RowLocksRequest) -> Result<RowLocksResponse, RegionError> {
        if self.is_for_leader() {
            self.wait_until_leader_has_locks(&request).await?;
        }

        let row_locks = &self.inner.row_locks;
        let clock = &self.inner.clock;
        let owner = Timestamp(request.start_ts);
        let others: Vec<Timestamp> = request.transactions.into_iter().take(MAX_AWAITED_TXNS).map(Timestamp).collect();
        let waiter = Waiter { label: request.label, twin: Timestamp(request.twin) };
        let txn_wait = request.keys.first().and_then(|key| row_locks.register_txn_wait(owner, key, others, waiter));

        let slice = (self.deadline.since(clock.now()) / 2).min(MAX_LOCK_WAIT);
        let deadlock = match txn_wait {
            // The transaction no longer holds the row, for example after its leader has died. Sleep anyway, or the
            // client would repeat the request in a tight loop.
            None => {
                clock.sleep(slice).await;
                None
            }
            Some(mut txn_wait) => match select(pin!(txn_wait.wait_for_deadlock()), clock.sleep(slice)).await {
                Either::Left((Some(deadlock), _)) => Some(KeyError { kind: Some(Kind::Deadlock(deadlock)) }),
                Either::Left((None, _)) | Either::Right(_) => None,
            },
        };
        Ok(RowLocksResponse { error: deadlock, ..response(true) })
    }
}
