//! INSERT and CREATE TABLE AS whose query reads AS OF SYSTEM TIME: the way back from a mistake.
//!
//! ```text
//!   enter_past ─► analyse and run the query ─► leave_past ─► the statement, over the stored rows
//! ```
//!
//! So each part has one catalog and one snapshot, and the write is an ordinary one of the session's transaction. The
//! rows spill to disk. A value whose type was changed or created anew since is passed on as its text.

use std::sync::Arc;

use analyzer::{Analyzer, StoredColumn, StoredForm, StoredRows, ddl::CreateTableAs};
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, PgType},
};
use executor::plan_cache::CachedQuery;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pg::{Catalog, ParsedStatement, Value, catalog::Type, oids::is_user_defined};
use syntax::{AsOfTime, Command};
use table::spill::RowStore;

use super::QueryOptions;
use crate::{
    plan::{PlanKind, QueryStatement, StatementPlan, declared_parameters},
    session::{
        Session,
        protocol::{
            portal::{Portal, PreparedStatement, RunningStatement},
            revalidate::without_as_of,
        },
    },
};

/// Returns whether the values of a type mean the same in both catalogs.
fn is_same_type(oid: u32, past: &CatalogSnapshot, present: &CatalogSnapshot) -> bool {
    let columns = |catalog: &CatalogSnapshot, id| catalog.by_id(id).map(|table| table.columns.clone());
    let is_same = |id: u32| past.object(id) == present.object(id) && columns(past, id) == columns(present, id);
    past.parts_of_type(oid).into_iter().all(is_same)
}

/// Returns today's type for the values of a past one: that type, or else the one with its name. Fails with 42704 if
/// there is none, and with 42804 if it is a row type with other fields.
fn successor_of_type(oid: u32, past: &CatalogSnapshot, present: &CatalogSnapshot) -> SqlResult<Arc<Type>> {
    const HINT: &str = "Create the type as it was, or cast the value to another type.";
    let old = past.type_of(oid).ok_or_else(|| SqlError::internal("a column of the past has no type"))?;

    let namesake = || {
        let schema = present.schema_named(&Catalog::schema(past, old.namespace)?.name)?;
        present.type_named(schema.oid, &old.name)
    };
    let Some(new) = present.type_of(oid).or_else(namesake) else {
        let message = format!("type \"{}\" does not exist any more", old.name);
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(HINT));
    };

    let field_names = |catalog: &CatalogSnapshot, of: &Type| {
        let row_type = if of.is_array() { of.element } else { of.oid };
        Some(Vec::from_iter(catalog.fields(row_type)?.columns.iter().map(|field| field.name.clone())))
    };
    if field_names(past, &old) != field_names(present, &new) {
        let message = format!("type \"{}\" had other attributes at that time", old.name);
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message).with_hint(HINT));
    }
    Ok(new)
}

/// Describes a column of a query in the past with today's type and collation.
fn in_present(mut stored: StoredColumn, past: &CatalogSnapshot, present: &CatalogSnapshot) -> SqlResult<StoredColumn> {
    let column = &mut stored.column;
    if !is_same_type(column.ty, past, present) {
        column.ty = successor_of_type(column.ty, past, present)?.oid;
        stored.form = StoredForm::Texts;
    }
    if is_user_defined(column.collation) && present.collation(column.collation).is_none() {
        column.collation = present.type_of(column.ty).map_or(0, |of_column| of_column.collation);
    }
    Ok(stored)
}

impl Session {
    /// Finds the parameters and the result columns of a statement with AS OF SYSTEM TIME, for Parse.
    pub(crate) fn describe_as_of(
        &mut self,
        prepared: PreparedStatement,
    ) -> BoxFuture<'_, SqlResult<PreparedStatement>> {
        Box::pin(async move {
            let as_of = prepared.plan.as_of.clone();
            let described = match (&prepared.plan.kind, &as_of) {
                (PlanKind::Control(_), _) | (_, None) => return Ok(prepared),
                (PlanKind::InsertAsOf(insert), Some(time)) => {
                    self.describe_insert(insert, &prepared.declared, time).await?
                }
                (_, Some(time)) => {
                    let (text, command) = without_as_of(&prepared);
                    let suspended = self.enter_past(time).await?;
                    let described = self.preparer().analyze_and_plan_command(
                        text.to_owned(),
                        command.clone(),
                        prepared.declared.clone(),
                    );
                    self.leave_past(suspended);
                    described?
                }
            };

            let kind = if prepared.plan.is_query_as_of() { &described.plan.kind } else { &prepared.plan.kind };
            let plan = Arc::new(StatementPlan { kind: kind.clone(), as_of, ..StatementPlan::clone(&described.plan) });
            Ok(PreparedStatement { plan, declared: described.declared, analysis: described.analysis, ..prepared })
        })
    }

    /// Analyses an INSERT without running its query.
    async fn describe_insert(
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
        let columns =
            columns.into_iter().map(|column| in_present(column, &past, &present)).collect::<SqlResult<_>>()?;
        let declared = parameters.into_iter().map(|oid| PgType::from_oid(oid).unwrap_or(PgType::Unknown)).collect();

        let command = Command::OverStoredRows(Arc::clone(insert), Arc::new(StoredRows { columns, rows: Arc::new(()) }));
        self.preparer().analyze_and_plan_command(text.to_owned(), command, declared)
    }

    /// Runs an INSERT whose query reads the past. `single` means that it is a transaction of its own.
    pub(super) async fn run_insert_as_of(
        &mut self,
        insert: Arc<ParsedStatement>,
        outer: &mut Portal,
        single: bool,
    ) -> SqlResult<RunningStatement> {
        let plan = Arc::clone(&outer.plan);
        let rows = self.read_past(&insert, &plan, &outer.params).await?;

        let text = insert.source().0.to_owned();
        let command = Command::OverStoredRows(insert, rows);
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

    /// Returns the rows of the query of a CREATE TABLE AS with AS OF SYSTEM TIME.
    pub(super) async fn read_past_for_table(
        &mut self,
        create: &CreateTableAs,
        plan: &StatementPlan,
        params: &[Datum],
    ) -> SqlResult<Arc<StoredRows>> {
        let query = pg::parse(&create.query)?.pop().ok_or_else(|| SqlError::internal("a table has no query"))?;
        self.read_past(&query, plan, params).await.map_err(|error| error.shifted(create.query_at as u32))
    }

    /// Runs a query, or that of an INSERT, at the time of `plan`. Must run on the session's thread.
    async fn read_past(
        &mut self,
        statement: &ParsedStatement,
        plan: &StatementPlan,
        params: &[Datum],
    ) -> SqlResult<Arc<StoredRows>> {
        let time = plan.as_of.as_ref().ok_or_else(|| SqlError::internal("a read of the past has no time"))?;
        let has_rows = !matches!(&plan.kind, PlanKind::CreateAs(create) if !create.with_data);
        let present = self.snapshot();

        let suspended = self.enter_past(time).await?;
        let rows = self.analyze_source(statement, &plan.param_types).and_then(|(query, columns)| {
            let columns = columns.into_iter().map(|column| in_present(column, query.catalog(), &present));
            let columns = columns.collect::<SqlResult<Vec<_>>>()?;

            let mut rows = RowStore::new(&self.transaction.cumulative.spill);
            if has_rows {
                let parameters = QueryStatement::values_of(params, &plan.param_types)?;
                self.store_rows(&query, parameters, &columns, &mut rows)?;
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
        rows: &mut RowStore,
    ) -> SqlResult<()> {
        let names = query.catalog().shared();
        let mut session_snapshot = self.view().session_snapshot();
        session_snapshot.extra_float_digits = 1;
        let stored_value = |((value, stored), oid): ((&Value, &StoredColumn), &u32)| match stored.form {
            StoredForm::Texts => {
                let text = pg::io::output_in(&names, *oid, value, &session_snapshot)?;
                Ok(text.map_or(Value::Null, Value::Text))
            }
            StoredForm::Values | StoredForm::Untyped(_) => Ok(value.clone()),
        };

        let mut running = self.start_query(query, parameters, QueryOptions::default())?;
        running.fetch_rows(self, |executor, _| {
            let row = executor.row().zip(columns).zip(query.column_types.iter()).map(stored_value);
            rows.push(&row.collect::<SqlResult<Vec<_>>>()?).map(|()| true)
        })?;
        running.finish(self).map(drop)
    }
}
