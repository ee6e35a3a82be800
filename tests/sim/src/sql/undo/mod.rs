//! The workload of undo: one table is written, truncated, dropped and flashed back, while a slot, a backup and a change
//! log follow it. A second run, under faults of its own, then restores that backup and applies that log as a standby.
//!
//! Each transaction adds a row with the amount 1, and takes 1 from an account. So the amounts sum to zero at every time,
//! and a flashback that misses a write shows.

mod recording;
mod standby;
mod subscriber;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use catalog::error::{SqlError, SqlState};
use rand::RngExt;

use self::subscriber::Subscriber;
pub use self::{recording::Recording, standby::StandbyWorkload};
use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

/// The first id. All ids have as many digits, which [`Subscriber`] relies on.
const FIRST_ID: i64 = 1_000_000;
/// The first ids are those of accounts.
const ACCOUNTS: i64 = 8;

/// The TRUNCATE tells the subscriber that a table of that name is gone.
const CREATE: &str = "CREATE TABLE item (id bigint PRIMARY KEY, amount bigint NOT NULL);
    CREATE INDEX ON item (amount); TRUNCATE item";
const BOOK: &str = "INSERT INTO item VALUES ($1, -1), ($2, 1) ON CONFLICT (id) DO UPDATE SET amount = item.amount - 1";
const RELEASE_SNAPSHOTS: &str = "SELECT count(flaredb.cancel_job(job_id)) FROM flaredb.jobs
    WHERE kind = 'flashback' AND state = 'succeeded' AND undo_as_of IS NOT NULL";

/// The amounts by their ids.
type Items = BTreeMap<i64, i64>;

/// The workload of undo.
#[derive(Default)]
pub struct UndoWorkload {
    /// What the standby gets.
    pub recording: Arc<Recording>,
    subscriber: Subscriber,
    booked_count: AtomicI64,
}

impl Connection {
    /// Reads the table. `clause` may name a time.
    async fn items(&mut self, clause: &str) -> Result<Items, SqlError> {
        let rows = self.query(&format!("SELECT id, amount FROM item {clause}")).await?.rows;
        Ok(rows.iter().map(|row| (row[0], row[1])).collect())
    }

    async fn check_sum(&mut self, world: &World) -> Result<(), SqlError> {
        let sum: i64 = self.items("").await?.values().sum();
        if sum != 0 {
            world.fail(format!("the amounts sum to {sum}"));
        }
        Ok(())
    }

    /// Brings the table back if it is dropped, or makes a new one if that is too long ago.
    async fn ensure_table(&mut self) -> Result<&'static str, SqlError> {
        if self.query("SELECT count(to_regclass('item'))").await?.rows == [[1]] {
            return Ok("tables found");
        }
        match self.perform("FLASHBACK TABLE item TO BEFORE DROP").await {
            Err(error) if [SqlState::UNDEFINED_TABLE, SqlState::SNAPSHOT_TOO_OLD].contains(&error.sqlstate) => {
                self.query(CREATE).await.map(|_| "tables created")
            }
            other => other.map(|()| "dropped tables brought back"),
        }
    }
}

impl SessionActions for UndoWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(400);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        let connection = client.connection()?;
        Subscriber::subscribe(connection).await?;
        connection.ensure_table().await.map(drop)
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let gateway = Arc::clone(client.gateway());
        let connection = client.connection()?;
        match environment.rng.random_range(0..100) {
            0..55 => {
                let account = FIRST_ID + environment.rng.random_range(0..ACCOUNTS);
                let id = FIRST_ID + ACCOUNTS + self.booked_count.fetch_add(1, Ordering::Relaxed);
                connection.run(BOOK, &[account, id]).await.map(|_| "items booked")
            }
            55..61 => {
                let verb = if environment.rng.random_bool(0.3) { "DATABASE postgres" } else { "TABLE item" };
                let ms = environment.rng.random_range(1..4000);
                connection.perform(&format!("FLASHBACK {verb} TO SYSTEM TIME '-{ms}ms'")).await.map(|()| "flashbacks")
            }
            61..63 => connection.query("TRUNCATE item").await.map(|_| "tables truncated"),
            63 => connection.query("DROP TABLE item").await.map(|_| "tables dropped"),
            64..74 => connection.ensure_table().await,
            74..77 => connection.query(RELEASE_SNAPSHOTS).await.map(|_| "snapshots released"),
            77..85 => self.recording.advance(&gateway).await.map(|()| "steps of the log"),
            85..90 => self.subscriber.catch_up(connection).await.map(|_| "slots read"),
            _ => connection.check_sum(&environment.world).await.map(|()| "sums seen"),
        }
    }

    fn refusal(error: &SqlError) -> &'static str {
        if is_commit_unknown(error) { "commits of unknown outcome" } else { "statements refused" }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        let gateway = Arc::clone(client.gateway());
        let connection = client.connection()?;
        connection.ensure_table().await?;
        connection.check_sum(world).await?;

        // A session's last action may still commit. The comparison needs a time without any.
        let before = gateway.client().timestamp().await?;
        self.recording.advance(&gateway).await?;
        let published = self.subscriber.catch_up(connection).await?;
        let items = connection.items(&format!("AS OF SYSTEM TIME {before}")).await?;
        if connection.items("").await? != items {
            return Err(SqlError::serialization("The table still changes."));
        }

        let verdict =
            if published == items { Ok(()) } else { Err(format!("the slot gives {published:?} for {items:?}")) };
        self.recording.finish(items);
        Ok(verdict)
    }
}
