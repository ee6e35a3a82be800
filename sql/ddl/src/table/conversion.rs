//! Collects the ALTER COLUMN TYPE, the ADD COLUMN or the SET EXPRESSION subcommands of one statement. Each table is
//! then rewritten once: every USING reads the row as it was before the statement, and new columns are filled row by
//! row.

use std::{collections::BTreeMap, sync::Arc};

use catalog::{Table, TableDescriptor, error::SqlResult, types::Datum};
use gateway::Gateway;
use parking_lot::Mutex;
use table::{codec::table::value_of, expression::Check};

use super::rewrite::{Rewrite, Source, rewrite};
use crate::{PendingDdl, constraint::DdlTransaction};

/// The tables whose descriptors have new or changed columns while their rows are not converted yet. They are in the
/// order in which the statement reached them, which decides the values that each gets from a shared sequence.
#[derive(Default)]
pub struct Conversions(Mutex<Vec<TableConversion>>);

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
        let all = self.0.lock();
        let conversion = all.iter().find(|conversion| conversion.stored_descriptor.id == table.id);
        Arc::clone(conversion.map_or(table, |conversion| &conversion.stored_descriptor))
    }

    /// Returns whether the table with this id is going to be rewritten.
    pub(crate) fn will_rewrite(&self, id: u32) -> bool {
        self.0.lock().iter().any(|conversion| conversion.stored_descriptor.id == id && conversion.needs_rewrite)
    }

    /// Records that the column at position `at` is added or changed. `table` is the descriptor before that.
    pub(crate) fn add(&self, table: &Table, at: usize, source: Source, needs_rewrite: bool) {
        let mut all = self.0.lock();
        let Some(conversion) = all.iter_mut().find(|conversion| conversion.stored_descriptor.id == table.id) else {
            let sources = BTreeMap::from([(at, source)]);
            all.push(TableConversion { stored_descriptor: Arc::clone(table), sources, needs_rewrite });
            return;
        };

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
        for TableConversion { stored_descriptor: old, sources, needs_rewrite } in conversions {
            if !needs_rewrite {
                continue;
            }
            let Some(now) = pending.catalog.by_id(old.id) else { continue };
            let change = plan_rewrite(&old, TableDescriptor::clone(now), sources)?;
            rewrite(gateway, pending, &old, change, transaction).await?;
        }
        Ok(())
    }
}

/// Describes the rewrite that takes the `changed` columns from their sources and validates the checks over them.
fn plan_rewrite(old: &Table, new: TableDescriptor, mut changed: BTreeMap<usize, Source>) -> SqlResult<Rewrite> {
    let is_affected = |text: &str| new.read_by(text).iter().any(|at| changed.contains_key(at));
    let affected = new.checks.iter().filter(|check| !check.not_valid && is_affected(&check.expr));
    let checks = affected.map(|check| Check::new(&new, check)).collect();

    let mut sources = Vec::with_capacity(new.columns.len());
    for (at, column) in new.columns.iter().enumerate() {
        sources.push(match (changed.remove(&at), &column.missing) {
            (Some(source), _) => source,
            (None, _) if at < old.columns.len() => Source::Column(at),
            (None, Some(stored)) => Source::Missing(value_of(stored, column.column_type)?),
            (None, None) => Source::Missing(Datum::Null),
        });
    }
    Ok(Rewrite { new, sources, checks })
}
