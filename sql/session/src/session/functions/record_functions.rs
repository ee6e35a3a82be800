//! The built-in functions that return records about objects, publications and the running DDL command.

use catalog::{
    Address, CatalogSnapshot,
    access::Securable,
    error::{SqlError, SqlResult, sql_bail, sql_error},
    large_object,
    role::acl,
};
use pg::{Rows, Value, extensions::available};
use system::{
    object_address::{self, PG_LARGEOBJECT},
    objects::pg_publication,
};

use super::{large_objects::large_objects_at_statement_snapshot, origins::txn_for_origin_status_view};
use crate::session::{
    TransactionAccess,
    host::SessionHost,
    utility::event_triggers::executed_command_rows,
    walsender::{pg_control_checkpoint, pg_control_system},
};

/// Returns `last_value` and `is_called` of a sequence. Both are NULL for another relation, for a temporary sequence of
/// another session, or if the user may not read it.
async fn sequence_data(access: &mut TransactionAccess<'_>, oid: Option<u32>) -> SqlResult<Vec<Value>> {
    let snapshot = access.snapshot();
    let sequence = oid.and_then(|id| snapshot.sequence(id));
    let sequence = sequence.filter(|sequence| !access.backend.sequences.is_other_temporary(sequence));
    let Some(sequence) =
        sequence.filter(|sequence| snapshot.check(&Securable::sequence(sequence), acl::SELECT).is_ok())
    else {
        return Ok(vec![Value::Null, Value::Null]);
    };

    let reader = access.reader().await?;
    let value = access.backend.sequences.value(reader.main(), sequence).await?;
    Ok(vec![Value::Int8(value.last), Value::Bool(value.called)])
}

/// Checks the schema, the relation and the optional column whose statistics a call would restore. Fails with 3F000,
/// 42P01 or 42703 if one is missing, with 42809 for a sequence, and with 0A000 for a system column.
fn check_restore_stats_target(catalog: &CatalogSnapshot, arguments: &[Value]) -> SqlResult<()> {
    const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];
    let [Value::Text(schema), Value::Text(name), column] = arguments else { return Ok(()) };
    let schema = schema.as_str();
    let name = name.as_str();

    // The snapshot does not list the system's relations.
    if schema.starts_with("pg_") || schema == "information_schema" {
        return Ok(());
    }
    if !catalog.has_schema(schema) {
        sql_bail!(INVALID_SCHEMA_NAME, "schema \"{schema}\" does not exist");
    }
    if catalog.resolve_sequence(Some(schema), name).is_ok() {
        return Err(sql_error!(WRONG_OBJECT_TYPE, "cannot modify statistics for relation \"{name}\"")
            .with_detail("This operation is not supported for sequences."));
    }

    match (catalog.resolve(Some(schema), name), column.as_str()) {
        (Err(error), _) if !catalog.has_relation(schema, name) => Err(error),
        (Ok(_), Some(column)) if SYSTEM_COLUMNS.contains(&column) => {
            Err(sql_error!(FEATURE_NOT_SUPPORTED, "cannot modify statistics on system column \"{column}\""))
        }
        (Ok(table), Some(column)) if table.position(column).is_none() => {
            Err(sql_error!(UNDEFINED_COLUMN, "column \"{column}\" of relation \"{name}\" does not exist"))
        }
        _ => Ok(()),
    }
}

impl SessionHost<'_> {
    /// Returns the fields of the records that the function `name` returns.
    pub(crate) fn call_record_function(&self, name: &str, arguments: &[Value]) -> SqlResult<Rows> {
        if pg::SLOT_FUNCTIONS.iter().any(|(_, function, _)| *function == name) {
            // No rollback undoes a slot function, so the statement must not be retried.
            self.session.borrow_mut().statement.note_irreversible_effect();
            let mut session = self.session.borrow_mut();
            return self
                .statement_guard
                .block_on(Box::pin(session.transaction().slot_access().eval_record_function(name, arguments)))?;
        }

        let catalog = self.introspection_catalog();
        let identity = || {
            let address = object_address::address_in(arguments);
            let (kind, identity) = object_address::identify(&catalog, address)?;
            SqlResult::Ok((kind, if self.is_missing_large_object(address)? { None } else { identity }))
        };

        match name {
            "pg_identify_object" => Ok(vec![object_address::identity_values(identity()?)]),
            "pg_identify_object_as_address" => Ok(vec![object_address::name_values(identity()?)]),
            pg::statistics::CHECK_TARGET => check_restore_stats_target(&catalog, arguments).map(|()| Rows::new()),
            available::EXTENSIONS => super::extension_files::extension_rows(&catalog),
            available::VERSIONS => super::extension_files::version_rows(&catalog),
            available::UPDATE_PATHS => super::extension_files::update_path_rows(&catalog, arguments),
            "pg_get_acl" => Ok(vec![vec![system::access::privilege_inquiry::acl_of(&catalog, arguments)?]]),
            "pg_get_object_address" => {
                let address = object_address::resolve(&catalog, &object_address::reference_in(arguments)?)?;
                if self.is_missing_large_object(address)? {
                    Err(large_object::missing(address.oid))
                } else {
                    Ok(vec![object_address::address_values(address).to_vec()])
                }
            }
            "pg_get_publication_tables" => {
                let [Value::Array(names)] = arguments else { return Ok(Rows::new()) };
                pg_publication::tables_of(
                    &catalog,
                    &Vec::from_iter(names.values.iter().flatten().filter_map(Value::as_str)),
                )
            }
            "pg_get_sequence_data" => {
                let mut session = self.session.borrow_mut();
                let oid = arguments.first().and_then(Value::as_oid);
                Ok(vec![self.statement_guard.block_on(Box::pin(sequence_data(&mut session.transaction(), oid)))??])
            }
            "pg_show_replication_origin_status" => {
                let mut session = self.session.borrow_mut();
                let txn = self
                    .statement_guard
                    .block_on(Box::pin(txn_for_origin_status_view(&mut session.transaction())))??;
                Ok(self
                    .statement_guard
                    .block_on(Box::pin(system::cluster::subscriptions::origin_status(&txn)))??
                    .into_rows())
            }
            pg::may_stop::NAME => {
                let pd = self.session.borrow().gateway.config().pd.clone();
                self.statement_guard.block_on(Box::pin(super::may_stop::answer_rows(&catalog, &*pd, arguments)))?
            }
            "pg_available_wal_summaries" => Ok(Rows::new()),
            _ if name.starts_with("pg_ls_") => self.list_directory(name, arguments),
            "pg_stat_file" => super::directories::check_missing_file(arguments).map(|()| Rows::new()),
            "pg_control_system" => Ok(pg_control_system(&self.session.borrow().view())),
            "pg_control_checkpoint" => {
                self.statement_guard.block_on(Box::pin(pg_control_checkpoint(&self.session.borrow().view())))?
            }
            "pg_event_trigger_ddl_commands" => executed_command_rows(&self.session.borrow().view(), name),
            "pg_event_trigger_dropped_objects" => self.session.borrow().statement.dropped_object_rows(name),
            _ if name.starts_with("pg_logical_slot_") => {
                self.session.borrow_mut().statement.note_irreversible_effect();
                self.read_slot_changes(name, arguments)
            }
            _ => Err(SqlError::unsupported(format!("the function {name}"))),
        }
    }

    /// Runs one of the functions that list a directory, all of which are empty.
    fn list_directory(&self, name: &str, arguments: &[Value]) -> SqlResult<Rows> {
        super::directories::check_listing(name, arguments)?;

        if let ("pg_ls_replslotdir", [Value::Text(slot)]) = (name, arguments) {
            let session = self.session.borrow();
            let txn = self.statement_guard.block_on(session.gateway.client().begin())??;
            let found = self.statement_guard.block_on(replication::slots::read(&txn, slot))??;
            found.ok_or_else(|| replication::slots::missing(slot))?;
        }
        Ok(Rows::new())
    }

    fn is_missing_large_object(&self, address: Address) -> SqlResult<bool> {
        if address.class != PG_LARGEOBJECT {
            return Ok(false);
        }
        let objects = self
            .statement_guard
            .block_on(large_objects_at_statement_snapshot(&mut self.session.borrow_mut().transaction()))??;
        Ok(self.statement_guard.block_on(objects.metadata(address.oid))??.is_none())
    }
}
