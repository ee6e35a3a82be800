//! Tests of commits with foreign keys: writing a child row under a KEY SHARE lock on its parent, and writing a parent
//! row (`Txn::guard_rows`). Both commits take one round trip unless a row lock was lost.

use std::sync::atomic::AtomicUsize;

use proto::wire::{RowLocksAction, kv_request::Body};

use super::*;
use crate::{
    CommitOptions, CommitTsFloor, Error, OnLocked, RowLock, RowLockMode, Txn,
    planted::PlantedSlot,
    row_locks::{LOCK_LEASE_DURATION, LOCK_LEASE_WITH_DRIFT},
};

const PARENT_KEY: Bytes = Bytes::from_static(b"a");
/// The keys of two child rows. They lie in two regions other than the parent row's.
const CHILD_ROW_KEYS: [&[u8]; 2] = [b"e", b"z"];

/// An `Rpc` that counts the requests that verify row locks, and can delay prewrites.
struct LockCheckCounter {
    service: Service,
    count: AtomicUsize,
    clock: Arc<dyn Clock>,
    prewrite_delay: Mutex<Duration>,
}

#[async_trait]
impl Rpc for LockCheckCounter {
    async fn call(&self, _: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        let is_lock_check =
            matches!(&request.body, Some(Body::RowLocks(row_locks)) if row_locks.action() == RowLocksAction::Check);
        self.count.fetch_add(is_lock_check.into(), Ordering::Relaxed);
        if matches!(request.body, Some(Body::Prewrite(_))) {
            let delay = *self.prewrite_delay.lock();
            self.clock.sleep(delay).await;
        }
        Ok(self.service.call(request).await)
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

/// Starts a store with three regions, and writes one row in each, including `PARENT_KEY`. Also returns a client, and
/// the counter of its row lock checks.
async fn start_store(plant: PlantedSlot) -> (LocalKv, Client, Arc<LockCheckCounter>) {
    let local =
        LocalKv::start_in_virtual_time(&["d".into(), "m".into()], ClientConfig { plant, ..ClientConfig::default() });
    let lock_checks = Arc::new(LockCheckCounter {
        service: local.service.clone(),
        count: 0.into(),
        clock: local.clock.clone(),
        prewrite_delay: Mutex::default(),
    });
    let client = Client::with_config(
        lock_checks.clone(),
        local.pd.clone(),
        local.clock.clone(),
        local.spawn.clone(),
        ClientConfig::default(),
    );

    for key in [PARENT_KEY, "f".into(), "y".into()] {
        let txn = client.begin().await.unwrap();
        txn.put(key, "1").unwrap();
        commit(&txn, CommitTsFloor::StartTs).await.unwrap();
    }
    (local, client, lock_checks)
}

async fn commit(txn: &Txn, floor: CommitTsFloor) -> Result<Timestamp, Error> {
    txn.commit(CommitOptions { floor, max_commit_ts: None }).await
}

async fn lock_parent(client: &Client, mode: RowLockMode) -> Txn {
    let txn = client.begin().await.unwrap();
    txn.lock_rows(&[PARENT_KEY], &RowLock { mode, on_locked: OnLocked::Wait, absent: false, label: Bytes::new() })
        .await
        .unwrap();
    txn
}

async fn add_children(client: &Client, count: usize) -> Txn {
    let txn = lock_parent(client, RowLockMode::KeyShare).await;
    CHILD_ROW_KEYS[..count].iter().for_each(|key| txn.insert(*key, "child").unwrap());
    txn
}

async fn lose_lock(txn: &Txn) {
    txn.client().release_row_locks_and_wait(txn.start_ts(), [(STORE, vec![PARENT_KEY])].into()).await;
}

/// The next owner of a lost lock may have changed what was read under it, and left no version in the locked row.
#[tokio::test]
async fn a_written_row_must_keep_its_lock_only_if_a_later_read_relies_on_it() {
    let lock = |mode| RowLock { mode, on_locked: OnLocked::Wait, absent: false, label: Bytes::new() };
    let other_row = [Bytes::from_static(b"f")];
    for read in ["none", "get", "probe", "rolled back lock", "get before a spill"] {
        for is_lost in [false, true] {
            let (_local, client, _) = start_store(PlantedSlot::default()).await;
            let txn = lock_parent(&client, RowLockMode::KeyWrite).await;
            let later = txn.at_fresh_snapshot();
            match read {
                "none" => {}
                "probe" => _ = later.lock_rows(&other_row, &lock(RowLockMode::Probe)).await.unwrap(),
                "rolled back lock" => {
                    let savepoint = txn.savepoint();
                    later.lock_rows(&other_row, &lock(RowLockMode::Update)).await.unwrap();
                    txn.roll_back_to(&savepoint).await.unwrap();
                }
                _ => _ = later.get(&other_row[0]).await.unwrap(),
            }
            txn.put(PARENT_KEY, "2").unwrap();
            if is_lost {
                lose_lock(&txn).await;
            }

            let spilled = if read == "get before a spill" { txn.spill().await } else { Ok(()) };
            let has_committed = spilled.is_ok() && commit(&txn, CommitTsFloor::Pd).await.is_ok();
            assert_eq!(has_committed, !is_lost || read == "none", "{read}, lost: {is_lost}");
        }
    }
}

#[tokio::test]
async fn a_commit_that_waits_keeps_its_row_locks_alive() {
    let (_local, client, rpc) = start_store(PlantedSlot::default()).await;
    let txn = lock_parent(&client, RowLockMode::KeyWrite).await;
    txn.at_fresh_snapshot().get(CHILD_ROW_KEYS[0]).await.unwrap();
    txn.put(PARENT_KEY, "2").unwrap();

    *rpc.prewrite_delay.lock() = ClientConfig::default().lock_ttl * 2;
    commit(&txn, CommitTsFloor::Pd).await.unwrap();
}

/// The lease of the parent row's lock proves that it is held. Only after the lease has expired is a check sent.
#[tokio::test]
async fn a_child_commits_without_a_check_while_its_lease_is_unexpired() {
    for (count, age, checks) in [(1, Duration::ZERO, 0), (2, Duration::ZERO, 0), (2, LOCK_LEASE_DURATION, 1)] {
        let (local, client, lock_checks) = start_store(PlantedSlot::default()).await;
        let child = add_children(&client, count).await;
        local.clock.sleep(age).await;
        let reader = client.begin().await.unwrap();
        assert_eq!(reader.get(CHILD_ROW_KEYS[0]).await.unwrap(), None);
        assert!(commit(&child, CommitTsFloor::StartTs).await.unwrap() > reader.start_ts());
        assert_eq!(lock_checks.count.load(Ordering::Relaxed), checks);
    }
}

/// Each lease here is young by the monotonic clock, which has hidden a pause before the commit or during its prewrite.
#[tokio::test]
async fn a_pause_of_the_machine_ends_a_lock_lease() {
    for is_during_prewrite in [false, true] {
        let (local, client, rpc) = start_store(PlantedSlot::default()).await;
        let child = add_children(&client, 1).await;
        lose_lock(&child).await;
        *rpc.prewrite_delay.lock() = LOCK_LEASE_DURATION / 2;

        let mut committing = Box::pin(commit(&child, CommitTsFloor::StartTs));
        if is_during_prewrite {
            assert!(futures::poll!(&mut committing).is_pending());
        }
        local.clock.sleep(LOCK_LEASE_DURATION / 10).await;
        local.pd.clock.note_pause();
        assert_eq!(committing.await, Err(Error::Conflict { key: PARENT_KEY }), "{is_during_prewrite}");
    }
}

/// The read of "f" is validated by the child's one-phase commit, and that of "y" before it.
#[tokio::test]
async fn a_serializable_child_needs_a_check_only_if_its_prewrite_comes_after_the_lease() {
    for read_key in [b"f", b"y"] {
        for (delay, checks) in [(Duration::ZERO, 0), (LOCK_LEASE_DURATION * 2, 1)] {
            let (_local, client, rpc) = start_store(PlantedSlot::default()).await;
            let child = client.begin_serializable().await.unwrap();
            let mode = RowLockMode::KeyShare;
            let lock = RowLock { mode, on_locked: OnLocked::Wait, absent: false, label: Bytes::new() };
            child.lock_rows(&[PARENT_KEY], &lock).await.unwrap();
            child.get(read_key).await.unwrap();
            child.insert(CHILD_ROW_KEYS[0], "child").unwrap();

            *rpc.prewrite_delay.lock() = delay;
            commit(&child, CommitTsFloor::Pd).await.unwrap();
            assert_eq!(rpc.count.load(Ordering::Relaxed), checks, "{read_key:?} after {delay:?}");
        }
    }
}

/// The parent's leader changes while the prewrites of `count` children take `delay`. Returns whether the children are
/// committed, and whether the parent's next owner sees them.
async fn race_children_with_parent_locker(plant: PlantedSlot, count: usize, delay: Duration) -> (bool, bool) {
    let (local, client, rpc) = start_store(plant).await;
    let child = add_children(&client, count).await;
    *rpc.prewrite_delay.lock() = delay;
    local.elect_again();
    // Only the parent's region is to have a grace period.
    for region in &local.store.regions[1..] {
        let term = Term(local.store.term.load(Ordering::SeqCst) - 1);
        client.deliver_handover(local.take_row_locks(region, term)).await;
    }
    let next_owner = async {
        lock_parent(&client, RowLockMode::KeyWrite).await.at_fresh_snapshot().get(CHILD_ROW_KEYS[0]).await.unwrap()
    };
    let (outcome, child_row) = futures::join!(commit(&child, CommitTsFloor::StartTs), next_owner);
    (outcome.is_ok(), child_row.is_some())
}

#[tokio::test]
async fn the_next_owner_of_a_lost_key_sees_the_child_or_keeps_it_from_committing() {
    for count in [1, 2] {
        for delay in [Duration::ZERO, LOCK_LEASE_DURATION / 2, LOCK_LEASE_DURATION * 2] {
            let (is_committed, is_visible) =
                race_children_with_parent_locker(PlantedSlot::default(), count, delay).await;
            assert_eq!((is_committed, is_visible), (delay < LOCK_LEASE_DURATION, delay < LOCK_LEASE_DURATION));
        }
    }
}

#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn a_broken_lock_lease_is_found() {
    use crate::planted::Planted::{CommitPastLockLease, SkipGracePeriod};
    for (bug, delay) in [(SkipGracePeriod, LOCK_LEASE_DURATION / 2), (CommitPastLockLease, LOCK_LEASE_DURATION * 2)] {
        assert_eq!(race_children_with_parent_locker(PlantedSlot::of(bug), 2, delay).await, (true, false), "{bug:?}");
    }
}

#[tokio::test]
async fn an_abandoned_commit_keeps_its_locks_for_their_lease() {
    let (local, client, rpc) = start_store(PlantedSlot::default()).await;
    let child = add_children(&client, 2).await;
    *rpc.prewrite_delay.lock() = LOCK_LEASE_DURATION / 2;
    let start = local.clock.now();
    assert!(futures::FutureExt::now_or_never(commit(&child, CommitTsFloor::StartTs)).is_none());
    lock_parent(&client, RowLockMode::KeyWrite).await;
    assert!(local.clock.now().since(start) >= LOCK_LEASE_DURATION);
}

/// A new leader grants no row locks during a grace period. A handover from its direct predecessor ends that, and keeps
/// the locks. One from an older term changes nothing.
#[tokio::test]
async fn only_the_next_leader_takes_a_handover() {
    for terms in [1, 2] {
        let (local, client, _) = start_store(PlantedSlot::default()).await;
        let parent = lock_parent(&client, RowLockMode::KeyWrite).await;
        parent.delete(PARENT_KEY).unwrap();
        parent.guard_rows([PARENT_KEY]);

        let elected_at = local.clock.now();
        local.elect_after(terms);
        client.deliver_handover(local.take_row_locks(&local.store.regions[0], TERM)).await;

        let is_committed = commit(&parent, CommitTsFloor::StartTs).await.is_ok();
        let has_waited = local.clock.now().since(elected_at) >= LOCK_LEASE_WITH_DRIFT;
        assert_eq!((is_committed, has_waited), (terms == 1, terms == 2));
    }
}

/// Deleting a parent row needs no separate lock check, but fails if the row lock was released or the leader changed.
#[tokio::test]
async fn a_guarded_parent_goes_in_one_round_and_only_under_its_lock() {
    for (is_lost, is_reelected) in [(false, false), (true, false), (false, true)] {
        let (local, client, lock_checks) = start_store(PlantedSlot::default()).await;
        let parent = lock_parent(&client, RowLockMode::KeyWrite).await;
        parent.delete(PARENT_KEY).unwrap();
        parent.guard_rows([PARENT_KEY]);

        if is_lost {
            lose_lock(&parent).await;
        }
        if is_reelected {
            local.elect_again();
        }

        let refusal = commit(&parent, CommitTsFloor::StartTs).await.err();
        assert_eq!(refusal, (is_lost || is_reelected).then_some(Error::Conflict { key: PARENT_KEY }));
        assert_eq!(lock_checks.count.load(Ordering::Relaxed), 0);
    }
}
