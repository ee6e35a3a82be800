//! Runs EXECUTE. Its arguments are analysed together, as the select list of one query.

use std::sync::Arc;

use analyzer::{Analyzer, Coercion, ExpressionScope, PastInput, Place};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    types::{Datum, PgType, values},
};
use executor::plan_cache::CachedQuery;
use futures::FutureExt;
use gateway::thread;
use pg::{
    NoHost, Runtime, SessionSnapshot, Statement,
    tree::{self, Expr, ExprKind, FuncForm, Query},
};
use syntax::ExecuteStatement;

use super::{past_source::for_execute, running::QueryOptions};
use crate::{
    plan::PlanKind,
    session::{
        Session,
        state::{Portal, PreparedStatement, RunningStatement},
    },
};

/// The values of a statement's parameters.
#[derive(Clone, Default)]
pub(crate) struct Arguments {
    pub values: Vec<Datum>,
    /// If computing the values may have written rows: the transaction as it was before. The statement must not see
    /// them.
    pub view: Option<kv::Txn>,
    /// What the statement's query gets from the past, if it reads AS OF SYSTEM TIME.
    pub past: Option<PastInput>,
}

impl Arguments {
    /// Wraps values that have been computed without a write.
    pub fn of(values: &[Datum]) -> Self {
        Arguments { values: values.to_vec(), ..Arguments::default() }
    }
}

/// Analyses the arguments as a query that returns one row of the parameters' `types`. Fails with 42804 if no assignment
/// cast gives such a type, and with 0A000 for a subquery.
fn analyze_arguments(
    execute: &ExecuteStatement,
    types: &[PgType],
    catalog: &Arc<CatalogSnapshot>,
    session_snapshot: &SessionSnapshot,
) -> SqlResult<Statement> {
    let located = |error| SqlError::located(error, &execute.text);
    let shared = catalog.shared();
    let mut analyzer = Analyzer::new(&shared, session_snapshot);

    let mut targets = Vec::with_capacity(types.len());
    for (node, pg_type) in execute.arguments.iter().zip(types) {
        let value =
            analyzer.standalone(node, Place::ExecuteParameter, ExpressionScope::Empty, None).map_err(located)?;
        let from = value.ty;
        let to = pg_type.oid();
        let position = value.place();

        let no_typmod = -1;
        let Some(value) = analyzer.coerce(value, to, no_typmod, Coercion::Assignment, None).map_err(located)? else {
            let number = targets.len() + 1;
            let from = analyzer.type_text(from);
            let to = analyzer.type_text(to);
            let message = format!("parameter ${number} of type {from} cannot be coerced to the expected type {to}");
            let error = pg::Error::new(pg::SqlState::DATATYPE_MISMATCH, message).with_position(position);
            return Err(located(error.with_hint("You will need to rewrite or cast the expression.")));
        };
        targets.push(tree::target(value));
    }

    let analysis = analyzer.compile(Query { targets, ..Query::default() })?;
    Ok(analysis.into_single()?)
}

/// Returns whether `expr` is a constant, with any built-in casts around it.
fn is_literal(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Const(_) => true,
        ExprKind::Relabel(operand, _) => is_literal(operand),
        ExprKind::Func(call) => {
            let is_cast = matches!(call.form, FuncForm::ImplicitCast | FuncForm::ExplicitCast);
            is_cast && !pg::oids::is_user_defined(call.oid) && call.args.iter().all(is_literal)
        }
        _ => false,
    }
}

impl Session {
    /// Returns the values of the arguments if all are literals, which need neither a transaction nor a thread.
    fn eval_literal_arguments(&self, execute: &ExecuteStatement, types: &[PgType]) -> SqlResult<Option<Vec<Datum>>> {
        let session_snapshot = self.view().shared_session_snapshot();
        let statement = analyze_arguments(execute, types, &self.snapshot(), &session_snapshot)?;
        let targets = &statement.query().targets;
        if !targets.iter().all(|target| is_literal(&target.expr)) {
            return Ok(None);
        }
        statement.check_privileges()?;

        let runtime = Runtime::new(&session_snapshot, statement.catalog(), &NoHost).with_types(statement.user_types());
        let mut datums = Vec::with_capacity(types.len());
        for (target, pg_type) in targets.iter().zip(types) {
            // Folding leaves a cast that depends on a setting.
            let folded = pg::fold::expression(target.expr.clone(), None, &runtime)?;
            let ExprKind::Const(value) = folded.kind else { return Ok(None) };
            datums.push(values::datum(value, pg_type.plain())?);
        }
        Ok(Some(datums))
    }

    /// Computes the arguments in the executor, within the transaction that will run the prepared statement.
    async fn eval_arguments(&mut self, execute: &ExecuteStatement, types: &[PgType]) -> SqlResult<Arguments> {
        // The executor runs only on the session's dedicated thread. Analyse again if the catalog changes during a lock
        // wait.
        thread::enter().await?;
        let query = loop {
            let catalog = self.snapshot();
            let statement = analyze_arguments(execute, types, &catalog, &self.view().shared_session_snapshot())?;
            let query = CachedQuery::new(statement, execute.text.as_str().into(), &catalog)?;
            if self.transaction().lock_query_tables(&query)? {
                break query;
            }
        };

        let mut view = None;
        if query.statement().calls_users() && query.statement().is_volatile() {
            // Once the transaction has begun, READ COMMITTED takes the snapshot only after the statement's table locks.
            self.transaction().kv_txn_for_locks().await?;
            view = Some(self.transaction().txn().await?.as_statement());
        }

        let mut datums = Vec::with_capacity(types.len());
        self.run_query(&query, Vec::new(), QueryOptions::default(), |executor, _| {
            for (value, pg_type) in executor.row().zip(types) {
                datums.push(values::datum(value.clone(), pg_type.plain())?);
            }
            // There is only one row, so ask for no more.
            Ok(false)
        })?;
        Ok(Arguments { values: datums, view, past: None })
    }

    /// Resolves an EXECUTE to its prepared statement and parameter values.
    pub(crate) async fn bind_execute_arguments(
        &mut self,
        execute: &ExecuteStatement,
    ) -> SqlResult<(Arc<PreparedStatement>, Arguments)> {
        let ExecuteStatement { name, arguments, .. } = execute;
        let prepared = for_execute(self.preparer().lookup_and_revalidate(name)?)?;
        let types = &prepared.plan.param_types;

        // As in PostgreSQL, a statement without parameters ignores any arguments.
        if types.is_empty() {
            return Ok((prepared, Arguments::default()));
        }
        if arguments.len() != types.len() {
            return Err(SqlError::syntax(format!("wrong number of parameters for prepared statement \"{name}\""))
                .with_detail(format!("Expected {} parameters but got {}.", types.len(), arguments.len())));
        }

        let arguments = match self.eval_literal_arguments(execute, types)? {
            Some(values) => Arguments { values, ..Arguments::default() },
            None => self.eval_arguments(execute, types).boxed().await?,
        };
        Ok((prepared, arguments))
    }

    /// Runs an SQL EXECUTE, which is the statement of the portal `outer`.
    pub(crate) async fn execute_prepared(
        &mut self,
        execute: &ExecuteStatement,
        outer: &mut Portal,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let (prepared, arguments) = self.bind_execute_arguments(execute).await?;
        let is_runnable = matches!(prepared.plan.kind, PlanKind::Key(_) | PlanKind::Query(_) | PlanKind::Empty);
        if !is_runnable {
            return Err(SqlError::unsupported("EXECUTE of a statement that is no query or change"));
        }

        // The prepared statement runs in a portal of its own, which delivers its result as `outer` would.
        let formats = outer.formats.clone();
        let is_paged = outer.is_paged;
        let rule_rows = outer.rule_rows.clone();
        let mut portal = Portal { formats, is_paged, rule_rows, ..Portal::new(prepared, arguments.values) };
        let started = self.start_portal_with_read_view(&mut portal, single, arguments.view).await;
        outer.rule_rows = portal.rule_rows;
        // As in PostgreSQL, the run counts for the prepared statement, whose query id also selects its advice.
        outer.counted_run = portal.counted_run;
        started
    }
}
