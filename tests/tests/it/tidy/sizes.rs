//! Size limits for files. Clippy limits functions (`too_many_lines` in clippy.toml).
//!
//! Blank lines and comments do not count, so that no limit is a reason to leave them out.

use tests::source;

use super::none;

const FILE_MEDIAN_MAX: usize = 250;
const FILE_P90_MAX: usize = 700;
const FILE_MAX: usize = 1_000;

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
