//! Runs the scripts of `tests/psql` through psql, and compares the exact output with each script's `.out` file.

use std::{fs, path::Path, process::Command};

use similar::TextDiff;

use crate::engine::Database;

/// Runs `script`, and returns the hunks in which psql's output differs: `-` is expected, `+` was printed.
pub fn run(database: &Database<'_>, script: &Path) -> Vec<String> {
    let printed = run_psql(script, &database.connection(0));
    let golden = script.with_extension("out");
    if database.engine().updates_files() {
        fs::write(&golden, &printed).expect("the file can be written");
    }
    let expected = fs::read_to_string(&golden).expect("the script has its .out file");
    let diff = TextDiff::from_lines(&expected, &printed);
    diff.unified_diff().iter_hunks().map(|hunk| hunk.to_string()).collect()
}

/// Runs psql on `script` and returns its output, including the echoed statements and errors.
fn run_psql(script: &Path, connection: &str) -> String {
    let file = tempfile::NamedTempFile::new().expect("temporary file");
    let errors = fs::OpenOptions::new().append(true).open(file.path()).expect("the file is there");
    let done = Command::new("psql")
        .args(["-X", "-a", "-q", "-d", connection, "-f"])
        .arg(script.file_name().expect("the script has a name"))
        .current_dir(script.parent().expect("the script is in a folder"))
        .stdout(errors.try_clone().expect("the file can be opened twice"))
        .stderr(errors)
        .status();
    assert!(done.is_ok_and(|status| status.success()), "psql runs (apt-get install postgresql-client)");
    fs::read_to_string(file.path()).expect("psql prints UTF-8")
}
