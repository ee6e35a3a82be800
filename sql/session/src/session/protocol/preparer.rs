//! Turns the text of a statement into a [`PreparedStatement`], from the node's plan cache if possible.

use std::sync::Arc;

use catalog::{
    error::{SqlError, SqlResult, sql_error},
    types::PgType,
};
use memory::Allocated;
use pg::control::ControlStatement;
use syntax::{Command, InnerStatement, PrepareStatement};

use super::simple::trim_statement;
use crate::{
    field::Field,
    plan::{Analysis, PlanKind, PlanOptions, StatementPlan},
    session::{
        host::function_host::severity_of,
        parts::StatementPreparer,
        state::{
            Portal, PreparedStatement, RunningStatement, StatementMemory, StatementOrCursorMetadata, parse_tree_bytes,
        },
        transaction::as_of::explain_missing_table,
        utility::{ClassifiedStatement, control::show_fields, parse_and_classify},
    },
};

impl StatementPreparer<'_> {
    /// Prepares the statement of a Parse message. An oid of 0 in `param_oids` means that the type is inferred.
    pub(crate) fn prepare(&mut self, sql: &str, param_oids: &[u32]) -> SqlResult<PreparedStatement> {
        let type_of = |oid: &u32| {
            PgType::from_oid(*oid)
                .filter(|_| !pg::oids::is_user_defined(*oid) || pg::catalog::type_of(*oid).is_some())
                .ok_or_else(|| sql_error!(UNDEFINED_OBJECT, "type with OID {oid} does not exist"))
        };
        let declared: Vec<PgType> = param_oids.iter().map(type_of).collect::<SqlResult<_>>()?;

        // A failed transaction skips the cache, so that planning raises 25P02.
        let catalog = self.access.snapshot();
        if self.access.transaction.check_not_failed().is_ok()
            && let Some((plan, command, analysis)) =
                self.node.planner.find_text(sql, &declared, self.access.settings.plan_cache_lookup_context(&catalog))
        {
            let declared = if plan.param_types.is_empty() { declared } else { plan.param_types.clone() };
            return Ok(PreparedStatement {
                command,
                declared,
                analysis: Some(analysis),
                ..PreparedStatement::new(sql.to_owned(), plan)
            });
        }

        if syntax::split(sql).len() > 1 {
            return Err(SqlError::syntax("cannot insert multiple commands into a prepared statement"));
        }
        let allocated = Allocated::from_now();
        let classified = parse_and_classify(sql, &self.access.backend.database.name)?;
        let tree_bytes = allocated.bytes();
        let mut prepared = self.prepare_parsed_statement(sql.to_owned(), classified, declared.clone())?;
        prepared.memory.source_bytes += tree_bytes;
        self.queue_analysis_notices(&prepared, 0);

        // Offer the plan to the node's cache, for other sessions that parse the same text.
        if let Some(analysis) = &prepared.analysis {
            let scope = self.access.settings.plan_cache_lookup_context(&analysis.catalog);
            self.node.planner.offer_text(sql, &prepared.command, &declared, &prepared.plan, analysis, scope);
        }
        Ok(prepared)
    }

    /// Looks up a Query message's text in the gateway's statement cache, and returns a portal for it without parsing.
    /// Only texts with a single statement are cached.
    pub(crate) fn portal_from_plan_cache(&mut self, sql: &str) -> Option<Portal> {
        self.access.transaction.check_not_failed().ok()?;
        let sql = trim_statement(sql);

        let catalog = self.access.snapshot();
        let planner = &self.node.planner;
        let scope = self.access.settings.plan_cache_lookup_context(&catalog);
        let (plan, params) = planner.find_simple(sql, scope)?;

        let prepared =
            PreparedStatement { unparsed: true, simple: true, ..PreparedStatement::new(sql.to_owned(), plan) };
        Some(Portal::new(Arc::new(prepared), params))
    }

    /// Runs PREPARE: plans the inner statement and stores it under its name.
    pub(crate) fn run_prepare(
        &mut self,
        prepare: &PrepareStatement,
        outer: &PreparedStatement,
    ) -> SqlResult<RunningStatement> {
        self.access.settings.check_not_security_restricted("execute PREPARE")?;

        let InnerStatement { sql, at, command } = &prepare.inner;
        let catalog = self.access.snapshot();
        let types = prepare.types.iter().map(|name| ddl::type_name::of_parameter(name, &catalog));
        let prepared = self.analyze_and_plan_command(sql.clone(), command.clone(), types.collect::<SqlResult<_>>()?);

        // PostgreSQL shows the client's whole message as the text of a prepared statement.
        let is_in_function = self.access.statement.is_in_function();
        let message = if is_in_function { outer.sql.clone() } else { self.access.backend.current_query() };

        let message_offset = outer.message_offset;
        let prepared = prepared.map_err(|error| error.shifted(*at))?;
        self.queue_analysis_notices(&prepared, message_offset + *at);
        let mut prepared = PreparedStatement { sql_offset: message_offset + *at, ..prepared };
        prepared.memory.source_bytes += parse_tree_bytes(sql);
        self.statements
            .add(&prepare.name, prepared, || StatementOrCursorMetadata::new(&message, true, self.access.gateway))?;
        Ok(RunningStatement::new_completed("PREPARE"))
    }

    /// Prepares a parsed statement. A utility statement (DDL and the like) gets no query plan.
    pub(crate) fn prepare_parsed_statement(
        &mut self,
        sql: String,
        classified: ClassifiedStatement,
        declared: Vec<PgType>,
    ) -> SqlResult<PreparedStatement> {
        // Names must resolve in the newest committed catalog, with the transaction's own DDL on top.
        self.access.rebase_schema_changes();
        let utility = match classified {
            ClassifiedStatement::Command(command) => {
                let command = self.widen_as_of(command)?;
                return self.analyze_and_plan_command(sql, command, declared);
            }
            ClassifiedStatement::Utility(utility) => utility,
        };

        self.access.transaction.check_not_failed()?;
        let plan =
            Arc::new(StatementPlan { fields: utility.result_fields(), ..StatementPlan::from_kind(PlanKind::Utility) });
        Ok(PreparedStatement { declared, utility: Some(utility), ..PreparedStatement::new(sql, plan) })
    }

    /// Plans a parsed command against the session's catalog. `declared` are the parameter types that the client has
    /// given.
    pub(crate) fn analyze_and_plan_command(
        &mut self,
        sql: String,
        command: Command,
        declared: Vec<PgType>,
    ) -> SqlResult<PreparedStatement> {
        let catalog = self.access.snapshot();
        let session_snapshot = self.access.view().shared_session_snapshot_in(Arc::clone(&catalog));
        let options = PlanOptions { declared: &declared, session_snapshot: &session_snapshot };
        let allocated = Allocated::from_now();
        let plan = self.node.planner.plan(&sql, &command, &catalog, options);
        let plan_bytes = allocated.bytes();

        // In a failed transaction, 25P02 takes precedence over any planning error.
        if !plan.as_ref().is_ok_and(|plan| plan.ends_transaction() || matches!(plan.kind, PlanKind::Empty)) {
            self.access.transaction.check_not_failed()?;
        }

        let mut plan = match plan {
            Err(error) if self.access.transaction.is_as_of() => return Err(explain_missing_table(error)),
            plan => plan?,
        };
        if let Some(fields) = self.utility_result_fields(&command) {
            plan.fields = Some(fields);
        }

        // Treat the inferred parameter types as declared, so that replanning keeps them.
        let declared = if plan.param_types.is_empty() { declared } else { plan.param_types.clone() };
        let plan = Arc::new(plan);
        let settings = self.access.settings;
        let analysis = Some(Arc::new(Analysis::new(catalog, session_snapshot, plan_bytes + settings.memory().bytes())));
        let memory = StatementMemory::new(sql.len(), plan_bytes, settings);
        Ok(PreparedStatement { command, declared, analysis, memory, ..PreparedStatement::new(sql, plan) })
    }

    /// Queues the warnings of a statement's analysis for the client. `offset` is the number of characters before the
    /// statement in the client's text.
    pub(crate) fn queue_analysis_notices(&mut self, prepared: &PreparedStatement, offset: u32) {
        let PlanKind::Query(statement) = &prepared.plan.kind else { return };
        let is_in_function = self.access.statement.is_in_function();
        self.access.outbox.notices.extend(statement.notices.iter().map(|notice| {
            let report = SqlError::located(notice.clone(), &prepared.sql).with_severity(severity_of(notice));
            if is_in_function { report.without_position() } else { report.shifted(offset) }
        }));
    }

    /// Returns the result columns of a FETCH, EXECUTE or SHOW; `None` for any other statement.
    fn utility_result_fields(&self, command: &Command) -> Option<Arc<[Field]>> {
        match command {
            Command::Fetch(fetch) if !fetch.moves => self.portals.get(&fetch.name)?.plan.fields.clone(),
            Command::Execute(execute) => self.statements.get(&execute.name)?.plan.fields.clone(),
            Command::Control(statement) if let ControlStatement::Show(name) = &**statement => {
                Some(show_fields(name, self.access.settings))
            }
            _ => None,
        }
    }
}
