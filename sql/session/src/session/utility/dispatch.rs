//! Calls the function that runs a utility statement.

use catalog::error::{SqlError, SqlResult};
use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use pg::ParsedStatement;

use super::{
    access, branch,
    classify::classify_utility,
    command::SchemaStatement,
    cron, database, ddl, extension_script, flashback, load, maintenance, materialized, postgis, reindex, role,
    statement::{ClassifiedStatement, UtilityStatement},
    subscription,
};
use crate::session::{Session, state::RunningStatement};

/// Runs a utility statement. `single` means that it is alone in its message and outside of a transaction.
pub(super) fn run<'a>(
    session: &'a mut Session,
    statement: &'a UtilityStatement,
    single: bool,
) -> BoxFuture<'a, SqlResult<RunningStatement>> {
    match statement {
        UtilityStatement::Access(statement) => access::run(session, statement, single).boxed(),
        UtilityStatement::CreateBranch(create, time) => branch::create(session, create, time, single).boxed(),
        UtilityStatement::CreateMaterializedView(create) => materialized::create(session, create, single).boxed(),
        UtilityStatement::CreatePgCron(sql) => cron::create_extension(session, sql, single).boxed(),
        UtilityStatement::CreatePostgis(sql) => postgis::create_extension(session, sql, single).boxed(),
        UtilityStatement::Database(statement) => database::run(session, statement, single).boxed(),
        UtilityStatement::Ddl(statement, sql) => ddl::run(session, statement, sql, single),
        UtilityStatement::Domain(alter) => session.run_schema_change(SchemaStatement::Domain(alter), single).boxed(),
        UtilityStatement::DropOfNothing(drop) => ready(ddl::drop_nothing(session.transaction(), drop)).boxed(),
        UtilityStatement::EventTrigger(statement) => {
            session.run_schema_change(SchemaStatement::EventTrigger(statement), single).boxed()
        }
        UtilityStatement::ExtensionScripts(change, sql) => extension_script::run(session, change, sql, single).boxed(),
        UtilityStatement::Flashback(statement) => flashback::run(session, statement, single).boxed(),
        UtilityStatement::Load { file } => ready(load::run(session.settings_editor(), file)).boxed(),
        UtilityStatement::Lock(lock, sql) => {
            async move { session.transaction().run_lock_table(lock, sql, single).await }.boxed()
        }
        UtilityStatement::Maintenance(statement) => maintenance::run(session, statement, single).boxed(),
        UtilityStatement::Publication(statement) => {
            session.run_schema_change(SchemaStatement::Publication(statement), single).boxed()
        }
        UtilityStatement::Refresh(refresh) => materialized::refresh(session, refresh, single).boxed(),
        UtilityStatement::Refused(error) => ready(Err(SqlError::clone(error))).boxed(),
        UtilityStatement::Reindex(statement) => reindex::run(session, statement, single).boxed(),
        UtilityStatement::Role(statement) => role::run(session, statement, single).boxed(),
        UtilityStatement::Set(set) => {
            let outcome = session.settings_editor().run_set(set, single);
            ready(outcome.map(|()| RunningStatement::new_completed(set.tag))).boxed()
        }
        UtilityStatement::SetConstraints(set) => session.set_constraints(set, single).boxed(),
        UtilityStatement::SetFromCurrent(parsed) => run_with_current_values(session, parsed, single).boxed(),
        UtilityStatement::Split(split) => session.split_regions(split, single).boxed(),
        UtilityStatement::Subscription(statement) => subscription::run(session, statement, single).boxed(),
    }
}

async fn run_with_current_values(
    session: &mut Session,
    parsed: &ParsedStatement,
    single: bool,
) -> SqlResult<RunningStatement> {
    let parsed = session.resolve_set_from_current(parsed.clone())?;
    match classify_utility(&parsed, parsed.source().0, &session.backend.database.name)? {
        ClassifiedStatement::Utility(statement) => run(session, &statement, single).await,
        ClassifiedStatement::Command(_) => Err(SqlError::unsupported("this form of SET … FROM CURRENT")),
    }
}

impl Session {
    /// Gives the statement's clauses `SET name FROM CURRENT` the session's values. Fails with 42704 for an unknown
    /// name.
    pub(super) fn resolve_set_from_current(&self, mut parsed: ParsedStatement) -> SqlResult<ParsedStatement> {
        pg::settings::resolve_current(&mut parsed, |name| {
            self.view().settings_with_transaction_modes()?.show(name).map(str::to_owned)
        })?;
        Ok(parsed)
    }
}
