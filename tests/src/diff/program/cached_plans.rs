//! Recognises differences that come from the age of a PL/pgSQL statement's analysis.
//!
//! Both servers keep the analysis until it is invalidated. PostgreSQL also invalidates it after events that change no
//! meaning, such as ANALYZE, so it is unspecified whether a function notices a new object or setting.

use super::{
    compare::{Comparison, Symptom, Verdict},
    fact::Fact,
    step::Step,
};

/// Returns the position of the last statement whose result may depend on the age of such an analysis. The program
/// should be shrunk, so that everything in it is needed for the difference.
///
/// Internal errors, corruption and 0A000 errors never have this cause.
pub fn cause(comparison: &Comparison) -> Option<usize> {
    let change = match comparison.verdict() {
        Verdict::Different(Symptom::Internal | Symptom::Corruption, _) => return None,
        Verdict::Different(Symptom::Outcome(_, ours), _) if ours == "0A000" => return None,
        // A trigger's analysed statement has rejected a field of NEW, because the column's type was altered.
        Verdict::Different(Symptom::Outcome(theirs, _), _) if theirs == "42804" => Fact::Rewrites,
        _ => Fact::ChangesResolution,
    };
    let steps = &comparison.flaredb.steps;
    (0..steps.len()).rev().find(|&position| {
        let runs = |at: usize| steps[at].session == steps[position].session && runs_plpgsql(steps, at);
        let changed = steps[..position].iter().rposition(|step| step.tree.facts().contains(&&change));
        runs(position) && changed.is_some_and(|changed| (0..changed).any(runs))
    })
}

/// Returns whether a step runs PL/pgSQL: through the objects that it uses, or the triggers, defaults, policies and
/// rules of the tables that it writes.
fn runs_plpgsql(steps: &[Step], at: usize) -> bool {
    let own = expand(steps, steps[at].tree.facts());
    let is_attached = |fact: &&Fact| match fact {
        Fact::Writes(table) => {
            expand(steps, facts_of_steps_with(steps, &Fact::AttachesTo(*table))).contains(&&Fact::PlPgSql)
        }
        _ => false,
    };
    !steps[at].is_definition() && (own.contains(&&Fact::PlPgSql) || own.iter().any(is_attached))
}

fn facts_of_steps_with<'a>(steps: &'a [Step], fact: &Fact) -> Vec<&'a Fact> {
    steps.iter().map(|step| step.tree.facts()).filter(|facts| facts.contains(&fact)).flatten().collect()
}

/// Completes a list of a statement's effects (`facts`). For each function, view or prepared statement that is used,
/// adds the effects of its body, recursively.
fn expand<'a>(steps: &'a [Step], mut facts: Vec<&'a Fact>) -> Vec<&'a Fact> {
    let mut next = 0;
    while let Some(&fact) = facts.get(next) {
        if let Fact::Uses(name) = fact
            && !facts[..next].contains(&fact)
        {
            facts.extend(facts_of_steps_with(steps, &Fact::Defines(name.clone())));
        }
        next += 1;
    }
    facts
}
