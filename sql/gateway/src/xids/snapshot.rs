//! Asks the cluster which transactions a snapshot counts as running, and what has become of a transaction.

use std::{collections::BTreeSet, time::Duration};

use catalog::{
    error::{SqlError, SqlResult, SqlState},
    store::{
        prepared::{self, PreparedRecord},
        xid_issuers::{self, Issuer},
    },
};
use futures::future::{BoxFuture, join_all, try_join};
use kv::{PreparedState, Txn};
use proto::{
    Timestamp,
    version::Feature,
    wire::{GatewayResponse, XidReport, XidReportRequest, XidStatus, XidStatusRequest, gateway_request::Body},
};

use super::{XID_BEING_ASSIGNED, XidSnapshot};
use crate::Gateway;

/// How long a snapshot waits for an issuer that does not answer. PD declares a dead one gone within this time.
const ISSUER_PATIENCE: Duration = Duration::from_secs(20);
/// How long a snapshot waits for the timestamp of a commit, before it counts that transaction as running.
const COMMIT_PATIENCE: Duration = Duration::from_secs(2);
/// The pause before an issuer that has not answered is asked again.
const ISSUER_PAUSE: Duration = Duration::from_millis(50);
/// The pause before the sessions are listed again, while one of them is fetching its id.
const ASSIGNMENT_PAUSE: Duration = Duration::from_millis(1);

/// The snapshot that is to be described by transaction ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotRequest {
    /// The timestamp at which the statement reads.
    pub read_ts: Timestamp,
    /// `read_ts`, or a later timestamp that PD has issued.
    pub xmax: u64,
    /// Whether the client has chosen `read_ts`, so that a second attempt would not get a newer one.
    pub is_as_of: bool,
}

impl SnapshotRequest {
    fn lost_issuer_error(&self, issuer: Issuer) -> SqlError {
        let state = if self.is_as_of { SqlState::SNAPSHOT_TOO_OLD } else { SqlState::SERIALIZATION_FAILURE };
        let detail = format!("The node of store {} has stopped, and only it knew its transactions.", issuer.store);
        unknown_snapshot_error(state).with_detail(detail).with_hint("Repeat the transaction with a newer snapshot.")
    }
}

fn unknown_snapshot_error(state: SqlState) -> SqlError {
    SqlError::new(state, "could not determine which transactions were running at the snapshot")
}

impl Gateway {
    /// Describes a snapshot of the transaction `own_xid`, which is 0 without an id.
    ///
    /// Fails with 72000 if a log does not reach back that far, with 40001 if a log is lost, and with 57P03 if a node has
    /// a lease but cannot be reached.
    pub fn xid_snapshot(&self, request: SnapshotRequest, own_xid: u64) -> BoxFuture<'_, SqlResult<XidSnapshot>> {
        Box::pin(async move {
            let txn = self.client().begin_at(request.read_ts);
            let (in_sessions, prepared) =
                try_join(self.running_in_sessions(&txn, request), self.running_as_prepared(&txn)).await?;

            let running = in_sessions.into_iter().chain(prepared).filter(|xid| *xid < request.xmax);
            Ok(XidSnapshot::new(request.xmax, running.collect(), own_xid))
        })
    }

    /// Returns the transactions that ran in sessions at the snapshot of `txn`, or have got their ids since.
    async fn running_in_sessions(&self, txn: &Txn, request: SnapshotRequest) -> SqlResult<Vec<u64>> {
        let mut issuers = xid_issuers::read(txn).await?;
        if request.xmax > request.read_ts.0 {
            let later = self.client().begin_at(Timestamp(request.xmax));
            issuers.extend(xid_issuers::changed_between(txn, &later).await?);
        }

        let mut running = self.running_without_log(&issuers).await?;
        for reported in join_all(issuers.iter().map(|issuer| self.running_at_issuer(*issuer, request))).await {
            running.extend(reported?);
        }
        Ok(running)
    }

    /// Asks an issuer until its report is complete.
    async fn running_at_issuer(&self, issuer: Issuer, request: SnapshotRequest) -> SqlResult<Vec<u64>> {
        let clock = &self.config().clock;
        let began = clock.now();
        loop {
            let report = self.ask_issuer(issuer, request).await;
            let waited = clock.now().since(began);
            match report {
                Some(report) if report.is_too_old => {
                    let detail = format!("Too many transactions have ended since on store {}.", issuer.store);
                    let error = unknown_snapshot_error(SqlState::SNAPSHOT_TOO_OLD).with_detail(detail);
                    return Err(error.with_hint("Call the function earlier in the transaction."));
                }
                Some(report) if report.awaits_id || (report.awaits_end && waited < COMMIT_PATIENCE) => {}
                Some(report) => return Ok(report.running),
                // The removal comes first, so that the next snapshot does not need this issuer.
                None if !self.remove_lapsed_issuers().await?.contains(&issuer) => {
                    return Err(request.lost_issuer_error(issuer));
                }
                None => clock.sleep(ISSUER_PAUSE).await,
            }

            if waited >= ISSUER_PATIENCE {
                let reason = format!("The node of store {} does not tell which transactions it runs.", issuer.store);
                return Err(SqlError::unavailable(reason));
            }
        }
    }

    /// Returns `None` if the issuer does not answer, or another process has taken its place.
    async fn ask_issuer(&self, issuer: Issuer, request: SnapshotRequest) -> Option<XidReport> {
        let request = XidReportRequest { read_ts: request.read_ts.0, xmax: request.xmax };
        if issuer.gateway == self.id() {
            return Some(self.backends().xids.report(request, &*self.config().clock).await);
        }

        let response = self.client().ask_gateway(issuer.store, Body::XidReport(request)).await?;
        response.xid_report.filter(|_| response.gateway_id == issuer.gateway)
    }

    /// Returns the transactions that run now on other gateways than `issuers`, while the cluster may have nodes of
    /// version 8. Those keep no log.
    async fn running_without_log(&self, issuers: &BTreeSet<Issuer>) -> SqlResult<Vec<u64>> {
        if self.config().pd.known_cluster_version().allows(Feature::XidLogs) {
            return Ok(Vec::new());
        }

        loop {
            let mut gateways = self.client().gateways().await?;
            gateways.retain(|(_, gateway)| issuers.iter().all(|issuer| issuer.gateway != gateway.gateway_id));
            let mut xids = Vec::new();
            for (_, gateway) in &gateways {
                xids.extend(gateway.sessions.iter().map(|session| session.xid).filter(|xid| *xid != 0));
            }
            if !xids.contains(&XID_BEING_ASSIGNED) {
                return Ok(xids);
            }
            self.config().clock.sleep(ASSIGNMENT_PAUSE).await;
        }
    }

    /// Returns the transactions that have a prepared record at the snapshot of `txn`, and had not committed by then.
    async fn running_as_prepared(&self, txn: &Txn) -> SqlResult<Vec<u64>> {
        let mut running = Vec::new();
        for record in prepared::read(txn).await? {
            let state = self.client().prepared_state(&record.txn()).await?;
            if !matches!(state, PreparedState::Ended(Some(commit_ts)) if commit_ts <= txn.start_ts()) {
                running.push(record.xid);
            }
        }
        Ok(running)
    }

    /// Returns the present state of a transaction. It is unknown unless a node that answers remembers it.
    pub fn xid_status(&self, xid: u64) -> BoxFuture<'_, SqlResult<XidStatus>> {
        Box::pin(async move {
            let own_status = self.backends().xids.status(xid);
            if own_status != XidStatus::Unknown {
                return Ok(own_status);
            }

            let responses = self.client().ask_gateways(Body::XidStatus(XidStatusRequest { xid })).await?;
            let is_known = |status: &XidStatus| *status != XidStatus::Unknown;
            if let Some(status) = responses.iter().map(GatewayResponse::xid_status).find(is_known) {
                return Ok(status);
            }

            // A transaction passes from its session to its prepared record, so the sessions come first.
            let has_xid = |record: &PreparedRecord| record.xid == xid;
            let is_running = self.running_without_log(&BTreeSet::new()).await?.contains(&xid)
                || !self.prepared()?.live(&has_xid).await?.is_empty();
            Ok(if is_running { XidStatus::InProgress } else { XidStatus::Unknown })
        })
    }
}
