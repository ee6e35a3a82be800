//! What sessions and catalogs keep counts for their group and for the node, on a real process.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, Node, connect, refusal, rows},
    wait,
};
use tokio_postgres::Client;

use crate::memory::mib;

const LIMIT: Duration = Duration::from_secs(60);
const NEIGHBOURS_WORK: &str = "SELECT length(repeat('x', 20000000))";

/// Makes the statement with a given number.
type Series = fn(usize) -> String;

/// Starts a node of 512 MiB with the database `shop`. Also returns a session in `postgres`.
async fn start(memory_limit: &str) -> (Cluster, Client) {
    let cluster = Cluster::launch_with(1, &["--memory", "512MiB"], false);
    cluster.wait_ready().await;
    let admin = cluster.nodes()[0].connect().await.unwrap();
    rows(&admin, "CREATE DATABASE shop").await;
    rows(&admin, &format!("ALTER DATABASE shop SET flaredb.memory_limit = '{memory_limit}'")).await;
    (cluster, admin)
}

async fn connect_shop(node: &Node) -> Client {
    connect(&format!("{} dbname=shop", node.connection())).await.unwrap()
}

async fn counted_mib(admin: &Client) -> u64 {
    let sql = "SELECT memory_bytes >> 20 FROM flaredb.usage WHERE database_name = 'shop'";
    rows(admin, sql).await.parse().unwrap()
}

/// Runs the statements of `series` until one fails with 53200, and returns how many have succeeded.
async fn count_until_refused(client: &Client, series: Series, most: usize) -> usize {
    for number in 0..most {
        if let Err(error) = client.batch_execute(&series(number)).await {
            assert_eq!(error.code().map(|state| state.code()), Some("53200"), "{error:?}");
            return number;
        }
    }
    panic!("{most} statements like {:.60} have succeeded", series(0));
}

fn prepare_text(number: usize) -> String {
    format!("PREPARE p{number} AS SELECT '{}'", "x".repeat(100_000))
}

fn commented_view(number: usize) -> String {
    format!("CREATE VIEW v{number} AS SELECT 1; COMMENT ON VIEW v{number} IS '{}'", "x".repeat(500_000))
}

#[tokio::test]
async fn the_session_that_grows_is_refused_and_can_free_its_memory() {
    let (cluster, admin) = start("8MB").await;
    let greedy = connect_shop(&cluster.nodes()[0]).await;
    let modest = connect_shop(&cluster.nodes()[0]).await;

    let forms: [Series; 6] = [
        prepare_text,
        |n| format!("SELECT set_config('my.s{n}', repeat('x', 300000), false) IS NULL"),
        |n| format!("DECLARE c{n} CURSOR WITH HOLD FOR SELECT repeat('x', 2000) || g FROM generate_series(1, 100) g"),
        |n| {
            format!(
                "BEGIN; SELECT count(pg_notify('c', repeat('x', 7000) || g || '/{n}')) FROM generate_series(1, 50) g"
            )
        },
        |n| format!("BEGIN; SAVEPOINT s; SET LOCAL my.long = '{}{n}'", "x".repeat(200_000)),
        |n| format!("CREATE TEMPORARY VIEW t{n} AS SELECT '{}'::text AS a", "x".repeat(100_000)),
    ];
    for series in forms {
        let form = format!("{:.40}", series(0));
        assert!(count_until_refused(&greedy, series, 200).await > 2, "{form}");
        assert_eq!(rows(&modest, "PREPARE p AS SELECT 1; EXECUTE p; DEALLOCATE p").await, "1", "{form}");

        // This driver gives each statement a name.
        greedy.execute("ROLLBACK", &[]).await.unwrap();
        greedy.execute("DISCARD ALL", &[]).await.unwrap();
        wait::until(&form, LIMIT, || async {
            ensure!(counted_mib(&admin).await <= 1, "the memory still counts");
            Ok(())
        })
        .await;
    }
}

#[tokio::test]
async fn many_small_sessions_end_at_the_limit_of_their_group() {
    let (cluster, admin) = start("8MB").await;
    let mut sessions = Vec::new();
    let mut refusals = 0;
    for _ in 0..30 {
        let session = connect_shop(&cluster.nodes()[0]).await;
        refusals += usize::from(session.batch_execute(&prepare_text(0)).await.is_err());
        assert_eq!(rows(&session, "SELECT 1").await, "1");
        sessions.push(session);
    }

    assert!((1..30).contains(&refusals), "{refusals} sessions were refused");
    assert!(counted_mib(&admin).await <= 8);
}

/// Nothing is freed meanwhile, so the allocator's pages grow by what is kept.
#[tokio::test]
async fn the_count_follows_the_allocator_and_leaves_room_for_a_neighbour() {
    let (cluster, admin) = start("-1").await;
    let node = &cluster.nodes()[0];
    let greedy = connect_shop(node).await;
    rows(&greedy, &prepare_text(usize::MAX)).await;

    let allocated_before = mib(node, "RssAnon:");
    count_until_refused(&greedy, prepare_text, 2000).await;
    let allocated = mib(node, "RssAnon:") - allocated_before;
    let counted = counted_mib(&admin).await;
    assert!((120..=192).contains(&counted), "{counted} MiB are counted");
    assert!(counted.abs_diff(allocated) <= allocated / 4, "{counted} MiB are counted, and {allocated} MiB allocated");

    assert_eq!(rows(&admin, NEIGHBOURS_WORK).await, "20000000");
    rows(&admin, &prepare_text(0)).await;
}

#[tokio::test]
async fn an_idle_session_does_not_keep_the_stack_of_a_deep_recursion() {
    let (cluster, admin) = start("-1").await;
    let node = &cluster.nodes()[0];
    rows(&admin, "CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN f(); END'").await;

    let mut sessions = Vec::new();
    for _ in 0..12 {
        let session = node.connect().await.unwrap();
        assert_eq!(refusal(&session, "SELECT f()").await, "54001");
        sessions.push(session);
    }
    assert!(mib(node, "RssAnon:") < 150, "{} MiB", mib(node, "RssAnon:"));
}

#[tokio::test]
async fn a_catalog_ends_at_the_limit_and_still_opens_below_a_lower_one() {
    let (mut cluster, admin) = start("8MB").await;
    let tenant = connect_shop(&cluster.nodes()[0]).await;
    let view_count = count_until_refused(&tenant, commented_view, 20).await;
    assert!(view_count >= 4, "{view_count} views");
    assert!(counted_mib(&admin).await >= 3);
    rows(&admin, "ALTER DATABASE shop SET flaredb.memory_limit = '2MB'").await;

    cluster.terminate(0);
    cluster.start(0);
    cluster.wait_ready().await;
    let tenant = connect_shop(&cluster.nodes()[0]).await;
    assert_eq!(rows(&tenant, "TABLE v0").await, "1");
    assert_eq!(refusal(&tenant, "CREATE TABLE t ()").await, "53200");

    for number in 0..view_count {
        rows(&tenant, &format!("DROP VIEW v{number}")).await;
    }
    rows(&tenant, "CREATE TABLE t ()").await;
}
