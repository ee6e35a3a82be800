//! The thread for slow background work: syncing the state engine, purging the log, polling the disk, repairs.

use std::{
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError, SyncSender},
    },
    time::Duration,
};

use proto::wire::DiskRoom;
use tracing::debug;

use super::{Drivers, ThreadJoinGuard, monitor::EngineWork};
use crate::{DEFAULT_DISK_RESERVE, Event, StoreHandle, TIGHT_DISK_MARGIN, engine::Engine};

/// The interval between checks of the free disk space. It is short enough that writes cannot use up half of the store's
/// disk reserve between two checks.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The space of deleted records is reclaimed at every so many checks of the disk: about every ten seconds.
const DISK_CHECKS_PER_SPACE_RECLAIM: u64 = 40;

/// Owns the maintenance thread. Dropping it ends the thread.
pub(super) struct MaintenanceThread {
    pub(super) engine_sync_trigger: EngineSyncTrigger,
    _thread: ThreadJoinGuard,
}

/// Asks the maintenance thread to sync the state engine and purge the log.
#[derive(Clone)]
pub(super) struct EngineSyncTrigger(SyncSender<MaintenanceCommand>);

enum MaintenanceCommand {
    SyncAndPurge,
    End,
}

impl EngineSyncTrigger {
    /// Requests a sync and purge. The channel is never full, because the store requests only one at a time.
    pub(super) fn request_engine_sync(&self) {
        if self.0.try_send(MaintenanceCommand::SyncAndPurge).is_err() {
            debug!("the upkeep thread has ended");
        }
    }
}

/// Compacts one deleted range at a time, on a thread of its own, so that the disk is still watched and synced
/// meanwhile. Dropping it waits for that thread, which keeps the engine open.
#[derive(Default)]
struct RangeCompaction(ThreadJoinGuard);

impl RangeCompaction {
    fn start_if_idle(&mut self, engine: &Arc<dyn Engine>, free_bytes: u64) {
        let ThreadJoinGuard(running) = &mut self.0;
        if running.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }

        let engine = Arc::clone(engine);
        let compact = move || {
            if let Err(error) = engine.compact_deleted_range(free_bytes) {
                debug!(%error, "a deleted range was not compacted");
            }
        };
        // If no thread can be started, the next check of the disk tries again.
        *running = std::thread::Builder::new().name("store-reclaim".into()).spawn(compact).ok();
    }
}

impl MaintenanceThread {
    /// Starts the thread. It polls the disk's free space and damage, and syncs the state engine on request.
    pub(super) fn start(drivers: &Drivers, handle: StoreHandle, work: Arc<EngineWork>) -> std::io::Result<Self> {
        // The channel needs room for only two commands: one `SyncAndPurge` and the final `End`.
        let (sender, commands) = mpsc::sync_channel(2);
        let engine = drivers.engine.clone();
        let log = drivers.log.clone();
        let clock = drivers.clock.clone();
        let failed = drivers.failed.clone();
        let free_bytes = drivers.free_bytes.clone();

        let run = move || -> Result<(), String> {
            let mut is_damaged = false;
            let mut needs_replacement = false;
            let mut checks = 0_u64;
            let mut range_compaction = RangeCompaction::default();
            loop {
                let free_disk_bytes = free_bytes();
                handle.disk_free(free_disk_bytes);
                // Compactions stop, because one that reads a damaged block makes all later writes fail.
                if !is_damaged && engine.damage().is_set() {
                    is_damaged = true;
                    engine.pause_compactions().map_err(|e| format!("pausing the compactions failed: {e}"))?;
                }

                if !needs_replacement && engine.damage().needs_replacement() {
                    needs_replacement = true;
                    handle.mark_damaged();
                }

                // A repair writes records again before any space is freed.
                if is_damaged
                    && handle.disk_room() == DiskRoom::Enough
                    && let Err(error) = handle.repair_table()
                {
                    tracing::warn!(%error, "a step in the repair of a damaged file has failed, and is tried again");
                }

                checks += 1;
                // A compaction needs space before it frees any.
                let may_compact = !is_damaged && handle.debt() == 0 && handle.disk_room() != DiskRoom::None;
                if may_compact
                    && checks.is_multiple_of(DISK_CHECKS_PER_SPACE_RECLAIM)
                    && let Err(error) = engine.reclaim_space()
                {
                    debug!(%error, "the space of deleted records was not reclaimed");
                }

                let is_tight = handle.disk_room() != DiskRoom::Enough
                    || free_disk_bytes < DEFAULT_DISK_RESERVE + TIGHT_DISK_MARGIN;
                if !is_damaged && is_tight && engine.has_deleted_ranges() {
                    range_compaction.start_if_idle(&engine, free_disk_bytes);
                }

                match commands.recv_timeout(DISK_CHECK_INTERVAL) {
                    Ok(MaintenanceCommand::SyncAndPurge) => {
                        let synced = work.sync.time(clock.now(), || engine.sync());
                        synced.map_err(|e| format!("syncing the state failed: {e}"))?;
                        log.purge().map_err(|e| format!("purging the Raft log failed: {e}"))?;
                        handle.complete(Event::MaintenanceDone);
                    }
                    Ok(MaintenanceCommand::End) | Err(RecvTimeoutError::Disconnected) => {
                        // Sync on shutdown, so that the next start has little log to replay.
                        return engine.sync().map_err(|e| format!("syncing the state failed: {e}"));
                    }
                    Err(RecvTimeoutError::Timeout) => {}
                }
            }
        };

        let thread = drivers.tasks.spawn_vital_thread("store-upkeep", failed, run)?;
        Ok(MaintenanceThread { engine_sync_trigger: EngineSyncTrigger(sender), _thread: ThreadJoinGuard(Some(thread)) })
    }
}

impl Drop for MaintenanceThread {
    fn drop(&mut self) {
        // The thread may have ended already.
        let _ = self.engine_sync_trigger.0.send(MaintenanceCommand::End);
    }
}
