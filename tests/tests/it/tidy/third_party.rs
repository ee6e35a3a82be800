//! Checks the code of others: no crate brings a prebuilt program, and the packages credit all that the binary contains.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Read,
    path::Path,
    process::Command,
};

use serde_json::Value;
use tests::{cluster::output, source};

use super::none;

/// Adds the programs and libraries for Linux below `path` to `found`.
fn find_machine_code(path: &Path, found: &mut Vec<String>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            find_machine_code(&entry.unwrap().path(), found);
        }
        return;
    }

    let mut magic = [0; 4];
    if File::open(path).unwrap().read_exact(&mut magic).is_ok() && [b"\x7fELF", b"!<ar"].contains(&&magic) {
        found.push(path.display().to_string());
    }
}

/// A build script that ran such a program would fail on NixOS and in Nix's sandbox.
#[test]
fn no_crate_brings_machine_code() {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let arguments = ["metadata", "--locked", "--format-version=1", "--filter-platform=host-tuple"];
    let metadata = output(Command::new(cargo).args(arguments).current_dir(source::root())).unwrap();
    let metadata: Value = serde_json::from_str(&metadata).unwrap();

    let mut found = Vec::new();
    for package in metadata["packages"].as_array().unwrap().iter().filter(|package| !package["source"].is_null()) {
        find_machine_code(Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap(), &mut found);
    }
    none("prebuilt programs and libraries", found);
}

#[test]
fn the_packages_name_their_third_party_code() {
    let dir = tempfile::tempdir().unwrap();
    output(Command::new("python3").arg(source::root().join("packaging/third_party.py")).arg(dir.path())).unwrap();
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();

    let bill: Value = serde_json::from_str(&read("flaredb.cdx.json")).unwrap();
    let components = bill["components"].as_array().unwrap();
    let names = BTreeSet::from_iter(components.iter().map(|component| component["name"].as_str().unwrap()));
    for name in ["RocksDB", "jemalloc", "USearch", "Zstandard", "LZ4", "datafusion", "raft", "tokio"] {
        assert!(names.contains(name), "{name} is in the binary");
    }
    for name in ["proptest", "protox", "bindgen", "session"] {
        assert!(!names.contains(name), "{name} is no third-party code of the binary");
    }

    let licences = read("THIRD-PARTY-LICENSES");
    for name in names {
        assert!(licences.contains(&format!("\n{name} ")), "{name} is listed");
    }
    for holder in ["The LevelDB Authors", "Jason Evans", "Yann Collet", "Tokio Contributors"] {
        assert!(licences.contains(holder), "the notice of {holder} is there");
    }
    assert!(!licences.contains("GNU GENERAL PUBLIC LICENSE"), "of two licences, the permissive one is taken");
}
