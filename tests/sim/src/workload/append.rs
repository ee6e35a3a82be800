//! The list-append workload: transactions read lists and append to them. The history is checked for dependency cycles.
//!
//! A transaction performs two to four operations on a few lists in several regions, with pauses in between. It reads a
//! list, by key or by a scan, or reads it and appends a value. Values are unique, so each read shows which appends it
//! has seen. A list that has grown long is replaced by a new one, which may be read before it exists.
//!
//! At SERIALIZABLE, each transaction must appear to happen at one instant between its start and its end, and a
//! read-only one must never fail at commit. At REPEATABLE READ, write skew is allowed. At READ COMMITTED, every read
//! has its own snapshot and rows are locked before they are changed; only cycles of write-write and write-read
//! dependencies are forbidden.
//!
//! **In the `without_think_time` mode**, sessions work in synchronised bursts without pauses. Many of their transactions are a
//! single read of a list's newest version, like an autocommit SELECT by key. Such a read takes no timestamp from PD,
//! but must still fit into the serial order.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use isolation_checker::{FORMAT, Guarantee, Header, History, Level, Operation, Outcome, Transaction};
use kv::{Client, CommitOptions, CommitTsFloor, Error, OnLocked, RowLock, RowLockMode, ScanOptions, Txn};
use parking_lot::Mutex;
use proto::{KeyRange, keyspace};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{SessionEnvironment, Workload};
use crate::runtime::World;

/// The number of lists in use at a time. It is small, so that transactions conflict.
const LISTS: usize = 5;
/// The number of tables that hold the lists. With the default region boundaries, each table has its own region.
const TABLES: u64 = 3;
/// After this many attempted appends, a list is replaced by a new one. Lists must stay short, because the history
/// stores every read in full.
const LONG: u64 = 40;
/// The number of operations in a transaction.
const OPERATIONS: std::ops::RangeInclusive<usize> = 2..=4;
/// The maximum pause between two operations of a transaction. The pauses make transactions overlap.
const THOUGHT_MAX: Duration = Duration::from_millis(40);
/// The maximum pause between two transactions of a session.
const PAUSE_MAX: Duration = Duration::from_millis(60);
/// In the mode without think time (`without_think_time`), all sessions start a burst of transactions at this interval, so that
/// they overlap as much as possible.
const BURST_EVERY: Duration = Duration::from_millis(400);
/// Without think time, sessions run transactions in bursts of this length. Bursts are short because the history keeps
/// every operation in memory.
const BURST: Duration = Duration::from_millis(40);
/// How long a row lock is waited for.
const PATIENCE: Duration = Duration::from_secs(2);

/// The list-append workload.
pub struct Append {
    level: Level,
    without_think_time: bool,
    state: Mutex<WorkloadState>,
}

#[derive(Default)]
struct WorkloadState {
    stopped: bool,
    sessions: u64,
    next_value: u64,
    /// The state of each of the slots that hold the lists in use: (how often the slot's list has been replaced by a new
    /// one, the number of appends attempted on its current list).
    lists: [(u64, u64); LISTS],
    transactions: Vec<Transaction>,
    /// The highest timestamp of the commits that were acknowledged.
    newest_commit: proto::Timestamp,
}

impl Append {
    /// Creates the workload for an isolation level; [`Level::Strict`] is SERIALIZABLE.
    pub fn new(level: Level) -> Self {
        Append { level, without_think_time: false, state: Mutex::default() }
    }

    /// Creates a high-contention variant of the workload. It runs at SERIALIZABLE without pauses inside transactions,
    /// and mixes in single-key reads of the newest version.
    pub fn without_think_time() -> Self {
        Append { without_think_time: true, ..Append::new(Level::Strict) }
    }

    fn new_session(&self) -> u64 {
        let mut notes = self.state.lock();
        notes.sessions += 1;
        notes.sessions
    }

    /// Picks a random current list. With `for_append`, also returns a new unique value.
    fn pick_list(&self, rng: &mut ChaCha8Rng, for_append: bool) -> (u64, u64) {
        self.list_id_at(rng.random_range(0..LISTS), for_append)
    }

    /// Returns the id of the `at`th of the lists that are currently in use. The second result is a new unique value to
    /// append if `for_append` is set, and otherwise 0.
    fn list_id_at(&self, at: usize, for_append: bool) -> (u64, u64) {
        let mut notes = self.state.lock();
        let list = notes.lists[at].0 * LISTS as u64 + at as u64;
        if !for_append {
            return (list, 0);
        }
        notes.next_value += 1;
        notes.lists[at].1 += 1;
        if notes.lists[at].1 >= LONG {
            notes.lists[at] = (notes.lists[at].0 + 1, 0);
        }
        (list, notes.next_value)
    }

    /// Begins a transaction. Fails the run if its start timestamp is below that of a commit that was already
    /// acknowledged.
    async fn begin(&self, client: &Client, world: &World) -> Result<Txn, Error> {
        let acknowledged = self.state.lock().newest_commit;
        let txn = match self.level {
            Level::Strict | Level::Serializable => client.begin_serializable().await?,
            Level::RepeatableRead | Level::ReadCommitted => client.begin().await?,
        };
        if txn.start_ts() < acknowledged {
            world.fail(format!("a transaction begins at {}, after a commit at {acknowledged}", txn.start_ts()));
        }
        Ok(txn)
    }

    async fn run_transaction(
        &self,
        client: &Client,
        environment: &mut SessionEnvironment,
        session: u64,
    ) -> Result<(), Error> {
        let invoked_ns = now_ns(&environment.world);
        let read_only = environment.rng.random_bool(0.2);
        let txn = self.begin(client, &environment.world).await?;

        let mut operations = Vec::new();
        for _ in 0..environment.rng.random_range(OPERATIONS) {
            let append = !read_only && environment.rng.random_bool(0.5);
            let (list, value) = self.pick_list(&mut environment.rng, append);
            let result = if append {
                self.append(&txn, list, value, &mut operations).await
            } else if self.without_think_time && !read_only && environment.rng.random_bool(0.2) {
                self.read_for_share(&txn, list, &mut operations).await
            } else {
                self.read(&txn, list, environment.rng.random_bool(0.3), &mut operations).await
            };
            if let Err(error) = result {
                txn.rollback();
                return Err(error);
            }

            if !self.without_think_time {
                let think_time = environment.rng.random_range(Duration::ZERO..THOUGHT_MAX);
                environment.world.sleep(environment.owner, think_time).await;
            }
        }

        let result =
            self.commit_and_record(&txn, environment, session, invoked_ns, operations, CommitTsFloor::Pd).await;
        if read_only && let Err(error) = &result {
            environment.world.fail(format!("a transaction that only reads was refused: {error}"));
        }
        result
    }

    async fn commit_and_record(
        &self,
        txn: &Txn,
        environment: &SessionEnvironment,
        session: u64,
        invoked_ns: u64,
        operations: Vec<Operation>,
        floor: CommitTsFloor,
    ) -> Result<(), Error> {
        let index = {
            let mut state = self.state.lock();
            // Record the outcome as unknown first, because the session may crash at any point from here on.
            let outcome = Outcome::Unknown;
            state.transactions.push(Transaction { session, invoked_ns, returned_ns: invoked_ns, outcome, operations });
            state.transactions.len() - 1
        };

        // Check below that the commit timestamp is not lower than that of any commit acknowledged earlier. Serializable
        // transactions are exempt, because they may be ordered at an earlier timestamp.
        let follows = floor == CommitTsFloor::Pd && txn.write_count() > 0 && !txn.is_serializable();
        let acknowledged = self.state.lock().newest_commit;
        let result = txn.commit(CommitOptions { floor, ..CommitOptions::default() }).await;
        if let Some(commit_ts) = result.as_ref().ok().filter(|commit_ts| follows && **commit_ts < acknowledged) {
            environment
                .world
                .fail(format!("a commit is at {commit_ts}, though one at {acknowledged} had ended before it began"));
        }

        let mut state = self.state.lock();
        if let Ok(commit_ts) = &result {
            state.newest_commit = state.newest_commit.max(*commit_ts);
        }
        let transaction = &mut state.transactions[index];
        transaction.returned_ns = now_ns(&environment.world);
        transaction.outcome = match &result {
            Ok(_) => Outcome::Ok,
            Err(Error::CommitUnknown(_)) => Outcome::Unknown,
            Err(_) => Outcome::Fail,
        };
        result.map(drop)
    }

    /// Simulates an autocommit statement that reads one list and appends to another, usually in the same region. A
    /// second transaction then reads the appended list.
    async fn run_autocommit(
        &self,
        client: &Client,
        environment: &mut SessionEnvironment,
        session: u64,
    ) -> Result<(), Error> {
        let at = environment.rng.random_range(0..LISTS - TABLES as usize);
        let (neighbour, _) = self.list_id_at(at, false);
        let (list, value) = self.list_id_at(at + TABLES as usize, true);

        for again in [false, true] {
            let invoked_ns = now_ns(&environment.world);
            let txn = self.begin(client, &environment.world).await?;
            let mut operations = Vec::new();
            if again {
                self.read(&txn, list, false, &mut operations).await?
            } else {
                self.read(&txn, neighbour, false, &mut operations).await?;
                self.append(&txn, list, value, &mut operations).await?;
            }
            // Commit like an autocommit statement, which does not ask PD for a new timestamp as the commit's lower
            // bound.
            self.commit_and_record(&txn, environment, session, invoked_ns, operations, CommitTsFloor::StartTs).await?;
        }
        Ok(())
    }

    /// Reads the newest version of one list, without taking a snapshot timestamp.
    async fn read_latest(
        &self,
        client: &Client,
        environment: &mut SessionEnvironment,
        session: u64,
    ) -> Result<(), Error> {
        let invoked_ns = now_ns(&environment.world);
        let (list, _) = self.pick_list(&mut environment.rng, false);
        client.track_latest_read(&key(list));
        let operations = vec![Operation::List(list, decode_list(client.get_latest(&key(list)).await?))];
        let returned_ns = now_ns(&environment.world);
        let outcome = Outcome::Ok;
        self.state.lock().transactions.push(Transaction { session, invoked_ns, returned_ns, outcome, operations });
        environment.world.count("newest versions read", 1);
        Ok(())
    }

    /// Pauses between two transactions, normally for a random time. In the `without_think_time` mode, transactions run
    /// in periodic bursts, so this pauses only between bursts.
    async fn pause(&self, environment: &mut SessionEnvironment) {
        let pause = if self.without_think_time {
            let since = environment.world.now().as_nanos() % BURST_EVERY.as_nanos();
            let since = Duration::from_nanos(since as u64);
            if since < BURST { Duration::ZERO } else { BURST_EVERY - since }
        } else {
            environment.rng.random_range(Duration::ZERO..PAUSE_MAX)
        };
        if !pause.is_zero() {
            environment.world.sleep(environment.owner, pause).await;
        }
    }

    /// Returns the transaction handle for the next operation. At READ COMMITTED it has a fresh snapshot; at other
    /// levels it is `txn` unchanged.
    fn txn_handle(&self, txn: &Txn) -> Txn {
        if self.level == Level::ReadCommitted { txn.at_fresh_snapshot() } else { txn.clone() }
    }

    async fn read(&self, txn: &Txn, list: u64, by_scan: bool, operations: &mut Vec<Operation>) -> Result<(), Error> {
        let txn = self.txn_handle(txn);
        let key = key(list);

        let value = if !by_scan {
            txn.get(&key).await?
        } else if !list.is_multiple_of(3) {
            let options = kv::SpanOptions { limit: 0, reverse: list % 3 == 1 };
            let mut rest = Some(KeyRange::new(key, self::key(list + LISTS as u64)));
            let mut first_value = None;
            while let Some(span) = rest {
                let page = txn.scan_spans(&[span], options).await?.remove(0);
                rest = page.rest;
                first_value = first_value.or(page.rows.into_pairs().next().map(|(_, value)| value));
            }
            first_value
        } else {
            let range = KeyRange::new(key, self::key(list + LISTS as u64));
            let mut scan = txn.scan(ScanOptions { range, ..ScanOptions::default() });
            let mut first_value = None;
            while let Some(page) = scan.next_page().await? {
                first_value = first_value.or(page.rows.into_iter().next().map(|(_, value)| value));
            }
            first_value
        };

        operations.push(Operation::List(list, decode_list(value)));
        Ok(())
    }

    /// Reads a list under a shared row lock, which the transaction keeps.
    async fn read_for_share(&self, txn: &Txn, list: u64, done: &mut Vec<Operation>) -> Result<(), Error> {
        let key = key(list);
        let on_locked = OnLocked::WaitFor(PATIENCE);
        let lock = RowLock { mode: RowLockMode::Share, on_locked, absent: true, label: Bytes::new() };
        let row = txn.lock_rows(std::slice::from_ref(&key), &lock).await?.into_iter().next().unwrap_or_default();
        if row.commit_ts > txn.start_ts() {
            return Err(Error::Conflict { key });
        }
        done.push(Operation::List(list, decode_list(row.value)));
        Ok(())
    }

    async fn append(&self, txn: &Txn, list: u64, value: u64, done: &mut Vec<Operation>) -> Result<(), Error> {
        let key = key(list);
        let before = match self.level {
            Level::ReadCommitted => {
                let on_locked = OnLocked::WaitFor(PATIENCE);
                let lock = RowLock { mode: RowLockMode::NoKeyUpdate, on_locked, absent: true, label: Bytes::new() };
                txn.lock_rows(std::slice::from_ref(&key), &lock).await?.into_iter().next().and_then(|row| row.value)
            }
            _ => txn.get(&key).await?,
        };
        let mut list_bytes = before.as_deref().unwrap_or_default().to_vec();
        list_bytes.extend(value.to_be_bytes());
        txn.put(key, list_bytes)?;
        done.push(Operation::List(list, decode_list(before)));
        done.push(Operation::Append(list, value));
        Ok(())
    }

    fn check_history(&self, world: &World) -> Result<(), String> {
        let transactions = self.state.lock().transactions.clone();
        world.count("transactions judged", transactions.len() as u64);
        let header =
            Header { format: FORMAT, workload: isolation_checker::Workload::Append, level: self.level, accounts: None };
        let verdict = isolation_checker::check(&History { header, transactions }, Guarantee::in_real_time(self.level));
        match verdict {
            Ok(verdict) if verdict.is_valid() => Ok(()),
            Ok(verdict) => Err(verdict.to_string()),
            Err(malformed) => Err(malformed.to_string()),
        }
    }
}

fn now_ns(world: &World) -> u64 {
    world.now().as_nanos() as u64
}

/// Returns the key of a list. A list and the lists that later replace it have adjacent keys.
fn key(list: u64) -> Bytes {
    let place = list % LISTS as u64;
    let generation = list / LISTS as u64;
    let table = keyspace::FIRST_USER_TABLE + place % TABLES;
    let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, table, 1).to_vec();
    key.extend(place.to_be_bytes());
    key.extend(generation.to_be_bytes());
    key.into()
}

fn decode_list(value: Option<Bytes>) -> Vec<u64> {
    let value = value.unwrap_or_default();
    value.chunks(8).map(|chunk| chunk.try_into().map_or(u64::MAX, u64::from_be_bytes)).collect()
}

fn outcome_label(result: &Result<(), Error>) -> &'static str {
    match result {
        Ok(()) => "lists read and appended to",
        Err(Error::ReadConflict { .. }) => "transactions whose reads were out of date",
        Err(Error::Conflict { .. }) => "lists appended to by somebody else",
        Err(Error::CommitUnknown(_)) => "commits of unknown outcome",
        Err(_) => "transactions refused",
    }
}

impl Workload<Client> for Append {
    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let keys: Vec<Bytes> = (0..LISTS as u64).map(key).collect();
            let txn = client.begin().await.map_err(|error| error.to_string())?;
            txn.get_many(&keys).await.map(|_| ()).map_err(|error| error.to_string())
        })
    }

    fn session(self: Arc<Self>, client: Client, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut session = self.new_session();
            while !self.state.lock().stopped {
                let result = if self.without_think_time && environment.rng.random_bool(0.5) {
                    self.read_latest(&client, &mut environment, session).await
                } else if self.without_think_time && environment.rng.random_bool(0.5) {
                    self.run_autocommit(&client, &mut environment, session).await
                } else {
                    self.run_transaction(&client, &mut environment, session).await
                };

                environment.world.count(outcome_label(&result), 1);
                if let Err(Error::CommitUnknown(_)) = result {
                    // The outcome of the commit is unknown, and it may take effect at any later time. So the history
                    // records further transactions under a new session number.
                    session = self.new_session();
                }
                self.pause(&mut environment).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(key(rng.random_range(0..LISTS as u64 * 8)))
    }

    fn stop(&self) {
        self.state.lock().stopped = true;
    }

    fn judge(self: Arc<Self>, client: Client, world: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            // A final read of all lists: every acknowledged append must still be there.
            let generations =
                self.state.lock().lists.iter().map(|(generation, _)| generation + 1).max().unwrap_or_default();
            let lists: Vec<u64> = (0..generations * LISTS as u64).collect();

            let invoked_ns = now_ns(&world);
            // At the workload's level, because the last commits may still be running.
            let txn = self.begin(&client, &world).await.map_err(|error| error.to_string())?;
            let keys: Vec<Bytes> = lists.iter().map(|list| key(*list)).collect();
            let values = txn.get_many(&keys).await.map_err(|error| error.to_string())?;

            let operations =
                lists.into_iter().zip(values).map(|(list, value)| Operation::List(list, decode_list(value))).collect();
            let session = self.new_session();
            let returned_ns = now_ns(&world);
            let final_read = Transaction { session, invoked_ns, returned_ns, outcome: Outcome::Ok, operations };
            self.state.lock().transactions.push(final_read);
            Ok(self.check_history(&world))
        })
    }
}
