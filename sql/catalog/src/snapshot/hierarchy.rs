//! A table with all its partitions or children, as a write needs them. Pure logic, without I/O.
//!
//! A write may reach any of thousands of partitions, but most reach one. So they are looked up once for a version of the
//! catalog, and not for each statement.

use std::{collections::BTreeSet, sync::Arc};

use crate::{CatalogSnapshot, Table};

/// A table and its direct and indirect partitions and inheritance children.
#[derive(Debug)]
pub struct Hierarchy {
    /// The tables, by ascending id.
    pub tables: Vec<Table>,
    /// The ids of those for which [`CatalogSnapshot::has_triggers`] holds.
    pub ids_with_triggers: BTreeSet<u32>,
}

impl CatalogSnapshot {
    /// Returns the hierarchy of a table that has partitions or children.
    pub fn hierarchy(&self, root: &Table) -> Option<Arc<Hierarchy>> {
        if root.family.children.is_empty() {
            return None;
        }

        let slot = self.definitions.slot(root.id).ok()?;
        let generation = self.definitions.generation;
        if let Some((_, known)) = slot.hierarchy.lock().as_ref().filter(|(valid_for, _)| *valid_for == generation) {
            return Some(Arc::clone(known));
        }

        let mut tables = Vec::from_iter(self.descendants(root.id).into_iter().cloned());
        tables.sort_unstable_by_key(|table| table.id);
        let ids_with_triggers = tables.iter().map(|table| table.id).filter(|id| self.has_triggers(*id)).collect();

        let hierarchy = Arc::new(Hierarchy { tables, ids_with_triggers });
        *slot.hierarchy.lock() = Some((generation, Arc::clone(&hierarchy)));
        Some(hierarchy)
    }

    /// Returns the ids of [`Self::visible_descendants`], in any order.
    pub fn visible_descendant_ids(&self, table: u32) -> Vec<u32> {
        let hierarchy = self.by_id(table).and_then(|root| self.hierarchy(root));
        match hierarchy.filter(|_| self.pending_detaches().next().is_none()) {
            Some(all) => all.tables.iter().filter(|member| !self.is_other_temporary(member)).map(|it| it.id).collect(),
            None => self.visible_descendants(table).into_iter().map(|member| member.id).collect(),
        }
    }

    /// Returns whether a scan of the table `root` includes `table`, one of its descendants or itself.
    pub fn is_scanned_with(&self, table: &Table, root: u32) -> bool {
        let mut unvisited = vec![table];
        let mut seen_ids = BTreeSet::new();
        while let Some(member) = unvisited.pop() {
            if member.id == root {
                return true;
            }
            if !self.omits_partition(member.id) && !self.is_other_temporary(member) {
                let parents = member.family.parents.iter().filter(|id| seen_ids.insert(**id));
                unvisited.extend(parents.filter_map(|id| self.by_id(*id)));
            }
        }
        false
    }
}
