//! The bank workload: transactions move money between accounts in several regions, checked by `check::ledger`. Other
//! transactions increment counters, checked by `check::counter`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::{KeyRange, keyspace};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{SessionEnvironment, Workload, cached_reads};
use crate::{
    check::{
        counter::{
            Increment, {self},
        },
        ledger::{
            Ledger, Transfer, {self},
        },
    },
    runtime::World,
};

/// The number of accounts, numbered from 0.
pub const ACCOUNTS: u64 = 9;
/// The initial balance of each account.
pub const INITIAL: u64 = 100;
/// The number of tables that hold the accounts and the transfer records. Initially, each table has its own region.
pub const TABLES: u64 = 3;
/// The number of counters, one in each table.
pub const COUNTERS: u64 = TABLES;
/// The maximum amount of one transfer, so that a few transfers can empty an account.
const AMOUNT_MAX: u64 = INITIAL / 2;
/// The fraction of reading transactions that pause midway, and their maximum pause. GC runs during the pause.
const SLOW_READERS: f64 = 0.04;
const SLOW_MAX: Duration = Duration::from_secs(12);
/// The maximum pause between two operations of a session.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The size in bytes of each page of results when scanning transfer records and counters.
const PAGE_BYTES: u64 = 64 << 10;

/// A future that a reading transaction awaits midway through its reads, to simulate a pause.
pub type Pause = BoxFuture<'static, ()>;

/// The outcome of a bank transaction, as its client saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<T> {
    /// The commit was acknowledged, with this result.
    Done(T),
    /// The transaction certainly did not commit, because it conflicted with another one.
    Conflict,
    /// The transaction certainly did not commit, and never will.
    Refused,
    /// The change may or may not have happened.
    Unknown,
}

/// Balances by account, records of transfers by id, and counters by number.
pub type BankContents = (BTreeMap<u64, u64>, BTreeMap<u64, Transfer>, BTreeMap<u64, u64>);

/// The bank's operations, implemented for each kind of client.
#[async_trait]
pub trait Accounts: Clone + Send + 'static {
    /// Creates all accounts with a balance of [`INITIAL`], and sets the counters to 0. The call is safe to retry as
    /// long as no workload session has started.
    async fn open(&mut self) -> Result<(), String>;
    /// Moves money and writes a record, in one transaction. Refused if the payer lacks the money.
    async fn transfer(&mut self, id: u64, transfer: Transfer) -> Outcome<()>;
    /// Reads all balances in one snapshot, starting with account `first`. It may await `pause` midway. Returns `None`
    /// if the read fails.
    async fn balances(&mut self, first: u64, pause: Pause) -> Option<BTreeMap<u64, u64>>;
    /// Adds one to a counter, and returns its new value.
    async fn increment(&mut self, counter: u64) -> Outcome<u64>;
    /// Reads all account balances, transfer records and counters in one snapshot.
    async fn books(&mut self) -> Result<BankContents, String>;
    /// Draws a random key at which a region of the bank's data may be split; `None` to leave the regions unsplit.
    fn border(_: &mut ChaCha8Rng) -> Option<Bytes> {
        None
    }
}

#[derive(Default)]
struct WorkloadState {
    stopped: bool,
    next_transfer: u64,
    ledger: Ledger,
    increments: BTreeMap<u64, Vec<Increment>>,
}

/// The bank workload: concurrent transfers between accounts, whose total must stay constant.
#[derive(Default)]
pub struct Bank(Mutex<WorkloadState>);

impl Bank {
    async fn transfer(&self, client: &mut impl Accounts, environment: &mut SessionEnvironment) {
        let from = environment.rng.random_range(0..ACCOUNTS);
        // Half of the transfers stay within one table, and so usually within one region, which exercises one-phase
        // commit.
        let to = if environment.rng.random_bool(0.5) {
            (from + TABLES) % ACCOUNTS
        } else {
            (from + environment.rng.random_range(1..ACCOUNTS)) % ACCOUNTS
        };
        let amount = environment.rng.random_range(1..=AMOUNT_MAX);

        let id = {
            let mut state = self.0.lock();
            state.next_transfer += 1;
            let id = state.next_transfer;
            // Record the outcome as unknown first, because the session may crash at any point from here on.
            state.ledger.unknown.insert(id);
            id
        };

        let outcome = client.transfer(id, Transfer { from, to, amount }).await;
        let mut state = self.0.lock();
        match outcome {
            Outcome::Unknown => return environment.world.count("commits of unknown outcome", 1),
            Outcome::Done(()) => environment.world.count("transfers", 1),
            Outcome::Conflict => environment.world.count("transfers in conflict", 1),
            Outcome::Refused => environment.world.count("transfers not possible", 1),
        }

        state.ledger.unknown.remove(&id);
        match outcome {
            Outcome::Done(()) => state.ledger.acknowledged.insert(id),
            _ => state.ledger.refused.insert(id),
        };
    }

    /// Reads all balances in one snapshot, sometimes with a long pause midway, and checks their sum.
    async fn audit(&self, client: &mut impl Accounts, environment: &mut SessionEnvironment) {
        let first = environment.rng.random_range(0..ACCOUNTS);
        let slow = environment.rng.random_bool(SLOW_READERS);
        let pause = if slow { environment.rng.random_range(Duration::ZERO..SLOW_MAX) } else { Duration::ZERO };
        let pause = Box::pin(environment.world.sleep(environment.owner, pause));
        let Some(balances) = client.balances(first, pause).await else { return };
        environment.world.count("snapshots of the bank", 1);
        environment.world.count("slow snapshots of the bank", u64::from(slow));
        if let Err(reason) = ledger::check_snapshot(&balances, ACCOUNTS, INITIAL) {
            environment.world.fail(format!("bank, read from account {first} on: {reason}"));
        }
    }

    async fn increment(&self, client: &mut impl Accounts, environment: &mut SessionEnvironment) {
        let counter = environment.rng.random_range(0..COUNTERS);
        let index = {
            let mut state = self.0.lock();
            let increments = state.increments.entry(counter).or_default();
            increments.push(Increment { called: environment.world.now(), answered: None });
            increments.len() - 1
        };

        let outcome = client.increment(counter).await;
        let mut state = self.0.lock();
        let increments = state.increments.entry(counter).or_default();
        match outcome {
            Outcome::Done(value) => {
                environment.world.count("increments", 1);
                increments[index].answered = Some(Ok((environment.world.now(), value)));
            }
            Outcome::Unknown => environment.world.count("increments of unknown outcome", 1),
            Outcome::Conflict | Outcome::Refused => increments[index].answered = Some(Err(())),
        }
    }

    /// Checks the bank's final state, `books`, against the outcomes that clients saw. `requested_at` is the time at
    /// which the read of `books` began.
    fn check_final_state(&self, ledger: &Ledger, books: &BankContents, requested_at: Duration) -> Result<(), String> {
        let (balances, records, counters) = books;
        ledger::check_snapshot(balances, ACCOUNTS, INITIAL)?;
        ledger::check_end(ledger, records, balances, INITIAL)?;

        let state = self.0.lock();
        for (number, end) in counters {
            let increments = state.increments.get(number).into_iter().flatten();
            // An increment that was answered after the final read began may be missing from it, so treat its outcome as
            // unknown.
            let as_known_then = |one: &Increment| match one.answered {
                Some(Ok((at, _))) if at >= requested_at => Increment { answered: None, ..*one },
                _ => *one,
            };
            let increments: Vec<Increment> = increments.map(as_known_then).collect();
            counter::check(&increments, *end).map_err(|reason| format!("counter {number}: {reason}"))?;
        }

        match counters.len() as u64 {
            COUNTERS => Ok(()),
            count => Err(format!("{count} counters, should be {COUNTERS}")),
        }
    }
}

impl<C: Accounts> Workload<C> for Bank {
    fn prepare(self: Arc<Self>, mut client: C) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move { client.open().await })
    }

    fn session(self: Arc<Self>, mut client: C, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.0.lock().stopped {
                match environment.rng.random_range(0..10) {
                    0..5 => self.transfer(&mut client, &mut environment).await,
                    5..8 => self.audit(&mut client, &mut environment).await,
                    _ => self.increment(&mut client, &mut environment).await,
                }
                let pause = environment.rng.random_range(Duration::ZERO..PAUSE_MAX);
                environment.world.sleep(environment.owner, pause).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        C::border(rng)
    }

    fn stop(&self) {
        self.0.lock().stopped = true;
    }

    fn judge(self: Arc<Self>, mut client: C, world: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            let requested_at = world.now();
            let acknowledged = self.0.lock().ledger.acknowledged.clone();
            let books = client.books().await?;
            world.count("operations judged", books.1.len() as u64);
            // Transfers that were acknowledged during the final read need not be in its snapshot.
            let ledger = {
                let end = &self.0.lock().ledger;
                let unknown = end.unknown.union(&end.acknowledged).copied().collect();
                Ledger { acknowledged, refused: end.refused.clone(), unknown }
            };
            Ok(self.check_final_state(&ledger, &books, requested_at))
        })
    }
}

#[async_trait]
impl Accounts for kv::Client {
    fn border(rng: &mut ChaCha8Rng) -> Option<Bytes> {
        let (index, id) = if rng.random() { (1, rng.random_range(0..ACCOUNTS)) } else { (2, rng.random_range(0..200)) };
        Some(key(rng.random_range(0..TABLES), index, id))
    }

    async fn open(&mut self) -> Result<(), String> {
        let done = async {
            let txn = self.begin().await?;
            for account in 0..ACCOUNTS {
                txn.put(account_key(account), encode_number(INITIAL))?;
            }
            for counter in 0..COUNTERS {
                txn.put(counter_key(counter, 0), encode_number(0))?;
            }
            txn.commit(kv::CommitOptions::default()).await
        };
        done.await.map(|_| ()).map_err(|e: kv::Error| e.to_string())
    }

    async fn transfer(&mut self, id: u64, transfer: Transfer) -> Outcome<()> {
        let Transfer { from, to, amount } = transfer;
        let done = async {
            let txn = self.begin().await?;
            let source = decode_balance(txn.get(&account_key(from)).await?);
            let target = decode_balance(txn.get(&account_key(to)).await?);
            if source < amount {
                return Ok(false);
            }

            txn.put(account_key(from), encode_number(source - amount))?;
            txn.put(account_key(to), encode_number(target + amount))?;
            txn.insert(record_key(id, from), encode_transfer(&transfer))?;
            txn.commit(kv::CommitOptions::default()).await.map(|_| true)
        };

        match done.await {
            Ok(true) => Outcome::Done(()),
            Ok(false) => Outcome::Refused,
            Err(error) => error_outcome(&error),
        }
    }

    async fn balances(&mut self, first: u64, pause: Pause) -> Option<BTreeMap<u64, u64>> {
        read_balances(&self.begin().await.ok()?, first, pause).await.ok()
    }

    async fn increment(&mut self, counter: u64) -> Outcome<u64> {
        let done = async {
            let txn = self.begin().await?;
            let value = read_counter(&txn, counter).await?.unwrap_or_default() + 1;
            txn.delete(counter_key(counter, value - 1))?;
            txn.put(counter_key(counter, value), encode_number(value))?;
            txn.commit(kv::CommitOptions::default()).await.map(|_| value)
        };
        match done.await {
            Ok(value) => Outcome::Done(value),
            Err(error) => error_outcome(&error),
        }
    }

    async fn books(&mut self) -> Result<BankContents, String> {
        read_all(self).await.map_err(|e| e.to_string())
    }
}

pub(super) fn error_outcome<T>(error: &kv::Error) -> Outcome<T> {
    match error {
        kv::Error::CommitUnknown(_) => Outcome::Unknown,
        error if error.is_retryable() => Outcome::Conflict,
        _ => Outcome::Refused,
    }
}

pub(super) async fn read_balances(txn: &kv::Txn, first: u64, pause: Pause) -> Result<BTreeMap<u64, u64>, kv::Error> {
    let mut balances = BTreeMap::new();
    let mut pause = Some(pause);
    let txn = cached_reads::maybe_prefer_local(txn).unwrap_or_else(|| txn.clone());
    for account in (0..ACCOUNTS).map(|i| (first + i) % ACCOUNTS) {
        if balances.len() as u64 > ACCOUNTS / 2
            && let Some(pause) = pause.take()
        {
            pause.await;
        }
        if let Some(value) = cached_reads::get(&txn, account_key(account)).await? {
            balances.insert(account, decode_balance(Some(value)));
        }
    }
    Ok(balances)
}

/// Reads all account balances, transfer records and counters in one snapshot.
pub(super) async fn read_all(client: &kv::Client) -> Result<BankContents, kv::Error> {
    let txn = client.begin().await?;
    let mut counters = BTreeMap::new();
    let mut records = BTreeMap::new();
    for table in 0..TABLES {
        let range = index_range(table, 2);
        let mut scan = txn.scan(kv::ScanOptions { range, page_bytes: PAGE_BYTES, ..Default::default() });
        while let Some(page) = scan.next_page().await? {
            records.extend(page.rows.iter().map(|(key, value)| (record_id(key), decode_transfer(value))));
        }
        if let Some(value) = read_counter(&txn, table).await? {
            counters.insert(table, value);
        }
    }
    Ok((read_balances(&txn, 0, Box::pin(std::future::ready(()))).await?, records, counters))
}

pub(super) fn encode_number(n: u64) -> Bytes {
    Bytes::copy_from_slice(&n.to_be_bytes())
}

/// Decodes a balance; a missing value counts as 0.
pub(super) fn decode_balance(value: Option<Bytes>) -> u64 {
    // Treating a missing account as 0 hides no bug, because the checker also verifies the number of accounts.
    value.map_or(0, |v| u64::from_be_bytes(v.as_ref().try_into().expect("a balance has eight bytes")))
}

fn key(table: u64, index: u32, id: u64) -> Bytes {
    let table = keyspace::FIRST_USER_TABLE + table % TABLES;
    let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, table, index).to_vec();
    key.extend(id.to_be_bytes());
    key.into()
}

pub(super) fn account_key(account: u64) -> Bytes {
    key(account, 1, account)
}

/// Returns the key of a transfer's record, in the table of the account that paid.
pub(super) fn record_key(id: u64, from: u64) -> Bytes {
    key(from, 2, id)
}

/// Returns the key of a bulk-loaded row.
pub(super) fn loaded_key(id: u64) -> Bytes {
    key(id, 4, id)
}

/// Returns the key under which a counter is stored while it has this `value`. Each increment deletes the old key and
/// writes a new one, which exercises the garbage collection of deleted keys.
pub(super) fn counter_key(counter: u64, value: u64) -> Bytes {
    key(counter, 3, value)
}

/// Reads a counter's value. Its key range should hold a single key. If a deleted key has wrongly reappeared, its older,
/// lower value is returned, so that the checker fails.
pub(super) async fn read_counter(txn: &kv::Txn, counter: u64) -> Result<Option<u64>, kv::Error> {
    let range = index_range(counter, 3);
    if let Some(txn) = cached_reads::maybe_prefer_local(txn) {
        // The first scan passes the read barrier, so that a follower's row cache can answer the second.
        cached_reads::scan(&txn, range.clone()).await?;
        return Ok(cached_reads::scan(&txn, range)
            .await?
            .into_iter()
            .map(|(_, value)| decode_balance(Some(value)))
            .min());
    }

    let mut scan = txn.scan(kv::ScanOptions { range, page_bytes: PAGE_BYTES, ..Default::default() });
    let mut lowest = None;
    while let Some(page) = scan.next_page().await? {
        let values = page.rows.into_iter().map(|(_, value)| decode_balance(Some(value)));
        lowest = lowest.into_iter().chain(values).min();
    }
    Ok(lowest)
}

/// Returns the key range of the index with the id `index`, in the table that holds account or counter number `of`.
pub(super) fn index_range(of: u64, index: u32) -> KeyRange {
    keyspace::index_range(keyspace::SQL_KEYSPACE, keyspace::FIRST_USER_TABLE + of % TABLES, index)
}

/// Returns the number at the end of a key, such as the id of a transfer record.
pub(super) fn record_id(key: &[u8]) -> u64 {
    u64::from_be_bytes(key[keyspace::PREFIX_LEN..].try_into().expect("a record's key ends with its id"))
}

pub(super) fn encode_transfer(transfer: &Transfer) -> Bytes {
    [transfer.from, transfer.to, transfer.amount].iter().flat_map(|n| n.to_be_bytes()).collect()
}

fn decode_transfer(value: &[u8]) -> Transfer {
    let at = |i: usize| u64::from_be_bytes(value[i * 8..i * 8 + 8].try_into().expect("three numbers"));
    Transfer { from: at(0), to: at(1), amount: at(2) }
}
