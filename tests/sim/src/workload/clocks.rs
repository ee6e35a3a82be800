//! The workload for wrong wall clocks. Timestamps must keep pace with true time, confirmed time must not outrun it, and
//! GC must keep a young snapshot. In the end every key must take a write, so the locks of crashed nodes must expire.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::{Client, Error};
use parking_lot::Mutex;
use proto::Timestamp;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{
    SessionEnvironment, Workload,
    bank::{ACCOUNTS, account_key},
};
use crate::runtime::{EPOCH_MS, World};

/// How far timestamps may be from true time, in ms, apart from slewing: more than their persisted window.
const TOLERANCE_MS: u64 = 3_000;
/// Slewing and drift move timestamps by less than one millisecond in this many.
const DRIFT_DIVISOR: u64 = 16;
/// GC must keep a snapshot for this long. Its retention is longer, see `stale_reads::rules`.
const YOUNG: Duration = Duration::from_secs(6);
/// The longest pause between the two reads of a snapshot.
const PAUSE_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
struct WorkloadState {
    is_stopped: bool,
    next_value: u64,
}

/// The workload for wrong wall clocks.
#[derive(Default)]
pub struct ClockWorkload(Mutex<WorkloadState>);

/// Returns a new timestamp, and fails the run if the cluster's time has followed a wrong clock.
async fn checked_timestamp(client: &Client, world: &World) -> Result<Timestamp, String> {
    let requested_ms = world.now().as_millis() as u64;
    let (ts, history) = client.pd().cluster_time().await.map_err(|error| error.to_string())?;
    let answered_ms = world.now().as_millis() as u64;

    let tolerance_ms = TOLERANCE_MS + answered_ms / DRIFT_DIVISOR;
    let true_ms = EPOCH_MS + requested_ms - tolerance_ms..=EPOCH_MS + answered_ms + tolerance_ms;
    if !true_ms.contains(&ts.physical_ms()) || history.confirmed_unix_ms(ts) > *true_ms.end() {
        world.fail(format!("the timestamp {ts} has left the true time {true_ms:?}, with {history:?}"));
    }

    if history.offset_ms() != 0 {
        world.count("timestamps with an offset", 1);
    }
    Ok(ts)
}

impl ClockWorkload {
    async fn write(&self, client: &Client, accounts: Vec<u64>) -> Result<(), Error> {
        let txn = client.begin().await?;
        for account in accounts {
            let mut state = self.0.lock();
            state.next_value += 1;
            txn.put(account_key(account), state.next_value.to_string())?;
        }
        txn.commit(kv::CommitOptions::default()).await.map(drop)
    }

    /// Reads a key twice at one snapshot, and overwrites it in between.
    async fn read_twice(&self, client: &Client, environment: &mut SessionEnvironment) -> Result<(), String> {
        let SessionEnvironment { world, owner, rng } = environment;
        let account = rng.random_range(0..ACCOUNTS);
        let key = account_key(account);
        let taken_at = world.now();
        let ts = checked_timestamp(client, world).await?;
        let first_value = client.begin_at(ts).get(&key).await.map_err(|error| error.to_string())?;

        let _ = self.write(client, vec![account, (account + 1) % ACCOUNTS]).await;
        world.sleep(*owner, rng.random_range(Duration::ZERO..PAUSE_MAX)).await;

        let second_read = client.begin_at(ts).get(&key).await;
        match second_read {
            Ok(value) if value == first_value => world.count("young snapshots read again", 1),
            Ok(value) => world.fail(format!("the snapshot {ts} had {first_value:?}, and now has {value:?}")),
            Err(Error::SnapshotTooOld { .. }) if world.now() < taken_at + YOUNG => {
                world.fail(format!("GC has taken the young snapshot {ts}"));
            }
            Err(_) => {}
        }
        Ok(())
    }
}

impl Workload<Client> for ClockWorkload {
    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(
            async move { self.write(&client, Vec::from_iter(0..ACCOUNTS)).await.map_err(|error| error.to_string()) },
        )
    }

    fn session(self: Arc<Self>, client: Client, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            while !self.0.lock().is_stopped {
                if self.read_twice(&client, &mut environment).await.is_err() {
                    environment.world.sleep(environment.owner, PAUSE_MAX / 10).await;
                }
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(account_key(rng.random_range(0..ACCOUNTS)))
    }

    fn stop(&self) {
        self.0.lock().is_stopped = true;
    }

    fn judge(self: Arc<Self>, client: Client, world: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            checked_timestamp(&client, &world).await?;
            self.prepare(client).await.map(Ok)
        })
    }
}
