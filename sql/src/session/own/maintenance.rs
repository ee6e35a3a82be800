//! ANALYZE collects statistics. For VACUUM, CLUSTER, REINDEX and CHECKPOINT the store does by itself what they ask for, so only what they name is looked at.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Table,
    access::{Class, Securable},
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
            if self.tag == "REINDEX" {
                self.kept.iter().try_for_each(|kept| check_reindexed(&catalog, kept))?;
            }
            if self.analyzes {
                analyze(session, &catalog, &self.kept).await?;
            }
            Ok(Running::done(self.tag))
        })
    }
}

/// Analyses the named tables with their partitions, or all tables. A table of another owner is skipped with a warning.
async fn analyze(session: &mut Session, catalog: &CatalogSnapshot, named: &[Kept]) -> SqlResult<()> {
    let table = |kept: &Kept| {
        if let Kept::Table((schema, name), _) = kept {
            catalog.resolve(schema.as_deref(), name).ok().cloned()
        } else {
            None
        }
    };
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

/// 42P01, 42703, 42809 and 3F000 for what is not there.
fn check(catalog: &CatalogSnapshot, kept: &Kept) -> SqlResult<()> {
    match kept {
        Kept::Schema(name) if catalog.has_schema(name) || name == PG_CATALOG => Ok(()),
        Kept::Schema(name) => {
            Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, format!("schema \"{name}\" does not exist")))
        }
        Kept::Table(name, columns) => match catalog.resolve(name.0.as_deref(), &name.1) {
            Ok(table) => match columns.iter().find(|column| table.position(column).is_none()) {
                Some(column) => Err(SqlError::undefined_column(column, &table.name)),
                None => Ok(()),
            },
            Err(error) => schema_of(catalog, name).map(drop).ok_or(error),
        },
        Kept::Index(name) => match schema_of(catalog, name) {
            Some(schema) if catalog.tables().any(|table| table.schema == schema && table.has_index(&name.1)) => Ok(()),
            Some(_) => Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{}\" is not an index", name.1))),
            None => Err(SqlError::undefined_table(&name.1)),
        },
    }
}

/// 42809 for REINDEX TABLE of another kind of relation, 42501 unless the user is the owner.
fn check_reindexed(catalog: &CatalogSnapshot, kept: &Kept) -> SqlResult<()> {
    let found = match kept {
        Kept::Schema(name) => catalog.securable_schema(name)?,
        Kept::Table(name, _) | Kept::Index(name) => catalog.securable_relation(name)?,
    };
    if matches!(kept, Kept::Table(..)) && !matches!(found.class, Class::Table | Class::MaterializedView) {
        return Err(SqlError::new(
            SqlState::WRONG_OBJECT_TYPE,
            format!("\"{}\" is not a table or materialized view", found.name),
        ));
    }
    catalog.check_owner(&found)
}

/// The schema in which a relation of this name is, PostgreSQL's own included.
fn schema_of(catalog: &CatalogSnapshot, (schema, name): &RelationName) -> Option<String> {
    let searched = catalog.searched().schemas().map(str::to_owned).chain([PG_CATALOG.to_owned()]);
    let schemas: Vec<String> = schema.clone().map_or_else(|| searched.collect(), |schema| vec![schema]);
    let is_there = |schema: &String| catalog.has_relation(schema, name) || pg::relations::named(schema, name).is_some();
    schemas.into_iter().find(is_there)
}
