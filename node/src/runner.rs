//! Runs the store's state machine (`StoreCore`): on threads in production, and on events in the simulator.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use raftstore::{
    StoreCore, StoreHandle, Transport,
    driver::{Drivers, RunningStore, tasks::TaskRegistry},
    engine::Engine,
    log::LogEngine,
};

use crate::DiskSpace;

/// Returns the size and free space of the store's disk.
pub type DiskProbe = Arc<dyn Fn() -> DiskSpace + Send + Sync>;

/// Returns the CPU time of this process so far, divided by the number of CPU cores that it counts as its own.
pub type CpuProbe = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Runs the store's state machine (`StoreCore`) until the node stops. Production uses threads, and tests may use the
/// simulator.
pub trait StoreRunner: Send + Sync + 'static {
    /// Starts to run the store's state machine. Fails with the reason if it cannot.
    fn run(&self, core: StoreCore, handle: StoreHandle, transport: Arc<dyn Transport>) -> Result<(), String>;
}

/// Runs a store on `raftstore`'s threads.
pub struct StoreThreads {
    /// The engine that holds the applied state of all regions.
    pub engine: Arc<dyn Engine>,
    /// The engine that stores the Raft logs of all regions.
    pub log: Arc<dyn LogEngine>,
    /// The node's clock.
    pub clock: Arc<dyn kv::Clock>,
    /// Reports the space of the store's disk.
    pub disk: DiskProbe,
    /// Called with the reason when the store has failed. The process must then exit.
    pub failed: Arc<dyn Fn(String) + Send + Sync>,
    tasks: Arc<TaskRegistry>,
    running: Mutex<Option<RunningStore>>,
}

impl StoreThreads {
    /// Creates the runner without starting its threads, which `tasks` will supervise.
    pub fn new(
        engine: Arc<dyn Engine>,
        log: Arc<dyn LogEngine>,
        clock: Arc<dyn kv::Clock>,
        disk: DiskProbe,
        failed: Arc<dyn Fn(String) + Send + Sync>,
        tasks: Arc<TaskRegistry>,
    ) -> Self {
        StoreThreads { engine, log, clock, disk, failed, tasks, running: Mutex::new(None) }
    }

    /// Stops the store's threads. Requests that are still pending fail with an "outcome unknown" error.
    pub fn stop(&self) {
        // Take the store out first: joining its threads under the lock would block a second caller.
        let running = self.running.lock().take();
        drop(running);
    }
}

impl StoreRunner for StoreThreads {
    fn run(&self, core: StoreCore, handle: StoreHandle, transport: Arc<dyn Transport>) -> Result<(), String> {
        let disk = self.disk.clone();
        let drivers = Drivers {
            engine: self.engine.clone(),
            log: self.log.clone(),
            transport,
            clock: self.clock.clone(),
            free_bytes: Arc::new(move || disk().available_bytes),
            failed: self.failed.clone(),
            tasks: self.tasks.clone(),
        };

        let store = RunningStore::start(core, handle, drivers).map_err(|e| format!("no thread for the store: {e}"))?;
        *self.running.lock() = Some(store);
        Ok(())
    }
}
