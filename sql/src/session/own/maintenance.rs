//! ANALYZE collects statistics. For VACUUM, CLUSTER and CHECKPOINT the store does by itself what they ask for, so only what they name is looked at.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Table,
    access::Securable,
    error::{Severity, SqlError, SqlResult, SqlState},
};
use futures::future::BoxFuture;
use pg::maintenance::{Kept, Maintenance, RelationName};

use super::{OwnStatement, shared};
use crate::session::{Session, TransactionStatus, portal::Running};

const PG_CATALOG: &str = "pg_catalog";

pub(super) fn read(sql: &str, _: &str) -> SqlResult<Option<Arc<dyn OwnStatement>>> {
    Maintenance::parse(sql).map(|statement| Some(shared(statement))).map_err(|error| SqlError::located(error, sql))
}

impl OwnStatement for Maintenance {
    fn run<'a>(&'a self, session: &'a mut Session, _: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            if let Some(what) = self.alone.filter(|_| session.transaction.status() == TransactionStatus::InTransaction)
            {
                let message = format!("{what} cannot run inside a transaction block");
                return Err(SqlError::new(SqlState::ACTIVE_SQL_TRANSACTION, message));
            }
            let catalog = session.snapshot();
            self.kept.iter().try_for_each(|kept| check(&catalog, kept))?;
            if self.analyzes {
                analyze(session, &catalog, &self.kept).await?;
            }
            Ok(Running::done(self.tag))
        })
    }
}

/// Analyses the named tables with their partitions, or all tables. A table of another owner is skipped with a warning.
async fn analyze(session: &mut Session, catalog: &CatalogSnapshot, named: &[Kept]) -> SqlResult<()> {
    let table = |Kept { table: (schema, name), .. }: &Kept| catalog.resolve(schema.as_deref(), name).ok().cloned();
    let tables: Vec<Table> = match named {
        [] => catalog.tables().cloned().collect(),
        _ => named.iter().filter_map(table).flat_map(|table| catalog.descendants(table.id)).cloned().collect(),
    };
    let owns_database = catalog.check_owner(&Securable::database(&session.backend.database)).is_ok();
    let statistics = Arc::clone(session.gateway.statistics());
    for table in tables {
        if owns_database || catalog.check_owner(&Securable::table(&table)).is_ok() {
            session.guard().run(statistics.analyze(&table, false)).await?;
        } else {
            let message = format!("skipping \"{}\" --- only table or database owner can analyze it", table.name);
            session.notices.push(SqlError::notice(Severity::Warning, SqlState::WARNING, message));
        }
    }
    Ok(())
}

/// 42P01 and 42703 for what is not there.
fn check(catalog: &CatalogSnapshot, Kept { table: name, columns }: &Kept) -> SqlResult<()> {
    match catalog.resolve(name.0.as_deref(), &name.1) {
        Ok(table) => match columns.iter().find(|column| table.position(column).is_none()) {
            Some(column) => Err(SqlError::undefined_column(column, &table.name)),
            None => Ok(()),
        },
        Err(error) => schema_of(catalog, name).map(drop).ok_or(error),
    }
}

/// The schema in which a relation of this name is, PostgreSQL's own included.
fn schema_of(catalog: &CatalogSnapshot, (schema, name): &RelationName) -> Option<String> {
    let searched = catalog.searched().schemas().map(str::to_owned).chain([PG_CATALOG.to_owned()]);
    let schemas: Vec<String> = schema.clone().map_or_else(|| searched.collect(), |schema| vec![schema]);
    let is_there = |schema: &String| catalog.has_relation(schema, name) || pg::relations::named(schema, name).is_some();
    schemas.into_iter().find(is_there)
}
