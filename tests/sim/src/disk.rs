//! A simulated disk: its sync latency, its free space, write failures, and the data lost in a crash.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::oneshot;

use crate::runtime::World;

/// The range of a healthy disk's sync time.
const SYNC_MIN: Duration = Duration::from_micros(80);
const SYNC_MAX: Duration = Duration::from_millis(2);
/// The factor by which a slow disk's syncs take longer.
const SLOWNESS: u32 = 25;
/// The capacity of a disk, in bytes.
pub const DISK_BYTES: u64 = 1 << 40;

struct State {
    rng: ChaCha8Rng,
    slow_until: Duration,
    stalled_until: Duration,
    free_bytes: u64,
    /// If set, the next log write fails and this sender is notified.
    fail_next_write: Option<oneshot::Sender<()>>,
}

/// The timing and faults of one node's disk. It persists across the node's restarts.
#[derive(Clone)]
pub struct Disk {
    world: World,
    state: Arc<Mutex<State>>,
}

impl Disk {
    /// Creates a healthy simulated disk. Its random choices come from the simulation's random stream called `name`.
    pub fn new(world: World, name: &str) -> Disk {
        let slow_until = Duration::ZERO;
        let stalled_until = Duration::ZERO;
        let state =
            State { rng: world.rng(name), slow_until, stalled_until, free_bytes: DISK_BYTES, fail_next_write: None };
        Disk { world, state: Arc::new(Mutex::new(state)) }
    }

    /// How long the sync that starts now will take.
    pub fn sync_time(&self) -> Duration {
        let now = self.world.now();
        let mut state = self.state.lock();
        let mut time = state.rng.random_range(SYNC_MIN..SYNC_MAX);
        if state.slow_until > now {
            time *= SLOWNESS;
            self.world.count("slow syncs", 1);
        }
        if state.stalled_until > now {
            time += state.stalled_until - now;
            self.world.count("stalled syncs", 1);
        }
        time
    }

    /// Makes syncs `SLOWNESS` times slower for `duration`.
    pub fn slow_down(&self, duration: Duration) {
        self.state.lock().slow_until = self.world.now() + duration;
    }

    /// Keeps all syncs from completing for `duration`.
    pub fn stall(&self, duration: Duration) {
        self.state.lock().stalled_until = self.world.now() + duration;
    }

    /// How many bytes are free.
    pub fn free(&self) -> u64 {
        self.state.lock().free_bytes
    }

    /// Sets the free space in bytes, as if other files had filled the disk.
    pub fn fill(&self, free: u64) {
        self.state.lock().free_bytes = free;
    }

    /// Makes the next log write fail. The receiver is notified when that happens.
    pub fn fail(&self) -> oneshot::Receiver<()> {
        let (failure_sender, failed) = oneshot::channel();
        self.state.lock().fail_next_write = Some(failure_sender);
        failed
    }

    /// Returns whether the log write that begins now fails. If so, the store must crash.
    pub fn has_failed(&self) -> bool {
        let Some(failure_sender) = self.state.lock().fail_next_write.take() else { return false };
        self.world.count("failed log writes", 1);
        // Ignore a send error: the receiver may have been dropped.
        let _ = failure_sender.send(());
        true
    }

    /// Clears all faults of the disk.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.free_bytes = DISK_BYTES;
        state.fail_next_write = None;
        state.slow_until = Duration::ZERO;
        state.stalled_until = Duration::ZERO;
    }

    /// Returns how many of `unsynced` batches survive a power loss: a random prefix. A torn batch fails its checksum,
    /// and so counts as not written.
    pub fn survivors(&self, unsynced: usize) -> usize {
        if unsynced == 0 {
            return 0;
        }
        let surviving = self.state.lock().rng.random_range(0..=unsynced);
        self.world.count("unsynced batches lost", (unsynced - surviving) as u64);
        surviving
    }
}
