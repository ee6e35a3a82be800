//! The parts of SERIALIZABLE that the session implements: safe snapshots for DEFERRABLE transactions (PostgreSQL
//! manual, SET TRANSACTION), and conflicts with concurrent schema changes.

use std::{collections::BTreeSet, time::Duration};

use catalog::{
    RelationId,
    error::{SqlResult, sql_error},
    store,
};
use futures::future::BoxFuture;
use gateway::{Gateway, backend::Backend};
use kv::Txn;
use proto::wire::SessionStatus;
use table::write::Isolation;

use crate::session::{
    TransactionAccess,
    state::{FirstSnapshot, OpenTransaction},
};

/// The first pause between polls while a DEFERRABLE transaction waits for writers to end. It doubles each time.
const INITIAL_SAFE_SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The longest pause between polls while a DEFERRABLE transaction waits for writers to end.
const MAX_SAFE_SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl OpenTransaction {
    /// Returns whether the transaction is SERIALIZABLE READ ONLY DEFERRABLE and has no snapshot yet.
    pub(crate) fn needs_safe_snapshot(&self) -> bool {
        self.deferrable
            && self.read_only
            && self.isolation == Isolation::Serializable
            && self.fixed_snapshot().is_none()
    }

    /// Sets DEFERRABLE for the open transaction. Fails with 25001 after a savepoint or a query.
    pub(crate) fn set_deferrable(&mut self, deferrable: bool) -> SqlResult<()> {
        let too_late = |why: &str| Err(sql_error!(ACTIVE_SQL_TRANSACTION, "SET TRANSACTION [NOT] DEFERRABLE {why}"));
        if !self.savepoints.is_empty() {
            return too_late("cannot be called within a subtransaction");
        }
        if self.txn.is_some() && self.first_snapshot != FirstSnapshot::AtFirstRead {
            return too_late("must be called before any query");
        }

        self.deferrable = deferrable;
        Ok(())
    }
}

/// Adds the definitions of these enum types to a serializable transaction's read set. A concurrent ALTER TYPE … ADD
/// VALUE then counts as a read-write conflict with this transaction.
pub(crate) async fn add_enums_to_read_set(txn: &Txn, database: u32, ids: &BTreeSet<u32>) -> SqlResult<()> {
    if txn.is_serializable() {
        let keys =
            ids.iter().map(|id| store::record_key(store::OBJECTS, database, *id)).filter(|key| !txn.has_read(key));
        for key in Vec::from_iter(keys) {
            txn.get(&key).await?;
        }
    }
    Ok(())
}

impl TransactionAccess<'_> {
    /// Takes a safe snapshot for a DEFERRABLE transaction: retries until no concurrent serializable writer can cause an
    /// anomaly with it. Fails with 57014 if the wait is cancelled.
    pub(crate) fn take_safe_snapshot(&mut self) -> BoxFuture<'_, SqlResult<Txn>> {
        Box::pin(async move {
            loop {
                // Take a candidate snapshot. Show the session as read-only, so that other DEFERRABLE transactions do
                // not wait for it.
                let txn = self.kv_txn_for_locks().await?.with_late_snapshot().await?;
                self.backend.set_read_only();

                let wait_outcome =
                    self.guard().run(wait_for_serializable_writers(self.gateway, self.backend, &txn)).await;
                self.backend.set_safe_snapshot_blockers(Vec::new());
                wait_outcome?;

                // If one of those writers has made the snapshot unsafe, start over with a newer one.
                if txn.make_snapshot_safe() {
                    let open = self.get_or_begin_transaction()?;
                    open.first_snapshot = FirstSnapshot::AtBegin;
                    return Ok(open.txn.insert(txn).clone());
                }
            }
        })
    }

    /// Returns whether a table that the transaction uses was rewritten, or got new indexes or partitions, after the
    /// snapshot. Serialization conflicts are detected by key, so one on such a table's new keys could go unnoticed.
    pub(crate) fn has_table_newer_than_snapshot(&self, txn: &Txn) -> bool {
        let catalog = self.snapshot();
        let snapshot = txn.first_snapshot();
        let is_newer = |table| catalog.usable_from(table) > snapshot || catalog.is_created_since(table, snapshot);
        self.transaction.fence.uses().iter().any(|used| is_newer(RelationId::from(used.table).oid))
    }
}

/// Waits until all read-write SERIALIZABLE transactions in this database that began before the snapshot have ended.
async fn wait_for_serializable_writers(gateway: &Gateway, backend: &Backend, txn: &Txn) -> SqlResult<()> {
    let mut backoff = kv::Backoff::new(INITIAL_SAFE_SNAPSHOT_POLL_INTERVAL, MAX_SAFE_SNAPSHOT_POLL_INTERVAL);
    // `transaction` is the start timestamp of a session's open transaction, or 0 if it has none.
    let is_blocker = |session: &SessionStatus| {
        (1..txn.first_snapshot().0).contains(&session.transaction)
            && session.isolation == Isolation::Serializable.name()
            && session.database_id == backend.database.id
            && !session.read_only
    };

    loop {
        let sessions = txn.client().gateways().await?.into_iter().flat_map(|(_, gateway)| gateway.sessions);
        let blockers = Vec::from_iter(sessions.filter(is_blocker).map(|session| session.transaction));
        if blockers.is_empty() {
            return Ok(());
        }

        backend.set_safe_snapshot_blockers(blockers);
        kv::waits::during(kv::waits::WaitEvent::SafeSnapshot, gateway.config().clock.sleep(backoff.next_pause())).await;
    }
}
