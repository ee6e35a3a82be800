//! The first copy of a subscription's tables.
//!
//! Each table is read in the snapshot of a temporary slot, and loaded by COPY FROM. Its rows commit together with that
//! slot's LSN, and the stream's changes from before it are left out. The stream waits during the copies, so it cannot
//! pass that LSN, and no table needs a stream of its own to catch up.

use catalog::{
    Table,
    error::{SqlError, SqlResult},
    subscription::origin_name,
};
use replication::subscription::{
    publisher::{Publisher, identifier, list},
    state::{self, TablePhase, TableState},
};
use session::Step;

use super::{
    mapping,
    worker::{Worker, WorkerError, interruptible, is_transient},
};

impl Worker {
    /// Copies the tables that have no copy yet. An error in one table's data is reported, and the others are copied all
    /// the same. Returns whether there was none.
    pub(crate) async fn copy_tables(&mut self, publisher: &mut Publisher) -> SqlResult<bool> {
        let mut has_all = true;
        for id in Vec::from_iter(self.tables.values().filter(|state| state.awaits_copy()).map(|state| state.table)) {
            let Some(table) = self.session.snapshot().by_id(id).cloned() else { continue };
            self.activity.copied_table = id;
            let copied = self.copy_table(publisher, &table).await;
            self.activity.copied_table = 0;

            match copied {
                Ok(()) => {}
                Err(error) if is_transient(&error) => return Err(error),
                Err(error) => {
                    self.session.abort();
                    let context = format!("the first copy of table \"{}.{}\"", table.schema, table.name);
                    self.fail(WorkerError { context, ..error.into() }, true).await?;
                    // The old connection may be in the middle of its COPY.
                    *publisher = self.connect().await?;
                    has_all = false;
                }
            }
        }
        Ok(has_all)
    }

    async fn copy_table(&mut self, publisher: &mut Publisher, table: &Table) -> SqlResult<()> {
        self.set_states(&[TableState::new(table.id, TablePhase::Copying, 0)]).await?;
        self.report(|_| {}).await?;

        // The time makes the name differ from that of a slot whose lost connection the publisher has not noticed yet.
        let slot = format!("{}_sync_{}", origin_name(self.object.id), self.session.gateway().now_us());
        let begun = publisher.begin_copy(&slot, &table.schema, &table.name, &self.parameters.publications);
        let copy = interruptible(&self.cancel, begun).await?;
        mapping::positions(table, copy.columns.iter().map(String::as_str))?;

        let columns =
            if copy.columns.is_empty() { String::new() } else { format!("({})", list(&copy.columns, identifier)) };
        let sql = format!("COPY {}.{} {columns} FROM STDIN", identifier(&table.schema), identifier(&table.name));
        self.session.simple(&sql).await?;
        if !matches!(self.session.next().await?, Some(Step::CopyIn(_))) {
            return Err(SqlError::internal("COPY FROM has not begun"));
        }

        while let Some(rows) = interruptible(&self.cancel, publisher.connection.receive()).await? {
            // Only the first row can be long, so it is not copied. The others are joined, which saves calls.
            let Some((first_row, later_rows)) = rows.split_first() else { continue };
            self.session.copy_data(first_row.clone()).await?;
            self.session.copy_data(later_rows.concat().into()).await?;
        }
        interruptible(&self.cancel, publisher.end_copy(&slot)).await?;

        self.check_current()?;
        // The state is written in the transaction of the COPY, so that it commits together with the rows.
        let copied_state = TableState::new(table.id, TablePhase::Copied, copy.lsn.0);
        state::update_tables(&self.session.transaction().txn().await?, self.object.id, &[copied_state]).await?;
        self.session.copy_done().await?;
        while self.session.next().await?.is_some() {}
        self.session.take_notices();

        self.tables.insert(table.id, copied_state);
        tracing::info!(subscription = self.object.name, table = table.name, "the first copy of a table is complete");
        Ok(())
    }
}
