//! A DELETE through a node without replicas locks the rows of its foreign keys' actions with its first read
//! ([`kv::PrefetchPlan`]), and no others. `round_trips.rs` has its limit of round trips.

use std::time::Duration;

use futures::future::join;
use sim::{cluster::Bug, runtime::NodeIndex, sql::SqlClient};

use crate::fixture::{CATCH_UP, Fixture, NODES, fixed_delay, run, simulate_with_joiners};

const LEADER: NodeIndex = 0;
/// The node that leads PD, the catalog and the sequences.
const PD: NodeIndex = 2;
/// The node that has joined the cluster, and has no replica.
const GATEWAY: NodeIndex = NODES;
/// The delay of a slow link: many times that of a commit.
const LAG: Duration = Duration::from_millis(200);

/// An account `n` up to 50 owns the invoices `2 n` and `2 n + 1`, and edits those whose ids are greater by 100. Each
/// invoice has a charge with its own id.
pub const TWO_ACTIONS: &str = "CREATE TABLE invoice (id bigint PRIMARY KEY,
        owner bigint REFERENCES account ON DELETE CASCADE, editor bigint REFERENCES account ON DELETE SET NULL);
    CREATE TABLE charge (id bigint PRIMARY KEY, invoice bigint REFERENCES invoice ON DELETE CASCADE);
    CREATE INDEX ON invoice (owner); CREATE INDEX ON invoice (editor); CREATE INDEX ON charge (invoice);
    INSERT INTO invoice SELECT g, g / 2, 100 FROM generate_series(2, 101) g;
    INSERT INTO invoice SELECT g + 100, 100, g / 2 FROM generate_series(2, 101) g;
    INSERT INTO charge SELECT g, g FROM generate_series(2, 201) g";

/// Returns a script for a table `invoice` whose column `owner` has the `definition`. An account `n` up to 50 owns the
/// invoices `2 n` and `2 n + 1`.
pub fn invoices(definition: &str) -> String {
    format!(
        "CREATE TABLE invoice (id bigint PRIMARY KEY, owner {definition}); CREATE INDEX ON invoice (owner);
        INSERT INTO invoice SELECT g, g / 2 FROM generate_series(2, 101) g"
    )
}

/// Loads 1000 accounts, whose ids have the type `key_type`, and then runs `script`. One store leads all tables. Returns
/// a client of the node without replicas, whose link to that store has the `delay`.
pub async fn set_up(fixture: &Fixture, key_type: &str, script: &str, delay: Duration) -> SqlClient {
    let schema = format!(
        "CREATE TABLE account (id {key_type} PRIMARY KEY, code bigint UNIQUE, v bigint);
        INSERT INTO account SELECT g, g, g % 2 FROM generate_series(1, 1000) g; ANALYZE account; {script}"
    );
    run(&mut fixture.client(LEADER), &schema).await;
    let borders = fixture.borders("account").await;
    fixture.split_at(&borders[..1]).await;
    fixture.transfer_leader(&borders[0], LEADER).await;
    fixture.place_system_leaders(PD, PD).await;
    fixture.sleep(CATCH_UP).await;

    // Each node finds the leader. A read that is its whole transaction does not speculate.
    for node in 0..=GATEWAY {
        run(&mut fixture.client(node), "SELECT v FROM account WHERE id = 1").await;
    }
    fixture.cluster.network().degrade((GATEWAY, LEADER), fixed_delay(delay));
    fixture.client(GATEWAY)
}

/// Like [`set_up`] with a slow link, and begins a block. Its first DELETE fetches a timestamp and the tables.
async fn begin(fixture: &Fixture, key_type: &str, script: &str) -> SqlClient {
    let mut client = set_up(fixture, key_type, script, LAG).await;
    run(&mut client, "BEGIN; DELETE FROM account WHERE code = 50").await;
    client
}

/// Runs `delete`. Returns the values of `probes`, which run after its first request has arrived, and before any other.
async fn probe_during(fixture: &Fixture, client: &mut SqlClient, delete: &str, probes: &[&str]) -> Vec<Vec<i64>> {
    let probe = async {
        fixture.sleep(LAG + LAG / 5).await;
        let mut other = fixture.client(LEADER);
        let mut values = Vec::new();
        for probe in probes {
            values.push(run(&mut other, probe).await);
        }
        values
    };
    join(run(client, delete), probe).await.1
}

#[test]
fn each_foreign_key_locks_its_own_children_in_the_mode_of_its_action() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = begin(&fixture, "bigint", TWO_ACTIONS).await;
        let probes = [
            "SELECT id FROM invoice WHERE id IN (2, 3, 4, 102, 103) ORDER BY id FOR SHARE SKIP LOCKED",
            "SELECT id FROM invoice WHERE id IN (2, 3, 4, 102, 103) ORDER BY id FOR KEY SHARE SKIP LOCKED",
            "SELECT id FROM charge WHERE id IN (2, 3, 4, 102, 103) ORDER BY id FOR UPDATE SKIP LOCKED",
        ];
        let unlocked = probe_during(&fixture, &mut client, "DELETE FROM account WHERE code = 1", &probes).await;
        assert_eq!(unlocked, [vec![4], vec![4, 102, 103], vec![4, 102, 103]]);

        run(&mut client, "COMMIT").await;
        let charges = "SELECT id FROM charge WHERE id IN (2, 3, 4, 102, 103) ORDER BY id";
        assert_eq!(run(&mut client, charges).await, [4, 102, 103]);
        let unedited = "SELECT id FROM invoice WHERE editor IS NULL ORDER BY id";
        assert_eq!(run(&mut client, unedited).await, [102, 103, 200, 201]);
    });
}

#[test]
fn a_cascade_locks_nothing_below_a_child_that_its_transaction_has_moved() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = begin(&fixture, "bigint", TWO_ACTIONS).await;
        run(&mut client, "UPDATE invoice SET owner = 2 WHERE id = 2").await;
        let probes = ["SELECT id FROM charge WHERE id IN (2, 3) ORDER BY id FOR UPDATE SKIP LOCKED"];
        assert_eq!(probe_during(&fixture, &mut client, "DELETE FROM account WHERE code = 1", &probes).await, [[2]]);
        assert_eq!(run(&mut client, "COMMIT; SELECT id FROM charge WHERE id IN (2, 3)").await, [2]);
    });
}

#[test]
fn a_cascade_locks_no_child_of_a_parent_that_its_filter_rejects() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let mut client = begin(&fixture, "bigint", TWO_ACTIONS).await;
        let probes = [
            "SELECT id FROM invoice WHERE id IN (4, 104) ORDER BY id FOR UPDATE SKIP LOCKED",
            "SELECT id FROM charge WHERE id IN (4, 104) ORDER BY id FOR UPDATE SKIP LOCKED",
        ];
        let delete = "DELETE FROM account WHERE code IN (1, 2) AND v > 0";
        assert_eq!(probe_during(&fixture, &mut client, delete, &probes).await, [[4, 104], [4, 104]]);
        assert_eq!(run(&mut client, "COMMIT; SELECT id FROM charge WHERE id < 6 ORDER BY id").await, [4, 5]);
    });
}

/// The low four bytes of the large key are those of the account 1.
#[test]
fn a_narrow_child_is_locked_only_for_a_key_of_the_same_value() {
    simulate_with_joiners(Bug::None, 1, |fixture| async move {
        let rows =
            "INSERT INTO account VALUES (4294967297, 2001, 0), (-1, 2002, 0); INSERT INTO invoice VALUES (1, -1)";
        let script = format!("{}; {rows}", invoices("int REFERENCES account ON DELETE CASCADE"));
        let mut client = begin(&fixture, "bigint", &script).await;

        let probes = ["SELECT id FROM invoice WHERE id IN (1, 2, 3) ORDER BY id FOR UPDATE SKIP LOCKED"];
        for (code, unlocked) in [(2001, vec![1, 2, 3]), (2002, vec![2, 3])] {
            let delete = format!("DELETE FROM account WHERE code = {code}");
            assert_eq!(probe_during(&fixture, &mut client, &delete, &probes).await, [unlocked]);
        }
        assert_eq!(run(&mut client, "COMMIT; SELECT id FROM invoice WHERE id < 4 ORDER BY id").await, [2, 3]);
    });
}

#[test]
fn a_cascade_goes_on_through_a_circle_of_foreign_keys() {
    let script = "CREATE TABLE folder (id bigint PRIMARY KEY,
            owner bigint REFERENCES account ON DELETE CASCADE, parent bigint REFERENCES folder ON DELETE CASCADE);
        CREATE INDEX ON folder (owner); CREATE INDEX ON folder (parent);
        INSERT INTO folder VALUES (1, 1, 3), (2, 2, 1), (3, 2, 2), (4, 2, NULL)";
    simulate_with_joiners(Bug::None, 1, move |fixture| async move {
        let mut client = begin(&fixture, "bigint", script).await;
        run(&mut client, "DELETE FROM account WHERE code = 1; COMMIT").await;
        assert_eq!(run(&mut client, "SELECT id FROM folder").await, [4]);
    });
}
