//! Mends the foreign keys and the inheritance between the scope and outsiders. Pure logic, without I/O.

use std::{collections::BTreeSet, sync::Arc};

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table, TableDescriptor,
    access::Securable,
    error::{SqlError, SqlResult, sql_error},
};
use table::constraint::foreign::are_comparable;

use super::scope::{name_of, with_companion_hint};
use crate::{PendingDdl, partition, report};

/// The catalogs of a flashback while its target is worked out in `scratch`.
pub(super) struct Linker<'a> {
    pub past: &'a CatalogSnapshot,
    pub today: &'a CatalogSnapshot,
    pub ids: &'a BTreeSet<u32>,
    pub scratch: &'a mut PendingDdl,
}

/// Returns the positions in `to` of the columns at these `positions` in `from`, another version of the same table.
fn moved_positions(positions: &[usize], from: &TableDescriptor, to: &TableDescriptor) -> Option<Vec<usize>> {
    positions.iter().map(|at| to.columns.iter().position(|column| column.id == from.columns[*at].id)).collect()
}

/// Returns `key` of `child` with its references to the parent `from` moved to that table's version in `catalog`. `None`
/// if that lacks the referenced key.
fn with_parent_in(
    catalog: &CatalogSnapshot,
    (child, key): (&TableDescriptor, &ForeignKeyDescriptor),
    from: &TableDescriptor,
) -> Option<ForeignKeyDescriptor> {
    let to = catalog.by_id(key.parent)?;
    let referenced = moved_positions(&key.referenced, from, to)?;
    let index = if key.period {
        to.temporal_key_over(&referenced)?.id
    } else if to.public_indexes().any(|index| index.id == key.index && index.is_strict()) {
        key.index
    } else {
        to.unique_index(&referenced)?
    };

    let is_comparable = |(own, other): (&usize, &usize)| {
        are_comparable(catalog, child.columns[*own].column_type, to.columns[*other].column_type).unwrap_or(false)
    };
    let has_same_types = key
        .referenced
        .iter()
        .zip(&referenced)
        .all(|(old, new)| from.columns[*old].column_type == to.columns[*new].column_type);
    let fits = has_same_types || key.columns.iter().zip(&referenced).all(is_comparable);
    fits.then(|| ForeignKeyDescriptor { referenced, index, ..key.clone() })
}

/// Returns whether the children of one version of a table fit the other.
fn has_same_shape(one: &TableDescriptor, other: &TableDescriptor) -> bool {
    (&one.columns, &one.key, &one.checks, &one.foreign_keys)
        == (&other.columns, &other.key, &other.checks, &other.foreign_keys)
        && (&one.indexes, &one.expression_indexes) == (&other.indexes, &other.expression_indexes)
        && one.family.partitioned_by == other.family.partitioned_by
}

impl Linker<'_> {
    /// Returns both versions of each table in the scope.
    fn versions(&self) -> Vec<Table> {
        let versions = self.ids.iter().flat_map(|id| [self.past.by_id(*id), self.today.by_id(*id)]);
        versions.flatten().cloned().collect()
    }

    /// Makes the parents list the children that they now have. Returns the ids of the partitions whose constraints
    /// have changed, so that their rows must be checked. Fails with 2BP01 if a parent and its child no longer fit.
    pub fn link_children(&mut self) -> SqlResult<Vec<u32>> {
        let mut parents = BTreeSet::new();
        for table in self.versions() {
            parents.extend(&table.family.parents);
            parents.extend(table.family.children.first().map(|_| table.id));
        }

        let mut changed_partitions = Vec::new();
        for id in parents {
            let Some(parent) = self.scratch.catalog.by_id(id).cloned() else { continue };
            let is_outsider = !self.ids.contains(&id);
            let versions = [self.past, self.today].into_iter().filter_map(|catalog| catalog.by_id(id));
            let candidates = BTreeSet::from_iter(versions.flat_map(|version| &version.family.children));
            let children = candidates.into_iter().filter_map(|child| self.scratch.catalog.by_id(*child).cloned());
            let mut children = Vec::from_iter(children.filter(|child| child.family.parents.contains(&id)));
            children.sort_unstable_by_key(|child| pg::oids::drawn_after(id, child.id));

            if let Some(child) = children.iter().find(|child| self.ids.contains(&child.id) == is_outsider) {
                self.check_shape(id, child.id)?;
            }
            self.set_children(&parent, &children, is_outsider)?;
            if is_outsider && parent.family.partitioned_by.is_some() {
                changed_partitions.extend(partition::update_partition_constraints(self.scratch, vec![id])?);
            }
        }
        Ok(changed_partitions)
    }

    fn check_shape(&self, parent: u32, child: u32) -> SqlResult<()> {
        if self.past.by_id(parent).zip(self.today.by_id(parent)).is_some_and(|(then, now)| has_same_shape(then, now)) {
            return Ok(());
        }
        let [parent_name, child_name] = [parent, child].map(|id| name_of(&self.scratch.catalog, id));
        let error =
            sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "{child_name} would not fit {parent_name}, which has changed");
        Err(if self.ids.contains(&parent) { error } else { with_companion_hint(error, self.today, parent) })
    }

    /// Fails with 42P17 if a partition that returns to an outsider overlaps one that it has got since.
    fn set_children(&mut self, parent: &Table, children: &[Table], is_outsider: bool) -> SqlResult<()> {
        let bound = |table: &TableDescriptor| table.family.partition.as_ref().map(|partition| partition.bound.clone());
        let is_linked_today = |child: &&Table| {
            self.today
                .by_id(child.id)
                .is_some_and(|now| now.family.parents.contains(&parent.id) && bound(now) == bound(child))
        };
        let (staying, returning): (Vec<_>, Vec<_>) =
            children.iter().partition(|it| !is_outsider || is_linked_today(it));

        let set = |scratch: &mut PendingDdl, ids: Vec<u32>| {
            if scratch.catalog.by_id(parent.id).is_some_and(|current| current.family.children != ids) {
                scratch.update_by_id(parent.id, |new| {
                    new.family.detach_pending.take_if(|child| !ids.contains(child));
                    new.family.children = ids;
                });
            }
        };
        set(self.scratch, staying.iter().map(|child| child.id).collect());

        let catalog = Arc::clone(&self.scratch.catalog);
        let without_returning = catalog.by_id(parent.id).unwrap_or(parent);
        for (child, bound) in returning.iter().filter_map(|child| Some((child, bound(child)?))) {
            let session = pg::SessionSnapshot::default();
            let bound = catalog.bind_bound(without_returning, &child.name, (&bound, Default::default()), &session);
            bound.map_err(|error| with_companion_hint(error.without_position(), self.today, parent.id))?;
        }
        set(self.scratch, children.iter().map(|child| child.id).collect());
        Ok(())
    }

    /// Points the foreign keys between the scope and outsiders at the columns that their parents now have. An outsider
    /// gets back the keys that could not outlive a drop. Returns notices. Fails with 2BP01 if a referenced key is lacking.
    pub fn link_foreign_keys(&mut self) -> SqlResult<Vec<SqlError>> {
        let versions = self.versions();
        let mut children = BTreeSet::from_iter(versions.iter().map(|table| table.id));
        children.extend(versions.iter().flat_map(|table| &table.family.referrers));

        let mut notices = Vec::new();
        for &id in &children {
            let Some(child) = self.scratch.catalog.by_id(id).cloned() else { continue };
            let mut keys =
                child.foreign_keys.iter().map(|key| self.moved_key(&child, key)).collect::<SqlResult<Vec<_>>>()?;
            if !self.ids.contains(&id) {
                self.add_lost_keys(&child, &mut keys, &mut notices);
            }
            if keys != child.foreign_keys {
                self.scratch.update(&child, |new| new.foreign_keys = keys);
            }
        }

        let parents =
            versions.iter().flat_map(|table| table.foreign_keys.iter().map(|key| key.parent).chain([table.id]));
        self.list_referrers(parents.collect(), &children);
        Ok(notices)
    }

    fn moved_key(&self, child: &Table, key: &ForeignKeyDescriptor) -> SqlResult<ForeignKeyDescriptor> {
        let is_in_scope = self.ids.contains(&child.id);
        let source = if is_in_scope { self.past } else { self.today };
        let Some(parent) = source.by_id(key.parent).filter(|_| self.ids.contains(&key.parent) != is_in_scope) else {
            return Ok(key.clone());
        };

        with_parent_in(&self.scratch.catalog, (child, key), parent).ok_or_else(|| {
            let message = format!(
                "table \"{}\" would lack the key that foreign key \"{}\" of table \"{}\" references",
                parent.name, key.name, child.name
            );
            let error = sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "{message}");
            match if is_in_scope { parent.id } else { child.id } {
                outsider if self.past.has(outsider) => with_companion_hint(error, self.today, outsider),
                _ => error.with_hint("Drop that constraint first."),
            }
        })
    }

    /// Adds to the `keys` of an outsider those that it has lost with what they referenced.
    fn add_lost_keys(&self, child: &Table, keys: &mut Vec<ForeignKeyDescriptor>, notices: &mut Vec<SqlError>) {
        let Some(then) = self.past.by_id(child.id) else { return };
        for key in then.foreign_keys.iter().filter(|key| self.ids.contains(&key.parent)) {
            let Some(parent) = self.past.by_id(key.parent) else { continue };
            if keys.iter().any(|kept| kept.id == key.id) || with_parent_in(self.today, (then, key), parent).is_some() {
                continue;
            }

            let types = |table: &Table, positions: &[usize]| {
                Vec::from_iter(positions.iter().map(|at| table.columns[*at].column_type))
            };
            let columns =
                moved_positions(&key.columns, then, child).filter(|now| types(child, now) == types(then, &key.columns));
            let reason = match columns {
                _ if child.has_constraint(&key.name) => "The table has another constraint of that name.",
                _ if self.today.check_owner(&Securable::table(child)).is_err() => "Another role owns that table.",
                None => "Its columns have changed.",
                Some(columns) => {
                    keys.push(ForeignKeyDescriptor { columns, ..key.clone() });
                    continue;
                }
            };
            let message = format!("foreign key \"{}\" of table \"{}\" does not come back", key.name, child.name);
            notices.push(report::warning(message).with_detail(reason));
        }
    }

    /// Makes the `parents` and their partitions list the tables that reference them, which may be among `children`.
    fn list_referrers(&mut self, parents: BTreeSet<u32>, children: &BTreeSet<u32>) {
        let catalog = Arc::clone(&self.scratch.catalog);
        let references = |child: &u32, table: u32| {
            let mut keys = catalog.by_id(*child).into_iter().flat_map(|child| &child.foreign_keys);
            keys.any(|key| catalog.upwards(table).any(|above| above.id == key.parent))
        };

        let linked = children.iter().filter_map(|id| catalog.by_id(*id));
        let links = BTreeSet::from_iter(linked.flat_map(|it| it.foreign_keys.iter().map(|key| (key.parent, it.id))));
        let tables =
            BTreeSet::from_iter(parents.into_iter().flat_map(|id| catalog.with_partitions(id)).map(|it| it.id));

        for table in tables.into_iter().filter_map(|id| catalog.by_id(id)) {
            let mut candidates = table.family.referrers.clone();
            for above in catalog.upwards(table.id) {
                candidates.extend(&above.family.referrers);
                candidates.extend(links.range((above.id, 0)..=(above.id, u32::MAX)).map(|(_, child)| child));
            }
            let mut seen = BTreeSet::new();
            candidates.retain(|child| seen.insert(*child) && references(child, table.id));
            if candidates != table.family.referrers {
                self.scratch.update(table, |new| new.family.referrers = candidates);
            }
        }
    }
}
