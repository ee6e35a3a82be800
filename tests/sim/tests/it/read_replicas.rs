//! A node without replicas reads a small table, until PD has given it a learner of the table's region.

use std::time::Duration;

use bytes::Bytes;
#[cfg(feature = "planted-bugs")]
use kv::planted::Planted;
use pd::scheduler::read_replica;
use proto::PeerRole;
use sim::{cluster::Bug, faults::FaultTarget, runtime::NodeIndex, sql::SqlClient};

use crate::{
    fixture::{CATCH_UP, Fixture, NODES, fixed_delay, run, simulate_with_schedulers},
    paused_machines::{WallClock, first_row_key, pause_machine},
};

/// The node that leads all regions, and through which the table is written.
const LEADER: NodeIndex = 0;
/// The node that has joined the cluster, and reads the table.
const GATEWAY: NodeIndex = NODES;
/// The delay of each link. It is far below a read lease.
const LINK_DELAY: Duration = Duration::from_millis(3);
/// The pause before each read.
const READ_PAUSE: Duration = Duration::from_millis(5);
/// How long a store honours a read lease, with the allowance for drift.
const READ_LEASE: Duration = Duration::from_millis(53);
/// The longest time of a write that waits for no lease: two rounds of replication with their log syncs.
const WRITE_TIME_MAX: Duration = Duration::from_millis(25);
/// The longest time in which PD adds or removes a learner.
const SCHEDULING_TIME_MAX: Duration = Duration::from_secs(40);

const SCHEMA: &str = "CREATE TABLE rate (id bigint PRIMARY KEY, v bigint); INSERT INTO rate VALUES (1, 0)";

struct Scenario {
    fixture: Fixture,
    reader: SqlClient,
    writer: SqlClient,
    /// The first key of the table.
    table_start: Bytes,
}

impl Scenario {
    /// Creates the table, and reads it through [`GATEWAY`] until that node answers by itself.
    async fn start(fixture: Fixture) -> Scenario {
        let mut writer = fixture.client(LEADER);
        run(&mut writer, SCHEMA).await;
        let [table_start, _] = fixture.borders("rate").await;
        fixture.place_system_leaders(LEADER, LEADER).await;
        fixture.transfer_leader(&table_start, LEADER).await;
        fixture.sleep(CATCH_UP).await;
        fixture.cluster.network().set_quality(fixed_delay(LINK_DELAY));

        let mut scenario = Scenario { reader: fixture.client(GATEWAY), writer, table_start, fixture };
        assert_eq!(scenario.count_local_reads(50).await, 0);
        let deadline = scenario.fixture.world.now() + SCHEDULING_TIME_MAX;
        while scenario.count_local_reads(50).await == 0 {
            assert!(scenario.fixture.world.now() < deadline, "no read is local, with {:?}", scenario.roles());
        }
        scenario
    }

    /// Returns the roles of the peers of the table's region.
    fn roles(&self) -> Vec<PeerRole> {
        let statuses = self.fixture.cluster.store(LEADER).unwrap().statuses();
        let status = statuses.iter().find(|status| status.view.region.range.contains(&self.table_start)).unwrap();
        status.view.region.peers.iter().map(|peer| peer.role).collect()
    }

    /// Returns the row's value, and whether the read was too fast for a round trip.
    async fn read(&mut self) -> (i64, bool) {
        let start = self.fixture.world.now();
        let answer = self.reader.connection().unwrap().run("SELECT v FROM rate WHERE id = $1", &[1]).await.unwrap();
        (answer.rows[0][0], self.fixture.world.now() - start < LINK_DELAY)
    }

    async fn count_local_reads(&mut self, read_count: usize) -> usize {
        let mut local_count = 0;
        for _ in 0..read_count {
            self.fixture.sleep(READ_PAUSE).await;
            let (_, is_local) = self.read().await;
            local_count += usize::from(is_local);
        }
        local_count
    }

    /// Reads until the gateway has just renewed its lease.
    async fn renew_lease(&mut self) {
        while self.count_local_reads(1).await == 0 {}
        while self.count_local_reads(1).await == 1 {}
    }

    /// Sets the row's value, and returns how long that has taken.
    async fn write(&mut self, value: i64) -> Duration {
        let start = self.fixture.world.now();
        self.writer.connection().unwrap().run("UPDATE rate SET v = $1 WHERE id = 1", &[value]).await.unwrap();
        self.fixture.world.now() - start
    }
}

fn simulate<T: Send + 'static, F: Future<Output = T> + Send + 'static>(bug: Bug, steps: fn(Scenario) -> F) -> T {
    simulate_with_schedulers(bug, 1, &[read_replica::RULE], move |fixture| async move {
        steps(Scenario::start(fixture).await).await
    })
}

/// Returns how many reads miss a write that was acknowledged just before them.
fn count_stale_reads(bug: Bug) -> usize {
    simulate(bug, |mut scenario| async move {
        let mut stale_count = 0;
        for value in 1..=10 {
            scenario.renew_lease().await;
            scenario.write(value).await;
            let (read_value, _) = scenario.read().await;
            stale_count += usize::from(read_value != value);
        }
        stale_count
    })
}

#[test]
fn a_node_that_reads_a_small_table_gets_a_learner_and_answers_by_itself() {
    simulate(Bug::None, |mut scenario| async move {
        assert_eq!(scenario.roles(), [PeerRole::Voter, PeerRole::Voter, PeerRole::Voter, PeerRole::Learner]);

        // The other reads renew the lease.
        let local_count = scenario.count_local_reads(200).await;
        assert!(local_count >= 150, "{local_count} of 200 reads are local");
    });
}

#[test]
fn a_learner_misses_no_acknowledged_write() {
    assert_eq!(count_stale_reads(Bug::None), 0);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_write_under_the_lease_of_a_learner_is_missed() {
    assert!(count_stale_reads(Bug::Kv(Planted::WriteUnderReadLease)) > 0);
}

/// Returns whether the learner misses a write from the time in which its machine was paused.
fn is_read_after_pause_stale(wall_clock: WallClock) -> bool {
    simulate_with_schedulers(Bug::None, 1, &[read_replica::RULE], move |fixture| async move {
        let mut scenario = Scenario::start(fixture).await;
        let key = first_row_key(&scenario.fixture, "rate").await;
        scenario.renew_lease().await;

        // The KV client is asked, because a statement would already be stopped by its catalog lease.
        let client = scenario.reader.gateway().client().clone();
        let old_value = client.get_latest(&key).await.unwrap();

        let write = async { drop(run(&mut scenario.writer, "UPDATE rate SET v = 1 WHERE id = 1").await) };
        pause_machine(&scenario.fixture, GATEWAY, wall_clock, write).await;
        client.get_latest(&key).await.is_ok_and(|value| value == old_value)
    })
}

#[test]
fn a_pause_of_the_machine_ends_a_read_lease_if_the_wall_clock_can_tell() {
    assert!(!is_read_after_pause_stale(WallClock::Right));
    assert!(is_read_after_pause_stale(WallClock::Stopped), "the scenario leaves no lease to end");
}

#[test]
fn a_dead_learner_delays_one_write_by_its_lease_and_is_removed() {
    simulate(Bug::None, |mut scenario| async move {
        scenario.renew_lease().await;
        scenario.reader.hang_up();
        scenario.fixture.cluster.crash(GATEWAY);

        let time = scenario.write(1).await;
        assert!(time > WRITE_TIME_MAX && time < READ_LEASE + WRITE_TIME_MAX, "the first write takes {time:?}");

        let deadline = scenario.fixture.world.now() + SCHEDULING_TIME_MAX;
        while scenario.roles().contains(&PeerRole::Learner) {
            assert!(scenario.fixture.world.now() < deadline, "the learner stays");
            let time = scenario.write(2).await;
            assert!(time < READ_LEASE, "a later write takes {time:?}");
            scenario.fixture.sleep(Duration::from_millis(200)).await;
        }
    });
}
