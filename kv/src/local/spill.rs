//! Tests of transactions that spill their writes to the stores.

use proto::wire::kv_request::Body;
use tokio::sync::{Notify, Semaphore};

use super::*;
use crate::{CommitOptions, Error, OnLocked, RowLock, RowLockMode, Savepoint, ScanOptions, Txn, planted::PlantedSlot};

type Rows = BTreeMap<Bytes, Bytes>;

/// Starts a store with three regions, split at the keys "3" and "6". Its client spills (sends its buffered writes to
/// the store) after only a few writes.
fn start_store() -> LocalKv {
    let config = ClientConfig {
        spill_bytes: 400,
        spill_rows: 4,
        lock_ttl: Duration::from_millis(150),
        ..ClientConfig::default()
    };
    LocalKv::start_with(&[key(3), key(6)], None, config)
}

fn key(n: u64) -> Bytes {
    Bytes::from(format!("{n}"))
}

fn value(n: u64) -> Bytes {
    Bytes::from(format!("value {n}"))
}

async fn scan_rows(txn: &Txn, reverse: bool) -> Rows {
    let mut scan = txn.scan(ScanOptions { reverse, page_bytes: 20, ..ScanOptions::default() });
    let mut rows = Rows::new();
    while let Some(page) = scan.next_page().await.unwrap() {
        rows.extend(page.rows);
    }
    rows
}

async fn committed_rows(client: &Client) -> Rows {
    scan_rows(&client.begin().await.unwrap(), false).await
}

/// Returns a pseudo-random number less than `below` (splitmix64).
fn random_below(seed: &mut u64, below: u64) -> u64 {
    *seed = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let z = (*seed ^ (*seed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    (z ^ (z >> 27)) % below
}

/// Runs a random transaction with savepoints, and compares it with a map. The seed also decides how it ends.
async fn run_random_txn(local: &LocalKv, mut seed: u64) {
    let txn = local.client.begin().await.unwrap();
    let stored = scan_rows(&txn, false).await;
    let mut model = stored.clone();
    let mut savepoints: Vec<(Savepoint, Rows)> = Vec::new();

    // Each step writes, handles a savepoint or reads, in both the transaction and the map. Then it may spill.
    for step in 0..60 {
        let row_key = key(random_below(&mut seed, 10));
        match random_below(&mut seed, 12) {
            0..=3 => {
                txn.put(row_key.clone(), value(step)).unwrap();
                model.insert(row_key, value(step));
            }
            4 if !model.contains_key(&row_key) => {
                txn.insert(row_key.clone(), value(step)).unwrap();
                model.insert(row_key, value(step));
            }
            4 | 5 => {
                txn.delete(row_key.clone()).unwrap();
                model.remove(&row_key);
            }
            6 => savepoints.push((txn.savepoint(), model.clone())),
            7 => {
                let keep = random_below(&mut seed, savepoints.len() as u64 + 1) as usize;
                savepoints.truncate(keep);
            }
            8 if !savepoints.is_empty() => {
                let to = random_below(&mut seed, savepoints.len() as u64) as usize;
                savepoints.truncate(to + 1);
                txn.roll_back_to(&savepoints[to].0).await.unwrap();
                model = savepoints[to].1.clone();
            }
            9 => assert_eq!(scan_rows(&txn, random_below(&mut seed, 2) == 0).await, model),
            10 => assert_eq!(txn.get(&row_key).await.unwrap().as_ref(), model.get(&row_key)),
            11 => {
                let many: Vec<Bytes> = (0..10).map(key).collect();
                let values = txn.get_many(&many).await.unwrap();
                assert!(many.iter().zip(&values).all(|(key, value)| model.get(key) == value.as_ref()));
            }
            _ => {}
        }
        txn.make_room().await.unwrap();
        assert_eq!(committed_rows(&local.client).await, stored, "nobody else sees any of it");
    }

    // End by a rollback, by dropping the transaction, or by a commit. Only the commit changes the stored rows.
    match random_below(&mut seed, 3) {
        0 => txn.rollback(),
        1 => drop(txn),
        _ => {
            txn.commit(CommitOptions::default()).await.unwrap();
            assert_eq!(committed_rows(&local.client).await, model);
            return;
        }
    }
    drop(savepoints);
    assert_eq!(committed_rows(&local.client).await, stored);
}

#[tokio::test]
async fn spill_matches_model() {
    let local = start_store();
    for seed in 0..150 {
        run_random_txn(&local, seed).await;
    }
}

/// Starts a client that begins a background spill after every second write.
fn start_store_with_background_spills() -> LocalKv {
    LocalKv::start_with(&[key(3), key(6)], None, ClientConfig { flush_keys: 2, ..ClientConfig::default() })
}

#[tokio::test]
async fn background_spill_matches_model() {
    for seed in 0..150 {
        run_random_txn(&start_store_with_background_spills(), seed).await;
    }
}

/// Keys being spilled in the background still count as duplicates. In the second round the spill meets the first
/// round's rows, and its error fails the commit.
#[tokio::test]
async fn a_part_in_the_background_has_duplicates_and_fails_the_commit() {
    let local = start_store_with_background_spills();
    for outcome in [Ok(()), Err(Error::AlreadyExists { key: key(0) })] {
        let txn = local.client.begin().await.unwrap();
        (0..2).for_each(|n| txn.insert(key(n), value(n)).unwrap());
        txn.make_room().await.unwrap();
        assert_eq!(txn.insert(key(1), value(1)), Err(Error::AlreadyExists { key: key(1) }));
        assert_eq!(txn.commit(CommitOptions::default()).await.map(drop), outcome);
    }
}

/// A statement's view, and a scan begun on it, keep their rows while the transaction overwrites and spills them.
#[tokio::test]
async fn a_statement_does_not_see_what_it_writes() {
    let local = start_store();
    let txn = local.client.begin().await.unwrap();
    for n in 0..10 {
        txn.put(key(n), value(n)).unwrap();
    }

    let reading = txn.as_statement();
    let before = scan_rows(&reading, false).await;
    let mut early = reading.scan(ScanOptions { page_bytes: 1, ..ScanOptions::default() });
    let first = early.next_page().await.unwrap().unwrap().rows;

    for n in 0..20 {
        txn.put(key(n % 10), value(100 + n)).unwrap();
        assert_eq!(scan_rows(&reading, false).await, before);
        txn.make_room().await.unwrap();
        assert_eq!(reading.get_alone(&key(n % 10)).await.unwrap(), Some(value(n % 10)));
    }

    assert_eq!(scan_rows(&reading, true).await, before);
    assert_eq!(reading.get(&key(7)).await.unwrap(), Some(value(7)));
    let mut rest: Rows = first.into_iter().collect();
    while let Some(page) = early.next_page().await.unwrap() {
        rest.extend(page.rows);
    }
    assert_eq!(rest, before);

    let after = scan_rows(&txn, false).await;
    assert_eq!(after.get(&key(9)), Some(&value(119)));
    txn.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(committed_rows(&local.client).await, after);
}

/// Readers do not wait for spilled locks. They push the transaction's commit above their snapshot instead.
#[tokio::test]
async fn readers_bypass_and_push_commit() {
    let local = start_store();
    let large = local.client.begin().await.unwrap();
    (0..10).for_each(|n| large.put(key(n), value(n)).unwrap());
    large.make_room().await.unwrap();
    let began = local.clock.now();
    let reader = local.client.begin().await.unwrap();
    assert_eq!(scan_rows(&reader, false).await, Rows::new());
    assert_eq!(local.client.get_latest(&key(4)).await.unwrap(), None);
    assert!(local.clock.now().since(began) < Duration::from_millis(100), "nobody waits");
    // Heartbeats keep the transaction alive long after its first lock's TTL.
    local.clock.sleep(Duration::from_millis(600)).await;
    let committed = large.commit(CommitOptions::default()).await.unwrap();
    assert!(committed > reader.start_ts());
    assert_eq!(scan_rows(&reader, false).await, Rows::new());
    assert_eq!(committed_rows(&local.client).await.len(), 10);
}

/// A spill (`make_room`) that inserts an existing key aborts its transaction, whose locks are then removed.
#[tokio::test]
async fn what_exists_is_not_inserted_and_a_part_that_fails_leaves_nothing() {
    let local = start_store();
    let first = local.client.begin().await.unwrap();
    first.put(key(5), value(5)).unwrap();
    first.commit(CommitOptions::default()).await.unwrap();

    let txn = local.client.begin().await.unwrap();
    for n in 0..10 {
        txn.insert(key(n), value(n)).unwrap();
    }
    assert_eq!(txn.make_room().await, Err(Error::AlreadyExists { key: key(5) }));
    assert_eq!(txn.put(key(1), value(1)), Err(Error::Aborted));

    // The failed transaction's locks are removed in the background, so retry.
    let inserted = async || {
        let other = local.client.begin().await.unwrap();
        for n in 0..5 {
            other.insert(key(n), value(n)).unwrap();
        }
        other.commit(CommitOptions::default()).await
    };
    while let Err(error) = inserted().await {
        assert!(error.is_retryable(), "{error}");
    }

    // Inserting a key twice fails even if the first insert has already been spilled to the store.
    let twice = local.client.begin().await.unwrap();
    for n in 6..10 {
        twice.insert(key(n), value(n)).unwrap();
    }
    twice.make_room().await.unwrap();
    twice.insert(key(7), value(7)).unwrap();
    assert_eq!(twice.commit(CommitOptions::default()).await, Err(Error::AlreadyExists { key: key(7) }));
}

/// A spilled write acts as a row lock: it refuses NOWAIT, takes part in deadlock detection, and wakes its waiters.
#[tokio::test]
async fn spill_lock_wakeup_and_deadlock() {
    let local = start_store();
    let lock = |on_locked| RowLock { mode: RowLockMode::Update, on_locked, absent: true, label: Bytes::new() };
    let large = local.client.begin().await.unwrap();
    for n in 0..8 {
        large.put(key(n), value(n)).unwrap();
    }
    large.make_room().await.unwrap();

    let other = local.client.begin().await.unwrap();
    other.lock_rows(&[key(9)], &lock(OnLocked::Wait)).await.unwrap();
    assert_eq!(
        other.lock_rows(&[key(1)], &lock(OnLocked::Refuse)).await,
        Err(Error::RowLocked { key: key(1) }),
        "NOWAIT does not wait"
    );
    let waiting = {
        let other = other.clone();
        let lock = lock(OnLocked::Wait);
        tokio::runtime::Handle::current().spawn(async move { other.lock_rows(&[key(1)], &lock).await })
    };

    // The two transactions deadlock, and the younger one is aborted.
    large.lock_rows(&[key(1)], &lock(OnLocked::Wait)).await.unwrap();
    let circle = {
        let large = large.clone();
        let lock = lock(OnLocked::Wait);
        tokio::runtime::Handle::current().spawn(async move { large.lock_rows(&[key(9)], &lock).await })
    };
    assert!(matches!(waiting.await.unwrap(), Err(Error::Deadlock(_))));
    other.rollback();
    circle.await.unwrap().unwrap();

    // Without a deadlock, a waiter gets the row when the transaction ends.
    let third = local.client.begin().await.unwrap();
    let waiting =
        tokio::runtime::Handle::current().spawn(async move { third.lock_rows(&[key(2)], &lock(OnLocked::Wait)).await });
    large.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap()[0].value, Some(value(2)));
}

/// Beyond four row locks, exclusive or shared, they leave the store's list of single locks but still block others.
#[tokio::test]
async fn many_row_locks_are_spilled() {
    let local = start_store();
    let rows: Vec<Bytes> = (0..10).map(key).collect();
    let filling = local.client.begin().await.unwrap();
    for key in &rows {
        filling.put(key.clone(), value(1)).unwrap();
    }
    filling.commit(CommitOptions::default()).await.unwrap();

    let lock = |mode, on_locked| RowLock { mode, on_locked, absent: false, label: Bytes::new() };
    let txn = local.client.begin().await.unwrap();
    let locked = txn.lock_rows(&rows, &lock(RowLockMode::Update, OnLocked::Wait)).await.unwrap();
    assert!(locked.iter().all(|row| row.value == Some(value(1))));
    assert!(local.client.row_locks().await.unwrap().len() <= 4);

    // The row locks have been moved to storage. They still block other transactions, but not their owner.
    let other = local.client.begin().await.unwrap();
    let waiting =
        other.lock_rows(&rows, &lock(RowLockMode::Update, OnLocked::WaitFor(Duration::from_millis(50)))).await;
    assert_eq!(waiting, Err(Error::LockTimeout));
    other.rollback();
    txn.lock_rows(&rows, &lock(RowLockMode::Update, OnLocked::Refuse)).await.unwrap();
    txn.put(key(1), value(2)).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(committed_rows(&local.client).await.get(&key(1)), Some(&value(2)));

    let shared = local.client.begin().await.unwrap();
    shared.lock_rows(&rows, &lock(RowLockMode::Share, OnLocked::Wait)).await.unwrap();
    assert!(local.client.row_locks().await.unwrap().len() <= 4);
    let writer = local.client.begin().await.unwrap();
    let briefly = OnLocked::WaitFor(Duration::from_millis(50));
    assert_eq!(writer.lock_rows(&rows, &lock(RowLockMode::Update, briefly)).await, Err(Error::LockTimeout));
    writer.rollback();
    shared.commit(CommitOptions::default()).await.unwrap();
}

/// Returns a new transaction that has locked `keys` with NOWAIT, or the error.
async fn lock_in_new_txn(local: &LocalKv, keys: &[Bytes], mode: RowLockMode) -> Result<Txn, Error> {
    let txn = local.client.begin().await.unwrap();
    let lock = RowLock { mode, on_locked: OnLocked::Refuse, absent: false, label: Bytes::new() };
    txn.lock_rows(keys, &lock).await.map(|_| txn)
}

/// Starts a store with the rows 0 to 9, and a lock TTL that outlasts the test.
async fn start_with_ten_rows() -> LocalKv {
    let config = ClientConfig { spill_rows: 4, lock_ttl: Duration::from_secs(60), ..ClientConfig::default() };
    let local = LocalKv::start_with(&[], None, config);
    let filling = local.client.begin().await.unwrap();
    (0..10).for_each(|n| filling.put(key(n), value(n)).unwrap());
    filling.commit(CommitOptions::default()).await.unwrap();
    local
}

/// Six KEY SHARE locks become one entry. It still blocks only conflicting modes, only on those rows, and takes part in
/// deadlock detection.
#[tokio::test]
async fn many_shared_locks_keep_their_mode_and_their_rows() {
    let local = start_with_ten_rows().await;
    let large = lock_in_new_txn(&local, &[0, 1, 2, 3, 5, 6].map(key), RowLockMode::KeyShare).await.unwrap();
    assert_eq!(local.client.row_locks().await.unwrap().len(), 1);

    assert_eq!(
        lock_in_new_txn(&local, &[key(1)], RowLockMode::Update).await.err(),
        Some(Error::RowLocked { key: key(1) })
    );

    let updater = lock_in_new_txn(&local, &[key(2)], RowLockMode::NoKeyWrite).await.unwrap();
    updater.put(key(2), value(20)).unwrap();
    updater.commit(CommitOptions::default()).await.unwrap();

    let other = lock_in_new_txn(&local, &[key(4)], RowLockMode::Update).await.unwrap();
    let lock = RowLock { mode: RowLockMode::Update, on_locked: OnLocked::Wait, absent: false, label: Bytes::new() };
    let younger = async {
        assert!(matches!(other.lock_rows(&[key(5)], &lock).await, Err(Error::Deadlock(_))));
        other.rollback();
    };
    futures::future::join(large.lock_rows(&[key(4), key(5)], &lock), younger).await.0.unwrap();

    large.commit(CommitOptions::default()).await.unwrap();
    lock_in_new_txn(&local, &[key(1)], RowLockMode::Update).await.unwrap();
}

#[tokio::test]
async fn a_transaction_shares_at_most_spill_rows_locks_with_others() {
    let local = start_with_ten_rows().await;
    let _first_sharer = lock_in_new_txn(&local, &[0, 1, 2].map(key), RowLockMode::Share).await.unwrap();
    let _second_sharer = lock_in_new_txn(&local, &[3, 4].map(key), RowLockMode::Share).await.unwrap();

    // A serializable transaction does not pack its locks.
    let txn = local.client.begin_serializable().await.unwrap();
    let lock = RowLock { mode: RowLockMode::Share, on_locked: OnLocked::Refuse, absent: false, label: Bytes::new() };
    txn.lock_rows(&[0, 1, 2, 3].map(key), &lock).await.unwrap();
    assert!(matches!(txn.lock_rows(&[key(4)], &lock).await, Err(Error::TooLarge(_))));
}

#[tokio::test]
async fn a_prepared_transaction_has_at_most_spill_rows_shared_locks() {
    let prepare = async |row_count: u64| {
        let local = start_with_ten_rows().await;
        let keys = Vec::from_iter((0..row_count).map(key));
        let txn = lock_in_new_txn(&local, &keys, RowLockMode::KeyShare).await.unwrap();
        txn.begin_prepare(key(99)).await.err()
    };
    assert_eq!(prepare(4).await, None);
    assert!(matches!(prepare(5).await, Some(Error::TooLarge(_))));
}

#[tokio::test]
async fn savepoints_keep_at_most_15_mib_of_a_row() {
    let local = start_with_ten_rows().await;
    let txn = local.client.begin().await.unwrap();
    let mut savepoints = Vec::new();
    for version in 0..3_u8 {
        txn.put(key(1), vec![version; (5 << 20) - 1024]).unwrap();
        txn.spill().await.unwrap();
        savepoints.push(txn.savepoint());
    }

    txn.put(key(1), vec![3_u8; 4096]).unwrap();
    assert!(matches!(txn.spill().await, Err(Error::TooLarge(_))));
}

/// Having spilled an update of a row does not let a transaction change its key while another holds KEY SHARE on it.
#[tokio::test]
async fn a_spilled_update_does_not_pass_an_earlier_shared_key() {
    let local = start_with_ten_rows().await;
    let sharer = lock_in_new_txn(&local, &[key(1)], RowLockMode::KeyShare).await.unwrap();
    let large = lock_in_new_txn(&local, &[key(1)], RowLockMode::NoKeyWrite).await.unwrap();
    large.put(key(1), value(10)).unwrap();
    large.spill().await.unwrap();
    let lock = RowLock { mode: RowLockMode::KeyWrite, on_locked: OnLocked::Refuse, absent: false, label: Bytes::new() };
    assert_eq!(large.lock_rows(&[key(1)], &lock).await, Err(Error::RowLocked { key: key(1) }));
    sharer.commit(CommitOptions::default()).await.unwrap();
    large.lock_rows(&[key(1)], &lock).await.unwrap();
}

/// Returns a transaction that has updated the row 1 without changing a key, and has spilled that write.
async fn spill_update(local: &LocalKv) -> Txn {
    let large = lock_in_new_txn(local, &[key(1)], RowLockMode::NoKeyWrite).await.unwrap();
    large.put(key(1), value(10)).unwrap();
    large.spill().await.unwrap();
    large
}

fn nowait_lock(mode: RowLockMode) -> RowLock {
    RowLock { mode, on_locked: OnLocked::Refuse, absent: false, label: Bytes::new() }
}

#[tokio::test]
async fn a_spilled_update_allows_key_share_until_its_row_is_deleted() {
    let local = start_with_ten_rows().await;
    let large = spill_update(&local).await;
    let refusal = Some(Error::RowLocked { key: key(1) });

    let sharer = local.client.begin().await.unwrap();
    let rows = sharer.lock_rows(&[key(1)], &nowait_lock(RowLockMode::KeyShare)).await.unwrap();
    assert_eq!(rows[0].value, Some(value(1)));
    assert_eq!(sharer.lock_rows(&[key(1)], &nowait_lock(RowLockMode::Share)).await.err(), refusal);
    assert_eq!(large.lock_rows(&[key(1)], &nowait_lock(RowLockMode::KeyWrite)).await.err(), refusal);
    sharer.commit(CommitOptions::default()).await.unwrap();

    let waiting = RowLock { on_locked: OnLocked::Wait, ..nowait_lock(RowLockMode::KeyWrite) };
    assert_eq!(large.lock_rows(&[key(1)], &waiting).await.unwrap()[0].value, Some(value(10)));
    assert_eq!(lock_in_new_txn(&local, &[key(1)], RowLockMode::KeyShare).await.err(), refusal);

    large.delete(key(1)).unwrap();
    large.spill().await.unwrap();
    assert_eq!(lock_in_new_txn(&local, &[key(1)], RowLockMode::KeyShare).await.err(), refusal);
}

/// A child that is added while the stronger lock is lost would escape the search for children.
#[tokio::test]
async fn a_delete_after_a_spilled_update_fails_if_its_lock_was_lost() {
    let local = start_with_ten_rows().await;
    let large = spill_update(&local).await;
    large.lock_rows(&[key(1)], &nowait_lock(RowLockMode::KeyWrite)).await.unwrap();
    large.delete(key(1)).unwrap();
    large.guard_rows([key(1)]);

    local.elect_again();
    let sharer = local.client.begin().await.unwrap();
    let waiting = RowLock { on_locked: OnLocked::Wait, ..nowait_lock(RowLockMode::KeyShare) };
    sharer.lock_rows(&[key(1)], &waiting).await.unwrap();
    sharer.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(large.commit(CommitOptions::default()).await, Err(Error::Conflict { key: key(1) }));
}

#[tokio::test]
async fn a_lock_that_is_upgraded_while_its_write_is_sent_stays_held() {
    let config = ClientConfig { flush_keys: 1, lock_ttl: Duration::from_secs(60), ..ClientConfig::default() };
    let local = LocalKv::start_with(&[], None, config);
    let filling = local.client.begin().await.unwrap();
    filling.put(key(1), value(1)).unwrap();
    filling.commit(CommitOptions::default()).await.unwrap();

    let large = lock_in_new_txn(&local, &[key(1)], RowLockMode::NoKeyWrite).await.unwrap();
    large.put(key(1), value(10)).unwrap();
    large.make_room().await.unwrap();
    large.lock_rows(&[key(1)], &nowait_lock(RowLockMode::KeyWrite)).await.unwrap();
    large.spill().await.unwrap();

    let sharer = lock_in_new_txn(&local, &[key(1)], RowLockMode::KeyShare).await;
    assert_eq!(sharer.err(), Some(Error::RowLocked { key: key(1) }));
}

/// An `Rpc` that holds back every commit request until the test lets it through.
struct CommitGateRpc {
    service: Service,
    commit_reached: Notify,
    gate: Semaphore,
}

#[async_trait]
impl Rpc for CommitGateRpc {
    async fn call(&self, _: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        if matches!(request.body, Some(Body::Commit(_))) {
            self.commit_reached.notify_one();
            // The test lets the request through by closing the semaphore, so an error is expected.
            let _ = self.gate.acquire().await;
        }
        Ok(self.service.call(request).await)
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

/// An `Rpc` that refuses the next `refusals` requests, as flow control does.
struct ThrottlingRpc {
    service: Service,
    refusals: AtomicU64,
}

#[async_trait]
impl Rpc for ThrottlingRpc {
    async fn call(&self, _: StoreId, request: KvRequest) -> Result<Reply, RpcError> {
        if self.refusals.try_update(Ordering::SeqCst, Ordering::SeqCst, |count| count.checked_sub(1)).is_err() {
            return Ok(self.service.call(request).await);
        }
        let mut reply = Reply::default();
        reply.response.region_error = Some(raftstore::debt::flow_control_error(RegionId(2)));
        Ok(reply)
    }

    fn local_store(&self) -> Option<StoreId> {
        None
    }
}

fn throttled_client(local: &LocalKv, config: ClientConfig) -> (Client, Arc<ThrottlingRpc>) {
    let rpc = Arc::new(ThrottlingRpc { service: local.service.clone(), refusals: AtomicU64::new(0) });
    (Client::with_config(rpc.clone(), local.pd.clone(), local.clock.clone(), local.spawn.clone(), config), rpc)
}

#[tokio::test]
async fn a_transaction_spills_early_after_flow_control_has_refused_a_write() {
    let local = LocalKv::start(&[], None);
    let (client, rpc) = throttled_client(&local, ClientConfig::default());
    let large = client.begin().await.unwrap();
    large.put(key(1), Bytes::from(vec![7; 2 << 20])).unwrap();
    large.make_room().await.unwrap();
    assert!(!large.has_spilled());

    let small = client.begin().await.unwrap();
    small.put(key(2), value(2)).unwrap();
    rpc.refusals.store(1, Ordering::SeqCst);
    small.commit(CommitOptions::default()).await.unwrap();

    large.make_room().await.unwrap();
    assert!(large.has_spilled());
    large.commit(CommitOptions::default()).await.unwrap();
}

/// Buffers `rows` rows that each take a request of their own.
async fn begin_large(client: &Client, rows: u64) -> Txn {
    let txn = client.begin().await.unwrap();
    (0..rows).for_each(|n| txn.put(key(n), Bytes::from(vec![7; 400_000])).unwrap());
    txn
}

fn within_lease(end: Timestamp) -> CommitOptions {
    CommitOptions { max_commit_ts: Some(crate::CommitBound::new(move || end)), ..CommitOptions::default() }
}

#[tokio::test]
async fn a_buffered_commit_waits_for_flow_control_beyond_its_deadline() {
    // A one-phase, an async and a two-phase commit.
    for rows in [1, 2, 4] {
        let local = LocalKv::start_in_virtual_time(&[], ClientConfig::default());
        let config = ClientConfig { operation_timeout: Duration::from_secs(2), ..ClientConfig::default() };
        let (client, rpc) = throttled_client(&local, config);
        let txn = begin_large(&client, rows).await;

        // Each refusal asks for a pause of 100 ms.
        rpc.refusals.store(40, Ordering::SeqCst);
        txn.commit(within_lease(Timestamp::MAX)).await.unwrap();
        assert_eq!(committed_rows(&local.client).await.len() as u64, rows);
    }
}

#[tokio::test]
async fn an_interrupt_or_the_end_of_its_lease_ends_a_commit_that_waits_for_flow_control() {
    let local = LocalKv::start_in_virtual_time(&[], ClientConfig::default());
    let config = ClientConfig { operation_timeout: Duration::from_secs(2), ..ClientConfig::default() };
    let (client, rpc) = throttled_client(&local, config);
    rpc.refusals.store(u64::MAX, Ordering::SeqCst);

    let txn = begin_large(&client, 4).await;
    let interrupt = async {
        local.clock.sleep(Duration::from_secs(3)).await;
        txn.commit_gate().close()
    };
    let (outcome, may_be_decided) = futures::future::join(txn.commit(within_lease(Timestamp::MAX)), interrupt).await;
    assert!(matches!(outcome, Err(Error::Unavailable(reason)) if reason.contains("interrupted")));
    assert!(!may_be_decided);

    let txn = begin_large(&client, 1).await;
    let outcome = txn.commit(within_lease(txn.start_ts())).await;
    assert!(matches!(outcome, Err(Error::Unavailable(reason)) if reason.contains("behind with flushes")));
}

#[tokio::test]
async fn a_rollback_to_a_savepoint_does_not_wait_for_flow_control_without_end() {
    let config = ClientConfig { spill_bytes: 0, operation_timeout: Duration::from_secs(2), ..ClientConfig::default() };
    let local = LocalKv::start(&[], None);
    let (client, rpc) = throttled_client(&local, config);
    let txn = client.begin().await.unwrap();
    let savepoint = txn.savepoint();
    txn.put(key(1), value(1)).unwrap();
    txn.make_room().await.unwrap();

    rpc.refusals.store(u64::MAX, Ordering::SeqCst);
    assert!(matches!(txn.roll_back_to(&savepoint).await, Err(Error::Unavailable(_))));
}

/// Spills ten values of 2 MiB, overwrites them after a savepoint, and rolls back to it. These small requests make the
/// store rewrite 20 MiB of locks, and the long values must survive.
#[tokio::test]
async fn small_requests_rewrite_more_long_locks_than_one_batch_holds() {
    let local = LocalKv::start_with(&[], None, ClientConfig { spill_bytes: 0, ..ClientConfig::default() });
    let txn = local.client.begin().await.unwrap();
    let write_all = async |value: &Bytes| {
        (0..10).for_each(|n| txn.put(key(n), value.clone()).unwrap());
        txn.make_room().await.unwrap();
    };
    let long = Bytes::from(vec![7; 2 << 20]);
    let short = value(0);
    write_all(&long).await;
    let savepoint = txn.savepoint();
    write_all(&short).await;
    assert!(scan_rows(&txn, false).await.values().eq([&short; 10]));
    txn.roll_back_to(&savepoint).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    assert!(committed_rows(&local.client).await.values().eq([&long; 10]));
}

/// Pauses a large transaction after it has taken its commit timestamp, but before it commits its primary. Reads its key
/// during that pause, and again at the same snapshot after the commit. Returns both values.
async fn read_during_and_after_commit(plant: PlantedSlot) -> [Option<Bytes>; 2] {
    let config = ClientConfig { spill_bytes: 0, spill_rows: 0, plant, ..ClientConfig::default() };
    let local = LocalKv::start_with(&[], None, config.clone());
    let gate = Arc::new(CommitGateRpc {
        service: local.service.clone(),
        commit_reached: Notify::new(),
        gate: Semaphore::const_new(0),
    });
    let writer = Client::with_config(gate.clone(), local.pd.clone(), local.clock.clone(), local.spawn.clone(), config);

    let txn = writer.begin().await.unwrap();
    txn.put(key(1), value(1)).unwrap();
    txn.make_room().await.unwrap();

    let reading = async {
        gate.commit_reached.notified().await;
        let reader = local.client.begin().await.unwrap();
        let before = reader.get(&key(1)).await.unwrap();
        gate.gate.close();
        (reader, before)
    };

    let (committed, (reader, before)) = futures::future::join(txn.commit(CommitOptions::default()), reading).await;
    committed.unwrap();
    assert_eq!(local.client.get_latest(&key(1)).await.unwrap(), Some(value(1)));
    [before, reader.get(&key(1)).await.unwrap()]
}

#[tokio::test]
async fn bypassed_txn_stays_invisible() {
    assert_eq!(read_during_and_after_commit(PlantedSlot::default()).await, [None, None]);
}

#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn detects_bypass_without_push() {
    let plant = PlantedSlot::of(crate::planted::Planted::SkipMinCommitTsPush);
    assert_eq!(read_during_and_after_commit(plant).await, [None, Some(value(1))]);
}
