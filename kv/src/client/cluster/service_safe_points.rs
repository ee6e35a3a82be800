//! The GC safe point, and service safe points: durable claims at PD on old versions and on the rows of dropped tables.

use std::time::Duration;

use proto::{
    Timestamp,
    wire::{
        GcStatus, GcStatusRequest, ServiceSafePoint, ServiceSafePointsRequest,
        service_safe_points_request::{Change, Claim},
    },
};

use crate::{Client, Error, TableClaims};

impl Client {
    /// Keeps everything that snapshots from `ts` on can read, for `ttl` from now, also across restarts of all nodes.
    /// Replaces the earlier safe point of `service`.
    ///
    /// Fails with [`Error::SnapshotTooOld`] if some of that may already be deleted.
    pub async fn set_service_safe_point(&self, service: &str, ts: Timestamp, ttl: Duration) -> Result<(), Error> {
        self.set_table_claim(service, ts, ttl, Vec::new()).await
    }

    /// Like [`Client::set_service_safe_point`], but keeps only the `tables` with these storage ids, and only for fills
    /// ([`TableClaims`]). Without tables, it keeps all. Tables need `Feature::TableClaims`.
    pub async fn set_table_claim(
        &self,
        service: &str,
        ts: Timestamp,
        ttl: Duration,
        tables: Vec<u64>,
    ) -> Result<(), Error> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let claim = Claim { service: service.to_owned(), ts: ts.0, ttl_ms, tables };
        match self.update_service_safe_point(Change::Set(claim)).await? {
            Some(safe_point) => Err(Error::SnapshotTooOld { ts, safe_point }),
            None => Ok(()),
        }
    }

    /// Removes the safe point of `service`, if it has one.
    pub async fn remove_service_safe_point(&self, service: &str) -> Result<(), Error> {
        self.update_service_safe_point(Change::Remove(service.to_owned())).await.map(drop)
    }

    /// Returns the service safe points that have not expired.
    pub async fn service_safe_points(&self) -> Result<Vec<ServiceSafePoint>, Error> {
        Ok(self.inner.pd.service_safe_points(ServiceSafePointsRequest { change: None }).await?.points)
    }

    /// Returns the table claims. A sweep must know its safe point before it calls this.
    pub async fn table_claims(&self) -> Result<TableClaims, Error> {
        Ok(TableClaims::new(&self.service_safe_points().await?))
    }

    /// Returns the timestamp at which the last unsafe recovery has begun a new timeline, or zero if there was none.
    /// Reads before it may see other commits than they saw at the time.
    pub async fn timeline_start(&self) -> Result<Timestamp, Error> {
        let answer = self.inner.pd.service_safe_points(ServiceSafePointsRequest { change: None }).await?;
        Ok(Timestamp(answer.timeline_start))
    }

    /// Tells how far garbage collection has come.
    pub async fn gc_status(&self) -> Result<GcStatus, Error> {
        Ok(self.inner.pd.gc_status(GcStatusRequest::default()).await?)
    }

    /// Gives up the past before `until`: garbage collection goes that far without regard to the retention. Open
    /// snapshots and service safe points still hold it back. A new PD has to be told again.
    pub async fn purge(&self, until: Timestamp) -> Result<(), Error> {
        self.inner.pd.gc_status(GcStatusRequest { purge_until: until.0 }).await?;
        Ok(())
    }

    /// Asks PD for a change, and returns the timestamp that prevents it, if any.
    async fn update_service_safe_point(&self, change: Change) -> Result<Option<Timestamp>, Error> {
        let answer = self.inner.pd.service_safe_points(ServiceSafePointsRequest { change: Some(change) }).await?;
        Ok(answer.obstacle.map(Timestamp))
    }
}
