//! Triggers that fire outside of a change of rows: those of TRUNCATE, and deferred constraint triggers.

use std::sync::Arc;

use analyzer::ddl::Truncate;
use catalog::error::SqlResult;
use ddl::table::truncate;
use executor::trigger::fire_for_statement;
use gateway::thread;
use pg::Catalog;
use planner::triggers::{Event, Operation, Timing, Trigger, triggers};
use table::constraint::{self, EventKind, TriggerEvent};

use crate::session::{Session, host::HostScope, state::RunningStatement, utility::command::SchemaStatement};

/// The AFTER ROW triggers of one table and operation, looked up once for many deferred events.
pub(crate) struct DeferredTriggerDefinitions {
    table_oid_and_operation: (u32, Operation),
    catalog: Arc<dyn Catalog>,
    triggers: Vec<Trigger>,
}

impl Session {
    /// Runs TRUNCATE, and fires the tables' BEFORE and AFTER TRUNCATE triggers.
    pub(crate) async fn run_truncate(
        &mut self,
        change: SchemaStatement<'_>,
        statement: &Truncate,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let tables_with_triggers = |session: &Session| {
            let catalog = session.snapshot();
            let tables = truncate::tables(&catalog, statement).map(|(tables, _)| tables).unwrap_or_default();
            Vec::from_iter(tables.iter().map(|table| table.id).filter(|id| catalog.has_triggers(*id)))
        };
        if tables_with_triggers(self).is_empty() {
            return self.run_schema_change(change, single).await;
        }

        self.transaction().begin_schema_change(change).await?;
        // Look the tables up again, because the catalog may have changed during the wait for their locks.
        let tables = tables_with_triggers(self);
        self.fire_truncate_triggers(&tables, Timing::BeforeStatement)?;
        // The change must not commit by itself, since an AFTER trigger can still fail.
        let is_autocommit = false;
        let running = self.run_schema_change(change, is_autocommit).await?;
        self.fire_truncate_triggers(&tables, Timing::AfterStatement)?;

        if single {
            self.commit().await?;
        }
        Ok(running)
    }

    /// Fires the statement-level TRUNCATE triggers with this `timing` of each table that still exists.
    fn fire_truncate_triggers(&mut self, tables: &[u32], timing: Timing) -> SqlResult<()> {
        for id in tables {
            let catalog = self.snapshot();
            let is_replica = self.state.settings.session_roles().replica;
            let Some(owner) = catalog.by_id(*id).map(|table| catalog.code_owner(table)) else { continue };

            let catalog = catalog.shared();
            let triggers = triggers(
                &catalog,
                &Event { relation: *id, operation: Operation::Truncate, updated: Vec::new() },
                timing,
            )?;
            if !triggers.iter().any(|trigger| trigger.is_enabled(is_replica)) {
                continue;
            }

            let fire = |session: &mut Session| {
                session.with_runtime(&catalog, HostScope::default(), |_, runtime| {
                    fire_for_statement(&triggers, is_replica, runtime)
                })
            };
            // Only the worker's own TRUNCATE changes the role. One that a table's code runs stays with that role.
            if self.statement.is_in_function() || self.state.settings.frame_depth() > 0 {
                fire(self)?;
            } else {
                self.in_apply_scope(owner, fire)?;
            }
        }
        Ok(())
    }

    /// Calls a deferred trigger as the role that caused its event, unless it has been dropped.
    pub(crate) async fn fire_deferred_trigger(
        &mut self,
        event: constraint::Event,
        cache: &mut Vec<DeferredTriggerDefinitions>,
    ) -> SqlResult<()> {
        thread::enter().await?;
        let catalog = self.snapshot();
        let (EventKind::Trigger(TriggerEvent { operation, role, old, new, .. }), Some(table)) =
            (event.kind, catalog.by_id(event.table))
        else {
            return Ok(());
        };

        // Look the table's triggers up once. All columns count as updated, because the event has passed any UPDATE OF
        // list already.
        let position =
            cache.iter().take_while(|cached| cached.table_oid_and_operation != (table.id, operation)).count();
        if position == cache.len() {
            let catalog = catalog.shared();
            let updated = (0..table.columns.len()).collect();
            let triggers = triggers(&catalog, &Event { relation: table.id, operation, updated }, Timing::AfterRow)?;
            cache.push(DeferredTriggerDefinitions {
                table_oid_and_operation: (table.id, operation),
                catalog,
                triggers,
            });
        }

        let Some(trigger) = cache[position].triggers.iter().find(|trigger| trigger.id() == event.constraint) else {
            return Ok(());
        };

        let scope = self.enter_deferred_trigger_scope(role)?;
        let result = self.with_runtime(&cache[position].catalog, HostScope::default(), |_, runtime| {
            Ok(executor::call_trigger(trigger, old, new, &[None, None], runtime).map(drop)?)
        });
        self.leave_owner_scope(scope);
        result
    }
}
