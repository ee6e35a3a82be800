//! Runs of statements.
//!
//! ```text
//!   session's task                                  a thread of its own
//!     reads the tables ───────────── rows ─────────► pg: functions, joins, sorts …
//!     runs the statements of functions ◄── Ask ────┤
//!     writes what is to be written  ◄──── rows ─────┘
//! ```

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use catalog::{
    CatalogSnapshot, Table,
    error::{SqlError, SqlResult, SqlState},
    names, system,
    types::{Datum, FormatSettings, values},
};
use futures::future::Either;
use parking_lot::Mutex;
use pg::{RowCheck, Value};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::{Semaphore, SemaphorePermit, mpsc, oneshot},
};

use super::{
    Budget, MAX_RUNS,
    fetch::Found,
    guards::FunctionAccess,
    host::{Ask, Caller, SessionHost, Within},
    locks,
    plan::{Part, RowChange, RowPlan},
    read::{self, Input, Probed},
    triggers::Queue,
    write,
};
use crate::{
    dml::{Links, foreign},
    keyplan::run::Rows,
    memory,
    query::binder,
    reader::Reader,
    session::Backend,
    statistics::Statistics,
    work::Work,
};

/// `pg_type.oid` of aclitem, and of its array.
const ACLITEM: u32 = 1033;
const ACLITEM_ARRAY: u32 = 1034;
/// Turns of statements that may read much.
static RUNS: Semaphore = Semaphore::const_new(MAX_RUNS);
/// How long a statement of an open transaction waits for its turn.
const PATIENCE: Duration = Duration::from_secs(1);
/// Statements of functions that run within each other at most: each has a thread.
const MAX_NESTED: usize = 30;

/// Waits until fewer than [`MAX_RUNS`] statements run that have [`Budget::Full`]. Those that run may wait for rows that an open
/// transaction has locked, so its next statement (`eager`) goes on without a turn after a second.
pub async fn turn(eager: bool, clock: &dyn kv::Clock) -> Option<SemaphorePermit<'static>> {
    let patience = async {
        match eager {
            true => clock.sleep(PATIENCE).await,
            false => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        turn = RUNS.acquire() => turn.ok(),
        () = patience => None,
    }
}

/// One call of a statement, by the client or by a function.
pub struct Call<'a> {
    /// The values of its parameters.
    pub parameters: &'a [Value],
    /// What is around it.
    pub within: &'a Within,
    /// The session.
    pub backend: &'a Arc<Backend>,
}

/// Runs a statement: how many rows it has read or written, and what it gives. What it writes goes into the transaction's buffer.
/// The caller does what its functions want. 54000 beyond the budget.
pub async fn run(
    plan: &Arc<RowPlan>,
    work: &Work<'_>,
    (call, budget): (&Call<'_>, Budget),
    caller: &mut dyn Caller,
) -> SqlResult<(usize, pg::Rows)> {
    Run::new(plan, work, (call, budget), caller)?.parts(work).await
}

/// A run ended because there are more rows than it may hold.
pub fn is_limit(error: &SqlError) -> bool {
    // 53200: a join of few rows may have many.
    matches!(error.sqlstate, SqlState::PROGRAM_LIMIT_EXCEEDED | SqlState("53200"))
}

/// The values of its parameters.
pub fn parameters(plan: &RowPlan, params: &[Datum]) -> SqlResult<Vec<Value>> {
    let types = plan.parameters.iter().map(|pg_type| pg_type.plain());
    params.iter().zip(types).map(|(datum, to)| values::value(datum, to)).collect()
}

/// What functions may know of the session.
pub fn facts(plan: &RowPlan, settings: &FormatSettings, now_us: i64, backend: &Backend) -> pg::Facts {
    pg::Facts {
        user: pg::User::of(Arc::<CatalogSnapshot>::clone(&plan.catalog)),
        database: backend.database.name.clone(),
        pid: backend.pid as i32,
        schemas: pg::authority::Authority::schemas(&*plan.catalog),
        ..values::facts(settings, now_us)
    }
}

/// Fires triggers, by a plan of [`RowPlan::of_triggers`].
pub async fn fire_within(
    plan: &Arc<RowPlan>,
    work: &Work<'_>,
    (call, firing): (&Call<'_>, pg::Firing),
    caller: &mut dyn Caller,
) -> SqlResult<()> {
    Run::new(plan, work, (call, Budget::Full), caller)?.fire(firing).await.map(drop)
}

/// One run of a plan.
pub(super) struct Run<'s> {
    pub plan: Arc<RowPlan>,
    /// Which part runs.
    at: usize,
    shared: Arc<pg::Run>,
    stopped: Arc<AtomicBool>,
    budget: Budget,
    statistics: Arc<Statistics>,
    /// Where the rows of a write come from, if not from the tables in memory.
    pub columns: Option<binder::Plan>,
    /// Keys of rows that it may not lock: SKIP LOCKED.
    pub left_out: Mutex<HashSet<Bytes>>,
    /// Keys of the rows that a single statement changes without locks.
    pub unlocked_rows: Mutex<Vec<Bytes>>,
    /// The AFTER triggers that wait.
    pub queue: Mutex<Queue>,
    /// The transaction, for triggers.
    pub links: Option<Links>,
    /// Reads the transaction's writes as they were before the statement. `None` where only one part writes, after it has read.
    pub view: Option<Reader>,
    /// What its functions have read and written.
    pub functions: Arc<FunctionAccess>,
    /// For statements of its own.
    within: Within,
    /// What functions ask for, and who does it.
    asks: tokio::sync::Mutex<(mpsc::UnboundedReceiver<Ask>, &'s mut dyn Caller)>,
}

/// The rows of the tables: as the engine takes them, and as they are kept.
pub(super) struct Tables {
    pub values: pg::Tables,
    pub found: HashMap<u32, Vec<Found>>,
}

/// Stops the thread of a statement that nobody waits for any more.
struct Stop(Arc<AtomicBool>);

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<'s> Run<'s> {
    /// 54001 where functions call each other too deeply.
    pub fn new(
        plan: &Arc<RowPlan>,
        work: &Work<'_>,
        (&Call { parameters, within, backend }, budget): (&Call<'_>, Budget),
        caller: &'s mut dyn Caller,
    ) -> SqlResult<Self> {
        if within.depth > MAX_NESTED {
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
                .with_detail(format!("Functions call each other {MAX_NESTED} deep at most.")));
        }
        let (parameters, mut within) = (parameters.to_vec(), within.clone());
        let functions = FunctionAccess::new(plan);
        if plan.calls {
            within.callers.push(Arc::clone(&functions));
            within.catalog.get_or_insert_with(|| Arc::clone(&plan.catalog));
            within.scope = within.scope.of_statement(work.reader.as_statement());
        }
        if plan.catalog.private {
            let written = plan.changes().flat_map(|change| &change.members);
            let reached = written.flat_map(|(_, table)| plan.catalog.reached_from(table.id));
            for table in reached.filter_map(|(id, _)| plan.catalog.by_id(id)) {
                within.fills.include(table.storage_id, &work.reader);
            }
        }
        let facts = facts(plan, work.settings, work.now_us, backend);
        let stopped = Arc::<AtomicBool>::default();
        let (ask, asks) = mpsc::unbounded_channel();
        let host = SessionHost {
            written: plan.changes().map(|change| change.table.id).collect(),
            catalog: Mutex::new(Arc::clone(&plan.catalog)),
            date_settings: Mutex::new(None),
            sequences: Arc::clone(work.sequences),
            draws: 0.into(),
            backend: Arc::clone(backend),
            stopped: Arc::clone(&stopped),
            ask,
            within: Mutex::new(within.clone()),
            cursors: caller.cursors(),
            may_commit: plan.told.tag.is_some() && !work.eager,
        };
        let shared = Arc::new(pg::Run { parameters, facts, host: Box::new(host), written: Vec::new() });
        let statistics = caller.statistics();
        let (plan, asks) = (Arc::clone(plan), tokio::sync::Mutex::new((asks, caller)));
        Ok(Run {
            plan,
            at: 0,
            shared,
            stopped,
            budget,
            statistics,
            columns: None,
            left_out: Mutex::default(),
            unlocked_rows: Mutex::default(),
            queue: Mutex::default(),
            links: work.links.clone(),
            view: None,
            functions,
            within,
            asks,
        })
    }

    /// Runs all parts: how many rows the last one has read or written, and what it gives.
    pub async fn parts(&mut self, work: &Work<'_>) -> SqlResult<(usize, pg::Rows)> {
        if self.within.depth == 0 && self.plan.has_domain_parameters() {
            self.on_thread(|part, run| part.statement.check_parameters(run)).await?;
        }
        let plan = Arc::clone(&self.plan);
        // All parts see the tables as they were before the statement.
        let view = || (plan.calls || plan.parts.len() > 1).then(|| work.reader.as_statement());
        self.view = view();
        let mut tables = self.tables(work).await?;
        if plan.locks {
            locks::lock(self, &mut tables, work).await?;
        }
        let mut told = (0, Vec::new());
        for at in 0..plan.parts.len() {
            self.at = at;
            if at > 0 && plan.parts[at].apart {
                self.end_events(work).await?;
                self.view = view();
                tables = self.tables(work).await?;
                if let Some(shared) = Arc::get_mut(&mut self.shared) {
                    shared.written.clear();
                }
            }
            let (count, rows) = match &plan.parts[at].change {
                Some(change) => write::run(self, change, &mut tables, work).await?,
                None if let Some(write) = plan.parts[at].statement.write() => self.write_view(write, &tables).await?,
                None => {
                    let values = Arc::clone(&tables.values);
                    let rows = self.on_thread(move |part, run| part.statement.run(run, &values)).await?;
                    (rows.len(), rows)
                }
            };
            if plan.told.part == Some(at) {
                told = (count, rows);
            } else if let Some(shared) = Arc::get_mut(&mut self.shared) {
                // The threads of the part have ended.
                shared.written.push(rows);
            }
        }
        self.end_events(work).await?;
        Ok(told)
    }

    /// What the tables are read through after a lock wait: a fresh snapshot, without the statement's own writes.
    pub fn reader_after_wait(&self, work: &Work<'_>) -> Reader {
        self.view.as_ref().unwrap_or(&work.reader).at_fresh_snapshot()
    }

    /// Records rows that are about to be changed, if the statement runs without locks.
    pub fn note_unlocked(&self, keys: &[Bytes], work: &Work<'_>) {
        if work.locking.is_none() {
            self.unlocked_rows.lock().extend_from_slice(keys);
        }
    }

    /// Another part of the same WITH statement has run before the running one.
    pub fn has_earlier_part(&self) -> bool {
        self.at > 0 && !self.plan.parts[self.at].apart
    }

    /// What the running part writes.
    pub fn change(&self) -> Option<&RowChange> {
        self.plan.parts[self.at].change.as_ref()
    }

    /// What the statement's names mean.
    pub fn names(&self) -> &Arc<pg::Names> {
        self.plan.parts[self.at].statement.names()
    }

    /// For each scan of each part, what only the session can compute.
    async fn probed(&self) -> SqlResult<Vec<Vec<Probed>>> {
        let plan = Arc::clone(&self.plan);
        if !plan.parts.iter().flat_map(|part| &part.scans).any(|scan| read::needs_probing(&plan, scan)) {
            return Ok(plan.parts.iter().map(|part| part.scans.iter().map(|_| Probed::default()).collect()).collect());
        }
        self.on_thread(move |_, run| Ok(plan.parts.iter().map(|part| read::probed(&plan, part, run)).collect())).await
    }

    /// 42501 for a row of `member` that the policies of the statement's table forbid.
    pub async fn check_rows(
        &self,
        check: RowCheck,
        (member, tables): (&Table, &Tables),
        rows: Vec<&Vec<Datum>>,
    ) -> SqlResult<()> {
        let part = &self.plan.parts[self.at];
        let Some(change) = &part.change else { return Ok(()) };
        // An updated row that moves to another partition is inserted there.
        let check = if change.kind == pg::WriteKind::Update { RowCheck::Updated } else { check };
        if rows.is_empty() || !part.statement.has_check(check) {
            return Ok(());
        }
        let places: Vec<usize> =
            change.table.visible().filter_map(|(_, column)| member.position(&column.name)).collect();
        let named = |row: &Vec<Datum>| {
            places.iter().map(|at| values::value(&row[*at], member.columns[*at].column_type)).collect()
        };
        let rows = (pg::oids::oid_of(member.id), rows.into_iter().map(named).collect::<SqlResult<_>>()?);
        let values = Arc::clone(&tables.values);
        self.on_thread(move |part, run| part.statement.check_rows(run, &values, check, rows)).await
    }

    /// Reads the tables.
    pub async fn tables(&self, work: &Work<'_>) -> SqlResult<Tables> {
        if self.columns.is_some() {
            return Ok(Tables { values: Arc::default(), found: HashMap::new() });
        }
        let (probed, left_out) = (self.probed().await?, self.left_out.lock().clone());
        let (plan, reader, skipped) = (&*self.plan, &work.reader, Some(&left_out));
        // Statistics may be old, so they end only an attempt that can still be repeated.
        let may_repeat = self.budget == Budget::First && self.at == 0 && plan.told.tag.is_none();
        let statistics = may_repeat.then_some(&*self.statistics);
        let input = Input { plan, run: &self.shared, reader, budget: self.budget, statistics, skipped };
        let mut found = read::tables(input, &probed).await?;
        if !left_out.is_empty() {
            found.values_mut().for_each(|rows| rows.retain(|row| !left_out.contains(&row.key)));
        }
        let mut values = HashMap::new();
        let reads_locators = self.plan.parts.iter().any(|part| part.reads_locators);
        for (oid, table) in &self.plan.tables {
            let rows = found.get(oid).map(Vec::as_slice).unwrap_or_default();
            if reads_locators {
                values.insert(pg::locators::of_table(*oid), read::locators(table, rows)?);
            }
            let rows = rows.iter().map(|found| read::visible(table, &found.row)).collect::<SqlResult<_>>()?;
            values.insert(*oid, rows);
        }
        let txn = work.reader.main();
        let mut whole = Vec::with_capacity(self.plan.system.len());
        for table in &self.plan.system {
            let of_session = self.asks.lock().await.1.system_table(&table.name)?;
            let rows = match of_session {
                Some(rows) => Arc::new(rows),
                None => crate::query::system::table(table, &self.plan.catalog, txn.client()).await?,
            };
            whole.push((table, rows));
        }
        let scans = self.plan.parts.iter().map(|part| part.scans.as_slice());
        // Functions read more than stands in the statement.
        let scans: Vec<&[pg::Scan]> = scans.filter(|_| !self.plan.calls).collect();
        values.extend(system::narrow::rows(&scans, &whole, &self.shared.parameters));
        for (oid, sequence) in &self.plan.sequences {
            if !self.plan.parts.iter().any(|part| part.statement.relations().contains(oid)) {
                continue;
            }
            let value = work.sequences.value(txn, sequence).await?;
            // PostgreSQL writes ahead how many values it may give; here nobody does.
            let row = vec![Value::Int8(value.last), Value::Int8(0), Value::Bool(value.called)];
            values.insert(*oid, vec![row]);
        }
        Ok(Tables { values: Arc::new(values), found })
    }

    /// Has the session run a statement of its own within this one.
    pub async fn statement(&self, statement: foreign::Statement) -> SqlResult<()> {
        let foreign::Statement { text, parameters, owner } = statement;
        let names = names::of(&text, &self.plan.catalog)?;
        let types: Vec<u32> = parameters.iter().map(|(_, column_type)| column_type.pg_type.oid()).collect();
        let parsed = pg::parse(&text)?.pop().ok_or_else(|| SqlError::internal("an empty statement"))?;
        // The action of a foreign key needs no privilege and passes all policies.
        let facts = pg::Facts { user: pg::User::default(), ..self.shared.facts.clone() };
        let statement = Box::new(pg::Statement::new(&parsed, names, &types, false, &facts)?);
        let parameters = parameters.iter().map(|(datum, column_type)| values::value(datum, *column_type));
        let parameters = parameters.collect::<SqlResult<_>>()?;
        let within = self.within.clone();
        self.ask(|reply| Ask::EnterFunction { settings: Vec::new(), user: Some(owner), reply }).await?;
        let done = self.ask(|reply| Ask::Execute { statement, parameters, within, reply }).await;
        self.ask(Ask::LeaveFunction).await?;
        done.map(drop)
    }

    async fn ask<T>(&self, ask: impl FnOnce(super::host::Reply<T>) -> Ask) -> SqlResult<T> {
        let (reply, answer) = oneshot::channel();
        self.asks.lock().await.1.answer(ask(reply)).await;
        Ok(answer.await.map_err(|_| SqlError::internal("a request without an answer"))?.0?)
    }

    /// Computes on a thread that may be busy for long, and runs what functions ask for meanwhile.
    pub async fn on_thread<T: Send + 'static>(
        &self,
        compute: impl FnOnce(&Part, &pg::Run) -> pg::Result<T> + Send + 'static,
    ) -> SqlResult<T> {
        let (plan, at, shared) = (Arc::clone(&self.plan), self.at, Arc::clone(&self.shared));
        self.stopped.store(false, Ordering::Relaxed);
        let _stop = Stop(Arc::clone(&self.stopped));
        // The simulator has no runtime. With one thread, what asks nobody is computed at once.
        let runtime = Handle::try_current().ok();
        let one_thread =
            runtime.as_ref().is_none_or(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread);
        if one_thread && !plan.calls && !plan.volatile && !plan.asks {
            return Ok(compute(&plan.parts[at], &shared)?);
        }
        let (stopped, (done, mut computed)) = (Arc::clone(&self.stopped), oneshot::channel());
        let work = move || {
            let computed = memory::bounded(Some(stopped), || compute(&plan.parts[at], &shared));
            // Before anybody hears of the end.
            drop(shared);
            drop(done.send(computed));
        };
        let work = catalog::learned::in_same_session(work);
        #[allow(clippy::disallowed_methods, reason = "the simulator stands still while the thread computes")]
        match &runtime {
            Some(runtime) => drop(runtime.spawn_blocking(work)),
            None => {
                let thread = std::thread::Builder::new().stack_size(crate::THREAD_STACK_BYTES).spawn(work);
                thread.map_err(|error| SqlError::internal(format!("no thread for a function: {error}")))?;
            }
        }
        let mut asks = self.asks.lock().await;
        let (asks, caller) = &mut *asks;
        let computed = loop {
            let next = async {
                tokio::select! {
                    biased;
                    Some(ask) = asks.recv() => Either::Left(ask),
                    computed = &mut computed => Either::Right(computed),
                }
            };
            // The simulator and the thread take turns, so a seed repeats.
            match if runtime.is_none() { futures::executor::block_on(next) } else { next.await } {
                Either::Left(ask) => caller.answer(ask).await,
                Either::Right(computed) => break computed,
            }
        };
        let computed = computed.map_err(|_| SqlError::internal("a function failed in a way that it must not"))?;
        Ok(computed?)
    }
}

/// The rows as the client gets them.
pub fn shown(plan: &RowPlan, count: usize, rows: Vec<Vec<Value>>, facts: &pg::Facts) -> SqlResult<Rows> {
    let fields = plan.fields.as_deref().unwrap_or_default();
    let names = plan.main().map(|part| Arc::clone(part.statement.names())).unwrap_or_default();
    // The type of a row is known there, for the client it is a record.
    let types: Vec<u32> = plan.main().map_or_else(Vec::new, |part| part.statement.types().collect());
    let mut datums = Vec::with_capacity(rows.len() * fields.len());
    for row in rows {
        for (at, (value, field)) in row.into_iter().zip(fields).enumerate() {
            let pg_type = field.column_type.pg_type;
            let oid = pg_type.oid();
            datums.push(match value {
                // Privileges have no binary form.
                value if matches!(oid, ACLITEM | ACLITEM_ARRAY) => {
                    names.output(oid, &value, facts)?.map_or(Datum::Null, Datum::text)
                }
                value if pg_type.is_shown() && !value.is_null() => {
                    let own = types.get(at).copied().unwrap_or(oid);
                    let text = names.output(own, &value, facts)?.unwrap_or_default();
                    Datum::shown(&names.send(own, &value)?, &text)
                }
                value => values::datum(value, field.column_type)?,
            });
        }
    }
    Ok(Rows { count, datums })
}
