//! Runs one seed, from booting the cluster to the verdict.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use isolation_checker::Level;

#[cfg(feature = "sql")]
use crate::sql::{
    self, AdvisoryLocks, DeferredConstraintWorkload, ForeignKeyWorkload, Gateways, IndexWorkload, Migrations,
    Placement, Schema, Sessions, Warehouse,
};
use crate::{
    changes::{
        RegionChanger, {self},
    },
    cluster::{
        Cluster, Settings, SystemUnderTest,
        damage::{self, FileDamage},
        nodes::{BufferedKv, HASTY_GC, KvOnly, Nodes},
        planned_stops,
        read_errors::PassingReadErrors,
        stores::Stores,
        twins,
    },
    coverage::Coverage,
    faults::{
        Fault, FaultTarget, {self},
    },
    link_faults,
    runtime::{NodeIndex, Owner, World},
    workload::{
        SessionEnvironment, Workload,
        append::Append,
        bank::Bank,
        blocks::Blocks,
        clocks::ClockWorkload,
        feed::{FeedApplication, FeedWorkload},
        large::SpillingApplication,
        register::Register,
        row_locks::RowLockWorkload,
        sequence::SequenceWorkload,
        space::PublicKvApplication,
        stale_reads::{
            StaleReadWorkload, {self},
        },
    },
};

/// The usual number of simulated nodes: the smallest cluster that survives the loss of one.
const NODES: usize = 3;
/// The number of nodes for `Kind::Rebalance`: two more than a region has replicas.
const MOVING_NODES: usize = 5;
/// The number of workload sessions on each node.
const SESSIONS: usize = 3;
/// The duration of a run's fault injection phase: enough for about ten faults.
const TORMENT: Duration = Duration::from_secs(25);
/// The duration of the fault injection phase in runs that cut a node off until its SQL catalog lease expires. Each such
/// fault takes about ten seconds, so the usual [`TORMENT`] would be too short.
#[cfg(feature = "sql")]
const LONG_TORMENT: Duration = Duration::from_secs(40);
/// The time limit for the cluster to settle (elections, expired locks), before the first fault and after the last.
const SETTLE: Duration = Duration::from_secs(60);
/// A quiet time long enough for elections to end and regions to hibernate.
const FALL_ASLEEP: Duration = Duration::from_secs(4);
/// The pause between the harness's attempts to prepare or check the workload.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The kind of a run: its cluster and its workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Linearizability of single keys, on bare stores without PD and transactions.
    Stores,
    /// Writes and reads of single keys on complete nodes, checked for linearizability.
    Register,
    /// Transfers between accounts, whose sum must stay constant.
    Bank,
    /// The bank workload (`Bank`) on more nodes than a region has replicas. PD splits and moves regions, and replaces
    /// the replicas of an unresponsive store.
    Rebalance,
    /// The register workload ([`Kind::Register`]), run through SQL.
    #[cfg(feature = "sql")]
    SqlRegister,
    /// The bank workload ([`Kind::Bank`]), run through SQL.
    #[cfg(feature = "sql")]
    SqlBank,
    /// SQL tables that are truncated and recreated while other sessions insert into them.
    #[cfg(feature = "sql")]
    Schema,
    /// The register workload ([`Kind::Register`]), run through the public KV service.
    PublicKv,
    /// Transactions that exclude each other with row locks.
    RowLock,
    /// Transactions that read and append to lists at SERIALIZABLE, checked for dependency cycles.
    Append,
    /// The list-append workload (`Append`) at REPEATABLE READ.
    AppendSnapshot,
    /// The list-append workload (`Append`) at READ COMMITTED.
    AppendCommitted,
    /// SQL foreign keys: parent rows are deleted while child rows are inserted.
    #[cfg(feature = "sql")]
    ForeignKey,
    /// SQL unique constraints whose checks are deferred.
    #[cfg(feature = "sql")]
    DeferredUnique,
    /// SQL exclusion constraints.
    #[cfg(feature = "sql")]
    Exclusion,
    /// SQL prepared transactions, which any session finishes.
    #[cfg(feature = "sql")]
    Prepared,
    /// Advisory locks of SQL sessions.
    #[cfg(feature = "sql")]
    Advisory,
    /// Bank transfers, with concurrent reads of past timestamps from any replica.
    FollowerRead,
    /// The bank workload ([`Kind::Bank`]), with transactions that flush their write buffer to the stores after every
    /// step, as large transactions do.
    LargeTxn,
    /// A SQL index is rebuilt while nodes are paused or isolated for longer than their catalog leases.
    #[cfg(feature = "sql")]
    IndexBuild,
    /// The list-append workload ([`Kind::Append`]) without think time, mixed with single-key reads of the newest
    /// version.
    AppendContended,
    /// Scans through the stores' columnar cache (column blocks), concurrent with writes and bulk loads.
    ColumnBlocks,
    /// A SQL table in use while its columns, trigger, privileges and partitions change.
    #[cfg(feature = "sql")]
    Migrations,
    /// Statements that exercise the SQL executor: joins, triggers, spills to disk, and row rechecks after lock waits.
    #[cfg(feature = "sql")]
    Warehouse,
    /// The placement workload: the nodes are in three zones, and PD has to follow placement policies that keep
    /// changing.
    #[cfg(feature = "sql")]
    Placement,
    /// The SQL register workload ([`Kind::SqlRegister`]) on nodes that are short of CPU.
    #[cfg(feature = "sql")]
    Starved,
    /// Consumers that replay the change feed, beside all kinds of commits and bulk loads.
    Feed,
    /// The change feed's workload ([`Kind::Feed`]) on the cluster of [`Kind::Rebalance`], whose regions PD changes.
    FeedRebalance,
    /// The bank workload ([`Kind::Bank`]) on nodes whose files get damaged, so that their stores are replaced.
    Damage,
    /// The bank workload on nodes that use relays. After the usual faults, links fail for long, and the connected
    /// majority must go on committing.
    Links,
    /// [`Kind::Links`] on five nodes.
    LinksOfFive,
    /// Draws from sequences, whose values must be distinct and in order.
    Sequence,
    /// The register workload ([`Kind::Register`]) with so few writes that followers get read leases.
    ReadLease,
    /// Timestamps, GC and the expiry of locks under wall clocks that are far off.
    Clocks,
    /// SQL statements that write many rows with run locks, beside small ones.
    #[cfg(feature = "sql")]
    LargeWrite,
    /// The bank workload ([`Kind::Bank`]) beside copies of its nodes, which must all be refused.
    Twins,
    /// The list-append workload through SQL at SERIALIZABLE, whose statements speculate.
    #[cfg(feature = "sql")]
    SqlAppend,
    /// [`Kind::SqlAppend`] at REPEATABLE READ.
    #[cfg(feature = "sql")]
    SqlAppendSnapshot,
    /// SQL reads through indexes on five nodes, so that some have no replica, while entries and rows change.
    #[cfg(feature = "sql")]
    IndexLookup,
    /// [`Kind::ForeignKey`] on five nodes, so that some speculate without a replica.
    #[cfg(feature = "sql")]
    ForeignKeyOfFive,
    /// [`Kind::SqlAppend`] on five nodes.
    #[cfg(feature = "sql")]
    SqlAppendOfFive,
    /// Branches of a busy SQL database, which must behave like eager copies.
    #[cfg(feature = "sql")]
    Branch,
    /// The bank workload ([`Kind::Bank`]) on nodes that restart whenever PD says that they may stop.
    Maintenance,
    /// [`Kind::Maintenance`] on five nodes, between which PD moves the voters.
    MaintenanceOfFive,
    /// The bank workload ([`Kind::Bank`]) on nodes with write-behind buffers, as in production.
    BufferedBank,
    /// Flashbacks beside a slot and a change log. A second cluster then becomes the standby of that history.
    #[cfg(feature = "sql")]
    Undo,
    /// Row-level TTL, whose job is paused, resumed and cancelled.
    #[cfg(feature = "sql")]
    Expiry,
}

/// All kinds of runs in this build.
pub const KINDS: &[Kind] = &[
    Kind::Stores,
    Kind::Register,
    Kind::Bank,
    Kind::Rebalance,
    #[cfg(feature = "sql")]
    Kind::SqlRegister,
    #[cfg(feature = "sql")]
    Kind::SqlBank,
    #[cfg(feature = "sql")]
    Kind::Schema,
    Kind::PublicKv,
    Kind::RowLock,
    Kind::Append,
    Kind::AppendSnapshot,
    Kind::AppendCommitted,
    Kind::AppendContended,
    #[cfg(feature = "sql")]
    Kind::ForeignKey,
    #[cfg(feature = "sql")]
    Kind::DeferredUnique,
    #[cfg(feature = "sql")]
    Kind::Exclusion,
    #[cfg(feature = "sql")]
    Kind::Prepared,
    #[cfg(feature = "sql")]
    Kind::Advisory,
    Kind::FollowerRead,
    Kind::LargeTxn,
    Kind::ColumnBlocks,
    #[cfg(feature = "sql")]
    Kind::IndexBuild,
    #[cfg(feature = "sql")]
    Kind::Migrations,
    #[cfg(feature = "sql")]
    Kind::Warehouse,
    #[cfg(feature = "sql")]
    Kind::Placement,
    #[cfg(feature = "sql")]
    Kind::Starved,
    Kind::Feed,
    Kind::FeedRebalance,
    Kind::Damage,
    Kind::Links,
    Kind::LinksOfFive,
    Kind::Sequence,
    Kind::ReadLease,
    Kind::Clocks,
    #[cfg(feature = "sql")]
    Kind::LargeWrite,
    Kind::Twins,
    #[cfg(feature = "sql")]
    Kind::SqlAppend,
    #[cfg(feature = "sql")]
    Kind::SqlAppendSnapshot,
    #[cfg(feature = "sql")]
    Kind::IndexLookup,
    #[cfg(feature = "sql")]
    Kind::ForeignKeyOfFive,
    #[cfg(feature = "sql")]
    Kind::SqlAppendOfFive,
    #[cfg(feature = "sql")]
    Kind::Branch,
    Kind::Maintenance,
    Kind::MaintenanceOfFive,
    Kind::BufferedBank,
    #[cfg(feature = "sql")]
    Kind::Undo,
    #[cfg(feature = "sql")]
    Kind::Expiry,
];

impl Kind {
    /// Returns the kinds of faults to inject, and the length of the fault injection phase.
    fn fault_plan(self) -> (Vec<Fault>, Duration) {
        match self {
            Kind::Stores => ([faults::USUAL, &[Fault::HeirDies]].concat(), TORMENT),
            Kind::Register => {
                ([faults::USUAL, faults::DEAD_DISKS, &[Fault::RebootAll, Fault::MachinePause]].concat(), TORMENT)
            }
            Kind::PublicKv | Kind::Feed => ([faults::USUAL, faults::DEAD_DISKS].concat(), TORMENT),
            Kind::Bank | Kind::BufferedBank | Kind::RowLock | Kind::Sequence => (faults::USUAL.to_vec(), TORMENT),
            Kind::ReadLease => ([faults::USUAL, &[Fault::MachinePause; 2]].concat(), TORMENT),
            Kind::FollowerRead | Kind::LargeTxn | Kind::ColumnBlocks => (faults::USUAL.to_vec(), TORMENT),
            Kind::Append | Kind::AppendSnapshot | Kind::AppendCommitted => (faults::USUAL.to_vec(), TORMENT),
            Kind::Links | Kind::LinksOfFive => (faults::USUAL.to_vec(), TORMENT / 5),
            Kind::Damage => (damage::OTHER_FAULTS.to_vec(), TORMENT * 2),
            Kind::Clocks => (faults::WRONG_CLOCKS.to_vec(), TORMENT),
            Kind::Twins => (twins::OTHER_FAULTS.to_vec(), TORMENT),
            Kind::Maintenance | Kind::MaintenanceOfFive => (planned_stops::OTHER_FAULTS.to_vec(), TORMENT * 2),
            Kind::AppendContended => (faults::DELAYS.to_vec(), TORMENT),
            Kind::Rebalance => ([faults::USUAL, &[Fault::Exile]].concat(), TORMENT * 2),
            Kind::FeedRebalance => ([faults::USUAL, &[Fault::Exile]].concat(), TORMENT),
            #[cfg(feature = "sql")]
            Kind::SqlRegister
            | Kind::SqlBank
            | Kind::Schema
            | Kind::ForeignKey
            | Kind::DeferredUnique
            | Kind::Exclusion
            | Kind::Prepared
            | Kind::Expiry
            | Kind::Migrations
            | Kind::Placement => ([faults::USUAL, &[Fault::Exile]].concat(), LONG_TORMENT),
            #[cfg(feature = "sql")]
            Kind::Warehouse | Kind::LargeWrite | Kind::IndexLookup | Kind::Undo => (faults::USUAL.to_vec(), TORMENT),
            #[cfg(feature = "sql")]
            Kind::Branch => ([faults::USUAL, &[Fault::ShortDisks; 8]].concat(), TORMENT),
            #[cfg(feature = "sql")]
            Kind::SqlAppend | Kind::SqlAppendSnapshot => (faults::USUAL.to_vec(), TORMENT),
            #[cfg(feature = "sql")]
            Kind::ForeignKeyOfFive | Kind::SqlAppendOfFive => (faults::USUAL.to_vec(), TORMENT),
            #[cfg(feature = "sql")]
            Kind::Starved => (faults::OVERLOAD.to_vec(), TORMENT),
            #[cfg(feature = "sql")]
            Kind::Advisory => ([faults::USUAL, &[Fault::LongExile; 3]].concat(), LONG_TORMENT),
            #[cfg(feature = "sql")]
            Kind::IndexBuild => (faults::ABSENCES.to_vec(), LONG_TORMENT * 3 / 2),
        }
    }

    /// Returns the number of nodes in the cluster.
    fn node_count(self) -> usize {
        match self {
            Kind::Rebalance | Kind::FeedRebalance | Kind::LinksOfFive | Kind::MaintenanceOfFive => MOVING_NODES,
            #[cfg(feature = "sql")]
            Kind::Placement => sql::ZONES.len(),
            #[cfg(feature = "sql")]
            Kind::IndexLookup => MOVING_NODES,
            #[cfg(feature = "sql")]
            Kind::ForeignKeyOfFive | Kind::SqlAppendOfFive => MOVING_NODES,
            _ => NODES,
        }
    }

    /// Returns how much virtual time a run may take in addition to its fault phase.
    fn time_limit(self) -> Duration {
        match self {
            // This workload's final check waits twice for PD to move replicas, which can take minutes.
            #[cfg(feature = "sql")]
            Kind::Placement => SETTLE * 8,
            Kind::Links | Kind::LinksOfFive => SETTLE * 3 + link_faults::DURATION_MAX,
            _ => SETTLE * 3,
        }
    }
}

/// Returns PD settings with tiny size and time thresholds, so that regions split, merge and move within a short run.
fn aggressive_pd_rules() -> node::Rules {
    let split_bytes = 12 << 10;
    let merge_bytes = 4 << 10;
    node::Rules {
        down_after_ms: 7_000,
        split_bytes,
        merge_bytes,
        merge_after_ms: 3_000,
        gc: HASTY_GC,
        ..node::Rules::default()
    }
}

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// A hash of all events of the run. Two runs of the same seed must give the same hash.
    pub hash: u64,
    /// The number of simulation events that the run executed.
    pub events: u64,
    /// How often each kind of fault and event happened in the run.
    pub coverage: Coverage,
    /// `Ok` if the run passed, otherwise a description of its failure.
    pub verdict: Result<(), String>,
}

/// Runs one simulation of the workload `kind`, with all random choices derived from `seed`.
pub fn run(seed: u64, kind: Kind, settings: &Settings) -> Report {
    // Mix the workload's kind into the seed, so that different workloads do not get the same faults.
    let world = World::new(seed.wrapping_add((kind as u64 + 1) << 48), kind.node_count());
    let stores = |world: &World| Stores::cluster(world.clone(), NODES, settings.clone());
    let nodes = |world: &World| Nodes::cluster(world.clone(), NODES, settings.clone(), KvOnly);
    let append = |workload: Append| run_scenario(kind, world.clone(), nodes(&world), Arc::new(workload));

    match kind {
        Kind::Stores => run_scenario(kind, world.clone(), stores(&world), Arc::new(Register::default())),
        Kind::Register => run_scenario(kind, world.clone(), nodes(&world), Arc::new(Register::default())),
        Kind::ReadLease => run_scenario(kind, world.clone(), nodes(&world), Arc::new(Register::read_mostly())),
        Kind::Bank => run_scenario(kind, world.clone(), nodes(&world), Arc::new(Bank::default())),
        Kind::BufferedBank => {
            let nodes = Nodes::cluster(world.clone(), NODES, settings.clone(), BufferedKv);
            run_scenario(kind, world.clone(), nodes, Arc::new(Bank::default()))
        }
        Kind::LargeTxn => {
            let nodes = Nodes::cluster(world.clone(), NODES, settings.clone(), SpillingApplication);
            run_scenario(kind, world.clone(), nodes, Arc::new(Bank::default()))
        }
        Kind::ColumnBlocks => run_scenario(kind, world.clone(), nodes(&world), Arc::new(Blocks::default())),
        Kind::Sequence => run_scenario(kind, world.clone(), nodes(&world), Arc::new(SequenceWorkload::default())),
        Kind::Damage => run_file_damage(&world, settings),
        Kind::Twins => run_twins(&world, settings),
        Kind::Maintenance | Kind::MaintenanceOfFive => run_planned_stops(kind, &world, settings),
        Kind::Feed | Kind::FeedRebalance => run_change_feed(kind, &world, settings),
        Kind::Links | Kind::LinksOfFive => run_link_faults(kind, &world, settings, seed),
        Kind::RowLock => run_scenario(kind, world.clone(), nodes(&world), Arc::new(RowLockWorkload::default())),
        Kind::FollowerRead => {
            let nodes = Nodes::cluster_with(world.clone(), NODES, settings.clone(), KvOnly, stale_reads::rules());
            run_scenario(kind, world.clone(), nodes, Arc::new(StaleReadWorkload::default()))
        }
        Kind::Clocks => {
            let nodes = Nodes::cluster_with(world.clone(), NODES, settings.clone(), KvOnly, stale_reads::rules());
            run_scenario(kind, world.clone(), nodes, Arc::new(ClockWorkload::default()))
        }
        Kind::Append => append(Append::new(Level::Strict)),
        Kind::AppendSnapshot => append(Append::new(Level::RepeatableRead)),
        Kind::AppendCommitted => append(Append::new(Level::ReadCommitted)),
        Kind::AppendContended => append(Append::without_think_time()),
        Kind::PublicKv => {
            let nodes = Nodes::cluster(world.clone(), NODES, settings.clone(), PublicKvApplication::default());
            run_scenario(kind, world.clone(), nodes, Arc::new(Register::default()))
        }
        Kind::Rebalance => {
            let nodes =
                Nodes::cluster_with(world.clone(), MOVING_NODES, settings.clone(), KvOnly, aggressive_pd_rules());
            run_scenario(kind, world.clone(), nodes, Arc::new(Bank::default()))
        }
        #[cfg(feature = "sql")]
        _ => run_sql(kind, world, settings),
    }
}

/// Runs one of the workloads that go through gateways.
#[cfg(feature = "sql")]
fn run_sql(kind: Kind, world: World, settings: &Settings) -> Report {
    let gateways = |world: &World| Nodes::cluster(world.clone(), NODES, settings.clone(), Gateways::Mixed);
    match kind {
        Kind::SqlRegister | Kind::Starved => {
            run_scenario(kind, world.clone(), gateways(&world), sql::checked::<Register>())
        }
        Kind::SqlBank => run_scenario(kind, world.clone(), gateways(&world), sql::checked::<Bank>()),
        Kind::Schema => {
            let gateways =
                Nodes::cluster_with(world.clone(), NODES, settings.clone(), Gateways::Mixed, stale_reads::rules());
            run_scenario(kind, world.clone(), gateways, sql::checked::<Schema>())
        }
        Kind::Migrations => run_sql_sessions::<Migrations>(kind, &world, settings),
        Kind::SqlAppend => run_sql_sessions::<sql::Lists<true>>(kind, &world, settings),
        Kind::SqlAppendSnapshot => run_sql_sessions::<sql::Lists<false>>(kind, &world, settings),
        Kind::Warehouse => run_sql_sessions::<Warehouse>(kind, &world, settings),
        Kind::LargeWrite => run_sql_sessions::<sql::LargeWriteWorkload>(kind, &world, settings),
        Kind::Branch => run_sql_sessions::<sql::BranchWorkload>(kind, &world, settings),
        Kind::ForeignKey => run_sql_sessions::<ForeignKeyWorkload>(kind, &world, settings),
        Kind::ForeignKeyOfFive => run_sql_sessions_on_five::<ForeignKeyWorkload>(kind, &world, settings),
        Kind::SqlAppendOfFive => run_sql_sessions_on_five::<sql::Lists<true>>(kind, &world, settings),
        Kind::DeferredUnique => run_sql_sessions::<DeferredConstraintWorkload>(kind, &world, settings),
        Kind::Exclusion => run_sql_sessions::<sql::ExclusionWorkload>(kind, &world, settings),
        Kind::Prepared => run_sql_sessions::<sql::PreparedWorkload>(kind, &world, settings),
        Kind::Expiry => run_sql_sessions::<sql::ExpiryWorkload>(kind, &world, settings),
        Kind::Undo => run_source_and_standby(&world, settings),
        Kind::Advisory => run_sql_sessions::<AdvisoryLocks>(kind, &world, settings),
        Kind::IndexBuild => {
            let gateways =
                Nodes::cluster_with(world.clone(), NODES, settings.clone(), Gateways::Patient, sql::long_memory());
            run_scenario(kind, world.clone(), gateways, sql::checked::<Sessions<IndexWorkload>>())
        }
        Kind::IndexLookup => {
            let rules = aggressive_pd_rules();
            let gateways = Nodes::cluster_with(world.clone(), MOVING_NODES, settings.clone(), Gateways::Mixed, rules);
            run_scenario(kind, world.clone(), gateways, sql::checked::<Sessions<sql::IndexLookupWorkload>>())
        }
        Kind::Placement => {
            let gateways = Nodes::cluster_with(
                world.clone(),
                kind.node_count(),
                settings.clone(),
                Gateways::Zoned,
                aggressive_pd_rules(),
            );
            run_scenario(kind, world.clone(), gateways, sql::checked::<Sessions<Placement>>())
        }
        _ => unreachable!("{kind:?} is no workload in SQL"),
    }
}

/// Runs the bank workload on a cluster in which PD rebuilds the replicas of damaged stores.
fn run_file_damage(world: &World, settings: &Settings) -> Report {
    let nodes = Nodes::cluster_with(world.clone(), NODES, settings.clone(), KvOnly, aggressive_pd_rules());
    FileDamage::start(nodes.clone(), Kind::Damage.fault_plan().1);
    PassingReadErrors::start(nodes.clone(), Kind::Damage.fault_plan().1);
    run_scenario(Kind::Damage, world.clone(), nodes, Arc::new(Bank::default()))
}

/// Runs the bank workload while copies of the nodes are started.
fn run_twins(world: &World, settings: &Settings) -> Report {
    let nodes = Nodes::cluster(world.clone(), NODES, settings.clone(), KvOnly);
    twins::start(nodes.clone(), TORMENT);
    run_scenario(Kind::Twins, world.clone(), nodes, Arc::new(Bank::default()))
}

/// Runs the bank workload while the nodes restart.
fn run_planned_stops(kind: Kind, world: &World, settings: &Settings) -> Report {
    let nodes = Nodes::cluster_with(world.clone(), kind.node_count(), settings.clone(), KvOnly, aggressive_pd_rules());
    let last_restarts = planned_stops::start(nodes.clone(), kind.fault_plan().1);
    run_with_long_faults(kind, world.clone(), nodes, Arc::new(Bank::default()), last_restarts)
}

/// Runs the change feed's workload on a cluster whose GC lets a consumer lag for some seconds.
fn run_change_feed(kind: Kind, world: &World, settings: &Settings) -> Report {
    let rules = stale_reads::rules();
    let rules = if kind == Kind::FeedRebalance { node::Rules { gc: rules.gc, ..aggressive_pd_rules() } } else { rules };
    let nodes = Nodes::cluster_with(world.clone(), kind.node_count(), settings.clone(), FeedApplication, rules);
    run_scenario(kind, world.clone(), nodes, Arc::new(FeedWorkload::default()))
}

/// Runs the bank workload under long faults of links.
fn run_link_faults(kind: Kind, world: &World, settings: &Settings, seed: u64) -> Report {
    let nodes = Nodes::cluster_with_relays(world.clone(), kind.node_count(), settings.clone(), KvOnly);
    let long_faults = Box::pin(link_faults::inject(world.clone(), nodes.clone(), seed));
    run_with_long_faults(kind, world.clone(), nodes, Arc::new(Bank::default()), long_faults)
}

/// Runs the workload of undo, and then its standby in a world of its own.
#[cfg(feature = "sql")]
fn run_source_and_standby(world: &World, settings: &Settings) -> Report {
    let run = |world: &World, workload| {
        let gateways =
            Nodes::cluster_with(world.clone(), NODES, settings.clone(), Gateways::Mixed, stale_reads::rules());
        run_scenario(Kind::Undo, world.clone(), gateways, workload)
    };
    let undo = sql::UndoWorkload::default();
    let standby = sql::StandbyWorkload(Arc::clone(&undo.recording));

    let first = run(world, sql::with_check(Sessions::new(undo)));
    if first.verdict.is_err() {
        return first;
    }
    let mut second = run(&World::new(first.hash, NODES), sql::with_check(Sessions::new(standby)));
    second.coverage.merge(&first.coverage);
    Report { events: first.events + second.events, ..second }
}

/// Runs a workload of SQL sessions on the usual cluster.
#[cfg(feature = "sql")]
fn run_sql_sessions<A: sql::SessionActions>(kind: Kind, world: &World, settings: &Settings) -> Report {
    let application = if matches!(kind, Kind::LargeWrite) { Gateways::EarlyFlush } else { Gateways::Mixed };
    let gateways = Nodes::cluster(world.clone(), NODES, settings.clone(), application);
    run_scenario(kind, world.clone(), gateways, sql::checked::<Sessions<A>>())
}

/// Runs a workload of SQL sessions on five nodes, whose regions PD changes.
#[cfg(feature = "sql")]
fn run_sql_sessions_on_five<A: sql::SessionActions>(kind: Kind, world: &World, settings: &Settings) -> Report {
    let gateways =
        Nodes::cluster_with(world.clone(), MOVING_NODES, settings.clone(), Gateways::Mixed, aggressive_pd_rules());
    run_scenario(kind, world.clone(), gateways, sql::checked::<Sessions<A>>())
}

fn run_scenario<S: SystemUnderTest>(
    kind: Kind,
    world: World,
    cluster: Arc<Cluster<S>>,
    workload: Arc<dyn Workload<S::Client>>,
) -> Report {
    run_with_long_faults(kind, world, cluster, workload, Box::pin(std::future::ready(())))
}

/// Like `run_scenario`, but runs `long_faults` after the kind's usual faults, while the workload goes on.
fn run_with_long_faults<S: SystemUnderTest>(
    kind: Kind,
    world: World,
    cluster: Arc<Cluster<S>>,
    workload: Arc<dyn Workload<S::Client>>,
    long_faults: BoxFuture<'static, ()>,
) -> Report {
    let fault_plan = kind.fault_plan();
    let limit = fault_plan.1 + kind.time_limit();
    let node_count = kind.node_count();
    let pd_changes = node_count > NODES || matches!(kind, Kind::Damage | Kind::Links | Kind::Maintenance);
    let last_blow = kind == Kind::Stores;
    let scenario = Scenario {
        world: world.clone(),
        cluster: cluster.clone(),
        workload,
        fault_plan,
        node_count,
        pd_changes,
        last_blow,
    };

    let done = Arc::new(AtomicBool::new(false));
    let done_flag = done.clone();
    world.spawn(Owner::Harness, async move {
        scenario.run(long_faults).await;
        done_flag.store(true, Ordering::Relaxed);
    });

    let verdict = world.run(limit, || done.load(Ordering::Relaxed));
    let (hash, events) = world.trace_hash();
    let report = Report { hash, events, coverage: world.coverage(), verdict };

    cluster.shut_down();
    world.shut_down();
    report
}

/// Drives one simulation run: boots the cluster, prepares the workload, runs it under faults, lets the cluster settle,
/// and checks the result.
struct Scenario<S: SystemUnderTest> {
    world: World,
    cluster: Arc<Cluster<S>>,
    workload: Arc<dyn Workload<S::Client>>,
    /// The kinds of faults to inject, and the duration of the fault injection phase.
    fault_plan: (Vec<Fault>, Duration),
    node_count: usize,
    /// Whether regions are changed by PD instead of by the harness.
    pd_changes: bool,
    /// Whether a node crashes permanently once the cluster is quiet.
    last_blow: bool,
}

impl<S: SystemUnderTest> Scenario<S> {
    async fn run(self, long_faults: BoxFuture<'static, ()>) {
        for node in 0..self.node_count {
            self.cluster.boot(node);
        }

        let workload = self.workload.clone();
        self.retry_on_each_node(move |client| workload.clone().prepare(client)).await;

        let workload = self.workload.clone();
        let world = self.world.clone();
        self.cluster
            .on_ready(Box::new(move |node, owner, client| open_sessions(&world, &workload, node, owner, client)));

        let (kinds, duration) = self.fault_plan.clone();
        let changes = RegionChanger::new(self.world.clone(), Arc::new(self.cluster.clone()));
        let workload = self.workload.clone();
        let border: changes::SplitKeyGenerator = Arc::new(move |rng| workload.border(rng));
        let until = self.world.now() + duration;
        // Make random region changes only if PD does not. Stores expect a region's peer ids to increase, which would
        // fail if the test harness and PD each allocated their own ids.
        if !self.pd_changes {
            self.world.spawn(Owner::Harness, changes.clone().torment(border, until));
        }
        self.world.spawn(Owner::Harness, changes.clone().verify(until));

        let network = self.cluster.network().clone();
        let victim = Arc::new(self.cluster.clone());
        faults::torment(self.world.clone(), network, victim, kinds, self.world.now() + duration).await;
        long_faults.await;

        self.workload.stop();
        let settled = self.retry_on_each_node(move |_| Box::pin(std::future::ready(changes.settled()))).await;
        if let Err(reason) = settled {
            self.world.fail(reason);
        }

        if self.last_blow {
            self.crash_hibernated_leader().await;
        }

        let workload = self.workload.clone();
        let world = self.world.clone();
        let verdict = self.retry_on_each_node(move |client| workload.clone().judge(client, world.clone())).await;
        if let Err(reason) = verdict {
            self.world.fail(reason);
        }
    }

    /// Waits until idle regions hibernate (stop their Raft heartbeats). Then permanently crashes a node that leads at
    /// least one region.
    async fn crash_hibernated_leader(&self) {
        self.world.sleep(Owner::Harness, FALL_ASLEEP).await;
        if let Some(node) = (0..NODES).find(|node| self.cluster.leads(*node) && self.cluster.can_spare(*node)) {
            self.world.count("sleeping leaders killed", 1);
            self.cluster.crash(node);
        }
    }

    /// Retries `attempt` on one node after the other until it succeeds. Use it only while no faults are injected,
    /// because a crash of the node would lose the attempt.
    async fn retry_on_each_node<T>(&self, attempt: impl Fn(S::Client) -> BoxFuture<'static, Result<T, String>>) -> T {
        let deadline = self.world.now() + SETTLE;
        let mut attempts = 0;
        loop {
            let result = match self.cluster.client(attempts % self.node_count) {
                Some(client) => attempt(client).await,
                None => Err("the node is not ready".into()),
            };
            match result {
                Ok(value) => return value,
                Err(reason) if self.world.now() > deadline => {
                    self.world.fail(format!("the cluster does not settle: {reason}"));
                    std::future::pending::<()>().await;
                }
                Err(reason) => tracing::debug!(now = ?self.world.now(), reason, "the harness tries again"),
            }

            attempts += 1;
            self.world.sleep(Owner::Harness, RETRY_PAUSE).await;
        }
    }
}

fn open_sessions<C: Clone + 'static>(
    world: &World,
    workload: &Arc<dyn Workload<C>>,
    node: NodeIndex,
    owner: Owner,
    client: C,
) {
    for session in 0..SESSIONS {
        let rng = world.rng(&format!("session {owner:?} {node} {session}"));
        let environment = SessionEnvironment { world: world.clone(), owner, rng };
        world.spawn(owner, workload.clone().session(client.clone(), environment));
    }
}
