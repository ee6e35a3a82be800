//! Copies bytes between a client and its host, and takes the host's signals out.
//!
//! Of the host's messages it reads the type and the length, and of ReadyForQuery the status. It reads nothing of the
//! client's. Neither direction reads while its receiver is behind, and neither holds the other up.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use platform::socket::Socket;
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::messages::{HEADER_BYTES, SIGNAL, Signal};
use crate::Phase;

/// The size of the buffer of each direction, in bytes: that of the longest TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// Finds the borders of the host's messages.
#[derive(Default)]
struct Scanner {
    /// The bytes of the current message that are still to come.
    remaining_bytes: usize,
    last_kind: u8,
    /// Whether the host has said that no transaction is open, and the client has sent nothing since.
    is_idle: bool,
}

impl Scanner {
    /// Returns how many of the next `bytes` are for the client. A signal or an incomplete header follows them.
    fn scan(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        loop {
            let skipped = self.remaining_bytes.min(bytes.len() - at);
            self.remaining_bytes -= skipped;
            at += skipped;

            let Some(&[kind, a, b, c, d]) = bytes[at..].first_chunk::<HEADER_BYTES>() else { return at };
            match (kind, bytes.get(at + HEADER_BYTES)) {
                (SIGNAL, _) | (b'Z', None) => return at,
                (b'Z', Some(status)) => self.is_idle = *status == b'I',
                _ => {}
            }
            self.last_kind = kind;
            self.remaining_bytes = u32::from_be_bytes([a, b, c, d]) as usize + 1;
        }
    }
}

/// Whether the client's bytes are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Open,
    /// The client has closed the connection.
    Ended,
    /// The entry stops.
    Cut,
}

/// The bytes between a client and its host.
pub(super) struct Forwarder {
    to_host: BytesMut,
    /// The number of the client's bytes that the current host has got, or is about to get.
    sent_bytes: u64,
    input: Input,
    /// Whether the client's bytes wait for the end of a move.
    pub is_paused: bool,
    /// Whether the current host gets no more bytes.
    is_host_shut: bool,
    to_client: BytesMut,
    /// How many bytes at the start of `to_client` have been scanned.
    scanned_bytes: usize,
    scanner: Scanner,
}

impl Forwarder {
    /// Creates the buffers. The host gets `unread_input` before the client's further bytes.
    pub fn new(unread_input: &[u8]) -> Forwarder {
        Forwarder {
            to_host: BytesMut::from(unread_input),
            sent_bytes: unread_input.len() as u64,
            input: Input::Open,
            is_paused: false,
            is_host_shut: false,
            to_client: BytesMut::new(),
            scanned_bytes: 0,
            scanner: Scanner::default(),
        }
    }

    /// Returns the number of the client's bytes that the host gets if no more are read.
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Prepares for another host, after the last one has read all of the client's bytes.
    pub fn switch_host(&mut self) {
        self.to_client.clear();
        self.sent_bytes = 0;
        self.is_host_shut = false;
    }

    /// Returns whether the entry's own stop has ended the client's input.
    pub fn is_cut(&self) -> bool {
        self.input == Input::Cut
    }

    /// Returns whether the client has closed its side of the connection.
    pub fn has_client_left(&self) -> bool {
        self.input == Input::Ended
    }

    /// Returns whether the client has got only whole messages, the last of which was no error.
    pub fn may_report(&self) -> bool {
        self.scanned_bytes == 0 && self.scanner.remaining_bytes == 0 && self.scanner.last_kind != b'E'
    }

    /// Copies until the host's next signal, when the client has been sent all that precedes it. `phase` is that of the
    /// entry. Fails if the host closes the connection, or if the client cannot be written to. Cancel-safe.
    pub async fn forward(
        &mut self,
        client: &mut impl Socket,
        host: &mut impl Socket,
        phase: Phase,
    ) -> io::Result<Signal> {
        poll_fn(|context| {
            if let Poll::Ready(signal) = self.poll_responses(context, client, host) {
                return Poll::Ready(signal);
            }

            let is_over = phase == Phase::Closing || (phase == Phase::Draining && self.scanner.is_idle);
            if is_over && self.input == Input::Open {
                self.input = Input::Cut;
            }
            // The end of this direction does not end the other. The host still runs the messages that it has got, and
            // the client is to get its last error.
            if !self.is_host_shut {
                self.is_host_shut = self.poll_requests(context, client, host).is_ready();
            }
            Poll::Pending
        })
        .await
    }

    fn poll_responses(
        &mut self,
        context: &mut Context<'_>,
        client: &mut impl Socket,
        host: &mut impl Socket,
    ) -> Poll<io::Result<Signal>> {
        loop {
            self.scanned_bytes += self.scanner.scan(&self.to_client[self.scanned_bytes..]);
            while self.scanned_bytes > 0 {
                let written = ready!(poll_write(context, client, &self.to_client[..self.scanned_bytes]))?;
                self.to_client.advance(written);
                self.scanned_bytes -= written;
            }
            ready!(Pin::new(&mut *client).poll_flush(context))?;

            if let Some(signal) = Signal::cut(&mut self.to_client)? {
                return Poll::Ready(Ok(signal));
            }
            if ready!(poll_read(context, host, &mut self.to_client))? == 0 {
                return Poll::Ready(Err(io::Error::other("the node has closed the connection")));
            }
        }
    }

    /// Is ready when the host has been told of the end of the input, or cannot be written to.
    fn poll_requests(
        &mut self,
        context: &mut Context<'_>,
        client: &mut impl Socket,
        host: &mut impl Socket,
    ) -> Poll<io::Result<()>> {
        loop {
            while !self.to_host.is_empty() {
                let written = ready!(poll_write(context, host, &self.to_host))?;
                self.to_host.advance(written);
            }
            ready!(Pin::new(&mut *host).poll_flush(context))?;

            if self.is_paused {
                return Poll::Pending;
            }
            if self.input != Input::Open {
                return Pin::new(&mut *host).poll_shutdown(context);
            }
            match ready!(poll_read(context, client, &mut self.to_host)) {
                Ok(0) | Err(_) => self.input = Input::Ended,
                Ok(length) => {
                    self.sent_bytes += length as u64;
                    self.scanner.is_idle = false;
                }
            }
        }
    }
}

fn poll_read(context: &mut Context<'_>, socket: &mut impl Socket, buffer: &mut BytesMut) -> Poll<io::Result<usize>> {
    buffer.reserve(BUFFER_BYTES.saturating_sub(buffer.len()));
    pin!(socket.read_buf(buffer)).poll(context)
}

fn poll_write(context: &mut Context<'_>, socket: &mut impl Socket, bytes: &[u8]) -> Poll<io::Result<usize>> {
    match ready!(AsyncWrite::poll_write(Pin::new(socket), context, bytes))? {
        0 => Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
        written => Poll::Ready(Ok(written)),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    const READY: &[u8] = b"Z\0\0\0\x05I";
    /// A row whose bytes look like a signal.
    const ROW: &[u8] = b"D\0\0\0\x0a\xF4\0\0\0\x05W";

    #[tokio::test]
    async fn signals_are_found_however_the_bytes_are_divided() {
        let signal = Signal::Move([7; 16], "db:1".to_owned());
        let mut output = BytesMut::from(&[ROW, READY].concat()[..]);
        signal.encode(&mut output);
        output.extend_from_slice(ROW);
        Signal::End.encode(&mut output);

        for piece_bytes in 1..=output.len() {
            let (mut to_client, mut client) = duplex(1 << 10);
            let (mut to_host, mut host) = duplex(piece_bytes);
            let mut forwarder = Forwarder::new(&[]);
            let forwarding = async {
                assert_eq!(forwarder.forward(&mut to_client, &mut to_host, Phase::Serving).await.unwrap(), signal);
                assert_eq!(forwarder.forward(&mut to_client, &mut to_host, Phase::Serving).await.unwrap(), Signal::End);
            };
            tokio::join!(host.write_all(&output), forwarding).0.unwrap();

            drop(to_client);
            let mut received = Vec::new();
            client.read_to_end(&mut received).await.unwrap();
            assert_eq!(received, [ROW, READY, ROW].concat(), "{piece_bytes}");
        }
    }

    #[tokio::test]
    async fn a_paused_forwarder_sends_what_it_has_counted_and_no_more() {
        let (mut to_client, mut client) = duplex(64);
        let (mut to_host, mut host) = duplex(4);
        let mut forwarder = Forwarder::new(b"ab");
        client.write_all(b"cdefgh").await.unwrap();
        assert!(forwarder.forward(&mut to_client, &mut to_host, Phase::Serving).now_or_never().is_none());

        forwarder.is_paused = true;
        client.write_all(b"later").await.unwrap();
        for expected in [b"abcd", b"efgh"] {
            let mut received = [0; 4];
            host.read_exact(&mut received).await.unwrap();
            assert_eq!(&received, expected);
            assert!(forwarder.forward(&mut to_client, &mut to_host, Phase::Serving).now_or_never().is_none());
        }
        assert_eq!(forwarder.sent_bytes(), 8);
        assert!(host.read_u8().now_or_never().is_none());
    }
}
