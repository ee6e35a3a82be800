//! The bank workload through SQL. Accounts, transfer records and counters are rows of three tables.
//!
//! ```text
//!   bank_0, bank_1, bank_2 (kind, id, value, payer, payee), key (kind, id)
//!     kind 1  account   value: its balance
//!     kind 2  record    value: the amount; in the same table as the account that paid
//!     kind 3  counter   value: how often it was increased
//! ```

use std::collections::BTreeMap;

use async_trait::async_trait;
use catalog::error::{SqlError, SqlState};
use proto::keyspace::{SQL_KEYSPACE, table_prefix};

use super::{Connection, FIRST_STORAGE_ID, SqlClient, connection::is_commit_unknown};
use crate::{
    check::ledger::Transfer,
    workload::bank::{ACCOUNTS, Accounts, BankContents, COUNTERS, INITIAL, Outcome, Pause, TABLES},
};

/// The SQL statements of the bank workload for one of its three tables.
struct Statements {
    create: &'static str,
    open_account: &'static str,
    debit: &'static str,
    credit: &'static str,
    insert_transfer: &'static str,
    increment: &'static str,
    select_balances: &'static str,
    select_transfers: &'static str,
    select_counters: &'static str,
}

macro_rules! statements {
    ($($table:literal),*) => {
        [$(Statements {
            create: concat!(
                "CREATE TABLE IF NOT EXISTS ", $table,
                " (kind int, id bigint, value bigint NOT NULL, payer bigint, payee bigint, PRIMARY KEY (kind, id))"
            ),
            open_account: concat!("INSERT INTO ", $table, " (kind, id, value) VALUES ($1, $2, $3)"),
            debit: concat!(
                "UPDATE ", $table, " SET value = value - $1 WHERE kind = 1 AND id = $2 AND value >= $1 RETURNING value"
            ),
            credit: concat!("UPDATE ", $table, " SET value = value + $1 WHERE kind = 1 AND id = $2"),
            insert_transfer: concat!("INSERT INTO ", $table, " VALUES (2, $1, $2, $3, $4)"),
            increment: concat!("UPDATE ", $table, " SET value = value + 1 WHERE kind = 3 AND id = $1 RETURNING value"),
            select_balances: concat!("SELECT id, value FROM ", $table, " WHERE kind = 1"),
            select_transfers: concat!("SELECT id, payer, payee, value FROM ", $table, " WHERE kind = 2 ORDER BY id"),
            select_counters: concat!("SELECT id, value FROM ", $table, " WHERE kind = 3"),
        }),*]
    };
}

const BANK: [Statements; TABLES as usize] = statements!("bank_0", "bank_1", "bank_2");
const ACCOUNT: i64 = 1;
const COUNTER: i64 = 3;

fn statements_for(id: u64) -> &'static Statements {
    &BANK[(id % TABLES) as usize]
}

/// The result of a transfer. `Ok(None)` means that the payer lacked the money.
type TransferResult = Result<Option<()>, SqlError>;

impl Connection {
    async fn create_accounts(&mut self) -> Result<(), SqlError> {
        for statements in &BANK {
            self.query(statements.create).await?;
        }
        let accounts = (0..ACCOUNTS).map(|id| (ACCOUNT, id, INITIAL));
        for (kind, id, value) in accounts.chain((0..COUNTERS).map(|id| (COUNTER, id, 0))) {
            match self.run(statements_for(id).open_account, &[kind, id as i64, value as i64]).await {
                // An earlier attempt has already inserted this row.
                Err(error) if error.sqlstate == SqlState::UNIQUE_VIOLATION => {}
                other => drop(other?),
            }
        }
        Ok(())
    }

    async fn run_transfer_statements(&mut self, id: u64, transfer: Transfer) -> TransferResult {
        let Transfer { from, to, amount } = transfer;
        self.query("BEGIN").await?;
        let paid = self.run(statements_for(from).debit, &[amount as i64, from as i64]).await?;
        if paid.rows.is_empty() {
            return Ok(None);
        }

        // Alternate between a prepared statement and plain text with the values inlined.
        match id % 2 {
            0 => self.run(statements_for(to).credit, &[amount as i64, to as i64]).await?,
            _ => {
                let text = statements_for(to).credit.replace("$1", &amount.to_string()).replace("$2", &to.to_string());
                self.query(&text).await?
            }
        };

        self.run(statements_for(from).insert_transfer, &[id as i64, amount as i64, from as i64, to as i64]).await?;
        Ok(Some(()))
    }

    async fn transfer(&mut self, id: u64, transfer: Transfer) -> TransferResult {
        let moved = self.run_transfer_statements(id, transfer).await;
        match moved {
            Ok(Some(())) => self.commit().await.map(Some),
            other => {
                self.give_up().await;
                other
            }
        }
    }

    /// Runs the `queries` queries on all tables in one snapshot, beginning with table `first`.
    async fn read_bank_snapshot(
        &mut self,
        first: u64,
        queries: &[fn(&Statements) -> &'static str],
    ) -> Result<QueryResults, SqlError> {
        self.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let rows = self.read_tables(first, queries).await;
        self.query("ROLLBACK").await?;
        rows
    }

    async fn read_tables(
        &mut self,
        first: u64,
        queries: &[fn(&Statements) -> &'static str],
    ) -> Result<QueryResults, SqlError> {
        let mut all = Vec::with_capacity(queries.len());
        for statement in queries {
            let mut rows = Vec::new();
            for table in 0..TABLES {
                rows.extend(self.run(statement(statements_for(first + table)), &[]).await?.rows);
            }
            all.push(rows);
        }
        Ok(all)
    }
}

/// The results of several queries: for each query, its rows from all of the bank's tables.
type QueryResults = Vec<Vec<Vec<i64>>>;

fn rows_to_map(rows: &[Vec<i64>]) -> BTreeMap<u64, u64> {
    rows.iter().map(|row| (row[0] as u64, row[1] as u64)).collect()
}

fn rows_to_transfers(rows: &[Vec<i64>]) -> BTreeMap<u64, Transfer> {
    let transfer = |row: &Vec<i64>| Transfer { from: row[1] as u64, to: row[2] as u64, amount: row[3] as u64 };
    rows.iter().map(|row| (row[0] as u64, transfer(row))).collect()
}

fn error_outcome<T>(error: &SqlError) -> Outcome<T> {
    match error {
        error if is_commit_unknown(error) => Outcome::Unknown,
        error if error.is_retryable() => Outcome::Conflict,
        _ => Outcome::Refused,
    }
}

#[async_trait]
impl Accounts for SqlClient {
    async fn open(&mut self) -> Result<(), String> {
        let opened = match self.connection() {
            Ok(connection) => connection.create_accounts().await,
            Err(error) => Err(error),
        };
        opened.map_err(|error| error.to_string())?;

        // With a region for each table, most transfers commit in two phases.
        let borders = (1..TABLES).map(|table| table_prefix(SQL_KEYSPACE, FIRST_STORAGE_ID + table));
        let split = gateway::split::split_at(self.gateway().config().clone(), borders.collect());
        split.await.map_err(|error| error.to_string())
    }

    async fn transfer(&mut self, id: u64, transfer: Transfer) -> Outcome<()> {
        let moved = match self.connection() {
            Ok(connection) => connection.transfer(id, transfer).await,
            Err(error) => Err(error),
        };
        match moved {
            Ok(Some(())) => Outcome::Done(()),
            Ok(None) => Outcome::Refused,
            Err(error) => error_outcome(&error),
        }
    }

    async fn balances(&mut self, first: u64, _: Pause) -> Option<BTreeMap<u64, u64>> {
        let read = self.connection().ok()?.read_bank_snapshot(first, &[|table| table.select_balances]).await;
        read.ok().map(|tables| rows_to_map(&tables[0]))
    }

    async fn increment(&mut self, counter: u64) -> Outcome<u64> {
        let increased = match self.connection() {
            Ok(connection) => connection.run(statements_for(counter).increment, &[counter as i64]).await,
            Err(error) => Err(error),
        };
        match increased {
            Ok(answer) => match answer.rows.first() {
                Some(row) => Outcome::Done(row[0] as u64),
                None => {
                    self.world().fail(format!("counter {counter} is gone"));
                    Outcome::Refused
                }
            },
            Err(error) => error_outcome(&error),
        }
    }

    async fn books(&mut self) -> Result<BankContents, String> {
        let connection = self.connection().map_err(|error| error.to_string())?;
        let queries: [fn(&Statements) -> &'static str; 3] =
            [|table| table.select_balances, |table| table.select_transfers, |table| table.select_counters];
        let tables = connection.read_bank_snapshot(0, &queries).await.map_err(|error| error.to_string())?;
        Ok((rows_to_map(&tables[0]), rows_to_transfers(&tables[1]), rows_to_map(&tables[2])))
    }
}
