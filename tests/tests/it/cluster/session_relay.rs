//! Sessions that a node relays to the leader of their database (`flaredb.session_relay`), on real processes.

use std::{net::SocketAddr, process::Command, time::Duration};

use anyhow::{Context as _, Result, bail};
use platform::{
    channels::Channels,
    tls::{Tls, TlsFiles},
};
use rustix::process::Signal;
use tests::{
    cluster::{Cluster, Node, binary, output, refusal, rows},
    wait,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    task::JoinHandle,
    time::timeout,
};
use tokio_postgres::{Client, Config, NoTls, error::SqlState};

use crate::metrics::scrape;

/// The time limit for PD to learn the database's load, and for a session to end. The machine may be busy.
const LIMIT: Duration = Duration::from_secs(60);

const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0);
    ALTER DATABASE postgres SET flaredb.session_relay = on";
/// The part of a connection string that keeps a session on the node that it reaches.
const DIRECT: &str = "user=postgres options='-c flaredb.session_relay=off'";

/// Returns statements that use the database. PD names no leader for one without load.
fn load() -> String {
    "SELECT v FROM t WHERE id = 2;".repeat(50)
}

/// A session whose client has the address 127.0.0.2, which no node has.
struct Session {
    client: Client,
    connection: JoinHandle<Result<(), tokio_postgres::Error>>,
    client_address: SocketAddr,
    /// The index of the node that runs the session.
    host: usize,
}

impl Session {
    async fn open(cluster: &Cluster, entry: usize, login: &str) -> Result<Session> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 2], 0).into())?;
        let stream = socket.connect(([127, 0, 0, 1], cluster.nodes()[entry].sql_port()).into()).await?;
        let client_address = stream.local_addr()?;

        let config: Config = format!("dbname=postgres {login}").parse()?;
        let (client, connection) = config.connect_raw(stream, NoTls).await?;
        #[allow(clippy::disallowed_methods, reason = "a real client on a real runtime")]
        let connection = tokio::spawn(connection);

        let port: String = client.query_one("SHOW port", &[]).await?.get(0);
        let host = cluster.nodes().iter().position(|node| node.sql_port().to_string() == port).context("a node")?;
        Ok(Session { client, connection, client_address, host })
    }

    /// Waits until the server ends the idle session, and returns the SQLSTATE of its last message, if there is one.
    async fn end(self) -> Option<SqlState> {
        let outcome = timeout(LIMIT, self.connection).await.expect("the session ends").expect("no panic");
        outcome.expect_err("the client has not left").code().cloned()
    }
}

async fn start(extra_args: &[&str]) -> Cluster {
    let cluster = Cluster::launch_with(3, extra_args, false);
    cluster.wait_ready().await;
    rows(&cluster.nodes()[0].connect().await.unwrap(), SCHEMA).await;
    cluster
}

/// Uses the database until one node relays `N` sessions to the same host. Returns the index of that entry node.
async fn relayed_sessions<const N: usize>(cluster: &Cluster, login: &str) -> (usize, [Session; N]) {
    wait::until("sessions are relayed", LIMIT, || async {
        for entry in 0..cluster.nodes().len() {
            let mut sessions = Vec::new();
            for _ in 0..N {
                sessions.push(Session::open(cluster, entry, login).await?);
            }

            sessions[0].client.batch_execute(&load()).await?;
            if sessions.iter().all(|session| session.host != entry && session.host == sessions[0].host) {
                return Ok((entry, sessions.try_into().ok().context("N sessions")?));
            }
        }
        bail!("each node runs its own sessions")
    })
    .await
}

async fn metric(node: &Node, name: &str) -> f64 {
    scrape(node).await.expect("metrics")[&format!("flaredb_{name}")]
}

/// Waits until a session runs `pg_sleep(3600)`.
async fn wait_for_sleeper(viewer: &Client) {
    wait::until("the statement runs", LIMIT, || async {
        Ok(viewer.query_one("SELECT FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(3600)'", &[]).await?)
    })
    .await;
}

#[tokio::test]
async fn a_relayed_session_keeps_its_address_its_cancel_key_and_its_limit() {
    let cluster = start(&[]).await;
    let (entry, [session]) = relayed_sessions(&cluster, "user=postgres application_name=shop").await;
    let entry_node = &cluster.nodes()[entry];
    assert!(metric(entry_node, "sql_relays_total").await >= 1.0);
    assert!(metric(entry_node, "sql_relayed_sessions").await >= 1.0);

    let direct = Session::open(&cluster, entry, DIRECT).await.unwrap();
    assert_eq!(direct.host, entry);
    let port = session.client_address.port();
    let activity = format!("SELECT client_addr, application_name FROM pg_stat_activity WHERE client_port = {port}");
    assert_eq!(rows(&direct.client, &activity).await, "127.0.0.2|shop", "the session is listed once");
    let addresses = "SELECT inet_client_addr(), inet_client_port(), inet_server_addr(), inet_server_port()";
    let expected = format!("127.0.0.2|{port}|127.0.0.1|{}", entry_node.sql_port());
    assert_eq!(rows(&session.client, addresses).await, expected, "those of the client's own connection");

    // Both messages are many times as long as the relay's buffers.
    let text = "0123456789".repeat(100_000);
    let echo: String = session.client.query_one("SELECT $1::text", &[&text]).await.unwrap().get(0);
    assert!(echo == text);

    let cancel = async {
        wait_for_sleeper(&direct.client).await;
        let stream = TcpStream::connect(("127.0.0.1", entry_node.sql_port())).await.unwrap();
        session.client.cancel_token().cancel_query_raw(stream, NoTls).await.unwrap();
    };
    let (sqlstate, ()) = tokio::join!(refusal(&session.client, "SELECT pg_sleep(3600)"), cancel);
    assert_eq!(sqlstate, "57014");

    // The entry node has none of the role's sessions, so only the host can refuse the second one.
    rows(&direct.client, "CREATE USER ann; GRANT SELECT ON t TO ann").await;
    let (entry, [_first]) = relayed_sessions(&cluster, "user=ann").await;
    rows(&direct.client, "ALTER USER ann CONNECTION LIMIT 1").await;
    let error = Session::open(&cluster, entry, "user=ann").await.err().expect("the limit is reached");
    let sqlstate = error.downcast_ref::<tokio_postgres::Error>().and_then(tokio_postgres::Error::code);
    assert_eq!(sqlstate, Some(&SqlState::TOO_MANY_CONNECTIONS), "{error:#}");
}

#[tokio::test]
async fn the_entry_node_checks_the_login_and_only_a_node_can_vouch_for_it() {
    let cluster = Cluster::start_secured(3);
    let certs = cluster.certs();
    cluster.nodes()[0].set_password("postgres", "pencil").unwrap();
    output(Command::new(binary()).args(["cert", "--certs-dir", certs, "create-client", "ann"])).unwrap();
    let psql = |node: &Node, login: &str, sql: &str| {
        let port = node.sql_port();
        let target = format!(
            "host=127.0.0.1 port={port} dbname=postgres sslmode=verify-full sslrootcert={certs}/ca.crt {login}"
        );
        output(Command::new("psql").args(["-XwAtq", "-c", sql, "-d", &target]))
    };

    let password = "user=postgres password=pencil channel_binding=require";
    let certificate = format!("user=ann sslcert={certs}/client.ann.crt sslkey={certs}/client.ann.key");
    let rules = "hostssl all ann all cert\nhostssl all postgres all scram-sha-256";
    let setup = format!("{SCHEMA}; CREATE USER ann; ALTER SYSTEM SET hba = '{rules}'");
    psql(&cluster.nodes()[0], password, &setup).unwrap();

    for (login, identity) in [(password, "scram-sha-256:postgres"), (certificate.as_str(), "cert:CN=ann")] {
        let (entry, system_user) = wait::until("a session is relayed", LIMIT, || async {
            for node in cluster.nodes() {
                psql(node, password, &load())?;
                let sql = format!("SELECT system_user WHERE current_setting('port') <> '{}'", node.sql_port());
                let system_user = psql(node, login, &sql)?;
                if !system_user.is_empty() {
                    return Ok((node, system_user));
                }
            }
            bail!("each node runs its own sessions")
        })
        .await;
        assert_eq!(system_user, identity);

        let error = psql(entry, "user=postgres password=pen", "SELECT 1").unwrap_err();
        assert!(error.to_string().contains("password authentication failed"), "{error}");
    }

    // This asks for a session of postgres. A host that grants it sends an empty response, and AuthenticationOk.
    let request = b"\x00\x16\x22\x14\x0a\x08postgres\x12\x08postgres";
    for (name, is_granted) in [(Some("node"), true), (Some("client.admin"), false), (None, false)] {
        let channels = Channels::new(name.map(|name| Tls::open(TlsFiles::in_dir(certs.as_ref(), name)).unwrap()));
        let mut answer = [0xFF; 3];
        let exchange = async {
            let (mut socket, _) = channels.connect_for_session(&cluster.nodes()[0].address()).await?;
            socket.write_all(request).await?;
            socket.flush().await?;
            socket.read_exact(&mut answer).await
        };
        let outcome = exchange.await;
        assert_eq!(outcome.is_ok() && answer == *b"\0\0R", is_granted, "{name:?}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_session_stays_if_its_host_is_full_or_silent_and_ends_if_that_dies() {
    let mut cluster = start(&["--max-connections", "8"]).await;
    let (entry, [session]) = relayed_sessions(&cluster, "user=postgres").await;
    let host = session.host;
    let fallbacks = async || metric(&cluster.nodes()[entry], "sql_relay_fallbacks_total").await;

    // Only the three sessions for superusers are left.
    let mut own_clients = Vec::new();
    for _ in 0..4 {
        own_clients.push(Session::open(&cluster, host, DIRECT).await.unwrap());
    }
    let before = fallbacks().await;
    assert_eq!(Session::open(&cluster, entry, "user=postgres").await.unwrap().host, entry);
    assert_eq!(fallbacks().await, before + 1.0);
    drop(own_clients);

    // The kernel of a paused process still accepts connections.
    session.client.batch_execute(&load()).await.unwrap();
    cluster.pause(host);
    let login = timeout(LIMIT, Session::open(&cluster, entry, "user=postgres")).await.expect("the wait is bounded");
    assert_eq!(login.unwrap().host, entry);
    assert_eq!(fallbacks().await, before + 2.0);

    cluster.kill(host);
    assert_eq!(session.end().await, Some(SqlState::CONNECTION_FAILURE));
    assert_ne!(Session::open(&cluster, entry, "user=postgres").await.unwrap().host, host);
}

#[tokio::test]
async fn the_death_of_the_entry_node_frees_the_sessions_locks() {
    let mut cluster = start(&[]).await;
    let (entry, [session]) = relayed_sessions(&cluster, "user=postgres").await;
    let direct = Session::open(&cluster, session.host, DIRECT).await.unwrap();
    rows(&session.client, "BEGIN; UPDATE t SET v = 7 WHERE id = 1").await;

    cluster.kill(entry);
    assert_eq!(session.end().await, None);
    wait::until("the row is free", LIMIT, || async {
        Ok(direct.client.batch_execute("UPDATE t SET v = v + 1 WHERE id = 1 AND v = 0").await?)
    })
    .await;
    assert_eq!(rows(&direct.client, "SELECT v FROM t WHERE id = 1").await, "1");
}

/// Stops `node` gracefully. The idle session must end at once, and the other one after its transaction.
async fn drain(node: &Node, idle: Session, in_transaction: Session) {
    rows(&in_transaction.client, "BEGIN; UPDATE t SET v = 1 WHERE id = 1").await;
    node.signal(Signal::TERM);
    assert_eq!(idle.end().await, Some(SqlState::ADMIN_SHUTDOWN));

    rows(&in_transaction.client, "UPDATE t SET v = 2 WHERE id = 1").await;
    rows(&in_transaction.client, "COMMIT").await;
    assert_eq!(in_transaction.end().await, Some(SqlState::ADMIN_SHUTDOWN));
}

#[tokio::test]
async fn a_draining_host_moves_relayed_sessions_between_transactions() {
    let cluster = start(&[]).await;
    let (entry, [idle, in_transaction]) = relayed_sessions(&cluster, "user=postgres").await;
    let host = &cluster.nodes()[idle.host];
    let has_left = format!("SELECT WHERE current_setting('port') <> '{}'", host.sql_port());
    rows(&idle.client, "SET application_name = kept").await;
    rows(&in_transaction.client, "BEGIN; UPDATE t SET v = 1 WHERE id = 1").await;

    host.signal(Signal::TERM);
    wait::until("the session moves", LIMIT, || async { Ok(idle.client.query_one(&has_left, &[]).await?) }).await;
    assert_eq!(rows(&idle.client, "SHOW application_name").await, "kept");

    rows(&in_transaction.client, "UPDATE t SET v = 2 WHERE id = 1; COMMIT").await;
    in_transaction.client.query_one(&has_left, &[]).await.unwrap();

    let session = Session::open(&cluster, entry, "user=postgres").await.unwrap();
    assert_ne!(session.host, idle.host);
    assert_eq!(rows(&session.client, "SELECT v FROM t WHERE id = 1").await, "2");
}

#[tokio::test]
async fn a_draining_entry_node_ends_only_its_own_sessions() {
    let cluster = start(&[]).await;
    let (entry, [idle, in_transaction, sleeper]) = relayed_sessions(&cluster, "user=postgres").await;
    let third_node = (0..3).find(|node| ![entry, idle.host].contains(node)).unwrap();
    let bystander = Session::open(&cluster, third_node, "user=postgres").await.unwrap();

    let stop = async {
        wait_for_sleeper(&bystander.client).await;
        drain(&cluster.nodes()[entry], idle, in_transaction).await;
    };
    let (sqlstate, ()) = tokio::join!(refusal(&sleeper.client, "SELECT pg_sleep(3600)"), stop);
    assert_eq!(sqlstate, "08006", "a statement ends with the grace, and the entry node does not know its outcome");
    assert_eq!(rows(&bystander.client, "SELECT v FROM t WHERE id = 1").await, "2");
}
