//! Tells how much work it is to apply an entry. Every committed entry is examined, so this walks over its protobuf
//! fields and allocates nothing. An operation that is not listed here counts as heavy.

use prost::encoding::{WireType, decode_key, decode_varint};
use proto::wire::{self, op::Kind};
use raft::eraftpb::{Entry, EntryType};

use crate::effect::{ApplyTask, ApplyWork};

/// The size up to which a proposal is light, in bytes.
const MAX_LIGHT_PROPOSAL_BYTES: usize = 32 << 10;

// The numbers of fields in `wire::Command`, and in the messages inside it.
const COMMAND_PROPOSALS_FIELD: u32 = 2;
const PROPOSAL_OPS_FIELD: u32 = 3;
const REGION_CHANGE_SPLIT_FIELD: u32 = 3;
const OP_PUT_FIELD: u32 = 1;
const OP_DELETE_FIELD: u32 = 2;
const OP_DELETE_RANGE_FIELD: u32 = 3;
const OP_MOVE_FIELD: u32 = 4;
const OP_CONSISTENCY_CHECK_FIELD: u32 = 5;

/// Returns whether applying `entry` writes many keys or waits for the disk, as an ingestion and a split do.
pub fn is_heavy(entry: &Entry) -> bool {
    let is_light = |number, field: &[u8]| match number {
        COMMAND_PROPOSALS_FIELD => {
            field.len() <= MAX_LIGHT_PROPOSAL_BYTES
                && has_only_op_kinds(
                    field,
                    &[OP_PUT_FIELD, OP_DELETE_FIELD, OP_DELETE_RANGE_FIELD, OP_MOVE_FIELD, OP_CONSISTENCY_CHECK_FIELD],
                )
        }
        // The command's only other length-delimited field is its region change.
        _ => all_protobuf_fields_satisfy(field, |number, _| number != REGION_CHANGE_SPLIT_FIELD),
    };
    entry.get_entry_type() == EntryType::EntryNormal && !all_protobuf_fields_satisfy(&entry.data, is_light)
}

/// Like [`is_heavy`], for a proposal that is not encoded yet. `bytes` is the encoded size of its operations.
pub(crate) fn is_expensive_to_apply(ops: &[wire::Op], bytes: usize) -> bool {
    let is_light = |op: &wire::Op| {
        matches!(op.kind, Some(Kind::Put(_) | Kind::Delete(_) | Kind::DeleteRange(_) | Kind::Move(_) | Kind::Mark(_)))
    };
    bytes > MAX_LIGHT_PROPOSAL_BYTES || !ops.iter().all(is_light)
}

/// Returns whether applying all of `tasks` takes only one small engine write of single keys, and changes no region.
pub(crate) fn is_one_small_write(tasks: &[ApplyTask]) -> bool {
    tasks.iter().map(task_bytes).sum::<usize>() <= MAX_LIGHT_PROPOSAL_BYTES && tasks.iter().all(has_only_plain_writes)
}

/// Returns whether `task` only writes single keys of its own region.
pub(super) fn has_only_plain_writes(task: &ApplyTask) -> bool {
    let is_plain_field = |number, field: &[u8]| {
        number == COMMAND_PROPOSALS_FIELD && has_only_op_kinds(field, &[OP_PUT_FIELD, OP_DELETE_FIELD, OP_MOVE_FIELD])
    };
    let is_plain = |entry: &Entry| {
        entry.get_entry_type() == EntryType::EntryNormal && all_protobuf_fields_satisfy(&entry.data, is_plain_field)
    };
    matches!(&task.work, ApplyWork::Entries(entries) if entries.iter().all(is_plain))
}

/// Returns the memory of a task's entries.
pub(super) fn task_bytes(task: &ApplyTask) -> usize {
    match &task.work {
        ApplyWork::Entries(entries) => entries.iter().map(|entry| entry.data.len() + size_of::<Entry>()).sum(),
        ApplyWork::Destroy(_) => 0,
    }
}

/// Returns whether the encoded `proposal` has only operations whose protobuf field number is in `kinds`.
fn has_only_op_kinds(proposal: &[u8], kinds: &[u32]) -> bool {
    all_protobuf_fields_satisfy(proposal, |number, op| {
        number != PROPOSAL_OPS_FIELD || all_protobuf_fields_satisfy(op, |kind, _| kinds.contains(&kind))
    })
}

/// Returns whether `message` is well-formed, and `accepts` the number and contents of each length-delimited field.
fn all_protobuf_fields_satisfy(mut message: &[u8], accepts: impl Fn(u32, &[u8]) -> bool) -> bool {
    while !message.is_empty() {
        // The varint after the key is either the field's value or its length.
        let (Ok((number, wire_type)), Ok(varint)) = (decode_key(&mut message), decode_varint(&mut message)) else {
            return false;
        };
        match wire_type {
            WireType::Varint => {}
            WireType::LengthDelimited => match message.split_at_checked(varint as usize) {
                Some((field, rest)) if accepts(number, field) => message = rest,
                _ => return false,
            },
            _ => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::{Cf, wire::region_change};

    use super::*;
    use crate::apply::tests::{batch, entry, region};

    /// Returns whether the entry is heavy, and whether it is one small write.
    fn cost(entry: Entry) -> (bool, bool) {
        let task = ApplyTask { region: region().into(), work: ApplyWork::Entries(vec![entry.clone()]) };
        (is_heavy(&entry), is_one_small_write(&[task]))
    }

    #[test]
    fn large_proposals_and_files_are_heavy() {
        let cases = [
            (batch(|b| b.put(Cf::Data, "k".into(), "v".into())), (false, true)),
            (batch(|b| b.delete(Cf::Lock, "k".into())), (false, true)),
            (batch(|b| b.move_value((Cf::Lock, "c".into()), 4, (Cf::Data, "d".into()), "".into())), (false, true)),
            (batch(|b| b.delete_range(Cf::Data, "c".into(), "d".into())), (false, false)),
            (batch(|b| b.mark(1)), (false, false)),
            (batch(|b| b.put(Cf::Data, "k".into(), vec![0; 40_000].into())), (true, false)),
            (batch(|b| b.ingest(Cf::Data, "c".into(), "d".into(), "file".into(), proto::Timestamp(1))), (true, false)),
            (batch(|b| b.unpack("c".into(), 0, "".into())), (true, false)),
        ];
        for (batch, expected) in cases {
            let proposal = wire::Proposal { ops: batch.ops.clone(), ..Default::default() };
            assert_eq!(is_expensive_to_apply(&proposal.ops, proposal.encoded_len()), expected.0);
            assert_eq!(cost(entry(6, 1, vec![(region().epoch, batch)])), expected);
        }

        assert_eq!(cost(Entry::default()), (false, true));
        assert_eq!(cost(Entry { data: vec![0x12, 0x7f].into(), ..Entry::default() }), (true, false));
    }

    #[test]
    fn a_split_is_heavy_and_a_merge_is_not() {
        let change = |kind| {
            let change = Some(wire::RegionChange { epoch: Some(region().epoch.into()), term: 6, kind: Some(kind) });
            Entry { data: wire::Command { change, ..Default::default() }.encode_to_vec().into(), ..Entry::default() }
        };
        assert_eq!(cost(change(region_change::Kind::Split(Default::default()))), (true, false));
        assert_eq!(cost(change(region_change::Kind::CommitMerge(Default::default()))), (false, false));
    }
}
