//! Table locks as the catalog lease knows them: modes, the records of their holders, and the barriers of one gateway.
//!
//! Sessions take these locks in the crate `sql`, whose module of the same name describes the protocol.

mod barriers;
pub mod mode;
pub mod record;

use std::collections::BTreeMap;

use kv::{Client, ScanOptions};

use self::record::Holder;
pub use self::{
    barriers::Barriers,
    mode::{Mode, Modes},
    record::SessionId,
};
use crate::error::{SqlError, SqlResult, SqlState};

/// Who locks which table.
pub async fn read_all(client: &Client) -> SqlResult<BTreeMap<u32, Vec<Holder>>> {
    let txn = client.begin().await?;
    let mut records = BTreeMap::new();
    let mut scan = txn.scan(ScanOptions { range: record::all_holders(), ..Default::default() });
    while let Some(page) = scan.next_page().await? {
        for (key, value) in page.rows {
            let table = record::table_of_holders(&key).ok_or_else(damaged)?;
            records.insert(table, record::decode(value).ok_or_else(damaged)?);
        }
    }
    Ok(records)
}

/// XX001 for a record that cannot be read.
pub fn damaged() -> SqlError {
    SqlError::new(SqlState::DATA_CORRUPTED, "the record of a table's lock is damaged")
}
