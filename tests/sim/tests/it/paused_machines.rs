//! Leases on a machine whose monotonic clock stops while it is paused, and on machines whose wall clocks step.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, join, select};
use proto::{Term, keyspace::user_table};
use sim::{cluster::Bug, faults::FaultTarget, runtime::NodeIndex, sql::row_key};

use crate::fixture::{CATCH_UP, Fixture, NODES, fixed_delay, run, simulate, simulate_with_joiners};

/// A pause that outlasts an election and the catalog lease.
const PAUSE: Duration = Duration::from_secs(20);
const SCHEMA: &str = "CREATE TABLE t (id bigint PRIMARY KEY, v bigint); INSERT INTO t VALUES (1, 1)";

/// What the wall clock shows when a machine resumes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WallClock {
    Right,
    /// It has stood still too, so that no clock can tell.
    Stopped,
}

/// Pauses the machine of `node`, and runs `meanwhile`. Returns when it resumes, cut off from all others.
pub async fn pause_machine(
    fixture: &Fixture,
    node: NodeIndex,
    wall_clock: WallClock,
    meanwhile: impl Future<Output = ()>,
) {
    for other in (0..fixture.cluster.nodes()).filter(|other| *other != node) {
        fixture.cluster.network().cut(node, other);
        fixture.cluster.network().cut(other, node);
    }

    let end = fixture.world.now() + PAUSE;
    fixture.world.pause_machine(node, PAUSE);
    meanwhile.await;
    assert!(fixture.world.now() < end, "the others have not finished during the pause");

    fixture.sleep(end - fixture.world.now() - Duration::from_nanos(1)).await;
    if wall_clock == WallClock::Stopped {
        fixture.cluster.jump_clock(node, -(PAUSE.as_millis() as i64));
    }
}

/// Returns the key of the row with the id 1.
pub async fn first_row_key(fixture: &Fixture, table: &str) -> Bytes {
    let [_, indexes] = fixture.borders(table).await;
    row_key(user_table(&indexes).unwrap(), 1)
}

/// Returns whether node 0, which has led all regions and PD, answers with a value that was replaced during its pause.
fn is_leaders_read_stale(wall_clock: WallClock) -> bool {
    simulate(Bug::None, move |fixture| async move {
        let mut reader = fixture.client(0);
        run(&mut reader, SCHEMA).await;
        let [table_start, _] = fixture.borders("t").await;
        fixture.place_system_leaders(0, 0).await;
        fixture.transfer_leader(&table_start, 0).await;
        fixture.sleep(CATCH_UP).await;
        run(&mut reader, "SELECT v FROM t WHERE id = 1").await;

        // The KV client is asked, because a statement would already be stopped by its catalog lease.
        let client = reader.gateway().client().clone();
        let key = first_row_key(&fixture, "t").await;
        let old_value = client.get_latest(&key).await.unwrap();
        let old_ts = client.timestamp().await.unwrap();
        assert!(old_value.is_some());

        let write = async {
            fixture.sleep(PAUSE / 2).await;
            run(&mut fixture.client(1), "UPDATE t SET v = 2 WHERE id = 1").await;
        };
        pause_machine(&fixture, 0, wall_clock, write).await;

        let (value, ts) = join(client.get_latest(&key), client.timestamp()).await;
        let is_value_stale = value.is_ok_and(|value| value == old_value);
        let is_ts_stale = ts.is_ok_and(|ts| ts.physical_ms() < old_ts.physical_ms() + PAUSE.as_millis() as u64 / 2);
        assert_eq!(is_value_stale, is_ts_stale, "PD's lease is a leader's lease");
        is_value_stale
    })
}

#[test]
fn a_paused_leader_serves_no_read_and_no_timestamp_if_its_wall_clock_can_tell() {
    assert!(!is_leaders_read_stale(WallClock::Right));
    assert!(is_leaders_read_stale(WallClock::Stopped), "the scenario leaves no lease to end");
}

/// Returns whether a gateway lets a session go on, whose advisory lock another one has taken during its pause.
fn is_lost_lock_used(wall_clock: WallClock) -> bool {
    simulate_with_joiners(Bug::None, 1, move |fixture| async move {
        let mut holder = fixture.client(NODES);
        run(&mut holder, "SELECT pg_try_advisory_lock(7)::int::bigint").await;

        let take_lock = async {
            fixture.sleep(PAUSE * 3 / 4).await;
            assert_eq!(run(&mut fixture.client(0), "SELECT pg_try_advisory_lock(7)::int::bigint").await, [1]);
        };
        pause_machine(&fixture, NODES, wall_clock, take_lock).await;

        // The links return, so that the statement does not fail for the lack of PD alone.
        fixture.cluster.network().heal();
        holder.connection().unwrap().query("SELECT 1::bigint").await.is_ok()
    })
}

#[test]
fn a_paused_gateway_learns_that_its_catalog_lease_is_over_before_its_next_statement() {
    assert!(!is_lost_lock_used(WallClock::Right));
    assert!(is_lost_lock_used(WallClock::Stopped), "the scenario leaves no lease to end");
}

fn terms(fixture: &Fixture) -> Vec<Term> {
    fixture.cluster.store(0).unwrap().statuses().iter().map(|status| status.view.term).collect()
}

#[test]
fn steps_of_wall_clocks_cost_no_transaction_no_lock_and_no_election() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        run(&mut fixture.client(0), SCHEMA).await;
        fixture.sleep(CATCH_UP).await;
        fixture.cluster.network().set_quality(fixed_delay(Duration::from_millis(2)));
        let terms_before = terms(&fixture);

        // Each clock is set ahead and right again, too briefly for PD to move away from it.
        let step_clocks = async {
            for node in (0..=NODES).cycle() {
                fixture.cluster.jump_clock(node, 3_600_000);
                fixture.sleep(Duration::from_millis(7)).await;
                fixture.cluster.jump_clock(node, -3_600_000);
            }
        };
        let transactions = async {
            for node in 0..=NODES {
                let mut client = fixture.client(node);
                run(&mut client, "BEGIN; SELECT pg_try_advisory_xact_lock(7)::int::bigint").await;
                for _ in 0..10 {
                    run(&mut client, "UPDATE t SET v = v + 1 WHERE id = 1; SELECT v FROM t WHERE id > 0").await;
                    run(&mut client, "SELECT max(a.v) FROM t a JOIN t b USING (id)").await;
                }
                run(&mut client, "COMMIT").await;
            }
            run(&mut fixture.client(0), "SELECT v FROM t WHERE id = 1").await
        };

        let Either::Left((values, _)) = select(Box::pin(transactions), Box::pin(step_clocks)).await else {
            unreachable!("the clocks step for ever");
        };
        assert_eq!(values, [41]);
        assert_eq!(terms(&fixture), terms_before);
    });
}

#[test]
fn a_step_of_its_wall_clock_cuts_no_gateway_off() {
    simulate(Bug::None, |fixture| async move {
        let mut client = fixture.client(0);
        run(&mut client, "SELECT 1::bigint").await;

        fixture.cluster.jump_clock(0, 100);
        let gateway = client.gateway();
        assert!(!gateway.leased_catalog().unwrap().holds(), "the lease is in doubt");
        assert!(gateway.lease_age().is_some());
    });
}
