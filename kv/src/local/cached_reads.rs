//! Tests of the reads that the row cache answers without a request. The simulator covers followers and faults.

use super::*;
use crate::{CommitOptions, SpanOptions, Txn};

const A: Bytes = Bytes::from_static(b"a");
const B: Bytes = Bytes::from_static(b"b");
const C: Bytes = Bytes::from_static(b"c");

/// Gives the store a safe point for an hour. Without a valid one, every read needs a request.
fn grant_safe_point(local: &LocalKv, safe_point: Timestamp) {
    let grant = SafePointGrant { refuse_below: safe_point.0, collect_below: 0, lease_ms: 3_600_000 };
    local.service.safe_point_granted(local.clock.now(), &grant);
}

/// Starts a store whose row cache holds `A` and `B`, each with itself as its value.
async fn start_cached_store() -> LocalKv {
    let local = LocalKv::start(&[], None);
    grant_safe_point(&local, Timestamp::ZERO);
    let txn = local.client.begin().await.unwrap();
    txn.put(A, A).unwrap();
    txn.put(B, B).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    local.client.begin().await.unwrap().get(&A).await.unwrap();
    local
}

fn scanned_keys(txn: &Txn) -> Option<Vec<Bytes>> {
    let page = txn.scan_cached(&KeyRange::new(A, Bytes::from("z")), SpanOptions { limit: 10, reverse: false })?;
    Some(page.rows.into_pairs().map(|(key, _)| key).collect())
}

/// Cached gets and scans include the transaction's buffered writes. A statement's view taken before them does not.
#[tokio::test]
async fn a_cached_read_sees_the_own_writes_of_earlier_statements() {
    let local = start_cached_store().await;
    let txn = local.client.begin().await.unwrap();
    let earlier = txn.as_statement();
    txn.delete(A).unwrap();
    txn.put(C, C).unwrap();
    assert_eq!(txn.get_cached(&[C, A, B]), Some(vec![Some(C), None, Some(B)]));
    assert_eq!(scanned_keys(&txn), Some(vec![B, C]));
    assert_eq!(earlier.get_cached(&[C, A]), Some(vec![None, Some(A)]));
    assert_eq!(scanned_keys(&earlier), Some(vec![A, B]));
}

/// The cache declines (`None`) reads at the special timestamps, at a fresh snapshot, and below the GC safe point.
#[tokio::test]
async fn special_and_collected_timestamps_need_a_request() {
    let local = start_cached_store().await;
    let txn = local.client.begin().await.unwrap();
    assert_eq!(txn.get_cached(&[C]), Some(vec![None]));
    for ts in [Timestamp::ZERO, Timestamp::MAX] {
        assert_eq!(local.client.begin_at(ts).get_cached(&[C]), None);
    }
    assert_eq!(txn.at_fresh_snapshot().get_cached(&[C]), None);
    grant_safe_point(&local, txn.start_ts().next());
    assert_eq!((txn.get_cached(&[C]), scanned_keys(&txn)), (None, None));
}
