//! What a client knows about the tables that have a fill source.

use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::{Mutex, RwLock};
use proto::Timestamp;
use tokio::sync::OnceCell;

use super::{room::Room, unfilled::UnfilledKeys};

/// What a client knows about fill sources.
#[derive(Default)]
pub(crate) struct FillSources {
    /// Whether any table has a fill source. Without one, no request takes the lock of `unfilled`.
    pub(super) exist: AtomicBool,
    /// A timestamp after the last fill of each table that once had a fill source.
    pub(super) fills_ended_at: AtomicU64,
    pub(super) unfilled: RwLock<UnfilledKeys>,
    pub(super) room: Mutex<Room>,
    /// The start of the cluster's timeline, which changes only while all nodes are stopped.
    pub(super) timeline_start: OnceCell<Timestamp>,
}
