//! Tests of the rupg library's behaviour without FlareDB's workarounds. Each test is named after a workaround, and
//! starts to fail once rupg no longer needs that workaround.

use rupg_analyze::{Params, Query};
use rupg_catalog::Catalog;
use rupg_common::Result;
use rupg_sql::nodes::Node;
use rupg_types::Value;

use crate::{AnalyzerCatalog, SessionSnapshot, catalog::types, oids::OWNER, runtime::Runtime};

const PAIR: &str = "CREATE TYPE pair AS (a int, b int)";
const TABLE: &str = "CREATE TABLE t (a int, b int)";

fn tree(text: &str) -> Node {
    let Some(Some(Node::RawStmt(raw))) = rupg_sql::parse(text).unwrap().0.pop() else { panic!("{text}") };
    raw.stmt.unwrap()
}

/// Runs the DDL statements `definitions` in the rupg library, without FlareDB's workarounds. Then calls `test` with a
/// runtime for the resulting catalog.
fn with<T>(definitions: &[&str], test: impl FnOnce(&Runtime<'_>) -> Result<T>) -> Result<T> {
    let (mut names, session_snapshot) = (AnalyzerCatalog::new(), SessionSnapshot::default());
    for text in definitions {
        let mut catalog = Catalog::clone(names.catalog());
        rupg_analyze::define(&tree(text), text, &Runtime::for_analysis(&session_snapshot, &names), &mut catalog, OWNER)
            .result?;
        names.set_catalog(catalog);
    }
    let runtime = Runtime::for_analysis(&session_snapshot, &names);
    // Keep the functions' real languages, so that the rupg library runs SQL functions itself.
    types::install_types(crate::catalog::session_types::from_catalog(&names, true));
    test(&runtime)
}

fn analyze(text: &str, runtime: &Runtime<'_>) -> Result<Query> {
    rupg_analyze::analyze(&tree(text), runtime, &Params::default())
}

fn or_state(result: Result<String>) -> String {
    result.unwrap_or_else(|error| error.state().as_str().to_owned())
}

/// Runs a query, and returns all its values joined by `|`, or the SQLSTATE of its error.
fn answer(definitions: &[&str], text: &str) -> String {
    or_state(with(definitions, |runtime| {
        let plan = rupg_exec::prepare(analyze(text, runtime)?, runtime)?.unchecked();
        let mut values = Vec::new();
        for (value, column) in plan.run(&[], runtime)?.iter().flatten().zip(plan.columns().iter().cycle()) {
            values.push(if value.is_null() { "NULL".to_owned() } else { runtime.output(column.expr.ty, value)? });
        }
        Ok(values.join("|"))
    }))
}

fn deparse(definitions: &[&str], text: &str) -> String {
    with(definitions, |runtime| rupg_func::view_statement(&analyze(text, runtime)?, "v", &[], runtime)).unwrap()
}

fn are_same(one: &str, other: &str) -> bool {
    let query = with(&[], |runtime| analyze(&format!("SELECT {one}, {other}"), runtime)).unwrap();
    query.targets[0].expr.same(&query.targets[1].expr)
}

#[test]
fn c_collation() {
    assert!(are_same("lower('É' COLLATE \"C\")", "lower('É')"));
}

#[test]
fn call_types() {
    let function = "CREATE FUNCTION f(a anyelement, b anyelement DEFAULT NULL) RETURNS int LANGUAGE sql AS 'SELECT 1'";
    let of_default = with(&[function], |runtime| {
        let query = analyze("SELECT f(1)", runtime)?;
        let rupg_analyze::ExprKind::Func(call) = &query.targets[0].expr.kind else { panic!("no call") };
        Ok(rupg_analyze::expand_arguments(call)?[1].ty)
    });
    assert_ne!(of_default.unwrap(), rupg_types::oid::INT4);
}

#[test]
fn column_definitions() {
    let function = "CREATE FUNCTION f() RETURNS record LANGUAGE sql AS 'SELECT 1, 2'";
    assert_eq!(answer(&[function], "SELECT a FROM f() AS t (a int, b date)"), "1");
}

#[test]
fn column_privileges() {
    let text = "INSERT INTO t VALUES (1) ON CONFLICT (a) DO UPDATE SET b = excluded.b";
    let query = with(&["CREATE TABLE t (a int PRIMARY KEY, b int)"], |runtime| analyze(text, runtime)).unwrap();
    assert!(query.perms[0].inserted.contains(&2) && !query.perms[0].selected.contains(&2));
}

#[test]
fn set_values() {
    assert_eq!(answer(&[TABLE], "INSERT INTO t VALUES (generate_series(1, 2))"), "0A000");
}

#[test]
fn view_writes() {
    let definitions = [TABLE, "CREATE VIEW v AS SELECT 1", "CREATE RULE r AS ON DELETE TO t DO DELETE FROM v"];
    assert_eq!(answer(&definitions, "SELECT 1"), "55000");
}

#[test]
fn conflict_defaults() {
    let definitions = ["CREATE TABLE t (a int PRIMARY KEY, b int DEFAULT 7)", "CREATE VIEW v AS TABLE t"];
    let text = "INSERT INTO v VALUES (1) ON CONFLICT (a) DO UPDATE SET b = DEFAULT";
    let write = with(&definitions, |runtime| analyze(text, runtime)).unwrap().write.unwrap();
    assert_eq!(write.on_conflict.unwrap().update.unwrap().targets[1].expr.as_const(), Some(&Value::Int4(7)));
}

#[test]
fn domain_checks() {
    assert_eq!(answer(&[], "SELECT lower('É')"), "É");
}

#[test]
fn function_alias() {
    assert_eq!(answer(&[], "SELECT e FROM jsonb_array_elements('[1]') e"), "(1)");
}

#[test]
fn group_keys() {
    assert!(with(&[], |runtime| analyze("SELECT rank() OVER () GROUP BY 1", runtime)).is_ok());
}

#[test]
fn later_jsonpath_methods() {
    assert_eq!(answer(&[], "SELECT '$.lower()'::jsonpath"), "$.lower()");
}

#[test]
fn nested_domains() {
    let types = ["CREATE DOMAIN amount AS int CHECK (VALUE >= 0)", "CREATE TYPE price AS (a amount)"];
    assert_eq!(answer(&types, "SELECT '(-1)'::text::price"), "(-1)");
}

#[test]
fn pg19() {
    assert_eq!(answer(&[], "SELECT '1'::oid8, encode('a', 'base32hex')"), "1|C4======");
}

#[test]
fn only() {
    assert_eq!(deparse(&[TABLE], "SELECT a FROM ONLY t"), deparse(&[TABLE], "SELECT a FROM t"));
}

#[test]
fn regex_locale() {
    assert_eq!(answer(&[], r"SELECT 'É' ~* 'é', 'é' ~ '\w'"), "f|f");
}

#[test]
fn renames() {
    let definitions = [
        "CREATE FUNCTION f() RETURNS int LANGUAGE sql RETURN 1",
        "CREATE FUNCTION g() RETURNS int LANGUAGE sql RETURN f()",
        "ALTER FUNCTION f RENAME TO h",
    ];
    assert_eq!([answer(&definitions[..2], "SELECT 1"), answer(&definitions, "SELECT 1")], ["1", "0A000"]);
}

#[test]
fn row_domains() {
    let definitions =
        [PAIR, "CREATE DOMAIN d AS pair", "CREATE FUNCTION f() RETURNS d LANGUAGE sql AS 'SELECT NULL::d'"];
    assert_eq!(with(&definitions, |runtime| analyze("SELECT * FROM f()", runtime)).unwrap().targets.len(), 1);
}

#[test]
fn row_expansion() {
    let query = with(&[TABLE], |runtime| analyze("SELECT v.* FROM t, LATERAL (VALUES (t.*)) v", runtime));
    assert_eq!(query.unwrap().targets.len(), 1);
}

#[test]
fn stored_in_lists() {
    assert_eq!(answer(&[], "SELECT (1, NULL::int) IN ((1, NULL::int), (2, 2))"), "t");
}

#[test]
fn text_casts() {
    let citext = "CREATE DOMAIN citext AS text";
    let query =
        with(&[citext], |runtime| analyze("SELECT c = 'a'::text, c = 'a' FROM (SELECT NULL::citext) t (c)", runtime));
    let targets = query.unwrap().targets;
    assert!(targets[0].expr.same(&targets[1].expr));
}

#[test]
fn text_search() {
    assert_eq!(answer(&[], "SELECT to_tsvector('simple', '«ÉTÉ»')"), "'«ÉtÉ»':1");
}

#[test]
fn merged_columns() {
    let text = deparse(&[TABLE], "SELECT * FROM t FULL JOIN t u USING (a), t v FULL JOIN t w USING (a)");
    let (select_list, from) = text.split_once("FROM").unwrap();
    assert!(from.contains("USING (a_1)") && !select_list.contains("a_1"), "{text}");
}

#[test]
fn rule_rows() {
    let rule = "CREATE RULE r AS ON INSERT TO u DO INSTEAD INSERT INTO t VALUES (NEW.a)";
    let action = with(&[TABLE, "CREATE TABLE u (a int, unread float8 DEFAULT random())", rule], |runtime| {
        let products = rupg_analyze::query_rewrite(&tree("INSERT INTO u VALUES (1)"), runtime)?.unwrap();
        rupg_analyze::analyze_product(&products[0], runtime, &Params::default())
    });
    assert!(action.unwrap().all_exprs(0).iter().any(|(expr, _)| matches!(expr.kind, rupg_analyze::ExprKind::Func(_))));
}

#[test]
fn stored_locations() {
    let insert =
        with(&["CREATE TABLE u (a int DEFAULT abs(1))"], |runtime| analyze("INSERT INTO u DEFAULT VALUES", runtime));
    assert!(insert.unwrap().targets[0].expr.location.is_some());
}

#[test]
fn view_columns() {
    assert_eq!(answer(&[TABLE, "CREATE VIEW v (c) AS SELECT a FROM t"], "INSERT INTO v (c) VALUES (1)"), "42703");
}

#[test]
fn partition_keys() {
    let type_oid = rupg_types::oid::JSONB;
    let [short, long] = ["1", "1.0"].map(rupg_types::Value::text);
    assert!(rupg_func::compare(type_oid, &short, type_oid, &long).unwrap().is_ne());
}

#[test]
fn later_keywords() {
    assert!(rupg_sql::parse("CREATE TABLE t (system_user text)").is_err());
}

#[test]
fn lsn_output() {
    let (mut text, position) = (Vec::new(), rupg_types::Value::Int8(2));
    with(&[], |runtime| rupg_func::output(rupg_types::oid::PG_LSN, &position, runtime, &mut text)).unwrap();
    assert_eq!(text, b"0/00000002");
}

#[test]
fn computed_fields() {
    let sum = "CREATE FUNCTION total(t) RETURNS int LANGUAGE sql AS 'SELECT $1.a + $1.b'";
    assert_eq!(answer(&[TABLE, sum], "SELECT t.total FROM t"), "42703");
}

#[test]
fn standard_domains() {
    assert_ne!(answer(&[], "SELECT 'a'::information_schema.sql_identifier"), "a");
}
