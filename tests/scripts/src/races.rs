//! Runs the matrices of tests/races: two writers whose rows would together violate a constraint, at every pair of
//! isolation levels, with either one first, and with the first one committed or still open when the second writes.
//!
//! ```text
//!   setup: SQL           runs once, in the first paragraph
//!   schema NAME: SQL     creates the tables
//!   reset: SQL           restores their rows before each race
//!   state: SQL           returns one value, which shows their rows after the race
//!   a NAME: SQL          the statement of one writer
//!   b NAME: SQL          the statement of the other
//!   stride: N            only every Nth race runs, unless FLAREDB_ALL_RACES is set
//! ```
//!
//! Each paragraph races every `a` with every `b` in every `schema`. It keeps the lines of a kind from the paragraph
//! before, unless it has its own. The second writer always takes its snapshot before the first one writes.
//!
//! The file `NAME.out` has PostgreSQL's outcomes, which `UPDATE_GOLDENFILES=1` writes. An outcome is the results of the
//! first and the second writer, and the state. A line has one for each level of the second writer, or three, separated
//! by `|`, if the level of the first one matters. Where FlareDB differs on purpose, a line in the matrix itself that
//! begins with `flaredb` has its outcomes.

use std::{collections::BTreeMap, path::Path, pin::pin, time::Duration};

use futures::future::{Either, select};
use tests::{
    lock_waits::{Dialect, waiting_pids},
    wait,
};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::engine::{Database, Engine};

const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
/// A race that takes longer counts as hung.
const PATIENCE: Duration = Duration::from_secs(60);

/// The lines of a paragraph by their kind, each as its name and its text.
type Paragraph<'a> = BTreeMap<&'a str, Vec<(&'a str, &'a str)>>;

/// Two statements in the order in which they run.
struct Race<'a> {
    label: String,
    statements: [&'a str; 2],
    /// Whether the first writer is still open when the second one writes.
    overlaps: bool,
}

struct Sessions {
    monitor: Client,
    writers: [Client; 2],
    second_pid: i32,
    dialect: Dialect,
}

/// Runs the races of `file`, and returns the outcomes that differ.
pub async fn run(database: &Database<'_>, file: &Path) -> Vec<String> {
    let engine = database.engine();
    let golden = file.with_extension("out");
    let text = std::fs::read_to_string(file).expect("the file is readable");
    let recorded = std::fs::read_to_string(&golden).unwrap_or_default();
    let flaredb_lines =
        text.lines().filter_map(|line| line.strip_prefix("flaredb ")).filter(|_| engine == Engine::FlareDb);
    let expected = BTreeMap::from_iter(recorded.lines().chain(flaredb_lines).filter_map(|line| line.split_once(": ")));
    let runs_all = engine.updates_files() || std::env::var_os("FLAREDB_ALL_RACES").is_some();

    let sessions = Sessions::connect(database).await;
    let paragraphs = parse_paragraphs(&text);
    for (_, sql) in &paragraphs[0]["setup"] {
        sessions.monitor.batch_execute(sql).await.expect(sql);
    }

    let mut written = String::new();
    let mut differences = Vec::new();
    let mut count = 0;
    for paragraph in paragraphs {
        let stride: usize = if runs_all { 1 } else { paragraph["stride"][0].1.parse().expect("a number") };
        for (schema, create) in &paragraph["schema"] {
            sessions.monitor.batch_execute(create).await.expect(create);
            for race in races(schema, &paragraph) {
                let mut outcomes = Vec::new();
                for (second, first) in (0..3).flat_map(|second| (0..3).map(move |first| (second, first))) {
                    count += 1;
                    if count % stride != 0 {
                        continue;
                    }

                    let levels = [LEVELS[first], LEVELS[second]];
                    let outcome = tokio::time::timeout(PATIENCE, sessions.run_race(&race, levels, &paragraph)).await;
                    let outcome = outcome.unwrap_or_else(|_| panic!("{} hangs at {levels:?}", race.label));

                    let expected_outcome =
                        expected.get(&*race.label).and_then(|line| parse_outcome(line, first, second));
                    if !engine.updates_files() && expected_outcome != Some(&*outcome) {
                        differences.push(format!(
                            "{} at {levels:?}: expected {expected_outcome:?}, found {outcome}",
                            race.label
                        ));
                    }
                    outcomes.push(outcome);
                }
                written += &format!("{}: {}\n", race.label, format_outcomes(&outcomes));
            }
        }
    }

    if engine.updates_files() {
        std::fs::write(golden, written).expect("the file can be written");
    }
    differences
}

/// Returns the paragraphs that have lines of their own, each with the lines that it keeps from earlier ones.
fn parse_paragraphs(text: &str) -> Vec<Paragraph<'_>> {
    let mut all: Vec<Paragraph<'_>> = Vec::new();
    for part in text.split("\n\n") {
        let mut paragraph = Paragraph::new();
        for line in part.lines().filter(|line| !line.starts_with('#') && !line.starts_with("flaredb ")) {
            let (head, text) = line.split_once(": ").expect("a line is KIND NAME: TEXT");
            let (kind, name) = head.split_once(' ').unwrap_or((head, ""));
            paragraph.entry(kind).or_default().push((name, text));
        }
        if !paragraph.is_empty() {
            all.push(all.last().cloned().unwrap_or_default().into_iter().chain(paragraph).collect());
        }
    }
    all
}

fn races<'a>(schema: &str, paragraph: &Paragraph<'a>) -> Vec<Race<'a>> {
    let mut races = Vec::new();
    for (a, b) in paragraph["a"].iter().flat_map(|a| paragraph["b"].iter().map(move |b| (a, b))) {
        for (first, second, overlaps) in [(a, b, false), (a, b, true), (b, a, false), (b, a, true)] {
            let label = format!("{schema}, {} {} {}", second.0, if overlaps { "during" } else { "after" }, first.0);
            races.push(Race { label, statements: [first.1, second.1], overlaps });
        }
    }
    races
}

/// Formats the nine outcomes of a race, which are ordered by the second writer's level and then by the first's.
fn format_outcomes(outcomes: &[String]) -> String {
    let group = |members: &[String]| {
        if members.iter().all(|each| *each == members[0]) { members[0].clone() } else { members.join("|") }
    };
    Vec::from_iter(outcomes.chunks(LEVELS.len()).map(group)).join("  ")
}

/// Returns the outcome in `line` for the positions of the first and the second writer's levels in `LEVELS`.
fn parse_outcome(line: &str, first: usize, second: usize) -> Option<&str> {
    line.split("  ").nth(second)?.split('|').cycle().nth(first)
}

impl Sessions {
    async fn connect(database: &Database<'_>) -> Self {
        let monitor = database.connect(0).await;
        let writers = [database.connect(1).await, database.connect(2).await];
        monitor.batch_execute("CREATE TABLE unrelated (id int PRIMARY KEY)").await.expect("a table");
        let second_pid = writers[1].query_one("SELECT pg_backend_pid()", &[]).await.expect("a process id").get(0);
        let dialect = if database.engine() == Engine::FlareDb { Dialect::FlareDb } else { Dialect::Postgres };
        Sessions { monitor, writers, second_pid, dialect }
    }

    /// Runs one race, with the first and the second writer at these `levels`, and returns its outcome.
    async fn run_race(&self, race: &Race<'_>, levels: [&str; 2], paragraph: &Paragraph<'_>) -> String {
        let [first, second] = &self.writers;
        let reset = paragraph["reset"][0].1;
        self.monitor.batch_execute(reset).await.expect(reset);

        let begin = format!("BEGIN ISOLATION LEVEL {}; SELECT id FROM unrelated WHERE id = 1", levels[1]);
        second.batch_execute(&begin).await.expect("a snapshot");
        let write = format!("BEGIN ISOLATION LEVEL {}; {}", levels[0], race.statements[0]);
        first.batch_execute(&write).await.expect(&race.label);

        let write = format!("{}; COMMIT", race.statements[1]);
        let mut writing = pin!(run_to_commit(second, &write));
        let mut early_result = None;
        if race.overlaps
            && let Either::Left((result, _)) = select(writing.as_mut(), pin!(self.wait_until_second_blocks())).await
        {
            early_result = Some(result);
        }

        let first_result = run_to_commit(first, "COMMIT").await;
        let second_result = match early_result {
            Some(result) => result,
            None => writing.await,
        };

        let state = self.monitor.simple_query(paragraph["state"][0].1).await.expect("the state");
        let state = state
            .iter()
            .find_map(|candidate| if let SimpleQueryMessage::Row(row) = candidate { row.get(0) } else { None });
        format!("{first_result},{second_result},{}", state.unwrap_or_default())
    }

    async fn wait_until_second_blocks(&self) {
        let mut pace = wait::Pacer::start();
        while !waiting_pids(&self.monitor, self.dialect).await.expect("the locks").contains(&self.second_pid) {
            pace.next().await;
        }
    }
}

/// Runs statements that end with COMMIT. Returns `ok`, or the SQLSTATE after a rollback.
async fn run_to_commit(client: &Client, sql: &str) -> String {
    let Err(error) = client.batch_execute(sql).await else { return "ok".to_owned() };
    client.batch_execute("ROLLBACK").await.expect("it can be rolled back");
    error.code().map_or_else(|| error.to_string(), |code| code.code().to_owned())
}
