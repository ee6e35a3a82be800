//! Tests of the leader's half of read leases. The simulator has the followers.

use proto::{
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix, table_range},
    wire::{
        GetRequest, KvResponse, Mutation, PrewriteRequest, RequestHeader, UnsafeDeleteRangeRequest, kv_request::Body,
        kv_response,
    },
};

use super::*;
use crate::{
    CacheLimits, CommitOptions, ReadLeaseLimits, SortedRunBuilder, planted::PlantedSlot, protocol::READ_LEASE_DURATION,
};

const TABLE_ID: u64 = FIRST_USER_TABLE;
const WRITE_FREE_TIME_BEFORE_LEASE: Duration = Duration::from_millis(200);

fn key(table: u64) -> Bytes {
    index_prefix(SQL_KEYSPACE, table, 0)
}

async fn call_store(local: &LocalKv, body: Body) -> KvResponse {
    let region = &local.store.regions[0];
    let header = RequestHeader { region_id: region.id.0, epoch: Some(region.epoch.into()), ..Default::default() };
    local.service.call(KvRequest { header: Some(header), body: Some(body) }).await.response
}

/// Asks for a lease with a key that no test writes.
async fn gets_lease(local: &LocalKv, table: u64) -> bool {
    let keys = vec![index_prefix(SQL_KEYSPACE, table, 1)];
    let response = call_store(local, Body::Get(GetRequest { keys, wants_lease: true, ..Default::default() })).await;
    matches!(response.body, Some(kv_response::Body::Get(get)) if get.lease_index.is_some())
}

async fn gets_lease_after_quiet_period(local: &LocalKv, table: u64) -> bool {
    assert!(!gets_lease(local, table).await);
    local.clock.sleep(WRITE_FREE_TIME_BEFORE_LEASE).await;
    gets_lease(local, table).await
}

async fn write(local: &LocalKv, table: u64) -> Timestamp {
    let txn = local.client.begin().await.unwrap();
    txn.put(key(table), "value").unwrap();
    txn.commit(CommitOptions::default()).await.unwrap()
}

/// Starts a store that has just granted a lease on `TABLE_ID`, and returns the end of that lease.
async fn start_leased_store(plant: PlantedSlot) -> (LocalKv, Instant) {
    let local = LocalKv::start_in_virtual_time(&[], ClientConfig { plant, ..ClientConfig::default() });
    let limits = CacheLimits {
        read_leases: ReadLeaseLimits { quiet_period: WRITE_FREE_TIME_BEFORE_LEASE },
        ..CacheLimits::default()
    };
    let local = LocalKv { service: local.service.with_caches(limits), ..local };
    write(&local, TABLE_ID).await;
    assert!(gets_lease_after_quiet_period(&local, TABLE_ID).await);
    let end = local.clock.now() + READ_LEASE_DURATION;
    (local, end)
}

#[tokio::test]
async fn only_a_write_of_the_leased_table_waits_and_stops_renewals() {
    let (local, end) = start_leased_store(PlantedSlot::default()).await;
    write(&local, TABLE_ID + 1).await;
    assert!(local.clock.now() < end && gets_lease(&local, TABLE_ID).await);
    write(&local, TABLE_ID).await;
    assert!(local.clock.now() >= end && gets_lease_after_quiet_period(&local, TABLE_ID).await);
    assert!(!gets_lease_after_quiet_period(&local, FIRST_USER_TABLE - 1).await);
}

#[cfg(feature = "planted-bugs")]
#[tokio::test]
async fn a_write_under_a_lease_is_found() {
    let (local, end) = start_leased_store(PlantedSlot::of(crate::planted::Planted::WriteUnderReadLease)).await;
    write(&local, TABLE_ID).await;
    assert!(local.clock.now() < end);
}

/// While a write of a table is held back in replication, no read lease on that table is granted.
#[tokio::test]
async fn a_write_from_before_the_first_request_prevents_leases_until_it_is_applied() {
    let (local, _) = start_leased_store(PlantedSlot::default()).await;
    let gate = local.store.replication_gate.write().await;
    let ask = async {
        local.clock.sleep(READ_LEASE_DURATION).await;
        assert!(!gets_lease_after_quiet_period(&local, TABLE_ID + 1).await);
        drop(gate);
    };
    futures::future::join(write(&local, TABLE_ID + 1), ask).await;
    assert!(gets_lease(&local, TABLE_ID + 1).await);
}

/// A one-phase commit of a leased table has timestamps from before another commit. It must commit above that one. If it
/// demands its exact old timestamp, it falls back to two phases (`commit_ts` 0).
#[tokio::test]
async fn a_write_commits_above_all_that_had_ended_during_the_lease() {
    for is_exact in [false, true] {
        let (local, _) = start_leased_store(PlantedSlot::default()).await;
        let start_ts = local.pd.now().0;
        let early_ts = local.pd.now().0;
        let other_commit = write(&local, TABLE_ID + 1).await;

        let request = PrewriteRequest {
            mutations: vec![Mutation { key: key(TABLE_ID), ..Default::default() }],
            primary: key(TABLE_ID),
            start_ts,
            validated_ts: if is_exact { early_ts } else { 0 },
            try_one_pc: true,
            ttl_ms: 60_000,
            ..Default::default()
        };
        let body = call_store(&local, Body::Prewrite(request)).await.body;

        let Some(kv_response::Body::Prewrite(response)) = body else { panic!("{body:?}") };
        let commit_ts = response.one_pc_commit_ts;
        assert!(response.errors.is_empty() && if is_exact { commit_ts == 0 } else { commit_ts > other_commit.0 });
    }
}

/// During a read lease, a leader transfer passes on its remaining time, a range deletion is refused, and a bulk load
/// waits for its end.
#[tokio::test]
async fn handovers_range_deletions_and_loads_respect_a_lease() {
    let (local, end) = start_leased_store(PlantedSlot::default()).await;
    let handover = local.take_row_locks(&local.store.regions[0], TERM);
    assert!(Duration::from_micros(handover.grace_us) >= READ_LEASE_DURATION);
    let range = Some((&table_range(SQL_KEYSPACE, TABLE_ID)).into());
    let delete = Body::UnsafeDeleteRange(UnsafeDeleteRangeRequest { range });
    assert!(call_store(&local, delete.clone()).await.region_error.is_some());
    let mut run = SortedRunBuilder::default();
    run.push(&key(TABLE_ID), b"value");
    let rejects_duplicates = false;
    local.client.load(local.pd.now(), run.sort().unwrap(), rejects_duplicates).await.unwrap();
    assert!(local.clock.now() >= end && call_store(&local, delete).await.region_error.is_none());
}
