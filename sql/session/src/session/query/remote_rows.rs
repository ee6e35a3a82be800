//! Runs the statements by which a subscription writes the rows of its publisher. All of this runs on the session's
//! thread. See [`analyzer::REMOTE_ROWS`] for how they differ from a client's; they also fire no statement triggers.

use std::sync::Arc;

use analyzer::Analyzer;
use catalog::error::{SqlError, SqlResult};
use executor::plan_cache::CachedQuery;
use parking_lot::Mutex;
use pg::{CallScope, Value, tree::Column};
use planner::advice::{PlanMethod, Steering};
use table::spill::RowStore;

use super::running::QueryOptions;
use crate::session::{Session, audit::AuditAs, transaction::savepoint::exception_block_savepoint_name};

/// A statement of a subscription, which keeps its analysis and its plan from one run to the next.
pub struct RemoteRowsStatement {
    sql: Arc<str>,
    columns: Vec<Column>,
    steering: Steering,
    query: Option<Arc<CachedQuery>>,
}

impl RemoteRowsStatement {
    /// Creates the statement `sql`, whose relation [`analyzer::REMOTE_ROWS`] has these columns. The planner does not
    /// know how many rows there will be, so one that `finds_by_key` avoids scans whatever the statistics say.
    pub fn new(sql: &str, columns: Vec<Column>, finds_by_key: bool) -> Self {
        let mut steering = Steering::default();
        steering.set_enabled(PlanMethod::SeqScan, !finds_by_key);
        RemoteRowsStatement { sql: sql.into(), columns, steering, query: None }
    }

    /// Returns the analysed statement, whose tables are locked.
    fn analyze_and_lock(&mut self, session: &mut Session) -> SqlResult<Arc<CachedQuery>> {
        loop {
            if let Some(query) = &self.query
                && session.transaction().lock_query_tables(query)?
            {
                return Ok(Arc::clone(query));
            }

            let parsed = pg::parse(&self.sql)?.pop().ok_or_else(|| SqlError::internal("a statement is empty"))?;
            let catalog = session.snapshot();
            let shared_catalog = catalog.shared();
            let session_snapshot = session.view().session_snapshot();
            let mut analyzer = Analyzer::new(&shared_catalog, &session_snapshot).with_remote_rows(self.columns.clone());
            let query = analyzer.statement(parsed.node())?;
            let statement = analyzer.compile(query)?.into_single()?;
            self.query = Some(CachedQuery::new(statement, Arc::clone(&self.sql), &catalog)?);
        }
    }
}

impl Session {
    /// Runs `statement` over `rows`, and hands the rows of its result to `sink` while that returns `true`. Returns the
    /// number of rows that it has written or returned.
    pub fn run_over_remote_rows(
        &mut self,
        statement: &mut RemoteRowsStatement,
        rows: &[Vec<Value>],
        sink: &mut dyn FnMut(Vec<Value>) -> bool,
    ) -> SqlResult<u64> {
        let query = statement.analyze_and_lock(self).map_err(SqlError::without_position)?;
        let mut store = RowStore::new(&self.state.transaction.spill);
        for row in rows {
            store.push(row)?;
        }

        let options = QueryOptions {
            scope: CallScope::of_copy(Arc::new(Mutex::new(store))),
            steering: Some(statement.steering.clone()),
            audit_as: AuditAs::Logged,
            ..QueryOptions::default()
        };
        let count = self.start_query(&query, Vec::new(), options).and_then(|mut running| {
            running.executor.state.writes.skips_statement_triggers = true;
            running.fetch_rows(self, |executor, _| Ok(sink(executor.row().cloned().collect())))?;
            running.finish(self)
        });
        self.transaction().return_unused_sequence_values().and(count.map_err(SqlError::without_position))
    }

    /// Runs `attempt` in a subtransaction, which is rolled back if that returns `false`. After an error the whole
    /// transaction must be rolled back.
    pub fn attempt(&mut self, attempt: &mut dyn FnMut(&mut Session) -> SqlResult<bool>) -> SqlResult<()> {
        let guard = self.guard();
        let position = guard.block_on(Box::pin(self.begin_subtransaction()))??;

        let is_kept = attempt(self)?;
        if !is_kept {
            guard.block_on(Box::pin(self.roll_back_subtransaction(position)))??;
        }
        self.release_savepoint(&exception_block_savepoint_name(position))
    }
}
