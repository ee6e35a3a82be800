#!/usr/bin/env bash
# rupg-plpgsql: EXECUTE of several statements runs the first one and drops the others without an error.
#
# Library:   crate rupg-plpgsql 0.1.84
# Behaviour: For `EXECUTE 'SELECT 1; SELECT 2' INTO n` the variable becomes 1, and a second statement that must fail does not.
#            PostgreSQL 15 runs both statements, and n becomes 2.
# Matters:   A script such as `EXECUTE 'DELETE …; INSERT …'` succeeds with half of its work done.
# Seen:      [n = 1][no division by zero]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/src"
cd "$folder"
cat > Cargo.toml <<'TOML'
[package]
name = "rupg-execute-script"
version = "0.0.0"
edition = "2021"
[workspace]
[dependencies]
rupg-analyze = "=0.1.84"
rupg-catalog = "=0.1.84"
rupg-common = "=0.1.84"
rupg-exec = "=0.1.84"
rupg-func = "=0.1.84"
rupg-plpgsql = "=0.1.84"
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

struct Spi(rupg_plpgsql::Cache);

impl rupg_plpgsql::Spi for Spi {
    fn execute(&self, plan: &rupg_exec::Plan, values: &[Value]) -> Result<(Vec<Vec<Value>>, u64)> { Ok((plan.run(values, &Host)?, 1)) }
    fn notice(&self, notice: rupg_common::Error) { print!("[{}]", notice.message()) }
    fn env(&self) -> &dyn rupg_analyze::Env { &Host }
    fn session(&self) -> &dyn rupg_func::Session { &Host }
    fn catalog(&self) -> std::sync::Arc<rupg_catalog::Catalog> { Default::default() }
    fn cache(&self) -> &rupg_plpgsql::Cache { &self.0 }
    fn changes(&self) -> u64 { 0 }
    fn cursor_exists(&self, _: &str) -> bool { unreachable!() }
    fn open_cursor(&self, _: Option<&str>, _: &rupg_exec::Plan, _: &[Value], _: &str, _: i32) -> Result<String> { unreachable!() }
    fn fetch_cursor(&self, _: &str, _: rupg_sql::nodes::FetchDirection, _: i64, _: bool) -> Result<rupg_plpgsql::Fetched> { unreachable!() }
    fn close_cursor(&self, _: &str) -> Result<()> { unreachable!() }
    fn new_portal_name(&self) -> String { unreachable!() }
    fn begin_sub(&self) -> usize { unreachable!() }
    fn release_sub(&self, _: usize) {}
    fn rollback_sub(&self, _: usize) {}
    fn end_transaction(&self, _: bool, _: bool) -> Result<()> { unreachable!() }
    fn utility(&self, _: &Node, _: &str, _: &mut Vec<rupg_common::Error>) -> Result<u64> { unreachable!() }
    fn pin(&self, _: Option<&str>, _: bool) {}
    fn unpin(&self) {}
}

fn main() {
    let block = "DECLARE n int; BEGIN
        EXECUTE 'SELECT 1; SELECT 2' INTO n; RAISE NOTICE 'n = %', n;
        EXECUTE 'SELECT 1; SELECT 1 / 0'; RAISE NOTICE 'no division by zero'; END";
    rupg_plpgsql::inline(&Spi(Default::default()), block).unwrap();
}
RS
seen=$(cargo run --quiet)
echo "$seen"
[ "$seen" = "[n = 1][no division by zero]" ]
