//! The rows of the system table `flaredb.jobs`.

use catalog::{
    CatalogSnapshot, Table,
    error::SqlResult,
    role::READ_ALL_STATS,
    system::table::{SystemTable, text},
    types::Datum,
};
use proto::wire::{JobKind, JobState, JobStatus, ListJobsRequest, gateway_request::Body};

use super::{
    rows::{number, table_at},
    sessions::time,
};

/// Adds a row for each background job of the nodes that answer. A job's error message may contain a key, so only
/// members of `pg_read_all_stats` see it.
pub(super) async fn fetch(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
    tables: &[Table],
) -> SqlResult<()> {
    let sees_errors = catalog.acts_as(catalog.user(), READ_ALL_STATS);
    for gateway in client.ask_gateways(Body::ListJobs(ListJobsRequest {})).await? {
        gateway.jobs.iter().for_each(|status| job(rows, status, table_at(tables, &status.key), sees_errors));
    }
    Ok(())
}

fn job(rows: &mut SystemTable, job: &JobStatus, table: Option<&Table>, sees_errors: bool) {
    let (kind, unit) = match job.kind() {
        JobKind::DroppedData => ("dropped data", "ranges"),
        JobKind::OldVersions => ("old versions", "regions"),
        JobKind::OldLocks => ("old locks", "pages"),
        JobKind::Statistics => ("statistics", "rows"),
        JobKind::ColumnBlocks => ("column blocks", "blocks"),
    };
    let state = match job.state() {
        JobState::Queued => "queued",
        JobState::Running => "running",
        JobState::Retrying => "retrying",
        JobState::Succeeded => "succeeded",
        JobState::Failed => "failed",
    };
    let last_error = if sees_errors { &job.last_error } else { "<insufficient privilege>" };
    rows.push(&[
        ("store_id", number(job.store_id)),
        ("job_id", number(job.id)),
        ("kind", text(kind)),
        ("table_schema", table.map_or(Datum::Null, |table| text(&table.schema))),
        ("table_name", table.map_or(Datum::Null, |table| text(&table.name))),
        ("state", text(state)),
        ("done", number(job.done)),
        ("total", if job.total == 0 { Datum::Null } else { number(job.total) }),
        ("unit", text(unit)),
        ("batches", number(job.batches)),
        ("failures", number(job.failures)),
        ("last_error", if job.last_error.is_empty() { Datum::Null } else { text(last_error) }),
        ("started", time(job.started_us)),
        ("finished", time(job.finished_us)),
    ]);
}
