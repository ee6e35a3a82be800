//! `./dev search` and the history of counts. The Python module beside this file has the cases.

use tests::{cluster, source};

#[test]
fn the_search_and_the_history_report_what_they_find() {
    let mut command = tests::python();
    command.args(["-B", "-m", "unittest", "tests.tests.it.search.cases"]).current_dir(source::root());
    cluster::output(&mut command).unwrap_or_else(|error| panic!("{error}"));
}
