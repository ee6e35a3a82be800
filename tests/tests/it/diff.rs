//! Differential tests (`tests::diff`): fixed seeds, regression scripts, and a check that the generator's statements
//! have deterministic answers.

use std::ops::Range;

use tests::{
    diff::{Report, Settings, Subject, compare_random, compare_scripts, program},
    source,
};

async fn compare(seeds: Range<u64>, statements: u64, subject: Subject) -> Report {
    let settings = Settings { seeds, statements, position: None };
    compare_random(&settings, subject, 2, &|_| {}).await.expect("both servers go on")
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
