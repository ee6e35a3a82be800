//! A SQL client's socket, which can switch between asynchronous reads through tokio and blocking reads.
//!
//! Some sessions run on a dedicated thread. With asynchronous reads, each message would wake a tokio worker, which
//! would then wake that thread. So the thread deregisters the socket from tokio and blocks on it, as long as the client
//! responds promptly.

use std::{
    io::{self, ErrorKind, Read},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{SendFlags, send},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

/// The timeout of a blocking read from the client. It is also the longest time by which such a read can delay a NOTIFY
/// message or the session's termination.
const BLOCKING_TIMEOUT: Duration = Duration::from_millis(10);
/// The two buffer sizes for a blocking read, in bytes. Every read first zeroes its buffer, so the large size is used
/// only while the client is sending a lot of data.
const SHORT_READ_BYTES: usize = 1 << 10;
const LONG_READ_BYTES: usize = 64 << 10;

/// A SQL client's socket. It is either `async_stream` (registered with tokio) or `blocking_stream`. Both fields are
/// `None` after a switch between the modes has failed.
pub struct Socket {
    async_stream: Option<TcpStream>,
    blocking_stream: Option<std::net::TcpStream>,
    /// Whether the client is idle: a blocking read has timed out, and nothing has arrived since.
    is_silent: bool,
    /// The size of the next blocking read.
    read_bytes: usize,
}

impl Socket {
    /// Wraps an accepted connection.
    pub fn new(stream: TcpStream) -> Self {
        Socket { async_stream: Some(stream), blocking_stream: None, is_silent: false, read_bytes: SHORT_READ_BYTES }
    }

    fn register(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        if let Some(stream) = self.blocking_stream.take() {
            stream.set_nonblocking(true)?;
            self.async_stream = Some(TcpStream::from_std(stream)?);
        }
        self.async_stream.as_mut().map(Pin::new).ok_or_else(|| ErrorKind::NotConnected.into())
    }

    fn read_blocking(&mut self, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
        if let Some(stream) = self.async_stream.take() {
            let stream = self.blocking_stream.insert(stream.into_std()?);
            stream.set_read_timeout(Some(BLOCKING_TIMEOUT))?;
            stream.set_nonblocking(false)?;
        }

        let stream = self.blocking_stream.as_mut().ok_or(ErrorKind::NotConnected)?;
        gateway::thread::end_slice();
        let length = stream.read(buffer.initialize_unfilled_to(buffer.remaining().min(self.read_bytes)))?;
        self.read_bytes = if length < SHORT_READ_BYTES { SHORT_READ_BYTES } else { LONG_READ_BYTES };
        buffer.advance(length);
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.is_silent && gateway::thread::is_dedicated() {
            match self.read_blocking(buffer) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    self.is_silent = true
                }
                result => return Poll::Ready(result),
            }
        }

        let polled = self.register()?.poll_read(context, buffer);
        self.is_silent &= polled.is_pending();
        polled
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.blocking_stream.as_ref().map(|stream| send(stream, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL))
        {
            None | Some(Err(Errno::AGAIN | Errno::INTR)) => self.register()?.poll_write(context, bytes),
            Some(sent) => Poll::Ready(sent.map_err(Into::into)),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.register()?.poll_shutdown(context)
    }
}
