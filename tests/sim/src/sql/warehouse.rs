//! The workload that tests the SQL executor: stock moves between bins by joins, WITH, MERGE and triggers.
//!
//! ```text
//!   bin (id, label, amount)     the label stays and the key changes; all amounts together stay the same
//!   tally (label, change)       an AFTER trigger adds each change of an amount
//! ```
//!
//! After waiting for a row lock, a statement must recheck the row's newest version. If that recheck loses the row or
//! uses its old version, the total amount changes, which the workload detects.

use std::time::Duration;

use catalog::error::{SqlError, SqlState};
use rand::RngExt;

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{runtime::World, workload::SessionEnvironment};

/// The number of rows (bins) that [`CREATE`] inserts. They are few, so statements wait for each other's row locks.
const BINS: i64 = 8;
/// How long a transaction holds its locks before it commits.
const HOLD_MAX: Duration = Duration::from_millis(300);

const CREATE: [&str; 6] = [
    "CREATE TABLE IF NOT EXISTS bin (id bigint PRIMARY KEY, label bigint NOT NULL UNIQUE, amount bigint NOT NULL)",
    "CREATE TABLE IF NOT EXISTS tally (label bigint PRIMARY KEY, change bigint NOT NULL)",
    "CREATE OR REPLACE FUNCTION add_to_tally() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO tally VALUES (NEW.label, NEW.amount - OLD.amount)
            ON CONFLICT (label) DO UPDATE SET change = tally.change + excluded.change;
        RETURN NULL;
    END $$",
    "CREATE OR REPLACE TRIGGER add_to_tally AFTER UPDATE ON bin FOR EACH ROW EXECUTE FUNCTION add_to_tally()",
    "CREATE OR REPLACE FUNCTION shift(source bigint, target bigint, wanted bigint) RETURNS bigint LANGUAGE plpgsql AS $$
    DECLARE held bigint;
    BEGIN
        SELECT amount INTO held FROM bin WHERE label = source FOR UPDATE;
        UPDATE bin SET amount = held - least(held, wanted) WHERE label = source;
        UPDATE bin SET amount = amount + least(held, wanted) WHERE label = target;
        RETURN 0;
    END $$",
    "INSERT INTO bin SELECT n * 8, n, 10 FROM generate_series(0, 7) n ON CONFLICT DO NOTHING",
];

/// The workload's write statements, each with its name in the coverage report. `$1` and `$2` are the labels of two
/// different bins, and `$3` is a small number.
const WRITES: [(&str, &str); 5] = [
    (
        "stock moved by WITH",
        "WITH taken AS (UPDATE bin SET amount = amount - $3 WHERE label = $1 AND amount >= $3 RETURNING label)
         UPDATE bin SET amount = amount + $3 FROM taken WHERE bin.label = $2",
    ),
    (
        "stock moved by MERGE",
        "WITH taken AS (SELECT least(amount, $3) AS part FROM bin WHERE label = $1 FOR UPDATE)
         MERGE INTO bin USING (SELECT $1 AS label, -part AS part FROM taken UNION ALL SELECT $2, part FROM taken) moves
            ON bin.label = moves.label WHEN MATCHED THEN UPDATE SET amount = amount + part",
    ),
    (
        "stock moved by a join that meets a row twice",
        "WITH taken AS (UPDATE bin SET amount = amount - $3 FROM generate_series(1, 2)
                        WHERE label = $1 AND amount >= $3 RETURNING label)
         UPDATE bin SET amount = amount + $3 * (SELECT count(*) FROM taken) WHERE label = $2",
    ),
    ("stock moved by a function", "SELECT shift($1, $2, $3)"),
    ("keys of bins changed", "UPDATE bin SET id = label * 8 + (id + $3) % 8 WHERE label IN ($1, $2)"),
];

/// Queries that check the workload's invariants, each with the single row that it must return in any snapshot. The
/// second query's intermediate results exceed the working memory, and so spill.
const INVARIANTS: [(&str, [i64; 3]); 2] = [
    (
        "SELECT count(*), sum(amount)::bigint, count(*) FILTER (WHERE amount < 0 OR amount <> 10 + coalesce(change, 0))
         FROM bin LEFT JOIN tally USING (label)",
        [BINS, 80, 0],
    ),
    (
        "WITH copies AS (SELECT lpad(label || '/' || n, 200) AS name, amount FROM bin, generate_series(1, 20) n)
         SELECT count(DISTINCT name), sum(amount)::bigint, max(place)
         FROM (SELECT name, min(b.amount) AS amount, rank() OVER (ORDER BY name) AS place
               FROM copies a JOIN copies b USING (name) GROUP BY name) ranked",
        [20 * BINS, 20 * 80, 20 * BINS],
    ),
];

/// The workload that tests the SQL executor by moving stock between bins with joins, MERGE and triggers.
#[derive(Default)]
pub struct Warehouse;

impl Connection {
    /// Runs one invariant's query. The inner error describes a violation.
    async fn check_stock(
        &mut self,
        (query, expected): (&'static str, [i64; 3]),
    ) -> Result<Result<(), String>, SqlError> {
        let rows = self.run(query, &[]).await?.rows;
        Ok(if rows == [expected] { Ok(()) } else { Err(format!("the stock is {rows:?}, not {expected:?}: {query}")) })
    }
}

async fn write(connection: &mut Connection, environment: &mut SessionEnvironment) -> Result<&'static str, SqlError> {
    let (name, statement) = WRITES[environment.rng.random_range(0..WRITES.len())];
    let source = environment.rng.random_range(0..BINS);
    let parameters =
        [source, (source + environment.rng.random_range(1..BINS)) % BINS, environment.rng.random_range(1..8)];
    let begin = match environment.rng.random_range(0..10) {
        0..3 => return connection.run(statement, &parameters).await.map(|_| name),
        3 => "BEGIN ISOLATION LEVEL REPEATABLE READ",
        4 => "BEGIN ISOLATION LEVEL SERIALIZABLE",
        _ => "BEGIN",
    };

    connection.query(begin).await?;
    if let Err(error) = connection.run(statement, &parameters).await {
        connection.give_up().await;
        return Err(error);
    }

    environment.world.sleep(environment.owner, environment.rng.random_range(Duration::ZERO..HOLD_MAX)).await;
    connection.commit().await.map(|()| name)
}

impl SessionActions for Warehouse {
    const PAUSE_MAX: Duration = Duration::from_millis(200);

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
        if environment.rng.random_bool(0.8) {
            // Cluster faults must never cause data or constraint errors.
            return write(client.connection()?, environment).await.inspect_err(|error| {
                if ["0A", "21", "22", "23", "27"].iter().any(|class| error.sqlstate.0.starts_with(class)) {
                    environment.world.fail(format!("a move of stock failed: {error}"));
                }
            });
        }

        let space = client.gateway().config().spill.clone();
        let before = space.written_bytes();
        let invariant = INVARIANTS[usize::from(environment.rng.random_bool(0.2))];
        if let Err(fault) = client.connection()?.check_stock(invariant).await? {
            environment.world.fail(fault);
        }
        Ok(if space.written_bytes() > before { "stock checked with spills" } else { "stock checked" })
    }

    fn refusal(error: &SqlError) -> &'static str {
        match error.sqlstate {
            SqlState::DEADLOCK_DETECTED => "deadlocks",
            _ if is_commit_unknown(error) => "commits of unknown outcome",
            _ if error.is_retryable() => "moves of stock in conflict",
            _ => "moves of stock refused",
        }
    }

    async fn judge(&self, client: &mut SqlClient, _: &World) -> Result<Result<(), String>, SqlError> {
        let connection = client.connection()?;
        // Check that no row lock has leaked. Every row must be lockable, even one that a crashed session had locked.
        connection.query("SELECT 1 FROM bin JOIN tally USING (label) FOR UPDATE").await?;
        Ok(connection.check_stock(INVARIANTS[0]).await?.and(connection.check_stock(INVARIANTS[1]).await?))
    }
}
