//! Runs many generated test programs on parallel workers, and summarises the results.

use std::{collections::BTreeMap, fmt};

use anyhow::Result;
use futures::future::try_join_all;
use parking_lot::Mutex;

use super::{
    Effect, cached_plans,
    compare::{Comparison, Verdict, common_prefix},
    generate::generate,
    refusal::missing_feature,
    server::ROLES,
    shrink::Shrinker,
    step::{self, Action, Isolation, Step},
    tester::Tester,
};
use crate::{diff::answer::Answer, postgres::Postgres};

/// The number of example seeds shown on each line of the summary.
const SEEDS_SHOWN: usize = 5;
/// The maximum number of runs of one program. After an outcome that SQL leaves unspecified, the program is
/// rerun without the step that caused it.
const ROUNDS_MAX: usize = 5;

/// The options for running generated test programs on both servers.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of FlareDB processes, at least 1.
    pub workers: usize,
    /// Whether each program ends with `flaredb.check_table`.
    pub checks_integrity: bool,
    /// Whether to also print the programs whose differences are tolerated, because SQL leaves the outcome unspecified.
    pub shows_known: bool,
    /// The value of the setting `flaredb.columnar` in all sessions. If it is `auto`, some programs use `force` instead.
    pub columnar: &'static str,
}

/// The results of a run.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of programs that were run.
    pub programs: usize,
    /// The number of programs on which both servers behaved the same throughout.
    pub equal: usize,
    /// The number of statements for which both servers gave the same answer.
    pub statements: usize,
    /// The number of statements that failed on FlareDB without counting as a mismatch, usually because PostgreSQL
    /// raised the same error.
    pub errors: usize,
    /// The number of statements that waited for a lock on both servers.
    pub waits: usize,
    /// An SQL script for each difference between the two servers that is not tolerated.
    pub failures: Vec<String>,
    /// The number of mismatches between the servers that a second run did not reproduce.
    pub races: usize,
    seeds: BTreeMap<String, Vec<u64>>,
}

impl Summary {
    fn record_label(&mut self, label: String, seed: u64) {
        self.seeds.entry(label).or_default().push(seed);
    }

    fn count_comparison(&mut self, Comparison { postgres, flaredb, .. }: &Comparison, seed: u64) {
        for event in &flaredb.events[..common_prefix(postgres, flaredb)] {
            self.statements += usize::from(event.answer.is_some());
            self.waits += usize::from(event.answer.is_none());
            if let Some(Answer::Refused(state, _)) = &event.answer {
                self.errors += 1;
                if let Some(feature) = missing_feature(event.answer.as_ref()) {
                    self.record_label(format!("refused: {feature}"), seed);
                } else if let Some(theirs) = postgres.error(event.step).filter(|theirs| *theirs != state.as_str()) {
                    self.record_label(format!("both fail: {state} instead of {theirs}"), seed);
                }
            }
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { programs, equal, statements, errors, waits, .. } = self;
        writeln!(f, "{programs} programs: {equal} agree to the end, {} fail", self.failures.len() + self.races)?;
        writeln!(f, "{statements} statements agree, with {errors} errors and {waits} lock waits")?;
        for (label, seeds) in &self.seeds {
            writeln!(f, "{:6} {label}; seeds {:?}", seeds.len(), &seeds[..seeds.len().min(SEEDS_SHOWN)])?;
        }
        Ok(())
    }
}

/// Returns the program that `seed` generates, as a SQL script with one step per line.
pub fn script(seed: u64) -> String {
    generate(seed, "auto").iter().map(|step| step.to_string() + "\n").collect()
}

async fn start_postgres() -> Result<Postgres> {
    let postgres = Postgres::start_reference();
    postgres.connect().await?.batch_execute(ROLES).await?;
    Ok(postgres)
}

struct ProgramRunner<'a> {
    options: Options,
    summary: Mutex<Summary>,
    on_finding: &'a (dyn Fn(&str) + Sync),
}

/// Generates one program per seed, and compares its runs on PostgreSQL and FlareDB. Calls `on_finding` at once with the
/// script of each reported difference. Fails if PostgreSQL cannot be set up.
pub async fn compare_programs(
    seeds: impl Iterator<Item = u64>,
    options: Options,
    on_finding: &(dyn Fn(&str) + Sync),
) -> Result<Summary> {
    let run = ProgramRunner { options, summary: Mutex::default(), on_finding };
    let postgres = start_postgres().await?;
    let seeds = Mutex::new(seeds);
    let next_seed = || seeds.lock().next();

    let postgres = &postgres;
    let shared = &run;
    let next_seed = &next_seed;
    let work = |worker| async move {
        let mut tester = Tester::new(postgres, worker).await?;
        while let Some(seed) = next_seed() {
            shared.summary.lock().programs += 1;
            if let Err(error) = shared.test_seed(&mut tester, seed).await {
                shared.record_failure(seed, "a server does not go on", &format!("-- {error:#}\n"));
            }
        }
        anyhow::Ok(())
    };

    try_join_all((0..options.workers).map(work)).await?;
    Ok(run.summary.into_inner())
}

impl ProgramRunner<'_> {
    async fn test_seed(&self, tester: &mut Tester, seed: u64) -> Result<()> {
        let mut program = generate(seed, self.options.columnar);
        for round in 0..ROUNDS_MAX {
            let reference = tester.reference(&program).await?;
            let comparison = tester.compare(&program, reference, self.options.checks_integrity).await?;
            let verdict = tester.verdict(&program, &comparison).await?;
            if round == 0 {
                let mut summary = self.summary.lock();
                summary.count_comparison(&comparison, seed);
                summary.equal += usize::from(verdict == Verdict::Equal);
            }

            let cause = match verdict {
                Verdict::Equal => None,
                Verdict::Unspecified(reason, step) => {
                    self.record_known_difference(seed, format!("left open: {reason}"), &comparison);
                    Some(step)
                }
                Verdict::Different(..) => self.shrink_and_record(tester, seed, &program, comparison).await?,
            };

            let Some(cause) = cause.filter(|&at| at < program.len()) else { break };
            let session = program[cause].session;
            match program[cause].action {
                Action::Begin(_) => program[cause] = Step::control(session, Action::Begin(Isolation::RepeatableRead)),
                Action::Commit | Action::Rollback => program[cause] = Step::control(session, Action::Rollback),
                _ => drop(program.remove(cause)),
            }
        }
        Ok(())
    }

    /// Shrinks a program on which the servers differ, and records the result. If the outcome is unspecified, returns
    /// the position of the step that caused it. Returns `None` for a real failure.
    async fn shrink_and_record(
        &self,
        tester: &mut Tester,
        seed: u64,
        program: &[Step],
        comparison: Comparison,
    ) -> Result<Option<usize>> {
        let suspects = Vec::from_iter(cached_plans::cause(&comparison));
        let mut shrinker = Shrinker::new(tester, program.to_vec(), comparison);
        if !shrinker.repeats().await? {
            (self.on_finding)(&format!(
                "-- does not repeat: {}\n{}",
                replay_command(seed, self.options.columnar),
                shrinker.comparison.script()
            ));
            let mut summary = self.summary.lock();
            summary.record_label("FAILED once: a difference that does not repeat".to_owned(), seed);
            summary.races += 1;
            return Ok(None);
        }

        shrinker.isolate(&suspects).await?;
        let mut cause = shrinker.cached_plan_cause();
        if cause.is_none() {
            shrinker.simplify().await?;
            cause = shrinker.cached_plan_cause();
        }

        let program = shrinker.program;
        let origins = shrinker.origins;
        let comparison = shrinker.comparison;
        if cause.is_some() {
            self.record_known_difference(
                seed,
                "left open: when PL/pgSQL analyses a statement again".to_owned(),
                &comparison,
            );
            return Ok(cause);
        }

        // The program calls a counter function (1, 2, 3, …), so the order in which rows are visited decides which row
        // gets which number. Not every order can be tried on PostgreSQL, so accept answers that are permutations of
        // each other.
        if let Some(at) = program.iter().rposition(|step| step.tree.effects().contains(&&Effect::DrawsNumber))
            && comparison.differs_by_permutation()
            && tester.depends_on_order(&program, &comparison).await?
        {
            self.record_known_difference(seed, "left open: which row draws which number".to_owned(), &comparison);
            return Ok(Some(origins[at]));
        }

        match tester.verdict(&program, &comparison).await? {
            Verdict::Equal => unreachable!("shrinking keeps a difference"),
            Verdict::Unspecified(reason, step) => {
                self.record_known_difference(seed, format!("left open: {reason}"), &comparison);
                Ok(origins.get(step).or(origins.last()).copied())
            }
            Verdict::Different(symptom, _) => {
                self.record_failure(seed, &symptom.to_string(), &comparison.script());
                Ok(None)
            }
        }
    }

    fn record_known_difference(&self, seed: u64, label: String, comparison: &Comparison) {
        if self.options.shows_known {
            (self.on_finding)(&format!(
                "-- {label}: {}\n{}",
                replay_command(seed, self.options.columnar),
                comparison.script()
            ));
        }
        self.summary.lock().record_label(label, seed);
    }

    fn record_failure(&self, seed: u64, symptom: &str, script: &str) {
        let text = format!("-- {symptom}: {}\n{script}", replay_command(seed, self.options.columnar));
        (self.on_finding)(&text);
        let mut summary = self.summary.lock();
        summary.record_label(format!("FAILED: {symptom}"), seed);
        summary.failures.push(text);
    }
}

fn replay_command(seed: u64, columnar: &str) -> String {
    format!("./dev compat diff --programs 1 --seed {seed} --columnar {columnar}")
}

/// Runs the test programs in `text`, one per paragraph, and returns those on which the servers differ. The causes in
/// `cached_plans` are returned too, because they can be recognised only in generated programs.
pub async fn replay_programs(text: &str, checks_integrity: bool) -> Result<Vec<String>> {
    let postgres = start_postgres().await?;
    let mut tester = Tester::new(&postgres, 0).await?;
    let mut differences = Vec::new();
    for paragraph in text.split("\n\n") {
        let program = step::parse(paragraph)?;
        let reference = tester.reference(&program).await?;
        let comparison = tester.compare(&program, reference, checks_integrity).await?;
        if let Verdict::Different(symptom, _) = tester.verdict(&program, &comparison).await? {
            let title = paragraph.lines().next().and_then(|line| line.strip_prefix("-- ")).unwrap_or("no title");
            differences.push(format!("-- {symptom} ({title})\n{}", comparison.script()));
        }
    }
    Ok(differences)
}
