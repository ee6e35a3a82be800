//! Connections to other nodes, one per address, shared by all calls.

use std::{
    collections::HashMap,
    error::Error,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use futures::TryFutureExt;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{io::AsyncWriteExt, time::timeout};
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};

use crate::{
    peer_check::{self, ExpectedPeers},
    port_secret::Callees,
    relay::{self, RoutedSocket, Routes},
    socket::{CONNECT_TIMEOUT, FRAMES_MARKER, SESSION_MARKER, Socket, exchange_preface, tls_handshake},
    tls::Tls,
};

/// The interval between HTTP/2 keep-alive pings, which detect a host that has vanished.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a ping may go unanswered before the connection is closed. See [`KEEP_ALIVE_INTERVAL`].
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The HTTP/2 flow-control window of each stream. With the default of 64 KiB, the sender of a large Raft batch or scan
/// response would keep stalling for window updates.
pub const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// The HTTP/2 connection window, enough for several full stream windows.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// The maximum number of cached connections, far above any cluster's size. At the limit the cache is cleared.
const ADDRESSES_MAX: usize = 4096;

/// A cache of gRPC connections, which are opened lazily and reconnect automatically.
#[derive(Debug, Default)]
pub struct Channels {
    by_address: Mutex<HashMap<Arc<str>, Channel>>,
    tls: Option<Arc<Tls>>,
    routes: Arc<Routes>,
    /// The runtime that drives the connections. If `None`, each uses the runtime of the thread that opens it.
    runtime: Option<tokio::runtime::Handle>,
}

impl Channels {
    /// Creates an empty connection cache. With `tls`, each connection uses mutual TLS with the latest certificate.
    /// Without, it proves the secret of a node that has one.
    pub fn new(tls: Option<Arc<Tls>>) -> Channels {
        let callees = if tls.is_some() { Callees::Unasked } else { Callees::Anybody };
        Channels::with_routes(tls, Arc::new(Routes::to(callees)))
    }

    /// Like [`Channels::new`], but the connections follow `routes`.
    pub fn with_routes(tls: Option<Arc<Tls>>, routes: Arc<Routes>) -> Channels {
        Channels { by_address: Mutex::default(), tls, routes, runtime: tokio::runtime::Handle::try_current().ok() }
    }

    /// Returns a second connection cache with the same settings. It opens its own connections, so that its traffic does
    /// not delay calls made through `self`.
    pub fn separate(&self) -> Channels {
        Channels {
            by_address: Mutex::default(),
            tls: self.tls.clone(),
            routes: self.routes.clone(),
            runtime: self.runtime.clone(),
        }
    }

    /// Returns a new connection to `address` that is not cached or shared. `limit` is the timeout of each call on it.
    pub fn open(&self, address: &str, limit: Option<Duration>) -> Result<Channel, tonic::transport::Error> {
        Ok(self.connect_lazy(address, limit.into_iter().fold(endpoint(address)?, Endpoint::timeout)))
    }

    /// Returns a new connection to whichever node answers at `address`, for asking who that is. All other connections
    /// fail unless they reach a store that the routes expect.
    pub fn open_to_any_node(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        Ok(self.connect_lazy_to(address, endpoint(address)?, Arc::default()))
    }

    /// Returns a new connection to `address` for the exchanges of distributed queries. Its window is unlimited, so that
    /// streams whose readers wait for another stream cannot stall that one. Each stream buffers at most 1 MiB.
    pub fn open_for_exchanges(&self, address: &str) -> Result<Channel, tonic::transport::Error> {
        let endpoint = endpoint(address)?.initial_stream_window_size(1 << 20);
        Ok(self.connect_lazy(address, endpoint.initial_connection_window_size(i32::MAX.unsigned_abs())))
    }

    /// Opens a socket to `address` for the frame protocol between nodes. It breaks when its route changes. Fails if the
    /// node cannot be reached or refuses the caller; the error's kind is `InvalidData` if TLS is the cause.
    pub async fn connect_for_frames(&self, address: &str) -> io::Result<Box<dyn Socket>> {
        let expected = self.routes.expected_peers.clone();
        let mut socket =
            connect(address.to_owned(), Some(FRAMES_MARKER), expected, self.tls.clone(), self.routes.clone()).await?;
        exchange_preface(&mut socket).await?;
        Ok(Box::new(socket))
    }

    /// Opens a socket to `address` for a relayed SQL session, and returns it with a duplicate of its descriptor. It
    /// outlasts a change of route. The caller must limit the wait.
    ///
    /// Fails while the route leads through a third node, which would close the socket of an idle session.
    pub async fn connect_for_session(&self, address: &str) -> io::Result<(Box<dyn Socket>, OwnedFd)> {
        if self.routes.route_to(address).relay.is_some() {
            return Err(io::Error::other("the direct link to the node is down or slow"));
        }

        let stream = self.routes.callees.connect(&self.routes.resolver, address).await?;
        let descriptor = stream.as_fd().try_clone_to_owned()?;
        let expected = &self.routes.expected_peers;
        let socket = handshake(Box::new(stream), address, Some(SESSION_MARKER), expected, self.tls.as_deref()).await?;
        Ok((socket, descriptor))
    }

    fn connect_lazy(&self, address: &str, endpoint: Endpoint) -> Channel {
        self.connect_lazy_to(address, endpoint, self.routes.expected_peers.clone())
    }

    fn connect_lazy_to(&self, address: &str, endpoint: Endpoint, expected_peers: Arc<ExpectedPeers>) -> Channel {
        let address = address.to_owned();
        let tls = self.tls.clone();
        let routes = self.routes.clone();
        let _runtime = self.runtime.as_ref().map(tokio::runtime::Handle::enter);
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            connect(address.clone(), None, expected_peers.clone(), tls.clone(), routes.clone()).map_ok(TokioIo::new)
        }))
    }

    /// Returns the shared connection to `address` (`host:port`). Fails only if the address is malformed.
    pub fn to(&self, address: &Arc<str>) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.by_address.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }

        if channels.len() >= ADDRESSES_MAX {
            channels.clear();
        }
        let channel = self.open(address, None)?;
        channels.insert(address.clone(), channel.clone());
        Ok(channel)
    }
}

/// Connects by the current route, and performs the [`handshake`].
async fn connect(
    address: String,
    marker: Option<u8>,
    expected: Arc<ExpectedPeers>,
    tls: Option<Arc<Tls>>,
    routes: Arc<Routes>,
) -> io::Result<RoutedSocket> {
    let route = routes.route_to(&address);
    let tls = tls.as_deref();
    let connecting = async {
        let socket: Box<dyn Socket> = match &route.relay {
            Some(relay) => relay::connect(relay, &address, tls, routes.callees).await?,
            None => Box::new(routes.callees.connect(&routes.resolver, &address).await?),
        };
        timeout(CONNECT_TIMEOUT, handshake(socket, &address, marker, &expected, tls)).await?
    };

    let socket = route.end.run_until_cancelled(connecting).await;
    Ok(RoutedSocket::new(socket.ok_or_else(relay::route_changed_error)??, route))
}

/// Sends `marker`, and performs the TLS handshake. Fails if stores are `expected` at `address`, and the callee is none
/// of them.
async fn handshake(
    mut socket: Box<dyn Socket>,
    address: &str,
    marker: Option<u8>,
    expected: &ExpectedPeers,
    tls: Option<&Tls>,
) -> io::Result<Box<dyn Socket>> {
    let checks_peer = !expected.at(address).is_empty();
    let markers =
        if checks_peer { vec![peer_check::MARKER, marker.unwrap_or(peer_check::GRPC)] } else { Vec::from_iter(marker) };
    socket.write_all(&markers).await?;
    socket.flush().await?;

    let mut socket = tls_handshake(socket, address, tls).await?;
    if checks_peer {
        expected.verify(&mut socket, address).await?;
    }
    Ok(socket)
}

/// Builds the endpoint for an address. The scheme is `http` even with TLS, which the connector adds.
fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES))
}

/// Returns whether the failed request was certainly never sent, because no connection could be made.
pub fn was_never_sent(status: &Status) -> bool {
    error_chain(status).any(|error| error.is::<tonic::ConnectError>())
}

fn error_chain(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |error| (*error).source())
}

/// Returns a one-line description of why a gRPC call failed: the innermost cause, or else the status message.
pub fn reason(status: &Status) -> String {
    error_chain(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Returns whether the call failed because nothing listens at its address.
pub fn is_connection_refused(status: &Status) -> bool {
    has_io_error(status, io::ErrorKind::ConnectionRefused)
}

/// Returns whether the call failed because of a certificate, or because only one side uses TLS.
pub fn is_tls_fault(status: &Status) -> bool {
    has_io_error(status, io::ErrorKind::InvalidData)
}

/// Returns whether the call failed because the node's secret could not be proven.
pub fn is_secret_fault(status: &Status) -> bool {
    status.code() == tonic::Code::Unauthenticated || has_io_error(status, io::ErrorKind::PermissionDenied)
}

fn has_io_error(status: &Status, kind: io::ErrorKind) -> bool {
    error_chain(status).filter_map(|error| error.downcast_ref::<io::Error>()).any(|error| error.kind() == kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stubs::admin_client::AdminClient;
    use proto::wire::ClusterStatusRequest;

    #[tokio::test]
    async fn a_closed_port_means_never_sent() {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let channels = Channels::default();
        let address: Arc<str> = port.to_string().into();
        for _ in 0..2 {
            let mut client = AdminClient::new(channels.to(&address).unwrap());
            let status = client.cluster_status(ClusterStatusRequest {}).await.unwrap_err();
            assert!(was_never_sent(&status), "{status:?}");
        }
    }

    #[tokio::test]
    async fn a_lookup_may_take_longer_than_a_connect_and_is_not_needed_again() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (resolver, answers) = crate::resolver::tests::scripted();
        let routes = Arc::new(Routes::default().resolved_by(resolver));
        let connect = || connect("db:1".to_owned(), Some(FRAMES_MARKER), Arc::default(), None, routes.clone());

        let mut first = Box::pin(connect());
        assert!(timeout(CONNECT_TIMEOUT + CONNECT_TIMEOUT / 10, &mut first).await.is_err(), "it waits for the lookup");
        answers.send(Ok(vec![listener.local_addr().unwrap()])).unwrap();
        assert!(first.await.is_ok());
        assert!(connect().await.is_ok(), "while the next lookup hangs");
    }

    #[tokio::test]
    async fn a_connection_that_breaks_may_have_been_sent() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: Arc<str> = listener.local_addr().unwrap().to_string().into();
        let breaking = async { drop(listener.accept().await.unwrap()) };
        let mut client = AdminClient::new(Channels::default().to(&address).unwrap());
        let (status, ()) = tokio::join!(client.cluster_status(ClusterStatusRequest {}), breaking);
        assert!(!was_never_sent(&status.unwrap_err()));
    }
}
