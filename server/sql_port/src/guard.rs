//! Validates client input before the decoders of the crate `pgwire` see it. This module does no I/O.
//! A fuzzer compiles this file alone, so it uses no other code of FlareDB.
//!
//! ```text
//!  first packets    length (4) ‖ code (4) ‖ rest               ── opening ──▶ SSLRequest, CancelRequest, Startup …
//!  messages         type (1) ‖ length (4) ‖ body   ── cut ──▶ Frame ── decode ──▶ Query, Parse, Bind …
//! ```
//!
//! Framing (`cut`) and decoding are separate steps on purpose. An invalid body in a valid frame is an ordinary error
//! ([`MalformedMessage`]), and the session continues. An invalid frame ends the connection ([`BadFrame`]).
//!
//! Each decoder of `pgwire` 0.42 that is called here was reviewed against hostile input. None reads beyond its frame,
//! and none panics on a frame that passed these checks. Without the checks they would behave as follows:
//!
//! | the client sends | the decoder alone | this module |
//! |---|---|---|
//! | a length below 4 or above the type's limit | fails without consuming it, forever | [`BadFrame`], FATAL |
//! | a text that is not UTF-8 | repairs it | 22021 |
//! | an unterminated string | treats it as empty and reads on | 08P01 |
//! | bytes after the last field | drops them | 08P01 |
//! | Bind with 65,535 parameters and no byte of them | reserves 2.6 MB | 08P01, before anything is reserved |
//! | a parameter of length -2 | treats it as NULL | 08P01 |
//! | Describe or Close of neither a statement nor a portal | passes it on | 08P01 |
//! | an SSLRequest that is longer than it may be | reads the rest as the next packet | [`BadStartup`], FATAL |
//! | a startup packet without its final zero | accepts it | [`BadStartup`], FATAL |
//! | a function call (`F`) | does not know it | decodes it in [`Frame::function_call`] |

use std::{ffi::CStr, ops::RangeInclusive};

use bytes::{Bytes, BytesMut};
use pgwire::messages::{
    DecodeContext, PgWireFrontendMessage, ProtocolVersion,
    cancel::CancelRequest,
    simplequery::{MESSAGE_TYPE_BYTE_QUERY, Query},
    startup::{GssEncRequest, SslRequest},
};

/// The maximum size of a client's message in bytes, as in PostgreSQL. The node's memory may allow less.
pub const MESSAGE_BYTES_MAX: usize = (1 << 30) - 1;

/// The maximum size of a short message such as Describe or Sync, including its length field. PostgreSQL has the same
/// limit.
const SHORT_MESSAGE_BYTES_MAX: usize = 10_000;

/// The valid lengths of a startup packet: from just length and code up to PostgreSQL's limit before authentication.
const PACKET_BYTES: RangeInclusive<usize> = 8..=10_000;

/// The valid lengths of a CancelRequest: length, code, process id, and a key of 4 to 256 bytes.
const CANCEL_BYTES: RangeInclusive<usize> = 16..=268;

/// The size of a message's type byte and length.
const HEADER_BYTES: usize = 5;

/// The types of messages that carry statements or data, and may be long.
const LONG_KINDS: &[u8] = b"QPBdF";

/// The type bytes of the messages that carry neither statements nor data. They are limited to
/// `SHORT_MESSAGE_BYTES_MAX`.
const SHORT_KINDS: &[u8] = b"DECHScfpX";

/// The limit of a message with a password or a token, as in PostgreSQL.
const LOGIN_MESSAGE_BYTES_MAX: usize = 65_535;

/// The newest version of the protocol that FlareDB speaks.
pub const NEWEST: ProtocolVersion = ProtocolVersion::PROTOCOL3_2;

/// A complete message whose body is not yet validated.
#[derive(Debug, PartialEq)]
pub struct Frame(BytesMut);

/// The fields of a FunctionCall message.
#[derive(Debug, PartialEq)]
pub struct FunctionCall {
    /// The oid of the function.
    pub function: u32,
    /// The format codes of the arguments.
    pub formats: Vec<i16>,
    /// The arguments; `None` is NULL.
    pub arguments: Vec<Option<Bytes>>,
    /// The format code of the result.
    pub result_format: i16,
}

/// An invalid message header (type or length), after which no further message can be read. It is FATAL.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum BadFrame {
    /// A type byte the protocol does not have.
    #[error("invalid frontend message type {0}")]
    UnknownType(u8),
    /// A length that is invalid for the message type.
    #[error("invalid message length {0}")]
    Length(i32),
    /// The message is longer than [`MESSAGE_BYTES_MAX`].
    #[error("message of {0} bytes is longer than the limit of {MESSAGE_BYTES_MAX}")]
    TooLong(usize),
}

/// An invalid message body. Only this message fails, with an ERROR, and the session continues.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum MalformedMessage {
    /// The body's length or structure does not match its fields.
    #[error("invalid message format: {0}")]
    Body(&'static str),
    /// A string in the message is not valid UTF-8. The value shows the offending bytes.
    #[error("invalid byte sequence for encoding \"UTF8\": {0}")]
    NotUtf8(String),
}

/// An invalid startup packet. It is FATAL.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum BadStartup {
    /// The length is invalid for the packet's kind.
    #[error("invalid length of startup packet")]
    Length,
    /// The packet begins like a header of the PROXY protocol, where none is expected.
    #[error("unexpected PROXY protocol header: a load balancer's address must be listed in --proxy-protocol-from")]
    ProxyHeader,
    /// The major protocol version is not 3.
    #[error("unsupported frontend protocol {0}.{1}: server supports 3.0 to 3.{newest}", newest = NEWEST.version_number().1)]
    Version(u16, u16),
    /// The parameter list is not terminated correctly.
    #[error("invalid startup packet layout: expected terminator as last byte")]
    Layout,
    /// A string in the startup packet is not valid UTF-8.
    #[error("{0}")]
    Text(String),
}

impl Frame {
    /// Splits the next protocol message off `buffer`; `None` while it is incomplete. The type byte is checked as soon
    /// as it arrives.
    pub fn cut(buffer: &mut BytesMut) -> Result<Option<Frame>, BadFrame> {
        let Some(kind) = buffer.first() else { return Ok(None) };
        let is_short = SHORT_KINDS.contains(kind);
        if !is_short && !LONG_KINDS.contains(kind) {
            return Err(BadFrame::UnknownType(*kind));
        }

        let Some(length) = buffer.get(1..HEADER_BYTES) else { return Ok(None) };
        let length = i32::from_be_bytes(length.try_into().expect("four bytes"));
        let short_bytes_max = if *kind == b'p' { LOGIN_MESSAGE_BYTES_MAX } else { SHORT_MESSAGE_BYTES_MAX };
        let frame = match usize::try_from(length) {
            Ok(l) if l >= 4 && !(is_short && l > short_bytes_max) => l + 1,
            _ => return Err(BadFrame::Length(length)),
        };
        if frame > MESSAGE_BYTES_MAX {
            return Err(BadFrame::TooLong(frame));
        }

        if buffer.len() < frame {
            return Ok(None);
        }
        Ok(Some(Frame(buffer.split_to(frame))))
    }

    /// Validates and decodes a FunctionCall message.
    pub fn function_call(self) -> Result<FunctionCall, MalformedMessage> {
        let bytes = self.0.freeze();
        let mut body = BodyReader(&bytes[HEADER_BYTES..]);
        let function = u32::from_be_bytes(body.take(4)?.try_into().expect("four bytes"));

        let formats =
            (0..body.read_int16()?).map(|_| body.read_int16().map(|code| code as i16)).collect::<Result<_, _>>()?;
        let arguments = (0..body.read_int16()?)
            .map(|_| body.read_parameter().map(|value| value.map(|value| bytes.slice_ref(value))));
        let arguments = arguments.collect::<Result<_, _>>()?;

        let result_format = body.read_int16()? as i16;
        body.expect_end()?;
        Ok(FunctionCall { function, formats, arguments, result_format })
    }

    /// The message's type byte.
    pub fn kind(&self) -> u8 {
        self.0[0]
    }

    /// Returns whether this is an extended-protocol message. If such a message fails, all messages until Sync are
    /// skipped.
    pub fn is_extended(&self) -> bool {
        b"PBDECH".contains(&self.kind())
    }

    /// Replaces the message by what `convert` makes of it, which must be a complete message too.
    pub fn try_map<E>(self, convert: impl FnOnce(BytesMut) -> Result<BytesMut, E>) -> Result<Frame, E> {
        convert(self.0).map(Frame)
    }

    /// Validates and decodes the message. Parameters and COPY data remain slices of the read buffer; names and SQL text
    /// are copied.
    pub fn decode(mut self) -> Result<PgWireFrontendMessage, MalformedMessage> {
        let body = BodyReader(&self.0[HEADER_BYTES..]);
        if self.kind() == MESSAGE_TYPE_BYTE_QUERY {
            // Build the Query message here instead of calling `pgwire`'s decoder, which would search the text for its
            // terminator again, slowly and byte by byte.
            return Ok(PgWireFrontendMessage::Query(Query::new(body.read_sole_string()?.to_owned())));
        }
        check_body(self.kind(), body)?;
        let message = PgWireFrontendMessage::decode(&mut self.0, &decode_context(false, false));
        message.ok().flatten().ok_or(MalformedMessage::Body("it cannot be decoded"))
    }
}

/// Builds the decoder's context: whether an encryption request or the startup message is still expected.
fn decode_context(encryption: bool, startup: bool) -> DecodeContext {
    let mut context = DecodeContext::new(NEWEST);
    let DecodeContext { awaiting_frontend_ssl, awaiting_frontend_startup, .. } = &mut context;
    *awaiting_frontend_ssl = encryption;
    *awaiting_frontend_startup = startup;
    context
}

/// Returns the declared size of the message at the start of `buffer`; 0 while its header is incomplete.
pub fn announced(buffer: &[u8]) -> usize {
    buffer.get(1..HEADER_BYTES).map_or(0, |l| u32::from_be_bytes(l.try_into().expect("four bytes")) as usize + 1)
}

/// Returns whether the next message in `buffer` is an Execute of `portal`, skipping at most one Describe. Returns
/// `None` if more input is needed to tell.
pub fn begins_with_execute(buffer: &[u8], portal: &str) -> Option<bool> {
    let mut rest = buffer;
    if *rest.first()? == b'D' {
        rest.get(..HEADER_BYTES)?;
        if announced(rest) > SHORT_MESSAGE_BYTES_MAX {
            return Some(false);
        }
        rest = rest.get(announced(rest)..)?;
    }

    if *rest.first()? != b'E' {
        return Some(false);
    }

    let name = rest.get(HEADER_BYTES..)?;
    let is_same = name.iter().zip(portal.bytes().chain([0])).all(|(byte, expected)| *byte == expected);
    if is_same && name.len() <= portal.len() {
        return None;
    }
    Some(is_same)
}

/// Splits the next startup packet off `buffer` and decodes it; `None` while it is incomplete. The result is an
/// SSLRequest, a GSSENCRequest, a CancelRequest or a StartupMessage.
pub fn opening(buffer: &mut BytesMut) -> Result<Option<PgWireFrontendMessage>, BadStartup> {
    let Some(length) = buffer.get(..4) else { return Ok(None) };
    // Versions 1 and 2 of that protocol begin so. Neither is a valid length.
    if matches!(length, b"PROX" | b"\r\n\r\n") {
        return Err(BadStartup::ProxyHeader);
    }

    let length = u32::from_be_bytes(length.try_into().expect("four bytes")) as usize;
    if !PACKET_BYTES.contains(&length) {
        return Err(BadStartup::Length);
    }
    if buffer.len() < length {
        return Ok(None);
    }

    let mut packet = buffer.split_to(length);
    let encryption = SslRequest::is_ssl_request_packet(&packet) || GssEncRequest::is_gss_enc_request_packet(&packet);
    let lengths = if encryption {
        SslRequest::BODY_SIZE..=SslRequest::BODY_SIZE
    } else if CancelRequest::is_cancel_request_packet(&packet) {
        CANCEL_BYTES
    } else {
        check_startup(&packet[4..])?;
        PACKET_BYTES
    };
    if !lengths.contains(&length) {
        return Err(BadStartup::Length);
    }

    PgWireFrontendMessage::decode(&mut packet, &decode_context(encryption, true)).map_err(|_| BadStartup::Layout)
}

/// Validates a StartupMessage: `version (4) ‖ key\0value\0 … \0`.
fn check_startup(packet: &[u8]) -> Result<(), BadStartup> {
    let version = |at: usize| u16::from_be_bytes([packet[at], packet[at + 1]]);
    if version(0) != 3 {
        return Err(BadStartup::Version(version(0), version(2)));
    }
    let mut parameters = BodyReader(&packet[4..]);
    while !parameters.read_string()?.is_empty() {
        parameters.read_string()?;
    }
    Ok(parameters.expect_end()?)
}

impl From<MalformedMessage> for BadStartup {
    fn from(error: MalformedMessage) -> Self {
        match error {
            MalformedMessage::NotUtf8(_) => BadStartup::Text(error.to_string()),
            MalformedMessage::Body(_) => BadStartup::Layout,
        }
    }
}

fn check_body(kind: u8, mut body: BodyReader<'_>) -> Result<(), MalformedMessage> {
    match kind {
        b'f' => drop(body.read_string()?),
        b'P' => {
            body.read_string()?;
            body.read_string()?;
            body.skip_list(4)?;
        }
        b'B' => body.check_bind()?,
        b'D' | b'C' => {
            if !matches!(body.take(1)?, b"S" | b"P") {
                return Err(MalformedMessage::Body("neither a statement nor a portal"));
            }
            body.read_string()?;
        }
        b'E' => {
            body.read_string()?;
            body.take(4)?;
        }
        // CopyData and password messages may hold any bytes.
        b'd' | b'p' => return Ok(()),
        // Flush, Sync, CopyDone and Terminate have no body.
        _ => {}
    }
    body.expect_end()
}

/// The unread rest of a message body.
struct BodyReader<'a>(&'a [u8]);

impl<'a> BodyReader<'a> {
    fn take(&mut self, n: usize) -> Result<&'a [u8], MalformedMessage> {
        self.0.split_off(..n).ok_or(MalformedMessage::Body("insufficient data left in message"))
    }
    fn read_int16(&mut self) -> Result<usize, MalformedMessage> {
        self.take(2).map(|bytes| usize::from(u16::from_be_bytes([bytes[0], bytes[1]])))
    }
    fn read_string(&mut self) -> Result<&'a str, MalformedMessage> {
        let text =
            CStr::from_bytes_until_nul(self.0).map_err(|_| MalformedMessage::Body("a string without its end"))?;
        self.take(text.count_bytes() + 1)?;
        utf8(text.to_bytes())
    }
    fn read_sole_string(mut self) -> Result<&'a str, MalformedMessage> {
        let text = self.read_string()?;
        self.expect_end().map(|()| text)
    }
    /// Skips a list that consists of a 16-bit count and that many items of `size` bytes each.
    fn skip_list(&mut self, size: usize) -> Result<(), MalformedMessage> {
        let count = self.read_int16()?;
        self.take(count * size).map(drop)
    }
    /// Reads a parameter: its length, or -1 for NULL, and its bytes.
    fn read_parameter(&mut self) -> Result<Option<&'a [u8]>, MalformedMessage> {
        let length = i32::from_be_bytes(self.take(4)?.try_into().expect("four bytes"));
        match usize::try_from(length) {
            Ok(n) => self.take(n).map(Some),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(MalformedMessage::Body("a parameter of negative length")),
        }
    }
    fn check_bind(&mut self) -> Result<(), MalformedMessage> {
        self.read_string()?;
        self.read_string()?;
        self.skip_list(2)?;
        for _ in 0..self.read_int16()? {
            self.read_parameter()?;
        }
        self.skip_list(2)
    }
    fn expect_end(&self) -> Result<(), MalformedMessage> {
        if self.0.is_empty() { Ok(()) } else { Err(MalformedMessage::Body("bytes are left over")) }
    }
}

/// `bytes` as text; the error names the first bytes that are not UTF-8, as PostgreSQL does.
fn utf8(bytes: &[u8]) -> Result<&str, MalformedMessage> {
    std::str::from_utf8(bytes).map_err(|e| {
        let at = e.valid_up_to();
        let bad = &bytes[at..bytes.len().min(at + e.error_len().unwrap_or(bytes.len() - at).max(1))];
        let hex: Vec<_> = bad.iter().map(|b| format!("0x{b:02x}")).collect();
        MalformedMessage::NotUtf8(hex.join(" "))
    })
}

#[cfg(test)]
mod tests;
