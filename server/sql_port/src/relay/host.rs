//! The host's side: answers the requests of entries and of other hosts, and runs the sessions of their clients.

use std::{io, net::SocketAddr, os::fd::OwnedFd, panic::AssertUnwindSafe, sync::Arc};

use catalog::{
    error::{SqlError, SqlState},
    user_types::in_session,
};
use futures::{FutureExt, future::BoxFuture};
use pgwire::messages::startup::Startup;
use platform::{socket::Socket, tls, tls::certificate::CertificateRole};
use rustix::net::sockopt::set_socket_keepalive;
use session::{Session, SqlNode};
use tokio::{
    sync::{OwnedSemaphorePermit, SemaphorePermit},
    time::timeout,
};

use super::{
    departure::{Mobility, Origin},
    hosts::SILENCE_LIMIT,
    messages::{self, Client, HostRequest, HostStatus, Login, Refusal, Request, Signal},
};
use crate::{
    Phase, SqlListener,
    connection::Connection,
    keepalive::Keepalive,
    listener::{report_panic, startup_timeout_error},
    login::ClientInfo,
    startup::{self, StartupFailure},
    wire::MessageStream,
};

/// A host keeps this share of `--max-connections` from sessions that could run elsewhere, so that the sessions of one
/// database cannot lock its own clients out.
const OWN_CLIENTS_PERCENT: usize = 25;
/// A host keeps this many connections for its SQL port, whatever waits for its login through a proxy.
const OWN_LOGINS: usize = 8;

/// The messages of a session, on the connection from its entry.
pub(super) type EntryStream = MessageStream<Box<dyn Socket>>;

/// A connection from an entry or from another host.
pub(super) struct Caller {
    pub socket: Box<dyn Socket>,
    pub descriptor: Arc<OwnedFd>,
}

impl Caller {
    pub async fn grant(&mut self) -> io::Result<()> {
        messages::respond(&mut self.socket, None).await
    }

    pub async fn refuse(mut self, refusal: Refusal) -> io::Result<()> {
        messages::respond(&mut self.socket, Some(refusal)).await
    }
}

impl SqlListener {
    /// Answers the request on a new connection to the gRPC port. `descriptor` is that of `socket`. A session goes on in a
    /// task of its own.
    ///
    /// **The caller must have proved its `role`**, because a node can open a session as any SQL role.
    pub fn answer_relay(
        self: Arc<Self>,
        socket: Box<dyn Socket>,
        descriptor: Arc<OwnedFd>,
        role: CertificateRole,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(error) = self.answer_request(Caller { socket, descriptor }, role).await {
                tracing::debug!(%error, "the connection of an entry ended");
            }
        })
    }

    async fn answer_request(self: Arc<Self>, mut caller: Caller, role: CertificateRole) -> io::Result<()> {
        set_socket_keepalive(&caller.descriptor, true)?;
        let received = timeout(self.config().startup_deadline, messages::receive::<HostRequest>(&mut caller.socket));
        let Ok(HostRequest { request: Some(request) }) = received.await? else {
            return caller.refuse(Refusal::because("the request is malformed, or of another release")).await;
        };

        let needs_node = matches!(request, Request::Open(_) | Request::Transfer(_));
        if role != CertificateRole::Node && (needs_node || role != CertificateRole::Proxy) {
            let needed = if needs_node { "node" } else { "proxy or node" };
            let reason = format!("permission denied (42501): this needs a certificate with the role {needed}");
            return caller.refuse(Refusal::because(reason)).await;
        }

        let host = Arc::clone(&self);
        match request {
            Request::Open(login) => self.spawn_connection(async move { host.host_login(caller, login).await }),
            Request::Connect(client) => self.spawn_connection(async move { host.host_client(caller, client).await }),
            Request::Transfer(is_optional) => {
                self.spawn_connection(async move { host.host_transfer(caller, is_optional).await });
            }
            Request::Redeem(redemption) => self.relay.redeem(caller, redemption).await?,
            Request::Watch(()) => self.answer_pings(caller).await?,
            Request::Cancel(key) => {
                let Some(gateway) = self.gateway() else {
                    return caller.refuse(unavailable(startup::starting_up())).await;
                };
                gateway.cancel(key.pid, key.secret.into()).await;
                caller.grant().await?;
            }
        }
        Ok(())
    }

    async fn answer_pings(&self, mut caller: Caller) -> io::Result<()> {
        caller.grant().await?;
        loop {
            let exchange = async {
                messages::receive::<()>(&mut caller.socket).await?;
                messages::send(&mut caller.socket, &self.host_status()).await
            };
            timeout(SILENCE_LIMIT, exchange).await??;
        }
    }

    fn host_status(&self) -> HostStatus {
        let peers = self.relay.network.get().map(|network| &network.peers);
        HostStatus {
            cluster: peers.map_or(0, |peers| peers.cluster()),
            members: peers.map(|peers| peers.members()).unwrap_or_default(),
            obstacle: self.check_available().err().map(Refusal::into_reason),
            sessions: self.open_sessions() as u32,
        }
    }

    /// Fails if this node is starting, stopping, cut off, overloaded or full.
    fn check_available(&self) -> Result<&Arc<SqlNode>, Refusal> {
        if self.phase() != Phase::Serving {
            return Err(Refusal::because("the node is about to stop"));
        }
        let sql_node = self.sql_node.get().ok_or_else(startup::starting_up).map_err(unavailable)?;
        sql_node.gateway().check_connected().map_err(unavailable)?;
        self.readiness().map_err(Refusal::because)?;
        Ok(sql_node)
    }

    /// Takes the place of a session's connection. `is_optional` means that the session could run where it is.
    pub(super) fn take_place(&self, is_optional: bool) -> Result<(&Arc<SqlNode>, SemaphorePermit<'_>), Refusal> {
        let sql_node = self.check_available()?;
        let free_sessions = self.session_permits.available_permits().saturating_sub(1);
        if is_optional && free_sessions * 100 < self.config().max_connections * OWN_CLIENTS_PERCENT {
            return Err(Refusal::because("the node keeps its last sessions for its own clients"));
        }

        let place = self.sockets.try_acquire().ok().filter(|_| self.sockets.available_permits() >= OWN_LOGINS);
        Ok((sql_node, place.ok_or_else(|| Refusal::because("the node has too many connections"))?))
    }

    /// Takes the place of a client that has not logged in. Such clients leave places for half of the free sessions, so
    /// that they cannot keep a stopping node's sessions out. With `hello`, the limits of its role and database count too.
    fn take_login_place(&self, hello: Option<&Startup>) -> Result<SemaphorePermit<'_>, Refusal> {
        let (sql_node, place) = self.take_place(false)?;
        if let Some(hello) = hello
            && let (Ok(user), Ok(database)) = (startup::user(hello), startup::database(hello))
        {
            sql_node.check_room_for_login(user, database).map_err(at_limit)?;
        }
        if self.sockets.available_permits() < self.session_permits.available_permits() / 2 {
            return Err(Refusal::because("too many connections wait for their login"));
        }
        Ok(place)
    }

    /// Runs the session of a client that another node has logged in.
    async fn host_login(&self, mut caller: Caller, login: Login) -> io::Result<()> {
        let (mut session, slot, _place) = match self.open_for_node(&login).boxed().await {
            Ok(opened) => opened,
            Err(refusal) => return caller.refuse(refusal).await,
        };
        caller.grant().await?;

        let mut wire = MessageStream::new(caller.socket, self.large_message_memory.clone());
        startup::welcome(&mut session, &login.client_address, login.has_tls, login.protocol_minor, &mut wire);
        let database = session.backend().database.id;
        in_session(database, self.run_hosted(&mut wire, caller.descriptor, session, Origin::Node)).await;
        drop(slot);
        self.close_hosted(wire).await
    }

    async fn open_for_node(
        &self,
        login: &Login,
    ) -> Result<(Session, OwnedSemaphorePermit, SemaphorePermit<'_>), Refusal> {
        let (sql_node, place) = self.take_place(true)?;
        let startup = login.startup();
        let slot = self.claim_session(sql_node.gateway(), &startup.user).map_err(unavailable)?;
        match startup::open_session(sql_node, startup).await {
            Ok(session) => Ok((session, slot, place)),
            Err(error) if error.sqlstate == SqlState::TOO_MANY_CONNECTIONS => Err(at_limit(error)),
            Err(error) => Err(unavailable(error)),
        }
    }

    /// Logs the client of a proxy in, and runs its session.
    async fn host_client(&self, mut caller: Caller, client: Client) -> io::Result<()> {
        let needs_room = client.needs_room;
        let admission = describe_client(client).and_then(|(hello, client_info)| {
            let place = self.take_login_place(needs_room.then_some(&hello))?;
            Ok(((hello, client_info), place))
        });
        let ((hello, client_info), _place) = match admission {
            Ok(admitted) => admitted,
            Err(refusal) => return caller.refuse(refusal).await,
        };
        caller.grant().await?;
        self.count_connection();

        let mut wire = MessageStream::new(caller.socket, self.large_message_memory.clone());
        match self.log_in_for_proxy(&hello, &client_info, &mut wire).boxed().await {
            Ok((session, _slot)) => {
                let database = session.backend().database.id;
                in_session(database, self.run_hosted(&mut wire, caller.descriptor, session, Origin::Proxy)).await;
            }
            Err(failure) => self.report_failure(failure, client_info.address, &mut wire),
        }
        self.close_hosted(wire).await
    }

    async fn log_in_for_proxy(
        &self,
        hello: &Startup,
        client_info: &ClientInfo,
        wire: &mut EntryStream,
    ) -> Result<(Session, OwnedSemaphorePermit), StartupFailure> {
        if self.config().tls_required && client_info.tls.is_none() {
            return Err(startup::tls_required_error().into());
        }
        let identified = timeout(self.config().startup_deadline, self.identify(hello, wire, client_info)).await;
        let parameters = identified.map_err(|_| startup_timeout_error())??;
        let (mut session, slot) = self.open_for_client(hello, client_info, parameters).await?;

        Signal::LoggedIn.encode(wire.say().0);
        let protocol_minor = u32::from(hello.protocol_number_minor);
        let has_tls = client_info.tls.is_some();
        startup::welcome(&mut session, &client_info.address.to_string(), has_tls, protocol_minor, wire);
        Ok((session, slot))
    }

    /// Runs a session until it ends or moves on. `descriptor` is that of the connection from its entry.
    pub(super) async fn run_hosted(
        &self,
        wire: &mut EntryStream,
        descriptor: Arc<OwnedFd>,
        session: Session,
        origin: Origin,
    ) {
        let keepalive = Keepalive::start(descriptor, &session, &self.tasks);
        let connection = Connection::new(wire, session, keepalive, self.watch_phase(), self.counters());
        let running = connection.with_mobility(Mobility::new(self, origin), origin == Origin::Move).run();
        if let Err(panic) = AssertUnwindSafe(running.boxed()).catch_unwind().await {
            report_panic(wire, &*panic);
        }
    }

    pub(super) async fn close_hosted(&self, mut wire: EntryStream) -> io::Result<()> {
        Signal::End.encode(wire.say().0);
        Ok(timeout(self.config().startup_deadline, wire.close()).await?)
    }
}

pub(super) fn unavailable(error: SqlError) -> Refusal {
    Refusal::because(&error.message)
}

pub(super) fn at_limit(error: SqlError) -> Refusal {
    Refusal::ConnectionLimit(error.message.clone())
}

/// Turns a proxy's report into what the login takes.
fn describe_client(client: Client) -> Result<(Startup, ClientInfo), Refusal> {
    let parse = |text: &str| text.parse::<SocketAddr>().map_err(Refusal::because);
    let mut hello = Startup::new();
    hello.protocol_number_minor = u16::try_from(client.protocol_minor).map_err(Refusal::because)?;
    hello.parameters = client.parameters;

    let client_info = ClientInfo {
        address: parse(&client.address)?,
        local_address: parse(&client.local_address)?,
        is_balanced: client.is_balanced,
        is_proxied: true,
        certificate: client.certificate,
        tls: client.server_certificate.as_deref().map(tls::channel_binding),
    };
    Ok((hello, client_info))
}
