//! Differential tests (`tests::diff`): fixed seeds, regression scripts, and a check that the generator's statements
//! have deterministic answers.

use std::ops::Range;

use tests::{
    diff::{
        Report, Settings, Subject, compare_random, compare_scripts,
        nested::{self, Backend},
        program,
    },
    source,
};

async fn compare(seeds: Range<u64>, statements: u64, subject: Subject) -> Report {
    let settings = Settings { seeds, statements, position: None };
    compare_random(&settings, subject, 2, &|_| {}).await.expect("both servers go on")
}

/// Runs the nested statements of `seeds`, and asserts that all are valid and that none differs.
async fn compare_nested(seeds: impl Iterator<Item = u64>, backends: &[Backend]) -> nested::Summary {
    let options = nested::Options { backends: backends.to_vec(), max_shrunk: 1, statements: u64::MAX, position: None };
    let summary = nested::compare_nested(seeds, &options, &|_| {}).await.expect("the tables are filled");
    assert!(summary.failures.is_empty(), "{}\n{summary}", summary.failures.join("\n"));
    assert!(summary.refusals.is_empty(), "every statement is valid: {summary}");
    summary
}

/// With DataFusion's default rules, seed 2 has a limit that passes a window, 10 and 11 have correlated aggregates that
/// lose rows, and 21 has a sort key that is dropped after an outer join.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_columnar_engine_answers_nested_statements_like_the_row_executor() {
    let summary = compare_nested([1, 2, 3, 10, 11, 21].into_iter(), &[Backend::Rows, Backend::Columns]).await;
    assert!(summary.columnar_plans > summary.sampled_plans / 3, "the engine runs many of them as a whole: {summary}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distributed_plans_answer_nested_statements_like_the_row_executor() {
    compare_nested(21..22, &[Backend::Rows, Backend::Distributed]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn the_row_executor_answers_nested_statements_like_postgresql() {
    compare_nested(1..21, &[Backend::Postgres, Backend::Rows]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn every_nested_answer_is_certain() {
    compare_nested(1..61, &[Backend::Postgres, Backend::Control]).await;
}

/// A short run that checks only for wrong rows. `./dev compat diff` uses other seeds, and also fails on unexpected errors.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn random_statements_touch_the_same_rows() {
    for subject in ["auto", "force"].map(Subject::FlareDb) {
        let report = compare(3..5, 1_500, subject).await;
        let wrong = report.wrong_rows();
        assert!(wrong.is_empty(), "{subject:?}: {}\n{}", wrong.join("\n"), report.summary());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn mended_differences_stay_mended() {
    let folder = std::fs::read_dir(source::root().join("tests/differences")).expect("tests/differences is readable");
    let scripts = folder.map(|file| std::fs::read_to_string(file.expect("an entry").path()).expect("a script"));
    let scripts: Vec<String> = scripts.collect();
    assert!(!scripts.is_empty(), "there are scripts");
    for subject in ["auto", "force"].map(Subject::FlareDb) {
        let differ = compare_scripts(&scripts.join("\n\n"), subject).await.expect("the scripts run");
        assert!(differ.is_empty(), "{subject:?}: {}", differ.join("\n"));
    }
}

/// If two PostgreSQL plans give different answers, the statement is not deterministic and must not be generated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn every_answer_is_certain() {
    let report = compare(1..21, 5_000, Subject::Control).await;
    assert!(report.failures().is_empty(), "{}", report.failures().join("\n"));
    assert!(report.refused < report.statements / 5, "most statements mean something: {}", report.summary());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn random_programs_agree() {
    let options = program::Options { workers: 2, checks_integrity: true, shows_known: false, columnar: "auto" };
    let seeds = [1, 2, 3, 4, 6, 7, 11, 12, 13, 14, 17, 18, 19, 21, 23, 24, 26, 30, 31, 34];
    let summary = program::compare_programs(seeds.into_iter(), options, &|_| {}).await.expect("the servers start");
    assert!(summary.failures.is_empty(), "{}\n{summary}", summary.failures.join("\n"));
    assert!(summary.equal > summary.programs * 2 / 3, "most programs are compared to their end: {summary}");
    assert!(
        summary.errors < summary.statements / 4 && summary.waits > 0,
        "most statements succeed, some wait: {summary}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn recorded_programs_agree() {
    let scripts = std::fs::read_to_string(source::root().join("tests/programs.txt")).expect("the file is readable");
    let differ = program::replay_programs(&scripts, true).await.expect("the programs run");
    assert!(differ.is_empty(), "{}", differ.join("\n"));
}

/// These test programs give different results on the two servers on purpose: their data depends on the server's name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn programs_show_differences_in_answers_contents_and_waits() {
    let table = "a> CREATE TABLE t AS SELECT (version() LIKE '%FlareDB%')::int AS n";
    let cases = [
        ("a> TABLE t", "other rows"),
        ("a> SELECT 1", "other contents at the end"),
        ("a> SELECT 1 / n FROM t", "success instead of 22012"),
        ("a> BEGIN\na> DELETE FROM t\nb> DELETE FROM t WHERE n = 1", "a wait instead of success"),
    ];
    let scripts = cases.map(|(steps, _)| format!("{table}\n{steps}")).join("\n\n");
    let differ = program::replay_programs(&scripts, true).await.expect("the programs run");
    let titles = Vec::from_iter(differ.iter().filter_map(|script| script.lines().next()));
    assert_eq!(titles, cases.map(|(_, symptom)| format!("-- {symptom} (no title)")));
}
