//! Runs the integrity check ([`ddl::integrity`]) for `flaredb.check_table` and `flaredb ctl check`. This module
//! checks the privileges, and takes the locks and the snapshot.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, Table,
    access::denied,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    oids,
    role::acl,
    table_locks::Mode,
    types::{Datum, FormatSettings},
};
use ddl::integrity::{self, Fault, MAX_FAULTS};
use futures::{FutureExt, future::BoxFuture};
use gateway::thread;
use proto::wire::{CheckTablesRequest, CheckTablesResponse, TableFault};
use system::access::privileges;

use crate::session::{Session, host::evaluator::SessionEvaluator, node::SqlNode};

const CHECK_TABLE_FUNCTION: &str = "flaredb.check_table";
/// The database in which `flaredb ctl check` looks up a table if no database is given.
const DEFAULT_DATABASE: &str = "postgres";

/// Returns the tables that an integrity check reads: this table, its partitions, and the tables that they reference.
fn tables_read_by_check(catalog: &CatalogSnapshot, table: u32) -> Vec<u32> {
    let reached = catalog.with_partitions(table).into_iter().flat_map(|member| catalog.reached_by_insert(member.id));
    reached.map(|(id, _)| id).collect()
}

/// The table with this oid. Fails with 42809 for another kind of relation, 42P01 for an unknown oid.
fn table_by_oid(catalog: &CatalogSnapshot, oid: u32) -> SqlResult<&Table> {
    if let Some(table) = catalog.by_id(oid) {
        return Ok(table);
    }

    let index = catalog
        .table_with(oid)
        .into_iter()
        .flat_map(|table| oids::indexes(table))
        .find(|(index_oid, _)| *index_oid == oid);
    let name = index.map(|(_, name)| name.clone()).or_else(|| Some(catalog.securable(oid)?.name));
    let Some(name) = name else {
        sql_bail!(UNDEFINED_TABLE, "relation with OID {oid} does not exist");
    };
    Err(sql_error!(WRONG_OBJECT_TYPE, "\"{name}\" is not a stored table or materialized view"))
}

/// Fails with 42501 unless the user may read every row and column, because the check's report shows row values.
fn check_full_read_privilege(catalog: &CatalogSnapshot, table: &Table) -> SqlResult<()> {
    catalog.check_columns(table, &[], acl::SELECT)?;
    if catalog.has_row_security(table, catalog.user()) {
        let message = format!("query would be affected by row-level security policy for table \"{}\"", table.name);
        return Err(denied(message));
    }
    Ok(())
}

impl Session {
    /// Implements the function behind `flaredb.check_table` ([`pg::check_table::NAME`]). Returns the inconsistencies of
    /// the table with this oid as one `text[]`, with three elements for each: kind, object and detail.
    pub(crate) async fn call_check_table(&mut self, oid: &Datum) -> SqlResult<Datum> {
        let oid = oid.as_i64().and_then(|oid| u32::try_from(oid).ok()).unwrap_or_default();
        let faults = self.check_table_integrity(oid).await?;
        let texts = faults.into_iter().flat_map(|fault| [fault.kind.name().to_owned(), fault.object, fault.detail]);
        Ok(Datum::Other(pg::io::send(pg::oid::TEXT_ARRAY, &privileges::array(texts))?.into()))
    }

    /// Locks the table with this oid, and returns the inconsistencies among its rows, indexes and constraints.
    async fn check_table_integrity(&mut self, oid: u32) -> SqlResult<Vec<Fault>> {
        if self.state.transaction.is_as_of() {
            return Err(SqlError::unsupported(format!("{CHECK_TABLE_FUNCTION} AS OF SYSTEM TIME")));
        }

        loop {
            let catalog = self.snapshot();
            let table = table_by_oid(&catalog, oid)?;
            check_full_read_privilege(&catalog, table)?;

            let tables = tables_read_by_check(&catalog, table.id);
            let mut access = self.transaction();
            access
                .lock_tables_until_stable(CHECK_TABLE_FUNCTION, |_| {
                    tables.iter().map(|id| (*id, Mode::AccessShare)).collect()
                })
                .await?;
            let reader = access.reader_at_new_snapshot(&tables).await?;

            // ACCESS SHARE does not block every schema change. So start over if a table's definition has changed while
            // the locks and the snapshot were taken.
            let newest = self.snapshot();
            if tables.iter().all(|id| catalog.by_id(*id) == newest.by_id(*id)) {
                let settings =
                    FormatSettings { now_us: self.gateway.now_us() as i64, ..self.state.settings.format.clone() };
                let guard = self.guard();
                let evaluator = SessionEvaluator::for_maintenance(self, table);
                let faults =
                    guard.run(integrity::check(&catalog, &reader, &settings, &evaluator, table.id).boxed()).await?;
                // A schema change or an expired catalog lease during the check could have produced false faults.
                self.state.transaction.check_schema_current(&self.catalog)?;
                return Ok(faults);
            }
        }
    }

    /// Compares the database's stored summary, by which background services find their work, with its catalog.
    async fn check_summary(&mut self, response: &mut CheckTablesResponse) -> SqlResult<()> {
        let catalog = self.catalog.load_at_cluster_version(self.backend.database.id).await?;
        for part in catalog.summary_faults().into_iter().take(MAX_FAULTS - response.faults.len()) {
            response.faults.push(TableFault {
                database: self.backend.database.name.clone(),
                table: String::new(),
                kind: "summary".to_owned(),
                object: part.to_owned(),
                detail: "the database's summary, by which background services find it, contradicts its catalog"
                    .to_owned(),
            });
        }
        Ok(())
    }

    /// Checks the integrity of the table `name`, or of the database's summary and all permanent tables if `name` is
    /// empty. Each table is checked in a separate transaction.
    async fn check_database_integrity(&mut self, name: &str, response: &mut CheckTablesResponse) -> SqlResult<()> {
        self.catalog.held().await?;
        self.await_database().await?;
        let catalog = self.snapshot();
        let tables: Vec<&Table> = match name {
            "" => catalog.tables().filter(|table| table.family.partition.is_none() && !table.is_temporary()).collect(),
            _ => vec![table_by_oid(&catalog, oids::relation(&catalog, name)?)?],
        };

        if name.is_empty() {
            self.check_summary(response).await?;
        }

        for table in tables {
            self.begin_statement(CHECK_TABLE_FUNCTION)?;
            self.ensure_open_transaction()?;
            let faults = self.check_table_integrity(table.id).await;
            self.rollback();

            // A table that was dropped meanwhile is no fault.
            if faults.is_err() && self.snapshot().by_id(table.id).is_none() {
                continue;
            }

            response.tables += 1;
            for Fault { kind, object, detail } in faults?.into_iter().take(MAX_FAULTS - response.faults.len()) {
                let database = self.backend.database.name.clone();
                let table = table.shown_name();
                response.faults.push(TableFault { database, table, kind: kind.name().to_owned(), object, detail });
            }
        }
        Ok(())
    }
}

impl SqlNode {
    /// Checks the integrity of tables for an administrator, and returns the first [`MAX_FAULTS`] inconsistencies. Fails
    /// with 3D000 or 42P01 for an unknown name.
    pub fn check_tables<'a>(
        self: &'a Arc<Self>,
        request: &'a CheckTablesRequest,
    ) -> BoxFuture<'a, SqlResult<CheckTablesResponse>> {
        Box::pin(async move {
            let databases: Vec<String> = match (request.database.as_str(), request.table.as_str()) {
                ("", "") => self.gateway.known_catalog().databases().map(|database| database.name.clone()).collect(),
                ("", _) => vec![DEFAULT_DATABASE.to_owned()],
                (name, _) => vec![name.to_owned()],
            };

            let mut response = CheckTablesResponse::default();
            for database in databases {
                let mut session = self.superuser_session(&database)?;
                let types = catalog::user_types::TypeScope::new(session.backend().database.id);
                let table = request.table.clone();
                let check = async move {
                    // The function of an index or a check may run queries, and those block.
                    thread::enter().await?;
                    session.check_database_integrity(&table, &mut response).await?;
                    SqlResult::Ok(response)
                };
                response = thread::drive(types.run(check.boxed())).await?;
            }
            Ok(response)
        })
    }
}
