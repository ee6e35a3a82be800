//! What a descriptor records about the hierarchy of partitioned indexes (PostgreSQL manual, 5.11.2.2). Pure logic,
//! without I/O.

use super::{
    PRIMARY_INDEX, TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
};
use pg::oids::drawn_after;

/// An index of a partition, and the index of the partitioned table to which it is attached. The id of a primary key's
/// index is [`PRIMARY_INDEX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexLink {
    /// The id of the partition's index.
    pub own: u32,
    /// The id of the partitioned table's index.
    pub above: u32,
}

impl TableDescriptor {
    /// Returns the ids of all indexes: that of the primary key, and then the others in the order of their creation.
    pub fn index_ids(&self) -> Vec<u32> {
        let mut ids = Vec::from_iter(self.primary_key.as_ref().map(|_| PRIMARY_INDEX));
        ids.extend(self.indexes.iter().map(|index| index.id));
        ids.extend(self.expression_indexes.iter().map(|index| index.id));
        ids.sort_unstable_by_key(|id| (*id != PRIMARY_INDEX, drawn_after(self.id, *id)));
        ids
    }

    /// Returns the id of the index with this name.
    pub fn index_id(&self, name: &str) -> Option<u32> {
        let primary = (self.primary_key.as_deref() == Some(name)).then_some(PRIMARY_INDEX);
        primary
            .or_else(|| self.indexes.iter().find(|index| index.name == name).map(|index| index.id))
            .or_else(|| self.expression_indexes.iter().find(|index| index.name == name).map(|index| index.id))
    }

    /// Returns whether the index is valid: it is fully built and, on a partitioned table, covers all partitions.
    pub fn is_valid_index(&self, id: u32) -> bool {
        self.annotation(AnnotationKind::IncompleteIndex, id).is_none()
            && self.stored_indexes().all(|index_id| index_id != (id, false))
    }

    /// Returns whether writers add entries to the index (`pg_index.indisready`).
    pub fn is_ready_index(&self, id: u32) -> bool {
        !self.indexes.iter().any(|index| index.id == id && index.only_pruned)
            && !self.expression_indexes.iter().any(|index| index.id == id && index.only_pruned)
    }

    /// Returns whether the index belongs to a PRIMARY KEY, UNIQUE or exclusion constraint.
    pub fn is_key_index(&self, id: u32) -> bool {
        id == PRIMARY_INDEX
            || self.indexes.iter().any(|index| index.id == id && index.constraint)
            || self.exclusions().any(|(index, _)| index.id == id)
    }

    /// Returns the recorded links of a partition's indexes, which may include dropped indexes. `None` for a table that
    /// has never been a partition.
    pub fn stored_index_links(&self) -> Option<Vec<IndexLink>> {
        let link = |pair: &str| {
            let (own_id, above) = pair.split_once(':')?;
            Some(IndexLink { own: own_id.parse().ok()?, above: above.parse().ok()? })
        };
        Some(self.annotation(AnnotationKind::IndexLinks, WHOLE)?.split(',').filter_map(link).collect())
    }

    /// Records the links of a partition's indexes.
    pub fn store_index_links(&mut self, links: &[IndexLink]) {
        let pairs = Vec::from_iter(links.iter().map(|link| format!("{}:{}", link.own, link.above)));
        self.annotate(AnnotationKind::IndexLinks, WHOLE, Some(pairs.join(",")));
    }

    /// Forgets the place of the primary key's index in a hierarchy. A later primary key gets the same id.
    pub fn unlink_primary_index(&mut self) {
        if let Some(mut links) = self.stored_index_links() {
            links.retain(|link| link.own != PRIMARY_INDEX);
            self.store_index_links(&links);
        }
        self.annotate(AnnotationKind::IncompleteIndex, PRIMARY_INDEX, None);
        self.annotate(AnnotationKind::InheritedIndex, PRIMARY_INDEX, None);
    }
}
