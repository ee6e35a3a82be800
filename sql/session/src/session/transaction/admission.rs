//! Applies the limits of the session's resource group before a statement starts; see `gateway::resources`.

use catalog::error::SqlResult;
use futures::future::BoxFuture;
use gateway::thread;
use memory::MemoryUse;
use pg::control::{ControlStatement, TransactionControl};

use crate::{
    plan::{PlanKind, StatementPlan},
    session::{
        Session, SessionView,
        state::{Portal, PortalResultDelivery, TransactionState},
    },
};

impl Session {
    /// Makes the current value of `temp_file_limit` apply to the session's temporary files.
    pub(crate) fn apply_temp_file_limit(&self) {
        self.backend.resources.spill_quota().set_temp_file_limit(self.state.settings.temp_file_limit);
    }

    /// Charges the session's group for the statement of `portal`, which is about to start. Returns what it must wait for,
    /// which is nearly always nothing. The wait fails if the statement is cancelled or times out.
    pub(crate) fn admit_statement(&self, portal: &Portal) -> Option<BoxFuture<'static, SqlResult<()>>> {
        let resources = &self.backend.resources;
        resources.charge_task();
        self.apply_temp_file_limit();

        let is_idle = matches!(self.state.transaction.state, TransactionState::Idle);
        let account = self.backend.cancel.memory();
        if !self.statement.is_in_function() {
            account.begin_statement(memory_use_of(portal), !is_idle);
        }

        let plan = &*portal.plan;
        if releases_locks(plan) || self.backend.is_internal() {
            return None;
        }

        let is_read = matches!(plan.kind, PlanKind::Key(_) | PlanKind::Query(_)) && !plan.writes;
        let size_wait = if resources.has_size_limit() { self.view().refresh_database_size() } else { None };
        let size_wait = size_wait.filter(|_| is_idle && !is_read);

        let may_hold_locks = || !is_idle || self.backend.advisory.holds_any();
        let cpu_wait = resources.cpu_wait(self.gateway.config(), may_hold_locks);
        if size_wait.is_none() && cpu_wait.is_none() && !account.is_due(0) {
            return None;
        }

        // The guard waits for memory first.
        Some(Box::pin(self.guard().run(async move {
            for wait in [size_wait, cpu_wait].into_iter().flatten() {
                wait.await;
            }
            Ok(())
        })))
    }

    /// Counts what the session keeps while it waits for its client. Empties its caches if that is too much.
    pub(crate) fn settle_memory(&mut self) {
        self.state.settings.count_memory();
        if self.backend.resources.memory().keeps_too_much() && thread::is_dedicated() {
            pg::clear_function_cache();
        }
        self.backend.cancel.memory().rest(!matches!(self.state.transaction.state, TransactionState::Idle));
    }

    /// Makes a COPY FROM take turns for the CPU like any long statement, while its group is above its share. Otherwise
    /// it runs without a thread and without a CPU slot. Fails with 53100 once the database is too large.
    pub(crate) async fn admit_copy_data(&mut self) -> SqlResult<()> {
        self.view().check_database_size()?;
        if self.backend.resources.is_cpu_limited() {
            thread::enter().await?;
            self.guard().check(0)?;
        }
        Ok(())
    }
}

impl SessionView<'_> {
    /// Fails with 53100 if the database is above `flaredb.max_database_size`, and otherwise limits the open transaction
    /// to the room that is left. It also keeps the measurements going, because a procedure can write for hours within
    /// one statement of the client.
    pub(crate) fn check_database_size(&self) -> SqlResult<()> {
        if !self.backend.resources.has_size_limit() {
            return Ok(());
        }
        drop(self.refresh_database_size());
        self.backend.resources.check_database_size()
    }

    /// Starts the measurements that are due. Returns the wait for them if the last results are too old to be used.
    fn refresh_database_size(&self) -> Option<BoxFuture<'static, ()>> {
        let catalog = || self.gateway.known_database(self.backend.database.id);
        let temporary_storage_ids = || {
            let snapshot = self.snapshot();
            Vec::from_iter(snapshot.tables_in_schema(&self.temporary_schema()).iter().map(|table| table.storage_id))
        };
        self.backend.resources.refresh_database_size(self.gateway.config(), catalog, temporary_storage_ids)
    }
}

fn memory_use_of(portal: &Portal) -> MemoryUse {
    let utility = portal.prepared.utility.as_ref();
    match portal.plan.kind {
        _ if portal.plan.frees_memory() => MemoryUse::Frees,
        // The connection's task frees the batches of Flight SQL.
        _ if portal.result_form != PortalResultDelivery::Rows => MemoryUse::HandsOff,
        PlanKind::Copy(_) | PlanKind::CreateAs(_) | PlanKind::Define(_) => MemoryUse::HandsOff,
        // That is all but SET and the like.
        PlanKind::Utility if utility.is_some_and(|statement| statement.needs_thread()) => MemoryUse::HandsOff,
        _ => MemoryUse::Ordinary,
    }
}

/// Returns whether `plan` commits or rolls back a transaction, also a prepared one. Others may be waiting for its locks.
fn releases_locks(plan: &StatementPlan) -> bool {
    let PlanKind::Control(statement) = &plan.kind else { return false };
    statement.ends_transaction()
        || matches!(**statement, ControlStatement::Transaction(TransactionControl::FinishPrepared { .. }))
}
