//! The register workload (linearizable reads and writes of single values), run through SQL. Each register is a row in
//! its own table, and is written in several ways. Half of the registers are also read through a secondary index.

use async_trait::async_trait;
use bytes::Bytes;
use catalog::error::SqlError;
use rand_chacha::ChaCha8Rng;

use super::{Connection, SqlClient, connection::is_commit_unknown};
use crate::workload::register::{KEYS, ReadMethod, Registers, WriteOutcome};

/// The primary key of the row in every register's table.
const ROW: i64 = 1;

/// The statements of one register's table.
struct Statements {
    create: &'static str,
    insert: &'static str,
    update: &'static str,
    delete: &'static str,
    select: &'static str,
    range: &'static str,
}

/// Builds the SQL statements for each register's table. An entry gives the table's name, an optional UNIQUE clause, and
/// the WHERE condition of its range read (by primary key or by index).
macro_rules! statements {
    ($(($table:literal, $unique:literal, $range:literal)),*) => {
        [$(Statements {
            create: concat!(
                "CREATE TABLE IF NOT EXISTS ", $table, " (id bigint PRIMARY KEY, v bigint NOT NULL", $unique, ")"
            ),
            insert: concat!("INSERT INTO ", $table, " (id, v) VALUES ($1, $2)"),
            update: concat!("UPDATE ", $table, " SET v = $2 WHERE id = $1"),
            delete: concat!("DELETE FROM ", $table, " WHERE id = $1"),
            select: concat!("SELECT v FROM ", $table, " WHERE id = $1"),
            range: concat!("SELECT v FROM ", $table, " WHERE ", $range),
        }),*]
    };
}

const TABLES: [Statements; KEYS] = statements!(
    ("register_0", "", "id >= $1 AND id <= $1"),
    ("register_1", " UNIQUE", "v >= $1 AND v < 1000000000000"),
    ("register_2", "", "id >= $1 AND id <= $1"),
    ("register_3", " UNIQUE", "v >= $1 AND v < 1000000000000")
);

impl Connection {
    /// Writes `value` to a register. The value also selects which kind of statement is used. Returns `false` if there
    /// was no row to update.
    async fn write_register(&mut self, register: usize, value: i64) -> Result<bool, SqlError> {
        let statements = &TABLES[register];
        match value % 4 {
            // An autocommit UPDATE: prepared in cases 0 and 1, and as a simple query in case 2.
            0 | 1 => Ok(self.run(statements.update, &[ROW, value]).await?.changed() > 0),
            2 => {
                let text = statements.update.replace("$2", &value.to_string()).replace("$1", &ROW.to_string());
                Ok(self.query(&text).await?.changed() > 0)
            }
            // A transaction that deletes and reinserts the row.
            _ => {
                let replaced = self.replace(statements, value).await;
                if replaced.is_err() {
                    self.give_up().await;
                    return replaced;
                }
                self.commit().await?;
                Ok(true)
            }
        }
    }

    async fn replace(&mut self, statements: &Statements, value: i64) -> Result<bool, SqlError> {
        self.query("BEGIN").await?;
        self.run(statements.delete, &[ROW]).await?;
        self.run(statements.insert, &[ROW, value]).await?;
        Ok(true)
    }

    async fn read_register(&mut self, register: usize, way: ReadMethod) -> Result<u64, SqlError> {
        let statements = &TABLES[register];
        let answer = match way {
            // An autocommit read of one key returns the newest value, without taking a snapshot.
            ReadMethod::Latest => self.run(statements.select, &[ROW]).await?,
            ReadMethod::Snapshot => {
                self.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
                let answer = self.run(statements.range, &[ROW]).await;
                self.query("ROLLBACK").await?;
                answer?
            }
        };
        Ok(answer.rows.first().map_or(0, |row| row[0] as u64))
    }
}

#[async_trait]
impl Registers for SqlClient {
    fn border(_: usize, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(super::random_split_key(rng))
    }

    async fn write(&mut self, register: usize, value: u64) -> WriteOutcome {
        let done = async {
            let connection = self.connection()?;
            if connection.write_register(register, value as i64).await? {
                Ok(())
            } else {
                // The row does not exist yet, so insert it. A concurrent insert may make this fail.
                connection.run(TABLES[register].insert, &[ROW, value as i64]).await.map(|_| ())
            }
        };

        match done.await {
            Ok(()) => WriteOutcome::Done,
            Err(error) if is_commit_unknown(&error) => WriteOutcome::Unknown,
            Err(error) => {
                tracing::debug!(register, value, %error, "a write was refused");
                WriteOutcome::Refused
            }
        }
    }

    async fn read(&mut self, register: usize, way: ReadMethod) -> Option<u64> {
        let read = match self.connection() {
            Ok(connection) => connection.read_register(register, way).await,
            Err(error) => Err(error),
        };
        read.inspect_err(|error| tracing::debug!(register, %error, "a read was refused")).ok()
    }

    async fn ready(&mut self) -> bool {
        for (register, statements) in TABLES.iter().enumerate() {
            let created = match self.connection() {
                Ok(connection) => connection.query(statements.create).await,
                Err(error) => Err(error),
            };
            if let Err(error) = created {
                tracing::debug!(register, %error, "a table was not made");
                return false;
            }
            if self.read(register, ReadMethod::Snapshot).await.is_none() {
                return false;
            }
        }
        true
    }
}
