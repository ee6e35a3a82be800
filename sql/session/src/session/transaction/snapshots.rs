//! Exported snapshots (PostgreSQL manual, 9.27.5): sessions on any nodes read at the same timestamp.
//!
//! A snapshot's identifier consists of the exporting session's process id, the timestamp and a
//! [seal](snapshot_seal). The exporter's open transaction keeps garbage collection from removing the row versions at
//! that timestamp.

use catalog::{
    access::past::snapshot_seal,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    store,
};
use gateway::{Gateway, backend::Backend};
use proto::{Timestamp, version::Feature};
use table::write::Isolation;

use crate::session::{TransactionAccess, state::FirstSnapshot};

/// What stands in the place of the seal for a slot's snapshot, which its exporter announces exactly. The nodes of cluster
/// version 8 know nothing else.
const NO_SEAL: u64 = 1;

fn format_snapshot_id(pid: u32, ts: Timestamp, seal: u64) -> String {
    format!("{pid:08X}-{:016X}-{seal}", ts.0)
}

fn parse_snapshot_id(identifier: &str) -> Option<(u32, Timestamp, u64)> {
    let (rest, seal) = identifier.rsplit_once('-')?;
    let (pid, ts) = rest.split_once('-')?;
    Some((u32::from_str_radix(pid, 16).ok()?, Timestamp(u64::from_str_radix(ts, 16).ok()?), seal.parse().ok()?))
}

impl TransactionAccess<'_> {
    fn seals_snapshots(&self) -> bool {
        self.gateway.config().pd.known_cluster_version().allows(Feature::PastPrivilege)
    }

    /// Implements `pg_export_snapshot()`. Fails with 25001 after a savepoint.
    pub(crate) async fn export_snapshot(&mut self) -> SqlResult<String> {
        let open = self.get_or_begin_transaction()?;
        if !open.savepoints.is_empty() {
            sql_bail!(ACTIVE_SQL_TRANSACTION, "cannot export a snapshot from a subtransaction");
        }

        let txn = self.txn().await?;
        // The transaction's start timestamp protects only snapshots from that time on against garbage collection.
        if self.get_or_begin_transaction()?.past_read.reads_nearest || txn.first_snapshot() < txn.start_ts() {
            return Err(SqlError::unsupported("an export of an imported or past snapshot"));
        }

        // Remember the export, because such a transaction cannot be prepared.
        self.transaction.snapshot_exporter = Some(txn.start_ts());
        let ts = txn.read_ts().await?;
        let pid = self.backend.pid;
        let seal = if self.seals_snapshots() { snapshot_seal(self.snapshot().roles(), pid, ts) } else { NO_SEAL };
        Ok(format_snapshot_id(pid, ts, seal))
    }

    /// Runs SET TRANSACTION SNAPSHOT. Fails with 22023 unless the exporting transaction is still open, and with 0A000
    /// if it is in another database.
    pub(crate) async fn import_snapshot(&mut self, identifier: &str) -> SqlResult<()> {
        let open = self.get_or_begin_transaction()?;
        if open.txn.is_some() || open.pending.is_some() || !open.savepoints.is_empty() {
            sql_bail!(ACTIVE_SQL_TRANSACTION, "SET TRANSACTION SNAPSHOT must be called before any query");
        }
        match open.isolation {
            Isolation::RepeatableRead => {}
            Isolation::Serializable => return Err(SqlError::unsupported("an imported snapshot at SERIALIZABLE")),
            Isolation::ReadUncommitted | Isolation::ReadCommitted => {
                let message =
                    "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
        }

        let message = format!("invalid snapshot identifier: \"{identifier}\"");
        let invalid = || SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message.clone());
        let (pid, ts, seal) = parse_snapshot_id(identifier).ok_or_else(invalid)?;
        let catalog = self.snapshot();
        let is_genuine = seal == snapshot_seal(catalog.roles(), pid, ts)
            || catalog.has_past_privilege(catalog.user())
            || !self.seals_snapshots();

        let client = self.gateway.client().clone();
        // Begin this transaction first, and only then check that the exporting transaction is still open. That way the
        // snapshot is protected from garbage collection without a gap.
        let guard = self.guard();
        let txn = guard.clone().wait_for(client.begin_with_snapshot(ts)).await?;
        let mut sessions =
            guard.wait_for(client.gateways()).await?.into_iter().flat_map(|(_, gateway)| gateway.sessions);
        // The exporter either holds this snapshot for a replication slot, or has an open transaction that began no
        // later than it. `transaction` is that start timestamp, or 0.
        let exporter = sessions.find(|session| {
            let is_slot_snapshot = session.exported_snapshot != 0 && session.exported_snapshot == ts.0;
            session.pid == pid && (is_slot_snapshot || (is_genuine && (1..=ts.0).contains(&session.transaction)))
        });
        let exporter = exporter.filter(|_| ts < txn.start_ts()).ok_or_else(invalid)?;

        if exporter.database_id != self.backend.database.id {
            sql_bail!(FEATURE_NOT_SUPPORTED, "cannot import a snapshot from a different database");
        }

        // A node that has loaded the database only later must find out which tables and indexes are newer.
        let database = self.backend.database.id;
        let newest = self.catalog.load(database).await?;
        if !newest.has_history_since(ts) {
            let past = Box::pin(store::load_past(&client.begin_at(ts), &newest)).await?;
            newest.record_earlier_changes(&past);
        }

        // The snapshot is fixed now, so the first read must not take another one.
        self.attach_kv_txn(&txn)?.first_snapshot = FirstSnapshot::AtBegin;
        if exporter.exported_snapshot == ts.0 {
            self.backend.set_slot_snapshot();
        }
        Ok(())
    }
}

/// Exports the snapshot at `ts` outside of a transaction, until the next command of this replication connection.
/// Returns its identifier. The caller must keep garbage collection below `ts` during the call.
pub(crate) fn export_past_snapshot(gateway: &Gateway, backend: &Backend, ts: Timestamp) -> String {
    backend.set_exported_snapshot(Some(gateway.client().begin_at(ts)));
    format_snapshot_id(backend.pid, ts, NO_SEAL)
}
