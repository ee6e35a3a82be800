//! Long statements, parameters and COPY data. One that does not fit into memory fails alone.

use sql_port::ListenerConfig;

use crate::client::{Client, Port, bind, execute, frame, kinds, parse, patient, query, sync};

/// Sends `messages`, and asserts the kinds of the answers up to ReadyForQuery. The one before that must be 53200.
async fn assert_out_of_memory(session: &mut Client, messages: &[Vec<u8>], expected_kinds: &str) {
    session.send(&messages.concat()).await;
    let answer = session.until_ready().await;
    assert_eq!(kinds(&answer), expected_kinds);
    assert_eq!(answer[answer.len() - 2].sqlstate(), "53200");
}

#[tokio::test]
async fn a_statement_of_20_mb_runs() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let sql = format!("SELECT octet_length('{}')", "x".repeat(20_000_000));
    assert_eq!(session.rows(&sql).await, [[Some("20000000".to_owned())]]);
}

#[tokio::test]
async fn a_parameter_of_70_mb_is_taken() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let value = "x".repeat(70_000_000);

    session.send(&parse("", "SELECT octet_length($1::text)")).await;
    session.send(&bind("", "", &[Some(&value)], false)).await;
    session.send(&[execute("", 0), sync()].concat()).await;
    let answer = session.until_ready().await;
    assert_eq!(kinds(&answer), "12DCZ");
    assert_eq!(answer[2].columns(), [Some("70000000".to_owned())]);
}

#[tokio::test]
async fn a_message_beyond_the_budget_is_skipped() {
    let port = Port::open_with(ListenerConfig { message_bytes: 1 << 20, ..patient() }).await;
    let mut session = port.session().await;
    session.run("CREATE TABLE t (v text)").await;
    let value = "x".repeat(2 << 20);
    let insert = format!("INSERT INTO t VALUES ('{value}')");

    assert_out_of_memory(&mut session, &[query(&insert)], "EZ").await;

    // The messages up to Sync are skipped, also a second long one.
    let long_bind = bind("", "", &[Some(&value)], false);
    let messages = [parse("", "INSERT INTO t VALUES ($1)"), long_bind, execute("", 0), parse("", &insert), sync()];
    assert_out_of_memory(&mut session, &messages, "1EZ").await;

    // The rest of a failed COPY is ignored.
    let long_data = frame(b'd', value.as_bytes());
    let messages = [query("COPY t FROM STDIN"), frame(b'd', b"a\n"), long_data.clone(), long_data, frame(b'c', b"")];
    assert_out_of_memory(&mut session, &messages, "GEZ").await;

    // The error aborts a transaction block like any other.
    session.run("BEGIN; INSERT INTO t VALUES ('b')").await;
    assert_out_of_memory(&mut session, &[query(&insert)], "EZ").await;
    assert_eq!(session.query("SELECT 1").await[0].sqlstate(), "25P02");
    session.run("COMMIT").await;

    session.run(&format!("INSERT INTO t VALUES ('{}')", &value[..900_000])).await;
    assert_eq!(session.rows("SELECT octet_length(v) FROM t").await, [[Some("900000".to_owned())]]);
}
