//! Notifies a cache above the engine of every change to the state.

use std::sync::Arc;

use parking_lot::RwLock;
use proto::KeyRange;

use super::WriteOp;

/// Is called for each change on the writer's thread, after the change is visible and before the writer continues. The
/// observer therefore sees a log entry's writes before the entry counts as applied.
pub trait Observer: Send + Sync + 'static {
    /// A batch was written.
    fn written(&self, ops: &[WriteOp]);
    /// Files with keys of `range` were ingested.
    fn ingested(&self, range: &KeyRange);
}

/// The place for an engine's one observer.
#[derive(Default)]
pub struct ObserverSlot(RwLock<Option<Arc<dyn Observer>>>);

impl ObserverSlot {
    /// Replaces the observer.
    pub fn set(&self, observer: Arc<dyn Observer>) {
        *self.0.write() = Some(observer);
    }

    pub(super) fn written(&self, ops: &[WriteOp]) {
        self.0.read().iter().for_each(|observer| observer.written(ops));
    }

    /// Notifies the observer that files with keys of `range` were ingested. The code that ingests must call this,
    /// because the engine does not know the files' keys.
    pub fn ingested(&self, range: &KeyRange) {
        self.0.read().iter().for_each(|observer| observer.ingested(range));
    }
}
