//! The register workload: single keys are written and read in every way a client can, and checked for linearizability.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use isolation_checker::linearizable::{
    Action, Operation, {self},
};
use parking_lot::Mutex;
use proto::keyspace;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{SessionEnvironment, Workload, cached_reads};
use crate::runtime::World;

/// The number of registers; small, so that they are contended.
pub const KEYS: usize = 4;
/// The fraction of operations that use the last register: so low that its region hibernates in between.
const SELDOM: f64 = 0.004;
/// The maximum pause between two operations of a session.
const PAUSE_MAX: Duration = Duration::from_millis(60);
/// In a read-mostly run, the number of latest-version reads before each other operation.
const EXTRA_READS: usize = 30;
/// The maximum pause after each of those reads: a fraction of a read lease.
const READ_PAUSE_MAX: Duration = Duration::from_millis(16);

/// How a register is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMethod {
    /// Reads the newest committed value, without taking a snapshot.
    Latest,
    /// Reads in a new transaction's snapshot.
    Snapshot,
}

/// How a write ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write was acknowledged.
    Done,
    /// The write failed, and is certain never to take effect.
    Refused,
    /// The write may or may not have happened.
    Unknown,
}

/// A client's operations on the registers, which are numbered from 0 to below [`KEYS`].
#[async_trait]
pub trait Registers: Clone + Send + 'static {
    /// Writes `value` to a register, and returns whether the write succeeded, failed or has an unknown outcome.
    async fn write(&mut self, register: usize, value: u64) -> WriteOutcome;
    /// Returns a register's value, which is 0 if it was never written. Returns `None` if the read fails.
    async fn read(&mut self, register: usize, way: ReadMethod) -> Option<u64>;
    /// Draws a random key, near a register's key, at which to split a region. Returns `None` if regions are not to be
    /// split.
    fn border(_: usize, _: &mut ChaCha8Rng) -> Option<Bytes> {
        None
    }
    /// Creates the registers if necessary, and returns whether all of them respond.
    async fn ready(&mut self) -> bool;
}

#[derive(Default)]
struct WorkloadState {
    stopped: bool,
    extra_reads: usize,
    next_value: u64,
    histories: [Vec<Operation>; KEYS],
    /// Values whose writes certainly did not happen.
    failed_writes: BTreeSet<u64>,
}

/// The register workload: concurrent reads and writes of single values, checked for linearizability.
#[derive(Default)]
pub struct Register(Mutex<WorkloadState>);

impl Register {
    /// Returns a workload whose registers are often quiet for long enough to get read leases.
    pub fn read_mostly() -> Self {
        Register(Mutex::new(WorkloadState { extra_reads: EXTRA_READS, ..WorkloadState::default() }))
    }

    async fn write(&self, client: &mut impl Registers, world: &World, register: usize) {
        let (value, index) = {
            let mut state = self.0.lock();
            state.next_value += 1;
            let value = state.next_value;
            let history = &mut state.histories[register];
            // Record the outcome as unknown first, because the session may crash at any point from here on.
            history.push(Operation { called: world.now(), returned: None, action: Action::Write(value) });
            (value, history.len() - 1)
        };

        match client.write(register, value).await {
            WriteOutcome::Done => {
                world.count("registers written", 1);
                self.0.lock().histories[register][index].returned = Some(world.now());
            }
            WriteOutcome::Unknown => world.count("writes of unknown outcome", 1),
            WriteOutcome::Refused => {
                world.count("writes refused", 1);
                self.0.lock().failed_writes.insert(value);
            }
        }
    }

    async fn read(&self, client: &mut impl Registers, world: &World, register: usize, way: ReadMethod) -> bool {
        let called = world.now();
        // A read without an answer carries no information, so it is not recorded.
        let Some(value) = client.read(register, way).await else { return false };
        world.count("registers read", 1);
        let operation = Operation { called, returned: Some(world.now()), action: Action::Read(value) };
        self.0.lock().histories[register].push(operation);
        true
    }

    fn check_histories(&self, world: &World) -> Result<(), String> {
        let notes = self.0.lock();
        for (register, history) in notes.histories.iter().enumerate() {
            // Leave out refused writes, so that a read of their value is reported as impossible.
            let refused = |op: &&Operation| matches!(op.action, Action::Write(v) if notes.failed_writes.contains(&v));
            let happened: Vec<_> = history.iter().filter(|op| !refused(op)).copied().collect();
            world.count("operations judged", happened.len() as u64);
            linearizable::check(&happened).map_err(|reason| {
                for op in &happened {
                    tracing::trace!(register, ?op, "an operation of a bad history");
                }
                format!("register {register}: {reason}")
            })?;
        }
        Ok(())
    }
}

impl<C: Registers> Workload<C> for Register {
    fn prepare(self: Arc<Self>, mut client: C) -> BoxFuture<'static, Result<(), String>> {
        // Registers start unwritten; this only waits until all of them answer.
        Box::pin(async move { client.ready().await.then_some(()).ok_or_else(|| "registers do not answer".to_string()) })
    }

    fn session(self: Arc<Self>, mut client: C, mut environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let extra_reads = self.0.lock().extra_reads;
            while !self.0.lock().stopped {
                for _ in 0..extra_reads {
                    let register = environment.rng.random_range(0..KEYS - 1);
                    self.read(&mut client, &environment.world, register, ReadMethod::Latest).await;
                    let pause = environment.rng.random_range(Duration::ZERO..READ_PAUSE_MAX);
                    environment.world.sleep(environment.owner, pause).await;
                }

                let register = if environment.rng.random_bool(SELDOM) {
                    KEYS - 1
                } else {
                    environment.rng.random_range(0..KEYS - 1)
                };
                match environment.rng.random_range(0..5) {
                    0 | 1 => self.write(&mut client, &environment.world, register).await,
                    2 | 3 => drop(self.read(&mut client, &environment.world, register, ReadMethod::Latest).await),
                    _ => drop(self.read(&mut client, &environment.world, register, ReadMethod::Snapshot).await),
                }

                let pause = environment.rng.random_range(Duration::ZERO..PAUSE_MAX);
                environment.world.sleep(environment.owner, pause).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        let register = rng.random_range(0..KEYS);
        C::border(register, rng)
    }

    fn stop(&self) {
        self.0.lock().stopped = true;
    }

    fn judge(self: Arc<Self>, mut client: C, world: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            // A final read of each register: every acknowledged write must still be there.
            for register in 0..KEYS {
                if !self.read(&mut client, &world, register, ReadMethod::Latest).await {
                    return Err(format!("register {register} does not answer"));
                }
            }
            Ok(self.check_histories(&world))
        })
    }
}

#[async_trait]
impl Registers for kv::Client {
    async fn write(&mut self, register: usize, value: u64) -> WriteOutcome {
        let done = async {
            let txn = self.begin().await?;
            txn.put(register_key(register), Bytes::copy_from_slice(&value.to_be_bytes()))?;
            txn.commit(kv::CommitOptions::default()).await
        };
        match done.await {
            Ok(_) => WriteOutcome::Done,
            Err(kv::Error::CommitUnknown(_)) => WriteOutcome::Unknown,
            Err(_) => WriteOutcome::Refused,
        }
    }

    async fn read(&mut self, register: usize, way: ReadMethod) -> Option<u64> {
        let key = register_key(register);
        let value = match way {
            ReadMethod::Latest => self.get_latest(&key).await,
            ReadMethod::Snapshot => read_in_snapshot(self, key).await,
        };
        value.ok().map(|value| value.map_or(0, |v| decode(&v)))
    }

    fn border(register: usize, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        let key = register_key(register);
        let mut border = key[..keyspace::PREFIX_LEN].to_vec();
        // End the split key with a single letter, so that it can never be a register's key followed by a suffix.
        border.push(rng.random_range(b'a'..=b'z'));
        Some(border.into())
    }

    async fn ready(&mut self) -> bool {
        for register in 0..KEYS {
            if self.read(register, ReadMethod::Snapshot).await.is_none() {
                return false;
            }
        }
        true
    }
}

/// Reads `key` in a new snapshot. Half of these reads are made twice, because the first passes the read barrier,
/// and a follower's row cache can then answer the second. Different answers give a value never written.
async fn read_in_snapshot(client: &kv::Client, key: Bytes) -> Result<Option<Bytes>, kv::Error> {
    let txn = client.begin().await?;
    let Some(txn) = cached_reads::maybe_prefer_local(&txn) else { return txn.get(&key).await };
    let first = cached_reads::get(&txn, key.clone()).await?;
    Ok(if cached_reads::get(&txn, key).await? == first { first } else { Some(Bytes::new()) })
}

fn decode(value: &[u8]) -> u64 {
    // Map a value of the wrong length to one that was never written, so that the checker reports it.
    value.try_into().map_or(u64::MAX, u64::from_be_bytes)
}

/// Returns the key of register `n`. Each register lies in its own table, and so initially in its own region.
fn register_key(n: usize) -> Bytes {
    let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, keyspace::FIRST_USER_TABLE + n as u64, 1).to_vec();
    key.extend(b"register");
    key.into()
}
