//! What functions ask of the session that runs them: statements, changes of the schema, blocks that may be undone.

use std::sync::{Arc, atomic::AtomicBool};

use catalog::{
    CatalogSnapshot, Entered,
    error::{SqlError, SqlResult, SqlState, outside},
    names,
    system::table::SystemTable,
    table_locks::Mode,
    types::FormatSettings,
};
use futures::future::BoxFuture;
use pg::call_scope::SharedSnapshot;

use super::{
    Session,
    command::SchemaStatement,
    own,
    plan::{Linked, PlanKind, StatementPlan, table_locks},
    portal::Running,
};
use crate::{
    reader::{OpenFills, Reader},
    row_engine::{Ask, Call, Caller, Reply, RowPlan, Within, fire_within},
    work::Work,
};

impl Caller for Session {
    fn cursors(&self) -> pg::refcursors::SharedCursors {
        self.transaction.cursors.clone()
    }
    fn statistics(&self) -> Arc<crate::statistics::Statistics> {
        Arc::clone(self.gateway.statistics())
    }
    fn system_table(&self, name: &str) -> SqlResult<Option<SystemTable>> {
        self.own_table(name)
    }
    fn answer<'a>(&'a mut self, ask: Ask) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match ask {
                Ask::Execute { statement, parameters, within, reply } => {
                    let before = self.schema_changes;
                    let done = self.execute_called(*statement, parameters, &within).await;
                    self.reply(reply, done.and_then(|done| self.renewed(done, before, &within)));
                }
                Ask::Utility { text, within, reply } => {
                    let before = self.schema_changes;
                    let done = self.run_called_utility(&text, &within.fills).await.map(|count| (Vec::new(), count));
                    self.reply(reply, done.and_then(|done| self.renewed(done, before, &within)));
                }
                Ask::LockTables { text, reply } => {
                    let entered = self.enter_named(&text).await;
                    self.reply(reply, entered.map(drop));
                }
                Ask::Call { name, arguments, reply } => {
                    let value = self.call(&name, &arguments).await;
                    self.reply(reply, value);
                }
                Ask::EnterFunction { settings, user, reply } => {
                    let entered = self.enter_frame(&settings, user);
                    self.reply(reply, entered.map(drop));
                }
                Ask::LeaveFunction(reply) => {
                    self.leave_frames(self.settings.frames().saturating_sub(1));
                    self.reply(reply, Ok(()));
                }
                Ask::EndTransaction { commit, chain, within, reply } => {
                    let ended = self.end_in_procedure(commit, chain, &within).await;
                    self.reply(reply, ended.map(|done| (done, self.facts().transaction_start)));
                }
                Ask::Await(work, reply) => {
                    let value = work.await;
                    self.reply(reply, value);
                }
                Ask::BeginBlock(fills, reply) => {
                    let begun = self.begin_called_block(&fills).await;
                    self.reply(reply, begun);
                }
                Ask::EndBlock { keep, reply } => {
                    let ended = self.end_called_block(keep).await;
                    self.reply(reply, ended);
                }
            }
        })
    }
}

/// What runs within another statement.
pub(super) enum Called {
    /// A statement of a function, with its parameters.
    Statement(Vec<pg::Value>),
    /// Triggers, by a plan of [`RowPlan::of_triggers`].
    Triggers(pg::Firing),
}

/// No statement can say it.
const BLOCK: char = '\0';

impl Session {
    /// The function may have been stopped: then nobody takes the reply.
    fn reply<T>(&self, reply: Reply<T>, result: SqlResult<T>) {
        let catalog = self.snapshot();
        let FormatSettings { date_format, interval_style, .. } = self.settings.format;
        let dates =
            pg::facts::DateSettings { zone: self.settings.format.time_zone.clone(), date_format, interval_style };
        drop(reply.send((result.map_err(|error| outside(catalog.redacted(error))), catalog, dates)));
    }

    async fn begin_called_block(&mut self, fills: &OpenFills) -> SqlResult<()> {
        let depth = self.open(false)?.savepoints.len();
        self.place_savepoint(format!("{BLOCK}{depth}")).await?;
        if let Some(savepoint) = self.open(false)?.savepoints.last_mut() {
            savepoint.fills = fills.tables().iter().map(|(_, txn)| (txn.clone(), txn.savepoint())).collect();
        }
        Ok(())
    }

    /// 0A000 for a new index or storage of a table in `fills`: it would lack the rows of the running statement.
    async fn run_called_utility(&mut self, text: &str, fills: &OpenFills) -> SqlResult<u64> {
        let before = self.snapshot();
        let count = self.run_utility(text).await?;
        let indexes = |catalog: &CatalogSnapshot, storage_id: u32| {
            let table = catalog.tables().find(|table| table.storage_id == storage_id);
            table.map(|table| table.indexes.len() + table.special_indexes.len())
        };
        match fills.tables().iter().all(|(id, _)| indexes(&before, *id) == indexes(&self.snapshot(), *id)) {
            true => Ok(count),
            false => {
                Err(SqlError::unsupported("rebuilding a new table within a statement that writes or references it"))
            }
        }
    }

    async fn end_called_block(&mut self, keep: bool) -> SqlResult<()> {
        let open = self.open(false)?;
        let last = open.savepoints.iter().rev().find(|savepoint| savepoint.name.starts_with(BLOCK));
        let last = last.ok_or_else(|| SqlError::internal("a block has ended twice"))?;
        let (name, fills) = (last.name.clone(), last.fills.clone());
        if !keep {
            for (txn, place) in &fills {
                txn.roll_back_to(place).await?;
            }
            self.return_to_savepoint(&name).await?;
        }
        self.forget_savepoint(&name)
    }

    /// What names mean now, if the schema has changed.
    fn renewed(&self, (rows, count): (pg::Rows, u64), before: u64, within: &Within) -> SqlResult<pg::Done> {
        let names = (self.schema_changes != before).then(|| names::of(&within.sql, &self.snapshot())).transpose()?;
        Ok(pg::Done { rows, count, names })
    }

    /// Ends a procedure's transaction and begins the next one (PostgreSQL manual, 43.8).
    async fn end_in_procedure(&mut self, commit: bool, chain: bool, within: &Within) -> SqlResult<pg::Done> {
        if self.settings.frames() > 0 {
            return Err(pg::host::invalid_termination().into());
        }
        if !self.open(false)?.savepoints.is_empty() {
            let message =
                format!("cannot {} while a subtransaction is active", if commit { "commit" } else { "roll back" });
            return Err(SqlError::new(SqlState("2D000"), message));
        }
        self.checked()?;
        // The procedure's names hold on if its catalog has stayed the same since its last transaction began.
        let now = self.snapshot();
        let used =
            self.transaction.procedure_catalog.replace(Arc::clone(&now)).filter(|begun| Arc::ptr_eq(begun, &now));
        self.end_transaction(commit, chain).await?;
        let catalog = self.enter_named(&within.sql).await?;
        let names = used.is_none_or(|used| !Arc::ptr_eq(&used, &catalog)).then(|| names::of(&within.sql, &catalog));
        self.transaction.procedure_catalog = Some(catalog);
        Ok(pg::Done { names: names.transpose()?, ..pg::Done::default() })
    }

    /// Enters the fence of each table that a statement and its functions name. Returns the catalog that was entered.
    pub(super) async fn enter_named(&mut self, sql: &str) -> SqlResult<Arc<CatalogSnapshot>> {
        loop {
            self.open(false)?;
            self.catalog.held().await?;
            let catalog = self.snapshot();
            if self.try_enter(&names::table_locks(sql, &catalog), &catalog, sql).await? {
                return Ok(catalog);
            }
        }
    }

    /// Takes weak table locks. `false` after a wait, or when `catalog` is out of date: the caller looks its tables up again.
    pub(super) async fn try_enter(
        &mut self,
        tables: &[(u32, Mode)],
        catalog: &CatalogSnapshot,
        sql: &str,
    ) -> SqlResult<bool> {
        match self.enter_fence(tables, catalog, self.is_past())? {
            Entered::Yes => return Ok(true),
            Entered::Blocked(table, mode) => {
                let ask = self.ask(sql);
                Box::pin(self.wait_for_table((table, mode), &ask)).await?;
            }
            Entered::Stale => {}
        }
        self.rebase();
        Ok(false)
    }

    /// Locks the tables of a function's statement, and runs it. 40001 when a table that was not locked at the statement's analysis
    /// has changed since.
    async fn execute_called(
        &mut self,
        statement: pg::Statement,
        parameters: Vec<pg::Value>,
        within: &Within,
    ) -> SqlResult<(pg::Rows, u64)> {
        let ids = statement.relations().into_iter().filter_map(pg::oids::id_of);
        let unlocked =
            Vec::from_iter(ids.filter(|id| self.transaction.fence.held(*id).is_empty() && !self.is_own(*id)));
        let mut plan = RowPlan::over(statement, &self.snapshot(), Arc::clone(&within.sql))?;
        let linked = |plan: &RowPlan| if plan.calls { Linked::Keys } else { Linked::of_plan(plan) };
        while !self.try_enter(&table_locks(&plan, linked(&plan)), &plan.catalog, &within.sql).await? {
            let main = plan.parts.pop().ok_or_else(|| SqlError::internal("a plan without a statement"))?;
            plan = RowPlan::over(main.statement, &self.snapshot(), plan.sql)?;
        }
        let has_changed = |id: &u32| {
            let analysed = within.catalog.as_ref().and_then(|catalog| catalog.by_id(*id));
            analysed.is_some_and(|table| plan.catalog.by_id(*id).is_none_or(|now| now.version != table.version))
        };
        if unlocked.iter().any(has_changed) || self.misses_partition(&plan, within) {
            return Err(SqlError::serialization("A table was changed while a function ran."));
        }
        self.run_called(plan, Called::Statement(parameters), within.clone()).await
    }

    /// Whether a function's statement scans a table to which another session has attached a partition since the statement's analysis.
    fn misses_partition(&self, plan: &RowPlan, within: &Within) -> bool {
        let Some(analysed) = within.catalog.as_ref().filter(|old| old.version != plan.catalog.version) else {
            return false;
        };
        let scanned = plan.parts.iter().flat_map(|part| &part.scans).filter_map(|scan| pg::oids::id_of(scan.table));
        scanned.flat_map(|id| analysed.with_partitions(id)).any(|old| {
            let mut children = plan.catalog.by_id(old.id).into_iter().flat_map(|now| &now.family.children);
            // A procedure looks its names up again after each COMMIT.
            let renewed = self.transaction.procedure_catalog.as_ref().and_then(|catalog| catalog.by_id(old.id));
            children.any(|id| {
                !old.family.children.contains(id)
                    && renewed.is_none_or(|table| !table.family.children.contains(id))
                    && !self.is_own(*id)
                    && !self.transaction.fence.held(*id).iter().any(Mode::is_strong)
            })
        })
    }

    pub(super) async fn run_called(
        &mut self,
        plan: RowPlan,
        called: Called,
        within: Within,
    ) -> SqlResult<(pg::Rows, u64)> {
        self.admit_row_plan(&plan)?;
        plan.check_populated()?;
        let (reader, filling) = match within.scope.snapshot() {
            Some(shared) => (self.shared_reader(shared, &within.fills).await?, None),
            None => self.reader().await.map(|(reader, filling)| (reader.within(&within.fills), filling))?,
        };
        let tables = table_locks(&plan, Linked::No);
        self.usable(&StatementPlan { tables, ..StatementPlan::plain(PlanKind::Empty) }, &reader).await?;
        let now_us = self.open(false)?.now_us;
        let settings = self.settings_at(now_us);
        let (gateway, backend) = (Arc::clone(&self.gateway), Arc::clone(&self.backend));
        let is_linked = plan.calls || Linked::of_plan(&plan) != Linked::No;
        let mut work = Work {
            reader,
            params: &[],
            now_us,
            settings: &settings,
            eager: true,
            locking: Some(self.locking(&within.sql)?),
            links: is_linked.then(|| self.links(&within.sql)).transpose()?,
            row_ids: gateway.row_ids(),
            sequences: &backend.sequences,
            plant: gateway.plant(),
        };
        within.callers.iter().for_each(|caller| caller.record(&plan, within.scope.snapshot().is_none()));
        let depth = self.settings.frames();
        let (plan, call) = (Arc::new(plan), Call { parameters: &[], within: &within.deeper(), backend: &backend });
        let done = match called {
            Called::Statement(parameters) => {
                self.run_inner(&plan, &mut work, &Call { parameters: &parameters, ..call }).await
            }
            Called::Triggers(firing) => {
                fire_within(&plan, &work, (&call, firing), self).await.map(|()| (0, Vec::new()))
            }
        };
        self.leave_frames(depth);
        let (count, rows) = done?;
        drop(work);
        self.commit_filling(filling).await?;
        Ok((rows, count as u64))
    }

    /// What the statements of a function that is not VOLATILE read through.
    async fn shared_reader(&mut self, shared: &SharedSnapshot, fills: &OpenFills) -> SqlResult<Reader> {
        if let Some(known) = shared.get().and_then(|snapshot| snapshot.downcast_ref::<Reader>()) {
            return Ok(known.clone());
        }
        let reader = self.reader().await?.0.within(fills).as_statement();
        shared.get_or_init(|| Box::new(reader.clone()));
        Ok(reader)
    }

    /// A statement of a function has no cached plan. So the gateway remembers by its scans that its rows were many.
    async fn run_inner(
        &mut self,
        plan: &Arc<RowPlan>,
        work: &mut Work<'_>,
        call: &Call<'_>,
    ) -> SqlResult<(usize, pg::Rows)> {
        let scans = plan.main().map_or(&[][..], |part| &part.scans);
        let was_large = self.gateway.statistics().is_large(scans);
        let large = AtomicBool::new(was_large || self.settings.computes_by_columns());
        let given = self.by_size(plan, &large, work, call).await;
        if large.into_inner() && !was_large && !self.settings.computes_by_columns() {
            self.gateway.statistics().note_large(scans);
        }
        given?.all().await
    }

    /// Runs a statement that is no query: how many rows it has written.
    pub(super) async fn run_utility(&mut self, text: &str) -> SqlResult<u64> {
        let prepared = self.prepare_read(text.to_owned(), own::read(text, &self.backend.database.name)?, Vec::new())?;
        let running = match prepared.plan.kind.clone() {
            PlanKind::Empty => return Ok(0),
            PlanKind::Own(statement) => statement.run(self, false).await?,
            PlanKind::Command(statement) => self.command(&statement, false).await?,
            PlanKind::Define(tag) => self.schema_change(SchemaStatement::Define(text, tag), false).await?,

            PlanKind::CreateAs(_) if !prepared.plan.param_types.is_empty() => {
                return Err(SqlError::new(
                    SqlState::UNDEFINED_PARAMETER,
                    format!("there is no parameter ${}", prepared.plan.param_types.len()),
                ));
            }
            PlanKind::CreateAs(create) => self.create_as(&create, (&[], &[]), false).await?,

            PlanKind::Prepare(prepare) => self.prepare_named(&prepare, text)?,
            _ => {
                let words: Vec<&str> = text.split_whitespace().take(2).collect();
                return Err(SqlError::unsupported(format!("{} in a function", words.join(" ").to_uppercase())));
            }
        };
        let count = |running: &Running| running.tag()?.rsplit(' ').next()?.parse().ok();
        Ok(count(&running).unwrap_or(0))
    }
}
