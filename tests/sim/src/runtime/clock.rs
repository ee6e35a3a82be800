//! A node's clock and its task set.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use raftstore::{
    Instant, MonotonicClock,
    clock::{LeaseTime, PauseDetector},
};

use super::world::{Owner, World};

/// 2026-01-01 in milliseconds since 1970: where every wall clock starts.
pub const EPOCH_MS: u64 = 1_767_225_600_000;

/// A monotonic clock that runs a little fast or slow, and a wall clock that may jump.
#[derive(Clone)]
pub struct NodeClock {
    world: World,
    owner: Owner,
    /// The clock's drift in parts per million; negative if it is slow. It stays the same across restarts.
    drift_ppm: i64,
    /// The wall clock's offset from true time, in milliseconds.
    wall_offset_ms: Arc<AtomicI64>,
    machine_boot_id: u64,
    pauses: Arc<PauseDetector>,
}

impl NodeClock {
    /// Creates the clock that a node uses from one boot until its next crash.
    pub fn new(world: World, owner: Owner, drift_ppm: i64, wall_offset_ms: Arc<AtomicI64>) -> NodeClock {
        let machine_boot_id = world.reboot_count();
        NodeClock { machine_boot_id, world, owner, drift_ppm, wall_offset_ms, pauses: Arc::default() }
    }
}

fn apply_drift(time: Duration, ppm: i64) -> Duration {
    let nanos = time.as_nanos() as i128;
    Duration::from_nanos((nanos + nanos * i128::from(ppm) / 1_000_000) as u64)
}

/// The monotonic clock's initial value, so that nothing can rely on a clock that starts at zero.
const UPTIME: Duration = Duration::from_secs(3600);

impl NodeClock {
    /// Converts a reading of this node's drifting monotonic clock to the true simulation time. The result is too early by
    /// the pauses that the clock has missed.
    pub fn true_time(&self, instant: Instant) -> Duration {
        apply_drift(instant.0.saturating_sub(UPTIME), -self.drift_ppm)
    }
}

impl MonotonicClock for NodeClock {
    fn now(&self) -> Instant {
        Instant(UPTIME + apply_drift(self.world.running_time(self.owner), self.drift_ppm))
    }

    fn lease_time(&self) -> LeaseTime {
        // The two clocks of a real machine have the same drift.
        let start_ms = EPOCH_MS.saturating_add_signed(self.wall_offset_ms.load(Ordering::Relaxed));
        let wall = apply_drift(Duration::from_millis(start_ms) + self.world.now(), self.drift_ppm);
        self.pauses.read(&|| wall, &|| self.now())
    }
}

impl kv::Clock for NodeClock {
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.world.sleep(self.owner, apply_drift(duration, -self.drift_ppm)))
    }
    fn wall_ms(&self) -> u64 {
        let now = EPOCH_MS + self.world.now().as_millis() as u64;
        now.saturating_add_signed(self.wall_offset_ms.load(Ordering::Relaxed))
    }
    fn machine_boot_id(&self) -> Option<String> {
        Some(self.machine_boot_id.to_string())
    }
}

/// Spawns tasks that end when their node crashes. Tasks of the harness never end early.
#[derive(Clone)]
pub struct NodeSpawn {
    /// The simulation in which the tasks run.
    pub world: World,
    /// The owner of the spawned tasks: either a node, whose crash ends them, or the test harness.
    pub owner: Owner,
}

impl kv::Spawn for NodeSpawn {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.world.spawn(self.owner, task);
    }
}
