#!/usr/bin/env bash
# rupg-analyze: NOWAIT and SKIP LOCKED are accepted and leave no trace in the analysed query.
#
# Library:   crate rupg-analyze 0.1.84
# Behaviour: analyze() gives the same tree for FOR UPDATE with and without a wait policy, and no error or notice.
#            The lock's strength is kept. PostgreSQL keeps both in its row marks.
# Matters:   An executor of that tree waits where a job queue has asked to skip.
# Seen:      [FOR SHARE: differs][FOR UPDATE NOWAIT: same][FOR UPDATE SKIP LOCKED: same]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/src"
cd "$folder"
cat > Cargo.toml <<'TOML'
[package]
name = "rupg-wait-policy"
version = "0.0.0"
edition = "2021"
[workspace]
[dependencies]
rupg-analyze = "=0.1.84"
rupg-common = "=0.1.84"
rupg-sql = "=0.1.84"
rupg-types = "=0.1.84"
[profile.dev]
debug = false
TOML
cat > src/main.rs <<'RS'
use rupg_common::Result;
use rupg_sql::nodes::Node;
use rupg_types::*;

struct Host;

impl rupg_analyze::Env for Host {
    fn search_path(&self) -> Vec<u32> { Vec::new() }
    fn namespace(&self, name: &str) -> Option<u32> { (name == "pg_catalog").then_some(11) }
    fn database(&self) -> String { "db".into() }
    fn input(&self, _: u32, text: &str, _: i32) -> Result<Value> { Ok(Value::text(text)) }
}

fn analyze(text: &str) -> rupg_analyze::Query {
    let Some(Some(Node::RawStmt(raw))) = rupg_sql::parse(text).unwrap().0.pop() else { unreachable!() };
    rupg_analyze::analyze(&raw.stmt.unwrap(), &Host, &Default::default()).unwrap()
}

fn main() {
    let tree = |clause: &str| format!("{:?}", analyze(&format!("SELECT amname FROM pg_am {clause}")));
    for clause in ["FOR SHARE", "FOR UPDATE NOWAIT", "FOR UPDATE SKIP LOCKED"] {
        print!("[{clause}: {}]", if tree(clause) == tree("FOR UPDATE") { "same" } else { "differs" });
    }
}
RS
seen=$(cargo run --quiet)
echo "$seen"
[ "$seen" = "[FOR SHARE: differs][FOR UPDATE NOWAIT: same][FOR UPDATE SKIP LOCKED: same]" ]
