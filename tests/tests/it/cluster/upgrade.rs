//! Rolling upgrades of real processes. `--cluster-versions` makes this build claim the cluster versions of another
//! release.
//!
//! `./dev faults upgrade` does the same under load, and also with two real builds.

use anyhow::{Context, ensure};
use proto::version::{LATEST, OLDEST};
use tests::{
    cluster::{Cluster, READY_LIMIT, modification_times, refusal, rows},
    wait,
};

/// Returns the flag that makes a node act as a release that supports these cluster versions.
fn build_flag(oldest: u32, latest: u32) -> String {
    format!("--cluster-versions={oldest}-{latest}")
}

/// Finalizes the upgrade, which all nodes must support. Asserts that this enables the gated feature.
async fn finalize_and_use_the_feature(cluster: &Cluster) {
    let client = cluster.nodes()[0].connect().await.unwrap();
    let gated = "CREATE EXTENSION unaccent";
    assert_eq!(refusal(&client, gated).await, "55000");

    wait::until("the upgrade is finalized", READY_LIMIT, || async {
        let answer = cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"])?;
        ensure!(answer["cluster_version"] == LATEST, "PD knows no new build yet");
        Ok(())
    })
    .await;

    rows(&client, gated).await;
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
    let old = build_flag(OLDEST, OLDEST);
    let new = build_flag(OLDEST, LATEST);
    let after_new = build_flag(LATEST, LATEST);

    let mut cluster = Cluster::launch_with(3, &[&old], false);
    cluster.wait_ready().await;
    let finalize = |cluster: &Cluster| cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"]);
    cluster.nodes()[0].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    rows(&cluster.nodes()[0].connect().await.unwrap(), "CREATE TABLE t (k serial PRIMARY KEY, v int)").await;

    restart_as(&mut cluster, 0, &new).await;
    wait::until("PD knows the mixed builds", READY_LIMIT, || async {
        let refusal = format!("{:#}", finalize(&cluster).err().context("PD knows no new build yet")?);
        ensure!(refusal.contains("still runs release"), "{refusal}");
        Ok(())
    })
    .await;
    restart_as(&mut cluster, 0, &old).await;

    assert!(cluster.terminate(1).success());
    let before = modification_times(cluster.nodes()[1].data_dir());
    assert_refuses(&mut cluster, 1, &after_new, "this build is too new").await;
    assert_eq!(modification_times(cluster.nodes()[1].data_dir()), before);
    cluster.set_extra_args(&[&new]);
    cluster.start(1);
    cluster.nodes()[1].ctl(&["cluster", "wait-ready"]).expect("the node serves");
    restart_as(&mut cluster, 0, &new).await;
    restart_as(&mut cluster, 2, &new).await;

    finalize_and_use_the_feature(&cluster).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(rows(&client, "SELECT count(*) FROM t WHERE v = 1").await, "4");

    cluster.kill(2);
    let before = modification_times(cluster.nodes()[2].data_dir());
    assert_refuses(&mut cluster, 2, &old, "this build is too old").await;
    assert_eq!(modification_times(cluster.nodes()[2].data_dir()), before);

    let newcomer = cluster.join();
    let ended = || std::future::ready(cluster.ended(newcomer).context("it runs"));
    assert!(!wait::until("an old build has been turned away", READY_LIMIT, ended).await.success());
    assert!(cluster.nodes()[newcomer].log().contains("this build is too old"));
    assert_eq!(rows(&client, "SELECT count(*) FROM flaredb.stores").await, "3");
}

/// The keys of a database that the previous release can write hold the C library's cases, and so do those of its copies.
#[tokio::test]
async fn a_database_keeps_the_cases_of_the_cluster_version_that_created_it() {
    const LOCALE: &str = "TEMPLATE template0 LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8' LOCALE 'C'";
    let connect_to = async |cluster: &Cluster, database: &str| {
        tests::cluster::connect(&format!("{} dbname={database}", cluster.nodes()[0].connection())).await.unwrap()
    };
    let mut cluster = Cluster::launch_with(1, &[&build_flag(OLDEST, OLDEST)], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "CREATE TABLE t (v int)").await;
    rows(&client, &format!("CREATE DATABASE old {LOCALE}")).await;
    rows(&connect_to(&cluster, "old").await, "CREATE TABLE words (word text)").await;

    restart_as(&mut cluster, 0, &build_flag(OLDEST, LATEST)).await;
    let node = &cluster.nodes()[0];
    wait::until("the upgrade is finalized", READY_LIMIT, || async {
        ensure!(node.ctl(&["cluster", "finalize-upgrade"])?["cluster_version"] == LATEST, "PD knows no new build yet");
        Ok(())
    })
    .await;

    let client = node.connect().await.unwrap();
    rows(&client, "CREATE DATABASE copied TEMPLATE old").await;
    rows(&client, &format!("CREATE DATABASE new {LOCALE}")).await;
    for (database, expected) in [("old", "ς'Ä':1"), ("copied", "ς'Ä':1"), ("new", "σ'ä':1")] {
        let client = connect_to(&cluster, database).await;
        assert_eq!(rows(&client, "SELECT casefold('ς') || to_tsvector('simple', 'Ä')::text").await, expected);
    }
}

/// A node of the previous release would compute other keys for text search.
#[tokio::test]
async fn unaccent_waits_for_the_cluster_version_of_its_rules() {
    let cluster = Cluster::launch_with(1, &[&build_flag(OLDEST, OLDEST)], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(refusal(&client, "CREATE EXTENSION unaccent").await, "55000");
}

/// A node of the previous release cannot read a whole row whose fields are not the columns of its source.
#[tokio::test]
async fn a_row_with_named_fields_waits_for_its_cluster_version() {
    let mut cluster = Cluster::launch_with(1, &[&build_flag(OLDEST, OLDEST)], false);
    cluster.wait_ready().await;
    let setup = "CREATE TABLE t (k serial PRIMARY KEY, v int); CREATE TABLE c (id int); INSERT INTO c VALUES (7);
                 CREATE VIEW v AS SELECT row_to_json(x)::text FROM (c JOIN c d ON c.id = d.id) x";
    rows(&cluster.nodes()[0].connect().await.unwrap(), setup).await;

    restart_as(&mut cluster, 0, &build_flag(OLDEST, LATEST)).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    assert_eq!(refusal(&client, "ALTER TABLE c ADD secret text").await, "55000");

    wait::until("the upgrade is finalized", READY_LIMIT, || async {
        let answer = cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"])?;
        ensure!(answer["cluster_version"] == LATEST, "PD knows no new build yet");
        Ok(())
    })
    .await;
    rows(&client, "ALTER TABLE c ADD secret text").await;
    assert_eq!(rows(&client, "TABLE v").await, r#"{"id":7,"id":7}"#);
}

/// A node of the previous release knows no role `pg_read_past`, and neither makes nor checks the seal of a snapshot.
#[tokio::test]
async fn the_privilege_for_the_past_waits_for_its_cluster_version() {
    const MENTIONS: [&str; 4] = [
        "GRANT pg_read_past TO reader",
        "GRANT SELECT ON t TO pg_read_past",
        "CREATE POLICY p ON t TO pg_read_past USING (true)",
        "ALTER TABLE t OWNER TO pg_read_past",
    ];
    let mut cluster = Cluster::launch_with(1, &[&build_flag(OLDEST, OLDEST)], false);
    cluster.wait_ready().await;
    let setup = "CREATE TABLE t (k serial PRIMARY KEY, v int); CREATE ROLE reader";
    rows(&cluster.nodes()[0].connect().await.unwrap(), setup).await;

    restart_as(&mut cluster, 0, &build_flag(OLDEST, LATEST)).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    for sql in MENTIONS {
        assert_eq!(refusal(&client, sql).await, "55000", "{sql}");
    }
    let is_unsealed = "SELECT (pg_export_snapshot() LIKE '%-1')::text";
    assert_eq!(rows(&client, is_unsealed).await, "true");

    wait::until("the upgrade is finalized", READY_LIMIT, || async {
        let answer = cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"])?;
        ensure!(answer["cluster_version"] == LATEST, "PD knows no new build yet");
        Ok(())
    })
    .await;
    for sql in MENTIONS {
        rows(&client, sql).await;
    }
    assert_eq!(rows(&client, is_unsealed).await, "false");
}

/// A node of the previous release knows neither the records of jobs, nor that a dropped table can return.
#[tokio::test]
async fn flashback_and_durable_jobs_wait_for_their_cluster_version() {
    const FLASHBACK: &str = "FLASHBACK TABLE gone TO BEFORE DROP";
    let mut cluster = Cluster::launch_with(1, &[&build_flag(OLDEST, OLDEST)], false);
    cluster.wait_ready().await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    rows(&client, "CREATE TABLE t (v int); CREATE TABLE gone AS SELECT 'kept' AS v").await;
    rows(&client, "DROP TABLE gone").await;

    restart_as(&mut cluster, 0, &build_flag(OLDEST, LATEST)).await;
    let client = cluster.nodes()[0].connect().await.unwrap();
    for sql in [FLASHBACK, "SELECT flaredb.pause_job(1)"] {
        assert_eq!(refusal(&client, sql).await, "55000", "{sql}");
    }

    wait::until("the upgrade is finalized", READY_LIMIT, || async {
        let answer = cluster.nodes()[0].ctl(&["cluster", "finalize-upgrade"])?;
        ensure!(answer["cluster_version"] == LATEST, "PD knows no new build yet");
        Ok(())
    })
    .await;
    client.batch_execute(FLASHBACK).await.unwrap();
    assert_eq!(rows(&client, "TABLE gone").await, "kept");
}
