//! Tests of how utility statements are read from their parse trees.

use analyzer::ddl::{
    DatabaseStatement, Password, PublicationAction, PublicationStatement, RoleName, RoleOptions, RoleStatement, Utility,
};
use pg::{Result, collation::DatabaseLocale, parse};

fn read(text: &str) -> Result<Option<Utility>> {
    Utility::of(&parse(text).unwrap()[0], "postgres")
}

#[test]
fn refusals_name_the_feature() {
    for (text, feature) in [
        ("create text search template t (lexize = f)", "CREATE TEXT SEARCH TEMPLATE"),
        ("create /* table */ access method m type table handler h", "CREATE ACCESS METHOD"),
        ("alter server e rename to f", "ALTER SERVER"),
        ("create or replace trusted language l handler h", "CREATE LANGUAGE"),
    ] {
        let error = read(text).unwrap_err();
        assert_eq!((error.state().as_str(), error.message()), ("0A000", &*format!("{feature} is not supported yet")));
    }
}

#[test]
fn tags_come_from_the_tree() {
    for (text, tag) in [
        ("create /* table */ or replace procedure p() language sql as ''", "CREATE PROCEDURE"),
        ("alter type t rename attribute a to b", "ALTER TYPE"),
        ("alter view v rename a to b", "ALTER VIEW"),
        ("drop materialized view m", "DROP MATERIALIZED VIEW"),
    ] {
        assert!(matches!(read(text), Ok(Some(Utility::Define(found))) if found == tag), "{text}");
    }
}

#[test]
fn role_statements_are_read() {
    let parsed = |text: &str| RoleStatement::of(&parse(text).unwrap()[0]).unwrap();
    let create = parsed("CREATE USER ann SUPERUSER PASSWORD 'pencil' CONNECTION LIMIT 3 VALID UNTIL '2030-01-01'");
    let options = RoleOptions {
        superuser: Some(true),
        can_login: Some(true),
        connection_limit: Some(3),
        password: Some(Password::Said("pencil".into())),
        valid_until: Some("2030-01-01".into()),
        ..RoleOptions::default()
    };
    assert!(!format!("{create:?}").contains("pencil"));
    assert_eq!(create, Some(RoleStatement::Create { name: "ann".into(), options }));

    let options = RoleOptions {
        replication: Some(false),
        bypass_rls: Some(true),
        password: Some(Password::Removed),
        ..RoleOptions::default()
    };
    let alter = parsed("ALTER ROLE CURRENT_USER NOREPLICATION BYPASSRLS PASSWORD NULL");
    assert_eq!(alter, Some(RoleStatement::Alter { role: RoleName::Current, options }));

    let rename = RoleStatement::Rename { role: "a".into(), to: "B".into() };
    assert_eq!(parsed("ALTER GROUP a RENAME TO \"B\""), Some(rename));
    let drop = RoleStatement::Drop { roles: vec!["a".into(), "b".into()], if_exists: true };
    assert_eq!(parsed("DROP USER IF EXISTS a, b"), Some(drop));
    assert_eq!(parsed("CREATE USER MAPPING FOR a SERVER s"), None);

    let state = |text: &str| RoleStatement::of(&parse(text).unwrap()[0]).unwrap_err().state().as_str().to_owned();
    assert_eq!(state("CREATE ROLE a LOGIN NOLOGIN"), "42601");
    assert_eq!(state("GRANT a TO b WITH LOGIN FALSE"), "42601");
    assert_eq!(state("ALTER ROLE a SET work_mem FROM CURRENT"), "0A000");
    assert_eq!(state("DROP ROLE current_user"), "22023");
}

#[test]
fn database_statements_are_read() {
    let statement_of = |text: &str| DatabaseStatement::of(&parse(text).unwrap()[0]);
    let read = |text: &str| statement_of(text).unwrap();
    let create = "CREATE DATABASE \"My\" WITH OWNER = ann ENCODING 'UTF8' TEMPLATE template0 LC_COLLATE = 'C'";
    let some_text = |text: &str| Some(text.to_owned());
    let template = some_text("template0");
    let encoding = some_text("UTF8");

    let Some(DatabaseStatement::Create { locale, .. }) = read(create) else { panic!("{create}") };
    let inherited = DatabaseLocale { collate: "POSIX".to_owned(), ..DatabaseLocale::default() };
    assert_eq!(
        locale.applied_to(inherited.clone(), "postgres").unwrap(),
        DatabaseLocale { collate: "C".to_owned(), ..inherited }
    );

    let expected = DatabaseStatement::Create {
        connection_limit: None,
        name: "My".into(),
        owner: some_text("ann"),
        template,
        encoding,
        locale,
        is_template: false,
        is_rewind: false,
    };
    assert_eq!(read(create), Some(expected));

    let drop = DatabaseStatement::Drop { name: "d".into(), if_exists: true, force: true };
    assert_eq!(read("drop database if exists d with (force)"), Some(drop));
    let rename = DatabaseStatement::Rename { name: "a".into(), to: "b".into() };
    assert_eq!(read("alter database a rename to b"), Some(rename));
    assert_eq!(read("drop table d"), None);
    assert!(statement_of("create database d nonsense 1").is_err());
}

/// Returns the flags for INSERT, UPDATE, DELETE and TRUNCATE that `publish = 'list'` sets.
fn parse_publish_option(list: &str) -> Result<[bool; 4]> {
    let sql = format!("CREATE PUBLICATION p WITH (publish = '{list}')");
    let statement = PublicationStatement::of(&parse(&sql).unwrap()[0], "postgres")?.unwrap();

    let PublicationAction::Create(_, parameters) = statement.action else { panic!("{sql}") };
    Ok(parameters.publish.unwrap())
}

#[test]
fn publish_is_a_list_of_identifiers() {
    assert_eq!(parse_publish_option(" ").ok(), Some([false; 4]));
    assert_eq!(parse_publish_option("Update , \"truncate\"").ok(), Some([false, true, false, true]));
    assert!(["insert,", "insert update", "\"Insert\""].iter().all(|list| parse_publish_option(list).is_err()));
}
