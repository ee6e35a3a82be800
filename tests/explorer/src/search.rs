//! The depth-first search over a scenario's schedules.

use std::{
    collections::HashMap,
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
};

use kv::planted::PlantedSlot;

use crate::{
    Bounds, Scenario,
    run::{MAX_STEPS, Run},
    step::Step,
    world::ClientId,
};

/// The result of a search.
#[derive(Debug, Default)]
pub struct Exploration {
    /// The schedules that were run to their end and judged.
    pub schedules: u64,
    /// The states on their way.
    pub states: usize,
    /// A violation. No schedule within the bounds shows one in fewer steps.
    pub counterexample: Option<Counterexample>,
}

/// A schedule, and what is wrong after it.
#[derive(Debug)]
pub struct Counterexample {
    /// One line for each step.
    pub steps: Vec<String>,
    /// The verdict on the history, or the message of a panic.
    pub violation: String,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (step, number) in self.steps.iter().zip(1..) {
            writeln!(f, "{number:3}. {step}")?;
        }
        f.write_str(&self.violation)
    }
}

/// The beginning of a schedule.
#[derive(Clone, Default)]
struct Prefix {
    steps: Vec<Step>,
    faults: u8,
    reorderings: u8,
    /// The client that the last message has served.
    last_client: Option<ClientId>,
    /// The fingerprint before the last step, which a replay must reach again.
    parent_fingerprint: u64,
}

/// What decides how a schedule can go on.
#[derive(PartialEq, Eq, Hash)]
struct State {
    fingerprint: u64,
    faults: u8,
    last_client: Option<ClientId>,
    /// The steps so far. They matter only in the search for a shorter violation.
    length: Option<usize>,
}

struct Search {
    scenario: &'static Scenario,
    bounds: Bounds,
    plant: PlantedSlot,
    unexplored: Vec<Prefix>,
    /// The fewest reorderings with which each state was reached.
    visited: HashMap<State, u8>,
    schedules: u64,
    shortest_violation: Option<(Vec<Step>, String)>,
}

/// Runs all schedules of `scenario` within `bounds`, with the bug in `plant`. After a violation it starts again, with
/// the shorter schedules only.
pub fn explore(scenario: &'static Scenario, bounds: Bounds, plant: PlantedSlot) -> Exploration {
    let mut search = Search {
        scenario,
        bounds,
        plant,
        unexplored: vec![Prefix::default()],
        visited: HashMap::new(),
        schedules: 0,
        shortest_violation: None,
    };

    while let Some(mut prefix) = search.unexplored.pop() {
        if !search.may_be_shortest(&prefix) {
            continue;
        }
        let outcome = catch_unwind(AssertUnwindSafe(|| search.run_from(&mut prefix)));
        if let Err(violation) = outcome.unwrap_or_else(|panic| Err(describe_panic(&*panic))) {
            // So far, schedules of different lengths have counted as one if they reach the same state.
            if search.shortest_violation.is_none() {
                search.unexplored = vec![Prefix::default()];
                search.visited.clear();
            }
            search.shortest_violation = Some((prefix.steps, violation));
        }
    }

    let counterexample = search.shortest_violation.take().map(|(steps, violation)| {
        let steps = search.describe(&steps);
        Counterexample { steps, violation }
    });
    Exploration { schedules: search.schedules, states: search.visited.len(), counterexample }
}

impl Search {
    /// Replays `prefix`, and extends it until the run is over or reaches a known state. Notes the steps not taken.
    fn run_from(&mut self, prefix: &mut Prefix) -> Result<(), String> {
        let mut run = Run::start(self.scenario, self.plant);
        if let Some((last, earlier)) = prefix.steps.split_last() {
            for step in earlier {
                run.take(*step);
            }
            assert_eq!(run.fingerprint(), prefix.parent_fingerprint, "a replay reaches the same state");
            run.take(*last);
        }

        while self.visit(&run, prefix) {
            if run.is_over() {
                self.schedules += 1;
                let verdict = run.verdict();
                return if verdict.is_valid() { Ok(()) } else { Err(verdict.to_string()) };
            }
            if prefix.steps.len() == MAX_STEPS {
                return Err("the transactions do not end".into());
            }

            let mut extensions = self.extensions(&run, prefix).into_iter();
            let Some(first) = extensions.next().filter(|first| self.may_be_shortest(first)) else { break };
            self.unexplored.extend(extensions);
            *prefix = first;
            run.take(prefix.steps[prefix.steps.len() - 1]);
        }
        Ok(())
    }

    fn may_be_shortest(&self, prefix: &Prefix) -> bool {
        self.shortest_violation.as_ref().is_none_or(|(steps, _)| prefix.steps.len() < steps.len())
    }

    /// Notes the state of `run`. Returns whether it is new, or has more reorderings left than at earlier visits.
    fn visit(&mut self, run: &Run, prefix: &Prefix) -> bool {
        // Nothing follows the end, so there it does not matter what it has cost.
        let (last_client, reorderings) =
            if run.is_over() { (None, 0) } else { (prefix.last_client, prefix.reorderings) };
        let length = self.shortest_violation.is_some().then_some(prefix.steps.len());
        let state = State { fingerprint: run.fingerprint(), faults: prefix.faults, last_client, length };
        let fewest = self.visited.entry(state).or_insert(u8::MAX);
        let is_new = reorderings < *fewest;
        *fewest = reorderings.min(*fewest);
        is_new
    }

    /// Returns `prefix` with each next step that the bounds allow. The first needs no reordering.
    fn extensions(&self, run: &Run, prefix: &Prefix) -> Vec<Prefix> {
        let parent_fingerprint = run.fingerprint();
        let extend = |step| Prefix { steps: [&prefix.steps[..], &[step]].concat(), parent_fingerprint, ..*prefix };

        let steps = run.ordinary_steps();
        let mut extensions = Vec::new();
        for (position, (step, client)) in steps.iter().copied().enumerate() {
            let Some(max_reorderings) = self.bounds.reorderings else {
                extensions.push(extend(step));
                continue;
            };
            let reorderings = prefix.reorderings + u8::from(!is_in_order(&steps, position, prefix.last_client));
            if reorderings <= max_reorderings {
                extensions.push(Prefix { reorderings, last_client: client, ..extend(step) });
            }
        }
        extensions.sort_by_key(|extension| extension.reorderings);

        // A transfer may come at any step, and any client may go on after it.
        extensions.extend(run.next_transfer().map(|transfer| Prefix { last_client: None, ..extend(transfer) }));
        if prefix.faults < self.bounds.faults {
            let faults = prefix.faults + 1;
            extensions.extend(run.faults().into_iter().map(|fault| Prefix { faults, ..extend(Step::Fault(fault)) }));
        }
        extensions
    }

    fn describe(&self, steps: &[Step]) -> Vec<String> {
        let mut run = Run::start(self.scenario, self.plant);
        let mut lines = Vec::new();
        for step in steps {
            lines.push(run.describe(*step));
            // The last step is not taken, because it may panic.
            if lines.len() < steps.len() {
                run.take(*step);
            }
        }
        lines
    }
}

/// Returns whether the step at `position` is no reordering: it is the next of `last_client`, or of any client if that
/// one cannot go on. A step that serves no client is in order only if no client can go on.
fn is_in_order(steps: &[(Step, Option<ClientId>)], position: usize, last_client: Option<ClientId>) -> bool {
    let next_of = |client: ClientId| steps.iter().position(|(_, served)| *served == Some(client));
    match (last_client.and_then(next_of), steps[position].1) {
        (Some(next), _) => next == position,
        (None, Some(client)) => next_of(client) == Some(position),
        (None, None) => steps.iter().all(|(_, served)| served.is_none()),
    }
}

fn describe_panic(panic: &(dyn std::any::Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
    format!("panic: {}", message.unwrap_or("without a message"))
}
