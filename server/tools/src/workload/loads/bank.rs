//! The bank workload: transfers between accounts in several regions. Each transfer also inserts a ledger row.

use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use isolation_checker::{Accounts, Operation, Transfer};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio_postgres::Error;

use super::{super::session::TransactionAttempt, DISORDERLY, Load};

const ACCOUNTS: Accounts = Accounts { count: 40, initial: 1_000 };
const AMOUNT_MAX: i64 = 10;

const BALANCES: &str = "SELECT balance FROM workload_accounts ORDER BY id";
const LEDGER: &str = "SELECT id, source, target, amount FROM workload_transfers";
const TAKE: &str = "UPDATE workload_accounts SET balance = balance - $2 WHERE id = $1";
const GIVE: &str = "UPDATE workload_accounts SET balance = balance + $2 WHERE id = $1";
const RECORD: &str = "INSERT INTO workload_transfers (id, source, target, amount) VALUES ($1, $2, $3, $4)";

/// The `bank` workload, which transfers money between accounts. Holds the id of the next transfer.
#[derive(Default)]
pub(super) struct Bank(AtomicU64);

impl Bank {
    async fn transfer(&self, attempt: &mut TransactionAttempt<'_>, rng: &mut ChaCha8Rng) -> Result<(), Error> {
        let from = rng.random_range(0..ACCOUNTS.count);
        let to = (from + rng.random_range(1..ACCOUNTS.count)) % ACCOUNTS.count;
        let transfer =
            Transfer { id: self.0.fetch_add(1, Ordering::Relaxed), from, to, amount: rng.random_range(1..=AMOUNT_MAX) };
        attempt.operations.push(Operation::Transfer(transfer));

        attempt.begin(false).await?;
        let source = from as i64;
        let target = to as i64;
        let mut halves = [(TAKE, source), (GIVE, target)];
        if !rng.random_ratio(1, DISORDERLY) {
            halves.sort_by_key(|&(_, account)| account);
        }
        for (half, account) in halves {
            attempt.query(half, &[&account, &transfer.amount]).await?;
        }

        let id = transfer.id as i64;
        attempt.query(RECORD, &[&id, &source, &target, &transfer.amount]).await?;

        if rng.random_ratio(1, 20) { attempt.rollback().await } else { attempt.commit().await }
    }
}

fn balances_operation(rows: &[tokio_postgres::Row]) -> Result<Operation, Error> {
    Ok(Operation::Balances(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?))
}

#[async_trait]
impl Load for Bank {
    fn tables(&self) -> Vec<String> {
        let rows: Vec<_> = (0..ACCOUNTS.count).map(|id| format!("({id}, {})", ACCOUNTS.initial)).collect();
        vec![
            "DROP TABLE IF EXISTS workload_accounts".into(),
            "DROP TABLE IF EXISTS workload_transfers".into(),
            "CREATE TABLE workload_accounts (id bigint PRIMARY KEY, balance bigint NOT NULL)".into(),
            "CREATE TABLE workload_transfers (id bigint PRIMARY KEY, source bigint NOT NULL, target bigint NOT NULL, \
             amount bigint NOT NULL)"
                .into(),
            format!("INSERT INTO workload_accounts VALUES {}", rows.join(", ")),
        ]
    }

    fn borders(&self) -> Vec<String> {
        vec!["ALTER TABLE workload_accounts SPLIT AT VALUES (10), (20), (30)".into()]
    }

    fn accounts(&self) -> Option<Accounts> {
        Some(ACCOUNTS)
    }

    async fn step(&self, attempt: &mut TransactionAttempt<'_>, rng: &mut ChaCha8Rng) -> Result<(), Error> {
        if !rng.random_ratio(1, 5) {
            return self.transfer(attempt, rng).await;
        }

        let rows = if rng.random_bool(0.5) {
            attempt.run_autocommit(BALANCES, &[]).await?
        } else {
            attempt.begin(true).await?;
            let rows = attempt.query(BALANCES, &[]).await?;
            attempt.commit().await?;
            rows
        };
        attempt.operations.push(balances_operation(&rows)?);
        Ok(())
    }

    async fn look(&self, attempt: &mut TransactionAttempt<'_>) -> Result<(), Error> {
        attempt.begin_snapshot().await?;

        let mut ledger = Vec::new();
        for row in attempt.query(LEDGER, &[]).await? {
            let number = |at: usize| row.try_get::<_, i64>(at);
            let id = number(0)?;
            let from = number(1)?;
            let to = number(2)?;
            let amount = number(3)?;
            ledger.push(Transfer { id: id as u64, from: from as u64, to: to as u64, amount });
        }
        attempt.operations.push(Operation::Ledger(ledger));

        let rows = attempt.query(BALANCES, &[]).await?;
        attempt.operations.push(balances_operation(&rows)?);
        attempt.commit().await
    }
}
