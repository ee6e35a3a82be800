//! Runs a function's query where there is no session, as in an index expression or the constraint of a domain. Such a
//! query can read no table.

use std::{future::Future, pin::Pin, sync::Arc, time::Duration};

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, outside},
    system_table::SystemSource,
    table_locks::Mode,
    types::FormatSettings,
};
use pg::{Result, Rows, Runtime, Statement, Value, parsed::not_yet};
use planner::{PlanRequest, advice::Steering, plan::SystemScan};
use table::{
    constraint::{ConstraintState, EventQueue, foreign},
    load::LoadWriter,
    reader::Reader,
    spill::SpillSpace,
};

use crate::{
    Executor,
    backend::{Backend, WriteBackend},
    execution::Demand,
    trigger::TriggerQueue,
};

fn table_access_unsupported_error() -> pg::Error {
    not_yet("a function that uses a table or a sequence in a constraint, an index or ALTER TABLE")
}

fn fail_as_session_required<T>() -> SqlResult<T> {
    Err(SqlError::from(table_access_unsupported_error()))
}

/// Returns the rows of a query. Fails with 0A000 if it uses a table.
pub(super) fn run_query_without_session(
    statement: &Statement,
    parameters: &[Value],
    runtime: &Runtime<'_>,
) -> Result<Rows> {
    if !statement.relations().is_empty() {
        return Err(table_access_unsupported_error());
    }

    let plan = planner::plan(PlanRequest {
        statement,
        catalog: &Arc::new(CatalogSnapshot::default()),
        read_ts: None,
        missing_indexes: &[],
        has_dead_rows: false,
        runtime,
        parameters: None,
        example_parameters: &[],
        statistics: &|_| None,
        columnar: None,
        wanted_rows: None,
        steering: &Steering::default(),
    });
    let plan = Arc::new(plan.map_err(outside)?);

    let mut executor = Executor::start(plan, parameters.to_vec(), None, SpillSpace::default(), Demand::All);
    let mut rows = Rows::new();
    while executor.next_row(&SessionlessBackend(runtime), runtime).map_err(outside)? {
        rows.push(executor.row().cloned().collect());
    }
    Ok(rows)
}

/// The backend of a query without tables.
struct SessionlessBackend<'r, 'a>(&'r Runtime<'a>);

impl Backend for SessionlessBackend<'_, '_> {
    fn block_on(&self, future: Pin<&mut (dyn Future<Output = ()> + '_)>) -> SqlResult<()> {
        // Without tables nothing should have to wait, so one poll is enough.
        match futures::FutureExt::now_or_never(future) {
            Some(()) => Ok(()),
            None => fail_as_session_required(),
        }
    }

    fn check_interrupts(&self) -> SqlResult<()> {
        Ok(self.0.host().interrupted()?)
    }

    fn has_busy_neighbours(&self) -> bool {
        false
    }

    fn locator_keys(&self) -> SqlResult<crate::LocatorKeys> {
        fail_as_session_required()
    }

    fn elapsed(&self) -> Duration {
        Duration::ZERO
    }

    fn system_table(&self, _: &SystemScan, _: &kv::Txn) -> SqlResult<Box<dyn SystemSource>> {
        fail_as_session_required()
    }
}

impl WriteBackend for SessionlessBackend<'_, '_> {
    fn lock_tables(&self, _: &[(u32, Mode)]) -> SqlResult<ConstraintState> {
        fail_as_session_required()
    }

    fn with_unpublished_tables(&self, _: Reader) -> SqlResult<Reader> {
        fail_as_session_required()
    }

    fn settings(&self) -> FormatSettings {
        FormatSettings::default()
    }

    fn next_row_id(&self) -> SqlResult<i64> {
        fail_as_session_required()
    }

    fn expect_nextval_calls(&self, _: usize) -> usize {
        0
    }

    fn run_action(&self, _: foreign::Statement, _: &mut Option<Box<TriggerQueue>>) -> SqlResult<()> {
        fail_as_session_required()
    }

    fn current_user(&self) -> u32 {
        pg::oids::OWNER
    }

    fn run_trigger_as(&self, _: u32, _: &mut dyn FnMut() -> SqlResult<()>) -> SqlResult<()> {
        fail_as_session_required()
    }

    fn is_nested(&self) -> bool {
        true
    }

    fn begin_load(&self, _: &Table, _: bool) -> SqlResult<Option<LoadWriter>> {
        fail_as_session_required()
    }

    fn end_load(&self, _: &mut EventQueue) -> SqlResult<()> {
        fail_as_session_required()
    }
}
