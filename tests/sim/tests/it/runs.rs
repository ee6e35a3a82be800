//! Directed scenarios for the invariants of run locks that need a cluster. `kv`'s test `local::runs` has the others.

use std::time::Duration;

use bytes::Bytes;
use kv::CommitOptions;
use proto::keyspace::FIRST_USER_TABLE;
use sim::{cluster::Bug, faults::FaultTarget, runtime::NodeIndex, sql::row_key};

use super::fixture::{CATCH_UP, Fixture, simulate};

const LEADER: NodeIndex = 0;
/// The node that writes the run. It restarts, and then has the run as a follower.
const WRITER: NodeIndex = 2;
const ROWS: i64 = 8;
/// The time in which a node restarts, and idle regions begin to hibernate.
const QUIET: Duration = Duration::from_secs(15);

fn key(id: i64) -> Bytes {
    row_key(FIRST_USER_TABLE, id)
}

fn has_runs(fixture: &Fixture, node: NodeIndex) -> bool {
    !fixture.cluster.store(node).unwrap().engine_snapshot().runs().is_empty()
}

/// Commits `ROWS` rows, and crashes their writer before it resolves its run. Row 0 is the primary.
async fn leave_committed_run(fixture: &Fixture) {
    fixture.place_system_leaders(LEADER, LEADER).await;
    fixture.transfer_leader(&key(0), LEADER).await;
    let client = fixture.client(WRITER).kv().clone();
    let txn = client.begin().await.unwrap();
    for id in 0..ROWS {
        txn.put(key(id), "new").unwrap();
    }
    txn.spill().await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    drop(txn);
    fixture.cluster.crash(WRITER);
    fixture.sleep(CATCH_UP).await;
    fixture.cluster.boot(WRITER);
    fixture.sleep(QUIET).await;
    assert!(has_runs(fixture, LEADER) && has_runs(fixture, WRITER));
}

async fn has_all_rows(txn: kv::Txn) -> bool {
    txn.get_many(&Vec::from_iter((0..ROWS).map(key))).await.unwrap().iter().all(Option::is_some)
}

async fn split_keeps_rows(fixture: Fixture) -> bool {
    leave_committed_run(&fixture).await;
    fixture.split_at(&[key(3), key(ROWS - 1)]).await;
    fixture.transfer_leader(&key(3), WRITER).await;
    let client = fixture.client(LEADER).kv().clone();
    has_all_rows(client.begin().await.unwrap()).await
}

async fn follower_finds_rows(fixture: Fixture) -> bool {
    leave_committed_run(&fixture).await;
    let client = fixture.client(WRITER).kv().clone();
    let ts = client.timestamp().await.unwrap();
    // Writes keep the region awake until its followers may serve `ts`.
    for _ in 0..20 {
        let txn = client.begin().await.unwrap();
        txn.put(key(ROWS), "other").unwrap();
        txn.commit(CommitOptions::default()).await.unwrap();
        fixture.sleep(Duration::from_millis(200)).await;
    }
    has_all_rows(client.begin_near(ts)).await
}

async fn gc_resolves_run(fixture: Fixture) -> bool {
    leave_committed_run(&fixture).await;
    let views = fixture.cluster.store(LEADER).unwrap().views();
    assert!(views.iter().any(|view| view.asleep && view.region.range.contains(&key(0))));
    let client = fixture.client(LEADER).kv().clone();
    client.finish_older(client.timestamp().await.unwrap()).await;
    !has_runs(&fixture, LEADER) && has_all_rows(client.begin().await.unwrap()).await
}

#[test]
fn a_split_cuts_a_run() {
    assert!(simulate(Bug::None, split_keeps_rows));
}

#[cfg(feature = "planted-bugs")]
#[test]
#[should_panic(expected = "a run crosses the border")]
fn an_uncut_run_is_found() {
    simulate(Bug::Store(raftstore::Planted::UncutRun), split_keeps_rows);
}

#[test]
fn a_follower_does_not_read_past_a_run() {
    assert!(simulate(Bug::None, follower_finds_rows));
    #[cfg(feature = "planted-bugs")]
    assert!(!simulate(Bug::Kv(kv::planted::Planted::FollowerSkipsRuns), follower_finds_rows));
}

#[test]
fn an_old_run_of_a_hibernating_region_is_resolved() {
    assert!(simulate(Bug::None, gc_resolves_run));
    #[cfg(feature = "planted-bugs")]
    assert!(!simulate(Bug::Kv(kv::planted::Planted::GcSkipsRuns), gc_resolves_run));
}
