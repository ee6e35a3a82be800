//! The index lookup workload: sessions read through indexes, also on nodes without replicas, while others change the
//! entries and their rows.
//!
//! ```text
//!   purse (id, code, shelf, coins, version) ◄── a unique index of `code`, which two purses swap
//!                                           ◄── an index of `shelf`, which never changes
//! ```
//!
//! A trade moves coins between two purses, may swap their codes, and raises their versions. So every snapshot has the
//! same sum of coins, and each code is always in use. No read may find a version below one that was acknowledged before.

use std::{collections::BTreeMap, time::Duration};

use catalog::error::{SqlError, SqlState};
use parking_lot::Mutex;
use proto::keyspace::{SQL_KEYSPACE, index_prefix};
use rand::RngExt;

use super::{Connection, FIRST_STORAGE_ID, SessionActions, SqlClient, connection::is_commit_unknown, row_key};
use crate::{runtime::World, workload::SessionEnvironment};

/// The number of purses. Ids and codes count from 0.
const PURSES: i64 = 8;
/// The maximum pause between a snapshot and its reads, in which trades commit.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_millis(300);

const CREATE: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS purse
        (id bigint PRIMARY KEY, code bigint NOT NULL UNIQUE, shelf bigint, coins bigint NOT NULL, version bigint NOT NULL)",
    "CREATE INDEX IF NOT EXISTS purse_shelf ON purse (shelf)",
    "INSERT INTO purse SELECT g, g, 0, 0, 0 FROM generate_series(0, 7) g ON CONFLICT DO NOTHING",
];
const LOCK: &str = "SELECT code FROM purse WHERE id = $1 FOR UPDATE";
const CHANGE: &str =
    "UPDATE purse SET code = $2, coins = coins + $3, version = version + 1 WHERE id = $1 RETURNING id, version";
const BY_CODE: &str = "SELECT id, version, code FROM purse WHERE code = $1";
/// Reads of all purses through each index: as a key plan, and by the executor.
const AUDITS: [&str; 3] = [
    "SELECT id, version, coins FROM purse WHERE shelf = 0",
    "SELECT id, version, coins FROM purse WHERE code IN (0, 1, 2, 3, 4, 5, 6, 7)",
    "SELECT id, max(version), max(coins) FROM purse WHERE shelf = 0 GROUP BY id",
];

/// The version of each purse, by its id.
type Versions = BTreeMap<i64, i64>;

/// The index lookup workload: reads through indexes, beside writes of their entries and rows.
#[derive(Default)]
pub struct IndexLookupWorkload {
    acknowledged_versions: Mutex<Versions>,
}

impl Connection {
    /// Begins a transaction that moves a coin between two purses. Returns the id and the version of each change.
    async fn begin_trade(&mut self, [first, second]: [i64; 2], swaps_codes: bool) -> Result<Vec<Vec<i64>>, SqlError> {
        self.query("BEGIN").await?;
        let first_code = self.run(LOCK, &[first]).await?.rows[0][0];
        let second_code = self.run(LOCK, &[second]).await?.rows[0][0];

        // A swap needs a third code, because each statement checks uniqueness.
        let changes = if swaps_codes {
            vec![[first, -1 - first, 0], [second, first_code, 1], [first, second_code, -1]]
        } else {
            vec![[first, first_code, -1], [second, second_code, 1]]
        };
        let mut versions = Vec::new();
        for change in changes {
            versions.extend(self.run(CHANGE, &change).await?.rows);
        }
        Ok(versions)
    }

    /// Begins a transaction, and runs `audit` at a snapshot from before `pause`.
    async fn begin_audit(&mut self, audit: &'static str, pause: impl Future) -> Result<Vec<Vec<i64>>, SqlError> {
        self.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let rows_by_key = self.run("SELECT id, version, coins FROM purse WHERE id >= 0", &[]).await?.rows;
        pause.await;

        let mut rows = self.run(audit, &[]).await?.rows;
        rows.sort();
        if rows != rows_by_key {
            let message = format!("one snapshot has {rows_by_key:?} by key, and {rows:?} by: {audit}");
            return Err(SqlError::new(SqlState::DATA_CORRUPTED, message));
        }
        Ok(rows)
    }
}

/// Fails the run if one of `rows`, which begin with an id and a version, is older than `acknowledged`.
fn check_versions(rows: &[Vec<i64>], acknowledged: &Versions, world: &World) {
    if let Some(row) = rows.iter().find(|row| acknowledged.get(&row[0]).is_some_and(|version| row[1] < *version)) {
        world.fail(format!("a read has found the purse {row:?} after the versions {acknowledged:?} were acknowledged"));
    }
}

impl IndexLookupWorkload {
    async fn trade(&self, connection: &mut Connection, purses: [i64; 2], swaps_codes: bool) -> Result<(), SqlError> {
        let changes = connection.begin_trade(purses, swaps_codes).await;
        if changes.is_err() {
            connection.give_up().await;
        }
        let changes = changes?;
        connection.commit().await?;

        let mut versions = self.acknowledged_versions.lock();
        for change in changes {
            let version = versions.entry(change[0]).or_default();
            *version = change[1].max(*version);
        }
        Ok(())
    }

    /// Reads the purse with `code` in a statement of its own. Codes from [`PURSES`] on are never in use.
    async fn read_by_code(&self, connection: &mut Connection, code: i64, world: &World) -> Result<(), SqlError> {
        let acknowledged = self.acknowledged_versions.lock().clone();
        let rows = connection.run(BY_CODE, &[code]).await?.rows;
        check_versions(&rows, &acknowledged, world);
        if rows.len() != usize::from(code < PURSES) || rows.iter().any(|row| row[2] != code) {
            world.fail(format!("the code {code} has the purses {rows:?}"));
        }
        Ok(())
    }

    /// Reads all purses by key, and after `pause` by `audit`, at the same snapshot.
    async fn audit(
        &self,
        connection: &mut Connection,
        audit: &'static str,
        pause: impl Future,
        world: &World,
    ) -> Result<(), SqlError> {
        let acknowledged = self.acknowledged_versions.lock().clone();
        let rows = connection.begin_audit(audit, pause).await;
        connection.give_up().await;
        if let Err(error) = &rows
            && error.sqlstate == SqlState::DATA_CORRUPTED
        {
            world.fail(error.to_string());
        }

        let rows = rows?;
        check_versions(&rows, &acknowledged, world);
        if rows.len() as i64 != PURSES || rows.iter().map(|row| row[2]).sum::<i64>() != 0 {
            world.fail(format!("purses or coins were made or lost: {rows:?}"));
        }
        Ok(())
    }
}

impl SessionActions for IndexLookupWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(400);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        for statement in CREATE {
            client.connection()?.query(statement).await?;
        }

        // The rows get two regions, and the indexes a third, until PD merges them.
        let first_entry = index_prefix(SQL_KEYSPACE, FIRST_STORAGE_ID, 1);
        let borders = vec![row_key(FIRST_STORAGE_ID, PURSES / 2), first_entry];
        gateway::split::split_at(client.gateway().config().clone(), borders).await
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let SessionEnvironment { world, owner, rng } = environment;
        let lacks_replica = client.kv().lacks_replica(&row_key(FIRST_STORAGE_ID, 0));
        let connection = client.connection()?;

        match rng.random_range(0..10) {
            0..3 => {
                // Locks in the order of ids cannot deadlock.
                let first = rng.random_range(0..PURSES - 1);
                let second = rng.random_range(first + 1..PURSES);
                self.trade(connection, [first, second], rng.random_bool(0.5)).await?;
                Ok("trades")
            }
            3..7 => {
                let code = rng.random_range(0..=PURSES);
                let round_trips_before = connection.session().sequential_round_trips();
                self.read_by_code(connection, code, world).await?;

                let round_trips = connection.session().sequential_round_trips() - round_trips_before;
                let is_lookup = lacks_replica && code < PURSES && round_trips == 1;
                Ok(if is_lookup { "index lookups in one round trip" } else { "reads by code" })
            }
            _ => {
                let audit = AUDITS[rng.random_range(0..AUDITS.len())];
                let snapshot_age = rng.random_range(Duration::ZERO..SNAPSHOT_AGE_MAX);
                let pause = async { world.sleep(*owner, snapshot_age).await };
                self.audit(connection, audit, pause, world).await?;
                Ok(if lacks_replica { "audits without a replica" } else { "audits" })
            }
        }
    }

    fn refusal(error: &SqlError) -> &'static str {
        if is_commit_unknown(error) { "commits of unknown outcome" } else { "refused" }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        for audit in AUDITS {
            self.audit(client.connection()?, audit, std::future::ready(()), world).await?;
        }
        Ok(Ok(()))
    }
}
