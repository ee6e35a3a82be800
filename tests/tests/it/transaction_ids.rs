//! Transaction ids across nodes: `pg_current_snapshot()` agrees with the rows that its statement sees.

use std::time::Duration;

use anyhow::ensure;
use tests::{
    cluster::{Cluster, refusal, rows},
    wait,
};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_secs(60);
const LEVELS: [&str; 3] = ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"];
const SCHEMA: &str = "CREATE TABLE outbox (id bigserial PRIMARY KEY, tx xid8 NOT NULL DEFAULT pg_current_xact_id());
                      CREATE INDEX ON outbox (tx, id)";
const APPEND: &str = "INSERT INTO outbox DEFAULT VALUES RETURNING tx";
const ROWS_PER_WRITER: usize = 15;

async fn connect_to_each(cluster: &Cluster) -> [Client; 3] {
    let connect = |node: usize| async move { cluster.nodes()[node].connect().await.expect("the node serves") };
    [connect(0).await, connect(1).await, connect(2).await]
}

/// Empties the outbox, and leaves `slow` in a transaction whose id is below that of a committed row. Returns that id.
async fn overtake(slow: &Client, fast: &Client) -> String {
    rows(fast, "DELETE FROM outbox").await;
    let xid = rows(slow, &format!("BEGIN; {APPEND}")).await;
    rows(fast, APPEND).await;
    xid
}

fn visibility_of(xid: &str) -> String {
    format!("SELECT count(*), pg_visible_in_snapshot('{xid}', pg_current_snapshot()) FROM outbox")
}

async fn a_commit_during_the_statement_stays_invisible([slow, fast, reader]: &[Client; 3], level: &str) {
    let xid = overtake(slow, fast).await;
    rows(slow, "SELECT pg_advisory_xact_lock(1)").await;
    rows(reader, &format!("SET default_transaction_isolation = '{level}'")).await;

    let query = format!(
        "SELECT (SELECT count(*) FROM outbox), pg_advisory_xact_lock(1), pg_visible_in_snapshot('{xid}', pg_current_snapshot())"
    );
    let commit = async {
        wait::until("the reader waits", LIMIT, || async {
            ensure!(rows(fast, "SELECT count(*) FROM pg_locks WHERE NOT granted").await != "0", "nobody waits");
            Ok(())
        })
        .await;
        rows(slow, "COMMIT").await;
    };
    let (seen, ()) = tokio::join!(rows(reader, &query), commit);

    assert_eq!(seen, "1||f", "{level}");
    assert_eq!(rows(reader, &visibility_of(&xid)).await, "2|t", "{level}");
    assert_eq!(rows(reader, &format!("SELECT pg_xact_status('{xid}')")).await, "committed");
}

/// The reader has the isolation level of its session.
async fn the_reader_of_an_outbox_gets_every_row(writers: &[Client; 3], reader: &Client) {
    rows(reader, "DELETE FROM outbox").await;
    let write = |writer| async move {
        for _ in 0..ROWS_PER_WRITER {
            rows(writer, APPEND).await;
        }
    };

    let read = async {
        let mut position = "'0'::xid8, 0".to_owned();
        let mut count = 0;
        loop {
            let is_last = rows(reader, "SELECT count(*) FROM outbox").await == (3 * ROWS_PER_WRITER).to_string();
            let batch = format!(
                "SELECT tx, id FROM outbox WHERE (tx, id) > ({position}) AND tx < pg_snapshot_xmin(pg_current_snapshot())
                 ORDER BY tx, id"
            );
            for row in rows(reader, &batch).await.lines() {
                let (tx, id) = row.split_once('|').expect("two columns");
                position = format!("'{tx}'::xid8, {id}");
                count += 1;
            }
            if is_last {
                return count;
            }
        }
    };

    let (count, ..) = tokio::join!(read, write(&writers[0]), write(&writers[1]), write(&writers[2]));
    assert_eq!(count, 3 * ROWS_PER_WRITER);
}

async fn past_and_imported_snapshots_are_described([slow, fast, reader]: &[Client; 3]) {
    let xid = overtake(slow, fast).await;
    let snapshot = rows(fast, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()").await;
    rows(slow, "COMMIT").await;

    rows(reader, &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}'")).await;
    assert_eq!(rows(reader, &visibility_of(&xid)).await, "1|f");
    let imported = rows(reader, "SELECT pg_current_snapshot(); COMMIT").await;
    assert_eq!(rows(fast, "SELECT pg_current_snapshot(); COMMIT").await, imported);

    let xmax = rows(reader, &format!("SELECT pg_snapshot_xmax('{imported}')")).await;
    let timestamp = proto::Timestamp(xmax.parse().expect("an id is a number"));
    rows(reader, &format!("BEGIN AS OF SYSTEM TIME {timestamp}")).await;
    assert_eq!(rows(reader, &format!("{}; COMMIT", visibility_of(&xid))).await, "1|f");
}

async fn a_restart_fails_only_the_older_snapshots(cluster: &mut Cluster, [slow, fast, reader]: &[Client; 3]) {
    let xid = overtake(slow, fast).await;
    rows(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM outbox").await;
    rows(slow, "COMMIT").await;
    let lost_xid = rows(slow, &format!("BEGIN; {APPEND}")).await;
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_ready().await;

    assert_eq!(refusal(reader, &visibility_of(&xid)).await, "40001");
    rows(reader, "ROLLBACK").await;
    assert_eq!(rows(reader, &visibility_of(&xid)).await, "2|t");
    assert_eq!(rows(reader, &format!("SELECT pg_snapshot_xmin(pg_current_snapshot()) > '{lost_xid}'")).await, "t");
}

async fn a_planned_stop_fails_no_later_snapshot(cluster: &mut Cluster, [_, fast, reader]: &[Client; 3]) {
    let xid = rows(fast, APPEND).await;
    assert!(cluster.terminate(1).success());

    // The second statement of a block is not repeated after an error.
    rows(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM outbox").await;
    assert_eq!(rows(reader, &format!("{}; COMMIT", visibility_of(&xid))).await, "3|t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_of_ids_agrees_with_the_rows_through_three_nodes() {
    let mut cluster = Cluster::start_ready(3).await;
    let sessions = connect_to_each(&cluster).await;
    let writers = connect_to_each(&cluster).await;
    rows(&sessions[0], SCHEMA).await;

    for level in LEVELS {
        a_commit_during_the_statement_stays_invisible(&sessions, level).await;
        the_reader_of_an_outbox_gets_every_row(&writers, &sessions[2]).await;
    }
    past_and_imported_snapshots_are_described(&sessions).await;
    a_restart_fails_only_the_older_snapshots(&mut cluster, &sessions).await;
    a_planned_stop_fails_no_later_snapshot(&mut cluster, &sessions).await;
}
