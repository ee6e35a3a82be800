//! Deferred constraints: SET CONSTRAINTS, and the checks at COMMIT.

use std::sync::Arc;

use analyzer::ddl::{Deferral, SetConstraints};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::RelationName,
};
use futures::{FutureExt, future::BoxFuture};
use table::constraint::{ConstraintEnforcer, ConstraintState, EventQueue, Step};

use crate::session::{Session, TransactionAccess, host::evaluator::SessionEvaluator, state::RunningStatement};

impl Session {
    /// Runs SET CONSTRAINTS, and checks the constraints that become immediate. If `single` (outside of a transaction
    /// block), it only raises a warning.
    pub(crate) async fn set_constraints(
        &mut self,
        statement: &SetConstraints,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let ids = match &statement.names {
            None => None,
            Some(names) => {
                let catalog = self.snapshot();
                let mut ids = Vec::with_capacity(names.len());
                for name in names {
                    ids.extend(deferrable_constraint_ids(&catalog, name, statement.deferred)?);
                }
                Some(ids)
            }
        };

        if single {
            let message = "SET CONSTRAINTS can only be used in transaction blocks";
            self.outbox.warn(SqlState::NO_ACTIVE_SQL_TRANSACTION, message);
            return Ok(RunningStatement::new_completed("SET CONSTRAINTS"));
        }
        {
            let mut deferred = self.ensure_open_transaction()?.deferred.lock();
            match ids {
                None => deferred.set_all(statement.deferred),
                Some(ids) => {
                    for id in ids {
                        deferred.set(id, statement.deferred);
                    }
                }
            }
        }

        if !statement.deferred {
            let includes_deferred = false;
            self.check_deferred_constraints("SET CONSTRAINTS", includes_deferred).await?;
        }
        Ok(RunningStatement::new_completed("SET CONSTRAINTS"))
    }

    /// Runs the pending checks of constraints that SET CONSTRAINTS has made immediate. With `all`, as at COMMIT, runs
    /// every pending check.
    pub(crate) async fn check_deferred_constraints(&mut self, sql: &str, all: bool) -> SqlResult<()> {
        if self.state.transaction.as_open_mut().is_none_or(|open| open.deferred.lock().is_empty()) {
            return Ok(());
        }

        // Loop, because deferred triggers may run statements that defer further checks.
        loop {
            let state = self.transaction().constraint_state(sql)?;
            let Some(queue) = state.deferred.lock().take_due(all, &state.spill)? else { return Ok(()) };
            self.run_deferred(sql, queue).boxed().await?;
        }
    }

    /// Fires the deferred triggers of these tables now, so that they can be truncated.
    pub fn fire_deferred_triggers_of<'a>(
        &'a mut self,
        tables: &'a [u32],
        sql: &'a str,
    ) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            while self.state.transaction.as_open_mut().is_some_and(|open| !open.deferred.lock().is_empty()) {
                let state = self.transaction().constraint_state(sql)?;
                let Some(queue) = state.deferred.lock().take_triggers_of(tables, &state.spill)? else { break };
                self.run_deferred(sql, queue).boxed().await?;
            }
            Ok(())
        })
    }

    /// Runs the checks and triggers in `queue`, except those that are deferred until later.
    pub(crate) async fn run_deferred(&mut self, sql: &str, mut queue: EventQueue) -> SqlResult<()> {
        let settings = self.view().timed_settings();
        let mut triggers = Vec::new();
        while !queue.is_empty() {
            let state = self.transaction().constraint_state(sql)?;
            let reader = self.transaction().reader().await?;
            let enforcer = ConstraintEnforcer { reader: &reader, state: &state };

            // The enforcer runs checks by itself until it reaches a step that needs the session.
            match self.guard().run(enforcer.advance(&mut queue, &settings)).await? {
                Some(Step::LockTables(tables)) => self.transaction().lock_tables_mid_statement(&tables, sql).await?,
                Some(Step::Trigger(event)) => self.fire_deferred_trigger(event, &mut triggers).await?,
                Some(Step::Exclusions(events)) => {
                    // Expressions may call users' functions, which run only on the session's dedicated thread.
                    gateway::thread::enter().await?;
                    let enforcer = ConstraintEnforcer { reader: &reader, state: &state };
                    let guard = self.guard();
                    let evaluator = SessionEvaluator::for_deferred_checks(self);
                    guard.run(Box::pin(enforcer.check_exclusions(events, &settings, &evaluator))).await?
                }
                Some(Step::Action(_)) => return Err(SqlError::internal("the action of a foreign key was deferred")),
                None => {}
            }
        }
        Ok(())
    }
}

impl TransactionAccess<'_> {
    /// Returns the state that a statement needs to enforce foreign keys and deferrable constraints.
    pub fn constraint_state(&mut self, sql: &str) -> SqlResult<ConstraintState> {
        let locking = self.row_lock_options(sql)?;
        let catalog = self.snapshot();
        let replica = self.settings.session_roles().replica;
        let time_zone = self.settings.format.time_zone.clone();
        let spill = self.transaction.spill.clone();
        let plant = self.gateway.plant();
        let deferred = Arc::clone(&self.get_or_begin_transaction()?.deferred);
        Ok(ConstraintState { catalog, locking, replica, time_zone, spill, plant, deferred })
    }
}

/// Returns the ids of the deferrable constraints called `name`, for SET CONSTRAINTS. An unqualified name is looked up
/// in the first schema on the search path that has any constraint of this name (manual, SET CONSTRAINTS).
///
/// Fails with 3F000 for an unknown schema, with 42704 for an unknown constraint, and with 42809 if `defer` is set and
/// one of the constraints is not deferrable.
fn deferrable_constraint_ids(catalog: &CatalogSnapshot, name: &RelationName, defer: bool) -> SqlResult<Vec<u32>> {
    let searched = catalog.searched();
    let schemas = match name.schema.as_deref().map(|schema| searched.meant(schema)) {
        Some(schema) if catalog.has_schema(schema) || schema == &*searched.temporary => vec![schema],
        Some(built_in) => catalog::oids::namespace(built_in).map(|_| vec![built_in])?,
        None => searched.schemas().collect(),
    };

    for schema in schemas {
        let constraints = constraints_named(catalog, schema, &name.name)?;
        if defer && constraints.contains(&None) {
            sql_bail!(WRONG_OBJECT_TYPE, "constraint \"{}\" is not deferrable", name.name);
        }
        if !constraints.is_empty() {
            return Ok(constraints.into_iter().flatten().collect());
        }
    }
    Err(sql_error!(UNDEFINED_OBJECT, "constraint \"{}\" does not exist", name.name))
}

/// Returns one element for each constraint of a schema with this name: its id if it is deferrable, or else `None`.
fn constraints_named(catalog: &CatalogSnapshot, schema: &str, name: &str) -> SqlResult<Vec<Option<u32>>> {
    let mut ids = Vec::new();
    for table in catalog.tables_with_constraint(schema, name) {
        // Foreign keys, unique constraints and exclusion constraints can be deferrable. The last two go by their
        // index's id.
        let key = table.foreign_keys.iter().find(|key| key.name == name && key.is_deferrable());
        let index = table.indexes.iter().find(|index| index.constraint && index.name == name && index.is_deferrable());
        let exclusion =
            table.exclusions().find(|(index, constraint)| index.name == name && constraint.deferral != Deferral::Never);
        let index = index.map(|index| index.id).or(exclusion.map(|(index, _)| index.id));
        ids.push(key.map(|key| key.id).or(index));

        let Some(index) = index else { continue };
        // Also include the corresponding index of each partition, although it has a different name.
        ids.extend(catalog::dependency::index_tree(catalog, table, index).into_iter().skip(1).map(|(_, id)| Some(id)));
    }

    // A constraint trigger counts as a constraint too.
    for trigger in catalog.ids_named(schema, name).filter_map(|id| catalog.object(id)) {
        if trigger.kind == pg::ObjectKind::Trigger && trigger.name == name && trigger.schema == schema {
            let definition = catalog.definition_of(trigger.id)?;
            let constraints = definition.all::<pg::catalog::Trigger>().filter_map(|row| row.constraint);
            ids.extend(constraints.map(|constraint| constraint.is_deferrable.then_some(trigger.id)));
        }
    }
    Ok(ids)
}
