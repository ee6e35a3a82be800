//! INSERT and CREATE TABLE AS whose whole query reads the past.
//!
//! ```text
//!   enter_past ─► analyse and run the query ─► leave_past ─► the statement, over the stored rows
//! ```
//!
//! So each part has one catalog and one snapshot, and the write is an ordinary one of the session's transaction. The
//! rows spill to disk.

use std::sync::Arc;

use analyzer::{Analyzer, PastInput, StoredColumn, StoredForm, StoredRows};
use catalog::{
    error::{SqlError, SqlResult},
    types::{Datum, PgType},
};
use executor::plan_cache::CachedQuery;
use parking_lot::Mutex;
use pg::{ParsedStatement, Value};
use syntax::{AsOfTime, Command};
use table::spill::RowStore;

use super::types::TypeHistory;
use crate::{
    plan::{PlanKind, QueryStatement, StatementPlan, declared_parameters},
    session::{
        Session,
        query::running::QueryOptions,
        state::{Portal, PreparedStatement, RunningStatement},
    },
};

impl Session {
    /// Analyses an INSERT without running its query.
    pub(super) async fn describe_insert(
        &mut self,
        insert: &Arc<ParsedStatement>,
        declared: &[PgType],
        time: &AsOfTime,
    ) -> SqlResult<PreparedStatement> {
        let text = insert.source().0;
        let present = self.snapshot();

        let suspended = self.enter_past(time).await?;
        let past = self.snapshot();
        let (source, parameters) = {
            let names = past.shared();
            let session_snapshot = self.view().session_snapshot();
            let mut analyzer = Analyzer::new(&names, &session_snapshot).with_parameters(declared_parameters(declared));
            (analyzer.source_query(insert.node()), analyzer.parameters().types.clone())
        };
        self.leave_past(suspended);

        let (_, columns) = source.map_err(|error| SqlError::located(error, text))?;
        let types = TypeHistory::new(past, present, self.view().session_snapshot());
        let columns = columns.into_iter().map(|column| types.stored_column(column)).collect::<SqlResult<_>>()?;
        let declared = parameters.into_iter().map(|oid| PgType::from_oid(oid).unwrap_or(PgType::Unknown)).collect();

        let no_rows = Arc::new(StoredRows { columns, rows: Arc::new(()) });
        let command = Command::OverPast(Arc::clone(insert), PastInput::Rows(no_rows));
        self.preparer().analyze_and_plan_command(text.to_owned(), command, declared)
    }

    /// Runs an INSERT whose query reads the past. `single` means that it is a transaction of its own.
    pub(crate) async fn run_insert_as_of(
        &mut self,
        insert: Arc<ParsedStatement>,
        outer: &mut Portal,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let plan = Arc::clone(&outer.plan);
        let rows = self.read_past(&insert, &plan, &outer.params).await?;

        let text = insert.source().0.to_owned();
        let command = Command::OverPast(insert, PastInput::Rows(rows));
        let prepared = self.preparer().analyze_and_plan_command(text, command, plan.param_types.clone())?;
        if !(outer.prepared.simple || prepared.plan.same_result(&plan)) {
            return Err(SqlError::result_type_changed());
        }
        outer.plan = Arc::new(StatementPlan { fields: prepared.plan.fields.clone(), ..StatementPlan::clone(&plan) });

        // The write runs in a portal of its own, which delivers its result as `outer` would.
        let formats = outer.formats.clone();
        let is_paged = outer.is_paged;
        let mut portal = Portal { formats, is_paged, ..Portal::new(Arc::new(prepared), outer.params.clone()) };
        self.start_portal(&mut portal, single).await
    }

    /// Runs a query, or that of an INSERT, at the time of `plan`. Must run on the session's thread.
    pub(super) async fn read_past(
        &mut self,
        statement: &ParsedStatement,
        plan: &StatementPlan,
        params: &[Datum],
    ) -> SqlResult<Arc<StoredRows>> {
        let time = plan.as_of.as_ref().ok_or_else(|| SqlError::internal("a read of the past has no time"))?;
        let has_rows = !matches!(&plan.kind, PlanKind::CreateAs(create) if !create.with_data);
        let present = self.snapshot();
        let settings = self.view().session_snapshot();

        let suspended = self.enter_past(time).await?;
        let rows = self.analyze_source(statement, &plan.param_types).and_then(|(query, columns)| {
            let types = TypeHistory::new(Arc::clone(query.catalog()), present, settings);
            let columns = columns.into_iter().map(|column| types.stored_column(column));
            let columns = columns.collect::<SqlResult<Vec<_>>>()?;

            let mut rows = RowStore::new(&self.state.transaction.spill);
            if has_rows {
                let parameters = QueryStatement::values_of(params, &plan.param_types)?;
                self.store_rows(&query, parameters, &columns, &types, &mut rows)?;
            }
            Ok(Arc::new(StoredRows { columns, rows: Arc::new(Mutex::new(rows)) }))
        });
        self.leave_past(suspended);
        rows
    }

    /// Analyses the query of `statement` in the open transaction, and checks its privileges.
    fn analyze_source(
        &mut self,
        statement: &ParsedStatement,
        declared: &[PgType],
    ) -> SqlResult<(Arc<CachedQuery>, Vec<StoredColumn>)> {
        let text = statement.source().0;
        let located = |error| SqlError::located(error, text);
        loop {
            let catalog = self.snapshot();
            let names = catalog.shared();
            let session_snapshot = self.view().session_snapshot();
            let mut analyzer = Analyzer::new(&names, &session_snapshot).with_parameters(declared_parameters(declared));
            let (query, columns) = analyzer.source_query(statement.node()).map_err(located)?;

            let query = analyzer.compile(query).map_err(located)?.into_single()?;
            let query = CachedQuery::new(query, text.into(), &catalog)?;
            if self.transaction().lock_query_tables(&query)? {
                return Ok((query, columns));
            }
        }
    }

    fn store_rows(
        &mut self,
        query: &Arc<CachedQuery>,
        parameters: Vec<Value>,
        columns: &[StoredColumn],
        types: &TypeHistory,
        rows: &mut RowStore,
    ) -> SqlResult<()> {
        let stored_value = |((value, stored), oid): ((&Value, &StoredColumn), &u32)| match stored.form {
            StoredForm::Texts => types.text_in_present(value.clone(), *oid, stored.column.ty),
            StoredForm::Values | StoredForm::Untyped(_) => Ok(value.clone()),
        };

        self.run_query(query, parameters, QueryOptions::default(), |executor, runtime| {
            let row = executor.row().zip(columns).zip(query.column_types.iter()).map(stored_value);
            let row = row.collect::<SqlResult<Vec<_>>>()?;
            // The conversion has worked with today's types.
            runtime.activate();
            rows.push(&row).map(|()| true)
        })?;
        Ok(())
    }
}
