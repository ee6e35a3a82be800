//! Limits two symptoms of packed code: long functions without a blank line, and several bindings in one `let`.
//!
//! Both tests print their figures.

use std::sync::LazyLock;

use regex::Regex;
use tests::source;

/// From this many lines on, a function is expected to have several paragraphs.
const LONG_FUNCTION_LINES: usize = 30;
/// The maximum share of long functions without a blank line. It is not 0, since some are a single `match` or table.
const UNBROKEN_PERCENT_MAX: f64 = 35.0;
/// The maximum number of `let (a, b) = (x, y)` in 10,000 lines.
const TUPLE_LETS_MAX: f64 = 10.0;

#[test]
fn long_functions_have_paragraphs() {
    let mut long_functions = 0;
    let mut unbroken_functions = 0;
    for file in source::rust_files() {
        for lines in functions(&file.text) {
            if lines.len() < LONG_FUNCTION_LINES {
                continue;
            }

            long_functions += 1;
            if lines.iter().all(|line| !line.trim().is_empty()) {
                unbroken_functions += 1;
            }
        }
    }

    let percent = 100.0 * f64::from(unbroken_functions) / f64::from(long_functions);
    println!("{unbroken_functions} of {long_functions} long functions have no blank line: {percent:.1} %");
    assert!(
        percent <= UNBROKEN_PERCENT_MAX,
        "more than {UNBROKEN_PERCENT_MAX} % of the long functions have no blank line: put one between their steps"
    );
}

#[test]
fn a_let_binds_one_value() {
    let mut lets = 0;
    let mut lines = 0;
    for file in source::rust_files() {
        lets += count_tuple_lets(&file.text);
        lines += file.text.lines().count();
    }

    let rate = 10_000.0 * lets as f64 / lines as f64;
    println!("{lets} lets bind a tuple literal: {rate:.1} in 10,000 lines");
    assert!(rate <= TUPLE_LETS_MAX, "more than {TUPLE_LETS_MAX} tuple lets in 10,000 lines: give each value a line");
}

/// Returns the lines of each function, from its signature to its end. Relies on rustfmt, which ends a function at the
/// indentation of its first line.
fn functions(text: &str) -> Vec<Vec<&str>> {
    static SIGNATURE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"^( *)(?:pub\S* )?(?:const |async |unsafe )*fn ").expect("a pattern"));

    let code = source::blank(text);
    let code_lines: Vec<&str> = code.lines().collect();
    let text_lines: Vec<&str> = text.lines().collect();

    let mut functions = Vec::new();
    for (first, line) in code_lines.iter().enumerate() {
        let Some(signature) = SIGNATURE.captures(line) else { continue };
        let indentation = &signature[1];

        if let Some(offset) = code_lines[first..].iter().position(|line| ends_item(line, indentation)) {
            functions.push(text_lines[first..=first + offset].to_vec());
        }
    }
    functions
}

/// Returns whether `line` closes an item that has this indentation.
fn ends_item(line: &str, indentation: &str) -> bool {
    let Some(rest) = line.strip_prefix(indentation) else { return false };
    !rest.starts_with(' ') && rest.trim_end().ends_with(['}', ';'])
}

/// Counts the `let`s that bind plain names to a tuple literal. A `let … else` that matches several values at once is
/// not among them.
fn count_tuple_lets(text: &str) -> usize {
    static TUPLE_LET: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"\blet \([\w\s]+,[\w\s,]+\)(?::[^=;]+)? =\s*\(").expect("a pattern"));

    TUPLE_LET.find_iter(&source::blank(text)).count()
}

#[test]
fn functions_are_measured() {
    let text =
        "trait A {\n    fn a();\n    async fn b(\n        x: u8,\n    ) {\n        c();\n\n    }\n}\nfn d() {}\n";
    let lengths: Vec<usize> = functions(text).iter().map(Vec::len).collect();
    assert_eq!(lengths, [1, 6, 1]);
}

#[test]
fn tuple_lets_are_counted() {
    assert_eq!(count_tuple_lets("let (a, mut b) = (1, 2);\nlet (c, d): (u8, u8) =\n    (3, 4);"), 2);
    assert_eq!(count_tuple_lets("let (a, b) = pair();\nlet (Some(c), Some(d)) = (a, b) else { return };"), 0);
}
