//! Reads `tests/known_failures.txt`: the kinds of statement that FlareDB is known to answer differently from
//! PostgreSQL.

use crate::source;

/// One entry of `tests/known_failures.txt`: a known difference between FlareDB and PostgreSQL.
#[derive(Clone, Debug)]
pub struct KnownFailure {
    /// The failure's name, under which the differential tests count its occurrences.
    pub kind: String,
    /// The test scripts that show this failure, each named by its path under `tests`, such as `psql::ddl::alter`.
    pub scripts: Vec<String>,
}

/// Reads all entries of `tests/known_failures.txt`, in order. Panics on a line that is not `KIND | SCRIPTS |
/// DESCRIPTION`.
pub fn all() -> Vec<KnownFailure> {
    let text = std::fs::read_to_string(source::root().join("tests/known_failures.txt")).expect("the list is readable");
    let parse = |line: &str| {
        let [kind, scripts, _] = line.splitn(3, '|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("tests/known_failures.txt: not KIND | SCRIPTS | DESCRIPTION: {line}");
        };
        KnownFailure { kind: kind.to_owned(), scripts: scripts.split_whitespace().map(str::to_owned).collect() }
    };
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect()
}
