//! The register workload ([`super::register`]) through the public KV service, with plain writes and compare-and-swap in
//! a strongly consistent namespace.
//!
//! The register checker treats a compare-and-swap as a plain write, so this module checks its atomicity. Every value is
//! written only once, so no two successful swaps may have found the same old value.

use std::{collections::BTreeSet, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use kv::{
    Error, SpaceError,
    space::{Mode, keys},
};
use node::PublicKv;
use parking_lot::Mutex;
use proto::keyspace::FIRST_USER_TABLE;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::register::{KEYS, ReadMethod, Registers, WriteOutcome};
use crate::{
    cluster::nodes::{Application, StartedNode},
    runtime::World,
};

const NAME: &str = "registers";

/// Makes the workload's sessions use the public KV service of their simulated node.
#[derive(Default)]
pub struct PublicKvApplication(SwapHistory);

/// For each acknowledged compare-and-swap: the register, and the old value that it replaced.
type SwapHistory = Arc<Mutex<BTreeSet<(usize, Option<Bytes>)>>>;

impl Application for PublicKvApplication {
    type Client = PublicKvClient;

    fn move_in(&self, floor: StartedNode) -> BoxFuture<'static, Result<PublicKvClient, String>> {
        let swapped = self.0.clone();
        Box::pin(async move {
            let service = floor.node.public_kv().ok_or("the node does not run")?;
            Ok(PublicKvClient { service, swap_history: swapped, world: floor.world })
        })
    }
}

/// A client of one node's public KV service.
#[derive(Clone)]
pub struct PublicKvClient {
    service: PublicKv,
    swap_history: SwapHistory,
    world: World,
}

impl PublicKvClient {
    fn check_swap(&self, register: usize, found: Option<Bytes>) {
        self.world.count("registers swapped", 1);
        if !self.swap_history.lock().insert((register, found.clone())) {
            self.world.fail(format!("register {register}: two swaps have found {found:?}"));
        }
    }
}

fn key(register: usize) -> Bytes {
    // Start each key with a different letter, because regions are split at single letters.
    Bytes::from(format!("{}register", (b'a' + 6 * register as u8) as char))
}

fn write_outcome(result: Result<(), SpaceError>) -> WriteOutcome {
    match result {
        Ok(()) => WriteOutcome::Done,
        Err(SpaceError::Kv(Error::CommitUnknown(_))) => WriteOutcome::Unknown,
        Err(_) => WriteOutcome::Refused,
    }
}

#[async_trait]
impl Registers for PublicKvClient {
    async fn write(&mut self, register: usize, value: u64) -> WriteOutcome {
        let key = key(register);
        let value = Bytes::copy_from_slice(&value.to_be_bytes());
        if value.last().is_some_and(|last| last % 2 == 0) {
            return write_outcome(self.service.write(NAME, &[(key, Some(value))]).await);
        }

        let current = match self.service.get(NAME, std::slice::from_ref(&key)).await {
            Ok(current) => current.into_iter().next().flatten(),
            Err(_) => return WriteOutcome::Refused,
        };
        match self.service.compare_and_swap(NAME, &key, current.as_ref(), Some(&value)).await {
            Ok(Err(_)) => WriteOutcome::Refused,
            Ok(Ok(())) => {
                self.check_swap(register, current);
                WriteOutcome::Done
            }
            Err(error) => write_outcome(Err(error)),
        }
    }

    async fn read(&mut self, register: usize, way: ReadMethod) -> Option<u64> {
        let mut keys = vec![key(register)];
        if way == ReadMethod::Snapshot {
            keys.push(key((register + 1) % KEYS));
        }
        let found = self.service.get(NAME, &keys).await.ok()?.swap_remove(0);
        // Map a value of the wrong length to one that was never written, so that the checker reports it.
        Some(found.map_or(0, |v| v[..].try_into().map_or(u64::MAX, u64::from_be_bytes)))
    }

    fn border(_: usize, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        // The KV namespace is the first object that the workload creates, so its keys have the first user table id.
        let letter = rng.random_range(b'a'..=b'z');
        Some(keys::encode(FIRST_USER_TABLE, &[letter]))
    }

    async fn ready(&mut self) -> bool {
        if self.service.create(NAME, Mode::Strong).await.is_err() {
            return false;
        }
        for register in 0..KEYS {
            if self.read(register, ReadMethod::Snapshot).await.is_none() {
                return false;
            }
        }
        true
    }
}
