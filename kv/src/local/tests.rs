//! End-to-end tests of the guarantees of transactions, over the local store.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::{CommitBound, CommitOptions, CommitTsFloor, Error, ScanOptions, Txn};

fn b(s: &str) -> Bytes {
    Bytes::copy_from_slice(s.as_bytes())
}

/// Starts a store with three regions, split at "d" and "m".
fn local() -> LocalKv {
    LocalKv::start(&[b("d"), b("m")], None)
}

async fn write(client: &Client, pairs: &[(&str, &str)]) -> Timestamp {
    let txn = client.begin().await.unwrap();
    for (key, value) in pairs {
        txn.put(b(key), b(value)).unwrap();
    }
    txn.commit(CommitOptions::default()).await.unwrap()
}

async fn read(txn: &Txn, key: &str) -> Option<String> {
    txn.get(key.as_bytes()).await.unwrap().map(|v| String::from_utf8(v.to_vec()).unwrap())
}

async fn scan(txn: &Txn, options: ScanOptions) -> String {
    let mut scan = txn.scan(options);
    let mut rows = Vec::new();
    while let Some(page) = scan.next_page().await.unwrap() {
        for (key, value) in page.rows {
            rows.push(format!("{}={}", String::from_utf8_lossy(&key), String::from_utf8_lossy(&value)));
        }
    }
    rows.join(" ")
}

/// Commits to one region and to three are invisible to an earlier snapshot, and wholly visible to later reads.
#[tokio::test]
async fn one_region_commits_in_one_round_and_several_are_atomic() {
    let local = local();
    let before = local.client.begin().await.unwrap();
    write(&local.client, &[("b1", "x"), ("b2", "y")]).await;
    write(&local.client, &[("a", "1"), ("e", "2"), ("z", "3")]).await;
    let after = local.client.begin().await.unwrap();
    assert_eq!((read(&before, "a").await, read(&before, "z").await), (None, None));
    for (key, value) in [("b1", "x"), ("b2", "y"), ("a", "1"), ("e", "2"), ("z", "3")] {
        assert_eq!(read(&after, key).await.as_deref(), Some(value));
        assert_eq!(local.client.get_latest(key.as_bytes()).await.unwrap(), Some(b(value)));
    }
    let many = after.get_many(&[b("z"), b("none"), b("a"), b("z")]).await.unwrap();
    assert_eq!(many, [Some(b("3")), None, Some(b("1")), Some(b("3"))]);
}

/// Scans over three regions merge in the transaction's own writes, with any page size, direction and limit.
#[tokio::test]
async fn scans_cross_regions_in_pages_and_see_own_writes() {
    let local = local();
    let keys: Vec<String> = ["a", "b", "d", "e", "m", "n"].iter().map(|k| k.to_string()).collect();
    let pairs: Vec<(&str, &str)> = keys.iter().map(|k| (k.as_str(), "1")).collect();
    write(&local.client, &pairs).await;

    let txn = local.client.begin().await.unwrap();
    txn.delete(b("b")).unwrap();
    txn.put(b("c"), b("own")).unwrap();
    txn.put(b("z"), b("own")).unwrap();

    let all = KeyRange::default();
    let plain = ScanOptions { range: all.clone(), ..ScanOptions::default() };
    assert_eq!(scan(&txn, plain.clone()).await, "a=1 c=own d=1 e=1 m=1 n=1 z=own");
    let tiny = ScanOptions { page_bytes: 1, ..plain.clone() };
    assert_eq!(scan(&txn, tiny.clone()).await, "a=1 c=own d=1 e=1 m=1 n=1 z=own");
    let back = ScanOptions { reverse: true, ..tiny };
    assert_eq!(scan(&txn, back.clone()).await, "z=own n=1 m=1 e=1 d=1 c=own a=1");
    assert_eq!(scan(&txn, ScanOptions { limit: 3, ..back }).await, "z=own n=1 m=1");
    assert_eq!(scan(&txn, ScanOptions { limit: 2, ..plain.clone() }).await, "a=1 c=own");
    let some = ScanOptions { range: KeyRange::new("b", "e"), keys_only: true, ..plain };
    assert_eq!(scan(&txn, some).await, "c= d=");

    assert!(txn.has_writes_in(&KeyRange::new("c", "d")) && !txn.has_writes_in(&KeyRange::new("d", "e")));
    assert!(txn.may_have_written(&KeyRange::new("c", "d")) && !txn.may_have_written(&KeyRange::new("d", "e")));
}

/// `changed_since` lists the keys written or deleted between two snapshots, but not those only locked. `counting`
/// counts just the requests made through it, and their regions.
#[tokio::test]
async fn changed_keys_are_found_with_deletions_and_round_trips_are_counted() {
    let local = local();
    write(&local.client, &[("a", "1"), ("b", "1"), ("c", "1"), ("n", "1")]).await;

    let earlier = local.client.begin().await.unwrap();
    let txn = local.client.begin().await.unwrap();
    txn.delete(b("b")).unwrap();
    txn.lock(b("c")).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    write(&local.client, &[("n", "2"), ("z", "1")]).await;

    let now = local.client.begin().await.unwrap();
    let trips = crate::RoundTrips::default();
    write(&local.client, &[("a", "too late")]).await;
    let mut scan = now.changed_since(&earlier, KeyRange::default()).await.unwrap();
    let mut keys = Vec::new();
    while let Some(page) = scan.next_page().await.unwrap() {
        keys.extend(page.rows.into_iter().map(|(key, _)| key));
    }
    assert_eq!(keys, [b("b"), b("n"), b("z")]);

    for key in ["a", "b", "z"] {
        read(&now.counting(&trips), key).await;
    }
    read(&now, "c").await;
    assert_eq!((trips.requests(), trips.regions()), (3, 2));
}

/// Under snapshot isolation, the second writer of a key fails, but writers of different keys both commit.
#[tokio::test]
async fn lost_update_is_refused_and_write_skew_is_allowed() {
    let local = local();
    write(&local.client, &[("a", "1"), ("e", "1")]).await;

    let one = local.client.begin().await.unwrap();
    let two = local.client.begin().await.unwrap();
    assert_eq!((read(&one, "a").await, read(&two, "a").await), (Some("1".into()), Some("1".into())));
    one.put(b("a"), b("one")).unwrap();
    two.put(b("a"), b("two")).unwrap();
    one.commit(CommitOptions::default()).await.unwrap();
    let lost = two.commit(CommitOptions::default()).await;
    assert_eq!(lost, Err(Error::Conflict { key: b("a") }));
    assert!(lost.unwrap_err().is_retryable());

    // Write skew: each transaction writes the key that the other has read. Snapshot isolation lets both commit.
    let one = local.client.begin().await.unwrap();
    let two = local.client.begin().await.unwrap();
    assert_eq!((read(&one, "e").await, read(&two, "a").await), (Some("1".into()), Some("one".into())));
    one.put(b("a"), b("0")).unwrap();
    two.put(b("e"), b("0")).unwrap();
    one.commit(CommitOptions::default()).await.unwrap();
    two.commit(CommitOptions::default()).await.unwrap();
}

/// A duplicate insert fails its whole commit. A committed lock conflicts like a write, but keeps the value.
#[tokio::test]
async fn inserts_are_checked_and_locks_conflict() {
    let local = local();
    write(&local.client, &[("a", "1")]).await;
    let insert = local.client.begin().await.unwrap();
    insert.insert(b("a"), b("2")).unwrap();
    insert.insert(b("e"), b("2")).unwrap();
    assert_eq!(insert.commit(CommitOptions::default()).await, Err(Error::AlreadyExists { key: b("a") }));
    let again = local.client.begin().await.unwrap();
    assert_eq!(read(&again, "e").await, None);

    let locker = local.client.begin().await.unwrap();
    let writer = local.client.begin().await.unwrap();
    locker.lock(b("a")).unwrap();
    writer.put(b("a"), b("3")).unwrap();
    locker.commit(CommitOptions::default()).await.unwrap();
    assert!(matches!(writer.commit(CommitOptions::default()).await, Err(Error::Conflict { .. })));
    assert_eq!(local.client.get_latest(b"a").await.unwrap(), Some(b("1")));
}

/// A commit, in one region or two, fails and writes nothing if its timestamp would reach `max_commit_ts` (the fence).
#[tokio::test]
async fn a_commit_stays_below_its_fence() {
    let local = local();
    for keys in [&["a"][..], &["a", "e"]] {
        let txn = local.client.begin().await.unwrap();
        keys.iter().for_each(|key| txn.put(b(key), b("1")).unwrap());
        let fence = txn.start_ts().next();
        let options =
            CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: Some(CommitBound::new(move || fence)) };
        assert_eq!(txn.commit(options).await, Err(Error::Fenced));
        assert_eq!(local.client.get_latest(b"a").await.unwrap(), None);
    }
}

/// The limit on the commit timestamp is too low at first and then rises, as after a lease renewal. The commit succeeds.
#[tokio::test]
async fn a_commit_goes_on_when_its_lease_was_renewed_meanwhile() {
    let local = local();
    let txn = local.client.begin().await.unwrap();
    // The keys span two regions and are too many for an async commit, so the timestamp is taken after the prewrites.
    txn.put(b("z"), b("1")).unwrap();
    (0..1000).for_each(|n| txn.put(b(&format!("k{n}")), b("1")).unwrap());
    let was_called = AtomicBool::new(false);
    let first = Timestamp(txn.start_ts().0 + 2);
    let bound = move || if was_called.swap(true, Ordering::SeqCst) { Timestamp(u64::MAX) } else { first };
    let options = CommitOptions { floor: CommitTsFloor::StartTs, max_commit_ts: Some(CommitBound::new(bound)) };
    assert!(txn.commit(options).await.unwrap() > first);
    assert_eq!(local.client.get_latest(b"k999").await.unwrap(), Some(b("1")));
}

/// Prewrites two keys and never commits. A reader waits out the locks' time to live, then rolls them back.
#[tokio::test]
async fn locks_of_a_dead_coordinator_are_resolved_after_their_ttl() {
    use proto::wire::{Mutation, PrewriteRequest, RequestHeader, kv_request::Body, kv_response};
    const TTL_MS: u64 = 50;
    let local = local();
    write(&local.client, &[("a", "old")]).await;
    write(&local.client, &[("e", "old")]).await;

    let start_ts = local.client.timestamp().await.unwrap().0;
    for (region, key) in [(2, "a"), (3, "e")] {
        let mutations = vec![Mutation { key: b(key), value: b("new"), ..Mutation::default() }];
        let prewrite = PrewriteRequest { mutations, primary: b("a"), start_ts, ttl_ms: TTL_MS, ..Default::default() };
        let epoch = Some(Epoch { conf_ver: 1, version: 1 }.into());
        let header = Some(RequestHeader { region_id: region, epoch, ..Default::default() });
        let reply = local.service.call(KvRequest { header, body: Some(Body::Prewrite(prewrite)) }).await;
        assert!(matches!(&reply.response.body, Some(kv_response::Body::Prewrite(r)) if r.errors.is_empty()));
    }

    let txn = local.client.begin().await.unwrap();
    assert_eq!(read(&txn, "e").await.as_deref(), Some("old"));
    let now = local.client.timestamp().await.unwrap().physical_ms();
    assert!(now >= Timestamp(start_ts).physical_ms() + TTL_MS, "rolled back before its time");
    assert_eq!(read(&txn, "a").await.as_deref(), Some("old"));
    write(&local.client, &[("a", "newer"), ("e", "newer")]).await;
}

/// Prewrites 3000 keys, and rolls back only the primary by checking it at the end of time. A scan must get past the
/// remaining locks.
#[tokio::test]
async fn a_scan_over_many_locks_of_one_dead_transaction_does_not_resolve_them_one_by_one() {
    use proto::wire::{CheckTxnRequest, Mutation, PrewriteRequest, RequestHeader, kv_request::Body};
    let local = local();
    let key = |n: u32| b(&format!("a{n:05}"));
    let start_ts = local.client.timestamp().await.unwrap().0;
    let mutations = (0..3000).map(|n| Mutation { key: key(n), value: b("new"), ..Mutation::default() }).collect();
    let prewrite = PrewriteRequest { mutations, primary: key(0), start_ts, ..Default::default() };
    let current_ts = Timestamp::MAX.0;
    let check = CheckTxnRequest { primary: key(0), start_ts, current_ts, ..Default::default() };
    for body in [Body::Prewrite(prewrite), Body::CheckTxn(check)] {
        let epoch = Some(Epoch { conf_ver: 1, version: 1 }.into());
        let header = Some(RequestHeader { region_id: 2, epoch, ..Default::default() });
        let reply = local.service.call(KvRequest { header, body: Some(body) }).await;
        assert_eq!(reply.response.region_error, None);
    }
    let txn = local.client.begin().await.unwrap();
    assert_eq!(scan(&txn, ScanOptions::default()).await, "");
}

#[tokio::test]
async fn a_timestamp_from_the_future_is_refused() {
    let local = local();
    let future = Timestamp::new(local.clock.wall_ms() + 3_600_000, 0);
    let txn = local.client.begin_at(future);
    assert!(matches!(txn.get(b"a").await, Err(Error::BadTimestamp(_))));
    assert!(matches!(txn.put(b("a"), b("1")), Err(Error::BadTimestamp(_))));
}

/// Deleting a range across three regions removes just its rows, and leaves the regions as they are.
#[tokio::test]
async fn a_dropped_range_is_gone_and_its_neighbours_are_not() {
    let local = local();
    write(&local.client, &[("a", "1"), ("c", "1"), ("e", "1"), ("n", "1"), ("z", "1")]).await;
    let dropped = KeyRange::new("c", "o");
    // Resolve the locks before deleting the range: the write's secondary keys may still be committing in the
    // background, and its outcome is determined from all its keys.
    let job = local.client.jobs().start(crate::JobKind::DroppedData, Bytes::new(), 1);
    local.client.finish_transactions(std::slice::from_ref(&dropped), &KeyRange::default(), &job).await;
    local.client.delete_range_unsafe(&dropped, &job).await;
    let txn = local.client.begin().await.unwrap();
    assert_eq!(scan(&txn, ScanOptions::default()).await, "a=1 z=1");
    let regions = local.client.regions(&KeyRange::new("a", "n")).await.unwrap();
    assert_eq!(regions.iter().map(|r| r.region.id.0).collect::<Vec<_>>(), [2, 3, 4]);
}

/// A row lock counts as held only since the Raft term in which this leader granted it. A leader change ends older ones.
#[tokio::test]
async fn a_row_that_a_leader_grants_anew_was_not_held_all_the_time() {
    use proto::wire::{
        LockRowsRequest, RequestHeader, RowLockMode, RowLocksAction, RowLocksRequest, kv_request, kv_response,
    };
    let local = local();
    write(&local.client, &[("a", "1")]).await;

    let send = |body: kv_request::Body| {
        let epoch = Some(Epoch { conf_ver: 1, version: 1 }.into());
        let header = Some(RequestHeader { region_id: 2, epoch, deadline_ms: 200, ..Default::default() });
        let service = local.service.clone();
        async move { service.call(KvRequest { header, body: Some(body) }).await.response.body }
    };
    let claim = |start_ts: Timestamp| LockRowsRequest {
        keys: vec![b("a")],
        start_ts: start_ts.0,
        mode: RowLockMode::Update as i32,
        ttl_ms: 60_000,
        ..Default::default()
    };
    let waits = |body| matches!(body, Some(kv_response::Body::LockRows(answer)) if answer.waiting);
    let holds_locks = |start_ts: Timestamp, term: u64| {
        let request = RowLocksRequest {
            start_ts: start_ts.0,
            action: RowLocksAction::Check as i32,
            keys: vec![b("a")],
            granted: Some(proto::wire::RowLockPlace { region_id: 2, term, version: 1 }),
            ..Default::default()
        };
        let answer = send(kv_request::Body::RowLocks(request));
        async move { matches!(answer.await, Some(kv_response::Body::RowLocks(answer)) if answer.held) }
    };

    let holder = local.client.begin().await.unwrap();
    let lock = crate::RowLock {
        mode: RowLockMode::Update,
        on_locked: crate::OnLocked::Wait,
        absent: false,
        label: Bytes::new(),
    };
    holder.lock_rows(&[b("a")], &lock).await.unwrap();

    // Transaction `queued` starts to wait in Raft term 1, and gets the row lock in term 3. A check that claims a grant
    // in term 2, when another store was the leader, must fail.
    let queued = local.client.timestamp().await.unwrap();
    assert!(waits(send(kv_request::Body::LockRows(claim(queued))).await));
    local.elect_again();
    local.clock.sleep(crate::row_locks::LOCK_LEASE_WITH_DRIFT).await;
    let later = local.client.timestamp().await.unwrap();
    assert!(waits(send(kv_request::Body::LockRows(claim(later))).await));

    assert!(!holds_locks(queued, 2).await, "others may have had it since");
    assert!(holds_locks(queued, 3).await);
    assert!(matches!(holder.commit(CommitOptions::default()).await, Err(Error::Conflict { .. })));
}

/// A transaction's outcome is recorded at its primary key. Its other locks must be committed before the range with that
/// key is deleted.
#[tokio::test]
async fn what_was_committed_outlives_the_range_of_its_primary() {
    use proto::wire::{CommitRequest, Mutation, PrewriteRequest, RequestHeader, kv_request::Body};
    let local = local();
    write(&local.client, &[("e", "old")]).await;
    write(&local.client, &[("z", "old")]).await;

    let start_ts = local.client.timestamp().await.unwrap().0;
    let prewrite = |key| {
        let mutations = vec![Mutation { key: b(key), value: b("new"), ..Mutation::default() }];
        Body::Prewrite(PrewriteRequest { mutations, primary: b("a"), start_ts, ttl_ms: 50, ..Default::default() })
    };
    let bodies = [(2, prewrite("a")), (3, prewrite("e")), (4, prewrite("z"))];

    // The coordinator dies right after the commit of the primary.
    let commit_ts = local.client.timestamp().await.unwrap().0;
    let commit = CommitRequest { keys: vec![b("a")], start_ts, commit_ts, primary: b("a"), is_decided: false };
    for (region_id, body) in bodies.into_iter().chain([(2, Body::Commit(commit))]) {
        let epoch = Some(Epoch { conf_ver: 1, version: 1 }.into());
        let header = Some(RequestHeader { region_id, epoch, ..Default::default() });
        let reply = local.service.call(KvRequest { header, body: Some(body) }).await;
        assert_eq!(reply.response.region_error, None);
    }

    let dropped = KeyRange::new("a", "c");
    let job = local.client.jobs().start(crate::JobKind::DroppedData, Bytes::new(), 1);
    local.client.finish_transactions(std::slice::from_ref(&dropped), &KeyRange::new("", ""), &job).await;
    local.client.delete_range_unsafe(&dropped, &job).await;

    let txn = local.client.begin().await.unwrap();
    assert_eq!(scan(&txn, ScanOptions::default()).await, "e=new z=new");
}

/// While 60 concurrent transfers run across three regions, every snapshot has the same total balance.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_keep_the_sum() {
    const ACCOUNTS: u64 = 6;
    let local = local();
    let account = |n: u64| b(&format!("{}account", ["a", "b", "e", "f", "n", "o"][n as usize]));
    let setup = local.client.begin().await.unwrap();
    for n in 0..ACCOUNTS {
        setup.put(account(n), b("100")).unwrap();
    }
    setup.commit(CommitOptions::default()).await.unwrap();

    let value = |v: Option<Bytes>| -> i64 { String::from_utf8_lossy(&v.unwrap()).parse().unwrap() };
    let transfer = |client: Client, n: u64| async move {
        let from = account(n % ACCOUNTS);
        let to = account((n * 7 + 1) % ACCOUNTS);
        loop {
            let txn = client.begin().await.unwrap();
            let from_balance = value(txn.get(&from).await.unwrap());
            let to_balance = value(txn.get(&to).await.unwrap());
            if from != to {
                txn.put(from.clone(), b(&(from_balance - 1).to_string())).unwrap();
                txn.put(to.clone(), b(&(to_balance + 1).to_string())).unwrap();
            }
            match txn.commit(CommitOptions::default()).await {
                Ok(_) => return,
                Err(error) => assert!(error.is_retryable(), "{error}"),
            }
        }
    };

    let handle = tokio::runtime::Handle::current();
    let tasks: Vec<_> = (0..60).map(|n| handle.spawn(transfer(local.client.clone(), n))).collect();
    for task in tasks {
        task.await.unwrap();
        let txn = local.client.begin().await.unwrap();
        let mut sum = 0;
        for n in 0..ACCOUNTS {
            sum += value(txn.get(&account(n)).await.unwrap());
        }
        assert_eq!(sum, 600);
    }
}

/// Sends duplicate keys, impossible timestamps and reversed ranges to existing and missing regions. The store must not
/// panic, and its row must stay readable.
#[tokio::test]
async fn malformed_requests_are_refused_and_do_no_harm() {
    use proto::wire::{
        CommitRequest, FindLocksRequest, Mutation, PrewriteRequest, RequestHeader, RollbackRequest, ScanRequest,
        UnsafeDeleteRangeRequest, ValidateRequest, kv_request::Body,
    };
    let local = local();
    write(&local.client, &[("a", "1")]).await;

    let now = local.client.timestamp().await.unwrap().0;
    let range = || Some((&KeyRange::new("c", "a")).into());
    let twice = vec![Mutation { key: b("a"), ..Default::default() }; 2];
    let bodies = [
        Body::Prewrite(PrewriteRequest { mutations: twice, try_one_pc: true, start_ts: now, ..Default::default() }),
        Body::Prewrite(PrewriteRequest { start_ts: u64::MAX, ..Default::default() }),
        Body::Commit(CommitRequest { keys: vec![b("a")], start_ts: u64::MAX, commit_ts: now, ..Default::default() }),
        Body::Commit(CommitRequest { keys: vec![b("a"), b("a")], start_ts: 1, commit_ts: now, ..Default::default() }),
        Body::Rollback(RollbackRequest { keys: vec![b("a"), b("a")], start_ts: u64::MAX }),
        Body::Rollback(RollbackRequest { keys: vec![b("outside")], start_ts: 1 }),
        Body::Scan(ScanRequest { range: range(), read_ts: now, ..Default::default() }),
        Body::Scan(ScanRequest { pushdown: b("nobody reads this"), read_ts: now, ..Default::default() }),
        Body::Validate(ValidateRequest {
            spans: vec![range().unwrap()],
            start_ts: 1,
            at_ts: now,
            ..Default::default()
        }),
        Body::Validate(ValidateRequest {
            spans: vec![(&KeyRange::default()).into(); 2],
            start_ts: 1,
            at_ts: now,
            ..Default::default()
        }),
        Body::Validate(ValidateRequest { at_ts: u64::MAX, ..Default::default() }),
        Body::UnsafeDeleteRange(UnsafeDeleteRangeRequest { range: range() }),
        Body::FindLocks(FindLocksRequest { range: range(), ..Default::default() }),
        Body::FindLocks(FindLocksRequest { primaries: range(), ..Default::default() }),
    ];

    for region_id in [0, 1, 2, 99] {
        for body in bodies.iter().cloned().map(Some).chain([None]) {
            let epoch = Some(Epoch { conf_ver: 1, version: 1 }.into());
            let header = Some(RequestHeader { region_id, epoch, ..Default::default() });
            local.service.call(KvRequest { header, body }).await;
        }
    }

    assert_eq!(local.client.get_latest(b"a").await.unwrap(), Some(b("1")));
}

/// Commits over 60 regions, more than the client addresses at once, succeed or conflict as a whole.
#[tokio::test]
async fn more_regions_than_requests_at_once() {
    let border = |n: usize| b(&format!("{n:02}"));
    let local = LocalKv::start(&(1..60).map(border).collect::<Vec<_>>(), None);
    let all = |value: &'static str| {
        let client = local.client.clone();
        async move {
            let txn = client.begin().await.unwrap();
            (0..60).for_each(|n| txn.put(b(&format!("{n:02}key")), b(value)).unwrap());
            txn
        }
    };
    let first = all("first").await;
    let second = all("second").await;
    first.commit(CommitOptions::default()).await.unwrap();
    assert!(second.commit(CommitOptions::default()).await.unwrap_err().is_retryable());
    all("third").await.commit(CommitOptions::default()).await.unwrap();
    let txn = local.client.begin().await.unwrap();
    assert_eq!(scan(&txn, ScanOptions::default()).await.matches("=third").count(), 60);
}

/// Bulk loads become visible across regions and survive refused proposals. They reject duplicate keys and a timestamp
/// from the future.
#[tokio::test]
async fn a_range_is_filled_without_transactions() {
    let local = local();
    let client = &local.client;
    let txn = client.begin().await.unwrap();
    let rows = |pairs: &[(&str, &str)]| {
        let mut rows = crate::SortedRunBuilder::default();
        for (key, value) in pairs {
            rows.push(key.as_bytes(), value.as_bytes());
        }
        rows
    };

    let rejects_duplicates = true;
    client
        .load(txn.start_ts(), rows(&[("n", "5"), ("b", "1"), ("e", "3")]).sort().unwrap(), rejects_duplicates)
        .await
        .unwrap();
    assert_eq!(scan(&txn, ScanOptions::default()).await, "b=1 e=3 n=5");

    // Refuse every second proposal, as if regions were splitting during the load.
    local.refuse_one_of(2);
    client.load_in_background(rows(&[("z", "6"), ("c", "2"), ("f", "4")]), rejects_duplicates).await.unwrap();
    local.refuse_one_of(0);

    let all = "b=1 c=2 e=3 f=4 n=5 z=6";
    for twice in [&[("b", "1"), ("g", "8")][..], &[("h", "1"), ("g", "1"), ("h", "2")]] {
        let error = client.load_in_background(rows(twice), rejects_duplicates).await.unwrap_err();
        assert!(matches!(error, Error::AlreadyExists { .. }), "{error}");
    }
    assert_eq!(scan(&client.begin().await.unwrap(), ScanOptions::default()).await, all);

    let rejects_duplicates = false;
    let early = client.load(Timestamp::MAX, rows(&[("a", "1")]).sort().unwrap(), rejects_duplicates).await.unwrap_err();
    assert!(matches!(early, Error::BadTimestamp(_)), "{early}");
}
