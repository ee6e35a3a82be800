//! Rolling upgrades of real processes. `--cluster-versions` makes this build act as an older or newer release.
//!
//! `./dev faults upgrade` does the same with two real builds.

use std::{collections::BTreeMap, fs, path::Path, time::SystemTime};

use anyhow::{Context, ensure};
use tests::{
    cluster::{Cluster, READY_LIMIT, output, refusal, rows},
    wait,
};

const OLD: &str = "--cluster-versions=1-1";
const NEW: &str = "--cluster-versions=1-2";
const NEXT: &str = "--cluster-versions=2-3";
const NEWEST: &str = "--cluster-versions=3-4";

/// One statement for each gated feature, with the cluster version that it needs.
const GATED: &[(u32, &str)] = &[
    (2, "CREATE INDEX ON t (v) WITH (hash_shards = 4)"),
    (2, "ALTER SYSTEM SET log_statement = 'ddl'"),
    (2, "GRANT SELECT ON NAMESPACE n TO PUBLIC"),
    (3, "CREATE TABLE collated (k text COLLATE \"de-x-icu\" PRIMARY KEY)"),
    (3, "CREATE TABLE stay (days daterange, EXCLUDE USING gist (days WITH &&))"),
    (3, "CREATE EXTENSION vector; CREATE TABLE near (v vector(2)); CREATE INDEX ON near USING hnsw (v vector_l2_ops)"),
    (4, "CREATE TABLE doubled (n int, twice int GENERATED ALWAYS AS (n * 2))"),
    (4, "CREATE TABLE lax (n int CHECK (n > 0) NOT ENFORCED)"),
    (4, "CREATE TABLE unchecked (n int); ALTER TABLE unchecked ADD NOT NULL n NOT VALID"),
    (4, "CREATE TABLE temporal (id int4range, days daterange, PRIMARY KEY (id, days WITHOUT OVERLAPS))"),
    (4, "CREATE TABLE simple_cases (k text COLLATE pg_c_utf8)"),
    (4, "CREATE COLLATION full_cases (provider = builtin, locale = 'PG_UNICODE_FAST')"),
    (4, "CREATE PUBLICATION computed WITH (publish_generated_columns = stored)"),
    (3, "CREATE TABLE history (was t)"),
    (3, "CREATE TYPE change AS (was t); CREATE TABLE changes (c change)"),
    (3, "CREATE TEXT SEARCH CONFIGURATION words (COPY = english)"),
    (3, "CREATE TYPE pair AS (a int, b int); CREATE TABLE pairs OF pair"),
    (3, "SELECT lo_create(0)"),
    (3, "ALTER SYSTEM SET idle_session_timeout = '1d'"),
    (3, "SELECT pg_logical_emit_message(true, 'prefix', 'content')"),
    (3, "CREATE PUBLICATION inserts FOR TABLE t WITH (publish = 'insert')"),
    (3, "CREATE SUBSCRIPTION later CONNECTION '' PUBLICATION p WITH (connect = false)"),
    (3, "SELECT pg_replication_origin_create('elsewhere')"),
    (3, "CREATE OPERATOR FAMILY hashes USING hash"),
    (3, "CREATE EXTENSION ltree"),
    (4, "CREATE EXTENSION earthdistance CASCADE"),
    (4, "CREATE EXTENSION pg_cron"),
    (4, "ALTER SYSTEM SET cron.log_run = off"),
    (3, "SELECT xmin FROM t"),
    (3, "CREATE TABLE visits (e timestamptz) WITH (ttl_expiration_expression = 'e')"),
    (3, "CREATE TABLE days (day date PRIMARY KEY, start timestamp REFERENCES days)"),
    (4, "CREATE TABLE ordered (id uuid DEFAULT uuidv7())"),
    (4, "CREATE TABLE paths (j jsonb CHECK (j @? '$.a.integer()'))"),
    (4, "CREATE VIEW sample AS SELECT any_value(v) FROM t"),
    (4, "CREATE VIEW reads AS SELECT count(*) FROM pg_stat_io"),
    (4, "CREATE VIEW scans AS SELECT last_seq_scan FROM pg_stat_user_tables"),
    (4, "CREATE VIEW zoned AS SELECT to_timestamp(v::text, 'HH24 TZ') FROM t"),
    (4, "CREATE PUBLICATION filtered FOR TABLE t WHERE (to_bin(v) = '1') WITH (publish = 'insert')"),
    (4, "CREATE STATISTICS bits ON (to_bin(v)) FROM t"),
    (4, "CREATE OPERATOR ### (FUNCTION = to_bin, RIGHTARG = bigint)"),
    (4, "CREATE INDEX CONCURRENTLY ON t ((v::numeric ^ 2))"),
    (4, "BEGIN; PREPARE TRANSACTION 'gated'"),
    (4, "GRANT MAINTAIN ON t TO PUBLIC"),
    (4, "ALTER DEFAULT PRIVILEGES GRANT SELECT ON LARGE OBJECTS TO PUBLIC"),
    (4, "CREATE EXTENSION postgis"),
    (4, "CREATE ROLE observer; GRANT pg_monitor TO observer WITH SET FALSE"),
];

/// Routines that a node refuses while it follows PostgreSQL 15.
const NEWER_ROUTINES: [&str; 4] = [
    "CREATE FUNCTION timed() RETURNS int SET transaction_timeout = '1h' RETURN 1",
    "DO 'DECLARE keys t.k%TYPE[]; BEGIN END'",
    "DO 'DECLARE own oid; BEGIN GET DIAGNOSTICS own = PG_ROUTINE_OID; END'",
    "DO 'DECLARE c CURSOR (n int) FOR SELECT n; BEGIN OPEN c (n => 1); END'",
];

/// Finalizes the upgrade to `version`, which all nodes must support. Asserts that this enables the statements of that
/// version, and no others.
async fn finalize_to(cluster: &Cluster, version: u32) {
    let client = cluster.nodes()[0].connect().await.unwrap();
    for (_, statement) in GATED.iter().filter(|(since, _)| *since >= version) {
        assert_eq!(refusal(&client, statement).await, "55000", "{statement}");
    }
    if version <= 3 {
        let schedule =
            output(cluster.nodes()[0].command("backup").args(["schedule", "set", "--to"]).arg(cluster.dir()));
        assert!(schedule.unwrap_err().to_string().contains("needs cluster version 3"));
    }
    wait::until("the upgrade is finalized", READY_LIMIT, || async {
        let answer = cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"])?;
        ensure!(answer["cluster_version"] == version, "PD knows no new build yet");
        Ok(())
    })
    .await;
    for (_, statement) in GATED.iter().filter(|(since, _)| *since == version) {
        rows(&client, statement).await;
    }
}

/// Restarts a node so that it acts as another release, and writes a row through it.
async fn restart_as(cluster: &mut Cluster, index: usize, build: &str) {
    assert!(cluster.terminate(index).success());
    cluster.set_extra_args(&[build]);
    cluster.start(index);
    let node = &cluster.nodes()[index];
    node.ctl(&["cluster", "wait-ready"]).expect("the node serves");
    rows(&node.connect().await.expect("a session"), "INSERT INTO t (v) VALUES (1)").await;
}

/// Returns the times at which the files below `directory` were last changed.
fn modification_times(directory: &Path) -> BTreeMap<std::path::PathBuf, SystemTime> {
    let of_entry = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry.expect("an entry").path();
        let file_version = (path.clone(), path.metadata().and_then(|metadata| metadata.modified()).expect("a time"));
        if path.is_dir() { modification_times(&path) } else { BTreeMap::from([file_version]) }
    };
    fs::read_dir(directory).expect("a directory").flat_map(of_entry).collect()
}

/// Restarts a stopped node with the flag `build`, which makes it act as another release. Asserts that it exits with an
/// error and logs `reason`.
async fn assert_refuses(cluster: &mut Cluster, index: usize, build: &str, reason: &str) {
    cluster.set_extra_args(&[build]);
    cluster.start(index);
    let status =
        wait::until("the node has ended", READY_LIMIT, || std::future::ready(cluster.ended(index).context("it runs")))
            .await;
    assert!(!status.success() && cluster.nodes()[index].log().contains(reason), "{}", cluster.nodes()[index].log());
}

#[tokio::test]
async fn an_upgrade_can_be_undone_until_it_is_finalized() {
    let mut cluster = Cluster::launch_with(3, &[OLD], false);
    cluster.wait_ready().await;
    let finalize = |cluster: &Cluster| cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"]);
    cluster.nodes()[0].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    rows(&cluster.nodes()[0].connect().await.unwrap(), "CREATE TABLE t (k serial PRIMARY KEY, v int)").await;

    restart_as(&mut cluster, 0, NEW).await;
    wait::until("PD knows the mixed builds", READY_LIMIT, || async {
        let refusal = format!("{:#}", finalize(&cluster).err().context("PD knows no new build yet")?);
        ensure!(refusal.contains("still runs release"), "{refusal}");
        Ok(())
    })
    .await;
    restart_as(&mut cluster, 0, OLD).await;

    assert!(cluster.terminate(1).success());
    let before = modification_times(cluster.nodes()[1].data_dir());
    assert_refuses(&mut cluster, 1, NEXT, "this build is too new").await;
    assert_eq!(modification_times(cluster.nodes()[1].data_dir()), before);
    cluster.set_extra_args(&[NEW]);
    cluster.start(1);
    cluster.nodes()[1].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    restart_as(&mut cluster, 0, NEW).await;
    restart_as(&mut cluster, 2, NEW).await;

    finalize_to(&cluster, 2).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(rows(&client, "SELECT count(*) FROM t WHERE v = 1").await, "4");

    cluster.kill(2);
    let before = modification_times(cluster.nodes()[2].data_dir());
    assert_refuses(&mut cluster, 2, OLD, "this build is too old").await;
    assert_eq!(modification_times(cluster.nodes()[2].data_dir()), before);

    let newcomer = cluster.join();
    let ended = || std::future::ready(cluster.ended(newcomer).context("it runs"));
    assert!(!wait::until("an old build has been turned away", READY_LIMIT, ended).await.success());
    assert!(cluster.nodes()[newcomer].log().contains("this build is too old"));
    assert_eq!(rows(&client, "SELECT count(*) FROM flaredb.stores").await, "3");
}

#[tokio::test]
async fn version_three_enables_its_features() {
    let mut cluster = Cluster::launch_with(1, &[NEW], false);
    cluster.wait_ready().await;
    cluster.nodes()[0].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    rows(&cluster.nodes()[0].connect().await.unwrap(), "CREATE TABLE t (k serial PRIMARY KEY, v int)").await;
    restart_as(&mut cluster, 0, NEXT).await;
    finalize_to(&cluster, 3).await;

    // Only the row that was written before the upgrade has no `xmin` of its own.
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "INSERT INTO t (v) VALUES (2)").await;
    assert_eq!(rows(&client, "SELECT v FROM t WHERE xmin = 2").await, "1");
}

#[tokio::test]
async fn version_four_changes_the_dialect() {
    const RESULTS: &str = "SELECT concat_ws(' ', current_setting('server_version'), 10::numeric ^ 10, owner_of(1))";
    let mut cluster = Cluster::launch_with(1, &[NEXT], false);
    cluster.wait_ready().await;
    cluster.nodes()[0].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    let schema = "CREATE TABLE t (k serial PRIMARY KEY, v int);
        CREATE TABLE files (k int, system_user text); INSERT INTO files VALUES (1, 'ann');
        CREATE FUNCTION owner_of(int) RETURNS text LANGUAGE sql AS 'SELECT system_user FROM files WHERE k = $1';
        CREATE FUNCTION weight(int) RETURNS numeric IMMUTABLE LANGUAGE sql AS 'SELECT 1.0 * $1';
        CREATE INDEX by_weight ON files (weight(k))";
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, schema).await;
    // This build refuses to create an index over a power, which an older one has accepted.
    let power = "CREATE OR REPLACE FUNCTION weight(int) RETURNS numeric IMMUTABLE LANGUAGE sql AS 'SELECT 1.0 ^ $1'";
    rows(&client, power).await;
    restart_as(&mut cluster, 0, NEWEST).await;

    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(rows(&client, RESULTS).await, "15.0 10000000000.0000000000000000 ann");
    let blockers = rows(&client, "SELECT object FROM flaredb.upgrade_check WHERE blocks_upgrade").await;
    assert_eq!(blockers, "index by_weight of table files");
    let error = cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"]).unwrap_err();
    assert!(format!("{error:#}").contains(&blockers), "{error:#}");

    let powers = "CREATE TABLE powers (n numeric) PARTITION BY LIST ((n ^ 7));
        CREATE TABLE zeros PARTITION OF powers FOR VALUES IN (0); INSERT INTO powers VALUES (0.001)";
    rows(&client, powers).await;
    let backup = cluster.dir().join("backup");
    output(cluster.nodes()[0].command("backup").arg("--to").arg(&backup)).expect("the backup succeeds");

    rows(&client, "DROP TABLE powers; DROP INDEX by_weight").await;
    let insert = "INSERT INTO codes VALUES (1, '010') RETURNING code";
    rows(&client, "CREATE TABLE codes (k int, code oid DEFAULT '010')").await;
    for _ in 0..3 {
        assert_eq!(rows(&client, insert).await, "10");
    }
    for statement in NEWER_ROUTINES {
        assert_eq!(refusal(&client, statement).await, "55000", "{statement}");
    }
    finalize_to(&cluster, 4).await;
    assert_eq!(rows(&client, insert).await, "8");
    // A default keeps the value that its literal had when it was defined.
    assert_eq!(rows(&client, "INSERT INTO codes (k) VALUES (1) RETURNING code").await, "10");
    for statement in NEWER_ROUTINES {
        rows(&client, statement).await;
    }
    assert_eq!(rows(&cluster.nodes()[0].connect().await.unwrap(), RESULTS).await, "18.0 10000000000.000000 ann");

    let names = ["--database", "postgres", "--as", "earlier", "--from"];
    let error = output(cluster.nodes()[0].command("restore").args(names).arg(&backup)).unwrap_err();
    assert!(format!("{error:#}").contains("partition zeros has rows that belong to another"), "{error:#}");
}
