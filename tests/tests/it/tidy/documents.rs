//! Checks that the required documents exist.

use std::fs;

use tests::source;

use super::none;

/// The minimum length of a crate's `//!` overview, which gives its purpose, a diagram, and what it does not do.
const ESSAY_LINES_MIN: usize = 10;

fn read(path: &str) -> String {
    fs::read_to_string(source::root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

#[test]
fn documents_are_there() {
    for path in [
        "README.md",
        "CONTRIBUTING.md",
        "LICENSE",
        "docs/SUMMARY.md",
        "docs/start/tutorial.md",
        "docs/move-in/migrate.md",
        "docs/reference/compatibility.md",
        "docs/reference/differences.md",
        "docs/reference/flaredb-sql.md",
        "docs/operate/runbook.md",
        "docs/start/glossary.md",
        "docs/reference/maturity.md",
        "docs/internals/decisions.md",
        "docs/internals/statement.md",
        "docs/internals/formats.md",
    ] {
        assert!(!read(path).trim().is_empty(), "{path} is empty");
    }
}

#[test]
fn crates_open_with_an_essay() {
    let mut findings = Vec::new();
    let is_ours = |path: &str| path.ends_with("src/lib.rs") && !path.starts_with("tests/compat/");
    for file in source::rust_files().iter().filter(|f| is_ours(&f.path)) {
        let essay = file.text.lines().take_while(|l| l.starts_with("//!")).count();
        if essay < ESSAY_LINES_MIN {
            findings.push(format!("{}: {essay} lines of essay, at least {ESSAY_LINES_MIN}", file.path));
        }
    }
    none("essays", findings);
}

#[test]
fn every_crate_takes_the_workspace_lints() {
    // Skip the fuzzers and the Rust client tests, which are separate Cargo workspaces.
    let manifests =
        source::files().into_iter().filter(|f| f.path.ends_with("/Cargo.toml") && !f.text.contains("\n[workspace]\n"));
    none(
        "[lints] workspace = true",
        manifests.filter(|f| !f.text.contains("[lints]\nworkspace = true")).map(|f| f.path).collect(),
    );
}

#[test]
fn the_flake_parses() {
    let parsed = rnix::Root::parse(&read("flake.nix"));
    assert!(parsed.errors().is_empty(), "flake.nix: {:?}", parsed.errors());
}
