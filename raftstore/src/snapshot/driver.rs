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
    pub(super) content: SnapshotMeta,
}

impl GeneratedSnapshot {
    pub(super) fn read(&self, file: &str, offset: u64, max_bytes: usize) -> Result<Bytes, EngineError> {
        self.engine.files().read(&self.folder, file, offset, max_bytes)
    }
}

impl Drop for GeneratedSnapshot {
    fn drop(&mut self) {
        remove(&*self.engine, &self.folder);
    }
}

fn remove(engine: &dyn Engine, folder: &str) {
    if let Err(error) = engine.files().remove(folder) {
        warn!(folder, %error, "files of a snapshot are left until the next start");
    }
}

/// Builds, sends, installs and deletes snapshots for one store.
pub struct SnapshotDriver {
    engine: Arc<dyn Engine>,
    log: Arc<dyn LogEngine>,
    transport: Arc<dyn Transport>,
    handle: StoreHandle,
    generated: Mutex<BTreeMap<SnapshotId, Arc<GeneratedSnapshot>>>,
}

impl SnapshotDriver {
    /// Creates the driver for the store behind `handle`.
    pub fn new(
        engine: Arc<dyn Engine>,
        log: Arc<dyn LogEngine>,
        transport: Arc<dyn Transport>,
        handle: StoreHandle,
    ) -> Self {
        SnapshotDriver { engine, log, transport, handle, generated: Mutex::default() }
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
                self.handle.complete(Event::SnapshotMade(id, generated));
            }
            SnapshotTask::Send(task) => self.send(*task),
            SnapshotTask::Discard(id) => drop(self.generated.lock().remove(&id)),
            SnapshotTask::Refuse(folder) => remove(&*self.engine, &folder),
            SnapshotTask::Take(task) => {
                // True only if a test injects the bug of installing without the marker for crash recovery.
                let unmarked = self.handle.config().has_planted_bug(Planted::UnmarkedSnapshot);
                return Some(SnapshotInstaller::new(self.engine.clone(), self.log.clone(), *task, unmarked));
            }
        }
        None
    }

    /// Reports to the store that a snapshot installation has finished its last step.
    pub fn taken(&self, installer: &SnapshotInstaller) {
        self.handle.complete(Event::SnapshotTaken(installer.region()));
    }

    /// Hands a built snapshot to the transport, which reports the transfer's outcome to the store.
    fn send(&self, SendTask { id, to, peer, message }: SendTask) {
        let generated = self.intact_snapshot(id);
        let bytes = generated.as_ref().map_or(0, |generated| generated.content.bytes());

        let handle = self.handle.clone();
        handle.counters().sent.begin();
        let report_outcome = move |outcome: Outcome| {
            handle.counters().sent.end(outcome.is_ok().then_some(bytes));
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
    fn intact_snapshot(&self, id: SnapshotId) -> Option<Arc<GeneratedSnapshot>> {
        let generated = self.generated.lock().get(&id).cloned()?;
        let Err(error) = check_parts(self.engine.files(), &generated.folder, &generated.content.parts) else {
            return Some(generated);
        };
        error!(region = id.region.0, %error, "the files of an outgoing snapshot are damaged");
        // Report the build as failed after all, so that the replica discards the snapshot.
        self.handle.complete(Event::SnapshotMade(id, Err(error.to_string())));
        None
    }

    /// Builds the files of a region's snapshot, and keeps them under `id` for sending. Returns the snapshot's metadata.
    fn build(&self, id: SnapshotId) -> Result<SnapshotMeta, String> {
        let exported = match self.export(id.region, &format!("made-{}-{}", id.region.0, id.number)) {
            Ok(exported) => exported,
            Err(reason) => {
                warn!(region = id.region.0, reason, "a snapshot could not be made");
                return Err(reason);
            }
        };

        let content = exported.content.clone();
        let index = content.position.index.0;
        let bytes = content.bytes();
        info!(region = id.region.0, index, bytes, parts = content.parts.len(), "a snapshot is made");
        self.generated.lock().insert(id, Arc::new(exported));
        Ok(content)
    }

    /// Writes the region's data to files in `folder`. Data and metadata come from one engine snapshot, so they match.
    fn export(&self, region: RegionId, folder: &str) -> Result<GeneratedSnapshot, String> {
        let snapshot = self.engine.snapshot();
        let (region, position, merges) = install::read_region_state(&*snapshot, region)?;

        // Create `GeneratedSnapshot` before exporting, so that its `Drop` deletes the folder if the export fails.
        let content = SnapshotMeta { position, region, merges, parts: Vec::new() };
        let mut generated = GeneratedSnapshot { engine: self.engine.clone(), folder: folder.into(), content };
        let parts = self.engine.export(&*snapshot, &generated.content.region.range, folder);
        if matches!(parts, Err(EngineError::Corrupt(_))) {
            // Another replica may have a good copy, so hand the leadership over.
            self.handle.read_failed(generated.content.region.id);
        }
        generated.content.parts = parts.map_err(|e| e.to_string())?;
        Ok(generated)
    }
}
