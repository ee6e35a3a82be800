//! Decides whether a difference is one of the known failures listed in `tests/known_failures.txt`.
//!
//! The program has been shrunk first, so everything left in it is needed for the difference. A known failure applies if
//! one of the remaining statements meets all of that failure's conditions.

use super::{
    compare::{Comparison, Symptom, Verdict},
    fact::{Fact, TableId},
    generate::TABLES_MAX,
    step::Step,
};

type Rule = fn(&Statement, TableId) -> bool;

const RULES: &[(&str, Rule)] = &[("function_plan_cache", function_plan_cache)];

/// Returns the known failures that explain the mismatch between the two servers, each with the position of the
/// statement that causes it. Only failures named in `listed` are considered.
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
    /// The statement's effects, such as which tables it writes. They include the effects of the functions, views and
    /// prepared statements that it uses.
    facts: Vec<&'a Fact>,
}

impl<'a> Statement<'a> {
    fn new(comparison: &'a Comparison, at: usize) -> Statement<'a> {
        let steps = &comparison.flaredb.steps[..];
        Statement { comparison, position: at, steps, facts: expand(steps, steps[at].tree.facts()) }
    }

    /// Returns how many times the statement writes `table`, including through the functions and views that it uses.
    fn writes(&self, table: TableId) -> usize {
        self.facts.iter().filter(|fact| matches!(fact, Fact::Writes(id) if *id == table)).count()
    }

    /// Returns the effects of the table's triggers, defaults, policies and rules, such as which tables they write.
    fn attachments(&self, table: TableId) -> Vec<&'a Fact> {
        expand(self.steps, facts_of_steps_with(self.steps, &Fact::AttachesTo(table)))
    }

    /// Returns all effects of the statement. That includes the effects of the triggers, defaults, policies and rules of
    /// the tables that it writes.
    fn with_attachments(&self) -> Vec<&'a Fact> {
        let written = (0..TABLES_MAX).filter(|table| self.writes(*table) > 0);
        written.flat_map(|table| self.attachments(table)).chain(self.facts.iter().copied()).collect()
    }

    /// Returns this statement's outcomes on PostgreSQL and on FlareDB (each a SQLSTATE, success or a lock wait), if
    /// they are the first mismatch between the two runs.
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

/// Detects a known failure caused by PostgreSQL's caching of PL/pgSQL plans. It applies if the session runs PL/pgSQL
/// both before and after a statement that changes the meaning of a name or literal.
fn function_plan_cache(statement: &Statement, _: TableId) -> bool {
    let Statement { comparison, steps, position, .. } = *statement;
    let runs_plpgsql = |at: usize| {
        let is_own = steps[at].session == steps[position].session && !steps[at].is_definition();
        is_own && Statement::new(comparison, at).with_attachments().contains(&&Fact::PlPgSql)
    };
    // Error 42804 on PostgreSQL means that a trigger's cached plan has rejected a field of NEW, because the column's
    // type was altered.
    let has_stale_type = statement.outcomes().is_some_and(|(theirs, _)| theirs == "42804");
    let cause = if has_stale_type { Fact::Rewrites } else { Fact::ChangesResolution };
    let change = steps[..position].iter().rposition(|step| step.tree.facts().contains(&&cause));
    runs_plpgsql(position) && change.is_some_and(|change| (0..change).any(runs_plpgsql))
}
