//! Checks the constraints that hold between rows of the past and rows of today: foreign keys, and the bounds of
//! partitions. The scope is read at the flashback's time and the outsiders now, so nothing has to be written first.
//!
//! A foreign key needs no scan if it has held at one of the two times, the child has no row that it lacked then, and the
//! parent has all keys that it had then.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table,
    descriptor::CheckDescriptor,
    error::{SqlResult, sql_error},
    types::FormatSettings,
};
use gateway::thread::yield_now;
use kv::{Client, Txn, feed::FeedOptions};
use proto::keyspace::{SQL_KEYSPACE, index_range};
use table::{
    constraint::foreign::{AntiJoin, orphan},
    expression::Check,
    read::full_scan::FullScan,
};

use super::{Difference, Plan, difference::Counts, scope::with_companion_hint, search::IndexId};

struct Validation<'a> {
    client: &'a Client,
    plan: &'a Plan,
    difference: &'a Difference,
    settings: &'a FormatSettings,
}

/// Returns the unique indexes in which `catalog` keeps the parents' keys of its version of `key`, if that is validated.
fn parent_indexes(catalog: &CatalogSnapshot, child: &Table, key: u32) -> Option<BTreeSet<IndexId>> {
    let child = catalog.by_id(child.id).filter(|version| version.storage_id == child.storage_id)?;
    let key = child.foreign_keys.iter().find(|version| version.id == key && version.validated && !version.period)?;
    Some(catalog.holders(key).ok()?.into_iter().map(|(holder, within)| (holder.storage_id, within.index)).collect())
}

impl Difference {
    /// Fails with 23503 or 23514 if the rows that `plan` leaves would violate a constraint, and with 55000 if a
    /// publication cannot send them.
    pub async fn validate(&self, client: &Client, plan: &Plan, settings: &FormatSettings) -> SqlResult<()> {
        self.reloaded_tables(plan).into_iter().try_for_each(|table| plan.check_reload_is_sent(table))?;
        let validation = Validation { client, plan, difference: self, settings };
        let target = plan.target();

        let mut children = BTreeSet::<&u32>::new();
        for id in &plan.touched {
            let versions = [target.by_id(*id), plan.today.by_id(*id)].into_iter().flatten();
            children.extend(versions.flat_map(|table| &table.family.referrers).chain([id]));
        }
        let children = Vec::from_iter(children.into_iter().filter_map(|id| target.by_id(*id)));

        for child in children.into_iter().filter(|child| child.family.partitioned_by.is_none()) {
            for key in Vec::from_iter(child.foreign_keys.iter().filter(|key| key.enforced && key.validated)) {
                validation.check_foreign_key(child, key).await?;
            }
        }
        for partition in Vec::from_iter(plan.changed_partitions.iter().filter_map(|id| target.by_id(*id))) {
            validation.check_bound(partition).await?;
        }
        Ok(())
    }
}

impl Validation<'_> {
    fn is_in_scope(&self, table: &Table) -> bool {
        self.plan.scope.contains(&table.id)
    }

    /// Returns the snapshot that has the rows which `table` is left with.
    fn reader_of(&self, table: &Table) -> Txn {
        self.client.begin_at(if self.is_in_scope(table) { self.plan.ts } else { self.difference.compared_at })
    }

    async fn check_foreign_key(&self, child: &Table, key: &ForeignKeyDescriptor) -> SqlResult<()> {
        let target = self.plan.target();
        let Some(parent) = target.by_id(key.parent) else { return Ok(()) };
        let holders = Vec::from_iter(target.holders(key)?.into_iter().map(|(holder, _)| holder));
        let is_whole = self.is_in_scope(child) && self.is_in_scope(parent);
        if is_whole || self.holds_as_today(child, key) || self.holds_as_then(child, key).await? {
            return Ok(());
        }

        let outsider =
            if self.is_in_scope(child) || holders.iter().any(|it| self.is_in_scope(it) != self.is_in_scope(parent)) {
                parent
            } else {
                child
            };
        let with_hint = |error| match outsider.id {
            id if self.plan.past.has(id) => with_companion_hint(error, target, id),
            _ => error.with_hint("That table is newer than the flashback's time. Delete those rows, or drop it."),
        };
        let Some(first) = holders.first() else {
            return self.scan_for_orphans(child, parent, key, parent).await.map_err(with_hint);
        };
        if holders.iter().any(|holder| self.is_in_scope(holder) != self.is_in_scope(first)) {
            let message =
                format!("foreign key \"{}\" references partitions of which only some would go back", key.name);
            return Err(with_hint(sql_error!(DEPENDENT_OBJECTS_STILL_EXIST, "{message}")));
        }
        self.scan_for_orphans(child, parent, key, first).await.map_err(with_hint)
    }

    /// `holder` is one of the tables that have the parent's rows.
    async fn scan_for_orphans(
        &self,
        child: &Table,
        parent: &Table,
        key: &ForeignKeyDescriptor,
        holder: &Table,
    ) -> SqlResult<()> {
        let parents = self.reader_of(holder);
        let mut join = AntiJoin::new(&parents, self.plan.target(), child, parent, key, &self.settings.time_zone)?;
        let mut scan = FullScan::new(&self.reader_of(child), child, &key.columns, false);
        while let Some(rows) = scan.next_batch().await? {
            if let Some(values) = join.first_orphan(&mut scan, rows).await? {
                let message =
                    format!("the flashback would violate foreign key \"{}\" of table \"{}\"", key.name, child.name);
                return Err(orphan(child, parent, key, &values).with_message(message));
            }
            yield_now().await;
        }
        Ok(())
    }

    /// Returns whether the key holds today, and the flashback brings no child row and takes no parent away.
    fn holds_as_today(&self, child: &Table, key: &ForeignKeyDescriptor) -> bool {
        let Some((today, target)) =
            parent_indexes(&self.plan.today, child, key.id).zip(parent_indexes(self.plan.target(), child, key.id))
        else {
            return false;
        };
        let Counts { inserted, updated, .. } = self.difference.counts((child.storage_id, 0));
        inserted + updated == 0
            && today.is_subset(&target)
            && today.iter().all(|index| self.difference.counts(*index).deleted == 0)
    }

    /// Returns whether the key has held at the flashback's time, and no outsider has got a child row or lost a parent.
    async fn holds_as_then(&self, child: &Table, key: &ForeignKeyDescriptor) -> SqlResult<bool> {
        let target = parent_indexes(self.plan.target(), child, key.id).unwrap_or_default();
        let Some(then) = parent_indexes(&self.plan.past, child, key.id)
            .filter(|then| !self.plan.is_restore && then.is_subset(&target))
        else {
            return Ok(false);
        };

        let restored = self.plan.restored_indexes();
        let child_rows = BTreeSet::from([(child.storage_id, 0)]);
        Ok(!self.has_write(&child_rows - &restored, true).await? && !self.has_write(&then - &restored, false).await?)
    }

    /// Returns whether a key of `indexes` was put, or else deleted, since the flashback's time.
    async fn has_write(&self, indexes: BTreeSet<IndexId>, is_put: bool) -> SqlResult<bool> {
        if indexes.is_empty() {
            return Ok(false);
        }
        let ranges = indexes.iter().map(|(storage_id, index)| index_range(SQL_KEYSPACE, *storage_id, *index)).collect();
        let options =
            FeedOptions { ranges, since: self.plan.ts, until: self.difference.compared_at, old_values: false };
        let mut feed = self.client.changes(options);
        while let Some(page) = feed.next_page().await? {
            if page.iter().any(|change| change.value.is_some() == is_put) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn check_bound(&self, table: &Table) -> SqlResult<()> {
        let Some(partition) = &table.family.partition else { return Ok(()) };
        let check = Check::new(table, &CheckDescriptor::unnamed(partition.constraint.clone()));
        let mut scan = FullScan::new(&self.reader_of(table), table, &check.columns(), false);

        while scan.next_batch().await?.is_some() {
            let mut holds = check.for_many_rows(self.settings);
            scan.for_each_row(&mut |_, row| {
                if holds(row)? {
                    return Ok(());
                }
                let error =
                    sql_error!(CHECK_VIOLATION, "partition \"{}\" would have rows of another partition", table.name);
                Err(with_companion_hint(error, self.plan.target(), table.id))
            })?;
        }
        Ok(())
    }
}
