//! A DataFusion memory pool that takes its memory from the node-wide pool, which the row executor uses too.

use std::{fmt, sync::Arc};

use arrow::array::RecordBatch;
use datafusion::{
    common::{DataFusionError, Result},
    execution::{
        TaskContext,
        disk_manager::DiskManagerBuilder,
        memory_pool::{FairSpillPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation},
        runtime_env::RuntimeEnv,
    },
    prelude::SessionConfig,
};
use table::spill::SpillSpace;

use crate::{spill_files::SpillFiles, state};

/// The maximum memory that a sort reserves for merging its spill files.
const MERGE_BYTES: usize = 10 << 20;

/// Returns the memory of a batch's rows, in bytes. Aggregates and sorts return many slices that share the buffers of
/// one large batch, and each counts only its own part.
pub fn batch_bytes(batch: &RecordBatch) -> Result<usize> {
    let sizes = batch.columns().iter().map(|column| column.to_data().get_slice_memory_size());
    Ok(size_of::<RecordBatch>() + sizes.sum::<Result<usize, _>>()?)
}

/// Builds DataFusion's task context for one query on this node: its settings, memory pool and temporary files. It
/// registers no functions, because a physical plan never looks them up by name.
pub fn task_context(space: &SpillSpace) -> Result<TaskContext> {
    static ENVIRONMENT: std::sync::LazyLock<RuntimeEnv> = std::sync::LazyLock::new(RuntimeEnv::default);

    let mut options = state::options();
    options.execution.sort_spill_reservation_bytes = MERGE_BYTES.min(space.limit() / 16);
    // Sort the buffered rows as one batch, because merging many batches would double the memory needed.
    options.execution.sort_in_place_threshold_bytes = space.limit();

    let mut environment = ENVIRONMENT.clone();
    environment.memory_pool = Arc::new(SharedPool::new(space.clone()));
    let disk = DiskManagerBuilder::default().with_temp_file_factory(Arc::new(SpillFiles::new(space.clone())));
    environment.disk_manager = Arc::new(disk.build()?);
    Ok(context_of(SessionConfig::from(options), Arc::new(environment)))
}

/// Returns a task context with these settings and resources, and no functions.
pub fn context_of(config: SessionConfig, environment: Arc<RuntimeEnv>) -> TaskContext {
    let (scalar, higher, aggregate, window) = Default::default();
    TaskContext::new(None, String::new(), config, scalar, higher, aggregate, window, environment)
}

/// The DataFusion memory pool of one query execution. Its reservations also count against the node-wide `space`.
#[derive(Debug)]
pub struct SharedPool {
    /// Divides the run's memory fairly among its operators, once a third of it is in use.
    fair_pool: FairSpillPool,
    space: SpillSpace,
}

impl SharedPool {
    /// Creates the pool of one run. It takes at most three quarters of the node's working memory, so that other
    /// statements can still sort in memory.
    pub fn new(space: SpillSpace) -> Self {
        SharedPool { fair_pool: FairSpillPool::new(space.limit() / 4 * 3), space }
    }
}

impl fmt::Display for SharedPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.fair_pool)
    }
}

impl MemoryPool for SharedPool {
    fn name(&self) -> &str {
        "shared"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.fair_pool.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.fair_pool.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, bytes: usize) {
        self.fair_pool.grow(reservation, bytes);
        self.space.grow(bytes);
    }

    fn shrink(&self, reservation: &MemoryReservation, bytes: usize) {
        self.fair_pool.shrink(reservation, bytes);
        self.space.shrink(bytes);
    }

    fn try_grow(&self, reservation: &MemoryReservation, bytes: usize) -> Result<()> {
        // Each partition of each operator has an equal share, which is small in a large plan. Most never use theirs.
        if self.reserved() + bytes <= self.space.limit() / 4 {
            self.fair_pool.grow(reservation, bytes)
        } else {
            self.fair_pool.try_grow(reservation, bytes)?
        }

        if self.space.try_grow(bytes) {
            return Ok(());
        }
        self.fair_pool.shrink(reservation, bytes);
        Err(DataFusionError::ResourcesExhausted("other statements hold the memory".to_owned()))
    }

    fn reserved(&self) -> usize {
        self.fair_pool.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        self.fair_pool.memory_limit()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_side_lacks_what_the_other_holds() {
        let space = SpillSpace::in_memory(1600);
        let pool: Arc<dyn MemoryPool> = Arc::new(SharedPool::new(space.clone()));
        let join = MemoryConsumer::new("join").register(&pool);
        let mut sort = space.reservation();
        assert!(join.try_grow(1000).is_ok() && !sort.try_resize(900));
        join.free();
        assert!(sort.try_resize(900) && join.try_grow(1000).is_err());
        assert_eq!(pool.reserved(), 0);
    }
}
