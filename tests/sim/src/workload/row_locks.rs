//! The row lock workload: transactions exclude each other by row locks alone.
//!
//! Accounts come in pairs. One account may be negative, but the sum of a pair may not. A withdrawal locks the paying
//! account and the pair's guard row, which is never written. It only reads the other account.
//!
//! Two concurrent withdrawals from different accounts of a pair thus write no common row, and only the guard's lock
//! keeps them apart. If both get that lock, or one loses it unnoticed, the pair's sum can become negative. The final
//! sums must also match all deposits and withdrawals, which exposes a write made under a lost lock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::{Client, CommitOptions, Error, OnLocked, RowLock, RowLockMode, Txn};
use parking_lot::Mutex;
use proto::keyspace;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{SessionEnvironment, Workload};
use crate::runtime::{Owner, World};

/// The number of account pairs; small, so that they are contended.
const PAIRS: u64 = 2;
/// The maximum amount of a random deposit or withdrawal.
const AMOUNT_MAX: i64 = 9;
/// The maximum time for which a withdrawal pauses while it holds its row locks: long enough for a leader change.
const THOUGHT_MAX: Duration = Duration::from_millis(500);
/// How long a session waits for a row lock before it gives up.
const PATIENCE: Duration = Duration::from_secs(5);

/// The row lock workload. Sessions withdraw from pairs of accounts, and rely on row locks alone to keep each pair's sum
/// from becoming negative.
#[derive(Default)]
pub struct RowLockWorkload {
    stopped: AtomicBool,
    expected_balances: Mutex<[ExpectedBalance; PAIRS as usize]>,
}

/// The expected total balance of a pair of accounts.
#[derive(Clone, Copy, Debug, Default)]
struct ExpectedBalance {
    /// The sum of all deposits and withdrawals that are known to have committed.
    committed_sum: i64,
    /// The sums of the withdrawals and of the deposits whose outcome is unknown.
    unknown_sums: (i64, i64),
}

impl RowLockWorkload {
    /// Records a deposit or withdrawal (`change`) before its commit starts. It counts as having an unknown outcome
    /// until `record_outcome` is called.
    fn record_pending(&self, pair: u64, change: i64) {
        let account = &mut self.expected_balances.lock()[pair as usize];
        account.unknown_sums.0 += change.min(0);
        account.unknown_sums.1 += change.max(0);
    }

    /// Records the outcome of a deposit or withdrawal. `record_pending` must have been called for it before its commit.
    fn record_outcome(&self, pair: u64, change: i64, result: &Result<(), Error>) {
        if let Err(Error::CommitUnknown(_)) = result {
            return;
        }
        let account = &mut self.expected_balances.lock()[pair as usize];
        account.unknown_sums.0 -= change.min(0);
        account.unknown_sums.1 -= change.max(0);
        account.committed_sum += if result.is_ok() { change } else { 0 };
    }

    async fn commit(&self, txn: &Txn, pair: u64, change: i64) -> Result<(), Error> {
        self.record_pending(pair, change);
        let result = txn.commit(CommitOptions::default()).await.map(|_| ());
        self.record_outcome(pair, change, &result);
        result
    }
}

#[derive(Clone, Copy)]
enum Side {
    Left = 1,
    Right = 2,
}

/// Returns the key of a pair's row in `table`. Table 0 holds the guard rows that withdrawals lock, and the other two
/// tables hold one account each. So the three rows of a pair are initially in different regions.
fn key(table: u64, pair: u64) -> Bytes {
    let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, keyspace::FIRST_USER_TABLE + table, 1).to_vec();
    key.extend(pair.to_be_bytes());
    key.into()
}

fn decode_amount(value: Option<Bytes>) -> i64 {
    // A missing account gets a hugely negative balance, so that the next check of the sum exposes it.
    value.and_then(|value| value[..].try_into().ok()).map_or(i64::MIN / 4, i64::from_be_bytes)
}

fn encode_amount(amount: i64) -> Bytes {
    Bytes::copy_from_slice(&amount.to_be_bytes())
}

fn row_lock(mode: RowLockMode) -> RowLock {
    RowLock { mode, on_locked: OnLocked::WaitFor(PATIENCE), absent: false, label: Bytes::new() }
}

async fn lock_and_read(txn: &Txn, key: Bytes, mode: RowLockMode) -> Result<i64, Error> {
    let rows = txn.lock_rows(&[key], &row_lock(mode)).await?;
    Ok(decode_amount(rows.into_iter().next().and_then(|row| row.value)))
}

/// Withdraws from one account of a pair. Returns whether the two accounts together had enough money.
async fn withdraw(
    guard: &RowLockWorkload,
    client: &Client,
    environment: &mut SessionEnvironment,
    pair: u64,
) -> Result<bool, Error> {
    let txn = client.begin().await?;
    let (own_side, other) =
        if environment.rng.random() { (Side::Left, Side::Right) } else { (Side::Right, Side::Left) };

    lock_and_read(&txn, key(0, pair), RowLockMode::Update).await?;
    let balance = lock_and_read(&txn, key(own_side as u64, pair), RowLockMode::NoKeyUpdate).await?;
    let other_balance = decode_amount(txn.at_fresh_snapshot().get(&key(other as u64, pair)).await?);

    // Often withdraw the pair's whole balance. If a second transaction wrongly holds the same row lock, the pair's sum
    // then becomes negative.
    let withdrawal = if environment.rng.random_bool(0.6) {
        (balance + other_balance).max(1)
    } else {
        environment.rng.random_range(1..=AMOUNT_MAX)
    };
    let think_time = environment.rng.random_range(Duration::ZERO..THOUGHT_MAX);
    environment.world.sleep(environment.owner, think_time).await;

    if balance + other_balance < withdrawal {
        txn.rollback();
        return Ok(false);
    }
    txn.put(key(own_side as u64, pair), encode_amount(balance - withdrawal))?;
    guard.commit(&txn, pair, -withdrawal).await.map(|()| true)
}

async fn deposit(
    guard: &RowLockWorkload,
    client: &Client,
    environment: &mut SessionEnvironment,
    pair: u64,
) -> Result<(), Error> {
    let txn = client.begin().await?;
    let side = if environment.rng.random() { Side::Left } else { Side::Right };

    // Withdrawals exclude each other by locking the pair's guard row. A deposit does not need that lock, but some take
    // it in KEY SHARE mode anyway, which blocks withdrawals but not other deposits.
    if environment.rng.random_bool(0.3) {
        lock_and_read(&txn, key(0, pair), RowLockMode::KeyShare).await?;
    }
    let balance = lock_and_read(&txn, key(side as u64, pair), RowLockMode::NoKeyUpdate).await?;

    let deposit = environment.rng.random_range(1..=AMOUNT_MAX);
    let think_time = environment.rng.random_range(Duration::ZERO..THOUGHT_MAX);
    environment.world.sleep(environment.owner, think_time).await;
    txn.put(key(side as u64, pair), encode_amount(balance + deposit))?;
    guard.commit(&txn, pair, deposit).await
}

async fn read_pair_sum(client: &Client, pair: u64) -> Result<i64, Error> {
    let keys = [key(Side::Left as u64, pair), key(Side::Right as u64, pair)];
    let found = client.begin().await?.get_many(&keys).await?;
    Ok(found.into_iter().map(decode_amount).sum())
}

fn check_pair_sum(world: &World, pair: u64, sum: i64) {
    if sum < 0 {
        world.fail(format!("pair {pair} has {sum}: two have taken from it at once"));
    }
}

impl Workload<Client> for RowLockWorkload {
    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let written = async {
                let txn = client.begin().await?;
                for pair in 0..PAIRS {
                    [0, 1, 2].into_iter().try_for_each(|table| txn.put(key(table, pair), encode_amount(0)))?;
                }
                txn.commit(CommitOptions::default()).await
            };
            written.await.map(|_| ()).map_err(|error: Error| error.to_string())
        })
    }

    fn session(self: Arc<Self>, client: Client, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.stopped.load(Ordering::Relaxed) {
                let pair = environment.rng.random_range(0..PAIRS);
                let (event, error) = match environment.rng.random_range(0..10) {
                    0..5 => match withdraw(&self, &client, &mut environment, pair).await {
                        Ok(true) => ("taken under a guard", None),
                        Ok(false) => ("too little under a guard", None),
                        Err(error) => ("", Some(error)),
                    },
                    5..8 => ("given beside a guard", deposit(&self, &client, &mut environment, pair).await.err()),
                    _ => match read_pair_sum(&client, pair).await {
                        Ok(sum) => {
                            check_pair_sum(&environment.world, pair, sum);
                            ("guarded pairs read", None)
                        }
                        Err(error) => ("", Some(error)),
                    },
                };

                match error {
                    None => environment.world.count(event, 1),
                    Some(Error::Deadlock(_)) => environment.world.count("deadlocks", 1),
                    Some(Error::LockTimeout) => environment.world.count("row locks not waited for longer", 1),
                    Some(Error::Conflict { .. }) => environment.world.count("row locks lost", 1),
                    Some(_) => environment.world.count("guarded transactions refused or unknown", 1),
                }
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(key(rng.random_range(0..3), rng.random_range(0..PAIRS)))
    }

    fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    fn judge(self: Arc<Self>, client: Client, world: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            // Wait until the last transactions have ended.
            world.sleep(Owner::Harness, PATIENCE + THOUGHT_MAX * 4).await;

            for pair in 0..PAIRS {
                let ExpectedBalance { committed_sum, unknown_sums } = self.expected_balances.lock()[pair as usize];
                let sum = read_pair_sum(&client, pair).await.map_err(|error| error.to_string())?;
                check_pair_sum(&world, pair, sum);
                if sum < committed_sum + unknown_sums.0 || sum > committed_sum + unknown_sums.1 {
                    return Ok(Err(format!(
                        "pair {pair} has {sum}, should have {committed_sum}, give or take {unknown_sums:?}"
                    )));
                }
            }

            // Check that no row lock has leaked. Each pair's guard row must be lockable, even one that a crashed
            // session had locked.
            let txn = client.begin().await.map_err(|error| error.to_string())?;
            for pair in 0..PAIRS {
                lock_and_read(&txn, key(0, pair), RowLockMode::Update).await.map_err(|error| error.to_string())?;
            }
            txn.rollback();
            Ok(Ok(()))
        })
    }
}
