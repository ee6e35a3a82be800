//! Admits gRPC connections: limits unauthenticated ones, and reads the role of a certificate or demands the node's
//! secret ([`platform::port_secret`]).
//! A node's connection may instead carry plain frames, ask to be relayed to another node ([`platform::relay`]),
//! or bring a client's SQL session ([`sql_port::relay`]), as that of a proxy does.
//!
//! Without certificates, only a connection's first call shows whether it is a node's, an administrator's or a KV
//! client's. Until it has made one, with the secret if that is demanded, it has no slot, and newer connections may
//! evict it. So clients shut out neither administrators nor nodes, and whoever lacks the secret shuts out nobody.

use std::{
    io,
    net::SocketAddr,
    os::fd::OwnedFd,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};

use futures::{
    FutureExt, Stream, StreamExt,
    future::{self, BoxFuture},
    stream,
};
use kv::{Spawn, supervisor::contain_panic};
use node::Node;
use platform::{
    clock::Tasks,
    descriptors::Descriptors,
    peer_check,
    port_secret::{Callees, handshake as secret_handshake, socket_owner},
    preauth_limit::{self, PreauthListener, PreauthPermit},
    relay,
    socket::{FRAMES_MARKER, SESSION_MARKER, Socket},
    tls::{
        self,
        certificate::{CertificateRole, Subject},
    },
};
use sql_port::{SqlListener, grpc_calls::ConnectionMemory};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tonic::{Request, Status, service::Interceptor, transport::server::Connected};

use super::{frames, kv_turns::TurnQueue, protection::Protection, services::handle_frame};

/// The maximum number of gRPC connections for each certificate role (proxy, client, admin, node). The limits are separate so
/// that clients cannot crowd out nodes, which need several connections to each other.
const CONNECTIONS: usize = 2048;
/// The maximum number of connections that have no role's slot yet.
const PREAUTH_CONNECTIONS: usize = 512;

/// The other end of a gRPC connection. Each of its requests has it as an extension.
pub struct Caller {
    /// What the caller's certificate says.
    pub subject: Subject,
    /// The address from which it has connected.
    pub address: SocketAddr,
    /// Whether the connection has not proven the node's secret. Each of its calls must then carry it.
    pub(super) owes_secret: bool,
    /// The memory of its calls.
    pub(super) memory: Arc<ConnectionMemory>,
    /// Its reads that wait for a turn.
    pub(super) turn_queue: TurnQueue,
    permit: PreauthPermit,
    slots: Slots,
    slot: OnceLock<OwnedSemaphorePermit>,
}

impl Caller {
    /// Counts the connection for `role`, unless it is counted already. Fails with RESOURCE_EXHAUSTED if that role has
    /// too many.
    pub(super) fn admit(&self, role: CertificateRole) -> Result<(), Status> {
        if self.slot.get().is_none() {
            let slot = self.slots.claim(role)?;
            self.slot.get_or_init(|| slot);
            self.permit.leave();
        }
        Ok(())
    }
}

/// The connections that each role may have, by its number, with how many they are in all.
#[derive(Clone)]
struct Slots([(Arc<Semaphore>, usize); 4]);

impl Slots {
    fn new(descriptors: Descriptors, max_connections: usize) -> Self {
        let mut counts = [CONNECTIONS; 4];
        counts[CertificateRole::Proxy as usize] = CONNECTIONS.min(descriptors.proxies());
        counts[CertificateRole::Client as usize] = CONNECTIONS.min(descriptors.kv_clients(max_connections));
        counts[CertificateRole::Admin as usize] = CONNECTIONS.min(descriptors.administrators());
        Slots(counts.map(|count| (Arc::new(Semaphore::new(count)), count)))
    }

    fn claim(&self, role: CertificateRole) -> Result<OwnedSemaphorePermit, Status> {
        let (slots, count) = &self.0[role as usize];
        let too_many =
            |_| Status::resource_exhausted(format!("this node takes {count} connections of the role {role}"));
        Arc::clone(slots).try_acquire_owned().map_err(too_many)
    }
}

/// A connection after its handshake.
struct Handshake {
    socket: Box<dyn Socket>,
    subject: Subject,
    protocol: Protocol,
    /// Whether the node has a secret, and the connection has not proven it.
    owes_secret: bool,
    /// Whether a node has opened it, and not a tool or a client.
    is_link: bool,
}

/// The extension of a request that must not be served, because its audit line could not be stored.
#[derive(Clone, Copy)]
pub(super) struct MissingAuditLine;

/// An authenticated connection, with its certificate role.
pub struct AuthenticatedConnection {
    socket: Box<dyn Socket>,
    caller: Arc<Caller>,
    /// Whether another node has opened it.
    pub(super) is_link: bool,
    /// Ready once the connection must be closed. `None` from then on.
    closing: Option<BoxFuture<'static, ()>>,
}

impl AuthenticatedConnection {
    fn new(socket: Box<dyn Socket>, caller: Caller, is_link: bool) -> Self {
        let stalled = Arc::clone(&caller.memory).stalled().boxed();
        let closing = if is_link {
            future::pending().boxed()
        } else {
            future::select(caller.permit.evicted(), stalled).map(drop).boxed()
        };
        AuthenticatedConnection { socket, caller: Arc::new(caller), is_link, closing: Some(closing) }
    }

    /// Fails if the connection has been evicted, or has stalled. Otherwise the task is woken when that happens.
    fn check_eviction(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.closing.take_if(|closing| closing.poll_unpin(cx).is_ready());
        if self.closing.is_none() {
            return Err(io::Error::other("the connection's descriptor or memory is needed"));
        }
        Ok(())
    }
}

/// What a connection carries, according to its first bytes.
enum Protocol {
    Grpc,
    Frames,
    Relay,
    /// A relayed SQL session. Holds the socket's descriptor.
    Session(Arc<OwnedFd>),
}

/// A gRPC interceptor that requires the caller's TLS certificate to have at least this role. Other calls fail with
/// PERMISSION_DENIED.
#[derive(Clone, Copy)]
pub struct RequireRole(pub CertificateRole);

impl Interceptor for RequireRole {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        if request.extensions().get::<MissingAuditLine>().is_some() {
            return Err(Status::unavailable("could not write to the audit log (58030)"));
        }

        match request.extensions().get::<Arc<Caller>>() {
            Some(caller) if caller.subject.role >= self.0 => Ok(request),
            _ => Err(Status::permission_denied(format!(
                "permission denied (42501): this service needs a certificate with the role {}",
                self.0
            ))),
        }
    }
}

/// Accepts connections on the gRPC port, and yields those that pass authentication. Without TLS, the secret gives the
/// rights of a node. Connections that carry frames for `node`, or are to be relayed to another store of its cluster,
/// are served in `tasks` instead. Relayed SQL sessions go to `sql_listener`.
pub fn admitted(
    listener: TcpListener,
    protection: Protection,
    callees: Callees,
    node: Arc<Node>,
    sql_listener: Arc<SqlListener>,
    tasks: Tasks,
) -> impl Stream<Item = AuthenticatedConnection> {
    let descriptors = Descriptors::of_process();
    let slots = Slots::new(descriptors, sql_listener.config().max_connections);
    let preauth = PreauthListener::new(listener, PREAUTH_CONNECTIONS.min(descriptors.grpc_handshakes()));
    let accepted = stream::unfold(preauth, |mut preauth| async move { Some((preauth.accept().await, preauth)) });

    let handshakes = accepted.map(move |(stream, permit)| {
        let protection = protection.clone();
        let slots = slots.clone();
        let node = node.clone();
        let sql_listener = sql_listener.clone();
        let tasks = tasks.clone();
        async move {
            let handshake = permit.unless_evicted(async {
                timeout(preauth_limit::DEADLINE, authenticate(stream, &permit, &protection, &node)).await?
            });
            // The port's task is vital, and a stranger's bytes must not end the process.
            let identified = contain_panic(tasks.supervisor(), "gRPC handshakes", handshake).await.ok()?;
            let Handshake { socket, subject, protocol, owes_secret, is_link } = identified
                .inspect_err(|error| tracing::debug!(from = %permit.address, %error, "a gRPC connection was refused"))
                .ok()?;

            let slot = if is_link { Some(slots.claim(CertificateRole::Node).ok()?) } else { None };
            match protocol {
                Protocol::Grpc => {
                    if is_link {
                        permit.leave();
                    }
                    let memory = ConnectionMemory::new(sql_listener.message_budget().clone());
                    let slot = slot.map(OnceLock::from).unwrap_or_default();
                    let address = permit.address;
                    let turn_queue = TurnQueue::default();
                    let caller = Caller { subject, address, owes_secret, memory, turn_queue, permit, slots, slot };
                    return Some(AuthenticatedConnection::new(socket, caller, is_link));
                }
                Protocol::Session(descriptor) if !owes_secret => {
                    let slot = slot.or_else(|| slots.claim(subject.role).ok())?;
                    let answer = sql_listener.answer_relay(socket, descriptor, subject.role);
                    // A session outlasts the slot, or it could crowd out Raft. `--max-connections` limits sessions.
                    tasks.run("request of an entry", answer.map(move |()| drop(slot)));
                }
                Protocol::Session(_) => {}
                _ if !is_link => {}
                Protocol::Relay => tasks.run("relay", serve_relay(socket, callees, node, slot?)),
                Protocol::Frames => tasks.run("frames of a node", serve_frames(socket, node, slot?)),
            }
            None
        }
    });

    // This limit must be higher than `PREAUTH_CONNECTIONS`. A stalled handshake is evicted only when a new connection
    // is accepted, so accepting must continue while all those slots are taken.
    handshakes.buffer_unordered(2 * PREAUTH_CONNECTIONS).filter_map(std::future::ready)
}

async fn serve_frames(socket: Box<dyn Socket>, node: Arc<Node>, _slot: OwnedSemaphorePermit) {
    let error = frames::serve::serve(socket, move |frame| handle_frame(&node, frame)).await;
    tracing::debug!(%error, "a node's connection ended");
}

async fn serve_relay(socket: Box<dyn Socket>, callees: Callees, node: Arc<Node>, _slot: OwnedSemaphorePermit) {
    if let Err(error) = relay::serve(socket, callees, move |address| node.is_store_address(address)).await {
        tracing::debug!(%error, "a relayed connection ended");
    }
}

/// Performs the handshakes of a new connection. Tells a node that asks for it which store it has reached.
async fn authenticate(
    mut stream: TcpStream,
    permit: &PreauthPermit,
    protection: &Protection,
    node: &Node,
) -> io::Result<Handshake> {
    let owes_secret = !admit_connection(&mut stream, permit, protection).await?;

    let first_byte = permit.first_byte(&stream).await?;
    let marker = match first_byte {
        relay::MARKER | FRAMES_MARKER | SESSION_MARKER => Some(stream.read_u8().await?),
        peer_check::MARKER => {
            let [_, protocol] = stream.read_u16().await?.to_be_bytes();
            matches!(protocol, FRAMES_MARKER | SESSION_MARKER).then_some(protocol)
        }
        _ => None,
    };

    let (protocol, (mut socket, subject)) = match marker {
        None => (Protocol::Grpc, handshake(stream, protection).await?),
        Some(relay::MARKER) => (Protocol::Relay, handshake(stream, protection).await?),
        Some(SESSION_MARKER) => {
            // A session's own thread blocks on this socket, as it does on that of a client.
            let stream = sql_port::socket::Socket::new(stream)?;
            (Protocol::Session(stream.descriptor()), handshake(stream, protection).await?)
        }
        Some(_) => (Protocol::Frames, handshake(stream, protection).await?),
    };

    let has_rights_of_node = !owes_secret && subject.role == CertificateRole::Node;
    if first_byte == peer_check::MARKER && has_rights_of_node {
        peer_check::introduce(&mut socket, node.running_store()).await?;
    }

    // Without certificates, all callers have a node's rights, but only nodes send a marker.
    let has_marker = marker.is_some() || first_byte == peer_check::MARKER;
    let is_link = has_rights_of_node && (has_marker || matches!(protection, Protection::Certificate(_)));
    Ok(Handshake { socket, subject, protocol, owes_secret, is_link })
}

/// Returns whether the connection needs no secret from now on. Fails if the caller gives a wrong proof.
async fn admit_connection(stream: &mut TcpStream, permit: &PreauthPermit, protection: &Protection) -> io::Result<bool> {
    let Protection::Secret(secret, _) = protection else { return Ok(true) };
    if permit.first_byte(stream).await? == secret_handshake::MARKER {
        secret_handshake::demand(stream, secret).await?;
        return Ok(true);
    }

    // The nodes of the previous release prove no secret.
    Ok(protection.awaits_upgrade() && socket_owner::is_own(stream.peer_addr()?, stream.local_addr()?)?)
}

/// Performs the TLS handshake, if there are certificates, and returns the connection and its subject.
async fn handshake(stream: impl Socket + 'static, protection: &Protection) -> io::Result<(Box<dyn Socket>, Subject)> {
    let Protection::Certificate(tls) = protection else {
        let anybody = Subject { name: String::new(), role: CertificateRole::Node, expires: i64::MAX };
        return Ok((Box::new(stream), anybody));
    };

    let accepted = tls.accept(stream, tls::GRPC).await?;
    let subject =
        accepted.subject.or(accepted.proxy).ok_or_else(|| io::Error::other("the client has shown no certificate"))?;
    Ok((Box::new(accepted.stream), subject))
}

impl Connected for AuthenticatedConnection {
    type ConnectInfo = Arc<Caller>;

    fn connect_info(&self) -> Arc<Caller> {
        self.caller.clone()
    }
}

impl AsyncRead for AuthenticatedConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_eviction(cx)?;
        Pin::new(&mut self.socket).poll_read(cx, buf)
    }
}

impl AsyncWrite for AuthenticatedConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.check_eviction(cx)?;
        Pin::new(&mut self.socket).poll_write(cx, data)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_eviction(cx)?;
        Pin::new(&mut self.socket).poll_write_vectored(cx, data)
    }
    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
