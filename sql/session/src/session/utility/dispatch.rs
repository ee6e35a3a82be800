//! The way in for every statement: parses it, and picks its implementation by the subject of its parse tree.

use std::sync::Arc;

use analyzer::ddl::{
    DatabaseStatement, DropOfNothing, EventTriggerStatement, PublicationStatement, SubscriptionStatement, Utility,
    access::AccessStatement, object::AlterDomain,
};
use catalog::error::{SqlError, SqlResult, SqlState};
use futures::future::BoxFuture;
use pg::{
    ParsedStatement, Subject,
    maintenance::{Maintenance, Reindex},
    settings::{SetStatement, loaded_file},
};
use syntax::{AsOfTime, Command, namespace_grant, parse_one, split_points};

use super::{
    ClassifiedStatement, UtilityStatement, branch::CreateBranch, cron::CreatePgCron, ddl::StatementWithSql,
    extension_script::ExtensionScripts, into_utility_statement, load::LoadStatement,
    materialized::CreateMaterializedView, postgis::CreatePostgis,
};
use crate::session::{Session, protocol::portal::RunningStatement};

/// A statement that has valid syntax but cannot run, with its error. The error is raised only when the statement's turn
/// comes, after the earlier statements of the same Query message have run.
#[derive(Debug)]
struct StatementWithDeferredError(SqlError);

impl UtilityStatement for StatementWithDeferredError {
    fn run<'a>(&'a self, _: &'a mut Session, _: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async { Err(self.0.clone()) })
    }
}

/// A statement with `SET name FROM CURRENT`, which takes the value from the session that runs it.
#[derive(Debug)]
struct SetFromCurrentStatement(ParsedStatement);

impl UtilityStatement for SetFromCurrentStatement {
    fn has_own_parameters(&self) -> bool {
        true
    }
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<RunningStatement>> {
        Box::pin(async move {
            let parsed = session.resolve_set_from_current(self.0.clone())?;
            match classify_utility(&parsed, parsed.source().0, &session.view().session_snapshot().database)? {
                ClassifiedStatement::Utility(statement) => statement.run(session, single).await,
                ClassifiedStatement::Command(_) => Err(SqlError::unsupported("this form of SET … FROM CURRENT")),
            }
        })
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

/// Parses one statement for a session in `database`. Fails with 42601 or 0A000.
pub(crate) fn parse_and_classify(sql: &str, database: &str) -> SqlResult<ClassifiedStatement> {
    match parse_one(sql) {
        Ok(Command::Utility(parsed)) => classify_utility(&parsed, sql, database),
        Ok(Command::AsOf(ref time, ref command, ref text)) if let Command::Utility(parsed) = &**command => {
            classify_as_of(parsed, Arc::clone(time), Arc::clone(text), database)
        }
        Err(error) if error.sqlstate == SqlState::SYNTAX_ERROR => {
            classify_flaredb_statement(sql, database)?.ok_or(error)
        }
        other => other.map(ClassifiedStatement::Command),
    }
}

/// Classifies CREATE DATABASE or CREATE TABLE AS with AS OF SYSTEM TIME. `text` is the statement without the clause.
fn classify_as_of(
    parsed: &ParsedStatement,
    time: Arc<AsOfTime>,
    text: Arc<str>,
    database: &str,
) -> SqlResult<ClassifiedStatement> {
    if let Some(create) = DatabaseStatement::of(parsed).map_err(|error| SqlError::located(error, &text))? {
        return Ok(ClassifiedStatement::Utility(into_utility_statement(CreateBranch { create, time })));
    }

    match classify_ddl(parsed, &text, database)? {
        ClassifiedStatement::Command(create) => {
            Ok(ClassifiedStatement::Command(Command::AsOf(time, create.into(), text)))
        }
        ClassifiedStatement::Utility(_) => Err(SqlError::unsupported("AS OF SYSTEM TIME in this statement")),
    }
}

/// Parses the statements that PostgreSQL's grammar lacks: SPLIT, and grants on namespaces. `None` for any other text.
fn classify_flaredb_statement(sql: &str, database: &str) -> SqlResult<Option<ClassifiedStatement>> {
    if let Some(split) = split_points::parse(sql, database)? {
        return Ok(Some(ClassifiedStatement::Utility(into_utility_statement(split))));
    }
    Ok(namespace_grant::parse(sql).map(|grant| ClassifiedStatement::Utility(into_utility_statement(grant))))
}

/// The errors of maintenance statements are raised at once, and all others when the statement runs.
fn classify_utility(parsed: &ParsedStatement, sql: &str, database: &str) -> SqlResult<ClassifiedStatement> {
    let located = |error| SqlError::located(error, sql);
    let statement = match parsed.subject() {
        Subject::Maintenance => Ok(Some(into_utility_statement(Maintenance::of(parsed).map_err(located)?))),
        Subject::Reindex => Ok(Some(into_utility_statement(Reindex::of(parsed).map_err(located)?))),
        Subject::Load => Ok(loaded_file(parsed).map(LoadStatement).map(into_utility_statement)),
        Subject::FromCurrent => Ok(Some(into_utility_statement(SetFromCurrentStatement(parsed.clone())))),
        Subject::Drop => Ok(DropOfNothing::of(parsed).map(into_utility_statement)),
        Subject::Set => SetStatement::of(parsed).map(|set| set.map(into_utility_statement)),
        Subject::Access => AccessStatement::of(parsed).map(|access| access.map(into_utility_statement)),
        Subject::Domain => AlterDomain::of(parsed).map(|alter| alter.map(into_utility_statement)),
        Subject::Database => DatabaseStatement::of(parsed).map(|statement| statement.map(into_utility_statement)),
        Subject::Role => {
            analyzer::ddl::RoleStatement::of(parsed).map(|statement| statement.map(into_utility_statement))
        }
        Subject::EventTrigger => {
            EventTriggerStatement::of(parsed).map(|statement| statement.map(into_utility_statement))
        }
        Subject::Subscription => {
            SubscriptionStatement::of(parsed).map(|statement| statement.map(into_utility_statement))
        }
        Subject::Publication => {
            PublicationStatement::of(parsed, database).map(|statement| statement.map(into_utility_statement))
        }
        _ => Ok(None),
    };

    let classified = match statement {
        Ok(Some(statement)) => Ok(ClassifiedStatement::Utility(statement)),
        Ok(None) => classify_ddl(parsed, sql, database),
        Err(error) => Err(located(error)),
    };
    Ok(classified.unwrap_or_else(|error| {
        ClassifiedStatement::Utility(into_utility_statement(StatementWithDeferredError(error)))
    }))
}

/// Classifies DDL for the objects of a schema, LOCK and SET CONSTRAINTS. Fails with 0A000 for any other statement.
fn classify_ddl(parsed: &ParsedStatement, sql: &str, database: &str) -> SqlResult<ClassifiedStatement> {
    let utility = Utility::of(parsed, database).map_err(|error| SqlError::located(error, sql))?;
    Ok(ClassifiedStatement::Utility(match utility {
        Some(Utility::Define(_)) if CreatePgCron::matches_statement(parsed) => {
            into_utility_statement(CreatePgCron(sql.to_owned()))
        }
        Some(Utility::Define(_)) if CreatePostgis::matches_statement(parsed) => {
            into_utility_statement(CreatePostgis(sql.to_owned()))
        }
        Some(Utility::Define(_)) if let Some(scripts) = ExtensionScripts::of(parsed, sql) => {
            into_utility_statement(scripts)
        }
        Some(Utility::Define(tag)) => return Ok(ClassifiedStatement::Command(Command::Define(tag))),
        Some(Utility::CreateTableAs(create)) => {
            return Ok(ClassifiedStatement::Command(Command::CreateAs(create.into())));
        }
        Some(Utility::Ddl(ddl)) => into_utility_statement(StatementWithSql { statement: *ddl, sql: sql.to_owned() }),
        Some(Utility::CreateMaterializedView(create)) => into_utility_statement(CreateMaterializedView(*create)),
        Some(Utility::Refresh(refresh)) => into_utility_statement(refresh),
        Some(Utility::Lock(statement)) => into_utility_statement(StatementWithSql { statement, sql: sql.to_owned() }),
        Some(Utility::SetConstraints(set)) => into_utility_statement(set),
        None => {
            let verb = parsed.text().split_whitespace().next().unwrap_or_default();
            return Err(SqlError::unsupported(format!("this form of {}", verb.to_uppercase())));
        }
    }))
}
