//! Tests of sequences that a leader hands out from memory.

use proto::wire::{SequenceDefinition, SequenceRequest, SequenceState};

use super::*;
use crate::{CommitOptions, sequence::Value};

const KEY: Bytes = Bytes::from_static(b"s");
const SERIAL_DEFINITION: SequenceDefinition =
    SequenceDefinition { first: 1, increment: 1, min: 1, max: i64::MAX, cycle: false };

fn sequence_request(definition: SequenceDefinition, count: u64) -> SequenceRequest {
    SequenceRequest { key: KEY, definition: Some(definition), count, give_back: None }
}

async fn draw_values(local: &LocalKv, definition: SequenceDefinition, count: u64) -> SequenceState {
    local.client.call_sequence(sequence_request(definition, count)).await.unwrap().unwrap()
}

async fn stored_last_value(local: &LocalKv) -> i64 {
    Value::decode(&local.client.get_latest(&KEY).await.unwrap().unwrap()).unwrap().last
}

/// After each draw, a background write keeps the stored state at least half a reserve (16 values) ahead.
#[tokio::test]
async fn the_reserve_is_refilled_ahead_of_need() {
    let local = LocalKv::start(&[], None);
    for value in 1..=100 {
        assert_eq!(draw_values(&local, SERIAL_DEFINITION, 1).await.last_value, value);
        let refill = async {
            while stored_last_value(&local).await < value + 16 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), refill).await.expect("no further draw is needed");
    }
}

/// Draws 1 + 2 + … + 100 = 5050 values while every third write is refused. A flush stores exactly the last value, and
/// so does each draw while the flush's guard is held.
#[tokio::test]
async fn concurrent_draws_refused_writes_and_flushes_leave_no_gap() {
    let local = LocalKv::start(&[], None);
    local.refuse_one_of(3);
    futures::future::join_all((1..=100).map(|count| draw_values(&local, SERIAL_DEFINITION, count))).await;
    local.refuse_one_of(0);
    let guard = local.service.flush_sequences(&KeyRange::default()).await;
    assert_eq!(stored_last_value(&local).await, 5050);
    assert_eq!(
        (draw_values(&local, SERIAL_DEFINITION, 1).await.last_value, stored_last_value(&local).await),
        (5051, 5051)
    );
    drop(guard);
    draw_values(&local, SERIAL_DEFINITION, 1).await;
    local.client.flush_sequences(KeyRange::default()).await.unwrap();
    assert_eq!(stored_last_value(&local).await, 5052);
}

/// The values reserved in memory are given up when the increment changes, or a transaction writes the sequence's key.
#[tokio::test]
async fn a_reserve_ends_with_its_version_and_its_definition() {
    let local = LocalKv::start(&[], None);
    draw_values(&local, SERIAL_DEFINITION, 1).await;
    let by_hundred = SequenceDefinition { increment: 100, ..SERIAL_DEFINITION };
    assert_eq!(draw_values(&local, by_hundred, 1).await.last_value, 101);
    assert!(stored_last_value(&local).await >= 101);
    let txn = local.client.begin().await.unwrap();
    txn.put(KEY, Value { last: 7, called: true }.encode()).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(draw_values(&local, by_hundred, 1).await.last_value, 107);
}

/// Gives back 4 of 10 drawn values, which the next draw reuses. Repeating that request has no effect.
#[tokio::test]
async fn only_the_last_draw_is_given_back_and_only_once() {
    let local = LocalKv::start(&[], None);
    let give_back = SequenceRequest {
        give_back: draw_values(&local, SERIAL_DEFINITION, 10).await.draw,
        ..sequence_request(SERIAL_DEFINITION, 4)
    };
    for last_value in [10, 14] {
        local.client.call_sequence(give_back.clone()).await.unwrap();
        assert_eq!(draw_values(&local, SERIAL_DEFINITION, 4).await.last_value, last_value);
    }
}
