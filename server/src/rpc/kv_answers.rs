//! Reads for the public KV service within the node's memory.
//!
//! What a call has read is charged until the client has taken it. A call that finds no room drops all that it has read,
//! waits for room of the size that it now expects, and reads again. So one that waits holds neither values nor a turn
//! ([`super::kv_turns`]), and calls cannot keep each other waiting.

use bytes::Bytes;
use kv::{
    Error, SpaceError, Txn,
    space::{self, Mode, Namespace, PAGE_BYTES_ABOUT, ScanQuery, VALUE_BYTES_MAX, keys},
};
use node::PublicKv;
use platform::MESSAGE_BYTES_MAX;
use proto::wire::{CompareAndSwapRequest, CompareAndSwapResponse, KeyValue, ListResponse, ReadResponse};
use sql_port::grpc_calls::{AnswerCharge, out_of_memory};
use tonic::{Response, Status};

use super::{
    incoming::Caller,
    kv_turns::{MAX_TURN_VALUES, TURNS, TurnQueue},
    public_kv::to_status,
};

/// The most that a List holds while it reads, in values of the greatest size: its rows, and the next page of its scan.
const LIST_VALUES: usize = 2 * PAGE_BYTES_ABOUT / VALUE_BYTES_MAX;
/// An answer exists as values and as an encoded message.
const ANSWER_COPIES: usize = 2;
/// More than the tags and lengths of a pair in an answer, in bytes.
const PAIR_OVERHEAD_BYTES: usize = 16;
/// An answer is expected to be at most this many times as long as the part that has been read.
const MAX_EXTRAPOLATION: usize = 8;

fn encoded_bytes(pairs: &[KeyValue]) -> usize {
    pairs.iter().map(|pair| pair.key.len() + pair.value.len() + PAIR_OVERHEAD_BYTES).sum()
}

fn found_pairs(keys: &[Bytes], values: Vec<Option<Bytes>>) -> Vec<KeyValue> {
    keys.iter().zip(values).filter_map(|(key, value)| Some(KeyValue { key: key.clone(), value: value? })).collect()
}

/// The outcome of one attempt of a Read.
enum Attempt {
    Charged(Vec<KeyValue>),
    NoRoom { expected_bytes: usize },
}

/// Builds the answer of one call.
pub(super) struct AnswerBuilder<'a> {
    service: PublicKv,
    turn_queue: &'a TurnQueue,
    charge: AnswerCharge,
}

impl<'a> AnswerBuilder<'a> {
    pub fn new(service: PublicKv, caller: &'a Caller) -> Self {
        AnswerBuilder { service, turn_queue: &caller.turn_queue, charge: AnswerCharge::new(&caller.memory) }
    }

    /// Charges an answer of `bytes`, if there is room for it now.
    fn try_charge(&mut self, bytes: usize) -> bool {
        self.charge.grow_if_room(bytes * ANSWER_COPIES)
    }

    /// Waits until an answer of `bytes` is charged.
    async fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        self.charge.await_room(bytes * ANSWER_COPIES).await.map_err(|error| out_of_memory(&error))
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

        loop {
            match self.try_read(&client, &namespace, keys).await? {
                Attempt::Charged(pairs) => return Ok(self.charge.into_response(ReadResponse { pairs })),
                Attempt::NoRoom { expected_bytes } => self.reserve(expected_bytes).await?,
            }
        }
    }

    async fn try_read(
        &mut self,
        client: &kv::Client,
        namespace: &Namespace,
        keys: &[Bytes],
    ) -> Result<Attempt, Status> {
        let mut snapshot = None;
        if namespace.mode == Mode::Strong && keys.len() > 1 {
            snapshot = Some(client.begin().await.map_err(|error| to_status(error.into()))?);
        }

        let mut pairs = Vec::new();
        let mut bytes = 0;
        let mut read_count = 0;
        while read_count < keys.len() {
            // Without a turn, a step has one key.
            let wanted_count = MAX_TURN_VALUES.min(keys.len() - read_count);
            let turn = if wanted_count > 1 { TURNS.take(self.turn_queue, wanted_count).await } else { None };
            let step_keys = &keys[read_count..][..if turn.is_some() { wanted_count } else { 1 }];
            let step = self.read_step(namespace, snapshot.as_ref(), step_keys);
            let step_pairs = if let Some(turn) = turn { turn.run(step).await? } else { step.await? };
            read_count += step_keys.len();

            bytes += encoded_bytes(&step_pairs);
            if bytes > MESSAGE_BYTES_MAX {
                let message = format!("an answer has up to {MESSAGE_BYTES_MAX} bytes: read fewer keys at a time");
                return Err(Status::out_of_range(message));
            }
            if !self.try_charge(bytes) {
                let expected_bytes = (bytes * keys.len() / read_count).min(bytes * MAX_EXTRAPOLATION);
                return Ok(Attempt::NoRoom { expected_bytes: expected_bytes.min(MESSAGE_BYTES_MAX) });
            }
            pairs.extend(step_pairs);
        }
        Ok(Attempt::Charged(pairs))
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

    /// Answers a CompareAndSwap. One that has found another value has changed nothing, so it can be repeated.
    pub async fn swap(mut self, request: &CompareAndSwapRequest) -> Result<Response<CompareAndSwapResponse>, Status> {
        let CompareAndSwapRequest { namespace, key, expected, value } = request;
        loop {
            let swap = self.service.compare_and_swap(namespace, key, expected.as_ref(), value.as_ref());
            let Err(current) = swap.await.map_err(to_status)? else {
                return Ok(Response::new(CompareAndSwapResponse { swapped: true, current: None }));
            };

            let bytes = current.as_ref().map_or(0, Bytes::len);
            if self.try_charge(bytes) {
                return Ok(self.charge.into_response(CompareAndSwapResponse { swapped: false, current }));
            }
            drop(current);
            self.reserve(bytes).await?;
        }
    }

    /// Answers a List.
    pub async fn list(mut self, name: &str, query: &ScanQuery) -> Result<Response<ListResponse>, Status> {
        loop {
            let answer = self.read_page(name, query).await?;
            let bytes = encoded_bytes(&answer.pairs);
            if self.try_charge(bytes) {
                return Ok(self.charge.into_response(answer));
            }
            drop(answer);
            self.reserve(bytes).await?;
        }
    }

    /// Without a turn, the most that the page could take is charged in advance.
    async fn read_page(&mut self, name: &str, query: &ScanQuery) -> Result<ListResponse, Status> {
        let value_count = if query.limit == 0 { LIST_VALUES } else { query.limit.min(LIST_VALUES) };
        let page = if let Some(turn) = TURNS.take(self.turn_queue, value_count).await {
            turn.run(self.service.scan(name, query)).await
        } else {
            self.reserve(value_count * VALUE_BYTES_MAX).await?;
            self.service.scan(name, query).await
        };

        let page = page.map_err(to_status)?;
        let pairs = Vec::from_iter(page.rows.into_iter().map(|(key, value)| KeyValue { key, value }));
        Ok(ListResponse { pairs, token: page.token })
    }
}

/// Returns the values of keys of a strong namespace in the snapshot of `txn`.
async fn read_at(txn: &Txn, namespace: &Namespace, requested_keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, SpaceError> {
    let stored_keys = Vec::from_iter(requested_keys.iter().map(|key| keys::encode(namespace.id, key)));
    let corruption = || Error::Corrupt("a value of the public KV service does not decode".to_owned()).into();
    let decode = |record: Bytes| keys::decode_value(record).ok_or_else(corruption);
    txn.get_many(&stored_keys).await?.into_iter().map(|record| record.map(decode).transpose()).collect()
}
