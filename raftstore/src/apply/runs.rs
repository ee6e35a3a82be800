//! Reads and cuts runs ([`crate::engine::run`]) while entries are applied.

use std::collections::BTreeSet;

use bytes::Bytes;
use proto::Cf;

use super::ApplyBatch;
use crate::engine::{EngineError, WriteOp, run::Run};

impl ApplyBatch<'_> {
    /// Returns the run (one record for the locks of many keys) under `key`, as the writes of this batch leave it.
    pub(super) fn read_lock_run(&self, key: &Bytes) -> Result<Option<Run>, EngineError> {
        let changes_key = |op: &&WriteOp| match op {
            WriteOp::Put(cf, op_key, _) | WriteOp::Delete(cf, op_key) => *cf == Cf::Lock && op_key == key,
            WriteOp::DeleteRange(cf, start, end) => *cf == Cf::Lock && start <= key && (end.is_empty() || key < end),
        };
        match self.pending_ops.iter().rfind(changes_key) {
            Some(op) => Ok(Run::written_by(op)),
            None => Run::read(&**self.base_snapshot.get_or_init(|| self.engine.snapshot()), key),
        }
    }

    /// Cuts each run that crosses one of the sorted `bounds` at that bound. A run is one record for the locks of
    /// many keys, and is stored under the last of them.
    pub(super) fn split_run_locks_at(&mut self, bounds: &[Bytes]) -> Result<(), EngineError> {
        // The candidates are the runs in the engine that may cross a bound, and those that this batch has written.
        let index = self.base_snapshot.get_or_init(|| self.engine.snapshot()).runs();
        let old_keys = bounds.iter().flat_map(|bound| index.overlapping(bound, bound)).map(|run| run.key.clone());
        let new_keys = self.pending_ops.iter().filter_map(Run::written_by).map(|run| run.key);

        for key in BTreeSet::from_iter(old_keys.chain(new_keys)) {
            // The index may differ between replicas, so only the run itself decides.
            let crosses = |run: &Run| bounds.iter().any(|bound| run.first_key() < bound && *bound <= run.key);
            if let Some(run) = self.read_lock_run(&key)?.filter(|run| !self.has_unsplit_run_lock_bug && crosses(run)) {
                self.pending_ops.push(WriteOp::Delete(Cf::Lock, key));
                self.pending_ops
                    .extend(run.cut(bounds).into_iter().map(|run| WriteOp::Put(Cf::Lock, run.key, run.record)));
            }
        }
        Ok(())
    }
}
