//! Collects the ALTER COLUMN TYPE, or the SET EXPRESSION, subcommands of one statement. Each table is then rewritten
//! once, and every USING reads the row as it was before the statement.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{Table, TableDescriptor, error::SqlResult};
use gateway::Gateway;
use parking_lot::Mutex;
use table::expression::Check;

use super::rewrite::{Rewrite, Source, rewrite};
use crate::{PendingDdl, constraint::DdlTransaction};

/// The tables whose descriptors have new column types while their rows are not converted yet, by table id.
#[derive(Default)]
pub struct Conversions(Mutex<BTreeMap<u32, TableConversion>>);

struct TableConversion {
    /// The descriptor that fits the stored rows.
    stored_descriptor: Table,
    /// The source of each changed column, by its position.
    sources: BTreeMap<usize, Source>,
    /// False if the stored rows are valid for all the new types.
    needs_rewrite: bool,
}

impl Conversions {
    /// Returns the descriptor of `table` that fits its stored rows.
    pub(crate) fn stored_descriptor(&self, table: &Table) -> Table {
        Arc::clone(self.0.lock().get(&table.id).map_or(table, |conversion| &conversion.stored_descriptor))
    }

    /// Records that the column at position `at` changes its type. `table` is the descriptor before that.
    pub(crate) fn add(&self, table: &Table, at: usize, source: Source, needs_rewrite: bool) {
        let mut all = self.0.lock();
        let first =
            || TableConversion { stored_descriptor: Arc::clone(table), sources: BTreeMap::new(), needs_rewrite };
        let conversion = all.entry(table.id).or_insert_with(first);
        conversion.sources.insert(at, source);
        conversion.needs_rewrite |= needs_rewrite;
    }

    /// Converts the rows. Fails as [`rewrite`] does.
    pub(crate) async fn run(
        &self,
        gateway: &Arc<Gateway>,
        pending: &mut PendingDdl,
        transaction: &DdlTransaction<'_>,
    ) -> SqlResult<()> {
        let conversions = std::mem::take(&mut *self.0.lock());
        for TableConversion { stored_descriptor: old, sources, needs_rewrite } in conversions.into_values() {
            if !needs_rewrite {
                continue;
            }
            let Some(now) = pending.catalog.by_id(old.id) else { continue };
            let change = plan_rewrite(TableDescriptor::clone(now), sources);
            rewrite(gateway, pending, &old, change, transaction).await?;
        }
        Ok(())
    }
}

/// Describes the rewrite that takes the `changed` columns from their sources and validates the checks over them.
fn plan_rewrite(new: TableDescriptor, mut changed: BTreeMap<usize, Source>) -> Rewrite {
    let is_affected = |text: &str| new.read_by(text).iter().any(|at| changed.contains_key(at));
    let affected = new.checks.iter().filter(|check| !check.not_valid && is_affected(&check.expr));
    let checks = affected.map(|check| Check::new(&new, check)).collect();
    let sources = (0..new.columns.len()).map(|at| changed.remove(&at).unwrap_or(Source::Column(at))).collect();
    Rewrite { new, sources, checks }
}
