//! The frame protocol: short kv calls, timestamp requests, pings and Raft messages as length-prefixed frames on the
//! gRPC port.
//!
//! ```text
//!   connection   FRAMES_MARKER, TLS handshake, a preface each way (`platform::socket`), then frames both ways
//!   frame        payload length (u32) ‖ kind (u8) ‖ call id (u64) ‖ payload; integers are big-endian
//! ```
//!
//! A call costs each side at most one write and one read. There is no batching delay: a write takes whatever is queued.
//! Only a caller with a node's certificate gets the preface, so no frame is decoded before authentication.

pub mod calls;
pub mod connection;
pub mod serve;
pub mod shared_task;
#[cfg(test)]
mod tests;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

/// The size of a frame without its payload, in bytes.
const HEADER_BYTES: usize = 13;
/// The maximum number of unanswered calls on a connection.
const MAX_CALLS: usize = 1 << 16;

/// The meaning of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// The sender has received bytes since its last keep-alive.
    KeepAlive = 0,
    /// The sender closes the connection. The payload is the reason, as text.
    Close = 1,
    /// A `KvRequest`.
    Kv = 2,
    /// A `PdRequest`.
    Pd = 3,
    /// The response to the request with the same call id.
    Response = 4,
    /// The caller has abandoned the call.
    Cancel = 5,
    /// A `RaftFrame`, which has no response.
    Raft = 6,
    /// A `PingRequest`.
    Ping = 7,
}

impl FrameKind {
    fn from_byte(byte: u8) -> Option<FrameKind> {
        let kinds =
            [Self::KeepAlive, Self::Close, Self::Kv, Self::Pd, Self::Response, Self::Cancel, Self::Raft, Self::Ping];
        kinds.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// A frame that has been received.
pub struct Frame {
    /// What the payload is.
    pub kind: FrameKind,
    /// The id of the call, unique within its connection; 0 if the frame belongs to none.
    pub id: u64,
    /// The encoded message.
    pub payload: Bytes,
}

fn put_header(buffer: &mut BytesMut, kind: FrameKind, id: u64, length: usize) {
    buffer.reserve(HEADER_BYTES + length);
    buffer.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    buffer.put_u8(kind as u8);
    buffer.put_u64(id);
}

fn put_frame(buffer: &mut BytesMut, kind: FrameKind, id: u64, payload: &[u8]) {
    put_header(buffer, kind, id, payload.len());
    buffer.extend_from_slice(payload);
}

/// Appends a frame with `message` to `buffer`.
pub fn put_message(buffer: &mut BytesMut, kind: FrameKind, id: u64, message: &impl Message) {
    put_header(buffer, kind, id, message.encoded_len());
    message.encode_raw(buffer);
}
