//! Tests of commit ordering. A commit timestamp must not run ahead of PD. And if a latest-version read has not seen a
//! write, that write must commit after the read.

use proto::wire::{
    self, GetRequest, KvRequest, Mutation, NewestReads, PrewriteRequest, RequestHeader, kv_request::Body,
};

use super::*;
use crate::{CommitOptions, CommitTsFloor};

fn str_to_bytes(s: &str) -> Bytes {
    Bytes::copy_from_slice(s.as_bytes())
}

/// Starts a store with two regions, split at "d".
fn start_store() -> LocalKv {
    LocalKv::start(&[str_to_bytes("d")], None)
}

async fn write(client: &Client, key: &str, value: &str) -> Timestamp {
    let txn = client.begin().await.unwrap();
    txn.put(str_to_bytes(key), str_to_bytes(value)).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap()
}

/// Runs many rounds, because the bug under test only shows with many commits within one tick of PD's clock.
#[tokio::test]
async fn new_txn_sees_all_prior_commits() {
    let local = start_store();
    write(&local.client, "a", "0").await;
    for round in 0..50 {
        let mut waiting = Vec::new();
        for n in 0..9 {
            let txn = local.client.begin_serializable().await.unwrap();
            txn.get(b"a").await.unwrap();
            txn.put(str_to_bytes(&format!("b{n}")), str_to_bytes(&round.to_string())).unwrap();
            waiting.push(txn);
        }

        // Commit like autocommit statements, which do not ask PD for another timestamp.
        let options = CommitOptions { floor: CommitTsFloor::StartTs, ..CommitOptions::default() };
        for txn in &waiting {
            txn.commit(options.clone()).await.unwrap();
        }

        let next = local.client.begin().await.unwrap();
        for n in (0..9).rev() {
            let value = next.get(format!("b{n}").as_bytes()).await.unwrap();
            assert_eq!(value, Some(str_to_bytes(&round.to_string())), "b{n} was acknowledged");
        }
    }
}

async fn call_store(local: &LocalKv, body: Body) -> wire::KvResponse {
    let region = local.store.regions[1].clone();
    let header = RequestHeader { region_id: region.id.0, epoch: Some(region.epoch.into()), ..Default::default() };
    let response = local.service.call(KvRequest { header: Some(header), body: Some(body) }).await.response;
    assert_eq!(response.region_error, None);
    response
}

/// Fetches a timestamp for a 1PC of "e", commits a write of "a", and only then sends the 1PC. Returns the commit
/// timestamp of "a", and the response to the 1PC.
///
/// With `is_key_read`, "e" is read just before the 1PC. With `is_exact`, the 1PC must use exactly its old timestamp.
async fn run_overtaken_1pc(is_key_read: bool, is_exact: bool) -> (Timestamp, wire::PrewriteResponse) {
    let local = start_store();
    // These writes make both leaders sync `max_ts` with PD.
    write(&local.client, "a", "old").await;
    write(&local.client, "e", "old").await;

    let newest_reads: Option<NewestReads> =
        call_store(&local, Body::Get(GetRequest { keys: vec![str_to_bytes("e")], ..Default::default() }))
            .await
            .newest_reads;
    let start_ts = local.client.timestamp().await.unwrap().0;
    let early_ts = local.client.timestamp().await.unwrap().0;
    let other_commit_ts = write(&local.client, "a", "new").await;
    if is_key_read {
        assert_eq!(local.client.get_latest(b"e").await.unwrap(), Some(str_to_bytes("old")));
    }

    let request = PrewriteRequest {
        mutations: vec![Mutation { key: str_to_bytes("e"), value: str_to_bytes("new"), ..Default::default() }],
        primary: str_to_bytes("e"),
        start_ts,
        min_commit_ts: if is_exact { 0 } else { early_ts },
        validated_ts: if is_exact { early_ts } else { 0 },
        try_one_pc: true,
        ttl_ms: 60_000,
        newest_reads,
        ..Default::default()
    };

    match call_store(&local, Body::Prewrite(request)).await.body {
        Some(wire::kv_response::Body::Prewrite(response)) => (other_commit_ts, response),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_write_comes_after_a_read_that_missed_it_and_all_that_had_ended_before() {
    let is_key_read = true;
    let is_exact = false;
    let (ended, response) = run_overtaken_1pc(is_key_read, is_exact).await;
    assert!(response.one_pc_commit_ts > ended.0, "{response:?}, the other one at {ended}");
    // If the 1PC may not move to a later timestamp, it falls back to two-phase commit.
    let is_exact = true;
    let (_, response) = run_overtaken_1pc(is_key_read, is_exact).await;
    assert!(response.one_pc_commit_ts == 0 && response.errors.is_empty() && response.min_commit_ts > 0, "{response:?}");
}

#[tokio::test]
async fn a_write_that_nobody_has_missed_keeps_its_timestamp() {
    let (ended, response) = run_overtaken_1pc(false, true).await;
    assert!(response.one_pc_commit_ts != 0 && response.one_pc_commit_ts < ended.0, "{response:?}");
}

/// A range scan that the row cache answers is repeatable, and respects locks, like one from the engine.
#[tokio::test]
async fn a_span_from_the_row_cache_is_read_at_its_timestamp() {
    let local = start_store();
    write(&local.client, "e", "old").await;
    let writer = local.client.begin().await.unwrap();
    let locker = local.client.timestamp().await.unwrap();

    let rows = async |txn: &crate::Txn| {
        txn.scan_spans(&[KeyRange::new("e", "h")], Default::default()).await.unwrap().remove(0).rows
    };
    rows(&writer).await;
    assert!(local.service.row_cache_bytes() > 0);

    // A read from the row cache must raise `max_ts` too: `writer` started earlier, but must commit above the read.
    let reader = local.client.begin().await.unwrap();
    let before = rows(&reader).await;
    writer.put(str_to_bytes("f"), str_to_bytes("new")).unwrap();
    writer.commit(CommitOptions { floor: CommitTsFloor::StartTs, ..CommitOptions::default() }).await.unwrap();
    assert_eq!((before.len(), rows(&reader).await), (1, before));

    // A lock blocks the read even if its key has no version yet, because the lock's transaction may have committed.
    let mutations = vec![Mutation { key: str_to_bytes("g"), ..Default::default() }];
    let request = PrewriteRequest {
        mutations,
        primary: str_to_bytes("g"),
        start_ts: locker.0,
        ttl_ms: 60_000,
        ..Default::default()
    };
    call_store(&local, Body::Prewrite(request)).await;
    for reverse in [false, true] {
        let spans = vec![(&KeyRange::new("g", "h")).into()];
        let read_ts = reader.start_ts().0;
        let request = wire::ScanSpansRequest { spans, read_ts, reverse, ..Default::default() };
        let answer = call_store(&local, Body::ScanSpans(request)).await.body;
        assert!(matches!(answer, Some(wire::kv_response::Body::ScanSpans(page)) if page.error.is_some()));
    }
}
