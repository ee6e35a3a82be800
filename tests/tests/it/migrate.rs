//! `flaredb migrate` from the system's PostgreSQL: its report, the settings, and the fence of its cut-over.
//! `./dev compat migrate` adds load and faults, and `./dev compat migrate-cluster` a FlareDB source.

use std::process::{Command, Stdio};

use tests::{
    cluster::{self, Cluster, connect, refusal, rows},
    postgres::Postgres,
};
use tokio_postgres::Client;

const READ_ONLY: &str = "25006";

struct Servers {
    postgres: Postgres,
    cluster: Cluster,
}

impl Servers {
    /// Starts both servers, and runs each of `setup` in the source's database `postgres`.
    async fn start(setup: &[&str]) -> Servers {
        let cluster = Cluster::launch(1);
        let postgres = Postgres::start();
        let admin = postgres.connect().await.unwrap();
        for statement in setup {
            rows(&admin, statement).await;
        }
        rows(&admin, "SELECT pg_reload_conf()").await;

        cluster.wait_ready().await;
        Servers { postgres, cluster }
    }

    async fn source(&self, database: &str, role: &str) -> Client {
        connect(&format!("{} user={role}", self.postgres.connection(database))).await.unwrap()
    }

    async fn target(&self, database: &str, role: &str) -> Client {
        let port = self.cluster.nodes()[0].sql_port();
        connect(&format!("host=127.0.0.1 port={port} dbname={database} user={role}")).await.unwrap()
    }

    /// Runs the command, checks whether it succeeds, and that it prints each of `expected`. Returns its output.
    fn migrate(&self, from: (&str, &str), flags: &str, succeeds: bool, expected: &[&str]) -> String {
        let (database, role) = from;
        let mut command = Command::new(cluster::binary());
        command.args(["migrate", "--quiet-period=1s", "--from"]);
        command.arg(format!("{} user={role}", self.postgres.connection(database)));
        command.arg(format!("--to=127.0.0.1:{}", self.cluster.nodes()[0].sql_port()));

        let done = command.args(flags.split(' ')).stdin(Stdio::null()).output().unwrap();
        let output = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
        assert_eq!(done.status.success(), succeeds, "{output}");
        for words in expected {
            assert!(output.contains(words), "no {words:?} in {output}");
        }
        output
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cut_over_closes_the_source_without_a_superuser() {
    const FROM: (&str, &str) = ("shop", "keeper");

    let roles = "CREATE ROLE keeper LOGIN REPLICATION; CREATE ROLE app LOGIN";
    let servers = Servers::start(&[roles, "CREATE DATABASE shop OWNER keeper"]).await;
    let schema = "CREATE TABLE sale (id serial PRIMARY KEY) PARTITION BY RANGE (id);
                  CREATE TABLE sale_all PARTITION OF sale DEFAULT; CREATE TABLE note (n int);
                  INSERT INTO sale DEFAULT VALUES; GRANT ALL ON sale, sale_all, sale_id_seq, note TO app";
    rows(&servers.source("shop", "keeper").await, schema).await;

    let app = servers.source("shop", "app").await;
    rows(&app, "SELECT lo_create(7)").await;
    servers.migrate(FROM, "--check", false, &["cannot read large objects (1) of the role app"]);
    rows(&app, "GRANT SELECT ON LARGE OBJECT 7 TO keeper").await;

    // A client that cannot be ended stops the cut-over, which then leaves the source as it was.
    servers.migrate(FROM, "--cut-over", false, &["of the role app", "pg_signal_backend"]);
    rows(&app, "INSERT INTO sale DEFAULT VALUES").await;
    rows(&servers.source("shop", "app").await, "INSERT INTO note VALUES (1)").await;

    rows(&servers.source("postgres", "postgres").await, "GRANT pg_signal_backend TO keeper").await;
    let superuser = servers.source("shop", "postgres").await;
    let output = servers.migrate(FROM, "--cut-over", true, &["is read-only", "--abort", "is complete"]);
    assert!(app.batch_execute("INSERT INTO note VALUES (2)").await.is_err());
    assert_eq!(refusal(&superuser, "SET session_replication_role = replica; DELETE FROM note").await, READ_ONLY);

    let app = servers.source("shop", "app").await;
    assert_eq!(refusal(&app, "SELECT nextval('sale_id_seq')").await, READ_ONLY);
    rows(&app, "SET default_transaction_read_only = off").await;
    for write in ["INSERT INTO sale DEFAULT VALUES", "UPDATE sale_all SET id = 9", "TRUNCATE note"] {
        assert_eq!(refusal(&app, write).await, READ_ONLY, "{write}");
    }
    assert_eq!(rows(&app, "SELECT count(*) FROM sale").await, "2");

    // The fence has not moved with the schema.
    let moved = servers.target("shop", "app").await;
    assert_eq!(rows(&moved, "INSERT INTO sale SELECT 3 FROM note; SELECT count(*) FROM sale").await, "3");

    let undo = output.lines().find(|line| line.contains("DROP SCHEMA")).unwrap();
    rows(&servers.source("shop", "keeper").await, &undo.replace("COMMIT", "DELETE FROM note; ROLLBACK")).await;
    servers.migrate(FROM, "--abort", true, &["takes writes again"]);
    rows(&servers.source("shop", "app").await, "INSERT INTO sale DEFAULT VALUES").await;
    servers.migrate(FROM, "--cut-over", false, &["writable since its cut-over"]);
    servers.migrate(FROM, "--restart", false, &["passed its cut-over"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_connection_computes_as_at_the_source() {
    const FROM: (&str, &str) = ("shop", "postgres");

    let servers = Servers::start(&[
        "CREATE ROLE app LOGIN; ALTER ROLE ALL SET lock_timeout = '33s'; ALTER ROLE app SET bytea_output = escape",
        "CREATE DATABASE shop",
        "ALTER DATABASE shop SET IntervalStyle = iso_8601; ALTER ROLE postgres SET xmlbinary = hex",
        "ALTER SYSTEM SET default_transaction_isolation = serializable",
        "ALTER SYSTEM SET IntervalStyle = sql_standard",
        "ALTER SYSTEM SET DateStyle = German",
        "ALTER SYSTEM SET array_nulls = off",
        "ALTER SYSTEM SET work_mem = '9MB'",
        "ALTER SYSTEM SET search_path = 'My Schema', public",
        "GRANT SET ON PARAMETER session_replication_role TO app",
    ])
    .await;
    let schema = "
        CREATE EXTENSION fuzzystrmatch SCHEMA public; CREATE TABLE list (id int PRIMARY KEY, items text[]);
        INSERT INTO list VALUES (1, ARRAY[NULL, 'NULL']); GRANT SELECT ON list TO app;
        CREATE FUNCTION sound(text) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN dmetaphone($1); END';
        CREATE FUNCTION rotate() RETURNS void LANGUAGE plpgsql AS $$BEGIN EXECUTE 'SELECT pg_switch_wal()'; END$$;
        CREATE FUNCTION fine(text) RETURNS text LANGUAGE plpgsql AS 'BEGIN /* metaphone() */ RETURN soundex($1); END'";
    rows(&servers.source("shop", "postgres").await, schema).await;
    let operator = servers.target("postgres", "postgres").await;
    rows(&operator, "ALTER SYSTEM SET extra_float_digits = 0").await;

    let findings =
        ["work_mem", "array_nulls", "ON PARAMETER session_replication_role", "uses dmetaphone", "uses pg_switch_wal"];
    let report = servers.migrate(FROM, "--check", false, &findings);
    assert!(!report.contains("public.fine") && !report.contains("accepts the whole schema"), "{report}");

    servers.migrate(FROM, "--cut-over --skip-refused", true, &["is complete"]);
    let query = "SHOW default_transaction_isolation; SHOW lock_timeout; SHOW search_path; SHOW xmlbinary;
                 SELECT date '2026-03-04', interval '1 day', 'é'::bytea, 0.1::float8 + 0.2, * FROM list";
    for role in ["app", "postgres"] {
        let expected = rows(&servers.source("shop", role).await, query).await;
        assert!(expected.starts_with("serializable\n33s\n"), "{expected}");
        assert_eq!(rows(&servers.target("shop", role).await, query).await, expected);
    }

    let other_database = servers.target("postgres", "postgres").await;
    assert_eq!(rows(&other_database, "SHOW lock_timeout; SHOW xmlbinary").await, "0\nbase64");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_whole_server_moves_and_keeps_its_order_of_text() {
    const FROM: (&str, &str) = ("postgres", "postgres");

    let servers = Servers::start(&[
        "CREATE ROLE app LOGIN; ALTER ROLE app SET lock_timeout = '5s'; ALTER ROLE ALL SET app.region = north",
        "CREATE DATABASE names TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US'",
        "CREATE DATABASE scratch",
        "ALTER SYSTEM SET DateStyle = German",
    ])
    .await;
    let schema = "CREATE TABLE person (name text PRIMARY KEY); INSERT INTO person VALUES ('Zoe'), ('adam');
                  CREATE PUBLICATION feed FOR TABLE person";
    for database in ["names", "postgres"] {
        rows(&servers.source(database, "postgres").await, schema).await;
    }

    let operator = servers.target("postgres", "postgres").await;
    rows(&operator, "CREATE DATABASE names").await;
    servers.migrate(FROM, "--all --check", false, &["text would sort", "--accept-locale"]);
    rows(&operator, "DROP DATABASE names WITH (FORCE)").await;

    servers.migrate(FROM, "--all --exclude-database=scratch --cut-over", true, &["is complete"]);
    let query = "SELECT string_agg(name, ' ' ORDER BY name) FROM person; SELECT pubname FROM pg_publication";
    for (database, order) in [("names", "adam Zoe\nfeed"), ("postgres", "Zoe adam\nfeed")] {
        assert_eq!(rows(&servers.target(database, "postgres").await, query).await, order);
        assert_eq!(refusal(&servers.source(database, "postgres").await, "DELETE FROM person").await, READ_ONLY);
    }

    // The settings are the cluster's, so a new database has them too.
    rows(&operator, "CREATE DATABASE scratch").await;
    let settings = "SHOW lock_timeout; SHOW app.region; SELECT date '2026-03-04'";
    assert_eq!(rows(&servers.target("scratch", "app").await, settings).await, "5s\nnorth\n04.03.2026");
}
