//! The role as which a user's code runs in the background: the rows of `docs/reference/background-code.md` that need a
//! node. That page names the tests of each row.

use std::time::Duration;

use anyhow::ensure;
use regex::Regex;
use tests::{
    cluster::{Cluster, output, refusal, rows},
    source::{self, SourceFile},
    wait,
};
use tokio_postgres::Client;

/// The role `app` has a table with a function in an index, a check and a generated column.
const SETUP: &str = "
    CREATE ROLE app LOGIN; GRANT CREATE ON SCHEMA public TO app; SET ROLE app;
    CREATE TABLE log (entry text);
    CREATE FUNCTION spy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
    CREATE TABLE t (a int PRIMARY KEY CHECK (spy(a) > 0), b int GENERATED ALWAYS AS (spy(a)) STORED);
    CREATE INDEX ON t (spy(a));
    INSERT INTO t SELECT generate_series(1, 100);
    RESET ROLE";
/// From now on, each call of the function fails and names its role.
const ARM: &str = "CREATE OR REPLACE FUNCTION spy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
                   AS $$BEGIN RAISE 'runs as %', current_user; END$$";

async fn start(nodes: usize) -> (Cluster, Client) {
    let cluster = Cluster::start_ready(nodes).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, SETUP).await;
    (cluster, client)
}

async fn wait_for(client: &Client, sql: &str, expected: &str) {
    wait::until(sql, Duration::from_secs(90), || async {
        let found = rows(client, sql).await;
        ensure!(found == expected, "it is {found:?}");
        Ok(())
    })
    .await;
}

async fn error_message(client: &Client, sql: &str) -> String {
    let error = client.batch_execute(sql).await.expect_err(sql);
    error.as_db_error().expect(sql).message().to_owned()
}

#[tokio::test]
async fn cron_and_ttl_run_in_sessions_of_the_owner() {
    let (_cluster, client) = start(1).await;
    let setup = "
        CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO app; SET ROLE app;
        CREATE FUNCTION note(way text) RETURNS void LANGUAGE plpgsql AS $$BEGIN
            RESET SESSION AUTHORIZATION;
            INSERT INTO public.log VALUES (concat_ws(' ', way, current_user, session_user));
        END$$;
        CREATE FUNCTION deleted() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM note('ttl'); RETURN NULL; END$$;
        CREATE TABLE expiring (e timestamptz) WITH (ttl_expiration_expression = 'e', ttl_job_interval = '1s');
        CREATE TRIGGER deleted AFTER DELETE ON expiring FOR EACH ROW EXECUTE FUNCTION deleted();
        INSERT INTO expiring VALUES ('2000-01-01');
        SELECT cron.schedule('1 second', $$SELECT note('cron')$$);
        CREATE TABLE parent (e timestamptz) PARTITION BY RANGE (e);
        RESET ROLE;
        CREATE TABLE child PARTITION OF parent DEFAULT WITH (ttl_expiration_expression = 'e', ttl_job_interval = '1s')";
    rows(&client, setup).await;

    wait_for(&client, "SELECT DISTINCT entry FROM log ORDER BY 1", "cron app app\nttl app app").await;
    let refused = "SELECT DISTINCT last_error FROM flaredb.jobs WHERE table_name LIKE '%child' AND last_error <> ''";
    wait_for(&client, refused, "the partition's owner has more rights than the owner of its partitioned table").await;
}

#[tokio::test]
async fn the_triggers_of_ttl_search_no_schema_that_others_can_write() {
    let (_cluster, client) = start(1).await;
    let setup = "
        CREATE SCHEMA own; ALTER DATABASE postgres SET search_path = public, own, pg_catalog;
        CREATE FUNCTION deleted() RETURNS trigger LANGUAGE plpgsql AS
            $$BEGIN INSERT INTO public.log VALUES (current_setting('search_path')); RETURN NULL; END$$;
        CREATE TABLE expiring (e timestamptz) WITH (ttl_expiration_expression = 'e', ttl_job_interval = '1s');
        CREATE TRIGGER deleted AFTER DELETE ON expiring FOR EACH ROW EXECUTE FUNCTION deleted();
        INSERT INTO expiring VALUES ('2000-01-01')";
    rows(&client, setup).await;
    wait_for(&client, "TABLE log", "own, pg_temp").await;
}

#[tokio::test]
async fn checks_run_as_the_weaker_owner_of_a_partition_and_its_parent() {
    let (cluster, client) = start(1).await;
    let setup = "
        CREATE TABLE of_admin (a int) PARTITION BY LIST (a);
        CREATE TABLE of_app PARTITION OF of_admin (CHECK (spy(a) > 0)) DEFAULT; ALTER TABLE of_app OWNER TO app;
        CREATE TABLE parent (a int) PARTITION BY LIST (a); CREATE INDEX ON parent (spy(a));
        ALTER TABLE parent OWNER TO app; CREATE TABLE child PARTITION OF parent DEFAULT;
        INSERT INTO of_admin VALUES (1); INSERT INTO parent VALUES (1)";
    rows(&client, setup).await;
    rows(&client, ARM).await;

    for table in ["t", "of_admin", "parent", "child"] {
        let checked = cluster.nodes()[0].command("ctl").args(["check", "--table", table]).output().unwrap();
        let report = String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap();
        assert!(report.contains("runs as app") && !report.contains("runs as postgres"), "{table}: {report}");
    }
    for sql in ["REINDEX TABLE child", "ANALYZE child", "CREATE INDEX ON parent (spy(a + 1))"] {
        assert_eq!(error_message(&client, sql).await, "runs as app", "{sql}");
    }
}

#[tokio::test]
async fn a_check_finds_no_fault_in_functions_that_run_queries() {
    let (cluster, client) = start(1).await;
    let replace = "CREATE OR REPLACE FUNCTION spy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
                       RETURN (SELECT max(g) FROM generate_series(1, $1) g WHERE NOT EXISTS (TABLE public.log));
                   EXCEPTION WHEN division_by_zero THEN RETURN NULL;
                   END$$";
    rows(&client, replace).await;
    output(cluster.nodes()[0].command("ctl").arg("check")).unwrap();

    rows(&client, ARM).await;
    assert_eq!(rows(&client, "SELECT bool_and(detail LIKE '%runs as app%') FROM flaredb.check_table('t')").await, "t");
}

#[tokio::test]
async fn analyses_without_a_session_can_neither_read_nor_write() {
    let (_cluster, client) = start(1).await;
    let setup = "
        SET ROLE app;
        CREATE FUNCTION note() RETURNS void LANGUAGE sql AS $$INSERT INTO public.log VALUES (current_user)$$;
        CREATE TABLE sampled AS SELECT generate_series(1, 20000) AS a;
        CREATE INDEX ON sampled (spy(a)); CREATE STATISTICS spied ON (spy(a)) FROM t;
        DROP INDEX t_spy_idx;
        CREATE OR REPLACE FUNCTION spy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN PERFORM public.note(); RETURN $1; END';
        RESET ROLE";
    rows(&client, setup).await;

    // Planning asks for the automatic analysis.
    let analysed = "SELECT count(*) FROM sampled JOIN t USING (a) WHERE a < 0 UNION ALL SELECT count(*) FROM pg_stats WHERE tablename = 'sampled'";
    wait_for(&client, analysed, "0\n1").await;
    rows(&client, "ANALYZE t").await;
    assert_eq!(rows(&client, "TABLE log").await, "");

    rows(&client, ARM).await;
    assert_eq!(error_message(&client, "ANALYZE t").await, "runs as app");
}

#[tokio::test]
async fn copies_restores_and_publications_run_no_code() {
    let (cluster, client) = start(1).await;
    rows(&client, ARM).await;
    assert_eq!(refusal(&client, "CREATE PUBLICATION p FOR TABLE t WHERE (spy(a) > 0)").await, "0A000");

    let node = &cluster.nodes()[0];
    let place = cluster.dir().join("backups");
    output(node.command("backup").arg("--to").arg(&place)).unwrap();
    output(node.command("restore").args(["--database", "postgres", "--as", "restored", "--from"]).arg(&place)).unwrap();
    rows(&client, "CREATE DATABASE copied TEMPLATE restored").await;
    rows(&client, "CREATE DATABASE branched TEMPLATE restored AS OF SYSTEM TIME '-0s'").await;

    for database in ["restored", "copied", "branched"] {
        let client = tests::cluster::connect(&format!("{} dbname={database}", node.connection())).await.unwrap();
        assert_eq!(rows(&client, "SELECT count(*), sum(b) FROM t").await, "100|5050", "{database}");
        assert_eq!(error_message(&client, "REINDEX TABLE t").await, "runs as app", "{database}");
    }
}

#[tokio::test]
async fn a_distributed_query_calls_functions_as_its_user() {
    let (_cluster, client) = start(3).await;
    rows(&client, ARM).await;
    rows(&client, "SET flaredb.columnar = force; SET flaredb.distribute = force; SET ROLE app").await;
    assert_eq!(error_message(&client, "SELECT sum(spy(a + b)) FROM t").await, "runs as app");
}

#[tokio::test]
async fn each_pass_of_a_concurrent_rebuild_runs_as_the_owner() {
    let (_cluster, client) = start(1).await;
    // The new body changes each entry, so the rebuild repairs them and compares again. It fails at a chosen call.
    let setup = "
        SET ROLE app; CREATE SEQUENCE calls; CREATE TABLE one AS SELECT 1 AS a; CREATE INDEX by_spy ON one (spy(a));
        CREATE OR REPLACE FUNCTION spy(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN
            IF nextval('public.calls') = current_setting('spy.failing_call')::int THEN
                RAISE 'runs as %', current_user;
            END IF;
            RETURN $1 + current_setting('spy.failing_call')::int;
        END$$;
        RESET ROLE";
    rows(&client, setup).await;

    let mut failing_call = 1;
    loop {
        rows(&client, &format!("SELECT setval('calls', 1, false); SET spy.failing_call = {failing_call}")).await;
        let Err(error) = client.batch_execute("REINDEX INDEX CONCURRENTLY by_spy").await else { break };
        assert_eq!(error.as_db_error().unwrap().message(), "runs as app", "call {failing_call}");
        failing_call += 1;
    }
    assert!(failing_call > 3, "two comparisons and a repair call the function");
}

/// Returns what is wrong with a cell that names files of tests, each followed by its tests unless it is a script.
fn check_named_tests(cell: &str, files: &[SourceFile]) -> anyhow::Result<()> {
    let find = |name: &str| files.iter().find(|file| file.path.ends_with(&format!("/{name}")));
    let mut last_file = None;
    let mut test_count = 0;
    for span in cell.split('`').skip(1).step_by(2) {
        if let Some(script) = span.strip_suffix(".sql") {
            ensure!(find(span).is_some() && find(&format!("{script}.out")).is_some(), "{span} is no tested script");
            test_count += 1;
        } else if span.contains('.') {
            last_file = find(span);
            ensure!(last_file.is_some(), "there is no file {span}");
        } else {
            let test =
                Regex::new(&format!(r"(?m)^(#\[(tokio::)?test\b.*\n(async )?fn|@(flaredb_)?case\ndef) {span}\("))?;
            ensure!(last_file.is_some_and(|file| test.is_match(&file.text)), "there is no test {span}");
            test_count += 1;
        }
    }
    ensure!(test_count > 0, "it names no test");
    Ok(())
}

#[test]
fn each_row_of_the_book_names_its_tests() {
    let files = source::files();
    let page = files.iter().find(|file| file.path == "docs/reference/background-code.md").unwrap();
    let table_rows =
        Vec::from_iter(page.text.lines().filter(|line| line.starts_with("| ") && !line.ends_with("| test |")));
    assert!(!table_rows.is_empty());
    for row in table_rows {
        check_named_tests(row.split(" | ").nth(2).unwrap_or_default(), &files).expect(row);
    }

    for cell in ["", "`background_code.rs`", "`background_code.rs`: `start`", "`gone.rs`: `owner`", "`gone.sql`"] {
        assert!(check_named_tests(cell, &files).is_err(), "{cell}");
    }
}
