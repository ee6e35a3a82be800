//! Checks that DataFusion is compiled only once, whichever packages are built.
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
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let out = Command::new(cargo)
        .args(["tree", "--locked", "--offline", "--prefix", "none", "-e", "normal,dev,no-proc-macro", "-f", "{p}|{f}"])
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
