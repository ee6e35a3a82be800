//! The workload that tests large SQL statements, whose run locks serve as their row locks.
//!
//! ```text
//!   lot (id, amount), reserve (id, amount)     all amounts together are zero, unless an update is lost or torn
//!   pallet (id), parcel (id, pallet)           each pallet has two parcels, which a cascade deletes
//! ```

use std::time::Duration;

use bytes::Bytes;
use catalog::error::SqlError;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Connection, SessionActions, SqlClient};
use crate::{runtime::World, workload::SessionEnvironment};

/// The number of lots. It exceeds the simulator's threshold for sorted writes inside a block.
const LOTS: i64 = 96;
/// How long a block holds its locks before it commits.
const HOLD_MAX: Duration = Duration::from_millis(300);
const LEVELS: [&str; 4] = ["READ COMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];

const CREATE: [&str; 7] = [
    "CREATE TABLE IF NOT EXISTS lot (id bigint PRIMARY KEY, amount bigint NOT NULL)",
    "CREATE TABLE IF NOT EXISTS pallet (id bigint PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS parcel (id bigint PRIMARY KEY, pallet bigint REFERENCES pallet ON DELETE CASCADE,
        UNIQUE (pallet, id))",
    "CREATE TABLE IF NOT EXISTS reserve (id bigint PRIMARY KEY, amount bigint NOT NULL)",
    "CREATE INDEX IF NOT EXISTS by_amount ON lot (amount)",
    "INSERT INTO lot SELECT n, 0 FROM generate_series(0, 95) n ON CONFLICT DO NOTHING",
    "INSERT INTO reserve VALUES (0, 0) ON CONFLICT DO NOTHING",
];

const UPDATE_LOTS: &str = "UPDATE lot SET amount = amount + CASE id WHEN 0 THEN -95 ELSE 1 END";
const UPDATE_RESERVE: &str = "UPDATE reserve SET amount = amount - 1 WHERE id = 0";

/// The transactions, each with its name in the coverage report. Those of several statements run in a block. `$LOT` is
/// a random lot.
const WRITES: [(&str, &[&str]); 7] = [
    ("small updates", &["UPDATE lot SET amount = amount + 1 WHERE id = $LOT", UPDATE_RESERVE]),
    ("large updates", &[UPDATE_LOTS]),
    ("large updates in a block", &["SELECT count(*) FROM parcel", UPDATE_LOTS]),
    ("large deletes undone", &["SAVEPOINT s", "DELETE FROM lot", "ROLLBACK TO s", UPDATE_LOTS]),
    // MERGE buffers its writes, which are too many for an async commit.
    (
        "large merges",
        &[
            "MERGE INTO lot USING generate_series(0, 95) n ON id = n
             WHEN MATCHED THEN UPDATE SET amount = amount + CASE id WHEN 0 THEN -94 ELSE 1 END",
            UPDATE_RESERVE,
        ],
    ),
    (
        "large inserts",
        &[
            "INSERT INTO pallet SELECT 2 * n FROM generate_series(0, 35) n",
            "INSERT INTO parcel SELECT n, n % 36 * 2 FROM generate_series(0, 71) n",
        ],
    ),
    ("large cascades", &["DELETE FROM pallet"]),
];

const TOTALS: &str = "SELECT count(*), (sum(amount) + (SELECT amount FROM reserve))::bigint,
    (SELECT count(*) FROM parcel) - 2 * (SELECT count(*) FROM pallet) FROM lot";

/// The workload of statements that write many rows, beside small ones.
#[derive(Default)]
pub struct LargeWriteWorkload;

/// The inner error describes a violation of the invariants.
async fn check_totals(connection: &mut Connection) -> Result<Result<(), String>, SqlError> {
    let rows = connection.run(TOTALS, &[]).await?.rows;
    Ok(if rows == [[LOTS, 0, 0]] { Ok(()) } else { Err(format!("the totals are {rows:?}")) })
}

impl SessionActions for LargeWriteWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(1200);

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
        let SessionEnvironment { world, owner, rng } = environment;
        if rng.random_bool(0.4) {
            if let Err(fault) = check_totals(connection).await? {
                world.fail(fault);
            }
            return Ok("totals checked");
        }

        let (name, statements) = WRITES[if rng.random_bool(0.2) { 0 } else { rng.random_range(0..WRITES.len()) }];
        if let [statement] = statements {
            return Ok(if connection.query(statement).await?.changed() > 0 { name } else { "writes without rows" });
        }

        connection.query(&format!("BEGIN ISOLATION LEVEL {}", LEVELS[rng.random_range(0..LEVELS.len())])).await?;
        let lot = rng.random_range(0..LOTS).to_string();
        for statement in statements {
            if let Err(error) = connection.query(&statement.replace("$LOT", &lot)).await {
                connection.give_up().await;
                return Err(error);
            }
        }

        world.sleep(*owner, rng.random_range(Duration::ZERO..HOLD_MAX)).await;
        connection.commit().await.map(|()| name)
    }

    fn refusal(error: &SqlError) -> &'static str {
        if error.is_retryable() { "writes in conflict" } else { "writes refused" }
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Bytes {
        super::row_key(super::FIRST_STORAGE_ID + rng.random_range(0..3), rng.random_range(0..LOTS))
    }

    async fn judge(&self, client: &mut SqlClient, _: &World) -> Result<Result<(), String>, SqlError> {
        // The update would wait for ever for a lock that has leaked.
        client.connection()?.query(UPDATE_LOTS).await?;
        check_totals(client.connection()?).await
    }
}
