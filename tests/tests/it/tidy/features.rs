//! Checks that libraries are compiled only once, whichever packages are built, and that the profiles list our crates.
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
    for package in ["columnar", "session", "server"] {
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

/// Returns whether a package, as `cargo tree` prints it, belongs to the workspace. Only those have a path.
fn is_member(package: &str) -> bool {
    package.contains(" (/")
}

#[test]
fn the_demo_and_the_tests_share_their_libraries() {
    let (demo, tests) = (features_with("normal,no-proc-macro", &["--workspace"]), features(&["--workspace"]));
    // Tests use another version of some libraries, or use them alone. Those are not in `demo`.
    let differ = demo.iter().filter(|(name, enabled)| !is_member(name) && tests.get(*name) != Some(enabled));
    let differ: Vec<_> = differ.map(|(name, _)| name).collect();
    assert!(differ.is_empty(), "dev-dependencies turn on features of {differ:?}: turn them on in a dependency too");
}

#[test]
fn every_member_has_an_optimisation_level() {
    let manifest = std::fs::read_to_string(source::root().join("Cargo.toml")).expect("the manifest is read");
    let (_, profile) = manifest.split_once("[profile.dev.package]").expect("the profile lists packages");
    let profile = profile.split("\n[").next().unwrap_or_default();
    let packages = features(&["--workspace"]);
    let members = packages.keys().filter(|name| is_member(name)).filter_map(|name| name.split(' ').next());
    let is_listed = |name: &&str| profile.lines().any(|line| line.split(['.', ' ']).next() == Some(name));
    let missing: Vec<_> = members.filter(|name| !is_listed(name)).collect();
    assert!(missing.is_empty(), "{missing:?} would be optimised like a library: list them in [profile.dev.package]");
}
