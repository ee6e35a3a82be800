//! The unique workload: sessions race to insert the same values into a unique column, one or two per transaction. At
//! most one insert of each value may commit.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use isolation_checker::Operation;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{super::session::TransactionAttempt, Load};

/// The average number of inserts that compete for one value.
const ASKERS: u64 = 3;

const INSERT: &str = "INSERT INTO workload_unique (id, value) VALUES ($1, $2)";
const ROWS: &str = "SELECT value FROM workload_unique";
const ROWS_BY_INDEX: &str = "SELECT value FROM workload_unique WHERE value >= 0 ORDER BY value";

/// The `unique` workload, in which sessions race to insert the same values. Holds the next row id.
#[derive(Default)]
pub(super) struct Unique(AtomicU64);

impl Unique {
    /// Returns a unique row id, and a value that other sessions also try to insert.
    fn next_insert(&self, chance: &mut ChaCha8Rng) -> (i64, i64) {
        let id = self.0.fetch_add(1, Ordering::Relaxed);
        (id as i64, (id / ASKERS + chance.random_range(0..ASKERS)) as i64)
    }
}

#[async_trait]
impl Load for Unique {
    fn tables(&self) -> Vec<String> {
        vec![
            "DROP TABLE IF EXISTS workload_unique".into(),
            "CREATE TABLE workload_unique (id bigint PRIMARY KEY, value bigint NOT NULL UNIQUE)".into(),
        ]
    }

    async fn step(&self, attempt: &mut TransactionAttempt<'_>, rng: &mut ChaCha8Rng) -> Result<(), Error> {
        let (id, value) = self.next_insert(rng);
        attempt.operations.push(Operation::Insert(value as u64));
        if rng.random_bool(0.5) {
            attempt.run_autocommit(INSERT, &[&id, &value]).await?;
            return Ok(());
        }

        attempt.begin(false).await?;
        attempt.query(INSERT, &[&id, &value]).await?;

        let (id, other) = self.next_insert(rng);
        if other != value {
            attempt.operations.push(Operation::Insert(other as u64));
            attempt.query(INSERT, &[&id, &other]).await?;
        }

        if rng.random_ratio(1, 10) { attempt.rollback().await } else { attempt.commit().await }
    }

    async fn look(&self, attempt: &mut TransactionAttempt<'_>) -> Result<(), Error> {
        for rows in [ROWS, ROWS_BY_INDEX] {
            let rows = attempt.run_autocommit(rows, &[]).await?;
            let values = rows.iter().map(|row| row.try_get::<_, i64>(0).map(|value| value as u64));
            attempt.operations.push(Operation::Rows(values.collect::<Result<_, _>>()?));
        }
        Ok(())
    }
}
