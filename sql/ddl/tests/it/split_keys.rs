//! Tests of the keys at which a SPLIT clause splits a table.

use catalog::{
    error::{SqlResult, SqlState},
    types::{Datum, FormatSettings},
};
use ddl::table::{create_table, split_keys::keys};
use proto::keyspace;
use scalar::Env;
use syntax::split_points::Target;
use table::codec::TableCodec;

/// Returns the values of the first column at which a CREATE TABLE … SPLIT splits, and whether it raises a notice.
/// The splits at the table's start and end are left out.
fn borders(sql: &str) -> SqlResult<(Vec<Datum>, bool)> {
    let Some(split) = syntax::split_points::parse(sql, "postgres")? else { panic!("{sql}") };
    let Target::Create(create) = &split.target else { panic!("{sql}") };
    let table = create_table::described(create, &catalog::CatalogSnapshot::default())?;
    let settings = FormatSettings::default();
    let found = keys(&table, None, &split.borders, &Env { row: &[], params: &[], now_us: 0, settings: &settings })?;
    let codec = TableCodec::new(&table);
    let inner = found.keys.iter().filter(|key| key.len() > keyspace::PREFIX_LEN);
    let values = inner.map(|key| codec.decode_key(key).map(|row| row[0].clone()));
    Ok((values.collect::<SqlResult<_>>()?, found.remark.is_some()))
}

#[test]
fn regions_get_as_many_values_each() {
    let ints = |sql: &str| borders(sql).expect(sql);
    let (found, remark) = ints("CREATE TABLE t (a int PRIMARY KEY) SPLIT INTO 4 BETWEEN 0 AND 999");
    assert_eq!((found, remark), (vec![Datum::Int4(250), Datum::Int4(500), Datum::Int4(750)], false));
    let (found, remark) = ints("CREATE TABLE t (a bigint PRIMARY KEY) SPLIT INTO 2");
    assert_eq!((found, remark), (vec![Datum::Int8(0)], true));
    let (found, remark) = ints("CREATE TABLE t (a uuid PRIMARY KEY, b int) SPLIT INTO 2");
    assert!(matches!(&found[..], [Datum::Uuid(half)] if half[..2] == [0x7f, 0xff]) && !remark, "{found:?}");
    assert_eq!(ints("CREATE TABLE t (a int2 PRIMARY KEY) SPLIT INTO 1").0, []);
    let (found, _) = ints("CREATE TABLE t (a int PRIMARY KEY) SPLIT AT VALUES (7), (-1 - 1)");
    assert_eq!(found, [Datum::Int4(7), Datum::Int4(-2)]);
}

#[test]
fn a_clause_makes_at_most_500_regions() {
    let border_count = |clause: &str| {
        let outcome = borders(&format!("CREATE TABLE t (a int PRIMARY KEY) SPLIT {clause}"));
        outcome.map(|(found, _)| found.len()).map_err(|error| error.sqlstate)
    };
    let at_values =
        |count: usize| format!("AT VALUES {}", Vec::from_iter((0..count).map(|n| format!("({n})"))).join(", "));

    assert_eq!(border_count("INTO 500"), Ok(499));
    assert_eq!(border_count(&at_values(499)), Ok(499));
    assert_eq!(border_count(&at_values(500)), Err(SqlState::INVALID_PARAMETER_VALUE));
}

#[test]
fn what_cannot_be_is_refused() {
    for (sql, state) in [
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT INTO 0", SqlState::INVALID_PARAMETER_VALUE),
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT INTO 501", SqlState::INVALID_PARAMETER_VALUE),
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT INTO 9 BETWEEN 1 AND 3", SqlState::INVALID_PARAMETER_VALUE),
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT INTO 2 BETWEEN 3 AND 1", SqlState::INVALID_PARAMETER_VALUE),
        ("CREATE TABLE t (a int) SPLIT INTO 2", SqlState::INVALID_PARAMETER_VALUE),
        ("CREATE TABLE t (a text PRIMARY KEY) SPLIT INTO 2", SqlState::FEATURE_NOT_SUPPORTED),
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT AT VALUES (1, 2)", SqlState::SYNTAX_ERROR),
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT AT VALUES (NULL)", SqlState::NULL_VALUE_NOT_ALLOWED),
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT AT VALUES ('x')", SqlState::INVALID_TEXT_REPRESENTATION),
        ("CREATE TABLE t (a int PRIMARY KEY) SPLIT AT VALUES (99999999999)", SqlState::NUMERIC_VALUE_OUT_OF_RANGE),
    ] {
        assert_eq!(borders(sql).expect_err(sql).sqlstate, state, "{sql}");
    }
}
