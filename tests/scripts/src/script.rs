//! Finds the script files, and runs one of them on a server.

use std::path::{Path, PathBuf};

use libtest_mimic::Failed;
use tests::{known_failures, postgres::REFERENCE_BIN, source};

use crate::{
    engine::{Database, Engine, block_on},
    psql, races, schedules, slt, variant,
};

/// The maximum number of differences printed per file.
const DIFFERENCES_SHOWN_MAX: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    Slt,
    Psql,
    Schedules,
    Races,
}

impl Suite {
    /// The suite's folder under `tests`.
    pub fn folder(self) -> &'static str {
        match self {
            Suite::Slt => "slt",
            Suite::Psql => "psql",
            Suite::Schedules => "schedules",
            Suite::Races => "races",
        }
    }

    /// The size of the suite's clusters. With three nodes, regions are reached over the network, and concurrent
    /// sessions connect to different nodes.
    pub fn nodes(self) -> usize {
        if self == Suite::Psql { 1 } else { 3 }
    }

    fn files(self) -> Vec<PathBuf> {
        let extension = match self {
            Suite::Slt => "slt",
            Suite::Psql => "sql",
            Suite::Schedules | Suite::Races => "txt",
        };
        let folder = source::root().join("tests").join(self.folder());

        let mut files = files_under(&folder);
        files.retain(|path| path.extension().is_some_and(|found| found == extension));
        files.sort();
        assert!(!files.is_empty(), "there are scripts in tests/{}", self.folder());
        files
    }
}

#[derive(Clone)]
pub struct Script {
    /// See [`script_name`].
    name: String,
    file: PathBuf,
    pub suite: Suite,
    /// Whether `own_cluster.txt` lists the script.
    pub needs_own_cluster: bool,
    /// Whether the script runs one of PostgreSQL 18's programs.
    pub needs_reference: bool,
    is_known_failure: bool,
}

impl Script {
    /// Returns all scripts, suite by suite. Panics if a list names a script that does not exist.
    pub fn all() -> Vec<Script> {
        let failures = Vec::from_iter(known_failures::all().into_iter().flat_map(|failure| failure.scripts));
        let own_cluster = own_cluster_names();

        let mut scripts = Vec::new();
        for suite in [Suite::Slt, Suite::Psql, Suite::Schedules, Suite::Races] {
            for file in suite.files() {
                let name = script_name(&file);
                scripts.push(Script {
                    needs_own_cluster: own_cluster.contains(&name),
                    needs_reference: std::fs::read_to_string(&file).is_ok_and(|text| text.contains(REFERENCE_BIN)),
                    is_known_failure: failures.contains(&name),
                    name,
                    file,
                    suite,
                });
            }
        }

        let lists = [
            ("known_failures.txt", failures),
            ("scripts/own_cluster.txt", own_cluster),
            ("scripts/src/variant.rs", variant::SAMPLE.map(str::to_owned).to_vec()),
        ];
        for (list, mut names) in lists {
            names.retain(|name| scripts.iter().all(|script| script.name != *name));
            assert!(names.is_empty(), "tests/{list} names scripts that do not exist: {names:?}");
        }
        scripts
    }

    /// Returns the name of the test that runs this script alone.
    pub fn test_name(&self, engine: Engine) -> String {
        format!("{}::{}", engine.name(), self.name)
    }

    /// Runs the script in an empty database. Fails with the answers that differ from those in the file.
    pub fn run(&self, database: &Database<'_>) -> Result<(), Failed> {
        let differences = match self.suite {
            Suite::Slt => block_on(slt::run(database, &self.file)),
            Suite::Psql => psql::run(database, &self.file),
            Suite::Schedules => block_on(schedules::run(database, &self.file)),
            Suite::Races => block_on(races::run(database, &self.file)),
        };
        let text = differences[..differences.len().min(DIFFERENCES_SHOWN_MAX)].join("\n\n");

        if self.is_known_failure && database.engine() == Engine::FlareDb {
            if differences.is_empty() {
                return Err("the script passes: take it out of tests/known_failures.txt".into());
            }
            println!("known failure:\n\n{text}");
        } else if !differences.is_empty() {
            return Err(format!("{} answers differ:\n\n{text}", differences.len()).into());
        }
        Ok(())
    }
}

/// Returns the files of `folder` and of all folders in it.
fn files_under(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).expect("the suite's folder is readable") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            files.extend(files_under(&path));
        } else {
            files.push(path);
        }
    }
    files
}

/// Returns the name by which lists and filters know a script: `psql::ddl::alter` for `tests/psql/ddl/alter.sql`.
fn script_name(file: &Path) -> String {
    let path = file.strip_prefix(source::root().join("tests")).expect("the script lies under tests");
    path.with_extension("").to_string_lossy().replace('/', "::")
}

fn own_cluster_names() -> Vec<String> {
    let path = source::root().join("tests/scripts/own_cluster.txt");
    let text = std::fs::read_to_string(path).expect("the list is readable");
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}
