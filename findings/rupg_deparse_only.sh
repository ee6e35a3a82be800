#!/usr/bin/env bash
# rupg-func: the deparser leaves out ONLY and FOR UPDATE, although the analysed query has both.
#
# Library:   crate rupg-func 0.1.84
# Behaviour: view_statement() writes `SELECT amname FROM ONLY pg_am FOR UPDATE` without either clause, and reports no error.
#            PostgreSQL's pg_get_viewdef() writes both.
# Matters:   A view that is made again from that text also reads inheritance children, and locks nothing.
# Seen:      [only: true][row marks: 1][CREATE VIEW v AS SELECT amname FROM pg_am]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/src"
cd "$folder"
cat > Cargo.toml <<'TOML'
[package]
name = "rupg-deparse-only"
version = "0.0.0"
edition = "2021"
[workspace]
[dependencies]
rupg-analyze = "=0.1.84"
rupg-common = "=0.1.84"
rupg-func = "=0.1.84"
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

impl rupg_func::Session for Host {
    fn date_format(&self) -> DateFormat { DateFormat::ISO_MDY }
    fn interval_style(&self) -> IntervalStyle { IntervalStyle::Postgres }
    fn zone(&self) -> Result<std::rc::Rc<dyn TimeZone>> { unreachable!() }
    fn extra_float_digits(&self) -> i32 { 1 }
    fn bytea_output(&self) -> ByteaOutput { ByteaOutput::Hex }
    fn array_nulls(&self) -> bool { true }
    fn transaction_start(&self) -> i64 { 0 }
    fn statement_start(&self) -> i64 { 0 }
    fn clock(&self) -> i64 { 0 }
    fn user(&self) -> std::borrow::Cow<'_, str> { "postgres".into() }
    fn session_user(&self) -> &str { "postgres" }
    fn database(&self) -> &str { "db" }
    fn schemas(&self) -> Vec<String> { Vec::new() }
    fn backend_pid(&self) -> i32 { 1 }
    fn version(&self) -> String { String::new() }
    fn setting(&self, _: &str) -> Option<String> { None }
    fn set_setting(&self, _: &str, _: Option<&str>, _: bool) -> Result<String> { unreachable!() }
}

fn analyze(text: &str) -> rupg_analyze::Query {
    let Some(Some(Node::RawStmt(raw))) = rupg_sql::parse(text).unwrap().0.pop() else { unreachable!() };
    rupg_analyze::analyze(&raw.stmt.unwrap(), &Host, &Default::default()).unwrap()
}

fn main() {
    let query = analyze("SELECT amname FROM ONLY pg_am FOR UPDATE");
    let text = rupg_func::view_statement(&query, "v", &["amname".into()], &Host).unwrap();
    let line = Vec::from_iter(text.split_whitespace()).join(" ");
    print!("[only: {}][row marks: {}][{line}]", query.relations[0].only, query.row_marks.len());
}
RS
seen=$(cargo run --quiet)
echo "$seen"
[ "$seen" = "[only: true][row marks: 1][CREATE VIEW v AS SELECT amname FROM pg_am]" ]
