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
    let members = ["function tally.total()", "sequence tally.counts_id_seq", "table tally.counts", "view tally.names"];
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
