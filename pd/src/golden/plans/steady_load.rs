//! Placement groups in a closed loop: the loads are steady but noisy, and the stores' CPU usage follows their leaders.

use proto::keyspace::table_range;

use super::*;

const SEEDS: std::ops::Range<u64> = 0..2;
/// How long PD must stay at rest, in seconds.
const REST_SECONDS: u64 = 600;
/// The time over which a store measures its CPU usage, in seconds.
const CPU_WINDOW_SECONDS: u64 = 10;

/// A table of the model.
#[derive(Clone, Copy)]
struct ModelTable {
    id: u64,
    database: u32,
    component: u32,
    /// The mean accesses a second.
    load: f64,
    regions: u8,
}

/// A model cluster under load. Its stores use 95 % of their cores on average.
struct Model {
    script: PlanScript,
    stores: u64,
    tables: Vec<ModelTable>,
    relays_sessions: bool,
    /// The share of all CPU time that the leaders use. The rest is the same on all stores, but for PD's timestamps.
    leaders_cpu_share: f64,
    /// Replaces that by the costs that `bench scale` measures; see [`Model::measured_cpu`].
    has_measured_costs: bool,
    /// Each store's CPU usage in its current window so far, and that of the last one.
    cpu: Vec<(f64, f64)>,
    /// Each database's load as a multiple of its mean. It changes with each report of the gateways.
    load_factors: BTreeMap<u32, f64>,
    seed: u64,
    random_state: u64,
}

impl Model {
    /// Creates a cluster with PD's region, and one region from each of `starts` on. They lie on random stores.
    fn new(stores: u64, tables: Vec<ModelTable>, starts: &[Bytes], seed: u64) -> Model {
        let mut model = Model {
            script: PlanScript::default(),
            stores,
            tables,
            relays_sessions: false,
            leaders_cpu_share: 0.25,
            has_measured_costs: false,
            cpu: vec![(0.0, 0.0); stores as usize],
            load_factors: BTreeMap::new(),
            seed,
            random_state: seed,
        };
        for id in 1..=stores {
            model.script.cluster.put_store(wire::Store { id, ..wire::Store::default() });
        }

        let borders = [&[Bytes::new()][..], starts, &[Bytes::new()]].concat();
        for (id, range) in (1..).zip(borders.windows(2)) {
            let first = if id == 1 { 0 } else { model.random() % stores };
            let peer = |place: u64| Peer {
                id: PeerId(id * 3 + place),
                store: StoreId((first + place) % stores + 1),
                role: PeerRole::Voter,
            };
            let peers = Vec::from_iter((0..3).map(peer));
            let range = KeyRange::new(range[0].clone(), range[1].clone());
            let epoch = Epoch { conf_ver: 1, version: 1 };
            let view = RegionView {
                leader: Some(peers[0]),
                term: Term(5),
                committed_index: COMMITTED,
                progress: peers.iter().map(|peer| caught_up(peer.id)).collect(),
                affinity: (id > 1).then_some(wire::Affinity { gateway_store: 0 }),
                ..RegionView::founded(Region { id: RegionId(id), range, epoch, peers })
            };
            model.script.cluster.observe_region(model.script.now, (&view).into());
        }
        model
    }

    /// Creates a cluster in which each table has regions of its own.
    fn with_regions(stores: u64, tables: Vec<ModelTable>, seed: u64) -> Model {
        let start = |table: &ModelTable, part: u8| match part {
            0 => key(&format!("t{}", table.id)),
            _ => key(&format!("t{}/{part:03}", table.id)),
        };
        let starts = Vec::from_iter(tables.iter().flat_map(|table| (0..table.regions).map(|part| start(table, part))));
        Model::new(stores, tables, &starts, seed)
    }

    fn random(&mut self) -> u64 {
        self.random_state =
            self.random_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        self.random_state >> 33
    }

    /// Returns a random number from `-bound` to `bound`.
    fn noise(&mut self, bound: f64) -> f64 {
        ((self.random() % 2_001) as f64 / 1_000.0 - 1.0) * bound
    }

    fn regions_of(&self, table: u64) -> Vec<&RegionView> {
        self.script.cluster.regions(&table_range(SQL_KEYSPACE, table), 0)
    }

    /// Returns the share of all load that each store leads.
    fn leader_shares(&self) -> Vec<f64> {
        let total_load = self.tables.iter().map(|table| table.load).sum::<f64>();
        let mut shares = vec![0.0; self.stores as usize];
        for table in &self.tables {
            let regions = self.regions_of(table.id);
            for leader in regions.iter().filter_map(|view| view.leader) {
                shares[leader.store.0 as usize - 1] += table.load / regions.len() as f64 / total_load;
            }
        }
        shares
    }

    /// Returns the load of the busiest store, as a multiple of the mean.
    fn imbalance(&self) -> f64 {
        self.leader_shares().into_iter().fold(0.0, f64::max) * self.stores as f64
    }

    /// Returns the different combinations of a leader and a copyset that the regions of some tables have.
    fn places(&self, has_table: impl Fn(&&ModelTable) -> bool) -> BTreeSet<(Option<StoreId>, BTreeSet<StoreId>)> {
        let place = |view: &RegionView| {
            (view.leader.map(|leader| leader.store), BTreeSet::from_iter(view.voters().map(|peer| peer.store)))
        };
        self.tables.iter().filter(has_table).flat_map(|table| self.regions_of(table.id)).map(place).collect()
    }

    /// Returns each store's CPU usage in percent, by `leaders_cpu_share`.
    fn proportional_cpu(&self) -> Vec<f64> {
        let even_share = (0.975 - self.leaders_cpu_share) / self.stores as f64;
        let percent = |(index, leader_share): (usize, f64)| {
            let timestamps_share = if index == 0 { 0.025 } else { 0.0 };
            95.0 * self.stores as f64 * (even_share + timestamps_share + self.leaders_cpu_share * leader_share)
        };
        self.leader_shares().into_iter().enumerate().map(percent).collect()
    }

    /// Returns each store's CPU usage in percent, as on nine nodes of `bench scale`. There a transaction takes 550 µs
    /// on a mere gateway, 650 to 720 on a follower, and 922 and 812 on the two homes. 922 µs are 90 %.
    fn measured_cpu(&self) -> Vec<f64> {
        let total_load = self.tables.iter().map(|table| table.load).sum::<f64>();
        let mut micros = Vec::from_iter(self.leader_shares().into_iter().map(|share| 550.0 + 420.0 * share));
        micros[0] += 80.0;
        for table in &self.tables {
            let regions = self.regions_of(table.id);
            for store in regions.iter().flat_map(|view| view.voter_stores()) {
                micros[store.0 as usize - 1] += 290.0 * table.load / regions.len() as f64 / total_load;
            }
        }
        micros.into_iter().map(|micros| micros * 90.0 / 922.0).collect()
    }

    /// Measures a second of CPU usage. Each store reports its last whole window, with up to 20 points of noise, or 15 %
    /// with the measured costs.
    fn measure_cpu(&mut self, second: u64) {
        self.script.disks.clear();
        let usage = if self.has_measured_costs { self.measured_cpu() } else { self.proportional_cpu() };
        for (index, percent) in usage.into_iter().enumerate() {
            self.cpu[index].0 += percent / CPU_WINDOW_SECONDS as f64;
            if (second + index as u64).is_multiple_of(CPU_WINDOW_SECONDS) {
                let noise = self.noise(if self.has_measured_costs { 0.15 * percent } else { 20.0 });
                self.cpu[index] = (0.0, self.cpu[index].0 + noise);
            }
            self.script.disks.push((index as u64 + 1, [90, self.cpu[index].1 as u64, 0], [false; 3]));
        }
    }

    /// Makes the gateways' reports. A database's load has up to 15 % of noise, and each entry as much again.
    fn measure_loads(&mut self) {
        self.script.table_loads.clear();
        self.load_factors.clear();
        for table in self.tables.clone() {
            let factor = 1.0 + self.noise(0.15);
            let load = table.load * 60.0 * *self.load_factors.entry(table.database).or_insert(factor);
            for store in 1..=self.stores {
                let entry = wire::TableLoad {
                    table: table.id,
                    database: table.database,
                    component: table.component,
                    load: (load * (1.0 + self.noise(0.15)) / self.stores as f64) as u32,
                    relays_sessions: self.relays_sessions,
                    ..Default::default()
                };
                self.script.table_loads.push((store, entry));
            }
        }
    }

    /// Runs the load for this long. Returns the seconds until PD's last plan, and what it has planned.
    fn run(&mut self, seconds: u64) -> (u64, PlanCounts) {
        let mut counts = PlanCounts::new();
        let mut last_plan = 0;
        for second in 1..=seconds {
            self.measure_cpu(self.script.now.monotonic_ms / 1_000);
            if second % 2 == 1 {
                self.measure_loads();
            }

            self.script.report();
            let plans = self.script.plans();
            if !plans.is_empty() {
                last_plan = second;
            }
            self.script.tick(plans, &mut counts);
        }
        (last_plan, counts)
    }

    /// Runs the load until PD has planned nothing for `seconds`. Returns how long that took in all.
    fn run_until_silent_for(&mut self, seconds: u64) -> u64 {
        let mut silent_seconds = 0;
        let is_silent = |_: &u64| {
            silent_seconds = if self.run(2).1.is_empty() { silent_seconds + 2 } else { 0 };
            silent_seconds >= seconds
        };
        (2..REST_SECONDS).step_by(2).find(is_silent).expect("PD comes to rest")
    }

    /// Lets this much time pass without load.
    fn pause(&mut self, seconds: u64) {
        self.script.table_loads.clear();
        self.cpu.fill((0.0, 0.0));
        for (_, [_, cpu, _], _) in &mut self.script.disks {
            *cpu = 0;
        }
        self.script.report();
        // The replicas of a paused group may be balanced by size.
        self.script.rules.disabled.insert("balance-region".into());
        self.script.run_for(seconds);
        self.script.rules.disabled.clear();
    }

    /// Checks that PD's last plan comes within `seconds`. Nothing must move after a pause, or under a new PD.
    fn assert_rests_after(&mut self, seconds: u64) {
        let case = format!("{} stores, seed {}", self.stores, self.seed);
        let (last_plan, counts) = self.run(seconds + REST_SECONDS);
        assert!(last_plan <= seconds, "{case}: a plan after {last_plan} s, of {counts:?}");

        for seconds in [20, 60] {
            self.pause(seconds);
            assert_eq!(self.run(45).1, PlanCounts::new(), "{case}: after a pause of {seconds} s");
        }

        self.script.fail_over();
        assert_eq!(self.run(90).1, PlanCounts::new(), "{case}: after a failover of PD");
    }
}

/// Returns 18 databases of two kinds, with two tables each.
fn eighteen_databases() -> Vec<ModelTable> {
    let table = |index: u32| ModelTable {
        id: u64::from(100 + index),
        database: index / 2,
        component: 0,
        load: if index % 4 < 2 { 40.0 } else { 65.0 },
        regions: 1,
    };
    (0..36).map(table).collect()
}

fn assert_whole_and_even(model: &Model) {
    for database in 0..18 {
        assert_eq!(model.places(|table| table.database == database).len(), 1, "database {database}");
    }
    assert!(model.imbalance() < 1.2, "seed {}: {:?}", model.seed, model.leader_shares());
}

#[test]
fn eighteen_databases_end_whole_and_even() {
    for (stores, seed) in [3, 9].into_iter().flat_map(|stores| SEEDS.map(move |seed| (stores, seed))) {
        let mut model = match seed % 2 {
            0 => Model::new(stores, eighteen_databases(), &[key("t100")], seed),
            _ => Model::with_regions(stores, eighteen_databases(), seed),
        };
        model.assert_rests_after(60);
        assert_whole_and_even(&model);
    }
}

#[test]
fn eighteen_databases_whose_sessions_follow_them_end_whole_and_even() {
    for (stores, seed) in [3, 9].into_iter().flat_map(|stores| SEEDS.map(move |seed| (stores, seed))) {
        let mut model = Model::with_regions(stores, eighteen_databases(), seed);
        model.relays_sessions = true;
        model.leaders_cpu_share = 0.8;
        model.assert_rests_after(60);
        assert_whole_and_even(&model);
    }
}

/// Returns a database in 104 regions. It has two components of four tables, and four tables without foreign keys.
fn two_applications() -> Vec<ModelTable> {
    let table = |index: u32| {
        let (component, load, regions) = match index {
            0..4 => (1, 240.0, 12),
            4..8 => (2, 200.0, 12),
            8 => (index, 0.5, 2),
            _ => (index, 60.0, 2),
        };
        ModelTable { id: u64::from(100 + index), database: 5, component, load, regions }
    };
    (0..12).map(table).collect()
}

#[test]
fn on_three_busy_stores_two_components_stay_whole_on_stores_other_than_that_of_pd() {
    for seed in SEEDS {
        let mut model = Model::with_regions(3, two_applications(), seed);
        model.assert_rests_after(30);

        let places = [1, 2].map(|component| Vec::from_iter(model.places(|table| table.component == component)));
        let [[(first, _)], [(second, _)]] = [&places[0][..], &places[1][..]] else { panic!("{places:?}") };
        assert!(first != second && ![*first, *second].contains(&Some(StoreId(1))), "seed {seed}: {places:?}");
    }
}

/// Returns a database like that of `bench scale`: two components of unequal loads, and three tables of their own.
fn shop_and_tracker() -> Vec<ModelTable> {
    let shop = [330.0, 290.0, 230.0, 190.0].map(|load| (1, load, 6));
    let tracker = [280.0, 160.0, 120.0, 90.0, 50.0, 30.0].map(|load| (2, load, 4));
    let others = [(3, 100.0, 2), (4, 50.0, 2), (5, 30.0, 2)];
    let table = |(id, (component, load, regions))| ModelTable { id, database: 5, component, load, regions };
    (100..).zip(shop.into_iter().chain(tracker).chain(others)).map(table).collect()
}

#[test]
fn on_nine_stores_each_of_two_components_is_led_by_all_stores_of_its_own_copyset() {
    // With seed 12 the components begin on stores whose copysets overlap. With 20 a small part begins in one.
    for seed in [0, 12, 20] {
        let mut model = Model::with_regions(9, shop_and_tracker(), seed);
        model.has_measured_costs = true;
        let seconds = model.run_until_silent_for(24);
        assert!(seconds <= 90, "seed {seed}: {seconds} s");
        model.assert_rests_after(0);

        let [shop, tracker] = [1, 2].map(|component| {
            let places = model.places(|table| table.component == component);
            let copysets = BTreeSet::from_iter(places.iter().map(|(_, copyset)| copyset.clone()));
            assert!(places.len() > 1 && copysets.len() == 1, "seed {seed}: {places:?}");
            BTreeSet::from_iter(copysets.into_iter().flatten())
        });
        assert!(shop.is_disjoint(&tracker), "seed {seed}: {shop:?} and {tracker:?}");

        let shares = model.leader_shares();
        assert!(shares[0] < 0.125 && shares.iter().all(|share| *share < 0.3), "seed {seed}: {shares:?}");
    }
}

#[test]
fn the_borders_between_the_tables_of_a_divided_component_are_cut_once_and_stay() {
    for seed in SEEDS {
        let mut model = Model::new(9, shop_and_tracker(), &[key("t100")], seed);
        model.has_measured_costs = true;
        model.script.rules.merge_after_ms = 1_000;
        model.assert_rests_after(90);

        for component in [1, 2] {
            assert!(model.places(|table| table.component == component).len() > 1, "seed {seed}");
        }
    }
}

#[test]
fn a_component_far_above_the_mean_spreads_by_tables_and_only_its_busiest_table_by_regions() {
    let table = |id: u64| ModelTable {
        id,
        database: 5,
        component: 0,
        load: if id == 100 { 3_000.0 } else { 300.0 },
        regions: 8,
    };
    for seed in SEEDS {
        let mut model = Model::with_regions(9, (100..110).map(table).collect(), seed);
        model.leaders_cpu_share = 0.35;
        model.assert_rests_after(300);

        assert!(model.places(|table| table.id == 100).len() > 3);
        for id in 101..110 {
            assert_eq!(model.places(|table| table.id == id).len(), 1, "table {id}");
        }
        // Eight stores besides that of PD share 17 parts, so one has three.
        assert!(model.imbalance() < 1.5, "seed {seed}: {:?}", model.leader_shares());
    }
}
