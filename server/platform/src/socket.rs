//! Opens a socket to a node, with or without TLS.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::tls::Tls;

/// The timeout for connecting to a node. Within a data centre that takes milliseconds, so a slower host counts as down.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// TCP, or TLS over TCP.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

pub(crate) async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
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
