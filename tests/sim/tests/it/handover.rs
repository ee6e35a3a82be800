//! Directed scenarios for the handover of row locks: one that is in time, one that is late, and one that is lost.

use std::time::Duration;

use raftstore::Target;
use sim::{cluster::Bug, machines::store_of, sql::SqlClient};

use super::fixture::{CATCH_UP, Fixture, run, simulate};

/// Outlasts a new leader's wait for an announced handover.
const LONG_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Handover {
    InTime,
    Late,
    Lost,
}

/// What has happened to a row whose leader was transferred while a transaction held its lock.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    has_other_got_row: bool,
    has_holder_committed: bool,
}

async fn gets_row(client: &mut SqlClient) -> bool {
    !run(client, "SELECT id FROM t FOR UPDATE SKIP LOCKED").await.is_empty()
}

async fn commits(client: &mut SqlClient) -> bool {
    client.connection().unwrap().query("COMMIT").await.is_ok()
}

async fn transfer_locked_row(fixture: Fixture, handover: Handover) -> Outcome {
    let mut holder = fixture.client(0);
    let mut other = fixture.client(2);
    run(&mut holder, "CREATE TABLE t (id bigint PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    let [rows, _] = fixture.borders("t").await;
    fixture.transfer_leader(&rows, 1).await;
    fixture.sleep(CATCH_UP).await;
    run(&mut holder, "BEGIN; SELECT id FROM t FOR UPDATE").await;

    let store = fixture.cluster.store(1).unwrap();
    let (service, client) = fixture.cluster.kv(1).unwrap();
    let status = store.statuses().into_iter().rfind(|status| status.view.region.range.contains(&rows)).unwrap();
    let target = Target { region: status.view.region.id, epoch: status.view.region.epoch, term: None };
    let leader_move = service.begin_move(&client, &target).await.unwrap();

    // The handover is sent when this future ends, so what it does after the transfer happens before that.
    let mut has_other_got_row = false;
    let mut has_holder_committed = false;
    let transfer = async {
        store.transfer_leader(&target, store_of(2)).await?;
        if handover != Handover::InTime {
            fixture.sleep(LONG_DELAY).await;
            has_other_got_row = gets_row(&mut other).await;
        }
        if handover == Handover::Lost {
            has_holder_committed = commits(&mut holder).await;
        }
        Ok(())
    };
    leader_move.transfer(store_of(2), transfer).await.unwrap();

    // The lock must outlive its TTL at the new leader, which its holder has never asked.
    if handover == Handover::InTime {
        fixture.sleep(2 * LONG_DELAY).await;
        has_other_got_row = gets_row(&mut other).await;
    }
    if handover != Handover::Lost {
        has_holder_committed = commits(&mut holder).await;
    }
    Outcome { has_other_got_row, has_holder_committed }
}

fn outcome(bug: Bug, handover: Handover) -> Outcome {
    simulate(bug, move |fixture| transfer_locked_row(fixture, handover))
}

#[test]
fn a_row_lock_outlasts_a_transfer_only_if_its_handover_is_in_time() {
    assert_eq!(outcome(Bug::None, Handover::InTime), Outcome { has_other_got_row: false, has_holder_committed: true });
    for handover in [Handover::Late, Handover::Lost] {
        assert_eq!(outcome(Bug::None, handover), Outcome { has_other_got_row: true, has_holder_committed: false });
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn trusting_a_lost_or_late_handover_is_found() {
    use kv::planted::Planted::{InstallLateHandover, TrustLostHandover};
    for (bug, handover) in [(TrustLostHandover, Handover::Lost), (InstallLateHandover, Handover::Late)] {
        assert_eq!(outcome(Bug::Kv(bug), handover), Outcome { has_other_got_row: true, has_holder_committed: true });
    }
}
