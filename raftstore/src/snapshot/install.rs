//! Installs a received Raft snapshot as a region's state. The installation runs in steps, and survives a crash between
//! any two of them.
//!
//! ```text
//!  mark      write a marker to `meta`, synced; after a crash, startup resumes at `cut`
//!  cut       restart the region's log after the snapshot, with its hard state; synced
//!  replace   for each column family: delete the old records, ingest the parts
//!  settle    write region state and apply state, delete the marker: one batch, synced
//!  purge     delete the folder
//! ```
//!
//! If other regions were merged into this one before the snapshot, their local replicas are destroyed in `settle`. Any
//! sooner, and a crash could leave a log that merges a replica which no longer exists. Any later, and two replicas
//! would hold the same keys.
//!
//! The order matters. Once the log is cut, the old state can no longer catch up from it, so the marker must come first.
//! The applied index must never be ahead of the log, so the cut must come before `settle`.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message as _;
use proto::{Cf, Epoch, KeyRange, LogIndex, PeerId, Region, RegionId, Term, wire};
use protobuf::Message as _;
use raft::eraftpb::HardState;
use tracing::info;

use super::content::{SnapshotMeta, snapshot_content_from_wire, snapshot_content_to_wire};
use crate::{
    apply::tombstone_ops,
    engine::{Engine, EngineError, PART_FAMILIES, WriteBatch, WriteOp, check_parts},
    keys::{self, ApplyState, Tombstone},
    log::{LogBatch, LogEngine, LogError, Position, RegionLog},
    region::merge::MergeState,
    store::BootError,
};

/// A task to install a snapshot whose files have arrived.
#[derive(Clone, Debug, PartialEq)]
pub struct InstallTask {
    /// The snapshot's metadata.
    pub content: SnapshotMeta,
    /// The replica's term and vote, with the snapshot's index as the commit index.
    pub hard_state: HardState,
    /// The folder with the snapshot's files.
    pub folder: String,
    /// The key ranges whose records are deleted before the snapshot's files are ingested.
    pub cleared: Vec<KeyRange>,
    /// The merged-away replicas that the installation destroys.
    pub merged_away: Vec<MergedSource>,
}

/// The local replica of a region that was merged into the snapshot's region. Installing the snapshot destroys it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergedSource {
    /// The id of the region that was merged away.
    pub region: RegionId,
    /// The tombstone to write for the destroyed replica. It names the region that took over its keys.
    pub tombstone: Tombstone,
}

/// A failure to install a snapshot, which stops the store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InstallError {
    /// The state engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The log engine failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl From<InstallError> for BootError {
    fn from(error: InstallError) -> Self {
        match error {
            InstallError::Engine(e) => BootError::Engine(e),
            InstallError::Log(e) => BootError::Log(e),
        }
    }
}

/// Encodes the marker record, which holds all that is needed to resume the installation after a crash.
fn encode_install_marker(task: &InstallTask) -> Bytes {
    let SnapshotMeta { position, region, merges, parts } = &task.content;
    let marker = wire::SnapshotMarker {
        content: Some(snapshot_content_to_wire(region, merges, parts)),
        index: position.index.0,
        term: position.term.0,
        hard_state: task.hard_state.write_to_bytes().expect("three numbers").into(),
        folder: task.folder.clone(),
        cleared: task.cleared.iter().map(Into::into).collect(),
        merged_away: task.merged_away.iter().map(encode_merged_source).collect(),
    };

    let mut value = BytesMut::with_capacity(1 + marker.encoded_len());
    value.put_u8(keys::FORMAT_VERSION);
    marker.encode(&mut value).expect("a buffer grows");
    value.freeze()
}

fn encode_merged_source(source: &MergedSource) -> wire::MergedAway {
    let (target, version) = source.tombstone.merged.unwrap_or_default();
    wire::MergedAway {
        region_id: source.region.0,
        peer_id: source.tombstone.peer.0,
        epoch: Some(source.tombstone.epoch.into()),
        target_id: target.0,
        target_version: version,
    }
}

fn decode_merged_source(source: wire::MergedAway) -> MergedSource {
    let epoch = source.epoch.map(Epoch::from).unwrap_or_default();
    let merged = Some((RegionId(source.target_id), source.target_version));
    MergedSource {
        region: RegionId(source.region_id),
        tombstone: Tombstone { peer: PeerId(source.peer_id), epoch, merged },
    }
}

/// Decodes the marker record of an interrupted snapshot installation into the task that resumes it.
fn decode_install_marker(value: &[u8]) -> Result<InstallTask, EngineError> {
    let corrupt = |reason: String| EngineError::Corrupt(format!("snapshot marker: {reason}"));
    let Some((&keys::FORMAT_VERSION, body)) = value.split_first() else {
        return Err(corrupt(format!("version {:?}, this program knows {}", value.first(), keys::FORMAT_VERSION)));
    };

    let marker = wire::SnapshotMarker::decode(body).map_err(|e| corrupt(e.to_string()))?;
    let (region, merges, parts) = snapshot_content_from_wire(marker.content.unwrap_or_default()).map_err(corrupt)?;
    let hard_state = HardState::parse_from_bytes(&marker.hard_state).map_err(|e| corrupt(e.to_string()))?;
    let position = Position { index: LogIndex(marker.index), term: Term(marker.term) };
    Ok(InstallTask {
        content: SnapshotMeta { position, region, merges, parts },
        hard_state,
        folder: marker.folder,
        cleared: marker.cleared.into_iter().map(Into::into).collect(),
        merged_away: marker.merged_away.into_iter().map(decode_merged_source).collect(),
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InstallStep {
    Mark,
    Cut,
    Replace(usize),
    Settle,
    Purge,
}

/// A snapshot installation in progress.
pub struct SnapshotInstaller {
    engine: Arc<dyn Engine>,
    log_engine: Arc<dyn LogEngine>,
    task: InstallTask,
    next_step: InstallStep,
}

impl SnapshotInstaller {
    /// Creates an installer for a received snapshot. `unmarked` injects a bug for tests: it skips writing the marker
    /// that lets the installation resume after a crash.
    pub(super) fn new(engine: Arc<dyn Engine>, log: Arc<dyn LogEngine>, task: InstallTask, unmarked: bool) -> Self {
        SnapshotInstaller {
            engine,
            log_engine: log,
            task,
            next_step: if unmarked { InstallStep::Cut } else { InstallStep::Mark },
        }
    }

    /// The region whose state is being replaced.
    pub fn region(&self) -> RegionId {
        self.task.content.region.id
    }

    /// The keys whose records are being replaced.
    pub(super) fn range(&self) -> &KeyRange {
        &self.task.content.region.range
    }

    /// Runs the next step of the snapshot installation, and returns whether it was the last. After an error the store
    /// must stop.
    pub fn step(&mut self) -> Result<bool, InstallError> {
        let region = self.region();
        self.next_step = match self.next_step {
            // Once the marker is durable, startup finishes the installation after a crash.
            InstallStep::Mark => {
                let marker = WriteOp::Put(Cf::Meta, keys::snapshot_key(region), encode_install_marker(&self.task));
                self.write_to_engine(vec![marker])?;
                self.engine.sync()?;
                InstallStep::Cut
            }
            InstallStep::Cut => {
                self.reset_log()?;
                InstallStep::Replace(0)
            }
            InstallStep::Replace(index) => {
                self.replace_column_family(PART_FAMILIES[index])?;
                if index + 1 < PART_FAMILIES.len() { InstallStep::Replace(index + 1) } else { InstallStep::Settle }
            }
            InstallStep::Settle => {
                self.write_region_state()?;
                InstallStep::Purge
            }
            InstallStep::Purge => {
                self.engine.files().remove(&self.task.folder)?;
                return Ok(true);
            }
        };
        Ok(false)
    }

    fn write_to_engine(&self, ops: Vec<WriteOp>) -> Result<(), EngineError> {
        self.engine.write(WriteBatch { ops })
    }

    /// Replaces the old records of one column family by those of the snapshot.
    fn replace_column_family(&self, cf: Cf) -> Result<(), EngineError> {
        let clear = |range: &KeyRange| WriteOp::DeleteRange(cf, range.start.clone(), range.end.clone());
        self.write_to_engine(self.task.cleared.iter().map(clear).collect())?;
        self.engine.ingest(&self.task.folder, &self.task.content.parts, cf)?;

        // Ingested records bypass the write path, so the index of runs and the observer have not seen them.
        let range = &self.task.content.region.range;
        if cf == Cf::Lock {
            self.engine.index_ingested_runs(&self.task.folder, &self.task.content.parts, range)?;
        }
        self.engine.observer().after_snapshot_ingest(range);
        Ok(())
    }

    /// Durably replaces the region's Raft log by an empty one that continues after the snapshot.
    fn reset_log(&self) -> Result<(), LogError> {
        let position = self.task.content.position;
        let hard_state = HardState { commit: position.index.0, ..self.task.hard_state.clone() };
        let change = RegionLog {
            removed: true,
            truncated: Some(position),
            hard_state: Some(hard_state),
            ..RegionLog::default()
        };
        let sync = true;
        self.log_engine.write(LogBatch { regions: vec![(self.region(), change)] }, sync)
    }

    /// Completes the installation in one synced batch: writes the region's metadata and applied index, deletes the
    /// crash recovery marker, and leaves tombstones for the local replicas of regions that were merged into this one.
    fn write_region_state(&self) -> Result<(), EngineError> {
        let SnapshotMeta { position, region, merges, .. } = &self.task.content;
        let apply = ApplyState { applied: *position, commit: position.index };
        let merges = if merges.is_empty() {
            WriteOp::Delete(Cf::Meta, keys::merges_key(region.id))
        } else {
            WriteOp::Put(Cf::Meta, keys::merges_key(region.id), keys::encode_merges(merges))
        };

        let mut ops = vec![
            merges,
            WriteOp::Put(Cf::Meta, keys::region_key(region.id), keys::encode_region(region)),
            WriteOp::Put(Cf::Meta, keys::apply_key(region.id), keys::encode_apply(apply)),
            WriteOp::Delete(Cf::Meta, keys::snapshot_key(region.id)),
        ];
        for source in &self.task.merged_away {
            ops.extend(tombstone_ops(source.region, source.tombstone));
        }

        self.write_to_engine(ops)?;
        self.engine.sync()
    }
}

/// Finishes interrupted installations and deletes all other snapshot folders. Runs at startup, before replicas load.
pub(crate) fn recover_interrupted_installs(
    engine: &Arc<dyn Engine>,
    log: &Arc<dyn LogEngine>,
) -> Result<(), BootError> {
    // Each installation writes a marker record first and deletes it last, so a marker means an interrupted one.
    let snapshot = engine.snapshot();
    let (first, end) = keys::snapshot_keys();
    let mut cursor = snapshot.cursor(Cf::Meta, &first, &end);
    let mut has_marker = cursor.seek_to_first()?;
    while has_marker {
        let task = decode_install_marker(cursor.value())?;
        let SnapshotMeta { position, region, .. } = &task.content;
        info!(region = region.id.0, index = position.index.0, "a snapshot is taken again after a restart");

        // The replica's old state may be gone already, so it cannot do without these files.
        check_parts(engine.files(), &task.folder, &task.content.parts).map_err(|error| {
            EngineError::Corrupt(format!("the snapshot of region {} is lost: {error}", region.id.0))
        })?;

        // The marker is on disk already, so resume with the step after it.
        let mut installer =
            SnapshotInstaller { engine: engine.clone(), log_engine: log.clone(), task, next_step: InstallStep::Cut };
        while !installer.step()? {}
        has_marker = cursor.next()?;
    }

    for folder in engine.files().folders()? {
        info!(folder, "files of a snapshot that came to nothing are removed");
        engine.files().remove(&folder)?;
    }
    Ok(())
}

/// Reads a region's metadata, applied position and merge state from an engine snapshot.
pub(super) fn read_region_state(
    snapshot: &dyn crate::engine::Snapshot,
    region: RegionId,
) -> Result<(Region, Position, MergeState), String> {
    let get = |key: Bytes| {
        let value = snapshot.get(Cf::Meta, &key).map_err(|e| e.to_string())?;
        value.ok_or_else(|| format!("{region} is not here"))
    };
    let metadata = keys::decode_region(&get(keys::region_key(region))?).map_err(|e| e.to_string())?;
    let apply = keys::decode_apply(&get(keys::apply_key(region))?).map_err(|e| e.to_string())?;
    let merges = snapshot.get(Cf::Meta, &keys::merges_key(region)).map_err(|e| e.to_string())?;
    let merges = merges.map(|m| keys::decode_merges(&m)).transpose().map_err(|e| e.to_string())?;
    Ok((metadata, apply.applied, merges.unwrap_or_default()))
}
