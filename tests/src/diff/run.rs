//! Runs the differential test in rounds. Each round generates a schema from one seed, and compares random statements on
//! it. Several workers run rounds in parallel, each with its own databases.

use std::{
    collections::HashMap,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::Result;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::{
    answer::{Answer, Class},
    pair::ServerPair,
    report::{Origin, Report, show},
    schema::Schema,
    statement::{Case, cases},
};

/// The number of statements (or groups of related statements) to run on each random schema. Creating the tables costs
/// about as much as ten statements, so a schema is worth reusing.
const POSITIONS: u64 = 100;
/// The maximum number of distinct mismatches of one kind that are shrunk and reported. Further ones are only counted.
const MAX_KINDS: usize = 60;

/// Selects the seeds and statements of a differential test run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seeds to run. Each generates one schema and the statements on it (a round).
    pub seeds: Range<u64>,
    /// The run ends after this many statements have been compared.
    pub statements: u64,
    /// If set, only the statement with this number is run for each seed, to replay a reported difference.
    pub position: Option<u64>,
}

/// The state shared by the worker tasks of a differential test run.
pub struct Work<'a> {
    settings: &'a Settings,
    next_seed: AtomicU64,
    report: Mutex<Report>,
    on_finding: &'a (dyn Fn(&str) + Sync),
}

impl<'a> Work<'a> {
    /// Creates the shared state. `found` is called with each new difference as soon as it is found.
    pub fn new(settings: &'a Settings, found: &'a (dyn Fn(&str) + Sync)) -> Work<'a> {
        Work { settings, next_seed: AtomicU64::new(settings.seeds.start), report: Mutex::default(), on_finding: found }
    }

    /// Returns the differences found.
    pub fn report(self) -> Report {
        self.report.into_inner()
    }

    /// Runs test rounds (a random schema and statements on it) until the seeds run out or enough statements have been
    /// compared.
    pub async fn take_part(&self, pair: &mut ServerPair) -> Result<()> {
        loop {
            let seed = self.next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= self.settings.seeds.end || self.is_done() {
                return Ok(());
            }
            self.run_seed(pair, seed).await?;
        }
    }

    fn is_done(&self) -> bool {
        self.report.lock().statements >= self.settings.statements
    }

    async fn run_seed(&self, pair: &mut ServerPair, seed: u64) -> Result<()> {
        let schema = Schema::random(&mut ChaCha8Rng::seed_from_u64(seed));
        if let Err(error) = pair.create(&schema).await {
            // PostgreSQL accepts every generated schema, so this error must come from FlareDB.
            let class = Class::Broken(error.chain().map(ToString::to_string).last().unwrap_or_default());
            let text = format!("-- a schema {class}\n{}-- ./dev compat diff --seed {seed}\n", schema.script());
            let mut report = self.report.lock();
            if !report.knows(&class, "") {
                (self.on_finding)(&text);
                report.add(class, String::new(), text);
            }
            return Ok(());
        }

        let is_selected = |position: &u64| self.settings.position.is_none_or(|only| only == *position);
        for position in (0..POSITIONS).filter(is_selected) {
            for case in cases(&schema, seed, position) {
                self.test_case(pair, &schema, case, Origin { seed, position }).await?;
            }
            if self.is_done() {
                break;
            }
        }
        Ok(())
    }

    async fn test_case(&self, pair: &mut ServerPair, schema: &Schema, case: Case, origin: Origin) -> Result<()> {
        let judgement = pair.judge(&case, schema).await;
        let is_open = judgement.class.is_some()
            && !pair.is_control
            && pair.depends_on_plan(&case, schema, &judgement.flaredb).await?;
        {
            let refused = judgement.postgres.iter().filter(|answer| matches!(answer, Answer::Refused(..))).count();
            let mut report = self.report.lock();
            report.statements += case.runs.len() as u64;
            report.refused += refused as u64;
            if is_open {
                report.open.push(origin);
            }

            let Some(class) = judgement.class.as_ref().filter(|_| !is_open) else { return Ok(()) };
            let is_reported = class.has_message() && report.kinds(class) > 0;
            // Only count this mismatch, without shrinking or printing it, if its error message was already reported or
            // there are already `MAX_KINDS` reports of its kind.
            if is_reported || report.kinds(class) >= MAX_KINDS {
                report.add(class.clone(), String::new(), case.tree.sql(0));
                return Ok(());
            }
        }

        let class = judgement.class.expect("it differs");
        let case = pair.shrink(case, schema, &class).await;
        let outline = if class.has_message() { String::new() } else { statement_shape(&case, schema) };
        if self.report.lock().knows(&class, &outline) {
            return Ok(());
        }

        let smallest = pair.shrink_tables(&case, schema, &class).await?;
        let judgement = pair.judge(&case, &smallest).await;
        let text = show(&class, &smallest, &judgement, origin);
        (self.on_finding)(&text);
        self.report.lock().add(class, outline, text);
        pair.create(schema).await
    }
}

/// Returns the general shape of a statement: its WHERE condition, with columns replaced by their types. Reports group
/// mismatches by this shape, because statements of one shape usually fail for the same reason.
fn statement_shape(case: &Case, schema: &Schema) -> String {
    let columns = schema.tables.iter().flat_map(|table| &table.columns);
    let kinds: HashMap<&str, &str> = columns.map(|column| (column.name, column.kind.name())).collect();
    let sql = case.tree.outline();
    let sql = sql.split_once(" WHERE ").map_or(sql.as_str(), |(_, condition)| condition);
    let mut outline = String::new();
    for word in sql.split_inclusive(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.') {
        let end = word.trim_end_matches(|letter: char| !letter.is_ascii_alphanumeric()).len();
        let (name, behind) = word.split_at(end);
        let column = name.rsplit('.').next().unwrap_or_default();
        outline.push_str(kinds.get(column).copied().unwrap_or(name));
        outline.push_str(behind);
    }
    format!("{outline} {:?} {}", case.protocol, case.runs.len())
}
