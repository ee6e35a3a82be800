//! A transaction of the past that lives beside the session's own, for the tables of one statement at one time.

use std::sync::Arc;

use analyzer::{Analyzer, Parameters};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    user_types::TypeScope,
};
use executor::plan_cache::CachedQuery;
use parking_lot::Mutex;
use pg::{SessionSnapshot, tree::Query};
use syntax::AsOfTime;

use super::types::TypeHistory;
use crate::session::{Session, state::TransactionState};

/// A snapshot of the past with its catalog. It holds back garbage collection while it lives.
pub(super) struct Moment {
    /// The transaction; `None` while the session is in it.
    transaction: Mutex<Option<TransactionState>>,
    /// The catalog, with the role and the search path of the statement's start. A cursor may outlive both.
    pub catalog: Arc<CatalogSnapshot>,
    session_snapshot: SessionSnapshot,
    /// A scope of its own, because scans of either time go on in the background while the session is in the other.
    type_scope: TypeScope,
    pub types: TypeHistory,
}

impl Moment {
    /// Analyses a query with parameters of these `types`, and passes its tree to `inspect` before views are expanded.
    /// Fails with 42501 if the role may not run it. Its errors have no position.
    pub fn analyze(&self, sql: &str, types: Vec<u32>, inspect: impl FnOnce(&Query)) -> SqlResult<Arc<CachedQuery>> {
        let unlocated = |error: pg::Error| SqlError::from(error).without_position();
        let parsed = pg::parse(sql).map_err(unlocated)?.pop().ok_or_else(|| SqlError::internal("an empty query"))?;

        let names = self.catalog.shared();
        let parameters = Parameters { types, is_open: false };
        let mut analyzer = Analyzer::new(&names, &self.session_snapshot).with_parameters(parameters);
        let query = analyzer.statement(parsed.node()).map_err(unlocated)?;
        inspect(&query);

        let statement = analyzer.compile(query).map_err(unlocated)?.into_single()?;
        statement.check_privileges()?;
        CachedQuery::new(statement, sql.into(), &self.catalog)
    }
}

impl Session {
    /// Begins a transaction at `time`, and sets it aside.
    pub(super) async fn open_moment(&mut self, time: &AsOfTime) -> SqlResult<Moment> {
        let present = self.snapshot();
        let settings = self.view().session_snapshot();

        let suspended = self.enter_past(time).await?;
        let catalog = self.snapshot();
        let session_snapshot = self.view().session_snapshot();
        let transaction = std::mem::replace(&mut self.state.transaction.state, TransactionState::Idle);
        self.leave_past(suspended);

        Ok(Moment {
            transaction: Mutex::new(Some(transaction)),
            type_scope: TypeScope::of_past(&catalog),
            types: TypeHistory::new(Arc::clone(&catalog), present, settings),
            catalog,
            session_snapshot,
        })
    }

    /// Runs `work` in the transaction of `moment`, and undoes its changes of settings.
    pub(super) fn within<T>(&mut self, moment: &Moment, work: impl FnOnce(&mut Self) -> SqlResult<T>) -> SqlResult<T> {
        let past = moment.transaction.lock().take();
        let past = past.ok_or_else(|| SqlError::unsupported("reading a cursor from a view that it reads"))?;

        let present = std::mem::replace(&mut self.state.transaction.state, past);
        let snapshot_catalog = self.state.transaction.snapshot_catalog.take();
        let old_snapshots = std::mem::take(&mut self.state.transaction.old_snapshots);
        let current_types = pg::catalog::set_current(None);

        let outcome = moment.type_scope.call(|| work(self));
        if let Some(settings) = self.state.transaction.as_open_mut().and_then(|past| past.settings.take()) {
            let changes = self.state.settings.restore(&settings.rolled_back);
            self.outbox.parameter_changes.extend(changes);
        }

        pg::catalog::set_current(current_types);
        self.state.transaction.old_snapshots = old_snapshots;
        self.state.transaction.snapshot_catalog = snapshot_catalog;
        *moment.transaction.lock() = Some(std::mem::replace(&mut self.state.transaction.state, present));
        outcome
    }
}
