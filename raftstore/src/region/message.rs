//! Decodes and validates Raft messages from the wire, so that no input can make raft-rs panic.
//!
//! raft-rs trusts its input: a commit index beyond the log, entries with gaps or a term near `u64::MAX` make it panic.
//! And rust-protobuf 2.28 recurses into nested unknown groups (RUSTSEC-2024-0437). Bytes are therefore scanned before
//! they are parsed, and messages are checked before they are stepped.

use bytes::Buf;
use proto::wire;
use protobuf::{CodedInputStream, Message as _};
use raft::eraftpb::{ConfChangeV2, Message, MessageType};
use tracing::debug;

use crate::{log::Position, snapshot::SnapshotMeta};

/// Terms and indexes from this value on are rejected, because arithmetic on them could overflow.
const TERM_AND_INDEX_UPPER_BOUND: u64 = 1 << 62;

/// The field number of `eraftpb.Message.entries`, the only repeated sub-message.
const ENTRIES_FIELD_NUMBER: u64 = 7;
/// The protobuf field number of `eraftpb.Message.snapshot`.
const SNAPSHOT_FIELD_NUMBER: u64 = 9;
/// The protobuf field number of `eraftpb.ConfChangeV2.changes`.
const CONF_CHANGES_FIELD_NUMBER: u64 = 2;
/// The protobuf field numbers of `eraftpb.Snapshot.metadata` and, nested in it, `SnapshotMetadata.conf_state`.
const SNAPSHOT_CONF_STATE_FIELD_PATH: [u64; 2] = [2, 1];

// Protobuf's wire types, without the two for groups.
const WIRE_VARINT: u64 = 0;
const WIRE_FIXED_64: u64 = 1;
const WIRE_LENGTH_DELIMITED: u64 = 2;
const WIRE_FIXED_32: u64 = 5;

/// The reason why a message is dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct DropReason(pub(crate) &'static str);

/// Decodes and validates the raft-rs message inside `envelope`.
pub(crate) fn decode_raft_message(envelope: &wire::RaftMessage) -> Result<Message, DropReason> {
    // The protobuf parser recurses into nested groups without a limit, so scan for them before parsing.
    reject_protobuf_groups(&envelope.message, &|field| match field {
        ENTRIES_FIELD_NUMBER => Some(&[]),
        SNAPSHOT_FIELD_NUMBER => Some(&SNAPSHOT_CONF_STATE_FIELD_PATH),
        _ => None,
    })?;

    let mut message = Message::default();
    let mut input = CodedInputStream::from_carllerche_bytes(&envelope.message);
    message.merge_from(&mut input).map_err(|_| DropReason("it does not decode"))?;
    check_message_invariants(&message)?;
    Ok(message)
}

/// Returns whether a message that this store has encoded is a MsgAppend. It checks only the first bytes, since the
/// local encoder always writes the type first.
pub(crate) fn is_append(envelope: &wire::RaftMessage) -> bool {
    envelope.message.starts_with(&[1 << 3, MessageType::MsgAppend as u8])
}

/// Returns whether the message has at least one entry.
pub(crate) fn carries_entries(envelope: &wire::RaftMessage) -> bool {
    decode_raft_message(envelope).is_ok_and(|message| !message.entries.is_empty())
}

/// Decodes the data of a membership change entry.
pub(crate) fn decode_conf_change(bytes: &bytes::Bytes) -> Result<ConfChangeV2, DropReason> {
    reject_protobuf_groups(bytes, &|field| (field == CONF_CHANGES_FIELD_NUMBER).then_some(&[] as &[u64]))?;
    let mut change = ConfChangeV2::default();
    let mut input = CodedInputStream::from_carllerche_bytes(bytes);
    change.merge_from(&mut input).map_err(|_| DropReason("it does not decode"))?;
    Ok(change)
}

/// Decodes the MsgSnapshot that precedes a snapshot's files.
pub(crate) fn decode_snapshot(envelope: &wire::RaftMessage) -> Result<(Message, SnapshotMeta), DropReason> {
    let message = decode_raft_message(envelope)?;
    if message.get_msg_type() != MessageType::MsgSnapshot {
        return Err(DropReason("it carries no snapshot"));
    }

    let meta = SnapshotMeta::from_raft(message.get_snapshot()).map_err(|reason| {
        debug!(region = envelope.region_id, reason, "a snapshot that is none");
        DropReason("its snapshot contradicts itself")
    })?;

    if meta.region.id.0 != envelope.region_id {
        return Err(DropReason("its snapshot is another region's"));
    }
    Ok((message, meta))
}

/// Scans encoded protobuf and rejects the deprecated group wire type, whose nesting could overflow the parser's stack.
/// `nested` tells which fields are sub-messages to scan too, and the field numbers to follow inside each.
fn reject_protobuf_groups(mut bytes: &[u8], nested: &dyn Fn(u64) -> Option<&'static [u64]>) -> Result<(), DropReason> {
    while bytes.has_remaining() {
        let tag = read_varint(&mut bytes)?;
        let field_number = tag >> 3;
        let wire_type = tag & 7;
        let length = match wire_type {
            WIRE_VARINT => {
                read_varint(&mut bytes)?;
                continue;
            }
            WIRE_FIXED_64 => 8,
            WIRE_LENGTH_DELIMITED => read_varint(&mut bytes)?,
            WIRE_FIXED_32 => 4,
            _ => return Err(DropReason("it holds a protobuf group")),
        };

        let length = usize::try_from(length).map_err(|_| DropReason("a field is longer than the message"))?;
        let (field, rest) = bytes.split_at_checked(length).ok_or(DropReason("a field is longer than the message"))?;
        if wire_type == WIRE_LENGTH_DELIMITED
            && let Some(path) = nested(field_number)
        {
            reject_protobuf_groups(field, &|inner| {
                path.split_first().filter(|(first, _)| **first == inner).map(|(_, rest)| rest)
            })?;
        }
        bytes = rest;
    }
    Ok(())
}

/// Reads one protobuf varint (7 bits per byte, lowest first), and advances `bytes` past it.
fn read_varint(bytes: &mut &[u8]) -> Result<u64, DropReason> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        if !bytes.has_remaining() {
            break;
        }
        let byte = bytes.get_u8();
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(DropReason("it ends within a number"))
}

/// Checks the invariants of a message that do not depend on the local log.
fn check_message_invariants(message: &Message) -> Result<(), DropReason> {
    let counters = [message.term, message.log_term, message.index, message.commit, message.commit_term];
    if counters.iter().chain([&message.reject_hint]).any(|&c| c >= TERM_AND_INDEX_UPPER_BOUND) {
        return Err(DropReason("a term or index is out of range"));
    }

    match message.get_msg_type() {
        MessageType::MsgAppend
        | MessageType::MsgAppendResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgHeartbeat
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgTimeoutNow
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse => {}
        MessageType::MsgPropose | MessageType::MsgReadIndex | MessageType::MsgTransferLeader => {
            return Err(DropReason("requests are not forwarded between stores"));
        }
        MessageType::MsgSnapshot => {
            let position = message.get_snapshot().get_metadata();
            if [position.index, position.term].iter().any(|&c| c >= TERM_AND_INDEX_UPPER_BOUND)
                || position.term > message.term
            {
                return Err(DropReason("a term or index of its snapshot is out of range"));
            }
        }
        _ => return Err(DropReason("its type is not for the wire")),
    }

    if message.term == 0 {
        return Err(DropReason("it has no term"));
    }
    // With priorities, raft-rs may elect nobody although a majority is up.
    if message.priority != 0 || message.deprecated_priority != 0 {
        return Err(DropReason("elections have no priorities"));
    }
    if message.request_snapshot != 0 {
        return Err(DropReason("nobody asks for a snapshot: whoever leads finds out"));
    }

    // The entries must have consecutive indexes, and terms that never fall and do not exceed the sender's.
    // This guards commits: raft-rs would acknowledge entries that it lacks. A peer of release 0.2 can send such an
    // append, because it lets raft-rs join appends.
    let mut previous_index = message.index;
    let mut previous_term = message.log_term;
    for entry in &message.entries {
        if entry.index != previous_index + 1 || entry.term < previous_term || entry.term > message.term {
            return Err(DropReason("its entries do not follow each other"));
        }
        previous_index = entry.index;
        previous_term = entry.term;
    }
    Ok(())
}

/// The reason to drop a heartbeat whose commit index is beyond the local log. A leader sends only a commit index that
/// the receiver has acknowledged.
pub(crate) const LOST_LOG_DROP_REASON: DropReason =
    DropReason("the leader says that more is committed than this replica ever acknowledged: its log was lost");

/// The reason to drop an append of a current leader that lacks committed entries.
pub(crate) const DIVERGED_LOG_DROP_REASON: DropReason = DropReason("the leader's log contradicts what is committed");

/// Checks that a leader's append agrees with the local log up to the index `committed`. raft-rs would acknowledge that
/// part unseen. `term_at` returns the term of a local entry, or `None` if it is truncated.
pub(crate) fn check_append_keeps_commits(
    message: &Message,
    own_term: u64,
    committed: u64,
    term_at: impl Fn(u64) -> Option<u64>,
) -> Result<(), DropReason> {
    // A deposed leader may still have entries that were overwritten.
    if message.get_msg_type() != MessageType::MsgAppend || message.term < own_term || message.index > committed {
        return Ok(());
    }

    // If two logs agree at an index, they agree before it.
    let last_entry = message.entries.iter().take_while(|entry| entry.index <= committed).last();
    let (index, term) = last_entry.map_or((message.index, message.log_term), |entry| (entry.index, entry.term));
    let is_contradiction = match term_at(index) {
        Some(local_term) => term != local_term,
        None => term_at(committed).is_some_and(|committed_term| term > committed_term),
    };
    if !is_contradiction {
        return Ok(());
    }

    // A merge or a pre-vote can tell of a commit without its term, so a deposed leader may still look current.
    if message.commit < index {
        return Err(DropReason("the leader's uncommitted entries contradict what is committed"));
    }
    Err(DIVERGED_LOG_DROP_REASON)
}

/// Checks that a Raft message is consistent with the local log, which is truncated at `truncated` and ends at index
/// `last`. If it is not, the sender or this store has lost entries that it had acknowledged.
pub(crate) fn check_message_matches_log(message: &Message, truncated: Position, last: u64) -> Result<(), DropReason> {
    match message.get_msg_type() {
        MessageType::MsgAppend if message.index >= truncated.index.0 && message.log_term < truncated.term.0 => {
            Err(DropReason("it continues a log that contradicts what is committed"))
        }
        MessageType::MsgHeartbeat if message.commit > last => Err(LOST_LOG_DROP_REASON),
        MessageType::MsgAppendResponse if !message.reject && message.index > last => {
            Err(DropReason("it acknowledges entries that were never sent"))
        }
        _ => Ok(()),
    }
}

/// Returns whether a message of this type requests a vote or a pre-vote.
pub(crate) fn is_vote_request(kind: MessageType) -> bool {
    matches!(kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use raft::eraftpb::Entry;

    use super::*;

    fn envelope(bytes: Vec<u8>) -> wire::RaftMessage {
        wire::RaftMessage { message: bytes.into(), ..Default::default() }
    }

    fn append() -> Message {
        let entries = vec![
            Entry { index: 7, term: 6, data: vec![1; 20].into(), ..Entry::default() },
            Entry { index: 8, term: 7, ..Entry::default() },
        ];
        let mut message = Message { term: 7, index: 6, log_term: 6, entries: entries.into(), ..Message::default() };
        message.set_msg_type(MessageType::MsgAppend);
        message
    }

    #[test]
    fn a_message_survives() {
        let message = append();
        assert_eq!(decode_raft_message(&envelope(message.write_to_bytes().unwrap())).unwrap(), message);
    }

    #[test]
    fn a_current_leader_must_have_the_committed_entries() {
        // The local entries from the index `first` on all have term 6. The leader's entry 8 has term 7.
        let check = |own_term, first, committed| {
            let message = Message { commit: 9, ..append() };
            check_append_keeps_commits(&message, own_term, committed, |index| (index >= first).then_some(6))
        };
        assert_eq!(check(7, 1, 7), Ok(()));
        assert_eq!(check(7, 1, 8), Err(DIVERGED_LOG_DROP_REASON));
        assert_eq!(check(6, 20, 30), Err(DIVERGED_LOG_DROP_REASON), "the local entry is truncated");
        assert_eq!(check(8, 1, 8), Ok(()), "a deposed leader");

        let uncommitted = check_append_keeps_commits(&Message { commit: 7, ..append() }, 7, 8, |_| Some(6));
        assert!(uncommitted.is_err_and(|reason| reason != DIVERGED_LOG_DROP_REASON));
    }

    #[test]
    fn groups_are_refused_at_every_depth_that_is_parsed() {
        let group = vec![0xfb, 0x01]; // field 31, start of group
        assert_eq!(decode_raft_message(&envelope(group.repeat(100_000))), Err(DropReason("it holds a protobuf group")));
        let inside = |field: u8, body: &[u8]| [&[field << 3 | 2, body.len() as u8], body].concat();
        for bytes in [inside(7, &group), inside(9, &inside(2, &group)), inside(9, &inside(2, &inside(1, &group)))] {
            assert_eq!(decode_raft_message(&envelope(bytes)), Err(DropReason("it holds a protobuf group")));
        }
    }

    #[test]
    fn an_unknown_kind_of_entry_is_not_taken_for_a_normal_one() {
        let with_entry_of_kind =
            |kind: u8| [append().write_to_bytes().unwrap(), vec![7 << 3 | 2, 2, 1 << 3, kind]].concat();
        assert!(Message::parse_from_bytes(&with_entry_of_kind(2)).is_ok());
        assert!(Message::parse_from_bytes(&with_entry_of_kind(99)).is_err());
    }

    #[test]
    fn holes_and_forwarded_requests_are_refused() {
        let mut message = append();
        message.entries[1].index = 9;
        assert!(decode_raft_message(&envelope(message.write_to_bytes().unwrap())).is_err());
        let mut message = append();
        message.set_msg_type(MessageType::MsgPropose);
        assert!(decode_raft_message(&envelope(message.write_to_bytes().unwrap())).is_err());
        let mut message = append();
        message.term = u64::MAX;
        assert!(decode_raft_message(&envelope(message.write_to_bytes().unwrap())).is_err());
    }

    #[test]
    fn entries_that_were_joined_to_a_later_empty_append_are_refused() {
        let message = Message { index: 8, ..append() };
        let outcome = decode_raft_message(&envelope(message.write_to_bytes().unwrap()));
        assert_eq!(outcome, Err(DropReason("its entries do not follow each other")));
    }

    #[test]
    fn votes_with_priorities_are_refused() {
        let mut vote = Message { term: 7, ..Message::default() };
        vote.set_msg_type(MessageType::MsgRequestVote);
        assert_eq!(check_message_invariants(&vote), Ok(()));

        for message in [Message { priority: 1, ..vote.clone() }, Message { deprecated_priority: 1, ..vote }] {
            assert_eq!(check_message_invariants(&message), Err(DropReason("elections have no priorities")));
        }
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes: Vec<u8>) {
            let _ = decode_raft_message(&envelope(bytes));
        }

        #[test]
        fn bent_messages_never_panic(at in 0..200usize, byte: u8) {
            let mut bytes = append().write_to_bytes().unwrap();
            let at = at % bytes.len();
            bytes[at] = byte;
            let _ = decode_raft_message(&envelope(bytes));
        }
    }
}
