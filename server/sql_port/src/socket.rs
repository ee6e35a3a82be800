//! A SQL client's socket, which can switch between asynchronous reads through tokio and blocking reads.
//!
//! Some sessions run on a dedicated thread. With asynchronous reads, each message would wake a tokio worker, which
//! would then wake that thread. So the thread deregisters the socket from tokio and blocks on it, as long as the client
//! responds promptly.
//!
//! The descriptor is in blocking mode, and each call that must not block says so. The connection's monitor shares it,
//! so that a session takes only one.

use std::{
    io::{self, ErrorKind},
    os::fd::OwnedFd,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf, unix::AsyncFd},
    net::TcpStream,
};

/// The timeout of a blocking read from the client. It is also the longest time by which such a read can delay a NOTIFY
/// message or the session's termination.
const BLOCKING_TIMEOUT: Duration = Duration::from_millis(10);
/// The two buffer sizes for a read, in bytes. Every read first zeroes its buffer, so the large size is used only while
/// the client is sending a lot of data.
const SHORT_READ_BYTES: usize = 1 << 10;
const LONG_READ_BYTES: usize = 64 << 10;

/// A SQL client's socket.
pub struct Socket {
    /// `None` while the session's thread blocks on the socket.
    registration: Option<AsyncFd<Arc<OwnedFd>>>,
    descriptor: Arc<OwnedFd>,
    /// Whether the client is idle: a blocking read has timed out, and nothing has arrived since.
    is_silent: bool,
    /// The size of the next read.
    read_bytes: usize,
}

/// Reads at most `read_bytes` into `buffer`, and sets that to the size of the next read. Returns whether the socket had
/// fewer bytes than were asked for.
fn receive(socket: &OwnedFd, buffer: &mut ReadBuf<'_>, read_bytes: &mut usize, flags: RecvFlags) -> io::Result<bool> {
    let wanted = buffer.remaining().min(*read_bytes);
    let (length, _) = recv(socket, buffer.initialize_unfilled_to(wanted), flags)?;
    *read_bytes = if length < SHORT_READ_BYTES { SHORT_READ_BYTES } else { LONG_READ_BYTES };
    buffer.advance(length);
    Ok((1..wanted).contains(&length))
}

#[allow(unsafe_code)]
fn register<'a>(
    registration: &'a mut Option<AsyncFd<Arc<OwnedFd>>>,
    descriptor: &Arc<OwnedFd>,
) -> io::Result<&'a AsyncFd<Arc<OwnedFd>>> {
    match registration {
        Some(registered) => Ok(registered),
        // SAFETY: the `Arc` keeps the descriptor open, and nothing replaces what it refers to.
        None => Ok(registration.insert(unsafe { AsyncFd::register(Arc::clone(descriptor)) }?)),
    }
}

impl Socket {
    /// Wraps an accepted connection.
    pub fn new(stream: TcpStream) -> io::Result<Self> {
        let stream = stream.into_std()?;
        stream.set_read_timeout(Some(BLOCKING_TIMEOUT))?;
        stream.set_nonblocking(false)?;
        let descriptor = Arc::new(stream.into());
        Ok(Socket { registration: None, descriptor, is_silent: false, read_bytes: SHORT_READ_BYTES })
    }

    /// Returns the socket's descriptor. The connection stays open as long as somebody has it.
    pub fn descriptor(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.descriptor)
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Socket { registration, descriptor, is_silent, read_bytes } = self.get_mut();
        if !*is_silent && gateway::thread::is_dedicated() {
            *registration = None;
            gateway::thread::end_slice();
            match receive(descriptor, buffer, read_bytes, RecvFlags::empty()) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                    *is_silent = true
                }
                result => return Poll::Ready(result.map(drop)),
            }
        }

        let registered = register(registration, descriptor)?;
        loop {
            let mut readiness = ready!(registered.poll_read_ready(context))?;
            if let Ok(result) = readiness.try_io(|_| receive(descriptor, buffer, read_bytes, RecvFlags::DONTWAIT)) {
                // After a short read the socket is empty, and the system call that would say so can be saved.
                if result? {
                    readiness.clear_ready();
                }
                *is_silent = false;
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let Socket { registration, descriptor, .. } = self.get_mut();
        let try_send = || send(&**descriptor, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
        if registration.is_none() {
            match try_send() {
                Err(Errno::AGAIN | Errno::INTR) => {}
                sent => return Poll::Ready(Ok(sent?)),
            }
        }

        let registered = register(registration, descriptor)?;
        loop {
            if let Ok(sent) = ready!(registered.poll_write_ready(context))?.try_io(|_| Ok(try_send()?)) {
                return Poll::Ready(sent);
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(shutdown(&*self.descriptor, Shutdown::Write)?))
    }
}
