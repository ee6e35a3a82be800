//! The rule for copies: their jobs are paused, they say so, and one statement resumes them.
//!
//! That a job does not run is seen beside a control: a job with the same interval that has since run several times.

use std::{
    process::{Child, Command},
    time::Duration,
};

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, connect, output, refusal, rows},
    postgres::reference_bin,
    wait,
};
use tokio_postgres::Client;

/// A table with TTL, and one whose TTL the user has paused.
const TTL_TABLES: &str = "
    CREATE TABLE expiring (at timestamptz) WITH (ttl_expiration_expression = 'at', ttl_job_interval = '1s');
    CREATE TABLE kept (at timestamptz) WITH (ttl_expiration_expression = 'at', ttl_job_interval = '1s', ttl_pause);
    INSERT INTO kept VALUES ('2000-01-01')";
/// A cron job, and one that the user has deactivated.
const CRON_JOBS: &str = "CREATE EXTENSION pg_cron; CREATE TABLE ticks (job text);
    SELECT cron.schedule('1 second', $$INSERT INTO ticks VALUES ('active')$$);
    SELECT cron.alter_job(cron.schedule('1 second', $$INSERT INTO ticks VALUES ('inactive')$$), active := false)";
const EXPIRE: &str = "INSERT INTO expiring VALUES ('2000-01-01')";
const PAUSED: &str = "SELECT string_agg(database || ': ' || cause, ', ' ORDER BY database) FROM flaredb.paused_jobs";
/// What each script of pg_dump sets first.
const DUMP_HEADER: &str = "SELECT pg_catalog.set_config('search_path', '', false);
    SET check_function_bodies = false; SET client_min_messages = warning;";

/// A running `flaredb restore --follow`, which ends with its test.
struct Follower(Child);

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn address(node: &Node, database: &str) -> String {
    format!("{} dbname={database}", node.connection())
}

async fn open(node: &Node, database: &str) -> Client {
    connect(&address(node, database)).await.unwrap()
}

/// Runs a command that must succeed, and returns its standard error.
fn messages(command: &mut Command) -> String {
    let outcome = command.output().unwrap();
    let messages = String::from_utf8(outcome.stderr).unwrap();
    assert!(outcome.status.success(), "{messages}");
    messages
}

/// Runs `sql` in a new session, and returns its notices.
fn notices(node: &Node, database: &str, sql: &str) -> String {
    messages(Command::new("psql").args(["-Xq", "-c", sql]).arg(address(node, database)))
}

async fn wait_for(client: &Client, condition: &str) {
    wait::until(condition, Duration::from_secs(90), || async {
        let holds: Option<bool> = client.query_one(&format!("SELECT ({condition})"), &[]).await?.get(0);
        ensure!(holds == Some(true), "it is {holds:?}");
        Ok(())
    })
    .await;
}

/// Waits until TTL has run twice in a database that has [`TTL_TABLES`].
async fn await_ttl_jobs(client: &Client) {
    for _ in 0..2 {
        rows(client, EXPIRE).await;
        wait_for(client, "SELECT count(*) = 0 FROM expiring").await;
    }
}

#[tokio::test]
async fn a_restored_cluster_runs_no_job_until_it_is_resumed() {
    let (original, restored) = tokio::join!(Cluster::start_ready(1), Cluster::start_ready(1));
    let source = &original.nodes()[0];
    let client = open(source, "postgres").await;
    rows(&client, CRON_JOBS).await;
    rows(&client, "CREATE DATABASE shop").await;
    rows(&client, "CREATE DATABASE plain").await;
    let shop = open(source, "shop").await;
    rows(&shop, TTL_TABLES).await;
    rows(&client, "CREATE DATABASE evidence TEMPLATE shop AS OF SYSTEM TIME '-0s'").await;
    rows(&shop, "CREATE SUBSCRIPTION feed CONNECTION 'port=1' PUBLICATION p WITH (connect = false)").await;

    let backup = original.dir().join("backup");
    let node = &restored.nodes()[0];
    output(source.command("backup").arg("--to").arg(&backup)).unwrap();
    let note = messages(node.command("restore").arg("--from").arg(&backup));
    assert!(note.contains("paused") && note.contains("SELECT flaredb.resume_jobs();"), "{note}");

    let client = open(node, "postgres").await;
    let shop = open(node, "shop").await;
    assert_eq!(rows(&client, PAUSED).await, "evidence: branch, postgres: restore, shop: restore");
    rows(&client, "DELETE FROM ticks").await;
    rows(&shop, EXPIRE).await;
    let control = open(node, "plain").await;
    rows(&control, TTL_TABLES).await;
    await_ttl_jobs(&control).await;
    assert_eq!(rows(&client, "SELECT count(*) FROM ticks").await, "0");
    assert_eq!(rows(&shop, "SELECT count(*) FROM expiring").await, "1");

    // The switches that do not end the pause say what does.
    for switch in ["ALTER TABLE expiring RESET (ttl_pause)", "ALTER SYSTEM RESET cron.launch_active_jobs"] {
        assert!(notices(node, "shop", switch).contains("flaredb.resume_jobs"), "{switch}");
    }

    let said = notices(node, "plain", "SELECT flaredb.resume_jobs()");
    assert!(said.contains(r#""feed" of database "shop" stays disabled"#) && said.contains("('evidence')"), "{said}");
    assert_eq!(rows(&client, PAUSED).await, "evidence: branch");
    await_ttl_jobs(&shop).await;
    wait_for(&client, "SELECT count(*) > 1 FROM ticks").await;
    assert_eq!(rows(&client, "SELECT DISTINCT job FROM ticks").await, "active");
    assert_eq!(rows(&shop, "SELECT count(*) FROM kept").await, "1");
    assert_eq!(rows(&shop, "SELECT subenabled, subslotname FROM pg_subscription").await, "f|");
}

#[tokio::test]
async fn each_copy_of_a_database_is_paused_until_its_owner_resumes_it() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = open(node, "postgres").await;
    rows(&client, "CREATE DATABASE shop").await;
    notices(node, "shop", TTL_TABLES);
    rows(&client, "CREATE ROLE ann").await;

    let backup = cluster.dir().join("backup");
    output(node.command("backup").arg("--to").arg(&backup)).unwrap();
    let note = messages(node.command("restore").args(["--database", "shop", "--as", "past", "--from"]).arg(&backup));
    assert!(note.contains("resume_jobs('past')"), "{note}");
    let said = notices(node, "postgres", "CREATE DATABASE branch TEMPLATE shop AS OF SYSTEM TIME '-0s'");
    assert!(said.contains("resume_jobs('branch')"), "{said}");
    let said = notices(node, "postgres", r#"CREATE DATABASE "ann's" OWNER ann TEMPLATE shop"#);
    assert!(said.contains("resume_jobs('ann''s')"), "{said}");

    // Neither a database without jobs nor one that is made from a declared template is paused.
    rows(&client, "CREATE DATABASE empty TEMPLATE postgres AS OF SYSTEM TIME '-0s'").await;
    rows(&client, "ALTER DATABASE shop IS_TEMPLATE true").await;
    rows(&client, "CREATE DATABASE tenant TEMPLATE shop").await;
    assert_eq!(rows(&client, PAUSED).await, "ann's: copy, branch: branch, past: database restore");

    let copies = [open(node, "past").await, open(node, "branch").await];
    for copy in &copies {
        rows(copy, EXPIRE).await;
    }
    await_ttl_jobs(&open(node, "tenant").await).await;
    for copy in &copies {
        assert_eq!(rows(copy, "SELECT count(*) FROM expiring").await, "1");
        rows(copy, "SELECT flaredb.resume_jobs(current_database())").await;
        wait_for(copy, "SELECT count(*) = 0 FROM expiring").await;
        assert_eq!(rows(copy, "SELECT count(*) FROM kept").await, "1");
    }

    rows(&client, "BEGIN; SELECT flaredb.resume_jobs('ann''s'); ROLLBACK").await;
    assert_eq!(rows(&client, PAUSED).await, "ann's: copy");
    assert_eq!(refusal(&client, "SELECT flaredb.resume_jobs('missing')").await, "3D000");
    rows(&client, "SET ROLE ann").await;
    assert_eq!(refusal(&client, "SELECT flaredb.resume_jobs('shop')").await, "42501");
    rows(&client, "SELECT flaredb.resume_jobs('ann''s'); RESET ROLE").await;
    assert_eq!(rows(&client, "SELECT count(*) FROM flaredb.paused_jobs").await, "0");
}

#[tokio::test]
async fn the_job_of_another_database_does_not_reach_a_rewind() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = open(node, "postgres").await;
    rows(&client, CRON_JOBS).await;
    rows(&client, "CREATE DATABASE shop").await;
    notices(node, "shop", "CREATE TABLE item AS SELECT 1 AS id");
    rows(&client, "CREATE DATABASE rewound TEMPLATE shop AS OF SYSTEM TIME '-0s'").await;

    let damage = "SELECT cron.schedule_in_database('damage', '1 second', 'DELETE FROM item', 'shop')";
    rows(&client, damage).await;
    wait_for(&client, "SELECT bool_or(return_message = 'DELETE 1') FROM cron.job_run_details").await;
    rows(&client, "ALTER DATABASE shop RENAME TO damaged").await;
    let said = notices(node, "postgres", "ALTER DATABASE rewound RENAME TO shop");
    assert!(said.contains("resume_jobs('shop')"), "{said}");

    rows(&client, "DELETE FROM ticks").await;
    wait_for(&client, "SELECT count(*) > 2 FROM ticks").await;
    let shop = open(node, "shop").await;
    assert_eq!(rows(&shop, "SELECT count(*) FROM item").await, "1");

    rows(&shop, "SELECT flaredb.resume_jobs('shop')").await;
    wait_for(&shop, "SELECT count(*) = 0 FROM item").await;
}

#[tokio::test]
async fn a_promotion_resumes_only_what_ran_at_the_source() {
    let (original, standby) = tokio::join!(Cluster::start_ready(1), Cluster::start_ready(1));
    let source = &original.nodes()[0];
    let client = open(source, "postgres").await;
    rows(&client, TTL_TABLES).await;
    rows(&client, "CREATE DATABASE evidence TEMPLATE postgres AS OF SYSTEM TIME '-0s'").await;

    let place = original.dir().join("place");
    output(source.command("backup").args(["schedule", "set", "--log-every", "1s", "--to"]).arg(&place)).unwrap();
    wait_for(&client, "SELECT bool_or(restorable_to IS NOT NULL) FROM flaredb.backups").await;
    let node = &standby.nodes()[0];
    let _follower = Follower(node.command("restore").args(["--follow", "--from"]).arg(&place).spawn().unwrap());

    wait::until("the standby serves", Duration::from_secs(90), || async {
        let paused: Option<String> = node.connect().await?.query_one(PAUSED, &[]).await?.get(0);
        ensure!(paused.as_deref() == Some("evidence: branch, postgres: standby, template1: standby"), "{paused:?}");
        Ok(())
    })
    .await;
    let client = open(node, "postgres").await;
    assert_eq!(refusal(&client, "SELECT flaredb.resume_jobs()").await, "25006");

    output(node.command("promote").arg("--allow-loss")).unwrap();
    assert_eq!(rows(&client, PAUSED).await, "evidence: branch");
    await_ttl_jobs(&client).await;
}

#[tokio::test]
async fn only_a_dump_of_the_owner_that_brings_jobs_pauses_them() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = open(node, "postgres").await;
    rows(&client, "CREATE ROLE ann LOGIN; GRANT CREATE ON SCHEMA public TO ann").await;
    let table = |name: &str| {
        format!("{DUMP_HEADER} CREATE TABLE public.{name} (at timestamptz) WITH (ttl_expiration_expression = 'at')")
    };

    rows(&client, TTL_TABLES).await;
    assert_eq!(notices(node, "postgres", &format!("{DUMP_HEADER} CREATE TABLE public.plain ()")), "");
    let said = notices(node, "postgres user=ann", &table("of_ann"));
    assert!(said.contains("are not paused"), "{said}");
    assert_eq!(rows(&client, "SELECT count(*) FROM flaredb.paused_jobs").await, "0");

    rows(&client, "CREATE EXTENSION pg_cron").await;
    let extension = format!("{DUMP_HEADER} CREATE EXTENSION IF NOT EXISTS pg_cron WITH SCHEMA pg_catalog");
    for script in [table("events"), extension] {
        let said = notices(node, "postgres", &script);
        assert!(said.contains("WARNING") && said.contains("resume_jobs('postgres')"), "{said}");
        assert_eq!(rows(&client, PAUSED).await, "postgres: dump");
        rows(&client, "SELECT flaredb.resume_jobs('postgres')").await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL 18: ./dev compat tests"]
async fn pg_restore_pauses_the_jobs_in_each_of_its_modes() {
    let cluster = Cluster::start_ready(1).await;
    let node = &cluster.nodes()[0];
    let client = open(node, "postgres").await;
    let dump = cluster.dir().join("dump");
    rows(&client, TTL_TABLES).await;
    output(Command::new(reference_bin().join("pg_dump")).arg("-Fc").arg("-f").arg(&dump).arg(node.connection()))
        .unwrap();

    for (name, flag) in [("serial", "--exit-on-error"), ("parallel", "--jobs=3"), ("atomic", "--single-transaction")] {
        rows(&client, &format!("CREATE DATABASE {name}")).await;
        let mut command = Command::new(reference_bin().join("pg_restore"));
        output(command.args([flag, "-d", &address(node, name)]).arg(&dump)).unwrap();
    }
    assert_eq!(rows(&client, PAUSED).await, "atomic: dump, parallel: dump, serial: dump");
}

#[tokio::test]
async fn copies_pause_by_the_settings_that_cluster_version_8_knows() {
    let flags = ["--cluster-versions=8-8"];
    let original = Cluster::launch_with(1, &flags, false);
    let restored = Cluster::launch_with(1, &flags, false);
    tokio::join!(original.wait_ready(), restored.wait_ready());
    let source = &original.nodes()[0];
    let client = open(source, "postgres").await;
    rows(&client, TTL_TABLES).await;
    rows(&client, CRON_JOBS).await;

    let backup = original.dir().join("backup");
    output(source.command("backup").arg("--to").arg(&backup)).unwrap();
    output(restored.nodes()[0].command("restore").arg("--from").arg(&backup)).unwrap();
    rows(&client, "CREATE DATABASE branch TEMPLATE postgres AS OF SYSTEM TIME '-0s'").await;

    let state = "SELECT 'ttl_pause=true' = ANY (reloptions), current_setting('cron.launch_active_jobs'),
        (SELECT count(*) FROM flaredb.paused_jobs) FROM pg_class WHERE relname = 'expiring'";
    assert_eq!(rows(&open(source, "branch").await, state).await, "t|on|0");
    assert_eq!(rows(&open(&restored.nodes()[0], "postgres").await, state).await, "t|off|0");
    assert_eq!(refusal(&client, "SELECT flaredb.resume_jobs()").await, "55000");
}
