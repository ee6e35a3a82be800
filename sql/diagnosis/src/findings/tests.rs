//! The rules about nodes and statistics, on made-up records. `tests/tests/it/diagnosis.rs` has those that need a catalog.

use std::sync::Arc;

use catalog::TableDescriptor;
use table::statistics::Summary;

use super::*;
use crate::record::Machine;

const SECOND: u64 = 1_000_000;

/// Returns the evidence of three stores with these zones, of which the first has had `machines`, the newest first.
fn evidence(zones: [&str; 3], machines: &[Machine]) -> Evidence {
    let record = |(age, machine): (u64, &Machine)| Record {
        store_id: 1,
        end_us: (1000 - 10 * age) * SECOND,
        machine: Machine { period_us: 10 * SECOND, cores: 4.0, ..machine.clone() },
        ..Record::default()
    };
    let labels = |zone: &str| BTreeMap::from([("zone".to_owned(), zone.to_owned())]);
    Evidence {
        now_us: 1005 * SECOND,
        records: (0..).zip(machines).map(record).collect(),
        stores: (1..).zip(zones.map(labels)).collect(),
    }
}

fn found(evidence: &Evidence) -> Vec<(Kind, u64)> {
    evidence.of_nodes().iter().map(|finding| (finding.kind, finding.store.unwrap())).collect()
}

#[test]
fn a_state_of_a_node_must_last_and_be_recent() {
    let starved = Machine {
        cpu_us: SECOND,
        core_wait_us: 20 * SECOND,
        log_writes: 50,
        log_write_us: 5 * SECOND,
        ..Machine::default()
    };
    let slow = Machine { core_wait_us: 0, ..starved.clone() };
    let of = |machines: &[&Machine]| found(&evidence(["a"; 3], &Vec::from_iter(machines.iter().copied().cloned())));

    assert_eq!(of(&[&starved, &starved]), [(Kind::StarvedNode, 1)], "its disk only seems slow");
    assert_eq!(of(&[&slow, &slow, &starved]), [(Kind::SlowDisk, 1)]);
    assert_eq!(of(&[&starved]), []);
    assert_eq!(of(&[&Machine { longest_pause_us: 13 * SECOND, ..Machine::default() }]), [(Kind::StarvedNode, 1)]);
    assert_eq!(of(&[&Machine::default(), &starved, &starved]), []);

    let later = Evidence { now_us: 1100 * SECOND, ..evidence(["a"; 3], &[starved.clone(), starved]) };
    assert_eq!(found(&later), []);
}

#[test]
fn a_slow_ping_is_blamed_on_the_node_that_differs_unless_labels_explain_it() {
    let of = |zones, pings_ms: [u64; 2]| {
        let machine = Machine { ping_us: (2..).zip(pings_ms.map(|ms| ms * 1000)).collect(), ..Machine::default() };
        found(&evidence(zones, &[machine.clone(), machine]))
    };
    assert_eq!(of(["a"; 3], [1, 2]), []);
    assert_eq!(of(["a"; 3], [1, 60]), [(Kind::SlowNetwork, 3)]);
    assert_eq!(of(["a"; 3], [60, 60]), [(Kind::SlowNetwork, 1)]);
    assert_eq!(of(["a", "b", "c"], [60, 60]), []);
}

#[test]
fn a_table_that_is_only_busy_has_no_stale_statistics() {
    let table = Arc::new(TableDescriptor::new(100, "Odd name", Vec::new(), Vec::new()));
    let remedy = |rows: Option<u64>, changes| {
        let analysis = rows.map(|rows| Summary { rows, ..Summary::default() });
        tables::stale_statistics(&table, analysis.as_ref(), changes, 0).map(|finding| finding.remedy)
    };
    assert_eq!(remedy(Some(10), [90_000, 90_000]), None, "updates");
    assert_eq!(remedy(Some(9_000), [40_000, 20_000]), None, "a queue");
    assert_eq!(remedy(Some(100_000), [50_000, 0]), None);
    assert_eq!(remedy(Some(100), [50_000, 0]).as_deref(), Some("ANALYZE public.\"Odd name\";"));
    assert!(remedy(None, [5_000, 0]).is_some());
}

#[test]
fn counts_have_commas() {
    assert_eq!([7, 60_000, 1_002_003].map(count), ["7", "60,000", "1,002,003"]);
}
