//! Row locks end to end over the local store.

use futures::FutureExt;
use proto::wire;
use tokio::sync::{Notify, Semaphore};

use super::*;
use crate::{ClientConfig, CommitOptions, Error, OnLocked, RowLock, RowLockMode, Txn, planted::PlantedSlot};

fn to_bytes(s: &str) -> Bytes {
    Bytes::copy_from_slice(s.as_bytes())
}

/// Starts a store with three regions, split at "d" and "m".
fn start_store() -> LocalKv {
    LocalKv::start(&[to_bytes("d"), to_bytes("m")], None)
}

fn row_lock_options(mode: RowLockMode) -> RowLock {
    RowLock { mode, on_locked: OnLocked::Wait, absent: false, label: to_bytes("a test") }
}

/// Writes `pairs`, and retries on conflicts: the row locks of an ended transaction are released asynchronously.
async fn write(client: &Client, pairs: &[(&str, &str)]) {
    loop {
        let txn = client.begin().await.unwrap();
        pairs.iter().for_each(|(key, value)| txn.put(to_bytes(key), to_bytes(value)).unwrap());
        match commit(&txn).await {
            Err(Error::Conflict { .. }) => tokio::task::yield_now().await,
            done => return done.unwrap(),
        }
    }
}

async fn lock_for_update(txn: &Txn, keys: &[&str]) -> Result<Vec<Option<String>>, Error> {
    let keys: Vec<Bytes> = keys.iter().map(|key| to_bytes(key)).collect();
    let rows = txn.lock_rows(&keys, &row_lock_options(RowLockMode::Update)).await?;
    Ok(rows.into_iter().map(|row| row.value.map(|value| String::from_utf8(value.to_vec()).unwrap())).collect())
}

async fn commit(txn: &Txn) -> Result<(), Error> {
    txn.commit(CommitOptions::default()).await.map(|_| ())
}

fn single_value_result(value: &str) -> Vec<Option<String>> {
    vec![Some(value.into())]
}

/// Runs forty concurrent increments of one row; half of them also increment a row in another region. Returns their
/// results.
async fn run_increments(local: &LocalKv) -> Vec<Result<(), Error>> {
    write(&local.client, &[("a", "0"), ("z", "0")]).await;
    let increment = |at: u64| {
        let client = local.client.clone();
        async move {
            let txn = client.begin().await.unwrap();
            let keys = if at.is_multiple_of(2) { vec!["a", "z"] } else { vec!["a"] };
            for key in keys {
                let old: u64 = lock_for_update(&txn, &[key]).await.unwrap()[0].clone().unwrap().parse().unwrap();
                txn.put(to_bytes(key), to_bytes(&(old + 1).to_string())).unwrap();
            }
            commit(&txn).await
        }
    };
    let all: Vec<_> = (0..40).map(|at| tokio::runtime::Handle::current().spawn(increment(at))).collect();
    futures::future::join_all(all).await.into_iter().map(|done| done.unwrap()).collect()
}

async fn assert_all_increments(local: &LocalKv) {
    for done in run_increments(local).await {
        assert_eq!(done, Ok(()), "nobody meets a conflict");
    }
    assert_eq!(local.client.get_latest(b"a").await.unwrap(), Some(to_bytes("40")));
    assert_eq!(local.client.get_latest(b"z").await.unwrap(), Some(to_bytes("20")));
}

#[tokio::test]
async fn increments_of_one_row_wait_for_each_other_and_none_is_lost() {
    assert_all_increments(&start_store()).await;
}

#[tokio::test]
async fn rows_stay_locked_while_a_refused_commit_comes_again() {
    let local = start_store();
    local.refuse_one_of(5);
    assert_all_increments(&local).await;
}

#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn detects_early_lock_release() {
    let plant = crate::planted::PlantedSlot::of(crate::planted::Planted::UnlockRefusedCommit);
    let local =
        LocalKv::start_with(&[to_bytes("d"), to_bytes("m")], None, ClientConfig { plant, ..ClientConfig::default() });
    local.refuse_one_of(5);
    assert!(run_increments(&local).await.iter().any(|done| matches!(done, Err(Error::Conflict { .. }))));
}

/// Locking a row returns its newest value, not the snapshot's, and fails other writers. A missing row is not locked.
#[tokio::test]
async fn what_is_locked_is_the_newest_and_other_writers_are_kept_off() {
    let local = start_store();
    write(&local.client, &[("a", "1")]).await;
    let txn = local.client.begin().await.unwrap();
    write(&local.client, &[("a", "2")]).await;
    assert_eq!(lock_for_update(&txn, &["a", "none"]).await, Ok(vec![Some("2".into()), None]));
    assert_eq!(txn.get(b"a").await.unwrap(), Some(to_bytes("1")), "the snapshot stays");
    assert_eq!(txn.at_fresh_snapshot().get(b"a").await.unwrap(), Some(to_bytes("2")));
    let other = local.client.begin().await.unwrap();
    other.put(to_bytes("a"), to_bytes("3")).unwrap();
    assert!(matches!(commit(&other).await, Err(Error::Conflict { .. })));
    write(&local.client, &[("none", "there")]).await;
    txn.put(to_bytes("a"), to_bytes("4")).unwrap();
    assert_eq!(lock_for_update(&txn, &["a"]).await, Ok(single_value_result("4")), "its own write");
    commit(&txn).await.unwrap();
    write(&local.client, &[("a", "5")]).await;
}

/// On a row that another transaction has locked, NOWAIT fails, SKIP LOCKED skips it, and a bounded wait times out.
#[tokio::test]
async fn nowait_skip_and_a_time_limit() {
    let local = start_store();
    write(&local.client, &[("a", "1"), ("b", "2")]).await;
    let first = local.client.begin().await.unwrap();
    let second = local.client.begin().await.unwrap();
    lock_for_update(&first, &["a"]).await.unwrap();
    let on_locked = |on_locked| RowLock { on_locked, ..row_lock_options(RowLockMode::NoKeyUpdate) };
    let keys = [to_bytes("a"), to_bytes("b")];
    let refused = second.lock_rows(&keys, &on_locked(OnLocked::Refuse)).await;
    assert_eq!(refused, Err(Error::RowLocked { key: to_bytes("a") }));
    let rows = second.lock_rows(&keys, &on_locked(OnLocked::Skip)).await.unwrap();
    assert_eq!(rows.iter().map(|row| row.skipped).collect::<Vec<_>>(), [true, false]);
    let limit = OnLocked::WaitFor(Duration::from_millis(30));
    assert_eq!(second.lock_rows(&keys, &on_locked(limit)).await, Err(Error::LockTimeout));
    let key_share = RowLock { on_locked: OnLocked::Refuse, ..row_lock_options(RowLockMode::KeyShare) };
    assert!(second.lock_rows(&keys[..1], &key_share).await.is_err(), "UPDATE excludes even KEY SHARE");
    first.rollback();
    assert_eq!(lock_for_update(&second, &["a"]).await, Ok(single_value_result("1")));
}

/// A rollback to a savepoint releases the row locked after it ("e"), and keeps the one locked before ("a").
#[tokio::test]
async fn a_savepoint_gives_up_what_was_locked_since() {
    let local = start_store();
    write(&local.client, &[("a", "1"), ("e", "2")]).await;
    let first = local.client.begin().await.unwrap();
    let second = local.client.begin().await.unwrap();
    lock_for_update(&first, &["a"]).await.unwrap();
    let savepoint = first.savepoint();
    lock_for_update(&first, &["e"]).await.unwrap();
    first.roll_back_to(&savepoint).await.unwrap();
    assert_eq!(lock_for_update(&second, &["e"]).await, Ok(single_value_result("2")));
    let mut waiting = Box::pin(lock_for_update(&second, &["a"]));
    assert!(waiting.as_mut().now_or_never().is_none());
    first.rollback();
    assert_eq!(waiting.await, Ok(single_value_result("1")));
}

/// Two transactions each wait for the other's row. The younger fails with the cycle, and the older gets its row.
#[tokio::test]
async fn deadlock_aborts_youngest_txn() {
    let local = start_store();
    write(&local.client, &[("a", "1"), ("z", "2")]).await;
    let first = local.client.begin().await.unwrap();
    let second = local.client.begin().await.unwrap();
    lock_for_update(&first, &["a"]).await.unwrap();
    lock_for_update(&second, &["z"]).await.unwrap();
    let crossed = async {
        let failed = lock_for_update(&second, &["a"]).await;
        second.rollback();
        failed
    };
    let (older, younger) = futures::join!(lock_for_update(&first, &["z"]), crossed);
    assert_eq!(older, Ok(single_value_result("2")));
    let Err(Error::Deadlock(deadlock)) = younger else { panic!("{younger:?}") };
    assert_eq!((deadlock.victim, deadlock.cycle.len()), (second.start_ts(), 2));
    assert_eq!(deadlock.cycle[0].label, to_bytes("a test"));
}

/// Sends a request for the first region directly to the service.
fn call_store(local: &LocalKv, body: wire::kv_request::Body) -> impl Future<Output = Reply> {
    let epoch = Some(Epoch { conf_ver: 1, version: 1 }.into());
    let header = Some(wire::RequestHeader { region_id: 2, epoch, deadline_ms: 5_000, ..Default::default() });
    local.service.call(KvRequest { header, body: Some(body) })
}

/// Builds a request of `owner` to lock `key` FOR UPDATE.
fn lock_request(key: &str, owner: Timestamp) -> wire::kv_request::Body {
    let keys = vec![to_bytes(key)];
    let mode = RowLockMode::Update as i32;
    let request = wire::LockRowsRequest { keys, start_ts: owner.0, mode, ttl_ms: 60_000, ..Default::default() };
    wire::kv_request::Body::LockRows(request)
}

/// A deadlock is found, with the right wait, although its victim also has an abandoned entry in another lock queue.
#[tokio::test]
async fn stale_waiter_hides_no_deadlock() {
    let local = start_store();
    write(&local.client, &[("a", "1"), ("c", "2"), ("b", "3"), ("e", "4")]).await;
    let begin = async || local.client.begin().await.unwrap();
    let first = begin().await;
    let second = begin().await;
    let third = begin().await;

    lock_for_update(&first, &["a"]).await.unwrap();
    lock_for_update(&second, &["c"]).await.unwrap();
    lock_for_update(&third, &["b", "e"]).await.unwrap();

    // Leave an abandoned entry in the lock queue, as a waiter does at the old leader after a leader change.
    assert!(call_store(&local, lock_request("c", third.start_ts())).now_or_never().is_none());
    let crossed = async {
        let outcome = lock_for_update(&third, &["a"]).await;
        third.rollback();
        outcome
    };
    let (older, also, youngest) =
        futures::join!(lock_for_update(&first, &["b"]), lock_for_update(&second, &["e"]), crossed);

    assert_eq!((older, also), (Ok(single_value_result("3")), Ok(single_value_result("4"))));
    let Err(Error::Deadlock(deadlock)) = youngest else { panic!("{youngest:?}") };
    assert_eq!(deadlock.cycle[0].key, "a");
}

/// A commit checks that it still holds the rows that it has locked but not written. A leader change loses them.
#[tokio::test]
async fn locks_without_a_write_are_proven_at_commit() {
    let local = start_store();
    write(&local.client, &[("a", "1"), ("e", "2")]).await;
    let share = |txn: Txn| async move {
        txn.lock_rows(&[to_bytes("a")], &row_lock_options(RowLockMode::Share)).await.map(|_| ())
    };

    let first = local.client.begin().await.unwrap();
    let second = local.client.begin().await.unwrap();
    share(first.clone()).await.unwrap();
    share(second.clone()).await.unwrap();
    first.put(to_bytes("e"), to_bytes("3")).unwrap();
    commit(&first).await.unwrap();
    commit(&second).await.unwrap();
    write(&local.client, &[("a", "2")]).await;

    // The commit fails if the store has dropped the lock.
    for writes in [false, true] {
        let third = local.client.begin().await.unwrap();
        share(third.clone()).await.unwrap();
        local.elect_again();
        let other = local.client.begin().await.unwrap();
        assert_eq!(lock_for_update(&other, &["a"]).await, Ok(single_value_result("2")));
        other.rollback();
        if writes {
            third.put(to_bytes("e"), to_bytes("4")).unwrap();
        }
        assert!(matches!(commit(&third).await, Err(Error::Conflict { .. })));
    }

    assert_eq!(local.client.get_latest(b"e").await.unwrap(), Some(to_bytes("3")));
}

/// An `Rpc` that holds back the responses to row lock checks.
struct LockCheckGateRpc {
    service: Service,
    check_reached: Notify,
    gate: Semaphore,
}

#[async_trait]
impl Rpc for LockCheckGateRpc {
    async fn call(&self, _: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        let check = wire::RowLocksAction::Check as i32;
        let asks =
            matches!(&request.body, Some(wire::kv_request::Body::RowLocks(row_locks)) if row_locks.action == check);
        let reply = self.service.call(request).await;
        if asks {
            self.check_reached.notify_one();
            // The test lets the response through by closing the semaphore, so an error is expected.
            let _ = self.gate.acquire().await;
        }
        Ok(reply)
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

/// A transaction locks row "a" and writes "e". It loses the lock right after the check at commit, and another
/// transaction takes it. Returns the value of "e" that the new owner sees.
async fn run_lost_lock_scenario(plant: PlantedSlot) -> Option<Bytes> {
    let config = ClientConfig { plant, ..ClientConfig::default() };
    let local = LocalKv::start_with(&[to_bytes("d"), to_bytes("m")], None, config.clone());
    write(&local.client, &[("a", "1"), ("e", "2")]).await;
    let gate = Arc::new(LockCheckGateRpc {
        service: local.service.clone(),
        check_reached: Notify::new(),
        gate: Semaphore::const_new(0),
    });

    let writer = Client::with_config(gate.clone(), local.pd.clone(), local.clock.clone(), local.spawn.clone(), config);
    let txn = writer.begin().await.unwrap();
    txn.lock_rows(&[to_bytes("a")], &row_lock_options(RowLockMode::Share)).await.unwrap();
    // A row that was released before gets no lease, so the commit has two phases.
    txn.give_up_rows(&[to_bytes("a")]).await;
    txn.lock_rows(&[to_bytes("a")], &row_lock_options(RowLockMode::Share)).await.unwrap();
    txn.put(to_bytes("e"), to_bytes("3")).unwrap();

    let next = async {
        gate.check_reached.notified().await;
        local.client.release_rows_in_background(txn.start_ts(), [(STORE, vec![to_bytes("a")])]);
        let next = local.client.begin().await.unwrap();
        lock_for_update(&next, &["a"]).await.unwrap();
        gate.gate.close();
        next.get(b"e").await.unwrap()
    };

    let (committed, value) = futures::join!(commit(&txn), next);
    committed.unwrap();
    value
}

#[tokio::test]
async fn the_next_owner_of_a_row_lock_sees_what_was_written_under_it() {
    assert_eq!(run_lost_lock_scenario(PlantedSlot::default()).await, Some(to_bytes("3")));
}

#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn proving_row_locks_before_the_commit_timestamp_is_found() {
    let plant = PlantedSlot::of(crate::planted::Planted::CheckLocksBeforeTimestamp);
    assert_eq!(run_lost_lock_scenario(plant).await, Some(to_bytes("2")));
}

/// Heartbeats keep a row lock beyond its time to live. Once its transaction is dropped, a waiter gets the row.
#[tokio::test]
async fn an_open_transaction_keeps_its_locks_and_one_that_is_gone_does_not() {
    let local = start_store();
    let config = ClientConfig { lock_ttl: Duration::from_millis(60), ..ClientConfig::default() };
    let rpc = local.rpc.clone();
    let pd = local.pd.clone();
    let clock = local.clock.clone();
    let spawn = local.spawn.clone();
    let client = Client::with_config(rpc, pd, clock, spawn, config);
    write(&client, &[("a", "1"), ("e", "2")]).await;
    let first = client.begin().await.unwrap();
    let second = client.begin().await.unwrap();
    lock_for_update(&first, &["a"]).await.unwrap();
    let waited = tokio::time::timeout(Duration::from_millis(1500), lock_for_update(&second, &["a"])).await;
    assert!(waited.is_err(), "it is still locked after many times its time to live");
    // Stop the keep-alives, as if the transaction's node had died.
    drop(first);
    assert_eq!(lock_for_update(&second, &["a"]).await, Ok(single_value_result("1")));
}

/// A transaction that stops waiting for a row and rolls back does not block later ones.
#[tokio::test]
async fn cancelled_wait_leaves_no_lock() {
    let local = start_store();
    write(&local.client, &[("a", "1")]).await;
    let first = local.client.begin().await.unwrap();
    let second = local.client.begin().await.unwrap();
    lock_for_update(&first, &["a"]).await.unwrap();
    {
        let mut waiting = Box::pin(lock_for_update(&second, &["a"]));
        assert!(waiting.as_mut().now_or_never().is_none());
    }
    second.rollback();
    first.put(to_bytes("a"), to_bytes("2")).unwrap();
    commit(&first).await.unwrap();
    let third = local.client.begin().await.unwrap();
    assert_eq!(lock_for_update(&third, &["a"]).await, Ok(single_value_result("2")));
}

/// Prewrites "a" without taking its row lock, then requests that row lock for another transaction. Returns the
/// response. If `committed`, the prewrite is committed while the request waits.
async fn lock_prewritten_row(committed: bool) -> wire::LockRowsResponse {
    use proto::wire::{CommitRequest, Mutation, PrewriteRequest, kv_request::Body, kv_response};
    let local = start_store();
    write(&local.client, &[("a", "old")]).await;

    let call = async |body| {
        let reply = call_store(&local, body).await;
        assert_eq!(reply.response.region_error, None);
        reply.response.body.unwrap()
    };

    let start_ts = local.client.timestamp().await.unwrap().0;
    let mutations = vec![Mutation { key: to_bytes("a"), value: to_bytes("new"), ..Default::default() }];
    let prewrite =
        PrewriteRequest { mutations, primary: to_bytes("a"), start_ts, ttl_ms: 60_000, ..Default::default() };
    call(Body::Prewrite(prewrite)).await;

    let waiter = local.client.timestamp().await.unwrap();
    let commit = async {
        let waits = |(_, status): &(StoreId, wire::RowLockStatus)| status.owner == waiter.0 && !status.granted;
        while !local.client.row_locks().await.unwrap().iter().any(waits) {
            tokio::task::yield_now().await;
        }
        let commit_ts = local.client.timestamp().await.unwrap().0;
        let commit =
            CommitRequest { keys: vec![to_bytes("a")], start_ts, commit_ts, primary: to_bytes("a"), is_decided: false };
        if committed {
            call(Body::Commit(commit)).await;
        }
    };

    match futures::join!(call(lock_request("a", waiter)), commit).0 {
        kv_response::Body::LockRows(response) => response,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn row_lock_waits_for_commit() {
    let response = lock_prewritten_row(true).await;
    assert_eq!(response.rows[0].value, "new", "{response:?}");
}

#[tokio::test]
async fn row_lock_reports_stuck_lock() {
    let response = lock_prewritten_row(false).await;
    assert!(matches!(response.error.unwrap().kind, Some(wire::key_error::Kind::Locked(_))));
}

/// Commits a new value of "a" while the store cannot replicate. Returns whether a reader and the row's next owner get
/// that value in the meantime.
async fn is_commit_visible_before_replication(plant: PlantedSlot, is_decided: bool) -> [bool; 2] {
    use proto::wire::{CommitRequest, Mutation, PrewriteRequest, kv_request::Body};
    let local = LocalKv::start_with(&[to_bytes("d")], None, ClientConfig { plant, ..ClientConfig::default() });
    write(&local.client, &[("a", "old")]).await;

    let writer = local.client.begin().await.unwrap();
    lock_for_update(&writer, &["a"]).await.unwrap();
    let start_ts = writer.start_ts().0;
    let mutations = vec![Mutation { key: to_bytes("a"), value: to_bytes("new"), ..Default::default() }];
    call_store(
        &local,
        Body::Prewrite(PrewriteRequest {
            mutations,
            primary: to_bytes("a"),
            start_ts,
            ttl_ms: 60_000,
            ..Default::default()
        }),
    )
    .await;

    let earlier_reader = local.client.begin().await.unwrap();
    let commit_ts = local.client.timestamp().await.unwrap().0;
    let gate = local.store.replication_gate.write().await;
    let request = CommitRequest { keys: vec![to_bytes("a")], start_ts, commit_ts, primary: to_bytes("a"), is_decided };
    assert!(call_store(&local, Body::Commit(request)).now_or_never().is_none());

    let next = local.client.begin().await.unwrap();
    let max_wait = Duration::from_millis(100);
    let read = tokio::time::timeout(max_wait, next.get(b"a")).await == Ok(Ok(Some(to_bytes("new"))));
    let lock =
        tokio::time::timeout(max_wait, lock_for_update(&next, &["a"])).await == Ok(Ok(single_value_result("new")));

    if is_decided {
        assert_eq!(earlier_reader.get(b"a").await, Ok(Some(to_bytes("old"))));
        next.put(to_bytes("a"), to_bytes("newer")).unwrap();
        drop(gate);
        commit(&next).await.unwrap();
    }
    [read, lock]
}

#[tokio::test]
async fn a_row_is_handed_on_when_a_decided_commit_arrives() {
    for is_decided in [true, false] {
        assert_eq!(is_commit_visible_before_replication(PlantedSlot::default(), is_decided).await, [is_decided; 2]);
    }
}

#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn showing_an_undecided_commit_is_found() {
    let plant = PlantedSlot::of(crate::planted::Planted::ShowUndecidedCommit);
    assert_eq!(is_commit_visible_before_replication(plant, false).await, [true; 2]);
}

/// Of five inserted keys, only the one that was locked, had no row since the start, and is not deleted again is new.
#[tokio::test]
async fn a_row_is_new_only_if_its_key_was_free_since_the_start() {
    let local = start_store();
    write(&local.client, &[("deleted", "1"), ("replaced", "1")]).await;
    let txn = local.client.begin().await.unwrap();
    let other = local.client.begin().await.unwrap();
    other.delete(to_bytes("deleted")).unwrap();
    commit(&other).await.unwrap();
    let keys = ["new", "deleted", "replaced", "undone", "unlocked"].map(to_bytes);
    txn.lock_rows(&keys[..4], &RowLock { absent: true, ..row_lock_options(RowLockMode::KeyWrite) }).await.unwrap();
    txn.delete(to_bytes("replaced")).unwrap();
    keys.iter().for_each(|key| txn.insert(key.clone(), to_bytes("2")).unwrap());
    txn.delete(to_bytes("undone")).unwrap();
    assert_eq!(keys.map(|key| txn.is_own_fresh_insert(&key)), [true, false, false, false, false]);
}

/// Inserts a duplicate as after a look at a lagging replica. Returns whether locking the row reports it.
async fn lock_detects_duplicate_key(plant: PlantedSlot) -> bool {
    let local = LocalKv::start_with(&[], None, ClientConfig { plant, ..ClientConfig::default() });
    write(&local.client, &[("a", "1")]).await;
    let txn = local.client.begin().await.unwrap();
    txn.inner.state.lock().has_unlocked_inserts = true;
    txn.insert(to_bytes("a"), to_bytes("2")).unwrap();
    txn.insert(to_bytes("b"), to_bytes("2")).unwrap();
    assert_eq!(lock_for_update(&txn, &["b"]).await, Ok(single_value_result("2")));
    lock_for_update(&txn, &["a"]).await == Err(Error::AlreadyExists { key: to_bytes("a") })
}

#[tokio::test]
async fn an_unlocked_duplicate_cannot_be_changed() {
    assert!(lock_detects_duplicate_key(PlantedSlot::default()).await);
    #[cfg(feature = "planted-bugs")]
    assert!(!lock_detects_duplicate_key(PlantedSlot::of(crate::planted::Planted::TrustUnlockedInsert)).await);
}

/// As for SKIP LOCKED with a LIMIT, the leader passes over locked and missing rows, and stops at the requested count.
#[tokio::test]
async fn the_leader_locks_the_first_free_candidates_and_no_others() {
    let local = start_store();
    write(&local.client, &["a", "e", "f", "g", "h", "i", "k"].map(|key| (key, key))).await;
    let holder = local.client.begin().await.unwrap();
    let txn = local.client.begin().await.unwrap();
    lock_for_update(&holder, &["h", "k"]).await.unwrap();
    let skip = RowLock { on_locked: OnLocked::Skip, ..row_lock_options(RowLockMode::Update) };
    let values = |rows: Vec<crate::LockedRow>| Vec::from_iter(rows.into_iter().map(|row| row.value));
    let rows = txn.lock_first_free(&["k", "i", "j", "h", "g", "e", "f"].map(to_bytes), 2, &skip).await.unwrap();
    assert_eq!(values(rows), [None, Some(to_bytes("i")), None, None, Some(to_bytes("g"))]);
    let rows = txn.lock_first_free(&["k", "h", "a", "e"].map(to_bytes), 1, &skip).await.unwrap();
    assert_eq!(values(rows), [None, None], "a candidate in another region is not passed over");
    let rows = holder.lock_rows(&["e", "f", "g", "i"].map(to_bytes), &skip).await.unwrap();
    assert_eq!(values(rows), [Some(to_bytes("e")), Some(to_bytes("f")), None, None]);
    commit(&txn).await.unwrap();
}
