//! A directed scenario for prepared transactions: a row lock without a write outlives its region's leader.

use sim::cluster::Bug;

use super::fixture::{CATCH_UP, Fixture, run, simulate};

/// Returns whether a prepared child still protects its parent under a new leader.
async fn parent_stays_locked(fixture: Fixture) -> bool {
    let mut first = fixture.client(0);
    let mut second = fixture.client(1);
    let schema = "CREATE TABLE parent (id bigint PRIMARY KEY); INSERT INTO parent VALUES (1);
        CREATE TABLE child (id bigint PRIMARY KEY REFERENCES parent)";
    run(&mut first, schema).await;
    let [parents, _] = fixture.borders("parent").await;
    fixture.transfer_leader(&parents, 0).await;
    run(&mut first, "BEGIN; INSERT INTO child VALUES (1); PREPARE TRANSACTION 'child'").await;
    first.hang_up();
    fixture.transfer_leader(&parents, 2).await;
    fixture.sleep(CATCH_UP).await;
    let is_locked = run(&mut second, "SELECT id FROM parent FOR UPDATE SKIP LOCKED").await.is_empty();
    assert_eq!(run(&mut second, "COMMIT PREPARED 'child'; SELECT id FROM child").await, [1]);
    assert_eq!(run(&mut second, "SELECT id FROM parent FOR UPDATE").await, [1]);
    is_locked
}

#[test]
fn a_new_leader_knows_the_row_locks_of_prepared_transactions() {
    assert!(simulate(Bug::None, parent_stays_locked));
    #[cfg(feature = "planted-bugs")]
    assert!(!simulate(Bug::Kv(kv::planted::Planted::ForgetDurableLocks), parent_stays_locked));
}
