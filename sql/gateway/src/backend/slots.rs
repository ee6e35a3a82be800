//! A session's use of replication slots.

use std::{collections::BTreeSet, sync::Arc};

use proto::wire::SenderStatus;

use super::Backend;

/// A session's use of replication slots.
#[derive(Debug, Default)]
pub(super) struct SlotActivity {
    /// The name of each living [`SlotClaim`].
    pub(super) claims: Vec<String>,
    /// The names of the session's temporary slots.
    pub(super) temporary: BTreeSet<String>,
    pub(super) sender: Option<SenderStatus>,
}

/// Lists a replication slot in its session's status until it is dropped.
pub struct SlotClaim {
    backend: Arc<Backend>,
    name: String,
}

impl Drop for SlotClaim {
    fn drop(&mut self) {
        let slots = &mut self.backend.activity.lock().slots;
        if let Some(at) = slots.claims.iter().position(|name| *name == self.name) {
            slots.claims.swap_remove(at);
        }
        slots.sender = None;
    }
}

impl Backend {
    /// Tells other sessions that this one uses the replication slot `name`, or is about to.
    pub fn claim_slot(self: &Arc<Self>, name: &str) -> SlotClaim {
        self.activity.lock().slots.claims.push(name.to_owned());
        SlotClaim { backend: Arc::clone(self), name: name.to_owned() }
    }

    /// Records whether the session has a temporary slot of this name.
    pub fn set_temporary_slot(&self, name: &str, exists: bool) {
        let temporary = &mut self.activity.lock().slots.temporary;
        if exists {
            temporary.insert(name.to_owned())
        } else {
            temporary.remove(name)
        };
    }

    /// Returns whether this session has created the temporary replication slot `name`, and not yet dropped it.
    pub fn has_temporary_slot(&self, name: &str) -> bool {
        self.activity.lock().slots.temporary.contains(name)
    }

    /// Returns whether the session has any temporary slot.
    pub fn has_temporary_slots(&self) -> bool {
        !self.activity.lock().slots.temporary.is_empty()
    }

    /// Gives up the session's temporary slots, which then count as dropped. Returns whether there were any.
    pub fn end_temporary_slots(&self) -> bool {
        !std::mem::take(&mut self.activity.lock().slots.temporary).is_empty()
    }

    /// Records the progress of the session's replication stream.
    pub fn set_sender(&self, sender: SenderStatus) {
        self.activity.lock().slots.sender = Some(sender);
    }

    /// Returns the session's progress for `pg_stat_replication`; `None` unless it is a WAL sender.
    pub fn sender(&self) -> Option<SenderStatus> {
        self.activity.lock().slots.sender
    }
}
