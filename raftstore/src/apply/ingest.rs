//! Applies entries that carry sorted files. The engine ingests a file outside its write batches, and durably at once.
//!
//! All earlier entries are made durable first. After a crash the state is then ahead of its applied index by this entry's files at most.
//! The entry is committed, so the replica applies the entry again, with the same result.

use proto::Region;

use super::ApplyBatch;
use crate::{engine::EngineError, log::Position};

impl ApplyBatch<'_> {
    /// Ingests the files of the entry whose operations begin at `first_op`. `previous` is the task's preceding entry.
    pub(super) fn ingest(
        &mut self,
        region: &Region,
        previous: Option<Position>,
        first_op: usize,
    ) -> Result<(), EngineError> {
        if self.files.is_empty() {
            return Ok(());
        }
        let own = self.ops.split_off(first_op);
        if let Some(position) = previous {
            self.note_applied(region, position);
        }
        self.write_so_far()?;
        self.engine.sync()?;
        self.ops = own;
        for (cf, ingest) in self.files.drain(..) {
            self.engine.ingest_file(cf, ingest.file.clone())?;
            self.engine.observer().ingested(&ingest.range());
        }
        Ok(())
    }
}
