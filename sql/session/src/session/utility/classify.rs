//! The way in for every statement: parses it, and tells utility statements from those that need a plan.

use std::sync::Arc;

use analyzer::ddl::{
    DatabaseStatement, DropOfNothing, EventTriggerStatement, PublicationStatement, RoleStatement,
    SubscriptionStatement, Utility, access::AccessStatement, object::AlterDomain,
};
use catalog::error::{SqlError, SqlResult, SqlState};
use pg::{
    ParsedStatement, Subject,
    extensions::{CreateExtension, Statement as ExtensionStatement, available, pg_cron, postgis},
    maintenance::{Maintenance, Reindex},
    settings::{SetStatement, loaded_file},
};
use syntax::{AsOfTime, Command, flashback, namespace_grant, parse_one, split_points};

use super::statement::{ClassifiedStatement, UtilityStatement};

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
        return Ok(UtilityStatement::CreateBranch(create.into(), time).into());
    }

    match classify_ddl(parsed, &text, database)? {
        ClassifiedStatement::Command(create) => {
            Ok(ClassifiedStatement::Command(Command::AsOf(time, create.into(), text)))
        }
        ClassifiedStatement::Utility(_) => Err(SqlError::unsupported("AS OF SYSTEM TIME in this statement")),
    }
}

/// Parses the statements that PostgreSQL's grammar lacks: FLASHBACK, SPLIT, and grants on namespaces. `None` for any other text.
fn classify_flaredb_statement(sql: &str, database: &str) -> SqlResult<Option<ClassifiedStatement>> {
    if let Some(statement) = flashback::parse(sql)? {
        return Ok(Some(UtilityStatement::Flashback(statement.into()).into()));
    }
    if let Some(split) = split_points::parse(sql, database)? {
        return Ok(Some(UtilityStatement::Split(split.into()).into()));
    }
    Ok(namespace_grant::parse(sql).map(|grant| UtilityStatement::Role(grant.into()).into()))
}

/// The errors of maintenance statements are raised at once, and all others when the statement runs.
pub(super) fn classify_utility(parsed: &ParsedStatement, sql: &str, database: &str) -> SqlResult<ClassifiedStatement> {
    let located = |error| SqlError::located(error, sql);
    let statement = match parsed.subject() {
        Subject::Maintenance => Ok(Some(UtilityStatement::Maintenance(Maintenance::of(parsed).map_err(located)?))),
        Subject::Reindex => Ok(Some(UtilityStatement::Reindex(Reindex::of(parsed).map_err(located)?))),
        _ => utility_of_subject(parsed, database),
    };

    let classified = match statement {
        Ok(Some(statement)) => Ok(statement.into()),
        Ok(None) => classify_ddl(parsed, sql, database),
        Err(error) => Err(located(error)),
    };
    Ok(classified.unwrap_or_else(|error| UtilityStatement::Refused(error.into()).into()))
}

fn utility_of_subject(parsed: &ParsedStatement, database: &str) -> pg::Result<Option<UtilityStatement>> {
    Ok(match parsed.subject() {
        Subject::Load => loaded_file(parsed).map(|file| UtilityStatement::Load { file }),
        Subject::FromCurrent => Some(UtilityStatement::SetFromCurrent(parsed.clone())),
        Subject::Drop => DropOfNothing::of(parsed).map(UtilityStatement::DropOfNothing),
        Subject::Set => SetStatement::of(parsed)?.map(UtilityStatement::Set),
        Subject::Access => AccessStatement::of(parsed)?.map(Box::new).map(UtilityStatement::Access),
        Subject::Domain => AlterDomain::of(parsed)?.map(Box::new).map(UtilityStatement::Domain),
        Subject::Database => DatabaseStatement::of(parsed)?.map(Box::new).map(UtilityStatement::Database),
        Subject::Role => RoleStatement::of(parsed)?.map(Box::new).map(UtilityStatement::Role),
        Subject::EventTrigger => EventTriggerStatement::of(parsed)?.map(Box::new).map(UtilityStatement::EventTrigger),
        Subject::Subscription => SubscriptionStatement::of(parsed)?.map(Box::new).map(UtilityStatement::Subscription),
        Subject::Publication => {
            PublicationStatement::of(parsed, database)?.map(Box::new).map(UtilityStatement::Publication)
        }
        _ => None,
    })
}

/// Classifies DDL for the objects of a schema, LOCK and SET CONSTRAINTS. Fails with 0A000 for any other statement.
fn classify_ddl(parsed: &ParsedStatement, sql: &str, database: &str) -> SqlResult<ClassifiedStatement> {
    let utility = Utility::of(parsed, database).map_err(|error| SqlError::located(error, sql))?;
    let statement = match utility {
        Some(Utility::Define(_)) if let Some(statement) = extension_statement(parsed, sql) => statement,
        Some(Utility::Define(tag)) => return Ok(ClassifiedStatement::Command(Command::Define(tag))),
        Some(Utility::CreateTableAs(create)) => {
            return Ok(ClassifiedStatement::Command(Command::CreateAs(create.into())));
        }
        Some(Utility::Ddl(ddl)) => UtilityStatement::Ddl(ddl, sql.to_owned()),
        Some(Utility::CreateMaterializedView(create)) => UtilityStatement::CreateMaterializedView(create),
        Some(Utility::Refresh(refresh)) => UtilityStatement::Refresh(refresh),
        Some(Utility::Lock(lock)) => UtilityStatement::Lock(lock, sql.to_owned()),
        Some(Utility::SetConstraints(set)) => UtilityStatement::SetConstraints(set),
        None => {
            let verb = parsed.text().split_whitespace().next().unwrap_or_default();
            return Err(SqlError::unsupported(format!("this form of {}", verb.to_uppercase())));
        }
    };
    Ok(statement.into())
}

/// Classifies a statement about an extension that takes more than one definition. `None` for any other statement.
pub(super) fn extension_statement(parsed: &ParsedStatement, sql: &str) -> Option<UtilityStatement> {
    let statement = ExtensionStatement::of(parsed).ok()??;
    match &statement {
        ExtensionStatement::Create(create) if create.name == pg_cron::NAME => {
            Some(UtilityStatement::CreatePgCron(sql.to_owned()))
        }
        ExtensionStatement::Create(create) if create.name == postgis::NAME => {
            Some(UtilityStatement::CreatePostgis(sql.to_owned()))
        }
        ExtensionStatement::Create(CreateExtension { name, .. })
        | ExtensionStatement::Update { name, .. }
        | ExtensionStatement::SetSchema { name, .. }
            if !available::is_builtin(name) =>
        {
            Some(UtilityStatement::ExtensionScripts(statement.into(), sql.to_owned()))
        }
        _ => None,
    }
}
