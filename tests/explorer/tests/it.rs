//! The short form of the exploration. `./dev search` runs the long one.

use explorer::{SCENARIOS, explore};
use kv::planted::PlantedSlot;

/// The work is divided among this many tests, so that none takes long.
const SHARDS: usize = 4;

fn check_scenarios(shard: usize) {
    for scenario in SCENARIOS.iter().skip(shard).step_by(SHARDS) {
        let found = explore(scenario, scenario.short_bounds(), PlantedSlot::default());
        if let Some(counterexample) = found.counterexample {
            panic!("{}:\n{counterexample}", scenario.name);
        }
        assert!(found.schedules > 100, "{} has only {} schedules", scenario.name, found.schedules);
    }
}

#[cfg(feature = "planted-bugs")]
fn find_known_bugs(shard: usize) {
    for known in explorer::KNOWN_BUGS.iter().skip(shard).step_by(SHARDS) {
        let scenario = SCENARIOS.iter().find(|scenario| scenario.name == known.scenario).unwrap();
        let found = explore(scenario, scenario.short_bounds(), PlantedSlot::of(known.bug));
        let counterexample = found.counterexample.unwrap_or_else(|| panic!("{known:?} is not found"));
        println!("{known:?}\n{counterexample}");
        assert!(counterexample.violation.contains("INVALID"), "{known:?} is found by something else");
    }
}

macro_rules! shards {
    ($($name:ident = $shard:literal),*) => {$(
        mod $name {
            #[test]
            fn scenarios_hold() {
                super::check_scenarios($shard);
            }

            #[cfg(feature = "planted-bugs")]
            #[test]
            fn known_bugs_are_found() {
                super::find_known_bugs($shard);
            }
        }
    )*};
}

shards!(first = 0, second = 1, third = 2, fourth = 3);
