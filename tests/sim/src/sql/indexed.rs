//! The index rebuild workload: an index is dropped and rebuilt while other sessions write. Every committed row must be
//! found both by key and by index, whichever schema version its transaction used.
//!
//! ```text
//!   item (id, shelf, v) ◄── item_shelf (shelf)   never dropped, so that statements can always use an index
//!                       ◄── item_v (shelf, v)    rebuilt in one transaction, in two, or CONCURRENTLY
//! ```
//!
//! An index build waits for the transactions that use the table. It does not wait for those on a node whose catalog
//! lease has expired; they used the old schema, and so must fail to commit. To test this, some transactions stay open
//! for longer than a lease, and nodes are paused or isolated for as long.
//!
//! With CONCURRENTLY, writers continue, and the build waits only for those that began before the index existed.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicI64, Ordering},
    time::Duration,
};

use catalog::error::{SqlError, SqlState};
use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{
    cluster::nodes::HASTY_GC,
    runtime::{Owner, World},
    workload::SessionEnvironment,
};

/// The number of item keys; large enough that writers seldom conflict.
const ITEMS: i64 = 40;
/// The maximum think time of an ordinary transaction.
const THOUGHT_MAX: Duration = Duration::from_millis(1_200);
/// How long a slow transaction stays open before its commit. It outlasts a SQL catalog lease, and usually also the long
/// pause of a node (`Fault::Absence`).
const LONG_THOUGHT: std::ops::Range<Duration> = Duration::from_secs(12)..Duration::from_secs(20);
/// The pause after one index build ends. A build that is still running after `BUILD_MAX` no longer holds back the next.
const BUILD_PAUSE: std::ops::Range<Duration> = Duration::from_secs(2)..Duration::from_secs(5);
const BUILD_MAX: Duration = Duration::from_secs(6);
/// All values of the column `item.v` are below this number.
const VALUES_MAX: i64 = 1 << 40;

const CREATE: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS item (id bigint PRIMARY KEY WITH (hash_shards = 3), shelf bigint NOT NULL, v bigint NOT NULL)",
    "CREATE INDEX IF NOT EXISTS item_shelf ON item (shelf)",
    "CREATE INDEX IF NOT EXISTS item_v ON item (shelf, v)",
];
const INDEX: &str = "CREATE INDEX item_v ON item (shelf, v)";
const INDEX_CONCURRENTLY: &str = "CREATE INDEX CONCURRENTLY item_v ON item (shelf, v) WITH (hash_shards = 4)";
const NO_INDEX: &str = "DROP INDEX IF EXISTS item_v";
const ADD: &str = "INSERT INTO item VALUES ($1, 0, $2)";
const CHANGE: &str = "UPDATE item SET v = $2 WHERE id = $1";
const REMOVE: &str = "DELETE FROM item WHERE id = $1";
const BY_KEY: &str = "SELECT id, v FROM item WHERE id >= $1 AND id < $2";
const BY_INDEX: &str = "SELECT id, v FROM item WHERE shelf = 0 AND v >= $1 AND v < $2";

/// How long GC keeps old row versions, in milliseconds. This is longer than any transaction on a paused or isolated
/// node, so that such a transaction does not fail merely because its snapshot is too old.
const RETENTION_MS: u64 = 60_000;

/// Returns PD's settings for this workload: GC keeps old versions for a long time, and region scheduling is disabled.
pub fn long_memory() -> node::Rules {
    let mut rules =
        node::Rules { gc: node::GcRules { retention_ms: RETENTION_MS, ..HASTY_GC }, ..node::Rules::default() };
    rules.limits.operators = 0;
    rules
}

/// How the index is rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RebuildMethod {
    /// DROP INDEX and CREATE INDEX in one transaction.
    Together,
    /// DROP INDEX and CREATE INDEX run in two separate transactions.
    Apart,
    /// DROP INDEX, then CREATE INDEX CONCURRENTLY.
    Concurrently,
}

const WAYS: [RebuildMethod; 3] = [RebuildMethod::Together, RebuildMethod::Apart, RebuildMethod::Concurrently];

/// One write: the statement, its parameters and how many it has.
type Write = (&'static str, [i64; 2], usize);

/// A set of rows of the table `item`, each as (id, v).
type Items = BTreeSet<Vec<i64>>;

/// The index rebuild workload: an index is dropped and rebuilt while other sessions write.
#[derive(Default)]
pub struct IndexWorkload {
    last_value: AtomicI64,
    /// The time at which the next index build is due. Builds are spaced out, because each one blocks the other
    /// sessions.
    next_build: Mutex<Duration>,
}

impl Connection {
    async fn write_items(&mut self, writes: &[Write], thought: impl Future<Output = ()>) -> Result<(), SqlError> {
        let written = self.begin_and_write(writes).await;
        thought.await;
        if written.is_err() {
            self.give_up().await;
            return written;
        }
        self.commit().await
    }

    async fn begin_and_write(&mut self, writes: &[Write]) -> Result<(), SqlError> {
        self.query("BEGIN").await?;
        for (statement, params, count) in writes {
            self.run(statement, &params[..*count]).await?;
        }
        Ok(())
    }

    async fn rebuild_index(&mut self, way: RebuildMethod) -> Result<(), SqlError> {
        if way == RebuildMethod::Together {
            let built = self.begin_and_rebuild().await;
            if built.is_err() {
                self.give_up().await;
                return built;
            }
            return self.commit().await;
        }
        self.query(NO_INDEX).await?;
        self.query(if way == RebuildMethod::Apart { INDEX } else { INDEX_CONCURRENTLY }).await.map(|_| ())
    }

    async fn begin_and_rebuild(&mut self) -> Result<(), SqlError> {
        for statement in ["BEGIN", NO_INDEX, INDEX] {
            self.query(statement).await?;
        }
        Ok(())
    }

    /// Reads all rows of the table `item` twice in one snapshot: by primary key, and through the secondary index.
    async fn read_by_key_and_index(&mut self) -> Result<[Items; 2], SqlError> {
        self.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let seen = async {
            let by_key = self.run(BY_KEY, &[0, ITEMS]).await?.rows;
            let by_index = self.run(BY_INDEX, &[0, VALUES_MAX]).await?.rows;
            Ok([by_key, by_index].map(|rows| rows.into_iter().collect()))
        };
        let seen = seen.await;
        self.query("ROLLBACK").await?;
        seen
    }
}

async fn check_index(client: &mut SqlClient, world: &World) -> Result<(), SqlError> {
    match client.connection()?.read_by_key_and_index().await {
        Ok([by_key, by_index]) if by_key != by_index => {
            let missing = by_key.difference(&by_index);
            let wrong = by_index.difference(&by_key);
            let missing: Vec<_> = missing.collect();
            let wrong: Vec<_> = wrong.collect();
            world.fail(format!("items {missing:?} are not found by the index, and {wrong:?} only by it"));
            Ok(())
        }
        Err(error) if error.sqlstate == SqlState::DATA_CORRUPTED => {
            world.fail(error.to_string());
            Ok(())
        }
        other => other.map(|_| ()),
    }
}

impl IndexWorkload {
    fn random_insert(&self, rng: &mut ChaCha8Rng) -> Write {
        (ADD, [rng.random_range(0..ITEMS), self.next_value()], 2)
    }

    fn next_value(&self) -> i64 {
        self.last_value.fetch_add(1, Ordering::Relaxed)
    }

    fn random_update_or_delete(&self, rng: &mut ChaCha8Rng) -> Write {
        let id = rng.random_range(0..ITEMS);
        if rng.random_bool(0.2) { (REMOVE, [id, 0], 1) } else { (CHANGE, [id, self.next_value()], 2) }
    }

    fn is_time_to_build(&self, now: Duration) -> bool {
        let mut next = self.next_build.lock();
        let is_time = now >= *next;
        if is_time {
            *next = now + BUILD_MAX;
        }
        is_time
    }
}

impl SessionActions for IndexWorkload {
    const PAUSE_MAX: Duration = Duration::from_millis(150);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        let world = client.world().clone();
        for statement in CREATE {
            client.connection()?.query(statement).await?;
        }
        check_index(client, &world).await
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        if self.is_time_to_build(environment.world.now()) {
            let way = WAYS[environment.rng.random_range(0..WAYS.len())];
            tracing::debug!(now = ?environment.world.now(), owner = ?environment.owner, ?way, "builds");
            let built = client.connection()?.rebuild_index(way).await;
            *self.next_build.lock() = environment.world.now() + environment.rng.random_range(BUILD_PAUSE);
            built?;
            return Ok(if way == RebuildMethod::Concurrently { "indexes built concurrently" } else { "indexes built" });
        }

        match environment.rng.random_range(0..24) {
            0..8 => check_index(client, &environment.world).await.map(|()| "looks by key and by index"),
            8..12 => {
                let (statement, params, count) = if environment.rng.random_bool(0.3) {
                    self.random_insert(&mut environment.rng)
                } else {
                    self.random_update_or_delete(&mut environment.rng)
                };
                client.connection()?.run(statement, &params[..count]).await?;
                Ok("items written")
            }
            _ => {
                let mut writes: Vec<Write> = (0..environment.rng.random_range(1..=3))
                    .map(|_| self.random_update_or_delete(&mut environment.rng))
                    .collect();
                // Replace one item by a delete and an insert, which works whether or not it exists.
                let (_, new, _) = self.random_insert(&mut environment.rng);
                writes.extend([(REMOVE, [new[0], 0], 1), (ADD, new, 2)]);

                let long = environment.rng.random_bool(0.015);
                let think_time = if long { LONG_THOUGHT } else { Duration::ZERO..THOUGHT_MAX };
                let think_time = environment.rng.random_range(think_time);
                client
                    .connection()?
                    .write_items(&writes, environment.world.sleep(environment.owner, think_time))
                    .await?;
                Ok(if long { "items written with long thought" } else { "items written in transactions" })
            }
        }
    }

    fn refusal(error: &SqlError) -> &'static str {
        match error.sqlstate {
            SqlState::DEADLOCK_DETECTED => "deadlocks",
            SqlState::UNIQUE_VIOLATION => "items that were there",
            _ if is_commit_unknown(error) => "commits of unknown outcome",
            _ if error.is_retryable() => "refused for a change of the schema",
            _ => "refused",
        }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        // Wait until the last long transactions have ended.
        world.sleep(Owner::Harness, LONG_THOUGHT.end).await;
        check_index(client, world).await.map(Ok)
    }
}
