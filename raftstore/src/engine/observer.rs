//! Lets a cache on top of the state engine observe every write, so that it can stay consistent with the engine.

use std::sync::Arc;

use parking_lot::RwLock;
use proto::{KeyRange, wire::Ingest};

use super::WriteOp;

/// A listener for changes to the state engine. It is called on the writer's thread, before the writer continues. It
/// therefore sees a log entry's writes before the entry counts as applied. Several threads may call it at once, but
/// never for the same region.
pub trait Observer: Send + Sync + 'static {
    /// Called before a batch with these operations becomes visible.
    fn writing(&self, ops: &[WriteOp]);
    /// Called after the engine has written a batch with these operations.
    fn written(&self, ops: &[WriteOp]);
    /// Called after the engine has ingested the file of a log entry.
    fn ingested(&self, file: &Ingest);
    /// Called after the engine has ingested files of a Raft snapshot of `range`, instead of [`Observer::ingested`].
    fn restored(&self, range: &KeyRange);
}

/// Holds an engine's observer. An engine has at most one.
#[derive(Default)]
pub struct ObserverSlot(RwLock<Option<Arc<dyn Observer>>>);

impl ObserverSlot {
    /// Replaces the observer.
    pub fn set(&self, observer: Arc<dyn Observer>) {
        *self.0.write() = Some(observer);
    }

    pub(super) fn before_write(&self, ops: &[WriteOp]) {
        if let Some(observer) = &*self.0.read() {
            observer.writing(ops);
        }
    }

    pub(super) fn after_write(&self, ops: &[WriteOp]) {
        if let Some(observer) = &*self.0.read() {
            observer.written(ops);
        }
    }

    /// Notifies the observer that the file of a log entry was ingested. The code that ingests must call this, because
    /// the engine does not know the file's keys.
    pub fn ingested(&self, file: &Ingest) {
        if let Some(observer) = &*self.0.read() {
            observer.ingested(file);
        }
    }

    /// Notifies the observer that files of a Raft snapshot of `range` were ingested.
    pub(crate) fn after_snapshot_ingest(&self, range: &KeyRange) {
        if let Some(observer) = &*self.0.read() {
            observer.restored(range);
        }
    }
}
