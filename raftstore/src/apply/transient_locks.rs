//! Leaves out of an engine batch the locks that it both writes and deletes. Pure logic, without I/O.
//!
//! The stored locks of a commit over several regions live for a millisecond, and are two of its three writes. A follower
//! that gets its appends in batches, or catches up, applies a lock and its end together. No snapshot can see such a lock,
//! and no crash can keep it, because the batch is atomic.

use std::collections::HashMap;

use proto::Cf;

use crate::engine::WriteOp;

/// Removes the operations on each lock that `ops` write and finally delete. The last deletion stays if the key
/// `had_lock` before the batch.
pub(super) fn remove_transient_locks(ops: &mut Vec<WriteOp>, mut had_lock: impl FnMut(&[u8]) -> bool) {
    let is_put = |op: &WriteOp| matches!(op, WriteOp::Put(Cf::Lock, ..));
    if !ops.iter().skip_while(|op| !is_put(op)).any(|op| matches!(op, WriteOp::Delete(Cf::Lock, _))) {
        return;
    }

    // For each key, the position of its last operation if that is a deletion.
    let mut final_deletions = HashMap::<&[u8], Option<usize>>::with_capacity(ops.len() / 2);
    let mut is_kept = vec![true; ops.len()];
    for (position, op) in ops.iter().enumerate().rev() {
        let (WriteOp::Put(Cf::Lock, key, _) | WriteOp::Delete(Cf::Lock, key)) = op else { continue };
        let final_deletion = *final_deletions.entry(key).or_insert((!is_put(op)).then_some(position));
        if let Some(deletion) = final_deletion.filter(|deletion| *deletion > position) {
            is_kept[position] = false;
            is_kept[deletion] = is_kept[deletion] && had_lock(key);
        }
    }

    let mut is_kept = is_kept.into_iter();
    ops.retain(|_| is_kept.next() == Some(true));
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::engine::{Engine, WriteBatch, memory::MemoryEngine};

    fn put(key: &'static str, value: &'static str) -> WriteOp {
        WriteOp::Put(Cf::Lock, key.into(), value.into())
    }

    fn delete(key: &'static str) -> WriteOp {
        WriteOp::Delete(Cf::Lock, key.into())
    }

    #[test]
    fn a_lock_and_its_commit_leave_only_the_version() {
        let version = WriteOp::Put(Cf::Data, "a".into(), "1".into());
        let mut ops = vec![put("a", "1"), put("b", "1"), put("c", "2"), version.clone(), delete("a"), delete("c")];
        remove_transient_locks(&mut ops, |key| key == b"c");
        assert_eq!(ops, [put("b", "1"), version, delete("c")]);
    }

    #[test]
    fn every_short_batch_has_the_same_effect() {
        let range_deletion = WriteOp::DeleteRange(Cf::Lock, "a".into(), "b".into());
        let choices = [put("a", "1"), put("a", "2"), delete("a"), put("b", "1"), delete("b"), range_deletion];
        let locks_after = |ops: &[WriteOp]| -> [Option<Bytes>; 2] {
            let engine = MemoryEngine::new();
            engine.write(WriteBatch { ops: ops.to_vec() }).unwrap();
            [b"a", b"b"].map(|key| engine.snapshot().get(Cf::Lock, key).unwrap())
        };

        for number in 0..choices.len().pow(5) {
            // The first operation is an earlier batch.
            let ops =
                Vec::from_iter((0..5).map(|digit| choices[number / choices.len().pow(digit) % choices.len()].clone()));
            let before = locks_after(&ops[..1]);
            let mut shortened = ops[1..].to_vec();
            remove_transient_locks(&mut shortened, |key| before[usize::from(key == b"b")].is_some());
            assert_eq!(locks_after(&[&ops[..1], &shortened].concat()), locks_after(&ops), "{ops:?}");
        }
    }
}
