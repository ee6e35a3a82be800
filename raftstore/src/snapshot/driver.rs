//! Executes a store's snapshot tasks outside the store loop, and reports their completion as events.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::RegionId;
use tracing::{error, info, warn};

use super::{InstallError, Outcome, OutgoingSnapshot, SnapshotInstaller, SnapshotMeta, install};
use crate::{
    StoreHandle, Transport,
    config::Planted,
    effect::{Event, SendTask, SnapshotId, SnapshotTask},
    engine::{Engine, EngineError, check_parts},
    log::LogEngine,
};

/// A locally built snapshot. Its files are deleted when the last reference is dropped.
pub(super) struct GeneratedSnapshot {
    engine: Arc<dyn Engine>,
    folder: String,
    pub(super) meta: SnapshotMeta,
}

impl GeneratedSnapshot {
    pub(super) fn read_file_block(&self, file: &str, offset: u64, max_bytes: usize) -> Result<Bytes, EngineError> {
        self.engine.files().read(&self.folder, file, offset, max_bytes)
    }
}

impl Drop for GeneratedSnapshot {
    fn drop(&mut self) {
        remove_snapshot_folder(&*self.engine, &self.folder);
    }
}

fn remove_snapshot_folder(engine: &dyn Engine, folder: &str) {
    if let Err(error) = engine.files().remove(folder) {
        warn!(folder, %error, "files of a snapshot are left until the next start");
    }
}

/// Builds, sends, installs and deletes snapshots for one store.
pub struct SnapshotDriver {
    engine: Arc<dyn Engine>,
    log_engine: Arc<dyn LogEngine>,
    transport: Arc<dyn Transport>,
    store_handle: StoreHandle,
    generated_snapshots: Mutex<BTreeMap<SnapshotId, Arc<GeneratedSnapshot>>>,
}

impl SnapshotDriver {
    /// Creates the driver for the store behind `handle`.
    pub fn new(
        engine: Arc<dyn Engine>,
        log: Arc<dyn LogEngine>,
        transport: Arc<dyn Transport>,
        handle: StoreHandle,
    ) -> Self {
        SnapshotDriver {
            engine,
            log_engine: log,
            transport,
            store_handle: handle,
            generated_snapshots: Mutex::default(),
        }
    }

    /// Runs a task to completion. An error means that the store must stop.
    pub fn run(&self, task: SnapshotTask) -> Result<(), InstallError> {
        let Some(mut installer) = self.start(task) else { return Ok(()) };
        while !installer.step()? {}
        self.taken(&installer);
        Ok(())
    }

    /// Runs a snapshot task. If the task is an installation, returns its installer instead of running it. The caller
    /// then runs the installer's steps, and calls [`SnapshotDriver::taken`].
    pub fn start(&self, task: SnapshotTask) -> Option<SnapshotInstaller> {
        match task {
            SnapshotTask::Make(id) => {
                let generated = self.build(id);
                self.store_handle.complete(Event::SnapshotMade(id, generated));
            }
            SnapshotTask::Send(task) => self.send(*task),
            SnapshotTask::Discard(id) => drop(self.generated_snapshots.lock().remove(&id)),
            SnapshotTask::Refuse(folder) => remove_snapshot_folder(&*self.engine, &folder),
            SnapshotTask::Take(task) => {
                // True only if a test injects the bug of installing without the marker for crash recovery.
                let unmarked = self.store_handle.config().has_planted_bug(Planted::UnmarkedSnapshot);
                return Some(SnapshotInstaller::new(self.engine.clone(), self.log_engine.clone(), *task, unmarked));
            }
        }
        None
    }

    /// Reports to the store that a snapshot installation has finished its last step.
    pub fn taken(&self, installer: &SnapshotInstaller) {
        if let Err(error) = self.store_handle.set_quarantine(installer.range(), &[]) {
            warn!(region = installer.region().0, %error, "the end of a quarantine cannot be stored");
        }
        self.store_handle.complete(Event::SnapshotTaken(installer.region()));
    }

    /// Hands a built snapshot to the transport, which reports the transfer's outcome to the store.
    fn send(&self, SendTask { id, to, peer, message }: SendTask) {
        let generated = self.find_undamaged_snapshot(id);
        let bytes = generated.as_ref().map_or(0, |generated| generated.meta.bytes());

        let handle = self.store_handle.clone();
        handle.metrics_without_refresh().snapshots_sent.record_start();
        let report_outcome = move |outcome: Outcome| {
            handle.metrics_without_refresh().snapshots_sent.record_end(outcome.is_ok().then_some(bytes));
            handle.complete(Event::SnapshotSent { id, peer, outcome });
        };

        match generated {
            Some(generated) => {
                self.transport.send_snapshot(OutgoingSnapshot::new(to, message, generated, report_outcome))
            }
            None => report_outcome(Err("it was removed".into())),
        }
    }

    /// Returns a built snapshot, unless it was removed or its files were damaged since. The region then builds another.
    fn find_undamaged_snapshot(&self, id: SnapshotId) -> Option<Arc<GeneratedSnapshot>> {
        let generated = self.generated_snapshots.lock().get(&id).cloned()?;
        let Err(error) = check_parts(self.engine.files(), &generated.folder, &generated.meta.parts) else {
            return Some(generated);
        };
        error!(region = id.region.0, %error, "the files of an outgoing snapshot are damaged");
        // Report the build as failed after all, so that the replica discards the snapshot.
        self.store_handle.complete(Event::SnapshotMade(id, Err(error.to_string())));
        None
    }

    /// Builds the files of a region's snapshot, and keeps them under `id` for sending. Returns the snapshot's metadata.
    fn build(&self, id: SnapshotId) -> Result<SnapshotMeta, String> {
        let exported = match self.export_region(id.region, &format!("made-{}-{}", id.region.0, id.number)) {
            Ok(exported) => exported,
            Err(reason) => {
                warn!(region = id.region.0, reason, "a snapshot could not be made");
                return Err(reason);
            }
        };

        let content = exported.meta.clone();
        let index = content.position.index.0;
        let bytes = content.bytes();
        info!(region = id.region.0, index, bytes, parts = content.parts.len(), "a snapshot is made");
        self.generated_snapshots.lock().insert(id, Arc::new(exported));
        Ok(content)
    }

    /// Writes the region's data to files in `folder`. Data and metadata come from one engine snapshot, so they match.
    fn export_region(&self, region: RegionId, folder: &str) -> Result<GeneratedSnapshot, String> {
        let snapshot = self.store_handle.engine_snapshot();
        let (region, position, merges) = install::read_region_state(&*snapshot, region)?;

        // Create `GeneratedSnapshot` before exporting, so that its `Drop` deletes the folder if the export fails.
        let content = SnapshotMeta { position, region, merges, parts: Vec::new() };
        let mut generated = GeneratedSnapshot { engine: self.engine.clone(), folder: folder.into(), meta: content };
        let parts = self.engine.export(&*snapshot, &generated.meta.region.range, folder);
        if matches!(parts, Err(EngineError::Corrupt(_)))
            || (parts.is_err() && self.engine.damage().read_errors().recent().is_some())
        {
            // Another replica may have a good copy, so hand the leadership over.
            self.store_handle.read_failed(generated.meta.region.id);
        }
        generated.meta.parts = parts.map_err(|e| e.to_string())?;
        Ok(generated)
    }
}
