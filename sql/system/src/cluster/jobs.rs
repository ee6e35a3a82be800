//! The rows of the system table `flaredb.jobs`.

use std::collections::BTreeMap;

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    role::acl,
    system_table::{SystemTable, text},
    types::Datum,
};
use proto::{
    keyspace::{SQL_KEYSPACE, table_prefix},
    wire::{JobKind, JobState, ListJobsRequest, gateway_request::Body},
};
use table::codec::key_text::HIDDEN;

use super::{
    rows::{int_datum, table_containing_key},
    sessions::timestamp_datum,
};

/// Adds a row for each background job of the nodes that answer. A job's error message may contain a key or a value,
/// so only those who may read the job's whole table see it.
pub(super) async fn add_job_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    // The key of a branch's job is the prefix of its unique id.
    let branches = catalog.databases().filter(|database| database.origin.is_some() || database.filled_ts != 0);
    let branches =
        BTreeMap::from_iter(branches.map(|branch| (table_prefix(SQL_KEYSPACE, branch.unique_id()), branch.name)));

    let gateways = client.ask_gateways(Body::ListJobs(ListJobsRequest {})).await?;
    for job in gateways.iter().flat_map(|gateway| &gateway.jobs) {
        let table = table_containing_key(catalog, &job.key);
        let sees_errors = catalog.is_superuser() || table.is_some_and(|table| catalog.has_whole(table, acl::SELECT));
        let (kind, unit) = match job.kind() {
            JobKind::DroppedData => ("space reclamation", "ranges"),
            JobKind::OldVersions => ("old versions", "regions"),
            JobKind::OldLocks => ("old locks", "pages"),
            JobKind::Statistics => ("statistics", "rows"),
            JobKind::ColumnBlocks => ("column blocks", "blocks"),
            JobKind::Validation => ("validation", "rows"),
            JobKind::IndexBuild => ("index build", "rows"),
            JobKind::TableRewrite => ("table rewrite", "rows"),
            JobKind::ExpiredRows => ("expired rows", "rows"),
            JobKind::BranchFill => ("branch filling", "keys"),
        };
        let state = match job.state() {
            JobState::Queued => "queued",
            JobState::Running => "running",
            JobState::Retrying => "retrying",
            JobState::Succeeded => "succeeded",
            JobState::Failed => "failed",
        };
        let last_error = if sees_errors { &job.last_error } else { HIDDEN };

        rows.push(&[
            ("store_id", int_datum(job.store_id)),
            ("job_id", int_datum(job.id)),
            ("kind", text(kind)),
            ("table_schema", table.map_or(Datum::Null, |table| text(&table.schema))),
            ("table_name", table.map_or(Datum::Null, |table| text(&table.name))),
            ("state", text(state)),
            ("done", int_datum(job.done)),
            ("total", if job.total == 0 { Datum::Null } else { int_datum(job.total) }),
            ("unit", text(unit)),
            ("batches", int_datum(job.batches)),
            ("failures", int_datum(job.failures)),
            ("last_error", if job.last_error.is_empty() { Datum::Null } else { text(last_error) }),
            ("started", timestamp_datum(job.started_us)),
            ("finished", timestamp_datum(job.finished_us)),
            ("branch", branches.get(&job.key).map_or(Datum::Null, text)),
        ]);
    }
    Ok(())
}
