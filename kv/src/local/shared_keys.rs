//! Tests of commits with foreign keys: writing a child row under a KEY SHARE lock on its parent, and writing a parent
//! row (`Txn::guard_rows`). Both commits take one round trip unless a row lock was lost.

use std::sync::atomic::AtomicUsize;

use proto::wire::{RowLocksAction, kv_request::Body};

use super::*;
use crate::{CommitOptions, CommitTsFloor, Error, OnLocked, RowLock, RowLockMode, Txn};

const PARENT: Bytes = Bytes::from_static(b"a");
/// The keys of two child rows. They lie in two regions other than the parent row's.
const CHILDREN: [&[u8]; 2] = [b"e", b"z"];

/// An `Rpc` that counts the requests that verify row locks. A commit sends them only if it has two phases, or has
/// fetched a new timestamp from PD.
struct LockCheckCounter {
    service: Service,
    count: AtomicUsize,
}

#[async_trait]
impl Rpc for LockCheckCounter {
    async fn call(&self, _: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        let is_proof =
            matches!(&request.body, Some(Body::RowLocks(row_locks)) if row_locks.action() == RowLocksAction::Check);
        self.count.fetch_add(is_proof.into(), Ordering::Relaxed);
        Ok(self.service.call(request).await)
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

/// Starts a store with three regions, and writes one row in each, including `PARENT`. Also returns a client, and the
/// counter of its row lock checks.
async fn start() -> (LocalKv, Client, Arc<LockCheckCounter>) {
    let local = LocalKv::start(&["d".into(), "m".into()], None);
    let proofs = Arc::new(LockCheckCounter { service: local.service.clone(), count: 0.into() });
    let client = Client::with_config(
        proofs.clone(),
        local.pd.clone(),
        local.clock.clone(),
        local.spawn.clone(),
        ClientConfig::default(),
    );
    for key in [PARENT, "f".into(), "y".into()] {
        let txn = client.begin().await.unwrap();
        txn.put(key, "1").unwrap();
        commit(&txn, CommitTsFloor::StartTs).await.unwrap();
    }
    (local, client, proofs)
}

async fn commit(txn: &Txn, floor: CommitTsFloor) -> Result<Timestamp, Error> {
    txn.commit(CommitOptions { floor, max_commit_ts: None }).await
}

async fn lock_parent(client: &Client, mode: RowLockMode) -> Txn {
    let txn = client.begin().await.unwrap();
    txn.lock_rows(&[PARENT], &RowLock { mode, on_locked: OnLocked::Wait, absent: false, label: Bytes::new() })
        .await
        .unwrap();
    txn
}

async fn add_children(client: &Client, count: usize) -> Txn {
    let txn = lock_parent(client, RowLockMode::KeyShare).await;
    CHILDREN[..count].iter().for_each(|key| txn.insert(*key, "child").unwrap());
    txn
}

async fn lose_lock(txn: &Txn) {
    txn.client().release_rows_and_wait(txn.start_ts(), [(STORE, vec![PARENT])].into()).await;
}

#[tokio::test]
async fn a_child_commits_in_one_round_unless_a_later_read_has_passed() {
    for (count, is_read) in [(1, false), (2, false), (1, true), (2, true)] {
        let (_local, client, proofs) = start().await;
        let child = add_children(&client, count).await;
        let reader = client.begin().await.unwrap();
        if is_read {
            assert_eq!(reader.get(CHILDREN[0]).await.unwrap(), None);
        }
        let committed = commit(&child, CommitTsFloor::StartTs).await.unwrap();
        assert_eq!((committed > reader.start_ts(), proofs.count.load(Ordering::Relaxed)), (is_read, is_read.into()));
    }
}

#[tokio::test]
async fn the_next_owner_of_a_lost_key_sees_the_child_or_keeps_it_from_committing() {
    for (count, floor) in [(1, CommitTsFloor::StartTs), (2, CommitTsFloor::StartTs), (1, CommitTsFloor::Pd)] {
        for looks_first in [false, true] {
            let (_local, client, _) = start().await;
            let child = add_children(&client, count).await;
            lose_lock(&child).await;
            let next = lock_parent(&client, RowLockMode::KeyWrite).await;
            let early = if looks_first { Some(next.get(CHILDREN[0]).await.unwrap()) } else { None };
            let is_committed = commit(&child, floor).await.is_ok();
            assert_eq!(is_committed, !looks_first && floor == CommitTsFloor::StartTs);
            assert_eq!(early.unwrap_or(next.get(CHILDREN[0]).await.unwrap()).is_some(), is_committed);
        }
    }
}

#[tokio::test]
async fn a_guarded_parent_goes_in_one_round_and_only_under_its_lock() {
    for (is_lost, is_reelected) in [(false, false), (true, false), (false, true)] {
        let (local, client, proofs) = start().await;
        let parent = lock_parent(&client, RowLockMode::KeyWrite).await;
        parent.delete(PARENT).unwrap();
        parent.guard_rows([PARENT]);
        if is_lost {
            lose_lock(&parent).await;
        }
        if is_reelected {
            local.elect_again();
        }
        let refusal = commit(&parent, CommitTsFloor::StartTs).await.err();
        assert_eq!(refusal, (is_lost || is_reelected).then_some(Error::Conflict { key: PARENT }));
        assert_eq!(proofs.count.load(Ordering::Relaxed), 0);
    }
}
