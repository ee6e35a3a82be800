//! Checks the allowed dependencies between crates, and between the modules of the SQL crates.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

use serde_json::Value;
use tests::source;

use super::none;

/// For each crate, the workspace crates that it may depend on, including in tests.
const ARROWS: &[(&str, &[&str])] = &[
    ("proto", &[]),
    ("raftstore", &["proto"]),
    ("kv", &["proto", "raftstore"]),
    ("pd", &["proto"]),
    ("node", &["proto", "raftstore", "kv", "pd"]),
    ("plpgsql", &[]),
    ("spatial", &[]),
    ("regexp", &[]),
    ("scram", &[]),
    ("pg", &["spatial", "regexp"]),
    ("analyzer", &["pg"]),
    ("catalog", &["proto", "kv", "pg", "analyzer"]),
    ("memory", &["kv", "pg", "catalog"]),
    ("table", &["proto", "kv", "pg", "analyzer", "catalog", "memory"]),
    ("planner", &["proto", "kv", "pg", "analyzer", "catalog", "table"]),
    ("executor", &["proto", "kv", "plpgsql", "pg", "analyzer", "catalog", "memory", "table", "planner"]),
    ("columnar", &["proto", "kv", "pg", "analyzer", "catalog", "memory", "table", "planner", "interchange"]),
    ("syntax", &["proto", "kv", "pg", "analyzer", "catalog"]),
    ("scalar", &["pg", "analyzer", "catalog", "table", "syntax"]),
    ("copy_format", &["pg", "catalog", "memory", "table", "scalar"]),
    ("interchange", &["pg", "catalog", "memory", "table"]),
    ("gateway", &["proto", "kv", "pg", "catalog", "memory", "table", "planner", "syntax"]),
    ("replication", &["proto", "kv", "pg", "catalog", "memory", "table", "gateway"]),
    ("diagnosis", &["proto", "kv", "pg", "analyzer", "catalog", "table", "gateway"]),
    (
        "system",
        &[
            "proto",
            "kv",
            "pg",
            "analyzer",
            "catalog",
            "memory",
            "table",
            "planner",
            "gateway",
            "replication",
            "diagnosis",
        ],
    ),
    (
        "ddl",
        &[
            "scram",
            "proto",
            "kv",
            "pg",
            "analyzer",
            "catalog",
            "table",
            "planner",
            "executor",
            "syntax",
            "scalar",
            "gateway",
            "replication",
            "system",
        ],
    ),
    (
        "session",
        &[
            "proto",
            "kv",
            "pg",
            "analyzer",
            "catalog",
            "memory",
            "table",
            "planner",
            "executor",
            "columnar",
            "syntax",
            "scalar",
            "copy_format",
            "interchange",
            "gateway",
            "replication",
            "diagnosis",
            "system",
            "ddl",
        ],
    ),
    (
        "subscriber",
        &["kv", "pg", "analyzer", "catalog", "table", "planner", "copy_format", "gateway", "replication", "session"],
    ),
    ("ttl", &["proto", "kv", "pg", "catalog", "table", "gateway", "replication", "session"]),
    ("cron", &["kv", "pg", "catalog", "gateway", "session"]),
    ("backup", &["proto", "kv", "pg", "catalog", "table", "interchange", "gateway", "platform", "tools"]),
    ("hnsw", &["proto", "kv", "pg", "table"]),
    ("isolation_checker", &[]),
    ("platform", &["proto", "raftstore", "kv", "node"]),
    ("tools", &["proto", "raftstore", "kv", "pd", "node", "isolation_checker", "platform", "scram"]),
    ("web-console", &["proto"]),
    (
        "sql_port",
        &[
            "scram",
            "raftstore",
            "kv",
            "pg",
            "catalog",
            "memory",
            "replication",
            "gateway",
            "diagnosis",
            "session",
            "platform",
            "web-console",
        ],
    ),
    (
        "flight",
        &["kv", "pg", "catalog", "memory", "table", "interchange", "gateway", "session", "platform", "sql_port"],
    ),
    (
        "admin",
        &[
            "proto", "kv", "pd", "node", "pg", "catalog", "table", "syntax", "scalar", "gateway", "ddl", "session",
            "backup", "platform", "sql_port",
        ],
    ),
    (
        "console_api",
        &[
            "admin",
            "proto",
            "kv",
            "node",
            "catalog",
            "table",
            "replication",
            "gateway",
            "diagnosis",
            "syntax",
            "system",
            "backup",
            "session",
            "platform",
            "web-console",
            "sql_port",
        ],
    ),
    (
        "server",
        &[
            "proto",
            "raftstore",
            "kv",
            "pd",
            "node",
            "memory",
            "table",
            "columnar",
            "hnsw",
            "pg",
            "catalog",
            "gateway",
            "replication",
            "ddl",
            "session",
            "subscriber",
            "ttl",
            "cron",
            "backup",
            "platform",
            "tools",
            "web-console",
            "sql_port",
            "flight",
            "admin",
            "console_api",
        ],
    ),
    (
        "cli",
        &["proto", "kv", "pg", "catalog", "syntax", "gateway", "backup", "platform", "tools", "console_api", "server"],
    ),
    ("scripts", &["proto", "kv", "catalog", "gateway", "server", "tests"]),
    (
        "sim",
        &[
            "proto",
            "raftstore",
            "kv",
            "pd",
            "node",
            "catalog",
            "table",
            "gateway",
            "session",
            "ttl",
            "backup",
            "isolation_checker",
        ],
    ),
    ("explorer", &["proto", "raftstore", "kv", "isolation_checker"]),
    ("tests", &["proto", "raftstore", "kv", "pd", "node", "isolation_checker", "platform", "sim", "explorer"]),
];

/// External crates that only the listed crates may link, with the reason.
const WALLS: &[(&str, &[&str], &str)] = &[
    ("datafusion", &["columnar"], "the store, its simulator and everything under them build in seconds without it"),
    (
        "arrow",
        &["catalog", "table", "planner", "executor", "columnar", "interchange", "session", "flight", "server"],
        "rows are bytes below sql",
    ),
    ("parquet", &["interchange"], "one reader catches its panics"),
    ("pgwire", &["platform", "sql_port"], "only sql_port knows the PostgreSQL wire, and platform its channel binding"),
    (
        "tonic",
        &[
            "platform",
            "tools",
            "backup",
            "web-console",
            "sql_port",
            "flight",
            "admin",
            "console_api",
            "server",
            "tests",
        ],
        "only the crates under server/ have sockets, and tests are clients",
    ),
    ("axum", &["console_api", "server", "cli"], "only the HTTP port and the demo's console serve HTTP"),
    (
        "sqlparser",
        &["syntax", "scalar", "ddl", "session"],
        "it reads key plans and FlareDB's own syntax; pg reads the rest",
    ),
    ("usearch", &["hnsw"], "it is C++, and the other crates build without it"),
    ("geo", &["spatial"], "its shapes lack Z, M and an SRID, so the other crates use those of spatial"),
    ("rocksdb", &["raftstore"], "one door to the disk"),
    ("librocksdb-sys", &["raftstore"], "one door to the disk"),
    ("raft-engine", &["raftstore"], "one door to the disk"),
    ("raft", &["raftstore"], "nobody else knows how regions agree"),
];

/// Returns the workspace's packages, as `cargo metadata` describes them.
pub(super) fn metadata() -> Vec<Value> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let out = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline"])
        .current_dir(source::root())
        .output()
        .expect("cargo metadata runs");
    assert!(out.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&out.stderr));
    let metadata: Value = serde_json::from_slice(&out.stdout).expect("cargo prints JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

fn name(v: &Value) -> String {
    v["name"].as_str().expect("a name").to_string()
}

fn dependencies(package: &Value) -> &Vec<Value> {
    package["dependencies"].as_array().expect("dependencies")
}

fn packages() -> BTreeMap<String, Vec<String>> {
    metadata().iter().map(|p| (name(p), dependencies(p).iter().map(name).collect())).collect()
}

#[test]
fn crates_point_down() {
    let packages = packages();
    let mut findings = Vec::new();
    for (package, dependencies) in &packages {
        let Some((_, allowed)) = ARROWS.iter().find(|(name, _)| name == package) else {
            findings.push(format!("{package} is not in the drawing: add it to ARROWS and to ARCHITECTURE.md"));
            continue;
        };
        let inside = dependencies.iter().filter(|d| packages.contains_key(*d));
        findings
            .extend(inside.filter(|d| !allowed.contains(&d.as_str())).map(|d| format!("{package} must not know {d}")));
    }
    none("arrows between crates", findings);
}

#[test]
fn walls_hold() {
    let mut findings = Vec::new();
    for (package, dependencies) in packages() {
        for (wall, allowed, reason) in WALLS {
            if dependencies.iter().any(|d| d == wall) && !allowed.contains(&package.as_str()) {
                findings.push(format!("{package} must not link {wall}: {reason}"));
            }
        }
    }
    none("walls", findings);
}

/// Returns the modules that `text` refers to by `crate::…`. `shown` maps the crate root's re-exports to their modules.
fn named_modules(text: &str, modules: &BTreeSet<String>, shown: &BTreeMap<String, String>) -> BTreeSet<String> {
    let mut names = Vec::new();
    let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join(" ");
    for rest in code.split("crate::").skip(1) {
        let Some(list) = rest.strip_prefix('{') else {
            names.push(rest);
            continue;
        };
        let mut depth = 1;
        let mut begins = 0;
        for (at, letter) in list.char_indices() {
            match letter {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            if depth == 0 || (depth == 1 && letter == ',') {
                names.push(&list[begins..at]);
                begins = at + 1;
            }
            if depth == 0 {
                break;
            }
        }
    }
    let word = |name: &str| -> String {
        name.trim_start().chars().take_while(|letter| letter.is_alphanumeric() || *letter == '_').collect()
    };
    let module = |name: String| if modules.contains(&name) { Some(name) } else { shown.get(&name).cloned() };
    names.into_iter().map(word).filter_map(module).collect()
}

/// Returns a dependency cycle between modules, if there is one.
fn circle(arrows: &BTreeMap<String, BTreeSet<String>>) -> Option<Vec<String>> {
    fn walk<'a>(
        at: &'a str,
        arrows: &'a BTreeMap<String, BTreeSet<String>>,
        way: &mut Vec<&'a str>,
        done: &mut BTreeSet<&'a str>,
    ) -> bool {
        if way.contains(&at) {
            way.push(at);
            return true;
        }
        way.push(at);
        if done.insert(at) && arrows.get(at).into_iter().flatten().any(|next| walk(next, arrows, way, done)) {
            return true;
        }
        way.pop();
        false
    }
    let mut way = Vec::new();
    let mut done = BTreeSet::new();
    let found = arrows.keys().any(|from| walk(from, arrows, &mut way, &mut done));
    found.then(|| way.into_iter().map(str::to_owned).collect())
}

/// Returns, for each top-level module of the crate `sql/NAME`, the other modules that it imports. A folder counts as
/// one module.
fn module_arrows(name: &str) -> BTreeMap<String, BTreeSet<String>> {
    let place = format!("sql/{name}/src/");
    let mut texts = BTreeMap::<String, String>::new();
    for file in source::rust_files().iter().filter(|file| !file.path.ends_with("/tests.rs")) {
        if let Some(module) = file.path.strip_prefix(&place).and_then(|path| path.split(['/', '.']).next()) {
            texts.entry(module.to_owned()).or_default().push_str(&(file.without_inline_tests() + "\n"));
        }
    }
    let mut shown = BTreeMap::new();
    for line in texts.remove("lib").expect("the crate has a root").split("pub use ").skip(1) {
        let Some((module, names)) = line.split(';').next().and_then(|line| line.split_once("::")) else { continue };
        let names = names.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        shown.extend(names.filter(|name| !name.is_empty()).map(|name| (name.to_owned(), module.to_owned())));
    }
    let modules: BTreeSet<String> = texts.keys().cloned().collect();
    let others =
        |name: &String| named_modules(&texts[name], &modules, &shown).into_iter().filter(|to| to != name).collect();
    modules.iter().map(|name| (name.clone(), others(name))).collect()
}

#[test]
fn modules_of_the_sql_crates_import_downwards() {
    assert!(module_arrows("executor")["operator"].contains("execution"));
    let crates = "plpgsql pg analyzer catalog table planner executor columnar interchange gateway replication session"
        .split(' ');
    let finding = |name| Some(format!("{name}: {}", circle(&module_arrows(name))?.join(" → ")));
    none("circles between modules", crates.filter_map(finding).collect());
}

/// Building the simulator alone (`-p sim`) must not compile the SQL crates, so that it stays fast. The workspace's
/// tests must still enable its feature `sql`.
#[test]
fn the_simulator_has_sql_on_demand() {
    let all = metadata();
    let dependency = |from: &str, to: &str| {
        let package = all.iter().find(|p| name(p) == from).unwrap_or_else(|| panic!("no crate {from}"));
        dependencies(package).iter().find(|d| name(d) == to).unwrap_or_else(|| panic!("{from} needs {to}")).clone()
    };
    assert_eq!(dependency("session", "columnar")["kind"], "dev", "the simulator does not link DataFusion");
    assert_eq!(dependency("sim", "session")["optional"], true, "sim links session only with its feature `sql`");
    assert_eq!(dependency("tests", "explorer")["features"][0], "planted-bugs", "the explorer's tests plant bugs");
    let features = dependency("tests", "sim")["features"].clone();
    assert!(
        features.as_array().is_some_and(|features| features == &["sql", "planted-bugs"]),
        "tests turns sim's features on: without them the suites in SQL and the planted bugs are left out without a word"
    );
}
