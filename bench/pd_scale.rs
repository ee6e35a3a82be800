//! Benchmarks PD's scheduling logic, without any I/O, on a large model cluster whose stores execute every step
//! instantly.
//! Usage: `./dev bench pd-scale [STORES [REGIONS]]`.
//!
//! Each phase disturbs the cluster, and then PD plans once per simulated second until it finds nothing to do. The
//! reported times are those spent in PD alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytes::Bytes;
use pd::{
    ClockReading, Cluster, Operators, PlacementGroups, Rules, SchedulingView, placement_rules::PlacementRules, planner,
    violations,
};
use proto::{
    KeyRange, RegionId, StoreId, Term,
    keyspace::{FIRST_USER_TABLE, SQL_KEYSPACE, index_prefix, table_prefix},
    placement::{REPORTED_TABLES_MAX, RULES_FORMAT},
    wire::{self, PeerRole, RegionStatus, peer_change_step::Kind as Change, region_step::Kind as Step},
};

/// The number of zones. Stores are assigned to them round-robin.
const ZONES: u64 = 3;
/// A phase that needs this many planning rounds fails as not converging.
const ROUNDS_MAX: u64 = 3_000;
const DOWN_AFTER_MS: u64 = 10_000;
/// The number of regions in a table, and of tables in a database.
const FAN_OUT: u64 = 10;
/// The number of rounds under load. They cover the time in which PD finds the groups, and begins to move them.
const BUSY_ROUNDS: usize = 30;

#[allow(clippy::disallowed_methods, reason = "a benchmark measures real time")]
fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let started = Instant::now();
    (work(), started.elapsed())
}

/// The first key of the region at this position.
fn key(position: u64) -> Bytes {
    let table = FIRST_USER_TABLE + position / FAN_OUT;
    match position % FAN_OUT {
        0 => table_prefix(SQL_KEYSPACE, table),
        index => index_prefix(SQL_KEYSPACE, table, index as u32),
    }
}

/// The benchmark's simulated cluster: PD's state (its view of the cluster, its running region changes and its rules),
/// and the true state of the stores.
struct Model {
    cluster: Cluster,
    groups: PlacementGroups,
    operators: Operators,
    rules: Rules,
    now: ClockReading,
    live: BTreeSet<u64>,
    regions: BTreeMap<u64, RegionStatus>,
    next_id: u64,
}

/// The cost of one benchmark phase: how many region changes PD planned, and how long the planning took.
struct Phase {
    operators: usize,
    /// The duration of each planning round, sorted.
    rounds: Vec<Duration>,
}

impl Model {
    /// Creates a cluster of `stores` evenly filled stores. No region has been reported to PD yet.
    fn new(stores: u64, regions: u64) -> Model {
        let mut model = Model {
            cluster: Cluster::default().with_patience(DOWN_AFTER_MS),
            groups: PlacementGroups::default(),
            operators: Operators::new(Term(1)),
            rules: Rules::default(),
            now: ClockReading::default(),
            live: BTreeSet::new(),
            regions: BTreeMap::new(),
            next_id: 10 * (regions + 2),
        };

        for store in 1..=stores {
            model.join(store);
        }

        for index in 0..regions {
            let id = index + 2;
            let round = index / ZONES;
            let store = |zone: u64| {
                let count = (stores - zone).div_ceil(ZONES);
                1 + zone + ZONES * ((round + index % ZONES * 7 + zone * (round / count)) % count)
            };

            let peers = Vec::from_iter((0..ZONES).map(|zone| wire::Peer {
                id: id * 10 + zone,
                store_id: store(zone),
                role: 0,
            }));
            let leader = Some(peers[(index % ZONES) as usize]);

            let range = KeyRange::new(key(index), key(index + 1));
            let epoch = wire::RegionEpoch { conf_ver: 1, version: 1 };
            let region = Some(wire::Region { id, range: Some((&range).into()), epoch: Some(epoch), peers });
            model.regions.insert(
                id,
                RegionStatus { region, leader, term: 1, approximate_bytes: 64 << 20, ..Default::default() },
            );
        }

        model
    }

    fn join(&mut self, id: u64) {
        let labels = [("zone", (id - 1) % ZONES), ("host", id)].map(|(key, value)| (key.to_owned(), value.to_string()));
        self.cluster.put_store(wire::Store { id, labels: labels.into(), ..Default::default() });
        self.live.insert(id);
    }

    /// Stops a store permanently. Followers take over the regions that it led.
    fn kill(&mut self, store: u64) {
        self.live.remove(&store);
        self.now.monotonic_ms += DOWN_AFTER_MS;
        for status in self.regions.values_mut().filter(|status| status.leader.is_some_and(|l| l.store_id == store)) {
            status.leader = status.region.iter().flat_map(|r| &r.peers).copied().find(|peer| peer.store_id != store);
            status.term += 1;
        }
        self.report_all();
    }

    fn status(&self, id: u64) -> RegionStatus {
        let status = &self.regions[&id];
        let progress = |peer: &wire::Peer| wire::PeerProgress {
            peer_id: peer.id,
            active: self.live.contains(&peer.store_id),
            ..Default::default()
        };
        RegionStatus { progress: status.region.iter().flat_map(|r| &r.peers).map(progress).collect(), ..status.clone() }
    }

    /// Every store sends a full report and asks for the list of stores. Returns the total time spent in PD.
    fn report_all(&mut self) -> Duration {
        let mut reports = BTreeMap::<u64, BTreeMap<RegionId, RegionStatus>>::new();
        for (id, status) in &self.regions {
            let store = status.leader.map_or(0, |leader| leader.store_id);
            reports.entry(store).or_default().insert(RegionId(*id), self.status(*id));
        }

        let observe = || {
            for (store, led) in reports {
                self.cluster.retain_led(StoreId(store), &led.keys().copied().collect());
                for status in led.into_values() {
                    self.cluster.observe_region(self.now, status);
                }
                std::hint::black_box(self.cluster.store_statuses(self.now));
            }
        };
        timed(observe).1
    }

    /// Gives 2 % of the regions five replicas, and restricts another 2 % to two zones with a leader preference.
    fn set_rules(&mut self) {
        let run = self.regions.len() as u64 / 100;
        let rule = |first: u64, replicas, constraints: &str, leader_preference: &str| wire::PlacementRule {
            policy: Some(wire::PlacementPolicy {
                replicas,
                constraints: constraints.into(),
                leader_preference: leader_preference.into(),
            }),
            ranges: Vec::from_iter(
                [first, first + 50].map(|at| (&KeyRange::new(key(at * run), key((at + 1) * run))).into()),
            ),
        };

        let rules = vec![rule(10, 5, "", ""), rule(20, 3, "zone=0,zone=1", "zone=1")];
        let rules = wire::PlacementRules { format: RULES_FORMAT, rules, ..Default::default() };
        self.cluster.set_placement_rules(PlacementRules::try_from(&rules).expect("the rules are valid"));
    }

    fn carry_out(&mut self, step: wire::RegionStep) {
        let status = self.regions.get_mut(&step.region_id).expect("regions neither split nor merge");
        let region = status.region.as_mut().expect("a report has its region");
        match step.kind {
            Some(Step::TransferLeader(transfer)) => {
                status.leader = region.peers.iter().copied().find(|peer| peer.store_id == transfer.to_store);
                status.term += 1;
            }
            Some(Step::ChangePeers(step)) => {
                if let Some(epoch) = &mut region.epoch {
                    epoch.conf_ver += 1;
                }
                for change in step.changes.into_iter().filter_map(|change| change.kind) {
                    let mut set = |id, role| {
                        for peer in region.peers.iter_mut().filter(|peer| peer.id == id) {
                            peer.set_role(role);
                        }
                    };
                    match change {
                        Change::Promote(id) => set(id, PeerRole::Voter),
                        Change::Demote(id) => set(id, PeerRole::Learner),
                        Change::AddLearner(peer) => region.peers.push(peer),
                        Change::Remove(id) => region.peers.retain(|peer| peer.id != id),
                    }
                }
            }
            other => panic!("regions neither split nor merge: {other:?}"),
        }

        self.cluster.observe_region(self.now, self.status(step.region_id));
    }

    /// Simulates one second: the heartbeats, one round of PD's scheduler, and the region changes that it orders.
    /// Returns the number of planned changes, and the time that planning took.
    fn round(&mut self) -> (usize, Duration) {
        self.now.monotonic_ms += 1_000;
        for &id in &self.live {
            let status =
                wire::StoreStatus { store: Some(wire::Store { id, ..Default::default() }), ..Default::default() };
            self.cluster.observe_store(self.now, &status);
        }

        let (plans, took) = timed(|| {
            let scheduling_view = SchedulingView::new(&self.cluster, &self.operators, &self.rules, self.now);
            planner::plan(&scheduling_view.with_groups(&mut self.groups))
        });
        let count = plans.len();

        for mut plan in plans {
            plan.give_ids(self.next_id, 0);
            self.next_id += u64::from(plan.wants_ids(0));
            self.operators.admit(self.now, plan, &self.cluster).expect("the plans of a round agree");
        }

        while self.operators.running().len() > 0 {
            let steps =
                self.live.iter().flat_map(|store| self.operators.steps_for(self.now, StoreId(*store), &self.cluster));
            let steps = Vec::from_iter(steps);
            assert!(!steps.is_empty(), "operators are stuck: {:?}", self.operators.running().next());
            for step in steps {
                self.carry_out(step);
            }
            self.operators.advance(self.now, &self.cluster);
        }

        (count, took)
    }

    /// Runs planning rounds until PD plans no more changes. Panics if that takes `ROUNDS_MAX` rounds, or if a region
    /// still violates its placement policy afterwards.
    fn settle(&mut self) -> Phase {
        let mut phase = Phase { operators: 0, rounds: Vec::new() };
        loop {
            let (plans, took) = self.round();
            phase.operators += plans;
            phase.rounds.push(took);
            if plans == 0 {
                break;
            }
            assert!((phase.rounds.len() as u64) < ROUNDS_MAX, "PD does not come to rest");
        }

        for view in self.cluster.views() {
            let placement = violations::placement_of(view, &self.cluster, &self.rules, self.now);
            assert!(placement.violations.is_empty(), "{}: {placement:?}", view.id());
        }

        phase.rounds.sort_unstable();
        phase
    }

    /// Runs `BUSY_ROUNDS` planning rounds in which every gateway uses as many tables as it can report.
    fn serve_load(&mut self) -> Phase {
        let table_count = (self.regions.len() as u64 / FAN_OUT).min(REPORTED_TABLES_MAX as u64);
        let tables = Vec::from_iter((0..table_count).map(|index| wire::TableLoad {
            table: FIRST_USER_TABLE + index,
            database: (index / FAN_OUT) as u32,
            load: 600,
            ..Default::default()
        }));

        let mut phase = Phase { operators: 0, rounds: Vec::new() };
        for _ in 0..BUSY_ROUNDS {
            for store in &self.live {
                self.groups.report(self.now, StoreId(*store), tables.clone());
            }
            let (plans, took) = self.round();
            phase.operators += plans;
            phase.rounds.push(took);
        }
        phase.rounds.sort_unstable();
        phase
    }

    /// Returns the lowest and the highest replica count of a live store, in the zone where these two differ most.
    fn unevenness(&self) -> (u64, u64) {
        let scheduling_view = SchedulingView::new(&self.cluster, &self.operators, &self.rules, self.now);
        let of_zone = |zone: u64| {
            let counts =
                || scheduling_view.sites().filter(|s| s.live && (s.store.0 - 1) % ZONES == zone).map(|s| s.replicas);
            (counts().min().unwrap_or(0), counts().max().unwrap_or(0))
        };
        (0..ZONES).map(of_zone).max_by_key(|(least, most)| most - least).unwrap_or_default()
    }
}

/// Runs all phases of the benchmark, and passes the name and result of each to the callback `ended`.
fn run(model: &mut Model, mut ended: impl FnMut(&str, &Model, Phase)) {
    let stores = model.live.len() as u64;
    let mut phase = |name: &str, disturb: &dyn Fn(&mut Model)| {
        disturb(model);
        let phase = model.settle();
        ended(name, model, phase);
    };

    phase("founded", &|_| {});
    phase("at rest", &|_| {});
    phase("a store is lost", &|model| model.kill(1));
    phase("three stores join", &|model| (1..=ZONES).for_each(|more| model.join(stores + more)));
    phase("4 % of the regions get rules", &Model::set_rules);
    phase("at rest under rules", &|_| {});
}

fn main() -> Result<(), String> {
    let argument = |at: usize, default: u64, least: u64| match std::env::args().nth(at).map(|text| text.parse()) {
        None => Ok(default),
        Some(Ok(number)) if number >= least => Ok(number),
        Some(_) => {
            Err("usage: ./dev bench pd-scale [STORES [REGIONS]], with 9 stores and 100 regions at least".to_owned())
        }
    };

    let stores = argument(1, 100, 9)?;
    let regions = argument(2, 100_000, 100)?;
    let mut model = Model::new(stores, regions);
    println!("{stores} stores, {regions} regions");
    println!("first reports of all stores: {:.0?}; later full reports: {:.0?}", model.report_all(), model.report_all());

    let print = |name: &str, model: &Model, Phase { operators, rounds }| {
        let median = rounds[rounds.len() / 2];
        let longest = rounds[rounds.len() - 1];
        let (least, most) = model.unevenness();
        println!(
            "{name}: {operators} operators in {} rounds of {median:.0?}, the longest {longest:.0?}; {least} to {most} replicas a store",
            rounds.len()
        );
    };
    run(&mut model, print);
    let phase = model.serve_load();
    print("databases become busy", &model, phase);
    Ok(())
}

#[test]
fn a_cluster_comes_to_rest_even_and_within_its_rules() {
    let mut model = Model::new(20, 2_000);
    model.report_all();
    run(&mut model, |name, model, phase| {
        let (least, most) = model.unevenness();
        assert!(most - least <= 2, "{name}: {least} to {most} replicas");
        assert_eq!(phase.operators == 0, name.starts_with("at rest"), "{name}: {} operators", phase.operators);
        // Limit the number of scheduling rounds. Filling a new store is slow: it receives 300 replicas, at most four
        // per round. Replacing a lost store is faster, because all stores of its zone receive replicas in parallel.
        let most_rounds = if name == "a store is lost" { 40 } else { 150 };
        assert!(phase.rounds.len() < most_rounds, "{name}: {} rounds", phase.rounds.len());
    });
}
