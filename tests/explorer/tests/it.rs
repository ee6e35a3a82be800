//! The short form of the exploration. `./dev search` runs the long one.

use explorer::{SCENARIOS, explore};
use kv::planted::PlantedSlot;

#[test]
fn all_scenarios_hold() {
    for scenario in SCENARIOS {
        let found = explore(scenario, scenario.short_bounds(), PlantedSlot::default());
        if let Some(counterexample) = found.counterexample {
            panic!("{}:\n{counterexample}", scenario.name);
        }
        assert!(found.schedules > 100, "{} has only {} schedules", scenario.name, found.schedules);
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn each_known_bug_shows_in_a_history() {
    for known in explorer::KNOWN_BUGS {
        let scenario = SCENARIOS.iter().find(|scenario| scenario.name == known.scenario).unwrap();
        let found = explore(scenario, scenario.short_bounds(), PlantedSlot::of(known.bug));
        let counterexample = found.counterexample.unwrap_or_else(|| panic!("{known:?} is not found"));
        println!("{known:?}\n{counterexample}");
        assert!(counterexample.violation.contains("INVALID"), "{known:?} is found by something else");
    }
}
