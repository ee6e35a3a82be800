//! The deferred uniqueness workload: no snapshot may contain two rows with the same value in a deferrable unique
//! column.
//!
//! ```text
//!   seat (id, v, w)     v UNIQUE DEFERRABLE                         checked when a statement ends, or put off by SET CONSTRAINTS
//!                       w UNIQUE DEFERRABLE INITIALLY DEFERRED      checked at COMMIT
//! ```

use std::{collections::BTreeSet, time::Duration};

use catalog::error::SqlError;
use rand::RngExt;

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

/// The number of rows. `VALUES`, the number of possible values, is only slightly larger, so some values are always free
/// but sessions often compete for them.
const ROWS: i64 = 10;
const VALUES: i64 = 14;
/// The maximum think time before a commit: long enough for a leader change.
const THOUGHT_MAX: Duration = Duration::from_millis(1500);

const CREATE: &str = "CREATE TABLE IF NOT EXISTS seat (id bigint PRIMARY KEY, v bigint NOT NULL UNIQUE DEFERRABLE,
    w bigint NOT NULL UNIQUE DEFERRABLE INITIALLY DEFERRED)";
const ADD: &str = "INSERT INTO seat VALUES ($1, $2, $3)";
const REMOVE: &str = "DELETE FROM seat WHERE id = $1";
const MOVE: [&str; 2] = ["UPDATE seat SET v = $2 WHERE id = $1", "UPDATE seat SET w = $2 WHERE id = $1"];
const SEEN: &str = "SELECT id, v, w FROM seat WHERE id >= $1 AND id < $2";
const LOCK: &str = "SELECT v FROM seat WHERE id = $1 FOR UPDATE";

/// The deferred uniqueness workload.
#[derive(Default)]
pub struct DeferredConstraintWorkload;

/// A statement with its parameters.
type BoundStatement = (&'static str, Vec<i64>);

/// The next action of a session.
enum Action {
    /// One autocommit statement, with the name under which the coverage report counts it.
    One(&'static str, BoundStatement),
    /// Several statements in one transaction: a name for the coverage report, the BEGIN statement, and the steps.
    Many(&'static str, &'static str, Vec<BoundStatement>),
    /// Reads all rows and checks for duplicates.
    Look,
}

fn random_action(rng: &mut impl RngExt) -> Action {
    let [a, b] = [0; 2].map(|_| rng.random_range(0..ROWS));
    let [x, y, z] = [0; 3].map(|_| rng.random_range(0..VALUES));
    let column = rng.random_range(0..MOVE.len());
    let mode = match rng.random_range(0..4) {
        0 => "BEGIN ISOLATION LEVEL REPEATABLE READ",
        1 => "BEGIN ISOLATION LEVEL SERIALIZABLE",
        _ => "BEGIN",
    };

    match rng.random_range(0..30) {
        0..6 => Action::One("seats added", (ADD, vec![a, x, y])),
        6..9 => Action::One("seats removed", (REMOVE, vec![a])),
        9..14 => Action::One("seats moved", (MOVE[column], vec![a, x])),
        14..18 => {
            Action::Many("seats added in transactions", mode, vec![(ADD, vec![a, x, y]), (MOVE[column], vec![b, z])])
        }
        // Two rows temporarily share a value within the transaction.
        18..23 => Action::Many(
            "seats that trade",
            mode,
            vec![(MOVE[1], vec![a, x]), (MOVE[1], vec![b, x]), (MOVE[1], vec![a, y])],
        ),
        23..26 => Action::Many("seats made anew", mode, vec![(REMOVE, vec![a]), (ADD, vec![a, x, y])]),
        _ => Action::Look,
    }
}

impl Connection {
    async fn begin_and_change_seats(
        &mut self,
        mode: &str,
        steps: &[BoundStatement],
        put_off: bool,
    ) -> Result<(), SqlError> {
        self.query(mode).await?;
        if put_off {
            self.query("SET CONSTRAINTS ALL DEFERRED").await?;
        }
        for (statement, params) in steps {
            self.run(statement, params).await?;
        }
        Ok(())
    }

    /// Reads all rows in one snapshot, and describes a duplicate value, if there is one.
    async fn find_duplicate_seat(&mut self) -> Result<Option<String>, SqlError> {
        self.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let rows = self.run(SEEN, &[0, ROWS]).await;
        self.query("ROLLBACK").await?;
        let rows = rows?.rows;

        let shared = |at: usize| {
            let mut seen = BTreeSet::new();
            rows.iter().any(|row| !seen.insert(row[at]))
        };
        Ok((shared(1) || shared(2)).then(|| format!("two seats share a value: (id, v, w) are {rows:?}")))
    }
}

async fn check_no_duplicates(client: &mut SqlClient, world: &World) -> Result<(), SqlError> {
    if let Some(shared) = client.connection()?.find_duplicate_seat().await? {
        world.fail(shared);
    }
    Ok(())
}

async fn run_action(
    client: &mut SqlClient,
    environment: &mut SessionEnvironment,
    action: Action,
) -> Result<&'static str, SqlError> {
    let think_time = environment.rng.random_range(Duration::ZERO..THOUGHT_MAX);
    let put_off = environment.rng.random();

    match action {
        Action::One(description, (statement, params)) => {
            client.connection()?.run(statement, &params).await?;
            Ok(description)
        }
        Action::Many(description, mode, steps) => {
            let connection = client.connection()?;
            if let Err(error) = connection.begin_and_change_seats(mode, &steps, put_off).await {
                connection.give_up().await;
                return Err(error);
            }
            environment.world.sleep(environment.owner, think_time).await;
            connection.commit().await?;
            Ok(description)
        }
        Action::Look => check_no_duplicates(client, &environment.world).await.map(|()| "seats seen"),
    }
}

impl SessionActions for DeferredConstraintWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(120);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        client.connection()?.query(CREATE).await.map(|_| ())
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
        let shared = error.object.constraint.as_deref().is_some_and(|name| name != "seat_pkey");
        match error.sqlstate {
            catalog::error::SqlState::UNIQUE_VIOLATION if shared => "shared values refused",
            catalog::error::SqlState::DEADLOCK_DETECTED => "deadlocks",
            _ if is_commit_unknown(error) => "commits of unknown outcome",
            _ if error.is_retryable() => "seats in conflict",
            _ => "seats refused",
        }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        check_no_duplicates(client, world).await?;
        // Check that no row lock has leaked. Every row must be lockable, even one that a crashed session had locked.
        for id in 0..ROWS {
            client.connection()?.run(LOCK, &[id]).await?;
        }
        Ok(Ok(()))
    }
}
