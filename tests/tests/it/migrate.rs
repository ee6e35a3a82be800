//! `flaredb migrate` from the system's PostgreSQL: its report, the settings, and the fence of its cut-over.
//! `./dev compat migrate` adds load and faults, and `./dev compat migrate-all` a FlareDB source.

use std::{
    io::{BufRead, BufReader, Lines},
    process::{Child, ChildStdout, Command, Stdio},
};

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

    fn command(&self, from: (&str, &str), flags: &str) -> Command {
        let (database, role) = from;
        let mut command = Command::new(cluster::binary());
        command.args(["migrate", "--quiet-period=1s", "--from"]);
        command.arg(format!("{} user={role}", self.postgres.connection(database)));
        if !flags.contains("--to=") {
            command.arg(format!("--to=127.0.0.1:{}", self.cluster.nodes()[0].sql_port()));
        }
        command.args(flags.split_whitespace()).stdin(Stdio::null());
        command
    }

    /// Returns the flag that names a database of the cluster.
    fn to(&self, database: &str) -> String {
        format!("--to=127.0.0.1:{}/{database}", self.cluster.nodes()[0].sql_port())
    }

    /// Starts the command, and returns when it has printed `words`.
    fn start_until(&self, from: (&str, &str), flags: &str, words: &str) -> (Child, Lines<BufReader<ChildStdout>>) {
        let mut child = self.command(from, flags).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().contains(words)), "no {words:?} in {:?}", child.wait_with_output());
        (child, lines)
    }

    /// Runs the command, checks whether it succeeds, and that it prints each of `expected`. Returns its output.
    fn migrate(&self, from: (&str, &str), flags: &str, succeeds: bool, expected: &[&str]) -> String {
        let done = self.command(from, flags).output().unwrap();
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
    const EXEMPT: &str = "The role \"batch\" has turned default_transaction_read_only off";

    let roles = "CREATE ROLE keeper LOGIN REPLICATION; CREATE ROLE app LOGIN;
                 CREATE ROLE batch LOGIN; ALTER ROLE batch SET default_transaction_read_only = off";
    let servers = Servers::start(&[roles, "CREATE DATABASE shop OWNER keeper"]).await;
    let schema = "CREATE TABLE sale (id serial PRIMARY KEY) PARTITION BY RANGE (id);
                  CREATE TABLE sale_all PARTITION OF sale DEFAULT; CREATE TABLE note (n int);
                  INSERT INTO sale DEFAULT VALUES; GRANT ALL ON sale, sale_all, sale_id_seq, note TO app";
    rows(&servers.source("shop", "keeper").await, schema).await;

    let app = servers.source("shop", "app").await;
    rows(&app, "SELECT lo_create(7)").await;
    servers.migrate(FROM, "--check", false, &["cannot read large objects (1) of the role app", EXEMPT]);
    rows(&app, "GRANT SELECT ON LARGE OBJECT 7 TO keeper").await;

    // A client that cannot be ended stops the cut-over, which then leaves the source as it was.
    servers.migrate(FROM, "--cut-over", false, &["of the role app", "pg_signal_backend"]);
    rows(&app, "INSERT INTO sale DEFAULT VALUES").await;
    rows(&servers.source("shop", "app").await, "INSERT INTO note VALUES (1)").await;

    rows(&servers.source("postgres", "postgres").await, "GRANT pg_signal_backend TO keeper").await;
    let superuser = servers.source("shop", "postgres").await;
    let output = servers.migrate(FROM, "--cut-over", true, &["is read-only", "--abort", "is complete", EXEMPT]);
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
    servers.migrate(FROM, "--restart", false, &["passed its cut-over", "drop that database in the cluster"]);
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
        "ALTER ROLE app IN DATABASE template1 SET xmlbinary = hex; ALTER ROLE postgres SET bytea_output = escape",
        "ALTER ROLE app SET TimeZone = 'Asia/Tokyo'; ALTER ROLE ALL SET extra_float_digits = 0",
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

    servers.migrate(FROM, "--all --exclude-database=scratch", true, &["has caught up"]);
    let admin = servers.source("postgres", "postgres").await;
    rows(&admin, "ALTER SYSTEM SET IntervalStyle = iso_8601").await;
    rows(&admin, "ALTER ROLE app RESET TimeZone; ALTER ROLE ALL RESET extra_float_digits; SELECT pg_reload_conf()")
        .await;

    servers.migrate(FROM, "--all --exclude-database=scratch --cut-over", true, &["ALTER SYSTEM SET", "is complete"]);
    let query = "SELECT string_agg(name, ' ' ORDER BY name) FROM person; SELECT pubname FROM pg_publication";
    for (database, order) in [("names", "adam Zoe\nfeed"), ("postgres", "Zoe adam\nfeed")] {
        assert_eq!(rows(&servers.target(database, "postgres").await, query).await, order);
        assert_eq!(refusal(&servers.source(database, "postgres").await, "DELETE FROM person").await, READ_ONLY);
    }

    // The settings are the cluster's, so a new database has them too.
    rows(&operator, "CREATE DATABASE scratch").await;
    let settings = "SHOW lock_timeout; SHOW app.region; SELECT date '2026-03-04'";
    assert_eq!(rows(&servers.target("scratch", "app").await, settings).await, "5s\nnorth\n04.03.2026");

    let settings = "SHOW IntervalStyle; SHOW TimeZone; SHOW extra_float_digits; SHOW bytea_output; SHOW xmlbinary";
    for (database, role) in [("scratch", "app"), ("scratch", "postgres"), ("template1", "app"), ("names", "app")] {
        let expected = rows(&servers.source(database, role).await, settings).await;
        assert_eq!(rows(&servers.target(database, role).await, settings).await, expected, "{role} in {database}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_follow_the_source_until_the_cut_over() {
    const FROM: (&str, &str) = ("shop", "postgres");
    const KEPT: &str = "keeps these settings of its own: app.tenant of ROLE \"app\"";

    let servers = Servers::start(&[
        "CREATE ROLE app LOGIN; ALTER ROLE app SET TimeZone = 'Asia/Tokyo'; ALTER ROLE app SET search_path = old",
        "CREATE DATABASE shop",
        "ALTER DATABASE shop SET xmlbinary = hex; ALTER DATABASE shop SET lock_timeout = '5s'",
        "ALTER ROLE app SET app.tenant = 7; ALTER ROLE app IN DATABASE shop SET DateStyle = German",
    ])
    .await;
    let admin = servers.source("postgres", "postgres").await;
    let query = "SHOW TimeZone; SHOW search_path; SHOW xmlbinary; SHOW lock_timeout; SHOW DateStyle; SHOW bytea_output";
    let compare = async || {
        let expected = rows(&servers.source("shop", "app").await, query).await;
        assert_eq!(rows(&servers.target("shop", "app").await, query).await, expected);
    };

    // The rehearsal leaves its settings in the cluster. Only the nodes' connection is one to another host.
    let port = servers.postgres.address().replace("127.0.0.1", "");
    let nodes_from = format!("--nodes-from=postgresql://source.invalid{port}?hostaddr=127.0.0.1");
    servers.migrate(
        FROM,
        &nodes_from,
        true,
        &["from the cluster's nodes, the connection to \"source.invalid\" is not"],
    );
    rows(&admin, "ALTER ROLE app RESET ALL; ALTER DATABASE shop RESET xmlbinary").await;
    servers.migrate(FROM, "--check", true, &[KEPT, "the source lacks them: xmlbinary of DATABASE"]);
    servers.migrate(FROM, "--restart", true, &[KEPT]);
    compare().await;

    let changes = "ALTER DATABASE shop SET lock_timeout = '6s'; ALTER ROLE app IN DATABASE shop RESET DateStyle;
                   ALTER ROLE app SET bytea_output = escape; ALTER ROLE app SET default_transaction_read_only = on";
    rows(&admin, changes).await;
    rows(&servers.target("shop", "postgres").await, "ALTER DATABASE shop SET enable_hashjoin = off").await;
    let named = ["SET \"lock_timeout\"", "only serve to stop", "enable_hashjoin of DATABASE", "app.tenant of ROLE"];
    servers.migrate(FROM, "--cut-over", true, &named);
    compare().await;

    let own = "SHOW enable_hashjoin; SHOW transaction_read_only";
    assert_eq!(rows(&servers.target("shop", "app").await, own).await, "off\noff");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_deliberate_abort_of_each_migration_opens_the_source() {
    const FROM: (&str, &str) = ("shop", "postgres");
    const STORED: &str = "SELECT setdatabase, setrole, setconfig FROM pg_db_role_setting ORDER BY 1, 2";

    let servers = Servers::start(&[
        "CREATE DATABASE shop",
        "CREATE ROLE app LOGIN SUPERUSER; ALTER ROLE app SET default_transaction_read_only = off",
        "CREATE ROLE batch LOGIN SUPERUSER; ALTER ROLE batch IN DATABASE shop SET default_transaction_read_only = off",
    ])
    .await;
    let writer = servers.source("shop", "app").await;
    let stored = rows(&writer, STORED).await;
    let assert_fenced = async || {
        for role in ["postgres", "app", "batch"] {
            assert_eq!(refusal(&servers.source("shop", role).await, "CREATE TABLE lost AS SELECT 1").await, READ_ONLY);
        }
    };

    // The open transaction holds the cut-over back until the abort waits too.
    rows(&writer, "CREATE TABLE sale (id int PRIMARY KEY)").await;
    servers.migrate(FROM, "", true, &["has caught up"]);
    rows(&writer, "BEGIN; INSERT INTO sale VALUES (1)").await;
    let (mut cut_over, mut progress) = servers.start_until(FROM, "--cut-over", "Waiting until");
    let (abort, _output) = servers.start_until(FROM, "--abort", "Another flaredb migrate is at work");
    rows(&writer, "COMMIT").await;
    assert!(progress.any(|line| line.unwrap().contains("is complete")));
    assert!(cut_over.wait().unwrap().success());

    let abort = abort.wait_with_output().unwrap();
    let error = String::from_utf8_lossy(&abort.stderr);
    assert!(error.contains("while this one waited") || error.contains("is at work"), "{abort:?}");
    assert_fenced().await;

    // No fence moves into the second copy, or goes with the other's.
    let second = servers.to("second");
    servers.migrate(FROM, &format!("{second} --cut-over"), true, &["is complete"]);
    for role in ["postgres", "app", "batch"] {
        assert_eq!(rows(&servers.target("second", role).await, "SHOW transaction_read_only").await, "off");
    }
    servers.migrate(FROM, &format!("{second} --abort"), true, &["keeps the source's \"shop\" read-only"]);
    assert_fenced().await;

    let output = servers.migrate(FROM, &format!("{} --abort", servers.to("wrong")), false, &["there is no migration"]);
    let undo = output.lines().find(|line| line.contains("DROP SCHEMA")).unwrap();
    rows(&servers.source("shop", "postgres").await, undo).await;
    let writer = servers.source("shop", "postgres").await;
    assert_eq!(rows(&writer, &format!("DELETE FROM sale; {STORED}")).await, stored);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_was_stopped_by_hand_moves_through_a_string_for_failover() {
    const FROM: (&str, &str) = ("shop", "postgres target_session_attrs=read-write");

    let stop_writes = "ALTER DATABASE shop SET default_transaction_read_only = on";
    let servers = Servers::start(&["CREATE DATABASE shop", stop_writes]).await;
    servers.migrate(FROM, "--cut-over", true, &["make the copy read-only", "is complete"]);
    servers.migrate(FROM, "--abort", true, &["is read-only, as before the cut-over"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_report_names_what_would_differ() {
    const FROM: (&str, &str) = ("shop", "postgres");
    const ORDER: &str = "so may its order under the collation C";

    let servers = Servers::start(&[
        "CREATE DATABASE shop TEMPLATE template0 ENCODING WIN1252 LOCALE 'C'",
        "CREATE DATABASE bytes TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'",
    ])
    .await;
    servers.migrate(("bytes", "postgres"), "--check", true, &["where the source counts bytes"]);
    let into_built_in = format!("{} --check", servers.to("postgres"));
    servers.migrate(FROM, &into_built_in, false, &["`flaredb start --locale C`", "another name", "--accept-locale"]);

    // The second object begins and ends with a hole.
    let schema = "
        SELECT lo_from_bytea(1, ''), lo_create(2), lo_put(2, 40000000, 'x'), lo_truncate(lo_open(2, 131072), 50 << 20);
        CREATE SCHEMA own; CREATE FUNCTION own.pg_switch_wal() RETURNS int RETURN 1;
        CREATE FUNCTION fine() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM own.pg_switch_wal(); END';
        CREATE FUNCTION open() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_switch_wal(); END';
        CREATE FUNCTION bad() RETURNS void LANGUAGE plpgsql AS 'BEGIN PERFORM pg_catalog.pg_switch_wal /**/ (); END'";
    rows(&servers.source("shop", "postgres").await, schema).await;
    let findings = [ORDER, "Large objects (2) of 50.00 MiB", "unless it means your own", "some definitions use what"];
    let report = servers.migrate(FROM, "--check", false, &findings);
    let (unusable, notes) = report.split_once("Note:").unwrap();
    assert!(unusable.contains("public.bad") && notes.contains("public.open"), "{report}");
    assert!(!unusable.contains("public.open") && !report.contains("public.fine"), "{report}");

    servers.migrate(FROM, "--cut-over --skip-refused", true, &["Warning: Text is converted from WIN1252"]);
    let target = servers.target("shop", "postgres").await;
    let query = "SELECT oid, lo_lseek64(lo_open(oid, 262144), 0, 2), lo_get(oid, 39999999, 3)
                 FROM pg_largeobject_metadata ORDER BY 1";
    assert_eq!(rows(&target, query).await, rows(&servers.source("shop", "postgres").await, query).await);
    assert_eq!(rows(&target, "SELECT sum(length(data)) < 50000 FROM pg_largeobject").await, "t");
}

#[test]
fn a_protection_that_a_variable_demands_is_never_left_out() {
    let postgres = Postgres::start();
    for (variable, value, refusal) in [
        ("PGREQUIRESSL", "1", "does not support TLS"),
        ("PGREQUIREAUTH", "scram-sha-256", "(PGREQUIREAUTH) is not supported"),
        ("PGREQUIREPEER", "postgres", "(PGREQUIREPEER) is not supported"),
        ("PGGSSENCMODE", "require", "PGGSSENCMODE requires it"),
        ("PGSERVICE", "shop", "(PGSERVICE) is not supported"),
    ] {
        let mut command = Command::new(cluster::binary());
        command.args(["migrate", "--check", "--from", &postgres.connection("nowhere"), "--to", &postgres.address()]);
        let error = cluster::output(command.env(variable, value)).unwrap_err().to_string();
        assert!(error.contains("connecting to the source") && error.contains(refusal), "{variable}: {error}");
    }
}
