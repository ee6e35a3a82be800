//! The schema change workload. Some sessions insert the same elements into two tables and a journal table. Others clear
//! both tables, by TRUNCATE or by dropping and recreating them. Others lock both against writers and read them twice.
//!
//! The workload checks that:
//! - A transaction finds the same rows in both tables, so it never mixes an old catalog with a new one. That also holds
//!   for slightly stale reads from the nearest replica.
//! - Nothing commits in either table while they are locked.
//! - Once all SQL nodes have acknowledged that the tables were cleared, no insert goes into the old tables, and no read
//!   sees their rows (`check::cleared`).
//! - The old tables' keys are deleted once their retention has passed. So is the garbage of failed bulk loads, even if
//!   the gateway that began them has died.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    garbage::{self, Garbage},
    store::dropped::{self, DroppedNote},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{Connection, SqlClient, connection::is_commit_unknown};
use crate::{
    check::cleared::{self, History, Observation, Span},
    runtime::{Owner, World},
    workload::{SessionEnvironment, Workload},
};

/// The maximum pause between two operations of a session.
const PAUSE_MAX: Duration = Duration::from_millis(150);
/// The maximum think time of an inserting transaction.
const THINK_MAX: Duration = Duration::from_millis(400);
/// A read of the journal table (the record of all inserts) covers only this many of the latest elements. That is about
/// the number inserted while one node is cut off by `Fault::Exile`.
const JOURNAL_READ: u64 = 600;
/// A generous time limit for deleting dropped tables, and the garbage that a crashed SQL node left behind.
const GARBAGE_GOES: Duration = Duration::from_secs(300);
/// The pause between two checks whether the data of dropped tables has been deleted.
const LOOK_PAUSE: Duration = Duration::from_secs(5);
/// All values that sessions insert into the tables are below this number.
const ELEMENTS_MAX: i64 = 1 << 40;

const CREATE: [&str; 2] = [
    "CREATE TABLE left_side (id bigint PRIMARY KEY, session bigint NOT NULL)",
    "CREATE TABLE right_side (id bigint PRIMARY KEY, session bigint NOT NULL)",
];
const CREATE_IF_MISSING: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS left_side (id bigint PRIMARY KEY, session bigint NOT NULL)",
    "CREATE TABLE IF NOT EXISTS right_side (id bigint PRIMARY KEY, session bigint NOT NULL)",
    "CREATE TABLE IF NOT EXISTS journal (id bigint PRIMARY KEY)",
];
const ADD: [&str; 3] = [
    "INSERT INTO left_side VALUES ($1, 0)",
    "INSERT INTO right_side VALUES ($1, 0)",
    "INSERT INTO journal VALUES ($1)",
];
const LOOK: [&str; 3] = [
    "SELECT id FROM left_side WHERE id >= $1 AND id < $2",
    "SELECT id FROM right_side WHERE id >= $1 AND id < $2",
    "SELECT id FROM journal WHERE id >= $1 AND id < $2",
];

/// The ways in which a session can empty the workload's two tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClearMethod {
    /// One TRUNCATE statement for both tables.
    Truncate,
    /// A transaction with one TRUNCATE per table.
    TruncateEach,
    /// A transaction that drops the workload's two tables and recreates them under the same names.
    MakeAnew,
    /// A transaction that truncates both tables and inserts one element.
    Refill,
}

const WAYS: [ClearMethod; 4] =
    [ClearMethod::Truncate, ClearMethod::TruncateEach, ClearMethod::MakeAnew, ClearMethod::Refill];

#[derive(Default)]
struct WorkloadState {
    stopped: bool,
    next_element: u64,
    history: History,
}

/// The schema change workload.
#[derive(Default)]
pub struct Schema(Mutex<WorkloadState>);

impl Connection {
    async fn add(&mut self, element: i64, think: impl Future<Output = ()>) -> Result<(), SqlError> {
        let added = self.begin_and_add(element).await;
        think.await;
        if added.is_err() {
            self.give_up().await;
            return added;
        }
        self.commit().await
    }

    async fn begin_and_add(&mut self, element: i64) -> Result<(), SqlError> {
        self.query("BEGIN").await?;
        for statement in ADD {
            self.run(statement, &[element]).await?;
        }
        Ok(())
    }

    /// Reads the workload's two tables and its journal table in one snapshot. The journal is read from the element
    /// `journal_from` on. With `near`, slightly stale data is read from the nearest replica.
    async fn read_snapshot(&mut self, journal_from: u64, near: bool) -> Result<[BTreeSet<u64>; 3], SqlError> {
        self.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        if near {
            self.query("SET LOCAL flaredb.read_from = 'nearest'").await?;
        }
        let seen = self.read_tables_in_txn(journal_from).await;
        self.query("ROLLBACK").await?;
        seen
    }

    async fn read_tables_in_txn(&mut self, journal_from: u64) -> Result<[BTreeSet<u64>; 3], SqlError> {
        let mut all = [BTreeSet::new(), BTreeSet::new(), BTreeSet::new()];
        for ((statement, seen), from) in LOOK.into_iter().zip(&mut all).zip([0, 0, journal_from as i64]) {
            let rows = self.run(statement, &[from, ELEMENTS_MAX]).await?.rows;
            seen.extend(rows.iter().map(|row| row[0] as u64));
        }
        Ok(all)
    }

    /// Locks the tables `left_side` and `right_side`, and reads `left_side`. After the pause `think`, reads
    /// `right_side` and then `left_side` again.
    async fn lock_and_read(&mut self, think: impl Future<Output = ()>) -> Result<[BTreeSet<u64>; 3], SqlError> {
        self.query("BEGIN").await?;
        let seen = async {
            self.query("LOCK TABLE left_side, right_side IN SHARE MODE").await?;
            let left = self.read_side(0).await?;
            think.await;
            Ok([left, self.read_side(1).await?, self.read_side(0).await?])
        };
        let seen = seen.await;
        self.query("ROLLBACK").await?;
        seen
    }

    async fn read_side(&mut self, side: usize) -> Result<BTreeSet<u64>, SqlError> {
        let rows = self.run(LOOK[side], &[0, ELEMENTS_MAX]).await?.rows;
        Ok(rows.iter().map(|row| row[0] as u64).collect())
    }

    async fn clear(&mut self, way: ClearMethod, element: i64) -> Result<(), SqlError> {
        if way == ClearMethod::Truncate {
            return self.query("TRUNCATE left_side, right_side").await.map(|_| ());
        }
        let cleared = self.begin_and_clear(way, element).await;
        if cleared.is_err() {
            self.give_up().await;
            return cleared;
        }
        self.commit().await
    }

    async fn begin_and_clear(&mut self, way: ClearMethod, element: i64) -> Result<(), SqlError> {
        self.query("BEGIN").await?;
        match way {
            ClearMethod::Truncate | ClearMethod::TruncateEach | ClearMethod::Refill => {
                self.query("TRUNCATE left_side").await?;
                self.query("TRUNCATE right_side").await?;
            }
            ClearMethod::MakeAnew => {
                self.query("DROP TABLE left_side, right_side").await?;
                for statement in CREATE {
                    self.query(statement).await?;
                }
            }
        }

        if way == ClearMethod::Refill {
            for statement in ADD {
                self.run(statement, &[element]).await?;
            }
        }
        Ok(())
    }
}

impl Schema {
    fn next_element(&self) -> u64 {
        let mut notes = self.0.lock();
        notes.next_element += 1;
        notes.next_element
    }

    async fn add(&self, connection: &mut Connection, environment: &mut SessionEnvironment) {
        let element = self.next_element();
        let world = &environment.world;
        // Half of the transactions commit almost at once, and the others pause for a while first.
        let think = if environment.rng.random_bool(0.5) { THINK_MAX } else { Duration::from_millis(1) };
        let think = world.sleep(environment.owner, environment.rng.random_range(Duration::ZERO..think));

        // Record the outcome as unknown first, because the session may crash at any point from here on.
        let span = Span { called: world.now(), answered: None };
        self.0.lock().history.added.insert(element, span);

        let added = connection.add(element as i64, think).await;
        let mut state = self.0.lock();
        match added {
            Ok(()) => {
                tracing::trace!(now = ?world.now(), called = ?span.called, element, "added");
                world.count("elements added", 1);
                state.history.added.insert(element, Span { answered: Some(world.now()), ..span });
            }
            Err(error) if is_commit_unknown(&error) => world.count("commits of unknown outcome", 1),
            Err(error) => {
                count_failure(world, &error, &format!("adding {element}"));
                state.history.refused.insert(element);
            }
        }
    }

    async fn observe(&self, connection: &mut Connection, world: &World, near: bool) -> Option<()> {
        let called = world.now();
        let journal_from = self.0.lock().next_element.saturating_sub(JOURNAL_READ);
        let [left, right, journal] = match connection.read_snapshot(journal_from, near).await {
            Ok(tables) => tables,
            Err(error) => {
                count_failure(world, &error, "a look");
                return None;
            }
        };
        if left != right {
            world.fail(format!("a snapshot holds {left:?} on the left and {right:?} on the right"));
        }

        if near {
            // A stale read may miss recent changes, so it is only counted, and not added to the history for the
            // checker.
            world.count("looks at both tables nearby", 1);
            return Some(());
        }

        world.count("looks at both tables", 1);
        let span = Span { called, answered: Some(world.now()) };
        self.0.lock().history.looks.push(Observation { span, seen: left, journal, journal_from });
        Some(())
    }

    async fn observe_locked(&self, connection: &mut Connection, environment: &mut SessionEnvironment) {
        let world = &environment.world;
        let think = world.sleep(environment.owner, environment.rng.random_range(Duration::ZERO..THINK_MAX));
        match connection.lock_and_read(think).await {
            Ok([left, right, again]) if left != right || left != again => {
                world.fail(format!("locked tables hold {left:?}, {right:?}, and then {again:?}"));
            }
            Ok(_) => world.count("looks at locked tables", 1),
            Err(error) => count_failure(world, &error, "a look at locked tables"),
        }
    }

    async fn clear(&self, connection: &mut Connection, world: &World, way: ClearMethod) {
        let element = (way == ClearMethod::Refill).then(|| self.next_element());
        let span = Span { called: world.now(), answered: None };
        let index = {
            let mut state = self.0.lock();
            state.history.added.extend(element.map(|element| (element, span)));
            state.history.cleared.push((span, element));
            state.history.cleared.len() - 1
        };

        let cleared = connection.clear(way, element.unwrap_or_default() as i64).await;
        // A warning means that some SQL node has not confirmed loading the schema change. Reads on that node may then
        // still see the old rows for a while.
        let late = connection.was_warned();
        let mut state = self.0.lock();
        match cleared {
            Ok(()) if late => world.count("schema changes not confirmed", 1),
            Ok(()) => {
                tracing::debug!(now = ?world.now(), called = ?span.called, ?way, ?element, "emptied");
                world.count("schema changes", 1);
                let span = Span { answered: Some(world.now()), ..span };
                state.history.cleared[index].0 = span;
                state.history.added.extend(element.map(|element| (element, span)));
            }
            Err(error) if is_commit_unknown(&error) => world.count("schema changes of unknown outcome", 1),
            Err(error) => {
                count_failure(world, &error, &format!("{way:?} with {element:?}"));
                state.history.refused.extend(element);
                // The attempt to clear the tables failed. Its entry cannot be removed from `cleared`, because other
                // sessions hold indexes into that list. Setting its start time to infinity makes the checker ignore it
                // instead.
                state.history.cleared[index].0.called = Duration::MAX;
            }
        }
    }

    async fn run_random_operation(&self, client: &mut SqlClient, environment: &mut SessionEnvironment) {
        if environment.rng.random_bool(0.01)
            && let Err(error) = abandon_load(Arc::clone(client.gateway())).await
        {
            count_failure(&environment.world, &error, "a bulk load");
        }

        let Ok(connection) = client.connection() else { return };
        match environment.rng.random_range(0..20) {
            0 => {
                let way = WAYS[environment.rng.random_range(0..WAYS.len())];
                self.clear(connection, &environment.world, way).await;
            }
            1 => self.observe_locked(connection, environment).await,
            2..12 => self.add(connection, environment).await,
            12..15 => drop(self.observe(connection, &environment.world, true).await),
            _ => drop(self.observe(connection, &environment.world, false).await),
        }
    }
}

/// Leaves a garbage note for `gateway` to delete, as a bulk load does whose transaction fails.
async fn abandon_load(gateway: Arc<gateway::Gateway>) -> SqlResult<()> {
    let storage_id = gateway.new_storage_ids(1).await?;
    let noted = gateway.note_garbage(Garbage::Storage(storage_id)).await;
    gateway.collect(vec![storage_id]);
    noted
}

/// Waits until all that was dropped or truncated so far has been deleted. If that takes too long, or a key outlives its
/// note, returns a description of what is left.
async fn wait_for_dropped_deletion(client: &mut SqlClient, world: &World) -> SqlResult<Option<String>> {
    let kv_client = client.kv().clone();
    let txn = kv_client.begin().await?;
    let until = txn.start_ts();
    let mut storage = Vec::<Garbage>::new();
    dropped::visit(&txn, &mut |kept: Option<Garbage>, _: DroppedNote| storage.extend(kept)).await?;
    // An open transaction would hold the GC safe point back.
    drop(txn);

    let deadline = world.now() + GARBAGE_GOES;
    loop {
        let left = dropped::expired_notes(&kv_client.begin().await?, until).await?;
        match left.first() {
            None => break,
            Some(key) if world.now() > deadline => return Ok(Some(format!("nobody deletes the dropped note {key:?}"))),
            Some(_) => {}
        }
        world.sleep(Owner::Harness, LOOK_PAUSE).await;
    }

    for kept in storage {
        let key_count = client.connection()?.left_in(kept.keys()).await?;
        if key_count > 0 {
            return Ok(Some(format!("{kept:?} has {key_count} keys, but no dropped note")));
        }
        world.count("dropped tables found empty", 1);
    }
    Ok(None)
}

/// Waits until the garbage that crashed SQL nodes left behind has been deleted. If that takes too long, returns a
/// description of what is left.
async fn wait_for_garbage_deletion(client: &kv::Client, world: &World) -> Result<Option<String>, String> {
    let deadline = world.now() + GARBAGE_GOES;
    loop {
        let txn = client.begin().await.map_err(|error| error.to_string())?;
        let mut left = Vec::new();
        for note in garbage::notes(&txn).await.map_err(|error| error.to_string())? {
            if !client.pd().gateway_alive(note.owner).await.map_err(|error| error.to_string())? {
                left.push(note);
            }
        }

        match left.first() {
            None => return Ok(None),
            Some(note) if world.now() > deadline => return Ok(Some(format!("nobody deletes {note:?}"))),
            Some(_) => world.count("looks at garbage of gateways that are gone", 1),
        }
        world.sleep(Owner::Harness, LOOK_PAUSE).await;
    }
}

/// Counts a failed operation for the coverage report. An "undefined table" error fails the run, because it means that a
/// half-applied schema change was visible.
fn count_failure(world: &World, error: &SqlError, description: &str) {
    tracing::debug!(now = ?world.now(), %error, detail = error.detail, what = description, "refused");
    if error.sqlstate == SqlState::UNDEFINED_TABLE {
        world.fail(format!("{description} missed a table: {error}"));
    }
    world.count(if error.is_retryable() { "refused for a change of the schema" } else { "refused" }, 1);
}

impl Workload<SqlClient> for Schema {
    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(super::random_split_key(rng))
    }

    fn prepare(self: Arc<Self>, mut client: SqlClient) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let connection = client.connection().map_err(|error| error.to_string())?;
            for statement in CREATE_IF_MISSING {
                connection.query(statement).await.map_err(|error| error.to_string())?;
            }
            connection.read_snapshot(0, false).await.map(|_| ()).map_err(|error| error.to_string())
        })
    }

    fn session(self: Arc<Self>, mut client: SqlClient, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.0.lock().stopped {
                self.run_random_operation(&mut client, &mut environment).await;
                let pause = environment.rng.random_range(Duration::ZERO..PAUSE_MAX);
                environment.world.sleep(environment.owner, pause).await;
            }
        })
    }

    fn stop(&self) {
        self.0.lock().stopped = true;
    }

    fn judge(
        self: Arc<Self>,
        mut client: SqlClient,
        world: World,
    ) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            let connection = client.connection().map_err(|error| error.to_string())?;
            self.observe(connection, &world, false).await.ok_or("the tables do not answer")?;
            let dropped = wait_for_dropped_deletion(&mut client, &world).await.map_err(|error| error.to_string())?;
            if let Some(left) = dropped {
                return Ok(Err(left));
            }
            if let Some(left) = wait_for_garbage_deletion(client.kv(), &world).await? {
                return Ok(Err(left));
            }
            let notes = self.0.lock();
            world.count("operations judged", notes.history.added.len() as u64 + notes.history.looks.len() as u64);
            Ok(cleared::check(&notes.history))
        })
    }
}
