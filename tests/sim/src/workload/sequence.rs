//! The sequence workload: all nodes draw from a few sequences, and give some values back. No value may be handed out
//! twice, and a draw's values must be above those of every draw that had ended before it began.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::Client;
use parking_lot::Mutex;
use proto::{
    KeyRange, keyspace,
    wire::{SequenceDefinition, SequenceRequest},
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::{SessionEnvironment, Workload};
use crate::runtime::World;

/// The number of sequences; small, so that they are contended.
const SEQUENCES: usize = 3;
/// The maximum number of values in a draw: more than the smallest reserve.
const DRAW_MAX: u64 = 50;
/// The fraction of operations that flush a sequence.
const FLUSHES: f64 = 0.01;
/// The maximum pause between two operations of a session.
const PAUSE_MAX: Duration = Duration::from_millis(60);
const SERIAL: SequenceDefinition = SequenceDefinition { first: 1, increment: 1, min: 1, max: i64::MAX, cycle: false };

#[derive(Default)]
struct WorkloadState {
    is_stopped: bool,
    /// The values that sessions have drawn and not given back.
    values: [BTreeSet<i64>; SEQUENCES],
    violation: Option<String>,
}

/// The sequence workload.
#[derive(Default)]
pub struct SequenceWorkload(Mutex<WorkloadState>);

fn key(sequence: usize, suffix: &[u8]) -> Bytes {
    let prefix = keyspace::index_prefix(keyspace::SQL_KEYSPACE, keyspace::FIRST_USER_TABLE + sequence as u64, 1);
    [&prefix[..], suffix].concat().into()
}

impl SequenceWorkload {
    /// Draws `count` values, and gives the last `unused` of them back.
    async fn draw(&self, client: &Client, sequence: usize, count: u64, unused: u64) -> Result<(), String> {
        let floor = self.0.lock().values[sequence].last().copied().unwrap_or(0);
        let request =
            SequenceRequest { key: key(sequence, b"sequence"), definition: Some(SERIAL), count, give_back: None };
        let answer = client.call_sequence(request.clone()).await.map_err(|error| error.to_string())?;
        let answer = answer.ok_or("the leader says that the sequence's key was deleted")?;
        for value in (unused..count).map(|rest| answer.last_value - rest.cast_signed()) {
            let mut state = self.0.lock();
            if !state.values[sequence].insert(value) {
                state.violation.get_or_insert(format!("sequence {sequence} has handed out {value} twice"));
            } else if value < floor {
                state.violation.get_or_insert(format!("sequence {sequence} has handed out {value} after {floor}"));
            }
        }

        if unused > 0 {
            let _ = client.call_sequence(SequenceRequest { count: unused, give_back: answer.draw, ..request }).await;
        }
        Ok(())
    }
}

impl Workload<Client> for SequenceWorkload {
    fn prepare(self: Arc<Self>, client: Client) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            for sequence in 0..SEQUENCES {
                self.draw(&client, sequence, 1, 0).await?;
            }
            Ok(())
        })
    }

    fn session(self: Arc<Self>, client: Client, environment: SessionEnvironment) -> BoxFuture<'static, ()> {
        let SessionEnvironment { world, owner, mut rng } = environment;
        Box::pin(async move {
            while !self.0.lock().is_stopped {
                let sequence = rng.random_range(0..SEQUENCES);
                let count = if rng.random_bool(0.8) { 1 } else { rng.random_range(1..=DRAW_MAX) };
                if rng.random_bool(FLUSHES) {
                    let _ = client.flush_sequences(KeyRange::new(key(sequence, b"s"), key(sequence, b"t"))).await;
                } else if self.draw(&client, sequence, count, rng.random_range(0..count)).await.is_ok() {
                    world.count("draws from sequences", 1);
                }
                world.sleep(owner, rng.random_range(Duration::ZERO..PAUSE_MAX)).await;
            }
        })
    }

    fn border(&self, rng: &mut ChaCha8Rng) -> Option<Bytes> {
        Some(key(rng.random_range(0..SEQUENCES), &[rng.random_range(b'a'..=b'z')]))
    }

    fn stop(&self) {
        self.0.lock().is_stopped = true;
    }

    fn judge(self: Arc<Self>, client: Client, _: World) -> BoxFuture<'static, Result<Result<(), String>, String>> {
        Box::pin(async move {
            self.clone().prepare(client).await?;
            Ok(self.0.lock().violation.clone().map_or(Ok(()), Err))
        })
    }
}
