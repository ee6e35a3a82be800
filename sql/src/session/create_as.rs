//! CREATE TABLE AS and SELECT INTO: the table is made and filled in one transaction.

use std::sync::Arc;

use catalog::{
    error::{Severity, SqlError, SqlResult, SqlState},
    name::quoted,
    types::{Datum, PgType},
};
use futures::future::BoxFuture;
use sqlparser::ast::Statement;

use super::{
    Session,
    command::SchemaStatement,
    portal::{Portal, Running},
};
use crate::statement::{Command, CreateAs, parse_one};

/// What has become of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Made {
    /// There was one, and IF NOT EXISTS.
    Nothing,
    /// It has no rows.
    Empty,
    /// It has so many.
    Filled(u64),
}

impl Session {
    /// Runs one. `single`: outside of a transaction and alone in its message.
    pub(super) fn create_as<'a>(
        &'a mut self,
        create: &'a CreateAs,
        (types, params): (&'a [PgType], &'a [Datum]),
        single: bool,
    ) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            self.open(false)?;
            let made = match parse_one(&create.query)? {
                Command::Sql(statement) if matches!(*statement, Statement::Execute { .. }) => {
                    let (prepared, params) = self.executed(&statement)?;
                    let create = CreateAs { query: prepared.sql.to_string(), ..create.clone() };
                    self.make_and_fill(&create, (&prepared.plan.param_types, &params)).await?
                }
                _ => self.make_and_fill(create, (types, params)).await?,
            };
            if single {
                self.commit().await?;
            }
            Ok(Running::done(match made {
                Made::Filled(count) => format!("SELECT {count}"),
                Made::Nothing | Made::Empty => "CREATE TABLE AS".to_owned(),
            }))
        })
    }

    pub(super) async fn make_and_fill(
        &mut self,
        create: &CreateAs,
        (types, params): (&[PgType], &[Datum]),
    ) -> SqlResult<Made> {
        let query = self.prepare_command(create.query.clone(), parse_one(&create.query)?, types.to_vec())?;
        let fields = query.plan.fields.clone().ok_or_else(|| SqlError::syntax("the query has no result"))?;
        if create.columns.len() > fields.len() {
            return Err(SqlError::syntax("too many column names were specified"));
        }
        let column = |(at, field): (usize, &super::Field)| {
            let name = create.columns.get(at).cloned().unwrap_or_else(|| quoted(&field.name));
            let column_type = match field.column_type.pg_type {
                PgType::Unknown => PgType::Text.plain(),
                _ => field.column_type,
            };
            format!("{name} {}", column_type.sql_name())
        };
        let columns: Vec<String> = fields.iter().enumerate().map(column).collect();
        let CreateAs { name, persistence, on_commit, .. } = create;
        let absent = if create.if_not_exists { "IF NOT EXISTS " } else { "" };
        let text = format!("CREATE {persistence} TABLE {absent}{name} ({}) {on_commit}", columns.join(", "));
        let Command::Sql(statement) = parse_one(&text)? else { return Err(SqlError::internal("no CREATE TABLE")) };
        let skipped = |session: &Session| {
            let is_it =
                |notice: &SqlError| notice.sqlstate == SqlState::DUPLICATE_TABLE && notice.severity != Severity::Error;
            session.notices.iter().filter(|notice| is_it(notice)).count()
        };
        let before = skipped(self);
        self.schema_change(SchemaStatement::Sql(&statement), false).await?;
        if skipped(self) > before {
            return Ok(Made::Nothing);
        }
        if !create.with_data {
            return Ok(Made::Empty);
        }
        let filled = self.fill(format!("INSERT INTO {} {}", create.name, create.query), (types, params)).await?;
        filled.inserted().map(Made::Filled)
    }

    /// Runs a statement that changes rows, for another statement.
    pub(super) async fn fill(&mut self, text: String, (types, params): (&[PgType], &[Datum])) -> SqlResult<Running> {
        let prepared = self.prepare_command(text.clone(), parse_one(&text)?, types.to_vec())?;
        let mut portal = Portal::new(Arc::new(prepared), params.to_vec());
        self.start(&mut portal, false).await
    }
}
