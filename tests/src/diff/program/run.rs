//! Shares seeds out among workers, and sums up their results.

use std::{collections::BTreeMap, fmt};

use anyhow::Result;
use futures::future::try_join_all;
use parking_lot::Mutex;

use super::{
    compare::{Comparison, Verdict, common_prefix},
    generate::generate,
    known,
    server::ROLES,
    shrink::Shrinker,
    step,
    tester::Tester,
};
use crate::{
    diff::answer::{Answer, outline},
    known_failures,
    postgres::Postgres,
};

/// Seeds that the summary names for each of its lines.
const SEEDS_SHOWN: usize = 5;

/// How programs are run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of FlareDB processes, at least 1.
    pub workers: usize,
    /// Whether each program ends with `flaredb.check_table`.
    pub checks_integrity: bool,
    /// Whether the scripts of known kinds are shrunk fully and printed too.
    pub shows_known: bool,
}

/// The results of a run.
#[derive(Debug, Default)]
pub struct Summary {
    /// Programs that were run.
    pub programs: usize,
    /// Programs on which the servers agree to the end.
    pub equal: usize,
    /// Statements on which the servers agree.
    pub statements: usize,
    /// Those of them that fail.
    pub errors: usize,
    /// Those of them that wait for a lock.
    pub waits: usize,
    /// The scripts of the differences that are of no known kind.
    pub failures: Vec<String>,
    /// Differences that a second run did not show.
    pub races: usize,
    seeds: BTreeMap<String, Vec<u64>>,
}

impl Summary {
    fn note(&mut self, label: String, seed: u64) {
        self.seeds.entry(label).or_default().push(seed);
    }

    fn count(&mut self, Comparison { postgres, flaredb, .. }: &Comparison, seed: u64) {
        for event in &flaredb.events[..common_prefix(postgres, flaredb)] {
            self.statements += usize::from(event.answer.is_some());
            self.waits += usize::from(event.answer.is_none());
            if let Some(Answer::Refused(state, message)) = &event.answer {
                self.errors += 1;
                if state == "0A000" && postgres.error(event.step) != Some("0A000") {
                    self.note(format!("refused: {}", outline(message)), seed);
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

/// The script of a seed's program.
pub fn script(seed: u64) -> String {
    generate(seed).iter().map(|step| step.to_string() + "\n").collect()
}

async fn start_postgres() -> Result<Postgres> {
    let postgres = Postgres::start();
    postgres.connect().await?.batch_execute(ROLES).await?;
    Ok(postgres)
}

struct Run<'a> {
    options: Options,
    known_kinds: Vec<String>,
    summary: Mutex<Summary>,
    found: &'a (dyn Fn(&str) + Sync),
}

/// Runs one program for each seed. `found` gets each script at once. Fails if PostgreSQL cannot be set up.
pub async fn compare_programs(
    seeds: impl Iterator<Item = u64>,
    options: Options,
    found: &(dyn Fn(&str) + Sync),
) -> Result<Summary> {
    let known_kinds = known_failures::all().into_iter().map(|failure| failure.kind).collect();
    let run = Run { options, known_kinds, summary: Mutex::default(), found };
    let (postgres, seeds) = (start_postgres().await?, Mutex::new(seeds));
    let next_seed = || seeds.lock().next();
    let (postgres, shared, next_seed) = (&postgres, &run, &next_seed);
    let work = |worker| async move {
        let mut tester = Tester::new(postgres, worker, options.checks_integrity).await?;
        while let Some(seed) = next_seed() {
            shared.summary.lock().programs += 1;
            if let Err(error) = shared.examine(&mut tester, seed).await {
                shared.fail(seed, "a server does not go on", &format!("-- {error:#}\n"));
            }
        }
        anyhow::Ok(())
    };
    try_join_all((0..options.workers).map(work)).await?;
    Ok(run.summary.into_inner())
}

impl Run<'_> {
    async fn examine(&self, tester: &mut Tester, seed: u64) -> Result<()> {
        let mut program = generate(seed);
        let reference = tester.reference(&program).await?;
        let mut comparison = tester.compare(&program, reference).await?;
        self.summary.lock().count(&comparison, seed);
        let mut verdict = tester.verdict(&program, &comparison).await?;
        if matches!(verdict, Verdict::Different(..)) {
            let reference = tester.reference(&program).await?;
            if tester.compare(&program, reference).await?.verdict() != verdict {
                (self.found)(&format!("-- does not repeat: {}\n{}", command(seed), comparison.script()));
                let mut summary = self.summary.lock();
                summary.note("FAILED once: a difference that does not repeat".to_owned(), seed);
                summary.races += 1;
                return Ok(());
            }
            let mut shrinker = Shrinker::new(tester, program, comparison);
            shrinker.isolate().await?;
            if self.options.shows_known || known::kind(&shrinker.comparison, &self.known_kinds).is_none() {
                shrinker.simplify().await?;
            }
            (program, comparison) = (shrinker.program, shrinker.comparison);
            verdict = tester.verdict(&program, &comparison).await?;
        }
        match verdict {
            Verdict::Equal => self.summary.lock().equal += 1,
            Verdict::Unspecified(reason) => self.summary.lock().note(format!("left open: {reason}"), seed),
            Verdict::Different(symptom, _) => match known::kind(&comparison, &self.known_kinds) {
                Some(kind) => {
                    self.summary.lock().note(format!("known: {kind}"), seed);
                    if self.options.shows_known {
                        (self.found)(&format!("-- known, {kind}: {}\n{}", command(seed), comparison.script()));
                    }
                }
                None => self.fail(seed, &symptom.to_string(), &comparison.script()),
            },
        }
        Ok(())
    }

    fn fail(&self, seed: u64, symptom: &str, script: &str) {
        let text = format!("-- {symptom}: {}\n{script}", command(seed));
        (self.found)(&text);
        let mut summary = self.summary.lock();
        summary.note(format!("FAILED: {symptom}"), seed);
        summary.failures.push(text);
    }
}

fn command(seed: u64) -> String {
    format!("./dev diff --programs 1 --seed {seed}")
}

/// Runs the scripts of a text, one a paragraph, and returns those that differ. A script has no facts, so known kinds differ too.
pub async fn replay_programs(text: &str, checks_integrity: bool) -> Result<Vec<String>> {
    let postgres = start_postgres().await?;
    let mut tester = Tester::new(&postgres, 0, checks_integrity).await?;
    let mut differences = Vec::new();
    for paragraph in text.split("\n\n") {
        let program = step::parse(paragraph)?;
        let reference = tester.reference(&program).await?;
        let comparison = tester.compare(&program, reference).await?;
        if let Verdict::Different(symptom, _) = tester.verdict(&program, &comparison).await? {
            let title = paragraph.lines().next().and_then(|line| line.strip_prefix("-- ")).unwrap_or("no title");
            differences.push(format!("-- {symptom} ({title})\n{}", comparison.script()));
        }
    }
    Ok(differences)
}
