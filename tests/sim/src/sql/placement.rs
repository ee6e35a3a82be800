//! The placement workload: table and cluster placement policies change during writes. In the end, every region must be
//! placed as its policy says.
//!
//! ```text
//!   placed0, placed1 (id)     rows are only added; placed2 is also truncated
//!   intent (subject, policy)  the policy of each table and of the cluster, written in the transaction of the DDL that sets it
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use catalog::{
    changes::CatalogChanges,
    configuration::{Configuration, ConfigurationChange, placement::PARAMETERS},
    error::SqlError,
    snapshot::placement::constrained_ranges,
    store,
};
use parking_lot::Mutex;
use proto::{
    KeyRange,
    keyspace::{FIRST_USER_TABLE, LAST_TABLE, SQL_KEYSPACE, table_prefix},
    wire::{PeerRole, RegionStatus},
};
use rand::RngExt;

use super::{Connection, SessionActions, SqlClient, connection::is_commit_unknown};
use crate::{
    runtime::{Owner, World},
    workload::SessionEnvironment,
};

/// The zone of each node.
pub const ZONES: [&str; 6] = ["a", "a", "b", "b", "c", "c"];
/// The number of tables whose placement policy the workload changes. The tables are numbered from 0, and the next
/// number, `CLUSTER`, stands for the cluster-wide policy.
const TABLES: usize = 3;
const CLUSTER: usize = TABLES;
/// The time limit for all regions to satisfy their placement policies. It allows for two delays of a minute each: PD's
/// backoff after a failed transfer, and the interval at which SQL nodes resend policies to PD.
const CONVERGE: Duration = Duration::from_secs(150);

/// A placement policy: the number of replicas, the allowed zones (empty means all), and the preferred zone of leaders.
#[derive(Clone, Copy, Debug)]
struct Policy(usize, &'static [&'static str], Option<&'static str>);

/// The placement policies that the workload chooses from. The first is the default policy, which is set by RESET.
const POLICIES: [Policy; 6] = [
    Policy(3, &[], None),
    Policy(5, &[], None),
    Policy(3, &[], Some("c")),
    Policy(5, &["a", "b", "c"], Some("a")),
    Policy(3, &["a", "b"], Some("b")),
    Policy(3, &["b", "c"], None),
];
/// Only this many entries at the start of [`POLICIES`] are used as the cluster-wide policy. The later ones exclude a
/// zone, which would leave too few stores for the five replicas of the system tables.
const CLUSTER_POLICIES: usize = 4;

impl Policy {
    fn parameters(self) -> [(&'static str, String); 3] {
        let labels = |zones: &[&str]| Vec::from_iter(zones.iter().map(|zone| format!("zone={zone}"))).join(",");
        [
            ("replicas", self.0.to_string()),
            ("constraints", labels(self.1)),
            ("leader_preference", labels(self.2.as_slice())),
        ]
    }

    /// Returns whether a region's placement satisfies this policy. `zones` maps store ids to zones.
    fn is_satisfied_by(self, status: &RegionStatus, zones: &BTreeMap<u64, String>) -> bool {
        let Policy(replicas, allowed, preferred) = self;
        let peers = status.region.as_ref().map(|region| &region.peers[..]).unwrap_or_default();
        let used = BTreeSet::from_iter(peers.iter().map(|peer| zones[&peer.store_id].as_str()));
        let is_spread = if allowed.is_empty() { used.len() == 3 } else { used.iter().eq(allowed) };
        let is_led = status.leader.is_some_and(|leader| preferred.is_none_or(|zone| zones[&leader.store_id] == zone));
        peers.len() == replicas && peers.iter().all(|peer| peer.role() == PeerRole::Voter) && is_spread && is_led
    }
}

/// The placement workload: replica placement policies change while sessions write.
#[derive(Default)]
pub struct Placement {
    /// The rows whose insert was acknowledged, as (table number, row id). Rows of the table that gets truncated are
    /// omitted.
    acknowledged_rows: Mutex<BTreeSet<(usize, i64)>>,
    /// A counter of the operations that sessions are running: each holds a clone of this `Arc`, so its reference count
    /// shows when all have ended.
    running_operations: Arc<()>,
}

/// Returns the statements that apply `POLICIES[policy]` to `subject`, which is a table's number or `CLUSTER`.
fn policy_statements(subject: usize, policy: usize) -> Vec<String> {
    let alter = |(name, value): (&str, String)| match (subject, policy) {
        (CLUSTER, 0) => format!("ALTER SYSTEM RESET {name}"),
        (CLUSTER, _) => format!("ALTER SYSTEM SET {name} = '{value}'"),
        (_, 0) => format!("ALTER TABLE placed{subject} RESET ({name})"),
        _ => format!("ALTER TABLE placed{subject} SET ({name} = '{value}')"),
    };
    let intent = format!("UPDATE intent SET policy = {policy} WHERE subject = {subject}");
    // Clear the leader preference first and set it last, so that it never names a zone that the policy excludes.
    let no_preference = alter(("leader_preference", String::new()));
    ["BEGIN".to_owned(), intent, no_preference].into_iter().chain(POLICIES[policy].parameters().map(alter)).collect()
}

impl Connection {
    async fn set_policy(&mut self, subject: usize, policy: usize, commits: bool) -> Result<&'static str, SqlError> {
        for statement in policy_statements(subject, policy) {
            if let Err(error) = self.query(&statement).await {
                self.give_up().await;
                return Err(error);
            }
        }
        if !commits {
            self.give_up().await;
            return Ok("policies rolled back");
        }
        self.commit().await?;
        Ok(if subject == CLUSTER { "policies of the cluster set" } else { "policies of tables set" })
    }
}

/// Describes the first key range whose regions violate its placement policy. The workload records the intended policies
/// in the table `intent`. `cluster` overrides the recorded cluster-wide policy.
async fn find_violation(client: &mut SqlClient, cluster: Option<usize>) -> Result<Option<String>, SqlError> {
    let intents = client.connection()?.query("SELECT policy FROM intent ORDER BY subject").await?.rows;
    let intents = Vec::from_iter(intents.iter().map(|row| row[0] as usize));
    let default = POLICIES[cluster.unwrap_or(intents[CLUSTER])];
    let mut expected = vec![(client.table_range("intent").await?, default)];
    for (table, intent) in intents[..TABLES].iter().enumerate() {
        let policy = if *intent == 0 { default } else { POLICIES[*intent] };
        expected.push((client.table_range(&format!("placed{table}")).await?, policy));
    }
    let most = expected.iter().map(|(_, policy)| policy.0).max().unwrap_or_default();
    let system = Policy(most, default.1, default.2);

    // The statistics of a table follow its constraints, and the other system keys the system's policy.
    for (rows, policy) in expected.clone() {
        let storage_id = rows.start.first_chunk().map_or(0, |word| u64::from_be_bytes(*word) & LAST_TABLE);
        let [_, statistics @ ..] = constrained_ranges(storage_id);
        expected.extend(statistics.map(|range| (range, if policy.1 == default.1 { system } else { policy })));
    }
    let after_statistics = store::statistics_key(store::COLUMN_STATISTICS + 1, 0);
    expected.push((KeyRange::new("", store::statistics_key(store::SAMPLES, 0)), system));
    expected.push((KeyRange::new(after_statistics, table_prefix(SQL_KEYSPACE, FIRST_USER_TABLE)), system));

    let pd = client.kv().pd();
    let stores = pd.stores().await?.into_iter().filter_map(|status| status.store);
    let zones = BTreeMap::from_iter(stores.map(|store| (store.id, store.labels["zone"].clone())));
    for (range, policy) in expected {
        let regions = pd.regions(&range, 0).await?;
        let is_reported =
            |status: &RegionStatus| status.placement.as_ref().is_none_or(|placement| !placement.violations.is_empty());
        if regions.is_empty()
            || regions.iter().any(|status| !policy.is_satisfied_by(status, &zones) || is_reported(status))
        {
            return Ok(Some(format!("{range:?} is not placed as {policy:?}: {regions:?}")));
        }
    }
    Ok(None)
}

/// Commits a cluster-wide placement policy without sending it to PD, as if the SQL node had crashed right after COMMIT.
async fn commit_unpublished(client: &mut SqlClient, policy: Policy) -> Result<(), SqlError> {
    let txn = client.kv().begin().await?;
    let catalog = store::load_cluster(&txn).await?;
    let base = Arc::clone(catalog.configuration());
    let values = BTreeMap::from_iter(policy.parameters());
    let mut edited = Configuration::clone(&base);
    for name in PARAMETERS {
        edited = edited.with_parameter(name, values.get(name).map(String::as_str))?;
    }

    let change = ConfigurationChange { base, edited: Arc::new(edited), allows_record: true };
    let changes = CatalogChanges { configuration: Some(change), ..CatalogChanges::default() };
    store::write((client.kv(), &txn), &catalog, &changes, None).await?;
    txn.commit(kv::CommitOptions::default()).await?;
    Ok(())
}

impl Placement {
    /// Waits until no workload session is still running an operation, and all regions satisfy their placement policies.
    async fn wait_for_convergence(
        &self,
        client: &mut SqlClient,
        world: &World,
        cluster: Option<usize>,
    ) -> Result<(), String> {
        let deadline = world.now() + CONVERGE;
        loop {
            let is_quiet = Arc::strong_count(&self.running_operations) == 1;
            let reason = match find_violation(client, cluster).await {
                Ok(None) if is_quiet => return Ok(()),
                Ok(reason) => reason.unwrap_or("a session does not end".into()),
                Err(error) => error.to_string(),
            };

            if world.now() > deadline {
                return Err(reason);
            }
            world.sleep(Owner::Harness, Duration::from_secs(2)).await;
        }
    }
}

impl SessionActions for Placement {
    const PAUSE_MAX: Duration = Duration::from_millis(1500);

    async fn prepare(&self, client: &mut SqlClient) -> Result<(), SqlError> {
        let connection = client.connection()?;
        connection.query("CREATE TABLE IF NOT EXISTS intent (subject bigint PRIMARY KEY, policy bigint)").await?;
        for table in 0..TABLES {
            connection.query(&format!("CREATE TABLE IF NOT EXISTS placed{table} (id bigint PRIMARY KEY)")).await?;
        }
        let intents = format!("INSERT INTO intent SELECT generate_series(0, {CLUSTER}), 0 ON CONFLICT DO NOTHING");
        connection.query(&intents).await.map(drop)
    }

    async fn perform(
        &self,
        client: &mut SqlClient,
        environment: &mut SessionEnvironment,
    ) -> Result<&'static str, SqlError> {
        let _running = Arc::clone(&self.running_operations);
        let connection = client.connection()?;
        let rng = &mut environment.rng;
        let table = rng.random_range(0..TABLES);
        let commits = rng.random_bool(0.7);

        match rng.random_range(0..60) {
            0 => connection.set_policy(CLUSTER, rng.random_range(0..CLUSTER_POLICIES), commits).await,
            1..4 => connection.set_policy(table, rng.random_range(0..POLICIES.len()), commits).await,
            4 => connection.query("TRUNCATE placed2").await.map(|_| "placed tables truncated"),
            _ => {
                let id = rng.random_range(0..i64::MAX);
                connection.query(&format!("INSERT INTO placed{table} VALUES ({id})")).await?;
                if table < 2 {
                    self.acknowledged_rows.lock().insert((table, id));
                }
                Ok("placed rows added")
            }
        }
    }

    fn refusal(error: &SqlError) -> &'static str {
        if is_commit_unknown(error) { "commits of unknown outcome" } else { "placements and rows refused" }
    }

    async fn judge(&self, client: &mut SqlClient, world: &World) -> Result<Result<(), String>, SqlError> {
        if let Err(reason) = self.wait_for_convergence(client, world, None).await {
            return Ok(Err(reason));
        }

        let mut lost = self.acknowledged_rows.lock().clone();
        for table in 0..TABLES {
            for row in client.connection()?.query(&format!("SELECT id FROM placed{table}")).await?.rows {
                lost.remove(&(table, row[0]));
            }
        }
        if !lost.is_empty() {
            return Ok(Err(format!("acknowledged rows are lost: {lost:?}")));
        }

        let intent =
            client.connection()?.query(&format!("SELECT policy FROM intent WHERE subject = {CLUSTER}")).await?;
        let other = (intent.rows[0][0] as usize + 1) % CLUSTER_POLICIES;
        commit_unpublished(client, POLICIES[other]).await?;
        world.count("policies left unpublished", 1);
        Ok(self.wait_for_convergence(client, world, Some(other)).await)
    }
}
