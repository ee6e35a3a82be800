//! Runs the scripts of `tests/slt`, `tests/psql`, `tests/schedules` and `tests/races`: one test per file.
//!
//! They run on FlareDB, or with `FLAREDB_SCRIPT_ENGINE=postgresql` on PostgreSQL (`./dev compat scripts`).
//! A test is named `ENGINE::SUITE::FILE`, such as `flaredb::slt::pg_keys`, and starts with an empty server of its own.
//! PostgreSQL is the reference: with `UPDATE_GOLDENFILES=1` its tests write their answers into the files.
//! A script that is listed in `tests/known_failures.txt` must fail on FlareDB, so that the list cannot go stale.
//! A script that runs a program of `$FLAREDB_POSTGRES_BIN`, such as pg_dump, is ignored unless that variable is set.

mod engine;
mod psql;
mod races;
mod schedules;
mod slt;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use libtest_mimic::{Arguments, Failed, Trial};
use tests::{known_failures, postgres::REFERENCE_BIN, source};

use crate::engine::{Engine, Instance};

/// The server measures its memory through this allocator.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The maximum number of differences printed per file.
const DIFFERENCES_SHOWN_MAX: usize = 40;

#[derive(Clone, Copy)]
enum Suite {
    Slt,
    Psql,
    Schedules,
    Races,
}

/// Each suite with its folder under `tests` and the extension of its scripts.
const SUITES: [(Suite, &str, &str); 4] = [
    (Suite::Slt, "slt", "slt"),
    (Suite::Psql, "psql", "sql"),
    (Suite::Schedules, "schedules", "txt"),
    (Suite::Races, "races", "txt"),
];

fn main() {
    let arguments = Arguments::from_args();
    let mut listed: Vec<String> = known_failures::all().into_iter().flat_map(|failure| failure.scripts).collect();
    let engine = match std::env::var("FLAREDB_SCRIPT_ENGINE").as_deref() {
        Ok("postgresql") => Engine::PostgreSql,
        Ok("flaredb") | Err(_) => Engine::FlareDb,
        Ok(other) => panic!("FLAREDB_SCRIPT_ENGINE is flaredb or postgresql, not {other}"),
    };
    let mut trials = Vec::new();
    for (suite, folder, extension) in SUITES {
        for file in script_files(folder, extension) {
            let script = format!("{folder}::{}", file.file_stem().unwrap_or_default().display());
            let is_listed = listed.contains(&script);
            listed.retain(|name| *name != script);
            let name = format!("{}::{script}", engine.name());
            let is_ignored = std::env::var_os(REFERENCE_BIN).is_none()
                && std::fs::read_to_string(&file).is_ok_and(|text| text.contains(REFERENCE_BIN));
            let trial = Trial::test(name.clone(), move || match arguments.exact {
                true => check_differences(&run(engine, suite, &file), is_listed && engine == Engine::FlareDb),
                false => run_in_own_process(&name),
            });
            trials.push(trial.with_ignored_flag(is_ignored));
        }
    }
    assert!(listed.is_empty(), "tests/known_failures.txt names scripts that do not exist: {listed:?}");
    libtest_mimic::run(&arguments, trials).exit();
}

fn script_files(folder: &str, extension: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(source::root().join("tests").join(folder)).expect("the suite's folder is readable");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.retain(|path| path.extension().is_some_and(|found| found == extension));
    files.sort();
    assert!(!files.is_empty(), "there are scripts in tests/{folder}");
    files
}

/// Runs one script on a fresh server, and returns the answers that differ from those in the file.
fn run(engine: Engine, suite: Suite, file: &Path) -> Vec<String> {
    // With three nodes, regions are reached over gRPC, and concurrent sessions connect to different nodes.
    let instance = Instance::start(engine, if matches!(suite, Suite::Psql) { 1 } else { 3 });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime for clients");
    match suite {
        Suite::Slt => runtime.block_on(slt::run(&instance, file)),
        Suite::Psql => psql::run(&instance, file),
        Suite::Schedules => runtime.block_on(schedules::run(&instance, file)),
        Suite::Races => runtime.block_on(races::run(&instance, file)),
    }
}

fn check_differences(differences: &[String], is_known_failure: bool) -> Result<(), Failed> {
    let text = differences[..differences.len().min(DIFFERENCES_SHOWN_MAX)].join("\n\n");
    match (differences.len(), is_known_failure) {
        (0, false) => Ok(()),
        (0, true) => Err("the script passes: take it out of tests/known_failures.txt".into()),
        (count, false) => Err(format!("{count} answers differ:\n\n{text}").into()),
        (_, true) => {
            println!("known failure:\n\n{text}");
            Ok(())
        }
    }
}

/// Runs a test in a child process. Each test cluster needs its own process, because the memory limit and the spill
/// folder are process-wide. Under nextest this is unnecessary, as it already runs each test in its own process.
fn run_in_own_process(name: &str) -> Result<(), Failed> {
    let output = Command::new(std::env::current_exe()?).args(["--exact", "--quiet", name]).output()?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into()),
    }
}
