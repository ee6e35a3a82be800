//! The register workload: single rows, written and read in autocommit mode and in one-statement transaction blocks.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use isolation_checker::Operation;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{super::session::TransactionAttempt, Load};

/// The number of registers. It is small, to cause contention.
const REGISTERS: i64 = 8;

const WRITE: &str = "INSERT INTO workload_register (k, v) VALUES ($1, $2) ON CONFLICT (k) DO UPDATE SET v = excluded.v";
const UPDATE: &str = "UPDATE workload_register SET v = $2 WHERE k = $1";
const READ: &str = "SELECT v FROM workload_register WHERE k = $1";

/// The `register` workload: reads and writes of single rows. Holds a counter that makes each written value unique.
#[derive(Default)]
pub(super) struct Register(AtomicU64);

fn read_operation(k: i64, rows: &[tokio_postgres::Row]) -> Result<Operation, Error> {
    let value: Option<i64> = rows.first().map_or(Ok(None), |row| row.try_get(0))?;
    Ok(Operation::Read(k as u64, value.map(|v| v as u64)))
}

#[async_trait]
impl Load for Register {
    fn tables(&self) -> Vec<String> {
        let rows: Vec<_> = (0..REGISTERS / 2).map(|k| format!("({k}, NULL)")).collect();
        vec![
            "DROP TABLE IF EXISTS workload_register".into(),
            "CREATE TABLE workload_register (k bigint PRIMARY KEY, v bigint)".into(),
            // Half of the registers exist from the start; the others are created by their first write.
            format!("INSERT INTO workload_register VALUES {}", rows.join(", ")),
        ]
    }

    fn borders(&self) -> Vec<String> {
        vec!["ALTER TABLE workload_register SPLIT AT VALUES (2), (4), (6)".into()]
    }

    async fn step(&self, attempt: &mut TransactionAttempt<'_>, rng: &mut ChaCha8Rng) -> Result<(), Error> {
        let k = rng.random_range(0..REGISTERS);
        let in_transaction = rng.random_ratio(1, 4);

        if rng.random_bool(0.5) {
            let value = self.0.fetch_add(1, Ordering::Relaxed) as i64 + 1;
            let write = if k < REGISTERS / 2 && rng.random_bool(0.5) { UPDATE } else { WRITE };
            attempt.operations.push(Operation::Write(k as u64, value as u64));
            if !in_transaction {
                attempt.run_autocommit(write, &[&k, &value]).await?;
                return Ok(());
            }

            attempt.begin(false).await?;
            attempt.query(write, &[&k, &value]).await?;
            return attempt.commit().await;
        }

        let rows = if in_transaction {
            attempt.begin(rng.random_bool(0.5)).await?;
            let rows = attempt.query(READ, &[&k]).await?;
            attempt.commit().await?;
            rows
        } else {
            attempt.run_autocommit(READ, &[&k]).await?
        };
        attempt.operations.push(read_operation(k, &rows)?);
        Ok(())
    }

    async fn look(&self, attempt: &mut TransactionAttempt<'_>) -> Result<(), Error> {
        for k in 0..REGISTERS {
            let rows = attempt.run_autocommit(READ, &[&k]).await?;
            attempt.operations.push(read_operation(k, &rows)?);
        }
        Ok(())
    }
}
