//! The state of a query that runs in the executor, and the options with which it starts.

use std::sync::Arc;

use catalog::{CatalogSnapshot, error::SqlError};
use executor::{
    Executor,
    execution::Demand,
    plan_cache::{CachedPlan, CachedQuery, PlanCacheMode},
};
use pg::CallScope;
use planner::{advice::Steering, plan::Plan};
use table::reader::Reader;

use crate::session::{audit::AuditAs, cursor::scroll::CursorRows, host::shared_snapshot::SharedSnapshot};

/// Options for running a query. By default it takes its own snapshot and is read to its end.
#[derive(Default)]
pub(crate) struct QueryOptions {
    /// The calling statement's snapshot, for a query of a function that is not VOLATILE.
    pub reader: Option<Reader>,
    /// The transaction as it was when the statement began, if something may have written since.
    pub view: Option<kv::Txn>,
    /// Whether the first rows are fetched at once, so that the query's functions may read at its snapshot.
    pub is_fetched_at_once: bool,
    /// Whether the query takes a fresh snapshot at every isolation level, as a foreign key's action does.
    pub reads_latest: bool,
    /// The enclosing function and trigger calls.
    pub scope: CallScope,
    /// How many rows the caller will ask for.
    pub demand: Demand,
    /// The plan for these parameters, if the caller has made it and taken its locks.
    pub plan: Option<Arc<CachedPlan>>,
    /// The choice of plans, unless the setting `plan_cache_mode` makes it.
    pub plan_cache_mode: Option<PlanCacheMode>,
    /// Whether to measure the plan's nodes, for EXPLAIN ANALYZE.
    pub instruments: bool,
    /// Whether the query may run COMMIT: it is a CALL or DO outside of a transaction block.
    pub may_commit: bool,
    /// Whether the caller takes the columnar engine's batches as they are.
    pub takes_batches: bool,
    /// The settings and advice for a statement of a client or a function, which may have stashed advice. `None` for
    /// those of the session.
    pub steering: Option<Steering>,
    /// How the audit log shows the query.
    pub audit_as: AuditAs,
}

/// A query that has started. After an error it must be dropped.
pub struct RunningQuery {
    pub query: Arc<CachedQuery>,
    pub executor: Executor,
    /// The query's view of the tables.
    pub(super) reader: Reader,
    /// The same snapshot for the query's functions, until its first rows are fetched.
    pub(crate) shared_snapshot: Option<Box<SharedSnapshot>>,
    /// The catalog at the query's start, if the query scans a system table.
    pub(super) initial_catalog: Option<Arc<CatalogSnapshot>>,
    pub(super) caller_context: CallScope,
    pub(super) allows_transaction_control: bool,
    /// See `HostScope::granted_functions`.
    pub(super) granted_functions: Vec<u32>,
    /// The number of rows returned so far.
    pub(super) row_count: u64,
    pub(super) is_exhausted: bool,
    /// The error of a row that was computed before anybody asked for it. The next fetch fails with it.
    pub deferred_error: Option<Box<SqlError>>,
    /// Whether the query's rows may be computed before they are asked for, once that has been determined.
    pub may_read_ahead: Option<bool>,
}

/// A portal's source of rows from the executor: the running query, and the rows that it has already produced.
pub(crate) struct ExecutorRowSource {
    pub query: Arc<CachedQuery>,
    /// The running query; `None` once it has returned all its rows, unless its executor is reversible.
    pub running: Option<RunningQuery>,
    pub rows: CursorRows,
    /// For a cursor within its transaction: its plan and its view of the tables, which WHERE CURRENT OF consults.
    pub scan: Option<Box<(Arc<Plan>, Reader)>>,
}
