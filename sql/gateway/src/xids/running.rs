//! A transaction's id from its assignment to the transaction's end, which the gateway's log learns on every path.

use std::{pin::pin, sync::Arc, time::Duration};

use catalog::{LeasedCatalog, error::SqlResult};
use futures::{
    FutureExt,
    future::{BoxFuture, Either, select},
};
use kv::{CommitBound, CommitOptions, CommitTsFloor, LockRelease, Txn};
use parking_lot::Mutex;
use proto::{Timestamp, wire::XidStatus};

use super::{Xids, log::StepId};
use crate::{Gateway, config::GatewayConfig};

/// The least `xid` of a transaction. The type `xid` has the low 32 bits of an id, and its lower values are special.
const FIRST_NORMAL_XID: u32 = 3;
/// How long a transaction that ends without a commit timestamp waits for a timestamp of PD.
const END_TS_PATIENCE: Duration = Duration::from_secs(1);

/// A request to PD for an id. Dropping it tells the log the result, also if the statement is cancelled.
struct Assignment<'a> {
    xids: &'a Xids,
    step: StepId,
    xid: Option<u64>,
}

impl Drop for Assignment<'_> {
    fn drop(&mut self) {
        self.xids.finish_step(|log| log.finish_assignment(self.step, self.xid));
    }
}

/// A commit under way, which may outlast its session's wait. Dropping it tells the log the result.
struct Commit<'a> {
    xids: &'a Xids,
    step: StepId,
    /// Lies above the timestamps that the transaction may have committed at.
    bound: Option<CommitBound>,
    /// The transaction's end, once that is known.
    end: Option<(Timestamp, XidStatus)>,
}

impl Drop for Commit<'_> {
    fn drop(&mut self) {
        let latest_end = || (self.bound.as_ref().map_or(Timestamp::MAX, CommitBound::now), XidStatus::Unknown);
        let (end_ts, status) = self.end.unwrap_or_else(latest_end);
        self.xids.finish_step(|log| log.finish_end(self.step, end_ts, status));
    }
}

/// How far a transaction has come.
enum Phase {
    Open,
    /// PREPARE has begun. It commits a record below this bound, which from then on tells that the transaction runs.
    Preparing(CommitBound),
    /// The log knows of the end, or learns of it from a commit or a task.
    Ending,
}

/// The id of an open transaction. Dropping it ends the transaction in the log, like [`RunningXid::end`].
pub struct RunningXid {
    xid: u64,
    /// The number of the gateway's expired leases before the assignment.
    lapses: u64,
    phase: Mutex<Phase>,
    xids: Arc<Xids>,
    catalog: Arc<LeasedCatalog>,
    config: GatewayConfig,
}

impl Gateway {
    /// Assigns a new transaction id.
    pub fn assign_xid(&self) -> BoxFuture<'_, SqlResult<RunningXid>> {
        Box::pin(async move {
            let catalog = Arc::clone(self.leased_catalog()?);
            let xids = &self.backends().xids;
            // The gateway must not retire before its log knows of the assignment.
            let mut registered_at_lapse = xids.registered_at_lapse.lock().await;
            let lapses = self.register_as_issuer(&mut registered_at_lapse).await?;
            let step = xids.log.lock().begin_assignment();
            drop(registered_at_lapse);

            let mut assignment = Assignment { xids, step, xid: None };
            let mut xid = 0;
            while (xid as u32) < FIRST_NORMAL_XID {
                xid = self.client().timestamp().await?.0;
            }
            assignment.xid = Some(xid);
            drop(assignment);

            let phase = Mutex::new(Phase::Open);
            Ok(RunningXid { xid, lapses, phase, xids: Arc::clone(xids), catalog, config: self.config().clone() })
        })
    }
}

impl RunningXid {
    /// Returns the id.
    pub fn get(&self) -> u64 {
        self.xid
    }

    /// Fails if the gateway's lease has expired since the assignment, because snapshots may have counted the transaction
    /// as ended then. Call it after the schema fence has begun the commit: a later expiry lowers the commit's bound.
    fn check_lease(&self) -> Result<(), kv::Error> {
        if self.catalog.lapses() == self.lapses { Ok(()) } else { Err(kv::Error::Fenced) }
    }

    /// Commits the transaction, like [`Txn::commit`].
    pub fn commit<'a>(&'a self, txn: &'a Txn, options: CommitOptions) -> BoxFuture<'a, Result<Timestamp, kv::Error>> {
        Box::pin(async move {
            self.check_lease().inspect_err(|_| txn.rollback())?;
            let step = self.xids.log.lock().begin_end(self.xid);
            let mut commit = Commit { xids: &self.xids, step, bound: options.max_commit_ts.clone(), end: None };
            *self.phase.lock() = Phase::Ending;

            let outcome = txn.commit(CommitOptions { floor: CommitTsFloor::Pd, ..options }).await;
            let (commit_ts, status) = match &outcome {
                Err(kv::Error::CommitUnknown(_)) => return outcome,
                // A commit without writes has no timestamp, and returns that of its start.
                Ok(commit_ts) => (Some(*commit_ts).filter(|ts| *ts != txn.start_ts()), XidStatus::Committed),
                Err(_) => (None, XidStatus::Aborted),
            };
            let end_ts = match commit_ts {
                Some(commit_ts) => commit_ts,
                None => timestamp_now(&self.config).await.unwrap_or(Timestamp(self.xid)),
            };

            commit.end = Some((end_ts, status));
            drop(commit);
            outcome
        })
    }

    /// Records that PREPARE is about to commit the transaction's record below `bound`.
    pub fn begin_prepare(&self, bound: CommitBound) -> SqlResult<()> {
        self.check_lease()?;
        *self.phase.lock() = Phase::Preparing(bound);
        Ok(())
    }

    /// Ends the transaction in the log, unless its commit does that. If that needs a timestamp, returns a future after
    /// which all new snapshots know of the end. It need not be awaited.
    pub fn end(&self) -> Option<LockRelease> {
        let phase = std::mem::replace(&mut *self.phase.lock(), Phase::Ending);
        let (status, fallback_ts) = match phase {
            Phase::Ending => return None,
            Phase::Open => (XidStatus::Aborted, Timestamp(self.xid)),
            Phase::Preparing(bound) => (XidStatus::Unknown, bound.now()),
        };

        let step = self.xids.log.lock().begin_end(self.xid);
        let xids = Arc::clone(&self.xids);
        let config = self.config.clone();
        let ending = async move {
            let end_ts = timestamp_now(&config).await.unwrap_or(fallback_ts);
            xids.finish_step(|log| log.finish_end(step, end_ts, status));
        };
        let ending = ending.boxed().shared();
        self.config.spawn.spawn(ending.clone().boxed());
        Some(ending)
    }
}

impl Drop for RunningXid {
    fn drop(&mut self) {
        drop(self.end());
    }
}

/// Returns a new timestamp; `None` if PD does not answer soon.
async fn timestamp_now(config: &GatewayConfig) -> Option<Timestamp> {
    match select(pin!(config.client.timestamp()), config.clock.sleep(END_TS_PATIENCE)).await {
        Either::Left((timestamp, _)) => timestamp.ok(),
        Either::Right(_) => None,
    }
}
