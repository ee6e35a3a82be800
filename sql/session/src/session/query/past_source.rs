//! Statements that read AS OF SYSTEM TIME, without a whole transaction of the past.
//!
//! | the statement | runs as |
//! |---|---|
//! | a client's query that reads one time only, outside of a block | a transaction of that time |
//! | a client's INSERT or CREATE TABLE AS whose query reads one time only | that query, then a write of its rows (`stored`) |
//! | any other with the clause at its tables | a statement of the present, with a source of rows for each of them (`tables`) |
//!
//! Until it runs, such a statement has a plan without queries, whose `as_of` keeps it out of the plan caches. Each run
//! resolves the times, and analyses the statement against the catalogs that it has then loaded.

mod moment;
mod stored;
mod tables;
mod types;

use std::sync::Arc;

use analyzer::{PastInput, ddl::CreateTableAs};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    types::{Datum, PgType},
};
use futures::future::BoxFuture;
use pg::{
    Catalog, ParsedStatement, TableName,
    authority::Authority,
    catalog::{Function, Volatility},
    oids,
};
use syntax::{AsOfTime, Command, as_of_scope::as_whole_query};

use crate::{
    plan::{PlanKind, StatementPlan},
    session::{
        Session,
        parts::StatementPreparer,
        protocol::revalidate::without_as_of,
        state::{Portal, PreparedStatement},
    },
};

/// Parses a statement, if its tables have AS OF SYSTEM TIME.
fn with_past_tables(sql: &str) -> Option<ParsedStatement> {
    pg::parse(sql).ok()?.pop().filter(|parsed| !parsed.past_clauses().is_empty())
}

/// Returns whether a function or an operator of this name might read a table.
fn may_run_queries((schema, name): &TableName, catalog: &CatalogSnapshot) -> bool {
    let names: &dyn Catalog = catalog;
    let schemas = schema.clone().map_or_else(|| Authority::schemas(catalog), |schema| vec![schema]);
    let may_read = |function: Arc<Function>| {
        if oids::is_user_defined(function.oid) {
            return ![oids::INTERNAL, oids::C].contains(&function.language);
        }
        function.volatility == Volatility::Volatile && pg::tree::function(function.oid).is_none_or(|row| row.asks)
    };

    let path = names.search_path(&schemas);
    let functions = path.iter().flat_map(|schema| names.functions_named(*schema, name));

    // One symbol has the operators of many types, so those that only compute must not count.
    let user_schemas = path.iter().filter(|schema| **schema != oids::PG_CATALOG);
    let operators = user_schemas.flat_map(|schema| names.operators_named(*schema, name));
    let of_operators = operators.filter_map(|operator| names.function(operator.function));
    functions.chain(of_operators.filter(|function| function.volatility != Volatility::Immutable)).any(may_read)
}

/// Returns the form of a prepared statement that EXECUTE runs. One of a Parse message may be a transaction of the past,
/// which would outlast the EXECUTE. Fails with 0A000 if its clause stands at no table.
pub(super) fn for_execute(prepared: Arc<PreparedStatement>) -> SqlResult<Arc<PreparedStatement>> {
    if !matches!(prepared.command, Command::AsOf(..)) {
        return Ok(prepared);
    }

    let parsed = with_past_tables(&prepared.sql)
        .ok_or_else(|| SqlError::unsupported("EXECUTE of a statement with an AS OF SYSTEM TIME at no table"))?;
    let command = Command::Rows(Some(Arc::new(parsed)));
    Ok(Arc::new(PreparedStatement { command, ..Arc::unwrap_or_clone(prepared) }))
}

impl StatementPreparer<'_> {
    /// Returns a client's own command as a [`Command::AsOf`] if its query reads nothing but tables of one past time.
    pub(crate) fn widen_as_of(&mut self, command: Command) -> SqlResult<Command> {
        let may_run_queries = |name: &TableName| may_run_queries(name, &self.access.snapshot());
        let whole = match &command {
            Command::Rows(Some(parsed)) => as_whole_query(parsed, &may_run_queries)?,
            Command::CreateAs(create) if let Some(query) = with_past_tables(&create.query) => {
                match as_whole_query(&query, &may_run_queries)? {
                    Some(Command::AsOf(time, _, text)) => {
                        let create = CreateTableAs { query: text.to_string(), ..CreateTableAs::clone(create) };
                        Some(Command::AsOf(time, Arc::new(Command::CreateAs(Arc::new(create))), text))
                    }
                    _ => None,
                }
            }
            _ => None,
        };
        Ok(whole.unwrap_or(command))
    }
}

impl Session {
    /// Returns the tree of a query or write that has to run with a source for each table of the past. Returns `None` if
    /// it is to be a transaction of the past.
    fn needs_past_tables(&mut self, prepared: &PreparedStatement) -> Option<ParsedStatement> {
        let has_begun =
            self.state.transaction.as_open_mut().is_some_and(|open| open.txn.is_some() || open.pending.is_some());
        if matches!(prepared.command, Command::AsOf(..)) && !has_begun && !self.state.transaction.in_block() {
            return None;
        }
        with_past_tables(&prepared.sql)
    }

    /// Gives a portal that reads AS OF SYSTEM TIME its snapshots of the past. It keeps those of its tables for retries.
    pub(super) fn open_past<'a>(&'a mut self, portal: &'a mut Portal) -> BoxFuture<'a, SqlResult<()>> {
        Box::pin(async move {
            let Some(parsed) = self.needs_past_tables(&portal.prepared) else {
                let time = portal.plan.as_of.as_ref().ok_or_else(|| SqlError::internal("the past has no time"))?;
                return self.transaction().begin_as_of_query(time).await;
            };

            let prepared = Arc::clone(&portal.prepared);
            let opened = self.open_past_tables(parsed, &prepared.declared).await;
            let (opened, _) = opened.map_err(|error| error.shifted(prepared.sql_offset))?;
            self.preparer().queue_analysis_notices(&opened, prepared.message_offset);

            let is_described = portal.plan.fields.as_ref().is_some_and(|fields| !fields.is_empty());
            if is_described && !prepared.simple && !opened.plan.same_result(&portal.plan) {
                return Err(SqlError::result_type_changed());
            }

            let PreparedStatement { plan, command, declared, analysis, .. } = opened;
            portal.plan = Arc::clone(&plan);
            portal.prepared = Arc::new(PreparedStatement {
                plan,
                command,
                declared,
                analysis,
                ..PreparedStatement::clone(&prepared)
            });
            Ok(())
        })
    }

    /// Returns what the query of a CREATE TABLE AS gets from the past, if anything. `plan` is that of the statement.
    pub(super) async fn open_past_for_table(
        &mut self,
        create: &CreateTableAs,
        plan: Option<&StatementPlan>,
        types: &[PgType],
        params: &[Datum],
    ) -> SqlResult<Option<PastInput>> {
        let query = pg::parse(&create.query)?.pop().ok_or_else(|| SqlError::internal("a table has no query"))?;
        let input = if !query.past_clauses().is_empty() {
            Box::pin(self.open_past_tables(query, types)).await.map(|(_, tables)| tables)
        } else if let Some(plan) = plan.filter(|plan| plan.as_of.is_some()) {
            self.read_past(&query, plan, params).await.map(PastInput::Rows)
        } else {
            return Ok(None);
        };
        input.map(Some).map_err(|error| error.shifted(create.query_at as u32))
    }

    /// After PREPARE, finds the parameters and result columns of the statement `name` if it reads the past. If that
    /// fails, the statement is removed.
    pub(crate) async fn describe_prepared_as_of(&mut self, name: &str) -> SqlResult<()> {
        let Some(old) = self.state.prepared_statements.get(name).filter(|old| old.plan.as_of.is_some()).cloned() else {
            return Ok(());
        };

        match self.describe_as_of(PreparedStatement::clone(&old)).await {
            Ok(described) => self.state.prepared_statements.replace(&old, &Arc::new(described)),
            Err(error) => {
                self.state.prepared_statements.remove(name);
                return Err(error.shifted(old.sql_offset));
            }
        }
        Ok(())
    }

    /// Finds the parameters and the result columns of a statement with AS OF SYSTEM TIME, for Parse.
    pub(crate) fn describe_as_of(
        &mut self,
        prepared: PreparedStatement,
    ) -> BoxFuture<'_, SqlResult<PreparedStatement>> {
        Box::pin(async move {
            let Some(time) = prepared.plan.as_of.clone() else { return Ok(prepared) };
            let (parsed, offset) = match &prepared.plan.kind {
                PlanKind::Query(_) => (self.needs_past_tables(&prepared), 0),
                PlanKind::CreateAs(create) => (with_past_tables(&create.query), create.query_at as u32),
                PlanKind::Declare(declare) => (with_past_tables(&declare.cursor.query), declare.cursor.query_at as u32),
                PlanKind::Explain(explain) => (with_past_tables(&explain.inner.sql), explain.inner.at),
                PlanKind::InsertAsOf(_) => (None, 0),
                _ => return Ok(prepared),
            };
            let Some(parsed) = parsed else { return self.describe_whole_query(prepared, &time).await };

            // The plan of the analysis is not kept, because it holds the snapshots.
            let is_planned = false;
            let described = self.analyze_with_past_tables(parsed, &prepared.declared, is_planned).await;
            let (described, _) = described.map_err(|error| error.shifted(offset))?;
            let mut plan = StatementPlan::clone(&prepared.plan);
            plan.param_types.clone_from(&described.plan.param_types);
            if plan.is_query_as_of() {
                plan.fields.clone_from(&described.plan.fields);
            }
            Ok(PreparedStatement { plan: Arc::new(plan), declared: described.declared, ..prepared })
        })
    }

    /// Like [`Self::describe_as_of`], for a statement whose whole query reads at `time`.
    async fn describe_whole_query(
        &mut self,
        prepared: PreparedStatement,
        time: &AsOfTime,
    ) -> SqlResult<PreparedStatement> {
        let described = if let PlanKind::InsertAsOf(insert) = &prepared.plan.kind {
            self.describe_insert(insert, &prepared.declared, time).await?
        } else {
            let (text, command) = without_as_of(&prepared);
            let suspended = self.enter_past(time).await?;
            let described =
                self.preparer().analyze_and_plan_command(text.to_owned(), command.clone(), prepared.declared.clone());
            self.leave_past(suspended);
            described?
        };

        let kind = if prepared.plan.is_query_as_of() { &described.plan.kind } else { &prepared.plan.kind };
        let as_of = prepared.plan.as_of.clone();
        let plan = Arc::new(StatementPlan { kind: kind.clone(), as_of, ..StatementPlan::clone(&described.plan) });
        Ok(PreparedStatement { plan, declared: described.declared, analysis: described.analysis, ..prepared })
    }
}
