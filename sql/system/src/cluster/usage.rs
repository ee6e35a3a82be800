//! The rows of the view `flaredb.usage`.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    system_table::{SystemTable, text},
    types::Datum,
};
use proto::wire::{UsageRequest, gateway_request::Body};

use super::rows::{int_datum, int_or_null};

/// Adds a row for each resource group on each node that answers.
pub(super) async fn add_usage_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    let gateways = client.ask_gateways(Body::Usage(UsageRequest {})).await?;
    for usage in gateways.iter().flat_map(|gateway| &gateway.usage) {
        let database = usage.database_oid.and_then(|oid| catalog.database_by_id(oid));
        let milliseconds = |us: u64| Datum::Float8(us as f64 / 1000.0);
        let cores = |cores: f64| Datum::Float8((cores * 1000.0).round() / 1000.0);
        rows.push(&[
            ("store_id", int_datum(usage.store_id)),
            ("database_name", database.map_or(Datum::Null, |database| text(&database.name))),
            ("role_name", usage.role_oid.map_or(Datum::Null, |oid| text(catalog.roles().name_of(oid)))),
            ("sessions", int_datum(usage.sessions)),
            ("cpu_weight", int_datum(usage.cpu_weight.into())),
            ("cpu_ms", milliseconds(usage.cpu_us)),
            ("cpu_cores", cores(usage.cpu_cores)),
            ("cpu_limit_cores", usage.cpu_limit_cores.map_or(Datum::Null, cores)),
            ("cpu_wait_ms", milliseconds(usage.cpu_wait_us)),
            ("delayed_transactions", int_datum(usage.delayed_transactions)),
            ("memory_bytes", int_datum(usage.memory_bytes)),
            ("memory_limit", int_or_null(usage.memory_limit)),
            ("memory_refusals", int_datum(usage.memory_refusals)),
            ("temp_bytes", int_datum(usage.temp_bytes)),
            ("database_bytes", int_or_null(usage.database_bytes)),
            ("max_database_size", int_or_null(usage.max_database_size)),
        ]);
    }
    Ok(())
}
