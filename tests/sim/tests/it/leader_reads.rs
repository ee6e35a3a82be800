//! Statements on a node without replicas, whose speculations ([`kv::Speculation`]) read at the leaders.
//!
//! ```text
//!   GATEWAY ── slow ──► the leaders of `parent` and `child`        all other links are fast
//! ```
//!
//! So another node's transaction fits between two requests of a statement.

use std::time::Duration;

use futures::future::join;
#[cfg(feature = "planted-bugs")]
use kv::planted::Planted;
use sim::{
    cluster::Bug,
    runtime::{NodeIndex, Owner},
    sql::SqlClient,
};

use crate::fixture::{CATCH_UP, Fixture, NODES, fixed_delay, run, simulate_with_joiners, sqlstate};

const LEADER: NodeIndex = 0;
const OTHER_LEADER: NodeIndex = 1;
/// The node that leads PD, the catalog and the sequences.
const PD: NodeIndex = 2;
/// The node that has joined the cluster, and has no replica.
const GATEWAY: NodeIndex = NODES;
/// The delay of a slow link: many times that of a commit.
const LAG: Duration = Duration::from_millis(200);

const SCHEMA: &str = "CREATE TABLE parent (id bigint PRIMARY KEY, code bigint UNIQUE, v bigint);
    CREATE TABLE child (id bigint PRIMARY KEY, parent bigint REFERENCES parent, v bigint);
    INSERT INTO parent SELECT g, g, 50 FROM generate_series(1, 1000) g;
    INSERT INTO child VALUES (1, 1, 50);
    CREATE TABLE product (id bigint PRIMARY KEY, v bigint);
    CREATE TABLE contract (id bigint PRIMARY KEY, code bigint UNIQUE,
        product bigint NOT NULL REFERENCES product DEFERRABLE INITIALLY DEFERRED, v bigint);
    CREATE TABLE seat
        (contract bigint REFERENCES contract ON DELETE CASCADE, n bigint, v bigint, PRIMARY KEY (contract, n));
    INSERT INTO product SELECT g, 0 FROM generate_series(1, 1000) g;
    INSERT INTO contract SELECT g, g + 100, g, 0 FROM generate_series(1, 1000) g;
    INSERT INTO seat SELECT 1 + g / 2, g % 2, 25 FROM generate_series(0, 1999) g;
    ANALYZE parent, child, product, contract, seat";
const SUM: &str = "SELECT (SELECT v FROM parent WHERE id = 1) + (SELECT v FROM child WHERE id = 1)";
const TRANSFER: &str = "BEGIN; UPDATE parent SET v = v - 10 WHERE id = 1; UPDATE child SET v = v + 10; COMMIT";

/// Loads [`SCHEMA`] with one region for `parent`, and one for the other tables. Returns a client of [`GATEWAY`],
/// in a transaction block.
async fn set_up(fixture: &Fixture, child_leader: NodeIndex) -> SqlClient {
    run(&mut fixture.client(LEADER), SCHEMA).await;
    for (table, leader) in [("child", child_leader), ("parent", LEADER)] {
        let borders = fixture.borders(table).await;
        fixture.split_at(&borders[..1]).await;
        fixture.transfer_leader(&borders[0], leader).await;
    }
    fixture.place_system_leaders(PD, PD).await;
    fixture.sleep(CATCH_UP).await;

    // Each node finds the leaders. A read that is its whole transaction does not speculate.
    for node in 0..=GATEWAY {
        run(&mut fixture.client(node), SUM).await;
    }
    for leader in [LEADER, OTHER_LEADER] {
        fixture.cluster.network().degrade((GATEWAY, leader), fixed_delay(LAG));
    }

    let mut client = fixture.client(GATEWAY);
    run(&mut client, "BEGIN").await;
    client
}

/// Runs `script` through [`LEADER`] after the gateway's next request has arrived, and before the one that follows.
fn run_between_requests(fixture: &Fixture, script: &'static str) {
    let mut client = fixture.client(LEADER);
    let pause = fixture.world.sleep(Owner::Harness, LAG + LAG / 5);
    fixture.world.spawn(Owner::Harness, async move {
        pause.await;
        run(&mut client, script).await;
    });
}

/// Returns a statement's values and its round trips.
async fn run_counted(client: &mut SqlClient, statement: &str) -> (Vec<i64>, u64) {
    let before = client.connection().unwrap().session().sequential_round_trips();
    let values = run(client, statement).await;
    (values, client.connection().unwrap().session().sequential_round_trips() - before)
}

/// Returns the sum of two rows, between whose reads a transfer commits.
fn sum_beside_transfer(bug: Bug, child_leader: NodeIndex) -> Vec<i64> {
    simulate_with_joiners(bug, 1, move |fixture| async move {
        let mut client = set_up(&fixture, child_leader).await;
        run_between_requests(&fixture, TRANSFER);
        run(&mut client, SUM).await
    })
}

#[test]
fn reads_at_leaders_form_a_snapshot() {
    for child_leader in [LEADER, OTHER_LEADER] {
        assert_eq!(sum_beside_transfer(Bug::None, child_leader), [100]);
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn trusting_reads_at_leaders_shows_half_a_transfer() {
    assert_ne!(sum_beside_transfer(Bug::Kv(Planted::TrustLeaderReads), LEADER), [100]);
}

/// A leader cannot test these filters, so the first request does not lock the rows.
#[test]
fn a_row_that_changes_before_its_lock_loses_no_update() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        run_between_requests(&fixture, TRANSFER);
        assert_eq!(
            run(&mut client, "UPDATE parent SET v = v + 1 WHERE code = 1 AND v * v > 0 RETURNING v").await,
            [41]
        );

        run_between_requests(&fixture, "UPDATE parent SET code = -2 WHERE id = 2");
        assert_eq!(run(&mut client, "SELECT id FROM parent WHERE code = 2 AND v * v > 0 FOR UPDATE").await, [0; 0]);

        run_between_requests(&fixture, "INSERT INTO child VALUES (2, 3, 0)");
        assert_eq!(sqlstate(&mut client, "DELETE FROM parent WHERE code = 3 AND v * v > 0").await, "23503");
    });
}

#[test]
fn a_statement_takes_a_round_trip_for_each_read_and_one_for_its_locks() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        // The first statement may have to fetch the transaction's start timestamp.
        run(&mut client, SUM).await;
        assert_eq!(run_counted(&mut client, SUM).await, (vec![100], 2));
        let lock = "SELECT v FROM parent WHERE code = 1 AND v * v > 0 FOR UPDATE";
        assert_eq!(run_counted(&mut client, lock).await, (vec![50], 2));
        assert_eq!(sqlstate(&mut fixture.client(PD), "SELECT v FROM parent FOR SHARE NOWAIT").await, "55P03");
    });
}

#[test]
fn a_read_brings_the_children_and_the_locks_of_its_statement() {
    let statements: [(&str, &[i64]); 5] = [
        ("SELECT v FROM contract WHERE code = 10# FOR UPDATE", &[0]),
        ("UPDATE contract SET v = v + 1 WHERE code = 11# RETURNING v", &[1]),
        ("SELECT s.v FROM contract c JOIN seat s ON s.contract = c.id WHERE c.code = 12#", &[25, 25]),
        ("UPDATE seat s SET v = 7 FROM contract c WHERE c.code = 13# AND s.contract = c.id RETURNING s.v", &[7, 7]),
        ("DELETE FROM contract WHERE code = 14# RETURNING v", &[0]),
    ];
    simulate_with_joiners(Bug::None, 1, move |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        for (statement, values) in statements {
            // The first run may have to fetch a timestamp or a table.
            run(&mut client, &statement.replace('#', "1")).await;
            let result = run_counted(&mut client, &statement.replace('#', "2")).await;
            assert_eq!(result, (values.to_vec(), 1), "{statement}");
        }

        let mut other = fixture.client(PD);
        for row in ["contract WHERE id = 2", "contract WHERE id = 12", "seat WHERE contract = 32"] {
            assert_eq!(sqlstate(&mut other, &format!("SELECT v FROM {row} FOR SHARE NOWAIT")).await, "55P03", "{row}");
        }
        run(&mut client, "COMMIT").await;
        assert_eq!(run(&mut other, "SELECT v FROM seat WHERE contract IN (32, 42) FOR UPDATE NOWAIT").await, [7, 7]);
    });
}

#[test]
fn prefetched_children_are_validated_with_later_reads() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let sum = "SELECT (SELECT sum(s.v)::bigint FROM contract c JOIN seat s ON s.contract = c.id WHERE c.code = 101)
            + (SELECT v FROM child WHERE id = 1)";
        run(&mut client, sum).await;
        run_between_requests(
            &fixture,
            "BEGIN; INSERT INTO seat VALUES (1, 2, 10); UPDATE child SET v = v - 10; COMMIT",
        );
        assert_eq!(run(&mut client, sum).await, [100]);
    });
}

#[test]
fn a_cascade_waits_for_a_child_that_its_first_read_cannot_see() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let mut other = fixture.client(LEADER);
        run(&mut other, "BEGIN; INSERT INTO seat VALUES (1, 2, 0)").await;
        let pause = fixture.world.sleep(Owner::Harness, LAG + LAG / 5);
        fixture.world.spawn(Owner::Harness, async move {
            pause.await;
            run(&mut other, "COMMIT").await;
        });

        run(&mut client, "DELETE FROM contract WHERE code = 101; COMMIT").await;
        assert_eq!(run(&mut client, "SELECT count(*) FROM seat WHERE contract = 1").await, [0]);
    });
}

/// Returns whether a row stays locked that an UPDATE has read, but whose partner its transaction has deleted.
fn is_unmatched_row_locked(bug: Bug) -> bool {
    simulate_with_joiners(bug, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        run(&mut client, "DELETE FROM product WHERE id = 1").await;
        let update = "UPDATE contract c SET v = p.v FROM product p WHERE code = 101 AND p.id = c.product RETURNING c.v";
        assert_eq!(run(&mut client, update).await, [0; 0]);

        let mut other = fixture.client(PD);
        run(&mut other, "SELECT id FROM contract WHERE id = 1 FOR UPDATE SKIP LOCKED").await.is_empty()
    })
}

#[test]
fn an_early_lock_is_released_if_its_row_is_left_alone() {
    assert!(!is_unmatched_row_locked(Bug::None));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn keeping_unwanted_locks_blocks_a_row_that_is_left_alone() {
    assert!(is_unmatched_row_locked(Bug::Kv(Planted::KeepUnwantedLocks)));
}

#[test]
fn a_failed_statement_releases_its_early_locks() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        run(&mut client, "SELECT v FROM contract WHERE code = 101 FOR KEY SHARE; SAVEPOINT s").await;
        for code in [101, 102] {
            let update = format!("UPDATE contract SET v = 1 / v WHERE code = {code}");
            assert_eq!(sqlstate(&mut client, &update).await, "22012");
            run(&mut client, "ROLLBACK TO s").await;
        }

        let mut other = fixture.client(PD);
        assert_eq!(run(&mut other, "SELECT id FROM contract WHERE id <= 2 FOR SHARE NOWAIT").await, [1, 2]);
        assert_eq!(sqlstate(&mut other, "SELECT id FROM contract WHERE id = 1 FOR UPDATE NOWAIT").await, "55P03");
    });
}

#[test]
fn a_join_without_a_foreign_key_locks_no_row_early() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let update = "UPDATE contract c SET v = p.v FROM product p WHERE code = 101 AND p.id = c.v RETURNING c.v";
        let lock_between_requests = async {
            fixture.sleep(LAG + LAG / 2).await;
            run(&mut fixture.client(LEADER), "SELECT id FROM contract WHERE id = 1 FOR UPDATE SKIP LOCKED").await
        };
        assert_eq!(join(run(&mut client, update), lock_between_requests).await, (vec![], vec![1]));
    });
}

/// Returns those of some statements that lock a contract or its seats for a moment, although their filters reject it.
fn statements_that_lock_a_rejected_row(bug: Bug) -> Vec<&'static str> {
    const STATEMENTS: [&str; 6] = [
        "UPDATE contract SET v = 1 WHERE id = 1 AND v > 0",
        "UPDATE contract SET v = 1 WHERE code = 101 AND 1 <> id",
        "UPDATE seat SET v = 1 WHERE contract = 1 AND v IN (1, 2)",
        "SELECT v FROM contract WHERE code = 101 AND v IS NULL FOR UPDATE",
        "DELETE FROM contract WHERE code = 101 AND v = 0 AND product = 2",
        "DELETE FROM contract WHERE code = 101 AND v + 1 = 0",
    ];
    const LOCK: &str =
        "SELECT s.n FROM contract c JOIN seat s ON s.contract = c.id WHERE c.id = 1 FOR UPDATE SKIP LOCKED";

    simulate_with_joiners(bug, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let mut other = fixture.client(LEADER);
        run(&mut other, LOCK).await;

        let mut locking_statements = Vec::new();
        for statement in STATEMENTS {
            // The first run may have to fetch a timestamp or a table.
            run(&mut client, statement).await;
            let lock_before_release = async {
                fixture.sleep(LAG + LAG / 2).await;
                run(&mut other, LOCK).await
            };
            let (_, free_seats) = join(run(&mut client, statement), lock_before_release).await;
            if free_seats.len() < 2 {
                locking_statements.push(statement);
            }
        }
        locking_statements
    })
}

#[test]
fn a_row_that_fails_the_filter_is_never_locked() {
    assert_eq!(statements_that_lock_a_rejected_row(Bug::None), [""; 0]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn ignoring_the_filter_locks_a_row_that_fails_it() {
    assert_ne!(statements_that_lock_a_rejected_row(Bug::Kv(Planted::IgnoreLockFilter)), [""; 0]);
}

#[test]
fn a_read_locks_the_rows_that_pass_the_filter_or_conflict() {
    let statements: [(&str, &[i64]); 7] = [
        ("UPDATE contract SET v = v + 1 WHERE id = 1# AND v = 0 RETURNING v", &[1]),
        ("UPDATE contract SET v = v + 1 WHERE id = 2# AND v = 7 RETURNING v", &[]),
        ("SELECT v FROM contract WHERE code = 13# AND v IS NOT NULL AND id > 0 FOR UPDATE", &[0]),
        ("UPDATE seat SET v = 7 WHERE contract = 4# AND v IN (24, 25) RETURNING v", &[7, 7]),
        ("DELETE FROM contract WHERE code = 15# AND v BETWEEN 0 AND 1 RETURNING v", &[0]),
        (
            "INSERT INTO contract VALUES (0, 16#, 1, 3) ON CONFLICT (code) DO UPDATE SET v = excluded.v RETURNING v",
            &[3],
        ),
        ("INSERT INTO contract VALUES (0, 17#, 1, 3) ON CONFLICT (code) DO NOTHING RETURNING v", &[]),
    ];
    simulate_with_joiners(Bug::None, 1, move |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        for (statement, values) in statements {
            // The first run may have to fetch a timestamp or a table.
            run(&mut client, &statement.replace('#', "1")).await;
            let result = run_counted(&mut client, &statement.replace('#', "2")).await;
            assert_eq!(result, (values.to_vec(), 1), "{statement}");
        }

        let free_rows =
            "SELECT id FROM contract WHERE id IN (12, 22, 32, 52, 62, 72) ORDER BY id FOR UPDATE SKIP LOCKED";
        assert_eq!(run(&mut fixture.client(PD), free_rows).await, [22, 72]);
    });
}

#[test]
fn an_upsert_waits_for_the_transaction_that_frees_its_key() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let mut other = fixture.client(LEADER);
        run(&mut other, "BEGIN; DELETE FROM parent WHERE id = 2").await;

        let upsert = "INSERT INTO parent VALUES (0, 2, 0) ON CONFLICT (code) DO NOTHING RETURNING id";
        let commit_later = async {
            fixture.sleep(10 * LAG).await;
            run(&mut other, "COMMIT").await
        };
        assert_eq!(join(run(&mut client, upsert), commit_later).await.0, [0]);
    });
}

/// Runs `write` in one round trip, and ends its transaction with `end` while another one inserts a contract with
/// `code`. Returns the SQLSTATE of that INSERT, if it fails.
fn insert_beside_write(write: &'static str, code: i64, end: &'static str) -> Option<&'static str> {
    simulate_with_joiners(Bug::None, 1, move |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        // The first statements may have to fetch a timestamp or a table.
        run(&mut client, "UPDATE contract SET code = 50 WHERE id = 50; DELETE FROM contract WHERE id = 51").await;
        assert_eq!(run_counted(&mut client, write).await.1, 1, "{write}");

        let mut other = fixture.client(LEADER);
        run(&mut other, "BEGIN").await;
        let insert = format!("INSERT INTO contract VALUES (0, {code}, 1, 0)");
        let end_later = async {
            fixture.sleep(10 * LAG).await;
            run(&mut client, end).await
        };
        let (result, _) = join(other.connection().unwrap().query(&insert), end_later).await;
        result.err().map(|error| error.sqlstate.0)
    })
}

#[test]
fn an_insert_waits_for_a_unique_key_that_was_locked_with_its_row() {
    let delete = "DELETE FROM contract WHERE id = 1";
    assert_eq!(insert_beside_write(delete, 101, "COMMIT"), None);
    assert_eq!(insert_beside_write(delete, 101, "ROLLBACK"), Some("23505"));

    let update = "UPDATE contract SET code = 7 WHERE id = 1";
    assert_eq!(insert_beside_write(update, 101, "COMMIT"), None);
    assert_eq!(insert_beside_write(update, 7, "COMMIT"), Some("23505"));
    assert_eq!(insert_beside_write(update, 7, "ROLLBACK"), None);
}

#[test]
fn an_update_locks_its_row_against_key_share_only_if_the_key_changes() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let mut other = fixture.client(LEADER);
        // The first statement may have to fetch a timestamp or a table.
        run(&mut client, "UPDATE contract SET code = 50 WHERE id = 50").await;

        for (id, code, free_rows) in [(1, 101, vec![1]), (2, 2, vec![])] {
            let update = format!("UPDATE contract SET code = {code} WHERE id = {id}");
            let lock = format!("SELECT id FROM contract WHERE id = {id} FOR KEY SHARE SKIP LOCKED");
            let lock_after_first_request = async {
                fixture.sleep(LAG + LAG / 2).await;
                run(&mut other, &lock).await
            };
            assert_eq!(join(run(&mut client, &update), lock_after_first_request).await.1, free_rows, "{update}");
        }
    });
}

#[test]
fn an_update_to_a_duplicate_key_fails_and_releases_its_early_locks() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        run(&mut client, "UPDATE contract SET code = 50 WHERE id = 50; SAVEPOINT s").await;
        assert_eq!(sqlstate(&mut client, "UPDATE contract SET code = 102 WHERE id = 1").await, "23505");
        run(&mut client, "ROLLBACK TO s").await;

        let delete = "SET lock_timeout = 2000; DELETE FROM contract WHERE id = 1; DELETE FROM contract WHERE id = 2";
        run(&mut fixture.client(LEADER), delete).await;
    });
}

#[test]
fn a_statement_that_times_out_before_its_answer_releases_its_early_locks() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        run(&mut client, "UPDATE contract SET v = 1 WHERE code = 101; SAVEPOINT s").await;
        run(&mut client, &format!("SET LOCAL statement_timeout = {}", (LAG / 2).as_millis())).await;
        assert_eq!(sqlstate(&mut client, "UPDATE contract SET v = 1 WHERE code = 102").await, "57014");
        run(&mut client, "ROLLBACK TO s").await;

        // By now the request has certainly arrived.
        fixture.sleep(LAG).await;
        let lock = "SELECT id FROM contract WHERE id <= 2 FOR UPDATE SKIP LOCKED";
        assert_eq!(run(&mut fixture.client(PD), lock).await, [2]);
    });
}

#[test]
fn an_upsert_learns_to_lock_and_read_in_one_request() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let upsert = "INSERT INTO child VALUES (1, NULL, 0) ON CONFLICT (id) DO UPDATE SET v = child.v + 1 RETURNING v";
        let mut counts = Vec::new();
        for value in 51..57 {
            let (values, round_trips) = run_counted(&mut client, upsert).await;
            assert_eq!(values, [value]);
            counts.push(round_trips);
            run(&mut client, "COMMIT; BEGIN; SELECT v FROM parent WHERE id = 1 FOR UPDATE").await;
        }
        assert_eq!(counts.last(), Some(&1), "{counts:?}");
    });
}

/// Another worker holds the first row, so the speculation fails, and the statement runs in the ordinary way.
#[test]
fn rows_taken_with_skip_locked_are_not_fetched_again() {
    const ROWS: u64 = 20;
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = set_up(&fixture, LEADER).await;
        let mut worker = fixture.client(LEADER);
        run(&mut worker, "BEGIN; SELECT id FROM parent WHERE id = 1 FOR UPDATE").await;

        // A nested loop looks the locked rows up one by one.
        run(&mut client, "SET enable_hashjoin = off").await;
        let take = format!(
            "UPDATE parent SET v = 0 WHERE id IN
                (SELECT id FROM parent ORDER BY code LIMIT {ROWS} FOR UPDATE SKIP LOCKED) RETURNING id"
        );
        let (mut ids, round_trips) = run_counted(&mut client, &take).await;
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(2..ROWS as i64 + 2));
        assert!(round_trips <= ROWS / 2, "{round_trips} round trips");
    });
}
