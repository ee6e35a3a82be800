//! Where a snapshot keeps what [`crate::lookup`] derives from its descriptors. Pure logic, without I/O.
//!
//! Each version of a descriptor has a slot, which all snapshots with that version share.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use pg::{
    Dependency,
    catalog::{Definition, DomainCheck, MemoryCatalog},
};

use crate::{
    error::{SqlError, SqlResult},
    memory::{CountedVersion, VersionsInMemory},
    shared_map::SharedMap,
};

/// The oid of the relation and the `attnum` of the column that a view's column reads, unless it is computed.
pub type ColumnOrigin = Option<(u32, i16)>;

/// What is derived from one version of a descriptor. Failures are not kept.
pub(crate) struct Slot {
    memory: CountedVersion,
    pub(crate) definition: OnceLock<Arc<Definition>>,
    /// For a view: its rows without its columns, for which its query need not be analysed.
    pub(crate) outline: OnceLock<Arc<Definition>>,
    pub(crate) dependencies: OnceLock<Arc<[Dependency]>>,
    pub(crate) origins: OnceLock<Arc<[ColumnOrigin]>>,
    /// For a domain: its analysed checks, with the type generation that they are valid for.
    pub(crate) checks: Mutex<Option<(u64, Arc<[DomainCheck]>)>>,
    /// For a table with children: its hierarchy, with the generation that it is valid for.
    pub(crate) hierarchy: Mutex<Option<(u64, Arc<super::hierarchy::Hierarchy>)>>,
}

impl fmt::Debug for Slot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Slot").finish_non_exhaustive()
    }
}

/// The slots of a snapshot's descriptors, by id.
#[derive(Clone, Debug, Default)]
pub(crate) struct DefinitionCache {
    slots: SharedMap<u32, Arc<Slot>>,
    pub(crate) generation: u64,
    pub(crate) type_generation: u64,
    /// The estimated memory of the descriptors and their slots.
    pub(crate) bytes: usize,
    pub(crate) versions: VersionsInMemory,
}

impl DefinitionCache {
    /// Records that a descriptor is new or has changed. With what is derived from it, it takes `bytes` of memory.
    pub(crate) fn replace(&mut self, id: u32, bytes: usize, affects_types: bool) {
        let slot = Slot {
            memory: self.versions.add(bytes),
            definition: OnceLock::new(),
            outline: OnceLock::new(),
            dependencies: OnceLock::new(),
            origins: OnceLock::new(),
            checks: Mutex::default(),
            hierarchy: Mutex::default(),
        };
        self.bytes += bytes;
        self.bytes -= self.slots.insert(id, Arc::new(slot)).map_or(0, |old| old.memory.bytes);
        self.advance(affects_types);
    }

    /// Records that a descriptor was dropped.
    pub(crate) fn remove(&mut self, id: u32, affects_types: bool) {
        self.bytes -= self.slots.remove(&id).map_or(0, |old| old.memory.bytes);
        self.advance(affects_types);
    }

    pub(super) fn advance(&mut self, affects_types: bool) {
        self.generation = MemoryCatalog::next_generation();
        if affects_types {
            self.type_generation = self.generation;
        }
    }

    pub(crate) fn slot(&self, id: u32) -> SqlResult<&Slot> {
        let slot = self.slots.get(&id).map(Arc::as_ref);
        slot.ok_or_else(|| SqlError::internal(format!("object {id} is not in the catalog")))
    }
}

impl super::CatalogSnapshot {
    /// Returns the estimated memory of this snapshot's descriptors, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.definitions.bytes
    }

    /// Like [`Self::memory_bytes`], with all other versions of the database's descriptors that are in memory.
    pub fn memory_bytes_of_all_versions(&self) -> usize {
        self.definitions.versions.bytes()
    }
}
