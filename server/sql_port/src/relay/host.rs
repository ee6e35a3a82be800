//! The host's side of a relayed session: opens it for the entry node's client, and ends it when either node shuts down.

use std::{io, os::fd::OwnedFd, panic::AssertUnwindSafe, sync::Arc};

use catalog::error::{SqlError, SqlState};
use futures::FutureExt;
use gateway::cancel::CancelToken;
use platform::socket::Socket;
use rustix::net::sockopt::set_socket_keepalive;
use session::Session;
use tokio::{
    sync::{OwnedSemaphorePermit, watch},
    time::timeout,
};

use super::{
    SessionRelay,
    messages::{self, HostRequest, HostRequestBody, HostResponse, Login, Refusal},
};
use crate::{
    Phase, SqlListener, connection::Connection, keepalive::Keepalive, listener::report_panic, startup,
    wire::MessageStream,
};

/// A host keeps this share of `--max-connections` for its own clients, so that relayed sessions cannot lock them out.
const OWN_CLIENTS_PERCENT: usize = 25;

/// A session that runs on this node for a client of another one.
pub(super) struct HostedSession {
    entry_gateway: u64,
    /// The later of the phases of the two nodes.
    phase: watch::Sender<Phase>,
    cancel: CancelToken,
}

/// Keeps a session in [`SessionRelay::hosted_sessions`] until it is dropped.
struct SessionRegistration<'a> {
    relay: &'a SessionRelay,
    pid: u32,
}

impl Drop for SessionRegistration<'_> {
    fn drop(&mut self) {
        self.relay.hosted_sessions.lock().remove(&self.pid);
    }
}

impl SessionRelay {
    /// Passes a shutdown's `phase` to the hosted sessions of one entry node, or to all if `entry_gateway` is `None`.
    pub(crate) fn shut_down_hosted_sessions(&self, entry_gateway: Option<u64>, phase: Phase) {
        for session in self.hosted_sessions.lock().values() {
            if entry_gateway.is_some_and(|id| id != session.entry_gateway) {
                continue;
            }

            session.phase.send_modify(|current| *current = phase.max(*current));
            if phase == Phase::Closing {
                session.cancel.terminate(SqlError::terminated());
            }
        }
    }

    fn register(&self, entry_gateway: u64, session: &Session) -> (SessionRegistration<'_>, watch::Receiver<Phase>) {
        let pid = session.backend().pid;
        let (phase, receiver) = watch::channel(Phase::Serving);
        let hosted_session = HostedSession { entry_gateway, phase, cancel: session.cancel_token() };
        self.hosted_sessions.lock().insert(pid, hosted_session);
        (SessionRegistration { relay: self, pid }, receiver)
    }
}

impl SqlListener {
    /// Serves a connection from an entry node in a new task. `descriptor` is that of `socket`.
    ///
    /// **The peer must have proved that it is a node**, because it can open a session as any role.
    pub fn admit_entry_node(self: &Arc<Self>, socket: Box<dyn Socket>, descriptor: Arc<OwnedFd>) {
        let sql_listener = Arc::clone(self);
        self.spawn_connection(async move { sql_listener.serve_entry_node(socket, descriptor).await });
    }

    async fn serve_entry_node(&self, mut socket: Box<dyn Socket>, descriptor: Arc<OwnedFd>) -> io::Result<()> {
        set_socket_keepalive(&descriptor, true)?;
        let request: HostRequest = timeout(self.config().startup_deadline, messages::receive(&mut socket)).await??;
        match request.body {
            Some(HostRequestBody::Open(login)) => {
                self.host_session(socket, descriptor, request.entry_gateway, login).boxed().await
            }
            Some(HostRequestBody::Shutdown(is_closing)) => {
                let phase = if is_closing { Phase::Closing } else { Phase::Draining };
                self.relay.shut_down_hosted_sessions(Some(request.entry_gateway), phase);
                messages::send(&mut socket, &HostResponse::default()).await
            }
            None => Err(io::Error::other("an entry node has sent an unknown request")),
        }
    }

    async fn host_session(
        &self,
        mut socket: Box<dyn Socket>,
        descriptor: Arc<OwnedFd>,
        entry_gateway: u64,
        login: Login,
    ) -> io::Result<()> {
        let Ok(_place) = self.sockets.try_acquire() else {
            let refusal = Refusal::Unavailable("the host has too many connections".to_owned());
            return messages::send(&mut socket, &HostResponse { refusal: Some(refusal) }).await;
        };
        let (mut session, slot) = match self.open_hosted_session(&login).boxed().await {
            Ok(session_and_slot) => session_and_slot,
            Err(refusal) => return messages::send(&mut socket, &HostResponse { refusal: Some(refusal) }).await,
        };

        // A shutdown that begins after this check finds the session registered.
        let (registration, phase) = self.relay.register(entry_gateway, &session);
        if self.phase() != Phase::Serving {
            session.discard();
            let refusal = Refusal::Unavailable("the host is about to stop".to_owned());
            return messages::send(&mut socket, &HostResponse { refusal: Some(refusal) }).await;
        }
        messages::send(&mut socket, &HostResponse::default()).await?;

        let mut wire = MessageStream::new(socket, self.large_message_memory.clone());
        startup::welcome(&mut session, &login.client_address, login.has_tls, login.protocol_minor, &mut wire);
        let database = session.backend().database.id;
        let keepalive = Keepalive::start(descriptor, &session, &self.tasks);
        let connection = Connection::new(&mut wire, session, keepalive, phase, self.counters()).run();
        if let Err(panic) = AssertUnwindSafe(catalog::user_types::in_session(database, connection)).catch_unwind().await
        {
            report_panic(&mut wire, &*panic);
        }

        drop(registration);
        drop(slot);
        Ok(timeout(self.config().startup_deadline, wire.close()).await?)
    }

    /// Opens a session and takes its slot, unless this node is starting, cut off, overloaded or nearly full.
    async fn open_hosted_session(&self, login: &Login) -> Result<(Session, OwnedSemaphorePermit), Refusal> {
        let unavailable = |error: SqlError| Refusal::Unavailable(error.message.clone());
        let sql_node = self.sql_node.get().ok_or_else(startup::starting_up).map_err(unavailable)?;
        sql_node.gateway().check_connected().map_err(unavailable)?;
        self.readiness().map_err(|reason| Refusal::Unavailable(reason.to_owned()))?;

        let startup = login.startup();
        let slot = self.claim_session(sql_node.gateway(), &startup.user).map_err(unavailable)?;
        if self.session_permits.available_permits() * 100 < self.config().max_connections * OWN_CLIENTS_PERCENT {
            return Err(Refusal::Unavailable("the host keeps its last sessions for its own clients".to_owned()));
        }

        match startup::open_session(sql_node, startup).await {
            Ok(session) => Ok((session, slot)),
            Err(error) if error.sqlstate == SqlState::TOO_MANY_CONNECTIONS => {
                Err(Refusal::ConnectionLimit(error.message.clone()))
            }
            Err(error) => Err(unavailable(error)),
        }
    }
}
