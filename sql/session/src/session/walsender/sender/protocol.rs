//! The messages inside a replication stream, and the rules for keepalives, feedback and timeouts (PostgreSQL manual,
//! 55.4). Pure logic, without I/O.

use std::time::Duration;

use ::replication::{Lsn, Output};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlResult, SqlState},
    types::values::EPOCH_US,
};
use kv::Instant;

use crate::session::walsender::slots::SenderProgress;

/// The least time between two keepalives that only announce a new position.
const MIN_KEEPALIVE_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time without a keepalive. It tells a client that the sender is alive while a large transaction is read.
const MAX_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two writes of the slot's confirmed position, each of which is a commit.
const SLOT_CONFIRM_INTERVAL: Duration = Duration::from_millis(200);
/// Replaces `SLOT_CONFIRM_INTERVAL` while the slot's position is already past all transactions that were sent.
const IDLE_SLOT_CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// The content of a CopyData message to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamMessage {
    /// XLogData: one message of the output plugin.
    Data {
        /// The position of the change.
        lsn: Lsn,
        /// The plugin's message.
        data: Bytes,
    },
    /// A primary keepalive message.
    Keepalive {
        /// All transactions that have committed before this position have been sent.
        position: Lsn,
        /// Whether the client must answer at once, to avoid the timeout.
        wants_reply: bool,
    },
}

impl StreamMessage {
    /// Appends the message to `out`. `now_us` is the time of sending, in microseconds since 1970.
    pub fn encode(&self, now_us: u64, out: &mut BytesMut) {
        let time = (now_us as i64).saturating_sub(EPOCH_US);
        match self {
            StreamMessage::Data { lsn, data } => {
                out.put_u8(b'w');
                // In logical replication, the start of the data and the end of the log are the same position.
                out.put_u64(lsn.0);
                out.put_u64(lsn.0);
                out.put_i64(time);
                out.put_slice(data);
            }
            StreamMessage::Keepalive { position, wants_reply } => {
                out.put_u8(b'k');
                out.put_u64(position.0);
                out.put_i64(time);
                out.put_u8(u8::from(*wants_reply));
            }
        }
    }
}

/// What a sender knows of its stream and its client.
#[derive(Debug)]
pub(super) struct StreamState {
    /// `wal_sender_timeout`.
    wal_sender_timeout: Option<Duration>,
    /// The data for `pg_stat_replication`. All transactions before its position `sent` have been sent.
    pub progress: SenderProgress,
    /// The highest position that the client can know: from before the stream, or from one of its messages.
    highest_client_known_lsn: Lsn,
    /// The slot's confirmed position, and when the stream last began to write it.
    last_confirm_lsn_and_time: (Lsn, Option<Instant>),
    /// The position and time of the last keepalive.
    last_keepalive_lsn_and_time: (Lsn, Instant),
    last_reply_at: Instant,
    /// Whether the client has been asked for a reply since its last one.
    is_awaiting_client_reply: bool,
    /// Whether a keepalive must be sent at once: at the start of the stream, and when the client has asked for one.
    is_keepalive_due: bool,
}

impl StreamState {
    /// Begins a stream from a slot that is at `confirmed`, while the database is at `current_lsn`. The client may
    /// have learned that position by a query, so it may confirm up to there before anything is sent.
    pub fn new(confirmed: Lsn, current_lsn: Lsn, timeout: Option<Duration>, now: Instant) -> Self {
        StreamState {
            wal_sender_timeout: timeout,
            progress: SenderProgress { sent: confirmed, ..SenderProgress::default() },
            highest_client_known_lsn: current_lsn,
            last_confirm_lsn_and_time: (confirmed, None),
            last_keepalive_lsn_and_time: (confirmed, now),
            last_reply_at: now,
            is_awaiting_client_reply: false,
            // The first keepalive tells the client where the stream starts, even if there is nothing to decode.
            is_keepalive_due: true,
        }
    }

    /// Records an output of the decoder. Returns the message to send for it, if any.
    pub fn send(&mut self, output: Output) -> Option<StreamMessage> {
        match output {
            Output::Position(position) => {
                self.progress.sent = self.progress.sent.max(position);
                None
            }
            Output::Message { lsn, data, ends_transaction, .. } => {
                self.highest_client_known_lsn = self.highest_client_known_lsn.max(lsn);
                if ends_transaction {
                    self.progress.sent = self.progress.sent.max(lsn);
                    self.progress.last_transaction_end = lsn;
                }
                Some(StreamMessage::Data { lsn, data })
            }
        }
    }

    /// Returns a keepalive if one is due, and records it as sent.
    pub fn keepalive(&mut self, now: Instant) -> Option<StreamMessage> {
        let position = self.progress.sent;
        let (announced, announced_at) = self.last_keepalive_lsn_and_time;
        let pause = if position > announced { MIN_KEEPALIVE_INTERVAL } else { MAX_KEEPALIVE_INTERVAL };
        // After half of the timeout without feedback, the client is asked once for a reply.
        let is_late = self.wal_sender_timeout.is_some_and(|timeout| now.since(self.last_reply_at) >= timeout / 2);
        let wants_reply = is_late && !self.is_awaiting_client_reply;
        if !(wants_reply || self.is_keepalive_due || now.since(announced_at) >= pause) {
            return None;
        }

        self.last_keepalive_lsn_and_time = (position, now);
        self.is_awaiting_client_reply = is_late;
        self.is_keepalive_due = false;
        Some(StreamMessage::Keepalive { position, wants_reply })
    }

    /// Handles the content of a CopyData message from the client. Fails with 08P01 if it is malformed.
    pub fn receive(&mut self, mut data: &[u8], now: Instant) -> SqlResult<()> {
        let violation = |message: String| SqlError::new(SqlState::PROTOCOL_VIOLATION, message);
        let short = |_| violation("insufficient data left in message".to_owned());
        match data.try_get_u8().map_err(short)? {
            // A standby status update: how far the client has written, flushed and applied the stream.
            b'r' => {
                let mut number = || data.try_get_u64().map_err(short);
                let written = number()?;
                let flushed = number()?;
                let applied = number()?;
                let time = number()?;
                self.is_keepalive_due |= data.try_get_u8().map_err(short)? != 0;

                // A position that the client cannot know would make the slot skip transactions that are yet to come.
                let flushed = Lsn(flushed).min(self.highest_client_known_lsn.max(self.progress.sent));
                let progress = &mut self.progress;
                progress.written = Lsn(written);
                progress.applied = Lsn(applied);
                progress.flushed = progress.flushed.max(flushed);
                progress.reply_us = u64::try_from((time as i64).saturating_add(EPOCH_US)).unwrap_or(0);
            }
            // Hot standby feedback concerns only physical replication.
            b'h' => {}
            kind => return Err(violation(format!("unexpected message type \"{}\"", kind.escape_ascii())).fatal()),
        }

        self.last_reply_at = now;
        self.is_awaiting_client_reply = false;
        Ok(())
    }

    /// Fails with a fatal 08006 if the client has been silent for `wal_sender_timeout`.
    pub fn check_timeout(&self, now: Instant) -> SqlResult<()> {
        if self.wal_sender_timeout.is_none_or(|timeout| now.since(self.last_reply_at) < timeout) {
            return Ok(());
        }

        let message = "terminating walsender process due to replication timeout";
        let hint = "The client must answer keepalives within wal_sender_timeout.";
        Err(SqlError::new(SqlState::CONNECTION_FAILURE, message).with_hint(hint).fatal())
    }

    /// Returns the position to write to the slot if a write is due, and records it as written.
    pub fn confirmation(&mut self, now: Instant) -> Option<Lsn> {
        let (confirmed, confirmed_at) = self.last_confirm_lsn_and_time;
        let flushed = self.progress.flushed;
        // Each write is a commit, so writes are paced, and more so while no sent transaction awaits its confirmation.
        let pause = if confirmed < self.progress.last_transaction_end {
            SLOT_CONFIRM_INTERVAL
        } else {
            IDLE_SLOT_CONFIRM_INTERVAL
        };
        if flushed <= confirmed || confirmed_at.is_some_and(|at| now.since(at) < pause) {
            return None;
        }

        self.last_confirm_lsn_and_time = (flushed, Some(now));
        Some(flushed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(Duration::from_millis(ms))
    }

    /// Returns a stream from position 10 of a database at 20, which has sent its first keepalive.
    fn stream() -> StreamState {
        let mut state = StreamState::new(Lsn(10), Lsn(20), Some(Duration::from_secs(4)), at(0));
        assert_eq!(state.keepalive(at(0)), keepalive(10, false));
        state
    }

    fn keepalive(position: u64, wants_reply: bool) -> Option<StreamMessage> {
        Some(StreamMessage::Keepalive { position: Lsn(position), wants_reply })
    }

    fn message(lsn: u64, ends_transaction: bool) -> Output {
        Output::Message { lsn: Lsn(lsn), xid: 1, data: Bytes::new(), ends_transaction }
    }

    fn feedback(flushed: u64, wants_reply: bool) -> Vec<u8> {
        [&b"r"[..], &[0; 8], &flushed.to_be_bytes(), &[0; 16], &[u8::from(wants_reply)]].concat()
    }

    #[test]
    fn a_keepalive_never_passes_an_unfinished_transaction() {
        let mut state = stream();
        state.send(message(30, false));
        assert_eq!((state.keepalive(at(999)), state.keepalive(at(1000))), (None, keepalive(10, false)));
        state.send(message(32, true));
        assert_eq!((state.keepalive(at(1099)), state.keepalive(at(1100))), (None, keepalive(32, false)));
        state.send(Output::Position(Lsn(40)));
        state.receive(&feedback(0, true), at(1101)).unwrap();
        assert_eq!((state.keepalive(at(1101)), state.keepalive(at(1102))), (keepalive(40, false), None));
    }

    #[test]
    fn a_silent_client_is_asked_once_and_then_dropped() {
        let mut state = stream();
        assert_eq!((state.keepalive(at(2000)), state.keepalive(at(3000))), (keepalive(10, true), keepalive(10, false)));
        state.receive(&feedback(0, false), at(3500)).unwrap();
        assert_eq!(state.keepalive(at(5500)), keepalive(10, true));
        assert!(state.check_timeout(at(7499)).is_ok() && state.check_timeout(at(7500)).is_err());
    }

    #[test]
    fn confirmations_rise_and_are_paced() {
        let mut state = stream();
        let flush = |state: &mut StreamState, flushed: u64, ms: u64| {
            state.receive(&feedback(flushed, false), at(ms)).unwrap();
            state.confirmation(at(ms)).map(|lsn| lsn.0)
        };
        assert_eq!(
            (flush(&mut state, 0, 0), flush(&mut state, 9, 0), flush(&mut state, 15, 0)),
            (None, None, Some(15))
        );
        assert_eq!((flush(&mut state, u64::MAX, 999), flush(&mut state, 0, 1000)), (None, Some(20)));
        state.send(message(32, true));
        assert_eq!((flush(&mut state, 32, 1199), flush(&mut state, 32, 1200)), (None, Some(32)));
    }

    #[test]
    fn malformed_feedback_is_refused() {
        let whole = feedback(15, false);
        for data in (0..whole.len()).map(|length| &whole[..length]).chain([&b"\xff"[..]]) {
            let mut state = stream();
            assert_eq!(state.receive(data, at(0)).unwrap_err().sqlstate, SqlState::PROTOCOL_VIOLATION);
            assert_eq!(state.confirmation(at(0)), None);
        }
    }
}
