//! Compares two runs of a program, and separates real differences from behaviour that SQL leaves unspecified.

use std::fmt::{self, Write};

use super::{
    Effect,
    refusal::missing_feature,
    server::{Event, INSPECTOR, Trace},
    step::{Action, Isolation, block_of},
};
use crate::diff::answer::Answer;

/// The kind of mismatch between PostgreSQL and FlareDB. A shrunk test program must still show the same kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// A statement returns or changes different rows.
    Rows,
    /// The contents of a table or sequence differ after the program has ended.
    Contents,
    /// A statement has different outcomes on the two servers. Holds PostgreSQL's outcome, then FlareDB's. Each is a
    /// SQLSTATE, `success` or `a wait`.
    Outcome(String, String),
    /// FlareDB raises an internal error (SQLSTATE class XX), loses the connection or hangs.
    Internal,
    /// FlareDB's integrity check (`flaredb.check_table`) finds an inconsistency after the program.
    Corruption,
}

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Symptom::Rows => write!(f, "other rows"),
            Symptom::Contents => write!(f, "other contents at the end"),
            Symptom::Outcome(theirs, ours) => write!(f, "{ours} instead of {theirs}"),
            Symptom::Internal => write!(f, "an internal error"),
            Symptom::Corruption => write!(f, "the integrity check fails"),
        }
    }
}

/// The result of comparing a program's runs on PostgreSQL and on FlareDB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Both servers behave the same throughout the program.
    Equal,
    /// The two servers behave differently, but both behaviours are allowed. Holds the reason, and the index of the step
    /// that causes the difference.
    Unspecified(&'static str, usize),
    /// FlareDB is wrong at the step with this index.
    Different(Symptom, usize),
}

/// Prefixes of the SQLSTATEs that the data of a single row can cause. If several rows of a statement would fail, either
/// server may report any of their errors.
const ROW_ERRORS: [&str; 9] = ["21", "22", "23", "27", "44", "P0", "42501", "40001", "55P03"];
/// The SQLSTATE prefixes of the errors that a statement can raise before it reads a row. If several apply, it is
/// unspecified which one is reported.
const STATEMENT_ERRORS: [&str; 5] = ["42", "2B", "3F", "55", "25006"];

fn matches_sqlstate_group(group: &[&str], state: &str) -> bool {
    group.iter().any(|prefix| state.starts_with(prefix))
}

/// Returns whether PostgreSQL's answer (`theirs`) and FlareDB's (`ours`) are equivalent. Two different errors count as
/// equivalent if the statement could raise either one first. `None` means that the statement waits for a lock.
pub fn answers_agree(theirs: Option<&Answer>, ours: Option<&Answer>) -> bool {
    let (Some(Answer::Refused(a, _)), Some(Answer::Refused(b, _))) = (theirs, ours) else { return theirs == ours };
    // If PostgreSQL reports an open cursor on the table (55006), FlareDB may report another error instead. Its DDL
    // reads the table's rows before it checks for open cursors, and that read may fail first.
    let both_in = |group: &[&str]| {
        (a == "0A000" || a == "55006" || matches_sqlstate_group(group, a)) && matches_sqlstate_group(group, b)
    };
    a == b || missing_feature(ours).is_some() || both_in(&ROW_ERRORS[..]) || both_in(&STATEMENT_ERRORS[..])
}

fn events_agree(theirs: &Event, ours: &Event) -> bool {
    theirs.step == ours.step && answers_agree(theirs.answer.as_ref(), ours.answer.as_ref())
}

/// Returns the number of leading events that are equivalent in the two runs.
pub fn common_prefix(theirs: &Trace, ours: &Trace) -> usize {
    theirs.events.iter().zip(&ours.events).take_while(|(a, b)| events_agree(a, b)).count()
}

/// The runs of one test program on PostgreSQL and on FlareDB.
pub struct Comparison {
    /// The run on PostgreSQL.
    pub postgres: Trace,
    /// The run on FlareDB.
    pub flaredb: Trace,
    /// The integrity check's finding, if it failed.
    pub corruption: Option<String>,
}

impl Comparison {
    /// Classifies the first point at which the two runs differ. An internal error or a failed integrity check on
    /// FlareDB takes precedence, wherever it occurs.
    pub fn verdict(&self) -> Verdict {
        let internal = self.flaredb.events.iter().find(|event| match &event.answer {
            Some(Answer::Refused(state, _)) => state.starts_with("XX"),
            answer => matches!(answer, Some(Answer::Lost(_))),
        });
        if let Some(event) = internal {
            return Verdict::Different(Symptom::Internal, event.step);
        }
        if self.corruption.is_some() {
            return Verdict::Different(Symptom::Corruption, self.flaredb.steps.len());
        }

        let at = common_prefix(&self.postgres, &self.flaredb);
        let (Some(theirs), Some(ours)) = (self.postgres.events.get(at), self.flaredb.events.get(at)) else {
            return Verdict::Equal;
        };

        // Find the step at which the runs diverge. If the two events belong to different steps, a step that was waiting
        // for a lock has finished on only one of the servers.
        let step = if self.waiting_steps(at).contains(&ours.step) { ours.step } else { theirs.step };
        let outcomes = [theirs, ours].map(|event| match event.answer.as_ref().filter(|_| event.step == step) {
            None => WAIT,
            Some(Answer::Refused(state, _)) => state,
            Some(_) => SUCCESS,
        });

        if let Some(reason) = self.unspecified_reason(at, step, outcomes) {
            return Verdict::Unspecified(reason, step);
        }
        if let Some(second) = (0..=at).find_map(|events| self.waiting_steps(events).get(1).copied()) {
            return Verdict::Unspecified("the order of two waiting sessions", second);
        }
        if let Some(begin) = self.serializable_conflict(at, step, outcomes) {
            let reason = match outcomes[1] {
                "40001" => "a serializable conflict that FlareDB reports first or alone",
                _ => "a serializable conflict that PostgreSQL reports first or alone",
            };
            return Verdict::Unspecified(reason, begin);
        }

        if let Some(rewrite) = self.rewrite_after_snapshot(step, outcomes) {
            return Verdict::Unspecified(
                "a rewritten table, which PostgreSQL shows an older snapshot as empty",
                rewrite,
            );
        }

        let symptom = match outcomes {
            [SUCCESS, SUCCESS] if self.flaredb.steps[step].session == INSPECTOR => Symptom::Contents,
            [SUCCESS, SUCCESS] => Symptom::Rows,
            [theirs, ours] => Symptom::Outcome(theirs.to_owned(), ours.to_owned()),
        };
        Verdict::Different(symptom, step)
    }

    /// Returns whether the two servers' mismatching results differ only in which row holds which value. Each column
    /// then has the same values on both servers.
    pub fn differs_by_permutation(&self) -> bool {
        let Verdict::Different(Symptom::Rows | Symptom::Contents, step) = self.verdict() else { return false };
        let [theirs, ours] = [&self.postgres, &self.flaredb].map(|trace| {
            let Some(Answer::Rows(header, rows)) = trace.answer(step) else { return None };
            let mut cells = Vec::from_iter(rows.iter().flat_map(|row| row.iter().enumerate()));
            cells.sort();
            Some((header, cells))
        });
        theirs == ours
    }

    /// Returns the steps that are waiting for a lock at one point of PostgreSQL's run. `events` is the number of events
    /// before that point.
    fn waiting_steps(&self, events: usize) -> Vec<usize> {
        let mut waiters = Vec::new();
        for event in &self.postgres.events[..events] {
            waiters.retain(|step| *step != event.step);
            if event.answer.is_none() {
                waiters.push(event.step);
            }
        }
        waiters
    }

    fn unspecified_reason(&self, at: usize, step: usize, outcomes: [&str; 2]) -> Option<&'static str> {
        let steps = &self.flaredb.steps;
        let errors = [&self.postgres, &self.flaredb].map(|trace| trace.error(step));
        if missing_feature(self.flaredb.answer(step)).is_some() && self.flaredb.has_waited(step) {
            return Some("a refusal after a wait");
        }
        if outcomes[0] == "40P01" {
            return Some("the victim of a deadlock");
        }

        let skips = steps[step].tree.effects().iter().any(|effect| matches!(effect, Effect::SkipsLocked(_)));
        let meets_lock = skips || outcomes.iter().any(|outcome| LOCK_CONFLICTS.contains(outcome));
        if meets_lock && self.waiting_steps(at).iter().any(|waiter| *waiter != step) {
            return Some("the locks that a waiting statement holds already");
        }

        if outcomes.contains(&WAIT) && errors.iter().all(Option::is_some) {
            return Some("whether a statement fails before or after its wait");
        }
        if outcomes[0] == WAIT && self.names_sibling_of_detached(step) {
            return Some("the parent's lock, which PostgreSQL takes only if it has not cached a partition's bound");
        }
        if matches!(outcomes[0], WAIT | "55P03") && self.is_reader_during_reindex(step) {
            return Some("the locks of indexes, by which PostgreSQL's REINDEX and readers wait for each other");
        }

        let has_release =
            || steps[..step].iter().any(|other| other.tree.effects().contains(&&Effect::ReleasesSavepoint));
        let has_same_answer = self.postgres.answer(step) == self.flaredb.answer(step);
        if outcomes[0] == WAIT && self.waiting_steps(at).contains(&step) && has_same_answer && has_release() {
            return Some("how long PostgreSQL waits for a row lock of a released savepoint");
        }

        let is_definition = steps[step].tree.effects().iter().any(|effect| matches!(effect, Effect::Defines(_)));
        let fails_next = match outcomes {
            [SUCCESS, state] => self.postgres.error(step + 1) == Some(state),
            [state, SUCCESS] => self.flaredb.error(step + 1) == Some(state),
            _ => false,
        };
        (is_definition && fails_next).then_some("whether PREPARE or EXECUTE rejects a statement")
    }

    /// Returns whether a step's statement names one partition while another session's open transaction has detached a
    /// different partition.
    fn names_sibling_of_detached(&self, step: usize) -> bool {
        let own_effects = self.flaredb.steps[step].tree.effects();
        let others = self.effects_of_open_blocks(step);
        own_effects.contains(&&Effect::NamesPartition)
            && others
                .iter()
                .any(|effect| matches!(effect, Effect::Detaches(name) if !own_effects.contains(&&Effect::Uses(name.clone()))))
    }

    /// Returns whether one session runs REINDEX on a table that a concurrent session does not write. One of the two is
    /// the statement at `step`, and the other is any open transaction of another session.
    fn is_reader_during_reindex(&self, step: usize) -> bool {
        let own_effects = self.flaredb.steps[step].tree.effects();
        let others = self.effects_of_open_blocks(step);
        [(&own_effects, &others), (&others, &own_effects)].into_iter().any(|(rebuilder, reader)| {
            rebuilder
                .iter()
                .any(|effect| matches!(effect, Effect::Reindexes(id) if !reader.contains(&&Effect::Writes(*id))))
        })
    }

    /// Returns what the other sessions' open transactions have done before `step`, such as which tables they wrote.
    fn effects_of_open_blocks(&self, step: usize) -> Vec<&Effect> {
        let steps = &self.flaredb.steps;
        let is_open = |at: &usize| {
            let session = steps[*at].session;
            let has_ended = steps[*at..step].iter().any(|later| later.session == session && later.ends_block());
            session != steps[step].session && block_of(steps, *at).is_some() && !has_ended
        };
        (0..step).filter(is_open).flat_map(|at| steps[at].tree.effects()).collect()
    }

    /// Detects a serialization failure (40001) that is allowed but not required: the transaction is SERIALIZABLE, and
    /// another session has committed since it began. Returns the position of the transaction's BEGIN.
    fn serializable_conflict(&self, at: usize, step: usize, outcomes: [&str; 2]) -> Option<usize> {
        let steps = &self.flaredb.steps;
        let (begin, level) = block_of(steps, step)?;
        let since_begin = self.flaredb.events[..at].iter().map(|event| event.step).skip_while(|&other| other != begin);
        let mut others = since_begin.filter(|&other| steps[other].session != steps[step].session);
        let has_commit = others.any(|other| match steps[other].action {
            Action::Commit => true,
            Action::Begin(_) => false,
            _ => block_of(steps, other).is_none(),
        });
        (level == Isolation::Serializable && outcomes.contains(&"40001") && has_commit).then_some(begin)
    }

    /// Detects a 40001 of FlareDB for a table that another session has rewritten since the transaction's snapshot.
    /// Returns the position of that rewrite.
    fn rewrite_after_snapshot(&self, step: usize, outcomes: [&str; 2]) -> Option<usize> {
        let steps = &self.flaredb.steps;
        let (begin, level) = block_of(steps, step)?;
        if outcomes[1] != "40001" || level == Isolation::ReadCommitted {
            return None;
        }

        let may_commit_later = |at: usize| at > begin || block_of(steps, at).is_some();
        let mut others = (0..step).filter(|at| steps[*at].session != steps[step].session && may_commit_later(*at));
        others.rfind(|at| steps[*at].tree.effects().contains(&&Effect::Rewrites))
    }

    /// Formats the program as a script. SQL comments in it show lock waits, errors, and the answers that differ.
    pub fn script(&self) -> String {
        let mut text = String::new();
        let mut line = |line: String| writeln!(text, "{line}").expect("a String takes everything");
        for (at, step) in self.flaredb.steps.iter().enumerate() {
            let theirs = &self.postgres;
            let ours = &self.flaredb;
            let is_same_error = theirs.error(at).is_some() && theirs.error(at) == ours.error(at);
            let is_same_answer = is_same_error || theirs.answer(at) == ours.answer(at);
            let differs = !is_same_answer || theirs.has_waited(at) != ours.has_waited(at);

            match step.session {
                INSPECTOR if differs => line(format!("-- at the end: {}", step.tree.sql(0))),
                INSPECTOR => continue,
                _ => line(step.to_string()),
            }
            if differs {
                line(format!("  -- PostgreSQL: {}", describe_outcome(theirs, ours, at)));
                line(format!("  -- FlareDB:    {}", describe_outcome(ours, theirs, at)));
            } else if is_same_error || theirs.has_waited(at) {
                line(format!("  -- both: {}", describe_outcome(theirs, &Trace::default(), at)));
            }
        }

        if let Some(finding) = &self.corruption {
            line(format!("-- {finding}"));
        }
        text
    }
}

/// The outcome that reports show for a statement that waits for a lock.
pub const WAIT: &str = "a wait";
const SUCCESS: &str = "success";
/// The possible outcomes of a statement that needs a lock held by another session: a wait, "lock not available", or a
/// deadlock.
pub const LOCK_CONFLICTS: [&str; 3] = [WAIT, "55P03", "40P01"];
/// The maximum number of characters that a script shows of one answer.
const ANSWER_WIDTH_MAX: usize = 400;

/// Describes the outcome of a step on one server (`trace`), for a report. Rows that both servers returned are only
/// counted, not listed.
fn describe_outcome(trace: &Trace, other: &Trace, step: usize) -> String {
    let answer = match (trace.answer(step), other.answer(step)) {
        (Some(Answer::Rows(header, rows)), _) if rows.is_empty() => header.join(", "),
        (Some(Answer::Rows(header, rows)), Some(Answer::Rows(_, other))) if rows == other => header.join(", "),
        (Some(Answer::Rows(_, rows)), Some(Answer::Rows(_, other))) => {
            let mut rest = rows.clone();
            for row in other {
                if let Ok(at) = rest.binary_search(row) {
                    rest.remove(at);
                }
            }
            format!("{} common rows and {}", rows.len() - rest.len(), Answer::Rows(vec![], rest))
        }
        (Some(answer), _) => answer.to_string(),
        (None, _) => "not run".to_owned(),
    };

    let wait = if trace.has_waited(step) { "waits, then " } else { "" };
    wait.chars().chain(answer.replace('\n', " ").chars().take(ANSWER_WIDTH_MAX)).collect()
}
