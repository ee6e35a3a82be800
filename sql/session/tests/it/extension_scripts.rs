//! Extensions that are installed from their own control and script files.

use session::LocalSession;

use crate::support::{connect, local, node, rows};

const CONTROL: &str = "default_version = '1.1'\ncomment = 'counts'\nschema = tally\nrequires = 'plpgsql, citext'";
const FIRST_SCRIPT: &str = r"
\echo Use CREATE EXTENSION. \quit
CREATE TABLE counts (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name citext);
INSERT INTO counts (name) VALUES ('first');
SELECT pg_catalog.pg_extension_config_dump('counts', 'WHERE id > 1');
GRANT SELECT ON counts TO PUBLIC;
CREATE FUNCTION old() RETURNS text LANGUAGE sql AS $$ SELECT '@extschema@' $$;
DO $$ BEGIN CREATE VIEW names AS SELECT name FROM counts; END $$;
";
const UPDATE_SCRIPT: &str = "
DROP FUNCTION old();
CREATE FUNCTION total() RETURNS text LANGUAGE sql AS 'SELECT count(*)::text FROM @extschema@.counts';
";
const MEMBERS: &str = "SELECT pg_describe_object(classid, objid, 0) FROM pg_depend \
    WHERE deptype = 'e' AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'tally') ORDER BY 1";

async fn run(session: &mut LocalSession, sql: &str) -> Vec<String> {
    rows(session, sql).await.expect(sql).concat()
}

async fn error_of(session: &mut LocalSession, sql: &str) -> &'static str {
    rows(session, sql).await.expect_err(sql).sqlstate.0
}

async fn store(session: &mut LocalSession, name: &str, contents: &str) {
    run(session, &format!("SELECT FROM flaredb.install_extension_file('{name}', $file${contents}$file$)")).await;
}

#[tokio::test]
async fn an_extension_is_created_updated_and_dropped() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    assert_eq!(error_of(session, "CREATE EXTENSION tally").await, "0A000");
    store(session, "tally.control", CONTROL).await;
    store(session, "tally--1.0.sql", FIRST_SCRIPT).await;
    store(session, "tally--1.0--1.1.sql", UPDATE_SCRIPT).await;
    let versions = "SELECT version FROM pg_available_extension_versions WHERE name = 'tally' ORDER BY 1";
    assert_eq!(run(session, versions).await, ["1.0", "1.1"]);

    assert_eq!(error_of(session, "CREATE EXTENSION tally").await, "42704");
    assert_eq!(error_of(session, "CREATE EXTENSION tally VERSION '2' CASCADE").await, "22023");
    run(session, "CREATE EXTENSION tally VERSION '1.0' CASCADE").await;
    assert_eq!(run(session, "SELECT tally.old()").await, ["tally"]);
    let config = "SELECT extconfig[1]::regclass::text, extcondition[1] FROM pg_extension WHERE extname = 'tally'";
    assert_eq!(run(session, config).await, ["tally.counts", "WHERE id > 1"]);
    let privileges = "SELECT objoid::regclass::text FROM pg_init_privs WHERE privtype = 'e'";
    assert_eq!(run(session, privileges).await, ["tally.counts"]);
    assert_eq!(error_of(session, "DROP FUNCTION tally.old").await, "2BP01");
    assert_eq!(error_of(session, "DROP EXTENSION citext").await, "2BP01");
    assert_eq!(error_of(session, "SELECT pg_extension_config_dump('tally.counts', '')").await, "0A000");

    run(session, "BEGIN; CREATE TABLE tally.mine (); ALTER EXTENSION tally UPDATE; COMMIT").await;
    let members = [
        "function tally.total()",
        "sequence tally.counts_id_seq",
        "table tally.counts",
        "type tally.counts",
        "type tally.counts[]",
        "type tally.names",
        "type tally.names[]",
        "view tally.names",
    ];
    assert_eq!(run(session, MEMBERS).await, members);
    assert_eq!(error_of(session, "ALTER EXTENSION tally UPDATE TO '1.0'").await, "22023");

    run(session, "DROP EXTENSION tally").await;
    let relations = "SELECT relname::text FROM pg_class WHERE relnamespace = 'tally'::regnamespace";
    assert_eq!(run(session, relations).await, ["mine"]);
    run(session, "CREATE EXTENSION tally").await;
    assert_eq!(run(session, "SELECT tally.total()").await, ["1"]);
}

#[tokio::test]
async fn only_the_settings_of_a_script_outlast_it() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    store(session, "a--1.sql", "SET search_path = chosen; SET LOCAL a.b = 'local'").await;
    run(session, "BEGIN; CREATE EXTENSION a").await;
    let settings = "SELECT current_setting(n) FROM unnest('{search_path, a.b, check_function_bodies}'::text[]) n";
    assert_eq!(run(session, settings).await, ["chosen", "local", "on"]);
    run(session, "COMMIT").await;
    assert_eq!(run(session, "SELECT current_setting('search_path')").await, ["chosen"]);
}

#[tokio::test]
async fn a_script_takes_over_no_function_and_needs_a_superuser() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    let function = "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'";
    store(session, "a.control", "default_version = 1").await;
    store(session, "a--1.sql", &function.replace('1', "2")).await;
    run(session, function).await;
    assert_eq!(error_of(session, "CREATE EXTENSION a").await, "55000");
    assert_eq!(error_of(session, "SELECT flaredb.install_extension_file('citext.control', '')").await, "42710");
    assert_eq!(error_of(session, "SELECT flaredb.install_extension_file('../a.sql', '')").await, "22023");

    run(session, "CREATE ROLE ann; SET ROLE ann").await;
    assert_eq!(error_of(session, "CREATE EXTENSION a").await, "42501");
    assert_eq!(error_of(session, "SELECT flaredb.install_extension_file('a.control', NULL)").await, "42501");
}

#[tokio::test]
async fn a_script_adopts_only_members() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    run(session, "PREPARE one AS SELECT 1").await;
    for create in [
        "CREATE TABLE IF NOT EXISTS t ()",
        "CREATE TABLE IF NOT EXISTS filled AS SELECT 1",
        "CREATE TABLE IF NOT EXISTS executed AS EXECUTE one",
        "CREATE SEQUENCE IF NOT EXISTS q",
        "CREATE SCHEMA IF NOT EXISTS s",
        "CREATE COLLATION IF NOT EXISTS c (locale = 'C')",
        "CREATE OR REPLACE VIEW v AS SELECT 1",
        "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'",
    ] {
        store(session, "a--1.sql", &format!("{create}; {create}")).await;
        store(session, "a--1--2.sql", create).await;
        run(session, "CREATE EXTENSION a; ALTER EXTENSION a UPDATE TO '2'").await;
        run(session, "DROP EXTENSION a").await;

        run(session, &format!("BEGIN; {create}")).await;
        assert_eq!(error_of(session, "CREATE EXTENSION a").await, "55000", "{create}");
        run(session, "ROLLBACK").await;
        run(session, create).await;
        assert_eq!(error_of(session, "CREATE EXTENSION a").await, "55000", "{create}");
    }
}

#[tokio::test]
async fn an_update_renames_a_column_that_a_users_view_reads() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    store(session, "a--1.sql", "CREATE TABLE t (x int); INSERT INTO t VALUES (7)").await;
    store(session, "a--1--2.sql", "ALTER TABLE t RENAME x TO y").await;
    run(session, "CREATE EXTENSION a").await;
    run(session, "CREATE VIEW mine AS SELECT x::text FROM t").await;
    run(session, "ALTER EXTENSION a UPDATE TO '2'").await;
    assert_eq!(run(session, "SELECT x FROM mine").await, ["7"]);
}

#[tokio::test]
async fn default_privileges_are_no_initial_privileges() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    store(session, "a--1.sql", "CREATE TABLE plain (); CREATE TABLE granted (); GRANT INSERT ON granted TO PUBLIC")
        .await;
    run(session, "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC").await;
    run(session, "CREATE EXTENSION a").await;
    let privileges = "SELECT objoid::regclass::text FROM pg_init_privs WHERE privtype = 'e'";
    assert_eq!(run(session, privileges).await, ["granted"]);
}

#[tokio::test]
async fn a_local_search_path_ends_with_its_script() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    for (script, path) in [("", "public"), ("SET search_path = chosen;", "chosen")] {
        store(session, "a--1.sql", &format!("{script} SET LOCAL search_path = leaked")).await;
        run(session, "BEGIN; SET LOCAL search_path = public; CREATE EXTENSION a").await;
        assert_eq!(run(session, "SELECT current_setting('search_path')").await, [path]);
        run(session, "ROLLBACK").await;
    }
}

#[tokio::test]
async fn a_required_extension_must_last_until_the_commit() {
    let local = local();
    let node = node(&local).await;
    let (session, other) = (&mut connect(&node), &mut connect(&node));
    store(session, "a.control", "default_version = 1\nrequires = citext").await;
    store(session, "a--1.sql", "SELECT 1").await;
    run(session, "CREATE EXTENSION citext").await;
    run(session, "BEGIN; CREATE EXTENSION a").await;
    run(other, "DROP EXTENSION citext").await;
    error_of(session, "COMMIT").await;
    assert!(run(other, "SELECT extname::text FROM pg_extension WHERE extname = 'a'").await.is_empty());
}

#[tokio::test]
async fn members_are_added_and_dropped() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    let first = "CREATE TABLE t (); SELECT pg_extension_config_dump('t', '');
        CREATE TABLE loose (); ALTER EXTENSION tally DROP TABLE loose";
    let update = "ALTER EXTENSION tally DROP TABLE t; ALTER EXTENSION tally ADD FUNCTION f;
        CREATE OR REPLACE FUNCTION f() RETURNS int RETURN 2";
    store(session, "tally.control", "default_version = 1").await;
    store(session, "tally--1.sql", first).await;
    store(session, "tally--1--2.sql", update).await;
    run(session, "CREATE EXTENSION tally; CREATE EXTENSION citext; CREATE FUNCTION f() RETURNS int RETURN 1").await;
    assert_eq!(run(session, MEMBERS).await, ["table t", "type t", "type t[]"]);

    run(session, "ALTER EXTENSION tally UPDATE TO '2'").await;
    assert_eq!(run(session, MEMBERS).await, ["function f()"]);
    assert!(run(session, "SELECT extname::text FROM pg_extension WHERE extconfig IS NOT NULL").await.is_empty());
    for (change, state) in [
        ("ADD FUNCTION f()", "55000"),
        ("ADD TYPE citext", "55000"),
        ("ADD SCHEMA public", "55000"),
        ("DROP TABLE t", "55000"),
        ("ADD VIEW t", "42809"),
        ("ADD ROLE postgres", "42P17"),
    ] {
        assert_eq!(error_of(session, &format!("ALTER EXTENSION tally {change}")).await, state, "{change}");
    }

    run(session, "DROP EXTENSION tally; TABLE t; TABLE loose").await;
    assert_eq!(error_of(session, "SELECT f()").await, "42883");
}

#[tokio::test]
async fn members_move_with_their_extension() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    let script = "CREATE TYPE c AS (x int); CREATE TYPE r AS RANGE (subtype = int); CREATE TYPE e AS ENUM ('x');
        CREATE TABLE t (id serial, e e); CREATE FUNCTION f(e) RETURNS int RETURN 7";
    store(session, "a.control", "default_version = 1\nrelocatable = true").await;
    store(session, "a--1.sql", script).await;
    store(session, "b.control", "default_version = 1\nrequires = a\nno_relocate = a").await;
    store(session, "b--1.sql", "").await;
    run(session, "CREATE EXTENSION b CASCADE; CREATE SCHEMA s; CREATE VIEW mine AS SELECT f(e)::text FROM t").await;
    assert_eq!(error_of(session, "ALTER EXTENSION a SET SCHEMA s").await, "0A000");
    assert_eq!(error_of(session, "ALTER EXTENSION b SET SCHEMA s").await, "0A000");

    run(session, "DROP EXTENSION b; ALTER EXTENSION a SET SCHEMA s").await;
    run(session, "INSERT INTO s.t (e) VALUES ('x'::s.e)").await;
    assert_eq!(run(session, "SELECT f, s.f('x')::text, last_value::text FROM mine, s.t_id_seq").await, ["7", "7", "1"]);

    assert_eq!(run(session, "SELECT s.r_multirange(s.r(1, 2))::text, '{}'::s.c[]::text").await, ["{[1,2)}", "{}"]);

    run(session, "ALTER TABLE s.t SET SCHEMA public; CREATE SCHEMA other").await;
    assert_eq!(error_of(session, "ALTER EXTENSION a SET SCHEMA other").await, "0A000");
}

#[tokio::test]
async fn only_the_script_of_a_trusted_extension_runs_as_a_superuser() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1\ntrusted = true\nrelocatable = true").await;
    store(session, "a--1--4.sql", "CREATE FUNCTION f() RETURNS int RETURN 1").await;
    store(session, "a--1.sql", "CREATE TABLE t AS SELECT current_user::text u, '@extowner@' o").await;
    store(session, "a--1--2.sql", "SELECT 1 / 0").await;
    store(session, "a--1--3.sql", "").await;
    store(session, "a--3.control", "trusted = false").await;
    run(session, "CREATE ROLE ann; CREATE TABLE foreign_table (); SET ROLE ann").await;
    assert_eq!(error_of(session, "CREATE EXTENSION a").await, "42501");

    let grant = "DO $$ BEGIN EXECUTE format('GRANT CREATE ON DATABASE %I TO ann', current_database()); END $$";
    run(session, &format!("RESET ROLE; {grant}; SET ROLE ann")).await;
    run(session, "CREATE EXTENSION a").await;
    assert_eq!(error_of(session, "ALTER EXTENSION a UPDATE TO '2'").await, "22012");
    assert_eq!(error_of(session, "ALTER EXTENSION a UPDATE TO '3'").await, "42501");
    assert_eq!(error_of(session, "ALTER EXTENSION a ADD TABLE foreign_table").await, "42501");
    assert_eq!(error_of(session, "TABLE t").await, "42501");
    run(session, "ALTER EXTENSION a UPDATE TO '4'; CREATE SCHEMA own").await;
    assert_eq!(error_of(session, "ALTER EXTENSION a SET SCHEMA own").await, "42501");

    run(session, "RESET ROLE").await;
    let owners = "SELECT u, o, extowner::regrole::text FROM t, pg_extension WHERE extname = 'a'";
    assert_eq!(run(session, owners).await, ["postgres", "ann", "ann"]);
}

#[tokio::test]
async fn the_user_does_not_choose_what_a_backslash_means_in_a_script() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    store(session, "a--1.sql", r"CREATE TABLE t (n int); DO $$ BEGIN INSERT INTO t VALUES (length('\t')); END $$")
        .await;

    run(session, "SET standard_conforming_strings = off").await;
    run(session, "CREATE EXTENSION a").await;
    let outcome = "SELECT n::text, current_setting('standard_conforming_strings') FROM t";
    assert_eq!(run(session, outcome).await, ["2", "off"]);
}

#[tokio::test]
async fn a_version_has_its_own_requirements_and_update_paths() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    store(session, "a--4.control", "requires = citext").await;
    for versions in ["1", "1--2", "1--3", "2--4", "3--4"] {
        store(session, &format!("a--{versions}.sql"), "").await;
    }
    let paths = "SELECT coalesce(path, 'none') FROM pg_extension_update_paths('a') WHERE target = '4' OR source = '4'";
    assert_eq!(run(session, paths).await, ["1--2--4", "2--4", "3--4", "none", "none", "none"]);

    run(session, "CREATE EXTENSION a").await;
    assert_eq!(error_of(session, "ALTER EXTENSION a UPDATE TO '4'").await, "42704");
    run(session, "DROP EXTENSION a; CREATE EXTENSION a VERSION '4' CASCADE").await;
    assert_eq!(error_of(session, "DROP EXTENSION citext").await, "2BP01");
}

#[tokio::test]
async fn a_script_stays_within_its_extension_and_its_transaction() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    for (script, state) in [
        ("DROP EXTENSION a", "55000"),
        ("DROP SCHEMA public CASCADE", "55000"),
        ("CREATE EXTENSION citext", "0A000"),
        ("COMMIT", "0A000"),
        ("VACUUM", "25001"),
        ("DISCARD ALL", "25001"),
    ] {
        store(session, "a--1.sql", &format!("CREATE TABLE t (); {script}")).await;
        assert_eq!(error_of(session, "CREATE EXTENSION a").await, state, "{script}");
        assert_eq!(error_of(session, "TABLE t").await, "42P01", "{script}");
    }

    store(session, "a--1.sql", "CREATE EXTENSION IF NOT EXISTS a").await;
    run(session, "CREATE EXTENSION a").await;
}

#[tokio::test]
async fn the_grants_of_an_update_are_initial_privileges() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    store(session, "a.control", "default_version = 1").await;
    store(session, "a--1.sql", "CREATE TABLE t (x int, y int); GRANT UPDATE (x) ON t TO PUBLIC").await;
    store(session, "a--1--2.sql", "GRANT SELECT ON t TO PUBLIC").await;
    run(session, "CREATE EXTENSION a; GRANT UPDATE (y) ON t TO PUBLIC; ALTER EXTENSION a UPDATE TO '2'").await;
    let privileges = "SELECT objsubid || ' ' || initprivs::text FROM pg_init_privs WHERE privtype = 'e' ORDER BY 1";
    assert_eq!(run(session, privileges).await, ["0 {postgres=arwdDxtm/postgres,=r/postgres}", "1 {=w/postgres}"]);
}

#[tokio::test]
async fn the_files_may_be_larger_than_one_record() {
    let local = local();
    let node = node(&local).await;
    let session = &mut connect(&node);
    let store_large = |version: u32, mebibytes: u32| {
        let script = format!("repeat(' ', {mebibytes} << 20) || 'CREATE TABLE t{version} ()'");
        format!("SELECT FROM flaredb.install_extension_file('a--{version}.sql', {script})")
    };
    store(session, "a.control", "default_version = 1").await;
    for version in 1..=3 {
        run(session, &store_large(version, 3)).await;
    }
    assert_eq!(error_of(session, &store_large(4, 24)).await, "54000");
    run(session, "CREATE EXTENSION a VERSION '3'; TABLE t3").await;
}

#[tokio::test]
async fn files_may_have_a_byte_order_mark_and_any_line_ends() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    let control = "\u{feff}# note\ndefault_version = '1'\ncomment = 'a\\nb'\n";
    let script = "\u{feff}\\echo Use CREATE EXTENSION. \\quit\n-- note\nCREATE VIEW v AS SELECT 'c\nd'::text;\n";

    for line_end in ["\n", "\r\n", "\r"] {
        store(session, "a.control", &control.replace('\n', line_end)).await;
        store(session, "a--1.sql", &script.replace('\n', line_end)).await;
        run(session, "CREATE EXTENSION a").await;
        let texts = "SELECT comment, v.* FROM pg_available_extensions, v WHERE name = 'a'";
        assert_eq!(run(session, texts).await, ["a\nb", "c\nd"]);
        run(session, "DROP EXTENSION a").await;
    }
}

#[tokio::test]
async fn an_error_in_a_script_names_its_file_and_line() {
    let local = local();
    let session = &mut connect(&node(&local).await);
    store(session, "a.control", "default_version = '2'").await;
    store(session, "a--1.sql", "").await;

    for (statement, line, inner, context) in [
        ("-- é\nSELECT\n1 / 0", 5, None, "SQL statement \"SELECT\n1 / 0\"\n"),
        ("COMMIT", 4, None, "SQL statement \"COMMIT\"\n"),
        ("SELECT nothing", 4, Some(("SELECT nothing", 8)), ""),
        ("SELECT 'é' FROM\nFROM", 4, Some(("SELECT 'é' FROM\nFROM;", 17)), ""),
    ] {
        store(session, "a--1--2.sql", &format!("\\echo no\nSELECT 1;\n\n{statement};\nSELECT 2;\n")).await;
        let error = rows(session, "CREATE EXTENSION a").await.unwrap_err();
        assert_eq!(error.place, Some(format!("{context}extension script file \"a--1--2.sql\", near line {line}")));
        assert_eq!(error.inner, inner.map(|(text, position)| (text.to_owned(), Some(position))));
    }
}
