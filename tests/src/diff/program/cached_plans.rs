//! Recognises differences that come from the age of a PL/pgSQL statement's analysis.
//!
//! Both servers keep the analysis until it is invalidated. PostgreSQL also invalidates it after events that change no
//! meaning, such as ANALYZE, so it is unspecified whether a function notices a new object or setting.

use super::{
    compare::{Comparison, Symptom, Verdict},
    effect::Effect,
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
        Verdict::Different(Symptom::Outcome(theirs, _), _) if theirs == "42804" => Effect::Rewrites,
        _ => Effect::ChangesResolution,
    };
    let steps = &comparison.flaredb.steps;
    (0..steps.len()).rev().find(|&position| {
        let runs = |at: usize| steps[at].session == steps[position].session && runs_plpgsql(steps, at);
        let changed = steps[..position].iter().rposition(|step| step.tree.effects().contains(&&change));
        runs(position) && changed.is_some_and(|changed| (0..changed).any(runs))
    })
}

/// Returns whether a step runs PL/pgSQL: through the objects that it uses, or the triggers, defaults, policies and
/// rules of the tables that it writes.
fn runs_plpgsql(steps: &[Step], at: usize) -> bool {
    let own_effects = expand_effects(steps, steps[at].tree.effects());
    let is_attached = |effect: &&Effect| match effect {
        Effect::Writes(table) => {
            expand_effects(steps, effects_of_steps_with(steps, &Effect::AttachesTo(*table))).contains(&&Effect::PlPgSql)
        }
        _ => false,
    };
    !steps[at].is_definition() && (own_effects.contains(&&Effect::PlPgSql) || own_effects.iter().any(is_attached))
}

fn effects_of_steps_with<'a>(steps: &'a [Step], effect: &Effect) -> Vec<&'a Effect> {
    steps.iter().map(|step| step.tree.effects()).filter(|effects| effects.contains(&effect)).flatten().collect()
}

/// Completes a list of a statement's effects (`effects`). For each function, view or prepared statement that is used,
/// adds the effects of its body, recursively.
fn expand_effects<'a>(steps: &'a [Step], mut effects: Vec<&'a Effect>) -> Vec<&'a Effect> {
    let mut next = 0;
    while let Some(&effect) = effects.get(next) {
        if let Effect::Uses(name) = effect
            && !effects[..next].contains(&effect)
        {
            effects.extend(effects_of_steps_with(steps, &Effect::Defines(name.clone())));
        }
        next += 1;
    }
    effects
}
