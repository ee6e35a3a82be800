//! The SQL port of `flaredb proxy`: an [entry](crate::relay) without a store or a catalog.
//!
//! ```text
//!   client ── PROXY header, TLS, startup packet ──► proxy ── Connect ──► the ready node with the fewest sessions
//!          ◄═══════════ the login, and then the session ══════════════►  or the next one, if that refuses
//! ```
//!
//! A node grants or refuses before it says a word to the client, so trying the next one costs nothing.
//!
//! The proxy learns the nodes from their answers to its pings. The addresses of `--join` are only asked for the others,
//! because they may be second names of a node. It keeps to one cluster as long as any node of that answers.

use std::{
    collections::{BTreeSet, VecDeque},
    io,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use catalog::error::{SqlError, SqlState};
use kv::Clock;
use pgwire::messages::startup::Startup;
use platform::{
    channels::Channels,
    clock::{SystemClock, Tasks},
    descriptors::Descriptors,
    preauth_limit::{DEADLINE, PreauthListener, PreauthPermit},
    proxy_protocol::Balancers,
    socket::Socket,
    tls::{self, Tls},
};
use session::ConnectionSettings;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    time::timeout,
};

use crate::{
    Phase,
    keepalive::Keepalive,
    listener::startup_timeout_error,
    long_message::MessageBudget,
    relay::{
        entry::{HostLink, RelayedSession, SessionEvent},
        hosts::{Host, Hosts, PING_PAUSE},
        messages::{CancelKey, Client, Refusal, Request},
    },
    startup::{self, Encryption, Opening, StartupFailure},
    wire::MessageStream,
};

/// The most connections that wait for their login. A newer one evicts an older one.
const LOGINS_MAX: usize = 1024;
/// The descriptors of a client: its own, two for its host, and a share of those that moves and pings take.
const DESCRIPTORS_PER_CLIENT: usize = 4;
/// How long a node may take to grant a request, before the next one is asked.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The defaults of a session's settings `tcp_keepalives_…`.
const CLIENT_KEEPALIVE: ConnectionSettings = ConnectionSettings {
    keepalive_idle: Duration::from_secs(60),
    keepalive_interval: Duration::from_secs(10),
    keepalive_count: 3,
    user_timeout_ms: 0,
    check_interval: None,
};

/// The configuration of a proxy.
pub struct ProxyConfig {
    /// The gRPC addresses at which the proxy asks for the cluster's nodes.
    pub join: Vec<String>,
    /// The maximum number of clients. The limit of open files may allow fewer.
    pub max_connections: usize,
    /// The certificate for clients that request TLS.
    pub tls: Option<Arc<Tls>>,
    /// Whether clients without TLS are refused.
    pub tls_required: bool,
    /// The load balancers that name their clients by the PROXY protocol.
    pub balancers: Balancers,
}

/// The counters of a proxy since its process started.
#[derive(Debug, Default)]
pub struct ProxyCounters {
    /// The number of connections accepted.
    pub connections: AtomicU64,
    /// The number of connections that the proxy itself has refused.
    pub refused_connections: AtomicU64,
    /// The number of moves of sessions between nodes.
    pub moves: AtomicU64,
    /// The number of sessions that their node has not ended in order.
    pub lost_sessions: AtomicU64,
}

/// The SQL port of a proxy, with the state that its connections share.
pub struct Proxy {
    config: ProxyConfig,
    /// The cluster's nodes.
    pub hosts: Arc<Hosts>,
    /// What has happened since the start.
    pub counters: ProxyCounters,
    seeds: Vec<Arc<Host>>,
    /// The id of the cluster; 0 until a node has answered.
    cluster: AtomicU64,
    logins_max: usize,
    /// The clients that have logged in. The others must not fill the proxy.
    sessions: AtomicUsize,
    phase: watch::Sender<Phase>,
    connections: Tasks,
}

/// Counts a session until it is dropped.
struct CountedSession<'a>(&'a AtomicUsize);

impl<'a> CountedSession<'a> {
    fn new(sessions: &'a AtomicUsize) -> Self {
        sessions.fetch_add(1, Ordering::Relaxed);
        CountedSession(sessions)
    }
}

impl Drop for CountedSession<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A client's connection, before and after its TLS handshake.
type ClientStream = MessageStream<Box<dyn Socket>>;

impl Proxy {
    /// Creates a proxy that calls the nodes through `channels`. Its pings run among `tasks`.
    pub fn new(mut config: ProxyConfig, channels: Arc<Channels>, tasks: Tasks) -> Arc<Proxy> {
        let clients = Descriptors::of_process().limit() / DESCRIPTORS_PER_CLIENT;
        let logins_max = (clients / 4).clamp(1, LOGINS_MAX);
        // All logins that have begun below the limit may succeed, and as many may wait after them.
        let sessions = clients.saturating_sub(2 * logins_max);
        if config.max_connections > sessions {
            tracing::warn!(
                sessions,
                "the limit of open files is too low for --max-connections, so the proxy takes fewer"
            );
            config.max_connections = sessions;
        }

        let hosts = Hosts::new(channels, tasks);
        Arc::new(Proxy {
            seeds: config.join.iter().map(|address| hosts.watch(address)).collect(),
            config,
            hosts,
            counters: ProxyCounters::default(),
            cluster: AtomicU64::new(0),
            logins_max,
            sessions: AtomicUsize::new(0),
            phase: watch::Sender::new(Phase::Serving),
            connections: Tasks::default(),
        })
    }

    /// Keeps the list of nodes current. Never completes.
    pub async fn follow_cluster(self: Arc<Self>) {
        loop {
            self.learn_members();
            SystemClock.sleep(PING_PAUSE / 2).await;
        }
    }

    fn learn_members(&self) {
        let members = self.hosts.members();
        let mut answers = Vec::from_iter(members.iter().chain(&self.seeds).filter_map(|host| host.status()));
        let mut cluster = self.cluster.load(Ordering::Relaxed);
        if cluster == 0 || answers.iter().all(|answer| answer.cluster != cluster) {
            // Another cluster may have got the address of a former node, so only --join can name a new one.
            let mut offered = self.seeds.iter().filter_map(|seed| seed.status()).map(|answer| answer.cluster);
            let Some(first) = offered.find(|id| *id != 0) else { return };
            cluster = first;
            self.cluster.store(cluster, Ordering::Relaxed);
        }

        answers.retain(|answer| answer.cluster == cluster);
        let addresses = BTreeSet::from_iter(answers.into_iter().flat_map(|answer| answer.members));
        if !addresses.is_empty() && addresses != BTreeSet::from_iter(members.iter().map(|host| host.address.clone())) {
            tracing::info!(nodes = ?addresses, "the proxy knows the cluster's nodes");
            self.hosts.set_members(addresses);
        }
    }

    /// Returns the nodes in the order in which they are asked. One that seems unready may have been slow to answer.
    fn candidates(&self) -> Vec<Arc<Host>> {
        let cluster = self.cluster.load(Ordering::Relaxed);
        let mut members = self.hosts.members();
        members.retain(|host| host.status().is_none_or(|answer| answer.cluster == cluster));
        members
    }

    /// Whether a new client could get a session, or why not. Does not wait.
    pub fn readiness(&self) -> Result<(), String> {
        self.check_room().map_err(|error| format!("full: {}", error.message))?;
        let candidates = self.candidates();
        if candidates.iter().any(|host| host.obstacle().is_none()) {
            return Ok(());
        }
        Err(format!("no node is ready: {}", self.describe_obstacles(&candidates)))
    }

    /// Lists the reasons why nodes take no sessions. Their addresses are left out, because strangers read it.
    fn describe_obstacles(&self, candidates: &[Arc<Host>]) -> String {
        let reasons_of = |hosts: &[Arc<Host>]| join_reasons(hosts.iter().filter_map(|host| host.obstacle()).collect());
        if candidates.is_empty() {
            format!("at the addresses of --join, {}", reasons_of(&self.seeds))
        } else {
            reasons_of(candidates)
        }
    }

    fn check_room(&self) -> Result<(), SqlError> {
        let limit = self.config.max_connections;
        if self.sessions.load(Ordering::Relaxed) < limit {
            return Ok(());
        }
        // On 57P03, a client tries the next host of its list.
        Err(SqlError::new(SqlState::CANNOT_CONNECT_NOW, "sorry, too many clients already")
            .with_detail(format!("This proxy accepts {limit} clients."))
            .with_hint("Close some, or raise --max-connections of the proxy and its limit of open files."))
    }

    /// Accepts clients on `listener` until the proxy begins to stop.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut phase = self.phase.subscribe();
        let mut preauth = PreauthListener::new(listener, self.logins_max);
        loop {
            let (stream, permit) = tokio::select! {
                biased;
                _ = phase.wait_for(|phase| *phase != Phase::Serving) => return,
                accepted = preauth.accept() => accepted,
            };

            self.counters.connections.fetch_add(1, Ordering::Relaxed);
            let proxy = Arc::clone(&self);
            let tasks = &self.connections;
            tasks.run("connection of a proxy", async move {
                if let Err(error) = permit.unless_evicted(proxy.serve_connection(stream, &permit)).await {
                    tracing::debug!(%error, "connection ended");
                }
            });
        }
    }

    /// Enters a phase of the stop, unless a later one has begun, and waits until all clients are gone. Cancel-safe.
    pub async fn end_sessions(&self, phase: Phase) {
        self.connections.close();
        self.phase.send_modify(|current| *current = phase.max(*current));
        self.connections.wait().await;
    }

    async fn serve_connection(&self, stream: TcpStream, permit: &PreauthPermit) -> io::Result<()> {
        rustix::net::sockopt::set_socket_keepalive(&stream, true)?;
        let Some(address) = startup::client_address(&self.config.balancers, &stream, permit).await else {
            return Ok(());
        };
        let first_byte = timeout(DEADLINE, permit.first_byte(&stream)).await??;

        let stream = crate::socket::Socket::new(stream)?;
        let _keepalive = Keepalive::new(stream.descriptor(), CLIENT_KEEPALIVE, Default::default(), &self.connections);
        let mut client = Client {
            address: address.to_string(),
            is_balanced: self.config.balancers.contains(permit.address.ip()),
            local_address: permit.local_address.to_string(),
            ..Client::default()
        };

        let mut wire: ClientStream = MessageStream::new(Box::new(stream), MessageBudget::new(0));
        let is_direct = first_byte == tls::HANDSHAKE && self.config.tls.is_some();
        let mut opening = if is_direct { Err(StartupFailure::Tls) } else { self.read_opening(&mut wire, false).await };
        if let (Err(StartupFailure::Tls), Some(tls)) = (&opening, &self.config.tls) {
            let accepted =
                timeout(DEADLINE, Box::pin(startup::accept_tls(tls, wire.into_stream(), is_direct))).await??;
            client.server_certificate = Some(accepted.own_certificate);
            client.certificate = accepted.subject.map(|subject| subject.name);
            wire = MessageStream::new(Box::new(accepted.stream), MessageBudget::new(0));
            opening = self.read_opening(&mut wire, true).await;
        }

        match opening {
            Ok(Opening::Startup(hello)) => match Box::pin(self.find_host(hello, client)).await {
                Ok(link) => self.relay(&mut wire, link, permit).await?,
                Err(error) => self.refuse(&mut wire, address, error),
            },
            Ok(Opening::Cancel(pid, secret)) => Box::pin(self.cancel(CancelKey { pid, secret: secret.to_vec() })).await,
            Err(StartupFailure::Refused(error)) => self.refuse(&mut wire, address, error),
            Err(_) => {}
        }
        Ok(timeout(DEADLINE, wire.close()).await?)
    }

    async fn read_opening(&self, wire: &mut ClientStream, is_active: bool) -> Result<Opening, StartupFailure> {
        let encryption =
            Encryption { is_offered: self.config.tls.is_some(), is_required: self.config.tls_required, is_active };
        timeout(DEADLINE, startup::hello(wire, encryption)).await.map_err(|_| startup_timeout_error())?
    }

    fn refuse(&self, wire: &mut ClientStream, from: SocketAddr, error: SqlError) {
        self.counters.refused_connections.fetch_add(1, Ordering::Relaxed);
        tracing::info!(%from, sqlstate = error.sqlstate.0, reason = error.message, "a SQL connection was refused");
        wire.say().report(&error.fatal());
    }

    /// Returns the connection to the first node that is willing to log the client in. Fails with 57P03 if none is.
    async fn find_host(&self, hello: Startup, mut client: Client) -> Result<HostLink, SqlError> {
        self.check_room()?;
        client.protocol_minor = u32::from(hello.protocol_number_minor);
        client.parameters = hello.parameters;

        let mut reasons = BTreeSet::new();
        let mut attempts = VecDeque::from_iter(self.candidates().into_iter().map(|host| (host, true)));
        while let Some((host, needs_room)) = attempts.pop_front() {
            host.expect_session();
            let request = Request::Connect(Client { needs_room, ..client.clone() });
            let outcome = timeout(NODE_TIMEOUT, HostLink::open(&self.hosts, &host.address, request)).await;
            match outcome.unwrap_or_else(|_| Err(Refusal::because("the node does not answer in time"))) {
                Ok(link) => return Ok(link),
                // Only a client that has logged in may learn of a limit. So if no node has room, one does the login.
                Err(Refusal::ConnectionLimit(_)) if needs_room => {
                    let ready_hosts = attempts.iter().take_while(|(other, _)| other.obstacle().is_none()).count();
                    attempts.insert(ready_hosts, (host, false));
                }
                Err(refusal) => reasons.extend([refusal.into_reason()]),
            }
        }

        let reasons = if reasons.is_empty() { self.describe_obstacles(&[]) } else { join_reasons(reasons) };
        Err(SqlError::new(SqlState::CANNOT_CONNECT_NOW, "no node of the cluster takes a session now")
            .with_detail(format!("The reasons: {reasons}."))
            .with_hint("Try again; see \"flaredb ctl cluster status\" if it lasts."))
    }

    async fn relay(&self, wire: &mut ClientStream, link: HostLink, permit: &PreauthPermit) -> io::Result<()> {
        wire.flush().await.map_err(io::Error::other)?;
        let (client, unread_input) = wire.take_over();
        let session = RelayedSession::new(Arc::clone(&self.hosts), link, &unread_input, self.phase.subscribe());

        let counted = OnceLock::new();
        let observe = |event: SessionEvent| match event {
            SessionEvent::LoggedIn => {
                permit.leave();
                counted.get_or_init(|| CountedSession::new(&self.sessions));
            }
            SessionEvent::Moved => {
                self.counters.moves.fetch_add(1, Ordering::Relaxed);
            }
            SessionEvent::Lost => {
                self.counters.lost_sessions.fetch_add(1, Ordering::Relaxed);
            }
        };
        session.serve(client, observe).await;
        Ok(())
    }

    /// Gives a CancelRequest to one node, which finds the session wherever it runs.
    async fn cancel(&self, key: CancelKey) {
        for host in self.candidates() {
            let call = self.hosts.call(&host.address, Request::Cancel(key.clone()));
            // After a timeout the request may have arrived, and a second one could cancel the next statement.
            if !matches!(timeout(NODE_TIMEOUT, call).await, Ok(Err(_))) {
                return;
            }
        }
    }
}

fn join_reasons(reasons: BTreeSet<String>) -> String {
    if reasons.is_empty() {
        return "the proxy has not found the nodes yet".to_owned();
    }
    Vec::from_iter(reasons).join("; ")
}
