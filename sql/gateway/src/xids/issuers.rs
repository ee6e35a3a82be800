//! Keeps the stored list of the gateways that issue transaction ids.
//!
//! A gateway adds itself after it has seen its lease valid. A removal begins its transaction before it asks PD who has
//! a lease. So of a removal and a gateway's return, either the removal commits first or it fails with a conflict.
//!
//! A gateway that stops in order removes itself, so that no snapshot waits for its lease to end.

use std::{collections::BTreeSet, pin::pin, sync::Weak, time::Duration};

use catalog::{
    error::SqlResult,
    store::xid_issuers::{self, Issuer},
};
use futures::future::{BoxFuture, Either, select};
use kv::CommitOptions;

use crate::{Gateway, config::GatewayConfig};

/// The most attempts to add an issuer, each of which can meet a removal.
const ADD_ATTEMPTS: usize = 10;
/// The pause between two searches for issuers without a lease.
const SWEEP_PAUSE: Duration = Duration::from_secs(60);
/// That pause after a failure, and while an earlier process of this node is listed, whose lease ends soon.
const SHORT_SWEEP_PAUSE: Duration = Duration::from_millis(200);
/// How long a gateway that stops tries to remove itself.
const RETIREMENT_PATIENCE: Duration = Duration::from_secs(1);
/// The pause before it checks again whether its transactions have ended.
const RETIREMENT_PAUSE: Duration = Duration::from_millis(10);
/// How long it goes on after the removal, for the statements whose snapshots still list it.
const LAST_REPORTS_WAIT: Duration = Duration::from_millis(250);
/// The id that stands for all the gateways that a new PD does not know yet.
const UNKNOWN_GATEWAYS: u64 = 0;

/// Removes the issuers that have lost their lease, so that later snapshots do not need them. Ends when the gateway is
/// dropped.
pub(crate) async fn remove_lapsed_forever(gateway: Weak<Gateway>, config: GatewayConfig) {
    while let Some(gateway) = gateway.upgrade() {
        let own = gateway.as_issuer();
        let is_predecessor = |issuer: &Issuer| issuer.store == own.store && *issuer != own;
        let pause = match gateway.remove_lapsed_issuers().await {
            Ok(issuers) if issuers.iter().any(is_predecessor) => SHORT_SWEEP_PAUSE,
            Ok(_) => SWEEP_PAUSE,
            Err(error) => {
                tracing::debug!(%error, "the issuers of transaction ids were not checked");
                SHORT_SWEEP_PAUSE
            }
        };

        drop(gateway);
        config.clock.sleep(pause).await;
    }
}

impl Gateway {
    pub(super) fn as_issuer(&self) -> Issuer {
        Issuer { store: self.client().local_store().unwrap_or_default(), gateway: self.id() }
    }

    /// Makes sure that this gateway is listed as an issuer. Returns the number of its expired leases: it stays listed
    /// for as long as that number does not change, and it does not retire.
    pub(super) async fn register_as_issuer(&self, registered_at_lapse: &mut Option<u64>) -> SqlResult<u64> {
        let catalog = self.leased_catalog()?;
        let lapses = catalog.lapses();
        // A standby writes nothing, so its ids concern no snapshot.
        if *registered_at_lapse == Some(lapses) || catalog.is_standby() {
            return Ok(lapses);
        }

        catalog.resolve_doubt().await;
        catalog.check()?;
        let mut attempts = 1;
        loop {
            let txn = self.client().begin().await?;
            xid_issuers::put(&txn, self.as_issuer())?;
            match txn.commit(CommitOptions::default()).await {
                Ok(_) => break,
                Err(error) if error.is_retryable() && attempts < ADD_ATTEMPTS => attempts += 1,
                // The caller's transaction has not committed, so it must not get the error for an unknown outcome.
                Err(kv::Error::CommitUnknown(reason)) => return Err(kv::Error::Unavailable(reason).into()),
                Err(error) => return Err(error.into()),
            }
        }

        *registered_at_lapse = Some(lapses);
        Ok(lapses)
    }

    /// Removes this gateway from the issuers before its node stops. Call it once the sessions have ended. If that does
    /// not succeed soon, the gateway stays listed until its lease has ended.
    pub fn retire_as_issuer(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let clock = &self.config().clock;
            let removal = pin!(self.remove_own_issuer());
            match select(removal, clock.sleep(RETIREMENT_PATIENCE)).await {
                Either::Left((Ok(true), _)) => clock.sleep(LAST_REPORTS_WAIT).await,
                Either::Left((Ok(false), _)) => {}
                Either::Left((Err(error), _)) => {
                    tracing::debug!(%error, "this node stays an issuer of transaction ids");
                }
                Either::Right(_) => tracing::debug!("this node stays an issuer of transaction ids"),
            }
        })
    }

    /// Removes this gateway at a timestamp above the ends of all its transactions. Returns whether it was listed.
    async fn remove_own_issuer(&self) -> SqlResult<bool> {
        let xids = &self.backends().xids;
        // No assignment begins while this lock is held, and the next one adds the gateway again.
        let mut registered_at_lapse = xids.registered_at_lapse.lock().await;
        if registered_at_lapse.take().is_none() {
            return Ok(false);
        }

        loop {
            let txn = self.client().begin().await?;
            let has_ended_all = xids.log.lock().has_ended_all(txn.start_ts());
            if has_ended_all {
                xid_issuers::delete(&txn, self.as_issuer())?;
                txn.commit(CommitOptions::default()).await?;
                return Ok(true);
            }
            self.config().clock.sleep(RETIREMENT_PAUSE).await;
        }
    }

    /// Removes the issuers that have no catalog lease. Returns those that may still be listed.
    pub(super) async fn remove_lapsed_issuers(&self) -> SqlResult<BTreeSet<Issuer>> {
        let txn = self.client().begin().await?;
        let listed = xid_issuers::read(&txn).await?;
        if listed.iter().all(|issuer| issuer.gateway == self.id()) {
            return Ok(listed);
        }

        let live_gateways = self.config().pd.live_gateways().await?;
        let is_live = |issuer: &&Issuer| [issuer.gateway, UNKNOWN_GATEWAYS].iter().any(|id| live_gateways.contains(id));
        let live = BTreeSet::from_iter(listed.iter().filter(is_live).copied());
        for lapsed in listed.difference(&live) {
            xid_issuers::delete(&txn, *lapsed)?;
        }

        // The commit takes a new timestamp, which lies above all commits under the expired leases.
        match txn.commit(CommitOptions::default()).await {
            Ok(_) => Ok(live),
            Err(error) if error.is_retryable() || matches!(error, kv::Error::CommitUnknown(_)) => Ok(listed),
            Err(error) => Err(error.into()),
        }
    }
}
