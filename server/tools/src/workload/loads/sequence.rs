//! The sequence workload: `nextval` on a sequence with a cache, in transactions that commit or roll back.

use async_trait::async_trait;
use isolation_checker::Operation;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{super::session::TransactionAttempt, Load};

/// The maximum number of `nextval` calls in one transaction.
const DRAWS_MAX: usize = 3;

const DRAW: &str = "SELECT nextval('workload_sequence')";

/// The `sequence` workload: sessions call `nextval`, and no value may be returned twice.
pub(super) struct Sequence;

fn nextval_operation(rows: &[tokio_postgres::Row]) -> Result<Option<Operation>, Error> {
    rows.first().map(|row| row.try_get(0).map(Operation::Drawn)).transpose()
}

#[async_trait]
impl Load for Sequence {
    fn tables(&self) -> Vec<String> {
        vec!["DROP SEQUENCE IF EXISTS workload_sequence".into(), "CREATE SEQUENCE workload_sequence CACHE 16".into()]
    }

    async fn step(&self, attempt: &mut TransactionAttempt<'_>, chance: &mut ChaCha8Rng) -> Result<(), Error> {
        if chance.random_bool(0.5) {
            let rows = attempt.run_autocommit(DRAW, &[]).await?;
            attempt.operations.extend(nextval_operation(&rows)?);
            return Ok(());
        }
        attempt.begin(false).await?;
        for _ in 0..chance.random_range(1..=DRAWS_MAX) {
            let rows = attempt.query(DRAW, &[]).await?;
            attempt.operations.extend(nextval_operation(&rows)?);
        }
        if chance.random_bool(0.5) { attempt.rollback().await } else { attempt.commit().await }
    }

    async fn look(&self, attempt: &mut TransactionAttempt<'_>) -> Result<(), Error> {
        let rows = attempt.run_autocommit(DRAW, &[]).await?;
        attempt.operations.extend(nextval_operation(&rows)?);
        Ok(())
    }
}
