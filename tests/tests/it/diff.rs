//! Random statements with fixed seeds, the scripts of differences that were mended, and whether the generator is certain (`tests::diff`).

use std::ops::Range;

use tests::{
    diff::{Report, Settings, Subject, compare_random, compare_scripts},
    source,
};

async fn compare(seeds: Range<u64>, statements: u64, subject: Subject) -> Report {
    let settings = Settings { seeds, statements, position: None };
    compare_random(&settings, subject, 2, &|_| {}).await.expect("both servers go on")
}

/// A short run; `./dev diff` takes other seeds, and counts it as a failure, too, when a statement ends in an error that it should not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_statements_touch_the_same_rows() {
    for subject in [Subject::FlareDb, Subject::Columns] {
        let report = compare(3..5, 1_500, subject).await;
        let wrong = report.wrong_rows();
        assert!(wrong.is_empty(), "{subject:?}: {}\n{}", wrong.join("\n"), report.summary());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mended_differences_stay_mended() {
    let folder = std::fs::read_dir(source::root().join("tests/differences")).expect("tests/differences is readable");
    let scripts = folder.map(|file| std::fs::read_to_string(file.expect("an entry").path()).expect("a script"));
    let scripts: Vec<String> = scripts.collect();
    assert!(!scripts.is_empty(), "there are scripts");
    for subject in [Subject::FlareDb, Subject::Columns] {
        let differ = compare_scripts(&scripts.join("\n\n"), subject).await.expect("the scripts run");
        assert!(differ.is_empty(), "{subject:?}: {}", differ.join("\n"));
    }
}

/// What differs between two plans of PostgreSQL is a statement whose answer is not certain: the generator must not write such.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_answer_is_certain() {
    let report = compare(1..21, 5_000, Subject::Control).await;
    assert!(report.failures().is_empty(), "{}", report.failures().join("\n"));
    assert!(report.refused < report.statements / 5, "most statements mean something: {}", report.summary());
}
