//! The CPU shares and the quotas of databases and roles, on a real process.

use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use tests::{
    cluster::{Cluster, Node, connect, refusal, rows},
    wait,
};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_secs(60);
/// A statement whose one value has 200 MB.
const LARGE_ARRAY: &str = "SELECT cardinality(array_agg(repeat('x', 100000) || n)) FROM generate_series(1, 2000) n";
/// A statement that sorts 40 MB.
const LARGE_SORT: &str =
    "SELECT count(*) FROM (SELECT repeat(md5(n::text), 64) FROM generate_series(1, 20000) n ORDER BY 1 OFFSET 0) s";

/// Creates the database `shop` of the role `tenant` with these settings. Returns a superuser's session in `postgres`.
async fn create_tenant(node: &Node, settings: &[&str]) -> Client {
    let admin = node.connect().await.unwrap();
    rows(&admin, "CREATE ROLE tenant LOGIN").await;
    rows(&admin, "CREATE DATABASE shop OWNER tenant").await;
    for setting in settings {
        rows(&admin, &format!("ALTER DATABASE shop SET {setting}")).await;
    }
    admin
}

async fn connect_tenant(node: &Node, options: &str) -> anyhow::Result<Client> {
    connect(&format!("{} user=tenant dbname=shop options='{options}'", node.connection())).await
}

async fn usage_of_shop(admin: &Client, columns: &str) -> String {
    rows(admin, &format!("SELECT {columns} FROM flaredb.usage WHERE database_name = 'shop'")).await
}

#[tokio::test]
async fn a_tenant_cannot_lift_its_limits() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let names = ["flaredb.cpu_weight", "flaredb.memory_limit", "flaredb.max_database_size", "temp_file_limit"];
    let settings = names.map(|name| format!("{name} = 5000"));
    let admin = create_tenant(node, &settings.each_ref().map(String::as_str)).await;
    rows(&admin, "CREATE ROLE favoured; ALTER ROLE favoured SET flaredb.cpu_weight = 9000; GRANT favoured TO tenant")
        .await;

    let tenant = connect_tenant(node, "").await.unwrap();
    for name in names {
        for sql in [
            format!("SET {name} = 9999"),
            format!("RESET {name}"),
            format!("SELECT set_config('{name}', '9999', false)"),
            format!("ALTER ROLE tenant SET {name} = 9999"),
            format!("ALTER DATABASE shop RESET {name}"),
            format!("CREATE FUNCTION f() RETURNS int LANGUAGE sql SET {name} = 9999 AS 'SELECT 1'"),
        ] {
            assert_eq!(refusal(&tenant, &sql).await, "42501", "{sql}");
        }
        assert!(connect_tenant(node, &format!("-c {name}=9999")).await.is_err(), "{name} at startup");
    }

    rows(&tenant, "ALTER DATABASE shop RESET ALL; ALTER ROLE tenant RESET ALL").await;
    let tenant = connect_tenant(node, "").await.unwrap();
    rows(&tenant, "RESET ALL; SET ROLE favoured").await;
    assert_eq!(rows(&tenant, "SHOW temp_file_limit").await, "5000kB");
    assert_eq!(usage_of_shop(&admin, "cpu_weight, memory_limit, max_database_size").await, "5000|5120000|5120000");
    assert_eq!(refusal(&tenant, "TABLE flaredb.usage").await, "42501");

    assert_eq!(refusal(&admin, "SET flaredb.cpu_weight = 1").await, "55P02");
    assert_eq!(refusal(&admin, "ALTER DATABASE shop SET flaredb.cpu_weight = 0").await, "22023");
    assert_eq!(refusal(&admin, "ALTER DATABASE shop SET flaredb.memory_limit = '1 byte'").await, "22023");

    rows(&admin, "ALTER ROLE tenant SET flaredb.cpu_weight = 7").await;
    let _in_own_group = connect_tenant(node, "").await.unwrap();
    assert_eq!(rows(&admin, "SELECT sessions, cpu_weight FROM flaredb.usage WHERE role_name = 'tenant'").await, "1|7");
}

#[tokio::test]
async fn a_group_spills_and_fails_at_its_own_limits() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let admin = create_tenant(node, &["flaredb.memory_limit = '32MB'"]).await;
    let tenant = connect_tenant(node, "").await.unwrap();

    assert_eq!(rows(&admin, LARGE_ARRAY).await, "2000");
    assert_eq!(refusal(&tenant, LARGE_ARRAY).await, "53200");
    assert_eq!(rows(&tenant, LARGE_SORT).await, "20000");
    assert_eq!(usage_of_shop(&admin, "memory_refusals, memory_bytes, temp_bytes").await, "1|0|0");

    // The 60 MB of an index pass through the session, and do not stay in its memory.
    rows(&tenant, "CREATE TABLE t (n int PRIMARY KEY, body text)").await;
    rows(&tenant, "INSERT INTO t SELECT n, md5(n::text) FROM generate_series(1, 30000) n").await;
    rows(&tenant, "CREATE INDEX ON t (repeat(body, 60))").await;

    rows(&admin, "ALTER DATABASE shop SET temp_file_limit = '4MB'").await;
    let limited = connect_tenant(node, "").await.unwrap();
    assert_eq!(refusal(&limited, LARGE_SORT).await, "53400");

    rows(&admin, "ALTER DATABASE shop RESET flaredb.memory_limit").await;
    assert_eq!(rows(&limited, LARGE_SORT).await, "20000", "it no longer spills");
    assert_eq!(rows(&tenant, LARGE_ARRAY).await, "2000");
}

#[tokio::test]
async fn a_database_above_its_size_can_only_shrink() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let admin = create_tenant(node, &["flaredb.max_database_size = '100kB'"]).await;
    let tenant = connect_tenant(node, "").await.unwrap();
    rows(&tenant, "CREATE TABLE t (n int PRIMARY KEY, body text); CREATE TABLE small (n int)").await;
    rows(&tenant, "CREATE MATERIALIZED VIEW v AS TABLE small").await;
    rows(&tenant, "INSERT INTO t SELECT n, md5(n::text) || md5((-n)::text) FROM generate_series(1, 10000) n").await;

    wait::until("the database is measured", LIMIT, || async {
        ensure!(tenant.batch_execute("INSERT INTO small VALUES (1)").await.is_err(), "rows are still taken");
        Ok(())
    })
    .await;
    for sql in [
        "INSERT INTO t VALUES (0, '')",
        "UPDATE t SET body = 'x' WHERE n = 1",
        "UPDATE t SET body = body || body",
        "WITH added AS (INSERT INTO small VALUES (1) RETURNING n) DELETE FROM t USING added WHERE t.n = added.n",
        "MERGE INTO small USING t ON false WHEN NOT MATCHED THEN INSERT VALUES (t.n)",
        "DO $$ BEGIN INSERT INTO small VALUES (1); END $$",
        "COPY small FROM STDIN",
        "CREATE TABLE copied AS TABLE t",
        "CREATE INDEX ON t (body)",
        "ALTER TABLE t ADD more text DEFAULT md5(random()::text)",
        "ALTER TABLE t ALTER body TYPE varchar USING repeat(body, 100)",
        "ALTER TABLE t ADD UNIQUE (body)",
        "REFRESH MATERIALIZED VIEW v",
        "SELECT lo_from_bytea(0, 'x')",
    ] {
        assert_eq!(refusal(&tenant, sql).await, "53100", "{sql}");
    }
    assert_eq!(usage_of_shop(&admin, "database_bytes > max_database_size").await, "t");
    rows(&admin, "CREATE TABLE other AS SELECT 1 AS n").await;

    rows(&tenant, "DELETE FROM t WHERE n = 1; DELETE FROM t WHERE n % 1000 = 0; DROP MATERIALIZED VIEW v").await;
    assert_eq!(rows(&tenant, "SELECT count(*) FROM t").await, "9989");
    rows(&tenant, "TRUNCATE t").await;
    node.ctl(&["cluster", "purge", "--timeout", "60s"]).expect("nothing holds the past");
    wait::until("the space is free", LIMIT, || async { Ok(tenant.batch_execute("INSERT INTO t VALUES (0)").await?) })
        .await;
}

#[tokio::test]
async fn truncated_rows_count_for_the_size_until_they_are_purged() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let admin = create_tenant(node, &["flaredb.max_database_size = '2MB'"]).await;
    let tenant = connect_tenant(node, "").await.unwrap();
    rows(&tenant, "CREATE TABLE t (body text)").await;

    // One load is well below the limit.
    let load = "INSERT INTO t SELECT md5(random()::text) FROM generate_series(1, 5000)";
    let error = wait::until("the past reaches the limit", LIMIT, || async {
        let outcome = tenant.batch_execute(load).await;
        rows(&tenant, "TRUNCATE t").await;
        outcome.err().ok_or_else(|| anyhow::anyhow!("rows are still taken"))
    })
    .await;
    let error = error.as_db_error().unwrap();
    assert_eq!(error.code().code(), "53100");
    assert!(error.hint().unwrap().contains("cluster purge"), "{error}");
    assert_eq!(usage_of_shop(&admin, "database_bytes > max_database_size").await, "t");

    node.ctl(&["cluster", "purge", "--timeout", "60s"]).expect("nothing holds the past");
    wait::until("the space is free", LIMIT, || async { Ok(tenant.batch_execute(load).await?) }).await;
}

#[tokio::test]
async fn a_procedure_and_temporary_tables_reach_the_size_limit_too() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let _admin = create_tenant(node, &["flaredb.max_database_size = '100kB'"]).await;
    let tenant = connect_tenant(node, "-c statement_timeout=60s").await.unwrap();

    let fill = "DO $$ BEGIN LOOP
        INSERT INTO t SELECT md5(random()::text) FROM generate_series(1, 1000); COMMIT; PERFORM pg_sleep(0.05);
        END LOOP; END $$";
    for kind in ["TEMPORARY", ""] {
        rows(&tenant, &format!("CREATE {kind} TABLE t (body text)")).await;
        wait::until("there is room", LIMIT, || async { Ok(tenant.batch_execute("INSERT INTO t VALUES ('')").await?) })
            .await;
        assert_eq!(refusal(&tenant, fill).await, "53100", "{kind}");
        rows(&tenant, "DROP TABLE t").await;
    }
}

/// Returns a query for `count` rows of a number and 1 kB of text.
fn wide_rows(count: u32) -> String {
    format!("SELECT n, repeat(md5(n::text), 32) AS body FROM generate_series(1, {count}) n")
}

#[tokio::test]
async fn a_running_statement_stops_at_the_size_limit() {
    let fill = "CREATE FUNCTION fill() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        FOR i IN 1..100 LOOP
            INSERT INTO added SELECT repeat(md5(n::text), 125) FROM generate_series(1, 100) n;
        END LOOP; END $$";
    let trigger = "CREATE FUNCTION fill_on_delete() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        PERFORM fill(); RETURN NULL; END $$";

    // Each case writes at least 28 MB. No measurement sees the table `added`, which is never committed.
    let many_rows = wide_rows(40_000);
    let cases = [
        format!("INSERT INTO t {many_rows}"),
        format!("CREATE TABLE added AS {many_rows}"),
        format!("CREATE TEMPORARY TABLE added AS {many_rows}"),
        "UPDATE t SET body = repeat(md5(n::text), 125)".to_owned(),
        "CREATE INDEX added ON t (decode(repeat(md5(n::text), 150), 'hex'))".to_owned(),
        "CREATE INDEX CONCURRENTLY ON t (decode(repeat(md5(n::text), 150), 'hex'))".to_owned(),
        "CREATE TABLE added (body text); SELECT fill()".to_owned(),
        "CREATE TABLE added (body text);
         CREATE TRIGGER fill AFTER DELETE ON t EXECUTE FUNCTION fill_on_delete(); DELETE FROM t"
            .to_owned(),
    ];
    for sql in cases {
        // What a case leaves behind would count for the next one.
        let cluster = Cluster::start_ready(1).await;
        let node = &cluster.nodes()[0];
        let _admin = create_tenant(node, &["flaredb.max_database_size = '4MB'"]).await;
        let tenant = connect_tenant(node, "").await.unwrap();
        rows(&tenant, &format!("{fill}; {trigger}; CREATE TABLE t (n int, body text)")).await;
        rows(&tenant, "INSERT INTO t SELECT generate_series(1, 12000)").await;

        assert_eq!(refusal(&tenant, &sql).await, "53100", "{sql}");
        assert_eq!(
            rows(&tenant, "SELECT count(*), count(body), to_regclass('added') FROM t").await,
            "12000|0|",
            "{sql}"
        );
    }
}

#[tokio::test]
async fn a_copy_into_a_new_table_stops_at_the_size_limit() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let _admin = create_tenant(node, &["flaredb.max_database_size = '1MB'"]).await;
    let tenant = connect_tenant(node, "").await.unwrap();

    rows(&tenant, "BEGIN; CREATE TABLE t (id int PRIMARY KEY, remainder int, digits text)").await;
    let error = crate::bulk::copy(&tenant, "t", 0..120_000).await.expect_err("25 MB do not fit");
    assert_eq!(error.code().map(|state| state.code()), Some("53100"), "{error:?}");
    rows(&tenant, "ROLLBACK").await;
    assert_eq!(rows(&tenant, "SELECT to_regclass('t') IS NULL").await, "t");
}

#[tokio::test]
async fn undone_and_overwritten_rows_leave_a_transaction_its_room() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let _admin = create_tenant(node, &["flaredb.max_database_size = '1MB'"]).await;
    let tenant = connect_tenant(node, "").await.unwrap();

    // The transaction has room for 17 MB, so for one table of 12 MB.
    let create = |name: &str| format!("CREATE TABLE {name} AS {}", wide_rows(12_000));
    rows(&tenant, &format!("BEGIN; SAVEPOINT empty; {}; ROLLBACK TO empty", create("undone"))).await;
    rows(&tenant, &format!("{}; SAVEPOINT filled", create("kept"))).await;
    let too_many = format!("INSERT INTO kept {}", wide_rows(40_000));
    assert_eq!(refusal(&tenant, &too_many).await, "53100");
    assert_eq!(rows(&tenant, "ROLLBACK TO filled; SELECT count(*) FROM kept").await, "12000");
    rows(&tenant, "ROLLBACK").await;

    // The next transaction has all the room again, and 24 MB of updates leave one row.
    let updates = "CREATE TABLE one (n int PRIMARY KEY, body text); INSERT INTO one VALUES (1);
        DO $$ BEGIN FOR i IN 1..3000 LOOP
            UPDATE one SET body = repeat(md5(i::text), 250) WHERE n = 1;
        END LOOP; END $$";
    rows(&tenant, &format!("BEGIN; {}; {updates}; COMMIT", create("kept"))).await;
    assert_eq!(rows(&tenant, "SELECT count(*) FROM kept").await, "12000");
}

/// Runs a short computation again and again on each of `sessions`.
async fn keep_busy(sessions: &[Client]) {
    let repeat = async |session: &Client| {
        loop {
            rows(session, "SELECT count(md5(n::text)) FROM generate_series(1, 3000) n").await;
        }
    };
    join_all(sessions.iter().map(repeat)).await;
}

#[tokio::test]
async fn only_a_group_above_its_share_waits() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let admin = create_tenant(node, &["flaredb.cpu_weight = 10"]).await;
    // A busy rival is at its share, where it may wait too. The polls of `admin` stay far below theirs.
    rows(&admin, "CREATE DATABASE rival").await;
    rows(&admin, "ALTER DATABASE postgres SET flaredb.cpu_weight = 10000").await;

    let cores = std::thread::available_parallelism().unwrap().get();
    let mut many = Vec::new();
    let mut few = Vec::new();
    for _ in 0..cores.min(16) {
        few.push(connect(&format!("{} dbname=rival", node.connection())).await.unwrap());
        for _ in 0..4 {
            many.push(connect_tenant(node, "").await.unwrap());
        }
    }

    let holds_for_shop = async |condition: &str| {
        wait::until(condition, LIMIT, || async {
            ensure!(usage_of_shop(&admin, condition).await == "t", "not yet");
            Ok(())
        })
        .await
    };
    let test = async {
        holds_for_shop("cpu_ms > 1000").await;
        tokio::select! {
            () = keep_busy(&few) => {}
            () = holds_for_shop("delayed_transactions > 20 AND cpu_limit_cores IS NOT NULL") => {}
        }
    };
    tokio::select! {
        () = keep_busy(&many) => {}
        () = test => {}
    }
    let delayed_of_others = "SELECT delayed_transactions FROM flaredb.usage WHERE database_name = 'postgres'";
    assert_eq!(rows(&admin, delayed_of_others).await, "0");

    // In transaction blocks the same load gets a limit again, but no further transaction begins late.
    join_all(many.iter().map(|session| rows(session, "BEGIN"))).await;
    let delayed = usage_of_shop(&admin, "delayed_transactions").await;
    let cpu_ms = usage_of_shop(&admin, "cpu_ms").await;
    let is_limited = format!("cpu_ms > {cpu_ms} + 500 AND cpu_limit_cores IS NOT NULL");
    tokio::select! {
        () = keep_busy(&many) => {}
        () = keep_busy(&few) => {}
        () = holds_for_shop(&is_limited) => {}
    }
    join_all(many.iter().map(|session| rows(session, "COMMIT"))).await;
    assert_eq!(usage_of_shop(&admin, "delayed_transactions").await, delayed);
}

/// Starts a node whose database `shop` has a small weight. Also returns a superuser's session, and a rival session
/// for each core, all in `postgres`.
async fn start_with_small_share() -> (Cluster, Client, Vec<Client>) {
    let cluster = Cluster::start_ready(1).await;
    let admin = create_tenant(&cluster.nodes()[0], &["flaredb.cpu_weight = 1"]).await;
    let mut rivals = Vec::new();
    for _ in 0..std::thread::available_parallelism().unwrap().get() {
        rivals.push(cluster.nodes()[0].connect().await.unwrap());
    }
    (cluster, admin, rivals)
}

#[tokio::test]
async fn an_open_transaction_or_an_advisory_lock_is_no_way_around_the_share() {
    let (cluster, admin, rivals) = start_with_small_share().await;
    for sql in ["BEGIN", "SELECT pg_advisory_lock(1)"] {
        let tenant = [connect_tenant(&cluster.nodes()[0], "").await.unwrap()];
        rows(&tenant[0], sql).await;

        // Alone in its group, the session would otherwise get as much as each of its rivals.
        let tenant_is_slowed = wait::until(sql, LIMIT, || async {
            let repeat_briefly = async |sessions: &[Client]| {
                let mut count = 0;
                let deadline = tokio::time::Instant::now() + Duration::from_secs(1);
                while tokio::time::Instant::now() < deadline {
                    rows(&sessions[0], "SELECT count(md5(n::text)) FROM generate_series(1, 300) n").await;
                    count += 1;
                }
                count
            };
            let (of_tenant, of_rival) =
                tokio::join!(repeat_briefly(&tenant), repeat_briefly(std::slice::from_ref(&admin)));
            ensure!(of_tenant * 4 < of_rival, "{of_tenant} statements beside {of_rival}");
            Ok(())
        });
        tokio::select! {
            () = keep_busy(&rivals) => {}
            () = tenant_is_slowed => {}
        }
    }
}

#[tokio::test]
async fn a_long_statement_does_not_starve_its_own_group() {
    let (cluster, admin, rivals) = start_with_small_share().await;
    let report = connect_tenant(&cluster.nodes()[0], "").await.unwrap();
    let tenant = connect_tenant(&cluster.nodes()[0], "-c statement_timeout=2s").await.unwrap();

    let is_limited = async || usage_of_shop(&admin, "cpu_limit_cores < 0.1").await == "t";
    let short_statements_pass = wait::until("short statements run under the limit", LIMIT, || async {
        ensure!(is_limited().await, "no limit yet");
        for _ in 0..5 {
            tenant.batch_execute("SELECT 1").await?;
        }
        ensure!(is_limited().await, "the limit has ended");
        Ok(())
    });
    tokio::select! {
        _ = rows(&report, "DO $$ BEGIN LOOP END LOOP; END $$") => unreachable!("the loop has no end"),
        () = keep_busy(&rivals) => {}
        () = short_statements_pass => {}
    }
}

#[tokio::test]
async fn at_the_limit_of_the_node_the_largest_group_gives_way() {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let admin = create_tenant(node, &["flaredb.cpu_weight = 1"]).await;
    let tenant = connect_tenant(node, "").await.unwrap();

    // The array stays in memory while the loop runs.
    let hoard = "DO $$ DECLARE hoard text[]; BEGIN
        FOR n IN 1..2000 LOOP hoard[n] := repeat('x', 100000) || n; END LOOP;
        LOOP PERFORM pg_sleep(0.01); END LOOP; END $$";
    let other_group = async {
        wait::until("the tenant holds its memory", LIMIT, || async {
            ensure!(usage_of_shop(&admin, "memory_bytes > 180e6").await == "t", "not yet");
            Ok(())
        })
        .await;
        rows(&admin, "SELECT length(repeat('x', 140000000))").await
    };
    let outcomes = tokio::time::timeout(LIMIT, async { tokio::join!(refusal(&tenant, hoard), other_group) }).await;
    assert_eq!(outcomes.unwrap(), ("53200".to_owned(), "140000000".to_owned()));
}
