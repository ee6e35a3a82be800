//! Removes steps, and parts of statements, from a program as long as the two servers still differ on it.

use anyhow::Result;

use super::{
    Effect, cached_plans,
    compare::{Comparison, Symptom, Verdict},
    server::Trace,
    step::{Action, Step},
    tester::Tester,
};
use crate::wait::Stopwatch;

/// The time limit for shrinking one program. A program that hangs costs a minute per attempt.
const TIME_MAX: std::time::Duration = std::time::Duration::from_secs(300);

/// Shrinks a program on which the servers differ. It holds the smallest version found so far that still shows the
/// difference.
pub struct Shrinker<'a> {
    tester: &'a mut Tester,
    stopwatch: Stopwatch,
    /// The smallest version of the program so far.
    pub program: Vec<Step>,
    /// The position that each step had before shrinking.
    pub origins: Vec<usize>,
    /// The program's runs on both servers.
    pub comparison: Comparison,
}

impl<'a> Shrinker<'a> {
    /// Creates a shrinker for a test program on which the two servers have disagreed.
    pub fn new(tester: &'a mut Tester, program: Vec<Step>, comparison: Comparison) -> Shrinker<'a> {
        Shrinker { tester, stopwatch: Stopwatch::start(), origins: (0..program.len()).collect(), program, comparison }
    }

    /// Returns whether a second run reproduces the difference.
    pub async fn repeats(&mut self) -> Result<bool> {
        let reference = self.tester.reference(&self.program).await?;
        let again = self.tester.compare(&self.program, reference, self.comparison.corruption.is_some()).await?;
        Ok(again.verdict() == self.comparison.verdict())
    }

    /// Shrinks the test program until each remaining step is needed to reproduce the mismatch between the servers.
    /// Parts of a step that have an effect, such as writing a table, are removed too if they are not needed. The result
    /// is small enough to recognise a tolerated cause.
    ///
    /// `suspects` are the positions of the steps that probably cause the mismatch. A good guess saves most attempts.
    pub async fn isolate(&mut self, suspects: &[usize]) -> Result<()> {
        let Verdict::Different(_, last) = self.comparison.verdict() else { return Ok(()) };
        self.try_remove(|at| at > last).await?;
        let trace = self.comparison.postgres.clone();
        self.try_remove(|at| at != last && trace.error(at).is_some()).await?;

        let accesses_rows = |step: &Step| {
            !step.is_definition()
                && step.tree.effects().iter().any(|effect| matches!(effect, Effect::Reads(_) | Effect::Writes(..)))
        };
        let is_bystander =
            |(step, origin): (&Step, &usize)| accesses_rows(step) && *origin != last && !suspects.contains(origin);
        let bystanders = Vec::from_iter(self.program.iter().zip(&self.origins).map(is_bystander));
        self.try_remove(|at| bystanders[at]).await?;

        for width in [8, 3, 1] {
            self.remove_steps(width).await?;
        }
        while self.simplify_statements(true).await? && self.remove_steps(1).await? {}
        Ok(())
    }

    /// If the age of a cached PL/pgSQL statement explains the mismatch between the servers, returns the position of the
    /// responsible step in the program before shrinking.
    pub fn cached_plan_cause(&self) -> Option<usize> {
        self.origins.get(cached_plans::cause(&self.comparison)?).copied()
    }

    /// Shrinks the remaining statement text, to make the report easier to read.
    pub async fn simplify(&mut self) -> Result<()> {
        self.simplify_statements(false).await?;
        self.remove_steps(1).await.map(drop)
    }

    /// Tries to remove `width` steps at a time, and returns whether any were removed. It works backwards, so that the
    /// uses of an object are removed before its definition.
    async fn remove_steps(&mut self, width: usize) -> Result<bool> {
        let mut end = self.program.len();
        let mut progress = false;
        while end > 0 {
            let start = end.saturating_sub(width);
            progress |= self.try_remove(|at| (start..end).contains(&at)).await?;
            end = start;
        }
        Ok(progress)
    }

    /// Removes the steps that `is_removed` selects, provided that the two servers still disagree without them. Returns
    /// whether it did. A COMMIT or ROLLBACK is removed together with its BEGIN.
    async fn try_remove(&mut self, is_removed: impl Fn(usize) -> bool) -> Result<bool> {
        let mut open = Vec::new();
        let mut kept_positions: Vec<usize> = Vec::new();
        for (at, step) in self.program.iter().enumerate() {
            if step.ends_block() {
                if open.contains(&step.session) {
                    kept_positions.push(at);
                }
                open.retain(|session| *session != step.session);
            } else if !is_removed(at) {
                if matches!(step.action, Action::Begin(_)) {
                    open.push(step.session);
                }
                kept_positions.push(at);
            }
        }

        let candidate = Vec::from_iter(kept_positions.iter().map(|&at| self.program[at].clone()));
        let is_smaller = candidate.len() < self.program.len() && self.try_candidate(candidate).await?;
        if is_smaller {
            self.origins = kept_positions.iter().map(|&at| self.origins[at]).collect();
        }
        Ok(is_smaller)
    }

    /// Tries to simplify each statement, and returns whether any got smaller. With `removes_effects`, it tries only
    /// simplifications that remove an effect, such as a write to a table. Otherwise it tries only those that keep all
    /// effects.
    async fn simplify_statements(&mut self, removes_effects: bool) -> Result<bool> {
        let mut progress = false;
        for at in (0..self.program.len()).rev() {
            let mut next = 0;
            while let Some(cut) = self.program[at].tree.cuts().get(next) {
                let tree = &self.program[at].tree;
                let smaller = tree.cut(cut);
                let is_wanted = (smaller.effects().len() < tree.effects().len()) == removes_effects;

                // Apply the cut to all steps with the same SQL text, so that they still share one prepared statement.
                let mut candidate = self.program.clone();
                for step in candidate.iter_mut().filter(|step| step.tree.sql(0) == tree.sql(0)) {
                    step.tree = smaller.clone();
                }
                if is_wanted && smaller.sql(0) != tree.sql(0) && self.try_candidate(candidate).await? {
                    progress = true
                } else {
                    next += 1
                }
            }
        }
        Ok(progress)
    }

    async fn try_candidate(&mut self, candidate: Vec<Step>) -> Result<bool> {
        if self.stopwatch.elapsed() > TIME_MAX {
            return Ok(false);
        }

        let reference = self.tester.reference(&candidate).await?;
        if count_invalid_steps(&reference) > count_invalid_steps(&self.comparison.postgres) {
            return Ok(false);
        }

        let comparison = self.tester.compare(&candidate, reference, self.comparison.corruption.is_some()).await?;
        let is_kept = match (self.comparison.verdict(), comparison.verdict()) {
            // Keep the smaller program even if it shows wrong table contents instead of a wrong answer. The wrong
            // answer may have been the consequence of an earlier wrong write.
            (Verdict::Different(Symptom::Rows | Symptom::Outcome(..), _), Verdict::Different(Symptom::Contents, _)) => {
                true
            }
            (Verdict::Different(before, _), Verdict::Different(after, _)) => before == after,
            _ => false,
        };

        if is_kept {
            self.program = candidate;
            self.comparison = comparison;
        }
        Ok(is_kept)
    }
}

/// Counts the steps with bad syntax or an unknown name.
fn count_invalid_steps(trace: &Trace) -> usize {
    let errors = (0..trace.steps.len()).filter_map(|step| trace.error(step));
    errors.filter(|state| ["42", "26", "34", "3B", "3F"].iter().any(|class| state.starts_with(class))).count()
}
