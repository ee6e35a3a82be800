//! The rows of `pg_prepared_xacts`.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    store::{foreign_prepared, prepared},
    system_table::{SystemTable, text},
    types::Datum,
};
use kv::PreparedState;

use super::sessions::timestamp_datum;

/// Adds a row for each transaction that waits for COMMIT PREPARED or ROLLBACK PREPARED. The foreign ones are among
/// them, so that a transaction manager's recovery learns of a loss.
pub(super) async fn add_rows(rows: &mut SystemTable, client: &kv::Client, catalog: &CatalogSnapshot) -> SqlResult<()> {
    let txn = client.begin().await?;
    let mut waiting = foreign_prepared::read(&txn).await?;
    for record in prepared::read(&txn).await? {
        if client.prepared_state(&record.txn()).await? == PreparedState::Prepared {
            // During a promotion, a transaction has both records.
            waiting.retain(|foreign| foreign.gid != record.gid);
            waiting.push(record);
        }
    }

    for record in waiting {
        let database = catalog.database_by_id(record.database).cloned();
        rows.push(&[
            ("transaction", text((record.xid as u32).to_string())),
            ("gid", text(&record.gid)),
            ("prepared", timestamp_datum(record.prepared_us)),
            ("owner", catalog.roles().by_oid(record.owner).map_or(Datum::Null, |role| text(&role.name))),
            ("database", database.map_or(Datum::Null, |database| text(&database.name))),
        ]);
    }
    Ok(())
}
