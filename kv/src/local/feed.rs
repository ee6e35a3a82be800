//! Tests of the change feed on one store. The simulator tests it on a cluster, and under faults.

use proto::wire::{CheckTxnRequest, CommitRequest, PrewriteRequest, kv_request::Body, kv_response};

use super::*;
use crate::{CacheLimits, Change, CommitOptions, Error, FeedLimits, FeedOptions, SortedRunBuilder, Txn};

const TINY_LIMITS: FeedLimits = FeedLimits { memory_bytes: 0, listed_locks: 0, page_bytes: 1, page_records: 1 };

/// Starts a store with the regions `..h`, `h..p` and `p..`. Its client spills whenever it is asked to make room.
fn start_store(feed: FeedLimits) -> LocalKv {
    let config = ClientConfig { spill_bytes: 0, ..ClientConfig::default() };
    let local = LocalKv::start_with(&["h".into(), "p".into()], None, config);
    LocalKv { service: local.service.with_caches(CacheLimits { feed, ..CacheLimits::default() }), ..local }
}

/// Begins a transaction with `writes`. An empty value is a delete.
async fn begin(local: &LocalKv, writes: &[(&'static str, &'static str)]) -> Txn {
    let txn = local.client.begin().await.unwrap();
    for &(key, value) in writes {
        let written = if value.is_empty() { txn.delete(key) } else { txn.put(key, value) };
        written.unwrap();
    }
    txn
}

async fn commit(local: &LocalKv, writes: &[(&'static str, &'static str)]) -> Timestamp {
    begin(local, writes).await.commit(CommitOptions::default()).await.unwrap()
}

async fn now(local: &LocalKv) -> Timestamp {
    local.client.timestamp().await.unwrap()
}

fn all_keys_feed_options(since: Timestamp, until: Timestamp) -> FeedOptions {
    FeedOptions { ranges: vec![KeyRange::default()], since, until, old_values: true }
}

/// Returns the changes of one step in commit order, each as `key:old>new`.
async fn read_feed_changes(local: &LocalKv, options: FeedOptions) -> Result<String, Error> {
    let mut scan = local.client.changes(options);
    let mut changes = Vec::new();
    while let Some(page) = scan.next_page().await? {
        changes.extend(page);
    }
    changes.sort_by_key(|change| (change.commit_ts, change.start_ts, change.key.clone()));
    let text = |bytes: Option<&Bytes>| String::from_utf8_lossy(bytes.map_or(&[][..], |bytes| &bytes[..])).into_owned();
    let show = |c: &Change| format!("{}:{}>{}", text(Some(&c.key)), text(c.old_value.as_ref()), text(c.value.as_ref()));
    Ok(Vec::from_iter(changes.iter().map(show)).join(" "))
}

async fn changes_since(local: &LocalKv, since: Timestamp) -> String {
    read_feed_changes(local, all_keys_feed_options(since, now(local).await)).await.unwrap()
}

async fn call_store(local: &LocalKv, key: &[u8], body: Body) -> kv_response::Body {
    let (_, reply) = local.client.call(key, local.client.new_operation_deadline(), || body.clone()).await.unwrap();
    reply.response.body.unwrap()
}

/// The feed returns the same changes whether or not it was read before, and with an index too small to list anything. A
/// commit that only locks a key is no change of it.
#[tokio::test]
async fn the_index_and_the_catch_up_scan_give_the_same_changes() {
    for (limits, is_followed) in [(FeedLimits::default(), true), (FeedLimits::default(), false), (TINY_LIMITS, true)] {
        let local = start_store(limits);
        let first = commit(&local, &[("a", "0"), ("k", "0")]).await;
        if is_followed {
            assert_eq!(changes_since(&local, Timestamp::ZERO).await, "a:>0 k:>0");
        }

        let start = now(&local).await.max(first);
        commit(&local, &[("a", "1"), ("b", "1")]).await;
        let locker = begin(&local, &[("x", "")]).await;
        locker.lock("a").unwrap();
        locker.commit(CommitOptions::default()).await.unwrap();
        let middle = commit(&local, &[("a", "2"), ("k", "")]).await;
        commit(&local, &[("a", "3"), ("k", "3")]).await;

        assert_eq!(changes_since(&local, start).await, "a:0>1 b:>1 x:> a:1>2 k:0> a:2>3 k:>3");
        assert_eq!(changes_since(&local, middle).await, "a:2>3 k:>3");

        let ranges = vec![KeyRange::new("j", "l"), KeyRange::new("a", "b")];
        let some = FeedOptions { ranges, since: start, until: middle, old_values: false };
        assert_eq!(read_feed_changes(&local, some).await.unwrap(), "a:>1 a:>2 k:>");
    }
}

/// The feed does not wait for open transactions that have spilled their writes (`make_room`). It pushes their commit
/// above its interval, and later returns all changes of the committed one and none of the other.
#[tokio::test]
async fn a_large_transaction_is_pushed_and_comes_whole() {
    for limits in [FeedLimits::default(), TINY_LIMITS] {
        let local = start_store(limits);
        let start = now(&local).await;
        let large = begin(&local, &[("a", "1"), ("c", "1"), ("k", "1"), ("x", "1")]).await;
        large.make_room().await.unwrap();
        let undone = begin(&local, &[("d", "9"), ("y", "9")]).await;
        undone.make_room().await.unwrap();
        commit(&local, &[("b", "2")]).await;
        let resolved = now(&local).await;
        assert_eq!(read_feed_changes(&local, all_keys_feed_options(start, resolved)).await.unwrap(), "b:>2");
        assert_eq!(changes_since(&local, resolved).await, "");
        large.put("z", "1").unwrap();
        assert!(large.commit(CommitOptions::default()).await.unwrap() > resolved);
        undone.rollback();
        assert_eq!(changes_since(&local, resolved).await, "a:>1 c:>1 k:>1 x:>1 z:>1");
    }
}

/// A feed read waits for two prewritten keys. Once the primary is committed, it commits the other and returns both.
#[tokio::test]
async fn a_step_waits_for_a_lock_and_finishes_its_commit() {
    let local = start_store(FeedLimits::default());
    let start_ts = now(&local).await;
    assert_eq!(changes_since(&local, start_ts).await, "");

    for key in ["a", "k"] {
        let mutations = vec![proto::wire::Mutation { key: key.into(), value: "1".into(), ..Default::default() }];
        let primary = "a".into();
        let start_ts = start_ts.0;
        let prewrite = PrewriteRequest { mutations, primary, start_ts, ttl_ms: 60_000, ..Default::default() };
        call_store(&local, key.as_bytes(), Body::Prewrite(prewrite)).await;
    }

    let commit_ts = now(&local).await.0;
    let mut changes = changes_since(&local, start_ts).boxed();
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut changes).await.is_err());

    let primary = CommitRequest {
        keys: vec!["a".into()],
        start_ts: start_ts.0,
        commit_ts,
        primary: "a".into(),
        is_decided: false,
    };
    call_store(&local, b"a", Body::Commit(primary)).await;
    assert_eq!(changes.await, "a:>1 k:>1");
}

/// A reader may push a large transaction's commit above its snapshot (`pass_ts`). After a commit attempt has failed for
/// that reason, the next push is refused, so that readers cannot starve the commit.
#[tokio::test]
async fn a_commit_that_was_pushed_once_is_not_pushed_again() {
    let local = start_store(FeedLimits::default());
    let large = begin(&local, &[("a", "1")]).await;
    large.make_room().await.unwrap();
    let start_ts = large.start_ts().0;
    let commit_ts = now(&local).await.0;
    for is_passed in [true, false] {
        let now = now(&local).await.0;
        let push =
            CheckTxnRequest { primary: "a".into(), start_ts, current_ts: now, pass_ts: now, ..Default::default() };
        let answer = call_store(&local, b"a", Body::CheckTxn(push)).await;
        assert!(matches!(answer, kv_response::Body::CheckTxn(check) if check.passed == is_passed));
        let commit =
            CommitRequest { keys: vec!["a".into()], start_ts, commit_ts, primary: "a".into(), is_decided: false };
        let answer = call_store(&local, b"a", Body::Commit(commit)).await;
        assert!(matches!(answer, kv_response::Body::Commit(commit) if commit.error.is_some()));
    }
}

/// Rows loaded without a transaction are not in the feed, but appear as the old value of a later write.
#[tokio::test]
async fn a_bulk_load_is_an_old_value_but_no_change() {
    let local = start_store(FeedLimits::default());
    let start = now(&local).await;
    let mut rows = SortedRunBuilder::default();
    rows.push(b"a", b"0");
    rows.push(b"b", b"0");
    let rejects_duplicates = false;
    local.client.load_in_background(rows, rejects_duplicates).await.unwrap();
    commit(&local, &[("a", "1")]).await;
    assert_eq!(changes_since(&local, start).await, "a:0>1");
}

/// A feed read is refused if it starts below the GC safe point, or ends in the future.
#[tokio::test]
async fn a_step_stays_between_the_safe_point_and_the_present() {
    let local = start_store(FeedLimits::default());
    let old = now(&local).await;
    let safe_point = now(&local).await;
    local.pd.set_safe_point(safe_point);
    let until = now(&local).await;
    assert_eq!(
        read_feed_changes(&local, all_keys_feed_options(old, until)).await,
        Err(Error::SnapshotTooOld { ts: old, safe_point })
    );
    assert_eq!(read_feed_changes(&local, all_keys_feed_options(safe_point, until)).await, Ok(String::new()));
    let future = Timestamp::new(until.physical_ms() + 60_000, 0);
    assert!(matches!(
        read_feed_changes(&local, all_keys_feed_options(until, future)).await,
        Err(Error::BadTimestamp(_))
    ));
}
