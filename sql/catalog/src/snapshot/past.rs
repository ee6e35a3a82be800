//! What the catalog of an earlier time carries for the rule of the past, which is in the module `access`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{CatalogSnapshot, memo::Memo};
use crate::planted::PlantedSlot;

/// The two catalogs that decide who may read a past.
#[derive(Debug)]
pub(crate) struct ThenAndToday {
    pub then: Arc<CatalogSnapshot>,
    pub today: Arc<CatalogSnapshot>,
    /// The owners that objects had when they were dropped, by the objects' oids.
    pub last_owners: BTreeMap<u32, u32>,
    /// The read sets that were needed so far, by the ids of their objects.
    pub read_sets: Memo<ReadSet>,
    pub plant: PlantedSlot,
}

/// What a definition reads.
#[derive(Clone, Debug)]
pub(crate) struct ReadSet {
    /// How many times it reads a relation. A view that runs as its owner counts once, and answers for itself.
    pub read_count: u32,
    /// The ids of the tables, sequences and views that it may read.
    pub relations: BTreeSet<u32>,
    /// Whether it is sure to be the same today, with all that it calls, and to find the same objects.
    pub is_unchanged: bool,
}
