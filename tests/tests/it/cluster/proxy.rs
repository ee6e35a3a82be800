//! `flaredb proxy` and the moves of its sessions, on real processes.

use std::{
    fs::File,
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use platform::{
    channels::Channels,
    tls::{Tls, TlsFiles},
};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tests::{
    cluster::{Cluster, Node, binary, output, refusal, rows},
    ports::Port,
    wait,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
    time::timeout,
};
use tokio_postgres::{Client, Config, NoTls, error::SqlState};

use crate::metrics::scrape;

/// The time limit for each step. The machine may be busy.
const LIMIT: Duration = Duration::from_secs(60);
/// A node stays in the phase in which sessions move, until it gets a second signal.
const PATIENT_STOP: &[&str] = &["--stop-quorum-timeout=0", "--stop-unready-time=0", "--stop-session-timeout=10min"];

/// The process of a proxy, which is killed when the test ends.
struct Proxy {
    process: Child,
    sql: Port,
    http: Port,
}

impl Proxy {
    /// Starts a proxy that is told only of the first node, and waits until it is ready.
    async fn start(cluster: &Cluster, flags: &[&str]) -> Proxy {
        let proxy = Proxy::launch(cluster, &cluster.nodes()[0].address(), flags);
        wait::until("the proxy is ready", LIMIT, || async { proxy.get("/readyz") }).await;
        proxy
    }

    fn launch(cluster: &Cluster, join: &str, flags: &[&str]) -> Proxy {
        let sql = Port::reserve();
        let http = Port::reserve();
        let log = File::create(cluster.dir().join("proxy.log")).unwrap();
        let mut command = Command::new(binary());
        command.args(["proxy", "--listen", &sql.address(), "--http-listen", &http.address()]);
        command.args(["--join", join]).args(flags);
        Proxy { process: command.stdout(Stdio::null()).stderr(log).spawn().unwrap(), sql, http }
    }

    fn get(&self, path: &str) -> Result<String> {
        let url = format!("http://{}{path}", self.http.address());
        output(Command::new("curl").args(["-sS", "--fail", "--noproxy", "*", "--max-time", "20", &url]))
    }

    async fn wait_for_ready_nodes(&self, count: usize) {
        wait::until("the proxy knows the nodes", LIMIT, || async {
            let metrics = self.get("/metrics")?;
            let ready =
                metrics.lines().filter(|line| line.starts_with("flaredb_proxy_node_ready") && line.ends_with(" 1"));
            ensure!(ready.count() == count, "{metrics}");
            Ok(())
        })
        .await;
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    fn pause(&self) {
        self.signal(Signal::STOP);
        waitid(WaitId::Pid(Pid::from_child(&self.process)), WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT).unwrap();
    }

    async fn session(&self) -> Session {
        Session::open(&self.sql.address(), b"").await.unwrap()
    }

    /// Opens sessions until one runs on `node`.
    async fn session_on(&self, node: &Node) -> Session {
        let mut others = Vec::new();
        loop {
            let session = self.session().await;
            if session.port().await == node.sql_port() {
                return session;
            }
            others.push(session);
            assert!(others.len() < 100, "the proxy spreads its sessions");
        }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

struct Session {
    client: Client,
    connection: JoinHandle<Result<(), tokio_postgres::Error>>,
}

impl Session {
    async fn open(address: &str, header: &[u8]) -> Result<Session> {
        Session::open_as("postgres", address, header).await
    }

    /// Sends `header`, and then logs in.
    async fn open_as(user: &str, address: &str, header: &[u8]) -> Result<Session> {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(header).await?;
        let config: Config = format!("user={user} dbname=postgres").parse()?;
        let (client, connection) = config.connect_raw(stream, NoTls).await?;
        #[allow(clippy::disallowed_methods, reason = "a real client on a real runtime")]
        let connection = tokio::spawn(connection);
        Ok(Session { client, connection })
    }

    /// Returns the SQL port of the node that runs the session.
    async fn port(&self) -> u16 {
        rows(&self.client, "SHOW port").await.parse().unwrap()
    }

    async fn wait_until_it_leaves(&self, node: &Node) {
        wait::until("the session moves", LIMIT, || async {
            ensure!(self.port().await != node.sql_port());
            Ok(())
        })
        .await;
    }

    /// Waits until the server ends the idle session, and returns the SQLSTATE of its last message, if there is one.
    async fn end(self) -> Option<SqlState> {
        let outcome = timeout(LIMIT, self.connection).await.expect("the session ends").expect("no panic");
        outcome.expect_err("the client has not left").code().cloned()
    }
}

async fn start(flags: &[&str]) -> (Cluster, Proxy) {
    let cluster = Cluster::launch_with(3, flags, false);
    cluster.wait_ready().await;
    rows(
        &cluster.nodes()[0].connect().await.unwrap(),
        "CREATE TABLE t (n int); CREATE USER ann; GRANT ALL ON t TO ann",
    )
    .await;
    let proxy = Proxy::start(&cluster, &[]).await;
    proxy.wait_for_ready_nodes(3).await;
    (cluster, proxy)
}

async fn open_sessions(node: &Node) -> f64 {
    scrape(node).await.expect("metrics")["flaredb_sql_sessions"]
}

#[tokio::test]
async fn a_session_moves_with_its_statements_its_settings_and_its_cancel_key() {
    let (cluster, proxy) = start(PATIENT_STOP).await;
    let old_host = &cluster.nodes()[0];
    let session = proxy.session_on(old_host).await;
    let in_transaction = proxy.session_on(old_host).await;
    let temporary = proxy.session_on(old_host).await;
    let waiting = proxy.session_on(old_host).await;
    rows(&waiting.client, "BEGIN").await;
    rows(&session.client, "SET ROLE ann; SET TimeZone = 'Asia/Tokyo'").await;
    let insert = session.client.prepare("INSERT INTO t VALUES ($1)").await.unwrap();
    rows(&in_transaction.client, "BEGIN; INSERT INTO t VALUES (-1)").await;
    rows(&temporary.client, "CREATE TEMP TABLE kept AS SELECT 7").await;

    // The client pipelines, so the move finds messages that are not read yet.
    let pipeline = (0..200_i32).map(async |n| {
        session.client.execute(&insert, &[&n]).await?;
        if n == 0 {
            old_host.signal(Signal::TERM);
        }
        Ok::<_, tokio_postgres::Error>(())
    });
    try_join_all(pipeline).await.unwrap();
    session.wait_until_it_leaves(old_host).await;
    session.client.execute(&insert, &[&200_i32]).await.unwrap();
    let state = "SELECT count(*), count(DISTINCT n), current_user, current_setting('TimeZone') FROM t";
    assert_eq!(rows(&session.client, state).await, "201|201|ann|Asia/Tokyo");

    assert_eq!(in_transaction.port().await, old_host.sql_port());
    rows(&in_transaction.client, "COMMIT").await;
    in_transaction.wait_until_it_leaves(old_host).await;

    let cancel = async {
        let sleeper = "SELECT FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(3600)'";
        wait::until("the statement runs", LIMIT, || async { Ok(in_transaction.client.query_one(sleeper, &[]).await?) })
            .await;
        let stream = TcpStream::connect(proxy.sql.address()).await.unwrap();
        session.client.cancel_token().cancel_query_raw(stream, NoTls).await.unwrap();
    };
    assert_eq!(tokio::join!(refusal(&session.client, "SELECT pg_sleep(3600)"), cancel).0, "57014");

    // A session never goes on without its temporary table.
    assert_eq!(rows(&temporary.client, "TABLE kept").await, "7");
    let hurry = async {
        old_host.signal(Signal::INT);
        assert_eq!(temporary.end().await, Some(SqlState::ADMIN_SHUTDOWN));
    };
    let error = tokio::join!(waiting.client.batch_execute("SELECT pg_sleep(3600)"), hurry).0.unwrap_err();
    let detail = error.as_db_error().and_then(|error| error.detail());
    assert_eq!(detail, Some("The node stops, and cannot wait any longer for this session."));
    assert_ne!(proxy.session().await.port().await, old_host.sql_port());
}

/// Stops the first node while the proxy is paused, so that the move of a session waits with its copy on another node.
/// Returns that session, the index of that node, and a client that keeps the first node from exiting.
async fn stall_a_move(cluster: &Cluster, proxy: &Proxy) -> (Session, usize, Client) {
    let old_host = &cluster.nodes()[0];
    let session = proxy.session_on(old_host).await;
    let direct = old_host.connect().await.unwrap();
    wait::until("the other sessions have ended", LIMIT, || async {
        ensure!(open_sessions(&cluster.nodes()[1]).await + open_sessions(&cluster.nodes()[2]).await == 0.0);
        Ok(())
    })
    .await;

    proxy.pause();
    old_host.signal(Signal::TERM);
    let new_host = wait::until("the copy is there", LIMIT, || async {
        if open_sessions(&cluster.nodes()[1]).await > 0.0 {
            return Ok(1);
        }
        ensure!(open_sessions(&cluster.nodes()[2]).await > 0.0);
        Ok(2)
    })
    .await;
    (session, new_host, direct)
}

#[tokio::test]
async fn the_old_host_goes_on_if_the_new_one_dies_during_a_move() {
    let (mut cluster, proxy) = start(PATIENT_STOP).await;
    let (session, new_host, _direct) = stall_a_move(&cluster, &proxy).await;
    cluster.kill(new_host);
    proxy.signal(Signal::CONT);

    session.wait_until_it_leaves(&cluster.nodes()[0]).await;
    assert_eq!(session.port().await, cluster.nodes()[3 - new_host].sql_port());
}

#[tokio::test]
async fn the_copy_runs_nothing_if_the_old_host_dies_during_a_move() {
    let (mut cluster, proxy) = start(PATIENT_STOP).await;
    let (session, new_host, _direct) = stall_a_move(&cluster, &proxy).await;
    cluster.kill(0);

    let resume = async { proxy.signal(Signal::CONT) };
    let (insert, ()) = tokio::join!(session.client.batch_execute("INSERT INTO t VALUES (1)"), resume);
    insert.unwrap_err();
    wait::until("the copy is gone", LIMIT, || async {
        ensure!(open_sessions(&cluster.nodes()[new_host]).await == 0.0);
        Ok(())
    })
    .await;
    assert_eq!(rows(&proxy.session().await.client, "SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn both_copies_end_if_the_proxy_dies_during_a_move() {
    let (cluster, proxy) = start(PATIENT_STOP).await;
    let (session, _, direct) = stall_a_move(&cluster, &proxy).await;
    drop(proxy);
    assert_eq!(session.end().await, None);

    wait::until("only the direct session is left", LIMIT, || async {
        let sessions = futures::future::join_all(cluster.nodes().iter().map(open_sessions)).await;
        ensure!(sessions == [1.0, 0.0, 0.0], "{sessions:?}");
        Ok(())
    })
    .await;
    assert_eq!(rows(&direct, "SELECT 1").await, "1");
}

#[tokio::test]
async fn the_proxy_follows_the_nodes_and_ends_the_sessions_of_one_that_hangs() {
    let (mut cluster, proxy) = start(&[]).await;
    let session = proxy.session_on(&cluster.nodes()[0]).await;
    let added = cluster.join();
    proxy.wait_for_ready_nodes(4).await;
    let bystander = proxy.session_on(&cluster.nodes()[added]).await;

    // This is the only node of --join.
    cluster.pause(0);
    assert_eq!(session.end().await, Some(SqlState::CONNECTION_FAILURE));
    assert_eq!(rows(&bystander.client, "SELECT 1").await, "1");
    wait::until("a new session begins", LIMIT, || async { Session::open(&proxy.sql.address(), b"").await }).await;

    proxy.signal(Signal::TERM);
    proxy.signal(Signal::INT);
    assert_eq!(bystander.end().await, Some(SqlState::ADMIN_SHUTDOWN));
}

#[tokio::test]
async fn a_new_node_gets_a_share_of_the_sessions_but_none_that_must_stay() {
    let (mut cluster, proxy) = start(&["--session-balance-interval=200ms"]).await;
    let mut movable = Vec::new();
    for n in 0..36 {
        movable.push(proxy.session().await);
        rows(&movable[n].client, &format!("SET app.n = {n}")).await;
    }
    let mut bound = Vec::new();
    for n in 0..6 {
        for sql in [format!("SELECT pg_advisory_lock({n})"), "CREATE TEMP TABLE kept ()".to_owned()] {
            let session = proxy.session().await;
            rows(&session.client, &sql).await;
            bound.push((session.port().await, session));
        }
    }

    let added = cluster.join();
    wait::until("idle sessions move to the new node", LIMIT, || async {
        ensure!(scrape(&cluster.nodes()[added]).await?.get("flaredb_sql_sessions") >= Some(&8.0));
        Ok(())
    })
    .await;
    for (n, session) in movable.iter().enumerate() {
        assert_eq!(rows(&session.client, "SHOW app.n").await, n.to_string());
    }
    for (port, session) in bound {
        assert_eq!(session.port().await, port);
    }
}

#[tokio::test]
async fn a_login_gets_past_the_nodes_at_its_connection_limit() {
    let (cluster, proxy) = start(&[]).await;
    // The other nodes stay the emptiest.
    let crowd = try_join_all((0..4).map(|_| cluster.nodes()[0].connect())).await.unwrap();
    rows(&crowd[0], "ALTER ROLE ann CONNECTION LIMIT 1").await;

    let address = proxy.sql.address();
    let mut sessions = Vec::new();
    for _ in cluster.nodes() {
        sessions.push(Session::open_as("ann", &address, b"").await.unwrap());
    }
    let refusal = Session::open_as("ann", &address, b"").await.err().expect("the limit holds on each node");
    assert_eq!(refusal.downcast::<tokio_postgres::Error>().unwrap().code(), Some(&SqlState::TOO_MANY_CONNECTIONS));
}

#[tokio::test]
async fn balance_keeps_to_the_connection_limits() {
    let (mut cluster, proxy) = start(&["--session-balance-interval=200ms"]).await;
    let admin = cluster.nodes()[0].connect().await.unwrap();
    let mut sessions = Vec::new();
    for _ in 0..24 {
        sessions.push(Session::open_as("ann", &proxy.sql.address(), b"").await.unwrap());
    }
    rows(&admin, "ALTER ROLE ann CONNECTION LIMIT 1").await;

    let added = cluster.join();
    wait::until("many moves are refused", LIMIT, || async {
        let metrics = scrape(&cluster.nodes()[0]).await?;
        ensure!(metrics[r#"flaredb_sql_session_moves_total{outcome="failed"}"#] >= 5.0);
        Ok(())
    })
    .await;
    let ports = futures::future::join_all(sessions.iter().map(Session::port)).await;
    assert!(ports.iter().filter(|port| **port == cluster.nodes()[added].sql_port()).count() <= 1, "{ports:?}");
}

#[tokio::test]
async fn a_proxy_names_the_likely_mistake_if_no_node_understands_it() {
    let cluster = Cluster::start_secured(1);
    let node = &cluster.nodes()[0];
    for join in [node.address(), format!("127.0.0.1:{}", node.sql_port())] {
        let proxy = Proxy::launch(&cluster, &join, &[]);
        let target = format!("postgresql://postgres@{}/postgres", proxy.sql.address());
        wait::until("the refusal has advice", LIMIT, || async {
            let refusal = output(Command::new("psql").args(["-Xwc", "", &target])).unwrap_err().to_string();
            ensure!(refusal.contains("the gRPC port of a node") && refusal.contains("--certs-dir"), "{refusal}");
            Ok(())
        })
        .await;
    }
}

#[tokio::test]
async fn clients_get_past_a_full_node() {
    let (cluster, proxy) = start(&["--max-connections=5"]).await;
    let full = &cluster.nodes()[0];
    let mut clients = Vec::new();
    while clients.len() < 5 {
        clients.push(wait::until("a session is free", LIMIT, || full.connect()).await);
    }

    let [first, second] = [0, 1].map(|index| cluster.nodes()[index].sql_port());
    let hosts = format!("postgresql://postgres@127.0.0.1:{first},127.0.0.1:{second}/postgres");
    assert_eq!(output(Command::new("psql").args(["-XwAtc", "SHOW port", &hosts])).unwrap(), second.to_string());
    assert_ne!(proxy.session().await.port().await, first);
}

#[tokio::test]
async fn a_listed_balancer_names_its_client_to_a_node_and_to_the_proxy() {
    const FLAG: &str = "--proxy-protocol-from=127.0.0.1";
    const HEADER: &[u8] = b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 5433\r\n";
    let cluster = Cluster::launch_with(1, &[FLAG], false);
    let proxy = Proxy::start(&cluster, &[FLAG]).await;

    for address in [format!("127.0.0.1:{}", cluster.nodes()[0].sql_port()), proxy.sql.address()] {
        let session = Session::open(&address, HEADER).await.unwrap();
        assert_eq!(rows(&session.client, "SELECT inet_client_addr(), inet_client_port()").await, "192.0.2.7|4711");
        assert!(Session::open(&address, b"").await.is_err(), "the header is not optional");
    }
}

/// Sends `request` to a node with the certificate `name`, and returns the response, which may have a refusal's text.
async fn ask(cluster: &Cluster, name: &str, request: &[u8]) -> String {
    let tls = Tls::open(TlsFiles::in_dir(cluster.certs().as_ref(), name)).unwrap();
    let (mut socket, _) = Channels::new(Some(tls)).connect_for_session(&cluster.nodes()[0].address()).await.unwrap();
    socket.write_all(&[&(request.len() as u16).to_be_bytes()[..], request].concat()).await.unwrap();
    socket.flush().await.unwrap();

    let mut response = vec![0; usize::from(socket.read_u16().await.unwrap())];
    socket.read_exact(&mut response).await.unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn the_certificate_of_a_proxy_allows_nothing_but_relaying() {
    let cluster = Cluster::start_secured(1);
    let certs = cluster.certs();
    let node = &cluster.nodes()[0];
    node.set_password("postgres", "pencil").unwrap();
    for verb in [["create-proxy", "127.0.0.1"], ["create-client", "ann"]] {
        output(Command::new(binary()).args(["cert", "--certs-dir", certs]).args(verb)).unwrap();
    }
    let proxy = Proxy::start(&cluster, &["--certs-dir", certs]).await;
    let psql = |port: u16, login: &str, sql: &str| {
        let tls = format!("sslmode=verify-full sslrootcert={certs}/ca.crt");
        let target = format!("host=127.0.0.1 port={port} dbname=postgres {tls} {login}");
        output(Command::new("psql").args(["-XwAtq", "-c", sql, "-d", &target]))
            .unwrap_or_else(|error| error.to_string())
    };

    let password = "user=postgres password=pencil channel_binding=require";
    let ann = format!("user=ann sslcert={certs}/client.ann.crt sslkey={certs}/client.ann.key");
    let set_rules = |option: &str| {
        let rules = format!("hostssl all postgres all scram-sha-256\nhostssl all all all cert {option}");
        assert_eq!(psql(proxy.sql.number(), password, &format!("ALTER SYSTEM SET hba = '{rules}'")), "");
    };
    assert_eq!(psql(proxy.sql.number(), password, "CREATE USER ann; CREATE USER proxy"), "");
    set_rules("");
    assert!(psql(proxy.sql.number(), &ann, "SELECT 1").contains("does not hold through a proxy"));
    set_rules("proxy=allow");
    assert_eq!(psql(proxy.sql.number(), &ann, "SELECT system_user"), "cert:CN=ann");
    assert!(psql(proxy.sql.number(), "user=postgres password=pen", "SELECT 1").contains("authentication failed"));

    let as_proxy = format!("user=proxy sslcert={certs}/proxy.crt sslkey={certs}/proxy.key");
    assert!(psql(node.sql_port(), &as_proxy, "SELECT 1").contains("requires a valid client certificate"));
    assert!(proxy.get("/metrics").is_err());

    let redeem = [&b"\x4a\x12\x0a\x10"[..], &[7; 16]].concat();
    for (name, request, expected) in [
        ("proxy", &b"\x22\x14\x0a\x08postgres\x12\x08postgres"[..], "42501"),
        ("proxy", &b"\x40\x00"[..], "42501"),
        ("proxy", &redeem[..], "the ticket is wrong"),
        ("proxy", &b"\xff\xff\xff"[..], "malformed"),
        ("client.admin", &redeem[..], "42501"),
    ] {
        let response = ask(&cluster, name, request).await;
        assert!(response.contains(expected), "{name}, {request:?}: {response}");
    }
    assert_eq!(psql(proxy.sql.number(), &ann, "SELECT 1"), "1");
}
