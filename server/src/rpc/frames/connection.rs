//! One end of a connection of the frame protocol: its buffers, and the detection of a dead peer.
//!
//! Each side sends a keep-alive once a second, but only if it has received bytes since the last one. So both sides
//! notice a link that has failed in one direction, and neither takes a long frame on a slow link for a failure.
//! Bytes that were written a moment ago stand in for a keep-alive, so steady traffic such as pings needs none.

use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use platform::{MESSAGE_BYTES_MAX, clock::SystemClock, socket::Socket};
use raftstore::{Instant, MonotonicClock};
use tokio::{
    io::{AsyncReadExt, AsyncWrite},
    time::{Interval, MissedTickBehavior},
};

use super::{Frame, FrameKind, HEADER_BYTES, put_frame};

/// The interval between keep-alives.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A write that is younger than this postpones a keep-alive. It is above the longest interval of pings.
const RECENT_WRITE_AGE: Duration = Duration::from_millis(900);
/// A connection fails when this many intervals have ended since it last received bytes.
const MAX_SILENT_TICKS: u32 = 5;
/// The least room for a read, in bytes. If a read leaves room, tokio knows without another that the socket is empty.
const READ_BYTES: usize = 32 << 10;
/// After reading this many bytes, a connection turns to its other work.
const TURN_BYTES: usize = 256 << 10;
/// An empty output buffer of this many bytes is freed.
const LARGE_BUFFER_BYTES: usize = 256 << 10;
/// A connection reads nothing while it has more unsent bytes than this.
const MAX_BACKLOG_BYTES: usize = MESSAGE_BYTES_MAX;

/// Returns a timer whose first tick is at once. A pause of this process counts as a single tick.
pub(super) fn ticker(period: Duration) -> Interval {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Returns a connection's timer. All of them tick at the same moments, so that one wake-up of the process serves them.
fn keep_alive_ticker() -> Interval {
    let interval_ms = KEEP_ALIVE_INTERVAL.as_millis() as u64;
    let since_last_tick = Duration::from_millis(SystemClock.now().0.as_millis() as u64 % interval_ms);

    let mut ticks = tokio::time::interval(KEEP_ALIVE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks.reset_after(KEEP_ALIVE_INTERVAL - since_last_tick);
    ticks
}

/// Decides when one end of a connection sends a keep-alive, and when its peer counts as dead.
#[derive(Default)]
struct Liveness {
    silent_ticks: u32,
    /// Whether a keep-alive has been sent since the peer's last sign of life.
    has_answered: bool,
    last_write_at: Option<Instant>,
}

impl Liveness {
    fn on_sign_of_life(&mut self) {
        self.silent_ticks = 0;
        self.has_answered = false;
    }

    /// Ends an interval, and returns whether to send a keep-alive. Fails if the peer has been silent for too long.
    fn tick(&mut self, now: Instant) -> io::Result<bool> {
        self.silent_ticks += 1;
        if self.silent_ticks >= MAX_SILENT_TICKS {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer is silent"));
        }

        // A postponed keep-alive stays due. Otherwise both ends would wait for each other when their traffic stops.
        let has_just_written = self.last_write_at.is_some_and(|time| now.since(time) < RECENT_WRITE_AGE);
        let sends_keep_alive = !self.has_answered && !has_just_written;
        self.has_answered |= sends_keep_alive;
        Ok(sends_keep_alive)
    }
}

/// A socket that carries frames. Its methods never wait: they wake the context's waker when there is more to do.
pub struct Connection {
    socket: Box<dyn Socket>,
    input: BytesMut,
    /// The frames that [`Connection::flush`] has yet to write.
    pub output: BytesMut,
    ticks: Interval,
    liveness: Liveness,
}

impl Connection {
    /// Wraps a socket after its preface. Must be called on a tokio runtime.
    pub fn new(socket: Box<dyn Socket>) -> Connection {
        let ticks = keep_alive_ticker();
        Connection { socket, input: BytesMut::new(), output: BytesMut::new(), ticks, liveness: Liveness::default() }
    }

    /// Passes the frames that have arrived to `handle`. A flush must follow. Fails if `handle` does, or if the peer has
    /// closed the connection, is silent, or breaks the protocol.
    pub fn receive(
        &mut self,
        context: &mut Context<'_>,
        mut handle: impl FnMut(Frame) -> io::Result<()>,
    ) -> io::Result<()> {
        while self.ticks.poll_tick(context).is_ready() {
            self.tick()?;
        }
        if self.output.len() > MAX_BACKLOG_BYTES {
            return Ok(());
        }

        let mut bytes = 0;
        while bytes < TURN_BYTES {
            self.input.reserve(READ_BYTES);
            let read = pin!(self.socket.read_buf(&mut self.input)).poll(context)?;
            match read {
                Poll::Pending => return Ok(()),
                Poll::Ready(0) => return Err(io::Error::other("the peer has closed the connection")),
                Poll::Ready(length) => bytes += length,
            }

            self.liveness.on_sign_of_life();
            while let Some(frame) = take_frame(&mut self.input)? {
                match frame.kind {
                    FrameKind::KeepAlive => {}
                    FrameKind::Close => {
                        return Err(io::Error::other(String::from_utf8_lossy(&frame.payload).into_owned()));
                    }
                    _ => handle(frame)?,
                }
            }
        }

        context.waker().wake_by_ref();
        Ok(())
    }

    /// Writes as much of `output` as the socket takes. Fails if the connection is broken.
    pub fn flush(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while !self.output.is_empty() {
            let length = match Pin::new(&mut self.socket).poll_write(context, &self.output)? {
                Poll::Pending => return Ok(()),
                Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(length) => length,
            };
            if self.output.len() > MAX_BACKLOG_BYTES {
                // Nothing is read meanwhile, so this is the peer's only sign of life. Reading may resume now.
                self.liveness.on_sign_of_life();
                context.waker().wake_by_ref();
            }
            self.output.advance(length);
            self.liveness.last_write_at = Some(SystemClock.now());
        }

        match Pin::new(&mut self.socket).poll_flush(context) {
            Poll::Ready(result) => result,
            Poll::Pending => Ok(()),
        }
    }

    fn tick(&mut self) -> io::Result<()> {
        if self.output.is_empty() && self.output.try_reclaim(LARGE_BUFFER_BYTES) {
            self.output = BytesMut::new();
        }
        if self.liveness.tick(SystemClock.now())? {
            put_frame(&mut self.output, FrameKind::KeepAlive, 0, &[]);
        }
        Ok(())
    }
}

/// Removes the first frame from `input`, if it is complete. Fails if its header is invalid.
pub(super) fn take_frame(input: &mut BytesMut) -> io::Result<Option<Frame>> {
    let Some(mut header) = input.get(..HEADER_BYTES) else { return Ok(None) };
    let length = header.get_u32() as usize;
    let kind = header.get_u8();
    let id = header.get_u64();
    let Some(kind) = FrameKind::from_byte(kind).filter(|_| length <= MESSAGE_BYTES_MAX) else {
        return Err(io::Error::other(format!("a frame of kind {kind} and {length} bytes is invalid")));
    };

    let end = HEADER_BYTES + length;
    if input.len() < end {
        let missing = end - input.len();
        input.reserve(missing + READ_BYTES);
        return Ok(None);
    }

    // Decoded keys and values point into the payload, and may live long. So only a large one keeps the read buffer.
    let payload = if length <= READ_BYTES {
        let copy = Bytes::copy_from_slice(&input[HEADER_BYTES..end]);
        input.advance(end);
        copy
    } else {
        let rest = BytesMut::from(&input[end..]);
        std::mem::replace(input, rest).freeze().slice(HEADER_BYTES..end)
    };
    Ok(Some(Frame { kind, id, payload }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    #[test]
    fn steady_traffic_needs_no_keep_alive_and_its_end_gets_one() {
        let mut liveness = Liveness::default();
        assert!(liveness.tick(at(0)).unwrap());

        for ms in [1_000, 2_000, 3_000] {
            liveness.on_sign_of_life();
            liveness.last_write_at = Some(at(ms - 200));
            assert!(!liveness.tick(at(ms)).unwrap());
        }

        assert!(liveness.tick(at(4_000)).unwrap(), "the postponed keep-alive is sent");
        assert!(!liveness.tick(at(5_000)).unwrap(), "a silent peer gets no second one");
        assert!(!liveness.tick(at(6_000)).unwrap());
        assert_eq!(liveness.tick(at(7_000)).unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn an_older_write_postpones_no_keep_alive() {
        let mut liveness = Liveness { last_write_at: Some(at(50)), ..Liveness::default() };
        assert!(liveness.tick(at(1_000)).unwrap());
    }
}
