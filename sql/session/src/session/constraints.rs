//! Deferred constraints: SET CONSTRAINTS, and the checks at COMMIT.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, analyzer_catalog,
    error::{Severity, SqlError, SqlResult, SqlState},
    name::RelationName,
    table_locks::Mode,
};
use futures::FutureExt;
use pg::ddl::SetConstraints;
use table::constraint::{ConstraintEnforcer, ConstraintState, EventQueue, Step};

use super::{Session, portal::RunningStatement, run::guarded};

impl Session {
    /// Returns the state that a statement needs to enforce foreign keys and deferrable constraints.
    pub(super) fn links(&mut self, sql: &str) -> SqlResult<ConstraintState> {
        let locking = self.locking(sql)?;
        let catalog = self.snapshot();
        let replica = self.settings.actor().replica;
        let (spill, plant) = (self.gateway.config().spill.clone(), self.gateway.plant());
        Ok(ConstraintState {
            catalog,
            locking,
            replica,
            spill,
            plant,
            deferred: Arc::clone(&self.open(false)?.deferred),
        })
    }

    /// Runs SET CONSTRAINTS. Constraints that become immediate are checked now. `single` means outside of a transaction
    /// block.
    pub(super) async fn set_constraints(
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
                    ids.extend(deferrable(&catalog, name)?);
                }
                Some(ids)
            }
        };
        if single {
            let message = "SET CONSTRAINTS can only be used in transaction blocks";
            self.notices.push(SqlError::notice(Severity::Warning, SqlState::NO_ACTIVE_SQL_TRANSACTION, message));
            return Ok(RunningStatement::done("SET CONSTRAINTS"));
        }
        {
            let mut deferred = self.open(false)?.deferred.lock();
            match ids {
                None => deferred.set_all(statement.deferred),
                Some(ids) => ids.into_iter().for_each(|id| deferred.set(id, statement.deferred)),
            }
        }
        if !statement.deferred {
            self.check_deferred("SET CONSTRAINTS", false).await?;
        }
        Ok(RunningStatement::done("SET CONSTRAINTS"))
    }

    /// Runs the deferred checks that have become immediate, or all of them at COMMIT.
    pub(super) async fn check_deferred(&mut self, sql: &str, all: bool) -> SqlResult<()> {
        if self.transaction.open().is_none_or(|open| open.deferred.lock().is_empty()) {
            return Ok(());
        }
        // Loop, because deferred triggers may run statements that defer further checks.
        loop {
            let state = self.links(sql)?;
            let Some(queue) = state.deferred.lock().take_due(all, &state.spill)? else { return Ok(()) };
            self.run_deferred(sql, queue).boxed().await?;
        }
    }

    async fn run_deferred(&mut self, sql: &str, mut queue: EventQueue) -> SqlResult<()> {
        let (settings, mut triggers) = (self.timed_settings(), Vec::new());
        while !queue.is_empty() {
            let state = self.links(sql)?;
            let reader = self.reader().await?.0.within(&self.transaction.fills);
            match guarded(self, ConstraintEnforcer { reader: &reader, state: &state }.advance(&mut queue, &settings))
                .await?
            {
                Some(Step::LockTables(tables)) => self.lock_reached(&tables, sql).await?,
                Some(Step::Trigger(event)) => self.fire_deferred(event, &mut triggers).await?,
                Some(Step::Action(_)) => return Err(SqlError::internal("the action of a foreign key was deferred")),
                None => {}
            }
        }
        Ok(())
    }

    /// Locks tables that a running statement turns out to need, even if the catalog has changed meanwhile.
    pub(super) async fn lock_reached(&mut self, tables: &[(u32, Mode)], sql: &str) -> SqlResult<()> {
        while !self.try_enter(tables, &self.snapshot(), sql).await? {}
        Ok(())
    }
}

/// Returns the ids of the deferrable constraints with this name, in any schema if the name is unqualified. Fails with
/// 42704 if there is none, and 42809 if none is deferrable.
fn deferrable(catalog: &CatalogSnapshot, name: &RelationName) -> SqlResult<Vec<u32>> {
    let inside = |schema: &str| name.schema.as_deref().is_none_or(|said| said == schema);
    let tables = catalog.tables().filter(|table| inside(&table.schema) && table.has_constraint(&name.name));
    let (mut ids, mut known) = (Vec::new(), false);
    for table in tables {
        known = true;
        let key = table.foreign_keys.iter().find(|key| key.name == name.name);
        ids.extend(key.filter(|key| key.is_deferrable()).map(|key| key.id));
        let index = table.indexes.iter().find(|index| index.constraint && index.name == name.name);
        let Some(index) = index.filter(|index| index.is_deferrable()) else { continue };
        ids.push(index.id);
        // The indexes of partitions have their own names.
        for partition in catalog.referenced_partitions(table.id).into_iter().skip(1) {
            let mut indexes = partition.indexes.iter().filter(|own| own.is_deferrable());
            ids.extend(indexes.find(|own| own.is_like((partition, table), index)).map(|own| own.id));
        }
    }
    for trigger in catalog
        .objects()
        .filter(|object| object.kind == pg::ObjectKind::Trigger && object.name == name.name && inside(&object.schema))
    {
        let Some(deferrable) = analyzer_catalog::about(trigger.id, catalog)?.is_deferrable_trigger(trigger.id) else {
            continue;
        };
        known = true;
        ids.extend(deferrable.then_some(trigger.id));
    }
    if !known {
        let message = format!("constraint \"{}\" does not exist", name.name);
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    }
    if ids.is_empty() {
        let message = format!("constraint \"{}\" is not deferrable", name.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    }
    Ok(ids)
}
