//! Refuses a definition that no statement could use, so that a migration fails rather than the application after it.
//!
//! A new view, rule or SQL function is analysed and planned as its first use would be. Nothing runs. Materialized views
//! and policies are stored as views, so they are covered too.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, analyzer_catalog,
    error::{SqlError, SqlResult, SqlState},
};
use pg::{AnalyzerCatalog, NoHost, ObjectKind, Runtime, SessionSnapshot, Statement};
use planner::PlanRequest;

/// Fails with the 0A000 that a use of the object `id` would give. `names` is an analyser catalog that has the object.
/// Other errors are left to the use, as in PostgreSQL: a privilege or an index may come later.
pub(crate) fn check_supported(
    catalog: &Arc<CatalogSnapshot>,
    id: u32,
    names: &AnalyzerCatalog,
    session_snapshot: &SessionSnapshot,
) -> SqlResult<()> {
    let session_snapshot = SessionSnapshot { user: pg::User::default(), ..session_snapshot.clone() };
    let analysed = match names.trial_text(id) {
        Some(text) => {
            let names = analyzer_catalog::of(&text, catalog);
            Vec::from_iter(names.map(|names| Statement::of_trial_text(&text, &names, &session_snapshot)))
        }
        None if catalog.object(id).is_some_and(|object| object.kind == ObjectKind::Function) => {
            let names = analyzer_catalog::of(&pg::aliases::marker(id), catalog);
            names
                .map(|names| Statement::of_trial_call(id, &Runtime::new(&session_snapshot, &names, &NoHost)))
                .unwrap_or_default()
        }
        None => Vec::new(),
    };
    let plan_all = |statements: pg::Result<Vec<Statement>>| -> SqlResult<()> {
        statements?.iter().try_for_each(|statement| plan(statement, catalog, &session_snapshot))
    };
    let mut errors = analysed.into_iter().filter_map(|statements| plan_all(statements).err());
    errors
        .find(|error| error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED)
        .map(SqlError::without_position)
        .map_or(Ok(()), Err)
}

fn plan(statement: &Statement, catalog: &Arc<CatalogSnapshot>, session_snapshot: &SessionSnapshot) -> SqlResult<()> {
    // Without a host, the planner calls no function of a user.
    let runtime = Runtime::new(session_snapshot, statement.names(), &NoHost);
    planner::plan(PlanRequest {
        statement,
        catalog,
        read_ts: None,
        has_dead_rows: false,
        runtime: &runtime,
        parameters: None,
        example_parameters: &[],
        statistics: &|_| None,
        columnar: None,
        wanted_rows: None,
    })?;
    Ok(statement.check_functions_exist(&runtime)?)
}
