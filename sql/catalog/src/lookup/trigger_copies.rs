//! The copies of a row-level trigger on the partitions of its table. Only their oids are stored, as parts of the
//! partitions.

use pg::catalog::{Catalog, Trigger};

use crate::{CatalogSnapshot, descriptor::parts::TablePart};

impl CatalogSnapshot {
    /// Returns the copy of a trigger on a partition of its table, and the oid of the trigger on the partition's parent.
    pub fn trigger_copy_on(&self, trigger: &Trigger, partition: u32) -> Option<(Trigger, u32)> {
        let table = self.by_id(partition).filter(|_| trigger.has(Trigger::ROW))?;
        let parent = self.by_id(*table.family.parents.first()?)?;
        self.upwards(partition).skip(1).find(|ancestor| ancestor.id == trigger.relation)?;

        let part = TablePart::TriggerCopy(trigger.oid);
        let oid = table.part_oid(part);
        let mut copy = Trigger { oid, relation: partition, enabled: trigger.enabled_in_partitions, ..trigger.clone() };
        if let Some(constraint) = &mut copy.constraint {
            constraint.oid = table.part_oid(TablePart::TriggerCopyConstraint(trigger.oid));
        }

        let original = if parent.id == trigger.relation { trigger.oid } else { parent.part_oid(part) };
        Some((copy, original))
    }

    /// Returns a trigger and its copies on the partitions of its table, each with the oid of the trigger that it is a
    /// copy of, or 0.
    pub fn with_trigger_copies(&self, trigger: &Trigger) -> Vec<(Trigger, u32)> {
        let partitions = self.with_partitions(trigger.relation).into_iter().skip(1);
        let copies = partitions.filter_map(|partition| self.trigger_copy_on(trigger, partition.id));
        std::iter::once((trigger.clone(), 0)).chain(copies).collect()
    }

    /// Looks up a trigger, or a copy of one on a partition.
    pub fn trigger_with_oid(&self, oid: u32) -> Option<Trigger> {
        self.trigger_with_part(oid).filter(|trigger| trigger.oid == oid)
    }

    /// Looks up the constraint trigger, or the copy of one, whose constraint has this oid.
    pub fn trigger_of_constraint(&self, oid: u32) -> Option<Trigger> {
        self.trigger_with_part(oid).filter(|trigger| trigger.constraint.as_ref().is_some_and(|row| row.oid == oid))
    }

    /// Returns the trigger or the copy that has this oid, itself or as its constraint.
    fn trigger_with_part(&self, oid: u32) -> Option<Trigger> {
        let Some(table) = self.table_with(oid) else {
            return self.definition(oid)?.first::<Trigger>().map(|trigger| Trigger::clone(trigger));
        };
        let (TablePart::TriggerCopy(id) | TablePart::TriggerCopyConstraint(id)) = table.part_with(oid)? else {
            return None;
        };
        self.trigger_copy_on(self.definition(id)?.first::<Trigger>()?, table.id).map(|(copy, _)| copy)
    }
}
