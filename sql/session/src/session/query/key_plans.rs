//! Starts key plans, each with a snapshot and row locks only if it needs them.

use std::sync::Arc;

use catalog::{
    error::{SqlError, SqlResult},
    types::Datum,
};
use futures::future::BoxFuture;
use table::{
    counters::Counter,
    write::{Isolation, RowLocking},
};

use crate::{
    keyplan::{KeyPlan, execution_state::ExecutionState, hint, run as keyrun},
    plan::{ConstraintChecks, PlanKind, StatementPlan},
    session::{
        Session, TransactionAccess,
        protocol::step::RowShape,
        state::{CommandTag, Portal, RowSource, RunningStatement, completed_statement_with_rows},
    },
};

impl Session {
    /// Starts a key plan (direct key accesses), with a snapshot and row locks only if it needs them.
    pub(super) async fn start_key_plan(
        &mut self,
        plan: &StatementPlan,
        portal: &mut Portal,
        single: bool,
        is_retry: bool,
    ) -> SqlResult<RunningStatement> {
        self.transaction().check_key_plan_access_mode(plan)?;
        // On a standby the newest rows may be ahead of this node's catalog.
        let reads_newest = single
            && !self.state.settings.parsed.in_hot_standby
            && !self.ensure_open_transaction()?.past_read.reads_nearest;
        if reads_newest && let Some(running) = self.run_point_get(plan, &portal.params).await? {
            return Ok(running);
        }

        // Save the request for a start timestamp where its snapshot is never read: for a write that locks all that it
        // reads ("blind"), for a single read, and in a READ COMMITTED block.
        let access = &mut self.transaction();
        let is_blind = reads_newest && !is_retry && is_blind_write(access, plan)?;
        let is_one_read =
            reads_newest && matches!(&plan.kind, PlanKind::Key(key_plan) if key_plan.reads_one_by_index());
        if is_blind || is_one_read || access.get_or_begin_transaction()?.explicit {
            access.begin_without_snapshot()?;
        }

        let locking = match &plan.kind {
            // An UPDATE, DELETE or SELECT … FOR UPDATE by key always takes row locks. That costs no extra round trip,
            // because one request both reads and locks a row.
            PlanKind::Key(key_plan) if key_plan.reads_for_write() => {
                Some(access.row_lock_options(&portal.prepared.sql)?)
            }
            // Locking the unique keys reports a duplicate before the violation of an exclusion constraint.
            PlanKind::Key(key_plan) if key_plan.writes() && key_plan.target().table.has_exclusion() => {
                Some(access.row_lock_options(&portal.prepared.sql)?)
            }
            _ if !single || is_retry || plan.constraint_checks == ConstraintChecks::Keys => {
                Some(access.row_lock_options(&portal.prepared.sql)?)
            }
            _ => None,
        };

        let constraint_state = if plan.constraint_checks == ConstraintChecks::No {
            None
        } else {
            Some(access.constraint_state(&portal.prepared.sql)?)
        };
        run_key_plan(access, plan, &portal.params, single, is_blind, locking, constraint_state).await
    }

    /// Runs an autocommit SELECT of one row by primary key. It reads the row's newest version, and so needs no
    /// snapshot. Returns `None` for any other plan, and for a row with a long value, whose chunks need one.
    ///
    /// At REPEATABLE READ and SERIALIZABLE, whose transactions begin with a snapshot, it also tries the [`hint`] of a
    /// read by a unique index.
    async fn run_point_get(&mut self, plan: &StatementPlan, params: &[Datum]) -> SqlResult<Option<RunningStatement>> {
        let PlanKind::Key(key_plan) = &plan.kind else { return Ok(None) };
        let KeyPlan::Read(read) = &**key_plan else { return Ok(None) };
        if read.lock.is_some() {
            return Ok(None);
        }

        let now_us = self.ensure_open_transaction()?.now_us;
        let shape = self.state.settings.result_row_shape(plan);
        let env = scalar::Env { row: &[], params, now_us, settings: &shape.settings };
        let isolation = self.state.transaction.isolation(&self.state.settings)?;
        let is_hinted = isolation.keeps_snapshot() && key_plan.reads_one_by_index();
        let keys = if is_hinted {
            let client = self.gateway.client();
            Box::pin(hint::guess_row_key(read, &env, client)).await.map(|key| vec![key])
        } else {
            keyrun::single_key(read, &env)?
        };
        let Some(keys) = keys else { return Ok(None) };

        let mut rows = keyrun::Rows::default();
        for key in &keys {
            let client = self.gateway.client();
            if isolation == Isolation::Serializable {
                client.track_latest_read(key);
            }
            let value = self.guard().run(std::pin::pin!(async { Ok(client.get_latest(key).await?) })).await?;
            if let Some(value) = value {
                if read.needs_detoast(&value)? {
                    return Ok(None);
                }
                match keyrun::project(read, [(key, &value)], &env, &mut rows) {
                    // The hint may have led to another row. The run at a snapshot meets a real error again.
                    Err(_) if is_hinted => return Ok(None),
                    result => result?,
                }
            }
        }
        if is_hinted && rows.count == 0 {
            self.gateway.client().shortcuts().record_fallback(kv::Shortcut::Hint);
            return Ok(None);
        }

        // The row may reach the client only if its table's definition was still current after the read.
        if self.state.transaction.check_schema_current(&self.catalog).is_err() {
            self.recheck_schema().await?;
        }
        if self.state.settings.parsed.track_counts {
            self.state.transaction.cumulative.counters.of_database().add(Counter::Scans, key_plan.scanned(), 1);
        }

        // No KV transaction has begun, so there is nothing to commit.
        self.reset_after_transaction(true);
        self.state.transaction.tables.end(None);
        Ok(Some(completed_statement_with_rows(shape, rows, CommandTag::Select)))
    }
}

/// Returns whether the statement is a write that needs no snapshot, because it reads only rows that it locks.
fn is_blind_write(access: &mut TransactionAccess<'_>, plan: &StatementPlan) -> SqlResult<bool> {
    let is_by_key = matches!(&plan.kind, PlanKind::Key(key_plan) if key_plan.writes_without_snapshot());
    Ok(is_by_key
        && plan.constraint_checks == ConstraintChecks::No
        && !access.get_or_begin_transaction()?.isolation.keeps_snapshot())
}

/// Runs a key plan (direct key accesses). A write runs to its end; a scan may return a source of further rows.
/// `may_speculate` lets a write read from a follower. `links` is the state for checking foreign keys and deferrable
/// constraints.
fn run_key_plan<'a>(
    access: &'a mut TransactionAccess<'_>,
    statement: &'a StatementPlan,
    params: &'a [Datum],
    single: bool,
    may_speculate: bool,
    locking: Option<RowLocking>,
    links: Option<table::constraint::ConstraintState>,
) -> BoxFuture<'a, SqlResult<RunningStatement>> {
    Box::pin(async move {
        let mut reader = access.reader().await?;
        access.make_readable(&statement.tables, &mut reader).await?;
        let now_us = access.get_or_begin_transaction()?.now_us;
        let settings = access.view().format_settings_at_time(now_us);

        let may_read_newest = !access.get_or_begin_transaction()?.isolation.keeps_snapshot()
            && !reader.main().is_historical()
            && !access.settings.parsed.in_hot_standby;
        let work = ExecutionState {
            reader,
            may_read_newest,
            params,
            now_us,
            settings: &settings,
            eager: !single,
            may_speculate,
            locking,
            links,
            row_ids: access.gateway.row_ids(),
            sequences: &access.backend.sequences,
            plant: access.gateway.plant(),
        };

        let shape = access.settings.result_row_shape(statement);
        let running = match &statement.kind {
            PlanKind::Key(key_plan) if key_plan.writes() => {
                let rows = access.guard().run(std::pin::pin!(keyrun::write(key_plan, &work))).await;
                // Record this before any error is returned, because the caller then retries.
                access.statement.is_speculative = may_speculate && work.reader.main().is_speculative();
                let rows = rows?;
                let tag = CommandTag::Fixed(key_plan_command_tag(key_plan, rows.count));
                completed_statement_with_rows(shape, rows, tag)
            }
            PlanKind::Key(key_plan) => match access.guard().run(std::pin::pin!(keyrun::read(key_plan, &work))).await? {
                keyrun::Read::Rows(rows) => completed_statement_with_rows(shape, rows, CommandTag::Select),
                keyrun::Read::Range(range) => new_streaming_statement(shape, RowSource::Range(range)),
                keyrun::Read::Index(index) => new_streaming_statement(shape, RowSource::Index(index)),
            },
            _ => return Err(SqlError::internal("a command was run as a statement on rows")),
        };
        Ok(running)
    })
}

fn new_streaming_statement(shape: Arc<RowShape>, source: RowSource) -> RunningStatement {
    RunningStatement { row_source: source, ..RunningStatement::new(shape, CommandTag::Select) }
}

fn key_plan_command_tag(plan: &KeyPlan, count: usize) -> String {
    match plan {
        KeyPlan::Read(_) => format!("SELECT {count}"),
        KeyPlan::Insert(_) => format!("INSERT 0 {count}"),
        KeyPlan::Modify(plan) if plan.assignments.is_some() => format!("UPDATE {count}"),
        KeyPlan::Modify(_) => format!("DELETE {count}"),
    }
}
