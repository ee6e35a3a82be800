//! Tests of the options of CREATE and ALTER SEQUENCE.

use analyzer::ddl::{Ddl, SequenceOptions, Utility};
use catalog::{CatalogSnapshot, error::SqlState, types::PgType};
use ddl::object::sequence::{apply_alter_options, described};

fn options(sql: &str) -> SequenceOptions {
    let Ok(Some(Utility::Ddl(ddl))) = Utility::of(&pg::parse(sql).unwrap()[0], "postgres") else { panic!("{sql}") };
    match *ddl {
        Ddl::CreateSequence(create) => create.options,
        Ddl::AlterSequence(alter) => alter.options,
        other => panic!("{other:?}"),
    }
}

#[test]
fn limits_are_postgresqls() {
    let catalog = CatalogSnapshot::default();
    let make = |sql: &str| described(&options(sql), PgType::Int8, &catalog);
    let down = make("create sequence s as smallint increment -3").unwrap();
    assert_eq!((down.options.min, down.options.max, down.first), (-32768, -1, -1));
    for (sql, message) in [
        ("create sequence s increment 0", "INCREMENT must not be zero"),
        ("create sequence s minvalue 5 maxvalue 5", "MINVALUE (5) must be less than MAXVALUE (5)"),
        ("create sequence s start 0", "START value (0) cannot be less than MINVALUE (1)"),
        ("create sequence s cache 0", "CACHE (0) must be greater than zero"),
        (
            "create sequence s as int2 maxvalue 99999",
            "MAXVALUE (99999) is out of range for sequence data type smallint",
        ),
        ("create sequence s as text", "sequence type must be smallint, integer, or bigint"),
    ] {
        let error = make(sql).expect_err(sql);
        assert_eq!((error.sqlstate, &*error.message), (SqlState::INVALID_PARAMETER_VALUE, message));
    }
    let big = make("create sequence s").unwrap();
    let small = apply_alter_options(&big, &options("alter sequence s as integer"), &catalog).unwrap();
    assert_eq!((small.options.min, small.options.max), (1, i32::MAX.into()));
}
