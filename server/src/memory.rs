//! `--memory`: the process's memory limit, and how it is divided.
//!
//! | use | share of the limit | when exceeded |
//! |---|---|---|
//! | sorts, aggregates, joins, cursors, trigger queues | 1/4, or less while the process is short of memory | spill to disk |
//! | graphs of vector indexes, then column blocks | 1/4 | searches and scans read the row store |
//! | row cache | 1/16, and what graphs and column blocks do not use | eviction |
//! | keys of recent writes, while a change feed is read | 1/64 | the feed scans the tables |
//! | RocksDB's block cache | 1/8 | eviction |
//! | RocksDB's memtables | 3/32, 192 MiB at most | flush |
//! | charges: what sessions keep, catalogs, requests and answers | 1/2 | 53200, or a wait |
//! | of those, long messages of clients, while they arrive | 3/8 | 53200 for the one that has stalled for longest |
//! | what waits for clients that have stalled | 1/8, or 1/4 while memory is plentiful | 53200 |
//!
//! Locks, write buffers and cached plans use what is left. [`Budget::enforce`] bounds them by the resident memory of the whole process.

use std::{
    ffi::{CStr, c_void},
    ptr::null_mut,
    str::FromStr,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use memory::MemoryPressure;
use node::Node;
use parking_lot::Mutex;
use platform::{descriptors::Descriptors, memory::ResidentMemory};
use raftstore::engine::rocks::RocksOptions;

/// The smallest allowed `--memory`, in bytes. With less, a node's fixed overhead would leave nothing for caches and
/// queries.
const LEAST_BYTES: usize = 512 << 20;
/// Transactions are refused more memory once the process uses 7/8 of its limit; this is the numerator. The last eighth
/// is headroom for growth between two checks.
const REFUSE_AT_EIGHTHS: usize = 7;

/// Operators spill rather than take the process beyond this many eighths of its limit. Caches that can be dropped do not
/// count as use. The distance to `REFUSE_AT_EIGHTHS` is left to statements that cannot spill.
const SPILL_AT_EIGHTHS: usize = 6;

/// The memory use at which pressure counts as high and as critical, in eighths of the limit. The columnar cache and the
/// row cache are not counted as use.
const PRESSURE_AT_EIGHTHS: (usize, usize) = (3, 5);

/// RocksDB may keep one file open for each so many bytes of the limit.
const BYTES_PER_OPEN_FILE: usize = 256 << 10;

/// The interval at which [`watch`] checks the memory use of the process.
const WATCH_PAUSE: Duration = Duration::from_millis(250);
/// After this many checks, [`watch`] evicts the rows of system tables that nobody has read meanwhile.
const CHECKS_PER_EVICTION: u32 = 60;

/// The memory of one process, in bytes, and the number of nodes that share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    bytes: usize,
    nodes: usize,
}

impl FromStr for Budget {
    type Err = anyhow::Error;

    /// Parses a size with a unit, between 512 MiB and 64 TiB.
    fn from_str(text: &str) -> anyhow::Result<Budget> {
        let bytes = proto::units::parse_size(text, None, LEAST_BYTES as u64..=64 << 40)?;
        Ok(Budget { bytes: bytes.try_into()?, nodes: 1 })
    }
}

impl Default for Budget {
    /// Returns the default memory limit: a quarter of the memory of the machine or cgroup. If that is under 2 GiB,
    /// the limit is 2 GiB or three quarters of the memory, whichever is less.
    fn default() -> Budget {
        let all = available_bytes();
        Budget { bytes: (all / 4).max((all / 4 * 3).min(2 << 30)).max(LEAST_BYTES), nodes: 1 }
    }
}

/// Returns how much memory the kernel lets the process have, in bytes.
fn available_bytes() -> usize {
    machine_bytes().min(platform::cgroup::Cgroups::of_this_process().memory_limit().unwrap_or(usize::MAX))
}

impl Budget {
    /// Returns the same limit, divided among `nodes` nodes in one process.
    pub fn shared_by(self, nodes: usize) -> Budget {
        Budget { nodes, ..self }
    }
    /// Returns the process's memory limit, in bytes.
    pub fn bytes(self) -> usize {
        self.bytes
    }
    /// Returns the memory budget for all sorts, aggregates and joins of the process, in bytes.
    pub fn queries(self) -> usize {
        self.bytes / 4
    }
    /// Returns the memory limits of one node's column blocks, row cache and index of recent writes.
    pub fn caches(self) -> kv::CacheLimits {
        let node_bytes = self.bytes / self.nodes;
        kv::CacheLimits {
            blocks: kv::BlockLimits { memory_bytes: node_bytes / 4, ..Default::default() },
            rows: kv::RowCacheLimits { memory_bytes: node_bytes / 16, ..Default::default() },
            feed: kv::FeedLimits { memory_bytes: node_bytes / 64, ..Default::default() },
            read_leases: kv::ReadLeaseLimits::default(),
        }
    }
    /// The sizes of one node's RocksDB block cache and memtables, and the number of its open files.
    pub fn rocks(self) -> RocksOptions {
        let node_bytes = self.bytes / self.nodes;
        let default = RocksOptions::default();
        let descriptors = Descriptors::of_process().table_files() / self.nodes;
        let open_files = descriptors.min(node_bytes / BYTES_PER_OPEN_FILE);
        RocksOptions {
            open_files: open_files.try_into().unwrap_or(i32::MAX),
            // RocksDB maps the cache's whole table at once, and aborts the process if the kernel refuses that.
            block_cache_bytes: (node_bytes / 8).min(machine_bytes()),
            memtable_bytes: default.memtable_bytes.min(node_bytes / 32),
            ..default
        }
    }
    /// The memory budget for large protocol messages from one node's SQL clients, in bytes.
    pub fn messages(self) -> usize {
        self.bytes / 8 * 3 / self.nodes
    }

    /// Starts enforcing the limit. Under memory pressure, large statements take turns to allocate. Near the limit they
    /// fail with SQLSTATE 53200, after `node` has dropped its caches. Warns if the limit is above what the process may use.
    pub fn enforce(self, node: &Arc<Node>) {
        let available_bytes = available_bytes();
        if self.bytes > available_bytes {
            tracing::warn!(
                limit_bytes = self.bytes,
                available_bytes,
                "--memory is above the memory of the machine or cgroup, so the kernel may kill the process before the limit applies"
            );
        }

        PROCESS.limit.store(self.bytes, Ordering::Relaxed);
        PROCESS.nodes.lock().push(Arc::downgrade(node));
        memory::measure_with(&PROCESS);
    }
}

/// Returns the physical memory of the machine, in bytes.
fn machine_bytes() -> usize {
    let machine = rustix::system::sysinfo();
    machine.totalram as usize * machine.mem_unit as usize
}

/// Periodically checks the process's memory use, and frees caches near the limit. This is needed because serving
/// requests from other nodes allocates memory without any such check.
///
/// It also lets jemalloc return the pages that have been free for some seconds. By itself jemalloc does that only during
/// later allocations from the same arena, so an idle node would keep them for ever.
pub async fn watch() {
    for check in (0..CHECKS_PER_EVICTION).cycle() {
        kv::Clock::sleep(&platform::clock::SystemClock, WATCH_PAUSE).await;
        if check == 0 {
            for service in PROCESS.services() {
                service.evict_unread_system_rows();
            }
        }
        run_jemalloc_command(c"arena.4096.decay");
        memory::Meter::lacks(&PROCESS, 0);
    }
}

struct ProcessMemory {
    limit: AtomicUsize,
    nodes: Mutex<Vec<Weak<Node>>>,
}

static PROCESS: ProcessMemory = ProcessMemory { limit: AtomicUsize::new(usize::MAX), nodes: Mutex::new(Vec::new()) };

impl ProcessMemory {
    /// Returns `count` eighths of the limit, in bytes.
    fn eighths_of_limit(&self, count: usize) -> usize {
        self.limit.load(Ordering::Relaxed) / 8 * count
    }

    fn services(&self) -> Vec<kv::Service> {
        self.nodes.lock().iter().filter_map(|node| node.upgrade()?.kv_service().cloned()).collect()
    }

    /// Returns the resident bytes that count for the limit. The program's own pages do so beyond a fifth of it, which is
    /// the margin that a container is told to leave.
    fn resident_bytes(&self) -> usize {
        let resident = ResidentMemory::now();
        resident.anonymous_bytes + resident.file_bytes.saturating_sub(self.limit.load(Ordering::Relaxed) / 5)
    }

    /// Returns the resident bytes, without the caches that are dropped at the limit.
    fn used_bytes(&self) -> usize {
        let cached = |service: &kv::Service| service.block_bytes() + service.graph_bytes() + service.row_cache_bytes();
        self.resident_bytes().saturating_sub(self.services().iter().map(cached).sum())
    }
}

impl memory::Meter for ProcessMemory {
    fn pressure(&self, more: usize) -> (MemoryPressure, usize) {
        let used = self.used_bytes();
        let pressure = match used.saturating_add(more) {
            after if after >= self.eighths_of_limit(PRESSURE_AT_EIGHTHS.1) => MemoryPressure::Critical,
            after if after >= self.eighths_of_limit(PRESSURE_AT_EIGHTHS.0) => MemoryPressure::High,
            _ => MemoryPressure::Low,
        };
        (pressure, used)
    }

    fn limit_bytes(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    fn operator_headroom(&self) -> isize {
        self.eighths_of_limit(SPILL_AT_EIGHTHS).cast_signed() - self.used_bytes().cast_signed()
    }

    #[allow(unsafe_code)]
    fn thread_bytes(&self) -> i64 {
        thread_local! {
            static COUNTERS: Option<(*const u64, *const u64)> = thread_counter(c"thread.allocatedp").zip(thread_counter(c"thread.deallocatedp"));
        }
        // SAFETY: jemalloc keeps both counters for the life of this thread, and only this thread writes them.
        COUNTERS.with(|counters| {
            counters.map_or(0, |(allocated, freed)| unsafe {
                allocated.read_volatile().wrapping_sub(freed.read_volatile()) as i64
            })
        })
    }

    fn release_unused_stack(&self) {
        platform::memory::release_unused_stack();
    }

    fn release_free_pages(&self) {
        run_jemalloc_command(c"arena.4096.purge");
    }

    fn lacks(&self, more: usize) -> bool {
        let Some(room) = self.eighths_of_limit(REFUSE_AT_EIGHTHS).checked_sub(more) else { return true };
        let lacks_after_purge = || {
            self.release_free_pages();
            self.resident_bytes() > room
        };

        if self.resident_bytes() <= room || !lacks_after_purge() {
            return false;
        }

        for service in self.services().iter() {
            service.drop_caches();
        }
        lacks_after_purge()
    }
}

/// Returns a pointer to one of jemalloc's allocation counters for this thread. The crate `tikv-jemalloc-ctl` is not
/// used, because it offers them only with jemalloc's statistics enabled, which slows every allocation.
#[allow(unsafe_code)]
fn thread_counter(name: &CStr) -> Option<*const u64> {
    let mut counter = std::ptr::null::<u64>();
    let mut size = size_of::<*const u64>();
    // SAFETY: jemalloc writes at most `size` bytes, and for every `name` that callers pass it writes a pointer.
    let failed = unsafe {
        tikv_jemalloc_sys::mallctl(name.as_ptr(), (&raw mut counter).cast::<c_void>(), &mut size, null_mut(), 0)
    };
    (failed == 0).then_some(counter)
}

/// Runs a command of jemalloc that has no argument and no result. In `name`, the arena 4096 means all arenas.
#[allow(unsafe_code)]
fn run_jemalloc_command(name: &CStr) {
    // SAFETY: no pointer is passed but the name.
    unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_need_a_unit_and_a_sane_value() {
        assert_eq!("1.5GiB".parse::<Budget>().unwrap().bytes(), 1536 << 20);
        for wrong in ["4096", "1MiB", "-1G", "GiB", "1e30G"] {
            assert!(wrong.parse::<Budget>().is_err(), "{wrong}");
        }
    }
}
