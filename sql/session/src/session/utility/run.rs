//! Runs a statement that is neither a query nor DML, for the client or for a function: its retries, its audit lines
//! and its event triggers.

use std::sync::Arc;

use catalog::error::{SqlError, SqlResult, sql_bail};
use futures::future::BoxFuture;
use gateway::thread;
use pg::control::ControlStatement;

use super::{
    classify::parse_and_classify, command::SchemaStatement, dispatch, event_triggers::may_fire_event_triggers,
};
use crate::{
    plan::PlanKind,
    session::{
        Session,
        state::{CommandTag, Portal, RunningStatement, Undo},
        transaction::retry::is_retry_safe_command,
    },
};

/// Maximum retries after conflicts for multi-step DDL, such as CREATE TABLE AS, outside of a transaction block.
const MAX_MULTI_STEP_DDL_RETRIES: u32 = 3;

impl Session {
    /// Runs a client's statement that is neither a query nor DML. After an error the transaction is aborted.
    pub(crate) async fn run_command(&mut self, portal: &mut Portal, single: bool) -> SqlResult<RunningStatement> {
        let was_audited = self.is_audited();

        // A command of several steps that is its own transaction runs again after a conflict.
        let has_steps = matches!(portal.plan.kind, PlanKind::CreateAs(_))
            || portal.prepared.utility.as_ref().is_some_and(|statement| statement.has_steps());
        let mark = (single && has_steps).then(|| Box::new(self.mark(Undo::Retry)));
        let mut retries = 0;
        loop {
            match (self.run_and_audit_utility(portal, single).await, &mark) {
                (Err(error), Some(mark))
                    if self.statement.may_retry(&error) && retries < MAX_MULTI_STEP_DDL_RETRIES =>
                {
                    retries += 1;
                    self.roll_back_for_retry(mark);
                }
                (Err(error), _) => {
                    // Hide the row values in the error that the user may not read.
                    let error = self.snapshot().redacted(error);
                    self.backend.fail_interrupted_jobs(&error);
                    self.abort_after_error(single);
                    return Err(error);
                }
                (Ok(running), _) if !was_audited && self.is_audited() => {
                    return self.audit_first_set(portal).map(|()| running);
                }
                (Ok(running), _) => return Ok(running),
            }
        }
    }

    /// Like [`Self::run_utility_with_event_triggers`], and logs the statement if the session is audited.
    fn run_and_audit_utility<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        if self.is_audited() {
            Box::pin(self.run_audited_command(portal, single))
        } else {
            self.run_utility_with_event_triggers(portal, single)
        }
    }

    /// Runs a statement that is neither a query nor DML, and the event triggers that it fires.
    pub(crate) fn run_utility_with_event_triggers<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        if may_fire_event_triggers(&mut self.transaction(), portal) {
            Box::pin(self.run_with_event_triggers(portal, single))
        } else {
            self.run_utility_statement(portal, single)
        }
    }

    /// Runs a statement that is neither a query nor DML.
    pub(crate) fn run_utility_statement<'a>(
        &'a mut self,
        portal: &'a mut Portal,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            // Evaluating expressions may block, so most commands move to the session's dedicated thread.
            let needs_thread = !matches!(
                portal.plan.kind,
                PlanKind::Empty | PlanKind::Control(_) | PlanKind::Execute(_) | PlanKind::Prepare(_)
            ) && portal.prepared.utility.as_ref().is_none_or(|statement| statement.needs_thread());
            if needs_thread {
                thread::enter().await?;
            }

            let sql = &portal.prepared.sql;
            match portal.plan.kind.clone() {
                PlanKind::Empty => Ok(RunningStatement::with_tag(CommandTag::Empty)),
                PlanKind::Utility => match &portal.prepared.utility {
                    Some(statement) => dispatch::run(self, statement, single).await,
                    None => Err(SqlError::internal("a utility statement without its parse tree")),
                },
                PlanKind::Execute(execute) => Box::pin(self.execute_prepared(&execute, portal, single)).await,
                PlanKind::Control(statement) => match portal.plan.as_of.clone() {
                    None => Box::pin(self.run_session_control_statement(&statement, single)).await,
                    Some(as_of_time) => {
                        Box::pin(self.run_begin_as_of_system_time(&statement, single, &as_of_time)).await
                    }
                },
                PlanKind::Define(tag) => {
                    Box::pin(self.run_schema_change(SchemaStatement::Define(sql, tag), single)).await
                }
                PlanKind::CreateAs(create) => {
                    self.run_create_table_as(&create, Arc::clone(&portal.plan), &portal.params, single).await
                }
                PlanKind::InsertAsOf(insert) => Box::pin(self.run_insert_as_of(insert, portal, single)).await,
                PlanKind::Copy(copy) => self.start_copy(&copy, single).await,
                PlanKind::Declare(declare) => {
                    let types = portal.plan.param_types.clone();
                    self.declare_cursor(&declare, &portal.prepared.sql, types, portal.params.clone(), single)
                }
                PlanKind::Explain(explain) => self.explain_statement(&explain, portal, single).await,
                PlanKind::Prepare(prepare) => {
                    let running = self.preparer().run_prepare(&prepare, &portal.prepared)?;
                    Box::pin(self.describe_prepared_as_of(&prepare.name)).await?;
                    Box::pin(self.lock_tables_after_prepare(&prepare.name)).await.map(|()| running)
                }
                PlanKind::Fetch(fetch) => {
                    let started = self.run_fetch(&fetch);
                    self.transaction().return_unused_sequence_values().and(started)
                }
                PlanKind::Key(_) | PlanKind::Query(_) => {
                    Err(SqlError::internal("a statement about rows among the commands"))
                }
            }
        })
    }

    /// Ends a command with its `tag`. `single` means that it is its own transaction, which is then committed.
    pub(super) async fn complete_command(&mut self, tag: &str, single: bool) -> SqlResult<RunningStatement> {
        if single {
            self.commit().await?;
        }
        Ok(RunningStatement::new_completed(tag))
    }

    /// After PREPARE in a transaction block, takes the transaction's snapshot and locks the tables that the prepared
    /// statement names. If that fails, the prepared statement is removed.
    async fn lock_tables_after_prepare(&mut self, name: &str) -> SqlResult<()> {
        let Some(prepared) =
            self.state.prepared_statements.get(name).filter(|_| self.state.transaction.in_block()).cloned()
        else {
            return Ok(());
        };

        let outcome = self.transaction().lock_named_tables(&prepared).await;
        if outcome.is_err() {
            self.state.prepared_statements.remove(name);
        }
        outcome
    }

    /// Runs a utility statement, such as DDL, that a function has issued. Returns the row count in its command tag, or
    /// 0.
    pub fn run_utility<'a>(&'a mut self, text: &'a str) -> BoxFuture<'a, SqlResult<u64>> {
        Box::pin(async move {
            let classified = parse_and_classify(text, &self.backend.database.name)?;
            let prepared = self.preparer().prepare_parsed_statement(text.to_owned(), classified, Vec::new())?;
            if let count @ 1.. = prepared.plan.param_types.len() {
                sql_bail!(UNDEFINED_PARAMETER, "there is no parameter ${count}");
            }

            if matches!(
                prepared.plan.kind,
                PlanKind::Key(_) | PlanKind::Query(_) | PlanKind::Copy(_) | PlanKind::Fetch(_)
            ) {
                let words: Vec<&str> = text.split_whitespace().take(2).collect();
                return Err(SqlError::unsupported(format!("{} in a function", words.join(" ").to_uppercase())));
            }

            // Of the transaction statements, a function may run only those that set modes or import a snapshot.
            let is_repeatable = is_retry_safe_command(&prepared.plan.kind);
            if let PlanKind::Control(statement) = &prepared.plan.kind
                && matches!(&**statement, ControlStatement::Transaction(_))
                && !is_repeatable
            {
                let command = text.split_whitespace().next().unwrap_or_default().to_uppercase();
                sql_bail!(FEATURE_NOT_SUPPORTED, "{command} is not allowed in an SQL function");
            }

            // If a rollback does not undo the command, the client's statement can no longer be retried.
            self.statement.has_lasting_effect |= !is_repeatable;
            let is_autocommit = false;
            let earlier_notices = self.outbox.notices.len();
            let running =
                self.run_and_audit_utility(&mut Portal::new(Arc::new(prepared), Vec::new()), is_autocommit).await;
            self.discard_hidden_notices(earlier_notices);
            Ok(running?.command_tag_text().and_then(|tag| tag.rsplit(' ').next()?.parse().ok()).unwrap_or(0))
        })
    }

    /// Runs a utility statement for a function, and puts its notices among those that the function has raised.
    pub(crate) async fn run_nested_utility(&mut self, text: &str) -> SqlResult<u64> {
        let earlier_notices = self.outbox.notices.len();
        let count = self.run_utility(text).await;
        self.outbox.order_notices(earlier_notices, &self.backend);
        count
    }
}
