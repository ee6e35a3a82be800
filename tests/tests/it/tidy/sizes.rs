//! Size limits for folders, files and structs. Clippy limits functions (`too_many_lines` in clippy.toml).
//!
//! Blank lines and comments do not count, so that no limit is a reason to leave them out.

use std::{collections::BTreeMap, sync::LazyLock};

use regex::Regex;
use tests::source;

use super::none;

const FILE_MEDIAN_MAX: usize = 250;
const FILE_P90_MAX: usize = 700;
const FILE_MAX: usize = 1_000;
const FOLDER_FILES_MAX: usize = 25;
const STRUCT_FIELDS_MAX: usize = 15;

/// Files exempt from the size limits: uniform tables with one row per line and no logic.
const TABLES: &[&str] = &[];

#[test]
fn files_are_small() {
    let mut sizes: Vec<(usize, String)> = source::rust_files()
        .into_iter()
        .filter(|f| !TABLES.contains(&f.path.as_str()))
        .map(|f| (lines_of_code(&f.without_inline_tests()), f.path))
        .collect();
    sizes.sort();

    let at = |percent: usize| sizes[(sizes.len() - 1) * percent / 100].0;
    let mut findings: Vec<_> = sizes
        .iter()
        .filter(|(lines, _)| *lines > FILE_MAX)
        .map(|(lines, path)| format!("{path}: {lines} lines of code, at most {FILE_MAX}"))
        .collect();
    for (name, value, max) in [("median", at(50), FILE_MEDIAN_MAX), ("90th percentile", at(90), FILE_P90_MAX)] {
        if value > max {
            findings.push(format!("{name} of the files is {value} lines, at most {max}"));
        }
    }
    none("file sizes without inline tests", findings);
}

/// Counts the lines that are neither blank nor a comment.
fn lines_of_code(text: &str) -> usize {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("//")).count()
}

#[test]
fn blank_lines_and_comments_are_not_counted() {
    assert_eq!(lines_of_code("/// Docs.\nfn a() {\n    // Why.\n\n    b(); // How.\n}\n"), 3);
}

#[test]
fn folders_are_small() {
    let mut counts = BTreeMap::<String, usize>::new();
    for file in source::rust_files() {
        *counts.entry(file.path.rsplit_once('/').map_or("", |(folder, _)| folder).to_owned()).or_default() += 1;
    }
    counts.retain(|_, files| *files > FOLDER_FILES_MAX);
    let finding =
        |(folder, files)| format!("{folder}: {files} files, at most {FOLDER_FILES_MAX}: group them by subject");
    none("folder sizes", counts.into_iter().map(finding).collect());
}

#[test]
fn structs_are_small() {
    let mut findings = Vec::new();
    for file in source::rust_files() {
        for (name, fields) in structs(&file.code()) {
            if fields > STRUCT_FIELDS_MAX {
                findings.push(format!("{}: struct {name} has {fields} fields: a type is missing", file.path));
            }
        }
    }
    none("struct sizes", findings);
}

/// Returns each struct with named fields and its field count. Relies on rustfmt putting each field on its own line.
fn structs(code: &str) -> Vec<(String, usize)> {
    static OPEN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?m)^(\s*)(?:pub(?:\([^)]*\))? )?struct (\w+)[^;({]*\{[ \t]*$").expect("a pattern")
    });
    static FIELD: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"^(\s*)(?:pub(?:\([^)]*\))? )?(?:r#)?\w+: ").expect("a pattern"));
    let mut found = Vec::new();
    for open in OPEN.captures_iter(code) {
        let indent = open[1].trim_start_matches('\n').len();
        let body = &code[open.get(0).expect("the match").end()..];
        let fields = body
            .lines()
            .take_while(|line| line.trim_end() != format!("{}}}", " ".repeat(indent)))
            .filter(|line| FIELD.captures(line).is_some_and(|f| f[1].len() == indent + 4))
            .count();
        found.push((open[2].to_string(), fields));
    }
    found
}

#[test]
fn fields_are_counted() {
    let code =
        "pub struct A<T> {\n    pub a: u8,\n    b: Vec<T>,\n}\nstruct B(u8);\n    struct C {\n        x: u8,\n    }\n";
    assert_eq!(structs(code), vec![("A".into(), 2), ("C".into(), 1)]);
}
