//! Statements that save requests to a remote leader: their round trips, and that their results stay the same.
//!
//! Each scenario runs through all three nodes, so two of them are remote from any leader.

use sim::{cluster::Bug, runtime::Owner, sql::SqlClient};

use crate::fixture::{CATCH_UP, DELAY, NODES, fixed_delay, run, simulate, sqlstate};

/// The runs of a measured statement. The fastest counts, because the others may fill caches or wake regions.
const RUNS: usize = 4;

/// Runs `scenario` through each node in turn, on tables that `schema` creates anew.
fn through_each_node<F: Future<Output = ()> + Send + 'static>(schema: &'static str, scenario: fn(SqlClient) -> F) {
    simulate(Bug::None, move |fixture| async move {
        for node in 0..NODES {
            let mut client = fixture.client(node);
            run(&mut client, schema).await;
            scenario(client).await;
        }
    });
}

/// Returns the round trips of `statement` in a block that `begin` opens, and that is rolled back.
async fn round_trips(client: &mut SqlClient, begin: &str, statement: &'static str) -> u64 {
    let world = client.world().clone();
    let mut fewest = u64::MAX;
    for _ in 0..RUNS {
        run(client, begin).await;
        let connection = client.connection().unwrap();
        let before = connection.session().sequential_round_trips();
        connection.run(statement, &[]).await.expect(statement);
        fewest = fewest.min(connection.session().sequential_round_trips() - before);
        connection.give_up().await;
        world.sleep(Owner::Harness, CATCH_UP).await;
    }
    fewest
}

const ORDERS: &str = "DROP TABLE IF EXISTS note, item, orders;
    CREATE TABLE orders (id bigint PRIMARY KEY);
    CREATE TABLE item (o bigint REFERENCES orders ON DELETE CASCADE, n bigint, v bigint, PRIMARY KEY (o, n));
    CREATE TABLE note (o bigint, n bigint, PRIMARY KEY (o, n), FOREIGN KEY (o, n) REFERENCES item ON DELETE CASCADE);
    SET session_replication_role = replica; INSERT INTO item VALUES (1, 9, 90); RESET session_replication_role";
const NEW_ORDER: &str = "BEGIN; INSERT INTO orders VALUES (1)";

#[test]
fn children_of_a_new_row_need_no_request() {
    through_each_node(ORDERS, |mut client| async move {
        let mut other = client.clone();
        let insert = "INSERT INTO item VALUES (1, 1, 10), (1, 2, 20), (1, 3, 30)";
        assert_eq!(round_trips(&mut client, NEW_ORDER, insert).await, 0);

        run(&mut client, NEW_ORDER).await;
        run(&mut client, insert).await;
        run(&mut client, "SAVEPOINT s; INSERT INTO item VALUES (1, 4, 40)").await;
        for duplicate in ["INSERT INTO item VALUES (1, 1, 0)", "INSERT INTO item VALUES (1, 9, 0)"] {
            assert_eq!(sqlstate(&mut client, duplicate).await, "23505");
            run(&mut client, "ROLLBACK TO s").await;
        }

        assert_eq!(run(&mut client, "SELECT v FROM item WHERE o = 1 AND n = 1 FOR UPDATE").await, [10]);
        let changes = "UPDATE item SET v = v + 1 WHERE o = 1 AND n = 1;
            INSERT INTO item VALUES (1, 2, 0) ON CONFLICT (o, n) DO UPDATE SET v = item.v + 2;
            INSERT INTO note VALUES (1, 1), (1, 3); DELETE FROM item WHERE o = 1 AND n = 3;
            COMMIT; SELECT v FROM item ORDER BY n";
        assert_eq!(run(&mut client, changes).await, [11, 22, 90]);
        assert_eq!(run(&mut client, "BEGIN; INSERT INTO orders VALUES (2); SELECT n FROM note").await, [1]);

        // These tombstones are newer than the transaction that uses their keys again.
        run(&mut other, "DELETE FROM orders WHERE id = 1").await;
        let again = "INSERT INTO orders VALUES (1); INSERT INTO item VALUES (1, 1, 5); COMMIT; SELECT v FROM item";
        assert_eq!(run(&mut client, again).await, [5]);
    });
}

#[test]
fn further_jobs_of_other_workers_cost_no_round_trip() {
    let schema = "DROP TABLE IF EXISTS job; CREATE TABLE job (id bigint PRIMARY KEY);
        INSERT INTO job SELECT generate_series(1, 100)";
    through_each_node(schema, |mut client| async move {
        let mut other = client.clone();
        let take = "SELECT id FROM job ORDER BY id DESC LIMIT 2 FOR UPDATE SKIP LOCKED";

        run(&mut other, "BEGIN; SELECT id FROM job WHERE id = 100 FOR UPDATE").await;
        let behind_one_job = round_trips(&mut client, "BEGIN", take).await;
        assert!(behind_one_job <= 3, "a snapshot, a scan and the locks: {behind_one_job}");

        run(&mut other, "SELECT id FROM job WHERE id > 80 AND id <> 90 FOR UPDATE").await;
        assert!(round_trips(&mut client, "BEGIN", take).await <= behind_one_job);

        // The row 79 is read ahead. It is not locked, and its division by zero is not raised.
        let divide =
            "BEGIN; SELECT id FROM job WHERE 1 / (id - 79) <> 5 ORDER BY id DESC LIMIT 2 FOR UPDATE SKIP LOCKED";
        assert_eq!(run(&mut client, divide).await, [90, 80]);
        let mut third = client.clone();
        assert_eq!(run(&mut third, take).await, [79, 78]);

        run(&mut client, "COMMIT").await;
        run(&mut other, "COMMIT").await;
    });
}

#[test]
fn two_sequences_take_one_round_trip() {
    let schema = "DROP TABLE IF EXISTS pair; CREATE TABLE pair (a bigserial PRIMARY KEY, b bigserial);
        SELECT setval('pair_b_seq', 1000)";
    through_each_node(schema, |mut client| async move {
        for (insert, last) in [
            ("INSERT INTO pair DEFAULT VALUES", 1001),
            ("INSERT INTO pair (b) VALUES (nextval('pair_b_seq'))", 1002),
            ("INSERT INTO pair VALUES (DEFAULT, DEFAULT), (DEFAULT, 0)", 4),
        ] {
            run(&mut client, insert).await;
            assert_eq!(run(&mut client, "SELECT lastval()").await, [last], "{insert}");
        }
        assert_eq!(run(&mut client, "SELECT b FROM pair ORDER BY a").await, [1001, 1002, 1003, 0]);
        let one = round_trips(&mut client, "BEGIN", "INSERT INTO pair (b) VALUES (0)").await;
        assert!(round_trips(&mut client, "BEGIN", "INSERT INTO pair DEFAULT VALUES").await <= one);
    });
}

#[test]
fn a_join_wakes_its_hibernating_regions_together() {
    simulate(Bug::None, |fixture| async move {
        let mut client = fixture.client(0);
        for table in ["a", "b", "c"] {
            let schema =
                format!("CREATE TABLE {table} (id bigint PRIMARY KEY, next bigint); INSERT INTO {table} VALUES (1, 1)");
            run(&mut client, &schema).await;
            let borders = fixture.borders(table).await;
            fixture.split_at(&borders[..1]).await;
            fixture.transfer_leader(&borders[0], 0).await;
        }
        fixture.place_system_leaders(0, 0).await;

        let join = "SELECT next FROM c WHERE id = (SELECT next FROM b WHERE id = (SELECT next FROM a WHERE id = 1))";
        run(&mut client, join).await;
        fixture.cluster.network().set_quality(fixed_delay(DELAY));
        fixture.sleep(20 * CATCH_UP).await;

        let began = fixture.world.now();
        assert_eq!(run(&mut client, join).await, [1]);
        let round_trips = (fixture.world.now() - began).as_micros() / (2 * DELAY).as_micros();
        assert!((1..3).contains(&round_trips), "{round_trips} round trips for three regions");
    });
}
