//! Applies marks: the log entries at which all replicas hash their data for a consistency check. The applier writes
//! everything applied so far and takes an engine snapshot, before it applies any later entry.

use std::sync::Arc;

use proto::Region;

use super::ApplyBatch;
use crate::{
    Applier,
    engine::EngineError,
    log::Position,
    verify::{HashTask, MAX_QUEUED_HASH_TASKS},
};

impl Applier {
    /// Returns the engine snapshots taken for replica comparison since the last call, to be hashed.
    pub fn take_marked(&self) -> Vec<HashTask> {
        std::mem::take(&mut *self.consistency_hash_tasks.lock())
    }
}

impl ApplyBatch<'_> {
    /// Takes the engine snapshots that will be hashed for the consistency checks requested by the log entry at
    /// `position`. Call it after that entry is completely applied.
    pub(super) fn snapshot_for_consistency_checks(
        &mut self,
        region: &Arc<Region>,
        position: Position,
    ) -> Result<(), EngineError> {
        if self.consistency_check_ids.is_empty() {
            return Ok(());
        }

        // Every replica must hash the state after exactly this entry, so the pending writes go to the engine first.
        if !self.has_early_checksum_bug {
            self.write_apply_state(region, position);
            self.flush_to_engine()?;
        }

        let snapshot = self.engine.snapshot();
        for id in std::mem::take(&mut self.consistency_check_ids) {
            // Limit the number of engine snapshots that wait to be hashed. Nothing collects them while the log is
            // replayed at startup, so they would pile up.
            if self.consistency_hash_tasks.len() < MAX_QUEUED_HASH_TASKS {
                self.consistency_hash_tasks.push(HashTask {
                    id,
                    region: region.clone(),
                    position,
                    snapshot: snapshot.clone(),
                });
            }
        }
        Ok(())
    }
}
