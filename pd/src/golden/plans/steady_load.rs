//! Placement groups in a closed loop: the loads are steady but noisy, and the stores' CPU usage follows their leaders.

use proto::keyspace::table_range;

use super::*;

/// A model cluster under load.
struct Model {
    script: PlanScript,
    stores: u64,
    /// The storage id, the database and the mean accesses a second of each table.
    tables: Vec<(u64, u32, u64)>,
    random_state: u64,
}

impl Model {
    /// Creates a cluster with PD's region, and one region from each of `starts` on. They lie on the stores in turn.
    fn new(stores: u64, tables: Vec<(u64, u32, u64)>, starts: &[Bytes]) -> Model {
        let mut script = PlanScript::default();
        for id in 1..=stores {
            script.cluster.put_store(wire::Store { id, ..wire::Store::default() });
        }

        let borders = [&[Bytes::new()][..], starts, &[Bytes::new()]].concat();
        for (id, range) in (1..).zip(borders.windows(2)) {
            let peer = |place: u64| Peer {
                id: PeerId(id * 3 + place),
                store: StoreId((id - 1 + place) % stores + 1),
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
            script.cluster.observe_region(script.now, (&view).into());
        }

        Model { script, stores, tables, random_state: 1 }
    }

    fn regions_of(&self, table: u64) -> Vec<&RegionView> {
        self.script.cluster.regions(&table_range(SQL_KEYSPACE, table), 0)
    }

    /// Returns the load of the regions for which `has_region` holds, as a multiple of a store's share.
    fn shares(&self, has_region: impl Fn(&RegionView) -> bool) -> f64 {
        let total_load = self.tables.iter().map(|(.., load)| *load as f64).sum::<f64>();
        let table_load = |&(table, _, load): &(u64, u32, u64)| {
            let regions = self.regions_of(table);
            load as f64 * regions.iter().filter(|view| has_region(view)).count() as f64 / regions.len() as f64
        };
        self.tables.iter().map(table_load).sum::<f64>() / total_load * self.stores as f64
    }

    /// Returns the different combinations of a leader and a copyset that the regions of `tables` have.
    fn places(&self, tables: std::ops::Range<u64>) -> BTreeSet<(Option<StoreId>, BTreeSet<StoreId>)> {
        let place = |view: &RegionView| {
            (view.leader.map(|leader| leader.store), BTreeSet::from_iter(view.voters().map(|peer| peer.store)))
        };
        tables.flat_map(|table| self.regions_of(table)).map(place).collect()
    }

    /// Lets all gateways use all tables for this long, each with up to 20 % of noise. Returns what PD has planned.
    fn run(&mut self, seconds: u64) -> PlanCounts {
        let mut counts = PlanCounts::new();
        for _ in 0..seconds {
            self.script.disks.clear();
            self.script.table_loads.clear();
            for store in 1..=self.stores {
                let cpu = 55.0 + 30.0 * self.shares(|view| view.is_led_by(StoreId(store)));
                self.script.disks.push((store, [90, cpu.round() as u64], [false; 3]));

                for &(table, database, load) in &self.tables {
                    self.random_state = self.random_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    let percent = 80 + (self.random_state >> 33) % 41;
                    let load = (load * 60 * percent / 100 / self.stores) as u32;
                    self.script
                        .table_loads
                        .push((store, wire::TableLoad { table, database, load, ..Default::default() }));
                }
            }

            self.script.report();
            let plans = self.script.plans();
            self.script.tick(plans, &mut counts);
        }
        counts
    }

    fn assert_rests(&mut self) {
        assert_eq!(self.run(100), PlanCounts::new(), "under a steady load");
        self.script.fail_over();
        assert_eq!(self.run(60), PlanCounts::new(), "after a failover of PD");
    }
}

#[test]
fn eighteen_databases_end_whole_and_even() {
    for stores in [3, 9] {
        let tables = Vec::from_iter((0..54).map(|table| (100 + table, table as u32 / 3, 60)));
        let mut model = Model::new(stores, tables, &[key("t100")]);
        model.run(100);

        for first_table in (100..154).step_by(3) {
            assert_eq!(model.places(first_table..first_table + 3).len(), 1, "the database of table {first_table}");
        }
        for store in (1..=stores).map(StoreId) {
            let led = model.shares(|view| view.is_led_by(store));
            let held = model.shares(|view| view.is_on(store));
            assert!((led - 1.0).abs() < 0.01 && (held - 3.0).abs() < 0.01, "{store} of {stores}: {led} and {held}");
        }
        model.assert_rests();
    }
}

#[test]
fn a_large_database_spreads_by_tables_and_only_its_busiest_table_by_regions() {
    let tables = Vec::from_iter((100..112).map(|table| (table, 5, if table == 100 { 2_200 } else { 300 })));
    let starts = (100..112).flat_map(|table| "/123456789".chars().map(move |part| format!("t{table}/{part}")));
    let starts = Vec::from_iter(starts.map(|start| key(start.trim_end_matches('/'))));
    let mut model = Model::new(9, tables, &starts);
    model.run(200);

    assert!(model.places(100..101).len() > 3);
    for table in 101..112 {
        assert_eq!(model.places(table..table + 1).len(), 1, "table {table}");
    }
    for store in (1..=9).map(StoreId) {
        let led = model.shares(|view| view.is_led_by(store));
        assert!(led < 1.3, "{store} leads {led} shares");
    }
    model.assert_rests();
}
