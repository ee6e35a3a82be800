//! Tests of the reads that the row cache answers without a request. The simulator covers followers and faults.

use super::*;
use crate::{CommitOptions, Shortcut, ShortcutSet, SpanOptions, Txn};

const KEY_A: Bytes = Bytes::from_static(b"a");
const KEY_B: Bytes = Bytes::from_static(b"b");
const KEY_C: Bytes = Bytes::from_static(b"c");

/// Gives the store a safe point for an hour. Without a valid one, every read needs a request.
fn grant_safe_point_lease(local: &LocalKv, safe_point: Timestamp) {
    let grant = SafePointGrant { refuse_below: safe_point.0, collect_below: 0, lease_ms: 3_600_000 };
    local.service.safe_point_granted(local.clock.now(), &grant);
}

/// Starts a store whose row cache holds `KEY_A` and `KEY_B`, each with itself as its value.
async fn start_cached_store() -> LocalKv {
    let local = LocalKv::start(&[], None);
    grant_safe_point_lease(&local, Timestamp::ZERO);
    let txn = local.client.begin().await.unwrap();
    txn.put(KEY_A, KEY_A).unwrap();
    txn.put(KEY_B, KEY_B).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    local.client.begin().await.unwrap().get(&KEY_A).await.unwrap();
    local
}

fn scanned_keys(txn: &Txn) -> Option<Vec<Bytes>> {
    let page = txn.scan_cached(&KeyRange::new(KEY_A, Bytes::from("z")), SpanOptions { limit: 10, reverse: false })?;
    Some(page.rows.into_pairs().map(|(key, _)| key).collect())
}

/// Cached gets and scans include the transaction's buffered writes. A statement's view taken before them does not.
#[tokio::test]
async fn a_cached_read_sees_the_own_writes_of_earlier_statements() {
    let local = start_cached_store().await;
    let txn = local.client.begin().await.unwrap();
    let earlier = txn.as_statement();
    txn.delete(KEY_A).unwrap();
    txn.put(KEY_C, KEY_C).unwrap();
    assert_eq!(txn.get_cached(&[KEY_C, KEY_A, KEY_B]), Some(vec![Some(KEY_C), None, Some(KEY_B)]));
    assert_eq!(scanned_keys(&txn), Some(vec![KEY_B, KEY_C]));
    assert_eq!(earlier.get_cached(&[KEY_C, KEY_A]), Some(vec![None, Some(KEY_A)]));
    assert_eq!(scanned_keys(&earlier), Some(vec![KEY_A, KEY_B]));
}

/// The cache declines (`None`) reads at the special timestamps, at a fresh snapshot, and below the GC safe point.
#[tokio::test]
async fn special_and_collected_timestamps_need_a_request() {
    let local = start_cached_store().await;
    let txn = local.client.begin().await.unwrap();
    assert_eq!(txn.get_cached(&[KEY_C]), Some(vec![None]));
    for ts in [Timestamp::ZERO, Timestamp::MAX] {
        assert_eq!(local.client.begin_at(ts).get_cached(&[KEY_C]), None);
    }
    assert_eq!(txn.at_fresh_snapshot().get_cached(&[KEY_C]), None);
    grant_safe_point_lease(&local, txn.start_ts().next());
    assert_eq!((txn.get_cached(&[KEY_C]), scanned_keys(&txn)), (None, None));
}

#[tokio::test]
async fn a_pause_of_the_machine_ends_the_lease_on_the_safe_point() {
    let local = start_cached_store().await;
    let reader = local.client.begin().await.unwrap();
    local.pd.set_safe_point(local.client.timestamp().await.unwrap());
    assert_eq!(reader.get(&KEY_A).await, Ok(Some(KEY_A)), "the store trusts its lease");

    local.pd.clock.note_pause();
    let outcome = reader.get(&KEY_B).await;
    assert!(matches!(outcome, Err(crate::Error::SnapshotTooOld { .. })), "{outcome:?}");
}

#[tokio::test]
async fn a_row_cache_that_is_switched_off_answers_nothing_and_starts_afresh() {
    let local = start_cached_store().await;
    local.client.shortcuts().set_disabled(ShortcutSet::from_iter([Shortcut::RowCache]));
    let txn = local.client.begin().await.unwrap();
    assert_eq!((txn.get_cached(&[KEY_A]), scanned_keys(&txn)), (None, None));

    txn.put(KEY_A, KEY_C).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    let txn = local.client.begin().await.unwrap();
    assert_eq!((txn.get(&KEY_A).await, local.service.row_cache_bytes()), (Ok(Some(KEY_C)), 0));

    local.client.shortcuts().set_disabled(ShortcutSet::default());
    txn.get(&KEY_B).await.unwrap();
    assert_eq!(txn.get_cached(&[KEY_A]), Some(vec![Some(KEY_C)]));
}
