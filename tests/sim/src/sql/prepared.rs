//! The workload of prepared transactions. Each one books a seat and raises a counter, and any session finishes it later,
//! while others delete seats.
//!
//! The seat's id is the transaction's identifier, and also decides its outcome. After an acknowledged PREPARE, the booking
//! must have that outcome. The counters must match the bookings, and no booking may lose its seat.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use catalog::error::{SqlError, SqlState};
use parking_lot::Mutex;
use rand::RngExt;

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

const COUNTERS: i64 = 8;
/// Sessions delete one of this many newest seats.
const RECENT_SEATS: i64 = 4;

const CREATE: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS seat (id bigint PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS booking (id bigint PRIMARY KEY REFERENCES seat)",
    "CREATE TABLE IF NOT EXISTS counter (id bigint PRIMARY KEY, n bigint NOT NULL)",
];
const RAISE: &str = "INSERT INTO counter VALUES ($1, 1) ON CONFLICT (id) DO UPDATE SET n = counter.n + 1";
/// Returns the number of bookings without a seat, and the difference between the counters and the bookings.
const ANOMALIES: &str = "SELECT (SELECT count(*) FROM booking WHERE id NOT IN (SELECT id FROM seat)),
    (SELECT coalesce(sum(n), 0)::bigint FROM counter) - (SELECT count(*) FROM booking)";

/// The workload of prepared transactions.
#[derive(Default)]
pub struct PreparedWorkload {
    next_id: AtomicI64,
    /// The transactions whose PREPARE was acknowledged.
    acknowledged: Mutex<BTreeSet<i64>>,
}

fn must_commit(id: i64) -> bool {
    id % 4 != 0
}

impl Connection {
    async fn book_and_prepare(&mut self, id: i64) -> Result<(), SqlError> {
        self.run("INSERT INTO seat VALUES ($1)", &[id]).await?;
        self.query("BEGIN").await?;
        self.run("INSERT INTO booking VALUES ($1)", &[id]).await?;
        self.run(RAISE, &[id % COUNTERS]).await?;
        self.query(&format!("PREPARE TRANSACTION '{id}'")).await.map(drop)
    }

    /// Finishes all prepared transactions. Other sessions may do so at the same time.
    async fn finish_prepared(&mut self) -> Result<(), SqlError> {
        let ids = self.query("SELECT gid::bigint FROM pg_prepared_xacts ORDER BY 1").await?.rows.concat();
        for id in ids {
            let verb = if must_commit(id) { "COMMIT" } else { "ROLLBACK" };
            match self.query(&format!("{verb} PREPARED '{id}'")).await {
                Err(error) if error.sqlstate == SqlState::UNDEFINED_OBJECT => {}
                other => drop(other?),
            }
        }
        Ok(())
    }

    async fn check_bookings(&mut self, world: &World) -> Result<(), SqlError> {
        let anomalies = self.query(ANOMALIES).await?.rows.concat();
        if anomalies != [0, 0] {
            world.fail(format!("bookings without a seat, and the surplus of the counters: {anomalies:?}"));
        }
        Ok(())
    }
}

impl SessionActions for PreparedWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(200);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        for statement in CREATE {
            client.connection()?.query(statement).await?;
        }
        Ok(())
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let connection = client.connection()?;
        // Otherwise all sessions could wait for prepared transactions, and none would finish them.
        connection.query("SET lock_timeout = '1s'").await?;

        let action = environment.rng.random_range(0..10);
        match action {
            0..4 => {
                let id = self.next_id.fetch_add(1, Ordering::Relaxed);
                if let Err(error) = connection.book_and_prepare(id).await {
                    connection.give_up().await;
                    return Err(error);
                }
                self.acknowledged.lock().insert(id);
                Ok("transactions prepared")
            }
            4..7 => {
                let id = self.next_id.load(Ordering::Relaxed) - environment.rng.random_range(1..=RECENT_SEATS);
                connection.run("DELETE FROM seat WHERE id = $1", &[id]).await.map(|_| "seats removed")
            }
            7 => connection.finish_prepared().await.map(|()| "prepared transactions finished"),
            _ => connection.check_bookings(&environment.world).await.map(|()| "bookings seen"),
        }
    }

    fn refusal(error: &SqlError) -> &'static str {
        match error.sqlstate {
            SqlState::LOCK_NOT_AVAILABLE => "waits for prepared transactions",
            _ if is_commit_unknown(error) => "commits of unknown outcome",
            _ => "bookings refused",
        }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        // A session's last action may still prepare a transaction. A wait for it fails, and the next attempt finishes it.
        let connection = client.connection()?;
        let acknowledged = self.acknowledged.lock().clone();
        connection.query("SET lock_timeout = '1s'").await?;
        connection.finish_prepared().await?;
        connection.check_bookings(world).await?;
        // No lock may be left.
        connection.query("SELECT id FROM seat FOR UPDATE").await?;
        let booked = BTreeSet::from_iter(connection.query("SELECT id FROM booking").await?.rows.concat());
        Ok(match booked.union(&acknowledged).find(|id| booked.contains(*id) != must_commit(**id)) {
            Some(id) => Err(format!("the prepared transaction {id} has the wrong outcome")),
            None => Ok(()),
        })
    }
}
