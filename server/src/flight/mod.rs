//! Arrow Flight SQL: the port on which clients send SQL and exchange Arrow batches, over gRPC.
//!
//! ```text
//!   connection ─► Handshake ── login ──► token ─► SessionHandle ── jobs ──► FlightSession, on a session's thread
//!              └► other calls ── service ───────────────┘                   statement, ingest, metadata
//! ```
//!
//! Each login is an ordinary SQL session, under the SQL port's login rules, TLS and limit on sessions. Its token is
//! valid only on the connection that logged in. So the rules about addresses and certificates hold for every call, and
//! the locks of a vanished client are released at once. A result has one endpoint, on that same connection.

mod ingest;
mod login;
mod metadata;
mod results;
mod service;
mod session;
mod statement;
mod status;

use std::{convert::Infallible, io, sync::Arc, time::Duration};

use arrow_flight::flight_service_server::FlightServiceServer;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use platform::{clock::Tasks, socket::Socket, tls};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    time::timeout,
};
use tonic::codegen::Service;

use self::{
    login::{Client, Sessions},
    service::FlightSql,
};
use crate::{
    pgwire::{Phase, SqlListener},
    preauth_limit::{DEADLINE, PreauthListener, PreauthPermit},
};

/// The maximum size of a client's message, in bytes. Drivers send a batch as one message, by default of 16 MiB at most.
const MESSAGE_BYTES: usize = 32 << 20;
/// The maximum number of concurrent calls on a connection. Further ones wait.
const CALLS_PER_CONNECTION: u32 = 64;
/// The maximum number of connections that have not logged in.
const PREAUTH_CONNECTIONS: usize = 256;
/// The maximum number of passwords that are hashed at a time.
const PASSWORD_CHECKS: usize = 2;
/// The interval and the timeout of HTTP/2 pings, by which a vanished client is noticed.
const KEEP_ALIVE: Duration = Duration::from_secs(60);
/// The path of the only call that needs no token.
const HANDSHAKE: &str = "/arrow.flight.protocol.FlightService/Handshake";

/// What the connections of the Flight SQL port share.
struct Port {
    sql_listener: Arc<SqlListener>,
    tasks: Tasks,
    password_checks: Arc<Semaphore>,
}

/// Accepts Flight SQL connections on `listener` until the node starts to drain.
pub async fn serve(sql_listener: Arc<SqlListener>, listener: TcpListener, tasks: Tasks) {
    let (mut phase, mut preauth) = (sql_listener.watch_phase(), PreauthListener::new(listener, PREAUTH_CONNECTIONS));
    let port = Arc::new(Port { sql_listener, tasks, password_checks: Arc::new(Semaphore::new(PASSWORD_CHECKS)) });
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
    let client = Arc::new(Client { port, permit, has_tls, certificate, sessions });
    let grpc = FlightServiceServer::new(FlightSql(Arc::clone(&client))).max_decoding_message_size(MESSAGE_BYTES);
    let caller = Arc::clone(&client);
    // The token is checked first, so that no message of a stranger is read.
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let session = (request.uri().path() != HANDSHAKE).then(|| caller.session(request.headers())).transpose();
        let call = session.map(|session| {
            request.extensions_mut().insert(session);
            grpc.clone().call(request)
        });
        async move {
            match call {
                Ok(call) => call.await,
                Err(error) => Ok::<_, Infallible>(status::of(error).into_http()),
            }
        }
    });
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .max_concurrent_streams(CALLS_PER_CONNECTION)
        .serve_connection(TokioIo::new(socket), service);
    let served = tokio::select! {
        served = client.permit.unless_evicted(async { connection.await.map_err(io::Error::other) }) => served,
        () = await_disuse(watched_sessions) => Ok(()),
    };
    client.sessions.borrow().values().for_each(|session| session.lose_client());
    served
}

/// Completes once a connection has been without a session for as long as a login may take.
async fn await_disuse(mut sessions: watch::Receiver<Sessions>) {
    while timeout(DEADLINE, sessions.wait_for(|open| !open.is_empty())).await.is_ok() {
        drop(sessions.wait_for(Sessions::is_empty).await);
    }
}
