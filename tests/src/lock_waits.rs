//! Asks a server which of its sessions wait for a lock.

use std::collections::BTreeSet;

use anyhow::Result;
use tokio_postgres::Client;

/// The kind of server, which determines how to query it for lock waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL, which reports lock waits through `pg_blocking_pids`.
    Postgres,
    /// FlareDB, which reports lock waits in the views `flaredb.locks` and `flaredb.transactions`.
    FlareDb,
}

/// Returns the process ids of the sessions that wait for a lock of an open transaction.
///
/// A session may still be listed for a moment after the lock is released, so callers should poll until the result is
/// stable.
pub async fn waiting_pids(monitor: &Client, dialect: Dialect) -> Result<BTreeSet<i32>> {
    let rows = |sql: &'static str| monitor.query_typed(sql, &[]);
    if dialect == Dialect::Postgres {
        let blocked = "SELECT pid FROM pg_stat_get_activity(NULL) WHERE \
                       cardinality(pg_blocking_pids(pid) || pg_safe_snapshot_blocking_pids(pid)) > 0";
        return Ok(rows(blocked).await?.iter().map(|row| row.get(0)).collect());
    }

    // A prepared transaction has no session, and counts as the process 0.
    let mut waiting: BTreeSet<i32> = BTreeSet::new();
    if !rows("SELECT gid FROM pg_prepared_xacts").await?.is_empty() {
        let blocked = rows("SELECT pid FROM pg_stat_activity WHERE 0 = ANY (pg_blocking_pids(pid))").await?;
        waiting.extend(blocked.iter().map(|row| row.get::<_, i32>(0)));
    }

    let locks = rows("SELECT transaction, pid, granted, waits_for FROM flaredb.locks WHERE pid IS NOT NULL").await?;
    let requests: Vec<_> = locks.iter().filter(|row| !row.get::<_, bool>(2)).collect();
    if requests.is_empty() {
        return Ok(waiting);
    }

    // Find the open transactions in both views, because some holders of advisory locks appear only in `flaredb.locks`.
    let transactions = rows("SELECT transaction FROM flaredb.transactions").await?;
    let open: BTreeSet<&str> = transactions.iter().chain(&locks).map(|row| row.get(0)).collect();
    let blocked = requests.into_iter().filter(|row| {
        let holders: Option<&str> = row.get(3);
        holders.is_some_and(|holders| holders.split(", ").all(|holder| open.contains(holder)))
    });
    waiting.extend(blocked.map(|row| row.get::<_, i32>(1)));
    Ok(waiting)
}
