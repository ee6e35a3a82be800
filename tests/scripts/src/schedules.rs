//! Runs the concurrent-session schedules of tests/schedules against FlareDB and against PostgreSQL, the reference.
//!
//! ```text
//!   a> UPDATE t SET v = 1 WHERE k = 1      session a runs this statement
//!     1                                    which changes one row
//!   b> UPDATE t SET v = 2 WHERE k = 1
//!     waits                                b blocks on a's row lock
//!   a> COMMIT
//!     0
//!     b: 1                                 b's statement finishes
//!   circle a b: b> UPDATE …                this step deadlocks a and b: one of them gets 40P01, and all are
//!                                          rolled back
//! ```
//!
//! An answer is rows (`1 | x`) and a count, or a SQLSTATE. Where FlareDB differs on purpose, the step has a `flaredb:
//! …` line and a `postgresql: …` line, and prose above it explains why.
//! `UPDATE_GOLDENFILES=1` writes PostgreSQL's answers into the files.
//!
//! Lock waits are detected by querying the server, not by timing: see [`waiting_pids`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    path::Path,
    sync::Arc,
    time::Duration,
};

use tests::{
    lock_waits::{Dialect, waiting_pids},
    wait,
};
use tokio::task::JoinHandle;
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::engine::{Database, Engine};

/// A statement that has neither finished nor begun to wait for a lock after this time counts as hung.
const PATIENCE: Duration = Duration::from_secs(30);
/// The number of consecutive polls in which all unfinished sessions must be waiting. One poll is not enough, because a
/// released lock takes a moment to reach the next session.
const SURE: usize = 4;

/// Runs the steps of `file`, and returns the answers that differ.
pub async fn run(database: &Database<'_>, file: &Path) -> Vec<String> {
    let engine = database.engine().name();
    let update = database.engine().updates_files();
    let text = std::fs::read_to_string(file).expect("the file is readable");
    let mut runner = ScheduleRunner { monitor: database.connect(0).await, database, sessions: BTreeMap::new() };

    let mut written = String::new();
    let mut differences = Vec::new();
    for block in parse_blocks(&text) {
        let Some(step) = &block.step else {
            written.push_str(&block.text);
            continue;
        };

        let answer = runner.run_step(step).await;
        let line = written.lines().count() + 1;
        if block.has_per_engine_answers() {
            written.push_str(&block.text)
        } else {
            writeln!(written, "{step}\n{answer}").expect("a String takes everything")
        }

        let expected = block.expected_answer(engine);
        if !update && answer.trim_end() != expected.trim_end() {
            differences.push(format!("line {line}: {step}\nexpected:\n{expected}\nanswered:\n{answer}"));
        }
    }

    if update {
        std::fs::write(file, written).expect("the file can be written");
    }
    if !runner.running_pids().is_empty() {
        differences.push("a session still waits at the end of the file".to_owned());
    }
    differences
}

/// The prefixes that mark an expected answer in a schedule file as applying to only FlareDB or only PostgreSQL.
const ENGINES: [&str; 2] = ["flaredb: ", "postgresql: "];

/// One block of a schedule file: either prose, or a step with its expected answers.
struct Block {
    text: String,
    step: Option<String>,
}

impl Block {
    fn answers(&self) -> impl Iterator<Item = &str> {
        self.text.lines().skip(1)
    }
    fn has_per_engine_answers(&self) -> bool {
        self.answers().any(|line| ENGINES.iter().any(|engine| line.trim_start().starts_with(engine)))
    }
    /// Returns the answer that the file expects from `engine`.
    fn expected_answer(&self, engine: &str) -> String {
        let mut expected = String::new();
        for line in self.answers() {
            let engine_line = ENGINES.iter().find_map(|name| {
                let rest = line.trim_start().strip_prefix(name)?;
                Some((name.trim_end_matches(": "), rest))
            });
            match engine_line {
                Some((name, rest)) if name == engine => writeln!(expected, "  {rest}"),
                Some(_) => Ok(()),
                None => writeln!(expected, "{line}"),
            }
            .expect("a String takes everything");
        }
        expected
    }
}

fn parse_blocks(text: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    for line in text.lines() {
        let is_step = line.starts_with("circle ") || line.split_once("> ").is_some_and(|(name, _)| is_name(name));
        match blocks.last_mut() {
            Some(block) if line.starts_with("  ") && block.step.is_some() => {
                block.text.push_str(line);
                block.text.push('\n');
            }
            _ => blocks.push(Block { text: format!("{line}\n"), step: is_step.then(|| line.to_owned()) }),
        }
    }
    blocks
}

fn is_name(name: &str) -> bool {
    name.len() == 1 && name.bytes().all(|byte| byte.is_ascii_lowercase())
}

struct ScheduleRunner<'a> {
    monitor: Client,
    database: &'a Database<'a>,
    sessions: BTreeMap<String, Session>,
}

struct Session {
    client: Arc<Client>,
    pid: i32,
    running_statement: Option<JoinHandle<String>>,
}

impl ScheduleRunner<'_> {
    /// Runs a step and returns its answer, with each line indented by two spaces.
    async fn run_step(&mut self, step: &str) -> String {
        if let Some((names, last)) = step.strip_prefix("circle ").and_then(|circle| circle.split_once(": ")) {
            self.start_step(last).await;
            return self.await_deadlock(names).await;
        }
        let name = self.start_step(step).await;
        self.wait_until_done_or_blocked().await;
        self.collect_answers(name).await
    }

    /// Starts a step's statement in its session, and returns the session's name.
    async fn start_step<'s>(&mut self, step: &'s str) -> &'s str {
        let (name, sql) = step.split_once("> ").expect("a step is NAME> SQL");
        if !self.sessions.contains_key(name) {
            let client = Arc::new(self.database.connect(self.sessions.len()).await);
            let pid = client.query_one("SELECT pg_backend_pid()", &[]).await.expect("a process id").get(0);
            self.sessions.insert(name.to_owned(), Session { client, pid, running_statement: None });
        }
        let session = self.sessions.get_mut(name).expect("it was made");
        assert!(session.running_statement.is_none(), "session {name} still waits and can't do: {step}");
        let client = Arc::clone(&session.client);
        let sql = sql.to_owned();
        let task = async move { run_statement(&client, &sql).await };
        session.running_statement = Some(tokio::runtime::Handle::current().spawn(task));
        name
    }

    /// Returns the process ids of the sessions whose statements are still running.
    fn running_pids(&self) -> BTreeSet<i32> {
        let open = |session: &&Session| session.running_statement.as_ref().is_some_and(|task| !task.is_finished());
        self.sessions.values().filter(open).map(|session| session.pid).collect()
    }

    /// Waits until every session has finished its statement or is waiting for a lock.
    async fn wait_until_done_or_blocked(&mut self) {
        let mut sure = 0;
        let mut pace = wait::Pacer::start();
        let settled = async {
            while sure < SURE {
                let waiting = self.blocked_pids().await;
                let unfinished = self.running_pids();
                if unfinished.is_empty() {
                    return;
                }
                sure = if unfinished.is_subset(&waiting) { sure + 1 } else { 0 };
                pace.next().await;
            }
        };
        let waited = tokio::time::timeout(PATIENCE, settled).await;
        assert!(waited.is_ok(), "everybody is done or waits, but {:?}", self.running_pids());
    }

    /// Returns the process ids of the sessions that are waiting for a lock.
    async fn blocked_pids(&self) -> BTreeSet<i32> {
        let dialect = match self.database.engine() {
            Engine::FlareDb => Dialect::FlareDb,
            Engine::PostgreSql => Dialect::Postgres,
        };
        waiting_pids(&self.monitor, dialect).await.expect("the locks are listed")
    }

    /// Returns the answers of all finished statements, starting with session `first`. If that session is still blocked,
    /// its answer is shown as "waits".
    async fn collect_answers(&mut self, first: &str) -> String {
        let mut out = String::new();
        let mut names: Vec<String> = self.sessions.keys().cloned().collect();
        names.sort_by_key(|name| name != first);
        for name in names {
            let session = self.sessions.get_mut(&name).expect("it is known");
            let label = if name == first { String::new() } else { format!("{name}: ") };
            match session.running_statement.take_if(|task| task.is_finished()) {
                Some(task) => {
                    for line in task.await.expect("it does not panic").lines() {
                        writeln!(out, "  {label}{line}").expect("a String takes everything");
                    }
                }
                None if name == first && session.running_statement.is_some() => out.push_str("  waits\n"),
                None => {}
            }
        }

        out.truncate(out.trim_end().len());
        out
    }

    /// Waits for a deadlock among the sessions `names` to be broken, and rolls each back when it finishes. Reports only
    /// how many got 40P01 and how many continued, because the choice of victim differs between engines.
    async fn await_deadlock(&mut self, names: &str) -> String {
        let mut reported = 0;
        let mut others = 0;
        let mut waiting: Vec<&str> = names.split(' ').collect();
        while !waiting.is_empty() {
            let pids: BTreeSet<i32> = waiting.iter().map(|name| self.sessions[*name].pid).collect();
            wait::until("the circle is broken", PATIENCE, || async {
                anyhow::ensure!(!pids.is_subset(&self.running_pids()), "all of {waiting:?} wait");
                Ok(())
            })
            .await;

            for name in std::mem::take(&mut waiting) {
                let session = self.sessions.get_mut(name).expect("it is known");
                let Some(task) = session.running_statement.take_if(|task| task.is_finished()) else {
                    waiting.push(name);
                    continue;
                };
                if task.await.expect("it does not panic") == "40P01" {
                    reported += 1
                } else {
                    others += 1
                }
                session.client.simple_query("ROLLBACK").await.expect("it can be rolled back");
            }
        }

        format!("  40P01 for {reported}, {others} went on")
    }
}

async fn run_statement(client: &Client, sql: &str) -> String {
    let messages = match client.simple_query(sql).await {
        Ok(messages) => messages,
        Err(error) => {
            // PostgreSQL sends an error before it releases the transaction's locks, so wait until the session is idle.
            // That fails if the error has ended the session, which then has nothing left to wait for.
            let _ = client.check_connection().await;
            return error.code().map_or_else(|| error.to_string(), |code| code.code().to_owned());
        }
    };

    let mut out = String::new();
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) => {
                let values: Vec<&str> = (0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect();
                writeln!(out, "{}", values.join(" | ")).expect("a String takes everything");
            }
            SimpleQueryMessage::CommandComplete(count) => {
                writeln!(out, "{count}").expect("a String takes everything");
            }
            _ => {}
        }
    }

    out.truncate(out.trim_end().len());
    out
}
