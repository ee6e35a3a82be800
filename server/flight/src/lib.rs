//! Arrow Flight SQL: the port on which clients send SQL and exchange Arrow batches, over gRPC.
//!
//! ```text
//!   connection ─► Handshake ── login ──► token ─► SessionHandle ── jobs ──► FlightSession, on a session's thread
//!              └► other calls ── service ───────────────┘                   statement, ingest, metadata
//! ```
//!
//! Each login is an ordinary SQL session, under the SQL port's login rules, TLS and limit on sessions. Its token is
//! valid on every connection to this node that the login rules admit for its user. The session ends shortly after the
//! last connection that has used it, so that a vanished client keeps no locks. A result's endpoints are on this node.

mod endpoints;
mod ingest;
mod login;
mod metadata;
mod results;
mod service;
mod session;
mod statement;
mod status;
mod unread;

use std::{
    collections::HashMap,
    convert::Infallible,
    io,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use arrow_flight::flight_service_server::FlightServiceServer;
use futures::{FutureExt, future::BoxFuture};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use memory::MemoryCharge;
use parking_lot::Mutex;
use platform::{
    clock::Tasks,
    descriptors::Descriptors,
    preauth_limit::{DEADLINE, PreauthListener, PreauthPermit},
    socket::Socket,
    tls,
};
use sql_port::{
    Phase, SqlListener,
    grpc_calls::{CALL_BYTES, CallCost, ConnectionMemory},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    time::timeout,
};
use tonic::{body::Body, codegen::Service};

use self::{
    login::{Client, Login, Sessions},
    service::FlightSql,
};

/// The maximum size of a client's message, in bytes. Drivers send a batch as one message, by default of 16 MiB at most.
const MESSAGE_BYTES: usize = 32 << 20;
/// The maximum number of concurrent calls on a connection. Further ones wait.
const CALLS_PER_CONNECTION: u32 = 64;
/// What a client may send ahead of the calls that read it, in bytes: HTTP/2's window of a connection.
const WINDOW_BYTES: u32 = 1 << 20;
/// A message exists as its bytes, as a batch, and as rows.
const MESSAGE_COPIES: usize = 3;
/// The maximum number of connections that have not logged in.
const PREAUTH_CONNECTIONS: usize = 256;
/// The maximum number of passwords that are hashed at a time.
const PASSWORD_CHECKS: usize = 2;
/// The interval and the timeout of HTTP/2 pings, by which a vanished client is noticed.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// The path of the only call that needs no token.
const HANDSHAKE: &str = "/arrow.flight.protocol.FlightService/Handshake";
/// The path of the only call that may leave its messages in the window, while it waits for its session.
const DO_PUT: &str = "/arrow.flight.protocol.FlightService/DoPut";

/// What the connections of the Flight SQL port share.
struct Port {
    sql_listener: Arc<SqlListener>,
    tasks: Tasks,
    password_checks: Arc<Semaphore>,
    /// One for each connection that has logged in.
    connection_slots: Arc<Semaphore>,
    /// The logins by token. The connections that use a login own it.
    logins: Mutex<HashMap<String, Weak<Login>>>,
}

/// Accepts Flight SQL connections on `listener` until the node starts to drain.
pub async fn serve(sql_listener: Arc<SqlListener>, listener: TcpListener, tasks: Tasks) {
    let mut phase = sql_listener.watch_phase();
    let descriptors = Descriptors::of_process();
    let mut preauth = PreauthListener::new(listener, PREAUTH_CONNECTIONS.min(descriptors.flight_logins()));
    let connection_slots = Arc::new(Semaphore::new(descriptors.flight_clients(sql_listener.config().max_connections)));
    let password_checks = Arc::new(Semaphore::new(PASSWORD_CHECKS));
    let port = Arc::new(Port { sql_listener, tasks, password_checks, connection_slots, logins: Mutex::default() });

    loop {
        let (stream, permit) = tokio::select! {
            biased;
            _ = phase.wait_for(|phase| *phase != Phase::Serving) => return,
            accepted = preauth.accept() => accepted,
        };

        let connection = serve_connection(Arc::clone(&port), stream, permit);
        port.tasks.run("Flight SQL connection", async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a Flight SQL connection ended");
            }
        });
    }
}

async fn serve_connection(port: Arc<Port>, stream: TcpStream, permit: PreauthPermit) -> io::Result<()> {
    let opening = async {
        let is_tls = permit.first_byte(&stream).await? == tls::HANDSHAKE;
        let Some(tls) = port.sql_listener.config().tls.as_ref().filter(|_| is_tls) else {
            return Ok((Box::new(stream) as Box<dyn Socket>, false, None));
        };
        let accepted = tls.accept(stream, tls::GRPC).await?;
        Ok((Box::new(accepted.stream) as Box<dyn Socket>, true, accepted.subject.map(|subject| subject.name)))
    };
    let (socket, has_tls, certificate) = timeout(DEADLINE, permit.unless_evicted(opening)).await??;

    let (sessions, watched_sessions) = watch::channel(Sessions::new());
    let memory = ConnectionMemory::new(port.sql_listener.message_budget().clone());
    let client = Arc::new(Client { port, permit, slot: OnceLock::new(), memory, has_tls, certificate, sessions });
    let caller = Arc::clone(&client);
    let service = service_fn(move |request: hyper::Request<Incoming>| serve_call(Arc::clone(&caller), request));

    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(CALLS_PER_CONNECTION)
        .serve_connection(TokioIo::new(socket), service);

    tokio::select! {
        served = client.permit.unless_evicted(async { connection.await.map_err(io::Error::other) }) => served,
        () = await_disuse(watched_sessions) => Ok(()),
        () = Arc::clone(&client.memory).stalled() => Err(io::Error::other("the client does not read its answers")),
    }
}

/// Answers one call. Its token is checked first, so that no message of a stranger is read.
fn serve_call(
    client: Arc<Client>,
    mut request: hyper::Request<Incoming>,
) -> BoxFuture<'static, Result<hyper::Response<Body>, Infallible>> {
    let needs_token = request.uri().path() != HANDSHAKE;
    let token = login::bearer_token(request.headers());
    let window_bytes = if request.uri().path() == DO_PUT { WINDOW_BYTES as usize } else { 0 };
    let cost = CallCost {
        call_bytes: CALL_BYTES + window_bytes,
        // A session's group pays for its calls. A login belongs to no tenant, and waits for its password's check.
        assured_calls: if needs_token { usize::MAX } else { 1 },
        max_message_bytes: MESSAGE_BYTES,
        message_copies: MESSAGE_COPIES,
        counts_short_messages: false,
    };
    async move {
        let mut charge = MemoryCharge::default();
        if needs_token {
            let session = match client.session(token).await {
                Ok(session) => session,
                Err(error) => return Ok(status::of(error).into_http()),
            };
            charge = session.group.sibling();
            request.extensions_mut().insert(session);
        }

        let memory = Arc::clone(&client.memory);
        let mut service = FlightServiceServer::new(FlightSql(client)).max_decoding_message_size(MESSAGE_BYTES);
        let handler = move |request: hyper::Request<Body>| service.call(request).map(|Ok(response)| response).boxed();
        Ok(memory.serve(request.map(Body::new), cost, charge, handler).await)
    }
    .boxed()
}

/// Completes once a connection has been without a session for as long as a login may take.
async fn await_disuse(mut sessions: watch::Receiver<Sessions>) {
    while timeout(DEADLINE, sessions.wait_for(|open| !open.is_empty())).await.is_ok() {
        drop(sessions.wait_for(Sessions::is_empty).await);
    }
}
