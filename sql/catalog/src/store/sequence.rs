//! Reads and changes the state of sequences. No change is ever rolled back.
//!
//! The leader of a sequence's key hands out its values ([`kv::sequence`]). Where the leader declines, because the key
//! was deleted, a transaction does the same work.

use bytes::Bytes;
use futures::future::BoxFuture;
use kv::{
    Client, Txn,
    sequence::{Block, Value},
};
use proto::{
    KeyRange,
    wire::{DrawId, SequenceRequest},
};

use super::{COUNTER_ATTEMPTS, SEQUENCE_VALUES, SEQUENCES, commit, corrupt, record_key, rows_of};
use crate::{
    Sequence, SequenceDescriptor,
    descriptor::record,
    error::{SqlError, SqlResult},
};

/// Values that were drawn from a sequence together.
#[derive(Clone, Copy, Debug)]
pub struct Draw {
    /// The values.
    pub block: Block,
    /// The leader's id of the draw; `None` if a transaction has made it.
    id: Option<DrawId>,
}

/// Returns the key under which a sequence's state is stored. The key is absent until the sequence is first used.
pub fn value_key(sequence: &SequenceDescriptor) -> Bytes {
    super::storage_key(SEQUENCE_VALUES, sequence.value_id)
}

fn request(sequence: &Sequence, count: u64) -> SequenceRequest {
    SequenceRequest { key: value_key(sequence), definition: Some(sequence.definition()), count, give_back: None }
}

/// Reads a sequence's stored descriptor, and returns it unless the caller's descriptor `sequence` is newer. Fails with
/// 42P01 if the sequence was dropped.
async fn newest_descriptor(txn: &Txn, database: u32, sequence: &Sequence) -> SqlResult<Sequence> {
    match txn.get(&record_key(SEQUENCES, database, sequence.id)).await? {
        Some(bytes) => {
            let stored = record::decode_sequence(&bytes)?;
            Ok(if sequence.version > stored.version { Sequence::clone(sequence) } else { stored })
        }
        None if !sequence.published => Ok(Sequence::clone(sequence)),
        None => Err(SqlError::undefined_table(&sequence.name)),
    }
}

/// Returns the stored state of a sequence, in which the leader's reserve counts as used.
pub async fn stored_value(txn: &Txn, sequence: &Sequence) -> SqlResult<Value> {
    let Some(bytes) = txn.get(&value_key(sequence)).await? else { return Ok(sequence.beginning()) };
    Value::decode(&bytes).ok_or_else(|| corrupt("a sequence's value"))
}

/// Returns the state of a sequence as of the last value handed out.
pub async fn current_value(client: &Client, sequence: &Sequence) -> SqlResult<Value> {
    match client.call_sequence(request(sequence, 0)).await? {
        Some(state) => Ok(Value { last: state.last_value, called: state.is_called }),
        None => stored_value(&client.begin().await?, sequence).await,
    }
}

/// Stores the exact state of a sequence before its options change, because its reserve may exceed the new limits.
pub async fn flush(client: &Client, sequence: &Sequence) -> SqlResult<()> {
    let key = value_key(sequence);
    Ok(client.flush_sequences(KeyRange::new(key.clone(), [&key[..], &[0]].concat())).await?)
}

/// Stores the exact state of all sequences, so that a copy from a later snapshot continues them without a gap.
pub fn flush_all(client: &Client) -> BoxFuture<'_, SqlResult<()>> {
    Box::pin(async { Ok(client.flush_sequences(rows_of(SEQUENCE_VALUES)).await?) })
}

/// Draws `count` values, or fewer if the sequence's limit comes first. Fails with 2200H if it has reached its limit.
pub fn draw<'a>(
    client: &'a Client,
    database: u32,
    sequence: &'a Sequence,
    count: u64,
) -> BoxFuture<'a, SqlResult<Draw>> {
    Box::pin(async move {
        match client.call_sequence(request(sequence, count.max(1))).await? {
            Some(state) if state.count == 0 => Err(sequence.limit_error()),
            Some(state) => {
                let block = Block { last: state.last_value, increment: sequence.options.increment, count: state.count };
                Ok(Draw { block, id: state.draw })
            }
            None => Box::pin(draw_in_transaction(client, database, sequence, count)).await,
        }
    })
}

async fn draw_in_transaction(client: &Client, database: u32, sequence: &Sequence, count: u64) -> SqlResult<Draw> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        let sequence = newest_descriptor(&txn, database, sequence).await?;
        let (block, value) = sequence.advance(stored_value(&txn, &sequence).await?, count)?;
        txn.put(value_key(&sequence), value.encode())?;

        match commit(&txn).await {
            Ok(_) => return Ok(Draw { block, id: None }),
            // Retry after an unknown commit outcome too. If that commit succeeded, the sequence just gets a gap.
            Err(e) if e.is_retryable() || matches!(e, kv::Error::CommitUnknown(_)) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(contention_error())
}

/// Gives the last `unused` values of `draw` back; all of them only if a leader has served it. Does nothing if the
/// sequence has advanced or was altered since.
pub async fn give_back(client: &Client, database: u32, sequence: &Sequence, draw: Draw, unused: u64) -> SqlResult<()> {
    if draw.id.is_some() {
        client.call_sequence(SequenceRequest { give_back: draw.id, ..request(sequence, unused) }).await?;
        return Ok(());
    }

    let txn = client.begin().await?;
    let is_same = newest_descriptor(&txn, database, sequence).await?.version == sequence.version;
    if is_same && stored_value(&txn, sequence).await? == draw.block.end() {
        txn.put(value_key(sequence), draw.block.state_without(unused).encode())?;
        commit(&txn).await?;
    }
    Ok(())
}

/// Sets the state of a sequence, for `setval`. The new version ends the leader's reserve.
pub async fn set_value(client: &Client, database: u32, sequence: &Sequence, last: i64, called: bool) -> SqlResult<()> {
    for _ in 0..COUNTER_ATTEMPTS {
        let txn = client.begin().await?;
        let sequence = newest_descriptor(&txn, database, sequence).await?;
        txn.put(value_key(&sequence), Value { last, called }.encode())?;
        match commit(&txn).await {
            Ok(_) => return Ok(()),
            Err(e) if e.is_retryable() => {}
            Err(e) => return Err(e.into()),
        }
    }
    Err(contention_error())
}

fn contention_error() -> SqlError {
    SqlError::serialization("Values of a sequence are being taken by too many nodes at once.")
}
