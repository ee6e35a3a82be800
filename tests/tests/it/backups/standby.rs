//! Standby clusters: `flaredb restore --follow` and `flaredb promote`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Stdio},
};

use anyhow::{Result, ensure};
use proto::wire::NamespaceMode;
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, connect, output, refusal, rows},
    wait,
};
use tokio_postgres::Client;

use super::point_in_time::{files, next_restorable_time, set_schedule};
use crate::public_kv;

const BEFORE_RESTORE: &str = "
    CREATE TABLE people (id serial PRIMARY KEY, name text, age int);
    INSERT INTO people (name, age) SELECT 'person ' || n, n FROM generate_series(1, 50) n;
    CREATE TABLE visits (at int); INSERT INTO visits VALUES (1), (2);
    CREATE TABLE gone AS SELECT 1 AS one;
    CREATE TABLE loaded (id int PRIMARY KEY, v int)";

const AFTER_RESTORE: &[&str] = &[
    "INSERT INTO loaded SELECT n, n % 7 FROM generate_series(1, 12000) n",
    "CREATE INDEX ON loaded (v); CREATE INDEX short_lived ON people (age)",
    "DELETE FROM loaded WHERE id % 100 = 0; DROP INDEX short_lived",
    "ALTER TABLE people ALTER age TYPE text",
    "INSERT INTO people (name) SELECT string_agg(md5(n::text), '') FROM generate_series(1, 5000) n",
    "TRUNCATE visits; INSERT INTO visits VALUES (3); DROP TABLE gone",
    "CREATE TYPE mood AS ENUM ('calm'); CREATE VIEW moods AS SELECT 'calm'::mood",
    "CREATE FUNCTION twice(int) RETURNS int RETURN 2 * $1",
    "CREATE ROLE ann; GRANT SELECT ON people TO ann; SELECT lo_from_bytea(4711, 'a photo')",
    "CREATE TEMPORARY TABLE scratch AS SELECT 1 AS one",
    "CREATE SUBSCRIPTION feed CONNECTION 'port=1' PUBLICATION p WITH (connect = false)",
    "CREATE DATABASE shop",
    "CREATE TABLE sessions (id int PRIMARY KEY, expires timestamptz)
         WITH (ttl_expiration_expression = 'expires', ttl_job_interval = '1s')",
];

const CONTENTS: &str = "
    SELECT md5(string_agg(people::text, ',' ORDER BY id)) FROM people;
    SELECT count(*), sum(id) FROM loaded WHERE v = 3;
    SELECT twice(at), encode(lo_get(4711), 'escape'), moods FROM visits, moods;
    SELECT has_table_privilege('ann', 'people', 'SELECT');
    SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relnamespace = 'public'::regnamespace";

const WRITES: &[&str] = &[
    "INSERT INTO visits VALUES (4)",
    "UPDATE people SET name = '' WHERE id = 1",
    "SELECT * FROM people FOR UPDATE",
    "SELECT nextval('people_id_seq')",
    "SELECT setval('people_id_seq', 1)",
    "CREATE TABLE t (v int)",
    "CREATE TEMPORARY TABLE t AS SELECT 1",
    "CREATE ROLE bob",
    "ALTER SYSTEM SET lock_timeout = '1s'",
    "VACUUM people",
    "ANALYZE people",
    "REINDEX TABLE people",
    "SELECT lo_create(0)",
    "NOTIFY news",
    "SELECT pg_notify('news', '')",
    "BEGIN; PREPARE TRANSACTION 'p'",
    "SELECT pg_create_logical_replication_slot('s', 'pgoutput')",
    "SELECT pg_replication_origin_create('o')",
];

const RECOVERY: &str = "
    SELECT pg_is_in_recovery(), current_setting('in_hot_standby'), current_setting('transaction_read_only'),
        (SELECT count(*) FROM flaredb.standby)";

/// A source with a backup schedule, and a new cluster.
struct Sites {
    source: Cluster,
    standby: Cluster,
    place: PathBuf,
}

/// A running `flaredb restore --follow`.
pub(super) struct LogApplier(pub(super) Child);

impl Drop for LogApplier {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Sites {
    /// Starts both clusters, and waits for a backup that has `schema`.
    async fn start(schema: &str) -> Sites {
        let source = Cluster::launch(1);
        let standby = Cluster::start_ready(1).await;
        source.wait_ready().await;

        let place = source.dir().join("backups");
        let node = &source.nodes()[0];
        rows(&node.connect().await.unwrap(), schema).await;
        set_schedule(node, &place, &[]);
        next_restorable_time(node).await;
        Sites { source, standby, place }
    }

    fn source(&self) -> &Node {
        &self.source.nodes()[0]
    }

    fn standby(&self) -> &Node {
        &self.standby.nodes()[0]
    }

    fn follow(&self) -> LogApplier {
        let mut command = self.standby().command("restore");
        LogApplier(command.args(["--follow", "--from"]).arg(&self.place).stdout(Stdio::null()).spawn().unwrap())
    }

    /// Waits until the standby has all commits so far.
    async fn catch_up(&self) {
        let now = rows(&self.source().connect().await.unwrap(), "SELECT clock_timestamp()").await;
        until_true(
            self.standby(),
            &format!("SELECT pg_last_xact_replay_timestamp() > '{now}' AND pg_is_in_recovery()"),
        )
        .await;
    }
}

pub(super) async fn until_true(node: &Node, query: &str) {
    wait::until(query, READY_LIMIT, || async {
        let holds: Option<bool> = node.connect().await?.query_one(query, &[]).await?.get(0);
        ensure!(holds == Some(true), "not yet");
        Ok(())
    })
    .await;
}

/// Runs an applier that must fail, and returns its error.
fn applier_error(node: &Node, place: &Path) -> String {
    output(node.command("restore").args(["--follow", "--from"]).arg(place)).unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_gets_everything_refuses_writes_and_is_promoted() {
    let sites = Sites::start(BEFORE_RESTORE).await;
    assert!(output(&mut sites.source().command("promote")).unwrap_err().to_string().contains("not a standby"));
    let applier = sites.follow();
    sites.catch_up().await;

    // The applier is killed halfway, so that its successor takes several schema changes in one step.
    let source = sites.source().connect().await.unwrap();
    let standby = sites.standby().connect().await.unwrap();
    let (first_half, second_half) = AFTER_RESTORE.split_at(2);
    for sql in first_half {
        rows(&source, sql).await;
        sites.catch_up().await;
    }
    drop(applier);
    for sql in second_half {
        rows(&source, sql).await;
    }
    rows(&connect(&(sites.source().connection() + " dbname=shop")).await.unwrap(), "SELECT 7 AS v INTO items").await;
    let mut store = public_kv::connect(sites.source()).await.unwrap();
    public_kv::create(&mut store, "cache", NamespaceMode::Strong).await;
    public_kv::write(&mut store, "cache", &[("k", Some("v"))]).await.unwrap();

    let mut applier = sites.follow();
    sites.catch_up().await;
    assert_eq!(rows(&standby, CONTENTS).await, rows(&source, CONTENTS).await);
    let shop = connect(&(sites.standby().connection() + " dbname=shop")).await.unwrap();
    assert_eq!(rows(&shop, "TABLE items").await, "7");
    let leftovers =
        "SELECT subslotname IS NULL, (SELECT count(*) FROM pg_class WHERE relname = 'scratch') FROM pg_subscription";
    assert_eq!(rows(&standby, leftovers).await, "t|0");

    assert_eq!(rows(&standby, RECOVERY).await, "t|on|on|1");
    for sql in WRITES {
        assert_eq!(refusal(&standby, sql).await, "25006", "{sql}");
    }
    assert_eq!(refusal(&standby, "BEGIN READ WRITE").await, "0A000");
    rows(&standby, "ROLLBACK").await;
    let mut store = public_kv::connect(sites.standby()).await.unwrap();
    assert_eq!(public_kv::read(&mut store, "cache", "k").await.unwrap().as_deref(), Some("v"));
    assert!(public_kv::write(&mut store, "cache", &[("k", None)]).await.is_err());

    assert!(output(&mut sites.standby().command("promote")).unwrap_err().to_string().contains("still writes"));
    output(sites.source().command("backup").args(["schedule", "remove"])).unwrap();
    wait::until("the source has stopped", READY_LIMIT, || async { output(&mut sites.standby().command("promote")) })
        .await;
    output(sites.standby().command("promote").arg("--from").arg(&sites.place)).unwrap();
    assert!(applier.0.wait().unwrap().success());
    assert!(applier_error(sites.standby(), &sites.place).contains("promoted"));
    assert_eq!(rows(&standby, RECOVERY).await, "f|off|off|0");

    // Neither the sequence nor the hidden row ids repeat, and rows expire again.
    let writes = "INSERT INTO people (name) VALUES ('new'); INSERT INTO visits SELECT generate_series(1, 99);
        INSERT INTO sessions VALUES (1, '2020-01-01'); CREATE TABLE later AS TABLE visits; SELECT count(*) FROM later";
    assert_eq!(rows(&standby, writes).await, "100");
    until_true(sites.standby(), "SELECT count(*) = 0 FROM sessions").await;
    sites.standby().ctl(&["check"]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promotion_applies_the_rest_of_the_log_or_needs_a_flag() {
    let mut sites = Sites::start("CREATE TABLE t (v int PRIMARY KEY)").await;
    let applier = sites.follow();
    sites.catch_up().await;
    drop(applier);
    let source = sites.source().connect().await.unwrap();
    rows(&source, "INSERT INTO t VALUES (0)").await;
    next_restorable_time(sites.source()).await;
    rows(&source, "UPDATE t SET v = 1").await;
    next_restorable_time(sites.source()).await;
    sites.source.kill(0);

    // A copy of the place that lacks the end of the log does not pass for whole.
    let hidden_log = sites.place.with_extension("log");
    fs::rename(sites.place.join("log"), &hidden_log).unwrap();
    for command in [sites.standby().command("backup").args(["verify"]), &mut sites.standby().command("promote")] {
        let error = output(command.arg("--from").arg(&sites.place)).unwrap_err();
        assert!(error.to_string().contains("the end of the change log is missing"), "{error}");
    }
    fs::rename(&hidden_log, sites.place.join("log")).unwrap();

    let away = sites.place.with_extension("away");
    fs::rename(&sites.place, &away).unwrap();
    assert!(output(&mut sites.standby().command("promote")).unwrap_err().to_string().contains("--allow-loss"));
    fs::rename(&away, &sites.place).unwrap();

    output(&mut sites.standby().command("promote")).unwrap();
    assert_eq!(rows(&sites.standby().connect().await.unwrap(), "SELECT v, pg_is_in_recovery() FROM t").await, "1|f");
}

/// Reads the bank in several ways, and checks that its money is all there.
async fn check_bank(standby: &Client) -> Result<()> {
    let by_key = "SELECT id FROM accounts WHERE id = 7";
    let total = "SELECT sum(balance)::int + count(*)::int FROM accounts";
    let by_index = "SELECT sum(balance)::int + count(*)::int FROM accounts WHERE balance > -1000000";
    for (query, expected) in [(by_key, "7"), (total, "100"), (by_index, "100")] {
        let found = rows(standby, query).await;
        ensure!(found == expected, "{query}: {found}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_consistent_while_the_schema_changes() {
    let schema = "CREATE TABLE accounts (id int PRIMARY KEY, balance int);
        INSERT INTO accounts SELECT generate_series(1, 100), 0";
    let sites = Sites::start(schema).await;
    let _applier = sites.follow();
    sites.catch_up().await;

    // Each of these changes moves the rows or the entries that a reader with the old schema would look for.
    let changes = [
        "CREATE INDEX by_balance ON accounts (balance)",
        "ALTER TABLE accounts ALTER balance TYPE numeric",
        "DROP INDEX by_balance",
        "ALTER TABLE accounts ALTER balance TYPE int",
        "CREATE TABLE old AS TABLE accounts; TRUNCATE accounts; INSERT INTO accounts TABLE old; DROP TABLE old",
    ];
    let source = sites.source().connect().await.unwrap();
    let transfer = "UPDATE accounts SET balance = balance + CASE WHEN id <= 50 THEN 1 ELSE -1 END";
    let writing = async {
        for change in changes {
            rows(&source, change).await;
            rows(&source, transfer).await;
            sites.catch_up().await;
        }
    };

    let standby = sites.standby().connect().await.unwrap();
    let reading = async {
        loop {
            if let Err(error) = check_bank(&standby).await {
                return error;
            }
        }
    };
    tokio::select! {
        () = writing => {}
        error = reading => panic!("{error}"),
    }
    assert_eq!(rows(&standby, "SELECT max(balance) FROM accounts").await, "5");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_or_a_damaged_file_stops_the_standby_at_its_last_good_state() {
    let sites = Sites::start("CREATE TABLE t (v int PRIMARY KEY)").await;
    let applier = sites.follow();
    sites.catch_up().await;
    drop(applier);
    assert!(!files(&sites.place, "standbys").is_empty());

    let source = sites.source().connect().await.unwrap();
    rows(&source, "INSERT INTO t VALUES (1)").await;
    next_restorable_time(sites.source()).await;
    let earlier_files = files(&sites.place, "changes");
    rows(&source, "INSERT INTO t VALUES (2)").await;
    next_restorable_time(sites.source()).await;
    rows(&source, "INSERT INTO t VALUES (3)").await;
    next_restorable_time(sites.source()).await;

    let changes = files(&sites.place, "changes").into_iter().find(|path| !earlier_files.contains(path)).unwrap();
    let prefix = format!("log/{}", &changes["changes/".len()..][..20]);
    let segment = files(&sites.place, "log").into_iter().find(|path| path.starts_with(&prefix)).unwrap();
    let standby = sites.standby().connect().await.unwrap();
    for (path, is_missing) in [(changes, false), (segment, true)] {
        let file = sites.place.join(&path);
        let content = fs::read(&file).unwrap();
        if is_missing {
            fs::remove_file(&file).unwrap()
        } else {
            fs::write(&file, &content[1..]).unwrap()
        }

        assert!(applier_error(sites.standby(), &sites.place).contains(&path), "{path}");
        assert!(rows(&standby, "SELECT error FROM flaredb.standby").await.contains(&path), "{path}");
        assert_eq!(rows(&standby, "TABLE t").await, "1");
        fs::write(&file, content).unwrap();
    }

    let _applier = sites.follow();
    sites.catch_up().await;
    assert_eq!(rows(&standby, "SELECT sum(v), (SELECT error IS NULL FROM flaredb.standby) FROM t").await, "6|t");
    assert!(applier_error(sites.source(), &sites.place).contains("new cluster"));
}
