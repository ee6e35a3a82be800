//! Connection startup, query cancellation, and session termination.

use std::time::Duration;

use crate::client::{Port, frame, kinds, query};

#[tokio::test]
async fn encryption_is_declined_and_the_session_goes_on() {
    let port = Port::open().await;
    let mut client = port.socket().await;
    for code in [80_877_103u32, 80_877_104] {
        client.send(&[&8u32.to_be_bytes()[..], &code.to_be_bytes()].concat()).await;
        assert_eq!(client.byte().await, b'N');
    }
    client.startup(&[("user", "postgres"), ("database", "postgres")]).await;
    let greeting = client.until_ready().await;
    let parameters: Vec<String> = greeting.iter().filter(|m| m.kind == 'S').map(|m| text(&m.body)).collect();
    for needed in [
        "server_version=18",
        "client_encoding=UTF8",
        "standard_conforming_strings=on",
        "integer_datetimes=on",
        "TimeZone=",
        "DateStyle=",
    ] {
        assert!(parameters.iter().any(|t| t.starts_with(needed)), "{needed} in {parameters:?}");
    }
}

fn text(body: &[u8]) -> String {
    String::from_utf8_lossy(body).trim_end_matches('\0').replacen('\0', "=", 1)
}

#[tokio::test]
async fn newer_protocols_are_negotiated() {
    let port = Port::open().await;
    let mut client = port.socket().await;
    client.startup_version(3 << 16 | 2, &[("user", "postgres")]).await;
    let greeting = client.until_ready().await;
    assert!(!kinds(&greeting).contains('v'));
    assert!(greeting.iter().find(|m| m.kind == 'K').unwrap().body.len() > 8, "3.2 has longer keys");
    let mut client = port.socket().await;
    client.startup_version(3 << 16 | 9999, &[("user", "postgres"), ("_pq_.unknown", "1")]).await;
    let greeting = client.until_ready().await;
    assert_eq!((greeting[0].kind, &greeting[0].body[..4]), ('v', &[0, 3, 0, 2][..]));
}

#[tokio::test]
async fn a_statement_can_be_cancelled_from_outside() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.run("CREATE TABLE n (a int PRIMARY KEY)").await;
    session.run("INSERT INTO n SELECT * FROM generate_series(1, 1000)").await;
    // This join has 10^12 rows, so it ends only by being cancelled.
    session.send(&query("SELECT count(*) FROM n a, n b, n c, n d WHERE a.a + b.a + c.a + d.a = 0")).await;
    let request = [&80_877_102u32.to_be_bytes()[..], session.key()].concat();
    let answer = loop {
        let mut canceller = port.socket().await;
        canceller.send(&[&(request.len() as u32 + 4).to_be_bytes()[..], &request].concat()).await;
        assert!(canceller.until_closed().await.is_empty(), "a canceller is told nothing");
        // A cancel request that arrives before the statement begins has no effect, so it is repeated.
        if let Ok(answer) = tokio::time::timeout(Duration::from_millis(50), session.until_ready()).await {
            break answer;
        }
    };
    let error = answer.iter().find(|m| m.kind == 'E').expect("an error");
    assert_eq!(error.sqlstate(), "57014");
    assert_eq!(session.rows("SELECT 1").await.len(), 1);
}

#[tokio::test]
async fn terminate_ends_quietly() {
    let port = Port::open().await;
    let mut session = port.session().await;
    session.send(&frame(b'X', b"")).await;
    assert!(session.until_closed().await.is_empty());
}

#[tokio::test]
async fn draining_lets_transactions_end_and_refuses_new_sessions() {
    let port = Port::open().await;
    let mut idle = port.session().await;
    let mut busy = port.session().await;
    busy.run("BEGIN").await;
    let sql_listener = port.sql_listener.clone();
    let draining = async move { sql_listener.drain(Duration::from_secs(20)).await };
    let clients = async {
        assert_eq!(idle.until_closed().await[0].sqlstate(), "57P01");
        busy.run("COMMIT").await;
        assert_eq!(busy.until_closed().await[0].sqlstate(), "57P01");
    };
    tokio::join!(draining, clients);
    assert!(tokio::net::TcpStream::connect(port.address).await.is_err(), "the port is closed");
}

#[tokio::test]
async fn draining_does_not_wait_for_ever() {
    let port = Port::open().await;
    let mut stuck = port.session().await;
    stuck.run("BEGIN").await;
    port.sql_listener.drain(Duration::ZERO).await;
    assert_eq!(stuck.until_closed().await[0].sqlstate(), "57P01");
}

#[tokio::test]
async fn a_terminated_session_runs_no_further_statement() {
    let port = Port::open().await;
    let mut victim = port.session().await;
    let mut other = port.session().await;
    let pid = u32::from_be_bytes(victim.key()[..4].try_into().expect("four bytes"));
    victim.run("BEGIN; SELECT count(*) FROM generate_series(1, 2)").await;
    other.run(&format!("SELECT pg_terminate_backend({pid})")).await;
    victim.send(&query("ROLLBACK")).await;
    assert_eq!(victim.until_closed().await[0].sqlstate(), "57P01");
}

#[tokio::test]
async fn a_statement_whose_client_has_left_gives_its_locks_up() {
    let port = Port::open().await;
    let mut other = port.session().await;
    other.run("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
    other.run("ALTER SYSTEM SET client_connection_check_interval = 50").await;
    let mut leaver = port.session().await;
    leaver.run("SET tcp_keepalives_idle = '2min'; SET tcp_keepalives_count = 0; BEGIN; DELETE FROM t").await;
    for (name, expected) in [("tcp_keepalives_idle", "120"), ("tcp_keepalives_count", "3")] {
        assert_eq!(leaver.rows(&format!("SHOW {name}")).await, [[Some(expected.to_owned())]]);
    }
    leaver.send(&query("SELECT pg_sleep(3600)")).await;
    drop(leaver);
    assert_eq!(other.rows("DELETE FROM t RETURNING id").await.len(), 1);
}
