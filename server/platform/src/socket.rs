//! Opens a socket to a node, with or without TLS.

use std::{io, net::SocketAddr, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::{resolver::Resolver, tls::Tls};

/// The timeout for connecting to one address of a node, and for each handshake. Within a data centre those take
/// milliseconds, so a slower host counts as down. The lookup of a name is not part of it.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an address may be silent before the next one of its name is tried beside it (RFC 8305, section 5).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// The first byte of a connection that carries plain frames instead of HTTP/2. It precedes the TLS handshake.
pub const FRAMES_MARKER: u8 = 0xF2;
/// What each side of such a connection sends after the TLS handshake. It ends with the protocol's version.
const FRAMES_PREFACE: [u8; 8] = *b"FLAREDB1";

/// The first byte of a connection that relays a client's SQL session to another node. It precedes the TLS handshake.
pub const SESSION_MARKER: u8 = 0xF4;

/// A TCP, TLS or Unix socket.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

/// Connects to `HOST:PORT`. Each address of the host gets the time `limit`, which the lookup of its name does not use up.
pub async fn connect_tcp(resolver: &Resolver, address: &str, limit: Duration) -> io::Result<TcpStream> {
    connect_first(&resolver.resolve(address).await?, limit).await
}

/// Returns the connection to the first of `addresses` that accepts one within `limit`. They are tried in their order,
/// but a silent one does not hold the others up. Fails with the last error.
pub(crate) async fn connect_first(addresses: &[SocketAddr], limit: Duration) -> io::Result<TcpStream> {
    let connect = |address: SocketAddr| async move { timeout(limit, TcpStream::connect(address)).await? };
    let mut untried = addresses.iter().copied();
    let mut attempts = FuturesUnordered::new();
    let mut last_error = io::Error::other("the name has no address");
    loop {
        attempts.extend(untried.next().map(connect));
        match timeout(NEXT_ADDRESS_DELAY, attempts.next()).await {
            Ok(Some(Ok(stream))) => return stream.set_nodelay(true).map(|()| stream),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_) => {}
        }
    }
}

/// Performs the TLS handshake with the node at `address`, if there is `tls`.
pub(crate) async fn tls_handshake(
    socket: Box<dyn Socket>,
    address: &str,
    tls: Option<&Tls>,
) -> io::Result<Box<dyn Socket>> {
    let Some(tls) = tls else { return Ok(socket) };
    Ok(Box::new(tls.connect(socket, address).await?))
}

/// Sends the preface of the frame protocol, and awaits the peer's. Fails with `InvalidData` if the peer refuses this
/// side's certificate or sends something else, as it does if only one side uses TLS.
pub async fn exchange_preface<S: Socket>(socket: &mut S) -> io::Result<()> {
    let exchange = async {
        // Read even if the write fails, because the peer's TLS alert says more.
        let sent = socket.write_all(&FRAMES_PREFACE).await.and(socket.flush().await);
        for byte in FRAMES_PREFACE {
            if socket.read_u8().await? != byte {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a wrong preface: does only one side use TLS?"));
            }
        }
        sent
    };
    timeout(CONNECT_TIMEOUT, exchange).await?
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Returns a listener whose queue is full, so that the kernel ignores further callers, and the caller in its queue.
    async fn silent_listener() -> (TcpListener, TcpStream) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let queued = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (listener, queued)
    }

    #[tokio::test]
    async fn a_silent_address_does_not_hide_the_next() {
        let (silent, _queued) = silent_listener().await;
        let silent = silent.local_addr().unwrap();
        let error = connect_first(&[silent], Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let resolver = Resolver::new(move |_| Ok(vec![silent, silent, open]));
        let stream = connect_tcp(&resolver, "db:1", Duration::from_secs(3600)).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), open);
    }
}
