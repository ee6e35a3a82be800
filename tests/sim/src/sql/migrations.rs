//! The migration workload: sessions write to a table while others change its schema. The changes are ADD COLUMN, ALTER
//! COLUMN TYPE, a trigger with a backfill, GRANT and REVOKE, and new partitions.
//!
//! ```text
//!   ledger   inserts, updates and deletes    every acknowledged write survives every migration
//!   parts    the same keys, partitioned      equal to the ledger in every snapshot
//!   mirror   the same keys, by a trigger     equal to the ledger in every snapshot in which the trigger exists
//! ```
//!
//! An acknowledged ADD COLUMN, GRANT or REVOKE must be in effect on every node at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use catalog::error::{SqlError, SqlState};
use parking_lot::Mutex;
use rand::{RngExt, seq::IteratorRandom};

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

/// The maximum time that a writer's transaction stays open.
const THINK_MAX: Duration = Duration::from_millis(200);
/// The number of keys in one partition.
const PARTITION_KEYS: i64 = 16;
/// The role to which the workload grants privileges. It uses a predefined role because CREATE ROLE would fetch random
/// bytes from the OS, which would make the simulation non-deterministic.
const READER: &str = "pg_signal_backend";

const CREATE: [&str; 7] = [
    "CREATE TABLE IF NOT EXISTS ledger (id bigint PRIMARY KEY, amount int NOT NULL, tag bigint UNIQUE)",
    "CREATE TABLE IF NOT EXISTS parts (id bigint PRIMARY KEY) PARTITION BY RANGE (id)",
    "CREATE TABLE IF NOT EXISTS rest PARTITION OF parts DEFAULT",
    "CREATE TABLE IF NOT EXISTS mirror (id bigint PRIMARY KEY)",
    "CREATE TABLE IF NOT EXISTS switch (id bigint PRIMARY KEY, is_on bigint NOT NULL)",
    "INSERT INTO switch VALUES (0, 0) ON CONFLICT DO NOTHING",
    "CREATE OR REPLACE FUNCTION reflect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF TG_OP = 'INSERT' THEN INSERT INTO mirror VALUES (NEW.id); ELSE DELETE FROM mirror WHERE id = OLD.id; END IF;
        RETURN NULL; END $$",
];
const LOCK_LEDGER: &str = "LOCK TABLE ledger IN ACCESS SHARE MODE";
const MIRROR_ON: &str =
    "CREATE TRIGGER reflect AFTER INSERT OR DELETE ON ledger FOR EACH ROW EXECUTE FUNCTION reflect();
    INSERT INTO mirror SELECT id FROM ledger; UPDATE switch SET is_on = 1 WHERE id = 0";
const MIRROR_OFF: &str = "DROP TRIGGER reflect ON ledger; DELETE FROM mirror; UPDATE switch SET is_on = 0 WHERE id = 0";

#[derive(Default)]
struct WorkloadState {
    /// A counter for unique keys and names.
    counter: i64,
    /// For each row, the values that its amount may have (`None`: the row is absent). A write of unknown outcome leaves
    /// two possibilities, and that row is never written again.
    rows: BTreeMap<i64, Vec<Option<i64>>>,
    /// The columns whose ADD COLUMN was acknowledged, and which every node must therefore know. The number 7 stands for
    /// the column `c7`, whose default is 7.
    added_columns: BTreeSet<i64>,
    /// Whether the role [`READER`] may read the table `g<number>`, by table number. A table has no entry while that is
    /// uncertain.
    read_grants: BTreeMap<i64, bool>,
    partitions: i64,
}

/// The migration workload.
#[derive(Default)]
pub struct Migrations(Mutex<WorkloadState>);

impl Connection {
    /// Runs statements as one transaction, which waits for `think` before its commit.
    async fn run_in_transaction(&mut self, statements: &str, think: impl Future<Output = ()>) -> Result<(), SqlError> {
        if let Err(error) = self.query(&format!("BEGIN; {statements}")).await {
            self.give_up().await;
            return Err(error);
        }
        think.await;
        self.commit().await
    }

    /// Runs DDL statements in one transaction. Returns `false` if the commit warned that some node may not have loaded
    /// the new schema yet.
    async fn migrate(&mut self, statements: &str) -> Result<bool, SqlError> {
        self.run_in_transaction(statements, async {}).await.map(|()| !self.was_warned())
    }

    /// Runs several queries in one REPEATABLE READ transaction, and returns the rows of each. Callers that read the
    /// table `ledger` must lock it first: a table that is rewritten after the snapshot was taken may be unreadable.
    async fn read_in_snapshot<const N: usize>(&mut self, queries: [&str; N]) -> Result<[Vec<Vec<i64>>; N], SqlError> {
        self.query("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        let read = async {
            let mut all = [const { Vec::new() }; N];
            for (query, rows) in queries.into_iter().zip(&mut all) {
                *rows = self.query(query).await?.rows;
            }
            Ok(all)
        };
        let read = read.await;
        self.give_up().await;
        read
    }
}

impl Migrations {
    fn next_number(&self) -> i64 {
        let mut notes = self.0.lock();
        notes.counter += 1;
        notes.counter
    }

    async fn write(
        &self,
        connection: &mut Connection,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let number = self.next_number();
        let (id, before, after) = {
            let rows = &mut self.0.lock().rows;
            let certain_row =
                rows.iter().filter(|(_, may_be)| matches!(may_be[..], [Some(_)])).choose(&mut environment.rng);
            let (id, before, after) = match (certain_row, environment.rng.random_range(0..4)) {
                (Some((id, may_be)), 0) => (*id, may_be[0], None),
                (Some((id, may_be)), 1) => (*id, may_be[0], Some(number)),
                _ => (number, None, Some(number)),
            };
            rows.insert(id, vec![before, after]);
            (id, before, after)
        };

        let statements = match (before, after) {
            (None, _) => format!(
                "INSERT INTO ledger (id, amount, tag) VALUES ({id}, {id}, {id}); INSERT INTO parts VALUES ({id})"
            ),
            (_, None) => format!("DELETE FROM ledger WHERE id = {id}; DELETE FROM parts WHERE id = {id}"),
            _ => format!("UPDATE ledger SET amount = {number}, tag = {number} WHERE id = {id}"),
        };

        let think = environment.world.sleep(environment.owner, environment.rng.random_range(Duration::ZERO..THINK_MAX));
        let result = connection.run_in_transaction(&statements, think).await;
        if !result.as_ref().is_err_and(is_commit_unknown) {
            self.0.lock().rows.insert(id, vec![if result.is_ok() { after } else { before }]);
        }
        result.map(|()| "rows written")
    }

    async fn migrate(
        &self,
        connection: &mut Connection,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let number = self.next_number();
        match environment.rng.random_range(0..8) {
            0 => {
                if connection.migrate(&format!("ALTER TABLE ledger ADD c{number} bigint DEFAULT {number}")).await? {
                    self.0.lock().added_columns.insert(number);
                }
                Ok("columns added")
            }
            1..4 => {
                let column = ["id", "amount", "tag"][environment.rng.random_range(0..3)];
                let to = if environment.rng.random_bool(0.5) { "int" } else { "bigint" };
                connection.query(&format!("ALTER TABLE ledger ALTER {column} TYPE {to} USING {column}::{to}")).await?;
                Ok("types changed online")
            }
            4..6 => match connection.query("SELECT is_on FROM switch WHERE id = 0").await?.rows[..] {
                [ref row] if row[0] == 0 => connection.migrate(MIRROR_ON).await.map(|_| "triggers made"),
                _ => connection.migrate(MIRROR_OFF).await.map(|_| "triggers dropped"),
            },
            6 => self.grant_or_revoke(connection, number).await,
            _ => self.add_partition(connection).await,
        }
    }

    async fn grant_or_revoke(&self, connection: &mut Connection, number: i64) -> Result<&'static str, SqlError> {
        let granted = self.0.lock().read_grants.extract_if(.., |_, may_read| *may_read).next();
        let (table, statements) = match granted {
            Some((table, _)) => (table, format!("REVOKE SELECT ON g{table} FROM {READER}")),
            None => {
                (number, format!("CREATE TABLE g{number} (id int PRIMARY KEY); GRANT SELECT ON g{number} TO {READER}"))
            }
        };
        if connection.migrate(&statements).await? {
            self.0.lock().read_grants.insert(table, granted.is_none());
        }
        Ok(if granted.is_some() { "privileges revoked" } else { "privileges granted" })
    }

    /// Moves the next range of keys out of the default partition.
    async fn add_partition(&self, connection: &mut Connection) -> Result<&'static str, SqlError> {
        let low = {
            let mut notes = self.0.lock();
            notes.partitions += 1;
            (notes.partitions - 1) * PARTITION_KEYS
        };
        let high = low + PARTITION_KEYS;
        let statements = format!(
            "LOCK TABLE parts, rest; CREATE TABLE p{low} (id bigint PRIMARY KEY);
            INSERT INTO p{low} SELECT id FROM rest WHERE id >= {low} AND id < {high}; DELETE FROM rest WHERE id >= {low} AND id < {high};
            ALTER TABLE parts ATTACH PARTITION p{low} FOR VALUES FROM ({low}) TO ({high})"
        );
        connection.migrate(&statements).await.map(|_| "partitions attached")
    }

    async fn check_consistency(&self, connection: &mut Connection, world: &World) -> Result<&'static str, SqlError> {
        let column = self.0.lock().added_columns.last().copied();
        let defaults =
            format!("SELECT DISTINCT {} FROM ledger", column.map_or("0".to_owned(), |number| format!("c{number}")));
        let keys = ["ledger", "parts", "mirror"].map(|table| format!("SELECT id FROM {table} ORDER BY 1"));
        let queries = [LOCK_LEDGER, &keys[0], &keys[1], &keys[2], "SELECT is_on FROM switch", &defaults];

        let read = connection.read_in_snapshot(queries).await;
        if read.as_ref().is_err_and(|error| error.sqlstate.0.starts_with("42")) {
            world.fail(format!("a gateway misses a part of the schema: {read:?}"));
        }

        let [_, ledger, parts, mirror, switch, defaults] = read?;
        let is_on = switch == [[1]];
        if parts != ledger || (is_on && mirror != ledger) || defaults.iter().any(|row| row[0] != column.unwrap_or(0)) {
            world.fail(format!(
                "ledger {ledger:?}, parts {parts:?}, mirror {mirror:?}, switch {switch:?}, defaults {defaults:?}"
            ));
        }
        Ok(if is_on { "mirrors compared" } else { "partitions compared" })
    }

    async fn read_as_role(&self, connection: &mut Connection, world: &World) -> Result<&'static str, SqlError> {
        let Some((table, may_read)) = self.0.lock().read_grants.last_key_value().map(|(table, may)| (*table, *may))
        else {
            return Ok("idle");
        };
        let read = connection
            .read_in_snapshot([&format!("SET LOCAL ROLE {READER}"), &format!("SELECT id FROM g{table} WHERE id = 1")])
            .await;
        let is_denied = read.as_ref().is_err_and(|error| error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE);
        if self.0.lock().read_grants.get(&table) == Some(&may_read) && if may_read { is_denied } else { read.is_ok() } {
            world.fail(format!("g{table} may be read: {may_read}, but got {read:?}"));
        }
        if is_denied { Ok("reads denied") } else { read.map(|_| "reads allowed") }
    }
}

impl SessionActions for Migrations {
    const PAUSE_MAX: Duration = Duration::from_millis(800);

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
        let result = match environment.rng.random_range(0..20) {
            0..3 => self.migrate(connection, environment).await,
            3..5 => self.check_consistency(connection, &environment.world).await,
            5..7 => self.read_as_role(connection, &environment.world).await,
            _ => self.write(connection, environment).await,
        };

        // The workload never reuses a value of a unique column, so even a constraint violation (class 23) is a bug.
        if let Some(error) = result.as_ref().err().filter(|error| matches!(&error.sqlstate.0[..2], "0A" | "23" | "XX"))
        {
            environment.world.fail(format!("{error}: {:?}", error.detail));
        }
        result
    }

    fn refusal(error: &SqlError) -> &'static str {
        if is_commit_unknown(error) { "commits of unknown outcome" } else { "refused" }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        let connection = client.connection()?;
        self.check_consistency(connection, world).await?;

        // Copy the expected rows before reading. A write that is still in flight may commit after the read's snapshot.
        let expected = self.0.lock().rows.clone();
        let by_tag = "SELECT id, amount::bigint FROM ledger WHERE tag >= 0 AND tag < 1000000";
        let [_, rows, mut indexed] = connection
            .read_in_snapshot([LOCK_LEDGER, "SELECT id, amount::bigint FROM ledger ORDER BY 1", by_tag])
            .await?;
        indexed.sort();

        let amounts = BTreeMap::from_iter(rows.iter().map(|row| (row[0], row[1])));
        world.count("operations judged", expected.len() as u64);
        Ok(match expected.iter().find(|(id, may_be)| !may_be.contains(&amounts.get(id).copied())) {
            Some((id, may_be)) => Err(format!("row {id} has {:?}, and not one of {may_be:?}", amounts.get(id))),
            None if indexed != rows => Err(format!("the index has {indexed:?}, the table {rows:?}")),
            None => Ok(()),
        })
    }
}
