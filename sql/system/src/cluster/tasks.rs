//! The rows of the view `flaredb.tasks`.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    system_table::{SystemTable, text},
    types::Datum,
};
use proto::wire::{ListTasksRequest, gateway_request::Body};
use table::codec::key_text::HIDDEN;

use super::{rows::int_datum, sessions::timestamp_datum};

/// Adds a row for each standing task of each node that answers. A panic's message may contain any value, so only
/// superusers see it.
pub(super) async fn add_task_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    let gateways = client.ask_gateways(Body::ListTasks(ListTasksRequest {})).await?;
    for task in gateways.iter().flat_map(|gateway| &gateway.tasks) {
        let state = match (task.instances, task.restarting) {
            (0, _) => "idle",
            (_, 0) => "running",
            _ => "restarting",
        };
        let last_error = if catalog.is_superuser() { task.last_error.as_str() } else { HIDDEN };

        rows.push(&[
            ("store_id", int_datum(task.store_id)),
            ("name", text(&task.name)),
            ("kind", text(if task.is_vital { "vital" } else { "restartable" })),
            ("state", text(state)),
            ("is_failing", Datum::Bool(task.is_failing)),
            ("failures", int_datum(task.failures)),
            ("last_error", if task.failures == 0 { Datum::Null } else { text(last_error) }),
            ("last_failure", timestamp_datum(task.failed_us)),
        ]);
    }
    Ok(())
}
