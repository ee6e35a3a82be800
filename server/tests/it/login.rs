//! Password authentication, with passwords set by SQL and logins through psql.

use std::process::Command;

use kv::GatewayService;
use proto::wire::{GatewayRequest, ListSessionsRequest, gateway_request::Body};

use crate::{
    client::{Client, Port, frame, kinds, query},
    tls::TlsPort,
};

/// The verifier that PostgreSQL 15 stores for the password `pencil`.
const PENCIL: &str = "SCRAM-SHA-256$4096:j1uwClq3o7JskftfXS0AzQ==$wDceMF7ZhrRHVpQ8j6tes4Ev56tSrCdx8RmAxseFWmU=:\
                      v+bZGalKcASN9X/wU6D6XqenxD3hwQVt5efgQJkqtVI=";

/// Runs statements that must succeed.
async fn say(session: &mut Client, statements: &[&str]) {
    for sql in statements {
        let answer = session.query(sql).await;
        assert!(answer.iter().all(|message| message.kind != 'E'), "{sql}: {answer:?}");
    }
}

/// Gives the roles `postgres` and `ann` passwords, and returns the session that did it.
async fn with_passwords(port: &Port) -> Client {
    let mut session = port.session().await;
    let ann = format!("CREATE ROLE ann SUPERUSER LOGIN PASSWORD '{PENCIL}'");
    say(&mut session, &["ALTER ROLE postgres PASSWORD 'crayon'", &ann]).await;
    session
}

/// Logs in with psql, and returns the output of `SELECT current_user` or the error text.
fn psql(port: &Port, user: &str, password: &str, more: &str) -> Result<String, String> {
    let target = format!("host=localhost port={} dbname=postgres user={user} {more}", port.address.port());
    let mut psql = Command::new("psql");
    psql.env("PGPASSWORD", password).args(["-X", "-w", "-A", "-t", "-c", "SELECT current_user", "-d", &target]);
    let output = tokio::task::block_in_place(|| psql.output()).expect("psql starts");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).trim().to_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_knows_the_password_has_a_session() {
    let port = Port::open().await;
    let log_in = |user, password| psql(&port, user, password, "sslmode=disable");
    assert_eq!(log_in("postgres", ""), Ok("postgres".to_owned()), "nobody has a password yet");

    let mut session = with_passwords(&port).await;
    assert_eq!(log_in("ann", "pencil"), Ok("ann".to_owned()));
    assert_eq!(log_in("postgres", "crayon"), Ok("postgres".to_owned()));

    let refused = |user, password, reason: &str| {
        let error = log_in(user, password).expect_err("nobody is let in");
        assert!(error.ends_with(reason), "{user}, {password}: {error}");
    };
    let failed = |user, password| refused(user, password, &format!("failed for user \"{user}\""));
    failed("ann", "Pencil");
    failed("nobody", "pencil");
    refused("ann", "", "no password supplied");

    say(&mut session, &["ALTER ROLE ann VALID UNTIL '2001-01-01'", "CREATE ROLE bob SUPERUSER LOGIN"]).await;
    failed("ann", "pencil");
    failed("bob", "pencil");

    say(&mut session, &["ALTER ROLE ann VALID UNTIL 'infinity' NOLOGIN"]).await;
    refused("ann", "pencil", "role \"ann\" is not permitted to log in");
    failed("ann", "Pencil");

    say(&mut session, &["DROP ROLE ann"]).await;
    failed("ann", "pencil");

    say(&mut session, &["ALTER ROLE postgres PASSWORD NULL"]).await;
    assert_eq!(log_in("postgres", ""), Ok("postgres".to_owned()), "nobody has a password any more");
    refused("ann", "", "role \"ann\" does not exist");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_md5_password_serves_only_under_an_md5_rule() {
    let port = Port::open().await;
    let log_in = |user, password| psql(&port, user, password, "sslmode=disable");
    let mut session = with_passwords(&port).await;
    say(&mut session, &["SET password_encryption = md5", "CREATE ROLE bob LOGIN PASSWORD 'chalk'"]).await;
    assert!(log_in("bob", "chalk").is_err());
    say(&mut session, &["ALTER SYSTEM SET hba = 'host all all all md5'"]).await;
    assert_eq!(log_in("bob", "chalk"), Ok("bob".to_owned()));
    assert!(log_in("bob", "Chalk").is_err());
    assert_eq!(log_in("ann", "pencil"), Ok("ann".to_owned()), "a SCRAM password still serves");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_asks_for_the_password_as_soon_as_it_is_set() {
    let port = Port::open().await;
    let other = port.beside().await;
    assert_eq!(psql(&other, "postgres", "", "sslmode=disable"), Ok("postgres".to_owned()));
    with_passwords(&port).await;
    assert_eq!(psql(&other, "ann", "pencil", "sslmode=disable"), Ok("ann".to_owned()));
    assert!(psql(&other, "ann", "crayon", "sslmode=disable").is_err());
}

#[tokio::test]
async fn others_do_not_see_the_password() {
    let port = Port::open().await;
    let mut session = port.session().await;
    say(&mut session, &["SELECT 1; ALTER ROLE postgres PASSWORD 'charcoal'"]).await;
    let request = GatewayRequest { body: Some(Body::ListSessions(ListSessionsRequest {})) };
    let response = port.sql_listener.gateway().expect("it has started").call(request).await;
    let queries: Vec<&[u8]> = response.sessions.iter().map(|session| &session.query[..]).collect();
    assert_eq!(queries, [b"SELECT 1; ALTER ROLE postgres PASSWORD"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_tls_a_proof_is_bound_to_the_certificate() {
    let secured = TlsPort::open(false).await;
    with_passwords(&secured.port).await;
    let root = secured.dir.path().join("server.crt");
    let bound = format!("sslmode=verify-full sslrootcert={} channel_binding=require", root.display());
    assert_eq!(psql(&secured.port, "ann", "pencil", &bound), Ok("ann".to_owned()));
    let refused = psql(&secured.port, "ann", "pen", &bound).expect_err("the password is wrong");
    assert!(refused.contains("password authentication failed"), "{refused}");
    assert_eq!(psql(&secured.port, "ann", "pencil", "sslmode=require channel_binding=disable"), Ok("ann".to_owned()));
}

#[tokio::test]
async fn nothing_is_done_for_who_does_not_answer() {
    let port = Port::open().await;
    with_passwords(&port).await;
    let sasl =
        |method: &[u8], data: &[u8]| frame(b'p', &[method, b"\0", &(data.len() as u32).to_be_bytes(), data].concat());
    let first = sasl(b"SCRAM-SHA-256", b"n,,n=,r=abc");
    for (sent_bytes, answer) in [
        (query("SELECT 1"), "RE"),
        (b"Q\x03\0\0\0".to_vec(), "RE"),
        (frame(b'p', b""), "RE"),
        (frame(b'p', b"SCRAM-SHA-256\0\x7f\xff\xff\xff"), "RE"),
        (sasl(b"PLAIN", b"\0ann\0pencil"), "RE"),
        (sasl(b"SCRAM-SHA-256-PLUS", b"p=tls-server-end-point,,n=,r=abc"), "RE"),
        (sasl(b"SCRAM-SHA-256", b"p=tls-server-end-point,,n=,r=abc"), "RE"),
        (sasl(b"SCRAM-SHA-256", b"\xff,"), "RE"),
        ([first.clone(), frame(b'p', b"c=biws,r=abc,p=")].concat(), "RRE"),
        ([first.clone(), frame(b'p', b",p=")].concat(), "RRE"),
        ([first, frame(b'p', b"")].concat(), "RRE"),
    ] {
        let mut client = port.socket().await;
        client.startup(&[("user", "ann")]).await;
        client.send(&sent_bytes).await;
        let messages = client.until_closed().await;
        assert_eq!(kinds(&messages), answer, "{sent_bytes:?}: {messages:?}");
        assert_eq!(messages.last().expect("a reason").sqlstate(), "08P01", "{sent_bytes:?}");
    }
}

/// Begins a SCRAM exchange as `ann`, with the same first message each time. Returns the server's challenge.
async fn challenged(port: &Port, first: &[u8]) -> (Client, Vec<u8>) {
    let mut client = port.socket().await;
    client.startup(&[("user", "ann"), ("database", "postgres")]).await;
    client.until('R').await;
    client.send(&frame(b'p', &[b"SCRAM-SHA-256\0", &(first.len() as u32).to_be_bytes()[..], first].concat())).await;
    let challenge = client.until('R').await.remove(0).body.split_off(4);
    (client, challenge)
}

#[tokio::test]
async fn a_replayed_or_truncated_proof_gets_no_session() {
    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
    let port = Port::open().await;
    with_passwords(&port).await;
    let mut scram = ScramSha256::new(b"pencil", ChannelBinding::unsupported());
    let first = scram.message().to_vec();
    let (mut honest, challenge) = challenged(&port, &first).await;
    scram.update(&challenge).expect("a challenge");
    let proof = scram.message();
    honest.send(&frame(b'p', proof)).await;
    honest.until_ready().await;
    for length in [proof.len(), proof.len() - 4, proof.len() / 2, 1] {
        let (mut other, _) = challenged(&port, &first).await;
        other.send(&frame(b'p', &proof[..length])).await;
        assert_eq!(kinds(&other.until_closed().await), "E", "{length} bytes");
    }
    honest.run("SELECT 1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_and_databases_have_connection_limits() {
    let port = Port::open().await;
    let mut session = port.session().await;
    let log_in = || psql(&port, "bob", "", "sslmode=disable");
    say(&mut session, &["CREATE ROLE bob LOGIN CONNECTION LIMIT 0"]).await;
    assert!(log_in().unwrap_err().ends_with("too many connections for role \"bob\""));
    say(&mut session, &["ALTER ROLE bob CONNECTION LIMIT -1", "ALTER DATABASE postgres CONNECTION LIMIT 1"]).await;
    assert!(log_in().unwrap_err().ends_with("too many connections for database \"postgres\""));
    say(&mut port.session().await, &["ALTER DATABASE postgres CONNECTION LIMIT -1"]).await;
    assert_eq!(log_in(), Ok("bob".to_owned()));
}
