//! Connections to a node through a third one, the relay, while the direct link has failed.
//!
//! ```text
//!   caller ── MARKER, TLS handshake, target's address ──► relay ── connects ──► target
//!          ◄── MARKER ──────────────────────────────────
//!          ◄═ the usual connection, with its own TLS from the caller to the target ═►
//! ```
//!
//! The relay demands a node's certificate, and connects only to stores of its cluster. With TLS, it can neither read
//! nor change what it copies. Without TLS, the caller proves the relay's secret, and the relay that of the target.

use std::{
    collections::HashMap,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf},
    net::TcpStream,
    time::timeout,
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::{
    peer_check::{ExpectedPeers, StoreAddresses},
    port_secret::Callees,
    resolver::Resolver,
    socket::{CONNECT_TIMEOUT, Socket, tls_handshake},
    tls::Tls,
};

/// The first byte of a connection to a relay, and the relay's confirmation. Neither TLS nor HTTP/2 begins with it.
pub const MARKER: u8 = 0xF1;

/// A relay closes a connection on which one side has been silent for this long. Keep-alives come far more often.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of a relay's buffer for each direction of a connection, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// The way to one address.
#[derive(Clone, Debug, Default)]
pub(crate) struct Route {
    /// The relay's address; `None` for the direct link.
    pub relay: Option<String>,
    /// Cancelled when another route replaces this one.
    pub end: CancellationToken,
}

/// The current route to each address that has been connected to, and the stores that may answer there.
#[derive(Debug, Default)]
pub struct Routes {
    by_address: Mutex<HashMap<String, Route>>,
    pub(crate) expected_peers: Arc<ExpectedPeers>,
    pub(crate) callees: Callees,
    pub(crate) resolver: Resolver,
}

impl Routes {
    /// Creates direct routes, whose connections fail unless they reach one of `callees`.
    pub fn to(callees: Callees) -> Routes {
        Routes { callees, ..Routes::default() }
    }

    /// Makes the direct routes find the addresses of names through `resolver`.
    pub fn resolved_by(self, resolver: Resolver) -> Routes {
        Routes { resolver, ..self }
    }

    /// Makes each new connection fail unless it reaches one of the stores that `addresses` has at its address.
    /// Anybody may answer at an address without stores. Only the first call counts.
    pub fn expect_peers(&self, addresses: impl StoreAddresses + 'static) {
        self.expected_peers.set(Box::new(addresses));
    }

    /// Returns routes that expect the same stores as these, but do not follow their relays.
    pub fn direct(&self) -> Routes {
        Routes { expected_peers: self.expected_peers.clone(), ..Routes::to(self.callees) }
            .resolved_by(self.resolver.clone())
    }

    /// Breaks the open connections to `address`. New ones take the same route.
    pub fn reconnect(&self, address: &str) {
        let former_end = self.by_address.lock().get_mut(address).map(|route| std::mem::take(&mut route.end));
        if let Some(former_end) = former_end {
            former_end.cancel();
        }
    }

    /// Makes new connections to `address` go through `relay`, or directly if that is `None`. Breaks the open ones.
    pub fn set_relay(&self, address: &str, relay: Option<&str>) {
        let route = Route { relay: relay.map(str::to_owned), end: CancellationToken::new() };
        let former = self.by_address.lock().insert(address.to_owned(), route);
        if let Some(former) = former {
            former.end.cancel();
        }
    }

    pub(crate) fn route_to(&self, address: &str) -> Route {
        self.by_address.lock().entry(address.to_owned()).or_default().clone()
    }
}

pub(crate) fn route_changed_error() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the route to the node has changed")
}

/// A connection that fails when its route is replaced, instead of waiting for a timeout on a dead link.
pub(crate) struct RoutedSocket {
    socket: Box<dyn Socket>,
    route_end: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl RoutedSocket {
    pub(crate) fn new(socket: Box<dyn Socket>, route: Route) -> RoutedSocket {
        RoutedSocket { socket, route_end: Box::pin(route.end.cancelled_owned()) }
    }

    /// Checks the route only if the socket has to wait, which keeps the check off the path of each write.
    fn fail_if_route_changed<T>(
        &mut self,
        poll: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        match poll {
            Poll::Pending => self.route_end.as_mut().poll(context).map(|()| Err(route_changed_error())),
            ready => ready,
        }
    }
}

impl AsyncRead for RoutedSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.socket).poll_read(cx, buf);
        self.fail_if_route_changed(poll, cx)
    }
}

impl AsyncWrite for RoutedSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.socket).poll_write(cx, data);
        self.fail_if_route_changed(poll, cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.socket).poll_write_vectored(cx, data);
        self.fail_if_route_changed(poll, cx)
    }
    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.socket).poll_flush(cx);
        self.fail_if_route_changed(poll, cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.socket).poll_shutdown(cx);
        self.fail_if_route_changed(poll, cx)
    }
}

/// Opens a connection to the gRPC port at `target` through the node at `relay`. `tls` secures the way to the relay; the
/// caller adds its handshake with the target. Fails if the relay refuses or cannot reach the target.
pub async fn connect(relay: &str, target: &str, tls: Option<&Tls>, callees: Callees) -> io::Result<Box<dyn Socket>> {
    let stream = callees.connect(&Resolver::default(), relay).await?;
    timeout(CONNECT_TIMEOUT, ask_for_target(stream, relay, target, tls)).await?
}

async fn ask_for_target(
    mut stream: TcpStream,
    relay: &str,
    target: &str,
    tls: Option<&Tls>,
) -> io::Result<Box<dyn Socket>> {
    stream.write_u8(MARKER).await?;
    let mut socket = tls_handshake(Box::new(stream), relay, tls).await?;

    let length = u16::try_from(target.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_be_bytes()[..], target.as_bytes()].concat()).await?;
    socket.flush().await?;

    match socket.read_u8().await {
        Ok(MARKER) => Ok(socket),
        _ => Err(io::Error::other(format!("the relay {relay} has not connected to {target}"))),
    }
}

/// Serves a connection from [`connect`], after its [`MARKER`] and TLS handshake, until either side closes it. Fails if
/// `is_store` refuses the target's address.
pub async fn serve(mut caller: Box<dyn Socket>, callees: Callees, is_store: impl Fn(&str) -> bool) -> io::Result<()> {
    let reading = async {
        let mut target = vec![0; usize::from(caller.read_u16().await?)];
        caller.read_exact(&mut target).await?;
        Ok::<_, io::Error>(target)
    };
    let target = String::from_utf8(timeout(CONNECT_TIMEOUT, reading).await??).ok().filter(|target| is_store(target));
    let target = target.ok_or_else(|| io::Error::other("the target is no store"))?;

    let (from_target, to_target) = callees.connect(&Resolver::default(), &target).await?.into_split();
    caller.write_u8(MARKER).await?;
    caller.flush().await?;

    let (from_caller, to_caller) = tokio::io::split(caller);
    tokio::select! {
        end = copy(from_caller, to_target) => end,
        end = copy(from_target, to_caller) => end,
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let step = async {
            let length = from.read(&mut buffer).await?;
            to.write_all(&buffer[..length]).await?;
            to.flush().await.map(|()| length)
        };
        if timeout(IDLE_TIMEOUT, step).await?? == 0 {
            return Ok(());
        }
    }
}
