//! The messages of a replication connection after its login (PostgreSQL manual, 55.2 and 55.4).

use async_trait::async_trait;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use catalog::error::{SqlError, SqlResult, SqlState, sqlstate};
use platform::socket::Socket;
use postgres_protocol::message::{
    backend::{ErrorResponseBody, Header, Message},
    frontend,
};
use replication::subscription::{Connection, TextRow};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::fallible_iterator::FallibleIterator;

use super::connection_failure;

/// The maximum length of a message in bytes, with its header. PostgreSQL sends no longer one.
const MAX_MESSAGE_BYTES: usize = (1 << 30) + HEADER_BYTES;
/// The maximum number of bytes in the answer to a query. Those that a subscriber sends list tables or columns.
const MAX_ANSWER_BYTES: usize = 256 << 20;
/// The room for each read from the socket, in bytes.
const READ_BYTES: usize = 128 << 10;
/// The buffer of a message of more bytes is not used again.
const LONG_MESSAGE_BYTES: usize = 4 << 20;
/// The length of a message's type and length.
const HEADER_BYTES: usize = 5;

pub(super) struct ReplicationConnection {
    socket: Box<dyn Socket>,
    /// The bytes that are read and not yet taken.
    input: BytesMut,
    /// The number of bytes that were read from the socket.
    received_bytes: u64,
    /// The major version that the server has reported.
    pub version: u32,
    /// What the user must be told if the connection has fallen back to plain text.
    pub plain_text_warning: Option<String>,
    /// Whether a stream of START_REPLICATION is running, rather than a COPY TO.
    is_streaming: bool,
    /// Counts the socket among the node's connections to publishers.
    pub descriptor_permit: Option<tokio::sync::SemaphorePermit<'static>>,
}

fn protocol_violation(reason: impl std::fmt::Display) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, format!("invalid message from the server: {reason}"))
}

/// Converts an ErrorResponse.
pub(super) fn server_error(body: &ErrorResponseBody) -> SqlError {
    let field = |kind: u8| {
        let field = body.fields().find(|field| Ok(field.type_() == kind)).ok().flatten();
        field.map(|field| String::from_utf8_lossy(field.value_bytes()).into_owned())
    };

    let code = field(b'C').filter(|code| code.len() == 5 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let mut error =
        SqlError::new(code.as_deref().map_or(SqlState::INTERNAL_ERROR, sqlstate), field(b'M').unwrap_or_default());
    if let Some(detail) = field(b'D') {
        error = error.with_detail(detail);
    }
    if let Some(hint) = field(b'H') {
        error = error.with_hint(hint);
    }
    error
}

impl ReplicationConnection {
    pub fn new(socket: Box<dyn Socket>) -> Self {
        ReplicationConnection {
            socket,
            input: BytesMut::new(),
            received_bytes: 0,
            version: 0,
            plain_text_warning: None,
            is_streaming: false,
            descriptor_permit: None,
        }
    }

    /// Sends the message that `encode` writes.
    pub async fn write(&mut self, encode: impl FnOnce(&mut BytesMut) -> std::io::Result<()>) -> SqlResult<()> {
        let mut message = BytesMut::new();
        encode(&mut message).map_err(connection_failure)?;
        self.socket.write_all(&message).await.map_err(connection_failure)?;
        self.socket.flush().await.map_err(connection_failure)
    }

    /// Returns the type and the whole length of the next message, if all of it is read.
    fn peek_header(&self) -> SqlResult<Option<(u8, usize)>> {
        let Some(header) = Header::parse(&self.input).map_err(protocol_violation)? else { return Ok(None) };
        let length = header.len() as usize + 1;
        if length > MAX_MESSAGE_BYTES {
            let message = format!("the server has sent a message of more than {MAX_MESSAGE_BYTES} bytes");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok((self.input.len() >= length).then_some((header.tag(), length)))
    }

    /// Waits until a whole message is read, and returns its type and length. Fails with 53200 if it does not fit into the
    /// node's memory. Dropping the future loses nothing.
    async fn wait_for_message(&mut self) -> SqlResult<(u8, usize)> {
        loop {
            if let Some(next) = self.peek_header()? {
                return Ok(next);
            }
            self.reserve_input()?;
            let bytes = self.socket.read_buf(&mut self.input).await.map_err(connection_failure)?;
            if bytes == 0 {
                return Err(connection_failure("server closed the connection unexpectedly"));
            }
            self.received_bytes += bytes as u64;
        }
    }

    /// Makes room for a read, and for all of the incomplete message in `input`. Fails with 53200 if the node lacks the
    /// memory for its rest and for the values that are parsed from it.
    fn reserve_input(&mut self) -> SqlResult<()> {
        let header = Header::parse(&self.input).map_err(protocol_violation)?;
        let length = header.map_or(0, |header| header.len() as usize + 1);
        let unread_bytes = length.saturating_sub(self.input.len());
        memory::check_room(length + unread_bytes)?;
        self.input.reserve(unread_bytes + READ_BYTES);
        Ok(())
    }

    /// Removes a message of `length` bytes from `input`. A long one takes its buffer along, so that it is freed with it.
    fn take_message(&mut self, length: usize) -> Bytes {
        let message = self.input.split_to(length).freeze();
        if length > LONG_MESSAGE_BYTES {
            self.input = BytesMut::from(&self.input[..]);
        }
        message
    }

    /// Takes the next message. Dropping the future loses nothing.
    pub async fn read(&mut self) -> SqlResult<Message> {
        self.wait_for_message().await?;
        Message::parse(&mut self.input)
            .map_err(protocol_violation)?
            .ok_or_else(|| protocol_violation("it is incomplete"))
    }
}

#[async_trait]
impl Connection for ReplicationConnection {
    fn server_version(&self) -> u32 {
        self.version
    }

    fn plain_text_warning(&self) -> Option<&str> {
        self.plain_text_warning.as_deref()
    }

    fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    async fn query(&mut self, sql: &str) -> SqlResult<Vec<TextRow>> {
        self.write(|message| frontend::query(sql, message)).await?;

        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut error = None::<SqlError>;
        loop {
            // A server that has sent a fatal error closes the connection.
            let (tag, length) = self.wait_for_message().await.map_err(|lost| error.clone().unwrap_or(lost))?;
            bytes += length;
            if bytes > MAX_ANSWER_BYTES {
                return Err(protocol_violation("the answer to a query is too long"));
            }

            // CopyOutResponse or CopyBothResponse.
            if matches!(tag, b'H' | b'W') {
                self.input.advance(length);
                self.is_streaming = tag == b'W';
                return Ok(rows);
            }

            match self.read().await? {
                Message::DataRow(row) => {
                    let text =
                        |range: std::ops::Range<usize>| String::from_utf8_lossy(&row.buffer()[range]).into_owned();
                    let values = row.ranges().map(|range| Ok(range.map(text))).collect::<TextRow>();
                    rows.push(values.map_err(protocol_violation)?);
                }
                Message::ErrorResponse(body) => error = Some(server_error(&body)),
                Message::ReadyForQuery(_) => return error.map_or(Ok(rows), Err),
                _ => {}
            }
        }
    }

    async fn receive(&mut self) -> SqlResult<Option<Vec<Bytes>>> {
        loop {
            self.wait_for_message().await?;

            let mut contents = Vec::new();
            while let Ok(Some((b'd', length))) = self.peek_header() {
                contents.push(self.take_message(length).slice(HEADER_BYTES..));
            }
            if !contents.is_empty() {
                return Ok(Some(contents));
            }

            match self.read().await? {
                Message::ErrorResponse(body) => return Err(server_error(&body)),
                Message::CopyDone | Message::CommandComplete(_) if self.is_streaming => return Ok(None),
                Message::ReadyForQuery(_) => return Ok(None),
                _ => {}
            }
        }
    }

    async fn send(&mut self, data: Bytes) -> SqlResult<()> {
        self.write(|message| {
            message.put_u8(b'd');
            message.put_u32(data.len() as u32 + 4);
            message.put_slice(&data);
            Ok(())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(tag: u8, body: &[u8]) -> Vec<u8> {
        [&[tag][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
    }

    /// Returns a connection to a server that has sent `messages` and gone away.
    async fn after(messages: &[Vec<u8>]) -> ReplicationConnection {
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_all(&messages.concat()).await.unwrap();
        ReplicationConnection::new(Box::new(client))
    }

    #[tokio::test]
    async fn data_before_an_error_is_delivered() {
        let mut connection =
            after(&[message(b'd', b"a"), message(b'd', b"b"), message(b'E', b"C42704\0Mgone\0\0")]).await;
        assert_eq!(connection.receive().await, Ok(Some(vec![Bytes::from("a"), Bytes::from("b")])));
        assert_eq!(connection.receive().await, Err(SqlError::new(SqlState::UNDEFINED_OBJECT, "gone")));
    }

    #[tokio::test]
    async fn a_copy_that_is_cut_off_does_not_end_normally() {
        for rest in [message(b'c', b""), b"d\0\0\0\x09a".to_vec(), b"d\x7f\0\0\0".to_vec(), b"d\0\0\0\0".to_vec()] {
            assert!(after(&[rest]).await.receive().await.is_err());
        }
    }
}
