//! Reads for the public KV service within the node's memory.
//!
//! The size of an answer is known only once it has been read. So a call that can bring much at once first waits for its
//! turn, with the most that it could bring. What it has brought is then charged until the client has taken it.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::Bytes;
use kv::{
    Error, SpaceError, Txn,
    space::{self, Mode, Namespace, PAGE_BYTES_ABOUT, ScanQuery, VALUE_BYTES_MAX, keys},
};
use node::PublicKv;
use platform::MESSAGE_BYTES_MAX;
use proto::wire::{CompareAndSwapResponse, KeyValue, ListResponse, ReadResponse};
use sql_port::{
    grpc_calls::{AnswerCharge, out_of_memory},
    long_message::MessageBudget,
};
use table::memory::{self, MemoryCharge};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::{Response, Status};

use super::public_kv::to_status;

/// The number of keys that are read at a time.
const KEYS_PER_STEP: usize = 32;
/// The most that a List holds while it reads, in values of the greatest size: its rows, and the next page of its scan.
const LIST_VALUES: usize = 2 * PAGE_BYTES_ABOUT / VALUE_BYTES_MAX;
/// An answer exists as values and as an encoded message.
const ANSWER_COPIES: usize = 2;
/// More than the tags and lengths of a pair in an answer, in bytes.
const PAIR_OVERHEAD_BYTES: usize = 16;
/// How long an answer waits for memory.
const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// One permit for each value of the greatest size that reads may bring at once. They get a quarter of the memory.
static TURNS: LazyLock<Semaphore> = LazyLock::new(|| {
    let limit_bytes = memory::meter().map_or(usize::MAX, |meter| meter.limit_bytes());
    Semaphore::new((limit_bytes / 4 / VALUE_BYTES_MAX).max(KEYS_PER_STEP))
});

async fn await_turn(value_count: usize) -> Option<SemaphorePermit<'static>> {
    TURNS.acquire_many(value_count as u32).await.ok()
}

fn encoded_bytes(pairs: &[KeyValue]) -> usize {
    pairs.iter().map(|pair| pair.key.len() + pair.value.len() + PAIR_OVERHEAD_BYTES).sum()
}

fn found_pairs(keys: &[Bytes], values: Vec<Option<Bytes>>) -> Vec<KeyValue> {
    keys.iter().zip(values).filter_map(|(key, value)| Some(KeyValue { key: key.clone(), value: value? })).collect()
}

/// Builds the answer of one call.
pub(super) struct AnswerBuilder<'a> {
    service: PublicKv,
    messages: &'a MessageBudget,
    charge: MemoryCharge,
}

impl<'a> AnswerBuilder<'a> {
    /// Stalled requests in `messages` give way to the answer.
    pub fn new(service: PublicKv, messages: &'a MessageBudget) -> Self {
        AnswerBuilder { service, messages, charge: MemoryCharge::default() }
    }

    /// Charges an answer of `bytes`. Only its first part waits for room: answers that have some and wait for more
    /// would keep each other waiting.
    async fn charge(&mut self, bytes: usize) -> Result<(), Status> {
        let wait = if self.charge.bytes() <= VALUE_BYTES_MAX { ANSWER_WAIT } else { Duration::ZERO };
        let charged = self.messages.make_room(&mut self.charge, bytes * ANSWER_COPIES, wait).await;
        charged.map_err(|error| out_of_memory(&error))
    }

    fn into_response<T>(self, answer: T) -> Response<T> {
        let mut response = Response::new(answer);
        response.extensions_mut().insert(AnswerCharge(Arc::new(self.charge)));
        response
    }

    /// Answers a Read. Fails with OUT_OF_RANGE if the answer would exceed [`MESSAGE_BYTES_MAX`].
    pub async fn read(
        mut self,
        client: kv::Client,
        name: &str,
        keys: &[Bytes],
    ) -> Result<Response<ReadResponse>, Status> {
        let namespace = self.service.spaces.find(name).await.map_err(to_status)?;
        space::check_keys(keys).map_err(to_status)?;

        // A read of one key waits for no other read, which might hang on a region without a leader.
        if keys.len() == 1 {
            let pairs = self.read_step(&namespace, None, keys).await?;
            let bytes = encoded_bytes(&pairs);
            if self.charge.try_resize(bytes * ANSWER_COPIES).is_ok() {
                return Ok(self.into_response(ReadResponse { pairs }));
            }
        }

        let _turn = await_turn(keys.len().min(KEYS_PER_STEP)).await;
        let mut snapshot = None;
        if namespace.mode == Mode::Strong && keys.len() > KEYS_PER_STEP {
            snapshot = Some(client.begin().await.map_err(|error| to_status(error.into()))?);
        }

        let mut pairs = Vec::new();
        let mut bytes = 0;
        for step_keys in keys.chunks(KEYS_PER_STEP) {
            let step_pairs = self.read_step(&namespace, snapshot.as_ref(), step_keys).await?;
            bytes += encoded_bytes(&step_pairs);
            if bytes > MESSAGE_BYTES_MAX {
                let message = format!("an answer has up to {MESSAGE_BYTES_MAX} bytes: read fewer keys at a time");
                return Err(Status::out_of_range(message));
            }
            self.charge(bytes).await?;
            pairs.extend(step_pairs);
        }
        Ok(self.into_response(ReadResponse { pairs }))
    }

    /// Reads some keys. Several steps in a strong namespace share a `snapshot`.
    async fn read_step(
        &self,
        namespace: &Namespace,
        snapshot: Option<&Txn>,
        keys: &[Bytes],
    ) -> Result<Vec<KeyValue>, Status> {
        let values = match snapshot {
            Some(txn) => read_at(txn, namespace, keys).await,
            None => self.service.get(&namespace.name, keys).await,
        };
        Ok(found_pairs(keys, values.map_err(to_status)?))
    }

    /// Answers a CompareAndSwap that has changed nothing. It does not wait for room, because it holds the value.
    pub fn mismatch(mut self, current: Option<Bytes>) -> Result<Response<CompareAndSwapResponse>, Status> {
        let bytes = current.as_ref().map_or(0, Bytes::len) * ANSWER_COPIES;
        self.charge.try_resize(bytes).map_err(|error| out_of_memory(&error))?;
        Ok(self.into_response(CompareAndSwapResponse { swapped: false, current }))
    }

    /// Answers a List.
    pub async fn list(mut self, name: &str, query: &ScanQuery) -> Result<Response<ListResponse>, Status> {
        let value_count = if query.limit == 0 { LIST_VALUES } else { query.limit.min(LIST_VALUES) };
        let _turn = await_turn(value_count).await;
        let page = self.service.scan(name, query).await.map_err(to_status)?;

        let pairs = Vec::from_iter(page.rows.into_iter().map(|(key, value)| KeyValue { key, value }));
        self.charge(encoded_bytes(&pairs)).await?;
        Ok(self.into_response(ListResponse { pairs, token: page.token }))
    }
}

/// Returns the values of keys of a strong namespace in the snapshot of `txn`.
async fn read_at(txn: &Txn, namespace: &Namespace, requested_keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, SpaceError> {
    let stored_keys = Vec::from_iter(requested_keys.iter().map(|key| keys::encode(namespace.id, key)));
    let corruption = || Error::Corrupt("a value of the public KV service does not decode".to_owned()).into();
    let decode = |record: Bytes| keys::decode_value(record).ok_or_else(corruption);
    txn.get_many(&stored_keys).await?.into_iter().map(|record| record.map(decode).transpose()).collect()
}
