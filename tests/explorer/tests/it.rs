//! The short form of the exploration. `./dev search` runs the long one.

use explorer::{Bounds, SCENARIOS, Scenario, explore};
use kv::planted::PlantedSlot;

const SHORT: Bounds = Bounds { faults: 1, reorderings: Some(1) };

fn scenario(name: &str) -> &'static Scenario {
    SCENARIOS.iter().find(|scenario| scenario.name == name).unwrap()
}

#[test]
fn all_scenarios_hold() {
    for scenario in SCENARIOS {
        let found = explore(scenario, SHORT, PlantedSlot::default());
        if let Some(counterexample) = found.counterexample {
            panic!("{}:\n{counterexample}", scenario.name);
        }
        assert!(found.schedules > 100, "{} has only {} schedules", scenario.name, found.schedules);
    }
}
