//! `flaredb-explorer`: explores scenarios, and prints a shortest schedule of each violation.

use std::process::ExitCode;

use clap::Parser;
use explorer::{Bounds, SCENARIOS, Scenario, explore};
use kv::planted::PlantedSlot;

/// Runs the transaction client and the KV service through every order of the messages of small scenarios.
#[derive(Parser)]
#[command(name = "./dev explore")]
struct Arguments {
    /// Only this scenario [default: all]
    #[arg(long, value_parser = Vec::from_iter(SCENARIOS.iter().map(|scenario| scenario.name)))]
    scenario: Option<String>,
    /// The most faults in a schedule
    #[arg(long, default_value_t = 1)]
    faults: u8,
    /// The most steps that leave the usual order, in which a client goes on until it has to wait [default: by scenario]
    #[arg(long, value_parser = clap::value_parser!(u8).range(..100))]
    reorderings: Option<u8>,
    /// The bounds of ./dev search: one reordering more than those of ./dev test
    #[arg(long, conflicts_with_all = ["reorderings", "every_order"])]
    long: bool,
    /// No bound on reorderings
    #[arg(long, conflicts_with = "reorderings")]
    every_order: bool,
    /// Plants a bug, such as SkipMaxTs, and explores the scenario that shows it unless another is named
    #[cfg(feature = "planted-bugs")]
    #[arg(long, value_parser = parse_bug)]
    bug: Option<explorer::KnownBug>,
}

#[cfg(feature = "planted-bugs")]
fn parse_bug(name: &str) -> Result<explorer::KnownBug, String> {
    let bugs = explorer::KNOWN_BUGS;
    let found = bugs.iter().find(|known| format!("{:?}", known.bug).eq_ignore_ascii_case(name));
    found.copied().ok_or_else(|| format!("there are {:?}", Vec::from_iter(bugs.iter().map(|known| known.bug))))
}

impl Arguments {
    fn bounds(&self, scenario: &Scenario) -> Bounds {
        let usual = if self.long { scenario.long_bounds() } else { scenario.short_bounds() };
        let reorderings = self.reorderings.or(usual.reorderings).filter(|_| !self.every_order);
        Bounds { faults: self.faults, reorderings }
    }

    /// Returns the bug to plant, and the only scenario to explore, if any.
    fn plant_and_scenario(&self) -> (PlantedSlot, Option<&str>) {
        #[cfg(feature = "planted-bugs")]
        if let Some(known) = self.bug {
            return (PlantedSlot::of(known.bug), self.scenario.as_deref().or(Some(known.scenario)));
        }
        (PlantedSlot::default(), self.scenario.as_deref())
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let (plant, only) = arguments.plant_and_scenario();

    let mut exit_code = ExitCode::SUCCESS;
    for scenario in SCENARIOS.iter().filter(|scenario| only.is_none_or(|name| name == scenario.name)) {
        let bounds = arguments.bounds(scenario);
        let found = explore(scenario, bounds, plant);
        let verdict = if found.counterexample.is_some() { "VIOLATED" } else { "holds" };
        println!("{}: {verdict}; {} schedules, {} states, {bounds}", scenario.name, found.schedules, found.states);

        if let Some(counterexample) = found.counterexample {
            println!("{counterexample}");
            exit_code = ExitCode::FAILURE;
        }
    }
    exit_code
}
