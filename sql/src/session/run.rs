//! Running statements that read and write rows: retries, transactions around them, steps to the client.

use std::{
    collections::VecDeque,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arrow::record_batch::RecordBatch;
use catalog::{
    CatalogSnapshot, Entered,
    error::{SqlError, SqlResult, SqlState},
    planted::Planted,
    table_locks::Mode,
    types::{Datum, PgType, values},
};
use futures::FutureExt;
use kv::{ScanOptions, Txn};
use pg::{WriteKind, authority::Authority};

use super::{
    Session, Step,
    cancel::Guard,
    command::SchemaStatement,
    plan::{Linked, PlanKind, Said, StatementPlan},
    portal::{Portal, Progress, Running, Source, Tag},
    step::{RowBatch, RowShape},
    transaction::State,
};
use crate::{
    counters::{Counter, statements},
    dml::{Isolation, Links, RowLocking, locking},
    keyplan::{KeyPlan, run as keyrun},
    reader::Reader,
    row_engine::{self, Around, Budget, Call, Given, RowPlan, Within},
    work::Work,
};

/// How often a single statement that met a conflict is run again before the client hears of it.
pub(super) const MAX_RETRIES: u32 = 100;
/// First pause before a retry; it doubles up to [`MAX_PAUSE`].
pub(super) const FIRST_PAUSE: Duration = Duration::from_micros(500);
/// Repetitions of a single schema change of several steps after a conflict.
const STEP_RETRIES: u32 = 3;
/// Longest pause before a retry.
pub(super) const MAX_PAUSE: Duration = Duration::from_millis(50);

/// Runs `work` until it ends, is cancelled, or the statement's time is up. The future does not hold the session: parts of it
/// (streams under way) can't be shared between threads.
pub(super) fn guarded<T, F>(session: &Session, work: F) -> impl Future<Output = SqlResult<T>> + use<T, F>
where
    F: Future<Output = SqlResult<T>>,
{
    session.guard().run(work)
}

/// Whether `txn` sees a row or an index entry under a storage id.
async fn has_keys(txn: Txn, storage_id: u32) -> SqlResult<bool> {
    let range = catalog::store::rows_of(storage_id);
    let mut scan = txn.scan(ScanOptions { range, limit: 1, keys_only: true, ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        if !page.rows.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Session {
    /// What ends the statement that runs now.
    pub(super) fn guard(&self) -> Guard {
        let (cancel, clock) = (self.backend.cancel.clone(), Arc::clone(&self.gateway.config().clock));
        Guard { cancel, clock, deadline: self.deadline }
    }

    /// How the statement that runs now locks rows.
    pub(super) fn locking(&mut self, sql: &str) -> SqlResult<RowLocking> {
        let timeout = self.lock_timeout();
        let isolation = self.open(false)?.isolation;
        Ok(RowLocking { isolation, timeout, label: locking::label(sql) })
    }

    /// What `pg` may know of the session while a statement is planned.
    pub(super) fn facts(&self) -> pg::Facts {
        self.facts_in(self.snapshot())
    }

    /// [`Self::facts`] with the search path and the user of `catalog`.
    pub(super) fn facts_in(&self, catalog: Arc<CatalogSnapshot>) -> pg::Facts {
        let (schemas, user) = (catalog.schemas(), pg::User::of(catalog));
        let database = self.backend.database.name.clone();
        pg::Facts { schemas, user, database, ..values::facts(&self.settings.format, self.now_us()) }
    }

    /// When the transaction began, or would.
    pub(super) fn now_us(&self) -> i64 {
        match &self.transaction.state {
            State::Open(open) => open.now_us,
            _ => self.gateway.now_us() as i64,
        }
    }

    /// What the planner is told.
    pub(super) fn said<'a>(&self, declared: &'a [PgType], facts: &'a pg::Facts) -> Said<'a> {
        // The row engine reads whole tables: of a serializable transaction that counts as what it has seen.
        let serializable = self.isolation().is_ok_and(|isolation| isolation == Isolation::Serializable);
        Said { declared, facts, columns_first: serializable || self.settings.computes_by_columns() }
    }

    /// `None`: whoever waits for a lock waits as long as it takes.
    pub(super) fn lock_timeout(&self) -> Option<Duration> {
        self.settings.typed.lock_timeout
    }

    /// A new statement starts: earlier cancels do not concern it, its time runs.
    pub(super) fn begin_statement(&mut self, sql: &str) -> SqlResult<()> {
        self.backend.runs(sql, self.gateway.now_us());
        if let Some(clock) = &self.settings.format.clock {
            clock.start_statement();
        }
        self.backend.cancel.reset();
        self.backend.sequences.forget_ahead();
        self.transaction.procedure_catalog = None;
        self.transaction.cumulative = None;
        self.deadline =
            self.settings.typed.statement_timeout.map(|timeout| self.gateway.config().clock.now() + timeout);
        self.backend.advisory.check()
    }

    /// Starts a portal's statement. `last`: outside of a transaction it is one of its own.
    pub(super) async fn start(&mut self, portal: &mut Portal, last: bool) -> SqlResult<Running> {
        if !portal.plan.ends_transaction() {
            self.transaction.check()?;
        }
        portal.started = statements::are_counted(&self.catalog.current()).then(|| self.gateway.config().clock.now());
        if matches!(portal.plan.kind, PlanKind::Key(_) | PlanKind::Rows(_)) {
            return self.rows(portal, last).await;
        }
        let single = last && matches!(self.transaction.state, State::Idle);
        let has_steps = match &portal.plan.kind {
            PlanKind::Own(statement) => statement.has_steps(),
            kind => matches!(kind, PlanKind::CreateAs(_)),
        };
        let mut retries = if single && has_steps { STEP_RETRIES } else { 0 };
        loop {
            let started = Box::pin(self.start_command(portal, single)).await;
            match started.map_err(|error| self.snapshot().redacted(error)).inspect_err(|_| self.fail(single)) {
                Err(error) if error.is_retryable() && retries > 0 => retries -= 1,
                started => return started,
            }
        }
    }

    /// Runs a statement that neither reads nor writes rows by itself.
    async fn start_command(&mut self, portal: &mut Portal, single: bool) -> SqlResult<Running> {
        let sql = &portal.prepared.sql;
        match portal.plan.kind.clone() {
            PlanKind::Empty => Ok(Running::with_tag(Tag::Empty)),
            PlanKind::Own(statement) => statement.run(self, single).await,
            PlanKind::Command(statement) => match portal.plan.as_of.clone() {
                None => Box::pin(self.command(&statement, single)).await,
                Some(moment) => Box::pin(self.command_as_of(&statement, single, &moment)).await,
            },
            PlanKind::Define(tag) => Box::pin(self.schema_change(SchemaStatement::Define(sql, tag), single)).await,
            PlanKind::CreateAs(create) => {
                self.create_as(&create, (&*portal.plan.param_types, &*portal.params), single).await
            }

            PlanKind::Copy(copy) => self.copy(&copy, single).await,
            PlanKind::Declare(declare) => {
                let types = portal.plan.param_types.clone();
                self.declare((&declare, &portal.prepared.sql), types, portal.params.clone()).await
            }
            PlanKind::Explain(explain) => self.explain_statement(&explain, single).await,
            PlanKind::Prepare(prepare) => {
                let done = self.prepare_named(&prepare, &portal.prepared.sql)?;
                Box::pin(self.lock_prepared(&prepare.name)).await.map(|()| done)
            }
            PlanKind::Fetch(fetch) => self.fetch_from(&fetch).await,
            PlanKind::Key(_) | PlanKind::Rows(_) => {
                Err(SqlError::internal("a statement about rows among the commands"))
            }
        }
    }

    /// Runs a statement on rows; a single one is repeated after a conflict.
    async fn rows(&mut self, portal: &mut Portal, last: bool) -> SqlResult<Running> {
        let single = last && matches!(self.transaction.state, State::Idle);
        let (mut retries, mut pause) = (0, FIRST_PAUSE);
        loop {
            let error = match self.attempt(portal, single, retries > 0).await {
                Ok(running) => return Ok(running),
                Err(error) => self.snapshot().redacted(error),
            };
            self.fail(single);
            let unknown = error.sqlstate == SqlState::STATEMENT_COMPLETION_UNKNOWN;
            let again = error.is_retryable() || (unknown && self.gateway.plant().has(Planted::RepeatUnknown));
            if !single || !again || self.transaction.procedure_catalog.is_some() || retries == MAX_RETRIES {
                return Err(error);
            }
            retries += 1;
            let clock = Arc::clone(&self.gateway.config().clock);
            guarded(self, async {
                clock.sleep(pause).await;
                Ok(())
            })
            .await?;
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }

    /// `again`: it has met a conflict before, and locks what it changes.
    async fn attempt(&mut self, portal: &mut Portal, single: bool, again: bool) -> SqlResult<Running> {
        self.open(false)?;
        if !self.catalog.holds() {
            let held = self.catalog.held();
            guarded(self, held).await?;
        }
        self.come_in(portal, single).await?;
        let plan = Arc::clone(&portal.plan);
        if let Some(moment) = &plan.as_of {
            Box::pin(self.look_back(moment, &plan)).await?;
        }
        if self.settings.typed.reads_nearest {
            Box::pin(self.look_nearby(&plan, single)).await?;
        }
        self.admit_plan(&plan)?;
        let newest = single && plan.as_of.is_none() && !self.open(false)?.near;
        if newest {
            match self.read_latest(&plan, &portal.params).await {
                Ok(Some(running)) => return Ok(running),
                Err(error) if !plan.may_be_wider(&error) => return Err(error),
                _ => {}
            }
        }
        let locking = match &plan.kind {
            // The row is read under its lock: that costs no more than to read it.
            PlanKind::Key(key_plan) if key_plan.reads_for_write() => Some(self.locking(&portal.prepared.sql)?),
            PlanKind::Rows(plan) if plan.locks => Some(self.locking(&portal.prepared.sql)?),
            _ if !single || again || plan.linked == Linked::Keys => Some(self.locking(&portal.prepared.sql)?),
            _ => None,
        };
        let links = if plan.linked == Linked::No { None } else { Some(self.links(&portal.prepared.sql)?) };
        let mut running = match self.run_plan(&plan, &portal.params, single, (locking, links)).boxed().await {
            Err(error) if plan.may_be_wider(&error) => {
                let (prepared, facts) = (&portal.prepared, self.facts());
                let said = self.said(&prepared.declared, &facts);
                let wider = self.gateway.planner().rows(&prepared.sql, &self.snapshot(), said, Some(error))?;
                wider.check_privileges()?;
                // Of a statement that was found by its shape the literals stand in the text.
                let params = if prepared.unparsed { &[] } else { portal.params.as_slice() };
                self.run_plan(&wider, params, single, (None, None)).boxed().await?
            }
            other => other?,
        };
        running.single = single;
        if single && matches!(running.source, Source::Nothing) {
            self.checked()?;
            self.commit().await?;
        }
        Ok(running)
    }

    /// Enters the fence of the statement's tables; where another session has locked one, when it does not any more.
    pub(super) async fn come_in(&mut self, portal: &mut Portal, single: bool) -> SqlResult<()> {
        let mut early_snapshot = None;
        while let Some(wanted) = self.enter(portal)? {
            if !single && let Some(ts) = Box::pin(self.snapshot_before_wait()).await? {
                early_snapshot = Some(ts);
            }
            let ask = self.ask(&portal.prepared.sql);
            Box::pin(self.wait_for_table(wanted, &ask)).await?;
            if single {
                // It begins now.
                self.rollback();
                self.open(false)?;
            }
        }
        // Nothing was read yet, so a snapshot that cannot read the tables is replaced.
        if let Some(ts) = early_snapshot {
            let catalog = self.snapshot();
            let is_newer = |id: u32| catalog.is_replaced_since(id, ts) || catalog.is_created_since(id, ts);
            self.open(false)?.unread |= portal.plan.tables.iter().any(|(id, _)| is_newer(*id));
        }
        Ok(())
    }

    /// In a transaction block, PREPARE takes the transaction's snapshot and locks the tables that its statement names.
    async fn lock_prepared(&mut self, name: &str) -> SqlResult<()> {
        let Some(prepared) = self.statements.get(name).filter(|_| self.in_block()).cloned() else { return Ok(()) };
        let (named, mut tables) = (prepared.plan.dependencies(), prepared.plan.tables.to_vec());
        tables.retain(|(id, _)| named.contains(&pg::oids::oid_of(*id)));
        let mut catalog = self.snapshot();
        if self.snapshot_before_wait().await?.is_some() {
            self.transaction.snapshot_catalog = Some(Arc::clone(&catalog));
        }
        while !self
            .try_enter(&tables, &catalog, &prepared.sql)
            .await
            .inspect_err(|_| _ = self.statements.remove(name))?
        {
            catalog = self.snapshot();
        }
        Ok(())
    }

    /// Makes sure the plan is one for the catalog as it is, and enters its tables' fence; what it has to wait for.
    fn enter(&mut self, portal: &mut Portal) -> SqlResult<Option<(u32, Mode)>> {
        loop {
            let snapshot = self.snapshot();
            self.revalidate(portal, &snapshot)?;
            self.avoid_newer_index(portal, &snapshot)?;
            portal.plan.check_privileges()?;
            portal.plan.check_populated(&snapshot)?;
            let past = portal.plan.as_of.is_some() || self.is_past();
            match self.enter_fence(&portal.plan.tables, &snapshot, past)? {
                Entered::Yes => {
                    if matches!(self.isolation()?, Isolation::RepeatableRead | Isolation::Serializable) {
                        self.transaction.snapshot_catalog.get_or_insert(snapshot);
                    }
                    return Ok(None);
                }
                Entered::Blocked(table, mode) => return Ok(Some((table, mode))),
                Entered::Stale => {}
            }
            self.rebase();
        }
    }

    /// Enters the fence of tables as `snapshot` describes them.
    pub(super) fn enter_fence(
        &self,
        tables: &[(u32, Mode)],
        snapshot: &CatalogSnapshot,
        past: bool,
    ) -> SqlResult<Entered> {
        let planned = match &self.transaction.state {
            State::Open(open) => open.pending.as_ref().map_or(snapshot.version, |pending| pending.base_version),
            _ => snapshot.version,
        };
        let entered = self.transaction.fence.enter(tables, past, planned, || self.catalog.current_version());
        self.transaction.fence.check().map(|()| entered)
    }

    /// What was read may be shown: no table has changed under it, and the catalog lease still holds.
    pub(super) fn checked(&self) -> SqlResult<()> {
        self.transaction.fence.check()?;
        self.catalog.check()
    }

    /// A single read of one key needs no snapshot: the newest version it is.
    async fn read_latest(&mut self, plan: &StatementPlan, params: &[Datum]) -> SqlResult<Option<Running>> {
        let PlanKind::Key(key_plan) = &plan.kind else { return Ok(None) };
        let KeyPlan::Read(read) = &**key_plan else { return Ok(None) };
        if read.lock.is_some() {
            return Ok(None);
        }
        let now_us = self.open(false)?.now_us;
        let shape = self.shape(plan);
        let env = crate::scalar::Env { row: &[], params, now_us, settings: &shape.settings };
        let Some(keys) = keyrun::single_key(read, &env)? else { return Ok(None) };
        let mut rows = keyrun::Rows::default();
        for key in &keys {
            let client = self.gateway.client();
            let value = guarded(self, std::pin::pin!(async { Ok(client.get_latest(key).await?) })).await?;
            if let Some(value) = value {
                keyrun::project(read, [(key, &value)], &env, &mut rows)?;
            }
        }
        self.checked()?;
        self.gateway.counters().add(Counter::Scans, key_plan.scanned(), 1);
        self.end(true);
        self.transaction.tables.end(None);
        Ok(Some(few(shape, rows, Tag::Select)))
    }

    fn shape(&self, plan: &StatementPlan) -> Arc<RowShape> {
        let types = plan.fields.iter().flat_map(|fields| fields.iter()).map(|field| field.column_type).collect();
        Arc::new(RowShape { types, settings: self.settings.format.clone() })
    }

    pub(super) async fn run_plan(
        &mut self,
        statement: &StatementPlan,
        params: &[Datum],
        single: bool,
        (locking, links): (Option<RowLocking>, Option<Links>),
    ) -> SqlResult<Running> {
        let (reader, filling) = self.reader().await?;
        self.usable(statement, &reader).await?;
        let now_us = self.open(false)?.now_us;
        let settings = self.settings_at(now_us);
        let (gateway, backend) = (Arc::clone(&self.gateway), Arc::clone(&self.backend));
        let mut work = Work {
            reader,
            params,
            now_us,
            settings: &settings,
            eager: !single,
            locking,
            links,
            row_ids: gateway.row_ids(),
            sequences: &backend.sequences,
            plant: gateway.plant(),
        };
        let shape = self.shape(statement);
        let running = match &statement.kind {
            PlanKind::Key(key_plan) if key_plan.writes() => {
                let rows = guarded(self, std::pin::pin!(keyrun::write(key_plan, &work))).await?;
                let tag = Tag::Fixed(key_tag(key_plan, rows.count));
                few(shape, rows, tag)
            }
            PlanKind::Key(key_plan) => match guarded(self, std::pin::pin!(keyrun::read(key_plan, &work))).await? {
                keyrun::Read::Rows(rows) => few(shape, rows, Tag::Select),
                keyrun::Read::Range(range) => stream(shape, Source::Range(range)),
                keyrun::Read::Index(index) => stream(shape, Source::Index(index)),
            },
            PlanKind::Rows(_)
                if let Some(short) = &statement.short
                    && let Some(rows) = guarded(self, Box::pin(short.run(&work))).await? =>
            {
                few(shape, rows, Tag::Select)
            }
            PlanKind::Rows(plan) => {
                let depth = self.settings.frames();
                let running = Box::pin(self.run_rows(plan, &statement.large, &mut work, shape)).await;
                // The functions of a cancelled statement never leave their frames.
                self.leave_frames(depth);
                let given_back = guarded(self, Box::pin(backend.sequences.give_back().map(Ok))).await;
                running.and_then(|running| given_back.map(|()| running))?
            }
            _ => return Err(SqlError::internal("a command was run as a statement on rows")),
        };
        drop(work);
        self.commit_filling(filling).await?;
        Ok(running)
    }

    /// Runs the client's plan of the row engine.
    async fn run_rows(
        &mut self,
        plan: &Arc<RowPlan>,
        large: &AtomicBool,
        work: &mut Work<'_>,
        shape: Arc<RowShape>,
    ) -> SqlResult<Running> {
        let (parameters, backend) = (row_engine::parameters(plan, work.params)?, Arc::clone(&self.backend));
        let call = Call { parameters: &parameters, within: &Within::client(&plan.sql), backend: &backend };
        let guard = self.guard();
        let (count, rows) = match guard.run(Box::pin(self.by_size(plan, large, work, &call))).await? {
            Given::Stream(rows, _) => return Ok(stream(shape, Source::Query(rows))),
            Given::Batches(batches, _) => return Ok(given(shape, batches)),
            Given::Rows(count, rows) => (count, rows),
        };
        let tag = match (plan.told.tag, plan.change().map(|change| change.kind).or(plan.told.kind)) {
            (Some(tag), _) => Tag::Fixed(tag.to_owned()),
            (None, Some(kind)) => Tag::Fixed(row_tag(kind, count)),
            (None, None) => Tag::Select,
        };
        let facts = row_engine::facts(plan, work.settings, work.now_us, &backend);
        Ok(few(shape, row_engine::shown(plan, count, rows, &facts)?, tag))
    }

    /// Runs a plan over rows in memory while they are few, otherwise over columns if these take it. `large` remembers that the rows were many.
    pub(super) async fn by_size(
        &mut self,
        plan: &Arc<RowPlan>,
        large: &AtomicBool,
        work: &mut Work<'_>,
        call: &Call<'_>,
    ) -> SqlResult<Given> {
        let gateway = Arc::clone(&self.gateway);
        let (clock, is_clients) = (&gateway.config().clock, call.within.depth == 0);
        let before = work.reader.main().write_count();
        if !large.load(Ordering::Relaxed) && (is_clients || plan.may_use_columns()) {
            match Box::pin(row_engine::run(plan, work, (call, Budget::First), self)).await {
                Err(error)
                    if row_engine::is_limit(&error)
                        && work.reader.main().write_count() == before
                        // A procedure may have committed.
                        && plan.told.tag.is_none() =>
                {
                    large.store(true, Ordering::Relaxed);
                }
                done => return done.map(|(count, rows)| Given::Rows(count, rows)),
            }
        }
        let around =
            Around { clock, statistics: gateway.statistics(), has_company: gateway.is_busy_beside(&self.backend) };
        if let Some(given) = Box::pin(row_engine::by_columns(plan, work, (call, around), self)).await? {
            return Ok(given);
        }
        // A statement of a function must not wait for the turn of the statement around it.
        let _turn = if is_clients { row_engine::turn(work.eager, &**clock).await } else { None };
        let (count, rows) = Box::pin(row_engine::run(plan, work, (call, Budget::Full), self)).await?;
        Ok(Given::Rows(count, rows))
    }

    /// 55000 for a table that has another form than at the time of AS OF SYSTEM TIME; 40001 for a snapshot that cannot read a table.
    ///
    /// A new storage is filled before its transaction commits. So an older snapshot may read it only if it sees none of those rows.
    pub(super) async fn usable(&mut self, plan: &StatementPlan, reader: &Reader) -> SqlResult<()> {
        let catalog = self.snapshot();
        if self.is_past() {
            return self.unchanged_since(plan, &catalog);
        }
        // A snapshot that is still to be taken is later than everything that is known here.
        let Some(read_ts) = reader.main().read_ts_taken() else { return Ok(()) };
        let isolation = self.open(false)?.isolation;
        for &(id, _) in &plan.tables {
            let is_replaced = catalog.is_replaced_since(id, read_ts);
            if (is_replaced || (isolation.keeps_snapshot() && catalog.is_created_since(id, read_ts)))
                && let Some(table) = catalog.by_id(id)
                && (catalog.is_rewritten_since(id, read_ts)
                    || (is_replaced && isolation != Isolation::RepeatableRead)
                    || Box::pin(has_keys(reader.main().client().begin_at(read_ts), table.storage_id)).await?)
            {
                return Err(SqlError::serialization("A table was changed since the transaction began."));
            }
        }
        Ok(())
    }

    /// The next step of a portal; `None` when it has nothing more in this Execute. `left` is how many rows it may still give.
    pub(super) async fn advance(&mut self, portal: &mut Portal, left: &mut Option<u64>) -> SqlResult<Option<Step>> {
        loop {
            let running = match &mut portal.progress {
                Progress::Running(running) => running,
                Progress::Done(tag) => return Ok(Some(Step::Done(tag.clone()))),
                Progress::New => return Err(SqlError::internal("a portal was read before it was started")),
            };
            if let Some(mut batch) = running.ready.pop_front() {
                if batch.is_empty() {
                    continue;
                }
                if *left == Some(0) {
                    running.ready.push_front(batch);
                    return Ok(Some(Step::Suspended));
                }
                if let Some(left) = left {
                    let rest = batch.split_off(*left as usize);
                    *left -= batch.len() as u64;
                    if !rest.is_empty() {
                        running.ready.push_front(rest);
                    }
                }
                running.sent += batch.len() as u64;
                return Ok(Some(Step::Rows(batch)));
            }
            if *left == Some(0) {
                return Ok(Some(Step::Suspended));
            }
            let single = running.single;
            let is_drained = matches!(running.source, Source::Nothing);
            match if is_drained { Ok(None) } else { Box::pin(self.fetch(portal)).await } {
                Ok(Some(step)) => return Ok(Some(step)),
                Ok(None) if self.is_fetching(portal) => {}
                Ok(None) => return self.finish(portal).await.map(Some),
                Err(error) => {
                    self.fail(single);
                    return Err(error);
                }
            }
        }
    }

    fn is_fetching(&self, portal: &Portal) -> bool {
        match &portal.progress {
            Progress::Running(running) => !matches!(running.source, Source::Nothing) || !running.ready.is_empty(),
            _ => false,
        }
    }

    /// Gets more rows of a running portal's source into `ready`; at its end the source is gone.
    async fn fetch(&mut self, portal: &mut Portal) -> SqlResult<Option<Step>> {
        let Progress::Running(running) = &mut portal.progress else { return Ok(None) };
        match &mut running.source {
            Source::Nothing => {}
            Source::Cursor { .. } => self.advance_cursor(portal).await?,
            Source::CopyIn => return Err(SqlError::internal("COPY's rows have not ended")),
            Source::Range(range) => {
                let rows = guarded(self, range.next(Arc::clone(&running.shape))).await?;
                self.checked()?;
                running.take(rows);
            }
            Source::Index(index) => {
                let rows = guarded(self, index.next()).await?;
                self.checked()?;
                let shape = Arc::clone(&running.shape);
                running.take(rows.map(|rows| RowBatch::from_datums(shape, rows.count, rows.datums)));
            }
            Source::Query(query) => {
                let batch = guarded(self, query.next_batch()).await?;
                self.checked()?;
                let shape = Arc::clone(&running.shape);
                running.take(batch.map(|batch| RowBatch::from_arrow(shape, batch)));
            }
            Source::CopyOut(copy) => {
                let step = self.next_copied(copy).await?;
                if step.is_none() {
                    running.tag = Tag::Fixed(format!("COPY {}", copy.count()));
                    running.source = Source::Nothing;
                }
                return Ok(step);
            }
        }
        Ok(None)
    }

    /// The statement has given everything.
    async fn finish(&mut self, portal: &mut Portal) -> SqlResult<Step> {
        let Progress::Running(running) = &portal.progress else {
            return Err(SqlError::internal("a portal ended twice"));
        };
        let (tag, single) = (running.tag(), running.single);
        portal.progress = Progress::Done(tag.clone().unwrap_or_default());
        // A read that was streamed; writes were committed before their rows were shown.
        if single && matches!(self.transaction.state, State::Open(_)) {
            self.commit().await?;
        }
        if let (Some(started), Some(tag)) = (portal.started, &tag) {
            self.count_statement(&portal.prepared.sql, tag, started);
        }
        Ok(tag.map_or(Step::Empty, Step::Done))
    }
}

impl Running {
    /// More rows of the source, or the end of them.
    fn take(&mut self, rows: Option<RowBatch>) {
        match rows {
            None => self.source = Source::Nothing,
            Some(rows) => self.ready.push_back(rows),
        }
    }
}

/// With rows that are there already.
fn given(shape: Arc<RowShape>, batches: impl IntoIterator<Item = RecordBatch>) -> Running {
    let ready = batches.into_iter().map(|batch| RowBatch::from_arrow(Arc::clone(&shape), batch)).collect();
    Running { ready, ..Running::new(shape, Tag::Select) }
}

pub(super) fn few(shape: Arc<RowShape>, rows: keyrun::Rows, tag: Tag) -> Running {
    let mut running = Running::new(Arc::clone(&shape), tag);
    let count = match (shape.types.len(), &running.tag) {
        // Rows without columns are rows.
        (0, Tag::Select) => rows.count,
        (0, _) => 0,
        (width, _) => rows.datums.len() / width,
    };
    if count > 0 {
        running.ready = VecDeque::from([RowBatch::from_datums(shape, count, rows.datums)]);
    }
    running
}

fn stream(shape: Arc<RowShape>, source: Source) -> Running {
    Running { source, ..Running::new(shape, Tag::Select) }
}

fn key_tag(plan: &KeyPlan, count: usize) -> String {
    match plan {
        KeyPlan::Read(_) => format!("SELECT {count}"),
        KeyPlan::Insert(_) => format!("INSERT 0 {count}"),
        KeyPlan::Modify(plan) if plan.assignments.is_some() => format!("UPDATE {count}"),
        KeyPlan::Modify(_) => format!("DELETE {count}"),
    }
}

fn row_tag(kind: WriteKind, count: usize) -> String {
    match kind {
        WriteKind::Insert => format!("INSERT 0 {count}"),
        WriteKind::Delete => format!("DELETE {count}"),
        WriteKind::Merge => format!("MERGE {count}"),
        WriteKind::Update => format!("UPDATE {count}"),
    }
}
