//! Recognises the kinds of `tests/known_failures.txt` in a shrunk program.
//!
//! Shrinking has removed every step and fact that the difference does not need. A kind applies if one statement still has all its ingredients.

use super::{
    compare::{Comparison, LOCK_CONFLICTS, Symptom, Verdict, WAIT},
    fact::{Command, Fact, TableId},
    generate::TABLES_MAX,
    step::{Isolation, Step, block_of},
};
use crate::diff::answer::Answer;

type Rule = fn(&Statement, TableId) -> bool;

const RULES: &[(&str, Rule)] = &[
    ("row_written_twice", row_written_twice),
    ("with_part_order", with_part_order),
    ("barrier_view_locks", barrier_view_locks),
    ("select_into_locks_all", select_into_locks_all),
    ("function_plan_cache", function_plan_cache),
    ("skip_locked_hides_rows", skip_locked_hides_rows),
    ("function_visibility", function_visibility),
    ("function_call_count", function_call_count),
    ("cascade_triggers", cascade_triggers),
    ("moved_row_reference", moved_row_reference),
    ("row_identity", row_identity),
    ("function_table_locks", function_table_locks),
    ("trigger_moves_partition_row", trigger_moves_partition_row),
    ("snapshot_before_rewrite", snapshot_before_rewrite),
    ("load_by_insert", load_by_insert),
    ("pruned_partition_locks", pruned_partition_locks),
    ("pending_trigger_events", pending_trigger_events),
    ("needless_wait", needless_wait),
    ("checks_around_wait", checks_around_wait),
    ("restart_after_wait", restart_after_wait),
];

/// The `listed` kinds that explain a difference, each with the position of its statement.
///
/// Internal errors, corruption and refusals are never known. `agrees_after_restart` is the result of the tester's method of that name.
pub fn causes(comparison: &Comparison, listed: &[String], agrees_after_restart: bool) -> Vec<(&'static str, usize)> {
    match comparison.verdict() {
        Verdict::Different(Symptom::Internal | Symptom::Corruption, _) => return Vec::new(),
        Verdict::Different(Symptom::Outcome(_, ours), _) if ours == "0A000" => return Vec::new(),
        _ => {}
    }
    let steps = &comparison.flaredb.steps;
    let mut causes = Vec::new();
    for at in (0..steps.len()).rev().filter(|&at| !steps[at].is_definition()) {
        let statement = Statement { agrees_after_restart, ..Statement::new(comparison, at) };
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
    /// Its facts, with those of the functions, views and prepared statements that it uses.
    facts: Vec<&'a Fact>,
    /// The facts of the other sessions' steps.
    concurrent: Vec<&'a Fact>,
    /// Whether it has waited on both servers at READ COMMITTED.
    has_waited: bool,
    /// Whether PostgreSQL gives FlareDB's answers if waiting statements start only after their waits.
    agrees_after_restart: bool,
}

impl<'a> Statement<'a> {
    fn new(comparison: &'a Comparison, at: usize) -> Statement<'a> {
        let steps = &comparison.flaredb.steps[..];
        let is_read_committed = block_of(steps, at).is_none_or(|(_, level)| level == Isolation::ReadCommitted);
        let others = steps.iter().filter(|step| step.session != steps[at].session);
        Statement {
            comparison,
            position: at,
            steps,
            facts: expand(steps, steps[at].tree.facts()),
            concurrent: expand(steps, others.flat_map(|step| step.tree.facts()).collect()),
            has_waited: is_read_committed && comparison.postgres.has_waited(at) && comparison.flaredb.has_waited(at),
            agrees_after_restart: false,
        }
    }

    fn count(&self, fact: Fact) -> usize {
        self.facts.iter().filter(|known| ***known == fact).count()
    }

    fn has(&self, fact: Fact) -> bool {
        self.count(fact) > 0
    }

    /// The number of its parts that write `table`.
    fn writes(&self, table: TableId) -> usize {
        self.facts.iter().filter(|fact| matches!(fact, Fact::Writes(id, _) if *id == table)).count()
    }

    /// The number of its parts that can meet existing rows of `table`.
    fn changes(&self, table: TableId) -> usize {
        self.writes(table) - self.count(Fact::Writes(table, Command::Insert)) + self.count(Fact::OnConflict(table))
    }

    /// The facts of the table's triggers, defaults, policies and rules.
    fn attachments(&self, table: TableId) -> Vec<&'a Fact> {
        expand(self.steps, facts_of_steps_with(self.steps, &Fact::AttachesTo(table)))
    }

    /// Its facts, with the attachments of the tables that it writes.
    fn with_attachments(&self) -> Vec<&'a Fact> {
        let written = (0..TABLES_MAX).filter(|table| self.writes(*table) > 0);
        written.flat_map(|table| self.attachments(table)).chain(self.facts.iter().copied()).collect()
    }

    /// The outcomes on PostgreSQL and FlareDB, if the runs part at this statement in more than its rows.
    fn outcomes(&self) -> Option<(String, String)> {
        match self.comparison.verdict() {
            Verdict::Different(Symptom::Outcome(theirs, ours), at) if at == self.position => Some((theirs, ours)),
            _ => None,
        }
    }

    /// Whether all statements have the same answers, and only tables differ.
    fn differs_in_contents(&self) -> bool {
        matches!(self.comparison.verdict(), Verdict::Different(Symptom::Contents, _))
    }

    /// Whether it fails with 40001 on FlareDB alone, in a block that keeps one snapshot.
    fn loses_snapshot(&self) -> bool {
        block_of(self.steps, self.position).is_some_and(|(_, level)| level != Isolation::ReadCommitted)
            && self.outcomes().is_some_and(|(_, ours)| ours == "40001")
    }

    /// Whether only FlareDB has a lock conflict, in a program where another session takes a strong table lock.
    fn meets_table_lock(&self) -> bool {
        let Verdict::Different(Symptom::Outcome(_, ours), _) = self.comparison.verdict() else { return false };
        LOCK_CONFLICTS.contains(&ours.as_str())
            && self.concurrent.iter().any(|fact| matches!(fact, Fact::SchemaChange | Fact::LocksTable))
    }

    fn is_partitioned(&self, table: TableId) -> bool {
        !facts_of_steps_with(self.steps, &Fact::Partitioned(table)).is_empty()
    }

    /// The tables that reference `parent`, directly or through others. A table references only itself or earlier ones.
    fn children(&self, parent: TableId) -> Vec<TableId> {
        let mut children = Vec::new();
        for child in parent..TABLES_MAX {
            let references = |to: &TableId| !facts_of_steps_with(self.steps, &Fact::ForeignKey(child, *to)).is_empty();
            if references(&parent) || children.iter().any(references) {
                children.push(child);
            }
        }
        children
    }
}

fn facts_of_steps_with<'a>(steps: &'a [Step], fact: &Fact) -> Vec<&'a Fact> {
    steps.iter().map(|step| step.tree.facts()).filter(|facts| facts.contains(&fact)).flatten().collect()
}

/// Adds the facts of each object that is used, transitively.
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

fn row_written_twice(statement: &Statement, table: TableId) -> bool {
    let misses_freed_key = |ours: &str| ours == "23505" && statement.has(Fact::SetsKey);
    statement.has(Fact::OnConflict(table))
        && statement
            .outcomes()
            .is_some_and(|(theirs, ours)| ours == "21000" || theirs != WAIT && misses_freed_key(&ours))
}

/// Parts do not see each other's rows. So their order shows only through unique keys, foreign keys, functions and triggers.
fn with_part_order(statement: &Statement, table: TableId) -> bool {
    let fails_with = |state: &str| statement.outcomes().is_some_and(|(theirs, ours)| theirs == state || ours == state);
    let meets_key = statement.writes(table) > 1 && (fails_with("23505") || statement.has(Fact::OnConflict(table)));
    let written = || (0..TABLES_MAX).filter(|&other| statement.writes(other) > 0);
    let meets_reference = written().any(|parent| {
        statement.changes(parent) > 0 && statement.children(parent).into_iter().any(|child| statement.writes(child) > 0)
    });
    let is_observed = written().any(|other| statement.with_attachments().contains(&&Fact::Observes(other)));
    let mut triggers = written().flat_map(|other| statement.attachments(other));
    let meets_trigger = triggers.any(|fact| matches!(fact, Fact::Writes(other, _) if statement.writes(*other) > 0));
    let parts: usize = written().map(|other| statement.writes(other)).sum();
    statement.has(Fact::WritingWith(table))
        && parts > 1
        && (meets_key || meets_reference || meets_trigger || is_observed)
}

/// Only PostgreSQL has a lock conflict, and not without the barrier.
fn barrier_view_locks(statement: &Statement, table: TableId) -> bool {
    let Verdict::Different(Symptom::Outcome(theirs, _), _) = statement.comparison.verdict() else { return false };
    statement.has(Fact::Locks(table)) && statement.has(Fact::Barrier) && LOCK_CONFLICTS.contains(&theirs.as_str())
}

fn select_into_locks_all(statement: &Statement, table: TableId) -> bool {
    statement.has(Fact::Locks(table)) && statement.has(Fact::FirstRowOnly) && !statement.concurrent.is_empty()
}

/// The session runs PL/pgSQL before and after a name or a literal gets another meaning.
fn function_plan_cache(statement: &Statement, _: TableId) -> bool {
    let Statement { comparison, steps, position, .. } = *statement;
    let runs_plpgsql = |at: usize| {
        let is_own = steps[at].session == steps[position].session && !steps[at].is_definition();
        is_own && Statement::new(comparison, at).with_attachments().contains(&&Fact::PlPgSql)
    };
    // PostgreSQL's kept plan rejects a field of NEW whose type has changed.
    let has_stale_type = statement.outcomes().is_some_and(|(theirs, _)| theirs == "42804");
    let cause = if has_stale_type { Fact::Rewrites } else { Fact::ChangesResolution };
    let change = steps[..position].iter().rposition(|step| step.tree.facts().contains(&&cause));
    runs_plpgsql(position) && change.is_some_and(|change| (0..change).any(runs_plpgsql))
}

fn skip_locked_hides_rows(statement: &Statement, table: TableId) -> bool {
    !statement.concurrent.is_empty()
        && statement.has(Fact::SkipsLocked(table))
        && statement.count(Fact::Reads(table)) + statement.changes(table) > 1
}

fn function_visibility(statement: &Statement, table: TableId) -> bool {
    let triggers = statement.attachments(table);
    let function_observes = statement.has(Fact::Observes(table)) && !statement.has(Fact::StableFunction);
    let trigger_observes = triggers.contains(&&Fact::StableFunction) && triggers.contains(&&Fact::Observes(table));
    statement.writes(table) > 0 && (function_observes || trigger_observes)
}

fn function_call_count(statement: &Statement, table: TableId) -> bool {
    let stops_early = statement.has(Fact::Reads(table)) && statement.has(Fact::FirstRowOnly);
    let alternates = statement.has(Fact::Returning) && statement.count(Fact::DrawsNumber) > 1;
    alternates || stops_early && statement.has(Fact::SideEffect) && statement.differs_in_contents()
}

fn cascade_triggers(statement: &Statement, parent: TableId) -> bool {
    let mut triggers = statement.children(parent).into_iter().flat_map(|child| statement.attachments(child));
    statement.differs_in_contents()
        && statement.changes(parent) > 0
        && triggers.any(|fact| matches!(fact, Fact::StatementTrigger | Fact::RecordsCaller))
}

fn moved_row_reference(statement: &Statement, table: TableId) -> bool {
    let may_move = statement.is_partitioned(table) && statement.changes(table) > 0 && statement.has(Fact::SetsKey);
    may_move
        && statement.children(table).contains(&table)
        && statement.outcomes().is_some_and(|(theirs, _)| theirs == "23503")
}

fn row_identity(statement: &Statement, table: TableId) -> bool {
    let is_concurrent = |fact: Fact| statement.concurrent.contains(&&fact);
    let is_replaced =
        [Command::Delete, Command::Insert].into_iter().all(|command| is_concurrent(Fact::Writes(table, command)));
    let is_moved =
        statement.is_partitioned(table) && statement.comparison.postgres.error(statement.position) == Some("40001");
    statement.has_waited && (is_replaced && statement.agrees_after_restart || is_moved)
}

fn function_table_locks(statement: &Statement, _: TableId) -> bool {
    statement.meets_table_lock() && statement.with_attachments().contains(&&Fact::FunctionBody)
}

fn trigger_moves_partition_row(statement: &Statement, table: TableId) -> bool {
    let fails = statement.comparison.flaredb.error(statement.position) == Some("23514");
    fails
        && statement.is_partitioned(table)
        && statement.changes(table) > 0
        && statement.attachments(table).contains(&&Fact::ChangesNewRow)
}

fn snapshot_before_rewrite(statement: &Statement, _: TableId) -> bool {
    statement.loses_snapshot() && statement.concurrent.contains(&&Fact::Rewrites)
}

/// Only PostgreSQL computes the defaults of a row that COPY skips: one of them fails, or has a side effect.
fn load_by_insert(statement: &Statement, table: TableId) -> bool {
    let fails = statement.outcomes().is_some_and(|(theirs, _)| theirs == "23514");
    let has_effect = statement.outcomes().is_none() && statement.attachments(table).contains(&&Fact::SideEffect);
    statement.has(Fact::CopyFilter) && statement.writes(table) > 0 && (fails || has_effect)
}

/// A statement that may change or delete a referenced key locks the referencing tables.
fn needless_wait(statement: &Statement, table: TableId) -> bool {
    let deletes =
        [Command::Delete, Command::Merge].into_iter().any(|command| statement.has(Fact::Writes(table, command)));
    let sets_key = statement.changes(table) > 0 && statement.has(Fact::SetsKey);
    statement.meets_table_lock() && (deletes || sets_key) && !statement.children(table).is_empty()
}

/// Only PostgreSQL refuses DDL for its pending events. The integrity check shows whether FlareDB has lost a needed check.
fn pending_trigger_events(statement: &Statement, _: TableId) -> bool {
    let theirs = statement.comparison.postgres.answer(statement.position);
    statement.outcomes().is_some()
        && matches!(theirs, Some(Answer::Refused(_, message)) if message.ends_with("pending trigger events"))
}

/// The statement scans a partitioned table, and another session has locked a partition by its name.
fn pruned_partition_locks(statement: &Statement, table: TableId) -> bool {
    let uses_parent =
        !statement.has(Fact::NamesPartition) && (statement.has(Fact::Reads(table)) || statement.writes(table) > 0);
    statement.meets_table_lock()
        && statement.is_partitioned(table)
        && uses_parent
        && statement.concurrent.contains(&&Fact::NamesPartition)
}

/// FlareDB waits for a row where PostgreSQL has already rejected another one, or rejects what a WITH part has returned before its wait.
fn checks_around_wait(statement: &Statement, table: TableId) -> bool {
    let is_check = |state: &str| ["23", "44", "P0", "42501"].iter().any(|class| state.starts_with(class));
    let waits = |outcome: &str| outcome == WAIT || outcome == "40P01";
    let Some((theirs, ours)) = statement.outcomes().filter(|_| statement.changes(table) > 0) else { return false };
    let is_single_with =
        statement.has(Fact::WritingWith(table)) && block_of(statement.steps, statement.position).is_none();
    is_check(&theirs) && waits(&ours) || is_single_with && waits(&theirs) && is_check(&ours)
}

/// A second run shows through its side effects, or through rows that another session has written meanwhile.
/// In the second case PostgreSQL must confirm the answers, so a lost update is not of this kind.
fn restart_after_wait(statement: &Statement, table: TableId) -> bool {
    let scans =
        statement.has(Fact::Reads(table)) || statement.changes(table) > statement.count(Fact::OnConflict(table));
    let is_written = statement.concurrent.iter().any(|fact| matches!(fact, Fact::Writes(id, _) if *id == table));
    statement.has_waited && (statement.has(Fact::SideEffect) || scans && is_written && statement.agrees_after_restart)
}
