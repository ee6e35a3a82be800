//! Transaction ids and snapshots of them, as SQL functions show them (manual, 9.26.8).
//!
//! A transaction gets its id when it first asks for it. The id is a new PD timestamp, so ids grow in real time on all
//! nodes. The start timestamp would not do: it may have been prefetched before the transaction began.

use std::time::Duration;

use catalog::{
    error::{SqlError, SqlResult},
    types::{Datum, FormatSettings, PgType, Text, opaque},
};

use super::Session;

/// The oid of the type `pg_snapshot`.
pub(super) const PG_SNAPSHOT: u32 = 5038;
/// The oid of the type `txid_snapshot`.
pub(super) const TXID_SNAPSHOT: u32 = 2970;

/// The placeholder that other sessions see while a transaction is still fetching its id from PD.
const PENDING_XID: u64 = u64::MAX;
/// The pause before a snapshot function rechecks a transaction that is still fetching its id.
const PENDING_PAUSE: Duration = Duration::from_millis(1);

impl Session {
    /// Returns the id of the open transaction, and assigns it at the first call.
    pub(super) async fn xid(&mut self) -> SqlResult<u64> {
        self.txn().await?;
        let known = self.backend.xid();
        if known != 0 && known != PENDING_XID {
            return Ok(known);
        }
        self.backend.set_xid(PENDING_XID);
        let xid = self.gateway.config().pd.timestamp().await.map(|timestamp| timestamp.0);
        self.backend.set_xid(*xid.as_ref().unwrap_or(&0));
        Ok(xid?)
    }

    /// Returns `xmin:xmax:xip_list` as a value of the type `type_oid`. The list has the running transactions of all nodes.
    pub(super) async fn xid_snapshot(&mut self, type_oid: u32) -> SqlResult<Datum> {
        self.txn().await?;
        let xmax = match self.open(false)?.fixed_snapshot() {
            Some(snapshot) => snapshot.0,
            None => self.gateway.config().pd.timestamp().await?.0,
        };
        let mut running = loop {
            let gateways = self.gateway.client().gateways().await?;
            let sessions = gateways.iter().flat_map(|(_, gateway)| &gateway.sessions);
            let xids = Vec::from_iter(sessions.map(|session| session.xid));
            // Retry while a transaction is still fetching its id, because that id may turn out to be below `xmax`.
            if !xids.contains(&PENDING_XID) {
                break xids;
            }
            self.gateway.config().clock.sleep(PENDING_PAUSE).await;
        };
        running.retain(|xid| (1..xmax).contains(xid));
        running.sort_unstable();
        let xmin = running.first().copied().unwrap_or(xmax);
        let own = self.backend.xid();
        let others = Vec::from_iter(running.iter().filter(|xid| **xid != own).map(u64::to_string));
        let of = PgType::from_oid(type_oid).ok_or_else(|| SqlError::internal("a snapshot has no type"))?;
        opaque::parse(
            &Text::from(format!("{xmin}:{xmax}:{}", others.join(","))),
            of.plain(),
            &FormatSettings::default(),
        )
    }
}
