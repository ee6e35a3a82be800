//! CREATE TABLE AS and SELECT INTO: the table is made and filled in one transaction.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::Statement;
use futures::future::BoxFuture;
use pg::ObjectKind;

use super::{
    Session,
    command::SchemaStatement,
    portal::{Portal, Running},
};
use crate::{
    catalog::role::POSTGRES_OID,
    error::{Severity, SqlError, SqlResult, SqlState},
    name::quoted,
    statement::{Command, CreateAs, parse_one},
    types::{Datum, PgType},
};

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
        let (temporary, absent) = (
            if create.temporary { "TEMPORARY " } else { "" },
            if create.if_not_exists { "IF NOT EXISTS " } else { "" },
        );
        let text = format!("CREATE {temporary}TABLE {absent}{} ({})", create.name, columns.join(", "));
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

    /// Drops the session's temporary tables.
    pub(super) async fn drop_temporary(&mut self) {
        if !std::mem::take(&mut self.has_temporary) {
            return;
        }
        let schema = self.temporary_schema();
        let snapshot = self.catalog.of(self.backend.database.id);
        let tables = snapshot.tables().filter(|table| table.schema == schema);
        let name = |name: &str| format!("{}.{}", quoted(&schema), quoted(name));
        let names: Vec<String> = tables.map(|table| name(&table.name)).collect();
        let sequences = snapshot.sequences().filter(|sequence| sequence.schema == schema && sequence.owner.is_none());
        let sequences: Vec<String> = sequences.map(|sequence| name(&sequence.name)).collect();
        let views = snapshot.objects().filter(|view| view.kind == ObjectKind::View && view.schema == schema);
        let views: Vec<String> = views.map(|view| name(&view.name)).collect();
        // They may belong to any role that the session has acted as.
        let Ok(depth) = self.enter_frame(&[], Some(POSTGRES_OID)) else { return };
        if !views.is_empty() {
            let drop = format!("DROP VIEW {} CASCADE", views.join(", "));
            let dropped = Box::pin(self.schema_change(SchemaStatement::Define(&drop, "DROP VIEW"), true)).await;
            if let Err(error) = dropped {
                tracing::warn!(schema, %error, "temporary views stay until their gateway is looked after");
            }
        }
        for (kind, names) in [("TABLE", names), ("SEQUENCE", sequences)] {
            let drop = format!("DROP {kind} {} CASCADE", names.join(", "));
            let Some(Ok(Command::Sql(statement))) = (!names.is_empty()).then(|| parse_one(&drop)) else { continue };
            if let Err(error) = Box::pin(self.schema_change(SchemaStatement::Sql(&statement), true)).await {
                tracing::warn!(schema, %error, "temporary relations stay until their gateway is looked after");
            }
        }
        self.leave_frames(depth);
        self.notices.retain(|notice| notice.severity == Severity::Error);
    }
}
