//! Replication connections: their commands, and the two-way stream of START_REPLICATION.

use std::time::Duration;

use bytes::Buf;

use crate::{
    client::{Client, Message, Port, frame, kinds, parse, query, sync},
    tls::TlsPort,
};

const START: &str = "START_REPLICATION SLOT s LOGICAL 0/0 (proto_version '1', publication_names 'p')";

/// Opens a port whose table `t` is in the publication `p`, and returns it with an ordinary session.
async fn publisher() -> (Port, Client) {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (a int PRIMARY KEY, b text); CREATE PUBLICATION p FOR TABLE t").await;
    (port, session)
}

async fn replication_connection(port: &Port) -> Client {
    port.session_with(&[("user", "postgres"), ("replication", "database")]).await
}

/// Returns a replication connection that has created the slot `s`.
async fn with_slot(port: &Port) -> Client {
    let mut client = replication_connection(port).await;
    client.run("CREATE_REPLICATION_SLOT s LOGICAL pgoutput (SNAPSHOT 'nothing')").await;
    client
}

async fn start(client: &mut Client, command: &str) {
    client.send(&query(command)).await;
    let answer = [client.message().await.expect("an answer"), client.message().await.expect("a keepalive")];
    assert_eq!((answer[0].kind, &answer[0].body[..], answer[1].body[0]), ('W', &[0, 0, 0][..], b'k'), "{answer:?}");
}

/// Sends CopyDone, and returns the rest of the answer without the stream's messages.
async fn stop(client: &mut Client) -> Vec<Message> {
    client.send(&frame(b'c', b"")).await;
    without_stream(client.until_ready().await)
}

fn without_stream(mut messages: Vec<Message>) -> Vec<Message> {
    messages.retain(|message| message.kind != 'd');
    messages
}

/// Reads the next CopyData message, and returns its type, its position and the bytes after its time.
async fn next(client: &mut Client) -> (u8, u64, Vec<u8>) {
    let message = client.message().await.expect("the stream goes on");
    assert_eq!(message.kind, 'd', "{message:?}");
    let kind = message.body[0];
    let position = (&message.body[1..]).get_u64();
    (kind, position, message.body[if kind == b'w' { 25 } else { 17 }..].to_vec())
}

/// Reads up to the next Commit. Returns the types of the plugin's messages, and the end position.
async fn transaction(client: &mut Client) -> (String, u64) {
    let mut types = String::new();
    loop {
        if let (b'w', position, data) = next(client).await {
            types.push(char::from(data[0]));
            if data[0] == b'C' {
                return (types, position);
            }
        }
    }
}

fn feedback(flushed: u64, wants_reply: bool) -> Vec<u8> {
    frame(b'd', &[&b"r"[..], &flushed.to_be_bytes().repeat(3), &[0; 8], &[u8::from(wants_reply)]].concat())
}

async fn value(client: &mut Client, sql: &str) -> String {
    client.rows(sql).await.remove(0).remove(0).expect("a value")
}

async fn error(client: &mut Client, sql: &str) -> String {
    client.query(sql).await[0].sqlstate()
}

/// Repeats a query until it returns true.
async fn await_true(client: &mut Client, sql: &str) {
    let polling = async { while value(client, sql).await != "t" {} };
    tokio::time::timeout(Duration::from_secs(20), polling).await.unwrap_or_else(|_| panic!("never true: {sql}"));
}

fn is_confirmed(position: u64) -> String {
    format!("SELECT confirmed_flush_lsn - '0/0' >= {position} FROM pg_replication_slots")
}

#[tokio::test]
async fn a_replication_connection_needs_the_privilege() {
    let (port, mut session) = publisher().await;
    session.run("CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN REPLICATION CONNECTION LIMIT 0").await;
    for (user, mode, state) in [("ann", "database", "42501"), ("bob", "true", "0A000"), ("bob", "maybe", "22023")] {
        let mut client = port.socket().await;
        client.startup(&[("user", user), ("database", "postgres"), ("replication", mode)]).await;
        assert_eq!(client.until_closed().await[0].sqlstate(), state, "{user}, {mode}");
    }
    let mut bob = port.session_with(&[("user", "bob"), ("database", "postgres"), ("replication", "database")]).await;
    bob.run("CREATE_REPLICATION_SLOT s LOGICAL pgoutput").await;
    assert_eq!(
        value(&mut session, "SELECT backend_type FROM pg_stat_activity WHERE usename = 'bob'").await,
        "walsender"
    );
    assert_eq!(error(&mut session, "IDENTIFY_SYSTEM").await, "42601");
}

#[tokio::test]
async fn a_stream_runs_over_tls() {
    let tls = TlsPort::open(true).await;
    let mut client = tls.client().await.expect("a handshake");
    client.startup(&[("user", "postgres"), ("replication", "database")]).await;
    client.until_ready().await;
    client.run("CREATE TABLE t (b text); CREATE PUBLICATION p FOR TABLE t").await;
    client.run("CREATE_REPLICATION_SLOT s LOGICAL pgoutput").await;
    client.run("INSERT INTO t VALUES (repeat('x', 1000000))").await;
    start(&mut client, START).await;
    assert_eq!(transaction(&mut client).await.0, "BRIC");
    assert_eq!(kinds(&stop(&mut client).await), "cCCZ");
}

#[tokio::test]
async fn commands_and_sql_alternate() {
    let (port, _session) = publisher().await;
    let mut client = replication_connection(&port).await;
    let answer = client.query("IDENTIFY_SYSTEM").await;
    let row = Vec::from_iter(answer[1].columns().into_iter().flatten());
    assert_eq!((kinds(&answer).as_str(), &*row[0], &*row[1], &*row[3]), ("TDCZ", "7", "1", "postgres"));
    assert_eq!(value(&mut client, &format!("SELECT '{}' <= pg_current_wal_lsn()", row[2])).await, "t");
    assert_eq!(value(&mut client, "SHOW data_directory_mode;").await, "0700");
    client.send(&[parse("", "SELECT 1"), sync()].concat()).await;
    assert_eq!(client.until_ready().await[0].sqlstate(), "08P01");
    assert_eq!(error(&mut client, START).await, "42704");
    client.run("BEGIN").await;
    assert_eq!(error(&mut client, START).await, "25001");
    assert_eq!(error(&mut client, "IDENTIFY_SYSTEM").await, "25P02");
}

#[tokio::test]
async fn the_snapshot_of_a_slot_fails_rather_than_miss_rewritten_rows() {
    let (port, mut session) = publisher().await;
    session.run("INSERT INTO t VALUES (1, '1'); CREATE TABLE u (a int)").await;
    let mut client = replication_connection(&port).await;
    client.run("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    client.run("CREATE_REPLICATION_SLOT s LOGICAL pgoutput (SNAPSHOT 'use')").await;
    session.run("ALTER TABLE t ALTER b TYPE int USING b::int; TRUNCATE u; INSERT INTO u VALUES (1)").await;
    assert_eq!(value(&mut client, "SELECT count(*) FROM u").await, "0");
    let answer = client.query("SELECT * FROM t").await;
    assert_eq!(answer.iter().find(|message| message.kind == 'E').expect("an error").sqlstate(), "40001");
}

#[tokio::test]
async fn a_new_slot_waits_for_writers_that_began_before_their_table_was_published() {
    let (port, mut session) = publisher().await;
    session.run("CREATE TABLE keyless (a int); INSERT INTO keyless VALUES (1)").await;
    session.run("DROP PUBLICATION p").await;
    let mut writer = port.session().await;
    writer.run("BEGIN; DELETE FROM keyless").await;
    session.run("CREATE PUBLICATION p FOR ALL TABLES").await;
    let create = "SELECT slot_name FROM pg_create_logical_replication_slot('s', 'pgoutput')";
    session.run("SET lock_timeout = '200ms'").await;
    let answer = session.query(create).await;
    assert_eq!(answer.iter().find(|message| message.kind == 'E').expect("an error").sqlstate(), "55P03");
    writer.run("COMMIT").await;
    assert_eq!(value(&mut session, create).await, "s");
}

#[tokio::test]
async fn an_exported_snapshot_has_what_the_stream_lacks_and_ends_with_the_next_command() {
    let (port, mut session) = publisher().await;
    session.run("INSERT INTO t VALUES (1)").await;
    let mut client = replication_connection(&port).await;
    let name = client.rows("CREATE_REPLICATION_SLOT s LOGICAL pgoutput").await.remove(0).remove(2).expect("a snapshot");
    session.run("INSERT INTO t VALUES (2), (3)").await;
    let import = format!("SET TRANSACTION SNAPSHOT '{name}'");
    session.run(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {import}")).await;
    start(&mut client, START).await;
    assert_eq!(transaction(&mut client).await.0, "BRIIC");
    assert_eq!(value(&mut session, "SELECT count(*) FROM t").await, "1");
    session.run("COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(error(&mut session, &import).await, "22023");
}

#[tokio::test]
async fn a_transaction_can_use_the_snapshot_of_a_new_slot() {
    let (port, mut session) = publisher().await;
    let mut client = replication_connection(&port).await;
    let create = "CREATE_REPLICATION_SLOT s TEMPORARY LOGICAL pgoutput (SNAPSHOT 'use')";
    let begin = "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ";
    for (before, state) in [("", "25P01"), ("BEGIN", "25001"), (&*format!("{begin}; TABLE t"), "25001")] {
        client.run(before).await;
        assert_eq!(error(&mut client, create).await, state, "{before}");
        client.run("ROLLBACK").await;
    }
    client.run(begin).await;
    session.run("INSERT INTO t VALUES (1)").await;
    client.run(create).await;
    session.run("INSERT INTO t VALUES (2), (3)").await;
    assert_eq!(kinds(&client.query("COPY t TO STDOUT").await), "HdcCZ");
    client.run("COMMIT").await;
    start(&mut client, START).await;
    assert_eq!(transaction(&mut client).await.0, "BRIIC");
    drop(client);
    await_true(&mut session, "SELECT count(*) = 0 FROM pg_replication_slots").await;
}

#[tokio::test]
async fn a_stream_resumes_after_what_was_flushed() {
    let (port, mut session) = publisher().await;
    let mut client = with_slot(&port).await;
    start(&mut client, START).await;
    assert_eq!(error(&mut replication_connection(&port).await, START).await, "55006");

    session.run("INSERT INTO t VALUES (1)").await;
    session.run("UPDATE t SET b = 'b'").await;
    session.run("DELETE FROM t").await;
    let first = transaction(&mut client).await;
    let second = transaction(&mut client).await;
    assert_eq!((&*first.0, &*second.0), ("BRIC", "BUC"));

    client.send(&[feedback(first.1, false), feedback(0, false)].concat()).await;
    let answer = stop(&mut client).await;
    assert_eq!(kinds(&answer), "cCCZ");
    assert_eq!((&answer[1].body[..], &answer[2].body[..]), (&b"COPY 0\0"[..], &b"START_REPLICATION\0"[..]));

    start(&mut client, START).await;
    assert_eq!(transaction(&mut client).await, ("BRUC".to_owned(), second.1));
    stop(&mut client).await;

    start(&mut client, &START.replace("0/0", &format!("{:X}/{:X}", second.1 >> 32, second.1 as u32))).await;
    let (types, end) = transaction(&mut client).await;
    assert_eq!(types, "BRDC");

    client.send(&[feedback(end, false), frame(b'X', b"")].concat()).await;
    client.until_closed().await;
    assert_eq!(value(&mut session, &is_confirmed(end)).await, "t");
    replication_connection(&port).await.run("DROP_REPLICATION_SLOT s").await;
}

#[tokio::test]
async fn keepalives_advance_without_changes_and_a_silent_client_is_dropped() {
    let (port, mut session) = publisher().await;
    let mut client = with_slot(&port).await;
    client.run("SET wal_sender_timeout = '2s'; SET statement_timeout = '500ms'").await;
    start(&mut client, START).await;
    let now: u64 = value(&mut session, "SELECT pg_current_wal_lsn() - '0/0'").await.parse().expect("a number");
    while next(&mut client).await.1 <= now {}
    while next(&mut client).await.2 != [1] {}
    client.send(&feedback(now, true)).await;
    await_true(&mut session, &is_confirmed(now)).await;
    assert_eq!(without_stream(client.until_closed().await)[0].sqlstate(), "08006");
}

#[tokio::test]
async fn feedback_counts_while_the_client_does_not_read() {
    let (port, mut session) = publisher().await;
    let mut client = with_slot(&port).await;
    session.run("INSERT INTO t VALUES (0)").await;
    // The rows are more than the buffers of a socket hold.
    session.run("INSERT INTO t SELECT n, repeat('x', 100000) FROM generate_series(1, 200) n").await;
    start(&mut client, START).await;
    let (_, end) = transaction(&mut client).await;
    client.send(&feedback(end, true).repeat(1000)).await;
    await_true(&mut session, &is_confirmed(end)).await;
    assert_eq!(transaction(&mut client).await.0, format!("B{}C", "I".repeat(200)));
}

#[tokio::test]
async fn a_stream_can_be_cancelled_terminated_and_drained() {
    let (port, mut session) = publisher().await;
    let mut client = with_slot(&port).await;
    start(&mut client, START).await;
    session.run("SELECT pg_cancel_backend(active_pid) FROM pg_replication_slots").await;
    assert_eq!(without_stream(client.until_ready().await)[0].sqlstate(), "57014");
    client.send(&[feedback(0, true), frame(b'c', b"")].concat()).await;
    start(&mut client, START).await;
    session.run("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots").await;
    assert_eq!(without_stream(client.until_closed().await)[0].sqlstate(), "57P01");
    let mut client = replication_connection(&port).await;
    start(&mut client, START).await;
    let (_, last) = tokio::join!(port.sql_listener.drain(Duration::from_secs(60)), client.until_closed());
    assert_eq!(without_stream(last)[0].sqlstate(), "57P01");
}

#[tokio::test]
async fn bad_input_ends_the_stream_and_frees_the_slot() {
    let (port, _session) = publisher().await;
    let mut client = with_slot(&port).await;
    start(&mut client, START).await;
    client.send(&frame(b'd', b"r\0\0")).await;
    assert_eq!(without_stream(client.until_ready().await)[0].sqlstate(), "08P01");
    for bytes in [frame(b'd', b"?"), query("SELECT 1"), frame(b'c', b"more"), b"d\0\0\0\0".to_vec(), vec![0xff; 9]] {
        let mut client = replication_connection(&port).await;
        start(&mut client, START).await;
        client.send(&bytes).await;
        assert_eq!(without_stream(client.until_closed().await)[0].sqlstate(), "08P01", "{bytes:?}");
    }
}

#[tokio::test]
async fn a_slot_that_has_skipped_an_idle_stretch_refuses_other_publications() {
    let (port, mut session) = publisher().await;
    session.run("CREATE TABLE u (a int); CREATE PUBLICATION q FOR TABLE u").await;
    let mut client = with_slot(&port).await;
    session.run("INSERT INTO u VALUES (1)").await;
    start(&mut client, START).await;
    session.run("ALTER SYSTEM SET flaredb.max_slot_keep_time = '12s'").await;
    let lag_seconds = "(pg_current_wal_lsn() - confirmed_flush_lsn) / 8388608000";
    await_true(&mut session, &format!("SELECT {lag_seconds} > 12 FROM pg_replication_slots, pg_sleep(0.2)")).await;
    session.run("ALTER SYSTEM RESET flaredb.max_slot_keep_time").await;
    stop(&mut client).await;
    assert_eq!(error(&mut client, &START.replace("'p'", "'q'")).await, "55000");
    start(&mut client, START).await;
}
