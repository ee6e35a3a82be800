//! Gives the new parts of tables their oids. [`crate::object`] draws those of other objects before it stages them.
//!
//! Staging a descriptor does no I/O, so a new part gets a provisional oid there. The end of the statement replaces all
//! of them with one run of real oids.

use std::sync::Arc;

use catalog::{CatalogSnapshot, Table, descriptor::parts::PartOids, error::SqlResult};
use gateway::Gateway;
use pg::{ObjectKind, oids::is_provisional};

use crate::{PendingDdl, constraint::foreign_key};

fn count_provisional(table: &Table) -> usize {
    table.family.parts.values().filter(|oid| is_provisional(**oid)).count()
}

impl PendingDdl {
    /// Returns the parts that `table` must have. Those that its staged descriptor has keep their oids.
    pub(crate) fn parts_of(&self, table: &Table) -> PartOids {
        let old_parts = &self.catalog.by_id(table.id).unwrap_or(table).family.parts;
        let mut parts = PartOids::new();
        for part in self.catalog.required_parts(table) {
            parts.insert(part, old_parts.get(&part).copied().unwrap_or_else(pg::oids::provisional));
        }
        parts
    }

    /// Draws the oids of the parts that tables have gained since `before`, an earlier catalog of the
    /// transaction.
    pub async fn draw_part_oids(&mut self, gateway: &Gateway, before: &CatalogSnapshot) -> SqlResult<()> {
        self.stage_trigger_copies(before);

        let mut tables =
            Vec::from_iter(self.tables_since(before).filter(|table| count_provisional(table) > 0).cloned());
        let count: usize = tables.iter().map(count_provisional).sum();
        if count == 0 {
            return Ok(());
        }

        let mut next_oid = gateway.new_oids(&self.catalog, count as u32).await?;
        for table in &mut tables {
            for oid in Arc::make_mut(table).family.parts.values_mut().filter(|oid| is_provisional(**oid)) {
                *oid = next_oid;
                next_oid += 1;
            }
        }

        for table in tables {
            self.stage_table(table);
        }
        Ok(())
    }

    /// Stages the partitions that lack the copy of a trigger, because it is new or they have come under its table.
    fn stage_trigger_copies(&mut self, before: &CatalogSnapshot) {
        let triggers = self.changes.put_objects.iter().filter(|object| object.kind == ObjectKind::Trigger);
        let new_triggers = triggers.filter(|trigger| before.object(trigger.id).is_none());
        let mut roots = Vec::from_iter(new_triggers.filter_map(|trigger| trigger.rule_of));

        let has_new_parent = |table: &&Table| {
            table.family.partition.is_some()
                && before.by_id(table.id).is_none_or(|old| old.family.parents != table.family.parents)
        };
        roots.extend(self.tables_since(before).filter(has_new_parent).map(|table| table.id));

        let catalog = Arc::clone(&self.catalog);
        for id in roots.into_iter().flat_map(|root| catalog.with_partitions(root)).map(|table| table.id) {
            let Some(table) = self.catalog.by_id(id).cloned() else { continue };
            if catalog.required_parts(&table).iter().any(|part| !table.family.parts.contains_key(part)) {
                self.put(Arc::new(foreign_key::next(&table)));
            }
        }
    }
}
