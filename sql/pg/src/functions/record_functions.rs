//! The built-in functions that return records about the catalog or the running DDL command, such as
//! `pg_identify_object`. The session computes their rows ([`Host::rows`]).

use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin::{self, ProcRow};
use rupg_types::{Record, Value};

use crate::Host;

/// The `pg_proc.oid` of `pg_identify_object_as_address`, `pg_event_trigger_dropped_objects`, `pg_identify_object`,
/// `pg_get_object_address`, `pg_event_trigger_ddl_commands`, `pg_show_replication_origin_status`,
/// `pg_stat_get_subscription`, `pg_get_publication_tables`, `pg_control_system`, `pg_control_checkpoint`,
/// `pg_get_sequence_data` and both forms of `pg_stat_file`.
pub(crate) const OIDS: [u32; 13] = [3382, 3566, 3839, 3954, 4568, 6014, 6118, 6119, 3441, 3442, 6427, 2623, 3307];

/// The `pg_proc.oid` of the functions whose names begin with `pg_ls_`, and of `pg_available_wal_summaries`.
pub(crate) const LISTINGS: [u32; 12] = [2625, 3297, 3353, 3354, 5029, 5030, 5031, 6270, 6271, 6272, 6321, 6400];

/// The functions about replication slots: `pg_proc.oid`, name, and the system view whose columns they show, if any.
pub const SLOT_FUNCTIONS: [(u32, &str, Option<&str>); 8] = [
    (3099, "pg_stat_get_wal_senders", Some("pg_stat_replication")),
    (3781, "pg_get_replication_slots", Some("pg_replication_slots")),
    (3786, "pg_create_logical_replication_slot", None),
    (3878, "pg_replication_slot_advance", None),
    (4222, "pg_copy_logical_replication_slot", None),
    (4223, "pg_copy_logical_replication_slot", None),
    (4224, "pg_copy_logical_replication_slot", None),
    (6169, "pg_stat_get_replication_slot", Some("pg_stat_replication_slots")),
];

/// Picks the output columns of `function` from rows of a system view. Those that only later versions have are NULL.
fn project_view_rows(function: &ProcRow, view: &str, rows: crate::Rows) -> crate::Rows {
    let columns = crate::relations::named("pg_catalog", view).map_or(&[][..], |view| &view.columns[..]);
    let names = function.argnames.unwrap_or_default().get(function.argtypes.len()..).unwrap_or_default();
    let places = Vec::from_iter(names.iter().map(|name| columns.iter().position(|(column, _)| column == name)));
    let pick = |row: Vec<Value>| places.iter().map(|place| place.map_or(Value::Null, |at| row[at].clone())).collect();
    rows.into_iter().map(pick).collect()
}

/// Runs one of the functions in [`OIDS`], and returns its records.
pub(crate) fn call(function: u32, arguments: &[Value], host: &dyn Host) -> Result<Vec<Value>> {
    let row =
        builtin::proc_by_oid(function).ok_or_else(|| Error::internal(format!("function {function} has no body")))?;
    let types = row.allargtypes.unwrap_or_default().get(row.argtypes.len()..).unwrap_or_default();
    // The rupg library's signature may end with columns that only later versions have.
    let record = |mut values: Vec<Value>| {
        values.resize(types.len(), Value::Null);
        Value::Record(Box::new(Record::new(types.to_vec(), values)))
    };

    let mut rows = host.rows(row.name, arguments)?;
    if let Some((_, _, Some(view))) = SLOT_FUNCTIONS.iter().find(|(oid, ..)| *oid == function) {
        rows = project_view_rows(row, view, rows);
    }
    Ok(rows.into_iter().map(record).collect())
}
