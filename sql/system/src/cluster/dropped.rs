//! The rows of the system table `flaredb.dropped`.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    store::dropped::{self, DroppedNote, Operation},
    system_table::{SystemTable, text},
    types::Datum,
};
use proto::Timestamp;

use super::sessions::timestamp_datum;

/// Adds a row for each dropped database, and for each object of this database that was dropped, truncated or rewritten,
/// as long as the time before that can be read.
pub(super) async fn add_dropped_rows(
    rows: &mut SystemTable,
    client: &kv::Client,
    catalog: &CatalogSnapshot,
) -> SqlResult<()> {
    let gc = client.gc_status().await?;
    let history = client.pd().clock_history();

    let mut notes = Vec::new();
    let mut add = |_, DroppedNote { seen_ts, object, .. }| {
        let object = object.filter(|object| [0, catalog.database_id()].contains(&object.database));
        notes.extend(object.filter(|_| seen_ts >= gc.refuse_below).map(|object| (Timestamp(seen_ts), object)));
    };
    dropped::visit(&client.begin().await?, &mut add).await?;
    notes.sort_by_key(|(seen_ts, _)| *seen_ts);

    for (seen_ts, object) in notes {
        let operation = match object.operation() {
            Operation::Drop => "drop",
            Operation::Truncate => "truncate",
            Operation::Rewrite => "rewrite",
            Operation::Flashback => "flashback",
        };
        let dropped_ms = history.unix_ms(seen_ts);
        rows.push(&[
            ("kind", text(&object.kind)),
            ("schema", object.schema.as_ref().map_or(Datum::Null, text)),
            ("name", text(&object.name)),
            ("owner", text(catalog.roles().name_of(object.owner))),
            ("operation", text(operation)),
            ("dropped_by", text(&object.user)),
            ("dropped_at", timestamp_datum(dropped_ms * 1000)),
            ("recoverable_until", timestamp_datum((dropped_ms + gc.retention_ms) * 1000)),
            ("as_of", text(seen_ts.to_string())),
        ]);
    }
    Ok(())
}
