//! Checks that no test lies where cargo does not look for one.
//!
//! Unit tests compile their crate a second time. So large crates with few tests keep them in `tests/it` and set
//! `test = false`, after which cargo would pass over a new unit test without a word. `doctest = false` is alike.

use std::path::Path;

use regex::Regex;
use serde_json::Value;
use tests::source::{self, SourceFile};

use super::{arrows::metadata, none};

fn is_library(target: &Value) -> bool {
    target["kind"][0] == "lib"
}

/// Returns the source files of the targets for which `is_selected` holds. A library has all files of its folder, and
/// any other target only its root file.
fn files_of_targets(is_selected: impl Fn(&Value) -> bool) -> Vec<SourceFile> {
    let mut paths = Vec::new();
    for package in metadata() {
        for target in package["targets"].as_array().expect("targets").iter().filter(|target| is_selected(target)) {
            let mut path = Path::new(target["src_path"].as_str().expect("a path")).canonicalize().expect("a file");
            if is_library(target) {
                path.pop();
            }
            paths.push(path);
        }
    }

    let root = source::root().canonicalize().expect("a folder");
    let mut files = source::rust_files();
    files.retain(|file| paths.iter().any(|path| root.join(&file.path).starts_with(path)));
    assert!(!files.is_empty(), "the rule applies to some files");
    files
}

#[test]
fn every_unit_test_runs() {
    let test_attribute = Regex::new(r"#\[(\w+::)*test\b|#\[cfg\((all\()?test\b").expect("a pattern");

    let mut files = files_of_targets(|target| target["test"] == false);
    files.retain(|file| test_attribute.is_match(&source::blank(&file.text)));

    let paths = files.into_iter().map(|file| file.path).collect();
    none("tests in a target with `test = false`; move them to the crate's tests/it", paths);
}

#[test]
fn every_example_in_a_docstring_runs() {
    let fence = Regex::new(r"(?m)^ *//[/!] *```(.*)$").expect("a pattern");

    let mut files = files_of_targets(|target| is_library(target) && target["doctest"] == false);
    // Every second fence opens a block.
    files.retain(|file| fence.captures_iter(&file.text).step_by(2).any(|opening| &opening[1] != "text"));

    let paths = files.into_iter().map(|file| file.path).collect();
    none("code blocks in a crate with `doctest = false`; mark them as `text`, or remove that setting", paths);
}
