//! The rows of the system table `flaredb.jobs`.

use std::collections::BTreeMap;
use table::codec::key_text::table_of;

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    role::acl,
    store::jobs,
    system_table::{SystemTable, text},
    types::Datum,
};
use proto::{
    keyspace::{SQL_KEYSPACE, table_prefix},
    wire::JobState,
};
use table::codec::key_text::HIDDEN;

use super::{rows::int_datum, sessions::timestamp_datum};

/// Adds a row for each background job. A job's error message may contain a key or a value, so only those see it who
/// may read the job's whole table, or whose statement the job is.
pub(super) async fn add_job_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    // The key of a branch's job is the prefix of its unique id.
    let branches = catalog.databases().filter(|database| database.origin.is_some() || database.filled_ts != 0);
    let branches =
        BTreeMap::from_iter(branches.map(|branch| (table_prefix(SQL_KEYSPACE, branch.unique_id()), branch.name)));

    for job in jobs::list(client).await? {
        let table = table_of(catalog, &job.key);
        let is_own = job.role_oid != 0 && catalog.acts_as(catalog.user(), job.role_oid);
        let sees_errors =
            catalog.is_superuser() || is_own || table.is_some_and(|table| catalog.has_whole(table, acl::SELECT));
        let last_error = if sees_errors { &job.last_error } else { HIDDEN };
        let is_undoable = job.undo_ts != 0 && job.state() == JobState::Succeeded;

        rows.push(&[
            ("store_id", int_datum(job.store_id)),
            ("job_id", int_datum(job.shown_id())),
            ("kind", text(job.kind().name())),
            ("table_schema", table.map_or(Datum::Null, |table| text(&table.schema))),
            ("table_name", table.map_or(Datum::Null, |table| text(&table.name))),
            ("state", text(job.state().name())),
            ("done", int_datum(job.done)),
            ("total", if job.total == 0 { Datum::Null } else { int_datum(job.total) }),
            ("unit", text(job.kind().unit())),
            ("batches", int_datum(job.batches)),
            ("failures", int_datum(job.failures)),
            ("last_error", if job.last_error.is_empty() { Datum::Null } else { text(last_error) }),
            ("started", timestamp_datum(job.started_us)),
            ("finished", timestamp_datum(job.finished_us)),
            ("branch", branches.get(&job.key).map_or(Datum::Null, text)),
            ("index_name", table.filter(|_| !job.index_name.is_empty()).map_or(Datum::Null, |_| text(&job.index_name))),
            ("database", catalog.database_by_id(job.database_id).map_or(Datum::Null, |database| text(&database.name))),
            ("is_durable", Datum::Bool(job.is_durable)),
            ("undo_as_of", if is_undoable { text(proto::Timestamp(job.undo_ts).to_string()) } else { Datum::Null }),
        ]);
    }
    Ok(())
}
