//! The published tables that logical decoding shows as a TRUNCATE, and an insert of each row.

use std::collections::BTreeSet;

use catalog::{
    Table,
    error::SqlResult,
    store::decoding_notes::{Note, Truncation},
};
use kv::{ScanOptions, Txn};
use table::write::recorder::{ChangeRecorder, LoadRecorder};

use super::{Difference, Plan, difference::Counts};
use crate::report::wrong_state_error;

impl Plan {
    /// Returns the published tables among `ids`, with those that a subscriber must truncate together with them: the
    /// tables that reference them, and all partitions of a table that they are published as.
    pub(super) fn truncated_together(&self, ids: impl IntoIterator<Item = u32>) -> BTreeSet<u32> {
        let target = self.target();
        let mut next = Vec::from_iter(ids);
        let mut together = BTreeSet::new();
        while let Some(id) = next.pop() {
            let Some(table) = target.by_id(id).filter(|_| target.publishes(id) && together.insert(id)) else {
                continue;
            };
            next.extend(&table.family.referrers);

            let memberships = target.publications().filter_map(|(publication, _)| target.inclusion(publication, id));
            let roots = memberships.map(|membership| membership.published_as.id).filter(|root| *root != id);
            next.extend(roots.chain([id]).flat_map(|root| target.with_partitions(root)).map(|member| member.id));
        }
        together
    }

    /// Fails with 55000 if a subscriber would get the rows of `table` again, without the truncation before them.
    pub(super) fn check_reload_is_sent(&self, table: &Table) -> SqlResult<()> {
        let mut lacking =
            self.target().publications().filter(|(_, publication)| publication.insert && !publication.truncate);
        let Some((object, _)) = lacking.find(|(object, _)| self.target().inclusion(object, table.id).is_some()) else {
            return Ok(());
        };
        let message =
            format!("publication \"{}\" cannot express the flashback of table \"{}\"", object.name, table.name);
        Err(wrong_state_error(message)
            .with_detail("It would send all rows again, but no TRUNCATE before them.")
            .with_hint("Take the table out of the publication first, and let its subscribers copy it anew."))
    }
}

impl Difference {
    /// Returns the tables that are reloaded. Some may be outsiders.
    pub(super) fn reloaded_tables<'a>(&self, plan: &'a Plan) -> Vec<&'a Table> {
        let has_changes = |table: &&Table| {
            self.counts((table.storage_id, 0)) != Counts::default() || plan.has_returning_storage(table)
        };
        let changed = plan.tables().filter(has_changes).filter(|table| !plan.keeps_row_identity(table));
        let ids = plan.truncated_together(changed.map(|table| table.id));
        ids.into_iter().filter_map(|id| plan.target().by_id(id)).collect()
    }

    /// Records that `tables` are emptied, and get the rows that the flashback leaves.
    pub(super) async fn record_reload(&self, txn: &Txn, plan: &Plan, tables: &[&Table]) -> SqlResult<()> {
        let Some(recorder) = ChangeRecorder::of(txn).filter(|_| !tables.is_empty()) else { return Ok(()) };
        let ids = tables.iter().map(|table| table.id).collect();
        recorder.note(txn, Note::Truncate(Truncation { tables: ids, cascade: false, restart_identity: false }))?;

        for table in tables {
            let Some(mut inserts) = LoadRecorder::new(txn, table) else { continue };
            let reader = txn.client().begin_at(if plan.scope.contains(&table.id) { plan.ts } else { self.compared_at });
            let mut scan = reader.scan(ScanOptions { range: table.rows(), ..ScanOptions::default() });
            while let Some(page) = scan.next_page().await? {
                for (key, value) in page.rows {
                    if inserts.push(key, value)? {
                        inserts.flush().await?;
                    }
                }
            }
            inserts.flush().await?;
        }
        Ok(())
    }
}
