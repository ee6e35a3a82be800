//! Sequences get their old definitions, but their values never go back.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Sequence, SequenceDescriptor,
    descriptor::record,
    error::SqlResult,
    store::{self, sequence},
};
use gateway::Gateway;
use kv::{Txn, sequence::Value};
use proto::Timestamp;

/// A sequence as the flashback leaves it.
pub(super) struct KeptSequence {
    pub descriptor: Sequence,
    /// The value to store under a new value id, unless today's goes on.
    pub value: Option<Value>,
}

/// Returns how far a `value` has come in the direction of `sequence`.
fn progress(sequence: &SequenceDescriptor, value: Value) -> (i128, bool) {
    (i128::from(value.last) * i128::from(sequence.options.increment.signum()), value.called)
}

/// Returns `then` with `value` under a new value id.
pub(super) async fn with_value(gateway: &Gateway, then: &Sequence, value: Value) -> SqlResult<KeptSequence> {
    let descriptor =
        SequenceDescriptor { value_id: gateway.new_storage_ids(1).await?, ..SequenceDescriptor::clone(then) };
    let last = value.last.clamp(then.options.min, then.options.max);
    let value = Value { last, called: value.called || last != value.last };
    Ok(KeptSequence { descriptor: Arc::new(descriptor), value: Some(value) })
}

/// Returns the sequence `then`, which `past` reads, with the furthest of its values: that of its time, today's, and
/// the one that it had when it or its table's rows were `last_seen`.
pub(super) async fn keep(
    gateway: &Gateway,
    (past, present): (&Txn, &Txn),
    (then, today): (&Sequence, &CatalogSnapshot),
    last_seen: Option<Timestamp>,
) -> SqlResult<KeptSequence> {
    let mut old_value = sequence::stored_value(past, then).await?;
    if let Some(last) = last_seen.map(|seen_ts| gateway.client().begin_at(seen_ts))
        && let Some(stored) = last.get(&store::record_key(store::SEQUENCES, today.database_id(), then.id)).await?
    {
        let last_value = sequence::stored_value(&last, &record::decode_sequence(&stored)?).await?;
        old_value = std::cmp::max_by_key(old_value, last_value, |value| progress(then, *value));
    }
    if let Some(now) = today.sequence(then.id) {
        let value = sequence::stored_value(present, now).await?;
        if !then.options.cycle && progress(then, old_value) > progress(then, value) {
            return with_value(gateway, then, old_value).await;
        }
        // Sessions may have cached numbers that the old rows use. A new value id ends their caches.
        if now.options.cache > 1 {
            return with_value(gateway, then, value).await;
        }
        if now.options != then.options {
            sequence::flush(gateway.client(), now).await?;
        }
        let descriptor =
            SequenceDescriptor { value_id: now.value_id, first: now.first, ..SequenceDescriptor::clone(then) };
        return Ok(KeptSequence { descriptor: Arc::new(descriptor), value: None });
    }

    with_value(gateway, then, old_value).await
}
