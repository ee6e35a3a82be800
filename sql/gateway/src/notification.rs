//! Keys and records of notifications, and a transaction's pending LISTEN and NOTIFY actions. Pure logic, without I/O.
//!
//! ```text
//!   counter      := number of the newest notification u64 BE
//!   notification := version u8 (1) ‖ process id u32 BE ‖ channel length u8 ‖ channel ‖ payload
//! ```

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use catalog::error::{SqlError, SqlResult, SqlState};
use proto::{
    KeyRange,
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_prefix, index_range},
};

/// The system table of notifications.
const TABLE: u64 = proto::keyspace::NOTIFICATIONS_TABLE;
/// The index id (a part of the key prefix) of the counter row, which holds the newest notification's number. Every
/// transaction with a NOTIFY updates that row.
const NEWEST: u32 = 0;
/// The index id (a part of the key prefix) under which notifications are stored, ordered by their number.
const SENT: u32 = 1;
const VERSION: u8 = 1;
/// Maximum bytes of a channel's name, as for any identifier.
const MAX_CHANNEL: usize = 63;
/// Maximum bytes of a payload, as in PostgreSQL.
const MAX_PAYLOAD: usize = 7999;

/// A notification, as delivered to listeners.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Notification {
    /// The process id of the session that sent it.
    #[prost(uint32, tag = "1")]
    pub pid: u32,
    /// The channel's name.
    #[prost(string, tag = "2")]
    pub channel: String,
    /// The payload; may be empty.
    #[prost(string, tag = "3")]
    pub payload: String,
}

/// Returns the key of the row that holds the newest notification's number.
pub fn newest_key() -> Bytes {
    let mut key = BytesMut::from(&index_prefix(SQL_KEYSPACE, TABLE, NEWEST)[..]);
    key.put_u8(0);
    key.freeze()
}

/// Returns the key of the notification with this number.
pub fn sent_key(number: u64) -> Bytes {
    let mut key = BytesMut::from(&index_prefix(SQL_KEYSPACE, TABLE, SENT)[..]);
    key.put_u64(number);
    key.freeze()
}

/// Returns the key range of the notifications after this number.
pub fn sent_after(number: u64) -> KeyRange {
    KeyRange::new(sent_key(number.saturating_add(1)), index_range(SQL_KEYSPACE, TABLE, SENT).end)
}

/// Returns the notification number in a key.
pub fn number_of(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(PREFIX_LEN..)?.try_into().ok()?))
}

/// Encodes a notification as its record.
pub fn encode(notification: &Notification) -> Bytes {
    let Notification { pid, channel, payload } = notification;
    let mut out = BytesMut::with_capacity(6 + channel.len() + payload.len());
    out.put_u8(VERSION);
    out.put_u32(*pid);
    out.put_u8(channel.len() as u8);
    out.put_slice(channel.as_bytes());
    out.put_slice(payload.as_bytes());
    out.freeze()
}

/// Decodes a notification's record; `None` if it is corrupt.
pub fn decode(mut record: Bytes) -> Option<Notification> {
    if record.len() < 6 || record.get_u8() != VERSION {
        return None;
    }

    let pid = record.get_u32();
    let length = usize::from(record.get_u8());
    if record.len() < length {
        return None;
    }

    let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).ok();
    Some(Notification { pid, channel: text(record.split_to(length))?, payload: text(record)? })
}

/// A change to a session's channels that takes effect at COMMIT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// LISTEN on this channel.
    Listen(String),
    /// UNLISTEN of this channel.
    Unlisten(String),
    /// `UNLISTEN *`: stop listening on all channels.
    UnlistenAll,
}

/// The uncommitted NOTIFY, LISTEN and UNLISTEN actions of a transaction.
#[derive(Debug, Default)]
pub struct PendingNotifications {
    notifications: Vec<(String, String)>,
    distinct: BTreeSet<(String, String)>,
    changes: Vec<Change>,
}

/// A position in the pending actions, for ROLLBACK TO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotificationSavepoint(usize, usize);

impl PendingNotifications {
    /// Queues a NOTIFY, unless an identical one is pending. Fails with 22023 for a bad channel or payload length.
    pub fn notify(&mut self, channel: &str, payload: &str) -> SqlResult<()> {
        let bad = |message: &str| Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
        if channel.is_empty() {
            return bad("channel name cannot be empty");
        }
        if channel.len() > MAX_CHANNEL {
            return bad("channel name too long");
        }
        if payload.len() > MAX_PAYLOAD {
            return bad("payload string too long");
        }

        let notification = (channel.to_owned(), payload.to_owned());
        if self.distinct.insert(notification.clone()) {
            self.notifications.push(notification);
        }
        Ok(())
    }

    /// Queues a LISTEN or UNLISTEN.
    pub fn change(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Returns the number of pending LISTENs and UNLISTENs.
    pub fn change_count(&self) -> usize {
        self.changes.len()
    }

    /// Returns whether any NOTIFY is pending.
    pub fn has_notifications(&self) -> bool {
        !self.notifications.is_empty()
    }

    /// Returns the current position in the pending NOTIFY and LISTEN actions, for a savepoint.
    pub fn place(&self) -> NotificationSavepoint {
        NotificationSavepoint(self.notifications.len(), self.changes.len())
    }

    /// Discards the actions queued after `place`.
    pub fn roll_back_to(&mut self, place: NotificationSavepoint) {
        for notification in self.notifications.split_off(place.0.min(self.notifications.len())) {
            self.distinct.remove(&notification);
        }
        self.changes.truncate(place.1);
    }

    /// Takes all pending notifications and channel changes, at the end of the transaction.
    pub fn take(&mut self) -> (Vec<(String, String)>, Vec<Change>) {
        let PendingNotifications { notifications, changes, .. } = std::mem::take(self);
        (notifications, changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_and_keys_come_back() {
        let sent = Notification { pid: 7, channel: "jobs".into(), payload: "né".into() };
        assert_eq!(decode(encode(&sent)), Some(sent));
        assert_eq!(number_of(&sent_key(u64::MAX)), Some(u64::MAX));
        for damaged in [&b""[..], b"\x02\0\0\0\0\0", b"\x01\0\0\0\0\x05x", b"\x01\0\0\0\0\x01\xff"] {
            assert_eq!(decode(Bytes::copy_from_slice(damaged)), None);
        }
        assert!(sent_after(7).contains(&sent_key(8)) && !sent_after(7).contains(&sent_key(7)));
    }

    #[test]
    fn the_same_is_sent_once_and_a_savepoint_takes_back() {
        let mut pending = PendingNotifications::default();
        pending.notify("a", "").unwrap();
        let place = pending.place();

        pending.notify("a", "").unwrap();
        pending.notify("b", "1").unwrap();
        pending.change(Change::Listen("a".into()));
        pending.roll_back_to(place);

        pending.notify("b", "1").unwrap();
        assert_eq!(pending.take(), (vec![("a".into(), String::new()), ("b".into(), "1".into())], Vec::new()));
        assert!(!pending.has_notifications());

        for (channel, payload) in [("", ""), (&"c".repeat(64), ""), ("c", &"p".repeat(8000))] {
            assert!(pending.notify(channel, payload).is_err());
        }
    }
}
