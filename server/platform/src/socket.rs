//! Opens a socket to a node, with or without TLS.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, ToSocketAddrs},
};

use crate::tls::Tls;

/// The timeout for connecting to a node. Within a data centre that takes milliseconds, so a slower host counts as down.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The first byte of a connection that carries plain frames instead of HTTP/2. It precedes the TLS handshake.
pub const FRAMES_MARKER: u8 = 0xF2;
/// What each side of such a connection sends after the TLS handshake. It ends with the protocol's version.
const FRAMES_PREFACE: [u8; 8] = *b"FLAREDB1";

/// The first byte of a connection that relays a client's SQL session to another node. It precedes the TLS handshake.
pub const SESSION_MARKER: u8 = 0xF4;

/// TCP, or TLS over TCP.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

pub(crate) async fn connect_tcp(address: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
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
    tokio::time::timeout(CONNECT_TIMEOUT, exchange).await?
}
