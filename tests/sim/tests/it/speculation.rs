//! Speculative statements ([`kv::Speculation`]) have the results and the locks of ordinary ones.
//!
//! ```text
//!   LEADER (tables) ── slow ──► GATEWAY (speculates)        all other links are fast, also those of PD's node
//! ```
//!
//! A commit through the leader ends long before the gateway's replica hears of it, so the gateway's next statement reads
//! stale rows. The tests also check the leaders' answers, because a statement that does not speculate would pass too.

use std::time::Duration;

#[cfg(feature = "planted-bugs")]
use kv::planted::Planted;
use kv::{CommitOptions, CommitTsFloor};
use sim::{
    cluster::Bug,
    runtime::{NodeIndex, Owner},
    sql::{FIRST_STORAGE_ID, SqlClient, row_key},
};

use self::Validation::{Accepted, NotRequested, Refused};
use crate::fixture::{CATCH_UP, DELAY, Fixture, NODES, fixed_delay, run, simulate, sqlstate};

const LEADER: NodeIndex = 0;
/// The node that leads PD, the catalog and the sequences.
const PD: NodeIndex = 1;
const GATEWAY: NodeIndex = 2;
/// The delay of a slow link: many times that of a commit, and far below the election timeout.
const LAG: Duration = Duration::from_millis(100);

const SCHEMA: &str = "CREATE TABLE parent (id bigint PRIMARY KEY, code bigint UNIQUE, v bigint);
    CREATE TABLE child (id bigserial PRIMARY KEY, parent bigint REFERENCES parent);
    CREATE TABLE late (id bigint PRIMARY KEY, parent bigint REFERENCES parent DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO parent SELECT g, g, 0 FROM generate_series(1, 4) g;
    INSERT INTO child VALUES (1, 1); INSERT INTO late VALUES (1, 1); ANALYZE parent, child, late";
const INCREMENT_BY_SCAN: &str = "UPDATE parent SET v = v + 1 WHERE id < 2 RETURNING v";
const INCREMENT_BY_KEYS: &str = "UPDATE parent SET v = v + 1 WHERE id IN (0, 1) RETURNING v";
const ADD_TEN: &str = "UPDATE parent SET v = v + 10 WHERE id = 1";

/// What the leaders on other nodes have answered to a statement's speculation.
#[derive(Debug, PartialEq)]
enum Validation {
    NotRequested,
    Accepted,
    Refused,
}

/// A statement's values or SQLSTATE, and its validation.
type Outcome = (Result<Vec<i64>, &'static str>, Validation);

async fn speculate(client: &mut SqlClient, statement: &str) -> Outcome {
    let before = client.world().coverage();
    let result = client.connection().unwrap().query(statement).await;
    let after = client.world().coverage();
    let validation = [("speculations refused", Refused), ("speculations accepted", Accepted)]
        .into_iter()
        .find(|(event, _)| after.get(event) > before.get(event))
        .map_or(NotRequested, |(_, validation)| validation);
    (result.map(|answer| answer.rows.concat()).map_err(|error| error.sqlstate.0), validation)
}

/// Loads [`SCHEMA`] with a region for each table. Returns a client of [`GATEWAY`] and one of [`LEADER`].
async fn set_up(fixture: &Fixture, child_leader: NodeIndex) -> (SqlClient, SqlClient) {
    run(&mut fixture.client(LEADER), SCHEMA).await;
    for (table, leader) in [("late", LEADER), ("child", child_leader), ("parent", LEADER)] {
        let borders = fixture.borders(table).await;
        fixture.split_at(&borders[..1]).await;
        fixture.transfer_leader(&borders[0], leader).await;
    }
    fixture.place_system_leaders(PD, PD).await;
    fixture.sleep(CATCH_UP).await;

    // Each node finds the leaders, with statements that `setval` keeps from speculating.
    let lock_all = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT setval('child_id_seq', 1) FROM parent FOR UPDATE;
        SELECT setval('child_id_seq', 1) FROM child FOR UPDATE; SELECT setval('child_id_seq', 1) FROM late FOR UPDATE;
        COMMIT";
    for node in 0..NODES {
        run(&mut fixture.client(node), lock_all).await;
    }

    fixture.cluster.network().degrade((LEADER, GATEWAY), fixed_delay(LAG));
    fixture.sleep(CATCH_UP).await;
    (fixture.client(GATEWAY), fixture.client(LEADER))
}

/// Runs `script` in the background after `delay`.
fn run_after(delay: Duration, mut client: SqlClient, script: &'static str) {
    let world = client.world().clone();
    let pause = world.sleep(Owner::Harness, delay);
    world.spawn(Owner::Harness, async move {
        pause.await;
        run(&mut client, script).await;
    });
}

/// Twice adds 10 through the leader, and at once 1 through the gateway. Returns the latter's outcomes and the sum.
async fn increment_stale_row(fixture: Fixture) -> (Vec<Outcome>, i64) {
    let (mut client, mut other) = set_up(&fixture, LEADER).await;
    let mut outcomes = Vec::new();
    for increment in [INCREMENT_BY_SCAN, INCREMENT_BY_KEYS] {
        run(&mut other, ADD_TEN).await;
        outcomes.push(speculate(&mut client, increment).await);
        fixture.sleep(CATCH_UP).await;
    }
    (outcomes, run(&mut other, "SELECT v FROM parent WHERE id = 1").await[0])
}

#[test]
fn a_stale_replica_loses_no_update() {
    let outcomes = vec![(Ok(vec![11]), Refused), (Ok(vec![22]), Refused)];
    assert_eq!(simulate(Bug::None, increment_stale_row), (outcomes, 22));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn ignoring_recent_writes_loses_updates() {
    let outcomes = vec![(Ok(vec![1]), Accepted), (Ok(vec![2]), Accepted)];
    assert_eq!(simulate(Bug::Kv(Planted::IgnoreRecentWrites), increment_stale_row), (outcomes, 2));
}

/// Deletes a parent. A child is committed after the children's leader has found none, and before the lock request
/// reaches the parent's leader. Returns the outcome of the DELETE and the number of orphans.
async fn delete_parent_with_late_lock(fixture: Fixture) -> (Outcome, i64) {
    let (mut client, mut other) = set_up(&fixture, PD).await;
    fixture.cluster.network().degrade((GATEWAY, LEADER), fixed_delay(2 * LAG));
    run_after(LAG / 2, fixture.client(PD), "INSERT INTO child VALUES (2, 4)");
    let outcome = speculate(&mut client, "DELETE FROM parent WHERE id = 4 RETURNING id").await;
    (outcome, run(&mut other, "SELECT count(*) FROM child WHERE parent NOT IN (SELECT id FROM parent)").await[0])
}

#[test]
fn a_child_that_commits_before_the_lock_keeps_its_parent() {
    assert_eq!(simulate(Bug::None, delete_parent_with_late_lock), ((Err("23503"), Refused), 0));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn validating_before_the_locks_leaves_an_orphan() {
    let bug = Bug::Kv(Planted::ValidateBeforeLocks);
    assert_eq!(simulate(bug, delete_parent_with_late_lock), ((Ok(vec![4]), Accepted), 1));
}

#[test]
fn an_undone_run_leaves_no_gap_in_a_serial_column() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        let insert = "INSERT INTO child (parent) SELECT id FROM parent p
            WHERE NOT EXISTS (SELECT 1 FROM child c WHERE c.parent = p.id) ORDER BY id LIMIT 1 RETURNING id, parent";
        // The second run uses the value that the first has drawn.
        run(&mut other, "INSERT INTO child (parent) VALUES (2)").await;
        assert_eq!(speculate(&mut client, insert).await, (Ok(vec![3, 3]), Refused));
        fixture.sleep(CATCH_UP).await;
        // The second run inserts nothing, and returns the value to the sequence.
        run(&mut other, "INSERT INTO child (parent) VALUES (4)").await;
        assert_eq!(speculate(&mut client, insert).await, (Ok(vec![]), Refused));
        assert_eq!(run(&mut client, "SELECT lastval()").await, [3]);
        let ids = "INSERT INTO child (parent) VALUES (1); SELECT id FROM child ORDER BY id";
        assert_eq!(run(&mut other, ids).await, [1, 2, 3, 4, 5]);
    });
}

#[test]
fn a_violation_fails_its_statement_and_keeps_earlier_writes() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut client, "BEGIN").await;
        for update in ["UPDATE parent SET code = 10 WHERE id = 1", "UPDATE child SET parent = 2 WHERE id = 1"] {
            assert_eq!(speculate(&mut client, update).await, (Ok(vec![]), Accepted), "{update}");
        }

        run(&mut client, "SAVEPOINT s").await;
        for (cause, violation, expected) in [
            ("INSERT INTO parent VALUES (5, 5, 0)", "UPDATE parent SET code = 5 WHERE id = 1", "23505"),
            ("DELETE FROM parent WHERE id = 4", "UPDATE child SET parent = 4 WHERE id = 1", "23503"),
        ] {
            run(&mut other, cause).await;
            for replica in ["stale", "current"] {
                assert_eq!(sqlstate(&mut client, violation).await, expected, "{violation} on a {replica} replica");
                run(&mut client, "ROLLBACK TO s").await;
                fixture.sleep(CATCH_UP).await;
            }
        }

        run(&mut client, "COMMIT").await;
        assert_eq!(run(&mut other, "SELECT code FROM parent ORDER BY id").await, [10, 2, 3, 5]);
        assert_eq!(run(&mut other, "SELECT parent FROM child").await, [2]);
    });
}

#[test]
fn an_error_from_a_stale_row_is_not_reported() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        let divide = "UPDATE parent SET v = 20 / v WHERE id < 2 RETURNING v";
        run(&mut other, ADD_TEN).await;
        assert_eq!(speculate(&mut client, divide).await, (Ok(vec![2]), NotRequested));
        fixture.sleep(CATCH_UP).await;
        assert_eq!(speculate(&mut client, divide).await, (Ok(vec![10]), Accepted));
    });
}

#[test]
fn a_speculative_statement_holds_its_row_locks() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut client, "BEGIN").await;
        for update in [INCREMENT_BY_SCAN, "UPDATE child SET parent = 2 WHERE id = 1 RETURNING id"] {
            assert_eq!(speculate(&mut client, update).await, (Ok(vec![1]), Accepted), "{update}");
        }

        for (row, conflicting_mode, compatible_mode) in [
            ("parent WHERE id = 1", "SHARE", "KEY SHARE"),
            ("child WHERE id = 1", "SHARE", "KEY SHARE"),
            ("parent WHERE id = 2", "UPDATE", "NO KEY UPDATE"),
        ] {
            let conflict = format!("SELECT id FROM {row} FOR {conflicting_mode} NOWAIT");
            assert_eq!(sqlstate(&mut other, &conflict).await, "55P03", "{conflict}");
            run(&mut other, &format!("SELECT id FROM {row} FOR {compatible_mode} NOWAIT")).await;
        }

        run(&mut client, "COMMIT").await;
        fixture.sleep(CATCH_UP).await;
        assert_eq!(run(&mut other, "SELECT v FROM parent ORDER BY id FOR UPDATE NOWAIT").await, [1, 0, 0, 0]);
    });
}

#[test]
fn a_busy_row_is_waited_for() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut other, "BEGIN").await;
        run(&mut other, ADD_TEN).await;
        run_after(10 * LAG, other, "COMMIT");
        // In a block, so that no retry of the transaction can hide an error.
        run(&mut client, "BEGIN").await;
        assert_eq!(speculate(&mut client, INCREMENT_BY_SCAN).await, (Ok(vec![11]), Refused));
        assert_eq!(run(&mut client, "COMMIT; SELECT v FROM parent WHERE id = 1").await, [11]);
    });
}

#[test]
fn an_undone_run_leaves_no_deferred_check_and_no_statistics() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut client, "BEGIN").await;
        let insert = "INSERT INTO late SELECT 2, v + 4 FROM parent WHERE id = 1 RETURNING parent";
        assert_eq!(speculate(&mut client, insert).await, (Ok(vec![4]), Accepted));
        run(&mut other, "UPDATE parent SET v = 1 WHERE id = 1").await;
        let insert = "INSERT INTO late SELECT 3, v + 2 FROM parent WHERE id = 1 RETURNING parent";
        assert_eq!(speculate(&mut client, insert).await, (Ok(vec![3]), Refused));
        let count = "SELECT n_tup_ins FROM pg_stat_xact_user_tables WHERE relname = 'late'";
        assert_eq!(run(&mut client, count).await, [2]);
        // Each check locks its parent. That of the undone run would lock the row 2.
        run(&mut client, "SET CONSTRAINTS ALL IMMEDIATE").await;
        assert_eq!(run(&mut other, "SELECT id FROM parent ORDER BY id FOR UPDATE SKIP LOCKED").await, [1, 2]);
        assert_eq!(run(&mut client, "COMMIT; SELECT parent FROM late ORDER BY id").await, [1, 4, 3]);
    });
}

/// All links are slow here. Each dequeue begins while the previous one still has its locks in two regions.
#[test]
fn dequeues_without_a_pause_take_three_round_trips() {
    const WARM_UP_RUNS: usize = 4;
    const RUNS: usize = 8;
    let schema = "CREATE TABLE job (id bigint PRIMARY KEY, due bigint NOT NULL); CREATE INDEX ON job (due);
        INSERT INTO job SELECT g, g FROM generate_series(1, 1000) g; ANALYZE job";
    let dequeue =
        "DELETE FROM job WHERE id IN (SELECT id FROM job ORDER BY due LIMIT 10 FOR UPDATE SKIP LOCKED) RETURNING id";

    simulate(Bug::None, move |fixture| async move {
        run(&mut fixture.client(LEADER), schema).await;
        let borders = fixture.borders("job").await;
        fixture.split_at(&borders).await;
        for border in borders {
            fixture.transfer_leader(&border, LEADER).await;
        }
        fixture.place_system_leaders(PD, PD).await;
        fixture.cluster.network().set_quality(fixed_delay(DELAY));
        fixture.sleep(CATCH_UP).await;

        let mut client = fixture.client(GATEWAY);
        let mut counts = Vec::new();
        let mut times = Vec::new();
        let connection = client.connection().unwrap();
        for first in (1_i64..).step_by(10).take(WARM_UP_RUNS + RUNS) {
            let before = connection.session().sequential_round_trips();
            let began = fixture.world.now();
            let mut jobs = connection.run(dequeue, &[]).await.unwrap().rows.concat();
            counts.push(connection.session().sequential_round_trips() - before);
            times.push(fixture.world.now() - began);
            jobs.sort_unstable();
            assert_eq!(jobs, Vec::from_iter(first..first + 10));
        }

        assert_eq!(counts[WARM_UP_RUNS..], [3; RUNS], "{counts:?}");
        // The count leaves out waits for the replica and for locks.
        let mean = times[WARM_UP_RUNS..].iter().sum::<Duration>() / RUNS as u32;
        assert!(mean < 7 * DELAY, "{times:?}");
    });
}

#[test]
fn a_predicted_serial_key_is_only_used_if_the_sequence_gives_it() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        let insert = "INSERT INTO child (parent) VALUES (1) RETURNING id";
        assert_eq!(run(&mut client, &format!("BEGIN; {insert}")).await, [2]);
        let before = client.connection().unwrap().session().sequential_round_trips();
        assert_eq!(run(&mut client, insert).await, [3]);
        assert_eq!(client.connection().unwrap().session().sequential_round_trips(), before + 1);
        assert_eq!(run(&mut other, "SELECT nextval('child_id_seq')").await, [4]);
        // Both statements are in one message. The first predicts 4, and the second must not get its 5 again.
        client.connection().unwrap().query(&format!("{insert}; {insert}")).await.unwrap();
        run(&mut other, "INSERT INTO child VALUES (4, 1)").await;
        assert_eq!(run(&mut client, "COMMIT; SELECT lastval()").await, [6]);
        assert_eq!(run(&mut client, "SELECT id FROM child ORDER BY id").await, [1, 2, 3, 4, 5, 6]);
    });
}

#[test]
fn a_read_in_a_block_sees_each_commit_and_its_own_writes() {
    for read in [
        "SELECT v FROM parent WHERE id < 4 ORDER BY id LIMIT 2",
        "SELECT v FROM parent WHERE code < 4 ORDER BY code",
        "SELECT a.v FROM parent a JOIN parent b ON b.code = a.id WHERE b.id < 4 ORDER BY a.id",
    ] {
        simulate(Bug::None, move |fixture| async move {
            let (mut client, mut other) = set_up(&fixture, LEADER).await;
            run(&mut client, "BEGIN; DELETE FROM parent WHERE id = 2; UPDATE parent SET v = 7 WHERE id = 3").await;
            assert_eq!(speculate(&mut client, read).await, (Ok(vec![0, 7]), Accepted), "{read}");
            run(&mut other, ADD_TEN).await;
            assert_eq!(speculate(&mut client, read).await, (Ok(vec![10, 7]), Refused), "{read}");
        });
    }
}

#[test]
fn a_single_statement_checks_its_deferred_keys_in_the_validation() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        assert_eq!(
            speculate(&mut client, "INSERT INTO late VALUES (2, 2) RETURNING id").await,
            (Ok(vec![2]), Accepted)
        );
        run(&mut other, "DELETE FROM parent WHERE id = 4").await;
        assert_eq!(sqlstate(&mut client, "INSERT INTO late VALUES (3, 4)").await, "23503");
        run(&mut other, "INSERT INTO late VALUES (4, 3)").await;
        assert_eq!(sqlstate(&mut client, "DELETE FROM parent WHERE id = 3").await, "23503");
        assert_eq!(
            run(&mut other, "SELECT p.id FROM late l JOIN parent p ON p.id = l.parent ORDER BY 1").await,
            [1, 2, 3]
        );
    });
}

#[test]
fn a_volatile_function_with_an_effect_does_not_speculate() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, _) = set_up(&fixture, LEADER).await;
        for (condition, outcome) in [
            ("random() < 2", (Ok(vec![1]), Accepted)),
            ("(id = 1 OR pg_replication_slot_advance('unused', '0/1') IS NULL)", (Ok(vec![2]), NotRequested)),
        ] {
            let update = format!("UPDATE parent SET v = v + 1 WHERE id < 2 AND {condition} RETURNING v");
            assert_eq!(speculate(&mut client, &update).await, outcome, "{condition}");
            fixture.sleep(CATCH_UP).await;
        }
    });
}

#[test]
fn a_function_in_a_domain_check_has_its_effect_once() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut other, "CREATE DOMAIN locking AS bigint CHECK (pg_try_advisory_lock(VALUE))").await;
        fixture.sleep(CATCH_UP).await;
        run(&mut other, ADD_TEN).await;
        assert_eq!(run(&mut client, "UPDATE parent SET v = v::locking WHERE id < 2 RETURNING v").await, [10]);
        let locked_keys = "SELECT k FROM generate_series(0::bigint, 10) k WHERE pg_advisory_unlock(k)";
        assert_eq!(run(&mut client, locked_keys).await, [10]);
    });
}

#[test]
fn a_users_function_speculates_until_it_runs_a_query() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut other, "CREATE FUNCTION next(v bigint) RETURNS bigint IMMUTABLE RETURN v + 1").await;
        let total = "CREATE FUNCTION total() RETURNS bigint STABLE LANGUAGE plpgsql AS
            $$ BEGIN RETURN (SELECT sum(v) FROM parent); EXCEPTION WHEN OTHERS THEN RETURN -1; END $$";
        other.connection().unwrap().query(total).await.unwrap();
        fixture.sleep(CATCH_UP).await;
        let computes = "UPDATE parent SET v = next(v) WHERE id < 2 RETURNING v";
        assert_eq!(speculate(&mut client, computes).await, (Ok(vec![1]), Accepted));
        run(&mut other, ADD_TEN).await;
        let reads = "UPDATE parent SET v = total() WHERE id > 3 RETURNING v";
        assert_eq!(speculate(&mut client, reads).await, (Ok(vec![11]), NotRequested));
    });
}

/// The statements that begin a block which keeps its snapshot.
const SNAPSHOT_BLOCKS: [&str; 2] = ["BEGIN ISOLATION LEVEL REPEATABLE READ", "BEGIN ISOLATION LEVEL SERIALIZABLE"];
/// Takes a block's snapshot, by a read of a row that no test writes.
const TAKE_SNAPSHOT: &str = "SELECT v FROM parent WHERE id = 3";

#[test]
fn a_snapshot_has_the_commits_that_its_replica_lacks() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        for (begin, sum) in SNAPSHOT_BLOCKS.into_iter().zip([11, 23]) {
            run(&mut other, ADD_TEN).await;
            for outcome in [(Ok(vec![sum]), Refused), (Ok(vec![sum + 1]), Accepted)] {
                run(&mut client, begin).await;
                assert_eq!(speculate(&mut client, INCREMENT_BY_SCAN).await, outcome, "{begin}");
                run(&mut client, "COMMIT").await;
                fixture.sleep(CATCH_UP).await;
            }
        }
    });
}

#[test]
fn a_commit_between_the_run_and_its_validation_is_a_conflict() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, _) = set_up(&fixture, LEADER).await;
        fixture.cluster.network().degrade((GATEWAY, LEADER), fixed_delay(2 * LAG));
        for begin in SNAPSHOT_BLOCKS {
            run(&mut client, begin).await;
            run_after(LAG / 2, fixture.client(LEADER), ADD_TEN);
            assert_eq!(speculate(&mut client, INCREMENT_BY_SCAN).await, (Err("40001"), Refused), "{begin}");
            run(&mut client, "ROLLBACK").await;
            fixture.sleep(CATCH_UP).await;
        }
    });
}

/// The replica has each change here, so the leader accepts the reads. Only the versions of the locked keys tell.
#[test]
fn a_change_after_the_snapshot_has_its_ordinary_effect() {
    let copy = "UPDATE parent SET v = 5 + (SELECT v FROM parent WHERE id = 1) WHERE id = 2 RETURNING v";
    let upsert = "INSERT INTO parent VALUES (7, 6, 0) ON CONFLICT (code) DO NOTHING";
    for begin in SNAPSHOT_BLOCKS {
        simulate(Bug::None, move |fixture| async move {
            let (mut client, mut other) = set_up(&fixture, LEADER).await;
            for (change, statement, result) in [
                (ADD_TEN, copy, Ok(vec![5])),
                (ADD_TEN, "UPDATE parent SET v = v + 1 WHERE id = 1", Err("40001")),
                ("DELETE FROM parent WHERE id = 4", "SELECT v FROM parent WHERE id = 4 FOR UPDATE", Err("40001")),
                ("INSERT INTO parent VALUES (5, 5, 0)", "UPDATE parent SET code = 5 WHERE id = 2", Err("23505")),
                ("INSERT INTO parent VALUES (6, 6, 0)", upsert, Err("40001")),
                ("INSERT INTO parent VALUES (8, 8, 0)", "UPDATE child SET parent = 8 WHERE id = 1", Err("23503")),
            ] {
                run(&mut client, &format!("{begin}; {TAKE_SNAPSHOT}")).await;
                run(&mut other, change).await;
                fixture.sleep(CATCH_UP).await;
                assert_eq!(speculate(&mut client, statement).await, (result, Accepted), "{begin}; {statement}");
                run(&mut client, "ROLLBACK").await;
                fixture.sleep(CATCH_UP).await;
            }
        });
    }
}

/// The insert locks the key 4 in advance, and then skips that row for its `code`.
#[test]
fn a_delete_after_the_snapshot_is_a_conflict_under_an_earlier_lock_of_its_key() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut client, &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {TAKE_SNAPSHOT}")).await;
        run(&mut other, "DELETE FROM parent WHERE id = 4").await;
        fixture.sleep(CATCH_UP).await;

        run(&mut client, "INSERT INTO parent VALUES (7, 9, 0), (4, 9, 0) ON CONFLICT DO NOTHING").await;
        assert_eq!(sqlstate(&mut client, "UPDATE parent SET v = 1 WHERE id = 4").await, "40001");
    });
}

#[test]
fn serializable_refuses_the_write_skew_of_speculative_statements() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        let copy =
            |from, to| format!("UPDATE parent SET v = 1 + (SELECT v FROM parent WHERE id = {from}) WHERE id = {to}");
        run(&mut client, "BEGIN ISOLATION LEVEL SERIALIZABLE").await;
        assert_eq!(speculate(&mut client, &copy(1, 2)).await, (Ok(vec![]), Accepted));
        run(&mut other, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; {}; COMMIT", copy(2, 1))).await;
        assert_eq!(sqlstate(&mut client, "COMMIT").await, "40001");
    });
}

/// A writer that began before the snapshot inserts into a range after its validation. It asks PD for no timestamp, so
/// only the leader's `max_ts` can move its commit. Returns the rows that the snapshot then has in that range.
async fn insert_below_validated_snapshot(fixture: Fixture) -> Vec<i64> {
    let (mut client, mut other) = set_up(&fixture, LEADER).await;
    // A new leader's first commit takes a timestamp from PD.
    run(&mut other, ADD_TEN).await;
    fixture.sleep(CATCH_UP).await;
    let writer = other.kv().begin().await.unwrap();
    let row = writer.get(&row_key(FIRST_STORAGE_ID, 4)).await.unwrap().unwrap();

    run(&mut client, "BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(speculate(&mut client, INCREMENT_BY_SCAN).await, (Ok(vec![11]), Accepted));
    writer.put(row_key(FIRST_STORAGE_ID, 0), row).unwrap();
    writer.commit(CommitOptions { floor: CommitTsFloor::StartTs, ..CommitOptions::default() }).await.unwrap();
    run(&mut client, "SELECT v FROM parent WHERE id < 2 ORDER BY id").await
}

#[test]
fn no_commit_lands_below_a_validated_snapshot() {
    assert_eq!(simulate(Bug::None, insert_below_validated_snapshot), [11]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn validating_without_max_ts_shows_a_phantom() {
    assert_eq!(simulate(Bug::Kv(Planted::SpeculateWithoutMaxTs), insert_below_validated_snapshot), [0, 11]);
}

#[test]
fn a_single_read_by_a_unique_index_does_not_trust_its_stale_entry() {
    simulate(Bug::None, |fixture| async move {
        let (mut client, mut other) = set_up(&fixture, LEADER).await;
        run(&mut client, "SET default_transaction_isolation = 'serializable'").await;
        let read = "SELECT v FROM parent WHERE code = 1";
        run(&mut other, ADD_TEN).await;
        assert_eq!(run(&mut client, read).await, [10]);
        run(&mut other, "UPDATE parent SET code = 9 WHERE id = 1; UPDATE parent SET code = 1 WHERE id = 2").await;
        assert_eq!(run(&mut client, read).await, [0]);
    });
}
