//! Faults of links that outlast every timeout, and the check of progress under them: a connected majority must commit.
//!
//! Only the runs with these faults use relays. In other runs a relay would hide the cut links by which they test Raft.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use proto::{PD_REGION, keyspace};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::{
    cluster::{
        Cluster,
        nodes::{KvOnly, Nodes},
    },
    faults::FaultTarget,
    machines::store_of,
    network::LinkQuality,
    runtime::{NodeIndex, Owner, World},
    workload::bank::TABLES,
};

/// The number of faults in a run.
const FAULTS: u32 = 2;
/// The time in which the cluster must recover from the start of a fault.
const RECOVERY: Duration = Duration::from_secs(10);
/// The time after [`RECOVERY`] in which progress is measured. Both together exceed the longest timeout, the 15 s of an
/// operation.
const MEASUREMENT: Duration = Duration::from_secs(8);
/// The longest time without a fault before each one. It is too short for the routes of the last fault to end.
const QUIET_MAX: Duration = Duration::from_secs(3);
/// The longest time that the faults of a run take.
pub const DURATION_MAX: Duration =
    RECOVERY.saturating_add(MEASUREMENT).saturating_add(QUIET_MAX).saturating_mul(FAULTS);
/// The pause between a node's probes, which are transactions that write to each table.
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// The fewest probes that each node of the majority must commit during [`MEASUREMENT`]: half of the most.
const PROBES_MIN: u64 = (MEASUREMENT.as_millis() / PROBE_PAUSE.as_millis() / 2) as u64;
/// The index of each table that the probes write to. The bank workload does not use it.
const PROBE_INDEX: u32 = 200;
/// The most elections during [`MEASUREMENT`]. PD may move each region's leader, but a storm has one every few seconds.
const ELECTIONS_MAX: u64 = 6;

const SLOW: LinkQuality =
    LinkQuality { delay_min: Duration::from_millis(100), delay_max: Duration::from_millis(300), ..LinkQuality::CALM };
const LOSSY: LinkQuality = LinkQuality { lost_per_mille: 200, ..LinkQuality::CALM };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LinkFault {
    /// One link drops all messages in one direction.
    OneWay,
    /// One link drops all messages.
    BothWays,
    /// One link delays its messages.
    Slow,
    /// One link drops a fifth of its messages.
    Lossy,
    /// The link between PD's node and another is cut, and relays fail too. The other node must give its leaders up.
    WithoutRelay,
    /// A node hears nobody.
    Deaf,
    /// A node is heard by nobody.
    Mute,
}

/// Each fault, and its name in the coverage report.
const KINDS: [(LinkFault, &str); 7] = [
    (LinkFault::OneWay, "links cut one way for long"),
    (LinkFault::BothWays, "links cut both ways for long"),
    (LinkFault::WithoutRelay, "links cut without a relay"),
    (LinkFault::Slow, "slow links"),
    (LinkFault::Lossy, "lossy links"),
    (LinkFault::Deaf, "deaf nodes"),
    (LinkFault::Mute, "mute nodes"),
];

type KvCluster = Arc<Cluster<Nodes<KvOnly>>>;

/// Injects one long fault after another into a cluster whose nodes are all up. Fails the run if the connected majority
/// makes too little progress, or keeps electing leaders. Any four successive seeds cover all kinds of faults.
pub async fn inject(world: World, cluster: KvCluster, seed: u64) {
    let mut rng = world.rng("link faults");
    let first = (seed % KINDS.len() as u64) as usize * FAULTS as usize;
    for (fault, name) in KINDS.into_iter().cycle().skip(first).take(FAULTS as usize) {
        world.sleep(Owner::Harness, rng.random_range(Duration::ZERO..QUIET_MAX)).await;
        world.count(name, 1);
        let (ends, majority) = start_fault(&cluster, fault, &mut rng);
        tracing::debug!(now = ?world.now(), ?fault, ?ends, "link fault");

        world.sleep(Owner::Harness, RECOVERY / 2).await;
        if majority.len() == cluster.nodes() && rng.random_bool(0.5) {
            world.count("moves of PD to a failed link", 1);
            for store in (0..cluster.nodes()).filter_map(|node| cluster.store(node)) {
                store.transfer(PD_REGION, store_of(ends.1));
            }
        }

        world.sleep(Owner::Harness, RECOVERY / 2).await;
        if let Err(reason) = check_progress(&world, &cluster, &majority).await {
            world.fail(format!("{fault:?} at the nodes {ends:?}: {reason}"));
        }
        cluster.network().heal();
    }
}

/// Begins a fault. Returns the two ends of its link, and the nodes that must go on committing.
fn start_fault(
    cluster: &KvCluster,
    fault: LinkFault,
    rng: &mut ChaCha8Rng,
) -> ((NodeIndex, NodeIndex), Vec<NodeIndex>) {
    let network = cluster.network();
    let nodes = cluster.nodes();
    let prefers_pd = fault == LinkFault::WithoutRelay || rng.random_bool(0.5);
    let from = (0..nodes).find(|node| prefers_pd && cluster.leads_pd(*node)).unwrap_or(rng.random_range(0..nodes));
    let to = (from + rng.random_range(1..nodes)) % nodes;

    let others = (0..nodes).filter(|node| *node != from);
    match fault {
        LinkFault::OneWay if rng.random_bool(0.5) => network.cut(from, to),
        LinkFault::OneWay => network.cut(to, from),
        LinkFault::BothWays | LinkFault::WithoutRelay => {
            network.cut(from, to);
            network.cut(to, from);
        }
        LinkFault::Slow => {
            network.degrade((from, to), SLOW);
            network.degrade((to, from), SLOW);
        }
        LinkFault::Lossy => {
            network.degrade((from, to), LOSSY);
            network.degrade((to, from), LOSSY);
        }
        LinkFault::Deaf => {
            for other in others.clone() {
                network.cut(other, from);
            }
        }
        LinkFault::Mute => {
            for other in others.clone() {
                network.cut(from, other);
            }
        }
    }

    let majority = match fault {
        LinkFault::WithoutRelay => {
            network.disable_relays();
            // Give the node without PD as many leaderships as its remaining links allow.
            for store in (0..nodes).filter_map(|node| cluster.store(node)) {
                let regions = store.statuses().into_iter().map(|replica| replica.view.region.id);
                for region in regions.filter(|region| *region != PD_REGION) {
                    store.transfer(region, store_of(to));
                }
            }
            others.filter(|node| *node != to).collect()
        }
        LinkFault::Deaf | LinkFault::Mute => others.collect(),
        _ => (0..nodes).collect(),
    };
    ((from, to), majority)
}

async fn check_progress(world: &World, cluster: &KvCluster, majority: &[NodeIndex]) -> Result<(), String> {
    let before = world.coverage();
    let until = world.now() + MEASUREMENT;
    let mut probes = Vec::new();
    for &node in majority {
        let (owner, client) =
            world.owner(node).zip(cluster.client(node)).ok_or(format!("node {node} does not serve"))?;
        let commits = Arc::new(AtomicU64::new(0));
        let probe_world = world.clone();
        probes.push((node, commits.clone()));
        world.spawn(owner, async move {
            while probe_world.now() < until {
                commits.fetch_add(u64::from(probe_writes(&client, node).await.is_ok()), Ordering::Relaxed);
                probe_world.sleep(owner, PROBE_PAUSE).await;
            }
        });
    }

    world.sleep(Owner::Harness, MEASUREMENT).await;
    for (node, commits) in probes {
        let commits = commits.load(Ordering::Relaxed);
        if commits < PROBES_MIN {
            return Err(format!("node {node} of the majority has committed {commits} probes in {MEASUREMENT:?}"));
        }
    }

    let increase = |event| world.coverage().get(event) - before.get(event);
    match (increase("transfers"), increase("elections")) {
        (0, _) => Err(format!("the workload has committed nothing in {MEASUREMENT:?}")),
        (_, elections) if elections > ELECTIONS_MAX => Err(format!("{elections} elections in {MEASUREMENT:?}")),
        _ => Ok(()),
    }
}

/// Writes a key of `node` in each of the bank's tables, which lie in different regions.
async fn probe_writes(client: &kv::Client, node: NodeIndex) -> Result<(), kv::Error> {
    let txn = client.begin().await?;
    for table in (keyspace::FIRST_USER_TABLE..).take(TABLES as usize) {
        let mut key = keyspace::index_prefix(keyspace::SQL_KEYSPACE, table, PROBE_INDEX).to_vec();
        key.extend((node as u64).to_be_bytes());
        txn.put(key, vec![1])?;
    }
    txn.commit(kv::CommitOptions::default()).await.map(drop)
}
