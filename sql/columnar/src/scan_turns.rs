//! Limits how many runs read ahead at a time.
//!
//! Each partition of a scan holds a few pages and batches, which no pool counts. That is some tens of MiB for a run, so
//! hundreds of sessions must not all have one.
//!
//! A run that streams keeps them for as long as its client likes. So if too many do, it is left to the row executor,
//! which reads one page at a time. Any other run ends by itself, so a large one waits for a turn. While the process has
//! memory to spare, runs also start without one, a few each second, so that long queries shut no other out.

use std::{sync::LazyLock, time::Duration};

use catalog::error::SqlResult;
use datafusion::{common::tree_node::TreeNodeRecursion, logical_expr::LogicalPlan};
use memory::{MemoryPressure, Meter};
use tokio::{
    sync::{Mutex, Semaphore, SemaphorePermit},
    time::timeout,
};

use crate::estimate;

/// What the partitions of a run may hold, in bytes.
const RUN_BYTES: usize = 24 << 20;
/// A run whose scans return fewer bytes, by the statistics, needs no turn.
const LARGE_SCAN_BYTES: f64 = 4e6;
/// The pause between two starts without a turn. In that time the memory of the first one shows.
const EXTRA_START_INTERVAL: Duration = Duration::from_millis(100);
/// How long a run waits for its turn. Memory may stay short, and those that have a turn may wait for runs of their own.
const MAX_WAIT: Duration = Duration::from_secs(20);

static STREAMS: LazyLock<Semaphore> = LazyLock::new(turns);
static LARGE_RUNS: LazyLock<Semaphore> = LazyLock::new(turns);

/// A run's right to read ahead, until it is dropped.
pub type Turn = Option<SemaphorePermit<'static>>;

/// Returns as many turns as fit into a quarter of the process's memory.
fn turns() -> Semaphore {
    let limit_bytes = memory::meter().map_or(usize::MAX, |meter| meter.limit_bytes());
    Semaphore::new((limit_bytes / 4 / RUN_BYTES).max(1))
}

/// Returns the turn of a run that streams its result. Fails with 53200 if none is free.
pub fn try_stream() -> SqlResult<Turn> {
    STREAMS.try_acquire().map(Some).map_err(|_| memory::out_of_memory())
}

/// Waits until a run of `plan` that does not stream may start. Fails with 53200 after [`MAX_WAIT`].
pub async fn await_turn(plan: &LogicalPlan) -> SqlResult<Turn> {
    let Some(meter) = memory::meter().filter(|_| scanned_bytes(plan) >= LARGE_SCAN_BYTES) else { return Ok(None) };
    timeout(MAX_WAIT, queue_for_turn(meter)).await.map_err(|_| memory::out_of_memory())
}

async fn queue_for_turn(meter: &dyn Meter) -> Turn {
    static QUEUE: Mutex<()> = Mutex::const_new(());
    let _first_in_queue = QUEUE.lock().await;
    loop {
        if let Ok(turn) = timeout(EXTRA_START_INTERVAL, LARGE_RUNS.acquire()).await {
            return turn.ok();
        }
        if meter.pressure(RUN_BYTES).0 != MemoryPressure::Critical {
            return None;
        }
    }
}

fn scanned_bytes(plan: &LogicalPlan) -> f64 {
    let mut bytes = 0.0;
    let walk = plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            bytes += estimate::rows_read(scan) * estimate::row_bytes(scan) as f64;
        }
        Ok(TreeNodeRecursion::Continue)
    });
    walk.map_or(f64::INFINITY, |_| bytes)
}
