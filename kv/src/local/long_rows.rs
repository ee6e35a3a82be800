//! Responses with long rows end at a number of bytes, and the client asks for the rest.

use proto::wire::{self, kv_request::Body, kv_response};

use super::*;
use crate::{OnLocked, RowLock, RowLockMode};

const ROW_BYTES: usize = 1 << 20;
const ROW_COUNT: u8 = 10;
/// The number of rows that fill one response.
const ROWS_PER_RESPONSE: usize = 4;

fn row(number: u8) -> Bytes {
    Bytes::from(vec![number; ROW_BYTES])
}

/// Starts a store with long rows in one region. Returns their keys, each followed by one that has no row.
async fn start_store() -> (LocalKv, Vec<Bytes>) {
    let local = LocalKv::start(&[], None);
    let txn = local.client.begin().await.unwrap();
    let mut keys = Vec::new();
    for number in 0..ROW_COUNT {
        txn.put(Bytes::from(format!("k{number}a")), row(number)).unwrap();
        keys.extend([format!("k{number}a"), format!("k{number}b")].map(Bytes::from));
    }
    txn.commit(Default::default()).await.unwrap();

    // The read resolves the locks that the commit has left.
    let values = local.client.begin().await.unwrap().get_many(&keys).await.unwrap();
    assert!(values == all_values());
    (local, keys)
}

fn all_values() -> Vec<Option<Bytes>> {
    (0..ROW_COUNT).flat_map(|number| [Some(row(number)), None]).collect()
}

async fn call_store(local: &LocalKv, body: Body) -> Option<kv_response::Body> {
    let epoch = Some(Epoch { conf_ver: 1, version: 1 }.into());
    let header = Some(wire::RequestHeader { region_id: 2, epoch, deadline_ms: 5_000, ..Default::default() });
    local.service.call(KvRequest { header, body: Some(body) }).await.response.body
}

fn for_update(on_locked: OnLocked) -> RowLock {
    RowLock { mode: RowLockMode::Update, on_locked, absent: false, label: Bytes::new() }
}

#[tokio::test]
async fn a_response_ends_when_it_is_full() {
    let (local, keys) = start_store().await;
    let ts = local.client.timestamp().await.unwrap().0;
    let answered_key_count = 2 * ROWS_PER_RESPONSE - 1;

    let get = wire::GetRequest { keys: keys.clone(), read_ts: ts, ..Default::default() };
    let Some(kv_response::Body::Get(response)) = call_store(&local, Body::Get(get)).await else { panic!("no get") };
    assert_eq!(response.pairs.len(), ROWS_PER_RESPONSE);
    assert_eq!(response.unread_key_count as usize, keys.len() - answered_key_count);

    let mode = RowLockMode::Update as i32;
    let lock = wire::LockRowsRequest { keys, start_ts: ts, mode, ttl_ms: 60_000, ..Default::default() };
    let Some(kv_response::Body::LockRows(response)) = call_store(&local, Body::LockRows(lock)).await else {
        panic!("no row locks")
    };
    assert_eq!(response.rows.len(), answered_key_count);
}

#[tokio::test]
async fn rows_of_several_responses_are_all_locked() {
    let (local, keys) = start_store().await;
    let owner = local.client.begin().await.unwrap();
    let rows = owner.lock_rows(&keys, &for_update(OnLocked::Wait)).await.unwrap();
    assert!(Vec::from_iter(rows.into_iter().map(|row| row.value)) == all_values());

    // Only the keys without a row are free.
    let other = local.client.begin().await.unwrap();
    let rows = other.lock_rows(&keys, &for_update(OnLocked::Skip)).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.skipped)), [true, false].repeat(ROW_COUNT.into()));
}

#[tokio::test]
async fn skip_locked_takes_only_its_limit_of_long_rows() {
    const LIMIT: usize = 6;
    let (local, keys) = start_store().await;
    let keys = Vec::from_iter(keys.into_iter().step_by(2));
    let skip = for_update(OnLocked::Skip);

    let owner = local.client.begin().await.unwrap();
    let rows = owner.lock_first_free(&keys, LIMIT, &skip).await.unwrap();
    assert_eq!(rows.iter().filter(|row| row.value.is_some()).count(), LIMIT);

    let other = local.client.begin().await.unwrap();
    let rows = other.lock_rows(&keys, &skip).await.unwrap();
    assert_eq!(rows.iter().filter(|row| row.skipped).count(), LIMIT);
}
