//! Row-level TTL, on real processes.

use std::{process::Command, time::Duration};

use anyhow::ensure;
use tests::{
    cluster::{Cluster, connect, output, refusal, rows},
    postgres::reference_bin,
    wait,
};
use tokio_postgres::Client;

use crate::metrics::scrape;

const TTL: &str = "ttl_expiration_expression = 'e', ttl_job_interval = '1s'";
const JOBS: &str = "flaredb.jobs WHERE kind = 'expired rows'";
const OPTIONS: &str = "SELECT relname, unnest(reloptions) FROM pg_class WHERE relname IN ('t', 'l', 'h')";

async fn start(nodes: usize) -> (Cluster, Client) {
    let cluster = Cluster::start_ready(nodes).await;
    let client = cluster.nodes()[0].connect().await.expect("the cluster is ready");
    (cluster, client)
}

/// Waits until the query's only value is `expected`.
async fn wait_for(client: &Client, sql: &str, expected: &str) {
    wait::until(sql, Duration::from_secs(60), || async {
        let found: Option<String> = client.query_one(&format!("SELECT ({sql})::text"), &[]).await?.get(0);
        let errors = client.query_one(&format!("SELECT max(last_error) FROM {JOBS}"), &[]).await?;
        ensure!(found.as_deref() == Some(expected), "{found:?}; {:?}", errors.get::<_, Option<String>>(0));
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn the_expression_is_validated_and_follows_its_columns() {
    let (_cluster, client) = start(1).await;
    let setup = "CREATE TABLE t (k int, e timestamptz) WITH (fillfactor = 50, ttl_pause);
        CREATE DOMAIN d AS timestamptz; CREATE FUNCTION f() RETURNS timestamptz STABLE RETURN now()";
    rows(&client, setup).await;

    let set = |text: &str| format!("ALTER TABLE t SET (ttl_expiration_expression = $${text}$$)");
    for text in ["", "k", "e) OR (true", "e; SELECT 1", "e --", "e, e", "(SELECT e)", "clock_timestamp()", "f()"] {
        assert_eq!(refusal(&client, &set(text)).await, "22023", "{text}");
    }

    rows(&client, &set("coalesce(e, NULL)")).await;
    for (sql, state) in [
        (&*set("missing"), "42703"),
        (&*set("e::d"), "0A000"),
        (&*format!("CREATE TEMP TABLE u (e timestamptz) WITH ({TTL})"), "0A000"),
        ("ALTER TABLE t SET (ttl_job_interval = '1ms')", "22023"),
        ("ALTER TABLE t SET (ttl_delete_batch_size = 0)", "22023"),
        ("ALTER TABLE t DROP e CASCADE", "2BP01"),
        ("ALTER TABLE t ALTER e TYPE date", "0A000"),
    ] {
        assert_eq!(refusal(&client, sql).await, state, "{sql}");
    }

    rows(&client, r#"ALTER TABLE t DROP k; ALTER TABLE t RENAME e TO "a\,b""#).await;
    let options = "SELECT unnest(reloptions) FROM pg_class WHERE relname = 't'";
    let shown = rows(&client, options).await;
    let (_, text) = shown.split_once("ttl_expiration_expression=").expect("the expression is shown");
    assert!(text.contains(r#""a\,b""#), "{text}");
    rows(&client, &set(text)).await;
    assert_eq!(rows(&client, options).await, shown);

    rows(&client, "ALTER TABLE t RESET (ttl)").await;
    assert_eq!(rows(&client, options).await, "fillfactor=50");
}

#[tokio::test]
async fn rows_expire_under_every_kind_of_key() {
    let (_cluster, client) = start(1).await;
    let with = format!("WITH ({TTL}, ttl_select_batch_size = 7, ttl_delete_batch_size = 3)");
    let setup = format!(
        "CREATE EXTENSION citext;
        CREATE TABLE a (k int, e timestamptz) {with};
        CREATE TABLE b (k int PRIMARY KEY WITH (hash_shards = 4), e timestamptz) {with};
        CREATE TABLE c (k int, e timestamptz, t citext DEFAULT 'It''s', PRIMARY KEY (t, k)) {with};
        CREATE TYPE mood AS ENUM ('calm'); CREATE DOMAIN temper AS mood;
        CREATE TABLE m (k int, e timestamptz, t temper DEFAULT 'calm', PRIMARY KEY (t, k)) {with};
        CREATE TABLE p (k int PRIMARY KEY, e timestamptz) PARTITION BY RANGE (k) {with};
        ALTER TABLE p SET (ttl_expiration_expression = $$p.e + interval '1 min'$$);
        CREATE TABLE paused PARTITION OF p FOR VALUES FROM (100) TO (200) WITH (ttl_pause);
        CREATE TABLE d PARTITION OF p DEFAULT; INSERT INTO p VALUES (100, '2000-01-01')"
    );
    rows(&client, &setup).await;

    for table in ["a", "b", "c", "d", "m"] {
        let expiry = "now() + interval '1 day' * CASE k WHEN 7 THEN 1 WHEN 9 THEN NULL ELSE -1 END";
        rows(&client, &format!("INSERT INTO {table} SELECT k, {expiry} FROM generate_series(1, 20) k")).await;
        wait_for(&client, &format!("SELECT array_agg(k ORDER BY k) FROM {table}"), "{7,9}").await;
    }

    wait_for(&client, &format!("SELECT sum(done) FROM {JOBS}"), "90").await;
    assert_eq!(rows(&client, "SELECT k FROM paused").await, "100");
}

#[tokio::test]
async fn the_owner_deletes_only_rows_that_are_still_expired_and_free() {
    let (cluster, client) = start(1).await;
    // Row 2 is referenced. The trigger extends the life of row 8, which the scan has already proposed.
    let setup = format!(
        "CREATE ROLE alice; GRANT ALL ON SCHEMA public TO alice; SET ROLE alice;
        CREATE TABLE t (k int PRIMARY KEY, e timestamptz) WITH ({TTL}, ttl_delete_batch_size = 4);
        CREATE TABLE child (k int REFERENCES t DEFERRABLE INITIALLY DEFERRED); CREATE TABLE log (who text);
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            INSERT INTO log VALUES (session_user); UPDATE t SET e = NULL WHERE k = 8; RETURN NULL; END$$;
        CREATE TRIGGER f AFTER DELETE ON t FOR EACH ROW EXECUTE FUNCTION f();
        INSERT INTO t SELECT generate_series(1, 9), now(); INSERT INTO child VALUES (2); RESET ROLE"
    );
    rows(&client, &setup).await;
    wait_for(&client, "SELECT array_agg(k ORDER BY k) FROM t", "{2,8}").await;
    assert_eq!(rows(&client, "SELECT who, count(*) FROM log GROUP BY 1").await, "alice|7");
    wait_for(&client, &format!("SELECT min(failures) FROM {JOBS} AND state = 'succeeded'"), "1").await;

    let samples = scrape(&cluster.nodes()[0]).await.unwrap();
    assert!(samples["flaredb_ttl_failed_rows_total"] >= 1.0);
    assert_eq!(samples["flaredb_ttl_failed_jobs_total"], 0.0);
}

#[tokio::test]
async fn a_later_overload_does_not_change_the_expression() {
    let (_cluster, client) = start(1).await;
    let setup = "CREATE TABLE t (k bigint PRIMARY KEY)
            WITH (ttl_expiration_expression = 'to_timestamp(k)', ttl_job_interval = '1s');
        CREATE FUNCTION to_timestamp(bigint) RETURNS timestamptz RETURN 'infinity'::timestamptz;
        INSERT INTO t VALUES (1), (2), (99999999999)";
    rows(&client, setup).await;
    wait_for(&client, "SELECT array_agg(k) FROM t", "{99999999999}").await;
}

#[tokio::test]
async fn subscribed_tables_and_partitions_of_other_owners_keep_their_rows() {
    let (publisher, source) = start(1).await;
    let (_cluster, client) = start(1).await;
    rows(&source, "CREATE TABLE t (e timestamptz); CREATE PUBLICATION p FOR TABLE t").await;

    let setup = format!(
        "CREATE TABLE t (e timestamptz); CREATE TABLE p (e timestamptz) PARTITION BY RANGE (e) WITH ({TTL});
        CREATE TABLE d PARTITION OF p DEFAULT; CREATE ROLE bob; ALTER TABLE d OWNER TO bob;
        INSERT INTO t VALUES (now()); INSERT INTO p VALUES (now())"
    );
    rows(&client, &setup).await;

    let address = publisher.nodes()[0].connection();
    let with = "enabled = false, create_slot = false, slot_name = NONE";
    rows(&client, &format!("CREATE SUBSCRIPTION s CONNECTION '{address}' PUBLICATION p WITH ({with})")).await;
    rows(&client, &format!("ALTER TABLE t SET ({TTL})")).await;

    wait_for(&client, &format!("SELECT count(DISTINCT last_error) FROM {JOBS} AND failures > 0"), "2").await;
    let count = "SELECT count(*) FROM (TABLE t UNION ALL TABLE p) u";
    assert_eq!(rows(&client, count).await, "2");

    rows(&client, "DROP SUBSCRIPTION s").await;
    rows(&client, "ALTER TABLE d OWNER TO postgres").await;
    wait_for(&client, count, "0").await;
}

/// Creates a table with TTL and two tables that are modelled on it. Returns the rows of [`OPTIONS`].
async fn create_tables_with_options(client: &Client) -> String {
    let setup = r#"CREATE TABLE t (k int PRIMARY KEY, "a\,b" timestamptz)
        WITH (ttl_job_interval = '1 s', ttl_expiration_expression = $$"a\,b" + interval '1 day'$$);
        INSERT INTO t VALUES (1, now()); CREATE TABLE l (LIKE t INCLUDING ALL); CREATE TABLE h () INHERITS (t)"#;
    rows(client, setup).await;
    let options = rows(client, OPTIONS).await;
    assert_eq!(options.lines().count(), 2, "{options}");
    options
}

#[tokio::test]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn a_dump_keeps_the_parameters() {
    let (cluster, client) = start(1).await;
    let node = &cluster.nodes()[0];
    let dump = cluster.dir().join("dump.sql");
    let address = |database: &str| format!("{} dbname={database}", node.connection());

    let expected = create_tables_with_options(&client).await;
    rows(&client, "CREATE DATABASE twin").await;

    output(Command::new(reference_bin().join("pg_dump")).arg("-f").arg(&dump).arg(node.connection())).unwrap();
    output(
        Command::new(reference_bin().join("psql"))
            .args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f"])
            .arg(&dump)
            .arg(address("twin")),
    )
    .unwrap();

    let twin = connect(&address("twin")).await.unwrap();
    assert_eq!(rows(&twin, OPTIONS).await, expected);
    rows(&twin, "SELECT flaredb.resume_jobs('twin')").await;
    rows(&twin, "INSERT INTO h VALUES (2, '2000-01-01'); INSERT INTO t VALUES (2, '2000-01-01')").await;
    wait_for(&twin, "SELECT array_agg(k) FROM ONLY t", "{1}").await;
    assert_eq!(rows(&twin, "SELECT k FROM h").await, "2");
}

#[tokio::test]
async fn one_node_runs_the_job_and_another_takes_over() {
    let (mut cluster, client) = start(3).await;
    let setup = format!(
        "CREATE TABLE t (k int PRIMARY KEY, e timestamptz) WITH ({TTL}, ttl_delete_rate_limit = 1);
        INSERT INTO t SELECT generate_series(1, 200), now()"
    );
    rows(&client, &setup).await;
    wait_for(&client, &format!("SELECT count(*) = 1 AND max(done) BETWEEN 3 AND 60 FROM {JOBS}"), "true").await;
    let runner = format!("SELECT address FROM flaredb.stores WHERE store_id IN (SELECT store_id FROM {JOBS}");
    let address = rows(&client, &format!("{runner} AND done > 0)")).await;
    let victim = cluster.nodes().iter().position(|node| node.address() == address).expect("a node runs the job");
    let client = cluster.nodes()[(victim + 1) % 3].connect().await.expect("the cluster is ready");
    let job = rows(&client, &format!("SELECT concat(job_id, ' AND done > ', done + 5) FROM {JOBS}")).await;
    cluster.kill(victim);
    wait_for(&client, &format!("SELECT count(*) FROM {JOBS} AND job_id = {job}"), "1").await;
}

#[tokio::test]
async fn a_paused_job_outlasts_a_restart_and_a_rewrite() {
    let (mut cluster, client) = start(1).await;
    let setup = format!(
        "CREATE TABLE t (k int PRIMARY KEY, e timestamptz) WITH ({TTL}, ttl_delete_rate_limit = 1);
        INSERT INTO t SELECT generate_series(1, 200), now(); CREATE ROLE other"
    );
    rows(&client, &setup).await;
    wait_for(&client, &format!("SELECT count(*) FROM {JOBS} AND done > 0"), "1").await;
    let id = rows(&client, &format!("SELECT job_id::text FROM {JOBS}")).await;
    assert_eq!(refusal(&client, &format!("SET ROLE other; SELECT flaredb.pause_job({id})")).await, "42501");
    assert_eq!(cluster.nodes()[0].ctl(&["job", "pause", &id]).unwrap()["state"], "paused");

    cluster.kill(0);
    cluster.start(0);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "ALTER TABLE t ALTER k TYPE bigint").await;
    rows(&client, "ALTER TABLE t RESET (ttl_delete_rate_limit)").await;
    assert_eq!(rows(&client, &format!("SELECT string_agg(state, ' ') FROM {JOBS}")).await, "paused");

    rows(&client, &format!("SELECT flaredb.cancel_job({id})::text")).await;
    wait_for(&client, "SELECT count(*) FROM t", "0").await;
}
