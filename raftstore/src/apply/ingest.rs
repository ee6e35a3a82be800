//! Applies log entries that carry SST files. Ingesting a file is durable at once, and cannot be part of the write batch
//! that advances the applied index.
//!
//! So all earlier entries are synced before a file is ingested. A crash can then leave at most this one entry partly
//! applied. After the restart the replica applies that entry again, with the same result.

use proto::Region;

use super::ApplyBatch;
use crate::{engine::EngineError, log::Position};

impl ApplyBatch<'_> {
    /// Ingests the SST files carried by the log entry being applied, after making all earlier entries durable.
    /// `first_op` is the index in `pending_ops` of this entry's first write. `previous` is the preceding entry, if it
    /// is in the same apply task.
    pub(super) fn ingest_entry_files(
        &mut self,
        region: &Region,
        previous: Option<Position>,
        first_op: usize,
    ) -> Result<(), EngineError> {
        if self.files_to_ingest.is_empty() {
            return Ok(());
        }

        // This entry's own writes must not become durable before its files, or a replay would apply them twice.
        let entry_ops = self.pending_ops.split_off(first_op);
        if let Some(position) = previous {
            self.write_apply_state(region, position);
        }
        self.flush_to_engine()?;
        self.engine.sync()?;

        self.pending_ops = entry_ops;
        for (cf, ingest) in self.files_to_ingest.drain(..) {
            self.engine.ingest_file(cf, ingest.file.clone())?;
            self.engine.observer().ingested(&ingest);
        }
        Ok(())
    }
}
