//! A connection's socket with its read and write buffers, seen as a stream of messages.
//!
//! Responses are buffered, and normally sent at ReadyForQuery and Flush. If the client's next message has already
//! arrived, sending is postponed, so that a pipelining client gets few packets. The buffer is also sent whenever it
//! reaches [`OUTPUT_BYTES_HIGH`], which bounds the memory of a long result.
//!
//! A long message is collected in a buffer of its own, which counts against the [`MessageBudget`]. What waits for a
//! client that does not read, with the statement behind it, is a [`Backlog`].

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, BufMut, BytesMut};
use catalog::error::SqlError;
use futures::{FutureExt, future::BoxFuture};
use kv::Clock;
use memory::MemoryCharge;
use pgwire::messages::PgWireFrontendMessage;
use platform::clock::SystemClock;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{
    backend::Backend,
    backlog::{self, Backlog, PROGRESS_BYTES, STALL_CHECK_INTERVAL},
    guard::{self, BadFrame, BadStartup, Frame},
    long_message::{LONG_MESSAGE_BYTES, LongMessage, MessageBudget, SkippedMessage},
};

/// The output is flushed at this size: several packets' worth, and small compared with a session's other memory.
pub const OUTPUT_BYTES_HIGH: usize = 64 << 10;

/// First size of the read buffer; most messages of most clients are shorter.
const INPUT_BYTES: usize = 8 << 10;

/// A buffer that has grown beyond this is freed once it is empty.
const KEEP_BYTES: usize = 1 << 20;
/// The same at the end of an answer. An idle connection's buffers are not counted, so they must be small.
const IDLE_KEEP_BYTES: usize = 32 << 10;

/// Why no message could be read or sent. All but [`WireError::Skipped`] and [`WireError::Unread`] end the connection.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// The client or the network failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The client sent an invalid message type or length.
    #[error(transparent)]
    Frame(#[from] BadFrame),
    /// The client sent an invalid startup packet.
    #[error(transparent)]
    Startup(#[from] BadStartup),
    /// A long message was discarded. The next one can be read.
    #[error(transparent)]
    Skipped(SkippedMessage),
    /// The running statement must fail with this error, because its memory is needed. The output has whole messages.
    #[error("{}", .0.message)]
    Unread(SqlError),
}

/// What can be given up for a client that does not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forfeit {
    /// The running statement, which fails.
    Statement,
    /// The connection, with its unsent output.
    Connection,
}

/// A wait for the client to read.
struct Stall {
    /// The time since the client has last made progress, and the length of the output then.
    waited: Duration,
    unsent_bytes: usize,
    next_check: BoxFuture<'static, ()>,
}

/// What [`MessageStream::exchange`] has waited for.
#[derive(Debug, PartialEq)]
pub enum DuplexEvent {
    /// The client has sent this message.
    Message(Frame),
    /// The output was full, and has room again.
    Room,
    /// The client has closed the connection.
    Closed,
}

/// A SQL client's socket with its read and write buffers, which sends and receives whole protocol messages.
pub struct MessageStream<S> {
    stream: S,
    input: BytesMut,
    /// The number of bytes that have been read from the socket.
    received_bytes: u64,
    output: BytesMut,
    flush_due: bool,
    budget: MessageBudget,
    long_message: Option<LongMessage>,
    /// An empty charge of the group for which messages count.
    group: MemoryCharge,
    backlog: Backlog,
    /// What must go if the backlog gives way. `None` unless it counts a statement.
    forfeit: Option<Forfeit>,
    stall: Option<Stall>,
    /// The encoding of the strings in the messages to the client.
    pub encoding: pg::Encoding,
}

impl<S: AsyncRead + AsyncWrite + Unpin> MessageStream<S> {
    /// Wraps an accepted socket.
    pub fn new(stream: S, budget: MessageBudget) -> Self {
        let input = BytesMut::with_capacity(INPUT_BYTES);
        let output = BytesMut::with_capacity(INPUT_BYTES);
        Self {
            stream,
            input,
            received_bytes: 0,
            output,
            flush_due: false,
            budget,
            long_message: None,
            group: MemoryCharge::default(),
            backlog: Backlog::of_results(MemoryCharge::default()),
            forfeit: None,
            stall: None,
            encoding: pg::Encoding::default(),
        }
    }

    /// Counts long messages and unread results for the group of the empty `charge` from now on.
    pub fn charge_to(&mut self, charge: MemoryCharge) {
        self.backlog = Backlog::of_results(charge.sibling());
        self.group = charge;
    }

    /// Notes that a statement holds `bytes` until its output has been sent. Fails if the node has no room for that.
    pub fn hold_statement(&mut self, bytes: usize, forfeit: Forfeit) -> Result<(), WireError> {
        self.forfeit = Some(forfeit);
        // The last rows of a statement are not worth the connection of a client that may be about to read them.
        if forfeit == Forfeit::Connection && !backlog::is_large(bytes) {
            self.backlog.set(self.backlog.bytes().max(bytes));
        }
        self.backlog.grow_to(bytes).map_err(|error| self.give_way(error))
    }

    /// Notes that the statement of [`Self::hold_statement`] has ended, if there is one.
    pub fn release_statement(&mut self) {
        if self.forfeit.take().is_some() {
            self.backlog.set(0);
            self.stall = None;
        }
    }

    /// Frees the output, or as much as is possible without losing a message. Returns what the caller must do.
    fn give_way(&mut self, error: SqlError) -> WireError {
        let forfeit = self.forfeit.take();
        self.backlog.set(0);
        self.stall = None;
        if forfeit == Some(Forfeit::Statement) {
            if self.output.len() <= KEEP_BYTES {
                self.output = BytesMut::from(&self.output[..]);
            }
            return WireError::Unread(error);
        }

        tracing::info!(target: gateway::backend::SQL_LOG, reason = error.detail, "a SQL connection was closed to free memory");
        self.output = BytesMut::new();
        WireError::Io(io::ErrorKind::OutOfMemory.into())
    }

    /// Returns the socket, discarding any buffered input and output.
    pub fn into_stream(self) -> S {
        self.stream
    }

    /// Lends the socket to a caller that needs no messages, with the bytes that have been read but not consumed. Frees
    /// the buffers, so the output must have been flushed.
    pub fn take_over(&mut self) -> (&mut S, Vec<u8>) {
        debug_assert!(self.output.is_empty() && self.long_message.is_none(), "no message is half done");
        self.output = BytesMut::new();
        let unread_input = std::mem::take(&mut self.input).to_vec();
        (&mut self.stream, unread_input)
    }

    /// Returns whether a part of a long message has been taken out of the read buffer.
    pub fn is_inside_long_message(&self) -> bool {
        self.long_message.is_some()
    }

    /// Reads until the socket has yielded `total_bytes` since its start, and returns all that has not been consumed.
    /// Fails if that is more than `unread_bytes_max`, or than the node has room for. Cancel-safe.
    pub async fn read_ahead(&mut self, total_bytes: u64, unread_bytes_max: usize) -> io::Result<&[u8]> {
        debug_assert!(self.long_message.is_none(), "the read buffer has all unread bytes");
        let missing_bytes = total_bytes.checked_sub(self.received_bytes);
        let unread_bytes = missing_bytes.map(|bytes| self.input.len().saturating_add(bytes as usize));
        let mut charge = self.group.sibling();
        if !unread_bytes.is_some_and(|bytes| bytes <= unread_bytes_max && charge.try_resize(bytes).is_ok()) {
            return Err(io::Error::other("the client has sent too much that is not read yet"));
        }

        while self.received_bytes < total_bytes {
            if !self.fill().await? {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(&self.input)
    }

    /// Makes a new stream begin with bytes that another one has read from the same client.
    pub fn put_back(&mut self, unread_input: Vec<u8>) {
        debug_assert!(self.received_bytes == 0, "the bytes precede those of the socket");
        self.input.extend_from_slice(&unread_input);
    }

    /// Reads the next startup packet. Returns `None` if the client has disconnected.
    pub async fn opening(&mut self) -> Result<Option<PgWireFrontendMessage>, WireError> {
        loop {
            if let Some(opening) = guard::opening(&mut self.input)? {
                return Ok(Some(opening));
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    /// Returns whether the read buffer holds unprocessed bytes. It must be empty before a TLS handshake, because a man
    /// in the middle could have injected that plaintext.
    pub fn has_unread_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// The next message, if all of it has been read already.
    pub fn buffered(&mut self) -> Result<Option<Frame>, WireError> {
        if self.long_message.is_none() {
            if let Some(frame) = Frame::cut(&mut self.input)? {
                return Ok(Some(frame));
            }
            let bytes = guard::announced(&self.input);
            if bytes <= LONG_MESSAGE_BYTES {
                return Ok(None);
            }
            self.long_message = Some(LongMessage::new(&self.budget, self.group.sibling(), self.input[0], bytes));
        }

        let Some(message) = self.long_message.take_if(|message| message.receive(&mut self.input)) else {
            return Ok(None);
        };
        // An idle connection does not keep the large read buffer.
        self.input = BytesMut::from(&self.input[..]);
        let mut bytes = message.into_bytes().map_err(WireError::Skipped)?;
        Ok(Frame::cut(&mut bytes)?)
    }

    /// Reads the next message; `None` if the client closed the connection. Cancel-safe.
    pub async fn message(&mut self) -> Result<Option<Frame>, WireError> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(Some(frame));
            }

            if self.flush_due {
                self.flush().await?;
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    /// Sends the output and reads at the same time, so that neither direction can block the other. Cancel-safe.
    pub async fn exchange(&mut self) -> Result<DuplexEvent, WireError> {
        let was_full = !self.has_room();
        poll_fn(|context| -> Poll<Result<DuplexEvent, WireError>> {
            // Ignore a failed write. Reading fails too, but only after the last messages that the client has sent.
            if self.poll_send(context).is_pending()
                && let Poll::Ready(error) = self.poll_stall(context)
            {
                return Poll::Ready(Err(error));
            }

            loop {
                if let Some(frame) = self.buffered()? {
                    return Poll::Ready(Ok(DuplexEvent::Message(frame)));
                }
                let filled = pin!(self.fill()).poll(context)?;
                match filled {
                    Poll::Ready(true) => {}
                    Poll::Ready(false) => return Poll::Ready(Ok(DuplexEvent::Closed)),
                    Poll::Pending if was_full && self.has_room() => return Poll::Ready(Ok(DuplexEvent::Room)),
                    Poll::Pending => return Poll::Pending,
                }
            }
        })
        .await
    }

    /// Returns the length of the unsent output.
    pub fn unsent_bytes(&self) -> usize {
        self.output.len()
    }

    /// Returns whether the unsent output is below `OUTPUT_BYTES_HIGH`.
    pub fn has_room(&self) -> bool {
        self.output.len() < OUTPUT_BYTES_HIGH
    }

    /// Returns the type byte of the next message without consuming it; `None` if the client has disconnected.
    /// Cancel-safe.
    pub async fn peek(&mut self) -> Result<Option<u8>, WireError> {
        loop {
            if let Some(kind) = self.input.first() {
                return Ok(Some(*kind));
            }
            if self.flush_due {
                self.flush().await?;
            }
            if !self.fill().await? {
                return Ok(None);
            }
        }
    }

    /// Waits for the client's next message, and returns whether it is an Execute of `portal`. One Describe may come
    /// first. The wait cannot deadlock, because a client must send Flush or Sync before it expects a response.
    pub async fn executes_next(&mut self, portal: &str) -> Result<bool, WireError> {
        loop {
            if let Some(executes) = guard::begins_with_execute(&self.input, portal) {
                return Ok(executes);
            }
            if self.flush_due {
                self.flush().await?;
            }
            if !self.fill().await? {
                return Ok(false);
            }
        }
    }

    /// Returns the encoder that appends messages to the output buffer.
    pub fn say(&mut self) -> Backend<'_> {
        Backend(&mut self.output, self.encoding)
    }

    /// Requests a flush before the next read from the socket, because the client is waiting.
    pub fn flush_before_read(&mut self) {
        self.flush_due = true;
    }

    /// Flushes the output if it has reached `OUTPUT_BYTES_HIGH`.
    pub async fn relieve(&mut self) -> Result<(), WireError> {
        if self.output.len() >= OUTPUT_BYTES_HIGH { self.flush().await } else { Ok(()) }
    }

    /// Sends CopyData. A long one passes through the output buffer in pieces. Not cancel-safe.
    pub async fn send_copy_data(&mut self, mut data: &[u8]) -> Result<(), WireError> {
        self.say().copy_data_header(data.len());
        while let Some(piece) = data.split_off(..data.len().min(OUTPUT_BYTES_HIGH)).filter(|piece| !piece.is_empty()) {
            self.output.extend_from_slice(piece);
            if let Err(error) = self.relieve().await {
                // The error can only follow a whole message.
                if matches!(error, WireError::Unread(_)) {
                    self.output.extend_from_slice(data);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Sends all buffered output. Cancel-safe: if the future is dropped, the next call sends the rest.
    pub async fn flush(&mut self) -> Result<(), WireError> {
        poll_fn(|context| match self.poll_send(context) {
            Poll::Ready(sent) => Poll::Ready(sent.map_err(WireError::Io)),
            Poll::Pending => self.poll_stall(context).map(Err),
        })
        .await
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // `write_all_buf` would use writev, which costs more than send.
        while !self.output.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.output.advance(sent),
            }
        }
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;

        let ends_answer = std::mem::take(&mut self.flush_due) && self.forfeit.is_none();
        if self.output.try_reclaim(if ends_answer { IDLE_KEEP_BYTES } else { KEEP_BYTES }) {
            self.output = BytesMut::with_capacity(INPUT_BYTES);
        }
        if self.stall.take().is_some() && self.forfeit.is_none() {
            self.backlog.set(0);
        }
        Poll::Ready(Ok(()))
    }

    /// Called while the socket takes no output. Is ready if the backlog has had to give way.
    #[cold]
    fn poll_stall(&mut self, context: &mut Context<'_>) -> Poll<WireError> {
        let unsent_bytes = self.output.len();
        self.backlog.set(self.backlog.bytes().max(unsent_bytes));
        let next_check = || SystemClock.sleep(STALL_CHECK_INTERVAL);
        let stall =
            self.stall.get_or_insert_with(|| Stall { waited: Duration::ZERO, unsent_bytes, next_check: next_check() });

        loop {
            ready!(stall.next_check.poll_unpin(context));
            stall.next_check = next_check();
            let has_progressed = unsent_bytes + PROGRESS_BYTES <= stall.unsent_bytes;
            stall.waited = if has_progressed { Duration::ZERO } else { stall.waited + STALL_CHECK_INTERVAL };
            stall.unsent_bytes = if has_progressed { unsent_bytes } else { stall.unsent_bytes.max(unsent_bytes) };
            if let Err(error) = self.backlog.check_stall(stall.waited) {
                return Poll::Ready(self.give_way(error));
            }
        }
    }

    /// Sends a single unframed byte, the answer to an SSLRequest or a GSSENCRequest.
    pub async fn send_byte(&mut self, byte: u8) -> io::Result<()> {
        self.stream.write_all(&[byte]).await?;
        self.stream.flush().await
    }

    /// Discards the unsent output, which may end in half a message after a panic.
    pub fn drop_output(&mut self) {
        self.output.clear();
        self.release_statement();
    }

    /// Flushes the output and shuts the socket down.
    pub async fn close(&mut self) {
        // Ignore errors, because the client may already be gone.
        let _ = self.flush().await;
        let _ = self.stream.shutdown().await;
    }

    /// Reads more input. Returns `false` at the end of the stream.
    async fn fill(&mut self) -> io::Result<bool> {
        if self.input.is_empty() && self.long_message.is_none() && self.input.try_reclaim(2 * IDLE_KEEP_BYTES) {
            self.input = BytesMut::with_capacity(INPUT_BYTES);
        }
        self.input.reserve(if self.long_message.is_some() { LONG_MESSAGE_BYTES } else { INPUT_BYTES });
        // A long message is charged between two reads, so one read must not bring much of it.
        let mut room = (&mut self.input).limit(LONG_MESSAGE_BYTES);
        let length = self.stream.read_buf(&mut room).await?;
        self.received_bytes += length as u64;
        Ok(length > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgwire::messages::extendedquery::ParseComplete;
    use tokio::io::duplex;

    fn frame(bytes: &[u8]) -> Frame {
        Frame::cut(&mut BytesMut::from(bytes)).unwrap().expect("it is whole")
    }

    #[tokio::test]
    async fn answers_wait_while_messages_are_here() {
        let (mut client, server) = duplex(1 << 16);
        let mut wire = MessageStream::new(server, MessageBudget::new(1 << 20));
        client.write_all(b"S\0\0\0\x04S\0\0\0\x04X\0\0").await.unwrap();

        for _ in 0..2 {
            assert_eq!(wire.message().await.unwrap(), Some(frame(b"S\0\0\0\x04")));
            wire.say().message(ParseComplete::new());
            wire.flush_before_read();
        }

        let next = wire.message();
        let mut got = [0; 10];
        tokio::pin!(next);
        tokio::select! {
            _ = &mut next => panic!("only half a message was sent"),
            read = client.read_exact(&mut got) => read.unwrap(),
        };
        assert_eq!(&got, b"1\0\0\0\x041\0\0\0\x04", "both answers in one go, before the server waits");
    }

    #[tokio::test]
    async fn an_interrupted_flush_repeats_no_byte() {
        let (mut client, server) = duplex(3);
        let mut wire = MessageStream::new(server, MessageBudget::new(0));
        wire.say().message(ParseComplete::new());
        assert!(futures::FutureExt::now_or_never(wire.flush()).is_none());
        let mut got = Vec::new();
        tokio::join!(client.read_to_end(&mut got), wire.close()).0.unwrap();
        assert_eq!(got, b"1\0\0\0\x04");
    }

    #[tokio::test]
    async fn an_exchange_reads_while_the_output_is_stuck() {
        let (mut client, server) = duplex(64);
        let mut wire = MessageStream::new(server, MessageBudget::new(0));
        wire.say().copy_data_with(|out| out.extend_from_slice(&vec![0; 2 * OUTPUT_BYTES_HIGH]));
        client.write_all(b"c\0\0\0\x04").await.unwrap();
        assert_eq!(wire.exchange().await.unwrap(), DuplexEvent::Message(frame(b"c\0\0\0\x04")));

        let mut read = vec![0; OUTPUT_BYTES_HIGH];
        let (event, _) = tokio::join!(wire.exchange(), client.read_exact(&mut read));
        assert_eq!(event.unwrap(), DuplexEvent::Room);

        client.write_all(b"X\0\0\0\x04").await.unwrap();
        drop(client);
        assert_eq!(wire.exchange().await.unwrap(), DuplexEvent::Message(frame(b"X\0\0\0\x04")));
        assert_eq!(wire.exchange().await.unwrap(), DuplexEvent::Closed);
    }

    #[tokio::test]
    async fn long_messages_share_a_budget() {
        let budget = MessageBudget::new(1 << 20);
        let whole = [&b"d"[..], &(700u32 << 10).to_be_bytes(), &vec![0; (700 << 10) - 4]].concat();
        let (most, last_byte) = whole.split_at(whole.len() - 1);
        let (mut first, server) = duplex(1 << 20);
        let mut one = MessageStream::new(server, budget.clone());
        let (mut second, server) = duplex(1 << 20);
        let mut two = MessageStream::new(server, budget);

        // A message that is only announced leaves room for another.
        first.write_all(&most[..5]).await.unwrap();
        assert!(futures::FutureExt::now_or_never(one.message()).is_none());
        second.write_all(&whole).await.unwrap();
        assert_eq!(two.message().await.unwrap(), Some(frame(&whole)));

        // One that stalls before its end gives way to another. It is skipped, and its connection goes on.
        first.write_all(&most[5..]).await.unwrap();
        assert!(futures::FutureExt::now_or_never(one.message()).is_none());
        second.write_all(&whole).await.unwrap();
        assert_eq!(two.message().await.unwrap(), Some(frame(&whole)));

        first.write_all(&[last_byte, &b"S\0\0\0\x04"[..]].concat()).await.unwrap();
        let skipped = SkippedMessage { kind: b'd', bytes: whole.len() };
        assert!(matches!(one.message().await, Err(WireError::Skipped(message)) if message == skipped));
        assert_eq!(one.message().await.unwrap(), Some(frame(b"S\0\0\0\x04")));

        first.write_all(&whole).await.unwrap();
        assert_eq!(one.message().await.unwrap(), Some(frame(&whole)));
    }

    #[tokio::test]
    async fn a_client_that_leaves_is_not_an_error() {
        let (client, server) = duplex(64);
        drop(client);
        let mut wire = MessageStream::new(server, MessageBudget::new(0));
        assert_eq!(wire.message().await.unwrap(), None);
        assert!(wire.opening().await.unwrap().is_none());
    }
}
