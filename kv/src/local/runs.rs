//! Tests of the invariants of run locks on one store. Each scenario returns whether its invariant holds, and runs
//! without and with the bug that breaks it. The simulator's `runs.rs` covers splits, followers and hibernation.

use proto::wire::{
    CommitRequest, Mutation, MutationKind, PrewriteRequest, SortedWrites, ValidateRequest, key_error, kv_request::Body,
    kv_response,
};

use super::*;
use crate::{CommitOptions, FeedOptions, SortedRunBuilder, SortedWrite, planted::PlantedSlot};

const PRIMARY: Bytes = Bytes::from_static(b"a");
/// The keys of the run. They lie in another region than the primary.
const LOCK_RUN_KEYS: [&str; 3] = ["k", "l", "m"];
const TTL: Duration = Duration::from_secs(60);

/// Starts a store on which `LOCK_RUN_KEYS` have the value "old".
async fn start_store(plant: PlantedSlot) -> LocalKv {
    let config = ClientConfig { plant, lock_ttl: TTL, ..ClientConfig::default() };
    let local = LocalKv::start_with(&["h".into()], None, config);
    let grant = SafePointGrant { refuse_below: 0, collect_below: 0, lease_ms: 3_600_000 };
    local.service.safe_point_granted(local.clock.now(), &grant);
    let txn = local.client.begin().await.unwrap();
    LOCK_RUN_KEYS.into_iter().for_each(|key| txn.put(key, "old").unwrap());
    txn.commit(CommitOptions::default()).await.unwrap();
    local
}

async fn call_store(local: &LocalKv, key: &[u8], body: Body) -> kv_response::Body {
    let (_, reply) = local.client.call(key, local.client.new_operation_deadline(), || body.clone()).await.unwrap();
    reply.response.body.unwrap()
}

fn prewrite_request(start_ts: Timestamp) -> PrewriteRequest {
    let start_ts = start_ts.0;
    let ttl_ms = TTL.as_millis() as u64;
    PrewriteRequest { start_ts, ttl_ms, primary: PRIMARY, allows_runs: true, ..Default::default() }
}

fn has_runs(local: &LocalKv) -> bool {
    !local.store.engine.snapshot().runs().is_empty()
}

/// Locks the primary and `LOCK_RUN_KEYS` with the value "new". Returns the start timestamp.
async fn prewrite_all(local: &LocalKv) -> Timestamp {
    let start_ts = local.pd.now();
    let put = |key| Mutation { kind: MutationKind::Put as i32, key, value: "new".into(), ..Default::default() };
    for mutations in [vec![put(PRIMARY)], LOCK_RUN_KEYS.map(Bytes::from).map(put).to_vec()] {
        let first = mutations[0].key.clone();
        call_store(local, &first, Body::Prewrite(PrewriteRequest { mutations, ..prewrite_request(start_ts) })).await;
    }
    start_ts
}

/// Sets `LOCK_RUN_KEYS` to "new" like a client that dies after the commit of its primary, and so leaves its run behind.
async fn commit_only_primary(local: &LocalKv) {
    let start_ts = prewrite_all(local).await.0;
    let commit_ts = local.pd.now().0;
    let commit = CommitRequest { start_ts, commit_ts, keys: vec![PRIMARY], ..Default::default() };
    call_store(local, &PRIMARY, Body::Commit(commit)).await;
    assert!(has_runs(local));
}

async fn read(local: &LocalKv) -> Bytes {
    local.client.begin().await.unwrap().get(b"l").await.unwrap().unwrap()
}

/// Returns the values of `LOCK_RUN_KEYS` as a scan finds them.
async fn scan_values(local: &LocalKv) -> Vec<Bytes> {
    let txn = local.client.begin().await.unwrap();
    let mut scan = txn.scan(crate::ScanOptions::default());
    let mut rows = BTreeMap::<Bytes, Bytes>::new();
    while let Some(page) = scan.next_page().await.unwrap() {
        rows.extend(page.rows);
    }
    rows.remove(&b"a"[..]);
    rows.into_values().collect()
}

#[tokio::test]
async fn reads_see_a_commit_whose_locks_flow_control_leaves_in_place() {
    let local = start_store(PlantedSlot::default()).await;
    commit_only_primary(&local).await;
    local.store.is_overloaded.store(true, Ordering::SeqCst);

    assert_eq!(scan_values(&local).await, ["new"; 3]);
    assert_eq!(read(&local).await, "new");
    assert!(has_runs(&local));
}

#[tokio::test]
async fn reads_pass_a_rollback_whose_locks_flow_control_leaves_in_place() {
    let local = start_store(PlantedSlot::default()).await;
    let start_ts = prewrite_all(&local).await.0;
    let rollback = proto::wire::RollbackRequest { keys: vec![PRIMARY], start_ts };
    call_store(&local, &PRIMARY, Body::Rollback(rollback)).await;
    local.store.is_overloaded.store(true, Ordering::SeqCst);

    assert_eq!(scan_values(&local).await, ["old"; 3]);
    assert_eq!(read(&local).await, "old");
    assert!(has_runs(&local));
}

#[tokio::test]
async fn a_read_pushes_a_two_phase_commit_while_writes_are_delayed() {
    let local = start_store(PlantedSlot::default()).await;
    let start_ts = prewrite_all(&local).await.0;
    let commit_ts = local.pd.now().0;
    local.store.debt.lock().quorum = raftstore::debt::HIGH_DEBT;
    assert_eq!(read(&local).await, "old");

    let commit = CommitRequest { start_ts, commit_ts, keys: vec![PRIMARY], ..Default::default() };
    let kv_response::Body::Commit(response) = call_store(&local, &PRIMARY, Body::Commit(commit)).await else {
        panic!("not the answer to a commit");
    };
    assert!(matches!(response.error.and_then(|error| error.kind), Some(key_error::Kind::CommitTsTooLow(_))));
}

async fn a_cached_row_yields_to_a_run(local: LocalKv) -> bool {
    assert_eq!(read(&local).await, "old");
    commit_only_primary(&local).await;
    read(&local).await == "new"
}

/// The first step finds its run by a scan, and the second by the index of locks.
async fn the_feed_has_the_changes_of_a_run(local: LocalKv) -> bool {
    for _ in 0..2 {
        let since = local.pd.now();
        commit_only_primary(&local).await;
        let ranges = vec![KeyRange::new("h", "z")];
        let until = local.pd.now();
        let mut scan = local.client.changes(FeedOptions { ranges, since, until, old_values: false });
        let mut count = 0;
        while let Some(page) = scan.next_page().await.unwrap() {
            count += page.len();
        }
        if count != LOCK_RUN_KEYS.len() {
            return false;
        }
    }
    true
}

async fn no_run_stays_below_the_safe_point(local: LocalKv) -> bool {
    commit_only_primary(&local).await;
    local.client.finish_older(local.pd.now()).await;
    !has_runs(&local) && read(&local).await == "new"
}

/// Validating a serializable read of "l" must meet its lock, although that lies in the middle of a run (packed locks).
async fn validation_stops_inside_a_run(local: LocalKv) -> bool {
    let start_ts = local.pd.now().0;
    let spans = vec![(&KeyRange::new("l", "m")).into()];
    commit_only_primary(&local).await;
    let request = ValidateRequest { spans, start_ts, at_ts: local.pd.now().0, ..Default::default() };
    let kv_response::Body::Validate(response) = call_store(&local, b"l", Body::Validate(request)).await else {
        panic!("not the answer to a validation");
    };
    matches!(response.error.and_then(|error| error.kind), Some(key_error::Kind::Locked(_)))
}

/// A request is repeated at once, after a newer write of its keys, and after the commit.
async fn a_late_run_changes_nothing(local: LocalKv) -> bool {
    let txn = local.client.begin().await.unwrap();
    let mut rows = SortedRunBuilder::default();
    let write = SortedWrite { kind: MutationKind::Put, tag: 0, value: b"late" };
    for key in LOCK_RUN_KEYS {
        rows.push(key.as_bytes(), write.encode(&mut Vec::new()));
    }
    let rows = rows.sort().unwrap();
    let writes = SortedWrites { rows: rows.bytes().clone(), seen_ts: txn.start_ts().0, ..Default::default() };
    let request = PrewriteRequest { spill: 2, sorted: Some(Box::new(writes)), ..prewrite_request(txn.start_ts()) };
    let repeat = || call_store(&local, b"k", Body::Prewrite(request.clone()));

    txn.put(PRIMARY, "new").unwrap();
    let part = txn.send_sorted(rows, txn.start_ts(), crate::LockOrder::Any).await.unwrap();
    assert_eq!(txn.finish_sorted(&part).await.unwrap().first_key(), None);
    assert!(matches!(repeat().await, kv_response::Body::Prewrite(response) if response.skipped.is_empty()));

    for key in LOCK_RUN_KEYS {
        txn.put(key, "new").unwrap();
    }
    txn.spill().await.unwrap();
    repeat().await;
    if txn.get(b"l").await.unwrap().unwrap() != "new" {
        return false;
    }

    txn.commit(CommitOptions::default()).await.unwrap();
    assert_eq!(read(&local).await, "new");
    repeat().await;
    !has_runs(&local) && read(&local).await == "new"
}

macro_rules! invariants {
    ($($name:ident: $scenario:ident, $bug:ident;)*) => {$(
        #[tokio::test]
        async fn $name() {
            assert!($scenario(start_store(PlantedSlot::default()).await).await, "the invariant is broken");
            #[cfg(feature = "planted-bugs")]
            {
                let plant = PlantedSlot::of(crate::planted::Planted::$bug);
                assert!(!$scenario(start_store(plant).await).await, "the planted bug is not found");
            }
        }
    )*};
}

invariants! {
    caches: a_cached_row_yields_to_a_run, CachesSkipRuns;
    change_feed: the_feed_has_the_changes_of_a_run, FeedSkipsRuns;
    garbage_collection: no_run_stays_below_the_safe_point, GcSkipsRuns;
    validation: validation_stops_inside_a_run, ValidationSkipsRuns;
    idempotence: a_late_run_changes_nothing, LateRunReplacesWrite;
}
