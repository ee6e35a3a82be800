//! Checks that crates are compiled only once, whichever packages are built.
//!
//! Cargo unifies features over the packages it is asked to build. So `-p columnar` could give a dependency of
//! DataFusion other features than `--workspace` does, which would recompile it all (minutes). `sql/columnar/Cargo.toml`
//! pins those features, and this test compares them.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

use tests::source;

/// Returns the features that cargo enables for each dependency when it builds the packages in `selection`.
fn features(selection: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    features_with("normal,dev,no-proc-macro", selection)
}

/// Like [`features`], but follows only these kinds of dependencies (the option `--edges` of `cargo tree`).
fn features_with(edges: &str, selection: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let out = Command::new(cargo)
        .args(["tree", "--locked", "--offline", "--prefix", "none", "-e", edges, "-f", "{p}|{f}"])
        .args(selection)
        .current_dir(source::root())
        .output()
        .expect("cargo tree runs");
    assert!(out.status.success(), "cargo tree: {}", String::from_utf8_lossy(&out.stderr));
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in String::from_utf8_lossy(&out.stdout).lines() {
        let line = line.trim_end_matches(" (*)");
        let Some((name, features)) = line.split_once('|') else { continue };
        found.entry(name.to_owned()).or_default().insert(features.to_owned());
    }
    found
}

#[test]
fn datafusion_is_compiled_once() {
    let below = features(&["-p", "datafusion"]);
    assert!(below.len() > 50, "DataFusion stands on many crates");
    let whole = features(&["--workspace"]);
    for package in ["columnar", "session", "server", "cli"] {
        let mut differ = Vec::new();
        for (name, enabled) in features(&["-p", package]) {
            if below.contains_key(&name) && whole.get(&name) != Some(&enabled) {
                differ.push(format!("{name}: {enabled:?}, in the workspace {:?}", whole.get(&name)));
            }
        }
        assert!(
            differ.is_empty(),
            "`-p {package}` compiles crates below DataFusion with other features than `--workspace`: pin them in \
             sql/columnar/Cargo.toml\n{}",
            differ.join("\n")
        );
    }
}

/// Returns the features that `./dev` turns on when it builds the demo.
fn demo_features() -> String {
    let script = std::fs::read_to_string(source::root().join("dev")).expect("the script is read");
    let value = script.lines().find_map(|line| line.strip_prefix("test_features="));
    value.expect("the script sets test_features").to_owned()
}

#[test]
fn the_demo_and_the_tests_share_one_build() {
    let demo = features_with("normal,no-proc-macro", &["--workspace", "--features", &demo_features()]);
    let tests = features(&["--workspace"]);

    // Tests use another version of some libraries, or use them alone. Those are not in `demo`.
    let differ = demo.iter().filter(|(name, enabled)| tests.get(*name) != Some(enabled));
    let differ: Vec<_> = differ.map(|(name, _)| name).collect();
    assert!(differ.is_empty(), "dev-dependencies turn on features of {differ:?}: turn them on in a dependency too");
}

/// Cargo compiles a library with other LTO flags if only build scripts use it, and then all its dependents again.
#[test]
fn the_tests_link_no_library_that_the_demo_has_only_for_build_scripts() {
    let selection = ["--workspace", "--features", &demo_features()];
    let demo_libraries = features_with("normal,no-proc-macro", &selection);
    let test_libraries = features(&["--workspace"]);

    for (name, enabled) in features_with("normal,build", &selection) {
        let is_shared = test_libraries.get(&name).is_some_and(|in_tests| !in_tests.is_disjoint(&enabled));
        assert!(!is_shared || demo_libraries.contains_key(&name), "list {name} in sql/columnar/Cargo.toml");
    }
}

#[test]
fn the_release_build_has_no_planted_bugs_or_test_flags() {
    for (name, enabled) in features_with("normal,no-proc-macro", &["--workspace"]) {
        assert!(!enabled.iter().any(|list| list.contains("planted-bugs")), "{name} would ship with planted bugs");
        assert!(!enabled.iter().any(|list| list.contains("test-flags")), "{name} would ship with flags for tests");
    }
}
