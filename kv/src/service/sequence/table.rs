//! The sequences that a store has in memory.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::KeyRange;
use raftstore::{Instant, Target};

use crate::sequence::SequenceAllocator;

/// The sequences that a store has in memory.
#[derive(Default)]
pub(crate) struct SequenceTable {
    pub(super) entries: BTreeMap<Bytes, SequenceEntry>,
    /// The ranges of the live `SequenceFlushGuard`s.
    pub(super) ranges_barred_from_reserving: Vec<KeyRange>,
    pub(super) has_maintenance_task: bool,
}

#[derive(Clone)]
pub(super) struct SequenceEntry {
    pub(super) shared_state: Arc<Sequence>,
    /// The region of the last request.
    pub(super) last_request_region: Target,
    pub(super) expires_at: Instant,
}

#[derive(Default)]
pub(super) struct Sequence {
    pub(super) key: Bytes,
    pub(super) allocator: Mutex<SequenceAllocator>,
    /// Held while the allocator is loaded or its key is written.
    pub(super) write_lock: Arc<tokio::sync::Mutex<()>>,
}
