//! Tests of the analysis of statements against the built-in catalog alone.

use std::{collections::BTreeMap, sync::Arc};

use analyzer::{
    Analyzer, analyze,
    deparse::{Deparser, Rows},
};
use pg::{Result, SessionSnapshot, catalog::MemoryCatalog, tree::Target};

/// Cases, separated by empty lines. Each is a statement and what PostgreSQL 18 makes of it: either the result columns
/// and the text of `pg_get_viewdef` on one line, or the SQLSTATE, the position from 1 and the message of the error.
const CASES: &str = include_str!("statements.txt");

fn cases() -> impl Iterator<Item = (&'static str, &'static str)> {
    CASES.split("\n\n").map(|case| case.trim_end().split_once('\n').unwrap())
}

/// Returns the result columns of a query and its text for display.
fn describe(sql: &str) -> Result<String> {
    let catalog = MemoryCatalog::builtin();
    let session = SessionSnapshot::default();
    let mut analyzer = Analyzer::new(&catalog, &session);
    let query = analyzer.statement(pg::parse(sql)?[0].node())?;
    let column =
        |target: &Target| format!("{} {}", target.name, analyzer.typmod_text(target.expr.ty, target.expr.typmod));
    let columns = Vec::from_iter(query.outputs().map(column)).join(", ");
    let text = Deparser::display(&catalog, &session, false).statement(&query, Rows::None)?;
    Ok(format!("{columns}\n{}", Vec::from_iter(text.split_whitespace()).join(" ")))
}

#[test]
fn statements_are_analysed_as_in_postgresql() {
    let mut differences = Vec::new();
    for (sql, expected) in cases() {
        let actual = describe(sql).unwrap_or_else(|error| {
            let place = error.position().map(|at| format!(" at {}", at + 1)).unwrap_or_default();
            format!("{}{place}: {}", error.state().as_str(), error.message())
        });
        if actual != expected {
            differences.push(format!("{sql}\nexpected: {expected}\nactual: {actual}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
}

#[test]
fn stored_texts_analyse_to_the_same_trees() {
    let extensions = Arc::new(BTreeMap::from([("debug.check_deparser".to_owned(), "on".to_owned())]));
    let catalog = MemoryCatalog::builtin();
    let session = SessionSnapshot { extensions, ..SessionSnapshot::default() };
    for (sql, _) in cases().filter(|(_, expected)| expected.lines().count() == 2) {
        let analysis = analyze(&pg::parse(sql).unwrap()[0], &catalog, &[], false, &session);
        assert_eq!(analysis.unwrap_or_else(|error| panic!("{sql}: {error:?}")).statements.len(), 1, "{sql}");
    }
}

#[test]
fn no_interrupt_fails_a_literal_of_a_stored_text() {
    let catalog = MemoryCatalog::builtin();
    let session = SessionSnapshot::without_path();
    let parsed = pg::parse(&format!("SELECT '{{{}1}}'::int[]", "1,".repeat(200_000))).unwrap();
    let analyze_cancelled = |is_bound| {
        let mut analyzer = Analyzer::new(&catalog, &session).with_bound_text(is_bound);
        let cancel = |_| Err(pg::Error::new(pg::SqlState::QUERY_CANCELED, "cancelled"));
        pg::interrupt::checked(cancel, || analyzer.statement(parsed[0].node()))
    };

    assert!(analyze_cancelled(true).is_ok());
    assert_eq!(analyze_cancelled(false).unwrap_err().state(), pg::SqlState::QUERY_CANCELED);
}
