//! The stored record of a replication slot. Pure logic, without I/O.
//!
//! ```text
//!   system table 18, index 0   name ‖ 00 → version u8 (1) ‖ protobuf of Slot
//!                    index 1   00        → empty; every creation writes it, so that they count the slots in turn
//! ```

use std::time::Duration;

use bytes::Bytes;
use catalog::{
    SessionRef,
    error::{SqlError, SqlResult, SqlState},
    store::{REPLICATION_SLOTS, corrupt},
};
use prost::Message;
use proto::{
    KeyRange, Timestamp,
    keyspace::{SQL_KEYSPACE, index_prefix, index_range},
    wire::SenderStatus,
};

use crate::{Lsn, OutputOptions};

const VERSION: u8 = 1;
/// The maximum length of a slot's name in bytes, as for every identifier.
const MAX_NAME_BYTES: usize = 63;
/// The name of a slot's service safe point is this prefix and the slot's id.
pub(super) const SERVICE_PREFIX: &str = "slot/";

/// The session that has acquired a slot. It holds the slot only as long as its status lists the slot's name.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SlotHolder {
    /// The holding session.
    #[prost(message, required, tag = "1")]
    pub session: SessionRef,
    /// A timestamp that tells this acquisition from others of the same session.
    #[prost(uint64, tag = "2")]
    pub ts: u64,
}

/// The options of a reader that decide which changes it is sent.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangeSelection {
    /// Sorted.
    #[prost(string, repeated, tag = "1")]
    publications: Vec<String>,
    #[prost(bool, tag = "2")]
    messages: bool,
}

impl From<&OutputOptions> for ChangeSelection {
    fn from(options: &OutputOptions) -> Self {
        let mut publications = options.publications.clone();
        publications.sort_unstable();
        ChangeSelection { publications, messages: options.messages }
    }
}

/// A logical replication slot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Slot {
    /// Unique in the cluster, across all databases.
    #[prost(string, tag = "1")]
    pub name: String,
    /// A unique timestamp from the slot's creation.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// The id of the database whose changes the slot keeps.
    #[prost(uint32, tag = "3")]
    pub database: u32,
    /// Whether the slot exists only as long as its holder has it.
    #[prost(bool, tag = "4")]
    pub is_temporary: bool,
    /// The position up to which the consumer has confirmed the changes.
    #[prost(uint64, tag = "5")]
    pub confirmed: u64,
    /// A position up to which a stream had nothing to send after `confirmed`; see [`idle_position`].
    #[prost(uint64, tag = "6")]
    pub idle_until: u64,
    /// The session that has acquired the slot and not released it. It may have died since.
    #[prost(message, optional, tag = "7")]
    pub holder: Option<SlotHolder>,
    /// When the slot was invalidated, in milliseconds since 1970 by PD's clock; 0 while it is valid.
    #[prost(uint64, tag = "8")]
    pub invalidated_ms: u64,
    /// The transactions that were decoded since `statistics_reset_us`.
    #[prost(uint64, tag = "9")]
    pub transactions: u64,
    /// The bytes that were decoded since `statistics_reset_us`.
    #[prost(uint64, tag = "10")]
    pub bytes: u64,
    /// When the counts were reset, in microseconds since 1970; 0 for never.
    #[prost(uint64, tag = "11")]
    pub statistics_reset_us: u64,
    /// What the stream that has set `idle_until` had asked for.
    #[prost(message, optional, tag = "12")]
    pub idle_selection: Option<ChangeSelection>,
    /// The start of the timeline in which the slot was created; see [`kv::Client::timeline_start`].
    #[prost(uint64, tag = "13")]
    pub timeline_start: u64,
    /// Whether the slot was invalidated by an unsafe recovery, rather than by its lag.
    #[prost(bool, tag = "14")]
    pub is_of_old_timeline: bool,
}

/// The conditions under which a slot stays valid.
#[derive(Clone, Copy)]
pub struct SlotLimits {
    /// How far a slot may lag; `None` means no limit.
    pub keep_time: Option<Duration>,
    /// The start of the cluster's timeline. The consumer of a slot from another one may have seen commits that are
    /// gone, and would miss those that the recovery has added before its position.
    pub timeline_start: Timestamp,
}

pub(super) fn key(name: &str) -> Bytes {
    [&index_prefix(SQL_KEYSPACE, REPLICATION_SLOTS, 0)[..], name.as_bytes(), &[0]].concat().into()
}

pub(super) fn creation_key() -> Bytes {
    [&index_prefix(SQL_KEYSPACE, REPLICATION_SLOTS, 1)[..], &[0]].concat().into()
}

pub(super) fn range() -> KeyRange {
    index_range(SQL_KEYSPACE, REPLICATION_SLOTS, 0)
}

/// Returns the time from the commits at `position` until `now`.
pub fn age(position: Lsn, now: Timestamp) -> Duration {
    Duration::from_millis(now.physical_ms().saturating_sub(position.restart_ts().physical_ms()))
}

/// Returns the position that a stream has reached, if its client has confirmed every message. Some clients confirm only
/// messages, and so stay behind while nothing is published.
pub fn idle_position(sender: &SenderStatus) -> Option<Lsn> {
    (sender.is_streaming && sender.flushed >= sender.last_transaction_end).then_some(Lsn(sender.sent))
}

/// Fails with 42602 or 42622 unless `name` can name a slot.
pub fn check_name(name: &str) -> SqlResult<()> {
    let error = |state, fault: &str| SqlError::new(state, format!("replication slot name \"{name}\" {fault}"));
    if name.is_empty() {
        return Err(error(SqlState::INVALID_NAME, "is too short"));
    }
    if name.len() > MAX_NAME_BYTES {
        return Err(error(SqlState("42622"), "is too long"));
    }
    if !name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
        let hint = "Replication slot names may only contain lower case letters, numbers, and the underscore character.";
        return Err(error(SqlState::INVALID_NAME, "contains invalid character").with_hint(hint));
    }
    Ok(())
}

impl Slot {
    /// Returns the position at which a reader starts.
    pub fn start(&self) -> Lsn {
        Lsn(self.confirmed.max(self.idle_until))
    }

    /// Fails with 55000 if the slot has skipped changes that a reader from `start` on may want.
    pub fn check_selection(&self, start: Lsn, selection: &ChangeSelection) -> SqlResult<()> {
        let has_skipped = start.0.max(self.confirmed) < self.idle_until;
        let Some(other) = self.idle_selection.as_ref().filter(|other| has_skipped && *other != selection) else {
            return Ok(());
        };

        let end = Lsn(self.idle_until);
        let publications = other.publications.join(", ");
        let message = format!("cannot read from logical replication slot \"{}\" with other options", self.name);
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("The slot has skipped to {end}, because its reader of {publications} was idle."))
            .with_hint("Use the same publications and options, or advance the slot to that position."))
    }

    /// Returns `pg_replication_slots.restart_lsn`. Consumers expect it to lie strictly below what they have confirmed.
    pub fn restart_lsn(&self) -> Lsn {
        Lsn(Lsn::at(Lsn(self.confirmed).restart_ts()).0.saturating_sub(1))
    }

    /// Returns the name of the slot's service safe point.
    pub(super) fn safe_point_name(&self) -> String {
        format!("{SERVICE_PREFIX}{}", self.id)
    }

    /// Returns whether the slot is invalid, or violates `limits` at `now`.
    pub(crate) fn is_lost(&self, now: Timestamp, limits: SlotLimits) -> bool {
        self.invalidated_ms != 0
            || self.timeline_start != limits.timeline_start.0
            || limits.keep_time.is_some_and(|limit| age(self.start(), now) > limit)
    }

    /// Makes the loss of the slot final, if it is lost.
    pub fn invalidate_if_lost(&mut self, now: Timestamp, limits: SlotLimits) {
        if self.invalidated_ms == 0 && self.is_lost(now, limits) {
            self.invalidated_ms = now.physical_ms();
            self.is_of_old_timeline = self.timeline_start != limits.timeline_start.0;
        }
    }

    pub(super) fn to_record(&self) -> Bytes {
        [vec![VERSION], self.encode_to_vec()].concat().into()
    }

    /// Decodes a record. Fails with XX001 if it is damaged.
    pub(super) fn from_record(record: &[u8]) -> SqlResult<Slot> {
        let slot = record.strip_prefix(&[VERSION]).and_then(|message| Slot::decode(message).ok());
        slot.ok_or_else(|| corrupt("a replication slot"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ts(ms: u64) -> Timestamp {
        Timestamp::new(2_000_000_000_000 + ms, 0)
    }

    #[test]
    fn records_come_back() {
        let slot = Slot { name: "a".into(), id: 7, holder: Some(SlotHolder::default()), ..Slot::default() };
        assert_eq!(Slot::from_record(&slot.to_record()).unwrap(), slot);
        assert!([&b""[..], b"\x02", b"\x01\xff"].iter().all(|damaged| Slot::from_record(damaged).is_err()));
    }

    #[test]
    fn a_slot_is_lost_beyond_the_keep_time_and_stays_so() {
        let mut slot = Slot { confirmed: Lsn::at(ts(0)).0, ..Slot::default() };
        let no_limit = SlotLimits { keep_time: None, timeline_start: Timestamp::ZERO };
        let limit = SlotLimits { keep_time: Some(Duration::from_secs(1)), ..no_limit };

        assert!(slot.is_lost(ts(0), SlotLimits { timeline_start: ts(0), ..no_limit }));
        assert!(slot.restart_lsn() < slot.start());
        assert!(
            !slot.is_lost(ts(1_000), limit) && slot.is_lost(ts(1_002), limit) && !slot.is_lost(ts(9_000), no_limit)
        );

        slot.idle_until = Lsn::at(ts(500)).0;
        slot.invalidate_if_lost(ts(1_002), limit);
        assert_eq!(slot.invalidated_ms, 0);
        slot.invalidate_if_lost(ts(1_502), limit);
        assert!(slot.is_lost(ts(1_502), no_limit));
    }
}
