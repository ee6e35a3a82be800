//! Triggers that fire outside of a change of rows: those of TRUNCATE, and deferred constraint triggers.

use std::sync::Arc;

use catalog::error::SqlResult;
use pg::{Event, Firing, Operation, Timing, ddl::Truncate};

use super::{Session, command::SchemaStatement, portal::Running};
use crate::{
    ddl::truncate,
    row_engine::{RowPlan, Within},
    session::calls::Called,
};

impl Session {
    /// TRUNCATE with its triggers.
    pub(super) async fn truncate(
        &mut self,
        change: SchemaStatement<'_>,
        said: &Truncate,
        single: bool,
    ) -> SqlResult<Running> {
        let with_triggers = |session: &Session| {
            let catalog = session.snapshot();
            let tables = truncate::tables(&catalog, said).map(|(tables, _)| tables).unwrap_or_default();
            Vec::from_iter(tables.iter().map(|table| table.id).filter(|id| catalog.has_triggers(*id)))
        };
        if with_triggers(self).is_empty() {
            return self.schema_change(change, single).await;
        }
        self.begin_change(change).await?;
        let tables = with_triggers(self);
        let firings = |timing| {
            let event = |id: &u32| Event {
                relation: pg::oids::oid_of(*id),
                operation: Operation::Truncate,
                updated: Vec::new(),
            };
            tables.iter().map(|id| Firing::of_statement(event(id), timing)).collect()
        };
        self.fire(firings(Timing::BeforeStatement)).await?;
        let done = self.schema_change(change, false).await?;
        self.fire(firings(Timing::AfterStatement)).await?;
        if single {
            self.commit().await?;
        }
        Ok(done)
    }

    /// Fires the deferred triggers that are due, or all at COMMIT. Their statements may defer more.
    pub(super) async fn fire_deferred(&mut self, all: bool) -> SqlResult<()> {
        loop {
            let due = self.open(false)?.deferred.lock().take_firings(all);
            if due.is_empty() {
                return Ok(());
            }
            self.fire(due).await?;
        }
    }

    async fn fire(&mut self, firings: Vec<Firing>) -> SqlResult<()> {
        for firing in firings {
            let id = pg::oids::id_of(firing.event.relation);
            let Some(table) = id.and_then(|id| self.snapshot().by_id(id).cloned()) else { continue };
            let sql: Arc<str> = RowPlan::text_of_triggers(&table).into();
            self.enter_named(&sql).await?;
            let plan = RowPlan::of_triggers(&sql, &self.snapshot(), &self.facts())?;
            let (guard, depth) = (self.guard(), self.settings.frames());
            let fired =
                guard.run(Box::pin(self.run_called(plan, Called::Triggers(firing), Within::client(&sql)))).await;
            self.leave_frames(depth);
            fired?;
        }
        Ok(())
    }
}
