//! Who runs the store core: threads in production, events in the simulator.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use raftstore::{
    StoreCore, StoreHandle, Transport,
    driver::{Drivers, RunningStore},
    engine::Engine,
    log::LogEngine,
};

use crate::DiskSpace;

/// Tells how much room the disk under the store has.
pub type DiskProbe = Arc<dyn Fn() -> DiskSpace + Send + Sync>;

/// Tells the CPU time of this process so far, divided by the cores that it may use.
pub type CpuProbe = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Takes the core once its records are on disk, and turns it until the node ends.
pub trait StoreRunner: Send + Sync + 'static {
    /// Starts to run the core. The reason, when it can't.
    fn run(&self, core: StoreCore, handle: StoreHandle, transport: Arc<dyn Transport>) -> Result<(), String>;
}

/// Runs a store on `raftstore`'s threads.
pub struct StoreThreads {
    /// The state.
    pub engine: Arc<dyn Engine>,
    /// The Raft log.
    pub log: Arc<dyn LogEngine>,
    /// Time.
    pub clock: Arc<dyn kv::Clock>,
    /// The disk under the store.
    pub disk: DiskProbe,
    /// Called when the store can't go on; the process must end.
    pub failed: Arc<dyn Fn(String) + Send + Sync>,
    running: Mutex<Option<RunningStore>>,
}

impl StoreThreads {
    /// Threads that are not started yet.
    pub fn new(
        engine: Arc<dyn Engine>,
        log: Arc<dyn LogEngine>,
        clock: Arc<dyn kv::Clock>,
        disk: DiskProbe,
        failed: Arc<dyn Fn(String) + Send + Sync>,
    ) -> Self {
        StoreThreads { engine, log, clock, disk, failed, running: Mutex::new(None) }
    }

    /// Stops the threads; whoever waits for the store learns that outcomes are unknown.
    pub fn stop(&self) {
        // Taken out first: joining threads under the lock would hold up a second caller.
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
        };
        let store = RunningStore::start(core, handle, drivers).map_err(|e| format!("no thread for the store: {e}"))?;
        *self.running.lock() = Some(store);
        Ok(())
    }
}
