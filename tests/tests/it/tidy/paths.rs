//! Checks that the modules, items and files which documents name between backticks exist.
//!
//! A path may leave out its beginning: `rpc::frames` stands for `server::rpc::frames`, and `retry.rs` for any file of
//! that name. The changelog is exempt, because it describes the past.

use std::{collections::HashSet, sync::LazyLock};

use regex::Regex;
use tests::source::{self, SourceFile};

use super::none;

/// Text that looks like a path of the repository, but is a placeholder or belongs to another project.
const EXEMPT: &[&str] = &["tests/formats/RELEASE"];

/// The pages that name tests and planted bugs as evidence.
const PAGES_WITH_EVIDENCE: &[&str] = &[
    "docs/internals/commit.md",
    "docs/internals/leases.md",
    "docs/internals/placement.md",
    "docs/internals/rules.md",
    "docs/internals/speculation.md",
    "docs/reference/maturity.md",
];

static RUST_PATH: LazyLock<Regex> = LazyLock::new(|| pattern(r"^\w+(?:::\w+)+$"));
static RELATIVE_PATH: LazyLock<Regex> = LazyLock::new(|| pattern(r"^[\w.][\w./-]*$"));
static SOURCE_FILE_NAME: LazyLock<Regex> = LazyLock::new(|| pattern(r"\w\.(?:rs|py|proto|md)$"));

#[test]
fn documents_name_no_stale_paths() {
    let files = source::files();
    let repository = Repository::new(&files);
    let documents = files.iter().filter(|file| file.path.ends_with(".md") && file.path != "CHANGELOG.md");

    let mut findings = Vec::new();
    for document in documents {
        for (index, line) in document.text.lines().enumerate() {
            let code_spans = line.split('`').skip(1).step_by(2);
            for span in code_spans.filter(|span| repository.is_stale(span)) {
                findings.push(format!("{}:{}: {span}", document.path, index + 1));
            }
        }
    }
    none("paths that do not exist", findings);
}

#[test]
fn the_tests_and_planted_bugs_that_pages_name_exist() {
    let files = source::files();
    let mut declared_names = HashSet::new();
    for file in files.iter().filter(|file| file.path.ends_with(".rs")) {
        declared_names.extend(file.text.lines().filter_map(declared_name));
    }

    // A test's name has at least four words, and a planted bug's at least two.
    let evidence = pattern(r"^(?:[a-z0-9]+(?:_[a-z0-9]+){3,}|(?:[A-Z][a-z]+){2,})$");
    let mut findings = Vec::new();
    for page in files.iter().filter(|file| PAGES_WITH_EVIDENCE.contains(&file.path.as_str())) {
        let code_spans = page.text.lines().flat_map(|line| line.split('`').skip(1).step_by(2));
        for name in code_spans.filter(|span| evidence.is_match(span) && !declared_names.contains(span)) {
            findings.push(format!("{}: {name}", page.path));
        }
    }
    none("tests and planted bugs that do not exist", findings);
}

/// Returns the name of the private function, or of the variant without fields, that `line` may declare.
fn declared_name(line: &str) -> Option<&str> {
    let line = line.trim_start();
    match line.strip_prefix("async fn ").or_else(|| line.strip_prefix("fn ")) {
        Some(signature) => signature.split('(').next(),
        None => line.strip_suffix(','),
    }
}

#[test]
fn each_invariant_names_checks_that_exist() {
    let files = source::files();
    let repository = Repository::new(&files);
    let architecture = files.iter().find(|file| file.path == "ARCHITECTURE.md").expect("the map of the code");
    let section = architecture.text.split("\n## ").find(|section| section.starts_with("Invariants")).expect("the list");
    let list = section.split("\n\n").find(|paragraph| paragraph.starts_with("1. ")).expect("the first invariant");

    let mut findings = Vec::new();
    for (index, invariant) in pattern(r"\n\d+\. ").split(list).enumerate() {
        let checks = invariant.split_once("Checked by ").map_or("", |(_, checks)| checks);
        let names = Vec::from_iter(checks.split('`').skip(1).step_by(2));
        if names.is_empty() {
            findings.push(format!("invariant {}: no line \"Checked by\"", index + 1));
        }
        for name in names.into_iter().filter(|name| !repository.has_product_function(name)) {
            findings.push(format!("invariant {}: {name}", index + 1));
        }
    }
    none("invariants without a function that checks them", findings);
}

/// No build of the workspace compiles the fuzzers.
#[test]
fn the_fuzzers_include_files_that_exist() {
    let mut findings = Vec::new();
    for target in source::rust_files().iter().filter(|file| file.path.starts_with("tests/fuzz/targets/")) {
        let included = target.text.lines().filter_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]"));
        for path in included.filter(|path| !source::root().join("tests/fuzz/targets").join(path).exists()) {
            findings.push(format!("{}: {path}", target.path));
        }
    }
    none("files that do not exist", findings);
}

struct Repository<'a> {
    files: &'a [SourceFile],
    modules: Vec<Module<'a>>,
}

struct Module<'a> {
    /// The full path between two `::`, such as `::kv::client::`. So a part of it matches only whole segments.
    path: String,
    text: &'a str,
}

impl<'a> Repository<'a> {
    fn new(files: &'a [SourceFile]) -> Self {
        let mut modules = Vec::new();
        for file in files {
            if let Some(path) = module_path(&file.path) {
                modules.push(Module { path, text: &file.text });
            }
        }
        Repository { files, modules }
    }

    /// Returns whether `span` has the form of a path into the repository, but names nothing there.
    fn is_stale(&self, span: &str) -> bool {
        if EXEMPT.contains(&span) {
            return false;
        }
        if RUST_PATH.is_match(span) {
            return !self.has_rust_path(span);
        }
        self.is_file_path(span) && !self.has_file(span)
    }

    fn has_rust_path(&self, path: &str) -> bool {
        let suffix = format!("::{path}::");
        if self.modules.iter().any(|module| module.path.ends_with(&suffix)) {
            return true;
        }

        let (parent, name) = path.rsplit_once("::").expect("the path has two segments");
        let owner = parent.rsplit_once("::").map_or(parent, |(_, last)| last);
        if is_type_name(owner) { self.has_member(owner, name) } else { self.has_item(parent, name) }
    }

    /// Returns whether `path` names a method or a module's function, outside of the unit tests.
    fn has_product_function(&self, path: &str) -> bool {
        let Some((parent, name)) = path.rsplit_once("::") else { return false };
        let function = pattern(&format!(r"\bfn {name}\b"));
        let block = pattern(&format!(r"(?m)^impl\b[^{{;]*\b{parent}\b"));
        let module_suffix = format!("::{parent}::");

        self.modules.iter().filter(|module| module.text.contains(name)).any(|module| {
            let code = module.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let is_parent =
                if is_type_name(parent) { block.is_match(code) } else { module.path.ends_with(&module_suffix) };
            is_parent && function.is_match(code)
        })
    }

    /// Returns whether a file that defines or implements the type `owner` has a function, constant, field or variant
    /// called `name`.
    fn has_member(&self, owner: &str, name: &str) -> bool {
        let block = pattern(&format!(r"\b(?:impl|enum|struct|trait)\b[^{{;]*\b{owner}\b"));
        let member = pattern(&format!(r"(?m)(?:\bfn |\bconst |^ *(?:pub\S* )?){name}\b"));

        // The search for a plain word spares most files the slower patterns.
        let mut candidates = self.modules.iter().filter(|module| module.text.contains(owner));
        candidates.any(|module| block.is_match(module.text) && member.is_match(module.text))
    }

    /// Returns whether the module `parent` declares or exports `name`.
    fn has_item(&self, parent: &str, name: &str) -> bool {
        let declaration = format!(r"\b(?:fn|struct|enum|trait|type|const|static|mod) {name}\b");
        let export = format!(r"\bpub\S* use [^;]*\b{name}[,;}}]");
        let item = pattern(&format!("{declaration}|{export}"));

        // A type may also come from a module inside, by `pub use inner::*`.
        let parent = format!("::{parent}::");
        let is_in_scope = |path: &str| path.ends_with(&parent) || (is_type_name(name) && path.contains(&parent));
        self.modules.iter().any(|module| is_in_scope(&module.path) && item.is_match(module.text))
    }

    /// Returns whether `span` starts with a folder of the repository's root, or ends like a source file. Other paths
    /// are those of a data directory or of an installation.
    fn is_file_path(&self, span: &str) -> bool {
        if !RELATIVE_PATH.is_match(span) {
            return false;
        }

        if let Some(slash) = span.find('/')
            && self.files.iter().any(|file| file.path.starts_with(&span[..=slash]))
        {
            return true;
        }
        SOURCE_FILE_NAME.is_match(span)
    }

    /// Returns whether the path of a file or folder ends with `path`.
    fn has_file(&self, path: &str) -> bool {
        let segments = format!("/{}/", path.trim_end_matches('/'));
        self.files.iter().any(|file| format!("/{}/", file.path).contains(&segments))
    }
}

/// Returns [`Module::path`] for a Rust file under `src`. A crate has the name of its folder.
fn module_path(file: &str) -> Option<String> {
    let (crate_folder, inner) = file.strip_suffix(".rs")?.split_once("/src/")?;
    let crate_name = crate_folder.rsplit('/').next()?;
    if inner == "lib" {
        return Some(format!("::{crate_name}::"));
    }

    let inner = inner.strip_suffix("/mod").unwrap_or(inner).replace('/', "::");
    Some(format!("::{crate_name}::{inner}::"))
}

fn is_type_name(name: &str) -> bool {
    name.starts_with(char::is_uppercase)
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("a pattern")
}

#[test]
fn stale_paths_are_told_from_valid_ones() {
    let file = |path: &str, text: &str| SourceFile { path: path.to_owned(), text: text.to_owned() };
    let files = [
        file("sql/shop/src/lib.rs", "mod order;\npub use order::line::total;\n"),
        file("sql/shop/src/order/mod.rs", "pub mod line;\npub use line::*;\n"),
        file("sql/shop/src/order/line.rs", "pub struct Line;\nimpl Line {\n    fn price() {}\n}\npub fn total() {}\n"),
    ];
    let repository = Repository::new(&files);

    let rust_paths = ["shop::order::line", "order::line", "shop::total", "shop::order::Line", "Line::price"];
    let file_paths = ["sql/shop", "sql/shop/src/order/", "line.rs", "order/mod.rs"];
    let other_text = ["state/LOG", "/var/lib/shop", "'1'::int", "SELECT 1"];
    for span in rust_paths.into_iter().chain(file_paths).chain(other_text) {
        assert!(!repository.is_stale(span), "{span}");
    }

    for span in ["shop::line", "hop::order", "shop::Order", "Line::weight", "sql/shop/src/lib", "ine.rs"] {
        assert!(repository.is_stale(span), "{span}");
    }

    let names = ["Line::price", "order::line::total", "order::line", "Line::weight", "price"];
    assert_eq!(names.map(|name| repository.has_product_function(name)), [true, true, false, false, false]);
}
