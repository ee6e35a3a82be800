//! The SQL port: accepts connections, limits their number, and drains them at shutdown.

use std::{
    any::Any,
    io,
    net::SocketAddr,
    os::fd::OwnedFd,
    panic::AssertUnwindSafe,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use catalog::error::{SqlError, SqlState, sql_error};
use futures::FutureExt;
use gateway::{
    Gateway,
    thread::{Admission, SessionThread, ThreadControl},
};
use parking_lot::Mutex;
use pgwire::messages::startup::Startup;
use platform::{
    clock::{SystemClock, Tasks, panic_message, thread_cpu_time},
    descriptors::Descriptors,
    preauth_limit::{PreauthListener, PreauthPermit},
    proxy_protocol::Balancers,
    tls::{self, Tls},
};
use prometheus::{Histogram, HistogramOpts};
use raftstore::driver::{become_worker, cease_to_be_worker};
use session::{Session, SqlNode};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, timeout_at},
};

use super::{
    authenticator::Authenticator,
    connection::Connection,
    keepalive::Keepalive,
    login::{self, ClientInfo},
    long_message::MessageBudget,
    relay::{SessionRelay, messages::Login},
    socket::Socket,
    startup::{self, Encryption, Opening, StartupFailure},
    wire::MessageStream,
};

/// The most unauthenticated connections that are allowed beyond the session limit. They let a client send a CancelRequest,
/// or receive an error, while all sessions are taken.
const EXTRA_PREAUTH_CONNECTIONS: usize = 256;

/// How long shutdown waits for a client to read its final error message.
const CLOSING_GRACE: Duration = Duration::from_secs(5);

/// The interval between readiness probes, which check that admission control would let a statement start.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// The node reports itself as not ready if none of its readiness probes has succeeded for this long.
const PROBE_AGE_MAX: Duration = Duration::from_secs(6);

/// The admission control for CPU time. It is process-wide, because all nodes in one process share its cores.
static ADMISSION: LazyLock<Admission> = LazyLock::new(|| {
    let threads = ThreadControl {
        cpu_time: thread_cpu_time,
        run_delay: platform::background::thread_run_delay,
        runs_short: become_worker,
        runs_long: cease_to_be_worker,
    };
    Admission::new(Arc::new(SystemClock), threads)
});

/// The SQL port's configuration.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    /// The maximum number of sessions. Further ones get SQLSTATE 53300, or 57P03 if the cluster has other nodes.
    pub max_connections: usize,
    /// How many of `max_connections` are reserved for superusers.
    pub reserved_connections: usize,
    /// The time within which a client must authenticate, like PostgreSQL's `authentication_timeout`.
    pub startup_deadline: Duration,
    /// The certificate for clients that request TLS.
    pub tls: Option<Arc<Tls>>,
    /// Whether SQL connections without TLS are refused.
    pub tls_required: bool,
    /// The memory that all sessions together may use for reading large protocol messages, in bytes.
    pub message_bytes: usize,
    /// The load balancers that name their clients by the PROXY protocol.
    pub balancers: Balancers,
}

/// The shutdown phase of the process, as sessions see it. The phases are in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The port accepts new connections and serves its sessions.
    Serving,
    /// No session begins. Those that can move to another node do so between transactions, and the others are served.
    Moving,
    /// Sessions that cannot move end as soon as they are outside a transaction.
    Draining,
    /// All remaining sessions are terminated, even those in a transaction.
    Closing,
}

/// Returns the error of the sessions that are left in [`Phase::Closing`].
pub(crate) fn overdue_error() -> SqlError {
    SqlError::terminated().with_detail("The node stops, and cannot wait any longer for this session.")
}

/// The SQL port, with the state that all its connections share.
pub struct SqlListener {
    /// The node's SQL layer (the gateway), which creates sessions. It is set once the node has joined its cluster.
    pub sql_node: OnceLock<Arc<SqlNode>>,
    /// The sessions that this node relays to others, and those that it runs for them.
    pub relay: SessionRelay,
    config: ListenerConfig,
    pub(crate) large_message_memory: MessageBudget,
    pub(crate) session_permits: Arc<Semaphore>,
    /// One for each connection of this port, and for each session that runs here for another node's client.
    pub(crate) sockets: Arc<Semaphore>,
    /// One for each session that is relayed to another node.
    pub(crate) relay_permits: Semaphore,
    authenticator: Authenticator,
    phase: watch::Sender<Phase>,
    pub(crate) tasks: Tasks,
    counters: Counters,
    /// When the last readiness probe succeeded. A probe checks that admission control would let a statement start.
    probed_at: Mutex<Instant>,
}

/// The SQL port's counters since the process started.
#[derive(Debug)]
pub struct Counters {
    /// The number of connections accepted.
    pub connections: AtomicU64,
    /// The number of statements, counted as Query and Execute messages.
    pub statements: AtomicU64,
    /// The number of client messages that ended in an error.
    pub errors: AtomicU64,
    /// The number of statements that failed with a serialization failure or a deadlock, which the client has to retry.
    pub conflicts: AtomicU64,
    /// The number of connections that were refused before their session began.
    pub refused_connections: AtomicU64,
    /// The duration of each Query and Execute message, including the time to send its rows.
    pub statement_seconds: Histogram,
}

impl Default for Counters {
    fn default() -> Self {
        let options = HistogramOpts::new("flaredb_sql_statement_seconds", "Duration of Query and Execute messages.");
        let histogram = Histogram::with_opts(options.buckets(web_console::history::latency_bounds()));
        let [connections, statements, errors, conflicts, refused_connections] = Default::default();
        Counters {
            connections,
            statements,
            errors,
            conflicts,
            refused_connections,
            statement_seconds: histogram.expect("the bounds ascend"),
        }
    }
}

impl SqlListener {
    /// Creates the port. It accepts nothing before [`SqlListener::serve`], and starts no session before `gateway` is
    /// set. Its standing tasks run among `node_tasks`, and its connections apart from them.
    pub fn new(config: ListenerConfig, node_tasks: Tasks) -> Arc<Self> {
        let descriptors = Descriptors::of_process();
        let socket_count = config.max_connections + EXTRA_PREAUTH_CONNECTIONS.min(descriptors.sql_logins());
        Arc::new(SqlListener {
            sql_node: OnceLock::new(),
            relay: SessionRelay::default(),
            large_message_memory: MessageBudget::new(config.message_bytes),
            session_permits: Arc::new(Semaphore::new(config.max_connections)),
            sockets: Arc::new(Semaphore::new(socket_count)),
            relay_permits: Semaphore::new(descriptors.relayed_sessions(config.max_connections)),
            authenticator: Authenticator::new(node_tasks),
            phase: watch::Sender::new(Phase::Serving),
            tasks: Tasks::default(),
            counters: Counters::default(),
            probed_at: Mutex::new(Instant::now()),
            config,
        })
    }

    /// Accepts SQL connections on `listener` until the node starts to drain.
    pub async fn serve(self: Arc<Self>, listener: TcpListener) {
        let mut phase = self.phase.subscribe();
        let mut preauth = PreauthListener::with_places(listener, Arc::clone(&self.sockets));
        loop {
            tokio::select! {
                biased;
                _ = phase.wait_for(|p| *p != Phase::Serving) => return,
                (stream, permit) = preauth.accept() => self.admit(stream, permit),
            }
        }
    }

    /// Checks once a second that admission control would let a statement start, and records the time of each success
    /// for `/readyz`. Runs until the node starts to drain.
    pub async fn probe(self: Arc<Self>) {
        while self.phase() == Phase::Serving {
            if SessionThread::new(&ADMISSION).probe().await.is_ok() {
                *self.probed_at.lock() = Instant::now();
            }
            kv::Clock::sleep(&SystemClock, PROBE_PAUSE).await;
        }
    }

    /// Logs long lock waits of the sessions that have `log_lock_waits`, until draining starts.
    pub async fn log_lock_waits(self: Arc<Self>) {
        let mut log = diagnosis::lock_waits::LockWaitLog::default();
        while self.phase() == Phase::Serving {
            if let Some(gateway) = self.gateway() {
                log.poll(gateway).await;
            }
            kv::Clock::sleep(&SystemClock, diagnosis::lock_waits::LockWaitLog::INTERVAL).await;
        }
    }

    /// Whether a new client could connect and run a statement, or why not. Does not wait.
    pub fn readiness(&self) -> Result<(), &'static str> {
        if self.session_permits.available_permits() <= self.config.reserved_connections {
            return Err("full: this node has as many sessions as --max-connections allows");
        }
        if self.probed_at.lock().elapsed() > PROBE_AGE_MAX {
            Err("overloaded: a new statement gets no thread or no CPU")
        } else {
            Ok(())
        }
    }

    /// Returns the state that the sessions share, once the node serves SQL.
    pub fn gateway(&self) -> Option<&Arc<Gateway>> {
        self.sql_node.get().map(|node| node.gateway())
    }

    /// The current shutdown phase.
    pub fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Waits up to `grace` for sessions to end, and then terminates the rest with SQLSTATE 57P01 (admin shutdown).
    pub async fn drain(&self, grace: Duration) {
        if tokio::time::timeout(grace, self.end_sessions(Phase::Draining)).await.is_err() {
            let _ = tokio::time::timeout(CLOSING_GRACE, self.end_sessions(Phase::Closing)).await;
        }
    }

    /// Enters a phase of the shutdown, unless a later one has begun, and waits until all connections have ended.
    /// Cancel-safe.
    pub async fn end_sessions(&self, phase: Phase) {
        self.tasks.close();
        self.phase.send_modify(|current| *current = phase.max(*current));
        if phase == Phase::Closing
            && let Some(gateway) = self.gateway()
        {
            gateway.terminate_all(&overdue_error());
        }

        self.tasks.wait().await;
    }

    /// The port's configuration.
    pub fn config(&self) -> &ListenerConfig {
        &self.config
    }
    /// Returns the SQL port's connection and statement counters, which count from the start of the process.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }
    /// Returns the budget for long messages, which all ports share.
    pub fn message_budget(&self) -> &MessageBudget {
        &self.large_message_memory
    }
    /// Returns the checker of passwords and tokens, which all ports share.
    pub fn authenticator(&self) -> &Authenticator {
        &self.authenticator
    }
    /// The number of open sessions.
    pub fn open_sessions(&self) -> usize {
        self.gateway().map_or(0, |gateway| gateway.sessions())
    }

    /// Returns a receiver of the shutdown phase.
    pub fn watch_phase(&self) -> watch::Receiver<Phase> {
        self.phase.subscribe()
    }

    /// Takes one of the node's sessions for `user`. Fails with 53300 if none is left, or only those of superusers.
    pub fn claim_session(&self, gateway: &Gateway, user: &str) -> Result<OwnedSemaphorePermit, SqlError> {
        let slot = Arc::clone(&self.session_permits).try_acquire_owned();
        let slot = slot.map_err(|_| too_many_connections(self.config.max_connections))?;
        if self.session_permits.available_permits() < self.config.reserved_connections && !gateway.is_superuser(user) {
            let message = "remaining connection slots are reserved for non-replication superuser connections";
            return Err(SqlError::new(SqlState::TOO_MANY_CONNECTIONS, message));
        }
        Ok(slot)
    }

    /// Runs the future of a session that another port has opened, under admission control. [`Self::drain`] waits for it.
    pub fn run_session_task(&self, session: impl Future<Output = ()> + Send + 'static) {
        self.count_connection();
        self.tasks.run("session", async move { SessionThread::new(&ADMISSION).run(session).await });
    }

    pub(crate) fn count_connection(&self) {
        self.counters.connections.fetch_add(1, Ordering::Relaxed);
    }

    fn admit(self: &Arc<Self>, stream: TcpStream, permit: PreauthPermit) {
        self.count_connection();
        let sql_listener = self.clone();
        self.spawn_connection(async move { sql_listener.serve_connection(stream, permit).await });
    }

    /// Runs the future of a connection under admission control. [`Self::drain`] waits for it.
    pub(crate) fn spawn_connection(&self, connection: impl Future<Output = io::Result<()>> + Send + 'static) {
        // Without the box, the task would have room for the future twice.
        let connection = connection.boxed();
        self.tasks.run("sql connection", async move {
            let mut thread = SessionThread::new(&ADMISSION);
            if let Err(error) = thread.run(connection).await {
                tracing::debug!(%error, "connection ended");
            }
        });
    }

    /// Serves one connection, with TLS if requested. The futures of its phases are boxed, so that only the current
    /// phase takes up memory.
    async fn serve_connection(&self, stream: TcpStream, permit: PreauthPermit) -> io::Result<()> {
        rustix::net::sockopt::set_socket_keepalive(&stream, true)?;
        let deadline = Instant::now() + self.config.startup_deadline;
        let is_balanced = self.config.balancers.contains(permit.address.ip());
        let mut address = permit.address;
        if is_balanced {
            let named = startup::client_address(&self.config.balancers, &stream, &permit).map(Ok).boxed();
            let Some(client_address) = permit.unless_evicted(named).await? else { return Ok(()) };
            address = client_address;
        }

        // After a timeout or an eviction, go on, so that the startup code can tell the client why it is disconnected.
        let first = timeout_at(deadline, permit.unless_evicted(permit.first_byte(&stream))).await;
        let first = first.ok().filter(|_| !permit.is_evicted()).transpose()?;

        let mut stream = Socket::new(stream)?;
        let local_address = permit.local_address;
        let info = ClientInfo { address, local_address, is_balanced, is_proxied: false, certificate: None, tls: None };
        let mut client = DirectClient { info, permit, descriptor: stream.descriptor(), deadline };

        // A client that starts with a TLS handshake uses libpq's `sslnegotiation=direct`.
        let direct = first == Some(tls::HANDSHAKE) && self.config.tls.is_some();
        if !direct {
            let mut wire = MessageStream::new(stream, self.large_message_memory.clone());
            if !self.serve_client(&mut wire, &client).boxed().await {
                return Ok(());
            }
            stream = wire.into_stream();
        }

        let Some(tls) = &self.config.tls else { return Ok(()) };
        let handshake = Box::pin(startup::accept_tls(tls, stream, direct));
        let accepted = timeout_at(deadline, client.permit.unless_evicted(handshake)).await??;

        client.info.tls = Some(accepted.binding);
        client.info.certificate = accepted.subject.map(|subject| subject.name);
        let mut wire = MessageStream::new(accepted.stream, self.large_message_memory.clone());
        self.serve_client(&mut wire, &client).boxed().await;
        Ok(())
    }

    /// Serves a client and closes the connection, or returns `true` if the client switches to TLS on the same socket.
    async fn serve_client<S: AsyncRead + AsyncWrite + Unpin + Send>(
        &self,
        wire: &mut MessageStream<S>,
        client: &DirectClient,
    ) -> bool {
        match AssertUnwindSafe(self.run_session(wire, client)).catch_unwind().await {
            Ok(Err(StartupFailure::Silent)) if client.permit.is_evicted() => {
                wire.say().report(&too_many_logins().fatal());
                // Its place is needed now, so the client gets only what can be sent at once.
                wire.close().now_or_never();
            }
            Ok(Ok(())) => {}
            Ok(Err(StartupFailure::Tls)) => return true,
            Ok(Err(failure)) => self.report_failure(failure, client.info.address, wire),
            Err(panic) => report_panic(wire, &*panic),
        }

        // A client that does not read its last messages must not keep a new one out.
        client.permit.expose();
        let close = async {
            wire.close().await;
            Ok(())
        };
        let _ = tokio::time::timeout(self.config.startup_deadline, client.permit.unless_evicted(close)).await;
        false
    }

    /// Tells a client why it gets no session.
    pub(crate) fn report_failure<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        failure: StartupFailure,
        from: SocketAddr,
        wire: &mut MessageStream<S>,
    ) {
        match failure {
            StartupFailure::Silent | StartupFailure::Tls => {}
            StartupFailure::Discovery(error) => wire.say().report(&error.fatal()),
            StartupFailure::Refused(error) => {
                self.counters.refused_connections.fetch_add(1, Ordering::Relaxed);
                tracing::info!(target: gateway::backend::SQL_LOG, %from, sqlstate = error.sqlstate.0, reason = error.message, "a SQL connection was refused");
                wire.say().report(&error.fatal());
            }
        }
    }

    async fn run_session<S: AsyncRead + AsyncWrite + Unpin + Send>(
        &self,
        wire: &mut MessageStream<S>,
        client: &DirectClient,
    ) -> Result<(), StartupFailure> {
        let has_tls = client.info.tls.is_some();
        let identified = Box::pin(async {
            let hello = self.read_hello(wire, has_tls).await?;
            let parameters = self.identify(&hello, wire, &client.info).await?;
            Ok::<_, StartupFailure>((hello, parameters))
        });
        let identified = client.permit.unless_evicted(timeout_at(client.deadline, identified).map(Ok)).await?;
        let (hello, parameters) = identified.map_err(|_| startup_timeout_error())??;

        let (mut session, _slot) = Box::pin(self.open_for_client(&hello, &client.info, parameters.clone())).await?;
        client.permit.protect();

        let database = session.backend().database.id;
        let keepalive = Keepalive::start(Arc::clone(&client.descriptor), &session, &self.tasks);
        let protocol_minor = u32::from(hello.protocol_number_minor);
        if session.asks_for_relay()
            && let Some(handover) =
                self.hand_over(database, Login::new(parameters, has_tls, protocol_minor)).boxed().await?
        {
            session.discard();
            return Ok(Box::pin(handover.serve(wire, self.watch_phase())).await?);
        }

        startup::welcome(&mut session, &client.info.address.to_string(), has_tls, protocol_minor, wire);
        let serving = Connection::new(wire, session, keepalive, self.phase.subscribe(), &self.counters).run();
        catalog::user_types::in_session(database, serving).await;
        Ok(())
    }

    /// Waits for the client's startup message. Serves a cancel request that comes in its place.
    async fn read_hello<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        wire: &mut MessageStream<S>,
        is_active: bool,
    ) -> Result<Startup, StartupFailure> {
        let encryption =
            Encryption { is_offered: self.config.tls.is_some(), is_required: self.config.tls_required, is_active };
        match startup::hello(wire, encryption).await? {
            Opening::Startup(hello) => Ok(hello),
            Opening::Cancel(pid, secret) => {
                if let Some(gateway) = self.gateway() {
                    gateway.cancel(pid, secret).await;
                }
                Err(StartupFailure::Silent)
            }
        }
    }

    /// Authenticates a client, and returns the parameters of its session.
    pub(crate) async fn identify<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        hello: &Startup,
        wire: &mut MessageStream<S>,
        client_info: &ClientInfo,
    ) -> Result<gateway::config::Startup, StartupFailure> {
        let gateway = self.gateway().ok_or_else(startup::starting_up)?;
        if matches!(startup::asks_for_replication(hello), Ok(true)) {
            // On 57P03, libpq tries the next host of its list.
            gateway.check_connected()?;
        }

        let system_user = login::authenticate(gateway, &self.authenticator, hello, wire, client_info).await;
        if let Err(StartupFailure::Refused(error)) = &system_user {
            login::log_refusal(hello, client_info, error);
        }
        Ok(startup::session_parameters(hello, system_user?, client_info.address, client_info.local_address)?)
    }

    /// Opens the session of an authenticated client, and takes its slot.
    pub(crate) async fn open_for_client(
        &self,
        hello: &Startup,
        client_info: &ClientInfo,
        parameters: gateway::config::Startup,
    ) -> Result<(Session, OwnedSemaphorePermit), SqlError> {
        let log_refusal = |error: &SqlError| login::log_refusal(hello, client_info, error);
        let sql_node = self.sql_node.get().ok_or_else(startup::starting_up)?;
        let slot = self.claim_session(sql_node.gateway(), &parameters.user);
        let slot = slot.map_err(|error| self.refer_to_peers(error)).inspect_err(log_refusal)?;

        let session = Box::pin(startup::open_session(sql_node, parameters)).await.inspect_err(log_refusal)?;
        Ok((session, slot))
    }

    /// Gives the error of a full node the code 57P03 if the cluster has others. Only after that code does a client
    /// try the next host of its list.
    fn refer_to_peers(&self, error: SqlError) -> SqlError {
        if self.relay.has_peers() { error.with_sqlstate(SqlState::CANNOT_CONNECT_NOW) } else { error }
    }
}

/// A client that is connected to this port.
struct DirectClient {
    info: ClientInfo,
    /// The connection's place in the limit on unauthenticated connections.
    permit: PreauthPermit,
    descriptor: Arc<OwnedFd>,
    /// The time by which startup and authentication must be complete.
    deadline: Instant,
}

/// Logs a panic that has ended a session, and replaces the unsent output with a FATAL error.
pub(crate) fn report_panic<S: AsyncRead + AsyncWrite + Unpin>(wire: &mut MessageStream<S>, panic: &(dyn Any + Send)) {
    tracing::error!(panic = panic_message(panic), "a session panicked and was ended");
    let error = SqlError::internal("internal error: the session was ended, see the server's log");
    wire.drop_output();
    wire.say().report(&error.fatal());
}

pub(crate) fn startup_timeout_error() -> SqlError {
    sql_error!(PROTOCOL_VIOLATION, "canceling connection due to startup timeout")
}
fn too_many_logins() -> SqlError {
    sql_error!(TOO_MANY_CONNECTIONS, "sorry, too many clients already")
        .with_detail("Too many connections wait for their login.")
}
fn too_many_connections(limit: usize) -> SqlError {
    sql_error!(TOO_MANY_CONNECTIONS, "sorry, too many clients already")
        .with_detail(format!("This node accepts {limit} sessions."))
        .with_hint("Close some, connect to another node, or raise --max-connections and the limit of open files.")
}
