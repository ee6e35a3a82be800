//! The foreign key workload: parents are deleted while children are inserted. No snapshot may have a child without its
//! parent.
//!
//! ```text
//!   parent (id, v) ◄── kid (id, parent)       no index, so deleting a parent scans this table
//!                  ◄── heir (id, parent)      ON DELETE CASCADE, with an index
//!                  ◄── late (id, parent)      checked at COMMIT
//! ```

use std::{collections::BTreeSet, time::Duration};

use catalog::error::{SqlError, SqlState};
use rand::RngExt;

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

/// The number of parent keys; small, so that they are contended.
const PARENTS: i64 = 6;
/// The number of child keys in each table.
const CHILDREN: i64 = 16;
/// The maximum think time before a commit: long enough for a leader change.
const THOUGHT_MAX: Duration = Duration::from_millis(1500);

const CREATE: [&str; 5] = [
    "CREATE TABLE IF NOT EXISTS parent (id bigint PRIMARY KEY, v bigint NOT NULL)",
    "CREATE TABLE IF NOT EXISTS kid (id bigint PRIMARY KEY, parent bigint NOT NULL REFERENCES parent)",
    "CREATE TABLE IF NOT EXISTS heir (id bigint PRIMARY KEY, parent bigint NOT NULL REFERENCES parent ON DELETE CASCADE)",
    "CREATE INDEX IF NOT EXISTS heir_parent ON heir (parent)",
    "CREATE TABLE IF NOT EXISTS late (id bigint PRIMARY KEY,
        parent bigint NOT NULL REFERENCES parent DEFERRABLE INITIALLY DEFERRED)",
];
const ADD_PARENT: &str = "INSERT INTO parent VALUES ($1, 0)";
const DROP_PARENT: &str = "DELETE FROM parent WHERE id = $1";
const TOUCH_PARENT: &str = "UPDATE parent SET v = v + 1 WHERE id = $1";
const LOCK_PARENT: &str = "SELECT v FROM parent WHERE id = $1 FOR UPDATE";
const PARENTS_SEEN: &str = "SELECT id FROM parent WHERE id >= $1 AND id < $2";

/// The name and the SQL statements of one of the child tables, which reference the table `parent`.
struct Statements {
    name: &'static str,
    insert: &'static str,
    update: &'static str,
    delete: &'static str,
    select: &'static str,
}

macro_rules! statements {
    ($($table:literal),*) => {
        [$(Statements {
            name: $table,
            insert: concat!("INSERT INTO ", $table, " VALUES ($1, $2)"),
            update: concat!("UPDATE ", $table, " SET parent = $2 WHERE id = $1"),
            delete: concat!("DELETE FROM ", $table, " WHERE id = $1"),
            select: concat!("SELECT id, parent FROM ", $table, " WHERE id >= $1 AND id < $2"),
        }),*]
    };
}

const CHILD: [Statements; 3] = statements!("kid", "heir", "late");
const HEIR: usize = 1;
const LATE: usize = 2;

/// The foreign key workload.
#[derive(Default)]
pub struct ForeignKeyWorkload;

/// The next action of a session.
#[derive(Clone, Copy)]
enum Action {
    /// One autocommit statement: its name in the coverage report, its text, its parameters and their count.
    One(&'static str, &'static str, [i64; 2], usize),
    /// Two statements in one transaction, with a name for the coverage report.
    Many(&'static str, [(&'static str, [i64; 2], usize); 2]),
    /// Truncates the table `kid`.
    Truncate,
    /// Reads all tables and checks for orphans.
    Look,
}

fn random_action(rng: &mut impl RngExt) -> Action {
    let parent = rng.random_range(0..PARENTS);
    let other = rng.random_range(0..PARENTS);
    // For half of the parent rows, put most children into the table with ON DELETE CASCADE. Deleting such a parent
    // usually succeeds, and so can race with the insert of a new child.
    let prefers_heirs = parent >= PARENTS / 2 && rng.random_bool(0.9);
    let table = &CHILD[if prefers_heirs { HEIR } else { rng.random_range(0..CHILD.len()) }];
    let child = rng.random_range(0..CHILDREN);

    match rng.random_range(0..40) {
        0..5 => Action::One("children added", table.insert, [child, parent], 2),
        5..11 => {
            let touch = if rng.random() { (TOUCH_PARENT, [parent, 0], 1) } else { (table.delete, [child + 1, 0], 1) };
            Action::Many("children added in transactions", [(table.insert, [child, parent], 2), touch])
        }
        11..14 => Action::One("children given to others", table.update, [child, parent], 2),
        14..18 => Action::One("children removed", table.delete, [child, 0], 1),
        18..23 => Action::One("parents removed", DROP_PARENT, [parent, 0], 1),
        23..26 => {
            let removed = [(DROP_PARENT, [parent, 0], 1), (TOUCH_PARENT, [other, 0], 1)];
            Action::Many("parents removed in transactions", removed)
        }
        26..32 => Action::One("parents added", ADD_PARENT, [parent, 0], 1),
        32..34 => {
            let first = (CHILD[LATE].insert, [child, parent], 2);
            Action::Many("children before their parents", [first, (ADD_PARENT, [parent, 0], 1)])
        }
        34 if rng.random_bool(0.2) => Action::Truncate,
        _ => Action::Look,
    }
}

impl Connection {
    async fn create_tables(&mut self) -> Result<(), SqlError> {
        for statement in CREATE {
            self.query(statement).await?;
        }
        for parent in 0..PARENTS {
            match self.run(ADD_PARENT, &[parent]).await {
                // An earlier attempt has already inserted this row.
                Err(error) if error.sqlstate == SqlState::UNIQUE_VIOLATION => {}
                other => drop(other?),
            }
        }
        Ok(())
    }

    async fn run_and_commit(
        &mut self,
        statements: &[(&'static str, [i64; 2], usize)],
        thought: impl Future<Output = ()>,
    ) -> Result<(), SqlError> {
        let done = self.begin_and_run(statements).await;
        if done.is_err() {
            self.give_up().await;
            return done;
        }
        thought.await;
        self.commit().await
    }

    async fn begin_and_run(&mut self, statements: &[(&'static str, [i64; 2], usize)]) -> Result<(), SqlError> {
        self.query("BEGIN").await?;
        for (statement, params, count) in statements {
            self.run(statement, &params[..*count]).await?;
        }
        Ok(())
    }

    /// Reads all tables in one snapshot, and describes a child without its parent, if there is one.
    async fn find_orphan(&mut self) -> Result<Option<String>, SqlError> {
        self.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let found = self.find_orphan_in_txn().await;
        self.query("ROLLBACK").await?;
        found
    }

    async fn find_orphan_in_txn(&mut self) -> Result<Option<String>, SqlError> {
        let parents = self.run(PARENTS_SEEN, &[0, PARENTS]).await?.rows;
        let parents: BTreeSet<i64> = parents.iter().map(|row| row[0]).collect();
        for table in &CHILD {
            let rows = self.run(table.select, &[0, CHILDREN + 1]).await?.rows;
            if let Some(row) = rows.iter().find(|row| !parents.contains(&row[1])) {
                return Ok(Some(format!("{} {} has no parent {}; there are {parents:?}", table.name, row[0], row[1])));
            }
        }
        Ok(None)
    }

    async fn lock_parents(&mut self) -> Result<(), SqlError> {
        for parent in 0..PARENTS {
            self.run(LOCK_PARENT, &[parent]).await?;
        }
        Ok(())
    }
}

async fn check_no_orphans(client: &mut SqlClient, world: &World) -> Result<(), SqlError> {
    if let Some(orphan) = client.connection()?.find_orphan().await? {
        world.fail(orphan);
    }
    Ok(())
}

async fn run_action(
    client: &mut SqlClient,
    environment: &mut SessionEnvironment,
    action: Action,
) -> Result<&'static str, SqlError> {
    let think_time = environment.rng.random_range(Duration::ZERO..THOUGHT_MAX);
    match action {
        Action::One(description, statement, params, count) => {
            client.connection()?.run(statement, &params[..count]).await?;
            Ok(description)
        }
        Action::Many(description, statements) => {
            client
                .connection()?
                .run_and_commit(&statements, environment.world.sleep(environment.owner, think_time))
                .await?;
            Ok(description)
        }
        Action::Truncate => client.connection()?.query("TRUNCATE kid").await.map(|_| "kids truncated"),
        Action::Look => check_no_orphans(client, &environment.world).await.map(|()| "families seen"),
    }
}

impl SessionActions for ForeignKeyWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(120);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        client.connection()?.create_tables().await
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let deed = random_action(&mut environment.rng);
        run_action(client, environment, deed).await
    }

    fn refusal(error: &SqlError) -> &'static str {
        match error.sqlstate {
            SqlState::FOREIGN_KEY_VIOLATION if error.message.starts_with("insert") => "orphans refused",
            SqlState::FOREIGN_KEY_VIOLATION => "parents kept by their children",
            SqlState::DEADLOCK_DETECTED => "deadlocks",
            _ if is_commit_unknown(error) => "commits of unknown outcome",
            _ if error.is_retryable() => "family transactions in conflict",
            _ => "family transactions refused",
        }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        check_no_orphans(client, world).await?;
        // Check that no row lock has leaked. Every parent row must be lockable, even one that a crashed session had
        // locked.
        client.connection()?.lock_parents().await.map(Ok)
    }
}
