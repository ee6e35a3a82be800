//! Recognises the known failures listed in `tests/known_failures.txt` in a shrunk program.
//!
//! Shrinking has removed every step and fact that the difference does not need. A known failure applies if one
//! statement still meets all of its conditions.

use super::{
    compare::{Comparison, Symptom, Verdict},
    fact::{Fact, TableId},
    generate::TABLES_MAX,
    step::Step,
};

type Rule = fn(&Statement, TableId) -> bool;

const RULES: &[(&str, Rule)] = &[("function_plan_cache", function_plan_cache)];

/// Returns the `listed` failure kinds that explain a difference, each with the position of its statement.
///
/// Internal errors, corruption and 0A000 errors never count as known failures.
pub fn causes(comparison: &Comparison, listed: &[String]) -> Vec<(&'static str, usize)> {
    match comparison.verdict() {
        Verdict::Different(Symptom::Internal | Symptom::Corruption, _) => return Vec::new(),
        Verdict::Different(Symptom::Outcome(_, ours), _) if ours == "0A000" => return Vec::new(),
        _ => {}
    }
    let steps = &comparison.flaredb.steps;
    let mut causes = Vec::new();
    for at in (0..steps.len()).rev().filter(|&at| !steps[at].is_definition()) {
        let statement = Statement::new(comparison, at);
        for &(name, rule) in RULES {
            if listed.iter().any(|kind| kind == name) && (0..TABLES_MAX).any(|table| rule(&statement, table)) {
                causes.push((name, at));
            }
        }
    }
    causes
}

struct Statement<'a> {
    comparison: &'a Comparison,
    position: usize,
    steps: &'a [Step],
    /// The statement's recorded effects, including those of the functions, views and prepared statements that it uses.
    facts: Vec<&'a Fact>,
}

impl<'a> Statement<'a> {
    fn new(comparison: &'a Comparison, at: usize) -> Statement<'a> {
        let steps = &comparison.flaredb.steps[..];
        Statement { comparison, position: at, steps, facts: expand(steps, steps[at].tree.facts()) }
    }

    /// Returns the number of the statement's parts that write `table`.
    fn writes(&self, table: TableId) -> usize {
        self.facts.iter().filter(|fact| matches!(fact, Fact::Writes(id) if *id == table)).count()
    }

    /// Returns the recorded effects of the table's triggers, defaults, policies and rules.
    fn attachments(&self, table: TableId) -> Vec<&'a Fact> {
        expand(self.steps, facts_of_steps_with(self.steps, &Fact::AttachesTo(table)))
    }

    /// Returns the statement's recorded effects, plus those of the triggers, defaults, policies and rules of the tables
    /// it writes.
    fn with_attachments(&self) -> Vec<&'a Fact> {
        let written = (0..TABLES_MAX).filter(|table| self.writes(*table) > 0);
        written.flat_map(|table| self.attachments(table)).chain(self.facts.iter().copied()).collect()
    }

    /// Returns the outcomes on PostgreSQL and FlareDB, if the runs first diverge in this statement's outcome.
    fn outcomes(&self) -> Option<(String, String)> {
        match self.comparison.verdict() {
            Verdict::Different(Symptom::Outcome(theirs, ours), at) if at == self.position => Some((theirs, ours)),
            _ => None,
        }
    }
}

fn facts_of_steps_with<'a>(steps: &'a [Step], fact: &Fact) -> Vec<&'a Fact> {
    steps.iter().map(|step| step.tree.facts()).filter(|facts| facts.contains(&fact)).flatten().collect()
}

/// Adds the recorded effects of each function, view or prepared statement that `facts` use, transitively.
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

/// Returns whether the session runs PL/pgSQL both before and after a name or literal changes its meaning.
fn function_plan_cache(statement: &Statement, _: TableId) -> bool {
    let Statement { comparison, steps, position, .. } = *statement;
    let runs_plpgsql = |at: usize| {
        let is_own = steps[at].session == steps[position].session && !steps[at].is_definition();
        is_own && Statement::new(comparison, at).with_attachments().contains(&&Fact::PlPgSql)
    };
    // PostgreSQL's cached plan rejects a field of NEW whose type has changed.
    let has_stale_type = statement.outcomes().is_some_and(|(theirs, _)| theirs == "42804");
    let cause = if has_stale_type { Fact::Rewrites } else { Fact::ChangesResolution };
    let change = steps[..position].iter().rposition(|step| step.tree.facts().contains(&&cause));
    runs_plpgsql(position) && change.is_some_and(|change| (0..change).any(runs_plpgsql))
}
