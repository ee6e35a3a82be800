//! The cluster's configuration travels with a whole cluster, and never with a database or a time.

use std::process::Stdio;

use anyhow::ensure;
use proto::version::{LATEST, OLDEST};
use tests::{
    cluster::{Cluster, Node, READY_LIMIT, connect, output, rows},
    wait,
};
use tokio_postgres::Client;

use super::{
    point_in_time::{next_restorable_time, set_schedule},
    standby::LogApplier,
};

const FIRST: &str = "
    ALTER SYSTEM SET hba = E'host all ann all reject\\nhost all all all trust';
    ALTER SYSTEM SET ident = 'people ann@example.com ann';
    ALTER SYSTEM SET flaredb.gc_retention = '2h';
    ALTER SYSTEM SET cron.timezone = 'asia/tokyo';
    ALTER SYSTEM SET leader_preference = '';
    ALTER SYSTEM SET lock_timeout = 90000;
    SELECT pg_create_advice_stash('first')";
const FIRST_SHOWN: &str = "{ann} reject,{all} trust|people|first|2h|90s|\
    cron.timezone=Asia/Tokyo,flaredb.gc_retention=2h,leader_preference=,lock_timeout=90s";

const SECOND: &str = "
    ALTER SYSTEM RESET ALL;
    ALTER SYSTEM RESET ident;
    ALTER SYSTEM SET hba = E'host all bob all reject\\nhost all all all trust';
    ALTER SYSTEM SET flaredb.gc_retention = '3h';
    SELECT pg_drop_advice_stash('first')";
const SECOND_SHOWN: &str = "{bob} reject,{all} trust|||3h|0|flaredb.gc_retention=3h";

const SHOW: &str = "SELECT
    (SELECT string_agg(concat(user_name, ' ', auth_method), ',' ORDER BY rule_number) FROM pg_hba_file_rules),
    (SELECT string_agg(map_name, ',') FROM pg_ident_file_mappings),
    (SELECT string_agg(stash_name, ',') FROM pg_get_advice_stashes()),
    current_setting('flaredb.gc_retention'), current_setting('lock_timeout'),
    (SELECT string_agg(name || '=' || setting, ',' ORDER BY seqno) FROM pg_file_settings)";

async fn open(node: &Node, user: &str, database: &str) -> anyhow::Result<Client> {
    connect(&format!("{} user={user} dbname={database}", node.connection())).await
}

/// Creates the database `shop` and two roles, and gives the cluster the configuration [`FIRST`].
async fn prepare(cluster: &Cluster) -> Client {
    cluster.wait_ready().await;
    let node = &cluster.nodes()[0];
    let admin = node.connect().await.unwrap();
    for sql in ["CREATE USER ann; CREATE USER bob; CREATE EXTENSION pg_stash_advice", "CREATE DATABASE shop", FIRST] {
        rows(&admin, sql).await;
    }
    rows(&open(node, "postgres", "shop").await.unwrap(), "CREATE EXTENSION pg_stash_advice").await;
    admin
}

/// Asserts that a database's sessions see the configuration `shown`, and that its login rules reject only `rejected`.
async fn assert_in_force(node: &Node, database: &str, shown: &str, rejected: &str) {
    assert_eq!(rows(&open(node, "postgres", database).await.unwrap(), SHOW).await, shown, "{database}");
    for user in ["ann", "bob"] {
        assert_eq!(open(node, user, database).await.is_err(), user == rejected, "{user} in {database}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_and_the_past_bring_no_configuration_back() {
    let cluster = Cluster::launch(1);
    let admin = prepare(&cluster).await;
    let node = &cluster.nodes()[0];
    let place = cluster.dir().join("backups");
    output(node.command("backup").arg("--to").arg(&place)).unwrap();
    let then = rows(&admin, "SELECT clock_timestamp()").await;
    rows(&admin, SECOND).await;

    rows(&admin, &format!("BEGIN AS OF SYSTEM TIME '{then}'")).await;
    assert_eq!(rows(&admin, SHOW).await, SECOND_SHOWN);
    rows(&admin, "COMMIT").await;

    rows(&admin, &format!("CREATE DATABASE branch TEMPLATE shop AS OF SYSTEM TIME '{then}'")).await;
    output(node.command("restore").args(["--database", "shop", "--as", "copy", "--from"]).arg(&place)).unwrap();
    rows(&admin, "GRANT CONNECT ON DATABASE branch, copy TO PUBLIC").await;
    for database in ["branch", "copy", "shop"] {
        assert_in_force(node, database, SECOND_SHOWN, "bob").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_replaces_the_configuration_whichever_version_has_stored_it() {
    for version in [OLDEST, LATEST] {
        let source = Cluster::launch_with(1, &[&format!("--cluster-versions={OLDEST}-{version}")], false);
        let target = Cluster::start_ready(1).await;
        let admin = prepare(&source).await;
        // These write the record in which version 8 has the configuration.
        rows(&admin, "CREATE ROLE cy; GRANT SELECT ON NAMESPACE carts TO cy").await;
        rows(&admin, "REVOKE SELECT ON NAMESPACE carts FROM cy; DROP ROLE cy").await;
        let place = source.dir().join("backups");
        output(source.nodes()[0].command("backup").arg("--to").arg(&place)).unwrap();

        let node = &target.nodes()[0];
        let client = node.connect().await.unwrap();
        rows(&client, "ALTER SYSTEM SET flaredb.down_after = '1h'").await;
        output(node.command("restore").arg("--from").arg(&place)).unwrap();
        assert_in_force(node, "shop", FIRST_SHOWN, "ann").await;

        rows(&node.connect().await.unwrap(), SECOND).await;
        assert_in_force(node, "shop", SECOND_SHOWN, "bob").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_follows_the_configuration_through_the_upgrade_of_its_source() {
    let mut source = Cluster::launch_with(1, &[&format!("--cluster-versions={OLDEST}-{OLDEST}")], false);
    let standby = Cluster::start_ready(1).await;
    prepare(&source).await;
    let place = source.dir().join("backups");
    set_schedule(&source.nodes()[0], &place, &[]);
    next_restorable_time(&source.nodes()[0]).await;

    let node = &standby.nodes()[0];
    let mut follow = node.command("restore");
    let _applier = LogApplier(follow.args(["--follow", "--from"]).arg(&place).stdout(Stdio::null()).spawn().unwrap());
    let until_shown = |shown: &'static str| {
        wait::until(shown, READY_LIMIT, move || async move {
            let client = open(node, "postgres", "shop").await?;
            ensure!(rows(&client, SHOW).await == shown);
            Ok(())
        })
    };
    until_shown(FIRST_SHOWN).await;

    source.kill(0);
    source.set_extra_args(&[]);
    source.start(0);
    source.wait_ready().await;
    let origin = &source.nodes()[0];
    wait::until("the upgrade is finalized", READY_LIMIT, || async { origin.ctl(&["cluster", "finalize-upgrade"]) })
        .await;
    assert_in_force(origin, "shop", FIRST_SHOWN, "ann").await;

    rows(&origin.connect().await.unwrap(), SECOND).await;
    until_shown(SECOND_SHOWN).await;
    assert_in_force(node, "shop", SECOND_SHOWN, "bob").await;
}
