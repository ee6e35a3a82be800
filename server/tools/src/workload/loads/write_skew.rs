//! The write-skew workload: in each pair, a member goes off call only after reading that the other one is on call.

use async_trait::async_trait;
use isolation_checker::Operation;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{super::session::TransactionAttempt, Load};

/// The number of pairs. It is small, so that transactions often change both members of a pair concurrently.
const PAIRS: i64 = 6;

const LOOK: &str = "SELECT who, on_call FROM workload_on_call WHERE pair = $1";
const LOOK_AT_ALL: &str = "SELECT pair, who, on_call FROM workload_on_call";
const SET: &str = "UPDATE workload_on_call SET on_call = $3 WHERE pair = $1 AND who = $2";

/// The `write-skew` workload: of each pair of people, at least one must stay on call.
pub(super) struct WriteSkew;

#[async_trait]
impl Load for WriteSkew {
    fn tables(&self) -> Vec<String> {
        let rows: Vec<_> = (0..PAIRS).map(|pair| format!("({pair}, 0, true), ({pair}, 1, true)")).collect();
        vec![
            "DROP TABLE IF EXISTS workload_on_call".into(),
            "CREATE TABLE workload_on_call (pair bigint, who bigint, on_call boolean NOT NULL, PRIMARY KEY (pair, who))"
                .into(),
            format!("INSERT INTO workload_on_call VALUES {}", rows.join(", ")),
        ]
    }

    fn borders(&self) -> Vec<String> {
        // Some splits fall inside a pair, so that its two rows are in different regions.
        vec!["ALTER TABLE workload_on_call SPLIT AT VALUES (0, 1), (2, 0), (3, 1)".into()]
    }

    async fn step(&self, attempt: &mut TransactionAttempt<'_>, rng: &mut ChaCha8Rng) -> Result<(), Error> {
        let pair = rng.random_range(0..PAIRS);
        attempt.begin(false).await?;
        let mut on = [false, false];
        for row in attempt.query(LOOK, &[&pair]).await? {
            let who: i64 = row.try_get(0)?;
            on[usize::from(who == 1)] = row.try_get(1)?;
        }
        attempt.operations.push(Operation::Pair(pair as u64, on));

        let mut updates: Vec<(i64, bool)> = Vec::new();
        match on {
            [true, true] => updates.push((rng.random_range(0..2), false)),
            [false, true] => updates.push((0, true)),
            [true, false] => updates.push((1, true)),
            // Neither member is on call, which is the write-skew anomaly. The checker will find it in the history, so
            // only repair the pair here.
            [false, false] => updates.extend([(0, true), (1, true)]),
        }

        for (who, is_on) in updates {
            attempt.operations.push(Operation::OnCall(pair as u64, who as u8, is_on));
            attempt.query(SET, &[&pair, &who, &is_on]).await?;
        }
        attempt.commit().await
    }

    async fn look(&self, attempt: &mut TransactionAttempt<'_>) -> Result<(), Error> {
        let mut pairs = [[false; 2]; PAIRS as usize];
        for row in attempt.run_autocommit(LOOK_AT_ALL, &[]).await? {
            let pair: i64 = row.try_get(0)?;
            let who: i64 = row.try_get(1)?;
            if let Some(on) = pairs.get_mut(pair as usize) {
                on[usize::from(who == 1)] = row.try_get(2)?;
            }
        }
        attempt.operations.extend((0..).zip(pairs).map(|(pair, on)| Operation::Pair(pair, on)));
        Ok(())
    }
}
